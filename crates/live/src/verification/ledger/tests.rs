//! Verification during a run.

use rand::RngExt;

use super::*;
use crate::verification::history::History;
use tidegate_core::seed::Seed;
use tidegate_model::event::{Event, Observer, Outcome};
use tidegate_model::nats::{GapMode, Operation};

const MESSAGES: u32 = 5;
const LATER: Time = Time::from_secs(3_600);

/// Committed batches of publisher 0. The first `acknowledged` messages of each have an ack.
fn batches(count: u32, acknowledged: u64) -> Vec<BatchHistory> {
    let mut history = History::default();
    for batch in (0..count).map(BatchNumber) {
        let events = [
            Event::BatchStarted {
                publisher: PublisherId(0),
                batch,
                flow: 10,
                outstanding_acks: 2,
                gap: GapMode::Fail,
            },
            Event::Published {
                batch,
                operation: Operation::Commit,
                bytes: 16,
                sequence: BatchSequence(MESSAGES.into()),
                intended: Time::ZERO,
            },
            Event::BatchEnded {
                batch,
                outcome: Outcome::Committed,
                code: 0,
                acknowledged: BatchSequence(acknowledged),
            },
        ];
        for event in events {
            history.see(Time::ZERO, &event);
        }
    }
    history.into_batches()
}

fn ledger(rules: &LossRules, count: u32, acknowledged: u64) -> Ledger<'_> {
    let mut ledger = Ledger::new(rules, 1);
    for batch in batches(count, acknowledged) {
        let number = BatchNumber(batch.index);
        ledger.add(batch, number, Time::ZERO);
    }
    ledger
}

fn store(ledger: &mut Ledger<'_>, batch: u32, sequences: impl IntoIterator<Item = u32>) {
    for sequence in sequences {
        let identity = Identity {
            publisher: 0,
            batch,
            sequence,
        };
        ledger.take(0, identity);
    }
}

fn codes(verification: &Verification) -> Vec<&str> {
    let warnings = verification.warnings.iter();
    warnings.map(|warning| warning.code.as_str()).collect()
}

#[test]
fn duplicate_never_cancels_loss() {
    // The copy belongs to a complete batch, or to the one with the loss.
    for copied in [0, 1] {
        let rules = LossRules::default();
        let mut ledger = ledger(&rules, 2, 4);
        store(&mut ledger, 0, 1..=5);
        store(&mut ledger, 1, 1..=4);
        ledger.settle(LATER, Some(0));
        store(&mut ledger, copied, [2]);
        for verification in [ledger.interim(Some(0)), ledger.finish(Some(0), false)] {
            let found = verification.read_back;
            assert_eq!((found.stored, found.lost, found.duplicates), (9, 1, 1));
            let [finding] = found.findings.try_into().unwrap();
            assert_eq!(finding.batch, Some(BatchNumber(copied)));
            assert_eq!(finding.sequence, Some(BatchSequence(2)));
        }
    }
}

#[test]
fn late_message_fills_only_its_own_hole() {
    let rules = LossRules::default();
    let mut ledger = ledger(&rules, 2, 3);
    store(&mut ledger, 0, 1..=3);
    store(&mut ledger, 1, 1..=3);
    ledger.settle(LATER, Some(0));
    assert_eq!(ledger.interim(Some(0)).read_back.lost, 4);
    store(&mut ledger, 1, [4]);
    let found = ledger.finish(Some(0), false).read_back;
    assert_eq!((found.stored, found.lost, found.duplicates), (7, 3, 0));
    let ranges = found.lost_ranges.ranges.iter();
    let ranges: Vec<_> = ranges.map(|it| (it.batch, it.first, it.last)).collect();
    assert_eq!(ranges, [(0, 4, 5), (1, 5, 5)]);
    assert_eq!(found.findings, []);
}

#[test]
fn acknowledged_loss_is_a_finding_after_the_grace() {
    let rules = LossRules::default();
    let mut ledger = ledger(&rules, 1, 5);
    store(&mut ledger, 0, 1..=4);
    for (read_from, findings) in [(Time::from_secs(1), 0), (GRACE, 1)] {
        ledger.settle(read_from, Some(0));
        let found = ledger.interim(Some(0)).read_back;
        assert_eq!((found.lost, found.findings.len()), (1, findings));
    }
}

#[test]
fn later_expiry_does_not_excuse_loss() {
    let rules = LossRules::default();
    let mut ledger = ledger(&rules, 1, 5);
    store(&mut ledger, 0, 1..=4);
    ledger.settle(LATER, Some(0));
    ledger.add(batches(2, 5).remove(1), BatchNumber(1), LATER);
    ledger.skip(0, 9);
    let verification = ledger.finish(Some(0), false);
    assert_eq!(verification.expired, 5);
    assert_eq!(verification.read_back.acknowledged_lost, 1);
}

#[test]
fn purged_messages_are_lost_and_the_purge_is_named() {
    let rules = LossRules::default();
    let mut ledger = ledger(&rules, 1, 5);
    store(&mut ledger, 0, [1]);
    ledger.skip(0, 3);
    ledger.mark_purged(3);
    store(&mut ledger, 0, [5]);
    for verification in [ledger.interim(Some(0)), ledger.finish(Some(0), false)] {
        assert_eq!(codes(&verification), [Warning::NOT_VERIFIED]);
        assert_eq!(verification.read_back.lost, 3);
        assert!(verification.read_back.loss_is_known);
    }
}

#[test]
fn purge_beside_expiry_leaves_the_loss_unknown() {
    let rules = LossRules::default();
    let mut ledger = ledger(&rules, 1, 5);
    store(&mut ledger, 0, [1]);
    ledger.skip(0, 3);
    ledger.mark_purged(2);
    store(&mut ledger, 0, [5]);
    let verification = ledger.finish(Some(0), false);
    assert_eq!(codes(&verification), [Warning::NOT_VERIFIED]);
    assert!(!verification.read_back.loss_is_known);
}

#[test]
fn memory_is_bounded() {
    const BATCHES: u32 = 30_000;
    let rules = LossRules::default();
    let mut complete = ledger(&rules, BATCHES, 4);
    let mut lossy = ledger(&rules, BATCHES, 4);
    for batch in 0..BATCHES {
        store(&mut complete, batch, 1..=5);
        store(&mut lossy, batch, 1..=4);
    }
    complete.settle(LATER, Some(0));
    assert!(complete.batches.is_empty() && complete.waiting.is_empty());
    lossy.settle(LATER, Some(0));
    assert!(lossy.batches.len() <= RETAINED_BYTES / BATCH_BYTES);
    // Nothing is left to tell whether this message was missing.
    store(&mut lossy, 0, [5]);
    let verification = lossy.finish(Some(0), false);
    assert_eq!(codes(&verification), [Warning::NOT_VERIFIED]);
    assert_eq!(verification.read_back.lost, u64::from(BATCHES));
}

#[test]
fn following_agrees_with_reading_once() {
    const BATCHES: u32 = 4;
    let rules = LossRules::default();
    for seed in 0..300 {
        let mut random = Seed(seed).generator("stream", 0);
        let acknowledged = random.random_range(0..=u64::from(MESSAGES));
        let mut once = ledger(&rules, BATCHES, acknowledged);
        let mut following = ledger(&rules, BATCHES, acknowledged);
        for index in 0..BATCHES * MESSAGES + 10 {
            // Each message in order unless it is lost, then some late ones and copies.
            let message = if index < BATCHES * MESSAGES {
                index
            } else {
                random.random_range(0..BATCHES * MESSAGES)
            };
            if random.random_bool(0.8) {
                for ledger in [&mut once, &mut following] {
                    store(ledger, message / MESSAGES, [message % MESSAGES + 1]);
                }
            }
            following.settle(Time::from_secs(u64::from(index) * 10), Some(0));
        }
        let [once, following] = [once, following].map(|ledger| {
            let found = ledger.finish(Some(0), false).read_back;
            let is_clean = found.findings.is_empty();
            let comparable = ReadBack {
                findings: Vec::new(),
                ..found
            };
            (comparable, is_clean)
        });
        assert_eq!(once, following, "seed {seed}");
    }
}

#[test]
fn order_spans_batches() {
    for is_following in [false, true] {
        let rules = LossRules::default();
        let mut ledger = ledger(&rules, 2, 5);
        store(&mut ledger, 0, 1..=4);
        store(&mut ledger, 1, 1..=5);
        if is_following {
            ledger.settle(LATER, Some(0));
        }
        store(&mut ledger, 0, [5]);
        let found = ledger.finish(Some(0), false).read_back;
        assert_eq!((found.stored, found.out_of_order), (10, 1));
        let [finding] = found.findings.try_into().unwrap();
        assert_eq!(finding.batch, Some(BatchNumber(0)));
        assert_eq!(finding.sequence, Some(BatchSequence(5)));
    }
}

#[test]
fn only_unacknowledged_messages_of_a_failed_batch_may_be_overtaken() {
    for (acknowledged, out_of_order) in [(3, 0), (4, 1)] {
        let rules = LossRules::default();
        let mut ledger = Ledger::new(&rules, 1);
        for mut batch in batches(2, acknowledged) {
            batch.outcome = Some(Outcome::TimedOut);
            let number = BatchNumber(batch.index);
            ledger.add(batch, number, Time::ZERO);
        }
        store(&mut ledger, 0, 1..=3);
        store(&mut ledger, 1, 1..=5);
        store(&mut ledger, 0, 4..=5);
        let found = ledger.finish(Some(0), false).read_back;
        assert_eq!(found.out_of_order, out_of_order);
        assert_eq!(found.findings.len() as u64, out_of_order);
    }
}

#[test]
fn message_in_another_stream_is_neither_reordered_nor_stored() {
    let stray = Identity {
        publisher: 0,
        batch: 1,
        sequence: 5,
    };
    // It is a copy, or it was misrouted. Either stream may be read first.
    for (last, duplicates, lost) in [(5, 1, 0), (4, 0, 1)] {
        for is_read_first in [true, false] {
            let rules = LossRules::default();
            let mut ledger = Ledger::new(&rules, 2);
            for batch in batches(2, 5) {
                let number = BatchNumber(batch.index);
                ledger.add(batch, number, Time::ZERO);
            }
            if is_read_first {
                ledger.take(1, stray);
            }
            store(&mut ledger, 0, 1..=5);
            store(&mut ledger, 1, 1..=last);
            if !is_read_first {
                ledger.take(1, stray);
            }
            let found = ledger.finish(Some(0), false).read_back;
            let counts = (found.duplicates, found.lost, found.out_of_order);
            assert_eq!(counts, (duplicates, lost, 0));
            assert_eq!(found.findings.len() as u64, 1 + lost);
        }
    }
}
