//! `tidegate sim --check-determinism`, and the hidden `trace` command that it runs as a child process.

use std::io::{BufReader, BufWriter, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use serde::Serialize;

use super::exit::Failure;
use super::interrupt::Interrupt;
use super::lane::LaneArguments;
use super::print;
use super::sim::{Job, Jobs, SimArguments, replay};
use super::source;
use super::workload::WorkloadArguments;
use crate::{RunOptions, Target};
use tidegate_core::seed::Seed;
use tidegate_sim::determinism::{
    Difference, TraceWriter, compare, trace_from_a_process, trace_in_a_thread,
};
use tidegate_sim::{RunControl, run};

#[derive(Args, Debug)]
pub(super) struct TraceArguments {
    file: Option<PathBuf>,
    #[arg(long)]
    seed: u64,
    #[command(flatten)]
    lane: LaneArguments,
    #[command(flatten)]
    workload: WorkloadArguments,
}

/// The outcome for one run, as `--json` prints it.
#[derive(Debug, Serialize)]
struct Checked {
    file: String,
    seed: u64,
    /// Events compared.
    events: u64,
    equal: bool,
    /// A description of the first difference.
    difference: Option<String>,
    replay: String,
}

/// Compares each job's trace across two threads and a child process.
pub(super) fn check_determinism(
    jobs: &Jobs,
    arguments: &SimArguments,
    interrupt: &Interrupt,
) -> Result<(), Failure> {
    let mut all = Vec::new();
    for job in jobs.iter() {
        let checked = check(job, arguments, interrupt)?;
        if interrupt.signal().is_some() {
            break;
        }
        if !arguments.json && checked.equal {
            let runs = match (job.command, job.real_server) {
                (Some(_), _) => "three runs of the command",
                (None, Some(_)) => "three runs of the real server",
                (None, None) => "two threads and two processes",
            };
            print::out(&format!(
                "{} seed {}: {} events, equal in {runs}\n",
                checked.file, checked.seed, checked.events
            ))?;
        }
        all.push(checked);
    }
    let partial = interrupt.signal().is_some();
    if arguments.json {
        let document = serde_json::json!({
            "format": tidegate_report::FORMAT,
            "checked": all,
            "partial": partial,
        });
        print::out(&format!("{document:#}\n"))?;
    }
    if let Some(number) = interrupt.signal() {
        let left = Some(format!("{} runs were compared", all.len()));
        return Err(Failure::Signal { number, left });
    }
    let differing: Vec<String> = all
        .iter()
        .filter_map(|checked| {
            let difference = checked.difference.as_ref()?;
            Some(format!(
                "{} seed {}: not deterministic: {difference}\n  {}",
                checked.file, checked.seed, checked.replay
            ))
        })
        .collect();
    if differing.is_empty() {
        Ok(())
    } else {
        Err(Failure::Unexpected(differing.join("\n")))
    }
}

fn check(
    job: Job<'_>,
    arguments: &SimArguments,
    interrupt: &Interrupt,
) -> Result<Checked, Failure> {
    let compared = if job.command.is_some() || job.real_server.is_some() {
        compare_runs(job, interrupt)?
    } else {
        compare_simulators(job, arguments, interrupt)?
    };
    let (file, seed) = (job.scenario.file.clone(), job.seed.0);
    let replay = replay(job, arguments) + " --check-determinism";
    Ok(Checked {
        file,
        seed,
        events: match &compared {
            Ok(events) => *events,
            Err((_, difference)) => difference.event.saturating_sub(1),
        },
        equal: compared.is_ok(),
        difference: compared
            .err()
            .map(|(other, difference)| describe(other, difference)),
        replay,
    })
}

/// The number of equal events, or the first difference and where it occurred.
type Compared = Result<u64, (&'static str, Difference)>;

fn compare_simulators(
    job: Job<'_>,
    arguments: &SimArguments,
    interrupt: &Interrupt,
) -> Result<Compared, Failure> {
    let trace = || {
        let lines = trace_in_a_thread(job.scenario.config.clone(), job.seed, job.lane);
        lines.take_while(|_| !interrupt.flag().load(Ordering::Relaxed))
    };
    let mut compared = compare(trace(), trace()).map_err(|difference| ("thread", difference));
    if compared.is_ok() {
        let (mut child, out) = spawn_trace(job, arguments)?;
        let child_trace = trace_from_a_process(BufReader::new(out))
            .take_while(|_| !interrupt.flag().load(Ordering::Relaxed));
        compared = compare(trace(), child_trace).map_err(|difference| ("process", difference));
        // After a difference the child is still writing.
        let _ = child.kill();
        let _ = child.wait();
    }
    Ok(compared)
}

/// Compares three runs of a job with processes of its own.
fn compare_runs(job: Job<'_>, interrupt: &Interrupt) -> Result<Compared, Failure> {
    let trace = || {
        let mut writer = TraceWriter::new(Vec::new());
        let options = RunOptions::default()
            .seed(job.seed.0)
            .command(job.command)
            .real_server(job.real_server)
            .cancel(&interrupt.cancel)
            .observer(&mut writer);
        crate::run::run(job.scenario, Target::Simulator, options)
            .map_err(|error| interrupt.failure(error))?;
        let bytes = writer.finish().unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        Ok::<_, Failure>(text.lines().map(str::to_owned).collect::<Vec<_>>())
    };
    let first = trace()?;
    let mut compared = compare(first.iter().cloned(), trace()?.into_iter());
    if compared.is_ok() {
        compared = compare(first.into_iter(), trace()?.into_iter());
    }
    Ok(compared.map_err(|difference| ("run", difference)))
}

fn describe(other: &str, difference: Difference) -> String {
    let show = |side: Option<String>| side.unwrap_or_else(|| "the end of the trace".to_owned());
    format!(
        "event {} differs in another {other}\n  here:  {}\n  there: {}",
        difference.event,
        show(difference.here),
        show(difference.there)
    )
}

fn spawn_trace(job: Job<'_>, arguments: &SimArguments) -> Result<(Child, ChildStdout), Failure> {
    let failed = |error: std::io::Error| {
        Failure::Surroundings(format!("cannot start a child process: {error}"))
    };
    let program = std::env::current_exe().map_err(failed)?;
    let mut command = Command::new(program);
    command.args(["trace", "--seed", &job.seed.0.to_string()]);
    command.args(arguments.lane.words());
    command.args(
        arguments
            .workload
            .options()
            .map(|(name, value)| format!("{name}={value}")),
    );
    // The file name may start with a dash.
    command.arg("--").args(job.file).stdin(Stdio::null());
    if job.file == Some(Path::new("-")) {
        let mut copy = tempfile::tempfile().map_err(failed)?;
        copy.write_all(source::stdin()?.as_bytes())
            .and_then(|()| copy.rewind())
            .map_err(failed)?;
        command.stdin(copy);
    }
    let mut child = command.stdout(Stdio::piped()).spawn().map_err(failed)?;
    match child.stdout.take() {
        Some(out) => Ok((child, out)),
        None => Err(Failure::Surroundings(
            "the child process has no stdout".to_owned(),
        )),
    }
}

/// Prints the trace of one run.
pub(super) fn trace(arguments: &TraceArguments) -> Result<(), Failure> {
    let scenario = arguments.workload.load(arguments.file.as_deref(), None)?;
    let stop = AtomicBool::new(false);
    let mut writer = TraceWriter::new(BufWriter::new(std::io::stdout()));
    let control = RunControl {
        stop: &stop,
        progress: &mut |_| {},
        observer: Some(&mut writer),
    };
    let lane = arguments.lane.lane(&scenario.config);
    let lane = lane.map_err(Failure::Usage)?;
    run(&scenario.config, Seed(arguments.seed), lane, control)
        .map_err(|error| Failure::Usage(format!("{}: {error}", scenario.file)))?;
    print::written(writer.finish().map(|_| ()))
}
