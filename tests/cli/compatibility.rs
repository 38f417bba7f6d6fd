//! Files that a release wrote or shipped keep their meaning. The fixtures are never edited.

use std::process::Command;

use serde_json::Value;
use tidegate_report::ResultFile;

const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/1dbc15f");
const RESULTS: [&str; 3] = ["sim.json", "live.json", "seeds.json"];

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
fn released_results_can_be_reported_and_compared() {
    for name in RESULTS {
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
