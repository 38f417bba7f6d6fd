//! The task that runs one process in real time, and applies the faults on single frames.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::Shared;
use super::connection::{Arrival, Connection};
use tidegate_core::machine::Time;
use tidegate_driver::client::{
    AtomicFrame, atomic_reply_kind, read_atomic_reply, read_control_frame,
};
use tidegate_driver::fault::{FrameAction, kind_of};
use tidegate_live::Clock;
use tidegate_model::event::PublisherId;
use tidegate_model::nats::reply::{self, Parsed};
use tidegate_model::nats::wire::{ClientFrame, ServerFrame, Token};
use tidegate_scenario::FrameKind;
use tidegate_sim::program::{Input, Output, Process, SocketId, State};
use tidegate_sim::serve::reply_kind;

/// How often a process that hides its timers gets a turn.
const POLL_INTERVAL: Time = Time::from_millis(1);
/// How long the servers may take to read what an exited process has sent. Held data is delivered later.
const LINGER: Duration = Duration::from_secs(2);

/// A process and its connections.
pub(super) struct Host<'s, 'a> {
    shared: &'s Shared<'a>,
    publisher: PublisherId,
    process: Box<dyn Process>,
    /// The process's clock.
    clock: Clock,
    /// The servers, in the order in which the next connection tries them.
    addresses: Vec<SocketAddr>,
    connections: BTreeMap<SocketId, Connection>,
    /// The connections that the process has closed, whose input is discarded.
    closed: BTreeSet<SocketId>,
    sender: UnboundedSender<(SocketId, Arrival)>,
    arrivals: UnboundedReceiver<(SocketId, Arrival)>,
    inward: Lane<Option<ClientFrame>>,
    outward: Lane<Arrival>,
    frames: FrameKinds,
    is_registered: bool,
    has_exited: bool,
}

/// Classifies frames for the faults.
#[derive(Default)]
struct FrameKinds {
    /// The reply subjects of the frames of atomic batches.
    atomic_replies: BTreeSet<Token>,
}

/// What is in transit in one direction. Towards the server, `None` ends the process's side.
struct Lane<T> {
    /// By the time of delivery, then in the order of sending.
    queue: BTreeMap<(Time, u64), (SocketId, T)>,
    count: u64,
    /// A delayed frame holds up those behind it.
    held_until: Time,
}

impl<'s, 'a> Host<'s, 'a> {
    pub(super) fn new(
        shared: &'s Shared<'a>,
        publisher: PublisherId,
        process: Box<dyn Process>,
        addresses: Vec<SocketAddr>,
    ) -> Self {
        let (sender, arrivals) = unbounded_channel();
        Self {
            shared,
            publisher,
            process,
            clock: Clock::start(),
            addresses,
            connections: BTreeMap::new(),
            closed: BTreeSet::new(),
            sender,
            arrivals,
            inward: Lane::new(),
            outward: Lane::new(),
            frames: FrameKinds::default(),
            is_registered: false,
            has_exited: false,
        }
    }

    /// Runs the process from `delay` after the start of the run until it exits.
    pub(super) async fn run(mut self, delay: Time) -> Result<(), String> {
        if delay > Time::ZERO {
            self.register();
            self.shared.started().await;
            tokio::time::sleep(Duration::from_nanos(delay.as_nanos())).await;
        }
        let mut turn = self.process.run(None, Time::ZERO, Time::ZERO)?;
        // Loading the program takes none of its time.
        self.clock = Clock::start();
        let publisher = self.publisher;
        let state = loop {
            for output in turn.outputs {
                self.apply(output)?;
            }
            self.shared.record(|transcript| transcript.idle(publisher));
            let wake = match turn.state {
                State::IdleUntil(wake) => wake,
                State::Idle => self.clock.now() + POLL_INTERVAL,
                ended => break ended,
            };
            let input = self.next_input(wake).await?;
            let now = self.clock.now();
            turn = self.process.run(input, now, now)?;
        };
        if !self.is_registered {
            return Err(match state {
                State::Failed(why) | State::Killed(why) => {
                    format!("before it had connected, the command {why}")
                }
                _ => "the command exited without connecting to NATS_URL".to_owned(),
            });
        }
        self.has_exited = true;
        self.shared
            .record(|transcript| transcript.ended(publisher, Some(state)));
        self.close_all().await;
        Ok(())
    }

    /// Waits for an input, but at most until `wake`.
    async fn next_input(&mut self, wake: Time) -> Result<Option<Input>, String> {
        loop {
            self.forward_due();
            // The connections and the fault injector run on this thread too.
            tokio::task::yield_now().await;
            while let Ok((socket, arrival)) = self.arrivals.try_recv() {
                self.arrive(socket, arrival);
            }
            while let Some((socket, arrival)) = self.outward.pop(self.clock.now()) {
                if !self.closed.contains(&socket) {
                    return self.deliver(socket, arrival).map(Some);
                }
            }
            if self.clock.now() >= wake {
                return Ok(None);
            }
            let due = wake.min(self.inward.due()).min(self.outward.due());
            tokio::select! {
                biased;
                Some((socket, arrival)) = self.arrivals.recv() => self.arrive(socket, arrival),
                () = sleep_until(self.clock, due) => {}
            }
        }
    }

    fn arrive(&mut self, socket: SocketId, arrival: Arrival) {
        let mut action = FrameAction::Pass;
        if let Arrival::Frame(frame) = &arrival {
            let publisher = self.publisher;
            self.shared
                .record(|transcript| transcript.replied(publisher, frame));
            action = self.fate(self.frames.of_reply(frame));
        }
        self.outward.push(self.clock.now(), socket, arrival, action);
    }

    fn deliver(&mut self, socket: SocketId, arrival: Arrival) -> Result<Input, String> {
        let publisher = self.publisher;
        let input = match arrival {
            Arrival::Opened => return Ok(Input::Open(socket)),
            Arrival::Frame(frame) => {
                if frame == ServerFrame::Pong {
                    self.register();
                }
                self.shared
                    .record(|transcript| transcript.received(publisher, &frame));
                let mut bytes = BytesMut::new();
                frame.encode(&mut bytes);
                return Ok(Input::Data(socket, bytes.into()));
            }
            Arrival::Ended => Input::End(socket),
            Arrival::Reset => Input::Reset(socket),
            Arrival::Invalid(error) => {
                return Err(format!("the server sent an invalid frame: {error}"));
            }
        };
        self.connections.remove(&socket);
        self.closed.insert(socket);
        self.shared
            .record(|transcript| transcript.disconnected(publisher, socket));
        Ok(input)
    }

    fn apply(&mut self, output: Output) -> Result<(), String> {
        let (publisher, now) = (self.publisher, self.clock.now());
        match output {
            Output::Dial(socket) => {
                let connection =
                    Connection::dial(socket, self.addresses.clone(), self.sender.clone());
                self.connections.insert(socket, connection);
                // A proxy accepts connections even if its server is down.
                self.addresses.rotate_left(1);
            }
            Output::Write(socket, bytes) => {
                let Some(connection) = self.connections.get_mut(&socket) else {
                    return Ok(());
                };
                for mut frame in connection.decode(&bytes)? {
                    if matches!(frame, ClientFrame::Publish(_)) {
                        self.register();
                    }
                    self.shared
                        .record(|transcript| transcript.sent(publisher, socket, &mut frame));
                    let kind = self.frames.of_request(&frame);
                    let action = self.fate(kind);
                    self.inward.push(now, socket, Some(frame), action);
                }
            }
            Output::Shutdown(socket) | Output::Close(socket) => {
                if matches!(output, Output::Close(_)) {
                    self.closed.insert(socket);
                }
                self.shared
                    .record(|transcript| transcript.closed(publisher, socket));
                self.inward.push(now, socket, None, FrameAction::Pass);
            }
            Output::Returned(result) => self
                .shared
                .record(|transcript| transcript.returned(publisher, &result)),
        }
        Ok(())
    }

    /// Counts a frame of a batch, and returns what the scenario's faults do to it.
    fn fate(&self, kind: Option<FrameKind>) -> FrameAction {
        let Some(kind) = kind else {
            return FrameAction::Pass;
        };
        let action = self.shared.faults.borrow_mut().fate(self.publisher, kind);
        if let Some(fault) = action.fault() {
            self.shared.record(|transcript| transcript.faulted(fault));
        }
        action
    }

    fn forward_due(&mut self) {
        while let Some((socket, frame)) = self.inward.pop(self.clock.now()) {
            match (self.connections.get_mut(&socket), frame) {
                (Some(connection), Some(frame)) => connection.send(&frame),
                (Some(connection), None) => connection.shut_down(),
                (None, _) => {}
            }
        }
    }

    /// Sends what is left, and waits until the servers have read it and closed their side.
    async fn close_all(&mut self) {
        while self.inward.due() < Time::NEVER {
            sleep_until(self.clock, self.inward.due()).await;
            self.forward_due();
        }
        for connection in self.connections.values_mut() {
            connection.shut_down();
            let _ = tokio::time::timeout(LINGER, &mut connection.task).await;
        }
        while let Ok((socket, arrival)) = self.arrivals.try_recv() {
            self.arrive(socket, arrival);
        }
    }

    /// Counts this process as connected. The first PONG completes a handshake, but a client need not wait for it.
    fn register(&mut self) {
        if !std::mem::replace(&mut self.is_registered, true) {
            self.shared.register();
        }
    }
}

/// Hosts are dropped when the run ends early.
impl Drop for Host<'_, '_> {
    fn drop(&mut self) {
        if !self.has_exited {
            let publisher = self.publisher;
            self.shared
                .record(|transcript| transcript.ended(publisher, None));
        }
    }
}

impl<T: Clone> Lane<T> {
    const fn new() -> Self {
        Self {
            queue: BTreeMap::new(),
            count: 0,
            held_until: Time::ZERO,
        }
    }

    fn push(&mut self, now: Time, socket: SocketId, item: T, action: FrameAction) {
        self.held_until = self.held_until.max(now);
        match action {
            FrameAction::LostAtOutput(_) | FrameAction::LostOnRoute(_) => {}
            FrameAction::Pass => self.insert(self.held_until, socket, item),
            FrameAction::Late(_, delay) => {
                self.held_until = self.held_until.max(now + delay);
                self.insert(self.held_until, socket, item);
            }
            FrameAction::Twice(_, delay) => {
                self.insert(self.held_until, socket, item.clone());
                self.insert(self.held_until + delay, socket, item);
            }
        }
    }

    fn insert(&mut self, at: Time, socket: SocketId, item: T) {
        self.count += 1;
        self.queue.insert((at, self.count), (socket, item));
    }

    fn due(&self) -> Time {
        let first = self.queue.first_key_value();
        first.map_or(Time::NEVER, |((at, _), _)| *at)
    }

    fn pop(&mut self, now: Time) -> Option<(SocketId, T)> {
        if self.due() > now {
            return None;
        }
        self.queue.pop_first().map(|(_, entry)| entry)
    }
}

async fn sleep_until(clock: Clock, at: Time) {
    match clock.instant(at).filter(|_| at < Time::NEVER) {
        Some(instant) => tokio::time::sleep_until(instant.into()).await,
        None => std::future::pending().await,
    }
}

impl FrameKinds {
    fn of_request(&mut self, frame: &ClientFrame) -> Option<FrameKind> {
        let ClientFrame::Publish(publish) = frame else {
            return None;
        };
        if let Some(frame) = AtomicFrame::of(publish) {
            self.atomic_replies.extend(publish.reply.clone());
            return Some(kind_of(frame.operation));
        }
        let inbox = publish.reply.as_ref()?;
        self.atomic_replies.remove(inbox);
        match reply::parse(inbox.as_str()) {
            Parsed::Fast(reply) => Some(kind_of(reply.operation)),
            Parsed::NotFast | Parsed::BadPattern(_) | Parsed::BadBatchId => None,
        }
    }

    fn of_reply(&self, frame: &ServerFrame) -> Option<FrameKind> {
        let ServerFrame::Message(message) = frame else {
            return None;
        };
        if self.atomic_replies.contains(&message.subject) {
            return atomic_reply_kind(read_atomic_reply(message)?);
        }
        if !matches!(reply::parse(message.subject.as_str()), Parsed::Fast(_)) {
            return None;
        }
        reply_kind(read_control_frame(message).ok()?)
    }
}
