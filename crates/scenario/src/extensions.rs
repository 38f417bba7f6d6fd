//! The scenario keys that [`Settings`] cannot hold, because its released structs are closed.
//!
//! [`Extensions`] mirrors the file: a field is either a new top-level table, or the new keys of a released table.

mod layer;

use std::ops::Deref;
use std::sync::LazyLock;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{ClusterSettings, PolicySettings, Publishers, ServerExtensions, Settings};
pub(super) use layer::{Layer, overlay, realigned};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;

/// Load that is scheduled for this long is a soak test, unless the user decides.
pub const SOAK_FROM: Time = Time::from_secs(600);

pub(super) static EXTENSIONS: LazyLock<Layer> = LazyLock::new(Layer::of::<Extensions>);
static NONE: LazyLock<Extensions> = LazyLock::new(Extensions::default);

/// The keys of a scenario that are not part of [`Settings`].
///
/// A list runs parallel to the list of the same name in the settings, and is empty if no item has such a key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct Extensions {
    /// The servers, their hardware and their zones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterSettings>,
    /// An experimental flow policy and ack timer for the simulated server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<PolicySettings>,
    /// Further keys of `[stream]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream: Option<StreamExtensions>,
    /// Further keys of `[[publishers]]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub publishers: Vec<PublisherExtensions>,
    /// Further keys of `[server]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<ServerExtensions>,
    /// Further keys of `[raft]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub raft: Option<RaftExtensions>,
    /// Further keys of `[[faults]]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<FaultExtensions>,
}

/// Further keys of `[stream]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct StreamExtensions {
    /// Settings of the original stream that this one lacks, such as `"sources"`. The result warns that they were not
    /// measured. `--stream-config` sets this key.
    #[schemars(length(min = 0, max = 100), inner(length(min = 1, max = 100)))]
    pub omitted: Vec<String>,
}

/// Further keys of a publisher group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct PublisherExtensions {
    /// Whether the publishers of a group with `constant` arrivals take turns, evenly spread over the interval between
    /// two arrivals. Otherwise they all send at the same instant. `--rate` sets it, except in format 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<bool>,
    /// The share of each payload that is random, 0 to 1; the rest is zeros. By default, payloads repeat a 4 KiB
    /// pattern and compress very well.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1))]
    pub random_share: Option<f64>,
    /// Whether a publisher backs off and starts another batch when the first message of one has no responders, as
    /// during an election. Otherwise it stops. From format 2, it is on if `stop` is 10 minutes or more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_no_responders: Option<bool>,
}

/// Further keys of `[raft]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct RaftExtensions {
    /// Whether replicas shorten their election timers after a leadership transfer. From format 2, it is on for
    /// `server.version` 2.14.10 and 2.15.3.
    pub early_campaign: bool,
}

/// Further keys of a fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct FaultExtensions {
    /// The action, if `Fault::action` holds only its stand-in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<ExtendedAction>,
    /// For `lame-duck`, the time before the server starts to close its clients. Default: 10s, as in nats-server.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "1h"))]
    pub lame_duck_grace_period: Option<Span>,
    /// For `lame-duck`, the time by which all clients are closed. Default: 2m, as in nats-server.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "30s", "x-maximum" = "1h"))]
    pub lame_duck_duration: Option<Span>,
}

/// Fault actions beyond [`FaultAction`](super::FaultAction). The settings hold the nearest released action instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ExtendedAction {
    /// Puts a server into lame duck mode: JetStream stops, and clients are closed gradually after a grace period. The
    /// server restarts at `until`, if that is set.
    #[schemars(extend("x-stand-in" = "restart"))]
    LameDuck,
}

/// The timing of a server in lame duck mode, from the start of the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct LameDuck {
    /// When the server starts to close its clients.
    pub grace: Time,
    /// When it has closed all of them, at the latest.
    pub duration: Time,
}

impl PublisherExtensions {
    /// Whether `retry_no_responders` can affect `group`. Clients without batches always continue.
    pub const fn can_retry(group: &Publishers) -> bool {
        group.batches != 1 && (group.client.is_fast_ingest() || group.client.is_atomic())
    }
}

impl Extensions {
    /// Whether the scenario uses none of these keys.
    pub fn is_empty(&self) -> bool {
        *self == *NONE
    }

    /// The further keys of the publisher group with this index.
    pub fn group(&self, index: usize) -> PublisherExtensions {
        self.publishers.get(index).copied().unwrap_or_default()
    }

    /// The further keys of the fault with this index.
    pub fn fault(&self, index: usize) -> FaultExtensions {
        self.faults.get(index).copied().unwrap_or_default()
    }

    /// The timing of the fault with this index, if its action is `lame-duck`.
    pub fn lame_duck(&self, index: usize) -> Option<LameDuck> {
        let fault = self.fault(index);
        let or = |span: Option<Span>, seconds| {
            span.map_or_else(|| Time::from_secs(seconds), |span| span.0)
        };
        (fault.action == Some(ExtendedAction::LameDuck)).then(|| LameDuck {
            grace: or(fault.lame_duck_grace_period, 10),
            duration: or(fault.lame_duck_duration, 120),
        })
    }

    /// Whether replicas shorten their election timers after a leadership transfer.
    pub fn campaigns_early_after_transfer(&self) -> bool {
        self.raft.is_some_and(|raft| raft.early_campaign)
    }

    /// The first key that is set, such as `cluster` or `faults[2].action`.
    pub fn first_key(&self) -> Option<String> {
        EXTENSIONS.first_key(&serde_json::json!(self))
    }
}

/// Everything that a run is configured with. It dereferences to the settings.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Setup<'a> {
    /// The released keys.
    pub settings: &'a Settings,
    /// The other keys.
    pub extensions: &'a Extensions,
}

impl<'a> Setup<'a> {
    /// Combines the two parts.
    pub const fn new(settings: &'a Settings, extensions: &'a Extensions) -> Self {
        Self {
            settings,
            extensions,
        }
    }

    /// The `[cluster]` table.
    pub const fn cluster(self) -> Option<&'a ClusterSettings> {
        self.extensions.cluster.as_ref()
    }

    /// Whether the publishers of the group with this index continue after a batch that had no responders.
    pub fn retries_no_responders(self, index: usize) -> bool {
        let group = &self.settings.publishers[index];
        let is_soak = group.stop.is_some_and(|stop| stop.0 >= SOAK_FROM);
        let default = is_soak && self.settings.format >= 2 && !group.outside_stream;
        let key = self.extensions.group(index).retry_no_responders;
        key.unwrap_or(default)
    }

    /// The name of the fault with this index in messages.
    pub fn fault_word(self, index: usize) -> &'static str {
        match self.extensions.fault(index).action {
            Some(ExtendedAction::LameDuck) => "lame-duck",
            None => self.settings.faults[index].word(),
        }
    }

    /// Both parts as one document, in the layout of a file.
    pub fn to_document(self) -> Value {
        let mut document = serde_json::json!(self.settings);
        overlay(&mut document, &serde_json::json!(self.extensions));
        document
    }

    /// A hash of all keys. Without extensions it equals [`config_hash`](super::config_hash).
    pub fn config_hash(self) -> u64 {
        let mut document = self.to_document();
        // A calibration counts through its values, not through the spelling of its path.
        if let Some(keys) = document.as_object_mut() {
            keys.remove("calibration");
        }
        super::read::hash_of(&document)
    }

    /// An owned copy.
    pub fn to_resolved(self) -> Resolved {
        Resolved {
            settings: self.settings.clone(),
            extensions: self.extensions.clone(),
        }
    }
}

impl Deref for Setup<'_> {
    type Target = Settings;

    fn deref(&self) -> &Settings {
        self.settings
    }
}

impl<'a> From<&'a Settings> for Setup<'a> {
    fn from(settings: &'a Settings) -> Self {
        Self::new(settings, &NONE)
    }
}

/// An owned [`Setup`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Resolved {
    /// The released keys.
    pub settings: Settings,
    /// The other keys.
    pub extensions: Extensions,
}

impl Resolved {
    /// Borrows both parts.
    pub const fn setup(&self) -> Setup<'_> {
        Setup::new(&self.settings, &self.extensions)
    }

    /// Splits a document that has the shape of a scenario. It applies no default that depends on another key.
    pub(super) fn from_document(mut document: Value) -> Result<Self, serde_json::Error> {
        Ok(Self {
            extensions: EXTENSIONS.take(&mut document)?,
            settings: Settings::deserialize(&document)?,
        })
    }
}

impl From<Settings> for Resolved {
    fn from(settings: Settings) -> Self {
        Self {
            settings,
            extensions: Extensions::default(),
        }
    }
}

impl<'a> From<&'a Resolved> for Setup<'a> {
    fn from(resolved: &'a Resolved) -> Self {
        resolved.setup()
    }
}

#[cfg(test)]
mod tests;
