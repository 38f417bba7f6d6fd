//! Which scenarios a command can run live.

use crate::Error;
use crate::hunt::{remove, to_toml};
use tidegate_scenario::{FaultAction, LiveServers, RunsIn, Spec};

/// The settings of a hunt's findings that only the model has.
const MODEL_SETTINGS: [&str; 7] = [
    "/server/all_repaired",
    "/server/repaired",
    "/server/defects",
    "/server/version",
    "/network/latency",
    "/network/route_latency",
    "/network/jitter",
];

/// The scenario without the model's bugs and latencies, so that any finding can be tried, and the keys that it had.
pub(crate) fn without_model_settings(scenario: Spec) -> Result<(Spec, Vec<String>), Error> {
    let mut document = scenario.document()?;
    let mut removed = Vec::new();
    for pointer in MODEL_SETTINGS {
        if remove(&mut document, pointer).is_some() {
            removed.push(pointer[1..].replace('/', "."));
        }
    }
    if removed.is_empty() {
        return Ok((scenario, removed));
    }
    let scenario = Spec::parse_for(&scenario.file, &to_toml(&document), RunsIn::Live)?;
    Ok((scenario, removed))
}

/// Like [`Spec::check_live`]. tidegate sees each frame of a command, so it can also drop, delay and duplicate them.
pub(crate) fn check_live_program(
    scenario: &Spec,
    servers: LiveServers,
    strict: bool,
) -> Result<Vec<String>, Error> {
    let refuse = |why: &str| Err(Error::Refused(format!("{}: --exec {why}", scenario.file)));
    if servers == LiveServers::Given {
        return refuse(
            "needs local servers, because the command decides what it publishes; use --local",
        );
    }
    let config = &scenario.config;
    let mut groups = config.publishers.iter();
    if !groups.all(|group| config.is_replaced_by_program(group))
        || !config.consumers.is_empty()
        || !config.probes.is_empty()
    {
        return refuse(
            "runs only fast or only atomic publishers live; remove the consumers, probes and other clients, or use \
             `tidegate sim --real-server`",
        );
    }
    let mut checked = scenario.clone();
    for fault in &mut checked.config.faults {
        if matches!(
            fault.action,
            FaultAction::Drop | FaultAction::Delay | FaultAction::Duplicate
        ) {
            // The check lets refused publishes pass, and errors keep their index.
            fault.refused = true;
        }
    }
    Ok(checked.check_live(servers, strict)?)
}
