//! Chooses the flow and the outstanding acks of each publisher group.
//!
//! A high flow saves acks and so CPU time, but a message waits until its flow is complete. The search starts with the
//! highest flow whose wait fits the SLO at the average rate, and bisects from there if a run shows the need. Latency is
//! not monotonic in the flow for bursts, so, as in `tune`, the flows that divide a burst are tried as well.
//!
//! On a busy server, a lower flow shortens the wait but adds acks, and more outstanding acks lengthen its queues. A run
//! does not show which effect prevails, so a near miss ends with a local search in both settings.

use std::ops::RangeInclusive;

use tidegate_core::machine::Time;
use tidegate_scenario::{Arrival, Publishers};

use super::problem::Problem;
use crate::tune::setting::MAX_OUTSTANDING_ACKS;
use crate::workload::ends_with_burst;
use crate::{bisect, workload};

/// The share of the SLO, after the round trip, that a message may spend waiting for its flow to fill.
const WAIT_SHARE: f64 = 0.6;
/// A run must hold this many flows.
const FLOWS_PER_RUN: f64 = 8.0;
/// The factor by which the search moves until it has failed in both directions, and the one at which it then ends.
const STEP: f64 = 2.5;
const RESOLUTION: f64 = 1.3;
/// The factor between the flows of the grid for bursts, which is that of `tune`'s.
const GRID_STEP: f64 = 1.5;
/// These factors lead from any flow to any other.
const FACTORS: RangeInclusive<f64> = 1e-5..=1e5;
/// From this flow on, acks take too little of a server's time for a higher one to relieve it.
const EFFICIENT_FLOW: u16 = 16;
/// The local search starts if the SLO is missed by at most this factor. The first flow takes up to `WAIT_SHARE` of the
/// SLO, so no other saves more.
const NEAR_MISS: f64 = 1.0 + WAIT_SHARE;
/// Its factors on the flow. The fine ones change the latency by a few percent, so they are for misses of that size.
const COARSE_STEPS: [f64; 3] = [1.0, 0.8, 1.25];
const FINE_STEPS: [f64; 2] = [0.9, 1.1];
const FINE_MISS: f64 = 1.1;
/// It gives up after this many windows.
const MAX_NEIGHBOURS: usize = 20;

/// The settings of the groups that use fast ingest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Window(pub(super) Vec<GroupWindow>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupWindow {
    group: usize,
    pub(super) flow: u16,
    pub(super) acks: u8,
    /// The lowest flow that could carry the load, and the highest that the server grants and the SLO could allow.
    lowest: u16,
    highest: u16,
    /// The messages per burst, if flows should divide it, and otherwise 1.
    burst: u32,
    has_fixed_acks: bool,
}

/// What a failed run says about the flow.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Advice {
    Raise,
    Lower,
}

/// Proposes the windows to try on one cluster, each once.
pub(super) struct FlowSearch {
    first: Window,
    tried: Vec<Window>,
    /// The factor on the first flows that was proposed last, and those that are known to be too low and too high.
    factor: f64,
    too_low: Option<f64>,
    too_high: Option<f64>,
    /// The number of windows that the local search has proposed.
    neighbours: usize,
}

impl FlowSearch {
    pub(super) fn new(first: &Window) -> Self {
        Self {
            first: first.clone(),
            tried: vec![first.clone()],
            factor: 1.0,
            too_low: None,
            too_high: None,
            neighbours: 0,
        }
    }

    /// The window to try after the last one has failed.
    pub(super) fn next(&mut self, advice: Advice) -> Option<Window> {
        match advice {
            Advice::Raise => self.too_low = Some(self.factor),
            Advice::Lower => self.too_high = Some(self.factor),
        }
        loop {
            let factor = match (self.too_low, self.too_high) {
                (Some(low), Some(high)) => bisect::midpoint(low, high, RESOLUTION),
                (Some(low), None) => Some(low * STEP),
                (None, high) => high.map(|high| high / STEP),
            };
            let Some(factor) = factor.filter(|it| FACTORS.contains(it)) else {
                break;
            };
            let window = self.first.scaled(factor);
            self.factor = factor;
            if !self.tried.contains(&window) {
                self.tried.push(window.clone());
                return Some(window);
            }
            // Rounding gave a window that has failed, so the search moves on in the same direction.
            match advice {
                Advice::Raise => self.too_low = Some(factor),
                Advice::Lower => self.too_high = Some(factor),
            }
        }
        self.next_of_grid()
    }

    /// An untried window next to `closest`, which misses the SLO by the factor `excess`.
    pub(super) fn next_near(&mut self, closest: &Window, excess: f64) -> Option<Window> {
        if excess > NEAR_MISS || self.neighbours >= MAX_NEIGHBOURS {
            return None;
        }
        let fine = FINE_STEPS.into_iter().filter(|_| excess <= FINE_MISS);
        let factors = COARSE_STEPS.into_iter().chain(fine);
        let window = factors
            .flat_map(|factor| [-1, 0, 1].map(|acks| closest.moved(factor, acks)))
            .find(|window| !self.tried.contains(window))?;
        self.tried.push(window.clone());
        self.neighbours += 1;
        Some(window)
    }

    /// A run does not show which way is better for bursts, so their search ends with a grid of all flows, down to 1.
    fn next_of_grid(&mut self) -> Option<Window> {
        let bursts = self.first.0.iter().filter(|one| one.burst > 1);
        let highest = bursts.map(|one| f64::from(one.highest) / f64::from(one.flow));
        let highest = highest.reduce(f64::max)?;
        let factors = std::iter::successors(Some(highest), |factor| Some(factor / GRID_STEP));
        let window = factors
            .take_while(|factor| *factor > *FACTORS.start())
            .map(|factor| self.first.scaled(factor))
            .find(|window| !self.tried.contains(window))?;
        self.tried.push(window.clone());
        Some(window)
    }
}

impl GroupWindow {
    /// Takes the allowed flow that is nearest to `flow`, or one of at least half that if it divides a burst.
    fn set_flow(&mut self, flow: f64) {
        let flow = (flow as u16).clamp(self.lowest, self.highest);
        let divides = |flow: &u16| self.burst > 1 && self.burst.is_multiple_of(u32::from(*flow));
        let near = self.lowest.max(flow.div_ceil(2))..=flow;
        self.flow = near.rev().find(divides).unwrap_or(flow);
    }
}

impl Window {
    /// The first choice for streams that have up to `publishers` publishers each.
    pub(super) fn first(problem: &Problem, publishers: f64) -> Self {
        let length = workload::length(&problem.timed().config).map_or(0.0, Time::as_secs_f64);
        let mut window = Self::widest(problem, publishers);
        for one in &mut window.0 {
            let group = &problem.scenario.config.publishers[one.group];
            let rate = group.rate_per_second.unwrap_or(0.0);
            let mut flow = rate * length / FLOWS_PER_RUN;
            if let Some(limit) = problem.latency_limit() {
                let wait = WAIT_SHARE * (limit - problem.round_trip());
                let quiet_rate = problem.variations[one.group].quiet * rate;
                flow = flow.min(filled_within(group, quiet_rate, wait));
                let useful = quiet_rate * problem.longest_flow_wait();
                let useful = (useful + f64::from(group.burst)).ceil() as u16;
                if !ends_with_burst(group) {
                    one.highest = useful.clamp(one.lowest, one.highest);
                }
            }
            // A flow that spans several bursts waits for them anyway.
            if flow <= f64::from(group.burst) && !ends_with_burst(group) {
                one.burst = group.burst;
            }
            one.set_flow(flow);
        }
        window
    }

    /// The largest window that the server and the fixed settings allow.
    pub(super) fn widest(problem: &Problem, publishers: f64) -> Self {
        let config = &problem.scenario.config;
        let groups = config.publishers.iter().enumerate();
        let groups = groups.filter(|(_, group)| group.client.is_fast_ingest());
        let window = |(index, group): (usize, &Publishers)| {
            let is_fixed = |key: &str| {
                let path = format!("publishers.{index}.{key}");
                problem.original.is_explicit(&path)
            };
            let has_fixed_acks = is_fixed("outstanding_acks");
            let acks = if has_fixed_acks {
                group.outstanding_acks
            } else {
                MAX_OUTSTANDING_ACKS
            };
            let granted = granted_flow(problem, group, publishers);
            let needed = (in_flight(problem, group) / f64::from(acks)).ceil() as u16;
            let (lowest, highest) = if is_fixed("flow") {
                (group.flow, group.flow)
            } else {
                (needed.clamp(1, granted), granted)
            };
            GroupWindow {
                group: index,
                flow: highest,
                acks,
                lowest,
                highest,
                burst: 1,
                has_fixed_acks,
            }
        };
        Self(groups.map(window).collect())
    }

    fn scaled(&self, factor: f64) -> Self {
        let mut scaled = self.clone();
        for one in &mut scaled.0 {
            one.set_flow(f64::from(one.flow) * factor);
        }
        scaled
    }

    /// The window with `factor` times the flow, changed by at least one message, and with `acks` more outstanding acks.
    fn moved(&self, factor: f64, acks: i8) -> Self {
        let mut moved = self.clone();
        for one in &mut moved.0 {
            let flow = f64::from(one.flow) * factor;
            one.set_flow(if factor > 1.0 { flow.ceil() } else { flow });
            if !one.has_fixed_acks {
                one.acks = one
                    .acks
                    .saturating_add_signed(acks)
                    .clamp(1, MAX_OUTSTANDING_ACKS);
            }
        }
        moved
    }

    /// One outstanding ack less than the most that ADR-50 allows, where the choice is open.
    pub(super) fn with_fewer_acks(&self) -> Option<Self> {
        let mut narrower = self.clone();
        for one in &mut narrower.0 {
            one.acks -= u8::from(!one.has_fixed_acks && one.acks == MAX_OUTSTANDING_ACKS);
        }
        (narrower != *self).then_some(narrower)
    }

    /// Whether a higher flow could save a saturated server a noticeable part of its work.
    pub(super) fn has_costly_acks(&self) -> bool {
        self.0.iter().any(|one| one.flow < EFFICIENT_FLOW)
    }

    /// The mean time that the slowest group takes to fill a flow at `load_factor` times the peak, in seconds.
    pub(super) fn fill_time(&self, problem: &Problem, load_factor: f64) -> f64 {
        let times = self.0.iter().map(|one| {
            let group = &problem.scenario.config.publishers[one.group];
            if one.flow == 1 || ends_with_burst(group) {
                return 0.0;
            }
            // The rest of a burst waits for the next one.
            let messages = u32::from(one.flow).max(group.burst);
            f64::from(messages) / (load_factor * group.rate_per_second.unwrap_or(1.0))
        });
        times.fold(0.0, f64::max)
    }

    /// The group whose window is the smallest for its rate: the messages that it needs in flight, and those it may have.
    pub(super) fn tightest(&self, problem: &Problem, publishers: f64) -> Option<(f64, f64)> {
        let sizes = self.0.iter().map(|one| {
            let group = &problem.scenario.config.publishers[one.group];
            let flow = one.flow.min(granted_flow(problem, group, publishers));
            (
                in_flight(problem, group),
                f64::from(flow) * f64::from(one.acks),
            )
        });
        sizes.max_by(|a, b| (a.0 / a.1).total_cmp(&(b.0 / b.1)))
    }

    pub(super) fn overrides(&self) -> impl Iterator<Item = String> {
        self.0.iter().flat_map(|one| {
            [
                format!("publishers.{}.flow={}", one.group, one.flow),
                format!("publishers.{}.outstanding_acks={}", one.group, one.acks),
            ]
        })
    }
}

/// The server divides a fixed flow among the open batches of a stream. A batch that ends with its burst may be the only
/// one.
fn granted_flow(problem: &Problem, group: &Publishers, publishers: f64) -> u16 {
    let server = problem.scenario.config.server.clone().unwrap_or_default();
    if ends_with_burst(group) {
        return server.flow_total;
    }
    ((f64::from(server.flow_total) / publishers) as u16).max(1)
}

/// By Little's law, with the load at the target utilisation.
fn in_flight(problem: &Problem, group: &Publishers) -> f64 {
    group.rate_per_second.unwrap_or(0.0) * problem.round_trip() / problem.target
}

/// The highest flow that a publisher with this `rate` nearly always fills within `wait` seconds.
fn filled_within(group: &Publishers, rate: f64, wait: f64) -> f64 {
    let burst = f64::from(group.burst);
    let arrivals = rate * wait / burst;
    let further = match group.arrival {
        // n arrivals rarely take longer than n + 2 sqrt(n) + 1 mean intervals.
        Arrival::Poisson => (arrivals.max(1.0).sqrt() - 1.0).powi(2),
        _ => arrivals.max(0.0),
    };
    burst.max(1.0 + further.floor() * burst)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The flows that the search tries after `first`, if only those in `passing` pass.
    fn tried(first: u16, burst: u32, passing: RangeInclusive<u16>) -> Vec<u16> {
        let mut search = FlowSearch::new(&Window(vec![GroupWindow {
            group: 0,
            flow: first,
            acks: 3,
            lowest: 1,
            highest: 500,
            burst,
            has_fixed_acks: false,
        }]));
        let mut flows = vec![first];
        loop {
            let flow = flows[flows.len() - 1];
            let advice = if flow < *passing.start() {
                Advice::Raise
            } else if flow > *passing.end() {
                Advice::Lower
            } else {
                return flows;
            };
            match search.next(advice) {
                Some(window) => flows.push(window.0[0].flow),
                None => return flows,
            }
        }
    }

    #[test]
    fn finds_a_narrow_range_of_flows() {
        for first in [1, 10, 500] {
            for passing in [1..=1, 3..=4, 30..=40, 400..=500] {
                let flows = tried(first, 1, passing.clone());
                assert!(passing.contains(&flows[flows.len() - 1]), "{flows:?}");
                assert!(flows.len() <= 10, "{flows:?}");
            }
        }
    }

    #[test]
    fn flows_divide_bursts() {
        let flows = tried(90, 90, 0..=0);
        let mut within_a_burst = flows.iter().filter(|flow| **flow <= 90);
        assert!(within_a_burst.all(|flow| 90 % flow == 0), "{flows:?}");
        assert!(flows.contains(&1) && flows.contains(&45), "{flows:?}");
    }
}
