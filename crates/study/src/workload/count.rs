//! Publisher groups that end after a number of messages.
//!
//! The default number only gives `sim` something to run, so a study takes such a group for a sustained load. A number
//! that the user has stated is part of the load.

use tidegate_scenario::{Publishers, Spec};

use super::rate::ASSUMED_RATE;

/// Groups end together if the first lasts at least this share of the last.
const TOGETHER: f64 = 0.9;

/// The messages of each publisher, unless only time ends them.
pub(crate) fn message_count(group: &Publishers) -> Option<f64> {
    let is_limited = group.batches != 0 && group.messages != u32::MAX;
    is_limited.then(|| f64::from(group.batches) * f64::from(group.messages))
}

/// Whether the user has stated the messages or the batches of the group with this index.
pub(super) fn has_stated_count(scenario: &Spec, index: usize) -> bool {
    let is_stated = |key: &str| scenario.is_explicit(&format!("publishers.{index}.{key}"));
    is_stated("messages") || is_stated("batches")
}

/// When a group has sent the messages that the user has stated, in seconds, if that is before its `stop`. For a
/// closed loop, this is only good for comparing groups.
pub(super) fn counted_end(scenario: &Spec, index: usize) -> Option<f64> {
    let group = &scenario.config.publishers[index];
    let messages = message_count(group).filter(|_| has_stated_count(scenario, index))?;
    let rates = group.rates.iter().map(|change| change.per_second);
    let rate = rates.chain(group.rate_per_second).reduce(f64::max);
    let end = group.start.0.as_secs_f64() + messages / rate.unwrap_or(ASSUMED_RATE);
    (end < stop_seconds(group)).then_some(end)
}

/// The indices of the groups that run out of messages while others still publish.
pub(super) fn ending_early(scenario: &Spec) -> Vec<usize> {
    let groups = &scenario.config.publishers;
    let counted: Vec<Option<f64>> = (0..groups.len())
        .map(|index| counted_end(scenario, index))
        .collect();
    let ends = counted.iter().zip(groups);
    let last = ends
        .map(|(end, group)| end.unwrap_or_else(|| stop_seconds(group)))
        .fold(0.0, f64::max);
    (0..groups.len())
        .filter(|index| counted[*index].is_some_and(|end| end < TOGETHER * last))
        .collect()
}

/// Lets only time end a group.
pub(super) fn lift_count(group: &mut Publishers) {
    // With one batch, `messages` was the length of the run. Otherwise it is the batch size.
    if group.batches == 1 && !group.client.is_atomic() {
        group.messages = u32::MAX;
    }
    group.batches = 0;
}

/// Lets the groups that run out of messages early go on for as long as the others.
pub(crate) fn sustain_all_groups(scenario: &mut Spec) {
    if !ending_early(scenario).is_empty() {
        scenario.config.publishers.iter_mut().for_each(lift_count);
    }
}

fn stop_seconds(group: &Publishers) -> f64 {
    let stop = group.stop.map(|stop| stop.0.as_secs_f64());
    stop.unwrap_or(f64::INFINITY)
}
