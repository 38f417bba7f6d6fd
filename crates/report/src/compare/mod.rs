//! Compares sets of runs with a baseline and detects regressions.
//!
//! With several runs per side, each run is one observation and confidence intervals are Welch's.
//! One run against several gets a prediction interval. With one run per side, intervals come from a
//! block bootstrap of its time slices, which captures the variance within a run, but not between runs.

mod any_metric;
mod digest;
mod document;
mod metric;
mod notes;
mod outcome;
mod settings;
mod slices;
mod statistics;
mod study;

pub use any_metric::AnyMetric;
pub use digest::SideDigest;
pub use document::{comparison_document, comparison_page, comparison_table, digests_document};
pub use metric::Metric;
pub use outcome::{Basis, Candidate, Comparison, Finding, Row, SideSummary};
pub use study::{PointMetric, StudyResult};

use std::collections::BTreeMap;

use super::RunResult;
use slices::Slices;
use statistics::{central_interval, difference_interval, hedges_g};

use crate::statistics::mean_and_variance;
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
    /// Consumers are judged if every side has them, and every pair has several runs for their intervals.
    pub fn for_sides(sides: &[SideDigest]) -> Self {
        let judged = if sides.iter().any(|side| side.open_loop) {
            Metric::JUDGED_OPEN_LOOP
        } else {
            Metric::JUDGED
        };
        let consumers = [AnyMetric::DeliveryRate, AnyMetric::E2eP99]
            .into_iter()
            .filter(|_| {
                let is_repeated = |side: &SideDigest| side.summary.runs > 1;
                let mut runs = sides.iter().flat_map(|side| &side.sample);
                runs.all(|run| !run.consumers.is_empty())
                    && (sides.iter().take(1).any(is_repeated)
                        || sides.iter().skip(1).all(is_repeated))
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
        &AnyMetric::all().collect::<Vec<_>>(),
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
        let mut spreads = BTreeMap::new();
        if let ([base], [new]) = (&self.baseline.sample[..], &self.candidate.sample[..]) {
            spreads = self.bootstrap([base, new].map(|run| Slices::of(run, false)), false);
            if self.judged().any(|metric| metric.kind().is_response_time()) {
                spreads.extend(self.bootstrap([base, new].map(|run| Slices::of(run, true)), true));
            }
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
            .filter(|metric| sides.iter().any(|side| !side.always_has(*metric)))
            .collect()
    }

    /// Whether `metric` is a rate that is zero in a larger fraction of the candidate's runs.
    fn stopped(&self, metric: AnyMetric) -> bool {
        metric.kind() == Metric::Throughput
            && self.more_often(|side| side.summary.runs - side.values(metric).len() as u64)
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

    fn row(&self, metric: M, spread: Option<&(f64, f64)>) -> Option<Row<M>> {
        let (kind, scale) = (metric.into().kind(), metric.into().kind().scale());
        let [base, new] = self.scaled(metric.into());
        if base.is_empty() || new.is_empty() {
            return None;
        }
        let (base_mean, new_mean) = (mean_and_variance(&base).0, mean_and_variance(&new).0);
        let difference = new_mean - base_mean;
        let (interval, basis) = match (difference_interval(&base, &new, self.confidence), spread) {
            (Some(interval), _) => (Some(interval), Basis::Runs),
            (None, Some((low, high))) => {
                (Some((difference + low, difference + high)), Basis::Slices)
            }
            (None, None) => (None, Basis::Nothing),
        };
        let judged = self.judged().any(|judged| judged == metric.into());
        let finding = match self.finding(kind, difference, interval) {
            Finding::Unclear if self.is_worse_at_closest(metric.into(), judged) => Finding::Worse,
            finding => finding,
        };
        // Adding zero turns -0 into 0.
        let places = |value: f64| rounded(value, 6) + 0.0;
        Some(Row {
            metric,
            baseline: rounded(scale.invert(base_mean), 6),
            candidate: rounded(scale.invert(new_mean), 6),
            change: places(scale.change(difference)),
            interval: interval.map(|(low, high)| [low, high].map(|end| places(scale.change(end)))),
            basis,
            hedges_g: hedges_g(&base, &new).map(places),
            chance_faster: self.chance_faster(metric.into()).map(places),
            finding,
            judged,
        })
    }

    /// The baseline's and the candidate's values on the metric's scale.
    fn scaled(&self, metric: AnyMetric) -> [Vec<f64>; 2] {
        let scale = metric.kind().scale();
        [self.baseline, self.candidate].map(|side| {
            side.values(metric)
                .iter()
                .map(|value| scale.apply(*value))
                .collect()
        })
    }

    /// Classifies a difference on the metric's scale.
    fn finding(&self, kind: Metric, difference: f64, interval: Option<(f64, f64)>) -> Finding {
        let scale = kind.scale();
        let interval = interval.map(|(low, high)| [scale.change(low), scale.change(high)]);
        kind.finding(self.rules.tolerance, scale.change(difference), interval)
    }

    /// Whether `metric` is worse if the baseline is reduced to its worst run, the candidate to its
    /// best run, or both.
    ///
    /// Student's intervals of two or three runs are wide enough to hide a regression that a single
    /// run reveals. With this check, a regression against every baseline run is one against all of
    /// them. Only `may_bootstrap` allows the last and slowest step.
    fn is_worse_at_closest(&self, metric: AnyMetric, may_bootstrap: bool) -> bool {
        let kind = metric.kind();
        let [mut base, mut new] = self.scaled(metric);
        for values in [&mut base, &mut new] {
            values.sort_unstable_by(f64::total_cmp);
            if kind.more_is_better() {
                values.reverse();
            }
        }
        let (worst, best) = (base[base.len() - 1], new[0]);
        let is_worse =
            |difference, interval| self.finding(kind, difference, interval) == Finding::Worse;
        let between_runs = |base: &[f64], new: &[f64]| {
            let difference = mean_and_variance(new).0 - mean_and_variance(base).0;
            is_worse(difference, difference_interval(base, new, self.confidence))
        };
        let within_runs = || {
            let response = kind.is_response_time();
            let slices = [(self.baseline, worst), (self.candidate, best)].map(|(side, closest)| {
                let is_closest = |run: &&RunResult| metric.of(run).map(f64::ln) == Some(closest);
                // If that run has no usable slices, another one shows the variance as well.
                let mut runs = side
                    .sample
                    .iter()
                    .filter(is_closest)
                    .take(1)
                    .chain(&side.sample);
                runs.find_map(|run| Slices::of(run, response))
            });
            let spread = self.bootstrap(slices, response).remove(&metric);
            is_worse(
                best - worst,
                spread.map(|(low, high)| (best - worst + low, best - worst + high)),
            )
        };
        let is_separated = is_worse(best - worst, Some((best - worst, best - worst)));
        between_runs(&[worst], &new)
            || between_runs(&base, &[best])
            || (may_bootstrap && is_separated && base.len() + new.len() > 2 && within_runs())
    }

    /// The percentile bootstrap interval of each log ratio between two runs, relative to its
    /// estimate: for response times, or for the other metrics.
    fn bootstrap(
        &self,
        slices: [Option<Slices>; 2],
        response: bool,
    ) -> BTreeMap<AnyMetric, (f64, f64)> {
        let [Some(base), Some(new)] = slices else {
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
        // Slices are coarser than the run's own metrics and omit its edges, so they supply only the
        // interval's width, and the reported values its position.
        let intervals = differences
            .into_iter()
            .filter_map(|(metric, mut differences)| {
                let (low, high) = central_interval(&mut differences, self.confidence)?;
                let whole = (new_whole.figure(metric)? / base_whole.figure(metric)?).ln();
                Some((metric.into(), (low - whole, high - whole)))
            });
        intervals.collect()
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
