//! Renders a document's summary for a terminal.

use super::{Block, Document, Line, Table, Text, Tone};
use crate::diagram;
use crate::text::printable;
use tidegate_core::diagram::Diagram;

/// Facts are set in two columns if there are this many and the left values are this short.
const TWO_COLUMNS_FROM: usize = 12;
const MAX_LEFT_VALUE: usize = 32;
/// Longer cells do not widen their column.
const MAX_COLUMN: usize = 200;
/// A diagram gives up its oldest rows so that a summary has no more lines than this. The HTML report has them all.
const SCREEN: usize = 48;
/// Fewer rows rarely show what led to the failure.
const MIN_DIAGRAM_ROWS: usize = 16;

impl Document {
    /// The summary as text. Control characters in its content are escaped.
    pub fn text(&self, colour: bool) -> String {
        let whole = self.text_without(0, colour);
        match whole.lines().count().checked_sub(SCREEN) {
            Some(excess) if excess > 0 => self.text_without(excess, colour),
            _ => whole,
        }
    }

    fn text_without(&self, diagram_rows: usize, colour: bool) -> String {
        let mut out = Terminal {
            text: String::new(),
            colour,
            excess_rows: diagram_rows,
        };
        let mut is_compact = true;
        for block in self.summary() {
            // Consecutive one-line banners form a list.
            if !(is_compact && (out.text.is_empty() || matches!(block, Block::Banner(_)))) {
                out.text.push('\n');
            }
            is_compact = matches!(block, Block::Banner(banner) if banner.lines.is_empty());
            out.block(block);
        }
        out.text
    }
}

struct Terminal {
    text: String,
    colour: bool,
    /// How many rows each diagram should leave out.
    excess_rows: usize,
}

/// The diagram without up to `rows` of its oldest rows.
fn shortened(diagram: &Diagram, rows: usize) -> Diagram {
    let mut shortened = diagram.clone();
    let rows = rows.min(diagram.steps.len().saturating_sub(MIN_DIAGRAM_ROWS));
    let removed = shortened.steps.drain(..rows);
    let omitted: u64 = removed.map(|step| 1 + step.omitted).sum();
    if let Some(first) = shortened.steps.first_mut() {
        first.omitted += omitted;
    }
    shortened
}

impl Terminal {
    fn block(&mut self, block: &Block) {
        match block {
            Block::Banner(banner) => {
                self.parts(std::iter::once(&banner.answer).chain(&banner.subject));
                self.lines(&banner.lines);
            }
            Block::Lines(lines) => self.lines(lines),
            Block::Facts(facts) => self.facts(facts),
            Block::Table(table) => self.table(table),
            Block::Diagram(diagram) => {
                let shortened = shortened(diagram, self.excess_rows);
                self.text += &diagram::text_after(&self.text, &shortened);
            }
            Block::Title(_)
            | Block::Heading(_)
            | Block::Cards(_)
            | Block::Chart(_)
            | Block::Code(_)
            | Block::Folded(..)
            | Block::Attachment(..) => {}
        }
    }

    fn lines(&mut self, lines: &[Line]) {
        for line in lines {
            self.parts([&line.label, &line.text].into_iter());
        }
    }

    fn parts<'a>(&mut self, parts: impl Iterator<Item = &'a Text>) {
        let parts = parts.filter(|part| !part.content.is_empty());
        let parts: Vec<String> = parts.map(|part| self.paint(part)).collect();
        self.line(&parts.join("  "));
    }

    fn facts(&mut self, facts: &[(String, String)]) {
        let cells = |(label, value): &(String, String)| {
            [label, value].map(|text| Text::from(text.as_str()))
        };
        let (left, right) = facts.split_at(facts.len().div_ceil(2));
        let is_short = left.iter().all(|(_, value)| value.len() <= MAX_LEFT_VALUE);
        if facts.len() < TWO_COLUMNS_FROM || !is_short {
            let rows: Vec<Vec<Text>> = facts.iter().map(|fact| cells(fact).into()).collect();
            return self.grid("", &rows, &[false, false]);
        }
        let rows = left.iter().enumerate().map(|(index, fact)| {
            let pair = std::iter::once(fact).chain(right.get(index));
            pair.flat_map(cells).collect()
        });
        self.grid("", &rows.collect::<Vec<_>>(), &[false, true, false, false]);
    }

    fn table(&mut self, table: &Table) {
        let indent = if table.title.is_empty() {
            ""
        } else {
            self.line(&printable(&table.title));
            "  "
        };
        let rows = std::iter::once(&table.headings).chain(&table.rows).cloned();
        self.grid(indent, &rows.collect::<Vec<_>>(), &table.numeric_columns());
    }

    fn grid(&mut self, indent: &str, rows: &[Vec<Text>], right_aligned: &[bool]) {
        let width = |cell: &Text| printable(&cell.content).chars().count();
        let mut widths = vec![0; right_aligned.len()];
        for (column, cell) in rows.iter().flat_map(|row| row.iter().enumerate()) {
            widths[column] = widths[column].max(width(cell)).min(MAX_COLUMN);
        }
        for row in rows {
            let cells = row.iter().enumerate().map(|(column, cell)| {
                let padding = " ".repeat(widths[column].saturating_sub(width(cell)));
                if right_aligned[column] {
                    padding + &self.paint(cell)
                } else {
                    self.paint(cell) + &padding
                }
            });
            let cells = cells.collect::<Vec<_>>().join("   ");
            self.line(&format!("{indent}{cells}"));
        }
    }

    fn line(&mut self, line: &str) {
        self.text.push_str(line.trim_end());
        self.text.push('\n');
    }

    fn paint(&self, text: &Text) -> String {
        let content = printable(&text.content);
        let code = match text.tone {
            _ if !self.colour => return content.into_owned(),
            Tone::Plain => return content.into_owned(),
            Tone::Muted => "2",
            Tone::Good => "1;32",
            Tone::Notable => "1;33",
            Tone::Bad => "1;31",
        };
        format!("\x1b[{code}m{content}\x1b[0m")
    }
}
