//! The candidates: every node type, node count and stream count that is considered, with its cost.

use std::collections::BTreeMap;
use std::rc::Rc;

use schemars::JsonSchema;
use serde_json::Value;
use tidegate_scenario::{Spec, Storage};

use super::catalog::{HOURS_PER_MONTH, NodeType};
use super::demand::{Demand, Streams};
use super::problem::Problem;
use super::storage::{GB, disk_to_provision};
use super::window::Window;
use super::{bounds, consumers, limits};
use crate::StudyError;

/// The most nodes that a `[cluster]` can have.
pub(super) const MAX_NODES: u8 = 64;
/// Up to here every node count is tried, and beyond it steps of about 10 %.
const DENSE_NODES: u8 = 16;
/// Few streams batch best, and many spread most evenly. The first tier has the fewest that could work.
const STREAMS_PER_NODE: [u32; 4] = [0, 1, 3, 8];

/// A number of identical nodes, and of streams.
#[derive(Clone)]
pub(super) struct Candidate {
    /// An index into the offer.
    pub(super) node_type: usize,
    /// Whether it runs on the problem's oversized nodes instead, as an experiment.
    pub(super) is_oversized: bool,
    pub(super) nodes: u8,
    pub(super) streams: u32,
    /// The index of its stream count among those for its node count.
    pub(super) tier: usize,
    pub(super) loads: Rc<Streams>,
    pub(super) demand: Rc<Demand>,
    pub(super) cost: Cost,
}

/// The parts of a cost.
#[derive(Clone, Copy, serde::Serialize, JsonSchema)]
pub(super) struct Cost {
    /// The cost of the nodes.
    pub(super) nodes: f64,
    /// The cost of their disks. Null without a price.
    pub(super) storage: Option<f64>,
    /// The cost of the traffic between zones. Null without a price.
    pub(super) traffic: Option<f64>,
}

impl Cost {
    pub(super) fn total(self) -> f64 {
        let total = self.nodes + self.storage.unwrap_or(0.0) + self.traffic.unwrap_or(0.0);
        tidegate_observe::measure::rounded(total, 8)
    }
}

impl Candidate {
    pub(super) fn hardware<'a>(&self, problem: &'a Problem) -> &'a NodeType {
        if self.is_oversized {
            &problem.oversized
        } else {
            &problem.offer.types[self.node_type]
        }
    }

    pub(super) fn own_disk_size(&self, problem: &Problem) -> Option<u64> {
        problem.own_disk_size(self.hardware(problem))
    }

    pub(super) fn first_window(&self, problem: &Problem) -> Window {
        Window::first(problem, self.demand.busiest_stream.publishers)
    }

    /// The disk that keeps the fullest node at the target utilisation, in whole GB.
    pub(super) fn disk_bytes(&self, problem: &Problem) -> Option<f64> {
        disk_to_provision(problem, &self.demand)
    }

    /// The load on this cluster.
    pub(super) fn scenario(&self, problem: &Problem, window: &Window) -> Result<Spec, StudyError> {
        let node = self.hardware(problem);
        let text = |value: &dyn ToString| Value::from(value.to_string());
        let mut changes = vec![
            format!("cluster.nodes={}", self.nodes),
            format!("cluster.cores={}", node.cores),
            format!("cluster.memory={}", text(&node.memory)),
            format!("cluster.nic={}", text(&node.nic)),
            format!("stream.count={}", self.streams),
        ];
        if problem.stream.storage == Storage::File {
            changes.push(format!("cluster.disk={}", text(&node.disk)));
        }
        if node.cpu_speed != 1.0 || problem.scenario.is_explicit("cluster.cpu_speed") {
            changes.push(format!("cluster.cpu_speed={:?}", node.cpu_speed));
        }
        changes.extend(consumers::overrides(problem, self.streams));
        changes.extend(limits::raised_for_consumers(problem, self));
        changes.extend(window.overrides());
        let mut scenario = problem.timed();
        scenario.apply_set(&changes)?;
        Ok(scenario)
    }
}

/// All candidates, the cheapest first. Among equals, fewer nodes and then fewer streams come first.
pub(super) fn candidates(problem: &Problem) -> Result<Vec<Candidate>, StudyError> {
    let mut loads = Loads::new(problem)?;
    let fewest = match problem.streams {
        Some(count) => count,
        None => loads.fewest_streams(),
    };
    let mut candidates = Vec::new();
    for nodes in node_counts(problem) {
        let mut counts = stream_counts(problem, nodes, fewest);
        counts.dedup_by_key(|(_, streams)| *streams);
        for (tier, streams) in counts {
            let loads = loads.of(streams);
            let demand = Rc::new(loads.on(problem, nodes));
            let types = problem.offer.types.iter().enumerate();
            candidates.extend(types.map(|(node_type, node)| Candidate {
                node_type,
                is_oversized: false,
                loads: Rc::clone(&loads),
                nodes,
                streams,
                tier,
                cost: cost(problem, node, nodes, &demand),
                demand: Rc::clone(&demand),
            }));
        }
    }
    // Costs are positive, so their bits have the same order.
    candidates.sort_by_cached_key(|it| (it.cost.total().to_bits(), it.nodes, it.node_type));
    Ok(candidates)
}

fn node_counts(problem: &Problem) -> Vec<u8> {
    if let Some(nodes) = problem.nodes {
        return vec![nodes];
    }
    let (zones, fewest) = (problem.zones, problem.replicas().max(problem.zones));
    let step = |nodes: u8| (nodes / DENSE_NODES + 1).next_multiple_of(zones);
    let is_tried = |nodes: &u8| {
        *nodes <= DENSE_NODES.max(fewest)
            || nodes.is_multiple_of(step(*nodes))
            || *nodes == MAX_NODES / zones * zones
    };
    (fewest..=MAX_NODES).filter(is_tried).collect()
}

/// The stream count of each tier.
fn stream_counts(problem: &Problem, nodes: u8, fewest: u32) -> Vec<(usize, u32)> {
    let most = problem.most_streams();
    let count = |(tier, per_node): (usize, u32)| match per_node * u32::from(nodes) {
        0 => (tier, fewest),
        count => {
            let count = count.max(fewest << tier).next_multiple_of(nodes.into());
            (tier, count.min(most))
        }
    };
    STREAMS_PER_NODE
        .into_iter()
        .enumerate()
        .map(count)
        .collect()
}

fn cost(problem: &Problem, node: &NodeType, nodes: u8, demand: &Demand) -> Cost {
    let (offer, nodes) = (&problem.offer, f64::from(nodes));
    let volume = node.storage_price.zip(disk_to_provision(problem, demand));
    let monthly_traffic = demand.zone_bytes_per_second * HOURS_PER_MONTH * 3_600.0;
    Cost {
        nodes: nodes * node.price,
        storage: volume.map(|(price, bytes)| nodes * price * bytes / GB * offer.months()),
        traffic: offer
            .traffic_price
            .map(|price| price * monthly_traffic / GB * offer.months()),
    }
}

/// The streams' loads for each stream count, computed once.
struct Loads<'a> {
    problem: &'a Problem,
    /// The load with several streams, which changes the default subjects.
    split: Spec,
    known: BTreeMap<u32, Rc<Streams>>,
}

impl<'a> Loads<'a> {
    fn new(problem: &'a Problem) -> Result<Self, StudyError> {
        let mut split = problem.scenario.clone();
        if problem.streams.is_none() {
            split.apply_set(&["stream.count=2"])?;
        }
        Ok(Self {
            problem,
            split,
            known: BTreeMap::new(),
        })
    }

    fn of(&mut self, count: u32) -> Rc<Streams> {
        let scenario = match count {
            1 => &self.problem.scenario,
            _ => &self.split,
        };
        let compute = || {
            Rc::new(Streams::new(
                self.problem,
                &scenario.config.publishers,
                count,
            ))
        };
        Rc::clone(self.known.entry(count).or_insert_with(compute))
    }

    /// The fewest streams that arithmetic does not rule out, or else the most that are possible.
    fn fewest_streams(&mut self) -> u32 {
        let problem = self.problem;
        let speeds = problem.offer.types.iter().map(|node| node.cpu_speed);
        let speed = speeds.fold(0.0, f64::max);
        let counts: Vec<u32> = (1..=problem.most_streams()).collect();
        let failing = counts
            .partition_point(|count| bounds::of_stream(problem, &self.of(*count), speed).is_some());
        counts[failing.min(counts.len() - 1)]
    }
}
