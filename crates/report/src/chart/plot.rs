//! Line and scatter plots of arbitrary data.

use super::axis::{Axis, Kind, extent};
use super::canvas::Paint;
use super::kinds::layer;
use super::lines::Points;
use super::{Chart, Layer, Mark, Panel, Shape};
use crate::text::printable;

/// Line colours. Red is reserved for thresholds and grey for references.
const PALETTE: [Paint; 8] = [
    Paint::Blue,
    Paint::Orange,
    Paint::Green,
    Paint::Purple,
    Paint::Sky,
    Paint::Pink,
    Paint::Brown,
    Paint::Olive,
];
/// Lines with more points than this are drawn without dots.
const MAX_DOTS: usize = 40;
/// The share of a category's width that its bars fill.
const BAR_GROUP_WIDTH: f64 = 0.8;

/// How values are formatted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unit {
    /// A count or rate, such as `12.5k`.
    Count,
    /// A duration, such as `1.25 ms`.
    Nanoseconds,
    /// A size, such as `4 KiB`.
    Bytes,
    /// A fraction, shown as a percentage.
    Fraction,
}

impl Unit {
    pub(super) const fn kind(self) -> Kind {
        match self {
            Self::Count => Kind::Number,
            Self::Nanoseconds => Kind::Duration,
            Self::Bytes => Kind::Bytes,
            Self::Fraction => Kind::Percent,
        }
    }
}

/// The title and type of an axis. Its range is derived from the data.
#[derive(Clone, Debug)]
pub struct Scale {
    label: String,
    spacing: Spacing,
}

#[derive(Clone, Debug)]
enum Spacing {
    Automatic(Unit),
    Linear(Unit),
    Categories(Vec<String>),
}

impl Scale {
    /// Linear from zero, or logarithmic if the data is positive and spans more than a factor of 20.
    pub fn new(label: &str, unit: Unit) -> Self {
        Self::with(label, Spacing::Automatic(unit))
    }

    /// Always linear from zero.
    pub fn linear(label: &str, unit: Unit) -> Self {
        Self::with(label, Spacing::Linear(unit))
    }

    /// Evenly spaced names. A value on this axis is an index into `names`.
    pub fn categories(label: &str, names: Vec<String>) -> Self {
        Self::with(label, Spacing::Categories(printable_names(names)))
    }

    fn with(label: &str, spacing: Spacing) -> Self {
        Self {
            label: printable(label).into_owned(),
            spacing,
        }
    }
}

/// A scale and the values that it must cover.
#[derive(Clone, Debug)]
struct Dimension {
    scale: Scale,
    data: Vec<f64>,
    /// Error bars, spans and references. Unlike data, they do not rule out a logarithmic axis by reaching zero.
    guides: Vec<f64>,
}

impl Dimension {
    fn axis(&self) -> Axis {
        let (unit, linear) = match &self.scale.spacing {
            Spacing::Categories(names) => return Axis::categories(names.clone()),
            Spacing::Linear(unit) => (unit, true),
            Spacing::Automatic(unit) => (unit, self.data.iter().any(|value| *value <= 0.0)),
        };
        let kind = match unit {
            Unit::Count if self.data.iter().any(|value| value.fract() != 0.0) => Kind::Decimal,
            _ => unit.kind(),
        };
        let has_negatives = self.data.iter().any(|value| *value < 0.0);
        let values = self
            .data
            .iter()
            .chain(&self.guides)
            .copied()
            .filter(|value| value.is_finite() && (has_negatives || *value > 0.0));
        if linear {
            return Axis::from_zero(kind, values);
        }
        let mut axis = Axis::automatic(kind, values.clone());
        if axis.logarithmic {
            // Swept values tend to be round, so padding to the next round number would waste a whole step.
            let (min, max) = extent(values);
            (axis.low, axis.high) = (axis.low.max(min / 1.3), axis.high.min(max * 1.3));
        }
        axis
    }
}

/// The name of a chart and the text around it.
#[derive(Clone, Debug)]
pub struct Caption {
    name: &'static str,
    title: String,
    subtitle: String,
    footer: String,
}

impl Caption {
    /// `name` becomes [`Chart::name`]. A long subtitle wraps; a long title or footer is truncated.
    pub fn new(name: &'static str, title: &str, subtitle: &str, footer: &str) -> Self {
        let [title, subtitle, footer] =
            [title, subtitle, footer].map(|text| printable(text).into_owned());
        Self {
            name,
            title,
            subtitle,
            footer,
        }
    }

    pub(super) fn chart(self, x_label: String, x: Axis, panel: Panel) -> Chart {
        Chart {
            name: self.name,
            title: self.title,
            subtitle: self.subtitle,
            footer: self.footer,
            x_label,
            x,
            marks: Vec::new(),
            panels: vec![panel],
        }
    }
}

/// Builds a line or scatter plot.
///
/// Non-finite points are skipped. A series with an empty label is left out of the legend.
#[derive(Clone, Debug)]
pub struct Plot {
    caption: Caption,
    x: Dimension,
    y: Dimension,
    lines: usize,
    layers: Vec<Layer>,
    references: Vec<(String, Vec<(f64, f64)>)>,
    thresholds: Vec<(String, f64)>,
    highlights: Vec<(f64, f64, String)>,
    marks: Vec<Mark>,
}

impl Plot {
    /// An empty plot.
    pub fn new(caption: Caption, x: Scale, y: Scale) -> Self {
        let [x, y] = [x, y].map(|scale| Dimension {
            scale,
            data: Vec::new(),
            guides: Vec::new(),
        });
        Self {
            caption,
            x,
            y,
            lines: 0,
            layers: Vec::new(),
            references: Vec::new(),
            thresholds: Vec::new(),
            highlights: Vec::new(),
            marks: Vec::new(),
        }
    }

    /// Adds a line in the next of eight colours. A non-finite point leaves a gap.
    pub fn line(&mut self, label: &str, points: &[(f64, f64)]) {
        self.lines += 1;
        let line = points
            .iter()
            .map(|point| (point.0, is_finite(point).then_some(point.1)));
        let line: Points = line.collect();
        let is_hidden =
            |layer: &Layer| matches!(&layer.shape, Shape::Line(other) if coincide(other, &line));
        // A line that covers another is dashed, so that both show.
        let shape = if self.layers.iter().any(is_hidden) {
            Shape::Dashed(line)
        } else {
            Shape::Line(line)
        };
        self.layers.push(labelled(label, self.paint(), shape));
        let dots = self.cover(points);
        if dots.len() <= MAX_DOTS {
            self.layers
                .push(layer(None, self.paint(), Shape::Dots(dots)));
        }
    }

    /// Adds unconnected points in the next line colour.
    pub fn dots(&mut self, label: &str, points: &[(f64, f64)]) {
        self.lines += 1;
        let dots = self.cover(points);
        self.layers
            .push(labelled(label, self.paint(), Shape::Dots(dots)));
    }

    /// Adds a group of bars per category, with a bar for each series that has a value there.
    pub fn grouped_bars(&mut self, series: &[(&str, Vec<Option<f64>>)]) {
        let width = BAR_GROUP_WIDTH / series.len() as f64;
        for (index, (label, values)) in series.iter().enumerate() {
            let offset = index as f64 * width - BAR_GROUP_WIDTH / 2.0;
            let corners = values.iter().enumerate();
            let corners = corners.filter_map(|(x, value)| Some((x as f64 + offset, (*value)?)));
            let corners = self.cover(&corners.collect::<Vec<_>>()).into_iter();
            let bars = corners.map(|(x, height)| (x, x + width, height)).collect();
            self.lines += 1;
            self.layers
                .push(labelled(label, self.paint(), Shape::Bars(bars)));
        }
    }

    /// Adds `(x, low, high)` error bars in the colour of the last line.
    pub fn intervals(&mut self, intervals: &[(f64, f64, f64)]) {
        let mut intervals = intervals.to_vec();
        intervals
            .retain(|(x, low, high)| x.is_finite() && is_finite(&(*low, *high)) && low != high);
        for (x, low, high) in &intervals {
            self.x.data.push(*x);
            self.y.guides.extend([low, high]);
        }
        self.layers
            .push(layer(None, self.paint(), Shape::Intervals(intervals)));
    }

    /// Adds a grey dashed curve, such as an ideal or a fitted model.
    pub fn reference(&mut self, label: &str, points: &[(f64, f64)]) {
        let points: Vec<_> = points.iter().copied().filter(is_finite).collect();
        self.x.guides.extend(points.iter().map(|point| point.0));
        self.y.guides.extend(points.iter().map(|point| point.1));
        self.references.push((label.to_owned(), points));
    }

    /// Adds muted dots.
    pub fn scatter(&mut self, label: &str, points: &[(f64, f64)]) {
        let dots = self.cover(points);
        self.layers
            .push(labelled(label, Paint::Grey, Shape::Dots(dots)));
    }

    /// Adds a red dashed horizontal line, and extends the axis to include it.
    pub fn threshold(&mut self, label: &str, y: f64) {
        if y.is_finite() {
            self.y.data.push(y);
            self.thresholds.push((label.to_owned(), y));
        }
    }

    /// Shades a horizontal range in light green.
    pub fn x_range(&mut self, label: &str, from: f64, to: f64) {
        if is_finite(&(from, to)) {
            self.x.guides.extend([from, to]);
            self.marks.push(Mark {
                from: from.min(to),
                until: Some(from.max(to)),
                label: printable(label).into_owned(),
                paint: Paint::Green,
            });
        }
    }

    /// Marks a position with a labelled vertical line, and extends the axis to include it.
    pub fn x_line(&mut self, label: &str, x: f64) {
        if x.is_finite() {
            self.x.data.push(x);
            self.marks.push(Mark {
                from: x,
                until: None,
                label: printable(label).into_owned(),
                paint: Paint::Ink,
            });
        }
    }

    /// Adds a prominent labelled point.
    pub fn highlight(&mut self, label: &str, x: f64, y: f64) {
        for (x, y) in self.cover(&[(x, y)]) {
            self.highlights.push((x, y, printable(label).into_owned()));
        }
    }

    /// Fits the axes to the data and returns the chart.
    pub fn chart(self) -> Chart {
        let (x, y) = (self.x.axis(), self.y.axis());
        let is_empty = self.x.data.is_empty() && self.y.guides.is_empty();
        let references = self.references.iter().map(|(label, points)| {
            labelled(
                label,
                Paint::Grey,
                Shape::Dashed(interpolated(points, &x, &y)),
            )
        });
        let thresholds = self.thresholds.iter().map(|(label, y)| {
            labelled(
                label,
                Paint::Red,
                Shape::Dashed(vec![(x.low, Some(*y)), (x.high, Some(*y))]),
            )
        });
        let highlights = layer(None, Paint::Ink, Shape::Highlights(self.highlights));
        let layers = references
            .chain(self.layers)
            .chain(thresholds)
            .chain([highlights])
            .collect();
        let panel = Panel {
            label: self.y.scale.label,
            y,
            layers,
            empty: is_empty.then_some("No data."),
        };
        Chart {
            marks: self.marks,
            ..self.caption.chart(self.x.scale.label, x, panel)
        }
    }

    /// The colour of the last line.
    fn paint(&self) -> Paint {
        PALETTE[self.lines.saturating_sub(1) % PALETTE.len()]
    }

    /// Extends both axes to the finite `points`, and returns them.
    fn cover(&mut self, points: &[(f64, f64)]) -> Vec<(f64, f64)> {
        let points: Vec<_> = points.iter().copied().filter(is_finite).collect();
        self.x.data.extend(points.iter().map(|point| point.0));
        self.y.data.extend(points.iter().map(|point| point.1));
        points
    }
}

/// Subdivides a curve and clips it to the axes, because a straight segment bends on a logarithmic axis.
fn interpolated(points: &[(f64, f64)], x_axis: &Axis, y_axis: &Axis) -> Points {
    let steps = 256_usize.div_ceil(points.len().max(1));
    let curve = points.windows(2).flat_map(|pair| {
        let ((x0, y0), (x1, y1)) = (pair[0], pair[1]);
        (0..=steps).map(move |step| {
            // Sample more densely at the start, which a logarithmic axis stretches.
            let t = (step as f64 / steps as f64).powi(3);
            let (x, y) = (x0 + (x1 - x0) * t, y0 + (y1 - y0) * t);
            (x, (x >= x_axis.low && y >= y_axis.low).then_some(y))
        })
    });
    curve.collect()
}

/// Whether two lines of several points are within 1 % of each other throughout.
fn coincide(one: &Points, other: &Points) -> bool {
    let is_near = |a: f64, b: f64| (a - b).abs() <= 0.01 * a.abs();
    let mut pairs = one.iter().zip(other);
    one.len() == other.len()
        && one.len() > 1
        && pairs.all(|(a, b)| a.0 == b.0 && a.1.zip(b.1).is_some_and(|(a, b)| is_near(a, b)))
}

fn labelled(label: &str, paint: Paint, shape: Shape) -> Layer {
    layer(
        (!label.is_empty()).then_some(&*printable(label)),
        paint,
        shape,
    )
}

fn is_finite((x, y): &(f64, f64)) -> bool {
    x.is_finite() && y.is_finite()
}

pub(super) fn printable_names(names: Vec<String>) -> Vec<String> {
    names
        .into_iter()
        .map(|name| printable(&name).into_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chart::HeatMap;

    fn plot(unit: Unit) -> Plot {
        Plot::new(
            Caption::new("plot", "", "", ""),
            Scale::new("x", unit),
            Scale::new("y", unit),
        )
    }

    #[test]
    fn only_wide_positive_data_gets_a_logarithmic_axis() {
        for (low, logarithmic) in [(1.0, true), (50.0, false), (0.0, false)] {
            let mut plot = plot(Unit::Count);
            plot.line("", &[(1.0, low), (2.0, 100.0)]);
            plot.intervals(&[(2.0, -5.0, 205.0)]);
            plot.threshold("SLO", 500.0);
            let chart = plot.chart();
            let y = &chart.panels[0].y;
            assert_eq!(y.logarithmic, logarithmic, "{low}");
            assert!((0.0..=low).contains(&y.low) && y.high > 500.0);
            assert_eq!(chart.layout().frames[0].legend.len(), 1);
        }
    }

    #[test]
    fn sizes_have_binary_ticks() {
        let mut plot = plot(Unit::Bytes);
        plot.scatter("", &[(256.0, 1.0), (16_384.0, 1.0)]);
        let ticks: Vec<_> = plot
            .chart()
            .x
            .ticks(10)
            .into_iter()
            .map(|tick| tick.1)
            .collect();
        assert_eq!(ticks, ["256 B", "1 KiB", "4 KiB", "16 KiB"]);
    }

    #[test]
    fn degenerate_data_is_drawn_and_labels_stay_text() {
        let cases: [&[f64]; 7] = [
            &[],
            &[0.0],
            &[7.0],
            &[-3.0, 0.5],
            &[f64::NAN, f64::INFINITY, 1.0],
            &[f64::MIN, f64::MAX],
            &[5e-324, f64::MAX],
        ];
        let text = "<b>é\u{7}";
        for unit in [Unit::Count, Unit::Nanoseconds, Unit::Bytes, Unit::Fraction] {
            for values in cases {
                let mut plot = plot(unit);
                let names = || (text, vec![text.repeat(9); values.len()]);
                let mut map = HeatMap::new(
                    Caption::new("map", text, text, text),
                    names(),
                    names(),
                    unit,
                    true,
                );
                let points: Vec<_> = values.iter().map(|value| (*value, *value)).collect();
                plot.line(text, &points);
                plot.reference(text, &points);
                for (index, &value) in values.iter().enumerate() {
                    plot.intervals(&[(value, 0.0, value)]);
                    plot.threshold(text, value);
                    plot.x_range(text, value, 0.0);
                    plot.highlight(text, value, value);
                    map.cell(index, 0, value);
                    map.note(index, 1, text);
                    map.outline(index, 2);
                }
                for chart in [plot.chart(), map.chart()] {
                    let svg = chart.svg().unwrap();
                    assert_eq!(svg.contains("No data."), values.is_empty());
                    for bad in ["NaN", "inf", "<b>", "\u{7}"] {
                        assert!(!svg.contains(bad), "{bad:?}: {unit:?} {values:?}");
                    }
                }
            }
        }
    }
}
