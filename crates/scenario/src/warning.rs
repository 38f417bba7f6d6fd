//! A run's warnings, and the codes that `expect.warnings` may list.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A reason not to take a result at face value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Warning {
    /// A stable identifier, such as `load-not-carried`, as listed in `expect.warnings`.
    pub code: String,
    /// What happened. The wording may change between versions.
    pub message: String,
}

impl Warning {
    /// An open loop ended behind schedule.
    pub const LOAD_NOT_CARRIED: &str = "load-not-carried";
    /// Consumers did not keep up with the publishers.
    pub const CONSUMERS_BEHIND: &str = "consumers-behind";
    /// Acknowledged messages are not stored. After a power loss, the count is a lower bound.
    pub const ACKNOWLEDGED_LOSS: &str = "acknowledged-loss";
    /// Messages that were not acknowledged were lost, including reported gaps and fire-and-forget publishes.
    pub const UNACKNOWLEDGED_LOSS: &str = "unacknowledged-loss";
    /// A fault never fired, stepped down a single replica, or fired after the last batch in a run without probes or
    /// loss.
    pub const FAULT_WITHOUT_EFFECT: &str = "fault-without-effect";
    /// The measurement window has no publishes, acks or probes to measure. The summary of a stall or violation omits
    /// it.
    pub const NOTHING_MEASURED: &str = "nothing-measured";
    /// A message limit ended a group before its `stop`, the end of its replay file or its last rate change.
    pub const LOAD_CUT_SHORT: &str = "load-cut-short";
    /// The load generator limited the run.
    pub const GENERATOR_SATURATED: &str = "generator-saturated";
    /// A worker was lost or stopped. The result is partial, and has no offered rate or fairness.
    pub const GENERATOR_LOST: &str = "generator-lost";
    /// The publishers' windows, or their atomic batches, exceed the ingest queue. Open loops count only after error
    /// 429, 10167 or 10176. Live runs assume server defaults unless `[server]` is set.
    pub const WINDOW_EXCEEDS_QUEUE: &str = "window-exceeds-queue";
    /// The ingest queue overflowed, and `expect.errors` does not list that error. The message gives a window and a
    /// queue size that avoid it.
    pub const INGEST_QUEUE_FULL: &str = "ingest-queue-full";
    /// Async publish calls waited for the whole `stall_wait`, and would have failed in nats.go.
    pub const PUBLISH_STALLED: &str = "publish-stalled";
    /// A simulation is outside the range that its calibration file measured.
    pub const EXTRAPOLATED: &str = "extrapolated";
    /// A simulated server stored more messages per second than measurements support.
    pub const BEYOND_EVIDENCE: &str = "beyond-evidence";
    /// A simulated publisher thread was busy at least 90 % of the time, so the result may show the client's limit.
    pub const PUBLISHER_SATURATED: &str = "publisher-saturated";
    /// A key had no effect, the simulator cannot model it, or a setting of a copied stream was left out.
    pub const SETTING_IGNORED: &str = "setting-ignored";
    /// Ten or more publishers send at the same instants; see `spread`.
    pub const SYNCHRONIZED_PUBLISHERS: &str = "synchronized-publishers";
    /// A live stream compresses the default payloads, which repeat; see `random_share`.
    pub const COMPRESSIBLE_PAYLOADS: &str = "compressible-payloads";
    /// A simulated node wrote more than its disk sustains, so the rate cannot last. The message gives the time until
    /// the page cache is full.
    pub const DISK_BEHIND: &str = "disk-behind";
    /// In a simulation without faults, a replica lacks over 5 % of its stream's messages when the publishers stop.
    pub const REPLICA_BEHIND: &str = "replica-behind";
    /// A live run could not verify some messages. They were purged or deleted unread, expired while reads failed,
    /// bypassed the run's consumers, all had another subject, or arrived too late to be matched.
    pub const NOT_VERIFIED: &str = "not-verified";
    /// A soak test's stream removed messages at a limit before they were read, so they were only counted.
    pub const EXPIRED_UNREAD: &str = "expired-unread";
    /// The catalogue does not state the disk or the sustained bandwidth of a plan's node type.
    pub const ASSUMED_HARDWARE: &str = "assumed-hardware";
    /// A program may have skipped or repeated messages after a failed batch. That could not be judged, because its messages
    /// are equal and have no ID, or because the stream lost some.
    pub const RETRIES_NOT_JUDGED: &str = "retries-not-judged";

    pub(crate) const CODES: &[&str] = &[
        Self::LOAD_NOT_CARRIED,
        Self::CONSUMERS_BEHIND,
        Self::ACKNOWLEDGED_LOSS,
        Self::UNACKNOWLEDGED_LOSS,
        Self::FAULT_WITHOUT_EFFECT,
        Self::NOTHING_MEASURED,
        Self::LOAD_CUT_SHORT,
        Self::GENERATOR_SATURATED,
        Self::GENERATOR_LOST,
        Self::WINDOW_EXCEEDS_QUEUE,
        Self::EXTRAPOLATED,
        Self::BEYOND_EVIDENCE,
        Self::PUBLISHER_SATURATED,
        Self::SETTING_IGNORED,
        Self::SYNCHRONIZED_PUBLISHERS,
        Self::COMPRESSIBLE_PAYLOADS,
        Self::DISK_BEHIND,
        Self::REPLICA_BEHIND,
        Self::NOT_VERIFIED,
        Self::EXPIRED_UNREAD,
        Self::ASSUMED_HARDWARE,
        Self::INGEST_QUEUE_FULL,
        Self::PUBLISH_STALLED,
        Self::RETRIES_NOT_JUDGED,
    ];

    /// Creates a warning.
    pub fn new(code: &str, message: impl Into<String>) -> Self {
        Self {
            code: code.to_owned(),
            message: message.into(),
        }
    }
}

impl std::fmt::Display for Warning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}
