//! Runs a simulation with observers, progress reporting and cancellation.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};

use super::backend::Launcher;
use super::program::Program;
use super::{Progress, SimError, World, leak, wire};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::client::Publisher;
use tidegate_driver::hardware::HardwareUsage;
use tidegate_driver::watch::{Observations, Observers};
use tidegate_model::event::{Event, ExtendedEvent, Observer};
use tidegate_observe::measure::{LatencyBudget, StreamLatencies};
use tidegate_scenario::{Config, Lane};

/// Queue events between progress reports and cancellation checks.
const STRIDE: u64 = 100_000;

/// The caller's hooks into a run.
pub struct RunControl<'a> {
    /// Set this to end the run early.
    pub stop: &'a AtomicBool,
    /// Called periodically with the simulated time.
    pub progress: &'a mut (dyn FnMut(Time) + Send),
    /// An additional observer.
    pub observer: Option<&'a mut (dyn Observer + Send)>,
}

/// The outcome of a run.
#[derive(Clone, Debug)]
pub struct SimOutcome {
    /// The observers' results.
    pub seen: Observations,
    /// When the run ended.
    pub end: Time,
    /// The caller stopped the run early.
    pub partial: bool,
    /// The time limit was reached before the publishers finished.
    pub unfinished: bool,
    /// The number of queue events processed.
    pub steps: u64,
}

/// The outcome of a run, and its use of the hardware.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Simulated {
    /// What [`run`] returns.
    pub outcome: SimOutcome,
    /// How busy the hardware was.
    pub usage: HardwareUsage,
    /// The time until stored, and the consumers' measurements.
    pub streams: StreamLatencies,
}

/// Runs a scenario with the given seed and lane.
///
/// # Errors
/// Fails if the model or the lane does not support the scenario.
pub fn run(
    config: &Config,
    seed: Seed,
    lane: Lane,
    control: RunControl<'_>,
) -> Result<SimOutcome, SimError> {
    Ok(simulate(config, seed, lane, None, control)?.outcome)
}

/// Like [`run`] or, with a `publisher`, like [`run_publisher`](super::run_publisher), which ignores `lane`.
///
/// # Errors
/// See these functions.
pub fn simulate(
    config: &Config,
    seed: Seed,
    lane: Lane,
    publisher: Option<&Publisher>,
    control: RunControl<'_>,
) -> Result<Simulated, SimError> {
    if let Some(publisher) = publisher {
        return wire::run_custom(config, seed, publisher, control);
    }
    let config = leak::with_leaks(config);

    match lane {
        Lane::Event => run_event_lane(&config, seed, Purpose::Result, control),
        Lane::Wire(substrate) => wire::run(&config, seed, substrate, control),
    }
}

/// Runs a scenario in the event lane, without the trace hash that a study has no use for. A run that exceeds `budget`
/// stops early, and its outcome is partial.
///
/// # Errors
/// Fails if the event lane does not support the scenario.
pub fn simulate_for_study(
    config: &Config,
    seed: Seed,
    budget: Option<LatencyBudget>,
    control: RunControl<'_>,
) -> Result<Simulated, SimError> {
    let config = leak::with_leaks(config);
    run_event_lane(&config, seed, Purpose::Study(budget), control)
}

/// Runs a scenario in the wire lane, with a process of `program` in place of each fast publisher. The observer
/// receives the events when the run has ended.
///
/// # Errors
/// Fails if the wire lane cannot run the scenario, or the program cannot be simulated.
pub fn simulate_program(
    config: &Config,
    seed: Seed,
    program: &dyn Program,
    control: RunControl<'_>,
) -> Result<Simulated, SimError> {
    wire::run_program(config, seed, program, control)
}

/// Runs a scenario in the wire lane on the servers of `launcher`, with processes of `program` if there is one. The
/// observer receives the events when the run has ended.
///
/// # Errors
/// Fails if the servers or the program cannot be simulated.
pub fn simulate_on(
    config: &Config,
    seed: Seed,
    launcher: &dyn Launcher,
    program: Option<&dyn Program>,
    control: RunControl<'_>,
) -> Result<Simulated, SimError> {
    wire::run_on(config, seed, launcher, program, control)
}

/// What a run in the event lane is for.
#[derive(Clone, Copy)]
enum Purpose {
    Result,
    Study(Option<LatencyBudget>),
}

/// Lets the run loop read the observers between strides, while the world holds them.
struct SharedObservers<'a, 'extra>(&'a RefCell<Observers<'extra>>);

impl Observer for SharedObservers<'_, '_> {
    fn see(&mut self, at: Time, event: &Event) {
        self.0.borrow_mut().see(at, event);
    }

    fn see_all(&mut self, events: &[(Time, Event)]) {
        self.0.borrow_mut().see_all(events);
    }

    fn see_extended(&mut self, at: Time, event: &ExtendedEvent) {
        self.0.borrow_mut().see_extended(at, event);
    }
}

fn run_event_lane(
    config: &Config,
    seed: Seed,
    purpose: Purpose,
    control: RunControl<'_>,
) -> Result<Simulated, SimError> {
    let observer = control
        .observer
        .map(|observer| observer as &mut dyn Observer);
    let observers = Observers::of(config, true, observer);
    let (observers, budget) = match purpose {
        Purpose::Result => (observers, None),
        Purpose::Study(budget) => (observers.without_trace_hash(), budget),
    };
    let observers = RefCell::new(observers);
    let mut shared = SharedObservers(&observers);
    let mut world = World::new(config, seed, &mut shared)?;
    let (mut partial, mut unfinished, mut settled) = (false, false, false);
    loop {
        match world.run(STRIDE) {
            Progress::Going => (control.progress)(world.now()),
            Progress::Done => {
                settled = true;
                break;
            }
            Progress::Over => {
                unfinished = world.finish(true);
                break;
            }
        }
        let is_over_budget = budget.is_some_and(|budget| observers.borrow().has_exceeded(budget));
        if is_over_budget || control.stop.load(Ordering::Relaxed) {
            world.finish(false);
            partial = true;
            break;
        }
    }
    let (end, steps) = (world.now(), world.steps());
    let usage = HardwareUsage::of(config, world.server(), end);
    let server = world.into_server();
    let mut observers = observers.into_inner();
    if settled {
        observers.settle();
    }
    let (seen, streams) = observers.finish_simulation(&server, end);
    let outcome = SimOutcome {
        seen,
        end,
        partial,
        unfinished,
        steps,
    };
    Ok(Simulated {
        outcome,
        usage,
        streams,
    })
}
