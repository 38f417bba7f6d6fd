//! Translates between `[stream]` and the stream configuration of the JetStream API.

use serde_json::{Map, Value, json};

use crate::check::{Checked, refuse};
use crate::path::KeyPath;
use crate::{ClientKind, Spec, StreamSettings};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;

/// Server settings and their keys under `[stream]`.
const KEYS: [(&str, &str); 19] = [
    ("name", "name"),
    ("subjects", "subjects"),
    ("storage", "storage"),
    ("num_replicas", "replicas"),
    ("persist_mode", "persist_mode"),
    ("retention", "retention"),
    ("compression", "compression"),
    ("placement", "placement"),
    ("discard", "discard"),
    ("max_age", "max_age"),
    ("max_bytes", "max_bytes"),
    ("max_msg_size", "max_message_size"),
    ("max_msgs", "max_messages"),
    ("max_msgs_per_subject", "max_messages_per_subject"),
    ("discard_new_per_subject", "discard_new_per_subject"),
    ("duplicate_window", "duplicate_window"),
    ("allow_atomic", "allow_atomic"),
    ("allow_batched", "allow_batched"),
    ("no_ack", "no_ack"),
];
/// Settings that would make a copy of a stream read from or write to the original's neighbours.
const LINKS: [&str; 2] = ["sources", "republish"];
/// Settings that do not affect publishing, or that a run sets itself.
const IRRELEVANT: [&str; 4] = ["description", "metadata", "allow_direct", "mirror_direct"];

impl StreamSettings {
    /// The body of the request that creates this stream.
    pub fn server_config(&self) -> Value {
        let limit = |limit: Option<u64>| limit.map_or_else(|| json!(-1), Value::from);
        let mut config = json!({
            "name": self.name,
            "subjects": self.subjects,
            "retention": self.retention.unwrap_or_default(),
            "storage": self.storage,
            "num_replicas": self.replicas,
            "discard": self.discard,
            "max_msgs": limit(self.max_messages),
            "max_bytes": limit(self.max_bytes.map(|bytes| bytes.0)),
            "max_msg_size": limit(self.max_message_size.map(|bytes| bytes.0)),
            "max_msgs_per_subject": limit(self.max_messages_per_subject),
            "discard_new_per_subject": self.discard_new_per_subject,
            "duplicate_window": self.duplicate_window.0.as_nanos(),
            "allow_batched": self.allow_batched,
            "no_ack": self.no_ack,
            "allow_atomic": self.allow_atomic.then_some(true),
            "persist_mode": self.persist_mode,
            "max_age": self.max_age.map(|age| age.0.as_nanos()),
            "compression": self.compression,
            "placement": self.placement,
        });
        if let Value::Object(config) = &mut config {
            config.retain(|_, value| !value.is_null());
            config.extend(self.extra.clone());
        }
        config
    }

    /// The key under `[stream]` for a setting of the JetStream API, if it has one.
    pub fn key_of(setting: &str) -> Option<&'static str> {
        KEYS.into_iter()
            .find_map(|(known, key)| (known == setting).then_some(key))
    }

    /// Rejects entries of `extra` that duplicate a key or connect the stream to others.
    pub(crate) fn check_extra(&self, path: &KeyPath) -> Checked {
        for setting in self.extra.keys() {
            // The server matches keys by Unicode case folding.
            let folded = setting.to_uppercase().to_lowercase();
            if LINKS.contains(&folded.as_str()) || folded == "mirror" {
                return refuse(
                    path.key(setting),
                    "could drain or fill other streams; create such a stream yourself, and name it in stream.name",
                );
            }
            if let Some(key) = Self::key_of(&folded) {
                return refuse(
                    path.key(setting),
                    format!("has its own key; write stream.{key}"),
                );
            }
        }
        Ok(())
    }
}

impl Spec {
    /// The server settings that an existing stream must have: those that the scenario sets, and the
    /// features that its publishers use.
    pub fn required_stream_settings(&self) -> Vec<String> {
        let stream = &self.config.stream;
        let current = json!(stream);
        let is_set = |key: &str| {
            self.draft.written["stream"].get(key).is_some()
                || current[key] != self.resolved["stream"][key]
        };
        let mut groups = self.config.publishers.iter();
        let is_fast = groups.any(|group| group.client.is_fast_ingest() && !group.outside_stream);
        let mut groups = self.config.publishers.iter();
        let needs_acks = groups.any(|group| group.client != ClientKind::Publish);
        KEYS.into_iter()
            .filter(|(_, key)| {
                is_set(key)
                    || (*key == "allow_batched" && is_fast)
                    || (*key == "no_ack" && needs_acks)
            })
            .map(|(setting, _)| setting.to_owned())
            .chain(stream.extra.keys().cloned())
            .collect()
    }
}

/// A JetStream stream configuration, expressed as scenario overrides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamImport {
    /// `key=value` overrides for [`Spec::load`].
    pub overrides: Vec<String>,
    /// Settings that were left out because they connect the stream to other streams or subjects.
    pub omitted: Vec<&'static str>,
}

impl StreamImport {
    /// Parses the output of `nats stream info --json`, or a bare stream configuration. Values are
    /// validated when the overrides are applied.
    ///
    /// # Errors
    /// The text is not a stream configuration, or the stream does not accept messages.
    pub fn parse(text: &str) -> Result<Self, String> {
        const EXPECTED: &str =
            "expected the output of `nats stream info NAME --json`, or its \"config\" object";
        let document: Value = serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|error| format!("is not valid JSON ({error}); {EXPECTED}"))?;
        let config = document.get("config").unwrap_or(&document).as_object();
        let mut config = config
            .filter(|config| !config.contains_key("ack_policy"))
            .filter(|config| {
                KEYS.iter()
                    .any(|(setting, _)| config.contains_key(*setting))
            })
            .ok_or_else(|| format!("is not a stream configuration; {EXPECTED}"))?
            .clone();
        config.retain(|setting, value| !is_unset(value) && !IRRELEVANT.contains(&setting.as_str()));
        if let Some(setting) = ["mirror", "sealed"]
            .into_iter()
            .find(|it| config.contains_key(*it))
        {
            return Err(format!(
                "\"{setting}\" is set, so the stream accepts no messages; use another stream's configuration"
            ));
        }
        // A stream without subjects listens on its name.
        if let Some(name) = config.get("name").cloned() {
            config.entry("subjects").or_insert_with(|| json!([name]));
        }
        let mut import = Self {
            omitted: LINKS
                .into_iter()
                .filter(|link| config.remove(*link).is_some())
                .collect(),
            overrides: Vec::new(),
        };
        for (setting, key) in KEYS {
            if let Some(value) = config.remove(setting) {
                import.overrides.push(format!(
                    "stream.{key}={}",
                    Self::toml_value(setting, &value)
                ));
            }
        }
        if !config.is_empty() {
            import
                .overrides
                .push(format!("stream.extra={}", inline_table(&config)));
        }
        Ok(import)
    }

    /// Formats the value of a server setting as a scenario would write it.
    pub fn toml_value(setting: &str, value: &Value) -> String {
        // Tools such as jq write large integers with an exponent.
        let float = value
            .as_f64()
            .filter(|number| *number >= 0.0)
            .map(|number| number as u64);
        match (setting, value.as_u64().or(float)) {
            ("max_age" | "duplicate_window", Some(nanos)) => {
                format!("\"{}\"", Span(Time::from_nanos(nanos)))
            }
            _ => inline(value),
        }
    }

    /// Whether two values of a server setting mean the same. Lists are unordered, and the server omits
    /// zero values.
    pub fn is_equivalent(one: &Value, other: &Value) -> bool {
        let covers = |all: &[Value], some: &[Value]| {
            some.iter()
                .all(|a| all.iter().any(|b| Self::is_equivalent(a, b)))
        };
        match (one, other) {
            (Value::Array(a), Value::Array(b)) => covers(a, b) && covers(b, a),
            (Value::Object(a), Value::Object(b)) => a
                .keys()
                .chain(b.keys())
                .all(|key| Self::is_equivalent(&one[key], &other[key])),
            (Value::Null, word) | (word, Value::Null) if word == "none" || word == "default" => {
                true
            }
            _ => one == other || (is_unset(one) && is_unset(other)),
        }
    }
}

/// Whether the server treats this value like an absent one.
fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(set) => !set,
        Value::Number(number) => matches!(number.as_i64(), Some(-1 | 0)),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(table) => table.values().all(is_unset),
    }
}

fn inline(value: &Value) -> String {
    match value {
        Value::Object(table) => inline_table(table),
        Value::Array(items) => format!(
            "[{}]",
            items.iter().map(inline).collect::<Vec<_>>().join(", ")
        ),
        _ => value.to_string(),
    }
}

fn inline_table(table: &Map<String, Value>) -> String {
    let entries: Vec<_> = table
        .iter()
        .filter(|(_, value)| !is_unset(value))
        .map(|(key, value)| format!("{} = {}", toml_edit::Key::new(key.as_str()), inline(value)))
        .collect();
    format!("{{ {} }}", entries.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_settings_cannot_reach_other_streams() {
        for key in ["sources", "Mirror", "republi\u{17f}h", "NAME"] {
            let text = format!("stream.extra.'{key}' = 'JOBS'\n[[publishers]]");
            let error = Spec::parse("s.toml", &text).unwrap_err();
            assert!(error.message.contains("stream.name"), "{error}");
        }
    }
    use crate::RunsIn;
    use crate::tests::fragments;

    fn load(text: &str) -> Result<Spec, String> {
        let overrides = StreamImport::parse(text)?.overrides;
        Spec::load_text("x", "[[publishers]]", RunsIn::Live, &overrides)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn an_imported_configuration_round_trips_without_its_links() {
        let config = json!({
            "name": "ORDERS", "subjects": ["orders.*.eu", "returns.>"], "retention": "workqueue",
            "max_age": 604_800_000_000_000_u64, "max_bytes": 12_345, "max_msgs": -1, "num_replicas": 2,
            "compression": "s2", "placement": { "cluster": "", "tags": ["ssd"] }, "consumer_limits": {},
            "deny_purge": true, "subject_transform": { "src": "returns.>", "dest": "r.>" },
        });
        let mut info = json!({ "config": config, "state": {} });
        info["config"]["republish"] = json!({ "dest": "live.>" });
        for document in [&config, &info] {
            let loaded = load(&document.to_string()).unwrap().config;
            assert_eq!(loaded.publishers[0].subject, "orders.{publisher}.eu");
            let created = loaded.stream.server_config();
            for (setting, value) in config.as_object().unwrap() {
                assert!(
                    StreamImport::is_equivalent(value, &created[setting]),
                    "{setting}"
                );
            }
            assert!(created["republish"].is_null());
        }
    }

    #[test]
    fn errors_name_the_problem() {
        for (text, advice) in [
            ("{\n\"name\":", "line 2"),
            ("[]", "not a stream configuration"),
            (
                r#"{"name":"C","ack_policy":"all"}"#,
                "not a stream configuration",
            ),
            (
                r#"{"name":"M","mirror":{"name":"S"}}"#,
                "accepts no messages",
            ),
            (r#"{"num_replicas":7}"#, "stream.replicas"),
        ] {
            let error = load(text).unwrap_err();
            assert!(error.contains(advice), "{error}");
        }
    }

    #[test]
    fn arbitrary_text_stays_one_value() {
        let parts = ["\"", "\\", "\n", "=", "}", ",", "#", "é", "a", "."];
        for text in fragments(&parts).take(200) {
            let extra = json!({ format!("k{text}"): format!("v{text}") });
            let scenario = load(&json!({ "name": "S", "future": extra }).to_string()).unwrap();
            assert_eq!(scenario.config.stream.extra["future"], extra);
        }
    }
}
