//! A leader's queue of proposals, batched into append entries as they arrive (`runAsLeader`).

use std::collections::VecDeque;

use super::log::Load;
use super::{Entry, RaftDefect, Settings};

/// Entries at which an append entry is full with [`RaftDefect::SmallBatches512`].
const SMALL_BATCH: u32 = 512;

/// Proposals that are in no append entry yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Proposals<E> {
    batches: VecDeque<Batch<E>>,
    /// The number of batches dequeued together. They are closed, and sent before other work.
    slice: usize,
    /// The sum of all batches.
    load: Load,
    max_bytes: u64,
    max_entries: usize,
    /// The initial capacity of a batch: a decaying maximum of recent lengths.
    capacity: usize,
}

/// The proposals of one append entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Batch<E> {
    entries: Vec<E>,
    /// Their size for batching purposes, which adds one byte to each.
    bytes: u64,
    /// Whether a limit is reached. Limits are checked after each addition, so the last may exceed one.
    is_full: bool,
}

impl<E: Entry> Proposals<E> {
    pub(super) fn new(settings: &Settings) -> Self {
        let mut max_entries = settings.batch_entries;
        if settings.defects.has(RaftDefect::SmallBatches512) {
            max_entries = max_entries.min(SMALL_BATCH);
        }
        Self {
            batches: VecDeque::new(),
            slice: 0,
            load: Load::default(),
            max_bytes: settings.batch_bytes,
            max_entries: max_entries.max(1) as usize,
            capacity: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) const fn load(&self) -> Load {
        self.load
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &E> {
        self.batches.iter().flat_map(|batch| &batch.entries)
    }

    pub(super) fn into_vec(self) -> Vec<E> {
        self.batches
            .into_iter()
            .flat_map(|batch| batch.entries)
            .collect()
    }

    /// Moves `entries` to the queue, and leaves their allocation for reuse.
    pub(super) fn append(&mut self, entries: &mut Vec<E>) {
        let mut count = self.admit(entries);
        if count == entries.len() {
            if let Some(batch) = self.batches.back_mut() {
                batch.entries.append(entries);
            }
            return;
        }
        let mut rest = entries.drain(..);
        while count > 0
            && let Some(batch) = self.batches.back_mut()
        {
            batch.entries.extend(rest.by_ref().take(count));
            count = self.admit(rest.as_slice());
        }
    }

    /// Accounts for the leading entries that fit into the last batch or a new one, and returns their
    /// number. The caller then moves them there.
    fn admit(&mut self, entries: &[E]) -> usize {
        if entries.is_empty() {
            return 0;
        }
        let is_closed = self.slice == self.batches.len();
        let open = self
            .batches
            .pop_back_if(|batch| !is_closed && !batch.is_full);
        let mut batch = open.unwrap_or_else(|| Batch {
            entries: Vec::with_capacity(self.capacity),
            bytes: 0,
            is_full: false,
        });
        let room = self.max_entries - batch.entries.len();
        let (mut count, before) = (0, batch.bytes);
        for entry in &entries[..room.min(entries.len())] {
            count += 1;
            batch.bytes += entry.bytes() + 1;
            if batch.bytes >= self.max_bytes {
                break;
            }
        }
        batch.is_full = count == room || batch.bytes >= self.max_bytes;
        self.load.proposals += count as u64;
        self.load.bytes += batch.bytes - before;
        self.batches.push_back(batch);
        count
    }

    /// Starts a slice with all queued proposals. Returns false if there are none.
    pub(super) fn begin_slice(&mut self) -> bool {
        self.slice = self.batches.len();
        self.slice > 0
    }

    /// Removes one append entry's proposals from the current slice, and returns them with their size.
    pub(super) fn pop(&mut self) -> Option<(Box<[E]>, u64)> {
        self.slice = self.slice.checked_sub(1)?;
        let Batch { entries, bytes, .. } = self.batches.pop_front()?;
        self.capacity = entries
            .len()
            .max(self.capacity - self.capacity.div_ceil(64));
        let count = entries.len() as u64;
        self.load.proposals -= count;
        self.load.bytes -= bytes;
        Some((entries.into(), bytes - count))
    }
}
