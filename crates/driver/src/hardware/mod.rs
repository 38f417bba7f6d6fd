//! Builds the model's hardware from `[cpu]`, `[cluster]` and `[[consumers]]`, and reports its use.

mod consumers;
mod usage;

pub(crate) use consumers::deliveries;
pub use usage::HardwareUsage;

use tidegate_core::machine::Time;
use tidegate_core::storage::disk::Disk;
use tidegate_core::units::Span;
use tidegate_core::window::Window;
use tidegate_model::server::{HardwareModel, NodeModel, ServerModel, Topology};
use tidegate_scenario::{ClientKind, ClusterSettings, Config, CpuSettings, DiskSettings, Node};

/// `serve` cannot know how many clients will connect, so a cluster has sockets for at least this many.
const MIN_CONNECTIONS: u64 = 256;
/// Linux writes a dirty page back after this time (the default `vm.dirty_expire_centisecs`).
const DIRTY_EXPIRY: Time = Time::from_secs(30);

/// Stands in for unlimited cores: more than the streams and consumers of such a scenario keep busy.
const UNLIMITED_CORES: u16 = 256;

/// The scenario's hardware, or `None` if it has unlimited cores and free sockets.
pub(crate) fn model(config: &Config) -> Option<HardwareModel> {
    let Some(cluster) = config.cluster.as_ref() else {
        return without_cluster(config);
    };
    let cpu = config.cpu.clone().unwrap_or_default();
    let mut model = hosts(&cpu, config);
    let costs = cpu.cluster_costs();
    model.shared = cluster.shared;
    model.servers = None;
    model.cpu.searches_idle = true;
    model.proxied = cluster.shared && config.disturbed_links().is_some();
    if config.connections() == config.publisher_count() {
        let clients = config.publisher_count() + config.probes.len() as u64;
        model.connections = clients.max(MIN_CONNECTIONS) as u32;
    }
    model.topology = Some(topology(config, cluster));
    model.stage_file = costs.stage_store;
    model.sync = costs.sync;
    if cluster.tls {
        model.tls_socket = costs.tls_socket;
        model.tls_kibibyte = costs.tls_kibibyte;
    }
    model.consumers = consumers::models(config);
    model.deliver = costs.deliver;
    model.consumer_ack = costs.consumer_ack;
    model.consumer_update = costs.consumer_update;
    let scaled = [
        &mut model.cpu.wake,
        &mut model.socket,
        &mut model.frame,
        &mut model.frame_kibibyte,
        &mut model.ack,
        &mut model.entry,
        &mut model.write,
        &mut model.write_kibibyte,
        &mut model.stage,
        &mut model.stage_file,
        &mut model.contention,
        &mut model.sync,
        &mut model.tls_socket,
        &mut model.tls_kibibyte,
        &mut model.deliver,
        &mut model.consumer_ack,
        &mut model.consumer_update,
    ];
    speed_up(cluster, scaled.into_iter().chain(&mut model.client_frame));
    Some(model)
}

/// The hosts of `[cpu]`. Consumers need hardware to run on, which costs nothing without that table.
fn without_cluster(config: &Config) -> Option<HardwareModel> {
    if !config.simulates_consumers() {
        return Some(hosts(config.cpu.as_ref()?, config));
    }
    let mut model = HardwareModel::default();
    if let Some(cpu) = &config.cpu {
        let costs = cpu.cluster_costs();
        model = hosts(cpu, config);
        model.deliver = costs.deliver;
        model.consumer_ack = costs.consumer_ack;
        model.consumer_update = costs.consumer_update;
    } else {
        model.cpu.cores = UNLIMITED_CORES;
        model.client_threads = UNLIMITED_CORES;
        model.connections = config.connections() as u32;
        model.window = window(config);
    }
    model.consumers = consumers::models(config);
    Some(model)
}

/// Replaces the server parameters that `[cluster]` overrides.
pub(crate) fn adapt(server: &mut ServerModel, cluster: &ClusterSettings, disk: &DiskSettings) {
    server.cluster.servers = cluster.node_count();
    server.cluster.latency = one_way(cluster.rtt);
    // Only the interfaces limit a route.
    server.cluster.bits_per_second = u64::MAX;
    let sync = server.disk.syncs().then_some(cluster.disk.latency);
    server.disk = Disk::new(Time::ZERO, cluster.disk.bytes_per_second, sync)
        .with_file_latency(disk.file_latency.0)
        .with_sync_interval(disk.sync_interval.0);
    let costs = [
        &mut server.message_cost,
        &mut server.kibibyte_cost,
        &mut server.api_cost,
        &mut server.cluster.propose_cost,
        &mut server.cluster.propose_kibibyte_cost,
        &mut server.cluster.apply_cost,
    ];
    speed_up(cluster, costs);
}

fn speed_up<'a>(cluster: &ClusterSettings, costs: impl IntoIterator<Item = &'a mut Time>) {
    for cost in costs {
        *cost = Time::from_nanos((cost.as_nanos() as f64 / cluster.cpu_speed).round() as u64);
    }
}

fn hosts(cpu: &CpuSettings, config: &Config) -> HardwareModel {
    let client_costs = config.publishers.iter().flat_map(|group| {
        let cost = if group.client == ClientKind::Core {
            Time::ZERO
        } else {
            cpu.library_cost.0
        };
        std::iter::repeat_n(cost, group.count as usize)
    });
    let mut model = HardwareModel::default();
    model.cpu.cores = cpu.cores;
    model.cpu.wake = cpu.wake_cost.0;
    model.cpu.variation_permille = (cpu.variation * 1e3).round() as u16;
    model.cpu.pause = cpu.pause.0;
    model.shared = cpu.shared;
    // Local servers get their link faults from a proxy.
    model.proxied = cpu.shared && cpu.servers.is_some() && config.disturbed_links().is_some();
    model.servers = cpu.servers;
    model.client_threads = cpu.client_threads;
    model.connections = config.connections() as u32;
    model.socket = cpu.socket_cost.0;
    model.frame = cpu.frame_cost.0;
    model.frame_kibibyte = cpu.frame_kibibyte_cost.0;
    model.client_frame = client_costs.collect();
    model.client_permille = cpu.client_ratio.map(|ratio| (ratio * 1e3).round() as u16);
    model.ack = cpu.ack_cost.0;
    model.entry = cpu.entry_cost.0;
    model.write = cpu.write_cost.0;
    model.write_kibibyte = cpu.write_kibibyte_cost.0;
    model.stage = cpu.stage_cost.0;
    model.stage_file = cpu.stage_file_cost.0;
    model.contention = cpu.contention_cost.unwrap_or_default().0;
    model.window = window(config);
    model
}

fn topology(config: &Config, cluster: &ClusterSettings) -> Topology {
    let starts = config.publishers.iter().map(|group| group.start.0);
    let load_start = starts.min().unwrap_or(Time::ZERO);
    // Format 1 keeps its traces, in which the whole Raft log reaches the disk.
    let flush_interval = if config.format < 2 {
        Time::ZERO
    } else {
        DIRTY_EXPIRY.min(config.disk.clone().unwrap_or_default().sync_interval.0)
    };
    let node = |node: Node| {
        let mut model = NodeModel::default();
        model.cores = node.cores as u16;
        model.processors = cluster.gomaxprocs.unwrap_or(model.cores);
        model.nic_bytes_per_second = node.nic_bytes_per_second;
        model.zone = node.zone;
        model.disk.bytes_per_second = node.disk.bytes_per_second;
        model.disk.iops = node.disk.iops;
        model.disk.latency = node.disk.latency;
        model.disk.cache_bytes = node.page_cache_bytes;
        model.disk.starts_full = cluster.page_cache_full == Some(true);
        model.disk.load_start = load_start;
        model.disk.flush_interval = flush_interval;
        model
    };
    let mut topology = Topology::default();
    topology.nodes = cluster.nodes().into_iter().map(node).collect();
    topology.latency = one_way(cluster.rtt);
    topology.zone_latency = one_way(cluster.zone_rtt);
    if cluster.pinned {
        topology.pinned = cluster.pinned_nodes(config.stream.count, config.stream.replicas);
    }
    topology
}

const fn one_way(rtt: Span) -> Time {
    Time::from_nanos(rtt.0.as_nanos() / 2)
}

/// From the end of a fixed warm-up until the last group stops.
fn window(config: &Config) -> Window {
    let groups = || config.publishers.iter();
    let stops = groups().map(|group| group.stop.map_or(Time::NEVER, |stop| stop.0));
    let until = stops.max().unwrap_or(Time::NEVER);
    let start = groups().map(|group| group.start.0).min();
    let warm_up = config.warm_up.known().filter(|warm_up| *warm_up < until);
    Window::new(start.max(warm_up).unwrap_or_default(), until)
}
