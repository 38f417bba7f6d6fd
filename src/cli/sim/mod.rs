//! `tidegate sim`: runs scenarios in the simulator.

pub(super) mod exec;
mod exhaustive;
mod protocol;
mod protocol_runs;

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use clap::{Args, ValueHint};

use self::exec::ExecArguments;
use super::ci::CiArguments;
use super::determinism::check_determinism;
use super::exit::Failure;
use super::files;
use super::folder::RunIdentity;
use super::interrupt::Interrupt;
use super::lane::LaneArguments;
use super::output::{Output, OutputOptions};
use super::progress::Progress;
use super::protocol::dispatch;
use super::real_server::{RealServerArguments, note_other_binary};
use super::trace::Trace;
use super::worker_pool;
use super::workload::WorkloadArguments;
use crate::run::{RealServer, ShellCommand};
use crate::{RunOptions, Target};
use tidegate_core::seed::Seed;
use tidegate_report::{RunReport, World};
use tidegate_scenario::{Lane, Spec, Substrate};

/// Larger sets of runs are stored without their time series.
const MAX_RUNS_WITH_SERIES: usize = 100;

const EXAMPLES: &str = "\
Examples:
  tidegate sim --publishers 16 --size 1KiB --duration 1s --rtt 8ms
  tidegate sim --rate 20k --duration 1s --flow 50 --slo 'p99<10ms'
  tidegate sim example:window-of-one --trace events.txt
  tidegate sim example:lost-flow-ack --seeds 1..20 --set network.jitter=1ms --json
  tidegate sim example:lost-flow-ack --exec 'node publish.mjs'
  tidegate sim example:lost-flow-ack --real-server 2.15.1
  tidegate sim example:quickstart --check-determinism
  tidegate sim example:window-of-one --exhaustive
  tidegate sim example:fm-04-hold-instead-of-return

Workload flags override the scenario file. With no file, --duration or --messages, each publisher
sends 10,000 messages.

Sets of more than 100 runs omit the time series (series and flow); repeat a single run to get them.

Exit codes: 0 every run met its expectations, 1 a run did not, 2 invalid usage or input,
3 environment failure; 129, 130 or 143 interrupted by a signal (a partial result is written).";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("exec", |exec| exec.conflicts_with_all(["lane", "substrate", "exhaustive"])))]
#[command(mut_arg("real_server", |server| server.conflicts_with_all(["lane", "substrate", "exhaustive", "calibration"])))]
pub(super) struct SimArguments {
    /// Scenario files, - for stdin, or example:NAME (see `tidegate init --list`); optional with workload flags
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath)]
    files: Vec<PathBuf>,
    /// Random seed [default: the scenario's seed, or 1]
    #[arg(long, value_name = "N", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run every seed in this inclusive range
    #[arg(long, value_name = "A..B", value_parser = parse_range)]
    seeds: Option<(u64, u64)>,
    /// Number of parallel runs [default: the number of cores]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1024))]
    jobs: Option<u32>,
    #[command(flatten)]
    pub(super) lane: LaneArguments,
    #[command(flatten)]
    exec: ExecArguments,
    #[command(flatten)]
    real_server: RealServerArguments,
    /// Output folder [default: results/NAME-sim-seedN, or none with --json]
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    out: Option<PathBuf>,
    /// Print one JSON document on stdout instead of a table
    #[arg(long)]
    pub(super) json: bool,
    /// Write every event of a single run to this file, one per line; a name ending in perfetto.json selects Perfetto format
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    trace: Option<PathBuf>,
    /// Check that two threads and a second process produce identical events; writes no result
    #[arg(long, conflicts_with_all = ["out", "trace", "markdown", "junit"])]
    check_determinism: bool,
    /// Check every interleaving of a small scenario with a model checker
    #[arg(long, conflicts_with_all = ["seed", "seeds", "jobs", "trace", "check_determinism", "lane", "substrate"])]
    exhaustive: bool,
    /// State limit of --exhaustive; memory grows with it [default: 5M]
    #[arg(long, value_name = "N", requires = "exhaustive", value_parser = exhaustive::parse_states)]
    max_states: Option<u64>,
    /// Lost frames and early timers that --exhaustive injects into a NATS scenario [default: 1]
    #[arg(long, value_name = "N", requires = "exhaustive")]
    max_faults: Option<u8>,
    /// Treat warnings as errors
    #[arg(long)]
    strict: bool,
    #[command(flatten)]
    ci: CiArguments,
    #[command(flatten)]
    pub(super) workload: WorkloadArguments,
}

fn parse_range(text: &str) -> Result<(u64, u64), String> {
    let whole = |text: &str| text.trim().parse::<u64>().map_err(|_| ());
    let range = text
        .split_once("..")
        .map(|(from, to)| (whole(from), whole(to.strip_prefix('=').unwrap_or(to))));
    match range {
        Some((Ok(from), Ok(to))) if from <= to && to - from < 1_000_000 => Ok((from, to)),
        _ => Err(
            "expected A..B, such as 1..20, with A not above B and at most 1000000 seeds".to_owned(),
        ),
    }
}

/// Every combination of scenario and seed.
pub(super) struct Jobs {
    files: Vec<(Spec, Lane, Option<PathBuf>, u64)>,
    seeds_per_file: u64,
    command: Option<ShellCommand>,
    real_server: Option<RealServer>,
}

/// A single run.
#[derive(Clone, Copy)]
pub(super) struct Job<'a> {
    pub(super) scenario: &'a Spec,
    pub(super) file: Option<&'a Path>,
    pub(super) lane: Lane,
    pub(super) seed: Seed,
    pub(super) command: Option<&'a ShellCommand>,
    pub(super) real_server: Option<&'a RealServer>,
}

impl Jobs {
    fn read(arguments: &SimArguments) -> Result<Self, Failure> {
        let command = arguments.exec.command(&arguments.files)?;
        let mut scenarios = Vec::with_capacity(arguments.files.len());
        for file in arguments.workload.inputs(&arguments.files)? {
            let scenario = arguments.workload.load(file, None)?;
            let is_real = arguments.real_server.is_set();
            let lane = if command.is_some() || is_real {
                Lane::Wire(Substrate::Event)
            } else {
                arguments
                    .lane
                    .lane(&scenario.config)
                    .map_err(Failure::Usage)?
            };
            let checked = if is_real {
                scenario.check_real_server()
            } else {
                scenario.check_simulatable(lane)
            };
            checked.map_err(|error| arguments.workload.attribute(error))?;
            let first = match arguments.seeds {
                Some((first, _)) => first,
                None => arguments.seed.unwrap_or(scenario.config.seed),
            };
            scenarios.push((scenario, lane, file.map(Path::to_owned), first));
        }
        Ok(Self {
            files: scenarios,
            seeds_per_file: arguments.seeds.map_or(1, |(first, last)| last - first + 1),
            command,
            real_server: arguments.real_server.server()?,
        })
    }

    fn len(&self) -> usize {
        usize::try_from(self.seeds_per_file)
            .unwrap_or(usize::MAX)
            .saturating_mul(self.files.len())
    }

    fn get(&self, index: usize) -> Option<Job<'_>> {
        let index = index as u64;
        let file = usize::try_from(index / self.seeds_per_file).ok()?;
        let (scenario, lane, file, first) = self.files.get(file)?;
        Some(Job {
            scenario,
            file: file.as_deref(),
            lane: *lane,
            seed: Seed(first + index % self.seeds_per_file),
            command: self.command.as_ref(),
            real_server: self.real_server.as_ref(),
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Job<'_>> {
        (0..self.len()).filter_map(|index| self.get(index))
    }
}

/// Runs the command.
pub(super) fn sim(arguments: &SimArguments) -> Result<(), Failure> {
    arguments.ci.check(&arguments.files)?;
    if let Some(result) = dispatch(&arguments.files, arguments) {
        return result;
    }
    if arguments.exhaustive {
        return exhaustive::search_nats(arguments);
    }
    let mut jobs = Jobs::read(arguments)?;
    let interrupt = Interrupt::catch()?;
    let is_single = jobs.len() == 1 && !arguments.check_determinism;
    jobs.command = jobs
        .command
        .map(|one| one.show_output(is_single).cancel(&interrupt.cancel));
    if arguments.check_determinism {
        return check_determinism(&jobs, arguments, &interrupt);
    }
    let runs = jobs.len();
    if arguments.trace.is_some() && runs > 1 {
        return Err(Failure::Usage(
            "--trace takes one file and one seed".to_owned(),
        ));
    }
    if let Some(trace) = &arguments.trace {
        files::check_output("--trace", trace, &arguments.files)?;
    }
    let files: Vec<&Spec> = jobs.files.iter().map(|(one, ..)| one).collect();
    let first = jobs.files.first().map_or(0, |(.., seed)| *seed);
    let mut output = Output::open(&OutputOptions {
        folder: arguments.out.as_deref(),
        json: arguments.json,
        identity: RunIdentity {
            world: World::Sim,
            lane: jobs.files.first().map(|(_, lane, ..)| (*lane).into()),
            files: &files,
            seeds: (first, first + (jobs.seeds_per_file - 1)),
            set: &arguments.workload.changes(),
        },
        runs,
    })?;
    let trace = arguments
        .trace
        .as_deref()
        .map(|path| Trace::create(path, &files[0].config));
    let trace = Mutex::new(trace.transpose()?);
    let progress = Progress::of(runs, "runs");
    let mut done = 0;
    let work = |index| {
        let job = jobs.get(index)?;
        // The first run starts even after a signal, so that there is a result.
        if index > 0 && interrupt.signal().is_some() {
            return None;
        }
        let result = run_one(job, arguments, &interrupt, &progress, &trace);
        progress.done(1);
        Some(result.map(|result| {
            if runs > MAX_RUNS_WITH_SERIES {
                result.without_series()
            } else {
                result
            }
        }))
    };
    let threads = worker_pool::threads(arguments.jobs).min(runs);
    let taken = worker_pool::in_order(runs, threads, work, |result| {
        done += 1;
        output.add(result?)
    });
    progress.finish();
    taken?;
    let written = output.finish(done < runs);
    let trace = trace.into_inner().unwrap_or_else(PoisonError::into_inner);
    let traced = trace.map_or(Ok(()), Trace::finish);
    let written = written?;
    traced?;
    written.conclude("sim", &arguments.ci, interrupt.signal())
}

fn run_one(
    job: Job<'_>,
    arguments: &SimArguments,
    interrupt: &Interrupt,
    progress: &Progress,
    trace: &Mutex<Option<Trace>>,
) -> Result<RunReport, Failure> {
    let report_progress = |now| progress.simulated(now);
    // A trace implies a single run, so the lock is free whenever there is one.
    let mut trace = trace.try_lock().ok();
    let mut options = RunOptions::default()
        .seed(job.seed.0)
        .lane(job.lane)
        .command(job.command)
        .real_server(job.real_server)
        .cancel(&interrupt.cancel)
        .progress(&report_progress)
        .strict(arguments.strict)
        .replay(replay(job, arguments));
    if let Some(trace) = trace.as_mut().and_then(|trace| trace.as_mut()) {
        options = options.observer(trace);
    }
    if arguments
        .seeds
        .is_none_or(|(first, last)| last - first < MAX_RUNS_WITH_SERIES as u64)
    {
        options = options.diagram();
    }
    let mut report = crate::run::run_report(job.scenario, Target::Simulator, options)
        .map_err(|error| interrupt.failure(error))?;
    if let Some(note) = job
        .file
        .and_then(|file| note_other_binary(file, job.real_server))
    {
        report.notes.push(note);
    }
    Ok(report)
}

/// The command that repeats a run.
pub(super) fn replay(job: Job<'_>, arguments: &SimArguments) -> String {
    std::iter::once(arguments.workload.command("sim", job.file, job.seed.0))
        .chain(arguments.lane.words())
        .chain(job.command.map(ShellCommand::option))
        .chain(job.real_server.map(RealServer::option))
        .chain(arguments.strict.then(|| "--strict".to_owned()))
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_range_is_inclusive() {
        assert_eq!(parse_range("1..3"), Ok((1, 3)));
        assert_eq!(parse_range("4..=4"), Ok((4, 4)));
        assert_eq!(parse_range("1..1000000"), Ok((1, 1_000_000)));
        let last = u64::MAX;
        assert_eq!(parse_range(&format!("{last}..{last}")), Ok((last, last)));
        for bad in [
            "",
            "1",
            "3..1",
            "1..",
            "..1",
            "a..b",
            "-1..1",
            "1..1000001",
            "1...3",
        ] {
            assert!(parse_range(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn jobs_are_files_times_seeds() {
        let text = "format = 1\nabout = \"x\"\n[[publishers]]\n";
        let scenario = |name| Spec::parse(name, text).unwrap();
        let jobs = Jobs {
            files: vec![
                (scenario("a"), Lane::Event, None, u64::MAX - 1),
                (scenario("b"), Lane::Event, None, 3),
            ],
            seeds_per_file: 2,
            command: None,
            real_server: None,
        };
        let all: Vec<_> = jobs
            .iter()
            .map(|job| (job.scenario.file.as_str(), job.seed.0))
            .collect();
        let max = u64::MAX;
        assert_eq!(all, [("a", max - 1), ("a", max), ("b", 3), ("b", 4)]);
    }
}
