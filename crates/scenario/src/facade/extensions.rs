//! The keys of a scenario that [`Settings`] cannot hold.

use schemars::JsonSchema;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};

use super::alignment::origins;
use super::overlay::{difference, first_key, overlay, sparse_list};
use super::{ClusterSettings, Convert, PolicySettings, Publishers, Settings};
use crate::{Config, LameDuck};
use tidegate_core::units::Span;

/// The keys of a scenario that are not part of [`Settings`].
///
/// A list runs parallel to the list of the same name in the settings, and is empty if no item has such a key. Keys
/// without a field here are set by parsing or by [`Scenario::apply_set`](super::Scenario::apply_set), and are read
/// through [`Setup::to_document`](super::Setup::to_document).
#[derive(Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(default)]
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
    /// The keys that have no released field, as a sparse document.
    #[serde(skip)]
    later: Value,
}

/// Further keys of `[stream]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct StreamExtensions {
    /// Settings of the original stream that this one lacks, such as `"sources"`. The result warns that they were not
    /// measured. `--stream-config` sets this key.
    #[schemars(length(min = 0, max = 100), inner(length(min = 1, max = 100)))]
    pub omitted: Vec<String>,
}

/// Further keys of a publisher group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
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
#[serde(default)]
#[non_exhaustive]
pub struct RaftExtensions {
    /// Whether replicas shorten their election timers after a leadership transfer. From format 2, it is on for
    /// `server.version` 2.14.10 and 2.15.3.
    pub early_campaign: bool,
}

/// Further keys of a fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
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
    LameDuck,
}

/// Further keys of `[server]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ServerExtensions {
    /// More nats-server options for local servers, under their names in its configuration file. A value of
    /// `"env://NAME"` is read from the environment. The simulator ignores them.
    #[serde(serialize_with = "crate::keys::live::without_secrets")]
    pub extra: Map<String, Value>,
}

impl PublisherExtensions {
    /// Whether `retry_no_responders` can affect `group`. Clients without batches always continue.
    pub const fn can_retry(group: &Publishers) -> bool {
        group.batches != 1 && group.client.commits()
    }
}

impl FaultExtensions {
    fn apply_to(self, fault: &mut crate::Fault) {
        if self.action == Some(ExtendedAction::LameDuck) {
            fault.action = crate::FaultAction::LameDuck;
        }
        fault.lame_duck_grace_period = self.lame_duck_grace_period;
        fault.lame_duck_duration = self.lame_duck_duration;
    }
}

impl Extensions {
    /// Whether the scenario uses none of these keys.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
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
        let mut fault = crate::Fault::new(crate::FaultAction::Restart);
        self.fault(index).apply_to(&mut fault);
        fault.lame_duck()
    }

    /// Whether replicas shorten their election timers after a leadership transfer.
    pub fn campaigns_early_after_transfer(&self) -> bool {
        self.raft.is_some_and(|raft| raft.early_campaign)
    }

    /// The first key that is set, such as `cluster` or `faults[2].action`.
    pub fn first_key(&self) -> Option<String> {
        first_key(&json!(self))
    }

    /// The keys of `config` that are missing from `settings`, which is its released part.
    pub(super) fn of(config: &Config, settings: &Settings) -> Self {
        let groups = config.publishers.iter().map(|group| PublisherExtensions {
            spread: group.spread,
            random_share: group.random_share,
            retry_no_responders: group.retry_no_responders,
        });
        let faults = config.faults.iter().map(|fault| FaultExtensions {
            action: fault.lame_duck().map(|_| ExtendedAction::LameDuck),
            lame_duck_grace_period: fault.lame_duck_grace_period,
            lame_duck_duration: fault.lame_duck_duration,
        });
        let omitted = config.stream.omitted.clone();
        let extra = config
            .server
            .as_ref()
            .and_then(|server| server.extra.clone());
        let early_campaign = config.raft.as_ref().and_then(|raft| raft.early_campaign);
        let mut extensions = Self {
            cluster: config.cluster.convert(),
            policy: config.policy.convert(),
            stream: omitted.map(|omitted| StreamExtensions { omitted }),
            publishers: unless_all_default(groups.collect()),
            server: extra.map(|extra| ServerExtensions { extra }),
            raft: early_campaign.map(|early_campaign| RaftExtensions { early_campaign }),
            faults: unless_all_default(faults.collect()),
            later: Value::Null,
        };
        let released = extensions.complete(settings);
        if released != *config {
            extensions.later = difference(&json!(config), &json!(released));
        }
        extensions
    }

    /// `settings` with these keys: the reverse of [`Self::of`].
    pub(super) fn complete(&self, settings: &Settings) -> Config {
        let mut config: Config = settings.convert();
        if !self.later.is_null() {
            let mut document = json!(config);
            overlay(&mut document, &self.later);
            // Unknown keys can only come from a result file, whose loader reports them.
            config = Config::deserialize(document).unwrap_or(config);
        }
        self.apply_released(&mut config);
        for (group, released) in config.publishers.iter_mut().zip(&settings.publishers) {
            group.moments.clone_from(&released.moments);
        }
        config
    }

    fn apply_released(&self, config: &mut Config) {
        config.cluster = with_later(self.cluster.convert(), &self.later["cluster"]);
        config.policy = with_later(self.policy.convert(), &self.later["policy"]);
        config.stream.omitted = self.stream.as_ref().map(|stream| stream.omitted.clone());
        for (group, keys) in config.publishers.iter_mut().zip(&self.publishers) {
            group.spread = keys.spread;
            group.random_share = keys.random_share;
            group.retry_no_responders = keys.retry_no_responders;
        }
        if let Some(server) = &self.server {
            config.server.get_or_insert_default().extra = Some(server.extra.clone());
        }
        if let Some(raft) = self.raft {
            config.raft.get_or_insert_default().early_campaign = Some(raft.early_campaign);
        }
        for (fault, keys) in config.faults.iter_mut().zip(&self.faults) {
            keys.apply_to(fault);
        }
    }

    /// These keys, after a caller changed the lists of the settings from `before` to `after`.
    pub(super) fn realigned(&self, before: &Settings, after: &Settings) -> Self {
        let groups = origins(&before.publishers, &after.publishers, |old, new| {
            old.name == new.name
        });
        let mut faults = origins(&before.faults, &after.faults, |old, new| {
            old.action == new.action
        });
        // The keys of a fault belong to its action.
        for (origin, fault) in faults.iter_mut().zip(&after.faults) {
            *origin = origin.filter(|&origin| before.faults[origin].action == fault.action);
        }
        let consumers = origins(&before.consumers, &after.consumers, |old, new| {
            old.name == new.name
        });
        let probes = origins(&before.probes, &after.probes, |old, new| {
            old.operation == new.operation
        });
        let mut later = self.later.clone();
        for (list, origins) in [
            ("publishers", &groups),
            ("faults", &faults),
            ("consumers", &consumers),
            ("probes", &probes),
        ] {
            if let Some(Value::Array(items)) = self.later.get(list) {
                later[list] = sparse_list(rearranged(items, origins));
            }
        }
        Self {
            publishers: unless_all_default(rearranged(&self.publishers, &groups)),
            faults: unless_all_default(rearranged(&self.faults, &faults)),
            later,
            ..self.clone()
        }
    }
}

/// A table that only the extensions hold, with the keys that it gained later.
fn with_later<T: Serialize + DeserializeOwned>(table: Option<T>, later: &Value) -> Option<T> {
    let table = table?;
    if later.is_null() {
        return Some(table);
    }
    let mut document = json!(table);
    overlay(&mut document, later);
    Some(T::deserialize(document).unwrap_or(table))
}

fn rearranged<T: Clone + Default>(items: &[T], origins: &[Option<usize>]) -> Vec<T> {
    let moved = origins.iter().map(|origin| items.get((*origin)?).cloned());
    moved.map(Option::unwrap_or_default).collect()
}

fn unless_all_default<T: Default + PartialEq>(items: Vec<T>) -> Vec<T> {
    if items.iter().all(|item| *item == T::default()) {
        return Vec::new();
    }
    items
}

/// The released fields as they are stored. The tables are the current ones, which accept later keys.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<crate::ClusterSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    policy: Option<crate::PolicySettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stream: Option<StreamExtensions>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    publishers: Vec<PublisherExtensions>,
    #[serde(skip_serializing_if = "Option::is_none")]
    server: Option<ServerExtensions>,
    #[serde(skip_serializing_if = "Option::is_none")]
    raft: Option<RaftExtensions>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    faults: Vec<FaultExtensions>,
}

impl Serialize for Extensions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = Stored {
            cluster: self.cluster.convert(),
            policy: self.policy.convert(),
            stream: self.stream.clone(),
            publishers: self.publishers.clone(),
            server: self.server.clone(),
            raft: self.raft,
            faults: self.faults.clone(),
        };
        if self.later.is_null() {
            return stored.serialize(serializer);
        }
        let mut document = json!(stored);
        overlay(&mut document, &self.later);
        document.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Extensions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut document = Value::Object(Map::deserialize(deserializer)?);
        let stored = Stored::deserialize(&document).map_err(D::Error::custom)?;
        // A table that holds only later keys must not give its released key a default.
        let has = |table: &str, key: &str| !document[table][key].is_null();
        let mut extensions = Self {
            cluster: stored.cluster.convert(),
            policy: stored.policy.convert(),
            stream: stored.stream.filter(|_| has("stream", "omitted")),
            publishers: unless_all_default(stored.publishers),
            server: stored.server.filter(|_| has("server", "extra")),
            raft: stored.raft.filter(|_| has("raft", "early_campaign")),
            faults: unless_all_default(stored.faults),
            later: Value::Null,
        };
        // Another spelling of a released key is not a later key.
        let released = json!(extensions);
        overlay(&mut document, &released);
        extensions.later = difference(&document, &released);
        Ok(extensions)
    }
}
