//! A memory stream survives only in the replicas that keep running. The outcomes match those of nats-server 2.15.1.

use tidegate::types::report::Warning;
use tidegate::{Lane, RunResult, Scenario, Substrate};

use crate::common::simulate;

const LANES: [Lane; 2] = [Lane::Event, Lane::Wire(Substrate::Event)];

/// Publishes 100 messages per second for 25 s, and injects the faults at 2 s.
fn run(top: &str, faults: &[String], seed: u64, lane: Lane) -> RunResult {
    let text = format!(
        "stream.storage = 'memory'\n{top}\nfaults = [{}]\nexpect.errors = [503, 10208]\n\
         [[publishers]]\ngap = 'ok'\nflow = 10\nack_timeout = '3s'\narrival = 'constant'\n\
         rate_per_second = 100\nretry_no_responders = true\nstop = '25s'",
        faults.join(", ")
    );
    let result = simulate(&Scenario::parse("s.toml", &text).unwrap(), seed, lane);
    assert_eq!(result.violations, [], "{text}");
    result
}

fn kill(servers: std::ops::Range<u8>, until: &str) -> Vec<String> {
    let fault = |server| format!("{{ action = 'kill', server = {server}, from = '2s'{until} }}");
    servers.map(fault).collect()
}

const RESTART: &str = ", until = '4s'";

#[test]
fn one_running_replica_keeps_every_acknowledged_message() {
    let rolling = "{ action = 'rolling-restart', from = '2s', down_for = '500ms' }";
    for faults in [
        kill(0..1, ""),
        kill(0..1, RESTART),
        kill(0..2, RESTART),
        kill(1..3, RESTART),
        vec![rolling.to_owned()],
    ] {
        for (seed, lane) in (1..=4).zip(LANES.into_iter().cycle()) {
            let result = run("stream.replicas = 3", &faults, seed, lane);
            assert_eq!(result.totals.lost_to_power, 0, "{faults:?}");
            assert!(
                !result.has_warning(Warning::ACKNOWLEDGED_LOSS),
                "{faults:?}"
            );
            assert!(result.totals.stored > Some(2_300), "{faults:?}");
        }
    }
}

#[test]
fn the_messages_go_with_the_last_replica() {
    for (top, faults, resumes) in [
        ("stream.replicas = 3", kill(0..3, RESTART), true),
        ("stream.replicas = 3", kill(0..3, ""), false),
        ("cluster.nodes = 3", kill(0..3, RESTART), true),
        ("stream.replicas = 1", kill(0..1, RESTART), false),
    ] {
        for lane in LANES {
            let result = run(top, &faults, 1, lane);
            assert!((200..=201).contains(&result.totals.lost_to_power), "{top}");
            assert!(result.has_warning(Warning::ACKNOWLEDGED_LOSS), "{top}");
            assert!(!result.expected, "{top}");
            let stored = result.totals.stored.unwrap();
            assert!(
                if resumes { stored > 2_000 } else { stored == 0 },
                "{top}: {stored}"
            );
        }
    }
}
