//! Plans and rejections as results state them.

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_scenario::{Discard, Storage};

use super::catalog::disk_name;
use super::checks::{Cause, Kind};
use super::demand::{is_limited, max_age};
use super::problem::Problem;
use super::search::Rejected;
use super::space::Cost;
use super::storage::Budget;
use super::verify::Passed;
use crate::Sample;
use crate::capacity::nodes::{Limit, Part};
use crate::sample::distinct;

/// A cluster and the publisher settings for it.
#[derive(Clone, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Design {
    /// The name of the node type.
    pub node_type: String,
    /// The number of nodes.
    pub nodes: u8,
    /// The physical cores of each node.
    pub cores: u16,
    /// The number of streams.
    pub streams: u32,
    /// The disk that keeps the fullest node at the target utilisation. Unknown if nothing limits the streams.
    pub disk_bytes_per_node: Option<u64>,
    /// The flow of the first fast-ingest group, if there is one.
    pub flow: Option<u16>,
    /// The outstanding acks of that group.
    pub outstanding_acks: Option<u8>,
    /// The total cost, in the unit of the catalogue's prices or, for the built-in node types, in cores.
    pub cost: f64,
    /// The scenario file. Only the recommended plan has one.
    pub file: Option<String>,
    /// False if the search was interrupted before this plan had passed every check, or if its publishers do not resume
    /// after a leader loss.
    pub confirmed: bool,
    /// The memory of each node.
    pub(super) memory_bytes: u64,
    /// The bandwidth of each node's interface.
    pub(super) nic_bits_per_second: u64,
    /// The disk of each node, as a scenario names it.
    pub(super) disk: String,
    /// The parts of the cost.
    pub(super) costs: Cost,
    /// The predicted storage, memory and traffic.
    pub(super) data: Data,
    /// The highest use of each resource, over all nodes and runs.
    pub(super) utilisation: Vec<Utilisation>,
    /// The highest p99 at the peak, with all nodes up.
    pub(super) p99_ns: Option<f64>,
    /// The same with the failure that the plan survives.
    pub(super) degraded_p99_ns: Option<f64>,
    /// The highest p99 at the average rate or the lowest of a schedule, if that is below the peak.
    pub(super) average_rate_p99_ns: Option<f64>,
    /// The nodes of each stream.
    pub(super) placement: Vec<Vec<u8>>,
    /// The highest p99 of the time until a message is stored, with all nodes up.
    pub(super) stored_p99_ns: Option<f64>,
    /// The highest p99 of the consumers' end-to-end latency.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) end_to_end_p99_ns: Option<f64>,
    /// The rate of `average_rate_p99_ns`, in words.
    #[serde(skip)]
    pub(super) quiet_rate_name: &'static str,
    #[serde(skip)]
    pub(super) hardware: String,
    /// The flow and the outstanding acks of each fast-ingest group.
    #[serde(skip)]
    pub(super) windows: Vec<(u16, u8)>,
    /// Whether the price of a node includes a disk of a known size.
    #[serde(skip)]
    pub(super) has_own_disk: bool,
    /// The codes of the warnings.
    pub(super) warnings: Vec<String>,
}

/// The predicted bytes.
#[derive(Clone, Serialize, JsonSchema)]
pub(super) struct Data {
    /// Where the streams keep their messages.
    pub(super) storage: Storage,
    /// The mean size of a stored message.
    pub(super) record_bytes: f64,
    /// The size of one replica of all streams. Null if nothing limits them.
    pub(super) retained_bytes: Option<u64>,
    /// `max_file_store` or `max_memory_store`. Null if neither the streams nor the disk have a known size.
    pub(super) max_store_bytes: Option<u64>,
    /// How long the tightest stream takes to reach its limit at the average rate, if nothing expired.
    pub(super) fill_seconds: Option<f64>,
    /// Whether the streams have a `max_age`.
    #[serde(skip)]
    pub(super) expires: bool,
    #[serde(skip)]
    pub(super) rejects_when_full: bool,
    /// Whether a limit per subject removes messages from within blocks.
    #[serde(skip)]
    pub(super) replaces_messages: bool,
    /// How long a peak may last before messages are discarded ahead of `max_age`. Null if it may last forever.
    pub(super) longest_peak_seconds: Option<f64>,
    /// How fast the fullest node fills at the average rate, until a limit is reached.
    pub(super) growth_bytes_per_second: f64,
    /// The server's memory on the fullest node.
    pub(super) server_memory_bytes: u64,
    /// The value for `GOMEMLIMIT` on each node.
    pub(super) go_memory_limit_bytes: u64,
    /// The traffic between zones.
    pub(super) zone_bytes_per_second: f64,
}

/// The highest use of one resource, as a share of its limit.
#[derive(Clone, Serialize, JsonSchema)]
pub(super) struct Utilisation {
    /// The resource.
    pub(super) resource: &'static str,
    /// Its use with all nodes up.
    pub(super) healthy: f64,
    /// Its use with the failure. Null if the plan survives none.
    pub(super) degraded: Option<f64>,
}

impl Utilisation {
    pub(super) fn highest(&self) -> f64 {
        self.healthy.max(self.degraded.unwrap_or(0.0))
    }
}

/// A node type and count that fails, with the stream count that came closest.
#[derive(Clone, Serialize, JsonSchema)]
pub(super) struct Rejection {
    /// The name of the node type.
    pub(super) node_type: String,
    /// The number of nodes.
    pub(super) nodes: u8,
    /// The physical cores of each node.
    pub(super) cores: u16,
    /// The number of streams.
    pub(super) streams: u32,
    /// The total cost.
    pub(super) cost: f64,
    /// Why it fails.
    pub(super) reason: String,
    /// False if arithmetic or another plan's failure ruled it out.
    pub(super) simulated: bool,
    /// The scenario that shows the failure. Only the closest candidate has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) file: Option<String>,
    #[serde(skip)]
    pub(super) inferred: bool,
}

impl Rejection {
    pub(super) fn of(problem: &Problem, rejected: &Rejected) -> Self {
        let (candidate, unmet) = (&rejected.candidate, &rejected.unmet);
        let node = candidate.hardware(problem);
        Self {
            node_type: node.name.clone(),
            nodes: candidate.nodes,
            cores: node.cores,
            streams: candidate.streams,
            cost: candidate.cost.total(),
            reason: unmet.reason.clone(),
            simulated: unmet.is_simulated(),
            file: None,
            inferred: unmet.cause == Cause::Inferred,
        }
    }
}

impl Design {
    pub(super) fn of(problem: &Problem, passed: &Passed, confirmed: bool) -> Self {
        let candidate = &passed.candidate;
        let (node, demand) = (candidate.hardware(problem), &candidate.demand);
        let highest = |is_degraded: bool, figure: &dyn Fn(&Sample) -> Option<f64>| {
            let runs = passed.runs_of(Kind::Load);
            let runs = runs.filter(|(check, _)| check.down.is_some() == is_degraded);
            runs.filter_map(|(_, sample)| figure(sample))
                .reduce(f64::max)
        };
        let storage = problem.stream.storage;
        let is_used = |part: &Part| match part {
            Part::SerialLoop => false,
            Part::DiskThroughput | Part::DiskIops => storage == Storage::File,
            Part::Cpu | Part::InterfaceIn | Part::InterfaceOut => true,
        };
        let measured = Part::ALL.into_iter().filter(is_used).map(|part| {
            let busy =
                |it: &Sample| Some(Limit::busiest(&it.nodes, |own| own == part)?.utilisation);
            Utilisation {
                resource: short_name(part),
                healthy: highest(false, &busy).unwrap_or(0.0),
                degraded: highest(true, &busy),
            }
        });
        let has_own_disk = problem.offer.file.is_some() && node.storage_price.is_none();
        // A volume is sized for the data, so its utilisation says nothing.
        let space = demand.disk_bytes.zip(candidate.own_disk_size(problem));
        let computed = [
            ("memory", Some(demand.memory_bytes / node.memory.0 as f64)),
            ("disk space", space.map(|(used, size)| used / size as f64)),
        ];
        let is_degraded = passed.runs.iter().any(|(check, _)| check.down.is_some());
        let computed = computed.into_iter().filter_map(|(resource, used)| {
            Some(Utilisation {
                resource,
                healthy: used?,
                degraded: used.filter(|_| is_degraded),
            })
        });
        let windows: Vec<_> = passed
            .window
            .0
            .iter()
            .map(|it| (it.flow, it.acks))
            .collect();
        let at_peak = passed.runs_of(Kind::Load);
        let healthy = at_peak.filter(|(check, _)| check.down.is_none());
        let at_average = passed.runs_of(Kind::Quiet);
        let budget = Budget::of(problem, candidate);
        Self {
            node_type: node.name.clone(),
            nodes: candidate.nodes,
            cores: node.cores,
            streams: candidate.streams,
            disk_bytes_per_node: candidate.disk_bytes(problem).map(|bytes| bytes as u64),
            flow: windows.first().map(|(flow, _)| *flow),
            outstanding_acks: windows.first().map(|(_, acks)| *acks),
            cost: candidate.cost.total(),
            file: None,
            confirmed,
            memory_bytes: node.memory.0,
            nic_bits_per_second: node.nic.0,
            disk: disk_name(node.disk),
            costs: candidate.cost,
            data: Data {
                storage,
                record_bytes: demand.total.on_average().record_bytes(),
                retained_bytes: is_limited(&problem.stream).then_some(demand.total.retained as u64),
                expires: max_age(&problem.stream).is_some(),
                rejects_when_full: problem.stream.discard == Discard::New,
                replaces_messages: demand.total.replaced > 0.0,
                max_store_bytes: budget.server_bytes,
                fill_seconds: budget.seconds_to_fill,
                longest_peak_seconds: budget.longest_peak_seconds,
                growth_bytes_per_second: demand.fullest_node.mean_record_rate,
                server_memory_bytes: demand.memory_bytes as u64,
                go_memory_limit_bytes: super::memory::go_limit_bytes(node.memory.0),
                zone_bytes_per_second: demand.zone_bytes_per_second,
            },
            utilisation: measured.chain(computed).collect(),
            p99_ns: highest(false, &|sample| sample.p99_ns),
            stored_p99_ns: highest(false, &|sample| sample.stored_p99_ns),
            end_to_end_p99_ns: highest(false, &|sample| sample.end_to_end_p99_ns),
            degraded_p99_ns: highest(true, &|sample| sample.p99_ns),
            average_rate_p99_ns: at_average.filter_map(|(_, it)| it.p99_ns).reduce(f64::max),
            placement: super::placement::nodes_of_streams(
                problem,
                candidate.nodes,
                candidate.streams,
            ),
            quiet_rate_name: problem.quiet_rate_name(),
            hardware: node.describe(),
            windows,
            has_own_disk: has_own_disk && node.disk_size.is_some(),
            warnings: distinct(
                healthy
                    .flat_map(|(_, sample)| &sample.warnings)
                    .chain(&node.warning()),
            ),
        }
    }

    /// How soon messages are stored and consumed, which does not depend on the wait for the flow ack.
    pub(super) fn time_until_stored(&self) -> Option<String> {
        let stored = crate::document::nanoseconds(self.stored_p99_ns?);
        let consumed = self.end_to_end_p99_ns.map(crate::document::nanoseconds);
        let consumed = consumed.map(|p99| format!(", and {p99} until a consumer has the message"));
        Some(format!(
            "Time until stored: p99 up to {stored} with all nodes up{}. Response time adds the wait for the ack.",
            consumed.unwrap_or_default()
        ))
    }

    /// The resource with the highest utilisation.
    pub(super) fn bottleneck(&self) -> Option<&Utilisation> {
        let all = self.utilisation.iter();
        all.max_by(|a, b| a.highest().total_cmp(&b.highest()))
    }
}

const fn short_name(part: Part) -> &'static str {
    match part {
        Part::InterfaceIn => "network in",
        Part::InterfaceOut => "network out",
        part => part.name(),
    }
}
