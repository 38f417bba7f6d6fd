//! A runner for unit tests, whose results come from a formula.

use tidegate_scenario::{LiveServers, Slo, Spec};

use crate::sample::Status;
use crate::{Forecast, Runner, Sample, StudyError, Trial};

/// What the formula knows about a run.
#[derive(Clone, Copy)]
pub(crate) struct FakeRun {
    pub(crate) rate: f64,
    pub(crate) seed: u64,
    pub(crate) is_long: bool,
}

pub(crate) struct FakeRunner {
    slo_ratio: fn(FakeRun) -> f64,
    pub(crate) servers: Option<LiveServers>,
    pub(crate) cancel_after: usize,
    pub(crate) executed: usize,
}

/// A scenario from which the runner reads these two values back.
pub(crate) fn load(rate: f64, is_long: bool) -> Spec {
    let text = "[[publishers]]\narrival = 'constant'\nrate_per_second = 1";
    let mut scenario = Spec::parse("test.toml", text).unwrap();
    let group = &mut scenario.config.publishers[0];
    group.rate_per_second = Some(rate);
    group.batches = if is_long { 2 } else { 1 };
    scenario
}

impl FakeRunner {
    pub(crate) fn new(slo_ratio: fn(FakeRun) -> f64) -> Self {
        Self {
            slo_ratio,
            servers: None,
            cancel_after: usize::MAX,
            executed: 0,
        }
    }
}

impl Runner for FakeRunner {
    fn servers(&self) -> Option<LiveServers> {
        self.servers
    }

    fn target(&self) -> String {
        String::new()
    }

    fn begin(&mut self, _: Forecast) {}

    fn run(
        &mut self,
        count: usize,
        _: &Slo,
        trial: &(dyn Fn(usize) -> Result<Trial, StudyError> + Sync),
        take: &mut dyn FnMut(usize, Sample) -> Result<(), StudyError>,
    ) -> Result<(), StudyError> {
        for index in 0..count {
            if self.executed == self.cancel_after {
                return Err(StudyError::Cancelled);
            }
            self.executed += 1;
            let Trial { scenario, seed, .. } = trial(index)?;
            let group = &scenario.config.publishers[0];
            let slo_ratio = (self.slo_ratio)(FakeRun {
                rate: group.rate_per_second.unwrap(),
                seed,
                is_long: group.batches > 1,
            });
            let status = if slo_ratio < 1.0 {
                Status::Ok
            } else {
                Status::MissesSlo
            };
            let sample = Sample {
                status,
                slo_ratio,
                p99_ns: Some(slo_ratio),
                ..Sample::default()
            };
            take(index, sample)?;
        }
        Ok(())
    }
}
