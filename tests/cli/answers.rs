//! The answers of `capacity` and `tune` hold when they are checked. `benches/answers.rs` checks many more.

#[path = "../common/answers.rs"]
mod random;

use std::path::Path;

use serde_json::Value;
use tidegate::types::scenario::ProfileName;
use tidegate_live::{LocalServers, Options, SearchPaths, find_server};

use crate::sandbox::{CommandOutput, Sandbox};

fn run(command: &str) -> CommandOutput {
    Sandbox::new().run(&command.split_whitespace().collect::<Vec<_>>())
}

fn json(command: &str, code: i32) -> Value {
    run(&format!("{command} --json")).expect(code).document()
}

/// The summary and the JSON of a study.
fn report(command: &str, code: i32) -> (String, Value, Sandbox) {
    let sandbox = Sandbox::new();
    let words: Vec<&str> = command.split_whitespace().chain(["--out", "out"]).collect();
    let summary = sandbox.run(&words).expect(code).out;
    let file = sandbox.path("out").join(words[0]).with_extension("json");
    let document = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    (summary, document, sandbox)
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap()
}

#[test]
fn random_workloads_hold() {
    let binary = Path::new(env!("CARGO_BIN_EXE_tidegate"));
    for workload in [3, 5].map(random::Workload::draw) {
        let command = workload.capacity_command();
        let capacity = workload
            .check_capacity(binary, &random::study(binary, &command).unwrap())
            .unwrap();
        assert!(capacity.passes >= 19, "{command}: {} pass", capacity.passes);
        let tight = [capacity.is_tight, capacity.is_tight_if_sustained];
        assert!(capacity.long_run_holds && tight[1], "{command}: {tight:?}");
        assert!(
            ["window", "disk"].contains(&capacity.limited_by.as_str()),
            "{command}"
        );

        let command = workload.tune_command(capacity.rate);
        let tune = workload
            .check_tune(
                binary,
                capacity.rate,
                &random::study(binary, &command).unwrap(),
            )
            .unwrap();
        assert!(
            tune.passes == tune.runs && tune.long_runs_hold,
            "{command}: {}",
            tune.setting
        );
    }
}

#[test]
fn capacity_holds_on_fresh_seeds() {
    let workload = "--publishers 4 --rtt 20ms --flow 20 --slo p99<60ms";
    let found = json(&format!("capacity {workload}"), 0);
    let rate = number(&found["max_rate_per_second"]);
    let [low, high] = [0, 1].map(|end| number(&found["max_rate_interval"][end]));
    assert!(
        6_500.0 < low && low < rate && rate < high,
        "{low} {rate} {high}"
    );
    let load = format!("--rate {rate} --set arrival=poisson --duration 16s --set warm_up=4s");
    json(&format!("sim {workload} {load} --seeds 101..110"), 0);
}

#[test]
fn capacity_stays_below_saturation() {
    // A short run meets this SLO with a backlog that keeps growing.
    let workload =
        "--publishers 20 --size 4KiB --rtt 2ms --set disk.bytes_per_second=10MB --slo p99<1s";
    let found = json(&format!("capacity {workload} --rate 1k"), 0);
    let rate = number(&found["max_rate_per_second"]);
    assert!(
        rate < number(&found["saturation_per_second"]) && rate < 10e6 / 4_096.0,
        "{rate}"
    );
    json(
        &format!("sim {workload} --rate {rate} --duration 60s --set warm_up=5s"),
        0,
    );
}

#[test]
fn stopped_runs_would_have_failed() {
    let workload = "--publishers 4 --flow 100 --rtt 20ms --slo p99<80ms --set arrival=poisson";
    let found = json(&format!("capacity {workload} --rate 1k --duration 8s"), 0);
    let runs = ["probes", "checks"].map(|runs| found[runs].as_array().unwrap());
    let stopped: Vec<&Value> = runs
        .into_iter()
        .flatten()
        .filter(|run| {
            run["problem"]
                .as_str()
                .is_some_and(|why| why.contains("run stopped"))
        })
        .filter(|run| run["long"].is_null())
        .collect();
    assert!(!stopped.is_empty(), "{found}");
    for run in stopped {
        assert_eq!(run["status"], "misses-slo");
        let seed = run["seed"].as_u64().unwrap_or(1);
        let load = format!("--rate {} --duration 8s", run["rate_per_second"]);
        let warm_up = format!("--set warm_up={}ns", found["warm_up_ns"]);
        let whole = json(&format!("sim {workload} {load} {warm_up} --seed {seed}"), 1);
        assert_eq!(whole["slo"][0]["met"], false);
    }
}

#[test]
fn peaks_of_wide_windows_reach_the_disk_limit() {
    // A full window takes a third of the run, so the wait for the last acks would lower the throughput as much.
    let workload = "--publishers 70 --size 12KiB --rtt 2ms --set disk.bytes_per_second=30MB";
    let tuned = json(&format!("tune {workload} --rate 600 --duration 2s"), 0);
    let candidates = tuned["candidates"].as_array().unwrap();
    assert!(candidates.len() > 10);
    for one in candidates {
        let share = number(&one["peak_per_second"]) / (30e6 / 12_288.0);
        assert!((0.8..1.15).contains(&share), "{share}: {one}");
    }
}

#[test]
fn capacity_judges_the_need() {
    let workload = "capacity --flow 20 --rtt 20ms --duration 2s --slo p99<100ms";
    for (rate, first_line, is_met) in [
        ("1k", "Enough: 1k msg/s needed, 1.9", true),
        ("5k", "Not enough: 5k msg/s needed, 1.9", false),
        ("50", "Not met: 50 msg/s needed, but only", false),
    ] {
        let (summary, found, sandbox) = report(
            &format!("{workload} --rate {rate} --strict"),
            (!is_met).into(),
        );
        assert!(summary.starts_with(first_line), "{summary}");
        assert_eq!(found["need_met"], is_met);
        let chart = std::fs::read_to_string(sandbox.path("out/capacity-latency.svg")).unwrap();
        assert!(chart.contains(&format!("{rate} needed")));
    }
    assert_eq!(json(&format!("{workload} --rate 5k"), 0)["need_met"], false);
    assert_eq!(json(workload, 0)["need_met"], Value::Null);
}

#[test]
fn capacity_names_server_errors() {
    let binary = find_server(None, &SearchPaths::of_process(), &mut |_| {}).unwrap();
    let options = Options {
        extra_config: "jetstream { max_file_store: 2MB }".to_owned(),
        ..Options::new(binary.path)
    };
    let servers = LocalServers::start(1, &options).unwrap();
    let url = &servers.urls()[0];
    let done = run(&format!(
        "capacity --servers {url} --repeats 1 --duration 200ms --set live.allow_destructive=true"
    ));
    assert!(
        done.out.contains("error 10023 (insufficient resources)"),
        "{}{}",
        done.out,
        done.err
    );
}

#[test]
fn capacity_names_simulated_errors() {
    let full = "--set stream.max_messages=500 --set stream.discard=new";
    // With headers, only the runs can show whether the load fits.
    let headers = "--set headers=[{from=1,to=1,name='Origin',value='test'}]";
    let done = run(&format!(
        "capacity --flow 5 --rtt 2ms --duration 1s {full} {headers} --strict"
    ))
    .expect(1);
    assert!(done.out.contains("error 10077"), "{}", done.out);
}

#[test]
fn degraded_cluster_carries_every_stream() {
    let hardware = "--set cpu.cores=8 --set cpu.shared=false --set disk.bytes_per_second=25MB";
    let found = json(
        &format!(
            "capacity --publishers 12 --size 16KiB --flow 5 --replicas 3 --streams 3 {hardware}"
        ),
        0,
    );
    let degraded = &found["one_server_down"];
    let share = number(&degraded["max_rate_per_second"]) / number(&found["max_rate_per_second"]);
    assert!((0.85..=1.0).contains(&share), "{share}");
    let runs = ["probes", "checks"].map(|runs| degraded[runs].as_array().unwrap().clone());
    for run in runs.iter().flatten().filter(|run| run["status"] == "ok") {
        assert!(
            number(&run["throughput_per_second"]) > 0.9 * number(&run["rate_per_second"]),
            "{run}"
        );
    }
}

#[test]
fn quit_publishers_stay_offered() {
    let scenario = r#"
        format = 2
        stream = { replicas = 3, count = 3 }
        faults = [{ action = "kill", role = "follower", from = "0s" }]
        publishers = [{ count = 6, arrival = "constant", rate_per_second = 100, stop = "20s" }]
    "#;
    let sandbox = Sandbox::with(&[("s.toml", scenario)]);
    let result = sandbox
        .run(&["sim", "s.toml", "--json"])
        .expect(1)
        .document();
    assert_eq!(result["totals"]["offered"], 12_000);
    // Two of the six publishers quit after their first message.
    assert_eq!(result["totals"]["published"], 8_002);
}

#[test]
fn tuned_setting_keeps_its_margin() {
    let load = "--publishers 4 --set warm_up=500ms";
    let (summary, tuned, _) = report(
        &format!("tune {load} --rate 2k --rtt 20ms --duration 2s"),
        0,
    );
    let (best, limits) = (&tuned["recommended"], &tuned["limits"]);
    assert_eq!(
        (&tuned["margin_met"], &best["has_headroom"]),
        (&true.into(), &true.into())
    );
    assert!(
        number(&limits["rate_per_second"]) >= 3_000.0 && number(&limits["round_trip_ns"]) >= 40e6,
        "{limits}"
    );
    let setting = format!(
        "--flow {} --outstanding-acks {}",
        best["flow"], best["outstanding_acks"]
    );
    for (rate, round_trip) in [
        (number(&limits["rate_per_second"]), 20e6),
        (2e3, number(&limits["round_trip_ns"])),
    ] {
        json(
            &format!(
                "sim {load} {setting} --rate {rate} --rtt {round_trip}ns --duration 20s --seed 77"
            ),
            0,
        );
    }
    let first_lines = summary.lines().take(7).collect::<String>();
    for part in [
        "It holds up to",
        "or a round trip of",
        "Trade-off: the peak throughput falls from",
        "acks per message",
    ] {
        assert!(first_lines.contains(part), "{summary}");
    }
    assert!(number(&tuned["current"]["peak_change"]) < -0.5);
    assert!(!summary.contains("throughput unchanged"), "{summary}");
}

#[test]
fn narrow_margin_is_a_warning() {
    // The server grants at most 3 x 20 messages per round trip, which is 3,000 per second.
    let command = "tune --rate 2k --rtt 20ms --duration 2s --set server.flow_total=20";
    let (summary, tuned, _) = report(command, 0);
    assert!(
        summary.contains("narrow-margin") && tuned["margin_met"] == false,
        "{summary}"
    );
    assert!(
        number(&tuned["limits"]["rate_per_second"]) > 2_500.0,
        "{summary}"
    );
    let strict = json(&format!("{command} --strict --margin 60%"), 1);
    assert!(
        strict["replay"]
            .as_str()
            .unwrap()
            .contains("--margin 60%,120%")
    );
    let relaxed = json(&format!("{command} --strict --margin 0"), 0);
    assert!(number(&relaxed["recommended"]["flow"]) < number(&tuned["recommended"]["flow"]));
}

#[test]
fn loss_follows_the_window() {
    let tuned = json(
        "tune --publishers 2 --replicas 3 --rate 1k --rtt 10ms --duration 1s",
        0,
    );
    for one in [&tuned["recommended"], &tuned["current"]] {
        let in_flight = 2.0 * number(&one["flow"]) * number(&one["outstanding_acks"]);
        let share = number(&one["lost_per_leader_change"]) / in_flight;
        assert!((0.3..=1.1).contains(&share), "{one}");
    }
}

#[test]
fn tune_names_the_client_bug() {
    let command =
        "tune --publishers 4 --replicas 3 --rtt 2ms --messages 1200 --set server.flow_total=40";
    let (summary, tuned, _) = report(&format!("{command} --set profile=javascript"), 0);
    assert_eq!(
        tuned["client_bugs"][0]["cause"],
        "failure-for-committed-batch"
    );
    assert!(
        summary.contains("The client bug failure-for-committed-batch rules out"),
        "{summary}"
    );
    let current = "the current setting (flow = 10, outstanding_acks = 2)";
    assert!(summary.contains(current), "{summary}");
}

#[test]
fn one_ack_comes_with_an_alternative() {
    let (summary, tuned, _) = report(
        "tune --publishers 8 --size 128KiB --replicas 3 --messages 800 --set server.flow_total=64",
        0,
    );
    assert_eq!(tuned["recommended"]["outstanding_acks"], 1);
    assert_eq!(tuned["with_two_acks"]["outstanding_acks"], 2);
    let caveat = summary
        .lines()
        .find(|line| line.starts_with("One outstanding ack stalls"))
        .unwrap();
    assert!(caveat.contains("outstanding_acks = 2"), "{caveat}");
    for profile in ProfileName::ALL.iter().map(|profile| profile.word()) {
        let done = run(&format!(
            "sim --messages 50 --flow 3 --outstanding-acks 1 --set profile={profile} --json"
        ));
        let stalls = done.document()["verdict"] == "stall";
        let mut words = caveat.split([' ', '(', ')']);
        assert_eq!(words.any(|word| word == profile), stalls, "{profile}");
    }
}

#[test]
fn outage_does_not_choose_the_flow() {
    let (summary, tuned, _) = report(
        r#"tune --publishers 2 --replicas 3 --size 128 --rate 200 --duration 20s --repeats 2 --set arrival=poisson
           --set ping_interval=250ms --set server.flow_total=100 --set faults=[{action="kill",from="1s"}]"#,
        0,
    );
    let (best, current) = (&tuned["recommended"], &tuned["current"]);
    assert!(
        tuned["outage_sets_p99"] == true && summary.contains("an outage sets the p99"),
        "{summary}"
    );
    for metric in ["p99_without_faults_ns", "lost_per_leader_change"] {
        assert!(
            number(&best[metric]) < 0.2 * number(&current[metric]),
            "{summary}"
        );
    }
}

#[test]
fn tune_advises_at_most_three_acks() {
    let tuned = json(
        "tune --rtt 20ms --messages 2000 --outstanding-acks 16 --set server.flow_total=8",
        0,
    );
    assert_eq!(tuned["recommended"]["outstanding_acks"], 3);
    assert!(number(&tuned["current"]["throughput_change"]) < -0.5);
}

#[test]
fn sweep_charts_the_gap_rate() {
    let (summary, swept, sandbox) = report(
        r#"sweep --replicas 3 --rate 500 --duration 8s --repeats 1 --set gap=ok --set ping_interval=250ms
           --set faults=[{action="step-down",from="1s"}] --vary faults.0.every=1s,4s"#,
        0,
    );
    let [often, rarely] = [0, 1].map(|point| number(&swept["points"][point]["gap_rate"]["mean"]));
    assert!(rarely > 0.0 && often > 2.0 * rarely, "{summary}");
    assert!(
        summary.contains("gap rate") && summary.contains("ack p99"),
        "{summary}"
    );
    for chart in ["throughput", "latency", "ack-latency", "gap-rate"] {
        assert!(
            sandbox.path(&format!("out/sweep-{chart}.svg")).exists(),
            "{chart}"
        );
    }
}

#[test]
fn capacity_names_the_node_resource() {
    let workload =
        "capacity --nodes 3 --replicas 3 --streams 3 --publishers 12 --size 16KiB --flow 10";
    // Each node receives and stores every message. The Raft log is compacted before the page cache writes it back.
    for (hardware, resource, bound) in [
        ("--disk 20MB/s", "disk-throughput", 20e6 / 16_384.0),
        ("--nic 100Mbit/s", "interface", 100e6 / 8.0 / 16_384.0),
    ] {
        let (summary, found, _) = report(&format!("{workload} {hardware}"), 0);
        assert!(
            found["limit"]["resource"]
                .as_str()
                .unwrap()
                .starts_with(resource),
            "{summary}"
        );
        let rate = number(&found["max_rate_per_second"]);
        assert!(
            rate < bound && number(&found["disk_rate_per_second"]) > 0.95 * rate,
            "{summary}"
        );
        assert!(number(&found["one_server_down"]["max_rate_per_second"]) <= rate);
        let nodes = found["nodes"].as_array().unwrap();
        assert_eq!(nodes.len(), 3);
        if resource == "disk-throughput" {
            let written = |node: &Value| number(&node["disk_throughput"]["used"]);
            let most = nodes.iter().map(written).fold(0.0, f64::max);
            let named = nodes
                .iter()
                .find(|node| node["name"] == found["limit"]["node"]);
            assert!(written(named.unwrap()) >= most, "{summary}");
            assert!(
                number(&found["disk_rate_per_second"]) < 1.1 * rate * 20e6 / most,
                "{summary}"
            );
        }
        assert!(
            summary
                .lines()
                .take(4)
                .any(|line| line.contains("3 nodes, each 8 cores")),
            "{summary}"
        );
    }
}

#[test]
fn degraded_cluster_loses_the_worst_node() {
    // Commits need two of three nodes, so the slow one matters only when another is down.
    let slow = r#"--set cluster.node=[{index=2,nic="50Mbit/s"}] --nic 200Mbit/s"#;
    let found = json(
        &format!("capacity --nodes 3 --replicas 3 --publishers 3 --size 16KiB --flow 5 {slow}"),
        0,
    );
    let degraded = &found["one_server_down"];
    assert_ne!(degraded["server"], 2);
    assert!(number(&degraded["max_rate_per_second"]) < 50e6 / 8.0 / 16_384.0);
}

#[test]
fn minimum_rate_holds_on_fresh_seeds() {
    let workload = "--publishers 4 --flow 20 --rtt 5ms --duration 5s --slo p99<50ms";
    let (summary, found, _) = report(&format!("capacity {workload}"), 0);
    assert!(summary.contains("a lower flow helps"), "{summary}");
    let rate = number(&found["min_rate_per_second"]);
    let load = format!("--rate {rate} --set arrival=poisson --seeds 101..106");
    json(&format!("sim {workload} {load}"), 0);
}

#[test]
fn capacity_names_the_limit_without_a_rate() {
    let found = json(
        "capacity --flow 5 --rtt 20ms --duration 2s --slo p99<10ms",
        1,
    );
    assert_eq!(found["max_rate_per_second"], Value::Null);
    assert_eq!(found["limited_by"], "window");
}

#[test]
fn sync_latency_is_not_a_saturated_disk() {
    let workload = "--nodes 1 --disk 1GB/s,100000iops,1ms --set disk.sync=always --flow 5";
    let found = json(&format!("capacity {workload} --duration 1s"), 0);
    assert_eq!(found["limited_by"], "disk");
    let claims = [&found["limit"], &found["disk_rate_per_second"]];
    assert_eq!(claims, [&Value::Null; 2]);
}
