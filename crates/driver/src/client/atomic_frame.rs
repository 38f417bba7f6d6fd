//! Recognises the frames of atomic batches on a connection, for the transports that watch or disturb them.

use super::read_control_frame;
use tidegate_model::batch::atomic::publisher::AtomicReply;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::nats::header::{BATCH_COMMIT, BATCH_ID, BATCH_SEQUENCE, HeaderBlock};
use tidegate_model::nats::reply::{self, Parsed};
use tidegate_model::nats::wire::{Message, Publish, Token};
use tidegate_model::nats::{BatchSequence, Operation};
use tidegate_scenario::FrameKind;

/// A message or end-of-batch marker of an atomic batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AtomicFrame {
    /// The batch ID.
    pub id: String,
    /// What it does to the batch.
    pub operation: Operation,
    /// Its batch sequence, or 0 if the header is missing or invalid.
    pub sequence: BatchSequence,
}

impl AtomicFrame {
    /// Reads the batch headers. As in nats-server, a fast-ingest reply subject takes precedence over them.
    pub fn of(publish: &Publish) -> Option<Self> {
        let block = publish.header.as_deref()?;
        let inbox = publish.reply.as_ref().map_or("", Token::as_str);
        if !matches!(reply::parse(inbox), Parsed::NotFast) {
            return None;
        }
        let headers = HeaderBlock::parse(block).ok()?.headers;
        let id = headers.get(BATCH_ID).filter(|id| !id.is_empty())?;
        let sequence = headers.get(BATCH_SEQUENCE);
        let sequence: u32 = sequence.and_then(|text| text.parse().ok()).unwrap_or(0);
        let operation = match headers.get(BATCH_COMMIT) {
            Some("eob") => Operation::CommitEob,
            Some(_) => Operation::Commit,
            None if sequence == 1 => Operation::Start,
            None => Operation::Append,
        };
        Some(Self {
            id: id.to_owned(),
            operation,
            sequence: BatchSequence(sequence.into()),
        })
    }
}

/// Parses the reply to an [`AtomicFrame`], unless no stream would send it.
pub fn read_atomic_reply(message: &Message) -> Option<AtomicReply> {
    match read_control_frame(message) {
        Ok(ControlFrame::PubAck(ack)) => Some(AtomicReply::PubAck(ack)),
        Ok(ControlFrame::Refused(code)) => Some(AtomicReply::Refused(code)),
        Ok(ControlFrame::Status(code)) => Some(AtomicReply::Status(code)),
        Ok(ControlFrame::Ack(_) | ControlFrame::Gap(_) | ControlFrame::Error { .. }) => None,
        Err(_) => message.payload.is_empty().then_some(AtomicReply::Empty),
    }
}

/// The kind by which faults select a reply. The empty ack of a staged message counts as a flow ack.
pub const fn atomic_reply_kind(reply: AtomicReply) -> Option<FrameKind> {
    match reply {
        AtomicReply::Empty => Some(FrameKind::FlowAck),
        AtomicReply::PubAck(_) | AtomicReply::Refused(_) => Some(FrameKind::PubAck),
        AtomicReply::Status(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(reply: &str, headers: &str) -> Option<(Operation, u64)> {
        let publish = Publish {
            subject: Token::new("a").unwrap(),
            reply: Token::new(reply),
            header: Some(format!("NATS/1.0\r\n{headers}\r\n").into()),
            payload: bytes::Bytes::new(),
        };
        AtomicFrame::of(&publish).map(|frame| (frame.operation, frame.sequence.0))
    }

    #[test]
    fn classifies_frames_by_their_headers() {
        let headers = |sequence: &str, more: &str| {
            format!("Nats-Batch-Id: A\r\nNats-Batch-Sequence: {sequence}\r\n{more}")
        };
        for (sequence, more, expected) in [
            ("1", "", (Operation::Start, 1)),
            ("2", "", (Operation::Append, 2)),
            ("1", "Nats-Batch-Commit: 1\r\n", (Operation::Commit, 1)),
            ("3", "Nats-Batch-Commit: eob\r\n", (Operation::CommitEob, 3)),
            ("-1", "", (Operation::Append, 0)),
            ("99999999999", "", (Operation::Append, 0)),
        ] {
            assert_eq!(frame("", &headers(sequence, more)), Some(expected));
        }
        assert_eq!(frame("inbox", "Nats-Batch-Sequence: 1\r\n"), None);
        assert_eq!(frame("inbox.id.5.ok.1.0.$FI", &headers("1", "")), None);
    }
}
