//! The candidates of a finding as a search space, in which a problem is a run that matches the capture.

use serde_json::{Value, json};
use tidegate_diagnose::{Candidate, Explanation, Finding, Kind, Replay, Sketch};
use tidegate_hunt::{Problem, Reproduction, Size, Space, Trial};

use crate::hunt::to_toml;
use crate::run::RealServer;
use crate::{RunOptions, RunResult, Target, Verdict};
use tidegate_report::printable;
use tidegate_scenario::Spec;

pub(super) struct Reproductions<'a> {
    finding: &'a Finding,
    sketch: &'a Sketch,
    candidates: Vec<Candidate>,
}

impl<'a> Reproductions<'a> {
    pub(super) fn new(finding: &'a Finding, sketch: &'a Sketch) -> Self {
        Self {
            finding,
            sketch,
            candidates: sketch.candidates(),
        }
    }

    pub(super) const fn candidates(&self) -> u64 {
        self.candidates.len() as u64
    }

    /// The scenario with its expectations, if `server` ends it as the capture ended and with the cause of `explanation`.
    pub(super) fn on_real_server(
        &self,
        document: Value,
        explanation: &Explanation,
        server: &RealServer,
    ) -> Option<String> {
        let result = self
            .replay_on(&document, Some(server))
            .filter(|result| shows(result, explanation))?;
        let document = with_expectations(document, &result, explanation.cause, explanation.meaning);
        Some(format!(
            "# Replay with {}\n{}{}",
            printable(&server.option()),
            server.comment(),
            to_toml(&document)
        ))
    }

    fn replay(&self, document: &Value) -> Option<RunResult> {
        self.replay_on(document, None)
    }

    /// Runs a scenario from its text, as `sim` would. `None` if it is invalid or its last frames differ.
    fn replay_on(&self, document: &Value, real_server: Option<&RealServer>) -> Option<RunResult> {
        let scenario = Spec::parse("reproduction", &to_toml(document)).ok()?;
        let mut replay = Replay::default();
        let result = crate::run::run(
            &scenario,
            Target::Simulator,
            RunOptions::default()
                .real_server(real_server)
                .observer(&mut replay),
        )
        .ok()?;
        self.sketch.matches(&replay).then_some(result)
    }
}

fn shows(result: &RunResult, explanation: &Explanation) -> bool {
    let stalls = result.stalls.iter().map(|stall| &stall.cause);
    let mut causes = stalls.chain(result.violations.iter().map(|violation| &violation.cause));
    match explanation.kind {
        // A run has no cause for a plain failure, but the last frames show it.
        Kind::Failed => result.verdict == Verdict::Failed,
        _ => causes.any(|cause| cause == explanation.cause),
    }
}

/// Makes a scenario expect what its run showed.
fn with_expectations(mut document: Value, result: &RunResult, cause: &str, meaning: &str) -> Value {
    document["about"] = format!("Reproduces a capture: {meaning}.").into();
    document["expect"] = json!({ "verdict": result.verdict });
    if result.verdict != Verdict::Failed {
        document["expect"]["causes"] = json!([cause]);
    }
    // Some warnings fail a run unless the file lists them.
    let failing = result
        .warnings
        .iter()
        .filter(|warning| result.unmet.contains(&warning.to_string()));
    document["expect"]["warnings"] = failing.map(|warning| warning.code.as_str()).collect();
    document
}

impl Space for Reproductions<'_> {
    type Case = Candidate;

    fn states(&self) -> &[&'static str] {
        &[]
    }

    fn generate(&self, seed: u64) -> Candidate {
        self.candidates[seed as usize]
    }

    fn check(&self, candidate: &Candidate) -> Trial {
        let mut trial = Trial::default();
        let Some(result) = self.replay(&self.sketch.document(candidate)) else {
            return trial;
        };
        for explanation in &self.finding.explanations {
            if explanation.can_be_reproduced()
                && explanation.profiles.contains(&candidate.profile())
                && shows(&result, explanation)
            {
                let id = format!("{}/{}", explanation.cause, candidate.trigger());
                trial.report(Problem::new(
                    explanation.kind.word(),
                    id,
                    explanation.meaning,
                ));
            }
        }
        trial
    }

    fn simplify(&self, candidate: &Candidate) -> Vec<Candidate> {
        candidate.simpler()
    }

    fn size(&self, candidate: &Candidate) -> Size {
        let faults = u64::from(candidate.trigger() != "none");
        Size::new(faults, self.sketch.messages(candidate))
    }

    fn reproduce(&self, candidate: &Candidate, problem: &Problem) -> Result<Reproduction, String> {
        let differs = || "the replay differs".to_owned();
        let cause = problem.id.split('/').next().unwrap_or_default();
        let document = self.sketch.document(candidate);
        let result = self.replay(&document).ok_or_else(differs)?;
        let document = with_expectations(document, &result, cause, &problem.cause);
        match self.replay(&document) {
            Some(result) if result.expected => Ok(Reproduction::new(to_toml(&document))),
            _ => Err(differs()),
        }
    }
}
