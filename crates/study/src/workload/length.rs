//! How long a load runs in a study.

use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_scenario::{Arrival, Config, Publishers, Spec, WarmUp};

use super::count::{counted_end, ending_early, has_stated_count, lift_count, message_count};
use super::full_load::{imitate_expiry, make_room};
use super::rate::set_arrival;
use super::{burst_messages, has_disruptions, is_open_loop, is_permanent, is_steady, undisrupted};

/// Length of a run on real servers, unless the user or the shape of the load sets it.
const LIVE_LENGTH: Time = Time::from_secs(2);
/// Minimum length of a simulated run whose scenario has none.
const SIM_LENGTH: Time = Time::from_secs(4);
/// A longer simulation of a steady load does not change the answer.
pub(crate) const MAX_SIM_LENGTH: Time = Time::from_secs(10);
/// About as many messages as a queue near its limit needs to settle.
const SETTLING_MESSAGES: f64 = 128_000.0;
/// Opening the batches and draining the windows takes a few round trips, which is a small part of this many.
const MIN_ROUND_TRIPS: u64 = 50;
/// The upper bound of a consumer's `drain`.
const MAX_DRAIN: Time = Time::from_secs(24 * 3_600);
/// The warm-up takes two of these bursts, and leaves several to measure.
const MIN_BURSTS: f64 = 8.0;
/// However few messages the windows allow, a run lasts no longer than this many seconds.
const MAX_SETTLING_SECONDS: u64 = 60;
/// Time after the last fault for an election and the backlog that it causes.
const RECOVERY: Time = Time::from_secs(15);
/// No study offers fewer messages per second and publisher, so that no batch idles for long.
pub(crate) const MIN_PUBLISHER_RATE: f64 = 2.0;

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
    let may_shorten = is_steady(scenario) && !has_given_length(scenario);
    let warm_up = config.warm_up.known().unwrap_or(Time::ZERO);
    match (length(config), may_shorten) {
        (_, true) if longest.is_none() => set_length(config, bounded(LIVE_LENGTH)),
        (None, true) => set_length(config, bounded(sim_length(config))),
        (Some(length), true) if length > warm_up + bounded(MAX_SIM_LENGTH) => {
            set_length(config, bounded(MAX_SIM_LENGTH));
        }
        (None, _) if longest.is_some() && is_counted_to_its_faults(scenario) => {
            let groups = config.publishers.iter();
            let most = groups.filter_map(message_count).fold(0.0, f64::max);
            let latest = last_change(config) + seconds(most / MIN_PUBLISHER_RATE);
            run_until(config, latest.max(RECOVERY));
            for (group, own) in config
                .publishers
                .iter_mut()
                .zip(&scenario.config.publishers)
            {
                (group.messages, group.batches) = (own.messages, own.batches);
            }
        }
        (length, _) => {
            let margin = if has_disruptions(config) {
                RECOVERY
            } else {
                SIM_LENGTH
            };
            let settled = last_change(config).max(warm_up) + margin;
            let stated = length.max(last_counted_end(scenario));
            run_until(config, stated.map_or(settled, |end| end.max(settled)));
            keep_stated_counts(config, scenario);
        }
    }
    imitate_expiry(&mut timed);
    timed
}

/// Whether the user has stated the number of messages, and frames rather than times trigger the faults. A run of a fixed
/// length would then pass at any rate that is too low to reach them.
fn is_counted_to_its_faults(scenario: &Spec) -> bool {
    let config = &scenario.config;
    let mut disruptions = config.faults.iter().filter(|fault| !is_permanent(fault));
    let mut groups = config.publishers.iter().enumerate();
    has_disruptions(config)
        && disruptions.all(|fault| fault.start_time().is_none())
        && groups.all(|(index, group)| {
            has_stated_count(scenario, index) && message_count(group).is_some()
        })
}

/// When the last group with a rate has sent the number of messages that the user has stated.
fn last_counted_end(scenario: &Spec) -> Option<Time> {
    let groups = scenario.config.publishers.iter().enumerate();
    groups
        .filter(|(_, group)| group.rate_per_second.is_some())
        .filter_map(|(index, _)| counted_end(scenario, index).map(seconds))
        .max()
        .filter(|_| !is_steady(scenario))
}

/// Restores what the counts of `written` say about the load besides its length.
fn keep_stated_counts(timed: &mut Config, written: &Spec) {
    let ending_early = ending_early(written);
    let has_faults = has_disruptions(&written.config);
    for (index, group) in timed.publishers.iter_mut().enumerate() {
        let own = &written.config.publishers[index];
        if ending_early.contains(&index) {
            (group.messages, group.batches) = (own.messages, own.batches);
        } else if has_faults && ends_with_its_batch(own) && has_stated_count(written, index) {
            group.batches = 1;
        }
    }
}

/// Whether a publisher sends nothing more once a fault has ended its batch.
fn ends_with_its_batch(group: &Publishers) -> bool {
    group.batches == 1 && group.client.is_fast_ingest()
}

/// Whether an open loop with faults is ended by the default number of messages, which has no regard for the faults.
pub(crate) fn lacks_length(scenario: &Spec) -> bool {
    let config = &scenario.config;
    let groups = || config.publishers.iter();
    let has_default_count = groups()
        .enumerate()
        .any(|(index, group)| group.batches != 0 && !has_stated_count(scenario, index));
    has_default_count
        && has_disruptions(config)
        && is_open_loop(config)
        && groups().all(|group| group.arrival != Arrival::Replay)
}

/// The flags with which the publishers of `written` go on after a fault has ended their batch, if only those of
/// `studied` do.
pub(crate) fn restart_flags(written: &Config, studied: &Config) -> Option<String> {
    let mut flags = Vec::new();
    let groups = written.publishers.iter().zip(&studied.publishers);
    for (index, (own, group)) in groups.enumerate() {
        if ends_with_its_batch(own) && group.batches == 0 {
            let stop = group.stop?;
            flags.push(format!(
                "--set publishers.{index}.stop={stop} --set publishers.{index}.batches=0"
            ));
        }
    }
    if flags.is_empty() || !has_disruptions(written) {
        None
    } else if length(written).is_none() && flags.len() == written.publishers.len() {
        Some(format!("--duration {}", Span(length(studied)?)))
    } else {
        Some(flags.join(" "))
    }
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
    if factor > 1.0 {
        make_room(config);
    }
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
    Time::from_secs(seconds.min(MAX_SETTLING_SECONDS)).max(SIM_LENGTH)
}

/// When the last fault ends, the last client starts or the rate last changes.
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
    let probes = config.probes.iter().map(|probe| probe.start.0);
    faults
        .chain(groups)
        .chain(consumers)
        .chain(probes)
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
    if self::length(config).is_none_or(|own| own < length) {
        make_room(config);
    }
    for group in &mut config.publishers {
        group.stop = None;
    }
    run_until(config, length);
}

/// Lets every group run until its own `stop`, or else until this one.
fn run_until(config: &mut Config, stop: Time) {
    for group in &mut config.publishers {
        group.stop.get_or_insert(Span(stop));
        lift_count(group);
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
    for probe in &mut config.probes {
        probe.start = Span::default();
    }
    config.warm_up = WarmUp::default();
    make_room(config);
    set_length(config, length.max(across_zones(scenario)));
    saturated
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
