//! Files that a release wrote or shipped keep their meaning. The fixtures are never edited.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::process::Command;

use serde_json::Value;
use tidegate::{HuntReport, InputError, RunReport, Scenario};
use tidegate_report::ResultFile;

use crate::sandbox::Sandbox;

const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/1dbc15f");
const RESULTS: [&str; 5] = [
    "sim.json",
    "live.json",
    "seeds.json",
    "../8512c1e/sim.json",
    "../8512c1e/live.json",
];
/// Results with scenario keys that only a [`RunReport`] can hold.
const EXTENDED_RESULTS: [&str; 3] = [
    "../c8044f4/sim.json",
    "../c8044f4/live.json",
    "../c8044f4/checkpoint.json",
];
/// Format 2 scenarios whose trace was wrong in 0.1.1, with their corrected hashes. The changelog gives the reasons.
const CORRECTED: [(&str, &str); 6] = [
    ("sims/nats/leader-killed-gap-fail.toml", "b1db8ec285039967"),
    ("sims/nats/leader-killed-gap-ok.toml", "271e674e5d62c057"),
    ("sims/nats/leader-restarts.toml", "7e4e32d39b5236d4"),
    ("sims/nats/quorum-lost.toml", "46c81971725e8b0e"),
    ("sims/nats/rolling-restart.toml", "51b1b1c46c3e71a8"),
    ("sims/nats/server-restarts.toml", "1b516a1ba8b5256c"),
];

/// Runs a command that must succeed, and returns its stdout.
fn tidegate(arguments: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tidegate"));
    let output = command
        .current_dir(RELEASED)
        .args(arguments)
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {stderr}");
    String::from_utf8(output.stdout).unwrap()
}

fn fixture(name: &str) -> String {
    std::fs::read_to_string(format!("{RELEASED}/{name}")).unwrap()
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// Asserts that `new` has every value of `old`; it may have more fields.
fn assert_contains(new: &Value, old: &Value, path: &str) {
    match old {
        Value::Object(fields) => {
            for (key, old) in fields {
                let new = new
                    .get(key)
                    .unwrap_or_else(|| panic!("{path}.{key} is missing"));
                assert_contains(new, old, &format!("{path}.{key}"));
            }
        }
        Value::Array(items) => {
            assert_eq!(new.as_array().map(Vec::len), Some(items.len()), "{path}");
            for (index, old) in items.iter().enumerate() {
                assert_contains(&new[index], old, &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(new, old, "{path}"),
    }
}

#[test]
fn released_scenarios_keep_their_hashes_and_exit_codes() {
    let hashes = json(&fixture("hashes.json"));
    assert_eq!(hashes.as_object().unwrap().len(), 10);
    for (file, released) in hashes.as_object().unwrap() {
        assert_contains(&json(&tidegate(&["sim", file, "--json"])), released, file);
    }
}

#[test]
fn shipped_scenarios_keep_their_trace_hashes() {
    // A set, so that a file runs once if several releases pin the same hash.
    let mut pinned = BTreeSet::new();
    for (release, corrections) in [("8512c1e", CORRECTED.as_slice()), ("c8044f4", &[])] {
        let hashes = json(&fixture(&format!("../{release}/hashes.json")));
        for (file, released) in hashes.as_object().unwrap() {
            let corrected = corrections.iter().find(|(name, _)| name == file);
            let expected = corrected.map_or_else(|| released.as_str().unwrap(), |(_, hash)| hash);
            pinned.insert((file.clone(), expected.to_owned()));
        }
    }
    let mut changed = Vec::new();
    for (file, expected) in pinned {
        let path = crate::sandbox::project(&file);
        let hash = json(&tidegate(&["sim", &path, "--json"]))["trace_hash"].take();
        if hash != expected {
            changed.push(format!("{file}: {hash}"));
        }
    }
    assert_eq!(changed, [""; 0]);
}

#[test]
fn the_released_cluster_scenario_repeats_its_stored_run() {
    let released = json(&fixture("../c8044f4/sim.json"));
    // The latency of the preset has since been corrected.
    let new = json(&tidegate(&[
        "sim",
        "../c8044f4/cluster.toml",
        "--disk",
        "gp3,1ms",
        "--json",
    ]));
    for key in [
        "config",
        "extensions",
        "config_hash",
        "trace_hash",
        "verdict",
        "totals",
    ] {
        assert_contains(&new[key], &released[key], key);
    }
    assert_has_fields(&new, &released, "result");
}

#[test]
fn the_scenario_of_a_released_plan_keeps_its_hashes() {
    let result = json(&tidegate(&[
        "sim",
        "../c8044f4/plan-scenario.toml",
        "--json",
    ]));
    // What 0.1.2 prints for this file.
    assert_eq!(result["config_hash"], "453f54478125869e");
    assert_eq!(result["trace_hash"], "a46c544920cda357");
    assert_eq!(result["slo"][0]["met"], true);
}

#[test]
fn released_calibrations_supply_their_costs() {
    assert_supplies_its_costs("../8512c1e/calibration.toml");
    assert_supplies_its_costs("../c8044f4/calibration.toml");
}

fn assert_supplies_its_costs(file: &str) {
    let mut costs: Value = toml::from_str(&fixture(file)).unwrap();
    costs
        .as_object_mut()
        .unwrap()
        .retain(|table, _| !["format", "measured", "uncertainty"].contains(&table.as_str()));
    let explicit = costs.as_object().unwrap().iter().flat_map(|(table, keys)| {
        let keys = keys.as_object().unwrap().iter();
        keys.map(move |(key, value)| format!("--set={table}.{key}={value}"))
    });
    let explicit: Vec<_> = explicit.collect();
    let hash = |options: &[&str]| {
        let command = [
            &["sim", "--replicas=3", "--messages=500", "--json"],
            options,
        ]
        .concat();
        json(&tidegate(&command))["trace_hash"].take()
    };
    let calibrated = hash(&["--calibration", file]);
    assert_eq!(
        calibrated,
        hash(&explicit.iter().map(String::as_str).collect::<Vec<_>>())
    );
    assert_ne!(calibrated, hash(&[]));
}

#[test]
fn a_released_calibration_keeps_its_uncertainty_and_measured_range() {
    let text = fixture("../c8044f4/calibration.toml");
    let scenario =
        "about = \"Calibrated\"\ncalibration = \"costs.toml\"\n[[publishers]]\nmessages = 1\n";
    let sandbox = Sandbox::with(&[("costs.toml", &text), ("scenario.toml", scenario)]);
    let scenario = Scenario::read(sandbox.path("scenario.toml").to_str().unwrap()).unwrap();
    let calibration = scenario.calibration().unwrap();

    let released: Value = toml::from_str(&text).unwrap();
    let measured = serde_json::to_value(&calibration.measured).unwrap();
    assert_contains(&measured, &released["measured"], "measured");
    for (table, keys) in released["uncertainty"].as_object().unwrap() {
        for (key, factors) in keys.as_object().unwrap() {
            let key = format!("{table}.{key}");
            let loaded = serde_json::to_value(&calibration.uncertainty()[&key]).unwrap();
            assert_eq!(&loaded, factors, "{key}");
        }
    }
    assert_eq!(scenario.calibration_alternatives().unwrap().len(), 6);
}

/// The names and types of the fields, since a study's figures may be corrected.
fn assert_has_fields(new: &Value, old: &Value, path: &str) {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            for (key, old) in old {
                let path = format!("{path}.{key}");
                let new = new.get(key).unwrap_or_else(|| panic!("{path} is missing"));
                assert_has_fields(new, old, &path);
            }
        }
        (Value::Array(new), Value::Array(old)) => {
            if let (Some(new), Some(old)) = (new.first(), old.first()) {
                assert_has_fields(new, old, path);
            }
        }
        (_, Value::Null) => {}
        _ => assert_eq!(discriminant(new), discriminant(old), "{path}"),
    }
}

/// Repeats the command of a stored study with further `options`, beside the released catalogue.
fn repeat_study(released: &Value, options: &[&str]) -> Value {
    let sandbox = Sandbox::with(&[("catalog.csv", &fixture("../c8044f4/catalog.csv"))]);
    let command = released["replay"].as_str().unwrap().replace('\'', "");
    let mut arguments: Vec<_> = command.split(' ').skip(1).collect();
    arguments.extend(options);
    arguments.push("--json");
    sandbox.run(&arguments).expect(0).document()
}

#[test]
fn studies_keep_their_released_fields() {
    for name in ["../8512c1e/sweep.json", "../8512c1e/capacity.json"] {
        let released = json(&fixture(name));
        assert_has_fields(&repeat_study(&released, &[]), &released, name);
    }
}

#[test]
fn the_capacity_of_a_cluster_keeps_its_released_fields() {
    let released = json(&fixture("../c8044f4/capacity.json"));
    // Short runs give the same fields.
    let new = repeat_study(&released, &["--duration", "4s"]);
    assert_has_fields(&new, &released, "capacity");
}

#[test]
fn a_plan_reads_the_released_catalogue_and_keeps_its_fields() {
    let released = json(&fixture("../c8044f4/plan.json"));
    let new = repeat_study(&released, &["--out", "plan"]);
    assert_has_fields(&new, &released, "plan");
    assert_eq!(new["cost_period"], released["cost_period"]);
    for key in [
        "node_type",
        "cores",
        "memory_bytes",
        "nic_bits_per_second",
        "disk",
        "cost",
    ] {
        assert_eq!(
            new["recommended"][key], released["recommended"][key],
            "{key}"
        );
    }
}

#[test]
fn a_released_hunt_loads_whole_and_its_finding_replays() {
    let text = fixture("../c8044f4/hunt.json");
    let released = json(&text);
    let loaded: HuntReport = serde_json::from_str(&text).unwrap();
    assert_contains(&serde_json::to_value(loaded).unwrap(), &released, "hunt");

    let finding = &released["findings"][0];
    let sandbox = Sandbox::with(&[("finding.toml", finding["scenario"].as_str().unwrap())]);
    let replay = sandbox.run(&["sim", "finding.toml", "--json"]).expect(0);
    assert_eq!(replay.document()["trace_hash"], finding["trace_hash"]);
}

#[test]
fn a_new_result_has_every_released_field() {
    let mut released = json(&fixture("sim.json"));
    for varies in ["cost", "file", "replay", "tool_version"] {
        released.as_object_mut().unwrap().remove(varies).unwrap();
    }
    let new = json(&tidegate(&["sim", "quickstart.toml", "--json"]));
    assert_contains(&new, &released, "result");
}

#[test]
fn released_results_load_whole() {
    for name in RESULTS {
        let loaded = ResultFile::parse(name, &fixture(name)).unwrap();
        assert_contains(&json(&loaded.to_json()), &json(&fixture(name)), name);
    }
}

#[test]
fn released_results_keep_their_extensions_and_config_hash() {
    for name in EXTENDED_RESULTS {
        let text = fixture(name);
        let mut runs = Vec::new();
        RunReport::read_each(name, text.as_bytes(), |run| {
            runs.push(run);
            Ok::<_, InputError>(())
        })
        .unwrap();
        assert_eq!(runs.len(), 1, "{name}");
        let released = json(&text);
        assert_contains(&json(&runs[0].to_json()), &released, name);
        let recomputed = format!("{:016x}", runs[0].setup().config_hash());
        assert_eq!(released["config_hash"], recomputed, "{name}");
    }
}

#[test]
fn released_results_can_be_reported_and_compared() {
    for name in RESULTS.into_iter().chain(EXTENDED_RESULTS) {
        let folder = tempfile::tempdir().unwrap();
        tidegate(&[
            "report",
            name,
            "--charts",
            "none",
            "--out",
            folder.path().to_str().unwrap(),
        ]);
        let mut files = folder
            .path()
            .read_dir()
            .unwrap()
            .map(|entry| entry.unwrap().path());
        assert!(files.any(|path| path.extension() == Some("html".as_ref())));
        let comparison = json(&tidegate(&["compare", name, name, "--json"]));
        assert_eq!(comparison["candidates"].as_array().unwrap().len(), 1);
    }
}
