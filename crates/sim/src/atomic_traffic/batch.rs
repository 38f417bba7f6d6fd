//! One atomic batch of a program: when it waits, and when and how it ends.

use super::retries::{Identity, content_of, identity_of};
use crate::program::{CallResult, ErrorKind};
use crate::wire::backend::Mark;
use tidegate_core::machine::Time;
use tidegate_driver::client::AtomicFrame;
use tidegate_model::batch::atomic::publisher::AtomicReply;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, Event, Outcome, PublisherId};
use tidegate_model::nats::header::Status;
use tidegate_model::nats::wire::Publish;
use tidegate_model::nats::{BatchSequence, Operation};

/// A program that leaves a batch sooner than this after a request did not time out.
const SHORTEST_TIMEOUT: Time = Time::from_millis(100);

#[derive(Clone, Copy)]
pub(super) struct Ending {
    mark: Mark,
    pub(super) outcome: Outcome,
    pub(super) code: u16,
    /// The program stated this result, which outranks what the traffic suggests.
    pub(super) is_reported: bool,
}

pub(super) struct Batch {
    pub(super) publisher: PublisherId,
    pub(super) number: BatchNumber,
    /// The identities of its messages, in order.
    pub(super) messages: Vec<Identity>,
    /// The hashes of their subjects and payloads.
    pub(super) contents: Vec<u64>,
    pub(super) ending: Option<Ending>,
    /// The longest time that a reply took.
    pub(super) longest_wait: Time,
    /// A connection broke while it was open, or it started in the client's reconnect buffer.
    pub(super) is_cut_off: bool,
    /// When it last sent a frame or received a reply.
    last_at: Time,
    sent: BatchSequence,
    has_commit: bool,
    /// The latest frame that awaits a reply, and when it was sent.
    request: Option<(BatchSequence, Time)>,
    count: Option<BatchSequence>,
    /// When the program started another batch, unless it has continued this one since.
    superseded: Option<Mark>,
    /// It did so to send the same messages again after a wait, so nobody listens for a reply any more.
    is_given_up: bool,
}

impl Batch {
    pub(super) const fn new(publisher: PublisherId, number: BatchNumber, now: Mark) -> Self {
        Self {
            publisher,
            number,
            messages: Vec::new(),
            contents: Vec::new(),
            ending: None,
            longest_wait: Time::ZERO,
            is_cut_off: false,
            last_at: now.at,
            sent: BatchSequence(0),
            has_commit: false,
            request: None,
            count: None,
            superseded: None,
            is_given_up: false,
        }
    }

    /// Whether another first message with its ID begins a new batch, rather than repeating a request.
    pub(super) const fn cannot_restart(&self) -> bool {
        self.sent.0 > 1 || self.count.is_some()
    }

    /// Records that the program has started a batch with the message `first`. Returns whether it may have left this one.
    pub(super) fn supersede(&mut self, now: Mark, first: Identity) -> bool {
        let is_retry = self.messages.first() == Some(&first);
        let has_waited = self.waited(now) >= SHORTEST_TIMEOUT;
        let is_concurrent = self.request.is_some() && !has_waited && !is_retry && !self.is_cut_off;
        if !is_concurrent {
            self.superseded = Some(now);
            self.is_given_up = has_waited && is_retry;
        }
        !is_concurrent
    }

    pub(super) fn send(&mut self, now: Mark, frame: &AtomicFrame, publish: &Publish) -> Vec<Event> {
        let (batch, operation, sequence) = (self.number, frame.operation, frame.sequence);
        (self.superseded, self.is_given_up, self.last_at) = (None, false, now.at);
        if operation.stores() && sequence > self.sent {
            self.sent = sequence;
            self.messages.push(identity_of(publish));
            self.contents.push(content_of(publish));
        }
        let mut events = vec![Event::Published {
            batch,
            operation,
            bytes: u32::try_from(publish.payload.len()).unwrap_or(u32::MAX),
            sequence,
            intended: now.at,
        }];
        let is_commit = matches!(operation, Operation::Commit | Operation::CommitEob);
        self.has_commit |= is_commit;
        if is_commit || publish.reply.is_some() {
            if !is_commit && self.request.is_none() {
                events.push(Event::Blocked { batch });
            }
            self.request = Some((sequence, now.at));
            // The program repeats a request that failed, such as a first message without responders.
            if sequence.0 == 1 && self.count.is_none() {
                self.ending = None;
            }
        }
        events
    }

    /// The event for the reply to the frame with this sequence.
    pub(super) fn receive(
        &mut self,
        now: Mark,
        sequence: BatchSequence,
        reply: AtomicReply,
    ) -> Option<Event> {
        if self.is_given_up || self.ending.is_some_and(|ending| ending.is_reported) {
            return None;
        }
        self.longest_wait = self.longest_wait.max(self.waited(now));
        self.last_at = now.at;
        let (frame, outcome, code) = match reply {
            AtomicReply::Empty => {
                let is_awaited = self.request.is_some_and(|(latest, _)| latest == sequence);
                if !is_awaited || self.has_commit {
                    return None;
                }
                self.request = None;
                return Some(Event::Unblocked { batch: self.number });
            }
            AtomicReply::PubAck(ack) => {
                self.count = Some(ack.count.unwrap_or_default());
                (ControlFrame::PubAck(ack), Outcome::Committed, 0)
            }
            AtomicReply::Status(code) if code == Status::NO_RESPONDERS.code => {
                (ControlFrame::Status(code), Outcome::NoResponders, code)
            }
            AtomicReply::Status(code) | AtomicReply::Refused(code) => {
                (ControlFrame::Refused(code), Outcome::Refused, code)
            }
        };
        self.request = None;
        // The first error is the cause of the later ones.
        if self.ending.is_none() || outcome == Outcome::Committed {
            self.end(now, outcome, code, false);
        }
        Some(Event::seen(self.number, frame))
    }

    /// Records the result of a call. Calls after the last one only say that the batch is closed.
    pub(super) fn returned(&mut self, now: Mark, result: &CallResult) {
        let is_last = result.has_failed || result.is_commit;
        if !is_last || self.ending.is_some_and(|ending| ending.is_reported) {
            return;
        }
        let failure = self.ending.filter(|it| it.outcome != Outcome::Committed);
        let code = failure.map_or(0, |failure| failure.code);
        let (outcome, code) = match (result.kind, failure) {
            _ if !result.has_failed => (Outcome::Committed, 0),
            (Some(ErrorKind::Timeout | ErrorKind::InDoubt), _) => (Outcome::TimedOut, 0),
            (Some(ErrorKind::NoResponders), _) => (Outcome::NoResponders, code),
            (Some(ErrorKind::Rejected | ErrorKind::UnknownBatch), _) => (Outcome::Refused, code),
            (Some(ErrorKind::Other), Some(_)) => (Outcome::ClientError, code),
            (None, Some(failure)) => (failure.outcome, code),
            (Some(ErrorKind::Other) | None, None) if self.may_have_timed_out() => {
                (Outcome::TimedOut, 0)
            }
            (Some(ErrorKind::Other) | None, None) => (Outcome::ClientError, 0),
        };
        self.end(now, outcome, code, true);
    }

    /// Ends the batch as its traffic suggests, unless a reply or a report has.
    pub(super) fn leave(&mut self, now: Mark, hangs: bool, uncommitted: Outcome) {
        if self.ending.is_some() {
            return;
        }
        let outcome = if hangs && self.superseded.is_none() {
            Outcome::Interrupted
        } else if self.request.is_some()
            || (uncommitted != Outcome::Abandoned && self.may_have_timed_out())
        {
            Outcome::TimedOut
        } else {
            uncommitted
        };
        self.end(self.superseded.unwrap_or(now), outcome, 0, false);
    }

    /// When the program was done with it.
    pub(super) fn left_at(&self) -> Time {
        let ended_at = self.ending.map_or(Time::ZERO, |ending| ending.mark.at);
        ended_at.max(self.last_at)
    }

    pub(super) fn final_event(&self) -> Option<(Mark, Event)> {
        let ending = self.ending?;
        let count = self.count.filter(|_| ending.outcome == Outcome::Committed);
        let event = Event::BatchEnded {
            batch: self.number,
            outcome: ending.outcome,
            code: ending.code,
            acknowledged: count.unwrap_or_default(),
        };
        Some((ending.mark, event))
    }

    /// Whether a reply is missing or was late, or the connection broke before the batch had ended.
    pub(super) fn may_have_timed_out(&self) -> bool {
        self.request.is_some()
            || self.longest_wait >= SHORTEST_TIMEOUT
            || (self.is_cut_off && self.count.is_none())
    }

    fn waited(&self, now: Mark) -> Time {
        self.request
            .map_or(Time::ZERO, |(_, since)| now.at.since(since))
    }

    const fn end(&mut self, mark: Mark, outcome: Outcome, code: u16, is_reported: bool) {
        self.ending = Some(Ending {
            mark,
            outcome,
            code,
            is_reported,
        });
    }
}
