//! Decides from the readings of one limit when a run has to stop. Times are in seconds, and sizes in bytes.

use std::collections::VecDeque;

use super::pool::Pool;

/// How long other applications keep writing between the stop and the deletion of the run's streams.
const CLEANUP_SECONDS: f64 = 2.0;
/// The period over which write rates are measured.
const HISTORY_SECONDS: f64 = 5.0;
/// Growth is spread over at least this time, so that one large message does not look like a high rate.
const SHORTEST_SPAN_SECONDS: f64 = 0.5;
/// The load may speed up, so the margin allows for this multiple of the measured rate.
const SPEEDUP: f64 = 2.0;

/// The run's part of a limit, over all replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct Share {
    pub(super) stored: f64,
    /// The most that it may still add, which can be infinite.
    pub(super) remaining: f64,
    pub(super) bytes_per_second: f64,
    pub(super) in_flight: f64,
}

/// How late the watch acts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delays {
    /// From the usage that a reading shows to the stop of the publishers.
    pub(super) reaction: f64,
    /// The most by which the reported usage trails the streams' own sizes.
    pub(super) usage_lag: f64,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: f64,
    used: f64,
    own: f64,
}

/// The recent history of one limit.
#[derive(Clone, Debug)]
pub(super) struct Gauge {
    pub(super) pool: Pool,
    pub(super) share: Share,
    /// What is left to other applications in any case.
    pub(super) reserve: f64,
    pub(super) read_at: f64,
    delays: Delays,
    samples: VecDeque<Sample>,
    /// Bytes per second, of all streams and of those outside the run.
    growth: f64,
    growth_of_others: f64,
}

impl Gauge {
    pub(super) fn new(pool: Pool, share: Share, reserve: f64, delays: Delays) -> Self {
        let first = Sample {
            at: 0.0,
            used: pool.used,
            own: share.stored,
        };
        Self {
            pool,
            share,
            reserve,
            read_at: 0.0,
            delays,
            samples: VecDeque::from([first]),
            growth: 0.0,
            growth_of_others: 0.0,
        }
    }

    /// Adds a reading. The run's streams must not have been read before the pool, or their growth would be taken
    /// for that of others.
    pub(super) fn record(&mut self, at: f64, pool: Pool, share: Share) {
        let since = at - HISTORY_SECONDS;
        while self.samples.len() > 1 && self.samples[1].at < since - self.delays.usage_lag {
            self.samples.pop_front();
        }
        (self.growth, self.growth_of_others) = (0.0, 0.0);
        let mut reported = 0;
        for sample in self.samples.iter().filter(|sample| sample.at >= since) {
            // The usage in `sample` is sure to include only what the run had stored some time before.
            while self
                .samples
                .get(reported + 1)
                .is_some_and(|next| next.at < sample.at - self.delays.usage_lag)
            {
                reported += 1;
            }
            let own = (share.stored - self.samples[reported].own).max(0.0);
            let total = pool.used - sample.used;
            let span = (at - sample.at).max(SHORTEST_SPAN_SECONDS);
            self.growth = self.growth.max(total / span);
            self.growth_of_others = self.growth_of_others.max((total - own) / span);
        }
        self.samples.push_back(Sample {
            at,
            used: pool.used,
            own: share.stored,
        });
        (self.pool, self.share, self.read_at) = (pool, share, at);
    }

    /// The free storage that the last reading must show if the run is to continue until `at` without another.
    pub(super) fn margin(&self, at: f64) -> f64 {
        let age = (at - self.read_at).max(0.0);
        let rate = self.share.bytes_per_second.max(SPEEDUP * self.growth);
        let own = rate * (age + self.delays.reaction) + self.share.in_flight;
        let mut rate_of_others = self.growth_of_others;
        // That is a low estimate. If the load may not fit anyway, all growth beyond its expected rate counts.
        if self.share.remaining > self.pool.free() {
            rate_of_others = rate_of_others.max(self.growth - self.share.bytes_per_second);
        }
        let others = rate_of_others * (age + self.delays.reaction + CLEANUP_SECONDS);
        self.reserve + own.min(self.share.remaining) + others
    }

    /// Whether the run has to stop by `at`.
    pub(super) fn is_low(&self, at: f64) -> bool {
        self.pool.free() < self.margin(at)
    }

    /// The recent write rate of all streams, in bytes per second.
    pub(super) const fn growth(&self) -> f64 {
        self.growth
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::pool::{Kind, Scope};

    const LIMIT: f64 = 10_000.0;
    const DELAYS: Delays = Delays {
        reaction: 0.5,
        usage_lag: 1.5,
    };

    struct Load {
        /// The rate that the gauge expects, and the real one.
        expected_rate: f64,
        rate: f64,
        ceiling: f64,
        rate_of_others: f64,
    }

    impl Load {
        fn stored(&self, at: f64) -> f64 {
            (self.rate * at.max(0.0)).min(self.ceiling)
        }

        /// The usage is reported a quarter of a second late, as in a cluster.
        fn reading(&self, at: f64) -> (Pool, Share) {
            let pool = Pool {
                scope: Scope::Account,
                kind: Kind::File,
                limit: LIMIT,
                used: self.stored(at - 0.25) + self.rate_of_others * at,
                reserved: 0.0,
                promised: 0.0,
            };
            let share = Share {
                stored: self.stored(at),
                remaining: self.ceiling - self.stored(at),
                bytes_per_second: self.expected_rate,
                in_flight: 0.0,
            };
            (pool, share)
        }

        fn gauge(&self) -> Gauge {
            let (pool, share) = self.reading(0.0);
            Gauge::new(pool, share, 1_000.0, DELAYS)
        }

        /// When the run is stopped, within a minute.
        fn stop(&self) -> Option<f64> {
            let mut gauge = self.gauge();
            (1..1_200).map(|tick| f64::from(tick) / 20.0).find(|at| {
                let (pool, share) = self.reading(*at);
                gauge.record(*at, pool, share);
                gauge.is_low(*at)
            })
        }
    }

    const UNBOUNDED: Load = Load {
        expected_rate: 1_000.0,
        rate: 1_000.0,
        ceiling: f64::INFINITY,
        rate_of_others: 0.0,
    };

    #[test]
    fn stops_in_time_at_any_rate() {
        for rate in [200.0, 1_000.0, 8_000.0] {
            for rate_of_others in [0.0, 100.0, 2_000.0] {
                let load = Load {
                    rate,
                    rate_of_others,
                    ..UNBOUNDED
                };
                let at = load.stop().unwrap();
                let peak = load.stored(at + 0.2) + rate_of_others * (at + CLEANUP_SECONDS);
                assert!(peak < LIMIT, "{rate}, {rate_of_others}: {peak}");
            }
        }
    }

    #[test]
    fn only_other_applications_stop_a_load_that_fits() {
        let mut load = Load {
            rate: 20_000.0,
            ceiling: 8_900.0,
            ..UNBOUNDED
        };
        assert_eq!(load.stop(), None);
        load.rate_of_others = 10.0;
        assert!(load.stop().is_some());
    }

    #[test]
    fn projects_the_load_while_readings_are_missing() {
        let gauge = UNBOUNDED.gauge();
        assert!(!gauge.is_low(8.0) && gauge.is_low(9.0));
    }
}
