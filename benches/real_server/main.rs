//! `--real-server`: whether runs replay, their speed, their agreement with the model, and known and planted bugs.
//!
//! Arguments select parts (`replay`, `speed`, `agreement`, `bugs`, `planted`). `--seeds=A..B` selects the scenarios of
//! `agreement`, and `--keep=DIR` saves those that disagree.

mod agreement;
mod bugs;
mod planted;
mod replay;
#[path = "../../tests/common/replays.rs"]
mod replays;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use serde_json::Value;

const PARTS: [&str; 5] = ["replay", "speed", "agreement", "bugs", "planted"];
const VERSION: &str = "2.15.1";
/// The JSON output of tidegate, and its wall time in seconds. Each call has its own folders and environment.
fn tidegate(arguments: &[&str]) -> (Value, f64) {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    let padding = "x".repeat(1 + CALLS.fetch_add(1, Ordering::Relaxed) % 40);
    let folder = tempfile::Builder::new()
        .prefix(&padding)
        .tempdir()
        .expect("a temporary folder");
    let mut binary = Command::new(env!("CARGO_BIN_EXE_tidegate"));
    binary.args(arguments).arg("--json").current_dir(&folder);
    binary.env("TMPDIR", folder.path()).env("PADDING", padding);
    #[expect(clippy::disallowed_methods, reason = "wall time is what is measured")]
    let started = Instant::now();
    let done = binary.output().expect("tidegate starts");
    let seconds = started.elapsed().as_secs_f64();
    let errors = String::from_utf8_lossy(&done.stderr);
    let document = serde_json::from_slice(&done.stdout).unwrap_or_else(|_| panic!("{errors}"));
    (document, seconds)
}

/// The verdict and the causes.
fn conclusion(run: &Value) -> String {
    let findings = ["violations", "stalls"]
        .into_iter()
        .flat_map(|list| run[list].as_array())
        .flatten();
    let causes: BTreeSet<&str> = findings
        .filter_map(|finding| finding["cause"].as_str())
        .collect();
    format!("{} {causes:?}", run["verdict"].as_str().unwrap_or_default())
}

fn runs(arguments: &[&str]) -> Vec<Value> {
    let (document, _) = tidegate(&[&["sim"], arguments].concat());
    document["runs"]
        .as_array()
        .cloned()
        .unwrap_or_else(|| vec![document])
}

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let option = |name: &str| words.iter().find_map(|word| word.strip_prefix(name));
    let seeds = option("--seeds=").map(|seeds| {
        let range = seeds
            .split_once("..")
            .and_then(|(first, last)| Some(first.parse().ok()?..=last.parse().ok()?));
        range.expect("--seeds takes A..B")
    });
    let is_named = |part: &str| words.iter().any(|word| word == part);
    for part in PARTS
        .into_iter()
        .filter(|part| is_named(part) || !PARTS.into_iter().any(is_named))
    {
        match part {
            "replay" => [VERSION, "2.14.6"].into_iter().for_each(replay::replay),
            "speed" => replay::speed(),
            "agreement" => agreement::agreement(
                seeds.clone().unwrap_or(2_001..=2_500),
                option("--keep=").map(Path::new),
            ),
            "bugs" => bugs::replay_all(),
            _ => planted::planted(&seeds.clone().unwrap_or(1..=300)),
        }
    }
}
