//! Executes the runs of a study: in parallel in the simulator, one at a time on real servers.

use std::time::{Duration, Instant};

use tidegate_live::Profiler;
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
    /// For existing servers. Local ones have their own.
    profiler: Option<&'a Profiler>,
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
            profiler: None,
            forecast_runs: 0,
            requested_runs: 0,
        }
    }

    pub(super) const fn profiled_by(mut self, profiler: Option<&'a Profiler>) -> Self {
        self.profiler = profiler;
        self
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

    fn profile(&mut self, trial: &Trial, seconds: u64) -> Result<Option<[f64; 3]>, StudyError> {
        let Some(cluster) = self.cluster.as_deref_mut() else {
            return Ok(None);
        };
        let local = cluster.local_profiler();
        let Some(profiler) = self.profiler.or(local.as_ref()) else {
            return Ok(None);
        };
        let cancel = &self.options.cancel;
        let options = RunOptions::default()
            .seed(trial.seed)
            .verify(false)
            .repeated()
            .measure_ceiling(false)
            .cancel(cancel)
            .log(self.options.log);
        #[expect(clippy::disallowed_methods, reason = "the profile covers wall time")]
        let started = Instant::now();
        let (report, elapsed, profile) = std::thread::scope(|scope| {
            let profile = scope.spawn(|| profiler.loop_ns(seconds));
            let report = crate::run::run_report(&trial.scenario, Target::Live(cluster), options);
            (report, started.elapsed(), profile.join())
        });
        if cancel.is_cancelled() {
            return Err(StudyError::Cancelled);
        }
        let report = report.map_err(|error| StudyError::Environment(error.to_string()))?;
        let nanos = profile
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            .map_err(StudyError::Environment)?;
        // The time is divided by all messages of the run, so the profile must cover it.
        if elapsed > Duration::from_secs(seconds) || report.totals.published == 0 {
            let why = "the run did not finish within its profile";
            return Err(StudyError::Environment(why.to_owned()));
        }
        Ok(Some(nanos.map(|nanos| {
            (nanos as f64 / report.totals.published as f64).round()
        })))
    }

    fn revise(&mut self, remaining_runs: usize) {
        self.forecast_runs = self.requested_runs + remaining_runs;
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
                .for_study(trial.latency_budget)
                .verify(verify)
                .repeated()
                .measure_ceiling(false)
                .cancel(cancel)
                .log(log);
            match crate::run::run_report(&trial.scenario, target, options) {
                _ if cancel.is_cancelled() => Err(StudyError::Cancelled),
                Ok(result) => Ok(Sample::of(&result, trial.slo.as_ref().unwrap_or(slo))),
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
