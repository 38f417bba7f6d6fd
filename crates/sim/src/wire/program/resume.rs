//! Judges how a program continues after a failed batch: it must neither skip messages nor repeat stored ones.
//!
//! Two messages are the same if their `Nats-Msg-Id` is, or else their subject and payload. Sending a message again
//! whose fate the program could not know is correct, as is leaving out one that the stream rejected.

use std::collections::{BTreeMap, BTreeSet};

use crate::atomic_traffic::identity_of;
use tidegate_core::machine::Time;
use tidegate_model::event::{BatchNumber, Event, Observer};
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_model::nats::wire::Publish;
use tidegate_observe::judge::cause;

/// A message's batch and its sequence in it.
pub(super) type Position = (BatchNumber, u64);

/// JetStream's error codes start here. Lower codes are statuses, such as 503.
const FIRST_API_ERROR: u16 = 10_000;

/// What the streams did with the messages of a run.
#[derive(Default)]
pub(in crate::wire) struct Contents {
    pub(super) stored: BTreeSet<Position>,
    /// The messages that a stream rejected, or discarded as duplicates.
    pub(super) rejected: BTreeSet<Position>,
    /// A stream lost messages that it had stored, so `stored` proves nothing.
    pub(super) is_uncertain: bool,
    last_sent: BTreeMap<BatchNumber, u64>,
}

/// A batch in gap mode fail that ended before all its messages were acknowledged, or with an error.
pub(super) struct FailedBatch {
    pub(super) number: BatchNumber,
    /// The highest sequence that the server acknowledged.
    pub(super) acknowledged: u64,
    /// The highest sequence that the application is certain to have learnt of.
    pub(super) known: u64,
}

/// A fault in the way that a program resumed.
pub(super) struct Mistake {
    pub(super) cause: &'static str,
    pub(super) batch: BatchNumber,
    pub(super) message: String,
}

/// The messages that one process has sent.
#[derive(Default)]
pub(super) struct Messages {
    sent: BTreeMap<Position, Sent>,
    /// The identities of those outside batches, whose fate is not followed.
    unbatched: BTreeSet<u64>,
}

#[derive(Clone, Copy)]
struct Sent {
    identity: u64,
    has_id: bool,
    /// How many messages the process had sent before.
    order: usize,
}

impl Messages {
    /// Records a message, with its position if it is part of a batch.
    pub(super) fn record(&mut self, position: Option<Position>, publish: &Publish) {
        let identity = identity_of(publish);
        let sent = Sent {
            identity: identity.hash,
            has_id: identity.has_id,
            order: self.sent.len(),
        };
        match position {
            Some(position) => _ = self.sent.entry(position).or_insert(sent),
            None => _ = self.unbatched.insert(sent.identity),
        }
    }

    /// Every message of a batch.
    pub(super) fn positions(&self) -> impl Iterator<Item = Position> + '_ {
        self.sent.keys().copied()
    }

    /// Whether the server may have discarded this message as a duplicate.
    pub(super) fn has_id(&self, position: Position) -> bool {
        self.sent.get(&position).is_some_and(|sent| sent.has_id)
    }

    /// The messages that are in a stream themselves, or as another message with the same `Nats-Msg-Id`.
    pub(super) fn present(&self, contents: &Contents) -> BTreeSet<Position> {
        let stored = self.identities(&contents.stored);
        let present = self.sent.iter().filter(|(position, sent)| {
            contents.stored.contains(position) || (sent.has_id && stored.contains(&sent.identity))
        });
        present.map(|(position, _)| *position).collect()
    }

    /// Checks what followed each failed batch. A program that exits with an error has not claimed to be complete.
    pub(super) fn mistakes(
        &self,
        failed: &[FailedBatch],
        contents: &Contents,
        has_succeeded: bool,
    ) -> Vec<Mistake> {
        let mut mistakes = Vec::new();
        if failed.is_empty() || contents.is_uncertain {
            return mistakes;
        }
        // For each identity, the copy that was stored last.
        let mut last_stored: BTreeMap<u64, (usize, Position)> = BTreeMap::new();
        for (position, sent) in &self.sent {
            if contents.stored.contains(position) {
                let copy = (sent.order, *position);
                let last = last_stored.entry(sent.identity).or_insert(copy);
                *last = copy.max(*last);
            }
        }
        let rejected = self.identities(&contents.rejected);
        let is_missing = |sent: &Sent| {
            !last_stored.contains_key(&sent.identity)
                && !rejected.contains(&sent.identity)
                && !self.unbatched.contains(&sent.identity)
        };
        let stored_batches: BTreeSet<_> = last_stored.values().map(|(_, at)| at.0).collect();
        let starts = stored_batches.iter();
        let last_start = starts.filter_map(|batch| Some(self.of(*batch).next()?.1.order));
        let last_start = last_start.max();
        let are_distinct = self.are_distinct(failed);
        for batch in failed {
            let end = self.of(batch.number).map(|(_, sent)| sent.order).max();
            // Concurrent batches do not resume each other.
            if last_start <= end {
                continue;
            }
            let skipped: Vec<u64> = self
                .of(batch.number)
                .filter(|(sequence, sent)| *sequence > batch.acknowledged && is_missing(sent))
                .map(|(sequence, _)| sequence)
                .collect();
            if let Some(first) = skipped.first().filter(|_| has_succeeded) {
                mistakes.push(Mistake {
                    cause: cause::RESUME_SKIPPED_MESSAGES,
                    batch: batch.number,
                    message: format!(
                        "the program continued after a failed batch and exited with 0, but the stream lacks {} of \
                         that batch's messages, starting with message {first}; the server had acknowledged {}",
                        skipped.len(),
                        batch.acknowledged
                    ),
                });
            }
            let is_stored_again = |sent: &Sent| {
                let last = last_stored.get(&sent.identity);
                last.is_some_and(|(order, _)| Some(*order) > end)
            };
            let repeated: Vec<u64> = self
                .of(batch.number)
                .filter(|(sequence, sent)| {
                    *sequence <= batch.known
                        && contents.stored.contains(&(batch.number, *sequence))
                        && is_stored_again(sent)
                })
                .map(|(sequence, _)| sequence)
                .collect();
            if let Some(first) = repeated.first().filter(|_| are_distinct) {
                mistakes.push(Mistake {
                    cause: cause::RESUME_REPEATED_MESSAGES,
                    batch: batch.number,
                    message: format!(
                        "the program stored {} of a failed batch's messages again, starting with message {first}, \
                         although its client had reported {} as stored",
                        repeated.len(),
                        batch.known
                    ),
                });
            }
        }
        mistakes
    }

    /// Whether equal messages occur only after a failed batch. Otherwise the program's data repeats by itself.
    fn are_distinct(&self, failed: &[FailedBatch]) -> bool {
        let failed: BTreeSet<_> = failed.iter().map(|batch| batch.number).collect();
        let mut previous = BTreeMap::new();
        self.sent.iter().all(|((batch, _), sent)| {
            let earlier = previous.insert(sent.identity, *batch);
            earlier.is_none_or(|earlier| earlier != *batch && failed.contains(&earlier))
        })
    }

    fn identities(&self, positions: &BTreeSet<Position>) -> BTreeSet<u64> {
        let own = positions.iter().filter_map(|at| self.sent.get(at));
        own.map(|sent| sent.identity).collect()
    }

    fn of(&self, batch: BatchNumber) -> impl Iterator<Item = (u64, &Sent)> {
        let messages = self.sent.range((batch, 0)..=(batch, u64::MAX));
        messages.map(|((_, sequence), sent)| (*sequence, sent))
    }
}

impl Observer for Contents {
    fn see(&mut self, _: Time, event: &Event) {
        match *event {
            Event::Stored {
                batch, sequence, ..
            } => _ = self.stored.insert((batch, sequence.0)),
            Event::Rejected {
                batch, sequence, ..
            }
            | Event::Deduplicated { batch, sequence }
            | Event::ErrorSeen {
                batch, sequence, ..
            } => _ = self.rejected.insert((batch, sequence.0)),
            Event::Published {
                batch,
                operation,
                sequence,
                ..
            } if operation.stores() => _ = self.last_sent.insert(batch, sequence.0),
            // This is how the server rejects the first message or the commit.
            Event::RefusalSeen { batch, code }
                if code >= FIRST_API_ERROR && code != ErrorCode::BatchUnknown.number() =>
            {
                if let Some(sequence) = self.last_sent.get(&batch) {
                    self.rejected.insert((batch, *sequence));
                }
            }
            Event::StreamRewound { lost, .. } => self.is_uncertain |= lost > 0,
            _ => {}
        }
    }
}
