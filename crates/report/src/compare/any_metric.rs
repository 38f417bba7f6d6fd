//! Extends the publishers' metrics with those of consumers. [`Metric`] is exhaustive, so it cannot grow.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidegate_scenario::SloMetric;

use super::Metric;
use crate::RunResult;

/// A metric of a run's publishers or consumers.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum AnyMetric {
    /// Messages delivered per second, over all consumer groups.
    DeliveryRate,
    /// Median end-to-end latency of the slowest consumer group.
    E2eP50,
    /// Its 99th percentile.
    E2eP99,
    /// A metric of the publishers.
    #[serde(untagged)]
    Publisher(Metric),
}

impl From<Metric> for AnyMetric {
    fn from(metric: Metric) -> Self {
        Self::Publisher(metric)
    }
}

impl AnyMetric {
    /// All metrics, in display order.
    pub fn all() -> impl Iterator<Item = Self> {
        Metric::ALL.into_iter().map(Self::Publisher).chain([
            Self::DeliveryRate,
            Self::E2eP50,
            Self::E2eP99,
        ])
    }

    /// The name used on the command line and in JSON.
    pub const fn word(self) -> &'static str {
        match self {
            Self::DeliveryRate => "delivery-rate",
            Self::E2eP50 => "e2e-p50",
            Self::E2eP99 => "e2e-p99",
            Self::Publisher(metric) => metric.word(),
        }
    }

    /// The display name.
    pub const fn title(self) -> &'static str {
        match self {
            Self::DeliveryRate => "delivery rate",
            Self::E2eP50 => "end-to-end p50",
            Self::E2eP99 => "end-to-end p99",
            Self::Publisher(metric) => metric.title(),
        }
    }

    /// The value in a run; `None` if it was not measured.
    pub(super) fn of(self, run: &RunResult) -> Option<f64> {
        let metric = match self {
            Self::DeliveryRate => SloMetric::DeliveryRate,
            Self::E2eP50 => SloMetric::EndToEnd(0.5),
            Self::E2eP99 => SloMetric::EndToEnd(0.99),
            Self::Publisher(metric) => return metric.of(run),
        };
        run.measure(metric).filter(|value| *value > 0.0)
    }

    /// The publisher metric with the same unit, direction and tolerance.
    pub(super) const fn kind(self) -> Metric {
        match self {
            Self::DeliveryRate => Metric::Throughput,
            Self::E2eP50 | Self::E2eP99 => Metric::AckP50,
            Self::Publisher(metric) => metric,
        }
    }
}
