//! One batch of a process: when it waits, and when and how it ends.

use super::resume::FailedBatch;
use crate::program::{CallResult, ErrorKind, Origin, SocketId};
use crate::wire::publisher::Mark;
use tidegate_core::machine::Time;
use tidegate_driver::client::ObservedBatch;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, Event, Outcome};
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_model::nats::reply::FastReply;
use tidegate_model::nats::{BatchSequence, GapMode, Operation};
use tidegate_observe::judge::cause;

/// A program that leaves a batch sooner than this after its last message did not time out.
pub(super) const SHORTEST_TIMEOUT: Time = Time::from_millis(100);

/// What shows that a program has left a batch, from the weakest evidence to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    /// It started another batch. As with the next two, it may still continue this one.
    Superseded,
    /// Its connection broke.
    Disconnected,
    /// It closed its connection.
    Closed,
    /// It exited, or the run ended.
    Exit,
    /// It unsubscribed or received the final reply.
    Traffic,
    /// It reported the result of the last call.
    Report,
}

/// When a program may have left a batch.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub(super) mark: Mark,
    /// No reply was on its way.
    pub(super) is_at_rest: bool,
}

#[derive(Clone, Copy)]
struct Ending {
    evidence: Evidence,
    moment: Moment,
    outcome: Outcome,
    code: u16,
    acknowledged: BatchSequence,
    /// The start of a wait for the window that no event has announced.
    blocked: Option<Mark>,
    /// The time since the last message.
    waited: Time,
}

pub(super) struct Batch {
    pub(super) number: BatchNumber,
    /// The reply subject of its first message.
    pub(super) inbox: String,
    pub(super) socket: SocketId,
    pub(super) is_subscribed: bool,
    pub(super) origin: Origin,
    /// Its first frame may have waited in the client's reconnect buffer, and no reply has arrived since.
    pub(super) is_delayed: bool,
    observed: ObservedBatch,
    /// The most messages that any ack has let it have in flight.
    largest_window: u64,
    outstanding_acks: u8,
    gap: GapMode,
    /// The flow of the latest ack, or 0 before the first.
    flow: u64,
    /// The last message or the end of the last wait.
    active: Mark,
    /// The code of the latest flow error, or 0 for a gap, unless an ack has arrived since.
    flow_failure: Option<u16>,
    final_count: Option<u64>,
    /// When the latest reply other than a flow ack arrived.
    alerted_at: Time,
    /// What the first failed call told the application.
    error_kind: Option<ErrorKind>,
    /// The program published other messages after this batch had failed.
    is_left_behind: bool,
    /// The number of adds that were reported as successful, and the highest count that a call returned.
    adds: u64,
    given: u64,
    added_after_failure: bool,
    added_after_end: bool,
    ending: Option<Ending>,
}

impl Batch {
    pub(super) fn new(
        number: BatchNumber,
        inbox: &str,
        gap: GapMode,
        socket: SocketId,
        outstanding_acks: u8,
        now: Mark,
    ) -> Self {
        Self {
            number,
            inbox: inbox.to_owned(),
            socket,
            is_subscribed: true,
            origin: Origin::Unreported,
            is_delayed: false,
            largest_window: 0,
            outstanding_acks,
            observed: ObservedBatch::new(number, gap, outstanding_acks),
            gap,
            flow: 0,
            active: now,
            flow_failure: None,
            final_count: None,
            alerted_at: Time::ZERO,
            error_kind: None,
            is_left_behind: false,
            adds: 0,
            given: 0,
            added_after_failure: false,
            added_after_end: false,
            ending: None,
        }
    }

    /// Records that the client may have discarded messages while it had no connection.
    pub(super) const fn reconnect(&mut self) {
        self.observed.reconnect();
    }

    /// The events for a frame from the program.
    pub(super) fn send(
        &mut self,
        socket: SocketId,
        reply: FastReply<'_>,
        bytes: u32,
        now: Time,
    ) -> Vec<Event> {
        if std::mem::replace(&mut self.socket, socket) != socket {
            self.reconnect();
        }
        self.resume();
        self.is_left_behind &= !self.is_open();
        let (operation, sequence) = (reply.operation, reply.sequence);
        let mut events = self.observed.lost_before(operation, sequence, now);
        if operation != Operation::Ping {
            events.extend(self.observed.unblock());
        }
        events.push(self.observed.send(operation, sequence, bytes, now));
        events
    }

    /// Records that the program has just sent a message or stopped waiting.
    pub(super) const fn set_active(&mut self, now: Mark) {
        self.active = now;
    }

    /// The event for a frame from the server.
    pub(super) fn receive(&mut self, frame: ControlFrame, now: Time) -> Event {
        self.is_delayed = false;
        if !matches!(frame, ControlFrame::Ack(_)) {
            self.alerted_at = now;
        }
        match frame {
            ControlFrame::Ack(ack) => (self.flow, self.flow_failure) = (ack.messages.into(), None),
            ControlFrame::Gap(_) => self.flow_failure = Some(0),
            ControlFrame::Error { code, .. } => self.flow_failure = Some(code),
            ControlFrame::PubAck(ack) => self.final_count = Some(ack.count.unwrap_or_default().0),
            ControlFrame::Refused(_) | ControlFrame::Status(_) => {}
        }
        let window = self.flow * u64::from(self.outstanding_acks);
        self.largest_window = self.largest_window.max(window);
        self.observed.receive(frame)
    }

    /// The start or end of a wait, once the program is idle. Without reports, this assumes `outstanding_acks`.
    pub(super) fn update_wait(&mut self, outstanding_acks: u8) -> Option<Event> {
        let is_blocked = match self.adds {
            0 => self.is_full(outstanding_acks),
            returned => returned < self.observed.sent().0,
        };
        if self.has_ended_by(Evidence::Report) {
            None
        } else if is_blocked && (self.adds > 0 || self.is_open()) {
            self.observed.block()
        } else if !is_blocked && self.adds == 0 && self.is_open() {
            self.observed.unblock()
        } else {
            None
        }
    }

    fn is_full(&self, outstanding_acks: u8) -> bool {
        let window = self.flow * u64::from(outstanding_acks);
        window > 0 && self.observed.sent().0 >= self.observed.acknowledged().0 + window
    }

    /// Whether the program may still use the batch.
    pub(super) fn is_open(&self) -> bool {
        !self.has_ended_by(Evidence::Exit)
    }

    /// Whether there is evidence of an end that is at least this strong.
    fn has_ended_by(&self, evidence: Evidence) -> bool {
        self.ending
            .is_some_and(|ending| ending.evidence >= evidence)
    }

    /// Withdraws a provisional end.
    pub(super) fn resume(&mut self) {
        if let Some(ending) = &self.ending
            && ending.evidence < Evidence::Exit
        {
            self.ending = None;
        }
    }

    /// Ends the batch as its traffic suggests. `idle` is the outcome if it neither failed nor waited.
    pub(super) fn leave(&mut self, evidence: Evidence, moment: Moment, idle: Outcome) {
        let stands = |earlier: Ending| match earlier.evidence {
            Evidence::Exit | Evidence::Traffic | Evidence::Report => true,
            _ if evidence == Evidence::Traffic => false,
            // Batches may be concurrent.
            Evidence::Superseded => earlier.outcome == Outcome::TimedOut,
            Evidence::Disconnected | Evidence::Closed => true,
        };
        if self.ending.is_some_and(stands) {
            return;
        }
        let waited = moment.mark.at.since(self.active.at);
        let was_buffered = self.is_delayed && evidence >= Evidence::Closed;
        let has_waited = (waited >= SHORTEST_TIMEOUT || was_buffered) && self.is_waiting();
        let (outcome, code) = match self.observed.failure() {
            Some(failure) => failure,
            None if self.final_count.is_some() => (Outcome::Committed, 0),
            None if has_waited && idle != Outcome::Interrupted => (Outcome::TimedOut, 0),
            None => (idle, 0),
        };
        let acknowledged = self.observed.acknowledged();
        self.end(evidence, moment, outcome, code, acknowledged);
    }

    /// Records that the program publishes something else. If the batch has failed, the program has survived that.
    pub(super) fn continue_without(&mut self, moment: Moment) {
        let has_waited = moment.mark.at.since(self.active.at) >= SHORTEST_TIMEOUT;
        self.is_left_behind |= !self.is_open()
            || self.observed.failure().is_some()
            || (has_waited && self.is_waiting());
    }

    /// Ends a batch whose first frame leaves the client's buffer only after its call has failed. Nobody waits for it.
    pub(super) fn time_out_unsent(&mut self, mark: Mark) {
        let moment = Moment {
            mark,
            is_at_rest: false,
        };
        self.is_subscribed = false;
        let nothing = BatchSequence(0);
        self.end(Evidence::Report, moment, Outcome::TimedOut, 0, nothing);
    }

    /// Ends the batch because its program crashed, which says nothing about its waits.
    pub(super) fn crash(&mut self) {
        if let Some(ending) = &mut self.ending
            && ending.evidence <= Evidence::Exit
        {
            (ending.outcome, ending.blocked) = (Outcome::Abandoned, None);
        }
    }

    /// Whether the program waits for a reply, or would with the smallest window.
    fn is_waiting(&self) -> bool {
        self.observed.is_waiting() || (self.adds == 0 && self.is_full(1))
    }

    fn end(
        &mut self,
        evidence: Evidence,
        mut moment: Moment,
        outcome: Outcome,
        code: u16,
        acknowledged: BatchSequence,
    ) {
        let waited = moment.mark.at.since(self.active.at);
        // A client that spent its timeout without a connection had no chance to ping.
        moment.is_at_rest &= !self.is_delayed || waited >= SHORTEST_TIMEOUT;
        let gave_up = matches!(outcome, Outcome::TimedOut | Outcome::Interrupted);
        let is_unannounced = gave_up && self.is_waiting() && !self.observed.is_waiting();
        self.ending = Some(Ending {
            evidence,
            moment,
            outcome,
            code,
            acknowledged,
            blocked: is_unannounced.then_some(self.active),
            waited,
        });
    }

    /// Records the result of a call, and returns the event if it ends a wait.
    pub(super) fn returned(&mut self, result: &CallResult, moment: Moment) -> Option<Event> {
        self.origin = match (&self.origin, &result.package) {
            (Origin::Unreported, Some(package)) => Origin::Package(package.clone()),
            (Origin::Package(earlier), Some(package)) if earlier == package => {
                Origin::Package(package.clone())
            }
            _ => Origin::Application,
        };
        self.given = self.given.max(result.count.unwrap_or(0));
        let given = BatchSequence(self.given);
        let is_reported = self.has_ended_by(Evidence::Report);
        match (result.has_failed, &mut self.ending) {
            // Calls after the first failure only say that the batch is closed, but may give its count.
            (true, Some(ending)) if is_reported => ending.acknowledged = given,
            (true, _) => {
                // A concurrent batch fails only now, whatever the program has started meanwhile.
                self.is_left_behind = false;
                self.error_kind = result.kind;
                let (outcome, code) = self.classify(result.kind, moment.mark.at);
                self.end(Evidence::Report, moment, outcome, code, given);
            }
            (false, _) if result.is_commit => {
                let count = result.count.or(self.final_count).unwrap_or(self.given);
                let acknowledged = BatchSequence(count);
                self.end(
                    Evidence::Report,
                    moment,
                    Outcome::Committed,
                    0,
                    acknowledged,
                );
            }
            (false, ending) => {
                // The application continues after a failed add.
                if is_reported
                    && ending
                        .as_ref()
                        .is_some_and(|it| it.outcome != Outcome::Committed)
                {
                    *ending = None;
                }
                self.adds += 1;
                self.added_after_failure |= self.flow_failure.is_some();
                self.added_after_end |= self.final_count.is_some();
                return self.observed.unblock();
            }
        }
        None
    }

    /// The outcome that an error conveys to the application. Without a kind, the traffic decides.
    fn classify(&self, kind: Option<ErrorKind>, now: Time) -> (Outcome, u16) {
        const UNKNOWN: u16 = ErrorCode::BatchUnknown.number();
        let is_timeout = match kind {
            Some(ErrorKind::Timeout) => true,
            None | Some(ErrorKind::InDoubt | ErrorKind::Other) => self.has_timed_out(now),
            Some(ErrorKind::NoResponders | ErrorKind::UnknownBatch | ErrorKind::Rejected) => false,
        };
        if is_timeout {
            return (Outcome::TimedOut, 0);
        }
        match (self.observed.failure(), kind) {
            (Some((Outcome::NoResponders, code)), Some(ErrorKind::Other))
            | (
                Some((Outcome::Refused, code @ UNKNOWN)),
                Some(ErrorKind::InDoubt | ErrorKind::Other),
            ) => (Outcome::ClientError, code),
            (Some(failure), _) => failure,
            (None, _) => match self.flow_failure {
                Some(code) if self.gap == GapMode::Ok && self.final_count.is_none() => {
                    (Outcome::EndedByServer, code)
                }
                _ => (Outcome::ClientError, 0),
            },
        }
    }

    /// Whether a call that fails now was waiting, and no reply prompted its error.
    fn has_timed_out(&self, now: Time) -> bool {
        let silence = now.since(self.active.at.max(self.alerted_at));
        // After a gap or flow error, a client waits for the PubAck with the final count.
        let is_ending = matches!(self.observed.failure(), Some((Outcome::EndedByServer, _)));
        (silence >= SHORTEST_TIMEOUT || self.is_delayed)
            && (self.is_waiting() || (is_ending && self.final_count.is_none()))
    }

    /// The count in the PubAck, if one has arrived.
    pub(super) const fn final_count(&self) -> Option<u64> {
        self.final_count
    }

    /// Whether the batch failed and the program did not recover, so that it may exit with an error. If the only
    /// evidence is that exit, a wait counts once it has lasted `ack_timeout`.
    pub(super) fn explains_failure(&self, ack_timeout: Time) -> bool {
        if self.is_left_behind {
            return false;
        }
        self.ending.is_some_and(|ending| match ending.outcome {
            Outcome::Abandoned | Outcome::Interrupted => false,
            // Its count may show that it was cut short.
            Outcome::Committed => self.failure().is_some(),
            Outcome::TimedOut => {
                ending.evidence > Evidence::Exit || ending.waited >= lower_bound(ack_timeout)
            }
            Outcome::ClientError => ending.evidence == Evidence::Report,
            Outcome::EndedByServer | Outcome::Refused | Outcome::NoResponders => true,
        })
    }

    /// Where the program should resume, if the batch failed or was cut short in gap mode fail.
    pub(super) fn failure(&self) -> Option<FailedBatch> {
        let (sent, acknowledged) = (self.observed.sent().0, self.observed.acknowledged().0);
        let outcome = self.ending?.outcome;
        let has_failed = match outcome {
            Outcome::Abandoned | Outcome::Interrupted => false,
            Outcome::Committed => acknowledged < sent,
            _ => true,
        };
        let known = match self.origin {
            // The client cannot have sent so much without processing the ack for this.
            Origin::Unreported => sent.saturating_sub(self.largest_window + 1),
            Origin::Package(_) | Origin::Application => self.given,
        };
        (has_failed && self.gap == GapMode::Fail).then_some(FailedBatch {
            number: self.number,
            acknowledged,
            known: known.min(acknowledged),
            is_committed: outcome == Outcome::Committed,
        })
    }

    /// A lower bound on the program's ack timeout, if it gave up on this batch.
    pub(super) fn ack_timeout(&self) -> Option<Time> {
        let ending = self.ending?;
        let gave_up =
            ending.outcome == Outcome::TimedOut && ending.evidence != Evidence::Disconnected;
        (gave_up && ending.waited >= SHORTEST_TIMEOUT).then(|| lower_bound(ending.waited))
    }

    /// Whether the outcome is one that a call returned, or one that the client cannot misreport.
    pub(super) fn is_outcome_known(&self) -> bool {
        self.ending.is_some_and(|ending| {
            ending.evidence == Evidence::Report
                || matches!(
                    ending.outcome,
                    Outcome::Committed | Outcome::Abandoned | Outcome::Interrupted
                )
        })
    }

    /// Whether the reported calls support a violation that a judge inferred from the order of frames. A client may
    /// buffer a message, which then leaves after a reply although its call returned before.
    pub(super) fn confirms(&self, violation: &str) -> bool {
        match violation {
            cause::PUBLISHED_AFTER_GAP => self.added_after_failure,
            cause::ADD_SUCCEEDED_AFTER_END => self.added_after_end,
            // Only the kind of an error shows what the client reported to the application.
            cause::STATUS_MISREAD => self.error_kind == Some(ErrorKind::Other),
            cause::UNKNOWN_BATCH_AFTER_COMMIT => matches!(
                self.error_kind,
                Some(ErrorKind::UnknownBatch | ErrorKind::Rejected)
            ),
            // This needs the client's number of outstanding acks.
            cause::STALE_ACK_APPLIED => false,
            _ => true,
        }
    }

    /// The events that end the batch, with their places in the log.
    pub(super) fn final_events(&self) -> Vec<(Mark, Event)> {
        let Some(ending) = self.ending else {
            return Vec::new();
        };
        let (batch, Moment { mark, is_at_rest }) = (self.number, ending.moment);
        let gave_up = matches!(ending.outcome, Outcome::TimedOut | Outcome::Interrupted);
        let ended = Event::BatchEnded {
            batch,
            outcome: ending.outcome,
            code: ending.code,
            acknowledged: ending.acknowledged,
        };
        let blocked = ending.blocked.map(|mark| (mark, Event::Blocked { batch }));
        let at_rest = (gave_up && is_at_rest).then_some((mark, Event::AtRest { batch }));
        blocked
            .into_iter()
            .chain(at_rest)
            .chain([(mark, ended)])
            .collect()
    }
}

/// Allows for a client that starts its timer before it flushes the message, and for acks that were still in flight.
const fn lower_bound(timeout: Time) -> Time {
    Time::from_nanos(timeout.as_nanos() / 10 * 9)
}
