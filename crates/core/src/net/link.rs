//! One direction of an ordered connection, with latency, jitter, bandwidth and a byte window.

use std::collections::VecDeque;

use super::limit::{Limit, Limits, picoseconds_per_byte};
use crate::machine::Time;

/// One direction of a connection. Frames are delivered in order.
///
/// As in TCP, bytes occupy the window until acknowledged, one latency after their arrival. A frame
/// that does not fit waits.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[repr(align(64))]
pub struct Link {
    latency: Time,
    picoseconds_per_byte: u64,
    window: u64,
    /// When the wire is free for the next frame.
    free_at: Time,
    /// Arrival of the newest frame: later ones never overtake it.
    last_arrival: Time,
    /// Bandwidth-delay product. A window of this size never fills unless frames are delayed.
    round_trip_bytes: u64,
    /// Window occupancy, tracked only once the window could fill. Most links never need it, and a
    /// smaller struct is faster.
    counted: Option<Box<Counted>>,
    /// Allocated when the first limit is added.
    limits: Option<Box<Limits>>,
}

/// The timing of a frame in flight.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Passage {
    /// Start and end of transmission.
    begins: Time,
    leaves: Time,
    /// Delay after transmission, unless an earlier frame blocks it.
    rest: Time,
    /// When it arrives.
    pub arrival: Time,
    /// Frame size, which caps the remaining bytes computed from rounded times.
    bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Counted {
    bytes: u64,
    /// Release time and size of each frame in the window.
    frames: VecDeque<(Time, u64)>,
}

impl Link {
    /// A link with this one-way `latency`, `bits_per_second` (1 or more) and `window` in bytes.
    pub fn new(latency: Time, bits_per_second: u64, window: u64) -> Self {
        let mut link = Self {
            latency: Time::ZERO,
            picoseconds_per_byte: picoseconds_per_byte(bits_per_second),
            window: window.max(1),
            free_at: Time::ZERO,
            last_arrival: Time::ZERO,
            round_trip_bytes: 0,
            counted: None,
            limits: None,
        };
        link.slow(latency);
        link
    }

    /// Current one-way latency, excluding transmission time.
    pub const fn latency(&self) -> Time {
        self.latency
    }

    /// When the next frame could start to be transmitted.
    pub const fn free_at(&self) -> Time {
        self.free_at
    }

    /// Increases the latency of subsequent frames.
    pub fn slow(&mut self, by: Time) {
        self.set_latency(self.latency + by);
    }

    /// Decreases the latency of subsequent frames, preserving order.
    pub fn quicken(&mut self, by: Time) {
        self.set_latency(self.latency - by);
    }

    fn set_latency(&mut self, latency: Time) {
        self.latency = latency;
        let round_trip_picoseconds = u128::from(latency.as_nanos()) * 2_000;
        let bytes = round_trip_picoseconds / u128::from(self.picoseconds_per_byte.max(1));
        self.round_trip_bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
    }

    /// Discards everything in flight at `now`, leaving the link idle.
    pub fn reset(&mut self, now: Time) {
        self.free_at = now;
        self.last_arrival = now;
        self.counted = None;
    }

    /// Adds a bandwidth limit at `now`; the lowest active limit applies. Frames in `in_flight`,
    /// given in send order, are delayed if they have not finished transmitting.
    ///
    /// If the window can fill, no such frames may exist: declare that link's limits in advance.
    pub fn limit<'a>(
        &mut self,
        now: Time,
        limit: Limit,
        in_flight: impl IntoIterator<Item = &'a mut Passage>,
    ) {
        let before = match self.limits.take() {
            Some(limits) => limits,
            None => Box::new(Limits::none(self.picoseconds_per_byte)),
        };
        let mut after = before.clone();
        after.add(now, limit);
        let (mut free_at, mut last_arrival) = (now, Time::ZERO);
        for passage in in_flight {
            if passage.leaves > now {
                let begins = passage.begins.max(now);
                passage.begins = begins.max(free_at);
                let work = before.work(begins, passage.leaves, passage.bytes);
                passage.leaves = after.end(passage.begins, work);
                free_at = passage.leaves;
            }
            let arrival = passage.arrival.max(passage.leaves + passage.rest);
            passage.arrival = arrival.max(last_arrival);
            last_arrival = passage.arrival;
        }
        self.free_at = self.free_at.max(free_at);
        self.last_arrival = self.last_arrival.max(last_arrival);
        self.limits = Some(after);
    }

    /// The lowest active or future limit, in bits per second.
    pub fn least_limit(&self, now: Time) -> Option<u64> {
        self.limits.as_ref()?.lowest_rate(now)
    }

    /// Sends a frame of `bytes` with `extra` latency (jitter or a fault) and returns its arrival
    /// time. Arrival times never decrease.
    #[inline(always)]
    pub fn pass(&mut self, now: Time, bytes: u64, extra: Time) -> Time {
        self.passage(now, bytes, extra).arrival
    }

    /// Like [`Link::pass`], but returns the timing that [`Link::limit`] needs.
    #[inline(always)]
    pub fn passage(&mut self, now: Time, bytes: u64, extra: Time) -> Passage {
        let may_fill =
            extra > Time::ZERO || self.round_trip_bytes.saturating_add(bytes) > self.window;
        if may_fill || self.counted.is_some() || self.limits.is_some() {
            return self.constrained_passage(now, bytes, extra, may_fill);
        }
        let start = now.max(self.free_at);
        self.transmit(start, start + self.span(bytes), bytes, self.latency)
    }

    /// Sends a frame that the window or a bandwidth limit may delay.
    #[inline(never)]
    fn constrained_passage(
        &mut self,
        now: Time,
        bytes: u64,
        extra: Time,
        may_fill: bool,
    ) -> Passage {
        if may_fill {
            self.counted.get_or_insert_default();
        }
        let mut start = now.max(self.free_at);
        if let Some(counted) = &mut self.counted {
            start = counted.wait_for_room(start, bytes, self.window);
        }
        let end = match &self.limits {
            None => start + self.span(bytes),
            Some(limits) => limits.transmission_end(start, bytes),
        };
        let passage = self.transmit(start, end, bytes, self.latency + extra);
        if let Some(counted) = &mut self.counted {
            counted.occupy(passage.arrival + self.latency, bytes);
        }
        passage
    }

    /// The transmission time at full bandwidth.
    #[inline(always)]
    const fn span(&self, bytes: u64) -> Time {
        Time::from_nanos((bytes * self.picoseconds_per_byte).div_ceil(1_000))
    }

    #[inline(always)]
    fn transmit(&mut self, begins: Time, leaves: Time, bytes: u64, rest: Time) -> Passage {
        let arrival = (leaves + rest).max(self.last_arrival);
        (self.free_at, self.last_arrival) = (leaves, arrival);
        Passage {
            begins,
            leaves,
            rest,
            arrival,
            bytes,
        }
    }
}

impl Passage {
    /// An arrival that uses no bandwidth.
    pub const fn at(arrival: Time) -> Self {
        Self {
            begins: arrival,
            leaves: arrival,
            rest: Time::ZERO,
            arrival,
            bytes: 0,
        }
    }
}

impl Counted {
    fn occupy(&mut self, until: Time, bytes: u64) {
        self.bytes += bytes;
        self.frames.push_back((until, bytes));
    }

    /// The earliest time from `start` at which the frame fits. A frame larger than the window is
    /// sent alone.
    fn wait_for_room(&mut self, mut start: Time, bytes: u64, window: u64) -> Time {
        while let Some(&(freed, size)) = self.frames.front() {
            let fits = self.bytes + bytes <= window;
            if freed > start && fits {
                break;
            }
            start = start.max(freed);
            self.bytes -= size;
            self.frames.pop_front();
        }
        start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const US: fn(u64) -> Time = Time::from_micros;

    #[test]
    fn arrival_adds_transmission_and_latency() {
        let mut link = Link::new(US(100), 8_000_000_000, 1 << 20);
        assert_eq!(link.pass(Time::ZERO, 1_000, Time::ZERO), US(101));
        assert_eq!(link.pass(Time::ZERO, 1_000, Time::ZERO), US(102));
        assert_eq!(link.pass(US(500), 1_000, Time::ZERO), US(601));
    }

    #[test]
    fn jitter_never_reorders() {
        let mut link = Link::new(US(100), 8_000_000_000, 1 << 20);
        let late = link.pass(Time::ZERO, 1, US(900));
        assert!(link.pass(US(1), 1, Time::ZERO) >= late);
    }

    #[test]
    fn temporary_delay_preserves_order() {
        let mut link = Link::new(US(100), 8_000_000_000, 1 << 20);
        link.slow(US(500));
        assert_eq!(link.pass(Time::ZERO, 1_000, Time::ZERO), US(601));
        link.quicken(US(500));
        assert_eq!(link.pass(US(10), 1_000, Time::ZERO), US(601));
        assert_eq!(link.pass(US(700), 1_000, Time::ZERO), US(801));
    }

    #[test]
    fn throughput_is_window_over_round_trip() {
        // 10 kB windows and a round trip of 200 us: 50 MB/s, however fast the wire.
        let mut link = Link::new(US(100), 1_000_000_000_000, 10_000);
        let mut arrival = Time::ZERO;
        for _ in 0..1_000 {
            arrival = link.pass(Time::ZERO, 1_000, Time::ZERO);
        }
        let seconds = arrival.as_secs_f64();
        let rate = 1_000_000.0 / seconds;
        assert!((45e6..55e6).contains(&rate), "{rate}");
    }

    #[test]
    fn oversized_frame_is_sent_alone() {
        let mut link = Link::new(US(100), 8_000_000_000, 10);
        link.pass(Time::ZERO, 1_000, Time::ZERO);
        assert_eq!(link.pass(Time::ZERO, 1_000, Time::ZERO), US(201) + US(101));
    }

    /// 8 Mbit/s, a byte in a microsecond, and no latency.
    fn wire() -> Link {
        Link::new(Time::ZERO, 8_000_000, u64::MAX)
    }

    fn limit(from: u64, until: u64, bits_per_second: u64) -> Limit {
        Limit {
            from: US(from),
            until: US(until),
            bits_per_second,
        }
    }

    #[test]
    fn limited_link_matches_its_rate() {
        let mut link = wire();
        link.limit(Time::ZERO, limit(0, 1_000_000, 800_000), []);
        for frame in 1..=100 {
            let arrival = link.pass(Time::ZERO, 50, Time::ZERO);
            assert_eq!(arrival, US(frame * 500));
        }
    }

    #[test]
    fn backlog_resumes_full_rate_after_limit() {
        let mut link = wire();
        link.limit(Time::ZERO, limit(1_000, 2_000, 80_000), []);
        let arrivals: Vec<Time> = (0..20)
            .map(|_| link.pass(Time::ZERO, 100, Time::ZERO))
            .collect();
        // Ten frames before, ten bytes of the next in the millisecond of the limit.
        assert_eq!(arrivals[9], US(1_000));
        assert_eq!(arrivals[10], US(2_090));
        assert_eq!(arrivals[19], US(2_990));
    }

    /// Declaring a limit in advance or at its start is equivalent, up to a nanosecond's worth of
    /// bytes.
    #[test]
    fn new_limit_applies_to_unsent_bytes() {
        let mut ahead = Link::new(US(70), 8_000_000, u64::MAX);
        let mut late = ahead.clone();
        ahead.limit(Time::ZERO, limit(500, 1_500, 2_000_000), []);
        let mut in_flight: Vec<Passage> = Vec::new();
        let mut known = Vec::new();
        for frame in 0..6 {
            let now = US(frame * 90);
            known.push(ahead.pass(now, 120, US(10 * frame)));
            in_flight.push(late.passage(now, 120, US(10 * frame)));
        }
        late.limit(US(500), limit(500, 1_500, 2_000_000), &mut in_flight);
        for frame in 6..12 {
            let now = US(frame * 90);
            known.push(ahead.pass(now, 120, Time::ZERO));
            in_flight.push(late.passage(now, 120, Time::ZERO));
        }
        let found: Vec<Time> = in_flight.iter().map(|passage| passage.arrival).collect();
        assert_eq!(found, known);
        assert!(found.is_sorted() && found[11] > US(1_500));
    }

    /// At eight picoseconds for a byte a nanosecond carries more than a frame of 64.
    #[test]
    fn limit_never_overcounts_backlog() {
        let mut link = Link::new(US(70), 1_000_000_000_000, u64::MAX);
        let mut in_flight: Vec<Passage> = (0..3)
            .map(|_| link.passage(US(1), 64, Time::ZERO))
            .collect();
        link.limit(US(1), limit(1, 60_000_000, 1_000), &mut in_flight);
        let frame = US(512_000);
        let arrival = |frames: u64| US(71) + Time::from_nanos(frame.as_nanos() * frames);
        let found = in_flight.iter().map(|passage| passage.arrival);
        assert!(found.eq((1..=3).map(arrival)));
    }

    #[test]
    fn overlapping_limits_and_delay_combine() {
        let mut link = wire();
        link.limit(Time::ZERO, limit(0, 10_000, 4_000_000), []);
        link.limit(Time::ZERO, limit(0, 10_000, 800_000), []);
        link.slow(US(300));
        assert_eq!(link.pass(Time::ZERO, 100, Time::ZERO), US(1_300));
        assert_eq!(link.pass(US(20_000), 100, Time::ZERO), US(20_400));
    }

    #[test]
    fn limit_preserves_sent_bytes_and_pauses() {
        let mut link = Link::new(US(100), 8_000_000, u64::MAX);
        let mut in_flight = vec![link.passage(Time::ZERO, 50, Time::ZERO)];
        // As after a cut, what is sent again begins later.
        link.reset(US(500));
        in_flight.push(link.passage(US(500), 50, Time::ZERO));
        link.limit(US(60), limit(60, 1_000, 4_000_000), &mut in_flight);
        assert_eq!(
            (in_flight[0].arrival, in_flight[1].arrival),
            (US(150), US(700))
        );
        assert_eq!(link.pass(US(600), 50, Time::ZERO), US(800));
    }

    #[test]
    fn windowed_link_reaches_its_limit() {
        let mut link = Link::new(US(100), 8_000_000, 10_000);
        link.limit(Time::ZERO, limit(0, 1_000_000, 800_000), []);
        let mut arrival = Time::ZERO;
        for _ in 0..90 {
            arrival = link.pass(Time::ZERO, 1_000, Time::ZERO);
        }
        assert_eq!(arrival, US(90 * 10_000 + 100));
    }
}
