//! Checks a result against service level objectives.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidegate_observe::measure::{ConsumerSummary, Distribution};
use tidegate_scenario::{Arrival, Slo, SloMetric};

use crate::text::{byte_size, count, duration, percent, short};
use crate::{RunReport, RunResult, Warning, World};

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
    /// Why the objective is not met regardless of the measured value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl std::fmt::Display for SloCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let outcome = if self.met { "met" } else { "not met" };
        write!(f, "SLO {} {outcome}: ", self.objective)?;
        let slo = self.objective.parse::<Slo>().unwrap_or_default();
        match self.measured.zip(slo.objectives.first()) {
            Some((value, objective)) => {
                write!(f, "measured {}", slo_value(objective.metric, value))?;
            }
            None => f.write_str("not measured")?,
        }
        self.reason
            .iter()
            .try_for_each(|reason| write!(f, "; {reason}"))
    }
}

impl RunReport {
    /// Like [`RunResult::measure`], including the time until stored.
    pub fn measure(&self, metric: SloMetric) -> Option<f64> {
        self.measure_with(metric, self.details.stored_latency_ns.as_ref())
    }

    /// Like [`RunResult::check_slo`], including the time until stored.
    pub fn check_slo(&self, slo: &Slo) -> Vec<SloCheck> {
        self.check_slo_with(slo, self.details.stored_latency_ns.as_ref())
    }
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
        if self.is_open_loop() {
            self.response_time()
        } else {
            &self.ack_latency_ns
        }
    }

    /// The response time, undiluted by closed-loop groups that run alongside open-loop ones.
    pub(crate) fn response_time(&self) -> &Distribution {
        self.open_loop_response_time_ns
            .as_ref()
            .unwrap_or(&self.response_time_ns)
    }

    /// The value of a metric, if the run measured it. Only a [`RunReport`] has the time until stored.
    pub fn measure(&self, metric: SloMetric) -> Option<f64> {
        self.measure_with(metric, None)
    }

    fn measure_with(&self, metric: SloMetric, stored: Option<&Distribution>) -> Option<f64> {
        let lost = self.totals.lost.map(|lost| lost as f64);
        let has_acks = self.ack_latency_ns.count > 0;
        match metric {
            SloMetric::Latency(quantile) => at_quantile(self.latency(), quantile),
            SloMetric::Stored(quantile) => at_quantile(stored?, quantile),
            SloMetric::ApiLatency(quantile) => {
                let operations = self.api_latency_ns.values();
                operations
                    .filter_map(|latency| at_quantile(latency, quantile))
                    .reduce(f64::max)
            }
            SloMetric::Throughput => has_acks.then_some(self.throughput.messages_per_second),
            SloMetric::EndToEnd(quantile) => self
                .worst_consumer_group(|group| at_quantile(&group.end_to_end_latency_ns, quantile)),
            SloMetric::Backlog => {
                self.worst_consumer_group(|group| Some(group.max_backlog? as f64))
            }
            SloMetric::DeliveryRate => self
                .consumers
                .iter()
                .map(|group| group.delivered_per_second)
                .reduce(|sum, rate| sum + rate),
            SloMetric::ServerMemory => {
                let samples = self.servers.iter().flat_map(|server| &server.memory_bytes);
                samples.flatten().max().map(|bytes| *bytes as f64)
            }
            SloMetric::Loss => lost,
            SloMetric::LossRate => Some(lost? / self.totals.published.max(1) as f64),
            SloMetric::GapRate => {
                (self.totals.acknowledged > 0 || self.totals.missing > 0).then_some(self.gap_rate)
            }
            SloMetric::LongestWait => {
                let waits = &self.stall_time_ns.waits;
                (has_acks || waits.count > 0).then_some(waits.max as f64)
            }
            _ => None,
        }
    }

    /// The highest value of any consumer group, if all of them measured it.
    fn worst_consumer_group(&self, value: impl Fn(&ConsumerSummary) -> Option<f64>) -> Option<f64> {
        self.consumers
            .iter()
            .map(value)
            .reduce(|a, b| Some(a?.max(b?)))?
    }

    /// Checks each objective, in order.
    pub fn check_slo(&self, slo: &Slo) -> Vec<SloCheck> {
        self.check_slo_with(slo, None)
    }

    fn check_slo_with(&self, slo: &Slo, stored: Option<&Distribution>) -> Vec<SloCheck> {
        let checks = slo.objectives.iter().map(|objective| {
            let measured = self.measure_with(objective.metric, stored);
            let reason = self.missing_samples(objective.metric);
            SloCheck {
                objective: objective.to_string(),
                measured,
                met: reason.is_none() && measured.is_some_and(|value| objective.is_met_by(value)),
                reason,
            }
        });
        checks.collect()
    }

    /// Why a metric lacks its worst samples, if it does.
    fn missing_samples(&self, metric: SloMetric) -> Option<String> {
        match metric {
            SloMetric::Latency(_) | SloMetric::ApiLatency(_) | SloMetric::EndToEnd(_) | SloMetric::Stored(_)
                if self.has_warning(Warning::LOAD_NOT_CARRIED) =>
            {
                Some("the load was not carried".to_owned())
            }
            SloMetric::Stored(_) if self.world == World::Live => {
                Some("only the simulator sees when a message is stored".to_owned())
            }
            SloMetric::ServerMemory if self.servers.is_empty() => Some(
                "memory is measured on real servers; for existing ones, list their monitoring URLs in live.monitor"
                    .to_owned(),
            ),
            SloMetric::ServerMemory => {
                let silent = self.servers.iter().find(|server| !server.answered())?;
                Some(format!("{} did not report its memory", silent.name))
            }
            SloMetric::EndToEnd(_) => {
                let group = self
                    .consumers
                    .iter()
                    .find(|group| group.final_backlog != Some(0))?;
                Some(format!("{} did not clear the backlog", group.name))
            }
            SloMetric::ApiLatency(_) => self.api_calls.iter().find_map(|(operation, calls)| {
                if calls.unanswered > 0 {
                    Some(format!(
                        "{} of the {operation} requests timed out",
                        count(calls.unanswered)
                    ))
                } else {
                    (calls.asked > 0 && calls.answered == 0)
                        .then(|| format!("no {operation} request succeeded"))
                }
            }),
            _ => None,
        }
    }

    /// Checks `expect.slo`, and fails the run for each objective that is not met.
    pub(crate) fn enforce_slo(&mut self, stored: Option<&Distribution>) {
        match self.config.expect.slo.as_deref().map(str::parse) {
            None => return,
            Some(Ok(slo)) => self.slo = self.check_slo_with(&slo, stored),
            Some(Err(error)) => self.unmet.push(format!("invalid SLO: {error}")),
        }
        let missed = self.slo.iter().filter(|check| !check.met);
        self.unmet.extend(missed.map(ToString::to_string));
        self.expected = self.unmet.is_empty();
    }
}

/// A value of a metric, with its unit.
pub fn slo_value(metric: SloMetric, value: f64) -> String {
    match metric {
        SloMetric::Throughput | SloMetric::DeliveryRate => format!("{} msg/s", short(value)),
        SloMetric::Loss | SloMetric::Backlog => count(value as u64),
        SloMetric::LossRate | SloMetric::GapRate => percent(value),
        SloMetric::ServerMemory => byte_size(value as u64),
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
