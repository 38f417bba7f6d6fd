//! Consumer results: headline figures, and whether the consumers kept up.

use crate::text::{count, duration, short};
use crate::{RunResult, World};
use tidegate_core::text::plural;
use tidegate_observe::measure::ConsumerSummary;
use tidegate_scenario::SloMetric;

/// Consumers kept up if they finished within this time or this share of the load's duration.
const DRAIN_TOLERANCE_NS: u64 = 100_000_000;
const DRAIN_TOLERANCE_PERCENT: u64 = 2;

/// A group's counts in one line.
pub(crate) fn describe(group: &ConsumerSummary) -> String {
    let known = |backlog: Option<u64>| backlog.map_or_else(|| "unknown".to_owned(), count);
    let mut text = format!(
        "{} ({}): {} delivered at {} msg/s; backlog max {}, final {}",
        group.name,
        plural(group.clients.into(), "client"),
        count(group.delivered),
        short(group.delivered_per_second),
        known(group.max_backlog),
        known(group.final_backlog),
    );
    if group.redelivered > 0 {
        text += &format!("; {} redelivered", count(group.redelivered));
    }
    for (error, times) in &group.errors {
        text += &format!("; {} x {error}", count(*times));
    }
    text
}

/// The headline figures as values and labels, if the run has consumers.
pub(crate) fn cards(result: &RunResult) -> Vec<(String, String)> {
    let rate = result.measure(SloMetric::DeliveryRate);
    let p99 = result.measure(SloMetric::EndToEnd(0.99));
    let rate = rate.map(|rate| (short(rate), "msg/s delivered".to_owned()));
    let p99 = p99.map(|p99| (duration(p99 as u64), "end-to-end p99".to_owned()));
    rate.into_iter().chain(p99).collect()
}

/// Describes the first group that did not keep up with the publishers.
pub(crate) fn lagging_group(result: &RunResult) -> Option<String> {
    // A simulation is judged by its backlog at the end of the load.
    if result.partial || result.world == World::Sim {
        return None;
    }
    let tolerance = DRAIN_TOLERANCE_NS.max(result.duration_ns / 100 * DRAIN_TOLERANCE_PERCENT);
    let mut groups = result.consumers.iter().zip(&result.config.consumers);
    groups.find_map(|(group, settings)| {
        // Even an idle client may need a pull request and the current message's processing time.
        let unavoidable = 2 * result.ack_latency_ns.min + settings.processing_time.0.as_nanos();
        match group.final_backlog {
            Some(left @ 1..) => Some(format!(
                "{} stopped with a backlog of {} messages",
                group.name,
                count(left)
            )),
            _ => (group.drain_ns > tolerance + unavoidable).then(|| {
                format!(
                    "{} needed {} after the load to clear the backlog",
                    group.name,
                    duration(group.drain_ns)
                )
            }),
        }
    })
}
