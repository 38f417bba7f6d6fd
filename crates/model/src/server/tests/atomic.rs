//! Atomic batches: staged, checked together, stored whole or not at all.

use super::*;
use crate::batch::message::AbandonReason;
use crate::nats::header::{BATCH_COMMIT, BATCH_ID, BATCH_SEQUENCE};

impl Fixture {
    fn for_atomic(change: impl FnOnce(&mut StreamConfig)) -> Self {
        Self::without(&[], change)
    }

    /// A server that lacks these defects of its version.
    fn without(defects: &[ServerDefect], change: impl FnOnce(&mut StreamConfig)) -> Self {
        let mut model = ServerModel::default();
        for defect in defects {
            assert!(model.defects.remove(defect), "{defect:?}");
        }
        Self::with(model, |config| {
            config.allow_atomic = true;
            change(config);
        })
    }

    /// Sends a message of batch `A` with these headers besides, and waits for the answers.
    pub(super) fn atomic(
        &mut self,
        subject: &str,
        sequence: u64,
        commit: &str,
        lines: Lines<'_>,
    ) -> Vec<String> {
        self.atomic_of("A", subject, sequence, commit, 1, lines)
    }

    fn atomic_of(
        &mut self,
        id: &str,
        subject: &str,
        sequence: u64,
        commit: &str,
        bytes: u32,
        lines: Lines<'_>,
    ) -> Vec<String> {
        let number = sequence.to_string();
        let mut all = vec![(BATCH_ID, id), (BATCH_SEQUENCE, number.as_str())];
        if !commit.is_empty() {
            all.push((BATCH_COMMIT, commit));
        }
        all.extend(lines);
        self.atomic_with(subject, bytes, &all)
    }

    /// Sends a message with these headers, which make it one of an atomic batch.
    pub(super) fn atomic_with(
        &mut self,
        subject: &str,
        bytes: u32,
        lines: Lines<'_>,
    ) -> Vec<String> {
        let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let headers = Headers::new(lines.iter().map(own).collect());
        let handle = |id: &str| BatchHandle(id.bytes().map(u32::from).sum());
        let control = crate::batch::atomic::headers::read(&headers, handle).unwrap();
        self.write(subject, control, bytes, lines);
        self.settle()
    }

    pub(super) fn advisories(&self) -> Vec<AbandonReason> {
        let reason = |fact: &Fact| match fact {
            Fact::Abandoned { reason, .. } => Some(*reason),
            _ => None,
        };
        self.facts.iter().filter_map(reason).collect()
    }
}

const NO_LINES: Lines<'_> = &[];

/// ADR-50 [atomic.commit.store, atomic.answer.first, atomic.answer.next]
#[test]
fn nothing_is_stored_before_the_commit() {
    let mut fixture = Fixture::for_atomic(|_| {});
    assert_eq!(fixture.atomic("t.a", 1, "", NO_LINES), ["empty"]);
    fixture.plain("t.b", 1, NO_LINES);
    assert_eq!(fixture.atomic("t.c", 2, "", NO_LINES), ["empty"]);
    assert_eq!(fixture.stream().log().messages(), 1);
    assert_eq!(
        fixture.atomic("t.a", 3, "1", NO_LINES),
        ["0.0 pub 4 batch 65 count 3"]
    );
    assert_eq!(fixture.stored_sequences(), [1, 2, 3, 4]);
    assert_eq!(fixture.stream().open_atomic_batches(), 0);
}

/// ADR-50 [atomic.commit.eob, atomic.commit.eob-header]
#[test]
fn eob_marks_previous_message() {
    for defects in [&[][..], &[ServerDefect::AtomicEobStoreRefused]] {
        let mut fixture = Fixture::without(defects, |_| {});
        fixture.atomic("t.a", 1, "", NO_LINES);
        let answers = fixture.atomic("t.a", 2, "eob", NO_LINES);
        assert_eq!(answers, ["0.0 pub 1 batch 65 count 1"]);
        let headers = fixture.stream().log().headers(StreamSequence(1)).unwrap();
        let last = headers.lines().last().unwrap();
        assert_eq!(last, &(BATCH_COMMIT.to_owned(), "1".to_owned()));
    }
}

/// ADR-50 [atomic.checks.last-sequence, atomic.checks.subject-sequence, atomic.error.header,
/// atomic.last-message-id, atomic.duplicates]
#[test]
fn one_failure_rejects_whole_batch() {
    let filter = header::EXPECTED_LAST_SUBJECT_SEQUENCE_SUBJECT;
    let cases: &[(Lines<'_>, &str)] = &[
        (
            &[
                (header::EXPECTED_LAST_MESSAGE_ID, "x"),
                (header::EXPECTED_STREAM, "Q"),
            ],
            "10177: atomic publish unsupported header used: Nats-Expected-Last-Msg-Id",
        ),
        (
            &[(header::EXPECTED_STREAM, "Q")],
            "10060: expected stream does not match",
        ),
        (&[(header::TTL, "5s")], "10166: per-message TTL is disabled"),
        (
            &[
                (header::MESSAGE_ID, "m1"),
                (header::EXPECTED_LAST_SEQUENCE, "9"),
            ],
            "10201: atomic publish batch contains duplicate message id",
        ),
        (
            &[(header::MESSAGE_ID, "known")],
            "10201: atomic publish batch contains duplicate message id",
        ),
        (
            &[(header::EXPECTED_LAST_SEQUENCE, "1")],
            "10071: wrong last sequence: 2",
        ),
        (
            &[(header::EXPECTED_LAST_SEQUENCE, "2")],
            "10164: wrong last sequence",
        ),
        (
            &[(header::EXPECTED_LAST_SUBJECT_SEQUENCE, "9")],
            "10164: wrong last sequence",
        ),
        (
            &[
                (header::EXPECTED_LAST_SUBJECT_SEQUENCE, "9"),
                (filter, "t.*"),
            ],
            "10071: wrong last sequence: 1",
        ),
        (
            &[(filter, "t.a")],
            "10193: missing sequence for expected last sequence per subject",
        ),
        (
            &[(header::ROLLUP, "sub")],
            "10111: batch rollup sub invalid",
        ),
        (
            &[(header::ROLLUP, "all")],
            "10111: batch rollup all invalid",
        ),
        (
            &[(header::ROLLUP, "x")],
            "10111: rollup value invalid: \"x\"",
        ),
    ];
    for (lines, text) in cases {
        let mut fixture = Fixture::for_atomic(|config| config.allow_rollup_hdrs = true);
        fixture.plain("t.z", 1, &[(header::MESSAGE_ID, "known")]);
        fixture.atomic("t.a", 1, "", &[(header::MESSAGE_ID, "m1")]);
        let answers = fixture.atomic("t.a", 2, "1", lines);
        assert_eq!(answers, [format!("0.0 refused {text}")]);
        assert_eq!(fixture.stored_sequences(), [1]);
        assert_eq!(fixture.stream().open_atomic_batches(), 0);
        assert_eq!(fixture.advisories(), []);
    }
}

#[test]
fn reports_first_failure() {
    let mut fixture = Fixture::for_atomic(|_| {});
    fixture.atomic("t.a", 1, "", &[(header::EXPECTED_STREAM, "Q")]);
    let answers = fixture.atomic("t.a", 2, "1", &[(header::EXPECTED_LAST_MESSAGE_ID, "x")]);
    assert_eq!(
        answers,
        ["0.0 refused 10060: expected stream does not match"]
    );
}

#[test]
fn limits_apply_to_whole_batch() {
    let mut fixture = Fixture::for_atomic(|config| {
        config.discard = Discard::New;
        config.max_msgs = 2;
        config.max_bytes = 1_000;
        config.max_msgs_per_subject = 1;
        config.discard_new_per_subject = true;
    });
    let mut batch = |bytes: u32, subjects: &[&str]| {
        let mut answers = Vec::new();
        for (sequence, subject) in (1..).zip(subjects) {
            let commit = if sequence == subjects.len() as u64 {
                "1"
            } else {
                ""
            };
            answers = fixture.atomic_of("A", subject, sequence, commit, bytes, NO_LINES);
        }
        answers
    };
    let refused = |what| [format!("0.0 refused 10077: maximum {what} exceeded")];
    assert_eq!(batch(1, &["t.a", "t.b", "t.c"]), refused("messages"));
    assert_eq!(batch(500, &["t.a", "t.b"]), refused("bytes"));
    assert_eq!(batch(1, &["t.a", "t.a"]), refused("messages per subject"));
    let answers = batch(1, &["t.a", "t.b"]);
    assert_eq!(answers, ["0.0 pub 2 batch 65 count 2"]);
}

#[test]
fn ignores_eob_headers() {
    let mut fixture = Fixture::for_atomic(|_| {});
    fixture.atomic("t.a", 1, "", NO_LINES);
    let lines = [
        (header::EXPECTED_LAST_MESSAGE_ID, "x"),
        (header::EXPECTED_STREAM, "Q"),
    ];
    let answers = fixture.atomic("t.a", 2, "eob", &lines);
    assert_eq!(answers, ["0.0 pub 1 batch 65 count 1"]);
}

#[test]
fn strips_required_api_level() {
    let mut fixture = Fixture::for_atomic(|_| {});
    fixture.atomic("t.a", 1, "1", &[(header::REQUIRED_API_LEVEL, "5")]);
    let headers = fixture.stream().log().headers(StreamSequence(1)).unwrap();
    assert_eq!(headers.get(header::REQUIRED_API_LEVEL), None);
    assert_eq!(headers.lines().len(), 3);
}

/// ADR-50 [atomic.id, atomic.error.disabled, atomic.error.id]
#[test]
fn early_rejection_preserves_batch() {
    let mut fixture = Fixture::for_atomic(|config| config.max_msg_size = 300);
    fixture.atomic("t.a", 1, "", NO_LINES);
    let answers = fixture.atomic_of("A", "t.a", 2, "", 300, NO_LINES);
    let text = "0.0 refused 10054: message size exceeds maximum allowed";
    assert_eq!(answers, [text]);
    let id = "x".repeat(65);
    let answers = fixture.atomic_of(&id, "t.a", 1, "", 1, NO_LINES);
    let text = "0.0 refused 10179: atomic publish batch ID is invalid";
    assert_eq!(answers, [text]);
    let answers = fixture.atomic("t.a", 2, "1", NO_LINES);
    assert_eq!(answers, ["0.0 pub 2 batch 65 count 2"]);
    fixture.update(|config| config.allow_atomic = false);
    for id in ["A", &id] {
        let answers = fixture.atomic_of(id, "t.a", 1, "", 1, NO_LINES);
        let text = "0.0 refused 10174: atomic publish is disabled";
        assert_eq!(answers, [text]);
    }
}

/// ADR-50 [atomic.idle, atomic.advisory]
#[test]
fn idle_batch_is_abandoned_with_advisory() {
    let mut fixture = Fixture::for_atomic(|_| {});
    fixture.atomic("t.a", 1, "", NO_LINES);
    fixture.pass(Time::from_secs(9));
    assert_eq!(fixture.stream().open_atomic_batches(), 1);
    fixture.pass(Time::from_secs(2));
    assert_eq!(fixture.stream().open_atomic_batches(), 0);
    assert_eq!(fixture.advisories(), [AbandonReason::Timeout]);
}

#[test]
fn disable_or_delete_drops_batch_silently() {
    let mut fixture = Fixture::for_atomic(|_| {});
    fixture.atomic("t.a", 1, "", NO_LINES);
    fixture.update(|config| config.allow_atomic = false);
    fixture.update(|config| config.allow_atomic = true);
    assert_eq!(fixture.stream().open_atomic_batches(), 0);
    fixture.atomic("t.a", 1, "", NO_LINES);
    let stream = "S".to_owned();
    fixture.call(&ApiRequest::Delete { stream }).unwrap();
    assert_eq!(fixture.advisories(), []);
    let forgotten = fixture.facts.iter().filter(|fact| {
        matches!(
            fact,
            Fact::Atomic(AtomicFact::Forgotten {
                committed: false,
                ..
            })
        )
    });
    assert_eq!(forgotten.count(), 2);
}

#[test]
fn no_ack_stream_never_replies() {
    let mut fixture = Fixture::for_atomic(|config| config.no_ack = true);
    for (sequence, commit) in [(5, ""), (1, ""), (1, ""), (1, ""), (2, "1"), (1, "x")] {
        let answers = fixture.atomic("t.a", sequence, commit, NO_LINES);
        assert!(answers.is_empty(), "{answers:?}");
    }
    assert_eq!(fixture.stored_sequences(), [1, 2]);
    assert_eq!(fixture.advisories(), [AbandonReason::Incomplete]);
}

#[test]
fn fast_and_atomic_ids_are_independent() {
    let mut fixture = Fixture::for_atomic(|_| {});
    fixture.atomic("t.a", 1, "", NO_LINES);
    fixture.send(65, START, 1);
    assert_eq!(fixture.stream().open_batches(), 1);
    let answers = fixture.atomic("t.a", 2, "1", NO_LINES);
    assert_eq!(answers, ["0.0 pub 3 batch 65 count 2"]);
    assert_eq!(fixture.send(65, COMMIT, 2), ["65.2 pub 4 batch 65 count 2"]);
}

/// The reply to a fast message expecting last sequence 99, on a stream with one message and an
/// atomic batch that failed at its third.
fn replies_after_failure(fixture: &mut Fixture) -> Vec<String> {
    fixture.gap = GapMode::Ok;
    fixture.plain("t.a", 1, NO_LINES);
    fixture.send(0, START, 1);
    fixture.atomic("t.a", 1, "", NO_LINES);
    fixture.atomic("t.a", 2, "", NO_LINES);
    fixture.atomic("t.a", 3, "1", &[(header::EXPECTED_STREAM, "Q")]);
    fixture.send_with(0, APPEND, 2, &[(header::EXPECTED_LAST_SEQUENCE, "99")])
}

/// Observed on a real server.
#[test]
fn a_failed_batch_shifts_the_last_sequence_for_fast_messages() {
    let mut fixture = Fixture::for_atomic(|_| {});
    let text = "0.2 err 2: wrong last sequence: 4";
    assert_eq!(replies_after_failure(&mut fixture), [text]);
    // Plain publishes are unaffected.
    let lines = [(header::EXPECTED_LAST_SEQUENCE, "99")];
    let answers = fixture.plain("t.a", 1, &lines);
    assert_eq!(answers, ["0.0 refused 10071: wrong last sequence: 2"]);
    // So is the next atomic batch, which clears the offset.
    fixture.atomic("t.a", 1, "1", NO_LINES);
    let text = "0.3 err 3: wrong last sequence: 3";
    assert_eq!(fixture.send_with(0, APPEND, 3, &lines), [text]);

    let mut fixture = Fixture::without(&[ServerDefect::R1FailedAtomicShiftsLast], |_| {});
    let text = "0.2 err 2: wrong last sequence: 2";
    assert_eq!(replies_after_failure(&mut fixture), [text]);
}

/// Two messages and an EOB, which come within ten bytes of `max_bytes`.
fn tight_batch(defects: &[ServerDefect]) -> (Fixture, Vec<String>) {
    let mut fixture = Fixture::without(defects, |config| {
        config.discard = Discard::New;
        config.max_bytes = 2 * (3 + 54 + 50 + 34) + 10;
    });
    fixture.atomic_of("A", "t.a", 1, "", 50, NO_LINES);
    fixture.atomic_of("A", "t.b", 2, "", 50, NO_LINES);
    let answers = fixture.atomic_of("A", "t.b", 3, "eob", 1, NO_LINES);
    (fixture, answers)
}

/// Observed on a real server.
#[test]
fn header_overflow_strands_batch() {
    let refused = ["0.0 refused 10077: maximum bytes exceeded"];
    let (mut fixture, answers) = tight_batch(&[]);
    assert_eq!(answers, refused);
    assert_eq!(fixture.stored_sequences(), [1], "half a batch");
    assert_eq!(fixture.stream().open_atomic_batches(), 1);
    fixture.pass(Time::from_secs(60));
    assert_eq!(fixture.stream().open_atomic_batches(), 1);
    let answers = fixture.atomic("t.a", 4, "", NO_LINES);
    let text = "0.0 refused 10176: atomic publish batch is incomplete";
    assert_eq!(answers, [text]);
    assert_eq!(fixture.advisories(), [AbandonReason::Incomplete]);
    assert_eq!(fixture.stream().open_atomic_batches(), 0);

    let (fixture, answers) = tight_batch(&[ServerDefect::AtomicEobStoreRefused]);
    assert_eq!(answers, refused);
    assert!(fixture.stored_sequences().is_empty());
    assert_eq!(fixture.stream().open_atomic_batches(), 0);
}

/// A subject rollup must be the batch's first message on that subject, and a stream rollup its
/// first message overall.
#[test]
fn rollup_must_not_cover_its_batch() {
    let sub: Lines<'_> = &[(header::ROLLUP, "sub")];
    let all: Lines<'_> = &[(header::ROLLUP, "all")];
    let refused = |kind: &str| format!("0.0 refused 10111: batch rollup {kind} invalid");
    let whole = |last| format!("0.0 pub {last} batch 65 count 2");
    type Message<'a> = (&'a str, Lines<'a>);
    let cases: [(Message<'_>, Message<'_>, String, &[u64]); 5] = [
        (("t.a", sub), ("t.b", sub), whole(3), &[2, 3]),
        (("t.a", all), ("t.b", NO_LINES), whole(3), &[2, 3]),
        (("t.a", NO_LINES), ("t.b", sub), whole(3), &[1, 2, 3]),
        (("t.a", NO_LINES), ("t.a", sub), refused("sub"), &[1]),
        (("t.a", NO_LINES), ("t.b", all), refused("all"), &[1]),
    ];
    for (first, second, answer, kept) in cases {
        let mut fixture = Fixture::for_atomic(|config| config.allow_rollup_hdrs = true);
        fixture.plain("t.a", 1, NO_LINES);
        assert_eq!(fixture.atomic(first.0, 1, "", first.1), ["empty"]);
        assert_eq!(fixture.atomic(second.0, 2, "1", second.1), [answer]);
        assert_eq!(fixture.stored_sequences(), kept);
    }
}
