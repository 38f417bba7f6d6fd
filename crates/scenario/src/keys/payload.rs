//! Payload size distributions: fixed, uniform, weighted or lognormal.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use tidegate_core::units::Bytes;

/// Payload sizes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "a size such as \"1KiB\", { min = \"64B\", max = \"1KiB\" }, { median = \"1KiB\", p99 = \
                 \"16KiB\" }, or a list such as [{ size = \"128B\", weight = 9 }]"
)]
pub enum PayloadSize {
    /// A fixed size.
    Fixed(Bytes),
    /// A uniform distribution.
    Range(SizeRange),
    /// A lognormal distribution.
    Spread(SizeSpread),
    /// A weighted list of sizes.
    Weighted(#[schemars(length(min = 1, max = 100))] Vec<WeightedSize>),
}

/// An inclusive range of sizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SizeRange {
    /// Minimum, inclusive. It must be at most `max`.
    #[schemars(extend("x-minimum" = "0B", "x-maximum" = "64MiB"))]
    pub min: Bytes,
    /// Maximum, inclusive. Headers count towards the limit.
    #[schemars(extend("x-minimum" = "0B", "x-maximum" = "64MiB"))]
    pub max: Bytes,
}

/// A lognormal size distribution: mostly small, with a long tail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SizeSpread {
    /// 50th percentile. It must be at least `min`.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "64MiB"))]
    pub median: Bytes,
    /// 99th percentile. It must be at least `median`.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "64MiB"))]
    pub p99: Bytes,
    /// Smaller samples are clamped to this size. It must be at most `median`.
    #[serde(default = "identified")]
    #[schemars(extend("x-minimum" = "0B", "x-maximum" = "64MiB"))]
    pub min: Bytes,
    /// Larger samples are clamped to this size. Headers count towards the limit. It must be at least `p99`. Default: 1
    /// MiB, minus headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "64MiB"))]
    pub max: Option<Bytes>,
}

/// An entry in a weighted list of sizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WeightedSize {
    /// Payload size. Headers count towards the limit.
    #[schemars(extend("x-minimum" = "0B", "x-maximum" = "64MiB"))]
    pub size: Bytes,
    /// Relative frequency.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub weight: u32,
}

/// The smallest payload that can identify its message, as exact read-back requires.
pub const IDENTIFIED: Bytes = Bytes(16);

const fn identified() -> Bytes {
    IDENTIFIED
}

const fn one() -> u32 {
    1
}

impl PayloadSize {
    /// The smallest payload.
    pub fn smallest(&self) -> Bytes {
        match self {
            Self::Fixed(bytes) => *bytes,
            Self::Range(range) => range.min,
            Self::Spread(spread) => spread.min,
            Self::Weighted(sizes) => {
                let sizes = sizes.iter().map(|one| one.size);
                sizes.min().unwrap_or_default()
            }
        }
    }

    /// The largest payload, or `max` if the distribution is unbounded.
    pub fn largest(&self, max: Bytes) -> Bytes {
        match self {
            Self::Fixed(bytes) => *bytes,
            Self::Range(range) => range.max,
            Self::Spread(spread) => spread.max.unwrap_or(max),
            Self::Weighted(sizes) => {
                let sizes = sizes.iter().map(|one| one.size);
                sizes.max().unwrap_or_default()
            }
        }
    }
}
