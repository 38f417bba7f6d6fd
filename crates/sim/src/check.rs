//! Runs a simulation for its verdict alone.

use std::sync::atomic::AtomicBool;

use super::backend::Launcher;
use super::exemptions::Exemptions;
use super::program::Program;
use super::{Coverage, Progress, RunControl, SimError, Simulated, World};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::client::Publisher;
use tidegate_driver::watch::judges;
use tidegate_model::event::{Event, ExtendedEvent, Observer};
use tidegate_observe::judge::{Findings, Judges};
use tidegate_scenario::{Config, Lane};

/// Judges a scenario with its own seed and lane. The findings are those of [`run`](super::run()),
/// except what follows in a batch once a duplicated message has reopened it. The event lane skips the
/// measurements and the trace hash.
///
/// # Errors
/// Fails if the model does not support the scenario, or client code panics.
pub fn check(
    config: &Config,
    publisher: Option<&Publisher>,
) -> Result<(Findings, Coverage), SimError> {
    let (seed, lane) = (Seed(config.seed), config.lane());
    let mut history = History::new(config);
    let findings = if lane != Lane::Event || publisher.is_some() {
        history.observe(|control| super::simulate(config, seed, lane, publisher, control))?
    } else {
        let mut checks = Checks {
            judges: judges(config, true),
            history: &mut history,
        };
        let mut world = World::new(config, seed, &mut checks)?;
        if world.run(u64::MAX) == Progress::Over {
            world.finish(true);
        }
        let end = world.now();
        drop(world);
        checks.judges.finish(end)
    };
    Ok(history.review(findings))
}

/// Like [`check`], with a process of `program` in place of each fast publisher.
///
/// # Errors
/// See [`simulate_program`](super::simulate_program).
pub fn check_program(
    config: &Config,
    program: &dyn Program,
) -> Result<(Findings, Coverage), SimError> {
    let (seed, mut history) = (Seed(config.seed), History::new(config));
    let findings =
        history.observe(|control| super::simulate_program(config, seed, program, control))?;
    Ok(history.review(findings))
}

/// Like [`check`], on the servers of `launcher`.
///
/// # Errors
/// See [`simulate_on`](super::simulate_on).
pub fn check_on(
    config: &Config,
    launcher: &dyn Launcher,
    program: Option<&dyn Program>,
) -> Result<(Findings, Coverage), SimError> {
    let (seed, mut history) = (Seed(config.seed), History::new(config));
    let findings =
        history.observe(|control| super::simulate_on(config, seed, launcher, program, control))?;
    Ok(history.review(findings))
}

struct History<'a> {
    coverage: Coverage,
    exemptions: Exemptions<'a>,
}

impl<'a> History<'a> {
    fn new(config: &'a Config) -> Self {
        Self {
            coverage: Coverage::default(),
            exemptions: Exemptions::new(&config.faults),
        }
    }

    fn observe(
        &mut self,
        run: impl FnOnce(RunControl<'_>) -> Result<Simulated, SimError>,
    ) -> Result<Findings, SimError> {
        let simulated = run(RunControl {
            stop: &AtomicBool::new(false),
            progress: &mut |_| {},
            observer: Some(self),
        })?;
        Ok(simulated.outcome.seen.findings)
    }

    fn review(mut self, mut findings: Findings) -> (Findings, Coverage) {
        self.exemptions.apply(&mut findings, &mut self.coverage);
        (findings, self.coverage)
    }
}

impl Observer for History<'_> {
    #[inline]
    fn see(&mut self, at: Time, event: &Event) {
        self.coverage.see(at, event);
        self.exemptions.see(at, event);
    }
}

struct Checks<'h, 'a> {
    judges: Judges,
    history: &'h mut History<'a>,
}

impl Observer for Checks<'_, '_> {
    fn see(&mut self, at: Time, event: &Event) {
        self.judges.see(at, event);
        self.history.see(at, event);
    }

    fn see_extended(&mut self, at: Time, event: &ExtendedEvent) {
        self.judges.see_extended(at, event);
    }
}
