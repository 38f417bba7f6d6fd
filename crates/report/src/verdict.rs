//! A run's verdict, and its check against `[expect]`.

use std::collections::BTreeSet;

use super::text::error_code;
use super::text::seconds;
use super::{RunResult, Stall, Verdict, Violation, overflow};
use tidegate_model::batch::plain::STALLED;
use tidegate_observe::judge::cause;
use tidegate_observe::measure::{BatchOutcome, Ending, Totals};
use tidegate_scenario::facade::Expect;

/// A verdict with the unmet expectations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judgement {
    /// The verdict.
    pub verdict: Verdict,
    /// A description of each unmet expectation.
    pub unmet: Vec<String>,
}

/// Why a run ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// The scenario's time limit. This fails an expected pass, since part of the load never ran. If
    /// another verdict is expected, reaching the limit may be the expected symptom.
    TimeLimit,
    /// A signal or an environment failure. The verdict covers what ran, and expectations are never
    /// met.
    Interrupted,
}

/// Determines a run's verdict and checks its expectations.
///
/// A violation outranks a stall, and a stall outranks a failure, because each can cause the next.
/// `cut` is why the run ended early, if it did.
pub fn judge(
    expect: &Expect,
    totals: &Totals,
    violations: &[Violation],
    stalls: &[Stall],
    cut: Option<Cut>,
) -> Judgement {
    let failure = first_failure(expect, totals);
    let verdict = if !violations.is_empty() {
        Verdict::Violation
    } else if !stalls.is_empty() {
        Verdict::Stall
    } else if failure.is_some() {
        Verdict::Failed
    } else {
        Verdict::Pass
    };
    let mut unmet = Vec::new();
    let interrupted = cut == Some(Cut::Interrupted);
    // An interrupted run might still have reached the expected verdict.
    if verdict != expect.verdict && !(interrupted && verdict == Verdict::Pass) {
        let why = match verdict {
            Verdict::Pass => String::new(),
            Verdict::Violation => violations
                .first()
                .map(|first| format!(": {}: {}", first.judge, first.message))
                .unwrap_or_default(),
            Verdict::Stall => stalls
                .first()
                .map(|first| {
                    format!(
                        ": publisher {} waits for {}",
                        first.publisher, first.release
                    )
                })
                .unwrap_or_default(),
            Verdict::Failed => failure.map(|why| format!(": {why}")).unwrap_or_default(),
        };
        unmet.push(format!(
            "verdict: expected {}, got {}{why}",
            word(expect.verdict),
            word(verdict)
        ));
    }
    match cut {
        Some(Cut::TimeLimit) if expect.verdict == Verdict::Pass => {
            unmet.push("the time limit was reached before the publishers finished".to_owned());
        }
        Some(Cut::Interrupted) => {
            unmet.push("the run ended early".to_owned());
            return Judgement { verdict, unmet };
        }
        Some(Cut::TimeLimit) | None => {}
    }
    unmet.extend(unmet_counts(expect, totals));
    for judge in &expect.judges {
        if !violations.iter().any(|violation| violation.judge == *judge) {
            unmet.push(format!(
                "judges: {judge} did not report the expected violation"
            ));
        }
    }
    for cause in &expect.causes {
        let of_violations = violations.iter().map(|violation| &violation.cause);
        let mut found = of_violations.chain(stalls.iter().map(|stall| &stall.cause));
        if cause == cause::INGEST_QUEUE_FULL {
            if overflow::refused(totals) == 0 {
                unmet.push(format!("causes: no message was refused because of {cause}"));
            }
        } else if !found.any(|found| found == cause) {
            unmet.push(format!(
                "causes: no stall or violation was caused by {cause}"
            ));
        }
    }
    Judgement { verdict, unmet }
}

/// Labelled sentences that explain a run: each distinct cause, then its `waits` longest waits.
pub(super) fn explanations(result: &RunResult, waits: usize) -> Vec<(&'static str, String)> {
    let of_violations = result.violations.iter().map(|violation| &violation.cause);
    let mut causes: BTreeSet<&str> = of_violations
        .chain(result.stalls.iter().map(|stall| &stall.cause))
        .map(String::as_str)
        .collect();
    if overflow::refused(&result.totals) > 0 {
        causes.insert(cause::INGEST_QUEUE_FULL);
    }
    let causes = causes
        .into_iter()
        .filter_map(|id| Some(("cause", format!("{id}: {}", cause::explanation(id)?))));
    let waits = result.long_waits.iter().take(waits).map(|wait| {
        let (publisher, from) = (wait.publisher, seconds(wait.from_ns));
        (
            "long wait",
            format!("publisher {publisher} from {from}: {}", wait.explanation),
        )
    });
    causes.chain(waits).collect()
}

/// Whether a run ended early without failures, so that `pass` would overstate it.
pub(super) fn is_open(result: &RunResult) -> bool {
    result.partial && !result.expected && result.verdict == Verdict::Pass
}

/// The verdict's name in files.
pub(super) const fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Pass => "pass",
        Verdict::Violation => "violation",
        Verdict::Stall => "stall",
        Verdict::Failed => "failed",
    }
}

fn unmet_counts(expect: &Expect, totals: &Totals) -> Vec<String> {
    let equal = [
        ("stored", expect.stored, totals.stored),
        ("lost", expect.lost, totals.lost),
        ("gaps", expect.gaps, Some(totals.gaps)),
        ("stalls", expect.stalls, Some(totals.stalls)),
    ];
    let mut unmet = Vec::new();
    for (name, expected, got) in equal {
        match (expected, got) {
            (Some(expected), Some(got)) if expected != got => {
                unmet.push(format!("{name}: expected {expected}, got {got}"));
            }
            (Some(expected), None) => {
                unmet.push(format!(
                    "{name}: expected {expected}, but the stream was not verified"
                ));
            }
            (Some(_) | None, _) => {}
        }
    }
    let within = [
        ("gaps", expect.gaps_min, expect.gaps_max, totals.gaps),
        ("pings", expect.pings_min, expect.pings_max, totals.pings),
    ];
    for (name, min, max, got) in within {
        if let Some(min) = min.filter(|min| got < *min) {
            unmet.push(format!("{name}: expected at least {min}, got {got}"));
        }
        if let Some(max) = max.filter(|max| got > *max) {
            unmet.push(format!("{name}: expected at most {max}, got {got}"));
        }
    }
    unmet
}

/// The first error that the file does not expect.
fn first_failure(expect: &Expect, totals: &Totals) -> Option<String> {
    // A stalled call is repeated and loses nothing, so it is a warning.
    let unexpected = |code: &u16| !expect.errors.contains(code) && *code != STALLED;
    if let Some((code, count)) = totals.errors.iter().find(|(code, _)| unexpected(code)) {
        let times = if *count == 1 { "time" } else { "times" };
        return Some(format!(
            "error {} occurred {count} {times}",
            error_code(*code)
        ));
    }
    let bad = |ending: &&Ending| match ending.outcome {
        BatchOutcome::Committed | BatchOutcome::Abandoned | BatchOutcome::Interrupted => false,
        // A scenario that expects gaps also expects them to end batches.
        BatchOutcome::EndedByServer if ending.code == 0 => {
            let bounds = [expect.gaps, expect.gaps_min, expect.gaps_max];
            bounds.into_iter().flatten().max().unwrap_or(0) == 0
        }
        BatchOutcome::EndedByServer
        | BatchOutcome::Refused
        | BatchOutcome::TimedOut
        | BatchOutcome::NoResponders
        | BatchOutcome::ClientError => ending.code == 0 || unexpected(&ending.code),
    };
    let ending = totals.batches.endings.iter().find(bad)?;
    let code = match ending.code {
        0 => String::new(),
        code => format!(" with error {}", error_code(code)),
    };
    let batches = if ending.batches == 1 {
        "batch"
    } else {
        "batches"
    };
    Some(format!(
        "{} {batches} ended: {}{code}",
        ending.batches,
        ending.outcome.as_str()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_observe::measure::BatchTotals;

    fn violation(judge: &str) -> Violation {
        Violation {
            judge: judge.to_owned(),
            clause: "fast.flow.gate".to_owned(),
            cause: "window-exceeded".to_owned(),
            at_ns: 1,
            publisher: None,
            batch: None,
            message: "sent at a shut gate".to_owned(),
        }
    }

    fn ended(outcome: BatchOutcome, code: u16) -> Totals {
        Totals {
            batches: BatchTotals {
                started: 1,
                endings: vec![Ending {
                    outcome,
                    code,
                    batches: 1,
                }],
            },
            ..Totals::default()
        }
    }

    fn verdict_of(expect: &Expect, totals: &Totals) -> Verdict {
        judge(expect, totals, &[], &[], None).verdict
    }

    #[test]
    fn a_violation_outranks_a_stall_and_a_stall_a_failure() {
        let stall = Stall {
            publisher: 0,
            batch: 0,
            at_ns: 0,
            release: "flow ack 10".to_owned(),
            ..Stall::default()
        };
        let expect = Expect::default();
        let totals = ended(BatchOutcome::TimedOut, 0);
        let both = judge(
            &expect,
            &totals,
            &[violation("gate")],
            std::slice::from_ref(&stall),
            None,
        );
        assert_eq!(both.verdict, Verdict::Violation);
        assert_eq!(
            both.unmet,
            ["verdict: expected pass, got violation: gate: sent at a shut gate"]
        );
        assert_eq!(
            judge(&expect, &totals, &[], &[stall], None).verdict,
            Verdict::Stall
        );
        assert_eq!(
            judge(&expect, &totals, &[], &[], None).verdict,
            Verdict::Failed
        );
    }

    #[test]
    fn unexpected_errors_fail_the_run() {
        let mut expect = Expect::default();
        let seen = Totals {
            errors: [(10071, 2)].into(),
            ..ended(BatchOutcome::Refused, 10071)
        };
        assert_eq!(verdict_of(&expect, &seen), Verdict::Failed);
        expect.errors = vec![10071];
        assert_eq!(verdict_of(&expect, &seen), Verdict::Pass);
        for (outcome, verdict) in [
            (BatchOutcome::Committed, Verdict::Pass),
            (BatchOutcome::Abandoned, Verdict::Pass),
            (BatchOutcome::Interrupted, Verdict::Pass),
            (BatchOutcome::TimedOut, Verdict::Failed),
            (BatchOutcome::ClientError, Verdict::Failed),
            (BatchOutcome::EndedByServer, Verdict::Failed),
        ] {
            assert_eq!(
                verdict_of(&expect, &ended(outcome, 0)),
                verdict,
                "{outcome:?}"
            );
        }
        expect.gaps = Some(1);
        assert_eq!(
            verdict_of(&expect, &ended(BatchOutcome::EndedByServer, 0)),
            Verdict::Pass
        );
    }

    #[test]
    fn each_count_is_compared() {
        let expect = Expect {
            stored: Some(10),
            lost: Some(0),
            gaps: Some(1),
            stalls: Some(0),
            pings_min: Some(3),
            pings_max: Some(1),
            judges: vec!["order".to_owned()],
            ..Expect::default()
        };
        let totals = Totals {
            stored: Some(9),
            pings: 2,
            ..Totals::default()
        };
        assert_eq!(
            judge(&expect, &totals, &[], &[], None).unmet,
            [
                "stored: expected 10, got 9",
                "lost: expected 0, but the stream was not verified",
                "gaps: expected 1, got 0",
                "pings: expected at least 3, got 2",
                "pings: expected at most 1, got 2",
                "judges: order did not report the expected violation",
            ]
        );
    }

    #[test]
    fn unfinished_run_misses_expected_pass() {
        let totals = ended(BatchOutcome::Interrupted, 0);
        let mut expect = Expect::default();
        let limit = Some(Cut::TimeLimit);
        assert_eq!(
            judge(&expect, &totals, &[], &[], limit).unmet,
            ["the time limit was reached before the publishers finished"]
        );
        expect.verdict = Verdict::Violation;
        let found = [violation("gate")];
        assert_eq!(judge(&expect, &totals, &found, &[], limit).unmet, [""; 0]);
    }

    #[test]
    fn interrupted_run_is_never_expected() {
        let totals = ended(BatchOutcome::Interrupted, 0);
        let interrupted = Some(Cut::Interrupted);
        let only = ["the run ended early"];
        for verdict in [
            Verdict::Pass,
            Verdict::Violation,
            Verdict::Stall,
            Verdict::Failed,
        ] {
            let expect = Expect {
                verdict,
                // The messages might still have been stored, so this is not reported.
                stored: Some(10),
                ..Expect::default()
            };
            let judgement = judge(&expect, &totals, &[], &[], interrupted);
            assert_eq!(judgement.verdict, Verdict::Pass);
            assert_eq!(judgement.unmet, only, "{verdict:?}");
        }
        let expect = Expect::default();
        let found = [violation("gate")];
        let judgement = judge(&expect, &totals, &found, &[], interrupted);
        assert_eq!(judgement.verdict, Verdict::Violation);
        assert_eq!(judgement.unmet.len(), 2, "{:?}", judgement.unmet);
    }

    #[test]
    fn an_expected_violation_is_as_expected() {
        let expect = Expect {
            verdict: Verdict::Violation,
            judges: vec!["gate".to_owned()],
            ..Expect::default()
        };
        let judgement = judge(&expect, &Totals::default(), &[violation("gate")], &[], None);
        assert_eq!(judgement.unmet, [""; 0]);
        let judgement = judge(&expect, &Totals::default(), &[], &[], None);
        assert_eq!(judgement.unmet.len(), 2);
    }
}
