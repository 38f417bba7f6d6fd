//! Traces of sync and async publishers.

use serde_json::json;

use super::{each_line, read, recorded, report, report_all};

const HEALTHY: &str = "publishes/healthy-async.log.gz";
const MUCH_LATER: &str = "[1] 2099/01/01 00:00:00.000000 [INF] Reloaded: accounts\n";

/// The log up to its last acks, without the last `missing` of them.
fn without_last_acks(missing: usize) -> String {
    let log = read(HEALTHY);
    let lines: Vec<_> = log.split_inclusive('\n').collect();
    let last = lines
        .iter()
        .rposition(|line| line.contains(r#"\"seq\":60"#));
    lines[..=last.unwrap() - 2 * missing].concat()
}

#[test]
fn explains_errors_and_missing_acks() {
    for (case, logs) in recorded("publishes") {
        let (report, text) = report_all(&logs);
        let finding = &report["findings"][0];
        assert_eq!(finding["cause"], case["cause"], "{case}\n{text}");
        assert_eq!(finding["consequence"], case["then"], "{case}\n{text}");
        assert!(report["findings"][1].is_null(), "{case}\n{text}");
        let totals = &report["publishes"];
        assert_eq!(
            report["verdict"] == "healthy",
            case["cause"].is_null(),
            "{case}"
        );
        assert_eq!(
            totals["acknowledged"] == totals["published"],
            case["cause"].is_null(),
            "{case}"
        );
        for private in ["orders", "ORDERS", "127.0.0.1", "admin", "_INBOX.i"] {
            assert!(
                !format!("{text}{report}").contains(private),
                "{private}: {case}"
            );
        }
    }
}

#[test]
fn counts_each_reply() {
    assert_eq!(report(&read(HEALTHY))["publishes"]["acknowledged"], 60);
    let full = report(&read("publishes/stream-full.log.gz"));
    assert_eq!(full["publishes"]["acknowledged"], 10);
    assert_eq!(full["findings"][0]["occurrences"], 20);
    assert_eq!(
        full["findings"][0]["sources"][0]["words"],
        "maximum messages exceeded"
    );
}

#[test]
fn a_truncated_error_gets_no_guessed_advice() {
    let asks_for_longer_traces = |log: String| report_all(&[log]).1.contains("max_traced_msg_len");
    for cut_at in ["err_code", "messages exceeded"] {
        let log = each_line(&read("publishes/stream-full.log.gz"), |line| {
            match line.split_once(cut_at) {
                Some((start, _)) => format!(r#"{start}..."]"#),
                None => line.to_owned(),
            }
        });
        assert!(asks_for_longer_traces(log), "{cut_at}");
    }
    assert!(!asks_for_longer_traces(read(
        "publishes/wrong-last-sequence.log.gz"
    )));
}

#[test]
fn publish_in_flight_is_healthy_only_while_acks_arrive() {
    let cut = without_last_acks(1);
    assert_eq!(report(&cut)["publishes"]["in_flight"], 1);
    assert_eq!(report(&cut)["verdict"], "healthy");
    let overdue = report(&format!("{cut}{MUCH_LATER}"));
    assert_eq!(overdue["findings"][0]["cause"], "ack-missing");
    assert_eq!(overdue["findings"][0]["occurrences"], 1);

    let lines = cut.split_inclusive('\n');
    let no_ack_yet: String = lines
        .take_while(|line| !line.contains(r#"\"seq\":1}"#))
        .collect();
    assert_eq!(report(&no_ack_yet)["verdict"], "inconclusive");
}

#[test]
fn late_or_unreadable_acks_are_inconclusive() {
    let (cut, whole) = (without_last_acks(1), without_last_acks(0));
    let late = report(&format!(
        "{cut}{}",
        whole[cut.len()..].replace("] 20", "] 21")
    ));
    assert_eq!(late["verdict"], "inconclusive");
    assert!(
        late["notes"][0]
            .as_str()
            .unwrap()
            .contains("after the timeout")
    );

    let lines = whole.split_inclusive('\n');
    let headers_only = report(
        &lines
            .filter(|line| !line.contains("MSG_PAYLOAD"))
            .collect::<String>(),
    );
    assert_eq!(headers_only["verdict"], "inconclusive");
    assert_eq!(headers_only["publishes"]["unreadable"], 60);
}

#[test]
fn requests_to_services_are_not_publishes() {
    let request = "[TRC] a:1 - cid:1 - <<- [PUB service r.1 0]\n[TRC] a:2 - cid:2 - ->> [MSG service 1 r.1 0]\n";
    let replies = [
        "",
        r#"{\"error\":{\"code\":500,\"description\":\"no\"}}"#,
        r#"{\"stream\":\"video\"}"#,
    ];
    for reply in replies {
        let answer = format!(
            "[TRC] a:1 - cid:1 - ->> [MSG r.1 1 9]\n[TRC] a:1 - cid:1 - ->> MSG_PAYLOAD: [\"{reply}\"]\n"
        );
        let alone = report(&format!("{request}{answer}"));
        assert_eq!(
            (&alone["verdict"], &alone["publishes"]),
            (&json!("inconclusive"), &json!(null)),
            "{reply}"
        );
        let second_unanswered = format!("{}{request}{answer}{request}{MUCH_LATER}", read(HEALTHY));
        assert_eq!(report(&second_unanswered)["verdict"], "healthy", "{reply}");
    }
}

#[test]
fn a_subscriber_that_never_replies_is_not_known_to_be_a_service() {
    let request =
        "[TRC] a:1 - cid:1 - <<- [PUB other r.1 0]\n[TRC] a:2 - cid:2 - ->> [MSG other 1 r.1 0]\n";
    let report = report(&format!("{}{request}{MUCH_LATER}", read(HEALTHY)));
    assert_eq!(report["verdict"], "inconclusive");
    let notes = report["notes"].to_string();
    assert!(
        notes.contains("without a reply or a known stream: 1."),
        "{notes}"
    );
}

#[test]
fn unknown_subject_without_reply_is_inconclusive() {
    let log = read("publishes/no-responders.log.gz");
    let report = report(log.split_once("Server is ready\n").unwrap().1);
    assert_eq!(report["verdict"], "inconclusive");
    assert!(report["notes"].to_string().contains("status 503"));
}

#[test]
fn dropped_core_messages_outweigh_healthy_acks() {
    let dropped =
        "[WRN] Dropping messages due to excessive stream ingest rate on 'A' > 'S': full\n";
    let report = report(&format!("{}{dropped}", read(HEALTHY)));
    assert_eq!(report["findings"][0]["cause"], "ingest-queue-full");
}

#[test]
fn counts_more_publishes_than_fit_in_memory() {
    let start = without_last_acks(0);
    let line = |id| format!("[TRC] a:1 - cid:2 - <<- [PUB orders.new r.{id} 0]\n");
    let report = report(&(start + &(0..101_000).map(line).collect::<String>()));
    assert_eq!(report["publishes"]["published"], 101_060);
    assert_ne!(report["verdict"], "healthy");
}

#[test]
fn ignores_the_ping_of_a_read_back() {
    let log = read("scripted/real-server-read-back.log.gz");
    assert_eq!(report(&log)["totals"], json!({ "committed": 1 }));
    assert_eq!(report(&log)["verdict"], "healthy");
    let of_a_client = report(&log.replace("_TIDEGATE.", "_INBOX."));
    assert_eq!(of_a_client["findings"][0]["cause"], "batch-unknown");
}
