//! Logs without tracing.

use std::fmt::Write as _;

use rand::RngExt as _;
use serde_json::{Value, json};
use tidegate_core::seed::Seed;

use super::{each_line, read, recorded, report, report_all, split_time};
use crate::incident::impact;
use crate::verdict::meaning;

const LAG: &str = "[WRN] JetStream stream 'A > S' has high message lag";
const DROP: &str = "[WRN] Dropping messages due to excessive stream ingest rate on 'A' > 'S': IPQ len limit reached";
const ELECTED: &str = "[INF] JetStream cluster new stream leader for 'A > S'";

/// A log with each line at its second of the day.
fn log(lines: &[(u64, &str)]) -> String {
    let mut log = String::new();
    for (second, text) in lines {
        let (hour, minute, second) = (second / 3_600, second / 60 % 60, second % 60);
        writeln!(
            log,
            "[1] 2026/01/31 {hour:02}:{minute:02}:{second:02}.000000 {text}"
        )
        .unwrap();
    }
    log
}

fn column(list: &Value, key: &str) -> Vec<Value> {
    let entries = list.as_array().into_iter().flatten();
    entries.map(|entry| entry[key].clone()).collect()
}

fn causes(log: &str) -> Vec<Value> {
    column(&report(log)["findings"], "cause")
}

#[test]
fn names_the_warning_that_matters_first() {
    for (case, logs) in recorded("ordinary") {
        assert!(logs.iter().all(|log| !log.contains("[TRC]")), "{case}");
        let (report, text) = report_all(&logs);
        let finding = &report["findings"][0];
        assert_eq!(finding["cause"], case["cause"], "{case}\n{text}");
        if case["cause"].is_null() {
            assert_eq!(report["verdict"], "inconclusive", "{case}");
        }
        if !case["then"].is_null() {
            let explained = column(&finding["explanations"], "cause");
            assert!(explained[1..].contains(&case["then"]), "{case}\n{text}");
        }
        let kinds = column(&report["findings"], "kind");
        assert!(kinds.iter().all(|kind| kind == "warning"), "{case}");
        for private in ["orders", "ORDERS", "127.0.0.1", "admin", "data0"] {
            assert!(
                !format!("{text}{report}").contains(private),
                "{private}: {case}"
            );
        }
    }
}

#[test]
fn excerpts_of_uneventful_logs_are_inconclusive() {
    let mut random = Seed(8).generator("uneventful", 0);
    for (case, logs) in recorded("ordinary") {
        if !case["cause"].is_null() {
            continue;
        }
        for log in &logs {
            // The first server to stop is not followed by the others' shutdowns.
            let running = log.split("Client Closed - Remote").next().unwrap();
            let lines: Vec<_> = running.split_inclusive('\n').collect();
            for _ in 0..10 {
                let end = random.random_range(1..lines.len());
                let report = report(&lines[..end].concat());
                assert_eq!(report["verdict"], "inconclusive", "{case} to line {end}");
            }
        }
    }
}

#[test]
fn exports_give_the_same_timeline() {
    let exports: [fn(&str) -> String; 3] = [
        |line| json!({ "MESSAGE": line, "_PID": "7" }).to_string(),
        |line| format!("{} stderr F {line}", split_time(line).0),
        |line| {
            let (time, rest) = split_time(line);
            format!(
                "{time} host nats-server[7]: {}",
                rest.get("[INF] ".len()..).unwrap_or_default()
            )
        },
    ];
    for (case, logs) in recorded("ordinary") {
        let expected = report_all(&logs).0;
        for (index, export) in exports.into_iter().enumerate() {
            let exported: Vec<_> = logs.iter().map(|log| each_line(log, export)).collect();
            let report = report_all(&exported).0;
            assert_eq!(
                report["timeline"], expected["timeline"],
                "{case}, export {index}"
            );
        }
    }
    let syslog = format!(
        "Jan 31 10:00:00 host nats-server[7]: {}\n",
        &DROP["[WRN] ".len()..]
    );
    assert_eq!(causes(&syslog), ["ingest-queue-full"]);
}

#[test]
fn groups_repeats_by_stream_and_episode() {
    let other = LAG.replace("> S", "> T");
    let report = report(&log(&[
        (0, LAG),
        (1, &other),
        (2, LAG),
        (50, LAG),
        (600, LAG),
    ]));
    let timeline = &report["timeline"];
    assert_eq!(column(timeline, "count"), [3, 1, 1]);
    assert_eq!(column(timeline, "stream"), [1, 2, 1]);
    assert_eq!(timeline[0]["first_at"], "2026/01/31 00:00:00.000");
    assert_eq!(timeline[0]["last_at"], "2026/01/31 00:00:50.000");
    assert_eq!(column(&report["findings"], "occurrences"), [5]);
}

#[test]
fn loss_leads_and_differs_by_publisher() {
    let probe = "[ERR] 10.0.0.1:1 - cid:9 - TLS handshake error: EOF";
    let log = log(&[(0, probe), (100, LAG), (200, DROP)]);
    assert_eq!(
        causes(&log),
        [
            "ingest-queue-full",
            "replication-lag",
            "authentication-failed"
        ]
    );
    let report = report(&log);
    let effects = &report["findings"][0]["explanations"][0]["effects"];
    for (publisher, part) in [
        ("sync", "429"),
        ("async", "429"),
        ("fast", "gap"),
        ("core", "not told"),
    ] {
        assert!(
            effects[publisher].as_str().unwrap().contains(part),
            "{effects}"
        );
    }
    assert_eq!(
        report["timeline"][2]["releases"],
        json!(["2.11", "2.12", "2.14", "2.15"])
    );
}

#[test]
fn consequence_needs_the_same_time_and_stream() {
    assert!(causes(&log(&[(0, ELECTED)])).is_empty());
    assert_eq!(
        causes(&log(&[(0, ELECTED), (100, ELECTED)])),
        ["leader-changed"]
    );
    assert_eq!(
        causes(&log(&[(0, ELECTED), (95, LAG), (100, ELECTED)])),
        ["replication-lag"]
    );
    let other = LAG.replace("> S", "> T");
    for (second, lag) in [(10, LAG), (95, &other), (110, LAG)] {
        let mut lines = [(0, ELECTED), (second, lag), (100, ELECTED)];
        lines.sort_unstable();
        assert_eq!(
            causes(&log(&lines)),
            ["leader-changed", "replication-lag"],
            "{second}"
        );
    }
    // The log starts long after the stream's creation.
    let closed = "[INF] 10.0.0.1:1 - rid:9 - Router connection closed: Read Error";
    let report = report(&log(&[(0, closed), (6, ELECTED)]));
    assert_eq!(report["findings"][0]["consequence"], "leader-changed");
}

#[test]
fn servers_in_one_file_are_no_restart() {
    let start = |name| read(&format!("ordinary/v2-10-uneventful.{name}.log.gz"));
    assert!(causes(&[start("n0"), start("n1"), start("n2")].concat()).is_empty());
}

#[test]
fn unknown_lines_are_shown_without_secrets() {
    let report = report(&log(&[
        (0, "[WRN] Catchup for stream 'A > s3cret' stalled"),
        (1, "[WRN] Catchup for stream 'A > other' stalled"),
        (
            2,
            "[WRN] JetStream cluster consumer 'A > S > s3cret' has NO quorum, stalled.",
        ),
        (
            3,
            "[ERR] 10.0.0.1:1 - cid:9 - \"s3cret\" - Account fetch failed: nats://u:s3cret@host s3cret",
        ),
        (4, "[INF] Reloaded server configuration"),
    ]));
    assert_eq!(report["verdict"], "inconclusive");
    assert_eq!(report["unmatched"]["lines"], 4);
    let kinds = &report["unmatched"]["kinds"];
    assert_eq!(column(kinds, "count"), [1, 2, 1]);
    assert_eq!(kinds[0]["outline"], "Account fetch failed: …");
    assert_eq!(kinds[1]["outline"], "Catchup for stream … stalled");
    assert!(!report.to_string().contains("s3cret"));
}

#[test]
fn damaged_logs_leak_nothing() {
    const PIECES: [&str; 8] = [" s3cret ", "\"s3cret", "'", "[", "\\", "é", " > ", "[ERR] "];
    let mut random = Seed(9).generator("damage", 0);
    for (case, logs) in recorded("ordinary") {
        let mut log = logs.concat().replace("[INF]", "[WRN]");
        for _ in 0..200 {
            let at = random.random_range(0..log.len());
            if log.is_char_boundary(at) {
                log.insert_str(at, PIECES[random.random_range(0..PIECES.len())]);
            }
        }
        let (report, text) = report_all(&[log]);
        assert_ne!(report["verdict"], "healthy", "{case}");
        for private in ["s3cret", "ORDERS", "127.0.0.1"] {
            assert!(
                !format!("{text}{report}").contains(private),
                "{private}: {case}"
            );
        }
    }
}

#[test]
fn counts_more_episodes_than_fit_in_memory() {
    let lines: Vec<_> = (0..3_000)
        .map(|stream| LAG.replace("> S", &format!("> S{stream}")))
        .collect();
    let lines: Vec<_> = lines.iter().map(|line| (0, line.as_str())).collect();
    let report = report(&log(&lines));
    assert_eq!(report["timeline"].as_array().unwrap().len(), 2_001);
    assert_eq!(report["findings"][0]["occurrences"], 3_000);
    assert!(report["notes"].to_string().contains("timeline is full"));
}

/// The search for a root cause ends because of this order.
#[test]
fn causes_precede_their_consequences() {
    for (index, impact) in impact::ALL.iter().enumerate() {
        assert!(!meaning(impact.cause).is_empty(), "{}", impact.cause);
        for cause in impact.follows {
            let mut earlier = impact::ALL[..index].iter();
            assert!(
                earlier.any(|other| other.cause == *cause),
                "{} follows {cause}",
                impact.cause
            );
        }
    }
}

#[test]
fn a_denied_inbox_is_a_finding() {
    let denial = |subject: &str| {
        let line = format!(
            "[ERR] 127.0.0.1:1 - cid:7 - \"$G/user:w\" - Subscription Violation - Subject \"{subject}\", SID 1"
        );
        causes(&log(&[(1, &line)]))
    };
    for inbox in ["_INBOX.abc.*", "_INBOX.abc", "_INBOX_app.abc.>"] {
        assert_eq!(denial(inbox), ["permission-denied"], "{inbox}");
    }
    assert!(denial("orders.new").is_empty());
}

#[test]
fn an_empty_log_beside_others_gets_a_note() {
    let (report, text) = report_all(&[String::new(), log(&[(1, DROP)])]);
    assert_eq!(report["findings"][0]["cause"], "ingest-queue-full");
    assert!(text.contains("is empty, so nothing is known"), "{text}");
}
