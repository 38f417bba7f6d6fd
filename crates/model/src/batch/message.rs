//! Inputs and outputs of the server model. Strings are interned at the protocol boundary.
//!
//! Defined here because batches and streams use these types too.

use std::sync::Arc;

use crate::nats::ack::{FlowAck, FlowError, Gap, PubAck};
use crate::nats::error_code::ApiError;
use crate::nats::header::Headers;
use crate::nats::{BatchSequence, GapMode, Operation, StreamSequence};

/// A client connection, numbered by the driver (event lane, wire, conformance runner).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnectionId(pub u32);

/// A subject, interned by `Subjects`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SubjectId(pub u32);

impl SubjectId {
    /// A subject that matches no stream and has not been interned.
    pub const UNKNOWN: Self = Self(u32::MAX);
}

/// A batch id interned by the driver. Equal ids have equal handles.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct BatchHandle(pub u32);

/// The destination of a reply. The tag is opaque to the server: typically an interned reply
/// subject, or a packed batch and sequence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReplyTo {
    /// The connection that published.
    pub connection: ConnectionId,
    /// The driver's identifier for the reply subject.
    pub tag: u64,
}

/// A stream's number, assigned in creation order and never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct StreamNumber(pub u32);

impl StreamNumber {
    /// No stream at all.
    pub const NONE: Self = Self(u32::MAX);
}

/// A payload, kept as its length and a digest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Payload {
    /// Length in bytes.
    pub bytes: u32,
    /// A hash of the content.
    pub digest: u32,
}

/// The batch control information of a publish. As in nats-server 2.15.1, a fast-ingest reply
/// subject takes precedence over atomic batch headers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Control {
    /// Neither kind of batch: a plain publish.
    Plain,
    /// The reply subject ends in `.$FI` but is malformed (error 10206).
    BadPattern,
    /// The batch id exceeds 64 bytes (error 10207).
    BadBatchId,
    /// A fast-ingest message.
    Fast {
        /// The batch.
        batch: BatchHandle,
        /// Initial and highest flow, 1..=65535.
        flow: u16,
        /// Gap mode of this message.
        gap: GapMode,
        /// Batch sequence.
        sequence: BatchSequence,
        /// Operation.
        operation: Operation,
    },
    /// The atomic batch id exceeds 64 bytes (error 10179).
    BadAtomicId,
    /// An atomic batch message: a [`Membership`], packed to keep this enum small.
    Atomic {
        /// The batch.
        batch: BatchHandle,
        /// Batch sequence, saturated at `u32::MAX`, which no batch reaches.
        sequence: u32,
        /// Validity of the sequence header.
        given: AtomicSequence,
        /// Whether and how it commits.
        commit: AtomicCommit,
    },
}

impl Control {
    /// The message's atomic batch membership, if any.
    pub const fn membership(self) -> Option<Membership> {
        match self {
            Self::Atomic {
                batch,
                sequence,
                given,
                commit,
            } => Some(Membership {
                batch,
                sequence: BatchSequence(sequence as u64),
                given,
                commit,
            }),
            Self::Plain
            | Self::BadPattern
            | Self::BadBatchId
            | Self::Fast { .. }
            | Self::BadAtomicId => None,
        }
    }
}

/// A message's parsed atomic batch headers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Membership {
    /// The batch. Fast and atomic batches with the same id share a handle but are independent.
    pub batch: BatchHandle,
    /// `Nats-Batch-Sequence`; `u32::MAX` if larger or not a number.
    pub sequence: BatchSequence,
    /// Validity of the sequence header.
    pub given: AtomicSequence,
    /// `Nats-Batch-Commit`.
    pub commit: AtomicCommit,
}

impl Membership {
    /// The operation of a fast batch that corresponds to this frame.
    pub const fn operation(self) -> Operation {
        match self.commit {
            AtomicCommit::Eob => Operation::CommitEob,
            AtomicCommit::Store | AtomicCommit::Unknown => Operation::Commit,
            AtomicCommit::No if self.sequence.0 == 1 => Operation::Start,
            AtomicCommit::No => Operation::Append,
        }
    }
}

/// Validity of the `Nats-Batch-Sequence` header.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum AtomicSequence {
    /// A decimal number that fits in 64 bits.
    Number,
    /// Non-numeric or too large.
    NoNumber,
    /// Absent or empty.
    Missing,
}

/// The value of `Nats-Batch-Commit`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum AtomicCommit {
    /// Absent: the batch continues.
    No,
    /// `1`: this message is the last one.
    Store,
    /// `eob`: commit without storing this message.
    Eob,
    /// Anything else (error 10200).
    Unknown,
}

/// The reason given in a batch-abandoned advisory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum AbandonReason {
    /// The idle timeout expired.
    Timeout,
    /// The batch exceeded its size limit.
    Large,
    /// A message was out of sequence.
    Incomplete,
    /// A required API level that is not met.
    Unsupported,
}

impl AbandonReason {
    /// The string used in the advisory.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Timeout => "timeout",
            Self::Large => "large",
            Self::Incomplete => "incomplete",
            Self::Unsupported => "unsupported",
        }
    }
}

/// One message published to the stream's subjects.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Publish {
    /// Subject.
    pub subject: SubjectId,
    /// Reply destination, if the message has a reply subject.
    pub reply: Option<ReplyTo>,
    /// Batch control information.
    pub control: Control,
    /// Payload.
    pub payload: Payload,
    /// Headers; `None` without a header block.
    pub headers: Option<Arc<Headers>>,
    /// Bytes that count in the ingest queue: subject, reply, header block and payload.
    pub wire_bytes: u32,
}

impl Publish {
    /// Batch, operation and batch sequence of a frame of a batch; `None` for any other message.
    pub const fn frame(&self) -> Option<(BatchHandle, Operation, BatchSequence)> {
        match self.control {
            Control::Fast {
                batch,
                operation,
                sequence,
                ..
            } => Some((batch, operation, sequence)),
            Control::Plain
            | Control::BadPattern
            | Control::BadBatchId
            | Control::BadAtomicId
            | Control::Atomic { .. } => None,
        }
    }
}

/// A reply to a published message.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Reply {
    /// Flow ack.
    Ack(FlowAck),
    /// Gap.
    Gap(Gap),
    /// Flow error.
    Error(Box<FlowError>),
    /// An empty reply: an atomic batch message was staged.
    Empty,
    /// PubAck of a plain publish (no batch), or of the batch with this id.
    PubAck(PubAck, Option<BatchHandle>),
    /// Error in place of a PubAck: `{"error":…,"stream":…,"seq":0}`.
    Refused(Box<ApiError>),
    /// Status 503: the subject has no subscribers.
    NoResponders(SubjectId),
    /// Status 429 with error 10167 in the body: the ingest queue is full.
    TooManyRequests,
}

/// Why a message is lost between the servers of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Loss {
    /// It reached a former leader, or was drained from its proposal queue.
    NoLeader,
    /// It was in a server that went down, or on its way there.
    ServerDown,
    /// It was on a route that went down, or sent to one.
    RouteDown,
}

/// A state change inside the server, which the driver converts to an event.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Fact {
    /// A batch was opened.
    BatchOpened {
        /// The batch.
        batch: BatchHandle,
        /// Fast batches registered on the stream.
        open: u32,
        /// First flow.
        flow: u16,
    },
    /// A batch was removed after ending or timing out.
    BatchForgotten {
        /// The batch.
        batch: BatchHandle,
        /// Whether the idle timeout caused the removal.
        idle: bool,
    },
    /// A message was stored.
    Stored {
        /// Its batch, if it has one.
        batch: Option<BatchHandle>,
        /// Batch sequence; 0 without a batch.
        sequence: BatchSequence,
        /// The stream.
        stream: StreamNumber,
        /// Stream sequence.
        stream_sequence: StreamSequence,
        /// Payload.
        payload: Payload,
    },
    /// A message of a batch was a duplicate by message id.
    Deduplicated {
        /// The batch.
        batch: BatchHandle,
        /// Batch sequence.
        sequence: BatchSequence,
        /// Payload.
        payload: Payload,
    },
    /// A batch frame was rejected.
    Rejected {
        /// The batch.
        batch: BatchHandle,
        /// The frame's operation.
        operation: Operation,
        /// Batch sequence.
        sequence: BatchSequence,
        /// Payload.
        payload: Payload,
        /// `err_code`.
        code: u16,
    },
    /// The ingest queue was full: a frame of a batch is lost.
    Overflowed {
        /// The batch.
        batch: BatchHandle,
        /// The frame's operation.
        operation: Operation,
        /// Batch sequence.
        sequence: BatchSequence,
    },
    /// A batch frame's subject matched no stream.
    Unheard {
        /// The batch.
        batch: BatchHandle,
        /// The frame's operation.
        operation: Operation,
        /// Batch sequence.
        sequence: BatchSequence,
    },
    /// A batch frame was silently lost inside the cluster.
    LostInside {
        /// The batch.
        batch: BatchHandle,
        /// The frame's operation.
        operation: Operation,
        /// Batch sequence.
        sequence: BatchSequence,
        /// The reason.
        loss: Loss,
    },
    /// A new leader lacks previously stored messages because power loss discarded unsynced data.
    Rewound {
        /// The new last sequence.
        last: StreamSequence,
        /// Number of messages lost.
        lost: u64,
    },
    /// A batch was abandoned, triggering an advisory.
    Abandoned {
        /// The batch.
        batch: BatchHandle,
        /// The stream.
        stream: StreamNumber,
        /// The reason.
        reason: AbandonReason,
    },
    /// An API queue overflowed, triggering an advisory.
    ApiDropped {
        /// The server.
        server: u8,
        /// Number of requests dropped.
        requests: u32,
    },
    /// A replicated stream's leader changed to this server, or to `None`.
    Leader(Option<u8>),
    /// An atomic batch changed state.
    Atomic(AtomicFact),
}

/// A state change of an atomic batch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum AtomicFact {
    /// The batch was opened.
    Opened {
        /// The batch.
        batch: BatchHandle,
    },
    /// One of its messages was stored.
    Stored {
        /// The batch.
        batch: BatchHandle,
        /// Batch sequence.
        sequence: BatchSequence,
        /// The stream.
        stream: StreamNumber,
        /// Stream sequence.
        stream_sequence: StreamSequence,
        /// Payload.
        payload: Payload,
    },
    /// A message will not be stored: it was rejected or lost, or its batch ended. Not emitted for
    /// an EOB.
    Dropped {
        /// The batch.
        batch: BatchHandle,
        /// Batch sequence.
        sequence: BatchSequence,
        /// Payload.
        payload: Payload,
    },
    /// The batch was removed after being committed, rejected or abandoned.
    Forgotten {
        /// The batch.
        batch: BatchHandle,
        /// Whether the whole batch was stored.
        committed: bool,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Queues hold millions of these.
    #[test]
    fn control_is_sixteen_bytes() {
        assert_eq!(size_of::<Control>(), 16);
    }
}
