//! The server policies that a study compares, each as the overrides that select it.

use std::path::Path;

use serde::Serialize;
use serde_json::{Value, json};
use tidegate_scenario::{InputError, ServerSettings, Spec};

use crate::vary::{combinations, variant};
use crate::{StudyError, Vary};

const MAX_POLICIES: usize = 200;

/// A named server policy.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Policy {
    pub(super) name: String,
    /// Values for `--set`, on a scenario with nats-server's policy.
    pub(super) overrides: Vec<String>,
}

impl Policy {
    fn of(name: String, scenario: &Spec) -> Self {
        let mut overrides = Vec::new();
        let table = json!(scenario.config.policy);
        for (key, value) in table.as_object().into_iter().flatten() {
            match value {
                Value::Object(parameters) => overrides.extend(
                    parameters
                        .iter()
                        .map(|(name, value)| format!("policy.{key}.{name}={value}")),
                ),
                value => overrides.push(format!("policy.{key}={value}")),
            }
        }
        overrides.extend(server_keys(scenario).map(|(key, own, _)| format!("server.{key}={own}")));
        Self { name, overrides }
    }

    pub(super) fn apply(&self, scenario: &Spec) -> Result<Spec, InputError> {
        let mut scenario = scenario.clone();
        scenario.apply_set(&self.overrides)?;
        Ok(scenario)
    }
}

/// The flow keys of `[server]` that differ from nats-server's, with both values.
fn server_keys(scenario: &Spec) -> impl Iterator<Item = (&'static str, Value, Value)> {
    let own = json!(scenario.config.server.clone().unwrap_or_default());
    let default = json!(ServerSettings::default());
    let keys =
        ["flow_total", "flow_policy"].map(|key| (key, own[key].clone(), default[key].clone()));
    keys.into_iter().filter(|(_, own, default)| own != default)
}

pub(super) fn has_own(scenario: &Spec) -> bool {
    !Policy::of(String::new(), scenario).overrides.is_empty()
}

/// The scenario with nats-server's own policy.
pub(super) fn without_policy(scenario: &Spec) -> Result<Spec, InputError> {
    let resets = server_keys(scenario).map(|(key, _, default)| format!("server.{key}={default}"));
    let table = scenario
        .config
        .policy
        .is_some()
        .then(|| "policy={}".to_owned());
    let mut scenario = scenario.clone();
    scenario.apply_set(&resets.chain(table).collect::<Vec<_>>())?;
    Ok(scenario)
}

/// nats-server's policy, then every combination of `axes` on each of `files` or, without any, on the workloads' own.
/// Empty if client settings are to be compared instead.
pub(super) fn candidates(
    workloads: &[Spec],
    files: &[Spec],
    axes: &[Vary],
) -> Result<Vec<Policy>, StudyError> {
    if files.is_empty() && axes.is_empty() {
        return Ok(Vec::new());
    }
    let sources = if files.is_empty() { workloads } else { files };
    let points = combinations(axes).take(MAX_POLICIES + 1);
    if points.count() * files.len().max(1) > MAX_POLICIES {
        return Err(StudyError::Usage(format!(
            "at most {MAX_POLICIES} policies can be compared; use fewer values"
        )));
    }
    let mut policies = vec![Policy {
        name: "nats-server".to_owned(),
        overrides: Vec::new(),
    }];
    for source in sources {
        let stem = Path::new(&source.file).file_stem().unwrap_or_default();
        let is_named = !files.is_empty() || sources.len() > 1;
        if axes.is_empty() && !has_own(source) {
            return Err(StudyError::Usage(format!(
                "{}: has nats-server's own policy; add [policy], server.flow_total or server.flow_policy",
                source.file
            )));
        }
        for point in combinations(axes) {
            let values = axes.iter().zip(&point);
            let values = values.map(|(axis, index)| {
                let key = axis.key.rsplit('.').next().unwrap_or_default();
                format!("{key}={}", axis.values[*index])
            });
            let name = is_named.then(|| stem.to_string_lossy().into_owned());
            let mut name = name.into_iter().chain(values).collect::<Vec<_>>().join(" ");
            if policies.iter().any(|other| other.name == name) {
                name += &format!(" ({})", policies.len());
            }
            let policy = Policy::of(name, &variant(source, axes, &point)?);
            if !policies
                .iter()
                .any(|other| other.overrides == policy.overrides)
            {
                policies.push(policy);
            }
        }
    }
    Ok(policies)
}
