//! Samples the timestamps and sizes of a stream's newest messages, without changing the stream.

use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use async_nats::jetstream::stream::RawMessageErrorKind;
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};
use xxhash_rust::xxh3::xxh3_64;

use super::inbox::{Inbox, Route, number};
use super::temporary::{CONCURRENT_CALLS, TemporaryConsumers};
use crate::connection::connect::{Connection, Connector};
use crate::error::{LiveError, clean};

const CALL: &str = "sampling the stream";
const MESSAGES_PER_REQUEST: u64 = 2_000;
/// Timeout for the next message.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A get transfers the payload and occupies the API queue, so gets stop at the first of these limits.
const MAX_GETS: usize = 10_000;
const MAX_GET_BYTES: u64 = 256 << 20;
const MAX_GET_TIME: Duration = Duration::from_secs(30);

/// One stored message.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Arrival {
    /// Its stream sequence.
    pub sequence: u64,
    /// When it was stored, in nanoseconds since the epoch.
    pub time_ns: u64,
    /// The size of its payload.
    pub bytes: u64,
    /// It has a `Nats-Msg-Id`.
    pub has_id: bool,
    /// The length of its subject.
    pub subject_bytes: u64,
    /// The size of its header lines, including their line ends.
    pub header_bytes: u64,
}

/// A stream's configuration, and its newest messages.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StreamSample {
    /// The response to `STREAM.INFO`.
    pub info: Value,
    /// In stream order.
    pub arrivals: Vec<Arrival>,
    /// Why messages were fetched one by one, if they were.
    pub reason_for_gets: Option<String>,
}

/// Reads the messages among the last `sequences` of `stream`.
///
/// It uses a temporary headers-only consumer without acks. Where a consumer would remove messages, take an
/// application's slot or be denied, it gets single messages and discards their payloads.
///
/// # Errors
/// The servers cannot be reached, the stream does not exist, or neither method is permitted.
pub async fn sample_stream(
    connector: &Connector,
    stream: &str,
    sequences: u64,
) -> Result<StreamSample, LiveError> {
    let connection = connector.connect().await?;
    let info = connection
        .call(CALL, &format!("STREAM.INFO.{stream}"), &json!({}))
        .await?;
    let state = |field: &str| info["state"][field].as_u64().unwrap_or(0);
    let first = state("last_seq").saturating_sub(sequences.saturating_sub(1));
    let range = first.max(state("first_seq")).max(1)..=state("last_seq");
    let config = &info["config"];
    let by_consumer = if state("messages") == 0 {
        Ok(Vec::new())
    } else if config["retention"] != "limits" {
        Err("a consumer would affect which messages it retains".to_owned())
    } else if config["max_consumers"]
        .as_u64()
        .is_some_and(|limit| limit > 0)
    {
        Err("it limits the number of consumers".to_owned())
    } else {
        by_consumer(connector, &connection, stream, &range)
            .await
            .map_err(|error| error.to_string())
    };
    let (arrivals, reason_for_gets) = match by_consumer {
        Ok(arrivals) => (arrivals, None),
        Err(reason) => (by_gets(&connection, stream, range).await?, Some(reason)),
    };
    Ok(StreamSample {
        info,
        arrivals,
        reason_for_gets,
    })
}

async fn by_consumer(
    connector: &Connector,
    connection: &Connection,
    stream: &str,
    range: &RangeInclusive<u64>,
) -> io::Result<Vec<Arrival>> {
    let mut inbox = Inbox::open(connector, connection, Route::Direct)
        .await
        .map_err(io::Error::other)?;
    inbox.subscribe().await?;
    let consumers = TemporaryConsumers::new(
        connection,
        xxh3_64(connection.client.new_inbox().as_bytes()),
    );
    let created = consumers.create_reader(stream, *range.start(), true).await;
    let (id, limit) = created.map_err(io::Error::other)?;
    let batch = limit.min(MESSAGES_PER_REQUEST);
    let subject = format!("{}.CONSUMER.MSG.NEXT.{id}", connection.api_prefix);
    let arrivals = tokio::select! {
        biased;
        denied = connection.denied(&subject) => Err(io::Error::other(denied)),
        arrivals = pull(&mut inbox, &subject, batch, *range.end()) => arrivals,
    };
    let _ = consumers.delete(&id).await;
    arrivals
}

/// Pulls messages up to the sequence `last`.
async fn pull(inbox: &mut Inbox, subject: &str, batch: u64, last: u64) -> io::Result<Vec<Arrival>> {
    let request = json!({ "batch": batch, "no_wait": true }).to_string();
    let (mut arrivals, mut requested) = (Vec::<Arrival>::new(), 0);
    loop {
        if arrivals.len() as u64 == requested {
            inbox.request(subject, &request).await?;
            requested += batch;
        }
        let Some(message) = inbox.next()? else {
            timeout(TIMEOUT, inbox.receive()).await??;
            continue;
        };
        let Some(metadata) = message.metadata() else {
            match message.status().unwrap_or_default() {
                "409 Batch Completed" => continue,
                status if status.starts_with("404") || status.starts_with("408") => {
                    return Ok(arrivals);
                }
                status => {
                    return Err(io::Error::other(format!(
                        "unexpected status {}",
                        clean(status)
                    )));
                }
            }
        };
        let [size, id] = message.headers(["Nats-Msg-Size", "Nats-Msg-Id"]);
        let time = message.reply.rsplit(|byte| *byte == b'.').nth(1);
        let sequence = metadata.stream_sequence;
        let is_next = arrivals
            .last()
            .is_none_or(|previous| previous.sequence < sequence);
        let (Some(time_ns), Some(bytes), true) =
            (time.and_then(number), size.and_then(number), is_next)
        else {
            return Err(io::Error::other("a delivery is malformed"));
        };
        if sequence <= last {
            arrivals.push(Arrival {
                sequence,
                time_ns,
                bytes,
                has_id: id.is_some(),
                subject_bytes: message.subject.len() as u64,
                header_bytes: stored_header_bytes(message.header_block()),
            });
        }
        if sequence >= last || metadata.pending == 0 {
            return Ok(arrivals);
        }
    }
}

/// The size of the header lines of a headers-only delivery, without the one that the consumer adds.
fn stored_header_bytes(block: &[u8]) -> u64 {
    let lines = block.split_inclusive(|byte| *byte == b'\n').skip(1);
    lines
        .filter(|line| *line != b"\r\n" && !line.starts_with(b"Nats-Msg-Size:"))
        .map(|line| line.len() as u64)
        .sum()
}

fn header_bytes(headers: &async_nats::HeaderMap) -> u64 {
    let mut bytes = 0;
    for (name, values) in headers.iter() {
        let name: &str = name.as_ref();
        for value in values {
            bytes += name.len() + ": ".len() + value.as_str().len() + "\r\n".len();
        }
    }
    bytes as u64
}

/// Gets the newest messages first, so that a limit shortens the sample at its old end.
async fn by_gets(
    connection: &Connection,
    name: &str,
    range: RangeInclusive<u64>,
) -> Result<Vec<Arrival>, LiveError> {
    let failed = |error: &dyn std::fmt::Display| LiveError::Api {
        call: CALL,
        code: 0,
        description: clean(&error.to_string()),
    };
    let log = connection
        .jetstream
        .get_stream_no_info(name)
        .await
        .map_err(|error| failed(&error))?;
    let mut denied = std::pin::pin!(
        connection.denied(&format!("{}.STREAM.MSG.GET.{name}", connection.api_prefix))
    );
    let mut answers = stream::iter(range.rev().take(MAX_GETS))
        .map(|sequence| log.get_raw_message(sequence))
        .buffered(CONCURRENT_CALLS);
    let (mut arrivals, mut total, deadline) = (Vec::new(), 0, Instant::now() + MAX_GET_TIME);
    while total < MAX_GET_BYTES && Instant::now() < deadline {
        let answer = tokio::select! {
            biased;
            denied = &mut denied => return Err(denied),
            answer = answers.next() => answer,
        };
        match answer {
            None => break,
            Some(Err(error)) if error.kind() == RawMessageErrorKind::NoMessageFound => {}
            Some(Err(error)) => return Err(failed(&error)),
            Some(Ok(message)) => {
                total += message.payload.len() as u64;
                arrivals.push(Arrival {
                    sequence: message.sequence,
                    time_ns: message.time.unix_timestamp_nanos().try_into().unwrap_or(0),
                    bytes: message.payload.len() as u64,
                    has_id: message.headers.get("Nats-Msg-Id").is_some(),
                    subject_bytes: message.subject.len() as u64,
                    header_bytes: header_bytes(&message.headers),
                });
            }
        }
    }
    arrivals.reverse();
    Ok(arrivals)
}
