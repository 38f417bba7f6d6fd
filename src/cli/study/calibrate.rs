//! `tidegate calibrate`.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use tidegate_live::Profiler;
use tidegate_report::{AtomicFile, shell_word, write_atomically};
use tidegate_scenario::redact_override;

use super::output::Output;
use super::progress::RunsBar;
use crate::cli::access::system_connector;
use crate::cli::ci::CiArguments;
use crate::cli::interrupt::Interrupt;
use crate::cli::target::TargetArguments;
use crate::cli::{Failure, files, folder, print};
use crate::study::{Common, local_servers};
use crate::{CalibrateOptions, CalibrationSource, Cluster};

const HELP: &str = "\
Examples:
  tidegate calibrate --local 3 --out cluster.toml
  tidegate calibrate --local 3 --check cluster.toml
  tidegate calibrate --local 3 --rescale cluster.toml --out today.toml
  tidegate tune --publishers 40 --rtt 8ms --calibration cluster.toml

Saturates the servers with one-second runs for about five minutes, on temporary streams, and then
fits the simulator's costs to the results. The servers and this machine should be otherwise idle.

Exits with 1, and writes no calibration, if the runs scatter by more than 25 %, the machine's speed
drifts by more than 40 %, or the simulator's median throughput error exceeds 25 %. The same limits
apply to --check. On three or more local servers, --check also compares loss and gaps under five
faults, which takes two more minutes.";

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
    /// Instead of fitting every cost, scale this calibration to the servers' present speed, in about 20 seconds
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with_all = ["check", "prior", "threads"])]
    rescale: Option<String>,
    /// Start the fit from this calibration [default: reference]
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "check")]
    prior: Option<String>,
    /// Folder for the report, charts and data [default: results/calibration; none with --json]
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    report: Option<PathBuf>,
    /// Live runs of each setting [default: 6, or as many as fit into five minutes]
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
    /// NATS CLI context of a system account user, to take CPU profiles of existing servers
    #[arg(long, value_name = "NAME", conflicts_with_all = ["local", "reuse", "rescale"])]
    system_context: Option<String>,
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
    ci: CiArguments,
    #[command(flatten)]
    target: TargetArguments,
}

pub(in crate::cli) fn calibrate(arguments: &CalibrateArguments) -> Result<(), Failure> {
    let source = arguments.source()?;
    let system = arguments
        .system_context
        .as_deref()
        .map(system_connector)
        .transpose()?;
    let is_check = arguments.check.is_some();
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
    let calibrations = [&arguments.check, &arguments.rescale, &arguments.prior];
    let inputs = calibrations.into_iter().flatten().map(PathBuf::from);
    let kept = inputs
        .chain(arguments.reuse.clone())
        .chain([file.to_owned()]);
    arguments.ci.check(&kept.collect::<Vec<_>>())?;
    let interrupt = Interrupt::catch()?;
    let output = Output::named(
        if is_check { "check" } else { "calibrate" },
        "calibration",
        report,
        arguments.json,
    )?;
    let bar = RunsBar::default();
    let options = CalibrateOptions {
        common: Common {
            repeats: arguments.repeats.map(usize::from),
            replay: arguments.replay(),
            ..bar.options(arguments.jobs, &interrupt)
        },
        check: arguments.check.clone(),
        prior: arguments
            .rescale
            .clone()
            .or_else(|| arguments.prior.clone()),
        rescales: arguments.rescale.is_some(),
        cores: arguments.cores,
        threads: arguments.threads,
        max_publishers: arguments.max_publishers,
        overrides: arguments.set.clone(),
        system: system.map(|connector| Profiler::System(Box::new(connector))),
    };
    let report = crate::calibrate(source, options).map_err(|error| interrupt.failure(error))?;
    let saved = report
        .fitted
        .as_deref()
        .map_or(Ok(()), |text| save(file, text));
    let written = output.write(&report.findings, &report.document).and(saved);
    let unmet = report.unmet.map(Failure::Unexpected);
    let outcome = written.and_then(|()| unmet.map_or(Ok(()), Err));
    arguments
        .ci
        .conclude("calibrate", &report.document.layout(), outcome)
}

impl CalibrateArguments {
    fn source(&self) -> Result<CalibrationSource, Failure> {
        let local = local_servers(self.check.as_deref().or(self.rescale.as_deref()))?;
        if let Some(path) = &self.reuse {
            let text = std::fs::File::open(path)
                .and_then(|file| std::io::read_to_string(file.take(MAX_REPORT_BYTES)));
            let read = text.map_err(|error| error.to_string()).and_then(|text| {
                CalibrationSource::stored(&text, self.check.is_some())
                    .map_err(|error| error.to_string())
            });
            return read.map_err(|why| {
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
        let cluster =
            match (self.target.cluster()?, local) {
                (Some(cluster), _) => cluster,
                (None, Some(count)) => Cluster::local(count)?,
                (None, None) => return Err(Failure::Usage(
                    "name the servers to measure with --local 3, --servers URL or --context NAME"
                        .to_owned(),
                )),
            };
        Ok(cluster.into())
    }

    fn replay(&self) -> String {
        let options = [
            ("check", self.check.clone()),
            ("rescale", self.rescale.clone()),
            ("prior", self.prior.clone()),
            ("system-context", self.system_context.clone()),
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
        let words = options.filter_map(|(name, value)| {
            Some(format!(
                " --{name} {}",
                shell_word(&redact_override(&value?))
            ))
        });
        format!(
            "tidegate calibrate{}{}",
            self.target.replay(),
            words.collect::<String>()
        )
    }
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
