//! Stream replication: the leader validates and proposes, and every replica applies.
//!
//! The leader's checks account for unapplied proposals. A follower knows only the applied part of a
//! fast batch, and a new leader resumes from there. The caller transports the proposals. ADR-50
//! [fast.leader.survive]; nats-server's `applyStreamMsgOp`, `processStreamLeaderChange`.

use std::collections::VecDeque;
use std::sync::Arc;

use super::atomic::forgotten;
use super::check::{RejectReason, header_bytes};
use super::directives::HeaderDirectives;
use super::intake::{Fast, ReplySink};
use super::log::{Log, Origin};
use super::note::RetainedPubAck;
use super::pending::PendingTotals;
use super::proposal::{CallResult, Called, Proposal, Proposed};
use super::retention::{Incoming, Sender};
use super::{Effect, Stream, StreamContext};
use crate::batch::message::{BatchHandle, Control, Fact, Publish, Reply};
use crate::nats::ack::PubAck;
use crate::nats::header::Headers;
use crate::nats::{BatchSequence, Operation, StreamSequence};
use tidegate_core::machine::Sink;

/// Per-replica state of a replicated stream.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Replicated {
    leads: bool,
    /// On a follower: PubAcks of commits that it applied, oldest first.
    pub(super) retained_pub_acks: VecDeque<RetainedPubAck>,
    /// On the leader: proposed and not applied.
    pub(super) in_flight: PendingTotals,
    /// The headers of the last message in flight.
    pub(super) last_proposed: Option<Arc<Headers>>,
    /// Proposals not yet handed to Raft.
    pub(super) outbox: Vec<Proposal>,
    /// Applied messages of an incomplete atomic batch.
    gathered: Vec<Proposed>,
}

impl Stream {
    /// Turns the stream into a follower replica.
    pub fn replicate(&mut self) {
        self.replicated = Some(Box::default());
        // A leader's snapshot still includes its in-flight counts.
        self.forget_in_flight();
    }

    /// Whether it accepts messages, as a standalone stream or a leader.
    pub fn leads(&self) -> bool {
        self.replicated.as_ref().is_none_or(|own| own.leads)
    }

    /// Whether it is a replica.
    pub const fn is_replicated(&self) -> bool {
        self.replicated.is_some()
    }

    /// Shares identical log chunks with other replicas.
    pub fn share_log<'a>(&mut self, others: &(impl Iterator<Item = &'a Log> + Clone)) {
        self.log.share(others);
    }

    /// Whether an atomic batch is partly applied, which prohibits snapshots.
    pub fn is_gathering(&self) -> bool {
        let own = self.replicated.as_ref();
        own.is_some_and(|own| !own.gathered.is_empty())
    }

    pub(super) fn in_flight(&self) -> Option<&PendingTotals> {
        self.replicated.as_ref().map(|own| &own.in_flight)
    }

    /// The headers of the message that the next one will follow.
    pub(super) fn newest_headers(&self) -> Option<&Headers> {
        match &self.replicated {
            Some(own) if own.in_flight.messages() > 0 => own.last_proposed.as_deref(),
            _ => self.last_headers.as_deref(),
        }
    }

    /// Becomes leader after all earlier commits are applied. Each fast batch resumes from its
    /// stored state and its publisher is notified.
    pub fn lead(&mut self, context: &StreamContext<'_>, out: &mut impl Sink<Effect>) {
        let Some(own) = &mut self.replicated else {
            return;
        };
        own.leads = true;
        self.send_retained_pub_acks(out);
        self.forget_in_flight();
        if context.replica_defects.forgets_batches {
            self.forget_fast_batches(out);
        }
        let rules = self.rules(context);
        for (batch, slot) in self.batches.ids() {
            self.batches.restart_timer(slot, context.now);
            let Some((ingest, _)) = self.batches.get_mut(slot) else {
                continue;
            };
            self.ack_timers.observe(batch, ingest, context.now, None);
            let to = ingest.reply();
            ingest.reset(rules, &mut ReplySink { to, batch, out });
        }
    }

    /// Steps down, silently losing unreplicated proposals and atomic batches. Fast batches are
    /// kept.
    pub fn step_down(&mut self, context: &StreamContext<'_>, out: &mut impl Sink<Effect>) {
        if let Some(own) = &mut self.replicated {
            own.leads = false;
            own.outbox.clear();
            if context.replica_defects.keeps_ids_in_flight {
                for id in own.in_flight.ids() {
                    self.dedup.insert_digest(context.now, id, StreamSequence(0));
                }
            }
            self.forget_in_flight();
            self.forget_atomic_batches(out);
        }
    }

    /// Discards in-memory batch and proposal state.
    pub fn crash(&mut self, out: &mut impl Sink<Effect>) {
        if let Some(own) = &mut self.replicated {
            **own = Replicated::default();
        }
        self.forget_in_flight();
        self.forget_batches(out);
    }

    /// Drains the queued proposals in order.
    pub fn take_proposals(&mut self) -> Vec<Proposal> {
        let own = self.replicated.as_mut();
        own.map_or_else(Vec::new, |own| std::mem::take(&mut own.outbox))
    }

    /// Takes back the emptied result of [`Stream::take_proposals`], to reuse its allocation.
    pub(crate) fn recycle_proposals(&mut self, mut buffer: Vec<Proposal>) {
        if let Some(own) = &mut self.replicated {
            buffer.append(&mut own.outbox);
            own.outbox = buffer;
        }
    }

    /// Proposes a message that passed the checks.
    pub(super) fn propose(
        &mut self,
        publish: &Publish,
        directives: &HeaderDirectives<'_>,
        context: &StreamContext<'_>,
    ) {
        assert!(self.leads(), "only a leader proposes");
        self.add_in_flight(publish, directives, context);
        if let Some(own) = &mut self.replicated {
            own.outbox.push(Proposal::Message(Proposed {
                publish: publish.clone(),
                at: context.now,
            }));
        }
    }

    /// Proposes a validated atomic batch as contiguous entries.
    pub(super) fn propose_atomic(&mut self, messages: Vec<Publish>, context: &StreamContext<'_>) {
        let last = messages.len().saturating_sub(1);
        for (index, publish) in messages.into_iter().enumerate() {
            let headers = publish.headers.clone();
            let directives = headers
                .as_deref()
                .map_or(HeaderDirectives::NOTHING, HeaderDirectives::read);
            self.add_in_flight(&publish, &directives, context);
            let at = context.now;
            let proposal = Proposal::OfBatch {
                message: Proposed { publish, at },
                is_last: index == last,
            };
            if let Some(own) = &mut self.replicated {
                own.outbox.push(proposal);
            }
        }
    }

    /// Applies a committed proposal on any replica. Returns the result if it is an API call.
    pub fn apply(
        &mut self,
        proposal: &Proposal,
        context: &mut StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> Option<CallResult> {
        if let Proposal::OfBatch { message, is_last } = proposal {
            self.gather(message, *is_last, context, out);
            return None;
        }
        if self.is_gathering() {
            self.reject_gathered(context);
        }
        match proposal {
            Proposal::Message(message) => {
                context.dated = message.at;
                self.apply_message(&message.publish, context, out);
                None
            }
            Proposal::OfBatch { .. } => None,
            Proposal::Purge(purge) => {
                let purged = self.purge(context.subjects, purge, context.version);
                Some(purged.map(Called::Purged))
            }
            Proposal::Delete(sequence) => {
                let deleted = self.delete_message(*sequence);
                Some(deleted.map(|()| Called::Deleted))
            }
            Proposal::Note(note) => {
                if !self.leads() {
                    self.take_note(*note, context);
                }
                None
            }
        }
    }

    /// Counts a message as in flight.
    fn add_in_flight(
        &mut self,
        publish: &Publish,
        directives: &HeaderDirectives<'_>,
        context: &StreamContext<'_>,
    ) {
        let bytes = self.record_bytes(context.subjects, publish, header_bytes(publish));
        if let Some(own) = &mut self.replicated {
            own.in_flight.add(directives, bytes);
            own.last_proposed.clone_from(&publish.headers);
            self.subject_mut(publish.subject).in_flight += 1;
        }
    }

    /// Removes a message from the in-flight counts. Those proposed by other leaders were never
    /// counted.
    fn remove_in_flight(
        &mut self,
        publish: &Publish,
        directives: &HeaderDirectives<'_>,
        context: &StreamContext<'_>,
    ) {
        if !self.leads() {
            return;
        }
        let bytes = self.record_bytes(context.subjects, publish, header_bytes(publish));
        let state = self.subject_mut(publish.subject);
        if let Some(left) = state.in_flight.checked_sub(1) {
            state.in_flight = left;
            if let Some(own) = &mut self.replicated {
                own.in_flight.settle(directives, bytes);
            }
        }
    }

    fn forget_in_flight(&mut self) {
        if let Some(own) = &mut self.replicated {
            own.in_flight = PendingTotals::default();
        }
        for state in self.subjects.iter_mut() {
            state.in_flight = 0;
        }
    }

    fn apply_message(
        &mut self,
        publish: &Publish,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) {
        let mut read = None;
        let directives = HeaderDirectives::of(publish.headers.as_deref(), &mut read);
        self.remove_in_flight(publish, directives, context);
        if let Err(RejectReason::Refused(error)) = self.check_last_message_id(directives) {
            // The message stays pending in its batch forever.
            if self.leads() {
                self.refuse(publish, error, out);
            }
            return;
        }
        match Fast::of(publish.control) {
            None => {
                let at = self.store_plain(publish, directives, context, out);
                if self.leads() {
                    self.acknowledge_plain(publish, at, false, out);
                }
            }
            Some(fast) if self.leads() => match self.batches.find(fast.batch) {
                Some(slot) => {
                    if self.store_and_register(publish, fast, slot, directives, context, out) {
                        self.end_applied(slot, fast, context, out);
                    }
                }
                // The batch ended or expired while this message was in flight. nats-server then
                // registers it again, as a follower would (`fastBatchRegisterSequences`).
                None if context.replica_defects.ends_are_untold
                    && fast.operation != Operation::Commit =>
                {
                    self.follow(publish, fast, directives, context, out);
                }
                None => {
                    self.store_unregistered(publish, fast, directives, context, out);
                }
            },
            Some(fast) => self.follow(publish, fast, directives, context, out),
        }
    }

    /// Stores a fast message on a follower and records the batch's progress.
    fn follow(
        &mut self,
        publish: &Publish,
        fast: Fast,
        directives: &HeaderDirectives<'_>,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) {
        let known = self.batches.find(fast.batch);
        if fast.operation == Operation::Commit {
            let at = self.store_unregistered(publish, fast, directives, context, out);
            if let Some(slot) = known {
                self.batches.remove(slot);
            }
            if !context.replica_defects.late_commits_are_silent {
                self.retain_pub_ack(publish, fast, at, context);
            }
            return;
        }
        let slot =
            known.unwrap_or_else(|| self.open_follower(fast.batch, fast.flow, fast.gap, context));
        let at = self.store_fast(publish, fast, slot, directives, context, out);
        self.batches.restart_timer(slot, context.now);
        if let Some((ingest, _)) = self.batches.get_mut(slot) {
            ingest.follow(fast.sequence, at, publish.reply);
        }
    }

    /// Stores a fast message whose batch is unregistered or about to be removed.
    fn store_unregistered(
        &mut self,
        publish: &Publish,
        fast: Fast,
        directives: &HeaderDirectives<'_>,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> StreamSequence {
        let origin = self.log.origin(Origin {
            batch: Some(fast.batch),
            subject: publish.subject,
            subject_bytes: context.subjects.text(publish.subject).len() as u32,
        });
        let incoming = Incoming {
            subject: publish.subject,
            sender: Sender::Known(origin),
            sequence: fast.sequence,
            payload: publish.payload,
            headers: publish.headers.as_ref(),
        };
        let at = self.store(context, &incoming, directives);
        out.emit(Effect::Fact(Fact::Stored {
            batch: Some(fast.batch),
            sequence: fast.sequence,
            stream: self.number,
            stream_sequence: at,
            payload: publish.payload,
        }));
        at
    }

    /// Buffers an atomic batch message until its commit. An out-of-sequence message discards the
    /// buffer on every replica, and is kept only if it starts a new batch.
    fn gather(
        &mut self,
        message: &Proposed,
        is_last: bool,
        context: &mut StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) {
        let key = |message: &Proposed| {
            let member = message.publish.control.membership();
            member.map(|member| (member.batch, member.sequence))
        };
        let last = self.replicated.as_ref().and_then(|own| own.gathered.last());
        let next = last.and_then(key).map(|(batch, last)| (batch, last.next()));
        let follows = next.is_some() && next == key(message);
        if !follows {
            self.reject_gathered(context);
        }
        if let Some(own) = &mut self.replicated {
            own.gathered.push(message.clone());
        }
        let begins = key(message).is_some_and(|(_, sequence)| sequence == BatchSequence(1));
        if !follows && !begins {
            self.reject_gathered(context);
        } else if is_last {
            self.apply_atomic(context, out);
        }
    }

    /// Discards an incomplete atomic batch.
    fn reject_gathered(&mut self, context: &StreamContext<'_>) {
        let Some(own) = &mut self.replicated else {
            return;
        };
        for message in std::mem::take(&mut own.gathered) {
            let headers = message.publish.headers.clone();
            let directives = headers
                .as_deref()
                .map_or(HeaderDirectives::NOTHING, HeaderDirectives::read);
            self.remove_in_flight(&message.publish, &directives, context);
        }
    }

    /// Stores a complete atomic batch.
    fn apply_atomic(&mut self, context: &mut StreamContext<'_>, out: &mut impl Sink<Effect>) {
        let Some(own) = &mut self.replicated else {
            return;
        };
        let gathered = std::mem::take(&mut own.gathered);
        let Some(last) = gathered.last() else {
            return;
        };
        let reply = last.publish.reply;
        context.dated = last.at;
        let messages: Vec<Publish> = gathered.into_iter().map(|one| one.publish).collect();
        for message in &messages {
            let headers = message.headers.as_deref();
            let directives = headers.map_or(HeaderDirectives::NOTHING, HeaderDirectives::read);
            self.remove_in_flight(message, &directives, context);
        }
        let sequence = self.store_atomic(&messages, context, out);
        let Some(batch) = batch_of(&messages) else {
            return;
        };
        if !self.leads() {
            return;
        }
        out.emit(forgotten(batch, true));
        if let Some(to) = reply.filter(|_| !self.config.no_ack) {
            let ack = PubAck {
                sequence,
                count: Some(BatchSequence(messages.len() as u64)),
                duplicate: false,
            };
            out.emit(Effect::Answer(to, Reply::PubAck(ack, Some(batch))));
        }
    }
}

fn batch_of(messages: &[Publish]) -> Option<BatchHandle> {
    let member = messages.first()?.control.membership()?;
    Some(member.batch)
}

impl Fast {
    /// Extracts the fast-ingest fields, if any.
    pub(super) const fn of(control: Control) -> Option<Self> {
        match control {
            Control::Fast {
                batch,
                flow,
                gap,
                sequence,
                operation,
            } => Some(Self {
                batch,
                flow,
                gap,
                sequence,
                operation,
            }),
            _ => None,
        }
    }
}
