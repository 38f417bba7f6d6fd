//! Programs that publish atomic batches, under `--exec` in every command.

use std::path::Path;

use serde_json::{Value, json};

use crate::common::servers::server_binary;
use crate::exec::{PATIENT, causes, installed, packages, require};
use crate::exec_applications::plant;
use crate::sandbox::{CommandOutput, Sandbox, project};

/// The long timeouts keep a busy machine from changing a run in real time.
const CALM: &str = "format = 2\nstream.allow_atomic = true\n\
                    [[publishers]]\nclient = 'atomic'\nmessages = 3\nack_timeout = '100s'\n";
const LOST_MESSAGE: &str = "[[faults]]\naction = 'drop'\nframe = 'message'\nnth = 2\n\
                            [expect]\nerrors = [10176]\n";
const LOST_PUB_ACK: &str = "[[faults]]\naction = 'drop'\nframe = 'pub-ack'\n";
const IGNORED: [&str; 1] = ["failed-batch-ignored"];
const TWICE: [&str; 1] = ["batch-stored-twice"];
const NONE: [&str; 0] = [];

/// Runs a tidegate command on [`CALM`] followed by `more`.
fn run(arguments: &[&str], more: &str, command: &str) -> CommandOutput {
    let sandbox = Sandbox::with(&[("s.toml", &[CALM, more].concat())]);
    let patient: &[&str] = if arguments[0] == "serve" {
        &["--timeout=100s", "--set=server.batch_idle_timeout=10m"]
    } else {
        &[PATIENT]
    };
    let rest = ["s.toml", "--json", "--exec", command];
    let mut process = sandbox.command(&[arguments, patient, &rest].concat());
    if arguments[0] == "live" {
        process.env("NATS_SERVER", server_binary());
    }
    crate::sandbox::wait(process.spawn().unwrap())
}

fn simulate(more: &str, command: &str) -> Value {
    let done = run(&["sim"], more, command);
    assert!(matches!(done.code, Some(0 | 1)), "{}", done.err);
    done.document()
}

fn serve(more: &str, command: &str, code: i32) -> Value {
    run(&["serve"], more, command).expect(code).document()["runs"][0].clone()
}

/// Checks that a correct program stores its batch once, whichever frame is lost.
fn check_correct(command: &str) {
    for (more, verdict) in [
        ("", "pass"),
        (LOST_MESSAGE, "pass"),
        (LOST_PUB_ACK, "failed"),
    ] {
        let result = simulate(more, command);
        assert_eq!(causes(&result), NONE, "{result}");
        assert_eq!(result["verdict"], verdict, "{result}");
        assert_eq!(result["totals"]["stored"], 3);
    }
}

/// The command of the JavaScript example, with `wrong` in place of `correct`.
fn javascript_with(name: &str, correct: &str, wrong: &str) -> Option<String> {
    let folder = packages::JAVASCRIPT.as_ref()?;
    plant(
        &folder.join("atomic.mjs"),
        &folder.join(name),
        correct,
        wrong,
    );
    packages::node(name)
}

/// The Go example, and copies that print success after any error and that retry without message IDs.
fn go_programs(sandbox: &Sandbox) -> Option<[String; 3]> {
    packages::GO.as_ref()?;
    let source = project("examples/go/atomic/main.go");
    let (first, second) = (sandbox.path("first.go"), sandbox.path("main.go"));
    // One binary has both bugs, because each link takes a second.
    let careless = r#"if err == nil || os.Getenv("BUG") == "careless" ||"#;
    plant(Path::new(&source), &first, "if err == nil ||", careless);
    let blind = r#"if os.Getenv("BUG") == "blind" { header = nil }; messages = append("#;
    plant(&first, &second, "messages = append(", blind);
    let binary = packages::build_go(&second, &sandbox.path("atomic"));
    Some(["none", "careless", "blind"].map(|bug| format!("BUG={bug} {binary}")))
}

#[test]
fn serve_passes_a_correct_atomic_client() {
    let command = require!(packages::node("atomic.mjs"));
    let result = serve("", &command, 0);
    assert_eq!(result["verdict"], "pass");
    let totals = &result["totals"];
    assert_eq!([&totals["stored"], &totals["acknowledged"]], [3, 3]);

    let retried = serve(LOST_MESSAGE, &command, 0);
    assert_eq!(retried["totals"]["errors"], json!({ "10176": 1 }));
    assert_eq!(retried["totals"]["stored"], 3);
}

#[test]
fn serve_fails_planted_bugs() {
    let careless = javascript_with("careless.mjs", "process.exitCode = 1", "console.log('ok')");
    let rejected = "[[faults]]\naction = 'drop'\nframe = 'message'\nnth = 2\n\
                    [[faults]]\naction = 'drop'\nframe = 'message'\nnth = 5\n\
                    [[faults]]\naction = 'drop'\nframe = 'message'\nnth = 8\n\
                    [expect]\nerrors = [10176]\n";
    let result = serve(rejected, &require!(careless), 1);
    assert_eq!(causes(&result), IGNORED);

    let idle = require!(javascript_with("idle.mjs", "await publish(number);", ""));
    let unmet = serve("", &idle, 1)["unmet"].to_string();
    assert!(unmet.contains("no atomic batch"), "{unmet}");
    let err = run(&["sim"], "", &idle).expect(2).err;
    assert!(err.contains("no atomic batch"), "{err}");

    let nowhere = "subject = 'nowhere'\noutside_stream = true\n";
    let result = serve(nowhere, &require!(packages::node("atomic.mjs")), 1);
    assert_eq!(result["totals"]["errors"], json!({ "503": 3 }));
}

#[test]
fn javascript_and_python_clients_run() {
    check_correct(&require!(packages::node("atomic.mjs")));
    let (python, folder) = require!(packages::PYTHON_EXAMPLES.as_ref());
    check_correct(&format!("'{python}' '{}/atomic.py'", folder.display()));
}

#[test]
fn go_client_and_its_planted_bugs_run_everywhere() {
    let sandbox = Sandbox::new();
    let [correct, careless, blind] = require!(go_programs(&sandbox));
    check_correct(&correct);
    assert_eq!(causes(&simulate(LOST_MESSAGE, &careless)), IGNORED);
    assert_eq!(causes(&simulate(LOST_PUB_ACK, &blind)), TWICE);

    // Seeds 1 to 10 are the directed failures, and 879 flushes abandoned batches after a reconnect.
    let hunt = |command: &str, seeds: &str| {
        let options = ["--client=atomic", "--synthetic", "--json", PATIENT, seeds];
        sandbox.run(&[&["hunt", "--exec", command], &options[..]].concat())
    };
    hunt(&correct, "--seeds=1..20").expect(0);
    hunt(&correct, "--seeds=879..879").expect(0);
    for (command, seeds, cause) in [
        (&careless, "--seeds=1..1", IGNORED),
        (&blind, "--seeds=2..2", TWICE),
    ] {
        let report = hunt(command, seeds).expect(1).document();
        let finding = &report["findings"][0];
        assert_eq!(finding["id"], cause[0], "{report}");
        let notes = finding["notes"].to_string();
        assert!(notes.contains("recurred in 10 of 10"), "{notes}");
    }
    let err = sandbox.run(&["hunt", PATIENT, "--exec", &correct]);
    assert!(err.expect(2).err.contains("add --client atomic"));

    let live = |command| run(&["live", "--local=1"], LOST_MESSAGE, command).document();
    let retried = live(&correct);
    assert_eq!(causes(&retried), NONE, "{retried}");
    assert_eq!(retried["totals"]["stored"], 3);
    assert_eq!(causes(&live(&careless)), IGNORED);
}

#[test]
fn retries_are_judged_whatever_their_shape() {
    let folder = require!(packages::JAVASCRIPT.as_ref());
    std::fs::copy(
        project("tests/clients/ledger.mjs"),
        folder.join("ledger.mjs"),
    )
    .unwrap();
    let ledger = require!(packages::node("ledger.mjs"));
    for (variant, more, expected) in [
        ("", LOST_PUB_ACK, &NONE[..]),
        ("concurrent", LOST_PUB_ACK, &NONE),
        ("grow", LOST_PUB_ACK, &IGNORED),
        ("reuse", "", &IGNORED),
        ("singly", LOST_PUB_ACK, &TWICE),
        ("split", LOST_PUB_ACK, &TWICE),
        ("split", LOST_MESSAGE, &NONE),
        ("singly marker", LOST_PUB_ACK, &TWICE),
        ("split marker", LOST_PUB_ACK, &TWICE),
        ("split marker", LOST_MESSAGE, &NONE),
    ] {
        let result = simulate(more, &format!("{ledger} {variant}"));
        assert_eq!(causes(&result), expected, "{variant}");
    }
    for (fault, is_doubted) in [(LOST_PUB_ACK, true), (LOST_MESSAGE, false)] {
        let result = simulate(
            &format!("batches = 3\n{fault}"),
            &format!("{ledger} singly constant"),
        );
        assert_eq!(causes(&result), NONE);
        let warnings = result["warnings"].to_string();
        assert_eq!(
            warnings.contains("retries-not-judged"),
            is_doubted,
            "{warnings}"
        );
    }
    let power_loss = format!(
        "{LOST_PUB_ACK}[[faults]]\naction = 'power-loss'\nrole = 'leader'\nfrom = '500ms'\nuntil = '1s'"
    );
    let result = run(&["sim", "--strict"], &power_loss, &ledger)
        .expect(1)
        .document();
    let unmet = result["unmet"].to_string();
    assert!(
        unmet.contains("the stream has lost or removed messages"),
        "{unmet}"
    );
    let concurrent = format!("{ledger} concurrent");
    let hunt = [
        "hunt",
        "--client=atomic",
        "--seeds=1..20",
        PATIENT,
        "--exec",
    ];
    Sandbox::new()
        .run(&[&hunt[..], &[&concurrent]].concat())
        .expect(0);
}

#[test]
fn reported_calls_and_hangs_are_judged() {
    require!(installed("node"));
    let client = |flaw| format!("node '{}' {flaw}", project("tests/clients/bare_atomic.mjs"));
    let nowhere = "subject = 'nowhere'\noutside_stream = true\n";
    for (flaw, more, expected) in [
        ("none", LOST_MESSAGE, &NONE[..]),
        ("none", LOST_PUB_ACK, &NONE),
        ("none", nowhere, &NONE),
        ("succeed", LOST_MESSAGE, &["success-for-unstored-batch"]),
        ("reject", LOST_PUB_ACK, &["failure-for-stored-batch"]),
        ("cancel", nowhere, &["status-misread"]),
        ("wait", LOST_PUB_ACK, &["no-deadline"]),
        ("repeat", "", &TWICE),
        ("repeat", "batches = 2\n", &NONE),
        ("crash", "", &["publisher-panicked"]),
    ] {
        let done = run(&["sim", "--set=time_limit=200s"], more, &client(flaw));
        assert_eq!(causes(&done.document()), expected, "{flaw}");
    }
    assert_eq!(causes(&serve("", &client("repeat"), 1)), TWICE);
}
