//! Compares loss and gaps under leader and follower faults.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidegate_report::text::percent;
use tidegate_scenario::{InputError, Spec};

use super::measure::median;
use crate::{Evaluator, Forecast, Sample, StudyError, Trial};

/// A single run varies by half of the mean.
const LIVE_REPEATS: usize = 5;
const SIMULATED_REPEATS: usize = 20;

/// A load that any machine carries, so that loss depends on the outage alone.
const LOAD: &str = "stream.replicas=3 publishers.0.count=16 publishers.0.payload=128 publishers.0.gap=ok \
    publishers.0.arrival=constant publishers.0.rate_per_second=250 publishers.0.ack_timeout=20s \
    publishers.0.ping_interval=500ms expect.errors=[503,10208]";

/// The name, the fault's keys and the end of the load.
const SETTINGS: [(&str, &str, &str); 5] = [
    ("leader steps down", "action='step-down'", "1500ms"),
    (
        "follower killed",
        "action='kill',role='follower',until='1s'",
        "1500ms",
    ),
    (
        "leader restarted",
        "action='restart',role='leader',until='1s'",
        "1500ms",
    ),
    (
        "leader killed",
        "action='kill',role='leader',until='1500ms'",
        "2s",
    ),
    (
        "rolling restart",
        "action='rolling-restart',down_for='300ms'",
        "6s",
    ),
];

/// What one run lost, or the mean of several.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct Damage {
    /// Lost messages.
    pub(super) lost: f64,
    /// Reported gaps.
    pub(super) gaps: f64,
}

impl Damage {
    fn of(sample: &Sample) -> Option<Self> {
        Some(Self {
            lost: sample.lost? as f64,
            gaps: sample.gaps as f64,
        })
    }

    fn mean(runs: &[Self]) -> Self {
        let mean = |count: Count| runs.iter().map(count).sum::<f64>() / runs.len().max(1) as f64;
        Self {
            lost: mean(LOST),
            gaps: mean(GAPS),
        }
    }
}

/// Selects a count.
pub(super) type Count = fn(&Damage) -> f64;
pub(super) const LOST: Count = |damage| damage.lost;
pub(super) const GAPS: Count = |damage| damage.gaps;

/// The live runs of one setting.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct FaultRuns {
    /// The load and its fault.
    setting: String,
    /// What each run lost.
    runs: Vec<Damage>,
}

/// The means of one setting in both worlds.
#[derive(Serialize, JsonSchema)]
pub(super) struct FaultPoint {
    /// The load and its fault.
    pub(super) setting: &'static str,
    /// The mean on real servers.
    pub(super) live: Damage,
    /// The mean in the simulator.
    pub(super) simulated: Damage,
}

impl FaultPoint {
    /// Means below one count as one, so that the error stays finite.
    pub(super) fn error(&self, count: Count) -> f64 {
        count(&self.simulated).max(1.0) / count(&self.live).max(1.0) - 1.0
    }
}

/// Runs each fault on local servers, in interleaved rounds.
pub(super) fn measure(evaluator: &mut Evaluator<'_>) -> Result<Vec<FaultRuns>, StudyError> {
    let rounds = evaluator.repeats.unwrap_or(LIVE_REPEATS);
    let mut forecast = Forecast::default();
    let mut all = Vec::new();
    for (name, fault, stop) in SETTINGS {
        let scenario = scenario(evaluator.scenario, fault, stop)?;
        forecast.add(&scenario, rounds);
        let (setting, runs) = (name.to_owned(), Vec::new());
        all.push((scenario, FaultRuns { setting, runs }));
    }
    evaluator.runner.begin(forecast);
    for round in 0..rounds {
        for (scenario, measured) in &mut all {
            match evaluator.run_one(scenario, round) {
                Ok(sample) => measured.runs.extend(Damage::of(&sample)),
                Err(StudyError::Environment(why)) => {
                    let note = format!("A run of \"{}\" is left out: {why}.", measured.setting);
                    evaluator.header.notes.push(note);
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(all.into_iter().map(|(_, measured)| measured).collect())
}

/// Simulates the settings that were measured.
pub(super) fn compare(
    evaluator: &mut Evaluator<'_>,
    base: &Spec,
    measured: &[FaultRuns],
) -> Result<Vec<FaultPoint>, StudyError> {
    let mut points = Vec::new();
    for (setting, fault, stop) in SETTINGS {
        let is_measured = |one: &&FaultRuns| one.setting == setting && !one.runs.is_empty();
        let Some(live) = measured.iter().find(is_measured) else {
            continue;
        };
        let scenario = scenario(base, fault, stop)?;
        let mut simulated = Vec::new();
        evaluator.run(
            SIMULATED_REPEATS,
            |repeat| Trial::new(scenario.clone(), repeat),
            |_, sample| simulated.extend(Damage::of(&sample)),
        )?;
        points.push(FaultPoint {
            setting,
            live: Damage::mean(&live.runs),
            simulated: Damage::mean(&simulated),
        });
    }
    Ok(points)
}

/// The errors of loss and gaps in a sentence, if faults were measured.
pub(super) fn summary(points: &[FaultPoint]) -> Option<String> {
    let [lost, gaps] = [LOST, GAPS].map(|count| {
        let errors = || points.iter().map(|point| point.error(count).abs());
        let (typical, worst) = (median(errors()), errors().fold(0.0, f64::max));
        format!(
            "{} at the median and {} at worst",
            percent(typical),
            percent(worst)
        )
    });
    let count = points.len();
    (count > 0).then(|| {
        format!("Under {count} faults, the error of mean loss is {lost}, and of gaps {gaps}.")
    })
}

fn scenario(base: &Spec, fault: &str, stop: &str) -> Result<Spec, InputError> {
    let keys = format!("{LOAD} publishers.0.stop={stop} faults=[{{from='500ms',{fault}}}]");
    let mut scenario = base.clone();
    scenario.apply_set(&keys.split(' ').collect::<Vec<_>>())?;
    Ok(scenario)
}
