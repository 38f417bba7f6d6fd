//! The partial result of a shard.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::generator::fleet::{Ended, Published, PublisherFailure};
use crate::soak::Interim;
use crate::verification::history::BatchHistory;
use tidegate_core::machine::Time;
use tidegate_driver::watch::ShardObservations;
use tidegate_observe::measure::{GeneratorStats, ThroughputFloor};
use tidegate_scenario::Warning;

/// Everything that some of a run's publishers measured. Results merge in any order and grouping, which
/// affects only the numbering of batches.
#[derive(Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShardResult {
    /// Measurements and findings.
    pub observations: Option<ShardObservations>,
    /// The slowest seconds of a long run.
    pub floor: Option<ThroughputFloor>,
    /// When the last publisher finished.
    pub end: Time,
    /// Why the result is partial: shards that were lost or that stopped by themselves.
    pub problems: Vec<String>,
    /// The CPU time of each local server while the publishers ran. The run sets it, where it is known.
    #[serde(skip)]
    pub server_cpu_ns: Vec<u64>,
    /// In a soak test, what had been verified and monitored when the publishers ended. The run sets it, for the case
    /// that it cannot finish.
    #[serde(skip)]
    pub interim: Option<Interim>,
    /// What the read-back could not verify. The run sets it.
    #[serde(skip)]
    pub warnings: Vec<Warning>,
    /// What the read-back verifies, by batch number.
    pub(crate) batches: Vec<BatchHistory>,
    /// The batches of some publishers are unknown.
    pub(crate) has_lost_shards: bool,
    pub(crate) generator: Option<GeneratorStats>,
    pub(crate) failures: Vec<PublisherFailure>,
    pub(crate) server_errors: Vec<String>,
    pub(crate) lost_connections: u64,
    pub(crate) reached_time_limit: bool,
    pub(crate) used_fallback: bool,
}

impl ShardResult {
    pub(super) fn lost(why: &str) -> Self {
        Self {
            problems: vec![format!(
                "{why}; its publishers are missing from the totals and latencies"
            )],
            has_lost_shards: true,
            ..Self::default()
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        let first_batch = self.batches.len() as u32;
        let observations = self
            .observations
            .take()
            .into_iter()
            .chain(other.observations);
        self.observations = observations.reduce(|ours, theirs| ours.merge(theirs, first_batch));
        self.generator = self
            .generator
            .take()
            .into_iter()
            .chain(other.generator)
            .reduce(GeneratorStats::merge);
        let floors = self.floor.take().into_iter().chain(other.floor);
        self.floor = floors.reduce(ThroughputFloor::merge);
        self.end = self.end.max(other.end);
        self.problems.extend(other.problems);
        self.batches.extend(other.batches);
        self.has_lost_shards |= other.has_lost_shards;
        self.failures.extend(other.failures);
        self.failures.sort_by_key(|failure| failure.publisher);
        self.server_errors.extend(other.server_errors);
        self.lost_connections += other.lost_connections;
        self.reached_time_limit |= other.reached_time_limit;
        self.used_fallback |= other.used_fallback;
    }

    /// Adds how the shards' publishers ended.
    pub(crate) fn amend(&mut self, published: &mut Published) {
        published.failures.append(&mut self.failures);
        published.used_fallback |= self.used_fallback;
        if self.reached_time_limit && published.ended == Ended::Complete {
            published.ended = Ended::TimeLimit;
        }
    }

    /// Attributes the result to a worker, whose clock is ahead by `offset_ns`.
    pub fn set_worker(&mut self, name: &str, offset_ns: i64, uncertainty: Duration) {
        if let Some(generator) = &mut self.generator {
            generator.set_worker(name, offset_ns, uncertainty.as_nanos() as u64);
        }
        for error in &mut self.server_errors {
            *error = format!("worker {name}: {error}");
        }
    }
}
