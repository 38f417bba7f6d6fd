//! Atomic batches: frame faults, judges, hunts, and the scenarios of ADR-50's open questions.

use std::collections::BTreeSet;

use tidegate::{HuntOptions, RunResult, Scenario, Verdict};
use tidegate_observe::judge::cause;

use crate::common;

const BASE: &str = "stream.allow_atomic = true\ntime_limit = '30s'\n\
                    [[publishers]]\nclient = 'atomic'\nmessages = 5\nack_timeout = '1s'\n";
const NO_STREAM: &str = "subject = 'elsewhere'\noutside_stream = true\n";

fn scenario(top: &str, more: &str) -> Scenario {
    let text = format!("{top}\n{BASE}{more}");
    Scenario::parse("test.toml", &text).unwrap_or_else(|error| panic!("{error}"))
}

fn run(top: &str, more: &str) -> RunResult {
    let scenario = scenario(top, more);
    common::simulate(&scenario, 1, scenario.settings.lane())
}

fn fault(action: &str, frame: &str, keys: &str) -> String {
    format!("[[faults]]\naction = '{action}'\nframe = '{frame}'\n{keys}\n")
}

fn causes(result: &RunResult) -> Vec<&str> {
    let violations = result.violations.iter();
    violations.map(|found| found.cause.as_str()).collect()
}

/// The outcome and error code of the only batch, and the number of stored messages.
fn fate(result: &RunResult) -> (&str, u16, u64) {
    let [ending] = &result.totals.batches.endings[..] else {
        panic!("{:?}", result.totals.batches);
    };
    let stored = result.totals.stored.unwrap();
    (ending.outcome.as_str(), ending.code, stored)
}

#[test]
fn frame_faults_fire_and_a_correct_client_survives_them() {
    for (action, frame, keys, expected) in [
        ("drop", "message", "nth = 1", ("timed-out", 0, 0)),
        ("drop", "message", "nth = 3", ("refused", 10_176, 0)),
        ("drop", "message", "refused = true", ("committed", 0, 5)),
        ("drop", "eob", "", ("timed-out", 0, 0)),
        ("drop", "flow-ack", "", ("timed-out", 0, 0)),
        ("drop", "pub-ack", "", ("timed-out", 0, 5)),
        ("delay", "flow-ack", "delay = '500ms'", ("committed", 0, 5)),
        ("delay", "eob", "delay = '2s'", ("timed-out", 0, 5)),
        ("duplicate", "message", "nth = 3", ("refused", 10_176, 0)),
        ("duplicate", "pub-ack", "", ("committed", 0, 5)),
    ] {
        for replicas in [1, 3] {
            let top = format!("stream.replicas = {replicas}");
            let result = run(&top, &fault(action, frame, keys));
            let case = format!("R{replicas} {action} {frame} {keys}");
            assert_eq!(result.faults.len(), 1, "{case}");
            assert_eq!(fate(&result), expected, "{case}");
            assert_eq!(causes(&result), [""; 0], "{case}");
        }
    }
}

#[test]
fn frame_faults_hit_the_crate_too() {
    let text = BASE.replace("'atomic'", "'jetstream-extra-atomic'") + &fault("drop", "pub-ack", "");
    let scenario = Scenario::parse("test.toml", &text).unwrap();
    let result = common::simulate(&scenario, 1, scenario.settings.lane());
    assert_eq!(fate(&result), ("timed-out", 0, 5));
    assert_eq!(causes(&result), [""; 0]);
}

/// A replicated stream refuses the copy of a commit before it has stored the original.
#[test]
fn the_answer_to_a_duplicated_commit_is_nobodys_bug() {
    let result = run("stream.replicas = 3", &fault("duplicate", "eob", ""));
    assert_eq!(fate(&result), ("refused", 10_176, 5));
    assert_eq!(causes(&result), [""; 0]);
}

#[test]
fn faults_that_cannot_fire_have_a_warning() {
    let after_ping = "[[faults]]\naction = 'cut'\nafter = 'ping'\n".to_owned();
    for (top, fault, reason) in [
        ("", fault("drop", "gap", ""), "only the frames"),
        ("", after_ping, "only the triggers"),
        ("format = 1", fault("drop", "message", ""), "format = 2"),
    ] {
        let result = run(top, &fault);
        assert_eq!(fate(&result), ("committed", 0, 5));
        assert_eq!(result.trace_hash, run(top, "").trace_hash);
        let warnings = format!("{:?}", result.warnings);
        assert!(warnings.contains(reason), "{warnings}");
    }
}

#[test]
fn each_client_defect_has_its_cause() {
    let (lost_message, lost_reply) = (
        fault("drop", "message", "nth = 3"),
        fault("drop", "pub-ack", ""),
    );
    let refused = fault("drop", "message", "nth = 3\nrefused = true");
    for (knob, situation, cause) in [
        (
            "ignores_commit_error = true",
            lost_message.as_str(),
            cause::SUCCESS_FOR_UNSTORED_BATCH,
        ),
        (
            "on_timeout = 'reuse-sequence'",
            &lost_reply,
            cause::FAILURE_FOR_STORED_BATCH,
        ),
        ("on_timeout = 'wait'", &lost_reply, cause::NO_DEADLINE),
        (
            "on_no_responders = 'cancel'",
            NO_STREAM,
            cause::STATUS_MISREAD,
        ),
        ("counts_eob = true", "", cause::FAILURE_FOR_COMMITTED_BATCH),
        (
            "on_refused_publish = 'skip-sequence'",
            &refused,
            cause::SEQUENCE_SKIPPED,
        ),
    ] {
        let result = run("", &format!("atomic.{knob}\n{situation}"));
        assert_eq!(causes(&result), [cause], "{knob}");
        assert_eq!(causes(&run("", situation)), [""; 0], "{knob}");
    }
}

/// The header that the marker adds to the last message no longer fits into the stream.
#[test]
fn a_server_bug_stores_part_of_a_batch() {
    let run = |server: &str| {
        let text = format!(
            "{server}\nstream = {{ allow_atomic = true, discard = 'new', max_bytes = 348 }}\n\
             [[publishers]]\nclient = 'atomic'\nmessages = 2\npayload = 50"
        );
        let scenario = Scenario::parse("test.toml", &text).unwrap();
        common::simulate(&scenario, 1, scenario.settings.lane())
    };
    let result = run("");
    assert_eq!(causes(&result), [cause::PARTIAL_BATCH_STORED]);
    assert_eq!(result.totals.stored, Some(1));
    let repaired = run("server.all_repaired = true");
    assert_eq!(causes(&repaired), [""; 0]);
    assert_eq!(repaired.totals.stored, Some(0));
}

#[test]
fn invalid_atomic_keys_name_the_fix() {
    for (text, fix) in [
        (BASE.replace("= 5", "= 1001"), "atomic.max_messages = 0"),
        (format!("{BASE}atomic.ack_at = 6"), "expected up to 5"),
        (
            "[[publishers]]\natomic.ack_first = false".to_owned(),
            "--client atomic",
        ),
    ] {
        let error = Scenario::parse("test.toml", &text).unwrap_err().to_string();
        assert!(error.contains(fix), "{error}");
    }
}

#[test]
fn hunts_find_shrink_and_replay_a_client_defect() {
    let hunt = |more: &str| {
        let options = HuntOptions::default().seeds(1..=100).synthetic(true);
        tidegate::hunt(&scenario("", more), options).unwrap()
    };
    assert!(hunt("atomic.checks_headers = true").findings.is_empty());
    let crate_client = BASE.replace("'atomic'", "'jetstream-extra-atomic'");
    let crate_client = Scenario::parse("test.toml", &crate_client).unwrap();
    let options = HuntOptions::default().seeds(1..=30).synthetic(true);
    assert!(
        tidegate::hunt(&crate_client, options)
            .unwrap()
            .findings
            .is_empty()
    );
    let report = hunt("atomic.on_timeout = 'reuse-sequence'");
    let [finding] = &report.findings[..] else {
        panic!("{:?}", report.findings);
    };
    assert_eq!(finding.id, cause::FAILURE_FOR_STORED_BATCH);
    let replay = Scenario::parse("finding.toml", &finding.scenario).unwrap();
    assert_eq!(replay.settings.faults.len(), 1, "{}", finding.scenario);
    let result = common::simulate(&replay, replay.settings.seed, replay.settings.lane());
    assert!(result.expected && result.verdict == Verdict::Violation);
}

/// `docs/reference/clients.md` has the figures of each variant.
#[test]
fn open_questions_meet_their_expectations() {
    let mut numbers = BTreeSet::new();
    for file in common::files("sims/adr-50-questions") {
        let scenario = Scenario::read(&file).unwrap();
        let result = common::simulate(&scenario, 1, scenario.settings.lane());
        assert!(result.expected, "{file}: {:?}", result.unmet);
        let text = std::fs::read_to_string(&file).unwrap();
        let question = text.strip_prefix("# question: ").unwrap();
        numbers.insert(question.split([':', ' ']).next().unwrap().to_owned());
    }
    for number in "1.1 1.2 2.1 6.2 6.3 8.2 9.2 11.2 11.3 14.1".split(' ') {
        assert!(numbers.contains(number), "{number}");
    }
}
