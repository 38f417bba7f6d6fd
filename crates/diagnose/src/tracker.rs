//! Assigns records to batches, and retires batches so that memory stays bounded.

use std::collections::BTreeMap;

use tidegate_core::machine::Time;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::nats::Operation;

use crate::Hints;
use crate::batch::{Batch, Departure};
use crate::capture::{BatchKey, Capture, CapturePoint, Entry, Notice, Peer, Record, Subject};
use crate::client::{Client, Fit};
use crate::incident::{Incidents, Mark, Report, Scope, Vitals};
use crate::publishes::Publishes;
use crate::report::{Builder, Diagnosis};
use crate::verdict::BatchContext;

/// The batches in memory. When there are more, a quarter is retired.
const MAX_BATCHES: usize = 40_000;
const MAX_SUBSCRIPTIONS: usize = 200_000;
const MAX_NOTICES: usize = 100_000;

/// A subscription: the key of its connection, and a hash of its ID.
type Subscription = (u64, u64);

struct Tracked {
    batch: Batch,
    vitals: Vitals,
    /// Where it first appears.
    origin: Mark,
    /// The number of records before its latest one.
    touched: u64,
    /// The publisher's connection, or until that is known the one that received a reply.
    peer: Peer,
    has_request: bool,
    client: Client,
    /// The subscription whose copies of the replies count.
    reader: Option<Subscription>,
}

pub(crate) struct Tracker {
    hints: Hints,
    batches: BTreeMap<BatchKey, Box<Tracked>>,
    subscriptions: BTreeMap<Subscription, BatchKey>,
    /// The batch of each client connection's latest request, which a denial concerns.
    latest: BTreeMap<u64, BatchKey>,
    incidents: Incidents,
    publishes: Publishes,
    notices: Vec<(Time, Notice)>,
    version: Option<Box<str>>,
    records: u64,
    has_replies: bool,
    report: Builder,
}

impl Tracker {
    pub(crate) fn new(hints: Hints) -> Self {
        Self {
            hints,
            batches: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            latest: BTreeMap::new(),
            incidents: Incidents::default(),
            publishes: Publishes::new(hints.ack_timeout),
            notices: Vec::new(),
            version: None,
            records: 0,
            has_replies: false,
            report: Builder::default(),
        }
    }

    pub(crate) fn see(&mut self, capture: usize, record: Record, captures: &[Capture<'_>]) {
        let Record {
            at,
            line,
            mut entry,
        } = record;
        if let Entry::Request {
            subject: Subject { batch, .. },
            ..
        }
        | Entry::Reply {
            subject: Subject { batch, .. },
            ..
        }
        | Entry::Subscribed { batch, .. }
        | Entry::InterestLost {
            batch: Some(batch), ..
        } = &mut entry
        {
            *batch = self.resolve(*batch);
        }
        self.records += 1;
        let mark = Mark {
            at,
            order: self.records,
            capture,
            line,
        };
        match entry {
            Entry::Request {
                peer,
                client,
                user,
                subject,
                topic,
                bytes,
            } => {
                let is_reused = |tracked: &Tracked| {
                    tracked.batch.is_over() && tracked.peer.capture_point <= peer.capture_point
                };
                // A subscriber may print a reply before its request.
                let has_ended = |tracked: &Tracked| tracked.has_request && is_reused(tracked);
                if subject.operation == Operation::Start
                    && self
                        .batches
                        .get(&subject.batch)
                        .is_some_and(|tracked| has_ended(tracked))
                {
                    self.retire(subject.batch, captures);
                }
                if self.latest.len() >= MAX_SUBSCRIPTIONS {
                    self.latest.clear();
                }
                self.latest.insert(peer.key, subject.batch);
                if let Some(tracked) =
                    find(&mut self.batches, &self.incidents, peer, &subject, mark)
                {
                    if !std::mem::replace(&mut tracked.has_request, true) {
                        tracked.peer = peer;
                    }
                    tracked.move_to(peer, mark);
                    tracked.client = client;
                    tracked.vitals.user = user;
                    tracked
                        .vitals
                        .address(mark, topic, &subject, &self.incidents);
                    tracked.vitals.request(
                        mark,
                        subject.operation,
                        subject.sequence.0,
                        &tracked.batch,
                    );
                    tracked
                        .batch
                        .request(at, subject.operation, subject.sequence.0, bytes);
                }
            }
            Entry::Reply {
                peer,
                subscription,
                subject,
                frame,
                statement,
                stream,
            } => {
                if matches!(frame, Some(ControlFrame::Ack(_))) {
                    self.incidents.recovered = self.incidents.recovered.max(mark);
                }
                self.has_replies = true;
                let copy = (peer.key, subscription);
                let Some(tracked) = find(&mut self.batches, &self.incidents, peer, &subject, mark)
                else {
                    return;
                };
                let is_new = tracked
                    .reader
                    .is_none_or(|reader| reader.0 != peer.key && peer == tracked.peer);
                if is_new {
                    tracked.reader = Some(copy);
                }
                if tracked.reader == Some(copy) || peer.capture_point == CapturePoint::Route {
                    tracked.batch.reply(at, subject.operation, frame);
                    tracked.vitals.name_stream(stream);
                    if let Some(frame) = frame {
                        tracked.vitals.reply(mark, frame, statement, &tracked.batch);
                    }
                }
                if is_new && peer.capture_point == CapturePoint::Client {
                    self.subscribe(copy, subject.batch);
                }
            }
            Entry::Malformed { batch, refusal } => {
                self.report.malformed.get_or_insert(mark);
                if let Some(statement) = refusal {
                    self.incidents
                        .add(mark, Report::decisive(statement, Scope::Batch(batch)));
                }
            }
            Entry::Subscribed {
                peer,
                subscription,
                batch,
            } => {
                self.subscribe((peer.key, subscription), batch);
                if let Some(tracked) = self
                    .batches
                    .get_mut(&batch)
                    .filter(|tracked| tracked.peer.capture_point == peer.capture_point)
                {
                    tracked.move_to(peer, mark);
                }
            }
            Entry::Unsubscribed {
                peer,
                subscription,
                is_explicit,
            } => {
                self.publishes.unsubscribe(mark, peer, subscription);
                let batch = self.subscriptions.remove(&(peer.key, subscription));
                if let Some(tracked) = batch.and_then(|batch| self.batches.get_mut(&batch))
                    && tracked.peer == peer
                {
                    tracked.vitals.leave(mark, &tracked.batch);
                    tracked.batch.leave(Departure { at, is_explicit });
                }
            }
            Entry::InterestLost { batch, report } => {
                if let Some(report) = report {
                    self.incidents.add(mark, report);
                }
                if let Some(tracked) = batch
                    .and_then(|batch| self.batches.get_mut(&batch))
                    .filter(|tracked| tracked.peer.capture_point == CapturePoint::Route)
                {
                    tracked.batch.leave(Departure {
                        at,
                        is_explicit: false,
                    });
                }
            }
            Entry::Denied {
                peer,
                topic,
                statement,
            } => {
                self.publishes.deny(mark, peer, &topic, statement);
                let report = Report::decisive(statement, Scope::Connection(peer.key));
                self.incidents.history.report(mark, &report);
                let batch = self.latest.get(&peer.key);
                if let Some(tracked) = batch.and_then(|batch| self.batches.get_mut(batch))
                    && tracked.batch.pub_ack.is_none()
                {
                    tracked.vitals.deny(mark, &topic, statement);
                }
            }
            Entry::LoginRefused(user) => self.incidents.logins.refuse(mark, user),
            Entry::Publish {
                peer,
                account,
                topic,
                reply,
            } => {
                self.publishes
                    .publish(mark, peer, account, &topic, reply, &self.incidents);
                self.publishes.make_room(&self.incidents, captures);
            }
            Entry::Delivered(reply) => self.publishes.deliver(reply),
            Entry::Answer {
                peer,
                subscription,
                subject,
                answer,
            } => {
                self.publishes
                    .answer(mark, peer, subscription, subject, answer);
            }
            Entry::RouteOpened(key) => self.incidents.history.open_route(mark, key),
            Entry::RouteClosed {
                key,
                statement,
                names_remote,
            } => {
                self.incidents.history.close_route(mark, key, statement);
                if names_remote {
                    self.note(at, Notice::RouteClosed);
                    self.incidents
                        .add(mark, Report::decisive(statement, Scope::Server));
                }
            }
            Entry::Restarted => self.incidents.history.restart(mark),
            Entry::Unmatched { is_error, outline } => {
                self.incidents
                    .history
                    .unmatched
                    .add(mark, is_error, outline);
            }
            Entry::Report(report) => {
                self.incidents.history.report(mark, &report);
                self.incidents.add(mark, report);
            }
            Entry::ApiRequest {
                peer,
                account,
                action,
                stream,
            } => self.incidents.request(mark, peer, account, action, stream),
            Entry::ApiResponse {
                peer,
                account,
                response,
            } => {
                self.incidents.response(peer, account, response);
                self.publishes.forget_destinations();
            }
            Entry::StreamRestored(name) => self.incidents.streams.mention(name),
            Entry::Silence {
                since,
                has_heartbeats,
                is_timer,
            } => {
                self.incidents
                    .silences
                    .add(since, mark, has_heartbeats, is_timer);
            }
            Entry::WokeUp => self.incidents.silences.wake(capture),
            Entry::Stage(stage) => self.incidents.stage(mark, stage),
            Entry::Notice(notice) => self.note(at, notice),
            Entry::Version(version) => self.version = Some(version),
        }
        if self.batches.len() > MAX_BATCHES {
            self.make_room(captures);
        }
    }

    pub(crate) fn finish(mut self, captures: &[Capture<'_>]) -> Diagnosis {
        let mut keys: Vec<_> = self
            .batches
            .iter()
            .map(|(key, tracked)| (tracked.origin.order, *key))
            .collect();
        keys.sort_unstable();
        for (_, key) in keys {
            self.retire(key, captures);
        }
        self.report.publishes = self.publishes.finish(&self.incidents, captures);
        self.report
            .add_connection_errors(&self.incidents.connection_errors(), captures);
        self.report.finish(
            captures,
            self.version,
            self.has_replies,
            &self.incidents.history,
        )
    }

    /// The key under which a batch is tracked. A frame on a route has no account, so it joins any batch with its inbox.
    fn resolve(&mut self, key: BatchKey) -> BatchKey {
        if key.account.is_none() {
            let mut keys = self.batches.range(key..).map(|(other, _)| *other);
            return keys
                .next()
                .filter(|other| other.matches(key))
                .unwrap_or(key);
        }
        if let Some(tracked) = self.batches.remove(&key.in_account(None)) {
            self.batches.insert(key, tracked);
        }
        key
    }

    fn subscribe(&mut self, subscription: Subscription, batch: BatchKey) {
        if self.subscriptions.len() >= MAX_SUBSCRIPTIONS {
            self.subscriptions
                .retain(|_, batch| self.batches.contains_key(batch));
            // One batch may have any number of subscribers.
            while self.subscriptions.len() > MAX_SUBSCRIPTIONS / 2 {
                self.subscriptions.pop_first();
            }
        }
        self.subscriptions.insert(subscription, batch);
    }

    /// Keeps the notices sorted. A log collector may list one server after another.
    fn note(&mut self, at: Option<Time>, notice: Notice) {
        let Some(at) = at else { return };
        if self.notices.len() >= MAX_NOTICES {
            self.notices.drain(..MAX_NOTICES / 2);
        }
        let index = self.notices.partition_point(|(other, _)| *other <= at);
        self.notices.insert(index, (at, notice));
    }

    /// Retires the batches that are over, then those that have been silent longest.
    fn make_room(&mut self, captures: &[Capture<'_>]) {
        let batches = self.batches.iter();
        let mut ranked: Vec<_> = batches
            .map(|(key, tracked)| (!tracked.batch.is_over(), tracked.touched, *key))
            .collect();
        ranked.sort_unstable();
        for &(is_open, _, key) in &ranked[..MAX_BATCHES / 4] {
            self.report.retired_early += u64::from(is_open);
            self.retire(key, captures);
        }
    }

    fn retire(&mut self, key: BatchKey, captures: &[Capture<'_>]) {
        let Some(mut tracked) = self.batches.remove(&key) else {
            return;
        };
        if tracked.peer.capture_point == CapturePoint::Subscriber {
            // It may receive messages before the ack that released them.
            tracked.batch.outstanding_at_least = 1;
        }
        let context = BatchContext {
            hints: self.hints,
            fit: Fit::new(
                self.hints.profile,
                tracked.client,
                tracked.batch.ping_behaviour,
            ),
            capture_point: tracked.peer.capture_point,
            notices: &self.notices,
            vitals: &tracked.vitals,
            suspicions: self
                .incidents
                .suspicions(key, &tracked.batch, &tracked.vitals, captures),
            capture_end: captures.iter().filter_map(|capture| capture.end).max(),
            reloaded_at: self.incidents.logins.latest_reload(),
            shows_replies: self.has_replies || tracked.peer.capture_point == CapturePoint::Client,
            is_clustered: captures.iter().any(Capture::has_routes),
            has_several_logs: captures.len() > 1,
            server_version: self.version.as_deref(),
        };
        let connection =
            (tracked.peer.capture_point == CapturePoint::Client).then_some(tracked.peer.id);
        self.report.add(
            &tracked.batch,
            &context,
            tracked.origin,
            connection,
            captures,
        );
    }
}

/// The batch of a frame, unless a better capture point shows it too.
fn find<'a>(
    batches: &'a mut BTreeMap<BatchKey, Box<Tracked>>,
    incidents: &Incidents,
    peer: Peer,
    subject: &Subject,
    mark: Mark,
) -> Option<&'a mut Tracked> {
    let new = || Tracked {
        batch: Batch::new(subject.flow, subject.gap, mark.at),
        vitals: Vitals::new(mark, incidents),
        origin: mark,
        touched: mark.order,
        peer,
        has_request: false,
        client: Client::default(),
        reader: None,
    };
    let tracked = batches
        .entry(subject.batch)
        .or_insert_with(|| Box::new(new()));
    if peer.capture_point < tracked.peer.capture_point {
        return None;
    }
    if peer.capture_point > tracked.peer.capture_point {
        **tracked = new();
    }
    tracked.touched = mark.order;
    Some(tracked)
}

impl Tracked {
    /// Notes that the publisher was heard on `peer`.
    fn move_to(&mut self, peer: Peer, mark: Mark) {
        if peer.capture_point == CapturePoint::Client {
            self.vitals.connect(mark, peer.key);
        }
        let has_moved = match peer.capture_point {
            CapturePoint::Client => peer != self.peer,
            // A new leader has its own routes, so only a return of the client's traffic counts.
            CapturePoint::Route | CapturePoint::Subscriber => {
                self.batch.departure.is_some() && self.batch.pub_ack.is_none()
            }
        };
        if has_moved {
            self.peer = peer;
            self.batch.reconnect(mark.at);
        }
    }
}
