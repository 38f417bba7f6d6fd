//! The offered rate of open-loop load over time. Results store only the total, so it is derived from the scenario.

use tidegate_core::units::Span;
use tidegate_scenario::Arrival;
use tidegate_scenario::facade::Publishers;

use super::lines::{Points, rates_of};
use crate::{RunResult, Warning};

/// A larger staggered group is estimated from this many evenly spaced publishers.
const MAX_SAMPLES: u32 = 200;

/// The legend entry and line for the offered rate, if it is known.
pub(super) fn line(result: &RunResult) -> Option<(&'static str, Points)> {
    if result.has_warning(Warning::GENERATOR_LOST) {
        return None;
    }
    let groups = &result.config.publishers;
    let open: Vec<_> = groups
        .iter()
        .filter(|group| group.arrival != Arrival::Closed)
        .collect();
    let all_open = open.len() == groups.len();
    let start = open
        .iter()
        .map(|group| seconds(group.start))
        .reduce(f64::min)?;
    // Replay files are not stored in results, and pauses depend on where batches ended.
    if open
        .iter()
        .any(|group| group.arrival == Arrival::Replay || !group.pauses.is_empty())
    {
        let stops = open
            .iter()
            .map(|group| stop(group, f64::from(group.count) - 1.0));
        let end = stops
            .fold(0.0, f64::max)
            .min(result.duration_ns as f64 / 1e9);
        let mean = Some(result.totals.offered as f64 / (end - start));
        return (all_open && end > start).then(|| {
            (
                "offered (mean)",
                vec![(start * 1e9, mean), (end * 1e9, mean)],
            )
        });
    }
    let schedules: Vec<_> = open.into_iter().map(Schedule::new).collect();
    let total = |ns: u64| -> f64 {
        schedules
            .iter()
            .map(|schedule| schedule.total(ns as f64 / 1e9))
            .sum()
    };
    let label = if all_open {
        "offered"
    } else {
        "offered (open-loop groups)"
    };
    Some((
        label,
        rates_of(&result.series, |from, to| {
            (total(to) - total(from)).max(0.0)
        }),
    ))
}

/// Whether two runs were configured to offer the same rate at all times.
pub(super) fn is_same(one: &RunResult, other: &RunResult) -> bool {
    fn load(group: &Publishers) -> impl PartialEq {
        let rate = (
            group.arrival,
            group.rate_per_second,
            &group.rates,
            &group.timestamps,
        );
        let timing = (group.start, group.stagger, group.stop, group.stop_stagger);
        let breaks = (group.on_for, group.off_for, &group.pauses);
        (
            rate,
            timing,
            breaks,
            group.count,
            group.messages,
            group.batches,
        )
    }
    let (one, other) = (&one.config.publishers, &other.config.publishers);
    one.iter().map(load).eq(other.iter().map(load))
}

/// The expected arrivals of a publisher group. Times are in seconds.
struct Schedule<'a> {
    group: &'a Publishers,
    /// In time order, starting at zero.
    segments: Vec<Segment>,
}

/// A period in which one publisher's rate is constant or changes linearly.
#[derive(Default)]
struct Segment {
    from: f64,
    rate: f64,
    slope: f64,
    /// Messages offered before `from`.
    before: f64,
}

impl Segment {
    fn total(&self, at: f64) -> f64 {
        let elapsed = at - self.from;
        self.before + elapsed * (self.rate + self.slope * elapsed / 2.0)
    }
}

impl<'a> Schedule<'a> {
    fn new(group: &'a Publishers) -> Self {
        let mut segments = Vec::new();
        let mut current = Segment {
            rate: group.rate_per_second.unwrap_or(0.0),
            ..Segment::default()
        };
        for change in &group.rates {
            let from = seconds(change.at);
            if change.ramp && from > current.from {
                current.slope = (change.per_second - current.rate) / (from - current.from);
            }
            let next = Segment {
                from,
                rate: change.per_second,
                slope: 0.0,
                before: current.total(from),
            };
            segments.push(std::mem::replace(&mut current, next));
        }
        segments.push(current);
        Self { group, segments }
    }

    /// Messages that the group has offered by time `at`.
    fn total(&self, at: f64) -> f64 {
        let group = self.group;
        let staggered = seconds(group.stagger) + seconds(group.stop_stagger) > 0.0;
        let samples = if staggered {
            group.count.clamp(1, MAX_SAMPLES)
        } else {
            1
        };
        let weight = f64::from(group.count) / f64::from(samples);
        let indices = (0..samples).map(|sample| ((f64::from(sample) + 0.5) * weight).floor());
        indices
            .map(|index| weight * self.publisher_total(index, at))
            .sum()
    }

    fn publisher_total(&self, index: f64, at: f64) -> f64 {
        let group = self.group;
        let start = seconds(group.start) + index * seconds(group.stagger);
        let mut active = (at.min(stop(group, index)) - start).max(0.0);
        // A publisher's schedule is suspended during its off periods.
        if let (Some(on), Some(off)) = (group.on_for.map(seconds), group.off_for.map(seconds)) {
            let cycles = (active / (on + off)).floor();
            active = cycles * on + (active - cycles * (on + off)).min(on);
        }
        let started = self
            .segments
            .partition_point(|segment| segment.from <= active);
        let total = self.segments[started.saturating_sub(1)].total(active);
        match group.batches {
            0 => total,
            batches => total.min(f64::from(batches) * f64::from(group.messages)),
        }
    }
}

/// When the group's publisher number `index` stops.
fn stop(group: &Publishers, index: f64) -> f64 {
    group.stop.map_or(f64::INFINITY, |stop| {
        seconds(stop) + index * seconds(group.stop_stagger)
    })
}

fn seconds(span: Span) -> f64 {
    span.0.as_nanos() as f64 / 1e9
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The offered rates of a five-second run with one-second buckets.
    fn offered(group: &str) -> Option<Vec<u64>> {
        let mut result = RunResult::new(crate::empty_record());
        result.config.publishers = vec![toml::from_str(group).unwrap()];
        result.totals.offered = 600;
        result.duration_ns = 5_000_000_000;
        result.series.end_ns = result.duration_ns;
        result.series.bucket_ns = 1_000_000_000;
        result.series.published = vec![0; 5];
        let (_, points) = line(&result)?;
        Some(
            points
                .iter()
                .map(|(_, rate)| rate.unwrap().round() as u64)
                .collect(),
        )
    }

    #[test]
    fn the_offered_rate_follows_the_scenario() {
        for (keys, expected) in [
            ("count = 3\nstart = '1s'\nstop = '4s'", [0, 30, 30, 30, 0]),
            (
                "count = 2\nstagger = '1s'\nstop = '3s'\nstop_stagger = '1s'",
                [10, 20, 20, 10, 0],
            ),
            ("on_for = '2s'\noff_for = '1s'", [10, 10, 0, 10, 10]),
            ("messages = 12\nbatches = 2", [10, 10, 4, 0, 0]),
        ] {
            let group = format!("arrival = 'constant'\nrate_per_second = 10\n{keys}");
            assert_eq!(offered(&group).unwrap()[1..6], expected, "{keys}");
        }
        let ramp = "arrival = 'poisson'
            rates = [{ at = '2s', per_second = 40, ramp = true }, { at = '3s', per_second = 5 }]";
        assert_eq!(offered(ramp).unwrap()[1..6], [10, 30, 40, 5, 5]);
    }

    #[test]
    fn a_replay_shows_its_mean_and_a_closed_loop_nothing() {
        assert_eq!(
            offered("arrival = 'replay'\nstart = '2s'"),
            Some(vec![200, 200])
        );
        assert_eq!(offered("arrival = 'closed'"), None);
    }
}
