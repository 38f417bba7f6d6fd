//! Judges how a program continues after a failed batch: it must neither skip messages nor repeat stored ones.
//!
//! Two messages are the same if their `Nats-Msg-Id` is, or else their subject and payload. Sending a message again
//! whose fate the program could not know is correct, as is leaving out one that the stream rejected. Equal messages
//! without an ID are counted, and compared by their order.

use std::collections::{BTreeMap, BTreeSet};

use super::alignment;
use super::batch::SHORTEST_TIMEOUT;
use crate::atomic_traffic::identity_of;
use crate::plain_traffic::{FIRST_API_ERROR, Fate, PlainTraffic};
use crate::program::UNCERTAIN_CONTENTS;
use tidegate_core::machine::Time;
use tidegate_model::event::{BatchNumber, Event, Observer};
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_model::nats::wire::{Message, Publish};
use tidegate_observe::judge::cause;

/// A message's batch and its sequence in it.
pub(super) type Position = (BatchNumber, u64);

const EQUAL_MESSAGES: &str = "skipped messages cannot be ruled out, because a failed batch lost messages that are \
                              equal to others; give each message a Nats-Msg-Id";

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
    /// Its commit returned success, so only the count revealed the failure.
    pub(super) is_committed: bool,
}

/// How a program resumed.
#[derive(Default)]
pub(super) struct Review {
    pub(super) mistakes: Vec<Mistake>,
    /// Why a mistake may have gone unnoticed.
    pub(super) doubt: Option<&'static str>,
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
    /// Those outside batches.
    unbatched: PlainTraffic<Unbatched>,
}

#[derive(Clone, Copy)]
struct Sent {
    identity: u64,
    has_id: bool,
    /// How many messages the process had sent before.
    order: usize,
}

struct Unbatched {
    sent: Sent,
    /// It went to the stream of the latest batch.
    is_for_stream: bool,
    at: Time,
}

/// A batch, or consecutive messages outside batches.
struct Attempt {
    /// Its first message is known: the client did not discard it, or send it during the failed batch.
    has_start: bool,
    identities: Vec<u64>,
}

/// For each identity, the `order` of each copy that was stored, rejected or sent outside a batch, in ascending order.
type Copies = BTreeMap<u64, Vec<usize>>;

impl Messages {
    /// Records a message of a batch.
    pub(super) fn record(&mut self, position: Position, publish: &Publish) {
        let sent = self.next(publish);
        self.sent.entry(position).or_insert(sent);
    }

    /// Records a message outside a batch.
    pub(super) fn record_unbatched(&mut self, publish: &Publish, is_for_stream: bool, at: Time) {
        let sent = self.next(publish);
        let record = Unbatched {
            sent,
            is_for_stream,
            at,
        };
        self.unbatched.sent(publish, record);
    }

    /// Records a message that may answer one outside a batch.
    pub(super) fn record_reply(&mut self, message: &Message) {
        self.unbatched.received(message);
    }

    /// Whether the program's last message to the stream was outside a batch, and has failed or timed out by `now`.
    pub(super) fn has_failed_fallback(&self, now: Time) -> bool {
        let last_batched = self.sent.values().map(|sent| sent.order).max();
        let last = self.unbatched.iter().rfind(|(it, _)| it.is_for_stream);
        last.is_some_and(|(message, fate)| {
            let is_pending = fate == Fate::Unanswered && now.since(message.at) < SHORTEST_TIMEOUT;
            fate.has_failed() && !is_pending && Some(message.sent.order) > last_batched
        })
    }

    /// The messages outside batches that were stored or rejected, or that asked for no reply.
    fn settled_unbatched(&self) -> impl Iterator<Item = &Unbatched> {
        let settled = self.unbatched.iter();
        let settled = settled.filter(|(_, fate)| !fate.is_unconfirmed());
        settled.map(|(message, _)| message)
    }

    fn next(&self, publish: &Publish) -> Sent {
        let identity = identity_of(publish);
        Sent {
            identity: identity.hash,
            has_id: identity.has_id,
            order: self.sent.len() + self.unbatched.len(),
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
    pub(super) fn review(
        &self,
        failed: &[FailedBatch],
        contents: &Contents,
        has_succeeded: bool,
    ) -> Review {
        let mut review = Review::default();
        if failed.is_empty() {
            return review;
        }
        if contents.is_uncertain {
            review.doubt = Some(UNCERTAIN_CONTENTS);
            return review;
        }
        let recurring = self.recurring(failed);
        if has_succeeded {
            self.find_skips(failed, contents, &recurring, &mut review);
        }
        if recurring.is_empty() {
            review.mistakes.extend(self.repeat(failed, contents));
        }
        review
    }

    /// Adds the first failed batch with a message that is neither stored nor sent again.
    fn find_skips(
        &self,
        failed: &[FailedBatch],
        contents: &Contents,
        recurring: &BTreeSet<u64>,
        review: &mut Review,
    ) {
        let copies = self.copies(contents);
        let mut fallbacks: BTreeMap<u64, usize> = BTreeMap::new();
        for message in self.settled_unbatched() {
            *fallbacks.entry(message.sent.identity).or_default() += 1;
        }
        let is_ambiguous = |sent: &Sent| {
            let is_recurring =
                recurring.contains(&sent.identity) || fallbacks.get(&sent.identity) > Some(&1);
            is_recurring && !sent.has_id
        };
        let mut doubt = None;
        for (index, batch) in failed.iter().enumerate() {
            let lost = self.lost(batch, contents);
            // If nothing follows, the client's false success is the finding.
            if lost.is_empty() || (batch.is_committed && self.attempts_after(batch).is_empty()) {
                continue;
            }
            let missing = missing(&lost, &copies, index > 0);
            let message = if let Some(first) = missing.first() {
                let mut unbatched = self.unbatched.iter();
                let is_unconfirmed =
                    unbatched.any(|(it, fate)| it.is_for_stream && fate.is_unconfirmed());
                let lacks = if is_unconfirmed {
                    "has not confirmed"
                } else {
                    "lacks"
                };
                format!(
                    "the program exited with 0, but the stream {lacks} {} of a failed batch's messages, starting with \
                     message {first}; the server had acknowledged {}",
                    missing.len(),
                    batch.acknowledged
                )
            } else if !lost.iter().any(|(_, sent)| is_ambiguous(sent)) {
                continue;
            } else if let Some(count) = self.skipped_in_order(batch, lost[0].0, contents) {
                format!(
                    "the program exited with 0, but the order of its messages shows that it skipped {count} of a failed \
                     batch's, starting with message {}, or else repeated stored ones; give each message a \
                     Nats-Msg-Id, because some are equal",
                    lost[0].0
                )
            } else {
                doubt = Some(EQUAL_MESSAGES);
                continue;
            };
            review.mistakes.push(Mistake {
                cause: cause::RESUME_SKIPPED_MESSAGES,
                batch: batch.number,
                message,
            });
            return;
        }
        review.doubt = doubt;
    }

    /// The unacknowledged messages of a batch that were neither stored nor rejected, with their sequences.
    fn lost(&self, batch: &FailedBatch, contents: &Contents) -> Vec<(u64, &Sent)> {
        let is_lost = |sequence: u64| {
            sequence > batch.acknowledged && !contents.has_settled((batch.number, sequence))
        };
        let messages = self.of(batch.number);
        messages.filter(|(at, _)| is_lost(*at)).collect()
    }

    fn copies(&self, contents: &Contents) -> Copies {
        let settled = self.sent.iter();
        let settled = settled.filter(|(position, _)| contents.has_settled(**position));
        let unbatched = self.settled_unbatched().map(|message| &message.sent);
        let mut copies = Copies::new();
        for sent in settled.map(|(_, sent)| sent).chain(unbatched) {
            copies.entry(sent.identity).or_default().push(sent.order);
        }
        for orders in copies.values_mut() {
            orders.sort_unstable();
        }
        copies
    }

    /// How many messages from `first_lost` on the next attempt left out, if their order shows that.
    fn skipped_in_order(
        &self,
        batch: &FailedBatch,
        first_lost: u64,
        contents: &Contents,
    ) -> Option<usize> {
        let mut identities = Vec::new();
        for (expected, (sequence, sent)) in (1..).zip(self.of(batch.number)) {
            // The client may have discarded a message unseen, and the program may leave out a rejected one.
            if sequence != expected || contents.rejected.contains(&(batch.number, sequence)) {
                return None;
            }
            identities.push(sent.identity);
        }
        let attempts = self.attempts_after(batch);
        if attempts.iter().any(|attempt| !attempt.has_start) {
            return None;
        }
        let attempts: Vec<_> = attempts.into_iter().map(|it| it.identities).collect();
        let permitted = batch.known as usize..=first_lost as usize - 1;
        alignment::skipped(&identities, permitted, &attempts)
    }

    /// What the program sent to the stream after the last message of a batch, in the order in which it started each.
    fn attempts_after(&self, batch: &FailedBatch) -> Vec<Attempt> {
        let end = self.end_of(batch.number);
        let batched = self.sent.iter().map(|(at, sent)| (sent, Some(*at)));
        let unbatched = self.unbatched.iter().map(|(message, _)| message);
        let unbatched = unbatched.filter(|message| message.is_for_stream);
        let mut later: Vec<_> = batched
            .chain(unbatched.map(|message| (&message.sent, None)))
            .filter(|(sent, _)| Some(sent.order) > end)
            .collect();
        later.sort_by_key(|(sent, _)| sent.order);
        let mut attempts: Vec<Attempt> = Vec::new();
        let mut indexes = BTreeMap::new();
        for (sent, position) in later {
            let number = position.map(|(number, _)| number);
            if number.is_some() {
                indexes.remove(&None);
            }
            let index = *indexes.entry(number).or_insert(attempts.len());
            if index == attempts.len() {
                attempts.push(Attempt {
                    has_start: position.is_none_or(|(_, sequence)| sequence == 1),
                    identities: Vec::new(),
                });
            }
            attempts[index].identities.push(sent.identity);
        }
        attempts
    }

    /// The first failed batch with a message that was stored again, although the program knew that it was stored.
    fn repeat(&self, failed: &[FailedBatch], contents: &Contents) -> Option<Mistake> {
        // For each identity, the copy that was stored last.
        let mut last_stored: BTreeMap<u64, (usize, Position)> = BTreeMap::new();
        for (position, sent) in &self.sent {
            if contents.stored.contains(position) {
                let copy = (sent.order, *position);
                let last = last_stored.entry(sent.identity).or_insert(copy);
                *last = copy.max(*last);
            }
        }
        let stored_batches: BTreeSet<_> = last_stored.values().map(|(_, at)| at.0).collect();
        let starts = stored_batches.iter();
        let last_start = starts.filter_map(|batch| Some(self.of(*batch).next()?.1.order));
        let unbatched = self.unbatched.iter();
        let stored_singly = unbatched.filter(|(_, fate)| *fate == Fate::Stored);
        let stored_singly: BTreeMap<u64, usize> = stored_singly
            .map(|(message, _)| (message.sent.identity, message.sent.order))
            .collect();
        let last_start = last_start.chain(stored_singly.values().copied()).max();
        failed.iter().find_map(|batch| {
            let end = self.end_of(batch.number);
            // Concurrent batches do not resume each other.
            if last_start <= end {
                return None;
            }
            let is_stored_again = |sent: &Sent| {
                let in_batch = last_stored.get(&sent.identity).map(|(order, _)| order);
                in_batch.max(stored_singly.get(&sent.identity)).copied() > end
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
            let first = repeated.first()?;
            Some(Mistake {
                cause: cause::RESUME_REPEATED_MESSAGES,
                batch: batch.number,
                message: format!(
                    "the program stored {} of a failed batch's messages again, starting with message {first}, \
                     although its client had reported {} as stored",
                    repeated.len(),
                    batch.known
                ),
            })
        })
    }

    /// The identities that recur in the program's data, and not only after a failed batch.
    fn recurring(&self, failed: &[FailedBatch]) -> BTreeSet<u64> {
        let failed: BTreeSet<_> = failed.iter().map(|batch| batch.number).collect();
        let (mut previous, mut recurring) = (BTreeMap::new(), BTreeSet::new());
        for ((batch, _), sent) in &self.sent {
            let earlier = previous.insert(sent.identity, *batch);
            if earlier.is_some_and(|earlier| earlier == *batch || !failed.contains(&earlier)) {
                recurring.insert(sent.identity);
            }
        }
        recurring
    }

    /// The `order` of a batch's last message.
    fn end_of(&self, batch: BatchNumber) -> Option<usize> {
        self.of(batch).map(|(_, sent)| sent.order).max()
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

/// The sequences of the `lost` messages that no copy replaces. Without an ID, a copy replaces only one message, and must
/// follow the loss, unless the batch `may_be_retry` of messages that are already stored.
fn missing(lost: &[(u64, &Sent)], copies: &Copies, may_be_retry: bool) -> Vec<u64> {
    let since = match lost.first() {
        Some((_, first)) if !may_be_retry => first.order,
        _ => 0,
    };
    let mut needed: BTreeMap<u64, usize> = BTreeMap::new();
    let mut missing = Vec::new();
    for (sequence, sent) in lost {
        let orders = copies.get(&sent.identity).map_or(&[][..], Vec::as_slice);
        let is_replaced = if sent.has_id {
            !orders.is_empty()
        } else {
            let needed = needed.entry(sent.identity).or_default();
            *needed += 1;
            *needed <= orders.len() - orders.partition_point(|order| *order < since)
        };
        if !is_replaced {
            missing.push(*sequence);
        }
    }
    missing
}

impl Contents {
    /// Whether a stream stored or rejected this message.
    fn has_settled(&self, position: Position) -> bool {
        self.stored.contains(&position) || self.rejected.contains(&position)
    }
}

impl Observer for Contents {
    fn see(&mut self, _: Time, event: &Event) {
        match *event {
            Event::Stored {
                batch, sequence, ..
            } => _ = self.stored.insert((batch, sequence.0)),
            // The messages behind a failure meet a batch that has ended. The stream has no objection to them.
            Event::Rejected { code, .. } if code == ErrorCode::BatchUnknown.number() => {}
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
