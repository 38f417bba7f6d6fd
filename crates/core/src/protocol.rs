//! The interface between a simulated protocol and the scenario reader, sweeps and reports.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::diagram::Diagram;
use crate::machine::Time;
use crate::seed::Seed;

/// The settings of a protocol's scenarios. Their schema defines the keys and ranges of a file.
pub trait Protocol: Clone + Serialize + DeserializeOwned + JsonSchema + Send + Sync {
    /// The value of the `protocol` key.
    const NAME: &'static str;
    /// What readers of any result should know about the model.
    const CAVEAT: &'static str;
    /// What [`Outcome::latency_ns`] measures.
    const LATENCY: &'static str;

    /// The scenario's own seed.
    fn seed(&self) -> Seed;

    /// Short phrases that describe the workload, such as `2 consumers`.
    fn describe(&self) -> Vec<String>;

    /// Validates constraints between keys.
    ///
    /// # Errors
    /// The first conflict.
    fn validate(&self) -> Result<(), InvalidKey>;

    /// Runs valid settings in simulated time.
    fn simulate(&self, seed: Seed, control: Control<'_>) -> Outcome;

    /// Checks every interleaving of valid settings.
    ///
    /// # Errors
    /// The scenario is too large to search.
    fn search(&self, limits: &SearchLimits) -> Result<Outcome, InvalidKey>;
}

/// An invalid setting, which the reader attributes to a line or an override.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct InvalidKey {
    /// A dotted path.
    pub key: String,
    /// The problem and its fix.
    pub message: String,
}

impl InvalidKey {
    /// An error at `key`.
    pub fn new(key: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            key: key.into(),
            message: message.into(),
        }
    }
}

/// Receives the description of each event.
pub type Tracer<'a> = &'a mut dyn FnMut(Time, &str);

/// The caller's hooks into a run. They do not affect its events.
#[derive(Default)]
#[non_exhaustive]
pub struct Control<'a> {
    /// Ends the run early when set.
    pub stop: Option<&'a AtomicBool>,
    /// Whether to record the diagram and the time series.
    pub detailed: bool,
    /// Where to send the trace.
    pub trace: Option<Tracer<'a>>,
}

/// When an exhaustive search gives up.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SearchLimits {
    /// The number of states to check.
    pub states: u64,
    /// Ends the search early when set.
    pub stop: Arc<AtomicBool>,
}

impl SearchLimits {
    /// A limit on the number of states only.
    pub fn new(states: u64) -> Self {
        Self {
            states,
            stop: Arc::default(),
        }
    }
}

/// The verdict of a run, from best to worst.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// No judge reports anything.
    #[default]
    Pass,
    /// The work ended with an error or ran out of time.
    Failed,
    /// The work can never finish.
    Stall,
    /// A safety property is violated.
    Violation,
}

impl Verdict {
    /// The spelling in files.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Failed => "failed",
            Self::Stall => "stall",
            Self::Violation => "violation",
        }
    }
}

/// A problem that a judge reports.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Finding {
    /// The verdict that it implies.
    pub kind: Verdict,
    /// The judge's name.
    pub judge: String,
    /// The cause, in one sentence.
    pub message: String,
    /// For a stall, each item waits for the next. In a deadlock the last repeats the first.
    pub wait_for: Vec<String>,
}

impl Finding {
    /// A finding without a wait-for chain.
    pub fn new(kind: Verdict, judge: &str, message: String) -> Self {
        Self {
            kind,
            judge: judge.to_owned(),
            message,
            wait_for: Vec::new(),
        }
    }
}

/// The result of a run or of an exhaustive search.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Outcome {
    /// The worst kind among the findings.
    pub verdict: Verdict,
    /// The first finding of each judge, in order of detection.
    pub findings: Vec<Finding>,
    /// Expectations that were not met.
    pub unmet: Vec<String>,
    /// Whether the run or search stopped before it reached a conclusion.
    pub partial: bool,
    /// A hash of all events of a run.
    pub trace_hash: Option<String>,
    /// The extent of an exhaustive search.
    pub search: Option<Search>,
    /// The protocol's counters.
    pub totals: std::collections::BTreeMap<String, u64>,
    /// Messages completed per second.
    pub throughput_per_second: Option<f64>,
    /// The latency that [`Protocol::LATENCY`] names.
    pub latency_ns: Option<Percentiles>,
    /// Labelled series of latency by publish time, both in nanoseconds.
    pub series: Vec<(String, Vec<(u64, u64)>)>,
    /// The events that lead to the first finding.
    pub diagram: Option<Diagram>,
}

impl Outcome {
    /// Derives the verdict from `findings` and compares it with the expected one.
    pub fn new(findings: Vec<Finding>, expected: Verdict) -> Self {
        let verdict = findings
            .iter()
            .map(|finding| finding.kind)
            .max()
            .unwrap_or_default();
        let unmet = (verdict != expected).then(|| {
            format!(
                "verdict is {}, expected {}",
                verdict.word(),
                expected.word()
            )
        });
        Self {
            verdict,
            findings,
            unmet: unmet.into_iter().collect(),
            ..Self::default()
        }
    }
}

/// The extent of an exhaustive search.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Search {
    /// Distinct states checked.
    pub states: u64,
    /// Steps to the deepest of them.
    pub depth: u64,
    /// Whether every reachable state was checked.
    pub complete: bool,
    /// Whether the search stopped at its state limit.
    pub limit_reached: bool,
    /// The choices that the search explores.
    pub scope: String,
}

/// Nearest-rank percentiles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Percentiles {
    /// The median.
    pub p50: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The 99.9th percentile.
    pub p999: u64,
    /// The maximum.
    pub max: u64,
}

impl Percentiles {
    /// `None` if there are no samples.
    pub fn of(mut samples: Vec<u64>) -> Option<Self> {
        samples.sort_unstable();
        let max = *samples.last()?;
        let at = |permille: usize| samples[(samples.len() * permille).div_ceil(1_000) - 1];
        Some(Self {
            p50: at(500),
            p99: at(990),
            p999: at(999),
            max,
        })
    }
}
