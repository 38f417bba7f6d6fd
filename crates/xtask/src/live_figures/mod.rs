//! Measures `workloads/` on real servers into `results/live-figures.json`, and renders that file as
//! `results/live-figures.md`.

mod cells;
mod chart;
mod measure;
mod page;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Generated;
pub(crate) use measure::measure;

const FIGURES: &str = "results/live-figures.json";

/// Everything that was measured.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Figures {
    format: u32,
    tool_version: String,
    /// Day of the measurement.
    measured: String,
    /// The server version, from a run's first note.
    server: String,
    processors: usize,
    cells: Vec<CellFigures>,
}

/// One cell of a table.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct CellFigures {
    table: String,
    row: String,
    column: String,
    command: String,
    runs: Vec<RunFigures>,
}

/// What is kept of one run.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RunFigures {
    expected: bool,
    /// Acked messages, or published messages for clients without acks.
    messages_per_second: f64,
    ack_p50_ns: u64,
    ack_p99_ns: u64,
    ack_max_ns: u64,
    published: u64,
    stored: Option<u64>,
    lost: Option<u64>,
    gaps: u64,
    longest_wait_ns: u64,
    /// Time from the first loss of the leader to the next election.
    leaderless_ns: Option<u64>,
    /// Batches by how they ended.
    endings: BTreeMap<String, u64>,
    /// The publishing thread's share of a core.
    generator_share: f64,
    violations: usize,
    /// p50, p90 and max per operation.
    api_ns: BTreeMap<String, [u64; 3]>,
}

pub(crate) fn documents() -> Vec<Generated> {
    let figures = figures();
    vec![
        ("results/live-figures.md".to_owned(), page::of(&figures)),
        (
            "results/live-throughput.svg".to_owned(),
            chart::throughput(&figures),
        ),
        ("results/live-api.svg".to_owned(), chart::api(&figures)),
    ]
}

fn figures() -> Figures {
    let path = crate::top().join(FIGURES);
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

/// The stored measurements match the current cell definitions.
#[test]
fn figures_match_current_settings() {
    let measured = figures();
    let cells = cells::all();
    assert_eq!(measured.cells.len(), cells.len());
    for (cell, figures) in cells.iter().zip(&measured.cells) {
        assert_eq!(figures.command, cell.command());
        assert!(crate::top().join(cell.file).exists(), "{}", cell.file);
        assert!(!figures.runs.is_empty(), "{}", figures.command);
    }
}

#[test]
fn every_run_met_expectations() {
    for cell in figures().cells {
        for run in &cell.runs {
            assert!(run.expected, "{}: {run:?}", cell.command);
            assert_eq!(run.violations, 0, "{}: {run:?}", cell.command);
        }
    }
}
