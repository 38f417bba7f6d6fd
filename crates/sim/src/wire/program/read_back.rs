//! Compares the traffic of programs in a live run with what the streams hold afterwards.

use std::collections::{BTreeMap, BTreeSet};

use super::Processes;
use super::resume::{Contents, Position};
use tidegate_core::machine::Time;
use tidegate_driver::watch::Observations;
use tidegate_model::event::{BatchNumber, Event, Outcome, PublisherId};
use tidegate_model::nats::{GapMode, Operation};
use tidegate_observe::judge::{Judges, Stall, Violation, cause};
use tidegate_scenario::{Config, FaultAction};

/// What the client saw of one batch.
struct History {
    publisher: PublisherId,
    gap: GapMode,
    /// The sequences of its flow acks.
    acks: BTreeSet<u64>,
    flow: u64,
    sent: u64,
    final_count: u64,
    /// When it last sent a message or received an ack.
    active_at: Time,
    /// Since then, it has neither pinged nor committed, nor received a reply other than an ack.
    is_silent: bool,
    is_connected: bool,
    timed_out_at: Option<Time>,
}

/// Checks that the streams hold every acknowledged message once and in order, and completes the totals.
pub(super) fn audit(
    config: &Config,
    processes: &Processes,
    events: &[(Time, Event)],
    positions: &[Position],
    contents: &mut Contents,
    seen: &mut Observations,
) {
    let histories = histories(events);
    // Each problem with its first message and its count.
    let mut problems: BTreeMap<&str, (Position, u64)> = BTreeMap::new();
    let mut report = |what, position| problems.entry(what).or_insert((position, 0)).1 += 1;
    let (mut lost, mut acknowledged_lost, mut unacknowledged_stored) = (0, 0, 0);
    for traffic in &processes.0 {
        let traffic = traffic.borrow();
        let present = traffic.messages().present(contents);
        for position in traffic.messages().positions() {
            let history = histories.get(&position.0);
            let is_acknowledged = history.is_some_and(|it| it.acknowledged() >= position.1);
            if contents.stored.contains(&position) {
                unacknowledged_stored += u64::from(!is_acknowledged);
            } else if !present.contains(&position) && !contents.rejected.contains(&position) {
                // Another process may have stored a message with the same ID.
                let may_be_duplicate = processes.0.len() > 1 && traffic.messages().has_id(position);
                if may_be_duplicate && is_acknowledged {
                    contents.rejected.insert(position);
                    continue;
                }
                lost += 1;
                if history.is_some_and(|it| it.guarantees(position.1)) {
                    acknowledged_lost += 1;
                    report("was acknowledged, but is not in the stream", position);
                }
            }
        }
    }
    let (mut read, mut highest) = (BTreeSet::new(), BTreeMap::new());
    let (mut duplicates, mut out_of_order) = (0, 0);
    // ADR-50 cannot tell a late copy of a first message from a new batch.
    let mut faults = config.faults.iter();
    let may_reopen = faults.any(|fault| fault.action == FaultAction::Duplicate);
    for &position in positions {
        let highest = highest.entry(position.0).or_insert(0);
        if !read.insert(position) {
            duplicates += 1;
            if !(may_reopen && position.1 == 1) {
                report("is in the stream twice", position);
            }
        } else if position.1 < *highest {
            out_of_order += 1;
            report("is in the stream after a later one", position);
        }
        *highest = position.1.max(*highest);
    }

    let totals = &mut seen.summary.totals;
    totals.stored = Some(read.len() as u64);
    totals.lost = Some(lost);
    totals.unacknowledged_stored = Some(unacknowledged_stored);
    totals.acknowledged_lost = Some(acknowledged_lost);
    totals.out_of_order = Some(out_of_order);
    totals.stored_again = duplicates;
    let end = events.last().map_or(Time::ZERO, |(at, _)| *at);
    for (what, ((batch, sequence), count)) in problems {
        seen.findings.violations.push(Violation {
            judge: Judges::OF_READ_BACK,
            clause: Judges::READ_BACK_CLAUSE,
            cause: Judges::OF_READ_BACK,
            at: end,
            publisher: histories.get(&batch).map(|history| history.publisher),
            batch: Some(batch),
            message: format!("message {sequence} {what} ({count} in all)"),
        });
    }
}

/// The timeouts that a ping would have prevented: the program was connected and silent, a fault had lost a frame, and
/// none was active in the second half of the wait. The stream's contents and the server's `sent_acks` show in which
/// direction the frame was lost.
pub(super) fn missing_pings(
    config: &Config,
    events: &[(Time, Event)],
    contents: &Contents,
    sent_acks: &BTreeMap<BatchNumber, u64>,
) -> Vec<Stall> {
    let mut stalls = Vec::new();
    for (batch, history) in histories(events) {
        let Some(at) = history.timed_out_at else {
            continue;
        };
        let waited = at.since(history.active_at);
        let halfway = history.active_at + Time::from_nanos(waited.as_nanos() / 2);
        if !history.is_silent
            || !history.is_connected
            || !has_recovered(config, events, halfway, at)
        {
            continue;
        }
        // The stream lacks a message that it took for a duplicate. An ack still shows that it arrived, as does a later
        // message in gap mode fail. The first ack answers message 1, although its sequence may be 0.
        let has_arrived = |sequence: u64| {
            let last = match history.gap {
                GapMode::Fail => u64::MAX,
                GapMode::Ok => sequence,
            };
            let mut stored = contents.stored.range((batch, sequence)..=(batch, last));
            let acked = sent_acks.get(&batch);
            stored.next().is_some() || acked.is_some_and(|&acked| acked.max(1) >= sequence)
        };
        let due = history.acknowledged() + history.flow;
        let (cause, release) = if history.acks.is_empty() {
            if !has_arrived(1) {
                continue;
            }
            let release = "a ping: message 1 arrived, and its flow ack is lost".to_owned();
            (cause::FIRST_ACK_LOST_NO_PING, release)
        } else if has_arrived(due) {
            let release = format!("a ping: message {due} arrived, and its flow ack is lost");
            (cause::FLOW_ACK_LOST_NO_PING, release)
        } else if due <= history.sent {
            let release = format!("a ping that shows the gap: message {due} is not stored");
            (cause::MESSAGES_LOST_NO_PING, release)
        } else {
            continue;
        };
        stalls.push(Stall {
            publisher: history.publisher,
            batch,
            at,
            waited,
            release,
            cause,
            explanation: cause::explanation(cause).unwrap_or_default().to_owned(),
            outage: false,
        });
    }
    stalls
}

/// Whether there was a fault before `from`, and no fault or election from then until `until`.
fn has_recovered(config: &Config, events: &[(Time, Event)], from: Time, until: Time) -> bool {
    let (mut active, mut has_faulted, mut has_leader) = (BTreeSet::new(), false, true);
    for (at, event) in events.iter().take_while(|(at, _)| *at <= until) {
        match *event {
            Event::Fault { fault, .. } => {
                has_faulted = true;
                let action = config.faults.get(fault as usize).map(|it| it.action);
                let is_instant = matches!(
                    action,
                    Some(FaultAction::Drop | FaultAction::Duplicate | FaultAction::StepDown)
                );
                if !is_instant {
                    active.insert(fault);
                }
            }
            Event::Healed { fault } => _ = active.remove(&fault),
            Event::LeaderChanged { leader } => has_leader = leader.is_some(),
            _ => continue,
        }
        if *at > from {
            return false;
        }
    }
    has_faulted && has_leader && active.is_empty()
}

fn histories(events: &[(Time, Event)]) -> BTreeMap<BatchNumber, History> {
    let mut histories = BTreeMap::new();
    for &(at, event) in events {
        if let Event::BatchStarted {
            publisher,
            batch,
            gap,
            ..
        } = event
        {
            let history = History {
                publisher,
                gap,
                acks: BTreeSet::new(),
                flow: 0,
                sent: 0,
                final_count: 0,
                active_at: at,
                is_silent: true,
                is_connected: false,
                timed_out_at: None,
            };
            histories.insert(batch, history);
        } else if let Some(history) = event.batch().and_then(|batch| histories.get_mut(&batch)) {
            history.see(at, event);
        }
    }
    histories
}

impl History {
    fn see(&mut self, at: Time, event: Event) {
        match event {
            Event::Published {
                operation,
                sequence,
                ..
            } if self.timed_out_at.is_none() => {
                self.is_silent = matches!(operation, Operation::Start | Operation::Append);
                if operation.stores() {
                    (self.sent, self.active_at) = (sequence.0, at);
                }
            }
            Event::AckSeen { flow, sequence, .. } => {
                self.acks.insert(sequence.0);
                self.flow = flow.into();
                // An ack after the timeout was late, and not lost.
                self.is_silent &= self.timed_out_at.is_none();
                self.active_at = at;
            }
            Event::PubAckSeen { count, .. } => {
                self.final_count = count.0;
                self.is_silent = false;
            }
            Event::GapSeen { .. } | Event::ErrorSeen { .. } | Event::RefusalSeen { .. } => {
                self.is_silent = false;
            }
            Event::AtRest { .. } => self.is_connected = true,
            Event::BatchEnded {
                outcome: Outcome::TimedOut,
                ..
            } => self.timed_out_at = Some(at),
            _ => {}
        }
    }

    fn acknowledged(&self) -> u64 {
        self.final_count.max(self.acks.last().copied().unwrap_or(0))
    }

    /// Whether an ack says that this message is stored. In gap mode ok, an ack may cover lost messages.
    fn guarantees(&self, sequence: u64) -> bool {
        match self.gap {
            GapMode::Fail => sequence <= self.acknowledged(),
            GapMode::Ok => false,
        }
    }
}
