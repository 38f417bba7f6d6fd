//! Events beyond the closed [`Event`](super::Event) enumeration.

use crate::raft::RaftEvent;
use tidegate_core::machine::Time;

/// An event that reaches observers through [`Observer::see_extended`](super::Observer::see_extended). It is not part
/// of traces or their hashes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum ExtendedEvent {
    /// Like [`Event::Raft`](super::Event::Raft), for a stream after the first.
    StreamRaft {
        /// The stream's zero-based index.
        stream: u32,
        /// The replica's position among those of the stream.
        replica: u8,
        /// What changed.
        event: RaftEvent,
    },
    /// A simulated consumer sent its next messages to a client. It follows their
    /// [`Event::Stored`](super::Event::Stored).
    Delivered {
        /// The consumer's index in [`HardwareModel::consumers`](crate::server::HardwareModel::consumers).
        consumer: u32,
        /// How many messages it sent.
        messages: u64,
        /// How many it has yet to send.
        backlog: u64,
        /// When the client starts to process the first of them.
        begins: Time,
    },
    /// A simulated consumer stopped, after the run.
    ConsumerStopped {
        /// The consumer's index in [`HardwareModel::consumers`](crate::server::HardwareModel::consumers).
        consumer: u32,
        /// How many messages it never sent.
        backlog: u64,
    },
}
