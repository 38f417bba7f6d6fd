//! Runs every combination of the values of some keys.

mod protocol;
mod report;

use std::path::Path;

use schemars::JsonSchema;
use serde::ser::SerializeSeq as _;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

pub use self::protocol::ProtocolSweep;
use crate::evaluator::slo_of;
use crate::header::Header;
use crate::journal::Journal;
use crate::sample::{Status, Summary};
use crate::vary::{MAX_VALUES, check_distinct, count_combinations, indices};
use crate::{Evaluator, Forecast, Sample, StudyError, Trial, Vary, workload};

/// The fewest seeds that give a usable confidence interval.
const DEFAULT_REPEATS: usize = 3;
const MAX_RUNS: usize = MAX_VALUES;

/// The measurements at every combination of values.
#[derive(Serialize, JsonSchema)]
pub struct Sweep {
    #[serde(flatten)]
    header: Header,
    /// The varied keys.
    keys: Vec<String>,
    /// The runs per point.
    repeats: usize,
    /// Which latency `p50_ns`, `p99_ns` and `p999_ns` hold.
    latency: &'static str,
    /// One point per combination of values. The last key varies fastest.
    #[schemars(with = "Vec<Point<'static>>")]
    points: Grid,
}

/// One combination of values. Its figures are means over the repeats.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct SweepPoint {
    /// The value of each varied key, in the order of the keys.
    pub values: Vec<String>,
    /// Whether every run carried its load and met the SLO.
    pub is_ok: bool,
    /// Acknowledged messages per second.
    pub throughput_per_second: f64,
    /// Response time for open-loop load, otherwise ack latency.
    pub p99_ns: Option<f64>,
    /// The fraction of messages that gaps reported missing.
    pub gap_rate: Option<f64>,
}

impl Sweep {
    /// The points, with the last key varying fastest. An interrupted sweep lacks the end.
    pub fn points(&self) -> impl Iterator<Item = SweepPoint> {
        let summaries = self.points.summaries.iter().enumerate();
        summaries.map(|(point, summary)| SweepPoint {
            values: self.values(point).cloned().collect(),
            is_ok: summary.status == Status::Ok,
            throughput_per_second: summary.throughput(),
            p99_ns: summary.p99_ns.map(|p99| p99.mean),
            gap_rate: summary.gap_rate.map(|rate| rate.mean),
        })
    }

    fn values(&self, point: usize) -> impl Iterator<Item = &String> {
        let dimensions = &self.points.dimensions;
        dimensions
            .iter()
            .zip(indices(dimensions, point))
            .map(|(vary, index)| &vary.values[index])
    }
}

struct Grid {
    dimensions: Vec<Vary>,
    /// The last dimension varies fastest. An interrupted sweep lacks the end.
    summaries: Vec<Summary>,
}

/// Runs the grid. With a `journal` folder, finished runs are saved there, and the same sweep resumes from them.
///
/// # Errors
/// A point is invalid, the grid is too large, or the first run failed.
pub fn run(
    evaluator: &mut Evaluator<'_>,
    dimensions: &[Vary],
    journal: Option<&Path>,
) -> Result<Sweep, StudyError> {
    let repeats = evaluator.repeats.unwrap_or(DEFAULT_REPEATS);
    let points = count_points(dimensions, repeats)?;
    let base = evaluator.scenario;
    let variants = evaluator.variants(base, 0);
    let scenario = |point| variants.at(dimensions, &indices(dimensions, point));
    if scenario(0)?.calibration() != scenario(points - 1)?.calibration() {
        evaluator.header.calibration = Some("each point's own calibration".to_owned());
    }
    // The extremes are the likeliest to be invalid, so a large grid fails quickly.
    evaluator.header.workload = workload::describe(
        evaluator.header.world,
        &[scenario(0)?, scenario(points - 1)?],
    );
    evaluator.describe_hardware(&scenario(0)?, &scenario(points - 1)?);

    let journal = journal.map(|folder| {
        Journal::new(
            folder,
            &json!([evaluator.header, evaluator.runner.target()]),
        )
    });
    let mut rounds = Rounds::resume(points, repeats, journal)?;
    let resumed = rounds.resumed;
    rounds
        .restart
        .iter()
        .for_each(|note| evaluator.runner.log(note));
    let mut forecast = Forecast::default();
    for (point, finished) in rounds.samples.iter().enumerate() {
        let scenario = scenario(point)?;
        evaluator.check(&scenario)?;
        evaluator.note_ignored_keys(&scenario);
        if scenario.config.expect.slo != base.config.expect.slo {
            evaluator.header.slo = Some("their own SLO".to_owned());
        }
        forecast.add(&scenario, repeats - finished.len());
    }
    evaluator.runner.begin(forecast);
    let first_seed = evaluator.first_seed();
    let trial = |index: usize| {
        let run = resumed + index;
        let mut trial = Trial::new(scenario(run % points)?, run / points).seeded_from(first_seed);
        trial.slo = Some(slo_of(&trial.scenario)?.unwrap_or_default());
        Ok(trial)
    };
    let outcome = evaluator
        .runner
        .run(forecast.runs, &evaluator.slo, &trial, &mut |_, sample| {
            rounds.record(sample)
        });
    evaluator.header.runs = rounds.runs;
    let latency = workload::latency_name(&scenario(0)?.config);
    Ok(rounds.finish(evaluator.finish(outcome)?, dimensions, latency))
}

/// The samples of a sweep. Each round runs every point once, so drift of a live cluster affects all
/// points alike.
///
/// A sweep never asks for a run twice, and it also resumes on real servers and for other protocols. So it bypasses
/// the evaluator's cache, and its journal identifies runs by their order.
struct Rounds {
    /// By point.
    samples: Vec<Vec<Sample>>,
    repeats: usize,
    journal: Option<Journal<Sample>>,
    resumed: usize,
    /// Set if only another version's journal was found.
    restart: Option<String>,
    runs: usize,
}

impl Rounds {
    fn resume(
        points: usize,
        repeats: usize,
        mut journal: Option<Journal<Sample>>,
    ) -> Result<Self, StudyError> {
        let mut samples: Vec<_> = (0..points).map(|_| Vec::with_capacity(repeats)).collect();
        let mut resumed = 0;
        if let Some(journal) = &mut journal {
            journal.replay(points * repeats, |sample| {
                samples[resumed % points].push(sample);
                resumed += 1;
            })?;
        }
        let restart = journal.as_ref().filter(|_| resumed == 0);
        Ok(Self {
            restart: restart.and_then(Journal::of_another_version),
            samples,
            repeats,
            journal,
            resumed,
            runs: resumed,
        })
    }

    fn record(&mut self, mut sample: Sample) -> Result<(), StudyError> {
        sample.nodes = Vec::new();
        if let Some(journal) = &mut self.journal {
            journal.append(&sample)?;
        }
        let point = self.runs % self.samples.len();
        self.samples[point].push(sample);
        self.runs += 1;
        Ok(())
    }

    fn finish(self, mut header: Header, dimensions: &[Vary], latency: &'static str) -> Sweep {
        let Self {
            samples,
            repeats,
            journal,
            resumed,
            restart,
            ..
        } = self;
        header.notes.extend(restart);
        if resumed > 0 {
            header.notes.push(format!(
                "Resumed after {resumed} runs of an interrupted sweep."
            ));
        }
        header.note_method(format!(
            "Runs per point: {repeats}. Figures are means, ± their 95 % confidence interval; the status is that of the worst run."
        ));
        if let Some(journal) = journal {
            header.close_journal(journal);
        }
        let finished = samples
            .into_iter()
            .take_while(|samples| !samples.is_empty());
        let mut summaries: Vec<_> = finished.map(|samples| Summary::of(&samples)).collect();
        if header.protocol.is_some() {
            // These are not measured, rather than zero.
            for summary in &mut summaries {
                (
                    summary.bytes_per_second,
                    summary.longest_wait_ns,
                    summary.gap_rate,
                ) = (None, None, None);
            }
        }
        Sweep {
            header,
            keys: dimensions.iter().map(|vary| vary.key.clone()).collect(),
            repeats,
            latency,
            points: Grid {
                dimensions: dimensions.to_vec(),
                summaries,
            },
        }
    }
}

fn count_points(dimensions: &[Vary], repeats: usize) -> Result<usize, StudyError> {
    check_distinct(dimensions)?;
    let points = count_combinations(dimensions);
    if points.saturating_mul(repeats) > MAX_RUNS {
        return Err(StudyError::Usage(format!(
            "{points} points with {repeats} repeats exceed the limit of {MAX_RUNS} runs; use fewer values or --repeats"
        )));
    }
    Ok(points)
}

/// One combination of values, and its measurements.
#[derive(Serialize, JsonSchema)]
struct Point<'a> {
    /// The value of each varied key.
    values: Map<String, Value>,
    #[serde(flatten)]
    summary: &'a Summary,
}

/// Point by point, so that the keys and values of a large grid are never all in memory.
impl Serialize for Grid {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut points = serializer.serialize_seq(Some(self.summaries.len()))?;
        for (point, summary) in self.summaries.iter().enumerate() {
            let chosen = self.dimensions.iter().zip(indices(&self.dimensions, point));
            let values = chosen
                .map(|(vary, index)| (vary.key.clone(), vary.json(index)))
                .collect();
            points.serialize_element(&Point { values, summary })?;
        }
        points.end()
    }
}
