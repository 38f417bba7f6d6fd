//! `cargo xtask`: writes the generated files of this repository.

#![expect(clippy::unwrap_used, reason = "a maintenance script may panic")]

mod clients;
mod leader_changes;
mod live_figures;
mod reference;
mod third_party;

use std::path::Path;
use std::process::ExitCode;

const USAGE: &str = "\
Usage: cargo xtask <TASK>

Tasks:
  generate        Write docs/reference, the JSON Schemas, THIRD-PARTY.md, docs/reference/clients.md and results/live-figures.md
  clients         Write only docs/reference/clients.md
  leader-changes  Simulate leader changes and write results/leader-changes.md
  live-figures    Measure workloads/ on local servers, then generate (run it with `make live-tables`)";

fn main() -> ExitCode {
    let task = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
    let files = match task.as_str() {
        "generate" => generated(),
        "clients" => vec![clients::document()],
        "leader-changes" => vec![leader_changes::document()],
        "live-figures" => {
            live_figures::measure();
            live_figures::documents()
        }
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    for (name, text) in files {
        let path = top().join(&name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
        println!("{name}");
    }
    ExitCode::SUCCESS
}

/// A path relative to the repository root, and its contents.
type Generated = (String, String);

/// The files that are quick to derive from the sources.
fn generated() -> Vec<Generated> {
    let mut files = reference::documents();
    files.extend([third_party::document(), clients::document()]);
    files.extend(live_figures::documents());
    files
}

/// The repository root.
fn top() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .unwrap()
}

fn read(name: &str) -> String {
    std::fs::read_to_string(top().join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

#[test]
fn generated_files_are_current() {
    let stale = generated()
        .into_iter()
        .filter(|(name, text)| read(name) != *text);
    let stale: Vec<_> = stale.map(|(name, _)| name).collect();
    assert!(stale.is_empty(), "run `cargo xtask generate`: {stale:?}");
}
