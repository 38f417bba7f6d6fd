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
    /// The format version. Format 1 has other defaults, fault behaviour and judges.
    #[schemars(range(min = 1, max = 2))]
    #[serde(default = "latest_format")]
    pub format: u32,
    /// One line that is shown in the output.
    #[serde(default)]
    #[schemars(length(min = 0, max = 200))]
    pub about: String,
    /// Seeds all randomness in the run. `--seed` overrides it.
    #[serde(default = "one")]
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub seed: u64,
    /// The longest duration, in simulated or wall time. Batches that are still open then are reported as interrupted.
    /// Default: `"10m"`, or as much more as the load needs.
    #[serde(default = "time_limit")]
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "744h"))]
    pub time_limit: Span,
    /// The initial period that latencies and rates exclude, and totals include. It must end before `time_limit`.
    /// `"auto"` detects when the run becomes steady.
    #[serde(default)]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "720h"))]
    pub warm_up: WarmUp,
    /// Stream configuration.
    #[serde(default)]
    pub stream: StreamSettings,
    /// Publisher groups; at least one is required.
    #[schemars(length(min = 1, max = 1000))]
    pub publishers: Vec<Publishers>,
    /// Consumer groups. The simulator runs them only with `[cluster]` or an SLO on them.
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
    /// The simulator's timing: a file from `tidegate calibrate`, relative to the scenario, or `"reference"` or
    /// `"none"`. Live runs ignore it. Default: `"reference"`.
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
    /// Expected verdict.
    pub verdict: ExpectedVerdict,
    /// Exact number of messages stored. Default: not checked.
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub stored: Option<u64>,
    /// Exact number published but not stored. Default: not checked.
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub lost: Option<u64>,
    /// Exact number of gaps seen by publishers. Default: not checked.
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub gaps: Option<u64>,
    /// Minimum gaps. Default: not checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub gaps_min: Option<u64>,
    /// Maximum gaps. Default: not checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub gaps_max: Option<u64>,
    /// Stalled publishers. Above 0, the verdict cannot be `"pass"`. Default: not checked.
    #[schemars(range(min = 0, max = 100_000))]
    pub stalls: Option<u64>,
    /// Minimum pings. Default: not checked.
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub pings_min: Option<u64>,
    /// Maximum pings. Default: not checked.
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub pings_max: Option<u64>,
    /// Deadline for every probe request scheduled after the warm-up. Error replies must be listed in `errors`. Requires
    /// `[[probes]]`. Default: not checked.
    #[schemars(extend("x-minimum" = "1us", "x-maximum" = "1h"))]
    pub api_latency: Option<Span>,
    /// The errors that publishers and probes may get: JetStream error codes, 429 or 503.
    #[schemars(length(min = 0, max = 100))]
    pub errors: Vec<u16>,
    /// The judges that must report a violation. Requires `verdict = "violation"`.
    #[schemars(length(min = 0, max = 100))]
    pub judges: Vec<String>,
    /// Causes that must each explain a stall or a violation. Requires one of those verdicts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 0, max = 100))]
    pub causes: Vec<String>,
    /// Objectives that must all be met, such as `"p99<50ms"`, in one string or a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1000))]
    pub slo: Option<String>,
    /// The codes of warnings to permit. They need not occur.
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
