//! [`Settings`] and [`Extensions`] together, which hold every key of a [`Config`].

use std::ops::Deref;
use std::sync::LazyLock;

use serde_json::{Value, json};

use super::overlay::overlay;
use super::{ClusterSettings, Convert, Extensions, Settings};
use crate::Config;
use tidegate_model::batch::fast::policy::CustomPolicy;

static NO_EXTENSIONS: LazyLock<Extensions> = LazyLock::new(Extensions::default);

/// Everything that a run is configured with. It dereferences to the settings.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Setup<'a> {
    /// The keys of 0.1.1.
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
        let config = Config::from(self);
        config.retries_no_responders(&config.publishers[index])
    }

    /// The name of the fault with this index in messages.
    pub fn fault_word(self, index: usize) -> &'static str {
        Config::from(self).faults[index].word()
    }

    /// Both parts as one document, in the layout of a file.
    pub fn to_document(self) -> Value {
        let mut document = json!(self.settings);
        overlay(&mut document, &json!(self.extensions));
        document
    }

    /// Like [`Self::to_document`], with the secrets. It is for resolving again, and never for output.
    pub(super) fn to_document_with_secrets(self) -> Value {
        let mut document = self.to_document();
        if let Some(server) = &self.extensions.server {
            document["server"]["extra"] = server.extra.clone().into();
        }
        let headers = self.settings.publishers.iter().map(|group| &group.headers);
        crate::redact::messages::restore(&mut document, &self.settings.stream.extra, headers);
        document
    }

    /// A hash of all keys. Without extensions it equals [`config_hash`].
    pub fn config_hash(self) -> u64 {
        Config::from(self).hash()
    }

    /// An owned copy.
    pub fn to_resolved(self) -> Resolved {
        Resolved {
            settings: self.settings.clone(),
            extensions: self.extensions.clone(),
        }
    }

    /// A note that lists the settings that the simulator ignores, if there are any.
    pub fn ignored_by_simulator(self) -> Option<String> {
        Config::from(self).ignored_by_simulator()
    }

    /// The simulated hardware, such as `3 nodes, each 8 cores, 10Gbit/s, disk 125MiB/s,3000iops,1ms`.
    pub fn hardware(self) -> String {
        Config::from(self).hardware()
    }

    /// The compiled `[policy]`, if it changes anything.
    ///
    /// # Errors
    /// It was changed after validation, and is now invalid.
    pub fn custom_policy(self) -> Result<Option<CustomPolicy>, String> {
        Config::from(self).custom_policy()
    }

    /// The `[policy]` in one line, if it changes anything.
    pub fn describe_policy(self) -> Option<String> {
        Config::from(self).describe_policy()
    }

    /// Whether an expression chooses the flow, so that `server.flow_total` does not bound it.
    pub fn has_flow_expression(self) -> bool {
        Config::from(self).has_flow_expression()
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
        Self::new(settings, &NO_EXTENSIONS)
    }
}

impl From<Setup<'_>> for Config {
    fn from(setup: Setup<'_>) -> Self {
        setup.extensions.complete(setup.settings)
    }
}

/// An owned [`Setup`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Resolved {
    /// The keys of 0.1.1.
    pub settings: Settings,
    /// The other keys.
    pub extensions: Extensions,
}

impl Resolved {
    /// Borrows both parts.
    pub const fn setup(&self) -> Setup<'_> {
        Setup::new(&self.settings, &self.extensions)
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

impl From<&Config> for Resolved {
    fn from(config: &Config) -> Self {
        let settings: Settings = config.convert();
        Self {
            extensions: Extensions::of(config, &settings),
            settings,
        }
    }
}

impl<'a> From<&'a Resolved> for Setup<'a> {
    fn from(resolved: &'a Resolved) -> Self {
        resolved.setup()
    }
}

/// A hash of the settings that ignores how they were spelled: XXH3 of their JSON with sorted keys.
///
/// Two runs with the same hash had the same configuration, including defaults.
pub fn config_hash(settings: &Settings) -> u64 {
    Setup::from(settings).config_hash()
}
