//! Judge: the server opens a batch, rejects its messages and ends it with the specified replies.

use super::client::Rule;
use super::{CheckContext, cause};
use tidegate_model::event::Event;
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_model::nats::{BatchSequence, Operation};

pub(super) const PROTOCOL: Rule = (
    "server-follows-the-protocol",
    "fast.gap.backward, fast.check.ok, fast.error.unknown-ping: the server reports what it does to a batch",
);

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct ServerJudge {
    /// A commit, gap report or flow error would explain a PubAck.
    may_end: bool,
    /// A higher count includes a blocked commit, which jetstream-extra reports only when it returns.
    sent: BatchSequence,
    pinged: bool,
    /// The stream has processed the first message since the batch was opened.
    has_start: bool,
    /// The previous leader may have lost the first message, or a reply.
    leader_changed: bool,
    /// A message after the first had the wrong expected last message ID.
    failed_check: bool,
}

impl ServerJudge {
    #[inline(always)]
    pub(super) fn see(&mut self, event: &Event, check: &mut CheckContext<'_>) {
        let wrong_last_id = ErrorCode::WrongLastMessageId.number();
        match *event {
            Event::Published {
                operation,
                sequence,
                ..
            }
            | Event::ControlReceived {
                operation,
                sequence,
                ..
            } => {
                self.sent = self.sent.max(sequence);
                self.may_end |= matches!(operation, Operation::Commit | Operation::CommitEob);
                self.pinged |= operation == Operation::Ping;
            }
            Event::LeaderChanged { .. } => self.leader_changed = true,
            Event::BatchOpened { .. } => (self.has_start, self.leader_changed) = (false, false),
            Event::Stored { sequence, .. } => self.has_start |= sequence == BatchSequence(1),
            Event::ErrorSent { .. } => self.may_end = true,
            Event::GapSent { expected, .. } => {
                self.may_end = true;
                if expected == BatchSequence(1)
                    && self.pinged
                    && !self.has_start
                    && !self.leader_changed
                {
                    report(cause::PING_OPENED_BATCH, check);
                }
            }
            Event::PubAckSent { count, .. }
                if count <= self.sent && !self.may_end && !self.leader_changed =>
            {
                report(cause::BATCH_ENDED_SILENTLY, check);
            }
            Event::Rejected { code, sequence, .. } => {
                self.failed_check |= code == wrong_last_id && sequence > BatchSequence(1);
            }
            Event::RefusalSent { code, .. } if code == wrong_last_id && self.failed_check => {
                self.failed_check = false;
                report(cause::FLOW_ERROR_NEVER_SENT, check);
            }
            _ => {}
        }
    }
}

#[cold]
fn report(cause: &'static str, check: &mut CheckContext<'_>) {
    let message = cause::explanation(cause).unwrap_or(cause);
    check.violation(PROTOCOL, cause, message.to_owned());
}
