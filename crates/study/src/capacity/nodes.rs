//! The resource of a simulated cluster that is closest to its limit.

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_observe::measure::NodeUsage;

use super::resource::Resource;
use crate::Sample;

/// A resource of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Part {
    Cpu,
    InterfaceIn,
    InterfaceOut,
    DiskThroughput,
    DiskIops,
    SerialLoop,
}

impl Part {
    pub(crate) const ALL: [Self; 6] = [
        Self::Cpu,
        Self::InterfaceIn,
        Self::InterfaceOut,
        Self::DiskThroughput,
        Self::DiskIops,
        Self::SerialLoop,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Cpu => "CPU",
            Self::InterfaceIn => "inbound network interface",
            Self::InterfaceOut => "outbound network interface",
            Self::DiskThroughput => "disk throughput",
            Self::DiskIops => "disk IOPS",
            Self::SerialLoop => "serial loop",
        }
    }

    pub(super) const fn resource(self) -> Resource {
        match self {
            Self::Cpu | Self::SerialLoop => Resource::Server,
            Self::InterfaceIn | Self::InterfaceOut => Resource::Network,
            Self::DiskThroughput | Self::DiskIops => Resource::Disk,
        }
    }

    fn utilisation(self, node: &NodeUsage) -> Option<f64> {
        match self {
            Self::Cpu => node.cpu.utilisation(),
            Self::InterfaceIn => node.network_in.utilisation(),
            Self::InterfaceOut => node.network_out.utilisation(),
            Self::DiskThroughput => node.disk_throughput.utilisation(),
            Self::DiskIops => node.disk_iops.utilisation(),
            Self::SerialLoop => node
                .busiest_loop
                .as_ref()
                .map(|busiest| busiest.utilisation),
        }
    }
}

/// How busy one resource of one node is.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct Limit {
    /// The resource.
    pub(crate) resource: Part,
    /// The node's name.
    pub(crate) node: String,
    /// The name of the loop, if the resource is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) serial_loop: Option<String>,
    /// The share of the resource that is used at the maximum rate.
    pub(crate) utilisation: f64,
}

impl Limit {
    /// The busiest of the selected resources, on any node.
    pub(crate) fn busiest(nodes: &[NodeUsage], select: impl Fn(Part) -> bool) -> Option<Self> {
        let parts = Part::ALL.into_iter().filter(|part| select(*part));
        let limits = parts.flat_map(|part| {
            nodes.iter().filter_map(move |node| {
                let serial_loop = node
                    .busiest_loop
                    .as_ref()
                    .filter(|_| part == Part::SerialLoop);
                Some(Self {
                    resource: part,
                    node: node.name.clone(),
                    serial_loop: serial_loop.map(|busiest| busiest.name.clone()),
                    utilisation: part.utilisation(node)?,
                })
            })
        });
        limits.max_by(|a, b| a.utilisation.total_cmp(&b.utilisation))
    }

    /// `disk IOPS of n2 (99 % busy at the capacity)`.
    pub(super) fn describe(&self) -> String {
        let serial_loop = self.serial_loop.as_ref().map(|name| format!(" \"{name}\""));
        format!(
            "{}{} of {} ({:.0} % busy at the capacity)",
            self.resource.name(),
            serial_loop.unwrap_or_default(),
            self.node,
            100.0 * self.utilisation.min(1.0)
        )
    }
}

/// The rate at which the first disk would reach its throughput, or the rate of this run if a disk limited it.
pub(super) fn disk_rate(saturated: &Sample, limited_by: Option<Resource>) -> Option<f64> {
    let busiest = Limit::busiest(&saturated.nodes, |part| part == Part::DiskThroughput)?;
    match limited_by {
        Some(Resource::Disk) => Some(saturated.throughput_per_second),
        _ => (busiest.utilisation > 0.0)
            .then(|| saturated.throughput_per_second / busiest.utilisation),
    }
}
