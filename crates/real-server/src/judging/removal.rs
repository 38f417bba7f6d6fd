//! Decides which of the messages that a stream lacks it may have removed. The others are lost.

use std::collections::{BTreeMap, BTreeSet};

use super::delivery::Delivery;
use super::read_back::Contents;
use tidegate_core::machine::Time;
use tidegate_model::nats::header::{HeaderBlock, ROLLUP, TTL};

/// A stored message takes at most this much more than its payload: a subject, headers and 30 bytes of framing.
const MAX_OVERHEAD: u64 = 8 << 10;

/// What happened during the run that may take messages from a stream, besides its limits.
#[derive(Default)]
pub(super) struct Interference {
    /// The streams that a client has purged, updated or deleted a message of.
    altered: BTreeSet<String>,
    deleted: BTreeSet<String>,
    /// Whether a message had a header that removes it or others.
    has_removing_header: bool,
    has_consumers: bool,
    stopped: BTreeSet<u8>,
    last_stop: Time,
}

/// An accepted message that a stream lacks.
pub(super) struct Missing<'a> {
    pub(super) index: usize,
    pub(super) delivery: &'a Delivery,
    /// Whether an ack says that it was stored.
    pub(super) is_promised: bool,
}

/// The messages that a stream has stored and removed, as far as that can be known.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Removals {
    /// The index of each one's delivery, and its stream sequence.
    pub(super) stored: Vec<(usize, u64)>,
    /// Whether a removed message that no ack covers may hide the loss of one that an ack does.
    pub(super) is_uncertain: bool,
}

impl Interference {
    pub(super) fn see_publish(&mut self, subject: &str, header: Option<&HeaderBlock>) {
        let has = |name| header.is_some_and(|block| block.headers.get(name).is_some());
        self.has_removing_header |= has(ROLLUP) || has(TTL);
        // The prefix of the API depends on the domain.
        let Some((_, request)) = subject.split_once(".API.") else {
            return;
        };
        self.has_consumers |= request.starts_with("CONSUMER.");
        match request.rsplit_once('.') {
            Some(("STREAM.DELETE", stream)) => _ = self.deleted.insert(stream.to_owned()),
            Some(("STREAM.PURGE" | "STREAM.UPDATE" | "STREAM.MSG.DELETE", stream)) => {
                self.altered.insert(stream.to_owned());
            }
            _ => {}
        }
    }

    pub(super) fn server_stopped(&mut self, now: Time, server: u8) {
        self.stopped.insert(server);
        self.last_stop = now;
    }

    pub(super) const fn deleted(&self) -> &BTreeSet<String> {
        &self.deleted
    }

    /// Whether a client may have taken a stream's subjects from it.
    pub(super) fn has_changed_streams(&self) -> bool {
        !self.deleted.is_empty() || !self.altered.is_empty()
    }

    /// Whether a stream that acknowledges before it writes may have forgotten a message that arrived `at`, because a
    /// quorum of its replicas stopped.
    pub(super) fn may_have_forgotten(&self, contents: &Contents, at: Time) -> bool {
        let quorum = contents.rules.num_replicas / 2 + 1;
        let is_volatile =
            contents.rules.storage == "memory" || contents.rules.persist_mode == "async";
        is_volatile && self.stopped.len() >= quorum && at <= self.last_stop
    }

    /// Whether the stream may have removed a message whatever its place and subject.
    fn may_remove_any(&self, contents: &Contents) -> bool {
        let rules = &contents.rules;
        self.altered.contains(&contents.name)
            || rules.retention == "interest"
            || (rules.retention == "workqueue" && self.has_consumers)
            || (self.has_removing_header && (rules.allow_rollup_hdrs || rules.allow_msg_ttl))
    }

    /// Whether each replica removes the same messages at the same stream sequence.
    pub(super) fn removes_in_step(&self, contents: &Contents) -> bool {
        !self.may_remove_any(contents) && contents.rules.max_age == 0
    }

    /// The sequences that the stream lacks, and that its settings or a client may have removed. `largest` is the size
    /// of the largest payload.
    pub(super) fn explained_sequences(&self, contents: &Contents, largest: u64) -> Vec<u64> {
        let present: BTreeSet<u64> = contents
            .messages
            .iter()
            .map(|message| message.sequence)
            .collect();
        let may_have_holes =
            self.may_remove_any(contents) || contents.rules.max_msgs_per_subject > 0;
        let last = match present.first() {
            _ if may_have_holes => contents.state.last_seq,
            _ if !drops_oldest(contents, largest) => 0,
            Some(first) => *first,
            None => contents.state.last_seq,
        };
        (1..=last)
            .filter(|sequence| !present.contains(sequence))
            .collect()
    }

    /// Pairs the `missing` deliveries with the sequences that were removed. `published` are the subjects of all.
    pub(super) fn removals(
        &self,
        contents: &Contents,
        missing: &[Missing<'_>],
        published: &BTreeSet<u64>,
        largest: u64,
    ) -> Removals {
        let mut per_subject: BTreeMap<u64, i64> = BTreeMap::new();
        for message in &contents.messages {
            *per_subject.entry(message.content.subject).or_default() += 1;
        }
        let are_subjects_changed = !per_subject
            .keys()
            .any(|subject| published.contains(subject));
        let limit = contents.rules.max_msgs_per_subject;
        let is_subject_full = |subject: u64| {
            let stored = per_subject.get(&subject).copied().unwrap_or(0);
            limit > 0 && (stored >= limit || are_subjects_changed)
        };
        let oldest = contents
            .messages
            .first()
            .map_or(Time::NEVER, |message| message.at);
        let (may_remove_any, drops_oldest) = (
            self.may_remove_any(contents),
            drops_oldest(contents, largest),
        );
        let is_removable = |missing: &&Missing<'_>| {
            let Delivery { sent, arrival, .. } = missing.delivery;
            may_remove_any
                || (drops_oldest && arrival.at <= oldest)
                || is_subject_full(sent.content.subject)
        };
        let mut removable: Vec<_> = missing.iter().filter(is_removable).collect();
        let sequences = self.explained_sequences(contents, largest);
        let promised = removable
            .iter()
            .filter(|missing| missing.is_promised)
            .count();
        let is_uncertain =
            promised > 0 && promised < sequences.len() && removable.len() != sequences.len();
        // If more are missing than were removed, those that no ack covers are the first to count as lost.
        removable.sort_by_key(|missing| !missing.is_promised);
        let mut removed: Vec<usize> = removable
            .iter()
            .take(sequences.len())
            .map(|missing| missing.index)
            .collect();
        removed.sort_unstable();
        Removals {
            stored: removed.into_iter().zip(sequences).collect(),
            is_uncertain,
        }
    }
}

/// Whether the stream has reached a limit at which it removes its oldest messages.
fn drops_oldest(contents: &Contents, largest: u64) -> bool {
    let (rules, state) = (&contents.rules, &contents.state);
    let has_reached =
        |limit: i64, used: u64| u64::try_from(limit).is_ok_and(|limit| limit > 0 && used >= limit);
    let is_full = has_reached(rules.max_msgs, state.messages)
        || has_reached(rules.max_bytes, state.bytes + largest + MAX_OVERHEAD);
    has_reached(rules.max_age, contents.read_at.as_nanos()) || (is_full && rules.discard != "new")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn explained(interference: &Interference, rules: Value, present: &[u64]) -> Vec<u64> {
        interference.explained_sequences(&Contents::example(rules, present), 0)
    }

    #[test]
    fn limits_explain_only_the_oldest_messages_of_a_full_stream() {
        let none = Interference::default();
        assert!(explained(&none, json!({}), &[3, 5]).is_empty());
        assert!(explained(&none, json!({ "max_msgs": 3 }), &[3, 5]).is_empty());
        assert_eq!(explained(&none, json!({ "max_msgs": 2 }), &[3, 5]), [1, 2]);
        assert!(explained(&none, json!({ "max_msgs": 2, "discard": "new" }), &[3, 5]).is_empty());
    }

    #[test]
    fn clients_explain_holes() {
        for (subject, rules) in [
            ("$JS.API.STREAM.MSG.DELETE.S", json!({})),
            ("$JS.hub.API.STREAM.PURGE.S", json!({})),
            (
                "$JS.API.CONSUMER.CREATE.S.c",
                json!({ "retention": "workqueue" }),
            ),
        ] {
            let mut interference = Interference::default();
            interference.see_publish("$JS.API.STREAM.PURGE.OTHER", None);
            assert!(explained(&interference, rules.clone(), &[1, 3]).is_empty());
            interference.see_publish(subject, None);
            assert_eq!(explained(&interference, rules, &[1, 3]), [2], "{subject}");
        }
    }
}
