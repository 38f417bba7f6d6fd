//! Renders a sequence diagram as SVG.

use std::fmt::Write as _;

use super::{Layout, length, omission};
use crate::text::escape_html;
use tidegate_core::diagram::{Diagram, StepKind};

/// Appends to a string, which cannot fail.
macro_rules! put {
    ($text:expr, $($part:tt)*) => {{
        let _ = write!($text, $($part)*);
    }};
}

/// The width of a character, the height of a row and the width of the time column, in pixels.
const CHARACTER: usize = 8;
const ROW: usize = 28;
const MARGIN: usize = 150;

/// Colours follow the report's theme, with fallbacks for a standalone file.
const INK: &str = "var(--ink,#1b2430)";
const MUTED: &str = "var(--muted,#5f6b7a)";
const BAD: &str = "var(--bad,#c2321f)";
const SHEET: &str = "var(--sheet,#f5f7f9)";

/// The diagram as an SVG element.
pub fn svg(diagram: &Diagram) -> String {
    let layout = Layout::new(diagram);
    let x = |participant: usize| MARGIN + CHARACTER * layout.columns[participant];
    let omissions = layout.steps.iter().filter_map(|(step, _)| omission(step));
    let width = MARGIN + CHARACTER * layout.width;
    let height = ROW * (layout.steps.len() + omissions.count() + 2);
    let mut canvas = Canvas {
        svg: format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" role=\"img\" viewBox=\"0 0 {width} {height}\" \
             width=\"{width}\" style=\"max-width:100%;font:13px ui-monospace,Menlo,Consolas,monospace\">\n\
             <title>{}</title>\n",
            escape_html(&diagram.cause)
        ),
        y: ROW / 2,
    };
    for (index, name) in layout.names.iter().enumerate() {
        canvas.path(
            &format!("M{} {}V{height}", x(index), canvas.y),
            MUTED,
            "2 4",
        );
        canvas.label(x(index), name, INK);
    }
    canvas.y += ROW / 2;
    for (step, label) in &layout.steps {
        for margin in omission(step).into_iter().chain([layout.time(step)]) {
            canvas.y += ROW;
            canvas.text(MARGIN - 20, canvas.y + 4, "end", &margin, MUTED);
        }
        if step.from == step.to {
            canvas.label(
                x(step.from),
                label,
                if step.is_notable() { BAD } else { MUTED },
            );
        } else {
            canvas.arrow(x(step.from), x(step.to), label, step.kind == StepKind::Lost);
        }
    }
    canvas.svg + "</svg>\n"
}

struct Canvas {
    svg: String,
    /// The centre of the current row.
    y: usize,
}

impl Canvas {
    fn arrow(&mut self, from: usize, to: usize, label: &str, lost: bool) {
        const CROSS: &str = "m-5 -5l10 10m0 -10l-10 10";
        let (tip, head) = match (lost, from < to) {
            (true, true) => (to - 18, CROSS),
            (true, false) => (to + 18, CROSS),
            (false, true) => (to, "m-8 -4l8 4l-8 4"),
            (false, false) => (to, "m8 -4l-8 4l8 4"),
        };
        let (colour, dashes) = if lost { (BAD, "6 3") } else { (INK, "none") };
        let y = self.y + 7;
        self.path(&format!("M{from} {y}H{tip}"), colour, dashes);
        self.path(&format!("M{tip} {y}{head}"), colour, "none");
        self.text(from.midpoint(to), y - 5, "middle", label, colour);
    }

    /// Draws boxed text that starts on the lifeline at `x`.
    fn label(&mut self, x: usize, text: &str, colour: &str) {
        put!(
            self.svg,
            "<rect x=\"{}\" y=\"{}\" width=\"{}\" height=\"22\" rx=\"4\" style=\"fill:{SHEET};stroke:{colour}\"/>\n",
            x - CHARACTER,
            self.y - 11,
            CHARACTER * (length(text) + 2)
        );
        self.text(x, self.y + 4, "start", text, colour);
    }

    fn text(&mut self, x: usize, y: usize, anchor: &str, text: &str, colour: &str) {
        put!(
            self.svg,
            "<text x=\"{x}\" y=\"{y}\" text-anchor=\"{anchor}\" style=\"fill:{colour}\">{}</text>\n",
            escape_html(text)
        );
    }

    fn path(&mut self, outline: &str, colour: &str, dashes: &str) {
        put!(
            self.svg,
            "<path d=\"{outline}\" stroke-dasharray=\"{dashes}\" style=\"fill:none;stroke:{colour}\"/>\n"
        );
    }
}
