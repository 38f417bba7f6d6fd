//! What a study needs from whoever executes its runs.

use tidegate_observe::measure::LatencyBudget;
use tidegate_scenario::{InputError, LiveServers, Slo, SloMetric, Spec};

use crate::{Sample, workload};

/// Why a study could not start or finish.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StudyError {
    /// The scenario, or a variant of it, is invalid.
    #[error(transparent)]
    Input(#[from] InputError),
    /// The study does not apply to this scenario or target.
    #[error("{0}")]
    Usage(String),
    /// A server or the operating system failed.
    #[error("{0}")]
    Environment(String),
    /// The user interrupted the study.
    #[error("interrupted")]
    Cancelled,
}

/// One run to execute.
#[derive(Clone)]
#[non_exhaustive]
pub struct Trial {
    /// What to run.
    pub scenario: Spec,
    /// The seed.
    pub seed: u64,
    /// If set, a simulation may stop once it has exceeded this budget.
    pub latency_budget: Option<LatencyBudget>,
    /// The objectives of this run, if they differ from those of the runs that it is executed with.
    pub slo: Option<Slo>,
    repeat: usize,
}

impl Trial {
    /// Repeat `n` has the same seed in every variant, so variants see the same arrivals and elections.
    pub(crate) fn new(scenario: Spec, repeat: usize) -> Self {
        let seed = scenario.config.seed.wrapping_add(repeat as u64);
        Self {
            scenario,
            seed,
            latency_budget: None,
            slo: None,
            repeat,
        }
    }

    /// Counts the repeats from `first_seed`, if there is one, instead of from the scenario's seed.
    pub(crate) fn seeded_from(mut self, first_seed: Option<u64>) -> Self {
        if let Some(first_seed) = first_seed {
            self.seed = first_seed.wrapping_add(self.repeat as u64);
        }
        self
    }

    /// Lets a simulation stop as soon as it can no longer meet the latency objective of `slo`. It then fails as the
    /// whole run would, but may not show that the load is not carried either.
    pub(crate) fn stopping_early(self, slo: &Slo) -> Self {
        let messages = workload::most_messages(&self.scenario.config);
        let latency_budget = slo.objectives.iter().find_map(|objective| {
            let SloMetric::Latency(quantile) = objective.metric else {
                return None;
            };
            Some(LatencyBudget::new(
                quantile,
                objective.limit as u64,
                messages?,
            ))
        });
        Self {
            latency_budget,
            ..self
        }
    }
}

/// What a study expects to cost on real servers.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Forecast {
    /// Runs.
    pub runs: usize,
    /// Seconds of load in all runs.
    pub seconds: f64,
    /// Payload bytes in all runs, before replication.
    pub bytes: f64,
    /// The messages per second assumed for load that runs as fast as the servers allow.
    pub assumed_rate: Option<f64>,
}

impl Forecast {
    pub(crate) fn add(&mut self, scenario: &Spec, runs: usize) {
        let one = workload::forecast(&scenario.config);
        self.runs += runs;
        self.seconds += one.seconds * runs as f64;
        self.bytes += one.bytes * runs as f64;
        self.assumed_rate = self.assumed_rate.or(one.assumed_rate);
    }
}

/// Executes runs.
pub trait Runner {
    /// The real servers under test, or `None` for the simulator.
    fn servers(&self) -> Option<LiveServers>;

    /// Distinguishes this target from others. It contains no secret.
    fn target(&self) -> String;

    /// Shows a status message.
    fn log(&self, _text: &str) {}

    /// Called once, after all input is validated and before the first run.
    fn begin(&mut self, forecast: Forecast);

    /// Executes `trial` while the servers record a CPU profile of `seconds`. Returns the CPU nanoseconds per message of
    /// the busiest ingest, Raft log and apply loop, or `None` if the target offers no profile.
    ///
    /// # Errors
    /// The run or the profile failed.
    fn profile(&mut self, _trial: &Trial, _seconds: u64) -> Result<Option<[f64; 3]>, StudyError> {
        Ok(None)
    }

    /// Corrects the forecast: about this many runs are still to come.
    fn revise(&mut self, _remaining_runs: usize) {}

    /// Executes trials `0..count`, possibly in parallel, and passes their samples to `take` in order.
    ///
    /// # Errors
    /// The first error of a run or a callback. An interrupted run yields no sample.
    fn run(
        &mut self,
        count: usize,
        slo: &Slo,
        trial: &(dyn Fn(usize) -> Result<Trial, StudyError> + Sync),
        take: &mut dyn FnMut(usize, Sample) -> Result<(), StudyError>,
    ) -> Result<(), StudyError>;
}
