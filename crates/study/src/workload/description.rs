//! A load in words, for the reports of studies.

use tidegate_report::{World, describe_workload, stored_config};
use tidegate_scenario::{Config, Spec};

use super::rate::total_rate;
use super::{has_disruptions, is_open_loop};
use crate::document::rate;

pub(crate) const ACK_LATENCY: &str = "ack latency";

pub(crate) fn latency_name(config: &Config) -> &'static str {
    if is_open_loop(config) {
        "response time"
    } else {
        ACK_LATENCY
    }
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
