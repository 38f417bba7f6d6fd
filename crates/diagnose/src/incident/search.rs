//! Selects the incidents that may have hit a batch, and decides how much each proves.

use tidegate_core::machine::Time;

use super::streams::Destination;
use super::{DELETION, Incident, Incidents, Mark, Scope, Suspicion, Vitals, cause, pause};
use crate::batch::Batch;
use crate::capture::{BatchKey, Capture, Name};
use crate::verdict::Confidence::{Certain, Likely, Possible};
use crate::verdict::{Confidence, ELECTION};

/// An incident and the frame that shows its effect are at most this far apart, in either order.
const NEARBY: Time = Time::from_secs(1);
/// Bounds the work for each batch in a log that is full of errors.
pub(super) const MAX_EXAMINED: usize = 5_000;

/// A batch that did not end well, and the period in which something must have hit it.
struct IncidentSearch<'a> {
    incidents: &'a Incidents,
    key: BatchKey,
    batch: &'a Batch,
    vitals: &'a Vitals,
    is_clustered: bool,
    from: Mark,
    /// When the batch failed, or began to wait in vain. What follows cannot be the first thing that went wrong.
    until: Option<Mark>,
}

impl Incidents {
    /// The incidents that may have hit a batch, other than the errors in its replies.
    pub(crate) fn suspicions(
        &self,
        key: BatchKey,
        batch: &Batch,
        vitals: &Vitals,
        captures: &[Capture<'_>],
    ) -> Vec<Suspicion> {
        let waiting = if batch.is_owed_reply() {
            Some(vitals.last_message)
        } else {
            vitals.first_ping
        };
        // Once a client has reconnected, its wait says nothing about the server.
        let waiting = waiting.filter(|mark| mark.at.is_some() && !batch.silence.reconnected);
        let search = IncidentSearch {
            incidents: self,
            key,
            batch,
            vitals,
            is_clustered: captures.iter().any(Capture::has_routes),
            from: vitals.healthy.unwrap_or(vitals.started),
            until: [vitals.failed, vitals.left, waiting]
                .into_iter()
                .flatten()
                .min(),
        };
        let is_inside = |suspicion: &&Suspicion| {
            suspicion.mark >= search.from
                && vitals.failed.is_none_or(|failed| suspicion.mark <= failed)
        };
        let mut suspicions: Vec<_> = vitals.inferred.iter().filter(is_inside).cloned().collect();
        if batch.is_committed() {
            return suspicions;
        }
        suspicions.extend(search.reported());
        suspicions.extend(search.without_stream());
        suspicions.extend(search.refused_reconnect());
        suspicions.extend(search.pauses(captures));
        suspicions
    }
}

impl IncidentSearch<'_> {
    fn reported(&self) -> impl Iterator<Item = Suspicion> {
        let list = &self.incidents.list;
        // A batch that never opened may have run into an outage that began earlier.
        let before = Mark {
            at: self.from.at.map(|at| at.since(NEARBY)),
            order: 0,
            ..self.from
        };
        let first = self
            .vitals
            .healthy
            .unwrap_or_else(|| self.vitals.recovered.min(before));
        let position = |mark| list.partition_point(|incident: &Incident| incident.mark < mark);
        let start = position(first).max(position(self.from).saturating_sub(MAX_EXAMINED / 2));
        list[start..]
            .iter()
            .take(MAX_EXAMINED)
            .take_while(|incident| {
                self.until
                    .is_none_or(|until| incident.mark.since(until) <= ELECTION)
            })
            .filter_map(|incident| self.weigh(incident))
    }

    fn weigh(&self, Incident { mark, report }: &Incident) -> Option<Suspicion> {
        let is_direct = matches!(report.scope, Scope::Batch(_) | Scope::Connection(_));
        let confidence =
            report
                .confidence
                .min(self.by_scope(*mark, &report.scope, report.statement.cause)?);
        let confidence = confidence.min(self.by_time(*mark, is_direct, report.statement.cause)?);
        if report.statement.cause == cause::STREAM_UPDATED && self.has_lost_subject() {
            let evidence = "After an update, the stream no longer captures the batch's subject.";
            let mut suspicion =
                Suspicion::inferred(*mark, cause::SUBJECT_NOT_CAPTURED, Likely, evidence);
            suspicion.statement.words = report.statement.words;
            return Some(suspicion);
        }
        Some(Suspicion {
            confidence,
            is_direct,
            ..Suspicion::reported(*mark, report.statement)
        })
    }

    /// How sure it is that an incident's scope includes the batch.
    fn by_scope(&self, mark: Mark, scope: &Scope, cause: &str) -> Option<Confidence> {
        let vitals = self.vitals;
        match scope {
            Scope::Stream { account, .. } | Scope::Subjects { account, .. }
                if Name::differ(*account, self.key.account) =>
            {
                None
            }
            Scope::Account(account) if Name::differ(Some(*account), self.key.account) => None,
            Scope::Account(_) => Some(Possible),
            Scope::Batch(key) => key.matches(self.key).then_some(Certain),
            // A connection survives its limit of subscriptions, and so do the batches that have one.
            Scope::Connection(_) if cause == cause::CONNECTION_LIMIT && self.batch.replies > 0 => {
                None
            }
            Scope::Connection(key) => vitals.connections.contains(key).then_some(Certain),
            Scope::Stream { name, .. } => match vitals.stream {
                None if self.is_excluded_by(*name) => None,
                None => Some(Possible),
                Some(own) if own != *name => None,
                Some(_) if matches!(cause, cause::STREAM_DELETED | cause::STREAM_SEALED) => {
                    Some(Certain)
                }
                Some(_) => Some(Likely),
            },
            Scope::Subjects { filter, .. } => {
                filter.matches(vitals.topic.as_ref()?).then_some(Possible)
            }
            Scope::Server if self.is_bystander(mark, cause) => Some(Possible),
            // In a cluster, the log does not say which servers hold the stream.
            Scope::Server if self.is_clustered => Some(Likely),
            Scope::Server
                if [vitals.started.capture, vitals.last_request.capture]
                    .contains(&mark.capture) =>
            {
                Some(Certain)
            }
            Scope::Server => Some(Possible),
        }
    }

    /// How well an incident's time fits the batch's failure.
    fn by_time(&self, mark: Mark, is_direct: bool, cause: &str) -> Option<Confidence> {
        let vitals = self.vitals;
        if mark < self.from {
            return match cause {
                _ if is_direct => Some(Certain),
                // These end an outage, and the stream's destination accounts for changes to it.
                cause::SERVER_RESTARTED | cause::LEADER_CHANGED | cause::STREAM_UPDATED => None,
                _ if mark < vitals.recovered => None,
                cause::STREAM_DELETED if vitals.stream.is_some() => None,
                cause::JETSTREAM_STOPPED | cause::SERVER_STOPPED if !self.is_clustered => {
                    Some(Certain)
                }
                cause::QUORUM_LOST => Some(Likely),
                _ => Some(Possible),
            };
        }
        let has_ended = [vitals.failed, vitals.left]
            .into_iter()
            .flatten()
            .any(|end| end < mark);
        let delay = self.until.map_or(Time::ZERO, |until| mark.since(until));
        if is_direct {
            // The server logs some reasons after it has closed the connection.
            let is_late = vitals.failed.is_some_and(|failed| failed < mark)
                || vitals.left.is_some_and(|left| mark.since(left) > NEARBY);
            return (!is_late).then_some(Certain);
        }
        if has_ended || delay > NEARBY {
            // A server notices a lost leader or quorum only after seconds.
            return matches!(
                cause,
                cause::LEADER_CHANGED | cause::QUORUM_LOST | cause::NO_META_LEADER
            )
            .then_some(Possible);
        }
        // A publisher that had long been silent may have stopped for a reason of its own.
        Some(if mark.since(vitals.last_request) <= NEARBY {
            Certain
        } else {
            Possible
        })
    }

    fn has_lost_subject(&self) -> bool {
        self.vitals
            .stream
            .is_some_and(|name| self.is_excluded_by(name))
    }

    /// Whether a stream is known not to capture the batch's subject.
    fn is_excluded_by(&self, stream: Name) -> bool {
        let (streams, topic) = (&self.incidents.streams, self.vitals.topic.as_ref());
        topic.is_some_and(|topic| streams.excludes(self.key.account, stream, topic))
    }

    /// Whether an incident is that of another server than the publisher's, while the stream had answered everything.
    fn is_bystander(&self, mark: Mark, cause: &str) -> bool {
        let (batch, vitals) = (self.batch, self.vitals);
        let is_elsewhere =
            cause == cause::ROUTE_LOST || mark.capture != vitals.last_request.capture;
        let is_answered = batch
            .last_ack()
            .is_some_and(|ack| ack.sequence >= batch.sent())
            && batch.commit.is_none()
            && batch.failure().is_none()
            && batch.silence.pings == 0;
        is_elsewhere && is_answered && !vitals.connections.is_empty()
    }

    fn refused_reconnect(&self) -> Option<Suspicion> {
        if self.batch.departure?.is_explicit || self.vitals.failed.is_some() {
            return None;
        }
        let logins = &self.incidents.logins;
        logins.refused_reconnect(self.vitals.user?, self.vitals.left?)
    }

    /// Explains a first message that no stream answered. nats-server does not log the status 503 that it sends then.
    fn without_stream(&self) -> Option<Suspicion> {
        if self.batch.replies > 0 || !self.batch.has_start || self.batch.sent() > 1 {
            return None;
        }
        let (confidence, evidence) = match self.vitals.destination {
            Destination::Stream { .. } | Destination::Unknown => return None,
            Destination::Deleted(mark) => {
                return Some(Suspicion {
                    confidence: Likely,
                    ..Suspicion::reported(mark, DELETION)
                });
            }
            Destination::Nowhere if !self.is_clustered => (
                Likely,
                "The log shows every stream since the server started, and none of the publisher's account captures the subject.",
            ),
            Destination::Nowhere | Destination::NoneOfKnown => (
                Possible,
                "None of the streams that the capture shows captures the subject, but there may be others.",
            ),
        };
        Some(Suspicion::inferred(
            self.vitals.started,
            cause::SUBJECT_NOT_CAPTURED,
            confidence,
            evidence,
        ))
    }

    fn pauses(&self, captures: &[Capture<'_>]) -> Vec<Suspicion> {
        let (vitals, silences) = (self.vitals, &self.incidents.silences);
        let own = vitals.rhythm.pause(silences, self.from, self.is_clustered);
        let own = own.filter(|pause| vitals.failed.is_none_or(|failed| pause.mark.at < failed.at));
        // The last ack may be for a message of the burst that followed the pause.
        let from = Mark {
            at: self.from.at.map(|at| at.since(NEARBY)),
            ..self.from
        };
        let others = silences.in_cluster(from, self.until.unwrap_or(vitals.last_request));
        let last = vitals.left.unwrap_or(vitals.last_request);
        let ended = captures.iter().enumerate().find(|(_, capture)| {
            capture.has_heartbeats()
                && capture.end >= from.at
                && pause::ends_early(capture.end, last)
        });
        let ended = ended.map(|(index, capture)| {
            let mark = Mark {
                at: capture.end,
                order: 0,
                capture: index,
                line: capture.line_count(),
            };
            let evidence = "The log of one server ends during the batch, while the others go on.";
            Suspicion::inferred(mark, cause::SERVER_PAUSED, Possible, evidence)
        });
        [own, others, ended].into_iter().flatten().collect()
    }
}
