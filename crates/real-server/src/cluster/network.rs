//! The server processes and the sockets between them.

use std::collections::BTreeMap;
use std::path::PathBuf;

#[cfg(target_os = "linux")]
use super::affinity::SharedCore;
use super::lockstep::{Input, Output, SocketId};
use super::path::Path;
use super::process::{Process, Program, TurnEnd};
use super::scanner::{FrameKey, RouteScanner, Sighting};
use tidegate_core::machine::Time;
use tidegate_core::net::fault::LinkFault;
use tidegate_core::seed::Seed;
use tidegate_model::server::message::ConnectionId;

/// The ports of server 0. Each further server has the next ones.
pub(crate) const CLIENT_PORT: u16 = 4_222;
pub(crate) const ROUTE_PORT: u16 = 6_222;
pub(crate) const HTTP_PORT: u16 = 8_222;
/// A server numbers the sockets that it opens from 1, and those that it accepts are numbered from here.
const FIRST_ACCEPTED: SocketId = 1 << 30;
/// Linux's range of local ports.
const FIRST_PEER_PORT: u32 = 32_768;
const PEER_PORTS: u32 = 28_232;
/// A server whose timers fire this often within one simulated second is in a busy loop. An idle one has about 30.
const MAX_TIMERS_PER_SECOND: u32 = 100_000;

/// The other end of a connection that is not a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Peer {
    Client(ConnectionId),
    Monitor,
    Http,
}

/// Why a process ended by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// It shut down after a signal.
    Requested,
    /// It exited, as described.
    Unexpected(String),
    Spinning,
    /// It ignored the signal to shut down, and was killed.
    Hanging,
}

/// What one server read and wrote during a turn.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    pub(crate) server: u8,
    /// What its input contained.
    pub(crate) arrived: Vec<Sighting>,
    /// What it wrote to its routes.
    pub(crate) routed: Vec<Sighting>,
    pub(crate) written: Vec<(Peer, Vec<u8>)>,
    pub(crate) closed: Vec<Peer>,
    /// It has begun to accept clients.
    pub(crate) has_started: bool,
    pub(crate) exit: Option<Exit>,
}

#[derive(Clone, Copy)]
enum Socket {
    Listener(u16),
    Outside(Peer),
    Route(RouteEnd),
}

/// One end of a connection between servers. Side 0 dialled it.
#[derive(Clone, Copy)]
struct RouteEnd {
    route: u64,
    side: usize,
}

impl RouteEnd {
    const fn opposite(self) -> Self {
        Self {
            route: self.route,
            side: 1 - self.side,
        }
    }
}

struct Route {
    servers: [u8; 2],
    /// The socket of each side, while it has one.
    sockets: [Option<SocketId>; 2],
    scanners: [RouteScanner; 2],
    has_lost_data: bool,
}

impl Route {
    fn joins(&self, one: u8, other: u8) -> bool {
        self.servers == [one, other] || self.servers == [other, one]
    }
}

struct Segment {
    to: RouteEnd,
    content: Content,
}

enum Content {
    Connect,
    Accepted,
    Data(Vec<u8>, Vec<Sighting>),
    End,
    Refused,
}

/// A server whose process is running.
struct Running {
    process: Process,
    started_at: Time,
    sockets: BTreeMap<SocketId, Socket>,
    /// The frames for its next turn, and what they contain.
    inbox: Vec<u8>,
    arriving: Vec<Sighting>,
    timer: Time,
    /// The simulated second of its latest timer, and how many fired in it.
    timers: (u64, u32),
    is_frozen: bool,
    is_stopping: bool,
}

/// Where and how the servers run.
pub(crate) struct Layout {
    pub(crate) program: Program,
    /// The folder of each server.
    pub(crate) folders: Vec<PathBuf>,
    /// The one-way latency between two servers.
    pub(crate) latency: Box<dyn Fn(u8, u8) -> Time>,
    pub(crate) bits_per_second: u64,
    /// What the servers' clocks read at time zero, in nanoseconds since 1970.
    pub(crate) epoch: u64,
    pub(crate) seed: Seed,
}

/// The processes and their connections. Time advances only in [`Self::step`] and [`Self::skip_to`].
pub(crate) struct Network {
    layout: Layout,
    now: Time,
    servers: Vec<Option<Running>>,
    paths: BTreeMap<(u8, u8), Path<Segment>>,
    routes: BTreeMap<u64, Route>,
    starts: u64,
    dials: u64,
    accepts: u32,
    #[cfg(target_os = "linux")]
    _core: Option<SharedCore>,
}

impl Network {
    /// Creates a network in which no server runs yet, and routes take no time.
    pub(crate) fn new(layout: Layout) -> Self {
        let count = layout.folders.len() as u8;
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let path = |from, to| Path::new((layout.latency)(from, to), layout.bits_per_second);
        Self {
            now: Time::ZERO,
            servers: (0..count).map(|_| None).collect(),
            paths: pairs
                .map(|(from, to)| ((from, to), path(from, to)))
                .collect(),
            routes: BTreeMap::new(),
            starts: 0,
            dials: 0,
            accepts: 0,
            #[cfg(target_os = "linux")]
            _core: SharedCore::take(),
            layout,
        }
    }

    pub(crate) const fn now(&self) -> Time {
        self.now
    }

    pub(crate) const fn size(&self) -> u8 {
        self.servers.len() as u8
    }

    pub(crate) fn is_running(&self, server: u8) -> bool {
        self.running(server).is_some()
    }

    /// Whether a server is running, and is neither frozen nor shutting down.
    pub(crate) fn is_in_service(&self, server: u8) -> bool {
        self.running(server)
            .is_some_and(|running| !running.is_frozen && !running.is_stopping)
    }

    pub(crate) fn is_frozen(&self, server: u8) -> bool {
        self.running(server)
            .is_some_and(|running| running.is_frozen)
    }

    pub(crate) fn is_stopping(&self, server: u8) -> bool {
        self.running(server)
            .is_some_and(|running| running.is_stopping)
    }

    /// Starts a stopped server with the files that it left.
    pub(crate) fn start(&mut self, server: u8) -> Result<(), String> {
        let Layout {
            program,
            folders,
            epoch,
            seed,
            ..
        } = &self.layout;
        let (folder, seed) = (
            &folders[usize::from(server)],
            seed.child("server", self.starts),
        );
        self.starts += 1;
        let process = Process::start(program, folder, seed, epoch + self.now.as_nanos())
            .map_err(|error| format!("cannot start nats-server: {error}"))?;
        self.servers[usize::from(server)] = Some(Running {
            process,
            started_at: self.now,
            sockets: BTreeMap::new(),
            inbox: Vec::new(),
            arriving: Vec::new(),
            timer: self.now,
            timers: (0, 0),
            is_frozen: false,
            is_stopping: false,
        });
        Ok(())
    }

    /// Kills a server's process, and returns the peers that were connected to it. What it has written still arrives.
    pub(crate) fn kill(&mut self, server: u8) -> Vec<Peer> {
        let running = self.servers[usize::from(server)].take();
        let sockets = running
            .into_iter()
            .flat_map(|running| running.sockets.into_values());
        sockets.filter_map(|socket| self.release(socket)).collect()
    }

    /// Sends a signal that makes a server stop.
    pub(crate) fn signal(&mut self, server: u8, signal: i32) {
        if let Some(running) = self.running_mut(server) {
            running.is_stopping = true;
            Input::Signal(signal).encode(&mut running.inbox);
        }
    }

    /// A frozen server gets no turns. Its kernel still accepts connections and data.
    pub(crate) fn set_frozen(&mut self, server: u8, is_frozen: bool) {
        if let Some(running) = self.running_mut(server) {
            running.is_frozen = is_frozen;
        }
    }

    /// Makes routes take no time and ends their faults, or gives them their time again.
    pub(crate) fn set_instant(&mut self, is_instant: bool) {
        for path in self.paths.values_mut() {
            path.set_instant(self.now, is_instant);
        }
        self.reset_routes(|route| route.has_lost_data);
    }

    /// Starts a fault from one server to another. A cut in both directions resets their routes.
    pub(crate) fn start_fault(&mut self, from: u8, to: u8, fault: LinkFault) {
        let now = self.now;
        self.path(from, to).start_fault(now, fault);
        if fault != LinkFault::Cut {
            return;
        }
        for segment in self.path(from, to).clear() {
            self.routes
                .entry(segment.to.route)
                .and_modify(|route| route.has_lost_data = true);
        }
        if self.is_cut(to, from) {
            self.reset_routes(|route| route.joins(from, to));
        }
    }

    /// Ends a fault. TCP cannot skip bytes, so the routes that a cut in one direction has damaged are then reset.
    pub(crate) fn end_fault(&mut self, from: u8, to: u8, fault: LinkFault) {
        let now = self.now;
        self.path(from, to).end_fault(now, fault);
        if !self.is_cut(from, to) && !self.is_cut(to, from) {
            self.reset_routes(|route| route.has_lost_data && route.joins(from, to));
        }
    }

    fn is_cut(&self, from: u8, to: u8) -> bool {
        self.paths[&(from, to)].state().cut
    }

    fn reset_routes(&mut self, selects: impl Fn(&Route) -> bool) {
        let reset: Vec<_> = self
            .routes
            .extract_if(.., |_, route| selects(route))
            .collect();
        for (_, route) in reset {
            for (server, socket) in route.servers.into_iter().zip(route.sockets) {
                if let Some(socket) = socket {
                    self.input(server, Input::Reset(socket));
                }
            }
        }
    }

    /// Connects a peer to the server's client or HTTP port, if it listens there.
    pub(crate) fn connect(&mut self, server: u8, peer: Peer) -> Option<SocketId> {
        let first_port = if peer == Peer::Http {
            HTTP_PORT
        } else {
            CLIENT_PORT
        };
        self.accept(server, first_port, Socket::Outside(peer))
    }

    /// Passes a peer's bytes to a server. `frame` identifies them if they belong to a fast batch.
    pub(crate) fn send(
        &mut self,
        server: u8,
        socket: SocketId,
        data: &[u8],
        frame: Option<FrameKey>,
    ) {
        if let Some(running) = self.running_mut(server)
            && running.sockets.contains_key(&socket)
        {
            Input::Data(socket, data).encode(&mut running.inbox);
            running.arriving.extend(frame.map(Sighting::Request));
        }
    }

    /// Ends a peer's connection.
    pub(crate) fn disconnect(&mut self, server: u8, socket: SocketId) {
        if let Some(running) = self.running_mut(server)
            && running.sockets.remove(&socket).is_some()
        {
            Input::End(socket).encode(&mut running.inbox);
        }
    }

    /// What is on its way to each server, or waits for its turn.
    pub(crate) fn in_flight(&self) -> impl Iterator<Item = (u8, &Sighting)> {
        let travelling = self.paths.iter().flat_map(|((_, to), path)| {
            let sightings = path.segments().flat_map(|segment| match &segment.content {
                Content::Data(_, sightings) => sightings.as_slice(),
                _ => &[],
            });
            sightings.map(|sighting| (*to, sighting))
        });
        let waiting = (0..self.size()).flat_map(|server| {
            let sightings = self
                .running(server)
                .into_iter()
                .flat_map(|running| &running.arriving);
            sightings.map(move |sighting| (server, sighting))
        });
        travelling.chain(waiting)
    }

    /// When [`Self::step`] has something to do.
    pub(crate) fn due(&self) -> Time {
        let turns = (0..self.size()).map(|server| self.turn_due(server));
        let next = turns.chain(self.paths.values().map(Path::due)).min();
        next.map_or(Time::NEVER, |next| next.max(self.now))
    }

    /// Advances the clock, but not past anything that is due.
    pub(crate) fn skip_to(&mut self, time: Time) {
        self.now = self.now.max(time.min(self.due()));
    }

    /// Advances to the next turn that is due by `until`, and runs it.
    pub(crate) fn step(&mut self, until: Time) -> Result<Option<Turn>, String> {
        loop {
            let due = self.due();
            if due > until || due == Time::NEVER {
                return Ok(None);
            }
            self.now = due;
            let arrived: Vec<Segment> = self
                .paths
                .values_mut()
                .flat_map(|path| std::iter::from_fn(move || path.receive(due)))
                .collect();
            for segment in arrived {
                self.deliver(segment);
            }
            if let Some(server) = (0..self.size()).find(|server| self.turn_due(*server) <= due) {
                return self.turn(server).map(Some);
            }
        }
    }

    /// Gives a running server a turn now.
    pub(crate) fn turn(&mut self, server: u8) -> Result<Turn, String> {
        let now = self.now;
        let running = self
            .running_mut(server)
            .expect("only running servers get turns");
        let is_spinning =
            running.inbox.is_empty() && running.count_timer(now) > MAX_TIMERS_PER_SECOND;
        let mut input = std::mem::take(&mut running.inbox);
        Input::Run(now.since(running.started_at)).encode(&mut input);
        let mut outputs = Vec::new();
        let end = running.process.turn(&input, &mut outputs);
        let exit = match end.map_err(|error| format!("server {server} failed: {error}"))? {
            TurnEnd::Idle(next) if !is_spinning => {
                running.timer = running.started_at + next;
                None
            }
            TurnEnd::Idle(_) | TurnEnd::Spinning => Some(Exit::Spinning),
            TurnEnd::Exited(status) if status.success() && running.is_stopping => {
                Some(Exit::Requested)
            }
            TurnEnd::Exited(status) => Some(Exit::Unexpected(status.to_string())),
        };
        let mut turn = Turn {
            server,
            arrived: std::mem::take(&mut running.arriving),
            exit,
            ..Turn::default()
        };
        for output in outputs {
            self.apply(output, &mut turn);
        }
        if turn.exit.is_some() {
            turn.closed.extend(self.kill(server));
        }
        Ok(turn)
    }

    fn turn_due(&self, server: u8) -> Time {
        match self.running(server) {
            Some(running) if running.is_frozen => Time::NEVER,
            Some(running) if running.inbox.is_empty() => running.timer,
            Some(_) => self.now,
            None => Time::NEVER,
        }
    }

    fn apply(&mut self, output: Output, turn: &mut Turn) {
        let server = turn.server;
        let Some(running) = self.running_mut(server) else {
            return;
        };
        match output {
            Output::Hello | Output::Idle(_) => {}
            Output::Listen(socket, port) => {
                running.sockets.insert(socket, Socket::Listener(port));
                turn.has_started |= port == CLIENT_PORT + u16::from(server);
            }
            Output::Dial(socket, port) => self.dial(server, socket, port),
            Output::Write(socket, data) => match running.sockets.get(&socket).copied() {
                Some(Socket::Outside(peer)) => turn.written.push((peer, data)),
                Some(Socket::Route(end)) => {
                    if let Some(route) = self.routes.get_mut(&end.route) {
                        let sightings = route.scanners[end.side].scan(&data);
                        turn.routed.extend_from_slice(&sightings);
                        self.transmit(end, Content::Data(data, sightings));
                    }
                }
                Some(Socket::Listener(_)) | None => {}
            },
            Output::Close(socket) => {
                let closed = running.sockets.remove(&socket);
                turn.closed
                    .extend(closed.and_then(|socket| self.release(socket)));
            }
        }
    }

    /// A server reaches only the route ports of the others.
    fn dial(&mut self, server: u8, socket: SocketId, port: u16) {
        let target = (0..self.size()).find(|target| ROUTE_PORT + u16::from(*target) == port);
        let Some(target) =
            target.filter(|target| !self.is_cut(server, *target) && !self.is_cut(*target, server))
        else {
            return self.input(server, Input::Reset(socket));
        };
        self.dials += 1;
        let end = RouteEnd {
            route: self.dials,
            side: 0,
        };
        let route = Route {
            servers: [server, target],
            sockets: [Some(socket), None],
            scanners: Default::default(),
            has_lost_data: false,
        };
        self.routes.insert(end.route, route);
        if let Some(running) = self.running_mut(server) {
            running.sockets.insert(socket, Socket::Route(end));
        }
        self.transmit(end, Content::Connect);
    }

    /// Handles a socket that its server has closed, and returns its peer unless it is a route.
    fn release(&mut self, socket: Socket) -> Option<Peer> {
        match socket {
            Socket::Outside(peer) => return Some(peer),
            Socket::Listener(_) => {}
            Socket::Route(end) => {
                self.transmit(end, Content::End);
                let route = self.routes.get_mut(&end.route)?;
                route.sockets[end.side] = None;
                if route.sockets == [None; 2] {
                    self.routes.remove(&end.route);
                }
            }
        }
        None
    }

    fn transmit(&mut self, from: RouteEnd, content: Content) {
        let Some(route) = self.routes.get(&from.route) else {
            return;
        };
        let (now, to) = (self.now, from.opposite());
        let bytes = match &content {
            Content::Data(data, _) => data.len(),
            _ => 0,
        };
        let (sender, receiver) = (route.servers[from.side], route.servers[to.side]);
        if self.is_cut(sender, receiver) {
            self.routes
                .entry(from.route)
                .and_modify(|route| route.has_lost_data = true);
        } else {
            self.path(sender, receiver)
                .send(now, Segment { to, content }, bytes);
        }
    }

    fn deliver(&mut self, Segment { to, content }: Segment) {
        let Some(route) = self.routes.get(&to.route) else {
            return;
        };
        let server = route.servers[to.side];
        match (content, route.sockets[to.side]) {
            (Content::Connect, _) => {
                let socket = self.accept(server, ROUTE_PORT, Socket::Route(to));
                self.routes
                    .entry(to.route)
                    .and_modify(|route| route.sockets[to.side] = socket);
                self.transmit(to, socket.map_or(Content::Refused, |_| Content::Accepted));
            }
            (_, None) => {}
            (Content::Accepted, Some(socket)) => self.input(server, Input::Open(socket)),
            (Content::Refused, Some(socket)) => self.input(server, Input::Reset(socket)),
            (Content::End, Some(socket)) => self.input(server, Input::End(socket)),
            (Content::Data(data, sightings), Some(socket)) => {
                if let Some(running) = self.running_mut(server) {
                    Input::Data(socket, &data).encode(&mut running.inbox);
                    running.arriving.extend(sightings);
                }
            }
        }
    }

    fn accept(&mut self, server: u8, first_port: u16, accepted: Socket) -> Option<SocketId> {
        let port = first_port + u16::from(server);
        let socket = FIRST_ACCEPTED + self.accepts;
        let peer_port = (FIRST_PEER_PORT + self.accepts % PEER_PORTS) as u16;
        let running = self.running_mut(server)?;
        let mut sockets = running.sockets.iter();
        let (&listener, _) =
            sockets.find(|(_, socket)| matches!(socket, Socket::Listener(at) if *at == port))?;
        running.sockets.insert(socket, accepted);
        Input::Accept {
            listener,
            socket,
            peer_port,
        }
        .encode(&mut running.inbox);
        self.accepts += 1;
        Some(socket)
    }

    fn input(&mut self, server: u8, input: Input<'_>) {
        if let Some(running) = self.running_mut(server) {
            input.encode(&mut running.inbox);
        }
    }

    fn path(&mut self, from: u8, to: u8) -> &mut Path<Segment> {
        self.paths
            .get_mut(&(from, to))
            .expect("every pair of servers has a path")
    }

    fn running(&self, server: u8) -> Option<&Running> {
        self.servers.get(usize::from(server))?.as_ref()
    }

    fn running_mut(&mut self, server: u8) -> Option<&mut Running> {
        self.servers.get_mut(usize::from(server))?.as_mut()
    }
}

impl Running {
    /// Counts a turn that only a timer caused, and returns their number in this simulated second.
    fn count_timer(&mut self, now: Time) -> u32 {
        let second = now.as_nanos() / Time::from_secs(1).as_nanos();
        let earlier = if self.timers.0 == second {
            self.timers.1
        } else {
            0
        };
        self.timers = (second, earlier + 1);
        self.timers.1
    }
}
