//! Follows a program's publishes outside batches to their replies. A program may recover from a failed batch with them.

use std::collections::BTreeMap;

use tidegate_driver::client::read_atomic_reply;
use tidegate_model::batch::atomic::publisher::AtomicReply;
use tidegate_model::nats::wire::{Message, Publish, Token};

/// JetStream's error codes start here. Lower codes are statuses, such as 503.
pub(crate) const FIRST_API_ERROR: u16 = 10_000;

/// What a program has learnt about a publish.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It asked for no reply.
    Unknown,
    Unanswered,
    /// It got a status such as 503, and so reached no stream.
    Undelivered,
    Stored,
    Duplicate,
    /// The stream answered with an error.
    Rejected,
}

impl Fate {
    pub(crate) const fn has_failed(self) -> bool {
        matches!(self, Self::Unanswered | Self::Undelivered | Self::Rejected)
    }

    /// Whether it asked for a reply, and no stream gave one.
    pub(crate) const fn is_unconfirmed(self) -> bool {
        matches!(self, Self::Unanswered | Self::Undelivered)
    }
}

/// The publishes in the order in which they were sent, each with what its judge keeps of it.
pub(crate) struct PlainTraffic<T> {
    publishes: Vec<(T, Fate)>,
    /// Indexes into `publishes`, by reply subject.
    requests: BTreeMap<Token, usize>,
}

impl<T> Default for PlainTraffic<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> PlainTraffic<T> {
    pub(crate) const fn new() -> Self {
        Self {
            publishes: Vec::new(),
            requests: BTreeMap::new(),
        }
    }

    pub(crate) fn sent(&mut self, publish: &Publish, record: T) {
        let fate = match &publish.reply {
            Some(reply) => {
                self.requests.insert(reply.clone(), self.publishes.len());
                Fate::Unanswered
            }
            None => Fate::Unknown,
        };
        self.publishes.push((record, fate));
    }

    /// Records a message that is about to reach the program.
    pub(crate) fn received(&mut self, message: &Message) {
        let Some(index) = self.requests.remove(&message.subject) else {
            return;
        };
        // A stream answers these publishes as it does the commit of an atomic batch.
        self.publishes[index].1 = match read_atomic_reply(message) {
            Some(AtomicReply::PubAck(ack)) if ack.duplicate => Fate::Duplicate,
            Some(AtomicReply::PubAck(_)) => Fate::Stored,
            Some(AtomicReply::Refused(code)) if code >= FIRST_API_ERROR => Fate::Rejected,
            Some(AtomicReply::Refused(_) | AtomicReply::Status(_)) => Fate::Undelivered,
            Some(AtomicReply::Empty) | None => Fate::Unknown,
        };
    }

    pub(crate) const fn len(&self) -> usize {
        self.publishes.len()
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&T, Fate)> {
        self.publishes.iter().map(|(record, fate)| (record, *fate))
    }
}
