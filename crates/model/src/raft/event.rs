//! Replica state changes reported to judges, without entry contents.

use super::message::Position;
use super::{LogIndex, NodeId, Term};

/// A replica state change for the judges.
///
/// Contents are reduced to digests to keep events small.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum RaftEvent {
    /// A vote was persisted.
    Voted {
        /// The term.
        term: Term,
        /// The candidate.
        candidate: NodeId,
    },
    /// It won an election.
    Elected {
        /// The term.
        term: Term,
    },
    /// Leadership was announced to the application.
    Led {
        /// The term.
        term: Term,
    },
    /// An append entry was written to disk.
    Stored {
        /// Log index.
        index: LogIndex,
        /// Term in which it was made.
        term: Term,
        /// The earliest term in which any of its proposals was validated; 0 if none or unknown.
        checked_in: Term,
        /// Digest of its contents.
        content: u32,
    },
    /// The log was truncated.
    Truncated {
        /// The new last position.
        last: Position,
    },
    /// A peer's snapshot replaced the log.
    SnapshotStored {
        /// The last position covered.
        last: Position,
    },
    /// The process restarted.
    Recovered {
        /// The end of its log.
        last: Position,
        /// Whether unsynced entries may have been lost to a power failure.
        may_lose: bool,
    },
    /// A committed entry was delivered to the application.
    Committed {
        /// Log index.
        index: LogIndex,
    },
    /// The application applied an entry or restored a snapshot.
    Applied {
        /// Log index.
        index: LogIndex,
        /// A digest of all that was applied so far.
        prefix: u32,
    },
    /// It asked for a catch-up.
    AskedForCatchup,
    /// The leader stepped down because of overrun.
    Overrun,
    /// The leader accepted proposals with more than `raft.overrun` entries unapplied.
    TookWhileBehind,
    /// The follower stopped accepting append entries.
    Paused,
    /// The follower resumed accepting append entries.
    Resumed,
}
