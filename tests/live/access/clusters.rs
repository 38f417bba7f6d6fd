//! Elections, failover and monitoring on clusters that tidegate did not start.

use std::io::{BufRead as _, BufReader};

use futures_util::StreamExt as _;

use super::*;
use crate::common::sandbox::{Sandbox, signal, wait};
use crate::common::servers::closed_port;
use crate::common::timing::widen_until;

const INFO: &str = "STREAM.INFO.TIDEGATE";

impl Server {
    /// The URL of the `cluster` or `monitoring` listener.
    pub(super) fn listener(&self, kind: &str) -> String {
        let read = || {
            let mut files = self
                .folder
                .path()
                .read_dir()
                .ok()?
                .flatten()
                .map(|file| file.path());
            let file = files.find(|file| file.extension().is_some_and(|it| it == "ports"))?;
            let ports: Value = serde_json::from_slice(&std::fs::read(file).ok()?).ok()?;
            Some(ports[kind][0].as_str()?.to_owned())
        };
        until("the ports file", || read().is_some());
        read().unwrap()
    }

    fn advertises(&self, other: &Self) -> bool {
        let socket = std::net::TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        let info = BufReader::new(socket).lines().next().unwrap().unwrap();
        info.contains(&format!("127.0.0.1:{}", other.port))
    }
}

fn member(name: &str, routes: &[String], advertise: bool) -> String {
    format!(
        "server_name: {name}\nhttp: \"127.0.0.1:-1\"\ncluster {{ name: c, listen: \"127.0.0.1:-1\", \
         no_advertise: {}, routes: {routes:?} }}\n",
        !advertise
    )
}

/// Starts the unadvertised JetStream servers n0, n1 and n2, without waiting for a leader. JetStream
/// requires a route, so the first gets one to the `unused` address.
pub(super) fn cluster(unused: &str, config: &str) -> [Server; 3] {
    let mut routes = vec![format!("nats://{unused}")];
    ["n0", "n1", "n2"].map(|name| {
        let server = Server::start(folder(), &(member(name, &routes, false) + config));
        routes.push(server.listener("cluster"));
        server
    })
}

#[test]
fn a_dropped_request_is_resent() {
    let server = Server::start(folder(), "");
    block_on(async {
        let mut connection = Connector::new(&[server.url()])
            .unwrap()
            .connect()
            .await
            .unwrap();
        connection.api_prefix = "electing".to_owned();
        let requests = connection.client.subscribe("electing.>").await.unwrap();
        let client = connection.client.clone();
        tokio::spawn(async move {
            let mut requests = requests.skip(1);
            for response in [r#"{"error":{"err_code":10008}}"#, "7"] {
                let reply = requests.next().await.unwrap().reply.unwrap();
                client.publish(reply, response.into()).await.unwrap();
            }
        });
        assert_eq!(
            connection.call("testing", INFO, &json!({})).await,
            Ok(json!(7))
        );
    });
}

#[test]
fn a_run_fails_over_to_a_tls_server_that_joined_later() {
    let (_reserved, unused) = closed_port();
    let backends = cluster(&unused, "");
    // This run starts during the first election.
    backends[0].live("nats://", &[], &[]).expect(0);
    let sandbox = Sandbox::new();
    certificates(sandbox.folder.path());
    let routes = backends.each_ref().map(|server| server.listener("cluster"));
    let tls = tls(sandbox.folder.path(), "localhost", "");
    let front = |name| Server::without_jetstream(folder(), &(member(name, &routes, true) + &tls));
    let old = front("old");
    let url = format!("tls://localhost:{}", old.port);
    let access = tidegate_live::Access {
        root_certificates: Some(sandbox.path("ca.pem")),
        ..Default::default()
    };
    let connector = Connector::new(std::slice::from_ref(&url))
        .unwrap()
        .with_access(access);
    until("routes", || {
        block_on(async {
            connector
                .renewed()
                .connect()
                .await?
                .call("testing", "INFO", &json!({}))
                .await
        })
        .is_ok()
    });
    // One publisher on a raw connection and one on async-nats.
    let load = "messages = 12000\narrival = \"constant\"\nrate_per_second = 100";
    let scenario = format!(
        "about = \"x\"\nformat = 1\n[[publishers]]\ngap = \"ok\"\n{load}\n\
         [[publishers]]\nname = \"plain\"\nclient = \"publish\"\n{load}"
    );
    std::fs::write(sandbox.path("a.toml"), scenario).unwrap();
    let mut run = sandbox
        .command(&[
            "live",
            "a.toml",
            "--json",
            "--servers",
            &url,
            "--tlsca",
            "ca.pem",
        ])
        .spawn()
        .unwrap();
    let stored = || {
        let info = backends[0]
            .api("", INFO, &json!({ "subjects_filter": ">" }))
            .unwrap_or_default();
        ["tidegate.0", "tidegate.1"]
            .map(|subject| info["state"]["subjects"][subject].as_u64().unwrap_or(0))
    };
    let mut progress = || {
        let before = stored();
        until("both publishers", || {
            assert_eq!(run.try_wait().unwrap(), None);
            stored()
                .iter()
                .zip(before)
                .all(|(now, before)| *now > before + 30)
        });
    };
    progress();
    let new = front("new");
    until("the announcement", || old.advertises(&new));
    progress();
    drop(old);
    progress();
    signal(&run, "INT");
    let done = wait(run).expect(130);
    assert!(
        done.out.contains("connections were lost 2 times"),
        "{}",
        done.out
    );
    assert!(!done.err.contains("may still exist"), "{}", done.err);
}

#[test]
fn a_configured_host_needs_a_trusted_certificate_of_its_own() {
    for (certificate, host) in [("localhost", "127.0.0.1"), ("server", "localhost")] {
        let folder = folder();
        certificates(folder.path());
        let config = tls(folder.path(), certificate, "");
        let server = Server::start(folder, &config);
        let (_reserved, unused) = closed_port();
        let urls = format!(
            "tls://{},tls://{host}:{}",
            unused.replace("127.0.0.1", "localhost"),
            server.port
        );
        server
            .run(&["--servers", &urls, "--tlsca", "ca.pem"], &[])
            .expect(3);
        let urls = format!("tls://localhost:{}", server.port);
        server
            .run(&["--servers", &urls, "--tlsca", "client.pem"], &[])
            .expect(3);
    }
}

#[test]
fn monitoring_ignores_a_stream_of_the_same_name_in_another_account() {
    let (_reserved, unused) = closed_port();
    let accounts = ["a", "b"].map(|name| {
        format!("{name} {{ jetstream: on, users: [{{ user: {name}, password: p }}] }}")
    });
    let servers = cluster(&unused, &format!("accounts {{ {} }}", accounts.join(", ")));
    let api = |user, subject, body| servers[0].api(&format!("{user}:p@"), subject, &body);
    let leaders = [("a", "n1"), ("b", "n2")];
    for (user, leader) in leaders {
        let config = json!({ "name": "TIDEGATE", "subjects": ["tidegate.>"], "allow_batched": true, "num_replicas": 3 });
        until("the stream", || {
            api(user, "STREAM.CREATE.TIDEGATE", config.clone()).is_ok()
        });
        until("the preferred leader", || {
            let leads =
                api(user, INFO, json!({})).is_ok_and(|info| info["cluster"]["leader"] == leader);
            if !leads {
                let _ = api(
                    user,
                    "STREAM.LEADER.STEPDOWN.TIDEGATE",
                    json!({ "placement": { "preferred": leader } }),
                );
            }
            leads
        });
    }
    let monitor = format!(
        "live.monitor={:?}",
        servers
            .each_ref()
            .map(|server| server.listener("monitoring"))
    );
    for (user, _) in leaders {
        // A short run may end before the first poll.
        widen_until("a sample of the leader", |factor| {
            let pause = format!("publishers.0.pauses.0.for={}ms", 200 * factor);
            let arguments = [
                "--user",
                user,
                "--set",
                &monitor,
                "--set",
                &pause,
                "--set",
                "stream.replicas=3",
            ];
            let done = servers[0]
                .live("nats://", &arguments, &[("NATS_PASSWORD", "p")])
                .expect(0);
            let result: Value =
                serde_json::from_str(done.all.strip_suffix(&done.err).unwrap()).unwrap();
            let leader = api(user, INFO, json!({})).unwrap()["cluster"]["leader"].take();
            let series = result["servers"].as_array().unwrap().iter();
            let leading: Vec<_> = series
                .filter(|series| series["leads"].as_array().unwrap().contains(&true.into()))
                .collect();
            assert!(
                leading.iter().all(|series| series["name"] == leader),
                "{leading:?}"
            );
            !leading.is_empty()
        });
    }
}
