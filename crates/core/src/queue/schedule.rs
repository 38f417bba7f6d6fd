//! The next timestamp of each channel and timer.
//!
//! Most events follow their cause by a short, constant delay, such as the cost of a publish or the
//! transmission time of a frame. They are therefore scheduled in the order in which they fire, and
//! pass through a FIFO. A tournament tree sorts the rest.

use crate::machine::Time;
use crate::tournament::{NO_ENTRY, Tournament};

/// How far ahead the FIFO reaches. A distant event at its end would keep all earlier ones out.
const FIFO_REACH: Time = Time::from_micros(4);

/// A priority queue with at most one timestamp per rank. Ties go to the lowest rank.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Schedule {
    /// By rank: its entry in `fifo` or `tree`.
    entries: Vec<u64>,
    fifo: Fifo,
    tree: Tournament,
    /// A popped rank that is still in the tree. If it returns at once, that takes one update instead
    /// of two.
    stale: Option<usize>,
    /// An entry that almost every event reschedules, kept apart for speed.
    hot: u64,
    /// The last timestamp popped.
    now: Time,
}

impl Schedule {
    pub(super) fn new(ranks: usize) -> Self {
        Self {
            entries: vec![NO_ENTRY; ranks],
            fifo: Fifo::default(),
            tree: Tournament::new(ranks),
            stale: None,
            hot: NO_ENTRY,
            now: Time::ZERO,
        }
    }

    /// The first timestamp treated as never.
    pub(super) const fn horizon(&self) -> Time {
        self.tree.horizon()
    }

    /// The timestamp given to [`Schedule::set`], until it is popped.
    pub(super) fn time(&self, rank: usize) -> Time {
        self.tree.time_of(self.entries[rank])
    }

    /// Sets the timestamp of a rank; [`Time::NEVER`] removes it.
    #[inline(always)]
    pub(super) fn set(&mut self, rank: usize, at: Time) {
        let entry = self.tree.entry(rank, at);
        let old = std::mem::replace(&mut self.entries[rank], entry);
        if old == entry {
            return;
        }
        if !(old == NO_ENTRY && at.since(self.now) < FIFO_REACH && self.fifo.try_push(entry)) {
            self.set_in_tree(rank, old, entry);
        }
    }

    fn set_in_tree(&mut self, rank: usize, old: u64, entry: u64) {
        if old != NO_ENTRY {
            self.fifo.remove(old);
        }
        if self.stale == Some(rank) {
            self.stale = None;
        }
        self.tree.set_entry(rank, entry);
    }

    /// Replaces [`Schedule::set`] for one rank.
    #[inline(always)]
    pub(super) fn set_hot(&mut self, rank: usize, at: Time) {
        self.hot = self.tree.entry(rank, at);
    }

    /// The earliest timestamp, or [`Time::NEVER`].
    #[inline]
    pub(super) fn next_at(&mut self) -> Time {
        let first = self.first();
        self.tree.time_of(first)
    }

    /// Removes the earliest timestamp if it is due by `limit`, and returns it with its rank.
    #[inline(always)]
    pub(super) fn pop_by(&mut self, limit: Time) -> Option<(Time, usize)> {
        let first = self.first();
        let (at, rank) = (self.tree.time_of(first), self.tree.leaf_of(first));
        if first == NO_ENTRY || at > limit {
            return None;
        }
        if first == self.hot {
            self.hot = NO_ENTRY;
        } else if first == self.tree.winning_entry() {
            self.stale = Some(rank);
        } else {
            self.fifo.pop();
        }
        self.entries[rank] = NO_ENTRY;
        self.now = at;
        Some((at, rank))
    }

    #[inline(always)]
    fn first(&mut self) -> u64 {
        if let Some(rank) = self.stale.take() {
            self.tree.set_entry(rank, NO_ENTRY);
        }
        self.fifo
            .first()
            .min(self.hot)
            .min(self.tree.winning_entry())
    }
}

/// Entries in ascending order. Reading its ends is cheaper than in a ring buffer.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Fifo {
    entries: Vec<u64>,
    /// The number of leading entries that have left.
    popped: usize,
}

impl Fifo {
    /// Popped entries are discarded in multiples of this.
    const COMPACTION: usize = 256;

    #[inline(always)]
    fn first(&self) -> u64 {
        self.entries.get(self.popped).copied().unwrap_or(NO_ENTRY)
    }

    /// Appends an entry if that keeps the order, and returns whether it did.
    #[inline(always)]
    fn try_push(&mut self, entry: u64) -> bool {
        let is_last = self.entries.last().is_none_or(|last| *last <= entry);
        if is_last {
            self.entries.push(entry);
        }
        is_last
    }

    #[inline(always)]
    fn pop(&mut self) {
        self.popped += 1;
        if self.popped.is_multiple_of(Self::COMPACTION) {
            self.compact();
        }
    }

    #[cold]
    fn compact(&mut self) {
        if 2 * self.popped >= self.entries.len() {
            self.entries.drain(..std::mem::take(&mut self.popped));
        }
    }

    fn remove(&mut self, entry: u64) {
        if let Ok(index) = self.entries[self.popped..].binary_search(&entry) {
            self.entries.remove(self.popped + index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seed::Seed;
    use rand::RngExt;

    #[test]
    fn agrees_with_a_linear_search() {
        let mut random = Seed(5).generator("schedule", 0);
        let mut schedule = Schedule::new(13);
        let mut times = [Time::NEVER; 13];
        let (mut now, mut rank, mut longest_fifo) = (Time::ZERO, 0, 0);
        for _ in 0..20_000 {
            // Otherwise reuse the rank that was just set or popped.
            if random.random() {
                rank = random.random_range(0..times.len());
            }
            let delays = [Time::ZERO, Time::from_nanos(600), FIFO_REACH, Time::NEVER];
            let at = now + delays[random.random_range(0..delays.len())];
            if random.random_ratio(2, 3) {
                times[rank] = at;
                match rank {
                    6 => schedule.set_hot(rank, at),
                    _ => schedule.set(rank, at),
                }
                longest_fifo = longest_fifo.max(schedule.fifo.entries.len() - schedule.fifo.popped);
                continue;
            }
            let first = times.into_iter().zip(0..).min().unwrap();
            assert_eq!(schedule.next_at(), first.0);
            let is_due = first.0 <= at && first.0 != Time::NEVER;
            assert_eq!(schedule.pop_by(at), is_due.then_some(first));
            if is_due {
                (now, rank) = first;
                times[rank] = Time::NEVER;
            }
        }
        assert!(longest_fifo > 2);
        assert!(schedule.fifo.popped < Fifo::COMPACTION);
    }
}
