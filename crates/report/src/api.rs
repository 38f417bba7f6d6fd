//! API probe results: the check of `expect.api_latency`, and a summary of outcomes.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::text::{count, duration, error_code};
use tidegate_observe::measure::{ApiCalls, Distribution};
use tidegate_scenario::facade::Expect;

/// ADR-50's bound on API calls, in nanoseconds: "Realistically we can't have those take more than 2
/// seconds" ("Flow Control").
pub(super) const BOUND_NS: u64 = 2_000_000_000;

/// Describes each way in which `expect.api_latency` was not met.
pub(super) fn unmet(
    expect: &Expect,
    latencies: &BTreeMap<String, Distribution>,
    calls: &BTreeMap<String, ApiCalls>,
) -> Vec<String> {
    let Some(bound) = expect.api_latency else {
        return Vec::new();
    };
    if calls.values().all(|calls| calls.asked == 0) {
        return vec!["api_latency: no request was sent".to_owned()];
    }
    let mut unmet = Vec::new();
    for (operation, latency) in latencies {
        if latency.max > bound.0.as_nanos() {
            let slowest = duration(latency.max);
            unmet.push(format!(
                "api_latency: expected at most {bound}, {operation} took up to {slowest}"
            ));
        }
    }
    for (operation, calls) in calls {
        if calls.unanswered > 0 {
            unmet.push(format!(
                "api_latency: {operation} was not answered {}",
                times(calls.unanswered)
            ));
        }
        let unexpected = |code: &u16| !expect.errors.contains(code);
        for (code, refused) in calls.refused.iter().filter(|(code, _)| unexpected(code)) {
            unmet.push(format!(
                "api_latency: {operation} was refused {} with error {}",
                times(*refused),
                error_code(*code)
            ));
        }
    }
    unmet
}

fn times(number: u64) -> String {
    match number {
        1 => "once".to_owned(),
        number => format!("{} times", count(number)),
    }
}

/// Summarises request outcomes: `20 answered`, followed by any failures.
pub(super) fn outcomes(calls: &ApiCalls) -> String {
    let mut text = format!("{} answered", count(calls.answered));
    for (code, refused) in &calls.refused {
        // Writing to memory does not fail.
        let _ = write!(text, ", {} x {}", count(*refused), error_code(*code));
    }
    if calls.unanswered > 0 {
        let _ = write!(text, ", {} unanswered", count(calls.unanswered));
    }
    let wanted = calls.answered + calls.refused.values().sum::<u64>() + calls.unanswered;
    if wanted > calls.asked {
        let unsent = count(wanted - calls.asked);
        let _ = write!(
            text,
            " ({unsent} never sent: the probe had no message to request)"
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_core::machine::Time;
    use tidegate_core::units::Span;

    fn expect(errors: Vec<u16>) -> Expect {
        Expect {
            api_latency: Some(Span(Time::from_secs(2))),
            errors,
            ..Expect::default()
        }
    }

    #[test]
    fn slow_or_failed_requests_violate_bounds() {
        let slow = Distribution {
            count: 1,
            max: BOUND_NS + 1,
            ..Distribution::default()
        };
        let latencies = BTreeMap::from([("purge".to_owned(), slow)]);
        let calls = ApiCalls {
            asked: 4,
            answered: 1,
            refused: [(10_008, 1)].into(),
            unanswered: 2,
        };
        let calls = BTreeMap::from([("purge".to_owned(), calls)]);
        let found = unmet(&expect(Vec::new()), &latencies, &calls);
        let expected = [
            "api_latency: expected at most 2s, purge took up to 2 s",
            "api_latency: purge was not answered 2 times",
            "api_latency: purge was refused once with error 10008 (JetStream system temporarily unavailable)",
        ];
        assert_eq!(found, expected);
        assert_eq!(unmet(&expect(vec![10_008]), &latencies, &calls).len(), 2);
        assert!(unmet(&Expect::default(), &latencies, &calls).is_empty());
    }

    #[test]
    fn distinguishes_unsent_requests() {
        let calls = ApiCalls {
            asked: 3,
            answered: 2,
            refused: BTreeMap::new(),
            unanswered: 5,
        };
        let text = "2 answered, 5 unanswered (4 never sent: the probe had no message to request)";
        assert_eq!(outcomes(&calls), text);
    }

    #[test]
    fn bound_without_samples_fails() {
        let nobody = unmet(&expect(Vec::new()), &BTreeMap::new(), &BTreeMap::new());
        assert_eq!(nobody, ["api_latency: no request was sent"]);
    }
}
