//! Validated representation of recorded exchanges: files, cases and steps.
//!
//! `tests/vectors/README.md` describes the format.

use serde_json::{Map, Value};

use tidegate_model::nats::wire::Token;

/// Prefix of reply subjects.
pub const INBOX: &str = "_INBOX.";
/// Placeholder for a value that varies between runs.
pub const VOLATILE: &str = "<volatile>";
/// The name of every stream.
pub const STREAM: &str = "S";
/// Subject prefix of the leader step-down API.
pub const STEP_DOWN: &str = "STREAM.LEADER.STEPDOWN.";

/// A parsed vector file.
#[derive(Clone, Debug, PartialEq)]
pub struct VectorFile {
    /// The path given by the user.
    pub file: String,
    /// The server that it was recorded on.
    pub server_version: String,
    /// Replicas of its streams.
    pub replicas: u64,
    /// Its cases.
    pub cases: Vec<Case>,
}

/// One new stream, one connection, and steps in order.
#[derive(Clone, Debug, PartialEq)]
pub struct Case {
    /// Name, unique in its file. `fi-`: fast ingest, `at-`: atomic batch, `dg-`: batch direct get.
    pub name: String,
    /// The server that it was recorded on.
    pub server_version: String,
    /// Replicas of the stream: 1 or 3.
    pub replicas: u64,
    /// Options under `jetstream { limits { batch { … } } }`; values as in a configuration file.
    pub server_batch_limits: Option<Map<String, Value>>,
    /// The configuration that the stream is created with.
    pub initial_config: Map<String, Value>,
    /// `_nats.req.level` in the metadata of the created stream.
    pub required_api_level: Option<Value>,
    /// The expected stream creation error.
    pub create_error: Option<Value>,
    /// The steps.
    pub steps: Vec<Step>,
    /// The original JSON, without the steps.
    pub raw: Map<String, Value>,
}

impl Case {
    /// The feature under test, derived from the name.
    pub fn kind(&self) -> Kind {
        match self.name.split_once('-') {
            Some(("fi", _)) => Kind::FastIngest,
            Some(("at", _)) => Kind::AtomicBatch,
            Some(("dg", _)) => Kind::DirectGet,
            _ => Kind::Other,
        }
    }

    /// Whether anything in the case depends on time, so that quiet times must not be cut short.
    pub fn depends_on_time(&self) -> bool {
        let has_timeout = self
            .server_batch_limits
            .as_ref()
            .is_some_and(|limits| limits.contains_key("timeout"));
        has_timeout
            || self
                .steps
                .iter()
                .any(|step| matches!(step.kind, StepKind::Wait(_)))
    }
}

/// The feature that a case tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// ADR-50 fast ingest.
    FastIngest,
    /// ADR-50 atomic batches.
    AtomicBatch,
    /// Batch direct get.
    DirectGet,
    /// None of them.
    Other,
}

/// One step.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// The original JSON.
    pub raw: Map<String, Value>,
    /// The parsed step.
    pub kind: StepKind,
}

/// A step's action or expectation.
#[derive(Clone, Debug, PartialEq)]
pub enum StepKind {
    /// Publishes messages. Consecutive publish steps form one write.
    Publish(Vec<Outgoing>),
    /// Expects exactly these messages to have arrived.
    Expect {
        /// Replies in order.
        replies: Vec<Value>,
        /// Advisories in any order.
        advisories: Vec<Value>,
    },
    /// Waits for this many milliseconds.
    Wait(u64),
    /// These keys are merged into the configuration of the stream.
    Update {
        /// The keys.
        keys: Map<String, Value>,
        /// The expected response.
        reply: Answer,
    },
    /// An API call.
    Api {
        /// Subject after `$JS.API.`.
        subject: String,
        /// Body; `Null` for none.
        body: Value,
        /// The expected response; `None` accepts any.
        reply: Option<Answer>,
    },
    /// A direct get, answered on the inbox.
    DirectGet {
        /// The whole subject.
        subject: Token,
        /// The bytes of the request.
        body: Vec<u8>,
    },
    /// The expected stream contents.
    Stored(Value),
}

/// The expected response to an API call.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// Anything without an error.
    Ok,
    /// This error object.
    Error(Value),
}

/// A message to publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// Subject.
    pub subject: Token,
    /// Reply subject.
    pub reply: Option<Token>,
    /// Header lines in order; `None`: no header block.
    pub headers: Option<Vec<(String, String)>>,
    /// Bytes of payload.
    pub payload_bytes: usize,
    /// The byte that the payload repeats.
    pub filler: u8,
}
