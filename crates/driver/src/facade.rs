//! Released constructors, which take the frozen shapes of a scenario.

use crate::fault::Triggers;
use crate::load::{PayloadContent, Probe};
use crate::watch::Observers;
use tidegate_model::event::Observer;
use tidegate_scenario::facade::{self, Convert, Fault, Settings, Setup, each};

impl Triggers {
    /// Collects the triggers and refused publishes among a scenario's faults.
    pub fn new(faults: &[Fault]) -> Self {
        Self::of(&each(faults))
    }
}

impl Probe {
    /// The probe with this index in its scenario.
    pub fn new(id: u32, probe: &facade::Probe) -> Self {
        Self::of(id, &probe.convert())
    }
}

impl PayloadContent {
    /// The payloads of one run of a scenario.
    pub fn for_scenario<'a>(setup: impl Into<Setup<'a>>, run: u64) -> Self {
        Self::of(&setup.into().into(), run)
    }
}

impl<'a> Observers<'a> {
    /// The judges and the recorder of a run, and an `extra` observer.
    pub fn new(
        settings: &Settings,
        server_watched: bool,
        extra: Option<&'a mut dyn Observer>,
    ) -> Self {
        Self::of(&settings.convert(), server_watched, extra)
    }
}
