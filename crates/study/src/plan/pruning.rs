//! What the failure of one candidate proves about others, which then need no simulation.
//!
//! Both rules assume only that a resource does no more than its size allows, and that more of it does no harm. Nothing
//! is inferred about other stream counts, because they change the windows and the batching in both directions.

use super::catalog::NodeType;
use super::checks::{self, Cause, UnmetLimit};
use super::problem::Problem;
use super::space::Candidate;
use crate::Sample;
use crate::capacity::nodes::Part;

/// A resource that is busy for this share of a run is what limits it.
const SATURATED: f64 = 0.9;

/// A failure, and the candidates that share it.
#[derive(Clone)]
pub(super) struct PruningRule {
    failed: Candidate,
    unmet: UnmetLimit,
    scope: Scope,
}

#[derive(Clone, Copy)]
enum Scope {
    /// The same nodes and streams on any node type that has at most `factor` times as much of the resource.
    Resource { part: Part, factor: f64 },
    /// The same streams on any cluster, because they fail even on [`oversized`] nodes.
    Streams,
}

impl PruningRule {
    /// The rule for a run in which one resource was the limit, if there was one.
    pub(super) fn of_resource(
        failed: &Candidate,
        unmet: &UnmetLimit,
        sample: &Sample,
    ) -> Option<Self> {
        let saturated = checks::busiest(sample).filter(|limit| limit.utilisation >= SATURATED);
        let (part, factor) = match unmet.cause {
            Cause::Busy(part) => (part, unmet.excess),
            Cause::Overloaded => (saturated?.resource, unmet.excess),
            // Latency does not say how much is missing.
            Cause::Slow => (saturated?.resource, 1.0),
            Cause::Lossy | Cause::Arithmetic | Cause::Inferred => return None,
        };
        Some(Self {
            failed: failed.clone(),
            unmet: unmet.clone(),
            scope: Scope::Resource { part, factor },
        })
    }

    /// The rule for a failure on oversized nodes.
    pub(super) fn of_streams(failed: &Candidate, unmet: &UnmetLimit) -> Self {
        Self {
            failed: failed.clone(),
            unmet: unmet.clone(),
            scope: Scope::Streams,
        }
    }

    /// Whether the rule also holds for more load. A flow fills sooner then, so the others may not.
    pub(super) const fn holds_for_more_load(&self) -> bool {
        matches!(self.scope, Scope::Resource { .. })
    }

    /// Why `other` must fail too, if it must.
    pub(super) fn against(&self, problem: &Problem, other: &Candidate) -> Option<UnmetLimit> {
        let failed = &self.failed;
        if other.streams != failed.streams {
            return None;
        }
        let (old, new) = (failed.hardware(problem), other.hardware(problem));
        let evidence = match self.scope {
            Scope::Streams => "even on far larger nodes,".to_owned(),
            Scope::Resource { part, factor } => {
                if other.nodes != failed.nodes || size(part, new) > factor * size(part, old) {
                    return None;
                }
                if other.node_type == failed.node_type {
                    return Some(self.unmet.clone());
                }
                format!("too close to {} × {}, where", failed.nodes, old.name)
            }
        };
        Some(UnmetLimit {
            cause: Cause::Inferred,
            excess: self.unmet.excess,
            reason: format!("{evidence} {}", self.unmet.reason),
        })
    }
}

fn size(part: Part, node: &NodeType) -> f64 {
    match part {
        Part::Cpu => f64::from(node.cores) * node.cpu_speed,
        Part::SerialLoop => node.cpu_speed,
        Part::InterfaceIn | Part::InterfaceOut => node.nic.0 as f64,
        Part::DiskThroughput => node.disk.bytes_per_second as f64,
        Part::DiskIops => node.disk.iops as f64,
    }
}

/// A node with the best of every type. `nodes` times that much stands in for a larger cluster, which adds no faster
/// core and no quicker disk.
pub(super) fn oversized(types: &[NodeType], nodes: u8) -> Option<NodeType> {
    /// The upper bounds of the keys of `[cluster]`.
    const MAX_CORES: u16 = 1_024;
    const MAX_NIC: u64 = 1_000_000_000_000;
    const MAX_DISK_BYTES: u64 = 1_000_000_000_000;
    const MAX_IOPS: u64 = 100_000_000;

    let mut best = types.first()?.clone();
    for node in types {
        best.cores = best.cores.max(node.cores);
        best.cpu_speed = best.cpu_speed.max(node.cpu_speed);
        best.memory = best.memory.max(node.memory);
        best.nic = best.nic.max(node.nic);
        best.disk.bytes_per_second = best.disk.bytes_per_second.max(node.disk.bytes_per_second);
        best.disk.iops = best.disk.iops.max(node.disk.iops);
        best.disk.latency = best.disk.latency.min(node.disk.latency);
    }
    let grow = |size: u64, most: u64| size.saturating_mul(nodes.into()).min(most).max(size);
    best.cores = grow(best.cores.into(), MAX_CORES.into()) as u16;
    best.nic.0 = grow(best.nic.0, MAX_NIC);
    best.disk.bytes_per_second = grow(best.disk.bytes_per_second, MAX_DISK_BYTES);
    best.disk.iops = grow(best.disk.iops, MAX_IOPS);
    Some(best)
}
