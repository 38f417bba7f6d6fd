//! Asks whether a real server does what the model did.
//!
//! A real server's CPU takes no time and its elections follow other random numbers, so a race that the model hit may need
//! a slightly different seed or time. The search therefore tries the scenario itself and then its neighbours.

use rand::RngExt as _;
use serde_json::Value;

use crate::Error;
use crate::hunt::{items_mut, remove};
use crate::run::RealServer;
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_core::units::Span;
use tidegate_hunt::Confirmed;
use tidegate_scenario::{RunsIn, Spec};

/// Half of them shift the faults, and half bring them forward. A race that a seventh of either half hits is missed in 1 %
/// of searches.
const ATTEMPTS: u64 = 60;
/// Without CPU and disk time, a closed loop ends up to this many times sooner than in the model.
const MAX_SPEED_UP: f64 = 20.0;
/// How far a fault is moved, in microseconds: from a part of a round trip to the time of a leader transfer.
const SHIFTS: [u64; 9] = [0, 20, 50, 100, 200, 400, 1_000, 5_000, 30_000];
/// Keys that describe the model's run, and repairs. A bug that remains on a repaired server needs no repair to show.
const DROPPED: [&str; 6] = [
    "/about",
    "/expect",
    "/live",
    "/only",
    "/server/all_repaired",
    "/server/repaired",
];

/// A saved scenario of the model, as a real server would run it.
pub(crate) struct Trial {
    /// The scenario as it was saved.
    pub(crate) scenario: Spec,
    document: Value,
}

/// The answer, and the run that gave it.
pub(crate) struct Confirmation<T> {
    pub(crate) label: Confirmed,
    /// The answer in a sentence.
    pub(crate) summary: String,
    pub(crate) run: Option<T>,
}

impl<T> Confirmation<T> {
    pub(crate) fn not_applicable(why: &str) -> Self {
        Self {
            label: Confirmed::NotApplicable,
            summary: format!("Not applicable to a real server: {why}."),
            run: None,
        }
    }
}

impl Trial {
    /// Reads a saved scenario. The error says what a real server cannot do.
    pub(crate) fn of(text: &str) -> Result<Self, String> {
        let read = || {
            let scenario = Spec::parse_for("scenario", text, RunsIn::Sim)?;
            let mut document = scenario.document()?;
            for pointer in DROPPED {
                remove(&mut document, pointer);
            }
            let scenario = Spec::parse("scenario", &crate::hunt::to_toml(&document))?;
            Ok::<_, Error>(Self { scenario, document })
        };
        let trial = read().map_err(|error| error.to_string())?;
        match trial.scenario.config.not_on_real_server(&trial.document) {
            Some((key, why)) => Err(format!(
                "{key} {}",
                why.split(';').next().unwrap_or_default()
            )),
            None => Ok(trial),
        }
    }

    /// The release that the model stood for.
    pub(crate) fn version(&self) -> &'static str {
        self.scenario
            .config
            .server
            .clone()
            .unwrap_or_default()
            .version
            .text()
    }

    /// Passes the scenario and then its neighbours to `run`, until one shows the same on `server`.
    pub(crate) fn search<T>(
        &self,
        server: &RealServer,
        mut run: impl FnMut(Value) -> Option<T>,
    ) -> Confirmation<T> {
        let is_modelled = server.source() == self.version();
        let doubt = if is_modelled {
            "The model may be wrong".to_owned()
        } else {
            format!(
                "It may have a fix that {} lacks, the model may be wrong",
                self.version()
            )
        };
        let server = server.name();
        let found =
            (0..ATTEMPTS).find_map(|attempt| Some((attempt, run(self.neighbour(attempt))?)));
        let (label, summary) = match &found {
            Some((0, _)) => (Confirmed::Confirmed, format!("Confirmed on {server}.")),
            Some(_) => (
                Confirmed::Confirmed,
                format!("Confirmed on {server}, with another seed or other fault times."),
            ),
            None => (
                Confirmed::NotConfirmed,
                format!(
                    "Not confirmed on {server} in {ATTEMPTS} runs with nearby seeds and fault times. \
                     {doubt}, or the race may need CPU time, disk time or preemption."
                ),
            ),
        };
        Confirmation {
            label,
            summary,
            run: found.map(|(_, run)| run),
        }
    }

    /// The scenario with another seed, and each fault moved without changing its length. Attempt 0 changes nothing.
    fn neighbour(&self, attempt: u64) -> Value {
        let mut document = self.document.clone();
        if attempt == 0 {
            return document;
        }
        document["seed"] = attempt.into();
        let mut random = Seed(attempt).generator("confirmation", 0);
        let speed_up = MAX_SPEED_UP.powf(random.random_range(0.0..1.0));
        for fault in items_mut(&mut document, "faults").filter(|fault| fault["frame"].is_null()) {
            let time = |key: &str| Some(fault[key].as_str()?.parse::<Span>().ok()?.0);
            let (from, until) = (time("from").unwrap_or(Time::ZERO), time("until"));
            let shift = Time::from_micros(SHIFTS[random.random_range(0..SHIFTS.len())]);
            let moved = if attempt.is_multiple_of(2) {
                Time::from_micros((from.as_nanos() as f64 / 1e3 / speed_up) as u64)
            } else if random.random() {
                from + shift
            } else {
                from.since(shift)
            };
            fault["from"] = Span(moved).to_string().into();
            if let Some(until) = until {
                fault["until"] = Span(moved + until.since(from)).to_string().into();
            }
        }
        document
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_keep_the_length_of_a_fault() {
        let text = "server.all_repaired = true\nfaults = [{ action = 'kill', from = '1ms', until = '2s' }]\n[[publishers]]\n";
        let trial = Trial::of(text).unwrap();
        let times: std::collections::BTreeSet<_> = (0..ATTEMPTS)
            .map(|attempt| {
                let config = trial
                    .scenario
                    .resolve_variant(&trial.neighbour(attempt))
                    .unwrap();
                let (from, until) = (
                    config.faults[0].from.unwrap().0,
                    config.faults[0].until.unwrap().0,
                );
                assert_eq!(until.since(from), Time::from_millis(1_999));
                from
            })
            .collect();
        assert!(times.len() > 5, "{times:?}");
    }

    #[test]
    fn disk_fault_is_not_applicable() {
        let text =
            "faults = [{ action = 'hold-disk', from = '1ms', until = '2s' }]\n[[publishers]]\n";
        let why = Trial::of(text).err().unwrap();
        assert!(
            why.starts_with("faults[0].action \"hold-disk\" cannot apply"),
            "{why}"
        );
    }
}
