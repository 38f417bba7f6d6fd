//! `tune` for async and sync publishers, and its comparison with fast ingest.

use serde_json::Value;

use crate::sandbox::Sandbox;

fn json(command: &str, code: i32) -> Value {
    let words: Vec<&str> = command.split_whitespace().chain(["--json"]).collect();
    Sandbox::new().run(&words).expect(code).document()
}

/// The summary and the JSON of a tuning.
fn tune(flags: &str, code: i32) -> (String, Value, Sandbox) {
    let sandbox = Sandbox::new();
    let command = format!("tune {flags} --out out");
    let words: Vec<&str> = command.split_whitespace().collect();
    let summary = sandbox.run(&words).expect(code).out;
    let text = std::fs::read(sandbox.path("out/tune.json")).unwrap();
    (summary, serde_json::from_slice(&text).unwrap(), sandbox)
}

fn number(value: &Value) -> f64 {
    value
        .as_f64()
        .unwrap_or_else(|| panic!("{value} is no number"))
}

#[test]
fn async_window_covers_twice_the_round_trip() {
    let load = "--client async --size 128 --duration 1s --set warm_up=250ms";
    let (summary, tuned, sandbox) = tune(&format!("{load} --rate 5k --rtt 10ms"), 0);
    // By Little's law, 5,000 messages per second and 20 ms need 100 in flight.
    let in_flight = number(&tuned["recommended"]["in_flight"]);
    assert!((100.0..125.0).contains(&in_flight), "{summary}");
    assert!(
        summary.starts_with(&format!("Use in_flight = {in_flight}")),
        "{summary}"
    );
    assert_eq!(tuned["recommended"]["flow"], Value::Null);
    let slower = format!("sim {load} --rate 5k --rtt 20ms --seeds 101..103");
    json(&format!("{slower} --in-flight {in_flight}"), 0);
    json(
        &format!("{slower} --in-flight {}", (0.7 * in_flight).round()),
        1,
    );

    let fast = &tuned["fast_ingest"]["recommended"];
    let setting = format!(
        "flow = {}, outstanding_acks = {}",
        fast["flow"], fast["outstanding_acks"]
    );
    assert!(
        summary.contains(&format!("With fast ingest, use {setting}.")),
        "{summary}"
    );
    for chart in ["latency", "throughput", "switch"] {
        assert!(
            sandbox.path(&format!("out/tune-{chart}.svg")).exists(),
            "{chart}"
        );
    }
}

#[test]
fn comparison_matches_separate_runs() {
    let load = "--publishers 2 --size 128 --replicas 3 --rate 4k --rtt 10ms --duration 1s --set warm_up=250ms";
    let (summary, tuned, _) = tune(&format!("--client async {load}"), 0);
    let switch = &tuned["fast_ingest"];
    let (flow, acks) = (
        &switch["recommended"]["flow"],
        &switch["recommended"]["outstanding_acks"],
    );
    let in_flight = &tuned["recommended"]["in_flight"];
    for (side, flags) in [
        ("before", format!("--client async --in-flight {in_flight}")),
        ("after", format!("--flow {flow} --outstanding-acks {acks}")),
    ] {
        let run = json(&format!("sim {load} {flags} --seed 50"), 0);
        let ratio = number(&switch[side]["p99_ns"]) / number(&run["response_time_ns"]["p99"]);
        assert!((0.85..1.15).contains(&ratio), "{side}: {summary}");
    }
    // A new leader tells a fast batch what it has stored, whereas the replies to async publishes are gone.
    let in_doubt = |side: &str| number(&switch[side]["in_doubt_per_leader_change"]);
    let share = in_doubt("before") / (2.0 * number(in_flight));
    assert!((0.2..=1.1).contains(&share), "{summary}");
    assert_eq!(in_doubt("after"), 0.0, "{summary}");
    // What an async publisher loses depends on the length of the election, which these runs do not include.
    assert_eq!(tuned["recommended"]["lost_per_leader_change"], Value::Null);
    assert!(
        summary.contains("That setting suits this load"),
        "{summary}"
    );
    let cpu = |side: &str| number(&switch[side]["server_cpu_ns_per_message"]);
    assert!(cpu("after") < cpu("before"), "{summary}");
}

#[test]
fn limits_cover_a_margin_that_is_met() {
    let load = "--client async --publishers 4 --rate 20k --rtt 2ms --replicas 3 --duration 500ms";
    let (summary, tuned, _) = tune(&format!("{load} --set warm_up=100ms"), 0);
    assert_eq!(tuned["margin_met"], true, "{summary}");
    assert!(number(&tuned["limits"]["load_factor"]) >= 1.5, "{summary}");
}

#[test]
fn bursts_are_compared_as_batches_of_their_own() {
    let load = "--publishers 2 --size 128 --rate 2k --rtt 20ms --set burst=1000";
    let (summary, tuned, _) = tune(&format!("--client async {load}"), 0);
    let switch = &tuned["fast_ingest"];
    assert_eq!(switch["commits_each_burst"], true, "{summary}");
    assert!(
        summary.contains("commit a batch after each burst"),
        "{summary}"
    );
    let widest =
        "--flow 500 --outstanding-acks 3 --set messages=1000 --duration 10s --set warm_up=2s";
    let run = json(&format!("sim {load} {widest}"), 0);
    let ratio = number(&switch["after"]["p99_ns"]) / number(&run["response_time_ns"]["p99"]);
    assert!((0.5..1.2).contains(&ratio), "{summary}");
}

#[test]
fn fast_ingest_can_lose_the_comparison() {
    // The server grants at most 3 x 20 messages per round trip, which is 3,000 per second.
    let flags =
        "--client async --size 128 --rate 5k --rtt 20ms --duration 2s --set server.flow_total=20";
    let (summary, tuned, _) = tune(flags, 0);
    assert_eq!(tuned["fast_ingest"]["recommended"], Value::Null);
    assert!(
        summary.contains("Fast ingest is no alternative here"),
        "{summary}"
    );
}

#[test]
fn sync_publishers_stay_if_they_keep_up() {
    let load = "--client sync --rtt 5ms --duration 2s";
    let (summary, tuned, _) = tune(&format!("{load} --rate 50"), 0);
    assert!(summary.starts_with("Keep client = \"sync\""), "{summary}");
    assert_eq!(tuned["recommended"]["sync"], true);
    let (summary, tuned, _) = tune(&format!("{load} --rate 1k"), 0);
    assert!(summary.starts_with("Publish asynchronously"), "{summary}");
    assert_eq!(tuned["current"]["status"], "overloaded");
}

#[test]
fn uploads_get_a_window_that_fits_the_queue() {
    let (summary, tuned, _) = tune("example:object-store-uploads", 0);
    assert_eq!(tuned["current"]["status"], "failed");
    assert!(
        summary.contains("Keep in_flight at or below 63"),
        "{summary}"
    );
    for in_flight in [number(&tuned["recommended"]["in_flight"]), 63.0] {
        let passing = "--set expect.verdict=pass --set expect.causes=[] --set expect.lost=0";
        json(
            &format!("sim example:object-store-uploads --in-flight {in_flight} {passing}"),
            0,
        );
    }
}

#[test]
fn clients_without_a_window_are_refused() {
    let done = Sandbox::new()
        .run(&["tune", "--client", "publish"])
        .expect(2);
    assert!(done.err.contains("no window to tune"), "{}", done.err);
}
