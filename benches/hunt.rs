//! Seeds per minute of `hunt` against `sim --seeds`, its peak memory, and the time to shrink.

use std::process::{Command, Stdio};
use std::time::Instant;

use tidegate::{HuntOptions, Scenario};

const WORKLOAD: &str = "stream.replicas = 3\n[[publishers]]\ncount = 4\nmessages = 500\n";
const SEEDS: u32 = 10_000;

fn timed<T>(work: impl FnOnce() -> T) -> (T, f64) {
    #[expect(clippy::disallowed_methods, reason = "wall time is what is measured")]
    let started = Instant::now();
    (work(), started.elapsed().as_secs_f64())
}

fn seeds_per_minute(command: &str) -> f64 {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut binary = Command::new(env!("CARGO_BIN_EXE_tidegate"));
    binary
        .args([
            command,
            &format!("toml:{WORKLOAD}"),
            "--json",
            "--jobs=2",
            &format!("--seeds=1..{SEEDS}"),
        ])
        .current_dir(&folder)
        .stdout(Stdio::null());
    let (status, seconds) = timed(|| binary.status().expect("tidegate starts"));
    assert!(matches!(status.code(), Some(0 | 1)), "{command}: {status}");
    f64::from(SEEDS) / seconds * 60.0
}

fn peak_memory() -> Option<String> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    Some(
        status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))?
            .trim()
            .to_owned(),
    )
}

fn main() -> Result<(), tidegate::Error> {
    let (sim, hunt) = (seeds_per_minute("sim"), seeds_per_minute("hunt"));
    println!("sim:  {sim:.0} seeds per minute");
    println!(
        "hunt: {hunt:.0} seeds per minute, including shrinking ({:.2}x)",
        hunt / sim
    );

    let clean = Scenario::parse("clean", &format!("server.all_repaired = true\n{WORKLOAD}"))?;
    for seeds in [1_000, 10_000] {
        tidegate::hunt(&clean, HuntOptions::default().seeds(1..=seeds).jobs(2))?;
        println!(
            "peak memory after {seeds} seeds: {}",
            peak_memory().as_deref().unwrap_or("unknown")
        );
    }

    let failing = Scenario::parse("failing", &format!("{WORKLOAD}profile = 'go'"))?;
    let (report, seconds) =
        timed(|| tidegate::hunt(&failing, HuntOptions::default().seeds(1..=300).jobs(1)));
    let findings = report?.findings;
    assert!(findings.iter().all(|finding| finding.minimal));
    println!(
        "{} findings found and shrunk in {seconds:.1} s on one core",
        findings.len()
    );
    Ok(())
}
