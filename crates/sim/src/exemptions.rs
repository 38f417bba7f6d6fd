//! Tracks, for each batch, what makes its failure nobody's bug.

use std::collections::{BTreeMap, BTreeSet};

use super::Coverage;
use tidegate_core::machine::Time;
use tidegate_model::event::{BatchNumber, Event, Observer, Outcome, PublisherId};
use tidegate_model::nats::BatchSequence;
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_model::nats::header::Status;
use tidegate_observe::judge::{Findings, cause};
use tidegate_scenario::{Fault, FaultAction, FrameKind};

/// The errors with which an atomic client refuses a message that the server would reject.
const GUARD_ERRORS: [u16; 2] = [
    ErrorCode::AtomicHeader.number(),
    ErrorCode::AtomicTooLarge.number(),
];

/// The exemptions of one run.
pub(super) struct Exemptions<'a> {
    faults: &'a [Fault],
    /// The faults that have started, by index.
    started: Vec<u32>,
    leader_changed: bool,
    batches: BTreeMap<BatchNumber, History>,
    /// When a duplicated message reopened each of these batches.
    reopened: BTreeMap<BatchNumber, Time>,
    /// The batches that failed without an excuse.
    failed: Vec<(BatchNumber, Outcome)>,
}

struct History {
    publisher: PublisherId,
    is_atomic: bool,
    opened: bool,
    ended: bool,
    has_gap: bool,
    /// It met a fault, leader change, loss or error reply.
    disturbed: bool,
}

impl<'a> Exemptions<'a> {
    pub(super) const fn new(faults: &'a [Fault]) -> Self {
        Self {
            faults,
            started: Vec::new(),
            leader_changed: false,
            batches: BTreeMap::new(),
            reopened: BTreeMap::new(),
            failed: Vec::new(),
        }
    }

    /// Removes what was found in a batch after it was reopened: ADR-50 cannot tell a late copy of a
    /// first message from a new batch.
    pub(super) fn apply(self, findings: &mut Findings, coverage: &mut Coverage) {
        let violations = findings.violations.iter().filter_map(|found| found.batch);
        let explained: BTreeSet<_> = violations
            .chain(findings.stalls.iter().map(|stall| stall.batch))
            .collect();
        let failed = self.failed.iter();
        let mut unexplained = failed.filter(|(batch, _)| !explained.contains(batch));
        coverage.failed_without_fault =
            findings.violations_left_out == 0 && unexplained.clone().next().is_some();
        coverage.only_timed_out = unexplained.all(|(_, outcome)| *outcome == Outcome::TimedOut);
        let is_exempt = |batch, at| self.reopened.get(&batch).is_some_and(|since| at >= *since);
        findings.violations.retain(|found| {
            found.cause == cause::PING_OPENED_BATCH
                || !found.batch.is_some_and(|batch| is_exempt(batch, found.at))
        });
        findings
            .stalls
            .retain(|stall| !is_exempt(stall.batch, stall.at));
        coverage.reopened = !self.reopened.is_empty();
    }

    fn see_batch(&mut self, at: Time, number: BatchNumber, event: &Event) {
        let Some(batch) = self.batches.get_mut(&number) else {
            return;
        };
        let publisher = batch.publisher;
        let started = self.started.iter();
        let mut earlier = started
            .filter_map(|index| self.faults.get(*index as usize))
            .filter(|fault| affects(fault, publisher));
        match *event {
            // The server does not announce an atomic batch, so only its first stored message shows it.
            Event::Stored { .. } if !batch.is_atomic => {}
            Event::BatchOpened { .. } | Event::Stored { .. } => {
                if std::mem::replace(&mut batch.opened, true) && earlier.any(duplicates_messages) {
                    self.reopened.entry(number).or_insert(at);
                }
            }
            Event::GapSeen { .. } => batch.has_gap = true,
            Event::BatchEnded { outcome, code, .. } => {
                batch.ended = true;
                // An atomic client's guard stands in for the server's error, and jetstream-extra's 503 has no event.
                batch.disturbed |= batch.is_atomic
                    && (GUARD_ERRORS.contains(&code) || code == Status::NO_RESPONDERS.code);
                let has_failed = !matches!(
                    outcome,
                    Outcome::Committed | Outcome::Abandoned | Outcome::Interrupted
                );
                // An outage can delay or lose messages after it has ended.
                let is_aftermath = (outcome == Outcome::TimedOut || batch.has_gap)
                    && (self.leader_changed || earlier.next().is_some());
                if has_failed && !batch.disturbed && !is_aftermath {
                    self.failed.push((number, outcome));
                }
            }
            _ => batch.disturbed = true,
        }
    }

    fn disturb(&mut self, fault: Option<&Fault>) {
        for batch in self.batches.values_mut().filter(|batch| !batch.ended) {
            batch.disturbed |= fault.is_none_or(|fault| affects(fault, batch.publisher));
        }
    }
}

impl Observer for Exemptions<'_> {
    #[inline]
    fn see(&mut self, at: Time, event: &Event) {
        match *event {
            Event::BatchStarted {
                publisher, batch, ..
            } => {
                let history = History {
                    publisher,
                    is_atomic: event.starts_atomic_batch(),
                    opened: false,
                    ended: false,
                    has_gap: false,
                    disturbed: false,
                };
                self.batches.insert(batch, history);
            }
            Event::Fault { fault, .. } => {
                if !self.started.contains(&fault) {
                    self.started.push(fault);
                }
                self.disturb(self.faults.get(fault as usize));
            }
            Event::LeaderChanged { .. } => {
                self.leader_changed = true;
                self.disturb(None);
            }
            Event::BatchOpened { batch, .. }
            | Event::Stored {
                batch,
                sequence: BatchSequence(1),
                ..
            }
            | Event::GapSeen { batch, .. }
            | Event::BatchEnded { batch, .. }
            | Event::BatchForgotten { batch, idle: true }
            | Event::Dropped { batch, .. }
            | Event::Rejected { batch, .. }
            | Event::ErrorSeen { batch, .. }
            | Event::RefusalSent { batch, .. }
            | Event::RefusalSeen { batch, .. } => self.see_batch(at, batch, event),
            _ => {}
        }
    }
}

/// A server fault affects everyone; its `publisher` only selects the events of its trigger.
fn affects(fault: &Fault, publisher: PublisherId) -> bool {
    let selects = fault.frame.is_some() || fault.action.is_of_links();
    !selects || fault.publisher.is_none_or(|only| only == publisher.0)
}

fn duplicates_messages(fault: &Fault) -> bool {
    fault.action == FaultAction::Duplicate && fault.frame == Some(FrameKind::Message)
}
