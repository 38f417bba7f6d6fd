//! Triggers, cuts and power loss, in both lanes.

use crate::common;

use tidegate::Scenario;
use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Observer};
use tidegate_model::nats::Operation;
use tidegate_scenario::{Lane, LiveServers, Substrate};

const LANES: [Lane; 2] = [Lane::Event, Lane::Wire(Substrate::Event)];
/// 100 messages in one second.
const LOAD: &str = "[[publishers]]\nmessages = 100\nflow = 10\ngap = \"ok\"\nack_timeout = \"30s\"\n\
                    ping_interval = \"1s\"\narrival = \"constant\"\nrate_per_second = 100\n";

fn scenario(faults: &str, rest: &str) -> Scenario {
    Scenario::parse("test.toml", &format!("faults = [{faults}]\n{LOAD}{rest}")).unwrap()
}

struct Trace(Vec<(Time, Event)>);

impl Observer for Trace {
    fn see(&mut self, at: Time, event: &Event) {
        self.0.push((at, *event));
    }
}

impl Trace {
    fn of(scenario: &Scenario, lane: Lane) -> Self {
        let mut trace = Self(Vec::new());
        common::run_in(scenario, 1, lane, Some(&mut trace));
        trace
    }
}

/// The times of the events that match a pattern.
macro_rules! times {
    ($trace:expr, $event:pat) => {{
        let events = $trace.0.iter().filter(|(_, event)| matches!(event, $event));
        events.map(|(at, _)| *at).collect::<Vec<Time>>()
    }};
}

#[test]
fn every_trigger_fires_once_at_its_event() {
    let rest = "batches = 2\nidle_ping = \"100ms\"\npauses = [{ after = 50, for = \"300ms\" }]\n\
                headers = [{ from = 7, to = 7, name = \"Nats-Expected-Stream\", value = \"x\" }]\n\
                [stream]\nreplicas = 3\n";
    let triggers = [
        "message",
        "commit",
        "ping",
        "flow-ack",
        "gap",
        "flow-error",
        "pub-ack",
        "stored",
        "leader-elected",
    ];
    let faults =
        triggers.map(|after| format!("{{ action = 'slow', delay = '1us', after = '{after}' }},"));
    let causes =
        "{ action = 'step-down', from = '200ms' }, { action = 'drop', frame = 'message', nth = 5 }";
    for lane in LANES {
        let trace = Trace::of(&scenario(&(faults.concat() + causes), rest), lane);
        let events = [
            times!(trace, Event::Published { .. }),
            times!(
                trace,
                Event::Published {
                    operation: Operation::CommitEob,
                    ..
                }
            ),
            times!(
                trace,
                Event::Published {
                    operation: Operation::Ping,
                    ..
                }
            ),
            times!(trace, Event::AckSeen { .. }),
            times!(trace, Event::GapSeen { .. }),
            times!(trace, Event::ErrorSeen { .. }),
            times!(trace, Event::PubAckSeen { .. }),
            times!(trace, Event::Stored { .. }),
            times!(trace, Event::LeaderChanged { leader: Some(_) }),
        ];
        for (fault, times) in (0..).zip(events) {
            let fired = (
                times[0],
                Event::Fault {
                    fault,
                    server: None,
                },
            );
            assert!(trace.0.contains(&fired), "{fired:?} in {lane:?}");
        }
        assert_eq!(times!(trace, Event::Fault { .. }).len(), 11);
    }
}

#[test]
fn from_and_until_count_from_the_trigger() {
    for action in [
        "'cut'",
        "'hold'",
        "'freeze'",
        "'hold-disk'",
        "'hold-routes'",
        "'kill'",
        "'limit', bandwidth = '1kbit/s'",
    ] {
        let fault = format!(
            "{{ action = {action}, after = 'flow-ack', nth = 3, from = '5ms', until = '405ms' }}"
        );
        for lane in LANES {
            let trace = Trace::of(&scenario(&fault, "[stream]\nreplicas = 3"), lane);
            let third = times!(trace, Event::AckSeen { .. })[2];
            let [from, until] = [5, 405].map(|ms| third + Time::from_millis(ms));
            let what = format!("{action} in {lane:?}");
            assert_eq!(times!(trace, Event::Fault { .. }), [from], "{what}");
            assert_eq!(times!(trace, Event::Healed { .. }), [until], "{what}");
            let next = times!(trace, Event::AckSeen { .. })[3];
            assert!(next >= until, "{what}: an ack at {next}");
        }
    }
}

#[test]
fn a_trigger_counts_only_the_selected_publisher() {
    for (keys, ms) in [("", 20), (", publisher = 1", 520)] {
        let fault = format!("{{ action = 'step-down', after = 'message', nth = 3{keys} }}");
        for lane in LANES {
            let trace = Trace::of(&scenario(&fault, &format!("{LOAD}start = '500ms'")), lane);
            let fired = times!(trace, Event::Fault { .. })[0];
            assert_eq!(fired.as_nanos() / 10_000_000, ms / 10, "{lane:?}");
        }
    }
}

#[test]
fn a_kill_after_the_commit_loses_it_in_flight() {
    let scenario = scenario(
        "{ action = 'kill', after = 'commit', until = '100ms' }",
        "commit = 'message'",
    );
    for lane in LANES {
        let totals = common::simulate(&scenario, 1, lane).totals;
        assert_eq!(
            (totals.published, totals.stored),
            (100, Some(99)),
            "{lane:?}"
        );
    }
}

#[test]
fn a_cut_loses_only_what_is_in_flight() {
    let timed = "{ action = 'cut', from = '500ms', until = '600ms' }";
    for faults in [
        timed,
        &format!("{timed}, {{ action = 'cut', from = '555ms', until = '700ms' }}"),
        "{ action = 'cut', after = 'message', nth = 35, until = '100ms' }",
    ] {
        for (lane, seed) in LANES.into_iter().cycle().zip(1..=8) {
            let totals = common::simulate(&scenario(faults, ""), seed, lane).totals;
            assert_eq!(
                (totals.stored, totals.gaps),
                (Some(99), 1),
                "{faults} in {lane:?}"
            );
        }
    }
    let mut released = scenario(timed, "");
    released.settings.format = 1;
    assert_eq!(
        common::simulate(&released, 1, Lane::Event).totals.lost,
        Some(10)
    );
}

#[test]
fn a_single_server_loses_what_it_has_not_synced() {
    let fault = "{ action = 'power-loss', from = '505ms', until = '600ms' }";
    // The first background sync comes after half an interval.
    for (disk, kept) in [
        ("sync = 'always'", 51),
        ("sync = 'never'", 0),
        ("sync_interval = '610ms'", 31),
    ] {
        for lane in LANES {
            let result = common::simulate(&scenario(fault, &format!("[disk]\n{disk}")), 1, lane);
            let totals = &result.totals;
            assert_eq!(
                (totals.stored, totals.lost_to_power),
                (Some(kept), 51 - kept),
                "{disk}"
            );
            assert!(result.violations.is_empty(), "{:?}", result.violations);
        }
    }
}

#[test]
fn all_repaired_keeps_only_the_listed_defects() {
    for (server, pings) in [
        ("", 1),
        ("all_repaired = true", 0),
        ("all_repaired = true\ndefects = ['no-ack-no-start-ack']", 1),
    ] {
        let scenario = scenario("", &format!("[stream]\nno_ack = true\n[server]\n{server}"));
        assert_eq!(
            common::simulate(&scenario, 1, Lane::Event).totals.pings,
            pings,
            "{server}"
        );
    }
}

/// Leadership moves away and back at each stage of replicating a duplicate or a rejection.
#[test]
fn a_repaired_server_accounts_for_unstored_messages_across_leader_changes() {
    for (gap, header) in [("fail", "Nats-Msg-Id"), ("ok", "Nats-Expected-Last-Msg-Id")] {
        for ms in (10..200).step_by(10) {
            let text = format!(
                "stream.replicas = 2\nserver.all_repaired = true\n\
                 faults = [{{ action = 'slow-disk', delay = '50ms', from = '0s' }},\
                 {{ action = 'step-down', from = '{ms}ms' }},\
                 {{ action = 'step-down', after = 'leader-elected' }}]\n\
                 [[publishers]]\ngap = '{gap}'\nflow = 4\nmessages = 8\narrival = 'constant'\n\
                 rate_per_second = 50\npauses = [{{ after = 6, for = '3s' }}]\n\
                 headers = [{{ from = 1, to = 3, name = '{header}', value = 'x' }}]"
            );
            assert_eq!(common::run(&text, 1).seen.findings.violations, [], "{text}");
        }
    }
}

#[test]
fn rejections_may_overtake_the_acks_of_earlier_messages() {
    let text = "stream = { replicas = 3, discard = 'new', max_messages = 3 }\n\
                network.route_latency = '40ms'\n\
                [[publishers]]\ngap = 'ok'\nflow = 2\noutstanding_acks = 3\nmessages = 5";
    assert_eq!(common::run(text, 1).seen.findings.violations, []);
}

/// An election restarts the idle timer, but only on the new leader.
#[test]
fn a_batch_may_expire_on_the_leader_and_continue_on_its_successor() {
    let text = "stream.replicas = 3\nserver.all_repaired = true\n\
                faults = [{ action = 'cut-routes', from = '2s' }]\n\
                [[publishers]]\ncount = 2\ngap = 'ok'\nmessages = 6\n\
                pauses = [{ after = 3, for = '12s' }]\n\
                headers = [{ from = 4, to = 6, name = 'Nats-Expected-Stream', value = 'x' }]";
    for seed in 1..=5 {
        assert_eq!(common::run(text, seed).seen.findings.violations, []);
    }
}

#[test]
fn invalid_triggers_and_refusals_name_their_key() {
    for (keys, key) in [
        ("'drop', frame = 'ping', after = 'commit'", "after"),
        ("'kill', after = 'leader-elected'", "after"),
        ("'kill', after = '2s'", "after"),
        ("'kill', from = '1s', nth = 2", "nth"),
        ("'kill', after = 'stored', publisher = 0", "publisher"),
        ("'hold', after = 'commit'", "until"),
        ("'hold', after = 'commit', until = '0s'", "until"),
        ("'cut', from = '1s', refused = true", "refused"),
        ("'drop', frame = 'gap', refused = true", "frame"),
        (
            "'drop', frame = 'eob', refused = true, place = 'route'",
            "place",
        ),
        (
            "'drop', frame = 'eob', refused = true, publisher = 1",
            "refused",
        ),
    ] {
        let text = format!(
            "faults = [{{ action = {keys} }}]\n{LOAD}[[publishers]]\nclient = 'jetstream-extra'"
        );
        let error = Scenario::parse("f.toml", &text).unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("f.toml:1: faults[0].{key}: ")),
            "{error}"
        );
    }
    let live = |fault| {
        scenario(fault, "")
            .check_live(LiveServers::Own(1), false)
            .is_ok()
    };
    assert!(live("{ action = 'kill', after = 'commit' }"));
    assert!(live("{ action = 'drop', frame = 'ping', refused = true }"));
    assert!(!live("{ action = 'kill', after = 'stored' }"));
}
