//! The decisions that ADR-50 leaves to an atomic publisher.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::batch::fast::knobs::OnRefusedPublish;

/// The behaviour of the built-in atomic publisher. The defaults are safe.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct AtomicKnobs {
    /// Wait for an ack of the first message.
    pub ack_first: bool,
    /// Wait for an ack of every Nth message; 0 is never.
    #[schemars(range(min = 0, max = 4_294_967_295_u32))]
    pub ack_every: u32,
    /// Also wait for an ack of this one message, as a per-message override does. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub ack_at: Option<u32>,
    /// The client's own limit on the batch size, beyond which a call fails with 10199; 0 is no limit. With this key,
    /// `messages` may exceed the server's limit. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 4_294_967_295_u32))]
    pub max_messages: Option<u32>,
    /// Fail a call with 10177 if its message has a `Nats-Batch-` header, `Nats-Expected-Last-Msg-Id` or, after the
    /// first message, `Nats-Expected-Last-Sequence`.
    pub checks_headers: bool,
    /// Expect the PubAck's count to include the end-of-batch marker.
    pub counts_eob: bool,
    /// Return success from a commit that the server answers with an error.
    pub ignores_commit_error: bool,
    /// How status 503 reaches the application.
    pub on_no_responders: OnNoResponders,
    /// The reaction to a publish that the client's own connection refuses.
    pub on_refused_publish: OnRefusedPublish,
    /// The reaction to a request that went out and got no reply within `ack_timeout`.
    pub on_timeout: OnTimeout,
}

impl AtomicKnobs {
    pub(super) const SAFE: Self = Self {
        ack_first: true,
        ack_every: 0,
        ack_at: None,
        max_messages: None,
        checks_headers: false,
        counts_eob: false,
        ignores_commit_error: false,
        on_no_responders: OnNoResponders::Fail,
        on_refused_publish: OnRefusedPublish::ReuseSequence,
        on_timeout: OnTimeout::InDoubt,
    };
}

impl Default for AtomicKnobs {
    fn default() -> Self {
        Self::SAFE
    }
}

/// How status 503 reaches the application.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum OnNoResponders {
    /// As an error that names it.
    Fail,
    /// As the same error as a timeout.
    Cancel,
}

/// The reaction to a request without a reply.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum OnTimeout {
    /// The call reports a timeout, which leaves the outcome open.
    InDoubt,
    /// The message counts as unsent: its sequence is given back, and the application retries it once.
    ReuseSequence,
    /// The call keeps waiting.
    Wait,
}
