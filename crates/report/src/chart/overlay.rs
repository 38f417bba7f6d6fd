//! Charts that lay several sides of runs over one another, each in a colour of its own.

use super::axis::{Axis, Kind};
use super::canvas::Paint;
use super::kinds::{layer, values};
use super::lines::{Points, levels, nines_curve, rates};
use super::{Chart, Panel, Shape, marks};
use crate::text::{duration, printable, shortened_front};
use crate::{RunResult, Side};

/// A colour for each side, the baseline first.
const PAINTS: [Paint; 6] = [
    Paint::Blue,
    Paint::Orange,
    Paint::Green,
    Paint::Purple,
    Paint::Red,
    Paint::Sky,
];
/// Most sides that a chart tells apart.
pub const MOST_SIDES: usize = PAINTS.len();
/// Runs of a side that are drawn over time.
const RUNS: usize = 8;

/// Every chart of these sides, at most [`MOST_SIDES`].
pub fn overlays(sides: &[&Side]) -> Vec<Chart> {
    vec![throughput(sides), latency(sides), latency_over_time(sides)]
}

fn throughput(sides: &[&Side]) -> Chart {
    let lines = lines(sides, |run| rates(&run.series, &run.series.acknowledged));
    let y = Axis::from_zero(Kind::Number, of_lines(&lines));
    let panel = panel("messages acknowledged per second", y, lines);
    over_time(sides, "compare-throughput", "Throughput", panel)
}

fn latency_over_time(sides: &[&Side]) -> Chart {
    let lines = lines(sides, |run| {
        let p99 = &run.series.ack_latency_ns.p99;
        levels(&run.series, p99, |value| value.map(|ns| ns as f64))
    });
    let y = Axis::durations(of_lines(&lines).collect::<Vec<_>>().into_iter());
    let panel = panel("99 % of the acks of a moment within, from send", y, lines);
    over_time(
        sides,
        "compare-latency-over-time",
        "Ack latency over time",
        panel,
    )
}

fn latency(sides: &[&Side]) -> Chart {
    let mut most = 1;
    let mut drawn = Vec::new();
    for (side, paint) in sides.iter().zip(PAINTS) {
        let histogram = side.latencies(false);
        most = most.max(histogram.len());
        let name = name(side, sides.len());
        drawn.push((Some(name), paint, nines_curve(&histogram)));
    }
    let y = Axis::durations(of_lines(&drawn).collect::<Vec<_>>().into_iter());
    let panel = panel("ack latency from send", y, drawn);
    Chart {
        x_label: "Percentile".to_owned(),
        x: Axis::percentiles(most),
        ..frame(sides, "compare-latency", "Ack latency", panel)
    }
}

/// A line with its colour, and its name in the legend where it is the first of its side.
type Line = (Option<String>, Paint, Points);

/// A line for each run, named once for each side.
fn lines(sides: &[&Side], line: impl Fn(&RunResult) -> Points) -> Vec<Line> {
    let mut lines = Vec::new();
    for (side, paint) in sides.iter().zip(PAINTS) {
        for (index, run) in side.runs.iter().take(RUNS).enumerate() {
            let name = (index == 0).then(|| name(side, sides.len()));
            lines.push((name, paint, line(run)));
        }
    }
    lines
}

fn of_lines(lines: &[Line]) -> impl Iterator<Item = f64> + '_ {
    lines
        .iter()
        .flat_map(|(_, _, points)| values(std::slice::from_ref(&points)).collect::<Vec<_>>())
}

fn panel(unit: &str, y: Axis, lines: Vec<Line>) -> Panel {
    let nothing = lines.iter().all(|(_, _, points)| points.is_empty());
    // The baseline is wide, so that it shows where another lies on it.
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
        label: unit.to_owned(),
        y,
        layers: layers.collect(),
        empty: nothing.then_some("Nothing was measured, or not kept."),
    }
}

/// What a legend calls one of so many sides: as long as all of them have room beside the unit, which is that of some
/// 94 letters, of which each side takes seven for its line and the space around.
fn name(side: &Side, sides: usize) -> String {
    let most = (94 / sides.max(1)).saturating_sub(7).min(28);
    shortened_front(&printable(&side.name), most).into_owned()
}

/// A chart over time, with what happened to the sides.
fn over_time(sides: &[&Side], name: &'static str, what: &str, panel: Panel) -> Chart {
    let mut chart = frame(sides, name, what, panel);
    let firsts = sides.iter().zip(PAINTS);
    let firsts = firsts.filter_map(|(side, paint)| Some((side.runs.first()?, paint)));
    chart.marks = marks::of_several(&firsts.collect::<Vec<_>>(), end(sides));
    if !chart.marks.is_empty() && sides.iter().any(|side| side.runs.len() > 1) {
        let whose = "; faults and leaders are those of the first run of each";
        chart.subtitle.push_str(whose);
    }
    chart
}

/// When the longest run was over.
fn end(sides: &[&Side]) -> u64 {
    let runs = sides.iter().flat_map(|side| &side.runs);
    let ends = runs.map(|run| run.series.end_ns.max(run.duration_ns));
    ends.max().unwrap_or(0)
}

fn frame(sides: &[&Side], name: &'static str, what: &str, panel: Panel) -> Chart {
    let end = end(sides);
    let counts = sides.iter().map(|side| side.runs.len().to_string());
    Chart {
        name,
        title: format!("{what}, {} sides", sides.len()),
        subtitle: format!(
            "runs of each: {}; the longest took {}",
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
    use crate::chart::canvas::{bold, plain, width_of};
    use crate::synthetic::trouble;

    fn side(name: &str, runs: usize) -> Side {
        Side {
            name: name.to_owned(),
            runs: vec![trouble(); runs],
        }
    }

    #[test]
    fn charts_over_time_have_the_faults_of_their_sides_and_the_others_have_none() {
        let sides = [side("one", 1), side("other", 2)];
        let sides: Vec<&Side> = sides.iter().collect();
        for chart in overlays(&sides) {
            let is_over_time = chart.x.kind == Kind::Time;
            let mut cuts = chart.marks.iter().filter(|mark| mark.label == "link cut");
            // The same for both: one band, in the colour of faults.
            assert_eq!(cuts.next().is_some(), is_over_time, "{}", chart.name);
            assert!(cuts.next().is_none());
            let told = chart.subtitle.contains("first run of each");
            assert_eq!(told, is_over_time, "{}", chart.subtitle);
        }
    }

    #[test]
    fn the_names_of_any_number_of_sides_have_room_beside_the_unit() {
        let long = side("results/after/steady-rate-of-many-publishers-sim", 1);
        for count in 2..=MOST_SIDES {
            let legend = width_of(&name(&long, count), plain(12.0, Paint::Ink)) + 44.0;
            for unit in [
                "99 % of the acks of a moment within, from send, ms",
                "messages acknowledged per second",
            ] {
                let unit = width_of(unit, bold(12.0, Paint::Muted));
                // From the left edge of titles to the right one of the plot.
                assert!(unit + legend * count as f64 <= 908.0, "{count}");
            }
        }
    }
}
