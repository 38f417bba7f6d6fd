//! nats-server's Raft dialect, as a pure state machine for one replica.
//!
//! `node` holds the state and main loop; `election`, `leader`, `follower` and `catchup` implement
//! the roles; `log` is the persistent state. `message` defines peer messages, `io` the driver
//! interface and `event` the events for judges.
//!
//! The module is generic over entries and snapshot state, and independent of streams. Comments cite
//! the corresponding functions in nats-server's `server/raft.go`.

mod catchup;
mod election;
mod event;
mod follower;
pub mod io;
mod leader;
pub mod log;
pub mod message;
pub mod node;
mod proposals;
mod timer;

use std::fmt;
use std::hash::Hash;

use crate::nats::version::ServerVersion;
use tidegate_core::machine::Time;

pub use event::RaftEvent;
pub use io::{Action, Fact, Input, Restart};
pub use message::Message;
pub use node::Node;

/// A replica, numbered from 0 within its group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NodeId(pub u8);

/// A term: at most one leader in each.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Term(pub u32);

/// The one-based index of an append entry; 0 precedes the first.
///
/// nats-server indexes append entries, each of which holds up to [`Settings::batch_entries`]
/// messages.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct LogIndex(pub u64);

impl LogIndex {
    /// The next index.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The distance from `earlier`, saturating at zero.
    pub const fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for LogIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "server {}", self.0)
    }
}

/// An application proposal, such as a message, deletion or purge.
pub trait Entry: Clone + Eq + Hash + fmt::Debug {
    /// Encoded size, which counts towards [`Settings::batch_bytes`] and on links and disks.
    fn bytes(&self) -> u64;

    /// A digest that identifies the entry.
    fn digest(&self) -> u64;
}

/// The application state stored in a snapshot.
pub trait State: Clone + Eq + Hash + fmt::Debug {
    /// Encoded size.
    fn bytes(&self) -> u64;
}

/// A uniform distribution of durations over `least..most`, or a constant if they are equal.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Range {
    /// Inclusive lower bound.
    pub least: Time,
    /// Exclusive upper bound.
    pub most: Time,
}

impl Range {
    /// The duration at fraction `part / parts` of the range.
    pub fn part(self, part: u64, parts: u64) -> Time {
        let width = u128::from((self.most - self.least).as_nanos());
        let span = width * u128::from(part) / u128::from(parts.max(1));
        self.least + Time::from_nanos(u64::try_from(span).unwrap_or(u64::MAX))
    }
}

/// Raft parameters. [`Settings::default`] matches nats-server 2.15.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Settings {
    /// Replicas of the group, 1..=64; they never change.
    pub members: u8,
    /// Election timeout (`randElectionTimeout`).
    pub election: Range,
    /// Election timeout after refusing a candidate with an older log (`randCampaignTimeout`).
    pub campaign: Range,
    /// How long the target of a transfer waits before it campaigns (`xferCampaign`).
    pub transfer_delay: Time,
    /// Campaign delay for a replica with unprocessed commits (`switchToCandidate`).
    pub campaign_retry: Time,
    /// Heartbeat interval. A heartbeat is sent only if nothing was stored for this long
    /// (`notActive`).
    pub heartbeat: Time,
    /// Quorum check interval, and the inactivity after which a peer counts as lost (`lostQuorum`).
    pub lost_quorum: Time,
    /// Maximum inactivity of a leadership transfer target (`StepDown`).
    pub healthy: Time,
    /// Bytes at which an append entry is full, each entry counting one more than its size; tested
    /// after an entry is added (`runAsLeader`).
    pub batch_bytes: u64,
    /// Entries at which an append entry is full (`runAsLeader`).
    pub batch_entries: u32,
    /// Uncommitted or unapplied entries above which a leader steps down and a follower pauses
    /// (`pauseQuorumThreshold`).
    pub overrun: u64,
    /// Unapplied entries at which a paused follower resumes (`paeWarnThreshold`).
    pub resume: u64,
    /// In-flight byte limit of a catch-up (`runCatchup`).
    pub catchup_bytes: u64,
    /// Time without progress after which either side abandons a catch-up (`runCatchup`,
    /// `catchupStalled`).
    pub catchup_stall: Time,
    /// Each append entry is synced when it is written (`sync_interval: always`).
    pub sync_always: bool,
    /// Enabled defects.
    pub defects: RaftDefects,
}

impl Settings {
    /// The quorum size, including this replica.
    pub const fn quorum(&self) -> u32 {
        self.members as u32 / 2 + 1
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            members: 3,
            election: Range {
                least: Time::from_secs(4),
                most: Time::from_secs(9),
            },
            campaign: Range {
                least: Time::from_millis(100),
                most: Time::from_millis(800),
            },
            transfer_delay: Time::from_millis(10),
            campaign_retry: Time::from_secs(1),
            heartbeat: Time::from_secs(1),
            lost_quorum: Time::from_secs(10),
            healthy: Time::from_secs(3),
            batch_bytes: 256 << 10,
            batch_entries: 4_096,
            overrun: 100_000,
            resume: 10_000,
            catchup_bytes: 2 << 20,
            catchup_stall: Time::from_secs(2),
            sync_always: false,
            defects: RaftDefects::default(),
        }
    }
}

/// Historical nats-server Raft bugs, used to test the judges. Each cites the commit that fixed it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum RaftDefect {
    /// Acks for entries of an earlier term count towards a commit (until c8687fc4d, 2.14.0).
    CommitsPreviousTerm,
    /// Leadership is announced before the term's first entry is applied (until 98bfe6d26, 2.12).
    LeaderBeforeNoop,
    /// A step-down and the transfer that it sends make replicas forget whom they voted for (until
    /// bf8ebe7dd, 2.14.0).
    RepeatVoteSameTerm,
    /// An entry of another term makes a follower roll back its commit index (until c6f6c25ac,
    /// 2.14.0).
    CommitRegression,
    /// A stale catch-up truncates entries that have since been acked (until f871570fb, 2.14.0).
    ParallelCatchupTruncates,
    /// A leader never steps down because of commit or apply lag (until 1f6a11ae8, 2.14.0).
    NoOverrunStepdown,
    /// A paused follower keeps requesting a catch-up (until 1cc24a3d3, 2.14.0).
    OverrunKeepsCatchup,
    /// A proposal validated in an earlier term is accepted (until b4506ec4a, 2.14.4).
    StaleTermProposal,
    /// A catch-up that replaces another receives no progress updates (until 843a9da44, 2.14.3).
    CatchupQueueDeleted,
    /// An append entry is full at 512 entries (until d12886665, 2.15).
    SmallBatches512,
}

impl RaftDefect {
    /// All variants.
    pub const ALL: [Self; 10] = [
        Self::CommitsPreviousTerm,
        Self::LeaderBeforeNoop,
        Self::RepeatVoteSameTerm,
        Self::CommitRegression,
        Self::ParallelCatchupTruncates,
        Self::NoOverrunStepdown,
        Self::OverrunKeepsCatchup,
        Self::StaleTermProposal,
        Self::CatchupQueueDeleted,
        Self::SmallBatches512,
    ];

    /// Whether a release has this bug.
    pub const fn is_in(self, version: ServerVersion) -> bool {
        match self {
            Self::SmallBatches512 => version.is_before(ServerVersion::V2_15_0),
            Self::StaleTermProposal => version.is_before(ServerVersion::V2_14_4),
            Self::CatchupQueueDeleted => version.is_before(ServerVersion::V2_14_3),
            Self::CommitsPreviousTerm
            | Self::LeaderBeforeNoop
            | Self::RepeatVoteSameTerm
            | Self::CommitRegression
            | Self::ParallelCatchupTruncates
            | Self::NoOverrunStepdown
            | Self::OverrunKeepsCatchup => false,
        }
    }
}

/// A set of defects.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct RaftDefects(u16);

impl RaftDefects {
    /// Returns the set with `defect` added.
    #[must_use]
    pub const fn with(self, defect: RaftDefect) -> Self {
        Self(self.0 | 1 << defect as u16)
    }

    /// Whether `defect` is switched on.
    pub const fn has(self, defect: RaftDefect) -> bool {
        self.0 & (1 << defect as u16) != 0
    }
}
