//! Batches that the server did not end. The client may have been waiting, or merely idle.

use tidegate_core::machine::Time;
use tidegate_model::batch::fast::knobs::{Knobs, OnStatus};
use tidegate_model::nats::GapMode;
use tidegate_observe::judge::cause;

use super::Confidence::{Certain, Likely, Possible, Unknown};
use super::ended::with;
use super::{Case, NO_RESPONDERS, Symptom};
use crate::batch::Ack;
use crate::capture::{CapturePoint, Notice};

/// Above the default ack timeout of every client, and the server's idle timeout.
const MAX_DEFAULT_TIMEOUT: Time = Time::from_secs(11);

/// How the client's last wait ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Exit {
    /// The capture ends too early to tell.
    Pending,
    /// It left at once, so it was not waiting.
    Prompt,
    /// It left after a wait, or fell silent for good.
    GaveUp,
    /// It left, and the capture has no timestamps.
    Untimed,
}

impl Case<'_> {
    pub(super) fn unfinished(&self) -> Option<Symptom> {
        let (batch, exit) = (self.batch, self.exit());
        let Some(ack) = batch.last_ack() else {
            return self.unopened(exit);
        };
        if batch.commit.is_none()
            && let Some(symptom) = self
                .rejections(ack, exit)
                .or_else(|| self.deadlock(ack, exit))
        {
            return Some(symptom);
        }
        match exit {
            Exit::Pending => None,
            Exit::Prompt => self.interrupted(),
            _ if batch.commit.is_some() => Some(self.commit_unanswered()),
            _ if batch.sent().max(batch.silence.ping_sequence) >= ack.due() => {
                self.ack_overdue(ack, exit)
            }
            _ => self.nothing_owed(ack, exit),
        }
    }

    fn exit(&self) -> Exit {
        let (batch, silence) = (self.batch, self.batch.silence);
        let Some(departure) = batch.departure else {
            let quiet = self.quiet();
            let limit = self
                .known
                .hints
                .ack_timeout
                .map_or(MAX_DEFAULT_TIMEOUT, |timeout| timeout + timeout);
            // A subscriber never sees a client leave. In a server's log, one that has not left may still resume.
            let is_blind = self.known.capture_point == CapturePoint::Subscriber;
            let has_stopped =
                quiet.is_some_and(|quiet| quiet >= limit) && (is_blind || silence.pings > 0);
            return if has_stopped {
                Exit::GaveUp
            } else {
                Exit::Pending
            };
        };
        // A client whose connection closed may have continued on a server whose log is missing.
        let may_have_moved =
            !departure.is_explicit && self.known.is_clustered && !self.known.has_several_logs;
        match self.stayed_after(silence.since) {
            _ if may_have_moved && silence.pings < 2 => Exit::Pending,
            _ if silence.pings >= 2 => Exit::GaveUp,
            Some(waited) if self.is_timeout(waited) => Exit::GaveUp,
            None if silence.pings > 0 => Exit::GaveUp,
            Some(_) => Exit::Prompt,
            None => Exit::Untimed,
        }
    }

    /// Whether the client was reconnecting when a reply was due. A reply without a subscriber is not logged.
    fn missed_reply(&self) -> bool {
        let silence = self.batch.silence;
        silence.reconnected && silence.pings == 0 && !self.is_disturbed()
    }

    /// The server sent no ack at all.
    fn unopened(&self, exit: Exit) -> Option<Symptom> {
        let batch = self.batch;
        if !batch.has_start {
            return (exit == Exit::GaveUp && batch.silence.pings > 0).then(|| {
                let evidence = format!(
                    "The server answered nothing in this capture. {}",
                    self.aftermath()
                );
                self.symptom(
                    Unknown,
                    &[cause::NO_LEADER, cause::PINGS_UNANSWERED],
                    evidence,
                )
            });
        }
        // A client that continued must have received an ack that the capture lacks.
        if batch.sent() > 1 || exit == Exit::Pending {
            return None;
        }
        let evidence = format!(
            "The first message reached the server, which logged no reply. {}",
            self.aftermath()
        );
        Some(match exit {
            Exit::Prompt => {
                let evidence = format!(
                    "{evidence} nats-server does not log status 503, which would explain that."
                );
                self.with_client(
                    self.symptom(Possible, &[NO_RESPONDERS], evidence),
                    misreads_status,
                )
            }
            _ if self.known.vitals.no_ack() == Some(true) => {
                let evidence = format!("{evidence} The stream's configuration turns off acks.");
                self.symptom(Likely, &[cause::FIRST_ACK_NEVER_SENT], evidence)
            }
            Exit::Untimed => self.symptom(
                Unknown,
                &[NO_RESPONDERS, cause::FIRST_ACK_NEVER_SENT],
                evidence,
            ),
            _ if self.is_disturbed() => {
                self.symptom(Unknown, &[cause::NO_LEADER, cause::START_LOST], evidence)
            }
            _ if self.missed_reply() => {
                self.symptom(Likely, &[cause::FIRST_ACK_LOST_NO_PING], evidence)
            }
            // Any other subscriber to the subject suppresses status 503.
            _ if self.known.may_be_clustered() => {
                let causes = [
                    cause::FIRST_ACK_NEVER_SENT,
                    cause::START_LOST,
                    cause::NO_LEADER,
                ];
                self.symptom(Unknown, &causes, evidence)
            }
            _ => self.symptom(
                Unknown,
                &[NO_RESPONDERS, cause::FIRST_ACK_NEVER_SENT],
                evidence,
            ),
        })
    }

    /// In gap mode ok, the last messages were rejected.
    fn rejections(&self, ack: Ack, exit: Exit) -> Option<Symptom> {
        let (batch, sent) = (self.batch, self.batch.sent());
        let (run, code) = batch.rejected.filter(|_| batch.gap_mode == GapMode::Ok)?;
        let has_left = matches!(exit, Exit::Prompt | Exit::Untimed) && batch.silence.pings == 0;
        if has_left && run.to >= ack.sequence && self.client_is(|knobs| knobs.error_closes_ok_batch)
        {
            let evidence = format!(
                "The stream rejected {run}{}. Gap mode ok tolerates that, but the client left without a commit.",
                with(code)
            );
            return Some(self.symptom(Likely, &[cause::CLOSED_IN_GAP_MODE_OK], evidence));
        }
        let is_starved = run.from <= ack.due() && ack.due() <= sent && run.to >= sent;
        let confidence = match exit {
            _ if !is_starved => return None,
            _ if batch.silence.pings > 0
                && (self.is_full(&ack, sent) || self.is_full(&ack, sent + 1)) =>
            {
                Certain
            }
            Exit::GaveUp => Likely,
            Exit::Pending | Exit::Prompt | Exit::Untimed => return None,
        };
        let evidence = format!(
            "The stream rejected {run}{}. The last flow ack was for {}, and the next needs an accepted message from {} \
             on. {}",
            with(code),
            ack.sequence,
            ack.due(),
            self.aftermath()
        );
        Some(self.symptom(confidence, &[cause::REJECTED_WINDOW], evidence))
    }

    /// The client waits one message before the ack is due. Such a client never gets past its first window.
    fn deadlock(&self, ack: Ack, exit: Exit) -> Option<Symptom> {
        let (batch, sent) = (self.batch, self.batch.sent());
        let silence = batch.silence;
        let is_short = sent + 1 == ack.due() && silence.ping_sequence == sent && ack.sequence <= 1;
        // One ping may be a keep-alive, or cross a slow first ack.
        let has_waited = silence.pings >= 2 || (silence.pings == 1 && exit == Exit::GaveUp);
        let has_one_ack = self
            .known
            .hints
            .outstanding_acks
            .is_none_or(|outstanding| outstanding == 1);
        if !is_short || !has_waited || !has_one_ack {
            return None;
        }
        let evidence = format!(
            "The server sends its next flow ack at message {}, but the client stopped after {sent}. {}",
            ack.due(),
            self.aftermath()
        );
        let confidence = match (self.known.fit.contradicted, silence.repeated_acks) {
            (Some(_), _) => Possible,
            (None, 0) => Likely,
            (None, _) => Certain,
        };
        Some(self.symptom(confidence, &[cause::WINDOW_DEADLOCK], evidence))
    }

    /// The client left at once. While a stream has no leader, its messages get status 503, which is not logged.
    fn interrupted(&self) -> Option<Symptom> {
        let batch = self.batch;
        let is_drained = self
            .final_notices()
            .any(|notice| notice == Notice::Stopping)
            && batch
                .departure
                .is_some_and(|departure| !departure.is_explicit);
        let fails = |knobs: &Knobs| match knobs.on_status {
            OnStatus::FailStartOrCommit => batch.commit.is_some(),
            OnStatus::FailUnlessGapsOk => batch.gap_mode == GapMode::Fail,
            OnStatus::Ignore => false,
            _ => true,
        };
        if !self.is_disturbed() || is_drained || !self.client_may(fails) {
            return None;
        }
        let evidence = format!(
            "The client left right after message {}, while the cluster was changing. A stream without a leader answers \
             with status 503, which nats-server does not log.",
            batch.sent()
        );
        let mut symptom = self.symptom(Possible, &[], evidence);
        symptom.suspects.extend(self.suspect(NO_RESPONDERS, fails));
        Some(self.with_client(symptom, misreads_status))
    }

    fn commit_unanswered(&self) -> Symptom {
        let batch = self.batch;
        let evidence = format!(
            "The commit reached the server, but no PubAck left it. {}",
            self.aftermath()
        );
        let is_rejected = batch
            .rejected
            .is_some_and(|(run, _)| run.to == batch.sent());
        let (confidence, causes): (_, &[_]) = if self.has_new_leader() {
            (Likely, &[cause::COMMIT_LOST])
        } else if self.missed_reply() {
            (Likely, &[cause::PUB_ACK_LOST])
        } else if is_rejected {
            (Likely, &[cause::PUB_ACK_NEVER_SENT])
        } else if self.known.may_be_clustered() {
            return self.outage(cause::COMMIT_LOST, evidence);
        } else {
            (
                Unknown,
                &[cause::PUB_ACK_NEVER_SENT, cause::MESSAGES_NOT_STORED],
            )
        };
        self.symptom(confidence, causes, evidence)
    }

    /// The message that triggers the next ack has reached the server.
    fn ack_overdue(&self, ack: Ack, exit: Exit) -> Option<Symptom> {
        let silence = self.batch.silence;
        if exit == Exit::Untimed {
            return None;
        }
        let evidence = format!(
            "Messages up to {} reached the server, but it sent no flow ack after the one for {}. {}",
            self.batch.sent(),
            ack.sequence,
            self.aftermath()
        );
        let lost = if silence.pings > 0 {
            cause::PINGS_UNANSWERED
        } else {
            cause::MESSAGES_LOST_NO_PING
        };
        Some(
            if self.final_notices().any(|notice| notice == Notice::Started)
                && !self.known.is_clustered
            {
                self.symptom(Likely, &[cause::BATCH_FORGOTTEN], evidence)
            } else if self.has_new_leader() {
                self.symptom(
                    if silence.pings > 0 { Possible } else { Likely },
                    &[lost],
                    evidence,
                )
            } else if self.missed_reply() {
                self.symptom(Likely, &[cause::FLOW_ACK_LOST_NO_PING], evidence)
            } else if self.known.may_be_clustered() {
                self.outage(lost, evidence)
            } else {
                self.symptom(
                    Possible,
                    &[cause::MESSAGES_NOT_STORED, cause::FLOW_ACK_NEVER_SENT],
                    evidence,
                )
            },
        )
    }

    /// A replicated stream that does not answer. `lost` is the cause if a frame was lost between the servers.
    fn outage(&self, lost: &'static str, evidence: String) -> Symptom {
        let silence = self.batch.silence;
        let has_lost_quorum = self
            .final_notices()
            .any(|notice| notice == Notice::QuorumLost);
        if silence.pings > 0 && silence.repeated_acks >= silence.pings && !has_lost_quorum {
            let evidence = format!(
                "{evidence} The leader answered each ping, so it was waiting for a quorum or its disk."
            );
            return self.symptom(
                Possible,
                &[cause::MESSAGES_NOT_STORED, cause::NO_LEADER],
                evidence,
            );
        }
        let confidence = match (has_lost_quorum, self.precedes_election()) {
            (true, _) => Likely,
            (false, true) => Possible,
            (false, false) => Unknown,
        };
        self.symptom(
            confidence,
            &[cause::NO_LEADER, cause::MESSAGES_NOT_STORED, lost],
            evidence,
        )
    }

    /// The server has answered all that it received.
    fn nothing_owed(&self, ack: Ack, exit: Exit) -> Option<Symptom> {
        let (batch, sent) = (self.batch, self.batch.sent());
        let silence = batch.silence;
        let aftermath = self.aftermath();
        let lacks_ack = |sent| {
            batch
                .acks
                .iter()
                .rev()
                .skip(1)
                .any(|earlier| self.is_full(earlier, sent))
        };
        if silence.pings > 0 {
            // Otherwise these were keep-alive pings.
            let is_blocked = sent == 1 || lacks_ack(sent) || lacks_ack(sent + 1);
            let evidence = format!(
                "The flow ack for {} opened the window, but the client did not continue. {aftermath}",
                ack.sequence
            );
            return is_blocked
                .then(|| self.symptom(Possible, &[cause::PINGS_UNANSWERED], evidence));
        }
        let confidence = match exit {
            Exit::Untimed if !self.known.fit.is_named => return None,
            Exit::Untimed => Possible,
            _ if self.known.capture_point == CapturePoint::Subscriber => Possible,
            // Only a broken connection loses a frame. On an intact one, the application may have been idle.
            _ if silence.reconnected || self.known.hints.ack_timeout.is_some() => Likely,
            _ => Possible,
        };
        if sent == 1 && batch.has_start {
            let evidence = format!(
                "The server sent the first flow ack, but no second message arrived. {aftermath}"
            );
            let mut symptom = self.symptom(confidence, &[], evidence);
            symptom
                .suspects
                .extend(self.suspect(cause::FIRST_ACK_LOST_NO_PING, |knobs| {
                    !knobs.ping_while_opening
                }));
            return Some(symptom).filter(|symptom| !symptom.suspects.is_empty());
        }
        // Any other client would have pinged, so its application was idle.
        let never_pings = |knobs: &Knobs| !knobs.ping_while_blocked;
        let lost_ack = self
            .suspect(cause::FLOW_ACK_LOST_NO_PING, never_pings)
            .filter(|_| lacks_ack(sent));
        let lost_messages = self.suspect(cause::MESSAGES_LOST_NO_PING, never_pings);
        let lost_commit = self.suspect(cause::COMMIT_LOST, |knobs| !knobs.ping_while_committing);
        let (confidence, suspects, what) = match (lost_ack.is_some(), silence.reconnected) {
            (true, false) => (
                confidence,
                [lost_ack, None, None],
                "which fills the window unless the last flow ack arrived",
            ),
            (true, true) => (
                Unknown,
                [lost_ack, lost_messages, lost_commit],
                "and then the client reconnected",
            ),
            (false, true) => (
                Possible,
                [lost_messages, lost_commit, None],
                "and then the client reconnected",
            ),
            (false, false) if exit == Exit::Untimed || !self.known.fit.is_named => return None,
            (false, false) => (
                Unknown,
                [lost_commit, lost_messages, None],
                "although the window had room; the application may also have been idle",
            ),
        };
        let confidence = if self.known.fit.is_named {
            confidence
        } else {
            confidence.min(Possible)
        };
        let evidence = format!("The last message to arrive was {sent}, {what}. {aftermath}");
        let mut symptom = self.symptom(confidence, &[], evidence);
        symptom.suspects.extend(suspects.into_iter().flatten());
        if confidence == Unknown && symptom.suspects.len() == 1 {
            symptom.confidence = Possible;
        }
        Some(symptom).filter(|symptom| !symptom.suspects.is_empty())
    }
}

fn misreads_status(knobs: &Knobs) -> Option<&'static str> {
    (knobs.on_status == OnStatus::ParseError).then_some(cause::STATUS_MISREAD)
}
