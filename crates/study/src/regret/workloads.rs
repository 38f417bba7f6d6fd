//! The workloads of a study: files, their variants, or the members of a suite.

use tidegate_report::shell_word;
use tidegate_scenario::{ClientKind, Slo, Spec, redact_override};

use super::Request;
use super::matrix::{Candidate, Matrix};
use super::policy::without_policy;
use super::suite::{self, Member};
use crate::evaluator::slo_of;
use crate::length::RunLength;
use crate::tune::setting::FlowBudget;
use crate::vary::combinations;
use crate::workload::{FullLoad, LateEvents};
use crate::{Evaluator, StudyError, Vary, tune, workload};

const MAX_WORKLOADS: usize = 2_000;

pub(super) struct Workload {
    pub(super) name: String,
    /// The load shape of a suite's member.
    pub(super) group: Option<String>,
    pub(super) weight: f64,
    pub(super) scenario: Spec,
    pub(super) slo: Slo,
    /// The load as written, if the runs are too short to fill its stream.
    pub(super) full_load: Option<FullLoad>,
    /// The `sim` command for this workload as it is written.
    pub(super) replay: String,
    source: String,
    is_of_suite: bool,
}

impl Workload {
    pub(super) fn is_open_loop(&self) -> bool {
        workload::is_open_loop(&self.scenario.config)
    }

    /// The candidate whose runs stand for this one. In a suite's closed loops all batches stay open, so after the
    /// warm-up all requests above the server's share behave alike.
    pub(super) fn representative(&self, candidate: Candidate) -> Candidate {
        let is_saturated = self.is_of_suite && !self.is_open_loop();
        let budget = FlowBudget::of(&self.scenario.config).filter(|_| is_saturated);
        match (candidate.window(), budget) {
            (Some((flow, acks)), Some(budget)) if flow >= budget.share => Candidate::Client {
                flow: budget.total,
                acks,
            },
            _ => candidate,
        }
    }

    fn note_replay(&mut self, seed: Option<u64>) {
        let overrides = self.scenario.overrides();
        let sets =
            overrides.map(|set| format!(" --set {}", shell_word(&redact_override(set.text()))));
        let seed = seed.map(|seed| format!(" --seed {seed}"));
        let flags: String = sets.chain(seed).collect();
        self.replay = format!("tidegate sim{}{flags}", self.source);
    }
}

fn usage<T>(message: String) -> Result<T, StudyError> {
    Err(StudyError::Usage(message))
}

/// Builds and validates the workloads. Their lengths are left to [`complete`].
pub(super) fn draft(
    evaluator: &Evaluator<'_>,
    scenarios: &[Spec],
    request: &Request,
    axes: &[Vary],
    compares_policies: bool,
) -> Result<Vec<Workload>, StudyError> {
    let members = match request.suite {
        Some(suite) => suite.members().into_iter().map(Some).collect(),
        None => vec![None],
    };
    check(scenarios, request, axes, members.len(), compares_policies)?;
    let mut workloads = Vec::new();
    for (index, file) in scenarios.iter().enumerate() {
        let source = request.sources.get(index).cloned();
        let source = source.unwrap_or_else(|| format!(" {}", shell_word(&file.file)));
        for point in combinations(axes) {
            let mut varied = evaluator.variants(file, index).at(axes, &point)?;
            if compares_policies {
                varied = without_policy(&varied)?;
            }
            check_variant(&varied, request.suite.is_some())?;
            for member in &members {
                let values = axes.iter().zip(&point);
                let values = values.map(|(axis, at)| format!("{}={}", axis.key, axis.values[*at]));
                let is_named = scenarios.len() > 1 || axes.is_empty();
                let own = member.map(|member| member.to_string());
                let own = own.or_else(|| is_named.then(|| file.file.clone()));
                let mut scenario = varied.clone();
                scenario.apply_set(&additions(&varied, *member, compares_policies))?;
                evaluator.check(&scenario)?;
                workloads.push(Workload {
                    name: own.into_iter().chain(values).collect::<Vec<_>>().join(", "),
                    group: member.map(Member::group),
                    weight: request.weights.get(index).copied().unwrap_or(1.0),
                    slo: slo_of(&scenario)?.unwrap_or_default(),
                    full_load: None,
                    scenario,
                    replay: String::new(),
                    source: source.clone(),
                    is_of_suite: member.is_some(),
                });
            }
        }
    }
    Ok(workloads)
}

/// The member's shape, and a probe of the API latency that a policy causes.
fn additions(base: &Spec, member: Option<Member>, compares_policies: bool) -> Vec<String> {
    let mut changes = member.map_or_else(Vec::new, Member::overrides);
    let is_core = base.config.publishers[0].client == ClientKind::Core;
    if member.is_some() && is_core && !base.is_explicit("publishers.0.ping_interval") {
        changes.push("publishers.0.ping_interval=250ms".to_owned());
    }
    if compares_policies && base.config.probes.is_empty() {
        // A purge waits for Raft, but a user's stream may deny it.
        let operation = member.map_or("info", |_| "purge");
        changes.push(format!(r#"probes=[{{operation="{operation}"}}]"#));
    }
    changes
}

fn check(
    scenarios: &[Spec],
    request: &Request,
    axes: &[Vary],
    members: usize,
    compares_policies: bool,
) -> Result<(), StudyError> {
    let (weights, files) = (&request.weights, scenarios.len());
    let variants = combinations(axes).take(MAX_WORKLOADS + 1).count();
    let searched = axes.iter().find(|axis| axis.varies_window());
    if request.suite.is_some() && files > 1 {
        usage("a suite is built on one scenario; remove --suite, or the other files".to_owned())
    } else if !weights.is_empty() && weights.len() != files {
        usage(format!(
            "--weights needs one weight for each file: {files}, not {}",
            weights.len()
        ))
    } else if !weights
        .iter()
        .all(|weight| weight.is_finite() && *weight > 0.0)
    {
        usage("--weights: each weight must be a number above 0".to_owned())
    } else if files * variants * members > MAX_WORKLOADS {
        usage(format!(
            "at most {MAX_WORKLOADS} workloads can be tuned together; use fewer values"
        ))
    } else if let Some(axis) = searched.filter(|_| !compares_policies) {
        usage(format!(
            "--vary {}: tune searches this key itself; remove it, or use `tidegate sweep`",
            axis.key
        ))
    } else {
        Ok(())
    }
}

fn check_variant(scenario: &Spec, is_base_of_suite: bool) -> Result<(), StudyError> {
    let mut keys = suite::KEYS.into_iter().filter(|_| is_base_of_suite);
    if let Some((key, option)) = keys.find(|(key, _)| scenario.is_explicit(key)) {
        return usage(format!(
            "the suite sets {key} itself; remove {option}, or describe your own workloads with files and --vary"
        ));
    }
    if scenario
        .config
        .publishers
        .iter()
        .any(|group| group.client.is_fast_ingest())
    {
        Ok(())
    } else {
        usage(format!(
            "{}: no publisher uses fast ingest, so there is no flow to tune; remove the file, or set client = \"core\"",
            scenario.file
        ))
    }
}

/// Gives the workloads outside a suite the length that suits a study.
pub(super) fn complete(
    evaluator: &mut Evaluator<'_>,
    matrix: &mut Matrix,
) -> Result<(), StudyError> {
    for one in &mut matrix.workloads {
        one.note_replay(evaluator.first_seed());
        if !one.is_of_suite {
            let run_length =
                RunLength::of_saturation(evaluator, &one.scenario)?.or_offered(&one.scenario);
            let studied = tune::shortened(&one.scenario, run_length, false);
            if workload::restart_flags(&one.scenario.config, &studied.config).is_some() {
                evaluator.header.note_once(
                    "where a load with faults has no length, publishers are assumed to start a new batch after a \
                     failed one; `sim` does so with --duration",
                );
            }
            let late_events = LateEvents::unreached(&one.scenario);
            late_events.warn_if_unreached(&mut evaluator.header, &studied, run_length.rate());
            workload::warn_if_batches_may_expire(&mut evaluator.header, &studied.config);
            one.full_load = FullLoad::of(&one.scenario, &studied);
            one.scenario = studied;
        }
        let run = &one.scenario.config;
        if let Some(rate) = workload::total_rate(run) {
            workload::warn_if_tail_unsampled(&mut evaluator.header, run, rate);
        }
    }
    Ok(())
}
