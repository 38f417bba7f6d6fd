//! Whether the answers of `capacity` and `tune` hold, on random workloads with the default calibration.
//!
//! `cargo bench --bench answers -- [--workloads FIRST..END] [--baseline BINARY] [--binary BINARY]`. With a
//! baseline, it also compares the CPU time of the studies. It fails if a target is missed.

#[path = "../tests/common/answers.rs"]
mod answers;

use std::path::{Path, PathBuf};

use answers::Workload;
use serde_json::Value;

const WORKLOADS: u64 = 30;
const MAX_TIME_RATIO: f64 = 3.0;

#[derive(Default)]
struct Totals {
    /// Passes and runs.
    capacity: (usize, usize),
    tune: (usize, usize),
    misses: Vec<String>,
}

fn option(name: &str) -> Option<String> {
    std::env::args().skip_while(|word| word != name).nth(1)
}

/// The user and system time of the finished child processes, in clock ticks.
fn children_cpu() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("this is Linux");
    let fields = stat
        .rsplit(')')
        .next()
        .unwrap_or_default()
        .split_whitespace();
    fields
        .skip(13)
        .take(2)
        .filter_map(|ticks| ticks.parse::<f64>().ok())
        .sum()
}

/// A study's JSON, and its CPU time relative to the baseline's.
fn study(binary: &Path, baseline: Option<&Path>, command: &str) -> (Value, Option<f64>) {
    let timed = |binary| {
        let before = children_cpu();
        let found = answers::study(binary, command);
        (found, children_cpu() - before)
    };
    let (found, ticks) = timed(binary);
    (found, baseline.map(|baseline| ticks / timed(baseline).1))
}

fn check(index: u64, binary: &Path, baseline: Option<&Path>, totals: &mut Totals) {
    let workload = Workload::draw(index);
    let mut require = |holds: bool, what: &str| {
        if !holds {
            totals.misses.push(format!("workload {index}: {what}"));
        }
    };
    let time = |ratio: Option<f64>| {
        ratio.map_or_else(String::new, |ratio| format!(", {ratio:.1}x the time"))
    };
    println!("{index:2}  {}", workload.capacity_command());
    let (found, ratio) = study(binary, baseline, &workload.capacity_command());
    let Some(capacity) = workload.check_capacity(binary, &found) else {
        return require(false, "no capacity");
    };
    println!(
        "    capacity {} ({}): {} of 20 pass{}",
        capacity.rate,
        capacity.limited_by,
        capacity.passes,
        time(ratio)
    );
    if !capacity.is_tight && capacity.is_tight_if_sustained {
        println!("    11 % more passes 19 of 20 short runs, but not the long run");
    }
    require(capacity.passes >= 17, "fewer than 17 of 20 seeds pass");
    require(
        capacity.long_run_holds,
        "the long run fails at the capacity",
    );
    require(
        capacity.is_tight,
        "the capacity is below 90 % of the highest rate that passes",
    );
    require(
        ratio.is_none_or(|ratio| ratio <= MAX_TIME_RATIO),
        "capacity is too slow",
    );
    totals.capacity = (totals.capacity.0 + capacity.passes, totals.capacity.1 + 20);

    let (tuned, ratio) = study(binary, baseline, &workload.tune_command(capacity.rate));
    let Some(tune) = workload.check_tune(binary, capacity.rate, &tuned) else {
        return require(false, "no recommendation");
    };
    println!(
        "    tune {}: {} of {} pass at its limits{}",
        tune.setting,
        tune.passes,
        tune.runs,
        time(ratio)
    );
    require(
        tune.long_runs_hold,
        "a long run fails at the limits of the tuned setting",
    );
    require(
        ratio.is_none_or(|ratio| ratio <= MAX_TIME_RATIO),
        "tune is too slow",
    );
    totals.tune = (totals.tune.0 + tune.passes, totals.tune.1 + tune.runs);
}

fn main() {
    let binary = PathBuf::from(
        option("--binary").unwrap_or_else(|| env!("CARGO_BIN_EXE_tidegate").to_owned()),
    );
    let baseline = option("--baseline").map(PathBuf::from);
    let workloads = option("--workloads").map_or(0..WORKLOADS, |range| {
        let ends = range
            .split_once("..")
            .and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
        ends.expect("--workloads takes FIRST..END")
    });
    if baseline.is_none() {
        println!("CPU time is not checked, because there is no --baseline");
    }
    let mut totals = Totals::default();
    for index in workloads {
        check(index, &binary, baseline.as_deref(), &mut totals);
    }
    for (name, (passes, runs)) in [("capacity", totals.capacity), ("tune", totals.tune)] {
        println!("{name}: {passes} of {runs} runs on fresh seeds pass");
        if 100 * passes < 95 * runs {
            totals.misses.push(format!("{name}: fewer than 95 % pass"));
        }
    }
    assert!(
        totals.misses.is_empty(),
        "missed:\n{}",
        totals.misses.join("\n")
    );
}
