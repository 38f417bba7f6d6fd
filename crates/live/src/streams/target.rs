//! Creates or reuses the streams under test, and deletes those that the run created.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};

use crate::connection::connect::{Connection, Connector};
use crate::connection::preflight::{check_cleanup, limit_advice};
use crate::error::{LiveError, clean};
use crate::interrupt::Interrupts;
use crate::streams::guard::Removal;
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_scenario::{Discard, PersistMode, Storage, StreamSettings};

/// Timeout for a pending stream creation or deletion after a signal.
const GRACE: Duration = Duration::from_secs(5);

/// Describes the call in error messages.
const CREATING: &str = "creating the stream";
/// A standalone server supports only one replica (JSStreamReplicasNotSupportedErr).
const NO_REPLICAS: u64 = 10_074;

/// Servers and streams, ready for a run.
pub struct Target {
    connector: Connector,
    connection: Connection,
    streams: Vec<TargetStream>,
}

/// One stream of a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TargetStream {
    /// The stream name.
    pub name: String,
    /// Whether this run created it.
    pub created: bool,
    /// Last stream sequence before the run.
    pub last_sequence: u64,
    /// How the run could remove existing messages.
    pub(crate) removal: Removal,
}

impl Target {
    /// Connects to one of `servers` and creates the streams, reusing existing ones that match.
    ///
    /// # Errors
    /// Fails if the server is unreachable or too old, JetStream is disabled, permission is denied, or an
    /// existing stream has a different configuration.
    pub async fn prepare(
        servers: &[String],
        streams: &[StreamSettings],
    ) -> Result<Self, LiveError> {
        let connector = Connector::new(servers)?;
        let connection = connector.connect().await?;
        let mut target = Self::without_streams(connector, connection);
        match target.make(streams, &Cell::new(false)).await {
            Ok(()) => Ok(target),
            Err(error) => target.remove().await.and(Err(error)),
        }
    }

    /// Like [`Target::prepare`], using `connector`. On a signal, deletes the streams created so far and
    /// returns the signal number.
    ///
    /// # Errors
    /// See [`Target::prepare`]. Also fails if a stream may remain after a signal.
    pub async fn prepare_unless_interrupted(
        connector: Connector,
        streams: &[StreamSettings],
        interrupts: &mut Interrupts,
    ) -> Result<Result<Self, u8>, LiveError> {
        let connection = tokio::select! {
            biased;
            signal = interrupts.next() => return Ok(Err(signal)),
            connection = connector.connect() => connection?,
        };
        let mut target = Self::without_streams(connector, connection);
        let stop = Cell::new(false);
        let (signal, made) = {
            let making = target.make(streams, &stop);
            tokio::pin!(making);
            tokio::select! {
                biased;
                signal = interrupts.next() => {
                    stop.set(true);
                    let making = tokio::time::timeout(GRACE, making);
                    let made = unless_interrupted(interrupts, making).await;
                    (Some(signal), made.and_then(Result::ok))
                }
                made = &mut making => (None, Some(made)),
            }
        };
        let Some(signal) = signal else {
            return match made {
                Some(Err(error)) => target.remove().await.and(Err(error)),
                _ => Ok(Ok(target)),
            };
        };
        let unknown = made.is_none_or(|made| matches!(made, Err(LiveError::NoAnswer { .. })));
        // Do not delete the stream in progress, since it may have existed before the run.
        let begun = streams.get(target.streams.len()).filter(|_| unknown);
        let made = target.made().map(|stream| stream.name.clone()).collect();
        let mut left = match unless_interrupted(interrupts, target.remove()).await {
            Some(Ok(())) => Vec::new(),
            Some(Err(LiveError::Remains { streams, .. })) => streams,
            Some(Err(error)) => return Err(error),
            None => made,
        };
        left.extend(begun.map(|settings| settings.name.clone()));
        if left.is_empty() {
            return Ok(Err(signal));
        }
        Err(LiveError::Remains {
            streams: left,
            reason: "interrupted while creating streams".to_owned(),
        })
    }

    const fn without_streams(connector: Connector, connection: Connection) -> Self {
        Self {
            connector,
            connection,
            streams: Vec::new(),
        }
    }

    /// Creates the streams in order until `stop` is set.
    async fn make(
        &mut self,
        streams: &[StreamSettings],
        stop: &Cell<bool>,
    ) -> Result<(), LiveError> {
        for settings in streams {
            if stop.get() {
                break;
            }
            let stream = self.make_one(settings).await?;
            self.streams.push(stream);
        }
        Ok(())
    }

    /// The streams that this run created.
    fn made(&self) -> impl Iterator<Item = &TargetStream> {
        self.streams.iter().filter(|stream| stream.created)
    }

    async fn make_one(&self, settings: &StreamSettings) -> Result<TargetStream, LiveError> {
        let connection = &self.connection;
        let name = settings.name.as_str();
        let config = stream_config(settings);
        let info = format!("STREAM.INFO.{name}");
        let (created, answer) = match connection
            .call("reading the stream", &info, &json!({}))
            .await
        {
            Ok(answer) => (false, answer),
            Err(LiveError::Api { code, .. }) if is_not_found(code) => {
                check_cleanup(self, name).await?;
                let create = format!("STREAM.CREATE.{name}");
                let mut wanted = config.clone();
                // Enables read-back without consumers. Existing streams do not need it.
                wanted["allow_direct"] = Value::Bool(true);
                // Marks the owner and makes the configuration unique. Creation is idempotent, so two
                // runs would otherwise both own the stream and the first to finish would delete it.
                wanted["metadata"] = json!({
                    "tidegate": env!("CARGO_PKG_VERSION"),
                    "tidegate.run": connection.client.new_inbox(),
                });
                let answer = connection.call(CREATING, &create, &wanted).await;
                match answer {
                    Ok(answer) => (true, answer),
                    Err(LiveError::Api { code, .. }) if is(code, ErrorCode::StreamNameInUse) => {
                        let nothing = json!({});
                        let there = connection.call("reading the stream", &info, &nothing);
                        (false, there.await?)
                    }
                    Err(error) => return Err(explain(connection, settings, error).await),
                }
            }
            Err(error) => return Err(error),
        };
        let stream = TargetStream {
            name: name.to_owned(),
            created,
            last_sequence: answer["state"]["last_seq"].as_u64().unwrap_or(0),
            removal: match created {
                true => Removal::default(),
                false => Removal::from_stream(&answer),
            },
        };
        if let Err(error) = compare(name, &config, &answer["config"]) {
            // The stream is unusable if the server ignored a setting.
            if stream.created {
                let removed = self.remove_one(&stream).await;
                remains(vec![stream.name], removed.err())?;
            }
            return Err(error);
        }
        Ok(stream)
    }

    /// Opens further connections to the same servers.
    pub const fn connector(&self) -> &Connector {
        &self.connector
    }

    /// The control connection.
    pub const fn connection(&self) -> &Connection {
        &self.connection
    }

    /// The streams (at least one). Publishers are assigned to them round-robin.
    pub fn streams(&self) -> &[TargetStream] {
        &self.streams
    }

    /// The first stream, which faults and probes target.
    pub fn first_stream(&self) -> &str {
        self.streams.first().map_or("", |stream| &stream.name)
    }

    /// Whether this run created all of the streams.
    pub fn created(&self) -> bool {
        self.streams.iter().all(|stream| stream.created)
    }

    /// Deletes the streams that this run created.
    ///
    /// # Errors
    /// Returns [`LiveError::Remains`] if any deletion fails.
    pub async fn remove(self) -> Result<(), LiveError> {
        let mut streams = Vec::new();
        let mut first = None;
        for stream in self.made() {
            // After one timeout, skip the remaining requests.
            if !matches!(first, Some(LiveError::NoAnswer { .. })) {
                let Err(error) = self.remove_one(stream).await else {
                    continue;
                };
                first.get_or_insert(error);
            }
            streams.push(stream.name.clone());
        }
        remains(streams, first)
    }

    /// Like [`Target::remove`], but gives up after a short timeout or another signal.
    ///
    /// # Errors
    /// See [`Target::remove`].
    pub async fn remove_soon(self, interrupts: &mut Interrupts) -> Result<(), LiveError> {
        let made: Vec<_> = self.made().map(|stream| stream.name.clone()).collect();
        let removing = tokio::time::timeout(GRACE, self.remove());
        match unless_interrupted(interrupts, removing).await {
            Some(Ok(removed)) => removed,
            Some(Err(_)) | None if made.is_empty() => Ok(()),
            Some(Err(_)) | None => Err(LiveError::Remains {
                streams: made,
                reason: "stopped waiting for the server after an interrupt".to_owned(),
            }),
        }
    }

    async fn remove_one(&self, stream: &TargetStream) -> Result<(), LiveError> {
        let delete = format!("STREAM.DELETE.{}", stream.name);
        let answer = self
            .connection
            .call("deleting the stream", &delete, &json!({}))
            .await;
        match answer {
            // Already deleted.
            Err(LiveError::Api { code, .. }) if is_not_found(code) => Ok(()),
            removed => removed.map(drop),
        }
    }
}

/// Returns the output of `work`, or `None` if another signal arrives first.
async fn unless_interrupted<T>(
    interrupts: &mut Interrupts,
    work: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        _ = interrupts.next() => None,
        done = work => Some(done),
    }
}

fn remains(streams: Vec<String>, reason: Option<LiveError>) -> Result<(), LiveError> {
    reason.map_or(Ok(()), |reason| {
        let reason = reason.to_string();
        Err(LiveError::Remains { streams, reason })
    })
}

fn is_not_found(code: u64) -> bool {
    is(code, ErrorCode::StreamNotFound)
}

fn is(code: u64, error: ErrorCode) -> bool {
    code == u64::from(error.number())
}

/// Adds advice to creation errors that a scenario change can fix. Other errors pass through.
async fn explain(
    connection: &Connection,
    settings: &StreamSettings,
    error: LiveError,
) -> LiveError {
    const OVERLAP: u64 = ErrorCode::SubjectsOverlap.number() as u64;
    const INVALID: u64 = ErrorCode::InvalidConfiguration.number() as u64;
    let LiveError::Api {
        code, description, ..
    } = &error
    else {
        return error;
    };
    let reason = match *code {
        OVERLAP => {
            let whose = taken_by(connection, &settings.subjects).await;
            format!(
                "its subjects overlap those of {whose}; change stream.subjects and \
                 publishers.0.subject, or delete that stream"
            )
        }
        NO_REPLICAS => {
            format!("{description}; set stream.replicas to 1, or point --servers at a cluster")
        }
        INVALID => description.clone(),
        code => match limit_advice(code) {
            Some(advice) => format!("{description}; {advice}"),
            None => return error,
        },
    };
    LiveError::RefusedStream {
        stream: settings.name.clone(),
        reason,
    }
}

/// Describes the stream that owns one of these subjects.
async fn taken_by(connection: &Connection, subjects: &[String]) -> String {
    for subject in subjects {
        let named = json!({ "subject": subject });
        let answer = connection.call(CREATING, "STREAM.NAMES", &named).await;
        if let Some(name) = answer
            .ok()
            .as_ref()
            .and_then(|it| it["streams"][0].as_str())
        {
            return format!("stream {}", clean(name));
        }
    }
    "another stream".to_owned()
}

/// Builds the creation request from the scenario, leaving other settings at the server's defaults.
///
/// `allow_atomic` is included only if required, since it is harmless on an existing stream. So is
/// `persist_mode`, which servers before 2.12 do not support.
fn stream_config(settings: &StreamSettings) -> Value {
    let limit =
        |limit: Option<u64>| limit.map_or(-1, |limit| i64::try_from(limit).unwrap_or(i64::MAX));
    let mut config = json!({
        "name": settings.name,
        "subjects": settings.subjects,
        "retention": "limits",
        "storage": match settings.storage {
            Storage::File => "file",
            Storage::Memory => "memory",
        },
        "num_replicas": settings.replicas,
        "discard": match settings.discard {
            Discard::Old => "old",
            Discard::New => "new",
        },
        "max_msgs": limit(settings.max_messages),
        "max_bytes": limit(settings.max_bytes.map(|bytes| bytes.0)),
        "max_msg_size": limit(settings.max_message_size.map(|bytes| bytes.0)),
        "max_msgs_per_subject": limit(settings.max_messages_per_subject),
        "discard_new_per_subject": settings.discard_new_per_subject,
        "duplicate_window": settings.duplicate_window.0.as_nanos(),
        "allow_batched": settings.allow_batched,
        "no_ack": settings.no_ack,
    });
    if settings.allow_atomic {
        config["allow_atomic"] = Value::Bool(true);
    }
    if settings.persist_mode == PersistMode::Async {
        config["persist_mode"] = json!(ASYNC);
    }
    config
}

/// Maps a server setting to its key under `[stream]`, if it has one.
pub(crate) fn key_of(setting: &str) -> Option<&'static str> {
    const KEYS: [(&str, &str); 13] = [
        ("allow_atomic", "allow_atomic"),
        ("discard", "discard"),
        ("discard_new_per_subject", "discard_new_per_subject"),
        ("duplicate_window", "duplicate_window"),
        ("max_bytes", "max_bytes"),
        ("max_msg_size", "max_message_size"),
        ("max_msgs", "max_messages"),
        ("max_msgs_per_subject", "max_messages_per_subject"),
        ("no_ack", "no_ack"),
        ("num_replicas", "replicas"),
        ("persist_mode", "persist_mode"),
        ("storage", "storage"),
        ("subjects", "subjects"),
    ];
    let mut keys = KEYS.into_iter();
    keys.find_map(|(known, key)| (known == setting).then_some(key))
}

/// The persist mode that writes in the background. By default a stream writes before it acks.
const ASYNC: &str = "async";

/// Checks a stream's actual configuration against the scenario.
fn compare(name: &str, wanted: &Value, found: &Value) -> Result<(), LiveError> {
    // The server omits zero values.
    let found_value = |key: &str, like: &Value| match (&found[key], like) {
        (Value::Null, Value::Bool(_)) => Value::Bool(false),
        (value, _) => value.clone(),
    };
    if wanted["allow_batched"] == Value::Bool(true) && found["allow_batched"] != Value::Bool(true) {
        return Err(LiveError::NoBatches {
            stream: name.to_owned(),
        });
    }
    let other = |setting, difference| LiveError::OtherStream {
        stream: name.to_owned(),
        difference,
        key: key_of(setting),
    };
    let asynchronous = |config: &Value| config["persist_mode"] == ASYNC;
    if asynchronous(found) && !asynchronous(wanted) {
        let difference = "persist_mode is \"async\", not the default".to_owned();
        return Err(other("persist_mode", difference));
    }
    for (key, value) in wanted.as_object().into_iter().flatten() {
        let found = found_value(key, value);
        let equal = match (value, &found) {
            (Value::Array(_), Value::Array(_)) => words(value) == words(&found),
            _ => *value == found,
        };
        if !equal {
            let [found, wanted] = [&found, value].map(|value| as_in_files(key, value));
            return Err(other(key, format!("{key} is {found}, not {wanted}")));
        }
    }
    // Scenarios cannot set these, and both make the stream's contents differ from what was published.
    for key in ["max_age", "subject_transform"] {
        let set = &found[key];
        if !set.is_null() && *set != 0 {
            let set = clean(&set.to_string());
            let difference = format!("{key} is {set}, which tidegate does not support");
            return Err(other(key, difference));
        }
    }
    Ok(())
}

/// Formats a server value in scenario syntax.
fn as_in_files(key: &str, value: &Value) -> String {
    match value.as_u64().filter(|_| key == "duplicate_window") {
        Some(nanoseconds) => format!("\"{}\"", Span(Time::from_nanos(nanoseconds))),
        None => clean(&value.to_string()),
    }
}

fn words(list: &Value) -> BTreeSet<&str> {
    let items = list.as_array().into_iter().flatten();
    items.filter_map(Value::as_str).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn difference(change: impl FnOnce(&mut Value)) -> Option<LiveError> {
        let wanted = stream_config(&StreamSettings {
            subjects: vec!["a".to_owned(), "b".to_owned()],
            ..StreamSettings::default()
        });
        let mut found = wanted.clone();
        change(&mut found);
        compare("S", &wanted, &found).err()
    }

    #[test]
    fn an_equal_stream_is_taken_whatever_the_order_and_what_is_left_out() {
        let found = difference(|found| {
            found["subjects"] = json!(["b", "a"]);
            found["no_ack"] = Value::Null;
            found["metadata"] = json!({ "x": "y" });
            found["allow_atomic"] = json!(true);
        });
        assert_eq!(found, None);
    }

    #[test]
    fn a_stream_that_writes_in_the_background_is_another() {
        let error = difference(|found| found["persist_mode"] = json!("async"));
        let text = error.unwrap().to_string();
        assert!(
            text.contains("persist_mode is \"async\", not the default"),
            "{text}"
        );
        assert_eq!(
            difference(|found| found["persist_mode"] = json!("default")),
            None
        );
    }

    #[test]
    fn the_first_difference_is_named() {
        let error = difference(|found| found["num_replicas"] = json!(3));
        assert!(
            error
                .unwrap()
                .to_string()
                .contains("num_replicas is 3, not 1")
        );
        let error = difference(|found| found["max_msgs"] = json!(7)).unwrap();
        let text = error.to_string();
        assert!(
            text.contains("change stream.max_messages, or choose"),
            "{text}"
        );
        let error = difference(|found| found["retention"] = json!("workqueue")).unwrap();
        let text = error.to_string();
        assert!(
            text.contains("not \"limits\"; choose another name"),
            "{text}"
        );
        let error = difference(|found| found["subjects"] = json!(["a"]));
        assert!(matches!(error, Some(LiveError::OtherStream { .. })));
        let error = difference(|found| found["allow_batched"] = Value::Null);
        assert!(matches!(error, Some(LiveError::NoBatches { .. })));
    }
}
