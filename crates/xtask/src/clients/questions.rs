//! The tables of ADR-50's open questions, from their scenarios.
//!
//! A scenario's `about` is the answer. Its comments give the `# question:` and each `# variant:` to compare it with.

use std::collections::BTreeSet;

use tidegate::{RunOptions, RunResult, Scenario, Target};

use super::{causes, ending};
use crate::{read, top};

const FOLDER: &str = "sims/adr-50-questions";

pub(super) fn answers() -> String {
    let mut table = String::new();
    for path in paths() {
        let text = read(&path);
        let question = comments(&text, "# question: ").next().unwrap();
        let answer = Scenario::parse(&path, &text).unwrap().settings.about;
        table += &format!("| [{question}](../../{path}) | {answer} |\n");
    }
    table
}

pub(super) fn measurements() -> String {
    let mut table = String::new();
    for path in paths() {
        let text = read(&path);
        let name = path[FOLDER.len() + 1..].trim_end_matches(".toml");
        table += &format!("| {name} | none | {} |\n", measure(&path, &text, ""));
        for variant in comments(&text, "# variant: ") {
            let changes = variant.replace(' ', "` `");
            table += &format!("| | `{changes}` | {} |\n", measure(&path, &text, variant));
        }
    }
    table
}

fn paths() -> BTreeSet<String> {
    let entries = std::fs::read_dir(top().join(FOLDER)).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.map(|name| format!("{FOLDER}/{name}")).collect()
}

fn comments<'t>(text: &'t str, mark: &'t str) -> impl Iterator<Item = &'t str> {
    text.lines().filter_map(move |line| line.strip_prefix(mark))
}

/// The cells of one run.
fn measure(path: &str, text: &str, variant: &str) -> String {
    let mut scenario = Scenario::parse(path, text).unwrap();
    let overrides: Vec<_> = variant.split_whitespace().collect();
    scenario.apply_set(&overrides).unwrap();
    let result = tidegate::run(&scenario, Target::Simulator, RunOptions::default()).unwrap();
    let outcome = match causes(&result) {
        Some(causes) => format!("{}, {causes}", ending(&result)),
        None => ending(&result),
    };
    let (sent, stored) = (result.totals.published, result.totals.stored.unwrap());
    format!("{outcome} | {sent} | {stored} | {}", duration(&result))
}

fn duration(result: &RunResult) -> String {
    match result.duration_ns as f64 / 1e6 {
        milliseconds @ 1_000.0.. => format!("{:.1} s", milliseconds / 1e3),
        milliseconds => format!("{milliseconds:.1} ms"),
    }
}
