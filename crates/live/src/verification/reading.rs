//! Reads a stream in order, using the best method that the server supports.
//!
//! It tries an ordered consumer, then batched direct gets, then one API call per message. Only the
//! leader is guaranteed to have every acknowledged message, and only the leader answers API calls, so it
//! is checked for more whenever another method runs out.

use std::fmt::Display;
use std::time::Duration;

use async_nats::Subject;
use async_nats::jetstream::consumer::pull::{Ordered, OrderedConfig};
use async_nats::jetstream::consumer::{Consumer, DeliverPolicy};
use async_nats::jetstream::message::StreamMessage;
use async_nats::jetstream::stream::{RawMessageError, RawMessageErrorKind, Stream};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use jetstream_extra::batch_fetch::BatchFetchExt as _;
use serde_json::json;

use crate::error::{LiveError, clean};
use crate::streams::target::Target;
use tidegate_model::nats::error_code::ErrorCode;

/// Describes the call in error messages.
const CALL: &str = "reading the stream back";
/// Timeout for the next message.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Messages between yields.
const MESSAGES_PER_TURN: u32 = 256;
/// Messages per direct get.
const MESSAGES_PER_GET: usize = 1_000;
/// Byte limit per direct get, which bounds the data in flight.
const BYTES_PER_GET: usize = 4 << 20;
/// Maximum concurrent API calls.
const CALLS_AT_A_TIME: usize = 64;
/// Messages to fetch through API calls before retrying a faster method.
const CALLS_IN_A_ROW: u64 = 10_000;

/// A message of the stream.
pub(crate) struct Stored {
    /// Its stream sequence.
    pub(crate) sequence: u64,
    /// Its subject.
    pub(crate) subject: Subject,
    /// Its payload.
    pub(crate) payload: Bytes,
}

/// Reads ranges of one stream.
pub(crate) struct Reading<'a> {
    target: &'a Target,
    stream: &'a str,
    /// True until a consumer fails.
    has_consumers: bool,
    turn: u32,
}

impl<'a> Reading<'a> {
    /// Creates a reader for `stream` on `target`.
    pub(crate) const fn new(target: &'a Target, stream: &'a str) -> Self {
        Self {
            target,
            stream,
            has_consumers: true,
            turn: 0,
        }
    }

    /// Passes the stored messages in `from..=to` to `take`, in order.
    ///
    /// # Errors
    /// Fails if a request to the leader fails.
    pub(crate) async fn range(
        &mut self,
        from: u64,
        to: u64,
        take: &mut impl FnMut(&Stored),
    ) -> Result<(), LiveError> {
        let mut next = from;
        while next <= to {
            let mut reached = next;
            if self.has_consumers {
                reached = self.by_consumer(reached, to, take).await;
            }
            if !self.has_consumers {
                reached = self.by_direct_gets(reached, to, take).await;
            }
            if reached > to {
                break;
            }
            // Both methods may read from a lagging replica, such as a former leader after a long
            // partition.
            let Some(first) = self.first_from(reached).await? else {
                break;
            };
            next = if reached > next {
                first
            } else {
                let last = to.min(first.saturating_add(CALLS_IN_A_ROW - 1));
                self.by_calls(first, last, take).await?;
                last + 1
            };
        }
        Ok(())
    }

    /// The leader's first stored sequence at or after `from`, if any.
    async fn first_from(&self, from: u64) -> Result<Option<u64>, LiveError> {
        let get = format!("STREAM.MSG.GET.{}", self.stream);
        let wanted = json!({ "seq": from, "next_by_subj": ">" });
        match self.target.connection().call(CALL, &get, &wanted).await {
            Ok(answer) => Ok(answer["message"]["seq"].as_u64()),
            Err(LiveError::Api { code, .. })
                if code == u64::from(ErrorCode::NoMessageFound.number()) =>
            {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Reads with a consumer and returns the next sequence to read. A failure disables consumers and is
    /// not reported, since the API fallback gives a clearer error.
    async fn by_consumer(&mut self, from: u64, to: u64, take: &mut impl FnMut(&Stored)) -> u64 {
        let mut next = from;
        let whole = self.consume(&mut next, to, take).await;
        self.has_consumers = whole.is_some();
        next
    }

    /// Reads from `next` until the consumer is drained. Returns `None` on failure.
    async fn consume(
        &mut self,
        next: &mut u64,
        to: u64,
        take: &mut impl FnMut(&Stored),
    ) -> Option<()> {
        let config = OrderedConfig {
            deliver_policy: DeliverPolicy::ByStartSequence {
                start_sequence: *next,
            },
            ..OrderedConfig::default()
        };
        let jetstream = &self.target.connection().jetstream;
        let created = jetstream.create_consumer_on_stream(config, self.stream);
        let consumer: Consumer<OrderedConfig> = created.await.ok()?;
        if consumer.cached_info().num_pending == 0 {
            return Some(());
        }
        let mut messages: Ordered = consumer.messages().await.ok()?;
        loop {
            let message = tokio::time::timeout(TIMEOUT, messages.next()).await;
            let message = message.ok()??.ok()?;
            let info = message.info().ok()?;
            let (sequence, pending) = (info.stream_sequence, info.pending);
            *next = sequence + 1;
            if sequence <= to {
                take(&Stored {
                    sequence,
                    subject: message.subject.clone(),
                    payload: message.payload.clone(),
                });
            }
            if sequence >= to || pending == 0 {
                return Some(());
            }
            self.pause().await;
        }
    }

    /// Reads with direct gets and returns the next sequence to read. Failures are not reported, since
    /// the API fallback gives a clearer error.
    async fn by_direct_gets(&mut self, from: u64, to: u64, take: &mut impl FnMut(&Stored)) -> u64 {
        let jetstream = &self.target.connection().jetstream;
        let mut next = from;
        while next <= to {
            let get = jetstream
                .get_batch(self.stream, MESSAGES_PER_GET)
                .sequence(next)
                .max_bytes(BYTES_PER_GET);
            let Ok(mut messages) = get.send().await else {
                return next;
            };
            let before = next;
            while let Some(message) = messages.next().await {
                let Ok(message) = message else {
                    return next;
                };
                next = message.sequence + 1;
                if message.sequence > to {
                    return next;
                }
                take(&message.into());
                self.pause().await;
            }
            if next == before {
                return next;
            }
        }
        next
    }

    async fn by_calls(
        &mut self,
        from: u64,
        to: u64,
        take: &mut impl FnMut(&Stored),
    ) -> Result<(), LiveError> {
        let log = self.log().await?;
        let get = async |sequence| (sequence, log.get_raw_message(sequence).await);
        let mut answers = stream::iter(from..=to).map(get).buffered(CALLS_AT_A_TIME);
        while let Some((sequence, answer)) = answers.next().await {
            match answer {
                Ok(message) => take(&message.into()),
                Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => {}
                Err(error) => return Err(self.refused(sequence, &error).await),
            }
            self.pause().await;
        }
        Ok(())
    }

    /// The stream handle for API calls.
    async fn log(&self) -> Result<Stream<()>, LiveError> {
        let jetstream = &self.target.connection().jetstream;
        let log = jetstream.get_stream_no_info(self.stream).await;
        log.map_err(|error| failed(&error))
    }

    /// Explains why message `sequence` could not be read.
    async fn refused(&self, sequence: u64, error: &RawMessageError) -> LiveError {
        if let RawMessageErrorKind::JetStream(_) = error.kind() {
            // Repeat the request to get the server's original error.
            let get = format!("STREAM.MSG.GET.{}", self.stream);
            let sequence = json!({ "seq": sequence });
            let again = self.target.connection().call(CALL, &get, &sequence).await;
            if let Err(error) = again {
                return error;
            }
        }
        failed(error)
    }

    /// Yields periodically.
    async fn pause(&mut self) {
        self.turn += 1;
        if self.turn == MESSAGES_PER_TURN {
            self.turn = 0;
            tokio::task::yield_now().await;
        }
    }
}

impl From<StreamMessage> for Stored {
    fn from(message: StreamMessage) -> Self {
        Self {
            sequence: message.sequence,
            subject: message.subject,
            payload: message.payload,
        }
    }
}

fn failed(reason: &dyn Display) -> LiveError {
    let text = reason.to_string();
    let (words, code) = words_and_code(&text);
    LiveError::Api {
        call: CALL,
        code,
        description: clean(words),
    }
}

/// Splits an async-nats error ending in `(code 500, error code 10012)` into its description and error
/// code. Other text gets code 0.
fn words_and_code(text: &str) -> (&str, u64) {
    let split = || {
        let (words, codes) = text.strip_suffix(')')?.rsplit_once(" (code ")?;
        let (_, code) = codes.split_once(", error code ")?;
        Some((words, code.parse().ok()?))
    };
    split().unwrap_or((text, 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_the_server_is_told_once() {
        let told = failed(&"no consumer (code 500, error code 10012)").to_string();
        assert_eq!(
            told,
            "reading the stream back failed: no consumer (error 10012)"
        );
        let other = failed(&"timed out (after a while)").to_string();
        assert_eq!(
            other,
            "reading the stream back failed: timed out (after a while)"
        );
    }
}
