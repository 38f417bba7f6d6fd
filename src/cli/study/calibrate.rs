//! `tidegate calibrate`.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use serde_json::Value;
use tidegate_study::calibrate::{self, Hosts, Measurements, Options};
use tidegate_study::{Lab, Study as _, StudyError};

use super::output::Output;
use super::runner::StudyRunner;
use crate::cli::interrupt::Interrupt;
use crate::cli::target::TargetArguments;
use crate::cli::{Failure, files, folder, print, worker_pool};
use crate::{Cluster, Scenario};
use tidegate_report::{AtomicFile, shell_word, write_atomically};
use tidegate_scenario::{LiveServers, RunsIn};

const HELP: &str = "\
Examples:
  tidegate calibrate --local 3 --out cluster.toml
  tidegate calibrate --local 3 --check cluster.toml
  tidegate tune --publishers 40 --rtt 8ms --calibration cluster.toml

Saturates the servers with one-second runs for about four minutes, on temporary streams, and then
fits the simulator's costs to the results. The servers and this machine should be otherwise idle.

Exits with 1, and writes no calibration, if the runs scatter by more than 25 % or the simulator's
median throughput error exceeds 25 %. The same limits apply to --check.";

const MAX_REPORT_BYTES: u64 = 4 << 20;

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(in crate::cli) struct CalibrateArguments {
    /// Calibration file to write [default: calibration.toml]; with --check, the report folder
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    out: Option<PathBuf>,
    /// Instead of fitting, measure the error of this calibration on settings that the fit did not use
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    check: Option<String>,
    /// Folder for the report, charts and data [default: results/calibration; none with --json]
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    report: Option<PathBuf>,
    /// Live runs of each setting [default: 6, or as many as fit into four minutes]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=100))]
    repeats: Option<u8>,
    /// Cores of each server's host [default: this machine's for local servers, otherwise estimated]
    #[arg(long, value_name = "N", conflicts_with_all = ["check", "reuse"], value_parser = clap::value_parser!(u16).range(1..=1024))]
    cores: Option<u16>,
    /// Load generator threads [default: as for `live`; with --check, those of the calibration]
    #[arg(long, value_name = "N", conflicts_with_all = ["check", "reuse"], value_parser = clap::value_parser!(u16).range(1..=1024))]
    threads: Option<u16>,
    /// Limit the publishers of each run, for accounts with a connection limit [default: 750]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(30..=100_000))]
    max_publishers: Option<u32>,
    /// Override a scenario key in every live run, such as stream.name=PROBE; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Take the live measurements from an earlier calibrate.json or check.json instead of loading servers
    #[arg(long, value_name = "FILE", conflicts_with_all = ["local", "servers", "context", "repeats", "set", "max_publishers"])]
    reuse: Option<PathBuf>,
    /// Simulations to run in parallel [default: the number of cores]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1024))]
    jobs: Option<u32>,
    /// Print one JSON document instead of the summary
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: TargetArguments,
}

enum Source {
    Servers(Box<Cluster>, Box<Scenario>),
    Report(Measurements),
}

pub(in crate::cli) fn calibrate(arguments: &CalibrateArguments) -> Result<(), Failure> {
    let selected = arguments
        .check
        .as_deref()
        .map(|name| format!("calibration={}", Value::from(name)));
    let simulated = Scenario::load_text(
        "calibrate",
        calibrate::BASE,
        RunsIn::Sim,
        selected.as_slice(),
    )?;
    let source = arguments.source(&simulated)?;
    let is_check = selected.is_some();
    let file = arguments
        .out
        .as_deref()
        .unwrap_or_else(|| Path::new("calibration.toml"));
    let report = arguments
        .report
        .as_deref()
        .or_else(|| arguments.out.as_deref().filter(|_| is_check));
    if !is_check {
        if file.is_dir() {
            return Err(Failure::Usage(format!(
                "--out {}: is a folder; name a file, such as cluster.toml",
                file.display()
            )));
        }
        AtomicFile::create(file).map_err(|error| {
            Failure::Usage(format!(
                "--out {}: cannot be written: {error}",
                file.display()
            ))
        })?;
    }
    let interrupt = Interrupt::catch()?;
    let output = Output::named(
        if is_check { "check" } else { "calibrate" },
        "calibration",
        report,
        arguments.json,
    )?;
    let failure = |error| match (error, interrupt.signal()) {
        (StudyError::Cancelled, Some(number)) => Failure::Signal { number, left: None },
        (StudyError::Input(error), _) => error.into(),
        (StudyError::Usage(message), _) => Failure::Usage(message),
        (error, _) => Failure::Surroundings(error.to_string()),
    };
    let runner = |cluster| {
        StudyRunner::new(
            cluster,
            worker_pool::threads(arguments.jobs),
            false,
            &interrupt.cancel,
        )
    };

    let measurements = match source {
        Source::Report(measurements) => measurements,
        Source::Servers(cluster, scenario) => {
            let mut options = Options::default();
            options.hosts = hosts(&cluster, arguments.cores);
            let local = match cluster.kind() {
                LiveServers::Own(count) => count.into(),
                LiveServers::Given => 0,
            };
            let calibrated = simulated
                .settings
                .cpu
                .as_ref()
                .filter(|_| is_check)
                .map(|cpu| cpu.client_threads);
            let threads = calibrated
                .or(arguments.threads)
                .unwrap_or_else(|| tidegate_live::shard::default_threads(local).get() as u16);
            options.hosts.client_threads = Some(threads);
            options.unseen = is_check;
            options.max_publishers = arguments.max_publishers;
            let mut runner = runner(Some(cluster.threads(threads.into()))).without_read_back();
            let measured = Lab::new(
                &scenario,
                &mut runner,
                arguments.repeats.map(usize::from),
                String::new(),
            )
            .and_then(|mut lab| calibrate::measure(&mut lab, &options));
            let stopped = runner.finish();
            let (measurements, notes) = measured.map_err(failure)?;
            stopped?;
            notes.iter().for_each(|note| print::note(note));
            measurements
        }
    };
    print::note(if is_check {
        "simulating the same settings"
    } else {
        "fitting the simulator; the servers are no longer loaded"
    });
    let conclude = if is_check {
        calibrate::check
    } else {
        calibrate::fit
    };
    let mut runner = runner(None);
    let comparison = Lab::new(&simulated, &mut runner, None, arguments.replay())
        .and_then(|mut lab| conclude(&mut lab, measurements));
    runner.finish()?;
    let comparison = comparison.map_err(failure)?;
    let document = comparison.document();
    let saved = comparison
        .fitted
        .as_deref()
        .map_or(Ok(()), |text| save(file, text));
    output.write(&comparison, &document).and(saved)?;
    document
        .success
        .then_some(())
        .ok_or(Failure::Unexpected(document.answer))
}

impl CalibrateArguments {
    fn source(&self, simulated: &Scenario) -> Result<Source, Failure> {
        if let Some(path) = &self.reuse {
            let text = std::fs::File::open(path)
                .and_then(|file| std::io::read_to_string(file.take(MAX_REPORT_BYTES)));
            let read = text
                .map_err(|error| error.to_string())
                .and_then(|text| Measurements::from_report(&text, self.check.is_some()));
            return read.map(Source::Report).map_err(|why| {
                let expected = if self.check.is_some() {
                    "check.json"
                } else {
                    "calibrate.json"
                };
                Failure::Usage(format!(
                    "--reuse {}: {why}; expected the {expected} of an earlier run",
                    path.display()
                ))
            });
        }
        // A calibration of one host is checked on as many local servers.
        let local = simulated
            .settings
            .cpu
            .as_ref()
            .filter(|cpu| cpu.shared)
            .and_then(|cpu| cpu.servers);
        let cluster =
            match (self.target.cluster()?, local) {
                (Some(cluster), _) => cluster,
                (None, Some(count)) => Cluster::local(count)?,
                (None, None) => return Err(Failure::Usage(
                    "name the servers to measure with --local 3, --servers URL or --context NAME"
                        .to_owned(),
                )),
            };
        let scenario = Scenario::load_text("calibrate", calibrate::BASE, RunsIn::Live, &self.set)?;
        Ok(Source::Servers(Box::new(cluster), Box::new(scenario)))
    }

    fn replay(&self) -> String {
        let options = [
            ("check", self.check.clone()),
            (
                "reuse",
                self.reuse.as_ref().map(|path| path.display().to_string()),
            ),
            ("repeats", self.repeats.map(|count| count.to_string())),
            ("threads", self.threads.map(|count| count.to_string())),
            ("cores", self.cores.map(|count| count.to_string())),
            (
                "max-publishers",
                self.max_publishers.map(|count| count.to_string()),
            ),
        ];
        let options = options
            .into_iter()
            .chain(self.set.iter().map(|set| ("set", Some(set.clone()))));
        let words =
            options.filter_map(|(name, value)| Some(format!(" --{name} {}", shell_word(&value?))));
        format!(
            "tidegate calibrate{}{}",
            self.target.replay(),
            words.collect::<String>()
        )
    }
}

/// Servers on loopback addresses are taken to run on this machine.
fn hosts(cluster: &Cluster, cores: Option<u16>) -> Hosts {
    let is_loopback = |url: &str| {
        let address = url
            .rsplit(['/', ' ', '\''])
            .find(|part| !part.is_empty())
            .unwrap_or_default();
        ["127.", "localhost", "[::1]"]
            .iter()
            .any(|host| address.starts_with(host))
    };
    let option = cluster.option();
    let mut hosts = Hosts::default();
    hosts.shared = option.starts_with("--local") || option.split(',').all(is_loopback);
    hosts.cores = cores.or_else(|| {
        hosts
            .shared
            .then(|| worker_pool::threads(None).min(1_024) as u16)
    });
    hosts.description = match hosts.cores {
        Some(cores) if hosts.shared => format!("{cores} shared cores, {}", processor()),
        Some(cores) => format!("remote hosts with {cores} cores each"),
        None => "remote hosts, core count estimated".to_owned(),
    };
    hosts
}

fn processor() -> String {
    let info = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info
        .lines()
        .find_map(|line| Some(line.strip_prefix("model name")?.split_once(':')?.1.trim()));
    model.unwrap_or(std::env::consts::ARCH).replace("(R)", "")
}

/// Writes the calibration. An existing file is kept under another name.
fn save(file: &Path, text: &str) -> Result<(), Failure> {
    if file.is_file() {
        let aside = folder::free_name(|number| file.with_added_extension(number.to_string()));
        std::fs::copy(file, &aside).map_err(|error| files::cannot_write(&aside, &error))?;
        print::note(&format!(
            "the previous {} is now {}",
            file.display(),
            aside.display()
        ));
    }
    write_atomically(file, text.as_bytes()).map_err(|error| files::cannot_write(file, &error))?;
    print::note(&format!(
        "wrote {0}; use it with --calibration {0}",
        shell_word(&file.to_string_lossy())
    ));
    Ok(())
}
