//! Replies that end a batch, and the results that calls return for them.

use super::{Action, GapMode, Outcome, PubAck, Publisher, State};
use crate::batch::fast::knobs::{BlockedAdd, CountCheck, OnStatus};
use crate::nats::error_code::ErrorCode;
use tidegate_core::machine::Sink;

const BATCH_UNKNOWN: u16 = ErrorCode::BatchUnknown.number();
const NO_RESPONDERS: u16 = 503;

impl Publisher {
    pub(super) fn on_pub_ack(
        &mut self,
        pub_ack: PubAck,
        answers_commit: bool,
        out: &mut dyn Sink<Action>,
    ) {
        if self.defer_pub_ack(pub_ack, out) {
            return;
        }
        let of_commit = self.commit_outcome(pub_ack, answers_commit);
        let (outcome, code) = match self.state {
            State::Committing(_) => (of_commit, 0),
            State::Failing { gap: Some(gap), .. } if gap.is_after_commit() => (of_commit, 0),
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
        if let Some(count) = pub_ack.count
            && (outcome == Outcome::Committed || self.knobs.reports_final_count)
        {
            self.window.cover(count);
        }
        if self.leaves_call_blocked() {
            self.unsubscribed = true;
            return;
        }
        if matches!(self.state, State::Blocked { .. })
            && self.knobs.blocked_add == BlockedAdd::Succeed
        {
            out.emit(Action::Unblocked);
        }
        self.end(outcome, code, Some(pub_ack), out);
    }

    /// A count below the number sent means that the server had already ended the batch.
    fn commit_outcome(&self, pub_ack: PubAck, answers_commit: bool) -> Outcome {
        let count = pub_ack.count.unwrap_or(self.sent);
        let count_passes = match self.knobs.count_check {
            CountCheck::None => true,
            CountCheck::AtLeast => count >= self.sent,
            CountCheck::AtLeastUnlessGapsOk => {
                count >= self.sent || self.settings.gap == GapMode::Ok
            }
            CountCheck::Exact => count == self.sent,
            CountCheck::ExactUnlessReported => count == self.sent || self.failure_reported,
            CountCheck::AtMostIfReported => {
                count == self.sent || (self.failure_reported && count < self.sent)
            }
        };
        if count_passes && (answers_commit || !self.knobs.pub_ack_must_match_commit) {
            Outcome::Committed
        } else {
            Outcome::EndedByServer
        }
    }

    /// Whether the end of the batch fails to wake the current call.
    fn leaves_call_blocked(&self) -> bool {
        match self.state {
            State::Opening(_) => !self.knobs.start_error_wakes,
            State::Blocked { .. } => self.knobs.blocked_add == BlockedAdd::KeepWaiting,
            State::Idle
            | State::Open
            | State::Committing(_)
            | State::Failing { .. }
            | State::Ended => false,
        }
    }

    /// Handles an error in place of the PubAck.
    pub(super) fn on_refusal(&mut self, code: u16, out: &mut dyn Sink<Action>) {
        let is_in_doubt = self.pinged_after_commit && self.knobs.unknown_batch_is_in_doubt;
        match (self.state, code) {
            _ if self.leaves_call_blocked() => self.unsubscribed = true,
            // Report the original error; "unknown batch" is only its consequence.
            (
                State::Failing {
                    code: cause @ 1.., ..
                },
                BATCH_UNKNOWN,
            ) => self.fail(Outcome::Refused, cause, out),
            // The server also forgets a batch when it commits it, and the PubAck may have been lost.
            (_, BATCH_UNKNOWN) if is_in_doubt => self.fail(Outcome::TimedOut, code, out),
            _ => self.fail(Outcome::Refused, code, out),
        }
    }

    pub(super) fn on_status(&mut self, status: u16, out: &mut dyn Sink<Action>) {
        let fails = match self.knobs.on_status {
            OnStatus::ParseError => return self.fail(Outcome::ClientError, 0, out),
            // Mid-batch, a status means one lost message, which gap detection handles.
            OnStatus::FailStartOrCommit => {
                status == NO_RESPONDERS
                    && matches!(self.state, State::Opening(_) | State::Committing(_))
            }
            OnStatus::Fail => true,
            OnStatus::FailUnlessGapsOk => self.is_opening() || self.settings.gap == GapMode::Fail,
            OnStatus::Ignore => false,
        };
        if fails {
            let outcome = match status {
                NO_RESPONDERS => Outcome::NoResponders,
                _ => Outcome::Refused,
            };
            self.fail(outcome, status, out);
        }
    }
}
