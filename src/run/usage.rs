//! Adds the use of the simulated hardware to a result, and warns where it makes the result misleading.

use tidegate_driver::hardware::HardwareUsage;
use tidegate_observe::measure::NodeUsage;
use tidegate_report::RunReport;
use tidegate_report::text::short;
use tidegate_scenario::{ClusterSettings, Config, Spec, Warning};

/// A disk is behind above this utilisation. Less may come from the edges of the measurement window.
const DISK_BEHIND: f64 = 1.05;
/// Consumers are behind above this share of undelivered messages, beyond their next batches.
const CONSUMERS_BEHIND: f64 = 0.02;
/// A replica is behind if it lacks more than this share of the messages, and more than a healthy one could.
const REPLICA_BEHIND: f64 = 0.05;
/// How long a healthy replica may lag, in addition to its round trips.
const HEALTHY_LAG_SECONDS: f64 = 0.05;

pub(super) fn add_usage(report: &mut RunReport, scenario: &Spec, usage: HardwareUsage) {
    let config = &scenario.config;
    report.check_publisher_thread(usage.publisher_thread);
    if scenario.is_beyond_evidence(usage.server_rate) {
        let message = format!(
            "a simulated server stored {} msg/s, but measurements support only {} per server, however many cores it \
             has; add nodes, or run `tidegate calibrate` on such hardware",
            short(usage.server_rate),
            short(scenario.evidence_limit())
        );
        report.warn(Warning::BEYOND_EVIDENCE, message);
    }
    if let Some(cluster) = config.cluster.as_ref() {
        report.details.hardware = Some(config.hardware());
        if let Some(message) = disk_behind(cluster, &usage.nodes) {
            report.warn(Warning::DISK_BEHIND, message);
        }
        // A fault is expected to leave replicas behind.
        if config.faults.is_empty()
            && let Some(message) = replica_behind(cluster, &usage, report.duration_ns)
        {
            report.warn(Warning::REPLICA_BEHIND, message);
        }
    }
    if let Some(message) = consumers_behind(config, &usage) {
        report.warn(Warning::CONSUMERS_BEHIND, message);
    }
    report.details.nodes = usage.nodes;
    report.details.process_cpu.0 = usage.processes;
    report.details.loops.0 = usage.loops;
}

fn disk_behind(cluster: &ClusterSettings, nodes: &[NodeUsage]) -> Option<String> {
    if cluster.page_cache_full == Some(true) {
        return None;
    }
    let load = |node: &NodeUsage| {
        let usages = [node.disk_throughput, node.disk_iops].into_iter();
        let shares = usages.filter_map(tidegate_observe::measure::Usage::utilisation);
        shares.fold(0.0, f64::max)
    };
    let (node, hardware) = nodes
        .iter()
        .zip(cluster.nodes())
        .filter(|(node, _)| load(node) > DISK_BEHIND)
        .max_by(|(one, _), (other, _)| load(one).total_cmp(&load(other)))?;
    let excess = node.disk_throughput.used * (1.0 - 1.0 / load(node));
    Some(format!(
        "{} wrote {:.1} times what its disk sustains, which fills its page cache in about {:.0} s; for the \
         sustained rate, use --set cluster.page_cache_full=true",
        node.name,
        load(node),
        (hardware.page_cache_bytes as f64 / excess).ceil()
    ))
}

fn replica_behind(cluster: &ClusterSettings, usage: &HardwareUsage, run_ns: u64) -> Option<String> {
    let (node, share) = usage.slowest_replica?;
    let round_trip = cluster.rtt.max(cluster.zone_rtt).0.as_secs_f64();
    let is_late = share * run_ns as f64 / 1e9 > HEALTHY_LAG_SECONDS + 2.0 * round_trip;
    (share > REPLICA_BEHIND && is_late).then(|| {
        format!(
            "a replica on {} stored only {:.0} % of its stream's messages in time; a quorum acknowledged this rate, \
             but not every replica sustains it",
            usage.nodes[node].name,
            100.0 * (1.0 - share)
        )
    })
}

fn consumers_behind(config: &Config, usage: &HardwareUsage) -> Option<String> {
    let groups = config.consumers.iter();
    let batches: u64 = groups
        .map(|group| u64::from(group.batch) * u64::from(group.clients(config.stream.count)))
        .sum();
    let (left, all) = (usage.undelivered, usage.delivered + usage.undelivered);
    (left.saturating_sub(batches) as f64 > CONSUMERS_BEHIND * all as f64).then(|| {
        format!(
            "consumers had yet to receive {left} of {all} messages when the publishers finished"
        )
    })
}
