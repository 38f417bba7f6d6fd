//! Leftovers of killed commands, and deployments with leaf nodes, many accounts or several credentials.

use futures_util::StreamExt as _;
use serde_json::json;

use super::server::Server;
use crate::common::servers::block_on;
use crate::sandbox::{Sandbox, until};
use crate::scale::{Process, words};

/// Starts a sweep, and waits until the run after the `finished` ones has stored messages.
fn start_sweep(sandbox: &Sandbox, server: &Server, line: &str, finished: usize) -> Process {
    let sweep = sandbox.start_logged("log", line);
    until("a run in progress", || {
        sandbox.journalled_runs() == finished
            && server.state_of("TIDEGATE")["messages"].as_u64() > Some(0)
    });
    sweep
}

fn sweep_line(server: &Server, rates: &str) -> String {
    format!(
        "sweep --messages 20 --flow 1 --vary rate={rates} --repeats 1 --out out --json --servers {}",
        server.url()
    )
}

#[test]
fn killed_sweep_resumes() {
    let (sandbox, server) = (Sandbox::new(), Server::start(""));
    // The second run lasts 20 minutes.
    let line = sweep_line(&server, "1000,0.016");
    drop(start_sweep(&sandbox, &server, &line, 1));
    let created = || server.api("STREAM.INFO.TIDEGATE", &json!({}))["created"].take();
    let leftover = server.insist("STREAM.INFO.TIDEGATE", &json!({}))["created"].take();
    std::fs::write(sandbox.path("out/.tidegate-dead.part"), "{").unwrap();
    let mut resumed = sandbox.start_logged("log", &line);
    until("a new stream", || {
        assert!(!resumed.has_exited(), "{}", sandbox.text_or_empty("log"));
        let created = created();
        created.is_string() && created != leftover
    });
    assert_eq!(sandbox.journalled_runs(), 1);
    assert!(!sandbox.path("out/.tidegate-dead.part").exists());
}

#[test]
fn used_streams_are_no_leftovers() {
    let (sandbox, server) = (Sandbox::new(), Server::start(""));
    let line = sweep_line(&server, "0.016");
    let assert_refused = || {
        let refusal = Sandbox::new().run(&words(&line)).expect(2).err;
        assert!(refusal.contains("nats stream rm TIDEGATE"), "{refusal}");
    };
    let running = start_sweep(&sandbox, &server, &line, 0);
    assert_refused();
    drop(running);
    server.publish("tidegate.0");
    assert_refused();
}

#[test]
fn context_prefers_user_to_nkey() {
    let server = Server::start("authorization { user: me, password: test }");
    let context =
        json!({ "url": server.url(), "user": "me", "password": "test", "nkey": "user.nk" });
    let sandbox = Sandbox::with(&[
        ("user.nk", &nkeys::KeyPair::new_user().seed().unwrap()),
        ("context.json", &context.to_string()),
    ]);
    let line = "live --context ./context.json --messages 10 --json";
    sandbox.run(&words(line)).expect(0);
}

#[test]
fn monitoring_reads_later_pages() {
    let accounts: String = (1_000..2_030)
        .map(|n| format!("A{n} {{ jetstream: enabled }}\n"))
        .collect();
    let server = Server::start(&format!(
        "server_name: n1\nhttp: \"127.0.0.1:-1\"\nno_auth_user: z\naccounts {{\n{accounts}\
         Z {{ jetstream: enabled, users: [{{ user: z, password: z }}] }} }}"
    ));
    let file = format!(
        "live.monitor = ['{}']\n[[publishers]]",
        server.listener("monitoring")
    );
    let sandbox = Sandbox::with(&[("s.toml", &file)]);
    let line = format!(
        "live s.toml --rate 10 --duration 20m --out out --servers {}",
        server.url()
    );
    let _run = sandbox.start_logged("log", &line);
    until("the leader in a checkpoint", || {
        sandbox.path("out/checkpoint.json").exists()
            && sandbox.json("out/checkpoint.json")["servers"][0]["leads"]
                .to_string()
                .contains("true")
    });
}

#[test]
fn leaf_node_passes() {
    let hub = Server::start("jetstream { domain: hub }\nleafnodes { listen: \"127.0.0.1:-1\" }");
    let address = hub.logged_after("Listening for leafnode connections on ");
    let edge = Server::start(&format!(
        "jetstream {{ domain: edge }}\nleafnodes {{ remotes: [{{ url: \"nats://{address}\" }}] }}"
    ));
    let line = format!(
        "live --messages 10 --json --js-domain hub --servers {}",
        edge.url()
    );
    until("the leaf connection", || {
        let run = Sandbox::new().run(&words(&line));
        assert!(!run.err.contains("permission denied"), "{}", run.err);
        run.code == Some(0)
    });
}

/// Behind a leaf node, the hub's reply only sometimes comes first. Here it is the only one.
#[test]
fn other_servers_permissions_are_ignored() {
    let server = Server::start("no_system_account: true");
    let line = format!("live --messages 10 --json --servers {}", server.url());
    block_on(async {
        let hub = async_nats::connect(server.url()).await.unwrap();
        let mut requests = hub.subscribe("$SYS.REQ.USER.INFO").await.unwrap();
        // A round trip, after which the subscription exists.
        hub.request("$JS.API.INFO", "".into()).await.unwrap();
        let denial = json!({
            "server": { "id": "HUB" },
            "data": { "permissions": { "publish": { "deny": ["$JS.API.>"] } } },
        });
        let run = tokio::task::spawn_blocking(move || Sandbox::new().run(&words(&line)));
        let reply = requests.next().await.unwrap().reply.unwrap();
        hub.publish(reply, denial.to_string().into()).await.unwrap();
        run.await.unwrap().expect(0);
    });
}
