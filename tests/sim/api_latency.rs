//! API latency in the model, idle and under load.

use std::sync::atomic::AtomicBool;

use tidegate::Scenario;
use tidegate_core::seed::Seed;
use tidegate_observe::measure::Summary;
use tidegate_scenario::Lane;
use tidegate_sim::{RunControl, run};

/// Three servers whose disks take a millisecond for each write, and requests of both kinds: those that
/// go through the proposals of the stream, and those that do not.
const PROBED: &str = r#"
format = 1
about = "test"

[stream]
replicas = 3

[disk]
write_latency = "1ms"

[[probes]]
operation = "info"
every = "20ms"
start = "300ms"

[[probes]]
operation = "message-delete"
every = "20ms"
start = "305ms"

[[probes]]
operation = "purge"
every = "20ms"
start = "310ms"

[[probes]]
operation = "publish"
every = "20ms"
start = "315ms"
"#;

fn simulate(scenario: &Scenario) -> Summary {
    let stop = AtomicBool::new(false);
    let outside = RunControl {
        stop: &stop,
        progress: &mut |_| {},
        observer: None,
    };
    let seed = Seed(scenario.settings.seed);
    run(&scenario.setup().into(), seed, Lane::Event, outside)
        .unwrap()
        .seen
        .summary
}

fn summary_under(load: &str) -> Summary {
    simulate(&Scenario::parse("test.toml", &format!("{PROBED}{load}")).unwrap())
}

#[test]
fn only_proposed_requests_queue_behind_publishers() {
    let idle = summary_under(
        "[[publishers]]\nmessages = 10\narrival = \"constant\"\nrate_per_second = 10\npayload = \"64B\"",
    );
    let loaded = summary_under(
        "[[publishers]]\ncount = 8\nflow = 500\nmessages = 40_000\npayload = \"64KiB\"\nstop = \"1s\"",
    );
    let median = |summary: &Summary, operation: &str| summary.api_latency_ns[operation].p50;
    for operation in ["message-delete", "purge", "publish"] {
        let (idle, loaded) = (median(&idle, operation), median(&loaded, operation));
        assert!(
            loaded > 2 * idle,
            "{operation}: {idle} idle, {loaded} loaded"
        );
    }
    let (idle_info, loaded_info) = (median(&idle, "info"), median(&loaded, "info"));
    assert!(
        loaded_info < 2 * idle_info,
        "{idle_info} idle, {loaded_info} loaded"
    );
    for (operation, calls) in idle.api_calls.iter().chain(&loaded.api_calls) {
        assert_eq!(calls.asked, calls.answered, "{operation}: {calls:?}");
    }
    assert_eq!(
        loaded.totals.lost,
        Some(0),
        "no message of a publisher is touched"
    );
}

#[test]
fn lost_proposal_gets_no_response() {
    let summary = simulate(&Scenario::read("sims/nats/api-unanswered.toml").unwrap());
    let purges = &summary.api_calls["purge"];
    assert!(purges.unanswered > 0, "{purges:?}");
    assert!(purges.refused[&10_008] > 0, "{purges:?}");
    let sum = purges.answered + purges.refused[&10_008] + purges.unanswered;
    assert_eq!(sum, purges.asked);
}
