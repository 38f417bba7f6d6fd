//! `[server]`, `[disk]`, `[network]` and `[raft]`: the simulated environment.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::defect::Defect;
use tidegate_core::machine::Time;
use tidegate_core::units::{BitRate, Bytes, Span};
use tidegate_model::nats::version::ServerVersion;

/// The simulated server. A calibration replaces the default costs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ServerSettings {
    /// The nats-server release, which sets the API level and the bugs. Before 2.15.1 the core client does not ping
    /// before the first reply.
    pub version: ServerVersion,
    /// Flow shared by a stream's fast batches. Each of B open batches gets `flow_total / B`, at least 1 and at most its
    /// request.
    #[schemars(range(min = 1, max = 65_535))]
    pub flow_total: u16,
    /// How the flow is shared. nats-server uses `"even-share"`, and the others are experiments. `[policy]` describes
    /// your own.
    pub flow_policy: FlowPolicy,
    /// A fast or atomic batch expires after this long without a message or ping.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "24h"))]
    pub batch_idle_timeout: Span,
    /// Maximum open fast batches per stream (error 10211). A non-default value also replaces the atomic limit of 50
    /// (error 10210), because nats-server has one option for both.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub batches_per_stream: u32,
    /// Maximum open fast batches per server. A non-default value also replaces the atomic limit of 1,000.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub batches_per_server: u32,
    /// Maximum atomic batch size. A larger batch is abandoned (error 10199).
    #[schemars(range(min = 1, max = 1_000_000))]
    pub atomic_batch_messages: u32,
    /// Capacity of a stream's ingest queue. Overflow gets status 429, error 10167.
    #[schemars(range(min = 1, max = 100_000_000))]
    pub ingest_messages: u32,
    /// Capacity of that queue in bytes.
    #[schemars(extend("x-minimum" = "1KiB", "x-maximum" = "1024GiB"))]
    pub ingest_bytes: Bytes,
    /// Processing time per dequeued message.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub message_cost: Span,
    /// Additional time per KiB stored.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub kibibyte_cost: Span,
    /// Worker time per API request.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub api_cost: Span,
    /// Concurrent API requests. nats-server uses one worker per CPU, up to 16; the costs were measured with two.
    #[schemars(range(min = 1, max = 16))]
    pub api_workers: u8,
    /// `request_queue_limit`; info requests queue separately. A full queue is dropped without replies, and an advisory
    /// reports the count.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub api_queue: u32,
    /// Unwritten bytes above which a client is disconnected as a slow consumer. Local servers need at least 1 MiB.
    #[schemars(extend("x-minimum" = "1KiB", "x-maximum" = "1GiB"))]
    pub max_pending: Bytes,
    /// Time allowed for one socket write before the client is disconnected.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub write_deadline: Span,
    /// Bugs to enable in addition to those of `version`.
    #[schemars(length(min = 0, max = 100))]
    pub defects: Vec<Defect>,
    /// Bugs of that version to disable.
    #[schemars(length(min = 0, max = 100))]
    pub repaired: Vec<Defect>,
    /// Disable every bug of that version, except those in `defects`. Default: `false`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub all_repaired: bool,
    /// More nats-server options for local servers, under their names in its configuration file. A value of
    /// `"env://NAME"` is read from the environment. The simulator ignores them.
    #[serde(
        skip_serializing_if = "Option::is_none",
        serialize_with = "super::live::optional_without_secrets"
    )]
    pub extra: Option<Map<String, Value>>,
}

impl Default for ServerSettings {
    fn default() -> Self {
        Self {
            version: ServerVersion::default(),
            flow_total: 500,
            flow_policy: FlowPolicy::default(),
            batch_idle_timeout: Span(Time::from_secs(10)),
            batches_per_stream: 1_000,
            batches_per_server: 50_000,
            atomic_batch_messages: 1_000,
            ingest_messages: 100_000,
            ingest_bytes: Bytes(128 << 20),
            message_cost: Span(Time::from_nanos(3_600)),
            kibibyte_cost: Span(Time::from_nanos(2_300)),
            api_cost: Span(Time::from_micros(200)),
            api_workers: 2,
            api_queue: 10_000,
            max_pending: Bytes(64 << 20),
            write_deadline: Span(Time::from_secs(10)),
            defects: Vec::new(),
            repaired: Vec::new(),
            all_repaired: false,
            extra: None,
        }
    }
}

/// How the server grants flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FlowPolicy {
    /// An even share per batch, as in nats-server.
    #[default]
    EvenShare,
    /// The even share, scaled by the free space in the ingest queue.
    IngestQueue,
    /// The even share, reduced as unapplied proposals accumulate and exhausted at 10,000.
    RaftBacklog,
    /// The lower of `ingest-queue` and `raft-backlog`.
    Both,
}

/// Network properties, per connection and direction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NetworkSettings {
    /// One-way latency between publisher and server.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub latency: Span,
    /// Maximum extra latency, sampled uniformly per frame. Order is preserved.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub jitter: Span,
    /// Bandwidth between publisher and server.
    #[schemars(extend("x-minimum" = "1kbit/s", "x-maximum" = "1000Gbit/s"))]
    pub bandwidth: BitRate,
    /// Maximum unacknowledged bytes in flight. A larger message travels alone in the event lane and in pieces in the
    /// wire lane, so the lanes differ below about 10 KiB.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "1GiB"))]
    pub window: Bytes,
    /// One-way latency between servers.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub route_latency: Span,
    /// Bandwidth between servers.
    #[schemars(extend("x-minimum" = "1kbit/s", "x-maximum" = "1000Gbit/s"))]
    pub route_bandwidth: BitRate,
    /// Time to reconnect after a server failure or disconnect; an uncalibrated estimate. Event lane only: wire-lane
    /// clients use their own reconnect logic.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1h"))]
    pub reconnect: Span,
}

impl Default for NetworkSettings {
    fn default() -> Self {
        Self {
            latency: Span(Time::from_micros(100)),
            jitter: Span::default(),
            bandwidth: BitRate(10_000_000_000),
            window: Bytes(4 << 20),
            route_latency: Span(Time::from_micros(100)),
            route_bandwidth: BitRate(10_000_000_000),
            reconnect: Span(Time::from_millis(10)),
        }
    }
}

/// Raft settings for replicated streams.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RaftSettings {
    /// Minimum leader silence before a follower campaigns.
    #[schemars(extend("x-minimum" = "10ms", "x-maximum" = "1h"))]
    pub election_timeout_min: Span,
    /// Upper bound; timeouts are sampled uniformly. It must not be below `election_timeout_min`.
    #[schemars(extend("x-minimum" = "10ms", "x-maximum" = "1h"))]
    pub election_timeout_max: Span,
    /// Minimum wait before campaigning, after denying a vote to a candidate with an older log.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub campaign_timeout_min: Span,
    /// Upper bound; waits are sampled uniformly. It must not be below `campaign_timeout_min`.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub campaign_timeout_max: Span,
    /// Wait before the target of a leader transfer campaigns.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1h"))]
    pub transfer_delay: Span,
    /// Heartbeat interval when nothing is stored. At most half of `election_timeout_min` and of `lost_quorum`.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub heartbeat: Span,
    /// Time without a quorum before the leader steps down, and the interval of that check.
    #[schemars(extend("x-minimum" = "10ms", "x-maximum" = "1h"))]
    pub lost_quorum: Span,
    /// Proposal bytes that fill an append entry.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "64MiB"))]
    pub batch_bytes: Bytes,
    /// Proposals that fill an append entry.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub batch_entries: u32,
    /// Uncommitted or unapplied append entries above which the leader steps down at the next proposal. Earlier
    /// proposals are still logged.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub overrun: u64,
    /// A follower whose apply backlog exceeds `overrun` pauses until it falls to this value.
    #[schemars(range(min = 0, max = 1_000_000_000))]
    pub overrun_resume: u64,
    /// Maximum catch-up bytes in flight to a replica.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "1GiB"))]
    pub catchup_bytes: Bytes,
    /// Time without progress before either side abandons a catch-up.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub catchup_stall: Span,
    /// Time in the leader's serial Raft loop per message, delete or purge, in addition to disk time and
    /// `server.message_cost`.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub propose_cost: Span,
    /// Additional time per KiB.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub propose_kibibyte_cost: Span,
    /// Time for a replica to store a message. With `[cpu]`, R1 streams pay it too.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub apply_cost: Span,
    /// Applied append entries that trigger a snapshot and log compaction.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub snapshot_entries: u64,
    /// The size of applied append entries that also triggers a snapshot.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "1024GiB"))]
    pub snapshot_bytes: Bytes,
    /// Replicas shorten their election timers after a leadership transfer. Default: `false`; `true` for 2.14.10 and
    /// 2.15.3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub early_campaign: Option<bool>,
}

impl Default for RaftSettings {
    fn default() -> Self {
        Self {
            election_timeout_min: Span(Time::from_secs(4)),
            election_timeout_max: Span(Time::from_secs(9)),
            campaign_timeout_min: Span(Time::from_millis(100)),
            campaign_timeout_max: Span(Time::from_millis(800)),
            transfer_delay: Span(Time::from_millis(10)),
            heartbeat: Span(Time::from_secs(1)),
            lost_quorum: Span(Time::from_secs(10)),
            batch_bytes: Bytes(256 << 10),
            batch_entries: 4_096,
            overrun: 100_000,
            overrun_resume: 10_000,
            catchup_bytes: Bytes(2 << 20),
            catchup_stall: Span(Time::from_secs(2)),
            propose_cost: Span(Time::from_micros(2)),
            propose_kibibyte_cost: Span(Time::from_nanos(4_500)),
            apply_cost: Span(Time::from_micros(1)),
            snapshot_entries: 65_536,
            snapshot_bytes: Bytes(8 << 20),
            early_campaign: None,
        }
    }
}

/// The disk under a file store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DiskSettings {
    /// Fixed time per write call.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub write_latency: Span,
    /// Write throughput.
    #[schemars(extend("x-minimum" = "1kB", "x-maximum" = "1000GB"))]
    pub bytes_per_second: Bytes,
    /// `"never"` syncs only in the background, the nats-server default. `"always"` syncs after each message.
    pub sync: SyncPolicy,
    /// Interval between background syncs of a replica's log, which are free in the model. `"power-loss"` discards later
    /// writes. Each replica first syncs at a different time, after at least half an interval.
    #[schemars(extend("x-minimum" = "100ms", "x-maximum" = "24h"))]
    pub sync_interval: Span,
    /// Time per sync.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub sync_latency: Span,
    /// Time to rewrite and sync a small file, regardless of `sync`. Replicas persist each term and vote this way, so a
    /// leader transfer waits for four writes. The default reproduces measured transfers of 22 to 30 ms.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub file_latency: Span,
}

impl Default for DiskSettings {
    fn default() -> Self {
        Self {
            write_latency: Span(Time::from_nanos(700)),
            bytes_per_second: Bytes(1_000_000_000),
            sync: SyncPolicy::Never,
            sync_interval: Span(Time::from_secs(120)),
            sync_latency: Span(Time::from_micros(210)),
            file_latency: Span(Time::from_millis(4)),
        }
    }
}

/// When written data becomes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SyncPolicy {
    /// In the background, at no cost to a message (nats-server's default).
    Never,
    /// After each message (`sync_interval: always`).
    Always,
}
