//! Finds the cheapest cluster that sustains a load and meets an SLO, also with a node or a zone down.
//!
//! Candidates are taken in order of cost. Arithmetic (`bounds`) or an earlier failure (`lessons`) rules most of them
//! out, and the rest are simulated (`checks`) until one holds.

mod bounds;
mod catalog;
mod charts;
mod checks;
mod demand;
mod files;
mod lessons;
mod memory;
mod outlook;
mod placement;
mod problem;
mod replay;
mod report;
mod search;
mod space;
mod summary;
mod window;

use std::path::PathBuf;
use std::str::FromStr;

use serde::Serialize;
use tidegate_scenario::Slo;

pub use self::catalog::Catalog;
use self::catalog::Period;
use self::outlook::Outlook;
use self::problem::Problem;
use self::search::{Depth, Search};
pub use self::summary::Design;
use self::summary::Rejection;
use crate::header::Header;
use crate::{Evaluator, Forecast, StudyError, workload};

/// A first estimate, for the progress bar.
const EXPECTED_RUNS: [usize; 2] = [80, 220];
const ALTERNATIVES: usize = 2;

/// The failure that a plan must survive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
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
#[derive(Serialize)]
pub struct Plan {
    #[serde(flatten)]
    header: Header,
    rate_per_second: f64,
    survive: Survive,
    target_utilisation: f64,
    /// Null for the built-in node types, whose costs are relative.
    catalog: Option<String>,
    cost_period: Option<Period>,
    recommended: Option<Design>,
    alternatives: Vec<Design>,
    rejected: Vec<Rejection>,
    /// Set if no plan holds.
    closest: Option<Rejection>,
    #[serde(flatten)]
    outlook: Outlook,
    /// The command that confirms the plan on real servers.
    confirm: Option<String>,
    stream_configs: Vec<String>,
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

    /// The names and contents of the recommended plan's scenario files and stream configurations.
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
    evaluator.begin(Forecast {
        runs: EXPECTED_RUNS[usize::from(!request.quick)],
        ..Forecast::default()
    });

    let mut search = Search::new(&problem)?;
    let mut outlook = Outlook::default();
    let mut measure = || {
        search.find_provisional(evaluator)?;
        let Some(mut best) = search.next(evaluator, Depth::Full)? else {
            search.provisional = None;
            return Ok(());
        };
        search.accepted.push(best.clone());
        if let Some(narrower) = search.with_fewer_acks(evaluator, &best)? {
            best = narrower;
            search.accepted[0] = best.clone();
        }
        outlook.measure_failover(evaluator, &best)?;
        outlook.measure_uncertainty(evaluator, &problem, &best)?;
        if request.quick {
            return Ok(());
        }
        outlook.measure_latency(evaluator, &problem, &best)?;
        while search.accepted.len() <= ALTERNATIVES {
            let Some(next) = search.next(evaluator, Depth::Full)? else {
                break;
            };
            search.accepted.push(next);
        }
        outlook.estimate_growth(evaluator, &problem, &search)
    };
    let outcome = measure();

    let folder = request.folder.clone().unwrap_or_default();
    let best = search.accepted.first().or(search.provisional.as_ref());
    let files = best.map(|best| files::all(&problem, best)).transpose()?;
    let files = files.unwrap_or_default();
    let path = |name: &str| folder.join(name).to_string_lossy().into_owned();
    let is_confirmed = !search.accepted.is_empty();
    let recommended = best.map(|best| Design {
        file: Some(path(files::SCENARIO)),
        ..Design::of(&problem, best, is_confirmed)
    });
    evaluator.header.notes = report::notes(&problem, best, request, evaluator.scenario);
    if let Some(best) = best {
        evaluator.header.hardware = Some(best.scenario.config.hardware());
    }
    let alternatives = search.accepted.iter().skip(1);
    let configs = files.iter().filter(|(name, _)| name.ends_with(".json"));
    Ok(Plan {
        header: evaluator.finish(outcome)?,
        rate_per_second: problem.rate,
        survive: problem.survive,
        target_utilisation: problem.target,
        catalog: problem.offer.file.clone(),
        cost_period: problem.offer.period,
        alternatives: Vec::from_iter(alternatives.map(|it| Design::of(&problem, it, true))),
        rejected: search.rejections(recommended.as_ref().map(|best| best.cost)),
        closest: best.map_or_else(|| search.closest(), |_| None),
        outlook,
        confirm: best.map(|_| files::confirm_command(&path(files::SCENARIO))),
        stream_configs: configs.map(|(name, _)| path(name)).collect(),
        remarks: [remarks, Vec::from_iter(search.remark())].concat(),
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
