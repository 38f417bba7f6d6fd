//! Delivery rate, backlog and end-to-end latency of a consumer group, in constant memory.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Distribution, LatencyHistogram, latency_histogram, rounded};
use tidegate_core::machine::Time;

/// At this length a series halves its resolution.
const MAX_SAMPLES: usize = 512;
const MAX_DISTINCT_ERRORS: usize = 8;

/// The measurements of one consumer group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ConsumerSummary {
    /// The group's name.
    pub name: String,
    /// Its number of clients.
    pub clients: u32,
    /// First deliveries of this run's messages, summed over the clients.
    pub delivered: u64,
    /// Repeated deliveries.
    pub redelivered: u64,
    /// First deliveries per second, from the end of the warm-up until the load and the backlog ended.
    pub delivered_per_second: f64,
    /// Time from a message's intended send time until a client began to process it.
    pub end_to_end_latency_ns: Distribution,
    /// The most undelivered or unacknowledged messages sampled after the warm-up. Null if unknown.
    pub max_backlog: Option<u64>,
    /// The backlog when the clients stopped. Null if unknown.
    pub final_backlog: Option<u64>,
    /// Time from the end of the load, or the group's start if later, until the last delivery.
    pub drain_ns: u64,
    /// How often each error interrupted a client.
    pub errors: BTreeMap<String, u64>,
    /// The measurements over time.
    pub series: Vec<ConsumerSample>,
}

/// The interval since the previous sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ConsumerSample {
    /// The end of the interval.
    pub at_ns: u64,
    /// First deliveries.
    pub delivered: u64,
    /// The largest backlog. Null if the server did not report it.
    pub backlog: Option<u64>,
    /// The highest end-to-end latency. Null without deliveries.
    pub max_latency_ns: Option<u64>,
}

impl ConsumerSample {
    fn merge(self, next: Self) -> Self {
        Self {
            at_ns: next.at_ns,
            delivered: self.delivered + next.delivered,
            backlog: self.backlog.max(next.backlog),
            max_latency_ns: self.max_latency_ns.max(next.max_latency_ns),
        }
    }
}

/// Builds a [`ConsumerSummary`].
#[derive(Clone)]
pub struct ConsumerRecorder {
    summary: ConsumerSummary,
    latency: LatencyHistogram,
    warm_up: Time,
    /// The start of the period that the delivery rate covers, and the deliveries since.
    rate_from: Time,
    rate_count: u64,
    last_delivery: Time,
    current: ConsumerSample,
    polls: u64,
    polls_per_sample: u64,
}

impl ConsumerRecorder {
    /// Creates the recorder of a group that can receive messages from `start` on.
    pub fn new(name: &str, clients: u32, start: Time, warm_up: Time) -> Self {
        Self {
            summary: ConsumerSummary {
                name: name.to_owned(),
                clients,
                ..ConsumerSummary::default()
            },
            latency: latency_histogram(),
            warm_up,
            rate_from: start.max(warm_up),
            rate_count: 0,
            last_delivery: Time::ZERO,
            current: ConsumerSample::default(),
            polls: 0,
            polls_per_sample: 1,
        }
    }

    /// Records a delivery. A redelivery has a latency too, since the first attempt may not have arrived.
    pub fn delivery(&mut self, at: Time, intended: Option<Time>, is_first: bool) {
        self.last_delivery = self.last_delivery.max(at);
        if is_first {
            self.summary.delivered += 1;
            self.current.delivered += 1;
            self.rate_count += u64::from(at >= self.rate_from);
        } else {
            self.summary.redelivered += 1;
        }
        if let Some(intended) = intended {
            let latency = at.since(intended).as_nanos();
            self.current.max_latency_ns = self.current.max_latency_ns.max(Some(latency));
            if intended >= self.warm_up {
                self.latency.saturating_record(latency);
            }
        }
    }

    /// Records a poll of the group's backlog.
    pub fn backlog(&mut self, at: Time, backlog: Option<u64>) {
        self.summary.final_backlog = backlog;
        if at >= self.warm_up {
            self.summary.max_backlog = self.summary.max_backlog.max(backlog);
        }
        let sample = ConsumerSample {
            at_ns: at.as_nanos(),
            backlog,
            ..std::mem::take(&mut self.current)
        };
        let series = &mut self.summary.series;
        if self.polls == self.polls_per_sample * MAX_SAMPLES as u64 {
            *series = series
                .chunks_exact(2)
                .map(|pair| pair[0].merge(pair[1]))
                .collect();
            self.polls_per_sample *= 2;
        }
        match series.get_mut((self.polls / self.polls_per_sample) as usize) {
            Some(last) => *last = last.merge(sample),
            None => series.push(sample),
        }
        self.polls += 1;
    }

    /// Counts an error.
    pub fn error(&mut self, text: &str) {
        let errors = &mut self.summary.errors;
        let has_room = errors.len() < MAX_DISTINCT_ERRORS || errors.contains_key(text);
        *errors
            .entry(if has_room { text } else { "other errors" }.to_owned())
            .or_default() += 1;
    }

    /// The summary of a run whose publishers finished at `load_end`.
    pub fn finish(self, load_end: Time) -> ConsumerSummary {
        let seconds = self
            .last_delivery
            .max(load_end)
            .since(self.rate_from)
            .as_secs_f64();
        ConsumerSummary {
            delivered_per_second: if seconds > 0.0 {
                rounded(self.rate_count as f64 / seconds, 3)
            } else {
                0.0
            },
            end_to_end_latency_ns: Distribution::of(&self.latency),
            drain_ns: self
                .last_delivery
                .since(load_end.max(self.rate_from))
                .as_nanos(),
            ..self.summary
        }
    }
}
