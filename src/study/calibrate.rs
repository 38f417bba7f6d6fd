//! Calibration: measures real servers, then fits or checks the simulator's costs.

use serde_json::Value;
use tidegate_live::{Connector, Profiler};
use tidegate_scenario::{LiveServers, RunsIn};
use tidegate_study::Evaluator;
use tidegate_study::calibrate::{self, Comparison, Hosts, Measurements, Options};

use super::options::{Common, common_options};
use super::runner::StudyRunner;
use super::{StudyReport, error_of, worker_pool};
use crate::{Cluster, Error, Target};
use tidegate_scenario::Spec;

/// Where the live measurements of [`calibrate()`] come from. A [`Cluster`] converts into one.
pub struct CalibrationSource(Source);

enum Source {
    Servers(Box<Cluster>),
    Stored(Measurements),
}

impl From<Cluster> for CalibrationSource {
    fn from(cluster: Cluster) -> Self {
        Self(Source::Servers(Box::new(cluster)))
    }
}

impl CalibrationSource {
    /// The measurements in the JSON report of an earlier fit or, with `check`, of an earlier check.
    ///
    /// # Errors
    /// The text is not such a report.
    pub fn stored(json: &str, check: bool) -> Result<Self, Error> {
        let measurements = Measurements::from_report(json, check).map_err(Error::Refused)?;
        Ok(Self(Source::Stored(measurements)))
    }
}

/// Options of [`calibrate()`]. The defaults are those of the command line.
#[derive(Default)]
#[must_use]
pub struct CalibrateOptions<'a> {
    pub(crate) common: Common<'a>,
    pub(crate) check: Option<String>,
    pub(crate) prior: Option<String>,
    pub(crate) rescales: bool,
    pub(crate) cores: Option<u16>,
    pub(crate) threads: Option<u16>,
    pub(crate) max_publishers: Option<u32>,
    pub(crate) overrides: Vec<String>,
    pub(crate) system: Option<Profiler>,
}

impl CalibrateOptions<'_> {
    common_options!();

    /// Instead of fitting, measures the error of this calibration file on settings that the fit did not use.
    pub fn check(mut self, file: impl Into<String>) -> Self {
        self.check = Some(file.into());
        self
    }

    /// Starts the fit from this calibration instead of the reference.
    pub fn prior(mut self, file: impl Into<String>) -> Self {
        self.prior = Some(file.into());
        self
    }

    /// Instead of fitting every cost, scales this calibration to the servers' present speed, in about 20 seconds.
    pub fn rescale(mut self, file: impl Into<String>) -> Self {
        self.rescales = true;
        self.prior(file)
    }

    /// Sets the cores of each server's host. By default they are this machine's for local servers, and
    /// otherwise estimated.
    pub fn cores(mut self, cores: u16) -> Self {
        self.cores = Some(cores.max(1));
        self
    }

    /// Sets the load generator's threads. A check uses those of its calibration.
    pub fn threads(mut self, threads: u16) -> Self {
        self.threads = Some(threads.max(1));
        self
    }

    /// Limits the publishers of each run, for accounts with a connection limit.
    pub fn max_publishers(mut self, publishers: u32) -> Self {
        self.max_publishers = Some(publishers.max(1));
        self
    }

    /// Takes CPU profiles of existing servers through this connector, which must log in to their system account.
    pub fn system_account(mut self, connector: Connector) -> Self {
        self.system = Some(Profiler::System(Box::new(connector)));
        self
    }

    /// Overrides a scenario key in every live run, such as `stream.name=PROBE`.
    pub fn set(mut self, change: impl Into<String>) -> Self {
        self.overrides.push(change.into());
        self
    }
}

/// Saturates real servers for about five minutes, and fits the simulator's costs to the results. Local servers
/// are stopped before the fit.
///
/// ```no_run
/// use tidegate::{CalibrateOptions, Cluster};
///
/// let report = tidegate::calibrate(Cluster::local(3)?, CalibrateOptions::default())?;
/// println!("{}", report.answer());
/// if let Some(calibration) = &report.fitted {
///     std::fs::write("cluster.toml", calibration)?;
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
/// The calibration to check or an override is invalid, the servers failed, or the study was cancelled.
#[expect(clippy::needless_pass_by_value, reason = "options are builders")]
pub fn calibrate(
    source: impl Into<CalibrationSource>,
    options: CalibrateOptions<'_>,
) -> Result<StudyReport<Comparison>, Error> {
    let common = &options.common;
    let simulated = simulated(options.check.as_deref().or(options.prior.as_deref()))?;
    let measurements = match source.into().0 {
        Source::Stored(measurements) => measurements,
        Source::Servers(cluster) => measure(*cluster, &simulated, &options)?,
    };
    let is_check = options.check.is_some();
    let activity = if is_check {
        "simulating the same settings"
    } else {
        "fitting the simulator; the servers are no longer loaded"
    };
    (common.log)(activity);
    let mut runner = StudyRunner::new(Target::Simulator, common);
    let comparison = Evaluator::new(&simulated, &mut runner, None, common.replay.clone()).and_then(
        |mut evaluator| {
            if is_check {
                calibrate::check(&mut evaluator, measurements)
            } else if options.rescales {
                calibrate::rescale(&mut evaluator, measurements)
            } else {
                calibrate::fit(&mut evaluator, measurements)
            }
        },
    );
    Ok(StudyReport::new(comparison.map_err(error_of)?, None, None))
}

/// The number of local servers on which to check or rescale a calibration, if it describes one shared host.
pub(crate) fn local_servers(check: Option<&str>) -> Result<Option<u8>, Error> {
    let scenario = simulated(check)?;
    let measured = scenario
        .calibration()
        .and_then(|it| it.measured.local_servers);
    let cpu = scenario.config.cpu.filter(|cpu| cpu.shared);
    Ok(measured.or_else(|| cpu?.servers))
}

fn simulated(check: Option<&str>) -> Result<Spec, Error> {
    let selected = check.map(|name| format!("calibration={}", Value::from(name)));
    Ok(Spec::load_text(
        "calibrate",
        calibrate::BASE,
        RunsIn::Sim,
        selected.as_slice(),
    )?)
}

fn measure(
    cluster: Cluster,
    simulated: &Spec,
    options: &CalibrateOptions<'_>,
) -> Result<Measurements, Error> {
    let common = &options.common;
    let local = match cluster.kind() {
        LiveServers::Own(count) => count.into(),
        LiveServers::Given => 0,
    };
    let mut overrides = options.overrides.clone();
    if local > 0 {
        // The server chooses a free port, on the address of its clients.
        overrides.push("server.extra.prof_port=-1".to_owned());
    }
    let scenario = Spec::load_text("calibrate", calibrate::BASE, RunsIn::Live, &overrides)?;
    let calibrated = simulated
        .config
        .cpu
        .as_ref()
        .filter(|_| options.check.is_some() || options.rescales);
    let threads = calibrated
        .map(|cpu| cpu.client_threads)
        .or(options.threads)
        .unwrap_or_else(|| tidegate_live::shard::default_threads(local).get() as u16);
    let mut design = Options::default();
    design.hosts = hosts(&cluster, options.cores);
    design.hosts.client_threads = Some(threads);
    design.unseen = options.check.is_some();
    design.quick = options.rescales;
    let listed = cluster.option().split(',').count().min(64);
    design.hosts.servers = match (local, listed) {
        (0, ..=3) => None,
        (0, listed) => Some(listed as u8),
        (local, _) => Some(local as u8),
    };
    // Only local servers on Linux can be confined.
    let halved = design.hosts.cores.map(|cores| cores / 2);
    design.fewer_cores =
        halved.filter(|cores| *cores > 0 && local > 0 && cfg!(target_os = "linux"));
    design.max_publishers = options.max_publishers;

    let mut cluster = cluster.threads(threads.into());
    let mut runner = StudyRunner::new(Target::Live(&mut cluster), common)
        .without_read_back()
        .profiled_by(options.system.as_ref());
    let measured = Evaluator::new(&scenario, &mut runner, common.repeats, String::new())
        .and_then(|mut evaluator| calibrate::measure(&mut evaluator, &design));
    drop(runner);
    let measured = measured.and_then(|(mut measurements, mut notes)| {
        if design.unseen && local >= 3 {
            let mut runner = StudyRunner::new(Target::Live(&mut cluster), common);
            let mut evaluator =
                Evaluator::new(&scenario, &mut runner, common.repeats, String::new())?;
            notes.extend(calibrate::measure_faults(
                &mut evaluator,
                &mut measurements,
            )?);
        }
        Ok((measurements, notes))
    });
    let stopped = cluster.stop();
    let (measurements, notes) = measured.map_err(error_of)?;
    stopped?;
    notes.iter().for_each(|note| (common.log)(note));
    Ok(measurements)
}

/// Servers on loopback addresses are taken to run on this machine.
fn hosts(cluster: &Cluster, cores: Option<u16>) -> Hosts {
    let is_loopback = |url: &str| {
        let address = url
            .rsplit(['/', ' ', '\''])
            .find(|part| !part.is_empty())
            .unwrap_or_default();
        ["127.", "localhost", "[::1]"]
            .iter()
            .any(|host| address.starts_with(host))
    };
    let option = cluster.option();
    let mut hosts = Hosts::default();
    hosts.shared = option.starts_with("--local") || option.split(',').all(is_loopback);
    hosts.cores = cores.or_else(|| {
        hosts
            .shared
            .then(|| worker_pool::threads(None).min(1_024) as u16)
    });
    hosts.description = match hosts.cores {
        Some(cores) if hosts.shared => format!("{cores} shared cores, {}", processor()),
        Some(cores) => format!("remote hosts with {cores} cores each"),
        None => "remote hosts, core count estimated".to_owned(),
    };
    hosts
}

fn processor() -> String {
    let info = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info
        .lines()
        .find_map(|line| Some(line.strip_prefix("model name")?.split_once(':')?.1.trim()));
    model.unwrap_or(std::env::consts::ARCH).replace("(R)", "")
}
