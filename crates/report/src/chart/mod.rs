//! SVG and PNG charts.
//!
//! A [`Chart`] is plain data: panels of lines, bands and bars with their axes. The functions in this module
//! build the standard charts of a [`RunResult`]; [`Plot`] and [`HeatMap`] build charts from arbitrary data. One
//! renderer draws all of them in both formats.

mod api;
mod axis;
mod canvas;
mod consumers;
mod draw;
mod heat_map;
mod interactive;
mod kinds;
mod layout;
mod lines;
mod marks;
mod offered;
mod output;
mod overlay;
mod plot;
mod servers;
mod sparse;

pub use api::{api_latency, api_latency_over_time};
pub use heat_map::HeatMap;
pub use kinds::{flow, gaps, latency_curve, latency_over_time, throughput};
pub(super) use marks::name_of as fault_name;
pub use output::ChartError;
pub(crate) use overlay::overlays_with_faults;
pub use overlay::{MOST_SIDES, overlays};
pub use plot::{Caption, Plot, Scale, Unit};
pub use servers::servers;

use super::{RunReport, RunResult};
use axis::Axis;
use canvas::Paint;

/// A chart, ready to be drawn.
#[derive(Clone, Debug)]
pub struct Chart {
    /// A short identifier, usable as a file name.
    pub name: &'static str,
    title: String,
    subtitle: String,
    footer: String,
    x_label: String,
    x: Axis,
    marks: Vec<Mark>,
    panels: Vec<Panel>,
}

impl Chart {
    pub(crate) fn title(&self) -> &str {
        &self.title
    }

    pub(crate) fn is_heat_map(&self) -> bool {
        let mut layers = self.panels.iter().flat_map(|panel| &panel.layers);
        layers.any(|layer| matches!(layer.shape, Shape::Cells(_)))
    }
}

/// One plot of a chart; all panels share the horizontal axis.
#[derive(Clone, Debug)]
struct Panel {
    /// Title of the vertical axis. The unit is appended if all ticks share one.
    label: String,
    y: Axis,
    layers: Vec<Layer>,
    /// If set, the panel has no data and collapses to this message.
    empty: Option<&'static str>,
}

/// One data series. Later layers are drawn on top of earlier ones.
#[derive(Clone, Debug)]
struct Layer {
    /// The legend entry, if any.
    label: Option<String>,
    paint: Paint,
    shape: Shape,
}

#[derive(Clone, Debug)]
enum Shape {
    /// A line through points, broken where a value is missing.
    Line(Vec<(f64, Option<f64>)>),
    /// A thick line that stays visible beneath a regular one.
    Wide(Vec<(f64, Option<f64>)>),
    /// A dashed line.
    Dashed(Vec<(f64, Option<f64>)>),
    /// The area between a line and the bottom.
    Area(Vec<(f64, Option<f64>)>),
    /// The area between two lines: x, low, high.
    Band(Vec<(f64, Option<(f64, f64)>)>),
    /// Bars from the bottom: from, to, height.
    Bars(Vec<(f64, f64, f64)>),
    /// Small labelled points.
    Points(Vec<(f64, f64, String)>),
    /// Large labelled points.
    Highlights(Vec<(f64, f64, String)>),
    /// Unlabelled points.
    Dots(Vec<(f64, f64)>),
    /// Error bars: x, low, high.
    Intervals(Vec<(f64, f64, f64)>),
    /// The cells of a heat map.
    Cells(heat_map::Cells),
}

/// An event or interval on the horizontal axis.
#[derive(Clone, Debug)]
struct Mark {
    from: f64,
    until: Option<f64>,
    label: String,
    paint: Paint,
}

/// All charts of a run. Runs from a large set keep no time series, so they get no time charts.
pub fn all(result: &RunResult) -> Vec<Chart> {
    let mut charts = if result.series.is_empty() && result.totals.published > 0 {
        vec![latency_curve(result)]
    } else {
        vec![
            throughput(result),
            latency_curve(result),
            latency_over_time(result),
            gaps(result),
            flow(result),
        ]
    };
    if !result.api_calls.is_empty() {
        charts.push(api_latency(result));
        if !result.series.api.is_empty() {
            charts.push(api_latency_over_time(result));
        }
    }
    charts.extend(consumers::consumers(result));
    if !result.servers.is_empty() {
        charts.push(servers(result));
    }
    charts
}

/// Like [`all`], with what only the report's details hold: the names of newer faults, the slowest seconds,
/// and utilisation.
pub(crate) fn of_report(report: &RunReport) -> Vec<Chart> {
    let mut charts = all(report);
    let faults = report.full_config().faults;
    for chart in charts.iter_mut().filter(|chart| !chart.marks.is_empty()) {
        chart.marks = marks::of(report, &faults);
    }
    if let Some(floor) = &report.details.throughput_floor
        && let Some(chart) = charts.iter_mut().find(|chart| chart.name == "throughput")
    {
        chart.panels[0]
            .layers
            .extend(kinds::slowest_seconds(report, floor));
    }
    let caption = kinds::caption(report, "utilisation", "Utilisation");
    charts.extend(crate::usage::chart(caption, &report.details.nodes));
    charts
}
