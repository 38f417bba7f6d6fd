//! Puts the first thing that went wrong before what the frames and the client made of it.

use tidegate_core::machine::Time;
use tidegate_model::nats::GapMode;
use tidegate_observe::judge::cause;

use super::Confidence::{Certain, Likely, Possible, Unknown};
use super::{
    BATCH_EXPIRED, BATCH_REFUSED, BATCH_UNKNOWN, Case, Consequence, MESSAGE_REJECTED,
    MESSAGES_LOST, NO_RESPONDERS, State, Symptom,
};
use crate::capture::CapturePoint;
use crate::incident::{Suspicion, cause as incident};

/// By default, the server removes a batch that has been idle for 10 s.
const IDLE_LIMIT: Time = Time::from_secs(11);
/// Clients try to reconnect within about 2 s.
pub(crate) const RECONNECT_LIMIT: Time = Time::from_secs(5);
/// The most phrases of the servers that a finding quotes.
pub(crate) const MAX_QUOTES: usize = 4;
/// What a rejected message can lead to.
const AFTER_REJECTION: [&str; 4] = [
    cause::REJECTED_WINDOW,
    cause::CLOSED_IN_GAP_MODE_OK,
    cause::FLOW_ERROR_NEVER_SENT,
    cause::PUB_ACK_NEVER_SENT,
];
/// The incidents that lose frames or a leader, and what that can lead to.
const LOSSES: [&str; 8] = [
    incident::CONNECTION_LOST,
    incident::CONNECTION_CLOSED,
    incident::SLOW_CONSUMER,
    incident::ROUTE_LOST,
    incident::QUORUM_LOST,
    incident::LEADER_CHANGED,
    incident::SERVER_STOPPED,
    incident::SERVER_RESTARTED,
];
const AFTER_LOSS: [&str; 8] = [
    cause::FLOW_ACK_LOST_NO_PING,
    cause::FIRST_ACK_LOST_NO_PING,
    cause::MESSAGES_LOST_NO_PING,
    cause::COMMIT_LOST,
    cause::PUB_ACK_LOST,
    cause::MESSAGES_NOT_STORED,
    cause::NO_LEADER,
    cause::BATCH_FORGOTTEN,
];
/// These say how a batch ended, but not why.
const OUTCOMES: [&str; 3] = [NO_RESPONDERS, BATCH_UNKNOWN, MESSAGES_LOST];

impl Case<'_> {
    /// Leads with the best-supported incident that hit the batch, and of equally supported ones the earliest.
    pub(super) fn lead(&self, state: State, symptom: Option<Symptom>) -> Option<Symptom> {
        let suspicions = self.suspicions(state, symptom.as_ref());
        let first = suspicions
            .iter()
            .min_by_key(|suspicion| (std::cmp::Reverse(suspicion.confidence), suspicion.mark));
        let mut symptom = match first {
            Some(first) => self.led_by(first, symptom),
            None => symptom.or_else(|| self.desertion(state))?,
        };
        let cause = symptom.suspects[0].cause;
        let mut quotes: Vec<_> = suspicions
            .iter()
            .filter(|other| other.statement.cause == cause || other.confidence >= Likely)
            .chain(
                self.known
                    .vitals
                    .forgotten
                    .as_ref()
                    .filter(|_| self.batch.pub_ack.is_none()),
            )
            .filter(|other| other.statement.words.is_some() || other.statement.cause == cause)
            .collect();
        quotes.sort_by_key(|quote| (quote.statement.cause != cause, quote.mark));
        for quote in quotes {
            let is_new = !symptom
                .sources
                .iter()
                .any(|source| source.statement == quote.statement);
            if is_new && symptom.sources.len() < MAX_QUOTES {
                symptom.sources.push(quote.clone());
            }
        }
        Some(symptom)
    }

    /// The incidents that can explain what the frames show.
    fn suspicions(&self, state: State, symptom: Option<&Symptom>) -> Vec<Suspicion> {
        let (batch, vitals) = (self.batch, self.known.vitals);
        let mut suspicions: Vec<_> = vitals.refusal.iter().cloned().collect();
        // Gap mode ok tolerates a rejection, so it explains only what follows from it.
        let is_fatal = batch.failure().is_some()
            && (batch.gap_mode == GapMode::Fail || vitals.forgotten.is_none());
        let follows =
            symptom.is_some_and(|symptom| AFTER_REJECTION.contains(&symptom.suspects[0].cause));
        let is_last = state == State::Abandoned
            && batch
                .rejected
                .is_some_and(|(run, _)| run.to >= batch.sent());
        if let Some(mut rejection) = vitals
            .rejection
            .clone()
            .filter(|_| is_fatal || follows || is_last)
        {
            if batch.acks.is_empty() && batch.has_start && batch.rejected.is_none() {
                rejection.statement.cause = BATCH_REFUSED;
            }
            suspicions.push(rejection);
        }
        let others = self.known.suspicions.iter();
        suspicions.extend(others.filter_map(|suspicion| match symptom {
            Some(symptom) => self.explains(suspicion, symptom).then(|| suspicion.clone()),
            None => self.without_symptom(suspicion, state),
        }));
        suspicions
    }

    fn explains(&self, suspicion: &Suspicion, symptom: &Symptom) -> bool {
        let shown = symptom.suspects[0].cause;
        let is_pause = matches!(
            suspicion.statement.cause,
            incident::SERVER_PAUSED | incident::LINK_STALLED
        );
        if shown == cause::WINDOW_DEADLOCK && symptom.confidence == Certain {
            return false;
        }
        // What never reached the client's own server was not lost behind it.
        if shown == MESSAGES_LOST && self.skipped().is_some() {
            return suspicion.is_direct;
        }
        suspicion.confidence >= Likely
            || symptom.confidence < Likely
            || OUTCOMES.contains(&shown)
            || (is_pause && (shown == BATCH_EXPIRED || AFTER_LOSS.contains(&shown)))
    }

    /// Batches survive most incidents, so an incident alone is a finding only if the batch cannot continue.
    fn without_symptom(&self, suspicion: &Suspicion, state: State) -> Option<Suspicion> {
        let is_final = match state {
            State::Committed => return None,
            State::Failed | State::Stalled => true,
            State::Abandoned => self.has_left_for_good(),
            State::Open if suspicion.statement.cause == incident::STREAM_DELETED => {
                self.batch.silence.pings > 0 || self.quiet() >= Some(IDLE_LIMIT)
            }
            State::Open | State::Unreadable => {
                self.known.capture_point != CapturePoint::Route && self.quiet() >= Some(IDLE_LIMIT)
            }
        };
        let is_shown =
            suspicion.is_direct || suspicion.evidence.is_some() || suspicion.confidence == Certain;
        let confidence = if is_shown {
            suspicion.confidence
        } else {
            Possible
        };
        (is_final || self.is_conclusive(suspicion)).then(|| Suspicion {
            confidence,
            ..suspicion.clone()
        })
    }

    /// Whether no batch gets past the incident.
    fn is_conclusive(&self, suspicion: &Suspicion) -> bool {
        suspicion.confidence == Certain && self.known.capture_point != CapturePoint::Route
    }

    /// Whether the client left, and cannot be about to reconnect.
    fn has_left_for_good(&self) -> bool {
        let Some(departure) = self
            .batch
            .departure
            .filter(|_| self.known.capture_point == CapturePoint::Client)
        else {
            return false;
        };
        let has_waited = self.batch.silence.pings > 0
            || self
                .known
                .suspicions
                .iter()
                .any(|other| other.statement.cause == incident::SERVER_PAUSED);
        let may_have_moved = self.known.is_clustered && !self.known.has_several_logs;
        let is_locked_out = self.known.suspicions.iter().any(|other| {
            other.statement.cause == incident::AUTHENTICATION_FAILED && other.confidence >= Likely
        });
        departure.is_explicit
            || has_waited
            || is_locked_out
            || (!may_have_moved && self.quiet() >= Some(RECONNECT_LIMIT))
    }

    /// A client that left a batch for no reason that the capture shows.
    fn desertion(&self, state: State) -> Option<Symptom> {
        (state == State::Abandoned && self.has_left_for_good())
            .then(|| self.symptom(Possible, &[incident::PUBLISHER_LEFT], self.progress()))
    }

    fn led_by(&self, first: &Suspicion, symptom: Option<Symptom>) -> Symptom {
        let id = first.statement.cause;
        let Some(mut symptom) = symptom else {
            return self.symptom(
                first.confidence,
                &[id],
                Self::evidence(first, &self.progress()),
            );
        };
        let shown = symptom.suspects[0].clone();
        if shown.cause == id {
            return symptom;
        }
        let is_rejection =
            first.is_direct && self.batch.replies > 0 && !self.batch.errors.is_empty();
        let follows = (is_rejection && AFTER_REJECTION.contains(&shown.cause))
            || (LOSSES.contains(&id) && AFTER_LOSS.contains(&shown.cause));
        // Only a leader without a quorum accepts messages that it cannot store.
        let is_possible =
            shown.cause != cause::MESSAGES_NOT_STORED || self.known.may_be_clustered();
        let follows = follows && is_possible && symptom.confidence != Unknown;
        // An account of the frames stays, but not a guess at their reason.
        let is_account = follows || self.batch.failure().is_some() || self.batch.pub_ack.is_some();
        let sequel = if is_account {
            symptom.evidence.clone()
        } else {
            self.progress()
        };
        let mut led = self.symptom(first.confidence, &[id], Self::evidence(first, &sequel));
        led.consequence = symptom.consequence.take();
        if follows && led.consequence.is_none() {
            led.consequence = Some(Consequence {
                suspect: shown,
                confidence: symptom.confidence,
            });
        } else if first.confidence < Likely {
            let is_alternative =
                |cause: &str| !OUTCOMES.contains(&cause) && cause != MESSAGE_REJECTED;
            led.suspects.extend(
                symptom
                    .suspects
                    .into_iter()
                    .filter(|other| is_alternative(other.cause)),
            );
        }
        led
    }

    fn evidence(first: &Suspicion, sequel: &str) -> String {
        let opening = match (&first.evidence, first.statement.words) {
            (Some(evidence), _) => evidence.clone(),
            (None, Some(words)) => format!("{}: \"{words}\".", sentence(first.statement.cause)),
            (None, None) => format!("{}.", sentence(first.statement.cause)),
        };
        format!("{opening} {sequel}")
    }

    /// How far the batch got, as whole sentences.
    fn progress(&self) -> String {
        let batch = self.batch;
        if let Some(pub_ack) = batch.pub_ack {
            let rejected: u64 = batch.errors.values().sum();
            let count = pub_ack.count.unwrap_or_else(|| batch.sent());
            return format!(
                "The PubAck counts {count} messages, including those that were not stored; {rejected} got an error."
            );
        }
        let acked = match batch.last_ack() {
            Some(ack) => format!("its last flow ack was for {}", ack.sequence),
            None => "the capture shows no flow ack".to_owned(),
        };
        format!(
            "The last message to reach the server was {}, and {acked}. {}",
            batch.sent(),
            self.aftermath()
        )
    }
}

/// The meaning of a cause, with a capital letter.
pub(crate) fn sentence(cause: &str) -> String {
    let mut letters = super::meaning(cause).chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}
