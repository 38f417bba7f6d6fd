//! The simulator attributes each stored message to the publisher that sent it, whatever its payload.

use serde_json::{Value, json};

use crate::sandbox::Sandbox;

#[track_caller]
fn assert_clean(scenario: &str) -> Value {
    let sandbox = Sandbox::with(&[("s.toml", scenario)]);
    let result = sandbox.run(&["sim", "s.toml", "--json"]).document();
    assert_eq!(result["violations"], json!([]), "{scenario}");
    for total in ["out_of_order", "stored_again", "acknowledged_lost"] {
        assert_eq!(result["totals"][total], 0, "{total} in {scenario}");
    }
    result
}

/// With this seed, two of the 64,000 messages in flight have the same digest.
#[test]
fn digest_collision_is_no_violation() {
    let result = assert_clean(
        "format = 2\n[[publishers]]\nclient = 'jetstream-async'\ncount = 16\nin_flight = 4000\n\
         payload = '128B'\nmessages = 10000",
    );
    assert_eq!(result["expected"], true);
    assert_eq!(result["totals"]["stored"], 160_000);
}

#[test]
fn identical_payloads_are_told_apart() {
    for client in ["jetstream-async", "jetstream-sync", "atomic", "publish"] {
        for (payload, replicas) in [("0B", 1), ("1B", 3), ("8B", 1)] {
            let result = assert_clean(&format!(
                "[stream]\nreplicas = {replicas}\nallow_atomic = true\n[[publishers]]\nclient = '{client}'\ncount = 4\n\
                 payload = '{payload}'\nmessages = 300"
            ));
            assert_eq!(result["totals"]["stored"], 1_200, "{client} {payload}");
        }
    }
}

/// Publisher 1 sends the same payloads as those that publisher 0 loses.
#[test]
fn loss_is_attributed_to_its_publisher() {
    let result = assert_clean(
        "[[publishers]]\nclient = 'jetstream-async'\npayload = '8B'\nmessages = 20\n\
         headers = [{ from = 3, to = 5, name = 'Nats-Expected-Last-Sequence', value = '999999' }]\n\
         [[publishers]]\nclient = 'jetstream-async'\npayload = '8B'\nmessages = 20\nstart = '1s'",
    );
    let ranges = result["lost_ranges"]["ranges"].as_array().unwrap();
    assert_eq!(ranges.len(), 1, "{ranges:?}");
    let range = ["publisher", "first", "last"].map(|key| &ranges[0][key]);
    assert_eq!(range, [0, 3, 5]);
}

/// The hash is that of 0.1.2.
#[test]
fn format_1_keeps_its_trace_hash() {
    let result = assert_clean(
        "format = 1\nabout = 'short payloads'\n[[publishers]]\nclient = 'jetstream-async'\ncount = 4\n\
         payload = '8B'\nmessages = 300",
    );
    assert_eq!(result["trace_hash"], "c477ec894cece3ba");
}
