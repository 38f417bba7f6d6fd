//! `calibrate`, `--calibration` and `tune --confirm`. `tests/sim/calibration.rs` checks the fit itself.

use serde_json::{Value, json};

use crate::sandbox::{CommandOutput, Sandbox, project};

/// A file of format 1, which every later version must read.
const SLOW: &str = "format = 1\n[cpu]\nvariation = 0\npause = '0s'\n[server]\nmessage_cost = '1ms'\n[measured]\n\
    server_version = '2.15.1'\nhardware = 'a slow host'\nreplicas = [1]\nmax_publishers = 10\nmax_streams = 1\n\
    max_payload = '4KiB'\n";

fn run(sandbox: &Sandbox, command: &str) -> CommandOutput {
    sandbox.run(&command.split(' ').collect::<Vec<_>>())
}

/// A report of one setting with these live throughputs.
fn report(is_check: bool, rates: &[f64]) -> String {
    let run =
        |rate| json!({ "throughput_per_second": rate, "p50_ns": 4e9 / rate, "p99_ns": 9e9 / rate });
    json!({ "is_check": is_check, "measurements": {
        "server_version": "2.15.1", "fastest_ack": "1ms", "warm_up": "200ms",
        "hosts": { "description": "a \"quoted\" <host>", "shared": false, "cores": null },
        "observations": [{
            "replicas": 1, "publishers": 1, "payload": "1KiB", "flow": 2, "outstanding_acks": 2, "variant": "plain",
            "runs": rates.iter().map(run).collect::<Vec<Value>>(),
        }],
    }})
    .to_string()
}

#[test]
fn a_calibration_sets_the_timing_and_is_named() {
    let old = "format = 1\n[[publishers]]\nmessages = 2000";
    let sandbox = Sandbox::with(&[("slow.toml", SLOW), ("old.toml", old)]);
    let result = run(&sandbox, "sim old.toml --calibration slow.toml --json")
        .expect(0)
        .document();
    let rate = result["throughput"]["messages_per_second"]
        .as_f64()
        .unwrap();
    assert!((950.0..1_000.0).contains(&rate), "{rate}");
    assert_eq!(result["warnings"], json!([]));
    for command in ["sim", "sweep --vary flow=2,4", "tune", "capacity"] {
        let done = run(
            &sandbox,
            &format!("{command} --size 8KiB --flow 5 --calibration slow.toml --duration 1s --json"),
        );
        let output = done.expect(0).document().to_string();
        assert!(
            output.contains("calibration slow.toml (nats-server 2.15.1; a slow host)"),
            "{command}"
        );
        assert!(
            output.contains("\"extrapolated\"") && output.contains("measured up to 4KiB"),
            "{command}"
        );
    }
}

#[test]
fn a_fit_keeps_the_previous_file_and_passes_its_check() {
    let [fit, check] = [false, true].map(|is_check| report(is_check, &[1_950.0, 2_000.0, 2_050.0]));
    let sandbox = Sandbox::with(&[("fit.json", &fit), ("check.json", &check), ("c.toml", SLOW)]);
    run(&sandbox, "calibrate --reuse fit.json --out c.toml --json").expect(0);
    run(
        &sandbox,
        "calibrate --reuse check.json --check c.toml --out report",
    )
    .expect(0);
    let page = std::fs::read_to_string(sandbox.path("report/check.html")).unwrap();
    assert!(page.contains("&lt;host&gt;") && !page.contains("<host>"));
    let stale = run(
        &sandbox,
        "calibrate --reuse check.json --check c.toml.1 --json",
    )
    .expect(1);
    assert!(
        stale.document()["problem"]
            .as_str()
            .unwrap()
            .contains("calibrate again")
    );
}

#[test]
fn a_long_round_trip_is_not_mistaken_for_slow_processors() {
    let distant = report(false, &[198.0]).replace("\"1ms\"", "\"20100us\"");
    let sandbox = Sandbox::with(&[("fit.json", &distant)]);
    run(&sandbox, "calibrate --reuse fit.json --out c.toml --json").expect(0);
    let result = run(
        &sandbox,
        "sim --publishers 10 --duration 2s --calibration c.toml --json",
    )
    .expect(0)
    .document();
    // The windows hold 1,000 messages.
    let rate = result["throughput"]["messages_per_second"]
        .as_f64()
        .unwrap();
    assert!((35_000.0..55_000.0).contains(&rate), "{rate}");
}

#[test]
fn noisy_measurements_yield_no_calibration() {
    let sandbox = Sandbox::with(&[("fit.json", &report(false, &[1_000.0, 2_000.0, 4_000.0]))]);
    let done = run(&sandbox, "calibrate --reuse fit.json --out c.toml --json").expect(1);
    assert!(
        done.document()["problem"]
            .as_str()
            .unwrap()
            .contains("too noisy")
    );
    assert!(!sandbox.path("c.toml").exists());
}

/// `report` with one more key in its measurements.
fn with(report: &str, key: &str, value: Value) -> String {
    let mut report: Value = serde_json::from_str(report).unwrap();
    report["measurements"][key] = value;
    report.to_string()
}

#[test]
fn a_good_median_does_not_hide_a_missed_setting() {
    // The calibration predicts about 1,000 msg/s at any flow.
    let check = |last_rate: f64| {
        let observations = [(2, 1_000.0), (3, 1_000.0), (7, last_rate)].map(|(flow, rate)| {
            let mut report: Value = serde_json::from_str(&report(true, &[rate])).unwrap();
            let mut observation = report["measurements"]["observations"][0].take();
            observation["flow"] = json!(flow);
            observation
        });
        let measured = with(&report(true, &[]), "observations", json!(observations));
        let sandbox = Sandbox::with(&[("check.json", &measured), ("c.toml", SLOW)]);
        let done = run(&sandbox, "calibrate --reuse check.json --check c.toml");
        done.expect(0).out
    };
    assert!(!check(1_400.0).contains("poor-fit"));
    for rate in [300.0, 4_000.0] {
        let out = check(rate);
        let words = out.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words.contains("(warnings: poor-fit)"), "{out}");
        assert!(words.contains("7/2\"; measure such loads"), "{out}");
    }
}

#[test]
fn drift_yields_no_calibration() {
    let drifting = with(
        &report(false, &[2_000.0]),
        "control",
        json!([100, 104, 150, 160]),
    );
    let sandbox = Sandbox::with(&[("fit.json", &drifting)]);
    let done = run(&sandbox, "calibrate --reuse fit.json --out c.toml --json").expect(1);
    let found = done.document();
    assert!(found["problem"].as_str().unwrap().contains("drifted"));
    assert!((0.51..0.53).contains(&found["drift"].as_f64().unwrap()));
    assert!(!sandbox.path("c.toml").exists());
}

#[test]
fn rescaling_follows_the_machine() {
    let hosts = json!({ "description": "today", "shared": true, "cores": 2 });
    let today = with(&report(false, &[480.0]), "hosts", hosts);
    let own = SLOW.replace("[measured]", "[disk]\nsync_latency = '7ms'\n[measured]");
    let sandbox = Sandbox::with(&[("today.json", &today), ("slow.toml", &own)]);
    let command = "calibrate --reuse today.json --rescale slow.toml --out c.toml --json";
    let speed = run(&sandbox, command).expect(0).document()["speed"].as_f64();
    assert!((0.45..0.55).contains(&speed.unwrap()), "{speed:?}");
    let result = run(&sandbox, "sim --messages 500 --calibration c.toml --json")
        .expect(0)
        .document();
    let rate = result["throughput"]["messages_per_second"]
        .as_f64()
        .unwrap();
    assert!((450.0..550.0).contains(&rate), "{rate}");
    assert_eq!(result["config"]["disk"]["sync_latency"], "7ms");
    let file = std::fs::read_to_string(sandbox.path("c.toml")).unwrap();
    assert!(
        file.contains("max_publishers = 10\n") && !file.contains("\nservers ="),
        "{file}"
    );
}

#[test]
fn check_compares_loss_and_gaps() {
    let faults = json!([{ "setting": "leader restarted", "runs": [{ "lost": 9e5, "gaps": 0 }, { "lost": 11e5, "gaps": 0 }] }]);
    let check = with(&report(true, &[2_000.0]), "faults", faults);
    let sandbox = Sandbox::with(&[("check.json", &check)]);
    let found = run(
        &sandbox,
        "calibrate --reuse check.json --check reference --json",
    )
    .document();
    let [point] = &found["faults"].as_array().unwrap()[..] else {
        panic!("{found}");
    };
    assert_eq!(point["live"], json!({ "lost": 1e6, "gaps": 0.0 }));
    // The load is 6,000 messages.
    assert!((1.0..6_000.0).contains(&point["simulated"]["lost"].as_f64().unwrap()));
}

#[test]
fn capacity_carries_the_uncertainty() {
    let uncertain = SLOW.replace(
        "[measured]",
        "[uncertainty]\nserver.message_cost = [0.5, 1.25]\n[measured]",
    );
    let sandbox = Sandbox::with(&[("c.toml", &uncertain)]);
    let found = run(
        &sandbox,
        "capacity --flow 5 --duration 1s --calibration c.toml --json",
    )
    .expect(0)
    .document();
    let factor = |end: usize| {
        found["calibration_range_per_second"][end].as_f64().unwrap()
            / found["max_rate_per_second"].as_f64().unwrap()
    };
    assert!(
        (0.77..0.83).contains(&factor(0)) && (1.85..2.05).contains(&factor(1)),
        "{found}"
    );
}

#[test]
fn bad_input_is_rejected_before_any_load() {
    let sandbox = Sandbox::with(&[
        ("bad.toml", &SLOW.replace("pause", "pauses")),
        ("s.toml", "[[publishers]]"),
    ]);
    for (command, expected) in [
        ("calibrate", "--local 3"),
        ("calibrate --local 1 --out .", "is a folder"),
        (
            "calibrate --local 1 --check bad.toml",
            "bad.toml:4: cpu.pauses: unknown key; did you mean `pause`?",
        ),
        ("calibrate --reuse s.toml", "expected the calibrate.json"),
        ("sim --calibration s.toml", "is not a calibration"),
        (
            "sim --calibration missing.toml",
            "missing.toml: cannot be read",
        ),
        ("live --local 1 --calibration reference", "simulator only"),
        ("sim bad.toml", "pass it with --calibration"),
        ("tune --confirm", "needs real servers"),
    ] {
        let done = run(&sandbox, command).expect(2);
        assert!(done.err.contains(expected), "{command}: {}", done.err);
    }
}

#[test]
fn tune_measures_only_the_simulators_finalists() {
    let command =
        "tune --confirm --local 1 --messages 300 --set publishers.0.start=1ms --repeats 1 --json";
    let found = run(&Sandbox::new(), command).expect(0).document();
    let measured = found["candidates"].as_array().unwrap().len();
    assert_eq!(found["world"], "live");
    assert!((3..=6).contains(&measured) && found["simulated"]["searched"].as_u64() > Some(40));
    assert_eq!(
        found["simulated"]["candidates"].as_array().unwrap().len(),
        measured
    );
    assert_eq!(found["current"]["flow"], 100);
}

#[test]
fn the_reference_has_the_accuracy_that_the_readme_states() {
    let [runs, reference] = [
        "results/reference/check.json",
        "crates/scenario/src/reference.toml",
    ]
    .map(project);
    let check = Sandbox::new()
        .run(&[
            "calibrate",
            "--reuse",
            &runs,
            "--check",
            &reference,
            "--json",
        ])
        .expect(0)
        .document();
    let [readme, accuracy, guide] = ["README.md", "docs/accuracy.md", "docs/guides/calibrate.md"]
        .map(|page| std::fs::read_to_string(project(page)).unwrap());
    for (metric, digits) in [("throughput", 1), ("p99", 0)] {
        let [median, worst] = ["median_error", "worst_error"]
            .map(|key| 100.0 * check["accuracy"][metric][key].as_f64().unwrap());
        let claim = format!("**{median:.digits$} % for {metric}** (worst {worst:.0} %)");
        assert!(readme.contains(&claim), "the README lacks {claim}");
        let claim = format!("{median:.digits$} % at the median and {worst:.0} % at worst");
        assert!(accuracy.contains(&claim), "Accuracy lacks {claim}");
        let claim = format!("{metric} error {median:.1} % at the median");
        assert!(guide.contains(&claim), "the guide lacks {claim}");
    }
}

#[test]
fn capacity_warns_until_a_calibration_lifts_the_limit() {
    let (_, measured) = SLOW.split_once("[measured]").unwrap();
    let large =
        format!("format = 2\n[cpu]\ncores = 16\n[measured]{measured}max_server_rate = 5000000\n");
    let sandbox = Sandbox::with(&[("large.toml", &large)]);
    let load =
        "--nodes 1 --cores 16 --streams 10 --publishers 10 --size 64 --duration 50ms --calibration";
    let warns = |command: &str, calibration: &str| {
        let done = run(&sandbox, &format!("{command} {load} {calibration}"));
        done.expect(0)
            .out
            .contains("measurements support only 500k")
    };
    assert!(warns("capacity", "reference"));
    assert!(warns("sim", "reference"));
    assert!(!warns("sim", "large.toml"));
}

/// Fits a server with 16 cores on which one stream makes 2,000 msg/s, and 2, 8 and 32 streams make these rates.
fn fit_scaling(rates: [f64; 3]) -> Sandbox {
    let step = |(streams, rate): (u32, f64)| {
        json!({
            "replicas": 1, "publishers": streams, "payload": "1KiB", "flow": 2, "outstanding_acks": 2,
            "variant": { "streams": streams },
            "runs": [{ "throughput_per_second": rate, "p50_ns": 2e6, "p99_ns": 4e6 }],
        })
    };
    let steps: Vec<Value> = [2, 8, 32].into_iter().zip(rates).map(step).collect();
    let hosts =
        json!({ "description": "large", "shared": false, "cores": 16, "client_threads": 16 });
    let stored = with(
        &with(&report(false, &[2_000.0]), "hosts", hosts),
        "scaling",
        json!(steps),
    );
    let sandbox = Sandbox::with(&[("fit.json", &stored)]);
    run(&sandbox, "calibrate --reuse fit.json --out c.toml --json").expect(0);
    sandbox
}

#[test]
fn a_fit_levels_off_where_the_server_did() {
    let sandbox = fit_scaling([4_000.0, 16_000.0, 15_500.0]);
    let load = "--nodes 1 --cores 64 --streams 40 --publishers 40 --flow 2 --duration 2s";
    let result = run(&sandbox, &format!("sim {load} --calibration c.toml --json"))
        .expect(0)
        .document();
    let rate = result["throughput"]["messages_per_second"]
        .as_f64()
        .unwrap();
    assert!((15_000.0..16_500.0).contains(&rate), "{rate}");
}

#[test]
fn a_fit_records_the_rate_of_a_server_that_scales() {
    let sandbox = fit_scaling([4_000.0, 16_000.0, 900_000.0]);
    let file = std::fs::read_to_string(sandbox.path("c.toml")).unwrap();
    assert!(
        file.contains("max_server_rate = 900000\n") && !file.contains("contention"),
        "{file}"
    );
}

#[test]
fn a_profile_sets_the_cost_of_the_loop() {
    for profiled in [12_000.0, 50_000.0] {
        let mut stored: Value = serde_json::from_str(&report(false, &[2_000.0])).unwrap();
        stored["measurements"]["observations"][0]["profiles"] = json!([[profiled, 0, 0]]);
        let sandbox = Sandbox::with(&[("fit.json", &stored.to_string())]);
        let fit = run(&sandbox, "calibrate --reuse fit.json --out c.toml --json")
            .expect(0)
            .document();
        let simulated = fit["points"][0]["simulated"]["loop_ns"][0]
            .as_f64()
            .unwrap();
        assert!((0.8..1.25).contains(&(simulated / profiled)), "{simulated}");
    }
}
