//! Identifies the messages of synchronous and asynchronous publishers in the event lane.
//!
//! Their frames name no batch, so each message passes through the server with a label in place of its digest.

use tidegate_model::event::BatchNumber;
use tidegate_model::nats::BatchSequence;

/// Set in every label. The digests of probes are their request numbers, which stay below it.
const MARK: u32 = 1 << 31;
/// Consecutive messages of a batch share one entry of the table.
const BLOCK_MESSAGES: u32 = 256;
/// The number of entries, after which the oldest is reused.
const BLOCKS: usize = (MARK / BLOCK_MESSAGES) as usize;

/// The labels of a run.
#[derive(Default)]
pub(super) struct Labels {
    blocks: Vec<Block>,
    next: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Block {
    batch: BatchNumber,
    first_sequence: u32,
}

impl Labels {
    /// Labels a message. `previous` is the publisher's previous label, or 0.
    #[inline]
    pub(super) fn label(
        &mut self,
        batch: BatchNumber,
        sequence: BatchSequence,
        previous: u32,
    ) -> u32 {
        let offset = sequence.0 as u32 % BLOCK_MESSAGES;
        let block = Block {
            batch,
            first_sequence: sequence.0 as u32 - offset,
        };
        let mut index = block_of(previous);
        if self.blocks.get(index) != Some(&block) {
            index = self.next;
            self.next = (index + 1) % BLOCKS;
            match self.blocks.get_mut(index) {
                Some(oldest) => *oldest = block,
                None => self.blocks.push(block),
            }
        }
        MARK + index as u32 * BLOCK_MESSAGES + offset
    }

    /// The message with this label, or `None` if the value is no label.
    #[inline]
    pub(super) fn message(&self, label: u32) -> Option<(BatchNumber, BatchSequence)> {
        if label & MARK == 0 {
            return None;
        }
        let block = self.blocks.get(block_of(label))?;
        let sequence = block.first_sequence + label % BLOCK_MESSAGES;
        Some((block.batch, BatchSequence(sequence.into())))
    }
}

const fn block_of(label: u32) -> usize {
    ((label & !MARK) / BLOCK_MESSAGES) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interleaved_batches_keep_their_identities() {
        let mut labels = Labels::default();
        let mut previous = [0; 3];
        let mut given = Vec::new();
        for sequence in (1..=600).chain([u64::from(u32::MAX)]).map(BatchSequence) {
            for (batch, label) in (0..).map(BatchNumber).zip(&mut previous) {
                *label = labels.label(batch, sequence, *label);
                given.push((*label, (batch, sequence)));
            }
        }
        for (label, message) in given {
            assert_eq!(labels.message(label), Some(message));
        }
        assert_eq!(labels.blocks.len(), 12);
        assert_eq!(labels.message(5), None);
    }
}
