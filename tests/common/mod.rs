//! Helpers shared by the test binaries.

#![allow(dead_code, reason = "each test uses its part")]

pub(crate) mod process;
pub(crate) mod sandbox;
pub(crate) mod servers;
pub(crate) mod timing;
pub(crate) mod tree;

use std::sync::atomic::AtomicBool;

use tidegate::Scenario;
use tidegate::{RunOptions, RunResult, Target};
use tidegate_core::seed::Seed;
use tidegate_model::event::Observer;
use tidegate_scenario::Lane;
use tidegate_sim::{RunControl, SimOutcome, run as run_world};

/// Runs `text` at `seed`.
pub(crate) fn run(text: &str, seed: u64) -> SimOutcome {
    let scenario = Scenario::parse("test.toml", text).unwrap_or_else(|error| panic!("{error}"));
    run_scenario(&scenario, seed)
}

/// Runs a parsed file at `seed`, in the lane that its clients need.
pub(crate) fn run_scenario(scenario: &Scenario, seed: u64) -> SimOutcome {
    run_in(scenario, seed, scenario.settings.lane(), None)
}

/// Returns the simulator's raw outcome, for tests that need more than a [`RunResult`] contains.
pub(crate) fn run_in(
    scenario: &Scenario,
    seed: u64,
    lane: Lane,
    observer: Option<&mut (dyn Observer + Send)>,
) -> SimOutcome {
    let stop = AtomicBool::new(false);
    let control = RunControl {
        stop: &stop,
        progress: &mut |_| {},
        observer: observer.map(|observer| observer as _),
    };
    run_world(&scenario.setup().into(), Seed(seed), lane, control)
        .unwrap_or_else(|error| panic!("{}: {error}", scenario.file))
}

/// The sorted absolute paths of the TOML files directly in `folder`.
pub(crate) fn files(folder: &str) -> Vec<String> {
    let whole = |name: &String| tree::top().join(name).to_string_lossy().into_owned();
    let is_direct = |name: &&String| name.rsplit_once('/').unwrap().0 == folder;
    tree::files(folder, "toml")
        .iter()
        .filter(is_direct)
        .map(whole)
        .collect()
}

/// Runs a scenario through the public API.
pub(crate) fn simulate(scenario: &Scenario, seed: u64, lane: Lane) -> RunResult {
    let options = RunOptions::default().seed(seed).lane(lane);
    tidegate::run(scenario, Target::Simulator, options).unwrap()
}

/// A number that `make soak` overrides through the environment variable `name`.
pub(crate) fn env_or(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}
