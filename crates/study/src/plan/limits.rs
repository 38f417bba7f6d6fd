//! The limits of servers and streams that the simulator does not enforce, or that a short run may not reach.

use serde_json::Value;
use tidegate_core::units::Span;
use tidegate_scenario::{AckPolicy, Consumers, StreamSettings};

use super::checks::UnmetLimit;
use super::consumers;
use super::problem::Problem;
use super::space::Candidate;
use crate::workload;

/// `JSDefaultMaxConsumersPerStream`, from nats-server 2.15.0.
const DEFAULT_MAX_CONSUMERS: u32 = 1_000;
/// The pull requests that may wait at one consumer, unless it sets `max_waiting`.
pub(super) const DEFAULT_MAX_WAITING: u32 = 512;
/// The subject, the reply subject and the framing of a delivered message, in bytes.
const DELIVERY_OVERHEAD: f64 = 150.0;
/// `JsDefaultMaxAckPending`.
const DEFAULT_MAX_ACK_PENDING: f64 = 1_000.0;
/// `JsAckWaitDefault`, in seconds.
const DEFAULT_ACK_WAIT: f64 = 30.0;
/// A client may have a batch in work while it waits for the acks of the last one to be applied.
const BATCHES_PER_CLIENT: f64 = 2.0;

/// Fails if the user's own settings would refuse the load's consumers or messages, or hold the consumers back.
pub(super) fn check(problem: &Problem, candidate: &Candidate) -> Option<UnmetLimit> {
    let mut groups = acknowledging(problem);
    check_consumers(problem, candidate.streams)
        .or_else(|| check_ack_pending(problem))
        .or_else(|| groups.find_map(|(_, group)| check_acks(problem, candidate, group)))
        .or_else(|| check_pulls(problem))
        .or_else(|| check_message_size(problem))
}

/// The overrides that lower the consumers' `batch` to what the server may buffer for a client.
pub(super) fn lowered_batches(problem: &Problem) -> Vec<String> {
    let most = largest_pull(problem);
    let groups = problem.scenario.config.consumers.iter().enumerate();
    groups
        .filter(|(_, group)| f64::from(group.batch) > most)
        .map(|(index, _)| format!("consumers.{index}.batch"))
        .filter(|key| !problem.original.is_explicit(key))
        .map(|key| format!("{key}={most:.0}"))
        .collect()
}

/// The most messages that a client may pull at once. A server disconnects one for which it buffers over `max_pending`.
fn largest_pull(problem: &Problem) -> f64 {
    let config = &problem.scenario.config;
    let allowed = config.server.clone().unwrap_or_default().max_pending.0 as f64;
    let sizes = config.publishers.iter().map(workload::mean_payload);
    let size = sizes.fold(0.0, f64::max) + DELIVERY_OVERHEAD;
    (allowed / BATCHES_PER_CLIENT / size).floor().max(1.0)
}

fn check_pulls(problem: &Problem) -> Option<UnmetLimit> {
    let groups = problem.scenario.config.consumers.iter();
    let (group, most) = (
        groups.max_by_key(|group| group.batch)?,
        largest_pull(problem),
    );
    UnmetLimit::exceeding(f64::from(group.batch) / most, || {
        format!(
            "consumers: the pulls of \"{}\" may exceed server.max_pending, which disconnects a client; lower its batch \
             to {most:.0}",
            group.name
        )
    })
}

/// The overrides that raise the consumers' `max_ack_pending` and `ack_wait` where the defaults are too low.
pub(super) fn raised_for_consumers(problem: &Problem, candidate: &Candidate) -> Vec<String> {
    let mut changes = Vec::new();
    for (index, group) in acknowledging(problem) {
        let pending = unacknowledged(problem, candidate, group);
        let is_limited = group.max_ack_pending.is_some() || stream_ack_pending(problem).is_some();
        if !is_limited && pending > DEFAULT_MAX_ACK_PENDING {
            let most = most_unacknowledged(problem, candidate, group);
            changes.push(format!("consumers.{index}.max_ack_pending={most:.0}"));
        }
        let wait = batch_seconds(group) / problem.target;
        if group.ack_wait.is_none() && wait > DEFAULT_ACK_WAIT {
            let wait = Span(workload::seconds(wait.ceil()));
            changes.push(format!("consumers.{index}.ack_wait={wait}"));
        }
    }
    changes
}

fn acknowledging(problem: &Problem) -> impl Iterator<Item = (usize, &Consumers)> {
    let groups = problem.scenario.config.consumers.iter().enumerate();
    groups.filter(|(_, group)| group.ack_policy != AckPolicy::None)
}

/// How long the last message of a full batch waits for its ack.
pub(super) fn batch_seconds(group: &Consumers) -> f64 {
    f64::from(group.batch) * group.processing_time.0.as_secs_f64()
}

/// The messages of one consumer that its clients can hold.
fn most_unacknowledged(problem: &Problem, candidate: &Candidate, group: &Consumers) -> f64 {
    let clients = if consumers::has_one_consumer(group) {
        consumers::clients(problem, group, candidate.streams).div_ceil(candidate.streams)
    } else {
        1
    };
    BATCHES_PER_CLIENT * f64::from(clients) * f64::from(group.batch)
}

/// The messages of one consumer that may be unacknowledged at the peak with its headroom, by Little's law.
fn unacknowledged(problem: &Problem, candidate: &Candidate, group: &Consumers) -> f64 {
    let rate = candidate.demand.busiest_stream.rate / problem.target;
    let seconds = batch_seconds(group) + BATCHES_PER_CLIENT * problem.round_trip();
    (rate * seconds).min(most_unacknowledged(problem, candidate, group))
}

/// The simulator enforces neither `max_ack_pending` nor `ack_wait`.
fn check_acks(problem: &Problem, candidate: &Candidate, group: &Consumers) -> Option<UnmetLimit> {
    let own = group.max_ack_pending.map(f64::from);
    let needed = unacknowledged(problem, candidate, group);
    let too_few = own.or_else(|| stream_ack_pending(problem)).and_then(|allowed| {
        UnmetLimit::exceeding(needed / allowed, || {
            format!(
                "consumers: \"{}\" may have {needed:.0} messages unacknowledged, and its max_ack_pending is {allowed}; \
                 raise that, or lower its batch",
                group.name
            )
        })
    });
    too_few.or_else(|| {
        let wait = group.ack_wait?;
        let needed = batch_seconds(group);
        UnmetLimit::exceeding(needed / wait.0.as_secs_f64(), || {
            format!(
                "consumers: a batch of \"{}\" takes {}, and is redelivered after {wait}; raise its ack_wait, or lower \
                 its batch",
                group.name,
                Span(workload::seconds(needed))
            )
        })
    })
}

/// The stream's limit for its consumers, which is also their default.
fn stream_ack_pending(problem: &Problem) -> Option<f64> {
    limit(&extra(&problem.stream, "consumer_limits")?["max_ack_pending"])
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

fn check_consumers(problem: &Problem, streams: u32) -> Option<UnmetLimit> {
    let allowed = max_consumers(&problem.stream)?;
    let needed = consumers::on_server(problem, streams);
    UnmetLimit::exceeding(f64::from(needed) / allowed, || {
        format!(
            "consumers: a stream has {needed}, and its max_consumers is {allowed}; raise stream.extra.max_consumers"
        )
    })
}

fn check_ack_pending(problem: &Problem) -> Option<UnmetLimit> {
    let allowed = stream_ack_pending(problem)?;
    let groups = problem.scenario.config.consumers.iter();
    let needed = groups.filter_map(|group| group.max_ack_pending).max()?;
    UnmetLimit::exceeding(f64::from(needed) / allowed, || {
        format!(
            "consumers: one has a max_ack_pending of {needed}, and the stream allows {allowed}; lower it, or raise \
             stream.extra.consumer_limits.max_ack_pending"
        )
    })
}

fn check_message_size(problem: &Problem) -> Option<UnmetLimit> {
    let allowed = problem.stream.max_message_size.filter(|it| it.0 > 0)?;
    let groups = problem.original.config.publishers.iter();
    let largest = groups.map(|group| group.largest_message().0).max()?;
    UnmetLimit::exceeding(largest as f64 / allowed.0 as f64, || {
        format!(
            "message size: messages have up to {largest} B, and the stream rejects those above {} B; raise \
             stream.max_message_size, or lower the payload's maximum",
            allowed.0
        )
    })
}
