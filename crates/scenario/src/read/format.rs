//! Scenario format versions, and the defaults in which they differ.
//!
//! The `Default` implementations hold the format 1 values, and [`upgrade`] replaces those that
//! format 2 changed. Results store every resolved value, so they need no upgrade.

use serde_json::Value;

use crate::check::client::atomic_batch_limit;
use crate::{Config, Publishers};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;

/// The newest format, assumed when a file has no `format` key.
pub(crate) const LATEST: u32 = 2;
/// The upper bound of the times at which load and faults start and end: 30 days.
pub(crate) const LONGEST_LOAD: Time = Time::from_secs(720 * 3_600);
/// The upper bound of `time_limit`, which leaves room after the longest load.
const LONGEST_RUN: Time = Time::from_secs(744 * 3_600);
/// Time that the default `time_limit` allows for a backlog to drain after the load ends.
const DRAIN: Time = Time::from_secs(300);

/// Applies the defaults of `settings.format` to the keys that `written` omits.
pub(crate) fn upgrade(config: &mut Config, written: &Value) {
    if config.format < 2 {
        if let Some(cluster) = &mut config.cluster {
            cluster.keep_format_1(&written["cluster"]);
        }
        return;
    }
    let groups = written["publishers"].as_array().into_iter().flatten();
    let mut subjects = groups
        .map(|group| &group["subject"])
        .chain([&written["stream"]["subjects"]]);
    if config.stream.count > 1 && subjects.all(Value::is_null) {
        config.stream.subjects = vec!["tidegate.{stream}.>".to_owned()];
        for group in &mut config.publishers {
            "tidegate.{stream}.{publisher}".clone_into(&mut group.subject);
        }
    }
    for (index, group) in config.publishers.iter_mut().enumerate() {
        let omits = |key: &str| written["publishers"][index][key].is_null();
        let end = scheduled_end(group);
        if omits("messages") {
            if group.client.is_atomic() {
                group.messages = atomic_batch_limit(group.client, config.server.as_ref()).0;
            } else if end.is_some() && group.batches != 0 {
                group.messages = u32::MAX;
            }
            // A gap, `on_for` or the atomic limit can end a batch early; the next one takes over.
            if end.is_some() && omits("batches") {
                group.batches = 0;
            }
        }
        if let Some(end) = end
            && written["time_limit"].is_null()
        {
            let needed = (end + group.ack_timeout.0 + DRAIN).min(LONGEST_RUN);
            config.time_limit = config.time_limit.max(Span(needed));
        }
    }
}

/// When the group's last publisher stops offering messages, if `stop` or a replay file decides that.
pub(crate) fn scheduled_end(group: &Publishers) -> Option<Time> {
    let others = u64::from(group.count.saturating_sub(1));
    let staggered = |step: Span| Time::from_nanos(step.0.as_nanos().saturating_mul(others));
    if let Some(stop) = group.stop {
        return Some(stop.0 + staggered(group.stop_stagger));
    }
    if group.timestamps.as_ref()?.read().repeat_every.is_some() {
        return None;
    }
    let last = group.moments.as_ref().and_then(|replay| replay.ns.last());
    let mut length = last.copied().unwrap_or(0);
    length += group
        .pauses
        .iter()
        .map(|pause| pause.span.0.as_nanos())
        .sum::<u64>();
    if let (Some(on), Some(off)) = (group.on_for, group.off_for) {
        let absences = length / on.0.as_nanos().max(1);
        length = length.saturating_add(absences.saturating_mul(off.0.as_nanos()));
    }
    Some(group.start.0 + staggered(group.stagger) + Time::from_nanos(length).min(LONGEST_LOAD))
}
