//! Whether two separate calibrations of this machine agree on what they did not measure: the speed-up of an R3 stream
//! from two shared cores to hosts with eight each. Every cost of one starts a factor of three from the other's, higher
//! and lower in turn, because a common factor would simply be scaled away. Fails if they differ by more than 15 %.
//!
//! Takes about ten minutes on an idle machine. Two arguments name the `calibrate.json` of earlier calibrations to reuse.
//! `TIDEGATE` selects another binary.

#![expect(clippy::expect_used, reason = "a benchmark may panic")]

mod binary;

use std::process::ExitCode;

use tidegate_core::units::Span;

use self::binary::tidegate;

const TOLERANCE: f64 = 0.15;
const REFERENCE: &str = include_str!("../crates/scenario/src/reference.toml");
const LOAD: &str =
    "--nodes 3 --replicas 3 --publishers 24 --size 512 --duration 2s --set warm_up=200ms";

fn main() -> ExitCode {
    let stored: Vec<String> = std::env::args()
        .skip(1)
        .filter(|word| !word.starts_with('-'))
        .collect();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let speed_ups = [0, 1].map(|side| {
        let [prior, fitted] = ["prior", "fitted"].map(|name| {
            folder
                .path()
                .join(format!("{name}-{side}.toml"))
                .display()
                .to_string()
        });
        std::fs::write(&prior, displaced(side)).expect("the prior is written");
        let source = stored
            .get(side)
            .map_or_else(|| "--local 3".to_owned(), |file| format!("--reuse {file}"));
        let report = tidegate(&format!(
            "calibrate {source} --prior {prior} --out {fitted}"
        ));
        assert!(report["problem"].is_null(), "{}", report["problem"]);
        let [before, after] = [&prior, &fitted].map(|calibration| speed_up(calibration));
        println!("calibration {side}: speed-up {after:.2}; its prior predicted {before:.2}");
        after
    });
    let difference = speed_ups[0].max(speed_ups[1]) / speed_ups[0].min(speed_ups[1]) - 1.0;
    println!("they differ by {:.0} %", 100.0 * difference);
    ExitCode::from(u8::from(difference > TOLERANCE))
}

/// The reference with its costs multiplied and divided by the square root of three in turn.
fn displaced(side: usize) -> String {
    let mut turn = side;
    let lines = REFERENCE.lines().map(|line| {
        let cost = line.split_once("_cost = \"").and_then(|(key, rest)| {
            let cost: Span = rest.split('"').next()?.parse().ok()?;
            turn += 1;
            let factor = 3_f64.powf(if turn.is_multiple_of(2) { 0.5 } else { -0.5 });
            Some(format!(
                "{key}_cost = \"{:.0}ns\"",
                cost.0.as_nanos() as f64 * factor
            ))
        });
        cost.unwrap_or_else(|| line.to_owned()) + "\n"
    });
    lines.collect()
}

fn speed_up(calibration: &str) -> f64 {
    let [shared, separate] = ["--cores 2 --set cluster.shared=true", "--cores 8"].map(|hosts| {
        let result = tidegate(&format!("sim {LOAD} {hosts} --calibration {calibration}"));
        result["throughput"]["messages_per_second"]
            .as_f64()
            .expect("a result has a throughput")
    });
    separate / shared
}
