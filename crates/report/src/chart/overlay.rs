//! Comparison charts, which overlay the runs of several sides in one colour per side.

use super::axis::Axis;
use super::canvas::Paint;
use super::kinds::{Latency, has_response_series, layer, rate_axis};
use super::lines::{Points, levels, moving_average, moving_maximum, nines_curve, rates};
use super::sparse::Cadence;
use super::{Chart, Panel, Shape, marks, offered};
use crate::text::{duration, printable, shortened_front};
use crate::{RunResult, Side};
use tidegate_scenario::Fault;

/// A colour for each side, the baseline first.
const PAINTS: [Paint; 6] = [
    Paint::Blue,
    Paint::Orange,
    Paint::Green,
    Paint::Purple,
    Paint::Red,
    Paint::Sky,
];
/// The maximum number of sides in one chart.
pub const MOST_SIDES: usize = PAINTS.len();
/// The maximum number of runs per side in a time chart.
const MAX_RUNS: usize = 8;
/// Width of the smoothing window, in buckets.
const SMOOTHED_BUCKETS: u64 = 10;

/// All comparison charts, for up to [`MOST_SIDES`] sides.
pub fn overlays(sides: &[&Side]) -> Vec<Chart> {
    let first_runs = sides.iter().map(|side| side.runs.first());
    let faults: Vec<_> = first_runs
        .map(|run| run.map(RunResult::scenario_faults).unwrap_or_default())
        .collect();
    overlays_with_faults(sides, &faults)
}

/// Like [`overlays`], given the faults of each side's first run.
pub(crate) fn overlays_with_faults(sides: &[&Side], faults: &[Vec<Fault>]) -> Vec<Chart> {
    vec![
        with_marks(throughput(sides), sides, faults),
        latency(sides),
        with_marks(latency_over_time(sides), sides, faults),
    ]
}

fn throughput(sides: &[&Side]) -> Chart {
    let window = smoothing_window(sides);
    let lines = lines(sides, |run| {
        moving_average(
            &rates(&run.series, &run.series.acknowledged, Cadence::of_acks(run)),
            window as f64,
        )
    });
    // The offered rate is drawn only if it is the same for every side.
    let mut firsts = sides.iter().filter_map(|side| side.runs.first());
    let offered = firsts
        .next()
        .filter(|baseline| firsts.all(|run| offered::is_same(baseline, run)))
        .and_then(offered::line);
    let drawn: Vec<_> = lines.iter().map(|(.., line)| line).collect();
    let (y, peak) = rate_axis(&drawn, offered.as_ref().map(|(_, line)| line));
    let label = format!("Acknowledged msg/s, {} moving average", duration(window));
    let mut panel = panel(&label, y, lines);
    panel.layers.extend(offered.map(|(label, line)| {
        layer(
            Some(label),
            Paint::Grey,
            Shape::Dashed(moving_average(&line, window as f64)),
        )
    }));
    panel.layers.extend(peak);
    frame(sides, "compare-throughput", "Throughput", panel)
}

fn latency_over_time(sides: &[&Side]) -> Chart {
    let [latency, _] = Latency::ranked(runs(sides).any(has_response_series));
    let window = smoothing_window(sides) / 2;
    let lines = lines(sides, |run| {
        let p99 = levels(&run.series, &latency.series(run).p99, |value| {
            value.map(|ns| ns as f64)
        });
        moving_maximum(&p99, window as f64)
    });
    let y = Axis::durations(y_values(&lines));
    let panel = panel(
        &format!("p99, {} moving maximum", duration(window)),
        y,
        lines,
    );
    let title = format!("{} over time", latency.title());
    frame(sides, "compare-latency-over-time", &title, panel)
}

fn latency(sides: &[&Side]) -> Chart {
    let [latency, _] = Latency::ranked(runs(sides).any(RunResult::is_open_loop));
    let mut samples = 0;
    let mut lines = Vec::new();
    for (side, paint) in sides.iter().zip(PAINTS) {
        let histogram = side.latencies(latency == Latency::Response);
        samples = samples.max(histogram.len());
        lines.push((Some(name(side)), paint, nines_curve(&histogram)));
    }
    let panel = panel(latency.title(), Axis::durations(y_values(&lines)), lines);
    Chart {
        x_label: "Percentile".to_owned(),
        x: Axis::percentiles(samples),
        ..frame(sides, "compare-latency", latency.title(), panel)
    }
}

fn runs<'a>(sides: &[&'a Side]) -> impl Iterator<Item = &'a RunResult> {
    sides.iter().flat_map(|side| &side.runs)
}

/// One window for all sides, so that runs with different bucket sizes look equally smooth.
fn smoothing_window(sides: &[&Side]) -> u64 {
    let bucket = runs(sides).map(|run| run.series.bucket_ns).max();
    bucket.unwrap_or(0).saturating_mul(SMOOTHED_BUCKETS)
}

/// A legend entry (for the first run of a side only), a colour and a line.
type Line = (Option<String>, Paint, Points);

/// One line per run, with one legend entry per side.
fn lines(sides: &[&Side], line: impl Fn(&RunResult) -> Points) -> Vec<Line> {
    let mut lines = Vec::new();
    for (side, paint) in sides.iter().zip(PAINTS) {
        for (index, run) in side.runs.iter().take(MAX_RUNS).enumerate() {
            let name = (index == 0).then(|| name(side));
            lines.push((name, paint, line(run)));
        }
    }
    lines
}

fn y_values(lines: &[Line]) -> impl Iterator<Item = f64> + Clone {
    lines
        .iter()
        .flat_map(|(.., points)| points)
        .filter_map(|(_, value)| *value)
}

fn panel(label: &str, y: Axis, lines: Vec<Line>) -> Panel {
    let is_empty = y_values(&lines).next().is_none();
    // The baseline is thicker, so that it stays visible under another line.
    let shape = |paint, points| {
        if paint == PAINTS[0] {
            Shape::Wide(points)
        } else {
            Shape::Line(points)
        }
    };
    let layers = lines
        .into_iter()
        .map(|(label, paint, points)| layer(label.as_deref(), paint, shape(paint, points)));
    Panel {
        label: label.to_owned(),
        y,
        layers: layers.collect(),
        empty: is_empty.then_some("These results contain no data for this chart."),
    }
}

/// The legend entry of a side. Names are usually paths, so the end is kept.
fn name(side: &Side) -> String {
    shortened_front(&printable(&side.name), 40).into_owned()
}

/// Adds the event marks of all sides to a time chart.
fn with_marks(mut chart: Chart, sides: &[&Side], faults: &[Vec<Fault>]) -> Chart {
    let firsts = sides.iter().zip(faults).zip(PAINTS);
    let firsts = firsts.filter_map(|((side, faults), paint)| {
        let result = side.runs.first()?;
        Some(marks::MarkedRun {
            result,
            faults,
            paint,
        })
    });
    chart.marks = marks::shared_marks(&firsts.collect::<Vec<_>>(), end(sides));
    if !chart.marks.is_empty() && sides.iter().any(|side| side.runs.len() > 1) {
        let note = "; faults and leader changes are from the first run of each side";
        chart.subtitle.push_str(note);
    }
    chart
}

/// The duration of the longest run.
fn end(sides: &[&Side]) -> u64 {
    let ends = runs(sides).map(|run| run.series.end_ns.max(run.duration_ns));
    ends.max().unwrap_or(0)
}

fn frame(sides: &[&Side], name: &'static str, title: &str, panel: Panel) -> Chart {
    let end = end(sides);
    let counts = sides.iter().map(|side| side.runs.len().to_string());
    Chart {
        name,
        title: format!("{title}: comparison"),
        subtitle: format!(
            "Runs per side: {}; longest run {}",
            counts.collect::<Vec<_>>().join(", "),
            duration(end)
        ),
        footer: format!("tidegate {}", env!("CARGO_PKG_VERSION")),
        x_label: "Elapsed time".to_owned(),
        x: Axis::time(end),
        marks: Vec::new(),
        panels: vec![panel],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chart::axis::Kind;
    use crate::chart::canvas::width_of;
    use crate::chart::layout::{AXIS_FONT, LEGEND_FONT, MARGIN, RIGHT, SWATCH};
    use crate::synthetic::faulty_result;

    fn side(name: &str, runs: usize) -> Side {
        Side {
            name: name.to_owned(),
            runs: vec![faulty_result(); runs],
        }
    }

    #[test]
    fn only_time_charts_show_faults() {
        let sides = [side("one", 1), side("other", 2)];
        let sides: Vec<&Side> = sides.iter().collect();
        for chart in overlays(&sides) {
            let is_over_time = chart.x.kind == Kind::Time;
            let mut cuts = chart.marks.iter().filter(|mark| mark.label == "link cut");
            // A fault that both sides share is drawn once, in the fault colour.
            assert_eq!(cuts.next().is_some(), is_over_time, "{}", chart.name);
            assert!(cuts.next().is_none());
            let noted = chart.subtitle.contains("first run of each");
            assert_eq!(noted, is_over_time, "{}", chart.subtitle);
        }
    }

    #[test]
    fn legend_fits_any_number_of_sides() {
        let long = side("results/after/steady-rate-of-many-publishers-sim", 1);
        for count in 2..=MOST_SIDES {
            for chart in overlays(&vec![&long; count]) {
                let layout = chart.layout();
                let frame = &layout.frames[0];
                assert!(frame.legend.len() >= count);
                let mut previous = (MARGIN + width_of(&frame.title, AXIS_FONT), frame.title_y);
                for entry in &frame.legend {
                    let (x, y) = entry.at;
                    assert!(x > previous.0 || y > previous.1, "{count}");
                    previous = (x + SWATCH + width_of(&entry.text, LEGEND_FONT), y);
                    assert!(previous.0 <= RIGHT && y < frame.area.top, "{count}");
                }
            }
        }
    }
}
