//! The discrete-event queue: FIFO channels and timers, merged into one schedule.
//!
//! Events are ordered by time, then rank, then FIFO position. Ties between channels never depend on
//! insertion order, so refactoring cannot change them; the seed permutes the ranks. Faults are
//! injected by cutting or holding a channel.

mod channels;
mod schedule;

use self::channels::Channels;
use self::schedule::Schedule;
use crate::machine::Time;

/// An event popped from the queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Next<E> {
    /// A channel index and its first item.
    Item(usize, E),
    /// The index of an expired timer.
    Wake(usize),
}

/// A priority queue over FIFO channels and timers.
///
/// Channels and timers are numbered independently from 0.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Queue<E> {
    channels: Channels<E>,
    /// Earliest delivery time per channel. Empty until a channel is held.
    held_until: Vec<Time>,
    /// The rank of each channel, then of each timer.
    rank: Vec<u32>,
    /// Inverse of `rank`.
    owner: Vec<u32>,
    schedule: Schedule,
    /// The timer that almost every event reschedules.
    hot: Option<usize>,
}

impl<E> Queue<E> {
    /// Creates a queue with `channels` channels and `wakes` timers. `rank` breaks ties and lists
    /// the channels first.
    ///
    /// # Panics
    /// If `rank` is not a permutation of `0..channels + wakes`.
    pub fn new(channels: usize, wakes: usize, rank: &[u32]) -> Self {
        let count = channels + wakes;
        assert_eq!(rank.len(), count, "every channel and timer needs a rank");
        let mut owner = vec![u32::MAX; count];
        for (index, &rank) in rank.iter().enumerate() {
            let slot = &mut owner[rank as usize];
            assert_eq!(*slot, u32::MAX, "ranks must be a permutation");
            *slot = index as u32;
        }
        Self {
            channels: Channels::new(channels),
            held_until: Vec::new(),
            rank: rank.to_vec(),
            owner,
            schedule: Schedule::new(count),
            hot: None,
        }
    }

    /// Optimizes one timer for frequent rescheduling. It must not be armed yet.
    #[must_use]
    pub fn with_restless(mut self, wake: usize) -> Self {
        self.hot = Some(wake);
        self
    }

    /// Appends an item to a channel. `at` must not precede the channel's last item.
    pub fn push(&mut self, channel: usize, at: Time, item: E) {
        self.push_with(channel, at, || item);
    }

    /// Like [`Queue::push`], but builds the item in place, which is faster for a large one.
    #[inline(always)]
    pub fn push_with(&mut self, channel: usize, at: Time, make: impl FnOnce() -> E) {
        debug_assert!(
            self.last_at(channel) <= at,
            "channel timestamps must not decrease"
        );
        self.channels.push(channel, at, make);
        if self.count(channel) == 1 {
            let head = self.leaves_at(channel, at);
            self.schedule.set(self.rank[channel] as usize, head);
        }
    }

    /// Sets a timer to `at`; [`Time::NEVER`] disarms it.
    #[inline(always)]
    pub fn arm(&mut self, wake: usize, at: Time) {
        let rank = self.rank[self.channels.count() + wake] as usize;
        if self.hot == Some(wake) {
            self.schedule.set_hot(rank, at);
        } else {
            self.schedule.set(rank, at);
        }
    }

    /// Ensures that a timer fires no later than `at`. It may fire early, in which case the caller
    /// rearms it. This saves two schedule updates per set and cancel. Not valid for the timer given to
    /// [`Queue::with_restless`].
    pub fn arm_by(&mut self, wake: usize, at: Time) {
        let rank = self.rank[self.channels.count() + wake] as usize;
        if at < self.schedule.time(rank) {
            self.arm(wake, at);
        }
    }

    /// The first timestamp treated as never. It decreases as the channel count grows.
    pub fn horizon(&self) -> Time {
        self.schedule.horizon()
    }

    /// A channel's items, in order.
    pub fn items(&self, channel: usize) -> impl Iterator<Item = &E> {
        self.channels.items(channel)
    }

    /// The number of items in a channel.
    pub fn count(&self, channel: usize) -> usize {
        self.channels.len(channel)
    }

    /// When a channel's hold ends; zero if it was never held.
    pub fn held_until(&self, channel: usize) -> Time {
        let held_until = self.held_until.get(channel).copied();
        held_until.unwrap_or(Time::ZERO)
    }

    /// The timestamp of a channel's last item; zero if it is empty.
    pub fn last_at(&self, channel: usize) -> Time {
        self.channels.last_at(channel).unwrap_or(Time::ZERO)
    }

    /// The time of the earliest event, or [`Time::NEVER`].
    pub fn next_at(&mut self) -> Time {
        self.schedule.next_at()
    }

    /// Pops the earliest event. A timer is disarmed when it fires.
    pub fn pop(&mut self) -> Option<(Time, Next<E>)> {
        self.pop_by(Time::NEVER)
    }

    /// Pops the earliest event if it is due by `limit`.
    pub fn pop_by(&mut self, limit: Time) -> Option<(Time, Next<E>)> {
        Some(match self.advance(limit)? {
            (at, Next::Item(channel, _)) => {
                (at, Next::Item(channel, self.channels.unlinked().take()?))
            }
            (at, Next::Wake(wake)) => (at, Next::Wake(wake)),
        })
    }

    /// Like [`Queue::pop_by`], but lends the item instead of moving it. The queue drops it later.
    #[inline(always)]
    pub fn advance(&mut self, limit: Time) -> Option<(Time, Next<&mut E>)> {
        let (at, rank) = self.schedule.pop_by(limit)?;
        let owner = self.owner[rank] as usize;
        if let Some(wake) = owner.checked_sub(self.channels.count()) {
            return Some((at, Next::Wake(wake)));
        }
        self.channels.unlink(owner);
        if let Some(next) = self.channels.first_at(owner) {
            self.schedule.set(rank, self.leaves_at(owner, next));
        }
        Some((at, Next::Item(owner, self.channels.unlinked().as_mut()?)))
    }

    /// Delivery time of an item due at `at`, allowing for holds.
    fn leaves_at(&self, channel: usize, at: Time) -> Time {
        at.max(self.held_until(channel))
    }

    /// Truncates a channel to `keep` items and returns the rest in order.
    pub fn cut_off(&mut self, channel: usize, keep: usize) -> Vec<E> {
        let mut kept: Vec<(Time, E)> = std::iter::from_fn(|| self.channels.pop(channel)).collect();
        let lost = kept.split_off(keep.min(kept.len()));
        if kept.is_empty() {
            self.schedule.set(self.rank[channel] as usize, Time::NEVER);
        }
        for (at, item) in kept {
            self.channels.push(channel, at, || item);
        }
        lost.into_iter().map(|(_, item)| item).collect()
    }

    /// Delays all deliveries on a channel until `until`, without loss.
    pub fn hold(&mut self, channel: usize, until: Time) {
        self.held_until.resize(self.channels.count(), Time::ZERO);
        self.held_until[channel] = self.leaves_at(channel, until);
        if let Some(first) = self.channels.first_at(channel) {
            let head = self.leaves_at(channel, first);
            self.schedule.set(self.rank[channel] as usize, head);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seed::Seed;
    use rand::RngExt;

    fn at(ns: u64) -> Time {
        Time::from_nanos(ns)
    }

    #[test]
    fn ties_break_by_rank_and_lanes_are_fifo() {
        let mut queue = Queue::new(2, 1, &[2, 0, 1]);
        queue.push(0, at(5), "a");
        queue.push(0, at(5), "b");
        queue.push(1, at(5), "c");
        queue.arm(0, at(5));
        let order: Vec<_> = std::iter::from_fn(|| queue.pop())
            .map(|(_, next)| next)
            .collect();
        assert_eq!(
            order,
            [
                Next::Item(1, "c"),
                Next::Wake(0),
                Next::Item(0, "a"),
                Next::Item(0, "b")
            ]
        );
    }

    #[test]
    fn rescheduled_timer_fires_once() {
        let mut queue: Queue<()> = Queue::new(0, 2, &[0, 1]);
        queue.arm(0, at(10));
        queue.arm(1, at(7));
        queue.arm(0, at(3));
        assert_eq!(queue.pop(), Some((at(3), Next::Wake(0))));
        queue.arm(1, at(20));
        queue.arm(1, Time::NEVER);
        assert_eq!(queue.pop(), None);
    }

    #[test]
    fn cut_drops_and_hold_delays() {
        let mut queue = Queue::new(2, 0, &[0, 1]);
        queue.push(0, at(1), 'x');
        queue.push(1, at(2), 'y');
        assert_eq!(queue.cut_off(0, 0), ['x']);
        queue.hold(1, at(9));
        queue.push(1, at(3), 'z');
        assert_eq!(queue.pop(), Some((at(9), Next::Item(1, 'y'))));
        assert_eq!(queue.pop(), Some((at(9), Next::Item(1, 'z'))));
        assert_eq!(queue.pop(), None);
    }

    /// Compares the queue with a sorted list under random operations.
    #[test]
    fn agrees_with_a_naive_queue() {
        let mut draw = Seed(3).generator("queue", 0);
        for leaves in [1, 2, 3, 7, 64, 65] {
            let rank: Vec<u32> = (0..leaves as u32).rev().collect();
            let mut queue: Queue<u64> = Queue::new(leaves, 0, &rank);
            let mut naive: Vec<Vec<(Time, u64)>> = vec![Vec::new(); leaves];
            let mut last = vec![0_u64; leaves];
            for item in 0..2_000 {
                if draw.random_range(0..3) > 0 {
                    let channel = draw.random_range(0..leaves);
                    last[channel] += draw.random_range(0..4);
                    queue.push(channel, at(last[channel]), item);
                    naive[channel].push((at(last[channel]), item));
                    continue;
                }
                let best = (0..leaves)
                    .filter(|&channel| !naive[channel].is_empty())
                    .min_by_key(|&channel| (naive[channel][0].0, rank[channel]));
                let expected = best.map(|channel| {
                    let (time, item) = naive[channel].remove(0);
                    (time, Next::Item(channel, item))
                });
                assert_eq!(queue.pop(), expected);
            }
        }
    }

    /// Compares cuts, holds, early timers and the hot timer with a naive implementation.
    #[test]
    fn cuts_holds_and_early_timers_agree_with_a_naive_queue() {
        let mut draw = Seed(4).generator("queue", 1);
        let (channels, wakes) = (5, 4);
        let rank: Vec<u32> = (0..9).map(|index| (index * 4) % 9).collect();
        let mut queue: Queue<u32> = Queue::new(channels, wakes, &rank).with_restless(1);
        let mut naive: Vec<Vec<(u64, u32)>> = vec![Vec::new(); channels];
        let mut held = vec![0; channels];
        let mut armed = vec![u64::MAX; wakes];
        let mut now = 0;
        for item in 0..20_000 {
            let channel = draw.random_range(0..channels);
            let wake = draw.random_range(0..wakes);
            let soon = now + draw.random_range(0..20);
            match draw.random_range(0..10) {
                0 => {
                    let keep = draw.random_range(0..3);
                    let lost = queue.cut_off(channel, keep);
                    let kept = keep.min(naive[channel].len());
                    let rest = naive[channel].split_off(kept);
                    assert!(rest.into_iter().map(|(_, item)| item).eq(lost));
                    assert_eq!(queue.count(channel), naive[channel].len());
                }
                1 => {
                    queue.hold(channel, at(soon));
                    held[channel] = held[channel].max(soon);
                }
                2 => {
                    queue.arm(wake, at(soon));
                    armed[wake] = soon;
                }
                3 if wake != 1 => {
                    queue.arm_by(wake, at(soon));
                    armed[wake] = armed[wake].min(soon);
                }
                3..7 => {
                    let last = naive[channel]
                        .last()
                        .map_or(soon, |(last, _)| soon.max(*last));
                    queue.push(channel, at(last), item);
                    naive[channel].push((last, item));
                }
                _ => {
                    let heads = (0..channels).filter_map(|channel| {
                        let (time, _) = naive[channel].first()?;
                        Some(((*time).max(held[channel]), rank[channel], channel))
                    });
                    let timers = (0..wakes).filter(|&wake| armed[wake] != u64::MAX);
                    let timers =
                        timers.map(|wake| (armed[wake], rank[channels + wake], channels + wake));
                    let expected = heads.chain(timers).min().map(|(time, _, owner)| {
                        let next = if owner < channels {
                            Next::Item(owner, naive[owner].remove(0).1)
                        } else {
                            armed[owner - channels] = u64::MAX;
                            Next::Wake(owner - channels)
                        };
                        (at(time), next)
                    });
                    now = expected.map_or(now, |(time, _)| time.as_nanos());
                    assert_eq!(queue.pop(), expected);
                }
            }
        }
    }
}
