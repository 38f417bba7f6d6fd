//! What nats-server says when it ends or blocks a publisher, from the sources of 2.15.1.
//!
//! The server's sentences contain subjects, names and paths. A report quotes only their fixed parts, which are listed
//! here, and names the line that has the rest.

use memchr::memmem::find;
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

/// `-ERR` lines and the log lines of a client connection (client.go, parser.go, auth.go and accounts.go).
const CONNECTION: &[(&str, &[&str])] = &[
    (
        cause::PERMISSION_DENIED,
        &[
            "Permissions Violation for Publish with Reply",
            "Permissions Violation for Publish",
            "Permissions Violation for Subscription",
            "Publish Violation",
            "Subscription Violation",
        ],
    ),
    (
        cause::AUTHENTICATION_FAILED,
        &[
            "Authorization Violation",
            "authentication error",
            "Authentication Timeout",
            "User Authentication Expired",
            "Account Authentication Expired",
            "User Authentication Revoked",
            "Authentication Expired",
            "Authentication Failure",
            "Credentials Revoked",
            "Failed Account Registration",
            "Missing Account",
            "Secure Connection - TLS Required",
            "TLS handshake error",
        ],
    ),
    (
        cause::CONNECTION_LIMIT,
        &[
            "maximum connections exceeded",
            "maximum account active connections exceeded",
            "maximum subscriptions exceeded",
            "Connection throttling is active",
        ],
    ),
    (
        cause::MESSAGE_TOO_LARGE,
        &["Maximum Payload Violation", "maximum payload exceeded"],
    ),
    (
        cause::PROTOCOL_ERROR,
        &[
            "maximum control line exceeded",
            "Unknown Protocol Operation",
            "Invalid Publish Subject",
            "invalid client protocol",
            "message headers not supported",
            "bad message header detected",
            "no responders requires headers support",
            "Parse Error",
            "parser ERROR",
            "Protocol Violation",
        ],
    ),
    (
        cause::SLOW_CONSUMER,
        &[
            "Slow Consumer Detected",
            "Slow Consumer (Pending Bytes)",
            "Slow Consumer (Write Deadline)",
        ],
    ),
    (
        cause::CONNECTION_CLOSED,
        &[
            "Stale Connection",
            "Stale Client Connection",
            "Client connection closed: Kicked",
        ],
    ),
];

/// Lines after which a server, or the stream that they name, cannot take messages (server.go, jetstream.go, stream.go and
/// jetstream_cluster.go).
const SERVER: &[(&str, &[&str])] = &[
    (
        cause::SERVER_STOPPED,
        &["Entering lame duck mode", "Initiating Shutdown"],
    ),
    (
        cause::STORAGE_EXHAUSTED,
        &[
            "no space left on device",
            "disk quota exceeded",
            "JetStream out of space, will be DISABLED",
            "JetStream out of File resources, will be DISABLED",
            "JetStream out of Memory resources, will be DISABLED",
            "JetStream out of resources, will be DISABLED",
        ],
    ),
    (
        cause::STORAGE_FAILED,
        &[
            "Filesystem permission denied while writing msg",
            "File system permission denied while writing",
            "critical write error",
            "Critical write error",
            "Error recreating stream",
        ],
    ),
    (
        cause::JETSTREAM_STOPPED,
        &[
            "JetStream being DISABLED, our server was removed from the cluster",
            "Initiating JetStream Shutdown",
        ],
    ),
    (
        cause::SERVER_OVERLOADED,
        &["Dropping messages due to excessive stream ingest rate"],
    ),
    (cause::QUORUM_LOST, &["has NO quorum, stalled"]),
    (
        cause::LEADER_CHANGED,
        &["JetStream cluster new stream leader"],
    ),
];

/// Lines that a batch may survive, or that may concern another stream.
const WARNINGS: &[(&str, &[&str])] = &[
    (
        cause::STORAGE_EXHAUSTED,
        &[
            "resource limits exceeded for server",
            "resource limits exceeded for account",
            "JetStream account limits exceeded",
            "account resources exceeded",
        ],
    ),
    (
        cause::STORAGE_FAILED,
        &[
            "JetStream failed to store a msg on stream",
            "Error storing entry to WAL",
            "Failed to flush pending data",
            "Error applying stream entries",
        ],
    ),
    (
        cause::SERVER_OVERLOADED,
        &[
            "has high message lag",
            "Leader falling behind, stepping down",
            "Quorum paused, falling behind",
            "Producer was stalled",
            "Readloop processing time",
        ],
    ),
    (cause::STREAM_DELETED, &["Detected orphaned stream"]),
    (cause::STREAM_UPDATED, &["Requested move for stream"]),
    (cause::ROUTE_LOST, &["Error trying to connect to route"]),
    (
        cause::QUORUM_LOST,
        &["JetStream cluster no metadata leader"],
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

/// What a reply with this `body` says, if it is an error.
pub(super) fn in_reply(frame: ControlFrame, body: &[u8]) -> Option<Statement> {
    let code = match frame {
        ControlFrame::Status(429) => {
            return Some(Statement::new(
                cause::SERVER_OVERLOADED,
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
    let statement = fixed.or_else(|| search(DESCRIPTIONS, body));
    Some(statement.unwrap_or(Statement::unquoted(MESSAGE_REJECTED)))
}

/// An error that is not listed concerns one message, such as a condition in its headers.
const fn cause_of(error: ErrorCode) -> &'static str {
    match error {
        ErrorCode::AccountLimits | ErrorCode::InsufficientResources => cause::STORAGE_EXHAUSTED,
        ErrorCode::MessageTooBig | ErrorCode::HeaderTooBig => cause::MESSAGE_TOO_LARGE,
        ErrorCode::Sealed => cause::STREAM_SEALED,
        ErrorCode::TooManyRequests => cause::SERVER_OVERLOADED,
        ErrorCode::BatchDisabled => cause::BATCHES_DISABLED,
        ErrorCode::BatchInFlight => cause::TOO_MANY_BATCHES,
        ErrorCode::BatchUnknown => BATCH_UNKNOWN,
        _ => MESSAGE_REJECTED,
    }
}

fn search(table: &[(&'static str, &[&'static str])], text: &[u8]) -> Option<Statement> {
    table.iter().find_map(|(cause, phrases)| {
        let words = phrases
            .iter()
            .find(|phrase| find(text, phrase.as_bytes()).is_some())?;
        Some(Statement::new(cause, words))
    })
}
