//! `tidegate hunt`.

use serde_json::Value;
use tidegate::Scenario;

use crate::sandbox::{CommandOutput, Sandbox};

fn hunt(sandbox: &Sandbox, arguments: &str) -> CommandOutput {
    sandbox.run(
        &["hunt"]
            .into_iter()
            .chain(arguments.split(' '))
            .collect::<Vec<_>>(),
    )
}

/// Replays every finding in a new process, and returns the scenarios.
fn replay(sandbox: &Sandbox, report: &Value) -> Vec<Scenario> {
    let findings = report["findings"].as_array().unwrap();
    assert!(!findings.is_empty());
    let replay = |finding: &Value| {
        let file = finding["file"]
            .as_str()
            .unwrap_or_else(|| panic!("{finding:#}"));
        let result = sandbox.run(&["sim", file, "--json"]).expect(0).document();
        assert_eq!(result["verdict"], finding["kind"], "{finding:#}");
        assert_eq!(result["trace_hash"], finding["trace_hash"], "{finding:#}");
        assert!(sandbox.path(file).with_extension("html").is_file());
        Scenario::read(sandbox.path(file).to_str().unwrap()).unwrap()
    };
    findings.iter().map(replay).collect()
}

#[test]
fn findings_replay_and_do_not_depend_on_the_number_of_jobs() {
    let sandbox = Sandbox::with(&[("out/notes.txt", "mine")]);
    let arguments = "--profile jetstream-extra --server-version 2.14.0 --synthetic --seeds 1..40 --out out --json";
    let [one, three] = [1, 3].map(|jobs| {
        hunt(&sandbox, &format!("{arguments} --jobs {jobs}"))
            .expect(1)
            .document()
    });
    assert_eq!(one, three);
    assert_eq!(one["seeds"], 40);
    replay(&sandbox, &one);
    assert_eq!(sandbox.json("out/hunt.1/hunt.json"), one);
    assert!(sandbox.path("out/notes.txt").exists());
}

#[test]
fn shrinking_reduces_the_load_and_keeps_the_other_settings() {
    let text = r#"
        stream.storage = "memory"
        server.all_repaired = true
        [[publishers]]
        name = "quote \" backslash \\ delete \u007f é"
        gate = "before-publish"
        flow = 7
        outstanding_acks = 1
        count = 3
        messages = 900
        arrival = "replay"
        timestamps = { file = "times.txt", repeat_every = "2ms" }
    "#;
    let sandbox = Sandbox::with(&[("in/a.toml", text), ("in/times.txt", "0\n1ms\n")]);
    let report = hunt(&sandbox, "in/a.toml --seeds 1..6 --json")
        .expect(1)
        .document();
    let smallest = &replay(&sandbox, &report)[0].settings;
    let group = &smallest.publishers[0];
    assert_eq!((group.flow, group.outstanding_acks), (7, 1));
    assert_eq!(group.name, "quote \" backslash \\ delete \u{7f} é");
    assert!(
        smallest.faults.is_empty() && group.count * group.messages <= 7,
        "{report:#}"
    );
}

#[test]
fn the_real_rust_client_is_hunted_in_the_wire_lane() {
    let sandbox = Sandbox::new();
    let arguments = "--set publishers.0.client=jetstream-extra --outstanding-acks 1 --flow 4 --replicas 1 --seeds 1..4 --json";
    replay(&sandbox, &hunt(&sandbox, arguments).expect(1).document());
}

#[test]
fn a_blocked_commit_of_the_real_client_is_not_blamed_on_the_server() {
    let client = "[[publishers]]\nclient = 'jetstream-extra'\ncommit = 'message'\nflow = 1\ngap = 'ok'\nmessages = 3";
    for stream in ["replicas = 3", "discard = 'new'\nmax_messages = 1"] {
        let text = format!(
            "toml:server.all_repaired = true\nexpect.errors = [10077]\n[stream]\n{stream}\n{client}"
        );
        Sandbox::new().run(&["sim", &text, "--json"]).expect(0);
    }
}

#[test]
fn the_reference_client_is_clean_on_a_repaired_server() {
    let done = hunt(&Sandbox::new(), "--repaired --seeds 1..1500").expect(0);
    assert!(done.out.contains("above 1 in 501 "), "{}", done.out);
    assert!(!done.out.contains("Not reached"), "{}", done.out);
}

#[test]
fn invalid_input_is_rejected_before_anything_is_written() {
    let sandbox = Sandbox::new();
    for (arguments, message) in [
        ("--profile cobol", "javascript"),
        ("--server-version 2.9.0", "2.14.0"),
        ("--seeds 5..1", "A not above B"),
        ("--budget 0s", "positive duration"),
        ("--budget 1s --seeds 1..2", "cannot be used with"),
        ("--duration 5s", "--budget"),
        ("--messages 100M", "--messages 2000"),
        ("--set publishers.0.client=publish --gap ok", "with --gap"),
        ("go", "--profile go"),
        ("Rust", "--profile Rust"),
        ("--consumers 1", "does not apply"),
        ("--cause window-dedlock", "did you mean window-deadlock"),
        ("missing.toml", "cannot be read"),
    ] {
        let done = hunt(&sandbox, arguments).expect(2);
        assert!(done.err.contains(message), "{arguments}: {}", done.err);
    }
    assert!(!sandbox.path("results").exists());
}

#[test]
fn help_lists_only_the_flags_and_defaults_that_apply() {
    let help = hunt(&Sandbox::new(), "--help").expect(0).out;
    assert!(help.contains("publishers [default: varied]"), "{help}");
    for absent in ["--slo", "--duration", "--consumers", "--local"] {
        assert!(!help.contains(absent), "{absent}: {help}");
    }
    // A hunt varies neither the number of streams nor the cluster, nor its own timeout.
    let fixed = [
        "streams <",
        "nic <",
        "zones <",
        "zone-rtt <",
        "exec-timeout <",
    ];
    for flag in help
        .split("  --")
        .filter(|flag| flag.contains("[default: 1"))
    {
        assert!(fixed.iter().any(|name| flag.starts_with(name)), "{flag}");
    }
}

#[test]
fn commands_name_the_saved_file_and_its_replay_states_the_cause_once() {
    let sandbox = Sandbox::new();
    let arguments =
        "--profile rust --repaired --outstanding-acks 1 --flow 4 --replicas 1 --seeds 1..6 --out o";
    let out = hunt(&sandbox, arguments).expect(1).out;
    assert!(
        out.contains("tidegate live o/window-deadlock.toml --local 1"),
        "{out}"
    );
    let page = std::fs::read_to_string(sandbox.path("o/window-deadlock.html")).unwrap();
    assert!(page.contains("tidegate sim o/window-deadlock.toml"));
    assert!(page.contains("Client: "));
    let index = std::fs::read_to_string(sandbox.path("o/index.html")).unwrap();
    assert!(index.contains("<a href=\"./window-deadlock.html\">window-deadlock</a>"));
    let out = sandbox
        .run(&["sim", "o/window-deadlock.toml"])
        .expect(0)
        .out;
    assert_eq!(out.matches("blocks before sending").count(), 1, "{out}");
}

#[test]
fn cause_filter_decides_the_exit_code() {
    let sandbox = Sandbox::new();
    let arguments = "--profile rust --repaired --outstanding-acks 1 --flow 4 --replicas 1 --seeds 1..6 --json --cause";
    let found = hunt(&sandbox, &format!("{arguments} panic,window-deadlock")).expect(1);
    assert_eq!(found.document()["findings"][0]["id"], "window-deadlock");
    let other = hunt(&sandbox, &format!("{arguments} panic"))
        .expect(0)
        .document();
    let filtered = other["filtered"].as_array().unwrap();
    assert!(
        filtered
            .iter()
            .any(|cause| cause["id"] == "window-deadlock"),
        "{other:#}"
    );
}
