//! Reads what the JetStream API and its advisories reveal about streams.

use std::fmt;

use memchr::memmem::find;
use serde::de::DeserializeOwned;
use tidegate_model::nats::subject;
use xxhash_rust::xxh3::xxh3_64;

use super::{Entry, Statement};
use crate::incident::{Report, Scope, cause};

/// A hash of the name of a stream or an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name(u64);

impl Name {
    pub(super) fn new(name: &[u8]) -> Self {
        Self(xxh3_64(name))
    }

    /// Whether two accounts are known to differ. A capture does not always name them.
    pub(crate) fn differ(one: Option<Self>, other: Option<Self>) -> bool {
        one.is_some() && other.is_some() && one != other
    }
}

/// A subject or a filter. It can be compared, but not printed.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Topic(Box<str>);

impl Topic {
    pub(super) fn new(text: &[u8]) -> Self {
        Self(String::from_utf8_lossy(text).into())
    }

    pub(crate) fn name(&self) -> Name {
        Name::new(self.0.as_bytes())
    }

    pub(crate) fn matches(&self, topic: &Self) -> bool {
        subject::matches(&self.0, &topic.0)
    }
}

impl fmt::Debug for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Topic")
    }
}

/// A request that changes a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Create,
    Update,
    Delete,
    StepDown,
}

/// The parts of a stream's configuration that decide whether it answers a publisher.
#[derive(Clone, Debug)]
pub(crate) struct StreamConfig {
    pub(crate) name: Name,
    pub(crate) subjects: Vec<Topic>,
    pub(crate) no_ack: bool,
    pub(crate) is_sealed: bool,
}

#[derive(Debug)]
pub(crate) struct Response {
    /// A request for information has none.
    pub(crate) action: Option<Action>,
    pub(crate) is_error: bool,
    pub(crate) config: Option<StreamConfig>,
}

/// The change that a message to `subject` requests, with or without a JetStream domain.
pub(super) fn request(subject: &[u8]) -> Option<(Action, Name)> {
    const ACTIONS: [(&[u8], Action); 5] = [
        (b"CREATE.", Action::Create),
        (b"RESTORE.", Action::Create),
        (b"UPDATE.", Action::Update),
        (b"DELETE.", Action::Delete),
        (b"LEADER.STEPDOWN.", Action::StepDown),
    ];
    let rest = after(subject.strip_prefix(b"$JS")?, b".API.STREAM.")?;
    ACTIONS
        .iter()
        .find_map(|(verb, action)| Some((*action, Name::new(rest.strip_prefix(*verb)?))))
}

/// Parses the response to a stream request, which `max_traced_msg_len` may have cut short.
pub(super) fn response(body: &[u8]) -> Option<Response> {
    const TYPES: [(&[u8], Option<Action>); 5] = [
        (b"create_", Some(Action::Create)),
        (b"update_", Some(Action::Update)),
        (b"delete_", Some(Action::Delete)),
        (b"leader_stepdown_", Some(Action::StepDown)),
        (b"info_", None),
    ];
    let rest = body.strip_prefix(b"{\"type\":\"io.nats.jetstream.api.v1.stream_")?;
    let (_, action) = TYPES.iter().find(|(name, _)| rest.starts_with(name))?;
    Some(Response {
        action: *action,
        is_error: find(rest, b"_response\",\"e").is_some(),
        config: after(rest, b"\"config\":").and_then(config),
    })
}

fn config(json: &[u8]) -> Option<StreamConfig> {
    let name: String = field(json, b"\"name\":")?;
    let subjects: Vec<String> = field(json, b"\"subjects\":")?;
    Some(StreamConfig {
        name: Name::new(name.as_bytes()),
        subjects: subjects
            .iter()
            .map(|filter| Topic::new(filter.as_bytes()))
            .collect(),
        no_ack: field(json, b"\"no_ack\":").unwrap_or(false),
        is_sealed: field(json, b"\"sealed\":").unwrap_or(false),
    })
}

/// The stream that a PubAck or an error names.
pub(super) fn stream_in_reply(body: &[u8]) -> Option<Name> {
    let rest = after(body, b"\"stream\":\"")?;
    Some(Name::new(&rest[..memchr::memchr(b'"', rest)?]))
}

/// An advisory, which a capture shows only if someone subscribes to it.
pub(super) fn advisory(subject: &[u8], account: Option<Name>) -> Option<Entry> {
    const PREFIX: &str = "$JS.EVENT.ADVISORY.STREAM.";
    const ADVISORIES: [(&str, &str); 3] = [
        ("$JS.EVENT.ADVISORY.STREAM.DELETED", cause::STREAM_DELETED),
        ("$JS.EVENT.ADVISORY.STREAM.QUORUM_LOST", cause::QUORUM_LOST),
        (
            "$JS.EVENT.ADVISORY.STREAM.LEADER_ELECTED",
            cause::LEADER_CHANGED,
        ),
    ];
    if !subject.starts_with(PREFIX.as_bytes()) {
        return None;
    }
    ADVISORIES.iter().find_map(|(words, cause)| {
        let name = subject.strip_prefix(words.as_bytes())?.strip_prefix(b".")?;
        let scope = Scope::Stream {
            account,
            name: Name::new(name),
        };
        Some(Entry::Report(Report::decisive(
            Statement::new(cause, words),
            scope,
        )))
    })
}

fn field<T: DeserializeOwned>(json: &[u8], key: &[u8]) -> Option<T> {
    let mut values = serde_json::Deserializer::from_slice(after(json, key)?).into_iter();
    values.next()?.ok()
}

pub(super) fn after<'a>(text: &'a [u8], marker: &[u8]) -> Option<&'a [u8]> {
    Some(&text[find(text, marker)? + marker.len()..])
}
