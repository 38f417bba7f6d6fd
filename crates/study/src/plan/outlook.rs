//! What else to expect of the chosen plan: a failover, the calibration's uncertainty, other rates, and growth.

use serde::Serialize;
use tidegate_core::machine::Time;

use super::checks::{self, Check, Kind};
use super::problem::Problem;
use super::search::{Depth, Passed, Search};
use crate::limit::{self, LimitSearch};
use crate::outage::Outage;
use crate::sample::Status;
use crate::{Evaluator, Sample, StudyError, Trial, workload};

const FAILOVERS: usize = 4;
const LOAD_FACTORS: [f64; 7] = [0.5, 0.75, 1.0, 1.25, 1.5, 2.0, 3.0];
const GROWTH: [f64; 2] = [1.5, 2.0];

#[derive(Default, Serialize)]
pub(super) struct Outlook {
    /// Null without a quorum to fail over to.
    pub(super) failover: Option<Failover>,
    /// Null if the calibration states no uncertainty.
    pub(super) calibration_range: Option<CalibrationRange>,
    pub(super) latency: Vec<LatencyPoint>,
    /// The highest tried rate that holds, on the hardest placements and on fresh ones.
    pub(super) headroom_rate_per_second: Option<f64>,
    pub(super) growth: Vec<GrowthPoint>,
}

/// The lowest and the highest figures of several runs in which a leader's node is killed.
#[derive(Serialize)]
pub(super) struct Failover {
    pub(super) runs: usize,
    /// The longest wait of a publisher.
    pub(super) pause_ns: [f64; 2],
    /// Published but not stored, and so to be published again.
    pub(super) lost_messages: [f64; 2],
    /// Whether a publisher timed out.
    pub(super) gives_up: bool,
}

/// The hardest check, with each set of costs that fits the calibration's measurements.
#[derive(Serialize)]
pub(super) struct CalibrationRange {
    /// Of the busiest resource.
    pub(super) utilisation: [f64; 2],
    pub(super) p99_ns: [f64; 2],
    pub(super) meets_slo: bool,
}

#[derive(Serialize)]
pub(super) struct LatencyPoint {
    pub(super) rate_per_second: f64,
    pub(super) degraded: bool,
    pub(super) status: Status,
    pub(super) p99_ns: Option<f64>,
}

#[derive(Serialize)]
pub(super) struct GrowthPoint {
    pub(super) rate_per_second: f64,
    pub(super) node_type: String,
    pub(super) nodes: u8,
    pub(super) streams: u32,
    pub(super) cost: f64,
}

fn extent(samples: &[Sample], figure: impl Fn(&Sample) -> Option<f64>) -> [f64; 2] {
    let values = Vec::from_iter(samples.iter().filter_map(figure));
    [f64::min, f64::max].map(|pick| values.iter().copied().reduce(pick).unwrap_or(0.0))
}

/// The highest of the load `factors` that holds on fresh placements. The plan's own checks have confirmed a factor of 1.
fn confirm_headroom(
    evaluator: &mut Evaluator<'_>,
    problem: &Problem,
    best: &Passed,
    factors: &[f64],
) -> Result<f64, StudyError> {
    let repeats = best.runs.iter().map(|(check, _)| check.repeat + 1);
    let first_repeat = repeats.max().unwrap_or(0);
    let variant = |run: limit::Check| {
        let check = Check::in_turn(problem, best.candidate.nodes, Kind::Load, run.repeat);
        check.degrade(problem.survive, workload::scaled(&best.scenario, run.value))
    };
    for &factor in factors.iter().rev() {
        let search = LimitSearch::at(factor, &best.scenario, first_repeat);
        if search.run(evaluator, &variant, &mut Vec::new())?.is_some() {
            return Ok(factor);
        }
    }
    Ok(1.0)
}

impl Outlook {
    /// The load ends once the windows have filled. The publishers then only wait, which costs nothing to simulate.
    pub(super) fn measure_failover(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        best: &Passed,
    ) -> Result<(), StudyError> {
        if Outage::Leader.check(evaluator, &best.scenario).is_err() {
            return Ok(());
        }
        let length = workload::length(&best.scenario.config).unwrap_or(Time::ZERO);
        let kill = Time::from_nanos(length.as_nanos() / 3);
        let scenario = Outage::Leader.at(kill, best.scenario.clone());
        let trials: Vec<Trial> = (0..FAILOVERS)
            .map(|repeat| Trial::new(scenario.clone(), repeat))
            .collect();
        let samples = evaluator.run_all(&trials)?;
        self.failover = Some(Failover {
            runs: FAILOVERS,
            pause_ns: extent(&samples, |it| Some(it.longest_wait_ns)),
            lost_messages: extent(&samples, |it| Some(it.lost? as f64)),
            gives_up: samples.iter().any(|it| it.status >= Status::Failed),
        });
        Ok(())
    }

    pub(super) fn measure_uncertainty(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        problem: &Problem,
        best: &Passed,
    ) -> Result<(), StudyError> {
        let mut scenarios = best.scenario.calibration_alternatives()?;
        if scenarios.is_empty() {
            return Ok(());
        }
        scenarios.push(best.scenario.clone());
        // A healthy cluster can be the busier one, because it writes one more replica.
        let hardest = [true, false].map(|is_degraded| best.hardest(is_degraded));
        let mut trials = Vec::new();
        for check in hardest.into_iter().flatten() {
            trials.extend(scenarios.iter().map(|it| check.trial(problem, it)));
        }
        let samples = evaluator.run_all(&trials)?;
        self.calibration_range = Some(CalibrationRange {
            utilisation: extent(&samples, |it| Some(checks::busiest(it)?.utilisation)),
            p99_ns: extent(&samples, |it| it.p99_ns),
            meets_slo: samples.iter().all(|it| it.status == Status::Ok),
        });
        Ok(())
    }

    /// Raises the rate on the hardest placements, until the SLO is missed.
    pub(super) fn measure_latency(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        problem: &Problem,
        best: &Passed,
    ) -> Result<(), StudyError> {
        let hardest: Vec<Check> = [false, true]
            .into_iter()
            .filter_map(|it| best.hardest(it))
            .collect();
        let mut passed = Vec::new();
        for factor in LOAD_FACTORS {
            let scenario = workload::scaled(&best.scenario, factor);
            let trials: Vec<Trial> = hardest
                .iter()
                .map(|check| check.trial(problem, &scenario))
                .collect();
            let samples = evaluator.run_all(&trials)?;
            let rate_per_second = factor * problem.rate;
            let points = hardest.iter().zip(&samples);
            self.latency
                .extend(points.map(|(check, sample)| LatencyPoint {
                    rate_per_second,
                    degraded: check.down.is_some(),
                    status: sample.status,
                    p99_ns: sample.p99_ns,
                }));
            if factor <= 1.0 {
                continue;
            }
            if samples.iter().any(|sample| sample.status != Status::Ok) {
                break;
            }
            passed.push(factor);
        }
        let factor = confirm_headroom(evaluator, problem, best, &passed)?;
        self.headroom_rate_per_second = Some(factor * problem.rate);
        Ok(())
    }

    /// Searches on from the best plan at higher loads, with fewer checks and no smaller nodes.
    pub(super) fn estimate_growth(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        problem: &Problem,
        search: &Search<'_>,
    ) -> Result<(), StudyError> {
        let Some(mut last) = search.accepted.first().map(|it| it.candidate.clone()) else {
            return Ok(());
        };
        let mut lessons = search.lessons.clone();
        // More load fills flows sooner, so it may meet an SLO that less load misses.
        lessons.retain(|lesson| matches!(lesson.shortfall.cause, checks::Cause::Busy(_)));
        for factor in [1.0].into_iter().chain(GROWTH) {
            let grown = problem.scaled(factor);
            if factor > 1.0 {
                let cores = last.hardware(problem).cores;
                let mut search = Search::new(&grown)?;
                search.lessons = lessons;
                search.restrict(|it| {
                    it.cost.total() >= last.cost.total()
                        && it.hardware(problem).cores >= cores
                        && (it.tier >= last.tier || it.streams >= last.streams)
                });
                let Some(passed) = search.next(evaluator, Depth::Estimate)? else {
                    break;
                };
                (last, lessons) = (passed.candidate, search.lessons);
            }
            self.growth.push(GrowthPoint {
                rate_per_second: grown.rate,
                node_type: last.hardware(problem).name.clone(),
                nodes: last.nodes,
                streams: last.streams,
                cost: last.cost.total(),
            });
        }
        Ok(())
    }
}
