//! The unacknowledged messages of one batch, in sequence order.

use std::collections::VecDeque;

/// The ring capacity that a finished batch may pass on to the next.
const SPARE_CAPACITY: usize = 1_024;

/// A message in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Message {
    /// When it was sent.
    pub(super) sent: u64,
    /// Its intended start.
    pub(super) intended: u64,
    /// Its batch sequence.
    pub(super) sequence: u32,
    /// Its size.
    pub(super) bytes: u32,
}

/// Consecutive messages of one size, sent at equal intervals, so that a burst takes one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MessageRun {
    /// When the first was sent.
    pub(super) sent: u64,
    /// Its intended start.
    pub(super) intended: u64,
    /// The nanoseconds by which both times advance with each message.
    interval: u16,
    first: u32,
    /// The number of messages.
    pub(super) messages: u32,
    /// The size of each.
    pub(super) bytes: u32,
    /// Reported missing or rejected. They stay in the ring but never count as acknowledged.
    excluded: bool,
}

impl MessageRun {
    const fn of(message: Message) -> Self {
        Self {
            sent: message.sent,
            intended: message.intended,
            interval: 0,
            first: message.sequence,
            messages: 1,
            bytes: message.bytes,
            excluded: false,
        }
    }

    pub(super) const fn first_sequence(&self) -> u64 {
        self.first as u64
    }

    /// The message with this sequence, if the run has it.
    pub(super) fn only(mut self, sequence: u64) -> Option<Self> {
        if !(self.first_sequence()..self.end()).contains(&sequence) {
            return None;
        }
        self.split_before(sequence);
        Some(self.split_off_first(1))
    }

    /// One past the last sequence.
    const fn end(&self) -> u64 {
        self.first as u64 + self.messages as u64
    }

    /// Adds a message if it continues the stretch, and returns whether it did.
    #[inline(always)]
    fn try_add(&mut self, message: Message) -> bool {
        let elapsed = message.sent.wrapping_sub(self.sent);
        // The second message sets the interval. One that is too long fails the comparison below.
        let interval = if self.messages == 1 {
            elapsed as u16
        } else {
            self.interval
        };
        let continues = elapsed == u64::from(interval) * u64::from(self.messages)
            && elapsed == message.intended.wrapping_sub(self.intended)
            && self.end() == u64::from(message.sequence)
            && self.bytes == message.bytes
            && !self.excluded;
        if continues {
            self.interval = interval;
            self.messages += 1;
        }
        continues
    }

    #[inline(always)]
    fn last_message(mut self) -> Self {
        self.split_off_first(self.messages - 1);
        self
    }

    /// Splits off the messages below `sequence`, which must be in range.
    fn split_before(&mut self, sequence: u64) -> Self {
        self.split_off_first((sequence - u64::from(self.first)) as u32)
    }

    /// Splits off the first message and those sent within `span` of it. May leave the stretch empty.
    #[inline(always)]
    pub(super) fn split_within(&mut self, span: u64) -> Self {
        let interval = u64::from(self.interval);
        let messages = if interval * u64::from(self.messages - 1) <= span {
            self.messages
        } else {
            (span / interval) as u32 + 1
        };
        self.split_off_first(messages)
    }

    #[inline(always)]
    fn split_off_first(&mut self, messages: u32) -> Self {
        let before = Self { messages, ..*self };
        let elapsed = u64::from(self.interval) * u64::from(messages);
        self.sent = self.sent.wrapping_add(elapsed);
        self.intended = self.intended.wrapping_add(elapsed);
        self.first = self.first.wrapping_add(messages);
        self.messages -= messages;
        before
    }
}

/// A ring buffer of messages in flight.
#[derive(Clone, Default)]
pub(super) struct InFlight {
    ring: VecDeque<MessageRun>,
}

impl InFlight {
    /// Appends a message if its sequence is the highest so far, and returns whether it did.
    #[inline(always)]
    pub(super) fn push(&mut self, message: Message) -> bool {
        if let Some(last) = self.ring.back_mut()
            && last.try_add(message)
        {
            return true;
        }
        self.start_run(message)
    }

    #[inline(always)]
    fn start_run(&mut self, message: Message) -> bool {
        let mut run = MessageRun::of(message);
        if let Some(last) = self.ring.back_mut() {
            if u64::from(message.sequence) < last.end() {
                return false;
            }
            // A burst stays in one stretch, even if its first message continued the previous one.
            if last.messages > 1
                && let mut burst = last.last_message()
                && burst.sent == message.sent
                && burst.try_add(message)
            {
                last.messages -= 1;
                run = burst;
            }
        }
        self.ring.push_back(run);
        true
    }

    /// Appends `count` messages from `next` on if they were sent with the last one, and returns
    /// whether it did.
    #[inline]
    pub(super) fn extend(&mut self, next: Message, count: u32) -> bool {
        let is_burst = |last: &MessageRun| last.last_message().sent == next.sent;
        let added = self.ring.back().is_some_and(is_burst) && self.push(next);
        if added && let Some(last) = self.ring.back_mut() {
            last.messages += count - 1;
        }
        added
    }

    /// Removes the first stretch at or below `sequence`, if any.
    #[inline(always)]
    pub(super) fn next_covered(&mut self, sequence: u64) -> Option<MessageRun> {
        loop {
            let first = self.ring.front_mut()?;
            if u64::from(first.first) > sequence {
                return None;
            }
            let covered = if first.end() <= sequence.saturating_add(1) {
                self.ring.pop_front()?
            } else {
                first.split_before(sequence + 1)
            };
            if !covered.excluded {
                return Some(covered);
            }
        }
    }

    /// Removes one message from any position; `None` if it is absent or excluded.
    pub(super) fn take(&mut self, sequence: u64) -> Option<MessageRun> {
        // Refusals overtake the acks of earlier messages, and would otherwise pile up at the front.
        while self.ring.len() > 1 && self.ring.front().is_some_and(|first| first.excluded) {
            self.ring.pop_front();
        }
        let is_oldest = self.ring.front()?.end() > sequence;
        let mut index = if is_oldest {
            0
        } else {
            self.ring.partition_point(|run| run.end() <= sequence)
        };
        let run = self.ring.get_mut(index)?;
        if u64::from(run.first) > sequence || run.excluded {
            return None;
        }
        if u64::from(run.first) < sequence {
            let before = run.split_before(sequence);
            self.ring.insert(index, before);
            index += 1;
        }
        if self.ring[index].messages == 1 {
            return self.ring.remove(index);
        }
        Some(self.ring[index].split_before(sequence + 1))
    }

    /// Excludes the messages `from..until` from being acknowledged, and returns their number.
    pub(super) fn exclude(&mut self, from: u64, until: u64) -> u64 {
        let mut index = self.ring.partition_point(|run| run.end() <= from);
        let mut newly_excluded = 0;
        while let Some(run) = self.ring.get_mut(index) {
            let first = u64::from(run.first);
            if first >= until {
                break;
            }
            // Messages outside the range are split into separate entries.
            if first < from {
                let before = run.split_before(from);
                self.ring.insert(index, before);
            } else if run.end() > until {
                let mut inside = run.split_before(until);
                newly_excluded += inside.mark_excluded();
                self.ring.insert(index, inside);
            } else {
                newly_excluded += run.mark_excluded();
            }
            index += 1;
        }
        // Drop them without waiting for a cumulative ack, which some clients never receive.
        while self.ring.len() > 1 && self.ring.front().is_some_and(|first| first.excluded) {
            self.ring.pop_front();
        }
        // `first` must not depend on whether spaced messages were joined into a stretch.
        if let Some(only) = self
            .ring
            .front_mut()
            .filter(|only| only.excluded && only.interval > 0)
        {
            *only = only.last_message();
        }
        newly_excluded
    }

    /// The inclusive ranges of messages in flight, without excluded ones.
    pub(super) fn ranges(&self) -> Vec<(u64, u64)> {
        let mut ranges: Vec<(u64, u64)> = Vec::new();
        for run in self.ring.iter().filter(|run| !run.excluded) {
            let (first, last) = (u64::from(run.first), run.end() - 1);
            match ranges.last_mut() {
                Some(before) if before.1 + 1 == first => before.1 = last,
                _ => ranges.push((first, last)),
            }
        }
        ranges
    }

    /// The lowest sequence in the ring.
    pub(super) fn first(&self) -> Option<u64> {
        self.ring.front().map(|run| u64::from(run.first))
    }

    /// Empties the ring, shrinks it if large, and returns the number of messages that were in
    /// flight.
    pub(super) fn clear(&mut self) -> u64 {
        let left = self.ring.iter().filter(|run| !run.excluded);
        let left = left.map(|run| u64::from(run.messages)).sum();
        self.ring.clear();
        if self.ring.capacity() > SPARE_CAPACITY {
            self.ring = VecDeque::new();
        }
        left
    }

    /// The allocated capacity, in entries.
    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.ring.capacity()
    }
}

impl MessageRun {
    /// Returns the number of messages that were not already excluded.
    fn mark_excluded(&mut self) -> u64 {
        let was_excluded = std::mem::replace(&mut self.excluded, true);
        if was_excluded {
            0
        } else {
            u64::from(self.messages)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::RngExt;
    use std::collections::BTreeMap;
    use tidegate_core::seed::Seed;

    fn message(sequence: u32) -> Message {
        Message {
            sent: 1,
            intended: 1,
            sequence,
            bytes: 1,
        }
    }

    #[test]
    fn excluded_messages_count_once_and_stay_unacked() {
        let mut flight = InFlight::default();
        for sequence in [1, 2, 3, 5, 6] {
            assert!(flight.push(message(sequence)));
        }
        assert!(!flight.push(message(6)), "not above all before");
        assert_eq!(flight.exclude(2, 6), 3);
        assert_eq!(flight.exclude(2, 7), 1);
        assert_eq!(flight.exclude(9, u64::MAX), 0);
        assert_eq!(flight.exclude(5, 2), 0);
        assert_eq!(flight.next_covered(3), Some(MessageRun::of(message(1))));
        assert_eq!(flight.next_covered(3), None);
        assert!(flight.push(message(7)));
        assert_eq!((flight.first(), flight.ranges()), (Some(5), vec![(7, 7)]));
        assert_eq!(flight.clear(), 1);
        assert_eq!(flight.next_covered(u64::MAX), None);
    }

    #[test]
    fn burst_uses_one_entry() {
        let mut flight = InFlight::default();
        for sequence in 1..=10_000 {
            assert!(flight.push(message(sequence)));
        }
        assert!(flight.capacity() < 10);
        let covered = flight.next_covered(4_000).map(|run| run.messages);
        assert_eq!(covered, Some(4_000));
        assert_eq!(flight.clear(), 6_000);
    }

    /// Checks the run-length encoding against a map with one entry per message.
    #[test]
    fn matches_per_message_reference() {
        let mut draw = Seed(7).generator("in flight", 0);
        for round in 0..200 {
            let mut flight = InFlight::default();
            let mut plain = BTreeMap::new();
            let mut next = 1_u32;
            for _ in 0..200 {
                match draw.random_range(0..7) {
                    0..4 => {
                        next += u32::from(draw.random_range(0..10) == 0);
                        // Bursts, equal intervals, and intervals that are too long for a stretch.
                        let sent = u64::from(next / (1 + round % 5)) << (round % 18);
                        let new = Message {
                            sent,
                            intended: sent,
                            ..message(next)
                        };
                        assert!(flight.push(new));
                        plain.insert(u64::from(next), sent);
                        next += 1;
                    }
                    4 => {
                        let until = u64::from(next.saturating_sub(draw.random_range(0..12)));
                        while let Some(mut covered) = flight.next_covered(until) {
                            let first = u64::from(covered.first);
                            for sequence in first..covered.end() {
                                assert!(sequence <= until);
                                assert_eq!(
                                    plain.remove(&sequence),
                                    Some(covered.split_off_first(1).sent)
                                );
                            }
                        }
                        assert!(plain.keys().all(|sequence| *sequence > until));
                    }
                    5 => {
                        let one = u64::from(next.saturating_sub(draw.random_range(0..12)));
                        let taken = flight.take(one);
                        assert!(taken.is_none_or(|taken| taken.messages == 1));
                        assert_eq!(taken.map(|taken| taken.sent), plain.remove(&one));
                    }
                    _ => {
                        let from = u64::from(next.saturating_sub(draw.random_range(0..12)));
                        let until = from + draw.random_range(0..6);
                        let before = plain.len();
                        plain.retain(|sequence, _| !(from..until).contains(sequence));
                        let newly_excluded = (before - plain.len()) as u64;
                        assert_eq!(flight.exclude(from, until), newly_excluded);
                    }
                }
            }
            assert_eq!(flight.clear(), plain.len() as u64);
        }
    }

    /// Models a client whose messages are rejected one by one and never covered by an ack.
    #[test]
    fn excluded_messages_are_freed_without_ack() {
        let mut flight = InFlight::default();
        for sequence in 1..=5_000 {
            flight.push(Message {
                sent: sequence.into(),
                ..message(sequence)
            });
            flight.exclude(sequence.into(), u64::from(sequence) + 1);
        }
        assert!(flight.capacity() < 10, "{}", flight.capacity());
    }

    #[test]
    fn large_ring_is_released() {
        let mut flight = InFlight::default();
        for sequence in 1..=5_000 {
            flight.push(Message {
                sent: sequence.into(),
                ..message(sequence)
            });
        }
        flight.clear();
        assert_eq!(flight.capacity(), 0);
    }
}
