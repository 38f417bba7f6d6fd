//! The studies as library calls. `tidegate_study` chooses the runs and draws the conclusions; this module
//! executes the runs, on local threads, on workers or on real servers.

mod calibrate;
pub(crate) mod job;
mod options;
mod plan;
mod regret;
mod report;
mod runner;
pub(crate) mod worker_pool;

use tidegate_scenario::RunsIn;
use tidegate_study::capacity::Capacity;
use tidegate_study::sweep::Sweep;
use tidegate_study::tune::Tuning;
use tidegate_study::{Evaluator, Study, StudyError, Vary, with_study_defaults};

pub(crate) use self::calibrate::local_servers;
pub use self::calibrate::{CalibrateOptions, CalibrationSource, calibrate};
pub use self::options::{CapacityOptions, SweepOptions, TuneOptions};
pub(crate) use self::options::{Common, Step, Watcher};
pub use self::plan::PlanOptions;
pub(crate) use self::plan::plan;
pub use self::regret::TuneManyOptions;
pub(crate) use self::regret::tune_many;
pub use self::report::StudyReport;
use self::runner::StudyRunner;
use crate::{Error, Target};
use tidegate_scenario::Spec;

/// See [`crate::tune()`].
pub(crate) fn tune(
    scenario: &Spec,
    target: Target<'_>,
    options: TuneOptions<'_>,
) -> Result<StudyReport<Tuning>, Error> {
    let TuneOptions {
        common,
        confirm,
        margin,
    } = options;
    if !confirm {
        return run_study(scenario, target, &common, &[], |evaluator| {
            tidegate_study::tune::run(evaluator, margin)
        });
    }
    if matches!(target, Target::Simulator) {
        return Err(Error::Refused(
            "TuneOptions::confirm needs Target::Live".to_owned(),
        ));
    }
    let simulated = with_study_defaults(scenario, RunsIn::Sim, &[])?;
    let lenient = Common {
        strict: false,
        ..common.clone()
    };
    run_study(scenario, target, &common, &[], |live| {
        let mut runner = StudyRunner::new(Target::Simulator, &lenient);
        let mut simulator = Evaluator::new(&simulated, &mut runner, None, String::new())?;
        if let Some(command_line) = common.command_line {
            simulator.set_command_line(command_line);
        }
        tidegate_study::tune::confirm(&mut simulator, live, margin)
    })
}

/// See [`crate::capacity()`].
pub(crate) fn capacity(
    scenario: &Spec,
    target: Target<'_>,
    options: CapacityOptions<'_>,
) -> Result<StudyReport<Capacity>, Error> {
    let CapacityOptions { common, vary } = options;
    run_study(scenario, target, &common, vary.as_slice(), |evaluator| {
        tidegate_study::capacity::run(evaluator, vary.as_ref())
    })
}

/// See [`crate::sweep()`].
pub(crate) fn sweep(
    scenario: &Spec,
    target: Target<'_>,
    options: SweepOptions<'_>,
) -> Result<StudyReport<Sweep>, Error> {
    let SweepOptions {
        mut common,
        dimensions,
    } = options;
    // A sweep keeps its own journal.
    let journal = common.journal.take();
    run_study(scenario, target, &common, &dimensions, |evaluator| {
        tidegate_study::sweep::run(evaluator, &dimensions, journal.as_deref())
    })
}

fn run_study<F: Study>(
    scenario: &Spec,
    target: Target<'_>,
    options: &Common<'_>,
    dimensions: &[Vary],
    study: impl FnOnce(&mut Evaluator<'_>) -> Result<F, StudyError>,
) -> Result<StudyReport<F>, Error> {
    let world = match target {
        Target::Simulator => RunsIn::Sim,
        Target::Live(_) => RunsIn::Live,
    };
    let scenario = with_study_defaults(scenario, world, dimensions)?;
    let mut runner = StudyRunner::new(target, options);
    let mut evaluator = Evaluator::new(
        &scenario,
        &mut runner,
        options.repeats,
        options.replay.clone(),
    )
    .map_err(error_of)?;
    if let Some(command_line) = options.command_line {
        evaluator.set_command_line(command_line);
    }
    if let Some(folder) = &options.journal {
        evaluator.resume_from(folder).map_err(error_of)?;
    }
    let findings = study(&mut evaluator).map_err(error_of)?;
    let permitted = scenario.config.expect.warnings.as_slice();
    let report = StudyReport::new(
        findings,
        evaluator.into_error().map(error_of),
        options.strict.then_some(permitted),
    );
    if !options.keep_journal {
        report.document.remove_journal();
    }
    Ok(report)
}

pub(crate) fn error_of(error: StudyError) -> Error {
    match error {
        StudyError::Input(error) => Error::Input(error),
        StudyError::Usage(message) => Error::Refused(message),
        StudyError::Cancelled => Error::Cancelled,
        error => Error::Environment {
            message: error.to_string(),
            result: None,
            details: Box::default(),
        },
    }
}
