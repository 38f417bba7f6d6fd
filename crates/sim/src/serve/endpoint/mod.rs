//! The protocol front end, server model and faults as one sans-IO state machine.

mod atomic;
mod events;
mod faults;
mod requests;
mod traffic;
mod triggers;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Waker;

use bytes::{Bytes, BytesMut};
use rand::RngExt;
use tokio::sync::Notify;

use super::identities::{Arrival, Identities};
use super::kinds::{
    Hosts, Messages, Numbering, REPLY_FRAME_BYTES, kind_of, reply_kind, stored_event,
};
use super::links::{Direction, InFlight, Links};
use super::ports::Ports;
use super::tally::Tally;
use crate::audit::Audit;
use tidegate_core::machine::{Machine as _, Sink, Time};
use tidegate_core::seed::{Generator, Seed};
use tidegate_driver::fault::{FaultSchedule, Faults, FrameAction, Triggers};
use tidegate_driver::modelled::{Modelled, draw};
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, DropCause, Event, Observer, PublisherId};
use tidegate_model::server::front::{Front, FrontAction, Options};
use tidegate_model::server::message::{
    AtomicCommit, BatchHandle, ConnectionId, Control, Fact, Payload, Publish, Reply, ReplyTo,
};
use tidegate_model::server::{Action, Input, Server, Source};
use tidegate_scenario::FrameKind;

/// The maximum number of cached batch numbers. The oldest is evicted, and looked up again if
/// needed.
const NUMBERS_MAX: usize = 1 << 20;

/// The served model, without sockets.
pub struct ServerEndpoint {
    server: Server,
    front: Front,
    faults: Faults,
    schedule: FaultSchedule,
    /// The connections whose clients have yet to notice the exit of their server, with the index of its fault.
    severed: BTreeMap<ConnectionId, usize>,
    audit: Audit,
    /// How often the server has been woken.
    steps: u64,
    triggers: Triggers,
    /// Replies that count towards triggers once they are written.
    unwritten: BTreeMap<ConnectionId, Vec<Event>>,
    rescheduled: Rc<Notify>,
    links: Links,
    coin: Generator,
    /// Samples election timeouts.
    elections: Generator,
    numbering: Numbering,
    numbers: BTreeMap<BatchHandle, BatchNumber>,
    hosts: Option<Hosts>,
    identities: Identities,
    /// Replaces `identities`, if the caller names messages.
    messages: Option<Messages>,
    /// The publisher on each connection, if known: identified by address, or else numbered in order
    /// of first batch publish.
    publishers: BTreeMap<ConnectionId, PublisherId>,
    observer: Box<dyn Observer>,
    tally: Tally,
    traffic: traffic::Traffic,
    atomic: atomic::Atomic,
    /// Present while publishers are observed.
    requests: Option<requests::Requests>,
    now: Time,
    ports: Ports,
    front_actions: Vec<FrontAction>,
    actions: Vec<Action>,
}

impl ServerEndpoint {
    /// Creates an endpoint whose randomness derives from `seed` and whose events go to `observer`.
    /// Batches are numbered by handle unless [`ServerEndpoint::number_batches`] is called.
    pub fn new(
        modelled: Modelled,
        options: Options,
        mut faults: Faults,
        seed: Seed,
        observer: Box<dyn Observer>,
    ) -> Self {
        let Modelled { server, beginning } = modelled;
        let of_raft = |action: &Action| matches!(action, Action::Raft { .. });
        Self {
            schedule: faults.schedule(),
            severed: BTreeMap::new(),
            audit: Audit::default(),
            steps: 0,
            triggers: faults.take_triggers(),
            unwritten: BTreeMap::new(),
            rescheduled: Rc::default(),
            front: Front::new(&server, options),
            server,
            faults,
            links: Links::default(),
            // The same random sequence as in the event lane.
            coin: seed.generator("coin", 0),
            elections: seed.generator("elections", 0),
            numbering: Box::new(|handle, _| BatchNumber(handle.0)),
            numbers: BTreeMap::new(),
            hosts: None,
            identities: Identities::default(),
            messages: None,
            publishers: BTreeMap::new(),
            observer,
            tally: Tally::default(),
            traffic: traffic::Traffic::default(),
            atomic: atomic::Atomic::default(),
            requests: None,
            now: Time::ZERO,
            ports: Ports::default(),
            front_actions: Vec::new(),
            actions: beginning.into_iter().filter(of_raft).collect(),
        }
    }

    /// Sets the function that numbers batches.
    pub fn number_batches(&mut self, numbering: Numbering) {
        self.numbering = numbering;
    }

    /// Sets the function that identifies publishers by source address. By default they are numbered
    /// in order of first batch publish.
    pub fn name_publishers(&mut self, hosts: Hosts) {
        self.hosts = Some(hosts);
    }

    /// Also emits events for stored messages outside fast batches, if `messages` identifies them.
    pub fn name_messages(&mut self, messages: Messages) {
        self.messages = Some(messages);
    }

    /// The messages outside fast batches for which to emit events when they are stored.
    pub(crate) const fn identities(&mut self) -> &mut Identities {
        &mut self.identities
    }

    /// Whether a publisher has a message or reply in flight between its socket and the stream.
    pub fn has_work_of(&self, publisher: PublisherId) -> bool {
        let messages = self.server.messages_inside();
        let requests = messages.filter_map(|publish| Some(publish.reply?.connection));
        let replies = self.server.answers_inside().map(|(to, _)| to.connection);
        let mut all = requests.chain(replies).chain(self.links.connections());
        all.any(|id| self.publishers.get(&id) == Some(&publisher))
    }

    /// The number of a publisher's connections.
    pub(crate) fn connections_of(&self, publisher: PublisherId) -> usize {
        let owners = self.publishers.values();
        owners.filter(|owner| **owner == publisher).count()
    }

    /// When a modelled socket delivers the last frame that a publisher has sent.
    pub(crate) fn socket_drained_at(&self, publisher: PublisherId) -> Time {
        if !self.server.has_hardware() {
            return Time::ZERO;
        }
        let own = self
            .publishers
            .iter()
            .filter(|(_, owner)| **owner == publisher);
        let arrivals = own.map(|(id, _)| self.links.last_arrival(*id, Direction::Up));
        arrivals.max().unwrap_or(Time::ZERO)
    }

    /// The modelled server.
    pub const fn server(&self) -> &Server {
        &self.server
    }

    /// The protocol front end.
    pub const fn front(&self) -> &Front {
        &self.front
    }

    /// The counters so far.
    pub const fn tally(&self) -> Tally {
        Tally {
            cut_off: self.ports.cut_off,
            ..self.tally
        }
    }

    /// Whether only idle timers remain.
    pub fn is_at_rest(&self) -> bool {
        self.links.is_empty() && !self.server.is_busy()
    }

    /// Accepts a client. Returns `false` if all links are cut or its server accepts none.
    pub fn connect(&mut self, now: Time, id: ConnectionId, client_ip: &str) -> bool {
        self.pass(now);
        let refused =
            self.schedule.link(None).cut || !self.server.accepts_clients(self.server.home(id));
        if refused {
            self.turn_away();
            return false;
        }
        if let Some(hosts) = &mut self.hosts {
            self.publishers.insert(id, hosts(client_ip));
        }
        self.tally.connections += 1;
        self.front.connect(self.now, id, client_ip, &mut self.ports);
        true
    }

    /// Counts a refused connection.
    pub const fn turn_away(&mut self) {
        self.tally.turned_away += 1;
    }

    /// Removes a client. Its messages are still delivered; replies to it are discarded.
    pub fn disconnect(&mut self, now: Time, id: ConnectionId) {
        self.pass(now);
        self.forget_requests(id);
        self.front.disconnect(id);
        self.server.release(id);
        self.severed.remove(&id);
        self.ports.wakers.remove(&id);
        self.ports.closing.remove(&id);
        self.ports.broken.remove(&id);
        self.publishers.remove(&id);
        self.links.forget_replies(id);
        self.unwritten.remove(&id);
    }

    /// The read buffer of a connection, or `None` if it is closing.
    pub fn buffer(&mut self, id: ConnectionId) -> Option<&mut BytesMut> {
        self.front.buffer(id)
    }

    /// Processes the bytes read into [`ServerEndpoint::buffer`].
    pub fn received(&mut self, now: Time, id: ConnectionId) {
        self.pass(now);
        self.inspect_requests(id);
        let mut front_actions = std::mem::take(&mut self.front_actions);
        let mut more = true;
        while more {
            more = self
                .front
                .received(self.now, &mut self.server, id, &mut front_actions);
            for action in front_actions.drain(..) {
                match action {
                    FrontAction::Publish(mut publish) => {
                        self.label(id, &mut publish);
                        self.observe_publish(id, &publish);
                        self.up(id, Input::Publish(id, publish));
                    }
                    FrontAction::Api { to, request } => self.up(id, Input::Api { to, request }),
                    FrontAction::Ready(_) | FrontAction::Close(..) => self.ports.emit(action),
                }
            }
        }
        self.front_actions = front_actions;
        self.mark_inspected(id);
        self.emit_slow_consumers();
    }

    /// Takes a connection's pending output.
    pub fn take_output(&mut self, id: ConnectionId) -> Bytes {
        let output = self.front.take_output(id);
        self.observe_atomic_replies(&output);
        output
    }

    /// Records that the socket accepted `bytes` of output.
    pub fn written(&mut self, now: Time, id: ConnectionId, bytes: usize) {
        self.front.written(self.now.max(now), id, bytes);
        self.trigger_on_write(now, id);
    }

    /// Records that the socket is full. The remaining output counts towards the slow consumer
    /// limits.
    pub fn full(&mut self, now: Time, id: ConnectionId) {
        self.front.full(self.now.max(now), id, &mut self.ports);
        self.emit_slow_consumers();
    }

    /// Whether a connection should close once its output is written.
    pub fn is_closing(&self, id: ConnectionId) -> bool {
        self.ports.closing.contains(&id)
    }

    /// Whether a connection was reset, so that nothing more may be written.
    pub fn is_broken(&self, id: ConnectionId) -> bool {
        self.ports.broken.contains(&id)
    }

    /// Whether a hold is blocking a connection.
    pub fn is_held(&self, id: ConnectionId) -> bool {
        self.link(id).held
    }

    /// Registers a waker for when a connection has output, should close, or is no longer held or
    /// limited.
    pub fn wait(&mut self, id: ConnectionId, waker: &Waker) {
        self.ports.wakers.insert(id, waker.clone());
    }

    /// When [`ServerEndpoint::pass`] should next be called.
    pub fn due(&self) -> Time {
        let machines = self.server.due().min(self.front.due());
        machines.min(self.links.due()).min(self.schedule.due())
    }

    /// Advances to `until`, processing each due event at its own timestamp.
    pub fn pass(&mut self, until: Time) {
        loop {
            let due = self.due();
            if due > until || due == Time::NEVER {
                break;
            }
            self.now = self.now.max(due);
            self.advance_faults();
            while let Some(late) = self.links.pop(self.now) {
                self.arrive(late);
            }
            self.server.wake(self.now, &mut self.actions);
            self.answer();
            self.steps += 1;
            self.audit.advance(self.steps, &self.server);
            for (at, event) in self.server.take_raft_events() {
                self.observer.see_extended(at, &event);
            }
            self.front.wake(self.now, &mut self.ports);
            self.emit_slow_consumers();
        }
        self.now = self.now.max(until);
        // A dead leader's proposals may survive in other logs and be stored by the next leader.
        if self.front.holds_contents() && self.is_at_rest() && self.server.is_healthy() {
            self.front.settled();
        }
    }

    /// Sends a client's frame to the server.
    fn up(&mut self, id: ConnectionId, input: Input) {
        let mut action = FrameAction::Pass;
        if let Input::Publish(_, publish) = &input
            && let Some(operation) = publish
                .frame()
                .map(|(_, operation, _)| operation)
                .or_else(|| self.accept_atomic(publish))
        {
            let publisher = self.publisher(id);
            action = self.frame_action(publisher, kind_of(operation));
            if let (FrameAction::Twice(..), Some(to)) = (action, publish.reply) {
                self.front.expect_more_replies(to);
            }
        }
        if self.triggers.in_use() && self.trigger_on_input(id, &input) {
            return self.emit_lost(&InFlight::Up(id, input), DropCause::Cut);
        }
        let late = InFlight::Up(id, input);
        self.apply_action(late, action, id, Direction::Up);
    }

    /// Sends a reply to a client.
    fn down(&mut self, to: ReplyTo, reply: Reply) {
        let batch = self.front.batch_of(to).map(|batch| self.number(batch));
        let mut action = FrameAction::Pass;
        if let (Some(batch), Some(frame)) = (batch, ControlFrame::of(&reply)) {
            self.emit(&Event::sent(batch, frame));
            // Faults do not apply to replies for closed connections.
            if let Some(kind) = reply_kind(frame)
                && let Some(publisher) = self.publishers.get(&to.connection)
            {
                action = self.frame_action(*publisher, kind);
            }
        } else if self.answers_atomic(to)
            && let Some(kind) =
                ControlFrame::of(&reply).map_or(Some(FrameKind::FlowAck), reply_kind)
            && let Some(publisher) = self.publishers.get(&to.connection)
        {
            action = self.frame_action(*publisher, kind);
            if matches!(action, FrameAction::Twice(..)) {
                self.front.expect_more_replies(to);
            }
        }
        let late = InFlight::Down(to, reply);
        self.apply_action(late, action, to.connection, Direction::Down);
    }

    /// Drops, delays, duplicates or forwards a frame.
    fn apply_action(
        &mut self,
        late: InFlight,
        action: FrameAction,
        id: ConnectionId,
        direction: Direction,
    ) {
        match action {
            FrameAction::LostAtOutput(_) | FrameAction::LostOnRoute(_) => {
                self.emit_lost(&late, DropCause::Fault);
            }
            FrameAction::Late(_, span) => self.links.push(self.now + span, late),
            // Deliver the duplicate directly after the original, before any later frame.
            FrameAction::Twice(_, Time::ZERO) if !self.links.is_busy(id, direction) => {
                self.arrive(late.clone());
                self.arrive(late);
            }
            FrameAction::Twice(_, span) if self.server.has_hardware() => {
                self.forward(late.clone(), id, direction);
                self.links.push_duplicate(
                    self.links.last_arrival(id, direction).max(self.now) + span,
                    late,
                );
            }
            FrameAction::Twice(_, span) => {
                self.links.push_duplicate(self.now + span, late.clone());
                self.forward(late, id, direction);
            }
            FrameAction::Pass => self.forward(late, id, direction),
        }
    }

    /// Delivers a frame immediately, unless the link is slowed or earlier frames are queued.
    fn forward(&mut self, late: InFlight, id: ConnectionId, direction: Direction) {
        if self.severed.contains_key(&id) {
            return self.emit_lost(&late, DropCause::Cut);
        }
        let delay = self.link(id).delay + self.socket_delay(&late, id);
        if delay > Time::ZERO || self.links.is_busy(id, direction) {
            self.links.push(self.now + delay, late);
        } else {
            self.arrive(late);
        }
    }

    /// The time that a frame spends in a client's socket. Real sockets take their own time, unless they stand for
    /// the interfaces of a cluster.
    fn socket_delay(&mut self, frame: &InFlight, id: ConnectionId) -> Time {
        let is_modelled = self.hosts.is_some() && self.server.has_hardware();
        let publisher = is_modelled.then(|| self.publishers.get(&id)).flatten();
        let (now, client) = match publisher {
            // A client's node depends on its connection.
            _ if self.server.has_topology() => (self.now, id),
            Some(publisher) if publisher.0 != u32::MAX => (self.now, ConnectionId(publisher.0)),
            _ => return Time::ZERO,
        };
        match frame {
            InFlight::Up(_, Input::Publish(_, publish)) => {
                self.server
                    .charge_publish(now, client, publish.subject, publish.wire_bytes.into())
                    - now
            }
            InFlight::Down(..) => self.server.charge_reply(now, client, REPLY_FRAME_BYTES) - now,
            InFlight::Up(..) | InFlight::Answer(..) => Time::ZERO,
        }
    }

    fn arrive(&mut self, late: InFlight) {
        match late {
            InFlight::Up(_, input) => {
                if let Input::Publish(_, publish) = &input
                    && let Some(event) = Event::received(publish, |batch| self.number(batch))
                {
                    self.emit(&event);
                }
                self.server.step(self.now, input, &mut self.actions);
                self.answer();
            }
            InFlight::Down(to, reply) => {
                if self.triggers.in_use() {
                    self.trigger_on_reply(to, &reply);
                }
                self.front
                    .send(self.now, &self.server, to, &reply, &mut self.ports);
                self.observe_reply(to, &reply);
            }
            InFlight::Answer(to, call, answer) => {
                self.front
                    .api_reply(self.now, &self.server, to, call, &answer, &mut self.ports);
            }
        }
    }

    /// Handles the server's actions and supplies the random values that it requests.
    fn answer(&mut self) {
        while !self.actions.is_empty() {
            let mut actions = std::mem::take(&mut self.actions);
            for action in actions.drain(..) {
                match action {
                    Action::Send { to, reply } => self.down(to, reply),
                    Action::Lost { to, reply, loss } => {
                        self.emit_reply_lost(to, reply, loss.into());
                    }
                    Action::ApiReply { to, call, answer } => {
                        self.tally.api_calls += 1;
                        let late = InFlight::Answer(to, call, Box::new(answer));
                        self.forward(late, to.connection, Direction::Down);
                    }
                    Action::Fact(fact) => self.fact(fact),
                    Action::Raft { replica, event } => self.emit(&Event::Raft {
                        replica: replica.0,
                        event,
                    }),
                    Action::Choose => {
                        let source = if self.coin.random() {
                            Source::Out
                        } else {
                            Source::Ingest
                        };
                        let input = Input::Chosen(source);
                        self.server.step(self.now, input, &mut self.actions);
                    }
                    Action::Draw(range) => {
                        let span = draw(range, &mut self.elections);
                        self.server
                            .step(self.now, Input::Drawn(span), &mut self.actions);
                    }
                }
            }
            if self.actions.is_empty() {
                // Reuse the allocation.
                self.actions = actions;
                return;
            }
        }
    }

    fn fact(&mut self, mut fact: Fact) {
        self.tally.note(&fact);
        let event = Event::of_fact(&fact, |batch| self.number(batch));
        match event {
            Some(Event::BatchForgotten { batch, idle: true }) => self.observe_expiry(batch),
            Some(Event::StreamRewound { lost: 1.., .. }) => self.observe_rewind(),
            _ => {}
        }
        if let Some(event) =
            event.or_else(|| stored_event(&mut fact, |payload| self.identify(payload)))
        {
            self.emit(&event);
        } else {
            self.emit_atomic_stored(&fact);
        }
        self.front
            .fact(self.now, &self.server, &fact, &mut self.ports);
    }

    /// Labels a message outside a fast batch, so that it can be identified when it is stored.
    #[inline]
    fn label(&mut self, id: ConnectionId, publish: &mut Publish) {
        let is_storable = match publish.control {
            Control::Plain => true,
            Control::Atomic { commit, .. } => commit != AtomicCommit::Eob,
            Control::Fast { .. }
            | Control::BadPattern
            | Control::BadBatchId
            | Control::BadAtomicId => false,
        };
        if is_storable {
            let publisher = self.publishers.get(&id).copied();
            publish.payload = self.identities.arrive(publisher, publish.payload);
        }
    }

    fn identify(&mut self, payload: Payload) -> Option<Arrival> {
        let Some(messages) = &mut self.messages else {
            return self.identities.store(payload);
        };
        let message = messages(payload);
        Some(Arrival { payload, message })
    }

    fn frame_action(&mut self, publisher: PublisherId, kind: FrameKind) -> FrameAction {
        if !self.faults.touch_frames() {
            return FrameAction::Pass;
        }
        let action = self.faults.fate(publisher, kind);
        if let Some(fault) = action.fault() {
            let server = None;
            self.emit(&Event::Fault { fault, server });
        }
        action
    }

    /// Returns a connection's publisher ID, assigning the next one on first use.
    fn publisher(&mut self, id: ConnectionId) -> PublisherId {
        if let Some(publisher) = self.publishers.get(&id) {
            return *publisher;
        }
        let publisher = PublisherId(u32::try_from(self.tally.publishers).unwrap_or(u32::MAX));
        self.tally.publishers += 1;
        self.publishers.insert(id, publisher);
        publisher
    }

    fn number(&mut self, batch: BatchHandle) -> BatchNumber {
        if let Some(number) = self.numbers.get(&batch) {
            return *number;
        }
        let id = self.front.batch_id(batch).unwrap_or_default();
        let number = (self.numbering)(batch, id);
        if self.numbers.len() >= NUMBERS_MAX {
            self.numbers.pop_first();
        }
        self.numbers.insert(batch, number);
        number
    }
}

#[cfg(test)]
mod tests;
