//! `tidegate live`: runs files with real clients against real servers.

use std::path::PathBuf;

use clap::{Args, ValueHint};

use super::exit::Failure;
use super::files;
use super::folder::Ran;
use super::interrupt::Interrupt;
use super::output::{Output, Wanted};
use super::print;
use super::progress::{LiveProgress, Progress};
use super::target::TargetArguments;
use crate::report::{RunResult, World, replay_command};
use crate::scenario::{LiveServers, RunsIn, Scenario};
use crate::seed::Seed;
use crate::{Cancel, Cluster, Error, RunOptions, Target};

const EXAMPLES: &str = "\
Examples:
  tidegate live workloads/quickstart.toml
  tidegate live workloads/quickstart.toml --local 3
  tidegate live workloads/many-fast-publishers.toml --servers nats://127.0.0.1:4222
  tidegate live workloads/quickstart.toml --context staging
  tidegate live workloads/quickstart.toml --set publishers.0.flow=500 --json

Without --servers a nats-server of our own is started on 127.0.0.1 and removed afterwards, whatever
the environment has as NATS_URL: only --servers env goes there. With
--local 3 the stream has three replicas unless the file or --set says stream.replicas. The stream is
made as the file says and removed at the end; a stream of that name that is there already is used
only if it is as the file says, and stays; nothing removes messages from it unless the file says
live.allow_destructive. Servers of our own get the limits that the file sets under [server]; servers
of yours have their own. What only the simulator can do is refused, unless it is under [only.sim].

Faults of processes, links and routes are made for real on servers of our own; a leader of yours steps
down only if the file says live.allow_leader_changes. What a file says under [only.live] counts here alone.

Exit codes: 0 the run did what its file expects, 1 it did not, 2 bad usage or input,
3 the surroundings failed, 129, 130 and 143 ended by a signal after the partial result was written.";

/// Run files with real clients against real servers
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct LiveArguments {
    /// Scenario or workload files
    #[arg(required = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    files: Vec<PathBuf>,
    /// Seed of arrivals, sizes and contents; the default is the file's, else 1
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Change a key of the file, such as publishers.0.flow=50; repeatable
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Write results there; the default is results/NAME-live-seedN, and no folder with --json
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    out: Option<PathBuf>,
    /// Print one JSON document on stdout instead of a table
    #[arg(long)]
    json: bool,
    /// Refuse what else is a note: a stream that is there, settings that servers of yours have
    /// already; and exit with 1 where the generator was the limit
    #[arg(long)]
    strict: bool,
    /// Leave the stream in place, on servers of yours: those that tidegate starts go with all they store
    #[arg(long)]
    keep: bool,
    /// Measure after each run what the generator can do at the most; else only where it was busy
    #[arg(long)]
    ceiling: bool,
    #[command(flatten)]
    target: TargetArguments,
}

/// Runs the command.
pub(super) fn live(arguments: &LiveArguments) -> Result<(), Failure> {
    let interrupt = Interrupt::catch()?;
    let mut cluster = arguments
        .target
        .cluster()?
        .map_or_else(|| Cluster::local(1), Ok)?;
    let scenarios = read(arguments, cluster.kind())?;
    let files: Vec<&Scenario> = scenarios.iter().collect();
    let first = scenarios.first().map_or(0, |one| seed(arguments, one).0);
    let mut output = Output::open(&Wanted {
        folder: arguments.out.as_deref(),
        json: arguments.json,
        ran: Ran {
            world: World::Live,
            lane: None,
            files: &files,
            seeds: (first, first),
            set: &arguments.set,
        },
        runs: scenarios.len(),
    })?;
    let mut done = 0;
    let mut pending = scenarios
        .iter()
        .take_while(|_| interrupt.signal().is_none());
    let ran = pending.try_for_each(|scenario| {
        match run_one(scenario, &mut cluster, arguments, &interrupt.cancel) {
            Ok(result) => {
                done += 1;
                output.add(result)
            }
            Err(Error::Cancelled) => Ok(()),
            Err(Error::Environment {
                message,
                result: Some(result),
            }) => output.add(*result).and(Err(Failure::Surroundings(message))),
            Err(error) => Err(error.into()),
        }
    });
    let signal = interrupt.signal();
    let stopped = cluster.stop();
    // Results are written first, whatever else failed.
    let written = output.finish(done < scenarios.len())?;
    ran?;
    stopped?;
    written.outcome(signal)
}

fn seed(arguments: &LiveArguments, scenario: &Scenario) -> Seed {
    Seed(arguments.seed.unwrap_or(scenario.settings.seed))
}

fn read(arguments: &LiveArguments, servers: LiveServers) -> Result<Vec<Scenario>, Failure> {
    let mut scenarios = Vec::with_capacity(arguments.files.len());
    for file in files::named(&arguments.files)? {
        let mut scenario = Scenario::read_for(&file, RunsIn::Live)?;
        let replicas_said =
            scenario.says("stream.replicas") || arguments.set.iter().any(|set| sets_replicas(set));
        if arguments.target.local == Some(3) && !replicas_said {
            scenario.settings.stream.replicas = 3;
        }
        scenario.apply_set(&arguments.set)?;
        // Every file is checked before the first one runs.
        scenario.check_live(servers, arguments.strict)?;
        scenarios.push(scenario);
    }
    Ok(scenarios)
}

fn sets_replicas(set: &str) -> bool {
    let key = set.split('=').next().unwrap_or_default();
    key.trim() == "stream.replicas" || key.trim() == "stream"
}

fn run_one(
    scenario: &Scenario,
    cluster: &mut Cluster,
    arguments: &LiveArguments,
    cancel: &Cancel,
) -> Result<RunResult, Error> {
    let progress = Progress::new(1);
    let mut observer = LiveProgress::new(&progress, scenario.settings.time_limit.0);
    let seed = seed(arguments, scenario);
    let mut options = RunOptions::default()
        .seed(seed.0)
        .strict(arguments.strict)
        .keep_streams(arguments.keep)
        .cancel(cancel)
        .log(print::note)
        .replay(replay(scenario, seed, arguments))
        .observer(&mut observer);
    if arguments.ceiling {
        options = options.measure_ceiling(true);
    }
    let result = crate::run(scenario, Target::Live(cluster), options);
    progress.finish();
    result
}

/// The command that repeats a run.
fn replay(scenario: &Scenario, seed: Seed, arguments: &LiveArguments) -> String {
    let mut command = replay_command(World::Live, &scenario.file, seed.0, &arguments.set);
    command.push_str(&arguments.target.replay());
    let flags = [
        (" --strict", arguments.strict),
        (" --keep", arguments.keep),
        (" --ceiling", arguments.ceiling),
    ];
    command.extend(flags.iter().filter(|(_, set)| *set).map(|(flag, _)| *flag));
    command
}
