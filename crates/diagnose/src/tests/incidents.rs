//! Servers that were broken on purpose, and incidents that must not be blamed.

use rand::RngExt as _;
use serde_json::json;
use tidegate_core::seed::Seed;

use super::{read, recorded, report, report_all};

/// Adds a line before the first one that contains `marker`, with the same timestamp.
fn insert(log: &str, marker: &str, text: &str) -> String {
    let line = log.lines().find(|line| line.contains(marker)).unwrap();
    let time = &line[..line.find("[TRC]").unwrap()];
    log.replacen(line, &format!("{time}{text}\n{line}"), 1)
}

/// The prefix that the publisher's connection has in a log.
fn publisher(log: &str) -> &str {
    let line = log.lines().find(|line| line.contains(".$FI")).unwrap();
    &line[line.find("[TRC]").unwrap()..line.find("<<-").unwrap()]
}

#[test]
fn leads_with_first_cause_in_servers_words() {
    for (case, logs) in recorded("incidents") {
        let (report, text) = report_all(&logs);
        let finding = &report["findings"][0];
        assert_ne!(report["verdict"], "healthy", "{case}");
        assert_eq!(finding["cause"], case["cause"], "{case}\n{text}");
        if let Some(words) = case["words"].as_str() {
            let quoted = finding["sources"].to_string();
            assert!(
                quoted.contains(words) && text.contains(words),
                "{case}\n{text}"
            );
        }
        for private in ["orders", "ORDERS", "127.0.0.1", "admin"] {
            assert!(
                !format!("{text}{report}").contains(private),
                "{private}: {case}"
            );
        }
    }
}

/// A log that starts late may lack the cause, but must not be healthy or sure of another incident.
#[test]
fn late_captures_blame_no_other_incident() {
    let mut random = Seed(3).generator("late", 0);
    for (case, logs) in recorded("incidents") {
        if !case["sub"].is_null() {
            continue;
        }
        let [log] = &logs[..] else { continue };
        let lines: Vec<_> = log.split_inclusive('\n').collect();
        let Some(last) = lines.iter().position(|line| line.contains(".$FI")) else {
            continue;
        };
        for _ in 0..5 {
            let from = random.random_range(0..last);
            let report = report(&lines[from..].concat());
            let finding = &report["findings"][0];
            let is_confident =
                finding["confidence"] == "certain" || finding["confidence"] == "likely";
            assert_ne!(report["verdict"], "healthy", "{case} from line {from}");
            assert!(
                !is_confident || finding["cause"] == case["cause"],
                "{case} from line {from}: {}",
                finding["cause"]
            );
        }
    }
}

#[test]
fn unrelated_incidents_are_not_blamed() {
    for file in ["healthy-go.log.gz", "incidents/server-stopped.log.gz"] {
        let log = read(file);
        let expected = report(&log);
        for text in [
            "[TRC] 10.0.0.1:1 - cid:99 - ->> [-ERR Authorization Violation]".to_owned(),
            format!(
                "{}->> [-ERR Permissions Violation for Publish to \"other\"]",
                publisher(&log)
            ),
            format!(
                "{}->> [-ERR Permissions Violation for Subscription to \"other.>\"]",
                publisher(&log)
            ),
            "[TRC] 10.0.0.1:1 - cid:99 - <<- [PUB $JS.API.STREAM.DELETE.OTHER r 0]".to_owned(),
            "[WRN] Dropping messages due to excessive stream ingest rate on '$G' > 'OTHER': full"
                .to_owned(),
            "[TRC] JETSTREAM - <<- MSG_PAYLOAD: [\"Initiating Shutdown\"]".to_owned(),
        ] {
            let report = report(&insert(&log, ".11.1.$FI", &text));
            assert_eq!(report["verdict"], expected["verdict"], "{text}");
            assert_eq!(
                report["findings"][0]["cause"], expected["findings"][0]["cause"],
                "{text}"
            );
        }
    }
}

#[test]
fn refused_deletion_is_no_incident() {
    let log = read("incidents/stream-deleted.log.gz");
    let refused = log.replace(r#"\"success\":true"#, r#"\"error\":{\"code\":404}"#);
    assert_ne!(report(&refused)["findings"][0]["cause"], "stream-deleted");
}

#[test]
fn open_batch_is_healthy_only_while_it_advances() {
    let log = read("healthy-go.log.gz");
    let lines = log.split_inclusive('\n');
    let open: String = lines
        .take_while(|line| !line.contains(".fail.53.1.$FI"))
        .collect();
    assert_eq!(report(&open)["totals"], json!({ "open": 1 }));
    assert_eq!(report(&open)["verdict"], "healthy");

    let later = format!("{open}[1] 2099/01/01 00:00:00.000000 [INF] Reloaded: accounts\n");
    assert_eq!(report(&later)["verdict"], "inconclusive");
    // A committed batch does not vouch for another.
    let unanswered = insert(
        &log,
        ".10.1.$FI",
        "[TRC] a:1 - cid:99 - <<- [PUB orders.new _INBOX.b.5.ok.1.0.$FI 0]",
    );
    assert_eq!(report(&unanswered)["verdict"], "inconclusive");
}

#[test]
fn a_backlog_of_pings_shows_no_waiting_time() {
    let (_, text) = report_all(&[read("incidents/server-frozen-pings.log.gz")]);
    assert!(
        text.contains("It pinged 2 times, and the client left."),
        "{text}"
    );
}
