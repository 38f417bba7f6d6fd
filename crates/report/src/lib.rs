//! Result files, terminal tables, charts, HTML reports and comparisons.
//!
//! Everything here depends only on a [`RunReport`], not on the simulator or the live driver, so
//! stored results can be rendered at any later time.

mod api;
mod atomic_file;
mod burst_queue;
pub mod chart;
mod compare;
mod consumers;
pub mod diagram;
pub mod document;
mod export;
mod facade;
mod fault_activity;
mod file;
mod labels;
mod load;
mod overflow;
mod perfetto;
mod plausible;
mod real_server;
mod result;
mod run_document;
mod run_report;
mod server_queue;
mod set;
mod slo;
mod soak;
pub mod statistics;
#[cfg(test)]
mod synthetic;
pub mod text;
pub mod usage;
mod verdict;
mod warm_up;
mod warning;

pub use atomic_file::{AtomicFile, Unfinished, discard_unfinished, remove_stale, write_atomically};
pub use compare::{
    AnyMetric, Basis, Candidate, Comparison, Finding, Metric, PointMetric, Row, Rules, Side,
    SideDigest, SideSummary, StudyResult, compare, compare_digests, comparison_document,
    comparison_page, comparison_table, digests_document,
};
pub use document::STYLE;
pub use export::{Column, csv, latency_log, parquet, series_csv, series_parquet};
pub use file::ResultFile;
pub use perfetto::PerfettoWriter;
pub use real_server::RealServer;
pub use result::{
    Cost, FORMAT, RunLane, RunRecord, RunResult, Stall, Verdict, Violation, World, place,
    replay_command, resolved, shell_word, stored_config,
};
pub use run_document::{SetTable, describe_workload, page, set_table, table};
pub use run_report::{LoopShares, ProcessCpu, RunDetails, RunReport};
pub use set::{RunSet, SetSummary, SetWarning, SetWriter};
pub use slo::{SloCheck, slo_value};
pub use soak::{Drift, DriftMetric, Soak};
pub use text::{duration, escape_html, printable};
pub use tidegate_scenario::Warning;
pub use verdict::{Cut, Judgement, judge};

#[cfg(test)]
use result::tests::record as empty_record;
