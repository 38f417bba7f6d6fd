//! The warning codes that studies add to those of their runs.

/// The runs behind an answer disagree: they scatter too much to rank close settings, a search found no rate, or a run
/// inside the confirmed range failed.
pub(crate) const UNSTABLE: &str = "unstable";
/// No setting has the margin that `tune` asks for, so it recommends the one with the widest.
pub(crate) const NARROW_MARGIN: &str = "narrow-margin";
/// The scenario's own rate is outside the range that `capacity` found.
pub(crate) const NEED_NOT_MET: &str = "need-not-met";
/// The servers replied with an error during `capacity`, and the scenario has no fault that explains it.
pub(crate) const SERVER_ERROR: &str = "server-error";
/// A plan's publishers resume after the loss of a leader, but not without a violation.
pub(crate) const FAILOVER_FINDING: &str = "failover-finding";
/// The recommended server policy makes a workload more than 10 % worse than nats-server's does, or no longer carries it.
pub(crate) const REGRESSION: &str = "regression";
/// No run of `tune` or `capacity` lasted until the load starts its second batch or sets its last header, so the answer is
/// confirmed only for the time before that.
pub(crate) const LOAD_PARTLY_TESTED: &str = "load-partly-tested";
/// Publishers in `tune` or `capacity` are so slow that a batch can reach the server's idle timeout, which short runs
/// rarely show.
pub(crate) const BATCH_MAY_EXPIRE: &str = "batch-may-expire";
/// The runs of `tune`, `capacity` or `plan` are too short to show a percentile that the SLO bounds, so a longer run may
/// miss it. With random arrivals or sizes, no run is long enough for `max`.
pub(crate) const TAIL_NOT_SAMPLED: &str = "tail-not-sampled";
/// A calibration misses the throughput of a measured setting by more than a factor of two, so it is no guide to such loads.
pub(crate) const POOR_FIT: &str = "poor-fit";
