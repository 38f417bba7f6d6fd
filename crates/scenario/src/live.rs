//! `[live]`: connections, permissions and monitoring for live runs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Settings;
use super::check::{Checked, refuse};
use super::path::KeyPath;
use super::shown::shown;
use tidegate_core::machine::Time;
use tidegate_core::units::Span;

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
    /// Allow faults to force leader changes on external servers.
    pub allow_leader_changes: bool,
    /// Allow the run to remove messages from existing streams.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_destructive: bool,
    /// Number of connections, shared round-robin. Defaults to one per publisher.
    #[schemars(range(min = 1, max = 100_000))]
    pub connections: Option<u32>,
    /// The connection implementation for `client = "core"`.
    #[serde(skip_serializing_if = "Driver::is_own")]
    pub driver: Driver,
    /// Up to 64 monitoring endpoints of external servers, as `http://HOST:PORT`. Local servers are
    /// monitored automatically.
    #[schemars(length(max = 64), inner(length(min = 1, max = 255)))]
    pub monitor: Vec<String>,
    /// Polling interval for monitoring endpoints.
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
    pub(super) fn check(&self) -> Checked {
        for (index, url) in self.monitor.iter().enumerate() {
            if !is_monitor(url) {
                let path = KeyPath::root().key("live").key("monitor").index(index);
                // The URL may contain a password.
                let what = match url.contains('@') {
                    true => "an address with credentials".to_owned(),
                    false => format!("{:?}", shown(url)),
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

impl Settings {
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
