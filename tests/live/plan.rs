//! The files of a plan on real servers, and its prediction of the stored bytes.

use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tidegate_live::Connector;

use crate::common::sandbox::{Sandbox, until};
use crate::common::servers::{block_on, local_server, server_binary};

const HEADERS: &str = "\
payload = { min = '16B', max = '48B' }
subjects = 500
messages = 10
headers = [{ from = 1, to = 5, name = 'Trace-Id', value = '0123456789abcdef0123456789abcdef' }]";

#[test]
fn predicts_stored_bytes() {
    let server = local_server();
    let url = server.urls().join(",");
    let call = |subject: &str, body: &Value| {
        block_on(async {
            let connector = Connector::new(server.urls()).unwrap();
            let connection = connector.connect().await.unwrap();
            connection.call("testing", subject, body).await.unwrap()
        })
    };
    for shape in [
        "payload = 600",
        "payload = 128\nmessage_ids = true",
        HEADERS,
    ] {
        let text = format!(
            "stream.max_age = '1m'\n[[publishers]]\ncount = 12\narrival = 'constant'\nspread = true\n\
             rate_per_second = 400\n{shape}"
        );
        let sandbox = Sandbox::with(&[("load.toml", &text)]);
        let run = |line: &str| sandbox.run(&line.split(' ').collect::<Vec<_>>()).expect(0);
        let plan = run("plan load.toml --duration 300ms --repeats 1 --quick --out out --json");
        let predicted = &plan.document()["recommended"]["data"]["record_bytes"];

        let created = call(
            "STREAM.CREATE.TIDEGATE",
            &sandbox.json("out/plan-stream.json"),
        );
        assert_eq!(created["config"]["max_age"], 60_000_000_000_u64);
        // A busy machine may fall behind, which does not change the size of a message.
        let relaxed = "--set expect.warnings=['load-not-carried']";
        run(&format!(
            "live out/plan-scenario.toml --servers {url} --duration 1s --json {relaxed}"
        ));
        let state = &call("STREAM.INFO.TIDEGATE", &json!({}))["state"];
        let stored = state["bytes"].as_f64().unwrap() / state["messages"].as_f64().unwrap();
        let error = predicted.as_f64().unwrap() / stored - 1.0;
        assert!(error.abs() < 0.03, "{shape}: {predicted} against {stored}");
        println!("{predicted} B predicted, {stored:.1} B stored");
        call("STREAM.DELETE.TIDEGATE", &json!({}));
    }
}

/// Servers that run from a plan's files. Only their addresses are replaced.
struct Deployed {
    processes: Vec<Child>,
    url: String,
}

impl Deployed {
    fn start(sandbox: &Sandbox, plan: &Value) -> Self {
        let files = plan["server_configs"].as_array().unwrap();
        let environment = std::fs::read_to_string(sandbox.path("out/plan-server.env")).unwrap();
        // The ports stay reserved until the servers, which set `SO_REUSEADDR` too, listen on them.
        let reserve = |_| {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.set_reuseaddr(true).unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            socket
        };
        let clients: Vec<_> = files.iter().map(reserve).collect();
        let routes: Vec<_> = files.iter().map(reserve).collect();
        let url =
            |socket: &tokio::net::TcpSocket| format!("nats://{}", socket.local_addr().unwrap());
        let peers: Vec<String> = routes.iter().map(url).collect();
        let mut deployed = Self {
            processes: Vec::new(),
            url: url(&clients[0]),
        };
        for (index, file) in files.iter().enumerate() {
            let port = clients[index].local_addr().unwrap().port().to_string();
            let mut command = Command::new(server_binary());
            command.current_dir(sandbox.path("."));
            command.envs(environment.lines().filter_map(|line| line.split_once('=')));
            command.args(["-c", file.as_str().unwrap(), "-a", "127.0.0.1", "-p", &port]);
            if files.len() > 1 {
                command.args(["--cluster", &peers[index], "--routes", &peers.join(",")]);
            }
            let process = command.stderr(Stdio::null()).spawn().unwrap();
            deployed.processes.push(process);
        }
        for socket in &clients {
            let address = socket.local_addr().unwrap();
            until("the server listens", || {
                std::net::TcpStream::connect(address).is_ok()
            });
        }
        deployed
    }

    /// The reply, unless it is an error, as it is until the servers have elected a leader and heard of each other.
    fn call(&self, subject: &str, body: &Value) -> Option<Value> {
        let reply = block_on(async {
            let connector = Connector::new(std::slice::from_ref(&self.url)).unwrap();
            let connection = connector.connect().await.ok()?;
            connection.call("testing", subject, body).await.ok()
        });
        reply.filter(|reply| reply["error"].is_null())
    }

    /// Creates a stream, and returns the numbers of its servers.
    fn create(&self, config: &Value) -> Vec<u64> {
        let name = config["name"].as_str().unwrap();
        let mut created = None;
        until("the servers accept the stream", || {
            created = self.call(&format!("STREAM.CREATE.{name}"), config);
            created.is_some()
        });
        let created = created.unwrap();
        assert_eq!(created["config"]["max_bytes"], config["max_bytes"]);
        let cluster = &created["cluster"];
        let followers = cluster["replicas"].as_array().into_iter().flatten();
        let names = followers.map(|it| &it["name"]).chain([&cluster["leader"]]);
        let number = |name: &Value| name.as_str()?.strip_prefix("nats-")?.parse().ok();
        let mut nodes: Vec<u64> = names.filter_map(number).collect();
        nodes.sort_unstable();
        nodes
    }
}

impl Drop for Deployed {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // A server that refused its configuration has exited already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// Plans with `flags`, starts the servers, and checks that each stream is accepted and placed as planned.
fn deploy(flags: &str) -> Value {
    let sandbox = Sandbox::new();
    let line = format!(
        "plan --rate 600 --publishers 6 --cores 2 --max-age 10m --duration 200ms --repeats 1 --quick --out out --json {flags}"
    );
    let words: Vec<&str> = line.split(' ').collect();
    let plan = sandbox.run(&words).expect(0).document();
    let servers = Deployed::start(&sandbox, &plan);
    let placement = &plan["recommended"]["placement"];
    for (index, file) in plan["stream_configs"]
        .as_array()
        .unwrap()
        .iter()
        .enumerate()
    {
        let config = sandbox.json(file.as_str().unwrap());
        assert!(config["max_bytes"].as_u64() > Some(0), "{config}");
        let nodes = servers.create(&config);
        if plan["recommended"]["nodes"] != 1 {
            assert_eq!(json!(nodes), placement[index], "{flags}");
        }
    }
    placement.clone()
}

/// The printed run of ten minutes is refused, if at all, before it publishes. So it is interrupted once it does.
#[test]
fn confirm_step_starts_as_printed() {
    for flags in [
        "--rate 1k --storage memory --slo stored_p99<1s",
        "--rate 1k --size 4kB --utilisation 100% --set stream.max_bytes=840MB",
        "--rate 20 --consumers 59 --utilisation 5% --max-age 10m",
    ] {
        let sandbox = Sandbox::new();
        let line = format!("plan {flags} --duration 200ms --repeats 1 --quick --out out --json");
        let words: Vec<&str> = line.split(' ').collect();
        let plan = sandbox.run(&words).expect(0).document();
        let servers = Deployed::start(&sandbox, &plan);
        until("the server answers", || {
            servers.call("INFO", &json!({})).is_some()
        });
        let printed = plan["confirm"].as_str().unwrap();
        let line = printed.replace("--context NAME", &format!("--servers {}", servers.url));
        let mut run = Command::new(env!("CARGO_BIN_EXE_tidegate"))
            .args(line.split(' ').skip(1))
            .current_dir(sandbox.path("."))
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        until("the run publishes", || {
            assert_eq!(run.try_wait().unwrap(), None, "{flags}");
            let info = servers.call("STREAM.INFO.TIDEGATE", &json!({}));
            info.is_some_and(|info| info["state"]["messages"].as_u64() > Some(0))
        });
        run.kill().unwrap();
        run.wait().unwrap();
    }
}

#[test]
fn single_replicas_spread_as_planned() {
    let placement = deploy("--nodes 3 --streams 6 --storage memory");
    assert_eq!(placement, json!([[0], [1], [2], [0], [1], [2]]));
}

#[test]
fn replicas_land_on_planned_nodes() {
    let placement = deploy("--nodes 5 --zones 3 --replicas 3 --streams 4");
    assert_eq!(
        placement,
        json!([[0, 1, 2], [2, 3, 4], [0, 1, 2], [2, 3, 4]])
    );
}

#[test]
fn server_accepts_reservations_and_limits() {
    deploy(
        "--nodes 1 --streams 2 --utilisation 100% --set stream.max_bytes=10GiB --set disk.sync=always \
         --set server.batch_idle_timeout=90s --set server.batches_per_stream=2000 --set server.write_deadline=2500ms \
         --set server.ingest_bytes=64MiB",
    );
}
