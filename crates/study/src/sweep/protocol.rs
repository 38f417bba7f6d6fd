//! A sweep over the scenario of any [`Protocol`].

use std::path::Path;
use std::sync::atomic::AtomicBool;

use serde_json::json;
use tidegate_core::protocol::{Control, Outcome, Protocol, Verdict};
use tidegate_core::seed::Seed;
use tidegate_scenario::{InputError, ProtocolScenario};

use super::{DEFAULT_REPEATS, Journal, Rounds, Sweep, count_points, indices};
use crate::header::Header;
use crate::sample::Status;
use crate::{Sample, StudyError, Vary};

/// A sweep whose caller executes the [`remaining`](Self::remaining) runs and records them in order.
pub struct ProtocolSweep<'a, P> {
    base: &'a ProtocolScenario<P>,
    dimensions: &'a [Vary],
    header: Header,
    rounds: Rounds,
}

impl<'a, P: Protocol> ProtocolSweep<'a, P> {
    /// Validates every point, and resumes from the `journal` folder if it holds the same sweep.
    ///
    /// # Errors
    /// A point is invalid, the grid is too large, or the journal is unreadable.
    pub fn new(
        base: &'a ProtocolScenario<P>,
        dimensions: &'a [Vary],
        repeats: Option<usize>,
        replay: &str,
        journal: Option<&Path>,
    ) -> Result<Self, StudyError> {
        let repeats = repeats.unwrap_or(DEFAULT_REPEATS);
        let points = count_points(dimensions, repeats)?;
        let mut common = variant(base, dimensions, points - 1)?.describe();
        for point in 0..points {
            let traits = variant(base, dimensions, point)?.describe();
            common.retain(|part| traits.contains(part));
        }
        let mut header = Header::simulated(
            P::NAME,
            base.file(),
            &format!("{:016x}", base.config_hash()),
            replay,
        );
        header.workload = common.join(", ");
        header.seed = base.settings.seed().0;
        header.notes.push(P::CAVEAT.to_owned());
        let rounds = Rounds::resume(
            points,
            repeats,
            journal.map(|folder| Journal::new(folder, &json!(header))),
        )?;
        Ok(Self {
            base,
            dimensions,
            header,
            rounds,
        })
    }

    /// The number of runs left, and a function that returns the settings and seed of each.
    pub fn remaining(
        &self,
    ) -> (
        usize,
        impl Fn(usize) -> Result<(P, Seed), StudyError> + Sync + use<'a, P>,
    ) {
        let (base, dimensions) = (self.base, self.dimensions);
        let (points, done) = (self.rounds.samples.len(), self.rounds.runs);
        let trial = move |index: usize| {
            let settings = variant(base, dimensions, (done + index) % points)?;
            let seed = Seed(
                settings
                    .seed()
                    .0
                    .wrapping_add(((done + index) / points) as u64),
            );
            Ok((settings, seed))
        };
        (points * self.rounds.repeats - done, trial)
    }

    /// Executes one run.
    ///
    /// # Errors
    /// It was stopped.
    pub fn execute(settings: &P, seed: Seed, stop: &AtomicBool) -> Result<Sample, StudyError> {
        let mut control = Control::default();
        control.stop = Some(stop);
        let outcome = settings.simulate(seed, control);
        if outcome.partial {
            Err(StudyError::Cancelled)
        } else {
            Ok(sample(&outcome))
        }
    }

    /// Records the next run.
    ///
    /// # Errors
    /// The journal cannot be written.
    pub fn record(&mut self, sample: Sample) -> Result<(), StudyError> {
        self.rounds.record(sample)
    }

    /// The result so far, unless no run has finished.
    pub fn finish(mut self) -> Option<Sweep> {
        self.header.runs = self.rounds.runs;
        self.header.partial = self.rounds.runs < self.rounds.samples.len() * self.rounds.repeats;
        (self.rounds.runs > 0).then(|| self.rounds.finish(self.header, self.dimensions, P::LATENCY))
    }
}

fn variant<P: Protocol>(
    base: &ProtocolScenario<P>,
    dimensions: &[Vary],
    point: usize,
) -> Result<P, InputError> {
    let chosen = dimensions.iter().zip(indices(dimensions, point));
    let overrides: Vec<_> = chosen
        .map(|(vary, index)| format!("{}={}", vary.key, vary.values[index]))
        .collect();
    Ok(base.with("--vary", &overrides)?.settings)
}

fn sample(outcome: &Outcome) -> Sample {
    Sample {
        status: match outcome.verdict {
            Verdict::Pass => Status::Ok,
            Verdict::Failed => Status::Failed,
            Verdict::Stall => Status::Stall,
            Verdict::Violation => Status::Violation,
        },
        problem: outcome
            .findings
            .first()
            .map(|finding| finding.message.clone()),
        throughput_per_second: outcome.throughput_per_second.unwrap_or(0.0),
        p50_ns: outcome.latency_ns.map(|latency| latency.p50 as f64),
        p99_ns: outcome.latency_ns.map(|latency| latency.p99 as f64),
        p999_ns: outcome.latency_ns.map(|latency| latency.p999 as f64),
        ..Sample::default()
    }
}
