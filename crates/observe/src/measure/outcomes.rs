//! Message outcomes from server-side events: which messages were lost, and what their publishers
//! were notified of.
//!
//! A batch is evaluated when it has ended for both publisher and server, or after many loss
//! reports. State for acknowledged ranges is then dropped, so memory is proportional to the
//! messages in flight.

use super::batch::{Batch, ServerState};
use super::stored::{Histograms, Turn};
use super::{InsertOutcome, LossReport, LostRange, LostRanges, Recorder, ReportedLosses};
use tidegate_core::machine::Time;
use tidegate_model::event::BatchNumber;

/// The number of loss reports after which a batch is evaluated early.
const REPORTS: usize = 1_000;

/// Where a stored message is in its batch, and in its stream.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) sequence: u64,
    pub(super) stream_sequence: u64,
}

/// The outcomes of all messages so far.
#[derive(Clone, Default)]
pub(super) struct MessageOutcomes {
    lost: LostRanges,
    pub(super) acknowledged_lost: u64,
    pub(super) unacknowledged_stored: u64,
    pub(super) out_of_order: u64,
}

impl MessageOutcomes {
    /// Records the messages up to `last` that were not stored as lost.
    fn take(&mut self, number: BatchNumber, batch: &Batch, last: u64) {
        let reports = ReportedLosses {
            reported: batch.reported.iter().copied().collect(),
            unacknowledged: batch.unacknowledged.iter().copied().collect(),
            ..ReportedLosses::default()
        };
        for (first, last) in batch.present.missing(last) {
            for (first, last, told) in reports.pieces(first, last) {
                self.lose(LostRange {
                    publisher: batch.publisher,
                    batch: number.0,
                    first,
                    last,
                    told,
                });
            }
        }
    }

    fn lose(&mut self, range: LostRange) {
        if range.told == LossReport::Acknowledged {
            self.acknowledged_lost += range.messages();
        }
        self.lost.add(range);
    }

    /// Retracts the loss of a message that was stored after its batch ended.
    #[cold]
    pub(super) fn stored_late(&mut self, number: BatchNumber, sequence: u64) {
        let ranges = &mut self.lost.ranges;
        let contains = |range: &LostRange| {
            range.batch == number.0 && (range.first..=range.last).contains(&sequence)
        };
        let Some(index) = ranges.iter().position(contains) else {
            return;
        };
        let range = ranges[index];
        let before = LostRange {
            last: sequence - 1,
            ..range
        };
        let after = LostRange {
            first: sequence + 1,
            ..range
        };
        let rest = [before, after].into_iter();
        ranges.splice(index..=index, rest.filter(|rest| rest.first <= rest.last));
        match range.told {
            LossReport::Acknowledged => self.acknowledged_lost -= 1,
            LossReport::Nothing => self.unacknowledged_stored += 1,
            LossReport::Missing | LossReport::Unclear => {}
        }
    }

    /// The ranges in the order of their batches.
    pub(super) fn into_ranges(mut self) -> LostRanges {
        let ranges = &mut self.lost.ranges;
        ranges.sort_unstable_by_key(|range| (range.batch, range.first));
        self.lost
    }
}

impl Recorder {
    #[inline(always)]
    pub(super) fn store(&mut self, now: Time, number: BatchNumber, position: Position) {
        let sequence = position.sequence;
        let Some(batch) = self.batches.get_mut(number) else {
            self.count_new(now);
            self.fates.stored_late(number, sequence);
            self.time_overdue(now, number, position);
            return;
        };
        batch.decide(sequence);
        let came = batch.present.take(sequence);
        let is_behind = sequence <= batch.last_stored;
        batch.last_stored = batch.last_stored.max(sequence);
        if is_behind {
            if matches!(came, InsertOutcome::Late) {
                self.time_overdue(now, number, position);
            }
        } else if !batch.unstored.continue_turn(now.as_nanos(), sequence) && self.server_watched {
            self.begin_turn(now, number, position);
        }
        self.count_stored(now, came, is_behind);
    }

    /// Times the messages that a batch stored before, and begins its next turn with this one.
    #[inline(never)]
    fn begin_turn(&mut self, now: Time, number: BatchNumber, position: Position) {
        let Some(batch) = self.batches.get_mut(number) else {
            return;
        };
        let (origin, times) = (batch.origin(number), &mut self.store_times);
        let histograms = &mut Histograms {
            places: &self.places,
            groups: &mut self.groups,
        };
        times.end_turn(origin, &mut batch.unstored, histograms);
        batch.unstored.turn = Turn {
            at: now.as_nanos(),
            first: position.sequence,
            end: position.sequence.saturating_add(1),
        };
        // Consumers need each message's place in the stream, so their turns have one message.
        if times.deliveries.is_some()
            && let Some(intended) = times.end_turn(origin, &mut batch.unstored, histograms)
            && let Some(deliveries) = &mut times.deliveries
        {
            deliveries.stored(origin.publisher, position.stream_sequence, intended);
        }
    }

    /// Times a message that was stored after a later one, or after its batch was over.
    #[cold]
    fn time_overdue(&mut self, now: Time, number: BatchNumber, position: Position) {
        if !self.server_watched {
            return;
        }
        let times = &mut self.store_times;
        let histograms = &mut Histograms {
            places: &self.places,
            groups: &mut self.groups,
        };
        if let Some(batch) = self.batches.get_mut(number) {
            times.end_turn(batch.origin(number), &mut batch.unstored, histograms);
        }
        let timed = times.store_overdue(now.as_nanos(), number, position.sequence, histograms);
        if let Some(((publisher, intended), deliveries)) = timed.zip(times.deliveries.as_mut()) {
            deliveries.stored(publisher, position.stream_sequence, intended);
        }
    }

    /// Times the last messages of a batch that is about to be removed.
    pub(super) fn end_store_times(&mut self, number: BatchNumber) {
        if let Some(batch) = self.batches.get_mut(number) {
            let histograms = &mut Histograms {
                places: &self.places,
                groups: &mut self.groups,
            };
            let origin = batch.origin(number);
            self.store_times
                .end_batch(origin, &mut batch.unstored, histograms);
        }
    }

    /// Counts a stored message of an active batch. The server normally stores a batch in ascending
    /// order.
    #[inline(always)]
    fn count_stored(&mut self, now: Time, came: InsertOutcome, is_behind: bool) {
        match (is_behind, came) {
            (false, _) => self.count_new(now),
            (true, InsertOutcome::Late) => {
                self.count_new(now);
                self.fates.out_of_order += 1;
            }
            (true, InsertOutcome::First | InsertOutcome::Again) => self.totals.stored_again += 1,
        }
    }

    #[inline]
    fn count_new(&mut self, now: Time) {
        self.stored += 1;
        // A live run learns of this during read-back, so the timestamp is meaningless.
        if self.server_watched {
            self.series.stored(now);
        }
    }

    /// Records a message that the stream deduplicated by its ID.
    pub(super) fn deduplicate(&mut self, number: BatchNumber, sequence: u64) {
        self.deduplicated += 1;
        if let Some(batch) = self.batches.get_mut(number) {
            batch.decide(sequence);
            batch.present.take(sequence);
        }
    }

    /// Records a plain publish whose PubAck says that it is a duplicate, unless the server has reported that.
    pub(super) fn deduplicate_once(&mut self, number: BatchNumber, sequence: u64) {
        let is_new = |batch: &mut Batch| batch.present.take(sequence) != InsertOutcome::Again;
        if self.batches.get_mut(number).is_some_and(is_new) {
            self.deduplicate(number, sequence);
        }
    }

    /// The server reports `first..=last` missing or refused.
    pub(super) fn report(&mut self, number: BatchNumber, first: u64, last: u64) {
        let Some(batch) = self.batches.get_mut(number).filter(|_| first > 0) else {
            return;
        };
        if !self.server_watched || first > last {
            return;
        }
        batch.reported.push((first, last));
        if batch.reported.len().is_multiple_of(REPORTS) && !batch.ended {
            let next = batch.in_flight.first().unwrap_or(batch.newest + 1);
            let passed = batch.decided.min(next.saturating_sub(1));
            self.fates.take(number, batch, passed);
            batch.present.pass(passed);
            batch.reported.retain(|(_, last)| *last > passed);
        }
    }

    /// Evaluates a batch that has ended for both publisher and server.
    pub(super) fn settle_batch(&mut self, number: BatchNumber) {
        let Some(batch) = self.batches.get_mut(number) else {
            return;
        };
        let is_over = self.settled || batch.server_state == ServerState::Over;
        let last = if is_over { batch.newest } else { batch.decided };
        if !self.server_watched
            || (batch.present.is_whole(last) && batch.unacknowledged.is_empty() && is_over)
        {
            return;
        }
        for (first, last) in &batch.unacknowledged {
            self.fates.unacknowledged_stored += batch.present.count(*first, *last);
        }
        self.fates.take(number, batch, last);
        // Messages lost in transit beyond the last one that the server processed.
        for lost in batch
            .dropped
            .range(last.saturating_add(1)..)
            .filter(|_| !is_over)
        {
            self.fates.lose(LostRange {
                publisher: batch.publisher,
                batch: number.0,
                first: *lost,
                last: *lost,
                told: LossReport::Nothing,
            });
        }
    }
}
