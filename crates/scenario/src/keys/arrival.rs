//! Arrival processes: rates, rate schedules and replay files.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use tidegate_core::units::Span;

/// The arrival process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Arrival {
    /// Closed loop: publish as fast as the client accepts messages.
    Closed,
    /// Open loop at a constant rate.
    Constant,
    /// Open loop with exponential inter-arrival times.
    Poisson,
    /// Open loop at the timestamps in a replay file.
    Replay,
}

/// An entry in a rate schedule.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RateChange {
    /// When the rate is reached, relative to the publisher's start. The times must ascend.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "720h"))]
    pub at: Span,
    /// Messages per second and publisher, with a resolution of 0.001.
    #[schemars(range(min = 0, max = 10_000_000))]
    pub per_second: f64,
    /// Interpolate linearly from the previous change, or from 0 at the start.
    #[serde(default)]
    pub ramp: bool,
}

/// A replay file: one timestamp per line, or CSV or TSV with a `timestamp` and an optional `size`
/// column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "a file name, or { file = \"…\" } with options")]
pub enum Timestamps {
    /// Path, relative to the scenario file.
    File(#[schemars(length(min = 1, max = 1000))] String),
    /// Path and options.
    Read(TimestampsFile),
}

/// A replay file and its options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TimestampsFile {
    /// Absolute path, or relative to the scenario file.
    #[schemars(length(min = 1, max = 1000))]
    pub file: String,
    /// The unit of plain numbers. A column name such as `time_ms` takes precedence over `"s"`.
    #[serde(default)]
    pub unit: MomentUnit,
    /// Whether the publisher starts at time 0 or at the first timestamp. Dates and epoch times always count from the
    /// earliest.
    #[serde(default)]
    pub origin: MomentOrigin,
    /// Give every publisher all rows, or distribute rows round-robin.
    #[serde(default)]
    pub share: MomentShare,
    /// Repetition period. Without it, the publisher ends its batch and finishes after its last row. With it, set `stop`
    /// or `messages`, or the load ends after 10,000 messages. It must be after the last timestamp. Default: once.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "1us", "x-maximum" = "24h"))]
    pub repeat_every: Option<Span>,
    /// The file's XXH3 hash in 16 hexadecimal digits, if it must be checked. Results record it in `config`, and include
    /// it in `config_hash`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 16, max = 16))]
    pub digest: Option<String>,
}

/// The unit of plain numbers in a replay file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MomentUnit {
    /// Seconds.
    #[default]
    S,
    /// Milliseconds.
    Ms,
    /// Microseconds.
    Us,
    /// Nanoseconds.
    Ns,
}

impl MomentUnit {
    /// Nanoseconds per unit.
    pub(crate) const fn nanoseconds(self) -> u64 {
        match self {
            Self::S => 1_000_000_000,
            Self::Ms => 1_000_000,
            Self::Us => 1_000,
            Self::Ns => 1,
        }
    }
}

/// The time origin of a replay file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MomentOrigin {
    /// Timestamps are offsets from the publisher's start.
    #[default]
    Start,
    /// The earliest timestamp is the publisher's start.
    First,
}

/// How timestamps are distributed among a group's publishers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MomentShare {
    /// Every publisher replays all timestamps.
    #[default]
    Copy,
    /// Timestamps are assigned round-robin.
    Deal,
}

impl Timestamps {
    /// The replay options, with defaults filled in.
    pub fn read(&self) -> TimestampsFile {
        match self {
            Self::Read(read) => read.clone(),
            Self::File(file) => TimestampsFile {
                file: file.clone(),
                unit: MomentUnit::default(),
                origin: MomentOrigin::default(),
                share: MomentShare::default(),
                repeat_every: None,
                digest: None,
            },
        }
    }
}
