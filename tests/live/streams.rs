//! Streams as applications configure them, their read-back, and the guard for others' data.

use serde_json::{Value, json};
use tidegate_live::{Connector, LocalServers};

use crate::common::sandbox::{CommandOutput, Sandbox, signal, until, wait};
use crate::common::servers::{block_on, local_server, local_server_with, server_binary};

pub(crate) const EVENTS: &str =
    "[stream]\nname = 'EVENTS'\n[[publishers]]\nsubject = 'events.in'\nmessages = 200\n";

/// Runs `tidegate live --json` on a scenario, with space-separated flags.
pub(crate) fn live(text: &str, flags: &str) -> CommandOutput {
    let sandbox = Sandbox::with(&[("a.toml", text)]);
    let mut command = sandbox.command(&["live", "a.toml", "--json"]);
    wait(
        command
            .args(flags.split_whitespace())
            .env("NATS_SERVER", server_binary())
            .spawn()
            .unwrap(),
    )
}

/// A server, as an application uses it.
pub(crate) struct Application(LocalServers);

impl Application {
    /// Starts a server with the stream EVENTS.
    pub(crate) fn with_stream(mut config: Value) -> Self {
        let application = Self(local_server());
        config["name"] = "EVENTS".into();
        config["subjects"] = json!(["events.*"]);
        application.call("STREAM.CREATE.EVENTS", &config).unwrap();
        application
    }

    pub(crate) fn call(&self, subject: &str, body: &Value) -> Option<Value> {
        block_on(async {
            let connection = Connector::new(self.0.urls())
                .unwrap()
                .connect()
                .await
                .unwrap();
            connection.call("testing", subject, body).await.ok()
        })
    }

    pub(crate) fn info(&self) -> Value {
        self.call("STREAM.INFO.EVENTS", &json!({ "subjects_filter": ">" }))
            .unwrap_or_default()
    }

    pub(crate) fn publish(&self) {
        block_on(async {
            let connection = Connector::new(self.0.urls())
                .unwrap()
                .connect()
                .await
                .unwrap();
            connection
                .jetstream
                .publish("events.theirs", "order".into())
                .await
                .unwrap()
                .await
                .unwrap();
        });
    }

    /// Publishes the payload of the next message on `from` again, to the subject `to`.
    pub(crate) fn repeat_next(&self, from: &'static str, to: &'static str) {
        block_on(async {
            let connector = Connector::new(self.0.urls()).unwrap();
            let connection = connector.connect().await.unwrap();
            let mut messages = connection.client.subscribe(from).await.unwrap();
            let message = futures_util::StreamExt::next(&mut messages).await.unwrap();
            let ack = connection.jetstream.publish(to, message.payload).await;
            ack.unwrap().await.unwrap();
        });
    }

    pub(crate) fn add_consumer(&self) {
        let config = json!({ "stream_name": "EVENTS", "config": { "durable_name": "app", "ack_policy": "explicit" } });
        self.call("CONSUMER.CREATE.EVENTS.app", &config).unwrap();
    }

    pub(crate) fn live(&self, text: &str, flags: &str) -> CommandOutput {
        live(text, &format!("--servers {} {flags}", self.0.urls()[0]))
    }

    /// Starts an endless run, calls `action` once it is publishing, and interrupts it.
    pub(crate) fn during_run(&self, text: &str, flags: &str, action: impl FnOnce()) -> Value {
        let sandbox = Sandbox::with(&[("a.toml", text)]);
        let mut command = sandbox.command(&[
            "live",
            "a.toml",
            "--json",
            "--rate",
            "200",
            "--duration",
            "10m",
            "--servers",
            &self.0.urls()[0],
        ]);
        let mut child = command.args(flags.split_whitespace()).spawn().unwrap();
        until("the load", || {
            child.try_wait().unwrap().is_some()
                || self.info()["state"]["last_seq"].as_u64() > Some(10)
        });
        action();
        signal(&child, "INT");
        wait(child).expect(130).document()
    }
}

#[track_caller]
pub(crate) fn assert_mentions(text: &impl ToString, part: &str) {
    assert!(
        text.to_string().contains(part),
        "no `{part}` in {}",
        text.to_string()
    );
}

#[test]
fn existing_streams_are_used_as_they_are_and_left_intact() {
    for (config, has_consumer) in [
        (json!({}), false),
        (
            json!({ "max_age": 46_800_000_000_000_u64, "storage": "memory" }),
            false,
        ),
        (json!({ "max_consumers": 1 }), false),
        (json!({ "max_consumers": 1 }), true),
        (json!({ "retention": "workqueue" }), false),
        (
            json!({ "retention": "workqueue", "allow_direct": true }),
            true,
        ),
        (json!({ "retention": "interest" }), true),
        (
            json!({ "subject_transform": { "src": "events.*", "dest": "e.{{wildcard(1)}}" } }),
            false,
        ),
    ] {
        let application = Application::with_stream(config.clone());
        if has_consumer {
            application.add_consumer();
        }
        application.publish();
        let text = format!("format = 1\n{EVENTS}client = 'jetstream-sync'");
        let totals = &application.live(&text, "").expect(0).document()["totals"];
        assert_eq!(
            [&totals["acknowledged"], &totals["stored"]],
            [200, 200],
            "{config}"
        );
        let state = &application.info()["state"];
        assert_eq!(
            [&state["messages"], &state["consumer_count"]],
            [201, i32::from(has_consumer)],
            "{config}"
        );
    }
}

#[test]
fn written_keys_needed_features_and_subjects_must_match() {
    let application =
        Application::with_stream(json!({ "max_age": 3_600_000_000_000_u64, "max_msgs": 50 }));
    assert_mentions(
        &application.live(EVENTS, "").expect(2).err,
        "does not allow fast batches",
    );
    application.add_consumer();
    for (flags, error) in [
        ("--set stream.max_age=7d", r#"max_age is "1h", not "168h""#),
        ("--set stream.max_messages=-1", "change stream.max_messages"),
        (
            "--set publishers.0.subject=elsewhere",
            "does not match the existing stream",
        ),
        ("", "allow_destructive"),
    ] {
        assert_mentions(
            &application
                .live(&format!("{EVENTS}client = 'jetstream-sync'"), flags)
                .expect(2)
                .err,
            error,
        );
    }
    assert_eq!(application.info()["state"]["last_seq"], 0);
}

#[test]
fn expiry_and_retention_are_not_loss() {
    for flags in [
        "--set stream.retention=interest",
        "--set stream.max_age=100ms --rate 200",
    ] {
        let totals = &live(&format!("format = 1\n{EVENTS}"), flags)
            .expect(0)
            .document()["totals"];
        assert_eq!([&totals["stored"], &totals["lost"]], [200, 0], "{flags}");
    }
}

#[test]
fn a_purge_is_not_mistaken_for_expiry() {
    let application = Application::with_stream(
        json!({ "max_age": 46_800_000_000_000_u64, "allow_batched": true }),
    );
    let result = application.during_run(EVENTS, "", || {
        drop(application.call("STREAM.PURGE.EVENTS", &json!({})).unwrap());
    });
    assert_eq!(result["verdict"], "violation");
}

#[test]
fn stream_config_copies_a_stream() {
    let original = Application::with_stream(json!({
        "retention": "workqueue", "max_age": 60_000_000_000_u64, "compression": "s2", "deny_purge": true,
        "allow_batched": true, "allow_direct": true, "max_bytes": 10_000_001,
    }));
    let sandbox = Sandbox::with(&[("info.json", &original.info().to_string())]);
    let copy = Application(local_server());
    let flags = [
        "--stream-config",
        "info.json",
        "--messages",
        "100",
        "--json",
    ];
    let [original, copy] = [original, copy].map(|server| {
        sandbox
            .run(
                &[
                    &["live", "--keep", "--servers", &server.0.urls()[0]],
                    &flags[..],
                ]
                .concat(),
            )
            .expect(0);
        let mut config = server.info()["config"].take();
        config["metadata"].take();
        config
    });
    assert_eq!(original, copy);
    let simulated = sandbox
        .run(&[&["sim", "--replicas", "4"], &flags[..]].concat())
        .expect(0)
        .document();
    assert_mentions(
        &simulated["warnings"],
        "ignores stream.max_age, stream.retention, stream.compression, stream.extra.deny_purge",
    );
}

#[test]
fn limits_of_the_model_bind_only_the_simulator() {
    let large = "[[publishers]]\nclient = 'jetstream-sync'\nmessages = 4\npayload = '5MB'\nack_timeout = '1m'";
    let restart = "format = 1\n[stream]\nreplicas = 3\nstorage = 'memory'\n[[publishers]]\nclient = 'jetstream-sync'\n\
                   ack_timeout = '1s'\narrival = 'constant'\nrate_per_second = 100\nbatches = 0\nstop = '2s'\n\
                   [[faults]]\naction = 'rolling-restart'\nfrom = '500ms'\ndown_for = '200ms'";
    let unsynced = "[stream]\npersist_mode = 'async'\n[[publishers]]\n[[faults]]\naction = 'kill'\nfrom = '1s'";
    for text in [large, unsynced] {
        assert_mentions(
            &Sandbox::with(&[("a.toml", text)])
                .run(&["sim", "a.toml"])
                .expect(2)
                .err,
            "in the simulator",
        );
    }
    assert_eq!(live(large, "").expect(0).document()["totals"]["stored"], 4);
    // Whether a publisher times out depends on the elections.
    let restarted = live(restart, "--local 3").document();
    assert_mentions(&restarted["notes"], "read back: ");
    let simulated = Sandbox::with(&[("a.toml", restart)]).run(&["sim", "a.toml", "--json"]);
    for result in [restarted, simulated.document()] {
        assert_eq!(result["totals"]["acknowledged_lost"], 0);
    }
    let alone = "[stream]\nstorage = 'memory'\n[[publishers]]\nclient = 'jetstream-sync'\nack_timeout = '1s'\n\
                 [[faults]]\naction = 'kill'\nserver = 0\nfrom = '500ms'\nuntil = '600ms'";
    let totals = &live(alone, "--rate 100 --duration 2s").expect(1).document()["totals"];
    assert_eq!(totals["acknowledged_lost"], totals["acknowledged"]);
}

#[test]
fn read_back_adapts_to_permissions() {
    for (allowed, is_verified) in [
        ("CONSUMER.>", true),
        ("DIRECT.GET.*", true),
        ("STREAM.MSG.GET.*", true),
        ("CONSUMER.CREATE.>", false),
        ("INFO", false),
    ] {
        let application = Application(local_server_with(&format!(
            "authorization {{ users: [{{ user: u, password: p, permissions: {{ publish: ['events.>', '$JS.API.INFO', \
             '$JS.API.STREAM.*.*', '$JS.API.{allowed}'] }} }}] }}\nno_auth_user: u\n\
             jetstream {{ limits {{ max_request_batch: 30 }} }}"
        )));
        let done = application.live(EVENTS, "").expect(0);
        assert_eq!(
            done.document()["totals"]["stored"],
            json!(is_verified.then_some(200)),
            "{allowed}"
        );
        assert_eq!(
            done.err.contains("may not read stream EVENTS"),
            !is_verified,
            "{}",
            done.err
        );
        assert!(application.info().is_null());
    }
}

#[test]
fn no_verify_keeps_a_stream_only_if_it_holds_foreign_messages() {
    // With the repeated ID, the stream has fewer messages than were published, even with a foreign one.
    for more in [
        "",
        "client = 'publish'\nheaders = [{ from = 1, to = 5, name = 'Nats-Msg-Id', value = 'x' }]",
    ] {
        let application = Application(local_server());
        let (text, flags) = (
            format!("{EVENTS}{more}"),
            "--no-verify --set stream.subjects.0=events.*",
        );
        application.live(&text, flags).expect(0);
        assert!(application.info().is_null());
        let result = application.during_run(&text, flags, || application.publish());
        assert_mentions(&result["notes"], "nothing was deleted");
        assert_eq!(application.info()["state"]["subjects"]["events.theirs"], 1);
    }
}
