//! Storage for message bodies, of which the model knows only length and digest.
//!
//! A body is pending until a fact reports its stream sequence, then retained as long as the stream
//! retains the message. Total size is bounded: the oldest bodies are evicted first, after which
//! their messages cannot be read back.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::batch::message::{
    AtomicCommit, AtomicFact, BatchHandle, Control, Fact, Payload, StreamNumber,
};
use crate::nats::StreamSequence;
use crate::server::Server;
use crate::stream::Stream;

/// Memory overhead per body.
const ENTRY_BYTES: u64 = 96;
/// Number of stored messages between scans for deleted ones.
const SCAN_INTERVAL: u32 = 1_024;

/// The batch of a pending message, if any.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum PendingBatch {
    Nothing,
    FastBatch(BatchHandle),
    AtomicBatch(BatchHandle),
}

/// Identifies a pending message: batch, batch sequence, digest and a tie-breaking counter.
type Key = (PendingBatch, u64, u32, u64);

/// Pending and stored message bodies.
#[derive(Clone, Debug)]
pub(super) struct PayloadStore {
    pending: BTreeMap<Key, Bytes>,
    /// The keys of `pending`, oldest first. May contain stale keys.
    order: VecDeque<Key>,
    next: u64,
    streams: BTreeMap<StreamNumber, StreamPayloads>,
    bytes: u64,
    bytes_max: u64,
}

/// The contents of one stream.
#[derive(Clone, Debug, Default)]
struct StreamPayloads {
    /// Sequence of the first entry.
    base: u64,
    entries: VecDeque<Option<Bytes>>,
    count: u64,
    since_scan: u32,
    /// Contents below this sequence share no memory with others.
    unshared_below: u64,
}

impl PayloadStore {
    pub(super) const fn new(bytes_max: u64) -> Self {
        Self {
            pending: BTreeMap::new(),
            order: VecDeque::new(),
            next: 0,
            streams: BTreeMap::new(),
            bytes: 0,
            bytes_max,
        }
    }

    /// Whether retention is disabled by a zero limit.
    const fn is_disabled(&self) -> bool {
        self.bytes_max == 0
    }

    /// Holds the body of an incoming message.
    pub(super) fn hold(&mut self, control: Control, payload: Payload, content: &Bytes) {
        let (batch, sequence) = match control {
            Control::Plain => (PendingBatch::Nothing, 0),
            Control::Fast {
                batch,
                sequence,
                operation,
                ..
            } if operation.stores() => (PendingBatch::FastBatch(batch), sequence.0),
            Control::Atomic {
                batch,
                sequence,
                commit,
                ..
            } if commit != AtomicCommit::Eob => {
                (PendingBatch::AtomicBatch(batch), u64::from(sequence))
            }
            // They are never stored.
            Control::BadPattern
            | Control::BadBatchId
            | Control::BadAtomicId
            | Control::Atomic { .. }
            | Control::Fast { .. } => return,
        };
        if content.is_empty() || self.is_disabled() {
            return;
        }
        let key = (batch, sequence, payload.digest, self.next);
        self.next += 1;
        self.bytes += cost(content);
        self.pending.insert(key, content.clone());
        self.order.push_back(key);
        if self.order.len() > 2 * self.pending.len() + SCAN_INTERVAL as usize {
            self.order.retain(|key| self.pending.contains_key(key));
        }
        self.evict_to_limit();
    }

    /// Retains the body of a stored message, or releases that of a rejected one.
    pub(super) fn note(&mut self, server: &Server, fact: &Fact) {
        if self.is_disabled() {
            return;
        }
        match fact {
            Fact::Stored {
                batch,
                sequence,
                stream,
                stream_sequence,
                payload,
            } => {
                let pending_batch = batch.map_or(PendingBatch::Nothing, PendingBatch::FastBatch);
                let content = self.take(pending_batch, sequence.0, *payload);
                let content = content
                    .or_else(|| self.stored_before(server, *stream, *stream_sequence, *payload));
                self.store(server, *stream, *stream_sequence, content);
            }
            Fact::Deduplicated {
                batch,
                sequence,
                payload,
            } => self.drop_message(*batch, sequence.0, *payload),
            Fact::Rejected {
                batch,
                operation,
                sequence,
                payload,
                ..
            } if operation.stores() => self.drop_message(*batch, sequence.0, *payload),
            Fact::Overflowed {
                batch, sequence, ..
            }
            | Fact::LostInside {
                batch, sequence, ..
            } => self.drop_one(PendingBatch::FastBatch(*batch), sequence.0),
            Fact::Atomic(AtomicFact::Stored {
                batch,
                sequence,
                stream,
                stream_sequence,
                payload,
            }) => {
                let batch = PendingBatch::AtomicBatch(*batch);
let content = self.take(batch, sequence.0, *payload);
                self.store(server, *stream, *stream_sequence, content);
            }
            Fact::Atomic(AtomicFact::Dropped {
                batch,
                sequence,
                payload,
            }) => {
                let batch = PendingBatch::AtomicBatch(*batch);
 self.take(batch, sequence.0, *payload);
            }
            Fact::BatchOpened { .. }
            | Fact::BatchForgotten { .. }
            // This frame has no body, and a message with the same sequence may be pending.
            | Fact::Rejected { .. }
            | Fact::Unheard { .. }
            | Fact::Leader(_)
            | Fact::Rewound { .. }
            | Fact::ApiDropped { .. }
            | Fact::Abandoned { .. }
            | Fact::Atomic(AtomicFact::Opened { .. } | AtomicFact::Forgotten { .. }) => {}
        }
    }

    /// The content of a stored message.
    pub(super) fn get(&self, stream: StreamNumber, at: StreamSequence) -> Option<Bytes> {
        let payloads = self.streams.get(&stream)?;
        let index = usize::try_from(at.0.checked_sub(payloads.base)?).ok()?;
        payloads.entries.get(index)?.clone()
    }

    /// The number of pending bodies.
    #[cfg(test)]
    pub(super) fn pending_count(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Releases pending bodies, except those that open atomic batches may have staged.
    pub(super) fn forget_pending(&mut self, has_staged: bool) {
        let mut freed = 0;
        self.pending.retain(|(batch, ..), content| {
            let stays = has_staged && matches!(batch, PendingBatch::AtomicBatch(_));
            freed += if stays { 0 } else { cost(content) };
            stays
        });
        self.bytes -= freed;
        let pending = &self.pending;
        self.order.retain(|key| pending.contains_key(key));
    }

    /// Releases the bodies of deleted messages and streams.
    pub(super) fn follow(&mut self, server: &Server) {
        let mut freed = 0;
        self.streams.retain(|number, payloads| {
            let stream = server.stream_numbered(*number);
            match stream {
                Some(stream) => freed += payloads.follow(stream, true),
                None => freed += payloads.entries.iter().flatten().map(cost).sum::<u64>(),
            }
            stream.is_some()
        });
        self.bytes -= freed;
    }

    /// Removes the first pending body of this message.
    fn take(&mut self, batch: PendingBatch, sequence: u64, payload: Payload) -> Option<Bytes> {
        let (bytes, digest) = (payload.bytes, payload.digest);
        if bytes == 0 {
            return None;
        }
        let from = (batch, sequence, digest, 0);
        let to = (batch, sequence, digest, u64::MAX);
        let mut found = self.pending.range(from..=to);
        let (key, _) = found.find(|(_, content)| content.len() == bytes as usize)?;
        let key = *key;
        let content = self.pending.remove(&key)?;
        self.bytes -= cost(&content);
        if self.order.front() == Some(&key) {
            self.order.pop_front();
        }
        Some(content)
    }

    /// The previous message's body, if its payload matches. Needed for the store-twice defect.
    fn stored_before(
        &self,
        server: &Server,
        stream: StreamNumber,
        at: StreamSequence,
        payload: Payload,
    ) -> Option<Bytes> {
        let before = StreamSequence(at.0.checked_sub(1)?);
        let record = server.stream_numbered(stream)?.log().get(before)?;
        (record.payload == payload)
            .then(|| self.get(stream, before))
            .flatten()
    }

    fn drop_message(&mut self, batch: BatchHandle, sequence: u64, payload: Payload) {
        self.take(PendingBatch::FastBatch(batch), sequence, payload);
    }

    fn drop_one(&mut self, batch: PendingBatch, sequence: u64) {
        let from = (batch, sequence, 0, 0);
        let to = (batch, sequence, u32::MAX, u64::MAX);
        if let Some(key) = self.pending.range(from..=to).next().map(|(key, _)| *key)
            && let Some(content) = self.pending.remove(&key)
        {
            self.bytes -= cost(&content);
        }
    }

    fn store(
        &mut self,
        server: &Server,
        number: StreamNumber,
        at: StreamSequence,
        content: Option<Bytes>,
    ) {
        let payloads = self.streams.entry(number).or_default();
        self.bytes += content.as_ref().map_or(0, cost);
        self.bytes -= payloads.store(at.0, content);
        payloads.since_scan += 1;
        if payloads.since_scan >= SCAN_INTERVAL {
            payloads.since_scan = 0;
            match server.stream_numbered(number) {
                Some(stream) => self.bytes -= payloads.follow(stream, false),
                None => self.follow(server),
            }
        }
        self.evict_to_limit();
    }

    /// Evicts the oldest bodies until within the limit: first from the largest stream, then pending
    /// ones.
    fn evict_to_limit(&mut self) {
        while self.bytes > self.bytes_max {
            let fullest = self
                .streams
                .values_mut()
                .max_by_key(|payloads| payloads.count);
            if let Some(freed) = fullest.and_then(StreamPayloads::drop_oldest) {
                self.bytes -= freed;
            } else if let Some(key) = self.order.pop_front() {
                if let Some(content) = self.pending.remove(&key) {
                    self.bytes -= cost(&content);
                }
            } else {
                return;
            }
        }
    }
}

impl StreamPayloads {
    /// Stores a body at a sequence and returns the bytes freed.
    fn store(&mut self, at: u64, content: Option<Bytes>) -> u64 {
        let next = self.base + self.entries.len() as u64;
        let mut freed = 0;
        // A jump in the sequence: all before it was purged, or all after it lost in a power loss.
        if self.entries.is_empty() || at < self.base || at > next + u64::from(SCAN_INTERVAL) {
            freed = self.entries.drain(..).flatten().map(|own| cost(&own)).sum();
            self.count = 0;
            self.base = at;
        }
        let index = (at - self.base) as usize;
        while self.entries.len() <= index {
            self.entries.push_back(None);
        }
        self.count += u64::from(content.is_some());
        if let Some(old) = std::mem::replace(&mut self.entries[index], content) {
            self.count -= 1;
            freed += cost(&old);
        }
        freed
    }

    /// Releases bodies before the stream's first message, and those of interior deletes if there
    /// are many or `all` is set. Returns the bytes freed.
    fn follow(&mut self, stream: &Stream, all: bool) -> u64 {
        let log = stream.log();
        let mut freed = 0;
        while self.base < log.first().0.max(1) {
            let Some(entry) = self.entries.pop_front() else {
                break;
            };
            self.base += 1;
            self.count -= u64::from(entry.is_some());
            freed += entry.as_ref().map_or(0, cost);
        }
        if !all && self.count <= 2 * log.messages() + u64::from(SCAN_INTERVAL) {
            return freed;
        }
        for (at, entry) in (self.base..).zip(&mut self.entries) {
            let is_stored = log.get(StreamSequence(at)).is_some();
            match entry {
                Some(_) if is_stored && at < self.unshared_below => {}
                // Copy, so that a small slice does not pin a large read buffer.
                Some(content) if is_stored => *content = Bytes::copy_from_slice(content),
                Some(content) => {
                    freed += cost(content);
                    self.count -= 1;
                    *entry = None;
                }
                None => {}
            }
        }
        self.unshared_below = self.base + self.entries.len() as u64;
        freed
    }

    fn drop_oldest(&mut self) -> Option<u64> {
        while let Some(entry) = self.entries.pop_front() {
            self.base += 1;
            if let Some(content) = entry {
                self.count -= 1;
                return Some(cost(&content));
            }
        }
        None
    }
}

fn cost(content: &Bytes) -> u64 {
    content.len() as u64 + ENTRY_BYTES
}
