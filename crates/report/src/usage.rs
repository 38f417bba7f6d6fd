//! The utilisation of simulated nodes as a table and a chart, for the reports of runs and studies.

use tidegate_observe::measure::{NodeUsage, Usage};

use crate::chart::{Caption, Chart, Plot, Scale, Unit};
use crate::document::{Table, Text, Tone};
use crate::text::{byte_rate, short, three_digits};

/// The utilisation from which a resource counts as saturated.
pub(crate) const SATURATED: f64 = 0.9;

/// A resource's name, its usage on a node, and the format of its unit.
type Resource = (&'static str, fn(&NodeUsage) -> Usage, fn(f64) -> String);

const RESOURCES: [Resource; 5] = [
    ("cores", |node| node.cpu, three_digits),
    ("network in", |node| node.network_in, byte_rate),
    ("network out", |node| node.network_out, byte_rate),
    ("disk", |node| node.disk_throughput, byte_rate),
    ("IOPS", |node| node.disk_iops, short),
];

/// One row per node, with each resource's use and its share of the limit.
pub fn table(title: &str, nodes: &[NodeUsage]) -> Table {
    let rows = nodes.iter().map(|node| {
        let name = match node.zone {
            Some(zone) => format!("{}, zone {zone}", node.name),
            None => node.name.clone(),
        };
        let mut row: Vec<Text> = vec![
            name.into(),
            format!("{} of {}", node.leaders, node.replicas).into(),
        ];
        row.extend(
            RESOURCES
                .map(|(_, usage, unit)| cell(&unit(usage(node).used), usage(node).utilisation())),
        );
        let busiest = node.busiest_loop.as_ref();
        row.extend(busiest.map(|busiest| cell(&busiest.name, Some(busiest.utilisation))));
        row
    });
    let resources = RESOURCES.map(|(name, ..)| name);
    let headings = [&["node", "leads"][..], &resources, &["busiest serial loop"]].concat();
    Table::new(title, &headings, rows)
}

/// The utilisation of each node's limited resources; `None` without nodes.
pub fn chart(caption: Caption, nodes: &[NodeUsage]) -> Option<Chart> {
    nodes.first()?;
    let names = nodes.iter().map(|node| node.name.clone()).collect();
    let y = Scale::linear("Share of the limit", Unit::Fraction);
    let mut plot = Plot::new(caption, Scale::categories("Node", names), y);
    let resources = RESOURCES.map(|(name, usage, _)| {
        (
            name,
            nodes
                .iter()
                .map(|node| usage(node).utilisation())
                .collect::<Vec<_>>(),
        )
    });
    let loops = nodes
        .iter()
        .map(|node| Some(node.busiest_loop.as_ref()?.utilisation));
    let mut series = Vec::from(resources);
    series.push(("busiest serial loop", loops.collect()));
    series.retain(|(_, shares)| shares.iter().any(Option::is_some));
    plot.grouped_bars(&series);
    plot.threshold("limit", 1.0);
    Some(plot.chart())
}

fn cell(value: &str, utilisation: Option<f64>) -> Text {
    let Some(share) = utilisation else {
        return value.into();
    };
    let tone = if share >= SATURATED {
        Tone::Notable
    } else {
        Tone::Plain
    };
    Text::new(tone, format!("{value} ({:.0} %)", share * 100.0))
}
