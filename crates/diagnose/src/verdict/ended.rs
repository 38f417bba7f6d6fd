//! Batches that the server ended, with a PubAck or an error.

use tidegate_core::machine::Time;
use tidegate_model::batch::fast::knobs::{
    BlockedAdd, CountCheck, Knobs, OnFailure, OnRefusedPublish, OnStatus,
};
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_model::nats::{GapMode, Operation};
use tidegate_observe::judge::cause;
use tidegate_report::duration;

use super::Confidence::{Certain, Likely, Possible, Unknown};
use super::{
    BATCH_EXPIRED, BATCH_REFUSED, BATCH_UNKNOWN, Case, MESSAGE_REJECTED, MESSAGE_REPEATED,
    MESSAGES_LOST, NO_RESPONDERS, Symptom,
};
use crate::batch::{Run, Wait};
use crate::capture::{CapturePoint, Notice};
use crate::timeline::error_code;

const UNKNOWN_BATCH: u16 = ErrorCode::BatchUnknown.number();
const WRONG_LAST_ID: u16 = ErrorCode::WrongLastMessageId.number();
/// A frame that follows another within this time may have crossed it on the wire, or be its direct result.
const ROUND_TRIP: Time = Time::from_millis(150);
/// nats-server's default, less a margin for the clocks.
const IDLE_TIMEOUT: Time = Time::from_millis(9_900);

impl Case<'_> {
    /// What went wrong in a batch that the server committed.
    pub(super) fn committed(&self) -> Option<Symptom> {
        let batch = self.batch;
        let (pub_ack, silence, sent) = (batch.pub_ack?, batch.silence, batch.sent());
        if batch.has_gap_at_marker() {
            return self.gap_at_marker();
        }
        let committed =
            format!("The server committed the batch of {sent} messages and sent the PubAck");
        if silence.pings > pub_ack.pings_before {
            let delay = silence
                .last_ping
                .zip(pub_ack.at)
                .map(|(ping, at)| ping.since(at));
            let has_crossed = delay.map_or(pub_ack.pings_before > 0, |delay| delay < ROUND_TRIP);
            // A client that stays after the ping's error was waiting for a delayed PubAck, which precedes that error.
            let has_stayed = self
                .stayed_after(silence.last_ping)
                .is_some_and(|stayed| stayed > ROUND_TRIP);
            if has_crossed || has_stayed || silence.pings > pub_ack.pings_before + 1 {
                return None;
            }
            let evidence = format!(
                "{committed}, but the client pinged afterwards, so it had not received it. The server answers such a \
                 ping with error {UNKNOWN_BATCH}."
            );
            return Some(self.lost_pub_ack(evidence));
        }
        if !pub_ack.answers_commit && self.client_is(|knobs| knobs.pub_ack_must_match_commit) {
            let evidence = format!(
                "{committed} to the reply subject of the last message. This client expects it on that of the \
                 end-of-batch marker."
            );
            return Some(self.symptom(Likely, &[cause::FAILURE_FOR_COMMITTED_BATCH], evidence));
        }
        // These clients unsubscribe as soon as their commit returns.
        let waited = self
            .stayed_after(pub_ack.at)
            .filter(|waited| self.is_timeout(*waited))?;
        let is_silent = |knobs: &Knobs| !knobs.ping_while_committing && !knobs.ping_counts_unsent;
        (self.client_is(is_silent) || (silence.reconnected && self.client_may(is_silent))).then(|| {
            let evidence = format!(
                "{committed}, but the client stayed subscribed for another {}, as it does when its commit times out.",
                duration(waited.as_nanos())
            );
            let confidence = if silence.reconnected { Likely } else { Possible };
            self.symptom(confidence, &[cause::PUB_ACK_LOST], evidence)
        })
    }

    /// The client pinged for a PubAck that the server had already sent.
    fn lost_pub_ack(&self, evidence: String) -> Symptom {
        // Only a broken connection loses a frame. On an intact one, the PubAck may just have been late.
        let confidence = if self.batch.silence.reconnected {
            Likely
        } else {
            Possible
        };
        let mut symptom = self.with_client(
            self.symptom(confidence, &[cause::PUB_ACK_LOST], evidence),
            |knobs| (!knobs.unknown_batch_is_in_doubt).then_some(cause::UNKNOWN_BATCH_AFTER_COMMIT),
        );
        if self.known.fit.is_named {
            symptom.suspects.truncate(1);
        }
        symptom
    }

    fn gap_at_marker(&self) -> Option<Symptom> {
        let sent = self.batch.sent();
        let evidence = format!(
            "The client sent {sent} messages and the end-of-batch marker. Its ping then carried sequence {}, and the \
             server reported that message as missing.",
            sent + 1
        );
        if !self.has_new_leader() {
            let confidence = if self.known.has_several_logs {
                Certain
            } else {
                Likely
            };
            return Some(self.symptom(confidence, &[cause::PING_COUNTS_EOB], evidence));
        }
        // The new leader never had the marker, so the gap report is true and completes the batch.
        let fails = |knobs: &Knobs| {
            knobs.on_gap == OnFailure::AwaitPubAck && self.batch.gap_mode == GapMode::Fail
        };
        let causes = [cause::FAILURE_FOR_COMMITTED_BATCH, cause::PING_COUNTS_EOB];
        self.client_is(fails)
            .then(|| self.symptom(Likely, &causes, evidence))
    }

    /// A batch that a gap, a flow error or an unsolicited PubAck ended. `None` if the capture does not show why.
    pub(super) fn ended_early(&self) -> Option<Symptom> {
        let batch = self.batch;
        if batch.has_gap_at_marker() {
            return self.gap_at_marker();
        }
        let is_fatal = batch.gap_mode == GapMode::Fail;
        let (trigger, first, what) = match (batch.rejected.filter(|_| is_fatal), batch.last_gap) {
            (Some((run, code)), _) => (
                MESSAGE_REJECTED,
                run.from,
                format!("The stream rejected {run}{}", with(code)),
            ),
            (None, Some(gap)) if gap.received < gap.expected => (
                MESSAGE_REPEATED,
                gap.expected.0,
                format!("Message {} arrived twice", gap.received),
            ),
            (None, Some(gap)) if is_fatal && gap.received > gap.expected => {
                let run = Run {
                    from: gap.expected.0,
                    to: gap.received.0 - 1,
                };
                (MESSAGES_LOST, run.from, self.describe_loss(run))
            }
            _ if batch.has_start && batch.unreadable_replies == 0 && batch.commit.is_none() => {
                let evidence = "The server sent a PubAck before any commit, without a gap report or flow error.";
                return Some(self.symptom(
                    Likely,
                    &[cause::BATCH_ENDED_SILENTLY],
                    evidence.to_owned(),
                ));
            }
            _ => return None,
        };
        let (sent, silence) = (batch.sent(), batch.silence);
        let count = batch
            .pub_ack
            .and_then(|ack| ack.count)
            .unwrap_or_else(|| first.saturating_sub(1));
        let mut evidence = format!("{what}, which ended the batch with {count} messages stored.");
        if silence.pings_after_leaving > 0 {
            return Some(self.blocked_after_end(self.symptom(Certain, &[trigger], evidence)));
        }
        let is_ping_ahead =
            trigger == MESSAGES_LOST && first == sent + 1 && silence.ping_sequence == first;
        let counts_unsent = is_ping_ahead && self.may_be_full(sent);
        let is_blocked = self.may_be_full(sent.max(silence.ping_sequence));
        if is_ping_ahead
            && !is_blocked
            && batch.commit.is_none()
            && !self.client_is(|knobs| !knobs.ping_counts_eob)
        {
            evidence += " The client pinged although its window had room, so the lost frame was its commit. If that \
                         was an end-of-batch marker, the batch is complete.";
            let symptom = self.symptom(Unknown, &[cause::COMMIT_LOST], evidence);
            return Some(self.with_client(symptom, |knobs| {
                (knobs.count_check == CountCheck::None)
                    .then_some(cause::SUCCESS_WITH_MISSING_MESSAGES)
            }));
        }
        if batch.commit.is_some() {
            evidence += &format!(" The client had already committed {sent} messages.");
        }
        let acked = batch.last_ack().map_or(0, |ack| ack.sequence);
        let mut symptom = self.with_client(self.symptom(Certain, &[trigger], evidence), |knobs| {
            let reaction = if trigger == MESSAGE_REJECTED {
                knobs.on_error
            } else {
                knobs.on_gap
            };
            let awaits_commit = matches!(reaction, OnFailure::Continue | OnFailure::StopAdding);
            let is_unchecked = matches!(
                knobs.count_check,
                CountCheck::None | CountCheck::ExactUnlessReported
            );
            if counts_unsent && knobs.ping_counts_unsent {
                Some(cause::PING_COUNTS_UNSENT)
            } else if batch.commit.is_some() && awaits_commit && is_unchecked && count < sent {
                Some(cause::SUCCESS_WITH_MISSING_MESSAGES)
            } else if count > acked && (reaction == OnFailure::Close || !knobs.reports_final_count)
            {
                Some(cause::FINAL_COUNT_DISCARDED)
            } else {
                None
            }
        });
        // These need a window size or a refused publish, which the capture cannot confirm.
        let is_skipped =
            trigger == MESSAGES_LOST && self.skipped().is_some_and(|run| run.from == first);
        if is_skipped {
            symptom
                .suspects
                .extend(self.suspect(cause::SEQUENCE_SKIPPED, |knobs| {
                    knobs.on_refused_publish == OnRefusedPublish::SkipSequence
                }));
        }
        if is_blocked && batch.commit.is_none() {
            symptom
                .suspects
                .extend(self.suspect(cause::ADD_SUCCEEDED_AFTER_END, |knobs| {
                    knobs.blocked_add == BlockedAdd::Succeed
                }));
        }
        Some(symptom)
    }

    /// The latest sequences that were missing on an unbroken client connection, which cannot lose frames.
    pub(super) fn skipped(&self) -> Option<Run> {
        let (run, has_reconnected) = self.batch.missing?;
        (!has_reconnected && self.known.capture_point == CapturePoint::Client).then_some(run)
    }

    fn describe_loss(&self, run: Run) -> String {
        let batch = self.batch;
        let missing = batch
            .missing
            .filter(|(missing, _)| missing.from == run.from);
        let is_beyond = run.from > batch.sent();
        let detail = match missing {
            _ if self.known.capture_point != CapturePoint::Client => "",
            Some((_, true)) => " after the client reconnected",
            Some((_, false)) => " on an unbroken connection",
            None if is_beyond && batch.silence.reconnected => " after the client reconnected",
            None if is_beyond => "",
            None if self.is_disturbed() => " after a leader change",
            None => " between the client's server and the stream",
        };
        format!("The server reported {run} as missing{detail}")
    }

    /// Whether a refusal ended the batch. A status only loses one message, unless the client gives up at it.
    pub(super) fn is_final(&self, code: u16) -> bool {
        let is_status = (100..1_000).contains(&code);
        !is_status
            || self.batch.acks.is_empty()
            || (self.batch.departure.is_some() && self.batch.silence.pings == 0)
    }

    /// A batch that an error in place of the PubAck ended.
    pub(super) fn refused(&self, code: u16) -> Symptom {
        let symptom = self.refusal(code);
        if self.batch.silence.pings_after_leaving > 0 {
            self.blocked_after_end(symptom)
        } else {
            symptom
        }
    }

    fn refusal(&self, code: u16) -> Symptom {
        let batch = self.batch;
        let is_status = (100..1_000).contains(&code);
        let misreads = |knobs: &Knobs| {
            (is_status && knobs.on_status == OnStatus::ParseError).then_some(cause::STATUS_MISREAD)
        };
        if batch.acks.is_empty() && batch.has_start {
            let cause = if code == 503 {
                NO_RESPONDERS
            } else {
                BATCH_REFUSED
            };
            let evidence = format!("The server answered the first message{}.", with(code));
            return self.with_client(self.symptom(Certain, &[cause], evidence), |knobs| {
                misreads(knobs).or_else(|| {
                    (!is_status && !knobs.start_error_wakes).then_some(cause::START_ERROR_IGNORED)
                })
            });
        }
        match code {
            UNKNOWN_BATCH => self.forgotten(),
            WRONG_LAST_ID => {
                let evidence = format!(
                    "The server rejected a message{}, sent as a final error.",
                    with(code)
                );
                self.symptom(Certain, &[cause::FLOW_ERROR_NEVER_SENT], evidence)
            }
            _ => {
                let evidence = format!("The server rejected a message{}.", with(code));
                let cause = if code == 503 {
                    NO_RESPONDERS
                } else {
                    MESSAGE_REJECTED
                };
                self.with_client(self.symptom(Certain, &[cause], evidence), misreads)
            }
        }
    }

    fn forgotten(&self) -> Symptom {
        let batch = self.batch;
        let has_restarted = self.final_notices().any(|notice| notice == Notice::Started);
        let acked = batch.last_ack().and_then(|ack| ack.at);
        let idle = batch
            .waits
            .last()
            .filter(|wait| acked <= Some(wait.until) && !has_restarted);
        let quiet = |wait: &Wait| {
            wait.until
                .since(wait.silence.last_ping.unwrap_or(wait.from))
        };
        if let Some(wait) =
            idle.filter(|wait| wait.silence.pings == 0 || quiet(wait) >= IDLE_TIMEOUT)
        {
            let evidence = format!(
                "Nothing arrived for {} after message {}. The server then answered{}.",
                duration(wait.length().as_nanos()),
                wait.after,
                with(UNKNOWN_BATCH)
            );
            // The server's timeout can be configured to be shorter.
            let confidence = if quiet(wait) >= IDLE_TIMEOUT {
                Likely
            } else {
                Possible
            };
            return self.symptom(confidence, &[BATCH_EXPIRED], evidence);
        }
        if batch.commit.is_some() && batch.silence.pings > 0 && !has_restarted {
            let evidence = format!(
                "The commit reached the server, but no PubAck left it. A ping was answered{}, so the batch may have \
                 been stored.",
                with(UNKNOWN_BATCH)
            );
            if batch.silence.reconnected && !self.is_disturbed() {
                return self.lost_pub_ack(
                    evidence + " A reply to a client that is reconnecting is not logged.",
                );
            }
            let is_known_bug = self.is_disturbed() && batch.commit == Some(Operation::Commit);
            let causes = [
                cause::PUB_ACK_NEVER_SENT,
                cause::UNKNOWN_BATCH_AFTER_COMMIT,
                BATCH_UNKNOWN,
            ];
            return self.symptom(
                if is_known_bug { Possible } else { Unknown },
                &causes,
                evidence,
            );
        }
        let when = if has_restarted {
            "After a restart, the"
        } else {
            "The"
        };
        let evidence = format!("{when} server answered{}.", with(UNKNOWN_BATCH));
        self.symptom(Certain, &[BATCH_UNKNOWN], evidence)
    }
}

/// An error code after a verb. A truncated payload may lack it.
pub(super) fn with(code: u16) -> String {
    match code {
        0 => " with an error".to_owned(),
        _ => format!(" with error {}", error_code(code)),
    }
}
