//! Compares simulated loss and gaps with those of real servers. `tests/sim/leader_changes.rs` includes this file.

use tidegate::{RunOptions, Scenario, Target};

/// One line per load and fault: `load,fault,stop,runs,mean messages lost,mean gaps`.
const MEASURED: &str = include_str!("measured.csv");

/// The name and publisher keys of each load.
pub(super) const LOADS: [(&str, &str); 3] = [
    (
        "constant",
        "count = 16, payload = '128B', arrival = 'constant', rate_per_second = 250",
    ),
    (
        "Poisson",
        "count = 20, payload = '512B', arrival = 'poisson', rate_per_second = 200",
    ),
    ("closed loop", "count = 16, payload = '128B'"),
];

/// The name and keys of each fault.
const FAULTS: [(&str, &str); 5] = [
    ("step-down", "action = 'step-down'"),
    ("leader restart", "action = 'restart', until = '900ms'"),
    ("leader kill", "action = 'kill', until = '1500ms'"),
    (
        "follower kill",
        "action = 'kill', role = 'follower', until = '900ms'",
    ),
    (
        "rolling restart",
        "action = 'rolling-restart', down_for = '300ms'",
    ),
];

/// The means per run under one fault, as `[live, simulated]`.
pub(super) struct Comparison {
    pub(super) fault: &'static str,
    pub(super) live_runs: &'static str,
    pub(super) lost: [f64; 2],
    pub(super) gaps: [f64; 2],
}

/// Simulates each fault that was measured under a load.
pub(super) fn compare(load: &str, keys: &str, seeds: u64) -> Vec<Comparison> {
    let lines = MEASURED
        .lines()
        .map(|line| line.split(',').collect::<Vec<_>>());
    let comparisons = lines.filter(|cells| cells[0] == load).map(|cells| {
        let (_, fault) = FAULTS.iter().find(|(name, _)| *name == cells[1]).unwrap();
        let [lost, gaps] = simulate(keys, fault, cells[2], seeds);
        Comparison {
            fault: cells[1],
            live_runs: cells[3],
            lost: [cells[4].parse().unwrap(), lost],
            gaps: [cells[5].parse().unwrap(), gaps],
        }
    });
    comparisons.collect()
}

/// The relative error.
pub(super) fn error([live, simulated]: [f64; 2]) -> f64 {
    simulated / live - 1.0
}

/// The median and the largest magnitude of the relative errors.
pub(super) fn median_and_worst(pairs: impl Iterator<Item = [f64; 2]>) -> [f64; 2] {
    let errors: Vec<_> = pairs.map(error).map(f64::abs).collect();
    let worst = errors.iter().copied().fold(0.0, f64::max);
    let median = tidegate_report::statistics::median(errors).expect("there are measurements");
    [median, worst]
}

/// The mean loss and gaps.
fn simulate(load: &str, fault: &str, stop: &str, seeds: u64) -> [f64; 2] {
    let mut sums = [0, 0];
    for seed in 1..=seeds {
        // A live fault lands a few milliseconds late, at any phase between two arrivals.
        let from = 500_000 + seed * 2_472 % 4_000;
        let text = format!(
            "stream.replicas = 3
            publishers = [{{ {load}, gap = 'ok', ack_timeout = '20s', ping_interval = '500ms', stop = '{stop}' }}]
            faults = [{{ {fault}, from = '{from}us' }}]"
        );
        let scenario = Scenario::parse("accuracy.toml", &text).unwrap();
        let options = RunOptions::default().seed(seed);
        let totals = tidegate::run(&scenario, Target::Simulator, options)
            .unwrap()
            .totals;
        sums[0] += totals.lost.unwrap();
        sums[1] += totals.gaps;
    }
    sums.map(|sum| sum as f64 / seeds as f64)
}
