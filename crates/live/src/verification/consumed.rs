//! Keeps the identities of the messages that the run's consumers receive from work-queue and interest streams.
//!
//! An ack removes such a message, so it cannot be read back. The consumers' thread records it before it acknowledges
//! it, and the follower takes the record in place of the sequence that it finds missing.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::reading::Stored;
use super::subjects::Subjects;
use super::verifier::{Origin, UntaggedPublishers, Verifier};
use crate::streams::target::TargetStream;
use tidegate_driver::load::PayloadContent;
use tidegate_scenario::Config;

/// The sequences that are kept over all streams, which take 128 MiB. Messages beyond them are reported as not verified.
const MAX_SLOTS: usize = 8 << 20;
/// Records are matched during the load only once they fill this fraction of the slots, since that delays publishers.
const EARLY_DIVISOR: usize = 8;

/// Shared by the consumers' thread and the follower.
pub(crate) struct ConsumedLog {
    config: Config,
    content: PayloadContent,
    shorts: UntaggedPublishers,
    subjects: Subjects,
    /// By stream. One that keeps consumed messages has none.
    buffers: Vec<Option<Mutex<RecordBuffer>>>,
}

impl ConsumedLog {
    /// Returns `None` unless the run's consumers remove messages.
    pub(crate) fn new(verifier: &Verifier<'_>) -> Option<Self> {
        let streams = verifier.target.streams();
        if verifier.config.consumers.is_empty()
            || !streams.iter().any(TargetStream::removes_consumed)
        {
            return None;
        }
        let buffers = streams.iter().map(|stream| {
            let buffer = RecordBuffer::new(stream.last_sequence + 1, MAX_SLOTS / streams.len());
            stream.removes_consumed().then(|| Mutex::new(buffer))
        });
        Some(Self {
            config: verifier.config.clone(),
            content: verifier.content.clone(),
            shorts: verifier.untagged_publishers(),
            subjects: verifier.subjects(),
            buffers: buffers.collect(),
        })
    }

    /// Records a delivery from the stream with this index.
    pub(crate) fn record(&self, stream: usize, message: &Stored<'_>) {
        if let Some(mut buffer) = self.buffer(stream) {
            let origin = self.shorts.origin(&self.config, &self.content, message);
            buffer.insert(
                message.sequence,
                origin.check_subject(&self.subjects, message.subject),
            );
        }
    }

    /// Removes the records up to `last`, and returns them with their sequences, in order.
    pub(super) fn take_through(&self, stream: usize, last: u64) -> Vec<(u64, Origin)> {
        self.buffer(stream)
            .map_or_else(Vec::new, |mut buffer| buffer.take_through(last))
    }

    /// If the log is filling up, the last sequence of at most `limit` records that can be taken without leaving a hole.
    pub(super) fn surplus(&self, stream: usize, limit: usize) -> Option<u64> {
        self.buffer(stream)?.surplus(limit)
    }

    /// Removes and returns the sequences that were delivered after the follower had passed them.
    pub(super) fn take_late(&self, stream: usize) -> Vec<u64> {
        self.buffer(stream)
            .map_or_else(Vec::new, |mut buffer| std::mem::take(&mut buffer.late))
    }

    fn buffer(&self, stream: usize) -> Option<MutexGuard<'_, RecordBuffer>> {
        let buffer = self.buffers[stream].as_ref()?;
        Some(buffer.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The records of one stream, by sequence. Consumers deliver out of order and more than once.
struct RecordBuffer {
    /// The sequence of the first slot.
    first: u64,
    slots: VecDeque<Option<Origin>>,
    capacity: usize,
    /// Sequences that were delivered after their slots had been taken.
    late: Vec<u64>,
}

impl RecordBuffer {
    const fn new(first: u64, capacity: usize) -> Self {
        Self {
            first,
            slots: VecDeque::new(),
            capacity,
            late: Vec::new(),
        }
    }

    fn insert(&mut self, sequence: u64, origin: Origin) {
        let offset = sequence.checked_sub(self.first);
        if offset.is_none() && self.late.len() < self.capacity / EARLY_DIVISOR {
            self.late.push(sequence);
        }
        let Some(offset) = offset.filter(|offset| *offset < self.capacity as u64) else {
            return;
        };
        let offset = offset as usize;
        if offset >= self.slots.len() {
            self.slots.resize(offset + 1, None);
        }
        // A stream that loses its tail reuses sequences. The earlier message is then lost, as in a read-back.
        self.slots[offset] = Some(origin);
    }

    fn take_through(&mut self, last: u64) -> Vec<(u64, Origin)> {
        let count = (last + 1).saturating_sub(self.first);
        let slots = self
            .slots
            .drain(..count.min(self.slots.len() as u64) as usize);
        let records = (self.first..).zip(slots);
        self.first += count;
        records
            .filter_map(|(sequence, slot)| Some((sequence, slot?)))
            .collect()
    }

    fn surplus(&self, limit: usize) -> Option<u64> {
        if self.slots.len() < self.capacity / EARLY_DIVISOR {
            return None;
        }
        let filled = self.slots.iter().take(limit);
        let count = filled.take_while(|slot| slot.is_some()).count();
        (count > 0).then(|| self.first + count as u64 - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_deliveries_and_ignores_repeats() {
        let mut buffer = RecordBuffer::new(10, 8);
        // 9 precedes the run, and 18 exceeds the capacity.
        for sequence in [13, 11, 10, 11, 9, 18] {
            buffer.insert(sequence, Origin::Probe);
        }
        assert_eq!((buffer.surplus(1), buffer.surplus(9)), (Some(10), Some(11)));
        let taken = buffer.take_through(20);
        let sequences: Vec<u64> = taken.iter().map(|(sequence, _)| *sequence).collect();
        assert_eq!(sequences, [10, 11, 13]);
        buffer.insert(13, Origin::Probe);
        buffer.insert(22, Origin::Probe);
        assert_eq!(buffer.surplus(9), None);
        assert_eq!(buffer.late, [9]);
        assert_eq!(buffer.take_through(22).len(), 1);
    }
}
