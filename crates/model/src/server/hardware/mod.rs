//! What streams and clients compete for: cores, disks, sockets and network interfaces.
//!
//! A server without hardware gives each stream unlimited cores and its own disk, and handles sockets for free.
//! Hardware without a [`Topology`] has identical hosts, no interfaces, and disks that do one thing at a time.

pub(super) mod load;
mod processors;
mod sockets;
pub(super) mod topology;

use self::load::{HardwareLoad, NodeLoad};
use self::processors::Processors;
pub(super) use self::sockets::ConsumerPath;
use self::sockets::Socket;
use self::topology::{NodeModel, Topology};
use super::ServerModel;
use super::cluster::Servers;
use super::consumers::ConsumerModel;
use crate::net::link::Link;
use crate::raft::io::Write;
use tidegate_core::cpu::{Cpu, CpuModel, Thread};
use tidegate_core::machine::Time;
use tidegate_core::net::interface::Interface;
use tidegate_core::seed::Seed;
use tidegate_core::storage::device::Device;
use tidegate_core::storage::meter::Meter;
use tidegate_core::window::Window;

/// The syncs of an atomic batch's staging store, whatever the sync policy: two metadata files, their directory after
/// each, and the messages (`newBatchStore` in nats-server's `server/jetstream_batching.go`).
const STAGING_SYNCS: u64 = 5;
/// The longest that a goroutine keeps its processor while it waits for a sync. `results/accuracy.md` has
/// the measurement.
const MAX_SYNC_HOLD: Time = Time::from_micros(200);
/// A stream's Raft log is compacted at this size, or else every two to three minutes (`monitorStream` in nats-server's
/// `server/jetstream_cluster.go`).
const COMPACTION_BYTES: u64 = 8 << 20;
const COMPACTION_INTERVAL: Time = Time::from_secs(150);
/// A busy consumer's log is compacted this often (`minSnapDelta` in `monitorConsumer`).
const CONSUMER_COMPACTION_INTERVAL: Time = Time::from_secs(10);

/// The hosts of a deployment, and the CPU costs that [`ServerModel`] lacks.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct HardwareModel {
    /// The processor of each server's host.
    pub cpu: CpuModel,
    /// All servers and clients run on one host.
    pub shared: bool,
    /// All connections pass through a proxy thread on the clients' host.
    pub proxied: bool,
    /// The servers over which clients and streams are spread; by default, one per replica.
    pub servers: Option<u8>,
    /// The threads over which clients are spread.
    pub client_threads: u16,
    /// The sockets over which clients are spread.
    pub connections: u32,
    /// Per socket write, and again per read.
    pub socket: Time,
    /// Per frame at each end of a socket.
    pub frame: Time,
    /// Per KiB at each end of a socket.
    pub frame_kibibyte: Time,
    /// Per frame, in addition, for each client. Clients beyond the list have no extra cost.
    pub client_frame: Vec<Time>,
    /// Per reply that a stream builds.
    pub ack: Time,
    /// Per append entry on each replica.
    pub entry: Time,
    /// Per write to a file.
    pub write: Time,
    /// Per KiB written to a file.
    pub write_kibibyte: Time,
    /// Per message staged for an atomic batch.
    pub stage: Time,
    /// Per atomic batch that is staged in a file. Without a topology, it includes the waits for the disk.
    pub stage_file: Time,
    /// Per stored message, in a section that only one stream of a server can be in. It adds no CPU time.
    pub contention: Time,
    /// The socket costs of a client in thousandths of a server's, if they differ.
    pub client_permille: Option<u16>,
    /// When the [`HardwareLoad`] is measured.
    pub window: Window,
    /// The nodes of a cluster. Unless hosts are `shared`, each client then has a machine of its own. The fields below
    /// need a topology.
    pub topology: Option<Topology>,
    /// Per sync, in addition to the wait for the disk.
    pub sync: Time,
    /// Per write or read on a client's socket, in addition.
    pub tls_socket: Time,
    /// Per KiB at each end of a client's socket, in addition.
    pub tls_kibibyte: Time,
    /// The consumers that read the streams.
    pub consumers: Vec<ConsumerModel>,
    /// Per message that a consumer delivers.
    pub deliver: Time,
    /// Per ack or pull request that a consumer receives.
    pub consumer_ack: Time,
    /// Per delivery and per ack on each replica of a replicated consumer.
    pub consumer_update: Time,
}

impl HardwareModel {
    pub(super) fn consumer_clients(&self) -> u32 {
        self.consumers.iter().map(|consumer| consumer.clients).sum()
    }
}

/// The totals of a slice of messages.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Work {
    pub(super) bytes: u64,
    /// Expected writes, assuming that no message is rejected.
    pub(super) writes: u64,
    pub(super) write_bytes: u64,
    /// Messages of atomic batches, and how many of them open one.
    pub(super) staged: u64,
    pub(super) atomic_batches: u64,
    /// The part of `writes` that atomic batches make.
    pub(super) atomic_writes: u64,
}

/// Where the stream loop puts a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Destination {
    Memory,
    File,
    /// A file that another thread writes (`persist_mode: async`).
    Buffer,
    Raft,
}

/// The state of the shared resources.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Hardware {
    model: HardwareModel,
    servers: usize,
    /// One per server and, without a topology, one for the clients; or one for all.
    hosts: Vec<Cpu>,
    /// Without a topology: when each server's disk is free.
    disks: Vec<Time>,
    /// With a topology: each host's disk, and each server's interface.
    devices: Vec<Device>,
    inbound: Vec<Interface>,
    outbound: Vec<Interface>,
    /// With a topology: each server's Go scheduler.
    processors: Vec<Processors>,
    /// Whether every write is synced.
    syncs: bool,
    /// Without a topology: the bandwidth of each route, by sender and receiver.
    wires: Vec<Link>,
    route_latency: Time,
    /// The routes, then both directions of each publisher's connection, then of each consumer's.
    sockets: Vec<Socket>,
    /// The writer and reader of each socket, then the publishers' threads, the consumers' and the proxy.
    threads: Vec<Thread>,
    client_threads: u32,
    /// The CPU time of each server, then of the clients.
    processes: Vec<Time>,
    /// The messages that each server stored during the window.
    stored: Vec<u64>,
    /// When each server's streams have all left their common section.
    uncontended: Vec<Time>,
    /// By client: the server of its unreplicated stream. A replica group routes its own messages.
    targets: Vec<Option<u8>>,
}

/// A modelled thread, and the server that it runs on.
pub(super) struct Worker<'a> {
    server: usize,
    thread: &'a mut Thread,
}

impl<'a> Worker<'a> {
    pub(super) const fn new(server: usize, thread: &'a mut Thread) -> Self {
        Self { server, thread }
    }
}

impl Hardware {
    pub(super) fn new(mut model: HardwareModel, server: &ServerModel, seed: Seed) -> Self {
        model.connections = model.connections.max(1);
        let nodes = model.topology.as_ref().map_or(&[][..], |it| &it.nodes);
        let servers = match nodes.len() {
            0 => usize::from(
                server
                    .cluster
                    .servers
                    .max(model.servers.unwrap_or(1))
                    .max(1),
            ),
            count => count,
        };
        let has_client_machines = !nodes.is_empty() && !model.shared;
        let (hosts, client_threads) = match (model.shared, has_client_machines) {
            (_, true) => (servers, model.connections),
            (true, _) => (1, model.client_threads.max(1).into()),
            (false, _) => (servers + 1, model.client_threads.max(1).into()),
        };
        let host = |index: usize| {
            let mut cpu = model.cpu;
            match nodes.get(index) {
                Some(node) => cpu.cores = node.cores,
                None if index == servers => cpu.cores = model.client_threads,
                None => {}
            }
            Cpu::new(cpu, seed.child("cpu", index as u64)).measuring(model.window)
        };
        let device = |node: &NodeModel| Device::new(node.disk, model.window);
        let interface = |node: &NodeModel| Interface::new(node.nic_bytes_per_second, model.window);
        let consumers = model.consumer_clients() as usize;
        let sockets = servers * servers + 2 * (model.connections as usize + consumers);
        let threads = 2 * sockets + client_threads as usize + consumers + 1;
        Self {
            servers,
            hosts: (0..hosts).map(host).collect(),
            disks: vec![Time::ZERO; servers],
            devices: nodes.iter().take(hosts).map(device).collect(),
            processors: nodes
                .iter()
                .map(|node| Processors::new(node.processors))
                .collect(),
            syncs: server.disk.syncs(),
            inbound: nodes.iter().map(interface).collect(),
            outbound: nodes.iter().map(interface).collect(),
            wires: vec![
                Link::new(Time::ZERO, server.cluster.bits_per_second, u64::MAX);
                if nodes.is_empty() {
                    servers * servers
                } else {
                    0
                }
            ],
            route_latency: server.cluster.latency,
            sockets: vec![Socket::default(); sockets],
            threads: vec![Thread::default(); threads],
            client_threads,
            processes: vec![Time::ZERO; servers + 1],
            stored: vec![0; servers],
            uncontended: vec![Time::ZERO; servers],
            targets: Vec::new(),
            model,
        }
    }

    pub(super) const fn window(&self) -> Window {
        self.model.window
    }

    /// The busy time of the hosts, the disks and the sockets' threads.
    pub(super) fn load(&self, servers: &Servers) -> HardwareLoad {
        let node = |node: usize| NodeLoad {
            cpu: self.hosts[self.host(node)].busy(),
            inbound: self.inbound[node].busy(),
            outbound: self.outbound[node].busy(),
            disk: self.devices[self.host(node)].accepted(),
            ..NodeLoad::default()
        };
        let mut load = HardwareLoad {
            nodes: (0..self.inbound.len()).map(node).collect(),
            processes: self.processes.clone(),
            most_stored: self.stored.iter().copied().max().unwrap_or(0),
            ..HardwareLoad::default()
        };
        self.add_socket_load(&mut load, servers);
        load
    }

    /// Without a topology: the server that is charged for an unreplicated stream.
    pub(super) const fn server_of(&self, stream: usize) -> usize {
        placement(stream, self.servers)
    }

    /// Discards the pending writes of a server that went down.
    pub(super) fn reset_disk(&mut self, server: usize) {
        self.disks[server] = Time::ZERO;
    }

    /// When a stream loop finishes a slice of `messages`.
    pub(super) fn ingest(
        &mut self,
        now: Time,
        worker: Worker<'_>,
        messages: u64,
        work: Work,
        destination: Destination,
        model: &ServerModel,
    ) -> Time {
        let mut cost = times(model.message_cost, messages) + times(self.model.stage, work.staged);
        let mut admitted = now;
        if destination != Destination::Raft {
            cost += store_cost(work.writes, work.write_bytes, model);
            admitted = self.store(now, worker.server, work.writes);
        }
        if destination == Destination::File {
            cost += self.file_cost(work.writes, work.write_bytes)
                + times(self.model.stage_file, work.atomic_batches);
        }
        let end = match destination {
            Destination::File if self.has_devices() => {
                // A commit syncs the whole batch once.
                let commits = work.writes - work.atomic_writes + work.atomic_batches;
                let syncs = self.synced(commits);
                // `stage_file` includes the CPU time of the staging syncs.
                cost += times(self.model.sync, syncs);
                let syncs = syncs + STAGING_SYNCS * work.atomic_batches;
                self.write(now, worker, cost, syncs, work.write_bytes)
            }
            Destination::Buffer if self.has_devices() => {
                self.write(now, worker, cost, 0, work.write_bytes)
            }
            Destination::File => {
                let disk = model.disk.span(work.writes, work.write_bytes);
                self.run(now, worker, cost, disk)
            }
            Destination::Memory | Destination::Buffer | Destination::Raft => {
                self.run(now, worker, cost, Time::ZERO)
            }
        };
        end.max(admitted)
    }

    /// Charges a stream loop for the replies that it sent.
    pub(super) fn reply(&mut self, now: Time, worker: Worker<'_>, replies: u64) {
        self.run(now, worker, times(self.model.ack, replies), Time::ZERO);
    }

    /// When a replica finishes a write to its Raft log.
    pub(super) fn append(
        &mut self,
        now: Time,
        worker: Worker<'_>,
        write: Write,
        log: &mut Meter,
        to_file: bool,
        model: &ServerModel,
    ) -> Time {
        let mut cost = times(self.model.entry, write.records)
            + model
                .cluster
                .propose_span(write.proposals, write.record_bytes);
        if to_file {
            cost += self.file_cost(write.records, write.record_bytes);
        }
        if to_file && self.has_devices() {
            let syncs = self.synced(write.records);
            if syncs == 0 && write.records > 0 {
                let filled = log.time_for(now, COMPACTION_BYTES).unwrap_or(Time::ZERO);
                log.add(now, write.record_bytes);
                let host = self.host(worker.server);
                let ready = self.write(now, worker, cost, 0, write.file_bytes);
                let lifetime = filled.min(COMPACTION_INTERVAL);
                return ready.max(self.devices[host].write_log(now, write.record_bytes, lifetime));
            }
            let bytes = write.record_bytes + write.file_bytes;
            return self.write(
                now,
                worker,
                cost + times(self.model.sync, syncs),
                syncs,
                bytes,
            );
        }
        let disk = if to_file {
            model.disk.span(write.records, write.record_bytes)
        } else {
            Time::ZERO
        };
        self.run(now, worker, cost, disk)
    }

    /// When a replica has stored the messages of a committed entry. Its log is durable, so the store is not synced.
    pub(super) fn apply(
        &mut self,
        now: Time,
        worker: Worker<'_>,
        messages: u64,
        bytes: u64,
        to_file: bool,
        model: &ServerModel,
    ) -> Time {
        let cost = store_cost(messages, bytes, model);
        let admitted = self.store(now, worker.server, messages);
        let end = if !to_file {
            self.run(now, worker, cost, Time::ZERO)
        } else if self.has_devices() {
            self.write(now, worker, cost + self.file_cost(1, bytes), 0, bytes)
        } else {
            let disk = model.disk.files_span(0, bytes);
            self.run(now, worker, cost + self.file_cost(1, bytes), disk)
        };
        end.max(admitted)
    }

    /// When a consumer has read these messages from the store and queued them for its client.
    pub(super) fn deliver(&mut self, now: Time, worker: Worker<'_>, messages: u64) -> Time {
        self.run(now, worker, times(self.model.deliver, messages), Time::ZERO)
    }

    /// When a consumer has handled these acks and pull requests.
    pub(super) fn acknowledge(&mut self, now: Time, worker: Worker<'_>, acks: u64) -> Time {
        self.run(
            now,
            worker,
            times(self.model.consumer_ack, acks),
            Time::ZERO,
        )
    }

    /// When a consumer's replica has logged and applied one append entry of deliveries and acks.
    pub(super) fn log_updates(
        &mut self,
        now: Time,
        worker: Worker<'_>,
        updates: u64,
        bytes: u64,
        to_file: bool,
    ) -> Time {
        let cost = self.model.entry + times(self.model.consumer_update, updates);
        if !to_file {
            return self.run(now, worker, cost, Time::ZERO);
        }
        let cost = cost + self.file_cost(1, bytes);
        // Only the nodes of a topology have a disk that consumers share with the streams.
        if !self.has_devices() {
            return self.run(now, worker, cost, Time::ZERO);
        }
        if self.syncs {
            return self.write(now, worker, cost + self.model.sync, 1, bytes);
        }
        let host = self.host(worker.server);
        let ready = self.compute(now, worker.server, worker.thread, cost);
        ready.max(self.devices[host].write_log(now, bytes, CONSUMER_COMPACTION_INTERVAL))
    }

    /// Counts messages that a server stores, and returns when they have passed the section that its streams share.
    fn store(&mut self, now: Time, server: usize, messages: u64) -> Time {
        if self.model.window.contains(now) {
            self.stored[server] += messages;
        }
        if self.model.contention == Time::ZERO || messages == 0 {
            return now;
        }
        let free = &mut self.uncontended[server];
        *free = now.max(*free) + times(self.model.contention, messages);
        *free
    }

    const fn has_devices(&self) -> bool {
        !self.devices.is_empty()
    }

    /// How many of these writes are synced.
    const fn synced(&self, writes: u64) -> u64 {
        if self.syncs { writes } else { 0 }
    }

    /// The end of a job that writes `bytes` to a device in `syncs` syncs or, without any, to its page cache.
    fn write(&mut self, now: Time, worker: Worker<'_>, cost: Time, syncs: u64, bytes: u64) -> Time {
        let Worker { server, thread } = worker;
        let host = self.host(server);
        let ready = self.compute(now, server, thread, cost);
        match (syncs, bytes) {
            (0, 0) => ready,
            (0, _) => ready.max(self.devices[host].write(now, bytes)),
            _ => {
                let (end, alone) = self.devices[host].sync(now, ready, syncs, bytes);
                thread.blocked(self.model.window.overlap(end - alone, end));
                let held = alone.min(times(MAX_SYNC_HOLD, syncs));
                end.max(self.processors[server].hold(now, held, self.processes[server]))
            }
        }
    }

    fn file_cost(&self, writes: u64, bytes: u64) -> Time {
        times(self.model.write, writes) + per_kibibyte(self.model.write_kibibyte, bytes)
    }

    /// The end of a job that uses a core and the disk concurrently.
    fn run(&mut self, now: Time, worker: Worker<'_>, cost: Time, disk: Time) -> Time {
        let Worker { server, thread } = worker;
        let end = self.compute(now, server, thread, cost);
        if disk == Time::ZERO {
            return end;
        }
        self.disks[server] = self.disks[server].max(now) + disk;
        end.max(self.disks[server])
    }

    #[inline]
    fn compute(&mut self, now: Time, server: usize, thread: &mut Thread, cost: Time) -> Time {
        let host = self.host(server);
        let job = self.hosts[host].run(now, thread, cost);
        self.processes[server] += job.end - job.start;
        job.end
    }

    const fn host(&self, server: usize) -> usize {
        if self.model.shared { 0 } else { server }
    }
}

/// Without a topology: the server that first leads a stream. Clients are assigned in ascending order and streams in descending order,
/// so that they meet as often as they would by chance.
pub(super) const fn placement(stream: usize, servers: usize) -> usize {
    (servers - stream % servers) % servers
}

fn store_cost(messages: u64, bytes: u64, model: &ServerModel) -> Time {
    times(model.cluster.apply_cost, messages) + per_kibibyte(model.kibibyte_cost, bytes)
}

const fn times(cost: Time, count: u64) -> Time {
    Time::from_nanos(cost.as_nanos().saturating_mul(count))
}

const fn per_kibibyte(cost: Time, bytes: u64) -> Time {
    Time::from_nanos(times(cost, bytes).as_nanos() / 1_024)
}
