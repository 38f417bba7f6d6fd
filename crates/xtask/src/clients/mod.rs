//! The tables in `docs/reference/clients.md`.

mod questions;
mod situations;

use std::collections::BTreeSet;

use serde_json::json;
use tidegate::types::scenario::ProfileName;
use tidegate::{RunOptions, RunResult, Scenario, Target};

use crate::{Generated, read, top};
use situations::{SITUATIONS, scenario};

const KNOWN_BUGS: &str = "sims/nats/known-bugs";

/// A decision, the situation that shows it, and its choices as knobs of the ADR-50 profile.
const DECISIONS: &[(&str, &str, &[&str])] = &[
    (
        "Does a blocked client ping by itself?",
        "Flow ack lost at a full window",
        &["ping_while_blocked=true", "ping_while_blocked=false"],
    ),
    (
        "Does it ping for the first reply?",
        "First ack lost",
        &["ping_while_opening=true", "ping_while_opening=false"],
    ),
    (
        "Does a ping's sequence include the end-of-batch marker?",
        "Slow R3 commit of 3 messages",
        &["ping_counts_eob=false", "ping_counts_eob=true"],
    ),
    (
        "The same, if the marker is lost",
        "End-of-batch lost",
        &["ping_counts_eob=false", "ping_counts_eob=true"],
    ),
    (
        "Is a refused sequence given back? (14.1 to 14.3)",
        "Publish refused locally",
        &[
            "on_refused_publish='reuse-sequence'",
            "on_refused_publish='skip-sequence'",
            "on_refused_publish='close'",
        ],
    ),
    (
        "Does a failed batch wait for its PubAck?",
        "Message lost",
        &["on_gap='await-pub-ack'", "on_gap='close'"],
    ),
    (
        "How is status 503 reported?",
        "No responders",
        &[
            "on_status='fail'",
            "on_status='parse-error'",
            "on_status='ignore'",
        ],
    ),
    (
        "What restarts the ack timeout?",
        "Window rejected, gap ok",
        &["deadline='total'", "deadline='per-reply'"],
    ),
];

pub(crate) fn document() -> Generated {
    let text = format!(
        include_str!("page.txt"),
        situations = situations(),
        answers = questions::answers(),
        measurements = questions::measurements(),
        decisions = decisions(),
        bugs = known_bugs(),
        knobs = knobs(),
    );
    ("docs/reference/clients.md".to_owned(), text)
}

fn run(overrides: &[&str], client: &str) -> RunResult {
    tidegate::run(
        &scenario(overrides, client),
        Target::Simulator,
        RunOptions::default(),
    )
    .unwrap()
}

/// The causes of a run's findings or, without any, the results of its calls.
fn outcome(result: &RunResult) -> String {
    causes(result).unwrap_or_else(|| ending(result))
}

fn causes(result: &RunResult) -> Option<String> {
    let stalls = result
        .stalls
        .iter()
        .filter(|stall| !stall.outage)
        .map(|stall| &stall.cause);
    let causes = result
        .violations
        .iter()
        .map(|violation| &violation.cause)
        .chain(stalls);
    let causes: BTreeSet<_> = causes.map(|cause| format!("**{cause}**")).collect();
    (!causes.is_empty()).then(|| causes.into_iter().collect::<Vec<_>>().join(", "))
}

/// How the first batch ended for the application.
fn ending(result: &RunResult) -> String {
    let ending = &result.totals.batches.endings[0];
    match ending.code {
        0 => ending.outcome.as_str().to_owned(),
        code => format!("{} ({code})", ending.outcome.as_str()),
    }
}

/// A row with one cell per profile.
fn row(label: &str, cell: impl Fn(ProfileName) -> String) -> String {
    let cells: Vec<_> = ProfileName::ALL.iter().copied().map(cell).collect();
    format!("| {label} | {} |\n", cells.join(" | "))
}

fn header(label: &str) -> String {
    row(label, |profile| profile.word().to_owned()) + &row("---", |_| "---".to_owned())
}

fn situations() -> String {
    let mut table = header("Situation");
    for (name, overrides) in SITUATIONS {
        table += &row(name, |profile| {
            outcome(&run(overrides, &format!("profile={}", profile.word())))
        });
    }
    table
}

fn decisions() -> String {
    let mut table = String::new();
    for (question, situation, answers) in DECISIONS {
        let (_, overrides) = SITUATIONS
            .iter()
            .find(|(name, _)| name == situation)
            .unwrap();
        let mut label = format!("{question} | {situation}");
        for answer in *answers {
            let result = run(overrides, &format!("knobs.{answer}"));
            let wait = match result.long_waits.first() {
                Some(_) if result.partial => "unbounded".to_owned(),
                Some(wait) => format!("{:.1} s", wait.duration_ns as f64 / 1e9),
                None => "none".to_owned(),
            };
            let (outcome, stored) = (outcome(&result), result.totals.stored.unwrap());
            table += &format!("| {label} | `{answer}` | {outcome} | {stored} | {wait} |\n");
            "|".clone_into(&mut label);
        }
    }
    table
}

fn known_bugs() -> String {
    let entries = std::fs::read_dir(top().join(KNOWN_BUGS)).unwrap();
    let files: BTreeSet<_> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    let mut table = String::new();
    for name in files
        .iter()
        .filter_map(|file| file.strip_suffix(".fixed.toml"))
        .filter(|name| !name.starts_with("server-"))
    {
        let path = format!("{KNOWN_BUGS}/{name}.toml");
        let about = Scenario::parse(&path, &read(&path)).unwrap().settings.about;
        table += &format!("| [{name}](../../{path}) | {about} |\n");
    }
    table
}

fn knobs() -> String {
    let mut table = header("Knob");
    for knob in json!(ProfileName::Adr.knobs()).as_object().unwrap().keys() {
        table += &row(&format!("`{knob}`"), |profile| {
            json!(profile.knobs())[knob].to_string().replace('"', "")
        });
    }
    table
}
