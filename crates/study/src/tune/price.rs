//! What a recommendation costs, and what rules the alternatives out.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::machine::Time;
use tidegate_scenario::{ClientKind, Gate, ProfileName, Spec};

use super::ranking::Candidate;
use super::search::Search;
use super::setting::Setting;
use crate::outage::Outage;
use crate::sample::Status;
use crate::{Evaluator, StudyError, Trial, workload};

/// The leader is killed once the granted flow has settled.
const SETTLING_ROUND_TRIPS: f64 = 20.0;
const MIN_SETTLING: Time = Time::from_millis(200);
/// Publishing ends when the windows have filled, or at the latest after an election.
const ELECTION: Time = Time::from_secs(10);
const LOSS_REPEATS: usize = 3;

/// A bug of the scenario's client: the settings with this cause work with the client that ADR-50 describes.
#[derive(Clone, Serialize, JsonSchema)]
pub(super) struct ClientBug {
    /// The cause of its stall or violation.
    pub(super) cause: String,
    /// What happened in one such run.
    pub(super) problem: String,
    /// How many of the measured settings it rules out.
    pub(super) settings: usize,
}

/// The profiles that check their window before publishing, and so deadlock with one outstanding ack.
pub(super) fn stalled_by_one_ack() -> impl Iterator<Item = ProfileName> {
    let profiles = ProfileName::ALL.iter().copied();
    profiles.filter(|profile| {
        profile.knobs().window_check == profile.knobs().gated_before_publish().window_check
    })
}

impl Search {
    /// Fills in the loss per leader change: from the scenario's own faults, or by killing a simulated leader.
    pub(super) fn measure_loss(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        setting: Setting,
    ) -> Result<(), StudyError> {
        let Some(candidate) = self.candidates.get(&setting) else {
            return Ok(());
        };
        let mut samples = candidate.samples.clone();
        let has_changes = samples.iter().any(|sample| sample.leader_changes > 0);
        let can_kill =
            !evaluator.is_live() && Outage::Leader.check(evaluator, &self.undisrupted).is_ok();
        if !has_changes && can_kill {
            let scenario = setting.apply(&self.with_leader_killed(candidate));
            samples.clear();
            let trial = |repeat| Trial::new(scenario.clone(), repeat);
            evaluator.run(LOSS_REPEATS, trial, |_, mut sample| {
                // The run may end before the election does.
                sample.leader_changes = sample.leader_changes.max(1);
                samples.push(sample);
            })?;
        }
        let changes: usize = samples.iter().map(|sample| sample.leader_changes).sum();
        // A fast batch waits for the new leader. Other publishers keep sending, and those messages are refused for as
        // long as the election lasts, which the short runs above do not cover.
        let is_complete = has_changes || setting.window.is_fast();
        let lost: Option<u64> = samples.iter().map(|sample| sample.lost).sum();
        let lost = lost.filter(|_| is_complete);
        let in_doubt: u64 = samples.iter().map(|sample| sample.unacknowledged).sum();
        let per_change =
            |messages: u64| (changes > 0).then(|| (messages as f64 / changes as f64).round());
        self.candidates.entry(setting).and_modify(|one| {
            one.lost_per_leader_change = lost.and_then(per_change);
            one.in_doubt_per_leader_change = per_change(in_doubt);
        });
        Ok(())
    }

    fn with_leader_killed(&self, candidate: &Candidate) -> Spec {
        let settings = &self.scenario.config;
        let throughput = candidate.summary.throughput().max(1.0);
        let filling = candidate.window() * settings.publisher_count() as f64 / throughput;
        let round_trip = self.fastest_ack_ns() / 1e9;
        let filled = workload::seconds(3.0 * filling).clamp(MIN_SETTLING, ELECTION);
        let kill = workload::seconds(SETTLING_ROUND_TRIPS * round_trip).max(filled);
        let scenario = workload::ending_at(&workload::undisrupted(&self.scenario), kill + filled);
        Outage::Leader.at(kill, scenario)
    }

    /// Repeats one setting per cause with the reference client.
    pub(super) fn client_bugs(
        &self,
        evaluator: &mut Evaluator<'_>,
    ) -> Result<Vec<ClientBug>, StudyError> {
        let mut by_cause: BTreeMap<&String, Vec<&Candidate>> = BTreeMap::new();
        for one in self.candidates.values() {
            if let Some(cause) = &one.summary.cause {
                by_cause.entry(cause).or_default().push(one);
            }
        }
        let mut bugs = Vec::new();
        for (cause, ruled_out) in by_cause {
            let (example, summary) = (ruled_out[0].setting, &ruled_out[0].summary);
            let failed = ruled_out[0]
                .samples
                .iter()
                .position(|sample| sample.cause.as_ref() == Some(cause));
            let mut scenario = example.apply(failed.map_or(&self.saturated, |_| &self.scenario));
            let groups = scenario.config.publishers.iter_mut();
            for group in groups.filter(|group| group.client.is_fast_ingest()) {
                (group.client, group.profile) = (ClientKind::Core, ProfileName::Adr);
                (group.gate, group.knobs) = (Gate::AfterPublish, None);
            }
            if evaluator.run_one(&scenario, failed.unwrap_or(0))?.status < Status::Stall {
                bugs.push(ClientBug {
                    cause: cause.clone(),
                    problem: summary.problem.clone().unwrap_or_default(),
                    settings: ruled_out.len(),
                });
            }
        }
        Ok(bugs)
    }
}
