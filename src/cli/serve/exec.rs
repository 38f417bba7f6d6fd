//! `tidegate serve --exec`: runs a command against each scenario, on a fresh server.

use std::cell::RefCell;
use std::path::Path;
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::Duration;

use serde_json::json;

use super::command::ClientProcess;
use super::verdict::{CommandEnd, Evidence, Judged};
use super::{POLL, ServeArguments, Session, host, print_json};
use crate::cli::exit::Failure;
use crate::cli::interrupt::Interrupt;
use crate::cli::{print, source};
use crate::run::RedactedCommand;
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_model::event::Outcome;
use tidegate_report::document::Document;
use tidegate_report::{FORMAT, shell_word};
use tidegate_scenario::{Commit, Spec, Trigger, redact_override, replay_note};
use tidegate_sim::serve::{Clock as _, ServerEndpoint};

/// How long the server may take to read what an exited command left in its sockets.
const LINGER: Duration = Duration::from_secs(1);
/// The model time in which the stream may then finish its work.
const DRAIN: Time = Time::from_secs(10);

/// Runs `command` once per scenario and prints the verdicts.
pub(super) fn exec(
    command: &str,
    scenarios: Vec<Spec>,
    arguments: &ServeArguments,
    interrupt: &Interrupt,
) -> Result<(), Failure> {
    arguments.ci.check(&arguments.files)?;
    let mut document = Document::new("tidegate serve --exec");
    let (mut runs, mut failed) = (Vec::new(), Vec::new());
    for (scenario, file) in scenarios.into_iter().zip(&arguments.files) {
        let judged = run(command, scenario, arguments, interrupt)?;
        if !arguments.json {
            print::out(&judged.text())?;
        }
        document.push(judged.banner(&replay(file, command, arguments)));
        if !judged.expected {
            failed.push(replay(file, command, arguments));
        }
        runs.push(judged);
        if interrupt.signal().is_some() {
            break;
        }
    }
    if arguments.json {
        print_json(&json!({
            "format": FORMAT,
            "tool_version": env!("CARGO_PKG_VERSION"),
            "expected": failed.is_empty(),
            "runs": runs,
        }))?;
    }
    let outcome = match interrupt.signal() {
        Some(number) => Err(Failure::Signal {
            number,
            left: Some("the verdicts so far are on stdout".to_owned()),
        }),
        None if failed.is_empty() => Ok(()),
        None => {
            let replays = failed.join("\n  ");
            let note = replay_note(&replays).map(|note| format!("\nnote: {note}"));
            Err(Failure::Unexpected(format!(
                "{} of {} scenarios failed. To reproduce:\n  {replays}{}",
                failed.len(),
                runs.len(),
                note.unwrap_or_default()
            )))
        }
    };
    arguments.ci.conclude("serve", &document, outcome)
}

fn run(
    command: &str,
    mut scenario: Spec,
    arguments: &ServeArguments,
    interrupt: &Interrupt,
) -> Result<Judged, Failure> {
    // Count fault times from the first message, however long the command takes to start.
    for fault in scenario
        .config
        .faults
        .iter_mut()
        .filter(|fault| fault.from.is_some())
    {
        fault.after.get_or_insert(Trigger::Message);
    }
    let config = &scenario.config;
    let evidence = Rc::new(RefCell::new(Some(Evidence::new(config))));
    let (end, served) = host(
        arguments,
        &scenario,
        Rc::clone(&evidence),
        async |session| {
            session.endpoint.borrow_mut().observe_publishers();
            let group = config.publishers.first().cloned().unwrap_or_default();
            session.endpoint.borrow_mut().observe_atomic_batches(&group);
            let status =
                supervise(command, &scenario, arguments.timeout, session, interrupt).await?;
            let abandons = config
                .publishers
                .iter()
                .any(|group| group.commit == Commit::None);
            drain(
                session,
                if abandons {
                    Outcome::Abandoned
                } else {
                    Outcome::ClientError
                },
            )
            .await;
            let endpoint = session.endpoint.borrow();
            require_modelled(&endpoint)?;
            let has_succeeded = status.as_ref().is_ok_and(ExitStatus::success);
            Ok(CommandEnd {
                retries: endpoint.review_atomic_retries(has_succeeded),
                status,
                malformed: endpoint.malformed(),
                has_unrecovered_failure: endpoint.has_unrecovered_failure(),
            })
        },
    )?;
    let evidence = evidence.take().expect("the evidence is taken once");
    Ok(evidence.judge(config, arguments.expect, served, end))
}

/// Runs the command. Returns its exit status, or why it was killed.
async fn supervise(
    command: &str,
    scenario: &Spec,
    timeout: Span,
    session: &Session,
    interrupt: &Interrupt,
) -> Result<Result<ExitStatus, String>, Failure> {
    let broken = |error| Failure::Surroundings(format!("--exec: cannot run sh: {error}"));
    let mut process = ClientProcess::start(command, session.address, scenario).map_err(broken)?;
    let (started, time_limit) = (tokio::time::Instant::now(), scenario.config.time_limit);
    let mut first_message = Time::ZERO;
    loop {
        tokio::time::sleep(POLL).await;
        let (now, mut endpoint) = (session.clock.now(), session.endpoint.borrow_mut());
        require_modelled(&endpoint)?;
        endpoint.detect_waits(now);
        if endpoint.tally().publishers == 0 {
            first_message = now;
        }
        return Ok(match process.status().map_err(broken)? {
            // These are the shell's codes for a command that it cannot find or execute.
            Some(status)
                if matches!(status.code(), Some(126 | 127))
                    && endpoint.tally().connections == 0 =>
            {
                return Err(Failure::Usage(format!(
                    "--exec: the command was not found or is not executable ({status}); check its path and permissions"
                )));
            }
            Some(status) => Ok(status),
            None if interrupt.signal().is_some() => Err("the run was interrupted".to_owned()),
            None if now.since(first_message) >= time_limit.0 => Err(format!(
                "it exceeded the scenario's time_limit of {time_limit}"
            )),
            None if started.elapsed() >= Duration::from_nanos(timeout.0.as_nanos()) => {
                Err(format!("it exceeded --timeout {timeout}"))
            }
            None => continue,
        });
    }
}

/// Fails if the command has used a feature that the model lacks, because the run then says nothing about it.
fn require_modelled(endpoint: &ServerEndpoint) -> Result<(), Failure> {
    match endpoint.unmodelled() {
        Some(lacking) => Err(Failure::Usage(format!("--exec: {lacking}"))),
        None => Ok(()),
    }
}

/// Processes the command's last messages and ends its batches.
async fn drain(session: &Session, uncommitted: Outcome) {
    let deadline = tokio::time::Instant::now() + LINGER;
    while session.endpoint.borrow().front().connections() > 0
        && tokio::time::Instant::now() < deadline
    {
        tokio::time::sleep(POLL).await;
    }
    let (now, mut endpoint) = (session.clock.now(), session.endpoint.borrow_mut());
    endpoint.end_batches(now, uncommitted);
    while !endpoint.is_at_rest() && endpoint.due() < now + DRAIN {
        let due = endpoint.due();
        endpoint.pass(due);
    }
}

/// The command line that repeats one scenario.
fn replay(file: &Path, command: &str, arguments: &ServeArguments) -> String {
    let mut line = format!("tidegate serve{}", source::replay(Some(file)));
    line.extend(arguments.seed.map(|seed| format!(" --seed {seed}")));
    line.extend(
        arguments
            .set
            .iter()
            .map(|set| format!(" --set {}", shell_word(&redact_override(set)))),
    );
    if arguments.speed != 1_000 {
        line.push_str(&format!(" --speed {}", arguments.speed as f64 / 1e3));
    }
    if arguments.expect {
        line.push_str(" --expect");
    }
    let command = shell_word(RedactedCommand::new(command).line());
    format!("{line} --timeout {} --exec {command}", arguments.timeout)
}
