//! Throughput and memory of the event lane, with the trace hash, judges and recorder enabled.
//!
//! Prints each result beside its target. Cases are interleaved and the best round counts, since
//! background load only slows a round. `-- --quick` runs fewer messages; `-- --only R3` selects
//! cases by prefix.
//!
//! `-- --ratios` prints the speed of calibrated against uncalibrated timing instead. `-- --baseline
//! BINARY` adds the speed against another build of tidegate, whose trace hashes must be the same.
//!
//! `-- --async` prints the speed of async publishers against fast ingest with a flow of 1.
//!
//! `-- --scale` compares 100,000 publishers on 1,000 streams with a tenth of both.

use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use tidegate_core::seed::Seed;
use tidegate_scenario::{Lane, Spec};
use tidegate_sim::{RunControl, run};

const ROUNDS: usize = 5;
/// Interleaved pairs of runs per ratio.
const PAIRS: usize = 9;

struct Case {
    name: &'static str,
    file: String,
    target: f64,
    unit: Unit,
}

#[derive(Clone, Copy, PartialEq)]
enum Unit {
    MessagesPerSecond,
    Milliseconds,
}

fn publishers(count: u32, messages: u32) -> String {
    format!(
        "format = 1\nabout = \"benchmark\"\ntime_limit = \"1h\"\n\
         [server]\nmessage_cost = \"400ns\"\nkibibyte_cost = \"100ns\"\n\
         [disk]\nwrite_latency = \"100ns\"\nbytes_per_second = \"10GB\"\n\
         [network]\nlatency = \"250us\"\n\
         [[publishers]]\ncount = {count}\nflow = 100\nmessages = {messages}\npayload = \"1KiB\"\n"
    )
}

/// The same on three servers.
fn replicated(count: u32, messages: u32) -> String {
    let raft = "[raft]\napply_cost = \"300ns\"\n";
    let file =
        publishers(count, messages).replace("[[publishers]]", &format!("{raft}[[publishers]]"));
    file.replace("[server]", "[stream]\nreplicas = 3\n[server]")
}

/// Publishers that send one message and then idle for ten seconds.
fn idle(count: u32) -> String {
    format!(
        "format = 1\nabout = \"benchmark\"\ntime_limit = \"10s\"\n\
         [[publishers]]\ncount = {count}\nflow = 100\nmessages = 2\nidle_ping = \"4s\"\n\
         pauses = [{{ after = 1, for = \"20s\" }}]\n"
    )
}

/// The argument that follows `word`.
fn argument_after(word: &str) -> Option<String> {
    std::env::args().skip_while(|it| it != word).nth(1)
}

/// Messages published and the wall time, in seconds.
fn measure(file: &str) -> (u64, f64) {
    let scenario = Spec::parse("bench.toml", file).expect("the benchmark's own file is valid");
    let stop = AtomicBool::new(false);
    let control = RunControl {
        stop: &stop,
        progress: &mut |_| {},
        observer: None,
    };
    #[expect(clippy::disallowed_methods, reason = "wall time is what is measured")]
    let started = Instant::now();
    let outcome = run(&scenario.config, Seed(1), Lane::Event, control)
        .expect("the benchmark's own file runs");
    let seconds = started.elapsed().as_secs_f64();
    assert!(
        outcome.seen.findings.violations.is_empty(),
        "{:?}",
        outcome.seen.findings.violations.first()
    );
    (outcome.seen.summary.totals.published, seconds)
}

fn main() {
    let quick = std::env::args().any(|argument| argument == "--quick");
    if let Some(file) = argument_after("--memory") {
        peak(&file);
        return;
    }
    let scale = if quick { 10 } else { 1 };
    if std::env::args().any(|argument| argument == "--scale") {
        return scaling(scale);
    }
    if std::env::args().any(|argument| argument == "--async") {
        return async_ratios(scale);
    }
    let baseline = argument_after("--baseline");
    if baseline.is_some() || std::env::args().any(|argument| argument == "--ratios") {
        return ratios(baseline.as_deref(), scale);
    }
    let mut cases = vec![
        Case {
            name: "10 publishers, flow 100",
            file: publishers(10, 300_000 / scale),
            target: 4e6,
            unit: Unit::MessagesPerSecond,
        },
        Case {
            name: "900 publishers, flow 1",
            file: publishers(900, 2_000 / scale),
            target: 2e6,
            unit: Unit::MessagesPerSecond,
        },
        Case {
            name: "R3, 100 publishers",
            file: replicated(100, 20_000 / scale),
            target: 2.5e6,
            unit: Unit::MessagesPerSecond,
        },
        Case {
            name: "R3, 900 publishers, flow 1",
            file: replicated(900, 2_000 / scale),
            target: 1.2e6,
            unit: Unit::MessagesPerSecond,
        },
        Case {
            name: "900 idle publishers, 10 s",
            file: idle(900),
            target: 3.0,
            unit: Unit::Milliseconds,
        },
    ];
    let only = argument_after("--only");
    cases.retain(|case| only.as_ref().is_none_or(|part| case.name.starts_with(part)));
    let mut best = vec![f64::INFINITY; cases.len()];
    let mut published = vec![0; cases.len()];
    for _ in 0..ROUNDS {
        for (index, case) in cases.iter().enumerate() {
            let (messages, seconds) = measure(&case.file);
            best[index] = best[index].min(seconds);
            published[index] = messages;
        }
    }
    println!(
        "{:<32} {:>12} {:>12} {:>8}",
        "event lane, 1 KiB", "measured", "target", "ratio"
    );
    for (index, case) in cases.iter().enumerate() {
        let (figure, ratio) = match case.unit {
            Unit::MessagesPerSecond => {
                let rate = published[index] as f64 / best[index];
                (format!("{:.2} M/s", rate / 1e6), rate / case.target)
            }
            Unit::Milliseconds => (
                format!("{:.2} ms", best[index] * 1e3),
                case.target / (best[index] * 1e3),
            ),
        };
        let target = match case.unit {
            Unit::MessagesPerSecond => format!(">= {:.1} M/s", case.target / 1e6),
            Unit::Milliseconds => format!("< {:.0} ms", case.target),
        };
        println!("{:<32} {figure:>12} {target:>12} {ratio:>7.2}x", case.name);
    }
    if only.is_some() {
        return;
    }
    let ratio = best[1] / published[1] as f64 / (best[0] / published[0] as f64);
    println!("a message of 900 publishers costs {ratio:.2}x one of 10 (same run)");
    let messages = 11_112 / scale;
    memory("memory, 900", &publishers(900, messages), 250.0);
    // 24 bytes for each message, all replicas together.
    memory("memory, R3, 900", &replicated(900, messages), 229.0);
}

/// Prints speed ratios between runs of the command line.
fn ratios(baseline: Option<&str>, scale: u32) {
    let own = env!("CARGO_BIN_EXE_tidegate");
    for (replicas, count, messages, target) in [
        (1, 10, 100_000, 1.3),
        (1, 900, 700, 1.3),
        (3, 100, 5_000, 2.0),
    ] {
        let messages = messages / scale;
        let stream = format!("[stream]\nreplicas = {replicas}\n");
        println!("R{replicas}, {count} publishers");
        if let Some(baseline) = baseline {
            let file = publishers(count, messages) + &stream;
            let ratio = speed_ratio((own, &file), (baseline, &file));
            println!("  format 1 against the baseline    {ratio}, target {target:.1}x");
        }
        let calibrated = format!(
            "format = 2\nabout = \"benchmark\"\ntime_limit = \"1h\"\n{stream}\
             [[publishers]]\ncount = {count}\nmessages = {messages}\n"
        );
        let uncalibrated = format!("calibration = \"none\"\n{calibrated}");
        let ratio = speed_ratio((own, &calibrated), (own, &uncalibrated));
        println!("  calibrated against uncalibrated  {ratio}");
        let cluster = format!("{calibrated}[cluster]\n");
        let ratio = speed_ratio((own, &cluster), (own, &calibrated));
        println!("  [cluster] against calibrated     {ratio}, target 0.8x");
    }
}

/// Prints the speed of async publishers relative to fast ones that also get an ack for every message.
fn async_ratios(scale: u32) {
    let own = env!("CARGO_BIN_EXE_tidegate");
    for (replicas, count, in_flight) in [
        (1, 10, 2),
        (1, 10, 4_000),
        (1, 500, 2),
        (3, 10, 2),
        (3, 10, 4_000),
    ] {
        let workload = format!(
            "format = 2\nabout = \"benchmark\"\ntime_limit = \"1h\"\n[stream]\nreplicas = {replicas}\n\
             [[publishers]]\ncount = {count}\nmessages = {}\n",
            500_000 / count / scale
        );
        let plain = format!("{workload}client = \"async\"\nin_flight = {in_flight}\n");
        let fast = format!("{workload}flow = 1\n");
        let ratio = speed_ratio((own, &plain), (own, &fast));
        println!("R{replicas}, {count} publishers, {in_flight} in flight: {ratio}, target 0.5x");
    }
}

/// Prints how the cost of a message grows with the publishers and streams of a cluster.
fn scaling(scale: u32) {
    for replicas in [1, 3] {
        let [small, large] = [10_000, 100_000].map(|count| {
            format!(
                "format = 2\nabout = \"benchmark\"\ntime_limit = \"1h\"\n[cluster]\nnodes = 15\n\
                 [stream]\nreplicas = {replicas}\ncount = {}\n\
                 [[publishers]]\ncount = {}\nmessages = 20\n",
                count / 100 / scale,
                count / scale
            )
        });
        let cost = |file: &str| {
            let (messages, seconds) = measure(file);
            seconds / messages as f64
        };
        let mut ratios = [(); 3].map(|()| cost(&large) / cost(&small));
        ratios.sort_by(f64::total_cmp);
        let [_, median, _] = ratios;
        println!("R{replicas}: ten times the publishers cost {median:.2}x per message, target 3x");
        memory(&format!("memory, R{replicas}"), &large, 1_024.0);
    }
}

/// The median and range of the speed of one binary and scenario relative to another.
fn speed_ratio(measured: (&str, &str), reference: (&str, &str)) -> String {
    let mut ratios = [(); PAIRS].map(|()| {
        let [ours, theirs] =
            [measured, reference].map(|(binary, scenario)| simulate(binary, scenario));
        if measured.1 == reference.1 {
            assert_eq!(ours["trace_hash"], theirs["trace_hash"]);
        }
        let [ours, theirs] = [ours, theirs].map(|result| {
            let speed = result["cost"]["messages_per_wall_second"].as_f64();
            speed.expect("a result includes its cost")
        });
        ours / theirs
    });
    ratios.sort_by(f64::total_cmp);
    let [lowest, .., highest] = ratios;
    format!("{:.2}x ({lowest:.2} to {highest:.2})", ratios[PAIRS / 2])
}

/// The result of `tidegate sim`.
fn simulate(binary: &str, scenario: &str) -> serde_json::Value {
    let folder = tempfile::tempdir().expect("a temporary folder can be created");
    let file = folder.path().join("bench.toml");
    std::fs::write(&file, scenario).expect("the temporary folder is writable");
    let out = Command::new(binary)
        .args(["sim", "--json"])
        .arg(file)
        .output();
    let out = out.unwrap_or_else(|error| panic!("cannot run {binary}: {error}"));
    assert!(
        out.status.success(),
        "{binary}: {}",
        String::from_utf8_lossy(&out.stderr)
    );
    serde_json::from_slice(&out.stdout).expect("the result is JSON")
}

/// Peak memory of a process that does this run and nothing else.
fn memory(name: &str, file: &str, target_mib: f64) {
    let own = std::env::current_exe().expect("this program has a path");
    let out = Command::new(own)
        .args(["--memory", file])
        .output()
        .expect("this program starts again");
    let text = String::from_utf8_lossy(&out.stdout);
    let figures: Vec<f64> = text
        .split_whitespace()
        .filter_map(|figure| figure.parse().ok())
        .collect();
    let [messages, mib] = figures[..] else {
        panic!("a run for memory prints two figures, not {text:?}");
    };
    let (figure, ratio) = (format!("{mib:.0} MiB"), target_mib / mib);
    let (name, target) = (
        format!("{name} x {:.1} M stored", messages / 1e6),
        format!("< {target_mib:.0} MiB"),
    );
    println!("{name:<32} {figure:>12} {target:>12} {ratio:>7.2}x");
}

/// Prints how many messages a run published, and the peak memory of this process in MiB.
fn peak(file: &str) {
    let (messages, _) = measure(file);
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .and_then(|rest| {
            rest.trim()
                .trim_end_matches("kB")
                .trim()
                .parse::<f64>()
                .ok()
        });
    let mib = peak.expect("the OS reports the peak memory of a process") / 1_024.0;
    println!("{messages} {mib}");
}
