//! The report of a run: verdict and headline first, then totals and performance.

mod banner;
mod rows;
mod set;
#[cfg(test)]
mod tests;

pub use banner::describe_workload;
pub use set::{SetTable, set_table};

use serde_json::Value;
use tidegate_observe::measure::Distribution;

use crate::chart::{self, ChartError};
use crate::document::{Block, Document, Line, Table};
use crate::text::{byte_rate, count, duration, percent, seconds, short};
use crate::{RunLane, RunReport, RunResult, World, api, consumers, usage, verdict};

/// The maximum number of faults and leader changes in the summary.
const MAX_EVENTS: usize = 20;
/// The maximum number of lost ranges listed.
const MAX_LOST_RANGES: usize = 20;
/// A run that is explained by a diagram gets charts only from this many messages.
const MIN_CHARTED_MESSAGES: u64 = 100;
/// Groups whose rates are all within this fraction of an equal share of the total need no table.
const SIMILAR_RATES: f64 = 0.05;
/// One `term: definition` per line.
const GLOSSARY: &str = include_str!("../../assets/run-glossary.txt");

/// The summary of one run, for a terminal.
pub fn table(result: &RunResult, colour: bool) -> String {
    RunReport::from(result.clone()).document().text(colour)
}

/// Renders a run as HTML.
///
/// # Errors
/// A chart cannot be drawn.
pub fn page(result: &RunResult) -> Result<String, ChartError> {
    RunReport::from(result.clone()).document().html()
}

/// The terminal summary, without colour.
impl std::fmt::Display for RunResult {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&table(self, false))
    }
}

/// The terminal summary, without colour.
impl std::fmt::Display for RunReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.document().text(false))
    }
}

impl RunReport {
    /// The report for people.
    pub fn document(&self) -> Document {
        let (file, seed) = (&self.file, self.seed);
        let mut document = Document::new(format!("{file}, seed {seed}: {}", banner::outcome(self)));
        document.push_detail(Block::Title(file.clone()));
        document.push_detail(vec![Line::muted(provenance(self))]);
        document.push(banner::full(self));
        if let Some(diagram) = &self.diagram {
            document.push(Block::Diagram(diagram.clone()));
        }
        let is_measured = self.diagram.is_none() || self.totals.published >= MIN_CHARTED_MESSAGES;
        if is_measured {
            document.push_detail(Block::Cards(cards(self)));
            document.push_charts(chart::of_report(self));
        }
        if let Some(soak) = &self.details.soak {
            document.push_section("Soak test", Block::facts(soak.rows()));
        }
        timeline(self, &mut document);
        document.push_section("Totals", Block::facts(rows::total_rows(self)));
        document.push(group_rates(self));
        if self.diagram.is_none() {
            document.push_section("Latency", latencies(self));
        } else {
            document.push_detail(latencies(self).folded());
        }
        document.push_detail(group_latencies(self).folded());
        document.push(api_latencies(self));
        document.push(usage::table("Utilisation", &self.details.nodes));
        document.push_section("Performance", Block::facts(rows::performance(self)));
        findings(self, &mut document);
        document.push_section(
            "Notes",
            rows::notes(self).map(Line::note).collect::<Vec<_>>(),
        );
        document.push_detail(Block::Heading("Reference".to_owned()));
        document.push_detail(Block::glossary(GLOSSARY));
        let scenario = Block::Code(self.scenario_text());
        document.push_detail(Block::folded("The scenario, including defaults", scenario));
        let json = self.to_json();
        document.push_detail(Block::folded(
            "The result as JSON",
            Block::Code(json.clone()),
        ));
        document.push_detail(Block::Attachment("result.json".to_owned(), json));
        document
    }

    fn scenario_text(&self) -> String {
        let mut scenario = self.full_config().to_document();
        remove_nulls(&mut scenario);
        toml::to_string(&scenario).unwrap_or_else(|_| crate::file::to_json(&scenario))
    }
}

/// TOML has no null; an absent key means the same.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        Value::Object(keys) => {
            keys.retain(|_, value| !value.is_null());
            keys.values_mut().for_each(remove_nulls);
        }
        _ => {}
    }
}

fn provenance(result: &RunResult) -> String {
    let world = match (result.world, result.lane) {
        (World::Live, _) => "on real servers",
        (World::Sim, Some(RunLane::Wire)) => "in the simulator's wire lane",
        (World::Sim, Some(RunLane::WireTurmoil)) => "in the simulator's wire lane, on turmoil",
        (World::Sim, Some(RunLane::Event) | None) => "in the simulator",
    };
    let (seed, config, version) = (result.seed, &result.config_hash, &result.tool_version);
    format!("seed {seed} · {world} · config {config} · tidegate {version}")
}

fn cards(result: &RunReport) -> Vec<(String, String)> {
    let known = |value: Option<String>| value.unwrap_or_else(|| rows::UNKNOWN.to_owned());
    let if_acked = |value: String| known((result.ack_latency_ns.count > 0).then_some(value));
    let (rate, counted) = rows::headline_rate(result);
    let (latency, [p50, p99]) = rows::headline_latency(result);
    let mut cards = vec![(rate, format!("msg/s {counted}"))];
    let offered = result.offered_per_second;
    cards.extend(offered.map(|rate| (short(rate), "msg/s offered".to_owned())));
    let (bytes, blocked) = (
        result.throughput.bytes_per_second,
        result.stall_time_ns.share,
    );
    cards.extend([
        (p50, format!("{latency} p50")),
        (p99, format!("{latency} p99")),
    ]);
    if let Some(stored) = &result.details.stored_latency_ns {
        cards.push((duration(stored.p99), "time until stored p99".to_owned()));
    }
    cards.extend([
        (
            known(result.totals.lost.map(count)),
            "messages lost".to_owned(),
        ),
        (if_acked(byte_rate(bytes)), "payload throughput".to_owned()),
        (
            if_acked(percent(blocked)),
            "of the time with a full window".to_owned(),
        ),
    ]);
    if let Some((requested, granted)) = rows::flows(result) {
        cards.push((granted, format!("flow granted, {requested} requested")));
    }
    cards.extend(consumers::cards(result));
    cards
}

fn timeline(result: &RunReport, document: &mut Document) {
    let events = rows::timeline(result).into_iter();
    let mut events = events.map(|(what, when)| Line::new(format!("{what}, {when}")));
    let mut first: Vec<Line> = events.by_ref().take(MAX_EVENTS).collect();
    let rest: Vec<Line> = events.collect();
    first.extend(more(rest.len() as u64, "events"));
    document.push_section("Faults and leader changes", first);
    document.push_detail(Block::folded("The other events", rest));
}

/// `… and 3 more stalls`, unless there are none.
fn more(unlisted: u64, what: &str) -> Option<Line> {
    (unlisted > 0).then(|| Line::new(format!("… and {} more {what}", count(unlisted))))
}

/// A row of [`latency_table`].
fn latency_row(name: impl Into<String>, latency: &Distribution) -> Vec<String> {
    let quantiles = rows::quantiles(latency).map(|value| match latency.count {
        0 => "-".to_owned(),
        _ => duration(value),
    });
    let cells = std::iter::once(name.into()).chain(quantiles);
    cells.chain([count(latency.count)]).collect()
}

fn latency_table(title: &str, rows: impl IntoIterator<Item = Vec<String>>) -> Table {
    let headings = ["", "p50", "p90", "p99", "p99.9", "max", "count"];
    Table::new(title, &headings, rows.into_iter())
}

/// Ack latency, also at the socket if that differs, and response time. `prefix` names a group.
fn publisher_rows(
    prefix: &str,
    [ack, response]: [&Distribution; 2],
    socket: Option<&Distribution>,
) -> Vec<Vec<String>> {
    let formatted = |latency| rows::quantiles(latency).map(duration);
    let socket = socket.filter(|socket| formatted(socket) != formatted(ack));
    let mut rows = vec![latency_row(format!("{prefix}ack latency"), ack)];
    rows.extend(socket.map(|socket| latency_row(format!("{prefix}ack at the socket"), socket)));
    rows.push(latency_row(format!("{prefix}response time"), response));
    rows
}

fn latencies(result: &RunReport) -> Table {
    let latencies = [&result.ack_latency_ns, result.response_time()];
    let mut rows = publisher_rows("", latencies, result.socket_latency_ns.as_ref());
    if let Some(stored) = &result.details.stored_latency_ns {
        rows.push(latency_row("time until stored", stored));
    }
    let waits = &result.stall_time_ns.waits;
    if waits.count > 0 {
        rows.push(latency_row("wait for the window", waits));
    }
    for group in &result.consumers {
        let name = format!("{}: end to end", group.name);
        rows.push(latency_row(name, &group.end_to_end_latency_ns));
    }
    latency_table("", rows)
}

/// The rate of each group, unless the total implies it: the groups are alike, and publish at the same time.
fn group_rates(result: &RunResult) -> Table {
    let share = result.throughput.messages_per_second / result.groups.len() as f64;
    let mut rates = result.groups.iter().map(|group| group.messages_per_second);
    let differ = rates.any(|rate| (rate - share).abs() > SIMILAR_RATES * share);
    let groups = result.groups.iter();
    let rows = groups
        .filter(|_| result.groups.len() > 1 && differ)
        .map(|group| {
            let rate = if group.acknowledged > 0 {
                short(group.messages_per_second)
            } else {
                rows::UNKNOWN.to_owned()
            };
            vec![group.name.clone(), rate, count(group.acknowledged)]
        });
    let headings = ["", "msg/s while publishing", "acknowledged"];
    Table::new("Throughput by publisher group", &headings, rows)
}

fn group_latencies(result: &RunResult) -> Table {
    let groups = result.groups.iter().filter(|_| result.groups.len() > 1);
    let rows = groups.flat_map(|group| {
        let latencies = [&group.ack_latency_ns, &group.response_time_ns];
        publisher_rows(
            &format!("{}: ", group.name),
            latencies,
            group.socket_latency_ns.as_ref(),
        )
    });
    latency_table("Latency by publisher group", rows)
}

fn api_latencies(result: &RunResult) -> Table {
    let unanswered = Distribution::default();
    let rows = result.api_calls.iter().map(|(operation, calls)| {
        let latency = result.api_latency_ns.get(operation).unwrap_or(&unanswered);
        let mut row = latency_row(operation, latency);
        row.pop();
        row.push(api::outcomes(calls));
        row
    });
    let headings = ["", "p50", "p90", "p99", "p99.9", "max", "requests"];
    Table::new("API latency, from the intended start", &headings, rows)
}

/// The violations, stalls, long waits and lost messages for which the banner has no room.
fn findings(result: &RunResult, document: &mut Document) {
    let known =
        |index: Option<u32>| index.map_or_else(|| "-".to_owned(), |index| index.to_string());
    let violations = result.violations.iter().map(|found| {
        let (publisher, batch) = (known(found.publisher), known(found.batch));
        let [judge, clause, message] =
            [&found.judge, &found.clause, &found.message].map(Clone::clone);
        vec![
            seconds(found.at_ns),
            judge,
            clause,
            publisher,
            batch,
            message,
        ]
    });
    let headings = ["at", "judge", "clause", "publisher", "batch", "details"];
    document.push_detail(Table::new("Violations", &headings, violations));

    let stalls = result.stalls.iter().map(|stall| {
        let (publisher, batch) = (stall.publisher.to_string(), stall.batch.to_string());
        vec![
            seconds(stall.at_ns),
            publisher,
            batch,
            stall.release.clone(),
        ]
    });
    let headings = ["detected at", "publisher", "batch", "would be released by"];
    document.push_detail(Table::new("Stalls", &headings, stalls));

    if result.long_waits.len() > banner::MAX_LONG_WAITS {
        let causes = Block::facts(verdict::explanations(result, 10));
        document.push_detail(Block::folded("Causes and the ten longest waits", causes));
    }

    let lost = &result.lost_ranges;
    let ranges = lost.ranges.iter().take(MAX_LOST_RANGES).map(|range| {
        let (publisher, batch) = (range.publisher.to_string(), range.batch.to_string());
        let reported = range.told.in_words().to_owned();
        vec![
            publisher,
            batch,
            count(range.first),
            count(range.last),
            reported,
        ]
    });
    let headings = [
        "publisher",
        "batch",
        "from",
        "to",
        "reported to the publisher",
    ];
    document.push_detail(Table::new("Lost messages", &headings, ranges));
    if !lost.ranges.is_empty() {
        let unlisted = lost.ranges.len().saturating_sub(MAX_LOST_RANGES) as u64;
        document.push_detail(
            more(lost.more.saturating_add(unlisted), "ranges")
                .into_iter()
                .collect::<Vec<_>>(),
        );
    }
}
