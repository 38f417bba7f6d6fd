//! Reduces a load that varies over time to a steady peak, and to each group's mean and lowest rate.
//!
//! Groups differ in their sizes, subjects and windows, so one cannot stand in for another. The peak therefore has every
//! group at its own highest rate, even if they take turns.

use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_scenario::{Arrival, MomentShare, Publishers, Slo, SloMetric, Spec, Timestamps};

use super::replay::Replay;
use crate::workload;

/// A ramp counts as this many steps.
const RAMP_STEPS: u32 = 100;
/// Of the messages that a latency objective allows to be late, this share may be sent below the lowest planned rate.
/// Without such an allowance, every ramp from zero would need a flow of 1.
const LATE_SHARE: f64 = 0.5;
/// The quantile that is assumed without a latency objective.
const DEFAULT_QUANTILE: f64 = 0.99;

/// A load at its peak, and how its groups vary below that.
pub(super) struct Schedule {
    pub(super) peak: Spec,
    pub(super) groups: Vec<Variation>,
}

/// How the load of one publisher group relates to its peak.
#[derive(Clone, Copy, Debug)]
pub(super) struct Variation {
    /// The mean rate as a share of the peak, including the time in which the group is silent.
    pub(super) duty: f64,
    /// The lowest rate at which the SLO must hold, as a share of the peak.
    pub(super) quiet: f64,
    /// Over the whole load, in bytes. The sizes at the peak of a replay differ from it.
    pub(super) mean_payload: f64,
    /// How long its schedule or recording stays above its mean rate.
    pub(super) peak_seconds: f64,
}

/// A time in which a publisher has one rate.
#[derive(Clone, Copy)]
pub(super) struct Phase {
    pub(super) seconds: f64,
    pub(super) rate: f64,
}

impl Schedule {
    /// `None` unless every group has a rate.
    pub(super) fn of(scenario: &Spec, slo: &Slo) -> Option<Self> {
        let quantiles = slo.objectives.iter().filter_map(|it| match it.metric {
            SloMetric::Latency(quantile) => Some(quantile),
            _ => None,
        });
        let quantile = quantiles.reduce(f64::max).unwrap_or(DEFAULT_QUANTILE);
        let negligible = LATE_SHARE * (1.0 - quantile);
        // `--duration` is the length of the plan's runs, and not of the load.
        let end = workload::length(&scenario.config);
        let end = end.filter(|_| !workload::has_given_length(scenario));
        let starts = scenario.config.publishers.iter().map(|it| it.start.0);
        let period = Period {
            start: starts.min()?,
            end,
        };

        let mut peak = scenario.clone();
        workload::sustain_all_groups(&mut peak);
        let mut groups = Vec::new();
        for group in &mut peak.config.publishers {
            groups.push(match Replay::of(group) {
                Some(replay) => flatten_replay(group, &replay, negligible),
                None => flatten_rates(group, period, negligible)?,
            });
            group.rates.clear();
            group.pauses.clear();
            (group.start, group.stagger, group.stop_stagger) = Default::default();
            (group.on_for, group.off_for) = (None, None);
        }
        for group in &mut peak.config.consumers {
            group.start = Span::default();
        }
        let schedule = Self { peak, groups };
        (schedule.rate(|_| 1.0) > 0.0).then_some(schedule)
    }

    /// The total messages per second, with each group at a `share` of its peak.
    pub(super) fn rate(&self, share: impl Fn(&Variation) -> f64) -> f64 {
        let groups = self.peak.config.publishers.iter().zip(&self.groups);
        groups
            .map(|(group, variation)| {
                share(variation) * (group.rate_per_second.unwrap_or(0.0) * f64::from(group.count))
            })
            .sum()
    }

    /// Moves every group's mean towards zero or towards its peak, until their total is `average`.
    pub(super) fn set_average(&mut self, average: f64) {
        let (peak, mean) = (self.rate(|_| 1.0), self.rate(|it| it.duty));
        for group in &mut self.groups {
            if average <= mean {
                group.duty *= average / mean;
            } else {
                group.duty += (1.0 - group.duty) * (average - mean) / (peak - mean);
            }
            group.quiet = group.quiet.min(average / peak);
        }
    }
}

/// From the first group's start to the last one's stop, if there is one.
#[derive(Clone, Copy)]
struct Period {
    start: Time,
    end: Option<Time>,
}

fn flatten_replay(group: &mut Publishers, replay: &Replay, negligible: f64) -> Variation {
    let (peak, mean) = (replay.peak_rate(), replay.mean_rate());
    let lowest = lowest_rate(replay.phases(), negligible).map_or(mean, |rate| rate.min(mean));
    (group.moments, group.timestamps) = (None, None);
    group.arrival = Arrival::Poisson;
    group.rate_per_second = Some(peak);
    if let Some(payload) = replay.peak_payload() {
        group.payload = payload;
    }
    Variation {
        duty: mean / peak,
        quiet: lowest / peak,
        peak_seconds: seconds_above(&replay.phases(), mean),
        mean_payload: replay
            .mean_payload()
            .unwrap_or_else(|| workload::mean_payload(group)),
    }
}

fn flatten_rates(group: &mut Publishers, period: Period, negligible: f64) -> Option<Variation> {
    let rates = group.rates.iter().map(|change| change.per_second);
    let peak = rates.chain(group.rate_per_second).reduce(f64::max)?;
    let (mean, phases) = if let Some(end) = period.end {
        let stop = group.stop.map_or(end, |stop| stop.0).max(group.start.0);
        let phases = phases(group, stop.since(group.start.0).as_secs_f64());
        let messages: f64 = phases.iter().map(|it| it.seconds * it.rate).sum();
        (messages / end.since(period.start).as_secs_f64(), phases)
    } else {
        // Nothing says how long the last rate lasts. It gets as long as all earlier ones for the lowest rate, and
        // storage assumes the peak.
        let last = group.rates.last().map_or(0.0, |it| it.at.0.as_secs_f64());
        let active = on_and_off(group).map_or(1.0, |(on, off)| on / (on + off));
        (active * peak, phases(group, 2.0 * last))
    };
    let share = |rate: f64| {
        if rate > 0.0 && rate < peak * (1.0 - 1e-9) {
            rate / peak
        } else {
            1.0
        }
    };
    let peak_seconds = match on_and_off(group) {
        Some((on, _)) if group.rates.is_empty() => on,
        _ => seconds_above(&phases, mean),
    };
    group.rate_per_second = Some(peak);
    Some(Variation {
        peak_seconds,
        duty: share(mean),
        quiet: lowest_rate(phases, negligible).map_or(1.0, share),
        mean_payload: workload::mean_payload(group),
    })
}

fn seconds_above(phases: &[Phase], mean: f64) -> f64 {
    let above = phases
        .iter()
        .filter(|phase| phase.rate > mean * (1.0 + 1e-9));
    above.map(|phase| phase.seconds).sum()
}

/// The lengths of the group's active and inactive periods, in seconds.
fn on_and_off(group: &Publishers) -> Option<(f64, f64)> {
    Some((
        group.on_for?.0.as_secs_f64(),
        group.off_for?.0.as_secs_f64(),
    ))
}

/// The first `length` seconds of a publisher, without its inactive periods.
fn phases(group: &Publishers, length: f64) -> Vec<Phase> {
    let active_until = |at: f64| {
        let at = at.min(length);
        on_and_off(group).map_or(at, |(on, off)| {
            (at / (on + off)).floor() * on + (at % (on + off)).min(on)
        })
    };
    let phase = |from: f64, to: f64, rate: f64| Phase {
        seconds: active_until(to) - active_until(from),
        rate,
    };
    let mut phases = Vec::new();
    let (mut since, mut rate) = (0.0, group.rate_per_second.unwrap_or(0.0));
    for change in &group.rates {
        let at = change.at.0.as_secs_f64();
        if change.ramp {
            let steps = f64::from(RAMP_STEPS);
            let time = |step: f64| since + (at - since) * step / steps;
            phases.extend((0..RAMP_STEPS).map(f64::from).map(|step| {
                let midway = rate + (change.per_second - rate) * (step + 0.5) / steps;
                phase(time(step), time(step + 1.0), midway)
            }));
        } else {
            phases.push(phase(since, at, rate));
        }
        (since, rate) = (at, change.per_second);
    }
    phases.push(phase(since, length, rate));
    phases
}

/// The rate below which only a `negligible` share of the messages is sent.
fn lowest_rate(mut phases: Vec<Phase>, negligible: f64) -> Option<f64> {
    phases.sort_by(|a, b| a.rate.total_cmp(&b.rate));
    let total: f64 = phases.iter().map(|it| it.seconds * it.rate).sum();
    let mut messages = 0.0;
    for phase in phases {
        messages += phase.seconds * phase.rate;
        if messages > negligible * total {
            return Some(phase.rate);
        }
    }
    None
}

/// The longest time in which the group's schedule or recording has no message while a batch is open, in seconds.
pub(super) fn longest_lull(group: &Publishers) -> f64 {
    if let Some(moments) = &group.moments {
        let file = group.timestamps.as_ref().map(Timestamps::read);
        let is_dealt = file
            .as_ref()
            .is_some_and(|it| it.share == MomentShare::Deal);
        let turn = if is_dealt { group.count as usize } else { 1 };
        let times = &moments.ns;
        let period = file.and_then(|it| it.repeat_every);
        let next_round = period
            .iter()
            .flat_map(|period| times.iter().map(|at| at + period.0.as_nanos()));
        let later = times.iter().copied().chain(next_round).skip(turn);
        let gaps = times.iter().zip(later).map(|(at, next)| next - at);
        return Time::from_nanos(gaps.max().unwrap_or(0)).as_secs_f64();
    }
    let (mut longest, mut lull) = (0.0_f64, 0.0);
    for pair in group.rates.windows(2) {
        let (from, to) = (&pair[0], &pair[1]);
        if from.per_second > 0.0 || to.ramp && to.per_second > 0.0 {
            lull = 0.0;
        } else {
            lull += to.at.0.since(from.at.0).as_secs_f64();
            longest = longest.max(lull);
        }
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(groups: &[&str]) -> Schedule {
        let tables = groups.iter().enumerate().map(|(index, keys)| {
            format!("[[publishers]]\nname = 'g{index}'\narrival = 'poisson'\n{keys}\n")
        });
        let scenario = Spec::parse("test.toml", &tables.collect::<String>()).unwrap();
        Schedule::of(&scenario, &"p99<1s".parse().unwrap()).unwrap()
    }

    #[test]
    fn groups_that_take_turns_keep_their_peaks() {
        let load = schedule(&[
            "rate_per_second = 200\nstop = '10s'",
            "rate_per_second = 50\ncount = 2\nstart = '10s'\nstop = '40s'",
        ]);
        assert_eq!(load.rate(|_| 1.0), 300.0);
        assert_eq!(load.rate(|it| it.duty), 200.0 * 0.25 + 100.0 * 0.75);
        assert_eq!(load.rate(|it| it.quiet), 300.0);
    }

    #[test]
    fn ramp_has_a_lowest_rate_above_zero() {
        let ramp = "rates = [{ at = '0s', per_second = 0 }, { at = '10s', per_second = 1000, ramp = true }]";
        let group = schedule(&[&format!("{ramp}\nstop = '10s'")]).groups[0];
        assert!((group.duty - 0.5).abs() < 1e-9, "{group:?}");
        // 0.5 % of the messages are sent below the square root of that share of the peak.
        assert!((group.quiet - 0.005_f64.sqrt()).abs() < 0.01, "{group:?}");
    }
}
