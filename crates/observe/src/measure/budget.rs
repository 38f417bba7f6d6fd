//! Decides that a run has missed a latency objective, before the run has ended.

use serde::{Deserialize, Serialize};

use super::Recorder;

/// The rates of a run leave out the messages that are in flight when it stops. After this many, that is a few percent.
const MIN_ACKNOWLEDGED: u64 = 30_000;

/// How many measured messages may have a response time above a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LatencyBudget {
    limit_ns: u64,
    slow_messages: u64,
}

impl LatencyBudget {
    /// The budget of a run of at most `messages`, whose response time at `quantile` must stay within `limit_ns`.
    pub fn new(quantile: f64, limit_ns: u64, messages: f64) -> Self {
        Self {
            limit_ns,
            slow_messages: ((1.0 - quantile) * messages).ceil() as u64,
        }
    }
}

impl Recorder {
    /// Whether the run can no longer meet the objective, and has measured enough to be stopped. Never true before an
    /// automatic warm-up is known, which is at the end of the run.
    pub fn has_exceeded(&self, budget: LatencyBudget) -> bool {
        if self.places.slice_width().is_some() {
            return false;
        }
        let parts = || self.groups.iter().filter_map(|group| group.parts.first());
        let acknowledged: u64 = parts().map(|part| part.acknowledged).sum();
        let slow = parts().map(|part| part.slower_than(budget.limit_ns));
        acknowledged >= MIN_ACKNOWLEDGED && slow.sum::<u64>() > budget.slow_messages
    }
}
