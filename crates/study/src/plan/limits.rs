//! The limits of servers and streams that the simulator does not enforce, or that a short run may not reach.

use serde_json::Value;
use tidegate_scenario::StreamSettings;

use super::checks::Shortfall;
use super::consumers;
use super::problem::Problem;

/// `JSDefaultMaxConsumersPerStream`, from nats-server 2.15.0.
const DEFAULT_MAX_CONSUMERS: u32 = 1_000;
/// The pull requests that may wait at one consumer, unless it sets `max_waiting`.
pub(super) const DEFAULT_MAX_WAITING: u32 = 512;

/// Fails if the user's own stream settings would refuse the load's consumers or messages.
pub(super) fn check(problem: &Problem, streams: u32) -> Option<Shortfall> {
    check_consumers(problem, streams)
        .or_else(|| check_ack_pending(problem))
        .or_else(|| check_message_size(problem))
}

/// The server's `default_max_consumers`, if the plan has to raise it.
pub(super) fn raised_max_consumers(problem: &Problem, streams: u32) -> Option<u32> {
    let server = problem.scenario.config.server.clone().unwrap_or_default();
    let is_older = server.version.to_string().starts_with("2.14.");
    // Older servers have no such limit and refuse the option, and a stream's own limit replaces it.
    if is_older || max_consumers(&problem.stream).is_some() {
        return None;
    }
    // The run that confirms the plan adds a consumer, to verify the stream.
    let consumers = consumers::on_server(problem, streams) + 1;
    let needed = (f64::from(consumers) / problem.target).ceil() as u32;
    (needed > DEFAULT_MAX_CONSUMERS).then(|| needed.next_multiple_of(100))
}

/// A setting without a key of its own. The server ignores the case of its name.
fn extra<'a>(stream: &'a StreamSettings, setting: &str) -> Option<&'a Value> {
    let mut settings = stream.extra.iter();
    let (_, value) = settings.find(|(name, _)| name.eq_ignore_ascii_case(setting))?;
    Some(value)
}

/// 0 and -1 mean no limit.
fn limit(value: &Value) -> Option<f64> {
    value.as_f64().filter(|limit| *limit > 0.0)
}

fn max_consumers(stream: &StreamSettings) -> Option<f64> {
    limit(extra(stream, "max_consumers")?)
}

fn check_consumers(problem: &Problem, streams: u32) -> Option<Shortfall> {
    let allowed = max_consumers(&problem.stream)?;
    let needed = consumers::on_server(problem, streams);
    Shortfall::exceeding(f64::from(needed) / allowed, || {
        format!(
            "consumers: a stream has {needed}, and its max_consumers is {allowed}; raise stream.extra.max_consumers"
        )
    })
}

fn check_ack_pending(problem: &Problem) -> Option<Shortfall> {
    let allowed = limit(&extra(&problem.stream, "consumer_limits")?["max_ack_pending"])?;
    let groups = problem.scenario.config.consumers.iter();
    let needed = groups.filter_map(|group| group.max_ack_pending).max()?;
    Shortfall::exceeding(f64::from(needed) / allowed, || {
        format!(
            "consumers: one has a max_ack_pending of {needed}, and the stream allows {allowed}; lower it, or raise \
             stream.extra.consumer_limits.max_ack_pending"
        )
    })
}

fn check_message_size(problem: &Problem) -> Option<Shortfall> {
    let allowed = problem.stream.max_message_size.filter(|it| it.0 > 0)?;
    let groups = problem.original.config.publishers.iter();
    let largest = groups.map(|group| group.largest_message().0).max()?;
    Shortfall::exceeding(largest as f64 / allowed.0 as f64, || {
        format!(
            "message size: messages have up to {largest} B, and the stream rejects those above {} B; raise \
             stream.max_message_size, or lower the payload's maximum",
            allowed.0
        )
    })
}
