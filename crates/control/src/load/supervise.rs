//! The coordinator's side of a load job.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use async_nats::Request;
use bytes::Bytes;
use tidegate_live::shard::{Command, Link, ShardResult};
use tokio::time::{Instant, sleep};

use super::{Directive, Phase, Status, WallClock};
use crate::queue::{self, Contact, HEARTBEAT, LEASE, WAIT_TIMEOUT};
use crate::session::Session;
use crate::{JobError, decode};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const JOIN_INTERVAL: Duration = Duration::from_millis(50);
/// Keeps a directive within any `max_payload`.
const MAX_COMMANDS: usize = 16;
const CLOCK_SAMPLES: usize = 8;
/// The start is announced this long ahead, plus two round trips.
const START_NOTICE: Duration = Duration::from_millis(100);

/// Submits a load job, and relays between its worker and `link` until the result arrives.
pub(crate) async fn supervise(session: Arc<Session>, body: Bytes, mut link: Link) {
    let job = session.submit(body, true);
    let mut remote = Remote {
        subject: job.id.worker_subject(),
        session,
        clock: WallClock::new(),
        directive: Directive::default(),
        unconfirmed: VecDeque::new(),
        is_aborting: false,
        name: String::new(),
        phase: None,
        contact: Contact::now(),
        round_trip: Duration::MAX,
        offset_ns: 0,
    };
    let feed = link.feed.clone();
    let receiving = job.result_after::<ShardResult>(move |update| {
        feed.post(decode(update)?);
        Ok(())
    });
    let result = tokio::select! {
        biased;
        result = receiving => result,
        Err(error) = remote.relay(&mut link) => Err(error),
    };
    match result {
        Ok(mut result) => {
            result.set_worker(&remote.name, remote.offset_ns, remote.round_trip / 2);
            link.complete(result);
        }
        Err(error) => link.fail(error.to_string()),
    }
}

struct Remote {
    session: Arc<Session>,
    subject: String,
    clock: WallClock,
    directive: Directive,
    unconfirmed: VecDeque<Command>,
    is_aborting: bool,
    name: String,
    /// `None` until a worker takes the job.
    phase: Option<Phase>,
    contact: Contact,
    /// The fastest exchange before the start, and the worker's clock offset by Cristian's algorithm.
    round_trip: Duration,
    offset_ns: i64,
}

impl Remote {
    async fn relay(&mut self, link: &mut Link) -> Result<Infallible, JobError> {
        while self.phase != Some(Phase::Ready) {
            sleep(JOIN_INTERVAL).await;
            self.exchange(link).await?;
        }
        for _ in 0..CLOCK_SAMPLES {
            self.exchange(link).await?;
        }
        link.ready(START_NOTICE + 2 * self.round_trip);
        loop {
            tokio::select! {
                biased;
                Ok(clock) = &mut link.start, if !link.start.is_terminated() => {
                    let start_ns = self.clock.at(clock.origin().into());
                    self.directive.start_ns = Some(start_ns.saturating_add(self.offset_ns));
                    self.directive.wants_progress = link.meter.is_some();
                }
                Some(command) = link.commands.recv() => self.unconfirmed.push_back(command),
                () = sleep(POLL_INTERVAL) => {}
            }
            self.exchange(link).await?;
            if self.phase == Some(Phase::Finished) {
                link.finished();
            }
        }
    }

    /// Sends the directive and records the reply. Fails if the worker has been silent for too long.
    async fn exchange(&mut self, link: &Link) -> Result<(), JobError> {
        if link.commands.is_closed() && !std::mem::replace(&mut self.is_aborting, true) {
            self.unconfirmed.push_back(Command::Abort);
        }
        self.directive.commands = self
            .unconfirmed
            .iter()
            .take(MAX_COMMANDS)
            .copied()
            .collect();
        let payload = serde_json::to_vec(&self.directive).map_err(JobError::failed)?;
        let (client, request) = (
            &self.session.connection.client,
            Request::new().payload(payload.into()),
        );
        let sent = Instant::now();
        let reply = queue::request(client, self.subject.clone(), request, HEARTBEAT).await;
        let round_trip = sent.elapsed();
        let Some(status) = reply
            .ok()
            .and_then(|reply| serde_json::from_slice::<Status>(&reply.payload).ok())
        else {
            return self.check_silence().await;
        };
        if round_trip < self.round_trip && self.directive.start_ns.is_none() {
            self.round_trip = round_trip;
            self.offset_ns = status
                .now_ns
                .saturating_sub(self.clock.at(sent + round_trip / 2));
        }
        if let (Some(meter), Some(progress)) = (&link.meter, status.progress) {
            meter.restore(progress);
        }
        while self.directive.confirmed < status.commands && self.unconfirmed.pop_front().is_some() {
            self.directive.confirmed += 1;
        }
        (self.name, self.phase, self.contact) = (status.worker, Some(status.phase), Contact::now());
        Ok(())
    }

    async fn check_silence(&mut self) -> Result<(), JobError> {
        let client = &self.session.connection.client;
        let is_lost = match self.phase {
            Some(_) => self.contact.is_lost(client).await,
            None => self.contact.silence() > WAIT_TIMEOUT,
        };
        if !is_lost {
            return Ok(());
        }
        let name = &self.name;
        Err(match (self.phase, queue::is_responsive(client).await) {
            (None, false) => JobError::control("connection lost"),
            (Some(_), false) => {
                JobError::control(format!("connection lost, so worker {name} was lost too"))
            }
            (None, true) => self.session.queue_failure().unwrap_or_else(|| {
                JobError::Failed(format!(
                    "too few workers were free within {} s; start more with `tidegate worker --control URL --servers URL`, or lower --workers",
                    WAIT_TIMEOUT.as_secs()
                ))
            }),
            (Some(_), true) => JobError::Failed(format!(
                "worker {name} was lost: no heartbeat for {} s",
                LEASE.as_secs()
            )),
        })
    }
}
