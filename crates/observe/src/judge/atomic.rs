//! Judges of an atomic batch: it is stored whole or not at all, and both the server and the client say which.
//!
//! A batch may be stored long after its publisher has given up, so most verdicts wait for the end of the run.

use super::client::Rule;
use super::waits::rounded;
use super::{CheckContext, EveryPublisherEnds, Judge as _, PubAckAgreesWithTheStream, cause};
use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Outcome, PublisherId};
use tidegate_model::nats::Operation;
use tidegate_model::nats::header::Status;

pub(super) const WHOLE: Rule = (
    "atomic-batches-are-whole",
    "atomic.commit.store, atomic.error.ends: a batch is stored whole or not at all",
);
const REPLY: Rule = (
    PubAckAgreesWithTheStream::NAME,
    "atomic.pub-ack, atomic.error.place: the reply to a commit says whether the batch is stored",
);
const RESULTS: Rule = (
    super::client::RESULTS.0,
    "atomic.answer.commit, atomic.error.place: the application learns whether the batch is stored",
);
const PROTOCOL: Rule = (
    super::client::PROTOCOL.0,
    "atomic.start, atomic.append: each message has the next sequence",
);
const LIVENESS: Rule = (EveryPublisherEnds::NAME, EveryPublisherEnds::CLAUSE);

/// The state of one atomic batch.
#[derive(Clone, Debug)]
pub(super) struct AtomicJudges {
    pub(super) publisher: PublisherId,
    /// The time of its latest event.
    pub(super) last_at: Time,
    started_at: Time,
    ack_timeout: Time,

    sent: u64,
    has_skipped: bool,
    /// The size of the batch according to each commit that was sent.
    commits: Vec<u64>,
    waiting_since: Option<Time>,
    /// The error or status that answered the latest frame.
    refusal: Option<Refusal>,
    count_seen: Option<u64>,
    outcome: Option<Outcome>,

    stored: u64,
    last_stored: u64,
}

#[derive(Clone, Copy, Debug)]
struct Refusal {
    code: u16,
    /// It came long before the call could have timed out.
    is_prompt: bool,
    /// A fault has duplicated a frame, so this may be the answer to the copy.
    may_answer_copy: bool,
}

impl AtomicJudges {
    pub(super) const fn new(at: Time, publisher: PublisherId, ack_timeout: Time) -> Self {
        Self {
            publisher,
            last_at: at,
            started_at: at,
            ack_timeout,
            sent: 0,
            has_skipped: false,
            commits: Vec::new(),
            waiting_since: None,
            refusal: None,
            count_seen: None,
            outcome: None,
            stored: 0,
            last_stored: 0,
        }
    }

    pub(super) fn see(&mut self, event: &Event, check: &mut CheckContext<'_>) {
        self.last_at = check.at;
        match *event {
            Event::Published {
                operation,
                sequence,
                ..
            } => self.published(operation, sequence.0, check),
            Event::Blocked { .. } => self.waiting_since = Some(check.at),
            Event::Unblocked { .. } if self.commits.is_empty() => self.waiting_since = None,
            Event::PubAckSeen { count, .. } => {
                self.count_seen = Some(count.0);
                self.waiting_since = None;
            }
            Event::RefusalSeen { code, .. } => {
                let since = self.waiting_since.take().unwrap_or(check.at);
                let environment = check.environment;
                self.refusal = Some(Refusal {
                    code,
                    is_prompt: check.at.since(since).as_nanos() < self.ack_timeout.as_nanos() / 2,
                    may_answer_copy: environment.duplicated_since(self.publisher, self.started_at),
                });
            }
            Event::Stored { sequence, .. } if sequence.0 > self.last_stored => {
                self.stored += 1;
                self.last_stored = sequence.0;
            }
            Event::BatchEnded { outcome, .. } => {
                self.outcome = Some(outcome);
                self.check_call(outcome, check);
            }
            _ => {}
        }
    }

    /// Whether no later event can make a judge fail.
    pub(super) fn is_settled(&self, has_server_events: bool) -> bool {
        let is_confirmed = self.outcome == Some(Outcome::Committed)
            && self.is_whole()
            && self.count_seen == Some(self.stored);
        is_confirmed || (self.outcome.is_some() && !has_server_events)
    }

    /// Compares what the publisher learnt with what the stream holds at the end of the run.
    pub(super) fn finish(&self, check: &mut CheckContext<'_>) {
        let (stored, sent) = (self.stored, self.sent);
        if stored > 0 && !self.is_whole() {
            let message = format!("the stream holds {stored} of an atomic batch's {sent} messages");
            return check.violation(WHOLE, cause::PARTIAL_BATCH_STORED, message);
        }
        if let Some(count) = self.count_seen {
            if count != stored {
                let message =
                    format!("the PubAck counts {count} messages, but the stream holds {stored}");
                check.violation(REPLY, REPLY.0, message);
            }
            return;
        }
        match self.outcome {
            Some(Outcome::Committed) if stored == 0 => {
                let message = format!(
                    "commit returned success, but none of the batch's {sent} messages is stored"
                );
                check.violation(RESULTS, cause::SUCCESS_FOR_UNSTORED_BATCH, message);
            }
            Some(Outcome::Committed) => report_missing_pub_ack(check),
            Some(Outcome::Refused | Outcome::NoResponders | Outcome::EndedByServer)
                if stored > 0 =>
            {
                self.report_false_failure(check);
            }
            // Any other failure leaves the outcome in doubt.
            Some(_) | None => {}
        }
    }

    fn is_whole(&self) -> bool {
        self.stored == self.last_stored && self.commits.contains(&self.stored)
    }

    fn published(&mut self, operation: Operation, sequence: u64, check: &mut CheckContext<'_>) {
        // A client may discard messages unobserved while it has no connection.
        let environment = check.environment;
        if sequence > self.sent + 1
            && !self.has_skipped
            && !environment.had_outage_since(self.publisher, Time::ZERO)
        {
            self.has_skipped = true;
            let message = format!(
                "the client sent sequence {sequence} after {}, so the server abandons the batch",
                self.sent
            );
            check.violation(PROTOCOL, cause::SEQUENCE_SKIPPED, message);
        }
        if operation.stores() {
            self.sent = self.sent.max(sequence);
        }
        self.refusal = None;
        let size = match operation {
            Operation::Commit => sequence,
            Operation::CommitEob => sequence.saturating_sub(1),
            Operation::Start | Operation::Append | Operation::Ping => return,
        };
        self.commits.push(size);
        self.waiting_since = Some(check.at);
    }

    /// Checks the result of the last call against the replies that the client had received.
    fn check_call(&self, outcome: Outcome, check: &mut CheckContext<'_>) {
        let has_pub_ack = self
            .count_seen
            .is_some_and(|count| self.commits.contains(&count));
        let no_responders = self
            .refusal
            .filter(|refusal| refusal.code == Status::NO_RESPONDERS.code);
        match outcome {
            Outcome::Interrupted => {
                let waited = check.at.since(self.waiting_since.unwrap_or(check.at));
                if waited > self.ack_timeout {
                    let message = format!(
                        "a call had waited {} for a reply when the run ended, with an ack timeout of {}",
                        rounded(waited),
                        rounded(self.ack_timeout)
                    );
                    check.violation(LIVENESS, cause::NO_DEADLINE, message);
                }
            }
            Outcome::Committed if self.count_seen.is_none() && !check.has_server_events => {
                report_missing_pub_ack(check);
            }
            Outcome::TimedOut if no_responders.is_some_and(|refusal| refusal.is_prompt) => {
                let message = "status 503 reached the application as a timeout, so a batch that \
                               certainly failed appears to be in doubt";
                check.violation(RESULTS, cause::STATUS_MISREAD, message.to_owned());
            }
            Outcome::ClientError if no_responders.is_some() => {
                let message =
                    "status 503 reached the application as a parse error or a generic error";
                check.violation(RESULTS, cause::STATUS_MISREAD, message.to_owned());
            }
            Outcome::ClientError
            | Outcome::Refused
            | Outcome::NoResponders
            | Outcome::EndedByServer
                if has_pub_ack =>
            {
                let message = format!(
                    "commit failed, although the client received a PubAck for the whole batch of {}",
                    self.sent
                );
                check.violation(RESULTS, cause::FAILURE_FOR_COMMITTED_BATCH, message);
            }
            _ => {}
        }
    }

    /// Blames a definite failure of a stored batch on the side that made it up.
    fn report_false_failure(&self, check: &mut CheckContext<'_>) {
        let stored = self.stored;
        let message = match self.refusal {
            Some(refusal) if self.commits.len() > 1 => format!(
                "the first commit stored all {stored} messages, but the client committed again and \
                 reported the second commit's error {}",
                refusal.code
            ),
            Some(refusal) if refusal.may_answer_copy => return,
            Some(refusal) => {
                let message = format!(
                    "the server answered with error {}, but stored all {stored} messages",
                    refusal.code
                );
                return check.violation(REPLY, REPLY.0, message);
            }
            None => format!(
                "commit reported a rejection that the server never sent, and all {stored} messages are stored"
            ),
        };
        check.violation(RESULTS, cause::FAILURE_FOR_STORED_BATCH, message);
    }
}

fn report_missing_pub_ack(check: &mut CheckContext<'_>) {
    let message = "commit returned success without a PubAck".to_owned();
    check.violation(RESULTS, cause::COUNT_WITHOUT_PUB_ACK, message);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::{ClientChecks, Judges, PublisherConfig};
    use tidegate_model::event::{BatchNumber, Observer as _};
    use tidegate_model::nats::{BatchSequence, GapMode, StreamSequence};

    const BATCH: BatchNumber = BatchNumber(0);
    const PUB_ACK: Event = Event::PubAckSeen {
        batch: BATCH,
        duplicate: false,
        count: BatchSequence(2),
        sequence: StreamSequence(2),
    };
    const ERROR: Event = Event::RefusalSeen {
        batch: BATCH,
        code: 10_176,
    };

    /// The causes for a batch of two messages, which the stream stores only after the publisher has left.
    fn causes(reply: Option<Event>, outcome: Outcome, stored: &[u64]) -> Vec<&'static str> {
        let config = PublisherConfig {
            ack_timeout: Time::from_secs(1),
            errors_count_as_acks: false,
            fast_ingest: false,
        };
        let mut judges = Judges::new(vec![config], true).with_clients(vec![ClientChecks::Calls]);
        let mut see = |event| judges.see(Time::ZERO, &event);
        see(Event::BatchStarted {
            publisher: PublisherId(0),
            batch: BATCH,
            flow: 0,
            outstanding_acks: 0,
            gap: GapMode::Fail,
        });
        for (operation, sequence) in [(Operation::Start, 1), (Operation::Commit, 2)] {
            see(Event::Published {
                batch: BATCH,
                operation,
                bytes: 0,
                sequence: BatchSequence(sequence),
                intended: Time::ZERO,
            });
        }
        if let Some(reply) = reply {
            see(reply);
        }
        see(Event::BatchEnded {
            batch: BATCH,
            outcome,
            code: 0,
            acknowledged: BatchSequence(0),
        });
        for &sequence in stored {
            see(Event::Stored {
                batch: BATCH,
                bytes: 0,
                digest: 0,
                sequence: BatchSequence(sequence),
                stream_sequence: StreamSequence(sequence),
            });
        }
        let violations = judges.finish(Time::ZERO).violations;
        violations.iter().map(|found| found.cause).collect()
    }

    #[test]
    fn truthful_and_doubtful_outcomes_pass() {
        for (reply, outcome, stored) in [
            (Some(PUB_ACK), Outcome::Committed, &[1, 2][..]),
            (Some(ERROR), Outcome::Refused, &[]),
            (None, Outcome::TimedOut, &[1, 2]),
            (None, Outcome::TimedOut, &[]),
            (None, Outcome::ClientError, &[1, 2]),
        ] {
            assert_eq!(causes(reply, outcome, stored), [""; 0], "{outcome:?}");
        }
    }

    #[test]
    fn each_contradiction_has_its_cause() {
        use Outcome::{Committed, Refused, TimedOut};
        for (reply, outcome, stored, cause) in [
            (None, TimedOut, &[1][..], cause::PARTIAL_BATCH_STORED),
            (Some(PUB_ACK), Committed, &[2], cause::PARTIAL_BATCH_STORED),
            (Some(PUB_ACK), Committed, &[], REPLY.0),
            (Some(ERROR), Refused, &[1, 2], REPLY.0),
            (None, Committed, &[], cause::SUCCESS_FOR_UNSTORED_BATCH),
            (None, Committed, &[1, 2], cause::COUNT_WITHOUT_PUB_ACK),
            (None, Refused, &[1, 2], cause::FAILURE_FOR_STORED_BATCH),
        ] {
            assert_eq!(causes(reply, outcome, stored), [cause]);
        }
    }
}
