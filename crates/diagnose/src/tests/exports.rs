//! Whatever a collector does to a log, the diagnosis is the same, or the format is named.

use rand::RngExt as _;
use serde_json::{Value, json};
use tidegate_core::seed::Seed;

use super::{each_line, read, report, split_time, try_report};

const LOGS: [&str; 6] = [
    "rust-window-deadlock",
    "healthy-js",
    "incidents/publish-denied",
    "incidents/stream-deleted",
    "incidents/server-frozen-pings",
    "incidents/server-stopped",
];

/// What the server sends to syslog: no process ID, time or level.
fn message(line: &str) -> &str {
    split_time(line).1.get("[TRC] ".len()..).unwrap_or_default()
}

fn csv(field: &str, delimiter: char) -> String {
    if field.contains(['"', delimiter]) {
        format!("\"{}\"", field.replace('"', "\"\""))
    } else {
        field.to_owned()
    }
}

const FORMS: [fn(&str) -> String; 3] = [
    str::to_owned,
    |line| {
        format!(
            "{} host nats-server[7]: {}",
            split_time(line).0,
            message(line)
        )
    },
    |line| {
        format!(
            "<29>1 {} host nats-server 7 - - {}",
            split_time(line).0,
            message(line)
        )
    },
];

const WRAPPERS: [fn(&str) -> String; 9] = [
    str::to_owned,
    |line| json!({ "MESSAGE": line, "_PID": "7" }).to_string(),
    |line| json!({ "MESSAGE": line.as_bytes() }).to_string(),
    |line| {
        json!({ "labels": { "app": "nats" }, "line": json!({ "log": line }).to_string() })
            .to_string()
    },
    |line| format!("0,{}", csv(line, ',')),
    |line| format!("{},host", csv(line, ',')),
    |line| format!("\"a;b\";\"{}\";1", line.replace('"', "\"\"")),
    |line| format!("pod\t{}\tstderr", csv(line, '\t')),
    |line| format!("app=nats msg={} stream=stderr", json!(line)),
];

/// The parts of a report that do not depend on line numbers.
fn essence(report: &Value) -> Value {
    let finding = &report["findings"][0];
    json!([
        report["verdict"],
        report["totals"],
        finding["cause"],
        finding["confidence"],
        finding["evidence"]
    ])
}

#[test]
fn exports_change_nothing() {
    let mut random = Seed(4).generator("exports", 0);
    for name in LOGS {
        let log = read(&format!("{name}.log.gz"));
        let expected = essence(&report(&log));
        for (index, wrap) in WRAPPERS.iter().enumerate() {
            for (form_index, form) in FORMS.iter().enumerate() {
                let mut lines: Vec<_> = log.lines().map(|line| wrap(&form(line))).collect();
                let is_reversed = random.random_bool(0.5);
                if is_reversed {
                    lines.reverse();
                }
                let header = ["", "\u{feff}", "time,message\n"][random.random_range(0..3)];
                let ending = ["\n", "\r\n"][random.random_range(0..2)];
                let export = format!("{header}{}{ending}", lines.join(ending));
                assert_eq!(
                    essence(&report(&export)),
                    expected,
                    "{name}, wrapper {index}, form {form_index}, reversed: {is_reversed}"
                );
            }
        }
    }
}

/// A container runtime's log, in which no part of a line is longer than `width`.
fn cri(log: &str, width: usize) -> String {
    let mut export = String::new();
    for line in log.lines() {
        let characters: Vec<_> = line.chars().collect();
        let mut parts = characters.chunks(width).peekable();
        while let Some(part) = parts.next() {
            export.push_str(&split_time(line).0);
            export.push_str(if parts.peek().is_some() {
                " stderr P "
            } else {
                " stderr F "
            });
            export.extend(part);
            export.push('\n');
        }
    }
    export
}

/// OTLP JSON lines with `size` records each.
fn otlp(log: &str, size: usize) -> String {
    let records: Vec<_> = log
        .lines()
        .map(|line| json!({ "body": { "stringValue": line } }))
        .collect();
    let request = |records: &[Value]| {
        json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": records }] }] }).to_string() + "\n"
    };
    records.chunks(size).map(request).collect()
}

#[test]
fn split_and_grouped_lines_change_nothing() {
    let mut random = Seed(7).generator("split and grouped", 0);
    for name in LOGS {
        let log = read(&format!("{name}.log.gz"));
        let expected = essence(&report(&log));
        for _ in 0..3 {
            let size = random.random_range(1..200);
            let parts = cri(&log, size);
            for export in [&parts, &otlp(&log, size), &otlp(&parts, size)] {
                assert_eq!(essence(&report(export)), expected, "{name}, size {size}");
            }
        }
    }
}

#[test]
fn reversed_log_keeps_line_numbers() {
    let log = read("incidents/publish-denied.log.gz");
    let timeless = each_line(&log, |line| split_time(line).1.to_owned());
    let reverse = |log: &str| -> String { log.split_inclusive('\n').rev().collect() };
    let reversed = reverse(&log);
    let line = reversed
        .lines()
        .position(|line| line.contains("[-ERR"))
        .unwrap()
        + 1;
    assert_eq!(
        report(&reversed)["findings"][0]["sources"][0]["location"],
        format!("log:{line}")
    );
    assert_eq!(
        report(&timeless)["findings"][0]["cause"],
        "permission-denied"
    );

    let timeless = each_line(&read("rust-window-deadlock.log.gz"), |line| {
        split_time(line).1.to_owned()
    });
    assert_eq!(
        report(&reverse(&timeless))["findings"][0]["cause"],
        "window-deadlock"
    );
}

#[test]
fn unreadable_formats_are_named() {
    let log = read("healthy-go.log.gz");
    let mut lines: Vec<_> = log.split_inclusive('\n').collect();
    let document = json!({ "values": lines }).to_string();
    let mut random = Seed(5).generator("shuffle", 0);
    for index in 1..lines.len() {
        lines.swap(index, random.random_range(0..=index));
    }
    let reversed_parts: String = cri(&log, 100).split_inclusive('\n').rev().collect();
    let escaped = log.replace('"', "&quot;");
    for (input, name) in [
        (document.into_bytes(), "one JSON document"),
        (b"{\"level\":\"info\"}\n".to_vec(), "is JSON"),
        (lines.concat().into_bytes(), "chronological order"),
        (log.replace('\n', "\r").into_bytes(), "carriage returns"),
        (otlp(&log, 30).as_bytes()[..100].to_vec(), "OTLP"),
        (reversed_parts.into_bytes(), "partial lines"),
        (escaped.into_bytes(), "quoting or columns"),
        (b"\xff\xfe[\x001\x00".to_vec(), "UTF-16"),
        (b"\x28\xb5\x2f\xfd\x00".to_vec(), "zstd"),
    ] {
        let error = try_report(&input).unwrap_err().to_string();
        assert!(error.contains(name), "{name}: {error}");
    }
}

#[test]
fn damaged_exports_do_not_panic() {
    let mut random = Seed(6).generator("damaged exports", 0);
    for name in LOGS {
        let log = read(&format!("{name}.log.gz"));
        for wrap in WRAPPERS {
            let form = FORMS[random.random_range(0..FORMS.len())];
            let mut bytes = each_line(&log, |line| wrap(&form(line))).into_bytes();
            for _ in 0..40 {
                let index = random.random_range(0..bytes.len());
                bytes[index] = b"\"\\,[]{ -'\n\xff"[random.random_range(0..11)];
            }
            let output = try_report(&bytes)
                .map_or_else(|error| error.to_string(), |report| report.to_string());
            assert!(!output.contains("orders"), "{output}");
        }
    }
}
