//! Routes commands to the protocols other than NATS, and loads their scenarios and results.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use serde::Deserialize as _;
use serde_json::Value;
use tidegate_core::protocol::{Control, Protocol};
use tidegate_hunt::{Huntable, Reproduction};
use tidegate_scenario::{ProtocolScenario, ScenarioText};
use tidegate_study::ProtocolRun;

use super::source::Source;
use super::workload::WorkloadArguments;
use super::{Failure, files};

const MAX_RESULT_MEBIBYTES: u64 = 256;

/// A command that works with any protocol.
pub(super) trait ProtocolCommand {
    fn run<P: Protocol + Huntable>(&self) -> Result<(), Failure>;
}

/// Runs `command` if a file names another protocol than NATS. The NATS path reports unreadable files.
pub(super) fn dispatch(
    files: &[PathBuf],
    command: &impl ProtocolCommand,
) -> Option<Result<(), Failure>> {
    files.iter().find_map(
        |file| match Source::open(Some(file)).ok()?.text().ok()?.protocol()? {
            tidegate_pulsar::Settings::NAME => Some(command.run::<tidegate_pulsar::Settings>()),
            _ => None,
        },
    )
}

/// Fails on the first option that is present.
pub(super) fn refuse_nats_options(options: &[(&str, bool)]) -> Result<(), Failure> {
    match options.iter().find(|(_, is_present)| *is_present) {
        Some((name, _)) => Err(Failure::Usage(format!(
            "{name} applies only to NATS scenarios; remove it, or change a key with --set KEY=VALUE"
        ))),
        None => Ok(()),
    }
}

pub(super) fn load<P: Protocol>(
    file: Option<&Path>,
    workload: &WorkloadArguments,
) -> Result<ProtocolScenario<P>, Failure> {
    let mut overrides = Vec::new();
    for (name, value) in workload.options() {
        refuse_nats_options(&[(name, name != "--set")])?;
        overrides.push(value.to_owned());
    }
    Ok(Source::open(file)?.text()?.load(&overrides)?)
}

/// Writes a hunt's finding as a scenario, and checks that the text reproduces it.
pub(super) fn reproduce<P: Protocol>(case: &P) -> Result<Reproduction, String> {
    let text = ProtocolScenario::to_toml(case);
    let scenario = ScenarioText::parse("finding", &text)
        .and_then(|text| text.load::<P>(&[]))
        .map_err(|error| error.to_string())?;
    let mut control = Control::default();
    control.detailed = true;
    let outcome = scenario.settings.simulate(case.seed(), control);
    if let Some(unmet) = outcome.unmet.first() {
        return Err(unmet.clone());
    }
    let hash = outcome.trace_hash.clone().unwrap_or_default();
    let run = ProtocolRun::new(
        &scenario,
        case.seed().0,
        format!("tidegate sim {}", super::source::inline(&text)),
        outcome,
    );
    let page = run.document().html().map_err(|error| error.to_string())?;
    Ok(Reproduction::new(text).page(page).trace_hash(hash))
}

/// Whether a file holds [`ProtocolRun`]s. NATS results can be large, so only the start is read.
pub(super) fn is_result(path: &Path) -> bool {
    let mut start = [0; 32];
    path.is_file()
        && File::open(path)
            .and_then(|mut file| file.read_exact(&mut start))
            .is_ok()
        && start.split(|byte| *byte == b'"').nth(1) == Some(b"protocol")
}

/// Reads the result files or folders that hold [`ProtocolRun`]s, and removes them from `paths`.
pub(super) fn take_results(paths: &mut Vec<PathBuf>) -> Result<Vec<ProtocolRun>, Failure> {
    let file = |path: &Path| {
        if path.is_dir() {
            path.join(super::folder::RESULT_FILE)
        } else {
            path.to_owned()
        }
    };
    let mut runs = Vec::new();
    for path in paths.extract_if(.., |path| is_result(&file(path))) {
        runs.extend(
            read_result(&file(&path))
                .map_err(|why| Failure::Usage(format!("{}: {why}", path.display())))?,
        );
    }
    Ok(runs)
}

fn read_result(path: &Path) -> Result<Vec<ProtocolRun>, String> {
    let invalid = |error: serde_json::Error| format!("is not a valid result: {error}");
    let document: Value =
        serde_json::from_str(&files::read_file(path, MAX_RESULT_MEBIBYTES)?).map_err(invalid)?;
    if document["format"].as_u64() > Some(ProtocolRun::FORMAT.into()) {
        return Err(format!(
            "format {} is newer than this tidegate reads",
            document["format"]
        ));
    }
    let runs = document["runs"]
        .as_array()
        .map_or_else(|| std::slice::from_ref(&document), Vec::as_slice);
    runs.iter()
        .map(|run| ProtocolRun::deserialize(run).map_err(invalid))
        .collect()
}
