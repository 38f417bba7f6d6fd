//! Server state machine for one fast batch.
//!
//! This module implements the batch rules; the stream decides whether to accept a message. For each
//! message, call [`Ingest::arrive`], run the stream's checks, then call exactly one of
//! [`Ingest::stored`], [`Ingest::duplicate`] or [`Ingest::refused`]. If the store itself rejects
//! the message, call none: it stays pending, as in nats-server. ADR-50 [fast.gap.fail, fast.gap.ok,
//! fast.gap.backward, fast.check.fail, fast.check.ok, fast.pub-ack.count, fast.ping.repeats,
//! fast.ping.gap].

use std::sync::Arc;

use super::flow::{FlowPolicy, Policy, Pressure};
use super::policy::{CustomPolicy, Governor};
use crate::batch::message::ReplyTo;
use crate::nats::ack::{FlowAck, FlowError, Gap, PubAck};
use crate::nats::error_code::{ApiError, ErrorCode};
use crate::nats::{BatchSequence, GapMode, Operation, StreamSequence};
use tidegate_core::machine::{Sink, Time};

/// Stream-wide settings and state for handling a fast batch message.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Rules {
    /// The flow policy.
    pub policy: Policy,
    /// Input to the flow policy.
    pub pressure: Pressure,
    /// The stream has `no_ack`.
    pub no_ack: bool,
    /// Enabled defects.
    pub defects: BatchDefects,
}

/// Fast batch defects, either reproduced from real servers or planted to test the judges.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct BatchDefects {
    /// Acks a full flow interval before it is stored.
    pub ack_before_store: bool,
    /// The PubAck counts one message too many.
    pub count_one_more: bool,
    /// Only every second flow ack is sent.
    pub ack_half_as_often: bool,
    /// A ping with sequence 1 opens a batch.
    pub ping_opens: bool,
    /// A repeated or lower sequence is not reported as a gap.
    pub backward_silent: bool,
    /// In gap mode `ok`, a repeated or lower sequence rewinds the batch.
    pub rewinds: bool,
    /// A gap reports the last received sequence instead of the expected one.
    pub gap_one_too_low: bool,
    /// In gap mode `ok`, a rejected or duplicate commit leaves the batch open, and a rejection that
    /// ends the batch does not settle it.
    pub ok_commit_strands: bool,
    /// A new batch is not counted when its initial flow is chosen.
    pub uncounted_at_open: bool,
    /// An idle timeout triggers an advisory.
    pub idle_advisory: bool,
    /// A rejected message advances neither the persisted sequence nor the flow.
    pub refusals_do_not_count: bool,
    /// A ping between an EOB and its PubAck counts as a message.
    pub ping_after_end_counts: bool,
    /// A stream with `no_ack` does not send the first ack.
    pub no_first_ack: bool,
}

/// A reply to the current message.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Answer {
    /// Flow ack.
    Ack(FlowAck),
    /// Gap.
    Gap(Gap),
    /// Flow error.
    Error(FlowError),
    /// The batch has ended.
    PubAck(PubAck),
    /// The batch ended with an error instead of a PubAck.
    Refused(ApiError),
}

/// What the stream should do after the batch has checked a message's sequence.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Next {
    /// Validate and store the message.
    Check,
    /// Nothing; the message has been handled.
    Done,
    /// Remove the batch.
    Forget,
}

/// One fast batch. Invariant, unless it [rewinds](BatchDefects::rewinds): `acked <= persisted <=
/// received`.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Ingest {
    /// Highest batch sequence accepted.
    received: BatchSequence,
    /// Highest batch sequence considered persisted, including duplicates, rejections and gaps.
    persisted: BatchSequence,
    /// Batch sequence of the last flow ack.
    acked: BatchSequence,
    /// Stream sequence of the last message that this batch stored.
    stored: StreamSequence,
    /// Messages validated but not stored. On a single server, this is the current message plus any
    /// that the store rejected, which stay pending forever.
    pending: u64,
    /// Current flow.
    flow: u16,
    /// Maximum flow requested by the client.
    max_flow: u16,
    /// Gap mode of the opening message, which governs gaps, repeats and pings.
    gap: GapMode,
    committing: bool,
    /// Reply subject of the last message stored.
    reply: Option<ReplyTo>,
    /// Parity of the flow acks due so far. Tracked only for `ack_half_as_often`.
    odd_ack: bool,
    /// Present under a custom policy.
    governor: Option<Box<Governor>>,
}

impl Ingest {
    /// Opens a batch. `rules.pressure` must already include it.
    pub fn open(flow: u16, gap: GapMode, rules: Rules) -> Self {
        Self {
            received: BatchSequence(0),
            persisted: BatchSequence(0),
            acked: BatchSequence(0),
            stored: StreamSequence(0),
            pending: 0,
            flow: rules.policy.initial(flow, rules.pressure),
            max_flow: flow,
            gap,
            committing: false,
            reply: None,
            odd_ack: false,
            governor: None,
        }
    }

    /// Puts a batch that has just opened under a custom policy.
    pub(crate) fn govern(&mut self, policy: &Arc<CustomPolicy>, now: Time, rules: Rules) {
        self.governor = Some(Box::new(Governor::new(policy, now)));
        self.choose_initial_flow(rules);
    }

    fn choose_initial_flow(&mut self, rules: Rules) {
        let governor = self.governor.as_mut();
        let custom = governor.and_then(|it| it.restart(self.max_flow, rules.pressure));
        self.flow = custom.unwrap_or_else(|| rules.policy.initial(self.max_flow, rules.pressure));
    }

    /// Gives a custom policy the time of the next input, and the payload size if that stores a
    /// message. Returns when to call [`Ingest::on_ack_timer`], if a timer must start.
    #[inline(always)]
    pub(crate) fn observe(&mut self, now: Time, stored: Option<u32>) -> Option<Time> {
        self.governor.as_mut()?.observe(now, stored)
    }

    /// Acknowledges a partial flow that has waited long enough, or returns when it will have.
    pub(crate) fn on_ack_timer(
        &mut self,
        now: Time,
        leads: bool,
        rules: Rules,
        out: &mut impl Sink<Answer>,
    ) -> Option<Time> {
        // Until a message is stored, there is no subject to reply to.
        let can_reply = leads && self.reply.is_some();
        let may_ack = can_reply && !self.committing && self.persisted > self.acked;
        let due = self.governor.as_mut()?.on_timer(now, may_ack)?;
        if due > now {
            return Some(due);
        }
        self.acknowledge(self.persisted.0 - self.acked.0, rules, out);
        None
    }

    /// The current flow.
    pub const fn flow(&self) -> u16 {
        self.flow
    }

    /// Highest batch sequence accepted.
    pub const fn received(&self) -> BatchSequence {
        self.received
    }

    /// Whether the commit has been received, which disables the idle timeout.
    pub const fn is_committing(&self) -> bool {
        self.committing
    }

    /// Reply subject of the last message that was stored.
    pub const fn reply(&self) -> Option<ReplyTo> {
        self.reply
    }

    /// Applies progress that the leader replicated without a stored message. A former leader may
    /// have received later messages, but those are lost unless the log has them too.
    pub fn catch_up(&mut self, sequence: BatchSequence) {
        self.received = sequence;
        self.persisted = sequence;
    }

    /// Applies a message on a follower, which knows what was stored but not what was received. See
    /// nats-server's `applyStreamMsgOp`.
    pub const fn follow(
        &mut self,
        sequence: BatchSequence,
        at: StreamSequence,
        reply: Option<ReplyTo>,
    ) {
        self.received = sequence;
        self.persisted = sequence;
        self.stored = at;
        self.reply = reply;
    }

    /// Resumes the batch from its stored state on a new leader. Chooses a new flow and announces it
    /// in an ack for [`Ingest::reply`]. `rules.pressure` must include the batch. ADR-50
    /// [fast.leader.survive].
    pub fn reset(&mut self, rules: Rules, out: &mut impl Sink<Answer>) {
        self.choose_initial_flow(rules);
        self.committing = false;
        self.pending = 0;
        self.received = self.persisted;
        self.acked = self.persisted;
        self.repeat_ack(self.acked, out);
    }

    /// Handles the sequence and operation of an incoming message.
    pub fn arrive(
        &mut self,
        operation: Operation,
        sequence: BatchSequence,
        rules: Rules,
        out: &mut impl Sink<Answer>,
    ) -> Next {
        if operation == Operation::Ping {
            return self.ping(sequence, rules, out);
        }
        if self.committing {
            return Next::Done;
        }
        if sequence != self.received.next() {
            let is_backward = sequence <= self.received;
            if !(is_backward && rules.defects.backward_silent) {
                out.emit(self.gap_before(sequence, rules));
            }
            if self.gap == GapMode::Fail || (is_backward && !rules.defects.rewinds) {
                return self.commit(rules, out);
            }
        }
        self.received = sequence;
        match operation {
            Operation::CommitEob => {
                // An EOB does not count as a message.
                self.received.0 -= 1;
                self.settle();
                return self.commit(rules, out);
            }
            // The batch completes later, once this message has been processed.
            Operation::Commit => self.committing = true,
            Operation::Start => {
                if !(rules.no_ack && rules.defects.no_first_ack) {
                    self.repeat_ack(BatchSequence(0), out);
                }
            }
            Operation::Append | Operation::Ping => {}
        }
        Next::Check
    }

    /// Marks a message as pending after it passed [`Ingest::arrive`] and the stream's checks.
    pub const fn accepted(&mut self) {
        self.pending += 1;
    }

    /// Combines [`Ingest::arrive`] and [`Ingest::accepted`] for an append, if it is the expected
    /// message. Otherwise changes nothing and returns false.
    pub(crate) fn accept_next(&mut self, sequence: BatchSequence) -> bool {
        let is_next = !self.committing && sequence == self.received.next();
        if is_next {
            self.received = sequence;
            self.accepted();
        }
        is_next
    }

    /// Records that an accepted message was stored. Returns true if the batch ended.
    #[inline(always)]
    pub fn stored(
        &mut self,
        sequence: BatchSequence,
        at: StreamSequence,
        reply: Option<ReplyTo>,
        rules: Rules,
        out: &mut impl Sink<Answer>,
    ) -> bool {
        self.reply = reply;
        self.stored = at;
        self.pending = self.pending.saturating_sub(1);
        self.persisted = if self.pending == 0 {
            // Skip duplicates, rejections and gaps.
            self.received
        } else {
            sequence
        };
        if self.committing && self.persisted == self.received {
            // `no_ack` suppresses this reply only while a rejected message is pending.
            if !(rules.no_ack && self.pending > 0) {
                self.pub_ack(rules, out);
            }
            return true;
        }
        self.advance_flow(rules, out);
        false
    }

    /// Records a duplicate of the message at `original` (0 if that is not yet stored). `gap` is the
    /// message's own gap mode. Returns true if the batch ended.
    pub fn duplicate(
        &mut self,
        operation: Operation,
        gap: GapMode,
        original: StreamSequence,
        rules: Rules,
        out: &mut impl Sink<Answer>,
    ) -> bool {
        self.skip_unstored(rules, out);
        if operation != Operation::Commit || (gap == GapMode::Ok && rules.defects.ok_commit_strands)
        {
            return false;
        }
        if gap == GapMode::Fail && self.received == BatchSequence(1) {
            if original == StreamSequence(0) {
                out.emit(Answer::Refused(ErrorCode::DuplicateInProcess.into()));
                return true;
            }
            out.emit(Answer::PubAck(PubAck {
                sequence: original,
                count: Some(self.counted(rules)),
                duplicate: true,
            }));
            return true;
        }
        self.complete(rules, out)
    }

    /// Records that the message failed a check. `gap` is the message's own gap mode. Returns true
    /// if the batch ended.
    pub fn refused(
        &mut self,
        operation: Operation,
        gap: GapMode,
        error: ApiError,
        rules: Rules,
        out: &mut impl Sink<Answer>,
    ) -> bool {
        if gap == GapMode::Fail && self.received == BatchSequence(1) {
            out.emit(Answer::Refused(error));
            return true;
        }
        out.emit(Answer::Error(FlowError {
            sequence: self.received,
            error,
        }));
        let strands = rules.defects.ok_commit_strands;
        if gap == GapMode::Ok && operation != Operation::Commit {
            if !rules.defects.refusals_do_not_count {
                self.skip_unstored(rules, out);
            }
            return false;
        }
        if gap == GapMode::Ok && strands {
            return false;
        }
        self.received.0 -= 1;
        if !strands {
            self.settle();
        }
        self.committing = true;
        self.complete(rules, out)
    }

    fn ping(&mut self, sequence: BatchSequence, rules: Rules, out: &mut impl Sink<Answer>) -> Next {
        let counts = !self.committing || rules.defects.ping_after_end_counts;
        if sequence <= self.received || !counts {
            self.repeat_ack(self.acked, out);
            return Next::Done;
        }
        out.emit(self.gap_before(sequence.next(), rules));
        match self.gap {
            GapMode::Ok => {
                self.received = sequence;
                self.settle();
                if !self.advance_flow(rules, out) {
                    self.repeat_ack(self.acked, out);
                }
                Next::Done
            }
            GapMode::Fail => match self.commit(rules, out) {
                Next::Forget => Next::Forget,
                Next::Check | Next::Done => {
                    self.repeat_ack(self.acked, out);
                    Next::Done
                }
            },
        }
    }

    /// The gap to report when `received` is not the expected sequence.
    const fn gap_before(&self, received: BatchSequence, rules: Rules) -> Answer {
        let expected = if rules.defects.gap_one_too_low {
            self.received
        } else {
            self.received.next()
        };
        Answer::Gap(Gap { expected, received })
    }

    /// Counts an unstored message towards the flow, unless an earlier message is pending.
    fn skip_unstored(&mut self, rules: Rules, out: &mut impl Sink<Answer>) {
        if self.pending == 0 {
            self.persisted = self.received;
            self.advance_flow(rules, out);
        }
    }

    /// If nothing is pending, marks everything received as persisted.
    const fn settle(&mut self) {
        if self.pending == 0 {
            self.persisted = self.received;
        }
    }

    fn commit(&mut self, rules: Rules, out: &mut impl Sink<Answer>) -> Next {
        if self.committing {
            return Next::Done;
        }
        self.committing = true;
        if self.complete(rules, out) {
            Next::Forget
        } else {
            Next::Done
        }
    }

    /// Ends the batch if all received messages have been processed.
    fn complete(&self, rules: Rules, out: &mut impl Sink<Answer>) -> bool {
        let over = self.received == self.persisted;
        if over {
            self.pub_ack(rules, out);
        }
        over
    }

    #[inline(always)]
    fn pub_ack(&self, rules: Rules, out: &mut impl Sink<Answer>) {
        assert!(self.committing, "only a batch that is ending gets a PubAck");
        out.emit(Answer::PubAck(PubAck {
            sequence: self.stored,
            count: Some(self.counted(rules)),
            duplicate: false,
        }));
    }

    fn counted(&self, rules: Rules) -> BatchSequence {
        BatchSequence(self.received.0 + u64::from(rules.defects.count_one_more))
    }

    #[inline(always)]
    fn repeat_ack(&self, sequence: BatchSequence, out: &mut impl Sink<Answer>) {
        assert!(
            self.flow <= self.max_flow.max(1),
            "the flow never exceeds the client's maximum"
        );
        out.emit(Answer::Ack(FlowAck {
            sequence,
            messages: self.flow,
        }));
    }

    /// Sends one ack for all completed flow intervals. Returns true if there were any.
    #[inline(always)]
    fn advance_flow(&mut self, rules: Rules, out: &mut impl Sink<Answer>) -> bool {
        let flow = u64::from(self.flow.max(1));
        let mut reached = self.persisted.0;
        if rules.defects.ack_before_store {
            reached = reached.saturating_add(flow);
        }
        let ahead = reached.saturating_sub(self.acked.0);
        if ahead >= flow {
            self.acknowledge(ahead / flow * flow, rules, out);
            // nats-server at most halves the flow. After a deeper cut, the remainder may fill an interval already.
            if u64::from(self.flow) < flow / 2 {
                self.advance_again(rules, out);
            }
        }
        if let Some(governor) = &mut self.governor
            && self.persisted > self.acked
        {
            governor.wait();
        }
        ahead >= flow
    }

    #[cold]
    fn advance_again(&mut self, rules: Rules, out: &mut impl Sink<Answer>) {
        while let flow = u64::from(self.flow.max(1))
            && let ahead = self.persisted.0.saturating_sub(self.acked.0)
            && ahead >= flow
        {
            self.acknowledge(ahead / flow * flow, rules, out);
        }
    }

    /// Sends an ack for `messages` more, with the next flow.
    #[inline(always)]
    fn acknowledge(&mut self, messages: u64, rules: Rules, out: &mut impl Sink<Answer>) {
        self.acked.0 += messages;
        let (flow, max_flow) = (self.flow, self.max_flow);
        let governor = self.governor.as_mut();
        let custom = governor.and_then(|it| it.on_ack(messages, flow, max_flow, rules.pressure));
        self.flow = custom.unwrap_or_else(|| rules.policy.next(flow, max_flow, rules.pressure));
        self.odd_ack = rules.defects.ack_half_as_often && !self.odd_ack;
        if !self.odd_ack {
            self.repeat_ack(self.acked, out);
        }
    }

    /// Whether the invariant between the three sequences holds.
    pub(crate) fn is_ordered(&self) -> bool {
        self.acked <= self.persisted && self.persisted <= self.received
    }

    /// Checks the batch against a stream that ends at `last`.
    pub(crate) fn check_invariants(&self, last: StreamSequence) {
        assert!(
            self.flow <= self.max_flow.max(1),
            "the flow never exceeds the client's maximum: {self:?}"
        );
        assert!(
            self.stored <= last,
            "a batch refers only to assigned stream sequences: {self:?}"
        );
    }
}

#[cfg(test)]
mod tests;
