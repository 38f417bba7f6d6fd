//! A queue at the servers that grows throughout a run.
//!
//! When the servers are overloaded, many publishers or large windows can hold the excess for minutes, while each
//! publisher seems to have time to spare. The sign is that acks take ever longer, although the load stays the same.

use tidegate_scenario::{Arrival, ClientKind};

use crate::RunResult;
use crate::burst_queue::longest_stable_queue;

/// The first eighth of the measurement window is compared with its last quarter.
const EARLY_PARTS: usize = 8;
const LATE_PARTS: usize = 4;
/// A fault in the first hundredth of a run, such as a narrow link, is part of the conditions from its start.
const START_PARTS: u64 = 100;
/// A queue that grows evenly is 14 times as long in the late part. It grows more slowly once windows start to fill.
const MIN_GROWTH: f64 = 1.5;
/// A sync or a garbage collection may delay the last acks by this long.
const MIN_DRAIN_NS: f64 = 1e9;

/// One queue that all publishers share.
pub(crate) struct ServerQueue<'a> {
    run: &'a RunResult,
    offered_per_second: f64,
}

impl<'a> ServerQueue<'a> {
    /// `None` unless the ack latency grew, and neither a fault nor a change of the load explains that.
    pub(crate) fn growing(run: &'a RunResult) -> Option<Self> {
        let start_ns = run.window.until_ns / START_PARTS;
        if run.faults.iter().any(|fault| fault.last_ns > start_ns) || !run.leader_changes.is_empty()
        {
            return None;
        }
        let queue = Self {
            run,
            offered_per_second: run.constant_rate()?,
        };
        let latencies = run.series.ack_latency_ns.p50.iter();
        let latencies = latencies.map(|latency| latency.map(|ns| ns as f64));
        queue.has_grown(latencies).then_some(queue)
    }

    /// The messages that publishers may have left unsent by chance. `None` if this queue did not hold them back: acks
    /// also take longer as the granted flow rises, but that blocks nobody.
    pub(crate) fn tolerated_unsent(&self) -> Option<f64> {
        let blocked = self.run.series.blocked_mean.iter().copied().map(Some);
        self.has_grown(blocked).then(|| self.messages_by_chance())
    }

    /// How long the windows of async publishers took to drain after the load had ended, if that exceeds `slack_ns` and
    /// what chance explains.
    pub(crate) fn excessive_drain_ns(&self, slack_ns: f64) -> Option<u64> {
        let run = self.run;
        let drains = run.measured_groups().filter_map(|(group, settings)| {
            let settings = settings.first()?;
            let drain_ns = run.window.until_ns.saturating_sub(run.last_sent_ns(group));
            (settings.client == ClientKind::JetstreamAsync && settings.arrival != Arrival::Closed)
                .then_some(drain_ns.min(group.ack_latency_ns.max))
        });
        let by_chance_ns = 1e9 * self.messages_by_chance() / self.offered_per_second;
        drains
            .max()
            .filter(|drain_ns| *drain_ns as f64 > by_chance_ns + slack_ns.max(MIN_DRAIN_NS))
    }

    /// Random arrivals form one queue, whereas regular ones may all come at once.
    fn messages_by_chance(&self) -> f64 {
        let (mut random, mut regular) = (0.0, 0.0);
        for group in &self.run.config.publishers {
            let burst = f64::from(group.burst);
            if group.arrival == Arrival::Poisson {
                random = burst.max(random);
            } else {
                regular += burst * f64::from(group.count);
            }
        }
        random * longest_stable_queue() + regular
    }

    fn has_grown(&self, series: impl Iterator<Item = Option<f64>>) -> bool {
        let window = &self.run.window;
        let bucket = |at_ns: u64| (at_ns / self.run.series.bucket_ns.max(1)) as usize;
        let measured: Vec<Option<f64>> = series
            .take(bucket(window.until_ns) + 1)
            .skip(bucket(window.from_ns))
            .collect();
        let count = measured.len();
        let early = median(&measured[..count / EARLY_PARTS]);
        let late = median(&measured[count - count / LATE_PARTS..]);
        early
            .zip(late)
            .is_some_and(|(early, late)| late > MIN_GROWTH * early)
    }
}

fn median(buckets: &[Option<f64>]) -> Option<f64> {
    let mut values: Vec<f64> = buckets.iter().flatten().copied().collect();
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}
