//! The report of a study: the parts that studies fill in, and their layout as a document.

use std::io::{self, Write};

use tidegate_core::diagram::Diagram;
use tidegate_report::chart::{Caption, Chart, ChartError};
pub(crate) use tidegate_report::document::Table;
use tidegate_report::document::{self, Banner, Block, Line, Text, Tone};
use tidegate_report::text::{count, duration, short};
use tidegate_report::{Column, World};

use crate::header::Header;

/// `docs/accuracy.md` has the measurements behind this factor.
const MODEL_CAVEAT: &str = " On other hardware, figures that depend on CPUs or disks are typically off by a factor of two; \
    `tidegate calibrate` measures yours.";

/// A finished or interrupted study.
pub trait Study {
    /// The report for people.
    fn document(&self) -> Document;

    /// Every measured point, for CSV and Parquet.
    fn columns(&self) -> Vec<Column>;

    /// Writes the document that `--json` prints.
    ///
    /// # Errors
    /// Those of `out`.
    fn write_json(&self, out: &mut dyn Write) -> io::Result<()>;

    /// Further files for the results folder, as names and contents.
    fn attachments(&self) -> &[(String, String)] {
        &[]
    }
}

/// A report: the answer, then the evidence.
#[non_exhaustive]
pub struct Document {
    header: Header,
    title: &'static str,
    /// The answer in one line.
    pub answer: String,
    /// False if nothing met the objective.
    pub success: bool,
    /// Codes of the warnings of the runs on which the answer rests.
    pub warnings: Vec<String>,
    /// The charts.
    pub charts: Vec<Chart>,
    pub(crate) details: Vec<String>,
    /// The `sim` command that repeats the runs behind the answer.
    pub(crate) sim_command: Option<String>,
    pub(crate) tiles: Vec<(String, String)>,
    pub(crate) diagram: Option<Diagram>,
    pub(crate) tables: Vec<Table>,
    /// Tables that only the page shows.
    pub(crate) appendix: Vec<Table>,
}

impl Document {
    pub(crate) fn new(header: &Header, title: &'static str) -> Self {
        Self {
            header: header.clone(),
            title,
            answer: format!(
                "PARTIAL: stopped after {} {}",
                count(header.runs as u64),
                if header.runs == 1 { "run" } else { "runs" }
            ),
            success: false,
            warnings: header
                .warnings
                .iter()
                .map(|&code| code.to_owned())
                .collect(),
            charts: Vec::new(),
            details: Vec::new(),
            sim_command: None,
            tiles: Vec::new(),
            diagram: None,
            tables: Vec::new(),
            appendix: Vec::new(),
        }
    }

    /// Removes the journal of a complete study, once its results are safe.
    pub fn remove_journal(&self) {
        if let Some(journal) = &self.header.journal {
            // A journal that stays behind is complete, and harmless.
            let _ = std::fs::remove_file(journal);
        }
    }

    /// The report for a terminal.
    pub fn text(&self) -> String {
        self.layout().text(false)
    }

    /// The report as a page without scripts or external resources.
    ///
    /// # Errors
    /// A chart cannot be drawn.
    pub fn html(&self) -> Result<String, ChartError> {
        self.layout().html()
    }

    /// The report in the model that every output format renders.
    pub fn layout(&self) -> document::Document {
        let tone = match (self.success, self.warnings.is_empty()) {
            (true, true) => Tone::Good,
            (true, false) => Tone::Notable,
            (false, _) => Tone::Bad,
        };
        let mut banner = Banner::new(self.title, tone, self.headline());
        banner.lines.push(Line::muted(self.header.subject()));
        banner
            .lines
            .extend(self.header.hardware_line().map(Line::muted));
        if !self.details.is_empty() {
            banner.lines.push(Line::new(""));
        }
        banner
            .lines
            .extend(self.details.iter().map(|detail| Line::new(detail.as_str())));

        let mut document = document::Document::new(format!("{}: {}", self.title, self.headline()));
        document.push_detail(Block::Title(self.title.to_owned()));
        document.push_detail(vec![Line::muted(self.header.footer())]);
        document.push(banner);
        document.push_detail(Block::Cards(self.tiles.clone()));
        if let Some(diagram) = &self.diagram {
            document.push(Block::Diagram(diagram.clone()));
        }
        document.push_charts(self.charts.iter().cloned());
        for table in &self.tables {
            document.push(table.clone());
        }
        for table in &self.appendix {
            document.push_detail(table.clone().folded());
        }
        if let Some(command) = &self.sim_command {
            let line = Line::labelled(Tone::Plain, "check", Text::code(command.as_str()));
            document.push(vec![line]);
        }
        let (method, caveats): (Vec<String>, Vec<String>) = self
            .notes()
            .into_iter()
            .partition(|note| self.header.method.contains(note));
        let lines = |notes: Vec<String>| notes.into_iter().map(Line::note).collect::<Vec<_>>();
        document.push_section("Notes", lines(caveats));
        if !method.is_empty() {
            document.push_detail(Block::Heading("Method".to_owned()));
            document.push_detail(lines(method));
        }
        let mut replay = vec![Line::replay(&self.header.replay)];
        replay.extend(tidegate_scenario::replay_note(&self.header.replay).map(Line::note));
        document.push_detail(replay);
        document
    }

    fn headline(&self) -> String {
        if self.warnings.is_empty() {
            self.answer.clone()
        } else {
            format!("{} (warnings: {})", self.answer, self.warnings.join(", "))
        }
    }

    fn notes(&self) -> Vec<String> {
        let caveat =
            (self.header.world == World::Sim && self.header.protocol.is_none()).then(|| {
                let costs = self
                    .header
                    .calibration
                    .as_deref()
                    .unwrap_or("uncalibrated costs");
                let caveat = if self.header.is_calibrated {
                    ""
                } else {
                    MODEL_CAVEAT
                };
                format!("Simulated with {costs}.{caveat}")
            });
        self.header.notes.iter().cloned().chain(caveat).collect()
    }
}

impl Header {
    pub(crate) fn caption(&self, name: &'static str, title: &str) -> Caption {
        Caption::new(name, title, &self.subject(), &self.footer())
    }

    fn subject(&self) -> String {
        match self.world {
            World::Sim => format!("Simulated: {}", self.workload),
            World::Live => format!("Measured on real servers: {}", self.workload),
        }
    }

    fn footer(&self) -> String {
        let Self {
            file,
            seed,
            config_hash,
            runs,
            ..
        } = self;
        format!(
            "{file} · {runs} run{} · seed {seed} · config {config_hash} · tidegate {}",
            if *runs == 1 { "" } else { "s" },
            env!("CARGO_PKG_VERSION")
        )
    }
}

pub(crate) fn rate(per_second: f64) -> String {
    format!("{} msg/s", short(per_second))
}

pub(crate) fn nanoseconds(value: f64) -> String {
    duration(value as u64)
}

pub(crate) fn or_dash(value: Option<f64>, unit: fn(f64) -> String) -> String {
    value.map_or_else(|| "-".to_owned(), unit)
}

/// A relative change, such as `+12 %`.
pub(crate) fn change(fraction: f64) -> String {
    match fraction * 100.0 {
        percent if percent.abs() <= 0.5 => "unchanged".to_owned(),
        percent if -100.0 < percent && percent < -99.0 => format!("{percent:.2} %"),
        percent => format!("{percent:+.0} %"),
    }
}

/// `a`, `a, and b`, or `a, b, and c`.
pub(crate) fn enumerate(clauses: &[String]) -> String {
    match clauses {
        [first @ .., last] if !first.is_empty() => format!("{}, and {last}", first.join(", ")),
        _ => clauses.concat(),
    }
}

/// At most `limit` evenly spaced indices below `count`, with both ends.
pub(crate) fn spaced(count: usize, limit: usize) -> Vec<usize> {
    let shown = count.min(limit);
    (0..shown)
        .map(|index| index * (count - 1) / (shown - 1).max(1))
        .collect()
}
