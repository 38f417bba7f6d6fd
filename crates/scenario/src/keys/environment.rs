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
    /// The nats-server version to model.
    pub version: ServerVersion,
    /// Flow shared by the fast batches of a stream, 1..=65535.
    #[schemars(range(min = 1, max = 65_535))]
    pub flow_total: u16,
    /// How the flow is divided. All policies except `"even-share"` are experimental.
    pub flow_policy: FlowPolicy,
    /// Idle time after which a fast or atomic batch expires.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "24h"))]
    pub batch_idle_timeout: Span,
    /// Maximum open fast batches per stream. As in nats-server, a non-default value also applies to
    /// atomic batches, whose limit is otherwise 50.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub batches_per_stream: u32,
    /// Maximum open fast batches per server. A non-default value also applies to atomic batches,
    /// whose limit is otherwise 1,000.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub batches_per_server: u32,
    /// Maximum messages per atomic batch.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub atomic_batch_messages: u32,
    /// Capacity of a stream's ingest queue, in messages.
    #[schemars(range(min = 1, max = 100_000_000))]
    pub ingest_messages: u32,
    /// Capacity of a stream's ingest queue, in bytes.
    #[schemars(extend("x-minimum" = "1KiB", "x-maximum" = "1024GiB"))]
    pub ingest_bytes: Bytes,
    /// Processing time per message taken from the ingest queue.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub message_cost: Span,
    /// Additional processing time per KiB.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1s"))]
    pub kibibyte_cost: Span,
    /// Processing time per API request.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub api_cost: Span,
    /// Number of API workers. nats-server uses one per CPU, up to 16.
    #[schemars(range(min = 1, max = 16))]
    pub api_workers: u8,
    /// API queue length at which all queued requests are dropped (`request_queue_limit`).
    #[schemars(range(min = 1, max = 1_000_000))]
    pub api_queue: u32,
    /// Maximum bytes buffered for a client before it is disconnected. Must fit the server's INFO
    /// message.
    #[schemars(extend("x-minimum" = "1KiB", "x-maximum" = "1GiB"))]
    pub max_pending: Bytes,
    /// A client is disconnected if one write to it takes longer than this.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub write_deadline: Span,
    /// Bugs to enable in the model or the core client, for the judges to detect.
    #[schemars(length(min = 0, max = 100))]
    pub defects: Vec<Defect>,
    /// Known bugs of this version to disable.
    #[schemars(length(min = 0, max = 100))]
    pub repaired: Vec<Defect>,
    /// Disables every known bug of this version, except those listed in `defects`.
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
    /// One-way latency.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub latency: Span,
    /// Maximum extra latency, sampled uniformly per frame. Frames stay in order.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub jitter: Span,
    /// Bandwidth.
    #[schemars(extend("x-minimum" = "1kbit/s", "x-maximum" = "1000Gbit/s"))]
    pub bandwidth: BitRate,
    /// TCP window: the maximum unacknowledged bytes in flight.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "1GiB"))]
    pub window: Bytes,
    /// One-way latency between two servers of a cluster.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub route_latency: Span,
    /// Bandwidth between two servers.
    #[schemars(extend("x-minimum" = "1kbit/s", "x-maximum" = "1000Gbit/s"))]
    pub route_bandwidth: BitRate,
    /// Time for a client to reconnect after its server goes down; event lane only.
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
    /// Minimum election timeout.
    #[schemars(extend("x-minimum" = "10ms", "x-maximum" = "1h"))]
    pub election_timeout_min: Span,
    /// Maximum election timeout. Each timeout is sampled uniformly from the range.
    #[schemars(extend("x-minimum" = "10ms", "x-maximum" = "1h"))]
    pub election_timeout_max: Span,
    /// Minimum delay before a replica campaigns after denying a vote to a candidate with an older
    /// log.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub campaign_timeout_min: Span,
    /// Maximum campaign delay. Each delay is sampled uniformly from the range.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub campaign_timeout_max: Span,
    /// Delay before the target of a leadership transfer campaigns.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1h"))]
    pub transfer_delay: Span,
    /// Heartbeat interval.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub heartbeat: Span,
    /// Time without a quorum after which a leader steps down; also the interval of that check.
    #[schemars(extend("x-minimum" = "10ms", "x-maximum" = "1h"))]
    pub lost_quorum: Span,
    /// Bytes of proposals at which an append entry is full.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "64MiB"))]
    pub batch_bytes: Bytes,
    /// Proposals at which an append entry is full.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub batch_entries: u32,
    /// A leader steps down when more append entries than this are uncommitted or unapplied.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub overrun: u64,
    /// An overrun follower resumes when its unapplied append entries fall to this number.
    #[schemars(range(min = 0, max = 1_000_000_000))]
    pub overrun_resume: u64,
    /// Maximum bytes in flight during catch-up.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "1GiB"))]
    pub catchup_bytes: Bytes,
    /// Time without progress after which either side aborts a catch-up.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub catchup_stall: Span,
    /// Leader processing time per proposal, excluding disk time.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub propose_cost: Span,
    /// Additional processing time per KiB proposed.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub propose_kibibyte_cost: Span,
    /// Time for a replica to apply a message.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub apply_cost: Span,
    /// Number of applied append entries that triggers a snapshot and log compaction.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub snapshot_entries: u64,
    /// Size of applied append entries above which a snapshot is also taken.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "1024GiB"))]
    pub snapshot_bytes: Bytes,
    /// Whether replicas shorten their election timers after a leadership transfer. From format 2, it is on for
    /// `server.version` 2.14.10 and 2.15.3.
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
    /// Fixed latency per write call, excluding transfer time.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub write_latency: Span,
    /// Write throughput in bytes per second.
    #[schemars(extend("x-minimum" = "1kB", "x-maximum" = "1000GB"))]
    pub bytes_per_second: Bytes,
    /// When written data is synced.
    pub sync: SyncPolicy,
    /// Interval between background syncs.
    #[schemars(extend("x-minimum" = "100ms", "x-maximum" = "24h"))]
    pub sync_interval: Span,
    /// Latency of one sync.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub sync_latency: Span,
    /// Time to rewrite and sync a small file, regardless of `sync`. Applies to a replica's term and
    /// vote, and to installed snapshots.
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
