//! Conformance tests that replay recorded exchanges against the model or a real nats-server.
//!
//! `vector` and `parse` load recordings. `run` executes a case against a `Peer`, which `real` and
//! `model` implement.

mod compare;
mod connection;
mod duration;
mod frames;
mod groups;
mod inbox;
pub mod local;
mod model;
mod observe;
mod outcome;
mod parse;
pub mod random;
mod readback;
mod real;
mod release;
mod run;
mod served;
pub mod vector;

pub use connection::Address;
pub use duration::expected_duration;
pub use model::Model;
pub use outcome::{Failed, Skipped, Summary};
pub use parse::{FORMAT, parse};
pub use real::Real;
pub use release::model_for;
pub use run::{
    Difference, Opened, Outcome, Peer, Seen, Stop, Wanted, record, replay, replay_undisturbed,
};

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use vector::{Case, VectorFile};

/// The target of a conformance run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Against {
    /// The server model.
    Model,
    /// The server model behind a socket, in real time.
    Served,
    /// Servers that are started for the run.
    Local,
    /// A running server.
    Server(Address),
}

/// Options for a conformance run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The target.
    pub against: Against,
    /// The required server version. By default, local servers use each case's recorded version and
    /// an existing server may be any version.
    pub server_version: Option<String>,
    /// Whether to download missing server binaries.
    pub may_fetch: bool,
    /// Receives progress messages for slow setup steps, such as downloads.
    pub notice: fn(&str),
    /// Record replies instead of comparing them. Includes cases from other versions.
    pub recording: bool,
    /// How to detect that a real server has sent all replies.
    pub pace: Pace,
    /// Set to a signal's number to end the run early.
    pub interrupt: Interrupt,
}

/// How to detect that all replies to a step have arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Wait for a quiet period, as when recording.
    Quiet,
    /// Wait for the reply to a sentinel. Much faster, but unsuitable for cases that depend on
    /// timers.
    Fenced,
}

/// A cancellation flag, checked between waits.
#[derive(Clone, Debug, Default)]
pub struct Interrupt(Arc<AtomicUsize>);

impl Interrupt {
    /// The signal number, or 0 if none was received. Set by signal handlers.
    pub fn flag(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.0)
    }

    fn check(&self) -> Result<(), Stop> {
        match self.0.load(Ordering::Relaxed) {
            0 => Ok(()),
            number => Err(Stop::Signal(u8::try_from(number).unwrap_or(u8::MAX))),
        }
    }
}

/// Runs all cases and returns their outcomes in file order. `progress` receives each case's name as
/// it finishes.
///
/// The second value is set if an environment failure or signal stopped the run. The summary then
/// covers only completed cases.
pub fn run(
    files: &[VectorFile],
    options: &Options,
    progress: &mut dyn FnMut(&str, &Outcome),
) -> (Summary, Result<(), Stop>) {
    let cases = named_cases(files);
    let mut outcomes: Vec<Option<Outcome>> = vec![None; cases.len()];
    let result = groups::for_each_case(
        &cases,
        options,
        &|case, peer, _| replay_undisturbed(case, peer),
        &mut |index, outcome| {
            let outcome = outcome.unwrap_or_else(Outcome::Skipped);
            progress(&cases[index].name, &outcome);
            outcomes[index] = Some(outcome);
        },
    );
    let mut summary = Summary {
        partial: result.is_err(),
        ..Summary::default()
    };
    for (named, outcome) in cases.into_iter().zip(outcomes) {
        if let Some(outcome) = outcome {
            summary.add(named.name, outcome);
        }
    }
    (summary, result)
}

/// Runs all cases and records the server's replies as a JSON vector file. Unsupported cases are
/// omitted and returned as skipped.
///
/// # Errors
/// On an environment failure or signal.
pub fn record_all(
    files: &[VectorFile],
    options: &Options,
    progress: &mut dyn FnMut(&str),
) -> Result<(Value, Vec<Skipped>), Stop> {
    let cases = named_cases(files);
    let mut recorded: Vec<Option<Value>> = vec![None; cases.len()];
    let mut skipped = Vec::new();
    groups::for_each_case(
        &cases,
        options,
        &|case, peer, version| match record(case, peer, version) {
            Err(Stop::Unsupported(why)) => Ok(Err(why)),
            result => result.map(Ok),
        },
        &mut |index, result| {
            let name = &cases[index].name;
            progress(name);
            match result.and_then(|result| result) {
                Ok(value) => recorded[index] = Some(value),
                Err(why) => skipped.push(Skipped {
                    name: name.clone(),
                    why,
                }),
            }
        },
    )?;
    let replicas = files.first().map_or(1, |file| file.replicas);
    let recorded: Vec<Value> = recorded.into_iter().flatten().collect();
    let version = recorded.first().map(|case| &case["server_version"]);
    let file = json!({
        "format": FORMAT,
        "server_version": version,
        "replicas": replicas,
        "cases": recorded,
    });
    Ok((file, skipped))
}

/// A case and its display name.
struct NamedCase<'a> {
    name: String,
    case: &'a Case,
}

fn named_cases(files: &[VectorFile]) -> Vec<NamedCase<'_>> {
    let name = |file: &VectorFile, case: &Case| match files.len() {
        1 => case.name.clone(),
        _ => format!("{}: {}", file.file, case.name),
    };
    let of_file = |file| {
        let file: &VectorFile = file;
        file.cases.iter().map(move |case| NamedCase {
            name: name(file, case),
            case,
        })
    };
    files.iter().flat_map(of_file).collect()
}
