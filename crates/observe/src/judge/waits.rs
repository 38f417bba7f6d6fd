//! Explains long waits, such as "4.3 s election, then 6.4 s until the next ping".
//!
//! A wait is cut into phases at faults, elections and pings, so messages cost nothing here.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::client::ends_batch;
use super::{CheckContext, MAX_VIOLATIONS, Start, cause};
use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Outcome};
use tidegate_model::nats::{GapMode, Operation};

/// A wait is long from this duration, or from a quarter of the ack timeout if that is shorter.
const LONG: Time = Time::from_secs(1);
/// Phases below this fraction of a wait are not mentioned.
const NEGLIGIBLE: u64 = 50;

/// A call that blocked for at least a second, or a quarter of its ack timeout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct LongWait {
    /// The publisher's zero-based index.
    pub publisher: u32,
    /// The batch's zero-based index.
    pub batch: u32,
    /// When the wait began.
    pub from_ns: u64,
    /// How long it lasted.
    pub duration_ns: u64,
    /// Its longest phase: `election`, `fault`, `next-ping`, `batch-ended`, `stall` or `backlog`.
    pub cause: String,
    /// All of its phases, in order.
    pub explanation: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Election,
    Fault(&'static str),
    Recovery(&'static str),
    NextPing,
    BatchEnded,
    Stall,
    Backlog,
}

impl Phase {
    const fn id(self) -> &'static str {
        match self {
            Self::Election => "election",
            Self::Fault(_) | Self::Recovery(_) => "fault",
            Self::NextPing => "next-ping",
            Self::BatchEnded => "batch-ended",
            Self::Stall => "stall",
            Self::Backlog => "backlog",
        }
    }

    fn describe(self, duration: Time) -> String {
        let duration = rounded(duration);
        match self {
            Self::Election => format!("{duration} election"),
            Self::Fault(name) => format!("{duration} during the {name} fault"),
            Self::Recovery(name) => format!("{duration} recovering from the {name} fault"),
            Self::NextPing => format!("{duration} until the next ping"),
            Self::BatchEnded => format!("{duration} after the batch had ended"),
            Self::Stall => format!("{duration} stalled"),
            Self::Backlog => format!("{duration} waiting for the network or the server"),
        }
    }
}

/// Formats a duration for a sentence.
pub(super) fn rounded(duration: Time) -> String {
    match duration.as_secs_f64() {
        seconds @ 0.9995.. => format!("{seconds:.1} s"),
        seconds @ 0.01.. => format!("{:.0} ms", seconds * 1e3),
        seconds => format!("{:.2} ms", seconds * 1e3),
    }
}

/// Follows the waits of one batch.
#[derive(Clone, Debug)]
pub(super) struct Waits {
    threshold: Time,
    gap: GapMode,
    /// The start of the current wait.
    since: Option<Time>,
    started: bool,
    opening: bool,
    batch_ended: bool,
    /// Completed phases, which cover the wait up to `accounted`.
    phases: Vec<(Phase, Time)>,
    accounted: Time,
    /// The length of the latest phase, if a ping ended it and nothing has been stored since.
    before_ping: Option<Time>,
    /// The client reports its pings. Otherwise they are observed at the server.
    reports_pings: bool,
}

impl Waits {
    pub(super) fn new(start: &Start) -> Self {
        Self {
            threshold: LONG.min(Time::from_nanos(start.manner.ack_timeout.as_nanos() / 4)),
            gap: start.gap,
            since: None,
            started: false,
            opening: false,
            batch_ended: false,
            phases: Vec::new(),
            accounted: Time::ZERO,
            before_ping: None,
            reports_pings: false,
        }
    }

    /// Must see an event before the environment does, and after the liveness judge.
    #[inline(always)]
    pub(super) fn see(&mut self, event: &Event, check: &mut CheckContext<'_>) {
        match *event {
            Event::Stored { .. } => self.before_ping = None,
            Event::Published { operation, .. } => match operation {
                Operation::Append => self.finish(check),
                Operation::Start | Operation::Commit | Operation::CommitEob => {
                    self.started = true;
                    self.opening = operation == Operation::Start;
                    self.begin(check.at);
                }
                Operation::Ping => {
                    self.reports_pings = true;
                    self.before_ping = self.close_phase(check);
                }
            },
            Event::ControlReceived {
                operation: Operation::Ping,
                ..
            } if !self.reports_pings => {
                self.before_ping = self.close_phase(check);
            }
            Event::Blocked { .. } => self.begin(check.at),
            Event::GapSeen { .. } | Event::ErrorSeen { .. } if self.gap == GapMode::Fail => {
                self.begin(check.at);
            }
            Event::Unblocked { .. } => self.finish(check),
            Event::AckSeen { .. } if self.opening => {
                self.opening = false;
                self.finish(check);
            }
            Event::RefusalSeen { code, .. } if !ends_batch(code, self.opening) => {}
            Event::PubAckSeen { .. } | Event::RefusalSeen { .. } => {
                self.credit_ping(check.at);
                self.close_phase(check);
                self.batch_ended = true;
            }
            Event::Fault { .. } | Event::Healed { .. } | Event::LeaderChanged { .. } => {
                self.before_ping = None;
                // On real servers, only the end of an election is announced, unless a fault caused it.
                if self.close_phase(check).is_some()
                    && matches!(event, Event::LeaderChanged { leader: Some(_) })
                    && let Some((phase @ Phase::Backlog, _)) = self.phases.last_mut()
                {
                    *phase = Phase::Election;
                }
            }
            Event::BatchEnded { outcome, code, .. } => {
                if code == 0 && matches!(outcome, Outcome::TimedOut | Outcome::Interrupted) {
                    self.time_out(check);
                }
                self.finish(check);
            }
            _ => {}
        }
    }

    fn begin(&mut self, at: Time) {
        if self.since.is_none() {
            self.since = Some(at);
            self.accounted = at;
            self.before_ping = None;
            self.phases.clear();
        }
    }

    /// Attributes the time since the last phase, and returns it.
    fn close_phase(&mut self, check: &CheckContext<'_>) -> Option<Time> {
        self.since?;
        let phase = match check.environment.fault_delaying(check.publisher) {
            _ if !self.started => Phase::Stall,
            _ if self.batch_ended => Phase::BatchEnded,
            _ if check.environment.leaderless => Phase::Election,
            Some(name) => Phase::Fault(name),
            None => match self.phases.last() {
                Some(&(Phase::Fault(name) | Phase::Recovery(name), _)) => Phase::Recovery(name),
                _ => Phase::Backlog,
            },
        };
        let duration = check
            .at
            .since(std::mem::replace(&mut self.accounted, check.at));
        extend(&mut self.phases, phase, duration);
        Some(duration)
    }

    /// If a reply follows a ping promptly, an earlier ping would have been answered too, back to one that was not.
    fn credit_ping(&mut self, at: Time) {
        if let Some(idle) = self.before_ping.take()
            && at.since(self.accounted).as_nanos() < idle.as_nanos() / 4
            && let Some((phase, duration)) = self.phases.last_mut()
        {
            match phase {
                Phase::Backlog | Phase::Recovery(_) | Phase::Fault(_) => {
                    *duration = duration.since(idle);
                    self.phases.push((Phase::NextPing, idle));
                }
                Phase::Election | Phase::NextPing | Phase::BatchEnded | Phase::Stall => {}
            }
        }
    }

    fn time_out(&mut self, check: &CheckContext<'_>) {
        self.before_ping = None;
        self.close_phase(check);
        let stall = check.findings.stalls.last();
        let stall = stall.filter(|stall| stall.batch == check.batch);
        if stall.is_some_and(|stall| stall.cause != cause::MESSAGES_NOT_STORED)
            && let Some((phase @ (Phase::Backlog | Phase::Recovery(_)), _)) = self.phases.last_mut()
        {
            *phase = Phase::Stall;
        }
    }

    #[inline]
    fn finish(&mut self, check: &mut CheckContext<'_>) {
        if let Some(since) = self.since {
            if check.at.since(since) >= self.threshold {
                self.report(since, check);
            }
            self.since = None;
        }
    }

    /// Adds the wait to the run's longest ones.
    #[cold]
    fn report(&mut self, since: Time, check: &mut CheckContext<'_>) {
        self.credit_ping(check.at);
        self.close_phase(check);
        let duration_ns = check.at.since(since).as_nanos();
        let waits = &mut check.findings.long_waits;
        let rank = waits.partition_point(|wait| wait.duration_ns >= duration_ns);
        let longest = self.phases.iter().max_by_key(|(_, duration)| *duration);
        let Some(&(cause, longest)) = longest.filter(|_| rank < MAX_VIOLATIONS) else {
            return;
        };
        let shortest = longest.min(Time::from_nanos(duration_ns / NEGLIGIBLE));
        let mut phases = Vec::new();
        for &(phase, duration) in &self.phases {
            if duration >= shortest {
                extend(&mut phases, phase, duration);
            }
        }
        let parts: Vec<_> = phases
            .iter()
            .map(|(phase, duration)| phase.describe(*duration))
            .collect();
        let wait = LongWait {
            publisher: check.publisher.0,
            batch: check.batch.0,
            from_ns: since.as_nanos(),
            duration_ns,
            cause: cause.id().to_owned(),
            explanation: parts.join(", then "),
        };
        waits.insert(rank, wait);
        waits.truncate(MAX_VIOLATIONS);
    }
}

/// Appends a phase, or lengthens the last one if it is the same.
fn extend(phases: &mut Vec<(Phase, Time)>, phase: Phase, duration: Time) {
    match phases.last_mut() {
        Some((last, total)) if *last == phase => *total += duration,
        _ => phases.push((phase, duration)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::{Judges, PublisherConfig};
    use tidegate_model::event::{BatchNumber, Observer as _, PublisherId};
    use tidegate_model::nats::BatchSequence;

    /// Explains a wait of 6 s for the first ack, with a ping every second and `leader` announced after 4 s.
    fn explanation(leader: Option<Event>) -> String {
        let config = PublisherConfig {
            ack_timeout: Time::from_secs(30),
            errors_count_as_acks: false,
            fast_ingest: true,
        };
        let (mut judges, batch) = (Judges::new(vec![config], false), BatchNumber(0));
        let mut see = |at, event| judges.see(Time::from_secs(at), &event);
        let send = |operation| Event::Published {
            batch,
            operation,
            sequence: BatchSequence(1),
            bytes: 0,
            intended: Time::ZERO,
        };
        let started = Event::BatchStarted {
            publisher: PublisherId(0),
            batch,
            flow: 5,
            outstanding_acks: 2,
            gap: GapMode::Ok,
        };
        see(0, started);
        see(0, send(Operation::Start));
        for second in 1..=6 {
            see(second, send(Operation::Ping));
            if let Some(leader) = leader.filter(|_| second == 4) {
                see(second, leader);
            }
        }
        let ack = Event::AckSeen {
            batch,
            flow: 5,
            sequence: BatchSequence(0),
        };
        see(6, ack);
        judges.findings().long_waits[0].explanation.clone()
    }

    #[test]
    fn unanswered_pings_are_not_blamed() {
        assert_eq!(
            explanation(None),
            "5.0 s waiting for the network or the server, then 1.0 s until the next ping"
        );
    }

    #[test]
    fn new_leader_implies_an_election() {
        let leader = Some(1);
        let explained = explanation(Some(Event::LeaderChanged { leader }));
        assert!(explained.starts_with("4.0 s election, then"), "{explained}");
    }
}
