//! Measurements for one part of a run: counts by send time, and the overlap of waits and open
//! batches with the part.

use serde::{Deserialize, Serialize};

use super::LatencyHistogram;
use super::groups::GroupRecord;
use super::parts::{LazyHistogram, Part, PartLocator, Parts};

/// Counts of one part.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Measured {
    /// Messages sent.
    pub(super) published: u64,
    /// Of those, the ones acknowledged, and their bytes.
    pub(super) acknowledged: u64,
    pub(super) bytes: u64,
    /// Acknowledged messages per publisher.
    shares: Vec<u64>,
    /// Full-window waits that began in this part, and the remainders of those in progress at its
    /// start.
    begun: LazyHistogram,
    rest: LazyHistogram,
    /// The total wait time and open-batch time within this part.
    pub(super) waited: u64,
    pub(super) open_time: u64,
}

impl Part for Measured {
    fn absorb(&mut self, next: Self) {
        self.published += next.published;
        self.acknowledged += next.acknowledged;
        self.bytes += next.bytes;
        if self.shares.len() < next.shares.len() {
            self.shares.resize(next.shares.len(), 0);
        }
        for (ours, theirs) in self.shares.iter_mut().zip(next.shares) {
            *ours += theirs;
        }
        self.begun.absorb(next.begun);
        // `next.rest` is dropped: those waits are already in `begun` or `rest` of this part.
        self.waited += next.waited;
        self.open_time += next.open_time;
    }

    fn merge(&mut self, mut other: Self) {
        self.rest.absorb(std::mem::take(&mut other.rest));
        self.absorb(other);
    }
}

impl Measured {
    /// Acknowledged messages per publisher, padded to `publishers` entries.
    pub(super) fn shares(&mut self, publishers: usize) -> Vec<u64> {
        let mut shares = std::mem::take(&mut self.shares);
        shares.resize(publishers, 0);
        shares
    }

    /// All waits, clipped to the start of this part.
    pub(super) fn waits(&self) -> LatencyHistogram {
        let mut waits = self.begun.clone();
        waits.absorb(self.rest.clone());
        waits.histogram()
    }
}

/// Records a wait on a full window.
pub(super) fn wait(parts: &mut Parts<Measured>, locator: &PartLocator, since: u64, until: u64) {
    if let Some(part_index) = locator.of(since) {
        parts
            .at(part_index)
            .begun
            .record(until.saturating_sub(since), 1);
    }
    for part_index in locator.starting_within(since, until) {
        let rest = until - locator.start(part_index);
        parts.at(part_index).rest.record(rest, 1);
    }
    spread(parts, locator, since, until, |part, span| {
        part.waited += span;
    });
}

/// Records the period during which a batch was open.
pub(super) fn open(parts: &mut Parts<Measured>, locator: &PartLocator, since: u64, until: u64) {
    spread(parts, locator, since, until, |part, span| {
        part.open_time += span;
    });
}

/// Distributes a period over the parts that it overlaps.
fn spread(
    parts: &mut Parts<Measured>,
    locator: &PartLocator,
    since: u64,
    until: u64,
    add: impl Fn(&mut Measured, u64),
) {
    let mut at = since.max(locator.start(0));
    while let Some(part_index) = locator.of(at).filter(|_| at < until) {
        let end = locator.start(part_index + 1).min(until);
        add(parts.at(part_index), end - at);
        at = end;
    }
}

/// The messages covered by one ack that were sent in the same part.
#[derive(Default)]
pub(super) struct Credit {
    /// `None` during a fixed warm-up.
    pub(super) part_index: Option<usize>,
    pub(super) messages: u64,
    pub(super) bytes: u64,
}

impl Credit {
    /// Counts it for the run, its publisher and its group.
    #[inline(always)]
    pub(super) fn record(
        &self,
        parts: &mut Parts<Measured>,
        group: &mut GroupRecord,
        publisher: u32,
    ) {
        let Some(part_index) = self.part_index.filter(|_| self.messages > 0) else {
            return;
        };
        let part = parts.at(part_index);
        part.acknowledged += self.messages;
        part.bytes += self.bytes;
        let publisher = publisher as usize;
        if part.shares.len() <= publisher {
            part.shares.resize(publisher + 1, 0);
        }
        part.shares[publisher] += self.messages;
        group.parts.at(part_index).acknowledged += self.messages;
    }
}
