//! The client side of a fast batch: sequences, flow control, pings, deadlines and outcomes.
//!
//! The state machine never sees message contents. Its driver offers messages and performs the resulting
//! actions.

mod calls;
mod ending;
mod failure;
mod port;

use std::sync::Arc;

use self::calls::Deferred;
use self::failure::FatalGap;
pub use self::port::{Action, ControlFrame, End, Input, Outcome};
use super::knobs::{Deadline, Knobs, StaleAck, WindowCheck};
pub use super::profile::{Profile, Settings};
use super::window::Window;
use crate::nats::ack::{FlowAck, Gap, PubAck};
use crate::nats::{BatchSequence, GapMode, Operation};
use tidegate_core::machine::{Machine, Sink, Time};

/// The client side of one fast batch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Publisher {
    /// Shared by the batches of a group.
    settings: Arc<Settings>,
    knobs: Knobs,
    /// Overrides the default time between pings.
    ping_interval: Option<Time>,
    window: Window,
    /// Highest batch sequence sent, excluding an EOB.
    sent: BatchSequence,
    /// Time of the last send, for idle pings.
    last_sent: Time,
    /// The commit, once it is sent.
    commit: Option<Operation>,
    pinged_after_commit: bool,
    /// A gap or flow error has arrived.
    failure_reported: bool,
    /// The client closed the batch without waking the blocked call.
    unsubscribed: bool,
    deferred: Deferred,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum State {
    /// Nothing has been sent.
    Idle,
    /// Waiting for the reply to the first message.
    Opening(Wait),
    /// The window has room.
    Open,
    /// The window is full. `held` is the pending operation of a client that checks before sending.
    Blocked { wait: Wait, held: Option<Operation> },
    /// Waiting for the reply to the commit.
    Committing(Wait),
    /// The server has ended the batch (gap mode fail); waiting for its PubAck.
    Failing {
        wait: Wait,
        code: u16,
        gap: Option<FatalGap>,
    },
    /// The batch has ended.
    Ended,
}

/// The timers of a wait for a reply.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Wait {
    next_ping: Time,
    deadline: Time,
}

impl Publisher {
    /// Creates a publisher for a new batch.
    pub fn new(settings: impl Into<Arc<Settings>>) -> Self {
        let settings = settings.into();
        let window = Window::new(settings.flow, settings.outstanding_acks);
        Self {
            knobs: settings.profile.into(),
            settings,
            ping_interval: None,
            window,
            sent: BatchSequence(0),
            last_sent: Time::ZERO,
            commit: None,
            pinged_after_commit: false,
            failure_reported: false,
            unsubscribed: false,
            deferred: Deferred::NOTHING,
            state: State::Idle,
        }
    }

    /// Sets the time between pings while waiting for a reply. `None` keeps the default: a third of the ack
    /// timeout, but at least [`Profile::ping_interval_min`].
    #[must_use]
    pub const fn with_ping_interval(mut self, interval: Option<Time>) -> Self {
        self.ping_interval = interval;
        self
    }

    /// Replaces the behaviour that the [`Profile`] implies; `None` keeps it. The profile still supplies
    /// its timers and bug switches, and can forbid pings before the first reply.
    #[must_use]
    pub fn with_knobs(mut self, knobs: Option<Knobs>) -> Self {
        if let Some(knobs) = knobs {
            self.knobs = knobs;
            self.knobs.ping_while_opening &= self.settings.profile.ping_while_opening;
        }
        self
    }

    /// Whether replies still reach the client.
    pub const fn is_subscribed(&self) -> bool {
        !self.unsubscribed && !self.is_over()
    }

    /// Like [`Input::Reply`], for drivers that know whether a PubAck arrived on the commit's own reply
    /// subject. A replicated stream may use that of the last stored message instead.
    pub fn receive(
        &mut self,
        now: Time,
        frame: ControlFrame,
        answers_commit: bool,
        out: &mut dyn Sink<Action>,
    ) {
        if !self.is_subscribed() {
            return;
        }
        if self.knobs.deadline == Deadline::PerReply {
            self.renew_wait(now);
        }
        match frame {
            ControlFrame::Ack(ack) => self.on_ack(now, ack, out),
            ControlFrame::Gap(gap) => self.on_gap(now, gap, out),
            ControlFrame::Error { sequence, code } => {
                if self.settings.gap == GapMode::Ok && self.settings.profile.errors_count_as_acks {
                    self.window.cover(sequence);
                    self.after_window_moved(now, out);
                }
                self.on_failure(now, code, None, out);
            }
            ControlFrame::PubAck(pub_ack) => self.on_pub_ack(pub_ack, answers_commit, out),
            ControlFrame::Refused(code) => self.on_refusal(code, out),
            ControlFrame::Status(status) => self.on_status(status, out),
        }
    }

    /// Whether an offer would be sent immediately, as an append.
    #[inline(always)]
    pub fn appends_at_once(&self) -> bool {
        matches!(self.state, State::Open)
            && self.sent > BatchSequence(0)
            && self.deferred.failure.is_none()
            && (!self.checks_before_sending() || self.has_room())
    }

    /// Like [`Machine::step`], but inlines the sink for the common case: an append that is sent at
    /// once.
    #[inline(always)]
    pub fn step_inline(&mut self, now: Time, input: Input, out: &mut impl Sink<Action>) {
        if !(matches!(input, Input::Offer) && self.appends_at_once()) {
            return self.step(now, input, out);
        }
        self.sent = self.sent.next();
        self.last_sent = now;
        out.emit(Action::Publish {
            operation: Operation::Append,
            sequence: self.sent,
        });
        self.after_publish(now, out);
    }

    /// Highest batch sequence sent, excluding an EOB.
    pub const fn sent(&self) -> BatchSequence {
        self.sent
    }

    /// Highest batch sequence covered by an ack.
    pub const fn acknowledged(&self) -> BatchSequence {
        self.window.acked()
    }

    /// The current flow: that of the latest ack, or the requested flow before the first.
    pub const fn flow(&self) -> u16 {
        self.window.flow()
    }

    /// Whether the batch is over.
    pub const fn is_over(&self) -> bool {
        matches!(self.state, State::Ended)
    }

    /// Whether the first reply is still awaited.
    pub const fn is_opening(&self) -> bool {
        matches!(self.state, State::Opening(_))
    }

    /// Whether the publisher can accept another message.
    pub const fn is_ready(&self) -> bool {
        matches!(self.state, State::Idle | State::Open)
    }

    #[inline]
    fn wait(&self, now: Time, pings: bool) -> Wait {
        if self.settings.profile.waits_for_ever {
            return Wait {
                next_ping: Time::NEVER,
                deadline: Time::NEVER,
            };
        }
        let next_ping = if pings {
            now + self.ping_interval()
        } else {
            Time::NEVER
        };
        Wait {
            next_ping,
            deadline: now + self.settings.ack_timeout,
        }
    }

    fn commit_wait(&self, now: Time) -> Wait {
        let mut wait = self.wait(now, self.knobs.ping_while_committing);
        if !self.knobs.commit_times_out {
            wait.deadline = Time::NEVER;
        }
        wait
    }

    /// The configured interval, or a third of the ack timeout subject to the profile's minimum.
    #[inline]
    fn ping_interval(&self) -> Time {
        let third = Time::from_nanos(self.settings.ack_timeout.as_nanos() / 3);
        let default = third.max(self.settings.profile.ping_interval_min);
        self.ping_interval.unwrap_or(default)
    }

    /// Sends an offered message, or holds it if the profile checks first and the window is full.
    fn offer(&mut self, now: Time, operation: Operation, out: &mut dyn Sink<Action>) {
        if self.apply_deferred(now, operation, out) {
            return;
        }
        let is_gated = match operation {
            Operation::Append => self.checks_before_sending(),
            _ => self.knobs.commit_gated,
        };
        if is_gated && !self.has_room() {
            let wait = self.wait(now, self.knobs.ping_while_blocked);
            self.state = State::Blocked {
                wait,
                held: Some(operation),
            };
            out.emit(Action::Blocked);
            return;
        }
        self.publish(now, operation, out);
    }

    fn publish(&mut self, now: Time, operation: Operation, out: &mut dyn Sink<Action>) {
        assert!(!self.is_over(), "an ended batch sends nothing");
        let sequence = self.sent.next();
        let operation = match operation {
            Operation::Append if sequence == BatchSequence(1) => Operation::Start,
            other => other,
        };
        if operation.stores() {
            self.sent = sequence;
        }
        self.last_sent = now;
        out.emit(Action::Publish {
            operation,
            sequence,
        });
        match operation {
            Operation::Start => {
                self.state = State::Opening(self.wait(now, self.knobs.ping_while_opening));
            }
            Operation::Commit | Operation::CommitEob => {
                self.commit = Some(operation);
                self.state = State::Committing(self.commit_wait(now));
                if let Some(pub_ack) = self.deferred.pub_ack {
                    self.on_pub_ack(pub_ack, true, out);
                }
            }
            Operation::Append => self.after_publish(now, out),
            Operation::Ping => {}
        }
    }

    /// Checks the window after a send, and either becomes ready or blocks.
    #[inline(always)]
    fn after_publish(&mut self, now: Time, out: &mut (impl Sink<Action> + ?Sized)) {
        if self.is_window_full() {
            self.block(now, out);
        } else {
            self.resume(out);
        }
    }

    /// Returns success from the current `add`.
    #[inline(always)]
    fn resume(&mut self, out: &mut (impl Sink<Action> + ?Sized)) {
        self.state = State::Open;
        out.emit(Action::Ready);
    }

    /// Whether the window is full, for profiles that check after sending.
    #[inline]
    fn is_window_full(&self) -> bool {
        !self.checks_before_sending() && !self.has_room()
    }

    const fn checks_before_sending(&self) -> bool {
        matches!(
            self.knobs.window_check,
            WindowCheck::AfterIncrement | WindowCheck::BeforePublish
        )
    }

    /// Whether the client's own arithmetic allows another message.
    #[inline]
    fn has_room(&self) -> bool {
        let counted = match self.knobs.window_check {
            WindowCheck::BeforePublish => self.sent.next(),
            _ => self.sent,
        };
        self.window.is_open_at(counted) || self.settings.profile.ignores_gate
    }

    #[inline(always)]
    fn block(&mut self, now: Time, out: &mut (impl Sink<Action> + ?Sized)) {
        self.state = State::Blocked {
            wait: self.wait(now, self.knobs.ping_while_blocked),
            held: None,
        };
        out.emit(Action::Blocked);
    }

    fn on_ack(&mut self, now: Time, ack: FlowAck, out: &mut dyn Sink<Action>) {
        let before = self.window.acked();
        match self.knobs.stale_ack {
            StaleAck::Ignore => self.window.on_ack(ack),
            StaleAck::AdoptFlow => self.window.on_any_ack(ack),
            StaleAck::Adopt => self.window.reset_to(ack),
        }
        // The timeout applies to the *next* ack, so a slow link with a large window is not an outage.
        if self.window.acked() > before && self.knobs.deadline == Deadline::PerProgress {
            self.renew_wait(now);
        }
        self.after_window_moved(now, out);
        self.retract_gap(now, ack.sequence, ack.sequence == before, out);
    }

    /// Restarts the timers of a blocked call or a commit.
    fn renew_wait(&mut self, now: Time) {
        let renewed = match self.state {
            State::Blocked { .. } => self.wait(now, self.knobs.ping_while_blocked),
            State::Committing(_) => self.commit_wait(now),
            State::Idle
            | State::Opening(_)
            | State::Open
            | State::Failing { .. }
            | State::Ended => return,
        };
        if let Some(wait) = self.current_wait() {
            *wait = renewed;
        }
    }

    /// Opens the batch or unblocks the publisher if an ack allows it.
    fn after_window_moved(&mut self, now: Time, out: &mut dyn Sink<Action>) {
        match self.state {
            State::Opening(_) if self.knobs.check_after_first => self.after_publish(now, out),
            State::Opening(_) => self.resume(out),
            // A reduced flow, as in a new leader's first ack, can leave the window full.
            State::Open
                if self.knobs.window_check == WindowCheck::Continuous && !self.has_room() =>
            {
                self.block(now, out);
            }
            State::Blocked { held, .. } if self.has_room() || !self.knobs.recheck_after_wake => {
                out.emit(Action::Unblocked);
                match held {
                    Some(operation) => self.publish(now, operation, out),
                    None => self.resume(out),
                }
            }
            State::Idle
            | State::Open
            | State::Blocked { .. }
            | State::Committing(_)
            | State::Failing { .. }
            | State::Ended => {}
        }
    }

    fn end(
        &mut self,
        outcome: Outcome,
        code: u16,
        pub_ack: Option<PubAck>,
        out: &mut dyn Sink<Action>,
    ) {
        self.state = State::Ended;
        out.emit(Action::Ended(End {
            outcome,
            code,
            acknowledged: self.window.acked(),
            pub_ack,
        }));
    }

    /// Reuses the sequence of an unsent message to avoid a gap. If later messages were already sent, the
    /// gap is unavoidable and the batch ends.
    fn on_publish_failed(&mut self, sequence: BatchSequence, out: &mut dyn Sink<Action>) {
        match self.state {
            State::Ended => {}
            State::Open | State::Blocked { held: None, .. }
                if sequence == self.sent && sequence.0 > 1 =>
            {
                self.sent = BatchSequence(sequence.0 - 1);
                if matches!(self.state, State::Blocked { .. }) {
                    out.emit(Action::Unblocked);
                    out.emit(Action::Ready);
                }
                self.state = State::Open;
            }
            State::Idle
            | State::Opening(_)
            | State::Open
            | State::Blocked { .. }
            | State::Committing(_)
            | State::Failing { .. } => self.end(Outcome::ClientError, 0, None, out),
        }
    }

    fn current_wait(&mut self) -> Option<&mut Wait> {
        match &mut self.state {
            State::Opening(wait)
            | State::Blocked { wait, .. }
            | State::Committing(wait)
            | State::Failing { wait, .. } => Some(wait),
            State::Idle | State::Open | State::Ended => None,
        }
    }

    /// Sends a ping. The server reads a sequence above that of the last message as a gap.
    fn ping(&mut self, now: Time, out: &mut dyn Sink<Action>) {
        if self.cannot_ping(out) {
            return;
        }
        self.pinged();
        self.pinged_after_commit = self.commit.is_some();
        let is_ahead = match self.state {
            State::Blocked {
                held: Some(operation),
                ..
            } => self.knobs.ping_counts_unsent && operation.stores(),
            _ => self.knobs.ping_counts_eob && self.commit == Some(Operation::CommitEob),
        };
        self.last_sent = now;
        out.emit(Action::Publish {
            operation: Operation::Ping,
            sequence: if is_ahead {
                self.sent.next()
            } else {
                self.sent
            },
        });
    }
}

impl Machine for Publisher {
    type Input = Input;
    type Action = Action;

    fn step(&mut self, now: Time, input: Input, out: &mut dyn Sink<Action>) {
        match input {
            Input::Offer if self.is_ready() => self.offer(now, Operation::Append, out),
            Input::Commit if self.is_ready() => self.offer(now, Operation::Commit, out),
            Input::CommitEob if self.is_ready() => self.offer(now, Operation::CommitEob, out),
            Input::Offer | Input::Commit | Input::CommitEob => {
                assert!(
                    self.is_over(),
                    "message offered while the publisher is not ready"
                );
            }
            Input::Reply(frame) => self.receive(now, frame, true, out),
            Input::PublishFailed(sequence) => self.on_publish_failed(sequence, out),
        }
    }

    #[inline]
    fn due(&self) -> Time {
        match &self.state {
            State::Opening(wait)
            | State::Blocked { wait, .. }
            | State::Committing(wait)
            | State::Failing { wait, .. } => wait.next_ping.min(wait.deadline),
            State::Open => self
                .settings
                .profile
                .idle_ping
                .map_or(Time::NEVER, |span| self.last_sent + span),
            State::Idle | State::Ended => Time::NEVER,
        }
    }

    fn wake(&mut self, now: Time, out: &mut dyn Sink<Action>) {
        let interval = self.ping_interval();
        let is_custom = self.ping_interval.is_some();
        let deferred = self.deferred_outcome();
        if let Some(wait) = self.current_wait() {
            if now >= wait.deadline {
                let (outcome, code) = match self.state {
                    State::Failing { code, .. } => (deferred.unwrap_or(Outcome::TimedOut), code),
                    _ => (Outcome::TimedOut, 0),
                };
                self.end(outcome, code, None, out);
            } else if now >= wait.next_ping {
                // With a short custom interval, catching up after a late wake-up would send a burst.
                let from = if is_custom { now } else { wait.next_ping };
                // Skip a ping that coincides with the deadline. Rounding down thirds loses up to 2 ns.
                let next = from + interval.max(Time::from_nanos(1));
                wait.next_ping = if next + Time::from_nanos(2) >= wait.deadline {
                    Time::NEVER
                } else {
                    next
                };
                self.ping(now, out);
            }
        } else if self.state == State::Open
            && let Some(span) = self.settings.profile.idle_ping
            && now >= self.last_sent + span
        {
            self.ping(now, out);
        }
    }
}

#[cfg(test)]
mod tests;
