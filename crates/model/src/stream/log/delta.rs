//! Copies recent appends from one log to an equal one.

use super::{Entry, Log, OriginId};
use crate::nats::StreamSequence;
use tidegate_core::machine::Time;

/// The state of a log at some point, without its contents.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Mark {
    first: u64,
    last: u64,
    bytes: u64,
    digest: u64,
    tail: usize,
    timestamps: usize,
    next_timestamp: Time,
    last_at: Option<Time>,
}

/// The messages appended between two marks, all in one chunk.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Delta {
    before: Mark,
    after: Mark,
    entries: Vec<Entry>,
    timestamps: Vec<(u64, Time)>,
}

/// Successive messages of one origin in a [`Delta`]. Those of other origins may lie between them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct OriginRun {
    pub(crate) origin: OriginId,
    pub(crate) count: u16,
    /// The index of the last one.
    pub(crate) last: u16,
}

impl Delta {
    pub(crate) const fn len(&self) -> usize {
        self.entries.len()
    }

    /// The sequence of the last message.
    pub(crate) const fn last(&self) -> StreamSequence {
        StreamSequence(self.after.last)
    }

    /// Groups the messages by origin. Origins that collide in the index get several runs, in order.
    pub(crate) fn by_origin(&self) -> Vec<OriginRun> {
        const BUCKETS: usize = 256;
        let mut index = [u16::MAX; BUCKETS];
        let mut runs: Vec<OriginRun> = Vec::with_capacity(self.len() / 2);
        for (last, entry) in (0..).zip(&self.entries) {
            let origin = OriginId(entry.origin);
            let bucket = &mut index[origin.0 as usize % BUCKETS];
            match runs.get_mut(usize::from(*bucket)) {
                Some(run) if run.origin == origin => (run.count, run.last) = (run.count + 1, last),
                _ => {
                    *bucket = runs.len() as u16;
                    runs.push(OriginRun {
                        origin,
                        count: 1,
                        last,
                    });
                }
            }
        }
        runs
    }
}

impl Log {
    pub(crate) const fn mark(&self) -> Mark {
        Mark {
            first: self.first,
            last: self.last,
            bytes: self.bytes,
            digest: self.digest,
            tail: self.tail.len(),
            timestamps: self.timestamps.len(),
            next_timestamp: self.next_timestamp,
            last_at: self.last_at,
        }
    }

    /// The changes since `before`, which must all be appends without headers. Returns `None` if they
    /// began a new chunk.
    pub(crate) fn appended_since(&self, before: Mark) -> Option<Delta> {
        let entries = self.tail.get(before.tail..)?;
        (entries.len() as u64 == self.last - before.last).then(|| Delta {
            before,
            after: self.mark(),
            entries: entries.to_vec(),
            timestamps: self.timestamps[before.timestamps..].to_vec(),
        })
    }

    /// Repeats the appends if this log has the history that preceded them, and returns whether it did.
    pub(crate) fn try_extend(&mut self, delta: &Delta) -> bool {
        if self.mark() != delta.before {
            return false;
        }
        self.tail.extend_from_slice(&delta.entries);
        self.timestamps.extend_from_slice(&delta.timestamps);
        self.tail_live += delta.len() as u32;
        self.messages += delta.len() as u64;
        Mark {
            first: self.first,
            last: self.last,
            bytes: self.bytes,
            digest: self.digest,
            tail: _,
            timestamps: _,
            next_timestamp: self.next_timestamp,
            last_at: self.last_at,
        } = delta.after;
        self.check_invariants();
        true
    }
}
