//! Device writes, disk presets and the limit of the evidence, against what real servers do.

use tidegate_report::RunReport;
use tidegate_scenario::Warning;

use super::{assert_within, rate, report, run_short, scenario};

/// The bytes that the first node's device takes per byte of its store.
fn amplification(top: &str, group: &str, payload: f64) -> f64 {
    let top = format!("stream.replicas = 3; cluster.page_cache_full = true; {top}");
    let group = format!("{group}; arrival = 'constant'; spread = true; payload = {payload}");
    let report = report(&scenario(&top, &group), 1);
    // A record has 30 bytes and its subject.
    report.details.nodes[0].disk_throughput.used / (rate(&report) * (payload + 40.0))
}

const BUSY: &str = "count = 4; rate_per_second = 375; stop = '1s'";

/// Real servers wrote 1.03 to 1.08 bytes per stored byte.
#[test]
fn busy_raft_log_misses_the_disk() {
    assert_within(amplification("", BUSY, 16_384.0), 0.97..=1.1);
}

#[test]
fn synced_raft_log_reaches_the_disk() {
    let synced = amplification("disk.sync = 'always'", BUSY, 16_384.0);
    assert_within(synced, 1.95..=2.3);
}

#[test]
fn slow_raft_log_reaches_the_disk() {
    let slow = "rate_per_second = 10; flow = 2; stop = '20s'";
    assert_within(amplification("", slow, 4_096.0), 1.8..=2.1);
}

#[test]
fn small_page_cache_flushes_raft_logs() {
    let group = "count = 16; rate_per_second = 100; stop = '1s'";
    let [small, large] = ["256MiB", "64GiB"].map(|memory| {
        let top = format!("stream.count = 16; cluster.memory = '{memory}'");
        amplification(&top, group, 16_384.0)
    });
    assert_within(small, 1.7..=2.05);
    assert_within(large, 1.0..=1.2);
}

#[test]
fn format_1_keeps_its_disks() {
    assert_within(amplification("format = 1", BUSY, 16_384.0), 1.95..=2.1);
    let old = run_synced("format = 1; cluster.disk = 'gp3'");
    assert!(old.details.hardware.unwrap().ends_with("3000iops,1ms"));
}

fn run_synced(top: &str) -> RunReport {
    let top = format!("{top}; disk.sync = 'always'");
    report(&scenario(&top, "payload = 256; flow = 2; stop = '2s'"), 1)
}

/// The published run made 343 messages per second.
#[test]
fn gp3_matches_the_published_syncs() {
    let is_assumed = |report: &RunReport| {
        let mut notes = report.notes.iter();
        notes.any(|note| note.contains("latency of 3ms is assumed"))
    };
    let preset = run_synced("cluster = { cores = 2, disk = 'gp3' }");
    assert_within(rate(&preset) / 343.0, 0.85..=1.15);
    assert!(is_assumed(&preset), "{:?}", preset.notes);
    assert!(!is_assumed(&run_synced("cluster.disk = '250MB/s,3ms'")));
}

const MANY_STREAMS: &str = "count = 24; payload = 256; flow = 64; outstanding_acks = 3";

#[test]
fn warns_beyond_the_evidence() {
    let run = |cluster: &str| {
        let top = format!("stream.count = 12; cluster = {{ {cluster} }}");
        run_short(&top, MANY_STREAMS)
    };
    let large = run("cores = 32");
    assert!(large.has_warning(Warning::BEYOND_EVIDENCE));
    // The limit is per server.
    let spread = run("nodes = 12, cores = 1");
    assert!(rate(&spread) > 600_000.0, "{}", rate(&spread));
    assert!(!spread.has_warning(Warning::BEYOND_EVIDENCE));
}

#[test]
fn contention_limits_a_server() {
    let run = |nodes: u8| {
        let top = format!(
            "stream.count = 12; cpu.contention_cost = '5us'; cluster = {{ nodes = {nodes}, cores = 32 }}"
        );
        rate(&run_short(&top, "count = 24; payload = 256; flow = 16"))
    };
    assert_within(run(1), 190_000.0..=205_000.0);
    assert_within(run(2), 370_000.0..=410_000.0);
}
