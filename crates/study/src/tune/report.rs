//! The report of a tuning.

use std::collections::BTreeSet;
use std::io::{self, Write};

use tidegate_report::Column;
use tidegate_report::chart::{Chart, HeatMap, Plot, Scale, Unit};
use tidegate_report::text::short;

use super::Tuning;
use super::ranking::{Candidate, HEADROOM};
use super::setting::{OUTSTANDING_ACKS, Setting};
use crate::document::{Table, nanoseconds, or_dash, rate, spaced};
use crate::estimate::show;
use crate::sample::{self, Metric, Status};
use crate::warning::{NARROW_MARGIN, UNSTABLE};
use crate::{Document, Study};

/// Longer lists of settings are abridged; the JSON has them in full.
const MAX_LISTED: usize = 8;
/// A wider relative confidence interval of the recommended p99 is a warning.
const MAX_SCATTER: f64 = 0.5;
const MAX_COLUMNS: usize = 10;

impl Study for Tuning {
    fn document(&self) -> Document {
        let mut document = Document::new(&self.header, "Publisher settings");
        if let Some(best) = &self.recommended {
            self.recommend(best, &mut document);
        } else if let Some(closest) = &self.closest {
            document.answer = "No setting meets the objective".to_owned();
            let problem = closest.summary.problem.clone();
            let problem = problem.unwrap_or_else(|| {
                format!(
                    "it carries the load, but not {:.0} % more",
                    HEADROOM * 100.0
                )
            });
            document.details.push(format!(
                "Closest: {}; {problem}.",
                self.describe(closest.setting)
            ));
            document.details.extend(self.bugs());
            let hopeless = sample::below_round_trip(
                &self.slo,
                self.candidates.iter().flat_map(|one| &one.samples),
            );
            let hopeless = hopeless.or_else(|| super::reason::window_ceiling(&self.search));
            let refuted = "It passed the search but failed on a fresh seed, and no other setting was confirmed.";
            let hopeless = if self.is_refuted {
                Some(refuted.to_owned())
            } else {
                hopeless
            };
            document.details.push(hopeless.unwrap_or_else(|| {
                let highest = self.candidates.iter().map(Candidate::peak).fold(0.0, f64::max);
                format!(
                    "No setting reached more than {}. `tidegate capacity` without an SLO names the limiting resource.",
                    rate(highest)
                )
            }));
        }
        document
            .tables
            .push(self.table("Comparison", self.roles().map(|(_, candidate)| candidate)));
        if let Some(simulated) = &self.simulated {
            document.details.extend(simulated.verdict(self));
            document.tables.push(simulated.table(self));
        }
        let front = &self.pareto_front;
        if !front.is_empty() {
            let title = if front.len() > MAX_LISTED {
                "Pareto front (abridged)"
            } else {
                "Pareto front"
            };
            let shown = spaced(front.len(), MAX_LISTED)
                .into_iter()
                .map(|index| &self.search.candidates[&front[index]]);
            document.tables.push(self.table(title, shown));
        }
        document
            .appendix
            .push(self.table("All settings", self.candidates.iter()));
        document.charts = vec![
            self.heat_map(
                "latency-map",
                &format!("p99 {}{}", self.latency, self.without_faults()),
                Unit::Nanoseconds,
                Candidate::p99,
            ),
            self.heat_map(
                "throughput-map",
                self.throughput_label(),
                Unit::Count,
                Candidate::peak,
            ),
            self.pareto_plot(),
        ];
        document
    }

    fn columns(&self) -> Vec<Column> {
        let column = |name, value: fn(&Candidate) -> Option<f64>| {
            Column::numbers(name, self.candidates.iter().map(value).collect())
        };
        let mut columns = vec![
            column("flow", |one| Some(one.setting.flow.into())),
            column("outstanding_acks", |one| {
                Some(one.setting.outstanding_acks.into())
            }),
            column("ack_timeout_ns", |one| {
                Some(one.setting.ack_timeout.0.as_nanos() as f64)
            }),
            column("ping_interval_ns", |one| {
                Some(one.setting.ping_interval?.0.as_nanos() as f64)
            }),
            column("has_headroom", |one| one.has_headroom.map(f64::from)),
            column("peak_per_second", |one| one.peak_per_second),
        ];
        let summaries: Vec<_> = self.candidates.iter().map(|one| &one.summary).collect();
        columns.extend(sample::columns(&summaries));
        columns.extend([
            column("has_margin", |one| one.has_margin.map(f64::from)),
            column("acks_per_message", |one| one.summary.acks_per_message),
            column("p99_without_faults_ns", |one| one.p99_without_faults_ns),
        ]);
        columns
    }

    fn write_json(&self, out: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer_pretty(out, self)?)
    }
}

impl Tuning {
    fn recommend(&self, best: &Candidate, document: &mut Document) {
        let [current, default] = self.search.baselines;
        let verb = if best.setting == current {
            "Keep"
        } else {
            "Use"
        };
        document.answer = format!("{verb} {}", self.describe(best.setting));
        document.success = true;
        document.warnings.clone_from(&best.summary.warnings);
        let narrow = self.narrow_margin();
        document
            .warnings
            .extend(narrow.as_ref().map(|_| NARROW_MARGIN.to_owned()));
        let details = &mut document.details;
        details.extend(self.holds().into_iter().chain(narrow));
        details.push(self.price(best));
        details.extend(self.bugs().chain(self.one_ack_caveat(best)));
        let baselines = [
            ("current", self.current.as_ref()),
            (
                "default",
                self.default.as_ref().filter(|_| default != current),
            ),
        ];
        for (role, baseline) in baselines {
            let baseline = baseline.filter(|baseline| baseline.candidate.setting != best.setting);
            document
                .details
                .extend(baseline.map(|baseline| self.gain(role, baseline)));
        }
        let why = self.reason.iter().map(|reason| format!("Why: {reason}."));
        document.details.extend(why);
        if !self.outage_sets_p99
            && best
                .summary
                .p99_ns
                .is_some_and(|p99| p99.bounds().1 > (1.0 + MAX_SCATTER) * p99.mean)
        {
            document.warnings.push(UNSTABLE.to_owned());
            document.details.push(
                "The runs scatter too much to rank close settings; raise --repeats or --duration."
                    .to_owned(),
            );
        }
        let (same_window, others): (Vec<Setting>, Vec<Setting>) =
            self.tied.iter().partition(|tied| {
                (tied.flow, tied.outstanding_acks)
                    == (best.setting.flow, best.setting.outstanding_acks)
            });
        let mut names: Vec<String> = others
            .iter()
            .take(MAX_LISTED)
            .map(|setting| self.name(*setting))
            .collect();
        if others.len() > MAX_LISTED {
            names.push(format!("{} more", others.len() - MAX_LISTED));
        }
        if !same_window.is_empty() {
            names.push(format!(
                "{} with {} other timer settings",
                best.setting,
                same_window.len()
            ));
        }
        if !names.is_empty() {
            document
                .details
                .push(format!("Statistically tied: {}.", names.join(", ")));
        }
        document.tiles = vec![
            (best.setting.flow.to_string(), "flow".to_owned()),
            (
                best.setting.outstanding_acks.to_string(),
                "outstanding acks".to_owned(),
            ),
            (
                show(best.summary.throughput_per_second, rate),
                "throughput".to_owned(),
            ),
            (
                show(best.summary.p99_ns, nanoseconds),
                format!("{} p99", self.latency),
            ),
        ];
        if let Some(limits) = self.limits {
            let tiles = [
                (limits.rate_per_second.map(rate), "holds up to this rate"),
                (limits.round_trip_ns.map(nanoseconds), "or this round trip"),
            ];
            document.tiles.extend(
                tiles
                    .into_iter()
                    .filter_map(|(value, label)| Some((value?, label.to_owned()))),
            );
        }
        if best.setting.per_group {
            document.tiles.drain(..2);
        }
    }

    /// As a scenario file writes it.
    pub(super) fn describe(&self, setting: Setting) -> String {
        if setting.per_group {
            return "the settings of each group".to_owned();
        }
        let mut text = format!(
            "flow = {}, outstanding_acks = {}",
            setting.flow, setting.outstanding_acks
        );
        if self.search.is_disrupted() {
            text += &format!(", ack_timeout = \"{}\"", setting.ack_timeout);
            text.extend(
                setting
                    .ping_interval
                    .map(|ping| format!(", ping_interval = \"{ping}\"")),
            );
        }
        text
    }

    pub(super) fn name(&self, setting: Setting) -> String {
        match (self.search.is_disrupted(), setting.ping_interval) {
            (false, _) => setting.to_string(),
            (true, None) => format!("{setting} (timeout {})", setting.ack_timeout),
            (true, Some(ping)) => {
                format!("{setting} (timeout {}, ping {ping})", setting.ack_timeout)
            }
        }
    }

    /// The settings that the report singles out, each once.
    fn roles(&self) -> impl Iterator<Item = (&'static str, &Candidate)> {
        let [current, default] =
            [&self.current, &self.default].map(|baseline| Some(&baseline.as_ref()?.candidate));
        let roles = [
            ("recommended", self.recommended.as_ref()),
            ("closest", self.closest.as_ref()),
            ("current", current),
            ("default", default),
        ];
        let mut seen = BTreeSet::new();
        roles
            .into_iter()
            .filter_map(|(role, candidate)| Some((role, candidate?)))
            .filter(move |(_, one)| seen.insert(one.setting))
    }

    fn table<'a>(&self, title: &str, candidates: impl Iterator<Item = &'a Candidate>) -> Table {
        let (open_loop, disrupted) = (self.search.is_open_loop(), self.search.is_disrupted());
        let latency = format!("{} p99", self.latency);
        let mut headings = vec!["flow/acks", "granted flow", &latency, "throughput"];
        let candidates: Vec<&Candidate> = candidates.collect();
        let others: [(&str, Metric); 2] = [
            ("stored p99", |summary| summary.stored_p99_ns),
            ("end-to-end p99", |summary| summary.end_to_end_p99_ns),
        ];
        let others: Vec<_> = others
            .into_iter()
            .filter(|(_, metric)| candidates.iter().any(|one| metric(&one.summary).is_some()))
            .collect();
        headings.extend(others.iter().map(|(heading, _)| *heading));
        if self.outage_sets_p99 {
            headings.push("p99 without faults");
        }
        if open_loop {
            headings.push("throughput at saturation");
        }
        if disrupted {
            headings.extend(["longest wait", "lost"]);
        }
        headings.push("");
        let rows = candidates.iter().map(|one| {
            let summary = &one.summary;
            let mut row = vec![
                self.name(one.setting),
                or_dash(summary.granted_flow, short),
                show(summary.p99_ns, nanoseconds),
                show(summary.throughput_per_second, rate),
            ];
            row.extend(
                others
                    .iter()
                    .map(|(_, metric)| show(metric(summary), nanoseconds)),
            );
            if self.outage_sets_p99 {
                row.push(or_dash(one.p99_without_faults_ns, nanoseconds));
            }
            if open_loop {
                row.push(or_dash(one.peak_per_second, rate));
            }
            if disrupted {
                row.extend([
                    show(summary.longest_wait_ns, nanoseconds),
                    show(summary.lost, short),
                ]);
            }
            let remarks = [
                self.roles()
                    .find(|(_, other)| other.setting == one.setting)
                    .map(|(role, _)| role),
                (summary.status != Status::Ok).then(|| summary.status.label()),
                match (one.has_headroom, one.has_margin) {
                    (Some(false), _) => Some("no headroom"),
                    (_, Some(false)) => Some("no margin"),
                    _ => None,
                },
            ];
            row.push(remarks.into_iter().flatten().collect::<Vec<_>>().join(", "));
            row
        });
        Table::new(title, &headings, rows)
    }

    fn without_faults(&self) -> &'static str {
        if self.outage_sets_p99 {
            " without faults"
        } else {
            ""
        }
    }

    fn throughput_label(&self) -> &'static str {
        if self.search.is_open_loop() {
            "Peak throughput (msg/s)"
        } else {
            "Throughput (msg/s)"
        }
    }

    /// The coarse grid, and a column for the recommended flow.
    fn heat_map(
        &self,
        name: &'static str,
        label: &str,
        unit: Unit,
        value: fn(&Candidate) -> f64,
    ) -> Chart {
        let best = self
            .recommended
            .as_ref()
            .filter(|best| !best.setting.per_group);
        let grid = &self.search.flows;
        let shown = spaced(grid.len(), MAX_COLUMNS)
            .into_iter()
            .map(|index| grid[index]);
        let flows: BTreeSet<u16> = shown.chain(best.map(|best| best.setting.flow)).collect();
        let mut map = HeatMap::new(
            self.header
                .caption(name, &format!("{label} by flow and outstanding acks")),
            ("flow", flows.iter().map(u16::to_string).collect()),
            (
                "outstanding acks",
                OUTSTANDING_ACKS.iter().map(u8::to_string).collect(),
            ),
            unit,
            matches!(unit, Unit::Count),
        );
        for (column, flow) in flows.into_iter().enumerate() {
            for (row, acks) in OUTSTANDING_ACKS.into_iter().enumerate() {
                let best = best.filter(|best| {
                    (best.setting.flow, best.setting.outstanding_acks) == (flow, acks)
                });
                match self
                    .search
                    .candidates
                    .get(&self.search.template.with_window(flow, acks))
                    .or(best)
                {
                    Some(one) if one.summary.status >= Status::Failed => {
                        map.note(column, row, one.summary.status.label());
                    }
                    // Its latency only reflects the length of the run.
                    Some(one)
                        if one.summary.status == Status::Overloaded
                            && matches!(unit, Unit::Nanoseconds) =>
                    {
                        map.note(column, row, "overload");
                    }
                    Some(one) => map.cell(column, row, value(one)),
                    None => {}
                }
                if best.is_some() {
                    map.outline(column, row);
                }
            }
        }
        map.chart()
    }

    fn pareto_plot(&self) -> Chart {
        let mut plot = Plot::new(
            self.header.caption(
                "pareto",
                "Latency against throughput, for each flow/acks setting",
            ),
            Scale::linear(&self.throughput_label().to_lowercase(), Unit::Count),
            Scale::new(
                &format!("{} p99{}", self.latency, self.without_faults()),
                Unit::Nanoseconds,
            ),
        );
        let point = |one: &Candidate| (one.peak(), one.p99());
        let working = self
            .candidates
            .iter()
            .filter(|one| one.summary.status <= Status::MissesSlo);
        plot.scatter(
            "settings that carry the load",
            &working.map(point).collect::<Vec<_>>(),
        );
        let front = self
            .pareto_front
            .iter()
            .map(|setting| point(&self.search.candidates[setting]));
        plot.line("Pareto front", &front.collect::<Vec<_>>());
        for (role, one) in self
            .roles()
            .filter(|(_, one)| one.summary.status < Status::Failed)
        {
            plot.highlight(&format!("{role} {}", one.setting), one.peak(), one.p99());
        }
        plot.chart()
    }
}
