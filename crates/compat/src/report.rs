//! Results and reports.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;

use ::parquet::errors::ParquetError;

use crate::added_keys::{lost_key, unsupported};
use crate::convert::{Convert, each};
use crate::measure::{
    ApiCalls, Distribution, DistributionError, FaultTimes, FlowSeries, Generator, GroupSummary,
    LeaderChange, LostRanges, Series, ServerSeries, StallTime, Summary, Throughput, Totals, Window,
};
use crate::scenario::{Expect, InputError, Settings};
use tidegate_observe as observe;
use tidegate_report as current;
pub use tidegate_report::{
    AnyMetric, AtomicFile, Basis, Column, Cost, Cut, FORMAT, Finding, Judgement, Metric,
    PerfettoWriter, Row, Rules, RunLane, STYLE, SetWarning, SideDigest, SloCheck, Unfinished,
    Verdict, Warning, World, compare_digests, csv, diagram, discard_unfinished, duration,
    escape_html, parquet, place, printable, replay_command, shell_word, slo_value, text,
    write_atomically,
};

frozen! {
    #[derive(Clone, Debug)]
    struct RunRecord = current::RunRecord {
        world: World, lane: Option<RunLane>, file: String, seed: u64, trace_hash: Option<u64>, partial: bool,
        unfinished: bool, summary: Summary, violations: Vec<Violation>, stalls: Vec<Stall>, cost: Cost,
        generator: Option<Generator>, servers: Vec<ServerSeries>, objections: Vec<String>, settings: Settings,
        notes: Vec<String>, replay: String,
    };

    #[derive(Clone, Debug, PartialEq)]
    struct RunResult = current::RunResult {
        format: u32, tool_version: String, world: World, lane: Option<RunLane>, file: String, seed: u64,
        config_hash: String, trace_hash: Option<String>, verdict: Verdict, expected: bool, unmet: Vec<String>,
        partial: bool, notes: Vec<String>, replay: String, violations: Vec<Violation>, stalls: Vec<Stall>,
        duration_ns: u64, window: Window, totals: Totals, throughput: Throughput, ack_latency_ns: Distribution,
        socket_latency_ns: Option<Distribution>, response_time_ns: Distribution, stall_time_ns: StallTime,
        gap_rate: f64, fairness: Option<f64>, groups: Vec<GroupSummary>, flow: FlowSeries, series: Series,
        api_latency_ns: BTreeMap<String, Distribution>, api_calls: BTreeMap<String, ApiCalls>,
        leader_changes: Vec<LeaderChange>, faults: Vec<FaultTimes>, lost_ranges: LostRanges, cost: Cost,
        generator: Option<Generator>, servers: Vec<ServerSeries>, config: Settings,
    } + [warnings, slo, long_waits, offered_per_second, granted_flow, open_loop_response_time_ns, consumers, diagram],
    via(note_lost_key, derive);

    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Violation = current::Violation {
        judge: String, clause: String, at_ns: u64, publisher: Option<u32>, batch: Option<u32>, message: String,
    } + [cause];

    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Stall = current::Stall {
        publisher: u32, batch: u32, at_ns: u64, release: String,
    } + [cause, explanation, outage];

    #[derive(Clone, Debug, PartialEq)]
    struct RunSet = current::RunSet {
        format: u32, tool_version: String, runs: Vec<RunResult>, summary: SetSummary,
    };

    #[derive(Clone, Debug, Default, PartialEq)]
    struct SetSummary = current::SetSummary {
        runs: u64, wanted: u64, expected: u64, unexpected: u64, partial: bool, pass: u64, violation: u64, stall: u64,
        failed: u64, published: u64, acknowledged: u64, lost: u64, ack_latency_ns: Distribution,
        response_time_ns: Distribution, wall_ns: u64, replay: Vec<String>,
    } + [warnings];

    #[derive(Clone, Debug)]
    struct Side = current::Side {
        name: String, runs: Vec<RunResult>,
    };

    #[derive(Clone, Debug, PartialEq)]
    struct SideSummary = current::SideSummary {
        name: String, world: World, runs: u64, unexpected: u64,
    } + [warnings];

    #[derive(Clone, Debug, PartialEq)]
    struct Candidate = current::Candidate {
        summary: SideSummary, finding: Finding, rows: Vec<Row>, notes: Vec<String>,
    };

    #[derive(Clone, Debug, PartialEq)]
    struct Comparison = current::Comparison {
        format: u32, tool_version: String, confidence: f64, tolerance: f64, baseline: SideSummary,
        candidates: Vec<Candidate>,
    };
}

serde_via! {
    lossy: RunResult = current::RunResult, Violation = current::Violation, Stall = current::Stall,
    RunSet = current::RunSet, SetSummary = current::SetSummary, SideSummary = current::SideSummary,
    Candidate = current::Candidate, Comparison = current::Comparison,
}

fn note_lost_key(from: &current::RunResult, mut to: RunResult) -> RunResult {
    if let Some(key) = lost_key(&from.config, &to.config) {
        to.notes.push(format!("config.{}", unsupported(key)));
    }
    to
}

/// Recomputes the warnings and the other derived fields, so that reports and written files have them.
fn derive(_: &RunResult, to: current::RunResult) -> current::RunResult {
    let run = to.clone();
    macro_rules! from_run {
        ($($type:ident)::+ { $($same:ident),*; $($rest:tt)* }) => { $($type)::+ { $($same: run.$same,)* $($rest)* } };
    }
    let summary = from_run!(observe::measure::Summary {
        duration_ns, window, totals, throughput, ack_latency_ns, socket_latency_ns, response_time_ns, stall_time_ns,
        gap_rate, fairness, groups, flow, series, api_latency_ns, api_calls, faults, leader_changes, lost_ranges,
        long_waits;
    });
    let derived = current::RunResult::new(from_run!(current::RunRecord {
        world, lane, file, seed, partial, violations, stalls, cost, generator, servers, notes, replay;
        summary, settings: run.config, trace_hash: None, unfinished: false, objections: Vec::new()
    }));
    current::RunResult {
        warnings: derived.warnings,
        offered_per_second: derived.offered_per_second,
        granted_flow: derived.granted_flow,
        open_loop_response_time_ns: derived.open_loop_response_time_ns,
        ..to
    }
}

impl RunResult {
    pub fn new(record: RunRecord) -> Self {
        let mut record: current::RunRecord = record.convert();
        let config = current::resolved(record.world, record.settings.clone());
        // Frozen findings have no cause to compare with.
        if !std::mem::take(&mut record.settings.expect.causes).is_empty() {
            let note =
                "expect.causes was not checked; use `tidegate::Scenario` and `tidegate::run`";
            record.notes.push(note.to_owned());
        }
        Self {
            config_hash: format!("{:016x}", tidegate_scenario::facade::config_hash(&config)),
            config: config.convert(),
            ..current::RunResult::new(record).convert()
        }
    }

    pub fn without_series(self) -> Self {
        let result = current::RunResult::without_series(self.convert());
        Self {
            config: self.config,
            ..result.convert()
        }
    }
}

impl From<crate::judge::Violation> for Violation {
    fn from(found: crate::judge::Violation) -> Self {
        let found: observe::judge::Violation = found.convert();
        current::Violation::from(found).convert()
    }
}

impl From<crate::judge::Stall> for Stall {
    fn from(found: crate::judge::Stall) -> Self {
        let found: observe::judge::Stall = found.convert();
        current::Stall::from(found).convert()
    }
}

impl RunSet {
    pub fn new(runs: Vec<RunResult>) -> Result<Self, DistributionError> {
        let set = current::RunSet::new(runs.convert())?;
        Ok(Self {
            runs,
            ..set.convert()
        })
    }
}

#[derive(Clone, Debug, PartialEq, serde::Serialize, schemars::JsonSchema)]
#[serde(untagged)]
pub enum ResultFile {
    Run(Box<RunResult>),
    Set(Box<RunSet>),
}

impl ResultFile {
    pub fn parse(file: &str, text: &str) -> Result<Self, InputError> {
        Ok(match current::ResultFile::parse(file, text)? {
            current::ResultFile::Run(run) => Self::Run(Box::new((*run).convert())),
            current::ResultFile::Set(set) => Self::Set(Box::new((*set).convert())),
        })
    }

    pub fn runs(&self) -> &[RunResult] {
        match self {
            Self::Run(run) => std::slice::from_ref(run),
            Self::Set(set) => &set.runs,
        }
    }

    pub fn into_runs(self) -> Vec<RunResult> {
        match self {
            Self::Run(run) => vec![*run],
            Self::Set(set) => set.runs,
        }
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("results have only string keys") + "\n"
    }

    pub fn write(&self, path: &Path) -> io::Result<()> {
        write_atomically(path, self.to_json().as_bytes())
    }
}

pub struct SetTable(current::SetTable);

impl SetTable {
    pub const fn new(colour: bool) -> Self {
        Self(current::SetTable::new(colour))
    }

    pub fn add(&mut self, run: &RunResult) {
        self.0.add(&run.convert());
    }

    pub fn finish(self, summary: &SetSummary) -> String {
        self.0.finish(&summary.convert())
    }
}

pub struct SetWriter<W: Write>(current::SetWriter<W>);

impl<W: Write> SetWriter<W> {
    pub fn new(out: W, wanted: u64) -> io::Result<Self> {
        current::SetWriter::new(out, wanted).map(Self)
    }

    pub fn add(&mut self, run: &RunResult) -> io::Result<()> {
        self.0.add(&run.convert())
    }

    pub fn finish(self, partial: bool) -> io::Result<(SetSummary, W)> {
        let (summary, out) = self.0.finish(partial)?;
        Ok((summary.convert(), out))
    }

    forward! { const fn runs(&self) -> u64; }
}

/// Declares functions that convert their first argument and call the same function in `current`.
macro_rules! renderers {
    ($(fn $name:ident(&$input:ty $(, $arg:ident: $type:ty)*) -> $output:ty;)*) => {$(
        pub fn $name(input: &$input $(, $arg: $type)*) -> $output { current::$name(&input.convert() $(, $arg)*) }
    )*};
}

renderers! {
    fn table(&RunResult, colour: bool) -> String;
    fn set_table(&RunSet, colour: bool) -> String;
    fn comparison_table(&Comparison, colour: bool) -> String;
    fn page(&RunResult) -> Result<String, chart::ChartError>;
    fn latency_log(&RunResult) -> io::Result<Option<Vec<u8>>>;
    fn series_csv(&RunResult) -> String;
    fn series_parquet(&RunResult) -> Result<Vec<u8>, ParquetError>;
}

pub fn compare(baseline: &Side, candidates: &[Side], rules: &Rules) -> Comparison {
    current::compare(&baseline.convert(), &each(candidates), rules).convert()
}

pub fn comparison_page(
    comparison: &Comparison,
    sides: &[&Side],
) -> Result<String, chart::ChartError> {
    let sides = each(sides.iter().copied());
    current::comparison_page(&comparison.convert(), &sides.iter().collect::<Vec<_>>())
}

pub fn judge(
    expect: &Expect,
    totals: &Totals,
    violations: &[Violation],
    stalls: &[Stall],
    cut: Option<Cut>,
) -> Judgement {
    let (violations, stalls) = (each(violations), each(stalls));
    current::judge(&expect.convert(), totals, &violations, &stalls, cut)
}

pub fn resolved(world: World, settings: Settings) -> Settings {
    settings.keeping_format(&current::resolved(world, settings.convert()))
}

pub mod chart {
    use super::{Convert, RunResult, Side, each};
    use tidegate_report::chart as current;
    pub use tidegate_report::chart::{
        Caption, Chart, ChartError, HeatMap, MOST_SIDES, Plot, Scale, Unit,
    };

    renderers! {
        fn all(&RunResult) -> Vec<Chart>;
        fn api_latency(&RunResult) -> Chart;
        fn api_latency_over_time(&RunResult) -> Chart;
        fn flow(&RunResult) -> Chart;
        fn gaps(&RunResult) -> Chart;
        fn latency_curve(&RunResult) -> Chart;
        fn latency_over_time(&RunResult) -> Chart;
        fn servers(&RunResult) -> Chart;
        fn throughput(&RunResult) -> Chart;
    }

    pub fn overlays(sides: &[&Side]) -> Vec<Chart> {
        current::overlays(&each(sides.iter().copied()).iter().collect::<Vec<_>>())
    }
}
