//! Judges what a program does about a failed atomic batch: it must store the batch once, or say that it did not.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use super::batch::Batch;
use super::{AtomicTraffic, Connection};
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

/// Two messages are the same if their `Nats-Msg-Id` is, or else their subject and payload.
pub(crate) struct Identity {
    pub(crate) hash: u64,
    pub(crate) has_id: bool,
}

pub(crate) fn identity_of(publish: &Publish) -> Identity {
    let block = publish.header.as_deref();
    let block = block.and_then(|block| HeaderBlock::parse(block).ok());
    let id = block.as_ref().and_then(|it| it.headers.get(MESSAGE_ID));
    let mut hasher = DefaultHasher::new();
    match id {
        Some(id) => id.hash(&mut hasher),
        None => (publish.subject.as_str(), &publish.payload[..]).hash(&mut hasher),
    }
    Identity {
        hash: hasher.finish(),
        has_id: id.is_some(),
    }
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

    /// The first violation of each kind. Only a program that `has_succeeded` claims that its batches are stored.
    pub(crate) fn mistakes(
        &self,
        is_stored: impl Fn(BatchNumber) -> bool,
        has_succeeded: bool,
    ) -> Vec<Violation> {
        let batches = self.batches.iter();
        let stored: Vec<&Batch> = batches.filter(|batch| is_stored(batch.number)).collect();
        let ignored = has_succeeded.then(|| self.ignored_failure(&stored));
        let found = [ignored.flatten(), self.stored_twice(&stored)];
        found.into_iter().flatten().collect()
    }

    fn ignored_failure(&self, stored: &[&Batch]) -> Option<Violation> {
        let present: BTreeSet<u64> = stored
            .iter()
            .flat_map(|batch| &batch.messages)
            .chain(&self.unbatched)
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
            let is_rejected = ending.outcome == Outcome::Refused && !TRANSIENT.contains(&ending.code);
            if is_rejected && last_stored > Some(batch.number) {
                return None;
            }
            let messages = batch.messages.iter();
            let missing = messages.filter(|hash| !present.contains(hash)).count();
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

    fn stored_twice(&self, stored: &[&Batch]) -> Option<Violation> {
        if self.repeats_by_itself() {
            return None;
        }
        let mut earlier: BTreeMap<&[u64], &Batch> = BTreeMap::new();
        stored.iter().find_map(|batch| {
            let first = earlier.insert(&batch.messages, batch)?;
            let message = if has_failed(first) {
                format!(
                    "the program retried an atomic batch that was in doubt, and its {} messages are now stored twice; \
                     give each a Nats-Msg-Id, so that the server refuses the retry with 10201",
                    batch.messages.len()
                )
            } else {
                format!(
                    "the program stored an atomic batch of {} messages again, although a PubAck had confirmed it",
                    batch.messages.len()
                )
            };
            Some(violation(first, cause::BATCH_STORED_TWICE, message))
        })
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
