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
    /// Open-loop publishers ended with a significant backlog.
    pub const LOAD_NOT_CARRIED: &str = "load-not-carried";
    /// Consumers did not keep up with the publishers.
    pub const CONSUMERS_BEHIND: &str = "consumers-behind";
    /// Acknowledged messages are not in the stream.
    pub const ACKNOWLEDGED_LOSS: &str = "acknowledged-loss";
    /// Other published messages are not in the stream.
    pub const UNACKNOWLEDGED_LOSS: &str = "unacknowledged-loss";
    /// A fault never fired, or fired after the load had ended.
    pub const FAULT_WITHOUT_EFFECT: &str = "fault-without-effect";
    /// The measurement window contains no samples.
    pub const NOTHING_MEASURED: &str = "nothing-measured";
    /// A default ended the load before the end of its schedule.
    pub const LOAD_CUT_SHORT: &str = "load-cut-short";
    /// The load generator was CPU-bound or starved of CPU.
    pub const GENERATOR_SATURATED: &str = "generator-saturated";
    /// A worker or generator thread was lost or stopped during the load.
    pub const GENERATOR_LOST: &str = "generator-lost";
    /// Publishers may have more in flight than the ingest queue holds.
    pub const WINDOW_EXCEEDS_QUEUE: &str = "window-exceeds-queue";
    /// A stream's ingest queue overflowed, and the scenario does not expect that error.
    pub const INGEST_QUEUE_FULL: &str = "ingest-queue-full";
    /// Asynchronous publish calls found their window full for the whole stall wait.
    pub const PUBLISH_STALLED: &str = "publish-stalled";
    /// A simulation is outside the range that its calibration file measured.
    pub const EXTRAPOLATED: &str = "extrapolated";
    /// A simulated server stored more messages per second than a real one has been measured to.
    pub const BEYOND_EVIDENCE: &str = "beyond-evidence";
    /// A simulated publisher thread was CPU-bound.
    pub const PUBLISHER_SATURATED: &str = "publisher-saturated";
    /// The run ignored a setting, or could not model it.
    pub const SETTING_IGNORED: &str = "setting-ignored";
    /// The publishers of a group all send at the same instants.
    pub const SYNCHRONIZED_PUBLISHERS: &str = "synchronized-publishers";
    /// A stream compresses payloads that are far more repetitive than real data.
    pub const COMPRESSIBLE_PAYLOADS: &str = "compressible-payloads";
    /// A simulated node wrote more than its disk sustains, and its page cache absorbed the difference.
    pub const DISK_BEHIND: &str = "disk-behind";
    /// A simulated replica did not keep up with the quorum.
    pub const REPLICA_BEHIND: &str = "replica-behind";
    /// A live run could not establish whether its messages were stored.
    pub const NOT_VERIFIED: &str = "not-verified";
    /// A soak test's stream removed messages at a limit before they were read.
    pub const EXPIRED_UNREAD: &str = "expired-unread";
    /// A plan's node type has a disk or a sustained bandwidth that its catalogue does not state.
    pub const ASSUMED_HARDWARE: &str = "assumed-hardware";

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
