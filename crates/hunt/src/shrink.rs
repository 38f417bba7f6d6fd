//! Shrinks the examples of each cause into a finding.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use crate::limits::now;
use crate::space::catch;
use crate::tally::{Example, Group};
use crate::{Finding, Limits, Problem, Report, Reproduction, Size, Space, Tally, Trial};

/// Values from `floor` up to `value - 1`, halving the distance to `value` at each step.
pub fn smaller(value: u64, floor: u64) -> impl Iterator<Item = u64> {
    std::iter::successors(Some(value.saturating_sub(floor)), |step| Some(step / 2))
        .take_while(|step| *step > 0)
        .map(move |step| value - step)
}

/// Shrinks each selected cause in `tally`, which must come from a search of the same space.
pub fn conclude<S: Space>(space: &S, tally: &Tally, limits: &Limits) -> Report {
    let (groups, others): (Vec<&Group>, Vec<&Group>) = tally.groups.values().partition(|group| {
        let mut examples = group.examples.iter();
        examples.any(|example| limits.selects(&example.problem))
    });
    let (known, groups): (Vec<&Group>, Vec<&Group>) = groups.into_iter().partition(|group| {
        let baseline = limits.baseline.as_ref().zip(group.summary());
        baseline.is_some_and(|(baseline, cause)| baseline.covers(&cause))
    });
    let taken = AtomicUsize::new(0);
    let findings = limits.in_parallel(|| {
        std::iter::from_fn(|| groups.get(taken.fetch_add(1, Ordering::Relaxed)))
            .filter_map(|group| finding(space, group))
            .collect::<Vec<_>>()
    });
    let mut report = Report::new(space.states(), tally, findings.concat(), &others);
    if let Some(baseline) = &limits.baseline {
        let known = known.iter().filter_map(|group| group.summary()).collect();
        report.baseline = Some(baseline.compare(known, &report));
    }
    report
}

fn finding<S: Space>(space: &S, group: &Group) -> Option<Finding> {
    let deadline = now() + space.shrink_time();
    let Shrunk {
        seed,
        case,
        problem,
        is_robust,
    } = group
        .examples
        .iter()
        .take(if space.is_slow() { 1 } else { usize::MAX })
        .map(|example| shrink(space, example, deadline))
        .min_by_key(|shrunk| {
            let size = space.size(&shrunk.case);
            // The case with the least left to simplify has the shortest file.
            (
                !(shrunk.is_robust && is_small(size)),
                size,
                space.simplify(&shrunk.case).len(),
            )
        })?;
    let minimal = now() < deadline;
    let size = space.size(&case);
    let reproduction = catch(|| space.reproduce(&case, &problem))
        .flatten()
        .unwrap_or_else(|why| Reproduction::default().note(format!("Cannot be replayed: {why}")));
    Some(Finding {
        kind: problem.kind,
        id: problem.id,
        cause: problem.cause,
        known_bug: problem.known_bug,
        signature: problem.signature,
        file: None,
        faults: size.faults,
        messages: size.messages,
        seed,
        occurrences: group.occurrences,
        minimal,
        timing_dependent: !is_robust,
        notes: reproduction.notes,
        trace_hash: reproduction.trace_hash,
        command: reproduction.command,
        real_server: reproduction.real_server,
        go_overlay: false,
        confirmed: None,
        confirmed_file: None,
        logs: reproduction.logs,
        scenario: reproduction.scenario,
        page: reproduction.page,
    })
}

struct Shrunk<C> {
    seed: u64,
    case: C,
    problem: Problem,
    /// Every perturbed copy of the case has the problem too.
    is_robust: bool,
}

/// Whether a case is easy enough to read that robustness matters more than size.
const fn is_small(size: Size) -> bool {
    size.faults <= 2 && size.messages <= 50
}

/// Applies simplifications that keep the cause, until none does.
fn shrink<S: Space>(space: &S, example: &Example, deadline: Instant) -> Shrunk<S::Case> {
    let problem_in = |case: &S::Case| Trial::run(space, case).find(&example.problem).cloned();
    let assess = |case, problem| Shrunk {
        seed: example.seed,
        is_robust: !space.is_slow()
            && space
                .perturb(&case)
                .iter()
                .all(|copy| now() < deadline && problem_in(copy).is_some()),
        case,
        problem,
    };
    let mut best = assess(space.generate(example.seed), example.problem.clone());
    // Candidates before the last accepted one have just been rejected, so they are retried last.
    let mut position = 0;
    loop {
        let stays_robust = best.is_robust && is_small(space.size(&best.case));
        let mut candidates: Vec<_> = space.simplify(&best.case).into_iter().enumerate().collect();
        let rejected = candidates.len().min(position);
        candidates.rotate_left(rejected);
        let accepted = candidates
            .into_iter()
            .take_while(|_| now() < deadline)
            .filter_map(|(index, case)| {
                problem_in(&case).map(|problem| (index, assess(case, problem)))
            })
            .find(|(_, candidate)| candidate.is_robust || !stays_robust);
        match accepted {
            Some(next) => (position, best) = next,
            None => break,
        }
    }
    if space.is_slow() {
        let copies = space.perturb(&best.case);
        best.is_robust = copies.iter().all(|copy| problem_in(copy).is_some());
    }
    best
}
