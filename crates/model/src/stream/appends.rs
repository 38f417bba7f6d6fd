//! The fast path for runs of ordinary appends, which make up nearly all of a fast batch.
//!
//! An append is ordinary if it has no headers, its batch is open and keeps its subject, and the
//! stream has no limits. It can then fail no check and evict nothing. Any other message ends the
//! run and takes the general path, which has the same effects.

use super::config::{Retention, StreamConfig};
use super::directives::HeaderDirectives;
use super::intake::{Answers, Fast, check_order};
use super::log::OriginId;
use super::proposal::Proposal;
use super::{Effect, Stream, StreamContext};
use crate::batch::fast::table::SlotId;
use crate::batch::message::{Fact, Publish};
use crate::nats::{Operation, StreamSequence};
use tidegate_core::machine::{Sink, Time};

/// An ordinary append.
#[derive(Clone, Copy)]
struct Append<'a> {
    publish: &'a Publish,
    fast: Fast,
    slot: SlotId,
    origin: OriginId,
}

impl Stream {
    /// Like [`Stream::take`] for each message of a slice.
    pub(crate) fn take_all(
        &mut self,
        slice: &[Publish],
        around: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) {
        let keeps_all = self.keeps_every_append(around);
        for publish in slice {
            if keeps_all
                && let Some(append) = self.ordinary(publish)
                && self.accept(append, around)
            {
                if self.is_replicated() {
                    self.propose(publish, &HeaderDirectives::NOTHING, around);
                } else {
                    let at = self.store_append(append, around.dated, out);
                    self.register(append, at, around, out);
                }
            } else {
                self.take(publish, around, out);
            }
        }
    }

    /// Like [`Stream::apply`] for the leading ordinary appends. Returns their number.
    #[inline(never)]
    pub(crate) fn apply_appends(
        &mut self,
        proposals: &[Proposal],
        around: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> usize {
        if !self.keeps_every_append(around) || self.is_gathering() {
            return 0;
        }
        let leads = self.leads();
        let mut applied = 0;
        while let Some(Proposal::Message(message)) = proposals.get(applied)
            && let Some(append) = self.ordinary(&message.publish)
        {
            let at = self.store_append(append, message.at, out);
            if leads {
                self.remove_in_flight(append.publish, &HeaderDirectives::NOTHING, around);
                self.register(append, at, around, out);
            } else {
                self.batches.restart_timer(append.slot, around.now);
                if let Some((ingest, _)) = self.batches.get_mut(append.slot) {
                    ingest.follow(append.fast.sequence, at, append.publish.reply);
                }
            }
            applied += 1;
        }
        applied
    }

    fn keeps_every_append(&self, around: &StreamContext<'_>) -> bool {
        let config = &self.config;
        config.allow_batched
            && !config.sealed
            && config.retention != Retention::Interest
            && StreamConfig::limit(config.max_msg_size).is_none()
            && StreamConfig::limit(config.max_msgs).is_none()
            && StreamConfig::limit(config.max_bytes).is_none()
            && StreamConfig::limit(config.max_msgs_per_subject).is_none()
            && !around.store_twice
    }

    #[inline(always)]
    fn ordinary<'a>(&mut self, publish: &'a Publish) -> Option<Append<'a>> {
        let fast = Fast::of(publish.control)?;
        if fast.operation != Operation::Append || publish.headers.is_some() {
            return None;
        }
        let slot = self.batches.find(fast.batch)?;
        let (subject, origin) = self.batches.get_mut(slot)?.1.last?;
        (subject == publish.subject).then_some(Append {
            publish,
            fast,
            slot,
            origin,
        })
    }

    /// Accepts an append if its batch expects it next.
    #[inline(always)]
    fn accept(&mut self, append: Append<'_>, around: &StreamContext<'_>) -> bool {
        let Some((ingest, _)) = self.batches.get_mut(append.slot) else {
            return false;
        };
        check_order(ingest, self.replicated.is_some(), around);
        let accepted = ingest.accept_next(append.fast.sequence);
        if accepted {
            self.batches.touch(append.slot, around.now);
        }
        accepted
    }

    #[inline(always)]
    fn store_append(
        &mut self,
        append: Append<'_>,
        dated: Time,
        out: &mut impl Sink<Effect>,
    ) -> StreamSequence {
        let (sequence, payload) = (append.fast.sequence, append.publish.payload);
        let at = self
            .log
            .append(dated, append.origin, sequence, payload, None);
        self.last_headers = None;
        self.subject_mut(append.publish.subject).add(at);
        out.emit(Effect::Fact(Fact::Stored {
            batch: Some(append.fast.batch),
            sequence,
            stream: self.number,
            stream_sequence: at,
            payload,
        }));
        at
    }

    /// Advances the batch past a stored append, and sends the ack that is due, if any.
    #[inline(always)]
    fn register(
        &mut self,
        append: Append<'_>,
        at: StreamSequence,
        around: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) {
        let Append { fast, slot, .. } = append;
        let (to, batch) = (append.publish.reply, fast.batch);
        let rules = self.rules(around);
        // With replicas, the end of the batch may have arrived while this message was in flight.
        if let Some((ingest, _)) = self.batches.get_mut(slot)
            && ingest.stored(
                fast.sequence,
                at,
                to,
                rules,
                &mut Answers { to, batch, out },
            )
        {
            self.end_applied(slot, fast, around, out);
        }
    }
}
