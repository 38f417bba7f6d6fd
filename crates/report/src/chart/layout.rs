//! Chart layout, from top to bottom: title and subtitle; each panel's axis title, legend and plot area; the
//! shared horizontal axis; the footer. Mark labels go directly above the first plot area.

use super::axis::{Axis, Kind, Tick};
use super::canvas::{Font, Paint, bold, plain, truncated, width_of};
use super::{Chart, Layer, Mark, Panel};

/// Chart width in layout units.
pub(super) const WIDTH: f64 = 960.0;
/// Left edge of the titles.
pub(super) const MARGIN: f64 = 24.0;
/// Left edge of the plot areas, unless category names need more room.
const LEFT: f64 = 76.0;
pub(super) const RIGHT: f64 = WIDTH - 28.0;
/// Height of a line of text.
pub(super) const LINE: f64 = 18.0;
pub(super) const SUBTITLE_Y: f64 = 48.0;
/// Width of a legend swatch, including the gap before its text.
pub(super) const SWATCH: f64 = 26.0;
const LEGEND_GAP: f64 = 18.0;
const MAX_MARK_ROWS: usize = 4;
const MAX_TICK_WIDTH: f64 = 270.0;

pub(super) const SUBTITLE_FONT: Font = plain(13.0, Paint::Muted);
pub(super) const AXIS_FONT: Font = bold(12.0, Paint::Muted);
pub(super) const TICK_FONT: Font = plain(11.5, Paint::Muted);
pub(super) const LEGEND_FONT: Font = plain(12.0, Paint::Ink);

/// The position of every part of a chart.
pub(super) struct Layout<'a> {
    pub(super) height: f64,
    pub(super) subtitle: Vec<String>,
    /// The messages of empty panels, with their vertical positions.
    pub(super) notices: Vec<(&'static str, f64)>,
    pub(super) mark_labels: Vec<MarkLabel>,
    pub(super) frames: Vec<Frame<'a>>,
}

/// A panel that has data, positioned on the chart.
pub(super) struct Frame<'a> {
    pub(super) panel: &'a Panel,
    pub(super) area: Rect,
    pub(super) title: String,
    pub(super) title_y: f64,
    pub(super) legend: Vec<LegendEntry<'a>>,
    pub(super) y_ticks: Vec<Tick>,
    x: &'a Axis,
    y: Axis,
}

pub(super) struct LegendEntry<'a> {
    pub(super) layer: &'a Layer,
    pub(super) text: String,
    pub(super) at: (f64, f64),
}

pub(super) struct MarkLabel {
    pub(super) text: String,
    pub(super) font: Font,
    pub(super) left: f64,
    right: f64,
    /// Counted upwards from the plot area.
    pub(super) row: usize,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Rect {
    pub(super) left: f64,
    pub(super) top: f64,
    pub(super) right: f64,
    pub(super) bottom: f64,
}

impl Rect {
    pub(super) fn around((x, y): (f64, f64), width: f64, height: f64) -> Self {
        Self {
            left: x - width / 2.0,
            top: y - height / 2.0,
            right: x + width / 2.0,
            bottom: y + height / 2.0,
        }
    }

    pub(super) fn centre(&self) -> (f64, f64) {
        (
            self.left.midpoint(self.right),
            self.top.midpoint(self.bottom),
        )
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.left < other.right
            && other.left < self.right
            && self.top < other.bottom
            && other.top < self.bottom
    }

    fn contains(&self, other: &Self) -> bool {
        self.left <= other.left
            && other.right <= self.right
            && self.top <= other.top
            && other.bottom <= self.bottom
    }

    /// Finds room in this area for the label of the point `at`. The label never overlaps `taken`, and trades
    /// distance from its point against the amount of `data` that it hides.
    pub(super) fn place_label(
        &self,
        at: (f64, f64),
        width: f64,
        taken: &[Self],
        data: &[Self],
    ) -> Option<Self> {
        let beside = width / 2.0 + 9.0;
        let candidates = (-16..=16).flat_map(|row: i32| {
            [-beside, beside, 0.0].map(|dx| {
                let centre = (at.0 + dx, at.1 + f64::from(row) * LINE);
                (
                    row.unsigned_abs() as usize,
                    Self::around(centre, width, LINE - 1.0),
                )
            })
        });
        candidates
            .filter(|(_, label)| {
                self.contains(label) && !taken.iter().any(|other| label.overlaps(other))
            })
            .min_by_key(|(rows, label)| {
                rows + 2 * data
                    .iter()
                    .filter(|point| label.overlaps(point))
                    .take(4)
                    .count()
            })
            .map(|(_, label)| label)
    }
}

impl Frame<'_> {
    pub(super) fn x(&self, value: f64) -> f64 {
        self.area.left + self.x.position(value) * (self.area.right - self.area.left)
    }

    pub(super) fn y(&self, value: f64) -> f64 {
        self.area.bottom - self.y.position(value) * (self.area.bottom - self.area.top)
    }

    pub(super) fn point(&self, x: f64, y: f64) -> (f64, f64) {
        (self.x(x), self.y(y))
    }

    /// The horizontal ticks. A few long category names are truncated; many are thinned out.
    pub(super) fn x_ticks(&self) -> Vec<Tick> {
        if self.x.kind != Kind::Category {
            return self.x.ticks(10);
        }
        let width = self.area.right - self.area.left;
        let fitting = ((width / (widest_name(self.x) + 9.0)) as usize).max(10);
        let shown = fitting.min(self.x.names.len());
        truncated_ticks(self.x.ticks(fitting), width / shown as f64 - 8.0)
    }
}

impl Chart {
    pub(super) fn layout(&self) -> Layout<'_> {
        let subtitle = wrapped(&self.subtitle);
        let mut cursor = SUBTITLE_Y + subtitle.len() as f64 * LINE;
        let mut notices = Vec::new();
        for message in self.panels.iter().filter_map(|panel| panel.empty) {
            notices.push((message, cursor + 10.0));
            cursor += 26.0;
        }
        let panels: Vec<&Panel> = self
            .panels
            .iter()
            .filter(|panel| panel.empty.is_none())
            .collect();
        let left = panels
            .iter()
            .map(|panel| MARGIN + widest_name(&panel.y) + 8.0)
            .fold(LEFT, f64::max);
        let mark_labels = self.mark_labels(left);
        let mut frames = Vec::new();
        for panel in &panels {
            let (height, max_ticks) = plot_height(&panel.y, panels.len());
            let y = panel.y.extended_to_tick(max_ticks);
            let title = truncated(&y.title(&panel.label), AXIS_FONT, WIDTH / 2.0);
            let title_y = cursor + 14.0;
            let legend = legend(panel, MARGIN + width_of(&title, AXIS_FONT), title_y);
            let mut top = legend.last().map_or(title_y, |entry| entry.at.1) + LINE;
            if frames.is_empty() {
                top += mark_labels
                    .iter()
                    .map(|label| label.row + 1)
                    .max()
                    .unwrap_or(0) as f64
                    * LINE;
            }
            let area = Rect {
                left,
                top,
                right: RIGHT,
                bottom: top + height,
            };
            cursor = area.bottom + 12.0;
            let y_ticks = truncated_ticks(y.ticks(max_ticks), MAX_TICK_WIDTH);
            frames.push(Frame {
                panel,
                area,
                title,
                title_y,
                legend,
                y_ticks,
                x: &self.x,
                y,
            });
        }
        let x_axis = if frames.is_empty() { 4.0 } else { 40.0 };
        Layout {
            height: (cursor + x_axis + 26.0).ceil(),
            subtitle,
            notices,
            mark_labels,
            frames,
        }
    }

    /// Puts each label at the start of its mark, in the lowest row with room. Labels that fit in no row are
    /// omitted.
    fn mark_labels(&self, plot_left: f64) -> Vec<MarkLabel> {
        let mut marks: Vec<&Mark> = self.marks.iter().collect();
        marks.sort_by(|one, other| one.from.total_cmp(&other.from));
        let mut labels: Vec<MarkLabel> = Vec::new();
        for mark in marks.into_iter().filter(|mark| !mark.label.is_empty()) {
            let font = bold(10.5, mark.paint);
            let text = truncated(&mark.label, font, WIDTH / 2.0);
            let width = room_for(&text, font);
            let start = plot_left + self.x.position(mark.from) * (RIGHT - plot_left);
            let left = start.min(RIGHT + 20.0 - width);
            // A repeating fault is labelled again only after a clear gap.
            if labels
                .iter()
                .any(|other| other.text == text && left < other.right + 60.0)
            {
                continue;
            }
            let is_free = |row: &usize| {
                labels
                    .iter()
                    .all(|other| other.row != *row || other.right + 8.0 <= left)
            };
            if let Some(row) = (0..MAX_MARK_ROWS).find(is_free) {
                labels.push(MarkLabel {
                    text,
                    font,
                    left,
                    right: left + width,
                    row,
                });
            }
        }
        labels
    }
}

/// The width to reserve for a label. SVG viewers without Roboto may substitute a wider font.
pub(super) fn room_for(text: &str, font: Font) -> f64 {
    width_of(text, font) * 1.15
}

/// The height of one of `panels` plot areas, and how many ticks it has room for.
fn plot_height(y: &Axis, panels: usize) -> (f64, usize) {
    if y.kind == Kind::Category {
        let rows = y.names.len().max(1) as f64;
        let height = (rows * (400.0 / rows).clamp(14.0, 56.0)).min(840.0);
        return (height, (height / 14.0) as usize);
    }
    match panels {
        1 => (300.0, 7),
        2 => (165.0, 5),
        _ => (130.0, 4),
    }
}

/// Right-aligns the legend beside the axis title if it fits, and otherwise wraps it into rows below.
fn legend(panel: &Panel, title_right: f64, title_y: f64) -> Vec<LegendEntry<'_>> {
    let listed = panel.layers.iter().filter_map(|layer| {
        let text = truncated(layer.label.as_ref()?, LEGEND_FONT, 400.0);
        let width = SWATCH + room_for(&text, LEGEND_FONT) + LEGEND_GAP;
        Some((layer, text, width))
    });
    let listed: Vec<_> = listed.collect();
    let total: f64 = listed.iter().map(|(.., width)| width).sum();
    let wraps = title_right + total > RIGHT;
    let mut at = if wraps {
        (LEFT, title_y + LINE + 2.0)
    } else {
        (RIGHT + LEGEND_GAP - total, title_y)
    };
    let mut entries = Vec::new();
    for (layer, text, width) in listed {
        if wraps && at.0 + width > RIGHT + LEGEND_GAP {
            at = (LEFT, at.1 + LINE);
        }
        entries.push(LegendEntry { layer, text, at });
        at.0 += width;
    }
    entries
}

/// Wraps a subtitle into at most three lines.
fn wrapped(text: &str) -> Vec<String> {
    // SVG viewers without Roboto may substitute a wider font.
    let width = (RIGHT - MARGIN) * 0.92;
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        let is_last = lines.len() == 3;
        match lines.last_mut() {
            Some(line)
                if is_last || width_of(&format!("{line} {word}"), SUBTITLE_FONT) <= width =>
            {
                line.extend([" ", word]);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
        .iter()
        .map(|line| truncated(line, SUBTITLE_FONT, width))
        .collect()
}

fn widest_name(axis: &Axis) -> f64 {
    let widths = axis.names.iter().map(|name| width_of(name, TICK_FONT));
    widths.fold(0.0, f64::max).min(MAX_TICK_WIDTH)
}

fn truncated_ticks(ticks: Vec<Tick>, width: f64) -> Vec<Tick> {
    ticks
        .into_iter()
        .map(|(value, text)| (value, truncated(&text, TICK_FONT, width)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_is_labelled_where_it_starts() {
        let chart = chart(vec![mark(100.0, Some(900.0), "link cut")]);
        let layout = chart.layout();
        assert_eq!(layout.mark_labels[0].left, layout.frames[0].x(100.0));
    }

    #[test]
    fn an_empty_panel_collapses_to_its_message() {
        let chart = crate::chart::gaps(&crate::RunResult::new(crate::empty_record()));
        let layout = chart.layout();
        assert_eq!((layout.frames.len(), layout.notices.len()), (0, 1));
        assert!(layout.height < 130.0);
    }

    #[test]
    fn point_labels_stay_inside_the_plot_and_apart() {
        let area = Rect::around((400.0, 150.0), 800.0, 300.0);
        for corner in [(0.0, 0.0), (800.0, 0.0), (0.0, 300.0), (800.0, 300.0)] {
            let mut taken = Vec::new();
            for _ in 0..8 {
                let label = area.place_label(corner, 200.0, &taken, &[]).unwrap();
                assert!(area.contains(&label));
                assert!(!taken.iter().any(|other| label.overlaps(other)));
                taken.push(label);
            }
        }
    }

    fn chart(marks: Vec<Mark>) -> Chart {
        let mut record = crate::empty_record();
        record.summary.duration_ns = 1_000;
        record.summary.totals.published = 1;
        Chart {
            marks,
            ..crate::chart::throughput(&crate::RunResult::new(record))
        }
    }

    fn mark(from: f64, until: Option<f64>, label: &str) -> Mark {
        Mark {
            from,
            until,
            label: label.to_owned(),
            paint: Paint::Red,
        }
    }

    #[test]
    fn simultaneous_mark_labels_do_not_overlap() {
        let plain = chart(vec![mark(500.0, None, "")]);
        let crowd = chart(vec![
            mark(400.0, Some(600.0), "link cut"),
            mark(400.0, Some(600.0), "routes held"),
            mark(410.0, None, "server restarted"),
            mark(415.0, None, "leader n2"),
            mark(900.0, None, "stall"),
            mark(400.0, Some(600.0), "link cut"),
        ]);
        let names = crowd.mark_labels(LEFT);
        let rows: Vec<_> = names
            .iter()
            .map(|name| (name.text.as_str(), name.row))
            .collect();
        let expected = [
            ("link cut", 0),
            ("routes held", 1),
            ("server restarted", 2),
            ("leader n2", 3),
            ("stall", 0),
        ];
        assert_eq!(rows, expected);
        assert!((crowd.layout().height - plain.layout().height - 4.0 * LINE).abs() < 1e-9);
        let many = (0..200).map(|at| mark(f64::from(at), Some(800.0), &format!("fault {at}")));
        let many = chart(many.collect());
        let names = many.mark_labels(LEFT);
        assert!(names.len() >= MAX_MARK_ROWS);
        for (index, one) in names.iter().enumerate() {
            for other in &names[index + 1..] {
                let is_disjoint = one.right <= other.left || other.right <= one.left;
                assert!(
                    one.row != other.row || is_disjoint,
                    "{} {}",
                    one.text,
                    other.text
                );
            }
        }
    }
}
