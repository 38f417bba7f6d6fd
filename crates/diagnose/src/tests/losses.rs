//! A commit does not vouch for messages that were refused or lost, or for replies that cannot be read.

use serde_json::json;

use super::{each_line, read, report};

fn assert_inconclusive(log: &str, note: &str) {
    let report = report(log);
    assert_eq!(report["verdict"], "inconclusive", "{report}");
    assert!(report["notes"].to_string().contains(note), "{report}");
}

#[test]
fn refused_reply_subject_is_a_finding() {
    let long_id = read("scripted/refused-batch.log.gz");
    let bad_pattern = long_id
        .replace(&format!("{}.5.fail", "C".repeat(70)), "C.5.maybe")
        .replace(r#"\":10207"#, r#"\":10206"#);
    let cut_short = long_id.replace(r#"\"err_code\":10207"#, r#"..."]"#);
    for log in [&long_id, &bad_pattern, &cut_short] {
        let report = report(log);
        assert_eq!(report["totals"], json!({ "committed": 1 }));
        assert_eq!(report["findings"][0]["cause"], "batch-refused");
        assert_eq!(report["findings"][0]["confidence"], "certain");
    }
    let unanswered: String = long_id
        .split_inclusive('\n')
        .filter(|line| !line.contains("[MSG _INBOX.x.CCC") && !line.contains("err_code"))
        .collect();
    assert_inconclusive(&unanswered, "invalid fast-ingest reply subject");
}

#[test]
fn subscriber_shows_refused_reply_subject() {
    let capture = read("sub-healthy.sub.txt.gz")
        + "[#98] Received on \"a\" with reply \"_INBOX.x.$FI\"\n\n[#99] Received on \"_INBOX.x.$FI\"\n"
        + r#"{"error":{"code":400,"err_code":10206,"description":"invalid"},"stream":"S","seq":0}"#;
    assert_eq!(report(&capture)["findings"][0]["cause"], "batch-refused");
}

#[test]
fn subscriber_infers_no_outstanding_acks() {
    // Message 6 reaches the subscriber before the ack of message 5, which may have released it.
    let capture = read("sub-healthy.sub.txt.gz");
    let mut entries: Vec<&str> = capture.split_inclusive("\n\n\n").collect();
    let ack = entries
        .iter()
        .position(|entry| entry.contains(r#""seq":5,"#))
        .unwrap();
    entries.swap(ack, ack + 1);
    assert_eq!(
        report(&entries.concat())["batches"][0]["outstanding_acks_at_least"],
        1
    );
}

#[test]
fn uncaptured_subject_needs_a_gap() {
    let log = read("scripted/uncaptured-subject.log.gz");
    assert_eq!(report(&log)["findings"][0]["cause"], "subject-not-captured");
    let mapped: String = log
        .split_inclusive('\n')
        .filter(|line| !line.contains("last_seq\\\":4") && !line.ends_with("$FI 1 35]\n"))
        .collect();
    assert_eq!(report(&mapped)["verdict"], "healthy");
}

#[test]
fn tolerated_losses_are_inconclusive() {
    let log = read("healthy-gap-ok.log.gz");
    assert_inconclusive(&log, "messages were lost");
    assert_inconclusive(&log, "answered messages with an error");
}

#[test]
fn truncated_replies_are_inconclusive() {
    assert_inconclusive(&read("scripted/cut-errors.log.gz"), "reason is cut short");
    let log = each_line(&read("healthy-go.log.gz"), |line| {
        line.replace(r#"ack\",\"seq\":10,"#, r#"..."]"#)
    });
    assert_inconclusive(&log, "payloads missing or cut short");
}
