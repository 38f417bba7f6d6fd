//! The traffic of programs whose connections lead to real servers in real time, and its judgement.
//!
//! Events are derived as in a simulation. The servers emit none, so each message gets a header with its position, by
//! which the read-back recognises it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::context::Context;
use super::host::{add_header, add_headers};
use super::read_back::{audit, missing_pings};
use super::resume::{Contents, Position};
use super::traffic::Traffic;
use super::{Processes, check_count};
use crate::SimError;
use crate::program::{CallResult, SocketId, State};
use crate::wire::publisher::{Mark, merged};
use tidegate_core::machine::Time;
use tidegate_driver::watch::{Observations, Observers, judges};
use tidegate_model::event::{BatchNumber, Event, Observer as _, PublisherId};
use tidegate_model::nats::header::HeaderBlock;
use tidegate_model::nats::subject;
use tidegate_model::nats::wire::{ClientFrame, ServerFrame};
use tidegate_observe::judge::cause;
use tidegate_scenario::{Config, HeaderRule};

/// The header that holds a message's batch number and sequence.
const POSITION_HEADER: &str = "Tidegate-Position";
/// The violations that depend on a PubAck which the server sent and the program did not get.
const NEED_SENT_PUB_ACK: [&str; 2] = [
    cause::UNKNOWN_BATCH_AFTER_COMMIT,
    cause::FINAL_COUNT_DISCARDED,
];

/// What the processes of a live run sent, received and returned. Publishers are numbered as in the scenario.
pub struct Transcript<'a> {
    config: &'a Config,
    log: Rc<Log>,
    processes: Processes,
    headers: Vec<Vec<HeaderRule>>,
    /// How many events [`Self::take_recent`] has returned.
    taken: usize,
    /// The PubAcks as they left the server.
    sent_pub_acks: Vec<(Time, Event)>,
    /// For each batch, the highest sequence in a flow ack that left the server.
    sent_acks: BTreeMap<BatchNumber, u64>,
}

struct Log {
    now: Cell<Time>,
    events: RefCell<Vec<(Time, Event)>>,
    batches: Cell<u32>,
    /// The subjects of the scenario's stream.
    filters: Vec<String>,
}

struct LiveContext {
    log: Rc<Log>,
    publisher: PublisherId,
}

impl<'a> Transcript<'a> {
    /// Creates an empty transcript with one process per publisher.
    ///
    /// # Errors
    /// The scenario has no fast or atomic publishers, or too many.
    pub fn new(config: &'a Config) -> Result<Self, SimError> {
        check_count(config)?;
        let log = Rc::new(Log {
            now: Cell::new(Time::ZERO),
            events: RefCell::default(),
            batches: Cell::new(0),
            filters: config.stream.subjects.clone(),
        });
        let groups = config.publishers.iter();
        let groups = groups.flat_map(|group| std::iter::repeat_n(group, group.count as usize));
        let (mut processes, mut headers) = (Processes::default(), Vec::new());
        for (number, group) in (0..).zip(groups) {
            let context = Rc::new(LiveContext {
                log: Rc::clone(&log),
                publisher: PublisherId(number),
            });
            let traffic = Traffic::new(context, group, config.follows_atomic_frames());
            processes.0.push(Rc::new(RefCell::new(traffic)));
            headers.push(group.sent_headers());
        }
        Ok(Self {
            config,
            log,
            processes,
            headers,
            taken: 0,
            sent_pub_acks: Vec::new(),
            sent_acks: BTreeMap::new(),
        })
    }

    /// Sets the time of what is recorded next.
    pub fn advance(&self, now: Time) {
        self.log.now.set(now);
    }

    /// Records a frame from a program, and adds the headers with which it must be forwarded.
    pub fn sent(&self, publisher: PublisherId, socket: SocketId, frame: &mut ClientFrame) {
        if let ClientFrame::Publish(publish) = frame {
            add_headers(publish, &self.headers[publisher.0 as usize]);
        }
        let position = self.traffic(publisher).borrow_mut().sent(socket, frame);
        if let (ClientFrame::Publish(publish), Some((batch, sequence))) = (frame, position) {
            add_header(publish, POSITION_HEADER, &format!("{}.{sequence}", batch.0));
        }
    }

    /// Records a frame from a server, before a fault can drop it.
    pub fn replied(&mut self, publisher: PublisherId, frame: &ServerFrame) {
        let reply = self.traffic(publisher).borrow().reply_event(frame);
        if let Some(Event::AckSeen {
            batch, sequence, ..
        }) = reply
        {
            let highest = self.sent_acks.entry(batch).or_default();
            *highest = sequence.0.max(*highest);
        }
        if let Some(Event::PubAckSeen {
            batch,
            duplicate,
            count,
            sequence,
        }) = reply
        {
            let sent = Event::PubAckSent {
                batch,
                duplicate,
                count,
                sequence,
            };
            self.sent_pub_acks.push((self.log.now.get(), sent));
        }
    }

    /// Records a frame that is about to reach a program.
    pub fn received(&self, publisher: PublisherId, frame: &ServerFrame) {
        self.traffic(publisher).borrow_mut().received(frame);
    }

    /// Records the result of a call.
    pub fn returned(&self, publisher: PublisherId, result: &CallResult) {
        self.traffic(publisher).borrow_mut().returned(result);
    }

    /// Records that every task of a program waits.
    pub fn idle(&self, publisher: PublisherId) {
        self.traffic(publisher).borrow_mut().idle();
    }

    /// Records that a program closed a connection.
    pub fn closed(&self, publisher: PublisherId, socket: SocketId) {
        self.traffic(publisher).borrow_mut().closed(socket);
    }

    /// Records that a connection broke.
    pub fn disconnected(&self, publisher: PublisherId, socket: SocketId) {
        self.traffic(publisher).borrow_mut().disconnected(socket);
    }

    /// Records how a program ended, or with `None` that the run ended first.
    pub fn ended(&self, publisher: PublisherId, state: Option<State>) {
        let mut traffic = self.traffic(publisher).borrow_mut();
        match state {
            Some(state) => traffic.exited(state),
            None => traffic.interrupted(),
        }
    }

    /// Records that a fault of the scenario selected a frame.
    pub fn faulted(&self, fault: u32) {
        let event = Event::Fault {
            fault,
            server: None,
        };
        let mut events = self.log.events.borrow_mut();
        events.push((self.log.now.get(), event));
    }

    /// The events since the last call, which may trigger faults.
    pub fn take_recent(&mut self) -> Vec<(Time, Event)> {
        let events = self.log.events.borrow();
        let start = std::mem::replace(&mut self.taken, events.len());
        events[start..].to_vec()
    }

    /// Judges the run. `environment` holds its faults and leader changes. `stored` holds the header block of every
    /// stored message in order, if the streams could be read back in full. Also returns what could not be judged.
    ///
    /// # Errors
    /// No program published a batch.
    pub fn judge(
        self,
        environment: &[(Time, Event)],
        stored: Option<&[Vec<u8>]>,
    ) -> Result<(Observations, Option<&'static str>), SimError> {
        self.processes.require_batches(self.config)?;
        let end = self.log.now.get();
        let mut events = merged(self.log.events.take(), self.processes.endings());
        events.extend_from_slice(environment);
        events.sort_by_key(|(at, _)| *at);

        let settings = self.processes.judged_settings(self.config);
        let mut observers = Observers::of(&settings, false, None);
        observers.check_clients(self.processes.checks());
        observers.see_all(&events);
        let mut seen = observers.finish(end);

        // The other judges would expect all of the server's events.
        let mut with_pub_acks = [&self.sent_pub_acks[..], &events[..]].concat();
        with_pub_acks.sort_by_key(|(at, _)| *at);
        let mut informed = judges(&settings, false);
        informed.check_clients(self.processes.checks());
        informed.see_all(&with_pub_acks);
        let found = informed.finish(end).violations.into_iter();
        let violations = &mut seen.findings.violations;
        violations.retain(|found| !NEED_SENT_PUB_ACK.contains(&found.cause));
        violations.extend(found.filter(|found| NEED_SENT_PUB_ACK.contains(&found.cause)));

        let mut contents = Contents::default();
        contents.see_all(&events);
        contents.is_uncertain = stored.is_none();
        if let Some(blocks) = stored {
            let positions: Vec<_> = blocks.iter().filter_map(|it| position_in(it)).collect();
            contents.stored = positions.iter().copied().collect();
            let stalls = missing_pings(self.config, &events, &contents, &self.sent_acks);
            seen.findings.stalls.extend(stalls);
            audit(
                self.config,
                &self.processes,
                &events,
                &positions,
                &mut contents,
                &mut seen,
            );
        }
        let doubt = self.processes.review(&contents, &mut seen.findings);
        Ok((seen, doubt))
    }

    fn traffic(&self, publisher: PublisherId) -> &RefCell<Traffic> {
        &self.processes.0[publisher.0 as usize]
    }
}

fn position_in(block: &[u8]) -> Option<Position> {
    let block = HeaderBlock::parse(block).ok()?;
    let (batch, sequence) = block.headers.get(POSITION_HEADER)?.split_once('.')?;
    Some((BatchNumber(batch.parse().ok()?), sequence.parse().ok()?))
}

impl Context for LiveContext {
    fn publisher(&self) -> PublisherId {
        self.publisher
    }

    fn new_batch(&self, _: Option<&str>) -> BatchNumber {
        BatchNumber(self.log.batches.replace(self.log.batches.get() + 1))
    }

    fn mark(&self) -> Mark {
        Mark::new(self.log.now.get(), self.log.events.borrow().len())
    }

    fn emit(&self, event: Event) {
        let mut events = self.log.events.borrow_mut();
        events.push((self.log.now.get(), event));
    }

    /// Only the faults tell, and `missing_pings` considers them.
    fn is_quiet(&self) -> bool {
        true
    }

    fn is_same_stream(&self, first: &str, second: &str) -> bool {
        let is_captured = |name: &str| {
            let mut filters = self.log.filters.iter();
            filters.any(|filter| subject::matches(filter, name))
        };
        first == second || (is_captured(first) && is_captured(second))
    }
}
