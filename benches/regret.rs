//! Whether `tune` over many workloads is right and fast, and what a policy expression costs.
//!
//! `cargo bench --bench regret -- [--binary BINARY] [brute-force] [expression] [suite]`. It fails if a target is missed.

#![expect(clippy::disallowed_methods, reason = "it measures wall time")]
#![expect(clippy::unwrap_used, reason = "a benchmark may panic")]

#[path = "../tests/common/regret.rs"]
mod brute_force;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use brute_force::study;

/// Twelve workloads each.
const SUITES: [&str; 3] = [
    "--rate 1k --set arrival=poisson --duration 2s --vary rate=500,4k,10k --vary rtt=1ms,10ms --vary publishers=1,8",
    "--rate 6k --set arrival=poisson --set burst=20 --duration 2s --replicas 3 --vary size=128,4KiB \
     --vary rtt=500us,5ms,25ms --vary publishers=2,20",
    "--messages 20k --vary rtt=200us,5ms,50ms --vary publishers=1,10 --vary replicas=1,3",
];
const FLOWS: &str = "1..20,22..60:2,65..150:5,160..500:20";
const TOLERANCE: f64 = 1.05;
const MAX_SUITE_SECONDS: f64 = 300.0;
const EVEN_SHARE: &str = "--set policy.flow=clamp(500/open_batches,flow/2,flow*2) --set policy.initial_flow=if(open_batches>1,1,500)";
const LOADS: [&str; 4] = [
    "--publishers 4 --messages 3M",
    "--publishers 16 --replicas 3 --messages 2M",
    // The granted flow is 1, so every message evaluates the expression.
    "--publishers 500 --messages 1M",
    "--publishers 500 --replicas 3 --messages 500k",
];
const PAIRS: usize = 7;
const MIN_SPEED: f64 = 0.7;

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let given = arguments.iter().skip_while(|it| *it != "--binary").nth(1);
    let binary = PathBuf::from(given.map_or(env!("CARGO_BIN_EXE_tidegate"), String::as_str));
    let parts = [
        ("brute-force", against_brute_force as fn(&Path) -> bool),
        ("expression", expression_speed),
        ("suite", suite_time),
    ];
    let is_named = |name: &str| arguments.iter().any(|argument| argument == name);
    let runs_all = !parts.iter().any(|(name, _)| is_named(name));
    let chosen = parts.iter().filter(|(name, _)| runs_all || is_named(name));
    let missed: Vec<_> = chosen
        .filter(|(_, part)| !part(&binary))
        .map(|it| it.0)
        .collect();
    if missed.is_empty() {
        return ExitCode::SUCCESS;
    }
    println!("MISSED: {}", missed.join(", "));
    ExitCode::FAILURE
}

fn against_brute_force(binary: &Path) -> bool {
    let held = SUITES.map(|workloads| {
        let tuned = study(binary, &format!("tune {workloads}"));
        let [own, best] = brute_force::compare(binary, workloads, FLOWS, &tuned);
        println!(
            "{}: reported p95 regret {}; by brute force {own:.3?}, best {best:.3?}",
            tuned["recommended"]["name"], tuned["regret"]["p95"]
        );
        own.0 == best.0 && own.1 <= TOLERANCE * best.1
    });
    held == [true; 3]
}

fn expression_speed(binary: &Path) -> bool {
    let held = LOADS.map(|load| {
        let timed = |policy| {
            let start = Instant::now();
            let result = study(binary, &format!("sim {load} {policy}"));
            (start.elapsed().as_secs_f64(), result["trace_hash"].clone())
        };
        let mut ratios = [(); PAIRS].map(|()| {
            let (built_in, expression) = (timed(""), timed(EVEN_SHARE));
            assert_eq!(built_in.1, expression.1, "{load}");
            built_in.0 / expression.0
        });
        ratios.sort_by(f64::total_cmp);
        println!("{load}: {:.2} times the speed", ratios[PAIRS / 2]);
        ratios[PAIRS / 2] >= MIN_SPEED
    });
    held == [true; 4]
}

fn suite_time(binary: &Path) -> bool {
    let start = Instant::now();
    let tuned = study(binary, "tune --suite standard --jobs 2");
    let seconds = start.elapsed().as_secs_f64();
    println!("standard suite: {} runs in {seconds:.0} s", tuned["runs"]);
    seconds < MAX_SUITE_SECONDS
}
