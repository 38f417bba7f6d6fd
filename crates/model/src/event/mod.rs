//! The events emitted by simulated and live runs.
//!
//! Events are the only input to metrics, judges, results and charts. They are small and `Copy`, so
//! a run can stream them without retaining any.

mod encode;
mod extended;
mod server;
mod table;

pub use crate::batch::fast::publisher::Outcome;
pub use encode::{EncodedEvent, TraceHasher};
pub use extended::ExtendedEvent;
pub use table::BatchTable;

use crate::batch::fast::publisher::ControlFrame;
use crate::nats::{BatchSequence, GapMode, Operation, StreamSequence};
use crate::net::outbound::Exceeded;
use crate::raft::RaftEvent;
use tidegate_core::machine::Time;

/// A publisher's zero-based index, in scenario order.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, serde::Serialize, serde::Deserialize,
)]
pub struct PublisherId(pub u32);

/// A batch's zero-based index, in opening order.
///
/// Batch ids on the wire are random, so events are never ordered or hashed by them.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, serde::Serialize, serde::Deserialize,
)]
pub struct BatchNumber(pub u32);

/// The cause of an [`Event::Dropped`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum DropCause {
    /// The ingest queue was full; the sender gets status 429.
    IngestQueue = 0,
    /// A scenario fault dropped the frame.
    Fault = 1,
    /// The link was cut.
    Cut = 2,
    /// The subject has no subscribers; the sender gets status 503.
    NoResponders = 3,
    /// The frame was routed to a former leader and silently dropped.
    NoLeader = 4,
    /// The frame was in, or in transit to, a server that went down. The sender is not notified.
    ServerDown = 5,
    /// The route between two servers was down. The sender is not notified.
    RouteDown = 6,
    /// The client was disconnected as a slow consumer. Covers unwritten replies, its frames in
    /// flight and those it sent before noticing.
    SlowConsumer = 7,
}

/// Requests whose latency is measured: API calls and synchronous publishes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum ApiOperation {
    /// Stream creation.
    Create = 0,
    /// Stream update.
    Update = 1,
    /// Stream deletion.
    Delete = 2,
    /// Stream purge.
    Purge = 3,
    /// Stream information.
    Info = 4,
    /// Read of one message.
    MessageGet = 5,
    /// Deletion of one message.
    MessageDelete = 6,
    /// Purge of an idle stream.
    PurgeOther = 7,
    /// A plain publish.
    Publish = 8,
}

impl ApiOperation {
    /// The name used in results.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::Purge => "purge",
            Self::Info => "info",
            Self::MessageGet => "message-get",
            Self::MessageDelete => "message-delete",
            Self::PurgeOther => "purge-other",
            Self::Publish => "publish",
        }
    }
}

/// An event in a run.
///
/// `…Sent` means that the server sent a reply, `…Arrived` that it reached the client, and `…Seen`
/// that the client processed it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "fields are documented on their variant")]
pub enum Event {
    // Client events.
    /// A publisher started a batch. For other clients than fast publishers, this is an atomic batch
    /// or a group of messages counted together. Their `flow` is 0 if nothing is acked before the
    /// last message, or 1 if each message is acked individually, up to the outstanding limit.
    BatchStarted {
        publisher: PublisherId,
        batch: BatchNumber,
        flow: u16,
        outstanding_acks: u16,
        gap: GapMode,
    },
    /// The publisher sent a message. `intended` is its scheduled send time.
    Published {
        batch: BatchNumber,
        operation: Operation,
        bytes: u32,
        sequence: BatchSequence,
        intended: Time,
    },
    /// The window is full and the publisher is waiting for an ack.
    Blocked { batch: BatchNumber },
    /// The window reopened, or the wait ended for another reason.
    Unblocked { batch: BatchNumber },
    /// The publisher processed a flow ack. `flow` is 0 if the client does not expose it.
    AckSeen {
        batch: BatchNumber,
        flow: u16,
        sequence: BatchSequence,
    },
    /// A flow ack or PubAck (`flow` 0) covering `sequence` was read from the connection at
    /// `arrived`. `AckSeen`, `PubAckSeen` and `BatchEnded` mark when it is processed. Live runs
    /// only.
    AckArrived {
        batch: BatchNumber,
        flow: u16,
        sequence: BatchSequence,
        arrived: Time,
    },
    /// A gap reached the publisher: `expected..received` are missing.
    GapSeen {
        batch: BatchNumber,
        expected: BatchSequence,
        received: BatchSequence,
    },
    /// A flow error reached the publisher, or an error in place of the PubAck of a single message.
    ErrorSeen {
        batch: BatchNumber,
        code: u16,
        sequence: BatchSequence,
    },
    /// A PubAck reached the publisher.
    PubAckSeen {
        batch: BatchNumber,
        duplicate: bool,
        count: BatchSequence,
        sequence: StreamSequence,
    },
    /// An error in place of a PubAck reached the publisher: `code` is its `err_code`, or 503 / 429
    /// for a bare status.
    RefusalSeen { batch: BatchNumber, code: u16 },
    /// The publisher received a PubAck that covers only this message.
    MessageAckSeen {
        batch: BatchNumber,
        duplicate: bool,
        sequence: BatchSequence,
        stream_sequence: StreamSequence,
    },
    /// The publisher finished the batch. `code` is the terminating error or 0, and `acknowledged`
    /// is the highest sequence or final count that the application was given.
    BatchEnded {
        batch: BatchNumber,
        outcome: Outcome,
        code: u16,
        acknowledged: BatchSequence,
    },
    /// Scheduled messages that were never sent, because the publisher stopped or their batch ended
    /// first. Emitted once when the publisher finishes, if there are any.
    Withheld {
        publisher: PublisherId,
        messages: u64,
    },
    /// The publisher finished.
    PublisherDone { publisher: PublisherId },

    // Server events.
    /// The server opened a batch: `open` fast batches are now registered, the first flow is `flow`.
    BatchOpened {
        batch: BatchNumber,
        open: u32,
        flow: u16,
    },
    /// The server removed a batch, after its PubAck or the idle timeout (`idle`).
    BatchForgotten { batch: BatchNumber, idle: bool },
    /// A batch message was stored.
    Stored {
        batch: BatchNumber,
        bytes: u32,
        digest: u32,
        sequence: BatchSequence,
        stream_sequence: StreamSequence,
    },
    /// A batch message was discarded because of a duplicate message id.
    Deduplicated {
        batch: BatchNumber,
        sequence: BatchSequence,
    },
    /// A message was rejected.
    Rejected {
        batch: BatchNumber,
        code: u16,
        sequence: BatchSequence,
    },
    /// A frame was lost: an inbound message, EOB or ping, or a reply (no operation).
    Dropped {
        batch: BatchNumber,
        cause: DropCause,
        operation: Option<Operation>,
        sequence: BatchSequence,
    },
    /// The server received an EOB or a ping. In live runs, pings are inferred from their replies if
    /// the client does not report them.
    ControlReceived {
        batch: BatchNumber,
        operation: Operation,
        sequence: BatchSequence,
    },
    /// A flow ack left the server.
    AckSent {
        batch: BatchNumber,
        flow: u16,
        sequence: BatchSequence,
    },
    /// A gap left the server.
    GapSent {
        batch: BatchNumber,
        expected: BatchSequence,
        received: BatchSequence,
    },
    /// A flow error left the server.
    ErrorSent {
        batch: BatchNumber,
        code: u16,
        sequence: BatchSequence,
    },
    /// The PubAck of a batch left the server.
    PubAckSent {
        batch: BatchNumber,
        duplicate: bool,
        count: BatchSequence,
        sequence: StreamSequence,
    },
    /// An error in place of a PubAck left the server.
    RefusalSent { batch: BatchNumber, code: u16 },

    /// Nothing in flight can unblock this batch: no inbound message and no reply with new
    /// information. Emitted when a wait ends without a reply, to distinguish stalls from slow
    /// replies.
    AtRest { batch: BatchNumber },

    // Environment events.
    /// A fault was injected. `fault` is its zero-based index in the scenario, and `server` is the
    /// affected server, if it targeted one.
    Fault { fault: u32, server: Option<u8> },
    /// A fault with a duration ended.
    Healed { fault: u32 },
    /// The stream's leader changed to this server, or to `None`.
    LeaderChanged { leader: Option<u8> },
    /// Power loss discarded `lost` unsynced messages; the stream now ends at `last`.
    StreamRewound { last: StreamSequence, lost: u64 },
    /// A replica's Raft state changed.
    Raft { replica: u8, event: RaftEvent },
    /// A probe request completed, `latency` after its scheduled start. `code` is 0 on success,
    /// otherwise the `err_code` or status (503, 429).
    ApiAnswered {
        probe: u32,
        operation: ApiOperation,
        code: u16,
        latency: Time,
    },
    /// A probe sent a request, `late` after its scheduled start.
    ApiAsked {
        probe: u32,
        operation: ApiOperation,
        late: Time,
    },
    /// A probe abandoned a request, `waited` after its scheduled start.
    ApiUnanswered {
        probe: u32,
        operation: ApiOperation,
        waited: Time,
    },
    /// A server's API queue overflowed and dropped `requests` requests.
    ApiDropped { server: u8, requests: u32 },
    /// A server disconnected a slow consumer. `client` indexes publishers followed by probes, and
    /// is `None` for any other client.
    SlowConsumer {
        client: Option<PublisherId>,
        limit: Exceeded,
    },
}

impl Event {
    /// The event for a publisher receiving `frame` on the control channel of `batch`.
    #[inline(always)]
    pub fn seen(batch: BatchNumber, frame: ControlFrame) -> Self {
        match frame {
            ControlFrame::Ack(ack) => Self::AckSeen {
                batch,
                flow: ack.messages,
                sequence: ack.sequence,
            },
            ControlFrame::Gap(gap) => Self::GapSeen {
                batch,
                expected: gap.expected,
                received: gap.received,
            },
            ControlFrame::Error { sequence, code } => Self::ErrorSeen {
                batch,
                code,
                sequence,
            },
            ControlFrame::PubAck(ack) => Self::PubAckSeen {
                batch,
                duplicate: ack.duplicate,
                count: ack.count.unwrap_or_default(),
                sequence: ack.sequence,
            },
            ControlFrame::Refused(code) | ControlFrame::Status(code) => {
                Self::RefusalSeen { batch, code }
            }
        }
    }

    /// Whether this is the start of an atomic batch, the only kind without a flow that a gap ends.
    pub const fn starts_atomic_batch(&self) -> bool {
        matches!(
            self,
            Self::BatchStarted {
                flow: 0,
                gap: GapMode::Fail,
                ..
            }
        )
    }

    /// The batch that this event concerns, if any.
    #[inline(always)]
    pub const fn batch(&self) -> Option<BatchNumber> {
        match *self {
            Self::BatchStarted { batch, .. }
            | Self::Published { batch, .. }
            | Self::Blocked { batch }
            | Self::Unblocked { batch }
            | Self::AckSeen { batch, .. }
            | Self::AckArrived { batch, .. }
            | Self::GapSeen { batch, .. }
            | Self::ErrorSeen { batch, .. }
            | Self::PubAckSeen { batch, .. }
            | Self::RefusalSeen { batch, .. }
            | Self::MessageAckSeen { batch, .. }
            | Self::BatchEnded { batch, .. }
            | Self::BatchOpened { batch, .. }
            | Self::BatchForgotten { batch, .. }
            | Self::Stored { batch, .. }
            | Self::Deduplicated { batch, .. }
            | Self::Rejected { batch, .. }
            | Self::Dropped { batch, .. }
            | Self::ControlReceived { batch, .. }
            | Self::AckSent { batch, .. }
            | Self::GapSent { batch, .. }
            | Self::ErrorSent { batch, .. }
            | Self::PubAckSent { batch, .. }
            | Self::RefusalSent { batch, .. }
            | Self::AtRest { batch } => Some(batch),
            Self::Withheld { .. }
            | Self::PublisherDone { .. }
            | Self::Fault { .. }
            | Self::Healed { .. }
            | Self::LeaderChanged { .. }
            | Self::StreamRewound { .. }
            | Self::Raft { .. }
            | Self::ApiAnswered { .. }
            | Self::ApiAsked { .. }
            | Self::ApiUnanswered { .. }
            | Self::ApiDropped { .. }
            | Self::SlowConsumer { .. } => None,
        }
    }
}

/// A passive consumer of events. Observers cannot affect a run.
pub trait Observer {
    /// Handles one event. Timestamps never decrease.
    fn see(&mut self, at: Time, event: &Event);

    /// Handles several events in order.
    fn see_all(&mut self, events: &[(Time, Event)]) {
        for (at, event) in events {
            self.see(*at, event);
        }
    }

    /// Handles an event that [`Event`] has no variant for. It may be delivered after later events of that type.
    fn see_extended(&mut self, _at: Time, _event: &ExtendedEvent) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nats::ack::{FlowAck, Gap};

    #[test]
    fn frame_event_carries_frame_fields() {
        let batch = BatchNumber(3);
        let ack = FlowAck {
            sequence: BatchSequence(20),
            messages: 10,
        };
        assert_eq!(
            Event::seen(batch, ControlFrame::Ack(ack)),
            Event::AckSeen {
                batch,
                flow: 10,
                sequence: BatchSequence(20),
            }
        );
        let gap = Gap {
            expected: BatchSequence(4),
            received: BatchSequence(7),
        };
        assert_eq!(
            Event::seen(batch, ControlFrame::Gap(gap)),
            Event::GapSeen {
                batch,
                expected: BatchSequence(4),
                received: BatchSequence(7),
            }
        );
        let refusal = |code| Event::RefusalSeen { batch, code };
        assert_eq!(Event::seen(batch, ControlFrame::Status(429)), refusal(429));
        assert_eq!(
            Event::seen(batch, ControlFrame::Refused(10_208)),
            refusal(10_208)
        );
    }
}
