//! The JetStream publisher without a batch protocol: every message has its own PubAck.
//!
//! A synchronous publisher has a window of one. A batch is only a unit of accounting. The stall wait, the retries and
//! the timeout of each message follow `jetstream/publish.go` of nats.go 1.56.0.

use std::collections::VecDeque;

use crate::event::{BatchNumber, DropCause, Event, Outcome};
use crate::nats::header::Status;
use crate::nats::{BatchSequence, Operation, StreamSequence};
use tidegate_core::machine::{Sink, Time};

/// The error code of a publish call that found the window full for the whole stall wait, which nats.go reports as
/// `ErrTooManyStalledMsgs`. No server sends this code.
pub const STALLED: u16 = 499;

/// The settings of a publisher.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The most messages that await a reply, at least 1.
    pub in_flight: u16,
    /// Whether a full window reopens only once it is empty, as in `jsPublisher` of natscli 0.5.1
    /// (`cli/bench_command.go`). Otherwise every reply makes room for another message.
    pub waits_for_whole_window: bool,
    /// How long each attempt waits for its reply.
    pub ack_timeout: Time,
    /// Whether the first timeout ends the batch at once and abandons the other messages, as in scenario format 1.
    /// Otherwise only messages that time out themselves stay unacknowledged.
    pub abandons_window: bool,
    /// How long a publish call waits for room before it fails. The application then repeats the call.
    pub stall_wait: Option<Time>,
    /// How often a message without responders is sent again.
    pub retry_attempts: u8,
    /// The pause before each retry.
    pub retry_wait: Time,
}

impl Settings {
    /// A sliding window without a stall wait or retries, as async-nats has it.
    pub const fn new(in_flight: u16, ack_timeout: Time) -> Self {
        Self {
            in_flight,
            waits_for_whole_window: false,
            ack_timeout,
            abandons_window: true,
            stall_wait: None,
            retry_attempts: 0,
            retry_wait: Time::ZERO,
        }
    }
}

/// What became of one attempt to publish a message.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Reply {
    /// Its PubAck.
    Acknowledged {
        /// Where the message, or the one that it duplicates, is stored.
        stream_sequence: StreamSequence,
        /// Whether the stream already had its message ID.
        duplicate: bool,
    },
    /// An `err_code`, or status 503 or 429. The message is not stored.
    Refused(u16),
    /// No reply within the ack timeout. The message may or may not be stored.
    TimedOut,
}

/// An action for a publisher's driver to perform.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Action<M> {
    /// Pass this event to the observers.
    Emit(Event),
    /// Send this message again.
    Resend(BatchSequence, M),
    /// The batch has ended. This is the last action.
    Ended(Outcome),
}

/// One batch of a publisher. `M` is what the driver needs to send a message again.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Publisher<M> {
    settings: Settings,
    batch: BatchNumber,
    phase: Phase,
    /// Every message up to this sequence has been answered or has timed out.
    settled: u64,
    /// The messages after those; `None` once a message is settled.
    slots: VecDeque<Option<Pending<M>>>,
    pending: usize,
    /// How much of the window is taken.
    occupied: usize,
    /// Both are ordered by time, because their delays are constant. The first deadline is always current.
    deadlines: VecDeque<Timer>,
    retries: VecDeque<Timer>,
    stall_at: Time,
    timeouts: Option<Timeouts>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    Publishing,
    Blocked,
    /// No more messages are accepted, and the batch ends with its last reply.
    Draining,
    Ended,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Pending<M> {
    message: M,
    retries: u8,
    /// [`Time::NEVER`] between attempts.
    deadline: Time,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Timer {
    at: Time,
    sequence: u64,
}

/// The timeouts of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Timeouts {
    /// The lowest sequence that timed out.
    lowest: u64,
    /// The last sequence sent before the first timeout. The batch takes messages until all of these are settled, so
    /// that waiting for the other lost ones does not hold up the load.
    sent_before: u64,
}

impl<M: Clone> Publisher<M> {
    /// Creates an empty batch.
    pub const fn new(batch: BatchNumber, settings: Settings) -> Self {
        Self {
            settings,
            batch,
            phase: Phase::Publishing,
            settled: 0,
            slots: VecDeque::new(),
            pending: 0,
            occupied: 0,
            deadlines: VecDeque::new(),
            retries: VecDeque::new(),
            stall_at: Time::NEVER,
            timeouts: None,
        }
    }

    /// Whether it accepts another message.
    #[inline]
    pub fn is_ready(&self) -> bool {
        self.phase == Phase::Publishing && self.has_room()
    }

    /// The highest sequence sent.
    #[inline]
    pub fn sent(&self) -> BatchSequence {
        BatchSequence(self.settled + self.slots.len() as u64)
    }

    /// The sequence up to which every message has been acknowledged or refused.
    pub fn answered(&self) -> BatchSequence {
        let before_timeout = self
            .timeouts
            .map_or(u64::MAX, |timeouts| timeouts.lowest - 1);
        BatchSequence(self.settled.min(before_timeout))
    }

    /// When to call [`Publisher::wake`] next, or [`Time::NEVER`].
    #[inline]
    pub fn due(&self) -> Time {
        if self.phase == Phase::Ended {
            return Time::NEVER;
        }
        let first = |timers: &VecDeque<Timer>| timers.front().map_or(Time::NEVER, |timer| timer.at);
        first(&self.deadlines)
            .min(first(&self.retries))
            .min(self.stall_at)
    }

    /// Records that the driver has sent the next message, for which the publisher was ready.
    #[inline]
    pub fn offer(&mut self, now: Time, message: M) {
        debug_assert!(self.is_ready(), "a message is offered to an open window");
        let deadline = self.start_deadline(now, self.sent().0 + 1);
        self.slots.push_back(Some(Pending {
            message,
            retries: 0,
            deadline,
        }));
        self.pending += 1;
        self.occupied += 1;
    }

    /// Starts to wait if the window is full. A driver first passes on the replies that have already arrived.
    #[inline]
    pub fn wait_for_room(&mut self, now: Time, out: &mut impl Sink<Action<M>>) {
        if self.phase == Phase::Publishing && !self.has_room() {
            self.phase = Phase::Blocked;
            self.stall_at = now + self.settings.stall_wait.unwrap_or(Time::NEVER);
            out.emit(Action::Emit(Event::Blocked { batch: self.batch }));
        }
    }

    /// Ends the batch once every message is settled.
    pub fn finish(&mut self, out: &mut impl Sink<Action<M>>) {
        if self.phase != Phase::Ended {
            self.phase = Phase::Draining;
            self.proceed(out);
        }
    }

    /// Handles the reply to a message. One that follows the message's timeout is ignored.
    #[inline]
    pub fn receive(
        &mut self,
        now: Time,
        sequence: BatchSequence,
        reply: Reply,
        out: &mut impl Sink<Action<M>>,
    ) {
        let (batch, retry_attempts) = (self.batch, self.settings.retry_attempts);
        if self.phase == Phase::Ended {
            return;
        }
        let Some(pending) = self.pending_mut(sequence.0) else {
            return;
        };
        match reply {
            Reply::Acknowledged {
                stream_sequence,
                duplicate,
            } => out.emit(Action::Emit(Event::MessageAckSeen {
                batch,
                duplicate,
                sequence,
                stream_sequence,
            })),
            Reply::Refused(code)
                if code == Status::NO_RESPONDERS.code && pending.retries < retry_attempts =>
            {
                pending.retries += 1;
                pending.deadline = Time::NEVER;
                return self.schedule_retry(now, sequence, out);
            }
            Reply::Refused(code) => out.emit(Action::Emit(Event::ErrorSeen {
                batch,
                code,
                sequence,
            })),
            Reply::TimedOut => {
                let sent_before = self.sent().0;
                let timeouts = self.timeouts.get_or_insert(Timeouts {
                    lowest: sequence.0,
                    sent_before,
                });
                timeouts.lowest = timeouts.lowest.min(sequence.0);
                if self.settings.abandons_window {
                    return self.end(out);
                }
            }
        }
        self.settle(sequence.0);
        self.proceed(out);
    }

    /// Handles expired timers. Given a time, `next_offer` returns when the application first has another message from
    /// then on, since only a call that waits can stall.
    pub fn wake(
        &mut self,
        now: Time,
        next_offer: impl Fn(Time) -> Time,
        out: &mut impl Sink<Action<M>>,
    ) {
        let is_due = |timer: &&Timer| timer.at <= now;
        while self.phase != Phase::Ended
            && let Some(timer) = self.deadlines.front().filter(is_due).copied()
        {
            self.receive(now, BatchSequence(timer.sequence), Reply::TimedOut, out);
        }
        while self.phase != Phase::Ended
            && let Some(timer) = self.retries.front().filter(is_due).copied()
        {
            self.retries.pop_front();
            self.resend(now, timer.sequence, out);
        }
        while self.phase == Phase::Blocked
            && self.stall_at <= now
            && let Some(stall_wait) = self.settings.stall_wait
        {
            let since = self.stall_at - stall_wait;
            let called_at = next_offer(since);
            if called_at > since {
                self.stall_at = called_at + stall_wait;
            } else {
                self.stall_at += stall_wait;
                out.emit(Action::Emit(Event::RefusalSeen {
                    batch: self.batch,
                    code: STALLED,
                }));
            }
        }
    }

    #[inline]
    fn has_room(&self) -> bool {
        self.occupied < usize::from(self.settings.in_flight)
    }

    #[inline]
    fn pending_mut(&mut self, sequence: u64) -> Option<&mut Pending<M>> {
        let index = sequence.checked_sub(self.settled + 1)?;
        self.slots.get_mut(index as usize)?.as_mut()
    }

    #[inline]
    fn start_deadline(&mut self, now: Time, sequence: u64) -> Time {
        let at = now + self.settings.ack_timeout;
        self.deadlines.push_back(Timer { at, sequence });
        at
    }

    /// Removes the leading deadlines of attempts that have been answered.
    #[inline]
    fn prune_deadlines(&mut self) {
        while let Some(timer) = self.deadlines.front().copied()
            && self
                .pending_mut(timer.sequence)
                .is_none_or(|pending| pending.deadline != timer.at)
        {
            self.deadlines.pop_front();
        }
    }

    /// The message keeps its place in the window. Its event tells observers that later ones may overtake it.
    #[cold]
    fn schedule_retry(
        &mut self,
        now: Time,
        sequence: BatchSequence,
        out: &mut impl Sink<Action<M>>,
    ) {
        self.retries.push_back(Timer {
            at: now + self.settings.retry_wait,
            sequence: sequence.0,
        });
        self.prune_deadlines();
        out.emit(Action::Emit(Event::Dropped {
            batch: self.batch,
            cause: DropCause::NoResponders,
            operation: Some(Operation::Append),
            sequence,
        }));
    }

    fn resend(&mut self, now: Time, sequence: u64, out: &mut impl Sink<Action<M>>) {
        let deadline = self.start_deadline(now, sequence);
        if let Some(pending) = self.pending_mut(sequence) {
            pending.deadline = deadline;
            let message = pending.message.clone();
            out.emit(Action::Resend(BatchSequence(sequence), message));
        }
        self.prune_deadlines();
    }

    #[inline]
    fn settle(&mut self, sequence: u64) {
        self.slots[(sequence - self.settled - 1) as usize] = None;
        while matches!(self.slots.front(), Some(None)) {
            self.slots.pop_front();
            self.settled += 1;
        }
        self.pending -= 1;
        if !self.settings.waits_for_whole_window {
            self.occupied = self.pending;
        } else if self.pending == 0 && !self.has_room() {
            self.occupied = 0;
        }
        self.prune_deadlines();
    }

    /// Reopens the window or ends the batch, if the pending messages allow it.
    #[inline]
    fn proceed(&mut self, out: &mut impl Sink<Action<M>>) {
        if let Some(timeouts) = self.timeouts
            && self.settled >= timeouts.sent_before
        {
            self.phase = Phase::Draining;
        }
        match self.phase {
            Phase::Blocked if self.has_room() => {
                self.phase = Phase::Publishing;
                self.stall_at = Time::NEVER;
                out.emit(Action::Emit(Event::Unblocked { batch: self.batch }));
            }
            Phase::Draining if self.pending == 0 => self.end(out),
            Phase::Draining => self.stall_at = Time::NEVER,
            Phase::Publishing | Phase::Blocked | Phase::Ended => {}
        }
    }

    fn end(&mut self, out: &mut impl Sink<Action<M>>) {
        self.phase = Phase::Ended;
        let outcome = if self.timeouts.is_some() {
            Outcome::TimedOut
        } else {
            Outcome::Committed
        };
        out.emit(Action::Ended(outcome));
    }
}

#[cfg(test)]
mod tests;
