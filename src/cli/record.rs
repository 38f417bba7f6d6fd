//! From what the watchers saw to the record that a result is made of.

use crate::judge::{Judges, Violation};
use crate::live::ReadBack;
use crate::machine::Time;
use crate::measure::{GeneratorStats, ServerSeries};
use crate::report::{Cost, RunLane, RunRecord, World};
use crate::scenario::Scenario;
use crate::seed::Seed;
use crate::watch::Observations;

/// How a run was made.
pub(super) struct Run<'a> {
    pub(super) world: World,
    pub(super) lane: Option<RunLane>,
    pub(super) scenario: &'a Scenario,
    pub(super) seed: Seed,
    pub(super) partial: bool,
    pub(super) unfinished: bool,
    pub(super) cost: Cost,
    pub(super) generator: Option<GeneratorStats>,
    pub(super) servers: Vec<ServerSeries>,
    pub(super) objections: Vec<String>,
    pub(super) replay: String,
    pub(super) notes: Vec<String>,
}

/// The record of a run.
pub(super) fn record(run: Run<'_>, seen: Observations) -> RunRecord {
    let Observations {
        trace_hash,
        findings,
        summary,
        ..
    } = seen;
    let mut notes = run.notes;
    if findings.violations_left_out > 0 {
        notes.push(format!(
            "{} more violations are left out",
            findings.violations_left_out
        ));
    }
    RunRecord {
        world: run.world,
        lane: run.lane,
        file: run.scenario.file.clone(),
        seed: run.seed.0,
        trace_hash,
        partial: run.partial,
        unfinished: run.unfinished,
        summary,
        violations: findings.violations.into_iter().map(Into::into).collect(),
        stalls: findings.stalls.into_iter().map(Into::into).collect(),
        cost: run.cost,
        generator: run.generator,
        servers: run.servers,
        objections: run.objections,
        settings: run.scenario.settings.clone(),
        notes,
        replay: run.replay,
    }
}

/// The server's side of a live run, which no event tells while it happens.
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
