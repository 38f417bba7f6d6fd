//! Studies give no answer that fresh seeds refute, add outages that any stream survives, and resume.

use std::path::PathBuf;

use serde_json::Value;
use tidegate::{CapacityOptions, Scenario, Target};

use crate::sandbox::{CommandOutput, Sandbox, signal, until, wait};

/// An election takes 4 to 9 s at any rate, so the SLO decides how many seeds pass.
fn failover(slo: &str) -> Sandbox {
    let scenario = format!(
        r#"
        stream.replicas = 3
        network.latency = "10ms"
        expect = {{ slo = "{slo}", errors = [503, 10208] }}
        faults = [{{ action = "kill", from = "1s" }}]
        [[publishers]]
        gap = "ok"
        flow = 2
        ack_timeout = "30s"
        ping_interval = "250ms"
        arrival = "constant"
        rate_per_second = 50
        stop = "40s"
        "#
    );
    Sandbox::with(&[("s.toml", &scenario)])
}

fn run(sandbox: &Sandbox, command: &str) -> CommandOutput {
    sandbox.run(&command.split(' ').collect::<Vec<_>>())
}

fn read(sandbox: &Sandbox, file: &str) -> String {
    std::fs::read_to_string(sandbox.path(file)).unwrap()
}

fn read_json(sandbox: &Sandbox, file: &str) -> Value {
    serde_json::from_str(&read(sandbox, file)).unwrap()
}

#[test]
fn unconfirmed_capacity_is_no_answer() {
    let sandbox = failover("longest_wait<6500ms");
    let text = run(&sandbox, "capacity s.toml --out out").expect(1).out;
    let found = read_json(&sandbox, "out/capacity.json");
    assert_eq!(found["max_rate_per_second"], Value::Null);
    assert_eq!(found["min_rate_per_second"], Value::Null);
    assert_eq!(found["need_met"], false);
    for report in [text, read(&sandbox, "out/capacity.html")] {
        assert!(report.contains("no rate was confirmed"), "{report}");
        assert!(!report.contains("Enough:"), "{report}");
    }
    // The run that the report names fails on its own too.
    let (seed, rate) = (
        &found["closest"]["seed"],
        &found["closest"]["rate_per_second"],
    );
    run(&sandbox, &format!("sim s.toml --seed {seed} --rate {rate}")).expect(1);
}

#[test]
fn capacity_with_faults_holds() {
    let sandbox = failover("longest_wait<20s");
    let found = run(&sandbox, "capacity s.toml --json").expect(0).document();
    let rate = found["max_rate_per_second"].as_f64().unwrap();
    assert_eq!(found["need_met"], true);
    for check in found["checks"].as_array().unwrap() {
        let is_above = check["rate_per_second"].as_f64().unwrap() > rate;
        assert!(is_above || check["status"] == "ok", "{check}");
    }
    let fresh = format!("sweep s.toml --vary rate={rate} --seed 1001 --repeats 20 --json");
    run(&sandbox, &fresh).expect(0);
}

#[test]
fn unconfirmed_setting_is_no_answer() {
    let sandbox = failover("longest_wait<6500ms");
    let command = "tune s.toml --set server.flow_total=8 --out out";
    let text = run(&sandbox, command).expect(1).out;
    let tuned = read_json(&sandbox, "out/tune.json");
    assert_eq!(tuned["recommended"], Value::Null);
    assert_eq!(tuned["limits"], Value::Null);
    assert_eq!(tuned["closest"]["status"], "misses-slo");
    for report in [text, read(&sandbox, "out/tune.html")] {
        assert!(report.contains("failed on a fresh seed"), "{report}");
        assert!(!report.to_lowercase().contains("holds up to"), "{report}");
    }
}

#[test]
fn memory_streams_lose_a_server() {
    let sandbox = Sandbox::new();
    let load = "--replicas 3 --storage memory --rtt 20ms --flow 10 --duration 1s --json";
    let study = |command: &str| {
        run(&sandbox, &format!("{command} {load}"))
            .expect(0)
            .document()
    };
    let tuned = study("tune --rate 200");
    assert!(tuned["recommended"]["lost_per_leader_change"].is_number());
    let found = study("capacity");
    assert!(found["one_server_down"]["max_rate_per_second"].is_number());
    study("plan --rate 200 --quick --out out");
    let degraded = read(&sandbox, "out/plan-degraded.toml");
    assert!(degraded.contains("storage = \"memory\""), "{degraded}");
    assert!(!degraded.contains("16MiB"), "{degraded}");
    run(&sandbox, "sim out/plan-degraded.toml").expect(0);
}

#[test]
fn async_streams_get_no_outage() {
    let load = "--set stream.persist_mode=async --rtt 20ms --flow 10 --duration 1s --rate 200";
    for command in ["tune", "capacity", "plan --quick"] {
        run(&Sandbox::new(), &format!("{command} {load} --json")).expect(0);
    }
}

fn journals(sandbox: &Sandbox) -> Vec<PathBuf> {
    let files = sandbox.path("out").read_dir().unwrap();
    files
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension() == Some("jsonl".as_ref()))
        .collect()
}

/// The folder and the JSON of a study that got Ctrl-C after its first run. `None` if it finished before that.
fn interrupt(name: &str, command: &str) -> Option<(Sandbox, Value)> {
    let sandbox = Sandbox::with(&[("out/keep", "")]);
    let words: Vec<&str> = command.split(' ').collect();
    let child = sandbox.command(&words).spawn().unwrap();
    let result = format!("out/{name}.json");
    until("the study has finished a run", || {
        let has_run = |path| std::fs::read_to_string(path).is_ok_and(|it| it.contains('\n'));
        journals(&sandbox).into_iter().any(has_run) || sandbox.path(&result).exists()
    });
    signal(&child, "INT");
    let output = wait(child);
    if read_json(&sandbox, &result)["partial"] == false {
        return None;
    }
    Some((sandbox, output.expect(130).document()))
}

#[test]
fn interrupted_studies_resume() {
    for (name, answer) in [
        ("capacity", "max_rate_per_second"),
        ("tune", "limits"),
        ("plan", "recommended"),
    ] {
        let quick = if name == "plan" { " --quick" } else { "" };
        let command = format!(
            "{name}{quick} --replicas 3 --rate 500 --flow 10 --rtt 10ms --duration 2s --jobs 1 --out out --json"
        );
        let (sandbox, partial) = (0..10).find_map(|_| interrupt(name, &command)).unwrap();
        let resumed = run(&sandbox, &command).expect(0).document();
        let note = format!("Resumed after {} finished runs.", partial["runs"]);
        assert!(resumed["notes"].to_string().contains(&note), "{command}");
        assert!(journals(&sandbox).is_empty());

        let whole = run(&Sandbox::new(), &command).expect(0).document();
        assert_eq!(resumed[answer], whole[answer], "{command}");
    }
}

#[test]
fn library_removes_a_finished_journal() {
    let sandbox = Sandbox::with(&[("out/keep", "")]);
    let text = "network.latency = '10ms'\n[[publishers]]\nflow = 2\nstop = '1s'";
    let scenario = Scenario::parse("load.toml", text).unwrap();
    let options = CapacityOptions::default().journal(sandbox.path("out"));
    let report = tidegate::capacity(&scenario, Target::Simulator, options).unwrap();
    assert!(report.max_rate_per_second().is_some());
    assert!(journals(&sandbox).is_empty());
}

#[test]
fn tune_tries_the_flows_that_divide_a_burst() {
    let command =
        "tune --rate 100 --rtt 20ms --set burst=20 --set arrival=poisson --slo p99<250ms --json";
    let tuning = run(&Sandbox::new(), command).expect(0).document();
    let flow = tuning["recommended"]["flow"].as_u64().unwrap();
    assert_eq!(20 % flow, 0, "{flow}");
}
