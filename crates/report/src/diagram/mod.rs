//! Sequence diagrams: [`text()`], [`svg()`] and [`html()`] render one for any protocol, and [`Explainer`] builds
//! one from the events of a NATS run.

mod explain;
mod svg;
mod terminal;
#[cfg(test)]
mod tests;

pub use explain::Explainer;
pub use svg::svg;
pub use terminal::{text, text_after};

use super::text::{count, escape_html, printable, seconds, shortened};
use tidegate_core::diagram::{Diagram, Step};

/// Limits on what is drawn. A diagram may come from an untrusted result file.
const MAX_PARTICIPANTS: usize = 32;
const MAX_STEPS: usize = 1_000;
const MAX_LABEL: usize = 120;

/// A section of an HTML report: the cause and the diagram.
pub fn html(diagram: &Diagram) -> String {
    format!("<h2>Sequence diagram</h2>\n{}", figure(diagram))
}

/// Like [`html()`], without the heading.
pub(crate) fn figure(diagram: &Diagram) -> String {
    format!(
        "<p>{}</p>\n<div class=\"scroll\">\n{}</div>\n",
        escape_html(&diagram.cause),
        svg(diagram)
    )
}

/// Labels and horizontal positions, in characters, for both renderers.
struct Layout<'d> {
    names: Vec<String>,
    /// The position of each lifeline.
    columns: Vec<usize>,
    steps: Vec<(&'d Step, String)>,
    width: usize,
}

impl<'d> Layout<'d> {
    /// Spaces the lifelines so that every label fits on its arrow.
    fn new(diagram: &'d Diagram) -> Self {
        let label = |text: &String| shortened(&printable(text), MAX_LABEL).into_owned();
        let participants = diagram.participants.iter().take(MAX_PARTICIPANTS);
        let names: Vec<String> = participants.map(label).collect();
        let steps: Vec<_> = diagram
            .steps
            .iter()
            .filter(|step| step.from.max(step.to) < names.len())
            .take(MAX_STEPS)
            .map(|step| (step, label(&step.text)))
            .collect();
        let (mut columns, mut width) = (Vec::new(), 0);
        for (index, name) in names.iter().enumerate() {
            let column = steps
                .iter()
                .filter(|(step, _)| step.from != step.to && step.from.max(step.to) == index)
                .map(|(step, text)| columns[step.from.min(step.to)] + length(text) + 8)
                .fold(width, usize::max);
            columns.push(column);
            width = column + length(name) + 3;
        }
        let width = steps
            .iter()
            .filter(|(step, _)| step.from == step.to)
            .map(|(step, text)| columns[step.from] + length(text) + 4)
            .fold(width, usize::max);
        Self {
            names,
            columns,
            steps,
            width,
        }
    }

    /// The time of a step. Diagrams without a clock, such as a model checker's, show none.
    fn time(&self, step: &Step) -> String {
        if self.steps.iter().any(|(step, _)| step.at_ns > 0) {
            seconds(step.at_ns)
        } else {
            String::new()
        }
    }
}

fn length(text: &str) -> usize {
    text.chars().count()
}

/// The label for the rows omitted before `step`, if any.
fn omission(step: &Step) -> Option<String> {
    (step.omitted > 0).then(|| format!("… {} omitted", count(step.omitted)))
}
