//! What is known about one published frame.

use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::FrameKey;
use tidegate_model::event::{BatchNumber, DropCause, Event, PublisherId};
use tidegate_model::nats::header::{BATCH_ID, BATCH_SEQUENCE, HeaderBlock, MESSAGE_ID};
use tidegate_model::nats::wire::Publish;
use tidegate_model::nats::{BatchSequence, GapMode, Operation};
use tidegate_model::server::message::Payload;
use tidegate_sim::backend::Mark;

/// Hashes of what the stream keeps of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Content {
    pub(super) subject: u64,
    pub(super) payload: u64,
    /// The ID and sequence of an atomic batch, and the message ID, which tell equal payloads apart.
    pub(super) batch_id: Option<u64>,
    pub(super) batch_sequence: Option<u64>,
    pub(super) message_id: Option<u64>,
}

impl Content {
    pub(super) fn of(subject: &str, header: Option<&HeaderBlock>, payload: &[u8]) -> Self {
        let hash = |name| Some(xxh3_64(header?.headers.get(name)?.as_bytes()));
        Self {
            subject: xxh3_64(subject.as_bytes()),
            batch_id: hash(BATCH_ID),
            batch_sequence: hash(BATCH_SEQUENCE),
            message_id: hash(MESSAGE_ID),
            payload: xxh3_64(payload),
        }
    }
}

/// A frame as its publisher sent it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sent {
    pub(super) publisher: PublisherId,
    /// `None` for the messages of probes, and for those that a program sends outside a batch.
    pub(super) identity: Option<(BatchNumber, BatchSequence)>,
    /// Present for the frames of fast batches.
    pub(crate) key: Option<FrameKey>,
    /// The operation of an atomic batch's frame, if the scenario follows those.
    pub(crate) atomic: Option<Operation>,
    /// The flow and gap mode that a fast batch requests.
    pub(super) request: (u16, GapMode),
    /// The index of the scenario's stream that has its subject.
    pub(super) stream: Option<usize>,
    pub(super) content: Content,
    pub(super) payload: Payload,
    /// A hash of its reply subject.
    pub(super) reply: Option<u64>,
    /// Whether it is the marker that ends an atomic batch, which is not stored.
    pub(super) ends_atomic_batch: bool,
}

impl Sent {
    /// Sets what depends on the inbox and the batch ID, from the frame as the servers get it.
    pub(crate) fn take_names_from(&mut self, publish: &Publish) {
        let reply = publish.reply.as_ref();
        self.key = reply.and_then(|reply| FrameKey::of(reply.as_str()));
        self.reply = reply.map(|reply| xxh3_64(reply.as_bytes()));
        let header = publish
            .header
            .as_deref()
            .and_then(|header| HeaderBlock::parse(header).ok());
        self.content = Content::of(publish.subject.as_str(), header.as_ref(), &publish.payload);
    }

    /// The operation of a fast or atomic batch's frame.
    pub(crate) fn operation(&self) -> Option<Operation> {
        self.key.map(|key| key.operation).or(self.atomic)
    }

    /// The event for losing the reply to this frame.
    pub(crate) fn reply_dropped(&self, cause: DropCause) -> Option<Event> {
        let (batch, sequence) = self.identity?;
        Some(Event::Dropped {
            batch,
            cause,
            operation: None,
            sequence,
        })
    }

    /// The event for losing a batch's frame.
    pub(crate) fn dropped(&self, cause: DropCause) -> Option<Event> {
        let (batch, sequence) = self.identity?;
        Some(Event::Dropped {
            batch,
            cause,
            operation: Some(self.operation()?),
            sequence,
        })
    }

    /// Whether a PubAck for this frame may refer to `stored`. A counter replaces each payload with its total.
    pub(super) fn is_acknowledged_by(&self, stored: Content, is_counter: bool) -> bool {
        let is_same_payload =
            stored.payload == self.content.payload || is_counter || self.ends_atomic_batch;
        is_same_payload && stored.batch_id == self.content.batch_id
    }

    /// Whether it belongs to a fast or an atomic batch, whose acks cover several messages.
    pub(super) const fn is_in_batch(&self) -> bool {
        self.key.is_some() || self.content.batch_id.is_some()
    }

    /// Whether it carries a message, unlike a ping or an end of batch.
    pub(super) fn is_message(&self) -> bool {
        !self.ends_atomic_batch && self.key.is_none_or(|key| key.operation.stores())
    }
}

/// What the traffic shows of a frame's fate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It has not reached a stream. Only the frames of fast batches are followed.
    Travelling,
    /// A stream took it without complaint.
    Accepted,
    /// A stream rejected it, or ignored it because its batch was ending.
    Refused,
    /// A status reported that it did not reach a stream.
    Bounced,
}

/// A frame that a server was given.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery {
    pub(super) sent: Sent,
    /// Where in the log it reached the stream, or else the last server on its way.
    pub(super) arrival: Mark,
    pub(super) fate: Fate,
    /// The stream sequence in its PubAck, if it is outside a fast batch and no duplicate.
    pub(super) acknowledged_as: Option<u64>,
}
