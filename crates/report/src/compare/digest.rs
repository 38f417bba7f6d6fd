//! One side of a comparison, reduced run by run to what the statistics need.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_observe::measure::{LatencyHistogram, latency_histogram};

use super::{AnyMetric, Side, SideSummary};
use crate::set::{SetWarning, merge, tally};
use crate::{RunReport, RunResult, World};
use tidegate_scenario::Config;
use tidegate_scenario::facade::Convert as _;

/// The number of runs that are kept whole, for charts.
const SAMPLE_RUNS: usize = 50;

/// A [`Side`] that takes about 200 bytes per run, so that large sets can be streamed into it.
#[derive(Debug)]
pub struct SideDigest {
    pub(super) summary: SideSummary,
    pub(super) sample: Vec<RunResult>,
    /// Every scenario key of the first run.
    pub(super) config: Option<Config>,
    values: BTreeMap<AnyMetric, Vec<f64>>,
    pub(super) ack_latency: LatencyHistogram,
    pub(super) response_time: LatencyHistogram,
    pub(super) open_loop: bool,
    pub(super) partial: u64,
    pub(super) other_settings: u64,
    pub(super) duplicates: u64,
    /// The config hash, seed and lane of each simulated run.
    simulated: BTreeSet<(Box<str>, u64, Option<u8>)>,
}

impl SideDigest {
    /// Creates a side without runs.
    pub fn new(name: &str) -> Self {
        Self {
            summary: SideSummary {
                name: name.to_owned(),
                world: World::Sim,
                runs: 0,
                unexpected: 0,
                warnings: Vec::new(),
            },
            sample: Vec::new(),
            config: None,
            values: BTreeMap::new(),
            ack_latency: latency_histogram(),
            response_time: latency_histogram(),
            open_loop: false,
            partial: 0,
            other_settings: 0,
            duplicates: 0,
            simulated: BTreeSet::new(),
        }
    }

    pub(super) fn of(side: &Side) -> Self {
        let mut digest = Self::new(&side.name);
        side.runs.iter().for_each(|run| digest.add(run));
        digest
    }

    /// Adds a run with its details.
    pub fn add_report(&mut self, run: &RunReport) {
        self.config.get_or_insert_with(|| run.full_config());
        self.add(run);
    }

    /// Adds a run.
    pub fn add(&mut self, run: &RunResult) {
        self.config.get_or_insert_with(|| run.config.convert());
        if self.sample.len() < SAMPLE_RUNS {
            self.sample.push(run.clone());
        }
        self.summary.world = self.sample[0].world;
        self.summary.runs += 1;
        self.summary.unexpected += u64::from(!run.expected);
        tally(&mut self.summary.warnings, run);
        for metric in AnyMetric::all() {
            self.values
                .entry(metric)
                .or_default()
                .extend(metric.of(run));
        }
        // Damaged histograms are rejected when a result is read.
        let _ = merge(&mut self.ack_latency, &run.ack_latency_ns);
        let _ = merge(&mut self.response_time, run.response_time());
        self.open_loop |= run.is_open_loop();
        self.partial += u64::from(run.partial);
        self.other_settings += u64::from(run.config_hash != self.sample[0].config_hash);
        if run.world == World::Sim {
            let key = (
                run.config_hash.as_str().into(),
                run.seed,
                run.lane.map(|lane| lane as u8),
            );
            self.duplicates += u64::from(!self.simulated.insert(key));
        }
    }

    /// The runs to chart. If they are not all runs, the name says so.
    pub fn into_sample(self) -> Side {
        let SideSummary { name, runs, .. } = self.summary;
        let name = if runs > SAMPLE_RUNS as u64 {
            format!("{name} (first {SAMPLE_RUNS})")
        } else {
            name
        };
        Side {
            name,
            runs: self.sample,
        }
    }

    /// A metric's value in each run that measured it.
    pub(super) fn values(&self, metric: AnyMetric) -> &[f64] {
        self.values.get(&metric).map_or(&[], Vec::as_slice)
    }

    /// Whether every run measured `metric`.
    pub(super) fn always_has(&self, metric: AnyMetric) -> bool {
        self.values(metric).len() as u64 == self.summary.runs.max(1)
    }

    /// The number of runs with this warning.
    pub(super) fn warned(&self, code: &str) -> u64 {
        let mut warnings = self.summary.warnings.iter();
        warnings
            .find(|warning| warning.code == code)
            .map_or(0, |SetWarning { runs, .. }| *runs)
    }
}
