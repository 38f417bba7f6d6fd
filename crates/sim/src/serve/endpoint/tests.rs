//! Tests of how faults affect the endpoint's frames, connections and events, in virtual time.

use std::cell::RefCell;
use std::rc::Rc;

use super::*;
use tidegate_model::net::outbound::Exceeded;
use tidegate_model::server::front::Options;
use tidegate_scenario::{Config, Spec};

const CONNECT: &str = "CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true}\r\n";

/// Records all events.
#[derive(Clone, Default)]
struct Seen(Rc<RefCell<Vec<(Time, Event)>>>);

impl Observer for Seen {
    fn see(&mut self, at: Time, event: &Event) {
        self.0.borrow_mut().push((at, *event));
    }
}

struct Fixture {
    endpoint: ServerEndpoint,
    seen: Seen,
}

fn settings(faults: &str) -> Config {
    let text = format!(
        "format = 1\nabout = \"x\"\n[stream]\nname = \"S\"\nsubjects = [\"t.>\"]\n\
         [[publishers]]\ncount = 9\nsubject = \"t.a\"\n{faults}"
    );
    Spec::parse("test.toml", &text).unwrap().config
}

impl Fixture {
    /// Two clients that have subscribed to their inboxes.
    fn new(faults: &str) -> Self {
        Self::of(&settings(faults))
    }

    fn of(settings: &Config) -> Self {
        let server = tidegate_driver::modelled::server(settings).unwrap();
        let seen = Seen::default();
        let faults = Faults::new(&settings.faults, 0);
        let observer = Box::new(seen.clone());
        let mut endpoint =
            ServerEndpoint::new(server, Options::default(), faults, Seed(1), observer);
        for id in [0, 1] {
            assert!(endpoint.connect(Time::ZERO, ConnectionId(id), "127.0.0.1"));
        }
        let mut fixture = Self { endpoint, seen };
        for id in [0, 1] {
            fixture.send(0, id, &format!("{CONNECT}SUB _INBOX.{id}.> 1\r\n"));
            fixture.receive(0, id);
        }
        fixture
    }

    /// Client `id` sends text at this millisecond.
    fn send(&mut self, at_ms: u64, id: u32, text: &str) {
        let id = ConnectionId(id);
        if let Some(buffer) = self.endpoint.buffer(id) {
            buffer.extend_from_slice(text.as_bytes());
            self.endpoint.received(Time::from_millis(at_ms), id);
        }
    }

    /// Client `id` sends a message of its batch.
    fn publish(&mut self, at_ms: u64, id: u32, sequence: u64, operation: u8) {
        let reply = format!("_INBOX.{id}.B{id}.1.ok.{sequence}.{operation}.$FI");
        self.send(at_ms, id, &format!("PUB t.a {reply} 1\r\nx\r\n"));
    }

    /// Summarises the acks, gaps, PubAcks and pongs that client `id` has received by `at_ms`.
    fn receive(&mut self, at_ms: u64, id: u32) -> String {
        self.endpoint.pass(Time::from_millis(at_ms));
        let output = self.endpoint.take_output(ConnectionId(id));
        let now = Time::from_millis(at_ms);
        self.endpoint.written(now, ConnectionId(id), output.len());
        let text = String::from_utf8(output.to_vec()).unwrap();
        let short = text.lines().filter_map(|line| {
            let rest = line.strip_prefix("{\"type\":\"ack\",\"seq\":");
            match rest.and_then(|rest| rest.split_once(',')) {
                Some((sequence, _)) => Some(format!("ack {sequence}")),
                None if line.contains("\"gap\"") => Some("gap".to_owned()),
                None if line.contains("\"count\"") => Some("done".to_owned()),
                None => (line == "PONG").then(|| "pong".to_owned()),
            }
        });
        short.collect::<Vec<_>>().join(" ")
    }

    fn times_of(&self, wanted: impl Fn(&Event) -> bool) -> Vec<u64> {
        let seen = self.seen.0.borrow();
        let found = seen.iter().filter(|(_, event)| wanted(event));
        found.map(|(at, _)| at.as_nanos() / 1_000_000).collect()
    }
}

fn is_cut(event: &Event) -> bool {
    let cut = DropCause::Cut;
    matches!(event, Event::Dropped { cause, .. } if *cause == cut)
}

#[test]
fn batch_commits_without_faults() {
    let mut fixture = Fixture::new("");
    fixture.publish(1, 0, 1, 0);
    fixture.publish(1, 0, 2, 1);
    fixture.publish(1, 0, 3, 2);
    assert_eq!(fixture.receive(2, 0), "ack 0 ack 1 ack 2 done");
    let tally = fixture.endpoint.tally();
    assert_eq!((tally.stored, tally.batches, tally.publishers), (3, 1, 1));
    assert!(fixture.endpoint.is_at_rest());
    let batches =
        fixture.times_of(|event| matches!(event, Event::BatchOpened { batch, .. } if batch.0 == 0));
    assert_eq!(batches, [1]);
}

#[test]
fn dropped_reply_is_reported_not_written() {
    let mut fixture =
        Fixture::new("[[faults]]\naction = \"drop\"\nframe = \"flow-ack\"\nnth = 2\n");
    for (id, at) in [(1, 1), (0, 11)] {
        fixture.publish(at, id, 1, 0);
        fixture.publish(at, id, 2, 1);
        let received = fixture.receive(at + 1, id);
        assert_eq!(received, "ack 0 ack 2", "counted for each publisher");
    }
    let lost = fixture.times_of(|event| {
        matches!(
            event,
            Event::Dropped {
                operation: None,
                ..
            }
        )
    });
    assert_eq!(lost.len(), 2);
    assert_eq!(fixture.endpoint.tally().faults, 2);
}

#[test]
fn a_triggered_cut_loses_the_publish_but_delivers_the_reply() {
    for (after, replies, stored) in [("message", "", 1), ("flow-ack", "ack 0 ack 1 ack 2", 2)] {
        let fault =
            format!("[[faults]]\naction = 'cut'\nafter = '{after}'\nnth = 2\nuntil = '5ms'");
        let mut fixture = Fixture::new(&fault);
        fixture.publish(1, 0, 1, 0);
        fixture.publish(2, 0, 2, 1);
        assert_eq!(fixture.receive(3, 0), replies);
        let endpoint = &mut fixture.endpoint;
        for (at_ms, accepted) in [(6, false), (9, true)] {
            assert_eq!(
                endpoint.connect(Time::from_millis(at_ms), ConnectionId(2), "127.0.0.1"),
                accepted
            );
        }
        assert!(endpoint.is_broken(ConnectionId(0)));
        assert_eq!(endpoint.tally().stored, stored);
    }
}

#[test]
fn a_lost_message_leaves_a_gap() {
    let fault = "[[faults]]\naction = \"drop\"\nframe = \"message\"\nnth = 2\npublisher = 0\n";
    let mut fixture = Fixture::new(fault);
    for (sequence, operation) in [(1, 0), (2, 1), (3, 1)] {
        fixture.publish(1, 1, sequence, operation);
    }
    // Client 1 was the first to publish to a batch: it is publisher 0.
    assert_eq!(fixture.receive(2, 1), "ack 0 ack 1 gap ack 3");
    for (sequence, operation) in [(1, 0), (2, 1), (3, 1)] {
        fixture.publish(3, 0, sequence, operation);
    }
    assert!(!fixture.receive(4, 0).contains("gap"));
}

#[test]
fn delayed_reply_blocks_only_later_replies() {
    let fault = "[[faults]]\naction = \"delay\"\nframe = \"flow-ack\"\nnth = 2\ndelay = \"50ms\"\n";
    let mut fixture = Fixture::new(fault);
    fixture.publish(1, 0, 1, 0);
    fixture.publish(2, 0, 2, 1);
    fixture.send(3, 0, "PING\r\n");
    assert_eq!(fixture.receive(40, 0), "ack 0 pong");
    assert!(!fixture.endpoint.is_at_rest());
    assert_eq!(fixture.receive(52, 0), "ack 1 ack 2");
    assert!(fixture.endpoint.is_at_rest());
}

#[test]
fn delayed_message_blocks_later_messages() {
    let fault = "[[faults]]\naction = \"delay\"\nframe = \"message\"\nnth = 2\ndelay = \"50ms\"\n";
    let mut fixture = Fixture::new(fault);
    fixture.publish(1, 0, 1, 0);
    fixture.publish(2, 0, 2, 1);
    fixture.publish(3, 0, 3, 1);
    assert_eq!(fixture.receive(50, 0), "ack 0 ack 1");
    assert_eq!(fixture.receive(53, 0), "ack 2 ack 3");
}

#[test]
fn delayed_duplicate_ends_batch() {
    let fault =
        "[[faults]]\naction = \"duplicate\"\nframe = \"message\"\nnth = 2\ndelay = \"20ms\"\n";
    let mut fixture = Fixture::new(fault);
    fixture.publish(1, 0, 1, 0);
    fixture.publish(1, 0, 2, 1);
    assert_eq!(fixture.receive(20, 0), "ack 0 ack 1 ack 2");
    assert_eq!(
        fixture.receive(22, 0),
        "gap done",
        "a sequence that comes again"
    );
}

#[test]
fn cut_closes_and_refuses_connections() {
    let cut = "[[faults]]\naction = \"cut\"\nfrom = \"1s\"\nuntil = \"2s\"\n";
    let late = "[[faults]]\naction = \"delay\"\nframe = \"flow-ack\"\ndelay = \"5s\"\n";
    let mut fixture = Fixture::new(&format!("{cut}{late}"));
    fixture.publish(900, 0, 1, 0);
    fixture.endpoint.pass(Time::from_millis(1_000));
    assert!(
        fixture.endpoint.is_closing(ConnectionId(0))
            && fixture.endpoint.is_closing(ConnectionId(1))
    );
    let now = Time::from_millis(1_001);
    fixture.endpoint.disconnect(now, ConnectionId(0));
    // The delayed initial ack, and the one queued behind it.
    assert_eq!(fixture.times_of(is_cut), [1_000, 1_000]);
    assert!(
        !fixture
            .endpoint
            .connect(Time::from_millis(1_999), ConnectionId(5), "127.0.0.1")
    );
    assert!(
        fixture
            .endpoint
            .connect(Time::from_millis(2_000), ConnectionId(6), "127.0.0.1")
    );
    assert_eq!(
        fixture.times_of(|event| matches!(event, Event::Fault { fault: 0, .. })),
        [1_000]
    );
    assert_eq!(
        fixture.times_of(|event| matches!(event, Event::Healed { fault: 0 })),
        [2_000]
    );
}

#[test]
fn slow_link_delays_both_directions() {
    let slow = "[[faults]]\naction = \"slow\"\npublisher = 0\ndelay = \"50ms\"\nfrom = \"10ms\"\nuntil = \"20ms\"\n";
    let mut fixture = Fixture::new(slow);
    fixture.publish(1, 0, 1, 0);
    assert_eq!(fixture.receive(2, 0), "ack 0 ack 1");
    fixture.publish(12, 0, 2, 1);
    fixture.publish(25, 0, 3, 1);
    fixture.endpoint.pass(Time::from_millis(61));
    assert_eq!(
        fixture.endpoint.tally().stored,
        1,
        "the third does not overtake the second"
    );
    fixture.endpoint.pass(Time::from_millis(63));
    assert_eq!(fixture.endpoint.tally().stored, 3);
}

#[test]
fn lowest_active_limit_applies() {
    let limits = "[[faults]]\naction = \"limit\"\nbandwidth = \"1Mbit/s\"\nfrom = \"10ms\"\nuntil = \"30ms\"\n\
                  [[faults]]\naction = \"limit\"\npublisher = 0\nbandwidth = \"1kbit/s\"\nfrom = \"20ms\"\nuntil = \"40ms\"\n";
    let mut fixture = Fixture::new(limits);
    fixture.publish(1, 0, 1, 0);
    let mut limits_at = |at_ms| {
        fixture.endpoint.pass(Time::from_millis(at_ms));
        [0, 1].map(|id| fixture.endpoint.limit(ConnectionId(id)))
    };
    let (small, large) = (Some(1_000), Some(1_000_000));
    assert_eq!(limits_at(9), [None, None]);
    assert_eq!(limits_at(10), [large, large]);
    assert_eq!(limits_at(20), [small, large]);
    assert_eq!(limits_at(30), [small, None]);
    assert_eq!(limits_at(40), [None, None]);
}

/// The client's messages are still delivered, and discarded replies are not reported as lost.
#[test]
fn client_disconnect_is_not_a_cut() {
    let late = "[[faults]]\naction = \"delay\"\nframe = \"message\"\nnth = 2\ndelay = \"50ms\"\n\
                [[faults]]\naction = \"duplicate\"\nframe = \"flow-ack\"\ndelay = \"50ms\"\n";
    let mut fixture = Fixture::new(late);
    fixture.publish(1, 0, 1, 0);
    fixture.publish(2, 0, 2, 1);
    assert_eq!(fixture.receive(3, 0), "ack 0 ack 1");
    fixture
        .endpoint
        .disconnect(Time::from_millis(4), ConnectionId(0));
    fixture.endpoint.pass(Time::from_millis(60));
    assert!(fixture.endpoint.is_at_rest());
    assert_eq!(fixture.endpoint.tally().stored, 2);
    let dropped = fixture.times_of(|event| matches!(event, Event::Dropped { .. }));
    assert!(dropped.is_empty(), "{dropped:?}");
}

#[test]
fn external_cut_drops_delayed_frames() {
    let late = "[[faults]]\naction = \"delay\"\nframe = \"message\"\ndelay = \"50ms\"\n";
    let mut fixture = Fixture::new(late);
    fixture.publish(1, 0, 1, 0);
    fixture.publish(2, 1, 1, 0);
    fixture.endpoint.lose(Time::from_millis(10), PublisherId(1));
    fixture.endpoint.pass(Time::from_millis(60));
    assert_eq!(fixture.times_of(is_cut), [10]);
    assert_eq!(fixture.endpoint.tally().stored, 1);
}

#[test]
fn unrouted_frames_get_faults_and_events() {
    let lost = "[[faults]]\naction = \"drop\"\nframe = \"message\"\nnth = 2\n";
    let mut fixture = Fixture::new(lost);
    for sequence in [1, 2, 3] {
        let operation = u8::from(sequence > 1);
        let reply = format!("_INBOX.0.B.1.ok.{sequence}.{operation}.$FI");
        fixture.send(sequence, 0, &format!("PUB u {reply} 1\r\nx\r\n"));
    }
    fixture.endpoint.pass(Time::from_millis(4));
    let output = fixture.endpoint.take_output(ConnectionId(0));
    let text = String::from_utf8(output.to_vec()).unwrap();
    assert_eq!(text.matches("NATS/1.0 503").count(), 2, "{text}");
    assert!(text.contains("Nats-Subject: u\r\n"), "{text}");
    let times_of = |wanted: DropCause| {
        fixture.times_of(|event| matches!(event, Event::Dropped { cause, .. } if *cause == wanted))
    };
    assert_eq!(times_of(DropCause::NoResponders), [1, 3]);
    assert_eq!(times_of(DropCause::Fault), [2]);
    let refused = fixture.times_of(|event| matches!(event, Event::RefusalSent { code: 503, .. }));
    assert_eq!(refused, [1, 3]);
    let tally = fixture.endpoint.tally();
    assert_eq!((tally.unheard, tally.lost, tally.sent.refusals), (2, 1, 2));
}

#[test]
fn link_faults_are_per_publisher() {
    let cut = "[[faults]]\naction = \"cut\"\npublisher = 1\nfrom = \"1s\"\nuntil = \"2s\"\n";
    let hold = "[[faults]]\naction = \"hold\"\npublisher = 0\nfrom = \"1s\"\nuntil = \"2s\"\n";
    let mut fixture = Fixture::new(&format!("{cut}{hold}"));
    fixture.publish(10, 0, 1, 0);
    fixture.publish(20, 1, 1, 0);
    fixture.endpoint.pass(Time::from_millis(1_500));
    let ids = [ConnectionId(0), ConnectionId(1)];
    assert_eq!(ids.map(|id| fixture.endpoint.is_closing(id)), [false, true]);
    assert_eq!(ids.map(|id| fixture.endpoint.is_held(id)), [true, false]);
    assert!(
        fixture
            .endpoint
            .connect(Time::from_millis(1_500), ConnectionId(7), "127.0.0.1")
    );
    fixture.endpoint.pass(Time::from_millis(2_000));
    assert!(!fixture.endpoint.is_held(ConnectionId(0)));
}

#[test]
fn accepts_external_batch_and_publisher_ids() {
    let fault = "[[faults]]\naction = \"drop\"\nframe = \"flow-ack\"\npublisher = 7\n";
    let mut fixture = Fixture::new(fault);
    fixture
        .endpoint
        .number_batches(Box::new(|_, id| BatchNumber(id.len() as u32 + 40)));
    fixture.endpoint.name_publishers(Box::new(|ip| {
        PublisherId(if ip == "10.0.0.7" { 7 } else { 0 })
    }));
    assert!(
        fixture
            .endpoint
            .connect(Time::ZERO, ConnectionId(2), "10.0.0.7")
    );
    fixture.send(0, 2, &format!("{CONNECT}SUB _INBOX.2.> 1\r\n"));
    fixture.publish(1, 2, 1, 0);
    assert_eq!(fixture.receive(2, 2), "ack 1", "the first ack is lost");
    let opened = fixture
        .times_of(|event| matches!(event, Event::BatchOpened { batch, .. } if batch.0 == 42));
    assert_eq!(opened.len(), 1);
}

/// A client with a full socket is disconnected at the write deadline, or immediately beyond
/// `max_pending`. The event identifies the publisher.
#[test]
fn reports_slow_consumer_on_close() {
    let slow = |fixture: &Fixture, limit| {
        fixture.times_of(|event| {
            let client = Some(PublisherId(0));
            *event == Event::SlowConsumer { client, limit }
        })
    };
    let begun = |settings: &str| {
        let mut fixture = Fixture::new(settings);
        fixture.publish(999, 0, 1, 0);
        fixture.endpoint.pass(Time::from_millis(1_000));
        fixture
            .endpoint
            .full(Time::from_millis(1_000), ConnectionId(0));
        fixture
    };
    let mut fixture = begun("[server]\nwrite_deadline = \"2s\"\nmax_pending = \"1KiB\"\n");
    fixture.endpoint.pass(Time::from_millis(2_999));
    assert!(!fixture.endpoint.is_closing(ConnectionId(0)));
    fixture.endpoint.pass(Time::from_millis(3_000));
    assert!(fixture.endpoint.is_closing(ConnectionId(0)));
    assert_eq!(slow(&fixture, Exceeded::WriteDeadline), [3_000]);
    let tally = fixture.endpoint.tally();
    assert_eq!((tally.slow_consumers, tally.cut_off), (1, 1));

    let mut fixture = begun("[server]\nmax_pending = \"1KiB\"\n");
    for sequence in 2..=20 {
        fixture.publish(1_000, 0, sequence, 1);
    }
    fixture.endpoint.pass(Time::from_millis(1_001));
    assert_eq!(slow(&fixture, Exceeded::MaxPending), [1_000]);
    assert_eq!(fixture.receive(1_002, 0), "", "what waited is thrown away");
}

/// The leader dies after the message is replicated but before it is stored. The next leader stores
/// it.
#[test]
fn a_message_that_outlives_its_leader_can_be_read_back() {
    let mut settings = settings(
        "[network]\nroute_latency = \"5ms\"\n\
         [[faults]]\naction = \"kill\"\nrole = \"leader\"\nfrom = \"1012ms\"\nuntil = \"60s\"\n",
    );
    settings.stream.replicas = 3;
    let mut fixture = Fixture::of(&settings);
    fixture.send(1000, 1, "PUB t.a _INBOX.1.a 5\r\nhello\r\n");
    // There is no leader and nothing is in flight.
    fixture.endpoint.pass(Time::from_secs(2));
    fixture.endpoint.pass(Time::from_secs(20));
    fixture.send(
        20_000,
        1,
        "PUB $JS.API.STREAM.MSG.GET.S _INBOX.1.b 9\r\n{\"seq\":1}\r\n",
    );
    fixture.endpoint.pass(Time::from_secs(21));
    let output = fixture.endpoint.take_output(ConnectionId(1));
    let text = String::from_utf8(output.to_vec()).unwrap();
    assert!(text.contains("\"data\":\"aGVsbG8=\""), "{text}");
}

/// The `nats` CLI needs this before it requests a step-down.
#[test]
fn stream_info_lists_leader_and_replicas() {
    let mut settings = settings("");
    settings.stream.replicas = 3;
    let mut fixture = Fixture::of(&settings);
    fixture.send(1000, 0, "PUB $JS.API.STREAM.INFO.S _INBOX.0.a 0\r\n\r\n");
    fixture.endpoint.pass(Time::from_secs(2));
    let output = fixture.endpoint.take_output(ConnectionId(0));
    let text = String::from_utf8(output.to_vec()).unwrap();
    let answer = text.lines().find(|line| line.starts_with('{')).unwrap();
    let answer: serde_json::Value = serde_json::from_str(answer).unwrap();
    let cluster = &answer["cluster"];
    assert!(cluster["leader"].as_str().unwrap().starts_with("server-"));
    let replicas = cluster["replicas"].as_array().unwrap();
    assert_eq!(replicas.len(), 2);
    assert!(replicas.iter().all(|replica| replica["current"] == true));
}
