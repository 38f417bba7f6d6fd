//! Async and sync publishers: their flags and keys, a full ingest queue, stalls, and leader changes.

use serde_json::{Value, json};

use crate::sandbox::{CommandOutput, Sandbox};

/// Four windows of 1,000 messages, and a queue for 500.
const OVERFLOW: &str = "[server]\ningest_messages = 500\n[[publishers]]\nclient = 'async'\ncount = 4\nin_flight = 1000\n\
                        messages = 5000\npayload = 256\n";

fn run(scenario: &str, line: &str) -> CommandOutput {
    let sandbox = Sandbox::with(&[("s.toml", scenario)]);
    sandbox.run(&line.split_whitespace().collect::<Vec<_>>())
}

#[track_caller]
fn result(scenario: &str, line: &str, code: i32) -> Value {
    run(scenario, &format!("{line} --json"))
        .expect(code)
        .document()
}

fn warning<'a>(result: &'a Value, code: &str) -> Option<&'a str> {
    let mut warnings = result["warnings"].as_array().unwrap().iter();
    warnings.find(|warning| warning["code"] == code)?["message"].as_str()
}

fn total(result: &Value, name: &str) -> u64 {
    result["totals"][name].as_u64().unwrap()
}

#[test]
fn client_flag_takes_short_and_released_names() {
    for (name, client, lane) in [
        ("fast", "core", "event"),
        ("core", "core", "event"),
        ("async", "jetstream-async", "event"),
        ("jetstream-async", "jetstream-async", "event"),
        ("sync", "jetstream-sync", "event"),
        ("atomic", "atomic", "wire"),
        ("jetstream-extra-atomic", "jetstream-extra-atomic", "wire"),
        ("publish", "publish", "wire"),
    ] {
        let result = result("", &format!("sim --client {name} --messages 2000"), 0);
        assert_eq!(result["config"]["publishers"][0]["client"], client);
        assert_eq!(result["lane"], lane, "{name}");
        assert_eq!(total(&result, "stored"), 2_000, "{name}");
    }
}

#[test]
fn flags_of_another_client_are_refused() {
    for (flags, expected) in [
        ("--client async --flow 10", "--flow 10: "),
        ("--client async --batch 500", "--in-flight"),
        (
            "--client sync --outstanding-acks 1",
            "--outstanding-acks 1: ",
        ),
        ("--client sync --in-flight 10", "--client async"),
        ("--in-flight 10", "--in-flight 10: "),
        ("--client async --in-flight 65536", "1 to 65535"),
        ("--client asink", "--client asink: "),
        ("--client sync --set stall_wait=1s", "jetstream-async"),
        ("--client async --set stall_wait=1us", "1ms to 1h"),
        ("--set retry_attempts=1", "jetstream-sync"),
    ] {
        let err = run("", &format!("sim {flags}")).expect(2).err;
        assert!(err.contains(expected), "{flags}: {err}");
    }
}

#[test]
fn keys_without_effect_are_warned_about() {
    for (flags, key) in [
        ("", "publishers.0.flow"),
        (
            "--set in_flight_mode=batch --set stall_wait=1s",
            "stall_wait",
        ),
        ("--set retry_attempts=0 --set retry_wait=1s", "retry_wait"),
    ] {
        let line = format!("sim s.toml --client async {flags}");
        let result = result("[[publishers]]\nflow = 50\nmessages = 10", &line, 0);
        let message = warning(&result, "setting-ignored").unwrap();
        assert!(message.contains(key), "{message}");
    }
}

/// A round trip takes a second, so each moves one whole window.
#[test]
fn large_windows_fill_in_both_lanes() {
    for lane in ["event", "wire"] {
        let scenario = "[network]\nlatency = '500ms'\nwindow = '1GiB'\n[[publishers]]\nclient = 'jetstream-async'\n\
                        in_flight = 16384\nmessages = 40000\npayload = 256\n";
        let result = result(scenario, &format!("sim s.toml --lane {lane}"), 0);
        assert_eq!(total(&result, "acknowledged"), 40_000);
        let round_trips = result["duration_ns"].as_u64().unwrap() / 1_000_000_000;
        assert_eq!(round_trips, 3, "{lane}");
    }
}

#[test]
fn largest_window_runs_live() {
    let line = "live --local 1 --client async --in-flight 65535 --messages 70000 --size 16 --set ack_timeout=5m";
    let result = result("", line, 0);
    assert_eq!(total(&result, "acknowledged"), 70_000);
    assert_eq!(total(&result, "stored"), 70_000);
}

#[test]
fn batch_mode_waits_for_the_whole_window() {
    let [sliding, batch] = ["sliding", "batch"].map(|mode| {
        let line = format!(
            "sim --client async --in-flight 500 --messages 20000 --rtt 4ms --set in_flight_mode={mode}"
        );
        let result = result("", &line, 0);
        result["throughput"]["messages_per_second"].as_f64().unwrap()
    });
    assert!(batch < 0.85 * sliding, "{batch} against {sliding}");
}

/// Checks that `command` reports the overflow, and passes with each remedy that it gives.
fn assert_advice_works(scenario: &str, command: &str) {
    let failed = result(scenario, command, 1);
    assert_eq!(failed["verdict"], "failed");
    assert_eq!(failed["totals"]["errors"]["10167"], total(&failed, "lost"));
    let advice = warning(&failed, "ingest-queue-full").unwrap();
    let remedies: Vec<_> = advice.split('`').skip(1).step_by(2).collect();
    assert_eq!(remedies.len(), 2, "{advice}");
    for remedy in remedies {
        let fixed = result(scenario, &format!("{command} --set {remedy}"), 0);
        assert_eq!(total(&fixed, "lost"), 0, "{remedy}");
    }
}

#[test]
fn full_ingest_queue_has_advice_that_works() {
    assert_advice_works(OVERFLOW, "sim s.toml");
    let by_size = OVERFLOW.replace("ingest_messages = 500", "ingest_bytes = '100KiB'");
    assert_advice_works(&by_size, "sim s.toml");
}

/// A stream that syncs every write cannot drain a queue of four messages as fast as its server reads.
#[test]
fn full_ingest_queue_is_named_live() {
    let scenario = "[disk]\nsync = 'always'\n[server]\ningest_messages = 4\n[[publishers]]\nclient = 'async'\n\
                    in_flight = 200\nmessages = 200\npayload = 16\nack_timeout = '5m'\n";
    assert_advice_works(scenario, "live s.toml --local 1");
}

#[test]
fn full_ingest_queue_is_a_cause() {
    let scenario =
        format!("{OVERFLOW}[expect]\nverdict = 'failed'\ncauses = ['ingest-queue-full']\n");
    let out = run(&scenario, "sim s.toml").expect(0).out;
    assert!(out.contains("ingest-queue-full: more messages"), "{out}");
    let unmet = result(&scenario, "sim s.toml --in-flight 10", 1)["unmet"].to_string();
    assert!(unmet.contains("because of ingest-queue-full"), "{unmet}");
}

#[test]
fn full_window_stalls_in_both_lanes() {
    // Each of the two later windows waits for a round trip of 500 ms.
    let scenario = "[network]\nlatency = '250ms'\n[[publishers]]\nclient = 'async'\nin_flight = 10\nmessages = 30\n";
    for lane in ["event", "wire"] {
        let line = format!("sim s.toml --lane {lane}");
        let stalled = result(scenario, &line, 0);
        assert_eq!(stalled["totals"]["errors"], json!({ "499": 4 }), "{lane}");
        assert!(warning(&stalled, "publish-stalled").is_some());
        assert_eq!(total(&stalled, "acknowledged"), 30);
        for change in ["stall_wait=0s", "stall_wait=600ms", "in_flight=30"] {
            let patient = result(scenario, &format!("{line} --set {change}"), 0);
            assert_eq!(patient["totals"]["errors"], json!({}), "{lane} {change}");
        }
    }
}

#[test]
fn stall_wait_and_retries_work_live() {
    let scenario = "[[publishers]]\nclient = 'async'\nin_flight = 5\nmessages = 10\nsubject = 'elsewhere'\n\
                    outside_stream = true\nretry_attempts = 3\nretry_wait = '50ms'\nstall_wait = '10ms'\n\
                    ack_timeout = '5m'\n[expect]\nerrors = [503]\n";
    let result = result(scenario, "live s.toml --local 1", 0);
    assert_eq!(result["totals"]["dropped"], json!({ "no-responders": 30 }));
    assert_eq!(result["totals"]["errors"]["503"], 10);
    assert!(warning(&result, "publish-stalled").is_some());
}

/// Three publishers of a replicated stream, and a fault after a second.
fn replicated(fault: &str) -> String {
    format!(
        "[stream]\nreplicas = 3\n[[publishers]]\nclient = 'async'\ncount = 3\nin_flight = 1000\narrival = 'poisson'\n\
         rate_per_second = 500\nstop = '12s'\npayload = 0\n[[faults]]\nfrom = '1s'\n{fault}\n"
    )
}

#[test]
fn retries_outlast_an_election_without_violations() {
    let scenario = replicated("action = 'kill'");
    for lane in ["event", "wire"] {
        let line = format!("sim s.toml --json --lane {lane} --set retry_attempts=60");
        let result = run(&scenario, &line).document();
        assert_eq!(result["violations"], json!([]), "{lane}");
        assert_eq!(total(&result, "refused"), 0, "{lane}");
        assert!(total(&result, "out_of_order") > 0, "{lane}");
    }
}

/// The window holds healthy messages when the lost ones time out, and those are not in doubt.
#[test]
fn only_unanswered_messages_are_in_doubt() {
    let scenario = replicated("action = 'cut'\nuntil = '1001ms'");
    let result = result(&scenario, "sim s.toml --rtt 100ms", 1);
    let mut in_doubt = total(&result, "unacknowledged");
    // The cut hits one round trip's messages: those before the server are lost, and the others stored.
    assert!((120..=180).contains(&in_doubt), "{in_doubt}");
    in_doubt -= total(&result, "unacknowledged_stored");
    assert_eq!(in_doubt, total(&result, "lost"));
    assert_eq!(
        result["totals"]["dropped"]["cut"],
        total(&result, "unacknowledged")
    );
}

#[test]
fn leader_change_accounts_for_every_message() {
    for fault in ["action = 'kill'", "action = 'step-down'"] {
        let scenario = replicated(fault);
        let result = run(&scenario, "sim s.toml --json --rtt 20ms").document();
        let total = |name| total(&result, name);
        assert_eq!(result["violations"], json!([]), "{fault}");
        assert_eq!(
            total("published"),
            total("acknowledged") + total("refused") + total("unacknowledged")
        );
        assert_eq!(
            total("stored"),
            total("acknowledged") + total("unacknowledged_stored")
        );
        assert!(fault.contains("step-down") || total("unacknowledged") > 0);
    }
}
