//! `tidegate live`: runs scenarios against real servers.

mod checkpoint;
mod metrics;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum, ValueHint};

use super::ci::CiArguments;
use super::exit::Failure;
use super::folder::RunIdentity;
use super::interrupt::Interrupt;
use super::live_progress;
use super::output::{Output, OutputOptions};
use super::scale::ScaleArguments;
use super::sim::exec::ExecArguments;
use super::source;
use super::target::TargetArguments;
use super::workload::WorkloadArguments;
use crate::run::{ShellCommand, check_live_program};
use crate::{Cancel, Cluster, Error, RunOptions, Target};
use checkpoint::Checkpoints;
use metrics::Exporter;
use tidegate_core::seed::Seed;
use tidegate_live::progress::Meter;
use tidegate_report::{RunReport, World};
use tidegate_scenario::{LiveServers, Spec};

const EXAMPLES: &str = "\
Examples:
  tidegate live --publishers 16 --size 1KiB --duration 10s --local 3
  tidegate live --rate 5k --duration 5s --rtt 8ms --slo 'p99<50ms' --progress plain
  tidegate live example:leader-kill-gap-ok --local 3
  tidegate live --clients 4 --msgs 100k --batch 500 --servers nats://127.0.0.1:4222
  tidegate live --rate 20k --duration 48h --local 3 --metrics 9464
  tidegate live results/exec-hunt/resume-skipped-messages.toml --local 1 --exec 'python importer.py'

Workload flags override the scenario file. With no file, --duration or --messages, each publisher
sends 10,000 messages. Simulator-only keys are errors unless they are under [only.sim]; keys under
[only.live] apply only to live runs.

Servers: without --servers or --context, tidegate starts temporary nats-servers on 127.0.0.1, as
many as `tidegate sim` would simulate. NATS_URL is used only with --servers env. [cluster] and
[server] apply only to local servers.

Streams: the run creates its stream and deletes it afterwards. An existing stream must match only
the keys that you set, and is never deleted. Removing messages from it requires
live.allow_destructive.

Faults: process, link and route faults need local servers. A leader step-down on existing servers
requires live.allow_leader_changes.

Exit codes: 0 every run met its expectations, 1 a run did not, 2 invalid usage or input,
3 environment failure; 129, 130 or 143 interrupted by a signal (a partial result is written).";

/// The options that conflict with `--exec`.
const NOT_WITH_EXEC: [&str; 9] = [
    "servers",
    "ceiling",
    "no_verify",
    "soak",
    "metrics",
    "threads",
    "control",
    "control_context",
    "workers",
];
const EXEC_HELP: &str = "Run this quoted Node.js, Python or Go command against local servers, in place of each fast or atomic publisher";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, mut_arg("calibration", |flag| flag.hide(true)))]
#[command(mut_arg("exec", |exec| exec.help(EXEC_HELP).conflicts_with_all(NOT_WITH_EXEC)))]
pub(super) struct LiveArguments {
    /// Scenario files, - for stdin, or example:NAME (see `tidegate init --list`); optional with workload flags
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath)]
    files: Vec<PathBuf>,
    /// Random seed for arrivals, sizes and payloads [default: the scenario's seed, or 1]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Output folder [default: results/NAME-live-seedN, or none with --json]
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    out: Option<PathBuf>,
    /// Print one JSON document on stdout instead of a table
    #[arg(long)]
    json: bool,
    /// Treat warnings as errors, including an existing stream, ignored server settings and a
    /// saturated load generator
    #[arg(long)]
    strict: bool,
    /// Keep the stream on existing servers; local servers are always removed with their data
    #[arg(long)]
    keep: bool,
    /// Always measure the load generator's maximum rate [default: only if it was busy]
    #[arg(long)]
    ceiling: bool,
    /// Skip reading the stream back; loss then goes unnoticed
    #[arg(long)]
    no_verify: bool,
    /// Limit the stream's size, verify it during the run, write checkpoints and report drift
    #[arg(long, value_enum, value_name = "WHEN", default_value_t = Soak::Auto)]
    soak: Soak,
    /// Serve Prometheus metrics at /metrics; on 127.0.0.1 unless an address is given
    #[arg(long, value_name = "[ADDR:]PORT", value_parser = metrics::parse_address)]
    metrics: Option<SocketAddr>,
    /// How to show progress on stderr
    #[arg(long, value_enum, value_name = "MODE", default_value_t = live_progress::Mode::Auto)]
    progress: live_progress::Mode,
    #[command(flatten)]
    exec: ExecArguments,
    #[command(flatten)]
    ci: CiArguments,
    #[command(flatten)]
    workload: WorkloadArguments,
    #[command(flatten)]
    target: TargetArguments,
    #[command(flatten)]
    scale: ScaleArguments,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Soak {
    /// If the load lasts 10 minutes or more
    Auto,
    /// Always
    On,
    /// Never
    Off,
}

/// Runs the command.
pub(super) fn live(arguments: &LiveArguments) -> Result<(), Failure> {
    arguments.workload.reject_calibration()?;
    arguments.ci.check(&arguments.files)?;
    let command = arguments.exec.command(&arguments.files)?;
    let inputs = arguments.workload.inputs(&arguments.files)?;
    // Before signals are caught, so that Ctrl-C ends a wait for input.
    if inputs.contains(&Some(Path::new("-"))) {
        source::stdin()?;
    }
    let interrupt = Interrupt::catch()?;
    let command = command.map(|command| command.show_output(true).cancel(&interrupt.cancel));
    let selected = arguments.target.cluster()?;
    let servers = selected.as_ref().map(Cluster::kind);
    let scenarios = read(&inputs, arguments, servers)?;
    let cluster = selected.map_or_else(|| Cluster::local(1), Ok)?;
    let mut cluster = arguments.scale.apply(cluster)?;
    let files: Vec<&Spec> = scenarios.iter().collect();
    let first = scenarios.first().map_or(0, |one| seed(arguments, one).0);
    let mut output = Output::open(&OutputOptions {
        folder: arguments.out.as_deref(),
        json: arguments.json,
        identity: RunIdentity {
            world: World::Live,
            lane: None,
            files: &files,
            seeds: (first, first),
            set: &arguments.workload.changes(),
        },
        runs: scenarios.len(),
    })?;
    let exporter = arguments.metrics.map(Exporter::bind).transpose()?;
    let mut done = 0;
    let mut pending = scenarios
        .iter()
        .zip(inputs)
        .take_while(|_| interrupt.signal().is_none());
    let identity = pending.try_for_each(|(scenario, file)| {
        if servers.is_none() {
            cluster.resize(scenario.local_servers());
        }
        let cancel = &interrupt.cancel;
        let ended = match &command {
            Some(command) => run_program(scenario, file, &mut cluster, arguments, command, cancel),
            None => run_watched(
                scenario,
                file,
                &mut cluster,
                arguments,
                exporter.as_ref(),
                output.folder(),
                cancel,
            ),
        };
        match ended {
            Ok(result) => {
                done += 1;
                output.add(result)
            }
            Err(Error::Cancelled) => Ok(()),
            Err(Error::Environment {
                message,
                result: Some(result),
                details,
            }) => output
                .add(RunReport::new(*result, *details))
                .and(Err(Failure::Surroundings(message))),
            Err(error) => Err(error.into()),
        }
    });
    let signal = interrupt.signal();
    let stopped = cluster.stop();
    // Results are written first, whatever else failed.
    let written = output.finish(done < scenarios.len())?;
    if let Some(exporter) = &exporter {
        exporter.await_scrape(&interrupt.cancel);
    }
    match identity.and_then(|()| Ok(stopped?)) {
        Ok(()) => written.conclude("live", &arguments.ci, signal),
        failed => arguments.ci.conclude("live", &written.document, failed),
    }
}

fn seed(arguments: &LiveArguments, scenario: &Spec) -> Seed {
    Seed(arguments.seed.unwrap_or(scenario.config.seed))
}

/// Loads and checks every scenario before the first one runs.
fn read(
    inputs: &[Option<&Path>],
    arguments: &LiveArguments,
    servers: Option<LiveServers>,
) -> Result<Vec<Spec>, Failure> {
    let scenarios = inputs.iter().map(|file| {
        if arguments.exec.is_set() {
            let scenario = arguments.workload.load_for_program(*file, servers)?;
            let servers = servers.unwrap_or_else(|| LiveServers::Own(scenario.local_servers()));
            check_live_program(&scenario, servers, arguments.strict)?;
            return Ok(scenario);
        }
        let mut scenario = match servers {
            Some(_) => arguments.workload.load(*file, servers),
            None => arguments.workload.load_for_own_servers(*file),
        }?;
        if arguments.soak == Soak::On {
            retry_by_default(&mut scenario);
        }
        let servers = servers.unwrap_or_else(|| LiveServers::Own(scenario.local_servers()));
        scenario.check_live(servers, arguments.strict)?;
        Ok(scenario)
    });
    scenarios.collect()
}

/// Lets a short rehearsal outlast elections as the long soak test will.
fn retry_by_default(scenario: &mut Spec) {
    for group in &mut scenario.config.publishers {
        if group.can_retry() && !group.outside_stream {
            group.retry_no_responders.get_or_insert(true);
        }
    }
}

/// Runs a scenario, and passes its interim results to the metrics and, in a soak test, to a checkpoint in `folder`.
fn run_watched(
    scenario: &Spec,
    file: Option<&Path>,
    cluster: &mut Cluster,
    arguments: &LiveArguments,
    exporter: Option<&Exporter>,
    folder: Option<&Path>,
    cancel: &Cancel,
) -> Result<RunReport, Error> {
    let is_soak = match arguments.soak {
        Soak::Auto => tidegate_live::soak::is_long(&scenario.config),
        choice => choice == Soak::On,
    };
    let checkpoints = folder.filter(|_| is_soak).map(Checkpoints::start);
    let meter = exporter.map(|exporter| {
        exporter.await_scrape(cancel);
        exporter.begin(&scenario.config)
    });
    let (write, export) = (
        checkpoints.as_ref().map(Checkpoints::writer),
        exporter.cloned(),
    );
    cluster.set_soak(is_soak);
    if write.is_some() || export.is_some() {
        cluster.watch_next_run(move |report| {
            export.iter().for_each(|exporter| exporter.update(&report));
            if let Some(write) = &write {
                write(report);
            }
        });
    }
    let ended = run_one(scenario, file, cluster, arguments, meter, cancel);
    let report = match &ended {
        Ok(report) => Some(report.clone()),
        Err(Error::Environment {
            result: Some(result),
            ..
        }) => Some(RunReport::from((**result).clone())),
        Err(_) => None,
    };
    if let Some(checkpoints) = checkpoints {
        checkpoints.finish(report.is_some());
    }
    if let Some((exporter, report)) = exporter.zip(report) {
        exporter.end(&report);
    }
    ended
}

fn run_one(
    scenario: &Spec,
    file: Option<&Path>,
    cluster: &mut Cluster,
    arguments: &LiveArguments,
    meter: Option<Meter>,
    cancel: &Cancel,
) -> Result<RunReport, Error> {
    let seed = seed(arguments, scenario);
    live_progress::show(arguments.progress, &scenario.config, meter, |meter| {
        let mut options = RunOptions::default()
            .seed(seed.0)
            .strict(arguments.strict)
            .keep_streams(arguments.keep)
            .verify(!arguments.no_verify)
            .cancel(cancel)
            .log(live_progress::note)
            .replay(replay(file, seed, arguments));
        if let Some(meter) = meter {
            options = options.meter(meter);
        }
        if arguments.ceiling {
            options = options.measure_ceiling(true);
        }
        crate::run::run_report(scenario, Target::Live(cluster), options)
    })
}

fn run_program(
    scenario: &Spec,
    file: Option<&Path>,
    cluster: &mut Cluster,
    arguments: &LiveArguments,
    command: &ShellCommand,
    cancel: &Cancel,
) -> Result<RunReport, Error> {
    let seed = seed(arguments, scenario);
    let replay = format!("{} {}", replay(file, seed, arguments), command.option());
    let options = RunOptions::default()
        .seed(seed.0)
        .strict(arguments.strict)
        .cancel(cancel)
        .log(live_progress::note)
        .command(Some(command))
        .replay(replay);
    crate::run::run_report(scenario, Target::Live(cluster), options)
}

/// The command that reproduces a run.
fn replay(file: Option<&Path>, seed: Seed, arguments: &LiveArguments) -> String {
    let mut command = arguments.workload.command("live", file, seed.0);
    command.push_str(&arguments.target.replay());
    command.push_str(&arguments.scale.replay());
    let flags = [
        (" --strict", arguments.strict),
        (" --keep", arguments.keep),
        (" --ceiling", arguments.ceiling),
        (" --no-verify", arguments.no_verify),
        (" --soak on", arguments.soak == Soak::On),
        (" --soak off", arguments.soak == Soak::Off),
    ];
    command.extend(flags.iter().filter(|(_, set)| *set).map(|(flag, _)| *flag));
    command
}
