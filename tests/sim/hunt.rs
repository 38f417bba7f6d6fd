//! `hunt` finds the known bugs without their triggers, and nothing where there is no bug.
//! `make soak` runs these tests.

use std::collections::BTreeMap;

use serde_json::json;
use tidegate::{HuntOptions, Scenario};

use crate::common;

/// Seeds are searched in rounds until the bug appears. All rounds together take under a minute.
const ROUNDS: [(u64, u64); 3] = [(1, 2_000), (2_001, 12_000), (12_001, 60_000)];

/// A scenario with only the client, server and gap mode of `bug`. Bugs that no release has are
/// selected by `defects`, and older clients by `knobs`.
fn without_trigger(bug: &Scenario) -> String {
    let (group, server) = (
        &bug.settings.publishers[0],
        bug.settings.server.clone().unwrap_or_default(),
    );
    let document = bug.document().unwrap();
    let knobs = document["publishers"][0]["knobs"]
        .as_object()
        .into_iter()
        .flatten();
    let knobs: Vec<_> = knobs
        .map(|(key, value)| format!("knobs.{key} = {value}"))
        .collect();
    format!(
        "[server]\nversion = {}\ndefects = {}\n[[publishers]]\nprofile = {}\ngap = {}\n{}",
        json!(server.version),
        json!(server.defects),
        json!(group.profile),
        json!(group.gap),
        knobs.join("\n")
    )
}

#[test]
#[ignore = "long; part of `make soak`"]
fn known_bugs_are_found_from_profile_version_and_gap_mode() {
    let (mut reports, mut missed) = (BTreeMap::new(), Vec::new());
    let mut files = common::files("sims/nats/known-bugs");
    files.retain(|file| !file.ends_with(".fixed.toml"));
    for file in &files {
        let bug = Scenario::read(file).unwrap();
        let fix = Scenario::read(&file.replace(".toml", ".fixed.toml")).unwrap();
        let defects = |scenario: &Scenario| {
            scenario
                .settings
                .server
                .clone()
                .unwrap_or_default()
                .named_defects()
        };
        let mut repaired = defects(&bug);
        repaired.retain(|defect| !defects(&fix).contains(defect));
        let result = common::simulate(&bug, bug.settings.seed, bug.settings.lane());
        let mut causes = bug.settings.expect.causes.clone();
        if causes.is_empty() {
            causes.extend(
                result
                    .violations
                    .into_iter()
                    .map(|violation| violation.cause),
            );
            causes.extend(result.stalls.into_iter().map(|stall| stall.cause));
        }
        let text = without_trigger(&bug);
        let found = ROUNDS
            .iter()
            .flat_map(|&round| [(round, false), (round, true)])
            .find_map(|((first, last), synthetic)| {
                let report = reports
                    .entry((text.clone(), first, synthetic))
                    .or_insert_with(|| {
                        let options = HuntOptions::default()
                            .seeds(first..=last)
                            .synthetic(synthetic);
                        tidegate::hunt(&Scenario::parse(file, &text).unwrap(), options).unwrap()
                    });
                let finding = report.findings.iter().find(|finding| {
                    causes.iter().any(|cause| finding.id.starts_with(cause))
                        && (repaired.is_empty()
                            || repaired
                                .iter()
                                .any(|(_, name)| finding.notes.concat().contains(name)))
                        && finding.faults <= 3
                        && finding.messages <= 50
                })?;

                Some(format!(
                    "within {last} seeds, synthetic {synthetic}, {} faults, {} messages",
                    finding.faults, finding.messages
                ))
            });
        println!("{file}: {}", found.as_deref().unwrap_or("not found"));
        missed.extend(found.is_none().then_some(file));
    }
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
#[ignore = "long; part of `make soak`"]
fn the_reference_client_is_clean_on_a_repaired_server() {
    let scenario = Scenario::parse("clean", "server.all_repaired = true\n[[publishers]]").unwrap();
    for synthetic in [false, true] {
        let options = HuntOptions::default()
            .seeds(1..=200_000)
            .synthetic(synthetic);
        let report = tidegate::hunt(&scenario, options).unwrap();
        assert!(report.findings.is_empty(), "{report}");
    }
}
