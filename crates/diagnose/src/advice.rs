//! The known bugs and the workaround of each cause.

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_observe::judge::cause;
use tidegate_scenario::ProfileName;

use crate::verdict;

macro_rules! known_bugs {
    ($($name:literal,)+) => {
        &[$(($name, include_str!(concat!("../../../sims/nats/known-bugs/", $name, ".toml"))),)+]
    };
}

/// The scenarios of the bugs whose causes a capture can show.
const SCENARIOS: &[(&str, &str)] = known_bugs![
    "c-final-count-discarded",
    "dotnet-ping-counts-unsent",
    "dotnet-start-error-ignored",
    "go-blocked-after-end",
    "go-sequence-skipped",
    "go-short-commit-succeeds",
    "java-rejected-commit-succeeds",
    "javascript-blocked-add-succeeds",
    "javascript-commit-rejected",
    "javascript-error-closes-batch",
    "javascript-lost-flow-ack",
    "javascript-lost-window",
    "natsio-unknown-batch-after-commit",
    "python-lost-first-ack",
    "python-ping-counts-eob",
    "rust-final-count-discarded",
    "rust-status-misread",
    "rust-window-deadlock",
    "server-backward-silent",
    "server-commit-lost-puback",
    "server-err-window-stall",
    "server-gap-ok-commit-err-strands",
    "server-last-msg-id-leak-r1",
    "server-no-ack-no-start-ack",
    "server-ping-after-eob-overcount",
];

/// A documented bug with the same cause.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct KnownBug {
    /// Whether it is the bug of a client that the traffic does not fit.
    pub(crate) other_client: bool,
    /// Its scenario in the repository.
    pub(crate) scenario: String,
    /// The bug, in one sentence.
    pub(crate) about: &'static str,
    /// Where the bug is, or was reported.
    pub(crate) source: &'static str,
}

/// The bugs of the server and of `profiles`. If they have none, those of another client, which behaves alike.
pub(crate) fn known_bugs(cause: &str, profiles: &[ProfileName]) -> Vec<KnownBug> {
    let value = |text: &'static str, key: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(key));
        line.unwrap_or_default().trim_matches(['"', '[', ']'])
    };
    let same = || {
        SCENARIOS
            .iter()
            .filter(|(_, text)| value(text, "causes = ") == cause)
    };
    let applies = |(name, text): &&(&str, &'static str)| {
        name.starts_with("server-")
            || profiles
                .iter()
                .any(|profile| profile.word() == value(text, "profile = "))
    };
    let mut bugs: Vec<_> = same().filter(applies).collect();
    let other_client = bugs.is_empty();
    if other_client {
        bugs.extend(same().next());
    }
    let describe = |&(name, text): &(&str, &'static str)| KnownBug {
        other_client,
        scenario: format!("sims/nats/known-bugs/{name}.toml"),
        about: value(text, "about = "),
        source: value(text, "# source: "),
    };
    bugs.into_iter().map(describe).collect()
}

/// What an application can do about a cause.
pub(crate) fn workaround(cause: &str) -> Option<&'static str> {
    Some(match cause {
        cause::WINDOW_DEADLOCK => "Allow at least two outstanding acks.",
        cause::REJECTED_WINDOW => {
            "Remove the reason for the rejections, or use gap mode fail, which ends the batch at the first one."
        }
        cause::FLOW_ACK_LOST_NO_PING | cause::MESSAGES_LOST_NO_PING => {
            "Ping the batch from a timer while an add is pending, and after each reconnect."
        }
        cause::FIRST_ACK_LOST_NO_PING => {
            "The first message is stored. Retry in a new batch with Nats-Msg-Id, so that the stream discards the copy."
        }
        cause::FIRST_ACK_NEVER_SENT => {
            "Check that a stream captures the subject, and turn off its no_ack setting."
        }
        cause::BLOCKED_AFTER_END => {
            "Treat the timeout as the end of the batch, and keep the ack timeout short."
        }
        cause::SUCCESS_WITH_MISSING_MESSAGES => {
            "Compare the count in the PubAck with the number of messages added."
        }
        cause::FINAL_COUNT_DISCARDED | cause::ADD_SUCCEEDED_AFTER_END => {
            "More is stored than the last ack says. Resend from that ack with Nats-Msg-Id, so that the stream discards the copies."
        }
        cause::UNKNOWN_BATCH_AFTER_COMMIT
        | cause::PUB_ACK_LOST
        | cause::PUB_ACK_NEVER_SENT
        | cause::COMMIT_LOST => {
            "The batch may be stored although its commit failed. Check the stream, or resend with Nats-Msg-Id."
        }
        cause::PING_COUNTS_EOB | cause::FAILURE_FOR_COMMITTED_BATCH => {
            "Commit with the last message instead of an end-of-batch marker."
        }
        cause::PING_COUNTS_UNSENT => "Raise the ack timeout, so that the client rarely pings.",
        cause::CLOSED_IN_GAP_MODE_OK => "Start a new batch after a rejected message.",
        cause::SEQUENCE_SKIPPED => {
            "After an add fails locally, end the batch and resend in a new one."
        }
        cause::STATUS_MISREAD => {
            "Treat a parse error from the publisher as \"no responders\", and retry in a new batch."
        }
        cause::START_ERROR_IGNORED | verdict::BATCH_REFUSED => {
            "Correct what the server's error names, and start a new batch."
        }
        cause::FLOW_ERROR_NEVER_SENT => "Do not use Nats-Expected-Last-Msg-Id in a fast batch.",
        cause::BATCH_ENDED_SILENTLY => {
            "Do not resend a sequence. nats-server 2.15.1 and later report it as a gap."
        }
        cause::NO_LEADER | cause::MESSAGES_NOT_STORED | cause::PINGS_UNANSWERED => {
            "Set the ack timeout above the longest outage to survive. An election takes up to about 10 s."
        }
        verdict::NO_RESPONDERS => {
            "Check that a stream captures the subject, and retry while it elects a leader."
        }
        verdict::BATCH_EXPIRED => {
            "Ping an idle batch every few seconds, or commit it before the pause."
        }
        verdict::MESSAGES_LOST | verdict::MESSAGE_REJECTED | verdict::MESSAGE_REPEATED => {
            "Continue in a new batch after the count in the PubAck, or use gap mode ok."
        }
        verdict::BATCH_UNKNOWN | cause::BATCH_FORGOTTEN => {
            "Resend from the last ack in a new batch, with Nats-Msg-Id. Only a replicated stream keeps batches across a restart."
        }
        _ => crate::incident::cause::describe(cause)?.remedy,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bug_has_source_and_workaround() {
        for (name, text) in SCENARIOS {
            let scenario = tidegate_scenario::Spec::parse(name, text).unwrap();
            let cause = &scenario.config.expect.causes[0];
            let bugs = known_bugs(cause, ProfileName::ALL);
            let bug = bugs
                .iter()
                .find(|bug| bug.scenario.contains(name))
                .expect(name);
            assert!(
                bug.source.starts_with("https://") && bug.about.ends_with('.'),
                "{bug:?}"
            );
            assert!(workaround(cause).is_some(), "{cause}");
        }
    }
}
