//! Named timers, which a run fires in time order and a search fires in any order.

use std::collections::VecDeque;

use tidegate_core::machine::Time;

/// Sorted by deadline and name, so that equal sets hash equally.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Timers<T>(VecDeque<(Time, T)>);

impl<T: Copy + Ord> Timers<T> {
    pub(crate) const fn new() -> Self {
        Self(VecDeque::new())
    }

    /// Arms a timer unless it is already running.
    pub(crate) fn arm(&mut self, timer: T, at: Time) {
        if self.armed().all(|armed| armed != timer) {
            self.0.insert(
                self.0.partition_point(|other| *other < (at, timer)),
                (at, timer),
            );
        }
    }

    /// Returns the deadline that the timer had.
    pub(crate) fn cancel(&mut self, timer: T) -> Option<Time> {
        let index = self.armed().position(|armed| armed == timer)?;
        self.0.remove(index).map(|(at, _)| at)
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(T) -> bool) {
        self.0.retain(|(_, timer)| keep(*timer));
    }

    pub(crate) fn armed(&self) -> impl Iterator<Item = T> {
        self.0.iter().map(|(_, timer)| *timer)
    }

    pub(crate) fn first(&self) -> Option<(Time, T)> {
        self.0.front().copied()
    }

    pub(crate) fn due(&self) -> Time {
        self.first().map_or(Time::NEVER, |(at, _)| at)
    }

    pub(crate) fn expired(&self, now: Time) -> Option<T> {
        self.first()
            .filter(|(at, _)| *at <= now)
            .map(|(_, timer)| timer)
    }
}
