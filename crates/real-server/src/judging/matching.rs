//! Finds the published frame of each stored message.
//!
//! A stream keeps no batch ID. But CPU takes no time, so a message's timestamp is the instant at which its frame reached
//! the leader. That and its content identify it, even among equal payloads.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use super::delivery::Content;
use super::read_back::StoredMessage;
use tidegate_core::machine::Time;

/// A frame that may have been stored.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) content: Content,
    pub(super) arrived_at: Time,
    /// Whether `arrived_at` is its arrival at the leader. Otherwise that came later.
    pub(super) is_timed: bool,
    /// Whether the traffic suggests that it was stored.
    pub(super) is_expected: bool,
}

/// The candidates with one content, each in the order of arrival.
#[derive(Default)]
struct Group {
    expected: VecDeque<usize>,
    unexpected: Vec<usize>,
    last_matched: Option<usize>,
}

/// The index of the candidate for each message, or `None` for a message of another origin. `candidates` are in the order
/// of arrival. One that matches several messages was stored twice. A counter keeps no payloads.
pub(super) fn match_messages(
    candidates: &[Candidate],
    messages: &[StoredMessage],
    are_payloads_kept: bool,
) -> Vec<Option<usize>> {
    // A mapping or transform changes the subject, so subjects count only if the stream shows one that was published.
    let published: BTreeSet<u64> = candidates
        .iter()
        .map(|candidate| candidate.content.subject)
        .collect();
    let are_subjects_kept = messages
        .iter()
        .any(|message| published.contains(&message.content.subject));
    let key = |content: Content| Content {
        subject: if are_subjects_kept {
            content.subject
        } else {
            0
        },
        payload: if are_payloads_kept {
            content.payload
        } else {
            0
        },
        ..content
    };
    let mut groups: BTreeMap<_, Group> = BTreeMap::new();
    for (index, candidate) in candidates.iter().enumerate() {
        let group = groups.entry(key(candidate.content)).or_default();
        if candidate.is_expected {
            group.expected.push_back(index);
        } else {
            group.unexpected.push(index);
        }
    }
    let find = |message: &StoredMessage| {
        groups
            .get_mut(&key(message.content))?
            .take(candidates, message.at)
    };
    messages.iter().map(find).collect()
}

/// For each of the ascending `sequences`, the index of the bounds that it is given to. There are as many of both. The
/// bounds that end first are served first, which satisfies all of them if anything does.
pub(super) fn fill_sequences(bounds: &[Range<u64>], sequences: &[u64]) -> Vec<usize> {
    let mut waiting: Vec<usize> = (0..bounds.len()).collect();
    waiting.sort_by_key(|index| Reverse((bounds[*index].start, *index)));
    let mut ready = BTreeSet::new();
    let fill = |sequence: &u64| {
        while let Some(index) = waiting.pop_if(|index| bounds[*index].start <= *sequence) {
            ready.insert((bounds[index].end, index));
        }
        let first = ready.pop_first().map(|(_, index)| index);
        first.or_else(|| waiting.pop())
    };
    sequences.iter().filter_map(fill).collect()
}

impl Group {
    fn take(&mut self, candidates: &[Candidate], stored_at: Time) -> Option<usize> {
        let has_arrived = |index: &usize| candidates[*index].arrived_at <= stored_at;
        // One that reached the leader earlier was lost, if a later one fits too.
        while self.expected.get(1).is_some_and(has_arrived)
            && let Some(lost) = self.expected.pop_front_if(|first| {
                candidates[*first].is_timed && candidates[*first].arrived_at < stored_at
            })
        {
            self.unexpected.push(lost);
        }
        let found = self
            .expected
            .pop_front_if(|first| has_arrived(first))
            .or_else(|| {
                let latest = self.unexpected.iter().rposition(has_arrived)?;
                Some(self.unexpected.remove(latest))
            });
        self.last_matched = found.or(self.last_matched);
        self.last_matched
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Matches messages to candidates. Each is a payload and a time; a candidate in capitals is unexpected.
    fn matched(candidates: &[(char, u64)], messages: &[(char, u64)]) -> Vec<Option<usize>> {
        let content =
            |payload: char| Content::of("subject", None, &[payload.to_ascii_lowercase() as u8]);
        let candidates: Vec<_> = candidates
            .iter()
            .map(|&(payload, at)| Candidate {
                content: content(payload),
                arrived_at: Time::from_secs(at),
                is_timed: true,
                is_expected: payload.is_lowercase(),
            })
            .collect();
        let messages: Vec<_> = messages
            .iter()
            .map(|&(payload, at)| StoredMessage {
                sequence: 0,
                at: Time::from_secs(at),
                content: content(payload),
            })
            .collect();
        match_messages(&candidates, &messages, true)
    }

    #[test]
    fn removed_messages_keep_their_bounds_and_otherwise_their_order() {
        assert_eq!(
            fill_sequences(&[0..9, 0..9, 0..2, 3..5], &[1, 2, 4, 6]),
            [2, 0, 3, 1]
        );
    }

    #[test]
    fn timestamps_tell_equal_payloads_apart() {
        let candidates = [('a', 1), ('a', 2), ('A', 3), ('a', 3)];
        assert_eq!(
            matched(&candidates, &[('a', 1), ('a', 3)]),
            [Some(0), Some(3)]
        );
    }

    #[test]
    fn finds_copies_refused_and_foreign_messages() {
        let messages = [('a', 1), ('b', 2), ('a', 3), ('c', 3)];
        assert_eq!(
            matched(&[('a', 1), ('B', 2)], &messages),
            [Some(0), Some(1), Some(0), None]
        );
    }
}
