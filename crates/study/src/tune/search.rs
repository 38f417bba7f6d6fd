//! Decides which settings to measure: a coarse grid, bisection around the leaders, then repeats of the finalists.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_scenario::Scenario;

use super::ranking::{Candidate, HEADROOM, Ranking};
use super::setting::{OUTSTANDING_ACKS, Setting};
use crate::sample::{Status, Summary};
use crate::{Lab, Sample, StudyError, Trial, workload};

/// Flows within this factor of each other are not bisected further.
const SIM_RESOLUTION: f64 = 1.02;
const LIVE_RESOLUTION: f64 = 1.8;
/// A leader whose p99 is worse than the best by more than this factor is not refined.
const CONTENDER_FACTOR: f64 = 1.6;
/// Simulated throughput is jagged in the flow. So the neighbours of a setting with a lower p99 than the best are
/// measured too, if it reaches this share of the best's throughput, up to a total number of settings.
const NEAR_MISS: f64 = 0.88;
const MAX_SETTINGS: usize = 150;
/// Simulations are cheap enough to confirm several sets of finalists.
const SIM_FINAL_ROUNDS: usize = 3;
pub(super) const FINALISTS: usize = 3;

pub(super) struct Search {
    pub(super) scenario: Scenario,
    /// The scenario's setting and the clients' default, which the result is compared with.
    pub(super) baselines: [Setting; 2],
    /// Has the timers with which windows are compared.
    pub(super) template: Setting,
    pub(super) flows: Vec<u16>,
    pub(super) repeats: usize,
    pub(super) candidates: BTreeMap<Setting, Candidate>,
}

impl Search {
    pub(super) fn is_open_loop(&self) -> bool {
        workload::is_open_loop(&self.scenario.settings)
    }

    pub(super) fn is_disrupted(&self) -> bool {
        workload::has_disruptions(&self.scenario.settings)
    }

    pub(super) fn ranking(&self) -> Ranking<'_> {
        Ranking::new(
            self.candidates
                .values()
                .filter(|one| !one.setting.per_group),
            self.is_open_loop(),
        )
    }

    /// Only settings with all their repeats, which a lucky single run cannot outrank.
    pub(super) fn confirmed(&self) -> Ranking<'_> {
        Ranking::new(
            self.candidates
                .values()
                .filter(|one| one.samples.len() == self.repeats),
            self.is_open_loop(),
        )
    }

    pub(super) fn best(&self) -> Option<&Candidate> {
        self.confirmed()
            .best(self.baselines[0], self.is_disrupted())
    }

    pub(super) fn run(&mut self, lab: &mut Lab<'_>) -> Result<(), StudyError> {
        let grid = self
            .flows
            .iter()
            .flat_map(|flow| OUTSTANDING_ACKS.map(|acks| self.template.with_window(*flow, acks)));
        let mut next: BTreeSet<Setting> = grid.chain(self.baselines).collect();
        while !next.is_empty() {
            self.measure(lab, &next, 1)?;
            while self.test_headroom(lab, &self.leaders())? {}
            next = match lab.is_live() {
                true => self.refinements(self.leaders(), LIVE_RESOLUTION),
                false => self.refinements(&self.leaders() | &self.near_misses(), SIM_RESOLUTION),
            };
        }
        self.confirm_finalists(lab)?;
        if let Some(best) = self
            .best()
            .filter(|best| self.is_disrupted() && !best.setting.per_group)
        {
            let variants = best
                .setting
                .timer_variants(self.baselines[0], &self.scenario.settings);
            self.confirm(lab, &variants.into_iter().collect())?;
        }
        if let Some(best) = self.best() {
            // Completes the heat map's column, and shows what the other ack counts cost.
            let column =
                OUTSTANDING_ACKS.map(|acks| self.template.with_window(best.setting.flow, acks));
            self.measure(lab, &column.into(), 1)?;
            while self.test_headroom(lab, &self.leaders())? {}
        }
        let best = self.best().map(|best| best.setting);
        self.measure_peaks(lab)?;
        match best.is_some_and(|best| self.candidates[&best].summary.status != Status::Ok) {
            true => self.confirm_finalists(lab),
            false => Ok(()),
        }
    }

    /// The best setting for each number of outstanding acks and, in a closed loop, the one that sets the bar.
    fn leaders(&self) -> BTreeSet<Setting> {
        let ranking = self.ranking();
        let bar = ranking
            .accepted()
            .next()
            .map_or(f64::INFINITY, |best| best.summary.p99() * CONTENDER_FACTOR);
        let leaders = OUTSTANDING_ACKS.iter().filter_map(|acks| {
            let mut order = ranking.order.iter().copied();
            order.find(|one| {
                one.setting.outstanding_acks == *acks && one.summary.status < Status::Failed
            })
        });
        let fastest = ranking.fastest().filter(|_| !self.is_open_loop());
        leaders
            .filter(|one| one.summary.p99() <= bar)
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
            best.is_some_and(|best| {
                one.summary.p99() < best.summary.p99() && one.peak() >= NEAR_MISS * best.peak()
            })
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
        let highest = self.flows.last().copied().unwrap_or(1);
        let mut next = BTreeSet::new();
        for leader in leaders {
            let at = |flow| self.template.with_window(flow, leader.outstanding_acks);
            let measured = |flow: &u16| self.candidates.contains_key(&at(*flow));
            let flow = leader.flow.min(highest);
            let below = (1..flow).rev().find(measured).map(|low| (low, flow));
            let above = (flow..=highest)
                .skip(1)
                .find(measured)
                .map(|high| (flow, high));
            let gaps = below
                .into_iter()
                .chain(above)
                .map(|(low, high)| (f64::from(low), f64::from(high)));
            let midpoints = gaps
                .filter(|(low, high)| high / low > resolution)
                .map(|(low, high)| (low * high).sqrt().round() as u16);
            next.extend(midpoints.filter(|flow| !measured(flow)).map(at));
        }
        next
    }

    /// Repeats the most promising settings, until one holds up or none is left.
    fn confirm_finalists(&mut self, lab: &mut Lab<'_>) -> Result<(), StudyError> {
        let min_rounds = if lab.is_live() { 1 } else { SIM_FINAL_ROUNDS };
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
            self.confirm(lab, &finalists)?;
            // A baseline that holds up is not enough: the next candidates may still beat it.
            let holds = |setting: &Setting| {
                let candidate = &self.candidates[setting];
                candidate.summary.status == Status::Ok && candidate.has_headroom != Some(false)
            };
            if promising.is_empty() || (round >= min_rounds && promising.iter().any(holds)) {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn confirm(
        &mut self,
        lab: &mut Lab<'_>,
        settings: &BTreeSet<Setting>,
    ) -> Result<(), StudyError> {
        self.measure(lab, settings, self.repeats)?;
        self.test_headroom(lab, settings).map(drop)
    }

    /// Brings each setting to `repeats` runs, interleaved.
    fn measure(
        &mut self,
        lab: &mut Lab<'_>,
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
        self.execute(lab, &self.scenario.clone(), &runs, |candidate, sample| {
            candidate.samples.push(sample);
            candidate.summary = Summary::of(&candidate.samples);
        })
    }

    /// Runs the untested ones among `settings` under the higher load. Returns whether there were any.
    fn test_headroom(
        &mut self,
        lab: &mut Lab<'_>,
        settings: &BTreeSet<Setting>,
    ) -> Result<bool, StudyError> {
        let runs = self.open_loop_runs(|one| {
            settings.contains(&one.setting)
                && one.summary.status == Status::Ok
                && one.has_headroom.is_none()
        });
        self.execute(
            lab,
            &workload::scaled(&self.scenario, 1.0 + HEADROOM),
            &runs,
            |candidate, sample| {
                candidate.has_headroom = Some(sample.status <= Status::MissesSlo);
                candidate.peak_per_second = Some(sample.throughput_per_second);
            },
        )?;
        Ok(!runs.is_empty())
    }

    /// Every setting that carries an open loop has the same throughput, so the Pareto front needs their peaks.
    pub(super) fn measure_peaks(&mut self, lab: &mut Lab<'_>) -> Result<(), StudyError> {
        let runs = self.open_loop_runs(|one| one.summary.status <= Status::MissesSlo);
        self.execute(
            lab,
            &workload::saturated(&self.scenario),
            &runs,
            |candidate, sample| {
                candidate.peak_per_second =
                    Some(candidate.peak().max(sample.throughput_per_second));
                // A client that stalls with a full window will stall in the first burst.
                if sample.status >= Status::Stall {
                    (candidate.summary.status, candidate.summary.problem) =
                        (sample.status, sample.problem);
                }
            },
        )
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
        lab: &mut Lab<'_>,
        scenario: &Scenario,
        runs: &[(Setting, usize)],
        record: fn(&mut Candidate, Sample),
    ) -> Result<(), StudyError> {
        let trial = |index: usize| Trial::new(runs[index].0.apply(scenario), runs[index].1);
        lab.run(runs.len(), trial, |index, sample| {
            let setting = runs[index].0;
            record(
                self.candidates
                    .entry(setting)
                    .or_insert_with(|| Candidate::new(setting)),
                sample,
            );
        })
    }
}
