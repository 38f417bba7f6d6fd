//! Derives a publisher's events from its traffic, for clients that report nothing themselves.

use tidegate_core::machine::Time;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, DropCause, Event, Outcome};
use tidegate_model::nats::header::Status;
use tidegate_model::nats::{BatchSequence, GapMode, Operation};

/// ADR-50's largest window.
const MAX_WINDOW: usize = 3 * u16::MAX as usize;

/// The state of a fast batch, as its frames reveal it.
#[derive(Clone, Debug)]
pub struct ObservedBatch {
    batch: BatchNumber,
    gap: GapMode,
    outstanding_acks: u64,
    sent: BatchSequence,
    acked: BatchSequence,
    /// The sequence that triggers the next flow ack; 0 before the first.
    ack_due: u64,
    /// The highest sequence that any ack has permitted.
    permitted: u64,
    committing: bool,
    blocked: bool,
    /// The connection has changed since the last frame from the publisher.
    reconnected: bool,
    failure: Option<(Outcome, u16)>,
}

impl ObservedBatch {
    /// Creates the state of a batch that has sent nothing.
    pub fn new(batch: BatchNumber, gap: GapMode, outstanding_acks: u8) -> Self {
        Self {
            batch,
            gap,
            outstanding_acks: outstanding_acks.max(1).into(),
            sent: BatchSequence(0),
            acked: BatchSequence(0),
            ack_due: 0,
            permitted: 0,
            committing: false,
            blocked: false,
            reconnected: false,
            failure: None,
        }
    }

    /// Records that the publisher has a new connection.
    pub const fn reconnect(&mut self) {
        self.reconnected = true;
    }

    /// The events for messages that preceded this frame but were lost, unobserved, with the previous
    /// connection. Without them the publisher would appear to have skipped sequences.
    pub fn lost_before(
        &mut self,
        operation: Operation,
        sequence: BatchSequence,
        now: Time,
    ) -> Vec<Event> {
        if !std::mem::take(&mut self.reconnected) || self.committing {
            return Vec::new();
        }
        let last = sequence
            .0
            .saturating_sub(u64::from(operation != Operation::Ping));
        let lost = self.sent.0.saturating_add(1)..=last.min(self.permitted.saturating_add(1));
        lost.take(MAX_WINDOW)
            .map(BatchSequence)
            .flat_map(|sequence| {
                let operation = if sequence.0 == 1 {
                    Operation::Start
                } else {
                    Operation::Append
                };
                let dropped = Event::Dropped {
                    batch: self.batch,
                    cause: DropCause::Cut,
                    operation: Some(operation),
                    sequence,
                };
                [self.send(operation, sequence, 0, now), dropped]
            })
            .collect()
    }

    /// Records a frame from the publisher.
    pub fn send(
        &mut self,
        operation: Operation,
        sequence: BatchSequence,
        bytes: u32,
        intended: Time,
    ) -> Event {
        if operation.stores() {
            self.sent = self.sent.max(sequence);
        }
        self.committing |= matches!(operation, Operation::Commit | Operation::CommitEob);
        Event::Published {
            batch: self.batch,
            operation,
            bytes,
            sequence,
            intended,
        }
    }

    /// Records a frame from the server.
    pub fn receive(&mut self, mut frame: ControlFrame) -> Event {
        let fails = self.gap == GapMode::Fail;
        match &mut frame {
            ControlFrame::Ack(ack) if ack.sequence >= self.acked => {
                if ack.sequence > self.acked {
                    // Progress disproves a stale leader's gap report and ends an outage.
                    self.failure = None;
                }
                let (acked, flow) = (ack.sequence.0, u64::from(ack.messages));
                self.acked = ack.sequence;
                self.ack_due = acked.saturating_add(flow);
                // The client may not have processed this ack yet, so a smaller flow revokes nothing.
                self.permitted = self
                    .permitted
                    .max(acked.saturating_add(flow * self.outstanding_acks));
                let effective = (self.permitted - acked).div_ceil(self.outstanding_acks);
                ack.messages = u16::try_from(effective).unwrap_or(u16::MAX);
            }
            ControlFrame::Gap(_) if fails => self.fail(Outcome::EndedByServer, 0),
            ControlFrame::Error { code, .. } if fails => self.fail(Outcome::EndedByServer, *code),
            ControlFrame::PubAck(ack) => {
                let count = ack.count.unwrap_or_default();
                self.acked = self.acked.max(count);
                if self.committing && (!fails || count >= self.sent) {
                    self.failure = None;
                } else {
                    self.fail(Outcome::EndedByServer, 0);
                }
            }
            ControlFrame::Status(code) if *code == Status::NO_RESPONDERS.code => {
                self.fail(Outcome::NoResponders, *code);
            }
            ControlFrame::Refused(code) | ControlFrame::Status(code) => {
                self.fail(Outcome::Refused, *code);
            }
            ControlFrame::Ack(_) | ControlFrame::Gap(_) | ControlFrame::Error { .. } => {}
        }
        Event::seen(self.batch, frame)
    }

    fn fail(&mut self, outcome: Outcome, code: u16) {
        self.failure.get_or_insert((outcome, code));
    }

    /// Records that the publisher is waiting. The waits for the first and last reply are not flow control.
    pub fn block(&mut self) -> Option<Event> {
        (!self.is_waiting()).then(|| {
            self.blocked = true;
            Event::Blocked { batch: self.batch }
        })
    }

    /// Records that the publisher has resumed.
    pub fn unblock(&mut self) -> Option<Event> {
        std::mem::take(&mut self.blocked).then_some(Event::Unblocked { batch: self.batch })
    }

    /// Whether the publisher is blocked, or needs the first reply or the PubAck.
    pub const fn is_waiting(&self) -> bool {
        self.blocked || self.committing || (self.sent.0 > 0 && self.ack_due == 0)
    }

    /// Whether the smallest window that a client could use leaves no room for another message.
    pub const fn may_be_full(&self) -> bool {
        self.sent.0.saturating_add(1) >= self.ack_due
    }

    /// The highest sequence of a message.
    pub const fn sent(&self) -> BatchSequence {
        self.sent
    }

    /// The highest acknowledged sequence.
    pub const fn acknowledged(&self) -> BatchSequence {
        self.acked
    }

    /// The failure that the server has reported, with its error code.
    pub const fn failure(&self) -> Option<(Outcome, u16)> {
        self.failure
    }
}
