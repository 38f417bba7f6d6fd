//! What the servers' replies show about one fast batch.

use super::delivery::Fate;
use crate::cluster::FrameKey;
use tidegate_core::machine::Time;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, Event};
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_model::nats::{BatchSequence, GapMode, Operation};

/// The servers' state of a batch. It is a pure state machine.
#[derive(Debug)]
pub(super) struct Batch {
    number: BatchNumber,
    requested_flow: u16,
    gap: GapMode,
    idle_timeout: Time,
    is_open: bool,
    /// A commit, gap or error has ended it, so its timer is stopped and further messages are ignored.
    is_ending: bool,
    active_at: Time,
    /// When its idle timeout passed. An expiry is silent, so one is withdrawn if the batch shows that it is alive.
    expiries: Vec<Time>,
    has_expired: bool,
}

impl Batch {
    pub(super) const fn new(
        number: BatchNumber,
        requested_flow: u16,
        gap: GapMode,
        idle_timeout: Time,
    ) -> Self {
        Self {
            number,
            requested_flow,
            gap,
            idle_timeout,
            is_open: false,
            is_ending: false,
            active_at: Time::ZERO,
            expiries: Vec::new(),
            has_expired: false,
        }
    }

    pub(super) const fn is_open(&self) -> bool {
        self.is_open
    }

    /// Records that the stream has received a frame, and has given it these `replies` at once.
    pub(super) fn receive(
        &mut self,
        now: Time,
        key: FrameKey,
        replies: &[ControlFrame],
        events: &mut Vec<Event>,
    ) -> Fate {
        self.expire(now);
        self.active_at = now;
        let is_refused = replies
            .iter()
            .any(|reply| matches!(reply, ControlFrame::Refused(_)));
        if !key.operation.stores() {
            events.push(Event::ControlReceived {
                batch: self.number,
                operation: key.operation,
                sequence: key.sequence,
            });
        } else if key.sequence == BatchSequence(1) && !self.is_open && !is_refused {
            self.open(replies.first().copied(), events);
        }
        let ends_batch = replies.iter().any(|reply| match reply {
            ControlFrame::Gap(gap) => self.gap == GapMode::Fail || gap.received < gap.expected,
            ControlFrame::Error { .. } => self.gap == GapMode::Fail,
            _ => false,
        });
        let is_ignored = self.is_ending || ends_batch;
        self.is_ending =
            is_ignored || matches!(key.operation, Operation::Commit | Operation::CommitEob);
        if is_ignored || is_refused {
            Fate::Refused
        } else {
            Fate::Accepted
        }
    }

    /// Records a reply to the frame `key`.
    pub(super) fn reply(
        &mut self,
        now: Time,
        key: FrameKey,
        reply: ControlFrame,
        events: &mut Vec<Event>,
    ) {
        let batch = self.number;
        let is_from_open_batch = matches!(
            reply,
            ControlFrame::Ack(_) | ControlFrame::Gap(_) | ControlFrame::Error { .. }
        );
        if is_from_open_batch && !self.is_open {
            let is_first = key.sequence == BatchSequence(1);
            if is_first
                && (key.operation != Operation::Ping || matches!(reply, ControlFrame::Gap(_)))
            {
                // A copy of the first message, or a ping on old releases, has opened it.
                self.open(Some(reply), events);
            } else if self.has_expired {
                self.expiries.pop();
                (self.is_open, self.has_expired) = (true, false);
            }
        }
        self.active_at = now;
        match reply {
            ControlFrame::Error { sequence, code } => events.push(Event::Rejected {
                batch,
                code,
                sequence,
            }),
            ControlFrame::Refused(code)
                if key.operation.stores() || code == ErrorCode::BatchUnknown.number() =>
            {
                let sequence = key.sequence;
                events.push(Event::Rejected {
                    batch,
                    code,
                    sequence,
                });
            }
            _ => {}
        }
        events.push(Event::sent(batch, reply));
        if matches!(reply, ControlFrame::PubAck(_)) {
            self.forget(now, events);
        }
    }

    /// A new leader starts the timer again, and knows nothing of an end that was not replicated.
    pub(super) fn leader_changed(&mut self, now: Time) {
        self.expire(now);
        (self.active_at, self.is_ending) = (now, false);
    }

    /// Records that no server has the batch any more.
    pub(super) fn forget(&mut self, now: Time, events: &mut Vec<Event>) {
        self.expire(now);
        if std::mem::take(&mut self.is_open) {
            events.push(Event::BatchForgotten {
                batch: self.number,
                idle: false,
            });
        }
    }

    /// The times at which the batch expired, up to `end`.
    pub(super) fn expiries(&mut self, end: Time) -> &[Time] {
        self.expire(end);
        &self.expiries
    }

    fn open(&mut self, first_reply: Option<ControlFrame>, events: &mut Vec<Event>) {
        (self.is_open, self.is_ending, self.has_expired) = (true, false, false);
        let flow = match first_reply {
            Some(ControlFrame::Ack(ack)) if ack.sequence == BatchSequence(0) => ack.messages,
            _ => self.requested_flow,
        };
        // The caller knows how many others are open.
        events.push(Event::BatchOpened {
            batch: self.number,
            open: 1,
            flow,
        });
    }

    fn expire(&mut self, now: Time) {
        let deadline = self.active_at + self.idle_timeout;
        if self.is_open && !self.is_ending && deadline <= now {
            (self.is_open, self.has_expired) = (false, true);
            self.expiries.push(deadline);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_model::nats::ack::{FlowAck, Gap};

    const SECONDS: fn(u64) -> Time = Time::from_secs;

    const fn key(operation: Operation, sequence: u64) -> FrameKey {
        FrameKey {
            batch: 0,
            sequence: BatchSequence(sequence),
            operation,
        }
    }

    const fn ack(sequence: u64) -> ControlFrame {
        ControlFrame::Ack(FlowAck {
            sequence: BatchSequence(sequence),
            messages: 2,
        })
    }

    fn opened(gap: GapMode) -> Batch {
        let (mut batch, mut events) =
            (Batch::new(BatchNumber(0), 10, gap, SECONDS(10)), Vec::new());
        batch.receive(Time::ZERO, key(Operation::Start, 1), &[ack(0)], &mut events);
        assert!(matches!(events[..], [Event::BatchOpened { flow: 2, .. }]));
        batch
    }

    #[test]
    fn gap_ends_only_a_batch_in_mode_fail() {
        let gap = ControlFrame::Gap(Gap {
            expected: BatchSequence(2),
            received: BatchSequence(3),
        });
        for (mode, fate) in [
            (GapMode::Fail, Fate::Refused),
            (GapMode::Ok, Fate::Accepted),
        ] {
            let mut batch = opened(mode);
            assert_eq!(
                batch.receive(
                    Time::ZERO,
                    key(Operation::Append, 3),
                    &[gap],
                    &mut Vec::new()
                ),
                fate
            );
            assert_eq!(
                batch.receive(Time::ZERO, key(Operation::Append, 4), &[], &mut Vec::new()),
                fate
            );
        }
    }

    #[test]
    fn later_ack_withdraws_an_expiry() {
        assert_eq!(opened(GapMode::Ok).expiries(SECONDS(11)), [SECONDS(10)]);
        let (mut batch, ping) = (opened(GapMode::Ok), key(Operation::Ping, 1));
        batch.receive(SECONDS(11), ping, &[ack(0)], &mut Vec::new());
        batch.reply(SECONDS(11), ping, ack(0), &mut Vec::new());
        assert_eq!(batch.expiries(SECONDS(12)), []);
    }
}
