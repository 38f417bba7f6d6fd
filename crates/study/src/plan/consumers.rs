//! Carries the consumers of a load over to the number of streams that a plan chooses.
//!
//! Unless the user fixes that number, the scenario describes the readers of one stream. When the plan splits it, a
//! client that received every message needs a consumer on every stream, and clients that share the work are divided.
//! Clients with a `processing_time` are never multiplied, since that would multiply the messages that they can process.

use tidegate_core::machine::Time;
use tidegate_model::nats::subject;
use tidegate_scenario::{AckPolicy, Config, Consumers};

use super::problem::Problem;

/// The most consumer clients that a scenario may have.
const MAX_CLIENTS: u32 = 10_000;

/// The clients of `group` in a plan with `streams` streams. Every stream has at least one.
pub(super) fn clients(problem: &Problem, group: &Consumers, streams: u32) -> u32 {
    match group.count {
        None => streams,
        Some(count) if problem.streams.is_some() || takes_time(group) => count.max(streams),
        Some(count) if group.shared == Some(true) => count.next_multiple_of(streams),
        Some(count) => count * streams,
    }
}

fn takes_time(group: &Consumers) -> bool {
    group.processing_time.0 > Time::ZERO
}

/// The most clients that one of the streams has.
pub(super) fn per_stream(problem: &Problem, streams: u32) -> u32 {
    let groups = problem.scenario.config.consumers.iter();
    groups
        .map(|group| clients(problem, group, streams).div_ceil(streams))
        .sum()
}

/// The most consumers that the server holds for one of the streams. Clients that share one count once.
pub(super) fn on_server(problem: &Problem, streams: u32) -> u32 {
    let groups = problem.scenario.config.consumers.iter();
    groups
        .map(|group| {
            if has_one_consumer(group) {
                1
            } else {
                clients(problem, group, streams).div_ceil(streams)
            }
        })
        .sum()
}

/// Whether all of the group's clients on a stream pull from the same consumer.
pub(super) fn has_one_consumer(group: &Consumers) -> bool {
    let has_own_filters = group.filter.iter().any(|it| it.contains("{consumer}"));
    group.shared == Some(true) && !has_own_filters
}

/// The overrides that give a scenario those clients.
pub(super) fn overrides(problem: &Problem, streams: u32) -> Vec<String> {
    let groups = problem.scenario.config.consumers.iter().enumerate();
    groups
        .filter(|(_, group)| group.count.is_some())
        .map(|(index, group)| {
            format!(
                "consumers.{index}.count={}",
                clients(problem, group, streams)
            )
        })
        .collect()
}

/// The most streams whose clients a scenario can hold.
pub(super) fn most_streams(config: &Config) -> u32 {
    let (mut per_stream, mut workers) = (0, 0);
    for group in &config.consumers {
        if group.shared == Some(true) {
            per_stream += 1;
            workers += group.clients(1);
        } else {
            per_stream += group.clients(1);
        }
    }
    let most = (MAX_CLIENTS.saturating_sub(workers) / per_stream.max(1)).max(1);
    let slow = config.consumers.iter().filter(|group| takes_time(group));
    slow.map(|group| group.clients(1)).fold(most, u32::min)
}

/// A group whose clients each spend time on every message, so that each must stay one client.
pub(super) fn slow_reader(config: &Config) -> Option<&Consumers> {
    let mut groups = config.consumers.iter();
    groups.find(|group| takes_time(group) && group.shared != Some(true))
}

/// Why a work queue would refuse the consumers, if it would.
pub(super) fn work_queue_conflict(config: &Config) -> Option<String> {
    let streams = config.stream.count;
    let mut filters: Vec<(u32, String)> = Vec::new();
    for (index, group) in config.consumers.iter().enumerate() {
        if group.ack_policy != AckPolicy::Explicit {
            return Some(format!(
                "consumers[{index}].ack_policy: a work queue needs \"explicit\""
            ));
        }
        let consumers = if has_one_consumer(group) {
            streams
        } else {
            group.clients(streams)
        };
        for client in 0..consumers {
            let stream = client % streams;
            let filter = group.filter_of(client, streams);
            let filter = filter.unwrap_or_else(|| ">".to_owned());
            let overlaps = |(other_stream, other): &(u32, String)| {
                *other_stream == stream && subject::overlap(other, &filter)
            };
            if filters.iter().any(overlaps) {
                return Some(format!(
                    "consumers[{index}]: a work queue allows one consumer per subject; set shared = true in a single \
                     group, or distinct filters"
                ));
            }
            filters.push((stream, filter));
        }
    }
    None
}

/// A filter that would select other messages if the stream were split.
pub(super) fn fixed_filter(config: &Config) -> Option<&str> {
    let mut filters = config
        .consumers
        .iter()
        .filter_map(|it| it.filter.as_deref());
    filters.find(|filter| !filter.contains("{stream}") || filter.contains("{consumer}"))
}
