//! Reads a stream in order, using the best method that the server supports.
//!
//! It tries a temporary consumer, then batched direct gets, then one API call per message. Only the
//! leader is guaranteed to have every acknowledged message, and only the leader answers API calls, so it
//! is checked for more whenever another method runs out. No method removes a message.

use std::fmt::Display;
use std::io;
use std::time::Duration;

use async_nats::jetstream::stream::{RawMessageError, RawMessageErrorKind, Stream};
use futures_util::{StreamExt as _, stream};
use serde_json::json;

use crate::error::{LiveError, clean};
use crate::streams::inbox::{Inbox, Route, number};
use crate::streams::target::{Target, TargetStream};
use crate::streams::temporary::TemporaryConsumers;
use tidegate_model::nats::error_code::ErrorCode;

/// Describes the call in error messages.
const CALL: &str = "reading the stream back";
/// Timeout for the next message.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Limits of one request, which bound the data in flight. The count is within the capacity of an async-nats
/// subscription.
const MESSAGES_PER_REQUEST: u64 = 8_000;
const BYTES_PER_REQUEST: usize = 8 << 20;
/// Shorter replies, such as those with large messages, are read without lingering.
const LINGER_AFTER: u64 = 256;
/// Maximum concurrent API calls.
const MAX_CONCURRENT_CALLS: usize = 64;
/// Messages to fetch through API calls before retrying a faster method.
const CALLS_BEFORE_RETRY: u64 = 10_000;

/// A message of the stream.
pub(crate) struct Stored<'a> {
    pub(crate) sequence: u64,
    pub(crate) subject: &'a [u8],
    pub(crate) payload: &'a [u8],
}

#[derive(Clone, Copy)]
enum Method {
    Consumer,
    DirectGet,
}

/// Reads one stream.
pub(crate) struct Reading<'a> {
    target: &'a Target,
    temporary: &'a TemporaryConsumers<'a>,
    stream: &'a str,
    /// The fast methods that have not failed, best last.
    methods: Vec<Method>,
    /// The next sequence to read.
    next: u64,
    /// Why a fast method was abandoned.
    pub(crate) failure: Option<String>,
    /// Sequences that were requested one by one.
    pub(crate) single_gets: u64,
}

impl<'a> Reading<'a> {
    pub(crate) fn new(
        target: &'a Target,
        stream: &'a TargetStream,
        temporary: &'a TemporaryConsumers<'a>,
    ) -> Self {
        let mut methods = Vec::new();
        if stream.config["allow_direct"] == true {
            methods.push(Method::DirectGet);
        }
        if !stream.removes_consumed() {
            methods.push(Method::Consumer);
        }
        // An application may need the consumer slot.
        if stream.limit("max_consumers").is_some() {
            methods.reverse();
        }
        Self {
            target,
            temporary,
            stream: &stream.name,
            methods,
            next: 0,
            failure: None,
            single_gets: 0,
        }
    }

    /// For frequent short reads, each of which would otherwise create a consumer.
    pub(crate) fn preferring_direct_gets(mut self) -> Self {
        self.methods
            .sort_by_key(|method| matches!(method, Method::DirectGet));
        self
    }

    /// Whether the user's permissions allow any method. This reads no message.
    pub(crate) async fn is_permitted(&self) -> bool {
        let permits = async |subject: String| {
            // The server rejects an empty request, but only after the permission check.
            let connection = self.target.connection();
            let subject = format!("{}.{subject}", connection.api_prefix);
            let answer = connection.optional_request(&subject, &json!({})).await;
            !matches!(answer, Some(Err(LiveError::Permission(_))))
        };
        let (stream, name) = (self.stream, self.temporary.new_name());
        let mut is_permitted = permits(format!("STREAM.MSG.GET.{stream}")).await;
        for method in self.methods.iter().rev() {
            is_permitted = is_permitted
                || match method {
                    Method::DirectGet => permits(format!("DIRECT.GET.{stream}")).await,
                    Method::Consumer => {
                        let calls = stream::iter(["CREATE", "DELETE", "MSG.NEXT"]);
                        calls
                            .all(|call| permits(format!("CONSUMER.{call}.{stream}.{name}")))
                            .await
                    }
                };
        }
        is_permitted
    }

    /// Passes the stored messages in `from..=to` to `take`, in order. `idle` keeps a connection between calls.
    ///
    /// # Errors
    /// Fails if a request to the leader fails.
    pub(crate) async fn range(
        &mut self,
        from: u64,
        to: u64,
        idle: &mut Option<Inbox>,
        take: &mut impl FnMut(&Stored<'_>),
    ) -> Result<(), LiveError> {
        self.next = from;
        while self.next <= to {
            let before = self.next;
            if let Some(&method) = self.methods.last()
                && let Err(error) = self.read_with(method, to, idle, take).await
            {
                if self.next == before {
                    self.methods.pop();
                    self.failure.get_or_insert_with(|| error.to_string());
                }
                continue;
            }
            if self.next > to {
                break;
            }
            // Both methods may read from a lagging replica, such as a former leader after a long
            // partition.
            let Some(first) = self.first_from(self.next).await? else {
                break;
            };
            let first = first.max(self.next);
            self.next = if self.next > before {
                first
            } else {
                let last = to.min(first.saturating_add(CALLS_BEFORE_RETRY - 1));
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

    /// Reads until `to`, or until the method finds no more messages.
    async fn read_with(
        &mut self,
        method: Method,
        to: u64,
        idle: &mut Option<Inbox>,
        take: &mut impl FnMut(&Stored<'_>),
    ) -> io::Result<()> {
        let mut inbox = match idle.take() {
            Some(inbox) => inbox,
            None => Inbox::open(
                self.target.connector(),
                self.target.connection(),
                Route::Direct,
            )
            .await
            .map_err(io::Error::other)?,
        };
        inbox.subscribe().await?;
        match method {
            Method::DirectGet => self.by_direct_gets(&mut inbox, to, take).await?,
            Method::Consumer => {
                let creating = self.temporary.create_reader(self.stream, self.next, false);
                let (id, limit) = creating.await.map_err(io::Error::other)?;
                let batch = limit.min(MESSAGES_PER_REQUEST);
                let read = self.by_consumer(&mut inbox, &id, batch, to, take).await;
                // A failure is retried, and reported, at the end of the run.
                let _ = self.temporary.delete(&id).await;
                read?;
            }
        }
        *idle = Some(inbox);
        Ok(())
    }

    async fn by_consumer(
        &mut self,
        inbox: &mut Inbox,
        id: &str,
        batch: u64,
        to: u64,
        take: &mut impl FnMut(&Stored<'_>),
    ) -> io::Result<()> {
        let connection = self.target.connection();
        let subject = format!("{}.CONSUMER.MSG.NEXT.{id}", connection.api_prefix);
        let max_bytes = BYTES_PER_REQUEST.saturating_add(connection.max_payload);
        let request =
            json!({ "batch": batch, "max_bytes": max_bytes, "no_wait": true }).to_string();
        let mut delivered = 0;
        loop {
            inbox.request(&subject, &request).await?;
            let (mut messages, mut bytes) = (0, 0);
            while messages < batch && bytes < max_bytes {
                let Some(message) = inbox.next()? else {
                    self.receive(inbox, &subject, messages).await?;
                    continue;
                };
                let Some(metadata) = message.metadata() else {
                    match message.status().unwrap_or_default() {
                        // This follows the last message of the previous request.
                        "409 Batch Completed" => continue,
                        _ if messages > 0 => break,
                        status if status.starts_with("404") || status.starts_with("408") => {
                            return Ok(());
                        }
                        status => return Err(unexpected(status)),
                    }
                };
                (messages, bytes, delivered) =
                    (messages + 1, bytes + message.size(), delivered + 1);
                if metadata.consumer_sequence != delivered || metadata.stream_sequence < self.next {
                    return Err(io::Error::other("a delivery was lost"));
                }
                let stored = Stored {
                    sequence: metadata.stream_sequence,
                    subject: message.subject,
                    payload: message.payload,
                };
                if !self.advance(&stored, to, take) || metadata.pending == 0 {
                    return Ok(());
                }
            }
        }
    }

    async fn by_direct_gets(
        &mut self,
        inbox: &mut Inbox,
        to: u64,
        take: &mut impl FnMut(&Stored<'_>),
    ) -> io::Result<()> {
        const HEADERS: [&str; 4] = [
            "Nats-Stream",
            "Nats-Subject",
            "Nats-Sequence",
            "Nats-Last-Sequence",
        ];
        let get = format!(
            "{}.DIRECT.GET.{}",
            self.target.connection().api_prefix,
            self.stream
        );
        loop {
            let request = json!({ "seq": self.next, "batch": MESSAGES_PER_REQUEST, "max_bytes": BYTES_PER_REQUEST });
            inbox.request(&get, &request.to_string()).await?;
            let (mut previous, mut messages) = (0, 0);
            loop {
                let Some(message) = inbox.next()? else {
                    self.receive(inbox, &get, messages).await?;
                    continue;
                };
                match message.status() {
                    Some(status) if status.starts_with("204") && previous > 0 => break,
                    Some(status) if status.starts_with("404") => return Ok(()),
                    Some(status) => return Err(unexpected(status)),
                    None => {}
                }
                messages += 1;
                let [stream, subject, sequence, last] = message.headers(HEADERS);
                // A mirror may answer too, and may hold only some of the messages.
                let is_next = stream == Some(self.stream.as_bytes())
                    && last.and_then(number) == Some(previous);
                let sequence = sequence
                    .and_then(number)
                    .filter(|sequence| is_next && *sequence >= self.next);
                previous = sequence.ok_or_else(|| {
                    io::Error::other("a direct get skipped messages or came from a mirror")
                })?;
                let stored = Stored {
                    sequence: previous,
                    subject: subject.unwrap_or_default(),
                    payload: message.payload,
                };
                if !self.advance(&stored, to, take) {
                    return Ok(());
                }
            }
        }
    }

    /// Passes on a message if it is in range, and returns whether more are wanted.
    fn advance(
        &mut self,
        message: &Stored<'_>,
        to: u64,
        take: &mut impl FnMut(&Stored<'_>),
    ) -> bool {
        if message.sequence <= to {
            take(message);
        }
        self.next = message.sequence + 1;
        self.next <= to
    }

    /// Waits for more replies to a request on `subject`, which has returned `messages` so far.
    async fn receive(&self, inbox: &mut Inbox, subject: &str, messages: u64) -> io::Result<()> {
        if messages >= LINGER_AFTER {
            inbox.linger();
        }
        tokio::select! {
            biased;
            received = tokio::time::timeout(TIMEOUT, inbox.receive()) => received?,
            denied = self.target.connection().denied(subject) => Err(io::Error::other(denied)),
        }
    }

    async fn by_calls(
        &mut self,
        from: u64,
        to: u64,
        take: &mut impl FnMut(&Stored<'_>),
    ) -> Result<(), LiveError> {
        let log = self.log().await?;
        let get = async |sequence| (sequence, log.get_raw_message(sequence).await);
        let mut answers = stream::iter(from..=to)
            .map(get)
            .buffered(MAX_CONCURRENT_CALLS);
        while let Some((sequence, answer)) = answers.next().await {
            match answer {
                Ok(message) => take(&Stored {
                    sequence,
                    subject: message.subject.as_bytes(),
                    payload: &message.payload,
                }),
                Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => {}
                Err(error) => return Err(self.refused(sequence, &error).await),
            }
            self.single_gets += 1;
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
}

fn unexpected(status: &str) -> io::Error {
    io::Error::other(format!("unexpected status {}", clean(status)))
}

fn failed(reason: &dyn Display) -> LiveError {
    let text = reason.to_string();
    let (description, code) = split_error_code(&text);
    LiveError::Api {
        call: CALL,
        code,
        description: clean(description),
    }
}

/// Splits an async-nats error ending in `(code 500, error code 10012)` into its description and error
/// code. Other text gets code 0.
fn split_error_code(text: &str) -> (&str, u64) {
    let split = || {
        let (description, codes) = text.strip_suffix(')')?.rsplit_once(" (code ")?;
        let (_, code) = codes.split_once(", error code ")?;
        Some((description, code.parse().ok()?))
    };
    split().unwrap_or((text, 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_server_error_once() {
        let message = failed(&"no consumer (code 500, error code 10012)").to_string();
        assert_eq!(
            message,
            "reading the stream back failed: no consumer (error 10012)"
        );
        let other = failed(&"timed out (after a while)").to_string();
        assert_eq!(
            other,
            "reading the stream back failed: timed out (after a while)"
        );
    }
}
