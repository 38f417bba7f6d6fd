//! A plan that passes must be safe to deploy as it is written.

use serde_json::{Value, json};

use super::plans::Planned;
use super::{assert_mentions, plan, planned, run};
use crate::sandbox::Sandbox;

const QUICK: &str = "--repeats 1 --quick";
const R3: &str =
    "--replicas 3 --zones 3 --nodes 3 --cores 4 --disk nvme --slo p99<100ms --repeats 1 --quick";
/// Four publishers that each send a batch of 100 messages every second.
const BURSTS: &str = "--rate 400 --publishers 4 --size 256 --streams 1 --set arrival=constant --set spread=true \
    --set burst=100 --set messages=100 --set batches=1000";

fn file(planned: &Planned, name: &str) -> String {
    std::fs::read_to_string(planned.folder.path().join(name)).unwrap()
}

fn stream(planned: &Planned) -> Value {
    serde_json::from_str(&file(planned, "plan-stream.json")).unwrap()
}

#[test]
fn slow_publishers_lose_nothing() {
    let planned = planned(&format!("--rate 10 --publishers 50 --duration 10s {R3}"));
    assert!(planned.run_at(0.2, 120.0, &[]).holds);
    assert_mentions(&planned.result["steps"], "idle_ping=3s");
    assert_eq!(planned.result["min_rate_per_second"], 0.0);
    // The pings are what keeps the batches open.
    assert!(!planned.run_at(0.2, 120.0, &["idle_ping=1h"]).holds);
    assert!(planned.recovers(0.2));
}

#[test]
fn clients_without_pings_get_a_longer_timeout() {
    let load = format!("--rate 4 --publishers 20 --duration 20s --set profile=go {QUICK}");
    let planned = planned(&load);
    assert!(planned.run_at(0.2, 300.0, &[]).holds);
    assert!(file(&planned, "plan-server-0.conf").contains("timeout: \"143s\""));

    let refused = plan(&format!("{load} --set server.batch_idle_timeout=10s"), 1);
    assert_mentions(&refused["closest"]["reason"], "idle timeout");
}

#[test]
fn rare_messages_are_measured() {
    let planned = planned(&format!(
        "--rate 0.05 --publishers 5 --slo p99<50ms {QUICK}"
    ));
    assert!(planned.run_at(0.01, 3_000.0, &[]).holds);
}

#[test]
fn open_batches_stay_below_the_limit() {
    let load = format!("--rate 1500 --publishers 1500 --size 100 --duration 1s {QUICK}");
    // 70 % of a stream's 1,000 batches.
    assert_eq!(planned(&load).figure("streams"), 3.0);

    let one_stream = planned(&format!("{load} --streams 1"));
    assert!(file(&one_stream, "plan-server-0.conf").contains("max_inflight_per_stream: 2200"));
    assert!(one_stream.run_at(1.0, 8.0, &[]).holds);

    let fixed = format!("{load} --streams 1 --set server.batches_per_stream=2000");
    assert_mentions(&plan(&fixed, 1)["closest"]["reason"], "open batches");
}

#[test]
fn atomic_batches_have_a_lower_limit() {
    let atomic = "--set client=atomic --set stream.allow_atomic=true --set messages=5";
    let load =
        format!("--rate 800 --publishers 80 --storage memory --duration 1s {atomic} {QUICK}");
    assert_eq!(planned(&load).figure("streams"), 3.0);
}

#[test]
fn slo_holds_down_to_the_minimum_rate() {
    let planned = planned(&format!(
        "--rate 4k --average-rate 800 --publishers 4 --duration 500ms {R3}"
    ));
    let lowest = planned.result["min_rate_per_second"].as_f64().unwrap();
    assert!(lowest > 0.0 && lowest <= 800.0, "{lowest}");
    for total in [lowest, 800.0, 2_000.0, 4_000.0] {
        assert!(
            planned.run_at(total / 4.0, 5_000.0 / total, &[]).holds,
            "{total}"
        );
    }
    assert!(!planned.run_at(lowest / 8.0, 20.0, &[]).holds);
}

#[test]
fn flow_that_misses_the_average_is_refused() {
    let load = "--rate 4k --average-rate 400 --publishers 4 --flow 25 --duration 500ms";
    let sandbox = Sandbox::new();
    let text = run(&sandbox, &format!("{load} {R3} --out out"))
        .expect(1)
        .out;
    assert!(text.contains("at the average of 400 msg/s"), "{text}");
    // The saved scenario shows the same failure.
    let shown = sandbox.run(&["sim", "out/plan-closest.toml"]).expect(1).out;
    assert!(shown.contains("p99<100ms"), "{shown}");
}

#[test]
fn bursts_get_a_plan_and_a_real_pause() {
    let planned = planned(&format!("{BURSTS} {R3}"));
    assert_eq!(100.0 % planned.figure("flow"), 0.0);
    let failover = &planned.result["failover"];
    assert_eq!(failover["gives_up"], false);
    assert!(failover["pause_ns"][0].as_f64() > Some(3e9), "{failover}");
    assert!(file(&planned, "plan-publishers.toml").contains("retry_no_responders = true"));
    assert!(planned.recovers(100.0));
}

#[test]
fn bursts_within_one_batch_get_a_plan() {
    let load = "--rate 360 --publishers 4 --set arrival=poisson --set burst=90 --streams 1";
    let planned = planned(&format!("{load} {R3}"));
    assert!(planned.run_at(90.0, 60.0, &[]).holds);
}

#[test]
fn bursts_that_no_flow_divides_get_a_plan() {
    let load = "--rate 1k --publishers 1 --set burst=997 --set arrival=constant --duration 1s";
    let planned = planned(&format!("{load} {}", R3.replace("100ms", "150ms")));
    assert!(planned.figure("flow") > 1.0);
    assert!(planned.run_at(1_000.0, 30.0, &[]).holds);
}

#[test]
fn client_bug_in_a_failover_is_a_warning() {
    let load = "--rate 200 --publishers 2 --duration 1s --set profile=go";
    let text = run(&Sandbox::new(), &format!("{load} {R3}")).expect(0).out;
    assert!(
        text.contains("failover-finding") && text.contains("and resumed"),
        "{text}"
    );
}

#[test]
fn client_that_fails_in_an_election_fails_the_plan() {
    let load = "--rate 200 --publishers 2 --duration 1s --set profile=python";
    assert_eq!(
        plan(&format!("{load} {R3}"), 1)["failover"]["gives_up"],
        true
    );
}

#[test]
fn publishers_that_quit_fail_the_plan() {
    let found = plan(&format!("{BURSTS} {R3} --set retry_no_responders=false"), 1);
    assert_eq!(found["failover"]["gives_up"], true);
    assert_eq!(found["recommended"]["confirmed"], false);
    assert_mentions(&found["failover"]["problem"], "retry_no_responders");
}

#[test]
fn every_stream_is_consumed() {
    let clients = |flags: &str| {
        let load = "--rate 600 --publishers 6 --consumers 2 --duration 300ms";
        let planned = planned(&format!("{load} {QUICK} {flags}"));
        assert_eq!(planned.figure("streams"), 3.0);
        let scenario: toml::Table = file(&planned, "plan-scenario.toml").parse().unwrap();
        scenario["consumers"][0]["count"].as_integer().unwrap()
    };
    let split = "--set server.batches_per_stream=3";
    // Two readers of every message, two workers that share them, and fewer clients than the given streams.
    assert_eq!(clients(split), 6);
    assert_eq!(
        clients(&format!("{split} --set stream.retention=workqueue")),
        3
    );
    assert_eq!(clients("--streams 3"), 3);
}

#[test]
fn storage_covers_a_peak() {
    let load = format!("--rate 5k --average-rate 500 --publishers 4 --duration 100ms {QUICK}");
    let short = planned(&format!("{load} --max-age 10m"));
    let max_bytes = stream(&short)["max_bytes"].as_f64().unwrap();
    assert!(max_bytes >= 5_000.0 * 600.0 * 1_064.0);
    assert!(max_bytes < short.figure("disk_bytes_per_node"));
    assert!(short.result["recommended"]["data"]["longest_peak_seconds"].is_null());

    let long = planned(&format!("{load} --max-age 7d"));
    let peak = long.result["recommended"]["data"]["longest_peak_seconds"]
        .as_f64()
        .unwrap();
    let stored = 1_064.0 * (5_000.0 * peak + 500.0 * (7.0 * 86_400.0 - peak));
    let max_bytes = stream(&long)["max_bytes"].as_f64().unwrap();
    assert!(
        peak >= 3_600.0 && (stored / max_bytes - 1.0).abs() < 1e-3,
        "{peak}"
    );
}

#[test]
fn disk_holds_what_the_server_reserves() {
    let load = format!("--rate 500 --duration 100ms {QUICK}");
    for flags in [
        "--max-age 10m --set stream.max_bytes=10GiB",
        "--max-age 7d --utilisation 100%",
    ] {
        let planned = planned(&format!("{load} {flags}"));
        let data = &planned.result["recommended"]["data"];
        let (store, max_bytes) = (&data["max_store_bytes"], &stream(&planned)["max_bytes"]);
        assert!(
            data["retained_bytes"].as_u64() < max_bytes.as_u64(),
            "{flags}"
        );
        assert!(max_bytes.as_u64() <= store.as_u64(), "{flags}");
        assert!(
            store.as_f64().unwrap() < planned.figure("disk_bytes_per_node"),
            "{flags}"
        );
        assert!(
            file(&planned, "plan-server-0.conf").contains(&format!("max_file_store: {store}\n"))
        );
    }
}

#[test]
fn memory_streams_are_always_bounded() {
    let load = format!("--rate 500 --storage memory --duration 100ms {QUICK}");
    for flags in ["", "--max-age 10m --average-rate 50"] {
        let planned = planned(&format!("{load} {flags}"));
        let max_bytes = stream(&planned)["max_bytes"].as_u64().unwrap();
        let memory = &planned.result["recommended"]["data"]["server_memory_bytes"];
        assert!(
            max_bytes >= 256 << 20 && Some(max_bytes) < memory.as_u64(),
            "{flags}"
        );
        assert!(file(&planned, "plan-server-0.conf").contains("max_memory_store"));
        assert!(file(&planned, "plan-server.env").starts_with("GOMEMLIMIT="));
    }
}

#[test]
fn stream_that_would_reject_is_refused() {
    let limits = "--max-age 1h --set stream.discard=new --set stream.max_bytes=1GB";
    let refused = plan(&format!("--rate 500 --duration 100ms {limits} {QUICK}"), 1);
    assert_mentions(&refused["closest"]["reason"], "rejects messages");
}

#[test]
fn every_limit_that_rejects_is_checked() {
    let load = format!("--rate 500 --duration 100ms --streams 1 --set stream.discard=new {QUICK}");
    let per_subject = "--set stream.discard_new_per_subject=true --max-age 10s";
    let random = "--set publishers.0.subjects=1000 --set subject_choice=random";
    for (limits, reason) in [
        // The plan's own `max_bytes`.
        ("--disk-size 2GB".to_owned(), "set --max-age"),
        (
            "--disk-size 2GB --set stream.retention=workqueue".to_owned(),
            "--consumers",
        ),
        (
            "--disk-size 2GB --set stream.retention=interest".to_owned(),
            "--consumers",
        ),
        (
            format!("{per_subject} --set stream.max_messages_per_subject=4000"),
            "a subject is full after about 8 s",
        ),
        // A subject gets five messages in that time on average, but some get more.
        (
            format!("{per_subject} {random} --set stream.max_messages_per_subject=8"),
            "a subject is full",
        ),
    ] {
        let refused = plan(&format!("{load} {limits}"), 1);
        assert_mentions(&refused["closest"]["reason"], reason);
    }
    for limits in [
        format!("{per_subject} --set stream.max_messages_per_subject=6000"),
        // New messages replace old ones, so the stream never fills.
        "--set stream.max_messages_per_subject=10 --set stream.max_messages=1000".to_owned(),
    ] {
        plan(&format!("{load} {limits}"), 0);
    }
}

#[test]
fn bounded_streams_that_empty_get_a_plan() {
    let load = format!(
        "--rate 200 --streams 1 --set stream.discard=new --set stream.max_messages=1000 {QUICK}"
    );
    let queue = "--set stream.retention=workqueue --consumers 1";
    for emptied in ["--max-age 2s", queue] {
        let planned = planned(&format!("{load} {emptied}"));
        assert_eq!(stream(&planned)["discard"], "new");
        let scenario: toml::Table = file(&planned, "plan-scenario.toml").parse().unwrap();
        assert_eq!(
            scenario["only"]["live"]["stream"]["discard"].as_str(),
            Some("new")
        );
    }
    let bursts = "--publishers 1 --set arrival=constant --set burst=1500";
    let refused = plan(&format!("{load} {queue} {bursts}"), 1);
    assert_mentions(&refused["closest"]["reason"], "must hold a burst");
}

#[test]
fn storage_holds_a_burst_and_a_known_peak() {
    let max_bytes = |load: &str| {
        let planned = planned(&format!(
            "{load} --publishers 1 --size 10kB --set stream.discard=new {QUICK}"
        ));
        stream(&planned)["max_bytes"].as_f64().unwrap()
    };
    let bursts = "--rate 20 --max-age 20s --storage memory --set arrival=constant --set burst=2000";
    assert!(max_bytes(bursts) > 2_000.0 * 10e3);
    let shifts = "--rate 100 --max-age 6h --set on_for=8h --set off_for=16h --set batches=1000000";
    assert!(max_bytes(shifts) > 100.0 * 10e3 * 6.0 * 3_600.0);
}

#[test]
fn pulls_fit_the_buffer_of_a_client() {
    let load =
        format!("--rate 15 --publishers 1 --size 1000KiB --duration 2s --consumers 1 {QUICK}");
    assert_mentions(&plan(&load, 0)["steps"], "Pull at most 32 messages");
    let refused = plan(&format!("{load} --set consumers.0.batch=100"), 1);
    assert_mentions(&refused["closest"]["reason"], "max_pending");
}

#[test]
fn consumer_may_take_until_the_next_burst() {
    let load = format!(
        "--rate 100 --publishers 1 --set arrival=constant --set burst=500 --consumers 1 --nodes 1 --cores 2 --disk nvme \
         --slo e2e_p99<60s {QUICK}"
    );
    plan(&format!("{load} --set consumers.0.processing_time=5ms"), 0);
    plan(&format!("{load} --set consumers.0.processing_time=8ms"), 1);
}

#[test]
fn retention_counts_the_limit_per_subject() {
    let load = "--rate 500 --duration 100ms --streams 1 --max-age 1h";
    let limit = "--set stream.max_messages_per_subject=5000";
    let data = plan(&format!("{load} {limit} {QUICK}"), 0)["recommended"]["data"].take();
    assert_eq!(data["fill_seconds"], 10.0);
    assert_eq!(data["longest_peak_seconds"], 0.0);
}

#[test]
fn replacing_messages_limits_the_rate_of_a_stream() {
    let load = format!(
        "--rate 10k --size 200 --publishers 4 --duration 100ms --set stream.max_messages_per_subject=1 \
         --set publishers.0.subjects=1000 {QUICK}"
    );
    plan(&format!("{load} --streams 1"), 0);
    let random = format!("{load} --set subject_choice=random");
    let refused = plan(&format!("{random} --streams 1"), 1);
    assert_mentions(&refused["closest"]["reason"], "max_messages_per_subject");
    assert!(plan(&random, 0)["recommended"]["streams"].as_u64() >= Some(3));
}

#[test]
fn slow_consumers_are_not_multiplied() {
    let load = format!(
        "--rate 1k --publishers 4 --duration 1s --set consumers.0.processing_time=2ms --nodes 1 --cores 2 \
         --disk nvme {QUICK}"
    );
    // One client processes 500 messages per second.
    let refused = plan(&format!("{load} --consumers 1"), 1);
    assert_mentions(&refused["closest"]["reason"], "consumer");
    plan(
        &format!("{load} --consumers 2 --set consumers.0.shared=true"),
        1,
    );
    let enough = plan(
        &format!("{load} --consumers 5 --set consumers.0.shared=true"),
        0,
    );
    assert_mentions(&enough["steps"], "consumers: 5 clients");
}

#[test]
fn workers_may_hold_their_messages() {
    let load = format!(
        "--rate 2k --publishers 4 --streams 1 --duration 2s --consumers 3000 --set stream.retention=workqueue \
         --set consumers.0.batch=1 --set consumers.0.processing_time=1s {QUICK}"
    );
    assert_mentions(&plan(&load, 0)["steps"], "max_ack_pending=6000");
    for (limit, reason) in [
        (
            "consumers.0.max_ack_pending=1000",
            "max_ack_pending is 1000",
        ),
        ("consumers.0.ack_wait=500ms", "redelivered after 500ms"),
    ] {
        let refused = plan(&format!("{load} --set {limit}"), 1);
        assert_mentions(&refused["closest"]["reason"], reason);
    }
}

#[test]
fn impossible_consumers_are_refused() {
    let queue = "--set stream.retention=workqueue";
    for (flags, reason) in [
        (
            format!("{queue} --set consumers.0.shared=false"),
            "one consumer per subject",
        ),
        (
            format!("{queue} --set consumers.0.ack_policy=none"),
            "needs \"explicit\"",
        ),
        (
            "--set consumers.0.start=5s".to_owned(),
            "consumers[0].start",
        ),
    ] {
        let output = run(&Sandbox::new(), &format!("--rate 1k --consumers 2 {flags}"));
        let error = output.expect(2).err;
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn no_plan_names_the_syncs() {
    let load = "--rate 40k --publishers 8 --size 2KiB --set disk.sync=always --nodes 1 --cores 2 --disk gp3";
    let reason = plan(&format!("{load} {QUICK}"), 1)["closest"]["reason"].take();
    assert_mentions(&reason, "syncs");
    assert!(!reason.to_string().contains("warm_up"), "{reason}");
}

#[test]
fn set_overrides_the_max_age_flag() {
    let flags = "--rate 500 --duration 100ms --max-age 1h --set stream.max_age=24h";
    let planned = planned(&format!("{flags} {QUICK}"));
    assert_eq!(stream(&planned)["max_age"], 24 * 3_600 * 1_000_000_000_u64);
}

#[test]
fn simulation_uses_the_planned_placement() {
    let layout = "--nodes 6 --zones 3 --replicas 3 --streams 2 --cores 2";
    let planned = planned(&format!(
        "--rate 1k --publishers 2 --duration 300ms {layout} {QUICK}"
    ));
    assert_eq!(
        planned.result["recommended"]["placement"],
        json!([[0, 1, 2], [3, 4, 5]])
    );
    for seed in 1..=3 {
        let result = planned.simulate(seed, None, &[]).result;
        for node in result["nodes"].as_array().unwrap() {
            assert!(
                node["disk_throughput"]["used"].as_f64() > Some(0.0),
                "{node}"
            );
        }
    }
}

/// Slow cores make a small load as hard as a large one.
const BUSY: &str = "--publishers 10 --size 600 --replicas 3 --zones 3 --nodes 3 --disk gp3 --streams 1 \
    --set cluster.cpu_speed=0.1 --slo p99<200ms --duration 500ms";

#[test]
fn fsync_is_never_cheaper() {
    let cost = |flags: &str| planned(&format!("--rate 4k {BUSY} {QUICK} {flags}")).figure("cost");
    let plain = cost("");
    // Its CPUs are busier than the target, although they have the reserve that it asks for.
    assert_eq!(plain, 6.0);
    assert!(cost("--set disk.sync=always") >= plain);
}

#[test]
fn near_miss_searches_flow_and_acks() {
    // Only flows from 8 to 11 hold, most of them with 2 outstanding acks. The first window is 11 with 3.
    let load = "--rate 4k --publishers 8 --size 200 --replicas 3 --nodes 3 --streams 1 --cores 2 --disk ssd \
        --nic 1Gbit/s --set cluster.cpu_speed=0.05 --slo p99<60ms --quick";
    plan(&format!("{load} --flow 11 --outstanding-acks 3"), 1);
    for fixed in ["", "--flow 11"] {
        plan(&format!("{load} {fixed}"), 0);
    }
}

#[test]
fn capacity_agrees_with_the_plan() {
    let cluster = format!("{BUSY} --cores 2 --nic 5Gbit/s --flow 50 --outstanding-acks 3");
    let line = format!("capacity {cluster} --set warm_up=125ms --json");
    let words: Vec<&str> = line.split_whitespace().collect();
    let found = Sandbox::new().run(&words).expect(0).document();
    let capacity = found["one_server_down"]["max_rate_per_second"]
        .as_f64()
        .unwrap();
    for (share, code) in [(0.6, 0), (0.9, 1)] {
        plan(
            &format!(
                "--rate {:.0} {cluster} --quick --repeats 3",
                share * capacity
            ),
            code,
        );
    }
}

#[test]
fn report_leads_with_the_load() {
    let flags = format!(
        "--rate 1k --average-rate 200 --max-age 24h --duration 200ms --slo p99<50ms {QUICK}"
    );
    let text = run(&Sandbox::new(), &flags).expect(0).out;
    let position = |part: &str| text.find(part).unwrap_or_else(|| panic!("{part}: {text}"));
    let load = "1k msg/s at the peak and 200 msg/s on average, kept on disk for 24h";
    let parts = [
        load,
        "Cost:",
        "Minimum rate:",
        "a peak may last",
        "Steps to deploy",
        "max_file_store",
    ];
    assert!(parts.map(position).is_sorted(), "{text}");
}

#[test]
fn adds_nodes_beyond_the_evidence() {
    // At 5 %, a server may store 25k msg/s.
    let load = format!(
        "--rate 30k --utilisation 5% --publishers 16 --size 16 --cores 32 --duration 20ms {QUICK}"
    );
    let found = plan(&load, 0);
    assert_eq!(found["recommended"]["nodes"], 2);
    assert_mentions(&found["rejected"], "measurements support");
    assert_mentions(
        &plan(&format!("{load} --nodes 1"), 1)["closest"],
        "evidence",
    );
}
