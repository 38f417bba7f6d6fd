//! The ingest queue of a stream: whether the publishers' windows fit into it, and what to change if it overflowed.

use tidegate_model::nats::error_code::ErrorCode;
use tidegate_observe::measure::Totals;
use tidegate_scenario::facade::{Convert as _, ServerSettings};
use tidegate_scenario::{Arrival, ClientKind, Publishers};

use crate::RunResult;
use crate::text::{byte_size, count};

/// The replies of a full ingest queue. A client reports either the status or the error in its body.
const CODES: [u16; 2] = [429, ErrorCode::TooManyRequests.number()];
/// An allowance for what the queue counts besides the subject template, headers and payload. A reply subject of
/// async-nats has 52 bytes, and one of a fast batch up to 60.
const REPLY_BYTES: u64 = 80;
const MEBIBYTE: u64 = 1 << 20;

/// How many messages a full ingest queue refused.
pub(crate) fn refused(totals: &Totals) -> u64 {
    let counts = CODES.iter().filter_map(|code| totals.errors.get(code));
    counts.fold(0, |sum, count| sum.saturating_add(*count))
}

/// Predicts an overflow from the scenario.
pub(crate) fn window_exceeds_queue(run: &RunResult) -> Option<String> {
    let load = Load::of(run)?;
    // Most messages of an atomic batch have no reply subject, so only its commit shows that some were dropped.
    let incomplete = ErrorCode::AtomicIncomplete.number();
    let overflowed = refused(&run.totals) > 0 || run.totals.errors.contains_key(&incomplete);
    let (mut messages, mut bytes) = (0_u64, 0_u64);
    // An open loop fills its window only under overload.
    let groups = load.groups.iter();
    for group in groups.filter(|group| overflowed || group.arrival == Arrival::Closed) {
        let in_flight = load.window(group) * u64::from(group.count);
        messages += in_flight;
        bytes += in_flight * load.payload_bytes(group);
    }
    let (messages, bytes) = (messages / load.streams, bytes / load.streams);
    let server = &load.server;
    let (windows, queue) = if bytes > server.ingest_bytes.0 {
        (byte_size(bytes), byte_size(server.ingest_bytes.0))
    } else if messages > u64::from(server.ingest_messages) {
        (
            format!("{} messages", count(messages)),
            count(server.ingest_messages.into()),
        )
    } else {
        return None;
    };
    let assumed = run.config.server.as_ref().map_or(" by default", |_| "");
    Some(format!(
        "the publishers' windows (up to {windows}) exceed the stream's ingest queue ({queue}{assumed}), which \
         drops messages with status 429 when full; {}",
        load.remedy()
    ))
}

/// Reports an overflow that the scenario does not expect, with settings that avoid it.
pub(crate) fn ingest_queue_full(run: &RunResult) -> Option<String> {
    let is_unexpected = |code: &u16| {
        run.totals.errors.contains_key(code) && !run.config.expect.errors.contains(code)
    };
    if !CODES.iter().any(is_unexpected) {
        return None;
    }
    Some(format!(
        "the stream's ingest queue was full, and refused {} messages with status 429 (too many requests); {}",
        count(refused(&run.totals)),
        Load::of(run)?.advice()
    ))
}

/// The most messages that one publisher of the group with this index has in flight.
pub(crate) fn window(run: &RunResult, group: usize) -> Option<u64> {
    let load = Load::of(run)?;
    Some(load.window(load.groups.get(group)?))
}

/// The publishers of a run, and the queue that they share.
struct Load {
    groups: Vec<Publishers>,
    server: ServerSettings,
    /// The streams that have publishers.
    streams: u64,
    /// The flow that the server grants to each fast batch.
    flow_share: u64,
    mean_payload_bytes: u64,
}

impl Load {
    fn of(run: &RunResult) -> Option<Self> {
        let (config, totals) = (&run.config, &run.totals);
        let groups: Vec<Publishers> = config.publishers.convert();
        let server = config.server.clone().unwrap_or_default();
        let publishers = groups.iter().map(|group| u64::from(group.count));
        let streams = u64::from(config.stream.count).min(publishers.sum()).max(1);
        let fast = groups.iter().filter(|group| group.client.is_fast_ingest());
        let batches: u64 = fast.map(|group| u64::from(group.count)).sum();
        Some(Self {
            flow_share: (u64::from(server.flow_total) / batches.div_ceil(streams).max(1)).max(1),
            mean_payload_bytes: totals.published_bytes.checked_div(totals.published)?,
            groups,
            server,
            streams,
        })
    }

    /// The most messages that one publisher has in flight.
    fn window(&self, group: &Publishers) -> u64 {
        let window = if group.client.is_fast_ingest() {
            self.flow_share.min(group.flow.into()) * u64::from(group.outstanding_acks)
        } else if group.client.is_atomic() {
            group.messages.into()
        } else {
            group.plain_window().map_or(0, u64::from)
        };
        window.min(group.messages.into())
    }

    fn payload_bytes(&self, group: &Publishers) -> u64 {
        self.mean_payload_bytes
            .max(group.payload.smallest().0)
            .min(group.largest_payload().0)
    }

    /// What a message takes of the queue.
    fn queued_bytes(&self, group: &Publishers) -> u64 {
        let headers = group.largest_message().0 - group.largest_payload().0;
        self.payload_bytes(group) + headers + group.subject.len() as u64 + REPLY_BYTES
    }

    /// The most publishers of a group that share a stream.
    fn publishers_per_stream(&self, group: &Publishers) -> u64 {
        u64::from(group.count).div_ceil(self.streams)
    }

    fn all_use(&self, client: ClientKind) -> bool {
        self.groups.iter().all(|group| group.client == client)
    }

    fn remedy(&self) -> &'static str {
        if self.groups.iter().all(|group| group.client.is_atomic()) {
            "an atomic batch is sent at once, so lower `messages` or `count`"
        } else if self.all_use(ClientKind::JetstreamAsync) {
            "lower `in_flight` or `count`"
        } else if self.all_use(ClientKind::JetstreamSync) {
            "lower `count`"
        } else {
            "lower `flow`, `outstanding_acks` or `in_flight`"
        }
    }

    /// A total window that fits the queue, and a queue that holds the present windows.
    fn advice(&self) -> String {
        let (mut publishers, mut messages, mut bytes, mut largest) = (0, 0, 0, 1);
        for group in &self.groups {
            let in_flight = self.window(group) * self.publishers_per_stream(group);
            publishers += self.publishers_per_stream(group);
            messages += in_flight;
            bytes += in_flight * self.queued_bytes(group);
            largest = largest.max(self.queued_bytes(group));
        }
        let max_messages = u64::from(self.server.ingest_messages);
        let max_bytes = self.server.ingest_bytes.0;
        let mut limits = Vec::new();
        if messages > max_messages {
            limits.push(format!(
                "max_buffered_msgs to {messages} (`server.ingest_messages={messages}`)"
            ));
        }
        if bytes > max_bytes {
            let size = bytes.div_ceil(MEBIBYTE);
            limits.push(format!(
                "max_buffered_size to {size} MiB (`server.ingest_bytes={size}MiB`)"
            ));
        }
        if limits.is_empty() {
            return format!(
                "the windows ({} messages per stream) fit a queue of {} messages and {}, so the server's queue is \
                 smaller, or it also held messages of other publishers or of earlier batches; {}, or raise the \
                 server's max_buffered_msgs and max_buffered_size",
                count(messages),
                count(max_messages),
                byte_size(max_bytes),
                self.remedy()
            );
        }
        let capacity = max_messages.min(max_bytes / largest);
        let each = capacity / publishers.max(1);
        let how = if each > 0 && self.all_use(ClientKind::JetstreamAsync) {
            format!("`in_flight={each}`")
        } else {
            self.remedy().to_owned()
        };
        format!(
            "keep at most {} messages in flight per stream instead of {} ({how}), or raise the server's {}",
            count(capacity),
            count(messages),
            limits.join(" and ")
        )
    }
}
