//! Released constructors, which take the frozen shapes of a scenario.

use std::io::Write;

use crate::diagram::Explainer;
use crate::{PerfettoWriter, RunResult, Stall, Violation};
use tidegate_scenario::facade::{Fault, Settings, each};

impl<W: Write> PerfettoWriter<W> {
    /// Starts a trace of a scenario with these faults. `out` should be buffered.
    pub fn new(out: W, faults: &[Fault]) -> Self {
        Self::with_faults(out, &each(faults))
    }
}

impl<'s> Explainer<'s> {
    /// Explains the first violation, or else the first stall. Returns `None` if there is no finding.
    pub fn new(settings: &'s Settings, violations: &[Violation], stalls: &[Stall]) -> Option<Self> {
        let faults = each(&settings.faults).into();
        Self::with_faults(
            faults,
            settings.stream.replicas,
            &settings.expect.causes,
            violations,
            stalls,
        )
    }
}

impl RunResult {
    /// The faults as far as a result without its details knows them: later actions appear as their stand-ins.
    pub(crate) fn scenario_faults(&self) -> Vec<tidegate_scenario::Fault> {
        each(&self.config.faults)
    }
}
