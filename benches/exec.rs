//! Real clients under `--exec`: replay rate, speed, and the known causes that a hunt finds.
//!
//! Arguments select clients (`javascript`, `python`, `natsio`, `go`) and parts (`replay`, `speed`, `hunt`).

#[expect(dead_code, reason = "only the tests run the importers")]
#[path = "../tests/clients/packages.rs"]
mod packages;
#[path = "../tests/common/replays.rs"]
mod replays;

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Instant;

use serde_json::Value;

const PARTS: [&str; 3] = ["replay", "speed", "hunt"];
const LEADER_KILL: &str = "toml:stream.replicas = 3
faults = [{ action = 'kill', after = 'message', nth = 20, from = '0s', until = '3s' }]
[[publishers]]\nflow = 5\nmessages = 60\ngap = 'ok'\nack_timeout = '30s'";
/// Elections follow each other until the client's timeout expires.
const LONG_OUTAGE: &str = "toml:stream.replicas = 3
faults = [
  { action = 'hold', after = 'message', nth = 20, from = '0s', until = '61s' },
  { action = 'kill', from = '1s', until = '10s', every = '15s', times = 4 },
]
[[publishers]]\nflow = 5\nmessages = 60\nack_timeout = '60s'";

/// The JSON output of tidegate, and its wall time in seconds.
fn tidegate(arguments: &[&str], command: &str) -> (Value, f64) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut binary = Command::new(env!("CARGO_BIN_EXE_tidegate"));
    binary.args(arguments).args(["--json", "--exec", command]);
    #[expect(clippy::disallowed_methods, reason = "wall time is what is measured")]
    let started = Instant::now();
    let done = binary
        .current_dir(&folder)
        .output()
        .expect("tidegate starts");
    let seconds = started.elapsed().as_secs_f64();
    let document = serde_json::from_slice(&done.stdout);
    let errors = String::from_utf8_lossy(&done.stderr);
    (document.unwrap_or_else(|_| panic!("{errors}")), seconds)
}

/// Replays a leader kill; the second half runs beside two busy loops.
fn replay(command: &str) {
    let agreement = replays::agreement(|| tidegate(&["sim", LEADER_KILL], command).0);
    println!("  {agreement}");
}

fn speed(command: &str) {
    let (_, seconds) = tidegate(&["sim", LONG_OUTAGE], command);
    println!("  60 s of timeouts and elections take {seconds:.2} s");
    // Selecting a cause that does not occur skips the shrinking.
    let search = ["hunt", "--seeds=21..120", "--jobs=2", "--cause=panic"];
    let (_, seconds) = tidegate(&search, command);
    println!(
        "  {:.0} seeds per minute on two cores",
        100.0 * 60.0 / seconds
    );
}

/// The first seeds script the situations of the listed bugs, so only the later ones measure the search.
fn hunt(client: &str, command: &str) {
    let searches: [(&str, &[&str]); 3] = [
        ("with the scripted seeds", &["--seeds=1..40"]),
        ("without them", &["--seeds=101..140"]),
        (
            "without them, in 400 seeds with frame faults",
            &["--seeds=101..500", "--synthetic"],
        ),
    ];
    let listed = listed_causes(client);
    for (name, flags) in searches {
        // Selecting a cause that does not occur skips the shrinking.
        let (report, seconds) = tidegate(
            &[&["hunt", "--jobs=2", "--cause=panic"], flags].concat(),
            command,
        );
        let counted = report["filtered"].as_array().into_iter().flatten();
        let found: BTreeSet<&str> = counted
            .filter_map(|cause| cause["id"].as_str()?.split('/').next())
            .collect();
        let missed: Vec<_> = listed.difference(&found).collect();
        println!(
            "  {name}: {} of {} listed causes in {seconds:.0} s; missed: {missed:?}",
            listed.len() - missed.len(),
            listed.len()
        );
    }
}

/// The bold entries in a client's column of the situation table.
fn listed_causes(client: &str) -> BTreeSet<&'static str> {
    let lines = include_str!("../docs/reference/clients.md").lines();
    let mut rows = lines.skip_while(|line| !line.starts_with("| Situation"));
    let mut headings = rows.next().unwrap_or_default().split('|');
    let column = headings.position(|heading| heading.trim() == client);
    let column = column.expect("the client has a column");
    let cells = rows.map_while(|row| row.split('|').nth(column));
    cells
        .flat_map(|cell| cell.split("**").skip(1).step_by(2))
        .collect()
}

fn main() {
    let words: Vec<_> = std::env::args().skip(1).collect();
    let selects = |name: &str, among: &[&str]| {
        let mut given = words.iter().filter(|word| among.contains(&word.as_str()));
        given.clone().next().is_none() || given.any(|word| word == name)
    };
    let clients = ["javascript", "python", "natsio", "go"];
    for client in clients.into_iter().filter(|name| selects(name, &clients)) {
        let command = match client {
            "javascript" => packages::node("publish.mjs"),
            "python" => packages::PYTHON.clone(),
            "natsio" => packages::PYTHON.clone().map(|python| python + " natsio"),
            _ => packages::GO.clone(),
        };
        let Some(command) = command else {
            println!("{client}: skipped, because its runtime is not installed");
            continue;
        };
        println!("{client}");
        for part in PARTS.into_iter().filter(|name| selects(name, &PARTS)) {
            match part {
                "replay" => replay(&command),
                "speed" => speed(&command),
                _ => hunt(client, &command),
            }
        }
    }
}
