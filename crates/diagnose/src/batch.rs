//! The history of one batch as its server saw it, in constant memory.

use std::collections::{BTreeMap, VecDeque};

use tidegate_core::machine::Time;
use tidegate_driver::client::ObservedBatch;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, Outcome};
use tidegate_model::nats::ack::{FlowAck, Gap};
use tidegate_model::nats::{BatchSequence, GapMode, Operation};

use crate::client::PingBehaviour;
use crate::timeline::{Row, Timeline};

/// The silence from which a wait is reported.
const LONG_WAIT: Time = Time::from_secs(1);
/// More than the outstanding acks of any client.
const RECENT_ACKS: usize = 6;
const MAX_WAITS: usize = 8;
const MAX_FLOW_CHANGES: usize = 16;
const MAX_ERROR_CODES: usize = 8;

/// Consecutive batch sequences, inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) from: u64,
    pub(crate) to: u64,
}

impl Run {
    pub(crate) const fn len(self) -> u64 {
        self.to - self.from + 1
    }
}

impl std::fmt::Display for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.len() {
            1 => write!(f, "message {}", self.from),
            _ => write!(f, "messages {} to {}", self.from, self.to),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Ack {
    pub(crate) sequence: u64,
    pub(crate) flow: u16,
    pub(crate) at: Option<Time>,
}

impl Ack {
    /// The message that triggers the next ack.
    pub(crate) fn due(self) -> u64 {
        self.sequence + u64::from(self.flow)
    }

    /// The number of outstanding acks with which a client that holds this ack stops at `sent`, if any.
    pub(crate) fn fills_window(self, sent: u64) -> Option<u64> {
        let ahead = sent.checked_sub(self.sequence).filter(|ahead| *ahead > 0)?;
        let flow = u64::from(self.flow);
        ahead.is_multiple_of(flow).then_some(ahead / flow)
    }
}

/// What has happened since the last message or end-of-batch marker.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Silence {
    pub(crate) since: Option<Time>,
    pub(crate) pings: u64,
    pub(crate) first_ping: Option<Time>,
    pub(crate) last_ping: Option<Time>,
    pub(crate) ping_sequence: u64,
    /// Acks that repeat an earlier one.
    pub(crate) repeated_acks: u64,
    pub(crate) pings_after_leaving: u64,
    pub(crate) reconnected: bool,
}

/// A long silence that ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wait {
    /// The last message before it.
    pub(crate) after: u64,
    pub(crate) from: Time,
    pub(crate) until: Time,
    pub(crate) silence: Silence,
    /// The client cannot have been waiting for the server.
    pub(crate) had_room: bool,
}

impl Wait {
    pub(crate) const fn length(&self) -> Time {
        self.until.since(self.from)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PubAck {
    pub(crate) count: Option<u64>,
    pub(crate) at: Option<Time>,
    /// It was sent to the reply subject of the commit.
    pub(crate) answers_commit: bool,
    /// The pings that had arrived before it.
    pub(crate) pings_before: u64,
}

/// The end of the client's subscription to the batch's replies.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Departure {
    pub(crate) at: Option<Time>,
    /// The client unsubscribed. Otherwise its connection closed, and it may have moved to another server.
    pub(crate) is_explicit: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Batch {
    observed: ObservedBatch,
    pub(crate) requested_flow: u16,
    pub(crate) gap_mode: GapMode,
    pub(crate) started_at: Option<Time>,
    pub(crate) last_at: Option<Time>,

    pub(crate) has_start: bool,
    pub(crate) messages: u64,
    pub(crate) bytes: Option<u64>,
    pub(crate) pings: u64,
    /// The time between messages, without long waits.
    pub(crate) busy: Time,
    pub(crate) commit: Option<Operation>,
    /// The latest sequences that did not arrive, and whether the client reconnected meanwhile.
    pub(crate) missing: Option<(Run, bool)>,
    pub(crate) outstanding_at_least: u64,
    pub(crate) ping_behaviour: PingBehaviour,
    pub(crate) silence: Silence,
    pub(crate) waits: Vec<Wait>,
    pub(crate) reconnects: u64,
    pub(crate) departure: Option<Departure>,

    pub(crate) replies: u64,
    pub(crate) unreadable_replies: u64,
    /// The latest distinct acks, oldest first.
    pub(crate) acks: VecDeque<Ack>,
    /// The acks that changed the flow. Once the list is full, its last entry is replaced.
    pub(crate) flows: Vec<Ack>,
    pub(crate) gaps: u64,
    pub(crate) last_gap: Option<Gap>,
    /// The latest run of rejected messages, with its error code.
    pub(crate) rejected: Option<(Run, u16)>,
    pub(crate) errors: BTreeMap<u16, u64>,
    pub(crate) pub_ack: Option<PubAck>,
    pub(crate) timeline: Timeline,
}

impl Batch {
    pub(crate) fn new(requested_flow: u16, gap_mode: GapMode, at: Option<Time>) -> Self {
        Self {
            observed: ObservedBatch::new(BatchNumber(0), gap_mode, 1),
            requested_flow,
            gap_mode,
            started_at: at,
            last_at: at,
            has_start: false,
            messages: 0,
            bytes: None,
            pings: 0,
            busy: Time::ZERO,
            commit: None,
            missing: None,
            outstanding_at_least: 1,
            ping_behaviour: PingBehaviour::default(),
            silence: Silence::default(),
            waits: Vec::new(),
            reconnects: 0,
            departure: None,
            replies: 0,
            unreadable_replies: 0,
            acks: VecDeque::new(),
            flows: Vec::new(),
            gaps: 0,
            last_gap: None,
            rejected: None,
            errors: BTreeMap::new(),
            pub_ack: None,
            timeline: Timeline::default(),
        }
    }

    /// The highest sequence of a message that reached the server.
    pub(crate) const fn sent(&self) -> u64 {
        self.observed.sent().0
    }

    pub(crate) fn last_ack(&self) -> Option<Ack> {
        self.acks.back().copied()
    }

    /// The failure that the server reported and no later progress disproved, with its error code.
    pub(crate) fn failure(&self) -> Option<(Outcome, u16)> {
        // On a replicated stream, acks for earlier messages can follow the report that ended the batch.
        let acked = self.observed.acknowledged();
        let is_reported =
            self.rejected.is_some() || self.last_gap.is_some_and(|gap| acked < gap.expected);
        if self.gap_mode == GapMode::Fail && is_reported {
            Some((
                Outcome::EndedByServer,
                self.rejected.map_or(0, |(_, code)| code),
            ))
        } else {
            self.observed.failure()
        }
    }

    /// Whether a PubAck answered the commit, and gap mode fail lost nothing.
    pub(crate) fn is_committed(&self) -> bool {
        self.pub_ack.is_some_and(|pub_ack| {
            let is_complete = match pub_ack.count {
                Some(count) => {
                    count >= self.sent() && (self.messages > 0 || self.rejected.is_none())
                }
                None => self.rejected.is_none() && self.last_gap.is_none(),
            };
            (self.commit.is_some() || pub_ack.answers_commit)
                && (is_complete || self.gap_mode == GapMode::Ok)
        })
    }

    /// Whether the server has received a frame that calls for an ack or the PubAck, and has not sent it.
    pub(crate) fn is_owed_reply(&self) -> bool {
        self.pub_ack.is_none()
            && (self.commit.is_some() || self.last_ack().is_none_or(|ack| self.sent() >= ack.due()))
    }

    /// Whether the server or the client has finished with the batch.
    pub(crate) fn is_over(&self) -> bool {
        self.pub_ack.is_some() || self.departure.is_some() || self.failure().is_some()
    }

    /// Whether a ping that counted the end-of-batch marker caused the last gap report.
    pub(crate) fn has_gap_at_marker(&self) -> bool {
        let marker = self.sent() + 1;
        self.commit == Some(Operation::CommitEob)
            && self.silence.ping_sequence == marker
            && self
                .last_gap
                .is_some_and(|gap| (gap.expected.0, gap.received.0) == (marker, marker + 1))
    }

    pub(crate) fn request(
        &mut self,
        at: Option<Time>,
        operation: Operation,
        sequence: u64,
        bytes: Option<u64>,
    ) {
        self.record(at, Row::Request(operation, sequence));
        let sent = self.sent();
        if operation == Operation::Ping {
            // A capture that starts during a wait shows only pings.
            if sent == 0 {
                self.observed
                    .send(Operation::Append, BatchSequence(sequence), 0, Time::ZERO);
            }
            return self.ping(at, sequence);
        }
        if sent > 0 && sequence > sent + 1 {
            let run = Run {
                from: sent + 1,
                to: sequence - 1,
            };
            self.missing = Some((run, self.silence.reconnected));
        }
        if let (Some(from), Some(until)) = (self.silence.since, at)
            && !self.note_wait(from, until)
        {
            self.busy += until.since(from);
        }
        self.silence = Silence {
            since: at,
            ..Silence::default()
        };
        self.observed
            .send(operation, BatchSequence(sequence), 0, Time::ZERO);
        self.has_start |= sequence == 1;
        if matches!(operation, Operation::Commit | Operation::CommitEob) {
            self.commit = Some(operation);
        }
        if operation.stores() {
            self.messages += 1;
            self.bytes = bytes.map(|bytes| bytes.saturating_add(self.bytes.unwrap_or(0)));
        }
        // Commits are not gated, and the client may still hold an older ack with a larger flow.
        if let (Operation::Append, Some(ack)) = (operation, self.last_ack()) {
            let flow = self.acks.iter().fold(1, |flow, ack| ack.flow.max(flow));
            let windows = sequence.saturating_sub(ack.sequence).div_ceil(flow.into());
            self.outstanding_at_least = self.outstanding_at_least.max(windows);
        }
    }

    fn ping(&mut self, at: Option<Time>, sequence: u64) {
        self.pings += 1;
        let silence = &mut self.silence;
        silence.pings += 1;
        silence.first_ping = silence.first_ping.or(at);
        (silence.last_ping, silence.ping_sequence) = (at, sequence);
        silence.pings_after_leaving +=
            u64::from(self.departure.is_some_and(|left| left.is_explicit));
        match self.commit {
            Some(Operation::CommitEob) => {
                self.ping_behaviour.pings_in_commit = true;
                self.ping_behaviour.counts_marker = Some(sequence > self.sent());
            }
            Some(_) => self.ping_behaviour.pings_in_commit = true,
            None if self.has_start && sequence == 1 && self.acks.is_empty() => {
                self.ping_behaviour.pings_first = true;
            }
            None => {
                self.ping_behaviour.pings_in_window = true;
                let stops_at = |sent| self.acks.iter().any(|ack| ack.fills_window(sent).is_some());
                let (is_full, is_short) = (stops_at(sequence), stops_at(sequence + 1));
                // After a lost frame or a change of flow, the arithmetic could match by chance.
                if is_full != is_short
                    && sequence == self.sent()
                    && self.flows.len() == 1
                    && self.gaps == 0
                {
                    self.ping_behaviour.stops_short = Some(is_short);
                }
            }
        }
    }

    /// Returns whether the wait was long.
    fn note_wait(&mut self, from: Time, until: Time) -> bool {
        if until.since(from) < LONG_WAIT {
            return false;
        }
        let after = self.sent();
        let may_be_full = |ack: &Ack| after >= ack.due() || after + 1 == ack.due();
        let is_on_boundary = self
            .acks
            .iter()
            .any(|ack| ack.fills_window(after).is_some());
        let was_behind = self
            .acks
            .iter()
            .rfind(|ack| ack.at <= Some(from))
            .is_none_or(may_be_full);
        self.waits.push(Wait {
            after,
            from,
            until,
            silence: self.silence,
            had_room: self.commit.is_none() && after > 1 && !was_behind && !is_on_boundary,
        });
        if self.waits.len() > MAX_WAITS {
            // The latest wait may explain how the batch ends.
            let shortest = (0..MAX_WAITS).min_by_key(|index| self.waits[*index].length());
            self.waits.remove(shortest.unwrap_or(0));
        }
        true
    }

    /// Records a reply to the reply subject of `operation`. `frame` is missing if its payload is.
    pub(crate) fn reply(
        &mut self,
        at: Option<Time>,
        operation: Operation,
        frame: Option<ControlFrame>,
    ) {
        self.replies += 1;
        let Some(frame) = frame else {
            self.unreadable_replies += 1;
            return self.record(at, Row::Unreadable);
        };
        let mut row = Row::Reply(frame);
        match frame {
            ControlFrame::Ack(ack) if !self.ack(at, ack) => row = Row::RepeatedAck(ack),
            ControlFrame::Ack(_) => {}
            // What follows the PubAck only says that the batch is over.
            _ if self.pub_ack.is_some() => return self.record(at, row),
            ControlFrame::Gap(gap) => (self.gaps, self.last_gap) = (self.gaps + 1, Some(gap)),
            ControlFrame::Error { sequence, code } => {
                let earlier = self.rejected.filter(|(run, _)| run.to + 1 == sequence.0);
                let from = earlier.map_or(sequence.0, |(run, _)| run.from);
                self.rejected = Some((
                    Run {
                        from,
                        to: sequence.0,
                    },
                    code,
                ));
                self.count_error(code);
            }
            ControlFrame::PubAck(ack) => {
                if let (Some(from), Some(until), Some(_)) = (self.silence.since, at, self.commit) {
                    self.note_wait(from, until);
                }
                self.pub_ack = Some(PubAck {
                    count: ack.count.map(|count| count.0),
                    at,
                    answers_commit: matches!(operation, Operation::Commit | Operation::CommitEob),
                    pings_before: self.silence.pings,
                });
            }
            ControlFrame::Refused(code) | ControlFrame::Status(code) => self.count_error(code),
        }
        self.observed.receive(frame);
        self.record(at, row);
    }

    /// Returns whether the ack is news.
    fn ack(&mut self, at: Option<Time>, ack: FlowAck) -> bool {
        let ack = Ack {
            sequence: ack.sequence.0,
            flow: ack.messages,
            at,
        };
        let last = self.last_ack();
        if last.is_some_and(|last| {
            ack.sequence < last.sequence || (ack.sequence, ack.flow) == (last.sequence, last.flow)
        }) {
            self.silence.repeated_acks += 1;
            return false;
        }
        if last.is_none_or(|last| last.flow != ack.flow) {
            self.flows.truncate(MAX_FLOW_CHANGES - 1);
            self.flows.push(ack);
        }
        if self.acks.len() == RECENT_ACKS {
            self.acks.pop_front();
        }
        self.acks.push_back(ack);
        true
    }

    fn count_error(&mut self, code: u16) {
        if self.errors.len() < MAX_ERROR_CODES || self.errors.contains_key(&code) {
            *self.errors.entry(code).or_default() += 1;
        }
    }

    pub(crate) fn reconnect(&mut self, at: Option<Time>) {
        self.reconnects += 1;
        self.silence.reconnected = true;
        self.departure = None;
        self.record(at, Row::Reconnected);
    }

    pub(crate) fn leave(&mut self, departure: Departure) {
        if self.departure.is_none() {
            self.departure = Some(departure);
            self.record(
                departure.at,
                Row::Left {
                    is_explicit: departure.is_explicit,
                },
            );
        }
    }

    fn record(&mut self, at: Option<Time>, row: Row) {
        self.last_at = self.last_at.max(at);
        self.timeline.push(at, row);
    }
}
