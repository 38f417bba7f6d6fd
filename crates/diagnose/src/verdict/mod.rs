//! Decides how a batch ended, and which causes fit.
//!
//! A capture shows what reached the server and what the server sent. It shows neither what reached the client nor what
//! its calls returned, so a cause that depends on those is derived from the client's profile and is never certain.

mod ended;
mod lead;
mod unfinished;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_model::batch::fast::knobs::Knobs;
use tidegate_model::event::Outcome;
use tidegate_model::nats::GapMode;
use tidegate_observe::judge::cause;
use tidegate_report::duration;
use tidegate_scenario::ProfileName;

use crate::Hints;
use crate::batch::{Ack, Batch, Wait};
use crate::capture::{CapturePoint, Notice};
use crate::client::Fit;
use crate::incident::{self, Suspicion, Vitals};

pub(crate) use self::lead::{MAX_QUOTES, RECONNECT_LIMIT, sentence};

pub(crate) const MESSAGES_LOST: &str = "messages-lost";
pub(crate) const MESSAGE_REPEATED: &str = "message-repeated";
pub(crate) const MESSAGE_REJECTED: &str = "message-rejected";
pub(crate) const BATCH_REFUSED: &str = "batch-refused";
pub(crate) const BATCH_EXPIRED: &str = "batch-expired";
pub(crate) const BATCH_UNKNOWN: &str = "batch-unknown";
pub(crate) const NO_RESPONDERS: &str = "no-responders";

/// The causes of batches that fail although neither side broke the protocol.
const FAILURES: [(&str, &str); 7] = [
    (
        MESSAGES_LOST,
        "messages were lost, and the gap ended the batch",
    ),
    (
        MESSAGE_REPEATED,
        "a sequence arrived twice, which ended the batch",
    ),
    (MESSAGE_REJECTED, "the stream rejected a message"),
    (BATCH_REFUSED, "the server refused to open the batch"),
    (
        BATCH_EXPIRED,
        "the publisher was idle for so long that the server removed the batch",
    ),
    (BATCH_UNKNOWN, "the server no longer knew the batch"),
    (NO_RESPONDERS, "no stream was listening on the subject"),
];
const STALLS: [&str; 15] = [
    cause::WINDOW_DEADLOCK,
    cause::FLOW_ACK_LOST_NO_PING,
    cause::FIRST_ACK_LOST_NO_PING,
    cause::MESSAGES_LOST_NO_PING,
    cause::REJECTED_WINDOW,
    cause::FIRST_ACK_NEVER_SENT,
    cause::FLOW_ACK_NEVER_SENT,
    cause::PUB_ACK_NEVER_SENT,
    cause::MESSAGES_NOT_STORED,
    cause::NO_LEADER,
    cause::BATCH_FORGOTTEN,
    cause::START_LOST,
    cause::COMMIT_LOST,
    cause::PUB_ACK_LOST,
    cause::PINGS_UNANSWERED,
];
/// The largest number of outstanding acks that ADR-50 allows.
pub(crate) const MAX_OUTSTANDING: u64 = 3;
/// Without a hint, a client that leaves sooner is not taken to have timed out.
pub(crate) const MIN_TIMEOUT: Time = Time::from_millis(450);
/// The longest time from the loss of a leader to the notice of its successor.
pub(crate) const ELECTION: Time = Time::from_secs(15);

/// An older ack is no evidence of progress, unless it covers every message and the publisher has paused as long before.
pub(crate) const PROGRESS: Time = Time::from_secs(1);

/// The class of a cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Kind {
    /// The publisher waited for a reply that would not come.
    Stall,
    /// The client or the server broke a guarantee.
    Violation,
    /// The batch failed, and both sides followed the protocol.
    Failed,
    /// A server reported a problem, and the capture does not show what publishers made of it.
    Warning,
}

impl Kind {
    pub(crate) fn of(cause: &str) -> Self {
        if STALLS.contains(&cause) {
            Self::Stall
        } else if FAILURES.iter().any(|(id, _)| *id == cause)
            || incident::cause::describe(cause).is_some()
        {
            Self::Failed
        } else {
            Self::Violation
        }
    }

    /// The name used in reports.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Stall => "stall",
            Self::Violation => "violation",
            Self::Failed => "failed",
            Self::Warning => "warning",
        }
    }
}

/// Explains a cause in one sentence.
pub(crate) fn meaning(cause: &str) -> &'static str {
    let failure = FAILURES
        .iter()
        .find(|(id, _)| *id == cause)
        .map(|(_, text)| *text);
    failure
        .or_else(|| Some(incident::cause::describe(cause)?.meaning))
        .or_else(|| cause::explanation(cause))
        .unwrap_or_default()
}

/// The causes of batches that fail within the protocol, each with its meaning.
pub fn batch_failures() -> impl Iterator<Item = (&'static str, &'static str)> {
    FAILURES.into_iter()
}

/// How well a capture supports a cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Confidence {
    /// Several causes fit equally well.
    Unknown,
    /// It fits best, but the capture lacks the evidence to exclude others.
    Possible,
    /// It follows from the frames and the known behaviour of the client or server.
    Likely,
    /// The frames show it.
    Certain,
}

impl Confidence {
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Possible => "possible",
            Self::Likely => "likely",
            Self::Certain => "certain",
        }
    }
}

/// How a batch stands at the end of the capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum State {
    /// Its PubAck reports success.
    Committed,
    /// The server ended or rejected it.
    Failed,
    /// Its publisher waited for a reply that did not come.
    Stalled,
    /// The client left without a commit, and with no sign of a problem.
    Abandoned,
    /// The capture ends first.
    Open,
    /// The capture lacks its replies.
    Unreadable,
}

impl State {
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Committed => "committed",
            Self::Failed => "failed",
            Self::Stalled => "stalled",
            Self::Abandoned => "abandoned",
            Self::Open => "open",
            Self::Unreadable => "unreadable",
        }
    }
}

/// What is known about a batch besides its frames.
pub(crate) struct BatchContext<'a> {
    pub(crate) hints: Hints,
    pub(crate) fit: Fit,
    pub(crate) capture_point: CapturePoint,
    /// Sorted by time.
    pub(crate) notices: &'a [(Time, Notice)],
    pub(crate) vitals: &'a Vitals,
    /// The incidents that may have hit the batch, apart from the errors in its replies.
    pub(crate) suspicions: Vec<Suspicion>,
    pub(crate) capture_end: Option<Time>,
    /// When a server last reloaded its configuration.
    pub(crate) reloaded_at: Option<Time>,
    /// A missing reply was not sent, rather than not captured.
    pub(crate) shows_replies: bool,
    pub(crate) is_clustered: bool,
    pub(crate) has_several_logs: bool,
    pub(crate) server_version: Option<&'a str>,
}

impl BatchContext<'_> {
    pub(crate) fn notices_in(&self, from: Option<Time>, until: Option<Time>) -> &[(Time, Notice)] {
        let (Some(from), Some(until)) = (from, until) else {
            return &[];
        };
        let later = &self.notices[self.notices.partition_point(|(at, _)| *at < from)..];
        &later[..later.partition_point(|(at, _)| *at <= until)]
    }

    /// Whether the stream may be replicated. A subscriber cannot tell.
    pub(crate) fn may_be_clustered(&self) -> bool {
        self.is_clustered || self.capture_point == CapturePoint::Subscriber
    }
}

/// A cause that fits, and the profiles with which it does.
#[derive(Clone, Debug)]
pub(crate) struct Suspect {
    pub(crate) cause: &'static str,
    pub(crate) profiles: Vec<ProfileName>,
}

/// What the client or the protocol made of a failure.
#[derive(Clone, Debug)]
pub(crate) struct Consequence {
    pub(crate) suspect: Suspect,
    pub(crate) confidence: Confidence,
}

/// The evidence that a batch went wrong.
#[derive(Clone, Debug)]
pub(crate) struct Symptom {
    pub(crate) evidence: String,
    /// That of the first suspect.
    pub(crate) confidence: Confidence,
    /// The best fit first.
    pub(crate) suspects: Vec<Suspect>,
    pub(crate) consequence: Option<Consequence>,
    /// The lines of the captures that report the cause, and what followed.
    pub(crate) sources: Vec<Suspicion>,
    /// A server lost its leadership, a route or its process near the end of the batch.
    pub(crate) is_disturbed: bool,
}

/// How a batch stands, and what went wrong.
pub(crate) struct Judgement {
    pub(crate) state: State,
    pub(crate) symptom: Option<Symptom>,
    /// The batch is open, and was advancing when the capture ended.
    pub(crate) is_progressing: bool,
}

pub(crate) fn judge(batch: &Batch, context: &BatchContext<'_>) -> Judgement {
    let case = Case {
        batch,
        known: context,
    };
    let (state, symptom) = by_frames(&case);
    let symptom = case.lead(state, symptom);
    let is_explained = symptom
        .as_ref()
        .is_some_and(|symptom| symptom.suspects[0].cause != incident::cause::PUBLISHER_LEFT);
    let state = match state {
        State::Open | State::Abandoned | State::Unreadable
            if is_explained && batch.pub_ack.is_none() =>
        {
            State::Failed
        }
        state => state,
    };
    Judgement {
        state,
        symptom,
        is_progressing: state == State::Open && case.is_progressing(),
    }
}

/// Judges a batch by its own frames alone.
fn by_frames(case: &Case<'_>) -> (State, Option<Symptom>) {
    let (batch, context) = (case.batch, case.known);
    let is_fatal = batch.gap_mode == GapMode::Fail || batch.pub_ack.is_some();
    if batch.is_committed() {
        return (State::Committed, case.committed());
    }
    match batch.failure() {
        _ if batch.unreadable_replies > 0 && batch.failure().is_none() => (State::Unreadable, None),
        Some((Outcome::EndedByServer, _)) if is_fatal => match case.ended_early() {
            Some(symptom) => (State::Failed, Some(symptom)),
            None => (State::Unreadable, None),
        },
        Some((Outcome::Refused | Outcome::NoResponders, code)) if case.is_final(code) => {
            (State::Failed, Some(case.refused(code)))
        }
        _ if !context.shows_replies || batch.sent() == 0 => (State::Unreadable, None),
        _ => match (case.unfinished(), batch.departure) {
            (Some(symptom), _) if Kind::of(symptom.suspects[0].cause) == Kind::Stall => {
                (State::Stalled, Some(symptom))
            }
            (Some(symptom), _) => (State::Failed, Some(symptom)),
            (None, Some(_)) => (State::Abandoned, None),
            (None, None) => (State::Open, None),
        },
    }
}

/// A batch under judgement.
struct Case<'a> {
    batch: &'a Batch,
    known: &'a BatchContext<'a>,
}

impl Case<'_> {
    /// A symptom whose causes fit any client, the best first.
    fn symptom(
        &self,
        confidence: Confidence,
        causes: &[&'static str],
        evidence: String,
    ) -> Symptom {
        let profiles = &self.known.fit.profiles;
        Symptom {
            evidence,
            confidence,
            suspects: causes
                .iter()
                .map(|cause| Suspect {
                    cause,
                    profiles: profiles.clone(),
                })
                .collect(),
            consequence: None,
            sources: Vec::new(),
            is_disturbed: self.is_disturbed(),
        }
    }

    /// How long the captures go on after the batch's last frame.
    fn quiet(&self) -> Option<Time> {
        Some(self.known.capture_end?.since(self.batch.last_at?))
    }

    /// Whether the server was still acknowledging messages when the captures ended.
    ///
    /// Messages within the window prove nothing, because the log does not show whether a stream received them.
    fn is_progressing(&self) -> bool {
        let batch = self.batch;
        let (Some(end), Some(ack), Some(sent_at)) = (
            self.known.capture_end,
            batch.last_ack(),
            batch.silence.since,
        ) else {
            return false;
        };
        let Some(acked_at) = ack.at else {
            return false;
        };
        let longest = batch
            .waits
            .iter()
            .map(Wait::length)
            .max()
            .unwrap_or_default();
        let is_recent = |at: Time| end.since(at) <= PROGRESS.max(longest + longest);
        let is_rejecting = batch
            .rejected
            .is_some_and(|(run, _)| run.to >= batch.sent());
        let is_suspect = self.known.suspicions.iter().any(|suspicion| {
            suspicion.confidence >= Confidence::Likely
                || suspicion.evidence.is_some()
                || suspicion.mark.at > ack.at
        });
        // The first ack has sequence 0, and answers message 1.
        let is_all_acked = ack.sequence.max(1) >= batch.sent() && batch.commit.is_none();
        is_recent(sent_at)
            && (is_all_acked || end.since(acked_at) <= PROGRESS)
            && self.known.reloaded_at < ack.at
            && batch.silence.pings == 0
            && !is_rejecting
            && !is_suspect
    }

    /// Adds the causes that depend on the client. If the client is known, its cause is the consequence.
    fn with_client(
        &self,
        mut symptom: Symptom,
        cause_with: impl Fn(&Knobs) -> Option<&'static str>,
    ) -> Symptom {
        let fit = &self.known.fit;
        for &profile in &fit.profiles {
            let Some(cause) = cause_with(&profile.knobs()) else {
                continue;
            };
            match symptom
                .suspects
                .iter_mut()
                .find(|suspect| suspect.cause == cause)
            {
                Some(suspect) if suspect.profiles.contains(&profile) => {}
                Some(suspect) => suspect.profiles.push(profile),
                None if fit.is_named => {
                    symptom.consequence = Some(Consequence {
                        suspect: Suspect {
                            cause,
                            profiles: vec![profile],
                        },
                        confidence: symptom
                            .confidence
                            .clamp(Confidence::Possible, Confidence::Likely),
                    });
                }
                None => symptom.suspects.push(Suspect {
                    cause,
                    profiles: vec![profile],
                }),
            }
        }
        symptom
    }

    /// Notes that the client's call stayed blocked after the batch had ended, which its pings show.
    fn blocked_after_end(&self, mut symptom: Symptom) -> Symptom {
        symptom.evidence +=
            " The client unsubscribed and then went on pinging, so its call was still blocked.";
        symptom.suspects.truncate(1);
        symptom.consequence = Some(Consequence {
            suspect: Suspect {
                cause: cause::BLOCKED_AFTER_END,
                profiles: self.known.fit.profiles.clone(),
            },
            confidence: Confidence::Certain,
        });
        symptom
    }

    /// A cause that needs a client with this behaviour, if one fits.
    fn suspect(&self, cause: &'static str, behaviour: impl Fn(&Knobs) -> bool) -> Option<Suspect> {
        let mut profiles = self.known.fit.profiles.clone();
        profiles.retain(|profile| behaviour(&profile.knobs()));
        (!profiles.is_empty()).then_some(Suspect { cause, profiles })
    }

    /// Whether the client is known, and behaves like this.
    fn client_is(&self, behaviour: impl Fn(&Knobs) -> bool) -> bool {
        self.known.fit.is_named && self.client_may(behaviour)
    }

    fn client_may(&self, behaviour: impl Fn(&Knobs) -> bool) -> bool {
        self.known
            .fit
            .profiles
            .iter()
            .any(|profile| behaviour(&profile.knobs()))
    }

    /// Whether a client that holds `ack` has a full window at `sent`.
    fn is_full(&self, ack: &Ack, sent: u64) -> bool {
        ack.fills_window(sent)
            .is_some_and(|windows| match self.known.hints.outstanding_acks {
                Some(outstanding) => windows == u64::from(outstanding),
                None => windows <= MAX_OUTSTANDING.max(self.batch.outstanding_at_least),
            })
    }

    fn may_be_full(&self, sent: u64) -> bool {
        self.batch.acks.iter().any(|ack| self.is_full(ack, sent))
    }

    /// How long the client stayed after `since`, if it left and the capture has timestamps.
    fn stayed_after(&self, since: Option<Time>) -> Option<Time> {
        Some(self.batch.departure?.at?.since(since?))
    }

    /// Whether a wait is long enough to have been an ack timeout.
    fn is_timeout(&self, waited: Time) -> bool {
        let hint = self.known.hints.ack_timeout;
        waited
            >= hint.map_or(MIN_TIMEOUT, |timeout| {
                Time::from_nanos(timeout.as_nanos() / 10 * 8)
            })
    }

    /// The notices from the last sign of a healthy stream to the end of the batch.
    fn final_notices(&self) -> impl Iterator<Item = Notice> {
        let batch = self.batch;
        let healthy = batch
            .acks
            .iter()
            .rfind(|ack| ack.at <= batch.silence.since)
            .and_then(|ack| ack.at);
        let notices = self
            .known
            .notices_in(healthy.or(batch.started_at), batch.last_at);
        notices.iter().map(|(_, notice)| *notice)
    }

    /// Whether an election ended soon after the batch, and so may have been in progress.
    fn precedes_election(&self) -> bool {
        let end = self.batch.last_at;
        let notices = self.known.notices_in(end, end.map(|end| end + ELECTION));
        notices
            .iter()
            .any(|(_, notice)| *notice == Notice::LeaderElected)
    }

    fn has_new_leader(&self) -> bool {
        self.final_notices()
            .any(|notice| notice == Notice::LeaderElected)
    }

    fn is_disturbed(&self) -> bool {
        self.final_notices()
            .any(|notice| notice != Notice::SlowConsumer)
            || self.precedes_election()
    }

    /// How the wait since the last message ended, as the end of a sentence.
    fn aftermath(&self) -> String {
        let silence = self.batch.silence;
        let pings = match silence.pings {
            0 => "No ping arrived".to_owned(),
            1 => "It pinged once".to_owned(),
            count => format!("It pinged {count} times"),
        };
        // Pings that arrive at once were a backlog, so the log's times do not show the wait.
        let waited = self.stayed_after(silence.since);
        let waited = waited.filter(|waited| silence.pings == 0 || *waited >= MIN_TIMEOUT);
        match (self.batch.departure, waited) {
            (Some(_), Some(waited)) => format!(
                "{pings}, and the client left after {}.",
                duration(waited.as_nanos())
            ),
            (Some(_), None) => format!("{pings}, and the client left."),
            (None, _) => format!("{pings} before the capture ends."),
        }
    }
}
