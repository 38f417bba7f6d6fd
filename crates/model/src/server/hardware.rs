//! What streams and clients compete for: cores, disks, sockets and route bandwidth.
//!
//! A server without hardware gives each stream unlimited cores and its own disk, and handles sockets for free.

use super::ServerModel;
use super::message::ConnectionId;
use crate::net::link::Link;
use crate::raft::io::Write;
use tidegate_core::cpu::{Cpu, CpuModel, Thread};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;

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
    /// Per atomic batch that is staged in a file.
    pub stage_file: Time,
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
}

/// Where the stream loop puts a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Destination {
    Memory,
    File,
    Raft,
}

/// One direction of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Socket {
    /// Frames that are sent before this time share the pending write.
    flushed: Time,
    delivered: Time,
}

/// One end of a socket.
#[derive(Clone, Copy)]
struct End {
    host: usize,
    thread: usize,
    extra: Time,
}

/// The state of the shared resources.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Hardware {
    model: HardwareModel,
    servers: usize,
    /// One per server and one for the clients, or one for all.
    hosts: Vec<Cpu>,
    /// When each server's disk is free.
    disks: Vec<Time>,
    /// The bandwidth of each route, by sender and receiver.
    wires: Vec<Link>,
    route_latency: Time,
    /// The routes, then both directions of each connection.
    sockets: Vec<Socket>,
    /// The writer and reader of each socket, then the client threads and the proxy.
    threads: Vec<Thread>,
    /// By client: the server of its unreplicated stream. A replica group routes its own messages.
    targets: Vec<Option<u8>>,
}

impl Hardware {
    pub(super) fn new(mut model: HardwareModel, server: &ServerModel, seed: Seed) -> Self {
        model.client_threads = model.client_threads.max(1);
        model.connections = model.connections.max(1);
        let servers = usize::from(
            server
                .cluster
                .servers
                .max(model.servers.unwrap_or(1))
                .max(1),
        );
        let host = |index| {
            let mut cpu = model.cpu;
            if index == servers {
                cpu.cores = model.client_threads;
            }
            Cpu::new(cpu, seed.child("cpu", index as u64))
        };
        let sockets = servers * servers + 2 * model.connections as usize;
        Self {
            servers,
            hosts: (0..=if model.shared { 0 } else { servers })
                .map(host)
                .collect(),
            disks: vec![Time::ZERO; servers],
            wires: vec![
                Link::new(Time::ZERO, server.cluster.bits_per_second, u64::MAX);
                servers * servers
            ],
            route_latency: server.cluster.latency,
            sockets: vec![Socket::default(); sockets],
            threads: vec![Thread::default(); 2 * sockets + usize::from(model.client_threads) + 1],
            targets: Vec::new(),
            model,
        }
    }

    /// The server of an unreplicated stream.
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
        (server, thread): (usize, &mut Thread),
        (messages, work): (u64, Work),
        destination: Destination,
        model: &ServerModel,
    ) -> Time {
        let mut cost = times(model.message_cost, messages) + times(self.model.stage, work.staged);
        let mut disk = Time::ZERO;
        if destination != Destination::Raft {
            cost += store_cost(work.writes, work.write_bytes, model);
        }
        if destination == Destination::File {
            cost += self.file_cost(work.writes, work.write_bytes)
                + times(self.model.stage_file, work.atomic_batches);
            disk = model.disk.span(work.writes, work.write_bytes);
        }
        self.run(now, (server, thread), cost, disk)
    }

    /// Charges a stream loop for the replies that it sent.
    pub(super) fn reply(&mut self, now: Time, worker: (usize, &mut Thread), replies: u64) {
        self.run(now, worker, times(self.model.ack, replies), Time::ZERO);
    }

    /// When a replica finishes a write to its Raft log, of which the disk needs `disk`.
    pub(super) fn append(
        &mut self,
        now: Time,
        worker: (usize, &mut Thread),
        (write, disk): (Write, Time),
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
        self.run(now, worker, cost, disk)
    }

    /// When a replica has stored the messages of a committed entry. Its log is durable, so the store is not synced.
    pub(super) fn apply(
        &mut self,
        now: Time,
        worker: (usize, &mut Thread),
        (messages, bytes): (u64, u64),
        to_file: bool,
        model: &ServerModel,
    ) -> Time {
        let cost = store_cost(messages, bytes, model);
        match to_file {
            true => self.run(
                now,
                worker,
                cost + self.file_cost(1, bytes),
                model.disk.files_span(0, bytes),
            ),
            false => self.run(now, worker, cost, Time::ZERO),
        }
    }

    fn file_cost(&self, writes: u64, bytes: u64) -> Time {
        times(self.model.write, writes) + per_kibibyte(self.model.write_kibibyte, bytes)
    }

    /// The end of a job that uses a core and the disk concurrently.
    fn run(
        &mut self,
        now: Time,
        (server, thread): (usize, &mut Thread),
        cost: Time,
        disk: Time,
    ) -> Time {
        let host = self.host(server);
        let end = self.hosts[host].run(now, thread, cost).end;
        if disk == Time::ZERO {
            return end;
        }
        self.disks[server] = self.disks[server].max(now) + disk;
        end.max(self.disks[server])
    }

    const fn host(&self, server: usize) -> usize {
        if self.model.shared { 0 } else { server }
    }

    /// When a frame that is ready at `ready` can start to cross a route.
    #[inline]
    pub(super) fn route(
        &mut self,
        now: Time,
        ready: Time,
        (from, to): (usize, usize),
        bytes: u64,
    ) -> Time {
        let socket = from * self.servers + to;
        let ends = [
            self.server_end(from, 2 * socket),
            self.server_end(to, 2 * socket + 1),
        ];
        let wire_free = self.wires[socket].free_at();
        self.wires[socket].pass(now, bytes, Time::ZERO);
        self.transfer(now, ready, socket, ends, bytes)
            .max(wire_free)
    }

    /// When a client's frame would reach its stream over an instant link.
    #[inline]
    pub(super) fn upstream(
        &mut self,
        now: Time,
        client: ConnectionId,
        home: u8,
        target: Option<usize>,
        bytes: u64,
    ) -> Time {
        let index = client.0 as usize;
        if self.targets.len() <= index {
            self.targets.resize(index + 1, None);
        }
        self.targets[index] = target.map(|server| server as u8);
        let (socket, home, own) = self.connection(client, home, target);
        let read = self.transfer(
            now,
            now,
            socket,
            [own, self.server_end(home, 2 * socket + 1)],
            bytes,
        );
        match target {
            Some(target) if target != home => {
                self.route(now, read, (home, target), bytes) + self.route_latency
            }
            _ => read,
        }
    }

    /// When a reply would reach its client over an instant link.
    pub(super) fn downstream(
        &mut self,
        now: Time,
        client: ConnectionId,
        home: u8,
        bytes: u64,
    ) -> Time {
        let source = self
            .targets
            .get(client.0 as usize)
            .copied()
            .flatten()
            .map(usize::from);
        let (socket, home, own) = self.connection(client, home, source);
        let (ready, latency) = match source {
            Some(source) if source != home => (
                self.route(now, now, (source, home), bytes),
                self.route_latency,
            ),
            _ => (now, Time::ZERO),
        };
        self.transfer(
            now,
            ready,
            socket + 1,
            [self.server_end(home, 2 * socket + 2), own],
            bytes,
        ) + latency
    }

    /// A client's upstream socket, its server, and its own end.
    #[inline]
    fn connection(
        &self,
        client: ConnectionId,
        home: u8,
        target: Option<usize>,
    ) -> (usize, usize, End) {
        let (number, servers) = (client.0 % self.model.connections, self.servers as u32);
        let home = match (target, self.model.servers) {
            (Some(_), Some(_)) => number % servers,
            _ => home.into(),
        };
        let own = End {
            host: self.host(self.servers),
            thread: 2 * self.sockets.len()
                + (number % u32::from(self.model.client_threads)) as usize,
            extra: self
                .model
                .client_frame
                .get(client.0 as usize)
                .copied()
                .unwrap_or_default(),
        };
        (
            (servers * servers + 2 * number) as usize,
            home as usize,
            own,
        )
    }

    const fn server_end(&self, server: usize, thread: usize) -> End {
        End {
            host: self.host(server),
            thread,
            extra: Time::ZERO,
        }
    }

    /// Passes a frame from writer to reader. The longer a writer waits for a core, the more frames share its write.
    ///
    /// Both ends are scheduled at `now`, since the cores' future load is unknown.
    #[inline]
    fn transfer(
        &mut self,
        now: Time,
        ready: Time,
        socket: usize,
        [writer, reader]: [End; 2],
        bytes: u64,
    ) -> Time {
        let proxy = self.server_end(self.servers, self.threads.len() - 1);
        let socket = &mut self.sockets[socket];
        let starts_write = now >= socket.flushed;
        let mut cost = self.model.frame + per_kibibyte(self.model.frame_kibibyte, bytes);
        if starts_write {
            cost += self.model.socket;
        }
        let mut pass = |ready: Time, end: End, cost: Time| {
            let job =
                self.hosts[end.host].run(now, &mut self.threads[end.thread], cost + end.extra);
            job.end.max(ready + (job.end - job.start))
        };
        let mut written = pass(ready, writer, cost);
        if starts_write {
            socket.flushed = written;
        }
        if self.model.proxied {
            // It copies bytes without parsing frames.
            written = pass(written, proxy, cost - self.model.frame);
        }
        socket.delivered = socket.delivered.max(pass(written, reader, cost));
        socket.delivered
    }
}

/// The server that first leads a stream. Clients are assigned in ascending order and streams in descending order,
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
