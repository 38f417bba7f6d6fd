//! Judge: every publisher terminates. Also detects stalls and the event that would release each.
//!
//! A *stall* is a wait of at least one ack timeout for a reply that the server will not send, given
//! what it has received. It counts even if the client then fails with an error.

mod diagnosis;

use self::diagnosis::Evidence;
use super::{CheckContext, Judge, Start, cause};
use tidegate_core::machine::Time;
use tidegate_model::event::{BatchNumber, Event, Outcome, PublisherId};
use tidegate_model::nats::{BatchSequence, GapMode, Operation};

/// A publisher's wait for a reply that would never arrive.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Stall {
    /// The stalled publisher.
    pub publisher: PublisherId,
    /// Its batch.
    pub batch: BatchNumber,
    /// When the wait or the run ended.
    pub at: Time,
    /// How long it waited.
    pub waited: Time,
    /// The event that would have released it.
    pub release: String,
    /// A stable identifier from [`cause`].
    #[serde(deserialize_with = "super::merge::intern")]
    pub cause: super::merge::Name,
    /// The cause in one sentence.
    pub explanation: String,
    /// Whether a fault made the timeout unavoidable, so that it shows no bug.
    pub outage: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Wait {
    FirstReply,
    Gate,
    PubAck,
}

/// No wait outlasts the publisher's ack timeout, and a wait for a reply that will never arrive is a
/// stall.
#[derive(Clone, Debug, Hash)]
pub struct EveryPublisherEnds {
    ack_timeout: Time,
    outstanding_acks: u16,
    gap: GapMode,
    wait: Option<(Wait, Time)>,
    /// Nothing of this batch is in flight, in either direction or inside the server.
    is_quiescent: bool,

    // Client-side state.
    published: BatchSequence,
    acked: BatchSequence,
    flow: u16,
    /// Messages rejected at or after the sequence at which the next flow ack is due.
    refused_when_due: u64,
    /// The last message known to be rejected.
    refused_to: BatchSequence,
    /// Messages rejected since the last ack whose sequences the client does not report.
    refused_unidentified: u64,
    /// How many of those were reported at this timestamp. An ack with the same timestamp may
    /// precede them.
    refused_at: (Time, u64),

    // Server-side state.
    opened: bool,
    forgotten: bool,
    pub_ack_sent: bool,
    end_received: bool,
    /// Messages that were stored or refused, or are known to be missing.
    resolved: u64,
    commit: Option<BatchSequence>,
    ack_sent: BatchSequence,
    ack_flow: u16,
    /// The lowest sequence lost in transit to the server.
    lost: Option<BatchSequence>,
    /// A message was refused since the last flow ack was sent.
    refused: bool,
    /// The stream has no leader.
    leaderless: bool,

    evidence: Evidence,
}

impl EveryPublisherEnds {
    /// The event that would release this wait, or `None` if a reply may still come by itself.
    fn release(&self, wait: Wait, has_server_events: bool) -> Option<String> {
        if !has_server_events {
            return self.release_from_client_events(wait);
        }
        if !self.is_quiescent {
            return None;
        }
        let due = self.ack_sent.0 + u64::from(self.ack_flow.max(1));
        Some(match wait {
            _ if self.pub_ack_sent => "none: the PubAck was sent once, and is lost".to_owned(),
            _ if self.forgotten => "none: no server knows the batch any more".to_owned(),
            _ if self.leaderless => "the election of a stream leader".to_owned(),
            _ if !self.opened => "the start of the batch arriving at the server".to_owned(),
            _ if self.evidence.is_unknown => "none: the leader does not know the batch".to_owned(),
            Wait::FirstReply => "a ping: the first flow ack is lost or was never sent".to_owned(),
            Wait::PubAck if self.lost.is_none() && self.resolved < self.published.0 => {
                format!("messages up to {} being stored", self.published)
            }
            Wait::PubAck if !self.end_received => "the commit arriving at the server".to_owned(),
            Wait::PubAck => {
                "none: the server holds a message as pending that it did not store".to_owned()
            }
            Wait::Gate if self.ack_sent > self.acked => {
                format!("a ping: the flow ack for {} is lost", self.ack_sent)
            }
            Wait::Gate => {
                let due = match self.lost {
                    Some(lost) => format!(
                        "message {lost}, which is lost, or a later message or ping that shows the gap"
                    ),
                    None if due > self.published.0 => format!("message {due}"),
                    None if self.refused => {
                        format!(
                            "another accepted message: rejected messages up to {} triggered no ack",
                            self.published
                        )
                    }
                    None => format!("messages up to {} being stored", self.published),
                };
                format!(
                    "{due} (the last flow ack is for {} at a flow of {})",
                    self.ack_sent, self.ack_flow
                )
            }
        })
    }

    /// Infers the release from client events alone. The next ack is due at `acked + flow`. If the
    /// client has not sent that far, or every message from there on was rejected, nothing can
    /// trigger that ack.
    fn release_from_client_events(&self, wait: Wait) -> Option<String> {
        let due = self.due();
        let sent_when_due = (self.published.0 + 1).saturating_sub(due);
        let refused_all =
            self.refused_unidentified >= self.published.0.saturating_sub(self.acked.0);
        if wait != Wait::Gate || (sent_when_due > self.refused_when_due && !refused_all) {
            return None;
        }
        let release = match sent_when_due {
            0 => format!("message {due}"),
            _ => format!(
                "another accepted message: rejected messages up to {} triggered no ack",
                self.published
            ),
        };
        Some(format!(
            "{release} (the last flow ack is for {} at a flow of {})",
            self.acked, self.flow
        ))
    }

    /// The message at which the client may expect the next flow ack.
    fn due(&self) -> u64 {
        self.acked.0 + u64::from(self.flow)
    }
}

impl Judge for EveryPublisherEnds {
    const NAME: &'static str = "every-publisher-ends";
    const CLAUSE: &'static str =
        "fast.flow.no-stall, fast.flow.timeout, fast.ack.final: every wait ends";

    fn new(start: &Start) -> Self {
        let zero = BatchSequence(0);
        Self {
            ack_timeout: start.manner.ack_timeout,
            outstanding_acks: start.outstanding_acks,
            gap: start.gap,
            wait: None,
            is_quiescent: false,
            published: zero,
            acked: zero,
            flow: start.flow,
            refused_when_due: 0,
            refused_to: zero,
            refused_unidentified: 0,
            refused_at: (Time::ZERO, 0),
            opened: false,
            forgotten: false,
            pub_ack_sent: false,
            end_received: false,
            resolved: 0,
            commit: None,
            ack_sent: zero,
            ack_flow: start.flow,
            lost: None,
            refused: false,
            leaderless: false,
            evidence: Evidence::default(),
        }
    }

    #[inline(always)]
    fn see(&mut self, event: &Event, check: &mut CheckContext<'_>) {
        let at = check.at();
        self.evidence.see(event, check);
        match *event {
            Event::Published {
                operation,
                sequence,
                ..
            } => self.published(at, operation, sequence),
            Event::AckSeen { flow, sequence, .. } => self.ack_seen(at, flow, sequence),
            Event::AckArrived { flow, .. } if flow > 0 => self.flow = flow,
            Event::AckSent { flow, sequence, .. } => {
                // A ping repeats the latest ack.
                self.refused &= sequence <= self.ack_sent;
                self.ack_sent = sequence;
                self.ack_flow = flow;
                self.found(sequence.next());
            }
            // Once the gap is detected, the lost message no longer blocks progress.
            Event::GapSent {
                expected, received, ..
            } => {
                self.found(received);
                // In gap mode `fail`, nothing is stored after a gap.
                self.resolved = match self.gap {
                    GapMode::Ok => self
                        .resolved
                        .saturating_add(received.0.saturating_sub(expected.0)),
                    GapMode::Fail => u64::MAX,
                };
            }
            Event::Stored { sequence, .. } | Event::Deduplicated { sequence, .. } => {
                self.resolved = self.resolved.saturating_add(1);
                self.end_received |= self.commit == Some(sequence);
            }
            Event::Rejected { sequence, .. } => {
                self.resolved = self.resolved.saturating_add(1);
                self.end_received |= self.commit == Some(sequence);
                self.refused = true;
            }
            Event::Blocked { .. } => self.wait = Some((Wait::Gate, at)),
            // A publisher that ends while blocked is not unblocked first.
            Event::Unblocked { .. } if matches!(self.wait, Some((Wait::Gate, _))) => {
                self.wait = None;
            }
            Event::GapSeen { .. } => self.on_gap_or_error(at),
            Event::ErrorSeen { sequence, .. } => {
                self.refused_when_due += u64::from(sequence.0 >= self.due());
                self.refused_to = self.refused_to.max(sequence);
                if sequence == BatchSequence(0) {
                    self.refused_unidentified(at);
                }
                self.on_gap_or_error(at);
            }
            Event::AtRest { .. } => self.is_quiescent = true,
            Event::LeaderChanged { leader } => self.leaderless = leader.is_none(),
            Event::BatchOpened { flow, .. } => {
                self.opened = true;
                self.ack_flow = flow;
            }
            Event::BatchForgotten { .. } => self.forgotten = true,
            Event::PubAckSent { .. } => self.pub_ack_sent = true,
            Event::ControlReceived {
                operation: Operation::CommitEob,
                ..
            } => self.end_received = true,
            Event::Dropped {
                operation: Some(operation),
                sequence,
                ..
            } if operation.stores() => {
                self.lost = Some(self.lost.map_or(sequence, |lost| lost.min(sequence)));
            }
            Event::BatchEnded { outcome, .. } => self.ended(outcome, check),
            _ => {}
        }
    }
}

impl EveryPublisherEnds {
    #[inline(always)]
    fn published(&mut self, at: Time, operation: Operation, sequence: BatchSequence) {
        if operation.stores() {
            self.published = sequence;
        }
        if operation == Operation::Commit {
            self.commit = Some(sequence);
        }
        match operation {
            Operation::Start => self.wait = Some((Wait::FirstReply, at)),
            Operation::Commit | Operation::CommitEob => self.wait = Some((Wait::PubAck, at)),
            // The gap report that ended the batch was false, and the publisher continues.
            Operation::Append if matches!(self.wait, Some((Wait::PubAck, _))) => {
                self.wait = None;
                self.end_received = false;
            }
            Operation::Append | Operation::Ping => {}
        }
    }

    fn refused_unidentified(&mut self, at: Time) {
        self.refused_unidentified += 1;
        if self.refused_at.0 != at {
            self.refused_at = (at, 0);
        }
        self.refused_at.1 += 1;
    }

    /// An ack that makes progress restarts the wait.
    fn ack_seen(&mut self, at: Time, flow: u16, sequence: BatchSequence) {
        let is_progress = sequence > self.acked;
        if is_progress {
            if let Some((_, since)) = &mut self.wait {
                *since = at;
            }
            let (last, together) = self.refused_at;
            self.refused_unidentified = if last == at { together } else { 0 };
        }
        if sequence >= self.acked {
            self.acked = sequence;
            self.flow = if flow == 0 { self.flow } else { flow };
        }
        if is_progress {
            // Replies arrive in message order, but a client may report errors ahead of an earlier
            // ack.
            let beyond = (self.refused_to.0 + 1).saturating_sub(self.due());
            self.refused_when_due = self.refused_when_due.min(beyond);
        }
        if matches!(self.wait, Some((Wait::FirstReply, _))) {
            self.wait = None;
        }
    }

    /// Everything below `sequence` has arrived, or is known to be missing.
    fn found(&mut self, sequence: BatchSequence) {
        self.lost = self.lost.filter(|lost| *lost >= sequence);
    }

    /// After a gap or error in gap mode `fail`, the publisher waits for the PubAck.
    fn on_gap_or_error(&mut self, at: Time) {
        if self.gap == GapMode::Fail {
            self.wait = Some((Wait::PubAck, at));
            self.end_received = true;
        }
    }

    fn ended(&self, outcome: Outcome, check: &mut CheckContext<'_>) {
        let Some((wait, since)) = self.wait else {
            return;
        };
        let waited = check.at() - since;
        let gave_up = matches!(
            outcome,
            Outcome::TimedOut | Outcome::Interrupted | Outcome::ClientError
        );
        if waited < self.ack_timeout || !gave_up {
            return;
        }
        if outcome == Outcome::Interrupted && waited > self.ack_timeout {
            let timeout = self.ack_timeout;
            let message = format!(
                "the publisher has been waiting since {since}, beyond its ack timeout of {timeout}"
            );
            check.violation((Self::NAME, Self::CLAUSE), cause::NO_DEADLINE, message);
        }
        let wait = if wait == Wait::PubAck && self.is_commit_blocked(check) {
            Wait::Gate
        } else {
            wait
        };
        if let Some(release) = self.release(wait, check.server_told()) {
            let (cause, outage) = self.diagnose(wait, since, check);
            check.diagnosed_stall(waited, release, cause, outage);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::{Findings, Judges, PublisherConfig};
    use tidegate_model::event::Observer;

    const BATCH: BatchNumber = BatchNumber(0);

    /// A batch seen from the client only: flow 5, an ack for 5, 14 messages sent, `refused`
    /// unidentified rejections, then silence until the timeout.
    fn findings(refused: u64) -> Findings {
        let config = PublisherConfig {
            ack_timeout: Time::from_secs(3),
            errors_count_as_acks: false,
            fast_ingest: true,
        };
        let mut judges = Judges::new(vec![config], false);
        let mut see = |at, event| judges.see(Time::from_secs(at), &event);
        see(
            0,
            Event::BatchStarted {
                publisher: PublisherId(0),
                batch: BATCH,
                flow: 5,
                outstanding_acks: 2,
                gap: GapMode::Ok,
            },
        );
        for sequence in (1..=14).map(BatchSequence) {
            let operation = match sequence {
                BatchSequence(1) => Operation::Start,
                _ => Operation::Append,
            };
            see(
                0,
                Event::Published {
                    batch: BATCH,
                    operation,
                    bytes: 1,
                    sequence,
                    intended: Time::ZERO,
                },
            );
            if sequence == BatchSequence(9) {
                let (batch, flow, sequence) = (BATCH, 5, BatchSequence(5));
                see(
                    0,
                    Event::AckSeen {
                        batch,
                        flow,
                        sequence,
                    },
                );
            }
        }
        see(0, Event::Blocked { batch: BATCH });
        for _ in 0..refused {
            let (batch, code, sequence) = (BATCH, 0, BatchSequence(0));
            see(
                0,
                Event::ErrorSeen {
                    batch,
                    code,
                    sequence,
                },
            );
        }
        see(
            3,
            Event::BatchEnded {
                batch: BATCH,
                outcome: Outcome::TimedOut,
                code: 0,
                acknowledged: BatchSequence(5),
            },
        );
        judges.finish(Time::from_secs(3))
    }

    #[test]
    fn continuing_after_gap_awaits_no_pub_ack() {
        let mut judge = EveryPublisherEnds::new(&Start {
            flow: 5,
            outstanding_acks: 2,
            gap: GapMode::Fail,
            manner: PublisherConfig {
                ack_timeout: Time::from_secs(3),
                errors_count_as_acks: false,
                fast_ingest: true,
            },
        });
        judge.on_gap_or_error(Time::from_secs(1));
        assert_eq!(judge.wait, Some((Wait::PubAck, Time::from_secs(1))));
        judge.published(Time::from_secs(2), Operation::Append, BatchSequence(3));
        assert_eq!((judge.wait, judge.end_received), (None, false));
    }

    /// A client that reads its inbox only inside calls reports two errors and then an earlier ack,
    /// all with one timestamp.
    #[test]
    fn ack_reported_with_errors_may_be_older() {
        let start = Start {
            flow: 5,
            outstanding_acks: 2,
            gap: GapMode::Ok,
            manner: PublisherConfig {
                ack_timeout: Time::from_secs(3),
                errors_count_as_acks: false,
                fast_ingest: true,
            },
        };
        let mut judge = EveryPublisherEnds::new(&start);
        for at in [1, 2, 2] {
            judge.refused_unidentified(Time::from_secs(at));
        }
        judge.ack_seen(Time::from_secs(2), 5, BatchSequence(5));
        assert_eq!(judge.refused_unidentified, 2);
        judge.ack_seen(Time::from_secs(3), 5, BatchSequence(10));
        assert_eq!(judge.refused_unidentified, 0);
    }

    /// Three rejections are reported ahead of the earlier ack for 5.
    #[test]
    fn rejections_before_stale_ack_still_count() {
        let mut judges = Judges::new(Vec::new(), false);
        let mut see = |event| judges.see(Time::ZERO, &event);
        see(Event::BatchStarted {
            publisher: PublisherId(0),
            batch: BATCH,
            flow: 5,
            outstanding_acks: 2,
            gap: GapMode::Ok,
        });
        see(Event::Published {
            batch: BATCH,
            operation: Operation::Append,
            bytes: 1,
            sequence: BatchSequence(12),
            intended: Time::ZERO,
        });
        for sequence in (10..=12).map(BatchSequence) {
            see(Event::ErrorSeen {
                batch: BATCH,
                code: 0,
                sequence,
            });
        }
        see(Event::AckSeen {
            batch: BATCH,
            flow: 5,
            sequence: BatchSequence(5),
        });
        see(Event::Blocked { batch: BATCH });
        let ended = Event::BatchEnded {
            batch: BATCH,
            outcome: Outcome::TimedOut,
            code: 0,
            acknowledged: BatchSequence(5),
        };
        judges.see(Time::NEVER, &ended);
        let stalls = judges.finish(Time::NEVER).stalls;
        let release = "another accepted message: rejected messages up to 12 triggered no ack";
        assert!(stalls[0].release.starts_with(release), "{stalls:?}");
    }

    /// The client requested a flow of 100 and was granted 5, which only the ack's arrival event
    /// shows.
    #[test]
    fn reporting_flow_is_optional() {
        let stalls = |events: &[Event]| {
            let mut judges = Judges::new(Vec::new(), false);
            let mut see = |event| judges.see(Time::ZERO, &event);
            see(Event::BatchStarted {
                publisher: PublisherId(0),
                batch: BATCH,
                flow: 100,
                outstanding_acks: 2,
                gap: GapMode::Ok,
            });
            events.iter().for_each(|event| see(*event));
            let sequence = BatchSequence(5);
            see(Event::AckSeen {
                batch: BATCH,
                flow: 0,
                sequence,
            });
            see(Event::Published {
                batch: BATCH,
                operation: Operation::Append,
                bytes: 1,
                sequence: BatchSequence(14),
                intended: Time::ZERO,
            });
            see(Event::Blocked { batch: BATCH });
            let ended = Event::BatchEnded {
                batch: BATCH,
                outcome: Outcome::TimedOut,
                code: 0,
                acknowledged: sequence,
            };
            judges.see(Time::NEVER, &ended);
            judges.finish(Time::NEVER).stalls.len()
        };
        let arrived = Event::AckArrived {
            batch: BATCH,
            flow: 5,
            sequence: BatchSequence(5),
            arrived: Time::ZERO,
        };
        assert_eq!((stalls(&[]), stalls(&[arrived])), (1, 0));
    }

    #[test]
    fn reporting_rejections_is_optional() {
        let stalls = findings(9).stalls;
        let release = "another accepted message: rejected messages up to 14 triggered no ack";
        assert!(stalls[0].release.starts_with(release), "{stalls:?}");
        // One of them may have been accepted, with its ack still in flight.
        assert_eq!(findings(8).stalls, []);
    }
}
