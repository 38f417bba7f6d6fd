//! The seeds, time and threads that a hunt may use.

use std::num::NonZero;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::{Baseline, Problem};

const DEFAULT_BUDGET: Duration = Duration::from_secs(60);

type Progress = dyn Fn(&[Problem]) + Send + Sync;

/// When a search ends. By default it starts at seed 1 and uses every core for 60 seconds.
#[derive(Clone, Default)]
#[must_use]
#[non_exhaustive]
pub struct Limits {
    pub(crate) seeds: Option<RangeInclusive<u64>>,
    causes: Vec<String>,
    pub(crate) baseline: Option<Baseline>,
    budget: Option<Duration>,
    jobs: Option<NonZero<usize>>,
    stop: Arc<AtomicBool>,
    pub(crate) progress: Option<Arc<Progress>>,
}

impl Limits {
    /// Checks these seeds, with no time limit unless a [`budget`](Self::budget) is set.
    pub fn seeds(mut self, seeds: RangeInclusive<u64>) -> Self {
        self.seeds = Some(seeds);
        self
    }

    /// Lists the causes of `baseline` as known instead of shrinking them into findings.
    pub fn baseline(mut self, baseline: Baseline) -> Self {
        self.baseline = Some(baseline);
        self
    }

    /// Starts no seed after this much wall time. Shrinking takes additional time.
    pub fn budget(mut self, budget: Duration) -> Self {
        self.budget = Some(budget);
        self
    }

    /// Sets the number of threads; 0 means one per core.
    pub fn jobs(mut self, jobs: usize) -> Self {
        self.jobs = NonZero::new(jobs);
        self
    }

    /// Shrinks and reports only problems with this cause, and others added in the same way. A cause is
    /// an ID, a part of one between slashes, or a kind. Other problems are only counted.
    pub fn cause(mut self, cause: impl Into<String>) -> Self {
        self.causes.push(cause.into());
        self
    }

    /// Ends the search when `flag` is set. The findings so far are still shrunk.
    pub fn stop(mut self, flag: Arc<AtomicBool>) -> Self {
        self.stop = flag;
        self
    }

    /// Calls `progress` with the problems of each seed, in no particular order.
    pub fn progress(mut self, progress: impl Fn(&[Problem]) + Send + Sync + 'static) -> Self {
        self.progress = Some(Arc::new(progress));
        self
    }

    pub(crate) fn selects(&self, problem: &Problem) -> bool {
        let names = || problem.id.split('/').chain([&*problem.id, &*problem.kind]);
        self.causes.is_empty()
            || self
                .causes
                .iter()
                .any(|cause| names().any(|name| name == cause))
    }

    pub(crate) fn search_time(&self) -> Duration {
        match (self.budget, &self.seeds) {
            (Some(budget), _) => budget,
            (None, Some(_)) => Duration::MAX,
            (None, None) => DEFAULT_BUDGET,
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Runs `worker` once on each thread.
    pub(crate) fn in_parallel<T: Send>(&self, worker: impl Fn() -> T + Sync) -> Vec<T> {
        let jobs = self
            .jobs
            .or_else(|| std::thread::available_parallelism().ok());
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..jobs.map_or(1, NonZero::get))
                .map(|_| scope.spawn(&worker))
                .collect();
            threads
                .into_iter()
                .map(|thread| {
                    thread
                        .join()
                        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
                })
                .collect()
        })
    }
}

#[expect(clippy::disallowed_methods, reason = "budgets are in wall time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}
