//! Decides which settings to measure: a coarse grid, bisection around the leaders, then repeats of the finalists.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_scenario::{Spec, Warning};

use super::limits::{GUARD, Refutation};
use super::margin::{Margin, RoundTrip, Stress};
use super::ranking::{Candidate, HEADROOM, Ranking};
use super::setting::Setting;
use crate::sample::{Status, Summary};
use crate::workload::{FullLoad, LateEvents};
use crate::{Evaluator, Sample, StudyError, Trial, bisect, workload};

/// Flows within this factor of each other are not bisected further.
const SIM_RESOLUTION: f64 = 1.02;
const LIVE_RESOLUTION: f64 = 1.8;
/// An async window has no effect on latency once it is large enough, so it needs no finer steps than these.
const IN_FLIGHT_RESOLUTION: f64 = 1.1;
/// A leader whose p99 is worse than the best by more than this factor is not refined.
const CONTENDER_FACTOR: f64 = 1.6;
/// Simulated throughput is jagged in the flow. So the neighbours of a setting with a lower p99 than the best are
/// measured too, if it reaches this share of the best's throughput, up to a total number of settings.
const NEAR_MISS: f64 = 0.88;
const MAX_SETTINGS: usize = 150;
/// Simulations are cheap enough to confirm several sets of finalists.
const SIM_FINAL_ROUNDS: usize = 3;
pub(super) const FINALISTS: usize = 3;
/// An outage sets the p99 if it is this many times that of the same load without faults.
const OUTAGE_FACTOR: f64 = 2.0;
/// A loss of this share of the messages is half of those above the p99, and so changes it.
const HIDING_LOSS: f64 = 0.005;

const OVERFLOW: &str =
    "the windows together exceed the stream's ingest queue, which refuses messages when it is full";

pub(super) struct Search {
    pub(super) scenario: Spec,
    /// Its closed-loop form, which measures peak throughput.
    pub(super) saturated: Spec,
    /// Its form without faults.
    pub(super) undisrupted: Spec,
    /// The load as written, if the runs are too short to fill its stream.
    pub(super) full_load: Option<FullLoad>,
    pub(super) late_events: LateEvents,
    /// The multiple of the load that still fits into that stream.
    pub(super) fitting_factor: f64,
    pub(super) outage_sets_p99: bool,
    pub(super) wanted: Margin,
    /// The same, or the widest margin that a setting has.
    pub(super) required: Margin,
    /// Whether the settings with that margin did not hold up, so that the best one may have far less.
    pub(super) has_dropped_margin: bool,
    pub(super) needs_headroom: bool,
    /// Whether one outstanding ack is tried, although it stalls some clients.
    pub(super) tries_one_ack: bool,
    pub(super) round_trip: RoundTrip,
    /// Whether the round trip can be lengthened, which existing servers do not allow.
    pub(super) can_delay: bool,
    /// Whether closed-loop throughput predicts the load and round trip at which a setting saturates.
    pub(super) is_predictable: bool,
    /// The scenario's setting and the clients' default, which the result is compared with.
    pub(super) baselines: [Setting; 2],
    /// Has the timers with which windows are compared.
    pub(super) template: Setting,
    /// The flows, or values of `in_flight`, of the coarse grid.
    pub(super) sizes: Vec<u16>,
    pub(super) repeats: usize,
    pub(super) candidates: BTreeMap<Setting, Candidate>,
}

impl Search {
    pub(super) fn is_open_loop(&self) -> bool {
        workload::is_open_loop(&self.scenario.config)
    }

    /// Whether the publishers use fast ingest. Otherwise they are async or sync.
    pub(super) const fn is_fast(&self) -> bool {
        self.template.window.is_fast()
    }

    /// Whether the ack timeout and the ping interval are tuned too.
    pub(super) fn tunes_timers(&self) -> bool {
        self.is_fast() && self.is_disrupted()
    }

    pub(super) fn is_disrupted(&self) -> bool {
        workload::has_disruptions(&self.scenario.config)
    }

    fn windows_of_size(&self, size: u16) -> Vec<Setting> {
        let mut settings = self.template.windows_of_size(size);
        settings.retain(|one| self.tries_one_ack || one.window.outstanding_acks() != Some(1));
        settings
    }

    pub(super) fn fastest_ack_ns(&self) -> f64 {
        let samples = self.candidates.values().flat_map(|one| &one.samples);
        let fastest = samples
            .filter_map(|sample| sample.min_ack_latency_ns)
            .reduce(f64::min);
        fastest.unwrap_or(0.0)
    }

    fn rank(&self, select: impl Fn(&Candidate) -> bool) -> Ranking<'_> {
        let selected = self.candidates.values().filter(|one| select(one));
        Ranking::new(selected, self.is_open_loop(), self.needs_headroom)
    }

    pub(super) fn ranking(&self) -> Ranking<'_> {
        self.rank(|one| !one.setting.per_group)
    }

    /// Only settings with all their repeats, which a lucky single run cannot outrank.
    pub(super) fn confirmed(&self) -> Ranking<'_> {
        self.rank(|one| one.samples.len() == self.repeats)
    }

    pub(super) fn best(&self) -> Option<&Candidate> {
        self.confirmed()
            .best(self.baselines[0], self.tunes_timers())
    }

    pub(super) fn run(&mut self, evaluator: &mut Evaluator<'_>) -> Result<(), StudyError> {
        let sizes = self.sizes.iter();
        let grid = sizes.flat_map(|size| self.windows_of_size(*size));
        let settings = grid.chain(self.baselines).collect();
        self.survey(evaluator, &settings)?;
        if self.required != self.wanted {
            self.find_widest(evaluator)?;
        }
        self.refine(evaluator)?;
        self.confirm_finalists(evaluator)?;
        if self.best().is_none() && self.drop_margin() {
            self.refine(evaluator)?;
            self.confirm_finalists(evaluator)?;
        }
        if let Some(best) = self
            .best()
            .filter(|best| self.tunes_timers() && !best.setting.per_group)
        {
            let variants = best
                .setting
                .timer_variants(self.baselines[0], &self.scenario.config);
            self.confirm(evaluator, &variants.into_iter().collect())?;
        }
        if let Some(best) = self.best() {
            // Completes the heat map's column, and shows what the other ack counts cost.
            let column = self.windows_of_size(best.setting.window.size());
            self.measure(evaluator, &column.into_iter().collect(), 1)?;
            while self.test_headroom(evaluator, &self.leaders())? {}
        }
        let best = self.best().map(|best| best.setting);
        self.measure_peaks(evaluator)?;
        if best.is_some_and(|best| self.candidates[&best].summary.status != Status::Ok) {
            self.confirm_finalists(evaluator)
        } else {
            Ok(())
        }
    }

    /// Measures the first settings, and derives the objective from them.
    pub(super) fn survey(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        settings: &BTreeSet<Setting>,
    ) -> Result<(), StudyError> {
        self.measure(evaluator, settings, 1)?;
        self.measure_peaks(evaluator)?;
        self.round_trip =
            RoundTrip::new(&self.scenario, self.fastest_ack_ns(), evaluator.is_live());
        let working = self
            .candidates
            .values()
            .filter(|one| one.summary.status <= Status::MissesSlo);
        let lowest = working.min_by(|a, b| a.p99().total_cmp(&b.p99()));
        if let Some(lowest) = lowest.filter(|_| self.is_disrupted()) {
            let without_faults = evaluator
                .run_one(&lowest.setting.apply(&self.undisrupted), 0)?
                .p99_ns;
            // Messages without an ack have no latency, so a window that loses the outage's messages hides it.
            let seconds = workload::forecast(&self.scenario.config).seconds;
            let acknowledged = lowest.summary.throughput() * seconds;
            let mut samples = lowest.samples.iter();
            let hides_outage = samples.any(|sample| {
                let missing = sample.lost.unwrap_or(0).max(sample.unacknowledged);
                missing as f64 > HIDING_LOSS * acknowledged
            });
            self.outage_sets_p99 = hides_outage
                || without_faults.is_some_and(|p99| lowest.p99() > OUTAGE_FACTOR * p99);
            self.measure_without_faults(evaluator)?;
        }
        if self.is_open_loop() {
            self.narrow_margin(evaluator)
        } else {
            Ok(())
        }
    }

    /// The widest setting that meets the SLO may lie between two of the coarse grid, and it decides the margin.
    fn find_widest(&mut self, evaluator: &mut Evaluator<'_>) -> Result<(), StudyError> {
        let measured = self.candidates.len();
        loop {
            let usable = self.ranking().order.into_iter();
            let widest = usable
                .filter(|one| one.summary.status == Status::Ok)
                .max_by(|a, b| {
                    let by_window = a.window().total_cmp(&b.window());
                    by_window.then(a.setting.cmp(&b.setting))
                });
            let Some(widest) = widest.map(|one| one.setting) else {
                break;
            };
            let mut next = self.refinements([widest].into(), self.resolution(evaluator));
            next.retain(|other| other.window.size() > widest.window.size());
            if next.is_empty() {
                break;
            }
            self.measure(evaluator, &next, 1)?;
        }
        if self.candidates.len() > measured {
            self.measure_peaks(evaluator)?;
            self.narrow_margin(evaluator)?;
        }
        Ok(())
    }

    fn resolution(&self, evaluator: &Evaluator<'_>) -> f64 {
        if evaluator.is_live() {
            LIVE_RESOLUTION
        } else if self.is_fast() {
            SIM_RESOLUTION
        } else {
            IN_FLIGHT_RESOLUTION
        }
    }

    fn refine(&mut self, evaluator: &mut Evaluator<'_>) -> Result<(), StudyError> {
        loop {
            while self.test_headroom(evaluator, &self.leaders())? {}
            let mut leaders = self.leaders();
            if self.is_fast() && !evaluator.is_live() {
                leaders.extend(self.near_misses());
            }
            let next = self.refinements(leaders, self.resolution(evaluator));
            if next.is_empty() {
                return Ok(());
            }
            self.measure(evaluator, &next, 1)?;
        }
    }

    /// Rules out every setting that fails the run which refuted the best one, and repeats the next finalists.
    pub(super) fn reconsider(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        refutation: &Refutation,
    ) -> Result<(), StudyError> {
        let seed = evaluator.seed_of(&self.scenario, refutation.repeat);
        let rule_out = |candidate: &mut Candidate, sample: Sample| {
            if sample.status != Status::Ok {
                let problem = sample.problem.map(|why| format!("{why} with seed {seed}"));
                candidate.rule_out(sample.status, problem, sample.cause);
            }
        };
        self.replace_best(evaluator, refutation, rule_out)
    }

    /// The same for a run with the least margin, which a setting only has to carry.
    pub(super) fn deny_headroom(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        refutation: &Refutation,
    ) -> Result<(), StudyError> {
        self.replace_best(evaluator, refutation, |candidate, sample| {
            if sample.status > Status::MissesSlo {
                candidate.has_headroom = Some(false);
                candidate.is_denied = true;
            }
        })
    }

    fn replace_best(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        refutation: &Refutation,
        rule_out: impl Fn(&mut Candidate, Sample),
    ) -> Result<(), StudyError> {
        if let Some(refuted) = self.candidates.get_mut(&refutation.setting) {
            rule_out(refuted, refutation.sample.clone());
        }
        // A live run does not repeat with its seed, so it says nothing about other settings.
        if !evaluator.is_live() {
            let runs: Vec<(Setting, usize)> = self
                .candidates
                .values()
                .filter(|one| one.summary.status == Status::Ok)
                .map(|one| (one.setting, refutation.repeat))
                .collect();
            self.execute(evaluator, &refutation.scenario, &runs, rule_out)?;
        }
        self.confirm_finalists(evaluator)?;
        if self.best().is_none() && self.drop_margin() {
            self.confirm_finalists(evaluator)?;
        }
        Ok(())
    }

    /// Rules out a setting that passed its test of the margin by luck, and repeats the next finalists.
    pub(super) fn deny_margin(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        setting: Setting,
        stress: Stress,
    ) -> Result<(), StudyError> {
        // A window of nearly the same size would fare no better.
        let too_small = f64::from(setting.window.size()) * IN_FLIGHT_RESOLUTION;
        for one in self.candidates.values_mut() {
            if f64::from(one.setting.window.size()) <= too_small {
                (one.has_margin, one.fails_under) = (Some(false), Some(stress));
            }
        }
        self.confirm_finalists(evaluator)
    }

    /// For when the few settings with a margin do not hold up. Returns whether that admits any other.
    pub(super) fn drop_margin(&mut self) -> bool {
        let admits_more = self
            .candidates
            .values()
            .any(|one| one.has_margin == Some(false));
        if admits_more {
            self.required = self.narrowest_margin();
            self.has_dropped_margin = true;
            for one in self.candidates.values_mut() {
                (one.has_margin, one.fails_under) = (None, None);
            }
        }
        admits_more
    }

    /// Confirms the best setting with two outstanding acks, for the clients that one would stall.
    pub(super) fn best_with_two_acks(
        &mut self,
        evaluator: &mut Evaluator<'_>,
    ) -> Result<Option<Setting>, StudyError> {
        loop {
            let ranking = self.rank(|one| {
                one.setting.window.outstanding_acks() == Some(2) && !one.setting.per_group
            });
            let Some(leader) = ranking.accepted().next() else {
                return Ok(None);
            };
            let (setting, is_tested) = (
                leader.setting,
                !self.is_open_loop() || leader.has_margin.is_some(),
            );
            if is_tested && leader.samples.len() == self.repeats {
                return Ok(Some(setting));
            }
            self.confirm(evaluator, &[setting].into())?;
        }
    }

    /// The best setting for each number of outstanding acks and, in a closed loop, the one that sets the bar.
    fn leaders(&self) -> BTreeSet<Setting> {
        let ranking = self.ranking();
        let bar = ranking
            .accepted()
            .next()
            .map_or(f64::INFINITY, |best| best.p99() * CONTENDER_FACTOR);
        let kinds = self.windows_of_size(1);
        let leaders = kinds.iter().filter_map(|kind| {
            let mut order = ranking.order.iter().copied();
            order.find(|one| {
                one.setting.window.is_like(kind.window) && one.summary.status < Status::Failed
            })
        });
        let fastest = ranking.fastest().filter(|_| !self.is_open_loop());
        leaders
            .filter(|one| one.p99() <= bar)
            .chain(fastest)
            .map(|one| one.setting)
            .collect()
    }

    fn near_misses(&self) -> BTreeSet<Setting> {
        let ranking = self.ranking();
        let best = ranking
            .accepted()
            .next()
            .filter(|_| !self.is_open_loop() && self.candidates.len() < MAX_SETTINGS);
        let is_near = |one: &Candidate| {
            best.is_some_and(|best| one.p99() < best.p99() && one.peak() >= NEAR_MISS * best.peak())
        };
        ranking
            .order
            .iter()
            .filter(|one| is_near(one))
            .map(|one| one.setting)
            .collect()
    }

    /// The midpoints between each leader and its measured neighbours.
    fn refinements(&self, leaders: BTreeSet<Setting>, resolution: f64) -> BTreeSet<Setting> {
        let highest = self.sizes.last().copied().unwrap_or(1);
        let mut next = BTreeSet::new();
        for leader in leaders {
            let at = |size| self.template.with_window(leader.window.with_size(size));
            let measured = |size: &u16| self.candidates.contains_key(&at(*size));
            let size = leader.window.size().min(highest);
            let below = (1..size).rev().find(measured).map(|low| (low, size));
            let above = (size..=highest)
                .skip(1)
                .find(measured)
                .map(|high| (size, high));
            let gaps = below.into_iter().chain(above);
            let midpoints =
                gaps.filter_map(|(low, high)| bisect::flow_between(low, high, resolution));
            next.extend(midpoints.filter(|size| !measured(size)).map(at));
        }
        next
    }

    /// Repeats the most promising settings, until one holds up or none is left.
    fn confirm_finalists(&mut self, evaluator: &mut Evaluator<'_>) -> Result<(), StudyError> {
        let min_rounds = if evaluator.is_live() {
            1
        } else {
            SIM_FINAL_ROUNDS
        };
        for round in 1.. {
            let ranking = self.ranking();
            let promising: Vec<Setting> = ranking
                .accepted()
                .take(FINALISTS)
                .map(|one| one.setting)
                .collect();
            let fastest = ranking
                .fastest()
                .filter(|_| !self.is_open_loop())
                .map(|one| one.setting);
            let finalists = promising
                .iter()
                .copied()
                .chain(fastest)
                .chain(self.baselines)
                .collect();
            self.confirm(evaluator, &finalists)?;
            // A baseline that holds up is not enough: the next candidates may still beat it.
            let ranking = self.ranking();
            let holds = |setting: &Setting| ranking.holds(&self.candidates[setting]);
            if promising.is_empty() || (round >= min_rounds && promising.iter().any(holds)) {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn confirm(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        settings: &BTreeSet<Setting>,
    ) -> Result<(), StudyError> {
        self.measure(evaluator, settings, self.repeats)?;
        self.test_headroom(evaluator, settings).map(drop)
    }

    /// Brings each setting to `repeats` runs, interleaved.
    fn measure(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        settings: &BTreeSet<Setting>,
        repeats: usize,
    ) -> Result<(), StudyError> {
        let done = |setting| {
            self.candidates
                .get(&setting)
                .map_or(0, |one| one.samples.len())
        };
        let runs =
            (0..repeats).flat_map(|repeat| settings.iter().map(move |setting| (*setting, repeat)));
        let runs: Vec<(Setting, usize)> = runs
            .filter(|(setting, repeat)| *repeat >= done(*setting))
            .collect();
        let full_load = self.full_load.clone();
        self.execute(
            evaluator,
            &self.scenario.clone(),
            &runs,
            |candidate, mut sample| {
                if let Some(load) = &full_load {
                    load.judge(&mut sample);
                }
                candidate.samples.push(sample);
                // A stall that only the closed-loop run revealed still counts.
                let earlier =
                    std::mem::replace(&mut candidate.summary, Summary::of(&candidate.samples));
                if earlier.runs > 0 && earlier.status > candidate.summary.status {
                    candidate.rule_out(earlier.status, earlier.problem, earlier.cause);
                }
            },
        )?;
        self.measure_without_faults(evaluator)
    }

    /// Timers make no difference without faults, so each window runs once.
    fn measure_without_faults(&mut self, evaluator: &mut Evaluator<'_>) -> Result<(), StudyError> {
        let known = self
            .candidates
            .values()
            .filter_map(|one| Some((one.setting, one.p99_without_faults_ns?)));
        let known: Vec<(Setting, f64)> = known.collect();
        let mut runs = Vec::new();
        let missing = self
            .candidates
            .values_mut()
            .filter(|one| one.p99_without_faults_ns.is_none());
        for one in
            missing.filter(|one| self.outage_sets_p99 && one.summary.status <= Status::MissesSlo)
        {
            match known
                .iter()
                .find(|(other, _)| other.has_window_of(one.setting))
            {
                Some((_, p99)) => one.p99_without_faults_ns = Some(*p99),
                None => runs.push((one.setting, 0)),
            }
        }
        self.execute(
            evaluator,
            &self.undisrupted.clone(),
            &runs,
            |candidate, sample| {
                candidate.p99_without_faults_ns = sample.p99_ns;
            },
        )
    }

    /// Runs the untested ones among `settings` under each part of the margin, and with the headroom. Returns
    /// whether there were any.
    fn test_headroom(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        settings: &BTreeSet<Setting>,
    ) -> Result<bool, StudyError> {
        let is_due =
            |one: &Candidate| settings.contains(&one.setting) && one.summary.status == Status::Ok;
        self.measure_peaks(evaluator)?;
        let untested = self.open_loop_runs(|one| is_due(one) && one.has_margin.is_none());
        for stress in self.required.stresses() {
            let factor = GUARD * self.required.factor(stress);
            for (setting, _) in &untested {
                let saturates = self.ceiling(&self.candidates[setting], stress) < factor;
                self.candidates.entry(*setting).and_modify(|one| {
                    one.fails_under = one.fails_under.or_else(|| saturates.then_some(stress));
                });
            }
            let runs = self.open_loop_runs(|one| {
                let is_open = is_due(one) && one.has_margin.is_none() && one.fails_under.is_none();
                is_open && !self.is_lightly_loaded(one, stress, factor)
            });
            let scenario = self.stressed(stress, factor, 1.0);
            self.execute(evaluator, &scenario, &runs, |candidate, sample| {
                candidate.fails_under = (sample.status > Status::MissesSlo).then_some(stress);
            })?;
        }
        for (setting, _) in &untested {
            self.candidates
                .entry(*setting)
                .and_modify(|one| one.has_margin = Some(one.fails_under.is_none()));
        }
        let margin_has_headroom = self.required.factor(Stress::Load) >= 1.0 + HEADROOM;
        let has_headroom = |one: &Candidate| {
            (margin_has_headroom && one.has_margin == Some(true))
                || self.is_lightly_loaded(one, Stress::Load, 1.0 + HEADROOM)
        };
        // A short run would pass beyond saturation, because it ends before its backlog is large.
        let fits = |one: &Candidate| self.ceiling(one, Stress::Load) >= 1.0 + HEADROOM;
        let is_known = |one: &Candidate| !one.is_denied && (!fits(one) || has_headroom(one));
        let known = self.candidates.values();
        let known: Vec<(Setting, bool)> = known
            .filter(|one| self.is_open_loop() && is_due(one) && is_known(one))
            .map(|one| (one.setting, fits(one)))
            .collect();
        for (setting, fits) in known {
            self.candidates
                .entry(setting)
                .and_modify(|one| one.has_headroom = Some(fits));
        }
        // A setting without the margin is out, unless the margin is dropped. It is then tested again.
        let runs = self.open_loop_runs(|one| {
            is_due(one) && one.has_headroom.is_none() && one.has_margin != Some(false)
        });
        let heavier = workload::scaled(&self.scenario, 1.0 + HEADROOM);
        self.execute(evaluator, &heavier, &runs, |candidate, sample| {
            candidate.has_headroom = Some(sample.status <= Status::MissesSlo);
            candidate.peak_per_second = Some(candidate.peak().max(sample.throughput_per_second));
        })?;
        Ok(!untested.is_empty())
    }

    /// Every setting that carries an open loop has the same throughput, so the Pareto front needs their peaks.
    pub(super) fn measure_peaks(
        &mut self,
        evaluator: &mut Evaluator<'_>,
    ) -> Result<(), StudyError> {
        let runs = self.open_loop_runs(|one| {
            let is_compared =
                one.summary.status <= Status::MissesSlo || one.setting == self.baselines[0];
            is_compared && one.saturation.is_none()
        });
        let saturated = self.saturated.clone();
        self.execute(evaluator, &saturated, &runs, |candidate, sample| {
            let rate = sample.sustained_rate();
            candidate.saturation = Some(rate);
            candidate.peak_per_second = Some(candidate.peak().max(rate));
            // A client that stalls with a full window will stall in the first burst.
            if sample.status >= Status::Stall || could_overflow(candidate.setting, &sample) {
                candidate.rule_out(sample.status, sample.problem, sample.cause);
            }
        })
    }

    fn open_loop_runs(&self, select: impl Fn(&Candidate) -> bool) -> Vec<(Setting, usize)> {
        let selected = self
            .candidates
            .values()
            .filter(|one| self.is_open_loop() && select(one));
        selected.map(|one| (one.setting, 0)).collect()
    }

    fn execute(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        scenario: &Spec,
        runs: &[(Setting, usize)],
        record: impl Fn(&mut Candidate, Sample),
    ) -> Result<(), StudyError> {
        let trial = |index: usize| Trial::new(runs[index].0.apply(scenario), runs[index].1);
        evaluator.run(runs.len(), trial, |index, mut sample| {
            sample.nodes = Vec::new();
            let setting = runs[index].0;
            if could_overflow(setting, &sample) && sample.status <= Status::Failed {
                sample.status = Status::Failed;
                sample.problem = Some(OVERFLOW.to_owned());
            }
            record(
                self.candidates
                    .entry(setting)
                    .or_insert_with(|| Candidate::new(setting)),
                sample,
            );
        })
    }
}

/// Whether an async window lets a burst overflow the ingest queue, even if this run was too short to show it.
fn could_overflow(setting: Setting, sample: &Sample) -> bool {
    let mut warnings = sample.warnings.iter();
    !setting.window.is_fast() && warnings.any(|code| code == Warning::WINDOW_EXCEEDS_QUEUE)
}
