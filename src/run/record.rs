//! Turns observations into the record from which a result is built.

use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::watch::Observations;
use tidegate_live::ReadBack;
use tidegate_observe::judge::{Judges, Violation};
use tidegate_report::{Cost, RunRecord, RunReport, Warning, World, replay_command};
use tidegate_scenario::facade::Convert as _;
use tidegate_scenario::{Spec, redact_override};

/// The part of a record that simulated and live runs have in common.
pub(super) fn record(
    world: World,
    scenario: &Spec,
    seed: Seed,
    observed: Observations,
    mut notes: Vec<String>,
) -> RunRecord {
    let findings = observed.findings;
    if findings.violations_left_out > 0 {
        notes.push(format!(
            "{} more violations are not listed",
            findings.violations_left_out
        ));
    }
    RunRecord {
        world,
        lane: None,
        file: scenario.file.clone(),
        seed: seed.0,
        trace_hash: observed.trace_hash,
        partial: false,
        unfinished: false,
        summary: observed.summary,
        violations: findings.violations.into_iter().map(Into::into).collect(),
        stalls: findings.stalls.into_iter().map(Into::into).collect(),
        cost: Cost::default(),
        generator: None,
        servers: Vec::new(),
        objections: Vec::new(),
        settings: scenario.config.convert(),
        notes,
        replay: replay_command(
            world,
            &scenario.file,
            seed.0,
            &scenario
                .overrides()
                .map(|change| redact_override(change.text()))
                .collect::<Vec<_>>(),
        ),
    }
}

/// Says where a simulation's timing comes from. The reference is not the user's hardware anyway, so leaving its
/// range is only a note.
pub(super) fn name_calibration(scenario: &Spec, mut result: RunReport) -> RunReport {
    if let Some(calibration) = scenario.calibration() {
        result.notes.push(calibration.describe());
        match scenario.config.extrapolation(calibration) {
            Some(outside) if calibration.is_reference() => result.notes.push(outside),
            outside => result
                .warnings
                .extend(outside.map(|outside| Warning::new(Warning::EXTRAPOLATED, outside))),
        }
    }
    result
}

/// Adds the server-side outcomes of a live run, which are only known after read-back.
pub(super) fn add_read_back(found: &ReadBack, end: Time, seen: &mut Observations) {
    let totals = &mut seen.summary.totals;
    let known = |messages: u64| found.loss_is_known.then_some(messages);
    totals.stored = known(found.stored);
    totals.lost = known(found.lost);
    totals.unacknowledged_stored = known(found.unacknowledged_stored);
    totals.acknowledged_lost = Some(found.acknowledged_lost);
    totals.out_of_order = Some(found.out_of_order);
    totals.stored_again = found.duplicates;
    seen.summary.lost_ranges = found.lost_ranges.clone();
    let violations = found.findings.iter().map(|finding| Violation {
        judge: Judges::OF_READ_BACK,
        clause: Judges::READ_BACK_CLAUSE,
        cause: Judges::OF_READ_BACK,
        at: end,
        publisher: finding.publisher,
        batch: finding.batch,
        message: match finding.sequence {
            Some(sequence) => format!("message {sequence}: {}", finding.what),
            None => finding.what.clone(),
        },
    });
    seen.findings.violations.extend(violations);
    seen.findings.violations_left_out += found.more_findings;
}
