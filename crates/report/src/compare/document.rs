//! The report of a comparison: the finding first, then each metric, then charts.

use serde::Serialize;

use super::{
    AnyMetric, Candidate, Comparison, Finding, Metric, Row, Side, SideDigest, SideSummary,
};
use crate::chart::{self, Caption, Chart, ChartError, Plot, Scale, Unit};
use crate::document::{Banner, Block, Document, Line, Table, Text, Tone};
use crate::text::percent;
use tidegate_core::text::plural;

/// A longer table is cut to its first rows that changed, and the page has the whole one.
const MAX_ROWS: usize = 40;

/// One `term: definition` per line.
const GLOSSARY: &str = include_str!("../../assets/comparison-glossary.txt");

/// Renders a comparison for the terminal.
pub fn comparison_table<M: Copy + Into<AnyMetric>>(
    comparison: &Comparison<M>,
    colour: bool,
) -> String {
    findings(comparison, describe).text(colour)
}

/// Renders a comparison as HTML. The baseline comes first in `sides`.
///
/// # Errors
/// A chart cannot be drawn.
pub fn comparison_page<M: Copy + Into<AnyMetric> + Serialize>(
    comparison: &Comparison<M>,
    sides: &[&Side],
) -> Result<String, ChartError> {
    comparison_document(comparison, sides).html()
}

/// The report of a comparison. `sides` are the runs to chart, with the baseline first.
pub fn comparison_document<M: Copy + Into<AnyMetric> + Serialize>(
    comparison: &Comparison<M>,
    sides: &[&Side],
) -> Document {
    let overlays = sides.first().map(|_| chart::overlays(sides));
    full(comparison, describe, overlays.unwrap_or_default())
}

/// Like [`comparison_document`], for the samples of digests, which know every key of their scenarios.
pub fn digests_document<M: Copy + Into<AnyMetric> + Serialize>(
    comparison: &Comparison<M>,
    digests: Vec<SideDigest>,
) -> Document {
    let configs = digests.iter().map(|digest| digest.config.as_ref());
    let faults: Vec<_> = configs
        .map(|config| {
            config
                .map(|config| config.faults.clone())
                .unwrap_or_default()
        })
        .collect();
    let samples: Vec<Side> = digests.into_iter().map(SideDigest::into_sample).collect();
    let sides: Vec<&Side> = samples.iter().collect();
    let overlays = sides
        .first()
        .map(|_| chart::overlays_with_faults(&sides, &faults));
    full(comparison, describe, overlays.unwrap_or_default())
}

/// A row's title, and the metric whose unit and direction it has.
type Describe<M> = fn(&M) -> (String, Metric);

fn describe<M: Copy + Into<AnyMetric>>(metric: &M) -> (String, Metric) {
    let metric: AnyMetric = (*metric).into();
    (metric.title().to_owned(), metric.kind())
}

pub(super) fn full<M: Serialize>(
    comparison: &Comparison<M>,
    describe: Describe<M>,
    charts: Vec<Chart>,
) -> Document {
    let mut document = findings(comparison, describe);
    document.push_charts(changes(comparison, describe).into_iter().chain(charts));
    document.push_detail(Block::Heading("Reference".to_owned()));
    document.push_detail(Block::glossary(GLOSSARY));
    let json = Block::Code(crate::file::to_json(comparison));
    document.push_detail(Block::folded("The comparison as JSON", json));
    document
}

fn findings<M>(comparison: &Comparison<M>, describe: Describe<M>) -> Document {
    let mut document = Document::new(format!("Comparison with {}", side(&comparison.baseline)));
    document.push_detail(Block::Title("Comparison".to_owned()));
    for candidate in &comparison.candidates {
        document.push(banner(&comparison.baseline, candidate));
        let mut rows: Vec<_> = candidate.rows.iter().collect();
        let mut notes: Vec<_> = candidate
            .notes
            .iter()
            .map(|note| Line::note(note.as_str()))
            .collect();
        if rows.len() > MAX_ROWS {
            let all = table("All metrics", &rows, describe).folded();
            rows.retain(|row| row.finding != Finding::Same);
            rows.sort_by_key(|row| (!row.judged, row.finding != Finding::Worse));
            rows.truncate(MAX_ROWS);
            let (shown, total) = (rows.len(), candidate.rows.len());
            notes.push(Line::note(format!(
                "{shown} of {total} rows are shown; --json and --out have all"
            )));
            document.push(table("", &rows, describe));
            document.push_detail(all);
        } else {
            document.push(table("", &rows, describe));
        }
        let rule = format!(
            "judged by the metrics marked *, with {} confidence and {} tolerance",
            percent(comparison.confidence),
            percent(comparison.tolerance),
        );
        document.push([vec![Line::new(rule)], notes].concat());
    }
    document
}

fn banner<M>(baseline: &SideSummary, candidate: &Candidate<M>) -> Banner {
    let tone = match candidate.finding {
        Finding::Better | Finding::Same => Tone::Good,
        Finding::Unclear => Tone::Notable,
        Finding::Worse => Tone::Bad,
    };
    let summary = &candidate.summary;
    let mut banner = Banner::new(
        &summary.name,
        tone,
        candidate.finding.as_str().to_uppercase(),
    );
    banner.subject.push(side(summary).into());
    banner.name_warnings(summary.warnings.iter().map(|warning| &*warning.code));
    banner
        .lines
        .push(Line::new(format!("against {}", side(baseline))));
    for (which, side) in [("candidate", summary), ("baseline", baseline)] {
        let warnings = side
            .warnings
            .iter()
            .map(|warning| warning.describe(side.runs));
        banner
            .lines
            .extend(warnings.map(|warning| Line::warning(format!("{which}: {warning}"))));
    }
    banner
}

/// `NAME (3 live runs)`.
fn side(summary: &SideSummary) -> String {
    let SideSummary { name, runs, .. } = summary;
    let noun = format!("{} run", summary.world.as_str());
    format!("{name} ({})", plural(*runs, &noun))
}

fn table<M>(title: &str, rows: &[&Row<M>], describe: Describe<M>) -> Table {
    let rows = rows.iter().map(|row| {
        let (name, kind) = describe(&row.metric);
        let tone = match row.finding {
            Finding::Same | Finding::Unclear => Tone::Plain,
            Finding::Better => Tone::Good,
            Finding::Worse => Tone::Bad,
        };
        let faster = row
            .chance_faster
            .map(|chance| format!("{} of messages faster", percent(chance)));
        vec![
            format!("{} {name}", if row.judged { '*' } else { ' ' }).into(),
            kind.format(row.baseline).into(),
            kind.format(row.candidate).into(),
            kind.format_change(row.change).into(),
            interval(kind, row.interval).into(),
            Text::new(tone, row.finding.as_str()),
            faster.unwrap_or_default().into(),
        ]
    });
    let headings = [
        "",
        "baseline",
        "candidate",
        "change",
        "interval",
        "finding",
        "",
    ];
    Table::new(title, &headings, rows)
}

/// Formats a confidence interval.
pub(super) fn interval(kind: Metric, interval: Option<[f64; 2]>) -> String {
    match interval {
        None => "none".to_owned(),
        Some([low, high]) if low < -0.99 && high > 99.0 => "too few runs".to_owned(),
        Some(ends) => {
            let [low, high] = ends.map(|end| kind.format_change(end));
            // A unit that both ends share is written once.
            match low.split_once(' ') {
                Some((number, unit)) if high.ends_with(unit) && number != "x" => {
                    format!("{number} to {high}")
                }
                _ => format!("{low} to {high}"),
            }
        }
    }
}

/// The change in each judged metric with its interval, unless there are too many to label.
fn changes<M>(comparison: &Comparison<M>, describe: Describe<M>) -> Option<Chart> {
    const MAX_METRICS: usize = 6;
    /// The share of a metric's width over which the candidates are spread.
    const SPREAD: f64 = 0.5;
    let title = |row: &Row<M>| describe(&row.metric).0;
    let mut names = Vec::new();
    let rows = comparison
        .candidates
        .iter()
        .flat_map(|candidate| &candidate.rows);
    for name in rows.filter(|row| row.judged).map(title) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    if !(1..=MAX_METRICS).contains(&names.len()) {
        return None;
    }
    let mut plot = Plot::new(
        Caption::new(
            "compare-changes",
            "Change in the judged metrics",
            &format!(
                "Against {}, with confidence intervals",
                side(&comparison.baseline)
            ),
            &format!("tidegate {}", comparison.tool_version),
        ),
        Scale::categories("", names.clone()),
        Scale::linear("Change", Unit::Fraction),
    );
    let count = comparison.candidates.len() as f64;
    for (index, candidate) in comparison.candidates.iter().enumerate() {
        let offset = ((index as f64 + 0.5) / count - 0.5) * SPREAD;
        let rows = candidate.rows.iter().filter_map(|row| {
            let position = names.iter().position(|name| *name == title(row))?;
            Some((position as f64 + offset, row))
        });
        let dots = rows.clone().map(|(x, row)| (x, row.change));
        plot.dots(&candidate.summary.name, &dots.collect::<Vec<_>>());
        let intervals = rows.filter_map(|(x, row)| row.interval.map(|[low, high]| (x, low, high)));
        // An interval from too few runs would flatten all others.
        plot.intervals(
            &intervals
                .filter(|(_, _, high)| *high <= 99.0)
                .collect::<Vec<_>>(),
        );
    }
    plot.threshold("tolerance", comparison.tolerance);
    plot.threshold("", -comparison.tolerance.max(f64::EPSILON));
    Some(plot.chart())
}
