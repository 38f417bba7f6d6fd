//! How far simulated figures are from measured ones.

use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_report::text::percent;

use super::measure::{Figures, Measurements, Metric, Observation, P50, P99, THROUGHPUT, median};

/// Settings whose live figures differ by more than this factor have a clear order.
pub(super) const DISTINCT: f64 = 1.2;
/// Figures are typically off by this factor without any calibration.
const UNCALIBRATED_FACTOR: f64 = 2.0;

/// The medians of one setting in both worlds.
#[derive(Serialize, JsonSchema)]
pub(super) struct Point {
    /// The setting, in words.
    pub(super) setting: String,
    /// Whether its publishers send as fast as acks allow.
    closed_loop: bool,
    /// The figures on real servers.
    pub(super) live: Figures,
    /// The figures in the simulator.
    pub(super) simulated: Figures,
}

impl Point {
    pub(super) fn new(observation: &Observation, simulated: Figures) -> Self {
        let case = observation.case;
        Self {
            setting: case.to_string(),
            closed_loop: case.is_closed_loop(),
            live: observation.median(),
            simulated,
        }
    }

    pub(super) fn error(&self, metric: Metric) -> f64 {
        metric(&self.simulated) / metric(&self.live) - 1.0
    }
}

/// Names the closed loops whose throughput is predicted no better than without a calibration.
pub(super) fn poor_fit(points: &[Point]) -> Option<String> {
    let useful = UNCALIBRATED_FACTOR.recip()..=UNCALIBRATED_FACTOR;
    let mut misses = Vec::new();
    for point in points.iter().filter(|point| point.closed_loop) {
        let ratio = 1.0 + point.error(THROUGHPUT);
        if !useful.contains(&ratio) {
            misses.push(format!(
                "{ratio:.2} times the real one for \"{}\"",
                point.setting
            ));
        }
    }
    if misses.is_empty() {
        return None;
    }
    Some(format!(
        "the simulated throughput is {}; measure such loads with `tidegate live` instead",
        misses.join(", and ")
    ))
}

/// The relative errors of one metric over all settings.
#[derive(Serialize, JsonSchema)]
pub(super) struct Errors {
    /// The median magnitude of the error.
    pub(super) median_error: f64,
    /// The largest magnitude.
    pub(super) worst_error: f64,
    /// The median signed error.
    pub(super) bias: f64,
    /// The typical error of one live run.
    pub(super) live_scatter: f64,
    /// The pairs of settings with a clear order on real servers.
    pub(super) distinct_pairs: usize,
    /// How many of those the simulator orders alike.
    pub(super) pairs_in_order: usize,
}

impl Errors {
    fn of(points: &[&Point], metric: Metric, live_scatter: f64) -> Self {
        let errors = || points.iter().map(|point| point.error(metric));
        let pairs = points
            .iter()
            .flat_map(|a| points.iter().map(move |b| (a, b)));
        let distinct = pairs.filter(|(a, b)| metric(&a.live) > DISTINCT * metric(&b.live));
        Self {
            median_error: median(errors().map(f64::abs)),
            worst_error: errors().map(f64::abs).fold(0.0, f64::max),
            bias: median(errors()),
            live_scatter,
            distinct_pairs: distinct.clone().count(),
            pairs_in_order: distinct
                .filter(|(a, b)| metric(&a.simulated) > metric(&b.simulated))
                .count(),
        }
    }
}

/// The simulator's errors against the live runs.
#[derive(Serialize, JsonSchema)]
pub(super) struct Accuracy {
    /// The errors of the throughput, over closed loops only, since an offered rate is no prediction.
    pub(super) throughput: Errors,
    /// The errors of the median latency.
    pub(super) p50: Errors,
    /// The errors of the 99th percentile.
    pub(super) p99: Errors,
}

impl Accuracy {
    pub(super) fn of(points: &[Point], measurements: &Measurements) -> Self {
        let errors = |metric, with_open_loop: bool| {
            let points: Vec<&Point> = points
                .iter()
                .filter(|point| with_open_loop || point.closed_loop)
                .collect();
            Errors::of(&points, metric, measurements.scatter(metric))
        };
        Self {
            throughput: errors(THROUGHPUT, false),
            p50: errors(P50, true),
            p99: errors(P99, true),
        }
    }
}

impl fmt::Display for Accuracy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [median, worst, p99] = [
            self.throughput.median_error,
            self.throughput.worst_error,
            self.p99.median_error,
        ]
        .map(percent);
        write!(
            f,
            "throughput error {median} at the median and {worst} at worst, p99 error {p99} at the median"
        )
    }
}

#[cfg(test)]
#[test]
fn errors_and_order_are_relative_to_the_live_figures() {
    let figures = |throughput_per_second| Figures {
        throughput_per_second,
        ..Figures::default()
    };
    let points = [(100.0, 200.0), (112.0, 84.0), (200.0, 100.0)].map(|(live, simulated)| Point {
        setting: String::new(),
        closed_loop: true,
        live: figures(live),
        simulated: figures(simulated),
    });
    let errors = Errors::of(&points.each_ref(), THROUGHPUT, 0.0);
    assert_eq!(
        (errors.median_error, errors.worst_error, errors.bias),
        (0.5, 1.0, -0.25)
    );
    assert_eq!((errors.pairs_in_order, errors.distinct_pairs), (1, 2));
}
