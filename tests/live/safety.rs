//! Live runs with existing data, full disks, full stores and long outages.
//!
//! Runs the binary against local servers.

use serde_json::{Value, json};
use tidegate_live::{Connector, LocalServers, Target};
use tidegate_scenario::Spec;

use crate::common::sandbox::{CommandOutput, Sandbox, wait};
use crate::common::servers::{block_on, local_server, local_server_with, server_binary};
use crate::common::timing::widen_until;

const FILE: &str = "about = \"Ten messages\"\nformat = 1\n[stream]\nname = \"OTHERS\"\nsubjects = [\"others.>\"]\n\
                    [[publishers]]\nsubject = \"others.ours\"\nmessages = 10\npayload = \"64B\"\n";

/// Runs `tidegate live a.toml` with `arguments`.
fn live(sandbox: &Sandbox, arguments: &[&str]) -> CommandOutput {
    let mut command = sandbox.command(&[&["live", "a.toml"], arguments].concat());
    wait(command.env("NATS_SERVER", server_binary()).spawn().unwrap())
}

/// Creates the scenario's stream with the overrides in `more`, and stores three foreign messages.
fn create_foreign_stream(servers: &LocalServers, more: &Value) {
    let mut config = json!({
        "name": "OTHERS", "subjects": ["others.>"], "storage": "file", "allow_batched": true,
    });
    let more = more.as_object().unwrap().clone();
    config.as_object_mut().unwrap().extend(more);
    block_on(async {
        let connection = Connector::new(servers.urls()).unwrap().connect().await;
        let connection = connection.unwrap();
        let created = connection.call("making", "STREAM.CREATE.OTHERS", &config);
        created.await.unwrap();
        for _ in 0..3 {
            let published = connection.jetstream.publish("others.theirs", "x".into());
            published.await.unwrap().await.unwrap();
        }
    });
}

/// The number of foreign messages that remain.
fn foreign_messages(servers: &LocalServers) -> u64 {
    block_on(async {
        let connection = Connector::new(servers.urls()).unwrap().connect().await;
        let connection = connection.unwrap();
        let asked = json!({ "subjects_filter": "others.theirs" });
        let info = connection.call("asking", "STREAM.INFO.OTHERS", &asked);
        let info = info.await.unwrap();
        info["state"]["subjects"]["others.theirs"]
            .as_u64()
            .unwrap_or(0)
    })
}

#[test]
fn removing_foreign_messages_requires_opt_in() {
    let rollup = format!(
        "{FILE}headers = [{{ from = 1, to = 1, name = \"Nats-Rollup\", value = \"all\" }}]\n"
    );
    let limited = FILE.replace("[[publishers]]", "max_messages = 10\n[[publishers]]");
    for (text, more, key) in [
        (
            rollup,
            json!({ "allow_rollup_hdrs": true }),
            "publishers[0].headers[0]",
        ),
        (limited, json!({ "max_msgs": 10 }), "stream.max_messages"),
    ] {
        let servers = local_server();
        create_foreign_stream(&servers, &more);
        let sandbox = Sandbox::with(&[("a.toml", &text)]);
        let arguments = ["--json", "--servers", &servers.urls()[0]];
        let refused = live(&sandbox, &arguments).expect(2).err;
        let expected = format!("tidegate: a.toml: {key}: ");
        assert!(
            refused.starts_with(&expected) && refused.contains("allow_destructive = true"),
            "{refused}"
        );
        assert_eq!(refused.lines().count(), 1, "{refused}");
        assert_eq!(foreign_messages(&servers), 3);
        let allowed = ["--set", "live.allow_destructive=true"];
        let done = live(&sandbox, &[&arguments[..], &allowed].concat()).expect(0);
        assert_eq!(done.document()["totals"]["stored"], 10);
        assert_eq!(foreign_messages(&servers), 0);
        servers.stop().unwrap();
    }
}

/// Creates a stream, and stores a message on `subject`.
fn create(servers: &LocalServers, config: &Value, subject: &str) {
    block_on(async {
        let connection = Connector::new(servers.urls()).unwrap().connect().await;
        let connection = connection.unwrap();
        let create = format!("STREAM.CREATE.{}", config["name"].as_str().unwrap());
        connection.call("creating", &create, config).await.unwrap();
        let published = connection.jetstream.publish(subject.to_owned(), "x".into());
        published.await.unwrap().await.unwrap();
    });
}

/// The name, message count and last sequence of every stream.
fn streams(servers: &LocalServers) -> Vec<Value> {
    block_on(async {
        let connection = Connector::new(servers.urls()).unwrap().connect().await;
        let (connection, all) = (connection.unwrap(), json!({}));
        let list = connection.call("listing", "STREAM.LIST", &all).await;
        let list = list.unwrap();
        let streams = list["streams"].as_array().unwrap().iter();
        streams
            .map(|it| {
                json!([
                    it["config"]["name"],
                    it["state"]["messages"],
                    it["state"]["last_seq"]
                ])
            })
            .collect()
    })
}

/// Runs a command line without quotes against `servers`.
fn against(servers: &LocalServers, text: &str, line: &str) -> CommandOutput {
    let sandbox = Sandbox::with(&[("a.toml", text)]);
    let mut arguments: Vec<_> = line.split(' ').collect();
    arguments.extend(["--servers", &servers.urls()[0]]);
    wait(sandbox.command(&arguments).spawn().unwrap())
}

#[test]
fn refuses_subjects_of_other_streams() {
    let servers = local_server();
    let orders =
        json!({ "name": "ORDERS", "subjects": ["orders.>"], "max_msgs": 2, "allow_atomic": true });
    create(&servers, &orders, "orders.new");
    let more = json!({ "name": "MORE", "subjects": ["app.*.audit", "shard.7", "late.2.>"] });
    create(&servers, &more, "shard.7");
    let republish = json!({ "src": "copied.test", "dest": "orders.copy" });
    let copied = json!({ "name": "COPIED", "subjects": ["copied.>"], "allow_batched": true, "republish": republish });
    create(&servers, &copied, "copied.new");
    let before = streams(&servers);

    let outside =
        |keys: &str| format!("[[publishers]]\nmessages = 5\noutside_stream = true\n{keys}");
    let orders = outside("subject = 'orders.test'\n");
    let inside = "[[publishers]]\nmessages = 5\n".to_owned();
    let live = "live a.toml";
    for (text, line, owner) in [
        (
            format!("{orders}client = 'jetstream-async'"),
            live,
            "ORDERS",
        ),
        (
            format!("{orders}client = 'atomic'\n[stream]\nallow_atomic = true"),
            live,
            "ORDERS",
        ),
        (
            format!("{orders}[live]\nallow_destructive = true"),
            live,
            "ORDERS",
        ),
        (
            format!("{inside}{orders}name = 'second'"),
            "sweep a.toml --vary flow=5,10",
            "ORDERS",
        ),
        (orders.clone(), "capacity a.toml --slo p99<1s", "ORDERS"),
        (orders, "tune a.toml", "ORDERS"),
        (outside("subject = 'app.x.audit'"), live, "MORE"),
        (
            outside("subject = 'shard.{publisher}'\ncount = 8"),
            live,
            "MORE",
        ),
        (
            outside("subject = 'late.{subject}.x'\nsubjects = 3"),
            live,
            "MORE",
        ),
        (outside("subject = 'shard'\nsubjects = 8"), live, "MORE"),
        (
            String::new(),
            "live --set stream.name=COPIED --set publishers.0.subject=copied.test",
            "ORDERS",
        ),
        (
            String::new(),
            "calibrate --set publishers.0.outside_stream=true --set publishers.0.subject=orders.test",
            "ORDERS",
        ),
    ] {
        let done = against(&servers, &text, line);
        assert!(
            done.err.contains(&format!("stream {owner}")),
            "{line}\n{text}\n{}",
            done.err
        );
        done.expect(2);
        assert_eq!(streams(&servers), before, "{line}\n{text}");
    }

    // The template overlaps `shard.7`, but no publisher uses that subject.
    let unused = outside("subject = 'shard.{publisher}'\ncount = 7\n[expect]\nerrors = [503]");
    let done = against(&servers, &unused, "live a.toml --json");
    assert_eq!(done.document()["totals"]["errors"]["503"], 7);
    assert_eq!(streams(&servers), before);

    // The lookup itself needs replies, but the load's thousand acks are never sent.
    let line = "live --messages 1000 --set client=jetstream-sync --inbox-prefix orders.inbox";
    let refused = against(&servers, "", line).expect(2).err;
    assert!(
        refused.contains("--inbox-prefix: stream ORDERS"),
        "{refused}"
    );
    assert!(streams(&servers)[2][2].as_u64() < Some(20));
    servers.stop().unwrap();
}

#[test]
fn conform_spares_other_streams() {
    let servers = local_server();
    create(
        &servers,
        &json!({ "name": "ORDERS", "subjects": ["orders.>"] }),
        "orders.new",
    );
    let before = streams(&servers);
    for step in [
        json!({ "publish": "orders.test", "reply": null, "payload_len": 1 }),
        json!({ "api": "STREAM.PURGE.ORDERS", "body": {} }),
    ] {
        let case = json!({ "name": "x", "stream_config": { "name": "S", "subjects": ["t.>"] }, "steps": [step] });
        let file =
            json!({ "format": 1, "server_version": "2.15.1", "replicas": 1, "cases": [case] });
        let sandbox = Sandbox::with(&[("a.json", &file.to_string())]);
        let mut command = sandbox.command(&["conform", "a.json", "--against", &servers.urls()[0]]);
        let done = wait(command.spawn().unwrap()).expect(3);
        assert!(done.err.contains("affects stream `ORDERS`"), "{}", done.err);
        assert_eq!(streams(&servers), before);
    }
    servers.stop().unwrap();
}

#[test]
fn refuses_to_fill_discard_new_streams() {
    for (limit, key) in [
        (json!({ "max_bytes": 100_000 }), "stream.max_bytes"),
        (json!({ "max_msgs": 100 }), "stream.max_messages"),
        (
            json!({ "max_msgs_per_subject": 100, "discard_new_per_subject": true }),
            "stream.max_messages_per_subject",
        ),
    ] {
        let servers = local_server();
        let mut config = limit;
        (config["discard"], config["allow_atomic"]) = ("new".into(), true.into());
        create_foreign_stream(&servers, &config);
        let before = streams(&servers);
        let base = "--set stream.name=OTHERS --set publishers.0.subject=others.test";
        for load in [
            "--messages 5000",
            "--duration 1s",
            "--rate 1k --duration 5s",
            "--messages 500 --set client=atomic --set stream.allow_atomic=true",
        ] {
            let refused = against(&servers, "", &format!("live {base} {load}"))
                .expect(2)
                .err;
            assert!(
                refused.contains(key) && refused.contains("once it is full"),
                "{refused}"
            );
        }
        against(&servers, "", &format!("tune {base}")).expect(2);
        assert_eq!(streams(&servers), before);
        let fits = against(&servers, "", &format!("live {base} --messages 10 --json"));
        assert_eq!(fits.expect(0).document()["totals"]["stored"], 10);
        let allowed = format!("live {base} --messages 50 --set live.allow_destructive=true");
        against(&servers, "", &allowed).expect(0);
        servers.stop().unwrap();
    }
}

#[test]
fn refused_urls_hide_passwords() {
    let monitor = |url: &str| format!("[[publishers]]\n[live]\nmonitor = {url}");
    let url = "http://me:hunter2@127.0.0.1:1";
    let long = format!("http://me:hunter2{}@127.0.0.1:1", "x".repeat(80));
    for (text, line) in [
        (monitor(&format!("['{url}']")), "live a.toml".to_owned()),
        (monitor(&format!("'{url}'")), "live a.toml".to_owned()),
        (monitor("['http://me:hunter2']"), "sim a.toml".to_owned()),
        (
            monitor("['http://127.0.0.1:1/?token=hunter2']"),
            "live a.toml".to_owned(),
        ),
        (String::new(), format!("live --set live.monitor=['{url}']")),
        (String::new(), format!("live --set live.monitor=['{long}']")),
        (
            String::new(),
            "live --set live.monitor=['me:hunter2@127.0.0.1:1']".to_owned(),
        ),
        (
            String::new(),
            format!("sweep --json --vary live.monitor=['{url}']"),
        ),
        (String::new(), format!("live {url}")),
        (String::new(), format!("live --local {url}")),
        (
            String::new(),
            "conform --random 1 --against nats://me:hunter2/x".to_owned(),
        ),
    ] {
        let sandbox = Sandbox::with(&[("a.toml", &text)]);
        let arguments: Vec<_> = line.split(' ').collect();
        let done = wait(sandbox.command(&arguments).spawn().unwrap()).expect(2);
        assert!(!(done.out + &done.err).contains("hunter2"), "{line}");
    }
}

/// Both runs look for the stream before either creates it.
#[test]
fn only_one_run_creates_stream() {
    let servers = local_server();
    let streams = Spec::parse("a.toml", FILE).unwrap().config.streams_of_run();
    block_on(async {
        let prepare = || Target::prepare(servers.urls(), &streams);
        let (one, other) = futures_util::future::join(prepare(), prepare()).await;
        let (one, other) = (one.unwrap(), other.unwrap());
        assert_ne!(one.created(), other.created());
        let (creator, joiner) = if one.created() {
            (one, other)
        } else {
            (other, one)
        };
        joiner.remove().await.unwrap();
        let info = json!({});
        let existing = creator
            .connection()
            .call("asking", "STREAM.INFO.OTHERS", &info);
        existing.await.unwrap();
        creator.remove().await.unwrap();
    });
    servers.stop().unwrap();
}

#[cfg(target_os = "linux")]
#[test]
fn prints_result_when_disk_is_full() {
    let servers = local_server();
    let sandbox = Sandbox::with(&[("a.toml", FILE)]);
    let folder = sandbox.path("o");
    std::fs::create_dir(&folder).unwrap();
    // Whatever is written there finds its disk full.
    std::os::unix::fs::symlink("/dev/full", folder.join("result.json")).unwrap();
    let url = servers.urls()[0].as_str();
    let done = live(&sandbox, &["--servers", url, "--out", "o"]).expect(3);
    assert!(
        done.err
            .contains("o/result.json: cannot be written: No space left"),
        "{}",
        done.err
    );
    assert!(done.out.starts_with("PASS  live a.toml"), "{}", done.out);
    let arguments = ["--servers", url, "--out", "o", "--json"];
    let done = live(&sandbox, &arguments).expect(3).document();
    assert_eq!(done["totals"]["stored"], 10);
    servers.stop().unwrap();
}

/// The store holds only a few hundred messages.
#[test]
fn reports_rejections_from_full_store() {
    widen_until("a full store", |scale| {
        let servers = local_server_with("jetstream { max_file_store: 1048576 }");
        let text = FILE.replace(
            "messages = 10",
            &format!("messages = 1_000\nbatches = 0\nstop = \"{}s\"", 1 + scale),
        );
        let sandbox = Sandbox::with(&[("a.toml", &text.replace("64B", "4KiB"))]);
        let url = servers.urls()[0].as_str();
        live(&sandbox, &["--servers", url]).expect(2);
        let filling = "live.allow_destructive=true";
        let done = live(&sandbox, &["--servers", url, "--json", "--set", filling]);
        if done.code == Some(0) {
            return false;
        }
        let result = done.expect(1).document();
        assert_eq!(result["verdict"], "failed");
        assert_eq!(result["partial"], false);
        let totals = &result["totals"];
        assert!(totals["stored"].as_u64() > Some(100), "{totals}");
        // It was published, and is not stored.
        assert!(totals["lost"].as_u64() > Some(0), "{totals}");
        let refused = totals["errors"]["10023"].as_u64().unwrap();
        // A rejected publisher backs off.
        assert!((1..20 * u64::from(scale)).contains(&refused), "{refused}");
        let notes = result["notes"].to_string();
        assert!(notes.contains("insufficient resources"), "{notes}");
        // A stream larger than the store cannot be created.
        let larger = ["--set", "stream.max_bytes=1GiB"];
        let done = live(&sandbox, &[&["--servers", url], &larger[..]].concat()).expect(3);
        assert!(
            done.err.contains("creating the stream failed"),
            "{}",
            done.err
        );
        servers.stop().unwrap();
        true
    });
}

/// Twelve seconds exceed the timeout for an unplanned outage.
#[test]
fn long_planned_outage_does_not_end_run() {
    let text = "about = \"A long outage\"\nformat = 1\ntime_limit = \"1m\"\n[[publishers]]\ngap = \"ok\"\n\
                messages = 1_000_000\nbatches = 0\nstop = \"13s\"\npayload = \"64B\"\narrival = \"constant\"\n\
                rate_per_second = 100\nack_timeout = \"20s\"\n[[faults]]\naction = \"kill\"\nserver = 0\n\
                from = \"500ms\"\nuntil = \"12500ms\"\n[expect]\nerrors = [503, 10208]\ngaps_max = 100\n";
    let sandbox = Sandbox::with(&[("a.toml", text)]);
    let done = live(&sandbox, &["--local", "1", "--json"]).expect(0);
    let result = done.document();
    assert_eq!(result["partial"], false);
    let notes = result["notes"].to_string();
    assert!(notes.contains("read back: "), "{notes}");
    assert!(result["duration_ns"].as_u64() > Some(12_500_000_000));
}
