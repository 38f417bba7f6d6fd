//! What every study reports about itself.

use std::collections::BTreeSet;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_report::World;
use tidegate_report::text::duration;
use tidegate_scenario::{Calibration, Config, Slo, Spec};

use crate::journal::Journal;
use crate::workload;

/// Version of the JSON documents of studies.
const FORMAT: u32 = 1;

/// The fields that the documents of all studies share.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct Header {
    /// The version of this format: 1.
    format: u32,
    /// The version of tidegate that wrote it.
    tool_version: &'static str,
    /// Where the runs took place.
    pub(crate) world: World,
    /// The scenario's path, as given.
    pub(crate) file: String,
    /// The load, in one line.
    pub(crate) workload: String,
    /// The machines, as far as they are known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hardware: Option<String>,
    /// The seed of the first repeat.
    pub(crate) seed: u64,
    /// The hash of the scenario, as 16 hexadecimal digits.
    pub(crate) config_hash: String,
    /// The name and origin of the simulator's calibration. Null without one.
    pub(crate) calibration: Option<String>,
    /// Whether the calibration is the user's own.
    #[serde(skip)]
    pub(crate) is_calibrated: bool,
    /// The objectives. Null without any.
    pub(crate) slo: Option<String>,
    /// The command that repeats the study, with the same exit code.
    pub(crate) replay: String,
    /// The number of runs. A simulation counts once, however many phases use it.
    pub(crate) runs: usize,
    /// Whether the study ended early.
    pub(crate) partial: bool,
    /// The method and its caveats.
    pub(crate) notes: Vec<String>,
    /// Those of the notes that only describe the routine method. The summary leaves them to the page.
    #[serde(skip)]
    pub(crate) method: Vec<String>,
    /// The codes of those notes that are warnings about the answer.
    #[serde(skip)]
    pub(crate) warnings: BTreeSet<&'static str>,
    /// The protocol, unless it is NATS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) protocol: Option<String>,
    /// The journal of a complete study, which is needed until the results are saved.
    #[serde(skip)]
    pub(crate) journal: Option<PathBuf>,
}

impl Header {
    /// A header for a study of `scenario`, before the first run.
    pub(crate) fn new(world: World, scenario: &Spec, slo: Option<&Slo>, replay: String) -> Self {
        let resolved = tidegate_report::stored_config(world, &scenario.config);
        let calibration = scenario.calibration();
        Self {
            format: FORMAT,
            tool_version: env!("CARGO_PKG_VERSION"),
            world,
            file: scenario.file.clone(),
            workload: workload::describe(world, [scenario]),
            hardware: None,
            seed: scenario.config.seed,
            config_hash: format!("{:016x}", resolved.hash()),
            slo: slo.map(Slo::to_string),
            replay,
            runs: 0,
            partial: false,
            protocol: None,
            notes: Vec::new(),
            method: Vec::new(),
            warnings: BTreeSet::new(),
            calibration: calibration.map(Calibration::describe),
            is_calibrated: calibration.is_some_and(|calibration| !calibration.is_reference()),
            journal: None,
        }
    }

    /// Adds a note on the routine method.
    pub(crate) fn note_method(&mut self, note: String) {
        self.method.push(note.clone());
        self.notes.push(note);
    }

    /// Adds a clause as a sentence, unless the notes have it already.
    pub(crate) fn note_once(&mut self, clause: &str) {
        let note = format!("{}{}.", clause[..1].to_uppercase(), &clause[1..]);
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Adds a warning about the answer, with a note that explains its first occurrence.
    pub(crate) fn warn(&mut self, code: &'static str, clause: &str) {
        if self.warnings.insert(code) {
            self.note_once(&format!("warning {code}: {clause}"));
        }
    }

    /// Says that the publishers of `studied` go on after a fault has ended their batch, if those of `written` do not.
    pub(crate) fn note_restarts(&mut self, written: &Spec, studied: &Spec) {
        if let Some(flags) = workload::restart_flags(&written.config, &studied.config) {
            self.note_once(&format!(
                "publishers are assumed to start a new batch after a failed one; `sim` runs that load with {flags}"
            ));
        }
    }

    /// Says how long each run lasts. Without a warm-up, that is a caveat.
    pub(crate) fn note_run_length(&mut self, config: &Config) {
        let Some(length) = workload::length(config) else {
            return;
        };
        let start = format!("Each run lasts up to {}", duration(length.as_nanos()));
        let end = "--duration changes the length.";
        match config.warm_up.known() {
            Some(Time::ZERO) => self.notes.push(format!(
                "{start}, and its slow start is measured unless you add --set warm_up=TIME; {end}"
            )),
            Some(warm_up) => self.note_method(format!(
                "{start}, including {} of warm-up; {end}",
                duration(warm_up.as_nanos())
            )),
            None => self.note_method(format!("{start}; {end}")),
        }
    }

    /// Keeps the journal of a partial study for the next attempt, and says so.
    pub(crate) fn close_journal<T>(&mut self, journal: Journal<T>) {
        if self.partial {
            let note = "Run the same command again to resume.";
            self.notes.push(note.to_owned());
        } else {
            self.journal = Some(journal.into_path());
        }
    }

    pub(crate) fn hardware_line(&self) -> Option<String> {
        self.hardware
            .as_ref()
            .map(|hardware| format!("Hardware: {hardware}"))
    }

    /// A header for simulations of `protocol`, before the first run.
    pub(crate) fn simulated(protocol: &str, file: &str, config_hash: &str, replay: &str) -> Self {
        Self {
            format: FORMAT,
            tool_version: env!("CARGO_PKG_VERSION"),
            world: World::Sim,
            file: file.to_owned(),
            workload: String::new(),
            hardware: None,
            seed: 0,
            config_hash: config_hash.to_owned(),
            slo: None,
            replay: replay.to_owned(),
            runs: 0,
            partial: false,
            notes: Vec::new(),
            method: Vec::new(),
            warnings: BTreeSet::new(),
            calibration: None,
            is_calibrated: false,
            protocol: Some(protocol.to_owned()),
            journal: None,
        }
    }
}
