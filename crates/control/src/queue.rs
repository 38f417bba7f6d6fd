//! The streams, subjects and timing that coordinators and workers agree on.

use std::time::Duration;

use async_nats::{Client, HeaderMap, Message, Request, RequestErrorKind};
use bytes::Bytes;
use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tidegate_live::{Connection, Connector, LiveError};
use tokio::time::{Instant, timeout};

use crate::JobError;

pub(crate) const STREAM: &str = "TIDEGATE_JOBS";
pub(crate) const CONSUMER: &str = "workers";
pub(crate) const JOBS: &str = "_TIDEGATE.jobs";
/// One of the workers answers here, with its [`Presence`].
pub(crate) const WORKERS: &str = "_TIDEGATE.workers";
pub(crate) const VERSION_HEADER: &str = "Tidegate-Version";
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A worker or coordinator that is silent for this long counts as dead.
pub(crate) const LEASE: Duration = Duration::from_secs(5);
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);
/// How long to wait for workers to appear, or for the control server to recover.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

const STREAM_NOT_FOUND: u64 = 10_059;
const MESSAGE_NOT_FOUND: u64 = 10_037;

/// What a worker says about itself. Every version must be able to read this.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Presence {
    pub(crate) version: String,
    /// It is waiting for a ticket.
    pub(crate) is_idle: bool,
}

/// Identifies a job.
#[derive(Clone)]
pub(crate) struct JobId {
    /// The ID of its coordinator's session.
    pub(crate) run: String,
    pub(crate) number: u64,
    pub(crate) is_load: bool,
}

impl JobId {
    pub(crate) fn subject(&self) -> String {
        let kind = if self.is_load { "load" } else { "simulation" };
        format!("{JOBS}.{}.{kind}.{}", self.run, self.number)
    }

    pub(crate) fn parse(subject: &str) -> Option<Self> {
        let ["", run, kind, number] =
            subject.strip_prefix(JOBS)?.split('.').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        run.bytes()
            .all(|byte| byte.is_ascii_alphanumeric())
            .then_some(Self {
                run: run.to_owned(),
                number: number.parse().ok()?,
                is_load: kind == "load",
            })
    }

    /// Where the worker of a load job takes directives.
    pub(crate) fn worker_subject(&self) -> String {
        format!("{}.{}", coordinator_subject(&self.run), self.number)
    }
}

pub(crate) fn coordinator_subject(run: &str) -> String {
    format!("_TIDEGATE.run.{run}")
}

/// The object store in which a coordinator of an earlier release expects its results.
pub(crate) fn bucket(run: &str) -> String {
    format!("TIDEGATE_RUN_{run}")
}

/// Connects to the control server, and checks the permissions whose absence would only show as timeouts.
pub(crate) async fn connect(control: &Connector) -> Result<Connection, JobError> {
    let connection = control.connect().await.map_err(JobError::control)?;
    let subject = coordinator_subject("check");
    connection.check_permission(&subject).await.map_err(|_| {
        JobError::control(
            "permission denied; allow this user to publish to _TIDEGATE.> and to subscribe to its inboxes",
        )
    })?;
    Ok(connection)
}

/// Creates the queue and its consumer, unless they exist.
pub(crate) async fn open(connection: &Connection) -> Result<(), JobError> {
    let call = |subject: String, body: Value| async move {
        connection
            .call("opening the job queue", &subject, &body)
            .await
    };
    let stream = match call(format!("STREAM.INFO.{STREAM}"), json!({})).await {
        Err(LiveError::Api {
            code: STREAM_NOT_FOUND,
            ..
        }) => {
            let config = json!({ "name": STREAM, "subjects": [format!("{JOBS}.>")], "retention": "workqueue" });
            call(format!("STREAM.CREATE.{STREAM}"), config).await
        }
        existing => existing,
    };
    let config = stream.map_err(JobError::control)?["config"].take();
    if config["retention"] != "workqueue" || config["subjects"] != json!([format!("{JOBS}.>")]) {
        return Err(JobError::control(format!(
            "stream {STREAM} exists, but is not a work queue on {JOBS}.>; use another account"
        )));
    }
    let consumer = json!({
        "stream_name": STREAM,
        "config": {
            "durable_name": CONSUMER,
            "ack_policy": "explicit",
            "ack_wait": LEASE.as_nanos() as u64,
            "max_ack_pending": -1,
            "max_waiting": 65_536,
        },
    });
    call(format!("CONSUMER.CREATE.{STREAM}.{CONSUMER}"), consumer)
        .await
        .map(drop)
        .map_err(JobError::control)
}

/// Publishes the ticket of a job.
pub(crate) async fn submit(client: &Client, job: &JobId) -> Result<(), JobError> {
    let mut headers = HeaderMap::new();
    headers.insert(VERSION_HEADER, VERSION);
    let ticket = Request::new().headers(headers).payload(Bytes::new());
    let why = match request(client, job.subject(), ticket, 2 * HEARTBEAT).await {
        Ok(reply) => {
            let ack: Value = serde_json::from_slice(&reply.payload).unwrap_or_default();
            match ack["error"]["description"].as_str() {
                Some(why) => why.escape_debug().to_string(),
                None => return Ok(()),
            }
        }
        Err(NoReply::Absent) => "no responders".to_owned(),
        Err(NoReply::Silent) => "no response".to_owned(),
    };
    Err(JobError::control(format!(
        "stream {STREAM} does not accept jobs: {why}"
    )))
}

/// Whether the server reports that the queue holds no ticket for the job.
pub(crate) async fn lacks(connection: &Connection, job: &JobId) -> bool {
    let (get, ticket) = (
        format!("STREAM.MSG.GET.{STREAM}"),
        json!({ "last_by_subj": job.subject() }),
    );
    let found = timeout(HEARTBEAT, connection.call("finding a job", &get, &ticket)).await;
    matches!(
        found,
        Ok(Err(LiveError::Api {
            code: MESSAGE_NOT_FOUND | STREAM_NOT_FOUND,
            ..
        }))
    )
}

/// Answers requests on `subject` for as long as the runtime lives.
pub(crate) async fn serve(
    client: &Client,
    subject: String,
    answer: impl Fn(&Bytes) -> Bytes + Send + 'static,
) -> Result<(), JobError> {
    let mut requests = client
        .queue_subscribe(subject, "tidegate".to_owned())
        .await
        .map_err(JobError::control)?;
    let client = client.clone();
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            if let Some(reply) = request.reply {
                let payload = answer(&request.payload);
                let _ = client.publish(reply, payload).await;
            }
        }
    });
    Ok(())
}

/// Why a request has no reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoReply {
    /// The server reports that nobody subscribes to the subject.
    Absent,
    /// The peer or the server is slow or down. The request may have arrived.
    Silent,
}

/// Makes one request. `limit` includes the wait for the client's send queue, which fills during an outage.
pub(crate) async fn request(
    client: &Client,
    subject: String,
    request: Request,
    limit: Duration,
) -> Result<Message, NoReply> {
    match timeout(limit, client.send_request(subject, request.timeout(None))).await {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(error)) if error.kind() == RequestErrorKind::NoResponders => Err(NoReply::Absent),
        Ok(Err(_)) | Err(_) => Err(NoReply::Silent),
    }
}

/// Whether the control server responds. A frozen one keeps its connections open.
pub(crate) async fn is_responsive(client: &Client) -> bool {
    let nobody = coordinator_subject("check");
    let reply = request(client, nobody, Request::new(), HEARTBEAT).await;
    reply.err() != Some(NoReply::Silent)
}

/// Decides when a silent peer is lost: after [`LEASE`] while the control server works, or [`WAIT_TIMEOUT`] in all.
pub(crate) struct Contact {
    last_heard: Instant,
    last_excused: Instant,
}

impl Contact {
    pub(crate) fn now() -> Self {
        let now = Instant::now();
        Self {
            last_heard: now,
            last_excused: now,
        }
    }

    pub(crate) fn silence(&self) -> Duration {
        self.last_heard.elapsed()
    }

    /// Call this about once a second while the peer is silent.
    pub(crate) async fn is_lost(&mut self, client: &Client) -> bool {
        if !is_responsive(client).await {
            self.last_excused = Instant::now();
        }
        self.last_excused.elapsed() > LEASE || self.silence() > WAIT_TIMEOUT
    }
}
