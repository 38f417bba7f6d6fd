//! A nats-server on loopback that a test can kill and restart on the same ports.

use std::fs::File;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tidegate_live::Connector;

use crate::common::servers::{block_on, server_binary};
use crate::sandbox::{Sandbox, until};
use crate::scale::Process;

/// Stands for the cluster port in a configuration.
pub(super) const ROUTE_PORT: &str = "ROUTE_PORT";

pub(super) struct Server {
    pub(super) process: Process,
    folder: Sandbox,
    config: String,
    /// The server's ports file, once it has started.
    ports: Value,
}

impl Server {
    pub(super) fn start(config: &str) -> Self {
        let mut server = Self {
            process: Process(None),
            folder: Sandbox::new(),
            config: config.to_owned(),
            ports: Value::Null,
        };
        server.restart();
        server
    }

    /// The URL of the `nats`, `cluster` or `monitoring` listener.
    pub(super) fn listener(&self, kind: &str) -> &str {
        self.ports[kind][0].as_str().unwrap_or("any:-1")
    }

    pub(super) fn url(&self) -> &str {
        self.listener("nats")
    }

    pub(super) fn kill(&mut self) {
        self.process = Process(None);
    }

    /// Kills the server and erases its streams.
    pub(super) fn wipe(&mut self) {
        self.kill();
        let _ = std::fs::remove_dir_all(self.folder.path("jetstream"));
    }

    /// Starts the server, and tries again while another socket happens to have one of its ports.
    pub(super) fn restart(&mut self) {
        self.kill();
        let [client, route] =
            ["nats", "cluster"].map(|kind| self.listener(kind).rsplit(':').next().unwrap());
        let config = format!(
            "listen: \"127.0.0.1:{client}\"\n{}",
            self.config.replace(ROUTE_PORT, route)
        );
        std::fs::write(self.folder.path("server.conf"), config).unwrap();
        until("the server to start", || {
            if self.process.has_exited() {
                let mut command = Command::new(server_binary());
                command
                    .args([
                        "-c",
                        "server.conf",
                        "-js",
                        "-sd",
                        ".",
                        "--ports_file_dir",
                        ".",
                    ])
                    .current_dir(self.folder.path(""))
                    .stderr(File::create(self.folder.path("log")).unwrap());
                self.process = Process(Some(command.spawn().unwrap()));
            }
            let ports = self.read_ports();
            ports.map(|ports| self.ports = ports).is_some()
        });
    }

    fn read_ports(&self) -> Option<Value> {
        let ending = format!("_{}.ports", self.process.0.as_ref()?.id());
        let mut files = self.folder.path("").read_dir().ok()?.flatten();
        let file = files.find(|file| file.file_name().to_string_lossy().ends_with(&ending))?;
        serde_json::from_slice(&std::fs::read(file.path()).ok()?).ok()
    }

    /// The rest of the first line in the log that contains `start`.
    pub(super) fn logged_after(&self, start: &str) -> String {
        self.folder.await_text("log", start);
        let log = self.folder.text_or_empty("log");
        let rest = log.split_once(start).unwrap().1;
        rest.lines().next().unwrap().to_owned()
    }

    /// Makes a JetStream API request. The response is null if it fails or takes more than a few seconds.
    pub(super) fn api(&self, subject: &str, body: &Value) -> Value {
        let call = async {
            let connection = Connector::new(&[self.url().to_owned()])
                .ok()?
                .connect()
                .await
                .ok()?;
            connection.call("testing", subject, body).await.ok()
        };
        let response = block_on(async { tokio::time::timeout(Duration::from_secs(3), call).await });
        response.ok().flatten().unwrap_or_default()
    }

    /// Repeats an idempotent request until it succeeds.
    pub(super) fn insist(&self, subject: &str, body: &Value) -> Value {
        let mut response = Value::Null;
        until(subject, || {
            response = self.api(subject, body);
            !response.is_null()
        });
        response
    }

    /// Creates the job queue with these `settings`, as an operator would.
    pub(super) fn create_queue(&self, settings: &Value) {
        self.insist("STREAM.CREATE.TIDEGATE_JOBS", &queue_config(settings));
    }

    pub(super) fn state_of(&self, stream: &str) -> Value {
        self.api(&format!("STREAM.INFO.{stream}"), &json!({}))["state"].take()
    }

    /// Stores the last message on `subject` a second time.
    pub(super) fn copy_last(&self, stream: &str, subject: &'static str) {
        block_on(async {
            let jetstream =
                async_nats::jetstream::new(async_nats::connect(self.url()).await.unwrap());
            let stream = jetstream.get_stream(stream).await.unwrap();
            let last = stream.get_last_raw_message_by_subject(subject).await;
            let ack = jetstream.publish(subject, last.unwrap().payload).await;
            ack.unwrap().await.unwrap();
        });
    }

    pub(super) fn publish(&self, subject: &'static str) {
        block_on(async {
            let jetstream =
                async_nats::jetstream::new(async_nats::connect(self.url()).await.unwrap());
            let payload = "a message of another client".into();
            jetstream
                .publish(subject, payload)
                .await
                .unwrap()
                .await
                .unwrap();
        });
    }
}

pub(super) fn queue_config(settings: &Value) -> Value {
    let mut config = settings.clone();
    config["name"] = json!("TIDEGATE_JOBS");
    config["subjects"] = json!(["_TIDEGATE.jobs.>"]);
    config["retention"] = json!("workqueue");
    config
}
