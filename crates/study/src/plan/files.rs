//! A plan as files: scenarios for `sim` and `live`, and those of its deployment.

use std::path::Path;

use serde_json::{Map, Value, json};
use tidegate_core::units::Bytes;
use tidegate_report::shell_word;
use tidegate_scenario::{Objective, SETTINGS_OF_REAL_SERVERS, Slo, SloMetric, Spec, replay_note};

use super::checks::{Check, Kind};
use super::deployment::Deployment;
use super::placement;
use super::problem::Problem;
use super::search::Rejected;
use super::space::Candidate;
use super::storage::Budget;
use super::verify::Passed;
use crate::StudyError;

pub(super) const SCENARIO: &str = "plan-scenario.toml";
pub(super) const DEGRADED: &str = "plan-degraded.toml";
pub(super) const CLOSEST: &str = "plan-closest.toml";
const SIMULATED_TABLES: [&str; 6] = ["cluster", "cpu", "disk", "network", "raft", "server"];
/// Both targets need these to validate a fault on a node or a zone.
const LAYOUT: [&str; 2] = ["cluster.nodes", "cluster.zones"];
const LIVE_STREAM_KEYS: [&str; 8] = [
    "max_age",
    "discard",
    "discard_new_per_subject",
    "duplicate_window",
    "retention",
    "compression",
    "placement",
    "extra",
];
/// `live` marks its streams with its own metadata, and neither setting affects a run.
const LABELS: [&str; 2] = ["description", "metadata"];
/// Long enough for the page cache's write-back and for Raft snapshots.
const CONFIRM_MINUTES: u32 = 10;
const DEGRADED_COMMENT: &str = "\
# The plan during its worst failure, for `tidegate sim`. The load starts once every stream has a leader again.
";

/// The names and contents of all files.
pub(super) fn all(problem: &Problem, best: &Passed) -> Result<Vec<(String, String)>, StudyError> {
    let comment = "# Written by `tidegate plan`, for `tidegate sim` and `tidegate live`.\n";
    let mut files = vec![(
        SCENARIO.to_owned(),
        comment.to_owned() + &scenario(problem, &best.candidate, &best.scenario)?,
    )];
    if let Some(check) = best.hardest(true) {
        let degraded = of_check(problem, &best.scenario, check);
        let text = DEGRADED_COMMENT.to_owned() + &scenario(problem, &best.candidate, &degraded)?;
        files.push((DEGRADED.to_owned(), text));
    }
    files.extend(Deployment::of(problem, best).files());
    Ok(files)
}

/// The name and contents of the scenario in which the closest candidate fails.
pub(super) fn closest(
    problem: &Problem,
    closest: &Rejected,
) -> Result<(String, String), StudyError> {
    let candidate = &closest.candidate;
    let at_peak = || {
        (
            candidate.first_window(problem),
            Check::healthy(Kind::Load, 0),
        )
    };
    let (window, check) = closest.run.clone().unwrap_or_else(at_peak);
    let failing = of_check(problem, &candidate.scenario(problem, &window)?, check);
    let comment = format!(
        "# Written by `tidegate plan`, which found no plan. This candidate came closest, and fails:\n# {}.\n",
        closest.unmet.reason.replace(char::is_control, " ")
    );
    Ok((
        CLOSEST.to_owned(),
        comment + &scenario(problem, candidate, &failing)?,
    ))
}

fn of_check(problem: &Problem, scenario: &Spec, check: Check) -> Spec {
    let mut trial = check.trial(problem, scenario);
    trial.scenario.config.seed = trial.seed;
    trial.scenario
}

pub(super) fn confirm_command(file: &str) -> String {
    format!(
        "tidegate live {} --context NAME --duration {CONFIRM_MINUTES}m --set warm_up=10s",
        shell_word(file)
    )
}

/// The objectives that only the simulator measures, if there are any.
pub(super) fn unmeasurable(slo: &Slo) -> Option<Slo> {
    let mut simulated = slo.clone();
    simulated.objectives.retain(is_simulated_only);
    (!simulated.objectives.is_empty()).then_some(simulated)
}

const fn is_simulated_only(objective: &Objective) -> bool {
    matches!(objective.metric, SloMetric::Stored(_))
}

/// The SLO for real servers, if they cannot measure all of the scenario's.
fn live_slo(scenario: &Spec) -> Option<String> {
    let mut slo: Slo = scenario.config.expect.slo.as_deref()?.parse().ok()?;
    unmeasurable(&slo)?;
    slo.objectives.retain(|it| !is_simulated_only(it));
    if slo.objectives.is_empty() {
        // Every plan promises this much.
        return Some("loss=0".to_owned());
    }
    Some(slo.to_string())
}

/// The keys that only one target applies go into its `[only.*]` table, so that neither warns about them.
fn scenario(
    problem: &Problem,
    candidate: &Candidate,
    scenario: &Spec,
) -> Result<String, StudyError> {
    let mut document = scenario.document()?;
    document["about"] = "Written by tidegate plan".into();
    if let Some(calibration) = calibration_path(&problem.original) {
        document["calibration"] = calibration.into();
    }
    let is_endless = |group: &&mut Value| group["messages"] == u32::MAX;
    let groups = document["publishers"].as_array_mut().into_iter().flatten();
    for group in groups.filter(is_endless) {
        // From format 2, `stop` implies both.
        if scenario.config.format >= 2 {
            take(group, |key| ["messages", "batches"].contains(&key));
        }
    }
    for fault in document["faults"].as_array_mut().into_iter().flatten() {
        // The defaults of frame and route faults are invalid on a kill.
        if fault["action"] == "kill" {
            take(fault, |key| !["action", "from", "server"].contains(&key));
        }
    }
    // Counts hold for one length only.
    take(&mut document["expect"], |key| {
        !["slo", "warnings", "errors"].contains(&key)
    });
    let mut simulated = Map::new();
    for table in SIMULATED_TABLES {
        let is_real = |key: &str| {
            let path = format!("{table}.{key}");
            SETTINGS_OF_REAL_SERVERS.contains(&path.as_str()) || LAYOUT.contains(&path.as_str())
        };
        simulated.insert(
            table.to_owned(),
            take(&mut document[table], |key| !is_real(key)),
        );
    }
    take(&mut document["stream"], |key| {
        LIVE_STREAM_KEYS.contains(&key) && key != "duplicate_window"
    });
    let stream = live_stream(problem, candidate)?;
    // Monitoring URLs may hold credentials.
    take(&mut document["live"], |key| key == "monitor");
    let live = json!({ "stream": stream, "expect": { "slo": live_slo(scenario) } });
    document["only"] = json!({ "sim": simulated, "live": live });
    prune(&mut document);
    let text =
        toml::to_string(&document).map_err(|error| StudyError::Environment(error.to_string()))?;
    Ok(match replay_note(&text) {
        Some(note) => format!("# Note: {note}.\n{text}"),
        None => text,
    })
}

/// The keys of the stream that apply only to real servers. They make a run there use the planned nodes and memory.
fn live_stream(problem: &Problem, candidate: &Candidate) -> Result<Value, StudyError> {
    let mut document = problem.live.document()?;
    let mut stream = take(&mut document["stream"], |key| {
        LIVE_STREAM_KEYS.contains(&key)
    });
    if placement::needs_tags(problem, candidate.nodes) {
        let suffix = if candidate.streams > 1 {
            "_{stream}"
        } else {
            ""
        };
        let tag = placement::stream_tag(&problem.stream.name) + suffix;
        stream["placement"] = json!(placement::with_tag(&problem.stream, tag));
    }
    take(&mut stream["extra"], |key| LABELS.contains(&key));
    let seconds = f64::from(60 * CONFIRM_MINUTES);
    let budget = Budget::of(problem, candidate);
    stream["max_bytes"] = json!(
        budget
            .confirmation_bytes(problem, &candidate.demand, seconds)
            .map(Bytes)
    );
    Ok(stream)
}

/// The absolute path of the user's calibration, since the plan is saved in another folder.
fn calibration_path(scenario: &Spec) -> Option<String> {
    let calibration = scenario.calibration().filter(|it| !it.is_reference())?;
    let is_override = scenario.is_overridden("calibration");
    let folder = Path::new(&scenario.file).parent().filter(|_| !is_override);
    let path = folder
        .unwrap_or_else(|| Path::new(""))
        .join(&calibration.name);
    Some(std::path::absolute(path).ok()?.to_str()?.to_owned())
}

/// Removes the selected keys of a table, and returns them.
fn take(table: &mut Value, select: impl Fn(&str) -> bool) -> Value {
    let Some(table) = table.as_object_mut() else {
        return Value::Null;
    };
    let (taken, kept) = std::mem::take(table)
        .into_iter()
        .partition(|(key, _)| select(key));
    *table = kept;
    Value::Object(taken)
}

/// Removes what TOML cannot express, and tables without keys.
fn prune(value: &mut Value) {
    match value {
        Value::Object(table) => {
            table.values_mut().for_each(prune);
            table.retain(|_, it| !it.is_null() && !it.as_object().is_some_and(Map::is_empty));
        }
        Value::Array(items) => items.iter_mut().for_each(prune),
        _ => {}
    }
}
