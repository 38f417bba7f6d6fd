//! The machines of a cluster, and where streams and clients are placed on them.

use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_core::storage::device::DeviceModel;

/// The most nodes that a cluster can have.
pub(in crate::server) const MAX_NODES: usize = 64;

/// A cluster of separate machines.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct Topology {
    /// One per server, at most 64.
    pub nodes: Vec<NodeModel>,
    /// One-way latency within a zone.
    pub latency: Time,
    /// One-way latency between zones.
    pub zone_latency: Time,
    /// The nodes of each stream in ascending order, if placement tags leave the server no choice.
    pub pinned: Vec<Vec<u8>>,
}

/// The hardware of one server.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct NodeModel {
    /// Its cores.
    pub cores: u16,
    /// The goroutines that can run at once (`GOMAXPROCS`).
    pub processors: u16,
    /// The rate of its network interface in each direction.
    pub nic_bytes_per_second: u64,
    /// Its disk and page cache.
    pub disk: DeviceModel,
    /// Its zone.
    pub zone: u32,
}

/// A node that can take a new stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::server) struct Candidate {
    pub(in crate::server) node: u8,
    pub(in crate::server) streams: u32,
    /// How many of its streams are replicated.
    pub(in crate::server) replicated: u32,
}

impl Topology {
    /// One-way latency between two nodes.
    pub(in crate::server) fn latency_between(&self, from: u8, to: u8) -> Time {
        match (from == to, self.zone(from) == self.zone(to)) {
            (true, _) => Time::ZERO,
            (false, true) => self.latency,
            (false, false) => self.zone_latency,
        }
    }

    pub(in crate::server) fn zone(&self, node: u8) -> u32 {
        self.nodes.get(usize::from(node)).map_or(0, |it| it.zone)
    }

    /// Selects the nodes of a stream, in ascending order, and the position of its first leader among them.
    ///
    /// This follows `selectPeerGroup` and `setPreferred` in nats-server's `server/jetstream_cluster.go`, with the zone
    /// as `unique_tag`. The server shuffles the nodes and keeps the first of each zone before it compares their load,
    /// so streams are not balanced within a zone. It refuses more replicas than zones; here the zones take turns.
    pub(in crate::server) fn place(
        &self,
        mut candidates: Vec<Candidate>,
        replicas: usize,
        seed: Seed,
    ) -> (Vec<u8>, usize) {
        candidates.sort_by_cached_key(|it| seed.child("shuffle", it.node.into()));
        let has_zones = self.nodes.iter().any(|node| node.zone != self.zone(0));
        let rank = |(position, it): (usize, &Candidate)| {
            let shares_zone = |other: &&Candidate| self.zone(other.node) == self.zone(it.node);
            let turn = candidates[..position].iter().filter(shares_zone).count();
            let turn = if has_zones { turn } else { 0 };
            let replicated = if replicas > 1 { it.replicated } else { 0 };
            ((turn, replicated, it.streams, position), it.node)
        };
        let mut ranked: Vec<_> = candidates.iter().enumerate().map(rank).collect();
        ranked.sort_unstable();
        let mut nodes: Vec<u8> = ranked.iter().take(replicas).map(|it| it.1).collect();
        nodes.sort_unstable();
        let leader = seed.child("leader", 0).0 % nodes.len().max(1) as u64;
        (nodes, leader as usize)
    }

    /// The node of each of `connections` clients. Any node is equally likely, as for a client that shuffles the
    /// servers' URLs, but each round of clients covers all nodes.
    pub(in crate::server) fn homes(&self, connections: u32, seed: Seed) -> Vec<u8> {
        let round = |round: u64| {
            let seed = seed.child("homes", round);
            let mut nodes: Vec<u8> = (0..self.nodes.len().max(1) as u8).collect();
            nodes.sort_by_cached_key(|node| seed.child("shuffle", (*node).into()));
            nodes
        };
        let count = connections.max(1) as usize;
        (0..).flat_map(round).take(count).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topology(nodes: u32, zones: u32) -> Topology {
        let node = |index| NodeModel {
            zone: index % zones,
            ..NodeModel::default()
        };
        Topology {
            nodes: (0..nodes).map(node).collect(),
            ..Topology::default()
        }
    }

    /// Places `streams` streams in turn.
    fn place(topology: &Topology, streams: u64, replicas: usize) -> Vec<(Vec<u8>, usize)> {
        let candidate = |node| Candidate {
            node,
            streams: 0,
            replicated: 0,
        };
        let mut load: Vec<_> = (0..topology.nodes.len() as u8).map(candidate).collect();
        let index = |stream| {
            let placed = topology.place(load.clone(), replicas, Seed(stream));
            for node in &placed.0 {
                load[usize::from(*node)].streams += 1;
                load[usize::from(*node)].replicated += u32::from(replicas > 1);
            }
            placed
        };
        (0..streams).map(index).collect()
    }

    #[test]
    fn one_zone_balances_replicas() {
        for replicas in [1, 3, 5] {
            let placed = place(&topology(7, 1), 14, replicas);
            for node in 0..7 {
                let held = placed.iter().filter(|(nodes, _)| nodes.contains(&node));
                assert_eq!(held.count(), 2 * replicas);
            }
        }
    }

    #[test]
    fn replicas_cover_the_zones() {
        for (nodes, zones, replicas) in [(5, 3, 3), (64, 5, 3), (6, 2, 3), (9, 3, 5)] {
            let topology = topology(nodes, zones);
            for (nodes, _) in place(&topology, 50, replicas) {
                let mut held = vec![0; zones as usize];
                for node in &nodes {
                    held[topology.zone(*node) as usize] += 1;
                }
                assert_eq!(nodes.len(), replicas);
                assert_eq!(held.iter().max(), Some(&replicas.div_ceil(zones as usize)));
            }
        }
    }

    #[test]
    fn any_replica_may_lead() {
        let placed = place(&topology(3, 1), 300, 3);
        for position in 0..3 {
            let led = placed.iter().filter(|(_, leader)| *leader == position);
            assert!((70..130).contains(&led.count()));
        }
    }

    #[test]
    fn clients_spread_evenly() {
        let homes = topology(3, 1).homes(300, Seed(1));
        for node in 0..3 {
            assert_eq!(homes.iter().filter(|home| **home == node).count(), 100);
            // The publishers of one of three streams do not share a node.
            assert!(homes.iter().step_by(3).any(|home| *home == node));
        }
    }
}
