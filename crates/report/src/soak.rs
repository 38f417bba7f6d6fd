//! What a soak test adds to its result: how much was verified, and whether anything drifted.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::RunResult;
use crate::text::{byte_size, count, duration};

/// The parts of the run that are compared. The first tenth is left to caches and the warm-up.
const EARLY: (f64, f64) = (0.1, 0.3);
const LATE: (f64, f64) = (0.8, 1.0);

/// The summary of a soak test.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Soak {
    /// The `max_bytes` that the run gave each stream that it created, if it chose one.
    pub stream_limit_bytes: Option<u64>,
    /// Messages that were identified in the stream, or found to be lost.
    pub verified: u64,
    /// The other messages published. They were only counted, or not checked at all.
    pub unchecked: u64,
    /// How latency and each server's memory changed.
    pub drift: Vec<Drift>,
}

/// The median of a metric early and late in a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Drift {
    /// What was measured.
    pub metric: DriftMetric,
    /// The server, for its memory.
    pub server: Option<String>,
    /// From 10 % to 30 % of the run.
    pub early: u64,
    /// In the last 20 %.
    pub late: u64,
}

/// A metric that is checked for drift. Latency is response time for open-loop load, otherwise ack latency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DriftMetric {
    /// The median latency, in nanoseconds.
    LatencyP50,
    /// The 99th percentile, in nanoseconds.
    LatencyP99,
    /// A server's resident memory, in bytes.
    Memory,
}

impl Soak {
    /// Summarises a run of which `verified` messages were checked one by one.
    pub fn new(result: &RunResult, verified: u64, stream_limit_bytes: Option<u64>) -> Self {
        let series = &result.series;
        let latency = if result.is_open_loop() {
            &series.response_time_ns
        } else {
            &series.ack_latency_ns
        };
        let times: Vec<_> = (0..series.len())
            .map(|index| series.span_of(index).0)
            .collect();
        let latencies = [
            (DriftMetric::LatencyP50, None, &times, &latency.p50),
            (DriftMetric::LatencyP99, None, &times, &latency.p99),
        ];
        let servers = result.servers.iter();
        let memories = servers.map(|it| {
            (
                DriftMetric::Memory,
                Some(&it.name),
                &it.at_ns,
                &it.memory_bytes,
            )
        });
        let all = latencies.into_iter().chain(memories);
        let drift = all.filter_map(|(metric, server, times, values)| {
            Some(Drift {
                metric,
                server: server.cloned(),
                early: median(times, values, EARLY, result.duration_ns)?,
                late: median(times, values, LATE, result.duration_ns)?,
            })
        });
        let published = result.totals.published;
        Self {
            stream_limit_bytes,
            verified: verified.min(published),
            unchecked: published.saturating_sub(verified),
            drift: drift.collect(),
        }
    }

    pub(crate) fn rows(&self) -> Vec<(String, String)> {
        let mut rows = vec![
            ("verified".to_owned(), count(self.verified)),
            ("unchecked".to_owned(), count(self.unchecked)),
        ];
        let limit = self.stream_limit_bytes.map(byte_size);
        rows.extend(limit.map(|limit| ("stream limit".to_owned(), limit)));
        rows.extend(self.drift.iter().map(Drift::row));
        rows
    }
}

impl Drift {
    fn row(&self) -> (String, String) {
        let (name, format): (&str, fn(u64) -> String) = match self.metric {
            DriftMetric::LatencyP50 => ("latency p50", duration),
            DriftMetric::LatencyP99 => ("latency p99", duration),
            DriftMetric::Memory => ("memory", byte_size),
        };
        let server = self.server.as_ref().map(|name| format!(" on {name}"));
        let change = (self.late as f64 / self.early.max(1) as f64 - 1.0) * 100.0;
        (
            format!("{name} drift"),
            format!(
                "{change:+.0} %{}, from {} to {}",
                server.unwrap_or_default(),
                format(self.early),
                format(self.late)
            ),
        )
    }
}

/// The median ignores the few buckets that a fault disturbs.
fn median(times: &[u64], values: &[Option<u64>], part: (f64, f64), end_ns: u64) -> Option<u64> {
    let within = part.0 * end_ns as f64..=part.1 * end_ns as f64;
    let samples = times.iter().zip(values);
    let samples = samples.filter(|(at, _)| within.contains(&(**at as f64)));
    let mut values: Vec<_> = samples.filter_map(|(_, value)| *value).collect();
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use tidegate_observe::measure::{ServerFigures, ServerSeries};

    use super::*;

    #[test]
    fn drift_shows_leaks_but_not_spikes() {
        let mut result = RunResult::new(crate::empty_record());
        result.duration_ns = 100;
        let leak: fn(u64) -> u64 = |at| (100 + at) << 20;
        let spike: fn(u64) -> u64 = |at| if at == 95 { 1 << 40 } else { 100 << 20 };
        for (name, memory) in [("leak", leak), ("spike", spike)] {
            let mut series = ServerSeries::new(name.to_owned(), String::new());
            for at in 0..=100 {
                let figures = ServerFigures {
                    memory_bytes: Some(memory(at)),
                    ..ServerFigures::default()
                };
                series.push(at, figures);
            }
            result.servers.push(series);
        }
        let drift = Soak::new(&result, 0, None).drift;
        let mebibytes = drift.iter().map(|it| (it.early >> 20, it.late >> 20));
        assert_eq!(mebibytes.collect::<Vec<_>>(), [(120, 190), (100, 100)]);
        assert!(drift[0].row().1.starts_with("+58 % on leak"));
    }
}
