//! The worker's side of a load job.

use std::cell::Cell;
use std::pin::pin;

use async_nats::Subscriber;
use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _};
use tidegate_live::progress::Meter;
use tidegate_live::shard::{Command, Feed, LoadJob};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::{Directive, Phase, Status, WallClock};
use crate::call::{self, Call};
use crate::queue::{Contact, HEARTBEAT};
use crate::task::Task;
use crate::{JobError, decode, encode, run_blocking};

/// Publishes a shard of a live run and sends its result, while answering the coordinator.
pub(crate) async fn serve(task: &Task<'_>) {
    let claimed = tokio::select! {
        biased;
        () = task.worker.stopped() => return task.release().await,
        claimed = task.claim() => claimed,
    };
    let Some(body) = claimed else { return };
    let subscribing = task.connection.client.subscribe(task.id.worker_subject());
    let Ok(Ok(requests)) = timeout(HEARTBEAT, subscribing).await else {
        let why = JobError::control("cannot subscribe");
        return task.finish(Err(why)).await;
    };
    let load = RunningLoad {
        task,
        clock: WallClock::new(),
        meter: Meter::default(),
        phase: Cell::new(Phase::Connecting),
        orders: watch::Sender::default(),
    };
    tokio::select! {
        biased;
        () = load.answer(requests) => {}
        () = load.publish(body).then(|result| task.finish(result)) => {}
    }
}

/// Everything that the coordinator has said.
#[derive(Default)]
struct Orders {
    start_ns: Option<i64>,
    commands: Vec<Command>,
}

struct RunningLoad<'a> {
    task: &'a Task<'a>,
    clock: WallClock,
    meter: Meter,
    phase: Cell<Phase>,
    orders: watch::Sender<Orders>,
}

impl RunningLoad<'_> {
    async fn answer(&self, mut requests: Subscriber) {
        while let Some(request) = requests.next().await {
            let (Some(reply), Ok(directive)) = (
                request.reply,
                serde_json::from_slice::<Directive>(&request.payload),
            ) else {
                continue;
            };
            self.orders.send_modify(|orders| {
                orders.start_ns = orders.start_ns.or(directive.start_ns);
                let known = orders.commands.len().saturating_sub(directive.confirmed);
                orders
                    .commands
                    .extend(directive.commands.iter().skip(known));
            });
            let mut status = Status {
                worker: self.task.name(),
                now_ns: self.clock.at(Instant::now()),
                phase: self.phase.get(),
                commands: self.orders.borrow().commands.len(),
                progress: directive.wants_progress.then(|| self.meter.snapshot()),
            };
            let json = |status: &Status| serde_json::to_vec(status).unwrap_or_default();
            if json(&status).len() > call::max_payload(self.task.connection) {
                status.progress = None;
            }
            let status = json(&status);
            let _ = self
                .task
                .connection
                .client
                .publish(reply, status.into())
                .await;
        }
    }

    async fn publish(&self, body: Bytes) -> Result<Bytes, JobError> {
        let worker = self.task.worker;
        let mut interrupted = pin!(self.interrupted().fuse());
        let mut orders = self.orders.subscribe();
        let preparing = async {
            let job: LoadJob = run_blocking(move || decode(&body)).await?;
            let target = worker.target.as_ref().ok_or_else(|| {
                JobError::failed(
                    "has no target for live load; start it with --servers or --context",
                )
            })?;
            let shards = job
                .connect(target, worker.threads, &self.meter)
                .await
                .map_err(JobError::failed)?;
            self.phase.set(Phase::Ready);
            let decided = orders
                .wait_for(|it| it.start_ns.is_some() || it.commands.contains(&Command::Abort));
            let start_ns = decided.await.ok().and_then(|orders| orders.start_ns);
            Ok::<_, JobError>((
                shards,
                start_ns.ok_or_else(|| JobError::failed("the run was cancelled"))?,
            ))
        };
        let (mut shards, start_ns) = tokio::select! {
            biased;
            why = &mut interrupted => return Err(JobError::failed(why)),
            prepared = preparing => prepared?,
        };
        shards.start(self.clock.run_clock(start_ns));
        (worker.log)("load started");
        let (mut relayed, mut problem) = (0, None);
        let (feed, ended) = (shards.feed(), Notify::new());
        let relaying = async {
            loop {
                for command in orders.borrow_and_update().commands.iter().skip(relayed) {
                    shards.send(*command);
                    relayed += 1;
                }
                tokio::select! {
                    biased;
                    () = shards.completed() => break,
                    why = &mut interrupted => {
                        shards.send(Command::Stop);
                        problem = Some(format!("worker {} {why}, and ended its load early", worker.name));
                    }
                    _ = orders.changed() => {}
                }
            }
            self.phase.set(Phase::Finished);
            ended.notify_one();
        };
        let ((), forwarded) = tokio::join!(relaying, self.forward(&feed, &ended));
        (worker.log)(problem.as_deref().unwrap_or("load finished"));
        forwarded?;
        let mut result = shards.take_result();
        result.problems.extend(problem);
        run_blocking(move || Ok(encode(&Ok::<_, JobError>(result)))).await
    }

    /// Sends what the threads post until the load has `ended`. A lost update would make the result wrong.
    async fn forward(&self, feed: &Feed, ended: &Notify) -> Result<(), JobError> {
        loop {
            let has_ended = timeout(Feed::INTERVAL, ended.notified()).await.is_ok();
            let update = feed.take();
            if !update.is_empty() {
                let body = run_blocking(move || Ok(encode(&update))).await?;
                self.task.upload(&body, Call::Update).await?;
            }
            if has_ended {
                return Ok(());
            }
        }
    }

    /// Completes when the load must end without a command, with the reason.
    async fn interrupted(&self) -> &'static str {
        let (mut orders, mut contact) = (self.orders.subscribe(), Contact::now());
        let client = &self.task.connection.client;
        loop {
            tokio::select! {
                biased;
                () = self.task.worker.stopped() => return "was stopped",
                _ = orders.changed() => contact = Contact::now(),
                is_lost = async {
                    sleep(HEARTBEAT).await;
                    contact.is_lost(client).await
                } => if is_lost {
                    return "lost its coordinator";
                },
            }
        }
    }
}
