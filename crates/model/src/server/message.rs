//! Inputs and outputs of the server model, re-exported from `batch::message`.

pub use crate::batch::message::{
    AbandonReason, AtomicCommit, AtomicFact, AtomicSequence, BatchHandle, ConnectionId, Control,
    Fact, Loss, Membership, Payload, Publish, Reply, ReplyTo, StreamNumber, SubjectId,
};
