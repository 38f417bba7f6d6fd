//! Creates or reuses the streams under test, and deletes those that the run created.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_nats::Subscriber;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::connection::connect::{Connection, Connector};
use crate::connection::preflight::{check_cleanup, explain_limit};
use crate::error::{LiveError, clean};
use crate::interrupt::Interrupts;
use crate::soak::Bounding;
use crate::streams::existing::compare;
use crate::streams::guard::Removal;
use crate::streams::leftover::is_leftover;
use tidegate_core::units::Bytes;
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_scenario::{Spec, StreamSettings};

/// Timeout for a pending stream creation or deletion after a signal.
const GRACE: Duration = Duration::from_secs(5);

/// The metadata that marks a stream as created by a run: the run's inbox, and whether it belongs to a study.
pub(super) const OWNER_KEY: &str = "tidegate.run";
pub(super) const STUDY_KEY: &str = "tidegate.study";

/// Describes the call in error messages.
const CREATING: &str = "creating the stream";
/// A standalone server supports only one replica (JSStreamReplicasNotSupportedErr).
const NO_REPLICAS: u64 = 10_074;
/// No set of servers can hold the stream (JSClusterNoPeersErrF).
const NO_PEERS: u64 = 10_005;
/// The request has an unknown or mistyped setting (JSInvalidJSONErr).
const INVALID_JSON: u64 = 10_025;

/// Servers and streams, ready for a run.
pub struct Target {
    connector: Connector,
    connection: Connection,
    streams: Vec<TargetStream>,
    /// The server settings in which an existing stream must match. `None` means all.
    required: Option<Vec<String>>,
    keep_reason: OnceLock<String>,
    /// An inbox that identifies this target in its streams' metadata. A study subscribes to it while it lives.
    owner: String,
    presence: Option<Subscriber>,
    runs: AtomicU64,
    soak_limit: Option<Bytes>,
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
    /// The configuration and state that the server reported before the run.
    pub(crate) config: Value,
    pub(crate) state: Value,
    /// The name of the server that led it then.
    pub(crate) leader: Option<String>,
    /// Where its replicas were then.
    pub(crate) cluster: Value,
}

impl TargetStream {
    /// Whether a run of tidegate created it, this one or another.
    pub fn is_test_stream(&self) -> bool {
        self.config["metadata"][OWNER_KEY].is_string()
    }

    /// If tidegate created the stream, the first of several remedies for its being in the way. Otherwise nothing.
    pub fn deletion_advice(&self) -> String {
        if self.is_test_stream() {
            format!(
                "tidegate created it, so delete it with `nats stream rm {}` if no run uses it, or ",
                self.name
            )
        } else {
            String::new()
        }
    }

    /// Describes a stream from the server's info response.
    fn from_info(name: &str, created: bool, info: &Value) -> Self {
        Self {
            name: name.to_owned(),
            created,
            last_sequence: info["state"]["last_seq"].as_u64().unwrap_or(0),
            removal: if created {
                Removal::default()
            } else {
                Removal::from_stream(info)
            },
            config: info["config"].clone(),
            state: info["state"].clone(),
            cluster: info["cluster"].clone(),
            leader: info["cluster"]["leader"].as_str().map(str::to_owned),
        }
    }

    /// Whether a limit on its size, messages or age is set.
    pub fn has_limits(&self) -> bool {
        ["max_bytes", "max_msgs", "max_msgs_per_subject", "max_age"]
            .iter()
            .any(|setting| self.limit(setting).is_some())
    }

    pub(crate) fn is_work_queue(&self) -> bool {
        self.config["retention"] == "workqueue"
    }

    /// Whether consumers' acks remove messages.
    pub(crate) fn removes_consumed(&self) -> bool {
        self.is_work_queue() || self.config["retention"] == "interest"
    }

    /// The value of a numeric limit, if it is set.
    pub(crate) fn limit(&self, setting: &str) -> Option<u64> {
        self.config[setting].as_u64().filter(|limit| *limit > 0)
    }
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
        Self::prepare_matching(connector, streams, None, interrupts).await
    }

    /// Like [`Target::prepare_unless_interrupted`]. If `required` is given, an existing stream has to match
    /// only in those server settings.
    ///
    /// # Errors
    /// See [`Target::prepare_unless_interrupted`].
    pub async fn prepare_matching(
        connector: Connector,
        streams: &[StreamSettings],
        required: Option<Vec<String>>,
        interrupts: &mut Interrupts,
    ) -> Result<Result<Self, u8>, LiveError> {
        Self::prepare_for(connector, streams, required, None, None, interrupts).await
    }

    /// Like [`Target::prepare_matching`]. If the run belongs to a `study`, it first deletes the streams that a
    /// killed study left behind, and marks its own so that a later one can do the same. In a `soak` test, it
    /// limits the size of the streams that it creates.
    ///
    /// # Errors
    /// See [`Target::prepare_unless_interrupted`].
    pub async fn prepare_for(
        connector: Connector,
        streams: &[StreamSettings],
        required: Option<Vec<String>>,
        study: Option<&Spec>,
        soak: Option<Bounding<'_>>,
        interrupts: &mut Interrupts,
    ) -> Result<Result<Self, u8>, LiveError> {
        let connecting = async {
            let connection = connector.connect().await?;
            let mut target = Self::without_streams(connector, connection);
            if let Some(scenario) = study {
                target.remove_leftovers(streams, scenario).await?;
                let presence = target.connection.client.subscribe(target.owner.clone());
                target.presence = presence.await.ok();
            }
            if let Some(soak) = soak {
                target.soak_limit = soak.limit(&target.connection, streams).await;
            }
            Ok::<_, LiveError>(target)
        };
        let mut target = tokio::select! {
            biased;
            signal = interrupts.next() => return Ok(Err(signal)),
            target = connecting => target?,
        };
        target.required = required;
        let stop = Cell::new(false);
        let (signal, created) = {
            let creating = target.make(streams, &stop);
            tokio::pin!(creating);
            tokio::select! {
                biased;
                signal = interrupts.next() => {
                    stop.set(true);
                    let creating = tokio::time::timeout(GRACE, creating);
                    let created = unless_interrupted(interrupts, creating).await;
                    (Some(signal), created.and_then(Result::ok))
                }
                created = &mut creating => (None, Some(created)),
            }
        };
        let Some(signal) = signal else {
            return match created {
                Some(Err(error)) => target.remove().await.and(Err(error)),
                _ => Ok(Ok(target)),
            };
        };
        let unknown =
            created.is_none_or(|created| matches!(created, Err(LiveError::NoAnswer { .. })));
        // Do not delete the stream in progress, since it may have existed before the run.
        let begun = streams.get(target.streams.len()).filter(|_| unknown);
        let created = target
            .created_streams()
            .map(|stream| stream.name.clone())
            .collect();
        let mut left = match unless_interrupted(interrupts, target.remove()).await {
            Some(Ok(())) => Vec::new(),
            Some(Err(LiveError::Remains { streams, .. })) => streams,
            Some(Err(error)) => return Err(error),
            None => created,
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

    async fn remove_leftovers(
        &self,
        streams: &[StreamSettings],
        scenario: &Spec,
    ) -> Result<(), LiveError> {
        for StreamSettings { name, .. } in streams {
            let (subject, nothing) = (format!("STREAM.INFO.{name}"), json!({}));
            let info = match self
                .connection
                .call("reading the stream", &subject, &nothing)
                .await
            {
                Err(error) if error.is_stream_not_found() => continue,
                info => info?,
            };
            let stream = TargetStream::from_info(name, false, &info);
            if is_leftover(self, &stream, scenario).await {
                self.delete_stream(&stream).await?;
            }
        }
        Ok(())
    }

    /// An ID for the payloads of a run. The streams may hold messages from other runs, even with the same seed.
    pub(crate) fn next_run_id(&self) -> u64 {
        run_id(&self.owner, self.runs.fetch_add(1, Ordering::Relaxed))
    }

    fn without_streams(connector: Connector, connection: Connection) -> Self {
        Self {
            owner: connection.client.new_inbox(),
            presence: None,
            runs: AtomicU64::new(0),
            soak_limit: None,
            connector,
            connection,
            streams: Vec::new(),
            required: None,
            keep_reason: OnceLock::new(),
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
            let settings = StreamSettings {
                max_bytes: self.soak_limit.or(settings.max_bytes),
                ..settings.clone()
            };
            let stream = self.create_stream(&settings).await?;
            self.streams.push(stream);
        }
        Ok(())
    }

    /// The streams that this run created.
    pub(crate) fn created_streams(&self) -> impl Iterator<Item = &TargetStream> {
        self.streams.iter().filter(|stream| stream.created)
    }

    async fn create_stream(&self, settings: &StreamSettings) -> Result<TargetStream, LiveError> {
        let connection = &self.connection;
        let name = settings.name.as_str();
        let mut config = settings.server_config();
        tidegate_scenario::resolve_stream_config(&mut config)
            .map_err(|why| LiveError::system(CREATING, why))?;
        let info = format!("STREAM.INFO.{name}");
        let (created, answer) = match connection
            .call("reading the stream", &info, &json!({}))
            .await
        {
            Ok(answer) => (false, answer),
            Err(error) if error.is_stream_not_found() => {
                check_cleanup(self, name).await?;
                let create = format!("STREAM.CREATE.{name}");
                let mut wanted = config.clone();
                // Enables read-back without consumers. Existing streams do not need it.
                wanted["allow_direct"] = Value::Bool(true);
                // Marks the owner and makes the configuration unique. Creation is idempotent, so two
                // runs would otherwise both own the stream and the first to finish would delete it.
                wanted["metadata"] = json!({
                    "tidegate": env!("CARGO_PKG_VERSION"),
                    OWNER_KEY: self.owner,
                });
                if self.presence.is_some() {
                    wanted["metadata"][STUDY_KEY] = "true".into();
                }
                let answer = connection.call(CREATING, &create, &wanted).await;
                match answer {
                    Ok(answer) => (true, answer),
                    Err(LiveError::Api { code, .. }) if is(code, ErrorCode::StreamNameInUse) => {
                        let nothing = json!({});
                        let existing = connection.call("reading the stream", &info, &nothing);
                        (false, existing.await?)
                    }
                    Err(error) => return Err(explain(connection, settings, error).await),
                }
            }
            Err(error) => return Err(error),
        };
        let stream = TargetStream::from_info(name, created, &answer);
        if created && let Some(config) = config.as_object_mut() {
            // The server may normalise these, and the run has replaced the metadata.
            config.retain(|setting, _| !settings.extra.contains_key(setting));
        }
        if let Err(error) = compare(name, &config, &stream.config, self.required.as_deref()) {
            // The stream is unusable if the server ignored a setting.
            if stream.created {
                let removed = self.delete_stream(&stream).await;
                leftover_error(vec![stream.name], removed.err())?;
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

    /// The `max_bytes` that a soak test gave the streams that it created.
    pub fn soak_limit(&self) -> Option<Bytes> {
        self.soak_limit
            .filter(|_| self.created_streams().next().is_some())
    }

    /// Why the streams that the run created should not be deleted: they may hold other clients' messages.
    pub fn keep_reason(&self) -> Option<&str> {
        self.keep_reason.get().map(String::as_str)
    }

    pub(crate) fn keep(&self, is_certain: bool) {
        let Some(first) = self.created_streams().next() else {
            return;
        };
        let verb = if is_certain {
            "published"
        } else {
            "may have published"
        };
        let others = if self.streams.len() > 1 {
            " or another stream of the run"
        } else {
            ""
        };
        self.keep_reason.get_or_init(|| {
            format!(
                "other clients {verb} to stream {}{others}, so nothing was deleted",
                first.name
            )
        });
    }

    /// The current state of a stream, or null if it is a memory stream that a restart has erased.
    pub(crate) async fn state_of(&self, stream: &TargetStream) -> Result<Value, LiveError> {
        match self
            .connection
            .call(
                "reading the stream",
                &format!("STREAM.INFO.{}", stream.name),
                &json!({}),
            )
            .await
        {
            Err(error) if error.is_stream_not_found() && stream.config["storage"] == "memory" => {
                Ok(Value::Null)
            }
            info => Ok(info?["state"].clone()),
        }
    }

    /// Deletes the streams that this run created.
    ///
    /// # Errors
    /// Returns [`LiveError::Remains`] if any deletion fails.
    pub async fn remove(self) -> Result<(), LiveError> {
        let mut streams = Vec::new();
        let mut first = None;
        for stream in self.created_streams() {
            // After one timeout, skip the remaining requests.
            if !matches!(first, Some(LiveError::NoAnswer { .. })) {
                let Err(error) = self.delete_stream(stream).await else {
                    continue;
                };
                first.get_or_insert(error);
            }
            streams.push(stream.name.clone());
        }
        leftover_error(streams, first)
    }

    /// Like [`Target::remove`], but gives up after a short timeout or another signal.
    ///
    /// # Errors
    /// See [`Target::remove`].
    pub async fn remove_soon(self, interrupts: &mut Interrupts) -> Result<(), LiveError> {
        let created: Vec<_> = self
            .created_streams()
            .map(|stream| stream.name.clone())
            .collect();
        let removing = tokio::time::timeout(GRACE, self.remove());
        match unless_interrupted(interrupts, removing).await {
            Some(Ok(removed)) => removed,
            Some(Err(_)) | None if created.is_empty() => Ok(()),
            Some(Err(_)) | None => Err(LiveError::Remains {
                streams: created,
                reason: "stopped waiting for the server after an interrupt".to_owned(),
            }),
        }
    }

    async fn delete_stream(&self, stream: &TargetStream) -> Result<(), LiveError> {
        let delete = format!("STREAM.DELETE.{}", stream.name);
        let answer = self
            .connection
            .call("deleting the stream", &delete, &json!({}))
            .await;
        match answer {
            // Already deleted.
            Err(error) if error.is_stream_not_found() => Ok(()),
            removed => removed.map(drop),
        }
    }
}

/// The ID of the run with this number on the target of `owner`.
pub(super) fn run_id(owner: &str, number: u64) -> u64 {
    xxh3_64_with_seed(owner.as_bytes(), number)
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

fn leftover_error(streams: Vec<String>, reason: Option<LiveError>) -> Result<(), LiveError> {
    reason.map_or(Ok(()), |reason| {
        let reason = reason.to_string();
        Err(LiveError::Remains { streams, reason })
    })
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
            let owner = describe_owner(connection, &settings.subjects).await;
            format!(
                "its subjects overlap those of {owner}; change stream.subjects and \
                 publishers.0.subject"
            )
        }
        NO_REPLICAS => {
            format!("{description}; set stream.replicas to 1, or point --servers at a cluster")
        }
        NO_PEERS if settings.placement.is_some() => {
            format!("{description}; change stream.placement")
        }
        INVALID | INVALID_JSON => description.clone(),
        _ => return explain_limit(&settings.name, error),
    };
    LiveError::RefusedStream {
        stream: settings.name.clone(),
        reason,
    }
}

/// Describes the stream that owns one of these subjects.
async fn describe_owner(connection: &Connection, subjects: &[String]) -> String {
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
