//! Compares sets of runs with a baseline and detects regressions.
//!
//! With several runs per side, each run is one observation and confidence intervals are Welch's.
//! With one run per side, they come from a block bootstrap of its time slices, with blocks twice
//! the autocorrelation time. That captures the variance within a run, but not between runs.

mod any_metric;
mod digest;
mod document;
mod metric;
mod notes;
mod page;
mod settings;
mod slices;
mod statistics;
mod text;

pub use any_metric::AnyMetric;
pub use digest::SideDigest;
pub use document::{Basis, Candidate, Comparison, Finding, Row, SideSummary};
pub use metric::Metric;
pub use page::comparison_page;
pub use text::comparison_table;

use std::collections::BTreeMap;

use super::RunResult;
use metric::Scale;
use slices::Slices;
use statistics::{hedges_g, mean_and_variance, middle, welch};
use tidegate_core::seed::Seed;
use tidegate_observe::measure::{LatencyHistogram, latency_histogram, rounded};

/// The format version of the comparison document.
const FORMAT: u32 = 1;
/// The minimum and maximum number of bootstrap resamples.
const RESAMPLES: (f64, f64) = (1_000.0, 20_000.0);
/// The number of resamples required in each tail of an interval.
const MIN_TAIL_RESAMPLES: f64 = 10.0;

/// The runs of a baseline or of a candidate.
#[derive(Clone, Debug)]
pub struct Side {
    /// The display name, usually the path of its results.
    pub name: String,
    /// At least one run.
    pub runs: Vec<RunResult>,
}

/// How a comparison is judged.
#[derive(Clone, PartialEq, Debug)]
pub struct Rules<M = Metric> {
    /// The joint confidence level of all findings, from 0 to 1.
    pub confidence: f64,
    /// Changes up to this fraction, from 0 to 1, are ignored.
    pub tolerance: f64,
    /// The metrics that decide the finding. The others are only reported.
    pub judged: Vec<M>,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            confidence: 0.95,
            tolerance: 0.05,
            judged: Metric::JUDGED.to_vec(),
        }
    }
}

impl Rules<AnyMetric> {
    /// The default rules for these sides: open-loop load is judged by response time, not ack latency.
    /// Consumers are judged if every side has several runs with them, which their intervals need.
    pub fn for_sides(sides: &[SideDigest]) -> Self {
        let judged = match sides.iter().any(|side| side.open_loop) {
            true => Metric::JUDGED_OPEN_LOOP,
            false => Metric::JUDGED,
        };
        let consumers = [AnyMetric::DeliveryRate, AnyMetric::E2eP99]
            .into_iter()
            .filter(|_| {
                sides.iter().all(|side| {
                    side.summary.runs > 1 && side.sample.iter().all(|run| !run.consumers.is_empty())
                })
            });
        let defaults = Rules::<Metric>::default();
        Self {
            confidence: defaults.confidence,
            tolerance: defaults.tolerance,
            judged: judged
                .into_iter()
                .map(AnyMetric::from)
                .chain(consumers)
                .collect(),
        }
    }
}

/// Compares each of `candidates` with `baseline`, by the publishers' metrics.
pub fn compare(baseline: &Side, candidates: &[Side], rules: &Rules) -> Comparison {
    let candidates: Vec<SideDigest> = candidates.iter().map(SideDigest::of).collect();
    compare_by(&Metric::ALL, &SideDigest::of(baseline), &candidates, rules)
}

/// Like [`compare`], for sides that were read one run at a time, and with the consumers' metrics.
pub fn compare_digests(
    baseline: &SideDigest,
    candidates: &[SideDigest],
    rules: &Rules<AnyMetric>,
) -> Comparison<AnyMetric> {
    compare_by(
        &Vec::from_iter(AnyMetric::all()),
        baseline,
        candidates,
        rules,
    )
}

fn compare_by<M: Copy + Into<AnyMetric>>(
    metrics: &[M],
    baseline: &SideDigest,
    candidates: &[SideDigest],
    rules: &Rules<M>,
) -> Comparison<M> {
    // Bonferroni correction, so that all intervals hold jointly.
    let tests = (rules.judged.len() * candidates.len()).max(1) as f64;
    let confidence = 1.0 - (1.0 - rules.confidence) / tests;
    let found = candidates.iter().map(|candidate| {
        let pair = Pair {
            baseline,
            candidate,
            confidence,
            rules,
        };
        pair.compare(metrics)
    });
    Comparison {
        format: FORMAT,
        tool_version: env!("CARGO_PKG_VERSION").to_owned(),
        confidence: rules.confidence,
        tolerance: rules.tolerance,
        baseline: baseline.summary.clone(),
        candidates: found.collect(),
    }
}

impl Side {
    /// The pooled ack latencies or response times of all runs.
    pub(super) fn latencies(&self, response: bool) -> LatencyHistogram {
        let mut all = latency_histogram();
        for run in &self.runs {
            let of_run = if response {
                run.response_time()
            } else {
                &run.ack_latency_ns
            };
            if let Ok(histogram) = of_run.histogram() {
                // Both have the bounds of a latency histogram.
                let _ = all.add(&histogram);
            }
        }
        all
    }
}

/// A baseline and one candidate.
struct Pair<'a, M> {
    baseline: &'a SideDigest,
    candidate: &'a SideDigest,
    /// The confidence level of each interval.
    confidence: f64,
    rules: &'a Rules<M>,
}

impl<M: Copy + Into<AnyMetric>> Pair<'_, M> {
    fn judged(&self) -> impl Iterator<Item = AnyMetric> {
        self.rules.judged.iter().copied().map(Into::into)
    }

    fn compare(&self, metrics: &[M]) -> Candidate<M> {
        let mut spreads = self.bootstrap_intervals(false);
        if self.judged().any(|metric| metric.kind().is_response_time()) {
            spreads.extend(self.bootstrap_intervals(true));
        }
        let rows: Vec<_> = metrics
            .iter()
            .filter_map(|&metric| self.row(metric, spreads.get(&metric.into())))
            .collect();
        let has = |finding| {
            let mut judged = rows.iter().filter(|row| row.judged);
            judged.any(|row| row.finding == finding)
        };
        let missing = self.missing();
        let finding = match () {
            () if self.fails_more_often() || has(Finding::Worse) => Finding::Worse,
            () if missing.iter().any(|metric| self.stopped(*metric)) => Finding::Worse,
            () if !missing.is_empty() || has(Finding::Unclear) => Finding::Unclear,
            () if has(Finding::Better) && self.warns_more_often() => Finding::Unclear,
            () if has(Finding::Better) => Finding::Better,
            () => Finding::Same,
        };
        Candidate {
            summary: self.candidate.summary.clone(),
            finding,
            notes: self.notes(&rows, &missing),
            rows,
        }
    }

    /// The judged metrics that some run did not measure.
    fn missing(&self) -> Vec<AnyMetric> {
        let sides = [self.baseline, self.candidate];
        self.judged()
            .filter(|metric| sides.iter().any(|side| side.values(*metric).is_empty()))
            .collect()
    }

    /// Whether `metric` is a rate that is zero in a candidate run, but in no baseline run.
    fn stopped(&self, metric: AnyMetric) -> bool {
        metric.kind() == Metric::Throughput
            && !self.baseline.values(metric).is_empty()
            && self.candidate.values(metric).is_empty()
    }

    /// Whether a larger fraction of the candidate's runs failed, was overloaded or lost acknowledged messages.
    fn fails_more_often(&self) -> bool {
        self.more_often(|side| side.summary.unexpected)
            || crate::warning::SEVERE
                .iter()
                .any(|code| self.more_often(|side| side.warned(code)))
    }

    fn more_often(&self, runs: impl Fn(&SideDigest) -> u64) -> bool {
        runs(self.candidate) * self.baseline.summary.runs
            > runs(self.baseline) * self.candidate.summary.runs
    }

    /// Whether the candidate has any warning more often, which may explain an apparent improvement.
    fn warns_more_often(&self) -> bool {
        let mut warnings = self.candidate.summary.warnings.iter();
        warnings.any(|warning| self.more_often(|side| side.warned(&warning.code)))
    }

    fn row(&self, metric: M, within: Option<&(f64, f64)>) -> Option<Row<M>> {
        let kind = metric.into().kind();
        let (base, new) = (self.baseline.values(metric), self.candidate.values(metric));
        let scaled = |values: &[f64]| -> Vec<f64> {
            match kind.scale() {
                Scale::Ratio => values.iter().map(|value| value.ln()).collect(),
                Scale::Difference => values.to_vec(),
            }
        };
        let (base, new) = (scaled(base), scaled(new));
        if base.is_empty() || new.is_empty() {
            return None;
        }
        let (base_mean, new_mean) = (mean_and_variance(&base).0, mean_and_variance(&new).0);
        let unscaled = |value: f64| match kind.scale() {
            Scale::Ratio => value.exp(),
            Scale::Difference => value,
        };
        let changed = |difference: f64| match kind.scale() {
            Scale::Ratio => difference.exp_m1(),
            Scale::Difference => difference,
        };
        let (interval, basis) = match (welch(&base, &new, self.confidence), within) {
            (Some((low, high)), _) => (Some([changed(low), changed(high)]), Basis::Runs),
            (None, Some((low, high))) => (Some([changed(*low), changed(*high)]), Basis::Slices),
            (None, None) => (None, Basis::Nothing),
        };
        let change = changed(new_mean - base_mean);
        // Adding zero turns -0 into 0.
        let places = |value: f64| rounded(value, 6) + 0.0;
        Some(Row {
            metric,
            baseline: rounded(unscaled(base_mean), 6),
            candidate: rounded(unscaled(new_mean), 6),
            change: places(change),
            interval: interval.map(|ends| ends.map(places)),
            basis,
            hedges_g: hedges_g(&base, &new).map(places),
            chance_faster: self.chance_faster(metric.into()).map(places),
            finding: self.finding(kind, change, interval),
            judged: self.judged().any(|judged| judged == metric.into()),
        })
    }

    fn finding(&self, metric: Metric, change: f64, interval: Option<[f64; 2]>) -> Finding {
        let Some([low, high]) = interval else {
            return Finding::Unclear;
        };
        let tolerance = metric.tolerated(self.rules.tolerance);
        let sign = if metric.more_is_better() { 1.0 } else { -1.0 };
        let (gain, least, most) = (
            change * sign,
            (low * sign).min(high * sign),
            (low * sign).max(high * sign),
        );
        if most < 0.0 && gain < -tolerance {
            Finding::Worse
        } else if least > 0.0 && gain > tolerance {
            Finding::Better
        } else if least >= -tolerance && most <= tolerance {
            Finding::Same
        } else {
            Finding::Unclear
        }
    }

    /// For single runs, the percentile bootstrap interval of each log ratio: for response times, or
    /// for the other metrics.
    fn bootstrap_intervals(&self, response: bool) -> BTreeMap<AnyMetric, (f64, f64)> {
        let slices = |side: &SideDigest| match &side.sample[..] {
            [run] => Slices::of(run, response),
            _ => None,
        };
        let (Some(base), Some(new)) = (slices(self.baseline), slices(self.candidate)) else {
            return BTreeMap::new();
        };
        let mut differences: BTreeMap<Metric, Vec<f64>> = BTreeMap::new();
        let tail = (1.0 - self.confidence) / 2.0;
        let draws = (MIN_TAIL_RESAMPLES / tail).clamp(RESAMPLES.0, RESAMPLES.1);
        if draws * tail < MIN_TAIL_RESAMPLES {
            // Too few resamples for this confidence level.
            return BTreeMap::new();
        }
        // A fixed seed makes the comparison reproducible.
        let mut generator = Seed(1).generator("compare", 0);
        let (base_whole, new_whole) = (base.whole(), new.whole());
        for _ in 0..draws.ceil() as u64 {
            let (base, new) = (base.draw(&mut generator), new.draw(&mut generator));
            for metric in Metric::ALL
                .into_iter()
                .filter(|metric| metric.is_response_time() == response)
            {
                if let (Some(base), Some(new)) = (base.figure(metric), new.figure(metric)) {
                    differences
                        .entry(metric)
                        .or_default()
                        .push((new / base).ln());
                }
            }
        }
        // Slices are coarser than the run's own metrics and omit its edges, so centre the interval
        // on the reported values.
        let shift = |metric: Metric| {
            let figure = |side: &SideDigest| side.values(metric).first().copied();
            let reported = (figure(self.candidate)? / figure(self.baseline)?).ln();
            let whole = (new_whole.figure(metric)? / base_whole.figure(metric)?).ln();
            Some(reported - whole)
        };
        let middles = differences
            .into_iter()
            .filter_map(|(metric, mut differences)| {
                let (low, high) = middle(&mut differences, self.confidence)?;
                let shift = shift(metric)?;
                Some((metric.into(), (low + shift, high + shift)))
            });
        middles.collect()
    }

    /// The probability that a candidate message is faster than a baseline message.
    fn chance_faster(&self, metric: AnyMetric) -> Option<f64> {
        let (base, new) = match metric {
            AnyMetric::Publisher(Metric::AckP50) => {
                (&self.baseline.ack_latency, &self.candidate.ack_latency)
            }
            AnyMetric::Publisher(Metric::ResponseP50) => {
                (&self.baseline.response_time, &self.candidate.response_time)
            }
            _ => return None,
        };
        if base.is_empty() || new.is_empty() {
            return None;
        }
        // Both sides have the same buckets, so equal values are ties.
        let mut counts: BTreeMap<u64, (f64, f64)> = BTreeMap::new();
        for step in base.iter_recorded() {
            counts.entry(step.value_iterated_to()).or_default().0 += step.count_at_value() as f64;
        }
        for step in new.iter_recorded() {
            counts.entry(step.value_iterated_to()).or_default().1 += step.count_at_value() as f64;
        }
        let (mut faster, mut sum) = (0.0, 0.0);
        for (of_base, of_new) in counts.values() {
            sum += of_base * (faster + of_new / 2.0);
            faster += of_new;
        }
        Some(sum / (base.len() as f64 * new.len() as f64))
    }
}

#[cfg(test)]
mod tests;
