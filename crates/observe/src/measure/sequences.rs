//! A set of received batch sequences, stored as the highest one and the holes below it.
//!
//! Memory is proportional to the number of holes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// How an inserted sequence relates to earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InsertOutcome {
    /// The highest so far.
    First,
    /// Out of order.
    Late,
    /// A duplicate.
    Again,
}

/// A set of received sequences, which start at 1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequences {
    highest: u64,
    /// The missing inclusive ranges below `highest`.
    holes: BTreeMap<u64, u64>,
}

impl Sequences {
    /// The highest sequence, or 0 if empty.
    pub const fn highest(&self) -> u64 {
        self.highest
    }

    /// The lowest sequence, or `u64::MAX` if empty.
    pub fn lowest(&self) -> u64 {
        match self.holes.first_key_value() {
            _ if self.highest == 0 => u64::MAX,
            Some((1, last)) => last + 1,
            Some(_) | None => 1,
        }
    }

    /// Inserts a sequence.
    #[inline]
    pub fn take(&mut self, sequence: u64) -> InsertOutcome {
        if self.highest.checked_add(1) == Some(sequence) {
            self.highest = sequence;
            return InsertOutcome::First;
        }
        self.take_out_of_order(sequence)
    }

    #[cold]
    fn take_out_of_order(&mut self, sequence: u64) -> InsertOutcome {
        if sequence > self.highest {
            self.holes.insert(self.highest + 1, sequence - 1);
            self.highest = sequence;
            return InsertOutcome::First;
        }
        let hole = self.holes.range(..=sequence).next_back();
        let Some((first, last)) = hole
            .map(|(first, last)| (*first, *last))
            .filter(|(_, last)| *last >= sequence)
        else {
            return InsertOutcome::Again;
        };
        self.holes.remove(&first);
        if first < sequence {
            self.holes.insert(first, sequence - 1);
        }
        if sequence < last {
            self.holes.insert(sequence + 1, last);
        }
        InsertOutcome::Late
    }

    /// Whether all of `1..=last` are present.
    #[inline]
    pub fn is_whole(&self, last: u64) -> bool {
        self.highest >= last && self.holes.is_empty()
    }

    /// How many of `first..=last` are present.
    pub fn count(&self, first: u64, last: u64) -> u64 {
        let holes = self.missing(last).filter(|(_, end)| *end >= first);
        let missing: u64 = holes.map(|(start, end)| end - start.max(first) + 1).sum();
        last.saturating_add(1).saturating_sub(first) - missing
    }

    /// Stops tracking the holes up to `up_to`.
    pub fn pass(&mut self, up_to: u64) {
        while let Some(hole) = self.holes.first_entry().filter(|hole| *hole.key() <= up_to) {
            let last = hole.remove();
            if last > up_to {
                self.holes.insert(up_to + 1, last);
                return;
            }
        }
    }

    /// The missing inclusive ranges within `1..=up_to`.
    pub fn missing(&self, up_to: u64) -> impl Iterator<Item = (u64, u64)> {
        let tail = (self.highest < up_to).then_some((self.highest + 1, up_to));
        self.holes
            .iter()
            .take_while(move |(first, _)| **first <= up_to)
            .map(move |(first, last)| (*first, (*last).min(up_to)))
            .chain(tail)
    }

    /// The first sequence present in these half-open ranges.
    pub fn first_within(&self, mut ranges: impl Iterator<Item = (u64, u64)>) -> Option<u64> {
        ranges.find_map(|(first, beyond)| {
            let mut next = first;
            while next < beyond {
                let mut holes = self.missing(beyond - 1);
                match holes.find(|(_, last)| *last >= next) {
                    Some((start, last)) if start <= next => next = last + 1,
                    Some(_) | None => return Some(next),
                }
            }
            None
        })
    }
}
