//! Takes the candidates in order of cost, until one passes every check.

use std::collections::{BTreeMap, BTreeSet};

use super::checks::{self, Cause, Check, UnmetLimit};
use super::format::price;
use super::problem::Problem;
use super::pruning::PruningRule;
use super::space::{self, Candidate};
use super::summary::Rejection;
use super::verify::{Depth, Passed, Verifier};
use super::window::Window;
use super::{bounds, counted};
use crate::document::nanoseconds;
use crate::{Evaluator, StudyError};

/// The runs after which the search for the best plan, and then for each further one, gives up.
const MAX_RUNS: usize = 2_000;
const MAX_FURTHER_RUNS: usize = 40;
/// An alternative costs at most this many times as much as the best plan.
const MAX_ALTERNATIVE_COST: f64 = 4.0;
/// Each attempt at a provisional plan costs at least this many times as much as the last, so that few are needed.
const PROVISIONAL_STEP: f64 = 1.5;
/// Misses within this factor of each other, or of the limit, differ only by chance.
const NOISE: f64 = 1.05;
const MAX_REJECTIONS: usize = 500;

/// A candidate that failed.
pub(super) struct Rejected {
    pub(super) candidate: Candidate,
    pub(super) unmet: UnmetLimit,
    /// The window and the check that failed, if it was simulated.
    pub(super) run: Option<(Window, Check)>,
}

pub(super) struct Search<'a> {
    problem: &'a Problem,
    candidates: Vec<Candidate>,
    /// The candidates before this one are decided.
    position: usize,
    pub(super) rules: Vec<PruningRule>,
    /// The stream counts that have been tried on oversized nodes.
    tried_oversized: BTreeSet<u32>,
    /// The check that failed last, for each count of nodes and streams.
    suspects: BTreeMap<(u8, u32), Check>,
    /// For each node type and count, the stream count that came closest.
    rejected: BTreeMap<(usize, u8), Rejected>,
    /// In order of cost.
    pub(super) accepted: Vec<Passed>,
    /// A plan that passed the first checks, in case the search is interrupted.
    pub(super) provisional: Option<Passed>,
    has_given_up: bool,
}

impl<'a> Search<'a> {
    pub(super) fn new(problem: &'a Problem) -> Result<Self, StudyError> {
        Ok(Self {
            problem,
            candidates: space::candidates(problem)?,
            position: 0,
            rules: Vec::new(),
            tried_oversized: BTreeSet::new(),
            suspects: BTreeMap::new(),
            rejected: BTreeMap::new(),
            accepted: Vec::new(),
            provisional: None,
            has_given_up: false,
        })
    }

    pub(super) fn restrict(&mut self, keep: impl FnMut(&Candidate) -> bool) {
        self.candidates.retain(keep);
    }

    /// Tries ever larger node types, each with the fewest nodes that could work, to have some plan early.
    pub(super) fn find_provisional(
        &mut self,
        evaluator: &mut Evaluator<'_>,
    ) -> Result<(), StudyError> {
        let (mut seen, mut floor) = (BTreeSet::new(), 0.0);
        for index in 0..self.candidates.len() {
            let candidate = self.candidates[index].clone();
            let has_enough_streams =
                candidate.streams >= self.problem.most_streams().min(candidate.nodes.into());
            if !has_enough_streams
                || seen.contains(&candidate.node_type)
                || bounds::check(self.problem, &candidate).is_some()
            {
                continue;
            }
            seen.insert(candidate.node_type);
            if candidate.cost.total() < floor || self.pruned(&candidate).is_some() {
                continue;
            }
            floor = PROVISIONAL_STEP * candidate.cost.total();
            self.provisional = self.settle(evaluator, &candidate, Depth::Provisional)?;
            if self.provisional.is_some() {
                let name = &candidate.hardware(self.problem).name;
                let nodes = candidate.nodes;
                evaluator.runner.log(&format!(
                    "{nodes} × {name} passes the first checks; searching for the cheapest plan that passes all"
                ));
            }
            if self.provisional.is_some() || self.is_hopeless() {
                break;
            }
        }
        Ok(())
    }

    /// The runs that it may take to reach the provisional plan: one for each cheaper candidate that is still open.
    pub(super) fn expected_runs(&self) -> usize {
        let Some(provisional) = &self.provisional else {
            return 0;
        };
        let rest = self.candidates[self.position..].iter();
        rest.take_while(|it| it.cost.total() < provisional.candidate.cost.total())
            .filter(|it| self.excluded(it).is_none())
            .count()
    }

    /// The next candidate that passes, apart from those that only add to an accepted one.
    pub(super) fn next(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        depth: Depth,
    ) -> Result<Option<Passed>, StudyError> {
        let best = self.accepted.first().map(|it| it.candidate.cost.total());
        let is_first = depth == Depth::Full && best.is_none();
        let last_run = evaluator.header.runs + if is_first { MAX_RUNS } else { MAX_FURTHER_RUNS };
        while self.position < self.candidates.len() && !self.is_hopeless() {
            let rest = &self.candidates[self.position..];
            let layout = |it: &Candidate| (it.node_type, it.nodes);
            let same = rest.iter().take_while(|it| layout(it) == layout(&rest[0]));
            let options: Vec<Candidate> = same.cloned().collect();
            if best.is_some_and(|best| options[0].cost.total() > MAX_ALTERNATIVE_COST * best) {
                break;
            }
            if evaluator.header.runs >= last_run {
                self.has_given_up |= is_first;
                break;
            }
            self.position += options.len();
            if self.extends_accepted(&options[0]) {
                continue;
            }
            for candidate in options {
                if let Some(unmet) = self.excluded(&candidate) {
                    self.reject(Rejected {
                        candidate,
                        unmet,
                        run: None,
                    });
                } else if let Some(passed) = self.settle(evaluator, &candidate, depth)? {
                    self.rejected.remove(&layout(&candidate));
                    return Ok(Some(passed));
                }
            }
        }
        Ok(None)
    }

    /// Whether a run has confirmed that the network alone is slower than the SLO.
    fn is_hopeless(&self) -> bool {
        let limit = self.problem.latency_limit();
        !self.suspects.is_empty() && limit.is_some_and(|limit| limit <= self.problem.round_trip())
    }

    fn extends_accepted(&self, candidate: &Candidate) -> bool {
        let cores = |it: &Candidate| it.hardware(self.problem).cores;
        let mut accepted = self.accepted.iter().map(|it| &it.candidate);
        accepted.any(|it| match self.problem.offer.file {
            Some(_) => it.node_type == candidate.node_type,
            None => cores(it) == cores(candidate),
        })
    }

    fn pruned(&self, candidate: &Candidate) -> Option<UnmetLimit> {
        let mut rules = self.rules.iter().rev();
        rules.find_map(|rule| rule.against(self.problem, candidate))
    }

    fn excluded(&self, candidate: &Candidate) -> Option<UnmetLimit> {
        bounds::check(self.problem, candidate).or_else(|| self.pruned(candidate))
    }

    fn reject(&mut self, rejected: Rejected) {
        let key = (rejected.candidate.node_type, rejected.candidate.nodes);
        let known = self.rejected.get(&key);
        if known.is_none_or(|known| rejected.distance() < known.distance()) {
            self.rejected.insert(key, rejected);
        }
    }

    /// Returns the candidate with a window that passes, or records why there is none.
    fn settle(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        candidate: &Candidate,
        depth: Depth,
    ) -> Result<Option<Passed>, StudyError> {
        let layout = (candidate.nodes, candidate.streams);
        let verifier = Verifier {
            problem: self.problem,
            candidate,
            depth,
            suspect: self.suspects.get(&layout).copied(),
        };
        let failure = match verifier.search_window(evaluator)? {
            Ok(passed) => return Ok(Some(passed)),
            Err(failure) => *failure,
        };
        self.suspects.insert(layout, failure.check);
        match PruningRule::of_resource(candidate, &failure.unmet, &failure.sample) {
            Some(rule) => self.rules.push(rule),
            None => self.try_oversized(evaluator, candidate, failure.check)?,
        }
        self.reject(Rejected {
            candidate: candidate.clone(),
            unmet: failure.unmet,
            run: Some((failure.window, failure.check)),
        });
        Ok(None)
    }

    /// No resource explains why `failed` fails the check `suspect`, so this finds out whether any hardware would help.
    fn try_oversized(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        failed: &Candidate,
        suspect: Check,
    ) -> Result<(), StudyError> {
        if !self.tried_oversized.insert(failed.streams) {
            return Ok(());
        }
        let candidate = Candidate {
            is_oversized: true,
            ..failed.clone()
        };
        let verifier = Verifier {
            problem: self.problem,
            candidate: &candidate,
            depth: Depth::Provisional,
            suspect: Some(suspect),
        };
        if let Err(failure) = verifier.search_window(evaluator)? {
            let is_clear = failure.unmet.cause != Cause::Slow || failure.unmet.excess > NOISE;
            let is_idle = checks::busiest(&failure.sample)
                .is_none_or(|it| it.utilisation < self.problem.target);
            if is_clear && is_idle {
                self.rules
                    .push(PruningRule::of_streams(failed, &failure.unmet));
            }
        }
        Ok(())
    }

    /// The failed candidates that cost less than `limit`, the most expensive first.
    pub(super) fn rejections(&self, limit: Option<f64>) -> Vec<Rejection> {
        let cost = |it: &Rejected| it.candidate.cost.total();
        let rejected = self.rejected.values();
        let mut cheaper: Vec<&Rejected> = rejected
            .filter(|it| limit.is_none_or(|limit| cost(it) < limit))
            .collect();
        cheaper.sort_by(|a, b| cost(b).total_cmp(&cost(a)));
        let shown = cheaper.into_iter().take(MAX_REJECTIONS);
        shown.map(|it| Rejection::of(self.problem, it)).collect()
    }

    /// The cheapest of the candidates that miss by about the least.
    pub(super) fn closest(&self) -> Option<&Rejected> {
        let distances = self.rejected.values().map(Rejected::distance);
        let (rank, least) = distances.reduce(|a, b| if b < a { b } else { a })?;
        let rejected = self.rejected.values();
        rejected
            .filter(|it| it.distance() <= (rank, NOISE * least))
            .min_by(|a, b| {
                a.candidate
                    .cost
                    .total()
                    .total_cmp(&b.candidate.cost.total())
            })
    }

    /// Why the search ended before its last candidate.
    pub(super) fn remark(&self) -> Option<String> {
        if self.is_hopeless() {
            let round_trip = nanoseconds(1e9 * self.problem.round_trip());
            return Some(format!(
                "The round trips to the leader and its quorum take {round_trip}, so no hardware meets the SLO."
            ));
        }
        let next = self.candidates.get(self.position);
        let next = next.filter(|_| self.has_given_up)?;
        Some(format!(
            "The search gave up after {} and did not try costs from {}; fix --nodes or --cores to try larger plans.",
            counted(MAX_RUNS as u32, "run"),
            price(next.cost.total())
        ))
    }
}

impl Rejected {
    /// Orders candidates by how far they got: the further, the lower. Simulated ones have passed the arithmetic.
    const fn distance(&self) -> (u8, f64) {
        let rank = match self.unmet.cause {
            Cause::Slow | Cause::Busy(_) => 0,
            Cause::Overloaded | Cause::Lossy => 1,
            Cause::Inferred => 2,
            Cause::Arithmetic => 3,
        };
        (rank, self.unmet.excess)
    }
}
