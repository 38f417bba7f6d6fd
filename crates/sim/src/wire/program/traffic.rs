//! Derives the client events of one process from its frames and the calls that it reports.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::batch::{Batch, Evidence, Moment};
use super::context::Context;
use super::reconnect::Reconnects;
use super::resume::{Contents, Messages, Position};
use crate::atomic_traffic::AtomicTraffic;
use crate::program::{CallResult, Origin, SocketId, State};
use crate::wire::publisher::Mark;
use tidegate_core::machine::Time;
use tidegate_driver::client::{AtomicFrame, read_control_frame};
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, Event, Outcome};
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_model::nats::reply::{self, FastReply, Parsed};
use tidegate_model::nats::wire::{ClientFrame, Message, Publish, ServerFrame, Token};
use tidegate_model::nats::{GapMode, Operation, subject};
use tidegate_observe::judge::{CALL_RESULTS, Findings, Violation, cause};
use tidegate_scenario::{Commit, Publishers};

/// The wire does not show a client's setting, so it is held to at least ADR-50's maximum.
const ADR_OUTSTANDING_ACKS: u8 = 3;

pub(super) struct Traffic {
    context: Rc<dyn Context>,
    outstanding_acks: u8,
    ack_timeout: Time,
    /// The outcome of a batch that the program leaves without a commit.
    uncommitted: Outcome,
    batches: Vec<Batch>,
    /// Stays empty unless the scenario `follows_atomic_frames`.
    atomic: AtomicTraffic,
    follows_atomic_frames: bool,
    /// Indexes into `batches`: by ID, and of those that may still change.
    by_id: BTreeMap<String, usize>,
    active: BTreeSet<usize>,
    /// The prefixes of the invalid reply subjects, each of which counts as one batch.
    malformed: BTreeSet<String>,
    /// The connections on which the client has sent CONNECT.
    connected: BTreeSet<SocketId>,
    subscriptions: BTreeMap<(SocketId, Token), Token>,
    /// A connection has ended, so the client may have discarded messages while it reconnected.
    has_lost_connection: bool,
    reconnects: Reconnects,
    /// The subject of the latest batch's first frame.
    batch_subject: Option<Token>,
    has_reported: bool,
    /// The IDs of the batches that failed while the client buffered their frames. It may still send them.
    failed_unsent: BTreeSet<String>,
    messages: Messages,
    /// When the process exited, and whether with status 0.
    exit: Option<(Time, bool)>,
    violations: Vec<Violation>,
}

impl Traffic {
    pub(super) fn new(
        context: Rc<dyn Context>,
        group: &Publishers,
        follows_atomic_frames: bool,
    ) -> Self {
        Self {
            context,
            outstanding_acks: group.outstanding_acks,
            ack_timeout: group.ack_timeout.0,
            uncommitted: match group.commit {
                Commit::None => Outcome::Abandoned,
                Commit::Eob | Commit::Message => Outcome::ClientError,
            },
            batches: Vec::new(),
            atomic: AtomicTraffic::new(group),
            follows_atomic_frames,
            by_id: BTreeMap::new(),
            active: BTreeSet::new(),
            malformed: BTreeSet::new(),
            connected: BTreeSet::new(),
            subscriptions: BTreeMap::new(),
            has_lost_connection: false,
            reconnects: Reconnects::default(),
            batch_subject: None,
            has_reported: false,
            failed_unsent: BTreeSet::new(),
            messages: Messages::default(),
            exit: None,
            violations: Vec::new(),
        }
    }

    /// Records a frame from the program, and returns its position if it is a message of a batch.
    pub(super) fn sent(&mut self, socket: SocketId, frame: &ClientFrame) -> Option<Position> {
        match frame {
            ClientFrame::Connect(_) => {
                self.connected.insert(socket);
                self.reconnects.sent_connect(self.context.mark().at);
            }
            ClientFrame::Publish(publish) => return self.published(socket, publish),
            ClientFrame::Subscribe {
                subject: filter,
                subscription,
                ..
            } => {
                let key = (socket, subscription.clone());
                self.subscriptions.insert(key, filter.clone());
                self.for_active(|batch| {
                    if subject::matches(filter.as_str(), &batch.inbox) {
                        batch.resume();
                    }
                });
            }
            ClientFrame::Unsubscribe {
                subscription,
                after: None,
            } => {
                if let Some(filter) = self.subscriptions.remove(&(socket, subscription.clone())) {
                    let (moment, idle) = (self.moment(), self.uncommitted);
                    self.for_active(|batch| {
                        if subject::matches(filter.as_str(), &batch.inbox) {
                            batch.is_subscribed = false;
                            batch.leave(Evidence::Traffic, moment, idle);
                        }
                    });
                }
            }
            ClientFrame::Unsubscribe { .. } | ClientFrame::Ping | ClientFrame::Pong => {}
        }
        None
    }

    fn published(&mut self, socket: SocketId, publish: &Publish) -> Option<Position> {
        if self.follows_atomic_frames
            && let Some(frame) = AtomicFrame::of(publish)
        {
            return self.published_atomically(&frame, publish);
        }
        self.atomic.sent_otherwise(publish);
        let inbox = publish.reply.as_ref().map_or("", Token::as_str);
        let reply = match reply::parse(inbox) {
            Parsed::Fast(reply) => reply,
            Parsed::NotFast => {
                let is_for_stream = self.is_for_stream(&publish.subject);
                let at = self.context.mark().at;
                self.messages.record_unbatched(publish, is_for_stream, at);
                self.published_without_batch(&publish.subject);
                return None;
            }
            Parsed::BadPattern(_) => {
                self.malformed(socket, inbox, ErrorCode::BatchPattern);
                return None;
            }
            Parsed::BadBatchId => {
                self.malformed(socket, inbox, ErrorCode::BatchId);
                return None;
            }
        };
        let known = self.by_id.get(reply.batch_id).copied();
        let index = known
            .filter(|&index| reply.operation != Operation::Start || self.batches[index].is_open())
            .unwrap_or_else(|| {
                self.batch_subject = Some(publish.subject.clone());
                self.open(socket, inbox, reply)
            });
        let bytes = u32::try_from(publish.payload.len()).unwrap_or(u32::MAX);
        let events = self.batches[index].send(socket, reply, bytes, self.context.mark().at);
        self.emit(events);
        if reply.operation != Operation::Ping {
            self.batches[index].set_active(self.context.mark());
        }
        if self.failed_unsent.remove(reply.batch_id) {
            let mark = self.context.mark();
            self.batches[index].time_out_unsent(mark);
        }
        if !reply.operation.stores() {
            return None;
        }
        let position = (self.batches[index].number, reply.sequence.0);
        self.messages.record(position, publish);
        Some(position)
    }

    fn published_atomically(&mut self, frame: &AtomicFrame, publish: &Publish) -> Option<Position> {
        self.published_without_batch(&publish.subject);
        if self.atomic.starts_batch(frame) {
            let (now, publisher) = (self.context.mark(), self.context.publisher());
            let number = self.context.new_batch(Some(&frame.id));
            let started = self.atomic.open(now, publisher, number, &frame.id, publish);
            self.emit([started]);
        }
        let events = self.atomic.sent(self.context.mark(), frame, publish);
        self.emit(events);
        if !frame.operation.stores() {
            return None;
        }
        let position = (self.atomic.number_of(&frame.id)?, frame.sequence.0);
        self.messages.record(position, publish);
        Some(position)
    }

    /// Records a frame with an invalid reply subject as a refused batch, whether or not the program reads the error.
    fn malformed(&mut self, socket: SocketId, inbox: &str, error: ErrorCode) {
        // The frames of one batch differ only in the sequence and operation, which precede `$FI`.
        let prefix = inbox.rsplitn(4, '.').last().unwrap_or(inbox);
        if !self.malformed.insert(prefix.to_owned()) {
            return;
        }
        let (number, moment) = (self.context.new_batch(None), self.moment());
        self.emit([Event::BatchStarted {
            publisher: self.context.publisher(),
            batch: number,
            flow: reply::FLOW_DEFAULT,
            outstanding_acks: self.outstanding_acks.into(),
            gap: GapMode::Fail,
        }]);
        let mut batch = Batch::new(
            number,
            inbox,
            GapMode::Fail,
            socket,
            self.outstanding_acks,
            moment.mark,
        );
        let refusal = batch.receive(
            ControlFrame::Refused(error.number()),
            self.context.mark().at,
        );
        self.emit([refusal]);
        batch.leave(Evidence::Traffic, self.moment(), Outcome::Refused);
        self.active.insert(self.batches.len());
        self.batches.push(batch);
    }

    /// A program may recover from a failed batch by sending its messages to the stream in another way.
    fn published_without_batch(&mut self, subject: &Token) {
        if self.is_for_stream(subject) {
            let moment = self.moment();
            self.for_active(|batch| batch.continue_without(moment));
        }
    }

    /// Whether the stream of the latest batch captures this subject.
    fn is_for_stream(&self, subject: &Token) -> bool {
        self.batch_subject.as_ref().is_some_and(|first| {
            self.context
                .is_same_stream(first.as_str(), subject.as_str())
        })
    }

    fn open(&mut self, socket: SocketId, inbox: &str, reply: FastReply<'_>) -> usize {
        let (moment, idle) = (self.moment(), self.uncommitted);
        self.for_active(|batch| {
            batch.leave(Evidence::Superseded, moment, idle);
            batch.continue_without(moment);
        });
        let batches = &self.batches;
        self.active.retain(|&index| batches[index].is_open());

        let number = self.context.new_batch(Some(reply.batch_id));
        let index = self.batches.len();
        let outstanding_acks = self.outstanding_acks.max(ADR_OUTSTANDING_ACKS);
        self.emit([Event::BatchStarted {
            publisher: self.context.publisher(),
            batch: number,
            flow: reply.flow,
            outstanding_acks: outstanding_acks.into(),
            gap: reply.gap,
        }]);
        let mut batch = Batch::new(
            number,
            inbox,
            reply.gap,
            socket,
            outstanding_acks,
            moment.mark,
        );
        if self.has_lost_connection {
            batch.reconnect();
        }
        batch.is_delayed = self.reconnects.is_flushing(moment.mark.at);
        self.batches.push(batch);
        self.by_id.insert(reply.batch_id.to_owned(), index);
        self.active.insert(index);
        index
    }

    /// Records a frame that is about to reach the program.
    pub(super) fn received(&mut self, frame: &ServerFrame) {
        if *frame == ServerFrame::Pong {
            self.reconnects.received_pong(self.context.mark().at);
        }
        let ServerFrame::Message(message) = frame else {
            return;
        };
        let Some((index, frame)) = self.reply_in(message) else {
            self.messages.record_reply(message);
            // The batch ends after the event of its last reply.
            let after = self.context.mark().next();
            let event = self.atomic.received(after, message);
            return self.emit(event);
        };
        let event = self.batches[index].receive(frame, self.context.mark().at);
        self.emit([event]);
        if matches!(frame, ControlFrame::PubAck(_) | ControlFrame::Refused(_)) {
            let moment = self.moment();
            self.batches[index].leave(Evidence::Traffic, moment, self.uncommitted);
        }
    }

    /// The event that a frame would cause if it reached the program.
    pub(super) fn reply_event(&self, frame: &ServerFrame) -> Option<Event> {
        let ServerFrame::Message(message) = frame else {
            return None;
        };
        let (index, frame) = self.reply_in(message)?;
        Some(Event::seen(self.batches[index].number, frame))
    }

    fn reply_in(&self, message: &Message) -> Option<(usize, ControlFrame)> {
        let Parsed::Fast(reply) = reply::parse(message.subject.as_str()) else {
            return None;
        };
        let index = *self.by_id.get(reply.batch_id)?;
        let frame = read_control_frame(message).ok()?;
        self.batches[index].is_subscribed.then_some((index, frame))
    }

    /// Records the result of a call. That of a batch which has not reached a socket is not judged.
    pub(super) fn returned(&mut self, result: &CallResult) {
        let is_atomic = match &result.batch {
            Some(id) => self.atomic.number_of(id).is_some(),
            None => self.atomic.latest() > self.batches.last().map(|batch| batch.number),
        };
        if is_atomic {
            return self.atomic.returned(self.context.mark(), result);
        }
        let index = match &result.batch {
            Some(id) => self.by_id.get(id).copied(),
            None => self.batches.len().checked_sub(1),
        };
        let Some(index) = index else {
            if let Some(id) = result.batch.as_ref().filter(|_| result.has_failed) {
                self.failed_unsent.insert(id.clone());
            }
            return;
        };
        self.has_reported = true;
        let moment = self.moment();
        let batch = &mut self.batches[index];
        let (number, final_count) = (batch.number, batch.final_count());
        if let Some(unblocked) = batch.returned(result, moment) {
            self.emit([unblocked]);
            self.batches[index].set_active(self.context.mark());
        }
        if result.is_commit && !result.has_failed {
            let message = match (result.count, final_count) {
                (Some(count), _) if Some(count) != final_count => {
                    format!("commit returned a count of {count}, which no PubAck reported")
                }
                (None, None) => "commit returned success without a PubAck".to_owned(),
                _ => return,
            };
            self.report(cause::COUNT_WITHOUT_PUB_ACK, Some(number), message);
        }
    }

    /// Records that every task of the program waits.
    pub(super) fn idle(&mut self) {
        for &index in &self.active {
            let batch = &mut self.batches[index];
            if let Some(event) = batch.update_wait(self.outstanding_acks) {
                self.context.emit(event);
                if matches!(event, Event::Unblocked { .. }) {
                    batch.set_active(self.context.mark());
                }
            }
        }
    }

    /// Records that a connection broke. Its batches continue if the client subscribes again.
    pub(super) fn disconnected(&mut self, socket: SocketId) {
        self.connected.remove(&socket);
        self.atomic.disconnected();
        self.leave_socket(socket, Evidence::Disconnected);
    }

    /// Records that the program closed a connection, which it may replace.
    pub(super) fn closed(&mut self, socket: SocketId) {
        if self.connected.contains(&socket) {
            self.leave_socket(socket, Evidence::Closed);
            self.connected.remove(&socket);
        }
    }

    fn leave_socket(&mut self, socket: SocketId, evidence: Evidence) {
        self.has_lost_connection = true;
        if self.connected.iter().all(|other| *other == socket) {
            self.reconnects.went_offline(self.context.mark().at);
        }
        self.subscriptions.retain(|(on, _), _| *on != socket);
        let (mut moment, idle) = (self.moment(), self.uncommitted);
        moment.is_at_rest &= evidence != Evidence::Disconnected;
        self.for_active(|batch| {
            if batch.socket == socket {
                batch.leave(evidence, moment, idle);
            }
        });
    }

    /// Ends the open batches. An exit with an error is a crash, unless the program did not recover from a failed
    /// batch.
    pub(super) fn exited(&mut self, state: State) {
        let (moment, idle) = (self.moment(), self.uncommitted);
        self.exit = Some((moment.mark.at, state == State::Finished));
        self.for_active(|batch| batch.leave(Evidence::Exit, moment, idle));
        self.atomic.end(moment.mark, false);
        let is_explained = |why: &str| {
            let timeout = if mentions_timeout(why) {
                Time::ZERO
            } else {
                self.ack_timeout
            };
            let mut batches = self.batches.iter();
            let has_failure = batches.clone().any(|batch| batch.failure().is_some());
            batches.any(|batch| batch.explains_failure(timeout))
                || (has_failure && self.messages.has_failed_fallback(moment.mark.at))
                || self.atomic.explains_failure()
        };
        let crash = match state {
            State::Failed(why) if !is_explained(&why) => Some(why),
            State::Killed(why) => Some(why),
            _ => None,
        };
        if let Some(why) = crash {
            self.for_active(Batch::crash);
            let batch = self.batches.last().map(|batch| batch.number);
            self.report(
                cause::PUBLISHER_PANICKED,
                batch.max(self.atomic.latest()),
                format!("the command {why}"),
            );
        }
        self.finish();
    }

    /// Ends the open batches, because the run has ended.
    pub(super) fn interrupted(&mut self) {
        let moment = self.moment();
        self.for_active(|batch| batch.leave(Evidence::Exit, moment, Outcome::Interrupted));
        self.atomic.end(moment.mark, !self.connected.is_empty());
        self.finish();
    }

    fn finish(&self) {
        let publisher = self.context.publisher();
        self.emit([Event::PublisherDone { publisher }]);
    }

    /// Whether the program neither published a batch nor crashed.
    pub(super) const fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.atomic.is_empty() && self.violations.is_empty()
    }

    /// The events that end the batches, with their places in the log.
    pub(super) fn endings(&self) -> Vec<(Mark, Event)> {
        let fast = self.batches.iter().flat_map(Batch::final_events);
        fast.chain(self.atomic.endings()).collect()
    }

    /// The shortest time after which the program gave up on a batch.
    pub(super) fn ack_timeout(&self) -> Option<Time> {
        self.batches.iter().filter_map(Batch::ack_timeout).min()
    }

    /// Whether the outcomes of the batches are the results of the program's calls.
    pub(super) fn reports_calls(&self) -> bool {
        self.has_reported && self.batches.iter().all(Batch::is_outcome_known)
    }

    /// The messages that the program has sent.
    pub(super) const fn messages(&self) -> &Messages {
        &self.messages
    }

    /// Whose calls drove each batch.
    pub(super) fn origins(&self) -> impl Iterator<Item = (BatchNumber, Origin)> + '_ {
        self.batches.iter().map(|batch| {
            // A program that reports other batches does not use the same client for this one.
            let origin = match &batch.origin {
                Origin::Unreported if self.has_reported => Origin::Application,
                origin => origin.clone(),
            };
            (batch.number, origin)
        })
    }

    /// Removes the violations that the reported calls do not support, and adds those that only the calls or the
    /// messages themselves reveal. Returns what could not be judged.
    pub(super) fn review(
        &self,
        contents: &Contents,
        findings: &mut Findings,
    ) -> Option<&'static str> {
        findings.violations.retain(|found| {
            let mut own = self.batches.iter();
            own.find(|batch| Some(batch.number) == found.batch)
                .is_none_or(|batch| batch.confirms(found.cause))
        });
        findings.violations.extend(self.violations.iter().cloned());

        let failed: Vec<_> = self.batches.iter().filter_map(Batch::failure).collect();
        let (at, has_succeeded) = self.exit.unwrap_or_else(|| (self.context.mark().at, false));
        let is_stored = |batch| contents.stored.contains(&(batch, 1));
        let is_stored = (!contents.is_uncertain).then_some(is_stored);
        let retries = self.atomic.review(is_stored, has_succeeded);
        findings.violations.extend(retries.violations);
        let review = self.messages.review(&failed, contents, has_succeeded);
        let (judge, clause) = CALL_RESULTS;
        for mistake in review.mistakes {
            findings.violations.push(Violation {
                judge,
                clause,
                cause: mistake.cause,
                at,
                publisher: Some(self.context.publisher()),
                batch: Some(mistake.batch),
                message: mistake.message,
            });
        }
        review.doubt.or(retries.doubt)
    }

    fn report(&mut self, cause: &'static str, batch: Option<BatchNumber>, message: String) {
        let (judge, clause) = CALL_RESULTS;
        if self.violations.iter().all(|found| found.cause != cause) {
            self.violations.push(Violation {
                judge,
                clause,
                cause,
                at: self.context.mark().at,
                publisher: Some(self.context.publisher()),
                batch,
                message,
            });
        }
    }

    fn moment(&self) -> Moment {
        Moment {
            mark: self.context.mark(),
            is_at_rest: !self.connected.is_empty() && self.context.is_quiet(),
        }
    }

    fn for_active(&mut self, mut action: impl FnMut(&mut Batch)) {
        for &index in &self.active {
            action(&mut self.batches[index]);
        }
    }

    fn emit(&self, events: impl IntoIterator<Item = Event>) {
        for event in events {
            self.context.emit(event);
        }
    }
}

/// Whether a program's last words describe a timeout, which may be shorter than the scenario's.
fn mentions_timeout(text: &str) -> bool {
    let letters = text.replace(|c: char| !c.is_alphanumeric(), "");
    let letters = letters.to_lowercase();
    let words = ["timeout", "timedout", "deadline"];
    words.iter().any(|word| letters.contains(word))
}
