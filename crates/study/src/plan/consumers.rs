//! Carries the consumers of a load over to the number of streams that a plan chooses.
//!
//! Unless the user fixes that number, the scenario describes the readers of one stream. When the plan splits it, a
//! client that received every message needs a consumer on every stream, and clients that share the work are divided.

use tidegate_scenario::{Config, Consumers};

use super::problem::Problem;

/// The most consumer clients that a scenario may have.
const MAX_CLIENTS: u32 = 10_000;

/// The clients of `group` in a plan with `streams` streams. Every stream has at least one.
pub(super) fn clients(problem: &Problem, group: &Consumers, streams: u32) -> u32 {
    match group.count {
        None => streams,
        Some(count) if problem.streams.is_some() => count.max(streams),
        Some(count) if group.shared == Some(true) => count.next_multiple_of(streams),
        Some(count) => count * streams,
    }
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
    (MAX_CLIENTS.saturating_sub(workers) / per_stream.max(1)).max(1)
}

/// A filter that would select other messages if the stream were split.
pub(super) fn fixed_filter(config: &Config) -> Option<&str> {
    let mut filters = config
        .consumers
        .iter()
        .filter_map(|it| it.filter.as_deref());
    filters.find(|filter| !filter.contains("{stream}") || filter.contains("{consumer}"))
}
