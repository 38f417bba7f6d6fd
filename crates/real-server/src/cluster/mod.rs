//! A cluster of real servers in simulated time, and the means to administer it.
//!
//! `process` runs one server over the `lockstep` protocol. `network` connects the processes by a `path` in each
//! direction, on which the `scanner` follows fast batches. `monitor` is tidegate's own client, and `setup` forms the
//! cluster.

#[cfg(target_os = "linux")]
mod affinity;
mod lockstep;
mod monitor;
mod network;
mod path;
mod process;
mod scanner;
mod setup;

use std::collections::{BTreeMap, VecDeque};

use rustix::process::Signal;
use serde::Deserialize;
use serde_json::Value;

pub(crate) use self::lockstep::SocketId;
pub(crate) use self::monitor::{GENEROUS_LIMITS, LEADER_ELECTED, MAX_REPLY_TOKENS};
use self::monitor::{Monitor, Received};
pub(crate) use self::network::{Exit, Network, Peer, Turn};
pub(crate) use self::process::{MEMORY_LIMIT, SPIN_SECONDS};
pub(crate) use self::scanner::{FrameKey, Sighting};
pub use self::setup::EPOCH;
pub(crate) use self::setup::{Folders, RUN_START, route_round_trip, server_named, stream_time};
use tidegate_core::machine::Time;
use tidegate_model::nats::wire::Message;

/// How long to wait for the answer to a request. Routes take no time then, so only an election delays it.
const REQUEST_TIMEOUT: Time = Time::from_millis(500);

/// A turn, and the replies and advisories that the server's monitor received during it.
pub(crate) struct MonitoredTurn {
    pub(crate) turn: Turn,
    pub(crate) observed: Vec<Message>,
}

/// One server's own view of a stream.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct StreamView {
    pub(crate) name: String,
    pub(crate) state: StreamState,
    pub(crate) cluster: StreamGroup,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct StreamState {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    pub(crate) first_seq: u64,
    pub(crate) last_seq: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct StreamGroup {
    pub(crate) leader: String,
    pub(crate) replicas: Vec<Follower>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Follower {
    pub(crate) name: String,
    pub(crate) current: bool,
}

impl StreamGroup {
    pub(crate) fn has_caught_up(&self) -> bool {
        self.replicas.iter().all(|follower| follower.current)
    }
}

/// The servers, each with a monitor.
pub(crate) struct Cluster {
    pub(crate) network: Network,
    monitors: BTreeMap<u8, Monitor>,
    requests: u64,
    answers: BTreeMap<u64, Message>,
    /// Turns that an inspection caused, which [`Self::step`] has yet to return.
    unreported: VecDeque<MonitoredTurn>,
    /// The processes that ended by themselves during [`Self::wait`].
    pub(crate) exits: Vec<(u8, Exit)>,
    /// The latest error that a server sent to its monitor.
    refusal: Option<String>,
}

impl Cluster {
    const fn new(network: Network) -> Self {
        Self {
            network,
            monitors: BTreeMap::new(),
            requests: 0,
            answers: BTreeMap::new(),
            unreported: VecDeque::new(),
            exits: Vec::new(),
            refusal: None,
        }
    }

    /// When [`Self::step`] has something to do.
    pub(crate) fn due(&self) -> Time {
        if self.unreported.is_empty() {
            self.network.due()
        } else {
            self.network.now()
        }
    }

    /// Advances to the next turn that is due by `until`, and runs it.
    pub(crate) fn step(&mut self, until: Time) -> Result<Option<MonitoredTurn>, String> {
        if let Some(turn) = self.unreported.pop_front() {
            return Ok(Some(turn));
        }
        Ok(self.network.step(until)?.map(|turn| self.monitor(turn)))
    }

    /// Kills a server, and returns the peers that were connected to it.
    pub(crate) fn kill(&mut self, server: u8) -> Vec<Peer> {
        self.monitors.remove(&server);
        self.network.kill(server)
    }

    /// Lets the servers that are shutting down finish, and kills those that take longer than `patience`.
    pub(crate) fn finish_shutdowns(&mut self, patience: Time) -> Result<(), String> {
        let stopping = |cluster: &Self| -> Vec<u8> {
            let servers = 0..cluster.network.size();
            servers
                .filter(|server| cluster.network.is_stopping(*server))
                .collect()
        };
        for server in stopping(self) {
            // Unlike SIGTERM, this also ends lame duck mode.
            self.network.signal(server, Signal::INT.as_raw());
        }
        self.wait(self.network.now() + patience, |cluster| {
            stopping(cluster).is_empty()
        })?;
        for server in stopping(self) {
            self.kill(server);
            self.exits.push((server, Exit::Hanging));
        }
        Ok(())
    }

    /// Sends a request to the JetStream API through a server, and returns its number.
    pub(crate) fn send_request(&mut self, server: u8, operation: &str, body: &Value) -> u64 {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        self.send(server, &format!("$JS.API.{operation}"), "", body.as_bytes())
    }

    fn send(&mut self, server: u8, subject: &str, reply_suffix: &str, body: &[u8]) -> u64 {
        self.requests += 1;
        self.connect_monitor(server);
        if let Some(monitor) = self.monitors.get(&server) {
            let bytes = monitor.request(self.requests, subject, reply_suffix, body);
            self.network.send(server, monitor.socket, &bytes, None);
        }
        self.requests
    }

    /// Pings a fast batch that does not exist, and returns the answer. A stream replies with an error.
    pub(crate) fn ping(&mut self, subject: &str) -> Result<Option<Message>, String> {
        // The request's number is the batch ID. The sequence is 2, because old releases open a batch for 1.
        let request = self.send(self.first_running(), subject, ".10.ok.2.4.$FI", &[]);
        self.await_message(request)
    }

    fn await_message(&mut self, request: u64) -> Result<Option<Message>, String> {
        let deadline = self.network.now() + REQUEST_TIMEOUT;
        self.wait(deadline, |cluster| cluster.answers.contains_key(&request))?;
        Ok(self.answers.remove(&request))
    }

    /// Runs the cluster until a request is answered, and returns the answer. Use it only before and after the run.
    pub(crate) fn await_answer(&mut self, request: u64) -> Result<Option<Value>, String> {
        let answer = self.await_message(request)?;
        Ok(answer.and_then(|answer| serde_json::from_slice(&answer.payload).ok()))
    }

    /// Sends a request through the first running server, and waits for its answer.
    pub(crate) fn call(&mut self, operation: &str, body: &Value) -> Result<Option<Value>, String> {
        let request = self.send_request(self.first_running(), operation, body);
        self.await_answer(request)
    }

    pub(crate) fn first_running(&self) -> u8 {
        let mut servers = 0..self.network.size();
        servers
            .find(|server| self.network.is_running(*server))
            .unwrap_or(0)
    }

    /// Runs the cluster, without clients, until `is_over` or the deadline.
    pub(crate) fn wait(
        &mut self,
        deadline: Time,
        is_over: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        while !is_over(self) {
            let Some(MonitoredTurn { turn, .. }) = self.step(deadline)? else {
                self.network.skip_to(deadline);
                break;
            };
            self.exits.extend(turn.exit.map(|exit| (turn.server, exit)));
        }
        Ok(())
    }

    /// Runs the cluster, without clients, for this long.
    pub(crate) fn pause(&mut self, duration: Time) -> Result<(), String> {
        self.wait(self.network.now() + duration, |_| false)
    }

    /// Asks a server for its streams. This takes no time and needs no leader. `None` if the server cannot answer.
    pub(crate) fn inspect(&mut self, server: u8) -> Result<Option<Vec<StreamView>>, String> {
        if self.network.is_frozen(server) {
            return Ok(None);
        }
        let Some(socket) = self.network.connect(server, Peer::Http) else {
            return Ok(None);
        };
        let request = b"GET /jsz?accounts=true&streams=true HTTP/1.0\r\n\r\n";
        self.network.send(server, socket, request, None);
        let mut turn = self.network.turn(server)?;
        self.network.disconnect(server, socket);
        let response = turn.written.extract_if(.., |(peer, _)| *peer == Peer::Http);
        let response: Vec<u8> = response.flat_map(|(_, bytes)| bytes).collect();
        let turn = self.monitor(turn);
        self.unreported.push_back(turn);
        Ok(streams_in(&response))
    }

    fn monitor(&mut self, mut turn: Turn) -> MonitoredTurn {
        let (server, mut received) = (turn.server, Received::default());
        if let Some(monitor) = self.monitors.get_mut(&server) {
            for (_, bytes) in turn
                .written
                .extract_if(.., |(peer, _)| *peer == Peer::Monitor)
            {
                monitor.receive(&bytes, &mut received);
            }
            if received.needs_pong {
                self.network.send(server, monitor.socket, b"PONG\r\n", None);
            }
        }
        self.answers.extend(received.answers);
        self.refusal = received.error.or_else(|| self.refusal.take());
        if turn.closed.contains(&Peer::Monitor) {
            self.monitors.remove(&server);
        }
        if turn.has_started {
            self.connect_monitor(server);
        }
        MonitoredTurn {
            turn,
            observed: received.observed,
        }
    }

    /// Whether the server has a monitor, without which its replies cannot be judged.
    pub(crate) fn is_monitored(&self, server: u8) -> bool {
        self.monitors.contains_key(&server)
    }

    fn connect_monitor(&mut self, server: u8) {
        if !self.is_monitored(server)
            && let Some(socket) = self.network.connect(server, Peer::Monitor)
        {
            let monitor = Monitor::new(server, socket);
            self.network
                .send(server, socket, monitor.greeting().as_bytes(), None);
            self.monitors.insert(server, monitor);
        }
    }
}

/// The streams in an HTTP response from `/jsz`.
fn streams_in(response: &[u8]) -> Option<Vec<StreamView>> {
    #[derive(Deserialize)]
    struct Accounts {
        #[serde(default)]
        account_details: Vec<Account>,
    }
    #[derive(Deserialize)]
    struct Account {
        #[serde(default)]
        stream_detail: Vec<StreamView>,
    }
    let body = &response[memchr::memmem::find(response, b"\r\n\r\n")?..];
    let accounts = serde_json::from_slice::<Accounts>(body)
        .ok()?
        .account_details;
    Some(
        accounts
            .into_iter()
            .flat_map(|account| account.stream_detail)
            .collect(),
    )
}
