//! The report of a fit or a check.

use std::io::{self, Write};

use tidegate_report::Column;
use tidegate_report::chart::{Chart, Plot, Scale, Unit};
use tidegate_report::text::{percent, short};

use super::Comparison;
use super::accuracy::{DISTINCT, Errors, Point};
use super::faults::{self, Count, GAPS, LOST};
use super::measure::{BUSIEST_LOOP, Metric, P50, P99, THROUGHPUT};
use crate::document::{Table, nanoseconds};
use crate::{Document, Study};

const SETTING: &str = "publishers x size, flow/acks";

impl Study for Comparison {
    fn document(&self) -> Document {
        let mut document = Document::new(&self.header, "Simulator accuracy");
        let (accuracy, count) = (&self.accuracy, self.points.len());
        document.success = self.problem.is_none();
        document.answer = match (&self.problem, self.is_check) {
            (Some(problem), false) => format!("Not calibrated: {problem}"),
            (Some(problem), true) => format!("Check failed: {problem}"),
            (None, false) => self.speed.map_or_else(
                || format!("Fitted to {count} settings: {accuracy}"),
                |speed| format!("Rescaled to {speed:.2} times the calibrated speed: {accuracy}"),
            ),
            (None, true) => format!("On {count} unseen settings: {accuracy}"),
        };
        document.details.extend(
            self.header
                .calibration
                .iter()
                .map(|name| format!("Simulated with {name}.")),
        );
        document.details.push(format!(
            "Live figures are medians of up to {} interleaved runs. Scatter is the typical error of one live run.",
            self.measurements.observations.iter().map(|one| one.runs.len()).max().unwrap_or(0),
        ));
        document.details.extend(self.drift.map(|drift| {
            format!(
                "The control setting drifted by {} between the halves of the runs.",
                percent(drift)
            )
        }));
        document.details.extend(faults::summary(&self.faults));
        let order = format!(
            "same order, where live differs by {}",
            percent(DISTINCT - 1.0)
        );
        let rows = self.metrics().map(|(name, errors)| {
            vec![
                name.to_owned(),
                percent(errors.median_error),
                percent(errors.worst_error),
                signed(errors.bias),
                percent(errors.live_scatter),
                format!(
                    "{} of {} pairs",
                    errors.pairs_in_order, errors.distinct_pairs
                ),
            ]
        });
        let headings = ["", "median", "worst", "bias", "live scatter", &order];
        document.tables = vec![
            Table::new("Error of the simulator", &headings, rows.into_iter()),
            self.settings(),
        ];
        document.tables.extend(self.loop_table());
        document.tables.extend(self.scaling_table());
        document.tables.extend(self.fault_table());
        document.tiles = self
            .metrics()
            .map(|(name, errors)| (percent(errors.median_error), format!("median {name} error")))
            .into();
        document.charts = vec![
            self.against_live("throughput", "throughput (msg/s)", Unit::Count, THROUGHPUT),
            self.against_live("p99", "latency p99", Unit::Nanoseconds, P99),
            self.errors(),
        ];
        document
    }

    fn columns(&self) -> Vec<Column> {
        let points = || self.points.iter();
        let mut columns = vec![Column::texts(
            "setting",
            points().map(|point| Some(point.setting.clone())).collect(),
        )];
        for (name, metric) in [
            ("throughput_per_second", THROUGHPUT),
            ("p50_ns", P50),
            ("p99_ns", P99),
        ] {
            let scatter = self
                .measurements
                .observations
                .iter()
                .map(|one| Some(one.scatter(metric)));
            columns.extend([
                Column::numbers(
                    &format!("live_{name}"),
                    points().map(|point| Some(metric(&point.live))).collect(),
                ),
                Column::numbers(
                    &format!("simulated_{name}"),
                    points()
                        .map(|point| Some(metric(&point.simulated)))
                        .collect(),
                ),
                Column::numbers(&format!("scatter_{name}"), scatter.collect()),
            ]);
        }
        columns
    }

    fn write_json(&self, out: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer_pretty(out, self)?)
    }
}

impl Comparison {
    const fn metrics(&self) -> [(&'static str, &Errors); 3] {
        [
            ("throughput", &self.accuracy.throughput),
            ("p50", &self.accuracy.p50),
            ("p99", &self.accuracy.p99),
        ]
    }

    /// The CPU time per message of each profiled setting's busiest serial loop.
    fn loop_table(&self) -> Option<Table> {
        let profiled = || {
            self.points
                .iter()
                .filter(|point| BUSIEST_LOOP(&point.live) > 0.0)
        };
        profiled().next()?;
        let rows = profiled().map(|point| row(point, BUSIEST_LOOP, nanoseconds));
        let headings = [SETTING, "CPU profile", "simulated", "error"];
        Some(Table::new(
            "Busiest serial loop, per message",
            &headings,
            rows,
        ))
    }

    fn scaling_table(&self) -> Option<Table> {
        self.scaling.first()?;
        let rows = self
            .scaling
            .iter()
            .map(|point| row(point, THROUGHPUT, short));
        let headings = [SETTING, "live msg/s", "simulated", "error"];
        Some(Table::new("Scaling with streams", &headings, rows))
    }

    fn settings(&self) -> Table {
        let rows = self
            .points
            .iter()
            .zip(&self.measurements.observations)
            .map(|(point, one)| {
                let cells = |metric: Metric, unit: fn(f64) -> String| {
                    [
                        format!(
                            "{} ±{:.0} %",
                            unit(metric(&point.live)),
                            100.0 * one.scatter(metric)
                        ),
                        unit(metric(&point.simulated)),
                        signed(point.error(metric)),
                    ]
                };
                [point.setting.clone()]
                    .into_iter()
                    .chain(cells(THROUGHPUT, short))
                    .chain(cells(P99, nanoseconds))
                    .collect()
            });
        let headings = [
            SETTING,
            "live msg/s",
            "simulated",
            "error",
            "live p99",
            "simulated",
            "error",
        ];
        Table::new("Settings", &headings, rows)
    }

    fn fault_table(&self) -> Option<Table> {
        let rows = self.faults.iter().map(|point| {
            let cells = |count: Count| {
                let [live, simulated] =
                    [&point.live, &point.simulated].map(|mean| format!("{:.1}", count(mean)));
                [live, simulated, signed(point.error(count))]
            };
            let name = [point.setting.to_owned()].into_iter();
            name.chain(cells(LOST)).chain(cells(GAPS)).collect()
        });
        let headings = [
            "fault",
            "live lost",
            "simulated",
            "error",
            "live gaps",
            "simulated",
            "error",
        ];
        (!self.faults.is_empty()).then(|| Table::new("Mean loss and gaps per run", &headings, rows))
    }

    /// Each setting's live median and range against its prediction.
    fn against_live(&self, name: &'static str, label: &str, unit: Unit, metric: Metric) -> Chart {
        let settings = if self.is_check {
            "settings that the fit did not use"
        } else {
            "fitted settings"
        };
        let mut plot = Plot::new(
            self.header.caption(
                name,
                &format!("Live against simulated {name}, on {settings}"),
            ),
            Scale::new(&format!("simulated {label}"), unit),
            Scale::new(&format!("live {label}"), unit),
        );
        for replicas in [1, 3] {
            let pairs = self.points.iter().zip(&self.measurements.observations);
            let (medians, ranges): (Vec<_>, Vec<_>) = pairs
                .filter(|(_, one)| one.case.replicas == replicas)
                .map(|(point, one)| {
                    let (x, (low, high)) = (
                        metric(&point.simulated),
                        extent(one.runs.iter().map(metric)),
                    );
                    ((x, metric(&point.live)), (x, low, high))
                })
                .unzip();
            if !medians.is_empty() {
                plot.dots(
                    &format!("R{replicas}: median and range of the live runs"),
                    &medians,
                );
                plot.intervals(&ranges);
            }
        }
        let (low, high) = extent(self.points.iter().map(|point| metric(&point.simulated)));
        plot.reference("exact prediction", &[(low, low), (high, high)]);
        plot.chart()
    }

    fn errors(&self) -> Chart {
        let mut plot = Plot::new(
            self.header
                .caption("errors", "Simulator error beside the scatter of live runs"),
            Scale::categories(
                "metric",
                self.metrics().map(|(name, _)| name.to_owned()).into(),
            ),
            Scale::linear("relative error", Unit::Fraction),
        );
        let mut add = |label, offset: f64, value: fn(&Errors) -> f64| {
            let points = (0..)
                .zip(self.metrics())
                .map(|(x, (_, errors))| (f64::from(x) + offset, value(errors)));
            let points: Vec<_> = points.collect();
            plot.dots(label, &points);
            plot.intervals(&points.iter().map(|&(x, y)| (x, 0.0, y)).collect::<Vec<_>>());
        };
        add("live scatter", -0.1, |errors| errors.live_scatter);
        add("median error", 0.0, |errors| errors.median_error);
        add("worst error", 0.1, |errors| errors.worst_error);
        plot.chart()
    }
}

fn signed(fraction: f64) -> String {
    format!("{:+} %", (100.0 * fraction).round() as i64)
}

fn extent(values: impl Iterator<Item = f64>) -> (f64, f64) {
    values.fold((f64::INFINITY, 0.0), |(low, high), value| {
        (low.min(value), high.max(value))
    })
}

fn row(point: &Point, metric: Metric, unit: fn(f64) -> String) -> Vec<String> {
    vec![
        point.setting.clone(),
        unit(metric(&point.live)),
        unit(metric(&point.simulated)),
        signed(point.error(metric)),
    ]
}
