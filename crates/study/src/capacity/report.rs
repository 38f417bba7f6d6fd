//! The report of a capacity search.

use std::io::{self, Write};

use tidegate_report::chart::{Chart, Plot, Scale, Unit};
use tidegate_report::text::{byte_rate, percent, short};
use tidegate_report::{Column, World};
use tidegate_scenario::SloMetric;

use super::bottleneck::Resource;
use super::search::{COLLAPSE, Probe, by_rate};
use super::{Capacity, Range};
use crate::document::{Table, change, nanoseconds, or_dash, rate};
use crate::sample::{self, Status, Summary};
use crate::{Document, Sample, Study, Vary};

const OFFERED: &str = "offered rate (msg/s)";

impl Study for Capacity {
    fn document(&self) -> Document {
        let mut document = Document::new(&self.header, "Capacity");
        if !self.header.partial {
            self.conclude(&mut document);
        } else if self.findings.range.max_rate_per_second.is_some() {
            self.conclude(&mut document);
            document.answer.insert_str(0, "PARTIAL: ");
        }
        if let Some(vary) = &self.vary {
            self.curve(vary, &mut document);
        }
        let range = &self.findings.range;
        let headroom = &self.findings.headroom;
        let headings = [
            "utilisation",
            "offered",
            "goodput",
            "response p50",
            "response p99",
            "status",
        ];
        if !headroom.is_empty() {
            let rows = headroom
                .iter()
                .map(|row| [vec![percent(row.utilisation)], cells(&row.probe)].concat());
            document
                .tables
                .push(Table::new("Headroom", &headings, rows));
        }
        if headroom
            .iter()
            .any(|row| row.probe.sample.end_to_end_p99_ns.is_some())
        {
            let rows = headroom.iter().map(|row| {
                vec![
                    percent(row.utilisation),
                    or_dash(row.probe.sample.end_to_end_p99_ns, nanoseconds),
                ]
            });
            document.tables.push(Table::new(
                "Consumers",
                &["utilisation", "end-to-end p99"],
                rows,
            ));
        }
        if !range.bottleneck.upgrades.is_empty() {
            let rows = range
                .bottleneck
                .upgrades
                .iter()
                .map(|one| vec![one.resource.upgrade().to_owned(), change(one.gain)]);
            document.tables.push(Table::new(
                "What would help",
                &["upgrade", "closed-loop throughput"],
                rows,
            ));
        }
        let mut probes: Vec<&Probe> = range
            .probes
            .iter()
            .chain(headroom.iter().map(|row| &row.probe))
            .collect();
        probes.sort_by(by_rate);
        let table = Table::new(
            "All probes",
            &headings[1..],
            probes.iter().map(|probe| cells(probe)),
        );
        match document.success {
            true => document.appendix.push(table),
            false => document.tables.push(table),
        }
        document
            .charts
            .extend([self.latency_chart(&probes), self.goodput_chart(&probes)]);
        document
    }

    fn columns(&self) -> Vec<Column> {
        let findings = &self.findings;
        let mut searches = vec![("scenario".to_owned(), &findings.range)];
        searches.extend(
            findings
                .one_server_down
                .iter()
                .map(|range| ("one server down".to_owned(), range)),
        );
        if let Some(vary) = &self.vary {
            let points = vary.values.iter().zip(&findings.points);
            searches.extend(
                points.map(|(value, point)| (format!("{}={value}", vary.key), &point.range)),
            );
        }
        let rows = || {
            searches
                .iter()
                .flat_map(|(name, range)| range.probes.iter().map(move |probe| (name, probe)))
        };
        let summaries: Vec<Summary> = rows()
            .map(|(_, probe)| Summary::of(std::slice::from_ref(&probe.sample)))
            .collect();
        let mut columns = vec![
            Column::texts(
                "search",
                rows().map(|(name, _)| Some(name.clone())).collect(),
            ),
            Column::numbers(
                "rate_per_second",
                rows()
                    .map(|(_, probe)| Some(probe.rate_per_second))
                    .collect(),
            ),
        ];
        columns.extend(sample::columns(&summaries.iter().collect::<Vec<_>>()));
        columns
    }

    fn write_json(&self, out: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer_pretty(out, self)?)
    }
}

impl Capacity {
    fn conclude(&self, document: &mut Document) {
        let range = &self.findings.range;
        let slo = self.header.slo.as_deref();
        let ranges =
            || std::iter::once(range).chain(self.findings.points.iter().map(|point| &point.range));
        document.success = ranges().any(|range| range.max_rate_per_second.is_some());
        document.warnings = sample::distinct(
            ranges()
                .chain(&self.findings.one_server_down)
                .flat_map(|range| &range.warnings),
        );
        let details = &mut document.details;
        if (1..range.searches).contains(&range.searches_without_result) {
            details.push(format!(
                "{} of {} searches found no rate that meets the SLO.",
                range.searches_without_result, range.searches
            ));
        }
        let mut headroom = self.findings.headroom.iter().map(|row| &row.probe);
        let inside = headroom.find(|probe| {
            !probe.meets_slo() && Some(probe.rate_per_second) > range.min_rate_per_second
        });
        details.extend(
            inside.map(|probe| format!("A run inside the range failed: {}.", failure(probe))),
        );
        if !details.is_empty() {
            document.warnings.push("unstable".to_owned());
        }
        let Some((min, max)) = range.min_rate_per_second.zip(range.max_rate_per_second) else {
            document.answer = slo.map_or_else(
                || "No offered rate is sustained".to_owned(),
                |slo| format!("No offered rate meets {slo}"),
            );
            details.extend(
                range
                    .closest
                    .iter()
                    .map(|probe| format!("Closest: {}.", failure(probe))),
            );
            if document.success {
                document.answer.push_str(" as written, but a variant does");
            }
            let hopeless =
                sample::below_round_trip(&self.slo, range.probes.iter().map(|probe| &probe.sample));
            details.push(
                hopeless.unwrap_or_else(|| {
                    "`tidegate tune` shows whether another flow helps.".to_owned()
                }),
            );
            return;
        };
        let condition =
            slo.map_or_else(|| "without overload".to_owned(), |slo| format!("at {slo}"));
        document.answer = format!("Capacity: {} {condition}", self.maximum(range));
        details.extend(self.own_rate.map(|own| {
            let place = if (min..=max).contains(&own) {
                "inside"
            } else {
                "outside"
            };
            format!(
                "The workload's {} is {} of that, {place} the range found.",
                rate(own),
                percent(own / max)
            )
        }));
        let failed = || range.probes.iter().filter(|probe| !probe.meets_slo());
        let above = failed()
            .filter(|probe| probe.rate_per_second > max)
            .min_by(by_rate);
        details.extend(above.map(|probe| format!("Upper limit: {}.", failure(probe))));
        let overloaded = failed().filter(|probe| probe.sample.status == Status::Overloaded);
        let collapsed = overloaded
            .max_by(by_rate)
            .map(|probe| probe.sample.throughput_per_second);
        let at_least = range.max_rate_interval.map_or(max, |[low, _]| low);
        details.extend(collapsed.filter(|goodput| *goodput < COLLAPSE * at_least).map(|goodput| {
            format!("Under overload, goodput falls to {}; above that rate, one burst can start a backlog that never clears.", rate(goodput))
        }));
        let below = failed()
            .filter(|probe| probe.rate_per_second < min)
            .max_by(by_rate);
        details.extend(match below.zip(range.min_rate_interval) {
            Some((probe, interval)) => Some(format!(
                "Minimum rate: {}. {}",
                with_interval(range, min, interval),
                self.explain_minimum(probe)
            )),
            None => slo.map(|_| {
                format!(
                    "The SLO holds down to {}, the lowest rate tried.",
                    rate(min)
                )
            }),
        });
        let limited_by = range
            .bottleneck
            .limited_by
            .map_or("unknown", Resource::name);
        details.extend(
            range
                .bottleneck
                .evidence
                .iter()
                .map(|evidence| format!("Limited by the {limited_by}: {evidence}.")),
        );
        if range.bottleneck.limited_by == Some(Resource::Window) {
            details.extend(self.window_advice.clone());
        }
        let degraded = self.findings.one_server_down.as_ref();
        details.extend(
            degraded.map(|range| format!("With one server down: {}.", self.maximum(range))),
        );
        let mut tiles = vec![
            (rate(max), "maximum rate"),
            (
                or_dash(range.max_bytes_per_second, byte_rate),
                "payload at that rate",
            ),
        ];
        tiles.extend(range.min_rate_interval.map(|_| (rate(min), "minimum rate")));
        tiles.push((limited_by.to_owned(), "limiting resource"));
        tiles.extend(degraded.map(|range| {
            (
                or_dash(range.max_rate_per_second, rate),
                "with one server down",
            )
        }));
        document.tiles = tiles
            .into_iter()
            .map(|(value, label)| (value, label.to_owned()))
            .collect();
    }

    fn explain_minimum(&self, probe: &Probe) -> String {
        let mut objectives = self.slo.objectives.iter().zip(&probe.sample.slo_values);
        let too_slow = objectives.any(|(objective, value)| {
            matches!(objective.metric, SloMetric::Latency(_))
                && value.is_some_and(|value| !objective.is_met_by(value))
        });
        match probe.sample.granted_flow {
            Some(flow) if too_slow && flow > 1.0 => {
                format!(
                    "Below it, messages wait too long for the next flow ack (one per {flow:.0})."
                )
            }
            _ => format!("Below it: {}.", failure(probe)),
        }
    }

    /// A metric against the rate. Repeated searches scatter, so their probes are reduced to a median per 15 % of rate.
    fn trend(&self, probes: &[&Probe], metric: impl Fn(&Sample) -> Option<f64>) -> Vec<(f64, f64)> {
        let bin = |rate: f64| rate.log(1.15).floor();
        let mut points = series(probes, metric);
        let bins =
            points.chunk_by_mut(|a, b| self.findings.range.searches > 1 && bin(a.0) == bin(b.0));
        bins.map(|bin| {
            bin.sort_by(|a, b| a.1.total_cmp(&b.1));
            bin[bin.len() / 2]
        })
        .collect()
    }

    fn shade(&self, plot: &mut Plot) {
        let range = &self.findings.range;
        if let Some((min, max)) = range.min_rate_per_second.zip(range.max_rate_per_second) {
            plot.x_range(&format!("{} to {}", short(min), rate(max)), min, max);
        }
    }

    fn latency_chart(&self, probes: &[&Probe]) -> Chart {
        let caption = self
            .header
            .caption("latency", "Response time against offered rate");
        let mut plot = Plot::new(
            caption,
            Scale::new(OFFERED, Unit::Count),
            Scale::new("response time", Unit::Nanoseconds),
        );
        self.shade(&mut plot);
        if self.findings.range.searches > 1 {
            plot.scatter("p99 of each run", &series(probes, |sample| sample.p99_ns));
        }
        plot.line("p50", &self.trend(probes, |sample| sample.p50_ns));
        plot.line("p99", &self.trend(probes, |sample| sample.p99_ns));
        for (index, objective) in self.slo.objectives.iter().enumerate() {
            if let SloMetric::Latency(quantile) = objective.metric {
                if ![0.5, 0.99].contains(&quantile) {
                    plot.line(
                        &format!("p{}", (quantile * 100.0) as f32),
                        &self.trend(probes, |sample| sample.slo_values[index]),
                    );
                }
                plot.threshold(&format!("SLO {objective}"), objective.limit);
            }
        }
        plot.chart()
    }

    fn goodput_chart(&self, probes: &[&Probe]) -> Chart {
        let caption = self
            .header
            .caption("goodput", "Goodput against offered rate");
        let mut plot = Plot::new(
            caption,
            Scale::linear(OFFERED, Unit::Count),
            Scale::linear("acknowledged (msg/s)", Unit::Count),
        );
        self.shade(&mut plot);
        let highest = probes.last().map_or(0.0, |probe| probe.rate_per_second);
        plot.reference("offered", &[(0.0, 0.0), (highest, highest)]);
        plot.line(
            "goodput",
            &self.trend(probes, |sample| Some(sample.throughput_per_second)),
        );
        plot.chart()
    }

    fn curve(&self, vary: &Vary, document: &mut Document) {
        let ranges = || self.findings.points.iter().map(|point| &point.range);
        let title = format!("Capacity by {}", vary.key);
        let rows = vary.values.iter().zip(ranges()).map(|(value, range)| {
            vec![
                value.clone(),
                self.maximum(range),
                or_dash(range.max_bytes_per_second, byte_rate),
                or_dash(range.min_rate_interval.and(range.min_rate_per_second), rate),
                range
                    .bottleneck
                    .limited_by
                    .map_or("-", Resource::name)
                    .to_owned(),
            ]
        });
        document.tables.push(Table::new(
            &title,
            &[
                &vary.key,
                "maximum rate",
                "payload",
                "minimum rate",
                "limited by",
            ],
            rows,
        ));

        let mut header = self.header.clone();
        header.workload.clone_from(&self.curve_workload);
        let (axis, positions) = vary.axis();
        let mut points: Vec<(f64, &Range)> = positions.into_iter().zip(ranges()).collect();
        points.sort_by(|a, b| a.0.total_cmp(&b.0));
        let line = |metric: fn(&Range) -> Option<f64>| -> Vec<(f64, f64)> {
            points
                .iter()
                .filter_map(|(x, range)| Some((*x, metric(range)?)))
                .collect()
        };
        let mut plot = Plot::new(
            header.caption("capacity", &title),
            axis.clone(),
            Scale::new("maximum rate (msg/s)", Unit::Count),
        );
        plot.line("capacity", &line(|range| range.max_rate_per_second));
        let intervals = points
            .iter()
            .filter_map(|(x, range)| range.max_rate_interval.map(|[low, high]| (*x, low, high)));
        plot.intervals(&intervals.collect::<Vec<_>>());
        if let (Some(usl), [(first, _), .., (last, _)]) = (&self.findings.usl, &points[..]) {
            let publishers =
                (0..=100).map(|step| first * (last / first).powf(f64::from(step) / 100.0));
            plot.reference(
                "Universal Scalability Law",
                &publishers.map(|n| (n, usl.at(n))).collect::<Vec<_>>(),
            );
            let peak = usl.peak_publishers.map_or_else(
                || "no peak in this range".to_owned(),
                |peak| format!("peak at {peak:.0} publishers"),
            );
            document.details.push(format!(
                "Universal Scalability Law: contention {:.3}, coherency {:.5}, {peak}; fit within {}.",
                usl.alpha, usl.beta, percent(usl.max_error)
            ));
        }
        document.charts.push(plot.chart());
        if vary.path().contains(".payload") {
            let caption =
                header.caption("bandwidth", &format!("Payload bandwidth by {}", vary.key));
            let mut plot = Plot::new(caption, axis, Scale::new("payload per second", Unit::Bytes));
            plot.line("", &line(|range| range.max_bytes_per_second));
            document.charts.push(plot.chart());
        }
    }

    fn maximum(&self, range: &Range) -> String {
        match (range.max_rate_per_second, range.max_rate_interval) {
            // Its interval would leave out the scatter of real servers.
            (Some(max), Some(_)) if self.header.world == World::Live && range.searches == 1 => {
                format!("about {} (one search)", rate(max))
            }
            (Some(max), Some(interval)) => with_interval(range, max, interval),
            (Some(max), None) => format!("at least {}", rate(max)),
            (None, _) => "no rate meets the SLO".to_owned(),
        }
    }
}

/// The interval of a single search is only its resolution, so it is left out.
fn with_interval(range: &Range, value: f64, [low, high]: [f64; 2]) -> String {
    if range.searches == 1 {
        return rate(value);
    }
    format!("{} ({} to {})", rate(value), short(low), short(high))
}

fn failure(probe: &Probe) -> String {
    if probe.sample.status == Status::Stall {
        return probe.sample.problem.clone().unwrap_or_default();
    }
    format!(
        "at {}, {}",
        rate(probe.rate_per_second),
        probe.sample.problem.as_deref().unwrap_or_default()
    )
}

fn cells(
    Probe {
        rate_per_second,
        sample,
    }: &Probe,
) -> Vec<String> {
    vec![
        rate(*rate_per_second),
        rate(sample.throughput_per_second),
        or_dash(sample.p50_ns, nanoseconds),
        or_dash(sample.p99_ns, nanoseconds),
        sample.status.label().to_owned(),
    ]
}

fn series(probes: &[&Probe], metric: impl Fn(&Sample) -> Option<f64>) -> Vec<(f64, f64)> {
    probes
        .iter()
        .filter_map(|probe| Some((probe.rate_per_second, metric(&probe.sample)?)))
        .collect()
}
