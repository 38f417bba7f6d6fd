//! Third-party clients against `tidegate serve`: the NATS CLI and nats-py.
//!
//! The JavaScript client is in `tests/cli/examples.rs`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::sandbox::CommandOutput;
use crate::served::{Served, is_installed, report_skipped, run};

const NATS_CLI: &str = "github.com/nats-io/natscli/nats";
const NATS_CLI_VERSION: &str = "v0.5.0";
const NATS_PY_VERSION: &str = "2.12.0";
/// Longest time for an install: it may have to build on a busy machine.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);
/// Longest time for one command of a client.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// A folder for a client, kept from run to run.
fn folder(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join("clients")
        .join(name);
    std::fs::create_dir_all(&folder).unwrap();
    folder
}

/// The NATS command line tool; installed if it is not there yet.
fn nats_cli() -> PathBuf {
    static INSTALLING: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _alone = INSTALLING.lock();
    let folder = folder(&format!("natscli-{NATS_CLI_VERSION}"));
    let tool = folder.join("nats");
    let version = Command::new(&tool).arg("--version").output();
    if version.is_ok_and(|output| output.status.success()) {
        return tool;
    }
    let install = run(
        Command::new("go")
            .args(["install", &format!("{NATS_CLI}@{NATS_CLI_VERSION}")])
            .env("GOBIN", &folder),
        INSTALL_TIMEOUT,
    );
    assert_eq!(install.code, Some(0), "go install: {}", install.err);
    tool
}

/// The NATS CLI with a temporary home directory, isolated from the user's contexts.
struct Nats {
    tool: PathBuf,
    home: tempfile::TempDir,
    url: String,
}

impl Nats {
    fn run(&self, words: &str) -> CommandOutput {
        let mut command = Command::new(&self.tool);
        command
            .args(["--no-context", "--timeout", "1m", "--server", &self.url])
            .args(words.split_whitespace())
            .env("HOME", self.home.path())
            .env("XDG_CONFIG_HOME", self.home.path())
            .env_remove("NATS_URL");
        run(&mut command, COMMAND_TIMEOUT)
    }

    /// The output of a command that must succeed.
    fn succeed(&self, words: &str) -> String {
        let done = self.run(words);
        assert_eq!(
            done.code,
            Some(0),
            "nats {words}: {} {}",
            done.out,
            done.err
        );
        done.out + &done.err
    }

    fn json(&self, words: &str) -> Value {
        let out = self.succeed(&format!("{words} --json"));
        serde_json::from_str(&out).unwrap_or_else(|error| panic!("{error}: {out}"))
    }

    fn messages(&self, stream: &str) -> Value {
        self.json(&format!("stream info {stream}"))["state"]["messages"].clone()
    }
}

#[test]
fn nats_cli_creates_planned_streams() {
    if !is_installed("go", "version") {
        return report_skipped("nats_cli_creates_planned_streams", "no Go here");
    }
    let server = crate::common::servers::local_server();
    let nats = Nats {
        tool: nats_cli(),
        home: tempfile::tempdir().unwrap(),
        url: server.urls().join(","),
    };
    let sandbox = crate::sandbox::Sandbox::new();
    // The server reserves the streams' max_bytes, so they must fit this machine's disk.
    let plan = "plan --rate 4 --size 100 --publishers 2 --streams 2 --max-age 7d --repeats 1 --quick --json";
    let plan = sandbox.run(&plan.split(' ').collect::<Vec<_>>()).expect(0);
    for file in plan.document()["stream_configs"].as_array().unwrap() {
        let file = sandbox.path(file.as_str().unwrap());
        nats.succeed(&format!("stream add --config {}", file.display()));
    }
    let config = &nats.json("stream info TIDEGATE_1")["config"];
    assert_eq!(config["subjects"], json!(["tidegate.1.>"]));
    assert_eq!(config["max_age"], 604_800_000_000_000_u64);
    assert_eq!(config["allow_batched"], true);
}

#[test]
fn nats_cli_connects() {
    const TEST: &str = "nats_cli_connects";
    if !is_installed("go", "version") {
        return report_skipped(TEST, "no Go here");
    }
    let tool = nats_cli();
    let (mut served, _directory) = Served::with("");
    let nats = Nats {
        tool,
        home: tempfile::tempdir().unwrap(),
        url: served.url.clone(),
    };

    // Streams: the file's, and one of its own, with the settings that the tool chooses.
    let added = nats.succeed("stream add OWN --subjects own.> --defaults --allow-batch");
    assert!(added.contains("Stream OWN was created"), "{added}");
    let info = nats.json("stream info OWN");
    assert_eq!(info["config"]["subjects"], json!(["own.>"]));
    assert_eq!(info["config"]["allow_direct"], true);
    let mut names = nats.json("stream ls --names");
    names.as_array_mut().unwrap().sort_by_key(Value::to_string);
    assert_eq!(names, json!(["OWN", "S"]));

    // Publish without a subscriber, to a stream without an ack, and with an ack.
    let received = nats.succeed("pub nobody hello");
    assert!(received.contains("Published 5 bytes"), "{received}");
    nats.succeed("pub own.core hello");
    let acked = nats.succeed("pub own.acked hello --jetstream");
    assert!(
        acked.contains("Stored in Stream: OWN Sequence: 2"),
        "{acked}"
    );
    let refused = nats.run("pub nobody hello --jetstream");
    assert_ne!(refused.code, Some(0), "{}", refused.err);
    assert_eq!(nats.messages("OWN"), 2);
    let read = nats.succeed("stream get OWN 2");
    assert!(
        read.contains("own.acked") && read.contains("hello"),
        "{read}"
    );

    // Fast batches: of the file's stream, and of one that the tool makes.
    let fast = "bench js pub fast t.bench --clients 2 --msgs 3000 --size 64 --no-progress";
    let output = nats.succeed(&format!("{fast} --stream S --batch 100"));
    assert!(output.contains("msgs/sec"), "{output}");
    assert_eq!(nats.messages("S"), 3_000);
    let fast = fast.replace("t.bench", "bench");
    nats.succeed(&format!("{fast} --stream BENCH --create"));
    assert_eq!(nats.messages("BENCH"), 3_000);

    nats.succeed("stream purge OWN --force");
    assert_eq!(nats.messages("OWN"), 0);
    for stream in ["OWN", "BENCH"] {
        nats.succeed(&format!("stream rm {stream} --force"));
    }
    assert_eq!(nats.json("stream ls --names"), json!(["S"]));
    let (code, output) = served.stop(Signal::TERM);
    assert_eq!(code, Some(0));
    assert!(
        output.contains("6000 stored") && output.contains("2 plain stored"),
        "{output}"
    );
}

/// A virtual environment with nats-py, created on first use.
fn nats_py() -> PathBuf {
    let folder = folder(&format!("nats-py-{NATS_PY_VERSION}"));
    let python = folder.join("bin").join("python");
    let installed = Command::new(&python).args(["-c", "import nats"]).output();
    if installed.is_ok_and(|output| output.status.success()) {
        return python;
    }
    let mut make = Command::new("python3");
    let created = run(make.args(["-m", "venv"]).arg(&folder), INSTALL_TIMEOUT);
    assert_eq!(created.code, Some(0), "python3 -m venv: {}", created.err);
    let mut pip = Command::new(&python);
    pip.args(["-m", "pip", "install", "--disable-pip-version-check"])
        .arg(format!("nats-py=={NATS_PY_VERSION}"));
    let installed = run(&mut pip, INSTALL_TIMEOUT);
    assert_eq!(installed.code, Some(0), "pip install: {}", installed.err);
    python
}

#[test]
fn python_client_connects() {
    const TEST: &str = "python_client_connects";
    if !is_installed("python3", "--version") {
        return report_skipped(TEST, "no Python here");
    }
    let python = nats_py();
    let (served, _directory) = Served::with("");
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/nats_py.py");
    let done = run(
        Command::new(python).args([program, &served.url]),
        COMMAND_TIMEOUT,
    );
    assert_eq!(done.code, Some(0), "{}", done.err);
    let seen: Value = serde_json::from_str(&done.out).unwrap();
    let expected = json!({
        "version": 2,
        "reply": "pong 1",
        "nobody": true,
        "created": "PY",
        // A message, its duplicate, and another.
        "acks": [1, 1, true, 2],
        "messages": 2,
        "stored": ["two", "one"],
        "consumer": 10_012,
        "deleted": true,
        "gone": 10_059,
    });
    assert_eq!(seen, expected, "{}", done.err);
}
