//! Scripted runs with known latencies, and invariants that hold for every run.

use super::*;
use crate::measure::{BatchOutcome, LossReport, Summary};
use tidegate_model::event::{ApiOperation, DropCause, Event, Observer};
use tidegate_model::nats::{GapMode, Operation, StreamSequence};

/// A scripted run, with times in microseconds.
struct Fixture {
    recorder: Recorder,
    now: Time,
}

impl Fixture {
    fn new(options: Options) -> Self {
        Self {
            recorder: Recorder::new(options),
            now: Time::ZERO,
        }
    }

    fn watched() -> Self {
        Self::new(Options {
            server_watched: true,
            ..Options::default()
        })
    }

    fn at(&mut self, microseconds: u64) -> &mut Self {
        self.now = Time::from_micros(microseconds);
        self
    }

    fn see(&mut self, event: Event) -> &mut Self {
        self.recorder.see(self.now, &event);
        self
    }

    fn withhold(&mut self, publisher: u32, messages: u64) -> &mut Self {
        self.see(Event::Withheld {
            publisher: PublisherId(publisher),
            messages,
        })
    }

    fn start(&mut self, publisher: u32, batch: u32) -> &mut Self {
        self.see(Event::BatchStarted {
            publisher: PublisherId(publisher),
            batch: BatchNumber(batch),
            flow: 10,
            outstanding_acks: 2,
            gap: GapMode::Ok,
        })
    }

    fn publish(&mut self, batch: u32, sequence: u64) -> &mut Self {
        let intended = self.now;
        self.publish_intended_at(batch, sequence, intended)
    }

    fn publish_intended_at(&mut self, batch: u32, sequence: u64, intended: Time) -> &mut Self {
        self.see(Event::Published {
            batch: BatchNumber(batch),
            operation: if sequence == 1 {
                Operation::Start
            } else {
                Operation::Append
            },
            bytes: 100,
            sequence: BatchSequence(sequence),
            intended,
        })
    }

    fn ack(&mut self, batch: u32, flow: u16, sequence: u64) -> &mut Self {
        self.see(Event::AckSeen {
            batch: BatchNumber(batch),
            flow,
            sequence: BatchSequence(sequence),
        })
    }

    fn arrive(&mut self, batch: u32, flow: u16, sequence: u64) -> &mut Self {
        let arrived = self.now;
        self.see(Event::AckArrived {
            batch: BatchNumber(batch),
            flow,
            sequence: BatchSequence(sequence),
            arrived,
        })
    }

    fn pub_ack(&mut self, batch: u32, count: u64, duplicate: bool) -> &mut Self {
        self.see(Event::PubAckSeen {
            batch: BatchNumber(batch),
            duplicate,
            count: BatchSequence(count),
            sequence: StreamSequence(count),
        })
    }

    fn store(&mut self, batch: u32, sequence: u64) -> &mut Self {
        self.see(Event::Stored {
            batch: BatchNumber(batch),
            bytes: 100,
            digest: 0,
            sequence: BatchSequence(sequence),
            stream_sequence: StreamSequence(sequence),
        })
    }

    fn end(&mut self, batch: u32, outcome: Outcome, code: u16, acknowledged: u64) -> &mut Self {
        self.see(Event::BatchEnded {
            batch: BatchNumber(batch),
            outcome,
            code,
            acknowledged: BatchSequence(acknowledged),
        })
    }

    fn finish(self, microseconds: u64) -> Summary {
        self.recorder.finish(Time::from_micros(microseconds))
    }
}

/// Every sample of a distribution in microseconds, sorted.
fn latencies(distribution: &crate::measure::Distribution) -> Vec<u64> {
    let histogram = distribution.histogram().unwrap();
    let mut found = Vec::new();
    for value in histogram.iter_recorded() {
        let microseconds = (value.value_iterated_to() as f64 / 1e3).round() as u64;
        found.extend(vec![microseconds; value.count_at_value() as usize]);
    }
    found
}

#[test]
fn stored_latency_covers_late_and_reordered_messages() {
    let mut recorder = Recorder::new(Options {
        server_watched: true,
        ..Options::default()
    });
    let (batch, at) = (BatchNumber(0), Time::from_nanos);
    recorder.start(Time::ZERO, PublisherId(0), batch, 10);
    for sequence in 1..=4 {
        let event = Event::Published {
            batch,
            operation: Operation::Append,
            bytes: 1,
            sequence: BatchSequence(sequence),
            intended: at(sequence * 10),
        };
        recorder.see(at(50), &event);
    }
    let store = |recorder: &mut Recorder, sequence, time| {
        let event = Event::Stored {
            batch,
            bytes: 1,
            digest: 0,
            sequence: BatchSequence(sequence),
            stream_sequence: StreamSequence(time),
        };
        recorder.see(at(time), &event);
    };
    // Message 2 is overtaken, 3 is stored twice, and 4 only after its batch is over.
    for (sequence, time) in [(1, 110), (3, 230), (2, 320), (3, 330)] {
        store(&mut recorder, sequence, time);
    }
    recorder.close(at(340), batch);
    recorder.set_server_state(batch, ServerState::Over);
    store(&mut recorder, 4, 440);
    let stored = &recorder.clone().finish_with_streams(at(500)).1.stored_ns[0];
    assert_eq!((stored.count, stored.mean, stored.max), (4, 250.0, 400));

    // Without the start of every message, there is no figure.
    store(&mut recorder, 5, 450);
    assert!(recorder.finish_with_streams(at(500)).1.stored_ns.is_empty());
}

#[test]
fn later_ack_covers_lost_ack() {
    let mut fixture = Fixture::new(Options::default());
    fixture.at(0).start(0, 0).publish(0, 1);
    fixture.at(10).publish(0, 2);
    fixture.at(20).publish(0, 3);
    // The ack for 2 is lost; the one for 3 covers all three.
    fixture.at(520).ack(0, 10, 3);
    // Repeated acks count nothing twice.
    fixture.at(700).ack(0, 10, 3).ack(0, 10, 2);
    let summary = fixture.finish(1_000);
    assert_eq!(latencies(&summary.ack_latency_ns), [500, 510, 520]);
    assert_eq!(summary.totals.acknowledged, 3);
    assert_eq!(summary.totals.acknowledged_bytes, 300);
    assert_eq!(summary.totals.flow_acks, 3);
    assert_eq!(summary.totals.unacknowledged, 0);
    assert_eq!(summary.series.acknowledged.iter().sum::<u64>(), 3);
}

/// An ack for each message forces them to be credited one by one.
#[test]
fn range_matches_individual_messages() {
    let warm_ups = [None, Some(Time::from_micros(333))];
    for (warm_up, interval) in warm_ups
        .into_iter()
        .flat_map(|warm_up| [0, 1, 600, 4_096, 70_000].map(|ns| (warm_up, ns)))
    {
        let [together, singly] = [300, 1].map(|step| {
            let mut fixture = Fixture::new(Options {
                warm_up,
                ..Options::default()
            });
            fixture.start(0, 0).at(300);
            for sequence in 1..=900 {
                fixture.now += Time::from_nanos(if sequence % 50 < 3 { 0 } else { interval });
                let lag = Time::from_micros(sequence / 800);
                fixture.publish_intended_at(0, sequence, fixture.now - lag);
            }
            fixture.now += Time::from_millis(4);
            for acks in 1..=900 / step {
                fixture.ack(0, 10, acks * step);
            }
            fixture.recorder.totals.flow_acks = 0;
            fixture.finish(100_000)
        });
        assert_eq!(together.totals.acknowledged, 900);
        assert_eq!(together, singly, "{warm_up:?}, {interval} ns");
    }
}

#[test]
fn response_time_runs_from_the_intended_start() {
    let mut fixture = Fixture::new(Options::default());
    fixture.at(0).start(0, 0);
    fixture
        .at(300)
        .publish_intended_at(0, 1, Time::from_micros(100));
    // An intended start in the future is clamped to the send time.
    fixture.publish_intended_at(0, 2, Time::from_micros(900));
    fixture.at(400).ack(0, 10, 2);
    let summary = fixture.finish(400);
    assert_eq!(latencies(&summary.ack_latency_ns), [100, 100]);
    assert_eq!(latencies(&summary.response_time_ns), [100, 300]);
}

#[test]
fn ok_mode_excludes_gaps_and_rejections() {
    let mut fixture = Fixture::watched();
    fixture.at(0).start(0, 0);
    for sequence in 1..=6 {
        fixture.publish(0, sequence);
    }
    for sequence in [1, 2, 5] {
        fixture.store(0, sequence);
    }
    fixture.at(100).see(Event::GapSeen {
        batch: BatchNumber(0),
        expected: BatchSequence(3),
        received: BatchSequence(5),
    });
    fixture.see(Event::Rejected {
        batch: BatchNumber(0),
        code: 10071,
        sequence: BatchSequence(6),
    });
    fixture.at(150).see(Event::ErrorSeen {
        batch: BatchNumber(0),
        code: 10071,
        sequence: BatchSequence(6),
    });
    fixture.at(200).ack(0, 10, 6);
    let summary = fixture.finish(200);
    assert_eq!(latencies(&summary.ack_latency_ns), [200, 200, 200]);
    let totals = &summary.totals;
    assert_eq!((totals.gaps, totals.missing, totals.refused), (1, 2, 1));
    assert_eq!((totals.stored, totals.lost), (Some(3), Some(3)));
    assert_eq!(totals.errors, BTreeMap::from([(10071, 1)]));
    assert_eq!(summary.gap_rate, 2.0 / 5.0);
    assert_eq!(summary.series.missing, [0, 2, 0][..summary.series.len()]);
}

#[test]
fn pub_ack_credits_its_count_once() {
    let mut fixture = Fixture::new(Options::default());
    fixture.at(0).start(0, 0).publish(0, 1).publish(0, 2);
    fixture.publish(0, 3);
    fixture.at(50).pub_ack(0, 2, false);
    fixture.at(60).pub_ack(0, 2, true);
    fixture.end(0, Outcome::EndedByServer, 0, 2);
    // Too late: the batch is over.
    fixture.at(70).ack(0, 10, 3).pub_ack(0, 3, false);
    let summary = fixture.finish(100);
    assert_eq!(latencies(&summary.ack_latency_ns), [50, 50]);
    let totals = &summary.totals;
    assert_eq!(totals.unacknowledged, 1);
    assert_eq!((totals.pub_acks, totals.duplicates), (3, 1));
    assert_eq!((totals.stored, totals.lost), (None, None));
    assert_eq!(totals.under_way, None);
    assert_eq!(totals.batches.endings.len(), 1);
    assert_eq!(
        totals.batches.endings[0].outcome,
        BatchOutcome::EndedByServer
    );
}

#[test]
fn batches_are_independent() {
    let mut fixture = Fixture::new(Options::default());
    fixture.at(0).start(0, 0).start(1, 1);
    fixture.publish(0, 1).publish(1, 1);
    fixture.at(10).publish(0, 2).publish(1, 2);
    fixture.at(30).ack(1, 10, 2);
    fixture.at(100).ack(0, 10, 1);
    let summary = fixture.finish(100);
    assert_eq!(latencies(&summary.ack_latency_ns), [20, 30, 100]);
    assert_eq!(summary.totals.unacknowledged, 1);
    // Shares 1 and 2: (1 + 2)^2 / (2 * (1 + 4)).
    assert_eq!(summary.fairness, Some(0.9));
}

#[test]
fn batch_end_credits_known_acks() {
    let mut fixture = Fixture::new(Options::default());
    fixture.at(0).start(0, 0).publish(0, 1).publish(0, 2);
    fixture.at(40).end(0, Outcome::TimedOut, 0, 1);
    let summary = fixture.finish(90);
    assert_eq!(latencies(&summary.ack_latency_ns), [40]);
    assert_eq!(summary.totals.unacknowledged, 1);
    assert_eq!(summary.window.until_ns, 40_000);
}

/// One message every 100 us for a second, each acked after a latency that depends on its index.
fn steady_after(latency_ns: impl Fn(u64) -> u64, warm_up: Option<Time>) -> Summary {
    let mut fixture = Fixture::new(Options {
        warm_up,
        ..Options::default()
    });
    fixture.at(0).start(0, 0);
    let mut acks = std::collections::BTreeMap::new();
    for sequence in 1..=10_000 {
        let sent = sequence * 100;
        while let Some((at, acked)) = acks.pop_first() {
            if at > sent {
                acks.insert(at, acked);
                break;
            }
            fixture.at(at).ack(0, 10, acked);
        }
        fixture.at(sent).publish(0, sequence);
        acks.insert(sent + latency_ns(sequence) / 1_000, sequence);
    }
    for (at, acked) in acks {
        fixture.at(at).ack(0, 10, acked);
    }
    fixture.recorder.finish(Time::from_micros(1_010_000))
}

/// A detected warm-up gives the same results as a fixed one of the same length.
#[test]
fn detected_warm_up_matches_fixed() {
    let slow_start = |sequence: u64| match sequence {
        ..2_000 => 9_000_000 - sequence * 4_000,
        _ => 1_000_000 + sequence % 7 * 1_000,
    };
    let found = steady_after(slow_start, None);
    let warm_up = found.window.warm_up.unwrap();
    assert!(warm_up.steady, "{warm_up:?}");
    // 200 ms, give or take one slice and one latency.
    assert!(
        (180_000_000..=280_000_000).contains(&warm_up.until_ns),
        "{warm_up:?}"
    );
    let mut known = steady_after(slow_start, Some(Time::from_nanos(warm_up.until_ns)));
    known.window.warm_up = Some(warm_up);
    assert_eq!(found, known);
    assert!(
        found.ack_latency_ns.max < 1_100_000,
        "{}",
        found.ack_latency_ns.max
    );
}

#[test]
fn warm_up_is_minimal_or_zero() {
    let even: fn(u64) -> u64 = |_| 1_000_000;
    let rising: fn(u64) -> u64 = |sequence| 1_000_000 + sequence * 10_000;
    for (latency, steady) in [(even, true), (rising, false)] {
        let found = steady_after(latency, None);
        let warm_up = found.window.warm_up.unwrap();
        assert_eq!(warm_up.steady, steady, "{warm_up:?}");
        // There is less activity before the first ack.
        let max = if steady { warm_up.slice_ns } else { 0 };
        assert!(warm_up.until_ns <= max, "{warm_up:?}");
        let mut known = steady_after(latency, Some(Time::from_nanos(warm_up.until_ns)));
        known.window.warm_up = Some(warm_up);
        assert_eq!(found, known);
    }
}

/// A saturated run looks steady even while the offered rate changes, so the configuration counts
/// too.
#[test]
fn changing_load_is_never_steady() {
    let found = |until| {
        let mut fixture = Fixture::new(Options {
            warm_up: None,
            load_changes: vec![(Time::ZERO, Time::from_micros(until))],
            ..Options::default()
        });
        fixture.at(0).start(0, 0);
        for sequence in 1..10_000 {
            fixture.at(sequence * 100).publish(0, sequence);
            fixture.at(sequence * 100 + 50).ack(0, 10, sequence);
        }
        let summary = fixture.finish(1_000_000);
        (summary.window.from_ns, summary.window.warm_up.unwrap())
    };
    let (_, even) = found(0);
    assert!(even.steady && even.load_changes_until_ns.is_none());
    let (later, early) = found(300_000);
    assert!(
        early.steady && (300_000_000..350_000_000).contains(&later),
        "{early:?}"
    );
    assert_eq!(early.until_ns, later);
    let (whole, late) = found(900_000);
    assert!(!late.steady && whole == 0, "{late:?}");
    assert_eq!(
        (late.until_ns, late.load_changes_until_ns),
        (0, Some(900_000_000))
    );
}

/// One message per millisecond for six seconds, then `later` at a time that would double the
/// slices.
fn steady_run_with(later: &[Event]) -> Summary {
    let mut fixture = Fixture::new(Options {
        warm_up: None,
        ..Options::default()
    });
    fixture.at(0).start(0, 0);
    for sequence in 1..6_000 {
        fixture.at(sequence * 1_000).publish(0, sequence);
        fixture.at(sequence * 1_000 + 500).ack(0, 10, sequence);
    }
    fixture.end(0, Outcome::Committed, 0, 5_999).at(6_200_000);
    for event in later {
        fixture.see(*event);
    }
    fixture.finish(6_000_000)
}

/// A live run emits `Stored` events during read-back.
#[test]
fn server_events_do_not_affect_warm_up() {
    let alone = steady_run_with(&[]);
    let warm_up = alone.window.warm_up.unwrap();
    assert!(warm_up.steady, "{warm_up:?}");
    assert_eq!((warm_up.slice_ns, warm_up.slices), (128_000_000, 46));
    let stored = Event::Stored {
        batch: BatchNumber(0),
        bytes: 100,
        digest: 0,
        sequence: BatchSequence(1),
        stream_sequence: StreamSequence(1),
    };
    let leader = Event::LeaderChanged { leader: None };
    let mut read_back = steady_run_with(&[stored, leader]);
    assert_eq!(read_back.leader_changes.len(), 1);
    read_back.leader_changes.clear();
    assert_eq!(read_back, alone);
}

#[test]
fn late_response_still_allows_warm_up_detection() {
    let found = steady_run_with(&[Event::ApiAnswered {
        probe: 0,
        operation: ApiOperation::Info,
        code: 0,
        latency: Time::from_millis(500),
    }]);
    let warm_up = found.window.warm_up.unwrap();
    assert!(warm_up.steady, "{warm_up:?}");
    assert_eq!((warm_up.slice_ns, warm_up.slices), (256_000_000, 23));
}

/// Waits and open batches are clipped to the window, wherever it starts.
#[test]
fn wait_is_clipped_to_detected_warm_up() {
    let tracker = |warm_up| {
        let mut fixture = Fixture::new(Options {
            warm_up,
            ..Options::default()
        });
        fixture.at(0).start(0, 0);
        for sequence in 1..=400_u64 {
            let sent = sequence * 1_000;
            // Blocked across every slice boundary, and for longer at the start.
            fixture.at(sent).publish(0, sequence);
            fixture.see(Event::Blocked {
                batch: BatchNumber(0),
            });
            let wait = if sequence < 80 { 900 } else { 100 };
            fixture.at(sent + wait).see(Event::Unblocked {
                batch: BatchNumber(0),
            });
            fixture.at(sent + wait).ack(0, 10, sequence);
        }
        fixture.recorder.finish(Time::from_micros(401_500))
    };
    let found = tracker(None);
    let warm_up = found.window.warm_up.unwrap();
    assert!(warm_up.steady && warm_up.until_ns > 0, "{warm_up:?}");
    let mut known = tracker(Some(Time::from_nanos(warm_up.until_ns)));
    known.window.warm_up = Some(warm_up);
    assert_eq!(found, known);
    assert!(found.stall_time_ns.waits.count > 0);
}

#[test]
fn warm_up_counts_only_in_totals() {
    let mut fixture = Fixture::new(Options {
        warm_up: Some(Time::from_micros(100)),
        ..Options::default()
    });
    fixture.at(0).start(0, 0).publish(0, 1);
    fixture.at(90).publish(0, 2);
    fixture.at(100).publish(0, 3);
    fixture.at(150).publish(0, 4).ack(0, 10, 3);
    fixture.at(350).ack(0, 10, 4);
    let summary = fixture.finish(1_100);
    assert_eq!(latencies(&summary.ack_latency_ns), [50, 200]);
    assert_eq!(summary.totals.acknowledged, 4);
    assert_eq!(summary.window.from_ns, 100_000);
    // The batch is open to the end: 2 messages of 100 bytes in 1 ms.
    assert_eq!(summary.throughput.messages_per_second, 2_000.0);
    assert_eq!(summary.throughput.bytes_per_second, 200_000.0);
    assert_eq!(summary.throughput.published_per_second, 2_000.0);
}

#[test]
fn unfinished_wait_counts_until_end() {
    let blocked = |batch| Event::Blocked {
        batch: BatchNumber(batch),
    };
    let unblocked = |batch| Event::Unblocked {
        batch: BatchNumber(batch),
    };
    let mut fixture = Fixture::new(Options::default());
    fixture.at(0).start(0, 0).start(1, 1);
    fixture.at(10).see(blocked(0)).see(blocked(0));
    fixture.at(30).see(unblocked(0)).see(unblocked(0));
    fixture.at(60).see(blocked(1));
    let summary = fixture.finish(100);
    assert_eq!(latencies(&summary.stall_time_ns.waits), [20, 40]);
    assert_eq!(summary.stall_time_ns.total, 60_000);
    assert_eq!(summary.stall_time_ns.share, 60.0 / 200.0);
    assert_eq!(summary.series.blocked_mean, [0.6]);
}

#[test]
fn waits_are_clipped_to_window() {
    let gate = |blocked| {
        let batch = BatchNumber(0);
        if blocked {
            Event::Blocked { batch }
        } else {
            Event::Unblocked { batch }
        }
    };
    let mut fixture = Fixture::new(Options {
        warm_up: Some(Time::from_micros(100)),
        ..Options::default()
    });
    fixture.at(0).start(0, 0);
    fixture.at(10).see(gate(true)).at(50).see(gate(false));
    fixture.at(80).see(gate(true)).at(130).see(gate(false));
    fixture.at(150).see(gate(true)).at(170).see(gate(false));
    for (at, latency) in [(90, 10), (110, 20), (190, 40)] {
        fixture.at(at).see(Event::ApiAnswered {
            probe: 0,
            operation: ApiOperation::Info,
            code: 0,
            latency: Time::from_micros(latency),
        });
    }
    let summary = fixture.finish(200);
    assert_eq!(latencies(&summary.stall_time_ns.waits), [20, 30]);
    assert_eq!(summary.stall_time_ns.total, 50_000);
    assert_eq!(summary.stall_time_ns.share, 0.5);
    assert_eq!(latencies(&summary.api_latency_ns["info"]), [40]);
}

#[test]
fn in_flight_at_end_is_not_lost() {
    let opened = |batch| Event::BatchOpened {
        batch: BatchNumber(batch),
        open: 1,
        flow: 10,
    };
    let dropped = |batch, sequence| Event::Dropped {
        batch: BatchNumber(batch),
        cause: DropCause::Fault,
        operation: Some(if sequence == 1 {
            Operation::Start
        } else {
            Operation::Append
        }),
        sequence: BatchSequence(sequence),
    };
    let mut fixture = Fixture::watched();
    // Of eight messages, 1 and 3 are stored, 2 and 6 dropped, 4 rejected, and 5, 7 and 8 in flight.
    fixture.at(0).start(0, 0).see(opened(0));
    for sequence in 1..=8 {
        fixture.publish(0, sequence);
    }
    fixture.see(dropped(0, 2)).see(dropped(0, 6));
    // A lost ping does not count as a message.
    fixture.see(Event::Dropped {
        batch: BatchNumber(0),
        cause: DropCause::Fault,
        operation: Some(Operation::Ping),
        sequence: BatchSequence(8),
    });
    fixture.store(0, 1).store(0, 3).see(Event::Rejected {
        batch: BatchNumber(0),
        code: 10071,
        sequence: BatchSequence(4),
    });
    // The server has not received this batch, and its publisher has abandoned it.
    fixture.start(1, 1).publish(1, 1).publish(1, 2);
    fixture.end(1, Outcome::Interrupted, 0, 0);
    // One batch never arrives and the next is rejected, so their later messages are lost.
    fixture.start(2, 2).publish(2, 1).see(dropped(2, 1));
    fixture.publish(2, 2);
    fixture.start(3, 3).publish(3, 1).publish(3, 2);
    fixture.see(Event::RefusalSent {
        batch: BatchNumber(3),
        code: 10205,
    });
    // The server is done with this one.
    fixture
        .start(4, 4)
        .see(opened(4))
        .publish(4, 1)
        .publish(4, 2);
    fixture.store(4, 1).see(Event::BatchForgotten {
        batch: BatchNumber(4),
        idle: false,
    });
    let totals = fixture.finish(10).totals;
    assert_eq!((totals.published, totals.stored), (16, Some(3)));
    assert_eq!(totals.under_way, Some(3 + 2));
    assert_eq!(totals.lost, Some(3 + 2 + 2 + 1));
}

/// Plain publishes open no batch, so the others do not depend on the first.
#[test]
fn plain_publishes_outlive_the_first() {
    let mut fixture = Fixture::watched();
    fixture.at(0).start(0, 0).publish(0, 1).publish(0, 2);
    fixture.see(Event::Dropped {
        batch: BatchNumber(0),
        cause: DropCause::Cut,
        operation: Some(Operation::Append),
        sequence: BatchSequence(1),
    });
    let totals = fixture.finish(10).totals;
    assert_eq!((totals.lost, totals.under_way), (Some(1), Some(1)));
}

/// Without a leader, a message of an open batch gets a 503 and the batch continues.
#[test]
fn no_responders_keeps_batch_open() {
    let states = |code| {
        let batch = BatchNumber(0);
        let mut fixture = Fixture::watched();
        let refused = Event::RefusalSent { batch, code };
        fixture.start(0, 0).see(Event::BatchOpened {
            batch,
            open: 1,
            flow: 10,
        });
        fixture.see(refused);
        fixture
            .recorder
            .batches
            .get_mut(batch)
            .unwrap()
            .server_state
    };
    assert_eq!(states(503), ServerState::Open);
    assert_eq!(states(429), ServerState::Open);
    assert_eq!(states(10_208), ServerState::Over);
}

#[test]
fn skipped_message_counts_as_lost() {
    let mut fixture = Fixture::watched();
    fixture.at(0).start(0, 0);
    for sequence in 1..=3 {
        fixture.publish(0, sequence);
    }
    fixture.store(0, 1).store(0, 3);
    let totals = fixture.finish(10).totals;
    assert_eq!((totals.lost, totals.under_way), (Some(1), Some(0)));
}

#[test]
fn stores_count_once_and_duplicates_are_not_lost() {
    let mut fixture = Fixture::watched();
    fixture.at(0).start(0, 0);
    for sequence in 1..=4 {
        fixture.publish(0, sequence);
    }
    fixture.store(0, 1).store(0, 2).store(0, 2);
    fixture.see(Event::Deduplicated {
        batch: BatchNumber(0),
        sequence: BatchSequence(3),
    });
    fixture.see(Event::Dropped {
        batch: BatchNumber(0),
        cause: DropCause::Cut,
        operation: Some(Operation::Append),
        sequence: BatchSequence(4),
    });
    let totals = fixture.finish(10).totals;
    assert_eq!((totals.stored, totals.lost), (Some(2), Some(1)));
    assert_eq!((totals.stored_again, totals.duplicates), (1, 1));
    assert_eq!(totals.dropped, BTreeMap::from([("cut".to_owned(), 1)]));
}

fn gap_sent(expected: u64, received: u64) -> Event {
    Event::GapSent {
        batch: BatchNumber(0),
        expected: BatchSequence(expected),
        received: BatchSequence(received),
    }
}

#[test]
fn lost_ranges_record_publisher_reports() {
    let mut fixture = Fixture::watched();
    fixture.at(0).start(0, 0);
    for sequence in 1..=9 {
        fixture.publish(0, sequence);
    }
    fixture.store(0, 1).store(0, 2);
    fixture.see(gap_sent(3, 4)).store(0, 4);
    fixture.see(Event::ErrorSent {
        batch: BatchNumber(0),
        code: 10071,
        sequence: BatchSequence(5),
    });
    // Message 6 is never reported, yet the ack covers it.
    fixture.store(0, 7).store(0, 8).ack(0, 10, 6);
    fixture.end(0, Outcome::TimedOut, 0, 6);
    fixture.see(Event::BatchForgotten {
        batch: BatchNumber(0),
        idle: true,
    });
    let summary = fixture.finish(10);
    let ranges = summary.lost_ranges.ranges.iter();
    let ranges: Vec<_> = ranges
        .map(|range| (range.first, range.last, range.told))
        .collect();
    let expected = [
        (3, 3, LossReport::Missing),
        (5, 5, LossReport::Missing),
        (6, 6, LossReport::Acknowledged),
        (9, 9, LossReport::Nothing),
    ];
    assert_eq!(ranges, expected);
    let totals = &summary.totals;
    assert_eq!((totals.stored, totals.lost), (Some(5), Some(4)));
    assert_eq!(totals.acknowledged_lost, Some(1));
    assert_eq!(totals.unacknowledged_stored, Some(2));
    assert_eq!(totals.out_of_order, Some(0));
}

/// A new leader may apply its predecessor's entries after both sides have abandoned the batch.
#[test]
fn stored_after_batch_end_is_not_lost() {
    let mut fixture = Fixture::watched();
    fixture.at(0).start(0, 0);
    for sequence in 1..=4 {
        fixture.publish(0, sequence);
    }
    fixture.store(0, 1).end(0, Outcome::TimedOut, 0, 0);
    fixture.see(Event::BatchForgotten {
        batch: BatchNumber(0),
        idle: false,
    });
    fixture.store(0, 3);
    let summary = fixture.finish(10);
    let ranges = summary.lost_ranges.ranges.iter();
    let ranges: Vec<_> = ranges.map(|range| (range.first, range.last)).collect();
    assert_eq!(ranges, [(2, 2), (4, 4)]);
    assert_eq!(summary.totals.lost, Some(2));
    assert_eq!(summary.totals.unacknowledged_stored, Some(2));
}

#[test]
fn out_of_order_store_counts_once() {
    let mut fixture = Fixture::watched();
    fixture.at(0).start(0, 0);
    for sequence in 1..=3 {
        fixture.publish(0, sequence);
    }
    fixture.store(0, 1).store(0, 3).store(0, 2).store(0, 2);
    let totals = fixture.finish(10).totals;
    assert_eq!((totals.stored, totals.lost), (Some(3), Some(0)));
    assert_eq!((totals.out_of_order, totals.stored_again), (Some(1), 1));
}

/// Every second message of an endless batch is reported missing.
#[test]
fn skipped_messages_use_no_memory() {
    let mut fixture = Fixture::watched();
    fixture.at(0).start(0, 0);
    let mut max = 0;
    for sequence in (2..=20_000).step_by(2) {
        fixture.publish(0, sequence - 1).publish(0, sequence);
        fixture.see(gap_sent(sequence - 1, sequence));
        fixture.store(0, sequence).ack(0, 10, sequence);
        let batch = fixture.recorder.batches.get_mut(BatchNumber(0)).unwrap();
        max = max.max(batch.reported.len() + batch.present.missing(sequence).count());
    }
    assert!(max <= 2_000, "{max}");
    let summary = fixture.finish(10);
    let lost = summary.lost_ranges;
    assert_eq!((lost.ranges.len(), lost.more), (1_000, 9_000));
    assert!(
        lost.ranges
            .iter()
            .all(|range| range.told == LossReport::Missing)
    );
    assert_eq!(summary.totals.lost, Some(10_000));
    assert_eq!(summary.totals.acknowledged_lost, Some(0));
}

#[test]
fn pings_and_eob_are_not_messages() {
    let mut fixture = Fixture::new(Options::default());
    fixture.at(0).start(0, 0).publish(0, 1);
    for operation in [Operation::Ping, Operation::CommitEob] {
        fixture.see(Event::Published {
            batch: BatchNumber(0),
            operation,
            bytes: 0,
            sequence: BatchSequence(2),
            intended: Time::ZERO,
        });
    }
    fixture.at(5).pub_ack(0, 2, false);
    let totals = fixture.finish(5).totals;
    assert_eq!((totals.published, totals.acknowledged), (1, 1));
    assert_eq!((totals.pings, totals.unacknowledged), (1, 0));
}

#[test]
fn ping_counts_once_from_either_side() {
    let received = Event::ControlReceived {
        batch: BatchNumber(0),
        operation: Operation::Ping,
        sequence: BatchSequence(1),
    };
    let mut fixture = Fixture::new(Options::default());
    fixture.at(0).start(0, 0).publish(0, 1);
    fixture.see(Event::Published {
        batch: BatchNumber(0),
        operation: Operation::Ping,
        bytes: 0,
        sequence: BatchSequence(1),
        intended: Time::ZERO,
    });
    fixture.see(received);
    fixture.see(received);
    assert_eq!(fixture.finish(5).totals.pings, 2);
}

/// Of six messages the second is missing, and the last is covered by the PubAck.
#[test]
fn delayed_ack_has_both_latencies() {
    let mut fixture = Fixture::new(Options::default());
    fixture.at(0).start(0, 0).arrive(0, 4, 0).ack(0, 0, 0);
    for sequence in 1..=6 {
        fixture.publish(0, sequence);
    }
    fixture.at(30).arrive(0, 4, 4);
    fixture.at(50).arrive(0, 8, 5);
    fixture.at(100).see(Event::GapSeen {
        batch: BatchNumber(0),
        expected: BatchSequence(2),
        received: BatchSequence(3),
    });
    fixture.ack(0, 0, 5);
    fixture.at(120).pub_ack(0, 6, false);
    fixture.end(0, Outcome::Committed, 0, 6);
    let summary = fixture.finish(200);
    assert_eq!(
        latencies(&summary.ack_latency_ns),
        [100, 100, 100, 100, 120]
    );
    // The PubAck has no arrival event, so it counts as arriving when it was processed.
    let socket = summary.socket_latency_ns.unwrap();
    assert_eq!(latencies(&socket), [30, 30, 30, 50, 120]);
    assert_eq!(summary.groups[0].socket_latency_ns.as_ref(), Some(&socket));
    let totals = &summary.totals;
    assert_eq!((totals.missing, totals.flow_acks), (1, 2));
    assert_eq!(
        (summary.flow.min[0], summary.flow.max[0]),
        (Some(4), Some(8))
    );
}

#[test]
fn socket_latency_requires_all_arrivals() {
    let mut fixture = Fixture::new(Options::default());
    fixture
        .at(0)
        .start(0, 0)
        .start(1, 1)
        .publish(0, 1)
        .publish(1, 1);
    fixture.at(10).arrive(0, 10, 1).ack(0, 10, 1);
    fixture.at(20).ack(1, 10, 1);
    let summary = fixture.finish(100);
    assert_eq!(latencies(&summary.ack_latency_ns), [10, 20]);
    assert_eq!(summary.socket_latency_ns, None);
}

#[test]
fn groups_are_measured_separately() {
    let group = |name: &str, publishers| Group {
        name: name.to_owned(),
        publishers,
        note: None,
    };
    let mut fixture = Fixture::new(Options {
        groups: vec![group("fast", 2), group("slow", 1)],
        ..Options::default()
    });
    fixture.at(0).start(1, 0).start(2, 1);
    fixture.publish(0, 1).publish(1, 1);
    fixture.at(10).ack(0, 10, 1);
    fixture.at(500).ack(1, 10, 1);
    let summary = fixture.finish(1_000_000);
    let [fast, slow] = &summary.groups[..] else {
        panic!("two groups");
    };
    assert_eq!(latencies(&fast.ack_latency_ns), [10]);
    assert_eq!(latencies(&slow.ack_latency_ns), [500]);
    assert_eq!((fast.publishers, slow.publishers), (2, 1));
    // Publisher 0 got nothing.
    assert_eq!((fast.fairness, slow.fairness), (Some(0.5), Some(1.0)));
    assert_eq!(latencies(&summary.ack_latency_ns), [10, 500]);
}

#[test]
fn many_groups_share_the_last_entry() {
    let groups = (0..40).map(|index| Group {
        name: format!("group {index}"),
        publishers: 1,
        note: None,
    });
    let mut fixture = Fixture::new(Options {
        groups: groups.collect(),
        ..Options::default()
    });
    for publisher in 0..40 {
        fixture.start(publisher, publisher).publish(publisher, 1);
        fixture.ack(publisher, 10, 1);
    }
    let groups = fixture.finish(10).groups;
    assert_eq!(groups.len(), 16);
    assert_eq!(groups[15].name, "25 more groups");
    assert_eq!((groups[15].publishers, groups[15].acknowledged), (25, 25));
}

#[test]
fn an_empty_run_is_all_zero() {
    let summary = Recorder::new(Options::default()).finish(Time::ZERO);
    assert_eq!(summary.totals, Totals::default());
    assert_eq!(summary.fairness, None);
    assert_eq!(summary.ack_latency_ns.count, 0);
    assert_eq!(summary.throughput, crate::measure::Throughput::default());
}

#[test]
fn tolerates_unknown_batches_and_extreme_values() {
    let mut fixture = Fixture::watched();
    fixture.at(0).ack(9, 0, u64::MAX).pub_ack(7, u64::MAX, true);
    fixture.publish(3, u64::MAX).store(3, u64::MAX);
    fixture.end(5, Outcome::ClientError, 0, u64::MAX);
    fixture.start(0, 0).publish(0, u64::MAX).publish(0, 1);
    fixture.see(Event::GapSeen {
        batch: BatchNumber(0),
        expected: BatchSequence(u64::MAX),
        received: BatchSequence(0),
    });
    fixture.see(Event::ErrorSeen {
        batch: BatchNumber(0),
        code: u16::MAX,
        sequence: BatchSequence(u64::MAX),
    });
    fixture.ack(0, u16::MAX, u64::MAX).ack(0, 0, 0);
    fixture.end(0, Outcome::Committed, 0, 0);
    fixture.end(0, Outcome::Committed, 0, 0);
    // The batch is over.
    fixture.publish(0, 2);
    let totals = fixture.finish(1).totals;
    // Batch 0's first message is acknowledged. Its second has a lower sequence, so it is counted
    // but not timed. Batch 3 never started.
    assert_eq!((totals.published, totals.acknowledged), (4, 1));
    assert_eq!(totals.unacknowledged, 2);
}

/// What one batch of the property test does next.
#[derive(Debug, Clone, Copy)]
enum Step {
    Publish,
    Ack(u8),
    PubAck(u8),
    Gap(u8, u8),
    End,
}

impl Step {
    fn of((kind, first, second): (u8, u8, u8)) -> Self {
        match kind % 8 {
            0..=3 => Self::Publish,
            4 => Self::Ack(first),
            5 => Self::PubAck(first),
            6 => Self::Gap(first, second),
            _ => Self::End,
        }
    }
}

/// Every message published, and later covered while its batch was open, is credited exactly once
/// and with the latency from its own send.
#[test]
fn every_covered_message_is_credited_exactly_once() {
    bolero::check!()
        .with_type::<Vec<(u8, (u8, u8, u8))>>()
        .for_each(|steps| {
            let mut fixture = Fixture::new(Options::default());
            let mut model: [Vec<Option<u64>>; 3] = Default::default();
            let mut batch_of = [0_u32, 1, 2];
            let mut expected = Vec::new();
            let mut ended_open = 0;
            let mut now = 0;
            for batch in batch_of {
                fixture.start(batch, batch);
            }
            for (publisher, step) in steps {
                let publisher = usize::from(*publisher) % 3;
                let (batch, flight) = (batch_of[publisher], &mut model[publisher]);
                now += 1;
                fixture.at(now);
                let mut cover = |flight: &mut Vec<Option<u64>>, sequence: u8| {
                    let places = usize::from(sequence).min(flight.len());
                    let sent = flight[..places].iter_mut().filter_map(Option::take);
                    expected.extend(sent.map(|sent| now - sent));
                };
                match Step::of(*step) {
                    Step::Publish => {
                        flight.push(Some(now));
                        fixture.publish(batch, flight.len() as u64);
                    }
                    Step::Ack(sequence) => {
                        cover(flight, sequence);
                        fixture.ack(batch, 10, u64::from(sequence));
                    }
                    Step::PubAck(count) => {
                        cover(flight, count);
                        fixture.pub_ack(batch, u64::from(count), false);
                    }
                    Step::Gap(from, until) => {
                        for sequence in from..until {
                            let index = usize::from(sequence).checked_sub(1);
                            if let Some(position) = index.and_then(|index| flight.get_mut(index)) {
                                position.take();
                            }
                        }
                        fixture.see(Event::GapSeen {
                            batch: BatchNumber(batch),
                            expected: BatchSequence(u64::from(from)),
                            received: BatchSequence(u64::from(until)),
                        });
                    }
                    Step::End => {
                        ended_open += flight.drain(..).flatten().count() as u64;
                        fixture.end(batch, Outcome::Abandoned, 0, 0);
                        batch_of[publisher] += 3;
                        fixture.start(publisher as u32, batch_of[publisher]);
                    }
                }
            }
            let open = model.iter().flatten().flatten().count() as u64;
            let summary = fixture.finish(now);
            expected.sort_unstable();
            assert_eq!(latencies(&summary.ack_latency_ns), expected);
            let totals = &summary.totals;
            assert_eq!(totals.acknowledged, expected.len() as u64);
            assert_eq!(totals.unacknowledged, open + ended_open);
            assert_eq!(
                totals.published,
                totals.acknowledged + totals.unacknowledged + totals.missing
            );
            let series: u64 = summary.series.acknowledged.iter().sum();
            assert_eq!(series, totals.acknowledged);
        });
}

#[test]
fn memory_does_not_grow_with_the_run() {
    let mut fixture = Fixture::watched();
    // 100,000 consecutive batches of 4 messages, from two publishers.
    let mut places = 0;
    for batch in 0..100_000_u32 {
        fixture.at(u64::from(batch) * 10).start(batch % 2, batch);
        fixture.see(Event::BatchOpened {
            batch: BatchNumber(batch),
            open: 1,
            flow: 10,
        });
        for sequence in 1..=4 {
            fixture.publish(batch, sequence).store(batch, sequence);
        }
        fixture.pub_ack(batch, 4, false);
        fixture.end(batch, Outcome::Committed, 0, 4);
        fixture.see(Event::BatchForgotten {
            batch: BatchNumber(batch),
            idle: false,
        });
        let (slots, pages, held) = fixture.recorder.batches.footprint();
        places = places.max(slots + pages + held);
    }
    assert!(places <= 6, "{places}");
    assert_eq!(fixture.recorder.batches.len(), 0);
    assert_eq!(fixture.recorder.publishers, 2);
    let summary = fixture.finish(1_000_000);
    assert_eq!(summary.totals.acknowledged, 400_000);
    assert_eq!(summary.totals.lost, Some(0));
}

#[test]
fn withheld_messages_count_as_offered() {
    let mut fixture = Fixture::new(Options::default());
    fixture.at(0).start(0, 0).publish(0, 1).publish(0, 2);
    fixture.at(100).ack(0, 10, 2).withhold(0, 40).withhold(1, 3);
    let totals = fixture.finish(100).totals;
    assert_eq!((totals.offered, totals.published), (45, 2));
}

#[test]
fn series_includes_observed_stores() {
    for (server_watched, stored) in [(true, vec![1, 1]), (false, vec![])] {
        let mut fixture = Fixture::new(Options {
            server_watched,
            ..Options::default()
        });
        fixture.at(0).start(0, 0).publish(0, 1).publish(0, 2);
        fixture.at(10).store(0, 1);
        fixture.at(150).store(0, 2).store(0, 2);
        let summary = fixture.finish(200);
        assert_eq!(summary.series.stored, stored);
        assert_eq!(summary.totals.stored, server_watched.then_some(2));
    }
}

#[test]
fn timed_fault_records_its_end() {
    let mut fixture = Fixture::new(Options::default());
    let (fault, server) = (3, Some(1));
    fixture.at(10).see(Event::Fault { fault, server });
    fixture.at(50).see(Event::Healed { fault });
    // This fault never fired.
    fixture.see(Event::Healed { fault: 4 });
    let summary = fixture.finish(100);
    let times = &summary.faults[0];
    assert_eq!(summary.faults.len(), 1);
    assert_eq!((times.last_ns, times.over_ns), (10_000, Some(50_000)));
}
