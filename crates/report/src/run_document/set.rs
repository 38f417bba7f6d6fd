//! The report of a set of runs: a line per run, then the summary.

use super::{banner, latency_table, more, publisher_rows};
use crate::document::{Banner, Document, Line};
use crate::text::count;
use crate::{RunResult, RunSet, SetSummary};

/// The maximum number of runs listed that met their expectations.
const MAX_EXPECTED_RUNS: u64 = 20;
/// The same for runs that did not.
const MAX_FAILED_RUNS: u64 = 200;

/// The summary of several runs, for a terminal.
pub fn set_table(set: &RunSet, colour: bool) -> String {
    let mut table = SetTable::new(colour);
    set.runs.iter().for_each(|run| table.add(run));
    table.finish(&set.summary)
}

/// Builds the summary of a set one run at a time.
pub struct SetTable {
    colour: bool,
    runs: Vec<Banner>,
    expected: u64,
    failed: u64,
}

impl SetTable {
    /// Creates an empty table.
    pub const fn new(colour: bool) -> Self {
        Self {
            colour,
            runs: Vec::new(),
            expected: 0,
            failed: 0,
        }
    }

    /// Adds a run. Only the first runs get a row, with a higher limit for failed ones.
    pub fn add(&mut self, run: &RunResult) {
        let (seen, limit) = if run.expected {
            (&mut self.expected, MAX_EXPECTED_RUNS)
        } else {
            (&mut self.failed, MAX_FAILED_RUNS)
        };
        *seen += 1;
        if *seen <= limit {
            self.runs.push(banner::brief(run));
        }
    }

    /// Renders the table for a terminal.
    pub fn finish(self, summary: &SetSummary) -> String {
        let colour = self.colour;
        self.into_document(summary).text(colour)
    }

    /// The report of the runs added so far.
    pub fn into_document(self, summary: &SetSummary) -> Document {
        let mut document = Document::new("Runs");
        self.runs.into_iter().for_each(|run| document.push(run));
        let unlisted_failures = self.failed.saturating_sub(MAX_FAILED_RUNS);
        let mut lines = Vec::new();
        lines.extend(more(
            self.expected.saturating_sub(MAX_EXPECTED_RUNS),
            "as expected",
        ));
        lines.extend(more(unlisted_failures, "not as expected"));
        lines.push(Line::new(tally(summary)));
        let warnings = summary.warnings.iter();
        lines.extend(warnings.map(|warning| Line::warning(warning.describe(summary.runs))));
        document.push(lines);
        let latencies = [&summary.ack_latency_ns, &summary.response_time_ns];
        document.push(latency_table("", publisher_rows("", latencies, None)));
        let replays = summary.replay.iter().take(MAX_FAILED_RUNS as usize);
        let replays = replays.map(|command| Line::replay(command));
        document.push(
            replays
                .chain(more(unlisted_failures, "in the result file"))
                .collect::<Vec<_>>(),
        );
        document
    }
}

fn tally(summary: &SetSummary) -> String {
    let wanted = (summary.wanted > summary.runs).then(|| format!(" of {}", count(summary.wanted)));
    format!(
        "{}{} runs{}: {} as expected, {} not; protocol verdicts, apart from SLOs and warnings: \
         pass {}, violation {}, stall {}, failed {}",
        count(summary.runs),
        wanted.unwrap_or_default(),
        if summary.partial {
            " (partial: ended early)"
        } else {
            ""
        },
        count(summary.expected),
        count(summary.unexpected),
        count(summary.pass),
        count(summary.violation),
        count(summary.stall),
        count(summary.failed),
    )
}
