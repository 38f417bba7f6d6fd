//! The independent decisions in which fast ingest clients differ. `presets` has each client's values.

mod presets;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Defines [`Knobs`] and [`KnobOverrides`] from one list.
macro_rules! knobs {
    ($($(#[$doc:meta])+ $name:ident: $type:ty,)+) => {
        /// The behaviour of a fast ingest client.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize)]
        #[non_exhaustive]
        pub struct Knobs {
            $($(#[$doc])+ pub $name: $type,)+
        }

        /// Changes to a client profile.
        #[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
        #[serde(deny_unknown_fields)]
        #[non_exhaustive]
        pub struct KnobOverrides {
            $(
                $(#[$doc])+
                #[serde(skip_serializing_if = "Option::is_none")]
                pub $name: Option<$type>,
            )+
        }

        impl Knobs {
            /// Applies the overrides that are set.
            #[must_use]
            pub fn with(self, overrides: &KnobOverrides) -> Self {
                Self {
                    $($name: overrides.$name.unwrap_or(self.$name),)+
                }
            }
        }
    };
}

knobs! {
    /// When the window is checked.
    window_check: WindowCheck,
    /// Check the window after the first message too.
    check_after_first: bool,
    /// Check the window again after an ack. Otherwise any ack releases a blocked call.
    recheck_after_wake: bool,
    /// A commit waits for room in the window.
    commit_gated: bool,
    /// The effect of an ack that is older than the latest.
    stale_ack: StaleAck,
    /// What restarts the ack timeout.
    deadline: Deadline,
    /// The ack timeout also applies to a commit.
    commit_times_out: bool,
    /// Ping while waiting for the first reply, if the server version supports it.
    ping_while_opening: bool,
    /// Ping while the window is full.
    ping_while_blocked: bool,
    /// Ping while waiting for the PubAck.
    ping_while_committing: bool,
    /// A ping's sequence includes a message that is numbered but not yet sent.
    ping_counts_unsent: bool,
    /// A ping's sequence includes the end-of-batch marker.
    ping_counts_eob: bool,
    /// The reaction to a gap in gap mode fail.
    on_gap: OnFailure,
    /// The reaction to a flow error in gap mode fail.
    on_error: OnFailure,
    /// A gap closes the batch even in gap mode ok.
    gap_closes_ok_batch: bool,
    /// A flow error closes the batch even in gap mode ok.
    error_closes_ok_batch: bool,
    /// Ping while awaiting a failed batch's PubAck, and resume if a gap report proves false.
    verifies_gaps: bool,
    /// The reaction to status 503 or 429.
    on_status: OnStatus,
    /// An error in reply to the first message ends that call. Otherwise the call times out.
    start_error_wakes: bool,
    /// The reaction to a publish that the client's own connection refuses.
    on_refused_publish: OnRefusedPublish,
    /// Failures surface only at the next call, where the latest one wins.
    defers_failures: bool,
    /// A PubAck that arrives before the commit is kept as its reply, and publishing continues.
    keeps_early_pub_ack: bool,
    /// What a blocked `add` does when the server ends the batch.
    blocked_add: BlockedAdd,
    /// A commit fails unless the PubAck arrives on the commit's own reply subject.
    pub_ack_must_match_commit: bool,
    /// How a commit checks the PubAck's count.
    count_check: CountCheck,
    /// The count of a failed batch's PubAck reaches the application.
    reports_final_count: bool,
    /// Error 10208 after a commit and a ping is reported as a timeout, since the outcome is unknown.
    unknown_batch_is_in_doubt: bool,
}

/// When a client checks its window.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum WindowCheck {
    /// After each publish, and whenever an ack lowers the flow.
    Continuous,
    /// After each publish, as in the sample code of ADR-50.
    AfterPublish,
    /// After numbering a message and before sending it. The whole window is used.
    AfterIncrement,
    /// Before sending, against the next sequence. One message of the window stays unused.
    BeforePublish,
}

/// The effect of an ack that is older than the latest.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum StaleAck {
    /// None.
    Ignore,
    /// Its flow is adopted.
    AdoptFlow,
    /// Its flow and sequence are adopted, so the window moves back.
    Adopt,
}

/// What restarts the ack timeout.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Deadline {
    /// Nothing: it covers the whole wait.
    Total,
    /// An ack that covers more messages.
    PerProgress,
    /// Any reply, including the repeated ack that answers a ping.
    PerReply,
}

/// The reaction to a gap or flow error that ends the batch at the server.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum OnFailure {
    /// Notify a handler and keep publishing.
    Continue,
    /// Fail without waiting for the PubAck.
    Close,
    /// Stop publishing, wait for the PubAck, then fail.
    AwaitPubAck,
    /// The same, except that a commit in flight is unaffected.
    StopAdding,
}

/// The reaction to a status message.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum OnStatus {
    /// Status 503 fails the first message or the commit. Otherwise gap detection applies.
    FailStartOrCommit,
    /// The batch fails with a typed error.
    Fail,
    /// The same, except in gap mode ok after the first reply.
    FailUnlessGapsOk,
    /// The batch fails with an error that does not name the status.
    ParseError,
    /// None.
    Ignore,
}

/// The reaction to a publish that never left the client.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum OnRefusedPublish {
    /// The sequence is given back, and the application retries.
    ReuseSequence,
    /// The sequence is spent, and the application continues with its next message.
    SkipSequence,
    /// The batch fails.
    Close,
}

/// What a blocked `add` does when the server ends the batch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum BlockedAdd {
    /// It returns an error.
    Fail,
    /// After a PubAck it returns success, and the next call fails.
    Succeed,
    /// It waits until its timeout.
    KeepWaiting,
}

/// How a commit compares the PubAck's count with the messages sent.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum CountCheck {
    /// Any count is a success.
    None,
    /// A lower count fails.
    AtLeast,
    /// A lower count fails in gap mode fail.
    AtLeastUnlessGapsOk,
    /// A different count fails.
    Exact,
    /// A different count fails, unless a gap or flow error was reported.
    ExactUnlessReported,
    /// A different count fails, but after a reported gap or flow error only a higher one does.
    AtMostIfReported,
}
