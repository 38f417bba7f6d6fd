//! Simulation jobs: how commands describe them, and how a worker runs them.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use serde::{Deserialize, Serialize};
use tidegate_control::{Bytes, Coordinator, JobError, decode, encode};
use tidegate_core::protocol::Protocol;
use tidegate_core::seed::Seed;
use tidegate_hunt::{ChunkedSearch, Huntable, Limits, Tally};
use tidegate_observe::measure::LatencyBudget;
use tidegate_scenario::{PortableScenario, Spec};
use tidegate_study::sweep::ProtocolSweep;
use tidegate_study::{Sample, StudyError, Trial};

use crate::hunt::NatsSpace;
use crate::{Cancel, InputError, RunOptions, Target};
use tidegate_scenario::{RunsIn, Slo};

/// A job is data: it carries no secret, command or path.
#[derive(Serialize, Deserialize)]
pub(crate) enum Job {
    /// One run of a study. Its result is a [`Sample`].
    Trial {
        scenario: Box<PortableScenario>,
        seed: u64,
        slo: Option<String>,
        strict: bool,
        latency_budget: Option<LatencyBudget>,
    },
    /// The same for another protocol than NATS, with its seed.
    ProtocolTrial(ProtocolSettings, u64),
    /// Some seeds of a hunt. Its result is a [`Tally`].
    Search(SearchSpace, RangeInclusive<u64>),
}

/// The resolved settings of another protocol than NATS.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ProtocolSettings {
    protocol: String,
    settings: serde_json::Value,
}

impl ProtocolSettings {
    pub(crate) fn of<P: Protocol>(settings: &P) -> Self {
        Self {
            protocol: P::NAME.to_owned(),
            settings: serde_json::json!(settings),
        }
    }

    fn restore(self) -> Result<tidegate_pulsar::Settings, JobError> {
        match self.protocol.as_str() {
            tidegate_pulsar::Settings::NAME => {
                serde_json::from_value(self.settings).map_err(invalid)
            }
            other => Err(invalid(format!(
                "workers do not support the protocol {other}"
            ))),
        }
    }
}

/// What determines the cases of a hunt.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum SearchSpace {
    Nats {
        scenario: Box<PortableScenario>,
        synthetic: bool,
    },
    Protocol {
        settings: ProtocolSettings,
        fixed_keys: Vec<String>,
    },
}

impl SearchSpace {
    fn search(self, limits: &Limits) -> Result<Tally, JobError> {
        match self {
            Self::Nats {
                scenario,
                synthetic,
            } => {
                let scenario = Spec::from_portable(*scenario, RunsIn::Sim).map_err(invalid)?;
                let space = NatsSpace::new(&scenario, synthetic, None).map_err(invalid)?;
                Ok(tidegate_hunt::search(&space, limits))
            }
            Self::Protocol {
                settings,
                fixed_keys,
            } => {
                let settings = settings.restore()?;
                let is_explicit = |key: &str| fixed_keys.iter().any(|fixed| fixed == key);
                // The coordinator shrinks the findings and writes them.
                let space = settings.space(&is_explicit, |_| Err("workers only search".to_owned()));
                Ok(tidegate_hunt::search(&space, limits))
            }
        }
    }

    /// Searches on the workers. A failure after the first results is returned with the partial tally.
    pub(crate) fn distribute(
        &self,
        coordinator: &Coordinator,
        limits: &Limits,
    ) -> Result<(Tally, Option<JobError>), JobError> {
        let search = ChunkedSearch::new(limits);
        let jobs = search
            .chunks()
            .map(|seeds| Job::Search(self.clone(), seeds));
        let ended = coordinator
            .map(jobs, || search.is_over())
            .try_for_each(|tally| tally.map(|tally| search.record(tally)));
        match ended {
            Err(error) if !search.has_seeds() => Err(error),
            ended => Ok((search.finish(ended.is_err()), ended.err())),
        }
    }
}

impl Job {
    pub(crate) fn trial(trial: &Trial, slo: &Slo, strict: bool) -> Result<Self, InputError> {
        let scenario = trial.scenario.for_world(RunsIn::Sim)?;
        // Only here can an error name the file and line.
        scenario.check_simulatable(scenario.config.lane())?;
        let slo = trial.slo.as_ref().unwrap_or(slo);
        Ok(Self::Trial {
            scenario: Box::new(scenario.portable()?),
            seed: trial.seed,
            slo: (!slo.objectives.is_empty()).then(|| slo.to_string()),
            strict,
            latency_budget: trial.latency_budget,
        })
    }
}

/// Runs an encoded job on one core.
pub(crate) fn simulate(job: &[u8], stop: &Arc<AtomicBool>) -> Result<Bytes, JobError> {
    match decode::<Job>(job)? {
        Job::Trial {
            scenario,
            seed,
            slo,
            strict,
            latency_budget,
        } => {
            let scenario = Spec::from_portable(*scenario, RunsIn::Sim).map_err(invalid)?;
            let slo = slo
                .as_deref()
                .map(str::parse::<Slo>)
                .transpose()
                .map_err(invalid)?;
            let options = RunOptions::default()
                .seed(seed)
                .strict(strict)
                .for_study(latency_budget)
                .cancel(&Cancel::from_flag(Arc::clone(stop)));
            let result =
                crate::run::run_report(&scenario, Target::Simulator, options).map_err(invalid)?;
            Ok(success(&Sample::of(&result, &slo.unwrap_or_default())))
        }
        Job::ProtocolTrial(settings, seed) => {
            let sample = ProtocolSweep::execute(&settings.restore()?, Seed(seed), stop);
            Ok(success(&sample.map_err(invalid)?))
        }
        Job::Search(space, seeds) => {
            let limits = Limits::default()
                .seeds(seeds)
                .jobs(1)
                .stop(Arc::clone(stop));
            Ok(success(&space.search(&limits)?))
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
pub(crate) fn samples(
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
