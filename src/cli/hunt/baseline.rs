//! `hunt --baseline`: reads an earlier result, and describes this hunt for a later comparison.

use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

use crate::cli::{Failure, files, print};
use crate::run::ShellCommand;
use serde_json::Value;
use tidegate_hunt::{Baseline, Subject};

/// A result holds one short scenario per finding.
const MAX_MEBIBYTES: u64 = 64;

/// Identifies a hunt of `command` in the scenario `name`, in which `settings` stay fixed.
pub(super) fn subject(name: &str, settings: &Value, command: Option<&ShellCommand>) -> Subject {
    let hash = format!("{:016x}", xxh3_64(settings.to_string().as_bytes()));
    Subject::new(name.to_owned(), hash, command.map(ShellCommand::redacted))
}

/// Reads a baseline, and warns if it may not fit `subject`.
pub(super) fn read(path: &Path, subject: &Subject) -> Result<Baseline, Failure> {
    let file = files::name(path)?;
    let refuse = |why: String| {
        Failure::Usage(format!(
            "--baseline {file}: {why}; pass the hunt.json of an earlier `tidegate hunt`"
        ))
    };
    let text = files::read_file(path, MAX_MEBIBYTES).map_err(refuse)?;
    let baseline: Baseline = serde_json::from_str(&text)
        .map_err(|error| refuse(format!("is not the result of a hunt ({error})")))?;
    let baseline = baseline.for_hunt(file, subject);
    for warning in baseline.warnings() {
        print::note(&format!("warning: --baseline {file}: {warning}"));
    }
    Ok(baseline)
}
