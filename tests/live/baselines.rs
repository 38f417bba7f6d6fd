//! The baseline publishing modes, on a real server and in the wire lane: core NATS, synchronous and
//! asynchronous JetStream, and atomic batches.

use crate::common;

use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_live::{Ended, LocalServers, ReadBack, RunOptions, Target, run};
use tidegate_model::event::{Event, Observer, Outcome};
use tidegate_report::{RunResult, Verdict};
use tidegate_scenario::{Lane, Spec, Substrate};

use crate::common::servers::{block_on, local_server, no_interrupts};

const WIRE: Lane = Lane::Wire(Substrate::Event);

/// The settings of each baseline client.
const CLIENTS: [&str; 6] = [
    "client = \"publish\"",
    "client = \"jetstream-sync\"",
    "client = \"jetstream-async\"\nin_flight = 64",
    "client = \"atomic\"",
    "client = \"atomic\"\ncommit = \"message\"",
    "client = \"jetstream-extra-atomic\"\ncommit = \"message\"",
];

/// Two publishers with two batches of 300 messages each.
fn scenario(client: &str, more: &str) -> Spec {
    let text = format!(
        "format = 1\nabout = \"test\"\n[stream]\nallow_atomic = true\n[[publishers]]\n{client}\n\
         count = 2\nbatches = 2\nmessages = 300\npayload = \"64B\"\n{more}"
    );
    Spec::parse("test.toml", &text).unwrap()
}

fn simulated(scenario: &Spec, seed: u64) -> RunResult {
    common::simulate(&scenario.clone().into(), seed, WIRE)
}

/// The acks seen in a live run.
#[derive(Default)]
struct Acks {
    single: Vec<u64>,
    counted: Vec<u64>,
    ended: Vec<(Outcome, u16, u64)>,
}

impl Observer for Acks {
    fn see(&mut self, _: Time, event: &Event) {
        match *event {
            Event::MessageAckSeen { sequence, .. } => self.single.push(sequence.0),
            Event::PubAckSeen { count, .. } => self.counted.push(count.0),
            Event::BatchEnded {
                outcome,
                code,
                acknowledged,
                ..
            } => self.ended.push((outcome, code, acknowledged.0)),
            _ => {}
        }
    }
}

fn live(servers: &LocalServers, scenario: &Spec) -> (ReadBack, Acks) {
    block_on(async {
        let mut interrupts = no_interrupts();
        let target = Target::prepare(servers.urls(), &scenario.config.streams_of_run()).await;
        let target = target.unwrap();
        let mut acks = Acks::default();
        let options = RunOptions {
            seed: Seed(1),
            read_back: true,
            own_servers: None,
            say: |_| {},
        };
        let observers: &mut [&mut dyn Observer] = &mut [&mut acks];
        let outcome = run(scenario, &target, observers, &options, &mut interrupts).await;
        target.remove().await.unwrap();
        let outcome = outcome.unwrap();
        assert_eq!(outcome.ended, Ended::Complete);
        assert_eq!(outcome.failures, []);
        (outcome.read_back.unwrap(), acks)
    })
}

#[test]
fn real_server_stores_and_acks_every_mode() {
    let servers = local_server();
    for client in CLIENTS {
        let (stream, acks) = live(&servers, &scenario(client, ""));
        assert_eq!(stream.findings, [], "{client}");
        assert_eq!((stream.stored, stream.lost), (1_200, 0), "{client}");
        let copies = (stream.duplicates, stream.out_of_order, stream.foreign);
        assert_eq!(copies, (0, 0, 0), "{client}");
        let (single, counted, ended) = match client {
            _ if client.contains("publish") => (0, vec![], (Outcome::Abandoned, 0, 0)),
            _ if client.contains("atomic") => (0, vec![300; 4], (Outcome::Committed, 0, 300)),
            _ => (1_200, vec![], (Outcome::Committed, 0, 300)),
        };
        assert_eq!(acks.single.len(), single, "{client}");
        assert_eq!(acks.counted, counted, "{client}");
        assert_eq!(acks.ended, [ended; 4], "{client}");
    }
    servers.stop().unwrap();
}

#[test]
fn wire_lane_runs_every_mode_deterministically() {
    for client in CLIENTS {
        let scenario = scenario(client, "");
        assert_eq!(scenario.config.lane(), WIRE);
        assert_eq!(
            scenario.check_simulatable(Lane::Event).is_ok(),
            scenario.config.publishers[0].client.is_plain()
        );
        let result = simulated(&scenario, 1);
        assert_eq!(
            result.verdict,
            Verdict::Pass,
            "{client}: {:?}",
            result.unmet
        );
        let totals = &result.totals;
        assert_eq!(totals.published, 1_200, "{client}");
        let stored = (totals.stored, totals.lost, totals.under_way);
        assert_eq!(stored, (Some(1_200), Some(0), Some(0)), "{client}");
        let (acknowledged, pub_acks) = match client {
            _ if client.contains("publish") => (0, 0),
            _ if client.contains("atomic") => (1_200, 4),
            _ => (1_200, 1_200),
        };
        let acks = (totals.acknowledged, totals.pub_acks);
        assert_eq!(acks, (acknowledged, pub_acks), "{client}");
        assert_eq!(result.ack_latency_ns.count, acknowledged, "{client}");
        let again = simulated(&scenario, 1);
        assert_eq!(again.trace_hash, result.trace_hash, "{client}");
    }
}

/// With a 1 ms round trip, throughput is bounded by the number of messages in flight.
#[test]
fn max_outstanding_bounds_throughput() {
    let network = "[network]\nlatency = \"500us\"\njitter = \"0s\"\n";
    for (client, max) in [
        ("client = \"jetstream-sync\"", 1.0),
        ("client = \"jetstream-async\"\nin_flight = 16", 16.0),
    ] {
        let result = simulated(&scenario(client, network), 1);
        // two publishers, a thousand round trips a second
        let bound = 2_000.0 * max;
        let got = result.throughput.messages_per_second;
        assert!((0.8 * bound..=bound).contains(&got), "{client}: {got}");
        assert!(result.ack_latency_ns.min >= 1_000_000, "{client}");
    }
}

#[test]
fn publishing_continues_after_rejection() {
    let too_large = "[[publishers.headers]]\nfrom = 7\nto = 8\nname = \"Filler\"\nvalue = \"";
    let more = format!("{too_large}{}\"\n", "x".repeat(500));
    for client in &CLIENTS[1..3] {
        let mut scenario = scenario(client, &more);
        scenario.config.stream.max_message_size = Some(tidegate_core::units::Bytes(300));
        scenario.config.expect.errors = vec![10_054];
        let result = simulated(&scenario, 1);
        let totals = &result.totals;
        assert_eq!(
            result.verdict,
            Verdict::Pass,
            "{client}: {:?}",
            result.unmet
        );
        assert_eq!(totals.errors, [(10_054, 8)].into(), "{client}");
        assert_eq!(
            (totals.refused, totals.acknowledged),
            (8, 1_192),
            "{client}"
        );
        assert_eq!(totals.stored, Some(1_192), "{client}");
    }
}

/// Of an atomic batch that is refused, nothing is stored.
#[test]
fn an_atomic_batch_is_stored_whole_or_not_at_all() {
    let limit = "[[publishers.headers]]\nfrom = 7\nto = 7\nname = \"Nats-Expected-Last-Subject-Sequence\"\nvalue = \"999999\"\n";
    for client in &CLIENTS[3..] {
        let result = simulated(&scenario(client, limit), 1);
        let totals = &result.totals;
        assert_eq!(
            (totals.acknowledged, totals.stored),
            (0, Some(0)),
            "{client}"
        );
        let ending = &totals.batches.endings[0];
        // The failed header check rejects the batch at its commit.
        assert_eq!(
            (ending.outcome.as_str(), ending.code),
            ("refused", 10_164),
            "{client}"
        );
        assert_eq!(result.verdict, Verdict::Failed, "{client}");
    }
}
