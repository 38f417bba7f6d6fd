//! The table, line charts and heat maps of a sweep.

use std::io::{self, Write};

use tidegate_report::chart::{Chart, HeatMap, Plot, Scale, Unit};
use tidegate_report::text::{percent, short};
use tidegate_report::{Column, Warning};

use super::{Sweep, indices};
use crate::document::{Table, nanoseconds, or_dash, rate, spaced};
use crate::estimate::show;
use crate::sample::{self, Metric, Status, Summary};
use crate::{Document, Study, workload};

const MAX_ROWS: usize = 200;
const MAX_LINES: usize = 8;
/// Of a longer dimension, a heat map shows evenly spaced values.
const MAX_CELLS: usize = 60;
const MAX_LINE_POINTS: usize = 1_000;

type Cell = fn(&Summary) -> String;

impl Study for Sweep {
    fn document(&self) -> Document {
        let mut document = Document::new(&self.header, "Parameter sweep");
        let summaries = &self.points.summaries;
        document.warnings =
            sample::distinct(summaries.iter().flat_map(|summary| &summary.warnings));
        if !self.header.partial {
            self.conclude(&mut document);
        }
        document.tables.push(self.table());
        let latency = format!("p99 {}", self.latency);
        let throughput: Metric = |summary| summary.throughput_per_second;
        document.charts.extend(self.charts(
            ["throughput", "throughput-map"],
            "Throughput (msg/s)",
            Unit::Count,
            throughput,
        ));
        document.charts.extend(self.charts(
            ["latency", "latency-map"],
            &latency,
            Unit::Nanoseconds,
            |summary| summary.p99_ns,
        ));
        if self.header.protocol.is_none() {
            let latency_charts = if self.latency == workload::ACK_LATENCY {
                self.charts(
                    ["response-time", "response-time-map"],
                    "p99 response time",
                    Unit::Nanoseconds,
                    |summary| summary.response_p99_ns,
                )
            } else {
                self.charts(
                    ["ack-latency", "ack-latency-map"],
                    "p99 ack latency",
                    Unit::Nanoseconds,
                    |summary| summary.ack_p99_ns,
                )
            };
            document.charts.extend(latency_charts);
            document.charts.extend(self.charts(
                ["gap-rate", "gap-rate-map"],
                "Gap rate",
                Unit::Fraction,
                |summary| summary.gap_rate,
            ));
        }
        document
    }

    fn columns(&self) -> Vec<Column> {
        let (dimensions, summaries) = (&self.points.dimensions, &self.points.summaries);
        let keys = dimensions.iter().enumerate().map(|(dimension, vary)| {
            let values = (0..summaries.len())
                .map(|point| &vary.values[indices(dimensions, point)[dimension]]);
            if vary.values.iter().all(|value| value.parse::<f64>().is_ok()) {
                Column::numbers(&vary.key, values.map(|value| value.parse().ok()).collect())
            } else {
                Column::texts(&vary.key, values.cloned().map(Some).collect())
            }
        });
        keys.chain(sample::columns(&summaries.iter().collect::<Vec<_>>()))
            .collect()
    }

    fn write_json(&self, out: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer_pretty(out, self)?)
    }
}

impl Sweep {
    fn conclude(&self, document: &mut Document) {
        let all = || self.points.summaries.iter().enumerate();
        let ok = || all().filter(|(_, summary)| summary.status == Status::Ok);
        let goal = self.header.slo.as_ref().map_or_else(
            || "ran without overload or failure".to_owned(),
            |slo| format!("meet {slo}"),
        );
        document.answer = format!("{} of {} points {goal}", ok().count(), all().count());
        let is_behind = |summary: &Summary| {
            summary
                .warnings
                .iter()
                .any(|code| code == Warning::REPLICA_BEHIND)
        };
        let behind = ok().filter(|(_, summary)| is_behind(summary)).count();
        if behind > 0 {
            document.answer += &format!(", but in {behind} of them a replica did not keep up");
        }
        document.success = ok().count() > 0;
        let describe = |label: &str, (point, summary): (usize, &Summary)| {
            let figures = summary.problem.clone().unwrap_or_else(|| {
                format!(
                    "{}, p99 {}",
                    show(summary.throughput_per_second, rate),
                    show(summary.p99_ns, nanoseconds)
                )
            });
            format!("{label}: {} ({figures}).", self.label(point, 0))
        };
        let first = if document.success {
            "Highest throughput"
        } else {
            "Closest"
        };
        let best = all()
            .min_by(|a, b| a.1.cmp_acceptability(b.1))
            .map(|point| describe(first, point));
        let fastest = ok()
            .min_by(|a, b| a.1.p99().total_cmp(&b.1.p99()))
            .map(|point| describe("Lowest p99", point));
        document.details.extend(best.into_iter().chain(fastest));
    }

    /// `key=value` of a point's dimensions after the first `skip`.
    fn label(&self, point: usize, skip: usize) -> String {
        let pairs = self.keys.iter().zip(self.values(point)).skip(skip);
        pairs
            .map(|(key, value)| format!("{key}={value}"))
            .collect::<Vec<_>>()
            .join(", ")
    }

    fn table(&self) -> Table {
        let summaries = &self.points.summaries;
        let mut headings: Vec<&str> = self.keys.iter().map(String::as_str).collect();
        let is_nats = self.header.protocol.is_none();
        let is_open_loop = is_nats && self.latency != workload::ACK_LATENCY;
        let has_gaps = summaries
            .iter()
            .any(|summary| summary.gap_rate.is_some_and(|rate| rate.mean > 0.0));
        let has_consumers = summaries
            .iter()
            .any(|summary| summary.delivered_per_second.is_some());
        let has_stored = summaries.iter().any(|row| row.stored_p99_ns.is_some());
        let figures: [(&str, bool, Cell); 10] = [
            ("throughput", true, |row| {
                show(row.throughput_per_second, rate)
            }),
            ("p50", true, |row| show(row.p50_ns, nanoseconds)),
            ("p99", true, |row| show(row.p99_ns, nanoseconds)),
            ("ack p99", is_open_loop, |row| {
                show(row.ack_p99_ns, nanoseconds)
            }),
            ("stored p99", is_open_loop && has_stored, |row| {
                show(row.stored_p99_ns, nanoseconds)
            }),
            ("granted flow", is_nats, |row| {
                or_dash(row.granted_flow, short)
            }),
            ("lost", is_nats, |row| show(row.lost, short)),
            ("gap rate", has_gaps, |row| {
                or_dash(row.gap_rate.map(|rate| rate.mean), percent)
            }),
            ("delivered", has_consumers, |row| {
                show(row.delivered_per_second, rate)
            }),
            ("end-to-end p99", has_consumers, |row| {
                show(row.end_to_end_p99_ns, nanoseconds)
            }),
        ];
        let shown = || figures.iter().filter(|(_, is_shown, _)| *is_shown);
        headings.extend(shown().map(|(heading, ..)| *heading));
        headings.push("status");
        let rows = summaries
            .iter()
            .enumerate()
            .take(MAX_ROWS)
            .map(|(point, summary)| {
                let status = std::iter::once(summary.status.label())
                    .chain(summary.warnings.iter().map(String::as_str));
                let status = status.collect::<Vec<_>>().join(", ");
                self.values(point)
                    .cloned()
                    .chain(shown().map(|(.., cell)| cell(summary)))
                    .chain([status])
                    .collect()
            });
        let title = if summaries.len() > MAX_ROWS {
            format!(
                "Throughput and {} of the first {MAX_ROWS} points; the data files have all",
                self.latency
            )
        } else {
            format!("Throughput and {}", self.latency)
        };
        Table::new(&title, &headings, rows)
    }

    /// The first key is the horizontal axis. Each combination of the others is a line, and a row of the heat map.
    fn charts(
        &self,
        names: [&'static str; 2],
        label: &str,
        unit: Unit,
        metric: Metric,
    ) -> Vec<Chart> {
        let Some((first, others)) = self.points.dimensions.split_first() else {
            return Vec::new();
        };
        let series: usize = others.iter().map(|vary| vary.values.len()).product();
        let at = |column: usize, row: usize| self.points.summaries.get(column * series + row);
        let title = format!("{label} by {}", self.keys.join(" and "));
        let (axis, positions) = first.axis();
        let mut columns = spaced(positions.len(), MAX_LINE_POINTS);
        columns.sort_by(|a, b| positions[*a].total_cmp(&positions[*b]));
        let mut plot = Plot::new(
            self.header.caption(names[0], &title),
            axis,
            Scale::new(label, unit),
        );
        for row in spaced(series, MAX_LINES) {
            let estimates = columns
                .iter()
                .filter_map(|column| Some((positions[*column], metric(at(*column, row)?)?)));
            let (means, intervals): (Vec<_>, Vec<_>) = estimates
                .map(|(x, y)| ((x, y.mean), (x, y.bounds().0, y.bounds().1)))
                .unzip();
            plot.line(&self.label(row, 1), &means);
            plot.intervals(&intervals);
        }
        if others.is_empty() {
            return vec![plot.chart()];
        }
        let (columns, rows) = (
            spaced(positions.len(), MAX_CELLS),
            spaced(series, MAX_CELLS),
        );
        let row_name = |row: &usize| {
            self.values(*row)
                .skip(1)
                .cloned()
                .collect::<Vec<_>>()
                .join(", ")
        };
        let mut map = HeatMap::new(
            self.header.caption(names[1], &title),
            (
                &first.key,
                columns
                    .iter()
                    .map(|column| first.values[*column].clone())
                    .collect(),
            ),
            (
                &self.keys[1..].join(", "),
                rows.iter().map(row_name).collect(),
            ),
            unit,
            matches!(unit, Unit::Count),
        );
        for (x, column) in columns.iter().enumerate() {
            for (y, row) in rows.iter().enumerate() {
                match at(*column, *row).map(|summary| (summary.status, metric(summary))) {
                    Some((status, _)) if status >= Status::Failed => map.note(x, y, status.label()),
                    Some((_, Some(estimate))) => map.cell(x, y, estimate.mean),
                    _ => {}
                }
            }
        }
        vec![plot.chart(), map.chart()]
    }
}
