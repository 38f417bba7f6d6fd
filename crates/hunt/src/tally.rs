//! The mergeable outcome of a search.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{FilteredCause, Problem, Size, Trial};

/// Examples kept per cause. Shrinking finds a local minimum, so several starting points do better.
const EXAMPLES: usize = 8;
/// Leaves room for examples with more faults, which may depend less on timing.
const EXAMPLES_PER_FAULT_COUNT: usize = 4;

/// What a search found. Cases are stored as seeds, so a tally is only meaningful with its space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Tally {
    pub(crate) seeds: u64,
    pub(crate) failing_seeds: u64,
    /// The lowest and highest seed.
    pub(crate) range: Option<(u64, u64)>,
    pub(crate) partial: bool,
    /// The number of seeds that reached each state.
    pub(crate) reached: Vec<u64>,
    /// Keyed by [`Problem::key`].
    pub(crate) groups: BTreeMap<String, Group>,
}

/// The seeds that failed with one cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) occurrences: u64,
    /// The smallest cases, in ascending order.
    pub(crate) examples: Vec<Example>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Example {
    pub(crate) size: Size,
    pub(crate) seed: u64,
    pub(crate) problem: Problem,
}

impl Group {
    /// The cause with its smallest case.
    pub(crate) fn summary(&self) -> Option<FilteredCause> {
        let Example { seed, problem, .. } = self.examples.first()?;
        Some(FilteredCause {
            kind: problem.kind.clone(),
            id: problem.id.clone(),
            seed: *seed,
            occurrences: self.occurrences,
            known_bug: problem.known_bug.clone(),
            signature: problem.signature.clone(),
        })
    }

    fn add(&mut self, occurrences: u64, examples: impl IntoIterator<Item = Example>) {
        self.occurrences += occurrences;
        self.examples.extend(examples);
        self.examples.sort();
        let classes = self
            .examples
            .chunk_by(|a, b| a.size.faults == b.size.faults);
        let smallest = classes.flat_map(|class| class.iter().take(EXAMPLES_PER_FAULT_COUNT));
        self.examples = smallest.take(EXAMPLES).cloned().collect();
    }
}

impl Tally {
    /// Combines the tallies of disjoint sets of seeds. The order does not matter.
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        self.seeds += other.seeds;
        self.failing_seeds += other.failing_seeds;
        self.partial |= other.partial;
        if let Some((first, last)) = other.range {
            self.extend_range(first, last);
        }
        self.add_reached(other.reached.into_iter());
        for (key, group) in other.groups {
            self.groups
                .entry(key)
                .or_default()
                .add(group.occurrences, group.examples);
        }
        self
    }

    pub(crate) fn record(&mut self, seed: u64, size: Size, trial: Trial) {
        self.seeds += 1;
        self.failing_seeds += u64::from(!trial.problems.is_empty());
        self.extend_range(seed, seed);
        let states = u64::BITS - trial.reached.leading_zeros();
        self.add_reached((0..states).map(|state| (trial.reached >> state) & 1));
        for problem in trial.problems {
            self.groups.entry(problem.key()).or_default().add(
                1,
                [Example {
                    size,
                    seed,
                    problem,
                }],
            );
        }
    }

    fn extend_range(&mut self, first: u64, last: u64) {
        let (low, high) = self.range.unwrap_or((first, last));
        self.range = Some((low.min(first), high.max(last)));
    }

    fn add_reached(&mut self, counts: impl ExactSizeIterator<Item = u64>) {
        self.reached.resize(self.reached.len().max(counts.len()), 0);
        for (total, count) in self.reached.iter_mut().zip(counts) {
            *total += count;
        }
    }
}
