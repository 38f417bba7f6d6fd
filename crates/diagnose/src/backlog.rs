//! Recognises publishes that waited before the server read them.
//!
//! A trace has the time at which a publish was read. A server that was paused reads its backlog at once and acknowledges
//! it promptly, so only the rhythm of the connection shows that its client waited.

use tidegate_core::machine::Time;

use crate::incident::Mark;

/// A publisher is paced if this many intervals in a row were at least `MIN_PACE`. Bursts have shorter ones.
const PACED_INTERVALS: usize = 4;
const MIN_PACE: Time = Time::from_millis(1);
/// A backlog is read this many times as fast as it was sent.
const SPEED_UP: u64 = 5;
/// Fewer publishes in quick succession can be chance.
const MIN_BACKLOG: u64 = 4;

/// The timing of one connection's publishes.
#[derive(Default)]
pub(crate) struct Cadence {
    previous: Option<Mark>,
    intervals: [Time; PACED_INTERVALS],
    burst: Option<Burst>,
}

/// The publishes that have followed a silence in quick succession.
struct Burst {
    silence: Time,
    /// The shortest recent interval before the silence.
    pace: Time,
    publishes: u64,
}

impl Cadence {
    /// Returns the length of a silence of at least `timeout`, once a backlog has followed it.
    pub(crate) fn see(&mut self, mark: Mark, timeout: Time) -> Option<Time> {
        let interval = mark.since(self.previous.replace(mark)?);
        let pace = self.intervals.into_iter().min()?;
        self.intervals.rotate_left(1);
        self.intervals[PACED_INTERVALS - 1] = interval;
        if interval >= timeout {
            self.burst = (pace >= MIN_PACE).then_some(Burst {
                silence: interval,
                pace,
                publishes: 1,
            });
            return None;
        }
        // The server does other work when it wakes, so single intervals of a backlog may be long.
        let burst = self.burst.as_mut()?;
        if interval >= burst.pace {
            self.burst = None;
            return None;
        }
        burst.publishes += u64::from(interval.as_nanos() * SPEED_UP < burst.pace.as_nanos());
        let backlog = self.burst.take_if(|burst| burst.publishes >= MIN_BACKLOG);
        backlog.map(|burst| burst.silence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The silence that publishes at these times in microseconds reveal.
    fn silence(times: impl Iterator<Item = u64>) -> Option<Time> {
        let mut cadence = Cadence::default();
        let mut marks = times.map(|at| Mark {
            at: Some(Time::from_nanos(1_000 * at)),
            ..Mark::default()
        });
        marks.find_map(|mark| cadence.see(mark, Time::from_secs(5)))
    }

    #[test]
    fn only_a_burst_of_a_paced_publisher_is_a_backlog() {
        let paced = |start: u64| (0..10).map(move |index| start + 50_000 * index);
        let burst = |start: u64| (0..10).map(move |index| start + 20 * index);
        let paused = silence(paced(0).chain(burst(9_450_000)));
        assert_eq!(paused, Some(Time::from_secs(9)));
        assert_eq!(silence(paced(0).chain(burst(2_000_000))), None);
        assert_eq!(silence(paced(0).chain(paced(9_450_000))), None);
        assert_eq!(silence(burst(0).chain(burst(9_450_000))), None);
    }
}
