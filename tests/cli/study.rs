//! `sweep`, `tune` and `capacity`. `benches/study.rs` checks their accuracy on larger cases.

use serde_json::{Value, json};
use tidegate_live::{LocalServers, Options, SearchPaths, find_server};

use crate::sandbox::{CommandOutput, Sandbox, signal, until, wait};

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

fn run(command: &str) -> CommandOutput {
    Sandbox::new().run(&words(command))
}

fn study(command: &str, code: i32) -> Value {
    run(&format!("{command} --json")).expect(code).document()
}

#[track_caller]
fn assert_near(value: &Value, expected: f64, tolerance: f64) {
    let error = value.as_f64().unwrap() / expected - 1.0;
    assert!(error.abs() <= tolerance, "{value} is not {expected}");
}

#[test]
fn capacity_matches_the_closed_form() {
    let found = study(
        "capacity --rate 100 --flow 20 --rtt 20ms --size 64 --duration 10s --slo max<120ms",
        0,
    );
    // A window of 40 messages per round trip.
    assert_near(&found["max_rate_interval"][1], 40.0 / 0.020, 0.03);
    // The capacity keeps a guard band of up to 3 % below that.
    assert_near(&found["max_rate_per_second"], 0.97 * 40.0 / 0.020, 0.03);
    // The first message of a flow waits for 19 more, and then for a round trip.
    assert_near(&found["min_rate_per_second"], 19.0 / 0.100, 0.03);
    assert_eq!(found["limited_by"], "window");
    assert!(found["probes"].as_array().unwrap().len() < 16);
    assert_near(
        &found["headroom"][0]["throughput_per_second"],
        found["max_rate_per_second"].as_f64().unwrap() / 2.0,
        0.01,
    );
    assert_eq!(found["one_server_down"], Value::Null);
}

#[test]
fn capacity_names_the_limiting_resource() {
    for (resource, setting) in [
        ("server", "server.message_cost=1ms"),
        ("disk", "disk.write_latency=1ms"),
        ("network", "network.bandwidth=9Mbit/s"),
        ("generator", "publishers.0.publish_cost=1ms"),
    ] {
        let found = study(
            &format!("capacity --flow 5 --set cpu.variation=0 --set cpu.pause=0s --set {setting}"),
            0,
        );
        assert_eq!(found["limited_by"], resource);
        assert_near(&found["max_rate_per_second"], 1_000.0, 0.1);
    }
}

#[test]
fn capacity_covers_a_lost_server_and_a_growing_fleet() {
    // Four messages per round trip of 20.5 ms, less the guard band.
    let per_publisher = 0.97 * 195.0;
    let found = study(
        "capacity --replicas 3 --rate 10 --flow 2 --rtt 20ms --duration 2s --vary publishers=1..4",
        0,
    );
    assert_near(
        &found["one_server_down"]["max_rate_per_second"],
        per_publisher,
        0.05,
    );
    assert_eq!(found["points"][3]["values"], json!({ "publishers": 4 }));
    assert_near(
        &found["points"][3]["max_rate_per_second"],
        4.0 * per_publisher,
        0.05,
    );
    assert_near(&found["usl"]["lambda"], per_publisher, 0.05);
}

#[test]
fn a_client_that_stalls_has_no_capacity() {
    assert_eq!(
        study("capacity example:window-of-one", 1)["closest"]["status"],
        "stall"
    );
}

#[test]
fn an_impossible_slo_exits_with_the_closest_point() {
    for (command, answer) in [("capacity", "max_rate_per_second"), ("tune", "recommended")] {
        let found = study(
            &format!("{command} --rate 200 --flow 5 --rtt 20ms --duration 1s --slo p99<10ms"),
            1,
        );
        assert_eq!(found[answer], Value::Null);
        assert_eq!(found["closest"]["status"], "misses-slo");
    }
}

#[test]
fn tune_finds_the_smallest_window_with_headroom() {
    // 1.2 x 2,000 msg/s x 20 ms needs 48 messages in flight, and the server's own time a few more.
    let found = study(
        "tune --margin 20%,0 --rate 2000 --rtt 20.6ms --size 64 --duration 4s --set warm_up=1s",
        0,
    );
    assert_eq!(found["recommended"]["outstanding_acks"], 3);
    assert_near(&found["recommended"]["flow"], 17.0, 0.06);
    assert!(found["default"]["p99_change"].as_f64().unwrap() < -0.5);
}

#[test]
fn tune_explains_the_granted_flow() {
    let found = study(
        "tune --publishers 40 --rtt 50ms --messages 12000 --repeats 1",
        0,
    );
    assert!(
        found["reason"].as_str().unwrap().contains("500/40 = 12"),
        "{}",
        found["reason"]
    );
    assert_eq!(found["recommended"]["outstanding_acks"], 3);
}

#[test]
fn tune_never_recommends_a_stall() {
    let found = study(
        "tune --messages 600 --outstanding-acks 1 --set publishers.0.profile=jetstream-extra",
        0,
    );
    assert_eq!(found["current"]["status"], "stall");
    assert_eq!(found["recommended"]["status"], "ok");
    assert_ne!(found["recommended"]["outstanding_acks"], 1);
}

#[test]
fn tune_chooses_timers_that_outlast_an_election() {
    let found = study(
        r#"tune --replicas 3 --rate 50 --duration 25s --repeats 3 --set server.flow_total=8 --set publishers.0.gap=ok --set publishers.0.ack_timeout=3s --set faults=[{action="kill",from="1s"}]"#,
        0,
    );
    assert_ne!(found["current"]["status"], "ok");
    assert!(["20s", "30s"].contains(&found["recommended"]["ack_timeout"].as_str().unwrap()));
    assert_eq!(found["recommended"]["ping_interval"], "250ms");
}

#[test]
fn a_sweep_point_is_the_run_that_sim_gives() {
    let sweep =
        "sweep --messages 500 --vary flow=10,50 --vary network.latency=1ms..2ms:1ms --repeats 1";
    let found = study(sweep, 0);
    assert_eq!(found, study(&format!("{sweep} --jobs 1"), 0));
    let (point, alone) = (
        &found["points"][2],
        study("sim --messages 500 --flow 50 --rtt 2ms", 0),
    );
    assert_eq!(
        point["values"],
        json!({ "flow": 50, "network.latency": "1ms" })
    );
    assert_eq!(
        point["throughput_per_second"]["mean"],
        alone["throughput"]["messages_per_second"]
    );
}

#[test]
fn rates_stay_totals_when_the_publishers_vary() {
    for rate in ["--rate 1k", "--vary rate=1k"] {
        let found = study(
            &format!(
                "sweep --calibration none --duration 1s {rate} --vary publishers=1,4 --vary rtt=2ms --flow 1 --outstanding-acks 3"
            ),
            0,
        );
        assert_near(
            &found["points"][1]["throughput_per_second"]["mean"],
            1_000.0,
            0.01,
        );
        assert_near(&found["points"][1]["p50_ns"]["mean"], 2e6, 0.05);
    }
}

#[test]
fn reports_keep_user_text_as_text_and_earlier_results() {
    let sandbox = Sandbox::with(&[("out/sweep.json", "earlier"), ("out/sweep.toml", "mine")]);
    sandbox
        .run(&words(
            "sweep --messages 10 --vary about=<script>,=1+1 --out out",
        ))
        .expect(0);
    let read = |name: &str| std::fs::read_to_string(sandbox.path("out").join(name)).unwrap();
    assert!(
        read("sweep.html").contains("&lt;script&gt;") && !read("sweep.html").contains("<script")
    );
    assert!(read("sweep.csv").lines().count() == 3 && !read("sweep.csv").contains("\n=1"));
    assert_eq!(
        [read("sweep.1/sweep.json"), read("sweep.toml")],
        ["earlier", "mine"]
    );
}

#[test]
fn an_interrupted_sweep_keeps_its_points_and_resumes() {
    let sandbox = Sandbox::with(&[("out/keep", "")]);
    // The second point would run for hours.
    let command = words(
        "sweep --duration 20h --vary publishers.0.stop=1ms,20h --repeats 1 --jobs 1 --out out --json",
    );
    let child = sandbox.command(&command).spawn().unwrap();
    let mut journal = None;
    until("the journal is written", || {
        let mut paths = sandbox
            .path("out")
            .read_dir()
            .unwrap()
            .map(|entry| entry.unwrap().path());
        journal = paths.find(|path| path.extension() == Some("jsonl".as_ref()));
        journal
            .as_ref()
            .is_some_and(|path| std::fs::read_to_string(path).unwrap().ends_with('\n'))
    });
    signal(&child, "INT");
    let (partial, journal) = (wait(child).expect(130).document(), journal.unwrap());
    assert_eq!(
        (&partial["partial"], &partial["runs"]),
        (&json!(true), &json!(1))
    );
    // With a second line in the journal, nothing is left to run.
    std::fs::write(&journal, std::fs::read(&journal).unwrap().repeat(2)).unwrap();
    let resumed = sandbox.run(&command).expect(0).document();
    assert_eq!(
        (&resumed["partial"], &resumed["points"][0]),
        (&json!(false), &partial["points"][0])
    );
    assert!(!journal.exists());
}

#[test]
fn a_live_sweep_states_its_cost_and_verifies_each_run() {
    let done = run("sweep --messages 1024 --vary flow=10,100 --repeats 2 --set publishers.0.ack_timeout=1m --local 1 --json").expect(0);
    assert!(done.err.contains("about 4 runs"), "{}", done.err);
    let point = &done.document()["points"][1];
    assert_eq!(
        (&point["runs"], &point["lost"]["mean"]),
        (&json!(2), &json!(0.0))
    );
}

#[test]
fn tune_keeps_per_group_settings_that_nothing_beats() {
    let group = |name, rate, flow| {
        format!(
            "[[publishers]]\nname = '{name}'\narrival = 'constant'\nrate_per_second = {rate}\nflow = {flow}\nstop = '1s'\n"
        )
    };
    let sandbox = Sandbox::with(&[(
        "two.toml",
        &(group("slow", 50, 1) + &group("bulk", 2_000, 20)),
    )]);
    let found = sandbox
        .run(&words("tune two.toml --rtt 10ms --margin 20% --json"))
        .expect(0)
        .document();
    assert_eq!(found["recommended"]["per_group"], true);
}

#[test]
fn a_study_refuses_to_fill_an_existing_stream() {
    let binary = find_server(None, &SearchPaths::of_process(), &mut |_| {}).unwrap();
    let servers = LocalServers::start(1, &Options::new(binary.path)).unwrap();
    let target = format!("--messages 10 --servers {}", servers.urls()[0]);
    study(&format!("live {target} --keep"), 0);
    let refused = run(&format!("capacity {target}")).expect(2);
    assert!(
        refused.err.contains("live.allow_destructive"),
        "{}",
        refused.err
    );
}

#[test]
fn bad_input_is_refused_before_anything_runs() {
    for (command, named) in [
        ("sweep --vary publishers.0.flwo=1,2", "flow"),
        ("sweep --vary flow=5,0,7", "--vary flow=0"),
        ("sweep --vary flow=9..1", "9..1"),
        ("sweep --vary flow=1 --vary flow=2", "twice"),
        (
            "sweep --vary flow=1..1000 --vary publishers=1..1000",
            "limit",
        ),
        (
            "sweep --vary network.latency=1ms --local 1",
            "network.latency",
        ),
        ("capacity --slo p99<50", "50ms"),
        ("capacity --vary publishers=1..100", "limit"),
        ("capacity --set publishers.0.client=publish", "acks"),
        ("tune --client atomic", "no window to tune"),
        ("sweep --vary expect.lost=0,1", "only slo and errors"),
    ] {
        let sandbox = Sandbox::new();
        let done = sandbox.run(&words(command)).expect(2);
        assert!(
            done.err.contains(named) && done.out.is_empty(),
            "{command}: {}",
            done.err
        );
    }
}

#[test]
fn a_window_limit_comes_with_the_flow_that_the_server_grants() {
    for (command, code, advice) in [
        (
            "tune --rate 1k",
            1,
            "12 messages in flight per stream: at most 120 msg/s",
        ),
        ("capacity --flow 2", 0, "would grant a flow of up to 4"),
        ("capacity", 0, "caps the flow at 4; use 3 outstanding acks"),
    ] {
        let out = run(&format!(
            "{command} --rtt 100ms --duration 3s --calibration none --set server.flow_total=4"
        ))
        .expect(code)
        .out;
        assert!(out.contains(advice), "{out}");
    }
}

#[test]
fn replay_reproduces_the_exit_code() {
    let scenario = "[[publishers]]\nmessages = 10\n[[faults]]\naction = 'drop'\nframe = 'flow-ack'\nnth = 99\n";
    let sandbox = Sandbox::with(&[("s.toml", scenario)]);
    let first = words("sweep s.toml --vary flow=10 --repeats 1 --strict --json");
    let report = sandbox.run(&first).expect(1).document();
    let replay = words(report["replay"].as_str().unwrap());
    sandbox.run(&replay[1..]).expect(1);
}

#[test]
fn keeps_journals_of_other_versions() {
    for (name, version) in [
        ("out/resume-0123456789abcdef.jsonl", "0.1.1 or earlier"),
        ("out/resume-0123456789abcdef-9.0.0.jsonl", "9.0.0"),
    ] {
        let sandbox = Sandbox::with(&[(name, "{}\n")]);
        let command = words("sweep --messages 10 --vary flow=5 --out out --json");
        let done = sandbox.run(&command).expect(0);
        let note = format!("The sweep restarts, because only tidegate {version} can resume");
        assert!(done.err.contains(&note), "{}", done.err);
        assert!(done.document()["notes"].to_string().contains(&note));
        assert!(sandbox.path(name).exists());
    }
}
