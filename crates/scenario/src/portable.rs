//! Scenarios as self-contained data, for running them on another machine.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::check::check_config;
use super::error::Problem;
use super::path::KeyPath;
use super::redact::redact_document;
use super::{Calibration, Config, InputError, Moments, RunsIn, Spec};
use crate::check::shape::check_shape;
use crate::read::draft::Draft;

/// Stands in for the names of the scenario and calibration files.
const NAME: &str = "job";

/// A scenario with the contents of its replay and calibration files, and without any path, URL or secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PortableScenario {
    /// Every key, with defaults filled in.
    #[serde(rename = "settings")]
    document: Value,
    /// The explicit keys, which a hunt does not vary.
    written: Value,
    /// By publisher group.
    replays: Vec<Option<Moments>>,
    calibration: Option<Calibration>,
}

impl Spec {
    /// The scenario in a form that another machine can run.
    ///
    /// # Errors
    /// A direct change to the settings cannot be applied.
    pub fn portable(&self) -> Result<PortableScenario, InputError> {
        let mut calibration = self.calibration().cloned();
        if let Some(own) = calibration.as_mut().filter(|it| !it.is_reference()) {
            NAME.clone_into(&mut own.name);
        }
        let name = calibration.as_ref().map_or("none", |it| &it.name);
        Ok(PortableScenario {
            document: exportable(self.config.to_document(), name),
            written: exportable(self.current_draft()?.written, name),
            replays: self
                .config
                .publishers
                .iter()
                .map(|group| group.moments.clone())
                .collect(),
            calibration,
        })
    }
}

/// The document without its secrets, paths and URLs.
fn exportable(mut document: Value, calibration: &str) -> Value {
    redact_document(&mut document);
    let groups = document["publishers"].as_array().map_or(0, Vec::len);
    let mut rename = |pointer: &str, name: &str| {
        if let Some(Value::String(path)) = document.pointer_mut(pointer) {
            name.clone_into(path);
        }
    };
    rename("/calibration", calibration);
    for group in 0..groups {
        for key in ["timestamps", "timestamps/file"] {
            rename(
                &format!("/publishers/{group}/{key}"),
                &format!("replay-{group}"),
            );
        }
    }
    if let Some(Value::Array(urls)) = document.pointer_mut("/live/monitor") {
        urls.clear();
    }
    document
}

impl Spec {
    /// The scenario, which must have been resolved for `target`. Neither it nor its variants read a file.
    ///
    /// # Errors
    /// The settings are malformed, or invalid for a live run. Simulations may exceed the limits of a
    /// file, as the variants of a study do.
    pub fn from_portable(job: PortableScenario, target: RunsIn) -> Result<Self, InputError> {
        let invalid = |problem: Problem| problem.into_error(NAME, None);
        let mut config = Config::deserialize(&job.document)
            .map_err(|error| invalid(Problem::new(KeyPath::root(), error.to_string())))?;
        for (group, replay) in config.publishers.iter_mut().zip(job.replays) {
            group.moments = replay;
        }
        let is_live = target == RunsIn::Live;
        if is_live {
            check_shape(&job.document).map_err(invalid)?;
            check_config(&config).map_err(invalid)?;
        }
        let mut draft = Draft {
            written: job.written,
            is_live,
            calibration: job.calibration.map(Arc::new),
            ..Draft::default()
        };
        draft.replays.adopt(&config);
        Ok(Self::assemble(NAME.to_owned(), config, draft, target))
    }
}
