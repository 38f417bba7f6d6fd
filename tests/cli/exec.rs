//! `sim --exec` and `hunt --exec`: real programs in simulated time.

#[path = "../clients/packages.rs"]
pub(crate) mod packages;

use std::io::ErrorKind;
use std::net::TcpListener;

use serde_json::{Value, json};

use crate::sandbox::{CommandOutput, Sandbox, project, signal, until, wait};
use crate::served::is_installed;

/// Tests must pass on a busy machine.
pub(crate) const PATIENT: &str = "--exec-timeout=100s";
const CALM: &str = "toml:[[publishers]]\nflow = 5\nmessages = 19";
const LEADER_KILL: &str = "toml:stream.replicas = 3\nfaults = [{ action = 'kill', after = 'message', nth = 20, from = '0s', until = '3s' }]\n\
                           [[publishers]]\nflow = 5\nmessages = 60\ngap = 'ok'\nack_timeout = '30s'";

macro_rules! require {
    ($tool:expr) => {
        match $tool {
            Some(found) => found,
            None => {
                let why = concat!("no ", stringify!($tool));
                return crate::served::report_skipped(module_path!(), why);
            }
        }
    };
}
pub(crate) use require;

pub(crate) fn installed(program: &str) -> Option<()> {
    is_installed(program, "--version").then_some(())
}

fn sim(command: &str, arguments: &[&str]) -> CommandOutput {
    Sandbox::new().run(&[&["sim", "--exec", command, PATIENT], arguments].concat())
}

/// The result of [`CALM`] with these overrides.
fn result(command: &str, overrides: &[&str]) -> Value {
    let mut arguments = vec![CALM, "--json"];
    arguments.extend(overrides.iter().flat_map(|change| ["--set", change]));
    let done = sim(command, &arguments);
    assert!(matches!(done.code, Some(0 | 1)), "{}", done.err);
    done.document()
}

pub(crate) fn causes(result: &Value) -> Vec<&str> {
    let lists = ["violations", "stalls"].map(|key| result[key].as_array().unwrap());
    let found = lists.into_iter().flatten();
    found.map(|one| one["cause"].as_str().unwrap()).collect()
}

fn drop_frame(frame: &str, nth: u32) -> String {
    format!("faults=[{{action='drop',frame='{frame}',nth={nth}}}]")
}

fn plain(flaw: &str) -> String {
    format!("node '{}' {flaw}", project("tests/clients/plain.mjs"))
}

/// Checks a fault-free run, a replay through a leader kill, and one known bug.
fn check_client(command: &str, overrides: &[&str], cause: &str) {
    let calm = result(command, &[]);
    assert_eq!(calm["verdict"], "pass", "{calm}");
    assert_eq!(calm["totals"]["acknowledged"], 19);
    let out = sim(command, &[LEADER_KILL, "--check-determinism"])
        .expect(0)
        .out;
    assert!(out.contains("equal in three runs"), "{out}");
    assert_eq!(causes(&result(command, overrides)), [cause]);
}

#[test]
fn javascript_client_runs() {
    let lost = [
        "publishers.0.outstanding_acks=1",
        &drop_frame("flow-ack", 2),
    ];
    let command = require!(packages::node("publish.mjs"));
    check_client(&command, &lost, "flow-ack-lost-no-ping");
}

#[test]
fn python_clients_run() {
    let command = require!(packages::PYTHON.as_ref());
    check_client(
        command,
        &[&drop_frame("flow-ack", 1)],
        "first-ack-lost-no-ping",
    );
    let natsio = result(&format!("{command} natsio"), &[&drop_frame("pub-ack", 1)]);
    assert_eq!(causes(&natsio), ["unknown-batch-after-commit"]);
    let nowhere = ["publishers.0.outside_stream=true", "publishers.0.subject=x"];
    assert_eq!(causes(&result(command, &nowhere)), ["status-misread"]);
    assert_eq!(
        causes(&result(&format!("{command} natsio"), &nowhere)),
        [""; 0]
    );
}

/// Go's scheduler is not seeded, so this compares verdicts and not traces.
#[test]
fn go_client_runs() {
    let command = require!(packages::GO.as_ref());
    assert_eq!(result(command, &[])["totals"]["acknowledged"], 19);
    let short = result(
        command,
        &["publishers.0.commit=message", &drop_frame("message", 18)],
    );
    assert_eq!(causes(&short), ["success-with-missing-messages"]);
    let in_doubt = result(command, &[&drop_frame("pub-ack", 1)]);
    assert_eq!(causes(&in_doubt), ["unknown-batch-after-commit"]);
    // The ping timer fires while nats.go holds its mutex for a slow handshake.
    let faults = "faults=[{action='slow',from='0s',delay='300ms'},{action='cut',after='message',nth=3,from='0s',until='10ms'}]";
    let gap = "publishers.0.gap=ok";
    let reconnected = result(command, &[faults, gap, "publishers.0.ack_timeout=8s"]);
    assert_eq!(reconnected["verdict"], "pass", "{reconnected}");
}

#[test]
fn object_upload_meets_faults() {
    let command = require!(packages::node("upload.mjs"));
    let stored = sim(&command, &[CALM, "--json"]).expect(0).err;
    assert!(
        stored.contains(r#"{"outcome":"stored","chunks":19}"#),
        "{stored}"
    );
    let lost = result(&command, &[&drop_frame("flow-ack", 1)]);
    assert_eq!(causes(&lost), ["first-ack-lost-no-ping"]);
}

#[test]
fn hunt_finding_replays() {
    let command = require!(packages::node("publish.mjs"));
    let sandbox = Sandbox::new();
    let cause = "--cause=first-ack-lost-no-ping";
    let hunt = [
        "hunt",
        "--exec",
        &command,
        PATIENT,
        "--seeds=2..2",
        cause,
        "--json",
    ];
    let report = sandbox.run(&hunt).expect(1).document();
    let finding = &report["findings"][0];
    assert_eq!(
        (&finding["faults"], &finding["messages"]),
        (&json!(1), &json!(1))
    );
    assert_eq!(finding["command"], command);
    let notes = finding["notes"].to_string();
    assert!(
        notes.contains("10 of 10 replays, with one trace"),
        "{notes}"
    );

    let file = finding["file"].as_str().unwrap();
    let replay = sandbox.run(&["sim", file, "--exec", &command, PATIENT, "--json"]);
    assert_eq!(
        replay.expect(0).document()["trace_hash"],
        finding["trace_hash"]
    );
    // The file alone starts no command, and the built-in publisher pings.
    sandbox.run(&["sim", file, "--json"]).expect(1);
}

#[test]
fn slow_link_excuses_only_timeouts() {
    require!(installed("node"));
    for (flaw, latency, code) in [("none", "400ms", 1), ("none", "1s", 0), ("quit", "1s", 1)] {
        let scenario = format!("toml:faults = []\nnetwork.latency = '{latency}'\n[[publishers]]");
        let only = ["--seeds=1..1", "--cause=failure-without-fault", "--json"];
        let hunt = ["hunt", &scenario, "--exec", &plain(flaw), PATIENT];
        Sandbox::new()
            .run(&[&hunt[..], &only].concat())
            .expect(code);
    }
}

#[test]
fn traffic_alone_shows_stalls() {
    require!(installed("node"));
    let stalled = result(&plain("none"), &[&drop_frame("flow-ack", 3)]);
    assert_eq!(causes(&stalled), ["flow-ack-lost-no-ping"]);
    let slow = result(
        &plain("none"),
        &["faults=[{action='hold',after='message',nth=10,from='0s',until='2s'}]"],
    );
    assert_eq!(
        (&slow["verdict"], causes(&slow)),
        (&json!("failed"), vec![])
    );
}

#[test]
fn report_reveals_false_success() {
    require!(installed("node"));
    let lost = drop_frame("message", 11);
    assert_eq!(result(&plain("none"), &[&lost])["verdict"], "failed");
    assert_eq!(
        causes(&result(&plain("report"), &[&lost])),
        ["success-with-missing-messages"]
    );
}

#[test]
fn seed_decides_clock_and_randomness() {
    require!(installed("node"));
    let printed = |seed| sim(&plain("none"), &[CALM, "--json", seed]).expect(0).err;
    let first = printed("--seed=1");
    assert!(first.contains(" 2027-01-15T08:00:00.0"), "{first}");
    assert_eq!(first, printed("--seed=1"));
    assert_ne!(first, printed("--seed=2"));
}

#[test]
fn each_publisher_is_a_process() {
    require!(installed("node"));
    let three = result(
        &plain("none"),
        &["publishers.0.count=3", "publishers.0.stagger=1s"],
    );
    assert_eq!(three["totals"]["acknowledged"], 36);
}

#[test]
fn crash_is_no_stall() {
    require!(installed("node"));
    for (flaw, message) in [("crash", "status 1: TypeError"), ("signal", "signal 9")] {
        let crashed = result(&plain(flaw), &[&drop_frame("flow-ack", 3)]);
        assert_eq!(causes(&crashed), ["publisher-panicked"]);
        assert!(
            crashed["violations"].to_string().contains(message),
            "{crashed}"
        );
    }
}

#[test]
fn escapes_are_named() {
    require!(installed("node").and_then(|()| installed("python3")));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let port = listener.local_addr().unwrap().port();
    let node = |code: &str| format!("node -e 'try {{ {code} }} catch {{}}'");
    let python = |code: &str| format!("python3 -c 'import asyncio, os, socket; {code}'");
    let address = format!("127.0.0.1:{port}");
    for (command, message) in [
        (
            node(&format!(r#"require("net").connect({port}, "127.0.0.1")"#)),
            address.as_str(),
        ),
        (
            node(r#"require("child_process").execSync("true")"#),
            "subprocess",
        ),
        (
            node(r#"new (require("worker_threads").Worker)("", { eval: true })"#),
            "thread",
        ),
        (
            python(&format!(
                r#"asyncio.run(asyncio.open_connection("127.0.0.1", {port}))"#
            )),
            &address,
        ),
        (
            python(&format!(
                r#"socket.create_connection(("127.0.0.1", {port}))"#
            )),
            "real socket",
        ),
        (python(r#"os.system("true")"#), "subprocess"),
        (
            python("import _thread; _thread.start_new_thread(print, ())"),
            "thread",
        ),
    ] {
        let err = sim(&command, &[CALM]).expect(2).err;
        assert!(
            err.contains("left the simulation") && err.contains(message),
            "{err}"
        );
    }
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn protocol_errors_are_named() {
    let says = |frames: &str| format!("printf '{frames}' >&4; cat <&3 >/dev/null");
    for (command, message) in [
        (" ".to_owned(), "--exec is empty"),
        ("./missing".to_owned(), "not found"),
        ("true".to_owned(), "no program joined"),
        ("echo HELLO 1 >&4".to_owned(), "exited without connecting"),
        (says(r"HELLO 2\n"), "version 2"),
        (says(r"HELLO 1\nHELLO 1\n"), "second program"),
        (says(r"HELLO 1\nWAIT\n"), "unknown frame \"WAIT\""),
        (says(r"HELLO 1\nIDLE 0\n"), "not in the future"),
        (says(r"HELLO 1\nTIME 9\n"), "outside the range"),
        (says(r"HELLO 1\nIDLE never\n"), "did not connect"),
        (
            says(r"HELLO 1\nDIAL 1\nWRITE 1 4\nGET\nIDLE never\n"),
            "NATS protocol",
        ),
    ] {
        let err = sim(&command, &[CALM]).expect(2).err;
        assert!(err.contains(message), "{command}: {err}");
    }
}

#[test]
fn busy_command_is_killed() {
    let command = "echo HELLO 1 >&4; sleep 900 & echo $! >pid; mv pid started; wait";
    let is_gone = |sandbox: &Sandbox| {
        let pid = std::fs::read_to_string(sandbox.path("started")).unwrap_or_default();
        let state = std::fs::read_to_string(format!("/proc/{}/status", pid.trim()));
        state.ok().is_none_or(|state| state.contains("State:\tZ"))
    };
    let sandbox = Sandbox::new();
    let done = sandbox.run(&["sim", CALM, "--exec", command, "--exec-timeout=1s"]);
    assert!(done.expect(2).err.contains("busy loop"));
    until("the end of the process group", || is_gone(&sandbox));

    let sandbox = Sandbox::new();
    let child = sandbox
        .command(&["sim", CALM, "--exec", command, PATIENT])
        .spawn();
    let child = child.unwrap();
    until("the command", || sandbox.path("started").exists());
    signal(&child, "TERM");
    wait(child).expect(143);
    until("the end of the process group", || is_gone(&sandbox));
}
