//! Turns a limit that one run has met into one that holds on other seeds and in a longer run.
//!
//! Near a limit, chance decides whether a run passes. So the limit backs off until several seeds and a long run pass,
//! and then by a guard band. Fresh seeds must pass there too, by more than they scatter.

use std::collections::VecDeque;

use tidegate_scenario::Spec;

use crate::sample::Status;
use crate::{Lab, Sample, StudyError, Trial};

/// How much longer the long run is.
pub(crate) const LONG_RUN: f64 = 4.0;
/// The steps by which each successive failure moves the limit.
const BACK_OFF: [i32; 10] = [1, 1, 1, 2, 2, 3, 4, 6, 8, 12];
/// The same for the attempts with fresh seeds, after the guard band.
const FINAL_BACK_OFF: [i32; 4] = [0, 1, 1, 3];
/// The SLO must be met by this many standard deviations, which 98 % of normally distributed runs do.
const DEVIATIONS: f64 = 2.0;
/// If the p99 of all runs is within this factor, chance plays no part, and half the guard band is enough.
const REPEATABLE: f64 = 1.02;

/// How thoroughly a limit is checked.
#[derive(Clone, Copy)]
pub(crate) struct Hold {
    /// The repeat index of the first fresh seed.
    pub(crate) first_repeat: usize,
    /// Seeds that must pass before the guard band is applied.
    pub(crate) seeds: usize,
    pub(crate) long_run: bool,
    /// Seeds that must pass after it. With none, there is no guard band.
    pub(crate) final_seeds: usize,
    /// The factor of one step towards safety, and of the guard band.
    pub(crate) step: f64,
    /// The limit does not back off beyond this value.
    pub(crate) bound: f64,
}

/// One of the runs that check a limit.
#[derive(Clone, Copy)]
pub(crate) struct Check {
    pub(crate) value: f64,
    pub(crate) repeat: usize,
    pub(crate) is_long: bool,
}

/// A limit that holds.
pub(crate) struct Held {
    pub(crate) value: f64,
    /// The limit before the guard band.
    pub(crate) unguarded: f64,
    /// The runs at `value`.
    pub(crate) samples: Vec<Sample>,
    /// Whether the fresh seeds passed by less than they scatter, or failed.
    pub(crate) is_marginal: bool,
}

/// Builds the scenario of a check.
pub(crate) type Variant<'a> = &'a (dyn Fn(Check) -> Spec + Sync);

impl Hold {
    pub(crate) fn runs(self) -> usize {
        self.seeds + usize::from(self.long_run) + self.final_seeds
    }

    /// Backs off from `start`. Returns `None` if nothing up to the bound holds. `log` receives every run.
    pub(crate) fn run(
        self,
        lab: &mut Lab<'_>,
        start: f64,
        variant: Variant<'_>,
        log: &mut Vec<(Check, Sample)>,
    ) -> Result<Option<Held>, StudyError> {
        let mut runs = Runs { lab, variant, log };
        let earlier = runs.log.len();
        let Some(unguarded) = self.back_off(&mut runs, start)? else {
            return Ok(None);
        };
        let passed = || {
            runs.log[earlier..]
                .iter()
                .filter(|(_, sample)| sample.status == Status::Ok)
        };
        let at_limit = passed().filter(|(check, _)| check.value == unguarded);
        let mut held = Held {
            value: unguarded,
            unguarded,
            samples: at_limit.map(|(_, sample)| sample.clone()).collect(),
            is_marginal: self.final_seeds > 0,
        };
        if self.final_seeds == 0 {
            return Ok(Some(held));
        }
        let p99 = || passed().filter_map(|(_, sample)| sample.p99_ns);
        let is_repeatable =
            p99().fold(0.0, f64::max) <= REPEATABLE * p99().fold(f64::INFINITY, f64::min);
        let mut value = unguarded
            * if is_repeatable {
                self.step.sqrt()
            } else {
                self.step
            };
        let mut lowest_risk = f64::INFINITY;
        for (attempt, steps) in FINAL_BACK_OFF.into_iter().enumerate() {
            value = round_down(value * self.step.powi(steps)).max(self.bound);
            let first = self.first_repeat + self.seeds + 1 + attempt * self.final_seeds;
            let checks = (first..first + self.final_seeds).map(|repeat| Check {
                value,
                repeat,
                is_long: false,
            });
            let samples = runs.execute(&checks.collect::<Vec<_>>())?;
            let risk = likely_worst_ratio(&samples);
            if samples.iter().all(|sample| sample.status == Status::Ok) && risk < lowest_risk {
                lowest_risk = risk;
                // Three live runs say little about their scatter.
                held.is_marginal = risk > 1.0 && !runs.lab.is_live();
                (held.value, held.samples) = (value, samples);
            }
            if !held.is_marginal || value == self.bound {
                break;
            }
        }
        Ok(Some(held))
    }

    /// A seed that has passed is not repeated at a safer value. One that has failed is repeated first.
    fn back_off(self, runs: &mut Runs<'_, '_>, start: f64) -> Result<Option<f64>, StudyError> {
        let mut pending: VecDeque<(usize, bool)> = (0..self.seeds)
            .map(|seed| (self.first_repeat + seed, false))
            .collect();
        if self.long_run {
            pending.insert(self.seeds.min(2), (self.first_repeat + self.seeds, true));
        }
        let (mut value, mut steps, mut at_once) = (start, BACK_OFF.into_iter(), 2);
        while !pending.is_empty() {
            let round = pending.drain(..at_once.min(pending.len()));
            let checks: Vec<Check> = round
                .map(|(repeat, is_long)| Check {
                    value,
                    repeat,
                    is_long,
                })
                .collect();
            let samples = runs.execute(&checks)?;
            let failed = checks
                .iter()
                .zip(&samples)
                .filter(|(_, sample)| sample.status != Status::Ok);
            at_once = 0;
            for (check, _) in failed {
                pending.push_front((check.repeat, check.is_long));
                at_once += 1;
            }
            if at_once == 0 {
                at_once = pending.len();
                continue;
            }
            let Some(steps) = steps.next().filter(|_| value != self.bound) else {
                return Ok(None);
            };
            // A long run is too expensive to repeat in small steps.
            let is_long = pending.iter().take(at_once).any(|(_, is_long)| *is_long);
            value *= self
                .step
                .powf(f64::from(steps) * if is_long { 1.5 } else { 1.0 });
            value = if self.step < 1.0 {
                value.max(self.bound)
            } else {
                value.min(self.bound)
            };
        }
        Ok(Some(value))
    }
}

struct Runs<'a, 'lab> {
    lab: &'a mut Lab<'lab>,
    variant: Variant<'a>,
    log: &'a mut Vec<(Check, Sample)>,
}

impl Runs<'_, '_> {
    fn execute(&mut self, checks: &[Check]) -> Result<Vec<Sample>, StudyError> {
        let variant = self.variant;
        let mut samples = Vec::new();
        self.lab.run(
            checks.len(),
            |index| Trial::new(variant(checks[index]), checks[index].repeat),
            |index, sample| {
                self.log.push((checks[index], sample.clone()));
                samples.push(sample);
            },
        )?;
        Ok(samples)
    }
}

/// The SLO ratio that about one run in fifty exceeds.
fn likely_worst_ratio(samples: &[Sample]) -> f64 {
    let count = samples.len() as f64;
    let ratios = || samples.iter().map(|sample| sample.slo_ratio);
    let mean = ratios().sum::<f64>() / count;
    let squares: f64 = ratios().map(|ratio| (ratio - mean).powi(2)).sum();
    mean + DEVIATIONS * (squares / (count - 1.0).max(1.0)).sqrt()
}

/// Keeps the three significant digits that reports print, so that the printed figure is the one that holds.
pub(crate) fn round_down(value: f64) -> f64 {
    if !value.is_normal() {
        return value;
    }
    let exponent = value.log10().floor() as i32 - 2;
    let scale = 10_f64.powi(exponent.abs());
    // The tolerance keeps a value that is already round.
    match exponent < 0 {
        true => (value * scale + 1e-9).floor() / scale,
        false => (value / scale + 1e-9).floor() * scale,
    }
}

#[cfg(test)]
mod tests {
    use tidegate_scenario::{LiveServers, Slo};

    use super::*;
    use crate::{Forecast, Runner};

    /// Gives the SLO ratio of a run from its rate, its seed and whether it is long.
    struct Model(fn(f64, u64, bool) -> f64);

    impl Runner for Model {
        fn servers(&self) -> Option<LiveServers> {
            None
        }

        fn target(&self) -> String {
            String::new()
        }

        fn begin(&mut self, _: Forecast) {}

        fn run(
            &mut self,
            count: usize,
            _: &Slo,
            trial: &(dyn Fn(usize) -> Result<Trial, StudyError> + Sync),
            take: &mut dyn FnMut(usize, Sample) -> Result<(), StudyError>,
        ) -> Result<(), StudyError> {
            (0..count).try_for_each(|index| {
                let Trial { scenario, seed } = trial(index)?;
                let group = &scenario.config.publishers[0];
                let slo_ratio = self.0(group.rate_per_second.unwrap(), seed, group.batches == 0);
                let sample = Sample {
                    status: if slo_ratio < 1.0 {
                        Status::Ok
                    } else {
                        Status::MissesSlo
                    },
                    slo_ratio,
                    p99_ns: Some(slo_ratio),
                    ..Sample::default()
                };
                take(index, sample)
            })
        }
    }

    fn held(ratio: fn(f64, u64, bool) -> f64) -> Option<Held> {
        let scenario = Spec::parse("test.toml", "[[publishers]]").unwrap();
        let variant = |check: Check| {
            let mut scenario = scenario.clone();
            let group = &mut scenario.config.publishers[0];
            (group.rate_per_second, group.batches) = (Some(check.value), (!check.is_long).into());
            scenario
        };
        let mut model = Model(ratio);
        let mut lab = Lab::new(&scenario, &mut model, None, String::new()).unwrap();
        let hold = Hold {
            first_repeat: 1,
            seeds: 6,
            long_run: true,
            final_seeds: 4,
            step: 0.97,
            bound: 500.0,
        };
        hold.run(&mut lab, 1_000.0, &variant, &mut Vec::new())
            .unwrap()
    }

    #[test]
    fn repeatable_limit_barely_moves() {
        assert_eq!(held(|_, _, _| 0.9).unwrap().value, 984.0);
    }

    #[test]
    fn worst_seed_sets_the_limit() {
        let held = held(|rate, seed, _| rate / if seed == 6 { 900.0 } else { 1_100.0 }).unwrap();
        assert!((810.0..900.0).contains(&held.value), "{}", held.value);
    }

    #[test]
    fn long_run_sets_the_limit() {
        let held = held(|rate, _, is_long| rate / if is_long { 800.0 } else { 1_100.0 }).unwrap();
        assert!((720.0..800.0).contains(&held.value), "{}", held.value);
    }

    #[test]
    fn narrow_passes_are_marginal() {
        assert!(
            held(|_, seed, _| 0.9 + 0.09 * (seed % 2) as f64)
                .unwrap()
                .is_marginal
        );
    }

    #[test]
    fn persistent_failure_has_no_limit() {
        assert!(held(|_, seed, _| if seed == 3 { 2.0 } else { 0.5 }).is_none());
    }

    #[test]
    fn rounds_down_to_three_digits() {
        let rounded = [7_329.9, 90_200.0, 1.549, 0.029, 999.99].map(round_down);
        assert_eq!(rounded, [7_320.0, 90_200.0, 1.54, 0.029, 999.0]);
    }
}
