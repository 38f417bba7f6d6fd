//! Converts time series and histograms to lines and bars.

use std::ops::Range;

use tidegate_observe::measure::{LatencyHistogram, Series};

use super::sparse::{Bucket, Cadence};

/// Points of a line, broken where a value is missing.
pub(super) type Points = Vec<(f64, Option<f64>)>;

/// Latency by percentile (in nines), up to the maximum.
pub(super) fn nines_curve(histogram: &LatencyHistogram) -> Points {
    let total = histogram.len();
    if total == 0 {
        return Vec::new();
    }
    let last = (total as f64).log10();
    let steps = 400;
    let mut points = Vec::with_capacity(steps + 2);
    for step in 0..=steps {
        let nines = last * step as f64 / steps as f64;
        let quantile = 1.0 - 10_f64.powf(-nines);
        let value = histogram.value_at_quantile(quantile).min(histogram.max());
        points.push((nines, Some(value as f64)));
    }
    // Extend the maximum to the end of the axis, so that even a single sample gives a line.
    points.push((last.max(1.0), Some(histogram.max() as f64)));
    points
}

/// The start time, end time and buckets of each rate sample. A short last bucket is merged into the previous
/// one, because a rate over a very short interval is mostly noise.
fn rate_spans(series: &Series) -> Vec<(u64, u64, Range<usize>)> {
    let mut spans: Vec<_> = (0..series.len())
        .map(|index| {
            let (from, to) = series.span_of(index);
            (from, to, index..index + 1)
        })
        .collect();
    if let [.., before, last] = &mut spans[..]
        && last.1 - last.0 < series.bucket_ns / 2
    {
        *before = (before.0, last.1, before.2.start..last.2.end);
        spans.pop();
    }
    spans
}

/// Converts per-bucket counts to a rate per second.
pub(super) fn rates(series: &Series, column: &[u64], cadence: Cadence) -> Points {
    // Sum as floats, because counts from a file could overflow an integer.
    let buckets = rate_spans(series).into_iter().map(|(from, to, buckets)| {
        (
            from,
            to,
            column[buckets].iter().map(|count| *count as f64).sum(),
        )
    });
    bucket_rates(&buckets.collect::<Vec<_>>(), cadence)
}

/// Like [`rates`], for buckets with their own bounds.
pub(super) fn bucket_rates(buckets: &[Bucket], cadence: Cadence) -> Points {
    let rates = buckets.iter().zip(cadence.rates(buckets));
    let spans = rates.map(|(&(from, to, _), rate)| (from, to, rate.is_finite().then_some(rate)));
    line(&spans.collect::<Vec<_>>())
}

/// A rate per second, given the count between any two times.
pub(super) fn rates_of(series: &Series, count: impl Fn(u64, u64) -> f64) -> Points {
    let spans = rate_spans(series).into_iter().map(|(from, to, _)| {
        let sum = count(from, to);
        let seconds = (to - from) as f64 / 1e9;
        let rate = (seconds > 0.0).then(|| sum / seconds);
        (from, to, rate)
    });
    line(&spans.collect::<Vec<_>>())
}

/// A moving average with triangular weights. It removes the zigzag that appears when acks arrive in bursts at
/// about the bucket interval.
pub(super) fn moving_average(line: &Points, window: f64) -> Points {
    let averages = line.iter().map(|(at, _)| {
        let (mut sum, mut weights) = (0.0, 0.0);
        for (x, value) in neighbours(line, *at, window) {
            let weight = window / 2.0 - (x - at).abs();
            sum += weight * value;
            weights += weight;
        }
        (*at, (weights > 0.0).then(|| sum / weights))
    });
    averages.collect()
}

/// A moving maximum, which smooths a latency line without lowering its spikes or filling its gaps.
pub(super) fn moving_maximum(line: &Points, window: f64) -> Points {
    let maximum = |at| {
        neighbours(line, at, window)
            .map(|(_, value)| value)
            .reduce(f64::max)
    };
    line.iter()
        .map(|(at, value)| (*at, value.and_then(|_| maximum(*at))))
        .collect()
}

/// The points within a window centred on `at`.
fn neighbours(line: &Points, at: f64, window: f64) -> impl Iterator<Item = (f64, f64)> {
    let first = line.partition_point(|(x, _)| *x < at - window / 2.0);
    line[first..]
        .iter()
        .take_while(move |(x, _)| *x <= at + window / 2.0)
        .filter_map(|(x, value)| Some((*x, (*value)?)))
}

/// A line through per-bucket gauge values.
pub(super) fn levels<T, V: Copy>(
    series: &Series,
    column: &[T],
    value: impl Fn(&T) -> Option<V>,
) -> Vec<(f64, Option<V>)> {
    let spans = column.iter().enumerate().map(|(index, entry)| {
        let (from, to) = series.span_of(index);
        (from, to, value(entry))
    });
    line(&spans.collect::<Vec<_>>())
}

/// A line through the middle of each span, from the start of the first to the end of the last.
fn line<V: Copy>(spans: &[(u64, u64, Option<V>)]) -> Vec<(f64, Option<V>)> {
    let mut points = Vec::with_capacity(spans.len() + 2);
    if let Some((from, _, value)) = spans.first() {
        points.push((*from as f64, *value));
    }
    for (from, to, value) in spans {
        points.push(((*from as f64 + *to as f64) / 2.0, *value));
    }
    if let Some((_, to, value)) = spans.last() {
        points.push((*to as f64, *value));
    }
    points
}

/// One bar for each non-zero bucket.
pub(super) fn bars(series: &Series, column: &[f64]) -> Vec<(f64, f64, f64)> {
    let bars = column
        .iter()
        .enumerate()
        .filter(|(_, height)| **height > 0.0);
    bars.map(|(index, height)| {
        let (from, to) = series.span_of(index);
        (from as f64, to as f64, *height)
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_observe::measure::latency_histogram;

    #[test]
    fn a_short_last_bucket_makes_no_spike() {
        let series = Series {
            bucket_ns: 1_000_000_000,
            end_ns: 2_000_000_001,
            published: vec![10_000, 10_000, 5_000],
            ..Series::default()
        };
        let cadence = Cadence::of_messages(&crate::RunResult::new(crate::empty_record()));
        let rates: Vec<_> = rates(&series, &series.published, cadence)
            .into_iter()
            .map(|(_, rate)| rate.unwrap().round())
            .collect();
        assert_eq!(rates, [10e3, 10e3, 15e3, 15e3]);
    }

    #[test]
    fn smoothing_removes_a_zigzag_and_keeps_the_mean_or_the_peak() {
        let zigzag: Points = (0..20)
            .map(|x| (f64::from(x), Some(f64::from(x % 2) * 200.0)))
            .collect();
        assert!(
            moving_average(&zigzag, 8.0)[4..16]
                .iter()
                .all(|point| point.1 == Some(100.0))
        );
        assert!(
            moving_maximum(&zigzag, 2.0)
                .iter()
                .all(|point| point.1 == Some(200.0))
        );
    }

    #[test]
    fn the_curve_ends_with_the_slowest_message() {
        let mut histogram = latency_histogram();
        for value in 1..=1_000 {
            histogram.record(value * 1_000).unwrap();
        }
        let curve = nines_curve(&histogram);
        let (nines, slowest) = *curve.last().unwrap();
        assert!((nines - 3.0).abs() < 1e-9);
        assert_eq!(slowest, Some(histogram.max() as f64));
        let rising = curve.windows(2).all(|pair| pair[0].1 <= pair[1].1);
        assert!(rising);
        assert!(nines_curve(&latency_histogram()).is_empty());
    }
}
