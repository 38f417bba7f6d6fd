//! Configures and starts the servers, and creates the scenario's streams.

use std::ffi::OsString;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::{env, fs};

use serde::Deserialize as _;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::network::{CLIENT_PORT, HTTP_PORT, Layout, Network, ROUTE_PORT};
use super::process::{CONFIGURATION_FILE, LOG_FILE, Program};
use super::{Cluster, StreamView};
use crate::Binary;
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_live::{configuration_with, quoted_secrets};
use tidegate_scenario::{Config, redact_urls};

/// The time that the servers have for their elections before the run. A split vote delays one by up to 9 s.
pub(crate) const RUN_START: Time = Time::from_secs(30);
/// What the servers' clocks read at the start of a run: 2027-01-15 08:00:00 UTC, like those of programs.
pub const EPOCH: Time = Time::from_secs(1_800_000_000);
/// A single server needs no election, and idle time is not free.
const SINGLE_SERVER_SETUP: Time = Time::from_secs(2);
const RETRY_INTERVAL: Time = Time::from_millis(200);
/// How much of the end of each log is kept. Only tracing produces more.
const MAX_LOG_BYTES: u64 = 32 << 20;
/// JetStream is temporarily unavailable, or has not yet heard of enough servers to place a stream.
const NOT_READY: [u64; 2] = [10_008, 10_005];

/// The folders of the servers, which are deleted on drop.
pub(crate) struct Folders {
    root: TempDir,
    count: u8,
    variables: Vec<(String, OsString)>,
}

impl Folders {
    /// Writes the configuration of each server.
    pub(crate) fn create(config: &Config) -> Result<Self, String> {
        let unwritable = |error| format!("cannot write to the temporary folder: {error}");
        let root = tempfile::Builder::new()
            .prefix("tidegate-")
            .tempdir()
            .map_err(unwritable)?;
        let folders = Self {
            root,
            count: config.server_count(),
            variables: referenced_variables(&configuration_with(config, &json!({}))),
        };
        for server in 0..folders.count {
            let text = configuration_with(config, &own_options(config, server));
            fs::create_dir(folders.of(server))
                .and_then(|()| fs::write(folders.of(server).join(CONFIGURATION_FILE), text))
                .map_err(unwritable)?;
        }
        Ok(folders)
    }

    fn of(&self, server: u8) -> PathBuf {
        self.root.path().join(name_of(server))
    }

    /// The log of a server, without secrets. It is empty if it cannot be read.
    pub(crate) fn log(&self, server: u8) -> String {
        let read = || {
            let mut file = fs::File::open(self.of(server).join(LOG_FILE))?;
            let length = file.metadata()?.len();
            file.seek(SeekFrom::Start(length.saturating_sub(MAX_LOG_BYTES)))?;
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes).map(|_| bytes)
        };
        let mut log = String::from_utf8_lossy(&read().unwrap_or_default()).into_owned();
        for (name, _) in &self.variables {
            if let Some(secret) = env::var(name).ok().filter(|secret| !secret.is_empty()) {
                log = log.replace(&secret, &format!("${name}"));
            }
        }
        let redact = |line: &str| {
            if line.contains("://") {
                redact_urls(line)
            } else {
                line.to_owned()
            }
        };
        log.lines().map(|line| redact(line) + "\n").collect()
    }

    /// The line of a server's log that best explains why it exited.
    pub(crate) fn last_words(&self, server: u8) -> String {
        let log = self.log(server);
        let is_fatal = |line: &&str| {
            ["panic: ", "fatal error: "]
                .iter()
                .any(|start| line.starts_with(start))
        };
        let line = log
            .lines()
            .rfind(is_fatal)
            .or_else(|| log.lines().rfind(|line| !line.trim().is_empty()));
        line.unwrap_or("its log is empty").to_owned()
    }
}

fn name_of(server: u8) -> String {
    format!("server-{server}")
}

/// The index of the server with this name.
pub(crate) fn server_named(name: &str) -> Option<u8> {
    name.strip_prefix("server-")?.parse().ok()
}

/// Converts a stored message's timestamp, in nanoseconds since 1970, to the time of the run.
pub(crate) const fn stream_time(timestamp: u64) -> Time {
    Time::from_nanos(timestamp).since(EPOCH)
}

/// The longest round trip between two servers, without faults.
pub(crate) fn route_round_trip(config: &Config) -> Time {
    let latency = route_latency(config);
    let longest = (1..config.server_count())
        .map(|other| latency(0, other))
        .max();
    longest.map_or(Time::ZERO, |one_way| one_way + one_way)
}

fn route_latency(config: &Config) -> Box<dyn Fn(u8, u8) -> Time> {
    let Some(cluster) = config.cluster.clone() else {
        let latency = config.network.clone().unwrap_or_default().route_latency.0;
        return Box::new(move |_, _| latency);
    };
    let nodes = cluster.nodes();
    Box::new(move |from, to| {
        let is_same_zone = nodes[usize::from(from)].zone == nodes[usize::from(to)].zone;
        let round_trip = if is_same_zone {
            cluster.rtt
        } else {
            cluster.zone_rtt
        };
        Time::from_nanos(round_trip.0.as_nanos() / 2)
    })
}

fn own_options(config: &Config, server: u8) -> Value {
    let address =
        |first_port: u16, server: u8| format!("127.0.0.1:{}", first_port + u16::from(server));
    let mut options = json!({
        "server_name": name_of(server),
        "listen": address(CLIENT_PORT, server),
        "http": address(HTTP_PORT, server),
        "jetstream": { "store_dir": "store" },
    });
    if config.server_count() > 1 {
        let others = (0..config.server_count()).filter(|other| *other != server);
        let routes: Vec<_> = others
            .map(|other| format!("nats://{}", address(ROUTE_PORT, other)))
            .collect();
        // Clients know one address, and the scanner must be able to read the routes.
        options["cluster"] = json!({
            "name": "tidegate",
            "listen": address(ROUTE_PORT, server),
            "routes": routes,
            "no_advertise": true,
            "compression": "off",
        });
    }
    if let Some(cluster) = &config.cluster {
        let zone = cluster.nodes()[usize::from(server)].zone;
        options["server_tags"] = json!([format!("node:{server}"), format!("zone:{zone}")]);
        if cluster.zones > 1 && cluster.zones >= config.stream.replicas {
            options["jetstream"]["unique_tag"] = "zone".into();
        }
    }
    options
}

/// The variables that a configuration refers to, in the order of their names.
fn referenced_variables(configuration: &str) -> Vec<(String, OsString)> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let references = configuration
        .split(": $")
        .skip(1)
        .chain(configuration.split("[$").skip(1));
    let references = references.chain(configuration.split(", $").skip(1));
    let mut names: Vec<&str> = references
        .filter_map(|rest| rest.split(|c| !is_name(c)).next())
        .collect();
    names.sort_unstable();
    names.dedup();
    let value = |name: &str| {
        let quoted = quoted_secrets().find(|(secret, _)| secret == name);
        quoted
            .map(|(_, value)| value.into())
            .or_else(|| env::var_os(name))
    };
    names
        .into_iter()
        .filter_map(|name| Some((name.to_owned(), value(name)?)))
        .collect()
}

impl Cluster {
    /// Starts the servers, creates the streams and advances to [`RUN_START`].
    pub(crate) fn form(
        binary: &Binary,
        config: &Config,
        seed: Seed,
        folders: &Folders,
        cancelled: Arc<AtomicBool>,
    ) -> Result<Self, String> {
        let bits_per_second = match &config.cluster {
            Some(_) => u64::MAX,
            None => config.network.clone().unwrap_or_default().route_bandwidth.0,
        };
        let mut cluster = Self::new(Network::new(Layout {
            program: Program {
                binary: binary.path.clone(),
                variables: folders.variables.clone(),
                cancelled,
            },
            folders: (0..folders.count)
                .map(|server| folders.of(server))
                .collect(),
            latency: route_latency(config),
            bits_per_second,
            epoch: EPOCH.since(RUN_START).as_nanos(),
            seed,
        }));
        if folders.count == 1 {
            cluster
                .network
                .skip_to(RUN_START.since(SINGLE_SERVER_SETUP));
        }
        for server in 0..folders.count {
            cluster.network.start(server)?;
        }
        let prepared = cluster.prepare(config);
        if let Some((server, _)) = cluster.exits.first() {
            return Err(format!(
                "nats-server did not start: {}",
                folders.last_words(*server)
            ));
        }
        if let Some(refusal) = &cluster.refusal {
            let advice = if refusal.contains("Auth") {
                "simulated clients have no credentials, so set server.extra.no_auth_user"
            } else {
                "tidegate's own API requests must fit the limits and permissions in server.extra"
            };
            return Err(format!(
                "nats-server refused a client with {refusal}; {advice}"
            ));
        }
        prepared.map(|()| cluster)
    }

    fn prepare(&mut self, config: &Config) -> Result<(), String> {
        // The servers listen after their first turn.
        self.pause_before_run()?;
        let streams = config.streams_of_run().into_iter().map(|mut stream| {
            // As on local servers, tags that describe another cluster would match nothing.
            stream.placement = None;
            stream.server_config()
        });
        let for_probes = config
            .other_stream()
            .map(|name| json!({ "name": name, "storage": "memory" }));
        for stream in streams.chain(for_probes) {
            let name = stream["name"].as_str().unwrap_or_default();
            self.call_until_ready(&format!("STREAM.CREATE.{name}"), &stream)?;
        }
        if config.cluster.is_none() && config.stream.replicas > 1 {
            self.move_leader_to_first_server(&config.stream_of_run().name)?;
        }
        // Every wait above has left time for this one.
        self.pause_before_run()?;
        self.wait(RUN_START, |_| false)
    }

    /// Scenarios select servers by index, and rely on the model's rule that server 0 leads at first.
    fn move_leader_to_first_server(&mut self, stream: &str) -> Result<(), String> {
        loop {
            let info = self.call_until_ready(&format!("STREAM.INFO.{stream}"), &Value::Null)?;
            let group = StreamView::deserialize(info).unwrap_or_default().cluster;
            match server_named(&group.leader) {
                Some(0) if group.has_caught_up() => return Ok(()),
                Some(1..) if group.has_caught_up() => {
                    let request = json!({ "placement": { "preferred": name_of(0) } });
                    self.call(&format!("STREAM.LEADER.STEPDOWN.{stream}"), &request)?;
                }
                _ => {}
            }
            self.pause_before_run()?;
        }
    }

    fn call_until_ready(&mut self, operation: &str, body: &Value) -> Result<Value, String> {
        loop {
            let answer = self.call(operation, body)?;
            let error = answer.as_ref().map(|answer| answer["error"].clone());
            let is_late = self.network.now() + RETRY_INTERVAL + super::REQUEST_TIMEOUT > RUN_START;
            match (answer, error) {
                (Some(answer), Some(Value::Null)) => return Ok(answer),
                (_, Some(error))
                    if is_late || !NOT_READY.iter().any(|code| error["err_code"] == *code) =>
                {
                    let description = error["description"].as_str().unwrap_or_default();
                    return Err(format!("nats-server rejected the stream: {description}"));
                }
                _ => self.pause_before_run()?,
            }
        }
    }

    fn pause_before_run(&mut self) -> Result<(), String> {
        let has_failed = !self.exits.is_empty() || self.refusal.is_some();
        if has_failed || self.network.now() + RETRY_INTERVAL + super::REQUEST_TIMEOUT > RUN_START {
            return Err(format!(
                "JetStream was not ready within {RUN_START} of simulated time"
            ));
        }
        self.pause(RETRY_INTERVAL)
    }
}
