//! The per-batch history of what publishers sent and saw, built from their events.
//!
//! `verify` checks it against the stream.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use tidegate_core::machine::Time;
use tidegate_model::event::{BatchNumber, DropCause, Event, Observer, Outcome, PublisherId};
use tidegate_model::nats::{BatchSequence, GapMode, Operation};
use tidegate_observe::measure::Sequences;

/// Maximum number of gaps, and of rejected messages, recorded per batch.
const MAX_RECORDED: usize = 10_000;

/// A connection's disconnect counter, shared between clones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Losses(Arc<AtomicU32>);

impl Losses {
    pub(crate) fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn count(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }
}

/// All batches of a run, as seen by their publishers.
#[derive(Debug, Default)]
pub struct History {
    /// The batches from number `first` on. It is 0 unless ended batches are being taken.
    batches: Vec<BatchHistory>,
    first: u32,
    /// The earlier batches that have not been taken, and whether each had ended when others last were.
    earlier: BTreeMap<u32, (BatchHistory, bool)>,
    /// The messages of the batches that have been taken.
    taken_messages: u64,
    /// How many batches each publisher has started.
    counts: Vec<u32>,
    /// The batches of each publisher, in order.
    of_publisher: Vec<Vec<BatchNumber>>,
    /// Disconnect counters by publisher. Empty if disconnects are not tracked.
    losses: Vec<Losses>,
    leader_may_be_deposed: bool,
    /// The stream may hold batches of this run that are not listed.
    pub(crate) has_lost_shards: bool,
}

/// One batch, as seen by its publisher.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct BatchHistory {
    /// The publisher's ID.
    pub publisher: PublisherId,
    /// Its zero-based position among the publisher's batches.
    pub(crate) index: u32,
    /// Gap mode.
    pub gap: GapMode,
    /// Highest sequence sent, excluding control messages.
    pub published: BatchSequence,
    /// Highest acknowledged sequence.
    pub acknowledged: BatchSequence,
    /// The outcome, or `None` while the batch is open.
    pub outcome: Option<Outcome>,
    /// Batch count of the PubAck.
    pub counted: Option<BatchSequence>,
    /// Half-open ranges of sequences reported missing.
    pub gaps: Vec<(BatchSequence, BatchSequence)>,
    /// Number of leading `gaps` reported before any leader could have become stale.
    pub(crate) gaps_of_leaders: usize,
    /// Sequences reported as rejected.
    pub refused: Vec<BatchSequence>,
    /// Messages with an individual PubAck. `None` for fast and atomic batches.
    pub(crate) acked_singly: Option<Sequences>,
    /// The inclusive ranges of plain publishes that were sent again, so that later ones may have overtaken them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) retried: Vec<(u64, u64)>,
    /// The client does not expose which messages were reported missing or rejected.
    pub vague: bool,
    /// Number of gap and error reports. `u64::MAX` after a report from a possibly stale leader, which
    /// may stand for any number.
    pub(crate) reports: u64,
    /// The disconnect count at the latest ack.
    losses: u32,
    /// Highest sequence sent when the next disconnect occurred.
    sent_at_loss: Option<BatchSequence>,
    /// Half-open ranges that were in flight at a disconnect. Reports about them may have been lost.
    pub(crate) unheard: Vec<(BatchSequence, BatchSequence)>,
}

impl History {
    /// The history of a sharded run. Each publisher's batches must be in order.
    pub(crate) fn of_shards(batches: Vec<BatchHistory>, has_lost_shards: bool) -> Self {
        let mut history = Self {
            has_lost_shards,
            ..Self::default()
        };
        for (number, batch) in (0..).zip(&batches) {
            history.index(batch.publisher, BatchNumber(number));
        }
        Self { batches, ..history }
    }

    pub(crate) fn into_batches(self) -> Vec<BatchHistory> {
        let mut batches = self.batches;
        batches.splice(..0, self.earlier.into_values().map(|(batch, _)| batch));
        batches
    }

    /// Removes the batches that had ended at the previous call, which leaves time for their last events.
    /// Afterwards, batches can no longer be looked up by number.
    pub(crate) fn take_ended(&mut self) -> Vec<BatchHistory> {
        let ended = self.earlier.extract_if(.., |_, (_, had_ended)| *had_ended);
        let ended: Vec<_> = ended.map(|(_, (batch, _))| batch).collect();
        self.taken_messages += ended.iter().map(|batch| batch.published.0).sum::<u64>();
        self.of_publisher.clear();
        for batch in self.batches.drain(..) {
            self.earlier.insert(self.first, (batch, false));
            self.first += 1;
        }
        for (batch, had_ended) in self.earlier.values_mut() {
            *had_ended = batch.outcome.is_some();
        }
        ended
    }

    /// Messages sent so far.
    pub(crate) fn messages(&self) -> u64 {
        let earlier = self.earlier.values().map(|(batch, _)| batch);
        let held = earlier.chain(&self.batches).map(|batch| batch.published.0);
        self.taken_messages + held.sum::<u64>()
    }

    /// Every batch, by number.
    pub fn batches(&self) -> &[BatchHistory] {
        &self.batches
    }

    /// Looks up a publisher's batch by its zero-based index.
    pub fn find(&self, publisher: u32, index: u32) -> Option<BatchNumber> {
        let batches = self.of_publisher.get(publisher as usize)?;
        batches.get(index as usize).copied()
    }

    /// Records that a leader was frozen or partitioned, so later gap reports may come from a stale
    /// leader.
    pub(crate) const fn leader_may_be_deposed(&mut self) {
        self.leader_may_be_deposed = true;
    }

    /// Sets the disconnect counters, in publisher order.
    pub(crate) fn count_losses(&mut self, losses: Vec<Losses>) {
        self.losses = losses;
    }

    /// Total disconnects, counting each shared connection once.
    pub(crate) fn lost_connections(&self) -> u64 {
        let mut counted = BTreeSet::new();
        let connections = self.losses.iter();
        let connections = connections.filter(|losses| counted.insert(Arc::as_ptr(&losses.0)));
        connections.map(|losses| u64::from(losses.count())).sum()
    }

    /// The disconnect count of a publisher's connection.
    fn losses_of(losses: &[Losses], publisher: PublisherId) -> u32 {
        losses.get(publisher.0 as usize).map_or(0, Losses::count)
    }

    /// A batch, and the disconnect count of its publisher's connection.
    #[inline]
    fn get_mut(&mut self, batch: BatchNumber) -> Option<(&mut BatchHistory, u32)> {
        let record = match batch.0.checked_sub(self.first) {
            Some(index) => self.batches.get_mut(index as usize)?,
            None => &mut self.earlier.get_mut(&batch.0)?.0,
        };
        let losses = Self::losses_of(&self.losses, record.publisher);
        Some((record, losses))
    }

    #[inline]
    fn published(&mut self, batch: BatchNumber, sequence: BatchSequence) {
        let Some((record, losses)) = self.get_mut(batch) else {
            return;
        };
        if losses != record.losses {
            record.sent_at_loss.get_or_insert(record.published);
        }
        record.published = sequence;
    }

    /// Records an ack up to `sequence`.
    fn acked(&mut self, batch: BatchNumber, sequence: BatchSequence) {
        let Some((record, losses)) = self.get_mut(batch) else {
            return;
        };
        if losses != record.losses && sequence > record.acknowledged {
            record.losses = losses;
            // The first ack read after a disconnect may have arrived before it.
            let sent = record.sent_at_loss.take().unwrap_or(record.published);
            let unheard = (record.acknowledged.next(), sent.next());
            record.unheard.push(unheard);
        }
        record.acknowledged = record.acknowledged.max(sequence);
    }

    fn with(&mut self, batch: BatchNumber, change: impl FnOnce(&mut BatchHistory)) {
        if let Some((record, _)) = self.get_mut(batch) {
            change(record);
        }
    }

    fn started(&mut self, publisher: PublisherId, batch: BatchNumber, gap: GapMode) {
        debug_assert_eq!(
            batch.0 as usize,
            self.first as usize + self.batches.len(),
            "batches start in order"
        );
        let slot = publisher.0 as usize;
        self.counts.resize(self.counts.len().max(slot + 1), 0);
        self.counts[slot] += 1;
        self.batches.push(BatchHistory {
            publisher,
            index: self.counts[slot] - 1,
            gap,
            published: BatchSequence(0),
            acknowledged: BatchSequence(0),
            outcome: None,
            counted: None,
            gaps: Vec::new(),
            gaps_of_leaders: 0,
            refused: Vec::new(),
            acked_singly: None,
            retried: Vec::new(),
            vague: false,
            reports: 0,
            losses: Self::losses_of(&self.losses, publisher),
            sent_at_loss: None,
            unheard: Vec::new(),
        });
        self.index(publisher, batch);
    }

    fn index(&mut self, publisher: PublisherId, batch: BatchNumber) {
        let index = publisher.0 as usize;
        if self.of_publisher.len() <= index {
            self.of_publisher.resize_with(index + 1, Vec::new);
        }
        self.of_publisher[index].push(batch);
    }
}

impl BatchHistory {
    /// The number of ranges that it lists, which decides its memory.
    pub(super) fn ranges(&self) -> usize {
        let singly = self.acked_singly.as_ref();
        let unacknowledged = singly.map_or(0, |acked| acked.missing(acked.highest()).count());
        self.gaps.len()
            + self.refused.len()
            + self.unheard.len()
            + self.retried.len()
            + unacknowledged
    }

    fn gap(&mut self, expected: BatchSequence, received: BatchSequence, is_of_leader: bool) {
        let reports = if is_of_leader { 1 } else { u64::MAX };
        self.reports = self.reports.saturating_add(reports);
        if expected == BatchSequence(0) || self.gaps.len() == MAX_RECORDED {
            self.vague = true;
        } else {
            self.gaps.push((expected, received));
            if is_of_leader {
                self.gaps_of_leaders = self.gaps.len();
            }
        }
    }

    fn refused(&mut self, sequence: BatchSequence) {
        self.reports = self.reports.saturating_add(1);
        if sequence == BatchSequence(0) || self.refused.len() == MAX_RECORDED {
            self.vague = true;
        } else {
            self.refused.push(sequence);
        }
    }
}

/// Adds a sequence to inclusive ranges, extending the last one if it follows that.
pub(super) fn append(ranges: &mut Vec<(u64, u64)>, sequence: u64) {
    match ranges.last_mut() {
        Some((_, last)) if *last + 1 == sequence => *last = sequence,
        _ => ranges.push((sequence, sequence)),
    }
}

impl Observer for History {
    #[inline(always)]
    fn see(&mut self, _: Time, event: &Event) {
        match *event {
            Event::Published {
                batch,
                operation: Operation::Start | Operation::Append | Operation::Commit,
                sequence,
                ..
            } => self.published(batch, sequence),
            Event::AckSeen {
                batch, sequence, ..
            } => self.acked(batch, sequence),
            Event::BatchStarted {
                publisher,
                batch,
                gap,
                ..
            } => self.started(publisher, batch, gap),
            Event::GapSeen {
                batch,
                expected,
                received,
            } => {
                let is_of_leader = !self.leader_may_be_deposed;
                self.with(batch, |record| record.gap(expected, received, is_of_leader));
            }
            Event::ErrorSeen {
                batch, sequence, ..
            } => self.with(batch, |record| record.refused(sequence)),
            Event::Dropped {
                batch,
                cause: DropCause::NoResponders,
                sequence,
                ..
            } => self.with(batch, |record| append(&mut record.retried, sequence.0)),
            Event::MessageAckSeen {
                batch, sequence, ..
            } => self.with(batch, |record| {
                record.acknowledged = record.acknowledged.max(sequence);
                let acked = record.acked_singly.get_or_insert_default();
                acked.take(sequence.0);
            }),
            Event::PubAckSeen { batch, count, .. } => {
                self.with(batch, |record| record.counted = Some(count));
            }
            Event::BatchEnded {
                batch,
                outcome,
                acknowledged,
                ..
            } => {
                // The publisher's window may also cover rejected messages, so only a PubAck counts here.
                if matches!(outcome, Outcome::Committed | Outcome::EndedByServer) {
                    self.acked(batch, acknowledged);
                }
                self.with(batch, |record| record.outcome = Some(outcome));
            }
            // Other events are server-side or irrelevant here.
            _ => {}
        }
    }
}
