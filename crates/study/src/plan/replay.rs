//! Turns replayed traffic into a steady load: Poisson arrivals at the rate of its busiest second, with its sizes.

use tidegate_core::units::Bytes;
use tidegate_scenario::{Arrival, MomentShare, Moments, PayloadSize, Spec, WeightedSize};

const SECOND: u64 = 1_000_000_000;
/// The most sizes that a payload can list.
const STRATA: usize = 100;

/// The scenario without replays, and the messages per second by which their peaks exceed their averages.
pub(super) fn flattened(scenario: &Spec) -> (Spec, f64) {
    let (mut flat, mut surplus) = (scenario.clone(), 0.0);
    for group in &mut flat.config.publishers {
        let (Some(moments), Some(file)) = (group.moments.take(), group.timestamps.take()) else {
            continue;
        };
        let (file, count) = (file.read(), f64::from(group.count));
        let sharers = if file.share == MomentShare::Deal {
            count
        } else {
            1.0
        };
        let recorded = moments.ns[moments.ns.len() - 1] - moments.ns[0];
        let span = (file.repeat_every).map_or(recorded, |period| period.0.as_nanos());
        let average = moments.ns.len() as f64 / (span.max(SECOND / 1_000) as f64 / 1e9);
        let peak = (busiest_second(&moments.ns) as f64).max(average);
        group.arrival = Arrival::Poisson;
        group.rate_per_second = Some(peak / sharers);
        surplus += (peak - average) * count / sharers;
        if let Some(sizes) = sizes(&moments) {
            group.payload = sizes;
        }
    }
    (flat, surplus)
}

fn busiest_second(sorted: &[u64]) -> usize {
    let (mut first, mut most) = (0, 0);
    for (last, at) in sorted.iter().enumerate() {
        while at - sorted[first] >= SECOND {
            first += 1;
        }
        most = most.max(last + 1 - first);
    }
    most
}

/// The mean of each percentile, which keeps the mean of all.
fn sizes(moments: &Moments) -> Option<PayloadSize> {
    let sizes = (0..moments.ns.len()).map(|index| moments.size(index));
    let mut sizes = sizes.collect::<Option<Vec<u32>>>()?;
    sizes.sort_unstable();
    let mut weighted: Vec<WeightedSize> = Vec::new();
    for stratum in sizes.chunks(sizes.len().div_ceil(STRATA)) {
        let total: f64 = stratum.iter().copied().map(f64::from).sum();
        let size = Bytes((total / stratum.len() as f64).round() as u64);
        let weight = stratum.len() as u32;
        match weighted.last_mut() {
            Some(last) if last.size == size && last.weight + weight <= 1_000_000 => {
                last.weight += weight;
            }
            _ => weighted.push(WeightedSize { size, weight }),
        }
    }
    Some(match weighted[..] {
        [only] => PayloadSize::Fixed(only.size),
        _ => PayloadSize::Weighted(weighted),
    })
}
