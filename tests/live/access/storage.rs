//! A run leaves the storage that it shares with an application usable.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tidegate_live::{Access, Connection, Identity};

use super::*;
use crate::common::sandbox::{self, Sandbox};
use crate::common::servers::closed_port;

const MIB: usize = 1 << 20;
/// 62.5 MiB, as fast as possible.
const LARGE: &str = "--messages 1000 --size 64KiB";
/// 12.5 MiB/s without consumers, although the preflight has to assume that some remove the messages.
const CREEPING: &str =
    "--rate 200 --duration 5m --size 64KiB --flow 4 --set stream.retention=workqueue";
const STOPPED: &str = "stopped before storage ran out";

/// An account in which an application owns the stream APP.
struct Shared {
    server: Server,
    storage: &'static str,
    credentials: Option<PathBuf>,
}

impl Shared {
    fn new(server: Server, storage: &'static str, credentials: Option<PathBuf>) -> Self {
        let shared = Self {
            server,
            storage,
            credentials,
        };
        let config = json!({ "name": "APP", "subjects": ["app"], "storage": storage });
        shared.call("STREAM.CREATE.APP", &config);
        shared
    }

    fn account(limits: &str, storage: &'static str) -> Self {
        Self::new(Server::start(folder(), &accounts(limits)), storage, None)
    }

    /// An account without limits on a server that has 48 MiB of memory storage.
    fn small_server() -> Self {
        let folder = folder();
        let config = format!(
            "{}\nhttp: \"127.0.0.1:-1\"\njetstream {{ store_dir: {:?}, max_mem: 48MiB }}",
            accounts(""),
            folder.path().join("store")
        );
        Self::new(Server::without_jetstream(folder, &config), "memory", None)
    }

    async fn connect(&self) -> Connection {
        let mut access = Access::default();
        if let Some(file) = &self.credentials {
            access.identity = Identity::Credentials(std::fs::read_to_string(file).unwrap());
        }
        let connector = Connector::new(&[self.server.url()]).unwrap();
        connector.with_access(access).connect().await.unwrap()
    }

    fn call(&self, subject: &str, body: &Value) -> Value {
        block_on(async { self.connect().await.call("testing", subject, body).await }).unwrap()
    }

    fn store(&self, mebibytes: usize) {
        block_on(async { store(&self.connect().await, mebibytes).await });
    }

    fn line(&self, command: &str, options: &str) -> Vec<String> {
        let (url, storage) = (self.server.url(), self.storage);
        let mut line = format!("{command} --servers {url} --storage {storage} --json {options}");
        if let Some(file) = &self.credentials {
            line += &format!(" --creds {}", file.display());
        }
        line.split_whitespace().map(str::to_owned).collect()
    }

    /// Runs a command while the application publishes, and fails if one of its publishes does.
    #[track_caller]
    fn run(&self, command: &str, options: &str, code: i32, text: &str) -> sandbox::CommandOutput {
        let has_ended = AtomicBool::new(false);
        let application = async || {
            let connection = self.connect().await;
            loop {
                publish(&connection, 1).await;
                if has_ended.load(Ordering::Relaxed) {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        let done = std::thread::scope(|scope| {
            scope.spawn(|| block_on(application()));
            let running = scope.spawn(|| Sandbox::new().run(&self.line(command, options)));
            let done = running.join();
            has_ended.store(true, Ordering::Relaxed);
            done.unwrap()
        });
        let done = done.expect(code);
        assert!(done.err.contains(text), "no {text:?} in {}", done.err);
        let streams = self.call("STREAM.NAMES", &json!({}))["streams"].to_string();
        assert!(!streams.contains("TIDEGATE"), "{streams}");
        done
    }

    /// Tries every kind of run against a limit of 48 MiB, of which the application has used 16.
    fn survives_every_run(&self, limit: &str) {
        self.store(16);
        let refusal = format!("{limit} has room for");
        for options in [
            LARGE,
            &format!("{LARGE} --set stream.max_bytes=40MiB"),
            &format!("{LARGE} --set stream.max_messages=900"),
            &format!("{LARGE} --soak on --set stream.discard=new"),
            &format!("{LARGE} --publishers 4 --streams 4 --set stream.max_bytes=10MiB"),
            "--rate 1k --duration 10s --size 64KiB --set stream.max_age=1h",
            "--duration 10s --size 64KiB",
        ] {
            self.run("live", options, 2, &refusal);
        }
        self.run("sweep", &format!("{LARGE} --vary flow=10,20"), 2, &refusal);

        let soak = self.run("live", &format!("{LARGE} --soak on"), 0, "keeps its last");
        assert_eq!(soak.document()["totals"]["published"], 1_000);
        self.run(
            "live",
            &format!("{LARGE} --set stream.max_bytes=16MiB"),
            0,
            "",
        );

        let stopped = self.run("live", CREEPING, 3, &format!("{STOPPED}: {limit}"));
        assert_eq!(stopped.document()["partial"], true);
    }
}

/// Anonymous clients belong to the account A, which has these `limits`.
fn accounts(limits: &str) -> String {
    format!(
        "no_auth_user: a\naccounts {{\nA {{ jetstream {{ {limits} }}, users: [{{ user: a, password: a }}] }}\n\
         B {{ jetstream {{}}, users: [{{ user: b, password: b }}] }}\n}}"
    )
}

async fn publish(connection: &Connection, bytes: usize) {
    let request = async_nats::Request::new().payload(vec![0; bytes].into());
    let response = connection.client.send_request("app", request.timeout(None));
    let ack: Value = serde_json::from_slice(&response.await.unwrap().payload).unwrap();
    assert!(ack["error"].is_null(), "the application failed: {ack}");
}

async fn store(connection: &Connection, mebibytes: usize) {
    for _ in 0..2 * mebibytes {
        publish(connection, MIB / 2).await;
    }
}

#[test]
fn respects_a_memory_limit() {
    Shared::account("max_mem: 48MiB", "memory").survives_every_run("the account's memory storage");
}

#[test]
fn respects_a_file_limit() {
    Shared::account("max_file: 48MiB", "file").survives_every_run("the account's file storage");
}

#[test]
fn respects_a_tiered_limit() {
    let tier = json!({ "mem_storage": 0, "disk_storage": 48 * MIB, "streams": -1, "consumer": -1 });
    let (server, account) = operator_mode_with(&json!({ "tiered_limits": { "R1": tier } }));
    let (user, file) = (KeyPair::new_user(), server.path("user.creds"));
    std::fs::write(&file, credentials(&user_jwt(&account, &user, false), &user)).unwrap();
    Shared::new(server, "file", Some(file)).survives_every_run("the account's R1 file storage");
}

#[test]
fn respects_a_standalone_servers_limit() {
    Shared::small_server().survives_every_run("the server's memory storage");
}

#[test]
fn counts_sourcing_and_mirroring_streams() {
    // 18.8 MiB, which fit only once.
    let load = "--messages 300 --size 64KiB";
    for mut copy in [
        json!({ "sources": [{ "name": "TIDEGATE" }] }),
        json!({ "mirror": { "name": "TIDEGATE" } }),
    ] {
        let shared = Shared::account("max_file: 32MiB", "file");
        shared.run("live", load, 0, "");
        copy["name"] = "COPY".into();
        shared.call("STREAM.CREATE.COPY", &copy);
        shared.run("live", load, 2, "source from or mirror its own (COPY)");
        // The target's own limit does not bound the copy.
        let bounded = format!("{load} --set stream.max_bytes=1MiB");
        shared.run("live", &bounded, 2, "(COPY)");
        shared.run("live", "--messages 50 --size 64KiB", 0, "");
    }
}

#[test]
fn monitoring_reveals_other_accounts() {
    let shared = Shared::small_server();
    block_on(async {
        let url = format!("nats://b:b@127.0.0.1:{}", shared.server.port);
        let other = Connector::new(&[url]).unwrap().connect().await.unwrap();
        let config = json!({ "name": "B", "subjects": ["app"], "storage": "memory" });
        other
            .call("testing", "STREAM.CREATE.B", &config)
            .await
            .unwrap();
        store(&other, 16).await;
    });
    shared.run(
        "live",
        "--messages 10",
        0,
        "other accounts use on the server is not watched",
    );
    let monitor = format!(
        "--set live.monitor=['{}']",
        shared.server.listener("monitoring")
    );
    let limit = "the memory storage of server access";
    shared.run(
        "live",
        &format!("--messages 600 --size 64KiB {monitor}"),
        2,
        limit,
    );
    let stopped = shared.run("live", &format!("{CREEPING} {monitor}"), 3, limit);
    assert!(!stopped.err.contains("not watched"), "{}", stopped.err);
}

#[test]
fn counts_every_replica() {
    let (_reserved, unused) = closed_port();
    let [server, _second, _third] = clusters::cluster(&unused, &accounts("max_mem: 48MiB"));
    let shared = Shared::new(server, "memory", None);
    let config = json!({ "name": "READY", "storage": "memory", "num_replicas": 3 });
    until("three peers", || {
        shared
            .server
            .api("", "STREAM.CREATE.READY", &config)
            .is_ok()
    });
    let load = "--messages 320 --size 64KiB --replicas 3";
    shared.run("live", load, 2, "would store at least 60.0 MiB");
    let creeping = CREEPING.replace("200", "80") + " --replicas 3";
    let stopped = shared.run("live", &creeping, 3, STOPPED);
    assert!(stopped.err.contains("own storage limits are not watched"));
}

#[test]
fn stops_a_closed_loop_and_a_study() {
    let shared = Shared::account("max_mem: 400MiB", "memory");
    let load = "--duration 5m --size 64KiB --publishers 2 --flow 20";
    shared.run("live", &format!("{load} --threads 1"), 3, STOPPED);
    shared.run("live", &format!("{load} --threads 2"), 3, STOPPED);
    shared.run(
        "sweep",
        &format!("{load} --vary outstanding-acks=1,2"),
        3,
        STOPPED,
    );
}

#[test]
fn a_soak_yields_when_the_application_grows() {
    let (shared, sandbox) = (Shared::account("max_mem: 48MiB", "memory"), Sandbox::new());
    let line = shared.line("live", "--rate 10 --duration 1h");
    let run = sandbox.command(&line).spawn().unwrap();
    until("the load", || {
        let info = shared.server.api("", "STREAM.INFO.TIDEGATE", &json!({}));
        info.is_ok_and(|info| info["state"]["messages"].as_u64() > Some(0))
    });
    shared.store(45);
    let done = sandbox::wait(run).expect(3);
    assert!(done.err.contains(STOPPED), "{}", done.err);
    assert_eq!(shared.call("STREAM.NAMES", &json!({}))["total"], 1);
}

#[test]
fn respects_reservations() {
    let shared = Shared::account("max_mem: 48MiB", "memory");
    let config =
        json!({ "name": "APP", "subjects": ["app"], "storage": "memory", "max_bytes": 32 * MIB });
    shared.call("STREAM.UPDATE.APP", &config);
    shared.store(16);
    shared.run(
        "live",
        "--messages 320 --size 64KiB",
        2,
        "has room for 16.0 MiB",
    );
    let reserving = "--messages 160 --size 64KiB --set stream.max_bytes=12MiB";
    shared.run("live", reserving, 0, "which leaves 4.0 MiB");
    // Messages that stay may take only half.
    let kept = "--messages 160 --size 64KiB --keep";
    shared.run("live", kept, 2, "8.0 MiB is left to other applications");
}

#[test]
fn says_what_it_does_not_watch() {
    let denied = "password: a, permissions { publish { deny: [\"$JS.API.INFO\"] } }";
    let config = accounts("max_mem: 48MiB").replace("password: a", denied);
    let shared = Shared::new(Server::start(folder(), &config), "memory", None);
    let note = "neither checked nor watched";
    let done = shared.run("live", "--messages 10 --soak on", 0, note);
    assert!(
        done.document()["notes"]
            .to_string()
            .contains("$JS.API.INFO")
    );
    assert!(done.err.contains("no limit is set"), "{}", done.err);
    let waived = "--messages 10 --set live.allow_destructive=true";
    shared.run("live", waived, 0, "so storage is not watched");
}
