//! An incident concerns only the batches of the stream, account or server that it names.

use super::{each_line, read, report};

/// A publisher leaves a batch of stream `A > S`, after stream `A > O` has had a write error.
const LOG: &str = "scripted/other-stream-write-error.log.gz";

/// The leading cause and its confidence, if the log reports this `error` in place of its own.
fn blamed(error: &str) -> String {
    let log = each_line(&read(LOG), |line| match line.split_once("[ERR] ") {
        Some((prefix, _)) => format!("{prefix}[ERR] {error}"),
        None => line.to_owned(),
    });
    let finding = &report(&log)["findings"][0];
    format!("{} {}", finding["cause"], finding["confidence"]).replace('"', "")
}

#[test]
fn write_error_counts_only_in_own_stream() {
    let log = read(LOG);
    let findings = &report(&log)["findings"];
    assert!(!findings[0].to_string().contains("storage-failed"));
    // It does explain why the publish to `A > O` got no ack.
    assert_eq!(findings[1]["cause"], "storage-failed");
    assert_eq!(findings[1]["consequence"], "ack-missing");
    let own = "Filestore [S] Critical write error: write js/A/streams/S/msgs/1.blk: file too large";
    assert_eq!(blamed(own), "storage-failed likely");
}

#[test]
fn incidents_of_others_are_not_blamed() {
    for error in [
        "Filestore [O] Critical write error: no space left on device",
        "Filestore [S] Critical write error: write js/B/streams/S/msgs/1.blk: file too large",
        "Filestore [C-R3F-abcdefgh] Critical write error: file too large",
        "RAFT [yrzKKRBu - C-R3F-abcdefgh] Critical write error: file too large",
        "JetStream consumer 'A > S > C' critical write error: file too large",
        "JetStream stream 'B > S' critical write error: file too large",
        "JetStream cluster stream 'A > O' has NO quorum, stalled",
        "  Error recreating stream \"O\": file too large",
        "JetStream cluster error updating stream \"S\" for account \"B\": file too large",
        "JetStream file resource limits exceeded for account: \"B\"",
        "JetStream account limits exceeded for 'B': insufficient resources",
    ] {
        let found = blamed(error);
        let causes = ["storage", "quorum", "server-error"];
        assert!(
            !causes.iter().any(|cause| found.starts_with(cause)),
            "{error}: {found}"
        );
    }
}

#[test]
fn incidents_of_unknown_streams_are_only_possible() {
    for error in [
        "RAFT [yrzKKRBu - S-R3F-abcdefgh] Critical write error: file too large",
        "Filestore [S-R3F-abcdefgh] Critical write error: file too large",
        "Filestore [S] Critical write error: file too large",
        "JetStream cluster meta group critical write error: file too large",
    ] {
        assert_eq!(blamed(error), "storage-failed possible", "{error}");
    }
}
