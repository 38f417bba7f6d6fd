//! The timing model against queueing theory and measured orderings, and several streams on shared hardware.

use tidegate::{RunResult, Scenario};
use tidegate_scenario::{Lane, Substrate};

use crate::common;

const NO_VARIANCE: &str = "cpu.variation = 0\ncpu.pause = '0s'";

fn scenario(top: &str, group: &str) -> Scenario {
    let text = format!(
        "{top}\nstream.subjects = ['t.{{stream}}.>']\n[[publishers]]\nsubject = 't.{{stream}}.x'\n{group}"
    );
    Scenario::parse("timing.toml", &text).unwrap()
}

fn run(top: &str, group: &str) -> RunResult {
    let scenario = scenario(top, group);
    let result = common::simulate(&scenario, 1, scenario.settings.lane());
    assert!(result.expected, "{:?}", result.unmet);
    result
}

fn throughput(top: &str, group: &str) -> f64 {
    run(top, group).throughput.messages_per_second
}

#[track_caller]
fn assert_near(measured: f64, expected: f64, tolerance: f64) {
    assert!(
        (measured / expected - 1.0).abs() <= tolerance,
        "{measured} is not {expected}"
    );
}

#[test]
fn a_long_link_carries_one_window_per_round_trip() {
    for (replicas, flow, acks) in [(1, 50, 1), (1, 100, 3), (3, 20, 2)] {
        let top = format!(
            "{NO_VARIANCE}\nnetwork.latency = '50ms'\nwarm_up = '2s'\nstream.replicas = {replicas}"
        );
        let group =
            format!("flow = {flow}\noutstanding_acks = {acks}\npayload = 128\nstop = '60s'");
        assert_near(throughput(&top, &group), f64::from(flow * acks) / 0.1, 0.02);
    }
}

/// Each stream is nearly always idle, so messages queue for the core and not in slices.
#[test]
fn one_core_under_poisson_load_is_an_md1_queue() {
    let top = "calibration = 'none'\ncpu.cores = 1\nnetwork.latency = '0s'\nserver.message_cost = '1ms'\n\
        server.batch_idle_timeout = '1h'\nstream.count = 500\nstream.storage = 'memory'\nwarm_up = '10s'";
    for load in [0.3, 0.6] {
        let group = format!(
            "count = 500\nflow = 1\noutstanding_acks = 3\npayload = 16\narrival = 'poisson'\nrate_per_second = {}\n\
             stop = '200s'\nack_timeout = '1h'\ncommit = 'none'",
            2.0 * load
        );
        let pollaczek_khinchine = 1e6 * (1.0 + load / (2.0 * (1.0 - load)));
        assert_near(
            run(top, &group).response_time_ns.mean,
            pollaczek_khinchine,
            0.02,
        );
    }
}

#[test]
fn publishing_modes_rank_as_on_real_servers() {
    let [fast, asynchronous, atomic] = ["core", "jetstream-async", "atomic"].map(|client| {
        throughput(
            "stream.allow_atomic = true\nnetwork.latency = '0s'",
            &format!("client = '{client}'\nmessages = 1000\nbatches = 50\npayload = 128"),
        )
    });
    assert!(
        fast > asynchronous && asynchronous > atomic,
        "{fast} {asynchronous} {atomic}"
    );
    // Medians of five interleaved runs with `--local 1` on the reference machine.
    for (simulated, live) in [(fast, 153e3), (asynchronous, 119e3), (atomic, 75e3)] {
        assert_near(simulated, live, 0.2);
    }
}

#[test]
fn hundreds_of_publishers_more_than_halve_the_throughput() {
    let [few, many] = [8, 600].map(|count| {
        throughput(
            "",
            &format!("count = {count}\npayload = 256\nstop = '800ms'"),
        )
    });
    assert!(many < few / 2.0, "{many} against {few}");
}

#[test]
fn variance_creates_the_tail() {
    let [steady, varied] = [NO_VARIANCE, ""].map(|top| {
        let latency = run(top, "outstanding_acks = 1\nstop = '800ms'").ack_latency_ns;
        latency.p99 as f64 / latency.p50 as f64
    });
    assert!(steady < 1.2 && varied > 1.7, "{steady} {varied}");
}

#[test]
fn streams_share_cores_disks_and_routes() {
    for (limit, expected) in [
        ("cpu.cores = 2\nserver.message_cost = '1ms'", 2_000.0),
        ("cpu.cores = 8\nserver.message_cost = '1ms'", 6_000.0),
        ("cpu.cores = 8\ndisk.write_latency = '1ms'", 1_000.0),
        // A route carries 1,000 messages a second. Server 0's streams get all of that. The other four streams share
        // the routes between servers 1 and 2, which each message crosses both ways: forwarded, then replicated.
        (
            "cpu.cores = 8\nstream.replicas = 3\nnetwork.route_bandwidth = '80Mbit/s'",
            2_000.0,
        ),
    ] {
        let top = format!("calibration = 'none'\nstream.count = 6\nwarm_up = '1s'\n{limit}");
        assert_near(
            throughput(&top, "count = 6\nflow = 4\npayload = '10kB'\nstop = '5s'"),
            expected,
            0.06,
        );
    }
}

#[test]
fn every_stream_recovers_from_a_lost_server_in_both_lanes() {
    let scenario = scenario(
        "stream.count = 5\nstream.replicas = 3\nfaults = [{ action = 'kill', from = '500ms', until = '15s' }]",
        "count = 10\ngap = 'ok'\nflow = 5\nack_timeout = '60s'\nping_interval = '1s'\narrival = 'constant'\n\
         rate_per_second = 20\nstop = '30s'",
    );
    for lane in [Lane::Event, Lane::Wire(Substrate::Event)] {
        for seed in 1..=3 {
            let [result, again] = [seed; 2].map(|seed| common::simulate(&scenario, seed, lane));
            assert_eq!(result.trace_hash, again.trace_hash);
            assert!(
                result.violations.is_empty() && result.stalls.is_empty(),
                "{:?}",
                result.unmet
            );
            assert!(result.totals.stored > Some(5_500), "{:?}", result.totals);
            assert!(result.leader_changes.last().unwrap().leader.is_some());
        }
    }
}

#[test]
fn a_hundred_streams_run_from_a_format_1_file() {
    let result = run(
        "format = 1\nstream.count = 100",
        "count = 100\nmessages = 300",
    );
    assert_eq!(result.totals.stored, Some(30_000));
}

#[test]
fn default_subjects_suit_several_streams() {
    let result = common::run(
        "stream.count = 2\n[[publishers]]\ncount = 2\nmessages = 10",
        1,
    );
    assert_eq!(result.seen.summary.totals.stored, Some(20));
}
