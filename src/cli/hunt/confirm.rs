//! `hunt --confirm`: replays the model's findings on a real server.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::cli::progress::Progress;
use crate::cli::real_server::ConfirmingServers;
use crate::cli::{Failure, worker_pool};
use crate::confirmation::{Confirmation, Trial};
use crate::hunt::NatsSpace;
use crate::run::ShellCommand;
use tidegate_hunt::{Finding, Reproduction};

/// Labels each finding. Returns, for each, the real server's run that confirms it.
pub(super) fn confirm(
    findings: &mut [Finding],
    servers: &mut ConfirmingServers,
    command: Option<&ShellCommand>,
    jobs: Option<u32>,
    stop: &AtomicBool,
) -> Result<Vec<Option<Reproduction>>, Failure> {
    let mut trials = Vec::new();
    for finding in findings.iter() {
        let has_verdict = ["stall", "violation", "failed"].contains(&finding.kind.as_str());
        let trial = if has_verdict && !finding.scenario.is_empty() {
            Trial::of(&finding.scenario)
        } else {
            Err("the model's run did not finish".to_owned())
        };
        trials.push(match trial {
            Ok(trial) => Ok((servers.of_version(trial.version())?, trial)),
            Err(why) => Err(why),
        });
    }
    let progress = Progress::of(findings.len(), "findings replayed on the real server");
    let causes: Vec<String> = findings.iter().map(|finding| finding.id.clone()).collect();
    let work = |index: usize| {
        let confirmation = match &trials[index] {
            Ok((server, trial)) => NatsSpace::confirm(trial, server, command, &causes[index], stop),
            Err(why) => Confirmation::not_applicable(why),
        };
        progress.done(1);
        // An interrupted search proves nothing.
        (!stop.load(Ordering::Relaxed)).then_some(confirmation)
    };
    let (mut runs, threads) = (Vec::new(), worker_pool::threads(jobs).min(findings.len()));
    let labelled = worker_pool::in_order(findings.len(), threads, work, |confirmation| {
        let finding = &mut findings[runs.len()];
        finding.confirmed = Some(confirmation.label);
        finding.notes.push(confirmation.summary);
        runs.push(confirmation.run);
        Ok::<_, Failure>(())
    });
    progress.finish();
    labelled.map(|()| runs)
}
