//! How a study gets its runs executed.

use std::collections::BTreeMap;

use serde::Serialize;
use tidegate_report::World;
use tidegate_scenario::{Calibration, InputError, LiveServers, Slo, Spec};

use crate::{Sample, workload};

/// Version of the JSON documents of studies, and of the sweep journal.
const FORMAT: u32 = 1;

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
#[non_exhaustive]
pub struct Trial {
    /// What to run.
    pub scenario: Spec,
    /// The seed.
    pub seed: u64,
}

impl Trial {
    /// Repeat `n` has the same seed in every variant, so variants see the same arrivals and elections.
    pub(crate) fn new(scenario: Spec, repeat: usize) -> Self {
        let seed = scenario.config.seed.wrapping_add(repeat as u64);
        Self { scenario, seed }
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

/// What every study starts from.
#[non_exhaustive]
pub struct Lab<'a> {
    pub(crate) scenario: &'a Spec,
    pub(crate) runner: &'a mut dyn Runner,
    pub(crate) slo: Slo,
    pub(crate) repeats: Option<usize>,
    pub(crate) header: Header,
    /// The number of runs in which the servers replied with each error code.
    pub(crate) errors: BTreeMap<u16, usize>,
    stopped_by: Option<StudyError>,
}

/// The fields that the documents of all studies share.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Header {
    format: u32,
    tool_version: &'static str,
    pub(crate) world: World,
    pub(crate) file: String,
    pub(crate) workload: String,
    /// The machines, as far as they are known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hardware: Option<String>,
    pub(crate) seed: u64,
    pub(crate) config_hash: String,
    /// The name and origin of the simulator's calibration.
    pub(crate) calibration: Option<String>,
    /// Whether the calibration is the user's own.
    #[serde(skip)]
    pub(crate) is_calibrated: bool,
    pub(crate) slo: Option<String>,
    pub(crate) replay: String,
    pub(crate) runs: usize,
    pub(crate) partial: bool,
    pub(crate) notes: Vec<String>,
    /// `None` for NATS load, whose reports add figures and caveats of their own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) protocol: Option<String>,
}

impl Header {
    pub(crate) fn hardware_line(&self) -> Option<String> {
        self.hardware
            .as_ref()
            .map(|hardware| format!("Hardware: {hardware}"))
    }

    /// A header for simulations of `protocol`, before the first run.
    pub(crate) fn simulated(protocol: &str, file: &str, config_hash: &str, replay: &str) -> Self {
        Self {
            format: FORMAT,
            tool_version: env!("CARGO_PKG_VERSION"),
            world: World::Sim,
            file: file.to_owned(),
            workload: String::new(),
            hardware: None,
            seed: 0,
            config_hash: config_hash.to_owned(),
            slo: None,
            replay: replay.to_owned(),
            runs: 0,
            partial: false,
            notes: Vec::new(),
            calibration: None,
            is_calibrated: false,
            protocol: Some(protocol.to_owned()),
        }
    }
}

impl<'a> Lab<'a> {
    /// Prepares a study of `scenario` against its `expect.slo`. `replay` is the command that repeats it.
    ///
    /// # Errors
    /// The runner's target cannot run the scenario, or the scenario does not measure what its SLO bounds.
    pub fn new(
        scenario: &'a Spec,
        runner: &'a mut dyn Runner,
        repeats: Option<usize>,
        replay: String,
    ) -> Result<Self, StudyError> {
        let config = &scenario.config;
        let slo = config.expect.slo.as_deref().map(str::parse::<Slo>);
        let slo = slo.transpose().map_err(StudyError::Usage)?;
        let world = runner.servers().map_or(World::Sim, |_| World::Live);
        let resolved = tidegate_report::stored_config(world, config);
        let calibration = scenario.calibration();
        let header = Header {
            format: FORMAT,
            tool_version: env!("CARGO_PKG_VERSION"),
            world,
            file: scenario.file.clone(),
            workload: workload::describe(world, [scenario]),
            hardware: None,
            seed: config.seed,
            config_hash: format!("{:016x}", resolved.hash()),
            slo: slo.as_ref().map(Slo::to_string),
            replay,
            runs: 0,
            partial: false,
            protocol: None,
            notes: Vec::new(),
            calibration: calibration.map(Calibration::describe),
            is_calibrated: calibration.is_some_and(|calibration| !calibration.is_reference()),
        };
        let mut lab = Self {
            scenario,
            runner,
            slo: slo.unwrap_or_default(),
            repeats,
            header,
            errors: BTreeMap::new(),
            stopped_by: None,
        };
        lab.check(scenario)?;
        lab.add_notes(scenario);
        Ok(lab)
    }

    /// Adds the caveats of a scenario that the header lacks.
    pub(crate) fn add_notes(&mut self, scenario: &Spec) {
        let (calibration, servers) = (scenario.calibration(), self.runner.servers());
        let outside = calibration.and_then(|it| scenario.config.extrapolation(it));
        let ignored = scenario.config.ignored_by_simulator();
        let warnings = scenario.warnings(servers).into_iter();
        let notes = (outside.into_iter())
            .chain(ignored.filter(|_| servers.is_none()))
            .chain(scenario.config.describe_policy())
            .chain(warnings.map(|warning| format!("warning {warning}")))
            .chain(scenario.notes(servers));
        for note in notes {
            let note = format!("{}{}.", note[..1].to_uppercase(), &note[1..]);
            if !self.header.notes.contains(&note) {
                self.header.notes.push(note);
            }
        }
    }

    /// What ended the study early, if its document is partial.
    pub fn into_error(self) -> Option<StudyError> {
        self.stopped_by
    }

    /// Names the machines of a study whose variants reach from `first` to `last`.
    pub(crate) fn describe_hardware(&mut self, first: &Spec, last: &Spec) {
        let [from, to] = [first, last].map(|scenario| {
            let config = &scenario.config;
            let has_routes = config.stream.replicas > 1 && scenario.config.cluster.is_none();
            let latency = config.network.clone().unwrap_or_default().route_latency;
            let routes = has_routes.then(|| format!(", route latency {latency}"));
            scenario.config.hardware() + &routes.unwrap_or_default()
        });
        self.header.hardware = Some(match self.runner.servers() {
            Some(LiveServers::Given) => format!("existing servers ({})", self.runner.target()),
            Some(LiveServers::Own(count)) => format!(
                "{count} local server{} and the publishers share this machine's {} cores",
                if count == 1 { "" } else { "s" },
                std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
            ),
            None if from == to => from,
            None => format!("from {from}, to {to}"),
        });
        let cluster = first.config.cluster.as_ref().filter(|_| !self.is_live());
        if cluster.is_some_and(|cluster| cluster.page_cache_full == Some(true)) {
            let note = "Runs start with a full page cache, so that the disks limit them as they would in the long run.";
            self.header.notes.push(note.to_owned());
        }
    }

    pub(crate) fn is_live(&self) -> bool {
        self.header.world == World::Live
    }

    pub(crate) fn check(&self, scenario: &Spec) -> Result<(), InputError> {
        match self.runner.servers() {
            Some(servers) => scenario.check_live(servers, false).map(drop),
            None => scenario.check_simulatable(scenario.config.lane()),
        }
    }

    pub(crate) fn run(
        &mut self,
        count: usize,
        trial: impl Fn(usize) -> Trial + Sync,
        mut take: impl FnMut(usize, Sample),
    ) -> Result<(), StudyError> {
        self.runner.run(
            count,
            &self.slo,
            &|index| Ok(trial(index)),
            &mut |index, sample| {
                self.header.runs += 1;
                for code in &sample.errors {
                    *self.errors.entry(*code).or_default() += 1;
                }
                take(index, sample);
                Ok(())
            },
        )
    }

    pub(crate) fn run_one(&mut self, scenario: &Spec, repeat: usize) -> Result<Sample, StudyError> {
        let mut taken = None;
        self.run(
            1,
            |_| Trial::new(scenario.clone(), repeat),
            |_, sample| taken = Some(sample),
        )?;
        taken.ok_or(StudyError::Cancelled)
    }

    /// Ends the study. An error after the first run makes it partial, so that finished runs are kept.
    pub(crate) fn finish(&mut self, outcome: Result<(), StudyError>) -> Result<Header, StudyError> {
        match outcome {
            Err(error) if self.header.runs == 0 => return Err(error),
            outcome => self.stopped_by = outcome.err(),
        }
        self.header.partial = self.stopped_by.is_some();
        Ok(self.header.clone())
    }
}
