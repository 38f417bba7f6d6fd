//! Fast, async and sync publishers on real servers and in the simulator, on R1 and R3: the ratios of their throughputs,
//! and the window at which async publishers overflow the ingest queue.
//!
//! Fails if a ratio differs by more than 20 %, or that window by more than a factor of two. `CALIBRATION` names a
//! calibration of this machine; by default one is made first, which takes minutes. `TIDEGATE` selects another binary.

#![expect(clippy::expect_used, reason = "a benchmark may panic")]

mod binary;

use std::env::var;
use std::process::ExitCode;

use self::binary::tidegate;

const RATIO_TOLERANCE: f64 = 0.2;
const WINDOW_TOLERANCE: f64 = 2.0;
const ROUNDS: usize = 7;
const PUBLISHERS: u32 = 2;
const LOAD: &str = "--size 256 --duration 1s --set warm_up=200ms";
/// None of these is a setting that a calibration is fitted to.
const MODES: [&str; 3] = [
    "--flow 100",
    "--client async --in-flight 500",
    "--client sync",
];
/// A small queue, so that the publishers of one machine can fill it within a second.
const QUEUE: u32 = 2_000;
const QUEUE_FULL: &str = "ingest-queue-full";

fn main() -> ExitCode {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let calibration = var("CALIBRATION").unwrap_or_else(|_| {
        let file = folder.path().join("machine.toml").display().to_string();
        let report = tidegate(&format!("calibrate --local 3 --out {file}"));
        assert!(report["problem"].is_null(), "{}", report["problem"]);
        file
    });
    let mut passed = true;
    for replicas in [1, 3] {
        let load = format!("--replicas {replicas} --publishers {PUBLISHERS} {LOAD}");
        let live = format!("live --no-verify --local {replicas} {load}");
        let simulated = format!("sim --calibration {calibration} {load}");
        let [on_servers, in_simulator] = [&live, &simulated].map(|command| ratios(command));
        for (index, name) in ["fast to async", "async to sync"].into_iter().enumerate() {
            let (real, predicted) = (on_servers[index], in_simulator[index]);
            let error = predicted / real - 1.0;
            passed &= error.abs() <= RATIO_TOLERANCE;
            println!(
                "R{replicas} {name}: live {real:.2}, simulated {predicted:.2}, error {:+.0} %",
                100.0 * error
            );
        }
        let [real, predicted] = [&live, &simulated].map(|command| overflowing_window(command));
        println!(
            "R{replicas} smallest window that overflows: live {real:?}, simulated {predicted:?}"
        );
        passed &= real.zip(predicted).is_some_and(|(real, predicted)| {
            f64::from(real.max(predicted)) <= WINDOW_TOLERANCE * f64::from(real.min(predicted))
        });
    }
    ExitCode::from(u8::from(!passed))
}

/// The median ratios of fast to async and of async to sync throughput. Each round runs all modes, so drift cancels.
fn ratios(command: &str) -> [f64; 2] {
    let round = |seed| {
        MODES.map(|mode| {
            let result = tidegate(&format!("{command} {mode} --seed {seed}"));
            let throughput = &result["throughput"]["messages_per_second"];
            throughput.as_f64().expect("a throughput")
        })
    };
    let rounds: Vec<[f64; 3]> = (1..=ROUNDS).map(round).collect();
    [0, 1].map(|mode| {
        let mut ratios: Vec<f64> = rounds.iter().map(|it| it[mode] / it[mode + 1]).collect();
        ratios.sort_by(f64::total_cmp);
        ratios[ROUNDS / 2]
    })
}

/// The smallest total window, in steps of a half, at which most of three runs overflow the queue.
fn overflowing_window(command: &str) -> Option<u32> {
    let windows = std::iter::successors(Some(QUEUE / 2), |window| Some(window * 3 / 2));
    let mut windows = windows.take_while(|window| window / PUBLISHERS <= u32::from(u16::MAX));
    windows.find(|window| {
        let in_flight = window / PUBLISHERS;
        let flags =
            format!("--client async --in-flight {in_flight} --set server.ingest_messages={QUEUE}");
        let overflows = |seed: &u32| {
            let result = tidegate(&format!("{command} {flags} --seed {seed}"));
            let mut warnings = result["warnings"].as_array().into_iter().flatten();
            warnings.any(|warning| warning["code"] == QUEUE_FULL)
        };
        (1..=3).filter(overflows).count() >= 2
    })
}
