//! Executes the runs of a study: in parallel in the simulator, one at a time on real servers.

use tidegate_report::text::{byte_size, duration, short};
use tidegate_scenario::{LiveServers, Slo};
use tidegate_study::{Forecast, Runner, Sample, StudyError, Trial};

use super::job::{self, Job};
use super::options::{Common, Step};
use super::worker_pool;
use crate::{Cluster, Error, RunOptions, Target};

/// A live run also creates its stream, reads it back and deletes it.
const SECONDS_PER_LIVE_RUN: f64 = 0.3;
const READ_BACK_SHARE: f64 = 0.5;

pub(super) struct StudyRunner<'a> {
    cluster: Option<&'a mut Cluster>,
    options: &'a Common<'a>,
    verify: bool,
    forecast_runs: usize,
    requested_runs: usize,
}

impl<'a> StudyRunner<'a> {
    pub(super) fn new(target: Target<'a>, options: &'a Common<'a>) -> Self {
        Self {
            cluster: match target {
                Target::Simulator => None,
                Target::Live(cluster) => Some(cluster),
            },
            options,
            verify: true,
            forecast_runs: 0,
            requested_runs: 0,
        }
    }

    pub(super) fn without_read_back(mut self) -> Self {
        self.verify = false;
        self
    }
}

impl Drop for StudyRunner<'_> {
    fn drop(&mut self) {
        self.options.report(Step::Ended);
    }
}

impl Runner for StudyRunner<'_> {
    fn servers(&self) -> Option<LiveServers> {
        self.cluster.as_deref().map(Cluster::kind)
    }

    fn target(&self) -> String {
        self.cluster
            .as_deref()
            .map(Cluster::option)
            .unwrap_or_default()
    }

    fn log(&self, text: &str) {
        (self.options.log)(text);
    }

    fn begin(&mut self, forecast: Forecast) {
        if self.cluster.is_some() {
            let seconds = forecast.seconds * (1.0 + READ_BACK_SHARE * f64::from(self.verify))
                + forecast.runs as f64 * SECONDS_PER_LIVE_RUN;
            let rounded_up = if seconds > 60.0 {
                (seconds / 60.0).ceil() * 60.0
            } else {
                seconds.ceil()
            };
            let assumption = forecast
                .assumed_rate
                .map(|rate| format!(" if the servers sustain {} msg/s", short(rate)));
            self.log(&format!(
                "expect about {} runs in {}, publishing {} ({} per run){}; each run deletes the stream that it creates",
                forecast.runs,
                duration((rounded_up * 1e9) as u64),
                byte_size(forecast.bytes as u64),
                byte_size(forecast.bytes as u64 / forecast.runs.max(1) as u64),
                assumption.unwrap_or_default(),
            ));
        }
        self.forecast_runs = forecast.runs;
        self.options.report(Step::Begun(forecast.runs));
    }

    fn run(
        &mut self,
        count: usize,
        slo: &Slo,
        trial: &(dyn Fn(usize) -> Result<Trial, StudyError> + Sync),
        take: &mut dyn FnMut(usize, Sample) -> Result<(), StudyError>,
    ) -> Result<(), StudyError> {
        self.requested_runs += count;
        let (common, verify) = (self.options, self.verify);
        common.report(Step::Expecting(self.forecast_runs.max(self.requested_runs)));
        let (cancel, strict, log) = (&common.cancel, common.strict, common.log);
        let execute = |index, target: Target<'_>| {
            let trial = trial(index)?;
            let options = RunOptions::default()
                .seed(trial.seed)
                .strict(strict)
                .verify(verify)
                .repeated()
                .measure_ceiling(false)
                .cancel(cancel)
                .log(log);
            match crate::run::run_report(&trial.scenario, target, options) {
                _ if cancel.is_cancelled() => Err(StudyError::Cancelled),
                Ok(result) => Ok(Sample::of(&result, slo)),
                Err(Error::Input(error)) => Err(error.into()),
                Err(Error::Refused(message)) => Err(StudyError::Usage(message)),
                Err(error) => Err(StudyError::Environment(error.to_string())),
            }
        };
        let mut deliver = |(index, sample): (usize, Result<Sample, StudyError>)| {
            common.report(Step::Finished);
            take(index, sample?)
        };
        match (&mut self.cluster, common.coordinator) {
            (None, Some(coordinator)) => {
                let job = |index| Ok(Job::trial(&trial(index)?, slo, strict)?);
                job::samples(coordinator, count, job, cancel, |index, sample| {
                    deliver((index, Ok(sample)))
                })
            }
            (Some(cluster), _) => (0..count)
                .try_for_each(|index| deliver((index, execute(index, Target::Live(cluster))))),
            (None, None) => {
                let work = |index| Some((index, execute(index, Target::Simulator)));
                worker_pool::in_order(count, common.threads().min(count), work, deliver)
            }
        }
    }
}
