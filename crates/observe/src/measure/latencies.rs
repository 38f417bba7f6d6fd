//! Per-bucket latency histograms, allocated on first use and recycled when buckets merge.

use std::borrow::Cow;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use super::LatencySeries;
use super::distribution::{Shape, decode, deserialize_growing, encode};

/// The resolution of a bucket's histogram.
const FINEST_NS: u64 = 128;
/// The highest trackable latency, 1 h. Longer ones saturate.
const LONGEST_NS: u64 = 3_600_000_000_000;
/// Significant digits.
const DIGITS: u8 = 2;
const AUTO_RESIZES: &str = "the histogram grows on demand within a range that fits into memory";

/// An auto-resizing histogram with two significant digits.
type BucketHistogram = Histogram<u32>;

/// The header values of an encoded bucket histogram.
pub(super) fn bucket_shape() -> Shape {
    Shape {
        digits: DIGITS.into(),
        lowest: FINEST_NS,
        highest: 0..=u64::MAX,
    }
}

/// A pool of unused histograms.
#[derive(Clone, Default)]
pub(super) struct HistogramPool(Vec<BucketHistogram>);

/// Latencies of one bucket.
#[derive(Clone, Default)]
pub(super) struct Latencies {
    open: Option<BucketHistogram>,
    /// In place of `open`, its encoding, which takes about a tenth of the memory.
    packed: Option<Box<str>>,
}

impl Latencies {
    /// Records a latency the given number of times. They must not be packed.
    #[inline(always)]
    pub(super) fn record(&mut self, latency_ns: u64, times: u32, spare: &mut HistogramPool) {
        debug_assert!(self.packed.is_none(), "only finished buckets are packed");
        let histogram = self
            .open
            .get_or_insert_with(|| spare.0.pop().unwrap_or_else(empty));
        histogram
            .record_n(latency_ns.min(LONGEST_NS), times)
            .expect(AUTO_RESIZES);
    }

    /// Saves memory once nothing more will be recorded.
    pub(super) fn pack(&mut self) {
        if let Some(histogram) = self.open.take() {
            self.packed = Some(encode(&histogram).into());
        }
    }

    /// Merges the following bucket's latencies into these, and unpacks them.
    pub(super) fn absorb(&mut self, next: Self, spare: &mut HistogramPool) {
        let ours = std::mem::take(self).into_histogram();
        *self = Self::from(match (ours, next.into_histogram()) {
            (Some(mut ours), Some(mut theirs)) => {
                ours.add(&theirs).expect(AUTO_RESIZES);
                theirs.reset();
                spare.0.push(theirs);
                Some(ours)
            }
            (ours, theirs) => ours.or(theirs),
        });
    }

    /// The union of these latencies and `others`.
    pub(super) fn union(&self, others: &Self) -> Self {
        let mut sum = self.clone();
        sum.absorb(others.clone(), &mut HistogramPool::default());
        sum
    }

    /// The number of samples.
    pub(super) fn len(&self) -> u64 {
        self.histogram().as_deref().map_or(0, Histogram::len)
    }

    fn histogram(&self) -> Option<Cow<'_, BucketHistogram>> {
        let open = self.open.as_ref().map(Cow::Borrowed);
        open.or_else(|| self.packed.as_deref().map(unpack).map(Cow::Owned))
    }

    fn into_histogram(self) -> Option<BucketHistogram> {
        self.open.or_else(|| self.packed.as_deref().map(unpack))
    }

    /// Appends this bucket to each of `series`.
    pub(super) fn write<const N: usize>(&self, series: [&mut LatencySeries; N]) {
        let histogram = self.histogram();
        let at = |quantile: f64| Some(histogram.as_ref()?.value_at_quantile(quantile));
        let [p50, p90, p99] = [0.5, 0.9, 0.99].map(at);
        let max = histogram.as_deref().map(Histogram::max);
        let encoded = histogram.as_deref().map(encode);
        for columns in series {
            columns.p50.push(p50);
            columns.p90.push(p90);
            columns.p99.push(p99);
            columns.max.push(max);
            columns.hdr_histogram_v2.push(encoded.clone());
        }
    }
}

impl From<Option<BucketHistogram>> for Latencies {
    fn from(open: Option<BucketHistogram>) -> Self {
        Self { open, packed: None }
    }
}

impl Serialize for Latencies {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.histogram()
            .as_deref()
            .map(encode)
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Latencies {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let shape = bucket_shape();
        Ok(Self::from(deserialize_growing(deserializer, &shape)?))
    }
}

fn unpack(text: &str) -> BucketHistogram {
    let mut histogram = decode(text, &bucket_shape()).expect("it was encoded from a bucket");
    histogram.auto(true);
    histogram
}

#[cold]
fn empty() -> BucketHistogram {
    let mut histogram = Histogram::new_with_bounds(FINEST_NS, 8 * FINEST_NS, DIGITS)
        .expect("the bounds are constants, and valid");
    histogram.auto(true);
    histogram
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packing_loses_nothing() {
        let columns = |is_packed: bool| {
            let spare = &mut HistogramPool::default();
            let [mut one, mut other, mut none] = [(); 3].map(|()| Latencies::default());
            (1..500).for_each(|step| one.record(step * step * 100, 3, spare));
            other.record(u64::MAX, u32::MAX, spare);
            if is_packed {
                [&mut one, &mut other, &mut none]
                    .into_iter()
                    .for_each(Latencies::pack);
            }
            let mut columns = LatencySeries::default();
            for latencies in [&one, &one.union(&other), &none.union(&one), &none] {
                latencies.write([&mut columns]);
            }
            columns
        };
        assert_eq!(columns(true), columns(false));
    }

    #[test]
    fn reused_histogram_is_cleared() {
        let mut spare = HistogramPool::default();
        let [mut one, mut other, mut third] = [(); 3].map(|()| Latencies::default());
        one.record(1_000, 2, &mut spare);
        other.record(u64::MAX, 3, &mut spare);
        one.absorb(other, &mut spare);
        assert_eq!((one.len(), spare.0.len()), (5, 1));
        third.record(2_000, 1, &mut spare);
        assert_eq!((third.len(), spare.0.len()), (1, 0));
        let both = third.union(&one);
        assert_eq!((both.len(), third.len()), (6, 1));
        let mut columns = LatencySeries::default();
        for latencies in [&Latencies::default(), &third, &both] {
            latencies.write([&mut columns]);
        }
        assert!(columns.max[0].is_none() && columns.max[1].unwrap() < 2_100);
        assert!(columns.max[2].unwrap() >= LONGEST_NS);
        assert_eq!(columns.histogram(2).unwrap().unwrap().len(), 6);
    }
}
