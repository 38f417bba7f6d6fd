//! Adapter for async-nats JetStream publishing: one PubAck per message, with a limit on messages in
//! flight.
//!
//! A rejected message is reported and publishing continues; a timeout ends the batch. The crate hides
//! status 429, so it is inferred from the empty body.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::error::Error as _;
use std::future::{Future, IntoFuture};
use std::pin::{Pin, pin};
use std::task::{Context as Waiting, Poll};
use std::time::Duration;

use async_nats::jetstream::Context;
use async_nats::jetstream::context::{PublishAckFuture, PublishError, PublishErrorKind};
use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::publish::PublishAck;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

use super::{
    BatchClient, BatchEnd, BatchSettings, ClientContext, Emitter, Message, Next, Source,
    YieldBudget,
};
use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Outcome};
use tidegate_model::nats::header::Status;
use tidegate_model::nats::{BatchSequence, Operation, StreamSequence};

/// Individually acknowledged messages, accounted as one batch.
pub struct JetStreamClient<'w, W> {
    jetstream: Context,
    emitter: Emitter<'w, W>,
    in_flight: usize,
    pending: FuturesUnordered<PendingAck>,
    /// For each message after the acknowledged prefix, whether its reply has arrived.
    answered: VecDeque<bool>,
    sent: BatchSequence,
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
        let mut jetstream = jetstream.clone();
        let timeout = settings.publisher.ack_timeout;
        jetstream.set_timeout(Duration::from_nanos(timeout.as_nanos()));
        Self {
            jetstream,
            emitter: Emitter::new(world, settings.batch),
            in_flight: usize::from(in_flight),
            pending: FuturesUnordered::new(),
            answered: VecDeque::new(),
            sent: BatchSequence(0),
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
                    self.send(message, intended).await?;
                }
                Next::CommitEob => return Err(self.drain().await?),
                Next::Abandon => {
                    let at = self.emitter.now();
                    return Err(self.emitter.ended(at, Outcome::Abandoned, 0, String::new()));
                }
                Next::Wait(until) => self.rest(source.until(until)).await?,
            }
            now = self.emitter.now_roughly();
            while let Some(Some(answer)) = self.pending.next().now_or_never() {
                self.receive(now, answer)?;
            }
            if self.pending.len() >= self.in_flight {
                self.wait_for_room().await?;
                now = self.emitter.now();
            } else if budget.is_over() {
                tokio::task::yield_now().await;
            }
        }
    }

    async fn send(&mut self, message: Message, intended: Time) -> Result<(), BatchEnd> {
        let sequence = self.sent.next();
        let bytes = message.payload.len();
        let mut publish = PublishMessage::build().payload(message.payload);
        if let Some(headers) = message.headers {
            publish = publish.headers(headers);
        }
        let sent = self.jetstream.send_publish(message.subject, publish).await;
        let at = self.emitter.now_roughly();
        let answer = match sent {
            Ok(answer) => answer.into_future(),
            Err(error) => return Err(self.failed(Outcome::ClientError, &error)),
        };
        let operation = Operation::Append;
        self.emitter
            .published(at, operation, sequence, bytes, intended);
        self.sent = sequence;
        self.answered.push_back(false);
        self.pending.push(PendingAck { sequence, answer });
        Ok(())
    }

    /// Handles replies until `pause` completes.
    async fn rest(&mut self, pause: impl Future<Output = ()>) -> Result<(), BatchEnd> {
        let mut pause = pin!(pause);
        loop {
            let answer = tokio::select! {
                biased;
                Some(answer) = self.pending.next(), if !self.pending.is_empty() => answer,
                () = &mut pause => return Ok(()),
            };
            self.receive(self.emitter.now(), answer)?;
        }
    }

    async fn wait_for_room(&mut self) -> Result<(), BatchEnd> {
        self.emitter.blocked(self.emitter.now());
        while self.pending.len() >= self.in_flight
            && let Some(answer) = self.pending.next().await
        {
            self.receive(self.emitter.now(), answer)?;
        }
        self.emitter.unblocked(self.emitter.now());
        Ok(())
    }

    /// Waits for all outstanding replies and ends the batch.
    async fn drain(&mut self) -> Result<BatchEnd, BatchEnd> {
        while let Some(answer) = self.pending.next().await {
            self.receive(self.emitter.now(), answer)?;
        }
        let at = self.emitter.now();
        Ok(self.emitter.ended(at, Outcome::Committed, 0, String::new()))
    }

    fn receive(&mut self, at: Time, answer: Answer) -> Result<(), BatchEnd> {
        let Answer { sequence, result } = answer;
        let batch = self.emitter.batch;
        match result {
            Ok(ack) => self.emitter.emit(
                at,
                Event::MessageAckSeen {
                    batch,
                    duplicate: ack.duplicate,
                    sequence,
                    stream_sequence: StreamSequence(ack.sequence),
                },
            ),
            Err(error) => {
                let Some(code) = refused_with(&error) else {
                    let outcome = match error.kind() {
                        PublishErrorKind::TimedOut => Outcome::TimedOut,
                        _ => Outcome::ClientError,
                    };
                    return Err(self.failed(outcome, &error));
                };
                let event = Event::ErrorSeen {
                    batch,
                    code,
                    sequence,
                };
                self.emitter.emit(at, event);
            }
        }
        self.settle(sequence);
        Ok(())
    }

    /// Marks a message as answered and advances the acknowledged prefix. Rejections are reported
    /// separately.
    fn settle(&mut self, sequence: BatchSequence) {
        let below = self.emitter.acknowledged.0;
        let place = sequence.0.saturating_sub(below + 1) as usize;
        if let Some(answered) = self.answered.get_mut(place) {
            *answered = true;
        }
        while self.answered.front() == Some(&true) {
            self.answered.pop_front();
            self.emitter.acknowledged = self.emitter.acknowledged.next();
        }
    }

    fn failed(&self, outcome: Outcome, error: &PublishError) -> BatchEnd {
        let at = self.emitter.now();
        self.emitter.ended(at, outcome, 0, error.to_string())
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
