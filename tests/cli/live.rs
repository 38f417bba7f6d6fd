//! `tidegate live`, against nats-server processes on 127.0.0.1.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::Value;
use tidegate::Scenario;
use tidegate_scenario::LiveServers;

use crate::common::sandbox::{
    HANG_TIMEOUT, POLL_INTERVAL, Sandbox, project, replay_of, signal, signal_process, until, wait,
};
use crate::common::servers::{closed_port, local_server, local_server_with, server_binary};
use crate::fixtures::signals;

const LIVE: &str = "about = \"A hundred messages\"\nformat = 1\n[stream]\nname = \"CLI\"\n\
                    subjects = [\"cli.>\"]\n[[publishers]]\nsubject = \"cli.x\"\nmessages = 100\n\
                    payload = \"64B\"\n[expect]\nstored = 100\nlost = 0\n";

/// A light load that outlasts [`HANG_TIMEOUT`], so a run that fails to stop fails its test.
fn long_live() -> String {
    let load = "messages = 1_000\nbatches = 0\nstop = \"5m\"\narrival = \"constant\"\nrate_per_second = 1_000";
    let file = LIVE
        .replace("messages = 100", load)
        .replace("stored = 100\n", "");
    format!("time_limit = \"6m\"\n{file}")
}

/// Sends a request over a raw connection and returns the JSON response.
fn request(url: &str, subject: &str, body: &str) -> Option<Value> {
    let address = url.strip_prefix("nats://").unwrap();
    let stream = std::net::TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
    let mut lines = BufReader::new(stream.try_clone().unwrap());
    let mut stream = stream;
    let length = body.len();
    write!(
        stream,
        "CONNECT {{\"verbose\":false}}\r\nSUB _INBOX.1 1\r\nPUB {subject} _INBOX.1 {length}\r\n{body}\r\n"
    )
    .ok()?;
    let mut line = String::new();
    loop {
        line.clear();
        lines.read_line(&mut line).ok().filter(|bytes| *bytes > 0)?;
        if line.starts_with("MSG ") {
            line.clear();
            lines.read_line(&mut line).ok()?;
            return serde_json::from_str(line.trim()).ok();
        }
    }
}

/// Waits until the stream of a live run has messages.
fn until_messages(url: &str) {
    until("the first message", || {
        let info = request(url, "$JS.API.STREAM.INFO.CLI", "");
        info.is_some_and(|info| info["state"]["messages"].as_u64() > Some(0))
    });
}

#[test]
fn result_matches_read_back() {
    let sandbox = Sandbox::with(&[("live.toml", LIVE)]);
    let mut command = sandbox.command(&[
        "live",
        "live.toml",
        "--local",
        "1",
        "--out",
        "o",
        "--seed",
        "3",
    ]);
    let done = wait(command.env("NATS_SERVER", server_binary()).spawn().unwrap()).expect(0);
    assert!(done.out.starts_with("PASS"), "{}", done.out);
    let result = sandbox.json("o/result.json");
    assert_eq!(result["violations"], serde_json::json!([]));
    assert_eq!(result["world"], "live");
    assert_eq!(result["seed"], 3);
    assert_eq!(result["totals"]["stored"], 100);
    assert_eq!(result["totals"]["lost"], 0);
    assert_eq!(result["trace_hash"], Value::Null);
    assert_eq!(result["config"]["server"], Value::Null);
    assert_eq!(
        result["replay"],
        "tidegate live live.toml --seed 3 --local 1"
    );
}

#[test]
fn fault_free_scenarios_meet_expectations() {
    let sandbox = Sandbox::new();
    let files = std::fs::read_dir(project("sims/nats")).unwrap();
    let mut files: Vec<String> = files
        .map(|entry| entry.unwrap().path().to_str().unwrap().to_owned())
        .filter(|path| path.ends_with(".toml"))
        .filter(|path| {
            let text = std::fs::read_to_string(path).unwrap();
            // Skip scenarios that need faults, long pauses, a cluster, another version or a slow disk.
            ![
                "[only.sim.disk]",
                "[[faults]]",
                "defects = ",
                "pauses = ",
                "replicas = ",
                "version = ",
            ]
            .iter()
            .any(|word| text.contains(word))
        })
        .collect();
    files.sort();
    // Not `--strict`, which also fails a run whose generator is short of CPU.
    for file in &files {
        Scenario::read(file)
            .unwrap()
            .check_live(LiveServers::Own(1), true)
            .unwrap();
    }
    // Whether an open loop keeps up depends on the machine.
    let arguments = [
        "live",
        "--json",
        "--set",
        "expect.warnings=['load-not-carried']",
    ]
    .map(str::to_owned);
    let mut command = sandbox.command(&[&arguments[..], &files].concat());
    let done = wait(command.env("NATS_SERVER", server_binary()).spawn().unwrap()).expect(0);
    let document = done.document();
    assert!(files.len() >= 6, "{files:?}");
    assert_eq!(document["summary"]["expected"], files.len());
    let run = |name: &str| {
        let index = files.iter().position(|file| file.contains(name)).unwrap();
        document["runs"][index].clone()
    };
    assert_eq!(
        run("rust-503")["totals"]["batches"]["endings"][0]["outcome"],
        "client-error"
    );
    let refused = run("too-many-batches");
    assert_eq!(refused["totals"]["errors"]["10211"], 1);
    let notes = refused["notes"].to_string();
    assert!(notes.contains("10211"), "{notes}");
    let stalled = run("reject-the-window");
    assert_eq!(stalled["verdict"], "stall");
    let release = stalled["stalls"][0]["release"].as_str().unwrap();
    assert!(release.starts_with("another accepted message"), "{release}");
}

#[test]
fn rejects_mismatched_stream() {
    let servers = local_server();
    let url = servers.urls()[0].clone();
    let sandbox = Sandbox::with(&[("live.toml", LIVE)]);
    let other = "{\"name\":\"CLI\",\"subjects\":[\"cli.>\"],\"storage\":\"memory\"}";
    let created = request(&url, "$JS.API.STREAM.CREATE.CLI", other).unwrap();
    assert!(created["error"].is_null(), "{created}");
    let arguments = ["live", "live.toml", "--servers", &url];
    let done = sandbox.run(&arguments).expect(2);
    assert!(done.err.contains("stream CLI exists but"), "{}", done.err);
    servers.stop().unwrap();
}

#[test]
fn killed_server_ends_run_and_names_stream() {
    let servers = local_server();
    let url = servers.urls()[0].clone();
    let file = long_live().replace("messages = 1_000", "messages = 1_000\nack_timeout = \"1s\"");
    let sandbox = Sandbox::with(&[("live.toml", &file)]);
    let arguments = ["live", "live.toml", "--servers", &url, "--json"];
    let child = sandbox.command(&arguments).spawn().unwrap();
    until_messages(&url);
    servers.stop().unwrap();
    let done = wait(child).expect(3);
    assert!(
        done.err.contains("stream CLI may still exist"),
        "{}",
        done.err
    );
    assert!(done.err.contains("the connection was lost"), "{}", done.err);
    let result = done.document();
    assert_eq!(result["partial"], true);
    assert_eq!(result["expected"], false);
}

#[test]
fn stream_creation_failure_is_bad_input() {
    let servers = local_server();
    let url = servers.urls()[0].clone();
    let other = "{\"name\":\"OTHER\",\"subjects\":[\"cli.*\"]}";
    let created = request(&url, "$JS.API.STREAM.CREATE.OTHER", other).unwrap();
    assert!(created["error"].is_null(), "{created}");
    let sandbox = Sandbox::with(&[("live.toml", LIVE)]);
    for (set, why) in [
        (
            "seed=1",
            "overlap those of stream OTHER; change stream.subjects",
        ),
        (
            "stream.replicas=3",
            "cannot create stream CLI: replicas > 1 not supported in non-clustered mode; set \
             stream.replicas to 1",
        ),
    ] {
        let arguments = ["live", "live.toml", "--servers", &url, "--set", set];
        let done = sandbox.run(&arguments).expect(2);
        assert!(done.err.contains(why), "{}", done.err);
    }
    servers.stop().unwrap();
}

#[test]
fn unexpected_run_prints_replay_command() {
    let servers = local_server();
    let url = servers.urls()[0].clone();
    let sandbox = Sandbox::with(&[("live.toml", LIVE)]);
    let with_password = url.replace("nats://", "nats://me:secret@");
    let arguments = ["live", "live.toml", "--set", "expect.stored=7", "--servers"];
    for (servers, environment) in [(url.as_str(), ""), ("env", with_password.as_str())] {
        let run = |arguments: &[&str]| {
            let mut command = sandbox.command(arguments);
            wait(command.env("NATS_URL", environment).spawn().unwrap())
        };
        let done = run(&[&arguments[..], &[servers, "--json"]].concat()).expect(1);
        assert!(!done.out.contains("secret") && !done.err.contains("secret"));
        let replay = replay_of(&done.err);
        assert_eq!(
            replay.join(" "),
            format!("live live.toml --seed 1 --set expect.stored=7 --servers {servers}")
        );
        let replay: Vec<&str> = replay.iter().map(String::as_str).collect();
        run(&[&replay[..], &["--json"]].concat()).expect(1);
    }
    servers.stop().unwrap();
}

/// Starts a run, and returns once it has stored a message. Its acks are held until the flag is set.
fn start_held_run(sandbox: &Sandbox, url: &str) -> (Child, Arc<AtomicBool>) {
    let (proxy, _, release) = hold_responses(url, "$FI");
    let arguments = [
        "live",
        "live.toml",
        "--servers",
        &proxy,
        "--json",
        "--set",
        "publishers.0.ack_timeout=1m",
    ];
    let child = sandbox.command(&arguments).spawn().unwrap();
    until_messages(url);
    (child, release)
}

#[test]
fn lost_message_is_a_violation() {
    let servers = local_server();
    let url = servers.urls()[0].clone();
    let sandbox = Sandbox::with(&[("live.toml", LIVE)]);
    let (child, release) = start_held_run(&sandbox, &url);
    let deleted = request(&url, "$JS.API.STREAM.MSG.DELETE.CLI", "{\"seq\":1}");
    assert_eq!(deleted.unwrap()["success"], true);
    release.store(true, Ordering::SeqCst);
    let result = wait(child).expect(1).document();
    assert_eq!(result["verdict"], "violation");
    assert_eq!(result["totals"]["lost"], 1);
    let violation = &result["violations"][0];
    assert_eq!(violation["judge"], "the-stream-has-what-acks-cover");
    assert!(
        violation["message"]
            .as_str()
            .unwrap()
            .starts_with("message 1: ")
    );
    let notes = result["notes"].to_string();
    assert!(notes.contains("1 inconsistency"), "{notes}");
    servers.stop().unwrap();
}

#[test]
fn keeps_stream_with_foreign_messages() {
    let servers = local_server();
    let url = servers.urls()[0].clone();
    let sandbox = Sandbox::with(&[("live.toml", LIVE)]);
    let (child, release) = start_held_run(&sandbox, &url);
    assert!(request(&url, "cli.x", "not of this run").unwrap()["seq"].is_u64());
    release.store(true, Ordering::SeqCst);
    let result = wait(child).document();
    let notes = result["notes"].to_string();
    assert!(notes.contains("nothing was deleted"), "{notes}");
    let info = request(&url, "$JS.API.STREAM.INFO.CLI", "").unwrap();
    assert!(info["error"].is_null(), "{info}");
    servers.stop().unwrap();
}

#[test]
fn signal_saves_partial_result() {
    let servers = local_server();
    let url = servers.urls()[0].clone();
    let sandbox = Sandbox::with(&[("long.toml", &long_live())]);
    for (name, code) in signals() {
        let arguments = ["live", "long.toml", "--servers", &url, "--out", name];
        let child = sandbox.command(&arguments).spawn().unwrap();
        until_messages(&url);
        signal(&child, name);
        wait(child).expect(code);
        let result = sandbox.json(&format!("{name}/result.json"));
        assert_eq!(result["partial"], true);
        assert!(result["totals"]["published"].as_u64().unwrap() > 0);
        let info = request(&url, "$JS.API.STREAM.INFO.CLI", "").unwrap();
        assert_eq!(info["error"]["code"], 404, "the stream is removed");
    }
    servers.stop().unwrap();
}

/// An interrupted run does not wait for an unresponsive server.
#[test]
fn signal_ends_run_on_paused_server() {
    let servers = local_server();
    let url = servers.urls()[0].clone();
    let sandbox = Sandbox::with(&[("long.toml", &long_live())]);
    let arguments = ["live", "long.toml", "--servers", &url, "--json"];
    let child = sandbox.command(&arguments).spawn().unwrap();
    until_messages(&url);
    signal_process(servers.pids()[0], "STOP");
    signal(&child, "INT");
    let done = wait(child);
    signal_process(servers.pids()[0], "CONT");
    let done = done.expect(130);
    assert!(
        done.err.contains("stopped waiting for the server"),
        "{}",
        done.err
    );
    assert_eq!(done.document()["partial"], true);
    servers.stop().unwrap();
}

#[cfg(unix)]
#[test]
fn signal_during_startup_cleans_up() {
    use std::os::unix::fs::PermissionsExt;
    // A server that has a version and is never ready.
    let script = "#!/bin/sh\n[ \"$1\" = -c ] && exec sleep 600\necho nats-server: v2.15.1\n";
    let sandbox = Sandbox::with(&[("live.toml", LIVE), ("server", script)]);
    let server = sandbox.path("server");
    std::fs::set_permissions(&server, PermissionsExt::from_mode(0o755)).unwrap();
    let temporary = sandbox.path("temporary");
    std::fs::create_dir(&temporary).unwrap();
    for (name, code) in [("INT", 130), ("TERM", 143)] {
        let mut command = sandbox.command(&["live", "live.toml", "--local", "3", "--out", "o"]);
        command
            .env("NATS_SERVER", &server)
            .env("TMPDIR", &temporary);
        let child = command.spawn().unwrap();
        until("the start of three servers", || {
            let log = |folder: std::fs::DirEntry| folder.path().join("n2/server.log").is_file();
            let folders = temporary.read_dir().unwrap();
            folders.flatten().any(log)
        });
        signal(&child, name);
        let done = wait(child).expect(code);
        for part in [
            "while servers were starting",
            "before anything was measured",
        ] {
            assert!(done.err.contains(part), "{}", done.err);
        }
        assert_eq!(done.out, "");
        assert!(!sandbox.path("o").exists(), "no folder stays");
        assert_eq!(temporary.read_dir().unwrap().count(), 0);
    }
}

/// A proxy that holds back the server's responses once a client has sent `trigger`. Returns its URL, a flag
/// that reports the trigger, and a flag that releases the responses.
fn hold_responses(url: &str, trigger: &'static str) -> (String, Arc<AtomicBool>, Arc<AtomicBool>) {
    let upstream = url.strip_prefix("nats://").unwrap().to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("nats://{}", listener.local_addr().unwrap());
    let (requested, open) = (Arc::<AtomicBool>::default(), Arc::<AtomicBool>::default());
    let (seen, gate) = (Arc::clone(&requested), Arc::clone(&open));
    type Inspector = Box<dyn Fn(&[u8]) + Send>;
    let pump = |mut from: TcpStream, mut to: TcpStream, inspect: Inspector| {
        std::thread::spawn(move || {
            let mut bytes = [0; 65_536];
            while let Ok(length @ 1..) = from.read(&mut bytes) {
                inspect(&bytes[..length]);
                if to.write_all(&bytes[..length]).is_err() {
                    break;
                }
            }
            let _ = to.shutdown(std::net::Shutdown::Both);
        });
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(&upstream).unwrap();
            let (back, forth) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            let (requests, held, gate) = (Arc::clone(&seen), Arc::clone(&seen), Arc::clone(&gate));
            let notice = move |bytes: &[u8]| {
                if String::from_utf8_lossy(bytes).contains(trigger) {
                    requests.store(true, Ordering::SeqCst);
                }
            };
            let hold = move |_: &[u8]| {
                while held.load(Ordering::SeqCst) && !gate.load(Ordering::SeqCst) {
                    std::thread::park_timeout(POLL_INTERVAL);
                }
            };
            pump(client, server, Box::new(notice));
            pump(back, forth, Box::new(hold));
        }
    });
    (address, requested, open)
}

#[test]
fn signal_during_stream_creation_cleans_up() {
    let servers = local_server();
    let url = servers.urls()[0].clone();
    let (slow, requested, open) = hold_responses(&url, "STREAM.CREATE.");
    let sandbox = Sandbox::with(&[("live.toml", &long_live())]);
    let child = sandbox
        .command(&["live", "live.toml", "--servers", &slow])
        .spawn()
        .unwrap();
    until("the request for a stream", || {
        requested.load(Ordering::SeqCst)
    });
    let created =
        || request(&url, "$JS.API.STREAM.INFO.CLI", "").is_some_and(|info| info["error"].is_null());
    until("the stream", created);
    signal(&child, "INT");
    // Usually lets the signal arrive before the response. The assertions hold in either order.
    std::thread::park_timeout(Duration::from_millis(200));
    open.store(true, Ordering::SeqCst);
    let done = wait(child).expect(130);
    let measured = sandbox.path("results/live-live-seed1").exists();
    assert_ne!(
        done.err.contains("before anything was measured"),
        measured,
        "{}",
        done.err
    );
    assert!(!created(), "the stream is removed");
    servers.stop().unwrap();
}

#[test]
fn later_failure_keeps_earlier_results() {
    let servers = local_server_with("max_payload: 65536\n");
    let url = servers.urls()[0].clone();
    let big = LIVE
        .replace("64B", "128KiB")
        .replace("messages = 100", "messages = 1");
    let sandbox = Sandbox::with(&[("live.toml", LIVE), ("big.toml", &big)]);
    let arguments = [
        "live",
        "live.toml",
        "big.toml",
        "--servers",
        &url,
        "--out",
        "o",
    ];
    let done = sandbox.run(&arguments).expect(2);
    for part in [
        "big.toml: publishers[0].payload: ",
        "131072",
        "65536",
        "max_payload",
    ] {
        assert!(done.err.contains(part), "{}", done.err);
    }
    let set = sandbox.json("o/result.json");
    assert_eq!(set["summary"]["runs"], 1);
    assert_eq!(set["summary"]["partial"], true);
    servers.stop().unwrap();
}

#[test]
fn bad_server_is_environment_error() {
    let (_reserved, closed) = closed_port();
    let url = format!("nats://{closed}");
    let sandbox = Sandbox::with(&[("live.toml", LIVE)]);
    let done = sandbox
        .run(&["live", "live.toml", "--servers", &url])
        .expect(3);
    assert!(done.err.contains(&url));
    assert!(
        !sandbox.path("results/live-live-seed1").exists(),
        "no empty folder stays"
    );
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("nats://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let _ = stream.and_then(|mut stream| stream.write_all(b"INFO {\x1b[2J\r\n"));
        }
    });
    let done = sandbox
        .run(&["live", "live.toml", "--servers", &url])
        .expect(3);
    assert!(!done.err.contains('\x1b'), "{:?}", done.err);
    let mut command = sandbox.command(&["live", "live.toml"]);
    let absent = sandbox.path("no-server");
    let done = wait(command.env("NATS_SERVER", absent).spawn().unwrap()).expect(3);
    assert!(done.err.contains("NATS_SERVER"), "{}", done.err);
}
