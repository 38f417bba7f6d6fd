//! Renders a document's summary as GitHub-flavoured Markdown, for a job summary or a pull request.

use super::{Block, Document, Line, Table, Text, Tone};
use crate::diagram;
use crate::text::printable;

impl Document {
    /// The summary as Markdown. Its content cannot add markup, links or mentions.
    pub fn markdown(&self) -> String {
        self.summary()
            .filter_map(render)
            .collect::<Vec<_>>()
            .join("\n")
    }
}

fn render(block: &Block) -> Option<String> {
    Some(match block {
        Block::Banner(banner) => {
            let mark = match banner.answer.tone {
                Tone::Good => "✅ ",
                Tone::Notable => "⚠️ ",
                Tone::Bad => "❌ ",
                Tone::Plain | Tone::Muted => "",
            };
            let subject = banner
                .subject
                .iter()
                .map(|part| format!(" · {}", inline(part)));
            format!(
                "{mark}**{}**{}\n{}",
                escape(&banner.answer.content),
                subject.collect::<String>(),
                list(&banner.lines)
            )
        }
        Block::Lines(lines) => list(lines),
        Block::Facts(facts) => {
            let rows = facts
                .iter()
                .map(|(label, value)| vec![label.as_str(), value]);
            grid(&Table::new("", &["", ""], rows))
        }
        Block::Table(table) => grid(table),
        // Unlike a fence, an indented code block cannot be closed from inside.
        Block::Diagram(diagram) => {
            let text = diagram::text(diagram);
            let lines = text.lines().map(|line| format!("    {line}\n"));
            format!("**Sequence diagram**\n\n{}", lines.collect::<String>())
        }
        Block::Title(_)
        | Block::Heading(_)
        | Block::Cards(_)
        | Block::Chart(_)
        | Block::Code(_)
        | Block::Folded(..)
        | Block::Attachment(..) => return None,
    })
}

fn list(lines: &[Line]) -> String {
    let lines = lines.iter().filter(|line| !line.text.content.is_empty());
    let items = lines.map(|Line { label, text }| {
        if label.content.is_empty() {
            format!("- {}\n", inline(text))
        } else {
            format!("- **{}** {}\n", escape(&label.content), inline(text))
        }
    });
    items.collect()
}

fn grid(table: &Table) -> String {
    let row = |cells: &[Text]| {
        // Only a backslash protects a bar in a table, even inside a code span.
        let cells = cells.iter().map(|cell| inline(cell).replace('|', "\\|"));
        format!("| {} |\n", cells.collect::<Vec<_>>().join(" | "))
    };
    let alignment = table.numeric_columns().into_iter();
    let alignment = alignment.map(|is_numeric| if is_numeric { "--:|" } else { "---|" });
    let title = (!table.title.is_empty()).then(|| format!("**{}**\n\n", escape(&table.title)));
    format!(
        "{}{}|{}\n{}",
        title.unwrap_or_default(),
        row(&table.headings),
        alignment.collect::<String>(),
        table
            .rows
            .iter()
            .map(|cells| row(cells))
            .collect::<String>()
    )
}

fn inline(text: &Text) -> String {
    match text.tone {
        _ if text.is_code => code_span(&printable(&text.content)),
        Tone::Bad => format!("**{}**", escape(&text.content)),
        _ => escape(&text.content),
    }
}

fn code_span(code: &str) -> String {
    let longest_run = code.split(|c| c != '`').map(str::len).max();
    let delimiter = "`".repeat(longest_run.unwrap_or(0) + 1);
    format!("{delimiter} {code} {delimiter}")
}

/// GitHub links URLs, mentions and issue numbers even if they are escaped, so those become code spans.
fn escape(text: &str) -> String {
    let text = printable(text.trim());
    let words = text.split(' ').map(|word| {
        if word.contains(['@', '#']) || word.contains("://") || word.contains("www.") {
            return code_span(word);
        }
        let backslash = |c: char| "\\`*_[]<>&~$".contains(c).then_some('\\');
        word.chars()
            .flat_map(|c| backslash(c).into_iter().chain([c]))
            .collect()
    });
    words.collect::<Vec<_>>().join(" ")
}
