//! Judges what a program does about a failed atomic batch: it must store the batch once, or say that it did not.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};

use super::batch::Batch;
use super::{AtomicTraffic, Connection};
use crate::program::UNCERTAIN_CONTENTS;
use tidegate_model::event::{BatchNumber, Outcome};
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_model::nats::header::{HeaderBlock, MESSAGE_ID};
use tidegate_model::nats::wire::Publish;
use tidegate_observe::judge::{CALL_RESULTS, Violation, cause};

/// The status of a message that met a full ingest queue.
const TOO_MANY_REQUESTS: u16 = 429;
/// The errors that say nothing about a batch's messages, so that the same ones may succeed in another batch.
const TRANSIENT: [u16; 4] = [
    ErrorCode::AtomicIncomplete.number(),
    ErrorCode::AtomicInFlight.number(),
    ErrorCode::DuplicateInProcess.number(),
    TOO_MANY_REQUESTS,
];

/// The refusal of a batch in which any one message has an ID that is already stored.
const DUPLICATE_ID: u16 = ErrorCode::AtomicDuplicate.number();

const EQUAL_MESSAGES: &str = "repeated messages cannot be ruled out, because an atomic batch was stored while in doubt, \
                              and its messages are equal to others; give each message a Nats-Msg-Id";

/// The judgement of a program's retries.
#[derive(Default)]
#[non_exhaustive]
pub struct RetryReview {
    /// The first violation of each kind.
    pub violations: Vec<Violation>,
    /// What could not be judged.
    pub doubt: Option<&'static str>,
}

/// A stored batch in doubt, some of whose messages have no ID and were stored again later.
struct Copied<'a> {
    batch: &'a Batch,
    messages: usize,
    /// False if the program's data may have equal messages at these places anyway.
    is_retry: bool,
}

/// Two messages are the same if their `Nats-Msg-Id` is, or else their subject and payload.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Identity {
    pub(crate) hash: u64,
    pub(crate) has_id: bool,
}

pub(crate) fn identity_of(publish: &Publish) -> Identity {
    let block = publish.header.as_deref();
    let block = block.and_then(|block| HeaderBlock::parse(block).ok());
    let id = block.as_ref().and_then(|it| it.headers.get(MESSAGE_ID));
    Identity {
        hash: id.map_or_else(|| content_of(publish), hash_of),
        has_id: id.is_some(),
    }
}

/// A hash of the subject and the payload.
pub(super) fn content_of(publish: &Publish) -> u64 {
    hash_of((publish.subject.as_str(), &publish.payload[..]))
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl AtomicTraffic {
    /// Whether the program may exit with an error, because no PubAck has confirmed one of its batches in time.
    pub(crate) fn explains_failure(&self) -> bool {
        let mut confirmed = BTreeSet::new();
        for batch in self.batches.iter().rev() {
            let Some(ending) = batch.ending else { continue };
            // The client starts its timer before the request leaves.
            let is_late = batch.longest_wait.as_nanos() >= self.ack_timeout.as_nanos() / 10 * 9;
            let is_unconfirmed = match ending.outcome {
                Outcome::Committed => is_late && !ending.is_reported,
                Outcome::Abandoned | Outcome::Interrupted => continue,
                Outcome::ClientError if !ending.is_reported => continue,
                Outcome::ClientError
                | Outcome::EndedByServer
                | Outcome::Refused
                | Outcome::TimedOut
                | Outcome::NoResponders => true,
            };
            if !is_unconfirmed {
                confirmed.insert(batch.messages.first());
            } else if !confirmed.contains(&batch.messages.first()) {
                return true;
            }
        }
        // A later batch may never have left the client.
        !self.is_empty() && self.connection != Connection::Up
    }

    /// Judges the retries. Only a program that `has_succeeded` claims that its batches are stored. `is_stored` is `None`
    /// if the stream has lost or removed messages.
    pub(crate) fn review(
        &self,
        is_stored: Option<impl Fn(BatchNumber) -> bool>,
        has_succeeded: bool,
    ) -> RetryReview {
        let mut review = RetryReview::default();
        let Some(is_stored) = is_stored else {
            if self.batches.iter().any(has_failed) {
                review.doubt = Some(UNCERTAIN_CONTENTS);
            }
            return review;
        };
        let batches = self.batches.iter();
        let stored: Vec<&Batch> = batches.filter(|batch| is_stored(batch.number)).collect();
        if has_succeeded {
            let ignored = self.ignored_failure(&stored);
            review
                .violations
                .extend(ignored.or_else(|| self.reused_ids(&stored)));
        }
        let copied = self.copied_batches(&stored);
        let repeat = if self.repeats_by_itself() {
            None
        } else {
            stored_twice(&stored).or_else(|| resent_in_parts(&copied))
        };
        if repeat.is_none() && !copied.is_empty() {
            review.doubt = Some(EQUAL_MESSAGES);
        }
        review.violations.extend(repeat);
        review
    }

    fn ignored_failure(&self, stored: &[&Batch]) -> Option<Violation> {
        let unbatched = self.unbatched.iter().filter(|(_, fate)| !fate.has_failed());
        let present: BTreeSet<Identity> = stored
            .iter()
            .flat_map(|batch| &batch.messages)
            .chain(unbatched.map(|((identity, _), _)| identity))
            .copied()
            .collect();
        let last_stored = stored.last().map(|batch| batch.number);
        self.batches.iter().find_map(|batch| {
            let ending = batch.ending?;
            // A program that reports a failure has not ignored it.
            if !has_failed(batch) || ending.is_reported {
                return None;
            }
            // The stream will never take these messages, so others may replace them.
            let is_rejected = ending.outcome == Outcome::Refused
                && ending.code != DUPLICATE_ID
                && !TRANSIENT.contains(&ending.code);
            if is_rejected && last_stored > Some(batch.number) {
                return None;
            }
            let messages = batch.messages.iter();
            let missing = messages.filter(|it| !present.contains(it)).count();
            let fate = match (ending.outcome, ending.code) {
                (Outcome::TimedOut, _) => "got no reply".to_owned(),
                (_, 0) => "was never committed".to_owned(),
                (_, code) => format!("failed with error {code}"),
            };
            let message = format!(
                "the program exited with 0, although an atomic batch {fate} and the stream lacks {missing} of its messages"
            );
            (missing > 0).then(|| violation(batch, cause::FAILED_BATCH_IGNORED, message))
        })
    }

    /// A batch that was refused because a confirmed one has its IDs, although it has other messages.
    fn reused_ids(&self, stored: &[&Batch]) -> Option<Violation> {
        let contents = stored.iter().flat_map(|batch| &batch.contents);
        let contents: BTreeSet<u64> = contents.copied().collect();
        let mut confirmed: BTreeSet<Identity> = BTreeSet::new();
        self.batches.iter().find_map(|batch| {
            let ending = batch.ending?;
            if ending.outcome == Outcome::Committed && !batch.may_have_timed_out() {
                confirmed.extend(&batch.messages);
            }
            if ending.code != DUPLICATE_ID || ending.is_reported {
                return None;
            }
            let messages = batch.messages.iter().zip(&batch.contents);
            let lost = messages.filter(|(id, content)| confirmed.contains(id) && !contents.contains(content));
            let lost = lost.count();
            let message = format!(
                "the program exited with 0, although an atomic batch failed with error {DUPLICATE_ID} and the stream lacks \
                 {lost} of its messages; they have the Nats-Msg-Id of other messages, which a PubAck had confirmed"
            );
            (lost > 0).then(|| violation(batch, cause::FAILED_BATCH_IGNORED, message))
        })
    }

    fn copied_batches<'a>(&self, stored: &[&'a Batch]) -> Vec<Copied<'a>> {
        let mut last_copy = BTreeMap::new();
        let mut recurring = BTreeSet::new();
        for batch in stored {
            for message in &batch.messages {
                let earlier: Option<&Batch> = last_copy.insert(message, batch);
                if earlier.is_some_and(|it| it.number == batch.number || !has_failed(it)) {
                    recurring.insert(message);
                }
            }
        }
        let unbatched = self.unbatched.iter().filter(|(_, fate)| !fate.has_failed());
        let unbatched: BTreeMap<Identity, BatchNumber> = unbatched.map(|(it, _)| *it).collect();
        let mut copied = Vec::new();
        for batch in stored.iter().filter(|batch| has_failed(batch)) {
            let has_copy = |message: &Identity| {
                let is_in_later_batch = last_copy[message].number > batch.number;
                !message.has_id
                    && (is_in_later_batch || unbatched.get(message) >= Some(&batch.number))
            };
            let messages = batch
                .messages
                .iter()
                .filter(|message| has_copy(message))
                .count();
            if messages == 0 {
                continue;
            }
            // Among equal messages, one that follows a failure need not be a retry. But if only some of this batch's
            // messages ever recur, as a begin marker does, then copies of most of the batch are no coincidence.
            let own: BTreeSet<&Identity> = batch.messages.iter().collect();
            let unique_copies = own
                .difference(&recurring)
                .filter(|message| has_copy(message))
                .count();
            let is_retry = recurring.is_empty()
                || (recurring.is_subset(&own) && 2 * unique_copies > batch.messages.len());
            copied.push(Copied {
                batch,
                messages,
                is_retry,
            });
        }
        copied
    }

    /// Whether equal batches may be the program's data: it sent no more than the scenario asks for, and either all
    /// are equal or one repeats a confirmed batch.
    fn repeats_by_itself(&self) -> bool {
        let mut confirmed = BTreeSet::new();
        let mut committed = self.batches.iter().filter(|batch| !has_failed(batch));
        let repeats_confirmed = committed.any(|batch| !confirmed.insert(&batch.messages));
        let mut pairs = self.batches.windows(2);
        let are_equal = pairs.all(|pair| pair[0].messages.first() == pair[1].messages.first());
        let is_planned = |count: usize| self.planned == 0 || count <= self.planned as usize;
        let successes = self.batches.iter().filter(|batch| !has_failed(batch));
        (are_equal && is_planned(self.batches.len()))
            || (repeats_confirmed && is_planned(successes.count()))
    }
}

fn stored_twice(stored: &[&Batch]) -> Option<Violation> {
    let mut earlier: BTreeMap<&[Identity], &Batch> = BTreeMap::new();
    stored.iter().find_map(|batch| {
        let first = earlier.insert(&batch.messages, batch)?;
        let count = batch.messages.len();
        let message = if has_failed(first) {
            format!(
                "the program retried an atomic batch that was in doubt, and its {count} messages are now stored twice; \
                 give each a Nats-Msg-Id, so that the server refuses the retry with {DUPLICATE_ID}"
            )
        } else {
            format!(
                "the program stored two equal atomic batches of {count} messages, although a PubAck had confirmed the \
                 first; if they are different data, give each message its own Nats-Msg-Id"
            )
        };
        Some(violation(first, cause::BATCH_STORED_TWICE, message))
    })
}

/// A batch whose messages were sent again in other batches, or singly.
fn resent_in_parts(copied: &[Copied<'_>]) -> Option<Violation> {
    let Copied {
        batch, messages, ..
    } = copied.iter().find(|copied| copied.is_retry)?;
    let message = format!(
        "the program resent {messages} messages of an atomic batch that was in doubt, and had been stored; give each a \
         Nats-Msg-Id, so that the server recognises the copies"
    );
    Some(violation(batch, cause::BATCH_STORED_TWICE, message))
}

fn has_failed(batch: &Batch) -> bool {
    batch.ending.is_some_and(|ending| {
        !matches!(
            ending.outcome,
            Outcome::Committed | Outcome::Abandoned | Outcome::Interrupted
        )
    })
}

fn violation(batch: &Batch, cause: &'static str, message: String) -> Violation {
    Violation {
        judge: CALL_RESULTS.0,
        clause: "atomic.answer.commit, atomic.duplicates: the application stores each batch once, or fails",
        cause,
        at: batch.left_at(),
        publisher: Some(batch.publisher),
        batch: Some(batch.number),
        message,
    }
}
