//! Client profiles, the judges of their calls, and the causes of stalls and waits.

use tidegate::{Lane, RunResult, Scenario, Substrate, Verdict};
use tidegate_observe::judge::cause;

use crate::common;

const WIRE: Lane = Lane::Wire(Substrate::Event);
const CRATE: &str = "client = 'jetstream-extra'";

fn run(text: &str) -> RunResult {
    let scenario = Scenario::parse("test.toml", text).unwrap_or_else(|error| panic!("{error}"));
    common::simulate(&scenario, 1, scenario.settings.lane())
}

fn lose(frame: &str, nth: u32) -> String {
    format!("[[faults]]\naction = 'drop'\nframe = '{frame}'\nnth = {nth}\n")
}

fn violations(result: &RunResult) -> Vec<&str> {
    result
        .violations
        .iter()
        .map(|violation| violation.cause.as_str())
        .collect()
}

#[test]
fn a_slow_disk_causes_a_timeout_and_no_stall() {
    for replicas in [1, 3] {
        let text = format!(
            "format = 1\n[stream]\nreplicas = {replicas}\n[disk]\nsync = 'always'\n\
             sync_latency = '120ms'\n[[publishers]]\nmessages = 400\npayload = '64KiB'\n"
        );
        let scenario = Scenario::parse("test.toml", &text).unwrap();
        for lane in [Lane::Event, WIRE] {
            let result = common::simulate(&scenario, 1, lane);
            assert_eq!(result.verdict, Verdict::Failed, "R{replicas} in {lane:?}");
            assert_eq!(result.long_waits[0].cause, "backlog");
        }
    }
}

#[test]
fn gaps_and_error_codes_of_the_crate_are_read_from_the_wire() {
    // The report of the first gap is lost, so only the second reaches the client.
    let faults = [lose("message", 3), lose("gap", 1), lose("message", 10)].concat();
    for format in [1, 2] {
        let totals = run(&format!(
            "format = {format}\n[[publishers]]\n{CRATE}\ngap = 'ok'\nmessages = 30\n\
             headers = [{{ from = 20, to = 21, name = 'Nats-Expected-Last-Sequence', value = '99' }}]\n\
             {faults}count = 4\n"
        ))
        .totals;
        assert_eq!((totals.gaps, totals.missing, totals.refused), (1, 4, 2));
        assert_eq!(totals.errors, [(10_071, 2)].into());
    }
}

#[test]
fn a_short_commit_of_the_crate_is_a_violation_from_format_2() {
    let faults = lose("message", 4) + &lose("gap", 1);
    for client in [CRATE, "profile = 'jetstream-extra'"] {
        let text = format!("[[publishers]]\n{client}\nmessages = 5\ncommit = 'message'\n{faults}");
        assert_eq!(
            violations(&run(&text)),
            [cause::SUCCESS_WITH_MISSING_MESSAGES]
        );
        assert_eq!(run(&format!("format = 1\n{text}")).verdict, Verdict::Failed);
    }
}

#[test]
fn known_rust_bugs_reproduce_with_the_real_crate() {
    let mut files = common::files("sims/nats/known-bugs");
    files.retain(|file| file.contains("known-bugs/rust-") && !file.ends_with(".fixed.toml"));
    assert!(!files.is_empty());
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        let result = run(&text.replace("profile = ", "client = "));
        assert!(result.expected, "{file}: {:?}", result.unmet);
    }
}

#[test]
fn unavoidable_stalls_are_outages() {
    for (profile, fault, expected) in [
        ("adr-50", lose("eob", 1), cause::COMMIT_LOST),
        (
            "adr-50",
            lose("flow-ack", 2) + "count = 99",
            cause::PINGS_UNANSWERED,
        ),
        ("go", lose("message", 1), cause::START_LOST),
        ("javascript", lose("pub-ack", 1), cause::PUB_ACK_LOST),
    ] {
        let result = run(&format!(
            "[[publishers]]\nprofile = '{profile}'\nflow = 5\nmessages = 12\n{fault}"
        ));
        let stall = &result.stalls[0];
        assert_eq!((stall.cause.as_str(), stall.outage), (expected, true));
        assert_eq!(violations(&result), [""; 0]);
    }
}

#[test]
fn a_refused_publish_has_only_its_own_cause() {
    for nth in 2..=6 {
        let result = run(&format!(
            "[[publishers]]\nprofile = 'javascript'\ngap = 'ok'\nflow = 5\noutstanding_acks = 1\n\
             messages = 6\n{}refused = true",
            lose("message", nth)
        ));
        assert_eq!(violations(&result), [cause::SEQUENCE_SKIPPED], "{nth}");
        assert_eq!(result.stalls, [], "{nth}");
    }
}

#[test]
fn a_long_wait_is_split_into_its_causes() {
    let result = run(
        "format = 1\n[stream]\nreplicas = 3\n[[publishers]]\ngap = 'ok'\nflow = 5\nmessages = 50\n\
         publish_cost = '10ms'\nack_timeout = '30s'\n[[faults]]\naction = 'kill'\nfrom = '95ms'\n",
    );
    let wait = &result.long_waits[0];
    let elected = result.leader_changes.last().unwrap().at_ns;
    let election = (elected - wait.from_ns) as f64 / 1e9;
    let rest = 10.0 - election;
    assert_eq!(
        wait.explanation,
        format!("{election:.1} s election, then {rest:.1} s until the next ping")
    );
}

#[test]
fn expected_causes_must_occur() {
    let result = run(
        "[[publishers]]\nprofile = 'jetstream-extra'\noutstanding_acks = 1\n\
         [expect]\nverdict = 'stall'\ncauses = ['window-deadlock', 'no-leader']\n",
    );
    assert_eq!(
        result.unmet,
        ["causes: no stall or violation was caused by no-leader"]
    );
}

#[test]
fn a_profile_supplies_defaults_that_a_file_overrides() {
    let flow = |keys: &str| {
        let text = format!("[[publishers]]\nprofile = 'javascript'\n{keys}");
        Scenario::parse("test.toml", &text)
            .unwrap()
            .settings
            .publishers[0]
            .flow
    };
    assert_eq!([flow(""), flow("flow = 100")], [10, 100]);
}

#[test]
fn invalid_knobs_and_causes_are_rejected() {
    for (keys, expected) in [
        ("knobs.dedline = 'total'", "deadline"),
        ("knobs.deadline = 'never'", "per-progress"),
        (
            "client = 'jetstream-extra'\nknobs.deadline = 'total'",
            "requires client",
        ),
        (
            "profile = 'dotnet'\ngate = 'after-publish'",
            "knobs.window_check",
        ),
        ("[expect]\ncauses = ['no-leadr']", "\"no-leader\""),
        ("[expect]\ncauses = ['no-leader']", "verdict must be"),
    ] {
        let error = Scenario::parse("test.toml", &format!("[[publishers]]\n{keys}")).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
