//! Threads, and worker processes on loopback.

mod merge;

use std::fs::File;
use std::process::Child;

use serde_json::{Value, json};
use tidegate_control::{JobError, decode};
use tidegate_live::{Connector, LocalServers, Options};
use tokio::io::AsyncReadExt as _;

use crate::common::servers::{block_on, local_server, local_server_with, server_binary};
use crate::sandbox::{CommandOutput, Sandbox, signal, until, wait};

/// Load that lasts until something stops it.
const ENDLESS: &str = "live --publishers 4 --rate 400 --flow 5 --duration 20m --json";

/// A process that is killed when a test ends or fails.
pub(crate) struct Process(pub(crate) Option<Child>);

impl Process {
    pub(crate) fn signal(&self, name: &str) {
        signal(self.0.as_ref().unwrap(), name);
    }

    pub(crate) fn signal_if_running(&mut self, name: &str) {
        if !self.has_exited() {
            self.signal(name);
        }
    }

    pub(crate) fn has_exited(&mut self) -> bool {
        let child = self.0.as_mut();
        child.is_none_or(|child| child.try_wait().unwrap().is_some())
    }

    pub(crate) fn wait(&mut self) -> CommandOutput {
        wait(self.0.take().unwrap())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            let _ = (child.kill(), child.wait());
        }
    }
}

/// A control server, and a folder for the commands that use it.
struct Pool {
    control: LocalServers,
    sandbox: Sandbox,
    /// The workers' folder, which has none of the commands' files.
    elsewhere: Sandbox,
}

impl Pool {
    fn new() -> Self {
        Self {
            control: local_server(),
            sandbox: Sandbox::new(),
            elsewhere: Sandbox::new(),
        }
    }

    /// Starts a command whose stderr [`Pool::wait_for_log`] finds under `name`.
    fn spawn(&self, folder: &Sandbox, name: &str, line: &str) -> Process {
        let mut command = folder.command(&words(line));
        command.args(["--control", &self.control.urls()[0]]);
        Process(Some(
            command
                .stderr(File::create(self.sandbox.path(name)).unwrap())
                .spawn()
                .unwrap(),
        ))
    }

    fn start(&self, line: &str) -> Process {
        self.spawn(&self.sandbox, "command", line)
    }

    fn finish(&self, mut command: Process) -> CommandOutput {
        let done = command.wait();
        CommandOutput {
            err: self.log("command"),
            ..done
        }
    }

    fn run(&self, line: &str) -> CommandOutput {
        self.finish(self.start(line))
    }

    fn worker(&self, name: &str, options: &str) -> Process {
        let worker = self.spawn(
            &self.elsewhere,
            name,
            &format!("worker --name {name} --jobs 1 {options}"),
        );
        self.wait_for_log(name, "is ready");
        worker
    }

    fn log(&self, name: &str) -> String {
        std::fs::read_to_string(self.sandbox.path(name)).unwrap()
    }

    fn wait_for_log(&self, name: &str, text: &str) {
        until(text, || self.log(name).contains(text));
    }

    fn consumer(&self) -> Value {
        api(&self.control, "CONSUMER.INFO.TIDEGATE_JOBS.workers")
    }

    /// Runs `line` locally, and on workers of which one dies with a job after others have finished.
    fn compare_despite_a_kill(&self, line: &str) -> Value {
        let local = self.sandbox.run(&words(line));
        let (healthy, doomed) = (self.worker("healthy", ""), self.worker("doomed", ""));
        until("both workers to pull", || {
            self.consumer()["num_waiting"] == 2
        });
        // Frozen, it receives a job and never finishes it.
        doomed.signal("STOP");
        let command = self.start(line);
        until("some results", || {
            self.consumer()["delivered"]["stream_seq"].as_u64() >= Some(4)
        });
        drop(doomed);
        let distributed = self.finish(command).expect(local.code.unwrap()).document();
        assert_eq!(distributed, local.document());
        assert_eq!(streams(&self.control), json!(["TIDEGATE_JOBS"]));
        healthy.signal("TERM");
        { healthy }.wait().expect(0);
        distributed
    }
}

pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn servers(servers: &LocalServers) -> String {
    format!("--servers {}", servers.urls().join(","))
}

fn api(servers: &LocalServers, subject: &str) -> Value {
    block_on(async {
        let connection = Connector::new(servers.urls())
            .unwrap()
            .connect()
            .await
            .unwrap();
        connection
            .call("testing", subject, &json!({}))
            .await
            .unwrap_or_default()
    })
}

fn streams(servers: &LocalServers) -> Value {
    api(servers, "STREAM.NAMES")["streams"].take()
}

fn wait_for_all_publishers(servers: &LocalServers) {
    until("every publisher's messages", || {
        api(servers, "STREAM.INFO.TIDEGATE")["state"]["num_subjects"] == 4
    });
}

fn sum(list: &Value, of: impl Fn(&Value) -> &Value) -> u64 {
    list.as_array()
        .unwrap()
        .iter()
        .map(|item| of(item).as_u64().unwrap())
        .sum()
}

#[track_caller]
fn assert_complete(result: &Value, messages: u64, threads: usize) {
    for total in ["published", "acknowledged", "stored"] {
        assert_eq!(result["totals"][total], messages, "{total}");
    }
    assert_eq!(result["totals"]["lost"], 0);
    assert_eq!(result["ack_latency_ns"]["count"], messages);
    assert_eq!(
        sum(&result["series"]["acknowledged"], |count| count),
        messages
    );
    let each = &result["generator"]["threads"];
    assert_eq!(
        (
            each.as_array().unwrap().len(),
            sum(each, |thread| &thread["published"])
        ),
        (threads, messages)
    );
}

#[test]
fn threads_share_groups_streams_and_connections() {
    let file = "warm_up = '0s'\nstream = { count = 2, subjects = ['load.{stream}.>'] }\nlive.connections = 4\n\
                [[publishers]]\nsubject = 'load.{stream}.a'\ncount = 6\nmessages = 100\nbatches = 3\n\
                [[publishers]]\nsubject = 'load.{stream}.b'\nclient = 'jetstream-extra'\nmessages = 200";
    let sandbox = Sandbox::with(&[("load.toml", file)]);
    for (requested, used) in [(3, 3), (64, 4)] {
        let done = sandbox.run(&words(&format!(
            "live load.toml --json --threads {requested}"
        )));
        assert_complete(&done.expect(0).document(), 2_000, used);
    }
}

#[test]
fn three_workers_drive_a_replicated_stream() {
    let (pool, cluster) = (
        Pool::new(),
        LocalServers::start(3, &Options::new(server_binary())).unwrap(),
    );
    let target = servers(&cluster);
    let _workers = ["a", "b", "c"].map(|name| pool.worker(name, &target));
    let line = format!(
        "live --publishers 7 --messages 7000 --replicas 3 --set warm_up=0s --json --workers 3 --threads 2 {target}"
    );
    let result = pool.run(&line).expect(0).document();
    assert_complete(&result, 7_000, 6);
    // The result can be reopened, also if a worker's clock was behind.
    let mut stored = result.clone();
    stored["generator"]["workers"][0]["clock_offset_ns"] = json!(-1);
    tidegate_report::ResultFile::parse("result.json", &stored.to_string()).unwrap();
    let workers = result["generator"]["workers"].as_array().unwrap();
    assert_eq!(
        workers
            .iter()
            .map(|worker| &worker["name"])
            .collect::<Vec<_>>(),
        ["a", "b", "c"]
    );
    assert!(
        workers
            .iter()
            .all(|worker| worker["clock_offset_ns"].is_i64())
    );
    assert_eq!(
        (streams(&cluster), streams(&pool.control)),
        (Value::Null, json!(["TIDEGATE_JOBS"]))
    );
}

#[test]
fn workers_stop_before_storage_runs_out() {
    let pool = Pool::new();
    let server = local_server_with("jetstream { max_mem: 64MiB }");
    let target = servers(&server);
    let _worker = pool.worker("a", &target);
    let load = "--rate 200 --duration 5m --size 64KiB --flow 4 --storage memory --set stream.retention=workqueue";
    let mut command = pool.start(&format!("live {load} --json --workers 1 {target}"));
    let result = command.wait().expect(3).document();
    let notes = result["notes"].to_string();
    assert!(notes.contains("stopped before storage ran out"), "{notes}");
    assert!(!result["totals"]["errors"].to_string().contains("10023"));
    assert_eq!(streams(&server), Value::Null);
}

#[test]
fn a_lost_worker_makes_a_live_run_partial() {
    let pool = Pool::new();
    let target = servers(&pool.control);
    let [survivor, doomed] = ["survivor", "doomed"].map(|name| pool.worker(name, &target));
    let command = pool.start(&format!("{ENDLESS} --workers 2 {target}"));
    wait_for_all_publishers(&pool.control);
    drop(doomed);
    pool.wait_for_log("command", "worker doomed was lost");
    survivor.signal("TERM");
    let result = pool.finish(command).expect(3).document();
    assert_eq!(
        (&result["partial"], &result["violations"]),
        (&json!(true), &json!([]))
    );
    assert_eq!(result["warnings"][0]["code"], "generator-lost");
    assert!(result["fairness"].is_null() && result["offered_per_second"].is_null());
    let notes = result["notes"].to_string();
    assert!(
        notes.contains("worker doomed was lost") && notes.contains("worker survivor was stopped"),
        "{notes}"
    );
    assert_eq!(
        result["totals"]["stored"],
        result["generator"]["workers"][0]["published"]
    );
    assert_eq!(streams(&pool.control), json!(["TIDEGATE_JOBS"]));
}

#[test]
fn load_stops_when_the_coordinator_is_interrupted_or_dies() {
    let pool = Pool::new();
    let target = servers(&pool.control);
    let _worker = pool.worker("a", &target);
    let start = || {
        let command = pool.start(&format!("{ENDLESS} --workers 1 {target}"));
        wait_for_all_publishers(&pool.control);
        command
    };
    let command = start();
    command.signal("INT");
    let totals = &pool.finish(command).expect(130).document()["totals"];
    assert_eq!(totals["stored"], totals["published"]);

    drop(start());
    pool.wait_for_log("a", "lost its coordinator, and ended its load");
    until("the worker to be free", || {
        pool.consumer()["num_waiting"] == 1
    });
}

#[test]
fn a_worker_loads_only_its_own_target() {
    let (pool, other) = (Pool::new(), local_server());
    // A stream of the same name on the worker's cluster must not be mistaken for the coordinator's.
    pool.sandbox
        .run(&words(&format!(
            "live --messages 5 --keep --json {}",
            servers(&other)
        )))
        .expect(0);
    for (options, refusal) in [
        (servers(&other), "does not have the coordinator's stream"),
        (String::new(), "has no target"),
    ] {
        let _worker = pool.worker("a", &options);
        let done = pool
            .run(&format!(
                "live --messages 5 --json --workers 1 {}",
                servers(&pool.control)
            ))
            .expect(3);
        assert!(done.err.contains(refusal), "{}", done.err);
    }
    assert_eq!(api(&other, "STREAM.INFO.TIDEGATE")["state"]["messages"], 5);
}

/// Only the worker's side of a leaf node has the other stream, so the coordinator cannot see it.
#[test]
fn a_worker_refuses_subjects_of_other_streams() {
    let hub = "jetstream { domain: hub }\nleafnodes { listen: \"127.0.0.1:-1\" }";
    let pool = Pool {
        control: local_server_with(hub),
        sandbox: Sandbox::new(),
        elsewhere: Sandbox::new(),
    };
    let log = || std::fs::read_to_string(&pool.control.logs()[0]).unwrap();
    let listening = "Listening for leafnode connections on ";
    until("the leaf node port", || log().contains(listening));
    let started = log();
    let address = started.split_once(listening).unwrap().1.lines().next();
    let edge = local_server_with(&format!(
        "jetstream {{ domain: edge }}\nleafnodes {{ remotes: [{{ url: \"nats://{}\" }}] }}",
        address.unwrap()
    ));
    block_on(async {
        let connection = Connector::new(edge.urls()).unwrap().connect().await;
        let mut connection = connection.unwrap();
        let orders = json!({ "name": "ORDERS", "subjects": ["tidegate.*"] });
        let created = connection.call("creating", "STREAM.CREATE.ORDERS", &orders);
        created.await.unwrap();
        connection.api_prefix = "$JS.hub.API".to_owned();
        while connection
            .call("joining", "INFO", &json!({}))
            .await
            .is_err()
        {
            tokio::time::sleep(crate::sandbox::POLL_INTERVAL).await;
        }
    });
    let _worker = pool.worker("a", &format!("{} --js-domain hub", servers(&edge)));
    let line = "live --messages 5 --json --workers 1";
    let done = pool.run(&format!("{line} {}", servers(&pool.control)));
    let error = done.expect(3).err;
    assert!(
        error.contains("worker a") && error.contains("stream ORDERS captures"),
        "{error}"
    );
    assert_eq!(api(&edge, "STREAM.INFO.ORDERS")["state"]["last_seq"], 0);
}

#[test]
fn worker_names_a_missing_permission() {
    let config = "no_auth_user: a\nauthorization { users: [{ user: a, password: b, permissions: { publish: { deny: ['_TIDEGATE.>'] } } }] }";
    let control = local_server_with(config);
    let done = Sandbox::new()
        .run(&["worker", "--control", &control.urls()[0]])
        .expect(3);
    assert!(done.err.contains("publish to _TIDEGATE.>"), "{}", done.err);
}

#[test]
fn a_worker_reports_an_unusable_target_at_startup() {
    let (pool, target) = (Pool::new(), local_server());
    let _worker = pool.worker("a", &servers(&target).replace("nats://", "tls://"));
    assert!(pool.log("a").contains("live runs will fail"));
}

#[test]
fn the_loss_of_the_control_server_is_named() {
    let (pool, cluster) = (Pool::new(), local_server());
    let target = servers(&cluster);
    let _worker = pool.worker("a", &target);
    let mut command = pool.start(&format!("{ENDLESS} --workers 1 {target}"));
    wait_for_all_publishers(&cluster);
    pool.control.stop().unwrap();
    let notes = command.wait().expect(3).document()["notes"].to_string();
    assert!(notes.contains("control server: connection lost"), "{notes}");
    assert!(notes.contains("messages of the lost publishers"), "{notes}");
}

#[test]
fn a_worker_refuses_another_version() {
    let pool = Pool::new();
    let _worker = pool.worker("a", "");
    let mut result = Vec::new();
    block_on(async {
        let jetstream =
            async_nats::jetstream::new(async_nats::connect(&pool.control.urls()[0]).await.unwrap());
        let config = async_nats::jetstream::object_store::Config {
            bucket: "TIDEGATE_RUN_test".to_owned(),
            ..Default::default()
        };
        let bucket = jetstream.create_object_store(config).await.unwrap();
        let mut objects = bucket.watch().await.unwrap();
        let mut headers = async_nats::HeaderMap::new();
        headers.insert("Tidegate-Version", "99.0.0");
        jetstream
            .publish_with_headers("_TIDEGATE.jobs.test.simulation.0", headers, "job".into())
            .await
            .unwrap()
            .await
            .unwrap();
        futures_util::StreamExt::next(&mut objects).await;
        bucket
            .get("result-0")
            .await
            .unwrap()
            .read_to_end(&mut result)
            .await
            .unwrap();
    });
    let refusal = decode::<Result<(), JobError>>(&result)
        .unwrap()
        .unwrap_err()
        .to_string();
    assert!(
        refusal.contains("worker a: refused a job of version 99.0.0"),
        "{refusal}"
    );
}

#[test]
fn a_distributed_sweep_equals_a_local_one() {
    let pool = Pool::new();
    // Irregular, so that the job stays large when it is compressed.
    let times: String = (0..20_000_u64)
        .map(|row| format!("{}ns\n", row * 100_000 + row * row * row % 99_991))
        .collect();
    let calibration = include_str!("../../../crates/scenario/src/reference.toml");
    let file = "calibration = 'own.toml'\n[[publishers]]\narrival = 'replay'\ntimestamps = 'times.txt'\nstop = '50ms'";
    for (name, text) in [
        ("times.txt", &*times),
        ("own.toml", calibration),
        ("load.toml", file),
    ] {
        std::fs::write(pool.sandbox.path(name), text).unwrap();
    }
    let sweep = pool.compare_despite_a_kill(
        "sweep load.toml --vary flow=5,20,70 --repeats 2 --slo p99<1s --json",
    );
    assert_eq!(sweep["runs"], 6);
}

#[test]
fn a_distributed_hunt_equals_a_local_one() {
    let hunt = Pool::new().compare_despite_a_kill("hunt --profile jetstream-extra --publishers 1 --messages 60 --replicas 1 --seeds 1..16 --json");
    assert_eq!(hunt["seeds"], 16);
    assert_ne!(hunt["findings"], json!([]));
}

#[test]
fn workers_run_other_protocols() {
    let pool = Pool::new();
    let _worker = pool.worker("a", "");
    std::fs::write(
        pool.sandbox.path("p.toml"),
        "protocol = 'pulsar'\nconsumers.count = 3",
    )
    .unwrap();
    for line in [
        "sweep p.toml --vary broker.look_ahead=25,50 --json",
        "hunt p.toml --seeds 1..12 --json",
    ] {
        let local = pool.sandbox.run(&words(line)).document();
        assert_eq!(pool.run(line).document(), local);
    }
    assert!(pool.consumer()["delivered"]["stream_seq"].as_u64() > Some(10));
}

#[test]
fn conflicting_options_are_explained() {
    for (line, advice) in [
        ("worker", "needs --control"),
        ("live --messages 5 --workers 2", "needs --control"),
        (
            "live --messages 5 --control 127.0.0.1:1 --workers 2",
            "--servers",
        ),
        (
            "live --messages 5 --control 127.0.0.1:1 --servers 127.0.0.1:1",
            "needs --workers",
        ),
        ("tune --publishers 2 --threads 2", "--jobs"),
        (
            "worker --control nats://user:hunter2@127.0.0.1:1",
            "TIDEGATE_CONTROL_URL",
        ),
    ] {
        let error = Sandbox::new().run(&words(line)).expect(2).err;
        assert!(
            error.contains(advice) && !error.contains("hunter2"),
            "{line}: {error}"
        );
    }
}

#[test]
fn unused_threads_are_reported() {
    let sandbox = Sandbox::new();
    let run = sandbox
        .command(&[
            "live",
            "--local",
            "1",
            "--threads",
            "4",
            "--messages",
            "10",
            "--json",
        ])
        .env("NATS_SERVER", server_binary())
        .spawn();
    let out = wait(run.unwrap()).expect(0).out;
    assert!(out.contains("used 1 of 4 requested threads"), "{out}");
}
