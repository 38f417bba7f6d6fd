//! What the observers of some of a run's publishers saw.

use serde::{Deserialize, Serialize};

use super::{Observations, Observers};
use tidegate_core::machine::Time;
use tidegate_observe::judge::Findings;
use tidegate_observe::measure::Recorder;

/// The unsummarised measurements and the findings of a shard of publishers.
#[derive(Serialize, Deserialize)]
pub struct ShardObservations {
    recorder: Recorder,
    findings: Findings,
}

impl ShardObservations {
    /// Adds another shard, whose batches are renumbered from `first_batch`.
    #[must_use]
    pub fn merge(mut self, other: Self, first_batch: u32) -> Self {
        self.recorder.merge(other.recorder);
        self.findings.merge(other.findings, first_batch);
        self
    }
}

impl Observers<'_> {
    /// Ends the observation of a shard.
    pub fn into_shard(mut self, end: Time) -> ShardObservations {
        self.recorder.seal(end);
        ShardObservations {
            recorder: self.recorder,
            findings: self.judges.finish(end),
        }
    }

    /// Like [`Observers::finish`], for a run whose publishers may have been observed by `shards`.
    pub fn finish_with(mut self, shards: Option<ShardObservations>, end: Time) -> Observations {
        let Some(shards) = shards else {
            return self.finish(end);
        };
        self.recorder.merge(shards.recorder);
        let mut all = self.finish(end);
        all.findings.merge(shards.findings, 0);
        all.summary.totals.stalls = all.findings.stalls.len() as u64;
        all.summary.long_waits.clone_from(&all.findings.long_waits);
        all
    }
}
