//! The fast path for runs of ordinary appends, which make up nearly all of a fast batch.
//!
//! An append is ordinary if it has no headers, its batch is open and keeps its subject, and the
//! stream has no limits. It can then fail no check and evict nothing. Any other message ends the
//! run and takes the general path, which has the same effects.

mod summary;

pub(crate) use self::summary::AppendSummary;
use super::config::{Retention, StreamConfig};
use super::directives::HeaderDirectives;
use super::governed::AckTimers;
use super::intake::{Fast, ReplySink};
use super::log::{Log, OriginId};
use super::proposal::{Proposal, Proposed};
use super::{BatchOrigins, Effect, Stream, StreamContext, SubjectState};
use crate::batch::fast::ingest::Rules;
use crate::batch::fast::table::{Slot, SlotId, Table};
use crate::batch::message::{Fact, Publish, StreamNumber};
use crate::nats::{Operation, StreamSequence};
use tidegate_core::id_map::IdMap;
use tidegate_core::machine::{Sink, Time};

impl Stream {
    /// Like [`Stream::take`] for each message of a slice.
    pub(crate) fn take_all(
        &mut self,
        mut slice: &[Publish],
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) {
        let keeps_all = self.keeps_every_append(context);
        loop {
            let taken = if !keeps_all {
                0
            } else if self.is_replicated() {
                self.propose_appends(slice, context)
            } else {
                self.store_appends(slice, context, out)
            };
            let [other, rest @ ..] = &slice[taken..] else {
                return;
            };
            self.take(other, context, out);
            slice = rest;
        }
    }

    /// Stores the leading ordinary appends of an unreplicated stream, and returns their number.
    #[inline(never)]
    fn store_appends(
        &mut self,
        slice: &[Publish],
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> usize {
        let rules = self.rules(context);
        let mut stored = 0;
        while let Some(publish) = slice.get(stored)
            && let Some(mut append) = Append::of(publish, &mut self.batches, &mut self.subjects)
            && append.accept(context)
        {
            let at = append.store(&mut self.log, context.dated);
            append.report(self.number, at, out);
            append.observe(&mut self.ack_timers, context.now);
            let ended = append.acknowledge(at, rules, out);
            assert!(!ended, "a batch that is ending accepts no append");
            stored += 1;
        }
        if stored > 0 {
            self.last_headers = None;
        }
        stored
    }

    /// Proposes the leading ordinary appends, and returns their number.
    #[inline(never)]
    fn propose_appends(&mut self, slice: &[Publish], context: &StreamContext<'_>) -> usize {
        assert!(self.leads() || slice.is_empty(), "only a leader proposes");
        let Some(own) = &mut self.replicated else {
            return 0;
        };
        let mut accepted = 0;
        while let Some(publish) = slice.get(accepted)
            && let Some(mut append) = Append::of(publish, &mut self.batches, &mut self.subjects)
            && append.accept(context)
        {
            append.subject.in_flight += 1;
            let bytes = self.log.bytes_from(append.origin, 0, publish.payload);
            own.in_flight.add(&HeaderDirectives::NOTHING, bytes);
            accepted += 1;
        }
        if accepted > 0 {
            own.last_proposed = None;
        }
        let at = context.now;
        own.outbox.extend(slice[..accepted].iter().map(|publish| {
            let publish = Publish {
                headers: None,
                ..*publish
            };
            Proposal::Message(Proposed { publish, at })
        }));
        accepted
    }

    /// Like [`Stream::apply`] for the leading ordinary appends. Returns their number.
    ///
    /// Emits no [`Fact::Stored`] up to `reported`, which another replica has reached.
    pub(crate) fn apply_appends(
        &mut self,
        proposals: &[Proposal],
        reported: StreamSequence,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> usize {
        if !self.keeps_every_append(context) || self.is_gathering() {
            return 0;
        }
        let applied = if self.leads() {
            self.lead_appends(proposals, reported, context, out)
        } else {
            self.follow_appends(proposals, reported, context.now, out)
        };
        if applied > 0 {
            self.last_headers = None;
        }
        applied
    }

    #[inline(never)]
    fn lead_appends(
        &mut self,
        proposals: &[Proposal],
        reported: StreamSequence,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> usize {
        let mut rules = self.rules(context);
        let Some(own) = &mut self.replicated else {
            return 0;
        };
        let mut applied = 0;
        while let Some(Proposal::Message(Proposed { publish, at })) = proposals.get(applied)
            && let Some(mut append) = Append::of(publish, &mut self.batches, &mut self.subjects)
        {
            applied += 1;
            let bytes = self.log.bytes();
            let at = append.store(&mut self.log, *at);
            // Messages that another leader proposed were never counted.
            if append.subject.in_flight > 0 {
                append.subject.in_flight -= 1;
                own.in_flight
                    .settle(&HeaderDirectives::NOTHING, self.log.bytes() - bytes);
            }
            if at > reported {
                append.report(self.number, at, out);
            }
            rules.pressure.backlog_permille = own.in_flight.backlog_permille();
            append.observe(&mut self.ack_timers, context.now);
            // The end of the batch may have arrived while this message was in flight.
            if append.acknowledge(at, rules, out) {
                let Append { slot, fast, .. } = append;
                self.end_applied(slot, fast, context, out);
                break;
            }
        }
        applied
    }

    #[inline(never)]
    fn follow_appends(
        &mut self,
        proposals: &[Proposal],
        reported: StreamSequence,
        now: Time,
        out: &mut impl Sink<Effect>,
    ) -> usize {
        let mut applied = 0;
        while let Some(Proposal::Message(Proposed { publish, at })) = proposals.get(applied)
            && let Some(mut append) = Append::of(publish, &mut self.batches, &mut self.subjects)
            && append.batch.has_timer()
        {
            let at = append.store(&mut self.log, *at);
            append.batch.last_seen = now;
            append
                .batch
                .ingest
                .follow(append.fast.sequence, at, publish.reply);
            if at > reported {
                append.report(self.number, at, out);
            }
            applied += 1;
        }
        applied
    }

    fn keeps_every_append(&self, context: &StreamContext<'_>) -> bool {
        let config = &self.config;
        config.allow_batched
            && !config.sealed
            && config.retention != Retention::Interest
            && StreamConfig::limit(config.max_msg_size).is_none()
            && StreamConfig::limit(config.max_msgs).is_none()
            && StreamConfig::limit(config.max_bytes).is_none()
            && StreamConfig::limit(config.max_msgs_per_subject).is_none()
            && !context.store_twice
    }
}

/// An ordinary append, and the state of its batch and subject.
struct Append<'a> {
    publish: &'a Publish,
    fast: Fast,
    slot: SlotId,
    origin: OriginId,
    batch: &'a mut Slot<BatchOrigins>,
    subject: &'a mut SubjectState,
}

impl<'a> Append<'a> {
    #[inline(always)]
    fn of(
        publish: &'a Publish,
        batches: &'a mut Table<BatchOrigins>,
        subjects: &'a mut IdMap<SubjectState>,
    ) -> Option<Self> {
        let fast = Fast::of(publish.control)?;
        if fast.operation != Operation::Append || publish.headers.is_some() {
            return None;
        }
        let (slot, batch) = batches.find_mut(fast.batch)?;
        let (subject, origin) = batch.own.last?;
        if subject != publish.subject {
            return None;
        }
        let subject = subjects.get_mut(subject.0 as usize)?;
        Some(Self {
            publish,
            fast,
            slot,
            origin,
            batch,
            subject,
        })
    }

    /// Accepts the message if its batch expects it next.
    #[inline(always)]
    fn accept(&mut self, context: &StreamContext<'_>) -> bool {
        let accepted = self.batch.ingest.accept_next(self.fast.sequence);
        if accepted {
            self.batch.last_seen = context.now;
        }
        accepted
    }

    #[inline(always)]
    fn store(&mut self, log: &mut Log, dated: Time) -> StreamSequence {
        let (sequence, payload) = (self.fast.sequence, self.publish.payload);
        let at = log.append(dated, self.origin, sequence, payload, None);
        self.subject.add(at);
        at
    }

    #[inline(always)]
    fn report(&self, stream: StreamNumber, at: StreamSequence, out: &mut impl Sink<Effect>) {
        out.emit(Effect::Fact(Fact::Stored {
            batch: Some(self.fast.batch),
            sequence: self.fast.sequence,
            stream,
            stream_sequence: at,
            payload: self.publish.payload,
        }));
    }

    #[inline(always)]
    fn observe(&mut self, timers: &mut AckTimers, now: Time) {
        let stored = Some(self.publish.payload.bytes);
        timers.observe(self.fast.batch, &mut self.batch.ingest, now, stored);
    }

    /// Advances the batch past the stored message, and sends the ack that is due, if any. Returns
    /// true if the batch ended.
    #[inline(always)]
    fn acknowledge(
        &mut self,
        at: StreamSequence,
        rules: Rules,
        out: &mut impl Sink<Effect>,
    ) -> bool {
        let (to, batch) = (self.publish.reply, self.fast.batch);
        let out = &mut ReplySink { to, batch, out };
        self.batch
            .ingest
            .stored(self.fast.sequence, at, to, rules, out)
    }
}
