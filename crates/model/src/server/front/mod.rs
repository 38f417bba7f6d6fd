//! The sans-IO front end that speaks the NATS client protocol for the server model.
//!
//! The driver supplies connections, bytes and time. Input for the [`Server`] is emitted as typed
//! actions and its replies are passed back, so faults can be injected in between. Output is
//! buffered per connection: the driver is notified once by [`FrontAction::Ready`] and drains it
//! with [`Front::take_output`].
//!
//! `connection` holds client state, `interest` indexes subscriptions and `switch` delivers to them.
//! `publish` handles inbound messages; `answer` and `advisory` handle outbound ones. `names`
//! interns batch ids and reply subjects, `contents` stores message bodies and `direct` serves
//! direct gets. Strings and edge cases match those observed on nats-server 2.15.1.

mod advisory;
mod answer;
mod connection;
mod contents;
mod direct;
mod greeting;
mod in_memory;
mod interest;
mod names;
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
use contents::Contents;
use interest::Subscription;
use names::Names;
use switch::Switch;
use tidegate_core::machine::{Sink, Time};

/// As much as the window of a modelled link by default; sockets of machines rarely take more.
pub const SOCKET_BYTES: u64 = 4 << 20;

/// What the front is like, and how much it lets grow.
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
    /// Most bytes of header block and payload of one message.
    pub max_payload_bytes: usize,
    /// Most bytes of arguments on a control line.
    pub control_line_bytes: usize,
    /// An idle client is pinged so often.
    pub ping_interval: Time,
    /// A client that leaves more pings than this unanswered is cut off.
    pub pings_unanswered_max: u8,
    /// Most bytes that a socket takes at once. What gathers for a client before its driver has tried to write
    /// it is too much when it exceeds this and `max_pending` of the server.
    pub socket_bytes: u64,
    /// Most subscriptions of one connection.
    pub subscriptions_max: usize,
    /// Most bytes of subjects, queues and ids of the subscriptions of one connection.
    pub subscription_bytes_max: usize,
    /// Most subjects that streams may ever have taken; a message on one more is refused.
    pub subjects_max: usize,
    /// Most bytes of content kept for reading back; the oldest goes first. Zero: none is kept.
    pub contents_bytes_max: u64,
    /// A content that is not kept is read back as zeros: where nobody looks at it.
    pub blank_contents: bool,
    /// The digest of a payload, as facts carry it.
    pub digest: fn(&[u8]) -> u32,
}

/// nats-server 2.15.1 with its defaults; limits of our own where it has none.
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

/// What the front wants done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FrontAction {
    /// A connection has output, after having none: [`Front::take_output`].
    Ready(ConnectionId),
    /// Write what is left, close the connection, and call [`Front::disconnect`].
    Close(ConnectionId, CloseReason),
    /// A message for a stream.
    Publish(Publish),
    /// An API call.
    Api {
        /// The answer goes there.
        to: ReplyTo,
        /// What is asked.
        request: Box<ApiRequest>,
    },
}

/// Why the front closes a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum CloseReason {
    /// The client's bytes break the protocol.
    Protocol,
    /// A message above the largest payload.
    MaximumPayload,
    /// The client does not read what it is sent, and this was too much.
    SlowConsumer(Exceeded),
    /// The client answers no pings.
    Stale,
}

/// The client side of one modelled server.
#[derive(Clone, Debug)]
pub struct Front {
    /// Shown to clients.
    version: ServerVersion,
    options: Options,
    switch: Switch,
    names: Names,
    contents: Contents,
    /// When each connection is looked at for pings.
    timers: BTreeSet<(Time, ConnectionId)>,
    /// API calls answered, and those that failed.
    calls: (u64, u64),
    /// Advisories told.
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
            contents: Contents::new(options.contents_bytes_max),
            timers: BTreeSet::new(),
            calls: (0, 0),
            advisories: 0,
            scratch: Vec::new(),
            options,
        }
    }

    /// A client has connected from `client_ip`; it is greeted. Ids are the driver's choice and
    /// must not be in use.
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
        let info = greeting::info(&self.options, self.version, id, client_ip);
        self.switch.add(id, Connection::new(limits, now, due));
        self.switch.frame(id, &ServerFrame::Info(info), out);
    }

    /// A client is gone: its subscriptions and its output with it.
    pub fn disconnect(&mut self, id: ConnectionId) {
        if let Some(connection) = self.switch.remove(id) {
            self.timers.remove(&(connection.due, id));
        }
    }

    /// The buffer to read a client's bytes into; [`Front::received`] then takes them. `None`: the
    /// connection is closed.
    pub fn buffer(&mut self, id: ConnectionId) -> Option<&mut BytesMut> {
        let connection = self.switch.open(id)?;
        Some(connection.decoder.buffer())
    }

    /// Takes what was read into [`Front::buffer`], in any split. True: there is more in it, and this is
    /// to be called again once what came out is done.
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
            connection.heard = now;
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

    /// The bytes for a client that have gathered; empty if there are none. They are on their way to the
    /// client until [`Front::written`].
    pub fn take_output(&mut self, id: ConnectionId) -> Bytes {
        self.switch.take_output(id)
    }

    /// So many bytes of a connection's output were written.
    pub fn written(&mut self, now: Time, id: ConnectionId, bytes: usize) {
        self.switch.at(now);
        self.switch.written(id, bytes);
    }

    /// The socket of a connection takes no more for now. What is left of its output waits from now on: only
    /// that counts for `max_pending` and `write_deadline`.
    pub fn full(&mut self, now: Time, id: ConnectionId, out: &mut dyn Sink<FrontAction>) {
        self.switch.at(now);
        self.switch.full(id, out);
    }

    /// When [`Front::wake`] is wanted: a client is to be pinged, or does not take what is written.
    pub fn due(&self) -> Time {
        let ping = self.timers.first().map_or(Time::NEVER, |(due, _)| *due);
        ping.min(self.switch.due())
    }

    /// Pings idle clients, and closes those that do not answer, and those that do not take what is written
    /// to them.
    pub fn wake(&mut self, now: Time, out: &mut dyn Sink<FrontAction>) {
        self.switch.at(now);
        self.switch.look(out);
        while let Some((due, id)) = self.timers.first().copied()
            && due <= now
        {
            self.timers.pop_first();
            let Some(connection) = self.switch.open(id) else {
                continue;
            };
            let interval = self.options.ping_interval;
            let quiet = now.since(connection.heard);
            let next = if quiet < interval {
                connection.heard + interval
            } else if connection.pings_unanswered >= self.options.pings_unanswered_max {
                self.switch.error(id, "Stale Connection", out);
                self.switch.close(id, CloseReason::Stale, out);
                continue;
            } else {
                connection.pings_unanswered += 1;
                self.switch.frame(id, &ServerFrame::Ping, out);
                now + interval
            };
            // A clock that stands still, or an interval of nothing, must not keep this going.
            let next = next.max(now + Time::from_nanos(1));
            if let Some(connection) = self.switch.open(id) {
                connection.due = next;
                self.timers.insert((next, id));
            }
        }
    }

    /// Takes note of what became true in the server. To be called for each fact, when the server is
    /// at rest again.
    pub fn fact(
        &mut self,
        now: Time,
        server: &Server,
        fact: &Fact,
        out: &mut dyn Sink<FrontAction>,
    ) {
        self.switch.at(now);
        self.names.note(fact);
        self.contents.note(server, fact);
        match *fact {
            Fact::Abandoned {
                batch,
                stream,
                reason,
            } => self.advise(now, server, (batch, stream), reason, out),
            Fact::ApiDropped { requests, .. } => self.advise_api(now, requests, out),
            _ => {}
        }
    }

    /// Whether contents wait to be stored.
    pub fn holds_contents(&self) -> bool {
        self.contents.has_pending()
    }

    /// Nothing is on its way into the server any more: what is neither stored nor staged will not be.
    pub fn settled(&mut self) {
        self.contents.forget_pending(self.names.has_open_atomic());
    }

    /// The batch that an answer to there is about, if it is about one.
    pub fn batch_of(&self, to: ReplyTo) -> Option<BatchHandle> {
        self.names.batch_of(to.tag)
    }

    /// The text of a batch id, as long as it is remembered.
    pub fn batch_id(&self, batch: BatchHandle) -> Option<&str> {
        self.names.batch_id(batch)
    }

    /// The connections that there are.
    pub fn connection_ids(&self) -> Vec<ConnectionId> {
        self.switch.ids()
    }

    /// Clients that are connected.
    pub fn connections(&self) -> usize {
        self.switch.len()
    }

    /// The content of a stored message; `None` if it is not kept (any more).
    pub fn content(&self, server: &Server, stream: &str, at: StreamSequence) -> Option<Bytes> {
        let stream = server.stream(stream)?;
        let record = stream.log().get(at)?;
        match record.payload.bytes {
            0 => Some(Bytes::new()),
            _ => self.contents.get(stream.number(), at),
        }
    }

    /// A frame that is no message.
    fn take(&mut self, id: ConnectionId, frame: ClientFrame, out: &mut dyn Sink<FrontAction>) {
        match frame {
            ClientFrame::Connect(line) => {
                let Some(options) = greeting::connect(line.as_str()) else {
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
            // Taken by the caller already.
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

    /// The bytes of a client made no sense: it is told what nats-server tells, which is often
    /// nothing, and cut off.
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
