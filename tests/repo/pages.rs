//! `docs/reference/server-bugs.md` lists every modelled bug, and its references and those of
//! `tests/repo/observed.md` resolve.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tidegate_model::nats::version::ServerVersion;
use tidegate_scenario::Defect;

use crate::common::tree::{files, read};
use crate::page::{Known, check_shown, quoted, rows};

const BUGS: &str = "docs/reference/server-bugs.md";
const BUGS_HEADER: &str =
    "| Name | Trigger | What a publisher sees | Versions | Source | Shown in |";
const OBSERVED: &str = "tests/repo/observed.md";
const OBSERVED_HEADER: &str = "| Observed | Held by |";
const EXEMPT: [&str; 1] = ["*not modelled*"];

/// Synthetic defects.
const SYNTHETIC: [&str; 8] = [
    "ack-before-store",
    "pub-ack-counts-one-more",
    "store-twice",
    "ack-half-as-often",
    "publisher-ignores-gate",
    "publisher-waits-for-ever",
    "unseeded-draw",
    "hash-order",
];

/// The names of the defects that real servers have had.
fn words() -> BTreeSet<String> {
    let schema: Value = serde_json::from_str(&read("docs/scenario.schema.json")).unwrap();
    let all = schema["$defs"]["Defect"]["oneOf"].as_array().unwrap();
    let words = all.iter().map(|one| one["const"].as_str().unwrap());
    let real = words.filter(|word| !SYNTHETIC.contains(word));
    real.map(str::to_owned).collect()
}

/// Which bug each scenario says that it shows.
fn scenarios() -> BTreeMap<String, String> {
    let names = files("sims", "toml").into_iter();
    let shown = names.filter_map(|name| {
        let text = read(&name);
        let word = text.lines().find_map(|line| line.strip_prefix("# bug: "));
        word.map(|word| (name, word.to_owned()))
    });
    shown.collect()
}

/// Whether the "Versions" cell agrees with the code.
fn versions_match(versions: &str, word: &str) -> bool {
    let defect: Defect = serde_json::from_value(word.into()).unwrap();
    let has = |is_in: &dyn Fn(ServerVersion) -> bool| {
        let mut all = ServerVersion::ALL.into_iter();
        all.all(|version| defect.is_in(version) == is_in(version))
    };
    if versions == "all" {
        return has(&|_| true);
    }
    if versions.ends_with(", by a race") {
        return has(&|_| false);
    }
    let end = versions.strip_prefix("before ");
    let end = end.and_then(ServerVersion::from_text);
    end.is_some_and(|end| has(&|version| version < end))
}

/// Checks the bug tables.
fn check_bugs(page: &str, known: &Known, shown: &BTreeMap<String, String>) -> Vec<String> {
    let mut findings = Vec::new();
    let mut missing = words();
    for (line, cells) in rows(page, BUGS_HEADER) {
        let mut find = |what: String| findings.push(format!("{BUGS}:{line}: {what}"));
        let [word, trigger, sees, versions, source, tests] = cells[..] else {
            find(format!("{} cells, expected 6", cells.len()));
            continue;
        };
        let word = word.trim_matches('`');
        if !missing.remove(word) {
            find(format!("{word} is not a defect, or appears twice"));
            continue;
        }
        if [trigger, sees, source].contains(&"") {
            find(format!("{word} has an empty cell"));
        }
        if !versions_match(versions, word) {
            find(format!("{word} is not in {versions}"));
        }
        let wrong = check_shown(tests, &[], known).into_iter();
        wrong.for_each(|what| find(format!("{word}: {what}")));
        for (name, _) in shown.iter().filter(|(_, of)| *of == word) {
            if !quoted(tests).any(|listed| listed == name) {
                find(format!("{word} is shown by {name}, too"));
            }
        }
    }
    findings.extend(
        missing
            .into_iter()
            .map(|word| format!("{BUGS}: {word} is missing")),
    );
    findings
}

/// Checks the observation tables.
fn check_observed(page: &str, known: &Known) -> Vec<String> {
    let mut findings = Vec::new();
    let mut seen = BTreeSet::new();
    for (line, cells) in rows(page, OBSERVED_HEADER) {
        let mut find = |what: String| findings.push(format!("{OBSERVED}:{line}: {what}"));
        let [observed, held] = cells[..] else {
            find(format!("{} cells, expected 2", cells.len()));
            continue;
        };
        if observed.is_empty() || !seen.insert(observed) {
            find("says nothing new".to_owned());
        }
        check_shown(held, &EXEMPT, known).into_iter().for_each(find);
    }
    findings
}

#[test]
fn every_bug_is_demonstrated() {
    let known = Known::scan_repository();
    let findings = check_bugs(&read(BUGS), known, &scenarios());
    assert!(findings.is_empty(), "\n{}", findings.join("\n"));
}

#[test]
fn every_observation_is_tested() {
    let findings = check_observed(&read(OBSERVED), Known::scan_repository());
    assert!(findings.is_empty(), "\n{}", findings.join("\n"));
}
