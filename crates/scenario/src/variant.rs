//! Scenarios as documents, for tools that generate many variants of one file.

use serde::Deserialize as _;
use serde_json::Value;

use super::check::check_keys_written;
use super::redact::redact_document;
use super::schema::settings_schema;
use super::{Config, Defect, InputError, ServerSettings, Spec};
use crate::check::shape::words;
use crate::read::draft::Draft;

impl Spec {
    /// The keys that the file, the overrides and direct changes set, without defaults. Secrets are references
    /// to the environment.
    ///
    /// # Errors
    /// A direct change to the settings cannot be applied.
    pub fn document(&self) -> Result<Value, InputError> {
        let mut document = self.current_draft()?.written;
        remove_nulls(&mut document);
        redact_document(&mut document);
        Ok(document)
    }

    /// Resolves an edited [`document`](Self::document), if it is valid. This parses no TOML and reuses the replay
    /// files that are loaded.
    pub fn resolve_variant(&self, document: &Value) -> Option<Config> {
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
