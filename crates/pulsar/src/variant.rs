//! Departures from the proposal: rejected designs, implementation mistakes and two amendments.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A change to one rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(extend("x-listed-in" = "crates/pulsar/README.md"))]
pub(crate) enum Variant {
    /// The client sends the command but has no guard.
    BrokerHalfOnly,
    /// The broker honours returns but tracks no retrying hash.
    ClientHalfOnly,
    /// The client keeps later messages until the nacked one is acked.
    HoldInsteadOfReturn,
    /// The broker also withholds positions before the nacked one.
    BrokerSetMembership,
    /// The client also returns positions before the nacked one.
    ClientSetMembership,
    /// A return increments the redelivery count.
    ReturnCountsAsRedelivery,
    /// The broker ignores the returned list.
    ReturnedDropped,
    /// A return does not restore the message's permit.
    ReturnKeepsPermit,
    /// The broker runs the retry timer, and a nacked entry is no longer pending.
    BrokerDeadline,
    /// A redelivery request releases the hash.
    ReleaseOnPendingRemoval,
    /// A disconnect releases the consumer's nacked positions.
    DiscardOnDisconnect,
    /// A hash stops retrying when its owner changes.
    DiscardOnReassign,
    /// The entry gate ignores retrying hashes on replay reads.
    Gate1NormalOnly,
    /// The replay filter ignores retrying hashes.
    SkipGate2,
    /// The send-time gate ignores retrying hashes.
    SkipGate3,
    /// The send-time gate does not requeue what it refuses.
    Gate3Drops,
    /// A reassigned hash does not drain first.
    NoDraining,
    /// The broker counts acks instead of clearing batch indexes.
    ScalarRelease,
    /// At the ceiling, the broker ignores nacks instead of closing the gates.
    CeilingAtRegistration,
    /// Grouped acks are not flushed before a nack.
    NoAckFlush,
    /// The client does not suppress batch indexes that it has acked.
    NoClientBitmap,
    /// The redelivery request disarms the guard.
    GuardEndsAtRequest,
    /// The arrival of the retry disarms the guard.
    GuardEndsAtReceipt,
    /// The second arrival of a returned message does not disarm the guard.
    NoSelfHeal,
    /// The guard has no deadline.
    NoGuardExpiry,
    /// The pause keeps fetched messages until it closes.
    PauseHoldsFetched,
    /// The nacked position is also listed as returned.
    ListsOverlap,
    /// The retry timer does not run while the guard is armed.
    TimerConditional,
    /// Amendment: a later position dispatched after the broker processed the nack disarms the guard.
    NackFence,
    /// Amendment: at the ceiling, positions before a nacked one are still dispatched.
    CeilingPositionOrder,
}
