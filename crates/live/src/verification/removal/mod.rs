//! Explains why messages left a stream before they were read.
//!
//! The API does not say why a message is gone, so a setting excuses only the removals that it can have caused. What no
//! setting can cause was purged. What a setting may have caused, without evidence that it did, is not verified.

use std::collections::VecDeque;

use serde_json::Value;

use super::replacement::{Allowance, Effect, RemovingHeaders};
use crate::connection::preflight::largest_message;
use crate::error::clean;
use crate::streams::target::TargetStream;
use tidegate_core::machine::Time;
use tidegate_scenario::Config;

/// How much younger than its lifetime a message of a replicated stream may seem when it expires. Its timestamp
/// precedes its replication, and may come from another server's clock.
const REPLICATION_SKEW: Time = Time::from_secs(5);
/// More than a subject and a store's record add to a message, since a subject fits in a 4 KiB control line.
const RECORD_BYTES: u64 = 4_200;
/// A stream's growth is sampled this often within the shortest lifetime, which dates its messages to within 5%.
const SAMPLES_PER_LIFETIME: u64 = 20;

/// An inclusive range of stream sequences.
type Range = (u64, u64);

/// A read that found sequences missing.
pub(super) struct Read<'a> {
    pub(super) skipped: &'a [Range],
    /// The stream's state before and after it. The stream may have filled up in between.
    pub(super) before: &'a Value,
    pub(super) after: &'a Value,
    pub(super) now: Time,
    /// No skipped message is older.
    pub(super) age: Time,
}

/// The stream's last sequence, in response to a request made at a time. Later messages are younger.
struct Sample {
    at: Time,
    last_sequence: u64,
}

/// The skipped sequences that need more evidence than the stream's state.
#[derive(Default)]
struct Doubts {
    /// Consumers of other applications may have acknowledged these.
    consumed: u64,
    /// These are the oldest messages, but younger than `max_age`.
    unexpired: u64,
    /// Only a limit per subject or a header can have removed these.
    replaced: u64,
    /// Those of `replaced` that are younger than any TTL.
    replaced_young: u64,
}

/// The evidence on the removals from one stream.
pub(super) struct Removals<'a> {
    config: &'a Config,
    stream: &'a TargetStream,
    pub(super) headers: RemovingHeaders,
    max_payload: u64,
    samples: VecDeque<Sample>,
    has_had_consumers: bool,
    /// The latest state that the leader reported.
    state: Value,
    doubts: Doubts,
}

impl<'a> Removals<'a> {
    pub(super) fn new(config: &'a Config, stream: &'a TargetStream, max_payload: u64) -> Self {
        let start = Sample {
            at: Time::ZERO,
            last_sequence: stream.last_sequence,
        };
        Self {
            config,
            stream,
            headers: RemovingHeaders::new(config, stream),
            max_payload,
            samples: VecDeque::from([start]),
            has_had_consumers: number(&stream.state, "consumer_count") > 0,
            state: Value::Null,
            doubts: Doubts::default(),
        }
    }

    /// Whether messages can expire, and the stream's growth has not been sampled for a while.
    pub(super) fn needs_sample(&self, now: Time) -> bool {
        let latest = self.samples.back().map_or(Time::ZERO, |sample| sample.at);
        let shortest = self.lifetimes().min();
        shortest.is_some_and(|lifetime| {
            now.since(latest).as_nanos() >= lifetime.as_nanos() / SAMPLES_PER_LIFETIME
        })
    }

    /// Records the `state` that the leader reported in response to a request made `at` that time.
    pub(super) fn observe(&mut self, at: Time, state: &Value) {
        self.has_had_consumers |= number(state, "consumer_count") > 0;
        self.state = state.clone();
        if self.needs_sample(at) {
            let last_sequence = number(state, "last_seq");
            self.samples.push_back(Sample { at, last_sequence });
            let horizon = at.since(self.lifetimes().max().unwrap_or_default());
            self.samples.retain(|sample| sample.at >= horizon);
        }
    }

    /// Records a stored message that rolled up the whole stream, which explains every earlier removal.
    pub(super) fn roll_up(&mut self) {
        self.doubts = Doubts::default();
    }

    /// Returns how many of the skipped sequences were purged or deleted.
    pub(super) fn explain(&mut self, read: &Read<'_>) -> u64 {
        let is_consumed = self.stream.removes_consumed();
        // The run's consumers identify what they remove, and the follower reports the rest.
        let has_own_consumers = !self.config.consumers.is_empty();
        // Without a consumer, an interest stream keeps nothing and a work queue everything.
        let keeps_nothing = !self.stream.is_work_queue() && !self.has_had_consumers;
        if is_consumed && (has_own_consumers || keeps_nothing) {
            return 0;
        }
        let count_above = |sequence: u64| -> u64 {
            let ranges = read.skipped.iter();
            ranges
                .map(|(first, last)| last.saturating_sub(sequence.max(first - 1)))
                .sum()
        };
        let inside = count_above(number(read.after, "first_seq").saturating_sub(1));
        // The replica that was read may be ahead of the leader, so only holes that the leader has count.
        let holes = inside.min(number(read.after, "num_deleted"));
        let states = [read.before, read.after];
        let (certain, unexpired) = if states.iter().any(|state| self.is_full(state)) {
            (holes, 0)
        } else if let Some(max_age) = self.max_age_within(read.age) {
            let young = count_above(self.last_expirable(read.now, max_age));
            (holes, young.saturating_sub(inside))
        } else {
            (count_above(0), 0)
        };
        let left = certain + unexpired;
        if is_consumed && self.has_had_consumers {
            self.doubts.consumed += left;
            return 0;
        }
        let has_full_subject = states.iter().any(|state| self.may_have_full_subject(state));
        if self.headers.is_empty() && !has_full_subject {
            self.doubts.unexpired += unexpired;
            return certain;
        }
        // The limit of a stream's only subject removes the oldest messages.
        let has_one_subject = read.after["num_subjects"] == 1 && self.config.probes.is_empty();
        let purged = if has_one_subject && self.headers.is_empty() {
            holes
        } else {
            0
        };
        let ttl = self.headers.shortest_ttl().unwrap_or(Time::NEVER);
        let young = count_above(self.last_expirable(read.now, ttl));
        self.doubts.replaced += left - purged;
        self.doubts.replaced_young += young.min(left - purged);
        purged
    }

    /// Describes the removals of other clients' consumers, and those that came too early for `max_age`.
    pub(super) fn unverified(&self) -> Option<String> {
        let (doubts, name) = (&self.doubts, clean(&self.stream.name));
        if doubts.consumed > 0 {
            return Some(format!(
                "{} messages left stream {name} unread, and its other consumers cannot be told from a purge or a \
                 loss; use a stream without them, or pass --no-verify",
                doubts.consumed
            ));
        }
        (doubts.unexpired > 0).then(|| {
            format!(
                "{} messages left stream {name} before its max_age, so they may have been purged or deleted",
                doubts.unexpired
            )
        })
    }

    /// Describes the removals beyond the `allowance` of the limit per subject and the headers, at the end of the run.
    pub(super) fn excess(
        &self,
        now: Time,
        allowance: impl FnOnce() -> Allowance,
    ) -> Option<String> {
        let mut removed = self.doubts.replaced;
        if removed == 0 {
            return None;
        }
        let has_other_removals = self.is_full(&self.state)
            || self.max_age_within(now).is_some()
            || self.headers.has(Effect::RollsUpStream);
        if !has_other_removals {
            // A soak test reads many messages before they are replaced, and those use up the allowance too.
            let added = number(&self.state, "last_seq").saturating_sub(self.stream.last_sequence);
            removed = removed.max(added.saturating_sub(number(&self.state, "messages")));
        }
        let Allowance { replaced, expiring } = allowance();
        let excess = removed
            .saturating_sub(replaced.saturating_add(expiring))
            .max(self.doubts.replaced_young.saturating_sub(replaced));
        (excess > 0).then(|| {
            format!(
                "{excess} more messages left stream {} than its limit per subject and the publishers' headers can \
                 remove, so they may have been purged or deleted",
                clean(&self.stream.name)
            )
        })
    }

    fn lifetimes(&self) -> impl Iterator<Item = Time> {
        let max_age = self.stream.limit("max_age").map(Time::from_nanos);
        [max_age, self.headers.shortest_ttl()].into_iter().flatten()
    }

    fn skew(&self) -> Time {
        if self.stream.limit("num_replicas") > Some(1) {
            REPLICATION_SKEW
        } else {
            Time::ZERO
        }
    }

    /// The stream's `max_age`, if a message of this `age` can have reached it.
    fn max_age_within(&self, age: Time) -> Option<Time> {
        let max_age = self.stream.limit("max_age").map(Time::from_nanos);
        max_age.filter(|max_age| *max_age < age + self.skew())
    }

    /// The highest sequence whose message can have reached its `lifetime`.
    fn last_expirable(&self, now: Time, lifetime: Time) -> u64 {
        let stored_by = (now + self.skew()).since(lifetime);
        let sample = self.samples.iter().find(|sample| sample.at >= stored_by);
        sample.map_or(u64::MAX, |sample| sample.last_sequence)
    }

    /// The most messages that the stream can have held. Probes remove their own, which hides that it was at a limit.
    fn most_messages(&self, state: &Value) -> u64 {
        if self.config.probes.is_empty() {
            number(state, "messages")
        } else {
            let added = number(state, "last_seq").saturating_sub(self.stream.last_sequence);
            number(&self.stream.state, "messages") + added
        }
    }

    /// Whether the stream is at a limit that evicts its oldest messages.
    fn is_full(&self, state: &Value) -> bool {
        // An existing stream may hold other clients' messages of any size.
        let largest = match self.config.publishers.iter().map(largest_message).max() {
            Some(largest) if self.stream.created => largest,
            _ => self.max_payload,
        };
        // The stream stays within one message of its size limit.
        let messages = self.most_messages(state);
        let absent = messages.saturating_sub(number(state, "messages")) + 1;
        let bytes =
            number(state, "bytes").saturating_add(absent.saturating_mul(largest + RECORD_BYTES));
        let is_at = |limit, used| self.stream.limit(limit).is_some_and(|limit| used >= limit);
        self.stream.config["discard"] != "new"
            && (is_at("max_msgs", messages) || is_at("max_bytes", bytes))
    }

    fn may_have_full_subject(&self, state: &Value) -> bool {
        subject_limit(self.stream).is_some_and(|limit| self.most_messages(state) >= limit)
    }
}

/// The number of messages beyond which a subject loses its oldest.
pub(super) fn subject_limit(stream: &TargetStream) -> Option<u64> {
    let limit = stream.limit("max_msgs_per_subject");
    limit.filter(|_| stream.config["discard_new_per_subject"] != true)
}

fn number(state: &Value, key: &str) -> u64 {
    state[key].as_u64().unwrap_or(0)
}

#[cfg(test)]
mod tests;
