//! Ranges of messages that were published but not stored, and what was reported to their
//! publishers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum number of ranges in a result.
const LISTED: usize = 1_000;

/// Messages that were published but not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LostRanges {
    /// The first 1,000 ranges.
    pub ranges: Vec<LostRange>,
    /// The number omitted from the list.
    pub more: u64,
}

/// Consecutive lost messages of one batch that were reported in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LostRange {
    /// The publisher's zero-based index.
    pub publisher: u32,
    /// The batch's zero-based index within the run.
    pub batch: u32,
    /// The first batch sequence.
    pub first: u64,
    /// The last batch sequence.
    pub last: u64,
    /// What was reported to the publisher.
    pub told: LossReport,
}

/// What was reported to a publisher about lost messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LossReport {
    /// A gap or an error reported them missing or rejected.
    Missing,
    /// Nothing: no ack covers them.
    Nothing,
    /// An ack covers them, and no gap or error reported them.
    Acknowledged,
    /// An ack covers them, and whether they were reported, or are duplicates of stored messages, is not known.
    Unclear,
}

impl LossReport {
    /// A human-readable description.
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
    /// The number of messages.
    pub const fn messages(&self) -> u64 {
        self.last.saturating_sub(self.first).saturating_add(1)
    }

    /// Whether `next` directly follows this range and was reported in the same way.
    fn is_continued_by(&self, next: &Self) -> bool {
        let end = Self {
            first: next.first,
            last: next.last,
            ..*self
        };
        end == *next && self.last.saturating_add(1) == next.first
    }
}

impl LostRanges {
    /// Adds a range, merging it into the last one if it continues that.
    pub fn add(&mut self, range: LostRange) {
        if let Some(newest) = self.ranges.last_mut()
            && self.more == 0
            && newest.is_continued_by(&range)
        {
            newest.last = range.last;
        } else if self.ranges.len() < LISTED {
            self.ranges.push(range);
        } else {
            self.more += 1;
        }
    }

    /// Drops the list and keeps only the count.
    #[must_use]
    pub fn only_counted(self) -> Self {
        Self {
            more: self.more + self.ranges.len() as u64,
            ranges: Vec::new(),
        }
    }
}

/// A set of sequences as sorted, inclusive ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ranges(Vec<(u64, u64)>);

impl FromIterator<(u64, u64)> for Ranges {
    /// Accepts unordered and overlapping ranges. An inverted range is empty.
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
    /// Whether `sequence` is in the set.
    pub fn contains(&self, sequence: u64) -> bool {
        self.at(sequence).0
    }

    /// Whether `sequence` is in the set, and the last sequence with the same answer.
    fn at(&self, sequence: u64) -> (bool, u64) {
        let next = self.0.partition_point(|(_, last)| *last < sequence);
        match self.0.get(next) {
            Some((first, last)) if *first <= sequence => (true, *last),
            Some((first, _)) => (false, first - 1),
            None => (false, u64::MAX),
        }
    }
}

/// What was reported to a publisher about the messages of one batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportedLosses {
    /// Reported missing or rejected by gaps and errors.
    pub reported: Ranges,
    /// Not covered by any ack.
    pub unacknowledged: Ranges,
    /// Perhaps reported, or duplicates of stored messages.
    pub unclear: Ranges,
}

impl ReportedLosses {
    /// Splits `first..=last` into inclusive ranges that were reported in the same way.
    pub fn pieces(&self, first: u64, last: u64) -> impl Iterator<Item = (u64, u64, LossReport)> {
        let mut next = Some(first);
        std::iter::from_fn(move || {
            let start = next.filter(|start| *start <= last)?;
            let (report, until) = self.of(start);
            let until = until.min(last);
            next = until.checked_add(1);
            Some((start, until, report))
        })
    }

    /// How a message was reported, and the last sequence reported in the same way.
    fn of(&self, sequence: u64) -> (LossReport, u64) {
        let mut until = u64::MAX;
        for (ranges, report) in [
            (&self.reported, LossReport::Missing),
            (&self.unacknowledged, LossReport::Nothing),
            (&self.unclear, LossReport::Unclear),
        ] {
            let (is_within, end) = ranges.at(sequence);
            until = until.min(end);
            if is_within {
                return (report, until);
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
    fn merges_adjacent_ranges_with_same_report() {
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
    fn lists_at_most_a_thousand_ranges() {
        let mut all = LostRanges::default();
        for sequence in 1..=1_200 {
            all.add(lost(2 * sequence, 2 * sequence, LossReport::Nothing));
        }
        // It follows an unlisted range, so it is not merged.
        all.add(lost(2_001, 2_001, LossReport::Nothing));
        assert_eq!((all.ranges.len(), all.more), (1_000, 201));
        assert_eq!(all.only_counted().more, 1_201);
    }

    #[test]
    fn split_ranges_preserve_reports() {
        let reports = ReportedLosses {
            reported: [(5, 6), (2, 3), (3, 4), (9, 8), (20, u64::MAX)]
                .into_iter()
                .collect(),
            unacknowledged: std::iter::once((12, u64::MAX)).collect(),
            unclear: [(4, 7), (10, 13)].into_iter().collect(),
        };
        let pieces: Vec<_> = reports.pieces(1, 25).collect();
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
        assert_eq!(reports.pieces(3, 2).count(), 0);
        assert_eq!(reports.pieces(u64::MAX, u64::MAX).count(), 1);
    }
}
