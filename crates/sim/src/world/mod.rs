//! The event lane: publishers, links and servers on one event queue, driven by one seed.

mod faults;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use super::SimError;
use super::audit::Audit;
use super::fabric::{Fabric, Frame, UpFrame, Wake, owner};
use super::host::{Group, Host, HostSubjects, Shared, unpack};
use super::model;
use super::probes::ProbeHost;
use super::queue::Next;
use super::sink::{PendingReply, ServerSink};
use crate::serve::kinds::REPLY_FRAME_BYTES;
use tidegate_core::machine::{Machine, Sink, Time};
use tidegate_core::seed::Seed;
use tidegate_driver::fault::Faults;
use tidegate_driver::load::{PayloadContent, Plan};
use tidegate_driver::modelled::Modelled;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, Event, Observer};
use tidegate_model::nats::Operation;
use tidegate_model::server::message::{ConnectionId, Control, Publish, ReplyTo};
use tidegate_model::server::{Action, Input, Server, Source};
use tidegate_scenario::{Config, Lane};

/// A running simulation.
pub struct World<'a> {
    fabric: Fabric<'a>,
    server: Server,
    hosts: Vec<Host>,
    probes: Vec<ProbeHost>,
    /// The number of publishers and probes.
    clients: usize,
    content: PayloadContent,
    next_batch: u32,
    done: usize,
    /// Name of the first stream, whose leader faults refer to.
    stream: String,
    /// A reusable buffer for [`ServerSink::replies`].
    replies: Vec<PendingReply>,
    /// The time a client takes to reconnect to another server.
    reconnect: Time,
    /// The clients that have yet to notice the exit of their server, each with the index of its fault.
    severed: Vec<(usize, usize)>,
    time_limit: Time,
    events: u64,
    audit: Audit,
}

/// The status of a simulation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// More events remain.
    Going,
    /// Every publisher is done.
    Done,
    /// The queue is empty or the time limit was reached before the publishers finished.
    Over,
}

impl<'a> World<'a> {
    /// Builds the simulation of a scenario. Events go to `observer`.
    ///
    /// # Errors
    /// Fails if the model does not support the scenario.
    pub fn new(
        config: &Config,
        seed: Seed,
        observer: &'a mut dyn Observer,
    ) -> Result<Self, SimError> {
        let publishers: u32 = config.publishers.iter().map(|group| group.count).sum();
        let network = config.network.clone().unwrap_or_default();
        let faults = Faults::modelled(config, publishers, seed);
        let clients = publishers as usize + config.probes.len();
        let Modelled {
            mut server,
            beginning,
        } = model::server(config, seed, Lane::Event)?;
        let limits = server.model().patience;
        let mut fabric = Fabric::new(clients, &network, limits, faults, seed, observer);
        fabric.limit_links(publishers);
        fabric.cuts_reset = config.format >= 2;
        let horizon = fabric.queue.horizon();
        if config.time_limit.0 >= horizon {
            let message = format!("must be less than {horizon} with {publishers} publishers");
            return Err(SimError::new("time_limit", &message));
        }
        let groups: Vec<_> = config
            .publishers
            .iter()
            .map(|group| Arc::new(model::group(group, config)))
            .collect();
        let mut hosts = Vec::with_capacity(publishers as usize);
        let prepared = HostSubjects::prepared_for(config);
        let mut plans = Plan::all(config, seed);
        for (group, shared) in config.publishers.iter().zip(&groups) {
            for _ in 0..group.count {
                let Some((plan, _)) = plans.next() else { break };
                let id = plan.publisher();
                let template = group.subject_template(id.0, config.stream.count);
                let subjects = HostSubjects::new(template, prepared, &mut server);
                fabric.is_plain.push(group.client.is_plain());
                hosts.push(Host::new(id, Arc::<Group>::clone(shared), plan, subjects));
            }
        }
        for host in 0..hosts.len() {
            fabric
                .queue
                .arm(Wake::Ready(host).index(clients), Time::ZERO);
        }
        for index in fabric.schedule.indices() {
            fabric.arm_fault(index);
        }
        for action in beginning {
            if let Action::Raft { replica, event } = action {
                let replica = replica.0;
                fabric.emit(&Event::Raft { replica, event });
            }
        }
        fabric.queue.arm(Wake::Server.index(clients), server.due());
        let mut probes = ProbeHost::all(config, hosts.len(), &mut server);
        for probe in &mut probes {
            probe.begin(clients, &mut fabric);
        }
        fabric.flush_events();
        let content = PayloadContent::new(seed.0);
        let time_limit = config.time_limit.0;
        Ok(Self {
            fabric,
            server,
            hosts,
            probes,
            clients,
            content,
            next_batch: 0,
            done: 0,
            stream: config.stream.numbered(0).name,
            replies: Vec::new(),
            reconnect: network.reconnect.0,
            severed: Vec::new(),
            time_limit,
            events: 0,
            audit: Audit::default(),
        })
    }

    /// The current simulated time.
    pub fn now(&self) -> Time {
        self.fabric.now
    }

    /// Queue events handled so far.
    pub const fn steps(&self) -> u64 {
        self.events
    }

    /// The modelled server, for comparison with what was published.
    pub const fn server(&self) -> &Server {
        &self.server
    }

    /// Ends the simulation, and keeps only its server.
    pub fn into_server(self) -> Server {
        self.server
    }

    /// Handles up to `budget` queue events. The observer has seen their events on return.
    pub fn run(&mut self, budget: u64) -> Progress {
        // If an invariant fails, a trace needs the events that led to it.
        let progress = catch_unwind(AssertUnwindSafe(|| self.advance_checked(budget)));
        self.fabric.flush_events();
        progress.unwrap_or_else(|panic| resume_unwind(panic))
    }

    /// Advances from one check of the model's invariants to the next.
    fn advance_checked(&mut self, mut budget: u64) -> Progress {
        while budget > 0 {
            let steps = self.audit.advance(self.events, &self.server).min(budget);
            let progress = self.advance(steps);
            for (at, event) in self.server.take_raft_events() {
                self.fabric.emit_extended(at, &event);
            }
            if progress != Progress::Going {
                self.server.check_invariants();
                return progress;
            }
            budget -= steps;
        }
        Progress::Going
    }

    #[inline(never)]
    fn advance(&mut self, budget: u64) -> Progress {
        for _ in 0..budget {
            // Drain the messages that are still in flight when the last publisher finishes.
            if self.done == self.hosts.len()
                && !self.fabric.has_inbound()
                && !self.server.is_busy()
                && self.probes.iter().all(ProbeHost::is_done)
            {
                return Progress::Done;
            }
            let Some((at, next)) = self.fabric.queue.advance(self.time_limit) else {
                return Progress::Over;
            };
            // Overdue events run immediately.
            self.fabric.now = at.max(self.fabric.now);
            self.events += 1;
            match next {
                Next::Item(lane, Frame::Up(frame)) => {
                    let connection = ConnectionId(owner(lane, self.clients) as u32);
                    if !try_queue(&mut self.server, self.fabric.now, connection, frame) {
                        let headers = frame.headers.take();
                        let publish = unpack(connection, frame, headers);
                        self.arrive(connection, &publish);
                    }
                    self.fabric.arrived();
                }
                // A separate arm lets the compiler specialize for flow acks.
                Next::Item(lane, &mut Frame::Down(batch, ControlFrame::Ack(ack))) => {
                    self.reply(lane, batch, ControlFrame::Ack(ack));
                }
                Next::Item(lane, &mut Frame::Down(batch, frame)) => self.reply(lane, batch, frame),
                Next::Item(lane, &mut Frame::ProbeRequest(number, request)) => {
                    let probe = owner(lane, self.clients) - self.hosts.len();
                    let input = self.probes[probe].input(number, request);
                    self.serve(|server, now, sink| server.step(now, input, sink));
                }
                Next::Item(lane, &mut Frame::ProbeReply(number, (code, sequence))) => {
                    self.fabric.delivered(lane);
                    let probe = owner(lane, self.clients) - self.hosts.len();
                    self.probes[probe].answered(
                        number,
                        code,
                        sequence,
                        self.clients,
                        &mut self.fabric,
                    );
                }
                Next::Wake(wake) => self.wake(Wake::from_index(wake, self.clients)),
            }
        }
        Progress::Going
    }

    /// Ends the run, interrupts unfinished publishers, and returns whether there were any. Set
    /// `run_to_limit` if no events remain before the time limit, so that waits are measured up to
    /// it.
    pub fn finish(&mut self, run_to_limit: bool) -> bool {
        if run_to_limit {
            self.fabric.now = self.fabric.now.max(self.time_limit);
        }
        for host in 0..self.hosts.len() {
            let is_quiescent = self.is_quiescent(host);
            self.with_host(host, is_quiescent, |host, shared| host.interrupt(shared));
        }
        self.fabric.flush_events();
        self.done < self.hosts.len()
    }

    #[inline(always)]
    fn wake(&mut self, wake: Wake) {
        match wake {
            Wake::Ready(host) => {
                self.with_host(host, false, |host, shared| host.ready(shared));
                self.done += usize::from(self.hosts[host].done);
                if self.done == self.hosts.len() {
                    for probe in &mut self.probes {
                        probe.stop(self.clients, &mut self.fabric);
                    }
                }
            }
            Wake::Timer(client) if client >= self.hosts.len() => {
                let probe = client - self.hosts.len();
                self.probes[probe].wake(self.clients, &mut self.fabric);
            }
            Wake::Timer(host) => {
                let is_quiescent =
                    self.hosts[host].times_out(self.fabric.now) && self.is_quiescent(host);
                self.with_host(host, is_quiescent, |host, shared| host.timer(shared));
            }
            Wake::Server => self.wake_server(),
            Wake::Outbound => self.fabric.close_late(),
            Wake::Fault(index, _) => self.advance_fault(index),
        }
    }

    fn wake_server(&mut self) {
        let next_input = self.fabric.queue.next_at().min(self.time_limit);
        self.server.queue_forwarded(next_input);
        match self.server.due() {
            due if due <= self.fabric.now => self.serve(|server, now, sink| server.wake(now, sink)),
            due => self.fabric.queue.arm(Wake::Server.index(self.clients), due),
        }
    }

    /// A publisher and the state that it shares with the others.
    #[inline(always)]
    fn host(&mut self, host: usize, is_quiescent: bool) -> (&mut Host, Shared<'_, 'a>) {
        let shared = Shared {
            fabric: &mut self.fabric,
            server: &mut self.server,
            content: &self.content,
            next_batch: &mut self.next_batch,
            publishers: self.clients,
            is_quiescent,
        };
        (&mut self.hosts[host], shared)
    }

    fn with_host(
        &mut self,
        host: usize,
        is_quiescent: bool,
        act: impl FnOnce(&mut Host, &mut Shared<'_, 'a>),
    ) {
        let (host, mut shared) = self.host(host, is_quiescent);
        act(host, &mut shared);
    }

    /// Delivers a reply to its publisher.
    #[inline(always)]
    fn reply(&mut self, lane: usize, batch: BatchNumber, frame: ControlFrame) {
        self.fabric.delivered(lane);
        let (host, mut shared) = self.host(owner(lane, self.clients), false);
        host.reply(batch, frame, &mut shared);
    }

    /// Delivers a publisher's message to the server.
    fn arrive(&mut self, connection: ConnectionId, publish: &Publish) {
        if let Some(event) = Event::received(publish, |batch| BatchNumber(batch.0)) {
            self.fabric.emit(&event);
        }
        self.serve(|server, now, sink| server.publish(now, connection, publish, sink));
    }

    /// Runs `act` on the server and supplies the random values that it requests.
    fn serve(&mut self, act: impl FnOnce(&mut Server, Time, &mut dyn Sink<Action>)) {
        let now = self.fabric.now;
        let mut sink = ServerSink {
            fabric: &mut self.fabric,
            choices: 0,
            replies: self.server.has_hardware().then_some(&mut self.replies),
            draws: Vec::new(),
        };
        act(&mut self.server, now, &mut sink);
        while sink.choices > 0 || !sink.draws.is_empty() {
            for range in std::mem::take(&mut sink.draws) {
                let span = sink.fabric.draw(range);
                self.server.step(now, Input::Drawn(span), &mut sink);
            }
            if sink.choices == 0 {
                continue;
            }
            sink.choices -= 1;
            let source = if sink.fabric.flip() {
                Source::Out
            } else {
                Source::Ingest
            };
            self.server.step(now, Input::Chosen(source), &mut sink);
        }
        if !self.replies.is_empty() {
            self.send_replies();
        }
        let due = self.server.due();
        self.fabric.queue.arm(Wake::Server.index(self.clients), due);
    }

    /// Charges the server for its pending replies, and sends them.
    fn send_replies(&mut self) {
        let now = self.fabric.now;
        for (publisher, batch, frame) in self.replies.drain(..) {
            let departure =
                self.server
                    .charge_reply(now, ConnectionId(publisher.0), REPLY_FRAME_BYTES);
            self.fabric.send_down(departure, publisher, batch, frame);
        }
    }

    /// Whether nothing in flight could unblock this publisher: no message of its batch is heading
    /// for the stream, and no pending reply carries new information.
    fn is_quiescent(&self, host: usize) -> bool {
        let Some(waiting) = self.hosts[host].waiting() else {
            return true;
        };
        let releases = |frame: &Frame| match frame {
            Frame::Up(frame) => frame.batch == waiting.batch && frame.operation != Operation::Ping,
            Frame::Down(batch, frame) => *batch == waiting.batch && waiting.is_released_by(frame),
            Frame::ProbeRequest(..) | Frame::ProbeReply(..) => false,
        };
        let on_links = self
            .fabric
            .lanes_of(host)
            .any(|lane| self.fabric.queue.items(lane).any(releases));
        let of_batch = |to: ReplyTo| BatchNumber(to.tag as u32) == waiting.batch;
        let subject = self.hosts[host].subjects.only();
        let in_server = || {
            let mut messages = self.server.messages_near(subject);
            messages.any(|publish| publish.reply.is_some_and(of_batch) && !is_ping(publish))
        };
        let answered = || {
            self.server
                .answers_near(subject)
                .filter(|(to, _)| of_batch(**to))
                .filter_map(|(_, reply)| ControlFrame::of(reply))
                .any(|frame| waiting.is_released_by(&frame))
        };
        !(on_links || in_server() || answered())
    }
}

/// Moves an append without headers straight from its frame into a queue of the server, if that is all
/// that its arrival does.
#[inline(never)]
fn try_queue(server: &mut Server, now: Time, from: ConnectionId, frame: &UpFrame) -> bool {
    frame.operation == Operation::Append
        && frame.headers.is_none()
        && server.try_queue(now, from, &unpack(from, frame, None))
}

const fn is_ping(publish: &Publish) -> bool {
    matches!(
        publish.control,
        Control::Fast {
            operation: Operation::Ping,
            ..
        }
    )
}
