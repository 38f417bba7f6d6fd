//! Checks what a stream holds against promises that no event expresses: message IDs, plain PubAcks and equal replicas.

use std::collections::{BTreeMap, BTreeSet};

use super::delivery::Delivery;
use super::read_back::Contents;
use tidegate_core::machine::Time;
use tidegate_observe::judge::{
    Judge as _, NothingStoredTwice, PubAckAgreesWithTheStream, Violation,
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
        let there = match place.map(|place| contents.messages[place].content) {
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

/// The first replica that has come as far as the leader, but holds another number of messages or bytes.
pub(super) fn diverged_replica(contents: &Contents) -> Option<Violation> {
    let leader = &contents.state;
    let (server, replica) = contents.replicas.iter().find(|(_, replica)| {
        replica.last_seq == leader.last_seq
            && (replica.messages, replica.bytes) != (leader.messages, leader.bytes)
    })?;
    let text = format!(
        "at sequence {} of stream {}, server {server} has {} messages of {} bytes, and the leader {} of {}",
        leader.last_seq,
        contents.name,
        replica.messages,
        replica.bytes,
        leader.messages,
        leader.bytes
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
    use crate::cluster::StreamState;
    use tidegate_observe::judge::Judges;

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
    fn only_a_replica_that_has_caught_up_can_diverge() {
        let diverges = |last_seq: u64| {
            let mut contents = Contents::example(json!({}), &[1, 2]);
            contents.replicas.push((
                1,
                StreamState {
                    messages: 1,
                    last_seq,
                    ..StreamState::default()
                },
            ));
            diverged_replica(&contents).is_some()
        };
        assert!(diverges(2) && !diverges(1));
        assert!(Judges::NAMES.contains(&REPLICAS_AGREE));
    }
}
