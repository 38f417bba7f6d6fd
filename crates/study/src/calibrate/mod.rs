//! Fits the simulator's costs to a real cluster, and checks a calibration on settings that the fit did not use.

mod accuracy;
mod design;
mod faults;
mod fit;
mod measure;
mod parameters;
mod report;
mod scaling;
mod surrogate;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidegate_report::text::percent;
use tidegate_scenario::{Calibration, Spec};

use self::accuracy::{Accuracy, Point};
use self::faults::FaultPoint;
use self::fit::Fitted;
pub use self::measure::Measurements;
use self::measure::{Figures, Observation, THROUGHPUT};
pub(crate) use self::parameters::one_way_latency;
use crate::header::Header;
use crate::warning::POOR_FIT;
use crate::{Evaluator, Forecast, StudyError, Trial};

/// The scenario from which all cases are derived.
pub const BASE: &str = "[stream]\nsubjects = [\"tidegate.{stream}.>\"]\n\
    [[publishers]]\nsubject = \"tidegate.{stream}.{publisher}\"\n";

/// If throughput scatters more than this between repeats, medians of a few runs mean little.
const MAX_SCATTER: f64 = 0.25;
/// A larger median throughput error means that the model does not describe the target.
const MAX_ERROR: f64 = 0.25;
/// If the control setting's throughput changes more than this during a sitting, the settings are not comparable.
const MAX_DRIFT: f64 = 0.4;
const SIMULATED_REPEATS: usize = 3;

/// What is known about the servers' hosts.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Hosts {
    /// The hosts, in words.
    pub description: String,
    /// Whether the servers run on the load generator's host.
    pub shared: bool,
    /// Cores per host. If unknown, the count that fits best is chosen.
    pub cores: Option<u16>,
    /// Threads of the load generator; one by default.
    pub client_threads: Option<u16>,
    /// The number of servers, if it is known. Otherwise a cluster is taken to have three.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub servers: Option<u8>,
}

/// What to measure.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The servers' hosts.
    pub hosts: Hosts,
    /// Measure the settings of the check instead of those of the fit.
    pub unseen: bool,
    /// Measure only the few settings that [`rescale`] needs.
    pub quick: bool,
    /// Repeat some settings with all processes confined to this many cores.
    pub fewer_cores: Option<u16>,
    /// A limit on publishers, and thus on connections.
    pub max_publishers: Option<u32>,
}

/// Simulated against measured figures, after a fit or a check.
#[derive(Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Comparison {
    #[serde(flatten)]
    header: Header,
    /// Whether an existing calibration was checked, rather than a new one fitted.
    is_check: bool,
    /// Why the calibration is not to be used. Null on success.
    problem: Option<String>,
    /// The errors over all settings.
    accuracy: Accuracy,
    /// Each setting.
    points: Vec<Point>,
    /// The settings with more and more streams, after a fit.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    scaling: Vec<Point>,
    /// Loss and gaps, if a check measured faults.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    faults: Vec<FaultPoint>,
    /// The change in the control setting's throughput between the first and the second half of the runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    drift: Option<f64>,
    /// After rescaling, the target's speed relative to the calibration.
    #[serde(skip_serializing_if = "Option::is_none")]
    speed: Option<f64>,
    /// The raw measurements.
    measurements: Measurements,
    /// The contents of the calibration file, if a fit succeeded.
    #[serde(skip)]
    pub fitted: Option<String>,
}

/// Measures the evaluator's target. Its scenario must derive from [`BASE`]. Also returns notes for the user.
///
/// # Errors
/// A run could not be executed, or too many settings failed.
pub fn measure(
    evaluator: &mut Evaluator<'_>,
    options: &Options,
) -> Result<(Measurements, Vec<String>), StudyError> {
    Ok((
        measure::measure(evaluator, options)?,
        evaluator.header.notes.clone(),
    ))
}

/// Adds runs with leader and follower faults to `measurements`. The evaluator must have at least three local servers, and
/// read its streams back. Also returns notes for the user.
///
/// # Errors
/// A run could not be executed.
pub fn measure_faults(
    evaluator: &mut Evaluator<'_>,
    measurements: &mut Measurements,
) -> Result<Vec<String>, StudyError> {
    measurements.faults = faults::measure(evaluator)?;
    Ok(evaluator.header.notes.clone())
}

/// Fits a calibration to `measurements`, in an evaluator that simulates.
///
/// # Errors
/// A simulation could not be executed.
pub fn fit(
    evaluator: &mut Evaluator<'_>,
    measurements: Measurements,
) -> Result<Comparison, StudyError> {
    let mut fitted = Fitted::default();
    if noise(&measurements).is_none() {
        fitted = fit::fit(evaluator, &measurements)?;
        fit_contention(evaluator, &measurements, &mut fitted)?;
    }
    conclude(evaluator, measurements, &fitted, None)
}

/// Replaces any contention of the starting calibration by the one that the scaling settings show.
fn fit_contention(
    evaluator: &mut Evaluator<'_>,
    measurements: &Measurements,
    fitted: &mut Fitted,
) -> Result<(), StudyError> {
    if measurements.scaling.is_empty() {
        return Ok(());
    }
    fitted
        .entries
        .retain(|entry| entry.key != parameters::CONTENTION);
    let mut base = fit::calibrated(evaluator.scenario, &fitted.entries)?;
    base.apply_set(&[format!("{}=0s", parameters::CONTENTION)])?;
    let points = simulate(evaluator, &base, measurements, &measurements.scaling)?;
    let cores = base.config.cpu.as_ref().map_or(1, |cpu| cpu.cores);
    if let Some(rate) = scaling::plateau(measurements, &points, cores) {
        fitted.entries.push(parameters::contention(rate));
    }
    Ok(())
}

/// Scales the costs of the evaluator's calibration by one factor, to the speed that `measurements` show.
///
/// # Errors
/// A simulation could not be executed.
pub fn rescale(
    evaluator: &mut Evaluator<'_>,
    measurements: Measurements,
) -> Result<Comparison, StudyError> {
    let fitted = fit::rescale(evaluator, &measurements)?;
    let prior = evaluator.scenario.calibration();
    let mut comparison = conclude(evaluator, measurements, &fitted, prior)?;
    comparison.speed = Some(fitted.speed);
    Ok(comparison)
}

/// `kept` is the calibration whose measured range still applies.
fn conclude(
    evaluator: &mut Evaluator<'_>,
    measurements: Measurements,
    fitted: &Fitted,
    kept: Option<&Calibration>,
) -> Result<Comparison, StudyError> {
    let calibrated = fit::calibrated(evaluator.scenario, &fitted.entries)?;
    let mut comparison = compare(evaluator, &calibrated, measurements, false)?;
    comparison.fitted = comparison.problem.is_none().then(|| {
        let measured = parameters::measured(&comparison.measurements, kept, fitted.speed);
        let accuracy = comparison.accuracy.to_string();
        parameters::file(&fitted.entries, &fitted.uncertainty, &measured, &accuracy)
    });
    Ok(comparison)
}

/// Compares the calibration of the evaluator's scenario with `measurements`.
///
/// # Errors
/// A simulation could not be executed.
pub fn check(
    evaluator: &mut Evaluator<'_>,
    measurements: Measurements,
) -> Result<Comparison, StudyError> {
    evaluator.runner.begin(Forecast::default());
    let mut base = evaluator.scenario.clone();
    base.apply_set(&[format!("cpu.servers={}", measurements.servers())])?;
    compare(evaluator, &base, measurements, true)
}

/// The lowest and highest throughput of `saturating` over the alternative costs of its calibration, as factors on its
/// own. `None` on real servers, and for a calibration without alternatives.
pub(crate) fn throughput_range(
    evaluator: &mut Evaluator<'_>,
    saturating: &Spec,
) -> Result<Option<[f64; 2]>, StudyError> {
    // Without `[cluster]`, the reference describes the machine that it was measured on, and not the user's.
    let is_transferred = evaluator.header.is_calibrated || saturating.config.cluster.is_some();
    let mut scenarios = saturating.calibration_alternatives()?;
    if evaluator.is_live() || !is_transferred || scenarios.is_empty() {
        return Ok(None);
    }
    scenarios.insert(0, saturating.clone());
    let mut rates = Vec::new();
    evaluator.run(
        scenarios.len(),
        |index| Trial::new(scenarios[index].clone(), 0),
        |_, sample| rates.push(sample.throughput_per_second.max(1.0)),
    )?;
    let factors = rates.iter().map(|rate| rate / rates[0]);
    Ok(Some(factors.fold([1.0; 2], |[low, high], factor| {
        [factor.min(low), factor.max(high)]
    })))
}

fn noise(measurements: &Measurements) -> Option<String> {
    if let Some(drift) = measurements.drift().filter(|drift| *drift > MAX_DRIFT) {
        return Some(format!(
            "the machine's speed drifted: the control setting's throughput changed by {} during the runs, and the \
             limit is {}; try again when it is steady",
            percent(drift),
            percent(MAX_DRIFT)
        ));
    }
    let scatter = measurements.scatter(THROUGHPUT);
    (scatter > MAX_SCATTER).then(|| {
        format!(
            "the machine is too noisy: repeats of one setting scatter by {} in throughput, and the limit is {}; stop \
             other work on the servers and on this host, then try again",
            percent(scatter),
            percent(MAX_SCATTER)
        )
    })
}

/// Simulates the settings of `observations` with the costs of `base`.
fn simulate(
    evaluator: &mut Evaluator<'_>,
    base: &Spec,
    measurements: &Measurements,
    observations: &[Observation],
) -> Result<Vec<Point>, StudyError> {
    let scenarios = observations.iter().map(|one| {
        one.case
            .scenario(base, measurements.warm_up.0, measurements.length())
    });
    let scenarios = scenarios.collect::<Result<Vec<_>, _>>()?;
    let mut simulated = Vec::new();
    let trial = |index: usize| {
        Trial::new(
            scenarios[index / SIMULATED_REPEATS].clone(),
            index % SIMULATED_REPEATS,
        )
    };
    evaluator.run(scenarios.len() * SIMULATED_REPEATS, trial, |_, sample| {
        simulated.push(Figures::of(&sample));
    })?;
    let pairs = observations.iter().zip(simulated.chunks(SIMULATED_REPEATS));
    Ok(pairs
        .map(|(one, runs)| Point::new(one, Figures::median(runs)))
        .collect())
}

fn compare(
    evaluator: &mut Evaluator<'_>,
    base: &Spec,
    measurements: Measurements,
    is_check: bool,
) -> Result<Comparison, StudyError> {
    let observations = &measurements.observations;
    let points = simulate(evaluator, base, &measurements, observations)?;
    let scaling = simulate(evaluator, base, &measurements, &measurements.scaling)?;
    let accuracy = Accuracy::of(&points, &measurements);
    let faults = faults::compare(evaluator, base, &measurements.faults)?;
    let misfit = (accuracy.throughput.median_error > MAX_ERROR).then(|| {
        let advice = if is_check {
            "if only their speed has changed, use --rescale, and otherwise calibrate again"
        } else {
            "check that the servers are otherwise idle, and give their core count with --cores"
        };
        format!("the simulator does not match these servers ({accuracy}); {advice}")
    });
    let mut header = evaluator.finish(Ok(()))?;
    header.world = tidegate_report::World::Live;
    header.workload = format!(
        "nats-server {}; {}",
        measurements.server_version, measurements.hosts.description
    );
    header.runs = observations
        .iter()
        .chain(&measurements.scaling)
        .map(|one| one.runs.len())
        .sum();
    if !is_check {
        header.calibration = None;
    }
    let problem = noise(&measurements).or(misfit);
    if problem.is_none()
        && let Some(misses) = accuracy::poor_fit(&points)
    {
        header.warn(POOR_FIT, &misses);
    }
    Ok(Comparison {
        header,
        is_check,
        problem,
        accuracy,
        points,
        scaling,
        faults,
        drift: measurements.drift(),
        speed: None,
        measurements,
        fitted: None,
    })
}
