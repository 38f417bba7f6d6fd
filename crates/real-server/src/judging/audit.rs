//! Checks what a stream holds against promises that no event expresses: message IDs, plain PubAcks, equal
//! replicas and recovery.

use std::collections::{BTreeMap, BTreeSet};

use super::delivery::Delivery;
use super::read_back::{Contents, RECOVERY_TIMEOUT};
use crate::cluster::StreamState;
use tidegate_core::machine::Time;
use tidegate_core::units::Span;
use tidegate_observe::judge::{
    Judge as _, Judges, NothingStoredTwice, PubAckAgreesWithTheStream, Violation, cause,
};

/// The name of the model's judge for the same promise.
const REPLICAS_AGREE: &str = "replicas-apply-the-same";

fn violation(judge: &'static str, clause: &'static str, at: Time, message: String) -> Violation {
    Violation {
        judge,
        clause,
        cause: judge,
        at,
        publisher: None,
        batch: None,
        message,
    }
}

/// The first message that repeats a message ID within the duplicate window.
pub(super) fn repeated_message_id(contents: &Contents) -> Option<Violation> {
    let window = Time::from_nanos(contents.rules.duplicate_window);
    let mut latest = BTreeMap::new();
    contents.messages.iter().find_map(|message| {
        let earlier = latest.insert(message.content.message_id?, message)?;
        (message.at < earlier.at + window).then(|| {
            let text = format!(
                "stream {} has one message ID at sequences {} and {}, within its duplicate window",
                contents.name, earlier.sequence, message.sequence
            );
            violation(
                NothingStoredTwice::NAME,
                "a message ID is stored once per duplicate window",
                message.at,
                text,
            )
        })
    })
}

/// The first message on one of the published `subjects` whose sequence is not `accounted` for by a frame.
pub(super) fn unpublished_message(
    contents: &Contents,
    subjects: &BTreeSet<u64>,
    accounted: &BTreeSet<u64>,
) -> Option<Violation> {
    if contents.rules.has_own_messages() {
        return None;
    }
    let message = contents.messages.iter().find(|message| {
        subjects.contains(&message.content.subject) && !accounted.contains(&message.sequence)
    })?;
    let text = format!(
        "stream {} has a message at sequence {} that no client published, or a second copy of one",
        contents.name, message.sequence
    );
    let clause = "a stream holds each published message at most once, and nothing else";
    Some(violation(
        NothingStoredTwice::NAME,
        clause,
        message.at,
        text,
    ))
}

/// The first PubAck outside a fast batch whose sequence is not that of its message. `removed` sequences prove nothing.
pub(super) fn false_pub_ack<'a>(
    contents: &Contents,
    mut deliveries: impl Iterator<Item = &'a Delivery>,
    removed: &BTreeSet<u64>,
) -> Option<Violation> {
    deliveries.find_map(|delivery| {
        let sequence = delivery
            .acknowledged_as
            .filter(|sequence| !removed.contains(sequence))?;
        let place = contents
            .messages
            .binary_search_by_key(&sequence, |message| message.sequence);
        let batch_id = delivery.sent.content.batch_id;
        let next = place
            .ok()
            .and_then(|place| contents.messages.get(place + 1));
        let continues =
            next.is_some_and(|next| batch_id.is_some() && next.content.batch_id == batch_id);
        let there = match place.map(|place| contents.messages[place].content) {
            Ok(_) if continues => "not the last message of its batch",
            Ok(stored)
                if delivery
                    .sent
                    .is_acknowledged_by(stored, contents.rules.allow_msg_counter) =>
            {
                return None;
            }
            Ok(_) => "another message",
            Err(_) => "no message",
        };
        let text = format!(
            "a PubAck reports sequence {sequence}, but stream {} has {there} there",
            contents.name
        );
        let clause = "a PubAck reports where its message is stored";
        Some(violation(
            PubAckAgreesWithTheStream::NAME,
            clause,
            delivery.arrival.at,
            text,
        ))
    })
}

/// A stream that does not work although every fault has ended.
pub(super) fn unresponsive(contents: &Contents) -> Option<Violation> {
    let symptom = match (contents.is_known, contents.is_deaf) {
        (false, _) => "had no leader that answers",
        (true, true) => "answered no ping",
        (true, false) => return None,
    };
    let text = format!(
        "stream {} {symptom} for {} after every fault had ended",
        contents.name,
        Span(RECOVERY_TIMEOUT)
    );
    let clause = "a stream works again once its servers and routes do";
    Some(Violation {
        cause: cause::PING_NEVER_ANSWERED,
        ..violation(Judges::OF_READ_BACK, clause, contents.read_at, text)
    })
}

/// The first replica that has not caught up. If all must remove the same messages, also one that has come as far as the
/// leader, but holds another number of messages or bytes.
pub(super) fn diverged_replica(contents: &Contents, removes_in_step: bool) -> Option<Violation> {
    let leader = &contents.state;
    let (server, replica) = contents.replicas.iter().find(|(_, replica)| {
        let differs = (replica.messages, replica.bytes) != (leader.messages, leader.bytes);
        replica.last_seq < leader.last_seq
            || (removes_in_step && replica.last_seq == leader.last_seq && differs)
    })?;
    let describe = |state: &StreamState| {
        format!(
            "{} messages of {} bytes up to sequence {}",
            state.messages, state.bytes, state.last_seq
        )
    };
    let text = format!(
        "server {server} has {} of stream {}, but its leader has {}",
        describe(replica),
        contents.name,
        describe(leader)
    );
    Some(violation(
        REPLICAS_AGREE,
        "replicas hold the same messages",
        contents.read_at,
        text,
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn message_id_may_repeat_only_after_the_window() {
        // The messages are as many seconds apart as their sequences.
        let repeats = |seconds: u64| {
            let mut contents = Contents::example(
                json!({ "duplicate_window": seconds * 1_000_000_000 }),
                &[1, 3],
            );
            for message in &mut contents.messages {
                message.content.message_id = Some(7);
            }
            repeated_message_id(&contents).is_some()
        };
        assert!(repeats(3) && !repeats(2));
    }

    #[test]
    fn replica_must_catch_up_and_may_differ_only_by_its_own_removals() {
        let diverges = |last_seq: u64, removes_in_step: bool| {
            let mut contents = Contents::example(json!({}), &[1, 2]);
            contents.replicas.push((
                1,
                StreamState {
                    messages: 1,
                    last_seq,
                    ..StreamState::default()
                },
            ));
            diverged_replica(&contents, removes_in_step).is_some()
        };
        assert!(diverges(2, true) && diverges(1, false) && !diverges(2, false));
        assert!(Judges::NAMES.contains(&REPLICAS_AGREE));
    }
}
