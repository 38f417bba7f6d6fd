//! The runs that a plan must pass, and their verdicts.

use std::cmp::Ordering;

use tidegate_scenario::Spec;

use super::Survive;
use super::problem::Problem;
use super::report::share;
use crate::capacity::nodes::{Limit, Part};
use crate::confirmation::LONG_RUN;
use crate::document::rate;
use crate::outage::Outage;
use crate::sample::Status;
use crate::{Sample, Trial, workload};

/// Placement is random, so a plan runs on at least this many seeds, and on one per node up to twice as many.
const PLACEMENTS: usize = 12;
/// A healthy cluster has less load per node, but its leaders feed more followers.
const HEALTHY_PLACEMENTS: usize = 3;
/// The runs of one stage execute in parallel, and a failure skips the later stages.
const STAGE: usize = 4;
/// The wait for the last acks lowers the throughput of a short run by up to this factor.
const DRAIN: f64 = 1.2;

/// One run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Check {
    pub(super) kind: Kind,
    pub(super) repeat: usize,
    /// The index of the node or the zone that is down.
    pub(super) down: Option<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The load must meet the SLO below the target utilisation.
    Load,
    /// The same for longer.
    Long,
    /// The load divided by the target utilisation must be carried. Serial loops and windows are judged only by this:
    /// a loop batches more as it gets busier, so its busy time says little about its reserve.
    Stress,
}

/// Why a candidate fails.
#[derive(Clone, Debug)]
pub(super) struct Shortfall {
    pub(super) cause: Cause,
    /// The factor by which it misses its limit.
    pub(super) excess: f64,
    pub(super) reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Cause {
    Arithmetic,
    /// Another candidate's failure implies this one's.
    Inferred,
    /// A resource of a node is above the target.
    Busy(Part),
    /// The SLO is missed with resources to spare.
    Slow,
    /// The load is not carried with resources to spare.
    Overloaded,
}

impl Shortfall {
    pub(super) fn cmp_excess(&self, other: &Self) -> Ordering {
        self.excess.total_cmp(&other.excess)
    }

    pub(super) const fn is_simulated(&self) -> bool {
        !matches!(self.cause, Cause::Arithmetic | Cause::Inferred)
    }
}

/// The number of seeds on which a plan with this many nodes runs.
pub(super) fn placements(problem: &Problem, nodes: u8) -> usize {
    let default = usize::from(nodes).clamp(PLACEMENTS, 2 * PLACEMENTS);
    problem.placements.unwrap_or(default)
}

/// All checks, in stages of growing cost.
pub(super) fn stages(problem: &Problem, nodes: u8) -> Vec<Vec<Check>> {
    let check = |kind, repeat| Check::in_turn(problem, nodes, kind, repeat);
    let count = placements(problem, nodes);
    let mut later = Vec::from_iter((1..count).map(|repeat| check(Kind::Load, repeat)));
    later.insert(later.len().min(1), check(Kind::Stress, 0));
    if problem.survive != Survive::None {
        let healthy = (0..HEALTHY_PLACEMENTS.min(count)).map(|repeat| Check {
            down: None,
            ..check(Kind::Load, repeat)
        });
        let at = later.len().min(STAGE);
        later.splice(at..at, healthy);
    }
    let (second, rest) = later.split_at(later.len().min(2));
    let mut stages = vec![vec![check(Kind::Load, 0)], second.to_vec()];
    stages.extend(rest.chunks(STAGE).map(<[Check]>::to_vec));
    stages.push(vec![
        check(Kind::Long, count),
        check(Kind::Stress, count + 1),
        check(Kind::Stress, count + 2),
    ]);
    stages
}

impl Check {
    /// The check in which it is the turn of one node or zone to be down.
    pub(super) fn in_turn(problem: &Problem, nodes: u8, kind: Kind, repeat: usize) -> Self {
        let down = match problem.survive {
            Survive::Node => Some((repeat % usize::from(nodes)) as u8),
            Survive::Zone => Some((repeat % usize::from(problem.zones)) as u8),
            Survive::None => None,
        };
        Self { kind, repeat, down }
    }

    pub(super) fn trial(self, problem: &Problem, scenario: &Spec) -> Trial {
        let scenario = match self.kind {
            Kind::Load => scenario.clone(),
            Kind::Long => workload::stretched(scenario, LONG_RUN),
            Kind::Stress => workload::scaled(scenario, 1.0 / problem.target),
        };
        Trial::new(self.degrade(problem.survive, scenario), self.repeat)
    }

    /// Stops the node or the zone, and starts the load once every stream has a leader again.
    pub(super) fn degrade(self, survive: Survive, scenario: Spec) -> Spec {
        match (self.down, survive) {
            (None, _) => scenario,
            (Some(zone), Survive::Zone) => Outage::Zone(zone).before_load(scenario, false),
            (Some(node), _) => Outage::Server(node).before_load(scenario, false),
        }
    }

    /// `with server 1 down`.
    pub(super) fn condition(self, survive: Survive) -> String {
        match (self.down, survive) {
            (None, _) => "with all nodes up".to_owned(),
            (Some(zone), Survive::Zone) => format!("with zone {zone} down"),
            (Some(node), _) => format!("with server {node} down"),
        }
    }

    pub(super) fn judge(self, problem: &Problem, sample: &Sample) -> Option<Shortfall> {
        let condition = self.condition(problem.survive);
        let why = sample.problem.as_deref().unwrap_or_default();
        let behind = |offered: f64| offered / sample.throughput_per_second.max(1.0) / DRAIN;
        let shortfall = |cause, excess: f64, reason| {
            Some(Shortfall {
                cause,
                excess: excess.max(1.0),
                reason,
            })
        };
        let busiest_loop = Limit::busiest(&sample.nodes, |part| part == Part::SerialLoop)
            .filter(|limit| limit.utilisation > problem.target)
            .and_then(|limit| Some((limit.serial_loop?, share(limit.utilisation))))
            .map(|(name, busy)| format!("; the loop \"{name}\" is {busy} busy"))
            .unwrap_or_default();
        if self.kind == Kind::Stress {
            let offered = problem.rate / problem.target;
            let reason = format!(
                "the load is over {} of the capacity: at {} {condition}, {why}{busiest_loop}",
                share(problem.target),
                rate(offered)
            );
            return shortfall(Cause::Overloaded, behind(offered), reason)
                .filter(|_| sample.status > Status::MissesSlo);
        }
        let unserved = match sample.status {
            Status::Overloaded => behind(problem.rate).max(1.0),
            _ => 1.0,
        };
        if let Some(limit) = busiest(sample).filter(|limit| limit.utilisation > problem.target) {
            let reason = format!(
                "{} of {} is {:.0} % busy {condition}",
                limit.resource.name(),
                limit.node,
                (100.0 * limit.utilisation).ceil()
            );
            let excess = unserved * limit.utilisation / problem.target;
            return shortfall(Cause::Busy(limit.resource), excess, reason);
        }
        let reason = format!("{why} {condition}{busiest_loop}");
        match sample.status {
            Status::Ok => None,
            Status::MissesSlo => shortfall(Cause::Slow, sample.slo_ratio, reason),
            _ => shortfall(Cause::Overloaded, unserved / problem.target, reason),
        }
    }
}

/// The busiest resource that the target utilisation applies to.
pub(super) fn busiest(sample: &Sample) -> Option<Limit> {
    Limit::busiest(&sample.nodes, |part| part != Part::SerialLoop)
}
