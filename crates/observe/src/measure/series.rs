//! Time series in constant memory.
//!
//! There are at most [`BUCKETS`] buckets. When a run outgrows them, adjacent pairs merge and the
//! width doubles, so between half and all of them are in use.

use serde::{Deserialize, Serialize};

use super::api_series::{self, ApiBucket};
use super::latencies::{HistogramPool, Latencies};
use super::parts::BUCKETS_OF_SLICE;
use super::{FlowSeries, Series, rounded};
use tidegate_core::machine::Time;
use tidegate_model::event::Event;

/// The maximum number of buckets.
pub(super) const BUCKETS: usize = 240;
/// Width of a bucket before the first doubling: 100 us.
pub(super) const FIRST_WIDTH_NS: u64 = 100_000;
/// From this width, reached after 49 s, finished buckets are packed. Their histograms would otherwise grow with every
/// outage that they absorb, and each checkpoint would copy them. Shorter runs are spared the encoding.
const PACKED_WIDTH_NS: u64 = FIRST_WIDTH_NS << 12;

/// The measurements of one bucket. An area is a gauge integrated over nanoseconds.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Bucket {
    published: u64,
    acknowledged: u64,
    acknowledged_bytes: u64,
    stored: u64,
    gaps: u64,
    missing: u64,
    errors: u64,
    pings: u64,
    in_flight_max: u64,
    in_flight_area: u128,
    flow_area: u128,
    flowing_area: u128,
    blocked_area: u128,
    /// The lowest and highest granted flow. Without acks, the minimum exceeds the maximum.
    flow_min: u16,
    flow_max: u16,
    /// Latencies of messages sent on schedule, which equal their response times.
    punctual: Latencies,
    /// The other messages; allocated on first use.
    late: Option<Box<Late>>,
    #[serde(skip)]
    api: ApiBucket,
}

/// Messages sent behind schedule.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Late {
    latency: Latencies,
    response: Latencies,
}

impl Bucket {
    fn starting_with(in_flight: u64) -> Self {
        Self {
            in_flight_max: in_flight,
            flow_min: u16::MAX,
            ..Self::default()
        }
    }

    /// Merges the following bucket into this one.
    fn absorb(&mut self, next: Self, spare: &mut HistogramPool) {
        self.published += next.published;
        self.acknowledged += next.acknowledged;
        self.acknowledged_bytes += next.acknowledged_bytes;
        self.stored += next.stored;
        self.gaps += next.gaps;
        self.missing += next.missing;
        self.errors += next.errors;
        self.pings += next.pings;
        self.in_flight_max = self.in_flight_max.max(next.in_flight_max);
        self.in_flight_area += next.in_flight_area;
        self.flow_area += next.flow_area;
        self.flowing_area += next.flowing_area;
        self.blocked_area += next.blocked_area;
        self.flow_min = self.flow_min.min(next.flow_min);
        self.flow_max = self.flow_max.max(next.flow_max);
        self.punctual.absorb(next.punctual, spare);
        match (&mut self.late, next.late) {
            (Some(ours), Some(theirs)) => {
                ours.latency.absorb(theirs.latency, spare);
                ours.response.absorb(theirs.response, spare);
            }
            (ours @ None, theirs) => *ours = theirs,
            (Some(_), None) => {}
        }
        self.api.absorb(next.api, spare);
    }

    fn pack(&mut self) {
        self.punctual.pack();
        if let Some(late) = &mut self.late {
            late.latency.pack();
            late.response.pack();
        }
        self.api.pack();
    }
}

/// Builds the time series during a run.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SeriesRecorder {
    width: u64,
    /// End of the current bucket.
    end: u64,
    done: Vec<Bucket>,
    current: Bucket,
    #[serde(skip)]
    spare: HistogramPool,
    in_flight: u64,
    /// The time up to which `in_flight_area` is integrated.
    in_flight_since: u64,
    levels: Levels,
    /// The time up to which `levels` are integrated.
    levels_since: u64,
}

/// The totals of several consecutive buckets.
pub(super) struct Slice {
    pub(super) published: u64,
    pub(super) acknowledged: u64,
    pub(super) in_flight: u64,
}

/// Gauges that rarely change.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Levels {
    /// The sum of the current flows of open batches.
    pub(super) flow_total: u64,
    /// Open batches whose flow is known.
    pub(super) flowing: u64,
    /// Batches blocked on a full window.
    pub(super) blocked: u64,
}

impl SeriesRecorder {
    pub(super) fn new() -> Self {
        Self {
            width: FIRST_WIDTH_NS,
            end: FIRST_WIDTH_NS,
            done: Vec::with_capacity(BUCKETS),
            current: Bucket::starting_with(0),
            spare: HistogramPool::default(),
            in_flight: 0,
            in_flight_since: 0,
            levels: Levels::default(),
            levels_since: 0,
        }
    }

    #[inline(always)]
    pub(super) fn published(&mut self, now: Time, messages: u64) {
        self.advance_to(now);
        self.count_in_flight(now.as_nanos());
        self.in_flight += messages;
        let current = &mut self.current;
        current.published += messages;
        current.in_flight_max = current.in_flight_max.max(self.in_flight);
    }

    /// Records acknowledged messages and their total size.
    #[inline]
    pub(super) fn acknowledged(&mut self, now: Time, messages: u64, bytes: u64) {
        self.leave_in_flight(now, messages);
        self.current.acknowledged += messages;
        self.current.acknowledged_bytes += bytes;
    }

    /// Records `times` samples of latency and response time in the current bucket; see
    /// [`SeriesRecorder::advance_to`].
    #[inline(always)]
    pub(super) fn latency(&mut self, latency_ns: u64, response_ns: u64, times: u32) {
        let (current, spare) = (&mut self.current, &mut self.spare);
        if latency_ns == response_ns {
            current.punctual.record(latency_ns, times, spare);
        } else {
            let late = current.late.get_or_insert_default();
            late.latency.record(latency_ns, times, spare);
            late.response.record(response_ns, times, spare);
        }
    }

    /// Records that `messages` are no longer in flight, acknowledged or not.
    #[inline]
    pub(super) fn leave_in_flight(&mut self, now: Time, messages: u64) {
        self.advance_to(now);
        self.count_in_flight(now.as_nanos());
        self.in_flight = self.in_flight.saturating_sub(messages);
    }

    pub(super) fn gap(&mut self, now: Time, missing: u64) {
        self.leave_in_flight(now, missing);
        self.current.gaps += 1;
        self.current.missing += missing;
    }

    pub(super) fn error(&mut self, now: Time) {
        self.advance_to(now);
        self.current.errors += 1;
    }

    #[inline]
    pub(super) fn stored(&mut self, now: Time) {
        self.advance_to(now);
        self.current.stored += 1;
    }

    pub(super) fn ping(&mut self, now: Time) {
        self.advance_to(now);
        self.current.pings += 1;
    }

    /// Records a probe request that completed or timed out.
    pub(super) fn api(&mut self, now: Time, event: &Event) {
        self.advance_to(now);
        self.current.api.see(event, &mut self.spare);
    }

    /// Records that an ack changed a batch's flow from `before` to `flow`; 0 means unknown.
    #[inline]
    pub(super) fn granted(&mut self, now: Time, before: &mut u16, flow: u16) {
        if flow > 0 {
            self.advance_to(now);
            self.current.flow_min = self.current.flow_min.min(flow);
            self.current.flow_max = self.current.flow_max.max(flow);
        }
        if *before != flow {
            let before = u64::from(std::mem::replace(before, flow));
            self.change(now, |levels| {
                levels.flow_total = levels.flow_total - before + u64::from(flow);
                levels.flowing = levels.flowing - before.min(1) + u64::from(flow > 0);
            });
        }
    }

    /// Updates the gauges as of `now`.
    pub(super) fn change(&mut self, now: Time, change: impl FnOnce(&mut Levels)) {
        self.advance_to(now);
        self.count_levels(now.as_nanos());
        change(&mut self.levels);
    }

    /// For each completed slice of `width`: messages sent, messages acknowledged, and the mean in
    /// flight in thousandths.
    ///
    /// A slice spans at least [`BUCKETS_OF_SLICE`] buckets. It spans more if an event after the
    /// last bucket has doubled the slices but not the buckets.
    pub(super) fn slices(&self, width: u64) -> Vec<Slice> {
        assert!(
            width.is_multiple_of(self.width * BUCKETS_OF_SLICE as u64),
            "the slices have seen every moment that the series has"
        );
        let buckets_of_slice = (width / self.width) as usize;
        let slices = self.done.chunks_exact(buckets_of_slice).map(|buckets| {
            let sum = |of: fn(&Bucket) -> u64| buckets.iter().map(of).sum();
            let area: u128 = buckets.iter().map(|bucket| bucket.in_flight_area).sum();
            let in_flight = area.saturating_mul(1_000) / u128::from(width);
            Slice {
                published: sum(|bucket| bucket.published),
                acknowledged: sum(|bucket| bucket.acknowledged),
                in_flight: u64::try_from(in_flight).unwrap_or(u64::MAX),
            }
        });
        slices.collect()
    }

    /// Adds a concurrent series that has nothing left in flight.
    pub(super) fn merge(&mut self, mut other: Self) {
        // The bucket layout depends only on the time reached.
        let now = self.end.max(other.end).saturating_sub(1);
        self.advance(now);
        other.advance(now);
        let ours = self.done.iter_mut().chain([&mut self.current]);
        for (ours, theirs) in ours.zip(other.done.into_iter().chain([other.current])) {
            // An upper bound, since the two peaks need not coincide.
            let peak = ours.in_flight_max + theirs.in_flight_max;
            ours.absorb(theirs, &mut HistogramPool::default());
            ours.in_flight_max = peak;
        }
    }

    pub(super) fn finish(mut self, end: Time) -> (Series, FlowSeries) {
        self.advance_to(end);
        let end = end.as_nanos();
        self.count_in_flight(end);
        self.count_levels(end);
        self.done.push(std::mem::take(&mut self.current));
        // Events at or after the end go into the previous bucket, so that no bucket has zero width.
        while let Some(before) = self.done.len().checked_sub(2)
            && (before as u64 + 1) * self.width >= end
            && let Some(last) = self.done.pop()
        {
            self.done[before].absorb(last, &mut self.spare);
        }
        output(self.width, end, &self.done)
    }

    /// Makes the bucket of `now` the current one.
    #[inline]
    pub(super) fn advance_to(&mut self, now: Time) {
        if now.as_nanos() >= self.end {
            self.advance(now.as_nanos());
        }
    }

    #[cold]
    fn advance(&mut self, now: u64) {
        // Doubling would overflow before reaching a timestamp near `u64::MAX`.
        let now = now.min(u64::MAX / 4);
        while now >= self.end {
            self.count_in_flight(self.end);
            self.count_levels(self.end);
            let next = Bucket::starting_with(self.in_flight);
            let finished = std::mem::replace(&mut self.current, next);
            self.push(finished);
            if self.done.len() == BUCKETS {
                self.fold();
            }
            self.end += self.width;
        }
    }

    /// Merges adjacent pairs of buckets. The number of finished buckets is even here.
    fn fold(&mut self) {
        self.width *= 2;
        let mut old = std::mem::replace(&mut self.done, Vec::with_capacity(BUCKETS)).into_iter();
        while let (Some(mut first), Some(second)) = (old.next(), old.next()) {
            first.absorb(second, &mut self.spare);
            self.push(first);
        }
    }

    fn push(&mut self, mut finished: Bucket) {
        if self.width >= PACKED_WIDTH_NS {
            finished.pack();
            self.spare = HistogramPool::default();
        }
        self.done.push(finished);
    }

    #[inline]
    fn count_in_flight(&mut self, now: u64) {
        let span = now.saturating_sub(self.in_flight_since);
        self.current.in_flight_area += u128::from(self.in_flight) * u128::from(span);
        self.in_flight_since = now;
    }

    #[inline]
    fn count_levels(&mut self, now: u64) {
        let span = u128::from(now.saturating_sub(self.levels_since));
        self.current.flow_area += u128::from(self.levels.flow_total) * span;
        self.current.flowing_area += u128::from(self.levels.flowing) * span;
        self.current.blocked_area += u128::from(self.levels.blocked) * span;
        self.levels_since = now;
    }
}

fn output(width: u64, end: u64, buckets: &[Bucket]) -> (Series, FlowSeries) {
    let mut series = Series {
        bucket_ns: width,
        end_ns: end,
        ..Series::default()
    };
    let mut flow = FlowSeries {
        bucket_ns: width,
        ..FlowSeries::default()
    };
    for (index, bucket) in buckets.iter().enumerate() {
        let (from, to) = series.span_of(index);
        let span = (to - from).max(1) as f64;
        series.published.push(bucket.published);
        series.acknowledged.push(bucket.acknowledged);
        series.acknowledged_bytes.push(bucket.acknowledged_bytes);
        series.stored.push(bucket.stored);
        series.gaps.push(bucket.gaps);
        series.missing.push(bucket.missing);
        series.errors.push(bucket.errors);
        series.pings.push(bucket.pings);
        series.in_flight_max.push(bucket.in_flight_max);
        series
            .in_flight_mean
            .push(rounded(bucket.in_flight_area as f64 / span, 3));
        series
            .blocked_mean
            .push(rounded(bucket.blocked_area as f64 / span, 3));
        let (latency, response) = (&mut series.ack_latency_ns, &mut series.response_time_ns);
        match &bucket.late {
            None => bucket.punctual.write([latency, response]),
            Some(late) => {
                bucket.punctual.union(&late.latency).write([latency]);
                bucket.punctual.union(&late.response).write([response]);
            }
        }
        let seen = bucket.flow_min <= bucket.flow_max;
        flow.min.push(seen.then_some(bucket.flow_min));
        flow.max.push(seen.then_some(bucket.flow_max));
        flow.mean.push(
            (bucket.flowing_area > 0)
                .then(|| rounded(bucket.flow_area as f64 / bucket.flowing_area as f64, 3)),
        );
    }
    series.api = api_series::columns(&buckets.iter().map(|bucket| &bucket.api));
    (series, flow)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folding_preserves_counts_and_bounds_buckets() {
        let mut series = SeriesRecorder::new();
        // 50 s with one message each millisecond, acknowledged 300 us later.
        for step in 0..50_000 {
            let sent = Time::from_micros(step * 1_000);
            series.published(sent, 1);
            series.acknowledged(sent + Time::from_micros(300), 1, 10);
            series.latency(300_000, 300_000, 1);
            assert!(series.done.len() < BUCKETS);
        }
        let (series, _) = series.finish(Time::from_secs(50));
        assert!(
            (BUCKETS / 2..=BUCKETS).contains(&series.len()),
            "{}",
            series.len()
        );
        assert_eq!(series.published.iter().sum::<u64>(), 50_000);
        assert_eq!(series.acknowledged.iter().sum::<u64>(), 50_000);
        assert_eq!(series.acknowledged_bytes.iter().sum::<u64>(), 500_000);
        assert_eq!(series.in_flight_max.iter().max(), Some(&1));
        // In flight 300 us of each 1000 us.
        for (index, mean) in series.in_flight_mean.iter().enumerate() {
            assert!((mean - 0.3).abs() < 0.01, "{index}: {mean}");
        }
        for p50 in &series.ack_latency_ns.p50 {
            assert!(p50.unwrap().abs_diff(300_000) < 3_000);
        }
        let kept = (0..series.len()).map(|index| series.ack_latency_ns.histogram(index));
        let kept: Vec<_> = kept.map(|read| read.unwrap().unwrap()).collect();
        assert_eq!(
            kept.iter().map(hdrhistogram::Histogram::len).sum::<u64>(),
            50_000
        );
        assert!(kept[0].max().abs_diff(300_000) < 3_000);
        let (from, to) = series.span_of(series.len() - 1);
        assert!(from < to && to == 50_000_000_000);
    }

    #[test]
    fn flow_is_the_mean_over_time_and_open_batches() {
        let mut series = SeriesRecorder::new();
        let at = Time::from_micros;
        series.change(at(0), |levels| {
            levels.flowing = 2;
            levels.flow_total = 20;
        });
        series.granted(at(50), &mut 10, 30);
        series.change(at(100), |levels| *levels = Levels::default());
        let (series, flow) = series.finish(at(250));
        assert_eq!(series.len(), 3);
        assert_eq!(flow.mean, [Some(15.0), None, None]);
        assert_eq!(flow.min, [Some(30), None, None]);
        assert_eq!(flow.max, [Some(30), None, None]);
    }

    #[test]
    fn final_events_add_no_zero_width_bucket() {
        let mut series = SeriesRecorder::new();
        series.published(Time::from_micros(10), 1);
        series.acknowledged(Time::from_micros(200), 1, 5);
        series.latency(190_000, 190_000, 1);
        let (series, _) = series.finish(Time::from_micros(200));
        assert_eq!(series.acknowledged, [0, 1]);
        assert_eq!(series.span_of(1), (100_000, 200_000));
    }

    #[test]
    fn distinct_response_times_survive_folding() {
        let mut series = SeriesRecorder::new();
        // 5 s is long enough to merge buckets. Every third message is sent 1 ms late.
        for step in 0..5_000 {
            series.advance_to(Time::from_millis(step));
            let response = if step % 3 == 0 { 1_300_000 } else { 300_000 };
            series.latency(300_000, response, 1);
        }
        let (series, _) = series.finish(Time::from_secs(5));
        let spread = |latency: &crate::measure::LatencySeries| {
            let kept = (0..series.len()).map(|index| latency.histogram(index).unwrap().unwrap());
            kept.fold((0, 0), |(short, long), kept| {
                let until = kept.count_between(0, 500_000);
                (short + until, long + kept.len() - until)
            })
        };
        assert_eq!(spread(&series.ack_latency_ns), (5_000, 0));
        assert_eq!(spread(&series.response_time_ns), (3_333, 1_667));
    }

    #[test]
    fn requests_are_bucketed_by_completion() {
        let operation = tidegate_model::event::ApiOperation::Info;
        let answered = |code| Event::ApiAnswered {
            probe: 0,
            operation,
            code,
            latency: Time::from_millis(2),
        };
        let unanswered = Event::ApiUnanswered {
            probe: 0,
            operation,
            waited: Time::from_secs(1),
        };
        let mut series = SeriesRecorder::new();
        series.api(Time::from_millis(1), &answered(0));
        series.api(Time::from_millis(1), &answered(10_008));
        series.api(Time::from_millis(999), &unanswered);
        // An event after the end belongs to the last bucket.
        series.api(Time::from_millis(1_500), &answered(0));
        let (series, _) = series.finish(Time::from_secs(1));
        let info = &series.api["info"];
        let last = series.len() - 1;
        assert_eq!((info.answered[0], info.failed[0]), (1, 1));
        assert_eq!((info.answered[last], info.failed[last]), (1, 1));
        assert_eq!(info.answered.iter().sum::<u64>(), 2);
        let (from, to) = series.span_of(last);
        assert!(from < to && info.latency_ns.max[last].is_some());
    }

    #[test]
    fn an_empty_run_has_one_empty_bucket() {
        let (series, flow) = SeriesRecorder::new().finish(Time::ZERO);
        assert_eq!(series.published, [0]);
        assert_eq!(flow.mean, [None]);
        assert_eq!(series.span_of(0), (0, 0));
    }

    #[test]
    fn maximum_timestamp_terminates() {
        let mut series = SeriesRecorder::new();
        series.published(Time::from_secs(1), 1);
        series.error(Time::NEVER);
        let (series, _) = series.finish(Time::NEVER);
        assert!(series.len() <= BUCKETS);
        assert_eq!(series.errors.iter().sum::<u64>(), 1);
    }
}
