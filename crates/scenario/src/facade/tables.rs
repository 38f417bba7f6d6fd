//! The tables of a scenario as they were released. These lists never change.

use serde_json::{Map, Value};

use super::Convert;
use crate::{
    AckPolicy, Arrival, ClientKind, Commit, Compression, Defect, Discard, DiskSpec, Driver,
    ExpectedVerdict, FaultPlace, FlowPolicy, FrameKind, GapSetting, Gate, HeaderRule, Moments,
    NodeSettings, Pause, PayloadSize, PersistMode, Placement, ProbeOperation, ProfileName,
    RateChange, Retention, RouteWay, ServerRole, Storage, SubjectChoice, SyncPolicy, Timestamps,
    Trigger, WarmUp,
};
use tidegate_core::units::{BitRate, Bytes, Span};
use tidegate_model::batch::fast::knobs::KnobOverrides;
use tidegate_model::nats::version::ServerVersion;

frozen! {
    /// A scenario or workload file, without the keys in [`Extensions`](super::Extensions).
    #[derive(Clone, Debug, PartialEq)]
    struct Settings = crate::Config {
        format: u32, about: String, seed: u64, time_limit: Span, warm_up: WarmUp, stream: StreamSettings,
        publishers: Vec<Publishers>, consumers: Vec<Consumers>, probes: Vec<Probe>, server: Option<ServerSettings>,
        disk: Option<DiskSettings>, network: Option<NetworkSettings>, raft: Option<RaftSettings>,
        cpu: Option<CpuSettings>, calibration: Option<String>, live: Option<LiveSettings>, faults: Vec<Fault>,
        expect: Expect;
        ..crate::Config::without_publishers()
    }

    /// The `[stream]` table.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct StreamSettings = crate::StreamSettings {
        name: String, count: u32, subjects: Vec<String>, storage: Storage, persist_mode: PersistMode, replicas: u8,
        discard: Discard, max_messages: Option<u64>, max_bytes: Option<Bytes>, max_message_size: Option<Bytes>,
        max_messages_per_subject: Option<u64>, discard_new_per_subject: bool, duplicate_window: Span,
        allow_batched: bool, allow_atomic: bool, no_ack: bool, max_age: Option<Span>, retention: Option<Retention>,
        compression: Option<Compression>, placement: Option<Placement>, extra: Map<String, Value>;
        ..Default::default()
    }

    /// A group in `[[publishers]]`. `moments` holds the contents of its replay file, once loaded.
    #[derive(Clone, Debug, PartialEq)]
    struct Publishers = crate::Publishers {
        name: String, count: u32, client: ClientKind, flow: u16, outstanding_acks: u8, in_flight: Option<u16>,
        gap: GapSetting, ack_timeout: Span, ping_interval: Option<Span>, gate: Gate, profile: ProfileName,
        knobs: Option<KnobOverrides>, idle_ping: Option<Span>, errors_count_as_acks: bool, publish_cost: Span,
        messages: u32, batches: u32, commit: Commit, payload: PayloadSize, subject: String, subjects: u32,
        subject_choice: SubjectChoice, outside_stream: bool, arrival: Arrival, rate_per_second: Option<f64>,
        rates: Vec<RateChange>, burst: u32, burst_rate_per_second: Option<f64>, timestamps: Option<Timestamps>,
        moments: Option<Moments>, start: Span, stagger: Span, stop: Option<Span>, stop_stagger: Span,
        on_for: Option<Span>, off_for: Option<Span>, pauses: Vec<Pause>, message_ids: bool,
        headers: Vec<HeaderRule>;
        ..Default::default()
    }

    /// A group in `[[consumers]]`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[non_exhaustive]
    struct Consumers = crate::Consumers {
        name: String, count: Option<u32>, shared: Option<bool>, batch: u32, ack_policy: AckPolicy,
        filter: Option<String>, processing_time: Span, start: Span, drain: Span, max_ack_pending: Option<u32>,
        ack_wait: Option<Span>;
        ..Default::default()
    }

    /// An item of `[[probes]]`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Probe = crate::Probe {
        operation: ProbeOperation, every: Span, start: Span, stop: Option<Span>, timeout: Span;
        ..crate::Probe::new(crate::ProbeOperation::Info)
    }

    /// The `[server]` table.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct ServerSettings = crate::ServerSettings {
        version: ServerVersion, flow_total: u16, flow_policy: FlowPolicy, batch_idle_timeout: Span,
        batches_per_stream: u32, batches_per_server: u32, atomic_batch_messages: u32, ingest_messages: u32,
        ingest_bytes: Bytes, message_cost: Span, kibibyte_cost: Span, api_cost: Span, api_workers: u8,
        api_queue: u32, max_pending: Bytes, write_deadline: Span, defects: Vec<Defect>, repaired: Vec<Defect>,
        all_repaired: bool;
        ..Default::default()
    }

    /// The `[disk]` table.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct DiskSettings = crate::DiskSettings {
        write_latency: Span, bytes_per_second: Bytes, sync: SyncPolicy, sync_interval: Span, sync_latency: Span,
        file_latency: Span;
        ..Default::default()
    }

    /// The `[network]` table.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct NetworkSettings = crate::NetworkSettings {
        latency: Span, jitter: Span, bandwidth: BitRate, window: Bytes, route_latency: Span,
        route_bandwidth: BitRate, reconnect: Span;
        ..Default::default()
    }

    /// The `[raft]` table.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct RaftSettings = crate::RaftSettings {
        election_timeout_min: Span, election_timeout_max: Span, campaign_timeout_min: Span,
        campaign_timeout_max: Span, transfer_delay: Span, heartbeat: Span, lost_quorum: Span, batch_bytes: Bytes,
        batch_entries: u32, overrun: u64, overrun_resume: u64, catchup_bytes: Bytes, catchup_stall: Span,
        propose_cost: Span, propose_kibibyte_cost: Span, apply_cost: Span, snapshot_entries: u64,
        snapshot_bytes: Bytes;
        ..Default::default()
    }

    /// The `[cpu]` table.
    #[derive(Clone, Debug, PartialEq)]
    #[non_exhaustive]
    struct CpuSettings = crate::CpuSettings {
        cores: u16, shared: bool, servers: Option<u8>, client_threads: u16, wake_cost: Span, socket_cost: Span,
        frame_cost: Span, frame_kibibyte_cost: Span, library_cost: Span, ack_cost: Span, entry_cost: Span,
        write_cost: Span, write_kibibyte_cost: Span, stage_cost: Span, stage_file_cost: Span, pause: Span,
        variation: f64, client_ratio: Option<f64>, sync_cost: Option<Span>, stage_store_cost: Option<Span>,
        tls_socket_cost: Option<Span>, tls_kibibyte_cost: Option<Span>, deliver_cost: Option<Span>,
        consumer_ack_cost: Option<Span>, consumer_update_cost: Option<Span>;
        ..Default::default()
    }

    /// The `[live]` table.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct LiveSettings = crate::LiveSettings {
        allow_leader_changes: bool, allow_destructive: bool, connections: Option<u32>, driver: Driver,
        monitor: Vec<String>, monitor_every: Span;
        ..Default::default()
    }

    /// An item of `[[faults]]`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Fault = crate::Fault {
        action: FaultAction, place: FaultPlace, frame: Option<FrameKind>, publisher: Option<u32>, nth: Option<u64>,
        count: u64, delay: Option<Span>, bandwidth: Option<BitRate>, refused: bool, after: Option<Trigger>,
        from: Option<Span>, until: Option<Span>, down_for: Option<Span>, role: Option<ServerRole>,
        server: Option<u8>, peer: Option<u8>, way: RouteWay;
        ..crate::Fault::new(crate::FaultAction::Drop)
    }

    /// The `[expect]` table.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Expect = crate::Expect {
        verdict: ExpectedVerdict, stored: Option<u64>, lost: Option<u64>, gaps: Option<u64>, gaps_min: Option<u64>,
        gaps_max: Option<u64>, stalls: Option<u64>, pings_min: Option<u64>, pings_max: Option<u64>,
        api_latency: Option<Span>, errors: Vec<u16>, judges: Vec<String>, causes: Vec<String>, slo: Option<String>,
        warnings: Vec<String>;
        ..Default::default()
    }

    /// The `[cluster]` table.
    #[derive(Clone, Debug, PartialEq)]
    #[non_exhaustive]
    struct ClusterSettings = crate::ClusterSettings {
        nodes: Option<u8>, cores: u16, nic: BitRate, disk: DiskSpec, memory: Option<Bytes>, gomaxprocs: Option<u16>,
        zones: u8, zone_rtt: Span, rtt: Span, cpu_speed: f64, tls: bool, page_cache_full: Option<bool>,
        shared: bool, node: Vec<NodeSettings>;
        ..Default::default()
    }

    /// The `[policy]` table.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[non_exhaustive]
    struct PolicySettings = crate::PolicySettings {
        flow: Option<String>, initial_flow: Option<String>, parameters: Map<String, Value>, ack_delay: Option<Span>;
        ..Default::default()
    }
}

macro_rules! default_through {
    ($($name:ident),*) => {$(
        impl Default for $name {
            fn default() -> Self {
                crate::$name::default().convert()
            }
        }
    )*};
}

default_through! {
    StreamSettings, Publishers, Consumers, ServerSettings, DiskSettings, NetworkSettings, RaftSettings, CpuSettings,
    LiveSettings, Expect, ClusterSettings, PolicySettings
}

macro_rules! fault_actions {
    ($($action:ident),*) => {
        /// What a fault does. A later action has the nearest of these as its stand-in, and is named by
        /// [`FaultExtensions::action`](super::FaultExtensions::action).
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum FaultAction {
            $(
                #[doc = "See this action in the scenario reference."]
                $action,
            )*
        }

        impl FaultAction {
            pub(super) const fn current(self) -> crate::FaultAction {
                match self {
                    $(Self::$action => crate::FaultAction::$action,)*
                }
            }
        }

        impl Convert<FaultAction> for crate::FaultAction {
            fn convert(&self) -> FaultAction {
                match self {
                    $(Self::$action => FaultAction::$action,)*
                    Self::LameDuck => FaultAction::Restart,
                }
            }
        }
    };
}

fault_actions! {
    Drop, Delay, Duplicate, Cut, Hold, Slow, Limit, StepDown, Kill, Restart, RollingRestart, PowerLoss, Freeze,
    CutRoutes, HoldRoutes, SlowRoutes, LimitRoutes, SlowDisk, HoldDisk
}

impl Convert<crate::FaultAction> for FaultAction {
    fn convert(&self) -> crate::FaultAction {
        self.current()
    }
}

serde_through!(FaultAction = crate::FaultAction);
