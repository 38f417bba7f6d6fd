//! Searches for scenarios that reproduce a finding of `tidegate diagnose`.
//!
//! `tidegate_diagnose` proposes the candidates, and `tidegate_hunt` runs and shrinks them. The cause of a run comes from
//! the simulator's judges, so a reproduction is an independent check of the cause that the capture suggested.

mod space;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tidegate_diagnose::Finding;
use tidegate_hunt::Limits;

use self::space::Reproductions;
use crate::confirmation::{Confirmation, Trial};
use crate::run::RealServer;

/// The scenarios that are kept for one cause.
const MAX_SCENARIOS: usize = 3;

/// A scenario that was replayed with the cause of an explanation and the last frames of the capture.
pub(crate) struct Reproduced {
    /// The index of the explanation.
    pub(crate) explanation: usize,
    pub(crate) trigger: String,
    pub(crate) scenario: String,
}

/// Searches for a scenario near `trial` with which a real server shows an explanation of `finding`.
pub(crate) fn confirm(
    finding: &Finding,
    explanation: usize,
    trial: &Trial,
    server: &RealServer,
    stop: &AtomicBool,
) -> Confirmation<String> {
    let space = finding
        .sketch
        .as_ref()
        .map(|sketch| Reproductions::new(finding, sketch));
    trial.search(server, |document| {
        let space = space.as_ref().filter(|_| !stop.load(Ordering::Relaxed))?;
        space.on_real_server(document, &finding.explanations[explanation], server)
    })
}

/// The smallest scenarios for each explanation of `finding`, with different triggers.
pub(crate) fn reproduce(
    finding: &Finding,
    budget: Duration,
    stop: &Arc<AtomicBool>,
) -> Vec<Reproduced> {
    let Some(sketch) = &finding.sketch else {
        return Vec::new();
    };
    let space = Reproductions::new(finding, sketch);
    let Some(last) = space.candidates().checked_sub(1) else {
        return Vec::new();
    };
    let limits = Limits::default()
        .seeds(0..=last)
        .budget(budget)
        .stop(Arc::clone(stop));
    let mut found = tidegate_hunt::hunt(&space, &limits).findings;
    found.retain(|one| !one.scenario.is_empty());
    let mut reproduced = Vec::new();
    for (index, explanation) in finding.explanations.iter().enumerate() {
        let mut own: Vec<_> = found
            .iter()
            .filter_map(|one| {
                let (cause, trigger) = one.id.split_once('/')?;
                (cause == explanation.cause).then_some((one, trigger))
            })
            .collect();
        // Dropping a single frame stands in for a realistic fault, so it comes last.
        own.sort_by_key(|(one, trigger)| (one.faults, *trigger == "drop", one.messages));
        let fewest = own.first().map(|(one, _)| one.faults);
        let smallest = own
            .into_iter()
            .take_while(|(one, _)| Some(one.faults) == fewest);
        reproduced.extend(
            smallest
                .take(MAX_SCENARIOS)
                .map(|(one, trigger)| Reproduced {
                    explanation: index,
                    trigger: trigger.to_owned(),
                    scenario: one.scenario.clone(),
                }),
        );
    }
    reproduced
}
