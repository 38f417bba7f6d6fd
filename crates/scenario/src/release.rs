//! Expresses a patch release as an earlier modelled version plus the bugs fixed since.

use serde_json::Value;

use super::{Defect, Settings};
use tidegate_model::nats::version::Release;

/// Adds the fixes of the release in `server.version` to `server.repaired`.
pub(super) fn apply_backports(settings: &mut Settings, written: &Value) {
    let release = written["server"]["version"]
        .as_str()
        .and_then(Release::parse);
    if let Some(source) = release.and_then(|release| release.backports)
        && let Some(server) = &mut settings.server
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
