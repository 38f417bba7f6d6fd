//! The path of a frame: the writer's thread, the interfaces and the reader's thread.

use super::load::HardwareLoad;
use super::{Hardware, per_kibibyte, times};
use crate::server::cluster::Servers;
use crate::server::message::ConnectionId;
use tidegate_core::cpu::Thread;
use tidegate_core::machine::Time;

/// One direction of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Socket {
    /// Frames that are sent before this time share the pending write.
    flushed: Time,
    delivered: Time,
}

/// One end of a socket.
#[derive(Clone, Copy)]
struct End {
    /// The number of servers stands for the clients' machines.
    server: usize,
    thread: usize,
    extra: Time,
}

impl End {
    const fn new(server: usize, thread: usize) -> Self {
        Self {
            server,
            thread,
            extra: Time::ZERO,
        }
    }
}

/// The way between a consumer and one of its clients.
#[derive(Clone, Copy)]
pub(in crate::server) struct ConsumerPath {
    pub(in crate::server) connection: u32,
    /// The node that the client is connected to.
    pub(in crate::server) home: usize,
    /// The consumer's node.
    pub(in crate::server) node: usize,
}

impl Hardware {
    /// When frames that are ready at `ready` can start to cross a route.
    #[inline]
    pub(in crate::server) fn route(
        &mut self,
        now: Time,
        ready: Time,
        from: usize,
        to: usize,
        frames: u64,
        bytes: u64,
    ) -> Time {
        let socket = from * self.servers + to;
        let ends = [End::new(from, 2 * socket), End::new(to, 2 * socket + 1)];
        let mut wire_free = Time::ZERO;
        if let Some(wire) = self.wires.get_mut(socket) {
            wire_free = wire.free_at();
            wire.pass(now, bytes, Time::ZERO);
        }
        self.transfer::<false>(now, ready, socket, ends, frames, bytes)
            .max(wire_free)
    }

    /// When a client's frame would reach its server, and then `target`, over an instant link.
    #[inline]
    pub(in crate::server) fn upstream(
        &mut self,
        now: Time,
        client: ConnectionId,
        home: u8,
        target: Option<usize>,
        bytes: u64,
    ) -> Time {
        let index = client.0 as usize;
        if !self.has_devices() {
            if self.targets.len() <= index {
                self.targets.resize(index + 1, None);
            }
            self.targets[index] = target.map(|server| server as u8);
        }
        let (socket, home, own) = self.connection(client, home, target);
        let ends = [own, End::new(home, 2 * socket + 1)];
        let read = self.transfer::<true>(now, now, socket, ends, 1, bytes);
        match target {
            Some(target) if target != home => {
                self.route(now, read, home, target, 1, bytes) + self.route_latency
            }
            _ => read,
        }
    }

    /// When a reply would reach its client over an instant link.
    pub(in crate::server) fn downstream(
        &mut self,
        now: Time,
        client: ConnectionId,
        home: u8,
        bytes: u64,
    ) -> Time {
        let source = self.targets.get(client.0 as usize).copied().flatten();
        let source = source.map(usize::from);
        let (socket, home, own) = self.connection(client, home, source);
        let (ready, latency) = match source {
            Some(source) if source != home => (
                self.route(now, now, source, home, 1, bytes),
                self.route_latency,
            ),
            _ => (now, Time::ZERO),
        };
        let ends = [End::new(home, 2 * socket + 2), own];
        self.transfer::<true>(now, ready, socket + 1, ends, 1, bytes) + latency
    }

    /// How long these messages take from a consumer to its client, without the links' latency.
    pub(in crate::server) fn send_to_consumer(
        &mut self,
        now: Time,
        path: ConsumerPath,
        frames: u64,
        bytes: u64,
    ) -> Time {
        let ConsumerPath {
            connection,
            home,
            node,
        } = path;
        let ready = if node == home {
            now
        } else {
            self.route(now, now, node, home, frames, bytes)
        };
        let (socket, own) = self.consumer_connection(connection);
        let ends = [End::new(home, 2 * socket + 2), own];
        self.transfer::<true>(now, ready, socket + 1, ends, frames, bytes) - now
    }

    /// Like [`Hardware::send_to_consumer`], for the client's acks.
    pub(in crate::server) fn receive_from_consumer(
        &mut self,
        now: Time,
        path: ConsumerPath,
        frames: u64,
        bytes: u64,
    ) -> Time {
        let ConsumerPath {
            connection,
            home,
            node,
        } = path;
        let (socket, own) = self.consumer_connection(connection);
        let ends = [own, End::new(home, 2 * socket + 1)];
        let read = self.transfer::<true>(now, now, socket, ends, frames, bytes) - now;
        if node == home {
            read
        } else {
            read + (self.route(now, now, home, node, frames, bytes) - now)
        }
    }

    /// A publisher's upstream socket, its server, and its own end.
    #[inline]
    fn connection(
        &self,
        client: ConnectionId,
        home: u8,
        target: Option<usize>,
    ) -> (usize, usize, End) {
        let (number, servers) = (wrap(client.0, self.model.connections), self.servers as u32);
        let home = match (target, self.model.servers) {
            (Some(_), Some(_)) => number % servers,
            _ => home.into(),
        };
        let extra = self.model.client_frame.get(client.0 as usize);
        let own = End {
            server: self.servers,
            thread: 2 * self.sockets.len() + wrap(number, self.client_threads) as usize,
            extra: extra.copied().unwrap_or_default(),
        };
        (self.upstream_socket(number), home as usize, own)
    }

    /// A consumer client's upstream socket and its own end. On a shared host, they have one thread.
    fn consumer_connection(&self, connection: u32) -> (usize, End) {
        let own = if self.model.shared {
            0
        } else {
            connection - self.model.connections
        };
        let thread = 2 * self.sockets.len() + (self.client_threads + own) as usize;
        (
            self.upstream_socket(connection),
            End::new(self.servers, thread),
        )
    }

    const fn upstream_socket(&self, connection: u32) -> usize {
        self.servers * self.servers + 2 * connection as usize
    }

    /// Passes frames from writer to reader. The longer a writer waits for a core, the more frames share its write.
    ///
    /// Both ends are scheduled at `now`, since the cores' future load is unknown.
    #[inline]
    fn transfer<const OF_CLIENT: bool>(
        &mut self,
        now: Time,
        ready: Time,
        socket: usize,
        [writer, reader]: [End; 2],
        frames: u64,
        bytes: u64,
    ) -> Time {
        let starts_write = now >= self.sockets[socket].flushed;
        let (mut write_cost, mut kibibyte_cost) = (self.model.socket, self.model.frame_kibibyte);
        if OF_CLIENT {
            write_cost += self.model.tls_socket;
            kibibyte_cost += self.model.tls_kibibyte;
        }
        let mut copy = per_kibibyte(kibibyte_cost, bytes);
        if starts_write {
            copy += write_cost;
        }
        let cost = times(self.model.frame, frames) + copy;
        let mut written = self.pass(now, ready, writer, cost);
        if starts_write {
            self.sockets[socket].flushed = written;
        }
        if self.model.proxied {
            // It copies bytes without parsing frames.
            let proxy = End::new(self.servers, self.threads.len() - 1);
            written = self.pass(now, written, proxy, copy);
        }
        let mut arrived = written;
        if let Some(interface) = self.outbound.get_mut(writer.server) {
            arrived = interface.pass(now, written, bytes);
        }
        if let Some(interface) = self.inbound.get_mut(reader.server) {
            arrived = arrived.max(interface.pass(now, written, bytes));
        }
        let read = self.pass(now, arrived, reader, cost);
        let socket = &mut self.sockets[socket];
        socket.delivered = socket.delivered.max(read);
        socket.delivered
    }

    /// When one end has handled frames that are ready at `ready`.
    #[inline(always)]
    fn pass(&mut self, now: Time, ready: Time, end: End, cost: Time) -> Time {
        let cost = match self.model.client_permille {
            Some(ratio) if end.server == self.servers => {
                Time::from_nanos(times(cost, ratio.into()).as_nanos() / 1_000)
            }
            _ => cost,
        };
        let (host, cost) = (self.host(end.server), cost + end.extra);
        let thread = &mut self.threads[end.thread];
        let job = match self.hosts.get_mut(host) {
            Some(cpu) => cpu.run(now, thread, cost),
            None => thread.run_alone(now, cost, self.model.cpu.wake, self.model.window),
        };
        self.processes[end.server] += job.end - job.start;
        job.end.max(ready + (job.end - job.start))
    }

    /// Adds the threads at both ends of the sockets.
    pub(super) fn add_socket_load(&self, load: &mut HardwareLoad, servers: &Servers) {
        let (sockets, clients) = self.threads.split_at(2 * self.sockets.len());
        let publishers = clients.iter().take(self.client_threads as usize);
        load.publisher_thread = publishers.map(Thread::busy).max().unwrap_or_default();
        if load.nodes.is_empty() {
            return;
        }
        let (routes, connections) = sockets.split_at(2 * self.servers * self.servers);
        for (index, ends) in routes.chunks(2).enumerate() {
            let (from, to) = (index / self.servers, index % self.servers);
            load.nodes[from].compare(ends[0].busy(), || format!("route to server {to}"));
            load.nodes[to].compare(ends[1].busy(), || format!("route from server {from}"));
        }
        for (number, ends) in (0..).zip(connections.chunks(4)) {
            let node = &mut load.nodes[usize::from(servers.home(ConnectionId(number)))];
            node.compare(ends[1].busy(), || format!("connection {number} reader"));
            node.compare(ends[2].busy(), || format!("connection {number} writer"));
        }
    }
}

/// `index % count`, without a division in the common cases.
#[inline(always)]
const fn wrap(index: u32, count: u32) -> u32 {
    match count {
        _ if index < count => index,
        1 => 0,
        _ => index % count,
    }
}
