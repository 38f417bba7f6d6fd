//! The library's [`Scenario`]: a [`Spec`] with public, editable copies of its keys.

use std::sync::Arc;

use serde_json::Value;
use tidegate_core::protocol::InvalidKey;

use super::{Extensions, Resolved, Settings, Setup};
use crate::{Calibration, InputError, Lane, LiveServers, PortableScenario, RunsIn, Spec, Warning};

/// A parsed and checked file.
#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    /// The file name, as given by the user.
    pub file: String,
    /// The settings, with defaults filled in.
    pub settings: Settings,
    extensions: Extensions,
    /// The settings whose lists those of `extensions` are parallel to.
    aligned_with: Arc<Settings>,
    /// The source and the overrides. The fields above take precedence over its `file` and `config`.
    spec: Arc<Spec>,
}

impl From<Spec> for Scenario {
    fn from(spec: Spec) -> Self {
        let Resolved {
            settings,
            extensions,
        } = Resolved::from(&spec.config);
        Self {
            file: spec.file.clone(),
            aligned_with: Arc::new(settings.clone()),
            settings,
            extensions,
            spec: Arc::new(spec),
        }
    }
}

/// Includes the caller's direct changes.
impl From<&Scenario> for Spec {
    fn from(scenario: &Scenario) -> Self {
        let mut spec = Self::clone(&scenario.spec);
        spec.file.clone_from(&scenario.file);
        spec.config = scenario.current_extensions().complete(&scenario.settings);
        spec
    }
}

impl Scenario {
    /// Loads the file at `path` for `target`. The `key=value` overrides (see [`Scenario::apply_set`]) are applied
    /// before defaults and validation.
    ///
    /// # Errors
    /// The file is unreadable, not text or larger than 1 MiB; the scenario or an override is invalid; or a replay file
    /// is missing or invalid.
    pub fn load(path: &str, target: RunsIn, overrides: &[String]) -> Result<Self, InputError> {
        Spec::load(path, target, overrides).map(Self::from)
    }

    /// Like [`Scenario::load`], for text that errors refer to as `name`. Replay files are relative to the working
    /// directory.
    ///
    /// # Errors
    /// The scenario, an override or a replay file is invalid.
    pub fn load_text(
        name: &str,
        text: &str,
        target: RunsIn,
        overrides: &[String],
    ) -> Result<Self, InputError> {
        Spec::load_text(name, text, target, overrides).map(Self::from)
    }

    /// Loads the file at `path` for the simulator.
    ///
    /// # Errors
    /// See [`Scenario::load`].
    pub fn read(path: &str) -> Result<Self, InputError> {
        Spec::read(path).map(Self::from)
    }

    /// Loads the file at `path` for `target`.
    ///
    /// # Errors
    /// See [`Scenario::load`].
    pub fn read_for(path: &str, target: RunsIn) -> Result<Self, InputError> {
        Spec::read_for(path, target).map(Self::from)
    }

    /// Parses and validates `text` for the simulator, without reading replay files. Errors refer to the text as `file`.
    ///
    /// # Errors
    /// The text is not TOML, a key is unknown, missing or out of range, or keys conflict.
    pub fn parse(file: &str, text: &str) -> Result<Self, InputError> {
        Spec::parse(file, text).map(Self::from)
    }

    /// Parses `text` for `target`. The other world's `[only.*]` table is validated too.
    ///
    /// # Errors
    /// See [`Scenario::parse`].
    pub fn parse_for(file: &str, text: &str, target: RunsIn) -> Result<Self, InputError> {
        Spec::parse_for(file, text, target).map(Self::from)
    }

    /// Builds a scenario in which every value is explicit. Errors name `file` and no line.
    ///
    /// # Errors
    /// A value is out of range, or keys conflict.
    pub fn from_settings(file: &str, settings: &Settings) -> Result<Self, InputError> {
        Self::from_setup(file, settings.into())
    }

    /// Like [`Scenario::from_settings`], with extensions.
    ///
    /// # Errors
    /// A value is out of range, or keys conflict.
    pub fn from_setup(file: &str, setup: Setup<'_>) -> Result<Self, InputError> {
        Spec::from_document(file, setup.to_document_with_secrets()).map(Self::from)
    }

    /// The keys that [`Scenario::settings`] cannot hold, such as `[cluster]`.
    ///
    /// If publisher groups or faults are added, removed or reordered directly, their keys follow when the scenario is
    /// next run, overridden or passed to [`Scenario::for_world`].
    pub fn extensions(&self) -> &Extensions {
        &self.extensions
    }

    /// Allows direct changes to the extensions. Like those to the settings, they are validated only by a later
    /// [`Scenario::apply_set`].
    pub fn extensions_mut(&mut self) -> &mut Extensions {
        self.extensions = self.current_extensions();
        self.aligned_with = Arc::new(self.settings.clone());
        &mut self.extensions
    }

    /// The settings and the extensions.
    pub fn setup(&self) -> Setup<'_> {
        Setup::new(&self.settings, &self.extensions)
    }

    /// Applies `key=value` overrides, as `--set` does. The key is a dotted path such as `publishers.0.flow` or
    /// `publishers.*.flow`, and the value is TOML or bare text.
    ///
    /// Defaults are then resolved again, as if the file contained the new values. Direct changes to
    /// [`Scenario::settings`] are kept, and replay files that are already loaded are reused.
    ///
    /// # Errors
    /// An override is malformed or makes the scenario invalid. The scenario is then unchanged.
    pub fn apply_set<S: AsRef<str>>(&mut self, changes: &[S]) -> Result<(), InputError> {
        if changes.is_empty() {
            return Ok(());
        }
        let mut spec = Spec::from(&*self);
        spec.apply_set(changes)?;
        *self = spec.into();
        Ok(())
    }

    /// The same scenario with the `[only.*]` table of `target`. Overrides and direct changes to
    /// [`Scenario::settings`] carry over.
    ///
    /// # Errors
    /// A change or a replay file is invalid in that world.
    pub fn for_world(&self, target: RunsIn) -> Result<Self, InputError> {
        Spec::from(self).for_world(target).map(Self::from)
    }

    /// The `key=value` overrides applied so far, verbatim and in order.
    pub fn overrides(&self) -> Vec<String> {
        let overrides = self.spec.overrides();
        overrides.map(|change| change.text().to_owned()).collect()
    }

    /// Whether the file or an override sets `key`, a dotted path such as `publishers.0.messages`. `*` matches any item
    /// of a list.
    pub fn is_explicit(&self, key: &str) -> bool {
        self.spec.is_explicit(key)
    }

    /// Whether the file itself sets `key`, a dotted path such as `stream.replicas`.
    pub fn says(&self, key: &str) -> bool {
        self.spec.says(key)
    }

    /// The calibration that supplied the simulator's defaults.
    pub fn calibration(&self) -> Option<&Calibration> {
        self.spec.calibration()
    }

    /// The scenario with each of the other fits that its calibration's measurements allow.
    ///
    /// # Errors
    /// One of them makes the scenario invalid.
    pub fn calibration_alternatives(&self) -> Result<Vec<Self>, InputError> {
        let alternatives = Spec::from(self).calibration_alternatives()?;
        Ok(alternatives.into_iter().map(Self::from).collect())
    }

    /// Checks that `lane` supports this scenario.
    ///
    /// # Errors
    /// The lane cannot run one of the clients or faults, or that many publishers.
    pub fn check_simulatable(&self, lane: Lane) -> Result<(), InputError> {
        Spec::from(self).check_simulatable(lane)
    }

    /// Checks the limits of the server model, which apply to every lane and to `serve`.
    ///
    /// # Errors
    /// The scenario needs a feature of real servers that the model lacks.
    pub fn check_modelled(&self) -> Result<(), InputError> {
        Spec::from(self).check_modelled()
    }

    /// Checks that a live run supports this scenario, and returns notes about ignored settings.
    ///
    /// # Errors
    /// A key or fault is unsupported on these servers, there are more replicas than servers, a limit would stop
    /// nats-server from starting, or `strict` is set and a setting would be ignored.
    pub fn check_live(
        &self,
        servers: LiveServers,
        strict: bool,
    ) -> Result<Vec<String>, InputError> {
        Spec::from(self).check_live(servers, strict)
    }

    /// How many local servers a live run starts by default: as many as the simulator has, within the limit.
    pub fn local_servers(&self) -> u8 {
        Spec::from(self).local_servers()
    }

    /// A note for a live run whose servers are not those that the simulator uses for this scenario.
    pub fn differences_from_simulator(&self, servers: LiveServers) -> Option<String> {
        Spec::from(self).differences_from_simulator(servers)
    }

    /// The warnings that are known before a run on `servers`, or in the simulator. There is at most one per code.
    pub fn warnings(&self, servers: Option<LiveServers>) -> Vec<Warning> {
        Spec::from(self).warnings(servers)
    }

    /// The notes that are known before a run on `servers`, or in the simulator.
    pub fn notes(&self, servers: Option<LiveServers>) -> Vec<String> {
        Spec::from(self).notes(servers)
    }

    /// The settings of the JetStream API on which an existing stream must agree with the scenario.
    pub fn required_stream_settings(&self) -> Vec<String> {
        Spec::from(self).required_stream_settings()
    }

    /// Attributes an error to the line or override that set its key.
    pub fn locate(&self, error: InvalidKey) -> InputError {
        Spec::from(self).locate(error)
    }

    #[doc(hidden)]
    pub fn portable(&self) -> Result<PortableScenario, InputError> {
        Spec::from(self).portable()
    }

    #[doc(hidden)]
    pub fn document(&self) -> Result<Value, InputError> {
        Spec::from(self).document()
    }

    #[doc(hidden)]
    pub fn variant(&self, document: &Value) -> Option<Settings> {
        let resolved = self.resolve_variant(document)?;
        resolved.extensions.is_empty().then_some(resolved.settings)
    }

    #[doc(hidden)]
    pub fn resolve_variant(&self, document: &Value) -> Option<Resolved> {
        let config = self.spec.resolve_variant(document)?;
        Some(Resolved::from(&config))
    }

    /// The extensions, with their lists parallel to those of the settings as they are now.
    fn current_extensions(&self) -> Extensions {
        self.extensions
            .realigned(&self.aligned_with, &self.settings)
    }
}

impl PortableScenario {
    /// The scenario, which must have been resolved for `target`. Neither it nor its variants read a file.
    ///
    /// # Errors
    /// The settings are malformed, or invalid for a live run.
    pub fn restore(self, target: RunsIn) -> Result<Scenario, InputError> {
        Spec::from_portable(self, target).map(Scenario::from)
    }
}
