//! The highest load and the longest round trip up to which a setting holds.

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_scenario::Spec;

use super::margin::{Margin, Stress};
use super::ranking::Candidate;
use super::search::Search;
use super::setting::Setting;
use crate::confirmation::{LONG_RUN, fewest_seeds};
use crate::limit::{Check, LimitSearch, STEP, round_down};
use crate::sample::Status;
use crate::{Evaluator, Sample, StudyError, Trial, bisect, workload};

/// A margin is tested this much further out, so that it survives the guard band of the limits.
pub(super) const GUARD: f64 = 1.035;
/// A limit is bisected to about one step of its confirmation.
const RESOLUTION: f64 = 1.04;
/// Live runs scatter by about this much.
const LIVE_RESOLUTION: f64 = 1.15;
/// The factors of load and round trip at which simulations end the search, unless the margin is wider. Live runs
/// stop at the margin.
const REACH: [f64; 2] = [4.0, 10.0];
/// A study of few settings is short, and a search for distant limits would take most of its time.
const SHORT_REACH: [f64; 2] = [2.0, 4.0];
const FEW_SETTINGS: usize = 20;
/// Only a run of many round trips shows a slowly growing backlog, unless the saturation throughput predicts it.
const ROUND_TRIPS: f64 = 100.0;
const ROUND_TRIPS_IF_PREDICTED: f64 = 10.0;
/// Up to this utilisation, queues settle within a few windows.
const LIGHT_LOAD: f64 = 0.7;
/// The settings with the largest windows are tried for the widest margin, unless they give up this much throughput.
const NEAR_PEAK: f64 = 0.9;
const WIDEST: usize = 2;
/// The seeds that screen a limit. One is enough on real servers, and where no backlog can build up.
const SCREENING_SEEDS: usize = 2;

/// Up to where the load is carried and the SLO is met. Each limit applies with the other quantity as stated.
#[derive(Clone, Copy, Serialize, JsonSchema)]
pub(super) struct Limits {
    /// The highest load, as a multiple of the stated one.
    pub(super) load_factor: f64,
    /// The highest total rate. Null for a replay.
    pub(super) rate_per_second: Option<f64>,
    /// The longest round trip. Null on existing servers.
    pub(super) round_trip_ns: Option<f64>,
    /// Whether the SLO, rather than overload, sets a limit within the margin.
    pub(super) bound_by_slo: bool,
    /// Whether nothing failed, for the load and for the round trip.
    #[serde(skip)]
    pub(super) is_open: [bool; 2],
    /// The part of the margin that did not hold on other seeds, or in the long run.
    #[serde(skip)]
    pub(super) lacks_margin: Option<Stress>,
}

/// A run in which a setting that had passed its repeats failed under the stated conditions.
pub(super) struct Refutation {
    pub(super) setting: Setting,
    /// The scenario of that run, before the setting is applied.
    pub(super) scenario: Spec,
    pub(super) repeat: usize,
    pub(super) sample: Sample,
}

/// What fresh seeds show about the best setting.
pub(super) enum Verdict<T> {
    Confirmed(T),
    Refuted(Box<Refutation>),
    /// It holds as stated, but does not carry the [least margin](super::Margin::least) in this run.
    LacksHeadroom(Box<Refutation>),
}

/// The confirmed limit of one stress.
struct StressLimit {
    factor: f64,
    is_open: bool,
    is_bound_by_slo: bool,
    refutes_margin: bool,
}

/// The time for one full window of every publisher. A longer round trip adds at most its own length to the first.
struct WindowTime {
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
            .stressed(&self.scenario, stress, factor, round_trips, stretch)
    }

    /// `None` if the setting's closed-loop throughput does not predict where it saturates.
    fn window(&self, one: &Candidate) -> Option<WindowTime> {
        let config = &self.scenario.config;
        let (saturation, rate) = one.saturation.zip(workload::total_rate(config))?;
        let in_flight = one.window() * config.publisher_count() as f64;
        (self.is_predictable && !one.setting.per_group).then_some(WindowTime {
            shortest_ns: 1e9 * in_flight / saturation,
            offered_ns: 1e9 * in_flight / rate,
        })
    }

    /// The factor at which a setting saturates or the stream fills; infinite if that is not predictable.
    pub(super) fn ceiling(&self, one: &Candidate, stress: Stress) -> f64 {
        let factor = self.window(one).map(|window| match stress {
            Stress::Load => window.offered_ns / window.shortest_ns,
            Stress::RoundTrip => self
                .round_trip
                .factor(window.offered_ns - window.shortest_ns),
        });
        let factor = factor.unwrap_or(f64::INFINITY);
        match stress {
            Stress::Load => factor.min(self.fitting_factor).max(1.0),
            Stress::RoundTrip => factor.max(1.0),
        }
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
        evaluator: &mut Evaluator<'_>,
        setting: Setting,
        stress: Stress,
        low: f64,
        high: f64,
        worst: Status,
    ) -> Result<Edge, StudyError> {
        let resolution = if evaluator.is_live() {
            LIVE_RESOLUTION
        } else {
            RESOLUTION
        };
        let mut beyond = None;
        let mut passes = |factor: f64| -> Result<bool, StudyError> {
            let scenario = setting.apply(&self.stressed(stress, factor, 1.0));
            let mut trial = Trial::new(scenario, 0);
            if worst == Status::Ok && factor > GUARD * self.required.factor(stress) {
                trial = trial.stopping_early(&evaluator.slo);
            }
            let status = evaluator.run_trial(trial)?.status;
            if status > worst {
                beyond = Some(status);
            }
            Ok(status <= worst)
        };
        let factor = if passes(high)? {
            high
        } else {
            bisect::last_passing(low, high, resolution, passes)?
        };
        Ok(Edge { factor, beyond })
    }

    /// Lowers the required margin to the widest that any setting has.
    pub(super) fn narrow_margin(
        &mut self,
        evaluator: &mut Evaluator<'_>,
    ) -> Result<(), StudyError> {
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
                let high = wanted.min(ceiling);
                let edge = self.edge(evaluator, setting, stress, 1.0, high, Status::MissesSlo)?;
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
        let widest = best.map_or(self.wanted, |(margin, _)| margin);
        let load = widest.factor(Stress::Load);
        let least = self.narrowest_margin().factor(Stress::Load);
        self.required = if load < least {
            widest.with_factor(Stress::Load, least)
        } else {
            widest
        };
        Ok(())
    }

    /// How far the required margin may be lowered. The headroom has a test of its own, but a smaller margin has none.
    pub(super) const fn narrowest_margin(&self) -> Margin {
        if self.needs_headroom {
            Margin::NONE
        } else {
            self.wanted.least()
        }
    }

    /// A run on a fresh seed in which a setting does not carry `factor` times the load or the round trip.
    fn overload(
        &self,
        evaluator: &mut Evaluator<'_>,
        setting: Setting,
        stress: Stress,
        factor: f64,
    ) -> Result<Option<Refutation>, StudyError> {
        let scenario = self.stressed(stress, factor, 1.0);
        let seeds = fewest_seeds(evaluator.is_live(), self.is_disrupted());
        let repeats = self.repeats..self.repeats + seeds;
        let trials: Vec<Trial> = repeats
            .clone()
            .map(|repeat| Trial::new(setting.apply(&scenario), repeat))
            .collect();
        let mut runs = repeats.zip(evaluator.run_all(&trials)?);
        let failure = runs.find(|(_, sample)| sample.status > Status::MissesSlo);
        Ok(failure.map(|(repeat, sample)| Refutation {
            setting,
            scenario,
            repeat,
            sample,
        }))
    }

    /// Whether a setting with these confirmed limits has the whole margin that was asked for.
    pub(super) fn has_margin(&self, limits: Option<Limits>) -> bool {
        self.required == self.wanted && limits.is_some_and(|it| it.lacks_margin.is_none())
    }

    /// Confirms the best setting on fresh seeds: an open loop at its limits, and a closed loop, which has none, as it is.
    pub(super) fn verdict(
        &self,
        evaluator: &mut Evaluator<'_>,
        best: &Candidate,
    ) -> Result<Verdict<Option<Limits>>, StudyError> {
        let throughput = best.summary.throughput();
        if let Some(stretch) = self.late_events.stretch(&self.scenario, throughput) {
            let scenario = workload::stretched(&self.scenario, stretch);
            let sample = evaluator.run_one(&best.setting.apply(&scenario), self.repeats)?;
            if sample.status != Status::Ok {
                return Ok(Verdict::Refuted(Box::new(Refutation {
                    setting: best.setting,
                    scenario,
                    repeat: self.repeats,
                    sample,
                })));
            }
        }
        if !self.is_open_loop() {
            let search = LimitSearch::at(1.0, &self.scenario, self.repeats);
            let scenario = |_| self.scenario.clone();
            let mut log = Vec::new();
            let variant = |check| best.setting.apply(&scenario(check));
            return Ok(match search.run(evaluator, &variant, &mut log)? {
                Some(_) => Verdict::Confirmed(None),
                None => refuted(best.setting, log, scenario),
            });
        }
        let [load_reach, round_trip_reach] = if self.candidates.len() < FEW_SETTINGS {
            SHORT_REACH
        } else {
            REACH
        };
        let load = match self.limit(evaluator, best, Stress::Load, load_reach)? {
            Verdict::Confirmed(limit) => limit,
            Verdict::Refuted(refutation) => return Ok(Verdict::Refuted(refutation)),
            Verdict::LacksHeadroom(run) => return Ok(Verdict::LacksHeadroom(run)),
        };
        let rate = workload::total_rate(&self.scenario.config);
        let mut limits = Limits {
            load_factor: load.factor,
            rate_per_second: rate.map(|rate| round_down(rate * load.factor)),
            round_trip_ns: None,
            bound_by_slo: load.is_bound_by_slo,
            is_open: [load.is_open, false],
            lacks_margin: load.refutes_margin.then_some(Stress::Load),
        };
        if self.can_delay {
            let limit = match self.limit(evaluator, best, Stress::RoundTrip, round_trip_reach)? {
                Verdict::Confirmed(limit) => limit,
                Verdict::Refuted(refutation) => return Ok(Verdict::Refuted(refutation)),
                Verdict::LacksHeadroom(run) => return Ok(Verdict::LacksHeadroom(run)),
            };
            limits.round_trip_ns = Some(round_down(self.round_trip.nanoseconds(limit.factor)));
            limits.bound_by_slo |= limit.is_bound_by_slo;
            limits.is_open[1] = limit.is_open;
            if limit.refutes_margin {
                limits.lacks_margin.get_or_insert(Stress::RoundTrip);
            }
        }
        Ok(Verdict::Confirmed(Some(limits)))
    }

    /// Finds the highest factor of one stress that holds, up to `reach`.
    fn limit(
        &self,
        evaluator: &mut Evaluator<'_>,
        best: &Candidate,
        stress: Stress,
        reach: f64,
    ) -> Result<Verdict<StressLimit>, StudyError> {
        let is_live = evaluator.is_live();
        let wanted = GUARD * self.wanted.factor(stress);
        let furthest = if is_live { wanted } else { wanted.max(reach) };
        let ceiling = self.ceiling(best, stress);
        let required = (GUARD * self.required.factor(stress)).min(ceiling.min(furthest));
        // At the ceiling itself a queue never settles, so that run would nearly always fail.
        let high = (STEP * ceiling).clamp(required, furthest);
        let mut edge = self.edge(evaluator, best.setting, stress, 1.0, required, Status::Ok)?;
        let misses_slo_within_margin = edge.beyond == Some(Status::MissesSlo);
        if edge.beyond.is_none() && high > required {
            edge = self.edge(evaluator, best.setting, stress, required, high, Status::Ok)?;
        }

        let is_light = edge.beyond.is_none() && self.is_lightly_loaded(best, stress, edge.factor);
        let is_thorough = !is_live && !is_light;
        let until_late_events = |factor: f64| {
            let run = self.stressed(stress, factor, 1.0);
            self.late_events.stretch(&run, best.summary.throughput())
        };
        let search = LimitSearch {
            bound: 1.0,
            screening_seeds: if is_thorough { SCREENING_SEEDS } else { 1 },
            long_run: (is_thorough && workload::is_steady(&self.scenario))
                || until_late_events(edge.factor).is_some(),
            guard_band: true,
            stop_early_above: GUARD * self.required.factor(stress),
            ..LimitSearch::at(edge.factor, &self.scenario, self.repeats)
        };
        let scenario = |check: Check| {
            let stretch = if check.is_long {
                until_late_events(check.value).map_or(LONG_RUN, |it| it.max(LONG_RUN))
            } else {
                1.0
            };
            self.stressed(stress, check.value, stretch)
        };
        let mut log = Vec::new();
        let variant = |check| best.setting.apply(&scenario(check));
        let Some(limit) = search.run(evaluator, &variant, &mut log)? else {
            return Ok(refuted(best.setting, log, scenario));
        };
        let worst_within_margin = log
            .iter()
            .filter(|(check, _)| check.value <= self.required.factor(stress))
            .map(|(_, sample)| sample.status)
            .max()
            .unwrap_or_default();
        let is_bound_by_slo = misses_slo_within_margin || worst_within_margin == Status::MissesSlo;
        // The margin is about carrying the load. The SLO applies only as stated.
        let has_overloaded = log
            .iter()
            .any(|(_, sample)| sample.status > Status::MissesSlo);
        let falls_short =
            limit.value < self.required.factor(stress) && has_overloaded && !is_bound_by_slo;
        let least = self.wanted.least().factor(stress);
        let is_tight = limit.value < least;
        if is_tight && let Some(run) = self.overload(evaluator, best.setting, stress, least)? {
            return Ok(Verdict::LacksHeadroom(Box::new(run)));
        }
        let mut refutes_margin = is_tight || falls_short || worst_within_margin > Status::MissesSlo;
        // Beyond a limit that the SLO sets, no fresh seed has shown yet that the margin is carried.
        let margin = self.required.factor(stress);
        if !refutes_margin && is_bound_by_slo && limit.value < margin {
            let overload = self.overload(evaluator, best.setting, stress, margin)?;
            refutes_margin = overload.is_some();
        }
        Ok(Verdict::Confirmed(StressLimit {
            factor: limit.value,
            is_open: limit.unguarded == furthest,
            is_bound_by_slo,
            refutes_margin,
        }))
    }
}

/// The last failure in the `log` of a search that found no limit.
fn refuted<T>(
    setting: Setting,
    log: Vec<(Check, Sample)>,
    scenario: impl Fn(Check) -> Spec,
) -> Verdict<T> {
    let (check, sample) = log
        .into_iter()
        .rfind(|(_, sample)| sample.status != Status::Ok)
        .expect("only a failed run ends a search without a limit");
    Verdict::Refuted(Box::new(Refutation {
        setting,
        scenario: scenario(check),
        repeat: check.repeat,
        sample,
    }))
}
