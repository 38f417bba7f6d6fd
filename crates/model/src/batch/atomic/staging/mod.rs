//! A stream's uncommitted atomic batches, with their sequences, limits and idle timers.
//!
//! Nothing is stored before the commit. [`Staging::take`] then returns the messages, and the batch
//! stays registered until [`Staging::close`]. In between, the stream validates and stores them, or
//! proposes and applies them if it is replicated. ADR-50 [atomic.gap, atomic.unknown,
//! atomic.error.ends, atomic.idle, atomic.limit.size].

use std::collections::{BTreeMap, BTreeSet};

use crate::batch::limits::Limits;
use crate::batch::message::{AbandonReason, AtomicCommit, AtomicSequence, BatchHandle, Membership};
use crate::nats::BatchSequence;
use crate::nats::error_code::{ApiError, Detail, ErrorCode};
use tidegate_core::machine::Time;

/// Stream-wide settings for handling an atomic batch message.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Rules {
    /// In-flight batch limits.
    pub limits: Limits,
    /// Maximum messages per batch.
    pub messages_max: u64,
    /// Enabled defects.
    pub defects: StagingDefects,
}

/// Server defects that affect uncommitted batches.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct StagingDefects {
    /// A non-numeric sequence is treated as the maximum value.
    pub lenient_sequence: bool,
    /// An EOB counts towards the batch size limit.
    pub eob_counts: bool,
    /// No advisory for a batch whose required API level is not met.
    pub silent_level: bool,
}

/// The result of [`Staging::take`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Taken<M> {
    /// Whether the message opened its batch.
    pub is_new: bool,
    /// The message's outcome.
    pub next: Next<M>,
}

/// The outcome of staging a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Next<M> {
    /// The message is staged until its batch commits.
    Staged,
    /// The batch is complete. It stays registered, without a timer, until [`Staging::close`].
    Commit(Vec<M>),
    /// The message is rejected, possibly ending its batch.
    Refused(ApiError, Option<Ended<M>>),
}

/// A batch that ended without being stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ended<M> {
    /// The batch.
    pub batch: BatchHandle,
    /// Its staged messages.
    pub messages: Vec<M>,
    /// The reason to report, if an advisory is due.
    pub advisory: Option<AbandonReason>,
}

/// One batch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Batch<M> {
    messages: Vec<M>,
    received: BatchSequence,
    /// Idle deadline; `NEVER` once the commit is received.
    deadline: Time,
}

/// The atomic batches registered on a stream. `M` is the stream's message type.
///
/// There are few batches (50 by default), so lookup is a negligible part of the per-message cost.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Staging<M> {
    batches: BTreeMap<BatchHandle, Batch<M>>,
    timers: BTreeSet<(Time, BatchHandle)>,
    /// The first of `timers`.
    due: Time,
    timeout: Time,
}

impl<M> Staging<M> {
    /// Creates an empty staging area with the given idle `timeout`.
    pub const fn new(timeout: Time) -> Self {
        Self {
            batches: BTreeMap::new(),
            timers: BTreeSet::new(),
            due: Time::NEVER,
            timeout,
        }
    }

    /// The number of registered batches, including those stranded by their commit.
    pub fn open(&self) -> u32 {
        // Bounded by the limits, which are `u32`.
        self.batches.len() as u32
    }

    /// Handles a batch message. `level_is_met` is whether the server has the required API level,
    /// and `message` supplies the value to stage.
    pub fn take(
        &mut self,
        now: Time,
        member: Membership,
        level_is_met: bool,
        rules: Rules,
        message: impl FnOnce() -> M,
    ) -> Taken<M> {
        let refused = |error| Taken {
            is_new: false,
            next: Next::Refused(error, None),
        };
        match member.given {
            AtomicSequence::Number => {}
            AtomicSequence::NoNumber if rules.defects.lenient_sequence => {}
            AtomicSequence::NoNumber | AtomicSequence::Missing => {
                return refused(ErrorCode::AtomicSequenceMissing.into());
            }
        }
        let is_new = !self.batches.contains_key(&member.batch);
        if is_new && let Err(error) = self.open_batch(member, rules) {
            return refused(error);
        }
        let next = match self.check(member, is_new, level_is_met, rules) {
            Err((error, advisory)) => Next::Refused(error, self.end(member.batch, advisory)),
            Ok(()) => self.accept(now, member, message),
        };
        Taken { is_new, next }
    }

    /// Removes a batch after its commit has been processed.
    pub fn close(&mut self, batch: BatchHandle) {
        self.end(batch, None);
    }

    /// When to call [`Staging::expire`] next.
    pub const fn due(&self) -> Time {
        self.due
    }

    /// Abandons the next batch that has been idle for the timeout at `now`.
    pub fn expire(&mut self, now: Time) -> Option<Ended<M>> {
        let (at, batch) = *self.timers.first()?;
        (at <= now)
            .then(|| self.end(batch, Some(AbandonReason::Timeout)))
            .flatten()
    }

    /// Removes all batches in handle order, without advisories.
    pub fn clear(&mut self) -> Vec<Ended<M>> {
        self.timers.clear();
        self.due = Time::NEVER;
        let batches = std::mem::take(&mut self.batches).into_iter();
        let ended = batches.map(|(batch, own)| Ended {
            batch,
            messages: own.messages,
            advisory: None,
        });
        ended.collect()
    }

    /// Checks that each batch is either complete so far and timed, or committed.
    pub(crate) fn check_invariants(&self) {
        let mut timers = 0;
        for (handle, batch) in &self.batches {
            if batch.deadline != Time::NEVER {
                timers += 1;
                assert!(
                    self.timers.contains(&(batch.deadline, *handle)),
                    "a staged batch has a timer"
                );
                assert_eq!(
                    batch.messages.len() as u64,
                    batch.received.0,
                    "a staged batch has no gap"
                );
            }
        }
        assert_eq!(self.timers.len(), timers, "only staged batches have timers");
    }

    /// Registers a batch; its first message starts the timer.
    fn open_batch(&mut self, member: Membership, rules: Rules) -> Result<(), ApiError> {
        if member.sequence != BatchSequence(1) {
            return Err(if is_too_large(member, rules) {
                too_large(rules)
            } else {
                ErrorCode::AtomicIncomplete.into()
            });
        }
        if rules.limits.are_reached(self.open()) {
            return Err(ErrorCode::AtomicInFlight.into());
        }
        self.batches.insert(
            member.batch,
            Batch {
                messages: Vec::new(),
                received: BatchSequence(0),
                deadline: Time::NEVER,
            },
        );
        Ok(())
    }

    /// Adds a validated message to its batch.
    fn accept(&mut self, now: Time, member: Membership, message: impl FnOnce() -> M) -> Next<M> {
        let continues = member.commit == AtomicCommit::No;
        let deadline = if continues {
            now + self.timeout
        } else {
            Time::NEVER
        };
        self.set_deadline(member.batch, deadline);
        let Some(batch) = self.batches.get_mut(&member.batch) else {
            return Next::Staged;
        };
        batch.received = member.sequence;
        if member.commit != AtomicCommit::Eob {
            batch.messages.push(message());
        }
        if continues {
            Next::Staged
        } else {
            Next::Commit(std::mem::take(&mut batch.messages))
        }
    }

    /// Returns the error and advisory reason if the message aborts its batch.
    fn check(
        &self,
        member: Membership,
        is_new: bool,
        level_is_met: bool,
        rules: Rules,
    ) -> Result<(), (ApiError, Option<AbandonReason>)> {
        if member.commit == AtomicCommit::Unknown {
            return Err((ErrorCode::AtomicCommit.into(), None));
        }
        if !level_is_met {
            let advisory = (!rules.defects.silent_level).then_some(AbandonReason::Unsupported);
            return Err((ErrorCode::RequiredApiLevel.into(), advisory));
        }
        let is_next = self.batches.get(&member.batch).is_some_and(|batch| {
            // An existing batch without a timer has already received its commit.
            let is_open = is_new || batch.deadline != Time::NEVER;
            is_open && batch.received.next() == member.sequence
        });
        let is_empty = member.commit == AtomicCommit::Eob && member.sequence == BatchSequence(1);
        if !is_next || is_empty {
            let advisory = Some(AbandonReason::Incomplete);
            return Err((ErrorCode::AtomicIncomplete.into(), advisory));
        }
        if is_too_large(member, rules) {
            return Err((too_large(rules), Some(AbandonReason::Large)));
        }
        Ok(())
    }

    fn end(&mut self, batch: BatchHandle, advisory: Option<AbandonReason>) -> Option<Ended<M>> {
        self.set_deadline(batch, Time::NEVER);
        let own = self.batches.remove(&batch)?;
        Some(Ended {
            batch,
            messages: own.messages,
            advisory,
        })
    }

    fn set_deadline(&mut self, batch: BatchHandle, deadline: Time) {
        let Some(own) = self.batches.get_mut(&batch) else {
            return;
        };
        self.timers.remove(&(own.deadline, batch));
        own.deadline = deadline;
        if deadline != Time::NEVER {
            self.timers.insert((deadline, batch));
        }
        self.due = self.timers.first().map_or(Time::NEVER, |(at, _)| *at);
    }
}

/// Whether a batch ending here exceeds the size limit. An EOB does not count, but one with sequence
/// 0 underflows to a huge count, as in nats-server.
const fn is_too_large(member: Membership, rules: Rules) -> bool {
    let is_message = !matches!(member.commit, AtomicCommit::Eob) || rules.defects.eob_counts;
    let messages = member
        .sequence
        .0
        .wrapping_sub(if is_message { 0 } else { 1 });
    messages > rules.messages_max
}

const fn too_large(rules: Rules) -> ApiError {
    ApiError::new(
        ErrorCode::AtomicTooLarge,
        Detail::Number(rules.messages_max),
    )
}

#[cfg(test)]
mod tests;
