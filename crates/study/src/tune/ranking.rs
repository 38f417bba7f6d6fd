//! The objective of `tune`: which measured settings are acceptable, and which is best.

use std::cmp::Ordering;

use serde::Serialize;

use super::setting::Setting;
use crate::Sample;
use crate::estimate::Estimate;
use crate::sample::{Status, Summary};

/// A closed loop may give up this share of the best throughput for lower latency.
pub(super) const THROUGHPUT_SLACK: f64 = 0.05;
/// An open loop must also carry this much more load.
pub(super) const HEADROOM: f64 = 0.2;
/// Smaller relative differences decide nothing.
pub(super) const NEGLIGIBLE: f64 = 0.01;
/// An ack timeout should exceed the longest wait seen by this factor: a few repeats may see only
/// elections of 4 s, and one with a split vote takes 12 s.
const TIMEOUT_MARGIN: f64 = 3.0;

/// A longer wait on a full window is an outage.
const OUTAGE_NS: f64 = 1e9;

/// A setting and its measurements.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Candidate {
    #[serde(flatten)]
    pub(super) setting: Setting,
    #[serde(flatten)]
    pub(super) summary: Summary,
    /// Open loop: whether the load plus the headroom is carried; null if not tested.
    pub(super) has_headroom: Option<bool>,
    /// Open loop: the highest throughput seen under a heavier load.
    pub(super) peak_per_second: Option<f64>,
    #[serde(skip)]
    pub(super) samples: Vec<Sample>,
}

impl Candidate {
    pub(super) fn new(setting: Setting) -> Self {
        Self {
            setting,
            summary: Summary::of(&[]),
            has_headroom: None,
            peak_per_second: None,
            samples: Vec::new(),
        }
    }

    pub(super) fn peak(&self) -> f64 {
        self.summary
            .throughput()
            .max(self.peak_per_second.unwrap_or(0.0))
    }

    fn longest_wait(&self) -> f64 {
        self.samples
            .iter()
            .map(|sample| sample.longest_wait_ns)
            .fold(0.0, f64::max)
    }
}

/// Candidates from best to worst: the acceptable ones by p99, then the others by how close they come.
pub(super) struct Ranking<'a> {
    pub(super) order: Vec<&'a Candidate>,
    /// The throughput that a closed loop must reach; 0 for an open loop.
    min_throughput: f64,
}

impl<'a> Ranking<'a> {
    pub(super) fn new(candidates: impl Iterator<Item = &'a Candidate>, open_loop: bool) -> Self {
        let order: Vec<&Candidate> = candidates.collect();
        let mut ranking = Self {
            order: order.clone(),
            min_throughput: 0.0,
        };
        if let (Some(fastest), false) = (ranking.fastest(), open_loop) {
            ranking.min_throughput = fastest.summary.throughput() * (1.0 - THROUGHPUT_SLACK);
        }
        let mut order = order;
        order.sort_by(|a, b| ranking.compare(a, b));
        Self { order, ..ranking }
    }

    fn compare(&self, a: &Candidate, b: &Candidate) -> Ordering {
        match (self.accepts(a), self.accepts(b)) {
            (true, true) => a.summary.p99().total_cmp(&b.summary.p99()),
            (false, false) if a.summary.status.max(b.summary.status) == Status::Ok => {
                b.peak().total_cmp(&a.peak())
            }
            (false, false) => a.summary.cmp_shortfall(&b.summary),
            (a, b) => b.cmp(&a),
        }
    }

    /// Headroom that is not tested yet counts as present.
    pub(super) fn accepts(&self, candidate: &Candidate) -> bool {
        candidate.summary.status == Status::Ok
            && candidate.has_headroom != Some(false)
            && candidate.summary.throughput() >= self.min_throughput
    }

    pub(super) fn accepted(&self) -> impl Iterator<Item = &'a Candidate> {
        self.order
            .iter()
            .copied()
            .filter(|candidate| self.accepts(candidate))
    }

    /// The highest throughput within the SLO.
    pub(super) fn fastest(&self) -> Option<&'a Candidate> {
        let ok = self
            .order
            .iter()
            .copied()
            .filter(|candidate| candidate.summary.status == Status::Ok);
        ok.max_by(|a, b| a.summary.throughput().total_cmp(&b.summary.throughput()))
    }

    /// The lowest p99. Among equals: a safe timeout, a short outage, no change, and then spare throughput.
    pub(super) fn best(&self, current: Setting, disrupted: bool) -> Option<&'a Candidate> {
        let mut best: Vec<&Candidate> = self.accepted().collect();
        let mut keep_lowest = |cost: &dyn Fn(&Candidate) -> f64| {
            let lowest = best
                .iter()
                .map(|one| cost(one))
                .fold(f64::INFINITY, f64::min);
            best.retain(|one| cost(one) <= lowest * (1.0 + NEGLIGIBLE));
        };
        let timeout = |one: &Candidate| one.setting.ack_timeout.0.as_nanos() as f64;
        keep_lowest(&|one| one.summary.p99());
        if disrupted {
            keep_lowest(&|one| (one.longest_wait() * TIMEOUT_MARGIN / timeout(one)).max(1.0));
            // Whether a publisher needs a ping after an outage depends on where in its window the fault
            // struck, so runs that needed none are no reason to ping rarely.
            keep_lowest(&|one| {
                let ping = one
                    .setting
                    .ping_interval
                    .map_or_else(|| timeout(one) / 3.0, |ping| ping.0.as_nanos() as f64);
                one.longest_wait()
                    + if one.longest_wait() > OUTAGE_NS {
                        ping
                    } else {
                        0.0
                    }
            });
        }
        keep_lowest(&|one| f64::from(one.setting != current));
        keep_lowest(&|one| f64::from(!one.setting.has_timers_of(current)));
        keep_lowest(&timeout);
        keep_lowest(&|one| 1.0 / one.peak());
        best.into_iter().min_by_key(|one| one.setting)
    }

    /// The settings that the measurements cannot tell from `best`.
    pub(super) fn tied_with(&self, best: &Candidate) -> Vec<Setting> {
        let overlap =
            |a: Option<Estimate>, b| a.zip(b).is_some_and(|(a, b)| a.overlaps(b, NEGLIGIBLE));
        let tied = self.order.iter().filter(|other| {
            other.setting != best.setting
                && (other.summary.status, other.has_headroom) == (Status::Ok, best.has_headroom)
                && overlap(other.summary.p99_ns, best.summary.p99_ns)
                && overlap(
                    other.summary.throughput_per_second,
                    best.summary.throughput_per_second,
                )
        });
        tied.map(|other| other.setting).collect()
    }

    /// The working settings that no other beats in both p99 and peak throughput, by p99.
    pub(super) fn pareto_front(&self) -> Vec<Setting> {
        let mut front = self.order.clone();
        front.retain(|one| one.summary.status <= Status::MissesSlo);
        front.sort_by(|a, b| {
            a.summary
                .p99()
                .total_cmp(&b.summary.p99())
                .then(b.peak().total_cmp(&a.peak()))
        });
        let mut highest = 0.0;
        front.retain(|one| {
            let improves = one.peak() > highest;
            highest = one.peak().max(highest);
            improves
        });
        front.iter().map(|one| one.setting).collect()
    }
}
