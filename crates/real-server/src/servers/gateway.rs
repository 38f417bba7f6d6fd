//! Passes frames between the wire lane's clients and the servers, and applies the frame faults.
//!
//! Clients know one address. As in the model, their connections go to the servers in turn.

use std::collections::BTreeMap;
use std::task::Waker;

use bytes::{Bytes, BytesMut};

use super::names::Names;
use crate::cluster::{FrameKey, GENEROUS_LIMITS, Network, Peer, SocketId};
use crate::judging::{Sent, Traffic};
use tidegate_core::machine::Time;
use tidegate_driver::client::{atomic_reply_kind, read_atomic_reply, read_control_frame};
use tidegate_driver::fault::{Faults, FrameAction, KILL_RESET_DELAY, kind_of};
use tidegate_model::event::{DropCause, Event, PublisherId};
use tidegate_model::nats::wire::{ClientFrame, Decoder, ServerFrame, Token};
use tidegate_model::server::message::ConnectionId;
use tidegate_scenario::FrameKind;
use tidegate_sim::backend::LaneHandle;
use tidegate_sim::serve::{reply_kind, reply_sequence};

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    /// Its server is gone, which the client has yet to notice.
    Severed,
    /// The server has closed it.
    Closing,
    Reset,
    /// The client has left, and its delayed frames are still on their way.
    Left,
}

struct Client {
    publisher: PublisherId,
    server: u8,
    socket: SocketId,
    /// Whether its names are random. A program's derive from the seed.
    has_random_names: bool,
    state: State,
    from_client: Decoder<ClientFrame>,
    from_server: Decoder<ServerFrame>,
    output: BytesMut,
    waker: Option<Waker>,
    /// When the last frame in each direction is released. Later frames must not overtake it.
    last_request: Time,
    last_reply: Time,
}

#[derive(Clone)]
enum Transfer {
    /// A client's frame, with what is known about it if it publishes.
    Request(ClientFrame, Option<Sent>),
    Reply(ServerFrame),
    /// The client's end of the connection.
    Disconnect,
    /// The server's end of it.
    Close,
    Reset,
}

/// What a server wrote to a client.
pub(super) struct Incoming {
    id: ConnectionId,
    pub(super) frame: ServerFrame,
}

pub(super) struct Gateway {
    lane: LaneHandle,
    faults: Faults,
    names: Names,
    /// The frames of atomic batches, by their reply subject.
    atomic_requests: BTreeMap<Token, Sent>,
    clients: BTreeMap<ConnectionId, Client>,
    /// By release time, and then in order.
    queue: BTreeMap<(Time, u64), (ConnectionId, Transfer)>,
    queued: u64,
}

impl Gateway {
    pub(super) fn new(lane: LaneHandle, faults: Faults) -> Self {
        Self {
            lane,
            faults,
            names: Names::default(),
            atomic_requests: BTreeMap::new(),
            clients: BTreeMap::new(),
            queue: BTreeMap::new(),
            queued: 0,
        }
    }

    /// Connects a client to its server, or to the next one that listens.
    pub(super) fn connect(
        &mut self,
        network: &mut Network,
        id: ConnectionId,
        ip: &str,
        is_program: impl Fn(PublisherId) -> bool,
    ) -> bool {
        let size = u32::from(network.size());
        let mut servers = (0..size).map(|offset| ((id.0 % size + offset) % size) as u8);
        let accepted =
            servers.find_map(|server| Some((server, network.connect(server, Peer::Client(id))?)));
        let Some((server, socket)) = accepted else {
            return false;
        };
        let publisher = self.lane.accepted(ip);
        let client = Client {
            publisher,
            server,
            socket,
            has_random_names: !is_program(publisher),
            state: State::Open,
            from_client: Decoder::new(GENEROUS_LIMITS),
            from_server: Decoder::new(GENEROUS_LIMITS),
            output: BytesMut::new(),
            waker: None,
            last_request: Time::ZERO,
            last_reply: Time::ZERO,
        };
        self.clients.insert(id, client);
        true
    }

    pub(super) fn disconnect(&mut self, now: Time, id: ConnectionId) {
        if let Some(client) = self.clients.get_mut(&id) {
            client.state = State::Left;
            let at = now.max(client.last_request);
            self.enqueue(at, id, Transfer::Disconnect);
        }
    }

    /// The publisher and server of each connected client.
    pub(super) fn connections(&self) -> impl Iterator<Item = (PublisherId, u8)> {
        let connected = self
            .clients
            .values()
            .filter(|client| client.state != State::Left);
        connected.map(|client| (client.publisher, client.server))
    }

    /// The publisher of each transfer that a fault delays.
    pub(super) fn delayed(&self) -> impl Iterator<Item = PublisherId> {
        let clients = self
            .queue
            .values()
            .filter_map(|(id, _)| self.clients.get(id));
        clients.map(|client| client.publisher)
    }

    pub(super) fn buffer(&mut self, id: ConnectionId) -> Option<&mut BytesMut> {
        let client = self.clients.get_mut(&id)?;
        matches!(client.state, State::Open | State::Severed).then(|| client.from_client.buffer())
    }

    pub(super) fn take_output(&mut self, id: ConnectionId) -> Bytes {
        let client = self.clients.get_mut(&id);
        client
            .map(|client| client.output.split().freeze())
            .unwrap_or_default()
    }

    pub(super) fn is_closing(&self, id: ConnectionId) -> bool {
        self.clients
            .get(&id)
            .is_none_or(|client| matches!(client.state, State::Closing | State::Reset))
    }

    pub(super) fn is_reset(&self, id: ConnectionId) -> bool {
        self.clients
            .get(&id)
            .is_none_or(|client| client.state == State::Reset)
    }

    pub(super) fn wait(&mut self, id: ConnectionId, waker: &Waker) {
        if let Some(client) = self.clients.get_mut(&id) {
            client.waker = Some(waker.clone());
        }
    }

    /// Queues the frames that a client's buffer now holds.
    pub(super) fn receive_requests(
        &mut self,
        now: Time,
        id: ConnectionId,
        traffic: &mut Traffic,
    ) -> Result<(), String> {
        while let Some(client) = self.clients.get_mut(&id) {
            let next = client.from_client.next_frame();
            let Some(mut frame) =
                next.map_err(|error| format!("a client broke the NATS protocol: {error}"))?
            else {
                break;
            };
            let publisher = client.publisher;
            let mut sent = match &frame {
                ClientFrame::Publish(publish) => traffic.identify(publisher, publish)?,
                _ => None,
            };
            if client.has_random_names {
                self.names.replace(&mut frame);
            }
            if let (Some(sent), ClientFrame::Publish(publish)) = (&mut sent, &frame) {
                sent.take_names_from(publish);
                match (&publish.reply, sent.atomic) {
                    (Some(reply), Some(_)) => _ = self.atomic_requests.insert(reply.clone(), *sent),
                    (Some(reply), None) => _ = self.atomic_requests.remove(reply),
                    (None, _) => {}
                }
            }
            let kind = sent.and_then(|sent| sent.operation()).map(kind_of);
            self.submit(now, id, Transfer::Request(frame, sent), kind, traffic);
        }
        Ok(())
    }

    /// Decodes what a server wrote to its clients.
    pub(super) fn decode(&mut self, written: &[(Peer, Vec<u8>)]) -> Result<Vec<Incoming>, String> {
        let mut incoming = Vec::new();
        for (peer, bytes) in written {
            if let Peer::Client(id) = *peer
                && let Some(client) = self.clients.get_mut(&id)
            {
                client.from_server.push(bytes);
                let invalid = |error| format!("nats-server broke the NATS protocol: {error}");
                while let Some(frame) = client.from_server.next_frame().map_err(invalid)? {
                    incoming.push(Incoming { id, frame });
                }
            }
        }
        Ok(incoming)
    }

    pub(super) fn receive_reply(
        &mut self,
        now: Time,
        Incoming { id, frame }: Incoming,
        traffic: &Traffic,
    ) {
        let kind = match &frame {
            ServerFrame::Message(message) if FrameKey::of(message.subject.as_str()).is_some() => {
                read_control_frame(message).ok().and_then(reply_kind)
            }
            ServerFrame::Message(message)
                if self.atomic_requests.contains_key(&message.subject) =>
            {
                read_atomic_reply(message).and_then(atomic_reply_kind)
            }
            _ => None,
        };
        self.submit(now, id, Transfer::Reply(frame), kind, traffic);
    }

    /// Records that the server has closed a connection, after all that it wrote.
    pub(super) fn close(&mut self, now: Time, id: ConnectionId) {
        if let Some(client) = self.clients.get(&id) {
            self.enqueue(now.max(client.last_reply), id, Transfer::Close);
        }
    }

    /// Records that a connection's server was killed.
    pub(super) fn sever(&mut self, now: Time, id: ConnectionId, traffic: &Traffic) {
        self.drop_delayed(now, |other, _| other == id, traffic);
        if let Some(client) = self
            .clients
            .get_mut(&id)
            .filter(|client| client.state == State::Open)
        {
            client.state = State::Severed;
            self.enqueue(now + KILL_RESET_DELAY, id, Transfer::Reset);
        }
    }

    /// Drops a publisher's delayed frames, because its link was cut.
    pub(super) fn lose(&mut self, now: Time, publisher: PublisherId, traffic: &Traffic) {
        self.drop_delayed(now, |_, client| client.publisher == publisher, traffic);
    }

    pub(super) fn due(&self) -> Time {
        self.queue.keys().next().map_or(Time::NEVER, |(at, _)| *at)
    }

    /// Performs the transfers that are due.
    pub(super) fn release(
        &mut self,
        now: Time,
        network: &mut Network,
        traffic: &mut Traffic,
    ) -> Result<(), String> {
        while let Some(entry) = self
            .queue
            .first_entry()
            .filter(|entry| entry.key().0 <= now)
        {
            let (id, transfer) = entry.remove();
            let Some(client) = self.clients.get_mut(&id) else {
                continue;
            };
            match (transfer, client.state) {
                (Transfer::Disconnect, _) => {
                    network.disconnect(client.server, client.socket);
                    self.clients.remove(&id);
                }
                (Transfer::Request(frame, sent), State::Open | State::Left) => {
                    if let Some(sent) = sent {
                        traffic.hand_over(now, sent)?;
                    }
                    let mut bytes = BytesMut::new();
                    frame.encode(&mut bytes);
                    network.send(
                        client.server,
                        client.socket,
                        &bytes,
                        sent.and_then(|sent| sent.key),
                    );
                }
                (Transfer::Reply(mut frame), State::Open) => {
                    if let ServerFrame::Message(message) = &mut frame
                        && client.has_random_names
                    {
                        self.names.restore(message);
                    }
                    frame.encode(&mut client.output);
                    client.wake(State::Open);
                }
                (Transfer::Close, State::Open) => client.wake(State::Closing),
                (Transfer::Reset, State::Severed) => client.wake(State::Reset),
                (Transfer::Reply(_), State::Left) => {}
                (transfer, _) => self.report_loss(now, &transfer, DropCause::Cut, traffic),
            }
        }
        Ok(())
    }

    /// Queues a frame as its fault decides. `kind` is that of a batch's frame.
    fn submit(
        &mut self,
        now: Time,
        id: ConnectionId,
        transfer: Transfer,
        kind: Option<FrameKind>,
        traffic: &Traffic,
    ) {
        let Some(client) = self.clients.get_mut(&id) else {
            return;
        };
        let kind = kind.filter(|_| client.state != State::Left);
        let action = kind.map_or(FrameAction::Pass, |kind| {
            self.faults.fate(client.publisher, kind)
        });
        if let Some(fault) = action.fault() {
            self.lane.emit(
                now,
                Event::Fault {
                    fault,
                    server: None,
                },
            );
        }
        let last = match transfer {
            Transfer::Request(..) => &mut client.last_request,
            _ => &mut client.last_reply,
        };
        let at = match action {
            FrameAction::Late(_, delay) => now + delay,
            _ => now,
        };
        *last = at.max(*last);
        let at = *last;
        match action {
            FrameAction::LostAtOutput(_) | FrameAction::LostOnRoute(_) => {
                self.report_loss(now, &transfer, DropCause::Fault, traffic);
            }
            FrameAction::Twice(_, delay) => {
                self.enqueue(at, id, transfer.clone());
                self.enqueue(at + delay, id, transfer);
            }
            FrameAction::Pass | FrameAction::Late(..) => self.enqueue(at, id, transfer),
        }
    }

    fn enqueue(&mut self, at: Time, id: ConnectionId, transfer: Transfer) {
        self.queued += 1;
        self.queue.insert((at, self.queued), (id, transfer));
    }

    fn drop_delayed(
        &mut self,
        now: Time,
        selects: impl Fn(ConnectionId, &Client) -> bool,
        traffic: &Traffic,
    ) {
        let is_dropped = |id: ConnectionId, transfer: &Transfer| {
            let is_frame = matches!(transfer, Transfer::Request(..) | Transfer::Reply(_));
            is_frame
                && self
                    .clients
                    .get(&id)
                    .is_some_and(|client| selects(id, client))
        };
        let dropped: Vec<_> = self
            .queue
            .extract_if(.., |_, (id, transfer)| is_dropped(*id, transfer))
            .collect();
        for (_, (_, transfer)) in dropped {
            self.report_loss(now, &transfer, DropCause::Cut, traffic);
        }
    }

    fn report_loss(&self, now: Time, transfer: &Transfer, cause: DropCause, traffic: &Traffic) {
        let event = match transfer {
            Transfer::Request(_, Some(sent)) => sent.dropped(cause),
            Transfer::Reply(ServerFrame::Message(message))
                if self.atomic_requests.contains_key(&message.subject) =>
            {
                self.atomic_requests[&message.subject].reply_dropped(cause)
            }
            Transfer::Reply(ServerFrame::Message(message)) => {
                let batch =
                    FrameKey::of(message.subject.as_str()).and_then(|key| traffic.batch_of(key));
                batch
                    .zip(read_control_frame(message).ok())
                    .map(|((batch, _), frame)| Event::Dropped {
                        batch,
                        cause,
                        operation: None,
                        sequence: reply_sequence(frame),
                    })
            }
            _ => None,
        };
        if let Some(event) = event {
            self.lane.emit(now, event);
        }
    }
}

impl Client {
    fn wake(&mut self, state: State) {
        self.state = state;
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}
