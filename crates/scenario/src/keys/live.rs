//! `[live]`: connections, permissions and monitoring for live runs; and what local servers take from a scenario.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, Value};

use crate::check::{Checked, refuse};
use crate::path::KeyPath;
use crate::redact::redact_options;
use crate::shown::shown;
use crate::{Config, LiveServers, RunsIn, Spec};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;

/// The most servers that a live run starts.
pub const MAX_LOCAL_SERVERS: u8 = 7;

/// The options that decide where a local server listens and stores its data.
const RESERVED_OPTIONS: [(&str, &str); 3] = [
    (
        "",
        "server_name server_tags listen host net port client_advertise http http_port monitor_port store_dir storedir",
    ),
    (
        "cluster",
        "name listen host net port routes advertise cluster_advertise",
    ),
    ("jetstream", "store store_dir storedir"),
];

pub(crate) fn optional_without_secrets<S: Serializer>(
    extra: &Option<Map<String, Value>>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    match extra {
        Some(extra) => without_secrets(extra, serializer),
        None => serializer.serialize_none(),
    }
}

pub(crate) fn without_secrets<S: Serializer>(
    extra: &Map<String, Value>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let mut extra = Value::Object(extra.clone());
    redact_options(&mut extra);
    extra.serialize(serializer)
}

impl Config {
    /// Like [`to_document`](Self::to_document), with the secrets. It is for resolving again, and never for output.
    pub(crate) fn to_document_with_secrets(&self) -> Value {
        let mut document = self.to_document();
        if let Some(options) = self.server_options() {
            document["server"]["extra"] = options.clone().into();
        }
        let headers = self.publishers.iter().map(|group| &group.headers);
        crate::redact::messages::restore(&mut document, &self.stream.extra, headers);
        document
    }

    /// Refuses the server options that tidegate sets itself.
    pub(crate) fn check_server_options(&self) -> Checked {
        let Some(options) = self.server_options() else {
            return Ok(());
        };
        let extra = KeyPath::root().key("server").key("extra");
        for (block, reserved) in RESERVED_OPTIONS {
            let (path, keys) = match block {
                "" => (extra.clone(), Some(options)),
                _ => (
                    extra.key(block),
                    options.get(block).and_then(Value::as_object),
                ),
            };
            let is_reserved = |key: &&String| {
                reserved
                    .split(' ')
                    .any(|name| name.eq_ignore_ascii_case(key))
            };
            if let Some(key) = keys.into_iter().flat_map(Map::keys).find(is_reserved) {
                return refuse(
                    path.key(key),
                    "is set by tidegate for each local server; remove it",
                );
            }
        }
        // nats-server would read a second block that differs in case, and escape the check above.
        let mut keys = options.keys();
        match keys.find(|key| key.bytes().any(|byte| byte.is_ascii_uppercase())) {
            Some(key) => refuse(extra.key(key), "must be written in lower case"),
            None => Ok(()),
        }
    }
}

impl Spec {
    /// How many local servers a live run starts by default: as many as the simulator has, within the limit.
    pub fn local_servers(&self) -> u8 {
        let simulated = self.simulated_servers().unwrap_or(1);
        let own = self
            .config
            .cluster
            .as_ref()
            .map(crate::ClusterSettings::node_count);
        own.unwrap_or(simulated)
            .max(self.config.stream.replicas)
            .min(MAX_LOCAL_SERVERS)
    }

    /// A note for a live run whose servers are not those that the simulator uses for this scenario.
    pub fn differences_from_simulator(&self, servers: LiveServers) -> Option<String> {
        let (LiveServers::Own(count), Some(simulated)) = (servers, self.simulated_servers()) else {
            return None;
        };
        (count != simulated).then(|| {
            format!(
                "this run had {count} local {}, where `tidegate sim` has {simulated}; give both --nodes {count} to \
                 compare them",
                if count == 1 { "server" } else { "servers" }
            )
        })
    }

    /// The keys of `[cluster]` and `server.extra` that a run on `servers` cannot apply, with the reason.
    pub(crate) fn ignored_cluster_keys(
        &self,
        servers: LiveServers,
    ) -> Vec<(KeyPath, &'static str)> {
        let (keys, why) = match servers {
            LiveServers::Own(_) => (
                "cluster.nic cluster.disk cluster.memory cluster.cpu_speed cluster.gomaxprocs cluster.node.*.nic \
                 cluster.node.*.disk cluster.node.*.memory",
                "is ignored with local servers, which use this machine's hardware",
            ),
            LiveServers::Given => (
                "cluster server.extra",
                "is ignored with external servers, which keep their own configuration",
            ),
        };
        let written = keys.split(' ').filter(|key| self.is_explicit(key));
        written
            .filter_map(|key| Some((KeyPath::parse(key)?, why)))
            .collect()
    }

    fn simulated_servers(&self) -> Option<u8> {
        let simulated = self.for_world(RunsIn::Sim).ok()?;
        let config = &simulated.config;
        let nodes = config
            .cluster
            .as_ref()
            .map(crate::ClusterSettings::node_count);
        let spread = nodes.or_else(|| config.cpu.as_ref()?.servers);
        Some(spread.unwrap_or(1).max(config.stream.replicas))
    }
}

/// The connection implementation for `client = "core"`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Driver {
    /// The built-in driver, which uses half the CPU time. Falls back to async-nats for WebSocket.
    #[default]
    Own,
    /// The async-nats crate.
    AsyncNats,
}

impl Driver {
    fn is_own(&self) -> bool {
        *self == Self::Own
    }
}

/// Options for live runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct LiveSettings {
    /// Permit step-down faults on existing servers.
    pub allow_leader_changes: bool,
    /// Permit destructive runs. Default: `false`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_destructive: bool,
    /// Total connections, assigned round-robin. Sharing saves memory and file descriptors but adds head-of-line
    /// blocking, and faults cannot then name a `publisher`. Default: one for each publisher.
    #[schemars(range(min = 1, max = 100_000))]
    pub connections: Option<u32>,
    /// Connection implementation for the core client. Default: `"own"`.
    #[serde(skip_serializing_if = "Driver::is_own")]
    pub driver: Driver,
    /// The monitoring endpoints of existing servers, as `http://HOST:PORT` with an optional path. Local servers are
    /// monitored automatically on 127.0.0.1; the key is then ignored with a note, or rejected by `--strict`.
    #[schemars(length(max = 64), inner(length(min = 1, max = 255)))]
    pub monitor: Vec<String>,
    /// Polling interval.
    #[schemars(extend("x-minimum" = "50ms", "x-maximum" = "1h"))]
    pub monitor_every: Span,
}

impl Default for LiveSettings {
    fn default() -> Self {
        Self {
            allow_leader_changes: false,
            allow_destructive: false,
            connections: None,
            driver: Driver::Own,
            monitor: Vec::new(),
            monitor_every: Span(Time::from_millis(500)),
        }
    }
}

impl LiveSettings {
    /// Validates the monitoring URLs.
    pub(crate) fn check(&self) -> Checked {
        for (index, url) in self.monitor.iter().enumerate() {
            if !is_monitor(url) {
                let path = KeyPath::root().key("live").key("monitor").index(index);
                // The URL may contain a password.
                let what = if url.contains('@') {
                    "an address with credentials".to_owned()
                } else {
                    format!("{:?}", shown(url))
                };
                let message = format!(
                    "{what} is not valid; expected http://HOST:PORT with an optional path and no credentials"
                );
                return refuse(path, message);
            }
        }
        Ok(())
    }
}

impl Config {
    /// The number of publisher connections in a live run: `live.connections`, capped at one per
    /// publisher.
    pub fn connections(&self) -> u64 {
        let publishers = self.publisher_count();
        let shared = self.live.as_ref().and_then(|live| live.connections);
        shared.map_or(publishers, |shared| u64::from(shared).min(publishers))
    }
}

fn is_monitor(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("http://") else {
        return false;
    };
    let authority = rest.split('/').next().unwrap_or_default();
    let is_plain = |c: char| c.is_ascii_graphic() && !matches!(c, '@' | '?' | '#');
    let named = authority
        .rsplit_once(':')
        .filter(|(host, _)| !host.is_empty());
    let port = named.and_then(|(_, port)| port.parse().ok());
    rest.chars().all(is_plain) && port.is_some_and(|port: u16| port > 0)
}
