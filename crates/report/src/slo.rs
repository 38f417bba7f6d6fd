//! Checks a result against service level objectives.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidegate_observe::measure::Distribution;
use tidegate_scenario::{Arrival, Slo, SloMetric};

use crate::RunResult;
use crate::text::{count, duration, percent, short};

/// The outcome of one objective.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SloCheck {
    /// The objective, such as `p99<50ms`.
    pub objective: String,
    /// Nanoseconds, messages, messages per second or a fraction. Null if the run did not measure it.
    pub measured: Option<f64>,
    /// Whether the objective is met. One that was not measured is not.
    pub met: bool,
}

impl RunResult {
    /// Whether any publisher offers messages on a schedule, regardless of acks.
    pub fn is_open_loop(&self) -> bool {
        self.config
            .publishers
            .iter()
            .any(|group| group.arrival != Arrival::Closed)
    }

    /// The latency that the application sees: response time for open-loop load, otherwise ack latency.
    pub fn latency(&self) -> &Distribution {
        match self.is_open_loop() {
            true => &self.response_time_ns,
            false => &self.ack_latency_ns,
        }
    }

    /// The value of a metric, if the run measured it.
    pub fn measure(&self, metric: SloMetric) -> Option<f64> {
        let lost = self.totals.lost.map(|lost| lost as f64);
        match metric {
            SloMetric::Latency(quantile) => at_quantile(self.latency(), quantile),
            SloMetric::ApiLatency(quantile) => {
                let operations = self.api_latency_ns.values();
                operations
                    .filter_map(|latency| at_quantile(latency, quantile))
                    .reduce(f64::max)
            }
            SloMetric::Throughput => Some(self.throughput.messages_per_second),
            SloMetric::Loss => lost,
            SloMetric::LossRate => Some(lost? / self.totals.published.max(1) as f64),
            SloMetric::GapRate => Some(self.gap_rate),
            SloMetric::LongestWait => Some(self.stall_time_ns.waits.max as f64),
            _ => None,
        }
    }

    /// Checks each objective, in order.
    pub fn check_slo(&self, slo: &Slo) -> Vec<SloCheck> {
        let checks = slo.objectives.iter().map(|objective| {
            let measured = self.measure(objective.metric);
            SloCheck {
                objective: objective.to_string(),
                measured,
                met: measured.is_some_and(|value| objective.is_met_by(value)),
            }
        });
        checks.collect()
    }
}

/// A value of a metric, with its unit.
pub fn slo_value(metric: SloMetric, value: f64) -> String {
    match metric {
        SloMetric::Throughput => format!("{} msg/s", short(value)),
        SloMetric::Loss => count(value as u64),
        SloMetric::LossRate | SloMetric::GapRate => percent(value),
        _ => duration(value as u64),
    }
}

fn at_quantile(distribution: &Distribution, quantile: f64) -> Option<f64> {
    let histogram = distribution
        .histogram()
        .ok()
        .filter(|histogram| !histogram.is_empty())?;
    Some(histogram.value_at_quantile(quantile).min(distribution.max) as f64)
}
