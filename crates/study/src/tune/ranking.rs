//! The objective of `tune`: which measured settings are acceptable, and which is best.

use std::cmp::Ordering;

use schemars::JsonSchema;
use serde::Serialize;

use super::margin::Stress;
use super::setting::{MAX_OUTSTANDING_ACKS, Setting};
use crate::Sample;
use crate::estimate::Estimate;
use crate::sample::{Status, Summary};

/// A closed loop may give up this share of the best throughput for lower latency.
pub(super) const THROUGHPUT_SLACK: f64 = 0.05;
/// An open loop must also carry this much more load, unless the user asks for a narrower margin.
pub(super) const HEADROOM: f64 = 0.2;
/// Smaller relative differences decide nothing.
pub(super) const NEGLIGIBLE: f64 = 0.01;
/// A setting may give up this share of the latency for less loss: if an outage sets the p99, or for a smaller async window.
pub(super) const LATENCY_SLACK: f64 = 0.1;
/// An ack timeout should exceed the longest wait seen by this factor: a few repeats may see only
/// elections of 4 s, and one with a split vote takes 12 s.
const TIMEOUT_MARGIN: f64 = 3.0;

/// A longer wait on a full window is an outage.
const OUTAGE_NS: f64 = 1e9;

/// A setting and its measurements.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(super) struct Candidate {
    #[serde(flatten)]
    pub(super) setting: Setting,
    #[serde(flatten)]
    pub(super) summary: Summary,
    /// For an open loop, whether 20 % more load is carried. Null if that was not tested.
    pub(super) has_headroom: Option<bool>,
    /// For an open loop, the throughput when the publishers send as fast as acks allow.
    pub(super) peak_per_second: Option<f64>,
    /// For an open loop, whether the margin is carried, or else the widest that any setting has. Null if that was not
    /// tested.
    pub(super) has_margin: Option<bool>,
    /// The p99 of the same load without its faults, if an outage decides the p99 with them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) p99_without_faults_ns: Option<f64>,
    /// The messages lost when the leader is killed. It is measured only for the recommendation and the current setting, and
    /// for async and sync publishers only if the scenario has such a fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lost_per_leader_change: Option<f64>,
    /// The messages whose fate their publishers do not learn when the leader is killed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) in_doubt_per_leader_change: Option<f64>,
    /// The part of the margin that is not carried.
    #[serde(skip)]
    pub(super) fails_under: Option<Stress>,
    /// Whether it failed to carry the least margin on a fresh seed.
    #[serde(skip)]
    pub(super) is_denied: bool,
    /// Open loop: the throughput of a closed-loop run.
    #[serde(skip)]
    pub(super) saturation: Option<f64>,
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
            has_margin: None,
            p99_without_faults_ns: None,
            lost_per_leader_change: None,
            in_doubt_per_leader_change: None,
            fails_under: None,
            is_denied: false,
            saturation: None,
            samples: Vec::new(),
        }
    }

    /// The latency that is minimised.
    pub(super) fn p99(&self) -> f64 {
        self.p99_without_faults_ns
            .unwrap_or_else(|| self.summary.p99())
    }

    /// The same for the first seed, which every setting has run with.
    pub(super) fn first_p99(&self) -> Option<f64> {
        let first = self.samples.first().and_then(|sample| sample.p99_ns);
        self.p99_without_faults_ns.or(first)
    }

    /// The messages that one publisher may have in flight.
    pub(super) fn window(&self) -> f64 {
        let window = self.setting.window;
        match window.outstanding_acks() {
            Some(acks) => {
                let flow = self.summary.granted_flow;
                flow.unwrap_or_else(|| window.size().into()) * f64::from(acks)
            }
            None => window.size().into(),
        }
    }

    pub(super) fn rule_out(
        &mut self,
        status: Status,
        problem: Option<String>,
        cause: Option<String>,
    ) {
        let summary = &mut self.summary;
        (summary.status, summary.problem, summary.cause) = (status, problem, cause);
    }

    fn lost(&self) -> f64 {
        self.summary.lost.map_or(0.0, |lost| lost.mean)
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
    /// The p99 that an async window must stay within at a stated rate. Any window that is large enough has about the same
    /// p99, so the smallest is best: it leaves the fewest messages in doubt.
    max_p99: Option<f64>,
    needs_headroom: bool,
}

impl<'a> Ranking<'a> {
    pub(super) fn new(
        candidates: impl Iterator<Item = &'a Candidate>,
        open_loop: bool,
        needs_headroom: bool,
    ) -> Self {
        // A scenario may have more outstanding acks than ADR-50 allows, but that is never advised.
        let allowed = candidates
            .filter(|one| one.setting.window.outstanding_acks() <= Some(MAX_OUTSTANDING_ACKS));
        let order: Vec<&Candidate> = allowed.collect();
        let mut ranking = Self {
            order: order.clone(),
            min_throughput: 0.0,
            max_p99: None,
            needs_headroom,
        };
        if let (Some(fastest), false) = (ranking.fastest(), open_loop) {
            ranking.min_throughput = fastest.summary.throughput() * (1.0 - THROUGHPUT_SLACK);
        }
        if open_loop && order.iter().all(|one| !one.setting.window.is_fast()) {
            let holding = order.iter().filter(|one| ranking.holds(one));
            let lowest = holding.filter_map(|one| one.first_p99()).reduce(f64::min);
            ranking.max_p99 = lowest.map(|lowest| lowest * (1.0 + LATENCY_SLACK));
        }
        let mut order = order;
        order.sort_by(|a, b| ranking.compare(a, b));
        Self { order, ..ranking }
    }

    fn compare(&self, a: &Candidate, b: &Candidate) -> Ordering {
        match (self.accepts(a), self.accepts(b)) {
            (true, true) if self.max_p99.is_some() => a.setting.window.cmp(&b.setting.window),
            (true, true) => a.p99().total_cmp(&b.p99()),
            (false, false) if a.summary.status.max(b.summary.status) == Status::Ok => {
                b.peak().total_cmp(&a.peak())
            }
            (false, false) => a.summary.cmp_acceptability(&b.summary),
            (a, b) => b.cmp(&a),
        }
    }

    /// Headroom or a margin that is not tested yet counts as present.
    pub(super) fn holds(&self, candidate: &Candidate) -> bool {
        candidate.summary.status == Status::Ok
            && candidate.has_margin != Some(false)
            && !candidate.is_denied
            && !(self.needs_headroom && candidate.has_headroom == Some(false))
    }

    pub(super) fn accepts(&self, candidate: &Candidate) -> bool {
        self.holds(candidate)
            && candidate.summary.throughput() >= self.min_throughput
            && self
                .max_p99
                .is_none_or(|max| candidate.first_p99() <= Some(max))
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
        if self.max_p99.is_some() {
            return self.accepted().next();
        }
        let mut best: Vec<&Candidate> = self.accepted().collect();
        if best.iter().any(|one| one.p99_without_faults_ns.is_some()) {
            let lowest = best.first()?.p99();
            best.retain(|one| one.p99() <= lowest * (1.0 + LATENCY_SLACK));
            let window = best
                .iter()
                .min_by(|a, b| a.lost().total_cmp(&b.lost()))?
                .setting;
            best.retain(|one| one.setting.has_window_of(window));
        }
        let mut keep_lowest = |cost: &dyn Fn(&Candidate) -> f64| {
            let lowest = best
                .iter()
                .map(|one| cost(one))
                .fold(f64::INFINITY, f64::min);
            best.retain(|one| cost(one) <= lowest * (1.0 + NEGLIGIBLE));
        };
        let timeout = |one: &Candidate| one.setting.ack_timeout.0.as_nanos() as f64;
        keep_lowest(&Candidate::p99);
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
        keep_lowest(&|one| f64::from(one.setting.window.outstanding_acks() == Some(1)));
        keep_lowest(&|one| 1.0 / one.peak());
        best.into_iter().min_by_key(|one| one.setting)
    }

    /// The settings that the measurements cannot tell from `best`.
    pub(super) fn tied_with(&self, best: &Candidate) -> Vec<Setting> {
        let overlap =
            |a: Option<Estimate>, b| a.zip(b).is_some_and(|(a, b)| a.overlaps(b, NEGLIGIBLE));
        let tied = self.order.iter().filter(|other| {
            other.setting != best.setting
                && self.max_p99.is_none()
                && self.holds(other)
                && other.has_margin == best.has_margin
                && match best.p99_without_faults_ns {
                    Some(p99) => (other.p99() / p99 - 1.0).abs() <= NEGLIGIBLE,
                    None => overlap(other.summary.p99_ns, best.summary.p99_ns),
                }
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
            a.p99()
                .total_cmp(&b.p99())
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
