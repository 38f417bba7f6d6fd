//! Reads the parts of a fast-ingest frame: its reply subject, and the body of a server's reply.

use memchr::memmem::find;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::nats::ack::{PubAck, ServerReply, parse_reply};
use tidegate_model::nats::reply::{self, Parsed};
use tidegate_model::nats::{BatchSequence, StreamSequence};
use xxhash_rust::xxh3::xxh3_64;

use super::decoration::number;
use super::{BatchKey, Entry, Name, Subject};

/// No real batch gets this far, and below it the arithmetic on sequences cannot overflow.
const MAX_SEQUENCE: BatchSequence = BatchSequence(1 << 48);

/// Parses a fast-ingest reply subject.
pub(super) fn subject(text: &[u8]) -> Option<Subject> {
    if !text.ends_with(reply::SUFFIX.as_bytes()) || is_probe(text) {
        return None;
    }
    // A gateway prepends `_GR_.CLUSTER.SERVER.` to reply subjects.
    let text = if text.starts_with(b"_GR_.") {
        text.splitn(4, |byte| *byte == b'.').last()?
    } else {
        text
    };
    let Parsed::Fast(fast) = reply::parse(str::from_utf8(text).ok()?) else {
        return None;
    };
    (fast.sequence <= MAX_SEQUENCE).then(|| Subject {
        batch: key(&text[..fast.prefix.len() + 1 + fast.batch_id.len()]),
        flow: fast.flow,
        gap: fast.gap,
        sequence: fast.sequence,
        operation: fast.operation,
    })
}

/// After a run, `--real-server` pings a batch that does not exist, to see whether the stream answers.
fn is_probe(reply: &[u8]) -> bool {
    reply.starts_with(b"_TIDEGATE.") && reply.ends_with(b".4.$FI")
}

/// The batch whose replies a subscription to `filter` would receive.
pub(super) fn inbox(filter: &[u8]) -> Option<BatchKey> {
    filter.strip_suffix(b".>").map(key)
}

fn key(inbox: &[u8]) -> BatchKey {
    BatchKey {
        inbox: xxh3_64(inbox),
        account: None,
    }
}

/// The entry for a reply subject that [`subject`] rejects, if the server takes it for fast ingest.
pub(super) fn malformed(text: &[u8], account: Option<Name>) -> Option<Entry> {
    /// The flow, the gap mode, the sequence and the operation follow the batch ID.
    const PARAMETERS: usize = 4;
    if is_probe(text) {
        return None;
    }
    let tokens = text.strip_suffix(reply::SUFFIX.as_bytes())?;
    let inbox = tokens
        .rsplitn(PARAMETERS + 1, |byte| *byte == b'.')
        .last()?;
    Some(Entry::Malformed {
        batch: key(inbox).in_account(account),
        refusal: None,
    })
}

/// Parses a reply, which may start with a header block or be truncated.
pub(super) fn reply(body: &[u8]) -> Option<ControlFrame> {
    let status = body.strip_prefix(b"NATS/1.0 ");
    if let Some(status) = status.and_then(|rest| number(rest.get(..3)?)) {
        return Some(ControlFrame::Status(status as u16));
    }
    let json = &body[memchr::memchr(b'{', body)?..];
    let frame = match parse_reply(json) {
        Ok(ServerReply::Ack(ack)) => ControlFrame::Ack(ack),
        Ok(ServerReply::Gap(gap)) => ControlFrame::Gap(gap),
        Ok(ServerReply::Error(error)) => ControlFrame::Error {
            sequence: error.sequence,
            code: error.error.number(),
        },
        Ok(ServerReply::PubAck(reply)) => ControlFrame::PubAck(reply.ack),
        Ok(ServerReply::Refused(error)) => ControlFrame::Refused(error.number()),
        Err(_) => truncated(json)?,
    };
    let highest = match frame {
        ControlFrame::Ack(ack) if ack.messages == 0 => return None,
        ControlFrame::Ack(ack) => ack.sequence,
        ControlFrame::Gap(gap) => gap.expected.max(gap.received),
        ControlFrame::Error { sequence, .. } => sequence,
        ControlFrame::PubAck(ack) => ack.count.unwrap_or_default(),
        ControlFrame::Refused(_) | ControlFrame::Status(_) => BatchSequence(0),
    };
    (highest <= MAX_SEQUENCE).then_some(frame)
}

/// Recovers what `max_traced_msg_len` left of a reply. A missing error code is 0.
fn truncated(json: &[u8]) -> Option<ControlFrame> {
    let field = |name: &[u8]| {
        let rest = &json[find(json, name)? + name.len()..];
        number(&rest[..memchr::memchr(b',', rest)?])
    };
    let code = field(b"\"err_code\":").and_then(|code| code.try_into().ok());
    let code = code.unwrap_or(0);
    if json.starts_with(b"{\"type\":\"err\"") {
        let sequence = BatchSequence(field(b"\"seq\":")?);
        Some(ControlFrame::Error { sequence, code })
    } else if json.starts_with(b"{\"stream\":") {
        Some(ControlFrame::PubAck(PubAck {
            sequence: StreamSequence(0),
            count: None,
            duplicate: false,
        }))
    } else {
        json.starts_with(b"{\"error\":")
            .then_some(ControlFrame::Refused(code))
    }
}
