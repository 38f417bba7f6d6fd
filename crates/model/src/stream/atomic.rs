//! Stages atomic batches, then validates and stores them on commit.
//!
//! `check_atomic` does not modify the log and `store_atomic` does not validate, so a replicated
//! stream can propose between the two. ADR-50 [atomic.checks, atomic.pub-ack,
//! atomic.commit.eob-header, atomic.answer.commit].

use std::collections::BTreeMap;
use std::sync::Arc;

use super::check::{RejectReason, header_bytes};
use super::config::Retention;
use super::directives::{self, HeaderDirectives};
use super::intake::without_level;
use super::log::{Origin, OriginId};
use super::pending::BatchPrefix;
use super::retention::{Incoming, Sender};
use super::{Effect, Stream, StreamContext};
use crate::batch::atomic::staging::{Ended, Next};
use crate::batch::message::{
    AtomicCommit, AtomicFact, BatchHandle, Fact, Membership, Publish, Reply, SubjectId,
};
use crate::nats::ack::PubAck;
use crate::nats::error_code::{ApiError, Detail, ErrorCode};
use crate::nats::header::{BATCH_COMMIT, EXPECTED_LAST_MESSAGE_ID};
use crate::nats::{BatchSequence, StreamSequence};
use tidegate_core::machine::Sink;

/// Stream defects that affect atomic batches.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct AtomicDefects {
    /// A failed batch's valid messages still count in the expected-last-sequence check of fast
    /// batches.
    pub shifts_last: bool,
    /// The header that an end of batch adds is not counted before the batch is stored.
    pub eob_store_refused: bool,
}

impl Stream {
    /// Handles an atomic batch message.
    pub(super) fn take_atomic(
        &mut self,
        publish: &Publish,
        member: Membership,
        directives: &HeaderDirectives<'_>,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) {
        if let Err(error) = self.check_before_atomic(publish) {
            return self.refuse_atomic(publish, member, error, out);
        }
        let level = directives.api_level;
        let is_met =
            level.is_none_or(|level| directives::level_is_met(level, context.version.api_level()));
        let staged = || match level.and(publish.headers.as_deref()) {
            None => publish.clone(),
            Some(headers) => without_level(publish, headers),
        };
        let taken = self
            .staging
            .take(context.now, member, is_met, context.staging, staged);
        if taken.is_new {
            let batch = member.batch;
            out.emit(Effect::Fact(Fact::Atomic(AtomicFact::Opened { batch })));
        }
        match taken.next {
            Next::Staged => self.answer_atomic(publish, Reply::Empty, out),
            Next::Refused(error, ended) => {
                if let Some(ended) = ended {
                    self.report_ended(ended, out);
                }
                self.refuse_atomic(publish, member, error, out);
            }
            Next::Commit(messages) => {
                if let Some(answer) = self.commit(publish, member, messages, context, out) {
                    self.answer_atomic(publish, answer, out);
                }
            }
        }
    }

    /// Rejects a message whose batch id is too long, without affecting any batch.
    pub(super) fn take_bad_atomic_id(&self, publish: &Publish, out: &mut impl Sink<Effect>) {
        let error = match self.check_before_atomic(publish) {
            Err(error) => error,
            Ok(()) => ErrorCode::AtomicId.into(),
        };
        self.answer_atomic(publish, Reply::Refused(Box::new(error)), out);
    }

    /// Removes all atomic batches without notifying their clients.
    pub(super) fn forget_atomic_batches(&mut self, out: &mut (impl Sink<Effect> + ?Sized)) {
        for ended in self.staging.clear() {
            self.report_ended(ended, out);
        }
    }

    /// Reports a batch that ended without being stored.
    pub(super) fn report_ended(
        &self,
        ended: Ended<Publish>,
        out: &mut (impl Sink<Effect> + ?Sized),
    ) {
        let Ended {
            batch,
            messages,
            advisory,
        } = ended;
        for message in &messages {
            if let Some(member) = message.control.membership() {
                out.emit(dropped(member, message));
            }
        }
        if let Some(reason) = advisory {
            out.emit(Effect::Fact(Fact::Abandoned {
                batch,
                stream: self.number,
                reason,
            }));
        }
        out.emit(forgotten(batch, false));
    }

    fn check_before_atomic(&self, publish: &Publish) -> Result<(), ApiError> {
        let header_bytes = header_bytes(publish);
        self.check_before_batch(
            publish,
            header_bytes,
            self.config.allow_atomic,
            ErrorCode::AtomicDisabled,
        )
    }

    /// Commits a batch atomically. There is no immediate reply if it was proposed.
    fn commit(
        &mut self,
        commit: &Publish,
        member: Membership,
        mut messages: Vec<Publish>,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> Option<Reply> {
        let batch = member.batch;
        let is_eob = member.commit == AtomicCommit::Eob;
        let marks_late =
            is_eob && context.atomic_defects.eob_store_refused && !self.is_replicated();
        if is_eob && !marks_late {
            mark_last(&mut messages);
        }
        if let Err(error) = self.check_atomic(&messages, context) {
            self.staging.close(batch);
            let ended = Ended {
                batch,
                messages,
                advisory: None,
            };
            self.report_ended(ended, out);
            return Some(Reply::Refused(Box::new(error)));
        }
        if self.is_replicated() {
            if let Some(last) = messages.last_mut() {
                // The EOB is not stored, but it receives the reply.
                last.reply = commit.reply;
            }
            self.staging.close(batch);
            self.propose_atomic(messages, context);
            return None;
        }
        let stored = if marks_late {
            mark_last(&mut messages);
            self.store_marked(&messages, context, out)
        } else {
            Ok(self.store_atomic(&messages, context, out))
        };
        Some(match stored {
            Err(error) => Reply::Refused(Box::new(error)),
            Ok(sequence) => {
                self.staging.close(batch);
                out.emit(forgotten(batch, true));
                let ack = PubAck {
                    sequence,
                    count: Some(BatchSequence(messages.len() as u64)),
                    duplicate: false,
                };
                Reply::PubAck(ack, Some(batch))
            }
        })
    }

    /// Validates each message of a batch as if the preceding ones were stored.
    fn check_atomic(
        &mut self,
        messages: &[Publish],
        context: &StreamContext<'_>,
    ) -> Result<(), ApiError> {
        let mut prefix = BatchPrefix::default();
        let checked = messages
            .iter()
            .try_for_each(|message| self.check_next_in_batch(message, context, &mut prefix));
        let shifts = context.atomic_defects.shifts_last && !self.is_replicated();
        self.shifted_last = if checked.is_err() && shifts {
            self.log.last().0 + prefix.all().messages()
        } else {
            0
        };
        checked
    }

    /// Reduces the sequence offset left by a failed batch when the store rejects a message
    /// (`stream.go`, `bumpCLFS`).
    pub(super) fn unshift_last(&mut self, code: ErrorCode) {
        if matches!(code, ErrorCode::StoreFailed | ErrorCode::WrongLastMessageId) {
            self.shifted_last = self.shifted_last.saturating_sub(1);
        }
    }

    /// Validates one message and counts it towards the checks of later ones.
    fn check_next_in_batch(
        &mut self,
        message: &Publish,
        context: &StreamContext<'_>,
        prefix: &mut BatchPrefix,
    ) -> Result<(), ApiError> {
        let headers = message.headers.as_deref();
        let directives = headers.map_or(HeaderDirectives::NOTHING, HeaderDirectives::read);
        if directives.last_message_id.is_some() {
            let detail = Detail::Text(EXPECTED_LAST_MESSAGE_ID.into());
            return Err(ApiError::new(ErrorCode::AtomicHeader, detail));
        }
        let bytes = header_bytes(message);
        let checked = self.check_batched(context, message, &directives, bytes, Some(prefix));
        checked.map_err(|rejection| match rejection {
            RejectReason::Duplicate(StreamSequence(0)) => ErrorCode::DuplicateInProcess.into(),
            RejectReason::Duplicate(_) => ErrorCode::AtomicDuplicate.into(),
            RejectReason::Refused(error) => error,
        })?;
        let record = self.record_bytes(context.subjects, message, bytes);
        prefix.add(message.subject, &directives, record);
        Ok(())
    }

    /// Stores validated messages in order and returns the last sequence.
    pub(super) fn store_atomic(
        &mut self,
        messages: &[Publish],
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> StreamSequence {
        let mut origins: BTreeMap<SubjectId, OriginId> = BTreeMap::new();
        let mut last = StreamSequence(0);
        for message in messages {
            let Some(member) = message.control.membership() else {
                continue;
            };
            let subject = message.subject;
            let origin = *origins.entry(subject).or_insert_with(|| {
                self.log.origin(Origin {
                    batch: Some(member.batch),
                    subject,
                    subject_bytes: context.subjects.text(subject).len() as u32,
                })
            });
            let incoming = Incoming {
                subject,
                sender: Sender::Known(origin),
                sequence: member.sequence,
                payload: message.payload,
                headers: message.headers.as_ref(),
            };
            let headers = message.headers.as_deref();
            let directives = headers.map_or(HeaderDirectives::NOTHING, HeaderDirectives::read);
            last = self.store(context, &incoming, &directives);
            out.emit(Effect::Fact(Fact::Atomic(AtomicFact::Stored {
                batch: member.batch,
                sequence: member.sequence,
                stream: self.number,
                stream_sequence: last,
                payload: message.payload,
            })));
        }
        last
    }

    /// Stores a batch whose last message gained a header after validation. If that message no
    /// longer fits, the others are still stored and the batch stays in flight until its id is
    /// reused.
    fn store_marked(
        &mut self,
        messages: &[Publish],
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> Result<StreamSequence, ApiError> {
        let Some((last, before)) = messages.split_last() else {
            return Ok(StreamSequence(0));
        };
        self.store_atomic(before, context, out);
        if self.config.retention != Retention::Interest {
            let bytes = header_bytes(last);
            let directives = last
                .headers
                .as_deref()
                .map_or(HeaderDirectives::NOTHING, HeaderDirectives::read);
            let room = self.check_room_at_store(context.subjects, last, &directives, bytes);
            if let Err(RejectReason::Refused(error)) = room {
                if let Some(member) = last.control.membership() {
                    out.emit(dropped(member, last));
                }
                return Err(error);
            }
        }
        let last = std::slice::from_ref(last);
        Ok(self.store_atomic(last, context, out))
    }

    fn refuse_atomic(
        &self,
        publish: &Publish,
        member: Membership,
        error: ApiError,
        out: &mut impl Sink<Effect>,
    ) {
        if member.commit != AtomicCommit::Eob {
            out.emit(dropped(member, publish));
        }
        self.answer_atomic(publish, Reply::Refused(Box::new(error)), out);
    }

    /// Sends a reply unless the stream has `no_ack`.
    fn answer_atomic(&self, publish: &Publish, reply: Reply, out: &mut impl Sink<Effect>) {
        if let Some(to) = publish.reply.filter(|_| !self.config.no_ack) {
            out.emit(Effect::Answer(to, reply));
        }
    }
}

/// Marks the message before an EOB as the commit.
fn mark_last(messages: &mut [Publish]) {
    let Some(last) = messages.last_mut() else {
        return;
    };
    let mut headers = last.headers.as_deref().cloned().unwrap_or_default();
    // Cannot fail: the name and value are valid.
    let _ = headers.append(BATCH_COMMIT, "1");
    last.headers = Some(Arc::new(headers));
}

fn dropped(member: Membership, publish: &Publish) -> Effect {
    Effect::Fact(Fact::Atomic(AtomicFact::Dropped {
        batch: member.batch,
        sequence: member.sequence,
        payload: publish.payload,
    }))
}

pub(super) fn forgotten(batch: BatchHandle, committed: bool) -> Effect {
    Effect::Fact(Fact::Atomic(AtomicFact::Forgotten { batch, committed }))
}
