//! Expresses a patch release as an earlier modelled version plus the bugs fixed since.

use serde_json::Value;

use crate::{Config, Defect};
use tidegate_model::nats::version::Release;

/// The first release of each series that shortens election timers after a leadership transfer.
const EARLY_CAMPAIGN: [&str; 2] = ["2.14.10", "2.15.3"];

/// Enables the election timers of the release in `server.version`. Format 1 keeps its traces.
pub(crate) fn apply_election_timers(config: &mut Config, written: &Value) {
    let version = written["server"]["version"].as_str().unwrap_or_default();
    if config.format >= 2 && EARLY_CAMPAIGN.contains(&version) {
        let raft = config.raft.get_or_insert_default();
        raft.early_campaign.get_or_insert(true);
    }
}

/// Adds the fixes of the release in `server.version` to `server.repaired`.
pub(crate) fn apply_backports(config: &mut Config, written: &Value) {
    let release = written["server"]["version"]
        .as_str()
        .and_then(Release::parse);
    if let Some(source) = release.and_then(|release| release.backports)
        && let Some(server) = &mut config.server
    {
        for fixed in [
            Defect::PlainSizeLate,
            Defect::Ping1CreatesBatch,
            Defect::BackwardSilent,
        ] {
            if !fixed.is_in(source)
                && !server.defects.contains(&fixed)
                && !server.repaired.contains(&fixed)
            {
                server.repaired.push(fixed);
            }
        }
    }
}
