//! Real captures, as log collectors would pass them on, and cut or damaged at random.

mod accounts;
mod exports;
mod incidents;
mod losses;
mod open;
mod ordinary;
mod publishes;
mod scopes;

use std::io::Read as _;
use std::path::PathBuf;

use flate2::read::GzDecoder;
use rand::RngExt as _;
use serde_json::{Value, json};
use tidegate_core::seed::Seed;

use crate::{Capture, CaptureError, Hints, diagnose};

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../tests/captures")
}

fn read(file: &str) -> String {
    let (mut text, bytes) = (Vec::new(), std::fs::read(folder().join(file)).unwrap());
    GzDecoder::new(&bytes[..]).read_to_end(&mut text).unwrap();
    // Some captures have binary payloads.
    String::from_utf8_lossy(&text).into_owned()
}

/// The names of the captures, sorted.
fn files() -> Vec<String> {
    let names = std::fs::read_dir(folder())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = names.filter(|name| name.ends_with(".gz")).collect();
    names.sort();
    names
}

fn try_report(input: &[u8]) -> Result<Value, CaptureError> {
    let diagnosis = diagnose(vec![Capture::new("log", input)?], Hints::default())?;
    diagnosis.document().text(false);
    Ok(json!(diagnosis))
}

fn report(text: &str) -> Value {
    try_report(text.as_bytes()).unwrap()
}

/// The cases of `LIST.toml`, each with its logs from the folder `LIST`.
fn recorded(list: &str) -> Vec<(Value, Vec<String>)> {
    let text = std::fs::read_to_string(folder().join(format!("{list}.toml"))).unwrap();
    let cases: Value = toml::from_str(&text).unwrap();
    let with_logs = |case: &Value| {
        let name = case["name"].as_str().unwrap();
        let logs: Vec<_> = ["log", "sub.txt", "n0.log", "n1.log", "n2.log"]
            .iter()
            .map(|suffix| format!("{list}/{name}.{suffix}.gz"))
            .filter(|file| folder().join(file).exists())
            .map(|file| read(&file))
            .collect();
        assert!(!logs.is_empty(), "{name} has no capture");
        (case.clone(), logs)
    };
    cases["case"]
        .as_array()
        .unwrap()
        .iter()
        .map(with_logs)
        .collect()
}

/// The diagnosis of several logs, as JSON and as text.
fn report_all(logs: &[String]) -> (Value, String) {
    let captures = logs
        .iter()
        .map(|log| Capture::new("log", log.as_bytes()).unwrap());
    let diagnosis = diagnose(captures.collect(), Hints::default()).unwrap();
    (json!(diagnosis), diagnosis.document().text(false))
}

fn each_line(text: &str, change: impl Fn(&str) -> String) -> String {
    text.lines().map(|line| change(line) + "\n").collect()
}

/// Splits `[PID] DATE TIME REST` into an RFC 3339 timestamp and the rest.
fn split_time(line: &str) -> (String, &str) {
    let words: Vec<_> = line.splitn(4, ' ').collect();
    (
        format!("{}T{}Z", words[1].replace('/', "-"), words[2]),
        words.get(3).unwrap_or(&""),
    )
}

#[test]
fn decorations_change_nothing() {
    let log = read("js-lost-flow-ack.log.gz");
    let decorations: [fn(&str) -> String; 7] = [
        |line| {
            line.replace("[TRC]", "[\x1b[33mTRC\x1b[0m]")
                .replace("[INF]", "[\x1b[32mINF\x1b[0m]")
        },
        |line| format!("\x1b[36mnats-1  | \x1b[0m{line}\r"),
        |line| format!("[pod/nats-0/nats] 2001-01-01T00:00:00.000000001Z {line}"),
        |line| format!("Jan  1 00:00:00 host nats-server[7]: {line}"),
        |line| format!("{} stderr F [1] {}", split_time(line).0, split_time(line).1),
        |line| {
            json!({ "log": format!("[1] {}\n", split_time(line).1), "time": split_time(line).0 })
                .to_string()
        },
        |line| {
            line.replace(
                "nats.js\" - ",
                "nats.js:a \\\" - <<- [\" - \"$G/user:x\" - ",
            )
        },
    ];
    let expected = report(&log);
    assert_eq!(expected["findings"][0]["cause"], "flow-ack-lost-no-ping");
    for (index, decorate) in decorations.into_iter().enumerate() {
        assert_eq!(report(&each_line(&log, decorate)), expected, "{index}");
    }
}

#[test]
fn payload_cannot_forge_frames() {
    let log = read("healthy-go.log.gz");
    let forged = r#"[1] [TRC] a:1 - cid:2 - <<- MSG_PAYLOAD: ["[TRC] a:1 - cid:3 - <<- [PUB a _INBOX.x.5.ok.1.0.$FI 0]"]"#;
    let huge = format!(
        "[1] [TRC] a:1 - cid:2 - <<- MSG_PAYLOAD: [\"{}\"]",
        "x".repeat(3 << 20)
    );
    assert_eq!(
        report(&format!("{huge}\n{forged}\n{log}"))["totals"],
        json!({ "committed": 1 })
    );
}

#[test]
fn missing_payloads_are_inconclusive() {
    let log = read("rust-rejected-window.log.gz");
    let headers_only: String = log
        .split_inclusive('\n')
        .filter(|line| !line.contains("MSG_PAYLOAD"))
        .collect();
    let report = report(&headers_only);
    assert_eq!(report["verdict"], "inconclusive");
    assert!(
        report["notes"][0]
            .as_str()
            .unwrap()
            .contains("trace_headers")
    );
}

#[test]
fn truncated_gzip_is_read() {
    let bytes = std::fs::read(folder().join("healthy-cli.log.gz")).unwrap();
    let report = try_report(&bytes[..bytes.len() / 2]).unwrap();
    assert!(
        report["notes"].to_string().contains("is truncated"),
        "{report}"
    );
    assert_eq!(
        (
            &report["findings"],
            report["batches"].as_array().unwrap().len()
        ),
        (&json!([]), 3)
    );
}

#[test]
fn reports_flow_and_waits() {
    let flows = |batch: &Value| {
        batch["granted_flow"]
            .as_array()
            .unwrap()
            .iter()
            .map(|change| change["flow"].clone())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        flows(&report(&read("healthy-three-clients.log.gz"))["batches"][1]),
        [1, 2, 4, 8, 10]
    );
    for (file, cause) in [
        ("healthy-ping-recovers-ack", "next-ping"),
        ("healthy-reconnect", "reconnect"),
    ] {
        assert_eq!(
            report(&read(&format!("{file}.log.gz")))["batches"][0]["long_waits"][0]["cause"],
            cause
        );
    }
}

/// Also covers each server's log by itself, including those that see the batch only on a route.
#[test]
fn excerpts_of_healthy_captures_have_no_finding() {
    let mut random = Seed(1).generator("excerpts", 0);
    for file in files().iter().filter(|file| file.contains("healthy")) {
        let text = read(file);
        let lines: Vec<_> = text.split_inclusive('\n').collect();
        for round in 0..40 {
            let from = if round % 4 == 0 {
                0
            } else {
                random.random_range(0..lines.len())
            };
            let to = if round % 4 < 2 {
                lines.len()
            } else {
                random.random_range(from..=lines.len())
            };
            let excerpt = lines[from..to].concat();
            if let Ok(report) = try_report(excerpt.as_bytes()) {
                // Without a traced line it is an ordinary log, which may show how the recorder killed a server.
                let is_traced = excerpt.contains("[TRC]");
                let mut findings = report["findings"].as_array().unwrap().iter();
                assert!(
                    findings.all(|finding| !is_traced && finding["cause"] == "route-lost"),
                    "{file}, lines {from} to {to}: {report}"
                );
            }
        }
    }
}

/// An excerpt may hide the cause, but must not turn it into another.
#[test]
fn excerpts_name_no_other_cause() {
    let cases: Value =
        toml::from_str(&std::fs::read_to_string(folder().join("cases.toml")).unwrap()).unwrap();
    for case in cases["case"].as_array().unwrap().iter().filter(|case| {
        case["cause"].is_string() && case["replicas"].is_null() && case["sub"].is_null()
    }) {
        let text = read(&format!("{}.log.gz", case["name"].as_str().unwrap()));
        let lines: Vec<_> = text.split_inclusive('\n').collect();
        for from in lines.len().saturating_sub(40)..lines.len() {
            let report = try_report(lines[from..].concat().as_bytes()).unwrap_or_default();
            let finding = &report["findings"][0];
            let is_confident =
                finding["confidence"] == "certain" || finding["confidence"] == "likely";
            // The failure that triggered a client's bug is true as well.
            let is_right = finding["cause"] == case["cause"]
                || finding["cause"] == case["then"]
                || finding["kind"] == "failed";
            assert!(
                !is_confident || is_right,
                "{} from line {from}: {}",
                case["name"],
                finding["cause"]
            );
        }
    }
}

#[test]
fn damaged_captures_do_not_panic() {
    const NUMBERS: [&str; 6] = [
        "0",
        "1",
        "4",
        "65535",
        "281474976710656",
        "18446744073709551614",
    ];
    let mut random = Seed(2).generator("damage", 0);
    for file in files()
        .iter()
        .filter(|file| !file.contains("healthy") && !file.contains(".n"))
    {
        let text = read(file);
        for _ in 0..30 {
            let mut lines: Vec<_> = text.split_inclusive('\n').map(str::to_owned).collect();
            for _ in 0..8 {
                let [one, other] = [(); 2].map(|()| random.random_range(0..lines.len()));
                let digits: Vec<_> = lines[one]
                    .match_indices(|c: char| c.is_ascii_digit())
                    .map(|(at, _)| at)
                    .collect();
                match digits.iter().rev().nth(random.random_range(0..8)) {
                    Some(&at) => lines[one]
                        .replace_range(at..=at, NUMBERS[random.random_range(0..NUMBERS.len())]),
                    None => lines.swap(one, other),
                }
            }
            let capture = Capture::new("log", std::io::Cursor::new(lines.concat())).unwrap();
            let diagnosis = diagnose(vec![capture], Hints::default()).unwrap();
            assert!(!diagnosis.document().text(false).contains("orders"));
            for sketch in diagnosis
                .findings
                .iter()
                .filter_map(|finding| finding.sketch.as_ref())
            {
                assert!(
                    sketch
                        .candidates()
                        .iter()
                        .all(|candidate| sketch.document(candidate).is_object())
                );
            }
        }
    }
}

#[test]
fn counts_more_batches_than_fit_in_memory() {
    let line = |id| format!("[TRC] a:1 - cid:2 - <<- [PUB a _INBOX.{id}.5.ok.1.0.$FI 0]\n");
    let report = report(&(0..41_000).map(line).collect::<String>());
    assert_eq!(report["totals"], json!({ "open": 41_000 }));
    assert_eq!(report["batches"].as_array().unwrap().len(), 1_000);
    assert!(
        report["notes"]
            .to_string()
            .contains("10,000 batches: judged before the end")
    );
}
