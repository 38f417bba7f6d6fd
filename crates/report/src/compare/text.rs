//! Terminal output of a comparison: the finding first, then each metric.
//!
//! The caller decides whether to use colour.

use std::fmt::Write as _;

use super::{AnyMetric, Candidate, Comparison, Finding, Row, SideSummary};
use crate::paint::Painter;
use crate::text::{percent, printable};

/// Renders a comparison for the terminal.
pub fn comparison_table<M: Copy + Into<AnyMetric>>(
    comparison: &Comparison<M>,
    colour: bool,
) -> String {
    let paint = Painter { colour };
    let codes = |side: &SideSummary| {
        paint.warning_codes(side.warnings.iter().map(|warning| &*warning.code))
    };
    let mut text = String::new();
    for candidate in &comparison.candidates {
        if !text.is_empty() {
            text.push('\n');
        }
        // Writing to memory does not fail.
        let _ = write!(
            text,
            "{}  {}{}\nagainst {}{}\n",
            badge(candidate.finding, paint),
            side(&candidate.summary),
            codes(&candidate.summary),
            side(&comparison.baseline),
            codes(&comparison.baseline),
        );
        for warning in warnings(comparison, candidate) {
            let _ = writeln!(
                text,
                "{}  {}",
                paint.notable("warning"),
                printable(&warning)
            );
        }
        put_rows(&mut text, candidate, paint);
        let _ = writeln!(
            text,
            "judged by the metrics marked *, with {} joint confidence and {} tolerance",
            percent(comparison.confidence),
            percent(comparison.tolerance),
        );
        for note in &candidate.notes {
            let _ = writeln!(text, "note   {}", printable(note));
        }
    }
    text
}

/// The warnings of a candidate and of the baseline, unescaped.
pub(super) fn warnings<M>(comparison: &Comparison<M>, candidate: &Candidate<M>) -> Vec<String> {
    let sides = [
        ("candidate", &candidate.summary),
        ("baseline", &comparison.baseline),
    ];
    let lines = sides.into_iter().flat_map(|(which, side)| {
        side.warnings
            .iter()
            .map(move |warning| format!("{which}: {}", warning.describe(side.runs)))
    });
    lines.collect()
}

/// `NAME (3 live runs)`.
pub(super) fn side(summary: &SideSummary) -> String {
    let ending = if summary.runs == 1 { "" } else { "s" };
    let (name, world) = (printable(&summary.name), summary.world.as_str());
    format!("{name} ({} {world} run{ending})", summary.runs)
}

fn put_rows<M: Copy + Into<AnyMetric>>(
    text: &mut String,
    candidate: &Candidate<M>,
    paint: Painter,
) {
    let _ = writeln!(
        text,
        "\n{:21} {:>12} {:>12} {:>9}   interval",
        "", "baseline", "candidate", "change"
    );
    for row in &candidate.rows {
        let mark = if row.judged { "*" } else { " " };
        let _ = writeln!(
            text,
            "{mark} {:19} {:>12} {:>12} {:>9}   {:18} {}{}",
            row.metric.into().title(),
            row.kind().format(row.baseline),
            row.kind().format(row.candidate),
            row.kind().format_change(row.change),
            interval(row),
            finding(row.finding, paint),
            effect(row),
        );
    }
}

/// Formats the confidence interval.
pub(super) fn interval<M: Copy + Into<AnyMetric>>(row: &Row<M>) -> String {
    match row.interval {
        None => "none".to_owned(),
        Some([low, high]) if low < -0.99 && high > 99.0 => "too few runs".to_owned(),
        Some(ends) => {
            let [low, high] = ends.map(|end| row.kind().format_change(end));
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

/// Formats the effect sizes.
pub(super) fn effect<M>(row: &Row<M>) -> String {
    let mut parts = Vec::new();
    if let Some(g) = row.hedges_g {
        parts.push(format!("g {g:.2}"));
    }
    if let Some(chance) = row.chance_faster {
        parts.push(format!("{} of messages faster", percent(chance)));
    }
    if parts.is_empty() {
        String::new()
    } else {
        format!("  ({})", parts.join(", "))
    }
}

fn badge(finding: Finding, paint: Painter) -> String {
    let word = finding.as_str().to_uppercase();
    match finding {
        Finding::Better | Finding::Same => paint.good(&word),
        Finding::Unclear => paint.notable(&word),
        Finding::Worse => paint.bad(&word),
    }
}

fn finding(finding: Finding, paint: Painter) -> String {
    let word = finding.as_str();
    match finding {
        Finding::Same | Finding::Unclear => word.to_owned(),
        Finding::Better => paint.good(word),
        Finding::Worse => paint.bad(word),
    }
}
