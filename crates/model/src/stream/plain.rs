//! Validates, stores or proposes, and acknowledges plain publishes.

use super::check::RejectReason;
use super::directives::HeaderDirectives;
use super::intake::answer_refused;
use super::retention::{Incoming, Sender};
use super::{Effect, Stream, StreamContext};
use crate::batch::message::{Fact, Publish, Reply};
use crate::nats::ack::PubAck;
use crate::nats::error_code::ErrorCode;
use crate::nats::{BatchSequence, StreamSequence};
use tidegate_core::machine::Sink;

impl Stream {
    pub(super) fn take_plain(
        &mut self,
        publish: &Publish,
        directives: &HeaderDirectives<'_>,
        header_bytes: u32,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) {
        let checked = if self.config.sealed {
            Err(ErrorCode::Sealed.into())
        } else if self.is_replicated() {
            self.check_size(header_bytes, publish.payload.bytes)
                .and_then(|()| self.check_batched(context, publish, directives, header_bytes, None))
        } else {
            self.check_plain(context, publish, directives, header_bytes)
        };
        let (sequence, duplicate) = match checked {
            Ok(()) if self.is_replicated() => return self.propose(publish, directives, context),
            Ok(()) => (self.store_plain(publish, directives, context, out), false),
            Err(RejectReason::Duplicate(StreamSequence(0))) => {
                return self.refuse(publish, ErrorCode::DuplicateInProcess.into(), out);
            }
            Err(RejectReason::Duplicate(at)) => (at, true),
            Err(RejectReason::Refused(error)) => {
                self.unshift_last(error.code);
                // A sealed replicated stream replies despite `no_ack` (`jetstream_cluster.go`,
                // `processClusteredInboundMsg`).
                if self.config.sealed && self.is_replicated() {
                    return answer_refused(publish, error, out);
                }
                return self.refuse(publish, error, out);
            }
        };
        self.acknowledge_plain(publish, sequence, duplicate, out);
    }

    pub(super) fn store_plain(
        &mut self,
        publish: &Publish,
        directives: &HeaderDirectives<'_>,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> StreamSequence {
        let message = Incoming {
            subject: publish.subject,
            sender: Sender::Plain,
            sequence: BatchSequence(0),
            payload: publish.payload,
            headers: publish.headers.as_ref(),
        };
        let at = self.store(context, &message, directives);
        out.emit(Effect::Fact(Fact::Stored {
            batch: None,
            sequence: BatchSequence(0),
            stream: self.number,
            stream_sequence: at,
            payload: publish.payload,
        }));
        at
    }

    pub(super) fn acknowledge_plain(
        &self,
        publish: &Publish,
        sequence: StreamSequence,
        duplicate: bool,
        out: &mut impl Sink<Effect>,
    ) {
        // A replicated stream reports duplicates despite `no_ack` (`processClusteredInboundMsg`).
        let should_reply = !self.config.no_ack || duplicate && self.is_replicated();
        if let Some(to) = publish.reply.filter(|_| should_reply) {
            let ack = PubAck {
                sequence,
                count: None,
                duplicate,
            };
            out.emit(Effect::Answer(to, Reply::PubAck(ack, None)));
        }
    }
}
