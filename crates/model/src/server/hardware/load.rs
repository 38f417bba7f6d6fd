//! How busy the hardware was during the measurement window.

use crate::server::Server;
use crate::server::hosted::HostedStream;
use tidegate_core::machine::Time;
use tidegate_core::storage::device::DeviceTime;

/// The busy time of each resource during [`HardwareModel::window`](crate::server::HardwareModel::window).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct HardwareLoad {
    /// One per node of the [`Topology`](crate::server::Topology); empty without one.
    pub nodes: Vec<NodeLoad>,
    /// The busiest thread that runs publishers.
    pub publisher_thread: Time,
    /// The CPU time of each server, and last of all clients, during the whole run.
    pub processes: Vec<Time>,
    /// Messages that consumers delivered during the whole run.
    pub delivered: u64,
    /// Messages that they have yet to deliver.
    pub undelivered: u64,
    /// The most messages that one server stored, as a leader or a follower.
    pub most_stored: u64,
    /// The busiest serial loop of each kind.
    pub loops: LoopTimes,
}

/// The busy time of a stream's serial loops.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct LoopTimes {
    /// Checks messages, and stores or proposes them.
    pub ingest: Time,
    /// Appends to the Raft log.
    pub log: Time,
    /// Stores committed entries.
    pub apply: Time,
}

/// The busy time of one node's resources.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct NodeLoad {
    /// The streams that it leads now.
    pub leaders: u32,
    /// The streams that it has a replica of.
    pub replicas: u32,
    /// Summed over the cores.
    pub cpu: Time,
    /// Its interface, receiving.
    pub inbound: Time,
    /// Its interface, sending.
    pub outbound: Time,
    /// The time that its disk needs for the writes.
    pub disk: DeviceTime,
    /// The name and busy time of its busiest serial loop.
    pub busiest_loop: Option<(String, Time)>,
    /// The lag of its slowest replica at the end of the window.
    pub lag: Lag,
}

/// How far a replica is behind the most advanced one of its stream.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct Lag {
    /// Messages that it has yet to store.
    pub behind: u64,
    /// Messages that the stream has stored.
    pub total: u64,
}

impl NodeLoad {
    /// Keeps a loop if it is the busiest so far.
    pub(in crate::server) fn compare(&mut self, busy: Time, name: impl FnOnce() -> String) {
        if busy > self.busiest_loop.as_ref().map_or(Time::ZERO, |it| it.1) {
            self.busiest_loop = Some((name(), busy));
        }
    }
}

impl Server {
    /// The load on the hardware so far, or `None` without hardware.
    pub fn load(&self) -> Option<HardwareLoad> {
        let mut load = self.hardware.as_ref()?.load(&self.servers);
        for hosted in self.hosted_streams.iter().flatten() {
            match hosted {
                HostedStream::Standalone(host) => {
                    load.loops.ingest = load.loops.ingest.max(host.busy());
                }
                HostedStream::Group(group) => group.raise_loops(&mut load.loops),
            }
        }
        for consumer in self.consumers.iter().flat_map(|it| it.all()) {
            load.delivered += consumer.delivered;
            load.undelivered += consumer.backlog();
        }
        if load.nodes.is_empty() {
            return Some(load);
        }
        let lags = self.lags.clone().unwrap_or_else(|| self.current_lags());
        for (node, lag) in load.nodes.iter_mut().zip(lags) {
            node.lag = lag;
        }
        for index in self.hosted_streams.iter().flatten() {
            let name = index.stream().name();
            if let Some(leader) = index.leader_among(|node| self.servers.is_up(node)) {
                load.nodes[usize::from(leader)].leaders += 1;
            }
            for node in index.nodes() {
                load.nodes[usize::from(node)].replicas += 1;
            }
            let mut compare = |node: u8, what: &str, busy| {
                load.nodes[usize::from(node)].compare(busy, || format!("stream {name} {what}"));
            };
            match index {
                HostedStream::Standalone(host) => compare(host.node, "ingest", host.busy()),
                HostedStream::Group(group) => group.each_loop(compare),
            }
        }
        for consumer in self.consumers.iter().flat_map(|it| it.all()) {
            let Some(Some(index)) = self.hosted_streams.get(consumer.model.stream as usize) else {
                continue;
            };
            for (what, thread) in [("delivery", consumer.delivery), ("acks", consumer.acks)] {
                let name = || format!("consumer of {} {what}", index.stream().name());
                load.nodes[usize::from(consumer.node)].compare(thread.busy(), name);
            }
        }
        Some(load)
    }

    /// For each node, the replica that lacks the most messages.
    #[cold]
    pub(in crate::server) fn current_lags(&self) -> Vec<Lag> {
        let mut lags = vec![Lag::default(); self.servers.count()];
        for index in self.hosted_streams.iter().flatten() {
            let HostedStream::Group(group) = index else {
                continue;
            };
            let total = group.stored().map(|(_, stored)| stored).max().unwrap_or(0);
            for (node, stored) in group.stored() {
                let (lag, behind) = (&mut lags[usize::from(node)], total - stored);
                if behind > lag.behind {
                    *lag = Lag { behind, total };
                }
            }
        }
        lags
    }
}
