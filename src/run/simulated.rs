//! A run in the simulator.

use super::notes::sim_notes;
use super::record::record;
use super::stopwatch::Stopwatch;
use super::{Error, RunOptions};
use crate::report::{RunRecord, RunResult, World};
use crate::scenario::{Lane, Scenario, Substrate};
use crate::sim::RunControl;

pub(super) fn run(scenario: &Scenario, options: RunOptions<'_>) -> Result<RunResult, Error> {
    let settings = &scenario.settings;
    let lane = options.lane.unwrap_or_else(|| settings.lane());
    scenario.check_simulatable(lane)?;
    let seed = options.seed_of(scenario);
    let stopwatch = Stopwatch::start();
    let control = RunControl {
        stop: options.cancel.flag(),
        progress: &mut |now| options.progress.map_or((), |progress| progress(now)),
        observer: options.observer.map(|observer| observer as _),
    };
    let outcome = crate::sim::run(settings, seed, lane, control)
        .map_err(|error| Error::Refused(format!("{}: {error}", scenario.file)))?;
    let cost = stopwatch.stop(
        outcome.seen.summary.totals.published,
        outcome.end.as_nanos(),
    );
    let mut notes = sim_notes(&outcome);
    notes.extend(settings.ignored_by_simulator());
    let record = record(World::Sim, scenario, seed, outcome.seen, notes);
    let lane_option = match options.lane {
        None | Some(Lane::Event) => "",
        Some(Lane::Wire(Substrate::Event)) => " --lane wire",
        Some(Lane::Wire(Substrate::Turmoil)) => " --lane wire --substrate turmoil",
    };
    Ok(RunResult::new(RunRecord {
        lane: Some(lane.into()),
        partial: outcome.partial,
        unfinished: outcome.unfinished,
        cost,
        replay: options
            .replay
            .unwrap_or_else(|| format!("{}{lane_option}", record.replay)),
        ..record
    }))
}
