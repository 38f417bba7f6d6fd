//! A run's time slices, for the block bootstrap.

use super::metric::Metric;
use super::statistics::{correlation_time, resample};
use crate::RunResult;
use tidegate_core::seed::Generator;
use tidegate_observe::measure::LatencySeries;

/// The minimum effective sample size, in independent slices.
const MIN_EFFECTIVE_SLICES: f64 = 40.0;

/// The slices of a run within its measured window.
pub(super) struct Slices {
    seconds: Vec<f64>,
    acknowledged: Vec<f64>,
    /// For each slice, indexes into `values` with their counts.
    latencies: Vec<Vec<(u32, u64)>>,
    /// Every latency that occurs, in nanoseconds, lowest first.
    values: Vec<u64>,
    /// The block length, in slices.
    block: usize,
}

/// One bootstrap resample.
pub(super) struct Resample<'s> {
    slices: &'s Slices,
    seconds: f64,
    acknowledged: f64,
    counts: Vec<u64>,
    total: u64,
}

impl Slices {
    /// The slices of `run` with its response times or ack latencies; `None` if it is too short or
    /// has no per-bucket histograms.
    pub(super) fn of(run: &RunResult, response: bool) -> Option<Self> {
        let series = &run.series;
        // The series does not separate open-loop groups from closed-loop ones.
        if response && run.open_loop_response_time_ns.is_some() {
            return None;
        }
        let latency = if response {
            &series.response_time_ns
        } else {
            &series.ack_latency_ns
        };
        let mut values = Vec::new();
        let mut histograms = Vec::new();
        let (mut seconds, mut acknowledged) = (Vec::new(), Vec::new());
        for index in 0..series.len() {
            let (from, to) = series.span_of(index);
            let inside = from >= run.window.from_ns && to <= run.window.until_ns;
            if !inside || to - from < series.bucket_ns {
                continue;
            }
            let histogram = latency.histogram(index).ok()?;
            let counts: Vec<(u64, u64)> = histogram
                .iter()
                .flat_map(|histogram| {
                    let recorded = histogram.iter_recorded();
                    recorded
                        .map(|step| (step.value_iterated_to(), step.count_at_value()))
                        .collect::<Vec<_>>()
                })
                .collect();
            values.extend(counts.iter().map(|(value, _)| *value));
            histograms.push(counts);
            seconds.push((to - from) as f64 / 1e9);
            acknowledged.push(series.acknowledged[index] as f64);
        }
        values.sort_unstable();
        values.dedup();
        if values.is_empty() {
            return None;
        }
        let place = |value: u64| values.partition_point(|other| *other < value) as u32;
        let latencies = histograms.into_iter().map(|counts| {
            counts
                .into_iter()
                .map(|(value, count)| (place(value), count))
                .collect()
        });
        let latencies = latencies.collect();
        let time = Self::correlation(latency, &acknowledged);
        let count = seconds.len();
        if (count as f64) < MIN_EFFECTIVE_SLICES * time {
            return None;
        }
        let block = (2.0 * time).max((count as f64).cbrt()).ceil() as usize;
        Some(Self {
            seconds,
            acknowledged,
            latencies,
            values,
            block,
        })
    }

    /// The longest correlation time among rate, median and tail.
    fn correlation(latency: &LatencySeries, acknowledged: &[f64]) -> f64 {
        let known = |column: &[Option<u64>]| -> Vec<f64> {
            column.iter().flatten().map(|ns| *ns as f64).collect()
        };
        [
            correlation_time(acknowledged),
            correlation_time(&known(&latency.p50)),
            correlation_time(&known(&latency.p99)),
        ]
        .into_iter()
        .fold(1.0, f64::max)
    }

    /// Draws a resample of the original size.
    pub(super) fn draw(&self, generator: &mut Generator) -> Resample<'_> {
        self.together(resample(self.seconds.len(), self.block, generator))
    }

    /// The original sample.
    pub(super) fn whole(&self) -> Resample<'_> {
        self.together((0..self.seconds.len()).collect())
    }

    fn together(&self, indexes: Vec<usize>) -> Resample<'_> {
        let mut drawn = Resample {
            slices: self,
            seconds: 0.0,
            acknowledged: 0.0,
            counts: vec![0; self.values.len()],
            total: 0,
        };
        for index in indexes {
            drawn.seconds += self.seconds[index];
            drawn.acknowledged += self.acknowledged[index];
            for (place, count) in &self.latencies[index] {
                // A file may hold any numbers up to 2^53.
                let sum = &mut drawn.counts[*place as usize];
                *sum = sum.saturating_add(*count);
                drawn.total = drawn.total.saturating_add(*count);
            }
        }
        drawn
    }
}

impl Resample<'_> {
    /// The metric's value; `None` if slices cannot provide it or nothing was acknowledged.
    pub(super) fn figure(&self, metric: Metric) -> Option<f64> {
        if metric == Metric::Throughput {
            return (self.acknowledged > 0.0).then(|| self.acknowledged / self.seconds);
        }
        let quantile = metric.quantile()?;
        let wanted = ((self.total as f64 * quantile).ceil() as u64).max(1);
        let mut seen = 0;
        let place = self.counts.iter().position(|count| {
            seen = count.saturating_add(seen);
            seen >= wanted
        })?;
        Some(self.slices.values[place].max(1) as f64)
    }
}
