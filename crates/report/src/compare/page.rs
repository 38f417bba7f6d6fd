//! The self-contained HTML report of a comparison: findings, metrics with intervals, and overlaid
//! charts.
//!
//! Like a run's report, it loads nothing, runs no scripts and escapes untrusted text.

use std::fmt::Write as _;

use serde::Serialize;

use super::text::{effect, interval, side, warnings};
use super::{AnyMetric, Candidate, Comparison, Finding, Row, Side};
use crate::chart::{self, ChartError};
use crate::escape_html;
use crate::html::{close, escape_lines, list, open, put};
use crate::text::percent;

/// Width of the drawn intervals.
const WIDTH: f64 = 150.0;

/// Renders a comparison as HTML. The baseline comes first in `sides`.
///
/// # Errors
/// A chart cannot be drawn.
pub fn comparison_page<M: Copy + Into<AnyMetric> + Serialize>(
    comparison: &Comparison<M>,
    sides: &[&Side],
) -> Result<String, ChartError> {
    let baseline = escape_html(&side(&comparison.baseline));
    let mut page = String::with_capacity(64 << 10);
    open(&mut page, &format!("comparison with {baseline}"));
    put!(
        page,
        "<h1>Comparison</h1>\n<p>Baseline: <b>{baseline}</b>.</p>\n"
    );
    for candidate in &comparison.candidates {
        verdict(&mut page, candidate, comparison);
        figures(&mut page, candidate, comparison.tolerance);
    }
    page.push_str("<h2>Charts</h2>\n");
    for chart in chart::overlays(sides) {
        put!(page, "<div class=\"chart\">\n{}</div>\n", chart.svg()?);
    }
    page.push_str(HOW_TO_READ);
    whole_document(&mut page, comparison);
    close(&mut page);
    Ok(page)
}

const HOW_TO_READ: &str = "<h2>How to read this</h2>\n<dl>\n\
<dt>Change</dt><dd>In percent of the baseline, or in percentage points (pp) for fractions. Several \
runs are combined by geometric mean, or by arithmetic mean for fractions.</dd>\n\
<dt>Interval</dt><dd>The confidence interval of the change, corrected so that those of all judged \
metrics hold jointly. With several runs per side it is Welch's interval. With one run per side it \
is a block bootstrap of time slices, which excludes variance between runs.</dd>\n\
<dt>Better, worse</dt><dd>The change is beyond the tolerance, and the interval is on that side of zero. \
<b>Same</b>: the whole interval is within the tolerance. <b>Unclear</b>: neither. A candidate is \
also worse if more of its runs fail, do not carry the load or lose acknowledged messages.</dd>\n\
<dt>g</dt><dd>Hedges' g: the change in standard deviations from run to run. 0.2 is small, 0.8 is \
large.</dd>\n</dl>\n";

fn verdict<M>(page: &mut String, candidate: &Candidate<M>, comparison: &Comparison<M>) {
    let tone = match candidate.finding {
        Finding::Better | Finding::Same => "good",
        Finding::Unclear => "notable",
        Finding::Worse => "bad",
    };
    put!(
        page,
        "<section class=\"verdict {tone}\">\n<strong>{}</strong> {}\n<p>Judged by the metrics \
         marked *, with {} joint confidence and {} tolerance.</p>\n",
        candidate.finding.as_str(),
        escape_html(&side(&candidate.summary)),
        percent(comparison.confidence),
        percent(comparison.tolerance),
    );
    let warnings = warnings(comparison, candidate);
    list(
        page,
        warnings
            .iter()
            .map(|warning| format!("<b>Warning</b> for the {}", escape_html(warning))),
    );
    list(page, candidate.notes.iter().map(|note| escape_html(note)));
    page.push_str("</section>\n");
}

fn figures<M: Copy + Into<AnyMetric>>(page: &mut String, candidate: &Candidate<M>, tolerance: f64) {
    page.push_str(
        "<div class=\"scroll\"><table>\n<tr><th></th><th class=\"number\">baseline</th>\
         <th class=\"number\">candidate</th><th class=\"number\">change</th><th>interval</th><th></th>\
         <th>finding</th></tr>\n",
    );
    let reach = reach(&candidate.rows, tolerance);
    for row in &candidate.rows {
        put!(
            page,
            "<tr><td class=\"moment\">{}{}</td><td class=\"number\">{}</td><td class=\"number\">{}</td>\
             <td class=\"number\">{}</td><td class=\"moment\">{}</td><td>{}</td><td>{}{}</td></tr>\n",
            row.metric.into().title(),
            if row.judged { " *" } else { "" },
            row.kind().format(row.baseline),
            row.kind().format(row.candidate),
            row.kind().format_change(row.change),
            interval(row),
            drawn(row, reach, row.kind().tolerated(tolerance)),
            row.finding.as_str(),
            effect(row),
        );
    }
    page.push_str("</table></div>\n");
}

/// The half-width of the interval plots, chosen to fit the judged metrics.
fn reach<M>(rows: &[Row<M>], tolerance: f64) -> f64 {
    let ends = rows.iter().filter(|row| row.judged);
    let ends = ends.flat_map(|row| row.interval.into_iter().flatten().chain([row.change]));
    ends.map(f64::abs)
        .fold(tolerance * 2.0, f64::max)
        .clamp(0.01, 2.0)
}

/// Plots an interval with zero in the middle and the tolerance shaded.
fn drawn<M: Copy + Into<AnyMetric>>(row: &Row<M>, reach: f64, tolerance: f64) -> String {
    let at = |change: f64| {
        let part = (change / reach).clamp(-1.0, 1.0);
        (part + 1.0) / 2.0 * WIDTH
    };
    let mut svg = format!(
        "<svg width=\"{WIDTH}\" height=\"18\" role=\"img\" aria-label=\"{}\"><rect x=\"{:.1}\" y=\"2\" \
         width=\"{:.1}\" height=\"14\" fill=\"#8A96A3\" opacity=\"0.25\"/><path d=\"M{:.1} 0V18\" \
         stroke=\"#8A96A3\"/>",
        interval(row),
        at(-tolerance),
        at(tolerance) - at(-tolerance),
        at(0.0),
    );
    let colour = match row.finding {
        Finding::Better => "#00966E",
        Finding::Worse => "#D13F2E",
        Finding::Same | Finding::Unclear => "#0068B2",
    };
    if let Some([low, high]) = row.interval {
        put!(
            svg,
            "<path d=\"M{:.1} 9H{:.1}\" stroke=\"{colour}\" stroke-width=\"3\"/>",
            at(low),
            at(high)
        );
    }
    put!(
        svg,
        "<circle cx=\"{:.1}\" cy=\"9\" r=\"4\" fill=\"{colour}\"/></svg>",
        at(row.change)
    );
    svg
}

fn whole_document<M: Serialize>(page: &mut String, comparison: &Comparison<M>) {
    let json = serde_json::to_string_pretty(comparison)
        .expect("comparisons have only string keys, so they serialise");
    put!(
        page,
        "<details><summary>The comparison as JSON</summary>\n<pre>{}</pre></details>\n",
        escape_lines(&json)
    );
}
