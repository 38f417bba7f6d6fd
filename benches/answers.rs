//! Whether the answers of `capacity` and `tune` hold, on random workloads with the default calibration.
//!
//! `cargo bench --bench answers -- [--workloads FIRST..END] [--baseline BINARY] [--binary BINARY]`. With a
//! baseline, it also compares the CPU time of the studies. It fails if a target is missed.

#[path = "../tests/common/answers.rs"]
mod answers;

use std::ops::Range;
use std::path::{Path, PathBuf};

use answers::{FRESH_SEEDS, Workload};
use serde_json::Value;
use tidegate_report::statistics::median;

/// The searches were developed on the workloads below 100, so those do not score them.
const WORKLOADS: Range<u64> = 100..130;
/// The shares of the workloads that must get an answer, and a capacity within 10 % of the highest rate that holds.
const MIN_ANSWERED: f64 = 27.0 / 30.0;
const MIN_TIGHT: f64 = 25.0 / 30.0;
/// The shares of the runs on fresh seeds that must pass: of all answers together, and of each one.
const MIN_PASSES: f64 = 0.95;
const MIN_PASSES_OF_ONE: f64 = 0.75;
/// The median CPU time of a study, relative to that of 0.1.2.
const MAX_TIME_RATIO: f64 = 0.6;

struct Binaries {
    current: PathBuf,
    baseline: Option<PathBuf>,
}

/// The score of one command over all workloads.
#[derive(Default)]
struct Score {
    answers: usize,
    runs: usize,
    passes: usize,
    /// CPU time relative to the baseline, for the workloads that the baseline can run.
    time_ratios: Vec<f64>,
    misses: Vec<String>,
}

impl Score {
    /// Runs a study, and then the baseline's. `None` if the study is refused.
    fn study(&mut self, binaries: &Binaries, command: &str) -> Option<Value> {
        let (found, seconds) = timed_study(&binaries.current, command);
        let name = command.split(' ').next().unwrap_or_default();
        let baseline = binaries.baseline.as_ref();
        match baseline.map(|baseline| timed_study(baseline, command)) {
            Some((Ok(_), baseline_seconds)) => {
                let ratio = seconds / baseline_seconds;
                println!("    {name} takes {seconds:.1} CPU seconds, {ratio:.2}x the baseline");
                self.time_ratios.push(ratio);
            }
            _ => println!("    {name} takes {seconds:.1} CPU seconds"),
        }
        found.inspect_err(|why| println!("    {why}")).ok()
    }

    fn add_answer(&mut self, index: u64, passes: usize, runs: usize, long_runs_hold: bool) {
        self.answers += 1;
        self.passes += passes;
        self.runs += runs;
        if (passes as f64) < MIN_PASSES_OF_ONE * runs as f64 {
            let miss = format!("only {passes} of {runs} seeds pass on workload {index}");
            self.misses.push(miss);
        }
        if !long_runs_hold {
            let miss = format!("a long run fails on workload {index}");
            self.misses.push(miss);
        }
    }

    /// Prints the totals, and returns the missed targets.
    fn conclude(mut self, name: &str, workloads: usize) -> Vec<String> {
        println!(
            "{name}: {} of {workloads} workloads get an answer, and {} of {} runs on fresh seeds pass",
            self.answers, self.passes, self.runs
        );
        if (self.answers as f64) < (MIN_ANSWERED * workloads as f64).round() {
            self.misses.push("too few answers".to_owned());
        }
        if (self.passes as f64) < MIN_PASSES * self.runs as f64 {
            self.misses.push("too few fresh seeds pass".to_owned());
        }
        if let Some(ratio) = median(self.time_ratios.iter().copied()) {
            let count = self.time_ratios.len();
            println!("{name}: {ratio:.2}x the baseline's CPU time, at the median of {count}");
            if ratio > MAX_TIME_RATIO {
                self.misses.push(format!("slower than {MAX_TIME_RATIO}x"));
            }
        }
        let misses = self.misses.iter();
        misses.map(|miss| format!("{name}: {miss}")).collect()
    }
}

#[derive(Default)]
struct Scores {
    capacity: Score,
    tune: Score,
    tight_capacities: usize,
}

impl Scores {
    /// Returns the capacity, if there is one.
    fn check_capacity(&mut self, binaries: &Binaries, index: u64) -> Option<f64> {
        let workload = Workload::draw(index);
        let command = workload.capacity_command();
        println!("{index:3} {command}");
        let found = self.capacity.study(binaries, &command)?;
        let Some(check) = workload.check_capacity(&binaries.current, &found) else {
            println!("    no capacity");
            return None;
        };
        let runs = FRESH_SEEDS.count();
        let above = match (check.is_tight, check.is_tight_if_sustained) {
            (true, _) => "fails",
            (false, true) => "passes short runs, but not the long run",
            (false, false) => "holds too",
        };
        println!(
            "    capacity {} ({}): {} of {runs} pass; 11 % more {above}",
            check.rate, check.limited_by, check.passes
        );
        self.capacity
            .add_answer(index, check.passes, runs, check.long_run_holds);
        self.tight_capacities += usize::from(check.is_tight_if_sustained);
        Some(check.rate)
    }

    fn check_tune(&mut self, binaries: &Binaries, index: u64, capacity: f64) {
        let workload = Workload::draw(index);
        let tuned = self.tune.study(binaries, &workload.tune_command(capacity));
        let check =
            tuned.and_then(|tuned| workload.check_tune(&binaries.current, capacity, &tuned));
        let Some(check) = check else {
            println!("    no recommendation");
            return;
        };
        println!(
            "    tune {}: {} of {} pass at its limits",
            check.setting, check.passes, check.runs
        );
        self.tune
            .add_answer(index, check.passes, check.runs, check.long_runs_hold);
    }
}

fn option(name: &str) -> Option<String> {
    std::env::args().skip_while(|word| word != name).nth(1)
}

/// A study's JSON and its CPU seconds.
fn timed_study(binary: &Path, command: &str) -> (Result<Value, String>, f64) {
    let before = children_cpu_seconds();
    let found = answers::study(binary, command);
    (found, children_cpu_seconds() - before)
}

/// The user and system time of the finished child processes.
fn children_cpu_seconds() -> f64 {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = std::fs::read_to_string("/proc/self/stat").expect("this is Linux");
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let fields = after_name.split_whitespace().skip(13).take(2);
    let ticks: f64 = fields.filter_map(|ticks| ticks.parse::<f64>().ok()).sum();
    ticks / TICKS_PER_SECOND
}

fn main() {
    let current = option("--binary").unwrap_or_else(|| env!("CARGO_BIN_EXE_tidegate").to_owned());
    let binaries = Binaries {
        current: current.into(),
        baseline: option("--baseline").map(PathBuf::from),
    };
    let workloads = option("--workloads").map_or(WORKLOADS, |range| {
        let ends = range
            .split_once("..")
            .and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
        ends.expect("--workloads takes FIRST..END")
    });
    if binaries.baseline.is_none() {
        println!("CPU time is not checked, because there is no --baseline");
    }
    let count = workloads.clone().count();
    let mut scores = Scores::default();
    for index in workloads {
        if let Some(capacity) = scores.check_capacity(&binaries, index) {
            scores.check_tune(&binaries, index, capacity);
        }
    }
    let mut misses = scores.capacity.conclude("capacity", count);
    let tight = scores.tight_capacities;
    println!("capacity: {tight} of {count} reach 90 % of the highest rate that holds");
    if (tight as f64) < (MIN_TIGHT * count as f64).round() {
        misses.push("capacity: too few reach 90 % of the highest rate".to_owned());
    }
    misses.extend(scores.tune.conclude("tune", count));
    assert!(misses.is_empty(), "missed:\n{}", misses.join("\n"));
}
