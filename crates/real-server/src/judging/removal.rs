//! Decides which of the messages that a stream lacks it may have removed. The others are lost.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::delivery::Delivery;
use super::read_back::{Contents, StoredMessage};
use tidegate_core::machine::Time;
use tidegate_model::nats::header::{HeaderBlock, ROLLUP, TTL};
use tidegate_model::nats::wire::Message;

/// A stored message takes at most this much more than its payload: a subject, headers and 30 bytes of framing.
const MAX_OVERHEAD: u64 = 8 << 10;

/// What happened during the run that may take messages from a stream, besides its limits.
#[derive(Default)]
pub(super) struct Interference {
    updated: BTreeSet<String>,
    /// The stream of each request to purge or delete messages that has had no answer, by its reply subject.
    unanswered: BTreeMap<String, String>,
    /// How many messages the answered requests have removed from each stream.
    purged: BTreeMap<String, u64>,
    /// How many acks the consumers of each stream have sent.
    acks: BTreeMap<String, u64>,
    deleted: BTreeSet<String>,
    /// Whether a message had a header that removes it or others.
    has_removing_header: bool,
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
    /// Whether the loss of a message that an ack covers would look the same: a removed message that no ack covers may
    /// hide it, or nothing tells how many were removed.
    pub(super) is_uncertain: bool,
}

impl Interference {
    pub(super) fn see_publish(&mut self, subject: &str, reply: &str, header: Option<&HeaderBlock>) {
        let has = |name| header.is_some_and(|block| block.headers.get(name).is_some());
        self.has_removing_header |= has(ROLLUP) || has(TTL);
        if let Some(stream) = acknowledged_stream(subject) {
            *self.acks.entry(stream.to_owned()).or_default() += 1;
        }
        // The prefix of the API depends on the domain.
        let Some((_, request)) = subject.split_once(".API.") else {
            return;
        };
        match request.rsplit_once('.') {
            Some(("STREAM.DELETE", stream)) => _ = self.deleted.insert(stream.to_owned()),
            Some(("STREAM.UPDATE", stream)) => _ = self.updated.insert(stream.to_owned()),
            Some(("STREAM.PURGE" | "STREAM.MSG.DELETE", stream)) => {
                self.unanswered.insert(reply.to_owned(), stream.to_owned());
            }
            _ => {}
        }
    }

    /// Counts what a request has removed, if `message` answers one.
    pub(super) fn see_reply(&mut self, message: &Message) {
        if self.unanswered.contains_key(message.subject.as_str())
            && let Ok(answer) = serde_json::from_slice::<Value>(&message.payload)
            && let Some(stream) = self.unanswered.remove(message.subject.as_str())
        {
            let deleted = u64::from(answer["success"] == true);
            *self.purged.entry(stream).or_default() += answer["purged"].as_u64().unwrap_or(deleted);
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
        !self.deleted.is_empty() || !self.updated.is_empty()
    }

    /// Whether a stream that acknowledges before it writes may have forgotten a message that arrived `at`, because a
    /// quorum of its replicas stopped.
    pub(super) fn may_have_forgotten(&self, contents: &Contents, at: Time) -> bool {
        let quorum = contents.rules.num_replicas / 2 + 1;
        let is_volatile =
            contents.rules.storage == "memory" || contents.rules.persist_mode == "async";
        is_volatile && self.stopped.len() >= quorum && at <= self.last_stop
    }

    /// How many messages the stream may have removed whatever their place and subject. `None` if nothing tells.
    fn removed_anywhere(&self, contents: &Contents) -> Option<u64> {
        let (name, rules) = (&contents.name, &contents.rules);
        let is_unknown = self.updated.contains(name)
            || self.unanswered.values().any(|stream| stream == name)
            || rules.retention == "interest"
            || (self.has_removing_header && (rules.allow_rollup_hdrs || rules.allow_msg_ttl));
        if is_unknown {
            return None;
        }
        let mut removed = self.purged.get(name).copied().unwrap_or(0);
        if rules.retention == "workqueue" {
            removed += self.acks.get(name).copied().unwrap_or(0);
        }
        Some(removed)
    }

    /// Whether each replica removes the same messages at the same stream sequence.
    pub(super) fn removes_in_step(&self, contents: &Contents) -> bool {
        self.removed_anywhere(contents) == Some(0) && contents.rules.max_age == 0
    }

    /// The sequences that the stream lacks, and that its settings or a client may have removed. `largest` is the size
    /// of the largest payload. If it lacks more than clients have removed, the earliest count as removed.
    pub(super) fn explained_sequences(&self, contents: &Contents, largest: u64) -> Vec<u64> {
        let (mut explained, others) = absent_sequences(contents, largest);
        let allowed = self.removed_anywhere(contents).unwrap_or(u64::MAX);
        let allowed = usize::try_from(allowed).unwrap_or(usize::MAX);
        explained.extend(others.into_iter().take(allowed));
        explained
    }

    /// Pairs the `missing` deliveries with the sequences that were removed. `published` are the subjects of all.
    pub(super) fn removals(
        &self,
        contents: &Contents,
        missing: &[Missing<'_>],
        published: &BTreeSet<u64>,
        largest: u64,
    ) -> Removals {
        let full = oldest_of_full_subjects(contents);
        let mut messages = contents.messages.iter();
        let are_subjects_changed =
            !messages.any(|message| published.contains(&message.content.subject));
        let precedes_full_subject = |subject: u64, at: Time| {
            if are_subjects_changed {
                full.values().any(|oldest| at <= oldest.at)
            } else {
                full.get(&subject).is_some_and(|oldest| at <= oldest.at)
            }
        };
        let oldest = contents
            .messages
            .first()
            .map_or(Time::NEVER, |message| message.at);
        let removed_anywhere = self.removed_anywhere(contents);
        let drops_oldest = drops_oldest(contents, largest);
        let is_removable = |missing: &&Missing<'_>| {
            let Delivery { sent, arrival, .. } = missing.delivery;
            removed_anywhere != Some(0)
                || (drops_oldest && arrival.at <= oldest)
                || precedes_full_subject(sent.content.subject, arrival.at)
        };
        let mut removable: Vec<_> = missing.iter().filter(is_removable).collect();
        let sequences = self.explained_sequences(contents, largest);
        let promised = removable
            .iter()
            .filter(|missing| missing.is_promised)
            .count();
        let may_be_swapped = promised < sequences.len() && removable.len() != sequences.len();
        let is_unaccounted =
            removed_anywhere.is_none() && !absent_sequences(contents, largest).1.is_empty();
        let is_uncertain = promised > 0 && (may_be_swapped || is_unaccounted);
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

/// The stream in the subject of a consumer's ack. Its longer form starts with a domain and an account.
fn acknowledged_stream(subject: &str) -> Option<&str> {
    const SHORT_FORM_TOKENS: usize = 7;
    let tokens: Vec<&str> = subject.strip_prefix("$JS.ACK.")?.split('.').collect();
    let place = if tokens.len() > SHORT_FORM_TOKENS {
        2
    } else {
        0
    };
    tokens.get(place).copied()
}

/// The sequences that the stream lacks: those that its limits explain, and then the others.
fn absent_sequences(contents: &Contents, largest: u64) -> (Vec<u64>, Vec<u64>) {
    let present: BTreeSet<u64> = contents
        .messages
        .iter()
        .map(|message| message.sequence)
        .collect();
    let last = contents.state.last_seq;
    let mut limited = 0;
    if drops_oldest(contents, largest) {
        limited = present.first().copied().unwrap_or(last);
    }
    for oldest in oldest_of_full_subjects(contents).values() {
        limited = limited.max(oldest.sequence);
    }
    (contents.rules.first_seq.max(1)..=last)
        .filter(|sequence| !present.contains(sequence))
        .partition(|sequence| *sequence <= limited)
}

/// The oldest message of each subject that has reached its limit. The limit explains only the absence of earlier ones.
fn oldest_of_full_subjects(contents: &Contents) -> BTreeMap<u64, StoredMessage> {
    let limit = contents.rules.max_msgs_per_subject;
    let mut subjects: BTreeMap<u64, (StoredMessage, i64)> = BTreeMap::new();
    for message in contents.messages.iter().filter(|_| limit > 0) {
        let (_, count) = subjects
            .entry(message.content.subject)
            .or_insert((*message, 0));
        *count += 1;
    }
    subjects
        .into_iter()
        .filter(|(_, (_, count))| *count >= limit)
        .map(|(subject, (oldest, _))| (subject, oldest))
        .collect()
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
    use serde_json::json;
    use tidegate_model::nats::wire::Token;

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
    fn limit_per_subject_explains_only_older_messages() {
        let (none, rules) = (
            Interference::default(),
            json!({ "max_msgs_per_subject": 2 }),
        );
        assert_eq!(explained(&none, rules, &[3, 5]), [1, 2]);
    }

    #[test]
    fn sequences_start_at_the_first() {
        let rules = json!({ "max_msgs": 1, "first_seq": 1_000 });
        assert_eq!(
            explained(&Interference::default(), rules, &[1_001]),
            [1_000]
        );
    }

    #[test]
    fn requests_explain_as_many_holes_as_they_removed() {
        let holes = |subject: &str, answer: Option<Value>| {
            let mut interference = Interference::default();
            interference.see_publish("$JS.API.STREAM.PURGE.OTHER", "other", None);
            interference.see_publish(subject, "inbox", None);
            if let Some(answer) = answer {
                interference.see_reply(&Message {
                    subject: Token::new("inbox").unwrap(),
                    subscription: Token::new("1").unwrap(),
                    reply: None,
                    header: None,
                    payload: answer.to_string().into(),
                });
            }
            explained(&interference, json!({}), &[1, 5]).len()
        };
        let (delete, purge) = ("$JS.API.STREAM.MSG.DELETE.S", "$JS.hub.API.STREAM.PURGE.S");
        assert_eq!(holes(delete, Some(json!({ "success": true }))), 1);
        assert_eq!(holes(delete, Some(json!({ "error": {} }))), 0);
        assert_eq!(
            holes(purge, Some(json!({ "success": true, "purged": 2 }))),
            2
        );
        assert_eq!(
            holes(purge, Some(json!({ "success": true, "purged": 0 }))),
            0
        );
        assert_eq!(holes(purge, None), 3);
    }

    #[test]
    fn each_ack_explains_one_hole_in_a_work_queue() {
        let mut interference = Interference::default();
        interference.see_publish("$JS.ACK.S.c.1.2.1.0.9", "", None);
        interference.see_publish("$JS.ACK._.hash.S.c.1.3.2.0.8", "", None);
        let queue = json!({ "retention": "workqueue" });
        assert_eq!(explained(&interference, queue, &[1, 5]), [2, 3]);
        assert!(explained(&interference, json!({}), &[1, 5]).is_empty());
    }
}
