//! Gives a study the result of each run that it asks for.
//!
//! A simulation is determined by its scenario and seed, so it is executed once, whichever phase of the study asks for
//! it. The journal carries those results over to the next attempt of an interrupted study. Runs on real servers differ
//! every time, and are always executed.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash as _;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tidegate_report::World;
use tidegate_scenario::{InputError, LiveServers, RunsIn, Slo, Spec};
use xxhash_rust::xxh3::Xxh3;

use crate::header::Header;
use crate::journal::Journal;
use crate::vary::Variants;
use crate::{CommandLine, Forecast, Runner, Sample, StudyError, Trial};

/// The scenario of a study, and the runs that have been made for it.
#[non_exhaustive]
pub struct Evaluator<'a> {
    pub(crate) scenario: &'a Spec,
    pub(crate) runner: &'a mut dyn Runner,
    /// `None` for a library call.
    pub(crate) command_line: Option<&'a dyn CommandLine>,
    pub(crate) slo: Slo,
    pub(crate) repeats: Option<usize>,
    pub(crate) header: Header,
    /// The number of runs in which the servers replied with each error code.
    pub(crate) errors: BTreeMap<u16, usize>,
    /// The simulations that the study has asked for.
    cache: BTreeMap<RunKey, Sample>,
    /// The simulations of an earlier attempt that it has not asked for yet.
    recorded: BTreeMap<RunKey, Sample>,
    resumed_runs: usize,
    journal: Option<Journal<Record>>,
    stopped_by: Option<StudyError>,
}

/// A hash of everything that determines the sample of a simulation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct RunKey(u64);

/// A line of the journal.
#[derive(Serialize, Deserialize)]
struct Record {
    key: RunKey,
    sample: Sample,
}

impl RunKey {
    fn of(trial: &Trial, slo: &Slo) -> Self {
        let Spec { file, config, .. } = &trial.scenario;
        let mut hasher = Xxh3::new();
        (file, config.hash(), trial.seed, slo.to_string()).hash(&mut hasher);
        trial.latency_budget.hash(&mut hasher);
        // The keys name a replay file, but do not show by how much the study has sped it up.
        for group in &config.publishers {
            if let Some(replay) = &group.moments {
                replay.ns.hash(&mut hasher);
            }
        }
        Self(hasher.digest())
    }
}

impl<'a> Evaluator<'a> {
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
        let slo = slo_of(scenario)?;
        let world = runner.servers().map_or(World::Sim, |_| World::Live);
        let header = Header::new(world, scenario, slo.as_ref(), replay);
        let mut evaluator = Self {
            scenario,
            runner,
            command_line: None,
            slo: slo.unwrap_or_default(),
            repeats,
            header,
            errors: BTreeMap::new(),
            cache: BTreeMap::new(),
            recorded: BTreeMap::new(),
            resumed_runs: 0,
            journal: None,
            stopped_by: None,
        };
        evaluator.check(scenario)?;
        evaluator.add_notes(scenario);
        Ok(evaluator)
    }

    /// Takes the first seed, and the variants of the scenario, from the command that started the study.
    pub fn set_command_line(&mut self, command_line: &'a dyn CommandLine) {
        self.command_line = Some(command_line);
        self.header.seed = self.seed_of(self.scenario, 0);
    }

    /// The seed of the first repeat, if it is not the scenario's own.
    pub(crate) fn first_seed(&self) -> Option<u64> {
        self.command_line?.seed()
    }

    /// The seed with which a repeat of `scenario` runs.
    pub(crate) fn seed_of(&self, scenario: &Spec, repeat: usize) -> u64 {
        let first = self.first_seed().unwrap_or(scenario.config.seed);
        first.wrapping_add(repeat as u64)
    }

    /// The variants of `base`, which is the scenario with the index `file` among those of the study.
    pub(crate) fn variants<'b>(&self, base: &'b Spec, file: usize) -> Variants<'b>
    where
        'a: 'b,
    {
        let world = if self.is_live() {
            RunsIn::Live
        } else {
            RunsIn::Sim
        };
        Variants {
            base,
            file,
            world,
            command_line: self.command_line,
        }
    }

    /// Records finished simulations in `folder`, and takes over those of an interrupted attempt at the same study.
    ///
    /// # Errors
    /// The journal cannot be read, or the same study is running.
    pub fn resume_from(&mut self, folder: &Path) -> Result<(), StudyError> {
        if self.is_live() {
            return Ok(());
        }
        let mut journal = Journal::new(folder, &json!(self.header));
        journal.replay(usize::MAX, |record: Record| {
            self.recorded.insert(record.key, record.sample);
        })?;
        self.journal = Some(journal);
        Ok(())
    }

    /// Announces the runs that are still to be made.
    pub(crate) fn begin(&mut self, mut forecast: Forecast) {
        forecast.runs = forecast.runs.saturating_sub(self.recorded.len());
        self.runner.begin(forecast);
    }

    /// Adds the caveats of a scenario that the header lacks.
    pub(crate) fn add_notes(&mut self, scenario: &Spec) {
        let (calibration, servers) = (scenario.calibration(), self.runner.servers());
        let outside = calibration.and_then(|it| scenario.config.extrapolation(it));
        let ignored = scenario.config.ignored_by_simulator();
        let warnings = scenario.warnings(servers).into_iter();
        let notes = outside
            .into_iter()
            .chain(ignored.filter(|_| servers.is_none()))
            .chain(scenario.config.describe_policy())
            .chain(warnings.map(|warning| format!("warning {warning}")))
            .chain(scenario.notes(servers));
        for note in notes {
            self.header.note_once(&note);
        }
    }

    /// Names the keys of a variant that the simulator ignores, so that equal results are not taken for a finding.
    pub(crate) fn note_ignored_keys(&mut self, variant: &Spec) {
        if !self.is_live()
            && let Some(note) = variant.config.ignored_by_simulator()
        {
            self.header.note_once(&note);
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
            self.header.note_method(note.to_owned());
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

    /// Passes the samples of trials `0..count` to `take`, in order. After an error it has those that finished before.
    pub(crate) fn run(
        &mut self,
        count: usize,
        trial: impl Fn(usize) -> Trial,
        take: impl FnMut(usize, Sample),
    ) -> Result<(), StudyError> {
        let trials: Vec<Trial> = (0..count).map(trial).collect();
        self.run_against(&self.slo.clone(), &trials, take)
    }

    /// The samples of `trials`, in order.
    pub(crate) fn run_all(&mut self, trials: &[Trial]) -> Result<Vec<Sample>, StudyError> {
        let mut samples = Vec::new();
        self.run_against(&self.slo.clone(), trials, |_, sample| samples.push(sample))?;
        Ok(samples)
    }

    pub(crate) fn run_one(&mut self, scenario: &Spec, repeat: usize) -> Result<Sample, StudyError> {
        self.run_trial(Trial::new(scenario.clone(), repeat))
    }

    pub(crate) fn run_trial(&mut self, trial: Trial) -> Result<Sample, StudyError> {
        self.run_all(&[trial])?.pop().ok_or(StudyError::Cancelled)
    }

    /// Like [`Self::run`], for trials that have another SLO than the study's scenario.
    pub(crate) fn run_against(
        &mut self,
        slo: &Slo,
        trials: &[Trial],
        mut take: impl FnMut(usize, Sample),
    ) -> Result<(), StudyError> {
        let seeded = |trial: &Trial| trial.clone().seeded_from(self.first_seed());
        let trials: Vec<Trial> = trials.iter().map(seeded).collect();
        if self.is_live() {
            let trial = |index: usize| Ok(trials[index].clone());
            return self
                .runner
                .run(trials.len(), slo, &trial, &mut |index, sample| {
                    count_run(&mut self.header, &mut self.errors, &sample);
                    take(index, sample);
                    Ok(())
                });
        }
        let keys: Vec<RunKey> = trials.iter().map(|trial| RunKey::of(trial, slo)).collect();
        let outcome = self.simulate_missing(slo, &trials, &keys);
        let finished = keys.iter().map_while(|key| self.cache.get(key));
        for (index, sample) in finished.enumerate() {
            take(index, sample.clone());
        }
        outcome
    }

    /// Brings the samples of `trials`, which have these `keys`, into the cache.
    fn simulate_missing(
        &mut self,
        slo: &Slo,
        trials: &[Trial],
        keys: &[RunKey],
    ) -> Result<(), StudyError> {
        let mut missing = Vec::new();
        let mut requested = BTreeSet::new();
        for (index, key) in keys.iter().enumerate() {
            if let Some(sample) = self.recorded.remove(key) {
                self.resumed_runs += 1;
                count_run(&mut self.header, &mut self.errors, &sample);
                self.cache.insert(*key, sample);
            } else if !self.cache.contains_key(key) && requested.insert(*key) {
                missing.push(index);
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        let trial = |index: usize| Ok(trials[missing[index]].clone());
        self.runner
            .run(missing.len(), slo, &trial, &mut |index, sample| {
                let key = keys[missing[index]];
                let record = Record { key, sample };
                if let Some(journal) = &mut self.journal {
                    journal.append(&record)?;
                }
                count_run(&mut self.header, &mut self.errors, &record.sample);
                self.cache.insert(key, record.sample);
                Ok(())
            })
    }

    /// Ends the study. An error after the first run makes it partial, so that finished runs are kept.
    pub(crate) fn finish(&mut self, outcome: Result<(), StudyError>) -> Result<Header, StudyError> {
        match outcome {
            Err(error) if self.header.runs == 0 => return Err(error),
            outcome => self.stopped_by = outcome.err(),
        }
        self.header.partial = self.stopped_by.is_some();
        if self.resumed_runs > 0 {
            let note = format!("Resumed after {} finished runs.", self.resumed_runs);
            self.header.notes.push(note);
        }
        if let Some(journal) = self.journal.take() {
            self.header.close_journal(journal);
        }
        Ok(self.header.clone())
    }
}

/// The objectives of a scenario, if it has any.
pub(crate) fn slo_of(scenario: &Spec) -> Result<Option<Slo>, StudyError> {
    let slo = scenario.config.expect.slo.as_deref().map(str::parse);
    slo.transpose().map_err(StudyError::Usage)
}

fn count_run(header: &mut Header, errors: &mut BTreeMap<u16, usize>, sample: &Sample) {
    header.runs += 1;
    for code in &sample.errors {
        *errors.entry(*code).or_default() += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{self, FakeRunner};

    fn trials(rates_and_repeats: &[(f64, usize)]) -> Vec<Trial> {
        let trial = |&(rate, repeat): &(f64, usize)| Trial::new(fake::load(rate, false), repeat);
        rates_and_repeats.iter().map(trial).collect()
    }

    fn ratios(samples: &[Sample]) -> Vec<f64> {
        samples.iter().map(|sample| sample.slo_ratio).collect()
    }

    #[test]
    fn simulations_run_once() {
        let scenario = fake::load(1.0, false);
        let mut runner = FakeRunner::new(|run| run.rate + run.seed as f64);
        let mut evaluator = Evaluator::new(&scenario, &mut runner, None, String::new()).unwrap();
        let first = evaluator.run_all(&trials(&[(10.0, 0), (10.0, 0), (20.0, 0)]));
        assert_eq!(ratios(&first.unwrap()), [11.0, 11.0, 21.0]);
        let second = evaluator.run_all(&trials(&[(10.0, 1), (20.0, 0)]));
        assert_eq!(ratios(&second.unwrap()), [12.0, 21.0]);
        assert_eq!(evaluator.header.runs, 3);
        assert_eq!(runner.executed, 3);
    }

    #[test]
    fn live_runs_are_repeated() {
        let scenario = fake::load(1.0, false);
        let mut runner = FakeRunner::new(|_| 0.5);
        runner.servers = Some(LiveServers::Own(1));
        let mut evaluator = Evaluator::new(&scenario, &mut runner, None, String::new()).unwrap();
        evaluator.run_all(&trials(&[(10.0, 0), (10.0, 0)])).unwrap();
        assert_eq!(runner.executed, 2);
    }

    #[test]
    fn slo_is_part_of_the_key() {
        let trial = Trial::new(fake::load(1.0, false), 0);
        let strict: Slo = "p99<1ms".parse().unwrap();
        assert!(RunKey::of(&trial, &strict) != RunKey::of(&trial, &Slo::default()));
    }

    #[test]
    fn interrupted_study_resumes() {
        let folder = tempfile::tempdir().unwrap();
        let scenario = fake::load(1.0, false);
        let attempt = |cancel_after: usize| {
            let mut runner = FakeRunner::new(|run| run.rate);
            runner.cancel_after = cancel_after;
            let mut evaluator =
                Evaluator::new(&scenario, &mut runner, None, String::new()).unwrap();
            evaluator.resume_from(folder.path()).unwrap();
            let trials = trials(&[(10.0, 0), (20.0, 0), (30.0, 0)]);
            let mut samples = Vec::new();
            let outcome = evaluator.run(3, |at| trials[at].clone(), |_, one| samples.push(one));
            let header = evaluator.finish(outcome).unwrap();
            (ratios(&samples), header, runner.executed)
        };
        let (finished, header, _) = attempt(2);
        assert_eq!(finished, [10.0, 20.0]);
        assert!(header.partial && header.journal.is_none());
        let (finished, header, executed) = attempt(usize::MAX);
        assert_eq!(finished, [10.0, 20.0, 30.0]);
        assert_eq!((header.runs, executed), (3, 1));
        assert!(header.journal.is_some());
    }
}
