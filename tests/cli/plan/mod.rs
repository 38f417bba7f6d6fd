//! `plan`, on loads that simulate quickly. `benches/plan.rs` checks larger ones.

mod deployment;
#[path = "../../common/plans.rs"]
mod plans;
mod safety;
mod schedules;

use std::path::Path;
use std::sync::LazyLock;

use serde_json::{Value, json};
use tidegate::{Cancel, Error, PlanOptions, Scenario};

use self::plans::Planned;
use crate::sandbox::{CommandOutput, Sandbox};

/// 1,000 messages per run.
const SMALL: &str = "--rate 2k --publishers 6 --duration 500ms --repeats 3 --quick";
const CATALOG: &str = "\
Instance,vCPU,Memory (GiB),Disk size,Price per month
tiny,4,8,100GB,$50
roomy,4,8,1TB,$80
large,16,64,4TB,\"$1,200\"
";

fn run(sandbox: &Sandbox, flags: &str) -> CommandOutput {
    sandbox.run(
        &["plan"]
            .into_iter()
            .chain(flags.split_whitespace())
            .collect::<Vec<_>>(),
    )
}

fn plan(flags: &str, code: i32) -> Value {
    let sandbox = Sandbox::with(&[("nodes.csv", CATALOG)]);
    let output = run(&sandbox, &format!("{flags} --json"));
    output.expect(code).document()
}

fn planned(flags: &str) -> Planned {
    Planned::find(Path::new(env!("CARGO_BIN_EXE_tidegate")), flags).unwrap()
}

#[track_caller]
fn assert_mentions(text: &Value, expected: &str) {
    assert!(text.to_string().contains(expected), "{text}");
}

#[test]
fn plan_holds_on_fresh_seeds() {
    // Each replica writes 128 MB/s, which is more than a gp3 volume takes.
    let planned = planned(
        "--rate 2k --publishers 6 --size 64kB --replicas 3 --zones 3 --duration 500ms --slo p99<50ms --repeats 3 --quick",
    );
    assert_eq!(planned.result["recommended"]["disk"], "ssd");
    assert_eq!(planned.figure("nodes"), 3.0);
    assert_mentions(&planned.result["rejected"], "disk throughput");
    let (passes, utilisation) = planned.feed_back(101..104);
    assert_eq!(passes, 3);
    assert!(utilisation < 0.75, "{utilisation}");

    // An election takes 4 to 9 s, and at most the windows are lost.
    let failover = &planned.result["failover"];
    assert!(failover["pause_ns"][0].as_f64() > Some(4e9), "{failover}");
    let windows = 6.0 * planned.figure("flow") * planned.figure("outstanding_acks");
    let lost = failover["lost_messages"][1].as_f64().unwrap();
    assert!(lost > 0.0 && lost <= windows, "{failover}");
}

#[test]
fn traffic_matches_the_simulator() {
    let planned = planned(&format!("{SMALL} --size 4kB --replicas 3 --zones 3"));
    let sandbox = Sandbox::new();
    let file = planned.folder.path().join("plan-scenario.toml");
    let command = [
        "sim",
        file.to_str().unwrap(),
        "--json",
        "--strict",
        "--duration",
        "5s",
    ];
    let result = sandbox.run(&command).expect(0).document();
    // Besides a few acks, the nodes send only to each other.
    let nodes = result["nodes"].as_array().unwrap().iter();
    let sent: f64 = nodes
        .map(|it| it["network_out"]["used"].as_f64().unwrap())
        .sum();
    let predicted = &planned.result["recommended"]["data"]["zone_bytes_per_second"];
    let error = predicted.as_f64().unwrap() / sent - 1.0;
    assert!(error.abs() < 0.15, "{predicted} against {sent}");
}

#[test]
fn retention_selects_the_disk() {
    // 2,000 x 1,064 B for a day are 184 GB.
    let found = plan(
        &format!("{SMALL} --max-age 1d --nodes 1 --catalog nodes.csv"),
        0,
    );
    let best = &found["recommended"];
    assert_eq!(
        (&best["node_type"], &best["cost"]),
        (&json!("roomy"), &json!(80.0))
    );
    assert_eq!(best["disk_bytes_per_node"], 263_000_000_000_u64);
    assert_eq!(found["rejected"][0]["node_type"], "tiny");
    assert_mentions(&found["rejected"][0]["reason"], "disk space");

    let flags = format!("{SMALL} --max-age 1d --average-rate 500 --catalog nodes.csv");
    assert_eq!(plan(&flags, 0)["recommended"]["cost"], 50.0);
}

#[test]
fn duplicate_window_needs_memory() {
    let ids = "--set message_ids=true --set duplicate_window=6h --nodes 1 --catalog nodes.csv";
    let found = plan(&format!("{SMALL} {ids}"), 0);
    assert_eq!(found["recommended"]["node_type"], "large");
    assert_mentions(&found["rejected"][0]["reason"], "memory");
}

#[test]
fn cost_includes_metered_parts() {
    let catalog = "traffic_price = 0.02\n[[node]]\nname = '<b>'\ncores = 2\nprice_per_hour = 0.1\nstorage_price = 0.073";
    let sandbox = Sandbox::with(&[("nodes.toml", catalog)]);
    let flags = format!(
        "{SMALL} --replicas 3 --zones 3 --survive zone --max-age 1d --catalog nodes.toml --out out"
    );
    let text = run(&sandbox, &flags).expect(0).out;
    assert!(
        text.contains("per hour") && !text.contains("excludes"),
        "{text}"
    );
    let best = &sandbox.json("out/plan.json")["recommended"];
    let gigabytes = |bytes: &Value| bytes.as_f64().unwrap() / 1e9;
    let expected = 3.0 * (0.1 + 0.0001 * gigabytes(&best["disk_bytes_per_node"]))
        + 0.02 * 3_600.0 * gigabytes(&best["data"]["zone_bytes_per_second"]);
    assert!(
        (best["cost"].as_f64().unwrap() - expected).abs() < 1e-6,
        "{best}"
    );
    let page = std::fs::read_to_string(sandbox.path("out/plan.html")).unwrap();
    assert!(page.contains("&lt;b&gt;") && !page.contains("× <b>"));
}

#[test]
fn zone_failure_stops_its_nodes() {
    let flags = "--replicas 3 --zones 3 --nodes 6 --cores 3 --streams 2 --flow 7 --outstanding-acks 1 --survive zone";
    let planned = planned(&format!("{SMALL} {flags}"));
    let fixed = ["nodes", "cores", "streams", "flow", "outstanding_acks"];
    assert_eq!(
        fixed.map(|it| planned.figure(it)),
        [6.0, 3.0, 2.0, 7.0, 1.0]
    );
    let file = planned.folder.path().join("plan-degraded.toml");
    let faults = Scenario::read(file.to_str().unwrap())
        .unwrap()
        .settings
        .faults;
    let servers: Vec<_> = faults.iter().filter_map(|fault| fault.server).collect();
    assert_eq!(servers, [servers[0], servers[0] + 3]);
}

#[test]
fn long_round_trip_needs_streams() {
    // 2,000 msg/s at 70 % keep 58 messages in flight, and a stream allows 3 x 12.
    let flags = "--rate 2k --publishers 6 --rtt 20ms --set server.flow_total=12 --repeats 2 --quick --duration 1s";
    assert!(plan(flags, 0)["recommended"]["streams"].as_u64() >= Some(2));
    let refused = plan(&format!("{flags} --streams 1"), 1);
    assert_eq!(
        (&refused["recommended"], &refused["runs"]),
        (&Value::Null, &json!(0))
    );
    assert_mentions(&refused["closest"]["reason"], "window");
}

#[test]
fn replay_is_planned_at_its_peak() {
    // 400 messages in the first second, and 100 in each of the next three.
    let times = (0..400)
        .map(|it| it * 2_500)
        .chain((100..=400).map(|it| it * 10_000));
    let rows = times
        .enumerate()
        .map(|(row, us)| format!("{us}us,{}\n", [100, 300][row % 2]));
    let load = "[[publishers]]\ncount = 2\narrival = 'replay'\ntimestamps = { file = 'a.csv', share = 'deal' }";
    let csv = format!("timestamp,size\n{}", rows.collect::<String>());
    let sandbox = Sandbox::with(&[("load.toml", load), ("a.csv", &csv)]);
    let flags = "load.toml --max-age 1000s --duration 1s --repeats 1 --quick --json";
    let found = run(&sandbox, flags).expect(0).document();
    assert_eq!(found["rate_per_second"], 400.0);
    // The average is 175 msg/s of 240 B, but a peak may outlast so short a retention.
    let data = &found["recommended"]["data"];
    for (key, expected) in [
        ("growth_bytes_per_second", 175.0 * 240.0),
        ("retained_bytes", 400e3 * 240.0),
    ] {
        let error = data[key].as_f64().unwrap() / expected - 1.0;
        assert!(error.abs() < 0.01, "{data}");
    }
    let file = found["recommended"]["file"].as_str().unwrap();
    sandbox.run(&["sim", file]).expect(0);
}

#[test]
fn unreachable_slo_names_the_closest() {
    let flags = format!("{SMALL} --replicas 3 --zones 3 --zone-rtt 5ms --slo p99<4ms");
    let text = run(&Sandbox::new(), &flags).expect(1).out;
    for expected in ["No plan", "Closest: 3 × ", "no hardware meets the SLO"] {
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn full_report_has_charts() {
    let sandbox = Sandbox::new();
    let flags = "--rate 2k --publishers 2 --duration 300ms --repeats 2 --slo p99<50ms --out out";
    let text = run(&sandbox, flags).expect(0).out;
    assert!(text.starts_with("Plan: 1 × 2c-gp3"), "{text}");
    assert!(text.contains("excludes storage") && text.contains("survives no failure"));
    let found = sandbox.json("out/plan.json");
    assert_eq!(found["recommended"]["file"], "out/plan-scenario.toml");
    let alternatives = found["alternatives"].as_array().unwrap().iter();
    assert_eq!(
        alternatives.map(|it| &it["cores"]).collect::<Vec<_>>(),
        [4, 8]
    );
    for name in ["cost.svg", "utilisation.svg", "latency.svg", "stream.json"] {
        assert!(sandbox.path(&format!("out/plan-{name}")).exists(), "{name}");
    }
}

#[test]
fn rejects_invalid_requests() {
    let sandbox = Sandbox::with(&[("bad.csv", "name,cores,price\na,2,1\nb,many,2\n")]);
    for (flags, expected) in [
        ("--publishers 2", "add --rate"),
        ("--rate 1k --catalog bad.csv", "row 3, column \"cores\""),
        ("--rate 1k --catalog none.csv", "cannot be read"),
        ("--rate 1k --replicas 3 --survive zone", "add --zones 3"),
        ("--rate 1k --survive rack", "node, zone or none"),
        ("--rate 1k --utilisation 120%", "5% to 100%"),
        ("--rate 1k --max-age soon", "--max-age soon"),
        ("--rate 1k --average-rate 2k", "above the peak"),
        ("--rate 1k --node-type 8c-sdd", "did you mean 8c-ssd?"),
        ("--rate 1k --traffic-price 0.02", "add --catalog"),
        ("--rate 1k --local 1", "searched in the simulator"),
    ] {
        let error = run(&sandbox, flags).expect(2).err;
        assert!(error.contains(expected), "{flags}: {error}");
    }
}

#[test]
fn interruption_keeps_the_best_plan() {
    static CANCEL: LazyLock<Cancel> = LazyLock::new(Cancel::default);
    let text = "[[publishers]]\narrival = 'poisson'\nrate_per_second = 20";
    let scenario = Scenario::parse("load.toml", text).unwrap();
    // The log announces the provisional plan.
    let options = PlanOptions::default()
        .cancel(&CANCEL)
        .log(|_| CANCEL.cancel());
    let report = tidegate::plan(&scenario, options).unwrap();
    assert!(matches!(report.stopped_by(), Some(Error::Cancelled)));
    assert!(report.recommended().is_some_and(|best| !best.confirmed));
    assert!(report.answer().starts_with("PARTIAL") && !report.files().is_empty());
}
