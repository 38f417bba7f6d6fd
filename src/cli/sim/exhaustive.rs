//! `tidegate sim --exhaustive` for NATS, and the limit on the states of any protocol's search.

use tidegate_core::units::Count;
use tidegate_model::event::Observer as _;
use tidegate_report::diagram::Explainer;
use tidegate_sim::exhaustive;
use tidegate_study::ProtocolRun;

use super::SimArguments;
use crate::cli::Failure;

pub(super) fn parse_states(text: &str) -> Result<u64, String> {
    let states = text.parse::<Count>()?.get();
    (1.0..=1e9)
        .contains(&states)
        .then_some(states as u64)
        .ok_or_else(|| "expected 1 to 1000M".to_owned())
}

pub(super) fn search_nats(arguments: &SimArguments) -> Result<(), Failure> {
    let files = arguments.workload.inputs(&arguments.files)?;
    let scenarios = files
        .iter()
        .map(|file| arguments.workload.load(*file, None))
        .collect::<Result<Vec<_>, _>>()?;
    arguments.execute(files.len(), &|index, limits| {
        let scenario = &scenarios[index];
        let exhaustive::Searched {
            mut outcome,
            events,
            findings,
            ..
        } = exhaustive::search(&scenario.config, arguments.max_faults.unwrap_or(1), limits)
            .map_err(|error| arguments.workload.attribute(scenario.locate(error)))?;
        let violations: Vec<_> = findings.violations.into_iter().map(Into::into).collect();
        let stalls: Vec<_> = findings.stalls.into_iter().map(Into::into).collect();
        outcome.diagram =
            Explainer::of(&scenario.config, &violations, &stalls).map(|mut explainer| {
                events
                    .iter()
                    .for_each(|(at, event)| explainer.see(*at, event));
                explainer.finish()
            });
        Ok(ProtocolRun::of_nats_search(
            scenario,
            arguments.command(files[index], scenario.config.seed),
            outcome,
        ))
    })
}
