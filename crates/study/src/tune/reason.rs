//! Explains a recommendation from what happened at the neighbouring flows, and the limits of the window.

use tidegate_report::text::count;
use tidegate_scenario::Config;

use super::limits::GUARD;
use super::margin::{Margin, Stress};
use super::ranking::{Candidate, HEADROOM, NEGLIGIBLE, THROUGHPUT_SLACK};
use super::search::Search;
use super::setting::{FlowBudget, MAX_OUTSTANDING_ACKS, Setting};
use crate::document::{nanoseconds, rate};
use crate::sample::Status;
use crate::workload;

pub(super) fn explain(search: &Search, best: &Candidate) -> String {
    if best.setting.per_group {
        return "no setting shared by all groups does better".to_owned();
    }
    if !search.is_fast() {
        return explain_in_flight(search, best);
    }
    let budget = FlowBudget::of(&search.scenario.config);
    let cap_of = |one: &Candidate| {
        budget.filter(|budget| {
            one.setting.window.size() >= budget.share
                && one.summary.granted_flow.map(f64::round) == Some(budget.share.into())
        })
    };
    let row = || {
        let all = search
            .candidates
            .values()
            .filter(|one| one.setting.has_timers_of(search.template));
        all.filter(|one| one.setting.window.is_like(best.setting.window))
    };
    let flow = cap_of(best).map_or_else(|| best.setting.window.size(), |budget| budget.share);
    // The nearest flows may be indistinguishable from the best, which explains nothing.
    let tied = search.ranking().tied_with(best);
    let distinct = || row().filter(|one| !tied.contains(&one.setting));
    let compare = |other: &Candidate| {
        Some(format!(
            "flow {} {}",
            other.setting.window.size(),
            drawback(search, best, other)?
        ))
    };
    let lower = distinct()
        .rev()
        .filter(|one| one.setting.window.size() < flow)
        .find_map(compare);
    let higher = distinct()
        .filter(|one| one.setting.window.size() > flow)
        .find_map(compare);
    let outage = best.p99_without_faults_ns.map(|without| {
        format!(
            "an outage sets the p99 ({}), so the flow is chosen by the p99 without faults ({}) and by loss",
            nanoseconds(best.summary.p99()),
            nanoseconds(without)
        )
    });
    let mut clauses: Vec<String> = outage.into_iter().chain(lower).collect();
    if let Some(budget) = cap_of(best) {
        clauses.push(format!(
            "{}, so a higher flow changes nothing",
            grant(budget)
        ));
    } else {
        clauses.push(higher.unwrap_or_else(|| "higher flows are no better".to_owned()));
        let current = search.candidates.get(&search.baselines[0]);
        if let Some(grant) = current.and_then(cap_of).map(grant) {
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

fn explain_in_flight(search: &Search, best: &Candidate) -> String {
    let descending = search.candidates.values().rev();
    let tied = search.ranking().tied_with(best);
    let mut smaller = descending
        .filter(|one| one.setting.window.size() < best.setting.window.size())
        .filter(|one| !tied.contains(&one.setting));
    let smaller = smaller.find_map(|other| {
        let drawback = drawback(search, best, other)?;
        Some(format!(
            "a window of {} {drawback}; ",
            other.setting.window.size()
        ))
    });
    let larger = if search.is_open_loop() {
        "a larger window is no faster"
    } else {
        "a larger window mostly adds queueing delay"
    };
    format!(
        "{}{larger}, and leaves more messages in doubt after a failure",
        smaller.unwrap_or_default()
    )
}

fn grant(budget: FlowBudget) -> String {
    let FlowBudget {
        total,
        publishers,
        share,
    } = budget;
    if u32::from(total) >= publishers {
        format!("the server grants {total}/{publishers} = {share}")
    } else {
        format!("the server grants a flow of 1 to more than {total} publishers")
    }
}

fn drawback(search: &Search, best: &Candidate, other: &Candidate) -> Option<String> {
    // Compare runs with the same seed: `other` may have only the first.
    let first_p99 = |one: &Candidate| one.first_p99().unwrap_or(0.0);
    let is_slower = first_p99(other) > first_p99(best) * (1.0 + NEGLIGIBLE / 2.0);
    Some(match other.summary.status {
        Status::Stall | Status::Violation if other.summary.cause.is_some() => {
            format!("runs into {}", other.summary.cause.as_deref()?)
        }
        Status::Stall => "stalls this client".to_owned(),
        Status::Failed | Status::Violation => "makes publishers fail".to_owned(),
        Status::Overloaded => "cannot carry the load".to_owned(),
        Status::MissesSlo => "misses the SLO".to_owned(),
        Status::Ok if other.fails_under.is_some() => {
            shortfall(search, other, search.required, other.fails_under?)
        }
        Status::Ok if search.needs_headroom && other.has_headroom == Some(false) => {
            let headroom = Margin::NONE.with_factor(Stress::Load, 1.0 + HEADROOM);
            shortfall(search, other, headroom, Stress::Load)
        }
        Status::Ok if !search.is_open_loop() && !search.confirmed().accepts(other) => {
            // The fastest of many settings was also lucky, and most of the others have run only once.
            let (fastest, _) = search
                .confirmed()
                .fastest()?
                .summary
                .throughput_per_second?
                .bounds();
            let (_, own) = other.summary.throughput_per_second?.bounds();
            if own >= fastest * (1.0 - THROUGHPUT_SLACK) {
                return None;
            }
            format!(
                "gives up more than {:.0} % of the best throughput",
                THROUGHPUT_SLACK * 100.0
            )
        }
        Status::Ok if !is_slower => return None,
        Status::Ok if other.setting.window.size() < best.setting.window.size() => {
            "makes messages wait for room in the window".to_owned()
        }
        Status::Ok if search.is_open_loop() => {
            "makes messages wait longer for their flow ack".to_owned()
        }
        Status::Ok => "adds queueing delay".to_owned(),
    })
}

/// Why a setting lacks a part of `margin`.
fn shortfall(search: &Search, other: &Candidate, margin: Margin, stress: Stress) -> String {
    let stressed = margin.describe(stress);
    // The ceiling comes from one short run, and rules a setting out with a guard band.
    if GUARD * search.ceiling(other, stress) < margin.factor(stress) {
        format!("cannot carry {stressed}")
    } else {
        format!("is not sure to carry {stressed}")
    }
}

/// Explains a load that no window can carry at the measured round-trip time.
pub(super) fn window_ceiling(search: &Search) -> Option<String> {
    let config = &search.scenario.config;
    let round_trip = Some(search.fastest_ack_ns()).filter(|fastest| *fastest > 0.0)?;
    let budget = FlowBudget::of(&search.scenario.config)?;
    let window = budget.widest_window();
    let ceiling = window as f64 * 1e9 / round_trip;
    let all_fast = config
        .publishers
        .iter()
        .all(|group| group.client.is_fast_ingest());
    (all_fast && ceiling * f64::from(config.stream.count) < workload::total_rate(config)?).then(|| {
        format!(
            "The server lets these publishers have {} messages in flight per stream: at most {} at a round trip of {}. Use more streams, or shorten the round trip.",
            count(window), rate(ceiling), nanoseconds(round_trip)
        )
    })
}

/// How fast-ingest publishers can get a larger window, given what the server grants.
pub(crate) fn window_advice(config: &Config) -> Option<String> {
    let mut groups = config.publishers.iter();
    if !groups.all(|group| group.client.is_fast_ingest()) {
        return None;
    }
    let current = Setting::current(config).filter(|current| !current.per_group)?;
    let share = FlowBudget::of(config)?.share;
    let first = &config.publishers[0];
    let window = u32::from(first.flow.min(share)) * u32::from(first.outstanding_acks);
    if first.batches != 1 && first.messages <= window {
        return Some(format!(
            "A batch of {} messages ends before it can fill a larger window; use longer batches or more publishers.",
            first.messages
        ));
    }
    Some(
        match (
            current.window.size() < share,
            current.window.outstanding_acks()? < MAX_OUTSTANDING_ACKS,
        ) {
            (true, _) => format!(
                "The server would grant a flow of up to {share}; `tidegate tune` finds the best."
            ),
            (false, true) => format!(
                "The server caps the flow at {share}; use {MAX_OUTSTANDING_ACKS} outstanding acks, or more streams."
            ),
            (false, false) => format!(
                "The server caps the flow at {share}, and outstanding acks are at their maximum; use more streams."
            ),
        },
    )
}
