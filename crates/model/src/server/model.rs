//! Server model parameters: version, limits, costs and defects.

use std::collections::BTreeSet;

use crate::batch::atomic::staging::StagingDefects;
use crate::batch::fast::flow::{BackpressureSignal, EvenShare, Policy, ShareOfRoom};
use crate::batch::fast::ingest::BatchDefects;
use crate::nats::version::ServerVersion;
use crate::net::disk::Disk;
use crate::net::outbound::SlowConsumerLimits;
use crate::raft;
use crate::stream::atomic::AtomicDefects;
use crate::stream::note::ReplicaDefects;
use tidegate_core::machine::Time;

/// Parameters of the server model.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ServerModel {
    /// The release to model.
    pub version: ServerVersion,
    /// Flow shared by the fast batches of a stream.
    pub flow_total: u16,
    /// The signal for experimental backpressure; `None` selects nats-server's flow policy.
    pub flow_room: Option<BackpressureSignal>,
    /// Idle timeout of fast and atomic batches.
    pub batch_idle_timeout: Time,
    /// Maximum fast batches per stream.
    pub batches_per_stream: u32,
    /// Maximum fast batches per server.
    pub batches_per_server: u32,
    /// Maximum atomic batches per stream.
    pub atomic_batches_per_stream: u32,
    /// Maximum atomic batches per server.
    pub atomic_batches_per_server: u32,
    /// Maximum messages of an atomic batch.
    pub atomic_batch_messages: u32,
    /// Maximum messages in the ingest queue.
    pub ingest_messages: u32,
    /// Maximum bytes in the ingest queue.
    pub ingest_bytes: u64,
    /// Loop time for each message.
    pub message_cost: Time,
    /// Loop time for each KiB of a message.
    pub kibibyte_cost: Time,
    /// Service time of an API call.
    pub api_cost: Time,
    /// Concurrent API calls per server.
    pub api_workers: u8,
    /// API queue length at which all queued requests are dropped.
    pub api_queue: u32,
    /// Slow consumer limits.
    pub patience: SlowConsumerLimits,
    /// The disk used by file stores.
    pub disk: Disk,
    /// The cluster that hosts replicated streams.
    pub cluster: ClusterModel,
    /// Enabled defects, including those of the modelled version.
    pub defects: BTreeSet<ServerDefect>,
}

/// Parameters of a cluster and its routes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ClusterModel {
    /// Number of servers, 1..=64. A stream has replicas on at most five of them.
    pub servers: u8,
    /// How clients are assigned to servers.
    pub home: Home,
    /// One-way latency of a route.
    pub latency: Time,
    /// Bandwidth of a route.
    pub bits_per_second: u64,
    /// Leader CPU time per proposal, excluding disk time.
    pub propose_cost: Time,
    /// Additional time per KiB of a proposal.
    pub propose_kibibyte_cost: Time,
    /// Time that a replica needs to apply a message.
    pub apply_cost: Time,
    /// Append entries in the log at which a replica takes a snapshot (`monitorStream`).
    pub snapshot_entries: u64,
    /// Bytes of append entries in the log above which it takes one, too (`monitorStream`).
    pub snapshot_bytes: u64,
    /// Raft settings.
    pub raft: raft::Settings,
}

/// Which server of a cluster a client is connected to.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Home {
    /// All clients use the first server.
    First,
    /// Round-robin.
    InTurn,
}

impl Default for ClusterModel {
    fn default() -> Self {
        Self {
            servers: 1,
            home: Home::InTurn,
            latency: Time::from_micros(100),
            bits_per_second: 10_000_000_000,
            propose_cost: Time::from_micros(2),
            propose_kibibyte_cost: Time::from_nanos(4_500),
            apply_cost: Time::from_nanos(1_000),
            snapshot_entries: 65_536,
            snapshot_bytes: 8 << 20,
            raft: raft::Settings::default(),
        }
    }
}

/// Server defects: real bugs, and synthetic ones that test the judges. Real bugs are enabled in the
/// affected versions; see [`ServerDefect::is_in`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ServerDefect {
    /// Synthetic: acks a full flow interval before it is stored.
    AckBeforeStore,
    /// Synthetic: the PubAck counts one message too many.
    PubAckCountsOneMore,
    /// Synthetic: every hundredth message of a batch is stored twice.
    StoreTwice,
    /// Synthetic: only every second flow ack is sent.
    AckHalfAsOften,
    /// A ping with sequence 1 opens a fast batch and causes a gap.
    Ping1CreatesBatch,
    /// A repeated or lower sequence ends a fast batch without a gap report.
    BackwardSilent,
    /// A plain message's size is checked after its headers instead of before.
    PlainSizeLate,
    /// In gap mode `ok`, a rejected commit gets a flow error but no PubAck, and a duplicate commit
    /// gets no reply. The batch leaks, with no idle timer. A rejection that ends a batch also gets
    /// no PubAck if an earlier message was rejected.
    GapOkCommitErrStrands,
    /// In gap mode `ok`, a repeated or lower sequence rewinds a fast batch.
    GapOkBackwardRewinds,
    /// A gap reports the last received sequence instead of the expected one.
    GapLastSeqOffByOne,
    /// A new fast batch does not count itself: the second on a stream opens with the whole flow.
    FlowInitOffByOne,
    /// A fast batch's idle timeout triggers an advisory.
    TimeoutAdvisoryFast,
    /// A non-numeric atomic batch sequence is treated as the maximum value.
    AtomicSeqLenient,
    /// A fast batch sequence wraps as a signed 64-bit integer: values from 2^63 are rejected, and
    /// values from 2^64 may be read as small ones.
    FastSeqWraps,
    /// An EOB counts towards the atomic batch size limit.
    AtomicEobMaxSize,
    /// No advisory is sent for an atomic batch whose required API level is not met.
    UnsupportedAdvisoryMissing,
    /// After an atomic batch fails validation, its valid messages still count in the
    /// expected-last-sequence check of fast batches, until the next atomic commit.
    R1FailedAtomicShiftsLast,
    /// Validation ignores the header that an EOB adds to the last message. If that exceeds
    /// `max_bytes`, the other messages are still stored and the batch stays in flight until its id
    /// is reused.
    AtomicEobStoreRefused,
    /// On a single server, the id of a message without interest gets no timestamp. It expires at
    /// the next sweep: when the oldest id expires or the duplicate window changes.
    InterestIdsUndated,
    /// In gap mode `ok`, a rejected message advances neither the persisted sequence nor the flow,
    /// so a full window of rejections is never acked.
    ErrWindowStall,
    /// A message with the wrong expected last message id stays pending forever. Its batch cannot
    /// end without another message, and has no idle timer once committing.
    LastMsgIdLeakR1,
    /// The end of a batch is replicated only if it is a stored commit, so a new leader revives the
    /// batch.
    GhostBatch,
    /// Duplicates and rejections are not replicated, so a new leader sees trailing ones as a gap.
    TailDupFalseGap,
    /// If a leader fails before answering a commit, its successor sends no PubAck.
    CommitLostPuback,
    /// A ping after an EOB that is waiting for pending messages counts as a message.
    PingAfterEobOvercount,
    /// A stream with `no_ack` does not send the first ack of a batch, which clients wait for.
    NoAckNoStartAck,
    /// Clients are not notified of proposals that a leader rejects or drops on step-down.
    RefusedProposeSilent,
    /// A paused leader resumes replying to clients before learning that it was deposed.
    DeposedLeaderSpeaks,
    /// A new leader loses all open fast batches.
    NoCleanLeaderChange,
    /// A leader keeps its in-flight message ids on step-down. If re-elected, it rejects those ids
    /// until the duplicate window ends.
    DedupCleanupRace,
}

impl ServerDefect {
    const ALL: [Self; 30] = [
        Self::AckBeforeStore,
        Self::PubAckCountsOneMore,
        Self::StoreTwice,
        Self::AckHalfAsOften,
        Self::Ping1CreatesBatch,
        Self::BackwardSilent,
        Self::PlainSizeLate,
        Self::GapOkCommitErrStrands,
        Self::GapOkBackwardRewinds,
        Self::GapLastSeqOffByOne,
        Self::FlowInitOffByOne,
        Self::TimeoutAdvisoryFast,
        Self::AtomicSeqLenient,
        Self::FastSeqWraps,
        Self::AtomicEobMaxSize,
        Self::UnsupportedAdvisoryMissing,
        Self::R1FailedAtomicShiftsLast,
        Self::AtomicEobStoreRefused,
        Self::InterestIdsUndated,
        Self::ErrWindowStall,
        Self::LastMsgIdLeakR1,
        Self::GhostBatch,
        Self::TailDupFalseGap,
        Self::CommitLostPuback,
        Self::PingAfterEobOvercount,
        Self::NoAckNoStartAck,
        Self::RefusedProposeSilent,
        Self::DeposedLeaderSpeaks,
        Self::NoCleanLeaderChange,
        Self::DedupCleanupRace,
    ];

    /// Whether a release has this bug.
    pub const fn is_in(self, version: ServerVersion) -> bool {
        match self {
            Self::R1FailedAtomicShiftsLast
            | Self::AtomicEobStoreRefused
            | Self::InterestIdsUndated
            | Self::ErrWindowStall
            | Self::LastMsgIdLeakR1
            | Self::GhostBatch
            | Self::TailDupFalseGap
            | Self::CommitLostPuback
            | Self::PingAfterEobOvercount
            | Self::NoAckNoStartAck
            | Self::RefusedProposeSilent
            | Self::DeposedLeaderSpeaks => true,
            Self::Ping1CreatesBatch | Self::BackwardSilent => {
                version.is_before(ServerVersion::V2_15_1)
            }
            Self::PlainSizeLate => version.is_before(ServerVersion::V2_15_0),
            Self::GapOkCommitErrStrands | Self::AtomicEobMaxSize => {
                version.is_before(ServerVersion::V2_14_3)
            }
            Self::AtomicSeqLenient | Self::FastSeqWraps => {
                version.is_before(ServerVersion::V2_14_1)
            }
            // Fixed before 2.14.0 was released.
            Self::GapOkBackwardRewinds
            | Self::GapLastSeqOffByOne
            | Self::FlowInitOffByOne
            | Self::TimeoutAdvisoryFast
            | Self::UnsupportedAdvisoryMissing
            | Self::NoCleanLeaderChange => false,
            // Present in 2.14.0, but only as a rare race.
            Self::DedupCleanupRace => false,
            // Synthetic.
            Self::AckBeforeStore
            | Self::PubAckCountsOneMore
            | Self::StoreTwice
            | Self::AckHalfAsOften => false,
        }
    }
}

impl ServerModel {
    /// The configured flow policy.
    pub(super) const fn flow_policy(&self) -> Policy {
        let share = EvenShare {
            total: self.flow_total,
        };
        match self.flow_room {
            None => Policy::EvenShare(share),
            Some(room) => Policy::ShareOfRoom(ShareOfRoom { share, room }),
        }
    }

    /// nats-server of this version with its defaults, on a disk that syncs in the background.
    pub fn of(version: ServerVersion) -> Self {
        let own = ServerDefect::ALL.into_iter();
        Self {
            version,
            flow_total: 500,
            flow_room: None,
            batch_idle_timeout: Time::from_secs(10),
            batches_per_stream: 1_000,
            batches_per_server: 50_000,
            atomic_batches_per_stream: 50,
            atomic_batches_per_server: 1_000,
            atomic_batch_messages: 1_000,
            ingest_messages: 100_000,
            ingest_bytes: 128 << 20,
            message_cost: Time::from_nanos(3_600),
            kibibyte_cost: Time::from_nanos(2_300),
            api_cost: Time::from_micros(200),
            api_workers: 2,
            api_queue: 10_000,
            patience: SlowConsumerLimits::default(),
            disk: Disk::new(Time::from_nanos(700), 1_000_000_000, None)
                .with_file_latency(Time::from_millis(4))
                .with_sync_interval(Time::from_secs(120)),
            cluster: ClusterModel::default(),
            defects: own.filter(|defect| defect.is_in(version)).collect(),
        }
    }
}

impl ServerModel {
    /// Stream loop time for a message count and total size, excluding disk time.
    pub(super) fn loop_span(&self, messages: u64, bytes: u64) -> Time {
        span(messages, bytes, self.message_cost, self.kibibyte_cost)
    }
}

impl ClusterModel {
    /// Raft leader time for a proposal count and total size, excluding disk time.
    pub(super) fn propose_span(&self, proposals: u64, bytes: u64) -> Time {
        span(
            proposals,
            bytes,
            self.propose_cost,
            self.propose_kibibyte_cost,
        )
    }
}

fn span(count: u64, bytes: u64, each: Time, kibibyte: Time) -> Time {
    let each = each.as_nanos().saturating_mul(count);
    let bytes = kibibyte.as_nanos().saturating_mul(bytes) / 1_024;
    Time::from_nanos(each) + Time::from_nanos(bytes)
}

/// nats-server 2.15.1.
impl Default for ServerModel {
    fn default() -> Self {
        Self::of(ServerVersion::default())
    }
}

/// The defects of a model, looked up once.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct DefectFlags {
    pub(super) fast: BatchDefects,
    pub(super) staging: StagingDefects,
    pub(super) atomic: AtomicDefects,
    pub(super) replicas: ReplicaDefects,
    pub(super) refusals_are_silent: bool,
    pub(super) last_id_leaks: bool,
    pub(super) undated_ids: bool,
    pub(super) store_twice: bool,
    pub(super) plain_size_late: bool,
    /// See [`Server::set_early_campaign`](super::Server::set_early_campaign).
    pub(super) early_campaign: bool,
    /// See [`Server::confirm_leadership`](super::Server::confirm_leadership).
    pub(super) confirms_leadership: bool,
}

impl DefectFlags {
    pub(super) fn of(model: &ServerModel) -> Self {
        let has = |defect| model.defects.contains(&defect);
        Self {
            fast: BatchDefects {
                ack_before_store: has(ServerDefect::AckBeforeStore),
                count_one_more: has(ServerDefect::PubAckCountsOneMore),
                ack_half_as_often: has(ServerDefect::AckHalfAsOften),
                ping_opens: has(ServerDefect::Ping1CreatesBatch),
                backward_silent: has(ServerDefect::BackwardSilent),
                rewinds: has(ServerDefect::GapOkBackwardRewinds),
                gap_one_too_low: has(ServerDefect::GapLastSeqOffByOne),
                ok_commit_strands: has(ServerDefect::GapOkCommitErrStrands),
                uncounted_at_open: has(ServerDefect::FlowInitOffByOne),
                idle_advisory: has(ServerDefect::TimeoutAdvisoryFast),
                refusals_do_not_count: has(ServerDefect::ErrWindowStall),
                ping_after_end_counts: has(ServerDefect::PingAfterEobOvercount),
                no_first_ack: has(ServerDefect::NoAckNoStartAck),
            },
            staging: StagingDefects {
                lenient_sequence: has(ServerDefect::AtomicSeqLenient),
                eob_counts: has(ServerDefect::AtomicEobMaxSize),
                silent_level: has(ServerDefect::UnsupportedAdvisoryMissing),
            },
            atomic: AtomicDefects {
                shifts_last: has(ServerDefect::R1FailedAtomicShiftsLast),
                eob_store_refused: has(ServerDefect::AtomicEobStoreRefused),
            },
            replicas: ReplicaDefects {
                ends_are_untold: has(ServerDefect::GhostBatch),
                passed_over_is_untold: has(ServerDefect::TailDupFalseGap),
                late_commits_are_silent: has(ServerDefect::CommitLostPuback),
                forgets_batches: has(ServerDefect::NoCleanLeaderChange),
                keeps_ids_in_flight: has(ServerDefect::DedupCleanupRace),
            },
            refusals_are_silent: has(ServerDefect::RefusedProposeSilent),
            last_id_leaks: has(ServerDefect::LastMsgIdLeakR1),
            undated_ids: has(ServerDefect::InterestIdsUndated),
            store_twice: has(ServerDefect::StoreTwice),
            plain_size_late: has(ServerDefect::PlainSizeLate),
            early_campaign: false,
            confirms_leadership: false,
        }
    }
}
