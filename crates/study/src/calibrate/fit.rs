//! Fits the parameters by Levenberg-Marquardt, with the simulator as the model function.
//!
//! Parameters and metrics are taken as logarithms, so costs stay positive and errors are relative.

use rmpfit::{MPConfig, MPError, MPFitter, MPMaxFev, MPPar, MPResult};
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
/// Finite differences must exceed the simulation's own noise.
const STEP: f64 = 0.3;
const ITERATIONS: usize = 4;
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
    config: MPConfig,
    bounds: Vec<MPPar>,
    error: Option<StudyError>,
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
        runs: ITERATIONS * count * scenarios.len(),
        ..Forecast::default()
    });
    let bound = |_| MPPar {
        step: STEP,
        ..MPPar::new()
    };
    let mut problem = Problem {
        start: parameters
            .iter()
            .map(|one| one.start(&lab.scenario.settings, measurements))
            .collect(),
        cores: measurements.hosts.cores.unwrap_or(CORES[0]),
        config: MPConfig {
            ftol: 0.003,
            xtol: 0.003,
            step_factor: 1.0,
            max_iter: ITERATIONS + 1,
            max_fev: MPMaxFev::Limited(ITERATIONS * (count + 3)),
            ..MPConfig::new()
        },
        bounds: (0..count).map(bound).collect(),
        evaluated: Vec::new(),
        error: None,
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
    match (problem.mpfit(&mut offsets), problem.error.take()) {
        (_, Some(error)) => Err(error),
        (Err(error), None) => Err(StudyError::Environment(format!("the fit failed: {error}"))),
        (Ok(_), None) => Ok(problem.entries(&offsets)),
    }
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
        // Each case keeps its seed, so that differences come from the parameters.
        let trial = |index: usize| {
            let mut scenario = self.scenarios[missing[index]].clone();
            let (settings, model) = (&mut scenario.settings, model.clone());
            (settings.cpu, settings.server, settings.raft) = (model.cpu, model.server, model.raft);
            (settings.disk, settings.network) = (model.disk, model.network);
            Trial::new(scenario, missing[index])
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

impl MPFitter for Problem<'_, '_> {
    fn eval(&mut self, offsets: &[f64], deviates: &mut [f64]) -> MPResult<()> {
        let residuals = self.residuals(offsets).map_err(|error| {
            self.error = Some(error);
            MPError::Eval
        })?;
        deviates.copy_from_slice(&residuals);
        Ok(())
    }

    fn number_of_points(&self) -> usize {
        WEIGHTS.len() * self.scenarios.len() + self.parameters.len()
    }

    fn config(&self) -> &MPConfig {
        &self.config
    }

    fn parameters(&self) -> &[MPPar] {
        &self.bounds
    }
}
