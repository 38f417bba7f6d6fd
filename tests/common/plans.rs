//! Feeds the files of a plan back to `sim`. `benches/plan.rs` and `tests/cli/plan/mod.rs` check plans this way.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// The resources whose busy time `--utilisation` bounds.
const RESOURCES: [&str; 4] = ["network_in", "network_out", "disk_throughput", "disk_iops"];

/// Plans use the seeds from 1 on.
const FRESH_SEED: u64 = 1_001;

/// The result of `tidegate plan`, and its folder.
pub(crate) struct Planned {
    binary: PathBuf,
    pub(crate) folder: tempfile::TempDir,
    pub(crate) result: Value,
}

/// What one simulation showed.
pub(crate) struct Outcome {
    /// Whether the load was carried without loss, and the SLO met.
    pub(crate) holds: bool,
    /// Of the busiest interface or disk.
    pub(crate) utilisation: f64,
    pub(crate) result: Value,
}

fn json(command: &mut Command) -> (bool, Value) {
    let output = command.arg("--json").output().expect("tidegate starts");
    let document = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| panic!("{command:?}: {}", String::from_utf8_lossy(&output.stderr)));
    (output.status.success(), document)
}

impl Planned {
    /// The error describes the closest cluster, if no plan holds.
    pub(crate) fn find(binary: &Path, flags: &str) -> Result<Self, String> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mut command = Command::new(binary);
        command.arg("plan").args(flags.split_whitespace());
        let (is_found, result) = json(command.arg("--out").arg(folder.path()));
        if !is_found {
            return Err(format!("no plan for {flags}: {}", result["closest"]));
        }
        Ok(Self {
            binary: binary.to_owned(),
            folder,
            result,
        })
    }

    pub(crate) fn figure(&self, name: &str) -> f64 {
        let figure = self.result["recommended"][name].as_f64();
        figure.unwrap_or_else(|| panic!("the plan has no {name}"))
    }

    /// The nodes to stop in turn; only `None` if the plan survives no failure.
    pub(crate) fn outages(&self, nodes: u64) -> Vec<Option<u64>> {
        if self.result["survive"] == "none" {
            vec![None]
        } else {
            (0..nodes).map(Some).collect()
        }
    }

    /// Runs the plan's file with a node down and some keys changed.
    pub(crate) fn simulate(&self, seed: u64, down: Option<u64>, changes: &[String]) -> Outcome {
        let file = down.map_or("plan-scenario.toml", |_| "plan-degraded.toml");
        let mut command = Command::new(&self.binary);
        command.arg("sim").arg(self.folder.path().join(file));
        command.args(["--seed", &seed.to_string()]);
        let outage = down.map(|node| format!("faults.0.server={node}"));
        for change in changes.iter().chain(&outage) {
            command.args(["--set", change]);
        }
        let (holds, result) = json(&mut command);
        let nodes = result["nodes"].as_array().into_iter().flatten();
        let shares = nodes.flat_map(|node| {
            RESOURCES.map(|name| Some(node[name]["used"].as_f64()? / node[name]["limit"].as_f64()?))
        });
        Outcome {
            holds: holds && result["totals"]["lost"] == 0,
            utilisation: shares.flatten().fold(0.0, f64::max),
            result,
        }
    }

    /// Runs the plan's file for `seconds`, with each publisher at `rate`.
    pub(crate) fn run_at(&self, rate: f64, seconds: f64, more: &[&str]) -> Outcome {
        let mut changes = vec![
            format!("rate_per_second={rate}"),
            format!("stop={seconds:.3}s"),
            format!("time_limit={:.3}s", seconds + 300.0),
        ];
        changes.extend(more.iter().map(|change| (*change).to_owned()));
        self.simulate(FRESH_SEED, None, &changes)
    }

    /// Whether the publishers have caught up with their load a minute after the first stream's leader is killed.
    pub(crate) fn recovers(&self, rate: f64) -> bool {
        let kill = ["faults=[{action='kill',from='5s'}]", "warm_up=0s"];
        let result = self.run_at(rate, 65.0, &kill).result;
        let total = |name: &str| result["totals"][name].as_f64().unwrap_or(0.0);
        let is_behind = result["warnings"].to_string().contains("load-not-carried");
        // Slow publishers never wait, so they lose what they send during the election.
        !is_behind && total("stored") > 0.7 * total("offered") && total("stalls") == 0.0
    }

    /// The number of seeds that hold with each node down in turn, and the highest utilisation.
    pub(crate) fn feed_back(&self, seeds: Range<u64>) -> (usize, f64) {
        let (mut passes, mut highest) = (0, 0.0_f64);
        for seed in seeds {
            let outages = self.outages(self.figure("nodes") as u64).into_iter();
            let outcomes: Vec<_> = outages.map(|down| self.simulate(seed, down, &[])).collect();
            passes += usize::from(outcomes.iter().all(|outcome| outcome.holds));
            highest = outcomes
                .iter()
                .map(|it| it.utilisation)
                .fold(highest, f64::max);
        }
        (passes, highest)
    }
}
