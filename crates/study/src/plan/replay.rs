//! Reduces replayed traffic to a steady load that has as many messages, and as many bytes, as its busiest seconds.

use std::ops::Range;

use tidegate_core::units::Bytes;
use tidegate_scenario::{MomentShare, PayloadSize, Publishers, WeightedSize};

use super::schedule::Phase;

const SECOND: u64 = 1_000_000_000;
/// The most sizes that a payload can list.
const STRATA: usize = 100;

/// The recording of one publisher group.
pub(super) struct Replay {
    /// Sorted timestamps in nanoseconds. If the recording repeats, they continue for a second into the next round.
    times: Vec<u64>,
    /// Parallel to `times`, if the file has sizes.
    sizes: Option<Vec<u32>>,
    /// The messages of one round, and its length.
    messages: usize,
    seconds: f64,
    /// The number of publishers that divide the messages among themselves.
    sharers: f64,
}

impl Replay {
    pub(super) fn of(group: &Publishers) -> Option<Self> {
        let (moments, file) = (group.moments.as_ref()?, group.timestamps.as_ref()?.read());
        let messages = moments.ns.len();
        let (first, last) = (moments.ns[0], moments.ns[messages - 1]);
        let period = file.repeat_every.map(|period| period.0.as_nanos());
        let mut times = moments.ns.to_vec();
        if let Some(period) = period.filter(|period| *period >= SECOND) {
            let again = moments.ns.iter().map(|at| at + period);
            times.extend(again.take_while(|at| *at < last + SECOND));
        }
        let sizes = (0..times.len()).map(|index| moments.size(index % messages));
        Some(Self {
            sizes: sizes.collect(),
            times,
            messages,
            seconds: period.unwrap_or(last - first).max(SECOND / 1_000) as f64 / 1e9,
            sharers: if file.share == MomentShare::Deal {
                group.count.into()
            } else {
                1.0
            },
        })
    }

    /// Messages per second and publisher.
    pub(super) fn mean_rate(&self) -> f64 {
        self.messages as f64 / self.seconds / self.sharers
    }

    /// The same in the second with the most messages.
    pub(super) fn peak_rate(&self) -> f64 {
        let most = self.busiest_second(|_| 1).len();
        self.mean_rate().max(most as f64 / self.sharers)
    }

    pub(super) fn mean_payload(&self) -> Option<f64> {
        let sizes = &self.sizes.as_ref()?[..self.messages];
        Some(sizes.iter().copied().map(f64::from).sum::<f64>() / self.messages as f64)
    }

    /// The sizes of the second with the most bytes. The smallest messages of the second with the most messages make up
    /// the difference in number, so that the peak rate carries at least the bytes of any second.
    pub(super) fn peak_payload(&self) -> Option<PayloadSize> {
        let sizes = self.sizes.as_ref()?;
        let mut peak = sizes[self.busiest_second(|index| sizes[index].into())].to_vec();
        let mut others = sizes[self.busiest_second(|_| 1)].to_vec();
        others.sort_unstable();
        others.truncate(others.len() - peak.len());
        peak.extend(others);
        Some(stratified(peak))
    }

    /// The whole seconds that have messages.
    pub(super) fn phases(&self) -> Vec<Phase> {
        let second = |at: &u64| (at - self.times[0]) / SECOND;
        let seconds = self.times[..self.messages].chunk_by(|a, b| second(a) == second(b));
        let mut phases: Vec<Phase> = seconds
            .map(|messages| Phase {
                seconds: 1.0,
                rate: messages.len() as f64 / self.sharers,
            })
            .collect();
        // The recording ends within its last second.
        phases.pop();
        phases
    }

    /// The indices of the messages within one second whose weights have the highest sum.
    fn busiest_second(&self, weight: impl Fn(usize) -> u64) -> Range<usize> {
        let (mut first, mut sum) = (0, 0);
        let (mut busiest, mut most) = (0..0, 0);
        for (last, at) in self.times.iter().enumerate() {
            sum += weight(last);
            while at - self.times[first] >= SECOND {
                sum -= weight(first);
                first += 1;
            }
            if sum > most {
                (busiest, most) = (first..last + 1, sum);
            }
        }
        busiest
    }
}

/// The mean of each percentile, rounded up, which keeps the mean of all.
fn stratified(mut sizes: Vec<u32>) -> PayloadSize {
    sizes.sort_unstable();
    let mut weighted: Vec<WeightedSize> = Vec::new();
    for stratum in sizes.chunks(sizes.len().div_ceil(STRATA)) {
        let total: u64 = stratum.iter().copied().map(u64::from).sum();
        let size = Bytes(total.div_ceil(stratum.len() as u64));
        let weight = stratum.len() as u32;
        match weighted.last_mut() {
            Some(last) if last.size == size && last.weight + weight <= 1_000_000 => {
                last.weight += weight;
            }
            _ => weighted.push(WeightedSize { size, weight }),
        }
    }
    match weighted[..] {
        [only] => PayloadSize::Fixed(only.size),
        _ => PayloadSize::Weighted(weighted),
    }
}
