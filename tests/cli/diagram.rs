//! Sequence diagrams and Perfetto traces.

use std::collections::BTreeMap;

use crate::sandbox::{Sandbox, project};

/// Late in a long batch, the end of a window and every ping are lost.
const LOST_TAIL: &str = "
format = 1
about = 'A stall'
publishers = [{ flow = 5, outstanding_acks = 1, messages = 20000 }]
faults = [
    { action = 'drop', frame = 'message', nth = 10003, count = 3 },
    { action = 'drop', frame = 'ping', count = 100 },
]
";

#[test]
fn a_stall_is_drawn_on_the_terminal_and_in_the_report() {
    let sandbox = Sandbox::with(&[("s.toml", LOST_TAIL)]);
    let out = sandbox.run(&["sim", "s.toml", "--out", "o"]).expect(1).out;
    let page = std::fs::read_to_string(sandbox.path("o/report.html")).unwrap();
    for label in [
        "append 10001..10002",
        "append 10003..10005 (lost: dropped)",
        "window full: sent 10005, acked 10000, flow 5",
        "ping 10005 (lost: dropped)",
    ] {
        assert!(out.contains(label), "{label}: {out}");
        assert!(page.contains(&format!(">{label}</text>")), "{label}");
    }
    let diagram = &sandbox.json("o/result.json")["diagram"];
    assert_eq!(diagram["steps"].as_array().unwrap().len(), 32);
    let cause = diagram["cause"].as_str().unwrap().to_lowercase();
    assert_eq!(
        out.to_lowercase()
            .matches(cause.trim_end_matches('.'))
            .count(),
        1,
        "{out}"
    );
}

#[test]
fn a_wait_for_cycle_is_printed_once() {
    let out = Sandbox::new()
        .run(&["sim", "example:fm-04-hold-instead-of-return"])
        .expect(0)
        .out;
    assert_eq!(
        out.matches("waits for the dispatch of A1").count(),
        1,
        "{out}"
    );
}

#[test]
fn a_json_trace_has_balanced_slices_in_time_order() {
    let sandbox = Sandbox::new();
    let file = project("sims/nats/leader-killed-gap-fail.toml");
    sandbox
        .run(&["sim", &file, "--json", "--trace", "t.perfetto.json"])
        .expect(0);
    let trace = sandbox.json("t.perfetto.json");
    let events = trace["traceEvents"].as_array().unwrap();
    assert!(events.is_sorted_by_key(|event| event["ts"].as_f64()));
    let mut depths = BTreeMap::new();
    for event in events {
        let depth = depths.entry(event["tid"].as_u64()).or_insert(0);
        *depth += i32::from(event["ph"] == "B") - i32::from(event["ph"] == "E");
        assert!(*depth >= 0, "{event}");
    }
    assert!(depths.values().all(|depth| *depth == 0));
    for name in [
        "batch 0",
        "window full",
        "flow",
        "server 0",
        "fault 0: kill server 0",
    ] {
        assert!(events.iter().any(|event| event["name"] == name), "{name}");
    }
}
