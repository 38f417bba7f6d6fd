//! What became of messages where events tell what the server does: which are lost, and what publishers were told.
//!
//! A batch is looked at when it is over for publisher and server, or when much was reported of it: what acks
//! have passed over is done with then, so that memory follows what is in flight.

use super::batch::{AtServer, Batch};
use super::{InsertOutcome, LossReport, LostRange, LostRanges, Recorder, ReportedLosses};
use tidegate_core::machine::Time;
use tidegate_model::event::BatchNumber;

/// Reports of a batch that are kept before it is looked at.
const REPORTS: usize = 1_000;

/// What is known of all messages so far.
#[derive(Default)]
pub(super) struct Fates {
    lost: LostRanges,
    pub(super) acknowledged_lost: u64,
    pub(super) unacknowledged_stored: u64,
    pub(super) out_of_order: u64,
}

impl Fates {
    /// Takes what of the messages up to `last` is not there.
    fn take(&mut self, number: BatchNumber, batch: &Batch, last: u64) {
        let heard = ReportedLosses {
            reported: batch.reported.iter().copied().collect(),
            unacknowledged: batch.unacknowledged.iter().copied().collect(),
            ..ReportedLosses::default()
        };
        for (first, last) in batch.there.missing(last) {
            for (first, last, told) in heard.pieces(first, last) {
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

    /// A message was stored behind the end of its batch: it is not lost after all.
    pub(super) fn come_late(&mut self, number: BatchNumber, sequence: u64) {
        let ranges = &mut self.lost.ranges;
        let has_it = |range: &LostRange| {
            range.batch == number.0 && (range.first..=range.last).contains(&sequence)
        };
        let Some(place) = ranges.iter().position(has_it) else {
            return;
        };
        let range = ranges[place];
        let before = LostRange {
            last: sequence - 1,
            ..range
        };
        let after = LostRange {
            first: sequence + 1,
            ..range
        };
        let rest = [before, after].into_iter();
        ranges.splice(place..=place, rest.filter(|rest| rest.first <= rest.last));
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
    pub(super) fn store(&mut self, now: Time, number: BatchNumber, sequence: u64) {
        let Some(batch) = self.batches.get_mut(number) else {
            self.count_new(now);
            self.fates.come_late(number, sequence);
            return;
        };
        batch.decide(sequence);
        let came = batch.there.take(sequence);
        let is_behind = sequence <= batch.last_stored;
        batch.last_stored = batch.last_stored.max(sequence);
        self.count_stored(now, came, is_behind);
    }

    /// A message was stored, whose batch lives. Within a batch the server stores upwards.
    #[inline]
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
        // A live run tells of this when it reads back, and not when it was.
        if self.server_watched {
            self.series.stored(now);
        }
    }

    /// The stream knows a message by its id.
    pub(super) fn deduplicate(&mut self, number: BatchNumber, sequence: u64) {
        self.deduplicated += 1;
        if let Some(batch) = self.batches.get_mut(number) {
            batch.decide(sequence);
            batch.there.take(sequence);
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
            batch.there.pass(passed);
            batch.reported.retain(|(_, last)| *last > passed);
        }
    }

    /// A batch is over for its publisher and the server.
    pub(super) fn settle_batch(&mut self, number: BatchNumber) {
        let Some(batch) = self.batches.get_mut(number) else {
            return;
        };
        let is_over = self.settled || batch.at_server == AtServer::Over;
        let last = if is_over { batch.newest } else { batch.decided };
        if !self.server_watched
            || (batch.there.is_whole(last) && batch.unacknowledged.is_empty() && is_over)
        {
            return;
        }
        for (first, last) in &batch.unacknowledged {
            self.fates.unacknowledged_stored += batch.there.count(*first, *last);
        }
        self.fates.take(number, batch, last);
        // Lost on the way behind what the server has dealt with.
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
