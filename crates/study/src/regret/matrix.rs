//! The runs of each candidate on each workload.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_scenario::{InputError, Spec};

use super::policy::Policy;
use super::workloads::Workload;
use crate::confirmation::{CONCLUSIVE_SEEDS, Confirmation, FRESH_SEEDS, fewest_seeds};
use crate::sample::Status;
use crate::workload::has_disruptions;
use crate::{Evaluator, Sample, StudyError, Trial};

/// nats-server's own policy.
pub(super) const STOCK: Candidate = Candidate::Policy(0);
/// A policy harms a workload that it makes worse than this, relative to nats-server's.
pub(super) const TOLERANCE: f64 = 1.1;
/// The scenarios of this many runs are in memory at once, which still keeps a large pool of workers busy.
const MAX_BATCH: usize = 4_096;

/// Something that is tried on a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Candidate {
    /// A setting of the fast-ingest publishers.
    Client { flow: u16, acks: u8 },
    /// The server policy with this index, under the workload's own client settings.
    Policy(usize),
}

impl Candidate {
    pub(super) fn on(self, scenario: &Spec, policies: &[Policy]) -> Result<Spec, InputError> {
        match self {
            Self::Policy(index) => policies[index].apply(scenario),
            Self::Client { flow, acks } => {
                let mut scenario = scenario.clone();
                let groups = scenario.config.publishers.iter_mut();
                for group in groups.filter(|group| group.client.is_fast_ingest()) {
                    (group.flow, group.outstanding_acks) = (flow, acks);
                }
                Ok(scenario)
            }
        }
    }

    pub(super) const fn window(self) -> Option<(u16, u8)> {
        match self {
            Self::Client { flow, acks } => Some((flow, acks)),
            Self::Policy(_) => None,
        }
    }
}

pub(super) struct Matrix {
    pub(super) workloads: Vec<Workload>,
    /// Empty unless policies are compared. The first is nats-server's.
    pub(super) policies: Vec<Policy>,
    pub(super) repeats: usize,
    /// By workload. A candidate's runs end with the first that does not carry the load.
    cells: Vec<BTreeMap<Candidate, Vec<Sample>>>,
    /// The candidates of all cells that were asked for.
    requested: BTreeSet<Candidate>,
}

impl Matrix {
    pub(super) fn new(workloads: Vec<Workload>, policies: Vec<Policy>, repeats: usize) -> Self {
        Self {
            cells: vec![BTreeMap::new(); workloads.len()],
            requested: BTreeSet::new(),
            workloads,
            policies,
            repeats,
        }
    }

    /// Gives each cell `seeds` runs, or as many as show that it does not carry its load. Returns whether any cell
    /// got a run.
    pub(super) fn measure(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        cells: impl IntoIterator<Item = (usize, Candidate)>,
        seeds: usize,
    ) -> Result<bool, StudyError> {
        let cells = cells.into_iter().map(|(at, candidate)| {
            self.requested.insert(candidate);
            (at, self.workloads[at].representative(candidate))
        });
        let cells: BTreeSet<(usize, Candidate)> = cells.collect();
        let mut has_grown = false;
        for repeat in 0..seeds {
            let mut due: Vec<_> = cells.iter().copied().collect();
            due.retain(|&(workload, candidate)| {
                let samples = self.samples(workload, candidate);
                samples.len() == repeat && samples.iter().all(is_carried)
            });
            let slo = |cell: &(usize, Candidate)| &self.workloads[cell.0].slo;
            has_grown |= !due.is_empty();
            let batches = due.chunk_by(|a, b| slo(a) == slo(b));
            for batch in batches.flat_map(|batch| batch.chunks(MAX_BATCH)) {
                let mut trials = Vec::new();
                for &(workload, candidate) in batch {
                    let scenario = &self.workloads[workload].scenario;
                    trials.push(Trial::new(candidate.on(scenario, &self.policies)?, repeat));
                }
                evaluator.run_against(slo(&batch[0]), &trials, |index, mut sample| {
                    let (workload, candidate) = batch[index];
                    sample.nodes = Vec::new();
                    if let Some(load) = &self.workloads[workload].full_load {
                        load.judge(&mut sample);
                    }
                    let cell = self.cells[workload].entry(candidate).or_default();
                    cell.push(sample);
                })?;
            }
        }
        Ok(has_grown)
    }

    /// Runs a setting on fresh seeds until it [holds](crate::confirmation) or fails on each workload that it seems to
    /// carry. Returns whether it holds on all of those.
    pub(super) fn confirm(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        setting: Candidate,
    ) -> Result<bool, StudyError> {
        let mut cells = self.columns(&[setting]);
        cells.retain(|&(at, _)| self.cost(at, setting).is_some());
        let mut open = cells.clone();
        let mut fresh = 0;
        while !open.is_empty() {
            fresh = (fresh + FRESH_SEEDS).min(CONCLUSIVE_SEEDS);
            self.measure(evaluator, open.iter().copied(), self.repeats + fresh)?;
            open.retain(|&(at, _)| {
                let samples = self.samples(at, setting);
                let is_erratic = has_disruptions(&self.workloads[at].scenario.config);
                match Confirmation::of_simulations(&samples[self.repeats.min(samples.len())..]) {
                    Confirmation::Held => fresh < fewest_seeds(false, is_erratic),
                    Confirmation::Marginal { .. } => true,
                    Confirmation::Failed => false,
                }
            });
        }
        Ok(cells
            .iter()
            .all(|&(at, _)| self.cost(at, setting).is_some()))
    }

    /// The cells of `candidates` on every workload.
    pub(super) fn columns(&self, candidates: &[Candidate]) -> Vec<(usize, Candidate)> {
        let row = |workload| candidates.iter().map(move |one| (workload, *one));
        (0..self.workloads.len()).flat_map(row).collect()
    }

    pub(super) fn samples(&self, workload: usize, candidate: Candidate) -> &[Sample] {
        self.cells[workload]
            .get(&self.workloads[workload].representative(candidate))
            .map_or(&[], Vec::as_slice)
    }

    /// The candidates that were tried on a workload.
    pub(super) fn row(&self, workload: usize) -> impl Iterator<Item = Candidate> {
        self.cells[workload].keys().copied()
    }

    /// The candidates that were tried on every workload.
    pub(super) fn candidates(&self) -> impl Iterator<Item = Candidate> {
        let is_everywhere =
            |one: &Candidate| (0..self.cells.len()).all(|at| !self.samples(at, *one).is_empty());
        self.requested.iter().copied().filter(is_everywhere)
    }

    /// The mean response time p99 of an open loop, or throughput of a closed one, if every run carried the load.
    pub(super) fn value(&self, workload: usize, candidate: Candidate) -> Option<f64> {
        self.mean(workload, candidate, self.metric(workload))
    }

    fn metric(&self, workload: usize) -> fn(&Sample) -> Option<f64> {
        if self.workloads[workload].is_open_loop() {
            |sample| sample.p99_ns
        } else {
            |sample| Some(sample.throughput_per_second)
        }
    }

    /// The mean of a metric over the study's seeds, if every run carried the load and has it.
    pub(super) fn mean(
        &self,
        workload: usize,
        candidate: Candidate,
        metric: fn(&Sample) -> Option<f64>,
    ) -> Option<f64> {
        let samples = self.samples(workload, candidate);
        // A policy's further seeds only compare it with nats-server's.
        if candidate.window().is_some() && !samples.iter().all(is_carried) {
            return None;
        }
        mean(&samples[..samples.len().min(self.repeats)], metric)
    }

    /// [`Matrix::value`] in a form that is better when lower.
    pub(super) fn cost(&self, workload: usize, candidate: Candidate) -> Option<f64> {
        self.as_cost(workload, self.value(workload, candidate)?)
    }

    fn as_cost(&self, workload: usize, value: f64) -> Option<f64> {
        (value > 0.0).then(|| {
            if self.workloads[workload].is_open_loop() {
                value
            } else {
                value.recip()
            }
        })
    }

    /// A policy's cost over that of nats-server's, on all the seeds that both have. It is infinite if only
    /// nats-server's carries the load. If neither does, it compares what they achieve with the first seed.
    pub(super) fn against_stock(&self, workload: usize, policy: Candidate) -> Option<f64> {
        let [own, stock] = [policy, STOCK].map(|one| self.samples(workload, one));
        if self.cost(workload, STOCK).is_none() {
            let achieved =
                |samples: &[Sample]| Some(samples.first()?.throughput_per_second.max(1.0));
            return Some(achieved(stock)? / achieved(own)?);
        }
        let seeds = stock.iter().take(own.len()).take_while(|it| is_carried(it));
        let seeds = seeds.count();
        let cost = |samples: &[Sample]| {
            self.as_cost(workload, mean(&samples[..seeds], self.metric(workload))?)
        };
        Some(cost(own).unwrap_or(f64::INFINITY) / cost(stock)?)
    }

    /// The workloads that a policy makes worse by more than the tolerance.
    pub(super) fn regressions(&self, policy: Candidate) -> impl Iterator<Item = usize> {
        let is_worse = move |at: &usize| self.against_stock(*at, policy) > Some(TOLERANCE);
        (0..self.workloads.len()).filter(is_worse)
    }

    /// The best client setting for a workload, with its cost.
    pub(super) fn best(&self, workload: usize) -> Option<(Candidate, f64)> {
        let config = self.row(workload).filter(|one| one.window().is_some());
        let costs = config.filter_map(|one| Some((one, self.cost(workload, one)?)));
        costs.min_by(|a, b| a.1.total_cmp(&b.1))
    }

    pub(super) fn name(&self, candidate: Candidate) -> String {
        match candidate {
            Candidate::Client { flow, acks } => format!("{flow}/{acks}"),
            Candidate::Policy(index) => self.policies[index].name.clone(),
        }
    }
}

fn mean(samples: &[Sample], metric: fn(&Sample) -> Option<f64>) -> Option<f64> {
    let carried = |sample| metric(sample).filter(|_| is_carried(sample));
    let sum: Option<f64> = samples.iter().map(carried).sum();
    sum.filter(|_| !samples.is_empty())
        .map(|sum| sum / samples.len() as f64)
}

fn is_carried(sample: &Sample) -> bool {
    sample.status == Status::Ok
}
