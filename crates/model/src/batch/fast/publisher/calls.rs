//! Failures that surface in the application's calls: deferred replies and refused publishes.

use super::{Action, BatchSequence, Input, Operation, Outcome, PubAck, Publisher, State};
use crate::batch::fast::knobs::OnRefusedPublish;
use tidegate_core::machine::{Sink, Time};

/// How often the application attempts a publish that its connection refuses.
const ATTEMPTS: u32 = 100;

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
    /// Decides whether a call gets past a connection that may refuse to publish. `refuses` is called
    /// once per attempt. If this returns `false`, call [`Publisher::refused`] instead of stepping.
    #[inline]
    pub fn attempt(&self, call: Input, mut refuses: impl FnMut(Operation) -> bool) -> bool {
        let operation = match call {
            Input::Offer => Operation::Append,
            Input::Commit => Operation::Commit,
            Input::CommitEob => Operation::CommitEob,
            Input::Reply(_) | Input::PublishFailed(_) => return true,
        };
        !refuses(operation)
            || (self.knobs.on_refused_publish == OnRefusedPublish::ReuseSequence
                && (1..ATTEMPTS).any(|_| !refuses(operation)))
    }

    /// Handles a call that the connection refused.
    pub fn refused(&mut self, call: Input, out: &mut dyn Sink<Action>) {
        let skips = self.knobs.on_refused_publish == OnRefusedPublish::SkipSequence;
        if skips && call == Input::Offer && self.state == State::Open {
            self.sent = self.sent.next();
            self.resume(out);
        } else {
            self.end(Outcome::ClientError, 0, None, out);
        }
    }

    /// Fails the batch. A wait is inside a call and ends immediately. Among deferred failures the
    /// latest wins, except that a parse error stops further reading.
    pub(super) fn fail(&mut self, outcome: Outcome, code: u16, out: &mut dyn Sink<Action>) {
        match (self.state, self.deferred.failure) {
            _ if !self.knobs.defers_failures => self.end(outcome, code, None, out),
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
        if !self.knobs.keeps_early_pub_ack {
            return false;
        }
        match self.state {
            State::Opening(_) => self.resume(out),
            State::Idle | State::Open | State::Blocked { .. } => {}
            State::Committing(_) | State::Failing { .. } | State::Ended => return false,
        }
        self.deferred.pub_ack = Some(pub_ack);
        true
    }

    /// The outcome of the deferred failure, if any.
    pub(super) fn deferred_outcome(&self) -> Option<Outcome> {
        self.deferred.failure.map(|(outcome, _)| outcome)
    }

    /// Whether there is no batch to ping because nothing has been sent. Some clients treat that as an
    /// error.
    pub(super) fn cannot_ping(&mut self, out: &mut dyn Sink<Action>) -> bool {
        let is_nothing_sent = self.sent == BatchSequence(0);
        if is_nothing_sent && self.knobs.defers_failures {
            self.end(Outcome::ClientError, 0, None, out);
        }
        is_nothing_sent
    }
}
