//! The keys of a scenario file. The reader enforces the ranges that the schema attributes declare.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidegate_core::machine::Time;
use tidegate_core::protocol::Verdict;
use tidegate_core::units::Span;

use crate::variant::Variant;

pub(crate) const fn millis(milliseconds: u64) -> Span {
    Span(Time::from_millis(milliseconds))
}

/// A Pulsar scenario.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Settings {
    /// One-line description.
    #[schemars(length(min = 0, max = 200))]
    pub(crate) about: String,
    /// Seed of the network jitter.
    #[schemars(range(min = 0, max = 9_223_372_036_854_775_807_u64))]
    pub(crate) seed: u64,
    /// A run that has unacked messages at this time fails.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "24h"))]
    pub(crate) time_limit: Span,
    /// Departures from the proposal.
    #[schemars(length(min = 0, max = 100))]
    pub(crate) variants: Vec<Variant>,
    pub(crate) broker: BrokerSettings,
    pub(crate) consumers: ConsumerSettings,
    pub(crate) pause: PauseSettings,
    pub(crate) network: Network,
    /// The topic's contents, ordered by publish time and then as listed.
    #[schemars(length(min = 1, max = 1_000))]
    pub(crate) messages: Vec<Messages>,
    /// Owners and hash collisions.
    #[schemars(length(min = 0, max = 1_000))]
    pub(crate) keys: Vec<KeySettings>,
    /// Membership changes and downstream outages.
    #[schemars(length(min = 0, max = 100))]
    pub(crate) faults: Vec<Fault>,
    pub(crate) expect: Expect,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            about: String::new(),
            seed: 1,
            time_limit: millis(3_600_000),
            variants: Vec::new(),
            broker: BrokerSettings::default(),
            consumers: ConsumerSettings::default(),
            pause: PauseSettings::default(),
            network: Network::default(),
            messages: [("A", 1), ("B", 0), ("A", 0), ("B", 0)]
                .map(|(key, fails)| Messages {
                    key: key.to_owned(),
                    fails,
                    ..Messages::default()
                })
                .into(),
            keys: Vec::new(),
            faults: Vec::new(),
            expect: Expect::default(),
        }
    }
}

/// A group of entries.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Messages {
    /// Letters, digits, `-` and `_`. The entries of key A are named A1, A2 and so on.
    #[schemars(length(min = 1, max = 32), extend("x-always-written" = true))]
    pub(crate) key: String,
    /// Spreads the entries round robin over this many keys: A.1, A.2 and so on.
    #[schemars(range(min = 1, max = 1_000))]
    pub(crate) keys: usize,
    /// Number of entries.
    #[schemars(range(min = 1, max = 50_000))]
    pub(crate) count: usize,
    /// Messages per entry.
    #[schemars(range(min = 1, max = 64))]
    pub(crate) batch: u32,
    /// When the first entry is published.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "24h"))]
    pub(crate) at: Span,
    /// Time between entries.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "24h"))]
    pub(crate) every: Span,
    /// How many attempts at each entry fail.
    #[schemars(range(min = 0, max = 1_000))]
    pub(crate) fails: u32,
    /// The batch index that fails.
    #[schemars(range(min = 0, max = 63))]
    pub(crate) fail_index: u32,
    /// Overrides `consumers.processing`.
    #[schemars(extend("x-minimum" = "1us", "x-maximum" = "24h"))]
    pub(crate) processing: Option<Span>,
    /// Overrides `consumers.nack_delay`.
    #[schemars(extend("x-minimum" = "1us", "x-maximum" = "24h"))]
    pub(crate) nack_delay: Option<Span>,
    /// Nacks with the `MessageId` overload, which has no ordering guarantee.
    pub(crate) nack_by_id: bool,
}

impl Default for Messages {
    fn default() -> Self {
        Self {
            key: "A".to_owned(),
            keys: 1,
            count: 1,
            batch: 1,
            at: millis(0),
            every: millis(0),
            fails: 0,
            fail_index: 0,
            processing: None,
            nack_delay: None,
            nack_by_id: false,
        }
    }
}

/// The hash of a key. By default each key has its own, assigned to the consumers round robin.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeySettings {
    /// The key.
    #[schemars(length(min = 1, max = 40))]
    pub(crate) name: String,
    /// The consumer that owns the hash. While it is disconnected, the next one does.
    #[schemars(range(min = 0, max = 15))]
    pub(crate) owner: Option<usize>,
    /// Another key whose hash this one shares.
    #[schemars(length(min = 1, max = 40))]
    pub(crate) collides_with: Option<String>,
}

/// The client and the application, which are the same for all consumers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ConsumerSettings {
    /// Number of consumers, indexed from 0.
    #[schemars(range(min = 1, max = 16))]
    pub(crate) count: usize,
    /// `OrderedNegativeAckMode`.
    pub(crate) mode: Mode,
    /// How the application receives and retries.
    pub(crate) application: Style,
    /// Concurrent attempts per consumer; at most one per key.
    #[schemars(range(min = 1, max = 64))]
    pub(crate) threads: usize,
    /// Duration of an attempt.
    #[schemars(extend("x-minimum" = "1us", "x-maximum" = "24h"))]
    pub(crate) processing: Span,
    /// Flow permits. The client replenishes them when half are used.
    #[schemars(range(min = 1, max = 10_000))]
    pub(crate) receiver_queue: u32,
    /// Entries at the head of the queue that a nack's sweep cannot reach.
    #[schemars(range(min = 0, max = 10_000))]
    pub(crate) executor_queue: usize,
    /// How long acks are buffered.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "24h"))]
    pub(crate) ack_grouping: Span,
    /// Sends every ack twice.
    pub(crate) duplicate_acks: bool,
    /// Time from a failure to the redelivery request or local retry.
    #[schemars(extend("x-minimum" = "1us", "x-maximum" = "24h"))]
    pub(crate) nack_delay: Span,
    /// Multiplies the delay for each redelivery, up to 10 minutes.
    #[schemars(range(min = 1, max = 10))]
    pub(crate) nack_backoff: u32,
    /// An entry with a higher redelivery count goes to the dead letter topic.
    #[schemars(range(min = 0, max = 1_000))]
    pub(crate) max_redeliveries: Option<u32>,
}

impl Default for ConsumerSettings {
    fn default() -> Self {
        Self {
            count: 1,
            mode: Mode::BestEffort,
            application: Style::Listener,
            threads: 2,
            processing: millis(1),
            receiver_queue: 1_000,
            executor_queue: 0,
            ack_grouping: millis(100),
            duplicate_acks: false,
            nack_delay: millis(1_000),
            nack_backoff: 1,
            max_redeliveries: None,
        }
    }
}

/// The subscription's dispatcher.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct BrokerSettings {
    /// Whether clients see the feature flag.
    pub(crate) capable: bool,
    /// Pending entries per consumer.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub(crate) max_unacked: usize,
    /// Replay queue length per consumer at which normal reads stop; 40,000 in total at most.
    #[schemars(range(min = 1, max = 40_000))]
    pub(crate) look_ahead: usize,
    /// The ceiling on tracked nacked positions.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub(crate) max_retrying: usize,
    /// Time from the release of a hash to the next read.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "24h"))]
    pub(crate) unblock_interval: Span,
    /// Time between a read and the send-time gate.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "24h"))]
    pub(crate) send_delay: Span,
}

impl Default for BrokerSettings {
    fn default() -> Self {
        Self {
            capable: true,
            max_unacked: 50_000,
            look_ahead: 4_000,
            max_retrying: 50_000,
            unblock_interval: millis(10),
            send_delay: millis(0),
        }
    }
}

/// The broad-failure delivery pause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct PauseSettings {
    /// Whether consumers pause.
    pub(crate) enabled: bool,
    /// Number of recent acks and nacks to consider.
    #[schemars(range(min = 1, max = 1_000))]
    pub(crate) window: u32,
    /// Share of nacks that starts a pause.
    #[schemars(range(min = 1, max = 100))]
    pub(crate) failure_percent: u32,
    /// Length of the first pause. It doubles after each failed probe.
    #[schemars(extend("x-minimum" = "1us", "x-maximum" = "24h"))]
    pub(crate) delay: Span,
    /// Longest pause.
    #[schemars(extend("x-minimum" = "1us", "x-maximum" = "24h"))]
    pub(crate) max_delay: Span,
}

impl Default for PauseSettings {
    fn default() -> Self {
        Self {
            enabled: false,
            window: 100,
            failure_percent: 100,
            delay: millis(1_000),
            max_delay: millis(60_000),
        }
    }
}

/// The links between the broker and the consumers. They preserve order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Network {
    /// One-way latency.
    #[schemars(extend("x-minimum" = "1us", "x-maximum" = "10s"))]
    pub(crate) latency: Span,
    /// Maximum random extra latency.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "10s"))]
    pub(crate) jitter: Span,
}

impl Default for Network {
    fn default() -> Self {
        Self {
            latency: millis(1),
            jitter: millis(0),
        }
    }
}

/// A membership change or an outage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Fault {
    /// What happens.
    pub(crate) action: Action,
    /// When it happens.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "24h"))]
    #[serde(default)]
    pub(crate) from: Span,
    /// The end of an outage.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "24h"))]
    pub(crate) until: Option<Span>,
    /// The consumer; for a reassignment, the new owner.
    #[schemars(range(min = 0, max = 15))]
    pub(crate) consumer: Option<usize>,
    /// The key to reassign, or the only key that an outage affects.
    #[schemars(length(min = 1, max = 40))]
    pub(crate) key: Option<String>,
    /// Overrides `broker.capable` for a join or reconnect.
    pub(crate) capable: Option<bool>,
}

/// Expected results. An exhaustive search compares only the verdict.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Expect {
    /// `pass`, `failed`, `stall` or `violation`.
    pub(crate) verdict: Verdict,
    /// Judges that must report a finding.
    #[schemars(length(min = 0, max = 100))]
    pub(crate) judges: Vec<String>,
    /// All successful attempts in order, such as `"B1 A1[0] A1[1]"`.
    #[schemars(length(min = 0, max = 10_000))]
    pub(crate) order: Option<String>,
    /// Lower bound on the highest latency among keys that never fail.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "24h"))]
    pub(crate) other_keys_latency_min: Option<Span>,
    /// Upper bound on the same latency.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "24h"))]
    pub(crate) other_keys_latency_max: Option<Span>,
    /// Entries returned.
    pub(crate) returned: Option<u64>,
    /// Messages sent to the dead letter topic.
    pub(crate) dead_letters: Option<u64>,
    /// Successful attempts at messages that were already processed.
    pub(crate) duplicates: Option<u64>,
    /// Highest number of tracked nacked positions.
    pub(crate) peak_retrying: Option<u64>,
}

/// Whether the client uses the guarantee.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Mode {
    /// Today's behaviour: no command and no guard.
    Disabled,
    /// Falls back silently if the broker lacks the feature.
    BestEffort,
    /// Without the feature, subscribing fails and a reconnect suspends the consumer.
    Required,
}

/// How the application receives and retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Style {
    /// Takes a message when it can process it, and nacks on failure.
    Listener,
    /// Retries in place, keeping its thread.
    Blocking,
    /// Receives into per-key queues and retries locally.
    Buffering,
    /// Receives into per-key queues and nacks on failure.
    KeyQueues,
    /// Like `key-queues`, but calls `acquireForOrderedProcessing` before each attempt.
    Admission,
}

/// The kind of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Action {
    /// Moves a key's hash to a consumer.
    Reassign,
    /// Connects a consumer. If this is its first fault, it starts disconnected.
    Join,
    /// Disconnects a consumer. Its frames and attempts in flight are lost.
    Leave,
    /// Leaves and joins at once.
    Reconnect,
    /// Fails the attempts that end between `from` and `until`.
    Outage,
}
