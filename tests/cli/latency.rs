//! The time until stored and the end-to-end latency, in simulations and their studies.

use serde_json::Value;
use tidegate::RunResult;

use crate::sandbox::{CommandOutput, Sandbox};

/// An ack follows every 100 ms, and a message reaches the server after 5 ms.
const SLOW_ACKS: &str = "--rate 1k --flow 100 --rtt 10ms --duration 1s";
const MILLISECOND: f64 = 1e6;

fn run(command: &str) -> CommandOutput {
    Sandbox::new().run(&command.split_whitespace().collect::<Vec<_>>())
}

fn json(command: &str, code: i32) -> Value {
    run(&format!("{command} --json")).expect(code).document()
}

#[track_caller]
fn assert_milliseconds(nanoseconds: &Value, low: f64, high: f64) {
    let value = nanoseconds.as_f64().unwrap() / MILLISECOND;
    assert!((low..high).contains(&value), "{value} ms");
}

#[test]
fn stored_excludes_the_wait_for_the_ack() {
    for flags in ["", "--replicas 3", "--lane wire", "--nodes 3 --replicas 3"] {
        let result = json(&format!("sim {SLOW_ACKS} {flags} --slo stored_p99<20ms"), 0);
        let (stored, response) = (&result["stored_latency_ns"], &result["response_time_ns"]);
        assert_eq!(stored["count"], response["count"], "{flags}");
        assert_milliseconds(&stored["min"], 5.0, 7.0);
        assert_milliseconds(&response["p99"], 90.0, 120.0);
        // Programs that were written before the field existed still read the result.
        let mut released = result.clone();
        for detail in ["extensions", "hardware", "nodes"] {
            released.as_object_mut().unwrap().remove(detail);
        }
        serde_json::from_value::<RunResult>(released).unwrap();
    }
    let missed = run(&format!("sim {SLOW_ACKS} --slo stored_p50<4ms")).expect(1);
    assert!(missed.out.contains("time until stored"), "{}", missed.out);
}

#[test]
fn stored_includes_the_wait_for_the_window() {
    // The window allows 200 msg/s.
    let result = json(
        "sim --rate 1k --flow 1 --rtt 10ms --duration 1s --slo stored_p99<1h",
        1,
    );
    assert_milliseconds(&result["stored_latency_ns"]["p99"], 500.0, 5_000.0);
    assert_eq!(result["slo"][0]["reason"], "the load was not carried");
}

#[test]
fn consumers_are_timed_with_and_without_a_cluster() {
    for flags in [
        "",
        "--replicas 3",
        "--lane wire",
        "--nodes 3 --replicas 3 --streams 2 --publishers 2",
    ] {
        let result = json(
            &format!("sim {SLOW_ACKS} {flags} --slo e2e_p99<40ms,backlog<100"),
            0,
        );
        let group = &result["consumers"][0];
        assert_eq!(group["delivered"], result["totals"]["stored"], "{flags}");
        assert_eq!(group["final_backlog"], 0);
        assert_milliseconds(&group["end_to_end_latency_ns"]["min"], 10.0, 13.0);
    }
    run(&format!("sim {SLOW_ACKS} --slo e2e_p50<9ms")).expect(1);
}

#[test]
fn slow_consumers_miss_the_objective() {
    // 1,000 messages take 2 s to process, so the last waits for about 1 s.
    let slow = format!("sim {SLOW_ACKS} --consumers 1 --set consumers.0.processing_time=2ms");
    let drained = json(&format!("{slow} --slo e2e_max<500ms"), 1);
    assert_milliseconds(&drained["slo"][0]["measured"], 1_000.0, 1_200.0);
    let cut_off = json(
        &format!("{slow} --set consumers.0.drain=100ms --slo e2e_max<1h"),
        1,
    );
    assert!(
        cut_off["unmet"]
            .to_string()
            .contains("did not clear the backlog")
    );
}

#[test]
fn objectives_do_not_change_a_cluster_trace() {
    let cluster = format!("sim {SLOW_ACKS} --nodes 3 --replicas 3 --consumers 2");
    let bounded = json(&format!("{cluster} --slo e2e_p99<1s,stored_p99<1s"), 0);
    assert_eq!(bounded["trace_hash"], json(&cluster, 0)["trace_hash"]);
}

#[test]
fn studies_apply_both_objectives() {
    let load = "--rate 1k --rtt 10ms --duration 300ms --repeats 1";
    for study in [
        "tune",
        "plan --quick --nodes 1 --cores 2",
        "sweep --vary flow=50,100",
    ] {
        let met = run(&format!(
            "{study} {load} --slo stored_p99<30ms,e2e_p99<40ms --json"
        ));
        let met = met.expect(0).out;
        assert!(
            met.contains("\"stored_p99_ns\"") && met.contains("\"end_to_end_p99_ns\""),
            "{study}"
        );
        for impossible in ["stored_p99<4ms", "e2e_p99<9ms"] {
            run(&format!("{study} {load} --slo {impossible}")).expect(1);
        }
    }
    let capacity = "capacity --rtt 10ms --duration 300ms --repeats 1";
    let met = run(&format!("{capacity} --slo stored_p99<30ms,e2e_p99<40ms")).expect(0);
    assert!(
        met.out.contains("stored p99") && met.out.contains("end-to-end p99"),
        "{}",
        met.out
    );
}

#[test]
fn live_runs_refuse_stored_objectives() {
    let refused = run("live --rate 100 --duration 100ms --slo stored_p99<1s").expect(2);
    assert!(refused.err.contains("e2e_"), "{}", refused.err);
}
