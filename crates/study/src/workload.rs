//! Variants of a scenario's load: another length, another rate, or as fast as possible.

use statrs::distribution::{ContinuousCDF as _, Normal};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_report::{World, describe_workload, stored_config};
use tidegate_scenario::{
    Arrival, Config, Fault, FaultAction, PayloadSize, Publishers, Spec, Timestamps, TimestampsFile,
    WarmUp,
};

use crate::Forecast;
use crate::document::rate;

pub(crate) const ACK_LATENCY: &str = "ack latency";
/// Length of a run on real servers, unless the user or the shape of the load sets it.
const LIVE_LENGTH: Time = Time::from_secs(2);
/// Minimum length of a simulated run whose scenario has none.
const SIM_LENGTH: Time = Time::from_secs(4);
/// A longer simulation of a steady load does not change the answer.
pub(crate) const MAX_SIM_LENGTH: Time = Time::from_secs(10);
const SETTLING_MESSAGES: f64 = 128_000.0;
const MIN_ROUND_TRIPS: u64 = 50;
/// The upper bound of a consumer's `drain`.
const MAX_DRAIN: Time = Time::from_secs(24 * 3_600);
const MIN_BURSTS: f64 = 8.0;
/// Time after the last fault for an election and the backlog that it causes.
const RECOVERY: Time = Time::from_secs(15);

pub(crate) fn is_open_loop(config: &Config) -> bool {
    config
        .publishers
        .iter()
        .any(|group| group.arrival != Arrival::Closed)
}

pub(crate) fn latency_name(config: &Config) -> &'static str {
    if is_open_loop(config) {
        "response time"
    } else {
        ACK_LATENCY
    }
}

/// Whether every part of the run is like any other, so that it can be shortened.
pub(crate) fn is_steady(config: &Config) -> bool {
    !has_disruptions(config) && has_steady_load(config)
}

pub(crate) fn has_steady_load(config: &Config) -> bool {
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
        && config
            .consumers
            .iter()
            .all(|group| group.start.0 == Time::ZERO)
}

/// Whether the load is steady and all its messages are alike, so that closed-loop throughput bounds its rate.
pub(crate) fn is_uniform(config: &Config) -> bool {
    let first = &config.publishers[0];
    let is_alike =
        |group: &Publishers| group.payload == first.payload && group.client == first.client;
    has_steady_load(config) && config.publishers.iter().all(is_alike)
}

/// Whether the scenario has faults other than a permanently slow or narrow link or disk.
pub(crate) fn has_disruptions(config: &Config) -> bool {
    !config.faults.iter().all(is_permanent)
}

fn is_permanent(fault: &Fault) -> bool {
    let degrades = fault.delay.is_some() || fault.bandwidth.is_some();
    degrades && fault.start_time() == Some(Span::default()) && fault.until.is_none()
}

/// When the last group stops, if any has a `stop`.
pub(crate) fn length(config: &Config) -> Option<Time> {
    config
        .publishers
        .iter()
        .filter_map(|group| Some(group.stop?.0))
        .max()
}

/// The scenario with a length in time rather than in messages, short enough to be run dozens of times. `longest`
/// bounds the length that is chosen for a simulation, and is `None` for real servers.
pub(crate) fn timed(scenario: &Spec, longest: Option<Time>) -> Spec {
    let mut timed = scenario.clone();
    let config = &mut timed.config;
    let shortest = across_zones(scenario);
    let bounded = |length: Time| length.min(longest.unwrap_or(length)).max(shortest);
    let may_shorten = is_steady(config) && !has_given_length(scenario);
    let warm_up = config.warm_up.known().unwrap_or(Time::ZERO);
    match (length(config), may_shorten) {
        (_, true) if longest.is_none() => set_length(config, bounded(LIVE_LENGTH)),
        (None, true) => set_length(config, bounded(sim_length(config))),
        (Some(length), true) if length > warm_up + bounded(MAX_SIM_LENGTH) => {
            set_length(config, bounded(MAX_SIM_LENGTH));
        }
        (length, _) => {
            let margin = if has_disruptions(config) {
                RECOVERY
            } else {
                SIM_LENGTH
            };
            let settled = last_change(config).max(warm_up) + margin;
            run_until(config, length.map_or(settled, |length| length.max(settled)));
        }
    }
    timed
}

/// A steady load that runs for `length`, or as much longer as its round trips and bursts need.
pub(crate) fn lasting(scenario: &Spec, length: Time) -> Spec {
    let mut lasting = scenario.clone();
    set_length(&mut lasting.config, length.max(across_zones(scenario)));
    lasting
}

/// Whether an override such as `--duration` sets the length of the run.
pub(crate) fn has_given_length(scenario: &Spec) -> bool {
    scenario.is_overridden("publishers.*.stop")
}

/// Whole milliseconds, which keeps the lengths in a report readable.
pub(crate) fn seconds(seconds: f64) -> Time {
    Time::from_millis((seconds.min(1e6) * 1e3).round() as u64)
}

/// The length that covers enough round trips between a cluster's nodes.
fn across_zones(scenario: &Spec) -> Time {
    let round_trip = scenario
        .config
        .cluster
        .as_ref()
        .map_or(Time::ZERO, |cluster| match cluster.zones {
            1 => cluster.rtt.0,
            _ => cluster.zone_rtt.0.max(cluster.rtt.0),
        });
    Time::from_nanos(MIN_ROUND_TRIPS * round_trip.as_nanos())
}

/// A steady load that lasts `factor` times as long, after the same warm-up.
pub(crate) fn stretched(scenario: &Spec, factor: f64) -> Spec {
    let mut stretched = scenario.clone();
    let config = &mut stretched.config;
    let stretch =
        |span: &mut Span| span.0 = Time::from_nanos((span.0.as_nanos() as f64 * factor) as u64);
    stretch(&mut config.time_limit);
    for group in &mut config.publishers {
        group.stop.iter_mut().for_each(stretch);
        let count = if group.batches == 1 && !group.client.is_atomic() {
            &mut group.messages
        } else {
            &mut group.batches
        };
        *count = (f64::from(*count) * factor).ceil() as u32;
    }
    stretched
}

/// Near its limit a queue needs many messages to settle, so a load whose windows allow few per second runs longer.
fn sim_length(config: &Config) -> Time {
    let window = |group: &Publishers| {
        f64::from(group.count) * f64::from(group.flow) * f64::from(group.outstanding_acks)
    };
    let in_flight: f64 = config.publishers.iter().map(window).sum();
    let round_trip = 2.0
        * config
            .network
            .clone()
            .unwrap_or_default()
            .latency
            .0
            .as_secs_f64();
    let seconds = (SETTLING_MESSAGES / in_flight * round_trip) as u64;
    Time::from_secs(seconds.min(60)).max(SIM_LENGTH)
}

/// When the last fault ends, the last publisher starts or the rate last changes.
fn last_change(config: &Config) -> Time {
    let faults = config
        .faults
        .iter()
        .filter_map(|fault| Some(fault.until.or(fault.from)?.0));
    let groups = config.publishers.iter().map(|group| {
        let stagger = Time::from_nanos(
            group
                .stagger
                .0
                .as_nanos()
                .saturating_mul(group.count.into()),
        );
        group.start.0 + stagger + group.rates.last().map_or(Time::ZERO, |change| change.at.0)
    });
    let consumers = config.consumers.iter().map(|group| group.start.0);
    faults
        .chain(groups)
        .chain(consumers)
        .max()
        .unwrap_or(Time::ZERO)
}

/// Runs for `length`, or longer if that is too few round trips or bursts to measure. Unless the scenario has
/// its own warm-up, the first quarter is one: batches open, and the granted flow ramps up.
fn set_length(config: &mut Config, length: Time) {
    let network = config
        .network
        .iter()
        .map(|network| network.latency.0 + network.route_latency.0);
    let delays = config
        .faults
        .iter()
        .filter_map(|fault| Some(fault.delay?.0));
    let round_trip = 2 * network.chain(delays).map(Time::as_nanos).sum::<u64>();
    let periods = config
        .publishers
        .iter()
        .filter_map(|group| Some(f64::from(group.burst - 1) / group.rate_per_second? * 1e9));
    let bursts = (MIN_BURSTS * periods.fold(0.0, f64::max)) as u64;
    let mut length = length.max(Time::from_nanos(bursts.max(MIN_ROUND_TRIPS * round_trip)));
    match config.warm_up.known() {
        Some(warm_up) if warm_up > Time::ZERO => length += warm_up,
        _ => config.warm_up = WarmUp::Known(Span(Time::from_nanos(length.as_nanos() / 4))),
    }
    for group in &mut config.publishers {
        group.stop = None;
    }
    run_until(config, length);
}

/// The messages of one burst of every publisher that sends bursts.
pub(crate) fn burst_messages(config: &Config) -> u64 {
    let bursty = config.publishers.iter().filter(|group| group.burst > 1);
    bursty
        .map(|group| u64::from(group.count) * u64::from(group.burst))
        .sum()
}

/// Lets every group run until its own `stop`, or else until this one.
fn run_until(config: &mut Config, stop: Time) {
    for group in &mut config.publishers {
        group.stop.get_or_insert(Span(stop));
        // With one batch, `messages` was the length of the run. Otherwise it is the batch size.
        if group.batches == 1 && !group.client.is_atomic() {
            group.messages = u32::MAX;
        }
        group.batches = 0;
    }
    // Consumers that need longer have already failed to keep up.
    let burst = burst_messages(config) as f64;
    for group in &mut config.consumers {
        // The last burst is a backlog even for those that do.
        let work = seconds((1.0 + burst) * group.processing_time.0.as_secs_f64());
        let enough = Span((Time::from_secs(1) + work).min(MAX_DRAIN));
        group.drain = if burst > 0.0 {
            enough
        } else {
            group.drain.min(enough)
        };
    }
    config.time_limit = config.time_limit.max(Span(stop + Time::from_secs(60)));
}

/// All publishers at once and as fast as acks allow, without disruptions.
pub(crate) fn saturated_for(scenario: &Spec, length: Time) -> Spec {
    let mut saturated = undisrupted(scenario);
    let config = &mut saturated.config;
    for group in &mut config.publishers {
        set_arrival(group, Arrival::Closed, None);
        (group.start, group.stagger, group.stop_stagger) = Default::default();
        (group.on_for, group.off_for) = (None, None);
    }
    for group in &mut config.consumers {
        group.start = Span::default();
    }
    config.warm_up = WarmUp::default();
    set_length(config, length.max(across_zones(scenario)));
    saturated
}

pub(crate) fn undisrupted(scenario: &Spec) -> Spec {
    let mut undisrupted = scenario.clone();
    undisrupted.config.faults.retain(is_permanent);
    undisrupted
}

/// The scenario with all its groups publishing until `stop`, and no warm-up.
pub(crate) fn ending_at(scenario: &Spec, stop: Time) -> Spec {
    let mut ending = scenario.clone();
    let config = &mut ending.config;
    config.warm_up = WarmUp::default();
    for group in &mut config.publishers {
        (group.start, group.stagger, group.stop_stagger) = Default::default();
        group.stop = None;
    }
    run_until(config, stop);
    ending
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

fn set_arrival(group: &mut Publishers, arrival: Arrival, rate: Option<f64>) {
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

pub(crate) fn mean_payload(group: &Publishers) -> f64 {
    match &group.payload {
        PayloadSize::Fixed(size) => size.0 as f64,
        PayloadSize::Range(range) => f64::midpoint(range.min.0 as f64, range.max.0 as f64),
        PayloadSize::Spread(spread) => {
            let normal = Normal::standard();
            let median = spread.median.0 as f64;
            let sigma = ((spread.p99.0 as f64 / median).ln() / normal.inverse_cdf(0.99)).max(1e-9);
            // Samples outside the bounds are clamped.
            let bounds = [spread.min, group.largest_payload()].map(|bound| bound.0.max(1) as f64);
            let [low, high] = bounds.map(|bound| (bound / median).ln() / sigma);
            let inside = normal.cdf(high - sigma) - normal.cdf(low - sigma);
            bounds[0] * normal.cdf(low)
                + median * (sigma * sigma / 2.0).exp() * inside
                + bounds[1] * normal.sf(high)
        }
        PayloadSize::Weighted(sizes) => {
            let bytes: f64 = sizes
                .iter()
                .map(|one| one.size.0 as f64 * f64::from(one.weight))
                .sum();
            bytes / sizes.iter().map(|one| f64::from(one.weight)).sum::<f64>()
        }
    }
}

/// The cost of one run. Load without a rate is assumed to reach 100,000 messages or 500 MB per second.
pub(crate) fn forecast(config: &Config) -> Forecast {
    let mut forecast = Forecast {
        runs: 1,
        ..Forecast::default()
    };
    for group in &config.publishers {
        let (count, payload) = (f64::from(group.count), mean_payload(group));
        let rate = group_rate(group).unwrap_or_else(|| {
            *forecast.assumed_rate.insert((5e8 / payload).min(1e5)) * count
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

/// `40 publishers, 2KiB, R3, 8 ms round trip, 40k msg/s offered`.
/// Only what all `variants` have in common is named.
pub(crate) fn describe<'a>(world: World, variants: impl IntoIterator<Item = &'a Spec>) -> String {
    let each = variants
        .into_iter()
        .map(|scenario| traits(&stored_config(world, &scenario.config)));
    let common = each.reduce(|mut common, other| {
        common.retain(|part| other.contains(part));
        common
    });
    common.unwrap_or_default().join(", ")
}

fn traits(config: &Config) -> Vec<String> {
    let mut parts = describe_workload(config);
    parts.extend(total_rate(config).map(|total| format!("{} offered", rate(total))));
    if has_disruptions(config) {
        parts.push("with faults".to_owned());
    }
    parts
}

/// How long each run lasts, for the notes of a report.
pub(crate) fn describe_length(config: &Config) -> Option<String> {
    let warm_up = config
        .warm_up
        .known()
        .filter(|warm_up| *warm_up > Time::ZERO);
    let warm_up = warm_up.map(|warm_up| format!(", including {} of warm-up", Span(warm_up)));
    let without = match config.warm_up.known() {
        Some(_) => ", and its slow start is measured unless you add --set warm_up=TIME",
        None => "",
    };
    Some(format!(
        "Each run lasts up to {}{}; --duration changes the length.",
        Span(length(config)?),
        warm_up.as_deref().unwrap_or(without)
    ))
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
