//! Bounds the messages of a simulated run, so that a study of a large cluster costs no more than one of a small one.

use tidegate_core::machine::Time;
use tidegate_scenario::Spec;

use crate::{Evaluator, Sample, StudyError, workload};

/// Enough for a p99.9, and for queues to settle.
const MAX_MESSAGES: f64 = 600_000.0;
/// A message takes about three times as long to simulate on the nodes of a `[cluster]`.
const MAX_CLUSTER_MESSAGES: f64 = 200_000.0;
/// With fewer random arrivals, a few clusters of them decide the p99. It then scatters so much between seeds that only
/// a rate far below the limit is confirmed.
const FEW_ARRIVALS: f64 = 5_000.0;
/// A run with so few is lengthened to this many messages, or to this many bytes, which take about as long to simulate.
const PERCENTILE_MESSAGES: f64 = 30_000.0;
const PERCENTILE_BYTES: f64 = 32e6;
/// However slow a load is, it is not lengthened beyond this for its percentiles.
const MAX_PERCENTILE_LENGTH: Time = Time::from_secs(300);
const MIN_LENGTH: Time = Time::from_millis(200);
const PILOT_LENGTH: Time = Time::from_millis(50);
const SATURATED_LENGTH: Time = Time::from_secs(1);
/// Enough to measure a throughput to about 1 %.
const SATURATED_MESSAGES: f64 = 30_000.0;
/// More messages than this do not make a comparison of two throughputs any sharper.
const COMPARED_MESSAGES: f64 = 100_000.0;
/// A closed loop may send once per round trip, so a run of this many measures its throughput to about 3 %.
const MIN_ROUND_TRIPS: f64 = 40.0;
/// The final wait for acks is under 1 % of this many round trips, and about 3 % of this many full windows.
const SATURATED_ROUND_TRIPS: f64 = 250.0;
const SATURATED_WINDOWS: f64 = 40.0;

/// Chooses how long the runs of a load last.
#[derive(Clone, Copy)]
pub(crate) struct RunLength {
    /// The total rate that the load is expected to reach. It is unknown on real servers, where time is the only cost.
    rate: Option<f64>,
    /// The fastest ack of a simulation, or else 0.
    round_trip_seconds: f64,
    /// The time that a full window takes in a simulation, or else 0.
    window_seconds: f64,
    max_messages: f64,
}

impl RunLength {
    /// From a very short closed-loop simulation.
    pub(crate) fn of_saturation(
        evaluator: &mut Evaluator<'_>,
        scenario: &Spec,
    ) -> Result<Self, StudyError> {
        let max_messages = match scenario.config.cluster.as_ref() {
            Some(_) => MAX_CLUSTER_MESSAGES,
            None => MAX_MESSAGES,
        };
        if evaluator.is_live() {
            return Ok(Self {
                rate: None,
                round_trip_seconds: 0.0,
                window_seconds: 0.0,
                max_messages,
            });
        }
        let brief = workload::saturated_for(scenario, PILOT_LENGTH);
        let pilot = evaluator.run_one(&brief, 0)?;
        // The wait for the last acks is a large part of so short a run.
        let length = workload::length(&brief.config).unwrap_or(PILOT_LENGTH);
        let drain = pilot.p50_ns.unwrap_or(0.0) / length.as_nanos() as f64;
        let rate = pilot.throughput_per_second * (1.0 + drain);
        Ok(Self {
            rate: Some(rate.max(1.0)),
            round_trip_seconds: pilot.min_ack_latency_ns.unwrap_or(0.0) / 1e9,
            window_seconds: pilot.p50_ns.unwrap_or(0.0) / 1e9,
            max_messages,
        })
    }

    /// The total rate that the load is expected to reach, or 0 on real servers.
    pub(crate) fn rate(self) -> f64 {
        self.rate.unwrap_or(0.0)
    }

    /// The scenario's own rate, if it has one and is simulated.
    pub(crate) fn or_offered(self, scenario: &Spec) -> Self {
        let offered = workload::total_rate(&scenario.config);
        Self {
            rate: self.rate.map(|rate| offered.unwrap_or(rate)),
            ..self
        }
    }

    /// The scenario with a length in time. One that tidegate chooses is bounded.
    pub(crate) fn timed(self, scenario: &Spec) -> Spec {
        workload::timed(scenario, self.rate.map(|_| self.longest()))
    }

    /// Like [`Self::timed`], for runs near the limit. A simulation with too few random arrivals lasts longer, up to
    /// its own `stop`.
    pub(crate) fn near_limit(self, scenario: &Spec) -> Spec {
        let timed = self.timed(scenario);
        let may_lengthen = workload::depends_on_chance(scenario)
            && workload::is_steady(scenario)
            && !workload::has_given_length(scenario);
        let Some(rate) = self.rate.filter(|_| may_lengthen) else {
            return timed;
        };
        let seconds = workload::length(&timed.config).map_or(0.0, Time::as_secs_f64);
        if rate * seconds / workload::random_burst(&scenario.config) >= FEW_ARRIVALS {
            return timed;
        }
        let payloads = scenario
            .config
            .publishers
            .iter()
            .map(workload::mean_payload);
        let messages = PERCENTILE_MESSAGES.min(PERCENTILE_BYTES / payloads.fold(1.0, f64::max));
        let enough = workload::seconds((messages / rate).floor());
        let own = workload::length(&scenario.config).unwrap_or(Time::NEVER);
        let length = enough.min(own).min(MAX_PERCENTILE_LENGTH);
        if Some(length) > workload::length(&timed.config) {
            workload::lasting(scenario, length)
        } else {
            timed
        }
    }

    /// The scenario as a closed loop, which is not much longer than it needs to be to measure its throughput.
    pub(crate) fn saturated(self, scenario: &Spec) -> Spec {
        let enough = self.rate.map_or(Time::ZERO, |rate| {
            workload::seconds(SATURATED_MESSAGES / rate)
        });
        let own = workload::length(&scenario.config).unwrap_or(SATURATED_LENGTH);
        let length = enough.min(own).max(SATURATED_LENGTH);
        workload::saturated_for(scenario, length.min(self.longest()))
    }

    /// A form of [`Self::saturated`] for throughputs that are only compared with each other.
    pub(crate) fn compared(self, scenario: &Spec) -> Spec {
        let window = self.window_seconds * self.rate.unwrap_or(0.0);
        self.saturated_up_to(scenario, COMPARED_MESSAGES.max(SATURATED_WINDOWS * window))
    }

    /// A form of [`Self::saturated`] that ends after about `messages`. If those are only a few
    /// windows, measure it with [`Sample::sustained_rate`].
    pub(crate) fn saturated_up_to(self, scenario: &Spec, messages: f64) -> Spec {
        let saturated = self.saturated(scenario);
        let Some(rate) = self.rate else {
            return saturated;
        };
        let seconds = (messages / rate).max(MIN_ROUND_TRIPS * self.round_trip_seconds);
        let length = workload::seconds(seconds).max(PILOT_LENGTH);
        if Some(length) < workload::length(&saturated.config) {
            workload::saturated_for(scenario, length)
        } else {
            saturated
        }
    }

    /// A longer form of `saturated`, if filling and draining the windows was a noticeable part of the run `brief`.
    pub(crate) fn lengthened(self, saturated: &Spec, brief: &Sample) -> Option<Spec> {
        let round_trip = self.rate.and(brief.min_ack_latency_ns)? / 1e9;
        let window = brief.p50_ns? / 1e9;
        let enough = (SATURATED_ROUND_TRIPS * round_trip).max(SATURATED_WINDOWS * window);
        let length = workload::seconds(enough).min(self.longest());
        (Some(length) > workload::length(&saturated.config))
            .then(|| workload::saturated_for(saturated, length))
    }

    fn longest(self) -> Time {
        self.rate.map_or(Time::NEVER, |rate| {
            workload::seconds(self.max_messages / rate).max(MIN_LENGTH)
        })
    }
}
