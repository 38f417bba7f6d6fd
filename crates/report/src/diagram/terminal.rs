//! Renders a sequence diagram as text.

use super::{Layout, omission};
use crate::text::{printable, states};
use tidegate_core::diagram::{Diagram, StepKind};

/// The cause and the diagram, for a terminal.
pub fn text(diagram: &Diagram) -> String {
    text_after("", diagram)
}

/// Like [`text`], but without the cause if the `preceding` output states it.
pub fn text_after(preceding: &str, diagram: &Diagram) -> String {
    let layout = Layout::new(diagram);
    let cause = printable(&diagram.cause);
    let mut text = if states(preceding, &cause) {
        String::new()
    } else {
        format!("{cause}\n\n")
    };
    let mut line = |margin: &str, parts: &[(usize, &str)]| {
        let mut cells = vec![' '; layout.width];
        let lifelines = layout.columns.iter().map(|&column| (column, "|"));
        for (column, part) in lifelines.chain(parts.iter().copied()) {
            for (cell, character) in cells[column..].iter_mut().zip(part.chars()) {
                *cell = character;
            }
        }
        let cells: String = cells.into_iter().collect();
        text.push_str(&format!("{margin:>16}  {}\n", cells.trim_end()));
    };
    let names = layout.names.iter().map(String::as_str);
    line(
        "",
        &layout
            .columns
            .iter()
            .copied()
            .zip(names)
            .collect::<Vec<_>>(),
    );
    for (step, label) in &layout.steps {
        if let Some(omitted) = omission(step) {
            line(&omitted, &[]);
        }
        let (from, to) = (layout.columns[step.from], layout.columns[step.to]);
        let shaft = format!(
            "{:-^1$}",
            format!(" {label} "),
            from.abs_diff(to).saturating_sub(3)
        );
        let drawn = match step.kind {
            _ if from == to && step.is_notable() => format!("! {label} "),
            _ if from == to => format!("| [{label}]"),
            StepKind::Lost if from < to => format!("|{shaft}x "),
            StepKind::Lost => format!("| x{shaft}"),
            _ if from < to => format!("|{shaft}->"),
            _ => format!("|<-{shaft}"),
        };
        line(&layout.time(step), &[(from.min(to), &drawn)]);
    }
    text
}
