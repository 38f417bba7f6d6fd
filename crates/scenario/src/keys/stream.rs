//! `[stream]`: the stream configuration.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Config;
use crate::check::{Checked, refuse};
use crate::path::KeyPath;
use tidegate_core::machine::Time;
use tidegate_core::units::{Bytes, Span};
use tidegate_model::nats::subject;

/// Placeholder for the stream index in subjects.
pub(crate) const STREAM: &str = "{stream}";

/// Stream configuration. A limit that is omitted or -1 is unlimited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct StreamSettings {
    /// The name, without white space or any of `. * > / \`.
    #[schemars(length(min = 1, max = 255))]
    pub name: String,
    /// The number of identical streams, named `NAME_0`, `NAME_1` and so on.
    #[schemars(range(min = 1, max = 1000))]
    pub count: u32,
    /// The subjects that the stream captures.
    #[schemars(length(min = 1, max = 1000))]
    pub subjects: Vec<String>,
    /// Only file storage incurs disk costs.
    pub storage: Storage,
    /// `"default"` writes before acknowledging. `"async"` writes in the background regardless of `disk.sync`, so a
    /// crash can lose acknowledged messages. It requires file storage, one replica and `allow_atomic = false`. The
    /// simulator cannot kill its server.
    pub persist_mode: PersistMode,
    /// Raft replicas, one per server.
    #[schemars(range(min = 1, max = 5))]
    pub replicas: u8,
    /// At a limit, drop the oldest messages or reject the new one (error 10077).
    pub discard: Discard,
    /// Maximum messages retained. Default: no limit.
    #[schemars(range(min = 1, max = 9_223_372_036_854_775_807_u64))]
    pub max_messages: Option<u64>,
    /// Maximum bytes retained. Default: no limit.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "1048576GiB"))]
    pub max_bytes: Option<Bytes>,
    /// Maximum size of headers plus payload. A larger message is rejected (error 10054) without consuming a batch
    /// sequence, so the next one causes a gap. Default: no limit.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "64MiB"))]
    pub max_message_size: Option<Bytes>,
    /// Maximum messages retained per subject. Default: no limit.
    #[schemars(range(min = 1, max = 9_223_372_036_854_775_807_u64))]
    pub max_messages_per_subject: Option<u64>,
    /// Also reject at the per-subject limit. Requires `discard = "new"` and `max_messages_per_subject`.
    pub discard_new_per_subject: bool,
    /// How long message IDs are tracked. It must be at most `max_age`. Default: `"2m"`, or `max_age` if shorter.
    #[schemars(extend("x-minimum" = "100ms", "x-maximum" = "876000h"))]
    pub duplicate_window: Span,
    /// Accept fast batches. Otherwise their first message gets error 10205.
    pub allow_batched: bool,
    /// Accept atomic batches. Required by the atomic clients.
    pub allow_atomic: bool,
    /// Disable publish replies. A fast batch then gets its first ack only after a ping.
    pub no_ack: bool,
    /// Age at which messages expire. Also accepts `"7d"`, `"2w"` and `"1y"`. `"0s"` means no limit. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "876000h"))]
    pub max_age: Option<Span>,
    /// Keep messages, or remove them once all consumers, or one, have acknowledged them. Default: `"limits"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// Compression of file storage. Default: `"none"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compression: Option<Compression>,
    /// The servers that may hold the stream. Default: any server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// Other JetStream settings, passed to the server as written, such as `{ deny_purge = true }`. `sources`, `mirror`
    /// and `republish` are refused, since they affect other streams.
    #[serde(
        skip_serializing_if = "Map::is_empty",
        serialize_with = "crate::redact::messages::serialize_stream_extra"
    )]
    pub extra: Map<String, Value>,
    /// The settings of the original stream that this one lacks, such as `"sources"`. `--stream-config` sets this key,
    /// and the result warns that they were not measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 0, max = 100), inner(length(min = 1, max = 100)))]
    pub omitted: Option<Vec<String>>,
}

impl Default for StreamSettings {
    fn default() -> Self {
        Self {
            name: "TIDEGATE".to_owned(),
            count: 1,
            subjects: vec!["tidegate.>".to_owned()],
            storage: Storage::File,
            persist_mode: PersistMode::Default,
            replicas: 1,
            discard: Discard::Old,
            max_messages: None,
            max_bytes: None,
            max_message_size: None,
            max_messages_per_subject: None,
            discard_new_per_subject: false,
            duplicate_window: Span(Time::from_secs(120)),
            allow_batched: true,
            allow_atomic: false,
            no_ack: false,
            max_age: None,
            retention: None,
            compression: None,
            placement: None,
            extra: Map::new(),
            omitted: None,
        }
    }
}

impl StreamSettings {
    /// The settings of each stream in the run.
    pub fn each(&self) -> impl Iterator<Item = Self> + '_ {
        (0..self.count).map(|number| self.numbered(number))
    }

    /// The settings of the single stream with this 0-based index, with its name and subjects
    /// expanded.
    pub fn numbered(&self, number: u32) -> Self {
        Self {
            name: match self.count {
                1 => self.name.clone(),
                _ => format!("{}_{number}", self.name),
            },
            count: 1,
            subjects: self.subjects_of(number),
            placement: self.placement.clone().map(|mut placement| {
                for tag in &mut placement.tags {
                    *tag = tag.replace(STREAM, &number.to_string());
                }
                placement
            }),
            ..self.clone()
        }
    }

    /// The subject filters of stream `number`.
    pub fn subjects_of(&self, number: u32) -> Vec<String> {
        let number = number.to_string();
        let subjects = self.subjects.iter();
        subjects
            .map(|subject| subject.replace(STREAM, &number))
            .collect()
    }

    /// The age at which messages expire, if they do.
    pub(crate) fn expiry(&self) -> Option<Span> {
        self.max_age.filter(|age| age.0 > Time::ZERO)
    }

    /// Checks the settings that only real servers apply.
    pub(crate) fn check_live_settings(&self, path: &KeyPath) -> Checked {
        match self.expiry() {
            Some(age) if age.0 < Time::from_millis(100) => refuse(
                path.key("max_age"),
                format!("{age} is below the server's minimum of 100ms"),
            ),
            Some(age) if age < self.duplicate_window => refuse(
                path.key("duplicate_window"),
                format!("{} must not exceed max_age, {age}", self.duplicate_window),
            ),
            _ => self.check_extra(&path.key("extra")),
        }
    }
}

impl Config {
    /// Fills in the defaults that depend on other keys. For a named stream, either its subjects or those of
    /// the publishers imply the other.
    pub(crate) fn infer_stream(&mut self, written: &Value) {
        let omits = |key: &str| written["stream"][key].is_null();
        let stream = &mut self.stream;
        if let Some(age) = stream.expiry().filter(|_| omits("duplicate_window")) {
            stream.duplicate_window = stream.duplicate_window.min(age);
        }
        if omits("name") {
            return;
        }
        let mut inferred: Vec<String> = Vec::new();
        let mut is_captured = true;
        for (index, group) in self
            .publishers
            .iter_mut()
            .enumerate()
            .filter(|(_, group)| !group.outside_stream)
        {
            let pattern = group.subject_pattern();
            if !stream
                .subjects
                .iter()
                .any(|filter| subject::matches(filter, &pattern))
            {
                is_captured = false;
                if written["publishers"][index]["subject"].is_null() {
                    group.subject = map_tokens(&stream.subjects[0], "{publisher}", |token| {
                        matches!(token, "*" | ">")
                    });
                }
            }
            let filter = map_tokens(&pattern, "*", |token| {
                token.contains('{') && token != STREAM
            });
            if !inferred
                .iter()
                .any(|known| subject::matches(known, &filter))
            {
                inferred.retain(|known| !subject::matches(&filter, known));
                inferred.push(filter);
            }
        }
        if !is_captured && omits("subjects") {
            stream.subjects = inferred;
        }
    }

    /// Checks the publishers against the actual subject `filters` of the stream with this index. Returns the
    /// index of a group that contradicts its `outside_stream` setting, and a subject that shows it.
    pub fn misplaced_subject(&self, stream: u32, filters: &[&str]) -> Option<(usize, String)> {
        let streams = self.stream.count;
        let mut end = 0;
        self.publishers
            .iter()
            .enumerate()
            .find_map(|(index, group)| {
                let numbers = end..end + group.count;
                end = numbers.end;
                if group.outside_stream {
                    let any =
                        map_tokens(&group.subject_pattern(), "*", |token| token.contains('{'));
                    return filters
                        .iter()
                        .any(|filter| subject::overlap(filter, &any))
                        .then_some((index, any));
                }
                numbers
                    .filter(|number| number % streams == stream)
                    .find_map(|number| {
                        let template = group.subject_template(number, streams);
                        // A filter that matches two of a publisher's subjects matches all of them.
                        let mut names = template.names().take(filters.len() + 1);
                        let name = names.find(|name| {
                            !filters.iter().any(|filter| subject::matches(filter, name))
                        })?;
                        Some((index, name))
                    })
            })
    }
}

fn map_tokens(pattern: &str, replacement: &str, replaces: fn(&str) -> bool) -> String {
    let tokens = pattern
        .split('.')
        .map(|token| if replaces(token) { replacement } else { token });
    tokens.collect::<Vec<_>>().join(".")
}

/// Accepts the spellings of the NATS CLI, such as `max_age = "7d"` and `retention = "work"`.
pub(crate) fn normalize(document: &mut Value) {
    if let Some(replicas) = document.pointer_mut("/stream/replicas")
        && let Some(count) = replicas
            .as_str()
            .and_then(|text| text.trim().strip_prefix(['R', 'r']))
        && let Ok(count) = count.parse::<u32>()
    {
        *replicas = count.into();
    }
    if let Some(age) = document.pointer_mut("/stream/max_age") {
        let text = age
            .as_str()
            .map_or_else(|| age.to_string(), |text| text.trim().to_lowercase());
        let number = text.trim_end_matches(char::is_alphabetic);
        let hours = match &text[number.len()..] {
            "d" | "day" | "days" => Some(24.0),
            "w" | "week" | "weeks" => Some(7.0 * 24.0),
            "y" | "year" | "years" => Some(365.0 * 24.0),
            _ => None,
        };
        if let (Some(hours), Ok(number)) = (hours, number.trim().parse::<f64>()) {
            *age = format!("{}h", number * hours).into();
        } else if text == "-1" || text == "unlimited" {
            *age = "0s".into();
        }
    }
    if let Some(Value::String(retention)) = document.pointer_mut("/stream/retention")
        && ["work", "workq", "workqueue"].contains(
            &retention
                .to_lowercase()
                .replace(['-', '_', ' '], "")
                .as_str(),
        )
    {
        *retention = "workqueue".to_owned();
    }
}

/// When a stream removes messages, apart from its limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Retention {
    /// Never.
    #[default]
    Limits,
    /// Once every consumer has acknowledged them.
    Interest,
    /// Once one consumer has acknowledged them.
    WorkQueue,
}

/// A compression algorithm for file storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Compression {
    /// No compression.
    None,
    /// S2, an extension of Snappy.
    S2,
}

/// The servers that may hold a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct Placement {
    /// Cluster name. Default: any.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub cluster: Option<String>,
    /// Tags that each server must have. `{stream}` expands to the index of the stream.
    #[schemars(length(min = 0, max = 100), inner(length(min = 1, max = 255)))]
    pub tags: Vec<String>,
}

/// A storage backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Storage {
    /// File storage.
    File,
    /// Memory storage.
    Memory,
}

/// When a stream writes a message to its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PersistMode {
    /// Before it is acknowledged.
    Default,
    /// In the background, regardless of `disk.sync`.
    Async,
}

/// A discard policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Discard {
    /// Drops the oldest messages.
    Old,
    /// Rejects new messages.
    New,
}
