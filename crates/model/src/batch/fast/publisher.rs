//! The client side of a fast batch: sequences, flow control, pings, deadlines and outcomes.
//!
//! The state machine never sees message contents. Its driver offers messages and performs the resulting
//! actions.

mod calls;
mod failure;
mod port;

use std::sync::Arc;

use self::calls::Deferred;
use self::failure::FatalGap;
pub use self::port::{Action, ControlFrame, End, Input, Outcome};
pub use super::profile::{Profile, Settings};
use super::window::Window;
use crate::nats::ack::{Gap, PubAck};
use crate::nats::{BatchSequence, GapMode, Operation};
use tidegate_core::machine::{Machine, Sink, Time};

/// `err_code` of an unknown batch.
const BATCH_UNKNOWN: u16 = 10_208;

/// The client side of one fast batch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Publisher {
    /// Shared by the batches of a group.
    settings: Arc<Settings>,
    /// Overrides the default time between pings.
    ping_interval: Option<Time>,
    window: Window,
    /// Highest batch sequence sent, excluding an EOB.
    sent: BatchSequence,
    /// Time of the last send, for idle pings.
    last_sent: Time,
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
            settings,
            ping_interval: None,
            window,
            sent: BatchSequence(0),
            last_sent: Time::ZERO,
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

    /// The configured interval, or a third of the ack timeout subject to the profile's minimum.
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
        let profile = self.settings.profile;
        let full = !self.window.is_open_at(self.sent.next());
        if profile.gate_before_publish && full && !profile.ignores_gate {
            let wait = self.wait(now, true);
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
                self.state =
                    State::Opening(self.wait(now, self.settings.profile.ping_while_opening));
            }
            Operation::Commit | Operation::CommitEob => {
                self.state =
                    State::Committing(self.wait(now, self.settings.profile.ping_while_committing));
                if let Some(pub_ack) = self.deferred.pub_ack {
                    self.on_pub_ack(pub_ack, out);
                }
            }
            Operation::Append => self.after_publish(now, out),
            Operation::Ping => {}
        }
    }

    /// Checks the window after a send, and either becomes ready or blocks.
    fn after_publish(&mut self, now: Time, out: &mut dyn Sink<Action>) {
        if self.is_window_full() {
            self.block(now, out);
        } else {
            self.state = State::Open;
            out.emit(Action::Ready);
        }
    }

    /// Whether the window is full, for profiles that check after sending.
    fn is_window_full(&self) -> bool {
        let profile = self.settings.profile;
        !profile.gate_before_publish && !profile.ignores_gate && !self.window.is_open_at(self.sent)
    }

    fn block(&mut self, now: Time, out: &mut dyn Sink<Action>) {
        self.state = State::Blocked {
            wait: self.wait(now, true),
            held: None,
        };
        out.emit(Action::Blocked);
    }

    fn on_frame(&mut self, now: Time, frame: ControlFrame, out: &mut dyn Sink<Action>) {
        match frame {
            ControlFrame::Ack(ack) => {
                let before = self.window.acked();
                if self.settings.profile.any_ack_sets_flow {
                    self.window.on_any_ack(ack);
                } else {
                    self.window.on_ack(ack);
                }
                if self.window.acked() > before {
                    self.renew_wait(now);
                }
                self.after_window_moved(now, out);
                self.retract_gap(now, ack.sequence, ack.sequence == before, out);
            }
            ControlFrame::Gap(gap) => self.on_gap(now, gap, out),
            ControlFrame::Error { sequence, code } => {
                if self.settings.gap == GapMode::Ok && self.settings.profile.errors_count_as_acks {
                    self.window.cover(sequence);
                    self.after_window_moved(now, out);
                }
                self.on_failure(now, code, None, out);
            }
            ControlFrame::PubAck(pub_ack) => self.on_pub_ack(pub_ack, out),
            ControlFrame::Refused(code) if self.settings.profile.ends_in_calls => {
                self.note(Outcome::Refused, code, out);
            }
            ControlFrame::Status(_) if self.settings.profile.ends_in_calls => {
                self.note(Outcome::ClientError, 0, out);
            }
            ControlFrame::Refused(code) => {
                let cause = match self.state {
                    // Report the original error; "unknown batch" is only its consequence.
                    State::Failing { code: cause, .. } if code == BATCH_UNKNOWN && cause != 0 => {
                        cause
                    }
                    _ => code,
                };
                self.end(Outcome::Refused, cause, None, out);
            }
            // Mid-batch, a status means one lost message, which gap detection handles.
            ControlFrame::Status(503)
                if matches!(self.state, State::Opening(_) | State::Committing(_)) =>
            {
                self.end(Outcome::NoResponders, 503, None, out);
            }
            ControlFrame::Status(_) => {}
        }
    }

    /// Restarts the wait after an ack that makes progress. The timeout applies to the *next* ack, so a
    /// slow link with a large window is not an outage. Repeated acks, such as ping replies, do not
    /// restart it. Clients that check the window before sending keep their original deadline.
    fn renew_wait(&mut self, now: Time) {
        let pings = match self.state {
            State::Blocked { .. } => true,
            State::Committing(_) => self.settings.profile.ping_while_committing,
            State::Idle
            | State::Opening(_)
            | State::Open
            | State::Failing { .. }
            | State::Ended => return,
        };
        if self.settings.profile.gate_before_publish {
            return;
        }
        let renewed = self.wait(now, pings);
        if let Some(wait) = self.current_wait() {
            *wait = renewed;
        }
    }

    /// Opens the batch or unblocks the publisher if an ack allows it.
    fn after_window_moved(&mut self, now: Time, out: &mut dyn Sink<Action>) {
        match self.state {
            State::Opening(_) => self.after_publish(now, out),
            // A reduced flow, as in a new leader's first ack, can leave the window full.
            State::Open if self.is_window_full() => self.block(now, out),
            State::Blocked { held: None, .. } if self.window.is_open_at(self.sent) => {
                out.emit(Action::Unblocked);
                self.state = State::Open;
                out.emit(Action::Ready);
            }
            State::Blocked {
                held: Some(operation),
                ..
            } if self.window.is_open_at(self.sent.next()) => {
                out.emit(Action::Unblocked);
                self.publish(now, operation, out);
            }
            State::Idle
            | State::Open
            | State::Blocked { .. }
            | State::Committing(_)
            | State::Failing { .. }
            | State::Ended => {}
        }
    }

    fn on_pub_ack(&mut self, pub_ack: PubAck, out: &mut dyn Sink<Action>) {
        if self.defer_pub_ack(pub_ack, out) {
            return;
        }
        let (outcome, code) = match self.state {
            State::Committing(_) => (self.end_of_commit(pub_ack), 0),
            State::Failing { gap: Some(gap), .. } if gap.is_behind_the_commit() => {
                (self.end_of_commit(pub_ack), 0)
            }
            State::Failing { code, .. } => (
                self.deferred_outcome().unwrap_or(Outcome::EndedByServer),
                code,
            ),
            State::Idle
            | State::Opening(_)
            | State::Open
            | State::Blocked { .. }
            | State::Ended => (Outcome::EndedByServer, 0),
        };
        if let Some(count) = pub_ack.count {
            self.window.cover(count);
        }
        self.end(outcome, code, Some(pub_ack), out);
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

    /// Sends a ping with the highest message sequence. An EOB is excluded, since its sequence would look
    /// like a gap.
    fn ping(&mut self, now: Time, out: &mut dyn Sink<Action>) {
        if self.cannot_ping(out) {
            return;
        }
        self.pinged();
        self.last_sent = now;
        out.emit(Action::Publish {
            operation: Operation::Ping,
            sequence: self.sent,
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
                debug_assert!(
                    self.is_over(),
                    "message offered while the publisher is not ready"
                );
            }
            Input::Reply(_) if self.is_over() => {}
            Input::Reply(frame) => self.on_frame(now, frame, out),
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
