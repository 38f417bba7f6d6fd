//! The ingest path of a message: validation order and dispatch to its batch.

use std::sync::Arc;

use super::check::{RejectReason, check_id_of, header_bytes};
use super::directives::{self, HeaderDirectives};
use super::pending::PendingTotals;
use super::retention::{Incoming, Sender};
use super::{BatchOrigins, Effect, Stream, StreamContext};
use crate::batch::fast::flow::Pressure;
use crate::batch::fast::ingest::{Answer, Next, Rules};
use crate::batch::fast::table::SlotId;
use crate::batch::message::{BatchHandle, Control, Fact, Payload, Publish, Reply, ReplyTo};
use crate::nats::error_code::{ApiError, ErrorCode};
use crate::nats::header::{Headers, REQUIRED_API_LEVEL};
use crate::nats::{BatchSequence, GapMode, Operation, StreamSequence};
use tidegate_core::machine::Sink;

/// The store-twice defect affects every Nth message of a batch.
const STORE_TWICE_INTERVAL: u64 = 100;

/// The parsed reply subject of a fast-ingest message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fast {
    pub(super) batch: BatchHandle,
    pub(super) flow: u16,
    pub(super) gap: GapMode,
    pub(super) sequence: BatchSequence,
    pub(super) operation: Operation,
}

/// Forwards a batch's replies to the current message's reply subject.
pub(super) struct ReplySink<'a, S> {
    pub(super) to: Option<ReplyTo>,
    pub(super) batch: BatchHandle,
    pub(super) out: &'a mut S,
}

impl<S: Sink<Effect>> Sink<Answer> for ReplySink<'_, S> {
    #[inline(always)]
    fn emit(&mut self, answer: Answer) {
        let Some(to) = self.to else {
            return;
        };
        let reply = match answer {
            Answer::Ack(ack) => Reply::Ack(ack),
            Answer::Gap(gap) => Reply::Gap(gap),
            Answer::Error(error) => Reply::Error(Box::new(error)),
            Answer::PubAck(ack) => Reply::PubAck(ack, Some(self.batch)),
            Answer::Refused(error) => Reply::Refused(Box::new(error)),
        };
        self.out.emit(Effect::Answer(to, reply));
    }
}

impl Stream {
    /// Handles a message published to this stream.
    #[inline(never)]
    pub fn take(
        &mut self,
        publish: &Publish,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) {
        let mut read = None;
        let directives = HeaderDirectives::of(publish.headers.as_deref(), &mut read);
        let header_bytes = header_bytes(publish);
        match publish.control {
            Control::Plain => self.take_plain(publish, directives, header_bytes, context, out),
            Control::BadPattern | Control::BadBatchId => {
                let error = match self.check_before_fast(publish, header_bytes) {
                    Err(error) => error,
                    Ok(()) if publish.control == Control::BadPattern => {
                        ErrorCode::BatchPattern.into()
                    }
                    Ok(()) => ErrorCode::BatchId.into(),
                };
                self.refuse(publish, error, out);
            }
            Control::Fast { .. } => {
                if let Some(fast) = Fast::of(publish.control) {
                    self.take_fast(publish, fast, directives, header_bytes, context, out);
                }
            }
            Control::BadAtomicId => self.take_bad_atomic_id(publish, out),
            Control::Atomic { .. } => {
                if let Some(member) = publish.control.membership() {
                    self.take_atomic(publish, member, directives, context, out);
                }
            }
        }
    }

    fn check_before_fast(&self, publish: &Publish, header_bytes: u32) -> Result<(), ApiError> {
        self.check_before_batch(
            publish,
            header_bytes,
            self.config.allow_batched,
            ErrorCode::BatchDisabled,
        )
    }

    /// Checks that run before batch lookup, so a failure consumes no batch sequence. The last is
    /// whether this kind of batch is enabled.
    pub(super) fn check_before_batch(
        &self,
        publish: &Publish,
        header_bytes: u32,
        is_allowed: bool,
        disabled: ErrorCode,
    ) -> Result<(), ApiError> {
        if self.config.sealed {
            return Err(ErrorCode::Sealed.into());
        }
        if let Err(RejectReason::Refused(error)) =
            self.check_size(header_bytes, publish.payload.bytes)
        {
            return Err(error);
        }
        if is_allowed {
            Ok(())
        } else {
            Err(disabled.into())
        }
    }

    fn take_fast(
        &mut self,
        publish: &Publish,
        fast: Fast,
        directives: &HeaderDirectives<'_>,
        header_bytes: u32,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) {
        if let Err(error) = self.check_before_fast(publish, header_bytes) {
            return self.refuse(publish, error, out);
        }
        let slot = match self.find_or_open(fast, context, out) {
            Ok(slot) => slot,
            Err(code) => return self.refuse(publish, code.into(), out),
        };
        if let Some(level) = directives.api_level
            && !directives::level_is_met(level, context.version.api_level())
        {
            self.end(slot, fast, context, out);
            return self.refuse(publish, ErrorCode::RequiredApiLevel.into(), out);
        }
        let rules = self.rules(context);
        let Some((ingest, _)) = self.batches.get_mut(slot) else {
            return;
        };
        self.ack_timers
            .observe(fast.batch, ingest, context.now, None);
        let was_committing = ingest.is_committing();
        let mut answers = ReplySink {
            to: publish.reply,
            batch: fast.batch,
            out,
        };
        let next = ingest.arrive(fast.operation, fast.sequence, rules, &mut answers);
        let is_committing = ingest.is_committing();
        if is_committing {
            self.batches.stop_timer(slot);
        } else if !was_committing {
            self.batches.touch(slot, context.now);
        }
        match next {
            Next::Done => {}
            Next::Forget => self.end(slot, fast, context, out),
            Next::Check => {
                let over = match directives.api_level.and(publish.headers.as_deref()) {
                    None => self.take_checked(publish, fast, slot, directives, context, out),
                    Some(headers) => {
                        let stripped = without_level(publish, headers);
                        self.take_checked(&stripped, fast, slot, directives, context, out)
                    }
                };
                if over {
                    self.end(slot, fast, context, out);
                }
            }
        }
    }

    /// Finds or opens the message's batch.
    fn find_or_open(
        &mut self,
        fast: Fast,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> Result<SlotId, ErrorCode> {
        if let Some(slot) = self.batches.find(fast.batch) {
            return Ok(slot);
        }
        let may_open = fast.operation != Operation::Ping || context.defects.ping_opens;
        if fast.sequence != BatchSequence(1) || !may_open {
            return Err(ErrorCode::BatchUnknown);
        }
        if self.batches.is_full(context.limits) {
            return Err(ErrorCode::BatchInFlight);
        }
        let mut rules = self.rules(context);
        rules.pressure.open += u32::from(!context.defects.uncounted_at_open);
        let ingest = self.new_batch(fast.flow, fast.gap, rules, context.now);
        let flow = ingest.flow();
        let slot = self
            .batches
            .insert(context.now, fast.batch, ingest, BatchOrigins::default());
        out.emit(Effect::Fact(Fact::BatchOpened {
            batch: fast.batch,
            open: self.batches.open(),
            flow,
        }));
        Ok(slot)
    }

    /// Validates headers, then stores or proposes the message. Returns true if the batch ended.
    fn take_checked(
        &mut self,
        publish: &Publish,
        fast: Fast,
        slot: SlotId,
        directives: &HeaderDirectives<'_>,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> bool {
        let header_bytes = header_bytes(publish);
        let mut checked = self.check_batched(context, publish, directives, header_bytes, None);
        if checked.is_ok() && !context.last_id_leaks {
            checked = check_id_of(self.newest_headers(), directives);
        }
        let over = match checked {
            Err(rejection) => self.handle_rejection(publish, fast, slot, rejection, context, out),
            Ok(()) => {
                if let Some((ingest, _)) = self.batches.get_mut(slot) {
                    ingest.accepted();
                }
                if self.is_replicated() {
                    self.propose(publish, directives, context);
                    return false;
                }
                if let Err(RejectReason::Refused(error)) = self.check_last_message_id(directives) {
                    self.unshift_last(error.code);
                    // The store rejected the message, so it stays pending forever.
                    self.refuse(publish, error, out);
                    return false;
                }
                self.store_and_register(publish, fast, slot, directives, context, out)
            }
        };
        if !over
            && let Some((ingest, _)) = self.batches.get_mut(slot)
            && ingest.is_committing()
        {
            self.batches.stop_timer(slot);
        }
        over
    }

    /// Handles a failed check. Returns true if the batch ended.
    fn handle_rejection(
        &mut self,
        publish: &Publish,
        fast: Fast,
        slot: SlotId,
        rejection: RejectReason,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> bool {
        let rules = self.rules(context);
        let Some((ingest, _)) = self.batches.get_mut(slot) else {
            return false;
        };
        let mut answers = ReplySink {
            to: publish.reply,
            batch: fast.batch,
            out,
        };
        let over = match rejection {
            RejectReason::Duplicate(original) => {
                answers.out.emit(Effect::Fact(Fact::Deduplicated {
                    batch: fast.batch,
                    sequence: fast.sequence,
                    payload: publish.payload,
                }));
                ingest.duplicate(fast.operation, fast.gap, original, rules, &mut answers)
            }
            RejectReason::Refused(error) => {
                let fact = rejected(publish.control, publish.payload, error.code);
                fact.into_iter().for_each(|fact| answers.out.emit(fact));
                ingest.refused(fast.operation, fast.gap, error, rules, &mut answers)
            }
        };
        if !over {
            let received = ingest.received();
            self.note_skipped(fast, received, context);
        }
        over
    }

    /// Stores an accepted message. Returns true if the batch ended.
    pub(super) fn store_and_register(
        &mut self,
        publish: &Publish,
        fast: Fast,
        slot: SlotId,
        directives: &HeaderDirectives<'_>,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> bool {
        let rules = self.rules(context);
        let at = self.store_fast(publish, fast, slot, directives, context, out);
        let Some((ingest, _)) = self.batches.get_mut(slot) else {
            return false;
        };
        let stored = Some(publish.payload.bytes);
        self.ack_timers
            .observe(fast.batch, ingest, context.now, stored);
        let mut answers = ReplySink {
            to: publish.reply,
            batch: fast.batch,
            out,
        };
        ingest.stored(fast.sequence, at, publish.reply, rules, &mut answers)
    }

    pub(super) fn store_fast(
        &mut self,
        publish: &Publish,
        fast: Fast,
        slot: SlotId,
        directives: &HeaderDirectives<'_>,
        context: &StreamContext<'_>,
        out: &mut impl Sink<Effect>,
    ) -> StreamSequence {
        let message = Incoming {
            subject: publish.subject,
            sender: Sender::Fast(fast.batch, slot),
            sequence: fast.sequence,
            payload: publish.payload,
            headers: publish.headers.as_ref(),
        };
        let twice = context.store_twice && fast.sequence.0.is_multiple_of(STORE_TWICE_INTERVAL);
        let mut at = StreamSequence(0);
        for _ in 0..=u8::from(twice) {
            at = self.store(context, &message, directives);
            out.emit(Effect::Fact(Fact::Stored {
                batch: Some(fast.batch),
                sequence: fast.sequence,
                stream: self.number,
                stream_sequence: at,
                payload: publish.payload,
            }));
        }
        at
    }

    #[inline(always)]
    pub(super) fn rules(&self, context: &StreamContext<'_>) -> Rules {
        Rules {
            policy: context.policy,
            pressure: Pressure {
                open: self.batches.open(),
                ingest_permille: context.ingest_permille,
                backlog_permille: self.in_flight().map_or(0, PendingTotals::backlog_permille),
            },
            no_ack: self.config.no_ack,
            defects: context.defects,
        }
    }

    pub(super) fn forget(&mut self, slot: SlotId, batch: BatchHandle, out: &mut impl Sink<Effect>) {
        self.batches.remove(slot);
        out.emit(Effect::Fact(Fact::BatchForgotten { batch, idle: false }));
    }

    /// Rejects a message, replying unless the stream has `no_ack`.
    pub(super) fn refuse(&self, publish: &Publish, error: ApiError, out: &mut impl Sink<Effect>) {
        if let Some(fact) = rejected(publish.control, publish.payload, error.code) {
            out.emit(fact);
        }
        if !self.config.no_ack {
            answer_refused(publish, error, out);
        }
    }
}

/// Sends an error instead of a PubAck.
pub(super) fn answer_refused(publish: &Publish, error: ApiError, out: &mut impl Sink<Effect>) {
    if let Some(to) = publish.reply {
        out.emit(Effect::Answer(to, Reply::Refused(Box::new(error))));
    }
}

fn rejected(control: Control, payload: Payload, code: ErrorCode) -> Option<Effect> {
    let fast = Fast::of(control)?;
    Some(Effect::Fact(Fact::Rejected {
        batch: fast.batch,
        operation: fast.operation,
        sequence: fast.sequence,
        payload,
        code: code.number(),
    }))
}

/// Strips a satisfied API level header, and the header block if it becomes empty.
pub(super) fn without_level(publish: &Publish, headers: &Headers) -> Publish {
    let mut headers = headers.clone();
    headers.remove(REQUIRED_API_LEVEL);
    let left = !headers.lines().is_empty();
    Publish {
        headers: left.then(|| Arc::new(headers)),
        ..publish.clone()
    }
}
