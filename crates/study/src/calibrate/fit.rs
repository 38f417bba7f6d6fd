//! Fits the parameters by least squares, with the simulator as the model function.
//!
//! Simulations are noisy, and an optimiser that rejects uphill steps stops at the first lucky one. So
//! Levenberg-Marquardt solves a linearisation instead, every step is taken, and the last steps average over seeds.
//! Parameters and metrics are taken as logarithms, so costs stay positive and errors are relative.

use rmpfit::{MPFitter, MPResult};
use tidegate_core::machine::Time;
use tidegate_scenario::Scenario;

use super::measure::{Figures, Measurements, Metric, Observation, P50, P99, THROUGHPUT, median};
use super::parameters::{Entry, Parameter, deployment};
use crate::{Forecast, Lab, StudyError, Trial};

/// Latency scatters more than throughput, and in a closed loop p50 mostly repeats it.
const WEIGHTS: [(Metric, f64); 3] = [(THROUGHPUT, 1.0), (P50, 0.25), (P99, 0.35)];
/// The pull towards the starting values. It decides between costs that the measurements cannot separate, and
/// follows their scatter within these bounds.
const PRIOR: (f64, f64) = (0.02, 0.1);
/// Larger errors count less than quadratically (pseudo-Huber loss), so that one outlier cannot bend the fit.
const OUTLIER: f64 = 0.25;
/// The finite difference of each linearisation. It must exceed the noise, and alternates to cancel curvature.
const DIFFERENCES: [f64; 3] = [0.35, -0.35, 0.35];
/// The share of each step that is taken after a linearisation, and then at the end.
const GAINS: [f64; 3] = [1.0; 3];
const FINAL_GAINS: [f64; 6] = [0.6, 0.5, 0.4, 0.3, 0.25, 0.2];
/// A penalty on the length of a step, and a limit, which keep it where the linearisation holds.
const DAMPING: f64 = 0.1;
const MAX_STEP: f64 = 0.5;
/// A case is simulated for half of its live length if that covers this many round trips.
const MIN_ROUND_TRIPS: f64 = 40.0;
const SCALING_PASSES: usize = 2;
/// The core counts that are tried when the real one is unknown.
const CORES: [u16; 5] = [4, 1, 2, 8, 16];

struct Problem<'p, 'l> {
    lab: &'p mut Lab<'l>,
    measurements: &'p Measurements,
    scenarios: Vec<Scenario>,
    parameters: Vec<Parameter>,
    start: Vec<f64>,
    cores: u16,
    /// Earlier evaluations. A case is not simulated again for a change that cannot affect it.
    evaluated: Vec<(Vec<f64>, Vec<Figures>)>,
    /// Selects the seeds.
    draw: usize,
}

/// Returns the keys of the fitted calibration. The lab's scenario provides the starting values.
pub(super) fn fit(
    lab: &mut Lab<'_>,
    measurements: &Measurements,
) -> Result<Vec<Entry>, StudyError> {
    let parameters = Parameter::all(measurements);
    let count = parameters.len();
    let scenarios = measurements.observations.iter().map(|one| {
        let half = Time::from_nanos(measurements.length().as_nanos() / 2);
        let is_enough = half.as_nanos() as f64 >= MIN_ROUND_TRIPS * one.median().p50_ns;
        one.case.scenario(
            lab.scenario,
            measurements.warm_up.0,
            if is_enough {
                half
            } else {
                measurements.length()
            },
        )
    });
    let scenarios = scenarios.collect::<Result<Vec<_>, _>>()?;
    lab.runner.begin(Forecast {
        runs: DIFFERENCES.len() * (count + GAINS.len()) * scenarios.len(),
        ..Forecast::default()
    });
    let mut problem = Problem {
        start: parameters
            .iter()
            .map(|one| one.start(&lab.scenario.settings, measurements))
            .collect(),
        cores: measurements.hosts.cores.unwrap_or(CORES[0]),
        evaluated: Vec::new(),
        draw: 0,
        lab,
        measurements,
        scenarios,
        parameters,
    };
    let mut offsets = vec![0.0; count];
    problem.scale(&offsets)?;
    if measurements.hosts.cores.is_none() {
        problem.choose_cores(&offsets)?;
    }
    let mut jacobian: Vec<Vec<f64>> = Vec::new();
    for difference in DIFFERENCES {
        let mut latest = problem.jacobian(&offsets, difference)?;
        for (new, old) in latest.iter_mut().flatten().zip(jacobian.iter().flatten()) {
            *new = new.midpoint(*old);
        }
        jacobian = latest;
        problem.descend(&mut offsets, &jacobian, &GAINS)?;
    }
    problem.descend(&mut offsets, &jacobian, &FINAL_GAINS)?;
    Ok(problem.entries(&offsets))
}

/// `base` with these keys.
pub(super) fn calibrated(base: &Scenario, entries: &[Entry]) -> Result<Scenario, StudyError> {
    let keys: Vec<String> = entries
        .iter()
        .map(|entry| format!("{}={}", entry.key, entry.value))
        .collect();
    let mut scenario = base.clone();
    scenario.apply_set(&keys)?;
    Ok(scenario)
}

impl Problem<'_, '_> {
    fn entries(&self, offsets: &[f64]) -> Vec<Entry> {
        let values = self
            .start
            .iter()
            .zip(offsets)
            .map(|(start, offset)| start * offset.exp());
        let mut entries = deployment(self.measurements, self.cores);
        entries.extend(
            self.parameters
                .iter()
                .zip(values)
                .map(|(one, value)| one.with(value)),
        );
        entries
    }

    /// Scales all starting costs to the overall speed of the target, including those that no case measures.
    fn scale(&mut self, origin: &[f64]) -> Result<(), StudyError> {
        for _ in 0..SCALING_PASSES {
            let simulated = self.simulate(origin)?;
            // A case that mostly waits for the network says little about the processors.
            let round_trip = self.measurements.fastest_ack.0.as_nanos() as f64;
            let is_queued = |one: &Observation| {
                self.measurements.hosts.shared || one.median().p50_ns > 2.0 * round_trip
            };
            let pairs = simulated
                .iter()
                .zip(&self.measurements.observations)
                .filter(|(_, one)| is_queued(one));
            if pairs.clone().next().is_none() {
                self.evaluated.clear();
                break;
            }
            let factor = median(
                pairs.map(|(simulated, one)| THROUGHPUT(simulated) / THROUGHPUT(&one.median())),
            );
            for (start, _) in self
                .start
                .iter_mut()
                .zip(&self.parameters)
                .filter(|(_, one)| one.is_cost())
            {
                *start *= factor.clamp(0.1, 10.0);
            }
            self.evaluated.clear();
        }
        Ok(())
    }

    fn choose_cores(&mut self, origin: &[f64]) -> Result<(), StudyError> {
        let mut best = (f64::INFINITY, self.cores, self.start.clone());
        let start = self.start.clone();
        for cores in CORES {
            self.start.clone_from(&start);
            self.cores = cores;
            self.scale(origin)?;
            let loss: f64 = self
                .residuals(origin)?
                .iter()
                .map(|residual| residual * residual)
                .sum();
            self.evaluated.clear();
            if loss < best.0 {
                best = (loss, cores, self.start.clone());
            }
        }
        (_, self.cores, self.start) = best;
        Ok(())
    }

    /// The derivatives of the residuals, by parameter.
    fn jacobian(&mut self, offsets: &[f64], difference: f64) -> Result<Vec<Vec<f64>>, StudyError> {
        let base = self.residuals(offsets)?;
        (0..offsets.len())
            .map(|index| {
                let mut moved = offsets.to_vec();
                moved[index] += difference;
                let pairs = self.residuals(&moved)?.into_iter().zip(&base);
                Ok(pairs
                    .map(|(after, before)| (after - before) / difference)
                    .collect())
            })
            .collect()
    }

    /// Takes one step per gain, each from residuals with new seeds.
    fn descend(
        &mut self,
        offsets: &mut [f64],
        jacobian: &[Vec<f64>],
        gains: &[f64],
    ) -> Result<(), StudyError> {
        for gain in gains {
            self.draw += 1;
            self.evaluated.clear();
            let mut step = vec![0.0; offsets.len()];
            Linearisation {
                residuals: self.residuals(offsets)?,
                jacobian,
            }
            .mpfit(&mut step)
            .map_err(|error| StudyError::Environment(format!("the fit failed: {error}")))?;
            let longest = step
                .iter()
                .fold(MAX_STEP, |longest, step| step.abs().max(longest));
            for (offset, step) in offsets.iter_mut().zip(step) {
                *offset += gain * step * MAX_STEP / longest;
            }
        }
        Ok(())
    }

    fn simulate(&mut self, offsets: &[f64]) -> Result<Vec<Figures>, StudyError> {
        let known = |index: usize| {
            let case = &self.measurements.observations[index].case;
            let is_same = |earlier: &[f64]| {
                (0..offsets.len())
                    .all(|at| earlier[at] == offsets[at] || !(self.parameters[at].affects)(case))
            };
            self.evaluated
                .iter()
                .find(|(earlier, _)| is_same(earlier))
                .map(|(_, figures)| figures[index])
        };
        let mut figures: Vec<Option<Figures>> = (0..self.scenarios.len()).map(known).collect();
        let missing: Vec<usize> = (0..figures.len())
            .filter(|index| figures[*index].is_none())
            .collect();
        let model = calibrated(self.lab.scenario, &self.entries(offsets))?.settings;
        // Within a draw each case keeps its seed, so that differences come from the parameters.
        let trial = |index: usize| {
            let mut scenario = self.scenarios[missing[index]].clone();
            let (settings, model) = (&mut scenario.settings, model.clone());
            (settings.cpu, settings.server, settings.raft) = (model.cpu, model.server, model.raft);
            (settings.disk, settings.network) = (model.disk, model.network);
            Trial::new(scenario, self.draw * self.scenarios.len() + missing[index])
        };
        self.lab.run(missing.len(), trial, |index, sample| {
            figures[missing[index]] = Some(Figures::of(&sample));
        })?;
        let figures: Vec<Figures> = figures.into_iter().flatten().collect();
        self.evaluated.push((offsets.to_vec(), figures.clone()));
        Ok(figures)
    }

    fn residuals(&mut self, offsets: &[f64]) -> Result<Vec<f64>, StudyError> {
        let simulated = self.simulate(offsets)?;
        let errors = simulated
            .iter()
            .zip(&self.measurements.observations)
            .flat_map(|(simulated, one)| {
                let measured = one.median();
                WEIGHTS.map(|(metric, weight)| {
                    let error = (metric(simulated) / metric(&measured)).ln();
                    weight
                        * OUTLIER
                        * (2.0 * ((error / OUTLIER).hypot(1.0) - 1.0))
                            .sqrt()
                            .copysign(error)
                })
            });
        let prior = self
            .measurements
            .scatter(THROUGHPUT)
            .clamp(PRIOR.0, PRIOR.1);
        let priors = offsets
            .iter()
            .zip(&self.parameters)
            .map(|(offset, one)| prior * offset / one.uncertainty());
        Ok(errors.chain(priors).collect())
    }
}

/// The residuals as a linear function of the step.
struct Linearisation<'a> {
    residuals: Vec<f64>,
    jacobian: &'a [Vec<f64>],
}

impl MPFitter for Linearisation<'_> {
    fn eval(&mut self, step: &[f64], deviates: &mut [f64]) -> MPResult<()> {
        let predicted = self.residuals.iter().enumerate().map(|(row, residual)| {
            residual
                + self
                    .jacobian
                    .iter()
                    .zip(step)
                    .map(|(column, step)| column[row] * step)
                    .sum::<f64>()
        });
        for (deviate, value) in deviates
            .iter_mut()
            .zip(predicted.chain(step.iter().map(|step| DAMPING * step)))
        {
            *deviate = value;
        }
        Ok(())
    }

    fn number_of_points(&self) -> usize {
        self.residuals.len() + self.jacobian.len()
    }
}
