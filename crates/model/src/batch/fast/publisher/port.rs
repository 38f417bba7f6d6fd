//! Inputs and outputs of the fast publisher.

use crate::nats::ack::{FlowAck, Gap, PubAck};
use crate::nats::{BatchSequence, Operation};

/// How a batch ended for its publisher.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, serde::Serialize, serde::Deserialize,
)]
#[repr(u8)]
pub enum Outcome {
    /// The commit returned success.
    Committed = 0,
    /// The server ended the batch early with a PubAck, after a gap or a rejected message.
    EndedByServer = 1,
    /// The server rejected the batch with an error.
    Refused = 2,
    /// The awaited reply never arrived, so the outcome is unknown.
    TimedOut = 3,
    /// The subject has no responders (status 503).
    NoResponders = 4,
    /// The publisher left without a commit, as configured.
    Abandoned = 5,
    /// The run ended first (Ctrl-C, time limit).
    Interrupted = 6,
    /// The client failed locally, for example on a malformed frame or a closed connection.
    ClientError = 7,
}

/// An input to a publisher.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// One more message, only after [`Action::Ready`] (or as the very first input).
    Offer,
    /// The last message: it is stored and commits. Same condition as `Offer`.
    Commit,
    /// The end of the batch, without a message. Same condition as `Offer`.
    CommitEob,
    /// A frame arrived on the control channel.
    Reply(ControlFrame),
    /// Sending the message with this sequence failed.
    PublishFailed(BatchSequence),
}

/// The parts of a control channel frame that a publisher uses.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ControlFrame {
    /// Flow ack.
    Ack(FlowAck),
    /// Gap.
    Gap(Gap),
    /// Flow error with the `err_code` of its cause.
    Error {
        /// The rejected message.
        sequence: BatchSequence,
        /// `err_code`.
        code: u16,
    },
    /// The batch is over.
    PubAck(PubAck),
    /// An error in place of the PubAck, by `err_code`.
    Refused(u16),
    /// A status without a body: 503 or 429.
    Status(u16),
}

/// An action for a publisher's driver to perform.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Action {
    /// Send a message, an end of batch or a ping with this sequence.
    Publish {
        /// Operation of the reply subject.
        operation: Operation,
        /// Batch sequence of the reply subject.
        sequence: BatchSequence,
    },
    /// The publisher can accept another message.
    Ready,
    /// The window is full.
    Blocked,
    /// The publisher is no longer blocked: an ack arrived or the server ended the batch.
    Unblocked,
    /// The batch has ended, along with any wait. This is the last action.
    Ended(End),
}

/// How the batch ended.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct End {
    /// The outcome.
    pub outcome: Outcome,
    /// The error that ended it, 0 if none: an `err_code`, or 503.
    pub code: u16,
    /// The highest sequence known to be covered by an ack.
    pub acknowledged: BatchSequence,
    /// The PubAck, if one was received.
    pub pub_ack: Option<PubAck>,
}
