//! A coordinator's presence on the control server: it answers workers, and keeps a ticket queued for each waiting job.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_nats::Request;
use bytes::Bytes;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde_json::json;
use tidegate_live::{Connection, Connector};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, timeout};

use crate::ledger::{Delivery, Ledger};
use crate::queue::{
    self, CONSUMER, HEARTBEAT, JOBS, JobId, LEASE, NoReply, Presence, STREAM, VERSION,
    WAIT_TIMEOUT, WORKERS,
};
use crate::{JobError, call, decode, run_blocking};

const CONCURRENT_SUBMISSIONS: usize = 32;
/// The heartbeats without progress after which the command reports what it waits for.
const QUIET_HEARTBEATS: u64 = 3;

pub(crate) struct Session {
    pub(crate) connection: Connection,
    run: String,
    ledger: Mutex<Ledger>,
    /// A job needs a ticket, or the queue may have room again.
    changed: Notify,
    health: Mutex<Health>,
    /// Set once no more tickets may be published. It is locked while some are.
    is_closed: tokio::sync::Mutex<bool>,
}

/// The latest findings on why jobs wait.
#[derive(Default)]
struct Health {
    queue: Option<JobError>,
    workers: Option<Workers>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Workers {
    Idle,
    Busy,
    Absent,
    Silent,
    /// The control server itself does not respond.
    Unreachable,
    OtherVersion,
}

/// A submitted job. Dropping it withdraws the job.
pub(crate) struct Submitted {
    pub(crate) id: JobId,
    session: Arc<Session>,
    deliveries: mpsc::UnboundedReceiver<Delivery>,
}

impl Session {
    pub(crate) async fn open(connector: &Connector) -> Result<Arc<Self>, JobError> {
        let connection = queue::connect(connector).await?;
        queue::open(&connection).await?;
        let inbox = connection.client.new_inbox();
        let session = Arc::new(Self {
            connection,
            run: inbox.rsplit('.').next().unwrap_or_default().to_owned(),
            ledger: Mutex::default(),
            changed: Notify::new(),
            health: Mutex::default(),
            is_closed: tokio::sync::Mutex::default(),
        });
        let (subject, answering) = (
            queue::coordinator_subject(&session.run),
            Arc::clone(&session),
        );
        let answer = move |message: &Bytes| answering.answer(message).unwrap_or_default();
        queue::serve(&session.connection.client, subject, answer).await?;
        tokio::spawn(Arc::clone(&session).publish_tickets());
        tokio::spawn(Arc::clone(&session).supervise());
        Ok(session)
    }

    /// Withdraws the remaining tickets. If that fails, workers discard them.
    pub(crate) async fn close(&self) {
        *self.is_closed.lock().await = true;
        let (purge, own) = (
            format!("STREAM.PURGE.{STREAM}"),
            json!({ "filter": format!("{JOBS}.{}.>", self.run) }),
        );
        let _ = self.connection.call("cleaning up", &purge, &own).await;
    }

    pub(crate) fn submit(self: &Arc<Self>, body: Bytes, is_load: bool) -> Submitted {
        let (number, deliveries) = self.ledger().add(body, is_load);
        self.changed.notify_one();
        Submitted {
            id: self.id(number, is_load),
            session: Arc::clone(self),
            deliveries,
        }
    }

    /// Completes when no worker has worked for this session for [`WAIT_TIMEOUT`], although one was free or none
    /// responded. It counts heartbeats, so the time for which this process was suspended does not count.
    pub(crate) async fn stuck(&self, log: fn(&str)) -> JobError {
        let (mut calls, mut quiet, mut busy) = (self.ledger().calls, 0, 0);
        loop {
            sleep(HEARTBEAT).await;
            let before = std::mem::replace(&mut calls, self.ledger().calls);
            let workers = self.health().workers;
            (quiet, busy) = match workers {
                Some(Workers::OtherVersion) => return self.obstacle(),
                _ if calls != before => (0, 0),
                Some(Workers::Busy) => (0, busy + 1),
                _ => (quiet + 1, busy),
            };
            let limit = WAIT_TIMEOUT.as_secs();
            if quiet > limit + QUIET_HEARTBEATS {
                return self.obstacle();
            } else if quiet == QUIET_HEARTBEATS {
                log(&format!("waiting up to {limit} s: {}", self.obstacle()));
            } else if quiet == 0 && busy == QUIET_HEARTBEATS {
                log("waiting for workers, which are busy with other commands");
            }
        }
    }

    /// Why no job can start, unless it is for lack of free workers.
    pub(crate) fn queue_failure(&self) -> Option<JobError> {
        let workers = self.health().workers;
        let is_blocked = matches!(workers, Some(Workers::Idle | Workers::OtherVersion));
        let failure = self.health().queue.clone();
        failure.or_else(|| is_blocked.then(|| self.obstacle()))
    }

    fn obstacle(&self) -> JobError {
        let health = self.health();
        match (health.workers, health.queue.clone()) {
            (Some(Workers::Unreachable), _) => JobError::control("connection lost"),
            (Some(Workers::OtherVersion), _) => JobError::Failed(format!(
                "a worker does not run tidegate {VERSION}; use one version everywhere"
            )),
            (Some(Workers::Absent), _) => JobError::failed(
                "no worker is connected; start one with `tidegate worker --control URL`",
            ),
            (_, Some(error)) => error,
            (Some(Workers::Idle), None) => JobError::control(format!(
                "idle workers receive no jobs; check their logs, and consumer {CONSUMER} of stream {STREAM}"
            )),
            (Some(Workers::Silent | Workers::Busy) | None, None) => {
                JobError::failed("no worker responds; check their logs")
            }
        }
    }

    fn answer(&self, message: &Bytes) -> Option<Bytes> {
        let (request, chunk) = call::parse(message)?;
        let (reply, job) = self.ledger().answer(request, &chunk, Instant::now());
        self.changed.notify_one();
        let length = job.len().min(call::chunk_bytes(&self.connection));
        Some(call::frame(&reply, &job[..length]))
    }

    /// Publishes a ticket for every job that needs one, oldest first.
    async fn publish_tickets(self: Arc<Self>) {
        loop {
            let is_closed = self.is_closed.lock().await;
            if *is_closed {
                return;
            }
            let jobs: Vec<_> = self
                .ledger()
                .without_ticket()
                .take(CONCURRENT_SUBMISSIONS)
                .collect();
            let submissions = jobs
                .iter()
                .map(|&(number, is_load)| self.publish_ticket(number, is_load));
            let failure = join_all(submissions).await.into_iter().flatten().next();
            drop(is_closed);
            let must_wait = jobs.is_empty() || failure.is_some();
            if !jobs.is_empty() {
                self.health().queue = failure;
            }
            if must_wait {
                let _ = timeout(HEARTBEAT, self.changed.notified()).await;
            }
        }
    }

    async fn publish_ticket(&self, number: u64, is_load: bool) -> Option<JobError> {
        let submitted = queue::submit(&self.connection.client, &self.id(number, is_load)).await;
        submitted.map(|()| self.ledger().queued(number)).err()
    }

    /// Expires leases. While jobs wait and none is claimed, finds out why, and repairs the queue.
    async fn supervise(self: Arc<Self>) {
        let mut claims = 0;
        loop {
            sleep(HEARTBEAT).await;
            let (before, oldest, needs_tickets) = {
                let mut ledger = self.ledger();
                ledger.expire(Instant::now());
                let before = std::mem::replace(&mut claims, ledger.claims);
                let needs_tickets = ledger.without_ticket().next().is_some();
                (before, ledger.oldest_queued(), needs_tickets)
            };
            if claims != before || (oldest.is_none() && !needs_tickets) {
                self.health().workers = None;
                continue;
            }
            let workers = self.find_workers().await;
            self.health().workers = Some(workers);
            let is_lost = match oldest {
                _ if workers == Workers::Unreachable => continue,
                Some(_) if workers == Workers::Idle => true,
                Some((number, is_load)) => {
                    queue::lacks(&self.connection, &self.id(number, is_load)).await
                }
                None => false,
            };
            if self.ledger().claims != claims {
                continue;
            }
            let has_failed = self.health().queue.is_some();
            if is_lost || has_failed {
                match timeout(LEASE, queue::open(&self.connection)).await {
                    Ok(Ok(())) if is_lost => self.ledger().forget_tickets(),
                    Ok(Err(error)) => self.health().queue = Some(error),
                    Ok(Ok(())) | Err(_) => {}
                }
                self.changed.notify_one();
            }
        }
    }

    /// Asks one of the workers.
    async fn find_workers(&self) -> Workers {
        let client = &self.connection.client;
        match queue::request(client, WORKERS.to_owned(), Request::new(), HEARTBEAT).await {
            Ok(reply) => match serde_json::from_slice(&reply.payload).unwrap_or_default() {
                Presence { version, .. } if version != VERSION => Workers::OtherVersion,
                Presence { is_idle: true, .. } => Workers::Idle,
                Presence { .. } => Workers::Busy,
            },
            Err(NoReply::Absent) => Workers::Absent,
            Err(NoReply::Silent) if queue::is_responsive(client).await => Workers::Silent,
            Err(NoReply::Silent) => Workers::Unreachable,
        }
    }

    fn id(&self, number: u64, is_load: bool) -> JobId {
        JobId {
            run: self.run.clone(),
            number,
            is_load,
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Submitted {
    pub(crate) async fn result<R: DeserializeOwned + Send + 'static>(self) -> Result<R, JobError> {
        self.result_after(|_| Ok(())).await
    }

    /// Waits for the result, and passes the updates that precede it to `on_update`.
    pub(crate) async fn result_after<R: DeserializeOwned + Send + 'static>(
        mut self,
        on_update: impl Fn(&[u8]) -> Result<(), JobError> + Clone + Send + 'static,
    ) -> Result<R, JobError> {
        loop {
            match self.deliveries.recv().await.ok_or(JobError::Orphaned)? {
                Delivery::Update(update) => {
                    let on_update = on_update.clone();
                    run_blocking(move || on_update(&update)).await?;
                }
                Delivery::Result(result) => {
                    return run_blocking(move || decode::<Result<R, JobError>>(&result?)?).await;
                }
            }
        }
    }
}

impl Drop for Submitted {
    fn drop(&mut self) {
        self.session.ledger().remove(self.id.number);
    }
}
