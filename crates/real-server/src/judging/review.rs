//! Corrects the judges' findings with what events cannot express: failed processes, unread streams, and replies that a
//! leader owed.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::{Exit, FrameKey, MEMORY_LIMIT, SPIN_SECONDS};
use tidegate_core::machine::Time;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, Event};
use tidegate_model::nats::{BatchSequence, Operation};
use tidegate_observe::judge::{
    AcksComeAsOftenAsPromised, AcksCoverWhatTheyClaim, Findings, Judge as _, Judges,
    NothingStoredTwice, PubAckAgreesWithTheStream, Stall, Violation, cause,
};
use tidegate_sim::backend::Mark;

/// How long after a frame a leader must have stayed in office to owe a reply, besides a round trip for replication.
const GRACE: Time = Time::from_millis(500);
/// The findings that rest on what a stream holds.
const OF_CONTENTS: [&str; 8] = [
    AcksCoverWhatTheyClaim::NAME,
    AcksComeAsOftenAsPromised::NAME,
    NothingStoredTwice::NAME,
    PubAckAgreesWithTheStream::NAME,
    cause::SUCCESS_WITH_MISSING_MESSAGES,
    cause::PARTIAL_BATCH_STORED,
    cause::SUCCESS_FOR_UNSTORED_BATCH,
    cause::FAILURE_FOR_STORED_BATCH,
];

/// A reply that a leader may owe to a frame that it received.
#[derive(Clone, Copy, Debug)]
struct Debt {
    cause: &'static str,
    at: Time,
    /// The reply is owed only if the batch was stored up to here.
    once_stored: Option<BatchSequence>,
}

/// The replies that the first stream's leaders may owe.
///
/// The judges excuse most stalls of a batch that has met a fault. But a leader that stays in office must still answer
/// what reaches it, so a stall in which it did not is a bug.
#[derive(Default)]
pub(super) struct Obligations {
    debts: BTreeMap<BatchNumber, Vec<Debt>>,
    /// The last message of each batch that the present leader has accepted since the last fault.
    accepted: BTreeMap<BatchNumber, BatchSequence>,
    /// The highest sequence of each batch that has reached that leader since then, in a message or a ping.
    reached: BTreeMap<BatchNumber, BatchSequence>,
    /// When a leader first reported a gap of each batch that was none, or kept quiet about one, and which.
    wrong_gaps: BTreeMap<BatchNumber, (Time, String)>,
    leader_changes: Vec<Time>,
    /// When a server fault was last in effect.
    disturbed_at: Option<Time>,
    grace: Time,
    /// With `no_ack`, a ping for an unknown batch gets no reply.
    is_silent: bool,
}

impl Obligations {
    pub(super) fn new(round_trip: Time, is_silent: bool) -> Self {
        Self {
            grace: GRACE + round_trip,
            is_silent,
            ..Self::default()
        }
    }

    /// Records a frame that reached the leader, and its immediate `replies`.
    pub(super) fn received(
        &mut self,
        at: Time,
        batch: BatchNumber,
        key: FrameKey,
        is_accepted: bool,
        replies: &[ControlFrame],
    ) {
        self.check_gaps(at, batch, key, is_accepted, replies);
        let (cause, once_stored) = match (key.operation, replies) {
            (Operation::Ping, []) if !self.is_silent => (cause::PING_NEVER_ANSWERED, None),
            (Operation::Ping, [ControlFrame::Ack(ack)]) if is_accepted => (
                cause::FLOW_ACK_NEVER_SENT,
                Some(ack.sequence.0 + u64::from(ack.messages)),
            ),
            (Operation::Commit, _) if is_accepted => {
                (cause::PUB_ACK_NEVER_SENT, Some(key.sequence.0))
            }
            (Operation::CommitEob, _) if is_accepted => {
                (cause::PUB_ACK_NEVER_SENT, Some(key.sequence.0 - 1))
            }
            _ => return,
        };
        let once_stored = once_stored.map(BatchSequence);
        self.debts.entry(batch).or_default().push(Debt {
            cause,
            at,
            once_stored,
        });
    }

    fn check_gaps(
        &mut self,
        at: Time,
        batch: BatchNumber,
        key: FrameKey,
        is_accepted: bool,
        replies: &[ControlFrame],
    ) {
        if key.sequence == BatchSequence(1) {
            // It may open the batch anew.
            self.accepted.remove(&batch);
            self.reached.remove(&batch);
        }
        let reports_gap = replies
            .iter()
            .any(|reply| matches!(reply, ControlFrame::Gap(_)));
        let reached = self.reached.entry(batch).or_insert(key.sequence);
        let skipped = reached.0 + 1;
        *reached = key.sequence.max(*reached);
        if is_accepted && key.sequence.0 > skipped && !reports_gap && !self.is_silent {
            let text = format!("message {skipped} never reached the leader, which reported no gap");
            self.wrong_gaps.entry(batch).or_insert((at, text));
        }
        for reply in replies {
            if let ControlFrame::Gap(gap) = reply
                && let Some(last) = self.accepted.get(&batch)
                && (gap.expected..gap.received).contains(last)
            {
                let text =
                    format!("the leader reported a gap at message {last}, which it had accepted");
                self.wrong_gaps.entry(batch).or_insert((at, text));
            }
        }
        if is_accepted && key.operation.stores() {
            self.accepted.insert(batch, key.sequence);
        }
    }

    pub(super) fn replied(&mut self, batch: BatchNumber, reply: ControlFrame) {
        if matches!(reply, ControlFrame::PubAck(_) | ControlFrame::Refused(_)) {
            self.debts.remove(&batch);
        }
    }

    pub(super) fn leader_changed(&mut self, at: Time) {
        self.leader_changes.push(at);
        self.accepted.clear();
        self.reached.clear();
    }

    pub(super) fn disturbed(&mut self, at: Time) {
        self.accepted.clear();
        self.reached.clear();
        self.disturbed_at = Some(at);
    }

    /// Whether a message that the leader accepted at this time had nothing to stop it from being stored.
    fn must_store(&self, at: Time) -> bool {
        self.disturbed_at.max(self.leader_changes.last().copied()) < Some(at)
    }

    /// The time from which `debt` is overdue, if it ever is. `stored` are the batch's messages, in order.
    fn overdue_from(&self, debt: Debt, stored: &[(BatchSequence, Time)]) -> Option<Time> {
        let stored_at = match debt.once_stored {
            Some(needed) => stored.iter().find(|(sequence, _)| *sequence >= needed)?.1,
            None => debt.at,
        };
        // A ping's answer shows only what was due before it.
        if debt.cause == cause::FLOW_ACK_NEVER_SENT && debt.at < stored_at + self.grace {
            return None;
        }
        let overdue = stored_at.max(debt.at) + self.grace;
        let in_office = debt.at..=overdue;
        (!self.leader_changes.iter().any(|at| in_office.contains(at))).then_some(overdue)
    }
}

/// Why the read-back cannot judge a batch, from the most to the least severe.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Doubt {
    NoLeader,
    Deleted,
    Removed,
    Ambiguous,
}

impl Doubt {
    const fn explanation(self) -> &'static str {
        match self {
            Self::NoLeader => {
                "a stream had no leader after the run, so it was not read back and its messages count as lost"
            }
            Self::Deleted => {
                "a client deleted a stream or changed its subjects, so its messages were not read back and count as stored; leave the stream in place"
            }
            Self::Removed => {
                "the stream has removed messages, and loss cannot be told from removal; raise its limits, and use the retention \"limits\""
            }
            Self::Ambiguous => {
                "some of several equal messages were lost, and nothing tells which; use larger payloads or message IDs"
            }
        }
    }
}

#[derive(Default)]
pub(crate) struct Review {
    /// Those of processes and of whole streams.
    violations: Vec<Violation>,
    doubts: BTreeMap<BatchNumber, Doubt>,
    /// The batches of which a memory stream has forgotten messages when its servers stopped, as it must.
    forgotten: BTreeSet<BatchNumber>,
    /// The first contradiction between the replies to each batch and what happened to it.
    accusations: BTreeMap<BatchNumber, (Time, String)>,
    /// When the first stream's leader last accepted a message of each batch that it never stored.
    unstored: BTreeMap<BatchNumber, Time>,
    /// For each batch, the causes of the replies that were never sent, and from when they were overdue.
    overdue: BTreeMap<BatchNumber, Vec<(&'static str, Time)>>,
}

impl Review {
    /// Records that a process ended although no fault had stopped it.
    pub(crate) fn server_failed(&mut self, at: Time, server: u8, exit: &Exit, last_words: &str) {
        let (cause, what) = match exit {
            Exit::Requested => return,
            Exit::Spinning => (
                cause::SERVER_SPINS,
                format!(
                    "is in a busy loop: it used {SPIN_SECONDS} s of CPU time at one instant, or its timers fire without pause"
                ),
            ),
            Exit::Hanging => (
                cause::SERVER_HANGS,
                "did not exit after the signal to shut down".to_owned(),
            ),
            Exit::Unexpected(_)
                if last_words.contains("out of memory")
                    || last_words.contains("cannot allocate memory") =>
            {
                (
                    cause::SERVER_OUT_OF_MEMORY,
                    format!("outgrew its limit of {} GiB", MEMORY_LIMIT >> 30),
                )
            }
            Exit::Unexpected(status) => (
                cause::SERVER_CRASHED,
                format!("crashed ({status}): {last_words}"),
            ),
        };
        self.violations.push(Violation {
            judge: Judges::OF_SERVER_PROCESSES,
            clause: "a server runs until it is stopped",
            cause,
            at,
            publisher: None,
            batch: None,
            message: format!("server {server} {what}"),
        });
    }

    pub(super) fn add_violations(&mut self, violations: Vec<Violation>) {
        self.violations.extend(violations);
    }

    pub(super) fn doubt(&mut self, batches: Vec<BatchNumber>, doubt: Doubt) {
        self.doubts
            .extend(batches.into_iter().map(|batch| (batch, doubt)));
    }

    pub(super) fn accuse(&mut self, batch: BatchNumber, at: Time, message: String) {
        self.accusations.entry(batch).or_insert((at, message));
    }

    pub(super) fn mark_forgotten(&mut self, batch: BatchNumber) {
        self.forgotten.insert(batch);
    }

    pub(super) fn mark_unstored(&mut self, batch: BatchNumber, accepted_at: Time) {
        self.unstored.insert(batch, accepted_at);
    }

    /// Finds the replies that were owed and never sent. `events` include the stored messages.
    pub(super) fn check(&mut self, obligations: &Obligations, events: &[(Mark, Event)]) {
        let mut stored: BTreeMap<BatchNumber, Vec<(BatchSequence, Time)>> = BTreeMap::new();
        for (mark, event) in events {
            if let Event::Stored {
                batch, sequence, ..
            } = *event
                && obligations.debts.contains_key(&batch)
            {
                stored.entry(batch).or_default().push((sequence, mark.at));
            }
        }
        // With `no_ack`, a message may have been rejected without a reply.
        self.unstored
            .retain(|_, at| obligations.must_store(*at) && !obligations.is_silent);
        for (batch, (at, text)) in &obligations.wrong_gaps {
            self.accuse(*batch, *at, text.clone());
        }
        for (batch, debts) in &obligations.debts {
            let stored = stored.get(batch).map_or(&[][..], Vec::as_slice);
            let overdue = debts
                .iter()
                .filter_map(|debt| Some((debt.cause, obligations.overdue_from(*debt, stored)?)));
            self.overdue.insert(*batch, overdue.collect());
        }
    }

    /// What the read-back could not establish, if anything.
    pub(crate) fn unverified(&self) -> Option<String> {
        self.doubts
            .values()
            .min()
            .map(|doubt| doubt.explanation().to_owned())
    }

    pub(crate) fn apply(&self, findings: &mut Findings) {
        let is_unverified =
            |batch| self.doubts.contains_key(&batch) || self.forgotten.contains(&batch);
        findings.violations.retain(|found| {
            !OF_CONTENTS.contains(&found.cause) || !found.batch.is_some_and(is_unverified)
        });
        let is_primary = |found: &&Violation| {
            found.judge == Judges::OF_SERVER_PROCESSES || !self.has_failed_server()
        };
        findings
            .violations
            .splice(..0, self.violations.iter().filter(is_primary).cloned());
        for stall in findings
            .stalls
            .iter_mut()
            .filter(|stall| stall.outage && !is_unverified(stall.batch))
        {
            self.blame_leader(stall);
        }
        let accusations = self
            .accusations
            .iter()
            .map(|(batch, (at, message))| (*batch, *at, Judges::OF_READ_BACK, message.as_str()));
        let ignored = "the leader accepted a message after the last fault, and never stored it";
        let unstored = self
            .unstored
            .iter()
            .map(|(batch, at)| (*batch, *at, cause::MESSAGES_NOT_STORED, ignored));
        for (batch, at, cause, message) in accusations.chain(unstored) {
            // The judges say more precisely what is wrong with a batch, if they have noticed.
            let is_reported = findings
                .violations
                .iter()
                .any(|found| found.batch == Some(batch))
                || findings
                    .stalls
                    .iter()
                    .any(|stall| stall.batch == batch && !stall.outage);
            if !is_reported && !is_unverified(batch) && !self.has_failed_server() {
                findings.violations.push(Violation {
                    judge: Judges::OF_READ_BACK,
                    clause: Judges::READ_BACK_CLAUSE,
                    cause,
                    at,
                    publisher: None,
                    batch: Some(batch),
                    message: message.to_owned(),
                });
            }
        }
    }

    /// Whether a process has failed, which explains whatever else the servers did not do.
    fn has_failed_server(&self) -> bool {
        self.violations
            .iter()
            .any(|found| found.judge == Judges::OF_SERVER_PROCESSES)
    }

    /// Turns an outage into a bug if a reply became overdue during its wait, or the leader ignored a message.
    fn blame_leader(&self, stall: &mut Stall) {
        let wait = stall.at.since(stall.waited)..=stall.at;
        let mut overdue = self.overdue.get(&stall.batch).into_iter().flatten();
        let (cause, release) = match overdue.find(|(_, from)| wait.contains(from)) {
            Some((cause, _)) => (*cause, "a reply that the leader owes"),
            None if self.unstored.contains_key(&stall.batch) => (
                cause::MESSAGES_NOT_STORED,
                "the leader storing the messages that it received",
            ),
            None => return,
        };
        stall.cause = cause;
        stall.explanation = cause::explanation(cause).unwrap_or_default().to_owned();
        stall.release = release.to_owned();
        stall.outage = false;
    }
}
