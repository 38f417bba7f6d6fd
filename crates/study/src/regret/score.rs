//! The regret of candidates over all workloads, and their order.

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_observe::measure::rounded;

use super::findings::Regret;
use super::matrix::{Candidate, Matrix};
use crate::tune::setting::MAX_OUTSTANDING_ACKS;

/// Smaller relative differences in the ranked statistic are left to the mean.
const NEGLIGIBLE: f64 = 0.01;

/// The statistic that ranks the candidates that carry equally many workloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Rank {
    /// The 95th percentile of the regret.
    P95,
    /// The weighted mean of the regret.
    Mean,
}

impl Rank {
    pub(super) const fn of(self, regret: &Regret) -> Option<f64> {
        match self {
            Self::P95 => regret.p95,
            Self::Mean => regret.mean,
        }
    }

    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::P95 => "p95 regret",
            Self::Mean => "weighted mean regret",
        }
    }
}

/// A matrix, with the lowest cost of each workload that some client setting carries.
pub(super) struct Scores<'a> {
    matrix: &'a Matrix,
    lowest: Vec<Option<f64>>,
}

impl<'a> Scores<'a> {
    pub(super) fn of(matrix: &'a Matrix) -> Self {
        let workloads = 0..matrix.workloads.len();
        Self {
            lowest: workloads.map(|index| Some(matrix.best(index)?.1)).collect(),
            matrix,
        }
    }

    /// The workloads that some client setting carries.
    pub(super) fn feasible(&self) -> impl Iterator<Item = usize> {
        (0..self.lowest.len()).filter(|index| self.lowest[*index].is_some())
    }

    pub(super) fn regret(&self, workload: usize, candidate: Candidate) -> Option<f64> {
        Some(self.matrix.cost(workload, candidate)? / self.lowest[workload]?)
    }

    pub(super) fn summary(
        &self,
        candidate: Candidate,
        workloads: impl Iterator<Item = usize>,
    ) -> Regret {
        let (mut regrets, mut not_carried) = (Vec::new(), 0);
        let (mut sum, mut weights, mut not_carried_weight) = (0.0, 0.0, 0.0);
        for workload in workloads {
            let weight = self.matrix.workloads[workload].weight;
            let Some(regret) = self.regret(workload, candidate) else {
                not_carried += 1;
                not_carried_weight += weight;
                continue;
            };
            (sum, weights) = (sum + weight * regret, weights + weight);
            regrets.push(regret);
        }
        let round = |value: Option<f64>| value.map(|value| rounded(value, 4));
        Regret {
            not_carried,
            not_carried_weight,
            median: round(percentile(&mut regrets, 0.5)),
            p95: round(percentile(&mut regrets, 0.95)),
            worst: round(percentile(&mut regrets, 1.0)),
            mean: round((weights > 0.0).then(|| sum / weights)),
        }
    }

    /// The candidates that may be recommended, best first. One outstanding ack stalls some clients, so it is none.
    pub(super) fn ranking(&self, rank: Rank) -> Vec<(Candidate, Regret)> {
        let is_eligible = |candidate: &Candidate| match candidate.window() {
            Some((_, acks)) => {
                self.matrix.policies.is_empty() && (2..=MAX_OUTSTANDING_ACKS).contains(&acks)
            }
            None => true,
        };
        let eligible = self.matrix.candidates().filter(is_eligible);
        let mut order: Vec<_> = eligible
            .map(|one| (one, self.summary(one, self.feasible())))
            .collect();
        let key = |regret: &Regret| {
            let statistic = rank.of(regret).unwrap_or(f64::INFINITY);
            (regret.not_carried_weight, statistic)
        };
        order.sort_by(|(_, a), (_, b)| {
            key(a)
                .0
                .total_cmp(&key(b).0)
                .then(key(a).1.total_cmp(&key(b).1))
        });
        if let Some((failures, lowest)) = order.first().map(|(_, regret)| key(regret)) {
            let tied = order.partition_point(|(_, regret)| {
                key(regret) <= (failures, lowest * (1.0 + NEGLIGIBLE))
            });
            let mean = |regret: &Regret| regret.mean.unwrap_or(f64::INFINITY);
            order[..tied].sort_by(|(_, a), (_, b)| mean(a).total_cmp(&mean(b)));
        }
        order
    }
}

/// Sorts the values, and interpolates between the two nearest.
pub(super) fn percentile(values: &mut [f64], fraction: f64) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let at = fraction * values.len().checked_sub(1)? as f64;
    let (low, high) = (values[at.floor() as usize], values[at.ceil() as usize]);
    Some(low + (high - low) * at.fract())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_interpolate() {
        let mut values = [4.0, 1.0, 3.0, 2.0, 24.0];
        let at = [0.0, 0.5, 0.875, 1.0].map(|fraction| percentile(&mut values, fraction));
        assert_eq!(at, [1.0, 3.0, 14.0, 24.0].map(Some));
        assert_eq!(percentile(&mut [], 0.5), None);
    }
}
