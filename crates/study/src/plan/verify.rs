//! Runs the checks on one candidate, and adjusts its window until it passes.

use tidegate_scenario::Spec;

use super::checks::{self, Cause, Check, Kind, UnmetLimit};
use super::problem::Problem;
use super::pruning::PruningRule;
use super::space::Candidate;
use super::window::{Advice, FlowSearch, Window};
use crate::confirmation::{Confirmation, FRESH_SEEDS};
use crate::{Evaluator, Sample, StudyError};

/// Fewer outstanding acks are preferred unless they raise the latency by more than this factor.
const TOLERANCE: f64 = 1.05;
/// A missed SLO is blamed on the flow if that takes this share of the SLO to fill. The slowest of Poisson arrivals
/// take about five times the mean for a flow of 2.
const FLOW_WAIT_SHARE: f64 = 0.2;
/// If a check is still marginal on this many seeds, the next window or candidate is a cheaper remedy than further ones.
const SETTLING_SEEDS: usize = 12;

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

/// An unmet limit, and the run that showed it.
pub(super) struct Failure {
    pub(super) unmet: UnmetLimit,
    pub(super) window: Window,
    pub(super) check: Check,
    pub(super) sample: Sample,
}

pub(super) type Outcome = Result<Passed, Box<Failure>>;

/// The checks of one candidate.
#[derive(Clone, Copy)]
pub(super) struct Verifier<'a> {
    pub(super) problem: &'a Problem,
    pub(super) candidate: &'a Candidate,
    pub(super) depth: Depth,
    /// A check that a similar candidate failed. It runs first, which changes only how soon a failure shows.
    pub(super) suspect: Option<Check>,
}

impl Passed {
    pub(super) fn runs_of(&self, kind: Kind) -> impl Iterator<Item = &(Check, Sample)> + Clone {
        let runs = self.runs.iter();
        runs.filter(move |(check, _)| check.kind == kind)
    }

    /// The peak load on the placement that was busiest under stress, among those with a failure or those without.
    pub(super) fn hardest(&self, is_degraded: bool) -> Option<Check> {
        let busy = |sample: &Sample| checks::busiest(sample).map_or(0.0, |it| it.utilisation);
        let runs = self.runs_of(Kind::Stress);
        let runs = runs.filter(|(check, _)| check.down.is_some() == is_degraded);
        let (check, _) = runs.max_by(|a, b| busy(&a.1).total_cmp(&busy(&b.1)))?;
        Some(Check {
            kind: Kind::Load,
            ..*check
        })
    }

    /// The first seed that no check has used.
    pub(super) fn next_repeat(&self) -> usize {
        let repeats = self.runs.iter().map(|(check, _)| check.repeat + 1);
        repeats.max().unwrap_or(0)
    }

    fn failure(&self, unmet: UnmetLimit, check: Check, sample: &Sample) -> Box<Failure> {
        Box::new(Failure {
            unmet,
            window: self.window.clone(),
            check,
            sample: sample.clone(),
        })
    }

    /// The samples of the runs that differ from `check` only in their seed, and in whose turn it is to be down.
    fn samples_like(&self, check: Check) -> Vec<Sample> {
        let alike = self.runs_of(check.kind);
        let alike = alike.filter(|(other, _)| other.down.is_some() == check.down.is_some());
        alike.map(|(_, sample)| sample.clone()).collect()
    }

    /// The failure of runs that differ only in their seed, if they meet the SLO by less than they scatter.
    fn marginal(&self, problem: &Problem) -> Option<Box<Failure>> {
        self.runs.iter().find_map(|(check, sample)| {
            let samples = self.samples_like(*check);
            let Confirmation::Marginal { unlucky_ratio } = Confirmation::of_simulations(&samples)
            else {
                return None;
            };
            let unmet = UnmetLimit {
                cause: Cause::Slow,
                excess: unlucky_ratio,
                reason: format!(
                    "the SLO is met by less than the seeds scatter {}",
                    check.condition(problem)
                ),
            };
            Some(self.failure(unmet, *check, sample))
        })
    }
}

impl Failure {
    /// Which way the flow should move, if it can help.
    fn advice(&self, problem: &Problem, candidate: &Candidate) -> Option<Advice> {
        let is_saturated = PruningRule::of_resource(candidate, &self.unmet, &self.sample).is_some();
        let fill_time = self
            .window
            .fill_time(problem, self.check.load_factor(problem));
        let limit = problem.latency_limit().unwrap_or(f64::INFINITY);
        let waits_for_flow = fill_time > FLOW_WAIT_SHARE * limit;
        match self.unmet.cause {
            Cause::Slow if waits_for_flow && !is_saturated => Some(Advice::Lower),
            Cause::Slow | Cause::Overloaded if is_saturated => {
                self.window.has_costly_acks().then_some(Advice::Raise)
            }
            Cause::Slow | Cause::Overloaded => Some(Advice::Raise),
            // Smaller windows put less into the server's queues.
            Cause::Lossy => Some(Advice::Lower),
            Cause::Busy(_) | Cause::Arithmetic | Cause::Inferred => None,
        }
    }

    /// Orders failures by how close they came: a load that is carried first, and then by their excess.
    fn distance(&self) -> (bool, f64) {
        let is_carried = matches!(self.unmet.cause, Cause::Slow | Cause::Busy(_));
        (!is_carried, self.unmet.excess)
    }
}

impl Verifier<'_> {
    /// The first window with which the candidate passes, or else the failure of the one that came closest.
    pub(super) fn search_window(
        mut self,
        evaluator: &mut Evaluator<'_>,
    ) -> Result<Outcome, StudyError> {
        let mut window = self.candidate.first_window(self.problem);
        let mut flows = FlowSearch::new(&window);
        let mut closest: Option<Box<Failure>> = None;
        let mut is_bisecting = true;
        loop {
            let failure = match self.verify(evaluator, &window)? {
                Ok(passed) => return Ok(Ok(passed)),
                Err(failure) => failure,
            };
            self.suspect = Some(failure.check);
            let advice = failure.advice(self.problem, self.candidate);
            let closer = match closest {
                Some(known) if known.distance() <= failure.distance() => known,
                _ => failure,
            };
            let mut next = advice
                .filter(|_| is_bisecting)
                .and_then(|advice| flows.next(advice));
            if next.is_none() && closer.unmet.cause == Cause::Slow {
                is_bisecting = false;
                next = flows.next_near(&closer.window, closer.unmet.excess);
            }
            match next {
                Some(next) => window = next,
                None => return Ok(Err(closer)),
            }
            closest = Some(closer);
        }
    }

    /// The same plan with a smaller window, which loses fewer messages with a leader, if it is as good otherwise.
    pub(super) fn with_fewer_acks(
        evaluator: &mut Evaluator<'_>,
        problem: &Problem,
        best: &Passed,
    ) -> Result<Option<Passed>, StudyError> {
        let Some(window) = best.window.with_fewer_acks() else {
            return Ok(None);
        };
        let latency = |runs: &[(Check, Sample)]| -> f64 {
            runs.iter().filter_map(|(_, sample)| sample.p99_ns).sum()
        };
        for depth in [Depth::Provisional, Depth::Estimate, Depth::Full] {
            let verifier = Verifier {
                problem,
                candidate: &best.candidate,
                depth,
                suspect: None,
            };
            let Ok(narrower) = verifier.verify(evaluator, &window)? else {
                break;
            };
            let shared = narrower.runs.len().min(best.runs.len());
            if latency(&narrower.runs[..shared]) > TOLERANCE * latency(&best.runs[..shared]) {
                break;
            }
            if depth == Depth::Full {
                return Ok(Some(narrower));
            }
        }
        Ok(None)
    }

    fn verify(self, evaluator: &mut Evaluator<'_>, window: &Window) -> Result<Outcome, StudyError> {
        let mut passed = Passed {
            candidate: self.candidate.clone(),
            window: window.clone(),
            scenario: self.candidate.scenario(self.problem, window)?,
            runs: Vec::new(),
        };
        let mut stages = checks::stages(self.problem, self.candidate.nodes);
        let suspect = self.suspect.filter(|it| stages.concat().contains(it));
        match self.depth {
            Depth::Provisional => stages.truncate(2),
            Depth::Estimate => stages.truncate(3),
            Depth::Full => {}
        }
        if let Some(suspect) = suspect {
            if let Some(failure) = self.run_stage(evaluator, &mut passed, &[suspect])? {
                return Ok(Err(failure));
            }
            passed.runs.clear();
        }
        for stage in stages {
            if let Some(failure) = self.run_stage(evaluator, &mut passed, &stage)? {
                return Ok(Err(failure));
            }
        }
        if self.depth != Depth::Full {
            return Ok(Ok(passed));
        }
        self.settle(evaluator, passed)
    }

    /// Adds seeds to the checks that are marginal on few of them, since a few seeds may overstate the scatter.
    fn settle(
        self,
        evaluator: &mut Evaluator<'_>,
        mut passed: Passed,
    ) -> Result<Outcome, StudyError> {
        while let Some(marginal) = passed.marginal(self.problem) {
            let Check { kind, down, .. } = marginal.check;
            let missing = SETTLING_SEEDS.saturating_sub(passed.samples_like(marginal.check).len());
            if missing == 0 {
                return Ok(Err(marginal));
            }
            let check = |repeat| match down {
                Some(_) => Check::in_turn(self.problem, self.candidate.nodes, kind, repeat),
                None => Check::healthy(kind, repeat),
            };
            let repeats = (passed.next_repeat()..).take(missing.min(FRESH_SEEDS));
            let stage: Vec<Check> = repeats.map(check).collect();
            if let Some(failure) = self.run_stage(evaluator, &mut passed, &stage)? {
                return Ok(Err(failure));
            }
        }
        Ok(Ok(passed))
    }

    /// Adds the runs to `passed`, or returns the worst failure among them.
    fn run_stage(
        self,
        evaluator: &mut Evaluator<'_>,
        passed: &mut Passed,
        stage: &[Check],
    ) -> Result<Option<Box<Failure>>, StudyError> {
        let samples = checks::run(evaluator, self.problem, &passed.scenario, stage)?;
        let failures = stage.iter().zip(&samples).filter_map(|(check, sample)| {
            Some(passed.failure(check.judge(self.problem, sample)?, *check, sample))
        });
        let worst = failures.max_by(|a, b| a.unmet.cmp_excess(&b.unmet));
        passed.runs.extend(stage.iter().copied().zip(samples));
        Ok(worst)
    }
}
