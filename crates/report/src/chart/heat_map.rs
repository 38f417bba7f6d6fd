//! Heat maps: one value for each combination of two settings.

use std::collections::{BTreeMap, BTreeSet};

use plotters::prelude::DrawingBackend;

use super::axis::{Axis, extent, is_wide};
use super::canvas::{Align, Canvas, Drawn, Paint, plain, truncated, width_of};
use super::kinds::layer;
use super::layout::{Frame, LEGEND_FONT, Rect, TICK_FONT};
use super::plot::printable_names;
use super::{Caption, Chart, Panel, Shape, Unit};
use crate::text::printable;

/// The viridis colour map, from worst to best. Its lightness rises steadily, so it works for colour-blind
/// readers and in greyscale.
const VIRIDIS: [[u8; 3]; 9] = [
    [68, 1, 84],
    [71, 45, 123],
    [59, 82, 139],
    [44, 114, 142],
    [33, 145, 140],
    [40, 174, 128],
    [94, 201, 98],
    [173, 220, 48],
    [253, 231, 37],
];
/// Text on cells. These differ from `Paper` and `Ink`, which dark mode swaps.
const LIGHT_TEXT: Paint = Paint::Fixed([250, 250, 250]);
const DARK_TEXT: Paint = Paint::Fixed([16, 20, 24]);
/// The colour scale spans at least this fraction of the largest value, so that noise does not look like an effect.
const MIN_SPREAD: f64 = 0.1;

/// Builds a heat map. Row 0 is at the bottom, and brighter cells are better.
///
/// Unset cells stay blank. Non-finite values and positions outside the grid are ignored.
#[derive(Clone, Debug)]
pub struct HeatMap {
    caption: Caption,
    x_label: String,
    y_label: String,
    columns: Vec<String>,
    rows: Vec<String>,
    cells: Cells,
}

/// The contents of a heat map, keyed by column and row.
#[derive(Clone, Debug)]
pub(super) struct Cells {
    contents: BTreeMap<(usize, usize), Cell>,
    outlined: BTreeSet<(usize, usize)>,
    unit: Unit,
    higher_is_better: bool,
}

#[derive(Clone, Debug)]
enum Cell {
    Value(f64),
    Note(String),
}

impl HeatMap {
    /// A blank grid.
    pub fn new(
        caption: Caption,
        (x_label, columns): (&str, Vec<String>),
        (y_label, rows): (&str, Vec<String>),
        unit: Unit,
        higher_is_better: bool,
    ) -> Self {
        Self {
            caption,
            x_label: printable(x_label).into_owned(),
            y_label: printable(y_label).into_owned(),
            columns: printable_names(columns),
            rows: printable_names(rows),
            cells: Cells {
                contents: BTreeMap::new(),
                outlined: BTreeSet::new(),
                unit,
                higher_is_better,
            },
        }
    }

    /// Sets the value of a cell.
    pub fn cell(&mut self, column: usize, row: usize, value: f64) {
        if self.contains(column, row) && value.is_finite() {
            self.cells
                .contents
                .insert((column, row), Cell::Value(value));
        }
    }

    /// Makes a cell grey, with a word such as "stalls" instead of a value.
    pub fn note(&mut self, column: usize, row: usize, text: &str) {
        if self.contains(column, row) {
            self.cells
                .contents
                .insert((column, row), Cell::Note(printable(text).into_owned()));
        }
    }

    /// Outlines a cell, such as the recommended setting.
    pub fn outline(&mut self, column: usize, row: usize) {
        if self.contains(column, row) {
            self.cells.outlined.insert((column, row));
        }
    }

    /// Returns the chart.
    pub fn chart(self) -> Chart {
        let panel = Panel {
            label: self.y_label,
            y: Axis::categories(self.rows),
            empty: self.cells.contents.is_empty().then_some("No data."),
            layers: vec![layer(None, Paint::Grey, Shape::Cells(self.cells))],
        };
        self.caption
            .chart(self.x_label, Axis::categories(self.columns), panel)
    }

    fn contains(&self, column: usize, row: usize) -> bool {
        column < self.columns.len() && row < self.rows.len()
    }
}

impl Cells {
    /// The range of the colour scale, which is inverted if no cell has a value.
    fn scale(&self) -> Axis {
        let (mut low, mut high) = extent(self.contents.values().filter_map(|cell| match cell {
            Cell::Value(value) => Some(*value),
            Cell::Note(_) => None,
        }));
        if low <= high {
            let spread = high.abs() * MIN_SPREAD;
            if self.higher_is_better {
                low = low.min(high - spread);
            } else {
                high = high.max(low + spread);
            }
        }
        Axis {
            logarithmic: is_wide(low, high),
            ..Axis::linear(self.unit.kind(), low, high)
        }
    }

    /// The fill and text colours for a position on the scale.
    fn paints(&self, position: f64) -> (Paint, Paint) {
        let quality = if self.higher_is_better {
            position
        } else {
            1.0 - position
        };
        let at = quality * (VIRIDIS.len() - 1) as f64;
        let (from, to) = (VIRIDIS[at.floor() as usize], VIRIDIS[at.ceil() as usize]);
        let fill = std::array::from_fn(|channel| {
            (f64::from(from[channel]) * (1.0 - at.fract()) + f64::from(to[channel]) * at.fract())
                as u8
        });
        (
            Paint::Fixed(fill),
            if quality < 0.47 {
                LIGHT_TEXT
            } else {
                DARK_TEXT
            },
        )
    }

    pub(super) fn draw<DB: DrawingBackend>(
        &self,
        canvas: &Canvas<'_, DB>,
        frame: &Frame<'_>,
    ) -> Drawn<DB> {
        let scale = self.scale();
        let (width, height) = (frame.x(0.5) - frame.x(-0.5), frame.y(-0.5) - frame.y(0.5));
        let gap = (width.min(height) / 20.0).min(2.0);
        let bounds = |&(column, row): &(usize, usize), inset: f64| {
            Rect::around(
                frame.point(column as f64, row as f64),
                width - inset,
                height - inset,
            )
        };
        // All values share the largest font size at which each of them fits.
        let room = width - gap - 4.0;
        let size = [13.0, 11.5, 10.0, 9.0].into_iter().find(|size| {
            let fits = |text: &str| width_of(text, plain(*size, DARK_TEXT)) <= room;
            size + 3.0 <= height
                && self.contents.values().all(|cell| match cell {
                    Cell::Value(value) => fits(&scale.kind.format(*value)),
                    Cell::Note(_) => true,
                })
        });
        for (position, cell) in &self.contents {
            let (text, (fill, ink), opacity) = match cell {
                Cell::Value(value) => (
                    scale.kind.format(*value),
                    self.paints(scale.position(*value)),
                    1.0,
                ),
                Cell::Note(text) => (text.clone(), (Paint::Grey, Paint::Ink), 0.3),
            };
            let cell = bounds(position, gap);
            canvas.rectangle(
                (cell.left, cell.top),
                (cell.right, cell.bottom),
                fill,
                opacity,
            )?;
            if let Some(size) = size {
                let shrink = (room / (width_of(&text, plain(size, ink)) + 1.0)).min(1.0);
                let font = plain((size * shrink).max(9.0), ink);
                canvas.text(
                    &truncated(&text, font, room),
                    cell.centre(),
                    font,
                    Align::Center,
                )?;
            }
        }
        for position in &self.outlined {
            let Rect {
                left,
                top,
                right,
                bottom,
            } = bounds(position, 0.0);
            // The halo keeps the outline visible next to any cell colour.
            for (paint, half) in [(Paint::Paper, 2.75), (Paint::Red, 1.5)] {
                for (x0, y0, x1, y1) in [
                    (left, top, right, top),
                    (left, bottom, right, bottom),
                    (left, top, left, bottom),
                    (right, top, right, bottom),
                ] {
                    canvas.rectangle((x0 - half, y0 - half), (x1 + half, y1 + half), paint, 1.0)?;
                }
            }
        }
        if scale.low < scale.high {
            self.draw_legend(canvas, frame, &scale)?;
        }
        Ok(())
    }

    fn draw_legend<DB: DrawingBackend>(
        &self,
        canvas: &Canvas<'_, DB>,
        frame: &Frame<'_>,
        scale: &Axis,
    ) -> Drawn<DB> {
        const STEPS: u32 = 40;
        const STEP_WIDTH: f64 = 4.0;
        let y = frame.title_y;
        let [low, high] = [scale.low, scale.high].map(|value| scale.kind.format(value));
        let right = frame.area.right - width_of(&high, LEGEND_FONT) - 6.0;
        let left = right - f64::from(STEPS) * STEP_WIDTH;
        for step in (0..STEPS).map(f64::from) {
            // Each step extends under the later ones, which avoids seams in SVG viewers.
            let (fill, _) = self.paints(step / f64::from(STEPS - 1));
            canvas.rectangle(
                (left + step * STEP_WIDTH, y - 5.0),
                (right, y + 5.0),
                fill,
                1.0,
            )?;
        }
        canvas.text(&low, (left - 6.0, y), LEGEND_FONT, Align::Right)?;
        canvas.text(&high, (right + 6.0, y), LEGEND_FONT, Align::Left)?;
        let hint = if scale.logarithmic {
            "brighter is better, log scale"
        } else {
            "brighter is better"
        };
        canvas.text(
            hint,
            (left - width_of(&low, LEGEND_FONT) - 22.0, y),
            TICK_FONT,
            Align::Right,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(size: usize, higher_is_better: bool) -> HeatMap {
        let names = || ("", (0..size).map(|index| index.to_string()).collect());
        let mut map = HeatMap::new(
            Caption::new("map", "", "", ""),
            names(),
            names(),
            Unit::Nanoseconds,
            higher_is_better,
        );
        for (column, value) in [1e6, 10e6, 100e6].into_iter().enumerate() {
            map.cell(column, 0, value);
        }
        map
    }

    #[test]
    fn the_best_value_is_brightest_and_a_wide_range_is_logarithmic() {
        for (higher_is_better, best) in [(true, 100e6), (false, 1e6)] {
            let cells = map(3, higher_is_better).cells;
            let scale = cells.scale();
            assert_eq!(
                cells.paints(scale.position(best)),
                (Paint::Fixed(VIRIDIS[8]), DARK_TEXT)
            );
            assert!((scale.position(10e6) - 0.5).abs() < 1e-9);
        }
    }

    #[test]
    fn values_are_printed_only_where_they_fit() {
        for (size, printed) in [(16, true), (60, false)] {
            assert_eq!(
                map(size, true).chart().svg().unwrap().contains("10 ms"),
                printed
            );
        }
    }
}
