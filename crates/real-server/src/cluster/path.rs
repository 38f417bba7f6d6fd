//! The network from one server to another, which all their routes share.

use std::collections::VecDeque;

use tidegate_core::machine::Time;
use tidegate_core::net::fault::{LinkFault, LinkState};

/// One direction between two servers. Segments are transmitted in order, and then take the latency to arrive.
pub(super) struct Path<S> {
    latency: Time,
    bits_per_second: u64,
    faults: Vec<LinkFault>,
    /// Whether segments arrive at once, which they do before and after the run.
    is_instant: bool,
    /// Segments with their sizes in bytes. The first is being transmitted.
    waiting: VecDeque<(S, usize)>,
    transmitted_at: Time,
    /// Segments with their arrival times.
    in_flight: VecDeque<(S, Time)>,
}

impl<S> Path<S> {
    pub(super) const fn new(latency: Time, bits_per_second: u64) -> Self {
        Self {
            latency,
            bits_per_second,
            faults: Vec::new(),
            is_instant: true,
            waiting: VecDeque::new(),
            transmitted_at: Time::ZERO,
            in_flight: VecDeque::new(),
        }
    }

    pub(super) fn state(&self) -> LinkState {
        self.faults.iter().copied().collect()
    }

    pub(super) fn send(&mut self, now: Time, segment: S, bytes: usize) {
        if self.waiting.is_empty() {
            self.transmitted_at = now + self.transmission_time(bytes);
        }
        self.waiting.push_back((segment, bytes));
    }

    /// When [`Self::receive`] should next be called. It may lie in the past after a hold.
    pub(super) fn due(&self) -> Time {
        let transmitted = self
            .waiting
            .front()
            .map_or(Time::NEVER, |_| self.transmitted_at);
        match self.in_flight.front() {
            Some((_, arrival)) if !self.state().held => transmitted.min(*arrival),
            _ => transmitted,
        }
    }

    /// Takes the next segment that has arrived.
    pub(super) fn receive(&mut self, now: Time) -> Option<S> {
        while self.transmitted_at <= now
            && let Some((segment, _)) = self.waiting.pop_front()
        {
            let latency = if self.is_instant {
                Time::ZERO
            } else {
                self.latency + self.state().delay
            };
            self.in_flight
                .push_back((segment, self.transmitted_at + latency));
            if let Some((_, bytes)) = self.waiting.front() {
                self.transmitted_at += self.transmission_time(*bytes);
            }
        }
        let (_, arrival) = self.in_flight.front()?;
        if *arrival > now || self.state().held {
            return None;
        }
        self.in_flight.pop_front().map(|(segment, _)| segment)
    }

    /// The segments that have not arrived.
    pub(super) fn segments(&self) -> impl Iterator<Item = &S> {
        let in_flight = self.in_flight.iter().map(|(segment, _)| segment);
        in_flight.chain(self.waiting.iter().map(|(segment, _)| segment))
    }

    /// Takes the segments that have not arrived.
    pub(super) fn clear(&mut self) -> Vec<S> {
        let in_flight = self.in_flight.drain(..).map(|(segment, _)| segment);
        in_flight
            .chain(self.waiting.drain(..).map(|(segment, _)| segment))
            .collect()
    }

    pub(super) fn start_fault(&mut self, now: Time, fault: LinkFault) {
        self.change(now, |path| path.faults.push(fault));
    }

    pub(super) fn end_fault(&mut self, now: Time, fault: LinkFault) {
        if let Some(index) = self.faults.iter().position(|active| *active == fault) {
            self.change(now, |path| _ = path.faults.remove(index));
        }
    }

    /// Makes segments arrive at once and ends all faults, or gives them their time again.
    pub(super) fn set_instant(&mut self, now: Time, is_instant: bool) {
        self.change(now, |path| {
            path.is_instant = is_instant;
            if is_instant {
                path.faults.clear();
            }
        });
    }

    /// Applies a change, after which the rest of the current segment is transmitted at the new rate.
    fn change(&mut self, now: Time, apply: impl FnOnce(&mut Self)) {
        let old_rate = self.rate();
        apply(self);
        let rest = u128::from(self.transmitted_at.since(now).as_nanos()) * u128::from(old_rate);
        self.transmitted_at = now + nanoseconds(rest / u128::from(self.rate()));
    }

    fn rate(&self) -> u64 {
        if self.is_instant {
            return u64::MAX;
        }
        self.bits_per_second
            .min(self.state().rate.unwrap_or(u64::MAX))
            .max(1)
    }

    fn transmission_time(&self, bytes: usize) -> Time {
        nanoseconds(bytes as u128 * 8 * 1_000_000_000 / u128::from(self.rate()))
    }
}

fn nanoseconds(count: u128) -> Time {
    Time::from_nanos(u64::try_from(count).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: fn(u64) -> Time = Time::from_millis;

    /// A path with 10 ms of latency that transmits one byte per millisecond.
    fn path() -> Path<char> {
        let mut path = Path::new(MS(10), 8_000);
        path.set_instant(Time::ZERO, false);
        path
    }

    fn arrivals(path: &mut Path<char>, from: Time) -> Vec<(char, Time)> {
        let mut arrivals = Vec::new();
        while path.due() < Time::NEVER {
            let now = path.due().max(from);
            arrivals.extend(path.receive(now).map(|segment| (segment, now)));
        }
        arrivals
    }

    #[test]
    fn segments_queue_and_then_travel() {
        let mut path = path();
        path.send(MS(0), 'a', 5);
        path.send(MS(1), 'b', 5);
        assert_eq!(arrivals(&mut path, MS(1)), [('a', MS(15)), ('b', MS(20))]);
    }

    #[test]
    fn backlog_drains_at_the_original_rate() {
        let mut path = path();
        path.start_fault(MS(0), LinkFault::Limit(800));
        path.send(MS(0), 'a', 10);
        path.end_fault(MS(50), LinkFault::Limit(800));
        assert_eq!(arrivals(&mut path, MS(50)), [('a', MS(65))]);
    }

    #[test]
    fn hold_delays_without_loss() {
        let mut path = path();
        path.send(MS(0), 'a', 1);
        path.start_fault(MS(0), LinkFault::Hold);
        assert_eq!(arrivals(&mut path, MS(0)), []);
        path.end_fault(MS(100), LinkFault::Hold);
        assert_eq!(arrivals(&mut path, MS(100)), [('a', MS(100))]);
    }
}
