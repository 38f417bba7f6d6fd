//! A scenario's load: what kind it is, and its variants with another length, rate or round trip.

mod count;
mod description;
mod full_load;
mod idle;
mod late_events;
mod length;
mod rate;
mod tail;

use statrs::distribution::{ContinuousCDF as _, Normal};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_scenario::{Arrival, Config, Fault, FaultAction, PayloadSize, Publishers, Spec};

pub(crate) use self::count::{message_count, sustain_all_groups};
pub(crate) use self::description::{ACK_LATENCY, describe, latency_name};
pub(crate) use self::full_load::{FullLoad, imitate_expiry};
pub(crate) use self::idle::{ends_with_burst, longest_gap, warn_if_batches_may_expire};
pub(crate) use self::late_events::LateEvents;
pub(crate) use self::length::{
    MAX_SIM_LENGTH, MIN_PUBLISHER_RATE, ending_at, has_given_length, lacks_length, lasting, length,
    restart_flags, saturated_for, seconds, stretched, timed,
};
pub(crate) use self::rate::{at_rate, forecast, most_messages, scaled, total_rate};
pub(crate) use self::tail::warn_if_tail_unsampled;

pub(crate) fn is_open_loop(config: &Config) -> bool {
    config
        .publishers
        .iter()
        .any(|group| group.arrival != Arrival::Closed)
}

/// Whether chance can decide a run once the load has a rate: an SLO applies to random arrivals, or these are bursts.
pub(crate) fn depends_on_chance(scenario: &Spec) -> bool {
    let config = &scenario.config;
    let is_random = |group: &Publishers| group.arrival == Arrival::Poisson;
    let has_random_latency = config.expect.slo.is_some()
        && (total_rate(config).is_none() || config.publishers.iter().any(is_random));
    has_random_latency || random_burst(config) > 1.0
}

/// The most messages that arrive together at a random time.
pub(crate) fn random_burst(config: &Config) -> f64 {
    let groups = config.publishers.iter();
    let random = groups.filter(|group| group.arrival == Arrival::Poisson);
    random.map(|group| group.burst).max().map_or(1.0, f64::from)
}

/// Whether every part of the run is like any other, so that it can be shortened.
pub(crate) fn is_steady(scenario: &Spec) -> bool {
    !has_disruptions(&scenario.config) && has_steady_load(scenario)
}

pub(crate) fn has_steady_load(scenario: &Spec) -> bool {
    let config = &scenario.config;
    let is_steady = |group: &Publishers| {
        let offsets = [group.start, group.stagger, group.stop_stagger];
        offsets == [Span::default(); 3]
            && group.rates.is_empty()
            && group.pauses.is_empty()
            && group.on_for.is_none()
            && group.arrival != Arrival::Replay
            && group.stop == config.publishers[0].stop
    };
    config.publishers.iter().all(is_steady)
        && count::ending_early(scenario).is_empty()
        && config
            .probes
            .iter()
            .all(|probe| probe.start.0 == Time::ZERO)
        && config
            .consumers
            .iter()
            .all(|group| group.start.0 == Time::ZERO)
}

/// Whether the load is steady and all its messages are alike, so that closed-loop throughput bounds its rate.
pub(crate) fn is_uniform(scenario: &Spec) -> bool {
    let config = &scenario.config;
    let first = &config.publishers[0];
    let is_alike =
        |group: &Publishers| group.payload == first.payload && group.client == first.client;
    has_steady_load(scenario) && config.publishers.iter().all(is_alike)
}

/// Whether every publisher and every stream that is used has the same load, so that all saturate together.
pub(crate) fn is_balanced(config: &Config) -> bool {
    let (publishers, streams) = (config.publisher_count(), u64::from(config.stream.count));
    let rate = config.publishers[0].rate_per_second;
    let mut groups = config.publishers.iter();
    groups.all(|group| group.rate_per_second == rate)
        && (publishers < streams || publishers.is_multiple_of(streams))
}

/// Whether the scenario has faults other than a permanently slow or narrow link or disk.
pub(crate) fn has_disruptions(config: &Config) -> bool {
    !config.faults.iter().all(is_permanent)
}

fn is_permanent(fault: &Fault) -> bool {
    let degrades = fault.delay.is_some() || fault.bandwidth.is_some();
    degrades && fault.start_time() == Some(Span::default()) && fault.until.is_none()
}

/// The messages of one burst of every publisher that sends bursts.
pub(crate) fn burst_messages(config: &Config) -> u64 {
    let bursty = config.publishers.iter().filter(|group| group.burst > 1);
    bursty
        .map(|group| u64::from(group.count) * u64::from(group.burst))
        .sum()
}

pub(crate) fn undisrupted(scenario: &Spec) -> Spec {
    let mut undisrupted = scenario.clone();
    undisrupted.config.faults.retain(is_permanent);
    undisrupted
}

/// The configured round trip between publishers and servers. On real servers, only what a proxy adds.
pub(crate) fn round_trip(config: &Config, live: bool) -> Time {
    let network = (!live).then(|| config.network.clone().unwrap_or_default().latency);
    let slow = config.faults.iter().filter(|fault| {
        fault.action == FaultAction::Slow && fault.publisher.is_none() && is_permanent(fault)
    });
    let one_way = slow.filter_map(|fault| fault.delay).chain(network);
    Time::from_nanos(2 * one_way.map(|delay| delay.0.as_nanos()).sum::<u64>())
}

/// The scenario with a round trip that is longer by `extra`. Local servers get it from their proxy.
pub(crate) fn with_longer_round_trip(scenario: &Spec, extra: Time, live: bool) -> Spec {
    let mut longer = scenario.clone();
    let (config, one_way) = (&mut longer.config, Time::from_nanos(extra.as_nanos() / 2));
    if live {
        config.faults.push(Fault {
            from: Some(Span::default()),
            delay: Some(Span(one_way)),
            ..Fault::new(FaultAction::Slow)
        });
    } else {
        config.network.get_or_insert_default().latency.0 += one_way;
    }
    longer
}

pub(crate) fn mean_payload(group: &Publishers) -> f64 {
    payload_moment(group, 1)
}

pub(crate) fn payload_variance(group: &Publishers) -> f64 {
    (payload_moment(group, 2) - mean_payload(group).powi(2)).max(0.0)
}

/// The mean of the payload's size to this power.
fn payload_moment(group: &Publishers, power: i32) -> f64 {
    match &group.payload {
        PayloadSize::Fixed(size) => (size.0 as f64).powi(power),
        PayloadSize::Range(range) => {
            let [min, max] = [range.min.0 as f64, range.max.0 as f64];
            let terms = (0..=power).map(|term| min.powi(term) * max.powi(power - term));
            terms.sum::<f64>() / f64::from(power + 1)
        }
        PayloadSize::Spread(spread) => {
            let normal = Normal::standard();
            let median = spread.median.0 as f64;
            let sigma = ((spread.p99.0 as f64 / median).ln() / normal.inverse_cdf(0.99)).max(1e-9);
            // Samples outside the bounds are clamped.
            let bounds = [spread.min, group.largest_payload()].map(|bound| bound.0.max(1) as f64);
            let [low, high] = bounds.map(|bound| (bound / median).ln() / sigma);
            let shift = f64::from(power) * sigma;
            let inside = normal.cdf(high - shift) - normal.cdf(low - shift);
            bounds[0].powi(power) * normal.cdf(low)
                + median.powi(power) * (shift * shift / 2.0).exp() * inside
                + bounds[1].powi(power) * normal.sf(high)
        }
        PayloadSize::Weighted(sizes) => {
            let total: f64 = sizes
                .iter()
                .map(|one| (one.size.0 as f64).powi(power) * f64::from(one.weight))
                .sum();
            total / sizes.iter().map(|one| f64::from(one.weight)).sum::<f64>()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: &str = "[[publishers]]\narrival = 'constant'\nrate_per_second = 100\n";

    fn prepared(text: &str) -> Config {
        timed(&Spec::parse("test.toml", text).unwrap(), Some(Time::NEVER)).config
    }

    #[test]
    fn groups_that_take_turns_all_run_and_do_not_add_up() {
        let config = prepared(&format!(
            "{GROUP}stop = '1s'\n{GROUP}name = 'late'\ncount = 2\nstart = '5s'"
        ));
        assert_eq!(total_rate(&config), Some(200.0));
        assert_eq!(length(&config), Some(Time::from_secs(9)));
    }

    #[test]
    fn lognormal_mean_exceeds_median() {
        let mean = |sizes: &str| {
            let config = prepared(&format!("{GROUP}payload = {{ {sizes} }}"));
            mean_payload(&config.publishers[0]).round()
        };
        // sigma = ln(10) / 2.326, and the mean is exp(sigma^2 / 2) times the median.
        assert_eq!(mean("median = '1000B', p99 = '10kB'"), 1_632.0);
        assert_eq!(mean("median = '1000B', p99 = '1000B'"), 1_000.0);
    }

    #[test]
    fn a_run_covers_its_warm_up_round_trips_and_bursts() {
        for (before, after, seconds) in [
            ("warm_up = '30s'", "stop = '5m'", 40),
            (
                "network = { latency = '1s', route_latency = '0s' }",
                "",
                100,
            ),
            ("", "burst = 1001", 80),
        ] {
            assert_eq!(
                length(&prepared(&format!("{before}\n{GROUP}{after}"))),
                Some(Time::from_secs(seconds))
            );
        }
    }
}
