//! The queues that random bursts form at publishers which have the time to send them all.
//!
//! Each publisher is an M/D/1 queue of bursts. The tail of its length is close to exponential, with a scale of
//! -1 / (2 ln utilisation) bursts.

use tidegate_scenario::Arrival;
use tidegate_scenario::facade::Publishers;

use crate::RunResult;

/// Publishers that would be blocked for more of the time than this cannot be told from overloaded ones.
const MAX_STABLE_UTILISATION: f64 = 0.9;
/// Chance makes a queue longer than this many times its scale in one run of a thousand.
const RARE_QUEUE: f64 = 7.0;

/// The queues of one group of publishers.
pub(crate) struct BurstQueue<'a> {
    group: &'a Publishers,
    utilisation: f64,
}

impl<'a> BurstQueue<'a> {
    /// `None` unless the scenario's group with this index has random bursts, and time to spare. The run's open loops
    /// sent `sent_share` of their load.
    pub(crate) fn of(run: &'a RunResult, index: usize, sent_share: f64) -> Option<Self> {
        let group = run.config.publishers.get(index)?;
        if group.arrival != Arrival::Poisson || group.burst <= 1 {
            return None;
        }
        let utilisation = blocked_share(run, index) / sent_share;
        (utilisation < MAX_STABLE_UTILISATION).then_some(Self { group, utilisation })
    }

    /// The messages that all publishers of the group may have queued by chance.
    pub(crate) fn messages(&self) -> f64 {
        // The sum of n exponential lengths has a mean of n, and a standard deviation of its root.
        let others = f64::from(self.group.count) - 1.0;
        let lengths = RARE_QUEUE + others + 3.0 * others.sqrt();
        lengths * scale(self.utilisation) * f64::from(self.group.burst)
    }

    /// How late chance may make the last publisher of the group, in periods between its bursts.
    pub(crate) fn periods(&self) -> f64 {
        let longest = RARE_QUEUE + f64::from(self.group.count).ln();
        longest * scale(self.utilisation) * self.utilisation
    }
}

fn scale(utilisation: f64) -> f64 {
    -0.5 / utilisation.ln()
}

/// The bursts that chance may leave in a single queue that is not overloaded.
pub(crate) fn longest_stable_queue() -> f64 {
    RARE_QUEUE * scale(MAX_STABLE_UTILISATION)
}

/// Estimates the share of its schedule for which a group was blocked. A result has only the time of all publishers.
fn blocked_share(run: &RunResult, index: usize) -> f64 {
    let mean = run.stall_time_ns.share;
    let Some(measured) = run.groups.get(index).filter(|_| run.groups.len() > 1) else {
        return mean;
    };
    let start_ns = run.config.publishers[index].start.0.as_nanos();
    let last_due_ns = run
        .last_sent_ns(measured)
        .saturating_sub(run.final_lag_ns(measured));
    let publishers = measured.publishers as f64;
    let scheduled_ns = |from_ns: u64| publishers * last_due_ns.saturating_sub(from_ns) as f64;

    // By Little's law, this much of its windows was in use. The median leaves out the end of a burst, which may wait for
    // the next one without blocking anything.
    let occupied = measured.published as f64 * measured.ack_latency_ns.p50 as f64;
    let occupancy = crate::overflow::window(run, index).map_or(0.0, |window| {
        occupied / (window as f64 * scheduled_ns(start_ns)).max(1.0)
    });
    if occupancy >= MAX_STABLE_UTILISATION {
        return 1.0;
    }
    // Idle publishers lower the mean. A group certainly has time to spare if it has so even with every wait charged to it.
    let at_most = run.stall_time_ns.total as f64 / scheduled_ns(start_ns.max(run.window.from_ns));
    if at_most < MAX_STABLE_UTILISATION {
        at_most
    } else {
        mean.max(occupancy)
    }
}
