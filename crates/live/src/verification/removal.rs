//! Explains why messages left a stream before they were read.

use serde_json::Value;

use crate::streams::target::TargetStream;
use tidegate_core::machine::Time;
use tidegate_model::nats::header::{ROLLUP, SCHEDULE, SCHEDULE_NEXT, TTL};
use tidegate_scenario::Config;

/// Allowance for the servers' clocks when deciding whether messages can have expired.
const CLOCK_SKEW: Time = Time::from_secs(60);

/// Whether the settings of `stream` can have removed a message of at most `age`, given its `state`. Otherwise it was
/// purged or deleted, since the API does not say why a message is gone.
pub(super) fn is_expiry(
    config: &Config,
    stream: &TargetStream,
    state: &Value,
    age: Time,
    max_payload: u64,
) -> bool {
    let limits_subjects = stream.limit("max_msgs_per_subject").is_some()
        && stream.config["discard_new_per_subject"] != true;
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
    // A stored message also has a subject, headers and a record, which together are smaller than `max_payload`.
    let is_full = is_at("max_msgs", "messages", 1) || is_at("max_bytes", "bytes", 2 * max_payload);
    limits_subjects
        || is_old_enough
        || has_removing_header
        || stream.removes_consumed()
        || (is_full && stream.config["discard"] != "new")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tidegate_scenario::Spec;

    #[test]
    fn only_a_reached_limit_explains_removal() {
        let state = json!({ "messages": 9, "bytes": 9_000 });
        for (settings, expected) in [
            ("", false),
            ("max_age = '7d'", false),
            ("max_age = '1s'", true),
            ("retention = 'interest'", true),
            ("max_messages = 9", true),
            ("max_messages = 900", false),
            ("max_bytes = '10KiB'", true),
            ("max_bytes = '1GiB'", false),
            ("max_messages = 9\ndiscard = 'new'", false),
            ("max_messages_per_subject = 9", true),
            ("max_messages_per_subject = 9\ndiscard = 'new'", true),
        ] {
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
            let found = is_expiry(&config, &stream, &state, Time::from_secs(5), 1_024);
            assert_eq!(found, expected, "{settings}");
        }
    }
}
