//! Fits the parameters by least squares, with the simulator as the model function.
//!
//! Simulations are noisy, and an optimiser that rejects uphill steps stops at the first lucky one. So
//! Levenberg-Marquardt solves a [`Surrogate`] instead, every step is taken, and the last steps average over seeds.
//! Parameters and metrics are taken as logarithms, so costs stay positive and errors are relative.
//!
//! Measurements do not determine every cost. The fit is therefore repeated from displaced starting values, on resampled
//! runs. What these alternatives still disagree on is the calibration's uncertainty.

use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_scenario::{Spec, Uncertainty};

use super::design::Case;
use super::measure::{
    APPLY_LOOP, FOLLOWER_CPU, Figures, GENERATOR_CPU, INGEST_LOOP, LEADER_CPU, LOG_LOOP,
    Measurements, Metric, Observation, P50, P99, THROUGHPUT, median,
};
use super::parameters::{Entry, Parameter, deployment, inherited};
use super::surrogate::{Deviation, Prior, Surrogate};
use crate::{Evaluator, Forecast, StudyError, Trial};

/// Throughput as a time, which grows with the costs as the other metrics do.
const TIME_PER_MESSAGE: Metric = |figures| THROUGHPUT(figures).recip();

/// The weight of each metric in a case. Latency scatters more than throughput, and in a closed loop p50 mostly repeats
/// it. CPU time says little about costs while cores are idle, because runtimes then spin. A profile
/// measures single costs where the other metrics give only sums, and few cases have one, so it weighs most.
fn weights(case: &Case, servers: u8) -> [(Metric, f64); 9] {
    let cpu = if case.is_closed_loop() { 0.7 } else { 0.0 };
    let all_replicate = servers > 1 && case.replicas == servers;
    [
        (TIME_PER_MESSAGE, 1.0),
        (P50, 0.25),
        (P99, 0.35),
        (GENERATOR_CPU, cpu),
        (LEADER_CPU, cpu),
        (FOLLOWER_CPU, if all_replicate { cpu } else { 0.0 }),
        (INGEST_LOOP, 2.0),
        (LOG_LOOP, 2.0),
        (APPLY_LOOP, 2.0),
    ]
}

/// The pull towards the starting values. It decides between costs that the measurements cannot separate, and
/// follows their scatter within these bounds.
const PRIOR: (f64, f64) = (0.02, 0.1);
/// How often the slopes are measured. They change when another resource becomes the limit of a case.
const LINEARISATIONS: usize = 3;
/// The share of each step that is taken after a linearisation, and then at the end.
const GAINS: [f64; 3] = [1.0; 3];
const FINAL_GAINS: [f64; 14] = [
    1.0, 1.0, 1.0, 0.8, 0.6, 0.5, 0.4, 0.3, 0.25, 0.2, 0.16, 0.14, 0.12, 0.1,
];
/// The alternatives come in pairs that start at opposite displacements, a factor of three apart.
const ALTERNATIVES: usize = 6;
const DISPLACEMENT: f64 = 0.55;
const ALTERNATIVE_GAINS: [f64; 4] = [1.0, 1.0, 0.7, 0.4];
/// A case is simulated for half of its live length if that covers this many round trips.
const MIN_ROUND_TRIPS: f64 = 40.0;
const SCALING_PASSES: usize = 3;
/// The core counts that are tried when the real one is unknown.
const CORES: [u16; 5] = [4, 1, 2, 8, 16];

struct Problem<'p, 'l> {
    evaluator: &'p mut Evaluator<'l>,
    measurements: &'p Measurements,
    scenarios: Vec<Spec>,
    parameters: Vec<Parameter>,
    start: Vec<f64>,
    /// The factor by which the starting costs were scaled.
    slowdown: f64,
    /// The figures to match, by case, and the offsets that the prior pulls towards.
    targets: Vec<Figures>,
    centre: Vec<f64>,
    cores: u16,
    /// Earlier evaluations. A case is not simulated again for a change that cannot affect it.
    evaluated: Vec<(Vec<f64>, Vec<Figures>)>,
    /// Selects the seeds.
    draw: usize,
}

/// A fitted calibration.
#[derive(Default)]
pub(super) struct Fitted {
    pub(super) entries: Vec<Entry>,
    pub(super) uncertainty: Uncertainty,
    /// The target's speed relative to the starting calibration.
    pub(super) speed: f64,
}

/// Fits every parameter. The evaluator's scenario provides the starting values.
pub(super) fn fit(
    evaluator: &mut Evaluator<'_>,
    measurements: &Measurements,
) -> Result<Fitted, StudyError> {
    let mut problem = Problem::new(evaluator, measurements)?;
    let count = problem.parameters.len();
    let evaluations =
        LINEARISATIONS * (count + GAINS.len()) + ALTERNATIVES * ALTERNATIVE_GAINS.len();
    problem.announce(evaluations);
    let mut offsets = vec![0.0; count];
    problem.scale(&offsets)?;
    if measurements.hosts.cores.is_none() {
        problem.choose_cores(&offsets)?;
    }
    let probes = problem.parameters.iter().map(|one| one.probe());
    let mut surrogate = Surrogate::new(probes.collect());
    for _ in 0..LINEARISATIONS {
        surrogate.update(&offsets, |offsets| problem.deviations(offsets))?;
        problem.descend(&mut offsets, &surrogate, &GAINS)?;
    }
    // Short runs are noisier, and their percentiles differ, so the last steps simulate exactly what was measured.
    let measured = scenarios(problem.evaluator.scenario, measurements, |_| false)?;
    let shortened = std::mem::replace(&mut problem.scenarios, measured);
    problem.descend(&mut offsets, &surrogate, &FINAL_GAINS)?;
    problem.scenarios = shortened;
    let uncertainty = problem.uncertainty(&offsets, &surrogate)?;
    Ok(problem.conclude(&offsets, uncertainty))
}

/// Fits one factor on all costs of the evaluator's calibration.
pub(super) fn rescale(
    evaluator: &mut Evaluator<'_>,
    measurements: &Measurements,
) -> Result<Fitted, StudyError> {
    let prior = evaluator.scenario;
    let mut problem = Problem::new(evaluator, measurements)?;
    problem.announce(SCALING_PASSES);
    if let (None, Some(cpu)) = (measurements.hosts.cores, &prior.config.cpu) {
        problem.cores = cpu.cores;
    }
    let offsets = vec![0.0; problem.parameters.len()];
    problem.scale(&offsets)?;
    let uncertainty = prior.calibration().map(|prior| prior.uncertainty().clone());
    Ok(problem.conclude(&offsets, uncertainty.unwrap_or_default()))
}

/// `base` with these keys.
pub(super) fn calibrated(base: &Spec, entries: &[Entry]) -> Result<Spec, StudyError> {
    let keys: Vec<String> = entries
        .iter()
        .map(|entry| format!("{}={}", entry.key, entry.value))
        .collect();
    let mut scenario = base.clone();
    scenario.apply_set(&keys)?;
    Ok(scenario)
}

/// The scenario of each measured case, at the length of its live runs or half of it.
fn scenarios(
    base: &Spec,
    measurements: &Measurements,
    is_halved: impl Fn(&Observation) -> bool,
) -> Result<Vec<Spec>, StudyError> {
    let scenario = |one: &Observation| {
        let mut length = measurements.length();
        if is_halved(one) {
            length = Time::from_nanos(length.as_nanos() / 2);
        }
        Ok(one.case.scenario(base, measurements.warm_up.0, length)?)
    };
    measurements.observations.iter().map(scenario).collect()
}

impl<'p, 'l> Problem<'p, 'l> {
    fn new(
        evaluator: &'p mut Evaluator<'l>,
        measurements: &'p Measurements,
    ) -> Result<Self, StudyError> {
        let (parameters, observations) = (Parameter::all(measurements), &measurements.observations);
        let half_ns = measurements.length().as_nanos() as f64 / 2.0;
        let is_half_enough = |one: &Observation| half_ns >= MIN_ROUND_TRIPS * one.median().p50_ns;
        Ok(Self {
            scenarios: scenarios(evaluator.scenario, measurements, is_half_enough)?,
            start: parameters
                .iter()
                .map(|one| one.start(&evaluator.scenario.config, measurements))
                .collect(),
            slowdown: 1.0,
            targets: observations.iter().map(Observation::median).collect(),
            centre: vec![0.0; parameters.len()],
            cores: measurements.hosts.cores.unwrap_or(CORES[0]),
            evaluated: Vec::new(),
            draw: 0,
            evaluator,
            measurements,
            parameters,
        })
    }

    fn announce(&mut self, evaluations: usize) {
        self.evaluator.runner.begin(Forecast {
            runs: evaluations * self.scenarios.len(),
            ..Forecast::default()
        });
    }

    fn conclude(&self, offsets: &[f64], uncertainty: Uncertainty) -> Fitted {
        let mut entries = self.entries(offsets);
        entries.extend(inherited(self.evaluator.scenario, &entries, self.slowdown));
        Fitted {
            entries,
            uncertainty,
            speed: 1.0 / self.slowdown,
        }
    }

    /// The factors between `fitted` and each alternative fit. They include the drift during the measurements.
    fn uncertainty(
        &mut self,
        fitted: &[f64],
        surrogate: &Surrogate,
    ) -> Result<Uncertainty, StudyError> {
        let drift = self.measurements.drift().unwrap_or(0.0).ln_1p() / 2.0;
        let mut uncertainty = Uncertainty::new();
        for alternative in 0..ALTERNATIVES as u64 {
            let side = if alternative.is_multiple_of(2) {
                1.0
            } else {
                -1.0
            };
            let signs = Seed(alternative / 2);
            for (index, (centre, one)) in (0..).zip(self.centre.iter_mut().zip(&self.parameters)) {
                let is_raised = signs.child("sign", index).0.is_multiple_of(2);
                let displacement = if is_raised {
                    DISPLACEMENT
                } else {
                    -DISPLACEMENT
                };
                *centre = if one.is_cost() {
                    side * displacement
                } else {
                    0.0
                };
            }
            let observations = (0..).zip(&self.measurements.observations);
            self.targets = observations
                .map(|(case, one)| one.resampled(Seed(alternative).child("runs", case)))
                .collect();
            let mut offsets: Vec<f64> = fitted
                .iter()
                .zip(&self.centre)
                .map(|(a, b)| a + b)
                .collect();
            self.descend(&mut offsets, surrogate, &ALTERNATIVE_GAINS)?;
            for ((offset, fitted), one) in offsets.iter().zip(fitted).zip(&self.parameters) {
                let drifted = if one.is_cost() { side * drift } else { 0.0 };
                let factors = uncertainty.entry(one.key.to_owned()).or_default();
                factors.push((offset - fitted + drifted).exp());
            }
        }
        Ok(uncertainty)
    }

    fn entries(&self, offsets: &[f64]) -> Vec<Entry> {
        let values = self
            .start
            .iter()
            .zip(offsets)
            .map(|(start, offset)| start * offset.exp());
        let prior = &self.evaluator.scenario.config;
        let mut entries = deployment(prior, self.measurements, self.cores);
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
            )
            .clamp(0.1, 10.0);
            self.slowdown *= factor;
            for (start, _) in self
                .start
                .iter_mut()
                .zip(&self.parameters)
                .filter(|(_, one)| one.is_cost())
            {
                *start *= factor;
            }
            self.evaluated.clear();
        }
        Ok(())
    }

    fn choose_cores(&mut self, origin: &[f64]) -> Result<(), StudyError> {
        let (start, slowdown) = (self.start.clone(), self.slowdown);
        let mut best = (f64::INFINITY, self.cores, start.clone(), slowdown);
        for cores in CORES {
            self.start.clone_from(&start);
            (self.cores, self.slowdown) = (cores, slowdown);
            self.scale(origin)?;
            let loss: f64 = self
                .deviations(origin)?
                .iter()
                .map(|deviation| deviation.residual().powi(2))
                .sum();
            self.evaluated.clear();
            if loss < best.0 {
                best = (loss, cores, self.start.clone(), self.slowdown);
            }
        }
        (_, self.cores, self.start, self.slowdown) = best;
        Ok(())
    }

    /// Takes one step per gain, each from residuals with new seeds.
    fn descend(
        &mut self,
        offsets: &mut [f64],
        surrogate: &Surrogate,
        gains: &[f64],
    ) -> Result<(), StudyError> {
        let priors = self.priors();
        for gain in gains {
            self.draw += 1;
            self.evaluated.clear();
            let step = surrogate.step(offsets, &self.deviations(offsets)?, &priors)?;
            for (offset, step) in offsets.iter_mut().zip(step) {
                *offset += gain * step;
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
        let model = calibrated(self.evaluator.scenario, &self.entries(offsets))?.config;
        // Within a draw each case keeps its seed, so that differences come from the parameters.
        let trial = |index: usize| {
            let mut scenario = self.scenarios[missing[index]].clone();
            let (config, model) = (&mut scenario.config, model.clone());
            (config.cpu, config.server, config.raft) = (model.cpu, model.server, model.raft);
            (config.disk, config.network) = (model.disk, model.network);
            let fewer = self.measurements.observations[missing[index]].case.cores;
            if let (Some(cpu), Some(cores)) = (&mut config.cpu, fewer) {
                cpu.cores = cores;
            }
            Trial::new(scenario, self.draw * self.scenarios.len() + missing[index])
        };
        self.evaluator.run(missing.len(), trial, |index, sample| {
            figures[missing[index]] = Some(Figures::of(&sample));
        })?;
        let figures: Vec<Figures> = figures.into_iter().flatten().collect();
        self.evaluated.push((offsets.to_vec(), figures.clone()));
        Ok(figures)
    }

    fn deviations(&mut self, offsets: &[f64]) -> Result<Vec<Deviation>, StudyError> {
        let simulated = self.simulate(offsets)?;
        let servers = self.measurements.servers();
        let mut deviations = Vec::new();
        for (index, one) in self.measurements.observations.iter().enumerate() {
            for (metric, weight) in weights(&one.case, servers) {
                let error = (metric(&simulated[index]) / metric(&self.targets[index])).ln();
                // A metric may be unknown in one of the worlds.
                let error = if error.is_finite() { error } else { 0.0 };
                deviations.push(Deviation { error, weight });
            }
        }
        Ok(deviations)
    }

    fn priors(&self) -> Vec<Prior> {
        let pull = self
            .measurements
            .scatter(THROUGHPUT)
            .clamp(PRIOR.0, PRIOR.1);
        let parameters = self.parameters.iter().zip(&self.centre);
        parameters
            .map(|(one, &centre)| Prior {
                centre,
                weight: pull / one.uncertainty(),
            })
            .collect()
    }
}
