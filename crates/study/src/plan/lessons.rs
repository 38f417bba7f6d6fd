//! What the failure of one candidate implies for others, which then need no simulation.

use tidegate_scenario::SyncPolicy;

use super::catalog::NodeType;
use super::checks::{Cause, Shortfall};
use super::problem::Problem;
use super::space::Candidate;
use crate::Sample;
use crate::capacity::nodes::{Limit, Part};

/// Below this utilisation, requests hardly queue, so more of a resource does not lower the latency.
const IDLE: f64 = 0.35;
/// A missed SLO skips at most this factor of nodes.
const MAX_SKIP: f64 = 2.0;

/// A candidate that failed in the simulator.
#[derive(Clone)]
pub(super) struct Lesson {
    pub(super) failed: Candidate,
    pub(super) shortfall: Shortfall,
    /// In the run that failed.
    is_idle: Idle,
}

#[derive(Clone, Copy)]
struct Idle {
    cpu: bool,
    network: bool,
    disk: bool,
}

impl Lesson {
    pub(super) fn new(
        problem: &Problem,
        failed: &Candidate,
        shortfall: Shortfall,
        sample: &Sample,
    ) -> Self {
        let is_idle = |parts: &[Part]| {
            let busiest = Limit::busiest(&sample.nodes, |part| parts.contains(&part));
            busiest.is_none_or(|limit| limit.utilisation < IDLE)
        };
        let config = &problem.scenario.config;
        let syncs = (config.disk.iter()).any(|disk| disk.sync == SyncPolicy::Always)
            || config.publishers.iter().any(|it| it.client.is_atomic());
        Self {
            failed: failed.clone(),
            shortfall,
            is_idle: Idle {
                cpu: is_idle(&[Part::Cpu]),
                network: is_idle(&[Part::InterfaceIn, Part::InterfaceOut]),
                disk: !syncs && is_idle(&[Part::DiskThroughput, Part::DiskIops]),
            },
        }
    }

    /// Whether `other` must fail too.
    pub(super) fn rules_out(&self, problem: &Problem, other: &Candidate) -> bool {
        let failed = &self.failed;
        let (old, new) = (failed.hardware(problem), other.hardware(problem));
        if other.tier != failed.tier && other.streams != failed.streams {
            return false;
        }
        let excess = self.shortfall.excess;
        match self.shortfall.cause {
            Cause::Busy(part) => {
                gain(part, old, new).is_some_and(|gain| excess > gain * self.relief(problem, other))
            }
            Cause::Slow | Cause::Overloaded => {
                let is_no_better = |parts: &[Part]| {
                    (parts.iter()).all(|part| gain(*part, old, new).is_some_and(|it| it <= 1.0))
                };
                let nodes = f64::from(other.nodes) / f64::from(failed.nodes);
                let cpu = match self.is_idle.cpu {
                    true => new.cpu_speed <= old.cpu_speed,
                    false => is_no_better(&[Part::Cpu]) && nodes < excess.min(MAX_SKIP),
                };
                let disk = is_no_better(&[Part::DiskThroughput, Part::DiskIops])
                    && new.disk.latency >= old.disk.latency;
                let is_spread = nodes < excess.min(MAX_SKIP);
                // More streams bring more loops and larger windows.
                let streams = f64::from(other.streams) / f64::from(failed.streams);
                cpu && nodes >= 1.0
                    && streams < excess.clamp(1.01, MAX_SKIP)
                    && (self.is_idle.network || (is_spread && new.nic <= old.nic))
                    && (self.is_idle.disk || (disk && (is_spread || streams <= 1.0)))
            }
            Cause::Arithmetic | Cause::Inferred => false,
        }
    }

    /// The most by which the other's node count can divide the load of a node.
    fn relief(&self, problem: &Problem, other: &Candidate) -> f64 {
        let survivors = |candidate: &Candidate| f64::from(problem.survivors(candidate.nodes));
        let ratio = (survivors(other) / survivors(&self.failed)).max(1.0);
        // Once every replica has a node of its own, further nodes take only connections.
        let replicas = self.failed.streams * u32::from(problem.replicas());
        match other.streams == self.failed.streams && replicas <= self.failed.nodes.into() {
            true => ratio.sqrt(),
            false => ratio,
        }
    }
}

/// How much more of a resource the new type has. `None` for more or faster cores, whose effect arithmetic does not
/// predict: an idle server batches less, and so spends more time per message.
fn gain(part: Part, old: &NodeType, new: &NodeType) -> Option<f64> {
    let ratio = |of: fn(&NodeType) -> u64| Some(of(new) as f64 / of(old) as f64);
    match part {
        Part::Cpu | Part::SerialLoop => {
            (new.cores <= old.cores && new.cpu_speed <= old.cpu_speed).then_some(1.0)
        }
        Part::InterfaceIn | Part::InterfaceOut => ratio(|node| node.nic.0),
        Part::DiskThroughput => ratio(|node| node.disk.bytes_per_second),
        Part::DiskIops => ratio(|node| node.disk.iops),
    }
}
