//! The report of a tuning.

use std::collections::BTreeSet;
use std::io::{self, Write};

use tidegate_report::Column;
use tidegate_report::text::short;

use super::Tuning;
use super::margin::Stress;
use super::ranking::Candidate;
use super::setting::Setting;
use super::window::Window;
use crate::document::{Table, nanoseconds, or_dash, rate};
use crate::estimate::show;
use crate::sample::{self, Metric, Status};
use crate::warning::{NARROW_MARGIN, UNSTABLE};
use crate::{Document, Study};

/// Longer lists of settings are abridged; the JSON has them in full.
const MAX_LISTED: usize = 8;
/// A wider relative confidence interval of the recommended p99 is a warning.
const MAX_SCATTER: f64 = 0.5;

impl Study for Tuning {
    fn document(&self) -> Document {
        let mut document = Document::new(&self.header, "Publisher settings");
        if let Some(best) = &self.recommended {
            self.recommend(best, &mut document);
        } else if let Some(closest) = &self.closest {
            document.answer = "No setting meets the objective".to_owned();
            let problem = closest.summary.problem.clone();
            let problem = problem.unwrap_or_else(|| {
                let least = self.search.wanted.least().describe(Stress::Load);
                format!("it works as stated, but does not carry {least}")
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
            let hopeless = hopeless.or_else(|| self.full_stream(closest));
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
        if self.search.is_fast() {
            let front = front.iter().map(|setting| &self.search.candidates[setting]);
            document.appendix.push(self.table("Pareto front", front));
        }
        document
            .appendix
            .push(self.table("All settings", self.candidates.iter()));
        document.charts = self.charts();
        if let Some(switch) = &self.fast_ingest {
            document.details.extend(switch.sentences());
            document.tables.extend(switch.table());
            document.charts.extend(switch.chart(&self.header));
        }
        document
    }

    fn columns(&self) -> Vec<Column> {
        let column = |name, value: fn(&Candidate) -> Option<f64>| {
            Column::numbers(name, self.candidates.iter().map(value).collect())
        };
        let size = |one: &Candidate| Some(one.setting.window.size().into());
        let mut columns = if self.search.is_fast() {
            let acks = |one: &Candidate| one.setting.window.outstanding_acks().map(f64::from);
            vec![column("flow", size), column("outstanding_acks", acks)]
        } else {
            vec![column("in_flight", size)]
        };
        columns.extend([
            column("ack_timeout_ns", |one| {
                Some(one.setting.ack_timeout.0.as_nanos() as f64)
            }),
            column("ping_interval_ns", |one| {
                Some(one.setting.ping_interval?.0.as_nanos() as f64)
            }),
            column("has_headroom", |one| one.has_headroom.map(f64::from)),
            column("peak_per_second", |one| one.peak_per_second),
        ]);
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
    /// Explains a stream that the whole load would fill, as stated or with the least margin.
    fn full_stream(&self, closest: &Candidate) -> Option<String> {
        let load = self.search.full_load.as_ref()?;
        let least = self.search.wanted.least().factor(Stress::Load);
        let fills = self.search.fitting_factor < least
            || load.problem(closest.summary.throughput()).is_some();
        fills.then(|| load.advice())
    }

    fn recommend(&self, best: &Candidate, document: &mut Document) {
        let [current, _] = self.search.baselines;
        let verb = if best.setting == current {
            "Keep"
        } else if current.window == Window::Sync {
            "Publish asynchronously, with"
        } else {
            "Use"
        };
        document.answer = format!("{verb} {}", self.describe(best.setting));
        document.success = true;
        document.sim_command.clone_from(&self.sim_command);
        document.warnings.extend_from_slice(&best.summary.warnings);
        let narrow = self.narrow_margin();
        document
            .warnings
            .extend(narrow.as_ref().map(|_| NARROW_MARGIN.to_owned()));
        let details = &mut document.details;
        details.extend(self.holds().into_iter().chain(narrow));
        details.extend(self.comparison(best));
        details.extend(self.largest_window());
        details.extend(self.bugs().chain(self.one_ack_caveat(best)));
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
        let (same_window, others): (Vec<Setting>, Vec<Setting>) = self
            .tied
            .iter()
            .partition(|tied| tied.window == best.setting.window);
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
            document.details.push(format!(
                "The runs cannot tell it apart from {} {}.",
                self.setting_heading(),
                names.join(", ")
            ));
        }
        let window = best.setting.window;
        let size = window.size().to_string();
        document.tiles = match window.outstanding_acks() {
            _ if best.setting.per_group => Vec::new(),
            Some(acks) => vec![
                (size, "flow".to_owned()),
                (acks.to_string(), "outstanding acks".to_owned()),
            ],
            None => vec![(size, "messages in flight".to_owned())],
        };
        document.tiles.extend([
            (
                show(best.summary.throughput_per_second, rate),
                "throughput".to_owned(),
            ),
            (
                show(best.summary.p99_ns, nanoseconds),
                format!("{} p99", self.latency),
            ),
        ]);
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
    }

    /// As a scenario file writes it.
    pub(super) fn describe(&self, setting: Setting) -> String {
        if setting.per_group {
            return "the settings of each group".to_owned();
        }
        let mut text = setting.window.keys();
        if setting.window.is_fast() && self.search.is_disrupted() {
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
        match (self.search.tunes_timers(), setting.ping_interval) {
            (false, _) => setting.to_string(),
            (true, None) => format!("{setting} (timeout {})", setting.ack_timeout),
            (true, Some(ping)) => {
                format!("{setting} (timeout {}, ping {ping})", setting.ack_timeout)
            }
        }
    }

    pub(super) const fn setting_heading(&self) -> &'static str {
        if self.search.is_fast() {
            "flow/acks"
        } else {
            "in_flight"
        }
    }

    /// The settings that the report singles out, each once.
    pub(super) fn roles(&self) -> impl Iterator<Item = (&'static str, &Candidate)> {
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
        let mut headings = vec![self.setting_heading()];
        if self.search.is_fast() {
            headings.push("granted flow");
        }
        headings.extend([latency.as_str(), "throughput"]);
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
            let mut row = vec![self.name(one.setting)];
            if self.search.is_fast() {
                row.push(or_dash(summary.granted_flow, short));
            }
            row.extend([
                show(summary.p99_ns, nanoseconds),
                show(summary.throughput_per_second, rate),
            ]);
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
}
