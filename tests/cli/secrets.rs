//! Secrets in settings and commands reach no output, and replays take them from the environment.

use std::path::Path;
use std::process::Command;

use crate::common::servers::server_binary;
use crate::sandbox::{CommandOutput, Sandbox, project, signal, until, wait};
use crate::served::{is_installed, report_skipped};

/// Every planted secret contains this.
const MARKER: &str = "MARKER";
const KEY_VARIABLE: &str = "TIDEGATE_SECRET_JETSTREAM_KEY";
const SCENARIO: &str = "[server.extra]\njetstream = { cipher = 'aes', key = 'MARKER-file' }\nmappings = { 'a.>' = 'b.>' }\n\
                        [[publishers]]\ncount = 1\n";
const SET: &str = "--set server.extra.jetstream.prev_key=MARKER-set";
const VARY: &str = "--vary server.extra.jetstream.key=MARKER-a,MARKER-b";
const REPORTS: &str = "--out out --markdown out/s.md --junit out/s.xml";
const EXEC: &str = "--exec 'NATS_SEED=MARKER1 OTHER=MARKER-2 node p.cjs --seed MARKER3 --password=MARKER4 bob:MARKER5@nats:4222 --keys 1000'";
/// Sends a secret to the server, and fails with an error that quotes all of them.
const PROGRAM: &str = r#"
const { NATS_URL, NATS_SEED, OTHER } = process.env;
const socket = require("net").connect(new URL(NATS_URL).port, "127.0.0.1");
socket.once("data", () => {
  socket.write(`CONNECT {"verbose":false,"auth_token":"${NATS_SEED}"}\r\nPING\r\n`);
  socket.once("data", () => { throw new Error([NATS_SEED, OTHER, ...process.argv.slice(2)].join(" ")); });
});
"#;

/// A folder with the inputs, in which the commands write only to `out`.
fn sandbox() -> Sandbox {
    let sandbox = Sandbox::with(&[
        ("in.toml", SCENARIO),
        (
            "unquoted.toml",
            "[server.extra]\njetstream.key = MARKER-bare\n",
        ),
        ("p.cjs", PROGRAM),
    ]);
    std::fs::create_dir(sandbox.path("out")).unwrap();
    sandbox
}

/// A shell command in which `tidegate` is the binary under test.
fn shell(sandbox: &Sandbox, line: &str) -> Command {
    let mut command = Command::new("sh");
    command
        .args([
            "-c",
            &format!("tidegate() {{ exec \"$0\" \"$@\"; }}; {line}"),
        ])
        .arg(env!("CARGO_BIN_EXE_tidegate"))
        .current_dir(sandbox.path(""))
        .env("NATS_SERVER", server_binary())
        .env_remove("NATS_URL")
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped());
    command
}

/// Asserts that no file under `folder` has the marker in its name or text. Returns how many files there are.
fn search(folder: &Path, line: &str) -> usize {
    let mut count = 0;
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        assert!(!path.to_string_lossy().contains(MARKER), "{line}: {path:?}");
        if path.is_dir() {
            count += search(&path, line);
        } else if let Ok(bytes) = std::fs::read(&path) {
            assert!(
                !String::from_utf8_lossy(&bytes).contains(MARKER),
                "{line}: {path:?}"
            );
            count += 1;
        }
    }
    count
}

/// Runs `tidegate LINE`, and searches its output and files.
fn check(line: &str, code: i32) -> (Sandbox, CommandOutput) {
    let sandbox = sandbox();
    let done = wait(
        shell(&sandbox, &format!("tidegate {line}"))
            .spawn()
            .unwrap(),
    );
    let output = format!("{line}\n{}\n{}", done.out, done.err);
    assert!(
        !done.out.contains(MARKER) && !done.err.contains(MARKER),
        "{output}"
    );
    assert_eq!(done.code, Some(code), "{output}");
    let files = search(&sandbox.path("out"), line);
    assert!(files > 0 || !line.contains(" out"), "{output}");
    (sandbox, done)
}

#[test]
fn no_command_writes_a_secret_setting() {
    let load = format!("in.toml {SET} --rate 200 --duration 100ms");
    let study = format!("{load} --repeats 1 {REPORTS}");
    let inline = format!("\"toml:$(cat in.toml)\" --messages 5 {REPORTS}");
    for (line, code) in [
        (format!("sim {load} --set expect.stored=1 {REPORTS}"), 1),
        (format!("sim {load} --seeds 1..2 --json {REPORTS}"), 0),
        (format!("sim {inline}"), 0),
        (format!("sim - --messages 5 {REPORTS} <in.toml"), 0),
        (format!("live {load} {REPORTS}"), 0),
        (format!("sweep {study} {VARY}"), 0),
        (format!("tune {study}"), 0),
        (format!("tune {study} {VARY}"), 0),
        (format!("capacity {study} {VARY} --slo 'p99<5ms'"), 0),
        (format!("plan {study} --quick --nodes 1 --cores 2"), 0),
        (
            format!(
                "hunt in.toml {SET} --profile jetstream-extra --replicas 1 --messages 60 --seeds 1..8 {REPORTS}"
            ),
            1,
        ),
        (format!("calibrate --local 1 {SET} --set flow=0"), 2),
        (
            format!("serve in.toml {SET} --exec false --markdown out/s.md --junit out/s.xml"),
            1,
        ),
    ] {
        check(&line, code);
    }
}

#[test]
fn no_error_quotes_a_secret() {
    for line in [
        "sim unquoted.toml",
        "sim --set 'server.extra=token: MARKER'",
        "sim server.extra.jetstream.key=MARKER",
        "sim --set flow=0 --set server.extra.jetstream.key=MARKER",
        "sim --set \"server.extra={ a = { key = 'MARKER' }\"",
        "sim --set sever.extra.jetstream.key=MARKER",
        "sim --set only.live.server.extra.token=MARKER",
        "sim --exec env NATS_SEED=MARKER node",
        "sim --exec 'TOKEN=MARKER ./missing --token MARKER'",
        "sweep --vary server.extra.token=9MARKER..1 --vary flow=0",
        "sweep --vary server.extra.token=MARKER --vary flow=0",
        "live --messages 1 --set \"server.extra.leafnodes.remotes=[{ url = 'nats://me:MARKER@127.0.0.1:x' }]\" --set server.extra.nonsense=1",
        "init --set server.extra.token=MARKER",
        "init bob:MARKER@host",
        "diagnose nats://bob:MARKER@127.0.0.1",
    ] {
        check(line, 2);
    }
}

#[test]
fn diagnose_omits_credentials_of_a_capture() {
    let capture = project("tests/captures/go-lost-pub-ack.log.gz");
    let plant = r#"s/CONNECT {/CONNECT {"auth_token":"MARKER","pass":"MARKER",/"#;
    let sandbox = sandbox();
    let line = format!(
        "gzip -dc '{capture}' | sed '{plant}' >a.log; grep -q MARKER a.log && tidegate diagnose a.log --json --out out"
    );
    let done = wait(shell(&sandbox, &line).spawn().unwrap()).expect(1);
    assert!(!done.out.contains(MARKER) && !done.err.contains(MARKER));
    assert!(search(&sandbox.path("out"), &line) > 0);
}

#[test]
fn journals_and_checkpoints_hold_no_secret() {
    for command in [
        format!("sweep in.toml {SET} {VARY} --vary flow=1..200 --repeats 10"),
        format!("live in.toml {SET} --rate 10 --duration 5m --soak on"),
    ] {
        let (sandbox, line) = (sandbox(), format!("tidegate {command} --out out"));
        let mut child = shell(&sandbox, &line).spawn().unwrap();
        until("a journal or checkpoint", || {
            assert_eq!(child.try_wait().unwrap(), None, "{line}");
            let mut entries = std::fs::read_dir(sandbox.path("out")).unwrap();
            entries.any(|entry| {
                let name = entry.unwrap().file_name().into_string().unwrap();
                name.starts_with("resume-") || name == "checkpoint.json"
            })
        });
        signal(&child, "KILL");
        assert!(!wait(child).err.contains(MARKER));
        assert!(search(&sandbox.path("out"), &line) > 0);
    }
}

#[test]
fn no_command_writes_a_programs_secret() {
    if !is_installed("node", "--version") {
        return report_skipped(module_path!(), "no node");
    }
    let needs = "a replay needs NATS_SEED, OTHER, TIDEGATE_SECRET_1, TIDEGATE_SECRET_2, TIDEGATE_SECRET_3 in";
    for line in [
        format!("sim --messages 5 --exec-timeout 100s {REPORTS}"),
        "serve in.toml --markdown out/s.md --junit out/s.xml --trace out/trace".to_owned(),
    ] {
        let (sandbox, done) = check(&format!("{line} {EXEC}"), 1);
        let markdown = std::fs::read_to_string(sandbox.path("out/s.md")).unwrap();
        for text in [done.err, markdown.replace('\\', "")] {
            assert!(
                text.contains(needs) && text.contains("--keys 1000"),
                "{text}"
            );
        }
    }
}

#[test]
fn hunt_records_a_command_that_replays() {
    if !is_installed("node", "--version") {
        return report_skipped(module_path!(), "no node");
    }
    let program = project("tests/clients/plain.mjs");
    let exec = format!("--exec 'TOKEN=MARKER1 node \"{program}\"' --exec-timeout 100s");
    let (sandbox, done) = check(&format!("hunt {exec} --seeds 1..2 {REPORTS}"), 1);
    assert!(done.out.contains("a replay needs TOKEN in"), "{}", done.out);
    let replay = done
        .out
        .lines()
        .find(|line| line.starts_with("  tidegate sim"))
        .unwrap();
    let mut replay = shell(&sandbox, &format!("{replay} --exec-timeout 100s"));
    wait(replay.env("TOKEN", "MARKER1").spawn().unwrap()).expect(0);
}

#[test]
fn live_replay_needs_its_variables() {
    let (sandbox, done) = check("live - --messages 5 --json <in.toml", 0);
    let result = done.document();
    assert!(result["notes"].to_string().contains(KEY_VARIABLE));
    let line = format!("{} --json", result["replay"].as_str().unwrap());
    let refused = wait(shell(&sandbox, &line).spawn().unwrap()).expect(2);
    assert!(refused.err.contains(&format!("export {KEY_VARIABLE}")));
    // Unquoted, this would not parse as configuration.
    let replay = shell(&sandbox, &line)
        .env(KEY_VARIABLE, "1 \"a\" {")
        .spawn();
    let replayed = wait(replay.unwrap()).expect(0).document();
    assert_eq!(replayed["config_hash"], result["config_hash"]);
}

#[test]
fn headers_and_stream_settings_are_recorded_as_references() {
    let sandbox = sandbox();
    let run = |line: &str| wait(shell(&sandbox, line).spawn().unwrap());
    let header = |value: &str| {
        format!(
            "--messages 10 --set 'headers=[{{from=1,to=2,name=\"Authorization\",value=\"{value}\"}}]'"
        )
    };
    let (secret, reference) = (
        header("MARKER-1"),
        header("env://TIDEGATE_SECRET_HEADER_AUTHORIZATION/8"),
    );
    let metadata = "--set stream.extra.metadata.api_token=MARKER-2";
    for line in [
        format!("tidegate sim {secret} {REPORTS}"),
        format!("tidegate live --local 1 {secret} {metadata} {REPORTS}"),
        format!(
            "export TIDEGATE_SECRET_HEADER_AUTHORIZATION=MARKER-3; tidegate live --local 1 {reference} {REPORTS}"
        ),
    ] {
        let done = run(&format!("{line} --json")).expect(0);
        assert!(
            done.out
                .contains("env://TIDEGATE_SECRET_HEADER_AUTHORIZATION/8")
        );
        assert!(!format!("{}{}", done.out, done.err).contains(MARKER));
        assert!(search(&sandbox.path("out"), &line) > 0);
    }
    let hash = |header: &str| {
        run(&format!("tidegate sim {header} --json"))
            .expect(0)
            .document()["trace_hash"]
            .clone()
    };
    assert_eq!(hash(&secret), hash(&reference));
    let refused = run(&format!("tidegate live --local 1 {reference}")).expect(2);
    assert!(
        refused
            .err
            .contains("export TIDEGATE_SECRET_HEADER_AUTHORIZATION")
    );
}
