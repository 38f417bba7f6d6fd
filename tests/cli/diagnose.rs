//! `tidegate diagnose` on the real captures in `tests/captures`, and `tidegate init --from-stream`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;

use serde_json::{Value, json};

use crate::common::servers::{local_server, local_server_with};
use crate::sandbox::{HANG_TIMEOUT, Sandbox, project};

const MARKER: &str = "MARKER7Q";

/// A recorded case: its name, its files, and its cause unless it is healthy.
struct Case {
    name: String,
    files: Vec<String>,
    cause: Option<String>,
    /// What the client made of the cause.
    then: Option<String>,
    /// The capture fits another cause equally well.
    is_ambiguous: bool,
}

fn cases(list: &str, folder: &str) -> Vec<Case> {
    let text = std::fs::read_to_string(project(&format!("tests/captures/{list}"))).unwrap();
    let list: Value = toml::from_str(&text).unwrap();
    let case = |case: &Value| {
        let name = case["name"].as_str().unwrap().to_owned();
        let prefix = format!("{name}.");
        let entries = std::fs::read_dir(folder).unwrap().map(Result::unwrap);
        let own = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
        let mut files: Vec<_> = own
            .map(|entry| entry.path().display().to_string())
            .collect();
        files.sort();
        let cause = case["cause"].as_str().map(str::to_owned);
        Case {
            name,
            files,
            cause,
            then: case["then"].as_str().map(str::to_owned),
            is_ambiguous: case["ambiguous"] == true,
        }
    };
    list["case"].as_array().unwrap().iter().map(case).collect()
}

/// Diagnoses a case, replays its scenario, and describes any difference from the recorded cause.
fn check(case: &Case) -> Result<(), String> {
    let sandbox = Sandbox::new();
    let done = sandbox.run(
        &[
            &["diagnose".to_owned(), "--json".to_owned()],
            &case.files[..],
        ]
        .concat(),
    );
    let report = done.document();
    let finding = &report["findings"][0];
    let summary = format!(
        "{}: expected {:?}, got {} ({}), reproduced: {}",
        case.name, case.cause, finding["cause"], finding["confidence"], finding["reproduced"]
    );
    let Some(cause) = &case.cause else {
        // Losses that gap mode ok tolerates are no finding, but they are not healthy either.
        let has_losses = report["batches"].as_array().unwrap().iter().any(|batch| {
            batch["gap"] == "ok" && (batch["gaps"] != 0 || batch["errors"] != json!({}))
        });
        let verdict = if has_losses {
            "inconclusive"
        } else {
            "healthy"
        };
        return (report["verdict"] == verdict && done.code == Some(0))
            .then_some(())
            .ok_or(summary);
    };
    let named = if case.is_ambiguous { "unknown" } else { cause };
    if finding["cause"] != named
        || finding["consequence"] != json!(case.then)
        || finding["reproduced"] != true
        || done.code != Some(1)
    {
        return Err(summary);
    }
    let cause = case.then.as_ref().unwrap_or(cause);
    let replay = sandbox
        .run(&["sim", finding["file"].as_str().unwrap(), "--json"])
        .expect(0)
        .document();
    let found = ["stalls", "violations"]
        .into_iter()
        .flat_map(|kind| replay[kind].as_array().unwrap());
    let has_cause = found.into_iter().any(|found| found["cause"] == **cause);
    (has_cause || (finding["kind"] == "failed" && replay["verdict"] == "failed"))
        .then_some(())
        .ok_or(summary)
}

fn capture(name: &str) -> String {
    project(&format!("tests/captures/{name}.log.gz"))
}

#[test]
fn names_and_reproduces_recorded_causes() {
    let cases = cases("cases.toml", &project("tests/captures"));
    let misses: Vec<_> = cases.iter().filter_map(|case| check(case).err()).collect();
    assert!(misses.is_empty(), "{}", misses.join("\n"));
}

#[test]
#[ignore = "needs fresh recordings; see tests/captures/README.md"]
fn held_out_accuracy() {
    let cases = cases(
        "held-out.toml",
        &std::env::var("TIDEGATE_CAPTURES").unwrap(),
    );
    let (faulty, healthy): (Vec<_>, Vec<_>) = cases.iter().partition(|case| case.cause.is_some());
    let misses = |cases: &[&Case]| {
        let misses: Vec<_> = cases.iter().filter_map(|case| check(case).err()).collect();
        println!(
            "{} of {} right\n{}",
            cases.len() - misses.len(),
            cases.len(),
            misses.join("\n")
        );
        misses.len()
    };
    assert!(misses(&faulty) * 6 <= faulty.len());
    assert_eq!(misses(&healthy), 0);
}

#[test]
fn text_gives_cause_workaround_and_command() {
    let sandbox = Sandbox::new();
    let out = sandbox
        .run(&[
            "diagnose",
            &capture("rust-window-deadlock"),
            "--out",
            "found",
        ])
        .expect(1)
        .out;
    for part in [
        "window-deadlock (certain)",
        "ping 4",
        "known-bugs/rust-window-deadlock.toml",
        "at least two outstanding acks",
        "ack timeout 3 s (inferred)",
        "tidegate sim found/window-deadlock.toml",
    ] {
        assert!(out.contains(part), "{part}\n{out}");
    }
}

/// The text of the report on a server that was broken on purpose.
fn incident(name: &str) -> String {
    let file = capture(&format!("incidents/{name}"));
    Sandbox::new().run(&["diagnose", &file]).expect(1).out
}

#[test]
fn full_stream_precedes_client_bug() {
    let out = incident("max-messages");
    assert!(
        out.lines()
            .nth(1)
            .unwrap()
            .contains("stream-full (certain)"),
        "{out}"
    );
    let position = |part| out.find(part).expect(part);
    assert!(position("maximum messages exceeded") < position("then  final-count-discarded"));
    assert!(
        !out.contains("store failed") && !out.contains("another client"),
        "{out}"
    );
}

#[test]
fn denied_publish_blames_nothing_else() {
    let out = incident("publish-denied");
    assert!(
        out.lines()
            .nth(1)
            .unwrap()
            .contains("permission-denied (certain)"),
        "{out}"
    );
    assert!(out.contains("Permissions Violation for Publish"), "{out}");
    for wrong in ["no_ack", "known bug", "reproduced", "orders"] {
        assert!(!out.contains(wrong), "{wrong}\n{out}");
    }
}

#[test]
fn frozen_server_is_a_pause() {
    let out = incident("server-frozen");
    assert!(
        out.lines().nth(1).unwrap().contains("server-paused"),
        "{out}"
    );
    assert!(!out.contains("(idle)"), "{out}");
}

#[test]
fn keeps_edited_scenario() {
    let sandbox = Sandbox::with(&[("found/window-deadlock.toml", "edited")]);
    for _ in 0..2 {
        let arguments = [
            "diagnose",
            &capture("rust-window-deadlock"),
            "--out",
            "found",
            "--json",
        ];
        let report = sandbox.run(&arguments).expect(1).document();
        assert_eq!(
            report["findings"][0]["file"],
            "found/window-deadlock.2.toml"
        );
    }
    assert_eq!(
        std::fs::read_to_string(sandbox.path("found/window-deadlock.toml")).unwrap(),
        "edited"
    );
}

#[test]
fn settings_alone_are_no_finding() {
    let arguments = [
        "diagnose",
        &capture("healthy-go"),
        "--outstanding-acks=1",
        "--ack-timeout=1ms",
        "--profile=go",
    ];
    let sandbox = Sandbox::new();
    assert!(sandbox.run(&arguments).expect(0).out.starts_with("HEALTHY"));
    assert!(!sandbox.path("results").exists());
}

#[test]
fn refuses_other_input() {
    let long = "x".repeat(3 << 20);
    let sandbox = Sandbox::with(&[("empty", ""), ("binary", "\x7fELF\0\0"), ("long", &long)]);
    let log = capture("healthy-go");
    for (arguments, message) in [
        (&["diagnose", "empty"][..], "empty: is empty"),
        (&["diagnose", "binary"], "binary: is a binary file"),
        (
            &["diagnose", "long"],
            "long:1: the line is longer than 1 MiB",
        ),
        (&["diagnose", "missing"], "missing: cannot be read"),
        (&["diagnose", "."], "is a folder"),
        (&["diagnose", &log, &log], "is given twice"),
        (
            &[
                "diagnose",
                &log,
                &project("tests/captures/sub-healthy.sub.txt.gz"),
            ],
            "diagnose them separately",
        ),
        (&["sim", &log], "run: tidegate diagnose"),
        (
            &["init", "--from-stream", "S"],
            "add --context NAME or --servers URL",
        ),
        (&["init", "--from-stream", "a.b"], "expected a stream name"),
        (&["init", "--context", "prod"], "only to --from-stream"),
    ] {
        let err = sandbox.run(arguments).expect(2).err;
        assert!(err.contains(message), "{arguments:?}: {err}");
    }
}

#[test]
fn uneventful_log_is_inconclusive() {
    let arguments = ["diagnose", &capture("ordinary/uneventful")];
    let out = Sandbox::new().run(&arguments).expect(0).out;
    assert!(out.starts_with("INCONCLUSIVE"), "{out}");
    assert!(out.contains("start nats-server with -V"), "{out}");
}

#[test]
fn ordinary_log_names_full_ingest_queue() {
    let server = local_server_with("jetstream { max_buffered_msgs: 10 }\n");
    let mut client = Client::connect(&server.urls()[0]);
    client.api(
        &format!("STREAM.CREATE.{MARKER}"),
        &json!({ "name": MARKER, "subjects": [MARKER] }),
    );
    let burst = format!("PUB {MARKER} 1\r\nx\r\n").repeat(10_000);
    let has_dropped = (0..100).any(|_| {
        client.send(&burst);
        // The server has read the burst once it answers.
        client.api("INFO", &json!({}));
        std::fs::read_to_string(&server.logs()[0])
            .unwrap()
            .contains("Dropping messages")
    });
    assert!(has_dropped);
    let sandbox = Sandbox::new();
    std::fs::copy(&server.logs()[0], sandbox.path("server.log")).unwrap();

    let out = sandbox.run(&["diagnose", "server.log"]).expect(1).out;
    assert!(
        out.lines().nth(1).unwrap().contains("ingest-queue-full"),
        "{out}"
    );
    for part in ["429", "not told", "max_buffered_msgs", "Timeline"] {
        assert!(out.contains(part), "{part}\n{out}");
    }
    assert!(!out.contains(MARKER) && !out.contains("STALL"), "{out}");
    let report = sandbox
        .run(&["diagnose", "server.log", "--json"])
        .expect(1)
        .document();
    assert_eq!(report["findings"][0]["kind"], "warning");
    assert_eq!(report["timeline"][0]["event"], "ingest-queue-full");
    assert!(!sandbox.path("results").exists());
}

/// A raw connection whose replies arrive on subscription 1.
struct Client(BufReader<TcpStream>);

impl Client {
    fn connect(url: &str) -> Self {
        let socket = TcpStream::connect(url.strip_prefix("nats://").unwrap()).unwrap();
        socket.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
        let mut client = Self(BufReader::new(socket));
        let options = json!({ "verbose": false, "headers": true, "name": MARKER, "lang": MARKER, "version": MARKER, "user": MARKER, "pass": MARKER });
        client.send(&format!("CONNECT {options}\r\nSUB {MARKER}.b.> 1\r\n"));
        client
    }

    fn send(&mut self, text: &str) {
        self.0.get_mut().write_all(text.as_bytes()).unwrap();
    }

    /// Publishes with the reply subject `MARKER.b.REPLY`, and returns the first reply.
    fn request(&mut self, subject: &str, reply: &str, header: &str, body: &str) -> Value {
        let header = if header.is_empty() {
            String::new()
        } else {
            format!("NATS/1.0\r\n{header}\r\n\r\n")
        };
        let (head, total) = (header.len(), header.len() + body.len());
        self.send(&format!(
            "HPUB {subject} {MARKER}.b.{reply} {head} {total}\r\n{header}{body}\r\n"
        ));
        let mut lines = (&mut self.0).lines().map(Result::unwrap);
        serde_json::from_str(&lines.find(|line| line.starts_with('{')).unwrap()).unwrap()
    }

    fn api(&mut self, subject: &str, body: &Value) -> Value {
        let response = self.request(&format!("$JS.API.{subject}"), "api", "", &body.to_string());
        assert!(response["error"].is_null(), "{response}");
        response
    }
}

fn assert_no_marker(folder: &Path) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let text = std::fs::read_to_string(entry.unwrap().path()).unwrap();
        assert!(
            !text.contains(MARKER) && !text.contains("127.0.0.1"),
            "{text}"
        );
    }
}

#[test]
fn output_omits_private_data() {
    let sandbox = Sandbox::new();
    let server = local_server_with("trace: true\n");
    let mut client = Client::connect(&server.urls()[0]);
    let config = json!({ "name": MARKER, "subjects": [MARKER], "allow_batched": true });
    client.api(&format!("STREAM.CREATE.{MARKER}"), &config);
    let rejected = format!("Nats-Expected-Stream: other-{MARKER}");
    client.request(
        MARKER,
        "2.ok.1.0.$FI",
        &format!("Authorization: {MARKER}"),
        MARKER,
    );
    for frame in ["2.1", "3.1", "4.1", "4.4", "4.4"] {
        client.request(MARKER, &format!("2.ok.{frame}.$FI"), &rejected, MARKER);
    }
    std::fs::copy(&server.logs()[0], sandbox.path("server.log")).unwrap();

    for format in [&[][..], &["--json"]] {
        let done = sandbox
            .run(&[&["diagnose", "server.log", "--out", "found"], format].concat())
            .expect(1);
        let output = done.out + &done.err;
        assert!(output.contains("found/rejected-window.toml"), "{output}");
        assert!(
            !output.contains(MARKER) && !output.contains("127.0.0.1"),
            "{output}"
        );
    }
    assert_no_marker(&sandbox.path("found"));
}

#[test]
fn workload_replays_existing_stream() {
    let server = local_server();
    let url = &server.urls()[0];
    let mut client = Client::connect(url);
    for (name, retention) in [("KEPT", "limits"), ("JOBS", "workqueue")] {
        let config = json!({ "name": name, "subjects": [format!("{name}.>")], "retention": retention, "max_bytes": 1 << 20 });
        client.api(&format!("STREAM.CREATE.{name}"), &config);
        for size in 1..=30 {
            client.request(
                &format!("{name}.{MARKER}.{}", size % 3),
                "ack",
                &format!("Nats-Msg-Id: {MARKER}{size}"),
                &MARKER.repeat(size),
            );
        }
        let state = |client: &mut Client| {
            client.api(&format!("STREAM.INFO.{name}"), &json!({}))["state"].take()
        };
        let before = state(&mut client);

        let sandbox = Sandbox::new();
        let arguments = [
            "init",
            "--from-stream",
            name,
            "--servers",
            url,
            "--sample",
            "20",
        ];
        let err = sandbox.run(&arguments).expect(0).err;
        assert_eq!(
            err.contains("single gets"),
            retention == "workqueue",
            "{err}"
        );
        assert_eq!(state(&mut client), before);
        assert_no_marker(sandbox.folder.path());
        let rows = std::fs::read_to_string(sandbox.path(&format!("{name}.csv"))).unwrap();
        let sizes = rows
            .lines()
            .skip(1)
            .map(|row| row.split_once(',').unwrap().1.parse::<usize>().unwrap());
        assert_eq!(
            sizes.collect::<Vec<_>>(),
            (11..=30)
                .map(|size| size * MARKER.len())
                .collect::<Vec<_>>()
        );
        sandbox.run(&arguments).expect(2);

        let result = sandbox
            .run(&["sim", &format!("{name}.toml"), "--json"])
            .expect(0)
            .document();
        assert_eq!(result["totals"]["published"], 20);
        let (stream, group) = (
            &result["config"]["stream"],
            &result["config"]["publishers"][0],
        );
        assert_eq!(
            (&stream["name"], &stream["max_bytes"]),
            (&json!(format!("{name}_REPLAY")), &json!("1MiB"))
        );
        assert_eq!(
            (&group["subjects"], &group["message_ids"]),
            (&json!(3), &json!(true))
        );
    }
}

#[test]
fn workload_uses_a_client_that_the_stream_allows() {
    let server = local_server();
    let url = &server.urls()[0];
    let mut client = Client::connect(url);
    for (name, setting, chosen, why) in [
        (
            "EVENTS",
            "allow_direct",
            "jetstream-async",
            "does not allow fast batches",
        ),
        (
            "ATOMIC",
            "allow_atomic",
            "jetstream-async",
            "does not allow fast batches",
        ),
        ("FAST", "allow_batched", "core", "allows fast batches"),
        ("SILENT", "no_ack", "publish", "sends no acks"),
    ] {
        let mut config = json!({ "name": name, "subjects": [name] });
        client.api(&format!("STREAM.CREATE.{name}"), &config);
        for _ in 0..20 {
            client.request(name, "ack", "Key: value", MARKER);
        }
        config[setting] = true.into();
        client.api(&format!("STREAM.UPDATE.{name}"), &config);

        let sandbox = Sandbox::new();
        let init = ["init", "--from-stream", name, "--servers", url];
        let out = sandbox.run(&init).expect(0).out;
        assert!(
            out.contains(&format!("client = \"{chosen}\"")) && out.contains(why),
            "{out}"
        );
        let file = format!("{name}.toml");
        let result = sandbox.run(&["sim", &file, "--json"]).expect(0).document();
        assert_eq!(result["config"]["publishers"][0]["client"], chosen);
        assert_eq!(
            result["config"]["stream"]["allow_batched"],
            chosen == "core"
        );
        assert_eq!(result["totals"]["stored"], 20);
        for line in out.lines().filter(|line| line.contains("--client fast")) {
            let words: Vec<_> = line.split_whitespace().skip(1).collect();
            sandbox.run(&words).expect(0);
        }
    }
}

#[test]
fn workload_counts_headers_and_subjects() {
    let server = local_server();
    let url = &server.urls()[0];
    let mut client = Client::connect(url);
    for (name, retention) in [("KEPT", "limits"), ("JOBS", "workqueue")] {
        let config =
            json!({ "name": name, "subjects": [format!("{name}.>")], "retention": retention });
        client.api(&format!("STREAM.CREATE.{name}"), &config);
        let subject = format!("{name}.{}", MARKER.repeat(10));
        let header = format!("traceparent: {}", MARKER.repeat(40));
        for _ in 0..20 {
            client.request(&subject, "ack", &header, MARKER);
        }
        let info = client.api(&format!("STREAM.INFO.{name}"), &json!({}));
        let real = info["state"]["bytes"].as_f64().unwrap() / 20.0;

        let sandbox = Sandbox::new();
        let init = ["init", "--from-stream", name, "--servers", url];
        assert!(sandbox.run(&init).expect(0).err.contains("headers"));
        assert_no_marker(sandbox.folder.path());
        let plan =
            format!("plan {name}.toml --max-age 1h --repeats 1 --quick --nodes 1 --cores 2 --json");
        let plan = sandbox.run(&plan.split(' ').collect::<Vec<_>>());
        let plan = plan.expect(0).document();
        let planned = plan["recommended"]["data"]["record_bytes"].as_f64();
        let planned = planned.unwrap_or_else(|| panic!("{plan}"));
        assert!((planned / real - 1.0).abs() < 0.05, "{planned} for {real}");
    }
}
