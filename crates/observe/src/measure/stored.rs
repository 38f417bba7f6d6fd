//! The time from a message's intended start until the stream stores it. Only a simulation sees that.
//!
//! Messages are tracked apart from those in flight, because an ack may precede the store, or never come.

use std::collections::BTreeMap;

use super::groups::{GroupRecord, histogram_tolerance};
use super::in_flight::{InFlight, Message, MessageRun};
use super::parts::PartLocator;
use super::{ConsumerSummary, Deliveries, Distribution};
use tidegate_model::event::BatchNumber;

/// The most runs of overdue messages that are kept. Lost messages stay overdue, so the oldest are forgotten.
const MAX_OVERDUE_RUNS: usize = 1 << 16;

/// What a simulation measured at the streams and behind them.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct StreamLatencies {
    /// For each publisher group, the time from a message's intended start until it was stored. Empty unless that is
    /// known for every stored message.
    pub stored_ns: Vec<Distribution>,
    /// The measurements of each simulated consumer group.
    pub consumers: Vec<ConsumerSummary>,
}

/// The messages of a batch that have been sent, and not timed yet.
#[derive(Clone, Default)]
pub(super) struct Unstored {
    pub(super) messages: InFlight,
    pub(super) turn: Turn,
}

/// Consecutive messages of a batch that were stored at the same time. They are timed together.
#[derive(Clone, Copy, Default)]
pub(super) struct Turn {
    pub(super) at: u64,
    pub(super) first: u64,
    /// One past the last sequence.
    pub(super) end: u64,
}

/// A batch, and the index of its publisher's group.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) batch: BatchNumber,
    pub(super) group: usize,
    pub(super) publisher: u32,
}

/// The state that outlives a batch.
#[derive(Clone, Default)]
pub(super) struct StoreTimes {
    /// Messages that later ones overtook, or whose batch is over, by batch and first sequence. A new leader may
    /// still store them.
    overdue: BTreeMap<(BatchNumber, u64), (Origin, MessageRun)>,
    /// Whether a stored message had no known start.
    pub(super) is_incomplete: bool,
    pub(super) deliveries: Option<Box<Deliveries>>,
}

/// Where times are recorded.
pub(super) struct Histograms<'a> {
    pub(super) places: &'a PartLocator,
    pub(super) groups: &'a mut [GroupRecord],
}

impl Histograms<'_> {
    #[inline(always)]
    fn record(&mut self, group: usize, mut run: MessageRun, stored_at: u64) {
        let parts = &mut self.groups[group].parts;
        while run.messages > 0 {
            let latency = stored_at.saturating_sub(run.intended);
            let (part_index, left_in_part) = self.places.locate(run.sent);
            let alike = run.split_within(histogram_tolerance(latency).min(left_in_part));
            if let Some(part_index) = part_index {
                let histogram = &mut parts.at(part_index).stored;
                histogram.record(latency, alike.messages.into());
            }
        }
    }
}

impl Unstored {
    #[inline(always)]
    pub(super) fn push(&mut self, message: Message) {
        // Sizes do not matter here, and would split the runs.
        self.messages.push(Message {
            bytes: 0,
            ..message
        });
    }

    /// Adds `count` messages from `next` on, which were all sent at the same time.
    #[inline]
    pub(super) fn push_burst(&mut self, next: Message, count: u32) {
        let next = Message { bytes: 0, ..next };
        if !self.messages.extend(next, count) {
            for offset in 0..count {
                self.push(Message {
                    sequence: next.sequence + offset,
                    ..next
                });
            }
        }
    }

    /// Adds a stored message to the current turn if it belongs there, and returns whether it did.
    #[inline(always)]
    pub(super) fn continue_turn(&mut self, at: u64, sequence: u64) -> bool {
        let continues = self.turn.at == at && self.turn.end == sequence;
        self.turn.end += u64::from(continues);
        continues
    }
}

impl StoreTimes {
    /// Times the messages of a batch's current turn, and returns the intended start of the first.
    #[inline]
    pub(super) fn end_turn(
        &mut self,
        origin: Origin,
        unstored: &mut Unstored,
        histograms: &mut Histograms<'_>,
    ) -> Option<u64> {
        let Turn { at, first, end } = std::mem::take(&mut unstored.turn);
        if first == end {
            return None;
        }
        while let Some(skipped) = unstored.messages.next_covered(first.saturating_sub(1)) {
            self.keep_overdue(origin, skipped);
        }
        let (mut timed, mut intended) = (0, None);
        while let Some(run) = unstored.messages.next_covered(end - 1) {
            timed += u64::from(run.messages);
            intended.get_or_insert(run.intended);
            histograms.record(origin.group, run, at);
        }
        self.is_incomplete |= timed != end - first;
        intended
    }

    /// Times what is left of a batch that is about to be removed.
    pub(super) fn end_batch(
        &mut self,
        origin: Origin,
        unstored: &mut Unstored,
        histograms: &mut Histograms<'_>,
    ) {
        self.end_turn(origin, unstored, histograms);
        while let Some(run) = unstored.messages.next_covered(u64::MAX) {
            self.keep_overdue(origin, run);
        }
        unstored.messages.clear();
    }

    /// Times an overdue message, and returns its publisher and intended start.
    #[cold]
    pub(super) fn store_overdue(
        &mut self,
        at: u64,
        batch: BatchNumber,
        sequence: u64,
        histograms: &mut Histograms<'_>,
    ) -> Option<(u32, u64)> {
        let mut runs = self.overdue.range((batch, 0)..=(batch, sequence));
        let found = runs.next_back();
        let found = found.and_then(|(_, (origin, run))| Some((*origin, run.only(sequence)?)));
        let Some((origin, message)) = found else {
            self.is_incomplete = true;
            return None;
        };
        histograms.record(origin.group, message, at);
        Some((origin.publisher, message.intended))
    }

    #[cold]
    fn keep_overdue(&mut self, origin: Origin, run: MessageRun) {
        self.overdue
            .insert((origin.batch, run.first_sequence()), (origin, run));
        if self.overdue.len() > MAX_OVERDUE_RUNS {
            self.overdue.pop_first();
        }
    }
}
