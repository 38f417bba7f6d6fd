//! Every bundled scenario meets its `[expect]`, at several seeds and in every lane that supports
//! it.

use crate::common;

use tidegate::types::scenario::{Expect, Scenario};
use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Observer, Outcome};
use tidegate_observe::measure::{LossReport, LostRange};
use tidegate_scenario::{ClientKind, Defect, Lane, Substrate};

/// The built-in fast, async and sync clients run in both lanes, and other clients in the wire lane only.
fn lanes(scenario: &Scenario) -> Vec<Lane> {
    let lanes = [Lane::Event, Lane::Wire(Substrate::Event)];
    let runs = |lane: &Lane| scenario.check_simulatable(*lane).is_ok();
    lanes.into_iter().filter(runs).collect()
}

#[test]
fn every_scenario_meets_expectations() {
    let files = common::files("sims/nats");
    assert!(files.len() >= 22, "{files:?}");
    for file in files {
        let scenario = Scenario::read(&file).unwrap();
        let lanes = lanes(&scenario);
        let groups = &scenario.settings.publishers;
        let of_others = groups
            .iter()
            .any(|group| group.client != ClientKind::Core && !group.client.is_plain());
        assert_eq!(lanes.len(), if of_others { 1 } else { 2 }, "{file}");
        for lane in lanes {
            for seed in 1..=common::env_or("TIDEGATE_SCENARIO_SEEDS", 2) {
                let result = common::simulate(&scenario, seed, lane);
                assert!(
                    result.expected,
                    "{file} seed {seed} in {lane:?}: {:?} {:?}",
                    result.unmet, result.stalls
                );
            }
        }
    }
}

/// Message 500 does not arrive; in gap mode fail nothing is stored that follows it.
#[test]
fn lost_messages_are_listed() {
    for name in ["gap-ok", "gap-fail"] {
        let file = common::tree::top().join(format!("sims/nats/{name}.toml"));
        let scenario = Scenario::read(file.to_str().unwrap()).unwrap();
        for lane in lanes(&scenario) {
            let summary = common::run_in(&scenario, 1, lane, None).seen.summary;
            let (ranges, totals) = (&summary.lost_ranges.ranges, &summary.totals);
            let listed = ranges.iter().map(LostRange::messages).sum();
            assert_eq!(totals.lost, Some(listed), "{name} in {lane:?}");
            assert_eq!(totals.acknowledged_lost, Some(0), "{name} in {lane:?}");
            assert_eq!(
                (ranges[0].first, ranges[0].told),
                (500, LossReport::Missing)
            );
        }
    }
}

/// The scenario with its bug repaired, according to its `bug:` and `repaired:` comments.
fn with_bug_repaired(text: &str, scenario: &Scenario) -> Option<Scenario> {
    let comment = |mark: &str| text.lines().find_map(|line| line.strip_prefix(mark));
    let word: Defect = serde_json::from_value(comment("# bug: ")?.into()).expect("a word");
    let expect = comment("# repaired: ").expect("what it gives without the bug");
    let mut scenario = scenario.clone();
    let server = scenario.settings.server.get_or_insert_default();
    if server.defects.contains(&word) {
        server.defects.retain(|own| *own != word);
    } else {
        assert!(word.is_in(server.version), "{word:?}");
        server.repaired.push(word);
    }
    let given: Expectation = toml::from_str(&format!("expect = {expect}")).expect("expectations");
    scenario.settings.expect = given.expect;
    Some(scenario)
}

#[derive(serde::Deserialize)]
struct Expectation {
    expect: Expect,
}

#[test]
fn fixing_the_bug_changes_the_outcome() {
    let mut shown = 0;
    for file in common::files("sims/nats") {
        let text = std::fs::read_to_string(&file).unwrap();
        let scenario = Scenario::read(&file).unwrap();
        let Some(repaired) = with_bug_repaired(&text, &scenario) else {
            continue;
        };
        shown += 1;
        for lane in lanes(&scenario) {
            let run = |expect: &Scenario| {
                let mut scenario = repaired.clone();
                scenario.settings.expect = expect.settings.expect.clone();
                common::simulate(&scenario, 1, lane)
            };
            let result = run(&repaired);
            let (unmet, totals) = (&result.unmet, &result.totals);
            assert!(result.expected, "{file} in {lane:?}: {unmet:?} {totals:?}");
            assert!(
                !run(&scenario).expected,
                "{file} in {lane:?}: no difference"
            );
        }
    }
    assert!(shown > 10, "{shown}");
}

/// What would have let each stalled publisher go on.
#[test]
fn rust_client_stalls_name_their_release() {
    let refused = "another accepted message: rejected messages up to 14 triggered no ack";
    for (name, release) in [
        (
            "rust-window-of-one",
            "message 10 (the last flow ack is for 0",
        ),
        ("rust-reject-the-window", refused),
        ("rust-lost-first-ack", "a ping: the first flow ack is lost"),
        (
            "rust-commit-without-ack",
            "none: the PubAck was sent once, and is lost",
        ),
    ] {
        let file = common::tree::top().join(format!("sims/nats/{name}.toml"));
        let scenario = Scenario::read(file.to_str().unwrap()).unwrap();
        let stalls = common::run_scenario(&scenario, 1).seen.findings.stalls;
        let found = stalls.first().map_or("no stall", |stall| &stall.release);
        assert!(found.starts_with(release), "{name}: {found}");
    }
}

/// The leader accepts messages although it has no quorum.
#[test]
fn quorumless_stall_is_released_by_store() {
    let text = "format = 1\nabout = \"Both followers stand still.\"\ntime_limit = \"30s\"\n\
                [stream]\nreplicas = 3\n\
                [[publishers]]\nflow = 100\ngap = \"ok\"\nmessages = 5000\n\
                arrival = \"constant\"\nrate_per_second = 500\nack_timeout = \"5s\"\n\
                [[faults]]\naction = \"freeze\"\nserver = 1\nfrom = \"2s\"\nuntil = \"29s\"\n\
                [[faults]]\naction = \"freeze\"\nserver = 2\nfrom = \"2s\"\nuntil = \"29s\"\n";
    let stalls = common::run(text, 1).seen.findings.stalls;
    let found = stalls.first().map_or("no stall", |stall| &stall.release);
    let expected = "messages up to 1200 being stored (the last flow ack is for 1000";
    assert!(found.starts_with(expected), "{found}");
}

#[test]
fn stall_reports_missing_leader() {
    let text = "format = 1\nabout = \"The leader dies.\"\n[stream]\nreplicas = 3\n\
                [[publishers]]\nflow = 100\ngap = \"ok\"\nmessages = 5000\n\
                arrival = \"constant\"\nrate_per_second = 500\nack_timeout = \"2s\"\n\
                [[faults]]\naction = \"kill\"\nrole = \"leader\"\nfrom = \"2s\"\nuntil = \"30s\"\n";
    let stalls = common::run(text, 1).seen.findings.stalls;
    let found = stalls.first().map_or("no stall", |stall| &stall.release);
    assert!(
        found.starts_with("the election of a stream leader"),
        "{found}"
    );
}

/// Messages sent during the freeze are stored when the server resumes.
#[test]
fn run_waits_for_paused_server() {
    let text = "format = 1\nabout = \"The publisher gives up before the server goes on.\"\n\
                [[publishers]]\ngap = \"ok\"\nmessages = 3000\n\
                arrival = \"constant\"\nrate_per_second = 100\n\
                [[faults]]\naction = \"freeze\"\nfrom = \"5s\"\nuntil = \"13s\"\n";
    let totals = common::run(text, 1).seen.summary.totals;
    assert_eq!((totals.published, totals.lost), (700, Some(0)));
}

/// Counts timestamps that go backwards.
#[derive(Default)]
struct Order {
    newest: Time,
    steps_back: u64,
}

impl Observer for Order {
    fn see(&mut self, at: Time, _: &Event) {
        self.steps_back += u64::from(at < self.newest);
        self.newest = self.newest.max(at);
    }
}

/// Overdue work runs now instead of in the past: an idle ping after a slow batch start, and the
/// followers' first contact with their leader.
#[test]
fn time_is_monotonic() {
    let head = "format = 1\nabout = \"test\"\n[network]\nlatency = \"30ms\"\n";
    let load = "[[publishers]]\nmessages = 50\narrival = \"constant\"\nrate_per_second = 10\n";
    for more in [
        "idle_ping = \"20ms\"\n",
        "start = \"1ms\"\n[stream]\nreplicas = 3\n",
    ] {
        let text = format!("{head}{load}{more}");
        let scenario = Scenario::parse("test.toml", &text).unwrap();
        let mut order = Order::default();
        common::run_in(&scenario, 1, Lane::Event, Some(&mut order));
        assert!(order.newest > Time::ZERO);
        assert_eq!(order.steps_back, 0, "{more}");
    }
}

/// Intermediate messages of an atomic batch have no reply subject, and are routed like the first.
#[test]
fn atomic_batches_reach_a_leader_on_another_server() {
    let text = "format = 1\nabout = \"test\"\n[stream]\nreplicas = 3\nallow_atomic = true\n\
                [[publishers]]\nclient = \"atomic\"\ncount = 6\nmessages = 20\nbatches = 100\n\
                arrival = \"constant\"\nrate_per_second = 500\nack_timeout = \"1s\"\n\
                [[faults]]\naction = \"step-down\"\nfrom = \"1007ms\"\n";
    let batches = common::run(text, 1).seen.summary.totals.batches;
    assert_eq!(batches.started, 600);
    let committed = batches.endings.iter();
    let committed = committed.filter(|ending| ending.outcome == Outcome::Committed.into());
    // Each publisher may lose the one that was open as the leader went.
    assert!(committed.map(|ending| ending.batches).sum::<u64>() >= 594);
}
