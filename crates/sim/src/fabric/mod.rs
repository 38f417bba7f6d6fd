//! The environment of the state machines: event queue, links, faults, randomness and observers.
//!
//! The fabric is the only source of time and randomness in a simulation. It does not own the
//! machines, so a machine's sink can borrow the fabric while the machine itself is borrowed.

mod outbound;

use std::sync::Arc;

use rand::RngExt;

use self::outbound::Outbounds;
use super::labels::Labels;
use super::probes::ProbeReply;
use super::queue::Queue;
use crate::serve::kinds::{REPLY_FRAME_BYTES, kind_of, reply_kind, reply_sequence};
use tidegate_core::machine::Time;
use tidegate_core::net::limit::Limit;
use tidegate_core::net::link::Link;
use tidegate_core::seed::{Generator, Seed};
use tidegate_driver::fault::{FaultSchedule, Faults, FrameAction, TimedKind, Triggers};
use tidegate_driver::load::ProbeRequest;
use tidegate_driver::modelled::draw;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, DropCause, Event, ExtendedEvent, Observer, PublisherId};
use tidegate_model::nats::header::Headers;
use tidegate_model::nats::{BatchSequence, GapMode, Operation};
use tidegate_model::net::outbound::SlowConsumerLimits;
use tidegate_model::raft::Range;
use tidegate_model::server::message::{Payload, SubjectId};
use tidegate_scenario::{FrameKind, NetworkSettings};

/// The framing overhead of a publish: verb, spaces, size and line endings.
const CONTROL_LINE_BYTES: u64 = 16;

/// The wire sizes of a probe request and of its response, which is mostly stream configuration and
/// state.
const REQUEST_BYTES: u64 = 200;
const ANSWER_BYTES: u64 = 1_000;

/// The flow in the frame of a plain publish. A fast batch requests at least 1.
pub(super) const PLAIN_FLOW: u16 = 0;

/// A frame on a link.
#[derive(Clone, Debug)]
pub(super) enum Frame {
    /// From a publisher to the server.
    Up(UpFrame),
    /// From the server to a publisher. A plain publish gets a PubAck that counts up to its batch sequence, or an error
    /// with that sequence.
    Down(BatchNumber, ControlFrame),
    /// From a probe to the server.
    ProbeRequest(u32, ProbeRequest),
    /// From the server to a probe.
    ProbeReply(u32, ProbeReply),
}

/// A frame that is about to enter its link.
struct Outgoing {
    frame: Frame,
    departure: Time,
    bytes: u64,
}

/// A message, end-of-batch marker or ping in flight to the server.
#[derive(Clone, Debug)]
pub(super) struct UpFrame {
    pub(super) batch: BatchNumber,
    pub(super) flow: u16,
    pub(super) gap: GapMode,
    pub(super) operation: Operation,
    pub(super) sequence: BatchSequence,
    pub(super) subject: SubjectId,
    pub(super) payload: Payload,
    pub(super) headers: Option<Arc<Headers>>,
    /// Subject, reply subject, headers and payload.
    pub(super) wire_bytes: u32,
}

impl UpFrame {
    fn dropped(&self, cause: DropCause) -> Event {
        Event::Dropped {
            batch: self.batch,
            cause,
            operation: Some(self.operation),
            sequence: self.sequence,
        }
    }
}

fn dropped_reply(batch: BatchNumber, frame: ControlFrame, cause: DropCause) -> Event {
    let sequence = reply_sequence(frame);
    Event::Dropped {
        batch,
        cause,
        operation: None,
        sequence,
    }
}

/// The queue, links, faults, random generators and observers of one simulation.
pub(super) struct Fabric<'a> {
    pub(super) now: Time,
    pub(super) queue: Queue<Frame>,
    lanes: usize,
    /// The number of frames in flight to the server.
    inbound: u64,
    faults: Faults,
    /// Whether the scenario has no faults at all.
    is_faultless: bool,
    pub(super) schedule: FaultSchedule,
    triggers: Triggers,
    /// Whether a cut resets the connection. In format 1, it only drops frames.
    pub(super) cuts_reset: bool,
    observer: &'a mut dyn Observer,
    /// Events that the observer and the triggers have yet to see.
    events: Vec<(Time, Event)>,
    /// How many events to buffer. Triggers need each one at once. Otherwise a batch holds several
    /// events per client, so that an observer finds the client's state in the CPU cache.
    event_batch: usize,
    up: Vec<Link>,
    down: Vec<Link>,
    /// One-way latency without faults.
    latency: Time,
    jitter: Time,
    /// A generator for each direction of each link; empty without jitter.
    up_jitters: Vec<Generator>,
    down_jitters: Vec<Generator>,
    /// Each client's latest batch whose PubAck was sent to the commit's own reply subject.
    pub(super) commit_answered: Vec<Option<BatchNumber>>,
    pub(super) labels: Labels,
    /// Whether each publisher sends plain publishes, which frame faults do not affect.
    pub(super) is_plain: Vec<bool>,
    coin: Generator,
    elections: Generator,
    /// The number of clients. Publishers are indexed first, then probes.
    clients: usize,
    /// The number of publishers, whose links can be limited.
    publishers: u32,
    /// The time at which each client reconnects. Empty until the first disconnect.
    disconnected_until: Vec<Time>,
    outbounds: Outbounds,
    /// How many undelivered replies, or probe responses, fit into a client's socket.
    reply_capacity: usize,
    answer_capacity: usize,
}

impl<'a> Fabric<'a> {
    pub(super) fn new(
        clients: usize,
        network: &NetworkSettings,
        limits: SlowConsumerLimits,
        mut faults: Faults,
        seed: Seed,
        observer: &'a mut dyn Observer,
    ) -> Self {
        let link = Link::new(network.latency.0, network.bandwidth.0, network.window.0);
        let jitter = network.jitter.0;
        let jitters = |label: &str| {
            let count = if jitter == Time::ZERO {
                0
            } else {
                clients as u64
            };
            (0..count)
                .map(|index| seed.generator(label, index))
                .collect()
        };
        let lanes = if faults.make_copies() {
            4 * clients
        } else {
            2 * clients
        };
        let wakes = 2 * clients + 1 + 2 * faults.timed().len();
        let mut rank = permutation(lanes + wakes, &mut seed.generator("ranks", 0));
        // The write deadline loses all ties, so a write that completes exactly on time succeeds.
        let last = rank.len() as u32;
        rank.insert(lanes + Wake::Outbound.index(clients), last);
        let outbounds = Outbounds::new(limits, network);
        let schedule = faults.schedule();
        let triggers = faults.take_triggers();
        Self {
            now: Time::ZERO,
            queue: Queue::new(lanes, wakes + 1, &rank).with_restless(Wake::Server.index(clients)),
            lanes,
            inbound: 0,
            is_faultless: !faults.touch_frames() && faults.timed().is_empty() && !triggers.in_use(),
            schedule,
            events: Vec::new(),
            event_batch: if triggers.in_use() {
                1
            } else {
                (24 * clients).clamp(512, 8_192)
            },
            triggers,
            cuts_reset: false,
            latency: network.latency.0,
            faults,
            observer,
            up: vec![link.clone(); clients],
            down: vec![link; clients],
            jitter,
            up_jitters: jitters("jitter-up"),
            down_jitters: jitters("jitter-down"),
            commit_answered: vec![None; clients],
            labels: Labels::default(),
            is_plain: Vec::new(),
            coin: seed.generator("coin", 0),
            elections: seed.generator("elections", 0),
            clients,
            publishers: 0,
            disconnected_until: Vec::new(),
            reply_capacity: outbounds.frames(REPLY_FRAME_BYTES),
            answer_capacity: outbounds.frames(ANSWER_BYTES),
            outbounds,
        }
    }

    /// A publisher's lanes: to the server, from the server, and any lanes for duplicates.
    pub(super) fn lanes_of(&self, publisher: usize) -> impl Iterator<Item = usize> + use<> {
        (publisher..self.lanes).step_by(self.clients.max(1))
    }

    /// Whether any frame is in flight to the server.
    pub(super) const fn has_inbound(&self) -> bool {
        self.inbound > 0
    }

    /// Records that a frame has reached the server.
    pub(super) const fn arrived(&mut self) {
        self.inbound -= 1;
    }

    /// Drops everything in flight on a publisher's link and resets the link.
    pub(super) fn lose(&mut self, publisher: usize) {
        for lane in self.lanes_of(publisher) {
            self.lose_frames(lane, 0, DropCause::Cut);
        }
        self.up[publisher].reset(self.now);
        self.down[publisher].reset(self.now);
        self.outbounds.forget(publisher);
    }

    /// Drops all but the first `keep` frames of a lane.
    fn lose_frames(&mut self, lane: usize, keep: usize, cause: DropCause) {
        for frame in self.queue.cut_off(lane, keep) {
            let event = match frame {
                Frame::Up(frame) => {
                    self.inbound -= 1;
                    frame.dropped(cause)
                }
                Frame::Down(batch, frame) => dropped_reply(batch, frame, cause),
                // The probe will time out.
                Frame::ProbeRequest(..) | Frame::ProbeReply(..) => continue,
            };
            self.emit(&event);
        }
    }

    /// Arms the timer for the next transition of a fault, if there is one.
    pub(super) fn arm_fault(&mut self, index: usize) {
        let due = self.schedule.due_at(index);
        if due != Time::NEVER {
            let wake = Wake::Fault(index, !self.schedule.awaits_end(index));
            self.queue.arm(wake.index(self.clients), due);
        }
    }

    /// Schedules the faults whose triggers have fired.
    #[cold]
    fn arm_triggered(&mut self) {
        while let Some(fault) = self.triggers.next_fired() {
            if let Some(index) = self.schedule.arm(fault) {
                self.arm_fault(index);
            }
            if let TimedKind::Limit(bits_per_second) = fault.kind {
                let (now, from, until) = (self.now, fault.from, fault.until);
                let limit = Limit {
                    from,
                    until,
                    bits_per_second,
                };
                for publisher in (0..self.publishers).filter(|&id| fault.hits(PublisherId(id))) {
                    self.each_direction(publisher as usize, |link| link.limit(now, limit, []));
                }
            }
        }
    }

    /// Whether a fault makes the publisher's connection refuse this publish. Call it once per
    /// attempt.
    #[inline(always)]
    pub(super) fn refuses(&mut self, publisher: PublisherId, operation: Operation) -> bool {
        self.triggers.in_use() && self.count_attempt(publisher, operation)
    }

    #[cold]
    fn count_attempt(&mut self, publisher: PublisherId, operation: Operation) -> bool {
        let refusal = self.triggers.refusal(publisher, operation);
        refusal.inspect(|event| self.emit(event)).is_some()
    }

    /// Applies the schedule's current delay to a publisher's link.
    pub(super) fn update_latency(&mut self, publisher: usize) {
        let state = self.schedule.link(Some(PublisherId(publisher as u32)));
        let latency = self.latency + state.delay;
        self.each_direction(publisher, |link| {
            link.quicken(link.latency());
            link.slow(latency);
        });
    }

    /// Runs `act` on both directions of a publisher's link.
    fn each_direction(&mut self, publisher: usize, act: impl Fn(&mut Link)) {
        act(&mut self.up[publisher]);
        act(&mut self.down[publisher]);
    }

    /// Installs the bandwidth limits on publisher links. Call this before sending any frame.
    pub(super) fn limit_links(&mut self, publishers: u32) {
        self.publishers = publishers;
        for publisher in (0..publishers).map(PublisherId) {
            for limit in self.faults.limits(publisher).collect::<Vec<_>>() {
                let act = |link: &mut Link| link.limit(Time::ZERO, limit, []);
                self.each_direction(publisher.0 as usize, act);
            }
        }
    }

    /// Handles the loss of a client's connection: frames in flight are dropped, and the client
    /// buffers new ones until it reconnects at `until`.
    pub(super) fn lose_server(&mut self, publisher: usize, until: Time) {
        // A client that is already disconnected has nothing in flight, and keeps its buffer.
        let reconnects = self.disconnected_until.get(publisher);
        if !self.cuts_reset || reconnects.is_none_or(|at| *at <= self.now) {
            self.lose(publisher);
        }
        self.disconnect(publisher, until);
    }

    /// Stops all new traffic of a client until it has reconnected at `until`. Returns whether it was connected.
    pub(super) fn sever(&mut self, client: usize, until: Time) -> bool {
        let reconnects = self.disconnected_until.get(client);
        let was_connected = reconnects.is_none_or(|at| *at <= self.now);
        self.disconnect(client, until);
        was_connected
    }

    /// Disconnects a client, which buffers its output until `until`.
    fn disconnect(&mut self, client: usize, until: Time) {
        if self.disconnected_until.is_empty() {
            self.disconnected_until = vec![Time::ZERO; self.clients];
        }
        let disconnected = &mut self.disconnected_until[client];
        *disconnected = until.max(*disconnected);
        // The lanes to the server, for originals and duplicates.
        for lane in self.lanes_of(client).step_by(2) {
            self.queue.hold(lane, until);
        }
    }

    /// Emits an event at the current time.
    #[inline(always)]
    pub(super) fn emit(&mut self, event: &Event) {
        self.events.push((self.now, *event));
        if self.events.len() >= self.event_batch {
            self.flush_events();
        }
    }

    /// Emits an event that is not ordered with the others.
    pub(super) fn emit_extended(&mut self, at: Time, event: &ExtendedEvent) {
        // A delivery must follow the events of the messages that it delivers.
        if matches!(event, ExtendedEvent::Delivered { .. }) && !self.events.is_empty() {
            self.flush_events();
        }
        self.observer.see_extended(at, event);
    }

    /// Passes the buffered events to the observer.
    #[cold]
    pub(super) fn flush_events(&mut self) {
        let mut events = std::mem::take(&mut self.events);
        self.observer.see_all(&events);
        if let [(at, event)] = &events[..]
            && self.triggers.see(*at, event)
        {
            self.arm_triggered();
        }
        events.clear();
        self.events = events;
    }

    /// Flips a fair coin.
    pub(super) fn flip(&mut self) -> bool {
        self.coin.random()
    }

    /// Samples a duration uniformly from `range`.
    pub(super) fn draw(&mut self, range: Range) -> Time {
        draw(range, &mut self.elections)
    }

    /// Whether no fault or disconnect can affect a frame on this publisher's link now.
    #[inline(always)]
    fn is_healthy(&self, publisher: PublisherId) -> bool {
        let client = publisher.0 as usize;
        (self.is_faultless
            || !(self.faults.touch_frames() || self.schedule.is_cut(publisher, self.now)))
            && self
                .disconnected_until
                .get(client)
                .is_none_or(|until| *until <= self.now)
    }

    /// Like [`Self::send_up`], but builds the frame in place if the link is healthy.
    #[inline(always)]
    pub(super) fn send_up_with(
        &mut self,
        departure: Time,
        publisher: PublisherId,
        wire_bytes: u32,
        frame: impl FnOnce() -> UpFrame,
    ) {
        if !self.is_healthy(publisher) {
            return self.send_up(departure, publisher, frame());
        }
        let lane = publisher.0 as usize;
        let bytes = u64::from(wire_bytes) + CONTROL_LINE_BYTES;
        let jitter = self.draw_jitter(lane);
        let arrival = self.up[lane].pass(departure, bytes, jitter);
        self.inbound += 1;
        self.queue.push_with(lane, arrival, || Frame::Up(frame()));
    }

    /// Sends a frame to the server.
    #[inline(never)]
    pub(super) fn send_up(&mut self, departure: Time, publisher: PublisherId, frame: UpFrame) {
        let bytes = u64::from(frame.wire_bytes) + CONTROL_LINE_BYTES;
        let lost = |cause| frame.dropped(cause);
        if self
            .outbounds
            .is_close_unnoticed(publisher.0 as usize, self.now)
        {
            return self.emit(&lost(DropCause::SlowConsumer));
        }
        let losses = [lost(DropCause::Fault), lost(DropCause::Cut)];
        let action = self.frame_action(publisher, kind_of(frame.operation));
        let lane = publisher.0 as usize;
        let outgoing = Outgoing {
            frame: Frame::Up(frame),
            departure,
            bytes,
        };
        self.send(publisher, lane, outgoing, action, losses);
    }

    /// Sends a reply to a publisher.
    #[inline(always)]
    pub(super) fn send_down(
        &mut self,
        departure: Time,
        publisher: PublisherId,
        batch: BatchNumber,
        frame: ControlFrame,
    ) {
        let client = publisher.0 as usize;
        let lane = self.clients + client;
        if !self.is_healthy(publisher) || self.queue.count(lane) >= self.reply_capacity {
            return self.send_down_with_faults(departure, publisher, batch, frame);
        }
        let jitter = self.draw_jitter(lane);
        let arrival = self.down[client].pass(departure, REPLY_FRAME_BYTES, jitter);
        self.queue
            .push_with(lane, arrival, || Frame::Down(batch, frame));
    }

    #[inline(never)]
    fn send_down_with_faults(
        &mut self,
        departure: Time,
        publisher: PublisherId,
        batch: BatchNumber,
        frame: ControlFrame,
    ) {
        let kind = reply_kind(frame);
        let lost = |cause| dropped_reply(batch, frame, cause);
        let losses = [lost(DropCause::Fault), lost(DropCause::Cut)];
        let disconnected = self.disconnected_until.get(publisher.0 as usize);
        if disconnected.is_some_and(|until| self.now < *until) {
            let cause = self.outbounds.cause(publisher.0 as usize, self.now);
            return self.emit(&lost(cause));
        }
        let action = kind.map_or(FrameAction::Pass, |kind| self.frame_action(publisher, kind));
        let lane = self.clients + publisher.0 as usize;
        let frame = Frame::Down(batch, frame);
        let outgoing = Outgoing {
            frame,
            departure,
            bytes: REPLY_FRAME_BYTES,
        };
        self.send(publisher, lane, outgoing, action, losses);
        if self.queue.count(lane) > self.reply_capacity {
            self.update_backlog(publisher.0 as usize, REPLY_FRAME_BYTES);
        }
    }

    /// Sends a probe request to the server. Frame and link faults do not affect probes.
    pub(super) fn send_request(&mut self, client: PublisherId, number: u32, request: ProbeRequest) {
        let lane = client.0 as usize;
        if !self.outbounds.is_close_unnoticed(lane, self.now) {
            self.pass(lane, Frame::ProbeRequest(number, request), REQUEST_BYTES);
        }
    }

    /// Sends a response to a probe.
    pub(super) fn answer(&mut self, client: PublisherId, number: u32, reply: ProbeReply) {
        let disconnected = self.disconnected_until.get(client.0 as usize);
        if disconnected.is_none_or(|until| self.now >= *until) {
            let lane = self.clients + client.0 as usize;
            self.pass(lane, Frame::ProbeReply(number, reply), ANSWER_BYTES);
            if self.queue.count(lane) > self.answer_capacity {
                self.update_backlog(client.0 as usize, ANSWER_BYTES);
            }
        }
    }

    fn pass(&mut self, lane: usize, frame: Frame, bytes: u64) {
        let extra = self.draw_jitter(lane);
        let now = self.now;
        let arrival = self.link_of(lane).pass(now, bytes, extra);
        self.push(lane, arrival, frame);
    }

    fn link_of(&mut self, lane: usize) -> &mut Link {
        match lane.checked_sub(self.clients) {
            None => &mut self.up[lane],
            Some(down) => &mut self.down[down],
        }
    }

    /// Reports a reply that was lost inside the cluster.
    pub(super) fn emit_reply_lost(
        &mut self,
        batch: BatchNumber,
        frame: ControlFrame,
        cause: DropCause,
    ) {
        self.emit(&dropped_reply(batch, frame, cause));
    }

    fn frame_action(&mut self, publisher: PublisherId, kind: FrameKind) -> FrameAction {
        if !self.faults.touch_frames() || self.is_plain[publisher.0 as usize] {
            return FrameAction::Pass;
        }
        let action = self.faults.fate(publisher, kind);
        if let Some(fault) = action.fault() {
            let server = None;
            self.emit(&Event::Fault { fault, server });
        }
        action
    }

    /// Sends a frame, subject to faults. Emits `lost` if a frame fault drops it, or `cut` if the
    /// link is cut.
    fn send(
        &mut self,
        publisher: PublisherId,
        lane: usize,
        outgoing: Outgoing,
        action: FrameAction,
        [lost, cut]: [Event; 2],
    ) {
        let Outgoing {
            frame,
            departure,
            bytes,
        } = outgoing;
        if matches!(action, FrameAction::LostAtOutput(_)) {
            self.emit(&lost);
            return;
        }
        let is_cut = if self.cuts_reset {
            self.schedule.cut_starts(publisher, self.now)
        } else {
            self.schedule.is_cut(publisher, self.now)
        };
        if is_cut {
            self.emit(&cut);
            return;
        }
        let late = if let FrameAction::Late(_, span) = action {
            span
        } else {
            Time::ZERO
        };
        let extra = late + self.draw_jitter(lane);
        let arrival = self.link_of(lane).pass(departure, bytes, extra);
        if matches!(action, FrameAction::LostOnRoute(_)) {
            self.emit(&lost);
            return;
        }
        if let FrameAction::Twice(_, span) = action {
            // Use a separate lane so that a delayed duplicate blocks nothing.
            let lane = lane + 2 * self.clients;
            let arrival = (arrival + span).max(self.queue.last_at(lane));
            self.push(lane, arrival, frame.clone());
        }
        self.push(lane, arrival, frame);
    }

    fn push(&mut self, lane: usize, arrival: Time, frame: Frame) {
        self.inbound += u64::from(matches!(frame, Frame::Up(_)));
        self.queue.push(lane, arrival, frame);
    }

    #[inline(always)]
    fn draw_jitter(&mut self, lane: usize) -> Time {
        if self.jitter == Time::ZERO {
            return Time::ZERO;
        }
        let generator = match lane.checked_sub(self.clients) {
            None => &mut self.up_jitters[lane],
            Some(down) => &mut self.down_jitters[down],
        };
        Time::from_nanos(generator.random_range(0..=self.jitter.as_nanos()))
    }
}

/// The client that owns a lane.
pub(super) const fn owner(lane: usize, clients: usize) -> usize {
    // Only the lanes for duplicates pay for a division.
    match lane.checked_sub(clients) {
        None => lane,
        Some(client) if client < clients => client,
        Some(_) => lane % clients,
    }
}

/// Identifies a timer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wake {
    /// A publisher may offer its next message.
    Ready(usize),
    /// A client's timer.
    Timer(usize),
    /// The server's timer.
    Server,
    /// A client's write deadline may have expired.
    Outbound,
    /// A timed fault starts or takes its next step (`true`), or ends (`false`).
    Fault(usize, bool),
}

impl Wake {
    pub(super) const fn index(self, clients: usize) -> usize {
        match self {
            Self::Ready(publisher) => publisher,
            Self::Timer(publisher) => clients + publisher,
            Self::Server => 2 * clients,
            Self::Outbound => 2 * clients + 1,
            Self::Fault(fault, begins) => 2 * clients + 2 + 2 * fault + begins as usize,
        }
    }

    pub(super) const fn from_index(index: usize, clients: usize) -> Self {
        if index < clients {
            Self::Ready(index)
        } else if index < 2 * clients {
            Self::Timer(index - clients)
        } else if index == 2 * clients {
            Self::Server
        } else if index == 2 * clients + 1 {
            Self::Outbound
        } else {
            let offset = index - 2 * clients - 2;
            Self::Fault(offset / 2, offset % 2 == 1)
        }
    }
}

/// A random tie-breaking order, so that publisher 0 does not always go first.
fn permutation(count: usize, draw: &mut Generator) -> Vec<u32> {
    let mut order: Vec<u32> = (0..count as u32).collect();
    for index in (1..count).rev() {
        order.swap(index, draw.random_range(0..=index));
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timer_ids_are_distinct() {
        for index in 0..20 {
            assert_eq!(Wake::from_index(index, 5).index(5), index);
        }
    }
}
