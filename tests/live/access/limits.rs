//! Account limits and permissions are reported before the load, with their remedy.

use super::*;
use crate::common::tree::read;

/// A server whose anonymous clients are the user `u`, with these extra settings.
fn account(jetstream: &str, limits: &str, permissions: &str) -> Server {
    let config = format!(
        "accounts {{ A {{ jetstream {{ {jetstream} }}, limits {{ {limits} }}, \
         users: [{{ user: u, password: p\n{permissions} }}] }} }}\nno_auth_user: u"
    );
    Server::start(folder(), &config)
}

fn run(server: &Server, arguments: &str) -> CommandOutput {
    let arguments: Vec<_> = ["--set", "probes=[]", "--set", "stream.allow_atomic=true"]
        .into_iter()
        .chain(arguments.split_whitespace())
        .collect();
    server.live("nats://", &arguments, &[])
}

fn streams(server: &Server) -> Value {
    server.api("", "STREAM.NAMES", &json!({})).unwrap()["total"].take()
}

#[test]
fn the_accounts_max_payload_counts_the_headers_that_clients_add() {
    let server = account("", "max_payload: 900", "");
    for (client, commit, largest) in [
        ("core", "eob", 900),
        ("atomic", "eob", 823),
        ("atomic", "message", 801),
        ("jetstream-extra-atomic", "message", 801),
    ] {
        let with = |size| {
            run(
                &server,
                &format!(
                    "--set publishers.0.client={client} --set publishers.0.commit={commit} --size {size}B"
                ),
            )
        };
        with(largest).expect(0).mentions("100 stored");
        with(largest + 1)
            .expect(2)
            .mentions("publishers[0].payload");
    }
    assert_eq!(streams(&server), 0);
}

#[test]
fn connection_and_subscription_limits_name_live_connections() {
    let server = account("", "max_subscriptions: 3, max_connections: 5", "");
    run(&server, "--publishers 6 --set live.connections=1")
        .expect(2)
        .mentions("live.connections: 6 publishers share");
    run(&server, "--publishers 6 --set live.connections=2").expect(0);
    run(&server, "--publishers 6")
        .expect(3)
        .mentions("--set live.connections=N");
}

#[test]
fn storage_limits_name_the_stream_key() {
    let server = account(
        "max_bytes_required: true, max_file: 100M, max_mem: 0",
        "",
        "",
    );
    run(&server, "").expect(2).mentions("set stream.max_bytes");
    run(&server, "--set stream.max_bytes=1GB")
        .expect(3)
        .mentions("lower stream.max_bytes");
    run(
        &server,
        "--set stream.max_bytes=1MB --set stream.storage=memory",
    )
    .expect(3)
    .mentions("stream.storage");
    run(
        &server,
        "--set stream.max_bytes=10MB --set probes=[{operation='purge-other'}]",
    )
    .expect(0);
    assert_eq!(streams(&server), 0);
}

#[test]
fn a_load_that_would_fill_the_account_is_refused() {
    let server = account("max_file: 50000", "", "");
    run(&server, "").expect(2).mentions("has room for 50000");
    run(&server, "--size 100B").expect(0);
    run(&server, "--set stream.max_bytes=20000B").expect(0);
    assert_eq!(streams(&server), 0);
}

#[test]
fn missing_permissions_are_found_whether_or_not_the_user_may_list_them() {
    for hidden in ["", ", \"$SYS.>\""] {
        let denied = format!("\"tidegate.1\", \"$JS.API.STREAM.DELETE.KEPT\"{hidden}");
        let server = account(
            "",
            "",
            &format!("permissions {{ publish {{ deny: [{denied}] }} }}"),
        );
        run(&server, "--publishers 2")
            .expect(3)
            .mentions("\"tidegate.1\"; grant it");
        run(&server, "--set stream.name=KEPT")
            .expect(3)
            .mentions("--keep");
        assert_eq!(streams(&server), 0);
        run(&server, "--set stream.name=KEPT --keep").expect(0);
        let kept = server.api("", "STREAM.INFO.KEPT", &json!({})).unwrap();
        assert_eq!(
            kept["state"]["last_seq"], 100,
            "the preflight stores nothing"
        );
    }
}

#[test]
fn an_error_during_the_load_reaches_the_result() {
    // The preflight tries only the first and last subject.
    let server = account("", "", "permissions { publish { deny: [\"tidegate.1\"] } }");
    for driver in ["own", "async-nats"] {
        let group = "{messages=6,gap='ok',subjects=3,subject='tidegate.{subject}'}";
        run(
            &server,
            &format!("--set live.driver={driver} --set publishers=[{group}]"),
        )
        .mentions(
            r#"a server reported: Permissions Violation for Publish to \"tidegate.1\" (2 times)"#,
        );
    }
}

#[test]
fn the_documented_permissions_suffice_with_an_inbox_prefix() {
    let guide = read("docs/reference/live.md");
    let permissions = guide
        .split("```")
        .find_map(|block| block.strip_prefix("conf"));
    let server = account("", "", permissions.unwrap());
    run(&server, "").expect(3).mentions("--inbox-prefix");
    for client in ["core", "jetstream-extra", "jetstream-async", "atomic"] {
        let done = run(
            &server,
            &format!("--inbox-prefix _INBOX_tidegate --set publishers.0.client={client}"),
        )
        .expect(0);
        done.mentions("100 stored");
        assert!(!done.all.contains("Violation"), "{}", done.all);
    }
    let context = json!({ "url": server.url(), "inbox_prefix": "_INBOX_tidegate.a.b" });
    std::fs::write(server.path("lab.json"), context.to_string()).unwrap();
    server.run(&["--context", "lab.json"], &[]).expect(0);
}

#[test]
fn denied_consumer_acks_are_found_before_the_load() {
    let server = account("", "", "permissions { publish { deny: [\"$JS.ACK.>\"] } }");
    run(&server, "--consumers 1")
        .expect(3)
        .mentions("$JS.ACK.>");
    assert_eq!(streams(&server), 0);
}
