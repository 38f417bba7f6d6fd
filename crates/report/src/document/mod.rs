//! The format-neutral model of every report: runs, comparisons, studies and hunts.
//!
//! A [`Document`] is a list of [`Block`]s of plain text. Each output format has one renderer, which
//! does all escaping.

mod html;
mod junit;
mod markdown;
mod terminal;
#[cfg(test)]
mod tests;

pub use html::STYLE;

use tidegate_core::diagram::Diagram;

use crate::chart::Chart;

/// A report: the answer, then the evidence.
#[derive(Clone, Debug, Default)]
pub struct Document {
    title: String,
    blocks: Vec<(Scope, Block)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    Summary,
    Page,
}

impl Document {
    /// An empty document. `title` identifies it in a browser tab.
    pub fn new(title: impl Into<String>) -> Self {
        Self {
            title: title.into(),
            blocks: Vec::new(),
        }
    }

    /// Adds a block that every format shows. Empty blocks are dropped.
    pub fn push(&mut self, block: impl Into<Block>) {
        self.add(Scope::Summary, block.into());
    }

    /// Adds a reason to the first banner.
    pub fn explain(&mut self, line: Line) {
        let first = self.blocks.iter_mut().find_map(|(_, block)| match block {
            Block::Banner(banner) => Some(banner),
            _ => None,
        });
        if let Some(banner) = first {
            banner.lines.push(line);
        }
    }

    /// Adds a block that only the full HTML report shows.
    pub fn push_detail(&mut self, block: impl Into<Block>) {
        self.add(Scope::Page, block.into());
    }

    /// Adds a block that every format shows, with a heading in the HTML report.
    pub fn push_section(&mut self, heading: &str, block: impl Into<Block>) {
        let block = block.into();
        if !block.is_empty() {
            self.push_detail(Block::Heading(heading.to_owned()));
            self.push(block);
        }
    }

    /// Adds charts under a heading. One that shows the previous chart's data in another form is folded.
    pub fn push_charts(&mut self, charts: impl IntoIterator<Item = Chart>) {
        let mut previous = None;
        for (index, chart) in charts.into_iter().enumerate() {
            if index == 0 {
                self.push_detail(Block::Heading("Charts".to_owned()));
            }
            let title = Some(chart.title().to_owned());
            let is_repeat = chart.is_heat_map() && previous == title;
            let block = Block::Chart(Box::new(chart));
            self.push_detail(if is_repeat {
                Block::folded("The same as a heat map", block)
            } else {
                block
            });
            previous = title;
        }
    }

    /// The charts, in order.
    pub fn charts(&self) -> impl Iterator<Item = &Chart> {
        self.blocks.iter().filter_map(|(_, block)| block.chart())
    }

    fn add(&mut self, scope: Scope, block: Block) {
        if !block.is_empty() {
            self.blocks.push((scope, block));
        }
    }

    fn summary(&self) -> impl Iterator<Item = &Block> {
        let blocks = self.blocks.iter();
        blocks.filter_map(|(scope, block)| (*scope == Scope::Summary).then_some(block))
    }
}

/// A part of a [`Document`]. Text formats show only banners, lines, facts, tables and diagrams.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Block {
    /// The title of the page.
    Title(String),
    /// The start of a section.
    Heading(String),
    /// A verdict or an answer.
    Banner(Banner),
    /// Paragraphs.
    Lines(Vec<Line>),
    /// Headline figures: each value with its label.
    Cards(Vec<(String, String)>),
    /// Labels with their values. Short values may be set in two columns.
    Facts(Vec<(String, String)>),
    /// A table.
    Table(Table),
    /// A chart.
    Chart(Box<Chart>),
    /// A sequence diagram.
    Diagram(Diagram),
    /// Preformatted text.
    Code(String),
    /// A block that stays hidden behind its label until the reader opens it.
    Folded(String, Box<Self>),
    /// A JSON file to download: its name and contents.
    Attachment(String, String),
}

impl Block {
    /// Hides `block` behind `label`.
    pub fn folded(label: &str, block: impl Into<Self>) -> Self {
        Self::Folded(label.to_owned(), Box::new(block.into()))
    }

    /// Labelled values.
    pub fn facts(facts: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>) -> Self {
        let facts = facts.into_iter();
        Self::Facts(
            facts
                .map(|(label, value)| (label.into(), value.into()))
                .collect(),
        )
    }

    /// A folded glossary, from one `term: definition` per line.
    pub(crate) fn glossary(text: &str) -> Self {
        let terms = text.lines().filter_map(|line| line.split_once(": "));
        Self::folded("How to read this", Self::facts(terms))
    }

    fn chart(&self) -> Option<&Chart> {
        match self {
            Self::Chart(chart) => Some(chart),
            Self::Folded(_, block) => block.chart(),
            _ => None,
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Self::Lines(lines) => lines.is_empty(),
            Self::Cards(pairs) | Self::Facts(pairs) => pairs.is_empty(),
            Self::Table(table) => table.rows.is_empty(),
            Self::Folded(_, block) => block.is_empty(),
            _ => false,
        }
    }
}

impl From<Banner> for Block {
    fn from(banner: Banner) -> Self {
        Self::Banner(banner)
    }
}

impl From<Table> for Block {
    fn from(table: Table) -> Self {
        Self::Table(table)
    }
}

impl From<Vec<Line>> for Block {
    fn from(lines: Vec<Line>) -> Self {
        Self::Lines(lines)
    }
}

/// What a text means to the reader. Renderers show it as a colour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Tone {
    /// Neutral.
    #[default]
    Plain,
    /// Background information.
    Muted,
    /// A success.
    Good,
    /// A reason for caution.
    Notable,
    /// A failure.
    Bad,
}

/// A piece of text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Text {
    content: String,
    tone: Tone,
    is_code: bool,
    link: Option<String>,
}

impl Text {
    /// Text with a tone.
    pub fn new(tone: Tone, content: impl Into<String>) -> Self {
        Self {
            content: content.into(),
            tone,
            ..Self::default()
        }
    }

    /// A command or other text to copy.
    pub fn code(content: impl Into<String>) -> Self {
        Self {
            is_code: true,
            ..Self::new(Tone::Plain, content)
        }
    }

    /// Text that links to `file`, which is in the report's folder.
    pub fn link(content: impl Into<String>, file: &str) -> Self {
        Self {
            link: Some(file.to_owned()),
            ..Self::new(Tone::Plain, content)
        }
    }
}

impl From<String> for Text {
    fn from(content: String) -> Self {
        Self::new(Tone::Plain, content)
    }
}

impl From<&str> for Text {
    fn from(content: &str) -> Self {
        Self::new(Tone::Plain, content)
    }
}

/// A paragraph, with an optional label such as `warning`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    label: Text,
    text: Text,
}

impl Line {
    /// A paragraph without a label.
    pub fn new(text: impl Into<Text>) -> Self {
        Self::labelled(Tone::Plain, "", text)
    }

    /// A paragraph of background information.
    pub fn muted(text: impl Into<String>) -> Self {
        Self::new(Text::new(Tone::Muted, text))
    }

    /// A paragraph whose label has `tone`.
    pub fn labelled(tone: Tone, label: &str, text: impl Into<Text>) -> Self {
        Self {
            label: Text::new(tone, label),
            text: text.into(),
        }
    }

    /// A remark on the figures.
    pub fn note(text: impl Into<Text>) -> Self {
        Self::labelled(Tone::Plain, "note", text)
    }

    /// A warning.
    pub fn warning(text: impl Into<Text>) -> Self {
        Self::labelled(Tone::Notable, "warning", text)
    }

    /// The command that reproduces a result.
    pub fn replay(command: &str) -> Self {
        Self::labelled(Tone::Plain, "replay", Text::code(command))
    }
}

/// A verdict or an answer, with its reasons.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Banner {
    /// What was checked, whatever the outcome: the name of its test case in JUnit.
    pub name: String,
    /// The verdict, whose tone is that of the whole banner.
    pub answer: Text,
    /// The rest of the first line, such as what was run.
    pub subject: Vec<Text>,
    /// The reasons.
    pub lines: Vec<Line>,
}

impl Banner {
    /// A banner with only its answer.
    pub fn new(name: &str, tone: Tone, answer: impl Into<String>) -> Self {
        Self {
            name: name.to_owned(),
            answer: Text::new(tone, answer),
            subject: Vec::new(),
            lines: Vec::new(),
        }
    }

    /// Adds warning codes to the first line, if there are any.
    pub fn name_warnings<'a>(&mut self, codes: impl Iterator<Item = &'a str>) {
        let codes = codes.collect::<Vec<_>>().join(", ");
        if !codes.is_empty() {
            self.subject
                .push(Text::new(Tone::Notable, format!("WARNING: {codes}")));
        }
    }
}

/// A table. Columns of figures are aligned right.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    title: String,
    headings: Vec<Text>,
    rows: Vec<Vec<Text>>,
}

impl Table {
    /// A table whose rows have one cell per heading; missing cells are blank. `title` may be empty.
    pub fn new<C: Into<Text>>(
        title: &str,
        headings: &[&str],
        rows: impl Iterator<Item = Vec<C>>,
    ) -> Self {
        let rows = rows.map(|row| {
            let mut cells: Vec<Text> = row.into_iter().map(Into::into).collect();
            cells.resize(headings.len(), Text::default());
            cells
        });
        Self {
            title: title.to_owned(),
            headings: headings.iter().map(|heading| (*heading).into()).collect(),
            rows: rows.collect(),
        }
    }

    /// The table, hidden behind its title.
    pub fn folded(mut self) -> Block {
        Block::folded(&std::mem::take(&mut self.title), self)
    }

    /// For each column, whether it holds figures. The first column names the rows.
    fn numeric_columns(&self) -> Vec<bool> {
        let is_figure = |cell: &Text| {
            let rest = cell.content.trim_start_matches(['+', '-', 'x', ' ']);
            matches!(rest, "" | "n/a" | "none")
                || (rest.starts_with(|c: char| c.is_ascii_digit()) && rest.len() <= 20)
        };
        let is_numeric =
            |column: usize| column > 0 && self.rows.iter().all(|row| is_figure(&row[column]));
        (0..self.headings.len()).map(is_numeric).collect()
    }
}
