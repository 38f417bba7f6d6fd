//! `hunt --baseline`.

use serde_json::Value;

use crate::sandbox::{CommandOutput, Sandbox, project};

fn hunt(sandbox: &Sandbox, seeds: &str, arguments: &[&str]) -> CommandOutput {
    let common = [
        "hunt",
        "--profile=go",
        "--repaired",
        "--json",
        "--seeds",
        seeds,
    ];
    sandbox.run(&[&common, arguments].concat())
}

fn names(list: &Value) -> Vec<String> {
    let entries = list.as_array().into_iter().flatten();
    let mut names: Vec<_> = entries
        .map(|entry| format!("{} {}", entry["kind"], entry["id"]))
        .collect();
    names.sort();
    names
}

#[test]
fn only_new_causes_fail() {
    let sandbox = Sandbox::new();
    let few = hunt(&sandbox, "1..3", &["--out=few"]).expect(1).document();
    let arguments = ["--baseline=few/hunt.json", "--junit=j.xml", "--out=more"];
    let junit = || std::fs::read_to_string(sandbox.path("j.xml")).unwrap();

    let same = hunt(&sandbox, "1..3", &arguments).expect(0).document();
    assert_eq!(names(&same["baseline"]["known"]), names(&few["findings"]));
    assert!(junit().contains("KNOWN") && !junit().contains("<failure"));

    let later = hunt(&sandbox, "3..20", &arguments).expect(1).document();
    let new = names(&later["baseline"]["new"]);
    assert_eq!(new, names(&later["findings"]));
    assert!(
        new.iter()
            .all(|name| !names(&few["findings"]).contains(name))
    );
    // One more case is that of the hunt as a whole.
    assert_eq!(junit().matches("<failure").count(), new.len() + 1);

    // A failed hunt does not accept its own findings.
    let again = hunt(
        &sandbox,
        "3..20",
        &["--baseline=more/hunt.json", "--out=more"],
    );
    assert_eq!(names(&again.expect(1).document()["baseline"]["new"]), new);

    let clean = [
        "hunt",
        "--repaired",
        "--seeds=1..3",
        "--baseline=few/hunt.json",
    ];
    let clean = sandbox.run(&clean).expect(0);
    assert!(clean.err.contains("another scenario"), "{}", clean.err);
    let gone = format!("0 known, {} no longer found", names(&few["findings"]).len());
    assert!(clean.out.contains(&gone), "{}", clean.out);
}

#[test]
fn reads_released_results() {
    let baseline = format!("--baseline={}", project("tests/released/c8044f4/hunt.json"));
    let done = hunt(&Sandbox::new(), "1..3", &[&baseline]).expect(0);
    assert!(done.err.contains("by name alone"), "{}", done.err);
    assert!(!names(&done.document()["baseline"]["known"]).is_empty());
}

#[test]
fn refuses_other_files() {
    let sandbox = Sandbox::with(&[("empty.json", "{}"), ("text.json", "findings")]);
    let result = project("tests/released/c8044f4/sim.json");
    for file in ["missing.json", "empty.json", "text.json", &result] {
        let err = hunt(&sandbox, "1..1", &["--baseline", file]).expect(2).err;
        assert!(
            err.contains(file) && err.contains("pass the hunt.json"),
            "{err}"
        );
    }
}
