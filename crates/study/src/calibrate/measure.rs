//! Measures a design on the target, in interleaved rounds.

use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_core::units::Span;
use tidegate_scenario::LiveServers;

use super::design::{self, Case, Variant};
use super::faults::FaultRuns;
use super::{Hosts, Options};
use crate::sample::Status;
use crate::{Evaluator, Forecast, Sample, StudyError, Trial};

/// Single runs scatter by about 8 %, and the median of this many by about half of that.
const DEFAULT_ROUNDS: usize = 6;
/// The fewest rounds that show whether the runs scatter.
const QUICK_ROUNDS: usize = 2;
/// The control setting is repeated before every so many cases.
const CONTROL_INTERVAL: usize = 10;
/// Unless the user sets the repeats, no round starts that would end after this.
const BUDGET: Duration = Duration::from_secs(300);
const MIN_WARM_UP: Time = Time::from_millis(200);
/// The granted flow doubles once per ack, so it takes this many round trips to settle.
const WARM_UP_ROUND_TRIPS: f64 = 8.0;
const LENGTH_IN_WARM_UPS: u64 = 4;
/// A profile has 100 samples per second and busy loop. It outlasts the load, to cover the setup of the run too.
const PROFILED_LOAD: Time = Time::from_secs(2);
const PROFILE_SECONDS: u64 = 3;
/// Profiles take long, so only these rounds have them.
const PROFILED_ROUNDS: [usize; 2] = [0, 2];
/// From this payload on, a setting fills the page cache much faster than those before it.
const PRIMED_PAYLOAD: u64 = 4 << 10;

/// The metrics that are compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(super) struct Figures {
    /// Acknowledged messages per second.
    pub(super) throughput_per_second: f64,
    /// The median latency.
    pub(super) p50_ns: f64,
    /// The 99th percentile of the latency.
    pub(super) p99_ns: f64,
    /// The publishers' CPU time per message. It is zero if unknown.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) generator_cpu_ns: f64,
    /// The same for the busiest server.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) leader_cpu_ns: f64,
    /// The same for the least busy server.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) follower_cpu_ns: f64,
    /// CPU time per message of the busiest ingest, Raft log and apply loop. Zero if unknown.
    #[serde(default, skip_serializing_if = "are_zero")]
    pub(super) loop_ns: [f64; 3],
}

fn are_zero(values: &[f64; 3]) -> bool {
    values.iter().all(is_zero)
}

fn is_zero(value: &f64) -> bool {
    *value == 0.0
}

/// Selects a metric.
pub(super) type Metric = fn(&Figures) -> f64;
pub(super) const THROUGHPUT: Metric = |figures| figures.throughput_per_second;
pub(super) const P50: Metric = |figures| figures.p50_ns;
pub(super) const P99: Metric = |figures| figures.p99_ns;
pub(super) const GENERATOR_CPU: Metric = |figures| figures.generator_cpu_ns;
pub(super) const LEADER_CPU: Metric = |figures| figures.leader_cpu_ns;
pub(super) const FOLLOWER_CPU: Metric = |figures| figures.follower_cpu_ns;
pub(super) const INGEST_LOOP: Metric = |figures| figures.loop_ns[0];
pub(super) const LOG_LOOP: Metric = |figures| figures.loop_ns[1];
pub(super) const APPLY_LOOP: Metric = |figures| figures.loop_ns[2];
/// The loop that limits a stream on any number of cores.
pub(super) const BUSIEST_LOOP: Metric = |figures| figures.loop_ns.into_iter().fold(0.0, f64::max);

impl Figures {
    /// A run that measured nothing counts as very slow, so that ratios stay finite.
    pub(super) fn of(sample: &Sample) -> Self {
        let servers = || sample.server_cpu_ns.iter().copied();
        Self {
            throughput_per_second: sample.throughput_per_second.round().max(1.0),
            p50_ns: sample.p50_ns.unwrap_or(1e9),
            p99_ns: sample.p99_ns.unwrap_or(1e9),
            generator_cpu_ns: sample.generator_cpu_ns.unwrap_or(0.0).round(),
            leader_cpu_ns: servers().reduce(f64::max).unwrap_or(0.0).round(),
            follower_cpu_ns: servers().reduce(f64::min).unwrap_or(0.0).round(),
            loop_ns: sample
                .loops
                .map(|share| (share * 1e9 / sample.throughput_per_second.max(1.0)).round()),
        }
    }

    pub(super) fn median(runs: &[Self]) -> Self {
        let of = |metric: Metric| median(runs.iter().map(metric));
        Self {
            throughput_per_second: of(THROUGHPUT),
            p50_ns: of(P50),
            p99_ns: of(P99),
            generator_cpu_ns: of(GENERATOR_CPU),
            leader_cpu_ns: of(LEADER_CPU),
            follower_cpu_ns: of(FOLLOWER_CPU),
            loop_ns: [INGEST_LOOP, LOG_LOOP, APPLY_LOOP].map(of),
        }
    }
}

/// The repeats of one case.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Observation {
    #[serde(flatten)]
    pub(super) case: Case,
    /// The figures of each repeat.
    pub(super) runs: Vec<Figures>,
    /// The `loop_ns` of further runs, from the servers' CPU profiles.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    profiles: Vec<[f64; 3]>,
}

impl Observation {
    pub(super) fn median(&self) -> Figures {
        self.with_profiles(Figures::median(&self.runs))
    }

    fn with_profiles(&self, figures: Figures) -> Figures {
        if self.profiles.is_empty() {
            return figures;
        }
        let loop_ns =
            [0, 1, 2].map(|kind| median(self.profiles.iter().map(|profile| profile[kind])));
        Figures { loop_ns, ..figures }
    }

    /// The median of as many runs, sampled with replacement.
    pub(super) fn resampled(&self, seed: Seed) -> Figures {
        let count = self.runs.len() as u64;
        let runs = (0..count).map(|run| self.runs[(seed.child("run", run).0 % count) as usize]);
        self.with_profiles(Figures::median(&runs.collect::<Vec<_>>()))
    }

    /// The median relative difference between two repeats, scaled to the error of one.
    pub(super) fn scatter(&self, metric: Metric) -> f64 {
        let values: Vec<f64> = self.runs.iter().map(metric).collect();
        let pairs = values.iter().enumerate().flat_map(|(index, a)| {
            values[..index]
                .iter()
                .map(move |b| (a - b).abs() / a.midpoint(*b))
        });
        median(pairs) / std::f64::consts::SQRT_2
    }
}

/// Everything that was learned from the target.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Measurements {
    /// The version of nats-server.
    pub(super) server_version: String,
    /// The machines.
    pub(super) hosts: Hosts,
    /// The fastest ack of a stream with one replica.
    pub(super) fastest_ack: Span,
    /// The same with three replicas. Null on a single server.
    pub(super) fastest_replicated_ack: Option<Span>,
    /// The part of each run that is not measured.
    pub(super) warm_up: Span,
    /// The settings and their runs.
    pub(super) observations: Vec<Observation>,
    /// Settings with more and more streams. Only the contention between streams is fitted to them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) scaling: Vec<Observation>,
    /// The throughput of the control setting, in the order of its runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    control: Vec<f64>,
    /// The runs with faults.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) faults: Vec<FaultRuns>,
}

impl Measurements {
    /// Extracts the measurements from the JSON report of an earlier fit or, with `check`, of an earlier check.
    ///
    /// # Errors
    /// The text is not such a report.
    pub fn from_report(json: &str, check: bool) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Stored {
            is_check: bool,
            measurements: Measurements,
        }
        let Stored {
            is_check,
            measurements,
        } = serde_json::from_str(json).map_err(|error| error.to_string())?;
        if is_check != check {
            return Err("it measured other settings".to_owned());
        }
        let is_positive = |run: &Figures| {
            [THROUGHPUT, P50, P99]
                .iter()
                .all(|metric| metric(run) > 0.0)
        };
        let is_complete = |one: &Observation| {
            (1..=100).contains(&one.runs.len()) && one.runs.iter().all(is_positive)
        };
        let is_plausible = (1..=100).contains(&measurements.observations.len())
            && measurements.observations.iter().all(is_complete)
            && measurements.scaling.len() <= design::SCALING.len()
            && measurements.scaling.iter().all(is_complete)
            && measurements.control.iter().all(|rate| *rate > 0.0)
            && measurements
                .hosts
                .servers
                .is_none_or(|count| (1..=64).contains(&count))
            && (MIN_WARM_UP..=Time::from_secs(10)).contains(&measurements.warm_up.0);
        is_plausible
            .then_some(measurements)
            .ok_or_else(|| "its measurements are incomplete or out of range".to_owned())
    }

    /// The median scatter of the cases whose rate is not fixed.
    pub(super) fn scatter(&self, metric: Metric) -> f64 {
        let closed = self
            .observations
            .iter()
            .filter(|one| one.case.is_closed_loop());
        median(closed.map(|one| one.scatter(metric)))
    }

    /// How much faster the control ran in one half of the sitting than in the other, if it was repeated.
    pub(super) fn drift(&self) -> Option<f64> {
        let (early, late) = self.control.split_at(self.control.len() / 2);
        let [first, second] = [early, late].map(|half| median(half.iter().copied()));
        (early.len() >= 2).then(|| first.max(second) / first.min(second) - 1.0)
    }

    /// The servers that the publishers were spread over.
    pub(super) fn servers(&self) -> u8 {
        let min = if self.is_clustered() { 3 } else { 1 };
        self.hosts.servers.unwrap_or(min)
    }

    pub(super) fn is_clustered(&self) -> bool {
        self.observations.iter().any(|one| one.case.replicas > 1)
    }

    /// The measured part of a run.
    pub(super) const fn length(&self) -> Time {
        Time::from_nanos(self.warm_up.0.as_nanos() * LENGTH_IN_WARM_UPS)
    }
}

pub(super) fn measure(
    evaluator: &mut Evaluator<'_>,
    options: &Options,
) -> Result<Measurements, StudyError> {
    #[expect(
        clippy::disallowed_methods,
        reason = "live runs have a budget of wall time"
    )]
    let started = Instant::now();
    let (design, rounds) = match options {
        Options { unseen: true, .. } => (design::UNSEEN, DEFAULT_ROUNDS),
        Options { quick: true, .. } => (design::QUICK, QUICK_ROUNDS),
        Options { .. } => (design::FITTED, DEFAULT_ROUNDS),
    };
    let rounds = evaluator.repeats.unwrap_or(rounds);
    let is_single = matches!(evaluator.runner.servers(), Some(LiveServers::Own(1 | 2)));
    let mut cases: Vec<Case> = design.iter().copied().map(Case::new).collect();
    if !options.unseen && !options.quick {
        cases.extend(design::SCALING.iter().copied().map(Case::new));
    }
    // These come last, because local servers restart when their cores change.
    if let Some(cores) = options
        .fewer_cores
        .filter(|_| !options.unseen && !options.quick)
    {
        cases.extend(design::ON_FEWER_CORES.iter().map(|row| Case {
            cores: Some(cores),
            ..Case::new(*row)
        }));
    }
    // Without a cluster, a fit needs fewer cases, but a check should keep its size.
    let without_replicas = |cases: &mut Vec<Case>| {
        cases.retain_mut(|case| {
            std::mem::replace(&mut case.replicas, 1) == 1 || options.unseen || case.is_scaling()
        });
        cases.dedup();
    };
    if is_single {
        without_replicas(&mut cases);
    }
    let length = Time::from_nanos(MIN_WARM_UP.as_nanos() * LENGTH_IN_WARM_UPS);
    let mut forecast = Forecast::default();
    for case in &mut cases {
        case.publishers = case
            .publishers
            .min(options.max_publishers.unwrap_or(u32::MAX));
        forecast.add(
            &case.scenario(evaluator.scenario, MIN_WARM_UP, length)?,
            rounds,
        );
    }
    let control = Case::pilot(1).scenario(evaluator.scenario, MIN_WARM_UP, length)?;
    let is_controlled = |index: usize, case: &Case| {
        !options.quick && index.is_multiple_of(CONTROL_INTERVAL) && case.cores.is_none()
    };
    let controls = (0..)
        .zip(&cases)
        .filter(|(index, case)| is_controlled(*index, case));
    forecast.add(&control, controls.count() * rounds);
    evaluator.runner.begin(forecast);

    let mut pilot = |replicas| {
        evaluator.run_one(
            &Case::pilot(replicas).scenario(evaluator.scenario, MIN_WARM_UP, length)?,
            0,
        )
    };
    let single = pilot(1)?;
    let replicated = match (!is_single).then(|| pilot(3)).transpose() {
        // A standalone server rejects the stream.
        Err(error)
            if evaluator.runner.servers() == Some(LiveServers::Given)
                && !matches!(error, StudyError::Cancelled) =>
        {
            evaluator
                .header
                .notes
                .push(format!("R3 was not measured: {error}"));
            None
        }
        other => other?,
    };
    if replicated.is_none() {
        without_replicas(&mut cases);
    }
    let slowest = replicated.as_ref().unwrap_or(&single);
    for case in &mut cases {
        // On an existing cluster, whether a lone publisher connects to the leader is a matter of chance.
        if replicated.is_some() && evaluator.runner.servers() == Some(LiveServers::Given) {
            case.publishers = case.publishers.max(3);
        }
        if let Variant::Poisson(percent) = case.variant {
            let pilot = if case.replicas == 1 { &single } else { slowest };
            case.variant = Variant::Poisson(
                (pilot.throughput_per_second / 100.0).ceil().max(1.0) as u32 * percent,
            );
        }
    }
    let settled = WARM_UP_ROUND_TRIPS * slowest.min_ack_latency_ns.unwrap_or(0.0);
    let mut measurements = Measurements {
        server_version: single.server_version.clone().unwrap_or_default(),
        hosts: options.hosts.clone(),
        fastest_ack: Span(Time::from_nanos(
            single.min_ack_latency_ns.unwrap_or(0.0) as u64
        )),
        fastest_replicated_ack: replicated
            .as_ref()
            .and_then(|pilot| Some(Span(Time::from_nanos(pilot.min_ack_latency_ns? as u64)))),
        warm_up: Span(MIN_WARM_UP.max(Time::from_millis((settled / 1e6) as u64))),
        observations: cases
            .iter()
            .map(|&case| Observation {
                case,
                runs: Vec::new(),
                profiles: Vec::new(),
            })
            .collect(),
        scaling: Vec::new(),
        control: Vec::new(),
        faults: Vec::new(),
    };
    let scenarios = cases.iter().map(|case| {
        case.scenario(
            evaluator.scenario,
            measurements.warm_up.0,
            measurements.length(),
        )
    });
    let scenarios = scenarios.collect::<Result<Vec<_>, _>>()?;
    let mut problems = vec![None; cases.len()];
    for round in 0..rounds {
        let mut failed = 0;
        for (index, scenario) in scenarios.iter().enumerate() {
            if is_controlled(index, &cases[index]) {
                let sample = evaluator.run_one(&control, round)?;
                measurements.control.push(THROUGHPUT(&Figures::of(&sample)));
            }
            prime(evaluator, cases[index], &measurements)?;
            // An account may forbid some cases, such as memory storage or many streams.
            let why = match evaluator.run_one(scenario, round) {
                Ok(sample) if sample.status < Status::Failed => {
                    measurements.observations[index]
                        .runs
                        .push(Figures::of(&sample));
                    if !options.quick && PROFILED_ROUNDS.contains(&round) {
                        profile(evaluator, &mut measurements.observations[index], round)?;
                    }
                    continue;
                }
                Ok(sample) => sample.problem.unwrap_or_default(),
                Err(StudyError::Cancelled) => return Err(StudyError::Cancelled),
                Err(error) => error.to_string(),
            };
            failed += 1;
            if 4 * failed > cases.len() {
                return Err(StudyError::Environment(format!(
                    "more than a quarter of the settings failed on these servers: {why}"
                )));
            }
            problems[index] = Some(why);
        }
        let done = round as u32 + 1;
        if evaluator.is_live()
            && evaluator.repeats.is_none()
            && started.elapsed() / done * (done + 1) > BUDGET
        {
            break;
        }
    }
    for (case, problem) in cases.iter().zip(&problems) {
        evaluator.header.notes.extend(
            problem
                .iter()
                .map(|why| format!("Failed runs of {case} are left out: {why}.")),
        );
    }
    measurements.observations.retain(|one| !one.runs.is_empty());
    let all = std::mem::take(&mut measurements.observations).into_iter();
    (measurements.scaling, measurements.observations) = all.partition(|one| one.case.is_scaling());
    let is_profiled = measurements
        .observations
        .iter()
        .any(|one| !one.profiles.is_empty());
    if !is_profiled && !options.quick && evaluator.runner.servers() == Some(LiveServers::Given) {
        let note = "Without CPU profiles, the costs of serial loops are uncertain; --system-context provides them.";
        evaluator.header.notes.push(note.to_owned());
    }
    Ok(measurements)
}

/// Runs a setting with large messages without measuring it, so that the next run reuses its pages of the page cache.
///
/// A virtual machine may return free memory to its host within seconds, and the first write to such a page then costs
/// several times as much. A server in steady state recycles its pages, so the fit must not count that as a cost per KiB.
fn prime(
    evaluator: &mut Evaluator<'_>,
    case: Case,
    measurements: &Measurements,
) -> Result<(), StudyError> {
    if !evaluator.is_live() || case.payload.0 < PRIMED_PAYLOAD || case.variant == Variant::Memory {
        return Ok(());
    }
    // It is the slower run, so it needs longer to touch as many pages.
    let length = measurements.length() + measurements.length();
    let scenario = case.scenario(evaluator.scenario, measurements.warm_up.0, length)?;
    match evaluator.run_one(&scenario, 0) {
        Err(StudyError::Cancelled) => Err(StudyError::Cancelled),
        // The measured run reports any failure.
        _ => Ok(()),
    }
}

/// Adds a CPU profile to a profiled setting, if the target offers one. A failure is only a note.
fn profile(
    evaluator: &mut Evaluator<'_>,
    observation: &mut Observation,
    round: usize,
) -> Result<(), StudyError> {
    if !observation.case.is_profiled() {
        return Ok(());
    }
    let scenario =
        observation
            .case
            .scenario(evaluator.scenario, MIN_WARM_UP, PROFILED_LOAD - MIN_WARM_UP)?;
    match evaluator
        .runner
        .profile(&Trial::new(scenario, round), PROFILE_SECONDS)
    {
        Ok(loop_ns) => observation.profiles.extend(loop_ns),
        Err(StudyError::Cancelled) => return Err(StudyError::Cancelled),
        Err(error) => {
            let note = format!("A CPU profile is left out: {error}.");
            if !evaluator.header.notes.contains(&note) {
                evaluator.header.notes.push(note);
            }
        }
    }
    Ok(())
}

/// Zero for no values.
pub(super) fn median(values: impl Iterator<Item = f64>) -> f64 {
    tidegate_report::statistics::median(values).unwrap_or(0.0)
}
