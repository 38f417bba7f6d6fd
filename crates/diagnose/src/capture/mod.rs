//! Turns a capture into records of publishes, and of what the servers reported.
//!
//! A record holds only numbers, hashes, fixed phrases of the server, and subjects that cannot be printed. No payload,
//! header, subject, name or address can therefore reach a report or a scenario.

mod api;
mod cri;
mod decoration;
mod export;
mod frames;
mod lines;
mod notices;
mod otlp;
mod owner;
mod plain;
mod redact;
mod restarts;
mod server_log;
mod source;
mod subscriber;
mod wording;

use std::collections::VecDeque;
use std::io::{self, Read};

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::nats::{BatchSequence, GapMode, Operation};

pub(crate) use self::api::{Action, Name, Response, StreamConfig, Topic};
pub(crate) use self::decoration::YEAR_UNKNOWN;
use self::lines::KEPT_BYTES;
pub(crate) use self::plain::Answer;
use self::server_log::{Level, Line, ServerLog};
use self::source::{MAX_REVERSED_BYTES, Source, SourceError, SourceLine};
use self::subscriber::{Heading, Subscriber};
pub(crate) use self::wording::{Statement, releases};
use crate::client::Client;
use crate::incident::Report;
use crate::verdict::BATCH_REFUSED;

/// Input is refused if its first lines, or the lines in its first bytes, are all of an unknown format.
const MAX_UNKNOWN_LINES: u64 = 100_000;
const MAX_UNKNOWN_BYTES: usize = 16 << 20;
/// Threads swap lines that are microseconds apart. A line that is this much older than its predecessor was moved.
const MAX_SWAP: Time = Time::from_millis(10);
/// Logs that were joined step back at each seam. A log is unsorted if one line in this many does.
const UNSORTED_SHARE: u64 = 5;
const JSON_DOCUMENT: &str =
    "is one JSON document; write one entry per line, for example with `jq -c '.[]'`";

/// A kind of capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Format {
    /// The log of nats-server.
    ServerLog,
    /// The output of `nats sub`.
    NatsSub,
}

impl Format {
    /// Recognises a capture by its first lines.
    pub fn of(input: impl Read) -> Option<Self> {
        let mut capture = Capture::new(String::new(), input).ok()?;
        while capture.format.is_none() && capture.read_line().ok()? {}
        capture.format
    }

    /// The format in words, with its article.
    pub const fn description(self) -> &'static str {
        match self {
            Self::ServerLog => "a nats-server log",
            Self::NatsSub => "the output of `nats sub`",
        }
    }
}

/// Why a capture cannot be diagnosed.
#[derive(Debug, thiserror::Error)]
#[error("{place}: {problem}")]
pub struct CaptureError {
    /// The file, and the line if one is at fault.
    pub(crate) place: String,
    pub(crate) problem: String,
}

/// Identifies a batch. Each account has its own subjects, so two may use the same inbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BatchKey {
    /// A hash of the inbox and the batch ID.
    inbox: u64,
    /// Only the lines of a client connection name it.
    pub(crate) account: Option<Name>,
}

impl BatchKey {
    pub(crate) const fn in_account(self, account: Option<Name>) -> Self {
        Self { account, ..self }
    }

    /// Whether both keys may identify the same batch.
    pub(crate) fn matches(self, other: Self) -> bool {
        self.inbox == other.inbox && !Name::differ(self.account, other.account)
    }
}

/// The contents of a reply subject.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subject {
    pub(crate) batch: BatchKey,
    pub(crate) flow: u16,
    pub(crate) gap: GapMode,
    pub(crate) sequence: BatchSequence,
    pub(crate) operation: Operation,
}

/// Where frames were observed, from the least to the most informative.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CapturePoint {
    Subscriber,
    /// A route, gateway or leaf node connection.
    Route,
    Client,
}

/// A connection of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    /// A hash of the address and the ID, which tells the connections of different servers apart.
    pub(crate) key: u64,
    pub(crate) id: u64,
    pub(crate) capture_point: CapturePoint,
}

/// Something that a server logged about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Notice {
    Started,
    Stopping,
    LeaderElected,
    QuorumLost,
    RouteClosed,
    SlowConsumer,
}

/// A step in the life of a server's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Starting,
    JetStreamStarting,
    Ready,
    /// The cluster has formed, or has a metadata leader again.
    MetaLeaderKnown,
    TraceToggled,
    /// A reload of the configuration, which can change any user, mapping or limit.
    AccountsReloaded,
}

impl Stage {
    /// Whether the log may have been silent before it, although no server was paused.
    const fn follows_gap(self) -> bool {
        matches!(self, Self::Starting | Self::TraceToggled)
    }
}

#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) at: Option<Time>,
    pub(crate) line: u64,
    pub(crate) entry: Entry,
}

#[derive(Debug)]
pub(crate) enum Entry {
    /// A message, end-of-batch marker or ping reached the server.
    Request {
        peer: Peer,
        client: Client,
        /// The name or key of the connection's user, if the log shows it.
        user: Option<Name>,
        subject: Subject,
        topic: Topic,
        bytes: Option<u64>,
    },
    /// The server sent a reply. `frame` is missing if the capture omits the payload.
    Reply {
        peer: Peer,
        subscription: u64,
        subject: Subject,
        frame: Option<ControlFrame>,
        statement: Option<Statement>,
        stream: Option<Name>,
    },
    /// A frame whose reply subject ends in `.$FI` but is invalid, or a reply to one.
    Malformed {
        batch: BatchKey,
        /// The error in a reply.
        refusal: Option<Statement>,
    },
    /// A client published with a reply subject outside fast ingest: a sync or async publish, or a request to a service.
    Publish {
        peer: Peer,
        account: Option<Name>,
        topic: Topic,
        reply: Name,
    },
    /// A subscriber received a message with this reply subject.
    Delivered(Name),
    /// A client received a message without a reply subject, which may answer a publish.
    Answer {
        peer: Peer,
        subscription: u64,
        subject: Name,
        answer: Answer,
    },
    /// A route, gateway or leaf node connection with this key was opened.
    RouteOpened(u64),
    RouteClosed {
        key: u64,
        statement: Statement,
        /// From 2.12 on, the line names the other server if the handshake was complete.
        names_remote: bool,
    },
    /// The server that is starting had already run earlier in this log.
    Restarted,
    /// A warning or an error that matches no rule, without its private parts.
    Unmatched {
        is_error: bool,
        outline: String,
    },
    /// The server refused a connection of this user.
    LoginRefused(Name),
    Subscribed {
        peer: Peer,
        subscription: u64,
        batch: BatchKey,
    },
    Unsubscribed {
        peer: Peer,
        subscription: u64,
        /// The client sent UNSUB. Otherwise its connection may have closed.
        is_explicit: bool,
    },
    /// Another server has lost its last subscriber to a filter, which may be a batch's inbox or a stream's subject.
    InterestLost {
        batch: Option<BatchKey>,
        report: Option<Report>,
    },
    /// The server denied the latest publish of a connection.
    Denied {
        peer: Peer,
        topic: Topic,
        statement: Statement,
    },
    Report(Report),
    ApiRequest {
        peer: Peer,
        account: Option<Name>,
        action: Action,
        stream: Name,
    },
    ApiResponse {
        peer: Peer,
        account: Option<Name>,
        response: Response,
    },
    StreamRestored(Name),
    /// The log resumes after a silence. `is_timer` says that one of the server's timers ended it.
    Silence {
        since: Time,
        has_heartbeats: bool,
        is_timer: bool,
    },
    /// A timer or a second connection resumed together with the log.
    WokeUp,
    Stage(Stage),
    Notice(Notice),
    Version(Box<str>),
}

impl Entry {
    /// Completes a reply with its payload.
    fn read_reply(&mut self, body: &[u8]) {
        if let Self::Reply {
            frame,
            statement,
            stream,
            ..
        } = self
        {
            *frame = frames::reply(body);
            *statement = frame.and_then(|frame| wording::in_reply(frame, body));
            *stream = api::stream_in_reply(body);
        } else if let Self::Answer { answer, .. } = self {
            *answer = Answer::read(body);
        } else if let Self::Malformed { refusal, .. } = self {
            let error = frames::reply(body).and_then(|frame| wording::in_reply(frame, body));
            *refusal = error.map(|error| Statement {
                cause: BATCH_REFUSED,
                ..error
            });
        }
    }
}

/// One file of captured traffic, plain or compressed with gzip.
pub struct Capture<'a> {
    pub(crate) name: String,
    pub(crate) format: Option<Format>,
    /// The latest timestamp so far.
    pub(crate) end: Option<Time>,
    pub(crate) has_trace: bool,
    source: Source<'a>,
    /// The server's lines have levels, so a line without one is another program's.
    has_levels: bool,
    has_json: bool,
    /// The lines with a timestamp, the latest one's, and how many were older than their predecessor.
    timed_lines: u64,
    previous: Option<Time>,
    backward_steps: u64,
    has_frames: bool,
    /// The first line with a frame that cannot be read, until one can.
    garbled: Option<u64>,
    unknown_bytes: usize,
    records: VecDeque<Record>,
    server_log: ServerLog,
    subscriber: Subscriber,
    is_finished: bool,
}

impl<'a> Capture<'a> {
    /// Prepares to read `input`, which reports and errors call `name`.
    ///
    /// # Errors
    /// The input cannot be read.
    pub fn new(name: impl Into<String>, input: impl Read + 'a) -> Result<Self, CaptureError> {
        let name = name.into();
        Ok(Self {
            source: Source::new(input).map_err(|error| unreadable(&name, &error))?,
            has_levels: false,
            has_json: false,
            timed_lines: 0,
            previous: None,
            backward_steps: 0,
            has_frames: false,
            garbled: None,
            name,
            format: None,
            end: None,
            has_trace: false,
            unknown_bytes: 0,
            records: VecDeque::new(),
            server_log: ServerLog::default(),
            subscriber: Subscriber::default(),
            is_finished: false,
        })
    }

    pub(crate) fn next_record(&mut self) -> Result<Option<Record>, CaptureError> {
        while self.records.is_empty() && self.read_line()? {}
        let record = self.records.pop_front();
        self.has_frames |= matches!(
            record,
            Some(Record {
                entry: Entry::Request { .. },
                ..
            })
        );
        Ok(record)
    }

    pub(crate) const fn line_count(&self) -> u64 {
        self.source.lines.number
    }

    /// The error for an empty capture that has no other beside it.
    pub(crate) fn empty_error(&self) -> CaptureError {
        self.refusal(None, "is empty")
    }

    pub(crate) const fn has_routes(&self) -> bool {
        self.server_log.has_routes
    }

    pub(crate) const fn has_heartbeats(&self) -> bool {
        self.server_log.has_heartbeats
    }

    pub(crate) const fn is_truncated(&self) -> bool {
        self.source.lines.is_truncated
    }

    /// Returns whether there was another line.
    fn read_line(&mut self) -> Result<bool, CaptureError> {
        if self.is_finished {
            return Ok(false);
        }
        let Some(line) = self
            .source
            .next()
            .map_err(|error| self.source_error(&error))?
        else {
            self.is_finished = true;
            self.server_log.finish(&mut self.records);
            self.subscriber.finish(&mut self.records);
            return self.check_whole().map(|()| false);
        };
        let SourceLine { text, number, .. } = &line;
        if line.is_cut && line.is_json && self.format.is_none() {
            return Err(self.error(None, JSON_DOCUMENT));
        }
        self.has_json |= line.is_json;
        let mut may_be_payload = self.format == Some(Format::NatsSub);
        if self.format != Some(Format::ServerLog)
            && let Some(heading) = Heading::parse(text)
        {
            (self.format, self.end) = (Some(Format::NatsSub), self.end.max(heading.at));
            self.subscriber
                .read_heading(&heading, *number, &mut self.records);
        } else if self.format == Some(Format::NatsSub) {
            self.subscriber.read_body(text, *number, &mut self.records);
        } else {
            may_be_payload = self.read_log_line(&line);
        }
        if self.format.is_none() {
            if memchr::memchr(0, text).is_some() {
                return Err(self.refusal(None, "is a binary file"));
            }
            self.unknown_bytes += text.len();
            if *number >= MAX_UNKNOWN_LINES || self.unknown_bytes >= MAX_UNKNOWN_BYTES {
                return Err(self.unknown_format());
            }
        }
        if line.is_cut && !may_be_payload {
            let problem = format!("the line is longer than {} MiB", KEPT_BYTES >> 20);
            return Err(self.refusal(Some(*number), &problem));
        }
        Ok(true)
    }

    /// Returns whether the line is a trace.
    fn read_log_line(&mut self, source: &SourceLine) -> bool {
        if !self.has_frames && self.garbled.is_none() && server_log::is_garbled_frame(&source.text)
        {
            self.garbled = Some(source.number);
        }
        let mut line = match Line::parse(&source.text) {
            Some(line) => {
                self.format = Some(Format::ServerLog);
                self.has_levels |= line.level != Level::Missing;
                line
            }
            None if self.has_levels => return false,
            None => {
                if notices::is_of_nats_server(&source.text) {
                    self.format = Some(Format::ServerLog);
                }
                Line::bare(&source.text)
            }
        };
        line.at = line.at.or(source.at);
        if let Some(at) = line.at {
            let previous = self.previous.replace(at).unwrap_or(at);
            self.timed_lines += 1;
            self.backward_steps += u64::from(previous.since(at) > MAX_SWAP);
        }
        self.end = self.end.max(line.at);
        self.has_trace |= line.is_trace();
        self.server_log
            .read(&line, source.number, &mut self.records);
        line.is_trace()
    }

    /// Refuses input that would otherwise pass for a capture without traffic, or give a wrong history.
    fn check_whole(&self) -> Result<(), CaptureError> {
        if self.line_count() == 0 {
            return Ok(());
        }
        if self.format.is_none() {
            return Err(self.unknown_format());
        }
        if self.garbled.is_some() && !self.has_frames && !self.is_truncated() {
            let problem = "has a fast-ingest subject, but its quoting or columns cannot be read";
            return Err(self.refusal(self.garbled, problem));
        }
        if self.backward_steps > 1 && self.backward_steps * UNSORTED_SHARE > self.timed_lines {
            return Err(self.error(
                None,
                "is not in chronological order; sort its lines by their timestamps",
            ));
        }
        Ok(())
    }

    fn unknown_format(&self) -> CaptureError {
        if self.has_json {
            self.refusal(
                None,
                "is JSON, but none of its strings is a line of nats-server",
            )
        } else {
            self.refusal(None, "has an unknown format")
        }
    }

    fn source_error(&self, error: &SourceError) -> CaptureError {
        match error {
            SourceError::Io(error) => unreadable(&self.name, error),
            SourceError::JsonDocument => self.error(None, JSON_DOCUMENT),
            SourceError::UnreadableOtlp(line) => {
                let limit = KEPT_BYTES >> 20;
                let problem = format!("is an OTLP export whose line is incomplete or longer than {limit} MiB; extract the records with `jq -r '.resourceLogs[].scopeLogs[].logRecords[].body.stringValue'`");
                self.error(Some(*line), &problem)
            }
            SourceError::ReversedPartialLines => self.error(
                None,
                "is a container runtime (CRI) log with partial lines in newest-first order; reverse it with `tac`",
            ),
            SourceError::TooLargeToReverse => {
                let limit = MAX_REVERSED_BYTES >> 20;
                self.error(None, &format!("is in newest-first order and larger than {limit} MiB; reverse it with `tac`"))
            }
        }
    }

    fn refusal(&self, line: Option<u64>, problem: &str) -> CaptureError {
        let expected = "expected the log of nats-server as text, syslog, JSON lines or CSV, or the output of `nats sub`";
        self.error(line, &format!("{problem}; {expected}"))
    }

    fn error(&self, line: Option<u64>, problem: &str) -> CaptureError {
        CaptureError {
            place: line.map_or_else(|| self.name.clone(), |line| format!("{}:{line}", self.name)),
            problem: problem.to_owned(),
        }
    }
}

fn unreadable(name: &str, error: &io::Error) -> CaptureError {
    CaptureError {
        place: name.to_owned(),
        problem: format!("cannot be read: {error}"),
    }
}
