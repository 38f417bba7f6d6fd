//! Matches stored messages to the batches that published them, by identity.
//!
//! A batch is forgotten once all its messages have been found, so any later message of it is a duplicate. A batch with
//! missing messages is kept, so a late message fills exactly its own hole. The verdict therefore does not depend on
//! whether the streams are read during the run or after it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::history::BatchHistory;
use super::missing::{Count, LossRules, Missing};
use super::verify::{Finding, ReadBack, Seen, Verification};
use tidegate_core::machine::Time;
use tidegate_driver::load::Identity;
use tidegate_model::event::{BatchNumber, PublisherId};
use tidegate_model::nats::BatchSequence;
use tidegate_observe::measure::Sequences;
use tidegate_scenario::Warning;

/// How long after its end a batch's missing messages become findings in checkpoints. Until then, a held link or a new
/// leader may well deliver them.
const GRACE: Time = Time::from_secs(60);
/// The memory for overdue batches. Beyond it, the oldest are judged and forgotten.
const RETAINED_BYTES: usize = 16 << 20;
/// Estimates of the memory of a batch, and of each range that it lists.
const BATCH_BYTES: usize = 768;
const RANGE_BYTES: usize = 32;

/// A publisher, and the index of one of its batches.
type Key = (u32, u32);

/// What has been published and what has been found, for all streams of a run.
pub(super) struct Ledger<'a> {
    /// The batches that have not been judged. Open ones appear with their first stored message.
    batches: BTreeMap<Key, Batch>,
    /// Ended batches whose grace is not over.
    waiting: BTreeSet<Key>,
    /// The other ended batches with their estimated memory, oldest first.
    overdue: VecDeque<(Key, usize)>,
    overdue_bytes: usize,
    /// The number of batches that have been added.
    added: u64,
    judged: BTreeMap<u32, Judged>,
    /// By publisher, the highest index of a batch with a message in its stream.
    latest: BTreeMap<u32, u32>,
    /// When the latest successful read started.
    read_from: Time,
    /// By stream, the sequences that were gone when the reader reached them.
    skipped: Vec<u64>,
    /// How many of those no setting of their stream explains.
    purged: u64,
    probes: u64,
    /// The messages found in each subject bucket.
    short: BTreeMap<u32, u64>,
    /// Messages that may be late or duplicates, because their batch was forgotten.
    unmatched: u64,
    missing: Missing<'a>,
    result: ReadBack,
}

#[derive(Default)]
struct Batch {
    seen: Seen,
    ended: Option<Ended>,
}

struct Ended {
    history: BatchHistory,
    number: BatchNumber,
    /// Its position among the added batches, which orders the findings.
    order: u64,
    at: Time,
}

/// The forgotten batches of one publisher.
#[derive(Default)]
struct Judged {
    /// Their indexes, plus one.
    indexes: Sequences,
    /// The highest index of one that still had messages missing.
    incomplete_to: Option<u32>,
}

impl<'a> Ledger<'a> {
    pub(super) fn new(rules: &'a LossRules, streams: usize) -> Self {
        Self {
            batches: BTreeMap::new(),
            waiting: BTreeSet::new(),
            overdue: VecDeque::new(),
            overdue_bytes: 0,
            added: 0,
            judged: BTreeMap::new(),
            latest: BTreeMap::new(),
            read_from: Time::ZERO,
            skipped: vec![0; streams],
            purged: 0,
            probes: 0,
            short: BTreeMap::new(),
            unmatched: 0,
            missing: Missing::new(rules),
            result: ReadBack::default(),
        }
    }

    /// The number of batches that have been added.
    pub(super) const fn added(&self) -> u64 {
        self.added
    }

    /// Adds a batch that ended by the time `at`. Findings call it `number`.
    pub(super) fn add(&mut self, history: BatchHistory, number: BatchNumber, at: Time) {
        let order = self.added;
        self.added += 1;
        if let Some(bucket) = self.missing.rules().buckets.get(&history.publisher.0) {
            return self.missing.add_short_batch(*bucket, &history);
        }
        let key = (history.publisher.0, history.index);
        self.waiting.insert(key);
        self.batches.entry(key).or_default().ended = Some(Ended {
            history,
            number,
            order,
            at,
        });
    }

    /// Records the next message of a stream, and returns the number of its batch if that has been added and the
    /// stream is its publisher's.
    #[inline]
    pub(super) fn take(&mut self, stream: usize, identity: Identity) -> Option<BatchNumber> {
        let key = (identity.publisher, identity.batch);
        let batch = match self.batches.get_mut(&key) {
            Some(batch) => batch,
            None => {
                if self.take_of_judged(identity) {
                    return None;
                }
                self.batches.entry(key).or_default()
            }
        };
        let sequence = u64::from(identity.sequence);
        // Publishers are assigned to streams round-robin, and order exists only within a stream.
        if stream != identity.publisher as usize % self.skipped.len() {
            batch.seen.take_stray(sequence);
            return None;
        }
        let latest = self.latest.entry(identity.publisher).or_default();
        *latest = identity.batch.max(*latest);
        if identity.batch < *latest {
            batch.seen.note_overtaken(sequence);
        }
        batch.seen.take(sequence, stream, self.skipped[stream]);
        batch.ended.as_ref().map(|ended| ended.number)
    }

    /// Records a message if its batch has been forgotten, and returns whether it has.
    fn take_of_judged(&mut self, identity: Identity) -> bool {
        let position = u64::from(identity.batch) + 1;
        let judged = self.judged.get(&identity.publisher);
        let Some(judged) = judged.filter(|judged| judged.indexes.count(position, position) > 0)
        else {
            return false;
        };
        if Some(identity.batch) <= judged.incomplete_to {
            self.unmatched += 1;
        } else {
            self.result.duplicates += 1;
            self.result.find(Finding {
                publisher: Some(PublisherId(identity.publisher)),
                batch: Some(BatchNumber(identity.batch)),
                sequence: Some(BatchSequence(u64::from(identity.sequence))),
                what: "stored twice, the second time after its batch had been verified".to_owned(),
            });
        }
        true
    }

    /// Records a message that is too short to identify in its subject bucket.
    pub(super) fn take_short(&mut self, bucket: u32) {
        *self.short.entry(bucket).or_default() += 1;
    }

    pub(super) const fn take_probe(&mut self) {
        self.probes += 1;
    }

    pub(super) const fn take_foreign(&mut self) {
        self.result.foreign += 1;
    }

    /// Records that the next `sequences` of a stream were gone.
    #[inline]
    pub(super) fn skip(&mut self, stream: usize, sequences: u64) {
        self.skipped[stream] += sequences;
    }

    /// Records that no setting explains this many of the skipped sequences.
    pub(super) const fn mark_purged(&mut self, sequences: u64) {
        self.purged += sequences;
    }

    /// Forgets what it can after a complete read of all streams, which started at `read_from`. `probed` is the number
    /// of messages that probes stored, if known.
    pub(super) fn settle(&mut self, read_from: Time, probed: Option<u64>) {
        self.read_from = read_from;
        self.count_removals(probed);
        for key in std::mem::take(&mut self.waiting) {
            let Some(Batch {
                seen,
                ended: Some(ended),
            }) = self.batches.get_mut(&key)
            else {
                continue;
            };
            if seen.is_complete(&ended.history) {
                self.forget(key);
            } else if ended.is_overdue(read_from) {
                seen.close(&self.skipped);
                let ranges = seen.ranges() + ended.history.ranges();
                let bytes = BATCH_BYTES + ranges * RANGE_BYTES;
                self.overdue.push_back((key, bytes));
                self.overdue_bytes += bytes;
            } else {
                self.waiting.insert(key);
            }
        }
        while self.overdue_bytes > RETAINED_BYTES
            && let Some((key, bytes)) = self.overdue.pop_front()
        {
            self.overdue_bytes -= bytes;
            self.forget(key);
        }
    }

    /// Forgets all ended batches, in a run that needs no verdicts.
    pub(super) fn forget_ended(&mut self) {
        for key in std::mem::take(&mut self.waiting) {
            self.forget(key);
        }
    }

    /// Judges an ended batch for good.
    fn forget(&mut self, key: Key) {
        let Some(Batch {
            seen,
            ended: Some(ended),
        }) = self.batches.remove(&key)
        else {
            return;
        };
        let (history, skipped) = (&ended.history, &self.skipped);
        let (missing, result) = (&mut self.missing, &mut self.result);
        seen.judge(ended.number, history, skipped, missing, result);
        let judged = self.judged.entry(history.publisher.0).or_default();
        judged.indexes.take(u64::from(history.index) + 1);
        if !seen.is_complete(history) {
            judged.incomplete_to = judged.incomplete_to.max(Some(history.index));
        }
    }

    /// Updates the number of messages that were removed unread, and returns how many of them were purged or deleted.
    fn count_removals(&mut self, probed: Option<u64>) -> u64 {
        // Probes delete and purge only their own messages.
        let by_probes = probed.map_or(0, |probed| probed.saturating_sub(self.probes));
        let skipped: u64 = self.skipped.iter().sum();
        let purged = probed.map_or(0, |_| self.purged.saturating_sub(by_probes));
        self.result.evicted = skipped.saturating_sub(by_probes);
        self.result.probes_are_known = probed.is_some();
        // Without expiry, every missing message is known by its identity, whoever removed it.
        self.missing.has_removals = skipped > self.purged && self.result.evicted > 0;
        purged
    }

    /// The verdicts so far, and the counts of the other batches, which may stay open for the whole run.
    pub(super) fn interim(&mut self, probed: Option<u64>) -> Verification {
        let purged = self.count_removals(probed);
        let (mut result, mut missing) = (self.result.clone(), self.missing.without_buckets());
        for Batch { seen, ended } in self.batches.values() {
            match ended {
                Some(ended) if ended.is_overdue(self.read_from) => {
                    let (history, skipped) = (&ended.history, &self.skipped);
                    seen.judge(ended.number, history, skipped, &mut missing, &mut result);
                }
                _ => {
                    // The last messages of a batch are missing only if a read has started since it ended.
                    let ended = ended.as_ref().filter(|ended| ended.at < self.read_from);
                    let sent = ended.map(|ended| ended.history.published.0);
                    seen.count_so_far(sent, &self.skipped, &mut missing, &mut result);
                }
            }
        }
        let removable = missing.finish(&BTreeMap::new(), &mut result);
        result.unacknowledged_stored = 0;
        result.loss_is_known = self.missing.rules().buckets.is_empty();
        conclude(result, removable, purged, self.unmatched)
    }

    /// Judges every batch, after the last read. With `has_lost_shards`, some batches of the run have not been added.
    pub(super) fn finish(mut self, probed: Option<u64>, has_lost_shards: bool) -> Verification {
        let purged = self.count_removals(probed);
        let (mut ended, mut unknown) = (Vec::new(), 0);
        for batch in self.batches.values() {
            match &batch.ended {
                Some(end) => ended.push((end, &batch.seen)),
                None => unknown += batch.seen.messages(),
            }
        }
        ended.sort_unstable_by_key(|(end, _)| end.order);
        let (mut missing, mut result) = (self.missing, self.result);
        for (end, seen) in ended {
            let (history, skipped) = (&end.history, &self.skipped);
            seen.judge(end.number, history, skipped, &mut missing, &mut result);
        }
        let removable = missing.finish(&self.short, &mut result);
        if !has_lost_shards {
            result.foreign += unknown;
        } else if unknown > 0 {
            result.notes.push(format!(
                "the read-back also found {unknown} messages of the lost publishers, which cannot be verified"
            ));
        }
        conclude(result, removable, purged, self.unmatched)
    }
}

impl Ended {
    fn is_overdue(&self, read_from: Time) -> bool {
        read_from.since(self.at) >= GRACE
    }
}

/// Names what could not be verified. The `removable` messages are missing where their stream skipped sequences.
fn conclude(read_back: ReadBack, removable: Count, purged: u64, unmatched: u64) -> Verification {
    let expired = read_back.evicted.saturating_sub(purged);
    let mut verification = Verification {
        expired: removable.missing.min(expired),
        read_back,
        warnings: Vec::new(),
    };
    let purge = format!(
        "{purged} messages were purged or deleted before they were read, or the server dropped them"
    );
    if purged > 0 && removable.missing > 0 {
        // A server that drops acknowledged messages looks the same, so the ack's promise counts as broken.
        if removable.unexplained > expired {
            let what = format!("{purge}; acks cover some, and no limit of the stream explains it");
            verification.read_back.find(Finding::of_all(what));
        }
        verification.read_back.loss_is_known = false;
        verification.warn(Warning::NOT_VERIFIED, purge);
    } else if purged > 0 && verification.read_back.lost > 0 {
        verification.warn(
            Warning::NOT_VERIFIED,
            format!("{purge}; they count as lost"),
        );
    }
    if unmatched > 0 {
        verification.read_back.loss_is_known = false;
        verification.warn(
            Warning::NOT_VERIFIED,
            format!(
                "{unmatched} messages were stored so long after their batch had ended that they could be either \
                 late or duplicates"
            ),
        );
    }
    verification
}

#[cfg(test)]
mod tests;
