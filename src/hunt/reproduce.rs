//! Turns a shrunk case into a scenario file, replays that file, and looks for what fixes it.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;

use serde_json::{Value, json};
use tidegate_hunt::{Problem, Reproduction};

use super::NatsSpace;
use super::confirm::{live_note, prepare_for_live};
use super::document::{items_mut, remove, to_toml};
use super::known_bugs::Release;
use super::space::MODEL_SEEDS;
use crate::run::{RealServer, ShellCommand};
use crate::{RunOptions, Target, Verdict};
use tidegate_observe::judge::cause::{
    BATCH_STORED_TWICE, FAILED_BATCH_IGNORED, RESUME_REPEATED_MESSAGES, RESUME_SKIPPED_MESSAGES,
};
use tidegate_report::document::{Line, Tone};
use tidegate_report::{RunReport, printable};
use tidegate_scenario::{Config, RunsIn, Spec, replay_note};

/// The length limit of a scenario's `about`.
const MAX_ABOUT: usize = 200;
/// How often a finding in a program is replayed, because its runtime may not be deterministic.
const PROGRAM_REPLAYS: usize = 10;
/// Starts the note of a finding that the reference client has too.
pub(crate) const SERVER_ONLY: &str = "Server:";
/// Starts the note of a finding that only a real server shows.
const REAL_SERVER_ONLY: &str = "Real server:";

const RESUME_ADVICE: &str = "Application: resume with the first message that no ack or final count covers, and give \
                             each message a Nats-Msg-Id.";

const RETRY_ADVICE: &str = "Application: retry a failed atomic batch with the same Nats-Msg-Id on each message, take \
                            error 10201 as stored, and exit with an error if you give up.";

/// The name under which the finding `id` is replayed.
pub(crate) fn file_name(id: &str) -> String {
    format!("{}.toml", id.replace('/', "-"))
}

pub(super) fn reproduce(
    space: &NatsSpace,
    mut document: Value,
    problem: &Problem,
    cause: &str,
) -> Result<Reproduction, Box<dyn Error>> {
    document["about"] = about(&problem.cause).into();
    document["expect"] = match problem.kind.as_str() {
        "stall" | "violation" => json!({ "verdict": problem.kind, "causes": [cause] }),
        "failed" => json!({ "verdict": "failed" }),
        // The run does not finish, so it has no verdict.
        _ => {
            make_paths_absolute(&mut document, &space.scenario)?;
            return Ok(on_server(
                space,
                Reproduction::new(file_text(space, &document)),
                Vec::new(),
            ));
        }
    };
    let resolved = space
        .scenario
        .resolve_variant(&document)
        .ok_or("the scenario is invalid")?;
    let side = if [RESUME_SKIPPED_MESSAGES, RESUME_REPEATED_MESSAGES].contains(&cause) {
        Some(RESUME_ADVICE.to_owned())
    } else if [FAILED_BATCH_IGNORED, BATCH_STORED_TWICE].contains(&cause) {
        Some(RETRY_ADVICE.to_owned())
    } else {
        diagnosis(space, &document, &resolved, cause)
    };
    let mut notes: Vec<_> = side.iter().cloned().collect();
    make_paths_absolute(&mut document, &space.scenario)?;
    let file = file_name(&problem.id);
    let mut result = replay(space, &file, &document)?;
    let is_outranked = matches!(
        (problem.kind.as_str(), result.verdict),
        ("stall" | "failed", Verdict::Violation) | ("failed", Verdict::Stall)
    );
    if is_outranked {
        // Another batch fails in a worse way, which decides the run's verdict.
        document["expect"]["verdict"] = json!(result.verdict);
        result = replay(space, &file, &document)?;
    } else if space.publisher.is_none()
        && space.command.is_none()
        && space.real_server.is_none()
        && let Some(command) = prepare_for_live(&mut document)
    {
        notes.push(command);
        result = replay(space, &file, &document)?;
    }
    if !result.expected {
        // Some warnings fail a run unless the file lists them.
        let failing = result
            .warnings
            .iter()
            .filter(|warning| result.unmet.contains(&warning.to_string()));
        document["expect"]["warnings"] = failing.map(|warning| warning.code.as_str()).collect();
        result = replay(space, &file, &document)?;
    }
    if space.command.is_some() {
        let replays = (1..PROGRAM_REPLAYS).map(|_| replay(space, &file, &document));
        let mut replays = replays.chain([Ok(result)]).collect::<Result<Vec<_>, _>>()?;
        notes.push(recurrence(&replays));
        let shown = replays.iter().position(|replay| replay.expected);
        result = replays.swap_remove(shown.unwrap_or(0));
    }
    if let (Some(command), None) = (&space.command, &space.real_server) {
        notes.push(live_note(&document, command, cause));
    }
    notes.extend(
        result
            .unmet
            .first()
            .map(|unmet| format!("The replay differs, so the run is not deterministic: {unmet}")),
    );
    let mut page = result.document();
    if let Some(bug) = &problem.known_bug {
        page.explain(Line::labelled(Tone::Plain, "inherited", bug.to_string()));
    }
    if let Some(side) = side {
        page.explain(Line::labelled(Tone::Plain, "to fix", side));
    }
    let mut reproduction = Reproduction::new(file_text(space, &document)).page(page.html()?);
    if let Some(hash) = &result.trace_hash {
        reproduction = reproduction.trace_hash(hash);
    }
    let logs = result.details.real_server.map(|server| server.logs);
    reproduction = on_server(space, reproduction, logs.unwrap_or_default());
    for note in notes {
        reproduction = reproduction.note(note);
    }
    Ok(reproduction)
}

fn on_server(space: &NatsSpace, reproduction: Reproduction, logs: Vec<String>) -> Reproduction {
    match &space.real_server {
        Some(server) => reproduction.real_server(server.source(), logs),
        None => reproduction,
    }
}

/// The options that a replay needs, or nothing.
fn replay_options(space: &NatsSpace) -> String {
    let command = space.command.iter().map(ShellCommand::option);
    let options: Vec<_> = command
        .chain(space.real_server.iter().map(RealServer::option))
        .collect();
    options.join(" ")
}

/// The scenario, headed by the options that it needs. Only `--exec` ever starts a command.
fn file_text(space: &NatsSpace, document: &Value) -> String {
    let (mut text, options) = (String::new(), replay_options(space));
    if !options.is_empty() {
        text = format!("# Replay with {}\n", printable(&options));
    }
    if let Some(server) = &space.real_server {
        text += &server.comment();
    }
    text += &to_toml(document);
    match replay_note(&text) {
        Some(note) => format!("# Note: {note}.\n{text}"),
        None => text,
    }
}

fn recurrence(replays: &[RunReport]) -> String {
    let recurred = replays.iter().filter(|replay| replay.expected).count();
    let hashes: BTreeSet<_> = replays.iter().map(|replay| &replay.trace_hash).collect();
    let traces = match hashes.len() {
        1 => "one trace".to_owned(),
        count => format!("{count} different traces"),
    };
    format!(
        "It recurred in {recurred} of {} replays, with {traces}.",
        replays.len()
    )
}

fn about(cause: &str) -> String {
    let line = cause.replace(char::is_control, " ");
    if line.chars().count() > MAX_ABOUT {
        line.chars().take(MAX_ABOUT - 1).chain(['…']).collect()
    } else {
        line
    }
}

fn replay(space: &NatsSpace, file: &str, document: &Value) -> Result<RunReport, crate::Error> {
    let scenario = Spec::load_text(file, &to_toml(document), RunsIn::Sim, &[])?;
    let mut options = RunOptions::default().diagram();
    if let Some(publisher) = &space.publisher {
        options = options.publisher(publisher.clone());
    }
    if space.command.is_some() || space.real_server.is_some() {
        options = options
            .command(space.command.as_ref())
            .real_server(space.real_server.as_ref())
            .replay(format!("tidegate sim {file} {}", replay_options(space)));
    }
    crate::run::run_report(&scenario, Target::Simulator, options)
}

/// Replay and calibration files have relative paths, and a finding is saved elsewhere.
fn make_paths_absolute(document: &mut Value, scenario: &Spec) -> std::io::Result<()> {
    let resolve = |value: Option<&mut Value>, sibling: &str| {
        if let Some(Value::String(file)) = value {
            *file = std::path::absolute(Path::new(sibling).with_file_name(&*file))?
                .display()
                .to_string();
        }
        std::io::Result::Ok(())
    };
    for group in items_mut(document, "publishers") {
        resolve(group.get_mut("timestamps"), &scenario.file)?;
        resolve(group.pointer_mut("/timestamps/file"), &scenario.file)?;
    }
    if scenario
        .calibration()
        .is_some_and(|used| !used.is_reference())
    {
        let is_flag = scenario.is_overridden("calibration");
        resolve(
            document.get_mut("calibration"),
            if is_flag { "" } else { &scenario.file },
        )?;
    }
    Ok(())
}

/// Says which side to fix, by repeating the run with a repaired server and with the reference client.
fn diagnosis(
    space: &NatsSpace,
    document: &Value,
    resolved: &Config,
    cause: &str,
) -> Option<String> {
    let mut reference = document.clone();
    for group in items_mut(&mut reference, "publishers") {
        for key in ["/profile", "/knobs", "/gate", "/atomic"] {
            remove(group, key);
        }
        if group["client"] == "jetstream-extra" {
            remove(group, "/client");
        } else if group["client"] == "jetstream-extra-atomic" {
            group["client"] = "atomic".into();
            group["commit"] = "message".into();
        }
    }
    let mut reference = space.scenario.resolve_variant(&reference)?;
    // These defaults depend on the profile.
    let groups = reference.publishers.iter_mut();
    for (group, original) in groups.zip(&resolved.publishers) {
        (group.flow, group.ack_timeout) = (original.flow, original.ack_timeout);
    }
    let is_in_client = space
        .run_with(&reference, None, space.real_server.as_ref())
        .0
        .iter()
        .all(|problem| problem.id != cause);
    let mut groups = reference.publishers.iter();
    let client = if groups.all(|group| group.client.is_atomic()) {
        "the default atomic client"
    } else {
        "the client that ADR-50 describes"
    };
    match (space.server_bug(resolved, cause), is_in_client) {
        (Some(bug), true) => Some(format!(
            "Client and server: fix either side. It needs the server's known bug {bug}, and does not occur with {client}."
        )),
        (Some(bug), false) => Some(format!(
            "{SERVER_ONLY} this is the known bug {bug} of nats-server, which affects a correct client too."
        )),
        (None, true) => {
            let is_profile = space.command.is_none() && space.publisher.is_none();
            let release = Release::of_profile(resolved).filter(|_| is_profile);
            Some(match release.and_then(|release| release.bug(cause)) {
                Some(bug) => format!("Client: {bug}"),
                None => format!(
                    "Client: the fault is on this side, since it does not occur with {client}."
                ),
            })
        }
        (None, false)
            if space.real_server.is_some() && space.in_model(resolved, cause).is_none() =>
        {
            Some(format!(
                "{REAL_SERVER_ONLY} it also occurs with {client}, and not in {MODEL_SEEDS} runs of the model, which has the known bugs."
            ))
        }
        (None, false) => None,
    }
}
