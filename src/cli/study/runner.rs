//! Executes the runs of a study: in parallel in the simulator, one at a time on real servers.

use std::collections::BTreeSet;
use std::sync::Mutex;

use tidegate_control::Coordinator;
use tidegate_study::{Forecast, Runner, Sample, StudyError, Trial};

use crate::cli::job::{self, Job};
use crate::cli::progress::Progress;
use crate::cli::scale::ScaleArguments;
use crate::cli::{Failure, print, worker_pool};
use crate::{Cancel, Cluster, Error, RunOptions, Target};
use tidegate_report::text::{byte_size, duration, short};
use tidegate_scenario::{LiveServers, Slo};

/// A live run also creates its stream, reads it back and deletes it.
const SECONDS_PER_LIVE_RUN: f64 = 0.3;
const READ_BACK_SHARE: f64 = 0.5;

pub(super) struct StudyRunner {
    cluster: Option<Cluster>,
    /// Runs the simulations instead of local threads.
    coordinator: Option<Coordinator>,
    threads: usize,
    strict: bool,
    verify: bool,
    cancel: Cancel,
    progress: Option<Progress>,
    forecast_runs: usize,
    requested_runs: usize,
}

impl StudyRunner {
    pub(super) fn new(
        cluster: Option<Cluster>,
        threads: usize,
        strict: bool,
        cancel: &Cancel,
    ) -> Self {
        Self {
            cluster,
            coordinator: None,
            threads,
            strict,
            verify: true,
            cancel: cancel.clone(),
            progress: None,
            forecast_runs: 0,
            requested_runs: 0,
        }
    }

    /// Applies `--threads`, `--control` and `--workers`.
    pub(super) fn scaled(mut self, scale: &ScaleArguments) -> Result<Self, Failure> {
        match self.cluster.take() {
            Some(cluster) => self.cluster = Some(scale.apply(cluster)?),
            None => self.coordinator = scale.simulators()?,
        }
        Ok(self)
    }

    pub(super) fn without_read_back(self) -> Self {
        Self {
            verify: false,
            ..self
        }
    }

    pub(super) fn finish(self) -> Result<(), Error> {
        self.progress.iter().for_each(Progress::finish);
        self.cluster.map_or(Ok(()), Cluster::stop)
    }
}

impl Runner for StudyRunner {
    fn servers(&self) -> Option<LiveServers> {
        self.cluster.as_ref().map(Cluster::kind)
    }

    fn target(&self) -> String {
        self.cluster
            .as_ref()
            .map(Cluster::option)
            .unwrap_or_default()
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
            print::note(&format!(
                "expect about {} runs in {}, publishing {} ({} per run){}; each run deletes the stream that it creates",
                forecast.runs,
                duration((rounded_up * 1e9) as u64),
                byte_size(forecast.bytes as u64),
                byte_size(forecast.bytes as u64 / forecast.runs.max(1) as u64),
                assumption.unwrap_or_default(),
            ));
        }
        self.forecast_runs = forecast.runs;
        self.progress = Some(Progress::of(forecast.runs, "runs"));
    }

    fn run(
        &mut self,
        count: usize,
        slo: &Slo,
        trial: &(dyn Fn(usize) -> Result<Trial, StudyError> + Sync),
        take: &mut dyn FnMut(usize, Sample) -> Result<(), StudyError>,
    ) -> Result<(), StudyError> {
        self.requested_runs += count;
        if let Some(progress) = &self.progress {
            progress.set_length(self.forecast_runs.max(self.requested_runs) as u64);
        }
        let (cancel, strict, verify) = (&self.cancel, self.strict, self.verify);
        let execute = |index, target: Target<'_>| {
            let trial = trial(index)?;
            let options = RunOptions::default()
                .seed(trial.seed)
                .strict(strict)
                .verify(verify)
                .repeated()
                .measure_ceiling(false)
                .cancel(cancel)
                .log(note_once);
            match crate::run(&trial.scenario, target, options) {
                _ if cancel.is_cancelled() => Err(StudyError::Cancelled),
                Ok(result) => Ok(Sample::of(&result, slo)),
                Err(Error::Input(error)) => Err(error.into()),
                Err(Error::Refused(message)) => Err(StudyError::Usage(message)),
                Err(error) => Err(StudyError::Environment(error.to_string())),
            }
        };
        let mut deliver = |(index, sample): (usize, Result<Sample, StudyError>)| {
            self.progress.iter().for_each(|progress| progress.done(1));
            take(index, sample?)
        };
        match (&mut self.cluster, &self.coordinator) {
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
                worker_pool::in_order(count, self.threads.min(count), work, deliver)
            }
        }
    }
}

/// Every run of a study would repeat the same notes.
fn note_once(text: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if PRINTED
        .lock()
        .is_ok_and(|mut printed| printed.insert(text.to_owned()))
    {
        print::note(text);
    }
}
