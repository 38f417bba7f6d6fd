//! The sans-IO front end that speaks the NATS client protocol for the server model.
//!
//! The driver supplies connections, bytes and time. Input for the [`Server`] is emitted as typed
//! actions and its replies are passed back, so faults can be injected in between. Output is
//! buffered per connection: the driver is notified once by [`FrontAction::Ready`] and drains it
//! with [`Front::take_output`].
//!
//! `connection` holds client state, `interest` indexes subscriptions and `switch` delivers to them.
//! `publish` handles inbound messages; `answer` and `advisory` handle outbound ones. `names`
//! interns batch ids and reply subjects, `payloads` stores message bodies and `direct` serves
//! direct gets. Strings and edge cases match those observed on nats-server 2.15.1.

mod advisory;
mod answer;
mod connection;
mod direct;
mod handshake;
mod in_memory;
mod interest;
mod names;
mod payloads;
mod publish;
mod switch;
#[cfg(test)]
mod tests;

pub use in_memory::InMemoryServer;

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_64;

use super::Server;
use super::api::ApiRequest;
use super::message::{BatchHandle, ConnectionId, Fact, Publish, ReplyTo};
use crate::nats::version::ServerVersion;
use crate::nats::wire::{ClientFrame, Limits, ServerFrame, Token, WireError};
use crate::nats::{MAX_PAYLOAD_BYTES, StreamSequence, subject};
use crate::net::outbound::Exceeded;
use connection::Connection;
use interest::Subscription;
use names::Names;
use payloads::PayloadStore;
use switch::Switch;
use tidegate_core::machine::{Sink, Time};

/// Equals the default link window. Real socket buffers are rarely larger.
pub const SOCKET_BYTES: u64 = 4 << 20;

/// Front end settings and resource limits.
#[derive(Clone, Debug)]
pub struct Options {
    /// Id of the server, shown to clients.
    pub server_id: String,
    /// Host that it listens on, shown to clients.
    pub host: String,
    /// Port that it listens on, shown to clients.
    pub port: u16,
    /// Nanoseconds since 1970 at the start of the run.
    pub start_unix_nanos: u64,
    /// Maximum bytes of header block and payload of one message.
    pub max_payload_bytes: usize,
    /// Maximum bytes of arguments on a control line.
    pub control_line_bytes: usize,
    /// Interval between pings to an idle client.
    pub ping_interval: Time,
    /// Maximum unanswered pings before a client is disconnected.
    pub pings_unanswered_max: u8,
    /// Socket buffer size. Until the driver attempts a write, a client's output may grow to this
    /// plus the server's `max_pending`.
    pub socket_bytes: u64,
    /// Maximum subscriptions of one connection.
    pub subscriptions_max: usize,
    /// Maximum total size of a connection's subscription subjects, queue names and ids.
    pub subscription_bytes_max: usize,
    /// Maximum distinct subjects ever captured by streams. Messages on further subjects are
    /// rejected.
    pub subjects_max: usize,
    /// Maximum size of retained message bodies. The oldest are evicted first; 0 retains none.
    pub contents_bytes_max: u64,
    /// Return zeros for evicted bodies, for callers that do not inspect them.
    pub blank_contents: bool,
    /// The digest of a payload, as facts carry it.
    pub digest: fn(&[u8]) -> u32,
}

/// The defaults of nats-server 2.15.1, with added limits where it has none.
impl Default for Options {
    fn default() -> Self {
        Self {
            server_id: "NTIDEGATE".to_owned(),
            host: "127.0.0.1".to_owned(),
            port: 4_222,
            start_unix_nanos: 1_800_000_000_000_000_000,
            max_payload_bytes: MAX_PAYLOAD_BYTES,
            control_line_bytes: 4_096,
            ping_interval: Time::from_secs(120),
            pings_unanswered_max: 2,
            socket_bytes: SOCKET_BYTES,
            subscriptions_max: 100_000,
            subscription_bytes_max: 16 << 20,
            subjects_max: 1 << 20,
            contents_bytes_max: 1 << 30,
            blank_contents: false,
            digest: |payload| xxh3_64(payload) as u32,
        }
    }
}

/// An instruction for the driver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FrontAction {
    /// Output became available; call [`Front::take_output`].
    Ready(ConnectionId),
    /// Write what is left, close the connection, and call [`Front::disconnect`].
    Close(ConnectionId, CloseReason),
    /// A message for a stream.
    Publish(Publish),
    /// An API call.
    Api {
        /// The reply destination.
        to: ReplyTo,
        /// The request.
        request: Box<ApiRequest>,
    },
}

/// Why the front closes a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum CloseReason {
    /// The client violated the protocol.
    Protocol,
    /// A message exceeded the maximum payload.
    MaximumPayload,
    /// The client exceeded a slow consumer limit.
    SlowConsumer(Exceeded),
    /// The client stopped answering pings.
    Stale,
}

/// The protocol front end of a modelled server.
#[derive(Clone, Debug)]
pub struct Front {
    /// Shown to clients.
    version: ServerVersion,
    options: Options,
    switch: Switch,
    names: Names,
    payloads: PayloadStore,
    /// Each connection's ping timer.
    timers: BTreeSet<(Time, ConnectionId)>,
    /// API calls answered, and those that failed.
    calls: (u64, u64),
    /// Number of advisories published.
    advisories: u64,
    scratch: Vec<u8>,
}

impl Front {
    /// A front of this server, without clients.
    pub fn new(server: &Server, options: Options) -> Self {
        Self {
            version: server.model().version,
            switch: Switch::new(server.model().patience, options.socket_bytes),
            names: Names::new(server.model()),
            payloads: PayloadStore::new(options.contents_bytes_max),
            timers: BTreeSet::new(),
            calls: (0, 0),
            advisories: 0,
            scratch: Vec::new(),
            options,
        }
    }

    /// Registers a client from `client_ip` and sends `INFO`. The driver chooses an unused id.
    pub fn connect(
        &mut self,
        now: Time,
        id: ConnectionId,
        client_ip: &str,
        out: &mut dyn Sink<FrontAction>,
    ) {
        self.switch.at(now);
        let limits = Limits {
            control_line_bytes: self.options.control_line_bytes,
            payload_bytes: self.options.max_payload_bytes,
            ..Limits::default()
        };
        let due = now + self.options.ping_interval;
        self.timers.insert((due, id));
        let info = handshake::info(&self.options, self.version, id, client_ip);
        self.switch.add(id, Connection::new(limits, now, due));
        self.switch.frame(id, &ServerFrame::Info(info), out);
    }

    /// Removes a client with its subscriptions and output.
    pub fn disconnect(&mut self, id: ConnectionId) {
        if let Some(connection) = self.switch.remove(id) {
            self.timers.remove(&(connection.due, id));
        }
    }

    /// The client's read buffer, or `None` if it is closed. Call [`Front::received`] after filling
    /// it.
    pub fn buffer(&mut self, id: ConnectionId) -> Option<&mut BytesMut> {
        let connection = self.switch.open(id)?;
        Some(connection.decoder.buffer())
    }

    /// Processes the data in [`Front::buffer`], which may end mid-frame. If this returns true,
    /// handle the emitted actions and call it again.
    #[must_use]
    pub fn received(
        &mut self,
        now: Time,
        server: &mut Server,
        id: ConnectionId,
        out: &mut dyn Sink<FrontAction>,
    ) -> bool {
        self.switch.at(now);
        while let Some(connection) = self.switch.open(id) {
            connection.last_received_at = now;
            match connection.decoder.next_frame() {
                Ok(Some(ClientFrame::Publish(publish))) => {
                    if self.publish(server, id, &publish, out) {
                        return true;
                    }
                }
                Ok(Some(frame)) => self.take(id, frame, out),
                Ok(None) => return false,
                Err(error) => {
                    self.refuse(id, error, out);
                    return false;
                }
            }
        }
        false
    }

    /// Drains a client's buffered output. It remains pending until [`Front::written`].
    pub fn take_output(&mut self, id: ConnectionId) -> Bytes {
        self.switch.take_output(id)
    }

    /// Reports how many bytes were written to a connection.
    pub fn written(&mut self, now: Time, id: ConnectionId, bytes: usize) {
        self.switch.at(now);
        self.switch.written(id, bytes);
    }

    /// Reports that a socket would block. Only output remaining from this point counts towards
    /// `max_pending` and `write_deadline`.
    pub fn full(&mut self, now: Time, id: ConnectionId, out: &mut dyn Sink<FrontAction>) {
        self.switch.at(now);
        self.switch.full(id, out);
    }

    /// When to call [`Front::wake`] for the next ping or write deadline.
    pub fn due(&self) -> Time {
        let ping = self.timers.first().map_or(Time::NEVER, |(due, _)| *due);
        ping.min(self.switch.due())
    }

    /// Pings idle clients, and closes stale connections and slow consumers.
    pub fn wake(&mut self, now: Time, out: &mut dyn Sink<FrontAction>) {
        self.switch.at(now);
        self.switch.check_write_deadlines(out);
        while let Some((due, id)) = self.timers.first().copied()
            && due <= now
        {
            self.timers.pop_first();
            let Some(connection) = self.switch.open(id) else {
                continue;
            };
            let interval = self.options.ping_interval;
            let quiet = now.since(connection.last_received_at);
            let next = if quiet < interval {
                connection.last_received_at + interval
            } else if connection.pings_unanswered >= self.options.pings_unanswered_max {
                self.switch.error(id, "Stale Connection", out);
                self.switch.close(id, CloseReason::Stale, out);
                continue;
            } else {
                connection.pings_unanswered += 1;
                self.switch.frame(id, &ServerFrame::Ping, out);
                now + interval
            };
            // Guarantee progress even with a stopped clock or a zero interval.
            let next = next.max(now + Time::from_nanos(1));
            if let Some(connection) = self.switch.open(id) {
                connection.due = next;
                self.timers.insert((next, id));
            }
        }
    }

    /// Handles a server fact. Call this for each fact after the server's step has finished.
    pub fn fact(
        &mut self,
        now: Time,
        server: &Server,
        fact: &Fact,
        out: &mut dyn Sink<FrontAction>,
    ) {
        self.switch.at(now);
        self.names.note(fact);
        self.payloads.note(server, fact);
        match *fact {
            Fact::Abandoned {
                batch,
                stream,
                reason,
            } => self.publish_abandoned_advisory(now, server, batch, stream, reason, out),
            Fact::ApiDropped { requests, .. } => {
                self.publish_api_limit_advisory(now, requests, out);
            }
            _ => {}
        }
    }

    /// Whether any bodies are pending.
    pub fn holds_contents(&self) -> bool {
        self.payloads.has_pending()
    }

    /// Reports that no messages are in flight, so bodies that are neither stored nor staged can be
    /// released.
    pub fn settled(&mut self) {
        self.payloads.forget_pending(self.names.has_open_atomic());
    }

    /// The batch associated with a reply destination, if any.
    pub fn batch_of(&self, to: ReplyTo) -> Option<BatchHandle> {
        self.names.batch_of(to.tag)
    }

    /// Keeps a reply subject after its first reply, because a fault will cause another.
    #[doc(hidden)]
    pub fn expect_more_replies(&mut self, to: ReplyTo) {
        self.names.keep(to.tag);
    }

    /// The id of a batch, unless it was evicted.
    pub fn batch_id(&self, batch: BatchHandle) -> Option<&str> {
        self.names.batch_id(batch)
    }

    /// The ids of all connections.
    pub fn connection_ids(&self) -> Vec<ConnectionId> {
        self.switch.ids()
    }

    /// Clients that are connected.
    pub fn connections(&self) -> usize {
        self.switch.len()
    }

    /// The body of a stored message, if retained.
    pub fn content(&self, server: &Server, stream: &str, at: StreamSequence) -> Option<Bytes> {
        let stream = server.stream(stream)?;
        let record = stream.log().get(at)?;
        match record.payload.bytes {
            0 => Some(Bytes::new()),
            _ => self.payloads.get(stream.number(), at),
        }
    }

    /// Handles a frame other than a publish.
    fn take(&mut self, id: ConnectionId, frame: ClientFrame, out: &mut dyn Sink<FrontAction>) {
        match frame {
            ClientFrame::Connect(line) => {
                let Some(options) = handshake::connect(line.as_str()) else {
                    return self.switch.close(id, CloseReason::Protocol, out);
                };
                if let Some(connection) = self.switch.open(id) {
                    connection.options = options;
                }
                self.switch.ok(id, out);
            }
            ClientFrame::Ping => self.switch.frame(id, &ServerFrame::Pong, out),
            ClientFrame::Pong => {
                if let Some(connection) = self.switch.open(id) {
                    connection.pings_unanswered = 0;
                }
            }
            ClientFrame::Subscribe {
                subject,
                queue,
                subscription,
            } => self.subscribe(id, &subject, queue.as_ref(), subscription, out),
            ClientFrame::Unsubscribe {
                subscription,
                after,
            } => {
                let after = after.map_or(0, |after| u64::from(after.get()));
                self.switch.unsubscribe(id, subscription.as_str(), after);
                self.switch.ok(id, out);
            }
            // Already handled by the caller.
            ClientFrame::Publish(_) => {}
        }
    }

    fn subscribe(
        &mut self,
        id: ConnectionId,
        filter: &Token,
        queue: Option<&Token>,
        name: Token,
        out: &mut dyn Sink<FrontAction>,
    ) {
        let filter = filter.as_str();
        if subject::check_filter(filter).is_err() {
            return self.switch.error(id, "Invalid Subject", out);
        }
        let subscription = Subscription::new(id, name, filter, queue.map(Token::as_str));
        let Some(connection) = self.switch.open(id) else {
            return;
        };
        let bytes = connection.subscription_bytes + subscription.bytes();
        if connection.subscriptions.len() >= self.options.subscriptions_max
            || bytes > self.options.subscription_bytes_max
        {
            return self.switch.error(id, "maximum subscriptions exceeded", out);
        }
        self.switch.subscribe(subscription);
        self.switch.ok(id, out);
    }

    /// Closes a connection after a protocol error, sending `-ERR` only if nats-server would.
    fn refuse(&mut self, id: ConnectionId, error: WireError, out: &mut dyn Sink<FrontAction>) {
        let unknown = Some("Unknown Protocol Operation");
        let (text, why) = match error {
            WireError::UnknownVerb
            | WireError::PayloadEnd
            | WireError::ArgumentCount { verb: "UNSUB" } => (unknown, CloseReason::Protocol),
            WireError::LineTooLong { .. } => {
                let text = "maximum control line exceeded";
                (Some(text), CloseReason::Protocol)
            }
            WireError::PayloadTooLarge { .. } => {
                let text = "Maximum Payload Violation";
                (Some(text), CloseReason::MaximumPayload)
            }
            WireError::ArgumentCount { .. }
            | WireError::BadSize { .. }
            | WireError::HeaderAboveTotal
            | WireError::NotText => (None, CloseReason::Protocol),
        };
        if let Some(text) = text {
            self.switch.error(id, text, out);
        }
        self.switch.close(id, why, out);
    }
}
