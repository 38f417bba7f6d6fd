//! Finds the range of rates that holds for one scenario: saturation, the searches, and then the checks of both ends.

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_scenario::{Arrival, Spec};

use super::bottleneck::Bottleneck;
use super::search::{LowerEnd, Parameters, Probe, Search, by_rate};
use crate::confirmation::LONG_RUN;
use crate::estimate::Estimate;
use crate::limit::{Check, ConfirmedLimit, LimitSearch, STEP, Variant, round_down};
use crate::outage::Outage;
use crate::sample::{self, Status};
use crate::workload::{FullLoad, LateEvents, MIN_PUBLISHER_RATE};
use crate::{Evaluator, Sample, StudyError, Trial, workload};

pub(super) const SIM_PARAMETERS: Parameters = Parameters {
    start: 0.0,
    floor: 0.0,
    ceiling: f64::INFINITY,
    step: 1.3,
    resolution: 1.02,
    max_probes: 15,
    lower_end: LowerEnd::Find,
};
/// The first probe offers this share of the closed-loop throughput, because queues grow quickly above it.
const START_SHARE: f64 = 0.85;
/// The same where that throughput caps the search. Most such limits lie within one step of it.
const CAPPED_START_SHARE: f64 = STEP;
/// The slowest probe still has this many messages for a percentile.
const MIN_MESSAGES: f64 = 200.0;
/// However slow the cluster is, the search may descend by this factor.
const MIN_SPAN: f64 = 4.0;
/// With a server down the search starts at the healthy rate, which is usually close, and so takes smaller steps.
const DEGRADED_STEP: f64 = 1.15;
/// A repeated search starts this far below the last result, and steps just past it, to bracket it in two probes.
const RESTART_SHARE: f64 = 0.9;
const RESTART_STEP: f64 = 1.25;
/// Live runs scatter by more than this, so repeats are a better use of time than finer steps.
const LIVE_RESOLUTION: f64 = 1.06;
/// The seeds that screen the maximum rate of a healthy simulated cluster.
const SCREENING_SEEDS: usize = 4;
/// The same for the minimum rate, which varies less.
const MIN_RATE_SCREENING_SEEDS: usize = 3;
/// The same on real servers, and with a server down, where the healthy rate has been screened already.
const FEW_SCREENING_SEEDS: usize = 2;
/// Four seeds understate the scatter of the p99 in runs with fewer random arrivals than this.
const ERRATIC_ARRIVALS: f64 = 10_000.0;
/// About how many runs confirm both ends of a range.
pub(super) const EXPECTED_CHECKS: usize = 16;
/// A live run of this length needs no longer one.
const LONG_LIVE_RUN: Time = Time::from_secs(30);

/// The result of the searches on one scenario.
#[derive(Default, Serialize, JsonSchema)]
pub(super) struct Range {
    /// The highest total rate that holds. Null if no rate was confirmed.
    pub(super) max_rate_per_second: Option<f64>,
    /// The uncertainty of that rate. The lower end allows for the disagreement between seeds, and the upper end is the
    /// first rate that failed or the saturation throughput. Null if no rate was too high.
    pub(super) max_rate_interval: Option<[f64; 2]>,
    /// The lowest total rate that holds. Null if no rate was confirmed.
    pub(super) min_rate_per_second: Option<f64>,
    /// A rate that is too low, and the minimum. Null if no rate was too low, so that the range may reach further.
    pub(super) min_rate_interval: Option<[f64; 2]>,
    /// Payload bytes per second at the maximum rate.
    pub(super) max_bytes_per_second: Option<f64>,
    /// The closed-loop throughput, if it bounds this load.
    pub(super) saturation_per_second: Option<f64>,
    /// Whether the scenario's own rate is within the range. Null if it states none.
    pub(super) need_met: Option<bool>,
    #[serde(flatten)]
    pub(super) bottleneck: Bottleneck,
    /// If no rate was confirmed, the nearest probe or the last check that failed.
    pub(super) closest: Option<Probe>,
    /// The number of searches.
    pub(super) searches: usize,
    /// The number of searches that found no rate.
    pub(super) searches_without_result: usize,
    /// The codes of the warnings at the maximum rate.
    pub(super) warnings: Vec<String>,
    /// The runs of the searches, in order.
    pub(super) probes: Vec<Probe>,
    /// The runs with other seeds or a greater length, in order.
    pub(super) checks: Vec<Probe>,
    /// One of the runs at the maximum rate.
    #[serde(skip)]
    pub(super) top: Option<Sample>,
    /// The maximum rate before its guard band.
    #[serde(skip)]
    pub(super) unguarded: Option<f64>,
    /// The repeat indices of the runs that confirmed the maximum rate.
    #[serde(skip)]
    pub(super) confirming_repeats: std::ops::Range<usize>,
}

/// What is searched.
pub(super) struct Subject<'a> {
    pub(super) scenario: &'a Spec,
    /// The closed-loop run of the same cluster.
    pub(super) baseline: &'a Sample,
    /// The servers to stop, one per run and the worst first, and the rate that holds with all of them up.
    pub(super) degraded: Option<(&'a [Outage], f64)>,
    /// The load as written, if it can fill its stream.
    pub(super) full_load: Option<&'a FullLoad>,
    pub(super) late_events: LateEvents,
    pub(super) is_live: bool,
}

impl Subject<'_> {
    /// The highest rate at which the whole load fits into its stream.
    pub(super) fn fitting_rate(&self) -> f64 {
        self.full_load.map_or(f64::INFINITY, FullLoad::highest_rate)
    }

    pub(super) fn variant(&self, rate: f64, is_long: bool, turn: usize) -> Spec {
        let scenario = workload::at_rate(self.scenario, rate);
        let scenario = if is_long {
            let stretch = self.late_events.stretch(&scenario, rate);
            workload::stretched(&scenario, stretch.map_or(LONG_RUN, |it| it.max(LONG_RUN)))
        } else {
            scenario
        };
        match self.degraded {
            Some((outages, _)) => outages[turn % outages.len()].before_load(scenario, self.is_live),
            None => scenario,
        }
    }
}

impl Range {
    /// Fills in the range and returns its searches. After an error it holds the probes so far, and no conclusion.
    pub(super) fn find(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        subject: &Subject<'_>,
        repeats: usize,
    ) -> Result<Vec<Search>, StudyError> {
        let Subject {
            scenario, baseline, ..
        } = *subject;
        let is_rejected = !baseline.errors.is_empty() && baseline.throughput_per_second == 0.0;
        if baseline.status >= Status::Stall || is_rejected {
            // A slow probe would pass only by ending before its window or the storage fills.
            self.closest = Some(Probe::new(baseline.throughput_per_second, baseline.clone()));
            return Ok(Vec::new());
        }
        let fitting = subject.fitting_rate();
        if let Some(load) = subject.full_load.filter(|_| fitting <= 0.0) {
            let rate = workload::total_rate(&scenario.config);
            let rate = rate.unwrap_or(baseline.throughput_per_second);
            let sample = Sample {
                status: Status::Failed,
                problem: load.problem(rate),
                ..Sample::default()
            };
            self.closest = Some(Probe::new(rate, sample));
            return Ok(Vec::new());
        }
        let saturation = Some(baseline.throughput_per_second)
            .filter(|rate| *rate > 0.0 && workload::is_uniform(scenario));
        // One live run is too uncertain to end a search.
        let known = saturation.filter(|_| !evaluator.is_live());
        let healthy = subject.degraded.map(|(_, rate)| rate);
        let ceiling = known.into_iter().chain(healthy).fold(fitting, f64::min);
        let searches = self.search(evaluator, subject, ceiling, repeats)?;
        if 2 * self.searches_without_result >= repeats {
            self.closest = searches.last().and_then(Search::closest).cloned();
            return Ok(searches);
        }
        let overloaded = self
            .probes
            .iter()
            .filter(|probe| evaluator.is_live() && probe.sample.status == Status::Overloaded);
        let goodputs = overloaded.map(|probe| probe.sample.throughput_per_second);
        self.saturation_per_second = saturation.map(|rate| goodputs.fold(rate, f64::max));
        let ceiling = ceiling.min(self.saturation_per_second.unwrap_or(ceiling));
        self.check(evaluator, subject, &searches, ceiling)?;
        Ok(searches)
    }

    fn search(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        subject: &Subject<'_>,
        ceiling: f64,
        repeats: usize,
    ) -> Result<Vec<Search>, StudyError> {
        let config = &subject.scenario.config;
        let seconds = workload::length(config).map_or(1.0, Time::as_secs_f64);
        let publishers = config.publisher_count() as f64;
        let share = if ceiling.is_finite() {
            CAPPED_START_SHARE
        } else {
            START_SHARE
        };
        let start = (share * subject.baseline.throughput_per_second)
            .max(publishers)
            .min(subject.fitting_rate());
        let mut parameters = Parameters {
            start,
            floor: (MIN_MESSAGES / seconds)
                .max(MIN_PUBLISHER_RATE * publishers)
                .min(start / MIN_SPAN),
            ceiling,
            resolution: if evaluator.is_live() {
                LIVE_RESOLUTION
            } else {
                SIM_PARAMETERS.resolution
            },
            ..SIM_PARAMETERS
        };
        if subject.degraded.is_some() && ceiling.is_finite() {
            (parameters.start, parameters.step, parameters.lower_end) =
                (ceiling, DEGRADED_STEP, LowerEnd::Skip);
        }
        let mut searches = Vec::new();
        while searches.len() < repeats && 2 * self.searches_without_result < repeats {
            let mut search = Search::new(parameters);
            while let Some(rate) = search.next_rate() {
                let mut trial = Trial::new(subject.variant(rate, false, 0), searches.len());
                if search.needs_only_verdict(rate) {
                    trial = trial.stopping_early(&evaluator.slo);
                }
                let probe = Probe {
                    repeat: searches.len(),
                    ..Probe::new(rate, evaluator.run_trial(trial)?)
                };
                self.probes.push(probe.clone());
                search.probes.push(probe);
            }
            match search.upper().zip(search.lower()) {
                None => self.searches_without_result += 1,
                Some(_) if subject.degraded.is_some() => {}
                Some((upper, lower)) => {
                    (parameters.start, parameters.step) =
                        (RESTART_SHARE * upper.inside.rate_per_second, RESTART_STEP);
                    parameters.lower_end = LowerEnd::Near(lower.inside.rate_per_second);
                }
            }
            searches.push(search);
            self.searches = searches.len();
        }
        Ok(searches)
    }

    /// Narrows the range that all searches found to the part that also holds in other runs.
    fn check(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        subject: &Subject<'_>,
        searches: &[Search],
        ceiling: f64,
    ) -> Result<(), StudyError> {
        let rate = |probe: &Probe| probe.rate_per_second;
        let uppers = || searches.iter().filter_map(Search::upper);
        let lowers = || searches.iter().filter_map(Search::lower);
        let found = uppers()
            .map(|edge| rate(edge.inside))
            .fold(ceiling, f64::min);
        let too_low = lowers()
            .filter_map(|edge| edge.outside.map(rate))
            .reduce(f64::min);
        let lowest = lowers().map(|edge| rate(edge.inside)).fold(0.0, f64::max);

        let floor = searches.iter().map(Search::floor).fold(found, f64::min);

        let config = &subject.scenario.config;
        let is_long = subject.is_live && workload::length(config) >= Some(LONG_LIVE_RUN);
        let has_few_seeds = subject.is_live || subject.degraded.is_some();
        let seconds = workload::length(config).map_or(0.0, Time::as_secs_f64);
        let arrivals = found * seconds / workload::random_burst(config);
        let has_few_arrivals =
            workload::depends_on_chance(subject.scenario) && arrivals < ERRATIC_ARRIVALS;
        let downwards = LimitSearch {
            is_erratic: has_few_arrivals || workload::has_disruptions(config),
            bound: round_down(too_low.unwrap_or(floor).min(found)),
            step: if subject.is_live {
                LIVE_RESOLUTION.recip()
            } else {
                STEP
            },
            screening_seeds: if has_few_seeds {
                FEW_SCREENING_SEEDS
            } else {
                SCREENING_SEEDS
            },
            long_run: workload::is_steady(subject.scenario) && !is_long,
            guard_band: true,
            stop_early_above: 0.0,
            ..LimitSearch::at(found, subject.scenario, searches.len())
        };
        let Some(top) = self.confirm(evaluator, subject, downwards)? else {
            return Ok(());
        };
        let max = top.value;

        if subject.degraded.is_none() {
            // With random arrivals, the wait for a flow ack differs between runs.
            let groups = subject.variant(max, false, 0).config.publishers;
            let is_random = groups.iter().any(|group| group.arrival == Arrival::Poisson);
            let upwards = LimitSearch {
                start: lowest.min(max),
                bound: max,
                step: downwards.step.recip(),
                screening_seeds: if too_low.is_some() && !subject.is_live {
                    MIN_RATE_SCREENING_SEEDS
                } else {
                    0
                },
                long_run: false,
                guard_band: too_low.is_some() && is_random,
                ..downwards
            };
            let earlier = self.checks.len();
            // This search ends without a result only if a run fails at the maximum rate, which refutes that too.
            let Some(bottom) = self.confirm(evaluator, subject, upwards)? else {
                return Ok(());
            };
            let failed = self.checks[earlier..].iter().filter(|it| !it.meets_slo());
            let too_low = failed.map(rate).chain(too_low).reduce(f64::min);
            self.min_rate_per_second = Some(bottom.value);
            self.min_rate_interval = too_low.map(|low| [low.min(bottom.value), bottom.value]);
        }

        let too_high = uppers()
            .filter_map(|edge| edge.outside.map(rate))
            .reduce(f64::max);
        let failed = self.checks.iter().filter(|probe| !probe.meets_slo());
        let high = too_high
            .or_else(|| ceiling.is_finite().then_some(ceiling))
            .or_else(|| failed.map(rate).filter(|it| *it > max).reduce(f64::max));
        // Other runs may disagree again by as much as these did.
        let doubt = (top.unguarded / found).min(downwards.step);
        self.max_rate_interval = high.map(|high| [round_down(max * doubt), high.min(ceiling)]);
        self.max_rate_per_second = Some(max);
        self.unguarded = Some(top.unguarded);
        self.confirming_repeats = top.repeats.clone();
        let bytes = top
            .samples
            .iter()
            .map(|sample| Some(sample.bytes_per_second));
        self.max_bytes_per_second = Estimate::of(bytes).map(|bytes| bytes.mean);
        self.warnings = sample::distinct(top.samples.iter().flat_map(|sample| &sample.warnings));
        self.top = top.samples.into_iter().next();
        Ok(())
    }

    /// Searches one end of the range. If nothing holds, the last failure becomes the closest probe.
    fn confirm(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        subject: &Subject<'_>,
        search: LimitSearch,
    ) -> Result<Option<ConfirmedLimit>, StudyError> {
        let variant = |check: Check| {
            let turn = if check.is_long { 0 } else { check.repeat };
            subject.variant(check.value, check.is_long, turn)
        };
        let limit = self.record_checks(evaluator, subject.scenario, search, &variant)?;
        if limit.is_none() {
            self.closest = self.checks.iter().rfind(|it| !it.meets_slo()).cloned();
        }
        Ok(limit)
    }

    fn record_checks(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        scenario: &Spec,
        search: LimitSearch,
        variant: Variant<'_>,
    ) -> Result<Option<ConfirmedLimit>, StudyError> {
        let mut log = Vec::new();
        let limit = search.run(evaluator, variant, &mut log);
        self.checks
            .extend(log.into_iter().map(|(check, sample)| Probe {
                is_long: check.is_long,
                seed: Some(evaluator.seed_of(scenario, check.repeat)),
                repeat: check.repeat,
                ..Probe::new(check.value, sample)
            }));
        limit
    }

    /// Decides whether the scenario's own rate is within the range.
    pub(super) fn judge_need(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        scenario: &Spec,
    ) -> Result<(), StudyError> {
        let Some(need) = workload::total_rate(&scenario.config) else {
            return Ok(());
        };
        let mut is_met = self.max_rate_per_second.is_some_and(|max| need <= max);
        if self.min_rate_per_second.is_some_and(|min| need < min) {
            // Without a lower end, nothing is known below the lowest probe.
            is_met &= self.min_rate_interval.is_none() && {
                let search = LimitSearch::at(need, scenario, self.searches);
                self.record_checks(evaluator, scenario, search, &|_| scenario.clone())?
                    .is_some()
            };
        }
        self.need_met = Some(is_met);
        Ok(())
    }

    /// A cluster must carry its load with all servers up as well.
    pub(super) fn limit_to(&mut self, healthy: &Self) {
        if self.max_rate_per_second > healthy.max_rate_per_second {
            self.max_rate_per_second = healthy.max_rate_per_second;
            self.max_rate_interval = healthy.max_rate_interval;
            self.max_bytes_per_second = healthy.max_bytes_per_second;
        }
        self.need_met = self.need_met.min(healthy.need_met);
    }

    /// The failed run with the lowest rate above the maximum.
    pub(super) fn lowest_failure(&self) -> Option<&Probe> {
        let max = self.max_rate_per_second?;
        let failed = self.runs().filter(|probe| !probe.meets_slo());
        failed
            .filter(|probe| probe.rate_per_second > max)
            .min_by(by_rate)
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = &Probe> {
        self.probes.iter().chain(&self.checks)
    }
}
