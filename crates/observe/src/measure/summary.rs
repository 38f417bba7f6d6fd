//! The summary of a run: totals, rates, distributions and time series.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ApiCalls, Distribution, FlowSeries, LostRanges, Series};
use tidegate_model::event::Outcome;

/// Everything that a run measured.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Summary {
    /// The duration of the run.
    pub duration_ns: u64,
    /// The measurement window: the period that rates and latencies cover.
    pub window: Window,
    /// Counts over the whole run.
    pub totals: Totals,
    /// Rates over the window.
    pub throughput: Throughput,
    /// Time from sending a message until the client processes the ack that covers it.
    pub ack_latency_ns: Distribution,
    /// Time from sending until that ack reached the socket. Null unless known for every message.
    pub socket_latency_ns: Option<Distribution>,
    /// Time from a message's intended start until the ack that covers it.
    pub response_time_ns: Distribution,
    /// Time blocked on a full window.
    pub stall_time_ns: StallTime,
    /// The fraction reported missing, from 0 to 1, of all messages in the run with a known outcome.
    pub gap_rate: f64,
    /// Jain's index over each publisher's acknowledged messages in the window: 1 is an even split,
    /// 1/n means that one of n got everything. Null if nothing was acknowledged.
    pub fairness: Option<f64>,
    /// Measurements per publisher group.
    pub groups: Vec<GroupSummary>,
    /// Flow over time.
    pub flow: FlowSeries,
    /// The other time series.
    pub series: Series,
    /// Latency from the intended start of successful probe requests scheduled within the window, by
    /// operation.
    pub api_latency_ns: BTreeMap<String, Distribution>,
    /// The outcomes of all probe requests in the window, by operation.
    pub api_calls: BTreeMap<String, ApiCalls>,
    /// When the scenario's faults fired.
    pub faults: Vec<FaultTimes>,
    /// The first 64 times that the stream changed or lost its leader.
    pub leader_changes: Vec<LeaderChange>,
    /// Messages that were published but not stored.
    pub lost_ranges: LostRanges,
    /// The longest waits, as the judges explain them.
    #[serde(default)]
    pub long_waits: Vec<crate::judge::LongWait>,
}

/// A change of stream leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaderChange {
    /// Time since the start of the run.
    pub at_ns: u64,
    /// The new leader; null while there is none.
    pub leader: Option<String>,
}

/// The measurement window: the period that rates and latencies cover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Window {
    /// The later of the end of the warm-up and the first batch.
    pub from_ns: u64,
    /// The end of the last batch, or of the run if a batch was still open.
    pub until_ns: u64,
    /// How the warm-up was detected, with `warm_up = "auto"`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warm_up: Option<FoundWarmUp>,
}

/// The outcome of warm-up detection: MSER-5 over messages acknowledged and messages in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FoundWarmUp {
    /// Whether the run became steady in its first half. If not, the window is the whole run.
    pub steady: bool,
    /// The end of the last configured rate change, if any. The run is not steady before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_changes_until_ns: Option<u64>,
    /// The end of the warm-up; 0 if nothing was excluded.
    pub until_ns: u64,
    /// Length of the slices that were compared: five buckets of `series`.
    pub slice_ns: u64,
    /// The number of slices.
    pub slices: u64,
}

impl Window {
    /// Length in seconds.
    pub fn seconds(&self) -> f64 {
        self.until_ns.saturating_sub(self.from_ns) as f64 / 1e9
    }
}

/// Counts over the whole run, warm-up included.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Totals {
    /// Messages offered: those published, those left in an open loop's backlog, and those that a
    /// batch accepted but did not send.
    pub offered: u64,
    /// Messages sent: operations start, append and commit.
    pub published: u64,
    /// The size of those messages in bytes.
    pub published_bytes: u64,
    /// Messages covered by an ack that reached their publisher, except those reported missing or
    /// rejected.
    pub acknowledged: u64,
    /// The size of those messages in bytes.
    pub acknowledged_bytes: u64,
    /// Messages whose batch or run ended before an ack covered them.
    pub unacknowledged: u64,
    /// Messages stored, each counted once. Null if not verified.
    pub stored: Option<u64>,
    /// Messages sent that will never be stored: lost in transit, rejected or too late. Excludes
    /// duplicates of stored messages. Null if not verified.
    pub lost: Option<u64>,
    /// Lost messages that were stored but not yet synced when servers lost power.
    #[serde(default)]
    pub lost_to_power: u64,
    /// Messages still on a link or in a server queue at the end, which happens only if the run was
    /// cut off. Null without server-side events.
    pub under_way: Option<u64>,
    /// Lost messages that were acknowledged and never reported by a gap or error. Null if not
    /// verified, or after a power loss.
    #[serde(default)]
    pub acknowledged_lost: Option<u64>,
    /// Messages stored without an ack reaching their publisher. Null if not verified.
    #[serde(default)]
    pub unacknowledged_stored: Option<u64>,
    /// Messages stored after a later one of the same batch. Null if not verified.
    #[serde(default)]
    pub out_of_order: Option<u64>,
    /// Messages stored again under the sequence of a stored one.
    pub stored_again: u64,
    /// Gaps that publishers saw.
    pub gaps: u64,
    /// Messages in flight that those gaps reported missing.
    pub missing: u64,
    /// Messages in flight that flow errors reported refused.
    pub refused: u64,
    /// Messages deduplicated by ID. Without server-side events, the number of PubAcks marked
    /// `duplicate`.
    pub duplicates: u64,
    /// Errors that publishers saw, by code.
    pub errors: BTreeMap<u16, u64>,
    /// Pings sent. For a client that does not report them, pings received by the server or, in a
    /// live run, answered.
    pub pings: u64,
    /// Publishers that stalled.
    pub stalls: u64,
    /// Flow acks that publishers saw.
    pub flow_acks: u64,
    /// PubAcks that publishers saw.
    pub pub_acks: u64,
    /// Clients disconnected as slow consumers. Null without server-side events.
    #[serde(default)]
    pub slow_consumers: Option<u64>,
    /// Frames lost, by cause.
    pub dropped: BTreeMap<String, u64>,
    /// Batches.
    pub batches: BatchTotals,
}

/// Batches of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchTotals {
    /// Batches started.
    pub started: u64,
    /// How they ended.
    pub endings: Vec<Ending>,
}

/// The number of batches with one outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Ending {
    /// How they ended.
    pub outcome: BatchOutcome,
    /// The error that ended them, or 0.
    pub code: u16,
    /// The number of batches.
    pub batches: u64,
}

/// How a batch ended.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum BatchOutcome {
    /// Its PubAck came after its commit.
    Committed,
    /// The server ended it before its commit.
    EndedByServer,
    /// The server refused it.
    Refused,
    /// No ack came within the ack timeout.
    TimedOut,
    /// Its subject has no responders.
    NoResponders,
    /// Its publisher left it open, as configured.
    Abandoned,
    /// The run ended first.
    Interrupted,
    /// The client failed.
    ClientError,
}

impl BatchOutcome {
    /// The name used in results.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Committed => "committed",
            Self::EndedByServer => "ended-by-server",
            Self::Refused => "refused",
            Self::TimedOut => "timed-out",
            Self::NoResponders => "no-responders",
            Self::Abandoned => "abandoned",
            Self::Interrupted => "interrupted",
            Self::ClientError => "client-error",
        }
    }
}

impl From<Outcome> for BatchOutcome {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Committed => Self::Committed,
            Outcome::EndedByServer => Self::EndedByServer,
            Outcome::Refused => Self::Refused,
            Outcome::TimedOut => Self::TimedOut,
            Outcome::NoResponders => Self::NoResponders,
            Outcome::Abandoned => Self::Abandoned,
            Outcome::Interrupted => Self::Interrupted,
            Outcome::ClientError => Self::ClientError,
        }
    }
}

/// Rates over the window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Throughput {
    /// Acknowledged messages.
    pub messages_per_second: f64,
    /// The size of those messages in bytes.
    pub bytes_per_second: f64,
    /// Sent messages.
    pub published_per_second: f64,
}

/// Time that publishers were blocked on a full window, clipped to the measurement window.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StallTime {
    /// Total time blocked.
    pub total: u64,
    /// The fraction of open-batch time spent blocked, from 0 to 1.
    pub share: f64,
    /// The distribution of individual waits.
    pub waits: Distribution,
}

/// One group of publishers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupSummary {
    /// Name in the file.
    pub name: String,
    /// Number of publishers.
    pub publishers: u64,
    /// Messages sent in the whole run.
    pub published: u64,
    /// Messages acknowledged in the whole run.
    pub acknowledged: u64,
    /// Messages acknowledged per second, over the part of the window from the group's first batch to its last. A group
    /// that published mostly before the window is measured with its warm-up.
    pub messages_per_second: f64,
    /// Like the run's field of the same name, for this group.
    pub ack_latency_ns: Distribution,
    /// Like the run's field of the same name, for this group.
    #[serde(default)]
    pub socket_latency_ns: Option<Distribution>,
    /// Like the run's field of the same name, for this group.
    pub response_time_ns: Distribution,
    /// Like the run's field of the same name, for this group.
    pub fairness: Option<f64>,
    /// How its latencies are measured, if not at the arrival of the ack.
    pub note: Option<String>,
    /// When the group sent its last message. Null if it sent none, or if the file does not record it.
    #[serde(default)]
    pub last_sent_ns: Option<u64>,
    /// How long after the latest intended start that was: how far behind schedule the group finished.
    #[serde(default)]
    pub final_lag_ns: Option<u64>,
}

/// When one of the scenario's faults fired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FaultTimes {
    /// The fault's zero-based index in the scenario.
    pub fault: u32,
    /// How often it fired.
    pub count: u64,
    /// The first 64 timestamps.
    pub at_ns: Vec<u64>,
    /// The affected server, each time there was one. Empty for other faults.
    pub servers: Vec<String>,
    /// The last timestamp.
    pub last_ns: u64,
    /// When a lasting fault ended. Null if it outlasted the run, or if the file does not record it.
    #[serde(default)]
    pub over_ns: Option<u64>,
}

/// Rounds to this many decimals, so that the value is readable and round-trips through any JSON
/// parser.
pub fn rounded(value: f64, decimals: i32) -> f64 {
    let scale = 10_f64.powi(decimals);
    let scaled = (value * scale).round();
    // Values beyond 2^53 have no fractional part.
    if scaled.abs() < 9e15 {
        scaled / scale
    } else {
        value.round()
    }
}

/// Jain's fairness index of `shares`; `None` if all are zero.
pub fn jain(shares: &[u64]) -> Option<f64> {
    let sum: f64 = shares.iter().map(|share| *share as f64).sum();
    let squares: f64 = shares.iter().map(|share| (*share as f64).powi(2)).sum();
    (squares > 0.0).then(|| rounded(sum * sum / (shares.len() as f64 * squares), 6).min(1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jain_index_bounds() {
        assert_eq!(jain(&[5, 5, 5, 5]), Some(1.0));
        assert_eq!(jain(&[8, 0, 0, 0]), Some(0.25));
        // (1 + 2 + 3)^2 / (3 * (1 + 4 + 9)) = 36 / 42
        assert_eq!(jain(&[1, 2, 3]), Some(0.857_143));
        assert_eq!(jain(&[]), None);
        assert_eq!(jain(&[0, 0]), None);
        assert_eq!(jain(&[u64::MAX, u64::MAX]), Some(1.0));
    }

    #[test]
    fn outcomes_serialize_as_names() {
        for outcome in [
            Outcome::Committed,
            Outcome::EndedByServer,
            Outcome::Refused,
            Outcome::TimedOut,
            Outcome::NoResponders,
            Outcome::Abandoned,
            Outcome::Interrupted,
            Outcome::ClientError,
        ] {
            let outcome = BatchOutcome::from(outcome);
            let word = serde_json::to_value(outcome).unwrap();
            assert_eq!(word, outcome.as_str());
            assert_eq!(
                serde_json::from_value::<BatchOutcome>(word).unwrap(),
                outcome
            );
        }
    }

    #[test]
    fn rounding_preserves_large_numbers() {
        assert_eq!(rounded(1.0 / 3.0, 3), 0.333);
        assert_eq!(rounded(1e300, 9), 1e300);
        assert_eq!(rounded(0.0, 3), 0.0);
    }
}
