//! Front, server and faults as one machine: what comes from sockets goes in, what goes to sockets
//! comes out, and time is an argument.

mod events;
mod faults;

use std::collections::BTreeMap;
use std::task::Waker;

use bytes::{Bytes, BytesMut};
use rand::RngExt;

use super::kinds::{Hosts, Messages, Numbering, kind_of, reply_kind, stored_event};
use super::links::{Direction, InFlight, Links};
use super::ports::Ports;
use super::tally::Tally;
use tidegate_core::machine::{Machine as _, Sink, Time};
use tidegate_core::seed::{Generator, Seed};
use tidegate_driver::fault::{FaultSchedule, Faults, FrameAction};
use tidegate_driver::modelled::{Modelled, draw};
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, DropCause, Event, Observer, PublisherId};
use tidegate_model::server::front::{Front, FrontAction, Options};
use tidegate_model::server::message::{BatchHandle, ConnectionId, Fact, Reply, ReplyTo};
use tidegate_model::server::{Action, Input, Server, Source};
use tidegate_scenario::FrameKind;

/// Most numbers of batches that are remembered; of more, the oldest batch is asked for again.
const NUMBERS_MAX: usize = 1 << 20;

/// A served model without its socket.
pub struct ServerEndpoint {
    server: Server,
    front: Front,
    faults: Faults,
    schedule: FaultSchedule,
    links: Links,
    coin: Generator,
    /// Draws the spans that replicas wait for.
    elections: Generator,
    numbering: Numbering,
    numbers: BTreeMap<BatchHandle, BatchNumber>,
    hosts: Option<Hosts>,
    messages: Messages,
    /// By connection: whose it is, as far as is known: its number among those that published to a
    /// batch, unless its address told.
    publishers: BTreeMap<ConnectionId, PublisherId>,
    observer: Box<dyn Observer>,
    tally: Tally,
    now: Time,
    ports: Ports,
    front_actions: Vec<FrontAction>,
    actions: Vec<Action>,
}

impl ServerEndpoint {
    /// A hub around a server, with these faults; draws follow from `seed`, and `observer` sees what
    /// the server does. Batches are numbered by their handle until [`ServerEndpoint::number_batches`].
    pub fn new(
        modelled: Modelled,
        options: Options,
        faults: Faults,
        seed: Seed,
        observer: Box<dyn Observer>,
    ) -> Self {
        let Modelled { server, beginning } = modelled;
        let of_raft = |action: &Action| matches!(action, Action::Raft { .. });
        Self {
            schedule: FaultSchedule::new(faults.timed()),
            front: Front::new(&server, options),
            server,
            faults,
            links: Links::default(),
            // The same draw as in the simulator's event lane.
            coin: seed.generator("coin", 0),
            elections: seed.generator("elections", 0),
            numbering: Box::new(|handle, _| BatchNumber(handle.0)),
            numbers: BTreeMap::new(),
            hosts: None,
            messages: Box::new(|_| None),
            publishers: BTreeMap::new(),
            observer,
            tally: Tally::default(),
            now: Time::ZERO,
            ports: Ports::default(),
            front_actions: Vec::new(),
            actions: beginning.into_iter().filter(of_raft).collect(),
        }
    }

    /// From now on `numbering` gives batches their numbers.
    pub fn number_batches(&mut self, numbering: Numbering) {
        self.numbering = numbering;
    }

    /// From now on `hosts` says which publisher a connection is, by the address that it comes from;
    /// without, publishers are counted as they first publish to a batch.
    pub fn name_publishers(&mut self, hosts: Hosts) {
        self.hosts = Some(hosts);
    }

    /// From now on it is told, too, when messages are stored that are of no fast batch, if `messages`
    /// knows them.
    pub fn name_messages(&mut self, messages: Messages) {
        self.messages = messages;
    }

    /// Whether a message of a publisher, or an answer to one, is between its socket and the stream.
    pub fn has_work_of(&self, publisher: PublisherId) -> bool {
        let messages = self.server.messages_inside();
        let requests = messages.filter_map(|publish| Some(publish.reply?.connection));
        let replies = self.server.answers_inside().map(|(to, _)| to.connection);
        let mut all = requests.chain(replies).chain(self.links.connections());
        all.any(|id| self.publishers.get(&id) == Some(&publisher))
    }

    /// The modelled server.
    pub const fn server(&self) -> &Server {
        &self.server
    }

    /// Its front.
    pub const fn front(&self) -> &Front {
        &self.front
    }

    /// What was seen so far.
    pub const fn tally(&self) -> Tally {
        Tally {
            cut_off: self.ports.cut_off,
            ..self.tally
        }
    }

    /// Whether nothing but idle timers is left to do.
    pub fn is_at_rest(&self) -> bool {
        self.links.is_empty() && !self.server.is_busy()
    }

    /// A client connects. False: a cut keeps everybody out.
    pub fn connect(&mut self, now: Time, id: ConnectionId, client_ip: &str) -> bool {
        self.pass(now);
        let refused = self.schedule.link(None).cut || !self.server.is_up(self.server.home(id));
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

    /// A client was not let in.
    pub const fn turn_away(&mut self) {
        self.tally.turned_away += 1;
    }

    /// A client is gone. What it sent goes on; what was on its way to it reaches nobody any more.
    pub fn disconnect(&mut self, now: Time, id: ConnectionId) {
        self.pass(now);
        self.front.disconnect(id);
        self.ports.wakers.remove(&id);
        self.ports.closing.remove(&id);
        self.ports.broken.remove(&id);
        self.publishers.remove(&id);
        self.links.forget_replies(id);
    }

    /// The buffer to read a client's bytes into; `None`: the connection is to be closed.
    pub fn buffer(&mut self, id: ConnectionId) -> Option<&mut BytesMut> {
        self.front.buffer(id)
    }

    /// Takes what was read into [`ServerEndpoint::buffer`].
    pub fn received(&mut self, now: Time, id: ConnectionId) {
        self.pass(now);
        let mut front_actions = std::mem::take(&mut self.front_actions);
        let mut more = true;
        while more {
            more = self
                .front
                .received(self.now, &mut self.server, id, &mut front_actions);
            for action in front_actions.drain(..) {
                match action {
                    FrontAction::Publish(publish) => self.up(id, Input::Publish(id, publish)),
                    FrontAction::Api { to, request } => self.up(id, Input::Api { to, request }),
                    FrontAction::Ready(_) | FrontAction::Close(..) => self.ports.emit(action),
                }
            }
        }
        self.front_actions = front_actions;
        self.emit_slow_consumers();
    }

    /// The bytes for a client that have gathered.
    pub fn take_output(&mut self, id: ConnectionId) -> Bytes {
        self.front.take_output(id)
    }

    /// So many of them were written: its socket has taken them.
    pub fn written(&mut self, now: Time, id: ConnectionId, bytes: usize) {
        self.front.written(self.now.max(now), id, bytes);
    }

    /// Its socket takes no more for now: what is left waits, and may be too much.
    pub fn full(&mut self, now: Time, id: ConnectionId) {
        self.front.full(self.now.max(now), id, &mut self.ports);
        self.emit_slow_consumers();
    }

    /// Whether a connection is to be closed once its output is written.
    pub fn is_closing(&self, id: ConnectionId) -> bool {
        self.ports.closing.contains(&id)
    }

    /// Whether a connection has broken: nothing more is written.
    pub fn is_broken(&self, id: ConnectionId) -> bool {
        self.ports.broken.contains(&id)
    }

    /// Whether a hold keeps all bytes of a connection where they are.
    pub fn is_held(&self, id: ConnectionId) -> bool {
        self.link(id).held
    }

    /// `waker` hears when a connection has output, is to be closed, or is held or limited no longer.
    pub fn wait(&mut self, id: ConnectionId, waker: &Waker) {
        self.ports.wakers.insert(id, waker.clone());
    }

    /// When [`ServerEndpoint::pass`] is wanted.
    pub fn due(&self) -> Time {
        let machines = self.server.due().min(self.front.due());
        machines.min(self.links.due()).min(self.schedule.due())
    }

    /// Lets everything happen that is due until `until`, each at its own time.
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
            self.front.wake(self.now, &mut self.ports);
            self.emit_slow_consumers();
        }
        self.now = self.now.max(until);
        // What a dead leader had proposed may be in the logs of others, and be stored by the next one.
        if self.front.holds_contents() && self.is_at_rest() && self.server.is_healthy() {
            self.front.settled();
        }
    }

    /// A frame leaves a client for the server.
    fn up(&mut self, id: ConnectionId, input: Input) {
        let mut fate = FrameAction::Pass;
        if let Input::Publish(_, publish) = &input
            && let Some((_, operation, _)) = publish.frame()
        {
            let publisher = self.publisher(id);
            fate = self.fate(publisher, kind_of(operation));
        }
        let late = InFlight::Up(id, input);
        self.apply_action(late, fate, (id, Direction::Up));
    }

    /// A reply leaves the server for a client.
    fn down(&mut self, to: ReplyTo, reply: Reply) {
        let batch = self.front.batch_of(to).map(|batch| self.number(batch));
        let mut fate = FrameAction::Pass;
        if let (Some(batch), Some(frame)) = (batch, ControlFrame::of(&reply)) {
            self.emit(&Event::sent(batch, frame));
            // nobody's fault hits a reply to a connection that is gone
            if let Some(kind) = reply_kind(frame)
                && let Some(publisher) = self.publishers.get(&to.connection)
            {
                fate = self.fate(*publisher, kind);
            }
        }
        let lane = (to.connection, Direction::Down);
        self.apply_action(InFlight::Down(to, reply), fate, lane);
    }

    /// Sends something to its fate.
    fn apply_action(
        &mut self,
        late: InFlight,
        fate: FrameAction,
        (id, direction): (ConnectionId, Direction),
    ) {
        match fate {
            FrameAction::LostAtOutput(_) | FrameAction::LostOnRoute(_) => {
                self.emit_lost(&late, DropCause::Fault);
            }
            FrameAction::Late(_, span) => self.links.push(self.now + span, late),
            // A copy right behind the frame: before anything that follows it.
            FrameAction::Twice(_, Time::ZERO) if !self.links.is_busy(id, direction) => {
                self.arrive(late.clone());
                self.arrive(late);
            }
            FrameAction::Twice(_, span) => {
                self.links.push_duplicate(self.now + span, late.clone());
                self.forward(late, id, direction);
            }
            FrameAction::Pass => self.forward(late, id, direction),
        }
    }

    /// Behind what is under way on the lane, as late as its link is slow, or at once.
    fn forward(&mut self, late: InFlight, id: ConnectionId, direction: Direction) {
        let delay = self.link(id).delay;
        if delay > Time::ZERO || self.links.is_busy(id, direction) {
            self.links.push(self.now + delay, late);
        } else {
            self.arrive(late);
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
                self.front
                    .send(self.now, &self.server, to, &reply, &mut self.ports);
            }
            InFlight::Answer(to, call, answer) => {
                self.front
                    .api_reply(self.now, &self.server, to, call, &answer, &mut self.ports);
            }
        }
    }

    /// Takes what the server decided, and answers its draws.
    fn answer(&mut self) {
        while !self.actions.is_empty() {
            let mut actions = std::mem::take(&mut self.actions);
            for action in actions.drain(..) {
                match action {
                    Action::Send { to, reply } => self.down(to, reply),
                    Action::Lost { to, reply, loss } => self.lost_inside(to, reply, loss.into()),
                    Action::ApiReply { to, call, answer } => {
                        self.tally.api_calls += 1;
                        let late = InFlight::Answer(to, call, Box::new(answer));
                        self.forward(late, to.connection, Direction::Down);
                    }
                    Action::Fact(fact) => self.fact(&fact),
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
                // The buffer is used again.
                self.actions = actions;
                return;
            }
        }
    }

    fn fact(&mut self, fact: &Fact) {
        self.tally.note(fact);
        let event = Event::of_fact(fact, |batch| self.number(batch));
        if let Some(event) = event.or_else(|| stored_event(fact, &mut self.messages)) {
            self.emit(&event);
        }
        self.front
            .fact(self.now, &self.server, fact, &mut self.ports);
    }

    fn fate(&mut self, publisher: PublisherId, kind: FrameKind) -> FrameAction {
        if !self.faults.touch_frames() {
            return FrameAction::Pass;
        }
        let fate = self.faults.fate(publisher, kind);
        if let Some(fault) = fate.fault() {
            let server = None;
            self.emit(&Event::Fault { fault, server });
        }
        fate
    }

    /// The number of a connection among those that published to a batch; a new one is the next.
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
