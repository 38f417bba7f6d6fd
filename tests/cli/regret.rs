//! `tune` over many workloads, and server policies. `benches/regret.rs` checks larger suites.

#[path = "../common/regret.rs"]
mod brute_force;

use std::path::Path;

use serde_json::{Value, json};

use crate::sandbox::{CommandOutput, Sandbox, project, signal, until, wait};
use crate::served::{is_installed, report_skipped};

const BULK: &str = "network.latency = '5ms'\n[[publishers]]\nmessages = 6_000\n";
const SENSOR: &str = "network.latency = '1ms'\n[[publishers]]\narrival = 'poisson'\nrate_per_second = 500\nstop = '1s'\n";
const TIMER: &str = "[policy]\nack_delay = '1ms'\n";
const CAPPED: &str = "[policy]\nflow = 'cap'\ninitial_flow = 1\nparameters.cap = 4\n";

fn sandbox() -> Sandbox {
    Sandbox::with(&[
        ("bulk.toml", BULK),
        ("sensor.toml", SENSOR),
        ("timer.toml", TIMER),
        ("capped.toml", CAPPED),
        (
            "typo.toml",
            "[[publishers]]\n\n[policy]\nflow = '2 * flwo'\n",
        ),
        ("out/keep", ""),
    ])
}

fn run(command: &str) -> CommandOutput {
    sandbox().run(&command.split_whitespace().collect::<Vec<_>>())
}

fn tune(flags: &str) -> Value {
    run(&format!("tune {flags} --json")).expect(0).document()
}

#[test]
fn recommendation_is_within_five_percent_of_brute_force() {
    let binary = Path::new(env!("CARGO_BIN_EXE_tidegate"));
    let workloads = "--rate 1k --set arrival=poisson --duration 1s --repeats 2 --vary rate=200,1k --vary rtt=2ms,20ms";
    let tuned = brute_force::study(binary, &format!("tune {workloads}"));
    let [own, best] = brute_force::compare(binary, workloads, "1..16,20,30,100", &tuned);
    assert!(
        own.0 == best.0 && own.1 <= 1.05 * best.1,
        "{own:?} {best:?}"
    );
    let reported = tuned["regret"]["p95"].as_f64().unwrap();
    assert!((reported / own.1 - 1.0).abs() < 0.05, "{reported} {own:?}");
    assert_eq!(tuned["workloads"].as_array().unwrap().len(), 4);
}

#[test]
fn weights_move_the_compromise() {
    let flow = |weights| {
        let tuned = tune(&format!("bulk.toml sensor.toml --repeats 1 {weights}"));
        tuned["recommended"]["flow"].as_u64().unwrap()
    };
    let flows = ["--weights 1,100", "", "--weights 100,1"].map(flow);
    assert!(flows[0] < flows[1] && flows[1] < flows[2], "{flows:?}");
}

#[test]
fn report_names_the_defaults_and_the_deciding_workloads() {
    let sandbox = sandbox();
    let command = "tune bulk.toml sensor.toml --repeats 1 --out out --junit out/tune.xml";
    let done = sandbox
        .run(&command.split(' ').collect::<Vec<_>>())
        .expect(0);
    for expected in [
        "Use flow = ",
        "100/2 (most clients) carries every workload, with a p95 regret of ",
        "10/2 (JavaScript)",
        "500/1 (nats bench)",
        "sensor.toml",
    ] {
        assert!(done.out.contains(expected), "{expected}: {}", done.out);
    }
    for file in [
        "tune-regret.png",
        "tune-workloads.svg",
        "tune.csv",
        "tune.xml",
    ] {
        assert!(sandbox.path("out").join(file).exists(), "{file}");
    }
    // The reported figure is what `sim` gives.
    let tuned = sandbox.json("out/tune.json");
    let (workload, best) = (&tuned["workloads"][1], &tuned["recommended"]);
    let replay = format!(
        "{} --flow {} --outstanding-acks {} --json",
        workload["replay"]
            .as_str()
            .unwrap()
            .trim_start_matches("tidegate "),
        best["flow"],
        best["outstanding_acks"]
    );
    let p99 = run(&replay).expect(0).document()["response_time_ns"]["p99"].as_f64();
    assert!((p99.unwrap() / workload["value"].as_f64().unwrap() - 1.0).abs() < 1e-3);
}

#[test]
fn one_outstanding_ack_is_measured_with_the_users_profile() {
    let tuned = tune("bulk.toml sensor.toml --repeats 1 --set profile=jetstream-extra");
    assert_eq!(tuned["baselines"][2]["name"], "500/1");
    assert!(tuned["baselines"][2]["regret"]["not_carried"].as_u64() > Some(0));
    assert_eq!(tuned["regret"]["not_carried"], 0);
}

#[test]
fn impossible_workloads_are_named() {
    let flags = "tune --rtt 100ms --rate 1k --duration 3s --repeats 1";
    let some = run(&format!("{flags} --vary rate=100,40k --strict"))
        .expect(1)
        .out;
    assert!(
        some.contains("No client setting carries 1 of 2 workloads"),
        "{some}"
    );
    let none = run(&format!("{flags} --vary rate=40k,50k")).expect(1).out;
    assert!(
        none.starts_with("No setting carries any workload"),
        "{none}"
    );
}

#[test]
fn policies_are_ranked_against_nats_server() {
    let tuned = tune("bulk.toml sensor.toml --repeats 1 --policy capped.toml --policy timer.toml");
    assert_eq!(
        tuned["recommended"]["overrides"],
        json!([r#"policy.ack_delay="1ms""#])
    );
    let effects = |name: &str| {
        let mut all = tuned["candidates"].as_array().unwrap().iter();
        all.find(|one| one["name"] == name).unwrap()["effects"].clone()
    };
    assert_eq!(effects("nats-server")["worst_ratio"], 1.0);
    assert_eq!(effects("capped")["worse"], json!(["bulk.toml"]));
    assert!(effects("timer")["p99_ratio"].as_f64() < Some(0.1));
    for metric in ["server_cpu_ratio", "lowest_fairness", "api_p99_ns"] {
        assert!(effects("timer")[metric].as_f64() > Some(0.0), "{metric}");
    }
}

#[test]
fn overload_does_not_hide_a_regression() {
    let tuned = tune("sensor.toml --vary rate=200,200k --repeats 1 --policy capped.toml");
    let mut all = tuned["candidates"].as_array().unwrap().iter();
    let capped = all.find(|one| one["name"] == "capped").unwrap();
    assert_eq!(capped["effects"]["worse"], json!(["rate=200k"]));
}

#[test]
fn weights_count_in_failures() {
    // Only a small flow meets the first SLO, and only a large one the second.
    let sandbox = Sandbox::with(&[
        ("prompt.toml", &format!("expect.slo = 'p99<30ms'\n{SENSOR}")),
        (
            "fast.toml",
            &format!("expect.slo = 'throughput>10k'\n{BULK}"),
        ),
    ]);
    for (weights, carried) in [("5,1", 0), ("1,5", 1)] {
        let command = format!("tune prompt.toml fast.toml --repeats 1 --json --weights {weights}");
        let tuned = sandbox
            .run(&command.split(' ').collect::<Vec<_>>())
            .expect(0)
            .document();
        assert_eq!(tuned["regret"]["not_carried_weight"], 1.0);
        assert!(tuned["workloads"][carried]["regret"].is_number());
    }
}

#[test]
fn parameters_can_be_varied() {
    let tuned =
        tune("sensor.toml --repeats 1 --policy capped.toml --vary policy.parameters.cap=50,2");
    assert_eq!(tuned["recommended"]["name"], "capped cap=2");
    let swept = run(
        "sweep bulk.toml --set policy.flow=cap --set policy.parameters.cap=1 --vary policy.parameters.cap=10,20 --repeats 1 --json",
    );
    let points = &swept.expect(0).document()["points"];
    let [low, high] = [0, 1].map(|at| {
        points[at]["throughput_per_second"]["mean"]
            .as_f64()
            .unwrap()
    });
    assert!((1.7..2.1).contains(&(high / low)), "{low} {high}");
}

#[test]
fn suite_resumes_after_an_interrupt() {
    let sandbox = sandbox();
    let interrupted = |runs: u64| {
        let command = "tune --suite standard-search --jobs 1 --out out --json";
        let child = sandbox
            .command(&command.split(' ').collect::<Vec<_>>())
            .spawn();
        let child = child.unwrap();
        until("the journal has grown", || {
            let paths = sandbox.path("out").read_dir().unwrap();
            let mut paths = paths.map(|entry| entry.unwrap().path());
            let journal = paths.find(|path| path.extension() == Some("jsonl".as_ref()));
            let text = journal.map(|path| std::fs::read_to_string(path).unwrap());
            text.is_some_and(|text| text.matches('\n').count() as u64 > runs)
        });
        signal(&child, "INT");
        wait(child).expect(130).document()
    };
    let first = interrupted(0);
    assert_eq!(
        (&first["partial"], &first["recommended"]),
        (&json!(true), &Value::Null)
    );
    let runs = first["runs"].as_u64().unwrap();
    let notes = interrupted(runs)["notes"].to_string();
    assert!(
        notes.contains(&format!("Resumed after {runs} finished runs")),
        "{notes}"
    );
}

#[test]
fn mistakes_are_refused_before_the_first_run() {
    for (command, expected) in [
        (
            "sim typo.toml",
            "typo.toml:4: policy.flow: at character 5: unknown name `flwo`",
        ),
        (
            "tune bulk.toml --policy typo.toml",
            "typo.toml:4: policy.flow",
        ),
        (
            "sim bulk.toml --set policy.initial_flow=rate",
            "not known when a batch opens",
        ),
        ("sim bulk.toml --set policy.parameters.k=1", "has no effect"),
        (
            "sim bulk.toml --set policy.flow=k --set policy.parameters.k=many",
            "must be a number",
        ),
        (
            "sim bulk.toml --set policy.flow=1 --set policy.parameters.rate=1",
            "name of a signal",
        ),
        (
            "sim bulk.toml --set policy.flow=1 --set server.flow_policy=both",
            "has no effect",
        ),
        (
            "live --messages 10 --set policy.ack_delay=1ms --local 1",
            "for the simulator only",
        ),
        ("plan --rate 1k --set policy.ack_delay=1ms", "real servers"),
        ("tune --suite standard --rtt 5ms", "remove --rtt"),
        (
            "tune --suite standard bulk.toml sensor.toml",
            "one scenario",
        ),
        ("tune --suite big", "standard, standard-search"),
        ("tune --suite standard --local 1", "simulator only"),
        (
            "tune bulk.toml sensor.toml --weights 1",
            "one weight for each file",
        ),
        ("tune bulk.toml sensor.toml --weights 1,0", "above 0"),
        ("tune bulk.toml --rank mean", "need many workloads"),
        ("tune bulk.toml --vary flow=1,2", "searches this key itself"),
        (
            "tune bulk.toml --policy sensor.toml",
            "nats-server's own policy",
        ),
        ("tune --vary seed=1..3000", "at most 2000 workloads"),
    ] {
        let error = run(command).expect(2).err;
        assert!(error.contains(expected), "{command}: {error}");
    }
}

#[test]
fn served_clients_meet_the_policy() {
    if !is_installed("python3", "--version") {
        return report_skipped("served_clients_meet_the_policy", "no Python");
    }
    let client = format!("python3 '{}' none", project("tests/clients/fast.py"));
    let scenario = "toml:server.batch_idle_timeout = '10m'\npolicy = { flow = 2, initial_flow = 2, ack_delay = '1ms' }\n\
                    [[publishers]]\nflow = 5\noutstanding_acks = 3\nmessages = 25";
    let done = Sandbox::new().run(&["serve", "--exec", &client, scenario, "--json"]);
    let totals = &done.expect(0).document()["runs"][0]["totals"];
    assert_eq!(totals["acknowledged"], 25);
    assert!(totals["flow_acks"].as_u64() >= Some(12), "{totals}");
}

#[test]
fn hunt_findings_carry_the_policy() {
    let sandbox = sandbox();
    let hunt = "hunt --profile go --seeds 1..60 --set policy.flow=min(flow,cap) --set policy.parameters.cap=3 --out out";
    sandbox.run(&hunt.split(' ').collect::<Vec<_>>()).expect(1);
    let paths = sandbox.path("out").read_dir().unwrap();
    let mut files: Vec<_> = paths.map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension() == Some("toml".as_ref()));
    assert!(!files.is_empty());
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(text.contains("min(flow,cap)"), "{text}");
        sandbox.run(&["sim".as_ref(), file.as_os_str()]).expect(0);
    }
}
