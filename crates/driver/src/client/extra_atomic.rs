//! Adapter for the unmodified `BatchPublish` of `jetstream-extra`, which sends atomic batches.
//!
//! A call that requests a reply returns when the reply arrives; other calls return once the connection
//! accepts the message. The crate can only commit with a message, so a batch with none left is
//! abandoned.

use std::convert::Infallible;
use std::error::Error as _;
use std::time::Duration;

use async_nats::jetstream::Context;
use async_nats::{RequestError, RequestErrorKind};
use jetstream_extra::batch_publish::{
    BatchPublish, BatchPublishError, BatchPublishErrorKind, BatchPublishExt,
};

use super::{
    BatchClient, BatchEnd, BatchSettings, ClientContext, Emitter, Message, Next, Source,
    YieldBudget,
};
use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Outcome};
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_model::nats::header::Status;
use tidegate_model::nats::{BatchSequence, Operation, StreamSequence};

/// One atomic batch of `jetstream-extra`.
pub struct ExtraAtomicClient<'w, W> {
    batch: BatchPublish<Context>,
    emitter: Emitter<'w, W>,
    /// Highest sequence sent so far.
    sent: BatchSequence,
}

impl<'w, W: ClientContext> ExtraAtomicClient<'w, W> {
    /// Creates an empty batch.
    pub fn new(jetstream: &Context, settings: &BatchSettings, world: &'w W) -> Self {
        let timeout = settings.publisher.ack_timeout;
        let batch = jetstream
            .batch_publish()
            .timeout(Duration::from_nanos(timeout.as_nanos()))
            .build();
        world.named(settings.batch, batch.batch_id());
        Self {
            batch,
            emitter: Emitter::new(world, settings.batch),
            sent: BatchSequence(0),
        }
    }

    /// Publishes until the batch ends. The end is returned as `Err` so that `?` propagates it.
    async fn publish_until_end(mut self, source: &mut impl Source) -> Result<Infallible, BatchEnd> {
        let mut now = self.emitter.now();
        let mut budget = YieldBudget::new();
        loop {
            match source.next(now, BatchSequence(0)) {
                Next::Offer(message, intended) => self.add(message, intended, now).await?,
                Next::Commit(message, intended) => {
                    return Err(self.commit(message, intended, now).await);
                }
                // The server discards the staged messages after its idle timeout.
                Next::CommitEob | Next::Abandon => {
                    let at = self.emitter.now();
                    return Err(self.emitter.ended(at, Outcome::Abandoned, 0, String::new()));
                }
                Next::Wait(until) => source.until(until).await,
            }
            now = self.emitter.now_roughly();
            if budget.is_over() {
                tokio::task::yield_now().await;
                now = self.emitter.now();
            }
        }
    }

    /// Adds a message. The first is reported immediately, because it is sent long before its call
    /// returns.
    async fn add(&mut self, message: Message, intended: Time, now: Time) -> Result<(), BatchEnd> {
        let sequence = self.sent.next();
        let bytes = message.payload.len();
        let is_first = sequence == BatchSequence(1);
        let published = |emitter: &Emitter<'_, W>, at, operation| {
            emitter.published(at, operation, sequence, bytes, intended);
        };
        if is_first {
            published(&self.emitter, now, Operation::Start);
            self.emitter.blocked(now);
        }
        let taken = self.batch.add_message(message).await;
        let at = self.emitter.now_roughly();
        if is_first {
            self.emitter.unblocked(at);
        }
        taken.map_err(|error| failed(&self.emitter, at, &error))?;
        if !is_first {
            published(&self.emitter, at, Operation::Append);
        }
        self.sent = sequence;
        Ok(())
    }

    async fn commit(self, message: Message, intended: Time, now: Time) -> BatchEnd {
        let Self {
            batch,
            mut emitter,
            sent,
        } = self;
        let sequence = sent.next();
        let bytes = message.payload.len();
        emitter.published(now, Operation::Commit, sequence, bytes, intended);
        let answer = batch.commit_message(message).await;
        let at = emitter.now();
        match answer {
            Ok(ack) => {
                emitter.emit(
                    at,
                    Event::PubAckSeen {
                        batch: emitter.batch,
                        duplicate: false,
                        count: BatchSequence(ack.batch_size),
                        sequence: StreamSequence(ack.sequence),
                    },
                );
                emitter.acknowledged = sequence;
                emitter.ended(at, Outcome::Committed, 0, String::new())
            }
            Err(error) => failed(&emitter, at, &error),
        }
    }
}

impl<W: ClientContext> BatchClient for ExtraAtomicClient<'_, W> {
    async fn publish(self, source: &mut impl Source) -> BatchEnd {
        match self.publish_until_end(source).await {
            Err(end) => end,
            Ok(never) => match never {},
        }
    }
}

/// Ends a batch after an error from the crate.
fn failed<W: ClientContext>(
    emitter: &Emitter<'_, W>,
    at: Time,
    error: &BatchPublishError,
) -> BatchEnd {
    let (outcome, code) = why(error);
    if outcome == Outcome::Refused {
        let batch = emitter.batch;
        emitter.emit(at, Event::RefusalSeen { batch, code });
    }
    emitter.ended(at, outcome, code, error.to_string())
}

/// Maps an error to an outcome and, if the server replied, its error code.
fn why(error: &BatchPublishError) -> (Outcome, u16) {
    if error.kind() == BatchPublishErrorKind::MaxMessagesExceeded && error.source().is_none() {
        return (Outcome::ClientError, ErrorCode::AtomicTooLarge.number());
    }
    let Some(source) = error.source() else {
        return (Outcome::ClientError, 0);
    };
    if let Some(refusal) = source.downcast_ref::<async_nats::jetstream::Error>() {
        let code = u16::try_from(refusal.error_code().0).unwrap_or(0);
        return (Outcome::Refused, code);
    }
    // The crate hides the status, so it is inferred from the empty body.
    if let Some(unread) = source.downcast_ref::<serde_json::Error>() {
        return if unread.is_eof() {
            (Outcome::Refused, Status::TOO_MANY_REQUESTS.code)
        } else {
            (Outcome::ClientError, 0)
        };
    }
    match source
        .downcast_ref::<RequestError>()
        .map(RequestError::kind)
    {
        Some(RequestErrorKind::TimedOut) => (Outcome::TimedOut, 0),
        Some(RequestErrorKind::NoResponders) => (Outcome::NoResponders, Status::NO_RESPONDERS.code),
        _ => (Outcome::ClientError, 0),
    }
}
