//! The recent rate of a flow of bytes, in integers.

use crate::machine::Time;

/// Once a meter covers this much time, it forgets half of it.
const HORIZON: Time = Time::from_secs(10);

/// Measures how fast bytes arrive.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Meter {
    since: Time,
    bytes: u64,
}

impl Meter {
    /// Counts bytes that arrive now.
    pub fn add(&mut self, now: Time, bytes: u64) {
        let elapsed = now - self.since;
        if self.bytes == 0 {
            self.since = now;
        } else if elapsed > HORIZON {
            self.since += Time::from_nanos(elapsed.as_nanos() / 2);
            self.bytes /= 2;
        }
        self.bytes += bytes;
    }

    /// How long `bytes` take to arrive at the measured rate. `None` until there is a rate.
    pub fn time_for(&self, now: Time, bytes: u64) -> Option<Time> {
        let elapsed = u128::from((now - self.since).as_nanos());
        if elapsed == 0 {
            return None;
        }
        let nanos = (elapsed * u128::from(bytes)).checked_div(self.bytes.into())?;
        Some(u64::try_from(nanos).map_or(Time::NEVER, Time::from_nanos))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_a_change_of_rate() {
        let mut meter = Meter::default();
        assert_eq!(meter.time_for(Time::from_secs(1), 1_000), None);
        for second in 0..100 {
            meter.add(Time::from_secs(second), 1_000);
        }
        let slow = meter.time_for(Time::from_secs(100), 8_000).unwrap();
        assert!((7.9..8.1).contains(&slow.as_secs_f64()), "{slow}");
        for second in 100..150 {
            meter.add(Time::from_secs(second), 8_000);
        }
        let fast = meter.time_for(Time::from_secs(150), 8_000).unwrap();
        assert!((0.9..1.1).contains(&fast.as_secs_f64()), "{fast}");
    }
}
