//! `[cluster]`: the servers of a deployment, their hardware and their zones.

mod description;
mod disk;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::check::{Checked, refuse};
use crate::path::KeyPath;
pub use disk::DiskSpec;
use tidegate_core::machine::Time;
use tidegate_core::units::{BitRate, Bytes, Span};

/// The ratio of general-purpose cloud instances.
const MEMORY_PER_CORE: u64 = 4 << 30;
/// Linux throttles writers when this percentage of memory is dirty (the default `vm.dirty_ratio`).
const DIRTY_PERCENT: u64 = 20;

/// A cluster of separate machines. Publishers run on other machines.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct ClusterSettings {
    /// Number of servers. Default: one per replica, and at least one per zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 64))]
    pub nodes: Option<u8>,
    /// Physical cores of each node.
    #[schemars(range(min = 1, max = 1_024))]
    pub cores: u16,
    /// Bandwidth of each node's interface in each direction, shared by its clients and routes.
    #[schemars(extend("x-minimum" = "1Mbit/s", "x-maximum" = "1000Gbit/s"))]
    pub nic: BitRate,
    /// The disk of each node: a preset, figures such as `"125MB/s,3000iops,1ms"`, or both.
    pub disk: DiskSpec,
    /// Memory of each node. A fifth of it can hold unsynced writes, as with Linux's default `vm.dirty_ratio`. Default:
    /// 4 GiB per core.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "16MiB", "x-maximum" = "64TiB"))]
    pub memory: Option<Bytes>,
    /// Each server's `GOMAXPROCS`, normally its vCPUs. It only limits how many short syncs overlap. Default: the node's
    /// cores.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 2_048))]
    pub gomaxprocs: Option<u16>,
    /// Number of zones. Nodes are assigned to them in turn.
    #[schemars(range(min = 1, max = 64))]
    pub zones: u8,
    /// Round-trip time between nodes in different zones.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "10s"))]
    pub zone_rtt: Span,
    /// Round-trip time between nodes in one zone. Clients are `network.latency` from every node, which `--rtt` sets.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "10s"))]
    pub rtt: Span,
    /// Speed of a core relative to the calibrated machine's. 2 halves every CPU cost, also the clients'.
    #[schemars(range(min = 0.05, max = 20))]
    pub cpu_speed: f64,
    /// Client connections use TLS. Routes do not.
    pub tls: bool,
    /// The page caches are full when the first publisher starts, so that a short run shows the rate that the disks
    /// sustain. Default: `false` in single runs, `true` in studies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page_cache_full: Option<bool>,
    /// All nodes and `cpu.client_threads` publisher threads share the cores and disk of node 0, as with `--local`.
    /// Default: `false`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// Whether placement tags pin each stream to the emptiest nodes of different zones, as in the files that `plan`
    /// writes. Otherwise the servers choose. Default: `false`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pinned: bool,
    /// Nodes that differ from the rest.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 0, max = 64))]
    pub node: Vec<NodeSettings>,
}

impl Default for ClusterSettings {
    fn default() -> Self {
        Self {
            nodes: None,
            cores: 8,
            nic: BitRate(10_000_000_000),
            disk: DiskSpec::default(),
            memory: None,
            gomaxprocs: None,
            zones: 1,
            zone_rtt: Span(Time::from_millis(1)),
            rtt: Span(Time::from_micros(200)),
            cpu_speed: 1.0,
            tls: false,
            page_cache_full: None,
            shared: false,
            pinned: false,
            node: Vec::new(),
        }
    }
}

/// The keys in which one node differs from the rest of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NodeSettings {
    /// The node that this table describes. It must be below `nodes`.
    #[schemars(range(min = 0, max = 63))]
    pub index: u8,
    /// Its cores. Default: the cluster's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_024))]
    pub cores: Option<u16>,
    /// Its interface. Default: the cluster's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "1Mbit/s", "x-maximum" = "1000Gbit/s"))]
    pub nic: Option<BitRate>,
    /// Its disk. Default: the cluster's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskSpec>,
    /// Its memory. Default: the cluster's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "16MiB", "x-maximum" = "64TiB"))]
    pub memory: Option<Bytes>,
    /// Its zone. It must be below `zones`. Default: `index` modulo `zones`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 63))]
    pub zone: Option<u8>,
}

/// The hardware of one node, with defaults applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Node {
    /// Its cores.
    pub cores: u32,
    /// Its interface's bandwidth in each direction.
    pub nic_bytes_per_second: u64,
    /// Its disk.
    pub disk: DiskSpec,
    /// How much unsynced data it holds before writers wait for the disk.
    pub page_cache_bytes: u64,
    /// 0-based index of its zone.
    pub zone: u32,
}

impl ClusterSettings {
    /// The number of nodes.
    pub fn node_count(&self) -> u8 {
        self.nodes.unwrap_or(self.zones)
    }

    /// Every node, in index order.
    pub fn nodes(&self) -> Vec<Node> {
        let plain = NodeSettings::default();
        let node = |index: u8| {
            let own = self.node.iter().find(|node| node.index == index);
            let own = own.unwrap_or(&plain);
            let cores = own.cores.unwrap_or(self.cores);
            let memory = own.memory.or(self.memory).map(|memory| memory.0);
            let memory = memory.unwrap_or_else(|| u64::from(cores) * MEMORY_PER_CORE);
            Node {
                cores: cores.into(),
                nic_bytes_per_second: own.nic.unwrap_or(self.nic).0 / 8,
                disk: own.disk.unwrap_or(self.disk),
                page_cache_bytes: memory / 100 * DIRTY_PERCENT,
                zone: own.zone.unwrap_or_else(|| index % self.zones.max(1)).into(),
            }
        };
        (0..self.node_count()).map(node).collect()
    }

    /// Restores the presets of scenario format 1. `written` is the `[cluster]` table.
    pub(crate) fn keep_format_1(&mut self, written: &Value) {
        self.disk.keep_format_1(disk_text(written));
        for (index, node) in self.node.iter_mut().enumerate() {
            if let Some(disk) = &mut node.disk {
                disk.keep_format_1(disk_text(&written["node"][index]));
            }
        }
    }

    /// Says that the latency of a disk is assumed, if one is. `written` is the `[cluster]` table.
    pub(crate) fn assumed_latency(&self, written: &Value) -> Option<String> {
        let mut nodes = self.node.iter().enumerate();
        self.disk.assumption(disk_text(written)).or_else(|| {
            nodes
                .find_map(|(index, node)| node.disk?.assumption(disk_text(&written["node"][index])))
        })
    }

    /// The nodes of each stream with `pinned`, in ascending order. A replica goes to a zone that has the fewest replicas
    /// of its stream, and there to the node with the fewest streams.
    pub fn pinned_nodes(&self, streams: u32, replicas: u8) -> Vec<Vec<u8>> {
        let zones: Vec<u32> = self.nodes().iter().map(|node| node.zone).collect();
        let mut held = vec![0_u32; zones.len()];
        let mut placement = Vec::new();
        for _ in 0..streams {
            let mut chosen: Vec<usize> = Vec::new();
            for _ in 0..replicas {
                let in_zone = |zone| chosen.iter().filter(|node| zones[**node] == zone).count();
                let free = (0..zones.len()).filter(|node| !chosen.contains(node));
                if let Some(node) = free.min_by_key(|node| (in_zone(zones[*node]), held[*node])) {
                    held[node] += 1;
                    chosen.push(node);
                }
            }
            chosen.sort_unstable();
            placement.push(chosen.into_iter().map(|node| node as u8).collect());
        }
        placement
    }

    pub(crate) fn apply_defaults(&mut self, replicas: u8) {
        let listed = self.node.iter().map(|node| node.index + 1);
        let fewest = listed.fold(replicas.max(self.zones), u8::max);
        self.nodes.get_or_insert(fewest);
    }

    pub(crate) fn check(&self, replicas: u8) -> Checked {
        let (path, count) = (KeyPath::root().key("cluster"), self.node_count());
        for (needed, what) in [(replicas, "replicas"), (self.zones, "zones")] {
            if count < needed {
                let message =
                    format!("{count} is too few for {needed} {what}; use at least {needed} nodes");
                return refuse(path.key("nodes"), message);
            }
        }
        for (position, node) in self.node.iter().enumerate() {
            let path = path.key("node").index(position);
            let ranges = [
                ("index", Some(node.index), count),
                ("zone", node.zone, self.zones),
            ];
            for (key, value, count) in ranges {
                if let Some(value) = value.filter(|value| *value >= count) {
                    let message = format!("{value} is out of range; expected 0 to {}", count - 1);
                    return refuse(path.key(key), message);
                }
            }
            if self.node[..position]
                .iter()
                .any(|other| other.index == node.index)
            {
                let message = format!("node {} is described twice; merge the tables", node.index);
                return refuse(path.key("index"), message);
            }
        }
        let nodes = self.nodes();
        match (0..self.zones).find(|&zone| nodes.iter().all(|node| node.zone != u32::from(zone))) {
            Some(zone) => refuse(
                path.key("zones"),
                format!("zone {zone} has no node; move one there, or use fewer zones"),
            ),
            None => Ok(()),
        }
    }
}

fn disk_text(table: &Value) -> &str {
    table["disk"].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use crate::{InputError, Spec};

    fn parse(cluster: &str) -> Result<Spec, InputError> {
        let text = format!("stream.replicas = 3\n[[publishers]]\n[cluster]\n{cluster}");
        Spec::parse("s.toml", &text)
    }

    #[test]
    fn an_empty_table_has_a_node_per_replica() {
        assert_eq!(
            parse("")
                .unwrap()
                .config
                .cluster
                .as_ref()
                .unwrap()
                .nodes()
                .len(),
            3
        );
    }

    #[test]
    fn pinned_streams_cover_zones_evenly() {
        let pinned = |keys: &str, streams, replicas| {
            let cluster = parse(keys).unwrap().config.cluster.unwrap();
            cluster.pinned_nodes(streams, replicas)
        };
        assert_eq!(pinned("nodes = 3", 4, 1), [[0], [1], [2], [0]]);
        assert_eq!(pinned("nodes = 4", 2, 3), [[0, 1, 2], [0, 1, 3]]);
        // Node 2 is alone in its zone.
        let zoned = pinned("nodes = 5\nzones = 3", 3, 3);
        assert_eq!(zoned, [[0, 1, 2], [2, 3, 4], [0, 1, 2]]);
    }

    #[test]
    fn nodes_may_differ() {
        let scenario =
            parse("nodes = 4\nzones = 2\n[[cluster.node]]\nindex = 2\ncores = 2\nzone = 1")
                .unwrap();
        let nodes = scenario.config.cluster.as_ref().unwrap().nodes();
        let shapes: Vec<_> = nodes.iter().map(|node| (node.cores, node.zone)).collect();
        assert_eq!(shapes, [(8, 0), (8, 1), (2, 1), (8, 1)]);
        assert!(nodes[2].page_cache_bytes < nodes[0].page_cache_bytes);
    }

    #[test]
    fn accepts_ethernet_speeds() {
        for nic in ["25G", "25 GbE", "25Gbps"] {
            let scenario = parse(&format!("nic = '{nic}'")).unwrap();
            assert_eq!(
                scenario.config.cluster.as_ref().unwrap().nic.0,
                25_000_000_000
            );
        }
    }

    #[test]
    fn errors_name_the_key_and_line() {
        for (cluster, expected) in [
            (
                "nodes = 2",
                ":4: cluster.nodes: 2 is too few for 3 replicas",
            ),
            ("nodes = 65", ":4: cluster.nodes: 65 is out of range"),
            (
                "core = 4",
                ":4: cluster.core: unknown key; did you mean `cores`?",
            ),
            ("disk = 'gp9'", ":4: cluster.disk: \"gp9\" is not a disk"),
            (
                "nodes = 3\nnode = [{ index = 3 }]",
                "cluster.node[0].index: 3 is out of range",
            ),
            (
                "node = [{ index = 1 }, { index = 1 }]",
                "node 1 is described twice",
            ),
            (
                "zones = 3\nnode = [{ index = 1, zone = 0 }]",
                "zone 1 has no node",
            ),
        ] {
            let error = parse(cluster).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
