//! Fits the simulator's costs to a real cluster, and checks a calibration on settings that the fit did not use.

mod accuracy;
mod design;
mod fit;
mod measure;
mod parameters;
mod report;

use serde::{Deserialize, Serialize};
use tidegate_report::text::percent;
use tidegate_scenario::Scenario;

use self::accuracy::{Accuracy, Point};
pub use self::measure::Measurements;
use self::measure::{Figures, THROUGHPUT};
use crate::lab::Header;
use crate::{Forecast, Lab, StudyError, Trial};

/// The scenario from which all cases are derived.
pub const BASE: &str = "[stream]\nsubjects = [\"tidegate.{stream}.>\"]\n\
    [[publishers]]\nsubject = \"tidegate.{stream}.{publisher}\"\n";

/// If throughput scatters more than this between repeats, medians of a few runs mean little.
const MAX_SCATTER: f64 = 0.25;
/// A larger median throughput error means that the model does not describe the target.
const MAX_ERROR: f64 = 0.25;
const SIMULATED_REPEATS: usize = 3;

/// What is known about the servers' hosts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Hosts {
    /// For people.
    pub description: String,
    /// Whether the servers run on the load generator's host.
    pub shared: bool,
    /// Cores per host. If unknown, the count that fits best is chosen.
    pub cores: Option<u16>,
}

/// What to measure.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The servers' hosts.
    pub hosts: Hosts,
    /// Measure the settings of the check instead of those of the fit.
    pub unseen: bool,
    /// A limit on publishers, and thus on connections.
    pub max_publishers: Option<u32>,
}

/// Simulated against measured figures, after a fit or a check.
#[derive(Serialize)]
#[non_exhaustive]
pub struct Comparison {
    #[serde(flatten)]
    header: Header,
    is_check: bool,
    /// Why the calibration is not to be used.
    problem: Option<String>,
    accuracy: Accuracy,
    points: Vec<Point>,
    measurements: Measurements,
    /// The contents of the calibration file, if a fit succeeded.
    #[serde(skip)]
    pub fitted: Option<String>,
}

/// Measures the lab's target. Its scenario must derive from [`BASE`]. Also returns notes for the user.
///
/// # Errors
/// A run could not be executed, or too many settings failed.
pub fn measure(
    lab: &mut Lab<'_>,
    options: &Options,
) -> Result<(Measurements, Vec<String>), StudyError> {
    let design = if options.unseen {
        design::UNSEEN
    } else {
        design::FITTED
    };
    Ok((
        measure::measure(lab, design, options)?,
        lab.header.notes.clone(),
    ))
}

/// Fits a calibration to `measurements`, in a lab that simulates.
///
/// # Errors
/// A simulation could not be executed.
pub fn fit(lab: &mut Lab<'_>, measurements: Measurements) -> Result<Comparison, StudyError> {
    let entries = match noise(&measurements) {
        None => fit::fit(lab, &measurements)?,
        Some(_) => Vec::new(),
    };
    let mut comparison = compare(
        lab,
        &fit::calibrated(lab.scenario, &entries)?,
        measurements,
        false,
    )?;
    if comparison.problem.is_none() {
        let accuracy = comparison.accuracy.to_string();
        comparison.fitted = Some(parameters::file(
            &entries,
            &comparison.measurements,
            &accuracy,
        ));
    }
    Ok(comparison)
}

/// Compares the calibration of the lab's scenario with `measurements`.
///
/// # Errors
/// A simulation could not be executed.
pub fn check(lab: &mut Lab<'_>, measurements: Measurements) -> Result<Comparison, StudyError> {
    lab.runner.begin(Forecast::default());
    compare(lab, lab.scenario, measurements, true)
}

fn noise(measurements: &Measurements) -> Option<String> {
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

fn compare(
    lab: &mut Lab<'_>,
    base: &Scenario,
    measurements: Measurements,
    is_check: bool,
) -> Result<Comparison, StudyError> {
    let observations = &measurements.observations;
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
    lab.run(scenarios.len() * SIMULATED_REPEATS, trial, |_, sample| {
        simulated.push(Figures::of(&sample));
    })?;
    let pairs = observations.iter().zip(simulated.chunks(SIMULATED_REPEATS));
    let points: Vec<Point> = pairs
        .map(|(one, runs)| Point::new(one, Figures::median(runs)))
        .collect();
    let accuracy = Accuracy::of(&points, &measurements);
    let misfit = (accuracy.throughput.median_error > MAX_ERROR).then(|| {
        let advice = match is_check {
            true => "calibrate again on these servers",
            false => {
                "check that the servers are otherwise idle, and give their core count with --cores"
            }
        };
        format!("the simulator does not match these servers ({accuracy}); {advice}")
    });
    let mut header = lab.finish(Ok(()))?;
    header.world = tidegate_report::World::Live;
    header.workload = format!(
        "nats-server {}; {}",
        measurements.server_version, measurements.hosts.description
    );
    header.runs = observations.iter().map(|one| one.runs.len()).sum();
    header.calibration.take_if(|_| !is_check);
    Ok(Comparison {
        header,
        is_check,
        problem: noise(&measurements).or(misfit),
        accuracy,
        points,
        measurements,
        fitted: None,
    })
}
