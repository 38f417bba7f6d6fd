//! What it means for an answer to hold. `tune`, `capacity` and `plan` share this definition.
//!
//! An answer *holds* if it passes on every seed that is tried, and a further seed is unlikely to fail: either the runs
//! meet the SLO by clearly more than they scatter, or there are very many of them. The seeds are fresh, which means that
//! they had no part in choosing the answer. A steady load must also pass in a long run.

use tidegate_report::statistics::mean_and_variance;

use crate::Sample;
use crate::sample::Status;

/// How many times as long the long run is. The queues of single publishers build up so slowly that one long run shows
/// more than several short ones.
pub(crate) const LONG_RUN: f64 = 6.0;
/// The fewest fresh seeds from which the scatter of simulations is judged.
pub(crate) const FRESH_SEEDS: usize = 4;
/// The same for a scenario with faults. A rare event such as a split vote does not show in the scatter of other runs,
/// and this many miss one that hits a quarter of all seeds only 3 % of the time.
pub(crate) const FRESH_SEEDS_WITH_FAULTS: usize = 12;
/// The same on real servers, where every run takes seconds of the user's time.
pub(crate) const FRESH_LIVE_RUNS: usize = 3;
/// This many passes in a row show with 95 % confidence that nine runs in ten pass, however they scatter.
pub(crate) const CONCLUSIVE_SEEDS: usize = 30;
/// The SLO must be met by this many standard deviations. By Student's t, a further run then meets it with a
/// probability of 96 % after four runs, and of 99 % after twelve.
const DEVIATIONS: f64 = 3.0;

/// The fewest fresh seeds that confirm an answer. A load is erratic if a rare event can decide a run.
pub(crate) const fn fewest_seeds(is_live: bool, is_erratic: bool) -> usize {
    if is_live {
        FRESH_LIVE_RUNS
    } else if is_erratic {
        FRESH_SEEDS_WITH_FAULTS
    } else {
        FRESH_SEEDS
    }
}

/// What the runs of one candidate answer show.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Confirmation {
    /// The candidate may be given as an answer.
    Held,
    /// Every run passed, but by so little that another seed may fail.
    Marginal {
        /// The SLO ratio that an unlucky seed would have. It is above 1.
        unlucky_ratio: f64,
    },
    /// A run failed, or there is none.
    Failed,
}

impl Confirmation {
    /// Judges simulations that differ in their seed.
    pub(crate) fn of_simulations(samples: &[Sample]) -> Self {
        if !all_pass(samples) {
            return Self::Failed;
        }
        let ratios: Vec<f64> = samples.iter().map(|sample| sample.slo_ratio).collect();
        let (mean, variance) = mean_and_variance(&ratios);
        let unlucky_ratio = mean + DEVIATIONS * variance.sqrt();
        if unlucky_ratio <= 1.0 || samples.len() >= CONCLUSIVE_SEEDS {
            Self::Held
        } else {
            Self::Marginal { unlucky_ratio }
        }
    }

    /// Judges runs on real servers. They are too few to say anything about their scatter.
    pub(crate) fn of_live_runs(samples: &[Sample]) -> Self {
        if all_pass(samples) {
            Self::Held
        } else {
            Self::Failed
        }
    }
}

fn all_pass(samples: &[Sample]) -> bool {
    !samples.is_empty() && samples.iter().all(|sample| sample.status == Status::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(ratios: &[f64]) -> Vec<Sample> {
        let sample = |&slo_ratio: &f64| Sample {
            slo_ratio,
            ..Sample::default()
        };
        ratios.iter().map(sample).collect()
    }

    #[test]
    fn narrow_passes_need_many_seeds() {
        let judge = |ratios: &[f64]| Confirmation::of_simulations(&passes(ratios));
        assert_eq!(judge(&[0.5, 0.6].repeat(2)), Confirmation::Held);
        assert!(matches!(
            judge(&[0.8, 0.99].repeat(14)),
            Confirmation::Marginal { .. }
        ));
        assert_eq!(judge(&[0.8, 0.99].repeat(15)), Confirmation::Held);
    }

    #[test]
    fn one_failure_fails() {
        let mut samples = passes(&[0.1; 100]);
        samples[50].status = Status::Overloaded;
        for judge in [Confirmation::of_simulations, Confirmation::of_live_runs] {
            assert_eq!(judge(&samples), Confirmation::Failed);
            assert_eq!(judge(&[]), Confirmation::Failed);
        }
    }
}
