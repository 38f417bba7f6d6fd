//! The PIP-493 model: scenarios, derived values, invariants that compare two runs, and hunts.

use std::collections::BTreeSet;

use rand::RngExt as _;
use tidegate_core::machine::Time;
use tidegate_core::protocol::{Control, Outcome, Protocol as _, SearchLimits, Verdict};
use tidegate_core::seed::Seed;
use tidegate_hunt::{Huntable as _, Limits, Report, Reproduction};
use tidegate_pulsar::{JUDGES, Settings};
use tidegate_scenario::{ProtocolScenario, ScenarioText};

use crate::common::tree;

const AMENDED: &str = "variants=['nack-fence', 'ceiling-position-order']";

fn text(name: &str) -> ScenarioText {
    ScenarioText::parse(name, &tree::read(&format!("sims/pulsar/{name}.toml"))).unwrap()
}

fn load(name: &str, set: &[&str]) -> ProtocolScenario<Settings> {
    text(name)
        .load(&set.iter().map(ToString::to_string).collect::<Vec<_>>())
        .unwrap()
}

fn run(name: &str, set: &[&str]) -> Outcome {
    load(name, set)
        .settings
        .simulate(Seed(1), Control::default())
}

fn names() -> Vec<String> {
    let files = tree::files("sims/pulsar", "toml").into_iter();
    files
        .map(|file| file.replace("sims/pulsar/", "").replace(".toml", ""))
        .collect()
}

/// The millisecond and the rest of each trace line that starts with `prefix`, in a run that passes.
fn traced(set: &[&str], prefix: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut trace = |at: Time, line: &str| {
        lines.extend(
            line.strip_prefix(prefix)
                .map(|rest| format!("{}{rest}", at.as_nanos() / 1_000_000)),
        );
    };
    let mut control = Control::default();
    control.trace = Some(&mut trace);
    assert_eq!(
        load("retry", set)
            .settings
            .simulate(Seed(1), control)
            .findings,
        []
    );
    lines
}

#[test]
fn every_scenario_meets_its_expectations_and_every_judge_can_fail() {
    let mut findings = run("retry", &["time_limit=500ms"]).findings;
    for name in names() {
        let outcome = run(&name, &[]);
        assert_eq!(outcome.unmet, [""; 0], "{name}");
        findings.extend(outcome.findings);
    }
    let judges: BTreeSet<_> = findings
        .iter()
        .map(|finding| finding.judge.as_str())
        .collect();
    assert_eq!(judges, JUDGES.into());
}

#[test]
fn every_variant_scenario_passes_without_its_variant() {
    for name in names()
        .iter()
        .filter(|name| load(name, &[]).is_explicit("variants"))
    {
        let outcome = run(name, &["variants=[]"]);
        assert_eq!(outcome.findings, [], "{name}");
        assert_eq!(
            outcome.totals["processed"], outcome.totals["messages"],
            "{name}"
        );
        assert_eq!(outcome.totals["duplicates"], 0, "{name}");
    }
}

#[test]
fn some_mistakes_are_masked() {
    for (name, set) in [
        ("fm-02-broker-half-only", "messages.1.at=100ms"),
        (
            "fm-17-gate1-normal-only",
            "variants=['skip-gate2', 'skip-gate3']",
        ),
        (
            "fm-17-gate1-normal-only",
            "variants=['gate1-normal-only', 'skip-gate3']",
        ),
        ("fm-19-no-ack-flush", "variants=no-ack-flush"),
        ("fm-19-no-ack-flush", "variants=no-client-bitmap"),
    ] {
        let outcome = run(name, &[set]);
        assert_eq!(
            (outcome.verdict, outcome.totals["duplicates"]),
            (Verdict::Pass, 0),
            "{set}"
        );
    }
}

#[test]
fn the_send_time_gate_alone_makes_the_dispatcher_spin() {
    let outcome = run(
        "fm-17-gate1-normal-only",
        &["variants=['gate1-normal-only', 'skip-gate2']"],
    );
    assert_eq!(outcome.findings[0].judge, "livelock");
}

#[test]
fn a_key_resumes_after_the_delay_four_hops_the_retry_and_both_intervals() {
    for (delay, hop, work, unblock, grouping) in [(1_000, 1, 1, 10, 100), (700, 5, 3, 40, 0)] {
        let set = [
            format!("consumers.nack_delay={delay}ms"),
            format!("network.latency={hop}ms"),
            format!("consumers.processing={work}ms"),
            format!("broker.unblock_interval={unblock}ms"),
            format!("consumers.ack_grouping={grouping}ms"),
        ];
        let nack = 2 * hop + work;
        let resumed = nack + delay + 4 * hop + work + unblock + grouping;
        let expected = [
            (2 * hop, "A1"),
            (nack, "B1"),
            (nack + work, "B2"),
            (nack + delay + 2 * hop, "A1"),
            (resumed, "A2"),
            (resumed + work, "A3"),
        ];
        assert_eq!(
            traced(&set.each_ref().map(String::as_str), "consumer 0: starts"),
            expected.map(|(at, name)| format!("{at} {name}"))
        );
    }
}

#[test]
fn repeated_nacks_count_only_against_the_nacked_message() {
    for nacks in [1, 4] {
        let set = format!("messages.0.fails={nacks}");
        let totals = run("retry", &[&set]).totals;
        assert_eq!((totals["attempts"], totals["returned"]), (nacks + 5, 2));
        let sent = traced(&[&set], "broker -> consumer 0:");
        let last: Vec<_> = sent[sent.len() - 3..]
            .iter()
            .map(|line| line.split_once(' ').unwrap().1)
            .collect();
        assert_eq!(
            last,
            [format!("A1 (redelivery {nacks})").as_str(), "A2", "A3"]
        );
    }
}

#[test]
fn backoff_multiplies_the_delay() {
    let set = ["messages.0.fails=3", "consumers.nack_backoff=2"];
    assert_eq!(
        traced(&set, "consumer 0 -> broker: redeliver"),
        ["1003 A1", "3006 A1", "7009 A1"]
    );
}

#[test]
fn a_later_nack_with_a_shorter_delay_does_not_overtake() {
    let set = [
        "messages=[{ fails = 1, nack_delay = '10s' }, { fails = 1, nack_delay = '1s' }]",
        // Only an application that ignores the first failure can nack two messages of one key.
        "consumers.application=key-queues",
        "expect={ verdict = 'violation', order = 'A1 A2' }",
    ];
    let outcome = run("retry", &set);
    assert_eq!(outcome.unmet, [""; 0]);
    assert_eq!(
        (outcome.totals["peak_retrying"], outcome.findings.len()),
        (2, 1)
    );
}

#[test]
fn a_disconnect_forfeits_the_delay_but_not_the_order() {
    let set = [
        "consumers.count=2",
        "faults=[{ action = 'leave', consumer = 0, from = '200ms' }]",
    ];
    assert_eq!(
        traced(&set, "broker -> consumer 1:"),
        ["1 B1", "1 B2", "200 A1", "313 A2", "313 A3"]
    );
}

#[test]
fn a_reassigned_retry_waits_for_a_slow_colliding_message() {
    let set = [
        "consumers={ count = 2 }",
        "messages=[{ key = 'C', processing = '5s' }, { key = 'A', fails = 1 }]",
        "keys=[{ name = 'A', collides_with = 'C' }]",
        "faults=[{ action = 'reassign', key = 'A', consumer = 1, from = '200ms' }]",
    ];
    assert_eq!(
        traced(&set, "broker -> consumer 1:"),
        ["5113 A1 (redelivery 1)"]
    );
}

#[test]
fn other_keys_are_isolated_from_the_length_of_an_outage() {
    let slowest = |name, until| run(name, &[until]).latency_ns.unwrap().max;
    let growth =
        |name| slowest(name, "faults.0.until=9s").abs_diff(slowest(name, "faults.0.until=6s"));
    // Only the time to work off the longer backlog, at 1 ms for each of 30 messages.
    assert!(growth("latency-returning") <= 30_000_000);
    assert!(growth("latency-blocking") >= 3_000_000_000);
    assert_eq!(
        run("retry", &[]).latency_ns,
        run("retry", &["messages.0.fails=50"]).latency_ns
    );
}

#[test]
fn the_fallback_equals_legacy_and_the_feature_is_inert_without_nacks() {
    let hash = |set: &[&str]| run("latency-returning", set).trace_hash.unwrap();
    let legacy = hash(&["consumers.mode=disabled"]);
    assert_eq!(hash(&["broker.capable=false"]), legacy);
    assert_ne!(hash(&[]), legacy);
    assert_eq!(
        hash(&["faults=[]"]),
        hash(&["faults=[]", "consumers.mode=disabled"])
    );
}

#[test]
fn each_expectation_can_be_unmet() {
    for set in [
        "verdict=stall",
        "judges=['order']",
        "order=A1",
        "returned=1",
        "dead_letters=1",
        "duplicates=1",
        "peak_retrying=2",
        "other_keys_latency_min=1s",
        "other_keys_latency_max=1ms",
    ] {
        assert_eq!(
            run("retry", &[&format!("expect.{set}")]).unmet.len(),
            1,
            "{set}"
        );
    }
}

#[test]
fn the_exhaustive_search_separates_the_designs() {
    for (name, set, judge) in [
        ("pip-493", None, None),
        (
            "pip-493",
            Some("variants=hold-instead-of-return"),
            Some("deadlock"),
        ),
        ("fm-05-broker-set-membership", None, Some("deadlock")),
        ("fm-05-broker-set-membership", Some("variants=[]"), None),
        ("counter-example-stale-guard", None, Some("prefix")),
        ("counter-example-stale-guard", Some(AMENDED), None),
        ("counter-example-ceiling", None, Some("deadlock")),
        ("counter-example-ceiling", Some(AMENDED), None),
    ] {
        let outcome = load(name, set.as_slice())
            .settings
            .search(&SearchLimits::new(1_000_000))
            .unwrap();
        assert_eq!(
            outcome
                .findings
                .first()
                .map(|finding| finding.judge.as_str()),
            judge,
            "{name} {set:?}"
        );
        assert_eq!(
            outcome.search.unwrap().complete,
            judge.is_none(),
            "{name} {set:?}"
        );
    }
}

fn hunt(set: &[&str], seeds: u64) -> Report {
    let scenario = load("open", set);
    let is_explicit = |key: &str| scenario.is_explicit(key);
    let space = scenario.settings.space(&is_explicit, |case| {
        Ok(Reproduction::new(ProtocolScenario::to_toml(case)))
    });
    tidegate_hunt::hunt(&space, &Limits::default().seeds(1..=seeds).jobs(1))
}

#[test]
fn a_hunt_finds_and_shrinks_both_deadlocks() {
    for (variant, id) in [
        ("variants=hold-instead-of-return", "deadlock-draining"),
        ("variants=broker-set-membership", "deadlock-retrying"),
    ] {
        let report = hunt(&[variant], 1_500);
        let found = report
            .findings
            .iter()
            .find(|finding| finding.id == id)
            .unwrap();
        assert!(
            report
                .findings
                .iter()
                .all(|finding| finding.kind == "stall"),
            "{report}"
        );
        assert!(found.messages <= 4 && found.faults <= 2, "{report}");
    }
}

#[test]
fn a_hunt_finds_nothing_in_the_amended_design() {
    let report = hunt(&[AMENDED], 5_000);
    assert!(report.findings.is_empty(), "{report}");
}

#[test]
fn any_override_is_rejected_or_runs_and_round_trips() {
    let keys = [
        "messages.0.batch",
        "messages.*.count",
        "messages.1.keys",
        "messages.0.fail_index",
        "messages.0.key",
        "messages.2.at",
        "messages",
        "keys",
        "faults.0.consumer",
        "faults.0.key",
        "faults.0.action",
        "faults.0.until",
        "consumers.count",
        "consumers.receiver_queue",
        "consumers.application",
        "pause",
        "broker.max_unacked",
        "format",
        "about",
    ];
    let values = [
        "0",
        "1",
        "2",
        "64",
        "-1",
        "1e9",
        "A",
        "é\"",
        "2s",
        "[]",
        "{}",
        "[{}]",
        "leave",
        "admission",
        "[{ name = 'A', collides_with = 'B' }]",
    ];
    let (base, mut random) = (load("pip-493", &[]), Seed(1).generator("overrides", 0));
    let (mut scenario, mut accepted) = (base.clone(), 0);
    for _ in 0..600 {
        let change = format!(
            "{}={}",
            keys[random.random_range(0..keys.len())],
            values[random.random_range(0..values.len())]
        );
        let Ok(changed) = scenario.with("--set", &[change]) else {
            continue;
        };
        let text = ProtocolScenario::to_toml(&changed.settings);
        assert_eq!(
            ScenarioText::parse("x", &text)
                .unwrap()
                .load::<Settings>(&[])
                .unwrap()
                .settings,
            changed.settings
        );
        assert_eq!(
            changed
                .settings
                .simulate(Seed(1), Control::default())
                .findings,
            [],
            "{text}"
        );
        accepted += 1;
        scenario = if accepted % 4 == 0 {
            base.clone()
        } else {
            changed
        };
    }
    assert!(accepted > 50);
}

#[test]
fn the_reference_lists_every_key_and_judge() {
    let page = tree::read("crates/pulsar/README.md");
    let settings = serde_json::json!(load("counter-example-ceiling", &[]).settings);
    let tables = settings
        .as_object()
        .unwrap()
        .values()
        .filter_map(|value| value.get(0).unwrap_or(value).as_object());
    for name in tables
        .flat_map(|table| table.keys().map(String::as_str))
        .chain(JUDGES)
    {
        assert!(page.contains(&format!("| `{name}` |")), "{name}");
    }
}
