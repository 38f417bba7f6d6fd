//! Failure handling for publishers with [`Profile::ends_in_calls`].

use super::{Action, BatchSequence, GapMode, Operation, Outcome, PubAck, Publisher, State};
use tidegate_core::machine::{Sink, Time};

/// Results deferred until the next offer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Deferred {
    /// The pending outcome and error code.
    pub(super) failure: Option<(Outcome, u16)>,
    /// A PubAck that came before the commit was sent.
    pub(super) pub_ack: Option<PubAck>,
}

impl Deferred {
    pub(super) const NOTHING: Self = Self {
        failure: None,
        pub_ack: None,
    };
}

impl Publisher {
    /// Records a failure. A wait is inside a call and ends immediately. Between calls the latest failure
    /// wins, except that a parse error stops further reading.
    pub(super) fn note(&mut self, outcome: Outcome, code: u16, out: &mut dyn Sink<Action>) {
        match (self.state, self.deferred.failure) {
            (State::Ended, _) | (State::Idle | State::Open, Some((Outcome::ClientError, _))) => {}
            (State::Idle | State::Open, _) => self.deferred.failure = Some((outcome, code)),
            (State::Failing { code, .. }, Some((outcome, _))) => self.end(outcome, code, None, out),
            (
                State::Opening(_)
                | State::Blocked { .. }
                | State::Committing(_)
                | State::Failing { .. },
                _,
            ) => self.end(outcome, code, None, out),
        }
    }

    /// Applies a deferred failure instead of sending, and returns whether there was one. A commit still
    /// waits for the PubAck if it has not arrived.
    pub(super) fn apply_deferred(
        &mut self,
        now: Time,
        operation: Operation,
        out: &mut dyn Sink<Action>,
    ) -> bool {
        let Some((outcome, code)) = self.deferred.failure else {
            return false;
        };
        let waits = matches!(operation, Operation::Commit | Operation::CommitEob)
            && outcome != Outcome::ClientError
            && self.deferred.pub_ack.is_none();
        if waits {
            let wait = self.wait(now, false);
            self.state = State::Failing {
                wait,
                code,
                gap: None,
            };
        } else {
            self.end(outcome, code, None, out);
        }
        true
    }

    /// Saves an early PubAck as the reply to the future commit, and returns whether it did. If it is the
    /// first reply, it also opens the batch.
    pub(super) fn defer_pub_ack(&mut self, pub_ack: PubAck, out: &mut dyn Sink<Action>) -> bool {
        if !self.settings.profile.ends_in_calls {
            return false;
        }
        match self.state {
            State::Opening(_) => {
                self.state = State::Open;
                out.emit(Action::Ready);
            }
            State::Idle | State::Open | State::Blocked { .. } => {}
            State::Committing(_) | State::Failing { .. } | State::Ended => return false,
        }
        self.deferred.pub_ack = Some(pub_ack);
        true
    }

    /// The outcome of a commit with this PubAck. A count below the number sent means that the server had
    /// already ended the batch.
    pub(super) fn end_of_commit(&self, pub_ack: PubAck) -> Outcome {
        let is_short = pub_ack.count.is_some_and(|count| count < self.sent);
        let ends_early = self.settings.profile.ends_in_calls || self.settings.gap == GapMode::Fail;
        if ends_early && is_short {
            Outcome::EndedByServer
        } else {
            Outcome::Committed
        }
    }

    /// The outcome of the deferred failure, if any.
    pub(super) fn deferred_outcome(&self) -> Option<Outcome> {
        self.deferred.failure.map(|(outcome, _)| outcome)
    }

    /// Whether there is no batch to ping because nothing has been sent. Some clients treat that as an
    /// error.
    pub(super) fn cannot_ping(&mut self, out: &mut dyn Sink<Action>) -> bool {
        let is_nothing_sent = self.sent == BatchSequence(0);
        if is_nothing_sent && self.settings.profile.ends_in_calls {
            self.end(Outcome::ClientError, 0, None, out);
        }
        is_nothing_sent
    }
}
