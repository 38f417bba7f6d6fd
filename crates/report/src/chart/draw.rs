//! The renderer: draws a laid-out chart on any backend.

use plotters::prelude::DrawingBackend;

use super::canvas::{Align, Canvas, Drawn, Font, Paint, bold, plain, truncated};
use super::layout::{
    AXIS_FONT, Frame, LEGEND_FONT, LINE, Layout, LegendEntry, MARGIN, RIGHT, Rect, SUBTITLE_FONT,
    SUBTITLE_Y, SWATCH, TICK_FONT, room_for,
};
use super::{Chart, Layer, Shape};

impl Chart {
    /// Draws the text around the plots, and the legends.
    pub(super) fn draw_surround<DB: DrawingBackend>(
        &self,
        canvas: &Canvas<'_, DB>,
        layout: &Layout<'_>,
    ) -> Drawn<DB> {
        let write = |text: &str, y, font| write_line(canvas, text, y, font);
        write(&self.title, 25.0, bold(17.0, Paint::Ink))?;
        for (row, line) in layout.subtitle.iter().enumerate() {
            write(line, SUBTITLE_Y + row as f64 * LINE, SUBTITLE_FONT)?;
        }
        for (message, y) in &layout.notices {
            write(message, *y, plain(13.0, Paint::Ink))?;
        }
        for entry in layout.frames.iter().flat_map(|frame| &frame.legend) {
            draw_legend_entry(canvas, entry)?;
        }
        write(
            &self.footer,
            layout.height - 15.0,
            plain(11.0, Paint::Muted),
        )
    }

    /// Draws what depends on the ranges of the axes.
    pub(super) fn draw_plots<DB: DrawingBackend>(
        &self,
        canvas: &Canvas<'_, DB>,
        layout: &Layout<'_>,
    ) -> Drawn<DB> {
        for frame in &layout.frames {
            write_line(canvas, &frame.title, frame.title_y, AXIS_FONT)?;
            self.draw_marks(canvas, frame)?;
            draw_panel(canvas, frame)?;
        }
        if let (Some(first), Some(last)) = (layout.frames.first(), layout.frames.last()) {
            for label in &layout.mark_labels {
                let y = first.area.top - (label.row as f64 + 0.5) * LINE;
                canvas.text(&label.text, (label.left, y), label.font, Align::Left)?;
            }
            self.draw_x_axis(canvas, last)?;
        }
        Ok(())
    }

    fn draw_marks<DB: DrawingBackend>(
        &self,
        canvas: &Canvas<'_, DB>,
        frame: &Frame<'_>,
    ) -> Drawn<DB> {
        let Rect { top, bottom, .. } = frame.area;
        for mark in &self.marks {
            let from = frame.x(mark.from);
            match mark.until {
                Some(until) => {
                    canvas.rectangle(
                        (from, top),
                        (frame.x(until).max(from), bottom),
                        mark.paint,
                        0.08,
                    )?;
                    canvas.rectangle((from, top), (from + 1.0, bottom), mark.paint, 0.5)?;
                }
                None => canvas.dashes(&[(from, top), (from, bottom)], mark.paint, 1.25)?,
            }
        }
        Ok(())
    }

    fn draw_x_axis<DB: DrawingBackend>(
        &self,
        canvas: &Canvas<'_, DB>,
        frame: &Frame<'_>,
    ) -> Drawn<DB> {
        let y = frame.area.bottom;
        for (value, text) in frame.x_ticks() {
            let x = frame.x(value);
            canvas.line(&[(x, y), (x, y + 5.0)], Paint::Grey, 1.25)?;
            canvas.text(&text, (x, y + 15.0), TICK_FONT, Align::Center)?;
        }
        let title = truncated(
            &self.x.title(&self.x_label),
            AXIS_FONT,
            RIGHT - frame.area.left,
        );
        canvas.text(
            &title,
            (frame.area.centre().0, y + 36.0),
            AXIS_FONT,
            Align::Center,
        )
    }
}

fn draw_panel<DB: DrawingBackend>(canvas: &Canvas<'_, DB>, frame: &Frame<'_>) -> Drawn<DB> {
    let Rect {
        left,
        right,
        bottom,
        ..
    } = frame.area;
    let layers = &frame.panel.layers;
    let has_grid = !layers
        .iter()
        .any(|layer| matches!(layer.shape, Shape::Cells(_)));
    for (value, text) in &frame.y_ticks {
        let y = frame.y(*value);
        if has_grid {
            canvas.line(&[(left, y), (right, y)], Paint::Grid, 1.0)?;
        }
        canvas.text(text, (left - 8.0, y), TICK_FONT, Align::Right)?;
    }
    if has_grid {
        canvas.line(&[(left, bottom), (right, bottom)], Paint::Grey, 1.25)?;
    }
    layers
        .iter()
        .try_for_each(|layer| draw_layer(canvas, frame, layer))
}

fn write_line<DB: DrawingBackend>(
    canvas: &Canvas<'_, DB>,
    text: &str,
    y: f64,
    font: Font,
) -> Drawn<DB> {
    let text = truncated(text, font, RIGHT - MARGIN);
    canvas.text(&text, (MARGIN, y), font, Align::Left)
}

fn draw_legend_entry<DB: DrawingBackend>(
    canvas: &Canvas<'_, DB>,
    entry: &LegendEntry<'_>,
) -> Drawn<DB> {
    let Layer { paint, shape, .. } = entry.layer;
    let (from, y) = entry.at;
    let to = from + SWATCH - 6.0;
    canvas.text(&entry.text, (from + SWATCH, y), LEGEND_FONT, Align::Left)?;
    match shape {
        Shape::Line(_) | Shape::Intervals(_) => canvas.line(&[(from, y), (to, y)], *paint, 2.5),
        Shape::Wide(_) => canvas.line(&[(from, y), (to, y)], *paint, 3.25),
        Shape::Dashed(_) => canvas.dashes(&[(from - 3.0, y), (to, y)], *paint, 2.0),
        Shape::Area(_) | Shape::Band(_) | Shape::Bars(_) | Shape::Cells(_) => {
            canvas.rectangle((from, y - 5.0), (to, y + 5.0), *paint, opacity(shape))
        }
        Shape::Points(_) | Shape::Highlights(_) | Shape::Dots(_) => {
            canvas.dot((to - 4.0, y), 3.5, *paint)
        }
    }
}

const fn opacity(shape: &Shape) -> f64 {
    match shape {
        Shape::Band(_) => 0.24,
        Shape::Area(_) => 0.14,
        _ => 0.85,
    }
}

fn draw_layer<DB: DrawingBackend>(
    canvas: &Canvas<'_, DB>,
    frame: &Frame<'_>,
    layer: &Layer,
) -> Drawn<DB> {
    let opacity = opacity(&layer.shape);
    match &layer.shape {
        Shape::Line(points) | Shape::Wide(points) => {
            let wide = matches!(layer.shape, Shape::Wide(_));
            let width = if wide { 3.25 } else { 1.75 };
            for run in segments(frame, points) {
                match run[..] {
                    [only] => canvas.dot(only, width * 1.5, layer.paint)?,
                    _ => canvas.line(&run, layer.paint, width)?,
                }
            }
        }
        Shape::Dashed(points) => {
            for run in segments(frame, points) {
                canvas.dashes(&run, layer.paint, 1.75)?;
            }
        }
        Shape::Area(points) => {
            for mut run in segments(frame, points) {
                if let (Some(first), Some(last)) = (run.first(), run.last()) {
                    let ends = [(last.0, frame.area.bottom), (first.0, frame.area.bottom)];
                    run.extend(ends);
                    canvas.polygon(&run, layer.paint, opacity)?;
                }
            }
        }
        Shape::Band(points) => {
            let placed = points.iter().map(|(x, ends)| {
                ends.map(|(low, high)| (frame.x(*x), frame.y(low), frame.y(high)))
            });
            for run in unbroken(placed) {
                let high = run.iter().map(|(x, _, high)| (*x, *high));
                let low = run.iter().rev().map(|(x, low, _)| (*x, *low));
                let outline: Vec<_> = high.chain(low).collect();
                canvas.polygon(&outline, layer.paint, opacity)?;
            }
        }
        Shape::Bars(bars) => {
            for (from, to, height) in bars {
                let left = frame.x(*from);
                let right = frame.x(*to).max(left + 1.0);
                let top = frame.y(*height).min(frame.area.bottom - 1.0);
                canvas.rectangle(
                    (left, top),
                    (right, frame.area.bottom),
                    layer.paint,
                    opacity,
                )?;
            }
        }
        Shape::Dots(points) => {
            for (x, y) in points {
                canvas.dot(frame.point(*x, *y), 3.0, layer.paint)?;
            }
        }
        Shape::Intervals(intervals) => {
            for (x, low, high) in intervals {
                let ends = [frame.point(*x, *low), frame.point(*x, *high)];
                canvas.line(&ends, layer.paint, 1.0)?;
                for (x, y) in ends {
                    canvas.line(&[(x - 4.0, y), (x + 4.0, y)], layer.paint, 1.0)?;
                }
            }
        }
        Shape::Points(points) => draw_labelled(canvas, frame, points, layer.paint, 3.0)?,
        Shape::Highlights(points) => draw_labelled(canvas, frame, points, layer.paint, 5.5)?,
        Shape::Cells(cells) => cells.draw(canvas, frame)?,
    }
    Ok(())
}

/// Draws labelled dots. A label that had to move away from its dot gets a leader line.
fn draw_labelled<DB: DrawingBackend>(
    canvas: &Canvas<'_, DB>,
    frame: &Frame<'_>,
    points: &[(f64, f64, String)],
    paint: Paint,
    radius: f64,
) -> Drawn<DB> {
    let font = bold(11.5, Paint::Ink);
    let data = footprint(frame);
    let dots: Vec<_> = points.iter().map(|(x, y, _)| frame.point(*x, *y)).collect();
    let mut taken: Vec<_> = dots
        .iter()
        .map(|at| Rect::around(*at, 14.0, 14.0))
        .collect();
    let mut labels = Vec::new();
    for (at, (.., text)) in dots
        .iter()
        .zip(points)
        .filter(|(_, point)| !point.2.is_empty())
    {
        let text = truncated(text, font, 400.0);
        let Some(label) = frame
            .area
            .place_label(*at, room_for(&text, font) + 6.0, &taken, &data)
        else {
            continue;
        };
        if (label.centre().1 - at.1).abs() > LINE / 2.0 {
            let nearest = (
                at.0.clamp(label.left, label.right),
                at.1.clamp(label.top, label.bottom),
            );
            canvas.line(&[*at, nearest], Paint::Grey, 1.0)?;
        }
        taken.push(label);
        labels.push((label, text));
    }
    for (label, text) in labels {
        canvas.rectangle(
            (label.left, label.top),
            (label.right, label.bottom),
            Paint::Paper,
            0.8,
        )?;
        canvas.text(&text, label.centre(), font, Align::Center)?;
    }
    for at in dots {
        canvas.dot(at, radius + 1.5, Paint::Paper)?;
        canvas.dot(at, radius, paint)?;
    }
    Ok(())
}

/// Small squares along a panel's lines and dots, for labels to avoid.
fn footprint(frame: &Frame<'_>) -> Vec<Rect> {
    const SIZE: f64 = 6.0;
    let mut samples = Vec::new();
    for layer in &frame.panel.layers {
        match &layer.shape {
            Shape::Dots(points) => samples.extend(points.iter().map(|(x, y)| frame.point(*x, *y))),
            Shape::Line(points) | Shape::Wide(points) | Shape::Dashed(points) => {
                for pair in segments(frame, points)
                    .iter()
                    .flat_map(|run| run.windows(2))
                {
                    let (x, y) = pair[0];
                    let (dx, dy) = (pair[1].0 - x, pair[1].1 - y);
                    let steps = (dx.hypot(dy) / SIZE).ceil();
                    let fractions = (0..steps as u32).map(|step| f64::from(step) / steps);
                    samples.extend(fractions.map(|t| (x + dx * t, y + dy * t)));
                }
            }
            _ => {}
        }
    }
    samples
        .into_iter()
        .map(|at| Rect::around(at, SIZE, SIZE))
        .collect()
}

/// The continuous parts of a line, in layout units.
fn segments(frame: &Frame<'_>, points: &[(f64, Option<f64>)]) -> Vec<Vec<(f64, f64)>> {
    unbroken(points.iter().map(|(x, y)| y.map(|y| frame.point(*x, y))))
}

/// Splits a sequence at its missing values.
fn unbroken<T>(values: impl Iterator<Item = Option<T>>) -> Vec<Vec<T>> {
    let mut runs = vec![Vec::new()];
    for value in values {
        match value {
            Some(value) => {
                if let Some(run) = runs.last_mut() {
                    run.push(value);
                }
            }
            None => runs.push(Vec::new()),
        }
    }
    runs.retain(|run| !run.is_empty());
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_values_break_a_line() {
        let runs = unbroken([None, Some(1), Some(2), None, None, Some(3)].into_iter());
        assert_eq!(runs, [vec![1, 2], vec![3]]);
        assert!(unbroken([None::<u8>].into_iter()).is_empty());
    }
}
