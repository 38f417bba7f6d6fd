//! The stored result and the report of a [`Protocol`] run or an exhaustive search.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tidegate_core::protocol::{Outcome, Protocol, Search};
use tidegate_report::chart::{Plot, Scale, Unit};
use tidegate_report::text::{count, duration};
use tidegate_scenario::{ProtocolScenario, Spec};

use crate::Document;
use crate::document::{Table, rate};
use crate::header::Header;

/// An [`Outcome`], with everything needed to report and reproduce it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ProtocolRun {
    /// The protocol. As the first field, it distinguishes these files from NATS run results.
    pub protocol: String,
    format: u32,
    tool_version: String,
    /// The scenario file.
    pub file: String,
    workload: String,
    seed: u64,
    /// Identifies the settings.
    pub config_hash: String,
    /// The command that repeats the run.
    pub replay: String,
    /// Whether every expectation was met.
    pub expected: bool,
    /// What happened.
    #[serde(flatten)]
    pub outcome: Outcome,
    latency: Option<String>,
    caveat: Option<String>,
    /// The settings, with defaults.
    pub config: Value,
}

impl ProtocolRun {
    /// The version of the result format.
    pub const FORMAT: u32 = 1;

    /// The result of running or searching `scenario`.
    pub fn new<P: Protocol>(
        scenario: &ProtocolScenario<P>,
        seed: u64,
        replay: String,
        outcome: Outcome,
    ) -> Self {
        Self {
            workload: scenario.settings.describe().join(", "),
            seed,
            latency: Some(P::LATENCY.to_owned()),
            caveat: Some(P::CAVEAT.to_owned()),
            config: json!(scenario.settings),
            ..Self::base(
                P::NAME,
                scenario.file(),
                scenario.config_hash(),
                replay,
                outcome,
            )
        }
    }

    /// The result of searching a NATS scenario.
    pub fn of_nats_search(
        Spec { file, config, .. }: &Spec,
        replay: String,
        outcome: Outcome,
    ) -> Self {
        let groups = config
            .publishers
            .iter()
            .map(|group| format!(", {} x {} messages", group.count, group.messages));
        Self {
            workload: format!(
                "NATS fast ingest on one server{}",
                groups.collect::<String>()
            ),
            seed: config.seed,
            config: json!(config),
            ..Self::base("nats", file, config.hash(), replay, outcome)
        }
    }

    fn base(
        protocol: &str,
        file: &str,
        config_hash: u64,
        replay: String,
        outcome: Outcome,
    ) -> Self {
        Self {
            protocol: protocol.to_owned(),
            format: Self::FORMAT,
            tool_version: env!("CARGO_PKG_VERSION").to_owned(),
            file: file.to_owned(),
            config_hash: format!("{config_hash:016x}"),
            replay,
            expected: outcome.unmet.is_empty() && !outcome.partial,
            outcome,
            ..Self::default()
        }
    }

    /// `sim-seedN` or `exhaustive`, for file names.
    pub fn label(&self) -> String {
        match self.outcome.search {
            Some(_) => "exhaustive".to_owned(),
            None => format!("sim-seed{}", self.seed),
        }
    }

    /// The result in one line.
    pub fn headline(&self) -> String {
        let Outcome {
            verdict,
            findings,
            partial,
            search,
            ..
        } = &self.outcome;
        let mut line = if *partial {
            "INCOMPLETE".to_owned()
        } else {
            verdict.word().to_uppercase()
        };
        if !findings.is_empty() {
            let judges: Vec<_> = findings
                .iter()
                .map(|finding| finding.judge.as_str())
                .collect();
            line += &format!(" ({})", judges.join(", "));
        }
        if self.expected && !findings.is_empty() {
            line += ", as expected";
        } else if !self.expected && !partial {
            line += ", NOT as expected";
        }
        let extent = match *search {
            None => format!("seed {}", self.seed),
            Some(Search {
                states,
                complete: true,
                ..
            }) => format!("checked all {} states", count(states)),
            Some(Search {
                states,
                limit_reached: true,
                ..
            }) => format!("hit the state limit after {} states", count(states)),
            Some(Search { states, .. }) => format!("stopped after {} states", count(states)),
        };
        format!("{line}: {}, {extent}", self.file)
    }

    /// The report, for the terminal or as a page.
    pub fn document(&self) -> Document {
        let Outcome { search, series, .. } = &self.outcome;
        let mut header =
            Header::simulated(&self.protocol, &self.file, &self.config_hash, &self.replay);
        (header.workload, header.seed, header.runs) = (self.workload.clone(), self.seed, 1);
        header.notes.extend(
            search
                .iter()
                .map(|search| &search.scope)
                .chain(&self.caveat)
                .cloned(),
        );
        let mut document = Document::new(
            &header,
            if search.is_some() {
                "Exhaustive search"
            } else {
                "Simulation"
            },
        );
        document.answer = self.headline();
        document.success = self.expected;
        document.details = self.details();
        document.diagram.clone_from(&self.outcome.diagram);
        if let Some(diagram) = &mut document.diagram
            && self
                .outcome
                .findings
                .iter()
                .any(|finding| finding.message == diagram.cause && is_cycle(&finding.wait_for))
        {
            // The details list the cycle.
            diagram.cause = "The events that lead to the cycle:".to_owned();
        }
        if search.is_none() {
            document.tables.push(self.measurements());
        }
        if !series.is_empty() {
            let mut plot = Plot::new(
                header.caption("latency", "Latency by publish time"),
                Scale::linear("publish time", Unit::Nanoseconds),
                Scale::new("highest latency", Unit::Nanoseconds),
            );
            for (label, points) in series {
                plot.line(
                    label,
                    &points
                        .iter()
                        .map(|(at, latency)| (*at as f64, *latency as f64))
                        .collect::<Vec<_>>(),
                );
            }
            document.charts.push(plot.chart());
        }
        document
    }

    fn details(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for finding in &self.outcome.findings {
            match &finding.wait_for[..] {
                [first, rest @ ..] if is_cycle(&finding.wait_for) => {
                    lines.extend([
                        format!("{}, with this wait-for cycle:", finding.judge),
                        format!("  {first}"),
                    ]);
                    lines.extend(rest.iter().map(|next| format!("  waits for {next}")));
                }
                _ if self
                    .outcome
                    .diagram
                    .as_ref()
                    .is_some_and(|diagram| diagram.cause == finding.message) => {}
                _ => lines.push(format!("{}: {}", finding.judge, finding.message)),
            }
        }
        match self.outcome.search {
            Some(Search { limit_reached: true, depth, .. }) => lines.push(format!(
                "No counter-example is shorter than {depth} steps. To finish, use fewer messages, or raise --max-states, which also bounds the queue of unchecked states."
            )),
            _ => lines.extend(self.outcome.unmet.iter().map(|unmet| format!("unmet: {unmet}"))),
        }
        lines
    }

    fn measurements(&self) -> Table {
        let Outcome {
            totals,
            throughput_per_second,
            latency_ns,
            trace_hash,
            ..
        } = &self.outcome;
        let latency = self
            .latency
            .clone()
            .zip(*latency_ns)
            .map(|(name, latency)| {
                vec![
                    name,
                    format!(
                        "p50 {}, p99 {}, max {}",
                        duration(latency.p50),
                        duration(latency.p99),
                        duration(latency.max)
                    ),
                ]
            });
        let throughput =
            throughput_per_second.map(|throughput| vec!["throughput".to_owned(), rate(throughput)]);
        let totals = totals
            .iter()
            .filter(|(_, total)| **total > 0)
            .map(|(name, total)| vec![name.replace('_', " "), count(*total)]);
        let hash = trace_hash
            .clone()
            .map(|hash| vec!["trace hash".to_owned(), hash]);
        Table::new(
            "Measurements",
            &["metric", "value"],
            latency
                .into_iter()
                .chain(throughput)
                .chain(totals)
                .chain(hash),
        )
    }
}

fn is_cycle(wait_for: &[String]) -> bool {
    matches!(wait_for, [first, .., last] if first == last)
}
