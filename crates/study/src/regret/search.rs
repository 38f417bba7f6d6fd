//! Chooses the runs: one seed on a grid, bisection around the best settings, and all seeds for those that decide.

use std::collections::BTreeSet;

use super::matrix::{Candidate, Matrix, STOCK};
use super::score::{Rank, Scores};
use crate::tune::setting::{FlowBudget, MAX_OUTSTANDING_ACKS, Setting};
use crate::tune::window::Window;
use crate::{Evaluator, Forecast, StudyError, bisect};

/// The defaults of today's clients.
pub(super) const DEFAULTS: [(Candidate, &str); 3] = [
    (Candidate::Client { flow: 100, acks: 2 }, "most clients"),
    (Candidate::Client { flow: 10, acks: 2 }, "JavaScript"),
    (Candidate::Client { flow: 500, acks: 1 }, "nats bench"),
];
/// Among many workloads some look worse by chance, so a regression must persist on this many times the seeds.
pub(super) const RECHECK: usize = 10;
/// Up to this many workloads get the fine grid.
const FEW_WORKLOADS: usize = 24;
/// Tried only if the server may grant more than nats-server does.
const HIGH_FLOWS: [u16; 3] = [1_500, 5_000, 15_000];
/// About how many runs a workload needs beyond the grid, for each seed.
const REFINEMENTS: usize = 3;

pub(super) struct Grid {
    pub(super) flows: Vec<u16>,
    /// Bisection ends when neighbouring flows differ by less than this factor.
    pub(super) resolution: f64,
    is_fine: bool,
}

impl Grid {
    pub(super) fn of(matrix: &Matrix) -> Self {
        let is_fine = matrix.workloads.len() <= FEW_WORKLOADS;
        let (flows, resolution): (&[u16], _) = if is_fine {
            (&[1, 2, 3, 6, 10, 18, 30, 55, 100, 220, 500], 1.05)
        } else {
            (&[1, 3, 10, 30, 100, 500], 1.5)
        };
        let highest = matrix.workloads.iter().map(|workload| {
            let config = &workload.scenario.config;
            if config.has_flow_expression() {
                u16::MAX
            } else {
                config.server.clone().unwrap_or_default().flow_total
            }
        });
        let highest = highest.max().unwrap_or(0);
        let mut flows = flows.to_vec();
        for flow in HIGH_FLOWS {
            let is_granted = flows.last().is_some_and(|last| *last < highest);
            if is_granted {
                flows.push(flow.min(highest));
            }
        }
        Self {
            flows,
            resolution,
            is_fine,
        }
    }

    /// The first pass. Two outstanding acks rarely beat three, so a coarse grid leaves them to [`Grid::rivals`].
    fn config(&self) -> Vec<Candidate> {
        let fewest = if self.is_fine {
            2
        } else {
            MAX_OUTSTANDING_ACKS
        };
        let row = |acks| {
            self.flows
                .iter()
                .map(move |&flow| Candidate::Client { flow, acks })
        };
        (fewest..=MAX_OUTSTANDING_ACKS).flat_map(row).collect()
    }

    /// The untried settings that may beat `best`: the flows around it, and a similar window with two acks.
    fn rivals(&self, best: Candidate, known: &BTreeSet<Candidate>) -> Vec<Candidate> {
        let mut rivals = self.bisect(best, known.iter().copied());
        let three = best
            .window()
            .filter(|(_, acks)| *acks == MAX_OUTSTANDING_ACKS);
        let two = three
            .zip(self.flows.last())
            .map(|((flow, _), highest)| Candidate::Client {
                flow: flow.saturating_add(flow / 2).min(*highest),
                acks: 2,
            });
        rivals.extend(two.filter(|two| !known.contains(two)));
        rivals
    }

    /// The settings halfway between `best` and its nearest neighbours among `known`, which need not include it.
    fn bisect(&self, best: Candidate, known: impl Iterator<Item = Candidate>) -> Vec<Candidate> {
        let Some((flow, acks)) = best.window() else {
            return Vec::new();
        };
        let row = known.filter_map(Candidate::window);
        let flows: BTreeSet<_> = row.filter(|it| it.1 == acks).map(|it| it.0).collect();
        let higher = flows.iter().find(|other| **other > flow);
        let neighbours = [flows.range(..flow).next_back(), higher];
        let middles = neighbours.into_iter().flatten().filter_map(|&other| {
            let flow = bisect::flow_between(flow, other, self.resolution)?;
            Some(Candidate::Client { flow, acks })
        });
        middles.collect()
    }
}

/// The setting that all workloads have, if they agree.
pub(super) fn current(matrix: &Matrix) -> Option<Candidate> {
    let mut config = matrix.workloads.iter().map(|workload| {
        let setting = Setting::current(&workload.scenario.config).filter(|it| !it.per_group)?;
        match setting.window {
            Window::Fast {
                flow,
                outstanding_acks: acks,
            } => Some(Candidate::Client { flow, acks }),
            Window::Sync | Window::Async { .. } => None,
        }
    });
    let first = config.next()?;
    first.filter(|_| config.all(|other| other == first))
}

/// The candidates that get all seeds whatever their rank.
pub(super) fn baselines(matrix: &Matrix) -> Vec<Candidate> {
    if !matrix.policies.is_empty() {
        return (0..matrix.policies.len()).map(Candidate::Policy).collect();
    }
    let mut baselines = Vec::from(DEFAULTS.map(|(candidate, _)| candidate));
    let current = current(matrix).filter(|current| !baselines.contains(current));
    baselines.extend(current);
    baselines
}

pub(super) fn forecast(matrix: &Matrix) -> Forecast {
    let repeated = baselines(matrix).len() + REFINEMENTS;
    let each = Grid::of(matrix).config().len() + repeated * matrix.repeats;
    Forecast {
        runs: each * matrix.workloads.len(),
        ..Forecast::default()
    }
}

pub(super) fn run(
    evaluator: &mut Evaluator<'_>,
    matrix: &mut Matrix,
    rank: Rank,
) -> Result<(), StudyError> {
    let (grid, repeats) = (Grid::of(matrix), matrix.repeats);
    matrix.measure(evaluator, matrix.columns(&grid.config()), 1)?;
    matrix.measure(evaluator, matrix.columns(&baselines(matrix)), repeats)?;
    let mut known: BTreeSet<_> = matrix.candidates().collect();
    loop {
        settle_optima(evaluator, matrix, &grid)?;
        let ranking = Scores::of(matrix).ranking(rank);
        let Some(&(best, regret)) = ranking.first() else {
            return Ok(());
        };
        if matrix.measure(evaluator, matrix.columns(&[best]), repeats)? {
            continue;
        }
        let rivals = grid.rivals(best, &known);
        for &rival in &rivals {
            known.insert(rival);
            if weigh_likely_failures(evaluator, matrix, rival)? <= regret.not_carried_weight {
                matrix.measure(evaluator, matrix.columns(&[rival]), 1)?;
            }
        }
        // More seeds can only add failures.
        let second = ranking
            .get(1)
            .filter(|(_, other)| other.not_carried_weight <= regret.not_carried_weight);
        let second: Vec<_> = second.into_iter().map(|(second, _)| *second).collect();
        let is_settled =
            rivals.is_empty() && !matrix.measure(evaluator, matrix.columns(&second), repeats)?;
        if is_settled && (best.window().is_none() || matrix.confirm(evaluator, best)?) {
            return recheck_regressions(evaluator, matrix, best);
        }
    }
}

fn recheck_regressions(
    evaluator: &mut Evaluator<'_>,
    matrix: &mut Matrix,
    best: Candidate,
) -> Result<(), StudyError> {
    let regressions = matrix.regressions(best);
    let cells: Vec<_> = regressions
        .flat_map(|at| [(at, best), (at, STOCK)])
        .collect();
    matrix
        .measure(evaluator, cells, RECHECK * matrix.repeats)
        .map(drop)
}

/// Tries a setting only on the workloads that the next smaller window does not carry, and weighs its failures.
fn weigh_likely_failures(
    evaluator: &mut Evaluator<'_>,
    matrix: &mut Matrix,
    setting: Candidate,
) -> Result<f64, StudyError> {
    let size = |one: &Candidate| {
        one.window()
            .map(|(flow, acks)| u32::from(flow) * u32::from(acks))
    };
    let at_risk: Vec<_> = Scores::of(matrix)
        .feasible()
        .filter(|&at| {
            let smaller = matrix.row(at).filter(|other| size(other) < size(&setting));
            smaller
                .max_by_key(size)
                .is_some_and(|other| matrix.cost(at, other).is_none())
        })
        .collect();
    matrix.measure(
        evaluator,
        at_risk.iter().map(|&at| (at, setting)),
        matrix.repeats,
    )?;
    let failures = at_risk
        .iter()
        .filter(|&&at| matrix.cost(at, setting).is_none());
    Ok(failures.map(|&at| matrix.workloads[at].weight).sum())
}

/// Finds each workload's best setting. The lowest of many single runs is lucky, so it must hold on all seeds.
fn settle_optima(
    evaluator: &mut Evaluator<'_>,
    matrix: &mut Matrix,
    grid: &Grid,
) -> Result<(), StudyError> {
    loop {
        let workloads = 0..matrix.workloads.len();
        let optima: Vec<_> = workloads
            .filter_map(|at| Some((at, matrix.best(at)?.0)))
            .collect();
        // A closed loop has no optimum between two flows.
        let open = optima
            .iter()
            .filter(|(at, _)| matrix.workloads[*at].is_open_loop());
        let between: Vec<_> = open
            .flat_map(|&(at, best)| {
                let middles = grid.bisect(best, matrix.row(at));
                // Requests above the server's share differ only while the batches open.
                let share =
                    FlowBudget::of(&matrix.workloads[at].scenario.config).map(|it| it.share);
                let is_granted = move |one: &Candidate| {
                    one.window()
                        .zip(share)
                        .is_none_or(|((flow, _), share)| grid.is_fine || flow <= share)
                };
                middles
                    .into_iter()
                    .filter(is_granted)
                    .map(move |middle| (at, middle))
            })
            .collect();
        let has_run = matrix.measure(evaluator, between, 1)?
            || matrix.measure(evaluator, optima, matrix.repeats)?;
        if !has_run {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The search ends only when no rival is left.
    #[test]
    fn rivals_are_untried() {
        let grid = Grid {
            flows: vec![1, 3, 10, 11, 12, 13, 30],
            resolution: 1.05,
            is_fine: true,
        };
        let known: BTreeSet<Candidate> = grid.config().into_iter().collect();
        for flow in 1..=30 {
            let rivals = grid.rivals(Candidate::Client { flow, acks: 3 }, &known);
            assert!(
                rivals.iter().all(|rival| !known.contains(rival)),
                "flow {flow}"
            );
        }
    }
}
