//! The inputs and actions that a replica exchanges with its driver and application.

use std::sync::Arc;

use super::message::{Message, Position, Record};
use super::{LogIndex, NodeId, Range, Term};
use tidegate_core::machine::Time;

/// An input to a replica.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input<E, S> {
    /// Proposes an entry validated in `term`. Rejection emits [`Action::Refused`]; otherwise
    /// nothing is reported until the entry is applied or drained.
    Propose {
        /// The term of [`Action::Lead`].
        term: Term,
        /// The entry.
        entry: E,
    },
    /// Proposes contiguous entries, accepting all or none. They may share an append entry with
    /// others or span several.
    ProposeAll {
        /// The term of [`Action::Lead`].
        term: Term,
        /// The entries, in order.
        entries: Vec<E>,
    },
    /// A peer message. Messages between two replicas are ordered, except that catch-up traffic is
    /// independent of the rest.
    Received {
        /// The sender.
        from: NodeId,
        /// The message.
        message: Message<E, S>,
    },
    /// The disk completed an [`Action::Write`].
    Written,
    /// The disk synced all completed writes.
    Synced,
    /// The driver's answer to [`Action::Draw`], before any other input.
    Drawn(Time),
    /// Reports the application's progress (`Processed`).
    Processed {
        /// Highest index processed, including entries buffered until later ones arrive.
        processed: LogIndex,
        /// Highest index stored, which a snapshot may cover.
        applied: LogIndex,
    },
    /// The application synced a snapshot at `index`, so the log can be compacted. Ignored while
    /// catching up a follower, unless `force` is set (`createSnapshotCheckpointLocked`).
    SnapshotTaken {
        /// The last applied index that it covers.
        index: LogIndex,
        /// The application state.
        state: S,
        /// Even during a catch-up.
        force: bool,
    },
    /// Transfers leadership, to `preferred` if it is healthy.
    StepDown {
        /// The preferred successor.
        preferred: Option<NodeId>,
        /// A random number: it picks the target if `preferred` does not.
        chance: u64,
    },
    /// Campaigns immediately, as the preferred leader of a new group (`Campaign`, without its short
    /// random delay).
    Campaign,
    /// Restarts from persistent state after a crash.
    Restarted(Restart),
}

/// How a process ended.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Restart {
    /// The process was killed; completed writes survive.
    AfterKill,
    /// The machine lost power; unsynced writes are lost.
    AfterPowerLoss,
}

/// Disk work that must complete before subsequent actions become visible.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Write {
    /// Append entries to write, each synced if `sync_always` is set.
    pub records: u64,
    /// Bytes in them.
    pub record_bytes: u64,
    /// Proposals that this replica, as leader, has put into them.
    pub proposals: u64,
    /// Bytes of these proposals.
    pub proposal_bytes: u64,
    /// Small files to write and sync: term and vote, and snapshots received.
    pub files: u64,
    /// Bytes in them.
    pub file_bytes: u64,
}

impl Write {
    pub(super) const fn is_empty(&self) -> bool {
        self.records == 0 && self.files == 0
    }
}

/// Why a proposal was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Refusal {
    /// This replica does not lead, or leads in another term (`errNotLeader`).
    NotLeader,
    /// The leader stepped down because commit or apply lag is too high (`isLeaderOverrun`).
    Overrun,
}

/// An instruction or notification for the driver.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Action<E, S> {
    /// Send to all other replicas.
    Broadcast(Message<E, S>),
    /// Send to one replica.
    Send {
        /// The recipient.
        to: NodeId,
        /// The message.
        message: Message<E, S>,
    },
    /// Write to disk, then supply [`Input::Written`]. Until then the replica only accepts
    /// proposals.
    Write(Write),
    /// Sample a duration and supply it immediately as [`Input::Drawn`].
    Draw(Range),
    /// Apply a committed entry, in action order, then supply [`Input::Processed`].
    Apply {
        /// Log index.
        index: LogIndex,
        /// The append entry.
        record: Arc<Record<E>>,
    },
    /// Replace the application state with a snapshot, then supply [`Input::Processed`].
    Restore {
        /// The last index covered.
        index: LogIndex,
        /// The state saved by a peer, or by this replica before a restart.
        state: S,
    },
    /// This replica is leader, has processed all earlier terms and accepts proposals.
    Lead {
        /// The term to propose in.
        term: Term,
    },
    /// This replica stepped down, possibly before emitting [`Action::Lead`].
    SteppedDown {
        /// The term in which it led.
        term: Term,
        /// Proposals that had not become append entries: they are lost.
        drained: Vec<E>,
    },
    /// The current proposal was rejected.
    Refused(Refusal),
    /// A fact for events and judges.
    Fact(Fact<E>),
}

/// A change in a replica's state or log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Fact<E> {
    /// A vote was persisted.
    Voted {
        /// The term.
        term: Term,
        /// The candidate, which may be this replica.
        candidate: NodeId,
    },
    /// It won the election.
    Elected {
        /// The term.
        term: Term,
    },
    /// An append entry was written to disk.
    Stored {
        /// Log position.
        at: Position,
        /// The append entry.
        record: Arc<Record<E>>,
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
    /// The process restarted from persistent state.
    Recovered {
        /// The end of its log.
        last: Position,
    },
    /// The follower requested a catch-up.
    AskedForCatchup,
    /// The leader stepped down because of overrun.
    Overrun,
    /// It took proposals, with more append entries than
    /// [`Settings::overrun`](super::Settings::overrun) not applied yet.
    TookWhileBehind,
    /// The follower stopped accepting entries until its apply backlog drains.
    Paused,
    /// The follower resumed accepting entries.
    Resumed,
}
