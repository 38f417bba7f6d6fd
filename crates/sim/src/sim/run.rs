//! One run from start to end, with its watchers; progress and interruption from outside.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{Progress, SimError, World, leak, wire};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::watch::{Observations, Observers};
use tidegate_model::event::Observer;
use tidegate_scenario::{Lane, Settings};

/// Queue events between two looks at the outside.
const STRIDE: u64 = 100_000;

/// What a run may ask of its surroundings.
pub struct RunControl<'a> {
    /// Set: end early.
    pub stop: &'a AtomicBool,
    /// Called now and then with the simulated moment.
    pub progress: &'a mut (dyn FnMut(Time) + Send),
    /// One more watcher.
    pub observer: Option<&'a mut (dyn Observer + Send)>,
}

/// What came of a run.
#[derive(Clone, Debug)]
pub struct SimOutcome {
    /// What the watchers saw.
    pub seen: Observations,
    /// When the run ended.
    pub end: Time,
    /// It was ended early, from outside.
    pub partial: bool,
    /// The time limit came before the publishers were done.
    pub unfinished: bool,
    /// Events of the queue.
    pub steps: u64,
}

/// Runs a file at a seed in a lane.
///
/// # Errors
/// If the file describes what the model or the lane cannot do.
pub fn run(
    settings: &Settings,
    seed: Seed,
    lane: Lane,
    control: RunControl<'_>,
) -> Result<SimOutcome, SimError> {
    let settings = leak::planted(settings);
    match lane {
        Lane::Event => run_event_lane(&settings, seed, control),
        Lane::Wire(substrate) => wire::run(&settings, seed, substrate, control),
    }
}

fn run_event_lane(
    settings: &Settings,
    seed: Seed,
    control: RunControl<'_>,
) -> Result<SimOutcome, SimError> {
    let observer = control
        .observer
        .map(|observer| observer as &mut dyn Observer);
    let mut watch = Observers::new(settings, true, observer);
    let mut world = World::new(settings, seed, &mut watch)?;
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
        if control.stop.load(Ordering::Relaxed) {
            world.finish(false);
            partial = true;
            break;
        }
    }
    let (end, steps) = (world.now(), world.steps());
    drop(world);
    if settled {
        watch.settle();
    }
    Ok(SimOutcome {
        seen: watch.finish(end),
        end,
        partial,
        unfinished,
        steps,
    })
}
