//! Chooses the flow and the outstanding acks of each publisher group.
//!
//! A high flow saves acks and so CPU time, but a message waits until its flow is complete. The search starts with the
//! highest flow whose wait fits the SLO, and moves from there only if a run shows the need.

use tidegate_core::machine::Time;
use tidegate_scenario::{Arrival, Publishers};

use super::problem::Problem;
use crate::tune::setting::MAX_OUTSTANDING_ACKS;
use crate::workload;

/// The share of the SLO, after the round trip, that a message may spend waiting for its flow to fill.
const WAIT_SHARE: f64 = 0.6;
/// A run must hold this many flows.
const FLOWS_PER_RUN: f64 = 8.0;

/// The settings of the groups that use fast ingest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Window(pub(super) Vec<GroupWindow>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupWindow {
    group: usize,
    pub(super) flow: u16,
    pub(super) acks: u8,
    /// The lowest flow that could carry the load, and the highest that the server grants.
    lowest: u16,
    highest: u16,
    has_fixed_acks: bool,
}

impl Window {
    /// The first choice for streams that have up to `publishers` publishers each.
    pub(super) fn first(problem: &Problem, publishers: f64) -> Self {
        let length = workload::length(&problem.timed().config).map_or(0.0, Time::as_secs_f64);
        let wait =
            (problem.latency_limit()).map(|limit| WAIT_SHARE * (limit - problem.round_trip()));
        let mut window = Self::widest(problem, publishers);
        for one in &mut window.0 {
            let group = &problem.scenario.config.publishers[one.group];
            let in_run = group.rate_per_second.unwrap_or(0.0) * length / FLOWS_PER_RUN;
            let flow = wait.map_or(in_run, |wait| filled_within(group, wait).min(in_run));
            one.flow = (flow as u16).clamp(one.lowest, one.highest);
        }
        window
    }

    /// The largest window that the server and the fixed settings allow.
    pub(super) fn widest(problem: &Problem, publishers: f64) -> Self {
        let config = &problem.scenario.config;
        let share = granted_flow(problem, publishers);
        let groups = config.publishers.iter().enumerate();
        let groups = groups.filter(|(_, group)| group.client.is_fast_ingest());
        let window = |(index, group): (usize, &Publishers)| {
            let is_fixed =
                |key: &str| (problem.original).is_explicit(&format!("publishers.{index}.{key}"));
            let has_fixed_acks = is_fixed("outstanding_acks");
            let acks = match has_fixed_acks {
                true => group.outstanding_acks,
                false => MAX_OUTSTANDING_ACKS,
            };
            let needed = (in_flight(problem, group) / f64::from(acks)).ceil() as u16;
            let (lowest, highest) = match is_fixed("flow") {
                true => (group.flow, group.flow),
                false => (needed.clamp(1, share), share),
            };
            GroupWindow {
                group: index,
                flow: highest,
                acks,
                lowest,
                highest,
                has_fixed_acks,
            }
        };
        Self(groups.map(window).collect())
    }

    /// The flows multiplied by `factor`, unless none of them can change.
    pub(super) fn scaled(&self, factor: f64) -> Option<Self> {
        self.changed(|one| {
            one.flow = ((f64::from(one.flow) * factor) as u16).clamp(one.lowest, one.highest);
        })
    }

    /// One outstanding ack less than the most that ADR-50 allows, where the choice is open.
    pub(super) fn with_fewer_acks(&self) -> Option<Self> {
        self.changed(|one| one.acks -= u8::from(!one.has_fixed_acks))
    }

    fn changed(&self, change: impl FnMut(&mut GroupWindow)) -> Option<Self> {
        let mut changed = self.clone();
        changed.0.iter_mut().for_each(change);
        (changed != *self).then_some(changed)
    }

    /// The group whose window is the smallest for its rate: the messages that it needs in flight, and those it may have.
    pub(super) fn tightest(&self, problem: &Problem, publishers: f64) -> Option<(f64, f64)> {
        let share = granted_flow(problem, publishers);
        let sizes = self.0.iter().map(|one| {
            let group = &problem.scenario.config.publishers[one.group];
            let size = f64::from(one.flow.min(share)) * f64::from(one.acks);
            (in_flight(problem, group), size)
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

/// The server divides a fixed flow among the open batches of a stream.
fn granted_flow(problem: &Problem, publishers: f64) -> u16 {
    let server = problem.scenario.config.server.clone().unwrap_or_default();
    ((f64::from(server.flow_total) / publishers) as u16).max(1)
}

/// By Little's law, with the load at the target utilisation.
fn in_flight(problem: &Problem, group: &Publishers) -> f64 {
    group.rate_per_second.unwrap_or(0.0) * problem.round_trip() / problem.target
}

/// The highest flow that a publisher nearly always fills within `wait` seconds.
fn filled_within(group: &Publishers, wait: f64) -> f64 {
    let arrivals = group.rate_per_second.unwrap_or(0.0) * wait / f64::from(group.burst);
    let further = match group.arrival {
        // n arrivals rarely take longer than n + 2 sqrt(n) + 1 mean intervals.
        Arrival::Poisson => (arrivals.max(1.0).sqrt() - 1.0).powi(2),
        _ => arrivals.max(0.0),
    };
    1.0 + further.floor() * f64::from(group.burst)
}
