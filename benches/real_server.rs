//! `--real-server`: whether runs replay, their speed, their agreement with the model, and planted bugs.
//!
//! Arguments select parts (`replay`, `speed`, `agreement`, `planted`). `--seeds=A..B` selects the scenarios of
//! `agreement`, and `--keep=DIR` saves those that disagree.

#[path = "../tests/common/checkout.rs"]
mod checkout;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;

const PARTS: [&str; 4] = ["replay", "speed", "agreement", "planted"];
const VERSION: &str = "2.15.1";
const REPLAYS: usize = 100;
const THREE_FAULTS: &str = "toml:stream.replicas = 3
faults = [
  { action = 'kill', from = '100ms', until = '3s' },
  { action = 'restart', from = '12s', until = '13s' },
  { action = 'cut-routes', from = '16s', until = '28s' },
]
[[publishers]]\ncount = 3\nflow = 5\nmessages = 50\nbatches = 0\nstop = '30s'\ngap = 'ok'\narrival = 'poisson'
rate_per_second = 20\nretry_no_responders = true";

/// Changes to `server/jetstream_batching.go` or `server/stream.go`, each of which stalls publishers.
const PLANTED: [(&str, &str, &str); 3] = [
    (
        "a ping does not resend the flow ack",
        "sendFlowControl := true",
        "sendFlowControl := false",
    ),
    (
        "a new leader ignores the rest of a batch",
        "\tb.commit = false\n\tb.pending = 0",
        "\tb.commit = true\n\tb.pending = 0",
    ),
    (
        "an end of batch that must wait is forgotten",
        "\t// Otherwise, we need to wait and the PubAck",
        "\tb.commit = b.pending == 0\n\t// Otherwise, we need to wait and the PubAck",
    ),
];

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

/// The second half of the replays runs beside two busy loops.
fn replay(version: &str) {
    let mut hashes = BTreeMap::new();
    let mut replay_half = || {
        for _ in 0..REPLAYS / 2 {
            let (result, _) = tidegate(&["sim", THREE_FAULTS, "--real-server", version]);
            *hashes.entry(result["trace_hash"].to_string()).or_insert(0) += 1;
        }
    };
    replay_half();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        replay_half();
        is_done.store(true, Ordering::Relaxed);
    });
    let most = hashes.values().max().unwrap_or(&0);
    println!("{version}: {most} of {REPLAYS} replays have the same trace hash");
}

fn speed() {
    let light = [
        "sim",
        "--replicas=3",
        "--rate=100",
        "--flow=10",
        "--duration=1m",
        "--real-server",
        VERSION,
    ];
    // The first run may build the server.
    let mut seconds: Vec<f64> = (0..6).map(|_| tidegate(&light).1).skip(1).collect();
    seconds.sort_by(f64::total_cmp);
    println!(
        "one simulated minute at 100 msg/s on R3 takes {:.2} s (median of 5)",
        seconds[2]
    );
    // Selecting a cause that does not occur skips the shrinking.
    let search = [
        "hunt",
        "--replicas=3",
        "--seeds=1..100",
        "--jobs=2",
        "--cause=panic",
        "--real-server",
        VERSION,
    ];
    println!(
        "a hunt checks {:.0} R3 seeds per minute on two cores",
        100.0 * 60.0 / tidegate(&search).1
    );
}

/// A paced load with one or two faults. Neither the model nor a hunt's generator had a part in choosing it.
fn scenario(seed: u64) -> String {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut pick = |choices: &[&'static str]| choices[random.random_range(0..choices.len())];
    let replicas = pick(&["1", "3", "3"]);
    let mut text = format!(
        "seed = {seed}\nstream.replicas = {replicas}\n\n[[publishers]]\narrival = 'constant'\nspread = true\n"
    );
    for (key, choices) in [
        (
            "profile",
            &[
                "'adr-50'",
                "'adr-50'",
                "'go'",
                "'javascript'",
                "'python'",
                "'jetstream-extra'",
            ][..],
        ),
        ("count", &["1", "1", "2", "3"]),
        ("flow", &["1", "5", "10", "50"]),
        ("outstanding_acks", &["1", "2", "2", "3"]),
        ("gap", &["'ok'", "'fail'"]),
        ("commit", &["'eob'", "'message'"]),
        ("messages", &["40", "100", "300"]),
        ("rate_per_second", &["100", "1000"]),
        ("ack_timeout", &["'2s'", "'20s'"]),
    ] {
        writeln!(text, "{key} = {}", pick(choices)).expect("writing to memory succeeds");
    }
    for _ in 0..pick(&["1", "1", "2"]).parse().unwrap_or(1) {
        let action = match pick(&["frame", "link", "server", "server"]) {
            "frame" => pick(&["drop", "drop", "duplicate"]),
            "link" => pick(&["cut", "hold", "slow"]),
            _ if replicas == "1" => pick(&["kill", "restart", "freeze"]),
            _ => pick(&[
                "step-down",
                "step-down",
                "kill",
                "restart",
                "freeze",
                "cut-routes",
                "hold-routes",
                "slow-routes",
            ]),
        };
        let keys = if ["drop", "duplicate"].contains(&action) {
            let frame = pick(&["message", "message", "flow-ack", "pub-ack", "eob"]);
            let nth = if frame.ends_with("b-ack") || frame == "eob" {
                "1"
            } else {
                pick(&["1", "2", "5", "17"])
            };
            format!("frame = '{frame}'\nnth = {nth}\n")
        } else {
            let mut keys = format!(
                "from = '{}'\n",
                pick(&["3300us", "12500us", "27700us", "35100us"])
            );
            if action != "step-down" {
                keys += &format!("until = '{}'\n", pick(&["100ms", "1s", "12s"]));
            }
            if action.starts_with("slow") {
                keys += &format!("delay = '{}'\n", pick(&["5ms", "200ms"]));
            }
            if replicas == "3" && !["step-down", "cut", "hold", "slow"].contains(&action) {
                keys += &format!("role = '{}'\n", pick(&["leader", "leader", "follower"]));
            }
            keys
        };
        write!(text, "\n[[faults]]\naction = '{action}'\n{keys}")
            .expect("writing to memory succeeds");
    }
    text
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

fn agreement(seeds: RangeInclusive<u64>, keep: Option<&Path>) {
    /// Elections follow the seed, so the model gets this many to show what the real server did.
    const MODEL_SEEDS: &str = "--seeds=1..20";
    let folder = tempfile::tempdir().expect("a temporary folder");
    let write = |seed: u64| {
        let path = folder.path().join(format!("{seed}.toml"));
        std::fs::write(&path, scenario(seed)).expect("the folder is writable");
        path.display().to_string()
    };
    let files: Vec<String> = seeds.clone().map(write).collect();
    let files: Vec<&str> = files.iter().map(String::as_str).collect();
    // The wire lane has the same clients and client network as a real server.
    let model = runs(&[&files[..], &["--lane=wire"]].concat());
    let real = runs(&[&files[..], &["--real-server", VERSION]].concat());
    let (mut same, mut possible, mut same_gaps, mut same_stored) = (0, 0, 0, 0);
    for ((seed, file), (model, real)) in seeds.zip(&files).zip(model.iter().zip(&real)) {
        same_gaps += usize::from(model["totals"]["gaps"] == real["totals"]["gaps"]);
        same_stored += usize::from(model["totals"]["stored"] == real["totals"]["stored"]);
        if conclusion(model) == conclusion(real) {
            same += 1;
            continue;
        }
        let others = runs(&[file, "--lane=wire", MODEL_SEEDS]);
        let is_possible = others
            .iter()
            .any(|other| conclusion(other) == conclusion(real));
        possible += usize::from(is_possible);
        let chance = if is_possible {
            " (as the model with another seed)"
        } else {
            ""
        };
        println!(
            "  seed {seed}: model {}, real {}{chance}",
            conclusion(model),
            conclusion(real)
        );
        if let Some(keep) = keep {
            std::fs::copy(file, keep.join(format!("{seed}.toml"))).expect("--keep names a folder");
        }
    }
    println!(
        "of {} scenarios, {same} have the same verdict and causes, and {possible} more with another seed of the model; \
         {same_gaps} have as many gaps, and {same_stored} as many stored messages",
        files.len()
    );
}

/// The identifiers of the stalls and violations in a range of seeds, without shrinking them.
fn causes_found(server: &str, seeds: &str) -> BTreeSet<String> {
    let (report, _) = tidegate(&["hunt", "--real-server", server, seeds, "--cause=panic"]);
    let found = report["filtered"].as_array().into_iter().flatten();
    found
        .filter_map(|cause| Some(cause["id"].as_str()?.to_owned()))
        .collect()
}

fn planted(seeds: &RangeInclusive<u64>) {
    let seeds = format!("--seeds={}..{}", seeds.start(), seeds.end());
    let known = causes_found(VERSION, &seeds);
    println!("the unmodified server shows {known:?}");
    for (bug, old, new) in PLANTED {
        let checkout = checkout::with_change(VERSION, old, new);
        let folder = checkout.path().display().to_string();
        #[expect(clippy::disallowed_methods, reason = "wall time is what is measured")]
        let started = Instant::now();
        let found: Vec<String> = causes_found(&folder, &seeds)
            .difference(&known)
            .cloned()
            .collect();
        let seconds = started.elapsed().as_secs_f64();
        println!("{bug}: {found:?} after {seconds:.0} s, with the build");
        if !found.is_empty() {
            let (report, seconds) = tidegate(&[
                "hunt",
                "--real-server",
                &folder,
                &seeds,
                "--cause",
                &found.join(","),
            ]);
            for finding in report["findings"].as_array().into_iter().flatten() {
                println!("  {} shrunk to {} faults", finding["id"], finding["faults"]);
            }
            println!("  searching again and shrinking took {seconds:.0} s");
        }
    }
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
            "replay" => [VERSION, "2.14.6"].into_iter().for_each(replay),
            "speed" => speed(),
            "agreement" => agreement(
                seeds.clone().unwrap_or(1_001..=1_500),
                option("--keep=").map(Path::new),
            ),
            _ => planted(&seeds.clone().unwrap_or(1..=300)),
        }
    }
}
