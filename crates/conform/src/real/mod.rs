//! A real server as a peer, with one connection for the case and one for the API.
//!
//! Calls block on a single-threaded runtime.

mod api;
mod fence;
mod guard;
mod name;

use std::time::Duration;

use serde_json::{Map, Value};
use tokio::runtime::Runtime;
use tokio::time::Instant;

use super::connection::{Address, Connection};
use super::frames::{body_text, count_advisories, direct_get, publish, seen, subscriptions};
use super::inbox::ELECTIONS;
use super::readback;
use super::run::{Opened, Peer, Seen, Stop, Wanted};
use super::vector::{Case, Outgoing, STEP_DOWN, STREAM};
use super::{Interrupt, Pace};
use api::ApiClient;
pub(super) use api::read_answer;
use fence::Fence;
use name::Name;
use tidegate_model::nats::wire::ClientFrame;

/// Quiet time of the recordings on one server.
const QUIET_R1: Duration = Duration::from_millis(120);
/// Quiet time of the recordings on three servers.
const QUIET_R3: Duration = Duration::from_millis(250);
/// Quiet period once all expected replies and a `PONG` have arrived and more publishes follow. The
/// next step still detects a late reply.
const QUIET_SHORT: Duration = Duration::from_millis(25);
/// How long an expected reply may take on a slow machine.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long an API answer may take.
const API_TIMEOUT: Duration = Duration::from_secs(10);

/// A longer server or client delay invalidates the recording's timing.
const LATE: Duration = Duration::from_millis(20);

/// Advisory subject for stream leader elections.
const LEADER_ELECTED: &str = "$JS.EVENT.ADVISORY.STREAM.LEADER_ELECTED";

/// Maximum attempts, 100 ms apart, for a call that fails transiently.
const ATTEMPTS: u32 = 100;

/// Maximum attempts to delete a case's stream, each with the full timeout.
const DELETIONS: u32 = 20;

/// A running server.
pub struct Real {
    runtime: Runtime,
    address: Address,
    api: ApiClient,
    pace: Pace,
    /// Cases opened so far.
    opened: usize,
    /// The current stream name.
    name: Name,
    interrupt: Interrupt,
    case: Option<OpenCase>,
    /// Whether the last case had unexpected elections or excessive delays.
    was_disturbed: bool,
}

/// The running case.
struct OpenCase {
    connection: Connection,
    quiet: Duration,
    /// Sentinels, where a step is fenced.
    fence: Option<Fence>,
    /// Whether this run created the stream and may therefore delete it.
    created: bool,
    /// Expected elections, including the stream's first.
    elections: usize,
}

impl Real {
    /// Connects to the server.
    ///
    /// # Errors
    /// If it is unreachable or is not a NATS server with JetStream.
    pub fn connect(address: &Address, pace: Pace, interrupt: Interrupt) -> Result<Self, Stop> {
        let runtime = runtime()?;
        let api = runtime.block_on(ApiClient::connect(address))?;
        Ok(Self {
            runtime,
            address: address.clone(),
            api,
            pace,
            opened: 0,
            name: Name::placeholder(),
            interrupt,
            case: None,
            was_disturbed: false,
        })
    }

    /// The version reported by the server.
    pub fn version(&self) -> String {
        let version = self.api.info().get("version").and_then(Value::as_str);
        version.unwrap_or("unknown").to_owned()
    }

    /// Whether the server is the tidegate model.
    pub fn is_model(&self) -> bool {
        let built = self.api.info().get("go").and_then(Value::as_str);
        built.is_some_and(|built| built.starts_with("tidegate"))
    }

    /// Whether the server is part of a cluster.
    pub fn is_clustered(&self) -> bool {
        self.api.info().get("cluster").is_some()
    }

    /// Sleeps without doing any I/O.
    pub(super) fn pause(span: Duration) -> Result<(), Stop> {
        let runtime = runtime()?;
        runtime.block_on(async { tokio::time::sleep(span).await });
        Ok(())
    }

    /// An API call and its answer.
    fn call(&mut self, subject: &str, body: &[u8]) -> Result<Value, Stop> {
        let (subject, body) = (self.name.subject(subject), self.name.body(body));
        let call = self.api.call(&subject, &body, API_TIMEOUT);
        self.runtime.block_on(call)
    }

    /// Blocks on a future that uses the open case.
    fn with_case<T>(
        &mut self,
        work: impl AsyncFnOnce(&mut OpenCase) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        self.interrupt.check()?;
        let case = self.case.as_mut().ok_or_else(no_open_case)?;
        self.runtime.block_on(work(case))
    }

    /// Refuses to proceed if the case could publish to or delete an existing stream.
    fn check_unused(&mut self) -> Result<(), Stop> {
        for _ in 0..ATTEMPTS {
            match self.is_unused()? {
                Some(true) => return Ok(()),
                Some(false) => {
                    return Err(Stop::Surroundings(format!(
                        "stream `{STREAM}` or subjects `t.>` are already in use, and conform \
                         never modifies existing streams; use another server or account"
                    )));
                }
                None => self.wait(100)?,
            }
        }
        let why = "cannot list streams: the server has no JetStream leader or is overloaded";
        Err(Stop::Surroundings(why.to_owned()))
    }

    /// Whether the stream name and subjects are unused; `None` if temporarily unknown.
    fn is_unused(&mut self) -> Result<Option<bool>, Stop> {
        let info = self.call(&format!("STREAM.INFO.{STREAM}"), b"")?;
        let names = self.call("STREAM.NAMES", br#"{"subject":"t.>"}"#)?;
        let errors = [info.get("error"), names.get("error")];
        if errors.into_iter().flatten().any(is_transient) {
            return Ok(None);
        }
        let taken = names.get("streams").and_then(Value::as_array);
        Ok(Some(
            info.get("error").is_some() && taken.is_none_or(Vec::is_empty),
        ))
    }

    /// Deletes the stream, retrying until it is gone, since a busy cluster may time out.
    fn delete(&mut self) -> Result<(), Stop> {
        for _ in 0..DELETIONS {
            // The deletion may succeed even if the call times out.
            let _ = self.call(&format!("STREAM.DELETE.{STREAM}"), b"");
            if matches!(self.is_unused(), Ok(Some(true))) {
                return Ok(());
            }
            self.wait(100)?;
        }
        Err(Stop::Surroundings(format!(
            "the server failed to delete the test stream `{STREAM}`"
        )))
    }

    /// Creates the stream; a cluster that just started may need a few attempts.
    fn create(&mut self, case: &Case) -> Result<Opened, Stop> {
        let config = Value::Object(case.initial_config.clone()).to_string();
        let mut attempts = 0;
        loop {
            let answer = self.call(&format!("STREAM.CREATE.{STREAM}"), config.as_bytes())?;
            let Some(error) = answer.get("error") else {
                let level = answer.pointer("/config/metadata/_nats.req.level");
                return Ok(Opened::Created {
                    required_api_level: level.cloned(),
                });
            };
            attempts += 1;
            if !is_transient(error)
                || attempts > ATTEMPTS
                || case.create_error.as_ref() == Some(error)
            {
                return Ok(Opened::Refused(error.clone()));
            }
            self.wait(100)?;
        }
    }
}

fn no_open_case() -> Stop {
    Stop::Surroundings("no case is open".to_owned())
}

/// Transient errors: no response, no peers or leader yet, or the leftover directory of a recently
/// deleted stream.
fn is_transient(error: &Value) -> bool {
    matches!(
        error.get("err_code").and_then(Value::as_u64),
        None | Some(10005 | 10008 | 10009 | 10049)
    )
}

fn runtime() -> Result<Runtime, Stop> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Stop::Surroundings(format!("cannot start the async runtime: {error}")))
}

impl Peer for Real {
    fn open(&mut self, case: &Case) -> Result<Opened, Stop> {
        if self.pace == Pace::Fenced {
            self.name = Name::for_case(self.opened);
            self.opened += 1;
        }
        self.check_unused()?;
        for reach in guard::Reach::of(case) {
            let (subject, body) = reach.query();
            if let Some(why) = reach.conflict(&self.call(&subject, body.as_bytes())?) {
                return Err(Stop::Surroundings(why));
            }
        }
        let mut connection = self.runtime.block_on(Connection::open(&self.address))?;
        for (subject, id) in subscriptions(case) {
            connection.subscribe(&subject, &id)?;
        }
        if case.replicas > 1 {
            let elected = format!("{LEADER_ELECTED}.{STREAM}");
            connection.subscribe(&self.name.subject(&elected), ELECTIONS)?;
        }
        let fence = match self.pace {
            Pace::Quiet => None,
            Pace::Fenced => Some(Fence::behind(&mut connection, case, &self.name)?),
        };
        self.runtime.block_on(connection.fence())?;
        self.case = Some(OpenCase {
            connection,
            quiet: if case.replicas > 1 {
                QUIET_R3
            } else {
                QUIET_R1
            },
            fence,
            created: false,
            elections: usize::from(case.replicas > 1),
        });
        let opened = self.create(case)?;
        if matches!(opened, Opened::Created { .. }) {
            self.case.as_mut().ok_or_else(no_open_case)?.created = true;
            // On a cluster, wait for the leader's subject interest to propagate.
            match self.pace {
                Pace::Fenced => self.with_case(OpenCase::reach_stream)?,
                Pace::Quiet if case.replicas > 1 => Self::pause(QUIET_R3)?,
                Pace::Quiet => {}
            }
        }
        Ok(opened)
    }

    fn write(&mut self, messages: &[Outgoing]) -> Result<(), Stop> {
        let name = self.name.clone();
        self.with_case(async |case| {
            for message in messages {
                let message = publish(&name.message(message));
                case.connection.send(&ClientFrame::Publish(message));
            }
            case.sent().await
        })
    }

    fn direct_get(&mut self, subject: &str, body: &[u8]) -> Result<(), Stop> {
        let request = direct_get(&self.name.subject(subject), body)?;
        self.with_case(async |case| {
            case.connection.send(&ClientFrame::Publish(request));
            case.sent().await
        })
    }

    fn settle(&mut self, wanted: Wanted) -> Result<Seen, Stop> {
        let interrupt = self.interrupt.clone();
        let name = self.name.clone();
        self.with_case(async |case| {
            if case.fence.is_some() {
                let seen = case.settle_fenced(wanted).await?;
                let normalize =
                    |values: Vec<Value>| values.into_iter().map(|v| name.normalize(v)).collect();
                return Ok(Seen {
                    replies: normalize(seen.replies),
                    advisories: normalize(seen.advisories),
                });
            }
            let connection = &mut case.connection;
            let is_quick = case.quiet == QUIET_R1 && !wanted.whole_quiet_time;
            let mut quiet = if is_quick { QUIET_SHORT } else { case.quiet };
            let mut waited = Duration::ZERO;
            loop {
                interrupt.check()?;
                let before = connection.inbox.messages.len();
                connection.read_until_quiet(quiet).await?;
                let inbox = &mut connection.inbox;
                let is_moving = inbox.messages.len() > before;
                waited = if is_moving { quiet } else { waited + quiet };
                let advisories = count_advisories(&inbox.messages);
                let replies = inbox.messages.len() - advisories;
                let is_missing = replies + usize::from(inbox.closed) < wanted.replies
                    || advisories < wanted.advisories;
                if inbox.closed || !is_missing || waited >= TIMEOUT {
                    // A paused server is silent too, so check that it responds.
                    connection.fence().await?;
                    return Ok(seen(&mut connection.inbox));
                }
                quiet = case.quiet;
            }
        })
    }

    fn wait(&mut self, milliseconds: u64) -> Result<(), Stop> {
        let interrupt = self.interrupt.clone();
        let interrupted = async {
            loop {
                tokio::time::sleep(QUIET_R1).await;
                interrupt.check()?;
            }
        };
        let span = Duration::from_millis(milliseconds);
        let began = Instant::now();
        let waited = self
            .runtime
            .block_on(async { tokio::time::timeout(span, interrupted).await });
        if let Some(case) = &mut self.case {
            let lag = &mut case.connection.lag;
            *lag = began.elapsed().saturating_sub(span).max(*lag);
        }
        waited.unwrap_or(Ok(()))
    }

    fn update(&mut self, config: &Map<String, Value>) -> Result<Option<Value>, Stop> {
        let body = Value::Object(config.clone());
        self.api(&format!("STREAM.UPDATE.{STREAM}"), &body)
    }

    fn api(&mut self, subject: &str, body: &Value) -> Result<Option<Value>, Stop> {
        let answer = self.call(subject, body_text(body).as_bytes())?;
        let error = answer.get("error").cloned();
        if error.is_none() && subject.starts_with(STEP_DOWN) {
            self.case.as_mut().ok_or_else(no_open_case)?.elections += 1;
        }
        if error.is_none() && self.pace == Pace::Fenced && subject.starts_with(STEP_DOWN) {
            self.with_case(OpenCase::reach_stream)?;
            // The new leader accepts messages while it is still acking existing batches.
            Self::pause(QUIET_R3)?;
        }
        if error.is_none() && subject == format!("STREAM.CREATE.{STREAM}") {
            let case = self.case.as_mut().ok_or_else(no_open_case)?;
            case.created = true;
            case.elections += 1;
        }
        Ok(error)
    }

    fn stored(&mut self) -> Result<Value, Stop> {
        let stored = readback::stored(&mut |subject, body| self.call(subject, body))?;
        Ok(self.name.normalize(stored))
    }

    fn close(&mut self) -> Result<(), Stop> {
        let Some(case) = self.case.take() else {
            return Ok(());
        };
        let has_missed_sentinel = case.fence.is_some_and(|fence| fence.has_missed_sentinel);
        let is_late = self.pace == Pace::Quiet && case.connection.lag > LATE;
        self.was_disturbed =
            has_missed_sentinel || is_late || case.connection.inbox.elections > case.elections;
        drop(case.connection);
        if case.created { self.delete() } else { Ok(()) }
    }

    fn was_disturbed(&self) -> bool {
        self.was_disturbed
    }
}
