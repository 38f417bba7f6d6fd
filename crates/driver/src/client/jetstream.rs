//! Runs the plain publisher over async-nats: one PubAck per message, with a limit on messages in flight.
//!
//! The crate times each attempt. It also hides status 429, so that is inferred if the body is empty.

use std::convert::Infallible;
use std::error::Error as _;
use std::future::{Future, IntoFuture};
use std::pin::{Pin, pin};
use std::task::{Context as Waiting, Poll};
use std::time::Duration;

use async_nats::jetstream::context::{PublishAckFuture, PublishError, PublishErrorKind};
use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::publish::PublishAck;
use async_nats::jetstream::{Context, ContextBuilder};
use async_nats::{HeaderMap, Subject};
use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

use super::{
    BatchClient, BatchEnd, BatchSettings, ClientContext, Emitter, Message, Next, Source,
    YieldBudget,
};
use tidegate_core::machine::Time;
use tidegate_model::batch::plain::{Action, Publisher, Reply, Settings};
use tidegate_model::event::Outcome;
use tidegate_model::nats::header::Status;
use tidegate_model::nats::{BatchSequence, Operation, StreamSequence};

/// The most pending acks that a default [`Context`] of async-nats 0.48.0 allows.
const CONTEXT_IN_FLIGHT: u16 = 5_000;

/// A message's copy for retries. A publisher without retries keeps none.
#[derive(Clone)]
struct Kept {
    subject: Subject,
    payload: Bytes,
    headers: Option<HeaderMap>,
}

/// Individually acknowledged messages, accounted as one batch.
pub struct JetStreamClient<'w, W> {
    jetstream: Context,
    emitter: Emitter<'w, W>,
    machine: Publisher<Option<Kept>>,
    keeps_messages: bool,
    pending: FuturesUnordered<PendingAck>,
    actions: Vec<Action<Option<Kept>>>,
    /// The crate's message for the latest timeout.
    detail: String,
}

impl<'w, W: ClientContext> JetStreamClient<'w, W> {
    /// Creates an empty batch with at most `in_flight` unacknowledged messages. 1 publishes
    /// synchronously.
    pub fn new(
        jetstream: &Context,
        settings: &BatchSettings,
        in_flight: u16,
        world: &'w W,
    ) -> Self {
        let plain = Settings::new(in_flight, settings.publisher.ack_timeout);
        Self::with_settings(jetstream, settings, plain, world)
    }

    /// Like [`JetStreamClient::new`], with all settings of the publisher.
    pub(crate) fn with_settings(
        jetstream: &Context,
        settings: &BatchSettings,
        mut plain: Settings,
        world: &'w W,
    ) -> Self {
        plain.in_flight = plain.in_flight.max(1);
        let mut jetstream = if plain.in_flight > CONTEXT_IN_FLIGHT {
            ContextBuilder::new()
                .max_ack_inflight(plain.in_flight.into())
                .build(jetstream.client())
        } else {
            jetstream.clone()
        };
        jetstream.set_timeout(Duration::from_nanos(plain.ack_timeout.as_nanos()));
        // The crate reports the timeouts.
        plain.ack_timeout = Time::NEVER;
        Self {
            jetstream,
            emitter: Emitter::new(world, settings.batch),
            machine: Publisher::new(settings.batch, plain),
            keeps_messages: plain.retry_attempts > 0,
            pending: FuturesUnordered::new(),
            actions: Vec::new(),
            detail: String::new(),
        }
    }

    /// Publishes until the batch ends. The end is returned as `Err` so that `?` propagates it.
    async fn publish_until_end(
        &mut self,
        source: &mut impl Source,
    ) -> Result<Infallible, BatchEnd> {
        let mut now = self.emitter.now();
        let mut budget = YieldBudget::new();
        loop {
            match source.next(now, self.emitter.acknowledged) {
                Next::Offer(message, intended) | Next::Commit(message, intended) => {
                    self.offer(message, intended).await?;
                }
                Next::CommitEob => {
                    self.machine.finish(&mut self.actions);
                    self.perform(self.emitter.now(), source).await?;
                    loop {
                        let answer = self.wait().await;
                        self.handle_wake(answer, source).await?;
                    }
                }
                Next::Abandon => {
                    let at = self.emitter.now();
                    return Err(self.emitter.ended(at, Outcome::Abandoned, 0, String::new()));
                }
                Next::Wait(until) => self.rest(until, source).await?,
            }
            now = self.emitter.now_roughly();
            while let Some(Some(answer)) = self.pending.next().now_or_never() {
                self.receive(now, answer)?;
                self.perform(now, source).await?;
            }
            if self.machine.due() <= now {
                self.handle_wake(None, source).await?;
                now = self.emitter.now();
            }
            if !self.machine.is_ready() {
                self.wait_for_room(source).await?;
                now = self.emitter.now();
            } else if budget.is_over() {
                tokio::task::yield_now().await;
            }
        }
    }

    async fn offer(&mut self, message: Message, intended: Time) -> Result<(), BatchEnd> {
        let sequence = self.machine.sent().next();
        let bytes = message.payload.len();
        let kept = self.keeps_messages.then(|| Kept {
            subject: message.subject.clone(),
            payload: message.payload.clone(),
            headers: message.headers.clone(),
        });
        self.send(sequence, message).await?;
        let at = self.emitter.now_roughly();
        self.emitter
            .published(at, Operation::Append, sequence, bytes, intended);
        self.machine.offer(at, kept);
        Ok(())
    }

    async fn send(&mut self, sequence: BatchSequence, message: Message) -> Result<(), BatchEnd> {
        let mut publish = PublishMessage::build().payload(message.payload);
        if let Some(headers) = message.headers {
            publish = publish.headers(headers);
        }
        let sent = self.jetstream.send_publish(message.subject, publish).await;
        let answer = sent.map_err(|error| self.failed(&error))?.into_future();
        self.pending.push(PendingAck { sequence, answer });
        Ok(())
    }

    /// Handles replies and timers until the source's pause ends.
    async fn rest(&mut self, until: Time, source: &impl Source) -> Result<(), BatchEnd> {
        let mut pause = pin!(source.until(until));
        loop {
            let answer = tokio::select! {
                biased;
                answer = self.wait() => answer,
                () = &mut pause => return Ok(()),
            };
            self.handle_wake(answer, source).await?;
        }
    }

    async fn wait_for_room(&mut self, source: &impl Source) -> Result<(), BatchEnd> {
        let now = self.emitter.now();
        self.machine.wait_for_room(now, &mut self.actions);
        self.perform(now, source).await?;
        while !self.machine.is_ready() {
            let answer = self.wait().await;
            self.handle_wake(answer, source).await?;
        }
        Ok(())
    }

    /// Waits for a reply, or returns `None` when the state machine's timer expires. Cancel safe.
    async fn wait(&mut self) -> Option<Answer> {
        let (due, emitter, pending) = (self.machine.due(), &self.emitter, &mut self.pending);
        let reply = async {
            if pending.is_empty() {
                std::future::pending().await
            } else {
                pending.next().await
            }
        };
        if due == Time::NEVER {
            return reply.await;
        }
        let delay = Duration::from_nanos(due.since(emitter.now()).as_nanos());
        tokio::time::timeout(delay, reply).await.ok().flatten()
    }

    async fn handle_wake(
        &mut self,
        answer: Option<Answer>,
        source: &impl Source,
    ) -> Result<(), BatchEnd> {
        let now = self.emitter.now();
        // The runtime's timers may be coarser than the state machine's.
        let expired = match answer {
            Some(answer) => {
                self.receive(now, answer)?;
                now
            }
            None => now.max(self.machine.due()),
        };
        // A steady flow of replies must not hold back the retries.
        if self.machine.due() <= expired {
            let next_offer = |from| source.next_offer(from);
            self.machine.wake(expired, next_offer, &mut self.actions);
        }
        self.perform(now, source).await
    }

    fn receive(&mut self, at: Time, answer: Answer) -> Result<(), BatchEnd> {
        let reply = match answer.result {
            Ok(ack) => Reply::Acknowledged {
                stream_sequence: StreamSequence(ack.sequence),
                duplicate: ack.duplicate,
            },
            Err(error) if error.kind() == PublishErrorKind::TimedOut => {
                self.detail = error.to_string();
                Reply::TimedOut
            }
            Err(error) => Reply::Refused(refused_with(&error).ok_or_else(|| self.failed(&error))?),
        };
        self.machine
            .receive(at, answer.sequence, reply, &mut self.actions);
        self.emitter.acknowledged = self.machine.answered();
        Ok(())
    }

    async fn perform(&mut self, mut now: Time, source: &impl Source) -> Result<(), BatchEnd> {
        let mut actions = std::mem::take(&mut self.actions);
        for action in actions.drain(..) {
            match action {
                Action::Emit(event) => self.emitter.emit(now, event),
                Action::Resend(sequence, kept) => {
                    let kept = kept.expect("a publisher that retries keeps its messages");
                    let message = Message::new(kept.subject, kept.payload, kept.headers);
                    source.resending(sequence, &message.payload);
                    self.send(sequence, message).await?;
                    now = self.emitter.now();
                }
                Action::Ended(outcome) => {
                    let detail = std::mem::take(&mut self.detail);
                    return Err(self.emitter.ended(self.emitter.now(), outcome, 0, detail));
                }
            }
        }
        self.actions = actions;
        Ok(())
    }

    fn failed(&self, error: &PublishError) -> BatchEnd {
        self.emitter
            .client_error(self.emitter.now(), error.to_string())
    }
}

impl<W: ClientContext> BatchClient for JetStreamClient<'_, W> {
    async fn publish(mut self, source: &mut impl Source) -> BatchEnd {
        match self.publish_until_end(source).await {
            Err(end) => end,
            Ok(never) => match never {},
        }
    }
}

/// A message's sequence and result.
struct Answer {
    sequence: BatchSequence,
    result: Result<PublishAck, PublishError>,
}

/// A message awaiting its PubAck.
struct PendingAck {
    sequence: BatchSequence,
    answer: <PublishAckFuture as IntoFuture>::IntoFuture,
}

impl Future for PendingAck {
    type Output = Answer;

    fn poll(mut self: Pin<&mut Self>, waiting: &mut Waiting<'_>) -> Poll<Answer> {
        let sequence = self.sequence;
        let answer = self.answer.as_mut().poll(waiting);
        answer.map(|result| Answer { sequence, result })
    }
}

/// The server's error code, or `None` if the server did not reply.
fn refused_with(error: &PublishError) -> Option<u16> {
    if error.kind() == PublishErrorKind::StreamNotFound {
        return Some(Status::NO_RESPONDERS.code);
    }
    let source = error.source()?;
    if let Some(refusal) = source.downcast_ref::<async_nats::jetstream::Error>() {
        return u16::try_from(refusal.error_code().0).ok();
    }
    let unread = source.downcast_ref::<serde_json::Error>()?;
    unread.is_eof().then_some(Status::TOO_MANY_REQUESTS.code)
}
