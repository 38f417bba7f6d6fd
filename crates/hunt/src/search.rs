//! Checks a range of seeds in parallel.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::limits::now;
use crate::{Limits, Space, Tally, Trial};

/// Checks one case per seed until a limit is reached.
///
/// Seeds start in order and every started seed finishes. The result therefore covers a contiguous
/// range, and searching that range again returns the same tally.
pub fn search<S: Space>(space: &S, limits: &Limits) -> Tally {
    let seeds = limits.seeds.clone().unwrap_or(1..=u64::MAX);
    let (started, taken) = (now(), AtomicU64::new(0));
    let next = || {
        let is_over = limits.is_stopped() || started.elapsed() >= limits.search_time();
        if is_over && taken.load(Ordering::Relaxed) > 0 {
            return None;
        }
        let seed = seeds
            .start()
            .checked_add(taken.fetch_add(1, Ordering::Relaxed))?;
        seeds.contains(&seed).then_some(seed)
    };
    let tallies = limits.in_parallel(|| {
        let mut tally = Tally::default();
        while let Some(seed) = next() {
            let case = space.generate(seed);
            let trial = Trial::run(space, &case);
            if let Some(progress) = &limits.progress {
                progress(trial.problems());
            }
            tally.record(seed, space.size(&case), trial);
        }
        tally
    });
    let mut total = tallies.into_iter().fold(Tally::default(), Tally::merge);
    total.partial = limits.is_stopped();
    total
}
