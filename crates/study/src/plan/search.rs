//! Takes the candidates in order of cost, until one passes every check.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_scenario::Spec;

use super::checks::{self, Cause, Check, Kind, Shortfall};
use super::lessons::Lesson;
use super::problem::Problem;
use super::space::{self, Candidate};
use super::summary::Rejection;
use super::window::Window;
use super::{bounds, counted};
use crate::confirmation::Confirmation;
use crate::document::nanoseconds;
use crate::{Evaluator, Sample, StudyError, Trial};

/// The runs after which the search for the best plan, and then for each further one, gives up.
const MAX_RUNS: usize = 800;
const MAX_FURTHER_RUNS: usize = 60;
/// An alternative costs at most this many times as much as the best plan.
const MAX_ALTERNATIVE_COST: f64 = 4.0;
/// The successive factors of the flow after a missed SLO, and after an overload.
const LOWER_FLOWS: [f64; 3] = [0.5, 0.4, 0.0];
const HIGHER_FLOWS: [f64; 2] = [2.0, 4.0];
/// Fewer outstanding acks are preferred unless they raise the latency by more than this factor.
const TOLERANCE: f64 = 1.05;
const MAX_REJECTIONS: usize = 500;

/// How many stages of the checks a candidate must pass.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    Provisional,
    Estimate,
    Full,
}

/// A candidate that passed, with its window and its runs.
#[derive(Clone)]
pub(super) struct Passed {
    pub(super) candidate: Candidate,
    pub(super) window: Window,
    pub(super) scenario: Spec,
    pub(super) runs: Vec<(Check, Sample)>,
}

/// A shortfall, and the run that showed it.
type Failure = (Shortfall, Sample);

pub(super) struct Search<'a> {
    problem: &'a Problem,
    candidates: Vec<Candidate>,
    /// The candidates before this one are decided.
    position: usize,
    pub(super) lessons: Vec<Lesson>,
    /// For each node type and count, the stream count that came closest.
    rejected: BTreeMap<(usize, u8), (Candidate, Shortfall)>,
    /// In order of cost.
    pub(super) accepted: Vec<Passed>,
    /// A plan that passed the first checks, in case the search is interrupted.
    pub(super) provisional: Option<Passed>,
    has_given_up: bool,
}

impl Passed {
    /// The runs at the stated load.
    pub(super) fn at_load(&self) -> impl Iterator<Item = &(Check, Sample)> + Clone {
        (self.runs.iter()).filter(|(check, _)| check.kind != Kind::Stress)
    }

    /// The check in which a resource was busiest, among those with a failure or those without.
    pub(super) fn hardest(&self, is_degraded: bool) -> Option<Check> {
        let busy = |sample: &Sample| checks::busiest(sample).map_or(0.0, |it| it.utilisation);
        let runs = (self.at_load()).filter(|(check, _)| check.down.is_some() == is_degraded);
        let (check, _) = runs.max_by(|a, b| busy(&a.1).total_cmp(&busy(&b.1)))?;
        Some(Check {
            kind: Kind::Load,
            ..*check
        })
    }
}

impl<'a> Search<'a> {
    pub(super) fn new(problem: &'a Problem) -> Result<Self, StudyError> {
        Ok(Self {
            problem,
            candidates: space::candidates(problem)?,
            position: 0,
            lessons: Vec::new(),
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
            let is_typical = candidate.tier == 2 || self.problem.publishers() <= candidate.streams;
            if !(is_typical || self.problem.streams.is_some())
                || seen.contains(&candidate.node_type)
                || bounds::check(self.problem, &candidate).is_some()
            {
                continue;
            }
            seen.insert(candidate.node_type);
            if candidate.cost.total() < floor || self.lesson_against(&candidate).is_some() {
                continue;
            }
            floor = 1.5 * candidate.cost.total();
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
            let mut open = Vec::new();
            for candidate in options {
                match self.excluded(&candidate) {
                    Some(shortfall) => self.reject(&candidate, shortfall),
                    None => open.push(candidate),
                }
            }
            self.screen(evaluator, &open)?;
            for candidate in open {
                if let Some(passed) = self.settle(evaluator, &candidate, depth)? {
                    self.rejected.remove(&layout(&candidate));
                    return Ok(Some(passed));
                }
            }
        }
        Ok(None)
    }

    /// The same plan with a smaller window, which loses fewer messages with a leader, if it is as good otherwise.
    pub(super) fn with_fewer_acks(
        &self,
        evaluator: &mut Evaluator<'_>,
        best: &Passed,
    ) -> Result<Option<Passed>, StudyError> {
        let Some(window) = best.window.with_fewer_acks() else {
            return Ok(None);
        };
        let p99 = |(_, sample): &(Check, Sample)| sample.p99_ns.unwrap_or(0.0);
        let mut narrower = None;
        for depth in [Depth::Provisional, Depth::Full] {
            narrower = self
                .verify(evaluator, &best.candidate, &window, depth)?
                .ok();
            narrower.take_if(|narrower| {
                let own: f64 = narrower.runs.iter().map(p99).sum();
                own > TOLERANCE
                    * best.runs[..narrower.runs.len()]
                        .iter()
                        .map(p99)
                        .sum::<f64>()
            });
            if narrower.is_none() {
                break;
            }
        }
        Ok(narrower)
    }

    /// Whether a run has confirmed that the network alone is slower than the SLO.
    fn is_hopeless(&self) -> bool {
        let limit = self.problem.latency_limit();
        !self.lessons.is_empty() && limit.is_some_and(|limit| limit <= self.problem.round_trip())
    }

    fn extends_accepted(&self, candidate: &Candidate) -> bool {
        let cores = |it: &Candidate| it.hardware(self.problem).cores;
        let mut accepted = self.accepted.iter().map(|it| &it.candidate);
        accepted.any(|it| match self.problem.offer.file {
            Some(_) => it.node_type == candidate.node_type,
            None => cores(it) == cores(candidate),
        })
    }

    fn lesson_against(&self, candidate: &Candidate) -> Option<&Lesson> {
        let mut lessons = self.lessons.iter().rev();
        lessons.find(|lesson| lesson.rules_out(self.problem, candidate))
    }

    fn excluded(&self, candidate: &Candidate) -> Option<Shortfall> {
        bounds::check(self.problem, candidate).or_else(|| {
            let Lesson {
                failed, shortfall, ..
            } = self.lesson_against(candidate)?;
            if (failed.node_type, failed.nodes) == (candidate.node_type, candidate.nodes) {
                return Some(shortfall.clone());
            }
            Some(Shortfall {
                cause: Cause::Inferred,
                excess: shortfall.excess,
                reason: format!(
                    "too close to {} × {}, where {}",
                    failed.nodes,
                    failed.hardware(self.problem).name,
                    shortfall.reason
                ),
            })
        })
    }

    fn reject(&mut self, candidate: &Candidate, shortfall: Shortfall) {
        let rank = |it: &Shortfall| (!it.is_simulated(), it.cause == Cause::Arithmetic, it.excess);
        let key = (candidate.node_type, candidate.nodes);
        if (self.rejected.get(&key)).is_none_or(|(_, known)| rank(&shortfall) < rank(known)) {
            self.rejected.insert(key, (candidate.clone(), shortfall));
        }
    }

    /// Makes the first run of several candidates at once, so that it is in the cache when their turn comes.
    fn screen(
        &self,
        evaluator: &mut Evaluator<'_>,
        candidates: &[Candidate],
    ) -> Result<(), StudyError> {
        let mut trials = Vec::new();
        for candidate in candidates {
            let window = Window::first(self.problem, candidate.demand.busiest_stream.publishers);
            let check = checks::stages(self.problem, candidate.nodes)[0][0];
            let scenario = candidate.scenario(self.problem, &window)?;
            trials.push(check.trial(self.problem, &scenario));
        }
        evaluator.run_all(&trials).map(drop)
    }

    /// Adjusts the window until the candidate passes, or records why it fails.
    fn settle(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        candidate: &Candidate,
        depth: Depth,
    ) -> Result<Option<Passed>, StudyError> {
        let mut window = Window::first(self.problem, candidate.demand.busiest_stream.publishers);
        let mut closest = match self.verify(evaluator, candidate, &window, depth)? {
            Ok(passed) => return Ok(Some(passed)),
            Err(failure) => failure,
        };
        let cause = closest.0.cause;
        let factors: &[f64] = match cause {
            Cause::Slow => &LOWER_FLOWS,
            Cause::Overloaded => &HIGHER_FLOWS,
            Cause::Busy(_) | Cause::Arithmetic | Cause::Inferred => &[],
        };
        for factor in factors {
            let Some(next) = window.scaled(*factor) else {
                break;
            };
            window = next;
            match self.verify(evaluator, candidate, &window, depth)? {
                Ok(passed) => return Ok(Some(passed)),
                Err(failure) if failure.0.cause != cause => break,
                Err(failure) if failure.0.excess < closest.0.excess => closest = failure,
                Err(_) => {}
            }
        }
        let (shortfall, sample) = closest;
        self.reject(candidate, shortfall.clone());
        let lesson = Lesson::new(self.problem, candidate, shortfall, &sample);
        self.lessons.push(lesson);
        Ok(None)
    }

    fn verify(
        &self,
        evaluator: &mut Evaluator<'_>,
        candidate: &Candidate,
        window: &Window,
        depth: Depth,
    ) -> Result<Result<Passed, Failure>, StudyError> {
        let problem = self.problem;
        let mut passed = Passed {
            candidate: candidate.clone(),
            window: window.clone(),
            scenario: candidate.scenario(problem, window)?,
            runs: Vec::new(),
        };
        let count = match depth {
            Depth::Provisional => 2,
            Depth::Estimate => 3,
            Depth::Full => usize::MAX,
        };
        for stage in checks::stages(problem, candidate.nodes)
            .into_iter()
            .take(count)
        {
            let trials: Vec<Trial> = stage
                .iter()
                .map(|check| check.trial(problem, &passed.scenario))
                .collect();
            let samples = evaluator.run_all(&trials)?;
            let runs: Vec<(Check, Sample)> = stage.into_iter().zip(samples).collect();
            let failures = runs
                .iter()
                .filter_map(|(check, sample)| Some((check.judge(problem, sample)?, sample)));
            if let Some((shortfall, sample)) = failures.max_by(|a, b| a.0.cmp_excess(&b.0)) {
                return Ok(Err((shortfall, sample.clone())));
            }
            passed.runs.extend(runs);
        }
        if depth != Depth::Full {
            return Ok(Ok(passed));
        }
        let is_degraded = passed.runs[0].0.down.is_some();
        let alike: Vec<Sample> = passed
            .at_load()
            .filter(|(check, _)| check.down.is_some() == is_degraded)
            .map(|(_, sample)| sample.clone())
            .collect();
        let (excess, reason) = match Confirmation::of_simulations(&alike) {
            Confirmation::Held => return Ok(Ok(passed)),
            // The next window or candidate is a cheaper remedy than many more seeds.
            Confirmation::Marginal { unlucky_ratio } => (
                unlucky_ratio,
                "the SLO is met by less than the seeds scatter",
            ),
            Confirmation::Failed => (1.0, "a run fails"),
        };
        let shortfall = Shortfall {
            cause: Cause::Slow,
            excess,
            reason: reason.to_owned(),
        };
        Ok(Err((shortfall, passed.runs[0].1.clone())))
    }

    /// The failed candidates that cost less than `limit`, the most expensive first.
    pub(super) fn rejections(&self, limit: Option<f64>) -> Vec<Rejection> {
        let rejected = self.rejected.values();
        let mut cheaper = Vec::from_iter(
            rejected.filter(|(it, _)| limit.is_none_or(|limit| it.cost.total() < limit)),
        );
        cheaper.sort_by(|a, b| b.0.cost.total().total_cmp(&a.0.cost.total()));
        let shown = cheaper.into_iter().take(MAX_REJECTIONS);
        let rejection = |(it, why): &(Candidate, Shortfall)| Rejection::of(self.problem, it, why);
        shown.map(rejection).collect()
    }

    /// The cheapest of the candidates that miss by about the least. Simulated ones have passed the arithmetic.
    pub(super) fn closest(&self) -> Option<Rejection> {
        let has_simulated = self.rejected.values().any(|(_, it)| it.is_simulated());
        let rejected = self.rejected.values();
        let rejected = rejected.filter(|(_, it)| it.is_simulated() == has_simulated);
        let least = rejected.clone().map(|(_, it)| it.excess).reduce(f64::min)?;
        let near = rejected.filter(|(_, it)| it.excess <= TOLERANCE * least);
        let (candidate, shortfall) =
            near.min_by(|a, b| a.0.cost.total().total_cmp(&b.0.cost.total()))?;
        Some(Rejection::of(self.problem, candidate, shortfall))
    }

    /// Why the search ended before its last candidate.
    pub(super) fn remark(&self) -> Option<String> {
        if self.is_hopeless() {
            let round_trip = nanoseconds(1e9 * self.problem.round_trip());
            return Some(format!(
                "The round trips to the leader and its quorum take {round_trip}, so no hardware meets the SLO."
            ));
        }
        let next = (self.candidates.get(self.position)).filter(|_| self.has_given_up)?;
        Some(format!(
            "The search gave up after {} and did not try costs from {}; fix --nodes or --cores to try larger plans.",
            counted(MAX_RUNS as u32, "run"),
            super::report::price(next.cost.total())
        ))
    }
}
