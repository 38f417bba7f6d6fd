//! `tidegate init` and the example scenarios that are embedded in the binary.

mod from_stream;

use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};

use self::from_stream::StreamArguments;
use super::{Failure, files, print, source};
use tidegate_scenario::{LiveServers, RunsIn, ScenarioText, Spec};

const EXAMPLES: &str = "\
Examples:
  tidegate init
  tidegate init --list
  tidegate init window-of-one --out stall.toml

An existing file is never overwritten. To run an example without writing it, pass example:NAME in
place of a scenario file.

With --from-stream ORDERS --context prod, it writes ORDERS.toml and ORDERS.csv. It keeps no payload,
acknowledges nothing and leaves the stream unchanged.

Exit codes: 0 success, 2 invalid usage or the file exists, 3 the file cannot be written or the stream
cannot be read.";

pub(super) struct Example {
    name: &'static str,
    pub(super) text: &'static str,
}

macro_rules! embed {
    ($($folder:literal: [$($name:literal),* $(,)?]),* $(,)?) => {
        &[$($(Example { name: $name, text: include_str!(concat!($folder, "/", $name, ".toml")) }),*),*]
    };
}

const EMBEDDED: &[Example] = embed! {
    ".": ["starter"],
    "../../../sims/nats": [
        "quickstart", "window-of-one", "rust-window-of-one", "reject-the-window", "lost-first-ack",
        "lost-flow-ack", "gap-fail", "gap-ok", "bug-false-gap", "api-under-load", "object-store-uploads",
    ],
    "../../../sims/pulsar": ["pip-493", "fm-04-hold-instead-of-return"],
    "../../../workloads": [
        "steady-rate", "rate-ramp", "bursts", "payload-mix", "many-fast-publishers", "api-latency",
        "baseline-async", "baseline-atomic", "baseline-fast", "leader-kill-gap-ok",
        "rolling-restart-gap-ok", "slow-links-gap-ok",
    ],
};

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct InitArguments {
    /// The example to write
    #[arg(default_value = "starter")]
    example: String,
    /// Output file, or - for stdout [default: EXAMPLE.toml]
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    out: Option<PathBuf>,
    /// List the examples
    #[arg(long, conflicts_with_all = ["example", "out"])]
    list: bool,
    #[command(flatten)]
    stream: StreamArguments,
}

/// Looks up an embedded example.
pub(super) fn example(name: &str) -> Result<&'static Example, Failure> {
    let bare = name
        .trim_start_matches("example:")
        .trim_end_matches(".toml");
    let found = EMBEDDED
        .iter()
        .find(|example| example.name.eq_ignore_ascii_case(bare));
    found.ok_or_else(|| {
        let names: Vec<_> = EMBEDDED.iter().map(|example| example.name).collect();
        Failure::Usage(format!(
            "unknown example `{name}`; choose one of {}",
            names.join(", ")
        ))
    })
}

pub(super) fn init(arguments: &InitArguments) -> Result<(), Failure> {
    if let Some(name) = &arguments.stream.from_stream {
        return arguments.stream.write(name, arguments.out.as_deref());
    }
    arguments.stream.check_unused()?;
    if arguments.list {
        return list();
    }
    let Example { name, text } = example(&arguments.example).map_err(|unknown| {
        Failure::Usage(format!("{unknown}; to name the file, use --out FILE"))
    })?;
    let default = PathBuf::from(format!("{name}.toml"));
    let path = arguments.out.as_deref().unwrap_or(&default);
    // Comments name the file by its path in the repository.
    let text = ["sims/nats", "workloads"]
        .iter()
        .fold((*text).to_owned(), |text, folder| {
            text.replace(&format!("{folder}/{name}"), name)
        });
    if path == Path::new("-") {
        return print::out(&text);
    }
    create(path, &text)?;
    let word = source::replay(Some(path));
    print::out(&format!("Wrote{word}. To run it:\n  tidegate sim{word}\n"))
}

/// Writes a new file.
fn create(path: &Path, text: &str) -> Result<(), Failure> {
    let mut file = File::create_new(path).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => exists(path),
        _ => files::cannot_write(path, &error),
    })?;
    file.write_all(text.as_bytes()).map_err(|error| {
        let _ = std::fs::remove_file(path);
        files::cannot_write(path, &error)
    })
}

fn exists(path: &Path) -> Failure {
    Failure::Usage(format!(
        "{} already exists; choose another path with --out",
        path.display()
    ))
}

fn list() -> Result<(), Failure> {
    for Example { name, text } in EMBEDDED {
        let worlds = Spec::parse_for(name, text, RunsIn::Live)
            .and_then(|scenario| scenario.check_live(LiveServers::Own(3), false))
            .map_or("sim", |_| "sim, live");
        print::out(&format!(
            "{name:30}{worlds:11}{}\n",
            ScenarioText::parse(name, text)?.about()
        ))?;
    }
    Ok(())
}
