//! The differences between the settings of two runs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::SideDigest;

/// The maximum number of differences listed.
const DIFFERENCES: usize = 12;

/// The settings in which the first runs of two sides differ, in one sentence; none if they do not.
pub(super) fn differing_settings(baseline: &SideDigest, candidate: &SideDigest) -> Option<String> {
    let (base, new) = (baseline.sample.first()?, candidate.sample.first()?);
    if base.world != new.world {
        return Some(format!(
            "the baseline ran in {}, the candidate in {}, so differences include modelling error",
            base.world.as_str(),
            new.world.as_str()
        ));
    }
    if base.config_hash == new.config_hash {
        return None;
    }
    let (mut before, mut after) = (BTreeMap::new(), BTreeMap::new());
    for (side, leaves) in [(baseline, &mut before), (candidate, &mut after)] {
        gather_leaves(&side.config.as_ref()?.to_document(), "", leaves);
        // As in the config hash, a calibration counts through its values, not through its path.
        leaves.remove("calibration");
    }
    let keys: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let shown = |leaves: &BTreeMap<String, String>, key: &String| {
        leaves
            .get(key)
            .cloned()
            .unwrap_or_else(|| "none".to_owned())
    };
    let mut differing: Vec<String> = keys
        .into_iter()
        .filter(|key| before.get(*key) != after.get(*key))
        .map(|key| {
            format!(
                "{key} from {} to {}",
                shown(&before, key),
                shown(&after, key)
            )
        })
        .collect();
    let more = differing.len().saturating_sub(DIFFERENCES);
    differing.truncate(DIFFERENCES);
    let more = if more > 0 {
        format!(", and {more} more")
    } else {
        String::new()
    };
    (!differing.is_empty()).then(|| format!("settings differ: {}{more}", differing.join(", ")))
}

/// Collects every scalar of a document by its dotted path.
fn gather_leaves(value: &Value, path: &str, leaves: &mut BTreeMap<String, String>) {
    let below = |key: &str| {
        if path.is_empty() {
            key.to_owned()
        } else {
            format!("{path}.{key}")
        }
    };
    match value {
        Value::Object(object) => {
            for (key, value) in object {
                gather_leaves(value, &below(key), leaves);
            }
        }
        Value::Array(items) => {
            for (index, value) in items.iter().enumerate() {
                gather_leaves(value, &below(&index.to_string()), leaves);
            }
        }
        Value::Null => {}
        Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            leaves.insert(path.to_owned(), value.to_string());
        }
    }
}
