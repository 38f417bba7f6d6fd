//! Draws random workloads, and feeds the answers of `capacity` and `tune` back to `sim`.
//!
//! `benches/answers.rs` checks 30 workloads this way, and `tests/cli/answers.rs` a few of them.

use std::ops::Range;
use std::path::Path;
use std::process::{Command, Stdio};

use rand::RngExt as _;
use serde_json::Value;
use tidegate_core::seed::Seed;

/// The studies use the seeds from 1 on.
pub(crate) const FRESH_SEEDS: Range<u64> = 1_001..1_021;
const TUNE_SEEDS: Range<u64> = 2_001..2_005;
const LONG_SEED: Range<u64> = 3_001..3_002;
/// The load for `tune`, as a share of the capacity.
const TUNE_SHARE: f64 = 0.3;
const TUNE_LENGTH_NS: u64 = 2_000_000_000;
/// A run with a fault also covers an election and the backlog that it leaves.
const TUNE_LENGTH_WITH_FAULT_NS: u64 = 16_000_000_000;

/// A fault, and the time that an SLO allows for it.
struct Fault {
    table: &'static str,
    allowance_ms: u32,
}

/// The faults of a replicated stream. An election takes 4 to 9 s, and a split vote repeats it.
const REPLICATED_FAULTS: [Fault; 4] = [
    Fault {
        table: r#"{action="kill",from="1s"}"#,
        allowance_ms: 15_000,
    },
    Fault {
        table: r#"{action="step-down",from="1s"}"#,
        allowance_ms: 1_000,
    },
    Fault {
        table: r#"{action="restart",from="1s",until="3s"}"#,
        allowance_ms: 1_000,
    },
    Fault {
        table: r#"{action="kill",role="follower",from="1s",until="3s"}"#,
        allowance_ms: 500,
    },
];
const SINGLE_SERVER_FAULTS: [Fault; 3] = [
    Fault {
        table: r#"{action="hold",from="1s",until="1500ms"}"#,
        allowance_ms: 1_000,
    },
    Fault {
        table: r#"{action="freeze",from="1s",until="2s"}"#,
        allowance_ms: 1_500,
    },
    Fault {
        table: r#"{action="slow",delay="20ms",from="1s",until="3s"}"#,
        allowance_ms: 1_000,
    },
];
/// Publishers that outlast a fault, and the errors and gaps that it may cause.
const TOLERANT_PUBLISHERS: &str = "--set gap=ok --set ack_timeout=30s --set ping_interval=250ms \
    --set expect.errors=[503,10208] --set expect.gaps_max=1000000";

/// A workload, with the default calibration.
pub(crate) struct Workload {
    flags: String,
    round_trip_ms: u32,
    /// Whether it states a rate, which makes its arrivals constant instead of Poisson.
    states_rate: bool,
    has_fault: bool,
}

/// What a run with other seeds, or a longer one, made of a capacity.
pub(crate) struct CapacityCheck {
    pub(crate) rate: f64,
    pub(crate) limited_by: String,
    /// Of 20 fresh seeds.
    pub(crate) passes: usize,
    pub(crate) long_run_holds: bool,
    /// Whether it is at least 90 % of the highest rate that passes 19 of 20.
    pub(crate) is_tight: bool,
    /// The same among the rates that also hold in the long run. Large windows let a short run pass above saturation.
    pub(crate) is_tight_if_sustained: bool,
}

/// The same for the limits of a recommended setting.
pub(crate) struct TuneCheck {
    pub(crate) setting: String,
    pub(crate) runs: usize,
    pub(crate) passes: usize,
    pub(crate) long_runs_hold: bool,
}

impl Workload {
    /// Workloads are bound by the window, the CPU and the disk in turn. Every third such round has a fault, and two in
    /// seven of those that the disk does not bind have a memory stream.
    pub(crate) fn draw(index: u64) -> Self {
        let mut random = Seed(index).generator("workload", 0);
        let mut between = |low: f64, high: f64| {
            (low * (high / low).powf(random.random_range(0.0..1.0))).round() as u32
        };
        let publishers = between(1.0, 500.0);
        let (round_trip_ms, size, flow) = match index % 3 {
            0 => (
                between(10.0, 50.0),
                between(64.0, 2_048.0),
                between(2.0, 50.0),
            ),
            1 => (between(1.0, 3.0) - 1, between(256.0, 8_192.0), 100),
            _ => (
                between(1.0, 3.0),
                between(8_192.0, 32_768.0),
                between(4.0, 30.0),
            ),
        };
        let megabytes = (index % 3 == 2).then(|| between(20.0, 125.0));
        let disk = megabytes.map(|megabytes| format!(" --set disk.bytes_per_second={megabytes}MB"));
        let rest = format!(" --flow {flow}{}", disk.unwrap_or_default());
        // An SLO must leave time to store one flow of every publisher, which the server caps at 500 in all.
        let storing_ms = 4 * (publishers * flow).min(500) * size / 1_000 / megabytes.unwrap_or(200);
        let replicas = [1, 3][index as usize % 2];
        let faults: &[Fault] = if replicas == 1 {
            &SINGLE_SERVER_FAULTS
        } else {
            &REPLICATED_FAULTS
        };
        let fault = (index / 3 % 3 == 2).then(|| {
            let choice = Seed(index)
                .generator("fault", 0)
                .random_range(0..faults.len());
            &faults[choice]
        });
        let allowance_ms = fault.map_or(0, |fault| fault.allowance_ms);
        let slo = match index % 5 {
            4 => String::new(),
            _ => format!(
                " --slo p99<{}ms",
                between(30.0, 300.0) + 4 * round_trip_ms + storing_ms + allowance_ms
            ),
        };
        let mut flags =
            format!("--publishers {publishers} --size {size} --replicas {replicas}{rest}{slo}");
        if megabytes.is_none() && index % 7 < 2 {
            flags += " --storage memory";
        }
        if let Some(fault) = fault {
            flags += &format!(" {TOLERANT_PUBLISHERS} --set faults=[{}]", fault.table);
        }
        Self {
            flags,
            has_fault: fault.is_some(),
            round_trip_ms,
            states_rate: index % 4 >= 2,
        }
    }

    fn with_round_trip(&self, round_trip: &str) -> String {
        let arrival = if self.states_rate {
            ""
        } else {
            " --set arrival=poisson"
        };
        format!("{} --rtt {round_trip}{arrival}", self.flags)
    }

    fn at_rate(&self, rate: f64) -> String {
        format!(
            "{} --rate {rate}",
            self.with_round_trip(&format!("{}ms", self.round_trip_ms))
        )
    }

    pub(crate) fn capacity_command(&self) -> String {
        let rate = if self.states_rate { " --rate 1k" } else { "" };
        format!(
            "capacity {} --rtt {}ms{rate}",
            self.flags, self.round_trip_ms
        )
    }

    pub(crate) fn tune_command(&self, capacity: f64) -> String {
        let load = self.at_rate((TUNE_SHARE * capacity).ceil());
        format!("tune {load} {}", self.tune_length(1))
    }

    /// The flags of a run that lasts `factor` times as long as those of `tune`. A warm-up would hide the fault.
    fn tune_length(&self, factor: u64) -> String {
        if self.has_fault {
            lasting(factor * TUNE_LENGTH_WITH_FAULT_NS, 0)
        } else {
            lasting(factor * TUNE_LENGTH_NS, TUNE_LENGTH_NS / 4)
        }
    }

    /// `None` if `found` has no capacity.
    pub(crate) fn check_capacity(&self, binary: &Path, found: &Value) -> Option<CapacityCheck> {
        let rate = found["max_rate_per_second"].as_f64()?;
        let (length, warm_up) = (
            found["duration_ns"].as_u64()?,
            found["warm_up_ns"].as_u64()?,
        );
        let at = |rate, length| format!("{} {}", self.at_rate(rate), lasting(length, warm_up));
        let mut failures =
            outcomes(binary, at(rate / 0.9, length), FRESH_SEEDS).filter(|passed| !passed);
        let is_tight = failures.nth(1).is_some();
        let mut long_run_above = outcomes(binary, at(rate / 0.9, 10 * length), LONG_SEED);
        Some(CapacityCheck {
            rate,
            limited_by: found["limited_by"].as_str().unwrap_or("nothing").to_owned(),
            passes: outcomes(binary, at(rate, length), FRESH_SEEDS)
                .filter(|passed| *passed)
                .count(),
            long_run_holds: outcomes(binary, at(rate, 10 * length), LONG_SEED).all(|passed| passed),
            is_tight,
            is_tight_if_sustained: is_tight || !long_run_above.all(|passed| passed),
        })
    }

    /// `None` if `tuned` recommends nothing.
    pub(crate) fn check_tune(
        &self,
        binary: &Path,
        capacity: f64,
        tuned: &Value,
    ) -> Option<TuneCheck> {
        let (best, limits) = (&tuned["recommended"], &tuned["limits"]);
        let (flow, acks) = (best["flow"].as_u64()?, best["outstanding_acks"].as_u64()?);
        let slower = self.with_round_trip(&format!("{}ns", limits["round_trip_ns"].as_f64()?));
        let at_limits = [
            self.at_rate(limits["rate_per_second"].as_f64()?),
            format!("{slower} --rate {}", (TUNE_SHARE * capacity).ceil()),
        ];
        let mut setting = format!("--flow {flow} --outstanding-acks {acks}");
        for timer in ["ack_timeout", "ping_interval"] {
            if let Some(duration) = best[timer].as_str() {
                setting += &format!(" --set {timer}={duration}");
            }
        }
        let runs = |factor, seeds: Range<u64>| {
            let rest = format!("{setting} {}", self.tune_length(factor));
            at_limits.iter().flat_map(move |load| {
                let load = without(load, "--flow");
                outcomes(binary, format!("{load} {rest}"), seeds.clone())
            })
        };
        Some(TuneCheck {
            setting: format!("{flow}/{acks}"),
            runs: at_limits.len() * TUNE_SEEDS.count(),
            passes: runs(1, TUNE_SEEDS).filter(|passed| *passed).count(),
            long_runs_hold: runs(10, LONG_SEED).all(|passed| passed),
        })
    }
}

/// The JSON of a study, which uses one thread. The error is the message of a study that was refused or ended early.
pub(crate) fn study(binary: &Path, command: &str) -> Result<Value, String> {
    let output = Command::new(binary)
        .args(command.split(' '))
        .args(["--jobs", "1", "--json"])
        .output()
        .expect("tidegate starts");
    match output.status.code() {
        Some(0 | 1) => serde_json::from_slice(&output.stdout).map_err(|error| error.to_string()),
        _ => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

/// Whether `sim` carries the load and meets the SLO, for each seed.
fn outcomes(binary: &Path, flags: String, seeds: Range<u64>) -> impl Iterator<Item = bool> {
    seeds.map(move |seed| {
        let mut sim = Command::new(binary);
        sim.args(format!("sim {flags} --seed {seed} --json").split(' '));
        let output = sim.stdout(Stdio::null()).output().expect("tidegate starts");
        let why = String::from_utf8_lossy(&output.stderr);
        assert!(
            matches!(output.status.code(), Some(0 | 1)),
            "sim {flags}: {why}"
        );
        output.status.success()
    })
}

fn lasting(length_ns: u64, warm_up_ns: u64) -> String {
    format!("--duration {length_ns}ns --set warm_up={warm_up_ns}ns")
}

fn without(flags: &str, name: &str) -> String {
    let words: Vec<&str> = flags.split(' ').collect();
    let pairs = words.chunks(2).filter(|pair| pair[0] != name);
    pairs.flatten().copied().collect::<Vec<_>>().join(" ")
}
