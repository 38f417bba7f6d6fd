//! The slowest second of each interval of a long run.
//!
//! A bucket of the time series can span minutes, so its mean hides an outage of a few seconds.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use tidegate_core::machine::Time;
use tidegate_model::event::{BatchNumber, BatchTable, Event, Observer};

/// When a run outgrows this many buckets, adjacent pairs merge.
const BUCKETS: usize = 480;
const SECOND_NS: u64 = 1_000_000_000;

/// The fewest messages acknowledged in any whole second of each bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ThroughputFloor {
    /// Width of a bucket. Entry *i* starts at `i * bucket_ns`.
    pub bucket_ns: u64,
    /// With several generator threads, the sum of their minima, which is a lower bound.
    pub min_per_second: Vec<u64>,
}

impl ThroughputFloor {
    /// Adds the floor of concurrent publishers.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let (mut coarse, mut fine) = if self.bucket_ns >= other.bucket_ns {
            (self, other)
        } else {
            (other, self)
        };
        while (1..coarse.bucket_ns).contains(&fine.bucket_ns) {
            fine.fold();
        }
        let sums = &mut coarse.min_per_second;
        sums.resize(sums.len().max(fine.min_per_second.len()), 0);
        for (sum, more) in sums.iter_mut().zip(fine.min_per_second) {
            *sum += more;
        }
        coarse
    }

    /// Records a second. They must come in order.
    fn record(&mut self, second: u64, messages: u64) {
        if second * SECOND_NS / self.bucket_ns == BUCKETS as u64 {
            self.fold();
        }
        let index = (second * SECOND_NS / self.bucket_ns) as usize;
        match self.min_per_second.get_mut(index) {
            Some(lowest) => *lowest = messages.min(*lowest),
            None => self.min_per_second.push(messages),
        }
    }

    fn fold(&mut self) {
        let pairs = self.min_per_second.chunks(2);
        self.min_per_second = pairs.filter_map(|it| it.iter().min().copied()).collect();
        self.bucket_ns *= 2;
    }
}

/// Measures a [`ThroughputFloor`] in constant memory.
#[derive(Clone, Debug)]
pub struct FloorRecorder {
    /// The highest acknowledged sequence of each open batch.
    covered: BatchTable<u64>,
    second: u64,
    messages: u64,
    floor: ThroughputFloor,
}

impl Default for FloorRecorder {
    fn default() -> Self {
        Self {
            covered: BatchTable::default(),
            second: 0,
            messages: 0,
            floor: ThroughputFloor {
                bucket_ns: SECOND_NS,
                min_per_second: Vec::new(),
            },
        }
    }
}

impl FloorRecorder {
    /// The floor of the seconds that are complete at `end`.
    pub fn until(&self, end: Time) -> ThroughputFloor {
        let mut copy = self.clone();
        copy.advance_to(end);
        copy.floor
    }

    fn advance_to(&mut self, now: Time) {
        while self.second < now.as_nanos() / SECOND_NS {
            self.floor
                .record(self.second, std::mem::take(&mut self.messages));
            self.second += 1;
        }
    }

    fn ack(&mut self, at: Time, batch: BatchNumber, sequence: u64) {
        self.advance_to(at);
        if let Some(covered) = self.covered.get_mut(batch) {
            self.messages += sequence.saturating_sub(*covered);
            *covered = sequence.max(*covered);
        }
    }
}

impl Observer for FloorRecorder {
    #[inline]
    fn see(&mut self, at: Time, event: &Event) {
        match *event {
            Event::BatchStarted { batch, .. } => self.covered.insert(batch, 0),
            Event::AckSeen {
                batch, sequence, ..
            }
            | Event::MessageAckSeen {
                batch, sequence, ..
            } => self.ack(at, batch, sequence.0),
            Event::BatchEnded {
                batch,
                acknowledged,
                ..
            } => {
                self.ack(at, batch, acknowledged.0);
                self.covered.remove(batch);
            }
            _ => {}
        }
    }

    fn see_all(&mut self, events: &[(Time, Event)]) {
        for (at, event) in events {
            self.see(*at, event);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten messages a second, except in second `outage`.
    fn floor(seconds: u64, outage: u64) -> ThroughputFloor {
        let mut recorder = FloorRecorder::default();
        recorder.covered.insert(BatchNumber(0), 0);
        for (acks, second) in (1..).zip((0..seconds).filter(|second| *second != outage)) {
            recorder.ack(Time::from_secs(second), BatchNumber(0), 10 * acks);
        }
        recorder.until(Time::from_secs(seconds))
    }

    #[test]
    fn one_second_outage_survives_a_day() {
        let day = floor(86_400, 50_000);
        let mut expected = vec![10; 86_400_usize.div_ceil(256)];
        expected[50_000 / 256] = 0;
        assert_eq!(day.bucket_ns, 256 * SECOND_NS);
        assert_eq!(day.min_per_second, expected);
    }

    #[test]
    fn merges_different_widths() {
        let sum = floor(4, 2).merge(floor(500, 3));
        assert_eq!(sum.min_per_second[..3], [20, 0, 10]);
    }
}
