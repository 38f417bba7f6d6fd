//! `tidegate conform`: replays recorded exchanges against the model or a real server.

mod random;

use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use serde_json::json;

use super::Failure;
use super::address::{ENVIRONMENT, named};
use super::ci::CiArguments;
use super::credential::Environment;
use super::files;
use super::interrupt::Interrupt;
use super::print;
use super::progress::Progress;
use super::server::check_version;
use tidegate_conform::vector::VectorFile;
use tidegate_conform::{
    self as conform, Address, Against, Options, Outcome, Pace, Stop, Summary, parse, record_all,
    run,
};
use tidegate_model::nats::version::Release;
use tidegate_report::document::{Banner, Document, Line, Tone};
use tidegate_report::{AtomicFile, shell_word};
use tidegate_scenario::InputError;

/// Runs of at least this many seconds print an estimate first.
const ANNOUNCE_SECONDS: u64 = 3;
/// The size limit of a recording.
const MAX_MEBIBYTES: u64 = 64;

const EXAMPLES: &str = "\
Examples:
  tidegate conform --random 200 --against serve
  tidegate conform --random 10000 --seed 7 --against local --record differences.json
  tidegate conform --random 1000 --against nats://127.0.0.1:4222 --json

FILE is a recording written by --record, or one from tests/vectors in the source repository.

Each case creates a stream `S` on `t.>` and deletes it afterwards; an existing stream is never
modified. Cases that the target cannot run are skipped and counted by reason; --verbose and --json
list them.

Exit codes: 0 every case that ran matched, 1 a case differed, 2 invalid usage or input,
3 environment failure; 129, 130 or 143 interrupted by a signal (a partial result is written).";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct ConformArguments {
    /// Files of recorded exchanges
    #[arg(required_unless_present = "random", value_name = "FILE", value_hint = ValueHint::FilePath)]
    files: Vec<PathBuf>,
    /// Run N random operations on the model and the server, and shrink each difference to a
    /// minimal recording
    #[arg(long, value_name = "N", conflicts_with = "files", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) random: Option<u64>,
    /// Seed for --random
    #[arg(long, value_name = "N", requires = "random", default_value_t = 1)]
    pub(super) seed: u64,
    /// Stream replicas for --random
    #[arg(long, value_name = "1|3", requires = "random", default_value_t = 1, value_parser = replicas)]
    pub(super) replicas: u64,
    /// Target: the model, the model over TCP, local servers, or an existing server (`env` reads NATS_URL)
    #[arg(
        long,
        value_name = "model|serve|local|URL|env",
        default_value = "model"
    )]
    against: String,
    /// The nats-server version to start, or to require of an existing server
    #[arg(long, value_name = "V")]
    server_version: Option<String>,
    /// Record the server's responses instead of comparing them; with --random, record the cases that differ
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(super) record: Option<PathBuf>,
    /// Print one JSON document on stdout instead of text
    #[arg(long)]
    pub(super) json: bool,
    /// List every case, including skipped ones
    #[arg(long, short)]
    verbose: bool,
    #[command(flatten)]
    ci: CiArguments,
}

fn replicas(text: &str) -> Result<u64, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("expected 1 or 3".to_owned()),
    }
}

fn against(text: &str) -> Result<Against, Failure> {
    match text {
        "model" => Ok(Against::Model),
        "serve" => Ok(Against::Served),
        "local" => Ok(Against::Local),
        url => server(url).map(Against::Server),
    }
}

fn server(value: &str) -> Result<Address, Failure> {
    let environment = Environment::of_process();
    let urls = named(
        "--against",
        &[value.to_owned()],
        environment.get("NATS_URL"),
        "",
    )?;
    // A list of URLs fails to parse, as it should.
    Address::parse(&urls.join(",")).map_err(|error| {
        Failure::Usage(match value {
            // The value may contain a secret.
            ENVIRONMENT => {
                "--against env: NATS_URL is not the address of one server, such as nats://HOST:PORT"
                    .to_owned()
            }
            _ => format!("--against: expected `model`, `serve`, `local` or a URL; {error}"),
        })
    })
}

/// Runs the command.
pub(super) fn conform(arguments: &ConformArguments) -> Result<(), Failure> {
    let against = against(&arguments.against)?;
    if let Some(version) = &arguments.server_version {
        check_version(version)?;
        if arguments.random.is_some() && Release::parse(version).is_none() {
            return Err(Failure::Usage(format!(
                "--server-version {version} is not modelled; choose 2.14.0 or later"
            )));
        }
    }
    let is_model = matches!(against, Against::Model | Against::Served);
    if arguments.record.is_some() && is_model && arguments.random.is_none() {
        return Err(Failure::Usage(
            "--record needs a real server: add --against local or --against URL".to_owned(),
        ));
    }
    if let Some(target) = &arguments.record {
        files::check_output("--record", target, &arguments.files)?;
    }
    arguments.ci.check(&arguments.files)?;
    let outcome = execute(arguments, against);
    arguments
        .ci
        .conclude("conform", &verdict(&outcome), outcome)
}

fn verdict(outcome: &Result<(), Failure>) -> Document {
    let mut banner = match outcome {
        Ok(()) => Banner::new("conformance", Tone::Good, "PASS"),
        Err(_) => Banner::new("conformance", Tone::Bad, "FAILED"),
    };
    let reason = outcome.as_ref().err().map(ToString::to_string);
    let lines = reason.iter().flat_map(|reason| reason.lines());
    banner.lines.extend(lines.map(Line::new));
    let mut document = Document::new("tidegate conform");
    document.push(banner);
    document
}

fn execute(arguments: &ConformArguments, against: Against) -> Result<(), Failure> {
    if let Some(operations) = arguments.random {
        let options = options(arguments, against, Pace::Fenced)?;
        return random::explore(arguments, operations, &options);
    }
    let files = read(&arguments.files)?;
    let options = options(arguments, against, Pace::Quiet)?;
    announce(&files, &options.against);
    match &arguments.record {
        Some(target) => record(target, &files, &options, arguments),
        None => compare(&files, &options, arguments),
    }
}

fn options(arguments: &ConformArguments, against: Against, pace: Pace) -> Result<Options, Failure> {
    let interrupt = conform::Interrupt::default();
    Interrupt::catch_into(interrupt.flag())?;
    Ok(Options {
        against,
        server_version: arguments
            .server_version
            .as_ref()
            .map(|version| version.trim_start_matches('v').to_owned()),
        may_fetch: true,
        notice: print::note,
        recording: arguments.record.is_some() && arguments.random.is_none(),
        pace,
        interrupt,
    })
}

fn read(paths: &[PathBuf]) -> Result<Vec<VectorFile>, Failure> {
    paths
        .iter()
        .map(|path| {
            let file = path.display().to_string();
            let bad = |message: String| InputError {
                file: file.clone(),
                line: None,
                key: None,
                message,
            };
            let text = files::read_file(path, MAX_MEBIBYTES).map_err(bad)?;
            Ok(parse(&file, &text)?)
        })
        .collect()
}

/// Prints the estimated duration of a long run.
fn announce(files: &[VectorFile], against: &Against) {
    let cases = cases(files);
    let seconds = conform::expected_duration(files, against).as_secs();
    if seconds >= ANNOUNCE_SECONDS {
        print::note(&format!(
            "running {cases} cases; this takes about {seconds} s if none are skipped"
        ));
    }
}

fn cases(files: &[VectorFile]) -> usize {
    files.iter().map(|file| file.cases.len()).sum()
}

fn compare(
    files: &[VectorFile],
    options: &Options,
    arguments: &ConformArguments,
) -> Result<(), Failure> {
    let progress = Progress::of(cases(files), "cases");
    let (summary, result) = run(files, options, &mut |name, outcome| {
        progress.done(1);
        let word = match outcome {
            Outcome::Failed(_) => "FAILED",
            Outcome::Passed if arguments.verbose => "ok",
            Outcome::Passed | Outcome::Skipped(_) => return,
        };
        progress.log(&format!("{word:7} {}", name.escape_debug()));
    });
    progress.finish();
    print::out(&text_of(&summary, arguments)?)?;
    result.map_err(|stop| failure(stop, "the results so far are on stdout, marked partial"))?;
    // Testing nothing is not a pass. The exception is the model, which skips some cases by design,
    // unless a version was requested.
    let by_design = options.against == Against::Model && arguments.server_version.is_none();
    if summary.passed == 0 && summary.failed.is_empty() && !by_design {
        return Err(Failure::Surroundings(
            "no case could be run; see the reasons listed for the skipped cases".to_owned(),
        ));
    }
    if summary.is_conform() {
        return Ok(());
    }
    let failed = summary.failed.len();
    let cases = if failed == 1 { "case" } else { "cases" };
    Err(Failure::Unexpected(format!(
        "{failed} {cases} differed from the recording. To reproduce:\n  {}",
        replay(arguments)
    )))
}

fn text_of(summary: &Summary, arguments: &ConformArguments) -> Result<String, Failure> {
    if arguments.json {
        let text = serde_json::to_string_pretty(summary)
            .map_err(|error| Failure::Surroundings(format!("cannot encode JSON: {error}")))?;
        return Ok(text + "\n");
    }
    let partial = if summary.partial { "partial: " } else { "" };
    Ok(if arguments.verbose {
        format!("{partial}{summary}\n")
    } else {
        format!("{partial}{}\n", summary.brief())
    })
}

/// The command that reproduces the comparison.
fn replay(arguments: &ConformArguments) -> String {
    let mut command = "tidegate conform".to_owned();
    for file in &arguments.files {
        command.push(' ');
        command.push_str(&shell_word(&file.display().to_string()));
    }
    if arguments.against != "model" {
        command.push_str(&format!(" --against {}", shell_word(&arguments.against)));
    }
    if let Some(version) = &arguments.server_version {
        command.push_str(&format!(" --server-version {}", shell_word(version)));
    }
    command
}

fn record(
    target: &Path,
    files: &[VectorFile],
    options: &Options,
    arguments: &ConformArguments,
) -> Result<(), Failure> {
    let cannot = |error| files::cannot_write(target, &error);
    // Fail early, because recording is slow.
    let mut file = AtomicFile::create(target).map_err(cannot)?;
    let progress = Progress::of(cases(files), "cases");
    let recorded = record_all(files, options, &mut |name| {
        progress.done(1);
        if arguments.verbose {
            progress.log(&format!("        {}", name.escape_debug()));
        }
    });
    progress.finish();
    let (recorded, skipped) = recorded.map_err(|stop| failure(stop, "nothing was recorded"))?;
    for skipped in &skipped {
        print::log(&format!(
            "skipped {}: {}",
            skipped.name.escape_debug(),
            skipped.why
        ));
    }
    file.write_all(format!("{recorded:#}\n").as_bytes())
        .and_then(|()| file.commit())
        .map_err(cannot)?;
    let cases = recorded["cases"].as_array().map_or(0, Vec::len);
    let written = target.display().to_string();
    print::out(&if arguments.json {
        let document = json!({ "recorded": cases, "skipped": skipped, "file": written });
        format!("{document:#}\n")
    } else {
        format!("{cases} recorded in {written}, {} skipped\n", skipped.len())
    })
}

pub(super) fn failure(stop: Stop, left: &str) -> Failure {
    match stop {
        Stop::Signal(number) => Failure::Signal {
            number,
            left: Some(left.to_owned()),
        },
        Stop::Unsupported(why) | Stop::Surroundings(why) => Failure::Surroundings(why),
    }
}
