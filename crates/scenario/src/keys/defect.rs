//! The values of `server.defects` and `server.repaired`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use tidegate_model::nats::version::ServerVersion;
use tidegate_model::raft::RaftDefect;
use tidegate_model::server::ServerDefect;

/// A bug that can be enabled: either synthetic, or present in some nats-server version.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
#[schemars(extend("x-listed-in" = "docs/reference/scenario.md"))]
pub enum Defect {
    /// The server acks a full flow interval before it has stored it.
    AckBeforeStore,
    /// The PubAck counts one message too many.
    PubAckCountsOneMore,
    /// The stream stores every hundredth message twice.
    StoreTwice,
    /// The server sends only every second flow ack.
    AckHalfAsOften,
    /// A ping with sequence 1 opens a batch that starts with a gap. In 2.14.
    #[serde(rename = "ping1-creates-batch")]
    Ping1CreatesBatch,
    /// A repeated or lower sequence ends the batch without a gap report. In 2.14.
    BackwardSilent,
    /// A plain message's size limit is checked after its headers. In 2.14.
    PlainSizeLate,
    /// In gap mode ok, a rejected or duplicate commit never gets a PubAck. In 2.14.0.
    GapOkCommitErrStrands,
    /// In gap mode ok, a repeated or lower sequence rewinds the batch. Before 2.14.0.
    GapOkBackwardRewinds,
    /// A gap names the last sequence received as the expected one. Before 2.14.0.
    GapLastSeqOffByOne,
    /// A new batch is left out of the batch count, so a stream's second batch opens with the full
    /// flow. Before 2.14.0.
    FlowInitOffByOne,
    /// An advisory is published when a fast batch times out. Before 2.14.0.
    TimeoutAdvisoryFast,
    /// A non-numeric atomic batch sequence is read as the maximum value. In 2.14.0.
    AtomicSeqLenient,
    /// A fast batch sequence wraps around as a signed 64-bit integer. In 2.14.0.
    FastSeqWraps,
    /// The end-of-batch message counts towards the atomic batch limit. In 2.14.0.
    AtomicEobMaxSize,
    /// No advisory is published when an atomic batch requires an unsupported API level. Before
    /// 2.14.0.
    UnsupportedAdvisoryMissing,
    /// An atomic batch that fails its checks shifts the last sequence that messages of fast batches
    /// expect. In every version.
    #[serde(rename = "r1-failed-atomic-shifts-last")]
    R1FailedAtomicShiftsLast,
    /// The header added at the end of an atomic batch can cause a partial batch to be stored. In
    /// every version.
    AtomicEobStoreRefused,
    /// On a single server, IDs of messages without interest expire before the duplicate window
    /// ends. In every version.
    InterestIdsUndated,
    /// In gap mode ok, rejected messages do not advance flow acks, so a fully rejected window
    /// stalls. In every version.
    ErrWindowStall,
    /// With or without replicas, a message rejected for a wrong expected last message ID stays pending in
    /// its batch. In every version.
    #[serde(rename = "last-msg-id-leak-r1")]
    LastMsgIdLeakR1,
    /// A batch that ended without a stored commit reappears on a new leader. In every version.
    GhostBatch,
    /// A new leader reports a false gap when a batch's latest messages were duplicates or rejected.
    /// In every version.
    TailDupFalseGap,
    /// A commit stored during a leader change may get no PubAck. In every version.
    CommitLostPuback,
    /// A ping after an end of batch may count as a message. In every version.
    PingAfterEobOvercount,
    /// A stream with `no_ack` does not send the first ack of a batch. In every version.
    NoAckNoStartAck,
    /// Proposals that a leader rejects or drops while stepping down get no reply. In every version.
    RefusedProposeSilent,
    /// A leader resuming from a freeze replies to clients before it learns of its successor. In
    /// every version.
    DeposedLeaderSpeaks,
    /// A new leader has no record of open batches. Before 2.14.0.
    NoCleanLeaderChange,
    /// Message IDs in flight at a step-down are rejected until the duplicate window ends. A race in
    /// 2.14.0, modelled only when enabled.
    DedupCleanupRace,
    /// Acks for entries of an earlier term count towards a commit. Before 2.14.0.
    CommitsPreviousTerm,
    /// Leadership is announced before the term's first entry is applied. Before 2.14.
    LeaderBeforeNoop,
    /// A step-down makes replicas forget whom they voted for. Before 2.14.0.
    RepeatVoteSameTerm,
    /// An entry from another term makes a follower roll back committed entries. Before 2.14.0.
    CommitRegression,
    /// Entries from a stale catch-up truncate entries acknowledged since. Before 2.14.0.
    ParallelCatchupTruncates,
    /// A leader never steps down, however far commits or applies lag. Before 2.14.0.
    NoOverrunStepdown,
    /// An overrun follower keeps requesting catch-up. Before 2.14.0.
    OverrunKeepsCatchup,
    /// A proposal validated in an earlier term is accepted. In 2.14.0.
    StaleTermProposal,
    /// A catch-up that replaces another receives no progress updates. In 2.14.0.
    CatchupQueueDeleted,
    /// An append entry is full at 512 entries. In 2.14.
    #[serde(rename = "small-batches-512")]
    SmallBatches512,
    /// The publisher keeps sending when its window is full.
    PublisherIgnoresGate,
    /// The publisher waits without pings and without a deadline.
    PublisherWaitsForEver,
    /// The simulator starts publishers using system randomness instead of the seed.
    UnseededDraw,
    /// The simulator starts publishers in the order of a hash map.
    HashOrder,
}

/// The component that has a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BugOf {
    /// The modelled server.
    Server(ServerDefect),
    /// Raft; requires a replicated stream.
    Raft(RaftDefect),
    /// The core client.
    Publisher,
    /// The simulator itself.
    Simulator,
}

impl Defect {
    /// The component that has this bug.
    pub const fn bug_of(self) -> BugOf {
        match self {
            Self::AckBeforeStore => BugOf::Server(ServerDefect::AckBeforeStore),
            Self::PubAckCountsOneMore => BugOf::Server(ServerDefect::PubAckCountsOneMore),
            Self::StoreTwice => BugOf::Server(ServerDefect::StoreTwice),
            Self::AckHalfAsOften => BugOf::Server(ServerDefect::AckHalfAsOften),
            Self::Ping1CreatesBatch => BugOf::Server(ServerDefect::Ping1CreatesBatch),
            Self::BackwardSilent => BugOf::Server(ServerDefect::BackwardSilent),
            Self::PlainSizeLate => BugOf::Server(ServerDefect::PlainSizeLate),
            Self::GapOkCommitErrStrands => BugOf::Server(ServerDefect::GapOkCommitErrStrands),
            Self::GapOkBackwardRewinds => BugOf::Server(ServerDefect::GapOkBackwardRewinds),
            Self::GapLastSeqOffByOne => BugOf::Server(ServerDefect::GapLastSeqOffByOne),
            Self::FlowInitOffByOne => BugOf::Server(ServerDefect::FlowInitOffByOne),
            Self::TimeoutAdvisoryFast => BugOf::Server(ServerDefect::TimeoutAdvisoryFast),
            Self::AtomicSeqLenient => BugOf::Server(ServerDefect::AtomicSeqLenient),
            Self::FastSeqWraps => BugOf::Server(ServerDefect::FastSeqWraps),
            Self::AtomicEobMaxSize => BugOf::Server(ServerDefect::AtomicEobMaxSize),
            Self::UnsupportedAdvisoryMissing => {
                BugOf::Server(ServerDefect::UnsupportedAdvisoryMissing)
            }
            Self::R1FailedAtomicShiftsLast => BugOf::Server(ServerDefect::R1FailedAtomicShiftsLast),
            Self::AtomicEobStoreRefused => BugOf::Server(ServerDefect::AtomicEobStoreRefused),
            Self::InterestIdsUndated => BugOf::Server(ServerDefect::InterestIdsUndated),
            Self::ErrWindowStall => BugOf::Server(ServerDefect::ErrWindowStall),
            Self::LastMsgIdLeakR1 => BugOf::Server(ServerDefect::LastMsgIdLeakR1),
            Self::GhostBatch => BugOf::Server(ServerDefect::GhostBatch),
            Self::TailDupFalseGap => BugOf::Server(ServerDefect::TailDupFalseGap),
            Self::CommitLostPuback => BugOf::Server(ServerDefect::CommitLostPuback),
            Self::PingAfterEobOvercount => BugOf::Server(ServerDefect::PingAfterEobOvercount),
            Self::NoAckNoStartAck => BugOf::Server(ServerDefect::NoAckNoStartAck),
            Self::RefusedProposeSilent => BugOf::Server(ServerDefect::RefusedProposeSilent),
            Self::DeposedLeaderSpeaks => BugOf::Server(ServerDefect::DeposedLeaderSpeaks),
            Self::NoCleanLeaderChange => BugOf::Server(ServerDefect::NoCleanLeaderChange),
            Self::DedupCleanupRace => BugOf::Server(ServerDefect::DedupCleanupRace),
            Self::CommitsPreviousTerm => BugOf::Raft(RaftDefect::CommitsPreviousTerm),
            Self::LeaderBeforeNoop => BugOf::Raft(RaftDefect::LeaderBeforeNoop),
            Self::RepeatVoteSameTerm => BugOf::Raft(RaftDefect::RepeatVoteSameTerm),
            Self::CommitRegression => BugOf::Raft(RaftDefect::CommitRegression),
            Self::ParallelCatchupTruncates => BugOf::Raft(RaftDefect::ParallelCatchupTruncates),
            Self::NoOverrunStepdown => BugOf::Raft(RaftDefect::NoOverrunStepdown),
            Self::OverrunKeepsCatchup => BugOf::Raft(RaftDefect::OverrunKeepsCatchup),
            Self::StaleTermProposal => BugOf::Raft(RaftDefect::StaleTermProposal),
            Self::CatchupQueueDeleted => BugOf::Raft(RaftDefect::CatchupQueueDeleted),
            Self::SmallBatches512 => BugOf::Raft(RaftDefect::SmallBatches512),
            Self::PublisherIgnoresGate => BugOf::Publisher,
            Self::PublisherWaitsForEver => BugOf::Publisher,
            Self::UnseededDraw => BugOf::Simulator,
            Self::HashOrder => BugOf::Simulator,
        }
    }

    /// Whether a nats-server of this version has it.
    pub const fn is_in(self, version: ServerVersion) -> bool {
        match self.bug_of() {
            BugOf::Server(defect) => defect.is_in(version),
            BugOf::Raft(defect) => defect.is_in(version),
            BugOf::Publisher | BugOf::Simulator => false,
        }
    }
}
