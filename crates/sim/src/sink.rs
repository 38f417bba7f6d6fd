//! The server's action sink in the event lane.

use super::fabric::Fabric;
use super::host::{COMMIT_TAG, label_of};
use super::probes;
use tidegate_core::machine::Sink;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, DropCause, Event, PublisherId};
use tidegate_model::nats::ack::PubAck;
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_model::nats::header::Status;
use tidegate_model::nats::{BatchSequence, StreamSequence};
use tidegate_model::raft::Range;
use tidegate_model::server::Action;
use tidegate_model::server::message::{Fact, Payload, Reply, ReplyTo};

pub(super) type PendingReply = (PublisherId, BatchNumber, ControlFrame);

/// Converts server actions into frames and events.
pub(super) struct ServerSink<'s, 'o> {
    pub(super) fabric: &'s mut Fabric<'o>,
    /// How many stream loops need a random choice between their ready inputs.
    pub(super) choices: u32,
    /// Collects replies until the server can be charged for their sockets, if it has hardware.
    pub(super) replies: Option<&'s mut Vec<PendingReply>>,
    /// The ranges from which replicas need a random timeout.
    pub(super) draws: Vec<Range>,
}

impl Sink<Action> for ServerSink<'_, '_> {
    fn emit(&mut self, action: Action) {
        match action {
            Action::Fact(ref fact @ Fact::Stored { .. }) => {
                self.fact(fact);
                // A fact owns nothing, and this saves the call of the destructor.
                std::mem::forget(action);
            }
            _ => self.perform(&action),
        }
    }
}

impl ServerSink<'_, '_> {
    /// Kept out of line, so that the action for every stored message needs no large stack frame.
    #[inline(never)]
    fn perform(&mut self, action: &Action) {
        match *action {
            // A separate arm lets the compiler specialize for flow acks.
            Action::Send {
                to,
                reply: Reply::Ack(ack),
            } if probes::number_of(to).is_none() => self.send_frame(to, ControlFrame::Ack(ack)),
            Action::Send { to, ref reply } => self.send(to, reply),
            Action::Lost {
                to,
                ref reply,
                loss,
            } => self.lost(to, reply, loss.into()),
            Action::Fact(fact) => self.fact(&fact),
            Action::Choose => self.choices += 1,
            Action::Draw(range) => self.draws.push(range),
            Action::Raft { replica, event } => self.fabric.emit(&Event::Raft {
                replica: replica.0,
                event,
            }),
            Action::ApiReply { to, ref answer, .. } => {
                self.answer(to, (probes::answer_code(answer), None));
            }
        }
    }

    /// Sends a response to a probe.
    fn answer(&mut self, to: ReplyTo, reply: probes::ProbeReply) {
        if let Some(number) = probes::number_of(to) {
            let client = PublisherId(to.connection.0);
            self.fabric.answer(client, number, reply);
        }
    }

    #[inline(never)]
    fn send(&mut self, to: ReplyTo, reply: &Reply) {
        if probes::number_of(to).is_some() {
            return self.answer(to, probes::publish_reply(reply));
        }
        if let Some((batch, sequence)) = self.fabric.labels.message(label_of(to)) {
            if let Some(frame) = plain_frame(sequence, reply) {
                self.transmit(to, batch, frame);
            }
        } else if let Some(frame) = ControlFrame::of(reply) {
            self.send_frame(to, frame);
        }
    }

    #[inline(always)]
    fn send_frame(&mut self, to: ReplyTo, frame: ControlFrame) {
        let batch = BatchNumber(to.tag as u32);
        if to.tag & COMMIT_TAG != 0 && matches!(frame, ControlFrame::PubAck(_)) {
            let latest = &mut self.fabric.commit_answered[to.connection.0 as usize];
            *latest = Some(batch).max(*latest);
        }
        self.fabric.emit(&Event::sent(batch, frame));
        self.transmit(to, batch, frame);
    }

    #[inline(always)]
    fn transmit(&mut self, to: ReplyTo, batch: BatchNumber, frame: ControlFrame) {
        let publisher = PublisherId(to.connection.0);
        match &mut self.replies {
            Some(replies) => replies.push((publisher, batch, frame)),
            None => self
                .fabric
                .send_down(self.fabric.now, publisher, batch, frame),
        }
    }

    #[inline(never)]
    fn lost(&mut self, to: ReplyTo, reply: &Reply, cause: DropCause) {
        if probes::number_of(to).is_some() {
            return;
        }
        let batch = BatchNumber(to.tag as u32);
        if let Some((_, sequence)) = self.fabric.labels.message(label_of(to)) {
            if let Some(frame) = plain_frame(sequence, reply) {
                self.fabric.emit_reply_lost(batch, frame, cause);
            }
        } else if let Some(frame) = ControlFrame::of(reply) {
            self.fabric.emit(&Event::sent(batch, frame));
            self.fabric.emit_reply_lost(batch, frame, cause);
        }
    }

    #[inline(always)]
    fn fact(&mut self, fact: &Fact) {
        if let Some(event) = Event::of_fact(fact, |batch| BatchNumber(batch.0)) {
            self.fabric.emit(&event);
        } else if let Fact::Stored {
            payload,
            stream_sequence,
            ..
        } = *fact
        {
            self.stored_plain(payload, stream_sequence);
        }
    }

    /// The messages of probes have no label, and emit no event.
    #[inline(never)]
    fn stored_plain(&mut self, payload: Payload, stream_sequence: StreamSequence) {
        if let Some((batch, sequence)) = self.fabric.labels.message(payload.digest) {
            self.fabric.emit(&Event::Stored {
                batch,
                bytes: payload.bytes,
                digest: payload.digest,
                sequence,
                stream_sequence,
            });
        }
    }
}

/// The frame that answers the plain publish with this batch sequence, as async-nats reads it.
fn plain_frame(sequence: BatchSequence, reply: &Reply) -> Option<ControlFrame> {
    let code = match reply {
        Reply::PubAck(ack, _) => {
            let count = Some(sequence);
            return Some(ControlFrame::PubAck(PubAck { count, ..*ack }));
        }
        Reply::Refused(error) => error.code.number(),
        Reply::NoResponders(_) => Status::NO_RESPONDERS.code,
        Reply::TooManyRequests => ErrorCode::TooManyRequests.number(),
        // Only batches receive these.
        Reply::Empty | Reply::Ack(_) | Reply::Gap(_) | Reply::Error(_) => return None,
    };
    Some(ControlFrame::Error { sequence, code })
}
