//! Every key reaches every run and output, and only the key that an override names is changed.

use serde_json::{Value, json};
use tidegate::{PlanOptions, RunOptions, Scenario, Target};

use crate::sandbox::Sandbox;

fn run(sandbox: &Sandbox, command: &str) -> Value {
    let arguments: Vec<_> = command.split(' ').chain(["--json"]).collect();
    sandbox.run(&arguments).expect(0).document()
}

fn read(sandbox: &Sandbox, name: &str) -> String {
    String::from_utf8_lossy(&std::fs::read(sandbox.path(name)).unwrap()).into_owned()
}

#[test]
fn only_an_override_of_the_arrivals_changes_them() {
    let sandbox = Sandbox::new();
    let sim = "sim --publishers 20 --rate 2k --duration 100ms";
    let spread = |set: &str| {
        let result = run(&sandbox, &format!("{sim} --set {set}"));
        result["extensions"]["publishers"][0]["spread"].clone()
    };
    assert_eq!(spread("stream.name=arrivals"), true);
    assert_eq!(spread("arrival=Constant"), true);
    assert_eq!(spread("arrival=Poisson"), Value::Null);

    let plan = "plan --rate 2k --publishers 20 --duration 200ms --quick --repeats 1 --out p";
    for (set, arrival) in [
        ("stream.name=arrivals", "poisson"),
        ("about=spread", "poisson"),
        ("arrival=constant", "constant"),
    ] {
        run(&sandbox, &format!("{plan} --set {set}"));
        let planned = read(&sandbox, "p/plan-scenario.toml");
        assert!(
            planned.contains(&format!("arrival = \"{arrival}\"")),
            "{set}: {planned}"
        );
    }
}

#[test]
fn plan_and_its_library_call_agree() {
    for arrival in ["constant", "poisson"] {
        let text = format!(
            "[[publishers]]\ncount = 4\narrival = '{arrival}'\nrate_per_second = 500\nstop = '200ms'"
        );
        let sandbox = Sandbox::with(&[("s.toml", &text)]);
        let printed = run(&sandbox, "plan s.toml --quick --repeats 1 --out p");
        let scenario = Scenario::parse("s.toml", &text).unwrap();
        let options = PlanOptions::default().quick(true).repeats(1).folder("p");
        // Both go through text, because parsing may round the last digit of a number.
        let returned = json!(tidegate::plan(&scenario, options).unwrap()).to_string();
        let returned: Value = serde_json::from_str(&returned).unwrap();
        assert!(printed["recommended"].is_object());
        for key in ["config_hash", "recommended"] {
            assert_eq!(printed[key], returned[key], "{arrival}: {key}");
        }
    }
}

#[test]
fn tune_keeps_the_keys_of_unnamed_groups() {
    let group = |flow| {
        format!(
            "[[publishers]]\ncount = 20\nflow = {flow}\narrival = 'constant'\nrate_per_second = 100\n\
             spread = true\nstop = '1s'\n"
        )
    };
    let sandbox = Sandbox::with(&[("s.toml", &(group(10) + &group(2)))]);
    let tuning = run(&sandbox, "tune s.toml");
    let candidates = tuning["candidates"].as_array().unwrap();
    assert!(candidates.iter().any(|candidate| candidate["flow"] == 2));
    for candidate in candidates {
        let warnings = candidate["warnings"].to_string();
        assert!(!warnings.contains("synchronized-publishers"), "{candidate}");
    }
}

const LAME_DUCK: &str = "stream.replicas = 3\nexpect.errors = [503]\n\
    faults = [{ action = 'lame-duck', from = '1s', until = '3s' }, { action = 'lame-duck', from = '9m' }]\n\
    publishers = [{ gap = 'ok', arrival = 'constant', rate_per_second = 100, stop = '4s' }]";

#[test]
fn every_export_names_lame_duck_mode() {
    let sandbox = Sandbox::with(&[("s.toml", LAME_DUCK)]);
    for command in [
        "sim s.toml --out run --trace t.perfetto.json",
        "report run --data all --out pages",
        "compare run run --out pages",
    ] {
        let output = sandbox.run(&command.split(' ').collect::<Vec<_>>());
        assert!(matches!(output.code, Some(0 | 1)), "{}", output.err);
        assert!(!output.out.contains("restart"), "{}", output.out);
    }
    let pages = std::fs::read_dir(sandbox.path("pages")).unwrap();
    let mut files: Vec<String> = pages
        .map(|entry| format!("pages/{}", entry.unwrap().file_name().display()))
        .filter(|name| {
            [".csv", ".parquet", ".html"]
                .iter()
                .any(|end| name.ends_with(end))
        })
        .collect();
    files.push("t.perfetto.json".to_owned());
    assert_eq!(files.len(), 5, "{files:?}");
    for file in files {
        let text = read(&sandbox, &file);
        assert!(
            text.contains("lame-duck") || text.contains("lame duck"),
            "{file}"
        );
        for name in [":restart", ": restart", "(restart)", "server restarted"] {
            assert!(!text.contains(name), "{file}: {name}");
        }
    }
}

#[test]
fn a_bare_result_says_which_key_it_lacks() {
    let scenario =
        Scenario::parse("s.toml", "cluster.cores = 4\n[[publishers]]\nmessages = 10").unwrap();
    let result = tidegate::run(&scenario, Target::Simulator, RunOptions::default()).unwrap();
    assert!(result.notes.concat().contains("`config` lacks cluster"));
}
