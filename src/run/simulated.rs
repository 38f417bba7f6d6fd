//! A run in the simulator.

use std::sync::atomic::{AtomicBool, Ordering};

use super::notes::sim_notes;
use super::program::{Launcher, ignored_keys};
use super::record::record;
use super::stopwatch::Stopwatch;
use super::usage::add_usage;
use super::{Error, RunOptions};
use tidegate_core::machine::Time;
use tidegate_driver::watch::floor_recorder;
use tidegate_model::event::{Event, ExtendedEvent, Observer};
use tidegate_report::diagram::Explainer;
use tidegate_report::{RunRecord, RunReport, World};
use tidegate_scenario::{Lane, Spec, Substrate, Warning};
use tidegate_sim::program::Program;
use tidegate_sim::{RunControl, Simulated};

pub(super) fn run(scenario: &Spec, options: RunOptions<'_>) -> Result<RunReport, Error> {
    let config = &scenario.config;
    let has_processes = options.command.is_some() || options.real_server.is_some();
    let lane = if options.publisher.is_some() || has_processes {
        Lane::Wire(Substrate::Event)
    } else {
        options.lane.unwrap_or_else(|| config.lane())
    };
    let servers = options
        .real_server
        .as_ref()
        .map(|server| server.launcher(&options.cancel));
    if servers.is_none() {
        scenario.check_simulatable(lane)?;
    }
    let seed = options.seed_of(scenario);
    let command = options.command.as_ref();
    let launcher = command.map(|command| command.program(&scenario.file, config));
    let simulate = |control: RunControl<'_>| {
        let (config, publisher) = (&scenario.config, options.publisher.as_ref());
        let program = launcher.as_ref().map(|program| program as &dyn Program);
        let simulated = match (&servers, program) {
            (Some(servers), _) => {
                tidegate_sim::simulate_on(config, seed, servers, program, control)
            }
            (None, Some(program)) => tidegate_sim::simulate_program(config, seed, program, control),
            (None, None) if options.is_for_study && lane == Lane::Event => {
                tidegate_sim::simulate_for_study(config, seed, options.latency_budget, control)
            }
            (None, None) => tidegate_sim::simulate(config, seed, lane, publisher, control),
        };
        simulated.map_err(|error| {
            if options.cancel.is_cancelled() {
                Error::Cancelled
            } else {
                Error::Refused(format!("{}: {error}", scenario.file))
            }
        })
    };
    let mut floor = floor_recorder(config).filter(|_| options.observer.is_none());
    // A program may not repeat its run, and real servers are slow to.
    let mut recording = Recording {
        events: Vec::new(),
        next: match options.observer {
            Some(observer) => Some(observer),
            None => floor.as_mut().map(|floor| floor as _),
        },
    };
    let is_recorded = options.diagram && has_processes;
    let stopwatch = Stopwatch::start();
    let control = RunControl {
        stop: options.cancel.flag(),
        progress: &mut |now| options.progress.map_or((), |progress| progress(now)),
        observer: if is_recorded {
            Some(&mut recording)
        } else {
            recording.next.take().map(|observer| observer as _)
        },
    };
    let Simulated {
        outcome,
        usage,
        streams,
        ..
    } = simulate(control)?;
    let cost = stopwatch.stop(
        outcome.seen.summary.totals.published,
        outcome.end.as_nanos(),
    );
    let mut notes = sim_notes(&outcome);
    notes.extend(command.map(|_| ignored_keys(config)));
    let record = record(World::Sim, scenario, seed, outcome.seen, notes);
    let lane_option = match options.lane {
        None | Some(Lane::Event) => "",
        Some(Lane::Wire(Substrate::Event)) => " --lane wire",
        Some(Lane::Wire(Substrate::Turmoil)) => " --lane wire --substrate turmoil",
    };
    let record = RunRecord {
        lane: Some(lane.into()),
        partial: outcome.partial,
        unfinished: outcome.unfinished,
        cost,
        replay: options.replay.unwrap_or_else(|| match options.publisher {
            Some(_) => format!(
                "tidegate::run with your publisher, this scenario and seed {}",
                seed.0
            ),
            None => format!("{}{lane_option}", record.replay),
        }),
        ..record
    };
    let mut report = RunReport::simulated(record, streams, config);
    if let Some(doubt) = launcher.as_ref().and_then(Launcher::retry_doubt) {
        report.warn(Warning::RETRIES_NOT_JUDGED, doubt);
    }
    if options.diagram
        && let Some(mut explainer) = Explainer::of(config, &report.violations, &report.stalls)
    {
        if is_recorded {
            explainer.see_all(&recording.events);
        } else {
            // The run is deterministic, so repeating it is cheaper than recording every run.
            let (until, stop) = (explainer.until(), AtomicBool::new(false));
            simulate(RunControl {
                stop: &stop,
                progress: &mut |now| {
                    stop.store(
                        now > until || options.cancel.is_cancelled(),
                        Ordering::Relaxed,
                    );
                },
                observer: Some(&mut explainer),
            })?;
        }
        report.diagram = (!options.cancel.is_cancelled()).then(|| explainer.finish());
    }
    report.set_throughput_floor(floor.map(|floor| floor.until(outcome.end)));
    match options.real_server.as_ref().zip(servers) {
        Some((server, servers)) => {
            server.add_details(scenario, servers.take_evidence(), &mut report)?;
        }
        None => add_usage(&mut report, scenario, usage),
    }
    Ok(report)
}

/// Keeps the events on their way to another observer.
struct Recording<'a> {
    events: Vec<(Time, Event)>,
    next: Option<&'a mut (dyn Observer + Send)>,
}

impl Observer for Recording<'_> {
    fn see(&mut self, at: Time, event: &Event) {
        self.events.push((at, *event));
        if let Some(next) = &mut self.next {
            next.see(at, event);
        }
    }

    fn see_extended(&mut self, at: Time, event: &ExtendedEvent) {
        if let Some(next) = &mut self.next {
            next.see_extended(at, event);
        }
    }
}
