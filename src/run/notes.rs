//! The notes that accompany a result.

use tidegate_driver::client::BatchEnd;
use tidegate_live::{Ended, LiveOutcome, PublisherFailure, ReadBack};
use tidegate_model::event::Outcome;
use tidegate_model::nats::error_code::ErrorCode;
use tidegate_report::RunResult;
use tidegate_scenario::{LiveServers, Spec};
use tidegate_sim::SimOutcome;

/// The note for a run ended by a signal.
pub(super) const BY_SIGNAL: &str = "a signal ended the run";

/// The maximum number of failed publishers listed, since one fault can affect thousands.
const MAX_LISTED_FAILURES: usize = 8;

/// Adds the warnings and notes that follow from the scenario alone. A result has one warning per code.
pub(super) fn add_caveats(scenario: &Spec, servers: Option<LiveServers>, result: &mut RunResult) {
    result.notes.extend(scenario.notes(servers));
    for warning in scenario.warnings(servers) {
        match result
            .warnings
            .iter_mut()
            .find(|other| other.code == warning.code)
        {
            Some(other) => other.message = format!("{}; {}", other.message, warning.message),
            None => result.warnings.push(warning),
        }
    }
}

/// The notes of a simulated run.
pub(super) fn sim_notes(outcome: &SimOutcome) -> Vec<String> {
    let by_signal = outcome.partial.then(|| BY_SIGNAL.to_owned());
    let excused = outcome.seen.findings.excused.first().map(|first| {
        format!(
            "Raft guarantees did not hold because servers lost power with unsynced entries. This \
             is not a violation, since disk.sync = \"never\" permits it. First finding: {}: {}",
            first.judge, first.message
        )
    });
    let endings = outcome.seen.summary.totals.batches.endings.iter();
    let no_responders = endings.filter(|ending| ending.outcome == Outcome::NoResponders.into());
    let no_responders = match no_responders.map(|ending| ending.batches).sum::<u64>() {
        0 => None,
        batches => Some(format!(
            "{batches} batches ended with no responders; a publisher stops if the first message \
             of a batch has no responders"
        )),
    };
    let notes = by_signal.into_iter().chain(excused);
    notes.chain(no_responders).collect()
}

/// The notes of a live run.
pub(super) fn notes(outcome: &LiveOutcome) -> Vec<String> {
    let mut notes = vec![format!(
        "nats-server {} at {}",
        outcome.server_version, outcome.servers
    )];
    notes.extend(outcome.notes.iter().cloned());
    let named = outcome.failures.iter().take(MAX_LISTED_FAILURES);
    notes.extend(named.map(failure_note));
    let more = outcome.failures.len().saturating_sub(MAX_LISTED_FAILURES);
    if more > 0 {
        notes.push(format!(
            "{more} more publishers failed; see the batch outcomes and errors"
        ));
    }
    match outcome.ended {
        Ended::Complete => {}
        Ended::TimeLimit => notes.push("the scenario's time limit ended the run".to_owned()),
        Ended::Signal(_) => notes.push(BY_SIGNAL.to_owned()),
    }
    notes.push(match &outcome.read_back {
        None => "the stream was not read back".to_owned(),
        Some(found) => read_back_note(found),
    });
    let found = outcome.read_back.iter();
    notes.extend(found.flat_map(|found| found.notes.iter().cloned()));
    notes
}

/// Describes a publisher's failure, with the error code and the client's message.
fn failure_note(failure: &PublisherFailure) -> String {
    let BatchEnd {
        outcome,
        code,
        acknowledged,
        detail,
    } = &failure.end;
    let what = match outcome {
        Outcome::TimedOut => "timed out: no reply within its ack timeout",
        Outcome::Refused => "had its batch rejected by the server",
        Outcome::NoResponders => "got no responders",
        Outcome::ClientError => "failed with a client error",
        Outcome::EndedByServer => "had its batch ended by the server",
        Outcome::Interrupted => "was interrupted",
        Outcome::Abandoned => "abandoned its batch",
        Outcome::Committed => "committed its batch",
    };
    let mut note = format!(
        "publisher {} ({}) {what}",
        failure.publisher.0, failure.group
    );
    match (*code, ErrorCode::from_number(*code)) {
        (0, _) => {}
        (code, Some(ErrorCode::StoreFailed)) => note.push_str(&format!(
            " (error {code}: the stream is full, or did not store a message)"
        )),
        (code, Some(error)) => note.push_str(&format!(" (error {code}, {})", error.text())),
        (code, None) => note.push_str(&format!(" (status {code})")),
    }
    note.push_str(&format!("; acknowledged up to message {acknowledged}"));
    if !detail.is_empty() {
        note.push_str(&format!("; the client reported \"{detail}\""));
    }
    note
}

/// Describes the stream's contents and whether they match the replies that publishers received.
fn read_back_note(found: &ReadBack) -> String {
    let findings = found.findings.len() as u64 + found.more_findings;
    let mut note = format!(
        "read back: {} stored, {} lost, {} stored again, {} out of order",
        found.stored, found.lost, found.duplicates, found.out_of_order
    );
    if !found.complete || found.foreign > 0 || found.evicted > 0 {
        let by_probes = if found.probes_are_known {
            ""
        } else {
            " (including removals by probes, which were unconfirmed when the run ended)"
        };
        note.push_str(&format!(
            "; {} messages from other clients, {} removed before read-back by a limit, retention, purge or \
             delete{by_probes}",
            found.foreign, found.evicted
        ));
    }
    if !found.loss_is_known {
        note.push_str("; loss cannot be distinguished from removal");
    }
    if found.only_counted > 0 {
        note.push_str(&format!(
            "; {} messages too short to carry an ID were counted by subject",
            found.only_counted
        ));
    }
    if found.false_gaps > 0 {
        note.push_str(&format!(
            "; {} batches received false gap reports from a stale leader (server bug deposed-leader-speaks)",
            found.false_gaps
        ));
    }
    if found.unheard_gaps > 0 {
        note.push_str(&format!(
            "; {} batches missed a gap report: it is sent only once, and their connection was down",
            found.unheard_gaps
        ));
    }
    match findings {
        0 if found.unheard_gaps > 0 => {
            note.push_str("; otherwise consistent with the replies to publishers");
        }
        0 => note.push_str("; consistent with the replies to publishers"),
        1 => note.push_str("; 1 inconsistency with the replies to publishers"),
        _ => note.push_str(&format!(
            "; {findings} inconsistencies with the replies to publishers"
        )),
    }
    note
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_model::event::PublisherId;
    use tidegate_model::nats::BatchSequence;

    #[test]
    fn failure_is_one_sentence() {
        let note = |outcome, code, detail: &str| {
            failure_note(&PublisherFailure {
                publisher: PublisherId(3),
                group: "late".to_owned(),
                end: BatchEnd {
                    outcome,
                    code,
                    acknowledged: BatchSequence(40),
                    detail: detail.to_owned(),
                },
            })
        };
        assert_eq!(
            note(Outcome::TimedOut, 0, ""),
            "publisher 3 (late) timed out: no reply within its ack timeout; acknowledged up to \
             message 40"
        );
        let refused = note(Outcome::Refused, 10_211, "");
        assert!(
            refused.starts_with(
                "publisher 3 (late) had its batch rejected by the server (error 10211, "
            ),
            "{refused}"
        );
        let broken = note(Outcome::ClientError, 503, "broken pipe");
        assert!(
            broken.contains("client error (status 503)")
                && broken.ends_with("the client reported \"broken pipe\""),
            "{broken}"
        );
    }
}
