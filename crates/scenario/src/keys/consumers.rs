//! `[[consumers]]`: pull consumers that read the stream during a run.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::stream::STREAM;
use crate::check::{Checked, refuse};
use crate::path::KeyPath;
use crate::shown::shown;
use crate::{Config, Slo};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_model::nats::subject;

const MAX_CLIENTS: u64 = 10_000;

/// A group of identical clients that pull messages, each on its own connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct Consumers {
    /// The group's name in results.
    #[schemars(length(min = 1, max = 64))]
    pub name: String,
    /// The number of clients, which are assigned to the streams round-robin. The limit also applies to all groups
    /// together. Default: one per stream.
    #[schemars(range(min = 1, max = 10_000))]
    pub count: Option<u32>,
    /// Clients with the same stream and filter share a consumer and divide its messages. Otherwise each receives all of
    /// them. Default: `true` on work queues, otherwise `false`.
    pub shared: Option<bool>,
    /// Messages per pull request.
    #[schemars(range(min = 1, max = 100_000))]
    pub batch: u32,
    /// Acknowledge each message, the last of those that arrived together, or none. Work queues require `"explicit"`.
    pub ack_policy: AckPolicy,
    /// Subject filter. `{stream}` and `{consumer}` expand to the index of the stream and of the client in its group.
    /// Default: all subjects.
    #[schemars(length(min = 1, max = 255))]
    pub filter: Option<String>,
    /// Time per message before its ack. It uses no CPU.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1m"))]
    pub processing_time: Span,
    /// When pulling starts. Messages published until then form a backlog. It must be before `time_limit`.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "720h"))]
    pub start: Span,
    /// Maximum time to clear the backlog after the publishers finish. Studies allow about a second, and the time for
    /// one burst.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "24h"))]
    pub drain: Span,
    /// Unacknowledged messages at which delivery pauses. Default: the server's, usually 1000.
    #[schemars(range(min = 1, max = 100_000_000))]
    pub max_ack_pending: Option<u32>,
    /// Time until an unacknowledged message is redelivered. Default: the server's 30 s.
    #[schemars(extend("x-minimum" = "1ms", "x-maximum" = "24h"))]
    pub ack_wait: Option<Span>,
}

/// A consumer's acknowledgement policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum AckPolicy {
    /// One ack per message.
    Explicit,
    /// An ack covers all earlier messages.
    All,
    /// No acks.
    None,
}

impl Default for Consumers {
    fn default() -> Self {
        Self {
            name: "consumers".to_owned(),
            count: None,
            shared: None,
            batch: 100,
            ack_policy: AckPolicy::Explicit,
            filter: None,
            processing_time: Span::default(),
            start: Span::default(),
            drain: Span(Time::from_secs(10)),
            max_ack_pending: None,
            ack_wait: None,
        }
    }
}

impl Consumers {
    /// The number of clients in a run with this many streams.
    pub fn clients(&self, streams: u32) -> u32 {
        self.count.unwrap_or(streams)
    }

    /// The subject filter of the group's client with this index.
    pub fn filter_of(&self, client: u32, streams: u32) -> Option<String> {
        let filter = self
            .filter
            .as_ref()?
            .replace("{consumer}", &client.to_string());
        Some(filter.replace(STREAM, &(client % streams).to_string()))
    }
}

impl Config {
    /// The connections that consumers open: one per client, and one to sample the backlog.
    pub fn consumer_connections(&self) -> u64 {
        self.consumer_clients() + u64::from(!self.consumers.is_empty())
    }

    fn consumer_clients(&self) -> u64 {
        self.consumers
            .iter()
            .map(|group| u64::from(group.clients(self.stream.count)))
            .sum()
    }

    /// Whether the simulator runs the consumers: on a cluster, or because an objective bounds them.
    pub fn simulates_consumers(&self) -> bool {
        !self.consumers.is_empty() && (self.cluster.is_some() || self.has_consumer_slo())
    }

    pub(crate) fn has_consumer_slo(&self) -> bool {
        let slo = self.expect.slo.iter().flat_map(|text| text.parse::<Slo>());
        slo.flat_map(|slo| slo.objectives)
            .any(|objective| objective.metric.needs_consumers())
    }

    /// Adds a consumer per stream if `expect.slo` needs consumers and there are none.
    pub(crate) fn add_consumers_for_slo(&mut self) {
        if self.consumers.is_empty() && self.has_consumer_slo() {
            self.consumers.push(Consumers::default());
        }
    }

    pub(crate) fn check_consumers(&self) -> Checked {
        let path = KeyPath::root().key("consumers");
        let clients = self.consumer_clients();
        if clients > MAX_CLIENTS {
            return refuse(
                path,
                format!("the total count is {clients}; the maximum is {MAX_CLIENTS}"),
            );
        }
        for (index, group) in self.consumers.iter().enumerate() {
            let path = path.index(index);
            if group.start >= self.time_limit {
                return refuse(
                    path.key("start"),
                    format!(
                        "{} must be before time_limit, {}",
                        group.start, self.time_limit
                    ),
                );
            }
            if group.ack_policy == AckPolicy::None && group.max_ack_pending.is_some() {
                return refuse(
                    path.key("max_ack_pending"),
                    "needs acks; remove it, or change ack_policy",
                );
            }
            if let Some(filter) = &group.filter
                && let Err(why) = subject::check_filter(filter)
            {
                return refuse(
                    path.key("filter"),
                    format!("\"{}\" is not a valid filter: {why}", shown(filter)),
                );
            }
        }
        Ok(())
    }
}
