//! Follows sync and async publishes to their replies, in bounded memory.
//!
//! On the wire, such a publish is an ordinary request. It counts once a stream answers it, or is known to capture its
//! subject. nats-server does not trace the status 503 that it sends itself, so that looks like no reply at all.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_report::text::count;

use crate::backlog::Cadence;
use crate::capture::{Answer, Capture, Name, Peer, Statement, Topic};
use crate::incident::{Destination, Incidents, Mark, Suspicion, cause};
use crate::verdict::{Confidence, MAX_QUOTES, MIN_TIMEOUT, NO_RESPONDERS, PROGRESS};

/// The publishes that await a reply. When there are more, the oldest quarter is judged.
const MAX_PENDING: usize = 100_000;
const MAX_SUBJECTS: usize = 20_000;
const MAX_CONNECTIONS: usize = 100_000;
const MAX_CODES: usize = 16;
/// The default timeout of a JetStream publish in nats.go and nats.js.
const DEFAULT_TIMEOUT: Time = Time::from_secs(5);
/// Publishes of one connection and stream that are this close together share an explanation.
const SAME_BURST: Time = Time::from_millis(100);

/// What became of the publishes.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub(crate) struct PublishTotals {
    /// The publishes that asked for a PubAck.
    pub(crate) published: u64,
    /// Those that got one.
    pub(crate) acknowledged: u64,
    /// Those of the acknowledged that the stream already had.
    pub(crate) duplicates: u64,
    /// Those that got an error.
    pub(crate) rejected: u64,
    /// Those that got no reply.
    pub(crate) unanswered: u64,
    /// Those that were too recent for a verdict when the capture ended.
    pub(crate) in_flight: u64,
    /// Those whose reply the capture does not show in full.
    pub(crate) unreadable: u64,
    /// The longest time from a publish's arrival to its ack.
    pub(crate) slowest_ack_ns: Option<u64>,
}

/// The publishes that failed for one reason.
pub(crate) struct Failure {
    pub(crate) cause: &'static str,
    pub(crate) confidence: Confidence,
    pub(crate) is_answered: bool,
    /// They may have been requests to a service.
    pub(crate) is_unidentified: bool,
    pub(crate) count: u64,
    pub(crate) first: Mark,
    pub(crate) last: Mark,
    /// The number of replies with each error code or status.
    pub(crate) codes: BTreeMap<u16, u64>,
    pub(crate) quotes: Vec<Suspicion>,
}

#[derive(Default)]
pub(crate) struct PublishSummary {
    pub(crate) totals: PublishTotals,
    pub(crate) failures: Vec<Failure>,
    /// Acks that took longer than the timeout.
    pub(crate) late: u64,
    /// The longest silence of a connection that a backlog followed, if it exceeded the timeout.
    pub(crate) backlog_after: Option<Time>,
    /// Unanswered, but their publisher did not wait.
    pub(crate) abandoned: u64,
    /// In flight, with no recent ack to show progress.
    pub(crate) waiting: u64,
    /// Unanswered requests on subjects that neither a stream nor a service is known to answer.
    pub(crate) unidentified: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    reply: Name,
    connection: u64,
    /// Some clients use one reply subject for several publishes.
    order: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    account: Option<Name>,
    name: Name,
}

struct Pending {
    mark: Mark,
    subject: Subject,
    destination: Destination,
    is_delivered: bool,
}

#[derive(Default)]
struct Connection {
    latest: Option<Key>,
    /// The subscription on which its replies arrive.
    inbox: Option<u64>,
    /// When it gave up that subscription, or closed.
    left: Option<Mark>,
    has_acks: bool,
    has_other_replies: bool,
    /// Of its acknowledged publishes.
    cadence: Cadence,
}

/// The explanation of the latest unanswered publish.
struct Explained {
    mark: Mark,
    connection: u64,
    stream: Option<Name>,
    suspicion: Option<Suspicion>,
}

pub(crate) struct Publishes {
    timeout: Time,
    pending: BTreeMap<Key, Pending>,
    connections: BTreeMap<u64, Connection>,
    /// A cache of where the streams' configurations lead each subject.
    destinations: BTreeMap<Subject, Destination>,
    /// The subjects for which a stream has answered, and its name.
    answered: BTreeMap<Subject, Option<Name>>,
    /// The subjects for which something other than a stream has answered.
    services: BTreeSet<Subject>,
    latest_ack: Option<Mark>,
    explained: Option<Explained>,
    summary: PublishSummary,
}

/// A number of publishes in words.
pub(crate) fn counted(number: u64) -> String {
    let ending = if number == 1 { "" } else { "es" };
    format!("{} publish{ending}", count(number))
}

impl Publishes {
    pub(crate) fn new(timeout: Option<Time>) -> Self {
        Self {
            timeout: timeout.unwrap_or(DEFAULT_TIMEOUT),
            pending: BTreeMap::new(),
            connections: BTreeMap::new(),
            destinations: BTreeMap::new(),
            answered: BTreeMap::new(),
            services: BTreeSet::new(),
            latest_ack: None,
            explained: None,
            summary: PublishSummary::default(),
        }
    }

    pub(crate) fn publish(
        &mut self,
        mark: Mark,
        peer: Peer,
        account: Option<Name>,
        topic: &Topic,
        reply: Name,
        incidents: &Incidents,
    ) {
        if self.destinations.len() >= MAX_SUBJECTS {
            self.destinations.clear();
        }
        if self.connections.len() >= MAX_CONNECTIONS {
            self.connections.clear();
        }
        let subject = Subject {
            account,
            name: topic.name(),
        };
        let destination = *self
            .destinations
            .entry(subject)
            .or_insert_with(|| incidents.streams.destination(account, topic));
        let key = Key {
            reply,
            connection: peer.key,
            order: mark.order,
        };
        let connection = self.connections.entry(peer.key).or_default();
        (connection.latest, connection.left) = (Some(key), None);
        let pending = Pending {
            mark,
            subject,
            destination,
            is_delivered: false,
        };
        self.pending.insert(key, pending);
    }

    /// Call this when a stream's configuration may have changed.
    pub(crate) fn forget_destinations(&mut self) {
        self.destinations.clear();
    }

    pub(crate) fn deliver(&mut self, reply: Name) {
        if let Some((_, pending)) = self
            .pending
            .range_mut(keys(reply, 0..=u64::MAX))
            .next_back()
        {
            pending.is_delivered = true;
        }
    }

    pub(crate) fn answer(
        &mut self,
        mark: Mark,
        peer: Peer,
        subscription: u64,
        reply: Name,
        answer: Answer,
    ) {
        let Some(key) = self.awaiting(reply, peer) else {
            return;
        };
        let Some(pending) = self.pending.remove(&key) else {
            return;
        };
        let is_known = self.is_for_stream(key, &pending);
        if let Some(connection) = self.connections.get_mut(&peer.key) {
            connection.inbox = Some(subscription);
            connection.has_acks |= matches!(answer, Answer::Stored { .. });
            connection.has_other_replies |= matches!(answer, Answer::Other);
            if matches!(answer, Answer::Stored { .. }) {
                let silence = connection.cadence.see(pending.mark, self.timeout);
                self.summary.backlog_after = self.summary.backlog_after.max(silence);
            }
        }
        match answer {
            Answer::Stored {
                stream,
                is_duplicate,
            } => {
                if self.answered.len() >= MAX_SUBJECTS {
                    self.answered.clear();
                }
                self.answered.insert(pending.subject, stream);
                self.latest_ack = self.latest_ack.max(Some(mark));
                let waited = mark.at.map(|_| mark.since(pending.mark));
                self.summary.late += u64::from(waited > Some(self.timeout));
                let totals = &mut self.summary.totals;
                totals.acknowledged += 1;
                totals.duplicates += u64::from(is_duplicate);
                totals.slowest_ack_ns = totals.slowest_ack_ns.max(waited.map(Time::as_nanos));
            }
            Answer::Error {
                statement,
                code,
                is_from_stream,
            } if is_from_stream || is_known => {
                self.summary.totals.rejected += 1;
                let failure = self.fail(pending.mark, Suspicion::reported(mark, statement), true);
                if code > 0
                    && (failure.codes.len() < MAX_CODES || failure.codes.contains_key(&code))
                {
                    *failure.codes.entry(code).or_default() += 1;
                }
            }
            Answer::Unreadable if is_known || !pending.is_delivered => {
                self.summary.totals.unreadable += 1;
            }
            Answer::Unreadable | Answer::Error { .. } | Answer::Other => {
                if self.services.len() >= MAX_SUBJECTS {
                    self.services.clear();
                }
                self.services.insert(pending.subject);
            }
        }
    }

    /// Records that the server denied the connection's latest publish.
    pub(crate) fn deny(&mut self, mark: Mark, peer: Peer, topic: &Topic, statement: Statement) {
        let Some(key) = self
            .connections
            .get(&peer.key)
            .and_then(|connection| connection.latest)
        else {
            return;
        };
        if self
            .pending
            .get(&key)
            .is_some_and(|pending| pending.subject.name == topic.name())
            && let Some(pending) = self.pending.remove(&key)
            && self.is_for_stream(key, &pending)
        {
            self.summary.totals.rejected += 1;
            self.fail(pending.mark, Suspicion::reported(mark, statement), true);
        }
    }

    pub(crate) fn unsubscribe(&mut self, mark: Mark, peer: Peer, subscription: u64) {
        if let Some(connection) = self.connections.get_mut(&peer.key)
            && connection.inbox.is_none_or(|inbox| inbox == subscription)
        {
            connection.left = Some(mark);
        }
    }

    pub(crate) fn make_room(&mut self, incidents: &Incidents, captures: &[Capture<'_>]) {
        if self.pending.len() > MAX_PENDING {
            self.judge_oldest(MAX_PENDING / 4, incidents, captures);
            // Their replies may still come, so the progress of later publishes does not vouch for them.
            self.summary.waiting = self.summary.totals.in_flight;
        }
    }

    pub(crate) fn finish(
        mut self,
        incidents: &Incidents,
        captures: &[Capture<'_>],
    ) -> PublishSummary {
        self.judge_oldest(self.pending.len(), incidents, captures);
        let totals = &mut self.summary.totals;
        totals.published = totals.acknowledged
            + totals.rejected
            + totals.unanswered
            + totals.in_flight
            + totals.unreadable;
        self.summary.failures.sort_by_key(|failure| failure.first);
        self.summary
    }

    /// The oldest publish that a reply answers. A client that has reconnected receives it on its new connection.
    fn awaiting(&self, reply: Name, peer: Peer) -> Option<Key> {
        let own = self.pending.range(keys(reply, peer.key..=peer.key)).next();
        let (key, _) = own.or_else(|| {
            let other = self.pending.range(keys(reply, 0..=u64::MAX)).next();
            other.filter(|(key, _)| self.left(**key).is_some())
        })?;
        Some(*key)
    }

    fn left(&self, key: Key) -> Option<Mark> {
        self.connections.get(&key.connection)?.left
    }

    fn is_for_stream(&self, key: Key, pending: &Pending) -> bool {
        let only_publishes = self
            .connections
            .get(&key.connection)
            .is_some_and(|connection| connection.has_acks && !connection.has_other_replies);
        match pending.destination {
            Destination::Stream { .. } | Destination::Deleted(_) => true,
            Destination::Nowhere => false,
            Destination::NoneOfKnown | Destination::Unknown => {
                self.answered.contains_key(&pending.subject)
                    || (only_publishes && !pending.is_delivered)
            }
        }
    }

    fn judge_oldest(&mut self, number: usize, incidents: &Incidents, captures: &[Capture<'_>]) {
        let end = Mark {
            at: captures.iter().filter_map(|capture| capture.end).max(),
            ..Mark::default()
        };
        let is_clustered = captures.iter().any(Capture::has_routes);
        let mut oldest: Vec<_> = self.pending.keys().copied().collect();
        oldest.sort_unstable_by_key(|key| key.order);
        for key in oldest.into_iter().take(number) {
            let Some(pending) = self.pending.remove(&key) else {
                continue;
            };
            if self.is_for_stream(key, &pending) {
                self.judge(key, &pending, end, incidents);
            } else if pending.is_delivered {
                // The subscriber may be a service that owes the reply, or only listen to a publish that no stream took.
                let is_recent = pending.mark.at.is_some() && end.since(pending.mark) <= PROGRESS;
                let has_waited = self.left(key).is_some() || !is_recent;
                if has_waited && !self.services.contains(&pending.subject) {
                    self.summary.unidentified += 1;
                }
            } else if pending.destination == Destination::Nowhere && !is_clustered {
                self.summary.totals.unanswered += 1;
                let suspicion = inferred(pending.mark, NO_RESPONDERS, Confidence::Likely);
                self.fail(pending.mark, suspicion, false).is_unidentified = true;
            } else {
                self.summary.unidentified += 1;
            }
        }
    }

    /// Judges a publish to a stream that has had no reply by `end`.
    fn judge(&mut self, key: Key, pending: &Pending, end: Mark, incidents: &Incidents) {
        let (mark, left) = (pending.mark, self.left(key));
        // A short --ack-timeout must not cause a finding by itself.
        let is_overdue = left.map_or_else(
            || end.since(mark) >= self.timeout.max(DEFAULT_TIMEOUT),
            |left| left.since(mark) >= MIN_TIMEOUT,
        );
        let suspicion = match pending.destination {
            Destination::Deleted(deleted) => {
                Some(inferred(deleted, cause::STREAM_DELETED, Confidence::Likely))
            }
            Destination::Stream { no_ack: true, .. } => {
                Some(inferred(mark, cause::ACKS_DISABLED, Confidence::Certain))
            }
            Destination::Stream { .. }
            | Destination::Nowhere
            | Destination::NoneOfKnown
            | Destination::Unknown => {
                if is_overdue || left.is_some() {
                    self.explain(key, pending, incidents)
                } else {
                    None
                }
            }
        };
        let unexplained =
            is_overdue.then(|| inferred(mark, cause::ACK_MISSING, Confidence::Certain));
        if let Some(suspicion) = suspicion.or(unexplained) {
            self.summary.totals.unanswered += 1;
            self.fail(mark, suspicion, false);
        } else if left.is_some() {
            self.summary.totals.unanswered += 1;
            self.summary.abandoned += 1;
        } else {
            let is_recent = |mark: Mark| mark.at.is_some() && end.since(mark) <= PROGRESS;
            let is_progressing = is_recent(mark) && self.latest_ack.is_some_and(is_recent);
            self.summary.totals.in_flight += 1;
            self.summary.waiting += u64::from(!is_progressing);
        }
    }

    fn explain(&mut self, key: Key, pending: &Pending, incidents: &Incidents) -> Option<Suspicion> {
        let stream = if let Destination::Stream { name, .. } = pending.destination {
            Some(name)
        } else {
            self.answered.get(&pending.subject).copied().flatten()
        };
        if let Some(known) = &self.explained
            && (known.connection, known.stream) == (key.connection, stream)
            && pending.mark.since(known.mark) <= SAME_BURST
        {
            return known.suspicion.clone();
        }
        let (mark, account) = (pending.mark, pending.subject.account);
        let suspicion = incidents
            .end_of_publish(mark, key.connection, account, stream)
            .or_else(|| incidents.history.outage(mark, account, stream));
        self.explained = Some(Explained {
            mark,
            connection: key.connection,
            stream,
            suspicion: suspicion.clone(),
        });
        suspicion
    }

    fn fail(&mut self, mark: Mark, suspicion: Suspicion, is_answered: bool) -> &mut Failure {
        let failures = &mut self.summary.failures;
        let cause = suspicion.statement.cause;
        let known = failures
            .iter()
            .position(|failure| failure.cause == cause && failure.is_answered == is_answered);
        let index = known.unwrap_or_else(|| {
            failures.push(Failure {
                cause,
                confidence: suspicion.confidence,
                is_answered,
                is_unidentified: false,
                count: 0,
                first: mark,
                last: mark,
                codes: BTreeMap::new(),
                quotes: Vec::new(),
            });
            failures.len() - 1
        });
        let failure = &mut failures[index];
        failure.count += 1;
        failure.confidence = failure.confidence.max(suspicion.confidence);
        (failure.first, failure.last) = (failure.first.min(mark), failure.last.max(mark));
        let is_new = failure
            .quotes
            .iter()
            .all(|quote| quote.statement != suspicion.statement);
        if is_new && failure.quotes.len() < MAX_QUOTES {
            failure.quotes.push(suspicion);
        }
        failure
    }
}

/// The keys of all publishes of these connections with a reply subject.
fn keys(reply: Name, connections: RangeInclusive<u64>) -> RangeInclusive<Key> {
    let key = |connection, order| Key {
        reply,
        connection,
        order,
    };
    key(*connections.start(), 0)..=key(*connections.end(), u64::MAX)
}

fn inferred(mark: Mark, cause: &'static str, confidence: Confidence) -> Suspicion {
    Suspicion {
        confidence,
        ..Suspicion::reported(mark, Statement::unquoted(cause))
    }
}
