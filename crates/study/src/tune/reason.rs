//! Explains a recommendation in one sentence, from what happened at the neighbouring flows.

use super::ranking::{Candidate, HEADROOM, NEGLIGIBLE, THROUGHPUT_SLACK};
use super::search::Search;
use super::setting::FlowBudget;
use crate::document::nanoseconds;
use crate::sample::Status;

pub(super) fn explain(search: &Search, best: &Candidate) -> String {
    if best.setting.per_group {
        return "no setting shared by all groups does better".to_owned();
    }
    let budget = FlowBudget::of(&search.scenario.settings);
    let is_capped = |one: &Candidate| {
        one.setting.flow >= budget.share
            && one.summary.granted_flow.map(f64::round) == Some(budget.share.into())
    };
    let row = || {
        let all = search
            .candidates
            .values()
            .filter(|one| one.setting.has_timers_of(search.template));
        all.filter(|one| one.setting.outstanding_acks == best.setting.outstanding_acks)
    };
    let flow = if is_capped(best) {
        budget.share
    } else {
        best.setting.flow
    };
    let lower = row().rfind(|one| one.setting.flow < flow);
    let higher = row().find(|one| one.setting.flow > flow);
    let compare = |other: &Candidate| {
        format!(
            "flow {} {}",
            other.setting.flow,
            drawback(search, best, other)
        )
    };
    let FlowBudget {
        total,
        publishers,
        share,
    } = budget;
    let grant = match u32::from(total) >= publishers {
        true => format!("the server grants {total}/{publishers} = {share}"),
        false => format!("the server grants a flow of 1 to more than {total} publishers"),
    };
    let mut clauses: Vec<String> = lower.map(compare).into_iter().collect();
    if is_capped(best) {
        clauses.push(format!("{grant}, so a higher flow changes nothing"));
    } else {
        clauses.extend(higher.map(compare));
        if search
            .candidates
            .get(&search.baselines[0])
            .is_some_and(is_capped)
        {
            clauses.push(format!("{grant}, so any flow above that changes nothing"));
        }
    }
    if !best.setting.has_timers_of(search.baselines[0]) {
        let wait = best
            .summary
            .longest_wait_ns
            .map(|wait| nanoseconds(wait.mean));
        clauses.extend(wait.map(|wait| {
            format!(
                "the faults block publishers for about {wait}, which the ack timeout must outlast"
            )
        }));
    }
    clauses.join("; ")
}

fn drawback(search: &Search, best: &Candidate, other: &Candidate) -> String {
    // Compare runs with the same seed: `other` may have only the first.
    let first_p99 = |one: &Candidate| {
        one.samples
            .first()
            .and_then(|sample| sample.p99_ns)
            .unwrap_or(0.0)
    };
    let is_tied = || search.ranking().tied_with(best).contains(&other.setting);
    let is_slower = !is_tied() && first_p99(other) > first_p99(best) * (1.0 + NEGLIGIBLE / 2.0);
    match other.summary.status {
        Status::Stall => "stalls this client".to_owned(),
        Status::Failed | Status::Violation => "makes publishers fail".to_owned(),
        Status::Overloaded => "cannot carry the load".to_owned(),
        Status::MissesSlo => "misses the SLO".to_owned(),
        Status::Ok if other.has_headroom == Some(false) => {
            format!("cannot carry {:.0} % more load", HEADROOM * 100.0)
        }
        Status::Ok if !search.confirmed().accepts(other) => format!(
            "gives up more than {:.0} % of the best throughput",
            THROUGHPUT_SLACK * 100.0
        ),
        Status::Ok if !is_slower => "is no better".to_owned(),
        Status::Ok if other.setting.flow < best.setting.flow => {
            "makes messages wait for room in the window".to_owned()
        }
        Status::Ok if search.is_open_loop() => {
            "makes messages wait longer for their flow ack".to_owned()
        }
        Status::Ok => "adds queueing delay".to_owned(),
    }
}
