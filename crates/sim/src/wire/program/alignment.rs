//! Finds where a program resumed from the order of its messages, for data in which equal messages recur.

use std::ops::RangeInclusive;

/// Fewer equal messages in a row are too likely to be a coincidence in data with few distinct values.
const MIN_OVERLAP: usize = 3;

/// How many messages the program skipped, if the next attempt continues `failed` only from beyond the `permitted`
/// indexes. All messages are given by their identities, and `attempts` holds what the program sent afterwards.
pub(super) fn skipped(
    failed: &[u64],
    permitted: RangeInclusive<usize>,
    attempts: &[Vec<u64>],
) -> Option<usize> {
    let next = attempts.first()?;
    let continues = |attempt: &[u64], start: usize| {
        let mut pairs = failed[start..].iter().zip(attempt);
        pairs.all(|(sent, resent)| sent == resent)
    };
    // A program may send other messages before it retries.
    let is_retried = attempts.iter().any(|attempt| {
        let mut starts = permitted.clone();
        starts.any(|start| continues(attempt, start))
    });
    // To start the batch again skips nothing.
    if is_retried || continues(next, 0) {
        return None;
    }
    let first_missing = *permitted.end();
    let start = (first_missing + 1..failed.len()).find(|&start| {
        let overlap = next.len().min(failed.len() - start);
        overlap >= MIN_OVERLAP && continues(next, start)
    })?;
    Some(start - first_missing)
}
