//! The one way to run a scenario: every command, and every user of the library, calls [`run_report`].

mod cancel;
mod cluster;
mod error;
mod live;
mod notes;
mod options;
mod program;
mod real_server;
mod record;
mod saturation;
mod simulated;
mod stopwatch;
mod usage;

pub use cancel::Cancel;
pub use cluster::Cluster;
pub use error::Error;
pub use options::RunOptions;
pub(crate) use program::live::{check_live_program, without_model_settings};
pub(crate) use program::{Launcher, ORBIT, RedactedCommand, ShellCommand, environment, signal_of};
pub(crate) use real_server::RealServer;

use tidegate_report::{RunReport, RunResult};
use tidegate_scenario::{LiveServers, RunsIn, Spec, replay_note};

/// Where a scenario runs.
#[non_exhaustive]
pub enum Target<'a> {
    /// The deterministic simulator.
    Simulator,
    /// Real servers.
    Live(&'a mut Cluster),
}

/// Like [`run_report`], without the report's details.
pub(crate) fn run(
    scenario: &Spec,
    target: Target<'_>,
    options: RunOptions<'_>,
) -> Result<RunResult, Error> {
    run_report(scenario, target, options).map(|report| report.result)
}

/// See [`crate::run_report()`].
pub(crate) fn run_report(
    scenario: &Spec,
    target: Target<'_>,
    options: RunOptions<'_>,
) -> Result<RunReport, Error> {
    let strict = options.strict;
    let is_default_replay = options.replay.is_none() && options.publisher.is_none();
    let servers = match &target {
        Target::Simulator => None,
        Target::Live(cluster) => Some(cluster.kind()),
    };
    let is_unverified = !options.verify && servers.is_some();
    let scenario = scenario.for_world(servers.map_or(RunsIn::Sim, |_| RunsIn::Live))?;
    let real_server = options.real_server.clone();
    let scenario = match &real_server {
        Some(server) => server.adapt(&scenario)?,
        None => scenario,
    };
    let mut result = match target {
        Target::Simulator if real_server.is_some() => simulated::run(&scenario, options),
        Target::Simulator => simulated::run(&scenario, options)
            .map(|result| record::name_calibration(&scenario, result)),
        Target::Live(_) if options.publisher.is_some() => Err(Error::Refused(
            "RunOptions::publisher needs Target::Simulator".to_owned(),
        )),
        Target::Live(cluster) => live::run(&scenario, cluster, options),
    }?;
    if is_default_replay {
        // These options decide whether the run meets its expectations.
        if strict {
            result.replay.push_str(" --strict");
        }
        if is_unverified {
            result.replay.push_str(" --no-verify");
        }
    }
    let needs = replay_note(&result.replay);
    result.notes.extend(needs);
    // Real servers have none of the model's simplifications.
    let own = real_server.map(|_| LiveServers::Own(scenario.config.server_count()));
    notes::add_caveats(&scenario, servers.or(own), &mut result);
    if strict {
        result.fail_on_warnings();
    }
    Ok(result)
}
