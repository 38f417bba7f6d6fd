//! Temporary bandwidth limits on a link.

use crate::machine::Time;

/// Fixed-point units per byte, for rate changes in the middle of a frame.
const UNITS_PER_BYTE: u128 = 1 << 32;
const PICOSECONDS_PER_NANOSECOND: u128 = 1_000;

/// A bandwidth limit over a time interval.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Limit {
    /// Start time.
    pub from: Time,
    /// End time; [`Time::NEVER`] if permanent.
    pub until: Time,
    /// The rate, at least 1.
    pub bits_per_second: u64,
}

/// Transmission time per byte. The rate must be at least 1.
pub(super) const fn picoseconds_per_byte(bits_per_second: u64) -> u64 {
    let bits_per_second = if bits_per_second == 0 {
        1
    } else {
        bits_per_second
    };
    8_000_000_000_000 / bits_per_second
}

/// A link's bandwidth schedule. The effective rate is the minimum of the base rate and all active
/// limits.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Limits {
    picoseconds_per_byte: u64,
    limits: Vec<Limit>,
}

impl Limits {
    /// A schedule with only a base rate.
    pub(super) const fn none(picoseconds_per_byte: u64) -> Self {
        Self {
            picoseconds_per_byte,
            limits: Vec::new(),
        }
    }

    /// Adds a limit and discards those that have expired by `now`.
    pub(super) fn add(&mut self, now: Time, limit: Limit) {
        self.limits.retain(|other| other.until > now);
        self.limits.push(limit);
    }

    /// The lowest rate among active and future limits.
    pub(super) fn lowest_rate(&self, now: Time) -> Option<u64> {
        let limits = self.limits.iter().filter(|limit| limit.until > now);
        limits.map(|limit| limit.bits_per_second).min()
    }

    /// When a frame of `bytes` finishes transmitting if it starts at `start`.
    pub(super) fn transmission_end(&self, start: Time, bytes: u64) -> Time {
        self.end(start, u128::from(bytes) * UNITS_PER_BYTE)
    }

    /// When the given work completes if it starts at `start`.
    pub(super) fn end(&self, start: Time, work: u128) -> Time {
        let (mut at, mut work) = (start, work);
        loop {
            let (picoseconds_per_byte, next) = self.rate(at);
            let picoseconds = work * u128::from(picoseconds_per_byte);
            let span = picoseconds.div_ceil(UNITS_PER_BYTE * PICOSECONDS_PER_NANOSECOND);
            let end = at + Time::from_nanos(u64::try_from(span).unwrap_or(u64::MAX));
            if end <= next {
                return end;
            }
            work = work.saturating_sub(parts(next.since(at), picoseconds_per_byte));
            at = next;
        }
    }

    /// How much of a frame of `bytes` is transmitted between two timestamps.
    pub(super) fn work(&self, start: Time, end: Time, bytes: u64) -> u128 {
        let (mut at, mut work) = (start, 0);
        while at < end {
            let (picoseconds_per_byte, next) = self.rate(at);
            let next = next.min(end);
            work += parts(next.since(at), picoseconds_per_byte);
            at = next;
        }
        work.min(u128::from(bytes) * UNITS_PER_BYTE)
    }

    /// The time per byte at a timestamp, and when it next changes.
    fn rate(&self, at: Time) -> (u64, Time) {
        let mut slowest = self.picoseconds_per_byte;
        let mut next = Time::NEVER;
        for limit in &self.limits {
            if at < limit.from {
                next = next.min(limit.from);
            } else if at < limit.until {
                next = next.min(limit.until);
                slowest = slowest.max(picoseconds_per_byte(limit.bits_per_second));
            }
        }
        (slowest, next)
    }
}

fn parts(span: Time, picoseconds_per_byte: u64) -> u128 {
    let picoseconds = u128::from(span.as_nanos()) * PICOSECONDS_PER_NANOSECOND;
    picoseconds * UNITS_PER_BYTE / u128::from(picoseconds_per_byte.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: fn(u64) -> Time = Time::from_millis;

    fn limit(from: u64, until: u64, bits_per_second: u64) -> Limit {
        Limit {
            from: MS(from),
            until: MS(until),
            bits_per_second,
        }
    }

    /// 8 Mbit/s (1 byte/us), limited to a quarter from 10 to 20 ms and to half from 15 to 30 ms.
    fn wire() -> Limits {
        let mut wire = Limits::none(1_000_000);
        wire.add(Time::ZERO, limit(10, 20, 2_000_000));
        wire.add(Time::ZERO, limit(15, 30, 4_000_000));
        wire
    }

    #[test]
    fn lowest_active_limit_applies() {
        let wire = wire();
        let rates = [0, 10, 15, 20, 30].map(|ms| wire.rate(MS(ms)));
        let (whole, half, quarter) = (1_000_000, 2_000_000, 4_000_000);
        assert_eq!(
            rates,
            [
                (whole, MS(10)),
                (quarter, MS(15)),
                (quarter, MS(20)),
                (half, MS(30)),
                (whole, Time::NEVER)
            ]
        );
        assert_eq!(wire.lowest_rate(MS(19)), Some(2_000_000));
        assert_eq!(wire.lowest_rate(MS(20)), Some(4_000_000));
        assert_eq!(wire.lowest_rate(MS(30)), None);
    }

    #[test]
    fn integrates_rate_changes_during_transfer() {
        let wire = wire();
        assert_eq!(wire.transmission_end(Time::ZERO, 10_000), MS(10));
        // 5,000 bytes before the limits, 2,500 during the first, 5,000 during only the second, 500
        // after.
        assert_eq!(
            wire.transmission_end(MS(5), 5_000 + 2_500 + 5_000 + 500),
            Time::from_micros(30_500)
        );
        assert_eq!(wire.transmission_end(MS(12), 250), MS(13));
        assert_eq!(wire.transmission_end(MS(40), 7_000), MS(47));
    }

    #[test]
    fn limit_above_bandwidth_has_no_effect() {
        let mut wire = Limits::none(333);
        wire.add(Time::ZERO, limit(0, 1_000_000, u64::MAX));
        let bare = Limits::none(333);
        for bytes in [0, 1, 2, 999, 1_000_003] {
            let end = bare.transmission_end(MS(1), bytes);
            assert_eq!(wire.transmission_end(MS(1), bytes), end);
            assert_eq!(end, MS(1) + Time::from_nanos((bytes * 333).div_ceil(1_000)));
            assert_eq!(wire.end(MS(1), bare.work(MS(1), end, bytes)), end);
        }
    }

    #[test]
    fn remaining_work_is_rescheduled_under_new_limit() {
        let before = Limits::none(1_000_000);
        // At 8 ms, 5 ms of work remain: 2 ms finish before the limit, 2.5 ms during its 10 ms at
        // quarter rate, and the rest at the original rate.
        let work = before.work(MS(8), MS(13), 5_000);
        let end = wire_with(limit(10, 20, 2_000_000)).end(MS(8), work);
        assert_eq!(end, MS(20) + Time::from_micros(500));
    }

    fn wire_with(limit: Limit) -> Limits {
        let mut wire = Limits::none(1_000_000);
        wire.add(Time::ZERO, limit);
        wire
    }

    #[test]
    fn largest_frame_at_lowest_rate_completes() {
        let wire = wire_with(Limit {
            from: Time::ZERO,
            until: Time::NEVER,
            bits_per_second: 1_000,
        });
        assert_eq!(
            wire.transmission_end(Time::ZERO, 1 << 30),
            MS((1 << 30) * 8)
        );
        assert_eq!(wire.transmission_end(Time::NEVER, 1), Time::NEVER);
    }
}
