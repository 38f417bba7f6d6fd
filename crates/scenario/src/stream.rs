//! `[stream]`: the stream configuration.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use tidegate_core::machine::Time;
use tidegate_core::units::{Bytes, Span};

/// Placeholder for the stream index in subjects.
pub(super) const STREAM: &str = "{stream}";

/// Stream configuration. A limit that is omitted or -1 is unlimited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct StreamSettings {
    /// Stream name. With several streams, `_` and the index are appended.
    #[schemars(length(min = 1, max = 255))]
    pub name: String,
    /// Number of streams; publishers are assigned round-robin.
    #[schemars(range(min = 1, max = 1000))]
    pub count: u32,
    /// Subject filters; `{stream}` expands to the stream index.
    #[schemars(length(min = 1, max = 1000))]
    pub subjects: Vec<String>,
    /// Storage backend.
    pub storage: Storage,
    /// When a message is written to its file.
    pub persist_mode: PersistMode,
    /// Replicas, 1, 3 or 5.
    #[schemars(extend("enum" = [1, 3, 5]))]
    pub replicas: u8,
    /// Discard policy when a limit is reached.
    pub discard: Discard,
    /// Maximum number of messages retained.
    #[schemars(range(min = 1, max = 9_223_372_036_854_775_807_u64))]
    pub max_messages: Option<u64>,
    /// Maximum bytes retained.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "1048576GiB"))]
    pub max_bytes: Option<Bytes>,
    /// Maximum message size, including headers.
    #[schemars(extend("x-minimum" = "1B", "x-maximum" = "64MiB"))]
    pub max_message_size: Option<Bytes>,
    /// Maximum messages retained per subject.
    #[schemars(range(min = 1, max = 9_223_372_036_854_775_807_u64))]
    pub max_messages_per_subject: Option<u64>,
    /// With `discard = "new"`, also reject messages at the per-subject limit.
    pub discard_new_per_subject: bool,
    /// Deduplication window for message IDs.
    #[schemars(extend("x-minimum" = "100ms", "x-maximum" = "24h"))]
    pub duplicate_window: Span,
    /// Allow fast ingest batches.
    pub allow_batched: bool,
    /// Allow atomic batches.
    pub allow_atomic: bool,
    /// Disable publish acks. This also suppresses the first ack of a batch.
    pub no_ack: bool,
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
