//! Reads sync and async publishes, which are ordinary requests that a stream answers.

use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::nats::reply::SUFFIX;

use super::{CapturePoint, Entry, Name, Peer, Statement, Topic, api, frames, wording};
use crate::verdict::NO_RESPONDERS;

/// Requests to these subjects go to the server's APIs, or acknowledge deliveries.
const RESERVED: [&[u8]; 4] = [b"$JS.", b"$SYS.", b"$SRV.", b"_INBOX."];
/// JetStream numbers its errors from here.
const FIRST_ERROR_CODE: u16 = 10_000;

/// What a client received on an inbox.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Answer {
    /// The log omits the payload.
    Unreadable,
    Stored {
        stream: Option<Name>,
        is_duplicate: bool,
    },
    Error {
        statement: Statement,
        /// The JetStream error or the status, or 0 if the log cut it off.
        code: u16,
        /// A service would not answer like this.
        is_from_stream: bool,
    },
    Other,
}

impl Answer {
    pub(super) fn read(body: &[u8]) -> Self {
        const STARTS: [&[u8]; 3] = [b"{\"stream\":", b"{\"error\":", b"NATS/1.0 "];
        if !STARTS.iter().any(|start| body.starts_with(start)) {
            return Self::Other;
        }
        let Some(frame) = frames::reply(body) else {
            return Self::Other;
        };
        let stream = api::stream_in_reply(body);
        match frame {
            ControlFrame::PubAck(ack) if ack.sequence.0 > 0 || !body.ends_with(b"}") => {
                Self::Stored {
                    stream,
                    is_duplicate: ack.duplicate,
                }
            }
            ControlFrame::Status(code @ 503) => Self::Error {
                statement: Statement::new(NO_RESPONDERS, "NATS/1.0 503"),
                code,
                is_from_stream: false,
            },
            ControlFrame::Status(code) | ControlFrame::Refused(code) => {
                wording::in_reply(frame, body).map_or(Self::Other, |statement| Self::Error {
                    statement,
                    code,
                    is_from_stream: code >= FIRST_ERROR_CODE || (code > 0 && stream.is_some()),
                })
            }
            ControlFrame::PubAck(_)
            | ControlFrame::Ack(_)
            | ControlFrame::Gap(_)
            | ControlFrame::Error { .. } => Self::Other,
        }
    }
}

/// The entry for a client's message with a reply subject, unless no stream can capture it.
pub(super) fn publish(
    peer: Peer,
    account: Option<Name>,
    subject: &[u8],
    reply: &[u8],
) -> Option<Entry> {
    let is_plain = peer.capture_point == CapturePoint::Client
        && !is_reserved(subject)
        && !reply.ends_with(SUFFIX.as_bytes());
    is_plain.then(|| Entry::Publish {
        peer,
        account,
        topic: Topic::new(subject),
        reply: Name::new(reply),
    })
}

/// The entry for a message that the server sent to a client.
pub(super) fn delivery(
    peer: Peer,
    subject: &[u8],
    subscription: u64,
    reply: Option<&[u8]>,
) -> Option<Entry> {
    if peer.capture_point != CapturePoint::Client {
        return None;
    }
    match reply {
        Some(reply) if reply.starts_with(b"$JS.") => None,
        Some(reply) => Some(Entry::Delivered(Name::new(reply))),
        None => Some(Entry::Answer {
            peer,
            subscription,
            subject: Name::new(subject),
            answer: Answer::Unreadable,
        }),
    }
}

fn is_reserved(subject: &[u8]) -> bool {
    RESERVED.iter().any(|prefix| subject.starts_with(prefix))
}
