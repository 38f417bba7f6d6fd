//! Tracks which servers of a cluster are up and where each client is connected.

mod drain;

use self::drain::Draining;
use super::disturb::NodeFault;
use super::hardware::placement;
use super::hardware::topology::{Candidate, Topology};
use super::hosted::HostedStream;
use super::message::ConnectionId;
use super::{Action, ClusterModel, Home, Server};
use tidegate_core::machine::{Sink, Time};
use tidegate_core::seed::Seed;

/// Which servers are up, and where clients are.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Servers {
    up: Vec<bool>,
    /// The current server of each client class. There is one class per server or, with a topology, per
    /// connection. It moves when its server goes down.
    homes: Vec<u8>,
    draining: Draining,
    /// When each server's pause ends.
    frozen_until: Vec<Time>,
    /// The latency of every route, unless there is a topology.
    latency: Time,
    /// The nodes, and the seed of placements on them.
    topology: Option<(Topology, Seed)>,
}

impl Servers {
    pub(super) fn new(model: &ClusterModel) -> Self {
        let count = model.servers.max(1);
        let home = |class| match model.home {
            Home::First => 0,
            Home::InTurn => class,
        };
        Self {
            up: vec![true; usize::from(count)],
            homes: (0..count).map(home).collect(),
            draining: Draining::default(),
            frozen_until: vec![Time::ZERO; usize::from(count)],
            latency: model.latency,
            topology: None,
        }
    }

    /// Runs the servers on the nodes of `topology`, with this many clients.
    pub(super) fn deploy(&mut self, topology: &Topology, connections: u32, seed: Seed) {
        assert_eq!(topology.nodes.len(), self.count(), "a node per server");
        self.homes = topology.homes(connections, seed);
        self.topology = Some((topology.clone(), seed));
    }

    pub(super) const fn has_topology(&self) -> bool {
        self.topology.is_some()
    }

    pub(super) const fn count(&self) -> usize {
        self.up.len()
    }

    #[inline]
    pub(super) fn is_up(&self, server: u8) -> bool {
        self.up.get(usize::from(server)) == Some(&true)
    }

    /// The servers that are up.
    pub(super) fn running(&self) -> impl Iterator<Item = u8> {
        (0..self.count() as u8).filter(|server| self.is_up(*server))
    }

    /// One-way latency between two servers.
    pub(super) fn latency(&self, from: u8, to: u8) -> Time {
        let topology = self.topology.as_ref();
        topology.map_or(self.latency, |(it, _)| it.latency_between(from, to))
    }

    /// The server of a client.
    #[inline(always)]
    pub(super) fn home(&self, connection: ConnectionId) -> u8 {
        let index = connection.0 as usize;
        let own = self
            .draining
            .home(connection)
            .or_else(|| self.homes.get(index).copied());
        own.unwrap_or_else(|| self.homes[index % self.homes.len()])
    }

    /// Marks a server as up or down. Returns false if unchanged.
    fn note(&mut self, server: u8, is_up: bool) -> bool {
        let Some(noted) = self.up.get_mut(usize::from(server)) else {
            return false;
        };
        if std::mem::replace(noted, is_up) == is_up {
            return false;
        }
        self.draining.end(server);
        self.move_clients();
        true
    }

    /// Moves each client class whose server accepts no clients.
    fn move_clients(&mut self) {
        let accepts = |server: &u8| self.accepts_clients(*server);
        let running: Vec<u8> = self.running().filter(accepts).collect();
        // Clients that shuffle the servers' URLs spread over all that remain.
        let mut spread = running.iter().cycle();
        for class in 0..self.homes.len() {
            let home = self.homes[class];
            self.homes[class] = if self.has_topology() && !self.accepts_clients(home) {
                spread.next().copied().unwrap_or(home)
            } else {
                self.nearest(home)
            };
        }
    }

    /// The first server that accepts clients, from this one on; this one if none does.
    fn nearest(&self, server: u8) -> u8 {
        let count = self.up.len();
        let mut others = (0..count).map(|step| (usize::from(server) + step) % count);
        others
            .find(|&other| self.accepts_clients(other as u8))
            .map_or(server, |other| other as u8)
    }
}

impl Server {
    /// The server of the cluster that a client is connected to, by number.
    pub fn home(&self, connection: ConnectionId) -> u8 {
        self.servers.home(connection)
    }

    /// How many servers the cluster has.
    pub const fn server_count(&self) -> u8 {
        self.servers.up.len() as u8
    }

    /// Whether a server of the cluster is up.
    pub fn is_up(&self, server: u8) -> bool {
        self.servers.is_up(server)
    }

    /// The zone of a server; 0 without a topology.
    pub fn zone_of(&self, server: u8) -> u32 {
        let topology = self.servers.topology.as_ref();
        topology.map_or(0, |(topology, _)| topology.zone(server))
    }

    /// The servers that hold a replica of a stream, in ascending order.
    pub fn replicas_of(&self, stream: &str) -> Vec<u8> {
        self.hosted_stream(stream)
            .iter()
            .flat_map(|it| it.nodes())
            .collect()
    }

    /// The running server that leads a stream, if one does.
    pub fn leader_of(&self, stream: &str) -> Option<u8> {
        self.hosted_stream(stream)?
            .leader_among(|node| self.is_up(node))
    }

    /// The nodes of the next new stream, and the position of its leader among them.
    pub(super) fn select_nodes(&self, index: u32, replicas: usize) -> (Vec<u8>, usize) {
        let Some((topology, seed)) = &self.servers.topology else {
            let leader = placement(index as usize, replicas);
            return ((0..replicas as u8).collect(), leader);
        };
        let idle = |node| Candidate {
            node,
            streams: 0,
            replicated: 0,
        };
        let mut candidates: Vec<_> = (0..self.server_count()).map(idle).collect();
        for hosted in self.hosted_streams.iter().flatten() {
            for node in hosted.nodes() {
                let candidate = &mut candidates[usize::from(node)];
                candidate.streams += 1;
                candidate.replicated += u32::from(matches!(hosted, HostedStream::Group(_)));
            }
        }
        match topology.pinned.get(index as usize) {
            Some(pinned) if pinned.len() == replicas => {
                candidates.retain(|candidate| pinned.contains(&candidate.node));
            }
            _ => candidates.retain(|candidate| self.is_up(candidate.node)),
        }
        let seed = seed.child("placement", self.created.into());
        topology.place(candidates, replicas, seed)
    }

    /// When a server's pause ends.
    pub(super) fn frozen_until(&self, server: u8) -> Time {
        let frozen = self.servers.frozen_until.get(usize::from(server));
        frozen.copied().unwrap_or_default()
    }

    /// The server that leads the first stream; without replicas, the one that it is on.
    pub fn leader(&self) -> Option<u8> {
        match self.hosted_streams.iter().flatten().next()? {
            HostedStream::Standalone(host) => self.is_up(host.node).then_some(host.node),
            HostedStream::Group(group) => group.leading_node(),
        }
    }

    /// The first server that is up and does not lead the first stream, preferring those with a replica of it.
    pub fn follower(&self) -> Option<u8> {
        let leader = self.leader();
        let first = self.hosted_streams.iter().flatten().take(1);
        first
            .flat_map(HostedStream::nodes)
            .chain(0..self.server_count())
            .filter(|server| Some(*server) != leader)
            .find(|server| self.is_up(*server))
    }

    /// Whether all servers are up and every stream has a leader whose peers are all `current`, as
    /// STREAM.INFO defines it (`server/raft.go`, `Peers`).
    pub fn is_healthy(&self) -> bool {
        let is_current = |hosted: &HostedStream| match hosted {
            HostedStream::Standalone(_) => true,
            HostedStream::Group(group) => group.is_current(),
        };
        self.servers.up.iter().all(|up| *up) && self.hosted_streams.iter().flatten().all(is_current)
    }

    /// Injects a fault into a server, and so into every stream on it. If it goes down, its clients are
    /// reassigned to live servers; the driver decides when they reconnect. Disk and route faults also apply to servers
    /// that are down.
    ///
    /// Returns false if the server does not exist or is already in the requested up or down state.
    pub fn inject(
        &mut self,
        now: Time,
        server: u8,
        what: NodeFault,
        out: &mut dyn Sink<Action>,
    ) -> bool {
        let happens = match what {
            NodeFault::Kill | NodeFault::Shutdown | NodeFault::PowerLoss => {
                self.servers.note(server, false)
            }
            NodeFault::Start => self.servers.note(server, true),
            NodeFault::Freeze(_) => self.is_up(server),
            _ => usize::from(server) < self.servers.up.len(),
        };
        if !happens {
            return false;
        }
        match what {
            NodeFault::Kill | NodeFault::PowerLoss => {
                self.servers.frozen_until[usize::from(server)] = Time::ZERO;
                self.forget_requests(server);
            }
            NodeFault::Freeze(until) => {
                let frozen = &mut self.servers.frozen_until[usize::from(server)];
                *frozen = until.max(*frozen);
                self.update_api_due();
            }
            _ => {}
        }
        if let Some(mesh) = &mut self.mesh {
            mesh.inject(now, server, what, out);
        }
        for index in 0..self.hosted_streams.len() {
            match &mut self.hosted_streams[index] {
                Some(HostedStream::Standalone(host)) if server == host.node => {
                    host.inject_standalone(now, what, &self.model.disk, out);
                }
                Some(HostedStream::Group(group)) => {
                    let Some((replica, fault)) = group.localize(server, what) else {
                        continue;
                    };
                    self.on_group(now, index as u32, out, |group, context, out| {
                        group.inject(now, replica, fault, context, out);
                        None
                    });
                }
                Some(HostedStream::Standalone(_)) | None => {}
            }
        }
        if what == NodeFault::Start && self.servers.up.len() == 1 {
            self.forget_memory_streams(out);
        }
        if let Some(hardware) = self.hardware.as_mut().filter(|_| what.ends_process()) {
            hardware.reset_disk(server.into());
        }
        self.reschedule_all(now);
        true
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `inject`"]
    pub fn befall(
        &mut self,
        now: Time,
        server: u8,
        fault: NodeFault,
        out: &mut dyn Sink<Action>,
    ) -> bool {
        self.inject(now, server, fault, out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_fail_over_and_stay() {
        let model = ClusterModel {
            servers: 3,
            ..ClusterModel::default()
        };
        let mut servers = Servers::new(&model);
        assert!(servers.note(1, false));
        assert!(!servers.note(1, false), "it is down already");
        assert_eq!(servers.homes, [0, 2, 2]);
        assert!(servers.note(2, false));
        assert_eq!(servers.homes, [0, 0, 0]);
        assert!(servers.note(1, true));
        assert_eq!(servers.homes, [0, 0, 0]);
        assert!(servers.note(0, false));
        assert_eq!(servers.homes, [1, 1, 1]);
    }

    #[test]
    fn clients_wait_for_first_restart() {
        let mut servers = Servers::new(&ClusterModel {
            servers: 3,
            ..ClusterModel::default()
        });
        for server in 0..3 {
            servers.note(server, false);
        }
        servers.note(1, true);
        assert_eq!(servers.homes, [1, 1, 1]);
    }
}
