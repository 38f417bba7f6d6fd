//! Identifies the messages of clients without fast ingest, whose frames name no batch.
//!
//! The server model reduces a payload to its size and a 32-bit digest, which identify nothing: among 64,000 messages in
//! flight two often share a digest, and short payloads repeat. A message is therefore identified when it arrives, by its
//! publisher and its place in that publisher's order. It then passes through the server under a label that no other
//! message there has.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tidegate_model::event::{BatchNumber, PublisherId};
use tidegate_model::nats::BatchSequence;
use tidegate_model::server::message::Payload;

/// A message of one of the run's publishers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Identity {
    pub(crate) payload: Payload,
    pub(crate) batch: BatchNumber,
    pub(crate) sequence: BatchSequence,
}

/// The messages that have been made and not stored.
#[derive(Default)]
pub struct Identities {
    outboxes: BTreeMap<PublisherId, Outbox>,
    /// The messages in the server, by label.
    inside: BTreeMap<Payload, Arrival>,
    /// The latest digest that was tried as a label.
    spare: u32,
    /// Replaces the other fields after [`Identities::match_by_digest`].
    by_digest: Option<BTreeSet<(u32, BatchNumber, BatchSequence)>>,
}

/// A message as it reached the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Arrival {
    pub(super) payload: Payload,
    /// `None` for the messages of probes and programs.
    pub(super) message: Option<(BatchNumber, BatchSequence)>,
}

/// The messages of one publisher that have not reached the server.
#[derive(Default)]
struct Outbox {
    /// In the order in which they were made.
    expected: VecDeque<Identity>,
    /// Those that a later one overtook. They are lost, unless an earlier connection still delivers them.
    overtaken: BTreeSet<Identity>,
}

impl Identities {
    /// Attributes each stored message to the earliest one with its digest instead, which may be the wrong one. The
    /// trace hashes of scenario format 1 include that attribution.
    pub(crate) fn match_by_digest(&mut self) {
        self.by_digest = Some(BTreeSet::new());
    }

    /// Records a message that `publisher` is about to send.
    pub(crate) fn expect(&mut self, publisher: PublisherId, identity: Identity) {
        if let Some(digests) = &mut self.by_digest {
            digests.insert((identity.payload.digest, identity.batch, identity.sequence));
        } else {
            let outbox = self.outboxes.entry(publisher).or_default();
            outbox.expected.push_back(identity);
        }
    }

    /// Identifies a message that has arrived, and returns the label to use in place of its payload.
    pub(super) fn arrive(&mut self, publisher: Option<PublisherId>, payload: Payload) -> Payload {
        if self.outboxes.is_empty() {
            return payload;
        }
        let outbox = publisher.and_then(|publisher| self.outboxes.get_mut(&publisher));
        let identity = outbox.and_then(|outbox| outbox.take(payload));
        let mut label = payload;
        while self.inside.contains_key(&label) {
            self.spare = self.spare.wrapping_add(1);
            label.digest = self.spare;
        }
        let message = identity.map(|identity| (identity.batch, identity.sequence));
        self.inside.insert(label, Arrival { payload, message });
        label
    }

    /// Identifies a message that has arrived, for a server that needs no label.
    pub fn take(
        &mut self,
        publisher: PublisherId,
        payload: Payload,
    ) -> Option<(BatchNumber, BatchSequence)> {
        let identity = self.outboxes.get_mut(&publisher)?.take(payload)?;
        Some((identity.batch, identity.sequence))
    }

    /// Identifies the stored message with this label.
    pub(super) fn store(&mut self, label: Payload) -> Option<Arrival> {
        let Some(digests) = &mut self.by_digest else {
            return self.inside.remove(&label);
        };
        let first = (label.digest, BatchNumber(0), BatchSequence(0));
        let found @ (digest, batch, sequence) = *digests.range(first..).next()?;
        (digest == label.digest && digests.remove(&found)).then_some(Arrival {
            payload: label,
            message: Some((batch, sequence)),
        })
    }
}

impl Outbox {
    /// A connection keeps the order, so this is the next expected message unless some were lost.
    fn take(&mut self, payload: Payload) -> Option<Identity> {
        let mut expected = self.expected.iter();
        if let Some(lost) = expected.position(|identity| identity.payload == payload) {
            self.overtaken.extend(self.expected.drain(..lost));
            return self.expected.pop_front();
        }
        let first = Identity {
            payload,
            batch: BatchNumber(0),
            sequence: BatchSequence(0),
        };
        let found = *self.overtaken.range(first..).next()?;
        (found.payload == payload && self.overtaken.remove(&found)).then_some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each publisher has one batch, with its own number.
    fn expect(identities: &mut Identities, publisher: u32, sequence: u64, digest: u32) -> Identity {
        let identity = Identity {
            payload: Payload { bytes: 128, digest },
            batch: BatchNumber(publisher),
            sequence: BatchSequence(sequence),
        };
        identities.expect(PublisherId(publisher), identity);
        identity
    }

    fn arrive(identities: &mut Identities, identity: Identity) -> Payload {
        identities.arrive(Some(PublisherId(identity.batch.0)), identity.payload)
    }

    fn store(identities: &mut Identities, label: Payload) -> Option<Identity> {
        let Arrival { payload, message } = identities.store(label)?;
        let (batch, sequence) = message?;
        Some(Identity {
            payload,
            batch,
            sequence,
        })
    }

    #[test]
    fn colliding_messages_may_be_stored_in_any_order() {
        let mut identities = Identities::default();
        let messages = [0, 1, 2].map(|publisher| expect(&mut identities, publisher, 1, 1));
        let foreign = identities.arrive(None, messages[0].payload);
        let labels = messages.map(|message| arrive(&mut identities, message));
        for index in [2, 0, 1] {
            assert_eq!(store(&mut identities, labels[index]), Some(messages[index]));
        }
        assert_eq!(store(&mut identities, foreign), None);
        assert!(identities.inside.is_empty());
    }

    #[test]
    fn lost_message_does_not_lend_its_identity() {
        let mut identities = Identities::default();
        let [lost, second, third] = [(1, 7), (2, 8), (3, 7)]
            .map(|(sequence, digest)| expect(&mut identities, 0, sequence, digest));
        // An earlier connection delivers the first one after all.
        for message in [second, third, lost] {
            let label = arrive(&mut identities, message);
            assert_eq!(store(&mut identities, label), Some(message));
        }
    }
}
