//! The data from which a page's script redraws a time chart: for the cursor, for zooming and for hiding series.

use serde_json::{Value, json};

use super::axis::Kind;
use super::canvas::Paint;
use super::layout::{Frame, LEGEND_FONT, SWATCH, room_for};
use super::{Chart, Layer, Shape};

impl Chart {
    /// The chart's geometry in layout units and its series, as JSON. `None` unless it shows data over time.
    pub(crate) fn script_data(&self) -> Option<String> {
        let layout = self.layout();
        let first = layout
            .frames
            .first()
            .filter(|_| self.x.kind == Kind::Time)?;
        let marks: Vec<_> = self.marks.iter().map(|mark| {
            json!({ "from": mark.from, "until": mark.until, "label": mark.label, "colour": colour(mark.paint) })
        }).collect();
        let panels: Vec<_> = layout.frames.iter().map(panel).collect();
        let data = json!({
            "left": first.area.left,
            "right": first.area.right,
            "end": self.x.high,
            "label": self.x_label,
            "labelRows": layout.mark_labels.iter().map(|label| label.row + 1).max().unwrap_or(0),
            "marks": marks,
            "panels": panels,
        });
        Some(data.to_string())
    }
}

fn panel(frame: &Frame<'_>) -> Value {
    let layers = frame.panel.layers.iter();
    let series: Vec<_> = layers.filter_map(|layer| series(frame, layer)).collect();
    json!({
        "top": frame.area.top,
        "bottom": frame.area.bottom,
        "label": frame.panel.label,
        "labelY": frame.title_y,
        "isLog": frame.panel.y.logarithmic,
        "unit": match frame.panel.y.kind {
            Kind::Time | Kind::Duration => "duration",
            Kind::Bytes => "bytes",
            Kind::Percent => "percent",
            Kind::Number | Kind::Decimal | Kind::Nines | Kind::Category => "number",
        },
        "series": series,
    })
}

/// A point is its time and its values, which are null in a gap. A bar has its end last.
fn series(frame: &Frame<'_>, layer: &Layer) -> Option<Value> {
    let (shape, points) = match &layer.shape {
        Shape::Line(points) | Shape::Wide(points) => ("line", json!(points)),
        Shape::Dashed(points) => ("dashed", json!(points)),
        Shape::Area(points) => ("area", json!(points)),
        Shape::Band(points) => {
            let points = points.iter();
            let points =
                points.map(|(x, ends)| json!([x, ends.map(|it| it.1), ends.map(|it| it.0)]));
            ("band", points.collect())
        }
        Shape::Bars(bars) => {
            let bars = bars.iter().map(|(from, to, y)| json!([from, y, to]));
            ("bars", bars.collect())
        }
        Shape::Points(_)
        | Shape::Highlights(_)
        | Shape::Dots(_)
        | Shape::Intervals(_)
        | Shape::Cells(_) => return None,
    };
    let entry = frame.legend.iter().find(|it| std::ptr::eq(it.layer, layer));
    let legend = entry.map(|it| [it.at.0, it.at.1, SWATCH + room_for(&it.text, LEGEND_FONT)]);
    Some(json!({
        "label": layer.label,
        "colour": colour(layer.paint),
        "shape": shape,
        "points": points,
        "legend": legend,
    }))
}

/// Spelled as in the SVG, because the dark theme selects on the attribute.
fn colour(paint: Paint) -> String {
    let rgb = paint.rgb();
    format!("#{:02X}{:02X}{:02X}", rgb.0, rgb.1, rgb.2)
}
