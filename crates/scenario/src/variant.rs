//! Scenarios as documents, for tools that generate many variants of one file.

use serde::Deserialize as _;
use serde_json::Value;

use super::check::check_keys_written;
use super::draft::Draft;
use super::redact::redact_document;
use super::schema::settings_schema;
use super::shape::words;
use super::{Defect, InputError, Resolved, Scenario, ServerSettings, Settings};

impl Scenario {
    /// The keys that the file, the overrides and direct changes set, without defaults. Secrets are references
    /// to the environment.
    ///
    /// # Errors
    /// A direct change to the settings cannot be applied.
    #[doc(hidden)]
    pub fn document(&self) -> Result<Value, InputError> {
        let mut document = self.current_draft()?.written;
        remove_nulls(&mut document);
        redact_document(&mut document);
        Ok(document)
    }

    /// Like [`resolve_variant`](Self::resolve_variant), for a document without extensions.
    #[doc(hidden)]
    pub fn variant(&self, document: &Value) -> Option<Settings> {
        let resolved = self.resolve_variant(document)?;
        resolved.extensions.is_empty().then_some(resolved.settings)
    }

    /// Resolves an edited [`document`](Self::document), if it is valid. This parses no TOML and reuses the replay
    /// files that are loaded.
    #[doc(hidden)]
    pub fn resolve_variant(&self, document: &Value) -> Option<Resolved> {
        check_keys_written(document).ok()?;
        let mut draft = Draft {
            written: document.clone(),
            replays: self.draft.replays.clone(),
            calibration: self.draft.calibration.clone(),
            ..Draft::default()
        };
        draft.resolve().ok()
    }
}

impl ServerSettings {
    /// The bugs that are enabled, explicitly or by the version, with their names.
    #[doc(hidden)]
    pub fn named_defects(&self) -> Vec<(Defect, String)> {
        let is_enabled = |defect: &Defect| {
            let is_repaired = self.all_repaired || self.repaired.contains(defect);
            self.defects.contains(defect) || (defect.is_in(self.version) && !is_repaired)
        };
        let names = words(&settings_schema()["$defs"]["Defect"])
            .into_iter()
            .flatten();
        names
            .filter_map(|name| {
                Some((
                    Defect::deserialize(name).ok().filter(is_enabled)?,
                    name.as_str()?.to_owned(),
                ))
            })
            .collect()
    }
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(table) => {
            table.retain(|_, value| !value.is_null());
            table.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
