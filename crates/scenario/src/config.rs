//! [`Config`], which holds every key of a scenario in the layout of its file, and the `[expect]` section.
//!
//! Ranges are declared as schema attributes and enforced by `shape`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    ClusterSettings, Consumers, CpuSettings, DiskSettings, Fault, LiveSettings, NetworkSettings,
    PolicySettings, Probe, Publishers, RaftSettings, ServerSettings, StreamSettings,
};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;

/// Load that is scheduled for this long is a soak test, unless the user decides.
pub const SOAK_FROM: Time = Time::from_secs(600);

// Stored hashes cover the serialised keys, so a new key must be skipped while it is unset.
/// A scenario or workload file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Settings")]
pub struct Config {
    /// Format version, 1 or 2. Format 1 keeps the defaults and the simulated behaviour of 0.1.0.
    #[schemars(range(min = 1, max = 2))]
    #[serde(default = "latest_format")]
    pub format: u32,
    /// Optional one-line description.
    #[serde(default)]
    #[schemars(length(min = 0, max = 200))]
    pub about: String,
    /// Random seed, unless the command line gives one.
    #[serde(default = "one")]
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub seed: u64,
    /// Maximum run time, up to 744h; publishers still running are interrupted. In format 2 the
    /// default grows to cover `stop` or a replay file.
    #[serde(default = "time_limit")]
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "744h"))]
    pub time_limit: Span,
    /// Initial period excluded from measurements; must be shorter than `time_limit`. `"auto"`
    /// detects the start of the steady state.
    #[serde(default)]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "720h"))]
    pub warm_up: WarmUp,
    /// Stream configuration.
    #[serde(default)]
    pub stream: StreamSettings,
    /// Publisher groups; at least one is required.
    #[schemars(length(min = 1, max = 1000))]
    pub publishers: Vec<Publishers>,
    /// Consumer groups. The simulator runs them only with `[cluster]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 0, max = 100))]
    pub consumers: Vec<Consumers>,
    /// JetStream API requests to time during the run.
    #[serde(default)]
    #[schemars(length(min = 0, max = 100))]
    pub probes: Vec<Probe>,
    /// Simulated server; scenarios only.
    pub server: Option<ServerSettings>,
    /// Simulated disk; scenarios only.
    pub disk: Option<DiskSettings>,
    /// Simulated network; scenarios only.
    pub network: Option<NetworkSettings>,
    /// Simulated Raft settings; scenarios only.
    pub raft: Option<RaftSettings>,
    /// Simulated hosts and CPU costs; scenarios only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu: Option<CpuSettings>,
    /// The source of the simulator's default costs: a file from `tidegate calibrate`, `"reference"` (the default from
    /// format 2) or `"none"`. Live runs ignore it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 4096))]
    pub calibration: Option<String>,
    /// The servers, their hardware and their zones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterSettings>,
    /// An experimental flow policy and ack timer for the simulated server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<PolicySettings>,
    /// Options for live runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub live: Option<LiveSettings>,
    /// Faults to inject.
    #[serde(default)]
    #[schemars(length(min = 0, max = 1000))]
    pub faults: Vec<Fault>,
    /// Expected results.
    #[serde(default)]
    pub expect: Expect,
}

impl Config {
    /// Every key at its default. It is not valid until it has a publisher group.
    pub(super) fn without_publishers() -> Self {
        Self::deserialize(serde_json::json!({ "publishers": [] }))
            .expect("every other key has a default")
    }

    /// The latest `stop` of a publisher group, or zero if none has one.
    pub fn last_stop(&self) -> Time {
        let stops = self.publishers.iter().filter_map(|group| group.stop);
        stops.map(|stop| stop.0).fold(Time::ZERO, Time::max)
    }

    /// All keys as a document in the layout of a file, with references in place of secrets.
    pub fn to_document(&self) -> serde_json::Value {
        serde_json::json!(self)
    }

    /// A hash that ignores how the keys were spelled: XXH3 of their JSON with sorted keys.
    pub fn hash(&self) -> u64 {
        let mut document = self.to_document();
        // A calibration counts through its values, not through the spelling of its path.
        if let Some(keys) = document.as_object_mut() {
            keys.remove("calibration");
        }
        super::read::hash_of(&document)
    }

    /// Whether the publishers of `group` continue after a batch that had no responders.
    pub fn retries_no_responders(&self, group: &Publishers) -> bool {
        let is_soak = group.stop.is_some_and(|stop| stop.0 >= SOAK_FROM);
        let default = is_soak && self.format >= 2 && !group.outside_stream;
        group.retry_no_responders.unwrap_or(default)
    }

    /// Whether replicas shorten their election timers after a leadership transfer.
    pub fn campaigns_early_after_transfer(&self) -> bool {
        self.raft.as_ref().and_then(|raft| raft.early_campaign) == Some(true)
    }

    /// The further options for local servers, if there are any.
    pub fn server_options(&self) -> Option<&serde_json::Map<String, serde_json::Value>> {
        self.server.as_ref()?.extra.as_ref()
    }
}

const fn latest_format() -> u32 {
    crate::read::format::LATEST
}

const fn one() -> u64 {
    1
}

const fn time_limit() -> Span {
    Span(Time::from_secs(600))
}

/// The initial period excluded from measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "a duration such as \"10s\", or \"auto\"")]
pub enum WarmUp {
    /// Until the steady state, which is detected after the run.
    Found(Auto),
    /// A fixed duration.
    Known(Span),
}

/// The keyword `"auto"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Auto {
    /// Detect automatically.
    Auto,
}

impl Default for WarmUp {
    fn default() -> Self {
        Self::Known(Span::default())
    }
}

impl WarmUp {
    /// The duration, if it is fixed.
    pub const fn known(self) -> Option<Time> {
        match self {
            Self::Known(span) => Some(span.0),
            Self::Found(Auto::Auto) => None,
        }
    }
}

/// Expected results. The exit code reports whether they were met.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Expect {
    /// The verdict.
    pub verdict: ExpectedVerdict,
    /// Messages stored.
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub stored: Option<u64>,
    /// Messages published and not stored.
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub lost: Option<u64>,
    /// Gaps seen by publishers.
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub gaps: Option<u64>,
    /// Minimum number of gaps.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub gaps_min: Option<u64>,
    /// Maximum number of gaps.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub gaps_max: Option<u64>,
    /// Publishers that stalled.
    #[schemars(range(min = 0, max = 100_000))]
    pub stalls: Option<u64>,
    /// Minimum number of pings.
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub pings_min: Option<u64>,
    /// Maximum number of pings.
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub pings_max: Option<u64>,
    /// Maximum latency of every probe request, including during warm-up. Requests may fail only
    /// with a code listed in `errors`.
    #[schemars(extend("x-minimum" = "1us", "x-maximum" = "1h"))]
    pub api_latency: Option<Span>,
    /// Error codes that publishers and probes may receive. Any other publisher error makes the
    /// verdict `failed`.
    #[schemars(length(min = 0, max = 100))]
    pub errors: Vec<u16>,
    /// Judges that must report a violation. Requires `verdict = "violation"`.
    #[schemars(length(min = 0, max = 100))]
    pub judges: Vec<String>,
    /// Causes that a stall or violation must have. Requires one of those verdicts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 0, max = 100))]
    pub causes: Vec<String>,
    /// Service level objectives that the run must meet, such as `"p99<50ms,loss=0"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1000))]
    pub slo: Option<String>,
    /// Codes of warnings that are expected, and so do not fail the run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 0, max = 100))]
    pub warnings: Vec<String>,
}

/// The verdict of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ExpectedVerdict {
    /// No judge reports a violation, and no publisher stalls or fails.
    #[default]
    Pass,
    /// A judge reports a violation.
    Violation,
    /// A publisher stalls.
    Stall,
    /// A publisher ends with an unexpected error.
    Failed,
}
