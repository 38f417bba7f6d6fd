//! Tracks which servers of a cluster are up and where each client is connected.

use super::disturb::NodeFault;
use super::hosted::HostedStream;
use super::message::ConnectionId;
use super::{Action, ClusterModel, Home, Server};
use tidegate_core::machine::{Sink, Time};

/// Which servers are up, and where clients are.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Servers {
    up: Vec<bool>,
    /// The current server of each client class. There is one class per server, and it moves when
    /// its server goes down.
    homes: Vec<u8>,
    /// When each server's pause ends.
    frozen_until: Vec<Time>,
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
            frozen_until: vec![Time::ZERO; usize::from(count)],
        }
    }

    /// The server of a client.
    #[inline(always)]
    pub(super) fn home(&self, connection: ConnectionId) -> u8 {
        self.homes[connection.0 as usize % self.homes.len()]
    }

    /// Marks a server as up or down. Returns false if unchanged.
    fn note(&mut self, server: u8, is_up: bool) -> bool {
        let Some(noted) = self.up.get_mut(usize::from(server)) else {
            return false;
        };
        if std::mem::replace(noted, is_up) == is_up {
            return false;
        }
        for home in 0..self.homes.len() {
            self.homes[home] = self.nearest(self.homes[home]);
        }
        true
    }

    /// The first server that is up, from this one on; this one if none is.
    fn nearest(&self, server: u8) -> u8 {
        let count = self.up.len();
        let mut others = (0..count).map(|step| (usize::from(server) + step) % count);
        others
            .find(|&other| self.up[other])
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
        self.servers.up.get(usize::from(server)) == Some(&true)
    }

    /// When a server's pause ends.
    pub(super) fn frozen_until(&self, server: u8) -> Time {
        let frozen = self.servers.frozen_until.get(usize::from(server));
        frozen.copied().unwrap_or_default()
    }

    /// The server that leads the first stream; without replicas, the one that it is on.
    pub fn leader(&self) -> Option<u8> {
        match self.places.iter().flatten().next()? {
            HostedStream::Alone(_) => self.is_up(0).then_some(0),
            HostedStream::Group(group) => group.leading(),
        }
    }

    /// The first server that is up and does not lead the first stream.
    pub fn follower(&self) -> Option<u8> {
        let leader = self.leader();
        let servers = 0..self.servers.up.len() as u8;
        servers
            .filter(|server| Some(*server) != leader)
            .find(|server| self.is_up(*server))
    }

    /// Whether all servers are up and every stream has a leader whose peers are all `current`, as
    /// STREAM.INFO defines it (`server/raft.go`, `Peers`).
    pub fn is_healthy(&self) -> bool {
        let is_current = |place: &HostedStream| match place {
            HostedStream::Alone(_) => true,
            HostedStream::Group(group) => group.is_current(),
        };
        self.servers.up.iter().all(|up| *up) && self.places.iter().flatten().all(is_current)
    }

    /// Injects a fault into a server. If it goes down, its clients are reassigned to the next live
    /// server; the driver decides when they reconnect. Disk and route faults also apply to servers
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
        for index in 0..self.places.len() {
            match &mut self.places[index] {
                Some(HostedStream::Alone(host)) if server == 0 => {
                    host.inject_standalone(now, what, &self.model.disk, out);
                }
                Some(HostedStream::Group(_)) => {
                    self.on_group(now, index as u32, out, |group, context, out| {
                        group.inject(now, usize::from(server), what, context, out);
                        None
                    });
                }
                Some(HostedStream::Alone(_)) | None => {}
            }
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
        what: NodeFault,
        out: &mut dyn Sink<Action>,
    ) -> bool {
        self.inject(now, server, what, out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_of_a_dead_server_go_on_to_the_next_and_stay_there() {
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
    fn clients_wait_for_the_first_server_when_none_is_up() {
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
