//! Explains why messages left a stream before they were read.

use serde_json::Value;

use crate::connection::preflight::largest_message;
use crate::streams::target::TargetStream;
use tidegate_core::machine::Time;
use tidegate_model::nats::header::{ROLLUP, SCHEDULE, SCHEDULE_NEXT, TTL};
use tidegate_scenario::Config;

/// Allowance for the servers' clocks when deciding whether messages can have expired.
const CLOCK_SKEW: Time = Time::from_secs(60);

/// More than a subject and a store's record add to a message, since a subject fits in a 4 KiB control line.
const RECORD_BYTES: u64 = 4_200;

/// Which messages the settings of a stream can have removed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Expiry {
    Nothing,
    Oldest,
    Any,
}

impl Expiry {
    /// How many sequences in the inclusive ranges `skipped` were purged or deleted, given the stream's `state` after
    /// the read. The API does not say why a message is gone.
    pub(super) fn purged(self, skipped: &[(u64, u64)], state: &Value) -> u64 {
        let count_from = |from: u64| -> u64 {
            let ranges = skipped.iter();
            ranges
                .map(|(first, last)| (last + 1).saturating_sub(from.max(*first)))
                .sum()
        };
        match self {
            Self::Nothing => count_from(0),
            Self::Oldest => {
                // The replica that was read may be ahead of the leader, so only holes that the leader has count.
                let holes = state["num_deleted"].as_u64().unwrap_or(0);
                count_from(state["first_seq"].as_u64().unwrap_or(0)).min(holes)
            }
            Self::Any => 0,
        }
    }
}

/// What the settings of `stream` can have removed among messages of at most `age`, given its `state`.
pub(super) fn expiry(
    config: &Config,
    stream: &TargetStream,
    state: &Value,
    age: Time,
    max_payload: u64,
) -> Expiry {
    let is_old_enough = stream
        .limit("max_age")
        .is_some_and(|max_age| max_age < (age + CLOCK_SKEW).as_nanos());
    let mut rules = config.publishers.iter().flat_map(|group| &group.headers);
    let removing = [ROLLUP, TTL, SCHEDULE, SCHEDULE_NEXT];
    let has_removing_header = rules.any(|rule| removing.contains(&rule.name.as_str()));
    // A stream stays within one message of the limit at which it evicts, unless probes then remove their own.
    let is_at = |limit: &str, used: &str, one_message: u64| {
        let used = state[used].as_u64().unwrap_or(0);
        stream.limit(limit).is_some_and(|limit| {
            !config.probes.is_empty() || used.saturating_add(one_message) >= limit
        })
    };
    // An existing stream may hold other clients' messages of any size.
    let largest = match config.publishers.iter().map(largest_message).max() {
        Some(largest) if stream.created => largest,
        _ => max_payload,
    };
    let is_full =
        is_at("max_msgs", "messages", 1) || is_at("max_bytes", "bytes", largest + RECORD_BYTES);
    let has_full_subject = is_at("max_msgs_per_subject", "messages", 1)
        && stream.config["discard_new_per_subject"] != true;
    let has_one_subject = state["num_subjects"] == 1 && config.probes.is_empty();
    if has_removing_header || stream.removes_consumed() || (has_full_subject && !has_one_subject) {
        Expiry::Any
    } else if is_old_enough || has_full_subject || (is_full && stream.config["discard"] != "new") {
        Expiry::Oldest
    } else {
        Expiry::Nothing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tidegate_scenario::Spec;

    #[test]
    fn only_a_reached_limit_explains_removal() {
        use Expiry::{Any, Nothing, Oldest};
        for (settings, subjects, expected) in [
            ("", 1, Nothing),
            ("max_age = '7d'", 1, Nothing),
            ("max_age = '1s'", 2, Oldest),
            ("retention = 'interest'", 1, Any),
            ("max_messages = 9", 2, Oldest),
            ("max_messages = 900", 1, Nothing),
            ("max_bytes = '10KiB'", 2, Oldest),
            ("max_bytes = '100KiB'", 1, Nothing),
            ("max_bytes = '1GiB'", 1, Nothing),
            ("max_messages = 9\ndiscard = 'new'", 1, Nothing),
            ("max_messages_per_subject = 9", 1, Oldest),
            ("max_messages_per_subject = 5", 2, Any),
            ("max_messages_per_subject = 900", 2, Nothing),
            ("max_messages_per_subject = 5\ndiscard = 'new'", 2, Any),
        ] {
            let state = json!({ "messages": 9, "bytes": 9_000, "num_subjects": subjects });
            let text = format!("[stream]\n{settings}\n[[publishers]]\n");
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
            let found = expiry(&config, &stream, &state, Time::from_secs(5), 1 << 20);
            assert_eq!(found, expected, "{settings}");
        }
    }

    #[test]
    fn limits_do_not_explain_holes() {
        let skipped = [(1, 100), (800, 819)];
        let purged = |expiry: Expiry, first: u64, holes: u64| {
            expiry.purged(
                &skipped,
                &json!({ "first_seq": first, "num_deleted": holes }),
            )
        };
        assert_eq!(purged(Expiry::Oldest, 101, 20), 20);
        assert_eq!(purged(Expiry::Nothing, 101, 20), 120);
        assert_eq!(purged(Expiry::Any, 101, 20), 0);
        // The limit overtook the reader, and the holes are elsewhere.
        assert_eq!(purged(Expiry::Oldest, 820, 7), 0);
        // The leader has yet to evict what a replica has.
        assert_eq!(purged(Expiry::Oldest, 810, 0), 0);
    }
}
