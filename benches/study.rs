//! Accuracy and speed of `tune` and `capacity`, against brute force by `sweep`. Fails if an answer is off.

use std::process::{Command, ExitCode};
use std::time::Instant;

use serde_json::Value;

const FORTY: &str = "--publishers 40 --replicas 3 --rtt 8ms --size 2KiB";
/// `tune` tests a margin this much further out.
const GUARD: f64 = 1.035;
const POISSON: &str = "--set publishers.0.arrival=poisson";

/// The JSON of a command, and its wall time in seconds.
fn tidegate(command: &str) -> (Value, f64) {
    #[expect(clippy::disallowed_methods, reason = "wall time is what is measured")]
    let started = Instant::now();
    let mut binary = Command::new(env!("CARGO_BIN_EXE_tidegate"));
    let output = binary
        .args(command.split_whitespace())
        // With random service times, brute force itself has no exact answer.
        .args(["--calibration=none", "--json"])
        .output()
        .expect("tidegate starts");
    let document = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| panic!("{command}: {}", String::from_utf8_lossy(&output.stderr)));
    (document, started.elapsed().as_secs_f64())
}

fn points(arguments: &str) -> Vec<Value> {
    let (mut sweep, _) = tidegate(&format!("sweep {arguments}"));
    serde_json::from_value(sweep["points"].take()).expect("a sweep has points")
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(f64::NAN)
}

/// Compares with every flow up to `max_flow` at 1, 2 and 3 outstanding acks, on the same three seeds.
/// `rate` makes it an open loop.
fn check_tune(workload: &str, rate: Option<f64>, max_flow: u32) -> bool {
    let at = |factor: f64| {
        rate.map_or_else(
            || workload.to_owned(),
            |rate| format!("{workload} --rate {}", rate * factor),
        )
    };
    let grid = |factor| {
        points(&format!(
            "{} --vary flow=1..{max_flow} --vary outstanding-acks=1..3",
            at(factor)
        ))
    };
    let (all, heavier) = (grid(1.0), rate.map(|_| grid(1.2 * GUARD)));
    let throughput = |point: &Value| number(&point["throughput_per_second"]["mean"]);
    let ok = || {
        all.iter()
            .enumerate()
            .filter(|(_, point)| point["status"] == "ok")
    };
    let bar = 0.95 * ok().map(|(_, point)| throughput(point)).fold(0.0, f64::max);
    let accepted = ok().filter(|(index, point)| {
        heavier.as_ref().map_or_else(
            || throughput(point) >= bar,
            |grid| grid[*index]["status"] == "ok",
        )
    });
    let best = accepted
        .map(|(_, point)| number(&point["p99_ns"]["mean"]))
        .fold(f64::NAN, f64::min);
    let (tuned, seconds) = tidegate(&format!(
        "tune {}{}",
        at(1.0),
        rate.map_or("", |_| " --margin 20%,0")
    ));
    let found = &tuned["recommended"];
    let error = number(&found["p99_ns"]["mean"]) / best - 1.0;
    println!(
        "tune      p99 {:+5.1} %  {}/{}  {} runs  {seconds:.1} s  {}",
        error * 100.0,
        found["flow"],
        found["outstanding_acks"],
        tuned["runs"],
        at(1.0)
    );
    meets(
        "a p99 within 5 % of the best, at nearly the best throughput",
        error <= 0.05 && throughput(found) >= 0.99 * bar,
    )
}

/// Compares each end with a scan in steps of 0.5 % over ±10 %: with the rate before the scan's first
/// failure, and with its last pass.
fn check_capacity(workload: &str, publishers: f64) -> bool {
    let workload = format!("{workload} --rate 1000 --duration 3s --set warm_up=500ms");
    let (found, seconds) = tidegate(&format!("capacity {workload}"));
    let error = |field: &str, downwards: bool| {
        let key = "publishers.0.rate_per_second";
        let rate = number(&found[field]) / publishers;
        let mut scan = points(&format!(
            "{workload} --vary {key}={}..{}:x1.005 --repeats 1",
            rate * 0.9,
            rate * 1.12
        ));
        if downwards {
            scan.reverse();
        }
        let is_ok = |point: &&Value| point["status"] == "ok";
        let ends = [
            scan.iter().take_while(is_ok).last(),
            scan.iter().rfind(is_ok),
        ];
        ends.map(|end| {
            end.map_or(f64::NAN, |point| {
                100.0 * (rate / number(&point["values"][key]) - 1.0)
            })
        })
    };
    let (min, max) = (
        error("min_rate_per_second", true),
        error("max_rate_per_second", false),
    );
    let probes = found["probes"].as_array().map_or(0, Vec::len);
    println!(
        "capacity  min {min:+.1?} %  max {max:+.1?} %  {probes} probes  {}  {seconds:.1} s  {workload}",
        found["limited_by"]
    );
    let targets = [
        meets(
            "a minimum within 3 % of the scan's",
            min.iter().all(|error| error.abs() <= 3.0),
        ),
        // The maximum must hold on other seeds too, which `answers` checks, so it lies below this seed's.
        meets(
            "a maximum up to 10 % below the scan's",
            max.iter().all(|error| (-10.0..=0.0).contains(error)),
        ),
        meets("fewer than 16 probes", probes < 16),
    ];
    !targets.contains(&false)
}

/// Prints a missed target below the line of its case.
fn meets(target: &str, is_met: bool) -> bool {
    if !is_met {
        println!("  MISSED: {target}");
    }
    is_met
}

fn main() -> ExitCode {
    let checks = [
        check_tune(FORTY, None, 12),
        check_tune(
            &format!("{FORTY} {POISSON} --duration 3s --set warm_up=500ms"),
            Some(40e3),
            12,
        ),
        check_tune("--rtt 1ms", None, 500),
        check_tune(
            "--rtt 20ms --size 64 --duration 4s --set warm_up=1s",
            Some(2e3),
            100,
        ),
        check_tune(
            "--publishers 4 --size 16KiB --rtt 2ms --messages 12k --set network.bandwidth=1Gbit/s",
            None,
            125,
        ),
        check_tune(
            "--publishers 8 --replicas 3 --messages 24k --set publishers.0.profile=jetstream-extra",
            None,
            62,
        ),
        check_capacity(
            &format!("--publishers 40 --replicas 3 --rtt 30ms --size 256 {POISSON} --slo p99<80ms"),
            40.0,
        ),
        check_capacity("--flow 20 --rtt 20ms --size 64 --slo max<120ms", 1.0),
        check_capacity(
            &format!("--publishers 16 {POISSON} --slo p99<20ms,loss=0"),
            16.0,
        ),
        check_capacity(
            "--publishers 4 --size 16KiB --set network.bandwidth=100Mbit/s --flow 10 --slo p99<100ms",
            4.0,
        ),
        check_capacity(
            &format!("--publishers 2 {POISSON} --flow 8 --set disk.sync=always --slo p90<25ms"),
            2.0,
        ),
        check_capacity(
            "--publishers 100 --replicas 5 --rtt 40ms --size 256 --slo p99.9<200ms",
            100.0,
        ),
    ];
    // Near its limit this case collapses at some rates and not at higher ones, so the scan has no single end.
    println!("not judged:");
    check_capacity(&format!("{FORTY} --slo p99<50ms"), 40.0);
    check_capacity(&format!("{FORTY} {POISSON} --slo p99<50ms"), 40.0);
    if checks.contains(&false) {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}
