//! Accounts share a server's log, but neither streams nor subjects.

use serde_json::json;

use super::{read, report};

#[test]
fn deletion_counts_only_in_own_account() {
    let log = read("scripted/other-account-delete.log.gz");
    assert_eq!(report(&log)["verdict"], "healthy");
    let own = log.replace("B/user:b", "A/user:b");
    assert_eq!(report(&own)["findings"][0]["cause"], "stream-deleted");
}

#[test]
fn warnings_count_only_in_own_account() {
    let log = read("scripted/other-account-delete.log.gz");
    let last = log.lines().last().unwrap();
    let time = &last[..last.find("[TRC]").unwrap()];
    let later = "[1] 2099/01/01 00:00:00.000000 [INF] Reloaded: accounts";
    for (warning, cause) in [
        (
            "JetStream cluster stream 'NAME > S' has NO quorum, stalled",
            "quorum-lost",
        ),
        (
            "Dropping messages due to excessive stream ingest rate on 'NAME' > 'S': full",
            "ingest-queue-full",
        ),
        (
            "JetStream resource limits exceeded for account: \"NAME\"",
            "storage-exhausted",
        ),
    ] {
        let findings = |account| {
            let warning = warning.replace("NAME", account);
            report(&format!("{log}{time}[WRN] {warning}\n{later}\n"))["findings"].take()
        };
        assert_eq!(findings("A")[0]["cause"], cause);
        assert_eq!(findings("B"), json!([]), "{warning}");
    }
}

#[test]
fn same_inbox_in_two_accounts_is_two_batches() {
    let report = report(&read("scripted/same-id-two-accounts.log.gz"));
    assert_eq!(report["totals"], json!({ "committed": 1, "abandoned": 1 }));
    assert_eq!(report["verdict"], "inconclusive");
}
