//! What else to expect of the chosen plan: its minimum rate, a failover, the calibration's uncertainty, other rates, and growth.

use schemars::JsonSchema;
use serde::Serialize;

use super::checks::{self, Check, Kind};
use super::failover::Failover;
use super::problem::Problem;
use super::pruning::PruningRule;
use super::search::Search;
use super::settings;
use super::verify::{Depth, Passed};
use crate::confirmation::{Confirmation, FRESH_SEEDS};
use crate::limit::{self, LimitSearch};
use crate::sample::Status;
use crate::{Evaluator, Sample, StudyError, Trial, workload};

/// The search for the minimum rate aims at this share of the SLO, and ends once a run is within `NEAR_SLO` of it.
const AIMED_SLO: f64 = 0.9;
const NEAR_SLO: f64 = 0.75;
/// Each of its probes lowers the rate by at most this factor.
const MAX_DESCENT: f64 = 0.1;
const MAX_PROBES: usize = 4;
/// The factor by which a minimum rate rises if it does not hold.
const BACK_OFF: f64 = 1.25;
const LOAD_FACTORS: [f64; 7] = [0.5, 0.75, 1.0, 1.25, 1.5, 2.0, 3.0];
const GROWTH: [f64; 2] = [1.5, 2.0];

#[derive(Default, Serialize, JsonSchema)]
pub(super) struct Projections {
    /// The lowest rate at which the plan holds. It is 0 if no message waits for another.
    pub(super) min_rate_per_second: Option<f64>,
    /// What the loss of a leader costs. Null without a quorum to fail over to.
    pub(super) failover: Option<Failover>,
    /// The effect of the calibration's uncertainty. Null if it states none.
    pub(super) calibration_range: Option<CalibrationRange>,
    /// The plan's latency at other rates.
    pub(super) latency: Vec<LatencyPoint>,
    /// The highest tried rate that holds, on the hardest placements and on fresh ones.
    pub(super) headroom_rate_per_second: Option<f64>,
    /// The plans for higher rates.
    pub(super) growth: Vec<GrowthPoint>,
}

/// The hardest check, with each set of costs that fits the calibration's measurements.
#[derive(Serialize, JsonSchema)]
pub(super) struct CalibrationRange {
    /// The lowest and highest utilisation of the busiest resource.
    pub(super) utilisation: [f64; 2],
    /// The lowest and highest p99.
    pub(super) p99_ns: [f64; 2],
    /// Whether the check passes with all of those costs.
    pub(super) meets_slo: bool,
}

/// One run of the plan at another rate.
#[derive(Serialize, JsonSchema)]
pub(super) struct LatencyPoint {
    /// The offered rate.
    pub(super) rate_per_second: f64,
    /// Whether a node or a zone was down.
    pub(super) degraded: bool,
    /// How the run went.
    pub(super) status: Status,
    /// The 99th percentile of the response time.
    pub(super) p99_ns: Option<f64>,
}

/// The estimated plan for a higher rate.
#[derive(Serialize, JsonSchema)]
pub(super) struct GrowthPoint {
    /// The peak rate.
    pub(super) rate_per_second: f64,
    /// The name of the node type.
    pub(super) node_type: String,
    /// The number of nodes.
    pub(super) nodes: u8,
    /// The number of streams.
    pub(super) streams: u32,
    /// The total cost.
    pub(super) cost: f64,
}

pub(super) fn extent(samples: &[Sample], figure: impl Fn(&Sample) -> Option<f64>) -> [f64; 2] {
    let values: Vec<f64> = samples.iter().filter_map(figure).collect();
    [f64::min, f64::max].map(|pick| values.iter().copied().reduce(pick).unwrap_or(0.0))
}

/// The highest of the load `factors` that holds on fresh placements. The plan's own checks have confirmed the peak
/// divided by the target.
fn confirm_headroom(
    evaluator: &mut Evaluator<'_>,
    problem: &Problem,
    best: &Passed,
    factors: &[f64],
) -> Result<f64, StudyError> {
    let (first_repeat, checked) = (best.next_repeat(), problem.target.recip());
    let variant = |run: limit::Check| {
        let check = Check::in_turn(problem, best.candidate.nodes, Kind::Load, run.repeat);
        check.degrade(problem.survive, workload::scaled(&best.scenario, run.value))
    };
    for &factor in factors.iter().rev().filter(|factor| **factor > checked) {
        let search = LimitSearch::at(factor, &best.scenario, first_repeat);
        if search.run(evaluator, &variant, &mut Vec::new())?.is_some() {
            return Ok(factor);
        }
    }
    Ok(checked)
}

/// The lowest share of the peak that meets the SLO. The wait for a flow to fill is inversely proportional to the rate,
/// so each run says where to try next.
fn lowest_share(
    evaluator: &mut Evaluator<'_>,
    problem: &Problem,
    best: &Passed,
) -> Result<f64, StudyError> {
    let slo = problem.slo_below_peak();
    let mut next_repeat = best.next_repeat();
    let mut run = |share: f64, seeds: usize| {
        let scenario = checks::slowed(problem, &best.scenario, share);
        let repeats = next_repeat..next_repeat + seeds;
        next_repeat += seeds;
        let trials: Vec<Trial> = repeats.map(|it| Trial::new(scenario.clone(), it)).collect();
        let mut samples = Vec::new();
        let outcome = evaluator.run_against(&slo, &trials, |_, sample| samples.push(sample));
        outcome.map(|()| samples)
    };
    let lowest = if problem.quiet < 1.0 {
        Kind::Quiet
    } else {
        Kind::Load
    };
    let healthy = best
        .runs_of(lowest)
        .filter(|(check, _)| check.down.is_none());
    let mut ratio = healthy.map(|(_, it)| it.slo_ratio).fold(0.0, f64::max);
    let mut share = problem.quiet;
    for _ in 0..MAX_PROBES {
        if ratio > NEAR_SLO {
            break;
        }
        let lower = share * (ratio / AIMED_SLO).max(MAX_DESCENT);
        let probe = run(lower, 1)?;
        let Some(passed) = probe.first().filter(|it| it.status == Status::Ok) else {
            share = (lower * BACK_OFF).min(share);
            break;
        };
        (share, ratio) = (lower, passed.slo_ratio);
    }
    while share < problem.quiet {
        let samples = run(share, FRESH_SEEDS)?;
        let is_lossless = samples.iter().all(|it| it.lost.unwrap_or(0) == 0);
        if is_lossless && Confirmation::of_simulations(&samples) == Confirmation::Held {
            return Ok(share);
        }
        let worst = samples.iter().map(|it| it.slo_ratio).fold(0.0, f64::max);
        share *= (worst / AIMED_SLO).clamp(BACK_OFF, MAX_DESCENT.recip());
    }
    Ok(problem.quiet)
}

impl Projections {
    /// Whether publishers fail to resume after a leader loss, which fails the plan.
    pub(super) fn gives_up(&self) -> bool {
        self.failover.as_ref().is_some_and(|it| it.gives_up)
    }

    pub(super) fn measure_min_rate(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        problem: &Problem,
        best: &Passed,
    ) -> Result<(), StudyError> {
        let waits_for_flow = best.window.fill_time(problem, 1.0) > 0.0;
        let share = if settings::has_unpinged_batches(problem) {
            // The server's idle timeout is sized for this rate.
            problem.quiet
        } else if waits_for_flow && problem.latency_limit().is_some() {
            lowest_share(evaluator, problem, best)?
        } else {
            0.0
        };
        self.min_rate_per_second = Some(share * problem.rate);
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
        let supported = problem.scenario.evidence_limit() / best.candidate.demand.most_rate;
        for factor in LOAD_FACTORS.into_iter().take_while(|it| *it <= supported) {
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
        let mut rules = search.rules.clone();
        for factor in [1.0].into_iter().chain(GROWTH) {
            let grown = problem.scaled(factor);
            if factor > 1.0 {
                let cores = last.hardware(problem).cores;
                let mut search = Search::new(&grown)?;
                rules.retain(PruningRule::holds_for_more_load);
                search.rules = rules;
                search.restrict(|it| {
                    it.cost.total() >= last.cost.total()
                        && it.hardware(problem).cores >= cores
                        && (it.tier >= last.tier || it.streams >= last.streams)
                });
                let Some(passed) = search.next(evaluator, Depth::Estimate)? else {
                    break;
                };
                (last, rules) = (passed.candidate, search.rules);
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
