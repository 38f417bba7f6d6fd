//! Each setting excuses the removals that it causes, and no others.

use std::collections::BTreeMap;

use serde_json::json;

use super::*;
use crate::verification::replacement::PublishedLoad;
use Verdict::{Explained, NotVerified, Purged};
use tidegate_core::seed::Seed;
use tidegate_scenario::Spec;

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Explained,
    NotVerified,
    Purged(u64),
}

/// Judges a run that published 100 messages of 1,000 bytes evenly over 10 s, and then found `skipped` missing.
/// `state` overrides what follows from that.
fn judge(settings: &str, publishers: &str, skipped: &[Range], state: &Value) -> Verdict {
    let text = format!("[stream]\n{settings}\n[[publishers]]\n{publishers}");
    let config = Spec::parse("test.toml", &text).unwrap().config;
    let stream = TargetStream {
        leader: None,
        cluster: Value::Null,
        name: String::new(),
        created: true,
        last_sequence: 0,
        removal: Default::default(),
        config: config.stream.server_config(),
        state: Value::Null,
    };
    let mut removals = Removals::new(&config, &stream, 1 << 20);
    for second in 1..10 {
        removals.observe(Time::from_secs(second), &json!({ "last_seq": second * 10 }));
    }
    let gone: u64 = skipped.iter().map(|(first, last)| last - first + 1).sum();
    let oldest = if skipped[0].0 == 1 { skipped[0].1 } else { 0 };
    let mut after = json!({
        "messages": 100 - gone, "bytes": (100 - gone) * 1_000, "first_seq": oldest + 1, "last_seq": 100,
        "num_deleted": gone - oldest, "num_subjects": config.publishers[0].subjects,
    });
    for (key, value) in state.as_object().into_iter().flatten() {
        after[key] = value.clone();
    }
    let now = Time::from_secs(10);
    removals.observe(now, &after);
    let purged = removals.explain(&Read {
        skipped,
        before: &after,
        after: &after,
        now,
        age: now,
    });
    let load = PublishedLoad {
        config: &config,
        seed: Seed(1),
        published: &BTreeMap::from([(0, 100)]),
    };
    let excess = removals.excess(now, || load.allowance(0, &stream));
    if purged > 0 {
        Purged(purged)
    } else if removals.unverified().or(excess).is_some() {
        NotVerified
    } else {
        Explained
    }
}

#[test]
fn only_a_reached_limit_explains_removal() {
    for (settings, expected) in [
        ("", Purged(60)),
        ("max_age = '7d'", Purged(60)),
        ("max_age = '30s'", Purged(60)),
        ("max_age = '8s'", NotVerified),
        ("max_age = '4s'", Explained),
        ("max_messages = 40", Explained),
        ("max_messages = 41", Purged(60)),
        ("max_messages = 40\ndiscard = 'new'", Purged(60)),
        ("max_bytes = '40KiB'", Explained),
        ("max_bytes = '100KiB'", Purged(60)),
        ("max_messages_per_subject = 40", Explained),
        ("max_messages_per_subject = 900", Purged(60)),
    ] {
        let found = judge(settings, "", &[(1, 60)], &Value::Null);
        assert_eq!(found, expected, "{settings}");
    }
}

#[test]
fn limits_do_not_explain_holes() {
    let skipped = [(1, 40), (71, 90)];
    for settings in [
        "max_messages = 40",
        "max_age = '4s'",
        "max_messages_per_subject = 40",
    ] {
        assert_eq!(
            judge(settings, "", &skipped, &Value::Null),
            Purged(20),
            "{settings}"
        );
    }
    // The limit overtook the reader, or the leader has yet to evict what a replica has.
    for state in [json!({ "first_seq": 91 }), json!({ "num_deleted": 0 })] {
        assert_eq!(
            judge("max_messages = 40", "", &skipped, &state),
            Explained,
            "{state}"
        );
    }
}

#[test]
fn retention_depends_on_consumers() {
    for (retention, consumers, expected) in [
        ("workqueue", 0, Purged(60)),
        ("workqueue", 1, NotVerified),
        ("interest", 0, Explained),
        ("interest", 1, NotVerified),
    ] {
        let (settings, state) = (
            format!("retention = '{retention}'"),
            json!({ "consumer_count": consumers }),
        );
        assert_eq!(
            judge(&settings, "", &[(1, 60)], &state),
            expected,
            "{retention}, {consumers}"
        );
    }
}

#[test]
fn subject_limit_needs_repeated_subjects() {
    for (subjects, expected) in [(40, Explained), (41, NotVerified), (1_000, NotVerified)] {
        let publishers = format!("subjects = {subjects}");
        let found = judge(
            "max_messages_per_subject = 1",
            &publishers,
            &[(1, 60)],
            &Value::Null,
        );
        assert_eq!(found, expected, "{subjects}");
    }
}

#[test]
fn headers_explain_only_their_own_removals() {
    let allowed = "extra = { allow_rollup_hdrs = true, allow_msg_ttl = true }";
    for (settings, name, value, to, expected) in [
        ("", "Nats-TTL", "1s", 60, Purged(60)),
        (allowed, "Nats-TTL", "1s", 60, Explained),
        (allowed, "Nats-TTL", "1s", 59, NotVerified),
        (allowed, "Nats-TTL", "8", 60, NotVerified),
        (allowed, "Nats-TTL", "1h", 60, NotVerified),
        (allowed, "Nats-TTL", "never", 60, Purged(60)),
        ("", "Nats-Rollup", "sub", 61, Purged(60)),
        (allowed, "Nats-Rollup", "sub", 61, Explained),
        (allowed, "Nats-Rollup", "sub", 60, NotVerified),
        // No rollup is among the stored messages.
        (allowed, "Nats-Rollup", "all", 1, NotVerified),
    ] {
        let headers =
            format!("headers = [{{ from = 1, to = {to}, name = '{name}', value = '{value}' }}]");
        let found = judge(settings, &headers, &[(1, 60)], &Value::Null);
        assert_eq!(found, expected, "{settings}: {headers}");
    }
}
