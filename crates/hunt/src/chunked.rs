//! A search whose seeds are checked elsewhere, a range at a time.

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::time::Instant;

use crate::limits::now;
use crate::{Limits, Tally};

/// Chunks grow to this many seeds, which amortises the cost of a job. They start small, so that a short
/// search still has work for everyone.
const MAX_CHUNK: u64 = 512;
const CHUNKS_PER_SIZE: u64 = 8;

/// Divides a search into [chunks](Self::chunks) for [`search`](crate::search()), and adds up their tallies.
pub struct ChunkedSearch<'a> {
    limits: &'a Limits,
    started: Instant,
    tally: RefCell<Tally>,
}

impl<'a> ChunkedSearch<'a> {
    /// Starts the budget.
    pub fn new(limits: &'a Limits) -> Self {
        Self {
            limits,
            started: now(),
            tally: RefCell::default(),
        }
    }

    /// Consecutive ranges that cover the seeds.
    pub fn chunks(&self) -> impl Iterator<Item = RangeInclusive<u64>> {
        let mut seeds = self.limits.seeds.clone().unwrap_or(1..=u64::MAX);
        (0..).map_while(move |index: u64| {
            let mut chunk = seeds
                .by_ref()
                .take(MAX_CHUNK.min(1 + index / CHUNKS_PER_SIZE) as usize);
            let first = chunk.next()?;
            Some(first..=chunk.last().unwrap_or(first))
        })
    }

    /// Whether to stop waiting for chunks. A budget allows for at least one.
    pub fn is_over(&self) -> bool {
        self.limits.is_stopped()
            || (self.has_seeds() && self.started.elapsed() >= self.limits.search_time())
    }

    /// Whether any chunk has been recorded.
    pub fn has_seeds(&self) -> bool {
        self.tally.borrow().seeds > 0
    }

    /// Adds the next chunk. Recording them in order keeps the checked seeds contiguous.
    pub fn record(&self, chunk: Tally) {
        if let Some(progress) = &self.limits.progress {
            let examples = chunk.groups.values().flat_map(|group| &group.examples);
            progress(
                &examples
                    .map(|example| example.problem.clone())
                    .collect::<Vec<_>>(),
            );
            (1..chunk.seeds).for_each(|_| progress(&[]));
        }
        self.tally.replace(self.tally.take().merge(chunk));
    }

    /// The tally so far. It is partial if the search was stopped or has `failed`.
    pub fn finish(self, failed: bool) -> Tally {
        Tally {
            partial: failed || self.limits.is_stopped(),
            ..self.tally.into_inner()
        }
    }
}
