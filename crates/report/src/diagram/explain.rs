//! Builds the sequence diagram of a stall or violation from the events of its batch.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use crate::text::duration;
use crate::{Stall, Violation, labels};
use tidegate_core::diagram::Diagram;
use tidegate_core::machine::Time;
use tidegate_model::event::{DropCause, Event, Observer};
use tidegate_model::nats::{BatchSequence, Operation};
use tidegate_model::raft::RaftEvent;
use tidegate_observe::judge::cause;
use tidegate_scenario::{Config, Fault, FaultAction};

/// The number of rows in a finished diagram.
const ROWS: usize = 32;
/// The number of recent rows that a later event can still mark as lost.
const PENDING: usize = 4_096;
/// The publisher's column. The servers follow.
const PUBLISHER: usize = 0;

/// An observer that draws the first finding of a run, in constant memory.
///
/// Arrows are drawn at the time of sending, between the publisher and the latest stream leader.
pub struct Explainer<'s> {
    faults: Cow<'s, [Fault]>,
    publisher: Option<u32>,
    batch: Option<u32>,
    until: Time,
    verdict: &'static str,
    cause: String,
    diagram: Diagram,
    pending: Vec<Row>,
    /// The column of the latest leader.
    leader: usize,
    window: WindowState,
    /// The highest sequence that the stream has stored or discarded.
    processed: BatchSequence,
    unseen_acks: BTreeSet<BatchSequence>,
    /// The column in which each fault was drawn.
    fault_columns: BTreeMap<u32, usize>,
    /// Whether the client reports its pings. Otherwise they are drawn when they arrive.
    reports_pings: bool,
    /// The server's replies to an atomic batch have no events, so they are drawn when they arrive.
    is_atomic: bool,
    has_commit: bool,
}

/// The send window, as the publisher knows it.
#[derive(Default)]
struct WindowState {
    sent: BatchSequence,
    acked: BatchSequence,
    flow: u16,
    blocked_since: Time,
}

#[derive(Clone)]
struct Row {
    at: Time,
    /// The participant of a note, or the server at the other end of an arrow.
    column: usize,
    kind: Kind,
    /// The batch sequences that the row covers.
    first: u64,
    last: u64,
    lost: Option<DropCause>,
}

#[derive(Clone, PartialEq)]
enum Kind {
    Request(Operation),
    FlowErrors(u16),
    /// What the stream did with messages.
    Processed(&'static str),
    Reply(String),
    Note(String),
    Alert(String),
}

impl Kind {
    /// Whether consecutive sequences share one row.
    const fn is_range(&self) -> bool {
        matches!(
            self,
            Self::Request(Operation::Append) | Self::FlowErrors(_) | Self::Processed(_)
        )
    }
}

impl<'s> Explainer<'s> {
    /// Explains the first violation, or else the first stall, preferring the causes that the scenario
    /// expects and stalls that are not outages. Returns `None` if there is no finding.
    pub fn of(config: &'s Config, violations: &[Violation], stalls: &[Stall]) -> Option<Self> {
        let faults = Cow::Borrowed(config.faults.as_slice());
        Self::with_faults(
            faults,
            config.stream.replicas,
            &config.expect.causes,
            violations,
            stalls,
        )
    }

    pub(crate) fn with_faults(
        faults: Cow<'s, [Fault]>,
        replicas: u8,
        expected_causes: &[String],
        violations: &[Violation],
        stalls: &[Stall],
    ) -> Option<Self> {
        let is_other = |cause| !expected_causes.contains(cause);
        let (publisher, batch, at_ns, verdict, cause, text) =
            match violations.iter().min_by_key(|found| is_other(&found.cause)) {
                Some(found) => (
                    found.publisher,
                    found.batch,
                    found.at_ns,
                    "violation",
                    &found.cause,
                    &found.message,
                ),
                None => {
                    let found = stalls
                        .iter()
                        .min_by_key(|found| (is_other(&found.cause), found.outage))?;
                    (
                        Some(found.publisher),
                        Some(found.batch),
                        found.at_ns,
                        "stall",
                        &found.cause,
                        &found.explanation,
                    )
                }
            };
        let mut diagram = Diagram::new(sentence(text));
        diagram.participant(publisher.map_or_else(
            || "publishers".to_owned(),
            |index| format!("publisher {index}"),
        ));
        for server in 0..replicas {
            diagram.participant(format!("server {server}"));
        }
        Some(Self {
            faults,
            publisher,
            batch,
            until: Time::from_nanos(at_ns),
            verdict,
            cause: cause.clone(),
            processed: BatchSequence(0),
            unseen_acks: BTreeSet::new(),
            diagram,
            pending: Vec::new(),
            leader: PUBLISHER + 1,
            window: WindowState::default(),
            fault_columns: BTreeMap::new(),
            reports_pings: false,
            is_atomic: false,
            has_commit: false,
        })
    }

    /// The time of the finding. Later events are ignored.
    pub const fn until(&self) -> Time {
        self.until
    }

    /// Returns the diagram, which ends with the finding.
    pub fn finish(mut self) -> Diagram {
        self.infer_losses();
        self.draw(self.pending.len());
        self.diagram.alert(
            self.until,
            PUBLISHER,
            format!("{}: {}", self.verdict, self.cause),
        );
        self.diagram.truncate(ROWS);
        self.diagram
    }

    /// Marks the frames that the diagnosis found missing. Bytes lost with a socket have no event.
    fn infer_losses(&mut self) {
        match self.cause.as_str() {
            cause::FLOW_ACK_LOST_NO_PING | cause::FIRST_ACK_LOST_NO_PING => {
                for sequence in std::mem::take(&mut self.unseen_acks) {
                    self.lose(None, sequence, DropCause::Cut);
                }
            }
            cause::MESSAGES_LOST_NO_PING
                if self
                    .fault_columns
                    .keys()
                    .any(|&fault| self.faults[fault as usize].action == FaultAction::Cut) =>
            {
                for previous in self.processed.0..self.window.sent.0 {
                    self.lose(
                        Some(Operation::Append),
                        BatchSequence(previous).next(),
                        DropCause::Cut,
                    );
                }
            }
            _ => {}
        }
    }

    /// Draws the events that mean something else in an atomic batch, and returns whether this is one.
    fn see_atomic(&mut self, at: Time, event: &Event) -> bool {
        let (text, lost) = match *event {
            Event::BatchStarted { batch, .. } => {
                self.note(at, PUBLISHER, format!("atomic batch {}", batch.0));
                return true;
            }
            Event::Published { operation, .. } => {
                self.has_commit |= matches!(operation, Operation::Commit | Operation::CommitEob);
                return false;
            }
            Event::Blocked { .. } => {
                self.window.blocked_since = at;
                self.note(at, PUBLISHER, "waits for an ack".to_owned());
                return true;
            }
            Event::PubAckSeen { count, .. } => (format!("PubAck, count {count}"), None),
            Event::RefusalSeen { code, .. } => (format!("error {code}"), None),
            Event::Dropped {
                operation: None,
                cause,
                sequence,
                ..
            } => {
                if self.has_commit {
                    ("reply to the commit".to_owned(), Some(cause))
                } else {
                    (format!("reply to message {sequence}"), Some(cause))
                }
            }
            _ => return false,
        };
        self.push(at, self.leader, Kind::Reply(text), 0);
        if let Some(cause) = lost {
            self.lose(None, BatchSequence(0), cause);
        }
        true
    }

    fn see_batch(&mut self, at: Time, event: &Event) {
        self.is_atomic |= event.starts_atomic_batch();
        if self.is_atomic && self.see_atomic(at, event) {
            return;
        }
        let window = &mut self.window;
        match *event {
            Event::BatchStarted {
                batch, flow, gap, ..
            } => {
                window.flow = flow;
                self.note(
                    at,
                    PUBLISHER,
                    format!("batch {}, gap mode {}", batch.0, gap.as_str()),
                );
            }
            Event::Published {
                operation,
                sequence,
                ..
            } => {
                window.sent = window.sent.max(sequence);
                self.reports_pings |= operation == Operation::Ping;
                self.add(at, Kind::Request(operation), sequence);
            }
            Event::ControlReceived {
                operation: Operation::Ping,
                sequence,
                ..
            } if !self.reports_pings => self.add(at, Kind::Request(Operation::Ping), sequence),
            Event::AckSeen { flow, sequence, .. } if sequence >= window.acked => {
                window.acked = sequence;
                self.unseen_acks.retain(|unseen| *unseen > sequence);
                window.flow = if flow == 0 { window.flow } else { flow };
            }
            Event::Blocked { .. } => {
                window.blocked_since = at;
                let text = format!(
                    "window full: sent {}, acked {}, flow {}",
                    window.sent, window.acked, window.flow
                );
                self.note(at, PUBLISHER, text);
            }
            Event::Unblocked { .. } => {
                let waited = duration(at.since(window.blocked_since).as_nanos());
                self.note(at, PUBLISHER, format!("unblocked after {waited}"));
            }
            Event::BatchEnded {
                outcome,
                code,
                acknowledged,
                ..
            } => {
                let ending = labels::ending(outcome, code);
                self.note(
                    at,
                    PUBLISHER,
                    format!("batch ends: {ending}; acked {acknowledged}"),
                );
            }
            Event::BatchForgotten { idle, .. } => {
                let text = if idle {
                    "batch expires"
                } else {
                    "batch removed"
                };
                self.note(at, self.leader, text.to_owned());
            }
            Event::Stored { sequence, .. } => self.add(at, Kind::Processed("stores"), sequence),
            Event::Deduplicated { sequence, .. } => {
                self.add(at, Kind::Processed("deduplicates"), sequence);
            }
            Event::Rejected { sequence, .. } => self.add(at, Kind::Processed("rejects"), sequence),
            Event::ErrorSent { code, sequence, .. } => {
                self.add(at, Kind::FlowErrors(code), sequence);
            }
            Event::Dropped {
                cause,
                operation,
                sequence,
                ..
            } => {
                if !self.lose(operation, sequence, cause)
                    && let Some(unreported) = operation
                {
                    self.push(at, self.leader, Kind::Request(unreported), sequence.0);
                    self.lose(operation, sequence, cause);
                }
            }
            _ => {
                if let Event::AckSent { sequence, .. } = *event {
                    self.unseen_acks.insert(sequence);
                }
                if let Some((text, sequence)) = labels::reply(event) {
                    self.add(at, Kind::Reply(text), sequence);
                }
            }
        }
    }

    fn see_environment(&mut self, at: Time, event: &Event) {
        let (column, text) = match *event {
            Event::Fault { fault, server } if self.is_affected_by(fault) => {
                let column = server.map_or(PUBLISHER, |server| self.server(server));
                self.fault_columns.insert(fault, column);
                (column, labels::fault(&self.faults, fault))
            }
            Event::Healed { fault } if self.fault_columns.contains_key(&fault) => (
                self.fault_columns[&fault],
                labels::fault(&self.faults, fault) + " ends",
            ),
            // The first election precedes the run and is not a leader change.
            Event::Raft {
                replica,
                event: RaftEvent::Led { .. },
            } => {
                self.leader = self.server(replica);
                return;
            }
            // A finding without a batch concerns the replicas.
            Event::Raft { replica, event } if self.batch.is_none() => {
                let column = self.server(replica);
                return self.note(at, column, format!("{event:?}"));
            }
            Event::LeaderChanged {
                leader: Some(leader),
            } => {
                self.leader = self.server(leader);
                (self.leader, "becomes leader".to_owned())
            }
            Event::LeaderChanged { leader: None } => (self.leader, "loses leadership".to_owned()),
            Event::StreamRewound { lost, .. } => {
                (self.leader, format!("loses {lost} unsynced messages"))
            }
            Event::SlowConsumer { client, .. } if client.map(|id| id.0) == self.publisher => {
                (PUBLISHER, "disconnected as a slow consumer".to_owned())
            }
            _ => return,
        };
        self.push(at, column, Kind::Alert(text), 0);
    }

    /// Whether to draw a fault. A dropped frame is drawn as a lost arrow instead.
    fn is_affected_by(&self, fault: u32) -> bool {
        self.faults.get(fault as usize).is_some_and(|fault| {
            let is_per_publisher = fault.frame.is_some() || fault.action.is_of_links();
            let is_elsewhere =
                is_per_publisher && fault.publisher.is_some() && fault.publisher != self.publisher;
            (fault.action != FaultAction::Drop || fault.refused) && !is_elsewhere
        })
    }

    fn server(&mut self, server: u8) -> usize {
        self.diagram.participant(format!("server {server}"))
    }

    fn note(&mut self, at: Time, column: usize, text: String) {
        self.push(at, column, Kind::Note(text), 0);
    }

    /// Adds a row for one sequence, or extends a recent range.
    fn add(&mut self, at: Time, kind: Kind, BatchSequence(sequence): BatchSequence) {
        if matches!(kind, Kind::Processed(_)) {
            self.processed = BatchSequence(sequence);
        }
        // An effect must not move above the request that caused it.
        let is_cause = |row: &Row| row.kind != kind && matches!(row.kind, Kind::Request(_));
        let recent = self.pending.iter_mut().rev().take(3);
        let same = recent
            .take_while(|row| row.kind.is_range() && !is_cause(row))
            .find(|row| row.kind == kind);
        match same {
            Some(row) if row.lost.is_none() && row.last.checked_add(1) == Some(sequence) => {
                row.last = sequence;
            }
            _ => self.push(at, self.leader, kind, sequence),
        }
    }

    fn push(&mut self, at: Time, column: usize, kind: Kind, sequence: u64) {
        // Repeats, such as the replies to a window of messages for an unknown batch, are drawn once.
        let is_repeat = |row: &Row| {
            row.kind == kind && row.column == column && row.last == sequence && row.lost.is_none()
        };
        if matches!(kind, Kind::Reply(_) | Kind::Alert(_))
            && self.pending.last().is_some_and(is_repeat)
        {
            return;
        }
        if self.pending.len() >= 2 * PENDING {
            self.draw(PENDING);
            self.diagram.truncate(4 * ROWS);
        }
        self.pending.push(Row {
            at,
            column,
            kind,
            first: sequence,
            last: sequence,
            lost: None,
        });
    }

    /// Marks a frame as lost, splitting the range that contains it. Returns whether it was found.
    fn lose(
        &mut self,
        operation: Option<Operation>,
        BatchSequence(sequence): BatchSequence,
        cause: DropCause,
    ) -> bool {
        let found = self.pending.iter().rposition(|row| {
            let is_frame = match operation {
                Some(operation) => row.kind == Kind::Request(operation),
                None => matches!(row.kind, Kind::Reply(_) | Kind::FlowErrors(_)),
            };
            is_frame && row.lost.is_none() && (row.first..=row.last).contains(&sequence)
        });
        let Some(index) = found else {
            return false;
        };
        let row = self.pending[index].clone();
        let part = |first, last, lost| Row {
            first,
            last,
            lost,
            ..row.clone()
        };
        let before = (row.first < sequence).then(|| part(row.first, sequence - 1, None));
        let after = (sequence < row.last).then(|| part(sequence + 1, row.last, None));
        let lost = match self.pending[..index].last_mut() {
            Some(previous)
                if previous.kind == row.kind
                    && previous.lost == Some(cause)
                    && previous.last.checked_add(1) == Some(sequence) =>
            {
                previous.last = sequence;
                None
            }
            _ => Some(part(sequence, sequence, Some(cause))),
        };
        self.pending
            .splice(index..=index, [before, lost, after].into_iter().flatten());
        true
    }

    /// Moves the oldest `rows` into the diagram.
    fn draw(&mut self, rows: usize) {
        let diagram = &mut self.diagram;
        for Row {
            at,
            column,
            kind,
            first,
            last,
            lost,
        } in self.pending.drain(..rows)
        {
            let range = labels::range(first, last);
            let mut arrow = |from, to, text: String| match lost {
                Some(cause) => diagram.lost(
                    at,
                    from,
                    to,
                    format!("{text} (lost: {})", labels::loss(cause)),
                ),
                None => diagram.message(at, from, to, text),
            };
            match kind {
                Kind::Request(operation) => arrow(
                    PUBLISHER,
                    column,
                    format!("{} {range}", labels::operation(operation)),
                ),
                Kind::FlowErrors(code) => {
                    arrow(column, PUBLISHER, format!("error {code} for {range}"));
                }
                Kind::Reply(text) => arrow(column, PUBLISHER, text),
                Kind::Processed(verb) => diagram.note(at, column, format!("{verb} {range}")),
                Kind::Note(text) => diagram.note(at, column, text),
                Kind::Alert(text) => diagram.alert(at, column, text),
            }
        }
    }
}

impl Observer for Explainer<'_> {
    fn see(&mut self, at: Time, event: &Event) {
        match event.batch() {
            _ if at > self.until => {}
            None => self.see_environment(at, event),
            Some(batch) if Some(batch.0) == self.batch => self.see_batch(at, event),
            Some(_) => {}
        }
    }
}

fn sentence(phrase: &str) -> String {
    let mut rest = phrase.chars();
    let first = rest.next().into_iter().flat_map(char::to_uppercase);
    first.chain(rest).chain(['.']).collect()
}
