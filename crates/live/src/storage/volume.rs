//! Estimates the total size of many messages whose sizes are random.

use tidegate_scenario::{PayloadSize, Publishers, SizeSpread};

/// How many standard deviations a total is allowed above its mean. A normal total exceeds that once in a billion runs.
const DEVIATIONS: f64 = 6.0;
/// The z-score of the 99th percentile.
const Z_AT_P99: f64 = 2.326_347_874_040_841;
/// A lognormal distribution is integrated over the z-scores from -8 to 8, beyond which no run draws a sample.
const Z_STEP: f64 = 0.02;
const Z_STEPS: i32 = 400;

/// The sizes of one group's stored messages, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Volume {
    pub(super) mean: f64,
    deviation: f64,
    pub(super) largest: f64,
}

impl Volume {
    /// `largest` is the most that one message of `group` takes, with its subject, headers and overhead.
    pub(crate) fn of(group: &Publishers, largest: u64) -> Self {
        let largest_payload = group.largest_payload().0 as f64;
        let (mean, deviation) = match &group.payload {
            // A recording may bring its own sizes, which are not independent of each other.
            _ if group.moments.is_some() => (largest_payload, 0.0),
            PayloadSize::Fixed(_) => (largest_payload, 0.0),
            PayloadSize::Range(range) => {
                let (min, max) = (range.min.0 as f64, range.max.0 as f64);
                (f64::midpoint(min, max), (max - min + 1.0) / 12_f64.sqrt())
            }
            PayloadSize::Weighted(sizes) => {
                let sizes = sizes.iter();
                mean_and_deviation(sizes.map(|one| (one.size.0 as f64, f64::from(one.weight))))
            }
            PayloadSize::Spread(spread) => mean_and_deviation(lognormal(spread, largest_payload)),
        };
        let largest = largest as f64;
        Self {
            mean: largest - largest_payload + mean,
            deviation,
            largest,
        }
    }

    /// An upper estimate of the size of this many messages. It includes one of the largest size, because a long tail
    /// makes the total of a few messages far from normal.
    pub(crate) fn most(&self, messages: f64) -> f64 {
        if messages.is_infinite() {
            return f64::INFINITY;
        }
        let allowance = DEVIATIONS * self.deviation * messages.sqrt() + self.largest;
        (messages * self.mean + allowance).min(messages * self.largest)
    }
}

/// Sizes and their relative frequencies.
fn lognormal(spread: &SizeSpread, max: f64) -> impl Iterator<Item = (f64, f64)> {
    let (median, min) = (spread.median.0.max(1) as f64, spread.min.0 as f64);
    let sigma = (spread.p99.0 as f64 / median).ln() / Z_AT_P99;
    (-Z_STEPS..=Z_STEPS).map(move |step| {
        let z = f64::from(step) * Z_STEP;
        let size = median * (sigma * z).exp();
        (size.min(max).max(min), (-z * z / 2.0).exp())
    })
}

fn mean_and_deviation(weighted_sizes: impl Iterator<Item = (f64, f64)>) -> (f64, f64) {
    let (mut weights, mut sum, mut squares) = (0.0, 0.0, 0.0);
    for (size, weight) in weighted_sizes {
        weights += weight;
        sum += weight * size;
        squares += weight * size * size;
    }
    let mean: f64 = sum / weights;
    let variance: f64 = squares / weights - mean * mean;
    (mean, variance.max(0.0).sqrt())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_scenario::Spec;

    #[test]
    fn total_is_a_little_above_its_mean() {
        for (payload, mean) in [
            ("'1000B'", 1_000.0),
            ("{ min = '0B', max = '2000B' }", 1_000.0),
            (
                "[{ size = '100B', weight = 9 }, { size = '9100B' }]",
                1_000.0,
            ),
            ("{ median = '1000B', p99 = '4000B' }", 1_194.3),
        ] {
            let text = format!("[[publishers]]\npayload = {payload}");
            let config = Spec::parse("x.toml", &text).unwrap().config;
            let group = &config.publishers[0];
            let volume = Volume::of(group, group.largest_payload().0 + 50);
            assert!((volume.mean - mean - 50.0).abs() < 1.0, "{volume:?}");
            let ratio = volume.most(1e5) / (1e5 * volume.mean);
            assert!((1.0..1.06).contains(&ratio), "{payload}: {ratio}");
            assert_eq!(ratio > 1.0, volume.deviation > 0.0, "{payload}");
            assert_eq!(volume.most(1.0), volume.largest, "{payload}");
        }
    }
}
