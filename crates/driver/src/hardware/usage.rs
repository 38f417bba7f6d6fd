//! Converts the model's busy times to rates and shares.

use tidegate_core::machine::Time;
use tidegate_model::server::{NodeLoad, Server};
use tidegate_observe::measure::{LoopUsage, NodeUsage, Usage};
use tidegate_scenario::{Config, Node};

/// How a simulation used its hardware.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct HardwareUsage {
    /// Each node's mean use during the measurement window. Empty without `[cluster]`.
    pub nodes: Vec<NodeUsage>,
    /// The utilisation of the busiest publisher thread during that window, from 0 to 1.
    pub publisher_thread: f64,
    /// The node with the replica that was furthest behind at the end of the window, and the share of its stream's
    /// messages that the replica lacked.
    pub slowest_replica: Option<(usize, f64)>,
    /// The CPU time of each server, and last of all clients, during the whole run.
    pub processes: Vec<Time>,
    /// Messages that simulated consumers delivered.
    pub delivered: u64,
    /// Messages that they had yet to deliver when the publishers were done.
    pub undelivered: u64,
    /// The most messages per second that one server stored during the window, as a leader or a follower.
    pub server_rate: f64,
    /// The utilisation of the busiest ingest, Raft log and apply loop during the window.
    pub loops: [f64; 3],
}

impl HardwareUsage {
    /// The usage of a run that ended at `end`. It is empty if the server has no hardware.
    pub fn of(config: &Config, server: &Server, end: Time) -> Self {
        let Some(load) = server.load() else {
            return Self::default();
        };
        let seconds = super::window(config).overlap(Time::ZERO, end).as_secs_f64();
        let share = |busy: Time| {
            if seconds > 0.0 {
                busy.as_secs_f64() / seconds
            } else {
                0.0
            }
        };
        let mut nodes = Vec::new();
        if let Some(cluster) = config.cluster.as_ref() {
            let hardware = cluster.nodes();
            for (index, load) in load.nodes.iter().enumerate() {
                let host = &hardware[if cluster.shared { 0 } else { index }];
                let mut usage = node_usage(load, &hardware[index], host, share);
                usage.name = format!("server {index}");
                usage.zone = (cluster.zones > 1).then_some(hardware[index].zone);
                nodes.push(usage);
            }
        }
        let lags = load.nodes.iter().map(|node| node.lag);
        let lags = lags.map(|lag| lag.behind as f64 / lag.total.max(1) as f64);
        Self {
            nodes,
            slowest_replica: lags.enumerate().max_by(|a, b| a.1.total_cmp(&b.1)),
            publisher_thread: share(load.publisher_thread).min(1.0),
            processes: load.processes,
            delivered: load.delivered,
            undelivered: load.undelivered,
            server_rate: if seconds > 0.0 {
                load.most_stored as f64 / seconds
            } else {
                0.0
            },
            loops: [load.loops.ingest, load.loops.log, load.loops.apply].map(share),
        }
    }
}

/// `host` has the node's cores and disk.
fn node_usage(load: &NodeLoad, node: &Node, host: &Node, share: impl Fn(Time) -> f64) -> NodeUsage {
    let of = |limit: u64, share: f64| Usage::new(share * limit as f64, Some(limit as f64));
    // Work that is still queued when a run ends is not part of it.
    let capped = |busy| share(busy).min(1.0);
    let cores = f64::from(host.cores);
    let mut usage = NodeUsage::default();
    usage.leaders = load.leaders;
    usage.replicas = load.replicas;
    usage.cpu = Usage::new(share(load.cpu).min(cores), Some(cores));
    usage.network_in = of(node.nic_bytes_per_second, capped(load.inbound));
    usage.network_out = of(node.nic_bytes_per_second, capped(load.outbound));
    usage.disk_throughput = of(host.disk.bytes_per_second, share(load.disk.transfer));
    usage.disk_iops = of(host.disk.iops, share(load.disk.operations));
    let busiest = load.busiest_loop.as_ref();
    usage.busiest_loop = busiest.map(|(name, busy)| LoopUsage::new(name, capped(*busy)));
    usage
}
