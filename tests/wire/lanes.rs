//! The built-in client produces the same verdict, counts and frames in the event lane and the wire
//! lane.

use crate::common;

use crate::frames::{Answer, Batch, Frames};
use tidegate::types::scenario::{FaultAction, Scenario, Settings};
use tidegate::{RunOptions, Target};
use tidegate_core::machine::Time;
use tidegate_report::{RunResult, Verdict};
use tidegate_scenario::{Lane, RunsIn, Substrate};

const WIRE: Lane = Lane::Wire(Substrate::Event);

/// The result and frames of a run.
struct LaneRun {
    result: RunResult,
    frames: Frames,
}

fn run_lane(scenario: &Scenario, seed: u64, lane: Lane) -> LaneRun {
    let mut frames = Frames::default();
    let options = RunOptions::default()
        .seed(seed)
        .lane(lane)
        .observer(&mut frames);
    LaneRun {
        result: tidegate::run(scenario, Target::Simulator, options).unwrap(),
        frames,
    }
}

/// The scenarios that use only the built-in client. Random service times differ between the lanes, so exact
/// comparisons need the calibration `none`.
fn core_scenarios(calibration: &str) -> Vec<Scenario> {
    let files = common::files("sims/nats");
    let timing = [format!("calibration={calibration}")];
    let scenarios = files
        .iter()
        .map(|file| Scenario::load(file, RunsIn::Sim, &timing).unwrap());
    scenarios
        .filter(|scenario| scenario.settings.lane() == Lane::Event)
        .chain([many_replies_at_once()])
        .collect()
}

/// The replies to 200 rejected messages exceed `max_pending` but fit in the socket buffer, so the
/// client is not a slow consumer.
fn many_replies_at_once() -> Scenario {
    let text = "format = 1\nabout = \"Refused.\"\n[[publishers]]\nflow = 100\noutstanding_acks = 3\n\
                gap = \"ok\"\nack_timeout = \"3s\"\nmessages = 2000\npayload = \"16B\"\n\
                headers = [{ from = 401, to = 600, name = \"Nats-Expected-Last-Sequence\", value = \"999999\" }]\n\
                [server]\nmax_pending = \"8KiB\"\n[expect]\nlost = 200\nerrors = [10071]\n";
    Scenario::parse("many-replies.toml", text).unwrap()
}

/// The labelled batches of a run. Among publishers that start together, a random one gets the full
/// flow, so their batches are sorted by content. With server faults only first batches are
/// compared, since later flows depend on when ghost batches expire.
fn comparable(scenario: &Scenario, frames: Frames) -> Vec<(String, Batch)> {
    let groups = &scenario.settings.publishers;
    let is_alone = scenario.settings.publisher_count() == 1;
    let group_of = |publisher: u32| {
        let mut first = 0;
        let mut groups = groups.iter();
        groups.find(|group| {
            first += group.count;
            publisher < first
        })
    };
    let mut faults = scenario.settings.faults.iter();
    let only_first = faults.any(|fault| fault.action.is_of_server());
    let named = frames
        .batches
        .into_iter()
        .filter(|((_, index), _)| *index == 0 || !only_first)
        .map(|((publisher, index), batch)| {
            let group = group_of(publisher).unwrap();
            let batch = if is_alone { batch } else { batch.alone() };
            if group.count > 1 && group.stagger.0 == Time::ZERO {
                (format!("{} {index} {batch:?}", group.name), batch)
            } else {
                (format!("{publisher} {index}"), batch)
            }
        });
    let mut named: Vec<_> = named.collect();
    named.sort_by(|(one, _), (other, _)| one.cmp(other));
    named
}

/// Whether publishers make each other slow down: the server grants less than one of them asks for.
fn is_shared(settings: &Settings) -> bool {
    let total = settings.server.clone().unwrap_or_default().flow_total;
    let share = (u64::from(total) / settings.publisher_count()).max(1);
    let mut groups = settings.publishers.iter();
    groups.any(|group| u64::from(group.flow) > share)
}

/// Drops the replies sent after the run's first batch ended.
fn truncate_at_first_batch_end(one: &mut Batch, other: &mut Batch) {
    let counts = [&*one, &*other].map(|batch| batch.answered_with_all.unwrap_or(usize::MAX));
    let count = counts.into_iter().min().unwrap_or_default();
    one.answered.truncate(count);
    other.answered.truncate(count);
}

/// Leaves out the flow ack of the last message before the PubAck: on a stream with replicas it is sent
/// only if a quorum has that message before the end of batch arrives.
fn without_last_ack(batch: &mut Batch) {
    let ends = batch.answered.windows(2).position(|pair| {
        matches!(pair, [Answer::Ack { sequence, .. }, Answer::PubAck { count, .. }] if sequence == count)
    });
    if let Some(last) = ends {
        batch.answered.remove(last);
    }
}

/// Whether the scenario has a rolling restart. The lanes reconnect differently, so which messages
/// hit the 26 ms handover depends on timing.
fn has_rolling_restart(settings: &Settings) -> bool {
    let mut faults = settings.faults.iter();
    faults.any(|fault| fault.action == FaultAction::RollingRestart)
}

/// Every frame of every batch, in both directions, each in its order.
///
/// Three timing-dependent things are excluded: stream sequences with several publishers, replies
/// after the first of several flow-sharing batches has ended, and the last message's ack with
/// replicas.
#[test]
fn scenarios_give_the_same_frames_in_both_lanes() {
    let scenarios = core_scenarios("none");
    assert!(scenarios.len() >= 14);
    for scenario in scenarios
        .iter()
        .filter(|one| !has_rolling_restart(&one.settings))
    {
        let file = &scenario.file;
        for seed in 1..=2 {
            let [event, wire] = [Lane::Event, WIRE]
                .map(|lane| comparable(scenario, run_lane(scenario, seed, lane).frames));
            assert_eq!(event.len(), wire.len(), "{file} at {seed}");
            for ((name, mut batch), (_, mut other)) in event.into_iter().zip(wire) {
                if is_shared(&scenario.settings) {
                    truncate_at_first_batch_end(&mut batch, &mut other);
                }
                if scenario.settings.stream.replicas > 1 {
                    for batch in [&mut batch, &mut other] {
                        without_last_ack(batch);
                        // Each of the two in its order.
                        batch.actions.sort_by_key(|action| action.is_stored());
                    }
                }
                // The server's replies to async and sync publishers have no events.
                let mut groups = scenario.settings.publishers.iter();
                let is_plain = groups.all(|group| group.client.is_plain());
                assert!(!batch.sent.is_empty(), "{file}");
                assert!(is_plain || !batch.answered.is_empty(), "{file}");
                let difference = batch.first_difference(&other);
                let name = name.split(" Batch").next().unwrap();
                assert_eq!(difference, None, "{file} at {seed}: batch {name}");
            }
        }
    }
}

/// The verdict, and the counts that `[expect]` can name.
#[test]
fn scenarios_have_same_outcome_in_both_lanes() {
    for scenario in &core_scenarios("none") {
        let [event, wire] = [Lane::Event, WIRE].map(|lane| run_lane(scenario, 1, lane).result);
        let counts = |result: &RunResult| {
            let totals = &result.totals;
            let counts = [totals.gaps, totals.stalls, totals.pings, totals.published];
            let slow = totals.slow_consumers;
            (
                totals.stored,
                totals.lost,
                slow,
                counts,
                totals.errors.clone(),
            )
        };
        let file = &scenario.file;
        assert_eq!(event.verdict, wire.verdict, "{file}");
        if has_rolling_restart(&scenario.settings) {
            continue;
        }
        assert_eq!(counts(&event), counts(&wire), "{file}");
        let released = |result: &RunResult| {
            let releases = result.stalls.iter().map(|stall| stall.release.clone());
            releases.collect::<Vec<_>>()
        };
        assert_eq!(released(&event), released(&wire), "{file}");
    }
}

#[test]
fn calibrated_scenarios_have_the_same_verdict_in_both_lanes() {
    for scenario in &core_scenarios("reference") {
        let [event, wire] =
            [Lane::Event, WIRE].map(|lane| run_lane(scenario, 1, lane).result.verdict);
        assert_eq!(event, wire, "{}", scenario.file);
    }
}

/// The comparison detects a different window check.
#[test]
fn detects_differing_frames() {
    let file = common::tree::top().join("sims/nats/window-of-one.toml");
    let mut scenario = Scenario::read(file.to_str().unwrap()).unwrap();
    let before = run_lane(&scenario, 1, Lane::Event)
        .frames
        .batches
        .remove(&(0, 0));
    scenario
        .apply_set(&["publishers.0.gate=after-publish".to_owned()])
        .unwrap();
    let after = run_lane(&scenario, 1, WIRE).frames.batches.remove(&(0, 0));
    let difference = before.unwrap().first_difference(&after.unwrap()).unwrap();
    assert!(difference.starts_with("sent 9: "), "{difference}");
}

/// One publisher at an even rate, whose link fails from 20 ms on.
fn run_with_link_fault(client: &str, action: &str, until: &str) -> LaneRun {
    let text = format!(
        "format = 1\nabout = \"A link fails.\"\n[[publishers]]\nclient = \"{client}\"\nflow = 10\n\
         gap = \"ok\"\nack_timeout = \"20s\"\narrival = \"constant\"\nrate_per_second = 10000\n\
         messages = 1000\n[[faults]]\naction = \"{action}\"\nfrom = \"20ms\"\nuntil = \"{until}\"\n"
    );
    run_lane(&Scenario::parse("link.toml", &text).unwrap(), 1, WIRE)
}

/// A reset loses the data in flight. The client resends its buffer after reconnecting, and the
/// batch continues with one gap. Lost connection attempts are retried after one second and then
/// two, so even a short cut costs a second.
#[test]
fn clients_reconnect_after_cut() {
    for client in ["core", "jetstream-extra"] {
        for (until, back_after_ms) in [("70ms", 1_000), ("3020ms", 3_000)] {
            let LaneRun { result, frames } = run_with_link_fault(client, "cut", until);
            let totals = &result.totals;
            let what = format!("{client} until {until}: {totals:?}");
            assert_eq!(
                totals.batches.endings[0].outcome.as_str(),
                "committed",
                "{what}"
            );
            assert_eq!((totals.published, totals.gaps), (1_000, 1), "{what}");
            assert_eq!((totals.stored, totals.lost), (Some(998), Some(2)), "{what}");
            assert_eq!(totals.under_way, Some(0), "{what}");
            let gap = Answer::Gap {
                expected: 200,
                received: 202,
            };
            assert!(frames.batches[&(0, 0)].answered.contains(&gap), "{what}");
            let longest_ms = result.response_time_ns.max / 1_000_000;
            let expected = back_after_ms..back_after_ms + 100;
            assert!(expected.contains(&longest_ms), "{longest_ms} ms, {what}");
        }
    }
}

/// A three-second outage causes neither loss nor a reconnect.
#[test]
fn hold_delays_without_loss() {
    for client in ["core", "jetstream-extra"] {
        let LaneRun { result, .. } = run_with_link_fault(client, "hold", "3020ms");
        let totals = &result.totals;
        assert_eq!((totals.stored, totals.gaps), (Some(1_000), 0), "{client}");
        let longest_ms = result.response_time_ns.max / 1_000_000;
        assert!(
            (3_000..3_100).contains(&longest_ms),
            "{client}: {longest_ms} ms"
        );
    }
}

/// Both lanes add the same delay and lose nothing.
#[test]
fn slow_link_delays_both_directions() {
    let text = "format = 1\nabout = \"Slow.\"\n[[publishers]]\nflow = 10\nmessages = 200\n\
                arrival = \"constant\"\nrate_per_second = 100\n[[faults]]\naction = \"slow\"\n\
                delay = \"30ms\"\nfrom = \"500ms\"\nuntil = \"1500ms\"\n";
    let scenario = Scenario::parse("f.toml", text).unwrap();
    let spans = [Lane::Event, WIRE].map(|lane| {
        let LaneRun { result, .. } = run_lane(&scenario, 1, lane);
        assert_eq!(result.verdict, Verdict::Pass, "{lane:?}");
        assert_eq!((result.totals.stored, result.totals.gaps), (Some(200), 0));
        // Before and during the fault.
        let latency = &result.ack_latency_ns;
        (latency.min / 1_000_000, latency.max / 1_000_000)
    });
    let [event, wire] = spans;
    assert_eq!(event, wire);
    // An ack covers ten messages, of which the first has waited 90 ms.
    assert_eq!(event, (0, 150));
}

/// Both lanes carry no more than the limit, to within a few bytes of a frame, and go on as before after it.
#[test]
fn rate_limit_applies_in_both_lanes() {
    // 100 messages of 1 KiB are 4,096 ms of payload at 200 kbit/s.
    for (until, min_ms) in [("", 4_096), ("until = \"2s\"\n", 2_000)] {
        let text = format!(
            "format = 1\nabout = \"Narrow.\"\n[[publishers]]\nflow = 10\nmessages = 100\n\
             payload = \"1KiB\"\n[[faults]]\naction = \"limit\"\nbandwidth = \"200kbit/s\"\n\
             from = \"0s\"\n{until}[[faults]]\naction = \"limit\"\nbandwidth = \"1Mbit/s\"\n\
             from = \"0s\"\n"
        );
        let scenario = Scenario::parse("f.toml", &text).unwrap();
        let spans = [Lane::Event, WIRE].map(|lane| {
            let LaneRun { result, .. } = run_lane(&scenario, 1, lane);
            assert_eq!(result.verdict, Verdict::Pass, "{lane:?}");
            assert_eq!((result.totals.stored, result.totals.gaps), (Some(100), 0));
            result.duration_ns / 1_000_000
        });
        let [event, wire] = spans;
        assert!(event >= min_ms && wire >= min_ms, "{spans:?}");
        assert!(event.abs_diff(wire) <= min_ms / 25, "{spans:?}");
    }
}

/// A timeout while a reply is in flight or the client is disconnected is not a stall.
#[test]
fn reply_in_flight_is_not_a_stall() {
    let text = |timeout: &str| {
        format!(
            "format = 1\nabout = \"A long way.\"\n[network]\nlatency = \"100ms\"\n[[publishers]]\n\
             flow = 10\nack_timeout = \"{timeout}\"\nmessages = 100\n"
        )
    };
    for (timeout, verdict) in [("150ms", Verdict::Failed), ("250ms", Verdict::Pass)] {
        let scenario = Scenario::parse("far.toml", &text(timeout)).unwrap();
        for lane in [Lane::Event, WIRE] {
            let result = run_lane(&scenario, 1, lane).result;
            assert_eq!(
                result.verdict, verdict,
                "{timeout} in {lane:?}: {:?}",
                result.stalls
            );
        }
    }
    let cut = "[[faults]]\naction = \"cut\"\nfrom = \"500ms\"\nuntil = \"600ms\"\n";
    // The attempt at 500 ms is lost, and the next is at 1500 ms.
    let scenario = Scenario::parse("cut.toml", &(text("700ms") + cut)).unwrap();
    let result = run_lane(&scenario, 1, WIRE).result;
    assert_eq!(result.verdict, Verdict::Failed, "{:?}", result.stalls);
}

/// Frames on a subject without a stream are reported and answered with 503, and faults still apply
/// to them.
#[test]
fn unrouted_frames_match_in_both_lanes() {
    let lost = "[[faults]]\naction = \"drop\"\nframe = \"message\"\n";
    let late = "[[faults]]\naction = \"duplicate\"\nframe = \"message\"\ndelay = \"1ms\"\n";
    for (fault, dropped) in [
        ("", &[("no-responders", 1)][..]),
        // The retry ping has no responders either.
        (lost, &[("fault", 1), ("no-responders", 1)]),
        (late, &[("no-responders", 2)]),
    ] {
        let text = format!(
            "format = 1\nabout = \"Nobody.\"\n[[publishers]]\nsubject = \"elsewhere.a\"\n\
             outside_stream = true\nmessages = 10\n{fault}"
        );
        let scenario = Scenario::parse("nobody.toml", &text).unwrap();
        let [event, wire] = [Lane::Event, WIRE].map(|lane| run_lane(&scenario, 1, lane));
        for run in [&event, &wire] {
            let totals = &run.result.totals;
            let what = format!("{fault}{totals:?}");
            assert_eq!(
                (totals.lost, totals.under_way),
                (Some(1), Some(0)),
                "{what}"
            );
            let output = dropped
                .iter()
                .map(|(cause, count)| ((*cause).to_owned(), *count));
            assert_eq!(totals.dropped, output.collect(), "{what}");
        }
        assert_eq!(event.result.totals.errors, wire.result.totals.errors);
        let [event, wire] = [event, wire].map(|run| run.frames.batches[&(0, 0)].clone());
        assert_eq!(event.first_difference(&wire), None, "{fault}");
    }
}

/// The results of async or sync publishers in both lanes.
fn plain_results(top: &str, group: &str) -> [RunResult; 2] {
    let text = format!("{top}\n[[publishers]]\npayload = 128\n{group}");
    let scenario = Scenario::parse("plain.toml", &text).unwrap();
    assert_eq!(scenario.settings.lane(), Lane::Event);
    [Lane::Event, WIRE].map(|lane| common::simulate(&scenario, 1, lane))
}

#[track_caller]
fn assert_close(event: f64, wire: f64, tolerance: f64, what: &str) {
    assert!(
        (event - wire).abs() <= tolerance * wire,
        "{event} against {wire}: {what}"
    );
}

#[test]
fn plain_publishers_have_the_same_totals_in_both_lanes() {
    let rejected =
        "headers = [{ from = 3, to = 5, name = 'Nats-Expected-Last-Sequence', value = '999999' }]";
    let repeated = "headers = [{ from = 3, to = 5, name = 'Nats-Msg-Id', value = 'same' }]";
    let frame_fault = "[[faults]]\naction = 'drop'\nframe = 'message'";
    let outside =
        "subject = 'elsewhere'\noutside_stream = true\nretry_attempts = 1\nretry_wait = '1ms'";
    for client in [
        "client = 'sync'",
        "client = 'async'\nin_flight = 16",
        "client = 'async'\nin_flight = 16\nin_flight_mode = 'batch'",
    ] {
        for (replicas, more, stored) in [
            (1, "", 400),
            (3, "message_ids = true", 400),
            (1, rejected, 388),
            (1, repeated, 389),
            (1, frame_fault, 400),
            (1, outside, 0),
        ] {
            let [event, wire] = plain_results(
                &format!("calibration = 'none'\nstream.replicas = {replicas}"),
                &format!("{client}\ncount = 2\nbatches = 2\nmessages = 100\n{more}"),
            );
            let what = format!("{client}\n{more}");
            assert_eq!(event.totals, wire.totals, "{what}");
            assert_eq!(event.verdict, wire.verdict, "{what}");
            let totals = (event.totals.stored, event.totals.acknowledged_lost);
            assert_eq!(totals, (Some(stored), Some(0)), "{what}");
        }
    }
}

#[test]
fn plain_publishers_have_the_same_timing_in_both_lanes() {
    for top in [
        "",
        "stream.replicas = 3",
        "stream.replicas = 3\ncluster.nodes = 5",
    ] {
        for group in [
            "client = 'sync'\nmessages = 1000",
            "client = 'async'\nmessages = 10000",
            "client = 'async'\nmessages = 10000\nin_flight = 500\nin_flight_mode = 'batch'",
        ] {
            let results = plain_results(top, &format!("count = 2\n{group}"));
            let [event, wire] = results.map(|result| result.throughput.messages_per_second);
            assert_close(event, wire, 0.1, &format!("{top}\n{group}"));
        }
    }
}

#[test]
fn plain_publishers_meet_faults_alike_in_both_lanes() {
    for fault in [
        "action = 'step-down'",
        "action = 'kill'\nuntil = '12s'",
        "action = 'hold'\nuntil = '2s'",
        "action = 'slow'\ndelay = '300ms'\nuntil = '2s'",
        "action = 'freeze'\nuntil = '2s'",
    ] {
        let [event, wire] = plain_results(
            "calibration = 'none'\nstream.replicas = 3",
            &format!(
                "client = 'async'\ncount = 3\nin_flight = 50\narrival = 'constant'\nrate_per_second = 200\n\
                 stop = '15s'\n[[faults]]\nfrom = '1001ms'\n{fault}"
            ),
        );
        assert_eq!(event.verdict, wire.verdict, "{fault}");
        for result in [&event, &wire] {
            let totals = &result.totals;
            assert_eq!(result.violations, [], "{fault}");
            assert_eq!(totals.acknowledged_lost, Some(0), "{fault}");
            let outcomes = totals.acknowledged + totals.refused + totals.unacknowledged;
            assert_eq!(outcomes, totals.published, "{fault}");
        }
        let [event, wire] = [event, wire].map(|result| result.totals.acknowledged as f64);
        assert_close(event, wire, 0.05, fault);
    }
}
