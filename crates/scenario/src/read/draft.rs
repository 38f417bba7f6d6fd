//! A scenario as written, plus its overrides, and its resolution into validated [`Config`].
//!
//! Some defaults depend on other keys, so changes are always made here and resolved afresh.

use std::path::PathBuf;
use std::sync::Arc;

use serde_json::{Value, json};

use super::format::upgrade;
use super::shorthand::Shorthands;
use super::spelling::normalize;
use crate::check::load::check_arrivals;
use crate::check::shape::check_shape;
use crate::check::{check_config, check_keys_written};
use crate::error::{InputError, Problem};
use crate::keys::release::{apply_backports, apply_election_timers};
use crate::path::KeyPath;
use crate::shown::shown_file;
use crate::{Calibration, Config, Moments, MomentsError, Override, Publishers, TimestampsFile};

/// A change made after the file was parsed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Edit {
    /// A `key=value` override.
    Set(Override),
    /// A direct change to `Spec::config`, as the serialised keys before and after it.
    Direct(Arc<Value>, Arc<Value>),
}

impl Edit {
    pub(crate) fn as_override(&self) -> Option<&Override> {
        match self {
            Self::Set(change) => Some(change),
            Self::Direct(..) => None,
        }
    }
}

/// Why a draft does not resolve.
#[derive(PartialEq)]
pub(crate) enum Invalid {
    /// A bad key, which the caller attributes to a line or an override.
    Key(Problem),
    /// A bad line in a replay or calibration file.
    Replay(InputError),
}

impl From<Problem> for Invalid {
    fn from(problem: Problem) -> Self {
        Self::Key(problem)
    }
}

/// One world's view of a scenario, before defaults.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Draft {
    pub(crate) written: Value,
    pub(crate) edits: Vec<Edit>,
    /// Each overridden key, with wildcards expanded, and its `--set` argument for error messages.
    pub(crate) overridden: Vec<(KeyPath, String)>,
    pub(crate) replays: Replays,
    /// Live runs take no calibration.
    pub(crate) is_live: bool,
    /// The calibration that was last resolved.
    pub(crate) calibration: Option<Arc<Calibration>>,
}

impl Draft {
    pub(crate) fn apply(&mut self, edits: &[Edit]) -> Result<(), InputError> {
        for edit in edits {
            match edit {
                Edit::Direct(before, after) => copy_difference(&mut self.written, before, after),
                Edit::Set(change) => {
                    let origin = change.label();
                    let paths = change
                        .apply(&mut self.written)
                        .map_err(|problem| problem.into_error(&origin, None))?;
                    for path in paths {
                        self.overridden.push((path, origin.clone()));
                    }
                }
            }
        }
        self.edits.extend_from_slice(edits);
        Ok(())
    }

    /// The document with the defaults of its calibration.
    fn calibrated(&mut self) -> Result<Value, InputError> {
        let mut document = self.written.clone();
        let Some(name) = Calibration::selected(&self.written).filter(|_| !self.is_live) else {
            self.calibration = None;
            return Ok(document);
        };
        if self
            .calibration
            .as_ref()
            .is_none_or(|loaded| loaded.name != name)
        {
            // A path on the command line is relative to the working directory.
            let is_override = self
                .overridden
                .iter()
                .any(|(path, _)| path.dotted() == "calibration");
            let folder = if is_override {
                Some("".as_ref())
            } else {
                self.replays.folder.as_deref()
            };
            self.calibration = Calibration::load(name, folder)?;
        }
        document["calibration"] = name.into();
        if let Some(calibration) = &self.calibration {
            calibration.fill(&mut document);
        }
        Ok(document)
    }

    /// Fills in defaults, loads replay files and validates the result.
    pub(crate) fn resolve(&mut self) -> Result<Config, Invalid> {
        normalize(&mut self.written);
        check_shape(&self.written)?;
        let mut document = self.calibrated().map_err(Invalid::Replay)?;
        let malformed = |error: serde_json::Error| Problem::new(KeyPath::root(), error.to_string());
        let shorthands = Shorthands::take(&mut document).map_err(malformed)?;
        let mut config: Config = serde_json::from_value(document).map_err(malformed)?;
        for (index, group) in config.publishers.iter_mut().enumerate() {
            let path = KeyPath::root().key("publishers").index(index);
            check_arrivals(group, &path)?;
            group.moments = self.replays.load(group, &path)?;
            if let Some(replay) = &mut group.moments {
                // The size column appears as a payload range, which validation and reports
                // understand. A different explicit payload takes precedence over the column.
                let explicit = !self.written["publishers"][index]["payload"].is_null();
                match replay.payload_range() {
                    Some(range) if !explicit || range == group.payload => group.payload = range,
                    _ => replay.discard_sizes(),
                }
            }
        }
        crate::keys::profiles::apply_defaults(&mut config, &self.written);
        apply_backports(&mut config, &self.written);
        upgrade(&mut config, &self.written);
        config.add_probe_for_slo();
        config.add_consumers_for_slo();
        config.infer_stream(&self.written);
        if let Some(cluster) = &mut config.cluster {
            cluster.apply_defaults(config.stream.replicas);
        }
        apply_election_timers(&mut config, &self.written);
        check_config(&config)?;
        shorthands.lower(&mut config)?;
        Ok(config)
    }
}

/// Rejects overrides that a group's client would ignore. The file's own keys are exempt, so that
/// one file can be run with several clients.
pub(crate) fn check_overrides(config: Config, edits: &[Edit]) -> Result<Config, Invalid> {
    let groups = config.publishers.iter();
    let clients: Vec<Value> = groups
        .map(|group| json!({ "client": group.client.word() }))
        .collect();
    let mut written = json!({ "publishers": clients });
    for change in edits.iter().filter_map(Edit::as_override) {
        // An override that does not fit this skeleton is unrelated to clients.
        let _ = change.apply(&mut written);
    }
    normalize(&mut written);
    check_keys_written(&written)?;
    Ok(config)
}

/// Writes the values that differ between `before` and `after`, leaving other keys unset.
fn copy_difference(written: &mut Value, before: &Value, after: &Value) {
    if written.is_null() && before.is_object() {
        *written = json!({});
    }
    match (written, before, after) {
        (Value::Object(written), Value::Object(old), Value::Object(new)) => {
            written.retain(|key, _| new.contains_key(key) || !old.contains_key(key));
            for (key, value) in new.iter().filter(|(key, value)| before[*key] != **value) {
                let slot = written.entry(key).or_insert(Value::Null);
                // The forms of `payload` have different keys and cannot be merged.
                match key.as_str() {
                    "payload" => slot.clone_from(value),
                    _ => copy_difference(slot, &before[key], value),
                }
            }
        }
        (Value::Array(written), Value::Array(old), Value::Array(new))
            if old.len() == new.len() && written.len() == new.len() =>
        {
            for ((slot, old), new) in written.iter_mut().zip(old).zip(new) {
                if old != new {
                    copy_difference(slot, old, new);
                }
            }
        }
        (written, _, _) => written.clone_from(after),
    }
}

/// A cache of the replay files that a scenario has loaded.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Replays {
    /// The base of relative paths. Without one, no file is read.
    folder: Option<PathBuf>,
    loaded: Vec<(TimestampsFile, Moments)>,
}

impl Replays {
    pub(crate) fn relative_to(folder: impl Into<PathBuf>) -> Self {
        Self {
            folder: Some(folder.into()),
            loaded: Vec::new(),
        }
    }

    /// Keeps timestamps that a caller assigned to a group directly.
    pub(crate) fn adopt(&mut self, config: &Config) {
        for group in &config.publishers {
            if let (Some(timestamps), Some(replay)) = (&group.timestamps, &group.moments)
                && !self
                    .loaded
                    .iter()
                    .any(|(_, known)| Arc::ptr_eq(&known.ns, &replay.ns))
            {
                self.loaded.insert(0, (timestamps.read(), replay.clone()));
            }
        }
    }

    fn load(&mut self, group: &Publishers, path: &KeyPath) -> Result<Option<Moments>, Invalid> {
        let Some(timestamps) = &group.timestamps else {
            return Ok(None);
        };
        let options = timestamps.read();
        if let Some((_, replay)) = self.loaded.iter().find(|(known, _)| *known == options) {
            return Ok(Some(replay.clone()));
        }
        let Some(folder) = &self.folder else {
            return Ok(None);
        };
        let replay = Moments::read(folder, &options).map_err(|error| match error {
            MomentsError::File(message) => Problem::new(path.key("timestamps"), message).into(),
            MomentsError::Line(line, message) => Invalid::Replay(InputError {
                file: shown_file(&folder.join(&options.file).to_string_lossy()),
                line: Some(line),
                key: None,
                message,
            }),
        })?;
        self.loaded.push((options, replay.clone()));
        Ok(Some(replay))
    }
}
