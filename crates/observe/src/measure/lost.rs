//! Messages that were published and are not stored: the ranges of them that a result lists, and what their
//! publishers were told.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Most ranges that a result lists.
const LISTED: usize = 1_000;

/// What was published and is not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LostRanges {
    /// The first 1,000 ranges.
    pub ranges: Vec<LostRange>,
    /// How many more there were.
    pub more: u64,
}

/// Neighbours of one batch that are lost, with the same said of all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LostRange {
    /// Whose they are, from 0.
    pub publisher: u32,
    /// Of which batch of the run, from 0.
    pub batch: u32,
    /// Batch sequence of the first.
    pub first: u64,
    /// Batch sequence of the last.
    pub last: u64,
    /// What their publisher was told of them.
    pub told: LossReport,
}

/// What a publisher was told of lost messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LossReport {
    /// That they are missing or refused: by a gap or an error.
    Missing,
    /// Nothing: no ack covers them.
    Nothing,
    /// An ack covers them, and no gap or error reported them.
    Acknowledged,
    /// An ack covers them, and whether they were reported, or are duplicates of stored messages, is not known.
    Unclear,
}

impl LossReport {
    /// For people.
    pub const fn in_words(self) -> &'static str {
        match self {
            Self::Missing => "missing or refused",
            Self::Nothing => "nothing",
            Self::Acknowledged => "acknowledged",
            Self::Unclear => "acknowledged, perhaps reported",
        }
    }
}

impl LostRange {
    /// How many messages these are.
    pub const fn messages(&self) -> u64 {
        self.last.saturating_sub(self.first).saturating_add(1)
    }

    /// Whether `next` goes on where this ends, with the same said of it.
    fn goes_on_with(&self, next: &Self) -> bool {
        let end = Self {
            first: next.first,
            last: next.last,
            ..*self
        };
        end == *next && self.last.saturating_add(1) == next.first
    }
}

impl LostRanges {
    /// Adds a range; one that goes on where the newest ends is part of it.
    pub fn add(&mut self, range: LostRange) {
        if let Some(newest) = self.ranges.last_mut()
            && self.more == 0
            && newest.goes_on_with(&range)
        {
            newest.last = range.last;
        } else if self.ranges.len() < LISTED {
            self.ranges.push(range);
        } else {
            self.more += 1;
        }
    }

    /// Lists none of them any more.
    #[must_use]
    pub fn only_counted(self) -> Self {
        Self {
            more: self.more + self.ranges.len() as u64,
            ranges: Vec::new(),
        }
    }
}

/// Sequences as ranges, the first and last of each, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ranges(Vec<(u64, u64)>);

impl FromIterator<(u64, u64)> for Ranges {
    /// Takes them in any order, and overlapping; one that ends before it begins holds nothing.
    fn from_iter<T: IntoIterator<Item = (u64, u64)>>(ranges: T) -> Self {
        let ranges = ranges.into_iter().filter(|(first, last)| first <= last);
        let mut ranges: Vec<_> = ranges.collect();
        ranges.sort_unstable();
        let mut merged: Vec<(u64, u64)> = Vec::with_capacity(ranges.len());
        for (first, last) in ranges {
            match merged.last_mut() {
                Some(before) if first <= before.1.saturating_add(1) => {
                    before.1 = before.1.max(last);
                }
                _ => merged.push((first, last)),
            }
        }
        Self(merged)
    }
}

impl Ranges {
    /// Whether `sequence` is in one of them, and up to which sequence that stays so.
    fn at(&self, sequence: u64) -> (bool, u64) {
        let next = self.0.partition_point(|(_, last)| *last < sequence);
        match self.0.get(next) {
            Some((first, last)) if *first <= sequence => (true, *last),
            Some((first, _)) => (false, first - 1),
            None => (false, u64::MAX),
        }
    }
}

/// What a publisher was told of the messages of one batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportedLosses {
    /// By gaps and errors: missing or refused.
    pub reported: Ranges,
    /// Covered by no ack.
    pub unacknowledged: Ranges,
    /// Perhaps reported, or duplicates of stored messages.
    pub unclear: Ranges,
}

impl ReportedLosses {
    /// The messages `first..=last` in pieces of which the same was told: the first and last of each.
    pub fn pieces(&self, first: u64, last: u64) -> impl Iterator<Item = (u64, u64, LossReport)> {
        let mut next = Some(first);
        std::iter::from_fn(move || {
            let start = next.filter(|start| *start <= last)?;
            let (told, until) = self.of(start);
            let until = until.min(last);
            next = until.checked_add(1);
            Some((start, until, told))
        })
    }

    /// What was told of a message, and up to which one that stays so.
    fn of(&self, sequence: u64) -> (LossReport, u64) {
        let mut until = u64::MAX;
        for (ranges, told) in [
            (&self.reported, LossReport::Missing),
            (&self.unacknowledged, LossReport::Nothing),
            (&self.unclear, LossReport::Unclear),
        ] {
            let (is_within, end) = ranges.at(sequence);
            until = until.min(end);
            if is_within {
                return (told, until);
            }
        }
        (LossReport::Acknowledged, until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(first: u64, last: u64, told: LossReport) -> LostRange {
        LostRange {
            publisher: 1,
            batch: 2,
            first,
            last,
            told,
        }
    }

    #[test]
    fn neighbours_are_one_range_if_the_same_was_told_of_them() {
        let mut all = LostRanges::default();
        for range in [
            lost(1, 2, LossReport::Missing),
            lost(3, 3, LossReport::Missing),
            lost(4, 9, LossReport::Nothing),
            lost(11, 12, LossReport::Nothing),
            LostRange {
                batch: 3,
                ..lost(13, 13, LossReport::Nothing)
            },
        ] {
            all.add(range);
        }
        let sizes: Vec<_> = all.ranges.iter().map(LostRange::messages).collect();
        assert_eq!((sizes, all.more), (vec![3, 6, 2, 1], 0));
    }

    #[test]
    fn a_thousand_ranges_are_listed_and_the_others_counted() {
        let mut all = LostRanges::default();
        for sequence in 1..=1_200 {
            all.add(lost(2 * sequence, 2 * sequence, LossReport::Nothing));
        }
        // Behind what is not listed it is no neighbour.
        all.add(lost(2_001, 2_001, LossReport::Nothing));
        assert_eq!((all.ranges.len(), all.more), (1_000, 201));
        assert_eq!(all.only_counted().more, 1_201);
    }

    #[test]
    fn pieces_say_of_each_message_what_was_told() {
        let heard = ReportedLosses {
            reported: [(5, 6), (2, 3), (3, 4), (9, 8), (20, u64::MAX)]
                .into_iter()
                .collect(),
            unacknowledged: std::iter::once((12, u64::MAX)).collect(),
            unclear: [(4, 7), (10, 13)].into_iter().collect(),
        };
        let pieces: Vec<_> = heard.pieces(1, 25).collect();
        let expected = [
            (1, 1, LossReport::Acknowledged),
            (2, 6, LossReport::Missing),
            (7, 7, LossReport::Unclear),
            (8, 9, LossReport::Acknowledged),
            (10, 11, LossReport::Unclear),
            (12, 19, LossReport::Nothing),
            (20, 25, LossReport::Missing),
        ];
        assert_eq!(pieces, expected);
        assert_eq!(heard.pieces(3, 2).count(), 0);
        assert_eq!(heard.pieces(u64::MAX, u64::MAX).count(), 1);
    }
}
