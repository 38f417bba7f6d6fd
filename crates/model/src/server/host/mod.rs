//! A stream on one server: ingest queue, internal loop, outbound queue and node faults.
//!
//! The loop drains the whole queue as one slice and sends replies only after processing it, so the
//! acks for a burst are sent after the burst.

mod durability;

use std::collections::VecDeque;

use self::durability::Durability;
use super::context::ServerContext;
use super::disturb::{ActiveFaults, NodeFault};
use super::hardware::{Destination, Hardware, Work, Worker};
use super::hosted::NextEvent;
use super::message::{AtomicCommit, AtomicFact, Control, Fact, Loss, Publish, Reply, ReplyTo};
use super::{Action, ServerModel, Source, lost, unheard};
use crate::batch::fast::ingest::BatchDefects;
use crate::nats::BatchSequence;
use crate::raft::Restart;
use crate::stream::config::{PersistMode, Storage};
use crate::stream::{Effect, Stream, StreamContext};
use tidegate_core::cpu::Thread;
use tidegate_core::machine::{Sink, Time};

/// Messages with running totals for limits and costs.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Slice {
    messages: Vec<Publish>,
    work: Work,
}

impl Slice {
    #[inline(always)]
    fn push(&mut self, publish: &Publish) {
        let (bytes, writes) = (u64::from(publish.wire_bytes), writes(publish));
        self.work.bytes += bytes;
        self.work.writes += writes;
        self.work.write_bytes += writes * bytes;
        if let Control::Atomic { sequence, .. } = publish.control {
            self.work.staged += 1;
            self.work.atomic_writes += writes;
            self.work.atomic_batches += u64::from(sequence == 1);
        }
        // Unlike `push`, this builds the copy in place.
        self.messages
            .extend(std::iter::once_with(|| publish.clone()));
    }

    fn clear(&mut self) {
        self.messages.clear();
        self.work = Work::default();
    }
}

/// Expected writes for a message. An atomic batch message is written when staged and again on
/// commit; both are charged on arrival.
#[inline(always)]
const fn writes(publish: &Publish) -> u64 {
    match publish.control {
        Control::Plain => 1,
        Control::BadPattern | Control::BadBatchId | Control::BadAtomicId => 0,
        Control::Fast { operation, .. } => operation.stores() as u64,
        Control::Atomic { commit, .. } => match commit {
            AtomicCommit::No | AtomicCommit::Store => 2,
            AtomicCommit::Eob | AtomicCommit::Unknown => 0,
        },
    }
}

/// A stream and its loop.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Host {
    pub(super) stream: Stream,
    /// The server that it runs on.
    pub(super) node: u8,
    pub(super) durability: Durability,
    ingest: Slice,
    /// The slice being processed.
    turn: Slice,
    /// When the current iteration ends; `NEVER` if idle.
    turn_end: Time,
    /// When the current iteration began.
    turn_begin: Time,
    /// Both queues are ready and the driver has not answered yet.
    awaiting_choice: bool,
    out: VecDeque<(ReplyTo, Reply)>,
    thread: Thread,
    /// The iteration has begun, and shared hardware has yet to decide when it ends.
    unscheduled: bool,
    /// Replies that shared hardware has yet to charge for.
    uncharged: u64,
    /// Fault state, allocated on first injection.
    faults: Option<Box<ActiveFaults>>,
}

/// Queues replies and emits facts immediately.
pub(super) struct EffectSink<'a, S: ?Sized> {
    queue: &'a mut VecDeque<(ReplyTo, Reply)>,
    out: &'a mut S,
}

impl<S: Sink<Action> + ?Sized> Sink<Effect> for EffectSink<'_, S> {
    #[inline(always)]
    fn emit(&mut self, effect: Effect) {
        match effect {
            Effect::Answer(to, reply) => self.queue.push_back((to, reply)),
            Effect::Fact(fact) => self.out.emit(Action::Fact(fact)),
        }
    }
}

impl Host {
    pub(super) fn new(stream: Stream) -> Self {
        Self {
            stream,
            node: 0,
            durability: Durability::UNSYNCED,
            ingest: Slice::default(),
            turn: Slice::default(),
            turn_end: Time::NEVER,
            turn_begin: Time::ZERO,
            awaiting_choice: false,
            out: VecDeque::new(),
            thread: Thread::default(),
            unscheduled: false,
            uncharged: 0,
            faults: None,
        }
    }

    /// The numbers of open fast and atomic batches.
    pub(super) fn open_batches(&self) -> (u32, u32) {
        let stream = &self.stream;
        (stream.open_batches(), stream.open_atomic_batches())
    }

    pub(super) const fn turn_end(&self) -> Time {
        self.turn_end
    }

    /// Whether the loop is processing a slice, so that new messages must wait.
    #[inline]
    pub(super) fn is_processing(&self) -> bool {
        self.turn_end != Time::NEVER
    }

    pub(super) fn messages_inside(&self) -> impl Iterator<Item = &Publish> {
        let unread = self.faults.iter().flat_map(|faults| &faults.unread);
        let taken = self.ingest.messages.iter().chain(&self.turn.messages);
        taken.chain(unread)
    }

    pub(super) fn answers_inside(&self) -> impl Iterator<Item = (&ReplyTo, &Reply)> {
        self.out.iter().map(|(to, reply)| (to, reply))
    }

    pub(super) fn is_busy(&self) -> bool {
        self.turn_end != Time::NEVER
            || !self.out.is_empty()
            || self.messages_inside().next().is_some()
    }

    /// Ingest queue occupancy in thousandths, now or when the current slice was dequeued.
    pub(super) fn ingest_permille(&self, model: &ServerModel) -> u16 {
        let share = |part: u64, whole: u64| part.saturating_mul(1_000) / whole.max(1);
        let fill = |slice: &Slice| {
            let messages = share(
                slice.messages.len() as u64,
                u64::from(model.ingest_messages),
            );
            messages.max(share(slice.work.bytes, model.ingest_bytes))
        };
        fill(&self.turn).max(fill(&self.ingest)).min(1_000) as u16
    }

    /// Receives a client's message, subject to active faults.
    pub(super) fn receive(
        &mut self,
        now: Time,
        publish: &Publish,
        model: &ServerModel,
        out: &mut dyn Sink<Action>,
    ) {
        if self.has_faults() {
            return self.receive_with_faults(now, publish, model, out);
        }
        self.push(now, publish, model, out);
    }

    #[inline(never)]
    fn receive_with_faults(
        &mut self,
        now: Time,
        publish: &Publish,
        model: &ServerModel,
        out: &mut dyn Sink<Action>,
    ) {
        if let Some(publish) = self.admit(now, publish.clone(), out) {
            self.push(now, &publish, model, out);
        }
    }

    /// Whether a fault was ever injected into this server.
    pub(super) const fn has_faults(&self) -> bool {
        self.faults.is_some()
    }

    /// Whether the server reads a client's message at once.
    #[inline(always)]
    pub(super) fn is_reading(&self, now: Time) -> bool {
        self.faults.as_ref().is_none_or(|faults| {
            faults.down.is_none() && now >= faults.frozen_until && faults.unread.is_empty()
        })
    }

    /// Returns the message if the server can read it now. A paused server buffers it.
    pub(super) fn admit(
        &mut self,
        now: Time,
        publish: Publish,
        out: &mut dyn Sink<Action>,
    ) -> Option<Publish> {
        let Some(faults) = &mut self.faults else {
            return Some(publish);
        };
        if faults.down.is_some() {
            if faults.is_routing {
                unheard(&publish, out);
            } else {
                lost(publish.frame(), Loss::ServerDown, out);
            }
            return None;
        }
        if now < faults.frozen_until || !faults.unread.is_empty() {
            faults.unread.push_back(publish);
            return None;
        }
        Some(publish)
    }

    /// Enqueues a message, or rejects it if the queue is full.
    pub(super) fn push(
        &mut self,
        now: Time,
        publish: &Publish,
        model: &ServerModel,
        out: &mut dyn Sink<Action>,
    ) {
        if !self.has_room(publish, model) {
            overflow(publish, out);
            return;
        }
        self.ingest.push(publish);
        if self.turn_end == Time::NEVER && !self.awaiting_choice {
            self.begin_turn(now, model);
        }
    }

    /// Enqueues a message if it fits and has to wait for the current slice. Returns whether it did.
    #[inline(always)]
    pub(super) fn try_queue(&mut self, publish: &Publish, model: &ServerModel) -> bool {
        let waits = self.is_processing() && self.has_room(publish, model);
        if waits {
            self.ingest.push(publish);
        }
        waits
    }

    #[inline(always)]
    fn has_room(&self, publish: &Publish, model: &ServerModel) -> bool {
        let bytes = u64::from(publish.wire_bytes);
        self.ingest.messages.len() < model.ingest_messages as usize
            && self.ingest.work.bytes.saturating_add(bytes) <= model.ingest_bytes
    }

    /// Serves one of the two queues; true if the driver has to choose again.
    pub(super) fn serve(
        &mut self,
        now: Time,
        source: Source,
        model: &ServerModel,
        out: &mut dyn Sink<Action>,
    ) -> bool {
        self.awaiting_choice = false;
        match source {
            Source::Ingest if !self.ingest.messages.is_empty() => {
                self.begin_turn(now, model);
                false
            }
            Source::Ingest => self.serve_next(now, model, out),
            Source::Out => {
                self.send_all(out);
                self.serve_next(now, model, out)
            }
        }
    }

    /// Processes the slice. Returns true if the driver must choose the next queue.
    pub(super) fn end_turn(
        &mut self,
        now: Time,
        context: &StreamContext<'_>,
        model: &ServerModel,
        out: &mut dyn Sink<Action>,
    ) -> bool {
        self.turn_end = Time::NEVER;
        let mut effects = EffectSink {
            queue: &mut self.out,
            out: &mut *out,
        };
        self.stream
            .take_all(&self.turn.messages, context, &mut effects);
        self.turn.clear();
        self.serve_next(now, model, out)
    }

    /// Expires idle batches and ack timers. Returns true if the driver must choose the next queue.
    pub(super) fn expire(
        &mut self,
        now: Time,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) -> bool {
        let stream_context = context.stream(now, self.ingest_permille(context.model));
        self.with_facts(out, |stream, effects| {
            stream.expire(now, stream_context.defects.idle_advisory, effects);
            stream.flush_acks(&stream_context, effects);
        });
        self.resume_loop(now, context.model, out)
    }

    /// Runs a closure on the stream and emits the resulting facts.
    pub(super) fn with_facts<S: Sink<Action> + ?Sized, R>(
        &mut self,
        out: &mut S,
        work: impl FnOnce(&mut Stream, &mut EffectSink<'_, S>) -> R,
    ) -> R {
        let mut effects = EffectSink {
            queue: &mut self.out,
            out,
        };
        work(&mut self.stream, &mut effects)
    }

    /// Aborts the current iteration and returns its messages.
    pub(super) fn drop_turn(&mut self) -> Vec<Publish> {
        self.turn_end = Time::NEVER;
        std::mem::take(&mut self.turn).messages
    }

    /// Resumes the loop after replies were queued externally. Returns true if the driver must
    /// choose.
    pub(super) fn resume_loop(
        &mut self,
        now: Time,
        model: &ServerModel,
        out: &mut dyn Sink<Action>,
    ) -> bool {
        self.turn_end == Time::NEVER && !self.awaiting_choice && self.serve_next(now, model, out)
    }

    /// Serves whichever queue is ready. Returns true if both are and the driver must choose.
    pub(super) fn serve_next(
        &mut self,
        now: Time,
        model: &ServerModel,
        out: &mut dyn Sink<Action>,
    ) -> bool {
        match (self.ingest.messages.is_empty(), self.out.is_empty()) {
            (true, true) => false,
            (true, false) => {
                self.send_all(out);
                false
            }
            (false, true) => {
                self.begin_turn(now, model);
                false
            }
            (false, false) => {
                self.awaiting_choice = true;
                out.emit(Action::Choose);
                true
            }
        }
    }

    /// Drains the ingest queue, freeing its capacity immediately.
    #[inline(never)]
    fn begin_turn(&mut self, now: Time, model: &ServerModel) {
        std::mem::swap(&mut self.ingest, &mut self.turn);
        self.turn_begin = now;
        self.unscheduled = true;
        let mut cost = model.loop_span(self.turn.messages.len() as u64, self.turn.work.bytes);
        if self.stream.writes_files() && !self.stream.is_replicated() {
            cost += model
                .disk
                .span(self.turn.work.writes, self.turn.work.write_bytes);
            self.turn_end = self.write_end(now + cost, self.turn.work.writes);
        } else {
            self.turn_end = now + cost;
        }
    }

    /// Whether [`Host::schedule`] has anything to do.
    pub(super) const fn needs_cpu(&self) -> bool {
        self.unscheduled || self.uncharged > 0
    }

    /// Runs the loop's new work on shared hardware, in place of the dedicated core and disk that it assumed.
    pub(super) fn schedule(
        &mut self,
        now: Time,
        server: usize,
        hardware: &mut Hardware,
        model: &ServerModel,
    ) {
        hardware.reply(
            now,
            Worker::new(server, &mut self.thread),
            std::mem::take(&mut self.uncharged),
        );
        if !std::mem::take(&mut self.unscheduled) || !self.is_processing() {
            return;
        }
        let destination = match (self.stream.is_replicated(), self.stream.writes_files()) {
            (true, _) => Destination::Raft,
            (false, true) => Destination::File,
            (false, false) if self.buffers_writes() => Destination::Buffer,
            (false, false) => Destination::Memory,
        };
        let (messages, work) = (self.turn.messages.len() as u64, self.turn.work);
        let worker = Worker::new(server, &mut self.thread);
        self.turn_end = hardware.ingest(now, worker, messages, work, destination, model);
        if destination == Destination::File {
            self.turn_end = self.write_end(self.turn_end, self.turn.work.writes);
        }
    }

    fn buffers_writes(&self) -> bool {
        let config = self.stream.config();
        config.storage == Storage::File && config.persist_mode == PersistMode::Async
    }

    /// How long the loop was busy during the hardware's measurement window.
    pub(super) const fn busy(&self) -> Time {
        self.thread.busy()
    }

    /// When the stream lock is next released: at a message boundary, assuming equal time per
    /// message.
    pub(super) fn unlocked(&self, now: Time) -> Time {
        if self.turn_end == Time::NEVER {
            return now;
        }
        let left = self.turn_end.since(now).as_nanos();
        let turn = self.turn_end.since(self.turn_begin).as_nanos();
        let each = turn / (self.turn.messages.len() as u64).max(1);
        let boundary = now + Time::from_nanos(left % each.max(1));
        // A stalled write holds the lock.
        self.write_end(boundary, 0).min(self.turn_end)
    }

    /// Panics if the loop or its stream breaks an invariant. Returns the number of items visited.
    pub(super) fn check_invariants(&self, model: &ServerModel, defects: BatchDefects) -> usize {
        let queued = self.ingest.messages.len();
        assert!(
            queued <= model.ingest_messages as usize
                && self.ingest.work.bytes <= model.ingest_bytes,
            "the ingest queue stays within its limits"
        );
        assert!(
            self.is_processing() || self.awaiting_choice || self.turn.messages.len() + queued == 0,
            "an idle stream loop has no messages"
        );
        assert!(
            self.crash_kind().is_none()
                || (!self.is_processing() && self.stream.open_batches() == 0),
            "a stopped server has no work or batches"
        );
        1 + self.stream.check_invariants(defects)
    }

    // Scheduling and faults.

    /// The next event on a standalone server. Timers win ties.
    ///
    /// Called several times per message.
    #[inline]
    pub(super) fn next(&self) -> (Time, NextEvent) {
        let timers = self.stream.due();
        let next = if timers <= self.turn_end {
            (timers, NextEvent::Timers)
        } else {
            (self.turn_end, NextEvent::Turn)
        };
        let Some(faults) = &self.faults else {
            return next;
        };
        let thaw = faults.thaw();
        if thaw < next.0 {
            return (thaw, NextEvent::Thaw);
        }
        (faults.resumes_at(next.0), next.1)
    }

    fn send_all(&mut self, out: &mut dyn Sink<Action>) {
        self.uncharged += self.out.len() as u64;
        for (to, reply) in self.out.drain(..) {
            out.emit(Action::Send { to, reply });
        }
    }

    /// Adjusts the completion time of `writes` writes for disk faults.
    pub(super) fn write_end(&self, end: Time, writes: u64) -> Time {
        let faults = self.faults.as_ref();
        faults.map_or(end, |faults| faults.write_end(end, writes))
    }

    /// When the server handles an event due at `at`, allowing for pauses.
    pub(super) fn resumes_at(&self, at: Time) -> Time {
        let faults = self.faults.as_ref();
        faults.map_or(at, |faults| faults.resumes_at(at))
    }

    /// When the server reads the messages received during a pause.
    pub(super) fn thaw(&self) -> Time {
        let faults = self.faults.as_ref();
        faults.map_or(Time::NEVER, |faults| faults.thaw())
    }

    /// Drains the messages received during a pause.
    pub(super) fn take_unread(&mut self) -> VecDeque<Publish> {
        let faults = self.faults.as_mut();
        faults.map_or_else(VecDeque::new, |faults| std::mem::take(&mut faults.unread))
    }

    /// Drains those messages on resume. A leader's replica is blocked until they are processed;
    /// followers forward them at no cost.
    pub(super) fn resume_reading(
        &mut self,
        now: Time,
        leads: bool,
        model: &ServerModel,
    ) -> VecDeque<Publish> {
        let unread = self.take_unread();
        let bytes = unread.iter().map(|publish| u64::from(publish.wire_bytes));
        let cost = if leads {
            model.loop_span(unread.len() as u64, bytes.sum())
        } else {
            Time::ZERO
        };
        if let Some(faults) = &mut self.faults
            && !faults.reads_clients_last
        {
            faults.blocked_until = now + cost;
        }
        unread
    }

    /// Marks that the server outlives its stream, as in lame duck mode.
    pub(super) fn keep_routing(&mut self) {
        self.faults.get_or_insert_default().is_routing = true;
    }

    /// Makes the server read from clients last when it resumes.
    pub(super) fn read_clients_last(&mut self) {
        self.faults.get_or_insert_default().reads_clients_last = true;
    }

    /// When the replica can run again, after a pause and its backlog.
    pub(super) fn blocked_until(&self) -> Time {
        let faults = self.faults.as_ref();
        faults.map_or(Time::ZERO, |faults| faults.blocked_until)
    }

    /// How the server went down; `None` if it is up.
    pub(super) fn crash_kind(&self) -> Option<Restart> {
        self.faults.as_ref()?.down
    }

    /// Whether the server is up and not paused.
    pub(super) fn is_responsive(&self, now: Time) -> bool {
        self.resumes_at(now) == now
    }

    /// Injects a fault. A server that goes down keeps only its stored data.
    pub(super) fn inject(&mut self, fault: NodeFault, out: &mut dyn Sink<Action>) {
        self.faults.get_or_insert_default().note(fault);
        let writes = self.stream.writes_files() && !self.stream.is_replicated();
        if fault.ends_process() {
            self.end(out);
        } else if writes && self.turn_end != Time::NEVER {
            self.turn_end = self.write_end(self.turn_end, 0);
        }
    }

    fn end(&mut self, out: &mut dyn Sink<Action>) {
        let unread = self.take_unread();
        let queued = self.turn.messages.iter().chain(&self.ingest.messages);
        for publish in queued.chain(&unread) {
            lost(publish.frame(), Loss::ServerDown, out);
        }
        self.turn.clear();
        self.ingest.clear();
        self.thread = Thread::default();
        self.turn_end = Time::NEVER;
        self.awaiting_choice = false;
        self.with_facts(out, |stream, effects| stream.crash(effects));
        self.out.clear();
    }
}

/// Drops a message on overflow and notifies its sender directly, bypassing the outbound queue.
#[cold]
fn overflow(publish: &Publish, out: &mut dyn Sink<Action>) {
    match publish.control {
        Control::Fast {
            batch,
            operation,
            sequence,
            ..
        } => out.emit(Action::Fact(Fact::Overflowed {
            batch,
            operation,
            sequence,
        })),
        Control::Atomic {
            batch,
            sequence,
            commit: AtomicCommit::No | AtomicCommit::Store | AtomicCommit::Unknown,
            ..
        } => out.emit(Action::Fact(Fact::Atomic(AtomicFact::Dropped {
            batch,
            sequence: BatchSequence(u64::from(sequence)),
            payload: publish.payload,
        }))),
        Control::Plain
        | Control::BadPattern
        | Control::BadBatchId
        | Control::BadAtomicId
        | Control::Atomic { .. } => {}
    }
    if let Some(to) = publish.reply {
        let reply = Reply::TooManyRequests;
        out.emit(Action::Send { to, reply });
    }
}
