//! Hunting for stalls and violations in NATS scenarios. `tidegate_hunt` searches and shrinks; this
//! module defines the cases.

mod confirm;
mod document;
mod generate;
mod known_bugs;
mod program;
mod reproduce;
mod simplify;
mod space;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tidegate_hunt::Limits;

use crate::{Cancel, Error, HuntReport, Publisher};
pub(crate) use confirm::LIVE_COMMAND;
pub(crate) use document::{items_mut, remove, to_toml};
pub(crate) use reproduce::{SERVER_ONLY, file_name};
pub(crate) use space::NatsSpace;
use tidegate_scenario::Spec;

/// Options of a [`hunt`](crate::hunt()). By default it injects realistic faults on every core for 60 seconds.
#[derive(Clone, Default)]
#[must_use]
#[non_exhaustive]
pub struct HuntOptions {
    limits: Limits,
    synthetic: bool,
    publisher: Option<Publisher>,
}

impl HuntOptions {
    /// Checks exactly these seeds, which makes the result repeatable.
    pub fn seeds(mut self, seeds: RangeInclusive<u64>) -> Self {
        self.limits = self.limits.seeds(seeds);
        self
    }

    /// Limits the wall time of the search. Shrinking takes additional time.
    pub fn budget(mut self, budget: Duration) -> Self {
        self.limits = self.limits.budget(budget);
        self
    }

    /// Sets the number of threads; 0 means one per core.
    pub fn jobs(mut self, jobs: usize) -> Self {
        self.limits = self.limits.jobs(jobs);
        self
    }

    /// Also drops, delays and duplicates single frames, which a healthy TCP connection never does.
    pub fn synthetic(mut self, synthetic: bool) -> Self {
        self.synthetic = synthetic;
        self
    }

    /// Reports only findings with this cause or kind, and others added in the same way. The rest are
    /// counted in [`HuntReport::filtered`].
    pub fn cause(mut self, cause: impl Into<String>) -> Self {
        self.limits = self.limits.cause(cause);
        self
    }

    /// Tests your own publisher in place of the scenario's fast ingest clients.
    pub fn publisher(mut self, publisher: Publisher) -> Self {
        self.publisher = Some(publisher);
        self
    }

    /// Lets another thread end the search early. The findings so far are still shrunk.
    pub fn cancel(mut self, cancel: &Cancel) -> Self {
        self.limits = self.limits.stop(Arc::clone(cancel.flag()));
        self
    }
}

/// See [`crate::hunt()`].
pub(crate) fn hunt(scenario: &Spec, options: HuntOptions) -> Result<HuntReport, Error> {
    let HuntOptions {
        limits,
        synthetic,
        publisher,
    } = options;
    let space = NatsSpace::new(scenario, synthetic, publisher)?;
    Ok(tidegate_hunt::hunt(&space, &limits))
}
