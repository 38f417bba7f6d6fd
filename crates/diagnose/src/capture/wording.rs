//! What nats-server says when it ends, blocks or slows a publisher.
//!
//! Each phrase of the log has the release series that print it, from the sources of 2.10.27, 2.11.17, 2.12.15, 2.14.6 and
//! 2.15.1. Earlier patches of a series may lack it. Words of the operating system count as those of every series.
//!
//! The server's sentences contain subjects, names and paths. A report quotes only their fixed parts, which are listed
//! here, and names the line that has the rest.

use memchr::memchr_iter;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::nats::error_code::ErrorCode;

use crate::incident::cause;
use crate::verdict::{BATCH_UNKNOWN, MESSAGE_REJECTED};

/// Something that a server reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Statement {
    pub(crate) cause: &'static str,
    /// The fixed part of its words, if they are known.
    pub(crate) words: Option<&'static str>,
}

impl Statement {
    pub(crate) const fn new(cause: &'static str, words: &'static str) -> Self {
        Self {
            cause,
            words: Some(words),
        }
    }

    pub(crate) const fn unquoted(cause: &'static str) -> Self {
        Self { cause, words: None }
    }
}

/// The release series that print a phrase, by their minor versions.
#[derive(Clone, Copy)]
struct Releases {
    first: u8,
    last: u8,
}

/// The series whose sources were read. There was no 2.13.
const SERIES: [u8; 5] = [10, 11, 12, 14, 15];
const ALL: Releases = Releases {
    first: SERIES[0],
    last: SERIES[SERIES.len() - 1],
};

const fn since(first: u8) -> Releases {
    Releases { first, ..ALL }
}

const fn until(last: u8) -> Releases {
    Releases { last, ..ALL }
}

/// Causes with their phrases. The first phrase that a line contains decides.
type Table = &'static [(&'static str, &'static [(&'static str, Releases)])];

/// `-ERR` lines and the log lines of a client connection (client.go, parser.go, auth.go and accounts.go).
const CONNECTION: Table = &[
    (
        cause::PERMISSION_DENIED,
        &[
            ("Permissions Violation for Publish with Reply", ALL),
            ("Permissions Violation for Publish", ALL),
            ("Permissions Violation for Subscription", ALL),
            ("Publish Violation", ALL),
            ("Subscription Violation", ALL),
        ],
    ),
    (
        cause::AUTHENTICATION_FAILED,
        &[
            ("Authorization Violation", ALL),
            ("authentication error", ALL),
            ("Authentication Timeout", ALL),
            ("User Authentication Expired", ALL),
            ("Account Authentication Expired", ALL),
            ("User Authentication Revoked", ALL),
            ("Authentication Expired", ALL),
            ("Authentication Failure", ALL),
            ("Credentials Revoked", ALL),
            ("Failed Account Registration", ALL),
            ("Missing Account", ALL),
            ("Secure Connection - TLS Required", ALL),
            ("TLS handshake error", ALL),
        ],
    ),
    (
        cause::CONNECTION_LIMIT,
        &[
            ("maximum connections exceeded", ALL),
            ("maximum account active connections exceeded", ALL),
            ("maximum subscriptions exceeded", ALL),
            ("Connection throttling is active", ALL),
        ],
    ),
    (
        cause::MESSAGE_TOO_LARGE,
        &[
            ("Maximum Payload Violation", ALL),
            ("maximum payload exceeded", ALL),
        ],
    ),
    (
        cause::PROTOCOL_ERROR,
        &[
            ("maximum control line exceeded", ALL),
            ("Unknown Protocol Operation", ALL),
            ("Invalid Publish Subject", ALL),
            ("invalid client protocol", ALL),
            ("message headers not supported", ALL),
            ("bad message header detected", ALL),
            ("no responders requires headers support", ALL),
            ("Parse Error", ALL),
            ("parser ERROR", ALL),
            ("Protocol Violation", ALL),
        ],
    ),
    (
        cause::SLOW_CONSUMER,
        &[
            ("Slow Consumer Detected", ALL),
            ("Slow Consumer State", since(11)),
            ("Slow Consumer (Pending Bytes)", ALL),
            ("Slow Consumer (Write Deadline)", ALL),
        ],
    ),
    (
        cause::CONNECTION_CLOSED,
        &[
            ("Stale Connection", ALL),
            ("Stale Client Connection", ALL),
            ("Client connection closed: Kicked", ALL),
        ],
    ),
];

/// Lines after which a server, or the stream that they name, cannot take messages (server.go, jetstream.go, stream.go and
/// jetstream_cluster.go).
const SERVER: Table = &[
    (
        cause::SERVER_STOPPED,
        &[
            ("Entering lame duck mode", ALL),
            ("Initiating Shutdown", ALL),
        ],
    ),
    (
        cause::STORAGE_EXHAUSTED,
        &[
            ("no space left on device", ALL),
            ("disk quota exceeded", ALL),
            ("JetStream out of space, will be DISABLED", ALL),
            ("JetStream out of File resources, will be DISABLED", ALL),
            ("JetStream out of Memory resources, will be DISABLED", ALL),
            ("JetStream out of resources, will be DISABLED", ALL),
        ],
    ),
    (
        cause::STORAGE_FAILED,
        &[
            ("Filesystem permission denied while writing msg", ALL),
            ("File system permission denied while writing", ALL),
            ("File system permission denied when flushing", ALL),
            ("critical write error", since(14)),
            ("Critical write error", ALL),
            ("Error recreating stream", ALL),
        ],
    ),
    (
        cause::JETSTREAM_STOPPED,
        &[
            (
                "JetStream being DISABLED, our server was removed from the cluster",
                ALL,
            ),
            ("Initiating JetStream Shutdown", ALL),
        ],
    ),
    (
        cause::INGEST_QUEUE_FULL,
        &[(
            "Dropping messages due to excessive stream ingest rate",
            since(11),
        )],
    ),
    (cause::QUORUM_LOST, &[("has NO quorum, stalled", ALL)]),
    (
        cause::LEADER_CHANGED,
        &[("JetStream cluster new stream leader", ALL)],
    ),
];

/// Lines that a batch may survive, or that may concern another stream.
const WARNINGS: Table = &[
    (
        cause::STORAGE_EXHAUSTED,
        &[
            ("resource limits exceeded for server", ALL),
            ("resource limits exceeded for account", ALL),
            ("JetStream account limits exceeded", ALL),
            ("account resources exceeded", ALL),
            ("server resources exceeded", ALL),
        ],
    ),
    // Only `-D` logs these, after the words of a storage failure.
    (
        cause::STREAM_FULL,
        &[
            ("maximum messages per subject exceeded", ALL),
            ("maximum messages exceeded", ALL),
            ("maximum bytes exceeded", ALL),
        ],
    ),
    (
        cause::MESSAGE_TOO_LARGE,
        &[
            ("JetStream message size exceeds limits", ALL),
            ("JetStream header size exceeds limits", ALL),
        ],
    ),
    (
        cause::STORAGE_FAILED,
        &[
            ("JetStream failed to store a msg on stream", ALL),
            ("Error storing entry to WAL", ALL),
            ("Failed to flush pending data", since(14)),
            ("Error writing term and vote file", ALL),
            ("Error writing peer state file", ALL),
        ],
    ),
    (
        cause::REPLICA_RESET,
        &[
            ("Error applying stream entries", since(15)),
            ("Error applying entries to", until(14)),
            ("Resetting stream cluster state", ALL),
            ("Detected bad stream state", ALL),
            ("Corrupt WAL, will truncate", ALL),
        ],
    ),
    (
        cause::REPLICATION_LAG,
        &[
            ("has high message lag", ALL),
            ("Leader falling behind, stepping down", since(14)),
            ("Quorum paused, falling behind", since(14)),
            ("append entries pending", ALL),
            ("Falling behind in health check", ALL),
        ],
    ),
    (cause::PUBLISHER_THROTTLED, &[("Producer was stalled", ALL)]),
    (
        cause::SLOW_API,
        &[
            ("limit reached, dropping", ALL),
            ("Internal subscription on \"$JS.API", ALL),
        ],
    ),
    (
        cause::SLOW_READ_LOOP,
        &[
            ("Readloop processing time", ALL),
            ("Internal subscription on", ALL),
        ],
    ),
    (cause::STREAM_DELETED, &[("Detected orphaned stream", ALL)]),
    (cause::STREAM_UPDATED, &[("Requested move for stream", ALL)]),
    (
        cause::ROUTE_LOST,
        &[("Error trying to connect to route", ALL)],
    ),
    (
        cause::NO_META_LEADER,
        &[
            ("JetStream cluster no metadata leader", ALL),
            (
                "JetStream has not established contact with a meta leader",
                ALL,
            ),
            ("Waiting for routing to be established", ALL),
        ],
    ),
];

/// Descriptions in replies whose error code does not determine them (store.go and errors.json).
const DESCRIPTIONS: &[(&str, &[&str])] = &[
    (
        cause::STREAM_FULL,
        &[
            "maximum messages per subject exceeded",
            "maximum messages exceeded",
            "maximum bytes exceeded",
        ],
    ),
    (cause::MESSAGE_TOO_LARGE, &["message too large"]),
    (
        cause::STORAGE_EXHAUSTED,
        &[
            "no space left on device",
            "insufficient storage resources available",
            "insufficient memory resources available",
            "no JetStream default or applicable tiered limit present",
        ],
    ),
    (
        cause::STORAGE_FAILED,
        &[
            "store is closed",
            "permission denied",
            "read-only file system",
            "input/output error",
            "too many open files",
            "no such file or directory",
            "file too large",
        ],
    ),
    (
        MESSAGE_REJECTED,
        &[
            "rollup not permitted",
            "rollup value invalid",
            "batch rollup sub invalid",
            "batch rollup all invalid",
            "message counter increment is missing",
            "message counter has payload",
            "message counter is broken",
            "message schedules pattern is invalid",
            "message schedules target is invalid",
            "message schedules invalid per-message TTL",
            "message schedules invalid rollup",
            "message schedules time zone is invalid",
            "expected last sequence per subject temporarily unavailable",
        ],
    ),
];

pub(super) fn on_connection(text: &[u8]) -> Option<Statement> {
    search(CONNECTION, text)
}

pub(super) fn outage(text: &[u8]) -> Option<Statement> {
    search(SERVER, text)
}

pub(super) fn warning(text: &[u8]) -> Option<Statement> {
    search(WARNINGS, text)
}

/// The release series that print `words`, such as `2.11`. A phrase outside the tables is that of every series.
pub(crate) fn releases(words: &str) -> Vec<String> {
    let known = [CONNECTION, SERVER, WARNINGS]
        .into_iter()
        .flatten()
        .flat_map(|(_, phrases)| *phrases)
        .find(|(phrase, _)| *phrase == words);
    let Releases { first, last } = known.map_or(ALL, |(_, releases)| *releases);
    SERIES
        .iter()
        .filter(|minor| (first..=last).contains(minor))
        .map(|minor| format!("2.{minor}"))
        .collect()
}

/// What a reply with this `body` says, if it is an error.
pub(super) fn in_reply(frame: ControlFrame, body: &[u8]) -> Option<Statement> {
    let code = match frame {
        ControlFrame::Status(429) => {
            return Some(Statement::new(
                cause::INGEST_QUEUE_FULL,
                "429 Too Many Requests",
            ));
        }
        ControlFrame::Error { code, .. } | ControlFrame::Refused(code) => code,
        ControlFrame::Ack(_)
        | ControlFrame::Gap(_)
        | ControlFrame::PubAck(_)
        | ControlFrame::Status(_) => return None,
    };
    let fixed = ErrorCode::from_number(code).and_then(|error| {
        let words = error.text().trim_end_matches(['…', ':', ' ']);
        (!words.is_empty()).then(|| Statement::new(cause_of(error), words))
    });
    let statement = fixed.or_else(|| described(body));
    Some(statement.unwrap_or(Statement::unquoted(MESSAGE_REJECTED)))
}

/// An error that is not listed concerns one message, such as a condition in its headers.
const fn cause_of(error: ErrorCode) -> &'static str {
    match error {
        ErrorCode::AccountLimits | ErrorCode::InsufficientResources => cause::STORAGE_EXHAUSTED,
        ErrorCode::MessageTooBig | ErrorCode::HeaderTooBig => cause::MESSAGE_TOO_LARGE,
        ErrorCode::Sealed => cause::STREAM_SEALED,
        ErrorCode::TooManyRequests => cause::INGEST_QUEUE_FULL,
        ErrorCode::BatchDisabled => cause::BATCHES_DISABLED,
        ErrorCode::BatchInFlight => cause::TOO_MANY_BATCHES,
        ErrorCode::BatchUnknown => BATCH_UNKNOWN,
        _ => MESSAGE_REJECTED,
    }
}

/// Each line of an ordinary log is searched for about 100 phrases, and preparing `memmem` for each costs more than that.
pub(super) fn contains(text: &[u8], phrase: &[u8]) -> bool {
    memchr_iter(phrase[0], text).any(|start| text[start..].starts_with(phrase))
}

fn search(table: Table, text: &[u8]) -> Option<Statement> {
    table.iter().find_map(|(cause, phrases)| {
        let (words, _) = phrases
            .iter()
            .find(|(phrase, _)| contains(text, phrase.as_bytes()))?;
        Some(Statement::new(cause, words))
    })
}

fn described(body: &[u8]) -> Option<Statement> {
    DESCRIPTIONS.iter().find_map(|(cause, phrases)| {
        let words = phrases
            .iter()
            .find(|phrase| contains(body, phrase.as_bytes()))?;
        Some(Statement::new(cause, words))
    })
}
