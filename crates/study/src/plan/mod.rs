//! Finds the cheapest cluster that sustains a load and meets an SLO, also with a node or a zone down.
//!
//! Candidates are taken in order of cost. Arithmetic (`bounds`) or an earlier failure (`pruning`) rules most of them
//! out, and the rest are simulated (`checks`, `verify`) until one holds. `deployment` writes its files.

mod bounds;
mod catalog;
mod charts;
mod checks;
mod consumers;
mod demand;
mod deployment;
mod failover;
mod files;
mod format;
mod limits;
mod memory;
mod placement;
mod problem;
mod projections;
mod pruning;
mod replay;
mod report;
mod schedule;
mod search;
mod settings;
mod space;
mod steps;
mod storage;
mod subjects;
mod summary;
mod verify;
mod window;

use std::path::PathBuf;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_scenario::Slo;

pub use self::catalog::Catalog;
use self::catalog::Period;
pub(crate) use self::demand::{DEVIATIONS, max_age, record_bytes};
use self::failover::Failover;
use self::problem::Problem;
use self::projections::Projections;
use self::search::Search;
use self::steps::Step;
pub(crate) use self::subjects::busiest_share;
pub use self::summary::Design;
use self::summary::Rejection;
use self::verify::{Depth, Verifier};
use crate::header::Header;
use crate::{Evaluator, Forecast, StudyError, workload};

/// For the progress bar: the runs that check a plan, those of its projections, and those that `--quick` skips.
const CHECK_RUNS: usize = 70;
const OUTLOOK_RUNS: usize = 20;
const FURTHER_RUNS: usize = 120;
const ALTERNATIVES: usize = 2;

/// The failure that a plan must survive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Survive {
    /// Any one node.
    Node,
    /// Any one zone.
    Zone,
    /// No failure.
    None,
}

impl FromStr for Survive {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim().to_lowercase().as_str() {
            "node" | "server" => Ok(Self::Node),
            "zone" | "az" => Ok(Self::Zone),
            "none" | "nothing" => Ok(Self::None),
            _ => Err("expected node, zone or none".to_owned()),
        }
    }
}

/// What a plan must satisfy besides the scenario. `tidegate::PlanOptions` describes the fields.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the options of the library call describe them")]
pub struct Request {
    pub catalog: Option<Catalog>,
    pub node_type: Option<String>,
    pub disk_size: Option<u64>,
    pub survive: Option<Survive>,
    pub utilisation: Option<f64>,
    pub average_rate: Option<f64>,
    pub storage_price: Option<f64>,
    pub traffic_price: Option<f64>,
    pub quick: bool,
    /// Where the caller will save the files, for the commands in the report.
    pub folder: Option<PathBuf>,
}

/// The cheapest cluster for a load, the next-best ones, and why cheaper ones fail.
#[derive(Serialize, JsonSchema)]
pub struct Plan {
    #[serde(flatten)]
    header: Header,
    /// The assumed peak rate.
    rate_per_second: f64,
    /// The assumed average rate.
    average_rate_per_second: f64,
    /// The failure that the plan must survive.
    survive: Survive,
    /// The share of its capacity that the plan may use at the peak.
    target_utilisation: f64,
    /// The catalogue of node types. Null for the built-in ones, whose costs are relative.
    catalog: Option<String>,
    /// The time that a cost pays for. Null if the catalogue does not say.
    cost_period: Option<Period>,
    /// The cheapest plan that holds. Null if there is none.
    recommended: Option<Design>,
    /// Up to two next-best plans, with other node types.
    alternatives: Vec<Design>,
    /// The candidates that fail.
    rejected: Vec<Rejection>,
    /// The candidate that comes nearest, if no plan holds.
    closest: Option<Rejection>,
    #[serde(flatten)]
    projections: Projections,
    /// The command that confirms the plan on real servers.
    confirm: Option<String>,
    /// The paths of the streams' configurations.
    stream_configs: Vec<String>,
    /// The paths of the servers' configurations.
    server_configs: Vec<String>,
    /// What the operator has to do, in order.
    steps: Vec<Step>,
    /// The rates, the retention and the consumers that were assumed.
    #[serde(skip)]
    assumed_load: String,
    #[serde(skip)]
    files: Vec<(String, String)>,
    #[serde(skip)]
    folder: PathBuf,
    #[serde(skip)]
    slo: Slo,
    #[serde(skip)]
    zones: u8,
    /// What the first lines must say about the question or the search.
    #[serde(skip)]
    remarks: Vec<String>,
}

impl Plan {
    /// The cheapest plan that holds or, after an interruption, the best one so far.
    pub const fn recommended(&self) -> Option<&Design> {
        self.recommended.as_ref()
    }

    /// The next-best plans with other node types, in order of cost.
    pub fn alternatives(&self) -> &[Design] {
        &self.alternatives
    }

    /// The names and contents of the recommended plan's scenarios, and of its configuration of the servers,
    /// streams and publishers. Without a plan, the scenario in which the closest candidate fails.
    pub fn files(&self) -> &[(String, String)] {
        &self.files
    }
}

/// Plans a cluster for the scenario's load. The keys of the cluster, the stream count and the window that the scenario
/// sets are not searched.
///
/// # Errors
/// The load has no rate, the request contradicts the scenario, or the first run failed.
pub fn run(evaluator: &mut Evaluator<'_>, request: &Request) -> Result<Plan, StudyError> {
    let (problem, remarks) = Problem::new(evaluator, request)?;
    evaluator.header.workload = workload::describe(evaluator.header.world, [&problem.scenario]);
    let further_runs = if request.quick { 0 } else { FURTHER_RUNS };
    let final_runs = CHECK_RUNS + OUTLOOK_RUNS + further_runs;
    evaluator.begin(Forecast {
        runs: final_runs,
        ..Forecast::default()
    });

    let mut search = Search::new(&problem)?;
    let mut projections = Projections::default();
    let mut measure = || {
        search.find_provisional(evaluator)?;
        evaluator.runner.revise(search.expected_runs() + final_runs);
        let Some(mut best) = search.next(evaluator, Depth::Full)? else {
            search.provisional = None;
            return Ok(());
        };
        search.accepted.push(best.clone());
        evaluator.runner.revise(final_runs - CHECK_RUNS / 2);
        if let Some(narrower) = Verifier::with_fewer_acks(evaluator, &problem, &best)? {
            best = narrower;
            search.accepted[0] = best.clone();
        }
        evaluator.runner.revise(OUTLOOK_RUNS + further_runs);
        projections.failover = Failover::measure(evaluator, &best.scenario)?;
        projections.measure_min_rate(evaluator, &problem, &best)?;
        projections.measure_uncertainty(evaluator, &problem, &best)?;
        if request.quick || projections.gives_up() {
            return Ok(());
        }
        projections.measure_latency(evaluator, &problem, &best)?;
        while search.accepted.len() <= ALTERNATIVES {
            let Some(next) = search.next(evaluator, Depth::Full)? else {
                break;
            };
            search.accepted.push(next);
        }
        projections.estimate_growth(evaluator, &problem, &search)
    };
    let outcome = measure();

    let folder = request.folder.clone().unwrap_or_default();
    let best = search.accepted.first().or(search.provisional.as_ref());
    let closest = search.closest().filter(|_| best.is_none());
    let files = match (best, closest) {
        (Some(best), _) => files::all(&problem, best)?,
        (None, Some(closest)) => vec![files::closest(&problem, closest)?],
        (None, None) => Vec::new(),
    };
    let path = |name: &str| folder.join(name).to_string_lossy().into_owned();
    let is_confirmed = !search.accepted.is_empty() && !projections.gives_up();
    let recommended = best.map(|best| Design {
        file: Some(path(files::SCENARIO)),
        ..Design::of(&problem, best, is_confirmed)
    });
    let original = evaluator.scenario;
    report::replace_notes(&mut evaluator.header, &problem, best, request, original);
    if let Some(best) = best {
        // The scenario of a memory stream leaves out the node's disk.
        let mut config = best.scenario.config.clone();
        config.cluster.get_or_insert_default().disk = best.candidate.hardware(&problem).disk;
        evaluator.header.hardware = Some(config.hardware());
    }
    let alternatives = search.accepted.iter().skip(1);
    let paths = |extension: &str| -> Vec<String> {
        let names = files.iter().map(|(name, _)| name);
        names
            .filter(|it| it.ends_with(extension))
            .map(|it| path(it))
            .collect()
    };
    let steps = best.zip(recommended.as_ref());
    let steps = steps.map(|(best, design)| steps::all(&problem, best, design, &folder));
    Ok(Plan {
        header: evaluator.finish(outcome)?,
        rate_per_second: problem.rate,
        average_rate_per_second: problem.duty * problem.rate,
        survive: problem.survive,
        target_utilisation: problem.target,
        catalog: problem.offer.file.clone(),
        cost_period: problem.offer.period,
        alternatives: alternatives
            .map(|it| Design::of(&problem, it, true))
            .collect(),
        rejected: search.rejections(recommended.as_ref().map(|best| best.cost)),
        closest: closest.map(|it| Rejection {
            file: Some(path(files::CLOSEST)),
            ..Rejection::of(&problem, it)
        }),
        projections,
        confirm: best.map(|_| files::confirm_command(&path(files::SCENARIO))),
        stream_configs: paths(".json"),
        server_configs: paths(".conf"),
        steps: steps.unwrap_or_default(),
        assumed_load: steps::assumed_load(&problem),
        remarks: remarks.into_iter().chain(search.remark()).collect(),
        recommended,
        files,
        folder,
        slo: evaluator.slo.clone(),
        zones: problem.zones,
    })
}

fn counted(count: u32, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
