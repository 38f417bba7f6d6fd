//! In both lanes, `max_pending` and `write_deadline` each disconnect a slow consumer, and nothing
//! else does.

use crate::common;

use std::sync::atomic::AtomicBool;

use tidegate::Scenario;
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_model::event::{DropCause, Event, Observer, PublisherId};
use tidegate_model::net::outbound::Exceeded;
use tidegate_observe::measure::Summary;
use tidegate_scenario::{Lane, Substrate};
use tidegate_sim::{RunControl, run};

const LANES: [Lane; 2] = [Lane::Event, Lane::Wire(Substrate::Event)];

/// Records disconnects and the resulting losses.
#[derive(Default)]
struct Closed {
    clients: Vec<(Time, Option<PublisherId>, Exceeded)>,
    lost: Vec<Time>,
}

impl Observer for Closed {
    fn see(&mut self, at: Time, event: &Event) {
        match *event {
            Event::SlowConsumer { client, limit } => self.clients.push((at, client, limit)),
            Event::Dropped {
                cause: DropCause::SlowConsumer,
                ..
            } => self.lost.push(at),
            _ => {}
        }
    }
}

impl Closed {
    fn limits(&self) -> Vec<Exceeded> {
        self.clients.iter().map(|(_, _, limit)| *limit).collect()
    }
}

fn run_lane(scenario: &Scenario, lane: Lane) -> (Summary, Option<u64>, Closed) {
    let mut closed = Closed::default();
    let outcome = common::run_in(scenario, 1, lane, Some(&mut closed));
    (outcome.seen.summary, outcome.seen.trace_hash, closed)
}

fn scenario(name: &str, changes: &[&str]) -> Scenario {
    let file = common::tree::top().join("sims/nats").join(name);
    let mut scenario = Scenario::read(file.to_str().unwrap()).unwrap();
    let changes: Vec<String> = changes.iter().map(ToString::to_string).collect();
    scenario.apply_set(&changes).unwrap();
    scenario
}

#[test]
fn write_deadline_closes_slow_client() {
    let name = "slow-consumer-deadline.toml";
    for lane in LANES {
        let (summary, _, closed) = run_lane(&scenario(name, &[]), lane);
        assert_eq!(closed.limits(), [Exceeded::WriteDeadline], "{lane:?}");
        assert_eq!(summary.totals.slow_consumers, Some(1));
        assert_eq!(closed.clients[0].1, Some(PublisherId(0)));
        // The write began two seconds earlier, during the hold, and every disconnect is reported
        // before the hold ends.
        let at = closed.clients[0].0;
        assert!(at > Time::from_millis(4_100) && at < Time::from_millis(6_100));

        let (summary, _, closed) = run_lane(&scenario(name, &["server.write_deadline=5s"]), lane);
        assert!(closed.clients.is_empty() && closed.lost.is_empty());
        assert_eq!(summary.totals.slow_consumers, Some(0));
        assert_eq!(
            summary.totals.dropped.len(),
            0,
            "a hold alone loses nothing"
        );
        let (summary, ..) = run_lane(&scenario(name, &["network.window=4MiB"]), lane);
        assert_eq!(
            summary.totals.slow_consumers,
            Some(0),
            "the socket takes it"
        );
    }
}

#[test]
fn max_pending_closes_slow_client() {
    let name = "slow-consumer-pending.toml";
    for lane in LANES {
        let (summary, _, closed) = run_lane(&scenario(name, &[]), lane);
        assert_eq!(closed.limits(), [Exceeded::MaxPending], "{lane:?}");
        assert_eq!(summary.totals.slow_consumers, Some(1));

        let changes = ["server.max_pending=8KiB", "expect.errors=[10071]"];
        let (summary, _, closed) = run_lane(&scenario(name, &changes), lane);
        assert!(closed.clients.is_empty() && closed.lost.is_empty());
        assert_eq!(summary.totals.errors[&10_071], 20, "each is told");
    }
}

/// If the handshake times out, the run fails to start with an error.
#[test]
fn a_run_whose_clients_cannot_connect_ends() {
    let narrow = ["network.window=1B", "network.latency=20ms"];
    let far = ["network.latency=20s"];
    for (substrate, changes) in [
        (Substrate::Event, &narrow[..]),
        (Substrate::Turmoil, &far[..]),
    ] {
        let scenario = scenario("quickstart.toml", changes);
        let stop = AtomicBool::new(false);
        let outside = RunControl {
            stop: &stop,
            progress: &mut |_| {},
            observer: None,
        };
        let result = run(
            &scenario.setup().into(),
            Seed(1),
            Lane::Wire(substrate),
            outside,
        );
        let error = result.unwrap_err().to_string();
        let output = "network: 1 of 1 clients could not connect within 300 s";
        assert!(error.starts_with(output), "{error}");
    }
}

/// Of three acks sent into a held link, one fits in the window and arrives after the hold. The
/// others are lost.
#[test]
fn buffered_bytes_arrive_before_close() {
    for lane in LANES {
        let mut acks = Acks::default();
        let scenario = scenario("slow-consumer-deadline.toml", &[]);
        common::run_in(&scenario, 1, lane, Some(&mut acks));
        let closed = acks.closed.unwrap();
        let (before, after) = acks
            .seen
            .split_at(acks.seen.partition_point(|(at, _)| *at < closed));
        let last = before.last().unwrap().1;
        let next: Vec<u64> = after.iter().map(|(_, sequence)| *sequence).collect();
        assert_eq!(&next[..2], [last + 1, last + 4], "{lane:?}");
        assert_eq!(after[0].0, Time::from_millis(6_100));
    }
}

/// Keeps acks as they are seen, and when their client was closed.
#[derive(Default)]
struct Acks {
    seen: Vec<(Time, u64)>,
    closed: Option<Time>,
}

impl Observer for Acks {
    fn see(&mut self, at: Time, event: &Event) {
        match *event {
            Event::AckSeen { sequence, .. } => self.seen.push((at, sequence.0)),
            Event::SlowConsumer { .. } => self.closed = Some(at),
            _ => {}
        }
    }
}

/// Messages are 0.5 s apart and take 0.3 s to process. The link is held from 2.1 s, the ack of
/// message 5 blocks from 2.3 s, and the client is closed at 2.8 s. Message 6 is lost in flight, and
/// message 7 is sent at 3 s on the dead connection. Later messages wait for the reconnect, and the
/// server reports the gap.
#[test]
fn closed_connection_drops_then_buffers_sends() {
    let text = "format = 1\nabout = \"Slow.\"\n[[publishers]]\nflow = 1\noutstanding_acks = 3\ngap = \"ok\"\n\
                ack_timeout = \"6s\"\nmessages = 40\npayload = \"16B\"\narrival = \"constant\"\n\
                rate_per_second = 2\n[server]\nwrite_deadline = \"500ms\"\n[disk]\nsync = \"always\"\n\
                sync_latency = \"300ms\"\n[network]\nwindow = \"100B\"\nreconnect = \"700ms\"\n\
                [[faults]]\naction = \"hold\"\nfrom = \"2100ms\"\nuntil = \"4s\"\n";
    let scenario = Scenario::parse("slow.toml", text).unwrap();
    let (summary, _, closed) = run_lane(&scenario, Lane::Event);
    assert_eq!(closed.limits(), [Exceeded::WriteDeadline]);
    let closed_at = closed.clients[0].0;
    let ms = |at: &Time| at.as_nanos() / 1_000_000;
    assert_eq!(ms(&closed_at), 2_800);
    // Message 6 and the ack of message 5, then message 7.
    let lost: Vec<u64> = closed.lost.iter().map(ms).collect();
    assert_eq!(lost, [2_800, 2_800, 3_000]);
    let totals = &summary.totals;
    assert_eq!((totals.lost, totals.missing, totals.gaps), (Some(2), 2, 1));
    assert_eq!(totals.dropped["slow-consumer"], 3);
    assert_eq!(totals.batches.endings.len(), 1, "committed all the same");
}

/// A probe can be a slow consumer too. It reconnects and abandons its pending requests.
#[test]
fn a_probe_is_closed_like_any_other_client() {
    let text = "format = 1\nabout = \"Slow.\"\n[[publishers]]\nmessages = 10\narrival = \"constant\"\n\
                rate_per_second = 1\nack_timeout = \"1m\"\n[[probes]]\noperation = \"info\"\nevery = \"1s\"\n\
                timeout = \"3s\"\n[server]\nwrite_deadline = \"150ms\"\n[network]\nlatency = \"200ms\"\n\
                window = \"600B\"\n[expect]\nerrors = []\n";
    let scenario = Scenario::parse("slow.toml", text).unwrap();
    let (summary, _, closed) = run_lane(&scenario, Lane::Event);
    let probes = closed.clients.iter();
    assert!(
        probes
            .clone()
            .all(|(_, client, _)| *client == Some(PublisherId(1)))
    );
    assert!(probes.count() > 3, "{:?}", closed.clients);
    assert!(summary.api_calls["info"].unanswered > 3);
    assert_eq!(summary.totals.stored, Some(10));
}

/// Limits that are never reached do not affect the trace, even when clients lag.
#[test]
fn unreached_limits_change_no_event() {
    let files = [
        "limited-link.toml",
        "quickstart.toml",
        "slow-consumer-deadline.toml",
    ];
    for name in files {
        let narrow = ["network.window=400B", "server.write_deadline=30s"];
        let (summary, trace, _) = run_lane(&scenario(name, &narrow), Lane::Event);
        assert_eq!(summary.totals.slow_consumers, Some(0), "{name}");
        let huge = [
            "network.window=400B",
            "server.write_deadline=1h",
            "server.max_pending=1GiB",
        ];
        let (_, other, _) = run_lane(&scenario(name, &huge), Lane::Event);
        assert_eq!(trace, other, "{name}");
    }
}
