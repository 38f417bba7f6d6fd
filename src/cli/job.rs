//! Simulation jobs: how commands describe them, and how a worker runs them.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use serde::{Deserialize, Serialize};
use tidegate_control::{Bytes, Coordinator, JobError, decode, encode};
use tidegate_scenario::PortableScenario;
use tidegate_study::{Sample, StudyError, Trial};

use super::Failure;
use crate::scenario::{RunsIn, Slo};
use crate::{Cancel, InputError, RunOptions, Target};

/// A job is data: it carries no secret, command or path.
#[derive(Serialize, Deserialize)]
pub(super) enum Job {
    /// One run of a study. Its result is a [`Sample`].
    Trial {
        scenario: PortableScenario,
        seed: u64,
        slo: Option<String>,
        strict: bool,
    },
}

impl Job {
    pub(super) fn trial(trial: &Trial, slo: &Slo, strict: bool) -> Result<Self, InputError> {
        let scenario = trial.scenario.for_world(RunsIn::Sim)?;
        // Only here can an error name the file and line.
        scenario.check_simulatable(scenario.settings.lane())?;
        Ok(Self::Trial {
            scenario: scenario.portable()?,
            seed: trial.seed,
            slo: (!slo.objectives.is_empty()).then(|| slo.to_string()),
            strict,
        })
    }
}

/// Runs an encoded job on one core.
pub(super) fn simulate(job: &[u8], stop: &Arc<AtomicBool>) -> Result<Bytes, JobError> {
    match decode::<Job>(job)? {
        Job::Trial {
            scenario,
            seed,
            slo,
            strict,
        } => {
            let scenario = scenario.restore(RunsIn::Sim).map_err(invalid)?;
            let slo = slo
                .as_deref()
                .map(str::parse::<Slo>)
                .transpose()
                .map_err(invalid)?;
            let options = RunOptions::default()
                .seed(seed)
                .strict(strict)
                .cancel(&Cancel::from_flag(Arc::clone(stop)));
            let result = crate::run(&scenario, Target::Simulator, options).map_err(invalid)?;
            Ok(success(&Sample::of(&result, &slo.unwrap_or_default())))
        }
    }
}

fn success(result: &impl Serialize) -> Bytes {
    encode(&Ok::<_, JobError>(result))
}

fn invalid(error: impl std::fmt::Display) -> JobError {
    JobError::Invalid(error.to_string())
}

/// Runs jobs `0..count` of a study on the workers, and passes their samples to `take` in order.
pub(super) fn samples(
    coordinator: &Coordinator,
    count: usize,
    job: impl Fn(usize) -> Result<Job, StudyError>,
    cancel: &Cancel,
    mut take: impl FnMut(usize, Sample) -> Result<(), StudyError>,
) -> Result<(), StudyError> {
    let (mut ended_by, mut taken) = (StudyError::Cancelled, 0);
    let jobs = (0..count).map_while(|index| job(index).map_err(|error| ended_by = error).ok());
    for sample in coordinator.map(jobs, || cancel.is_cancelled()) {
        let sample = sample.map_err(|error| match error {
            JobError::Invalid(message) => StudyError::Usage(message),
            error => StudyError::Environment(error.to_string()),
        })?;
        take(taken, sample)?;
        taken += 1;
    }
    if taken == count {
        Ok(())
    } else {
        Err(ended_by)
    }
}

impl From<JobError> for Failure {
    fn from(error: JobError) -> Self {
        match error {
            JobError::Invalid(message) => Self::Usage(message),
            error => Self::Surroundings(error.to_string()),
        }
    }
}
