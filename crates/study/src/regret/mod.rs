//! `tune` over many workloads: the client setting, or the server policy, with the lowest regret.
//!
//! *Regret* is how many times worse a candidate is than the best client setting for the same workload: in throughput
//! for a closed loop, otherwise in response time p99.

mod charts;
mod findings;
mod matrix;
mod policy;
mod report;
mod score;
mod search;
mod suite;
mod workloads;

use tidegate_scenario::Spec;
use xxhash_rust::xxh3::xxh3_64;

pub use self::findings::{Choice, Regret, Regrets};
use self::matrix::Matrix;
use self::score::Rank;
pub use self::suite::Suite;
use crate::{Evaluator, StudyError, Vary};

/// The fewest seeds that give a usable confidence interval.
const DEFAULT_REPEATS: usize = 3;

/// What to compare, and on which workloads.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Request {
    /// Replaces the load of the only scenario with each workload of this suite.
    pub suite: Option<Suite>,
    /// Each multiplies the workloads or, for a key of the server's policy, the policies.
    pub dimensions: Vec<Vary>,
    /// One for each scenario, or none.
    pub weights: Vec<f64>,
    /// Ranks by the weighted mean instead of the 95th percentile. Weights imply it.
    pub by_mean: bool,
    /// Scenarios whose server policies are compared with nats-server's.
    pub policies: Vec<Spec>,
    /// For each scenario, the shell word that names it in a command, after a space. By default, its file.
    pub sources: Vec<String>,
}

/// Measures the candidates on every workload. The evaluator's scenario is the first of `scenarios`.
///
/// # Errors
/// The request contradicts itself, a workload or policy is invalid, or the first run failed.
pub fn run(
    evaluator: &mut Evaluator<'_>,
    scenarios: &[Spec],
    request: &Request,
) -> Result<Regrets, StudyError> {
    let (policy_axes, axes): (Vec<_>, Vec<_>) = request
        .dimensions
        .iter()
        .cloned()
        .partition(Vary::varies_policy);
    crate::vary::check_distinct(&request.dimensions)?;
    let policies = policy::candidates(scenarios, &request.policies, &policy_axes)?;
    let drafts = workloads::draft(evaluator, scenarios, request, &axes, !policies.is_empty())?;
    if let Some(first) = drafts.first() {
        policies
            .iter()
            .try_for_each(|policy| policy.apply(&first.scenario).map(drop))?;
    }
    describe(evaluator, scenarios, &drafts, request.suite);
    if !request.policies.is_empty() && scenarios.iter().any(policy::has_own) {
        let note = "The workloads' own server policy is ignored; each compared policy replaces it.";
        evaluator.header.notes.push(note.to_owned());
    }

    let repeats = evaluator.repeats.unwrap_or(DEFAULT_REPEATS);
    let rank = if request.by_mean || !request.weights.is_empty() {
        Rank::Mean
    } else {
        Rank::P95
    };
    let mut matrix = Matrix::new(drafts, policies, repeats);
    evaluator.begin(search::forecast(&matrix));
    let outcome = workloads::complete(evaluator, &mut matrix)
        .and_then(|()| search::run(evaluator, &mut matrix, rank));
    Ok(Regrets::conclude(evaluator.finish(outcome)?, &matrix, rank))
}

/// Makes the header speak of all workloads, instead of the first scenario.
fn describe(
    evaluator: &mut Evaluator<'_>,
    scenarios: &[Spec],
    workloads: &[workloads::Workload],
    suite: Option<Suite>,
) {
    let all = || workloads.iter().map(|workload| &workload.scenario);
    scenarios.iter().for_each(|one| evaluator.add_notes(one));
    if let Some(largest) = all().max_by_key(|one| one.config.stream.replicas) {
        evaluator.describe_hardware(largest, largest);
        if all().any(|one| one.config.hardware() != largest.config.hardware()) {
            let hardware = evaluator.header.hardware.iter_mut();
            hardware.for_each(|hardware| hardware.insert_str(0, "varies; for example, "));
        }
    }
    let header = &mut evaluator.header;
    let files = scenarios.iter().map(|scenario| scenario.file.as_str());
    header.file = match (suite, scenarios.len()) {
        (Some(suite), _) => format!("suite {suite}"),
        (None, ..=3) => files.collect::<Vec<_>>().join(", "),
        (None, count) => format!("{count} files"),
    };
    let common = crate::workload::describe(header.world, all());
    header.workload = match workloads.len() {
        1 => common,
        count if common.is_empty() => format!("{count} workloads"),
        count => format!("{count} workloads, all with {common}"),
    };
    if all().any(|one| one.config.expect.slo != scenarios[0].config.expect.slo) {
        header.slo = None;
    }
    if all().any(|one| one.calibration() != scenarios[0].calibration()) {
        header.calibration = Some("each workload's own calibration".to_owned());
    }
    let hashes = all().flat_map(|one| one.config.hash().to_le_bytes());
    header.config_hash = format!("{:016x}", xxh3_64(&hashes.collect::<Vec<_>>()));
}
