//! The highest load and the longest round trip up to which a setting holds.

use serde::Serialize;
use tidegate_scenario::Spec;

use super::margin::Stress;
use super::ranking::Candidate;
use super::search::Search;
use super::setting::Setting;
use crate::hold::{Check, Hold, round_down};
use crate::sample::Status;
use crate::{Lab, StudyError, workload};

/// A margin is tested this much further out, so that it survives the guard band of the limits.
pub(super) const GUARD: f64 = 1.035;
const RESOLUTION: f64 = 1.04;
const LIVE_RESOLUTION: f64 = 1.15;
/// The factors of load and round trip at which simulations end the search, unless the margin is wider. Live runs
/// stop at the margin.
const REACH: [f64; 2] = [4.0, 10.0];
/// A study of few settings is short, and a search for distant limits would take most of its time.
const SHORT_REACH: [f64; 2] = [2.0, 4.0];
const FEW_SETTINGS: usize = 25;
/// Only a run of many round trips shows a slowly growing backlog, unless the saturation throughput predicts it.
const ROUND_TRIPS: f64 = 100.0;
const ROUND_TRIPS_IF_PREDICTED: f64 = 10.0;
/// Queues of single publishers build up slowly, so one long run shows more than several short ones.
const LONG_RUN: f64 = 6.0;
/// Up to this utilisation, queues settle within a few windows.
const LIGHT_LOAD: f64 = 0.7;
/// The settings with the largest windows are tried for the widest margin, unless they give up this much throughput.
const NEAR_PEAK: f64 = 0.9;
const WIDEST: usize = 2;
const SIM_HOLD: Hold = Hold {
    first_repeat: 1,
    seeds: 2,
    long_run: true,
    final_seeds: 3,
    step: 0.97,
    bound: 1.0,
};
const LIVE_HOLD: Hold = Hold {
    seeds: 1,
    long_run: false,
    final_seeds: 1,
    ..SIM_HOLD
};

/// Up to where the load is carried and the SLO is met. Each limit applies with the other quantity as stated.
#[derive(Clone, Copy, Serialize)]
pub(super) struct Limits {
    /// As a multiple of the stated load.
    pub(super) load_factor: f64,
    /// Null for a replay.
    pub(super) rate_per_second: Option<f64>,
    /// Null on existing servers.
    pub(super) round_trip_ns: Option<f64>,
    /// Whether the SLO, rather than overload, sets a limit within the margin.
    pub(super) bound_by_slo: bool,
    /// Whether nothing failed, for the load and for the round trip.
    #[serde(skip)]
    pub(super) is_open: [bool; 2],
}

/// The time for one full window of every publisher. A longer round trip adds at most its own length to the first.
struct Window {
    /// In a closed loop: by Little's law, the window's size divided by the throughput.
    shortest_ns: f64,
    /// At the stated load.
    offered_ns: f64,
}

/// The highest factor that passed, and the status just above it.
struct Edge {
    factor: f64,
    beyond: Option<Status>,
}

impl Search {
    pub(super) fn stressed(&self, stress: Stress, factor: f64, stretch: f64) -> Spec {
        let round_trips = if self.is_predictable {
            ROUND_TRIPS_IF_PREDICTED
        } else {
            ROUND_TRIPS
        };
        self.round_trip
            .stressed(&self.scenario, stress, factor, (round_trips, stretch))
    }

    /// `None` if the setting's closed-loop throughput does not predict where it saturates.
    fn window(&self, one: &Candidate) -> Option<Window> {
        let config = &self.scenario.config;
        let (saturation, rate) = one.saturation.zip(workload::total_rate(config))?;
        let in_flight = one.window() * config.publisher_count() as f64;
        (self.is_predictable && !one.setting.per_group).then_some(Window {
            shortest_ns: 1e9 * in_flight / saturation,
            offered_ns: 1e9 * in_flight / rate,
        })
    }

    /// The factor at which a setting saturates; infinite if that is not predictable.
    pub(super) fn ceiling(&self, one: &Candidate, stress: Stress) -> f64 {
        let factor = self.window(one).map(|window| match stress {
            Stress::Load => window.offered_ns / window.shortest_ns,
            Stress::RoundTrip => self
                .round_trip
                .factor(window.offered_ns - window.shortest_ns),
        });
        factor.map_or(f64::INFINITY, |factor| factor.max(1.0))
    }

    /// Whether a setting is so far from saturation at `factor` that no backlog can build up.
    pub(super) fn is_lightly_loaded(&self, one: &Candidate, stress: Stress, factor: f64) -> bool {
        let window = self.window(one).filter(|_| !self.is_disrupted());
        window.is_some_and(|window| {
            let needed_ns = match stress {
                Stress::Load => window.shortest_ns * factor,
                Stress::RoundTrip => window.shortest_ns + self.round_trip.extra_ns(factor),
            };
            needed_ns <= LIGHT_LOAD * window.offered_ns
        })
    }

    /// Bisects between `low`, which is taken to pass, and `high`. A run passes with a status up to `worst`.
    fn edge(
        &self,
        lab: &mut Lab<'_>,
        (setting, stress): (Setting, Stress),
        (mut low, mut high): (f64, f64),
        worst: Status,
    ) -> Result<Edge, StudyError> {
        let resolution = if lab.is_live() {
            LIVE_RESOLUTION
        } else {
            RESOLUTION
        };
        let (mut factor, mut beyond) = (high, None);
        loop {
            match lab
                .run_one(&setting.apply(&self.stressed(stress, factor, 1.0)), 0)?
                .status
            {
                status if status <= worst => low = factor,
                status => (high, beyond) = (factor, Some(status)),
            }
            if high / low <= resolution {
                return Ok(Edge {
                    factor: low,
                    beyond,
                });
            }
            factor = (low * high).sqrt();
        }
    }

    /// Lowers the required margin to the widest that any setting has.
    pub(super) fn narrow_margin(&mut self, lab: &mut Lab<'_>) -> Result<(), StudyError> {
        let mut usable: Vec<&Candidate> = self.ranking().order;
        usable.retain(|one| one.summary.status == Status::Ok);
        let highest = usable.iter().map(|one| one.peak()).fold(0.0, f64::max);
        usable.retain(|one| one.peak() >= NEAR_PEAK * highest);
        usable.sort_by(|a, b| b.window().total_cmp(&a.window()));
        let widest: Vec<Setting> = usable.iter().take(WIDEST).map(|one| one.setting).collect();
        let mut best = None;
        for setting in widest {
            let (mut margin, mut width) = (self.wanted, 1.0);
            for stress in self.wanted.stresses() {
                let (wanted, ceiling) = (
                    GUARD * self.wanted.factor(stress),
                    self.ceiling(&self.candidates[&setting], stress),
                );
                let range = (1.0, wanted.min(ceiling));
                let edge = self.edge(lab, (setting, stress), range, Status::MissesSlo)?;
                width *= edge.factor;
                if edge.beyond.is_some() || ceiling < wanted {
                    // One more step lets settings of about the same width compete.
                    margin = margin.with_factor(stress, edge.factor / GUARD / RESOLUTION);
                }
            }
            if best.is_none_or(|(_, widest)| width > widest) {
                best = Some((margin, width));
            }
            if margin == self.wanted {
                break;
            }
        }
        self.required = best.map_or(self.wanted, |(margin, _)| margin);
        Ok(())
    }

    pub(super) fn limits(&self, lab: &mut Lab<'_>, best: &Candidate) -> Result<Limits, StudyError> {
        let rate = workload::total_rate(&self.scenario.config);
        let mut bound_by_slo = false;
        let mut limit = |stress, furthest: f64| {
            let wanted = GUARD * self.wanted.factor(stress);
            let furthest = if lab.is_live() {
                wanted
            } else {
                wanted.max(furthest)
            };
            let high = self.ceiling(best, stress).min(furthest);
            let required = (GUARD * self.required.factor(stress)).min(high);
            let subject = (best.setting, stress);
            let mut edge = self.edge(lab, subject, (1.0, required), Status::Ok)?;
            bound_by_slo |= edge.beyond == Some(Status::MissesSlo);
            if edge.beyond.is_none() && high > required {
                edge = self.edge(lab, subject, (required, high), Status::Ok)?;
            }
            let variant = |check: Check| {
                let stretch = if check.is_long { LONG_RUN } else { 1.0 };
                best.setting
                    .apply(&self.stressed(stress, check.value, stretch))
            };
            let mut hold = if lab.is_live() { LIVE_HOLD } else { SIM_HOLD };
            hold.long_run &= workload::is_steady(&self.scenario.config);
            if edge.beyond.is_none() && self.is_lightly_loaded(best, stress, edge.factor) {
                (hold.seeds, hold.long_run) = (1, false);
            }
            let held = hold.run(lab, edge.factor, &variant, &mut Vec::new())?;
            let is_open = held.as_ref().is_some_and(|held| held.unguarded == furthest);
            Ok::<_, StudyError>((held.map_or(1.0, |held| held.value), is_open))
        };
        let reach = if self.candidates.len() < FEW_SETTINGS {
            SHORT_REACH
        } else {
            REACH
        };
        let (load_factor, is_load_open) = limit(Stress::Load, reach[0])?;
        let round_trip = self.can_delay.then(|| limit(Stress::RoundTrip, reach[1]));
        let round_trip = round_trip.transpose()?;
        Ok(Limits {
            load_factor,
            rate_per_second: rate.map(|rate| round_down(rate * load_factor)),
            round_trip_ns: round_trip
                .map(|(factor, _)| round_down(self.round_trip.nanoseconds(factor))),
            bound_by_slo,
            is_open: [is_load_open, round_trip.is_some_and(|(_, is_open)| is_open)],
        })
    }
}
