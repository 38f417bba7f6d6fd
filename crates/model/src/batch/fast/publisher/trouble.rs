//! Gap mode fail: trouble that ends a batch, and gaps that turn out to be none.
//!
//! A leader that stood still and was replaced meanwhile tells gaps where its successor has everything, and with
//! whom the batch goes on. A batch that a gap has ended stores nothing behind it: an ack from there that comes
//! after the gap says that it was none. So does an ack that is repeated for a ping, without another gap before
//! it. More methods of the publisher.

use super::{Action, BatchSequence, Gap, GapMode, Operation, Outcome, Publisher, State};
use tidegate_core::machine::{Sink, Time};

/// A gap that is said to have ended the batch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct FatalGap {
    /// The first message that is said to be missing.
    first: BatchSequence,
    /// A ping has left since, which a batch that has ended or misses something answers with a gap.
    pinged: bool,
    interrupted: Interrupted,
}

/// What the gap interrupted.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Interrupted {
    Sending,
    /// This waited behind a gate that stands before the send.
    Holding(Operation),
    Committing,
}

impl FatalGap {
    pub(super) fn is_behind_the_commit(&self) -> bool {
        self.interrupted == Interrupted::Committing
    }
}

impl Publisher {
    pub(super) fn on_gap(&mut self, now: Time, gap: Gap, out: &mut dyn Sink<Action>) {
        if let State::Failing {
            gap: Some(before), ..
        } = &mut self.state
        {
            before.first = before.first.max(gap.expected);
            before.pinged = false;
            return;
        }
        let may_be_none =
            self.settings.gap == GapMode::Fail && !self.settings.profile.ends_in_calls;
        if may_be_none && gap.expected > self.sent {
            // Nobody misses what was never sent: it is of a leader that knows less than its successor.
            return;
        }
        let gap = FatalGap {
            first: gap.expected,
            pinged: false,
            interrupted: match self.state {
                State::Committing(_) => Interrupted::Committing,
                State::Blocked {
                    held: Some(operation),
                    ..
                } => Interrupted::Holding(operation),
                _ => Interrupted::Sending,
            },
        };
        self.on_trouble(now, 0, Some(gap), out);
    }

    /// A gap or an error: in gap mode fail the server has ended the batch and owes the PubAck.
    pub(super) fn on_trouble(
        &mut self,
        now: Time,
        code: u16,
        gap: Option<FatalGap>,
        out: &mut dyn Sink<Action>,
    ) {
        if self.settings.gap == GapMode::Ok {
            return;
        }
        if self.settings.profile.ends_in_calls {
            self.note(Outcome::EndedByServer, code, out);
            return;
        }
        match &mut self.state {
            State::Opening(_) | State::Open | State::Committing(_) => {}
            State::Blocked { .. } => out.emit(Action::Unblocked),
            // Whatever the gap was, this ends the batch.
            State::Failing {
                gap: before @ Some(_),
                code: cause,
                ..
            } => {
                *before = None;
                *cause = code;
                return;
            }
            State::Idle | State::Failing { .. } | State::Ended => return,
        }
        self.state = State::Failing {
            wait: self.wait(now, true),
            code,
            gap,
        };
    }

    /// A ping leaves.
    pub(super) fn pinged(&mut self) {
        if let State::Failing { gap: Some(gap), .. } = &mut self.state {
            gap.pinged = true;
        }
    }

    /// An ack up to `sequence` has come, which may be a repeated one; the batch goes on if that refutes a
    /// gap.
    pub(super) fn take_gap_back(
        &mut self,
        now: Time,
        sequence: BatchSequence,
        is_repeated: bool,
        out: &mut dyn Sink<Action>,
    ) {
        let State::Failing { gap: Some(gap), .. } = self.state else {
            return;
        };
        if sequence < gap.first && !(gap.pinged && is_repeated) {
            return;
        }
        if gap.interrupted == Interrupted::Committing {
            let pings = self.settings.profile.ping_while_committing;
            self.state = State::Committing(self.wait(now, pings));
            return;
        }
        // Whoever offers could not do so until now.
        out.emit(Action::Blocked);
        out.emit(Action::Unblocked);
        match gap.interrupted {
            Interrupted::Holding(operation) => self.offer(now, operation, out),
            Interrupted::Sending | Interrupted::Committing => self.after_publish(now, out),
        }
    }
}
