//! Reports what became of sync and async publishes.

use tidegate_report::duration;
use tidegate_report::text::{count, error_code};

use super::warnings::period;
use super::{Explanation, Finding, Role, Source, location};
use crate::capture::Capture;
use crate::incident::cause::ACK_MISSING;
use crate::publishes::{Failure, PublishSummary, counted};
use crate::verdict::{Confidence, Kind, MESSAGE_REJECTED, NO_RESPONDERS, sentence};

const UNKNOWN_REJECTION: &str = "The reason is cut short or unknown, and may be a limit of the stream. Read the error \
                                 replies, with max_traced_msg_len at 200 or more.";

/// Beside fast batches, a request that nobody answered is more likely another application's, and is left out.
pub(super) fn findings(
    summary: &PublishSummary,
    has_batches: bool,
    captures: &[Capture<'_>],
) -> Vec<Finding> {
    summary
        .failures
        .iter()
        .filter(|failure| !(has_batches && failure.is_unidentified))
        .map(|failure| finding(failure, captures))
        .collect()
}

/// Why the publishes cannot be called healthy, apart from the findings.
pub(super) fn doubts(summary: &PublishSummary, has_batches: bool) -> Vec<String> {
    let slowest = duration(summary.totals.slowest_ack_ns.unwrap_or_default());
    let late = format!(
        "acknowledged after the timeout, the slowest after {slowest}. The client may have reported a failure although the message is stored. Pass --ack-timeout if yours differs."
    );
    let counts = [
        (
            summary.totals.unreadable,
            "reply payloads missing. Turn off trace_headers.",
        ),
        (summary.late, late.as_str()),
        (
            summary.abandoned,
            "the publisher left without waiting for the ack. It may have exited, or received status 503, which nats-server does not log.",
        ),
        (
            summary.waiting,
            "waiting for an ack when the capture ends, or when too many were pending. Capture until the client reports its error.",
        ),
    ];
    let mut doubts: Vec<_> = counts
        .iter()
        .filter(|(number, _)| *number > 0)
        .map(|(number, text)| format!("{}: {text}", counted(*number)))
        .collect();
    if let Some(silence) = summary.backlog_after {
        doubts.push(format!(
            "The server read nothing from a steady publisher for {}, and then many publishes at once. If the server was \
             paused or the link was blocked, the client reported timeouts although those messages are stored. Look for a \
             stopped process, CPU throttling or swapping.",
            duration(silence.as_nanos())
        ));
    }
    if !has_batches {
        doubts.extend(unidentified(summary));
    }
    doubts
}

pub(super) fn notes(summary: &PublishSummary, has_batches: bool) -> Vec<String> {
    let mut notes = Vec::new();
    let totals = &summary.totals;
    if totals.duplicates > 0 {
        notes.push(format!(
            "{}: acknowledged as duplicates, because the stream already had their Nats-Msg-Id.",
            counted(totals.duplicates)
        ));
    }
    if has_batches {
        notes.extend(unidentified(summary));
    } else if totals.published > 0 {
        notes.push(
            "The capture has no fast-ingest batch. Core publishes get no ack, so it does not show whether any were stored."
                .to_owned(),
        );
    }
    notes
}

fn unidentified(summary: &PublishSummary) -> Option<String> {
    (summary.unidentified > 0).then(|| {
        format!(
            "Requests without a reply or a known stream: {}. If they are publishes, no stream may have captured them. \
             The client then timed out if anyone else subscribes to the subject, and otherwise received status 503 \
             (no responders), which nats-server does not log. Run `nats stream info` during the capture, which shows a stream's subjects.",
            count(summary.unidentified)
        )
    })
}

fn finding(failure: &Failure, captures: &[Capture<'_>]) -> Finding {
    let mut explanations = vec![Explanation::general(
        failure.cause,
        Role::Cause,
        failure.confidence,
    )];
    let lacks_words = failure
        .quotes
        .iter()
        .any(|quote| quote.statement.words.is_none());
    if failure.cause == MESSAGE_REJECTED && lacks_words {
        explanations[0].workaround = Some(UNKNOWN_REJECTION);
    }
    let codes: Vec<_> = failure
        .codes
        .iter()
        .map(|(code, number)| format!("{} x {}", count(*number), error_code(*code)))
        .collect();
    let outcome = if !codes.is_empty() {
        format!("failed with {}", codes.join(", "))
    } else if failure.is_answered {
        "failed".to_owned()
    } else if failure.cause == NO_RESPONDERS {
        "reached no stream or subscriber, to which nats-server answers status 503 without logging it".to_owned()
    } else {
        if failure.cause != ACK_MISSING {
            let mut then =
                Explanation::general(ACK_MISSING, Role::Consequence, Confidence::Certain);
            then.workaround = None;
            explanations.push(then);
        }
        "got no ack. The client saw a timeout, or status 503 (no responders), which nats-server does not log".to_owned()
    };
    let when =
        period(failure.first, failure.last).map_or_else(String::new, |period| format!(" {period}"));
    let evidence = format!(
        "{}. {}{when} {outcome}. The first is at {}.",
        sentence(failure.cause),
        counted(failure.count),
        location(failure.first, captures),
    );
    let sources = failure
        .quotes
        .iter()
        .map(|quote| Source::new(quote, captures))
        .collect();
    Finding {
        occurrences: failure.count,
        ..Finding::explained_by(Kind::Failed, explanations, sources, evidence)
    }
}
