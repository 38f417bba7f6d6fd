//! The simulator.

use crate::added_keys::runnable;
use crate::convert::Convert;
use crate::event::Observer;
use crate::machine::Time;
use crate::scenario::{Lane, Settings, to_config};
use crate::seed::Seed;
use crate::server::Server;
use crate::watch::Seen;
use tidegate_driver::client::Publisher;
use tidegate_observe::judge::Findings;
use tidegate_scenario::facade::Setup;
use tidegate_sim as current;
pub use tidegate_sim::{Coverage, Progress, RunControl, SimError, queue, substrate};

#[deprecated = "renamed to `RunControl`"]
pub type Outside<'a> = RunControl<'a>;

frozen! {
    #[derive(Clone, Debug)]
    struct SimOutcome = current::SimOutcome {
        seen: Seen, end: Time, partial: bool, unfinished: bool, steps: u64,
    };
}

pub fn run(
    settings: &Settings,
    seed: Seed,
    lane: Lane,
    control: RunControl<'_>,
) -> Result<SimOutcome, SimError> {
    Ok(current::run(&to_config(&runnable(settings)?), seed, lane, control)?.convert())
}

pub fn run_publisher<'a>(
    setup: impl Into<Setup<'a>>,
    seed: Seed,
    publisher: &Publisher,
    control: RunControl<'_>,
) -> Result<current::SimOutcome, SimError> {
    current::run_publisher(&setup.into().into(), seed, publisher, control)
}

pub fn check<'a>(
    setup: impl Into<Setup<'a>>,
    publisher: Option<&Publisher>,
) -> Result<(Findings, Coverage), SimError> {
    current::check(&setup.into().into(), publisher)
}

pub mod exhaustive {
    use super::{Setup, current};
    use tidegate_core::protocol::{InvalidKey, SearchLimits};
    pub use tidegate_sim::exhaustive::Searched;

    pub fn search<'a>(
        setup: impl Into<Setup<'a>>,
        max_faults: u8,
        limits: &SearchLimits,
    ) -> Result<Searched, InvalidKey> {
        current::exhaustive::search(&setup.into().into(), max_faults, limits)
    }
}

pub struct World<'a>(current::World<'a>);

impl<'a> World<'a> {
    pub fn new(
        settings: &Settings,
        seed: Seed,
        observer: &'a mut dyn Observer,
    ) -> Result<Self, SimError> {
        current::World::new(&to_config(&runnable(settings)?), seed, observer).map(Self)
    }

    forward! {
        fn now(&self) -> Time;
        const fn steps(&self) -> u64;
        const fn server(&self) -> &Server;
        fn run(&mut self, budget: u64) -> Progress;
        fn finish(&mut self, patient: bool) -> bool;
    }
}

pub mod determinism {
    use super::{Lane, Seed, Settings, current};
    pub use tidegate_sim::determinism::{Difference, TraceWriter, compare, trace_from_a_process};

    pub fn trace_in_a_thread(
        settings: Settings,
        seed: Seed,
        lane: Lane,
    ) -> impl Iterator<Item = String> {
        current::determinism::trace_in_a_thread(settings.thaw(), seed, lane)
    }
}
