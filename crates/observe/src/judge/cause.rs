//! Stable identifiers for the causes of stalls, violations and failures, used in results and in `[expect]`.
//!
//! A violation without a more specific cause has the name of its judge.

macro_rules! causes {
    ($($name:ident = $id:literal: $explanation:literal,)+) => {
        $(
            #[doc = concat!("Reported when ", $explanation, ".")]
            pub const $name: &str = $id;
        )+

        /// Every cause with its explanation.
        pub const ALL: &[(&str, &str)] = &[$(($name, $explanation)),+];
    };
}

causes! {
    WINDOW_DEADLOCK = "window-deadlock":
        "the publisher blocks before sending the message that would trigger the next flow ack",
    FLOW_ACK_LOST_NO_PING = "flow-ack-lost-no-ping":
        "a flow ack was lost, and the publisher did not ping to have it resent",
    FIRST_ACK_LOST_NO_PING = "first-ack-lost-no-ping":
        "the first flow ack was lost, and the publisher did not ping to have it resent",
    MESSAGES_LOST_NO_PING = "messages-lost-no-ping":
        "the messages that would trigger the next flow ack were lost, and the publisher did not ping to reveal the gap",
    BLOCKED_AFTER_END = "blocked-after-end":
        "the batch had ended, but the blocked call was not woken",
    START_ERROR_IGNORED = "start-error-ignored":
        "the first message was rejected, but its call kept waiting for a flow ack",
    REJECTED_WINDOW = "rejected-window":
        "the server rejected the rest of the window, and rejected messages trigger no flow ack",
    FIRST_ACK_NEVER_SENT = "first-ack-never-sent":
        "the server opened the batch without sending its first flow ack",
    FLOW_ACK_NEVER_SENT = "flow-ack-never-sent":
        "the server processed the whole window without sending the flow ack that was due",
    PUB_ACK_NEVER_SENT = "pub-ack-never-sent":
        "the server received the end of the batch but sent no PubAck",
    FLOW_ERROR_NEVER_SENT = "flow-error-never-sent":
        "the server rejected a message with a final error instead of a flow error, and kept the batch open",
    PING_OPENED_BATCH = "ping-opened-batch":
        "the server answered a ping for an unknown batch by opening it",
    BATCH_ENDED_SILENTLY = "batch-ended-silently":
        "the server ended the batch before its commit, without a gap report or flow error",
    MESSAGES_NOT_STORED = "messages-not-stored":
        "the server accepted messages that it did not store",
    NO_LEADER = "no-leader":
        "the stream had no leader when the ack timeout expired",
    BATCH_FORGOTTEN = "batch-forgotten":
        "the server lost or expired the batch, and no reply reported that",
    START_LOST = "start-lost":
        "the first message never reached the stream",
    COMMIT_LOST = "commit-lost":
        "the commit never reached the current leader, and a ping cannot reveal that",
    PUB_ACK_LOST = "pub-ack-lost":
        "the reply that ended the batch was lost, and the server cannot resend it",
    PINGS_UNANSWERED = "pings-unanswered":
        "messages or acks were lost, and no ping recovered them before the ack timeout",
    SUCCESS_WITH_MISSING_MESSAGES = "success-with-missing-messages":
        "a commit in gap mode fail returned success although messages are missing",
    FAILURE_FOR_COMMITTED_BATCH = "failure-for-committed-batch":
        "a commit failed although its PubAck counted every message",
    UNKNOWN_BATCH_AFTER_COMMIT = "unknown-batch-after-commit":
        "a committed batch was reported as rejected because its PubAck was lost",
    FINAL_COUNT_DISCARDED = "final-count-discarded":
        "the application was not given the number of messages that a failed batch stored",
    ADD_SUCCEEDED_AFTER_END = "add-succeeded-after-end":
        "an add returned success after the client had received the end of the batch",
    PUBLISHED_AFTER_GAP = "published-after-gap":
        "the client kept publishing after a gap or flow error in gap mode fail",
    CLOSED_IN_GAP_MODE_OK = "closed-in-gap-mode-ok":
        "the client closed the batch at a gap or flow error that gap mode ok tolerates",
    MESSAGE_NEVER_SENT = "message-never-sent":
        "a commit returned success although an accepted message was never sent",
    COUNT_WITHOUT_PUB_ACK = "count-without-pub-ack":
        "a commit returned a count that no PubAck reported",
    PUBLISHER_PANICKED = "publisher-panicked":
        "the publisher's code panicked",
    RESUME_SKIPPED_MESSAGES = "resume-skipped-messages":
        "the program continued after a failed batch and exited with success, without messages that the stream lacks",
    RESUME_REPEATED_MESSAGES = "resume-repeated-messages":
        "the program continued after a failed batch by storing messages again that it knew to be stored",
    PARTIAL_BATCH_STORED = "partial-batch-stored":
        "the stream holds some messages of an atomic batch, but not all",
    SUCCESS_FOR_UNSTORED_BATCH = "success-for-unstored-batch":
        "a commit returned success for an atomic batch that was not stored",
    FAILURE_FOR_STORED_BATCH = "failure-for-stored-batch":
        "a commit reported a definite failure for an atomic batch that was stored, instead of leaving it in doubt",
    FAILED_BATCH_IGNORED = "failed-batch-ignored":
        "the program exited with success, although an atomic batch had failed and the stream lacks its messages",
    BATCH_STORED_TWICE = "batch-stored-twice":
        "the program retried an atomic batch that was already stored",
    STATUS_MISREAD = "status-misread":
        "a status message was reported as a parse error, a timeout or a generic error",
    FIRST_ADD_BLOCKED = "first-add-blocked":
        "the window was full before the first message",
    SEQUENCE_SKIPPED = "sequence-skipped":
        "the client skipped a batch sequence, which the server reads as a gap",
    PING_COUNTS_UNSENT = "ping-counts-unsent":
        "a ping carried the sequence of an unsent message, which the server reads as a gap",
    PING_COUNTS_EOB = "ping-counts-eob":
        "a ping counted the end-of-batch marker and caused a false gap",
    STALE_ACK_APPLIED = "stale-ack-applied":
        "an old flow ack closed a window that a newer one had opened",
    WINDOW_EXCEEDED = "window-exceeded":
        "a message was sent while the window was full",
    NO_DEADLINE = "no-deadline":
        "a call waited beyond its ack timeout without progress",
    PING_NEVER_ANSWERED = "ping-never-answered":
        "the leader received a ping and sent no reply",
    SERVER_CRASHED = "server-crashed":
        "a real server exited although nothing had stopped it",
    SERVER_SPINS = "server-spins":
        "a real server kept computing without waiting for time or input",
    SERVER_HANGS = "server-hangs":
        "a real server did not exit after the signal to shut down",
    SERVER_OUT_OF_MEMORY = "server-out-of-memory":
        "a real server outgrew its memory limit",
    INGEST_QUEUE_FULL = "ingest-queue-full":
        "more messages were waiting than the stream's ingest queue holds, so the server refused some with status 429",
}

/// Explains a cause in one sentence.
pub fn explanation(cause: &str) -> Option<&'static str> {
    ALL.iter()
        .find(|(id, _)| *id == cause)
        .map(|(_, text)| *text)
}
