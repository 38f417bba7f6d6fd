//! How streams share a server: its hardware, its schedule and its batch limits.

use super::consumers::Consumers;
use super::hardware::{Hardware, HardwareModel};
use super::hosted::HostedStream;
use super::message::{ConnectionId, SubjectId};
use super::routes::mesh::Mesh;
use super::{Action, Server};
use tidegate_core::machine::{Sink, Time};
use tidegate_core::seed::Seed;
use tidegate_core::tournament::Tournament;

/// Summaries over several streams, which make a step independent of their number.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct StreamIndex {
    /// Each stream's next event.
    pub(super) due: Tournament,
    /// Each stream's open fast and atomic batches, with the server that counts them.
    batches: Vec<(u8, (u32, u32))>,
    /// Their totals by server. Without a topology, the first counts all.
    totals: Vec<(u32, u32)>,
}

impl StreamIndex {
    /// Updates a stream's open batches. Without a `leader`, they count where they did.
    #[inline]
    fn count_batches(&mut self, index: usize, leader: Option<u8>, new: (u32, u32)) {
        let (before, old) = self.batches[index];
        let server = leader.unwrap_or(before);
        self.batches[index] = (server, new);
        let total = &mut self.totals[usize::from(before)];
        *total = (total.0 - old.0, total.1 - old.1);
        let total = &mut self.totals[usize::from(server)];
        *total = (total.0 + new.0, total.1 + new.1);
    }
}

impl Server {
    /// Makes streams and clients compete for this hardware. Call it before the first message and, if it has a
    /// topology, before the first stream is created.
    ///
    /// # Panics
    /// If the topology does not have one node per server.
    pub fn install_hardware(&mut self, model: HardwareModel, seed: Seed) {
        let connections = model.connections.max(1);
        if let Some(topology) = &model.topology {
            self.servers
                .deploy(topology, connections + model.consumer_clients(), seed);
            let mesh = Mesh::new(topology, self.model.cluster.bits_per_second);
            self.mesh = Some(Box::new(mesh));
        }
        self.consumers = (!model.consumers.is_empty())
            .then(|| Box::new(Consumers::new(&model.consumers, connections, seed)));
        self.hardware = Some(Box::new(Hardware::new(model, &self.model, seed)));
    }

    /// Whether sockets cost time.
    pub const fn has_hardware(&self) -> bool {
        self.hardware.is_some()
    }

    /// Whether the servers run on the nodes of a [`Topology`](super::Topology).
    pub const fn has_topology(&self) -> bool {
        self.servers.has_topology()
    }

    /// Charges both ends of a client's connection for a publish, and returns when it enters the link.
    #[inline(always)]
    pub fn charge_publish(
        &mut self,
        now: Time,
        client: ConnectionId,
        subject: SubjectId,
        bytes: u64,
    ) -> Time {
        let Some(hardware) = &mut self.hardware else {
            return now;
        };
        // With a mesh, the route to the stream is charged when the message takes it.
        let stream = self
            .routes
            .get(subject.0 as usize)
            .filter(|_| self.mesh.is_none())
            .map(|index| *index as usize);
        let unreplicated = stream.filter(|index| {
            matches!(
                self.hosted_streams.get(*index),
                Some(Some(HostedStream::Standalone(_)))
            )
        });
        let target = unreplicated.map(|index| hardware.server_of(index));
        hardware.upstream(now, client, self.servers.home(client), target, bytes)
    }

    /// Like [`Server::charge_publish`], for a reply.
    pub fn charge_reply(&mut self, now: Time, client: ConnectionId, bytes: u64) -> Time {
        let hardware = self.hardware.as_mut();
        hardware.map_or(now, |hardware| {
            hardware.downstream(now, client, self.servers.home(client), bytes)
        })
    }

    /// Schedules the work that a stream has just started. Call it after every change to a stream.
    #[inline]
    pub(super) fn reschedule(&mut self, now: Time, index: u32) {
        if self.hardware.is_some() || self.index.is_some() {
            self.reschedule_shared(now, index as usize);
        }
    }

    #[inline(never)]
    fn reschedule_shared(&mut self, now: Time, index: usize) {
        if let Some(hardware) = &mut self.hardware
            && let Some(Some(HostedStream::Standalone(host))) = self.hosted_streams.get_mut(index)
            && host.needs_cpu()
        {
            let server = match self.mesh {
                Some(_) => host.node.into(),
                None => hardware.server_of(index),
            };
            host.schedule(now, server, hardware, &self.model);
        }
        if let Some(streams) = &mut self.index
            && let Some(Some(hosted)) = self.hosted_streams.get(index)
        {
            streams.due.set(index, hosted.next().0);
            let leader = self
                .mesh
                .as_ref()
                .and_then(|_| hosted.leader_among(|_| true));
            streams.count_batches(index, leader, hosted.open_batches());
        }
        if self.mesh.is_some() || self.consumers.is_some() {
            let is_over = |hardware: &Hardware| now >= hardware.window().until();
            if self.lags.is_none() && self.hardware.as_deref().is_some_and(is_over) {
                self.lags = Some(self.current_lags());
            }
            if let Some(consumers) = &mut self.consumers
                && let Some(Some(hosted)) = self.hosted_streams.get(index)
            {
                consumers.notice(now, index as u32, hosted);
            }
            self.update_cluster_due();
        }
    }

    /// Caches the next event of the mesh and the consumers, which every step reads.
    #[inline]
    pub(super) fn update_cluster_due(&mut self) {
        let mesh = self.mesh.as_ref().map_or(Time::NEVER, |mesh| mesh.due());
        self.cluster_due = mesh.min(self.consumers_due());
    }

    #[inline]
    pub(super) fn consumers_due(&self) -> Time {
        let consumers = self.consumers.as_ref();
        consumers.map_or(Time::NEVER, |consumers| consumers.due())
    }

    /// Handles the next event of the mesh or the consumers.
    pub(super) fn cluster_turn(&mut self, now: Time, out: &mut dyn Sink<Action>) {
        match (&mut self.consumers, &mut self.hardware) {
            (Some(consumers), Some(hardware)) if consumers.due() <= now => {
                let delivery = consumers.wake(now, &self.hosted_streams, &self.servers, hardware);
                if let Some(delivery) = delivery {
                    self.raft_events.record_delivery(now, delivery);
                }
            }
            _ => self.deliver_forwarded(now, out),
        }
        self.update_cluster_due();
    }

    /// Rebuilds the index after streams were added, removed or changed.
    pub(super) fn reschedule_all(&mut self, now: Time) {
        let count = self.hosted_streams.len();
        self.index = (count > 1).then(|| StreamIndex {
            due: Tournament::new(count),
            batches: vec![(0, (0, 0)); count],
            totals: vec![(0, 0); self.servers.count()],
        });
        (0..count).for_each(|index| self.reschedule(now, index as u32));
    }

    /// Fast and atomic batches registered on the other streams of the same server.
    pub(super) fn elsewhere(&self, index: u32) -> (u32, u32) {
        self.index.as_ref().map_or((0, 0), |streams| {
            let (server, own) = streams
                .batches
                .get(index as usize)
                .copied()
                .unwrap_or_default();
            let total = streams.totals[usize::from(server)];
            (total.0 - own.0, total.1 - own.1)
        })
    }
}
