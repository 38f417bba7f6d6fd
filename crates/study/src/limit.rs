//! Turns a limit that one run has met into one that [holds](crate::confirmation).
//!
//! Near a limit, the seed decides whether a run passes. So the limit first backs off until a few seeds and the long run
//! pass, and then by a guard band. There it is confirmed on fresh seeds. If one of them fails, the limit backs off
//! until that seed passes, and is confirmed on twice as many new ones. The result is therefore always on the safe side
//! of every run that failed.

use std::collections::VecDeque;
use std::ops::Range;

use tidegate_scenario::Spec;

use crate::confirmation::{CONCLUSIVE_SEEDS, Confirmation, FRESH_SEEDS, fewest_seeds};
use crate::sample::Status;
use crate::{Evaluator, Sample, StudyError, Trial, bisect, workload};

/// The factor of one step down, and of the guard band. Three of them stay within 10 % of the true limit.
pub(crate) const STEP: f64 = 0.97;
/// A long run is too expensive to repeat in small steps, so its steps count this many times.
const LONG_RUN_STEPS: f64 = 1.5;
/// If the p99 of all runs is within this factor, the seed plays no part, and half the guard band is enough.
const REPEATABLE: f64 = 1.02;
/// The first round of screening has only this many runs, because it is the likeliest to fail.
const FIRST_ROUND: usize = 2;

/// How a limit is searched. Its value is whatever the study varies: a rate, or a factor on a load or a round trip.
#[derive(Clone, Copy)]
pub(crate) struct LimitSearch {
    /// The value that one run has met.
    pub(crate) start: f64,
    /// The safest value to try. If it equals `start`, only that value is confirmed.
    pub(crate) bound: f64,
    /// The factor of one step towards the bound.
    pub(crate) step: f64,
    /// The repeat index of the first seed that the study has not used.
    pub(crate) first_repeat: usize,
    /// Seeds that must pass before the guard band is applied.
    pub(crate) screening_seeds: usize,
    /// Whether a long run must pass too.
    pub(crate) long_run: bool,
    pub(crate) guard_band: bool,
    /// Whether a rare event can decide a run: faults strike while the load runs, or it has few random arrivals.
    pub(crate) is_erratic: bool,
    /// Above this value it does not matter why a run fails, so it may [stop early](Trial::stopping_early).
    pub(crate) stop_early_above: f64,
}

/// One of the runs that check a limit.
#[derive(Clone, Copy)]
pub(crate) struct Check {
    pub(crate) value: f64,
    pub(crate) repeat: usize,
    pub(crate) is_long: bool,
}

/// A limit that holds.
pub(crate) struct ConfirmedLimit {
    pub(crate) value: f64,
    /// The last value that passed the screening, before any guard band.
    pub(crate) unguarded: f64,
    /// The runs that confirmed `value`.
    pub(crate) samples: Vec<Sample>,
    /// Their repeat indices.
    pub(crate) repeats: Range<usize>,
}

/// Builds the scenario of a check.
pub(crate) type Variant<'a> = &'a dyn Fn(Check) -> Spec;

impl LimitSearch {
    /// A search that cannot move, and so only confirms `value` for variants of `scenario`.
    pub(crate) fn at(value: f64, scenario: &Spec, first_repeat: usize) -> Self {
        Self {
            start: value,
            bound: value,
            step: STEP,
            first_repeat,
            screening_seeds: 0,
            long_run: false,
            guard_band: false,
            is_erratic: workload::has_disruptions(&scenario.config),
            stop_early_above: f64::INFINITY,
        }
    }

    /// Returns `None` if nothing up to the bound holds. `log` receives every run; its last failure is then one at the
    /// bound.
    pub(crate) fn run(
        self,
        evaluator: &mut Evaluator<'_>,
        variant: Variant<'_>,
        log: &mut Vec<(Check, Sample)>,
    ) -> Result<Option<ConfirmedLimit>, StudyError> {
        let mut runs = Runs {
            evaluator,
            variant,
            log,
            next_repeat: self.first_repeat,
            stop_early_above: self.stop_early_above,
        };
        let Some(mut unguarded) = self.screen(&mut runs)? else {
            return Ok(None);
        };
        let guard_steps = match (self.guard_band, runs.are_repeatable()) {
            (false, _) => 0.0,
            (true, true) => 0.5,
            (true, false) => 1.0,
        };
        let mut value = self.printable(self.safer(unguarded, guard_steps));
        let mut seeds = fewest_seeds(runs.evaluator.is_live(), self.is_erratic);
        // One more step usually ends a marginal result, and costs fewer runs than a conclusive number of seeds.
        let mut may_step_aside = self.guard_band;
        let mut steps = 1.0;
        loop {
            let settle = !may_step_aside || value == self.bound;
            let attempt = runs.confirm(value, seeds, settle)?;
            match attempt.confirmation {
                Confirmation::Held => {
                    return Ok(Some(ConfirmedLimit {
                        value,
                        unguarded,
                        repeats: runs.next_repeat - attempt.samples.len()..runs.next_repeat,
                        samples: attempt.samples,
                    }));
                }
                Confirmation::Marginal { .. } => {
                    may_step_aside = false;
                    value = self.printable(self.safer(value, 1.0));
                }
                Confirmation::Failed => {
                    let Some(passing) = self.back_off(&mut runs, &attempt.failed, steps)? else {
                        return Ok(None);
                    };
                    unguarded = passing;
                    value = self.printable(passing);
                    // Otherwise one of many attempts would pass by luck, even if the value makes no difference.
                    steps *= 2.0;
                    if !runs.evaluator.is_live() {
                        seeds = (2 * seeds).min(CONCLUSIVE_SEEDS);
                    }
                }
            }
        }
    }

    /// Backs off until the screening seeds and the long run pass. A run that has passed is not repeated at a safer value.
    fn screen(self, runs: &mut Runs<'_, '_>) -> Result<Option<f64>, StudyError> {
        let mut value = self.start;
        let mut pending: VecDeque<Check> = runs.fresh(value, self.screening_seeds).into();
        if self.long_run {
            let long_run = Check {
                is_long: true,
                ..runs.fresh(value, 1)[0]
            };
            pending.insert(pending.len().min(FIRST_ROUND), long_run);
        }
        let mut round = FIRST_ROUND;
        while !pending.is_empty() {
            let checks: Vec<Check> = pending.drain(..round.min(pending.len())).collect();
            let failed = runs.failures_at(value, &checks)?;
            if !failed.is_empty() {
                match self.back_off(runs, &failed, 1.0)? {
                    Some(passing) => value = passing,
                    None => return Ok(None),
                }
            }
            round = pending.len();
        }
        Ok(Some(value))
    }

    /// The value at which the checks that `failed` pass, at least `first_steps` further on. The distance doubles until
    /// they do, and bisection then takes back what was too much.
    fn back_off(
        self,
        runs: &mut Runs<'_, '_>,
        failed: &[Check],
        first_steps: f64,
    ) -> Result<Option<f64>, StudyError> {
        let origin = failed[0].value;
        let has_long_run = failed.iter().any(|check| check.is_long);
        let unit = if has_long_run { LONG_RUN_STEPS } else { 1.0 };
        let mut steps = unit * first_steps;
        let mut failed = failed.to_vec();
        while failed[0].value != self.bound {
            let (failing, value) = (failed[0].value, self.safer(origin, steps));
            let still_failing = runs.failures_at(value, &failed)?;
            if !still_failing.is_empty() {
                failed = still_failing;
                steps *= 2.0;
            } else if failing == origin {
                return Ok(Some(value));
            } else {
                // A gap of one step is closed, and one of two is not.
                let resolution = self.step.max(self.step.recip()).powf(1.5 * unit);
                let passes = |middle| runs.failures_at(middle, &failed).map(|it| it.is_empty());
                return bisect::last_passing(value, failing, resolution, passes).map(Some);
            }
        }
        Ok(None)
    }

    /// The value that lies `steps` closer to the bound.
    fn safer(self, value: f64, steps: f64) -> f64 {
        self.within_bound(value * self.step.powf(steps))
    }

    /// Rounds towards the bound, so that the printed figure is the one that is confirmed.
    fn printable(self, value: f64) -> f64 {
        if self.step < 1.0 {
            self.within_bound(round_down(value))
        } else {
            self.within_bound(round_up(value))
        }
    }

    fn within_bound(self, value: f64) -> f64 {
        if self.step < 1.0 {
            value.max(self.bound)
        } else {
            value.min(self.bound)
        }
    }
}

/// The runs of one limit search.
struct Runs<'a, 'study> {
    evaluator: &'a mut Evaluator<'study>,
    variant: Variant<'a>,
    log: &'a mut Vec<(Check, Sample)>,
    next_repeat: usize,
    stop_early_above: f64,
}

/// An attempt to confirm one value.
struct Attempt {
    confirmation: Confirmation,
    samples: Vec<Sample>,
    failed: Vec<Check>,
}

impl Runs<'_, '_> {
    /// Checks with seeds that have not been used yet.
    fn fresh(&mut self, value: f64, count: usize) -> Vec<Check> {
        let repeats = self.next_repeat..self.next_repeat + count;
        self.next_repeat += count;
        let check = |repeat| Check {
            value,
            repeat,
            is_long: false,
        };
        repeats.map(check).collect()
    }

    /// Runs `seeds` fresh seeds, a few at a time so that a failure ends the attempt early. With `settle`, further seeds
    /// are added for as long as the result is marginal.
    fn confirm(&mut self, value: f64, seeds: usize, settle: bool) -> Result<Attempt, StudyError> {
        let mut samples = Vec::new();
        loop {
            let wanted = if samples.len() < seeds {
                seeds
            } else {
                CONCLUSIVE_SEEDS
            };
            let checks = self.fresh(value, (wanted - samples.len()).min(FRESH_SEEDS));
            let batch = self.execute(&checks)?;
            let failed = failures(&checks, &batch);
            samples.extend(batch);
            let confirmation = if self.evaluator.is_live() {
                Confirmation::of_live_runs(&samples)
            } else {
                Confirmation::of_simulations(&samples)
            };
            let is_decided = match confirmation {
                Confirmation::Failed => true,
                Confirmation::Held => samples.len() >= seeds,
                Confirmation::Marginal { .. } => samples.len() >= seeds && !settle,
            };
            if is_decided {
                return Ok(Attempt {
                    confirmation,
                    samples,
                    failed,
                });
            }
        }
    }

    /// Runs `checks` at another value, and returns those that fail there.
    fn failures_at(&mut self, value: f64, checks: &[Check]) -> Result<Vec<Check>, StudyError> {
        let moved: Vec<Check> = checks
            .iter()
            .map(|check| Check { value, ..*check })
            .collect();
        let samples = self.execute(&moved)?;
        Ok(failures(&moved, &samples))
    }

    fn execute(&mut self, checks: &[Check]) -> Result<Vec<Sample>, StudyError> {
        let mut samples = Vec::new();
        let slo = self.evaluator.slo.clone();
        let trial = |check: Check| {
            let trial = Trial::new((self.variant)(check), check.repeat);
            if check.value > self.stop_early_above {
                trial.stopping_early(&slo)
            } else {
                trial
            }
        };
        self.evaluator.run(
            checks.len(),
            |index| trial(checks[index]),
            |index, sample| {
                self.log.push((checks[index], sample.clone()));
                samples.push(sample);
            },
        )?;
        Ok(samples)
    }

    fn are_repeatable(&self) -> bool {
        let samples = self.log.iter().map(|(_, sample)| sample);
        let passed = samples.filter(|sample| sample.status == Status::Ok);
        let p99 = passed.filter_map(|sample| sample.p99_ns);
        p99.clone().fold(0.0, f64::max) <= REPEATABLE * p99.fold(f64::INFINITY, f64::min)
    }
}

fn failures(checks: &[Check], samples: &[Sample]) -> Vec<Check> {
    let runs = checks.iter().zip(samples);
    runs.filter(|(_, sample)| sample.status != Status::Ok)
        .map(|(check, _)| *check)
        .collect()
}

/// Keeps the three significant digits that reports print.
pub(crate) fn round_down(value: f64) -> f64 {
    if !value.is_normal() {
        return value;
    }
    let exponent = value.abs().log10().floor() as i32 - 2;
    let scale = 10_f64.powi(exponent.abs());
    // The tolerance keeps a value that is already round.
    if exponent < 0 {
        (value * scale + 1e-9).floor() / scale
    } else {
        (value / scale + 1e-9).floor() * scale
    }
}

fn round_up(value: f64) -> f64 {
    -round_down(-value)
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;
    use tidegate_core::seed::Seed;

    use super::*;
    use crate::fake::{self, FakeRun, FakeRunner};

    const DOWNWARDS: LimitSearch = LimitSearch {
        start: 1_000.0,
        bound: 10.0,
        step: STEP,
        first_repeat: 1,
        screening_seeds: 4,
        long_run: true,
        guard_band: true,
        is_erratic: false,
        stop_early_above: 0.0,
    };

    /// Also asserts that no run failed at the result, or on its safe side.
    fn find(search: LimitSearch, slo_ratio: fn(FakeRun) -> f64) -> Option<ConfirmedLimit> {
        let scenario = fake::load(1.0, false);
        let mut runner = FakeRunner::new(slo_ratio);
        let mut evaluator = Evaluator::new(&scenario, &mut runner, None, String::new()).unwrap();
        let mut log = Vec::new();
        let variant = |check: Check| fake::load(check.value, check.is_long);
        let limit = search.run(&mut evaluator, &variant, &mut log).unwrap()?;
        for (check, _) in log.iter().filter(|(_, one)| one.status != Status::Ok) {
            assert_ne!(check.value, limit.value);
            assert_eq!(check.value > limit.value, search.step < 1.0);
        }
        Some(limit)
    }

    fn value(slo_ratio: fn(FakeRun) -> f64) -> Option<f64> {
        find(DOWNWARDS, slo_ratio).map(|limit| limit.value)
    }

    /// A number from 0 to 1 that depends only on `seed`.
    fn noise(seed: u64) -> f64 {
        Seed(seed).generator("noise", 0).random_range(0.0..1.0)
    }

    #[test]
    fn repeatable_limit_barely_moves() {
        assert_eq!(value(|_| 0.9), Some(984.0));
    }

    #[test]
    fn worst_seed_sets_the_limit() {
        let limit = value(|run| run.rate / if run.seed == 5 { 900.0 } else { 1_100.0 }).unwrap();
        assert!((810.0..900.0).contains(&limit), "{limit}");
    }

    #[test]
    fn long_run_sets_the_limit() {
        let limit = value(|run| run.rate / if run.is_long { 800.0 } else { 1_100.0 }).unwrap();
        assert!((720.0..800.0).contains(&limit), "{limit}");
    }

    #[test]
    fn late_failure_lowers_the_limit() {
        let limit = value(|run| run.rate / if run.seed == 9 { 100.0 } else { 1_100.0 }).unwrap();
        assert!((90.0..100.0).contains(&limit), "{limit}");
    }

    #[test]
    fn narrow_passes_take_many_seeds() {
        let limit = find(DOWNWARDS, |run| 0.8 + 0.19 * (run.seed % 2) as f64).unwrap();
        assert_eq!(limit.samples.len(), CONCLUSIVE_SEEDS);
        assert!(limit.value > 900.0, "{}", limit.value);
    }

    #[test]
    fn persistent_failure_has_no_limit() {
        assert_eq!(value(|run| if run.seed == 3 { 2.0 } else { 0.5 }), None);
        assert_eq!(value(|run| if run.seed == 9 { 2.0 } else { 0.5 }), None);
    }

    #[test]
    fn retries_do_not_pass_by_luck() {
        // A quarter of the runs fail, whatever the rate, and a seed that failed may pass at the next rate.
        let ratio = |run: FakeRun| 0.4 + 0.8 * noise(run.seed ^ run.rate.to_bits());
        let searches = (0..40).map(|index| LimitSearch {
            first_repeat: 1_000 * index,
            ..DOWNWARDS
        });
        let lucky = searches.filter_map(|search| find(search, ratio)).count();
        assert!(lucky <= 4, "{lucky} of 40");
    }

    #[test]
    fn noisy_limits_hold_and_are_tight() {
        // Each seed has its own limit from 850 to 1,000, so 95 % of them pass at 857.
        let ratio = |run: FakeRun| (run.rate / (850.0 + 150.0 * noise(run.seed))).powi(2);
        let (mut passing, mut tight) = (0.0, 0);
        for index in 0..40 {
            let search = LimitSearch {
                first_repeat: 1_000 * index,
                ..DOWNWARDS
            };
            let limit = find(search, ratio).unwrap().value;
            assert!(limit > 0.8 * 857.0, "{limit}");
            tight += usize::from(limit >= 0.9 * 857.0);
            passing += ((1_000.0 - limit) / 150.0).min(1.0) / 40.0;
        }
        // The targets of the studies: 95 % of fresh seeds pass, and five in six limits reach 90 % of the true one.
        assert!(passing > 0.95, "{passing}");
        assert!(6 * tight >= 5 * 40, "{tight} of 40");
    }

    #[test]
    fn lower_limit_moves_up() {
        let upwards = LimitSearch {
            start: 100.0,
            bound: 1_000.0,
            step: STEP.recip(),
            ..DOWNWARDS
        };
        let limit = find(upwards, |run| 200.0 / run.rate).unwrap().value;
        assert!((200.0..220.0).contains(&limit), "{limit}");
    }

    #[test]
    fn rounds_to_three_digits() {
        let values = [7_329.9, 90_200.0, 1.549, 0.029, 999.99];
        assert_eq!(
            values.map(round_down),
            [7_320.0, 90_200.0, 1.54, 0.029, 999.0]
        );
        assert_eq!(
            values.map(round_up),
            [7_330.0, 90_200.0, 1.55, 0.029, 1_000.0]
        );
    }
}
