//! The report of a capacity search.

use std::io::{self, Write};

use tidegate_report::text::{byte_rate, percent, short};
use tidegate_report::{Column, usage};
use tidegate_scenario::SloMetric;

use super::Capacity;
use super::bottleneck::CLEAR_GAIN;
use super::nodes;
use super::range::Range;
use super::resource::Resource;
use super::search::{Probe, by_rate};
use crate::document::{Table, change, nanoseconds, or_dash, rate};
use crate::sample::{self, Sample, Status, Summary};
use crate::warning::{NEED_NOT_MET, SERVER_ERROR, UNSTABLE};
use crate::{Document, Study};

/// Goodput under overload has collapsed if it is below this share of the capacity.
const COLLAPSE: f64 = 0.95;
/// A narrower calibration range is within the scatter of one simulation.
const DISTINCT_RANGE: f64 = 1.04;

impl Study for Capacity {
    fn document(&self) -> Document {
        let mut document = Document::new(&self.header, "Capacity");
        if !self.header.partial {
            self.conclude(&mut document);
        } else if self.findings.range.max_rate_per_second.is_some() {
            self.conclude(&mut document);
            document.answer.insert_str(0, "PARTIAL: ");
        }
        if let Some([low, high]) = self.findings.calibration_range_per_second
            && high > DISTINCT_RANGE * low
        {
            document.details.push(format!(
                "Calibration range: {} to {} with other costs that fit its measurements as well.",
                short(low),
                rate(high)
            ));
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
        ];
        let further = further_latencies(&range.probes);
        let names = further.iter().map(|(name, _)| *name);
        let headings: Vec<&str> = headings
            .into_iter()
            .chain(names)
            .chain(["status"])
            .collect();
        let cells = |probe: &Probe| cells(probe, &further);
        let (title, nodes) = ("Utilisation at the capacity", &self.findings.nodes);
        document.tables.push(usage::table(title, nodes));
        if !headroom.is_empty() {
            let rows = headroom
                .iter()
                .map(|row| [vec![percent(row.utilisation)], cells(&row.probe)].concat());
            document
                .tables
                .push(Table::new("Headroom", &headings, rows));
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
            probes.iter().copied().map(cells),
        );
        if document.success {
            document.appendix.push(table);
        } else {
            document.tables.push(table);
        }
        if !range.checks.is_empty() {
            let rows = range.checks.iter().map(cells);
            document
                .appendix
                .push(Table::new("Checks on other seeds", &headings[1..], rows));
        }
        document
            .charts
            .extend([self.latency_chart(&probes), self.goodput_chart(&probes)]);
        let caption = self.header.caption("utilisation", title);
        document.charts.extend(usage::chart(caption, nodes));
        document
    }

    fn columns(&self) -> Vec<Column> {
        let findings = &self.findings;
        let mut searches = vec![("scenario".to_owned(), &findings.range)];
        searches.extend(
            findings
                .one_server_down
                .iter()
                .map(|degraded| ("one server down".to_owned(), &degraded.range)),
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
                .flat_map(|(name, range)| range.runs().map(move |probe| (name, probe)))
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
        let ranges =
            || std::iter::once(range).chain(self.findings.points.iter().map(|point| &point.range));
        let degraded = self
            .findings
            .one_server_down
            .iter()
            .map(|degraded| &degraded.range);
        document.success = ranges().any(|range| range.max_rate_per_second.is_some());
        let warnings = ranges().chain(degraded).flat_map(|range| &range.warnings);
        document.warnings.extend(sample::distinct(warnings));
        self.doubts(document);
        match range.min_rate_per_second.zip(range.max_rate_per_second) {
            Some((min, max)) => {
                document.answer = self.answer(max);
                document.details.extend(self.ends(min, max));
                document.details.extend(self.limits());
                document.details.extend(self.one_server_down());
                document.tiles = self.tiles(min, max);
                document.sim_command.clone_from(&self.findings.sim_command);
            }
            None => self.explain_failure(document),
        }
    }

    /// Warnings, each with its explanation.
    fn doubts(&self, document: &mut Document) {
        let range = &self.findings.range;
        let mut warn = |code: Option<&str>, detail: Option<String>| {
            let code = code.filter(|code| !document.warnings.iter().any(|known| known == code));
            document.warnings.extend(code.map(str::to_owned));
            document.details.extend(detail);
        };
        if range.need_met == Some(false) {
            warn(Some(NEED_NOT_MET), None);
        }
        if range
            .warnings
            .iter()
            .any(|code| code == tidegate_report::Warning::BEYOND_EVIDENCE)
        {
            let detail = format!(
                "Do not rely on this maximum: measurements support only {} per server, however many cores it has. Add \
                 nodes, or run `tidegate calibrate` on such hardware.",
                rate(self.evidence_limit)
            );
            warn(None, Some(detail));
        }
        for (code, runs) in &self.server_errors {
            let error = sample::name_errors([*code]).unwrap_or_default();
            let detail = format!(
                "The server replied with {error} in {runs} of {} runs.",
                self.header.runs
            );
            warn((!self.is_disrupted).then_some(SERVER_ERROR), Some(detail));
        }
        if (1..range.searches).contains(&range.searches_without_result) {
            let detail = format!(
                "{} of {} searches found no rate that meets the SLO.",
                range.searches_without_result, range.searches
            );
            warn(Some(UNSTABLE), Some(detail));
        }
        let mut headroom = self.findings.headroom.iter().map(|row| &row.probe);
        if let Some(probe) = headroom.find(|probe| {
            !probe.meets_slo() && Some(probe.rate_per_second) > range.min_rate_per_second
        }) {
            warn(
                Some(UNSTABLE),
                Some(format!(
                    "A run inside the range failed: {}.",
                    failure(probe)
                )),
            );
        }
    }

    fn answer(&self, max: f64) -> String {
        let range = &self.findings.range;
        let slo = self.header.slo.as_deref();
        let condition =
            slo.map_or_else(|| "without overload".to_owned(), |slo| format!("at {slo}"));
        let Some(need) = self.need_per_second else {
            return format!("Capacity: {} {condition}", maximum(range));
        };
        let bound = range.max_rate_interval.map_or("at least ", |_| "");
        let figures = format!(
            "{} needed, {bound}{} possible {condition}",
            rate(need),
            short(max)
        );
        match range.need_met {
            Some(true) => format!("Enough: {figures}"),
            _ if need > max => format!("Not enough: {figures}"),
            _ => format!(
                "Not met: {} needed, but only {} to {} is possible {condition}",
                rate(need),
                or_dash(range.min_rate_per_second, short),
                short(max)
            ),
        }
    }

    fn explain_failure(&self, document: &mut Document) {
        let range = &self.findings.range;
        let errors = range
            .closest
            .as_ref()
            .map(|probe| probe.sample.errors.iter().copied());
        if let Some(errors) = errors
            .and_then(sample::name_errors)
            .filter(|_| range.probes.is_empty())
        {
            document.answer =
                format!("No capacity measured: the server rejects a saturating load with {errors}");
            return;
        }
        let slo = self.header.slo.as_deref();
        let goal = slo.map_or_else(|| "is sustained".to_owned(), |slo| format!("meets {slo}"));
        let always = if range.checks.is_empty() {
            ""
        } else {
            " in every run"
        };
        document.answer = match self.need_per_second {
            Some(need) => format!(
                "Not enough: {} needed, and no offered rate {goal}{always}",
                rate(need)
            ),
            None => format!("No offered rate {goal}{always}"),
        };
        if document.success {
            document.answer.push_str(" as written, but a variant does");
        }
        let closest = range
            .closest
            .iter()
            .map(|probe| match probe.seed {
                Some(seed) => format!(
                    "Some runs pass, but no rate was confirmed. The last one tried fails with seed {seed}: {}.",
                    failure(probe)
                ),
                None => format!("Closest: {}.", failure(probe)),
            });
        document.details.extend(closest);
        if let Some(evidence) = &range.bottleneck.evidence {
            document.details.push(match range.bottleneck.limited_by {
                Some(_) => format!(
                    "Throughput is limited by the {}: {evidence}.",
                    limit_name(range)
                ),
                None => format!("No single resource limits the throughput: {evidence}."),
            });
        }
        let hopeless =
            sample::below_round_trip(&self.slo, range.probes.iter().map(|probe| &probe.sample));
        let advice = range.bottleneck.advice.clone();
        document.details.push(
            advice.or(hopeless).unwrap_or_else(|| {
                "`tidegate tune` shows whether another setting helps.".to_owned()
            }),
        );
    }

    /// What happens beyond each end of the range.
    fn ends(&self, min: f64, max: f64) -> Vec<String> {
        let range = &self.findings.range;
        let failed = || range.runs().filter(|probe| !probe.meets_slo());
        let above = failed()
            .filter(|probe| probe.rate_per_second > max)
            .min_by(by_rate);
        let saturation = range
            .saturation_per_second
            .filter(|saturation| above.is_none_or(|probe| probe.rate_per_second > *saturation));
        let upper = saturation
            .map(|saturation| format!("throughput saturates at {}", rate(saturation)))
            .or_else(|| above.map(failure))
            .filter(|_| range.bottleneck.limited_by != Some(Resource::Stream));
        let mut lines: Vec<String> = upper
            .map(|why| format!("Upper limit: {why}."))
            .into_iter()
            .collect();
        let overloaded = failed().filter(|probe| probe.sample.status == Status::Overloaded);
        let goodput = overloaded
            .max_by(by_rate)
            .filter(|_| self.has_steady_load)
            .map(|probe| probe.sample.throughput_per_second);
        lines.extend(goodput.filter(|goodput| *goodput < COLLAPSE * max).map(|goodput| {
            format!("Under overload, goodput falls to {}; above that rate, one burst can start a backlog that never clears.", rate(goodput))
        }));
        let below = failed()
            .filter(|probe| probe.rate_per_second < min)
            .max_by(by_rate);
        lines.extend(match below {
            Some(probe) => Some(format!(
                "Minimum rate: {}. {}",
                rate(min),
                self.explain_minimum(probe)
            )),
            None => self.header.slo.as_ref().map(|_| {
                format!(
                    "The SLO holds down to {}, the lowest rate tried.",
                    rate(min)
                )
            }),
        });
        lines
    }

    fn limits(&self) -> Vec<String> {
        let range = &self.findings.range;
        let bottleneck = &range.bottleneck;
        let limit = bottleneck
            .limit
            .as_ref()
            .map_or_else(|| limit_name(range).to_owned(), nodes::Limit::describe);
        let evidence = bottleneck.evidence.iter();
        let mut lines: Vec<String> = evidence
            .map(|evidence| match bottleneck.limited_by {
                Some(_) => format!("Limited by the {limit}: {evidence}."),
                None => format!("No single resource is the limit: {evidence}."),
            })
            .collect();
        if bottleneck
            .upgrades
            .first()
            .is_some_and(|best| best.gain < CLEAR_GAIN)
        {
            let together = "No single upgrade gains 10 %, so several resources saturate together.";
            lines.push(together.to_owned());
        }
        if let Some(advice) = &bottleneck.advice {
            lines.push(advice.clone());
        } else if bottleneck.limited_by == Some(Resource::Window) {
            lines.extend(self.window_advice.clone());
        }
        lines.extend(
            bottleneck
                .disk_rate_per_second
                .map(|sustained| format!("The disks sustain about {}.", rate(sustained))),
        );
        lines
    }

    fn one_server_down(&self) -> Option<String> {
        let degraded = self.findings.one_server_down.as_ref()?;
        let range = &degraded.range;
        let Some(max) = range.max_rate_per_second else {
            let closest = range
                .closest
                .iter()
                .map(|probe| format!("; {}", failure(probe)));
            return Some(format!(
                "With one server down: no rate holds{}.",
                closest.collect::<String>()
            ));
        };
        let which = match degraded.server {
            _ if Some(max) == self.findings.range.max_rate_per_second => " (no lower)".to_owned(),
            Some(server) => format!(" (worst case: server {server})"),
            None => String::new(),
        };
        let need = match self.need_per_second {
            Some(need) if need > max => ", not enough",
            _ => "",
        };
        Some(format!(
            "With one server down: {}{which}{need}. This excludes the failover.",
            rate(max)
        ))
    }

    fn tiles(&self, min: f64, max: f64) -> Vec<(String, String)> {
        let range = &self.findings.range;
        let degraded = self.findings.one_server_down.as_ref();
        let tiles = [
            (Some(rate(max)), "maximum rate"),
            (self.need_per_second.map(rate), "needed"),
            (
                range.max_bytes_per_second.map(byte_rate),
                "payload at the maximum rate",
            ),
            (range.min_rate_interval.map(|_| rate(min)), "minimum rate"),
            (Some(limit_name(range).to_owned()), "limiting resource"),
            (
                degraded.map(|degraded| or_dash(degraded.range.max_rate_per_second, rate)),
                "with one server down",
            ),
        ];
        let tiles = tiles.into_iter();
        tiles
            .filter_map(|(value, label)| Some((value?, label.to_owned())))
            .collect()
    }

    fn explain_minimum(&self, probe: &Probe) -> String {
        let mut objectives = self.slo.objectives.iter().zip(&probe.sample.slo_values);
        let too_slow = objectives.any(|(objective, value)| {
            matches!(objective.metric, SloMetric::Latency(_))
                && value.is_some_and(|value| !objective.is_met_by(value))
        });
        match probe.sample.granted_flow {
            Some(flow) if too_slow && flow > 1.0 => format!(
                "Below it, messages wait too long for the next flow ack (one per {flow:.0}); a lower flow helps, and \
                 `tidegate tune` finds one."
            ),
            _ => format!("Below it: {}.", failure(probe)),
        }
    }
}

pub(super) fn maximum(range: &Range) -> String {
    match (range.max_rate_per_second, range.max_rate_interval) {
        (Some(max), Some(_)) => rate(max),
        (Some(max), None) => format!("at least {}", rate(max)),
        (None, _) => "no rate meets the SLO".to_owned(),
    }
}

pub(super) fn limit_name(range: &Range) -> &'static str {
    match (&range.bottleneck.limit, range.bottleneck.limited_by) {
        (Some(limit), _) => limit.resource.name(),
        (None, Some(Resource::RoundTrip)) => "round trip",
        (None, resource) => resource.map_or("unknown", Resource::name),
    }
}

fn failure(probe: &Probe) -> String {
    if probe.sample.status == Status::Stall {
        return probe.sample.problem.clone().unwrap_or_default();
    }
    format!(
        "at {}{}, {}",
        rate(probe.rate_per_second),
        if probe.is_long {
            " in the long run"
        } else {
            ""
        },
        probe.sample.problem.as_deref().unwrap_or_default()
    )
}

/// The heading of a latency, and its value in a run.
type Latency = (&'static str, fn(&Sample) -> Option<f64>);

/// The latencies besides response time that some of the probes measured.
fn further_latencies(probes: &[Probe]) -> Vec<Latency> {
    let all: [Latency; 2] = [
        ("stored p99", |sample| sample.stored_p99_ns),
        ("end-to-end p99", |sample| sample.end_to_end_p99_ns),
    ];
    all.into_iter()
        .filter(|(_, value)| probes.iter().any(|probe| value(&probe.sample).is_some()))
        .collect()
}

fn cells(
    Probe {
        rate_per_second,
        is_long,
        sample,
        ..
    }: &Probe,
    further: &[Latency],
) -> Vec<String> {
    let mut cells = vec![
        rate(*rate_per_second),
        rate(sample.throughput_per_second),
        or_dash(sample.p50_ns, nanoseconds),
        or_dash(sample.p99_ns, nanoseconds),
    ];
    let further = further.iter();
    cells.extend(further.map(|(_, value)| or_dash(value(sample), nanoseconds)));
    let length = if *is_long { " (long run)" } else { "" };
    cells.push(format!("{}{length}", sample.status.label()));
    cells
}
