//! The rate of a load, and its variants at other rates.

use tidegate_core::machine::Time;
use tidegate_scenario::{Arrival, Config, Publishers, Spec, Timestamps, TimestampsFile};

use super::mean_payload;
use crate::Forecast;

/// For a forecast, load without a rate is assumed to reach the lower of these, in messages and in bytes per second.
pub(super) const ASSUMED_RATE: f64 = 1e5;
const ASSUMED_BYTE_RATE: f64 = 5e8;

pub(super) fn set_arrival(group: &mut Publishers, arrival: Arrival, rate: Option<f64>) {
    group.arrival = arrival;
    group.rate_per_second = rate;
    group.rates.clear();
    (group.burst, group.burst_rate_per_second) = (1, None);
    (group.timestamps, group.moments) = (None, None);
}

/// The peak rate of a whole group, if it has a rate.
fn group_rate(group: &Publishers) -> Option<f64> {
    let rates = group
        .rates
        .iter()
        .map(|change| change.per_second)
        .chain(group.rate_per_second);
    Some(rates.reduce(f64::max)? * f64::from(group.count))
}

/// The rate of a whole group at `at`, ignoring staggered starts.
fn rate_at(group: &Publishers, at: Time) -> f64 {
    if at < group.start.0 || group.stop.is_some_and(|stop| at >= stop.0) {
        return 0.0;
    }
    let at = at.since(group.start.0);
    let (mut since, mut rate) = (Time::ZERO, group.rate_per_second.unwrap_or(0.0));
    for change in &group.rates {
        if change.at.0 > at {
            if change.ramp {
                rate += (change.per_second - rate) * at.since(since).as_secs_f64()
                    / change.at.0.since(since).as_secs_f64();
            }
            break;
        }
        (since, rate) = (change.at.0, change.per_second);
    }
    rate * f64::from(group.count)
}

/// The highest rate that the groups offer together, if every group has a rate.
pub(crate) fn total_rate(config: &Config) -> Option<f64> {
    let groups = || config.publishers.iter();
    let changes = groups().flat_map(|group| {
        let rates = group.rates.iter().map(|change| group.start.0 + change.at.0);
        rates
            .chain([group.start.0])
            .chain(group.stop.map(|stop| stop.0))
    });
    let around = changes.flat_map(|at| [at, Time::from_nanos(at.as_nanos().saturating_sub(1))]);
    let peak = around
        .map(|at| groups().map(|group| rate_at(group, at)).sum())
        .fold(0.0, f64::max);
    (peak > 0.0 && groups().all(|group| group_rate(group).is_some())).then_some(peak)
}

/// A bound on the messages that a run measures, if every group has a rate, an end and no bursts.
pub(crate) fn most_messages(config: &Config) -> Option<f64> {
    /// Poisson arrivals exceed their mean by this many standard deviations in one run of a billion.
    const DEVIATIONS: f64 = 6.0;
    let warm_up = config.warm_up.known()?;
    let messages = config.publishers.iter().map(|group| {
        let seconds = group.stop?.0.since(warm_up).as_secs_f64();
        let is_even = group.burst == 1 && group.stop_stagger.0 == Time::ZERO;
        Some(group_rate(group).filter(|_| is_even)? * seconds + f64::from(group.count))
    });
    let mean: f64 = messages.sum::<Option<f64>>()?;
    Some(mean + DEVIATIONS * mean.sqrt())
}

/// The scenario with its open-loop groups `factor` times as fast.
pub(crate) fn scaled(scenario: &Spec, factor: f64) -> Spec {
    let mut scaled = scenario.clone();
    for group in &mut scaled.config.publishers {
        let changes = group.rates.iter_mut().map(|change| &mut change.per_second);
        for rate in changes
            .chain(&mut group.rate_per_second)
            .chain(&mut group.burst_rate_per_second)
        {
            *rate *= factor;
        }
        if let Some(Timestamps::Read(TimestampsFile {
            repeat_every: Some(period),
            ..
        })) = &mut group.timestamps
        {
            period.0 = Time::from_nanos((period.0.as_nanos() as f64 / factor).ceil() as u64);
        }
        group.moments = group
            .moments
            .as_ref()
            .map(|moments| moments.sped_up(factor));
    }
    scaled
}

/// The scenario at a total offered rate. Unless every group has a rate to scale, all publishers get equal
/// shares as Poisson arrivals.
pub(crate) fn at_rate(scenario: &Spec, total: f64) -> Spec {
    if let Some(written) = total_rate(&scenario.config) {
        return scaled(scenario, total / written);
    }
    let mut open = scenario.clone();
    let share = total / scenario.config.publisher_count() as f64;
    for group in &mut open.config.publishers {
        set_arrival(group, Arrival::Poisson, Some(share));
    }
    open
}

/// The cost of one run.
pub(crate) fn forecast(config: &Config) -> Forecast {
    let mut forecast = Forecast {
        runs: 1,
        ..Forecast::default()
    };
    for group in &config.publishers {
        let (count, payload) = (f64::from(group.count), mean_payload(group));
        let rate = group_rate(group).unwrap_or_else(|| {
            *forecast
                .assumed_rate
                .insert((ASSUMED_BYTE_RATE / payload).min(ASSUMED_RATE))
                * count
                / config.publisher_count() as f64
        });
        let messages = match group.batches {
            0 => f64::INFINITY,
            batches => count * f64::from(batches) * f64::from(group.messages),
        };
        let seconds =
            (messages / rate).min(group.stop.unwrap_or(config.time_limit).0.as_secs_f64());
        forecast.seconds = forecast.seconds.max(seconds);
        forecast.bytes += seconds * rate * payload;
    }
    forecast
}
