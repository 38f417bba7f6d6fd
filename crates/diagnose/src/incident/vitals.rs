//! When a batch was last healthy, when it failed, and what the server said to it.

use tidegate_core::machine::Time;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::nats::{GapMode, Operation};

use super::pause::{Frame, Rhythm};
use super::streams::Destination;
use super::{Incidents, Mark, Suspicion, cause};
use crate::batch::Batch;
use crate::capture::{Name, Statement, Subject, Topic};
use crate::verdict::{BATCH_UNKNOWN, Confidence, MESSAGE_REJECTED};

/// The connections of a batch that are remembered.
const MAX_CONNECTIONS: usize = 4;

pub(crate) struct Vitals {
    pub(super) started: Mark,
    /// The latest sign before the batch that JetStream worked.
    pub(super) recovered: Mark,
    /// The arrival of a message that the server has acknowledged, at most a window before the latest such message.
    pub(super) healthy: Option<Mark>,
    /// The message whose ack moves `healthy` next.
    probe: Option<(u64, Mark)>,
    pub(super) last_message: Mark,
    pub(super) last_request: Mark,
    /// The first ping since the last message.
    pub(super) first_ping: Option<Mark>,
    /// The reply that ended the batch.
    pub(super) failed: Option<Mark>,
    pub(super) left: Option<Mark>,
    pub(super) connections: Vec<u64>,
    pub(crate) user: Option<Name>,
    pub(super) topic: Option<Topic>,
    pub(super) destination: Destination,
    pub(super) stream: Option<Name>,
    pub(super) rhythm: Rhythm,
    /// The first refusal for a reason outside the message, such as a full stream.
    pub(crate) refusal: Option<Suspicion>,
    /// The first rejection since the batch was last healthy, or failing that the latest before.
    pub(crate) rejection: Option<Suspicion>,
    /// The first answer that the batch is unknown, which is the result of an incident.
    pub(crate) forgotten: Option<Suspicion>,
    /// The first unacknowledged message to a subject that the stream does not capture, until a gap confirms its loss.
    stray: Option<(u64, Suspicion)>,
    /// The incidents that only this batch's frames show.
    pub(super) inferred: Vec<Suspicion>,
}

impl Vitals {
    pub(crate) fn new(mark: Mark, incidents: &Incidents) -> Self {
        Self {
            started: mark,
            recovered: incidents.recovered.min(mark),
            healthy: None,
            probe: None,
            last_message: mark,
            last_request: mark,
            first_ping: None,
            failed: None,
            left: None,
            connections: Vec::new(),
            user: None,
            topic: None,
            destination: Destination::Unknown,
            stream: None,
            rhythm: Rhythm::default(),
            refusal: None,
            rejection: None,
            forgotten: None,
            stray: None,
            inferred: Vec::new(),
        }
    }

    /// Whether the batch's stream acknowledges nothing, if its configuration is known.
    pub(crate) const fn no_ack(&self) -> Option<bool> {
        match self.destination {
            Destination::Stream { no_ack, .. } => Some(no_ack),
            Destination::Deleted(_)
            | Destination::Nowhere
            | Destination::NoneOfKnown
            | Destination::Unknown => None,
        }
    }

    /// Notes where a request was published.
    pub(crate) fn address(
        &mut self,
        mark: Mark,
        topic: Topic,
        subject: &Subject,
        incidents: &Incidents,
    ) {
        let account = subject.batch.account;
        if self.topic.as_ref() == Some(&topic) {
            return;
        }
        if self.topic.is_none() {
            self.destination = incidents.streams.destination(account, &topic);
            if let Destination::Stream { name, .. } = self.destination {
                self.stream = Some(name);
            }
        } else if self
            .stream
            .is_some_and(|name| incidents.streams.excludes(account, name, &topic))
        {
            let evidence = "A message of the batch went to a subject that the batch's stream does not capture.";
            let suspicion = Suspicion::inferred(
                mark,
                cause::SUBJECT_NOT_CAPTURED,
                Confidence::Likely,
                evidence,
            );
            if subject.gap == GapMode::Ok && self.stray.is_none() {
                self.stray = Some((subject.sequence.0, suspicion.clone()));
            }
            self.infer(suspicion);
        }
        self.topic = Some(topic);
    }

    /// Records a request, before `batch` does.
    pub(crate) fn request(
        &mut self,
        mark: Mark,
        operation: Operation,
        sequence: u64,
        batch: &Batch,
    ) {
        self.last_request = mark;
        if operation == Operation::Ping {
            self.first_ping.get_or_insert(mark);
            return self.rhythm.see(mark, Frame::Ping, || pace(batch));
        }
        (self.last_message, self.first_ping) = (mark, None);
        self.probe.get_or_insert((sequence, mark));
        self.rhythm.see(mark, Frame::Message, || pace(batch));
    }

    /// Records a reply, after `batch` has.
    pub(crate) fn reply(
        &mut self,
        mark: Mark,
        frame: ControlFrame,
        statement: Option<Statement>,
        batch: &Batch,
    ) {
        if let ControlFrame::Ack(ack) = frame {
            self.rhythm.see(mark, Frame::Ack, || pace(batch));
            // The first ack has sequence 0, and answers message 1.
            let acked = ack.sequence.0.max(1);
            if let Some((_, probed)) = self.probe.take_if(|(sequence, _)| *sequence <= acked) {
                self.healthy = Some(if acked >= batch.sent() {
                    self.last_message
                } else {
                    probed
                });
            }
        } else {
            self.rhythm.see(mark, Frame::FinalReply, || pace(batch));
        }
        self.settle_stray(frame);
        if batch.failure().is_some() || batch.pub_ack.is_some() {
            self.failed.get_or_insert(mark);
        } else {
            self.failed = None;
        }
        let Some(statement) = statement else { return };
        let suspicion = Suspicion::reported(mark, statement);
        if statement.cause == BATCH_UNKNOWN {
            self.forgotten.get_or_insert(suspicion);
        } else if statement.cause != MESSAGE_REJECTED {
            self.refuse(suspicion);
        } else if self
            .rejection
            .as_ref()
            .is_none_or(|earlier| Some(earlier.mark) < self.healthy)
        {
            self.rejection = Some(suspicion);
        }
    }

    /// A subject mapping may have led a stray message to the stream after all, so only a gap shows that it was lost.
    fn settle_stray(&mut self, frame: ControlFrame) {
        if let ControlFrame::Ack(ack) = frame {
            if let Some((sequence, _)) = self.stray
                && sequence <= ack.sequence.0
            {
                self.stray = None;
            }
        } else if let ControlFrame::Gap(gap) = frame
            && let Some((_, suspicion)) = self
                .stray
                .take_if(|(sequence, _)| (gap.expected.0..gap.received.0).contains(sequence))
        {
            self.refuse(suspicion);
        }
    }

    pub(crate) fn name_stream(&mut self, name: Option<Name>) {
        self.stream = self.stream.or(name);
    }

    /// Records that the server denied a publish, if it was this batch's.
    pub(crate) fn deny(&mut self, mark: Mark, topic: &Topic, statement: Statement) {
        if self.topic.as_ref() == Some(topic) {
            self.refuse(Suspicion::reported(mark, statement));
        }
    }

    fn refuse(&mut self, suspicion: Suspicion) {
        if self
            .refusal
            .as_ref()
            .is_none_or(|earlier| Some(earlier.mark) < self.healthy)
        {
            self.refusal = Some(suspicion);
        }
    }

    pub(crate) fn leave(&mut self, mark: Mark, batch: &Batch) {
        if self.left.is_none() {
            self.left = Some(mark);
            self.rhythm.see(mark, Frame::Departure, || pace(batch));
        }
    }

    /// Notes that the publisher was heard on a client connection.
    pub(crate) fn connect(&mut self, mark: Mark, connection: u64) {
        if self.connections.last() == Some(&connection) {
            return;
        }
        if !self.connections.is_empty() {
            let evidence = "The publisher's connection ended, and it continued on a new one.";
            let lost = self.left.take().unwrap_or(mark);
            let suspicion =
                Suspicion::inferred(lost, cause::CONNECTION_LOST, Confidence::Likely, evidence);
            self.infer(Suspicion {
                is_direct: true,
                ..suspicion
            });
            self.rhythm.reconnect();
        }
        if self.connections.len() == MAX_CONNECTIONS {
            self.connections.remove(0);
        }
        self.connections.push(connection);
    }

    /// Keeps the first incident of each cause since the batch was last healthy.
    fn infer(&mut self, suspicion: Suspicion) {
        self.inferred
            .retain(|earlier| Some(earlier.mark) >= self.healthy);
        if !self
            .inferred
            .iter()
            .any(|earlier| earlier.statement == suspicion.statement)
        {
            self.inferred.push(suspicion);
        }
    }
}

fn pace(batch: &Batch) -> Time {
    Time::from_nanos(batch.busy.as_nanos() / batch.messages.saturating_sub(1).max(1))
}
