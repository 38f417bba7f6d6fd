//! Open batches that can no longer commit, although the server sent them no error.

use super::{read, report};

#[test]
fn sending_within_window_is_no_progress() {
    for name in ["jetstream-disabled", "mapped-away"] {
        let log = read(&format!("scripted/{name}.log.gz"));
        assert_eq!(report(&log)["verdict"], "inconclusive", "{name}");
        let unexplained = log.replace("Reloaded", "");
        assert_eq!(report(&unexplained)["verdict"], "inconclusive", "{name}");
    }
}

#[test]
fn ack_before_reload_or_update_is_no_progress() {
    let log = read("scripted/other-account-delete.log.gz");
    assert_eq!(report(&log)["verdict"], "healthy");
    let last = log.lines().last().unwrap();
    let time = &last[..last.find("[TRC]").unwrap()];
    for line in [
        "[INF] Reloaded: accounts",
        "[TRC] a:1 - cid:99 - <<- [PUB $JS.API.STREAM.UPDATE.S r 0]",
    ] {
        let report = report(&format!("{log}{time}{line}\n"));
        assert_eq!(report["verdict"], "inconclusive", "{line}");
    }
}

#[test]
fn sealed_stream_is_named() {
    let log = read("scripted/sealed-while-open.log.gz");
    let finding = &report(&log)["findings"][0];
    assert_eq!(finding["cause"], "stream-sealed");
    assert_eq!(finding["confidence"], "certain");
    let unsealed = log.replace(r#"\"sealed\":true"#, r#"\"sealed\":false"#);
    assert_eq!(report(&unsealed)["verdict"], "inconclusive");
}

#[test]
fn removed_user_is_named() {
    let log = read("scripted/user-removed.log.gz");
    let finding = &report(&log)["findings"][0];
    assert_eq!(finding["cause"], "authentication-failed");
    assert_eq!(finding["confidence"], "likely");
    let other_user = log.replace(r#"User "pub""#, r#"User "other""#);
    assert_eq!(report(&other_user)["verdict"], "inconclusive");
    // Another client may have the wrong password.
    let no_reload = log.replace("Reloaded", "");
    assert_eq!(report(&no_reload)["verdict"], "inconclusive");
}
