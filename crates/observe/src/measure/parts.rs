//! Measurements partitioned by send time, so that the window can be chosen after the run.
//!
//! With a fixed warm-up there is one part, the window. With an automatic warm-up there is one part
//! per slice of five series buckets. Slices double in width with the buckets, so there are at most
//! [`SLICES`].

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::distribution::{Shape, deserialize_growing, encode};
use super::series::{BUCKETS, FIRST_WIDTH_NS};
use super::{LatencyHistogram, latency_histogram};

/// Series buckets per slice.
pub(super) const BUCKETS_OF_SLICE: usize = 5;
/// The maximum number of slices. It is even, so that they merge in pairs.
const SLICES: u64 = (BUCKETS / BUCKETS_OF_SLICE) as u64;
/// The highest trackable duration, 1 h.
const LONGEST_NS: u64 = 3_600_000_000_000;

/// Maps timestamps to parts.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct PartLocator {
    /// Start of the first part.
    from: u64,
    /// Width of a part; unbounded if there is only one.
    width: u64,
    /// End of the last possible part.
    end: u64,
}

impl PartLocator {
    /// A single part that starts after a fixed warm-up.
    pub(super) const fn after(warm_up: u64) -> Self {
        Self {
            from: warm_up,
            width: u64::MAX,
            end: u64::MAX,
        }
    }

    /// A part for each slice of the run.
    pub(super) const fn slices() -> Self {
        let width = BUCKETS_OF_SLICE as u64 * FIRST_WIDTH_NS;
        Self {
            from: 0,
            width,
            end: SLICES * width,
        }
    }

    /// The part that contains `at`; `None` during a fixed warm-up.
    #[inline]
    pub(super) fn of(&self, at: u64) -> Option<usize> {
        let since = at.checked_sub(self.from)?;
        // Avoid a division per message when there is only one part.
        Some(if self.width == u64::MAX {
            0
        } else {
            (since / self.width) as usize
        })
    }

    /// Like [`PartLocator::of`], but also returns how much later a timestamp can be with the same result.
    #[inline]
    pub(super) fn locate(&self, at: u64) -> (Option<usize>, u64) {
        let part_index = self.of(at);
        let end = self.start(part_index.map_or(0, |part_index| part_index + 1));
        (part_index, (end - at).saturating_sub(1))
    }

    /// Whether `now` is beyond the last slice, so that slices must be merged.
    #[inline]
    pub(super) const fn needs_folding(&self, now: u64) -> bool {
        now >= self.end
    }

    /// The last timestamp that needs no folding.
    pub(super) const fn last(&self) -> u64 {
        self.end.saturating_sub(1)
    }

    /// Merges adjacent pairs of slices.
    pub(super) const fn fold(&mut self) {
        self.width = self.width.saturating_mul(2);
        self.end = self.end.saturating_mul(2);
    }

    /// The width of a slice; `None` with a fixed warm-up.
    pub(super) const fn slice_width(&self) -> Option<u64> {
        if self.width == u64::MAX {
            None
        } else {
            Some(self.width)
        }
    }

    /// When part `part_index` begins.
    pub(super) const fn start(&self, part_index: usize) -> u64 {
        self.from
            .saturating_add(self.width.saturating_mul(part_index as u64))
    }

    /// The parts that begin after `from` and not after `until`.
    pub(super) fn starting_within(&self, from: u64, until: u64) -> Range<usize> {
        let first = self.of(from).map_or(0, |part_index| part_index + 1);
        let end = self.of(until).map_or(0, |part_index| part_index + 1);
        first..end.max(first)
    }
}

/// A measurement of one part.
pub(super) trait Part: Default {
    /// Merges the following part into this one.
    fn absorb(&mut self, next: Self);

    /// Merges another shard's measurement of the same part.
    fn merge(&mut self, other: Self) {
        self.absorb(other);
    }
}

/// One measurement per part.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Parts<T>(Vec<T>);

impl<T: Part> Parts<T> {
    /// The measurement of part `part_index`.
    #[inline]
    pub(super) fn at(&mut self, part_index: usize) -> &mut T {
        if part_index >= self.0.len() {
            self.grow(part_index);
        }
        &mut self.0[part_index]
    }

    /// The first part, which is the only one after a fixed warm-up.
    pub(super) fn first(&self) -> Option<&T> {
        self.0.first()
    }

    #[cold]
    fn grow(&mut self, part_index: usize) {
        self.0.resize_with(part_index + 1, T::default);
    }

    /// Merges adjacent pairs of parts.
    pub(super) fn fold(&mut self) {
        let mut old = std::mem::take(&mut self.0).into_iter();
        while let Some(mut first) = old.next() {
            if let Some(second) = old.next() {
                first.absorb(second);
            }
            self.0.push(first);
        }
    }

    /// Merges another shard's parts, which must have the same width.
    pub(super) fn merge(&mut self, other: Self) {
        for (part_index, part) in other.0.into_iter().enumerate() {
            self.at(part_index).merge(part);
        }
    }

    /// Merges part `part_index` with all later ones.
    pub(super) fn from(&mut self, part_index: usize) -> T {
        let mut whole = T::default();
        let mut parts = std::mem::take(&mut self.0).into_iter().skip(part_index);
        if let Some(first) = parts.next() {
            whole = first;
        }
        parts.for_each(|part| whole.absorb(part));
        whole
    }
}

/// A lazily allocated, auto-resizing histogram with the same buckets as [`latency_histogram`].
#[derive(Clone, Debug, Default)]
pub(super) struct LazyHistogram(Option<Box<LatencyHistogram>>);

impl LazyHistogram {
    /// Records a duration the given number of times, saturating at one hour.
    #[inline(always)]
    pub(super) fn record(&mut self, ns: u64, times: u64) {
        let histogram = self.0.get_or_insert_with(|| Box::new(growing()));
        histogram
            .record_n(ns.min(LONGEST_NS), times)
            .expect("it grows on demand within a range that fits into memory");
    }

    /// Whether there are no samples.
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The number of samples in the buckets above that of `ns`.
    pub(super) fn count_above(&self, ns: u64) -> u64 {
        self.0.as_ref().map_or(0, |histogram| {
            let limit = histogram.highest_equivalent(ns.min(histogram.max()));
            histogram.len() - histogram.count_between(0, limit)
        })
    }

    /// The histogram with its full range.
    pub(super) fn histogram(&self) -> LatencyHistogram {
        let mut whole = latency_histogram();
        if let Some(spans) = &self.0 {
            whole
                .add(spans.as_ref())
                .expect("nothing above its range was recorded");
        }
        whole
    }
}

impl Serialize for LazyHistogram {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.as_deref().map(encode).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for LazyHistogram {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let shape = Shape {
            digits: 3,
            lowest: 1,
            highest: 0..=2 * LONGEST_NS,
        };
        Ok(Self(
            deserialize_growing(deserializer, &shape)?.map(Box::new),
        ))
    }
}

#[cold]
fn growing() -> LatencyHistogram {
    LatencyHistogram::new(3).expect("three digits are allowed")
}

impl Part for LazyHistogram {
    fn absorb(&mut self, next: Self) {
        match (&mut self.0, next.0) {
            (Some(ours), Some(theirs)) => ours
                .add(*theirs)
                .expect("both grow on demand within a range that fits into memory"),
            (ours @ None, theirs) => *ours = theirs,
            (Some(_), None) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Part for u64 {
        fn absorb(&mut self, next: Self) {
            *self += next;
        }
    }

    #[test]
    fn fixed_warm_up_has_one_part() {
        let locator = PartLocator::after(100);
        assert_eq!(locator.of(99), None);
        assert_eq!((locator.of(100), locator.of(u64::MAX)), (Some(0), Some(0)));
        assert!(locator.starting_within(0, 99).is_empty());
        assert_eq!(locator.starting_within(0, 100), 0..1);
        assert!(locator.starting_within(100, 200).is_empty());
    }

    #[test]
    fn slice_folding_is_lossless() {
        let mut locator = PartLocator::slices();
        let mut parts = Parts::default();
        let mut sent = 0;
        for at in (0..4_000_000_000).step_by(70_000) {
            while locator.needs_folding(at) {
                locator.fold();
                parts.fold();
            }
            *parts.at(locator.of(at).unwrap()) += 1;
            sent += 1;
        }
        assert!((SLICES / 2..=SLICES).contains(&(parts.0.len() as u64)));
        for part_index in 0..parts.0.len() - 1 {
            let sent_before = |at: u64| at.div_ceil(70_000);
            let (from, until) = (locator.start(part_index), locator.start(part_index + 1));
            assert_eq!(parts.0[part_index], sent_before(until) - sent_before(from));
        }
        let later: u64 = parts.0[3..].iter().sum();
        assert_eq!(parts.0.iter().sum::<u64>(), sent);
        assert_eq!(parts.from(3), later);
    }

    #[test]
    fn counts_slice_boundaries_within_interval() {
        let locator = PartLocator::slices();
        let width = locator.slice_width().unwrap();
        assert!(locator.starting_within(0, width - 1).is_empty());
        assert_eq!(locator.starting_within(0, width), 1..2);
        assert_eq!(locator.starting_within(width, 3 * width + 5), 2..4);
    }

    #[test]
    fn incremental_intervals_match_full_histogram() {
        let (mut one, mut other) = (LazyHistogram::default(), LazyHistogram::default());
        let mut whole = latency_histogram();
        for ns in (0..64).map(|bit| 3_u64 << (bit % 60)) {
            let part = if ns % 5 == 0 { &mut one } else { &mut other };
            part.record(ns, 2);
            whole.saturating_record_n(ns, 2);
        }
        one.absorb(other);
        assert_eq!(one.histogram(), whole);
        assert!(LazyHistogram::default().histogram().is_empty());
    }
}
