//! What a reader of a result should know besides its numbers.

use crate::client::BatchEnd;
use crate::event::Outcome;
use crate::live::{Ended, LiveOutcome, PublisherFailure, ReadBack};
use crate::nats::error_code::ErrorCode;
use crate::sim::SimOutcome;

/// Why a run is partial that a signal ended.
pub(super) const BY_SIGNAL: &str = "a signal ended the run";

/// Of a large fleet one trouble hits many: so many publishers that came to grief are named.
const FAILURES_NAMED: usize = 8;

/// What a reader of a simulated result should know.
pub(super) fn sim_notes(outcome: &SimOutcome) -> Vec<String> {
    let by_signal = outcome.partial.then(|| BY_SIGNAL.to_owned());
    let excused = outcome.seen.findings.excused.first().map(|first| {
        format!(
            "promises of RAFT were broken because machines lost power and disk.sync = \"never\" let \
             them keep entries unsynced, which is no violation; the first: {}: {}",
            first.judge, first.message
        )
    });
    let endings = outcome.seen.summary.totals.batches.endings.iter();
    let unheard = endings.filter(|ending| ending.outcome == Outcome::NoResponders.into());
    let unheard = match unheard.map(|ending| ending.batches).sum::<u64>() {
        0 => None,
        batches => Some(format!(
            "{batches} batches met a moment in which nobody took their messages; a publisher whose first \
             message of a batch finds nobody goes no further"
        )),
    };
    let notes = by_signal.into_iter().chain(excused);
    notes.chain(unheard).collect()
}

/// What a reader of a live result should know.
pub(super) fn notes(outcome: &LiveOutcome) -> Vec<String> {
    let mut notes = vec![format!(
        "nats-server {} at {}",
        outcome.server_version, outcome.servers
    )];
    notes.extend(outcome.notes.iter().cloned());
    let named = outcome.failures.iter().take(FAILURES_NAMED);
    notes.extend(named.map(failure_note));
    let more = outcome.failures.len().saturating_sub(FAILURES_NAMED);
    notes.extend((more > 0).then(|| {
        format!("{more} more publishers came to grief; batches by ending, and errors, tell how")
    }));
    match outcome.ended {
        Ended::Complete => {}
        Ended::TimeLimit => notes.push("the time limit of the file ended the run".to_owned()),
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

/// How a publisher came to grief, with the code and what its client said.
fn failure_note(failure: &PublisherFailure) -> String {
    let BatchEnd {
        outcome,
        code,
        acknowledged,
        detail,
    } = &failure.end;
    let what = match outcome {
        Outcome::TimedOut => "gave up: no reply came within its ack timeout",
        Outcome::Refused => "was refused its batch by the server",
        Outcome::NoResponders => "found nobody who takes its messages",
        Outcome::ClientError => "was stopped by an error of its client",
        Outcome::EndedByServer => "had its batch ended by the server",
        Outcome::Interrupted => "was interrupted",
        Outcome::Abandoned => "left its batch",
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
        note.push_str(&format!("; the client says \"{detail}\""));
    }
    note
}

/// What the stream has, and whether it is what publishers were told.
fn read_back_note(found: &ReadBack) -> String {
    let findings = found.findings.len() as u64 + found.more_findings;
    let mut note = format!(
        "read back: {} stored, {} lost, {} stored again, {} out of order",
        found.stored, found.lost, found.duplicates, found.out_of_order
    );
    if !found.complete || found.foreign > 0 || found.evicted > 0 {
        let by_probes = match found.probes_are_known {
            true => "",
            false => ", those that probes removed among them: the run ended before that was told",
        };
        note.push_str(&format!(
            "; {} messages of others, {} gone again when the stream was read, by a limit, a purge or a \
             delete{by_probes}",
            found.foreign, found.evicted
        ));
    }
    if !found.loss_is_known {
        note.push_str("; so nobody knows which of the missing ones are lost");
    }
    if found.only_counted > 0 {
        note.push_str(&format!(
            "; {} too short to name themselves are counted by subject",
            found.only_counted
        ));
    }
    if found.false_gaps > 0 {
        note.push_str(&format!(
            "; gaps that are none were told to {} of the batches, as a leader does that stood still or was cut \
             off (server bug deposed-leader-speaks)",
            found.false_gaps
        ));
    }
    if found.unheard_gaps > 0 {
        note.push_str(&format!(
            "; some of that was not told to {} of the batches: a connection was lost meanwhile, and a gap is \
             told once",
            found.unheard_gaps
        ));
    }
    match findings {
        0 if found.unheard_gaps > 0 => {
            note.push_str("; all else agrees with what publishers were told");
        }
        0 => note.push_str("; this agrees with what publishers were told"),
        1 => note.push_str("; 1 contradiction to what publishers were told"),
        _ => note.push_str(&format!(
            "; {findings} contradictions to what publishers were told"
        )),
    }
    note
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::PublisherId;
    use crate::nats::BatchSequence;

    #[test]
    fn a_failure_is_one_clear_sentence() {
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
            "publisher 3 (late) gave up: no reply came within its ack timeout; acknowledged up to \
             message 40"
        );
        let refused = note(Outcome::Refused, 10_211, "");
        assert!(
            refused.starts_with(
                "publisher 3 (late) was refused its batch by the server (error 10211, "
            ),
            "{refused}"
        );
        let broken = note(Outcome::ClientError, 503, "broken pipe");
        assert!(
            broken.contains("error of its client (status 503)")
                && broken.ends_with("the client says \"broken pipe\""),
            "{broken}"
        );
    }
}
