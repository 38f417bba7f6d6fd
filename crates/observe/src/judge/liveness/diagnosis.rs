//! Finds the cause of a stall, and whether it shows a bug or only an outage.

use super::{EveryPublisherEnds, Wait};
use crate::judge::client::ends_batch;
use crate::judge::{CheckContext, FaultScope, cause};
use tidegate_core::machine::Time;
use tidegate_model::event::Event;
use tidegate_model::nats::Operation;
use tidegate_model::nats::error_code::ErrorCode;

/// The history of a batch that only a diagnosis needs.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Evidence {
    started_at: Time,
    pinged_at: Option<Time>,
    ack_sent: bool,
    ack_seen: bool,
    end_seen: bool,
    /// When the idle timeout removed the batch. During a wait, that follows from not pinging.
    expired_at: Option<Time>,
    /// A leader has rejected the batch as unknown, and stored none of it since.
    pub(super) is_unknown: bool,
    frame_lost: bool,
    /// A reset loses the bytes in flight, for which the wire lane has no event.
    link_failed: bool,
    leader_changed: bool,
}

impl Evidence {
    #[inline(always)]
    pub(super) fn see(&mut self, event: &Event, check: &CheckContext<'_>) {
        let at = check.at;
        match *event {
            Event::Published {
                operation: Operation::Start,
                ..
            } => self.started_at = at,
            Event::Published {
                operation: Operation::Ping,
                ..
            }
            | Event::ControlReceived {
                operation: Operation::Ping,
                ..
            } => self.pinged_at = Some(at),
            Event::AckSent { .. } => self.ack_sent = true,
            Event::AckSeen { .. } => self.ack_seen = true,
            Event::PubAckSeen { .. } => self.end_seen = true,
            Event::RefusalSeen { code, .. } => self.end_seen |= ends_batch(code, !self.ack_seen),
            Event::BatchForgotten { idle, .. } => self.expired_at = idle.then_some(at),
            Event::Rejected { code, .. } => {
                self.is_unknown = code == ErrorCode::BatchUnknown.number();
            }
            Event::Stored { .. } | Event::BatchOpened { .. } => self.is_unknown = false,
            Event::Dropped { .. } => self.frame_lost = true,
            Event::Fault { fault, .. } => {
                let (_, scope) = check.environment.fault(fault);
                self.link_failed |=
                    matches!(scope, FaultScope::Link(_)) && scope.affects(check.publisher);
            }
            Event::LeaderChanged { .. } => self.leader_changed = true,
            _ => {}
        }
    }
}

impl EveryPublisherEnds {
    /// Whether a commit that was reported as sent is still waiting for room in the window. jetstream-extra hides the
    /// granted flow, so its commits are reported when the call starts.
    pub(super) fn is_commit_blocked(&self, check: &CheckContext<'_>) -> bool {
        let window = u64::from(self.ack_flow) * u64::from(self.outstanding_acks);
        let is_full = self.ack_sent.0 + window <= self.published.0 + 1;
        check.has_server_events && is_full && !self.end_received && self.is_undisturbed(check)
    }

    /// Whether the batch has met no fault, leader change or lost frame.
    fn is_undisturbed(&self, check: &CheckContext<'_>) -> bool {
        let started_at = self.evidence.started_at;
        !self.evidence.frame_lost
            && check
                .environment
                .is_stable_since(check.publisher, started_at)
    }

    /// The cause of a stall that began at `since`, and whether it was an outage.
    pub(super) fn diagnose(
        &self,
        wait: Wait,
        since: Time,
        check: &CheckContext<'_>,
    ) -> (&'static str, bool) {
        let environment = check.environment;
        let cause = self.cause(wait, since, check);
        let undisturbed = self.is_undisturbed(check);
        let is_bug = match cause {
            cause::WINDOW_DEADLOCK | cause::BLOCKED_AFTER_END | cause::START_ERROR_IGNORED => true,
            // Whatever its interval, a client that pings does so in the second half of its timeout.
            cause::FLOW_ACK_LOST_NO_PING
            | cause::FIRST_ACK_LOST_NO_PING
            | cause::MESSAGES_LOST_NO_PING => {
                let half = Time::from_nanos(self.ack_timeout.as_nanos().div_ceil(2));
                environment.is_stable_since(check.publisher, check.at.since(half))
            }
            cause::REJECTED_WINDOW
            | cause::FIRST_ACK_NEVER_SENT
            | cause::FLOW_ACK_NEVER_SENT
            | cause::PUB_ACK_NEVER_SENT => undisturbed,
            // Replicas may still be catching up after an earlier fault.
            cause::MESSAGES_NOT_STORED => undisturbed && !environment.replicated,
            _ => false,
        };
        (cause, !is_bug)
    }

    fn cause(&self, wait: Wait, since: Time, check: &CheckContext<'_>) -> &'static str {
        let evidence = &self.evidence;
        let pinged = evidence.pinged_at > Some(since);
        let unless_pinged = |cause| {
            if pinged {
                cause::PINGS_UNANSWERED
            } else {
                cause
            }
        };
        // A client may hide the granted flow, so the server's view must agree.
        let due_at_server = self.ack_sent.0 + u64::from(self.ack_flow);
        let is_short = self.due() > self.published.0
            && (!check.has_server_events
                || (self.ack_sent <= self.acked && due_at_server > self.published.0));
        let is_pending = self.resolved < self.published.0;
        // A new leader drops its predecessor's proposals, and forgets an end-of-batch marker.
        let has_loss =
            self.lost.is_some() || evidence.leader_changed || (evidence.link_failed && is_pending);
        match wait {
            Wait::FirstReply if evidence.end_seen => cause::START_ERROR_IGNORED,
            _ if evidence.end_seen => cause::BLOCKED_AFTER_END,
            Wait::Gate if is_short => cause::WINDOW_DEADLOCK,
            _ if !check.has_server_events => cause::REJECTED_WINDOW,
            _ if self.pub_ack_sent => cause::PUB_ACK_LOST,
            _ if check.environment.leaderless => cause::NO_LEADER,
            _ if self.forgotten && (pinged || evidence.expired_at <= Some(since)) => {
                cause::BATCH_FORGOTTEN
            }
            _ if !self.opened => cause::START_LOST,
            // A deposed leader opened the batch, and `no_ack` suppresses its successor's errors.
            _ if evidence.is_unknown && !self.forgotten => cause::BATCH_FORGOTTEN,
            Wait::FirstReply if !evidence.ack_sent => cause::FIRST_ACK_NEVER_SENT,
            Wait::FirstReply => unless_pinged(cause::FIRST_ACK_LOST_NO_PING),
            Wait::Gate if self.ack_sent > self.acked => unless_pinged(cause::FLOW_ACK_LOST_NO_PING),
            Wait::Gate if has_loss => unless_pinged(cause::MESSAGES_LOST_NO_PING),
            Wait::PubAck if has_loss || (!self.end_received && !is_pending) => cause::COMMIT_LOST,
            _ if is_pending => cause::MESSAGES_NOT_STORED,
            Wait::Gate if self.refused => cause::REJECTED_WINDOW,
            Wait::Gate => cause::FLOW_ACK_NEVER_SENT,
            Wait::PubAck => cause::PUB_ACK_NEVER_SENT,
        }
    }
}
