//! Places the events that only the read-back reveals: which messages were stored, deduplicated or lost.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::audit;
use super::delivery::{Content, Delivery, Fate, Sent};
use super::matching::{Candidate, fill_sequences, match_messages};
use super::read_back::Contents;
use super::removal::{Interference, Missing};
use super::review::{Doubt, Review};
use tidegate_core::machine::Time;
use tidegate_model::event::{BatchNumber, DropCause, Event};
use tidegate_model::nats::ack::{Gap, PubAck};
use tidegate_model::nats::{BatchSequence, StreamSequence};
use tidegate_observe::judge::Violation;
use tidegate_sim::backend::Mark;

/// How far each stream had stored at one place in the log.
pub(super) struct Checkpoint {
    pub(super) mark: Mark,
    pub(super) last_sequences: Vec<u64>,
}

/// A message that a stream stored.
#[derive(Clone, Copy)]
struct Stored {
    delivery: usize,
    stream: usize,
    sequence: u64,
    /// Whether the read-back proves which of the stream's sequences it has.
    is_exact: bool,
}

/// The messages that were delivered to one stream, and the accepted ones that it lacks.
struct Absent<'a> {
    stream: usize,
    own: &'a [usize],
    missing: &'a [usize],
    found: &'a BTreeSet<usize>,
}

/// What the run has recorded.
pub(super) struct Record {
    pub(super) deliveries: Vec<Delivery>,
    pub(super) checkpoints: Vec<Checkpoint>,
    /// The replies that raised each batch's acknowledged sequence, in order.
    coverage: BTreeMap<BatchNumber, Vec<(BatchSequence, Mark)>>,
    /// The batch sequences that gap reports call lost.
    gaps: BTreeMap<BatchNumber, Vec<Range<BatchSequence>>>,
    /// The stream sequence in each batch's first PubAck.
    final_sequences: BTreeMap<BatchNumber, StreamSequence>,
    /// By their hashes, the subjects of fast batches that none of the scenario's streams captures.
    pub(super) other_subjects: BTreeMap<u64, String>,
    pub(super) interference: Interference,
    /// That of the scenario's streams.
    duplicate_window: Time,
}

impl Record {
    pub(super) fn new(duplicate_window: Time) -> Self {
        Self {
            deliveries: Vec::new(),
            checkpoints: Vec::new(),
            coverage: BTreeMap::new(),
            gaps: BTreeMap::new(),
            final_sequences: BTreeMap::new(),
            other_subjects: BTreeMap::new(),
            interference: Interference::default(),
            duplicate_window,
        }
    }

    /// Records that a reply at `mark` covers a batch up to `sequence`.
    pub(super) fn covered(&mut self, batch: BatchNumber, sequence: BatchSequence, mark: Mark) {
        let replies = self.coverage.entry(batch).or_default();
        if replies.last().is_none_or(|(last, _)| *last < sequence) {
            replies.push((sequence, mark));
        }
    }

    pub(super) fn reported(&mut self, batch: BatchNumber, gap: Gap) {
        self.gaps
            .entry(batch)
            .or_default()
            .push(gap.expected..gap.received);
    }

    /// Whether a reply says that a message was stored. `committed` are the IDs of the atomic batches with a PubAck.
    fn is_promised(&self, delivery: &Delivery, committed: &BTreeSet<u64>) -> bool {
        let (Some(_), Some((batch, sequence))) = (delivery.sent.key, delivery.sent.identity) else {
            let batch_id = delivery.sent.content.batch_id;
            return delivery.acknowledged_as.is_some()
                || batch_id.is_some_and(|id| committed.contains(&id));
        };
        let covered = self.coverage.get(&batch).and_then(|replies| replies.last());
        let mut gaps = self.gaps.get(&batch).into_iter().flatten();
        covered.is_some_and(|(covered, _)| sequence <= *covered)
            && !gaps.any(|gap| gap.contains(&sequence))
    }

    pub(super) fn ended(&mut self, batch: BatchNumber, ack: PubAck, mark: Mark) {
        self.covered(batch, ack.count.unwrap_or_default(), mark);
        self.final_sequences.entry(batch).or_insert(ack.sequence);
    }

    /// The events and their places. Of those in one place, duplicates come first, as on a replicated stream.
    pub(super) fn events(
        &mut self,
        contents: &[Contents],
        end: Mark,
        review: &mut Review,
    ) -> Vec<(Mark, Event)> {
        self.deliveries.sort_by_key(|delivery| delivery.arrival);
        // The last list is of the deliveries whose stream no longer has their subject.
        let mut by_stream = vec![Vec::new(); contents.len() + 1];
        for (index, delivery) in self.deliveries.iter().enumerate() {
            by_stream[self
                .stream_of(&delivery.sent, contents)
                .unwrap_or(contents.len())]
            .push(index);
        }
        let (mut duplicates, mut stored) = (Vec::new(), Vec::new());
        for (stream, delivered) in by_stream.iter().enumerate() {
            let is_message = |index: &usize| self.deliveries[*index].sent.is_message();
            let own: Vec<usize> = delivered.iter().copied().filter(is_message).collect();
            let contents = contents.get(stream);
            let mut found = contents.map_or_else(Vec::new, |contents| {
                self.find_stored(stream, &own, contents)
            });
            if let Some(contents) = contents {
                review.add_violations(
                    self.unpublished(contents, &own, &found)
                        .into_iter()
                        .collect(),
                );
            }
            let is_found: BTreeSet<usize> = found.iter().map(|stored| stored.delivery).collect();
            let (repeated, missing) = self.classify(&own, &is_found, contents);
            let absent = Absent {
                stream,
                own: &own,
                missing: &missing,
                found: &is_found,
            };
            let removed = match contents
                .filter(|contents| !self.interference.deleted().contains(&contents.name))
            {
                Some(contents) => {
                    review.add_violations(self.audit(contents, delivered));
                    let removed = self.explain(&absent, contents, review);
                    self.in_batch_order(&removed, &found, contents)
                }
                None if contents.is_none() && !self.may_have_had_stream(&missing) => Vec::new(),
                None => {
                    review.doubt(self.batches_of(&missing), Doubt::Deleted);
                    missing.iter().map(|delivery| (*delivery, 0)).collect()
                }
            };
            found.extend(removed.into_iter().map(|(delivery, sequence)| Stored {
                delivery,
                stream,
                sequence,
                is_exact: false,
            }));
            found.sort_by_key(|stored| stored.sequence);
            duplicates.extend(repeated);
            stored.extend(found);
        }
        let mut events: Vec<_> = duplicates
            .into_iter()
            .filter_map(|index| self.deduplicated(index))
            .collect();
        events.extend(self.stored_events(&stored, end));
        let is_stored: BTreeSet<usize> = stored.iter().map(|stored| stored.delivery).collect();
        for (index, delivery) in self.deliveries.iter().enumerate() {
            if delivery.fate == Fate::Travelling
                && !is_stored.contains(&index)
                && let Some(event) = delivery.sent.dropped(DropCause::NoLeader)
            {
                events.push((delivery.arrival, event));
            }
        }
        events
    }

    /// The index of the stream that a frame was for, unless a client has taken its subject from that stream.
    fn stream_of(&self, sent: &Sent, contents: &[Contents]) -> Option<usize> {
        let Some(subject) = self.other_subjects.get(&sent.content.subject) else {
            return sent.stream;
        };
        let captured = contents
            .iter()
            .position(|contents| contents.rules.captures(subject));
        // A mapping may lead any other subject to the first stream.
        captured.or_else(|| (!self.interference.has_changed_streams()).then_some(0))
    }

    /// Whether messages whose subject no stream has now may have been stored in one.
    fn may_have_had_stream(&self, deliveries: &[usize]) -> bool {
        let is_acknowledged = |index: &usize| self.deliveries[*index].acknowledged_as.is_some();
        self.interference.has_changed_streams() || deliveries.iter().any(is_acknowledged)
    }

    fn batches_of(&self, deliveries: &[usize]) -> Vec<BatchNumber> {
        let identities = deliveries
            .iter()
            .filter_map(|index| self.deliveries[*index].sent.identity);
        identities.map(|(batch, _)| batch).collect()
    }

    fn largest_payload(&self, deliveries: &[usize]) -> u64 {
        let sizes = deliveries
            .iter()
            .map(|index| self.deliveries[*index].sent.payload.bytes);
        sizes.max().unwrap_or(0).into()
    }

    /// The first message on a published subject that no frame of its own accounts for. The judges find the copies within
    /// fast batches, and only those are followed outside the scenario's streams.
    fn unpublished(
        &self,
        contents: &Contents,
        own: &[usize],
        found: &[Stored],
    ) -> Option<Violation> {
        let followed = own.iter().map(|index| &self.deliveries[*index].sent);
        let subjects: BTreeSet<u64> = followed
            .filter(|sent| sent.stream.is_some())
            .map(|sent| sent.content.subject)
            .collect();
        let mut seen = BTreeSet::new();
        let accounted = found
            .iter()
            .filter(|stored| {
                self.deliveries[stored.delivery].sent.key.is_some() || seen.insert(stored.delivery)
            })
            .map(|stored| stored.sequence);
        audit::unpublished_message(contents, &subjects, &accounted.collect())
    }

    fn audit(&self, contents: &Contents, delivered: &[usize]) -> Vec<Violation> {
        if !contents.is_known {
            return audit::unresponsive(contents).into_iter().collect();
        }
        let removed = self
            .interference
            .explained_sequences(contents, self.largest_payload(delivered));
        let deliveries = delivered.iter().map(|index| &self.deliveries[*index]);
        let remembered = deliveries.filter(|delivery| {
            !self
                .interference
                .may_have_forgotten(contents, delivery.arrival.at)
        });
        let mut violations = vec![audit::false_pub_ack(
            contents,
            remembered,
            &removed.into_iter().collect(),
        )];
        // An update may have changed the duplicate window.
        if !self.interference.has_changed_streams() {
            violations.push(audit::repeated_message_id(contents));
        }
        violations.push(audit::diverged_replica(
            contents,
            self.interference.removes_in_step(contents),
        ));
        violations.push(audit::unresponsive(contents));
        violations.into_iter().flatten().collect()
    }

    /// The missing messages that the stream has removed, with their sequences. `review` learns about the others.
    fn explain(
        &self,
        absent: &Absent<'_>,
        contents: &Contents,
        review: &mut Review,
    ) -> Vec<(usize, u64)> {
        if !contents.is_known {
            review.doubt(self.batches_of(absent.own), Doubt::NoLeader);
            return Vec::new();
        }
        let acknowledged = self
            .deliveries
            .iter()
            .filter(|delivery| delivery.acknowledged_as.is_some());
        let committed = acknowledged
            .filter_map(|delivery| delivery.sent.content.batch_id)
            .collect();
        // A copy of a lost frame may have been stored.
        let stored: BTreeSet<_> = absent
            .found
            .iter()
            .map(|index| self.deliveries[*index].sent.identity)
            .collect();
        let describe = |index: &usize| {
            let delivery = &self.deliveries[*index];
            let is_copy = delivery.sent.is_in_batch() && stored.contains(&delivery.sent.identity);
            Missing {
                index: *index,
                delivery,
                is_promised: !is_copy && self.is_promised(delivery, &committed),
            }
        };
        let missing: Vec<_> = absent.missing.iter().map(describe).collect();
        let subjects = absent
            .own
            .iter()
            .map(|index| self.deliveries[*index].sent.content.subject)
            .collect();
        let removals = self.interference.removals(
            contents,
            &missing,
            &subjects,
            self.largest_payload(absent.own),
        );
        if removals.is_uncertain {
            review.doubt(self.batches_of(absent.missing), Doubt::Removed);
            return removals.stored;
        }
        let is_removed: BTreeSet<usize> = removals.stored.iter().map(|(index, _)| *index).collect();
        let lost: Vec<usize> = absent
            .missing
            .iter()
            .copied()
            .filter(|index| !is_removed.contains(index))
            .collect();
        review.doubt(
            self.batches_of(&self.indistinguishable(absent.own, &lost)),
            Doubt::Ambiguous,
        );
        for Missing {
            delivery,
            is_promised,
            ..
        } in lost.iter().map(describe)
        {
            let (Some((batch, sequence)), at) = (delivery.sent.identity, delivery.arrival.at)
            else {
                continue;
            };
            let is_fast = delivery.sent.key.is_some();
            if self.interference.may_have_forgotten(contents, at) {
                review.mark_forgotten(batch);
            } else if delivery.sent.is_in_batch() && is_promised {
                review.accuse(batch, at, format!("message {sequence} is not in the stream, although an ack covers it and no gap report does"));
            } else if is_fast && absent.stream == 0 {
                review.mark_unstored(batch, at);
            }
        }
        removals.stored
    }

    /// Exchanges the sequences of `removed` messages, so that each lies between the `found` ones of its batch. The order
    /// in which several batches were stored at one instant is not known otherwise.
    fn in_batch_order(
        &self,
        removed: &[(usize, u64)],
        found: &[Stored],
        contents: &Contents,
    ) -> Vec<(usize, u64)> {
        let identity = |index: usize| self.deliveries[index].sent.identity;
        let known: BTreeMap<_, u64> = found
            .iter()
            .filter_map(|stored| Some((identity(stored.delivery)?, stored.sequence)))
            .collect();
        let bounds = |index: usize| {
            let at = self.deliveries[index].arrival.at;
            let later = contents
                .messages
                .partition_point(|message| message.at <= at);
            let end = contents.messages.get(later);
            let mut bounds = 0..end.map_or(u64::MAX, |message| message.sequence);
            if let Some(own @ (batch, _)) = identity(index) {
                let of_batch = |((other, _), sequence): (&(BatchNumber, BatchSequence), &u64)| {
                    (*other == batch).then_some(*sequence)
                };
                bounds.start = known
                    .range(..own)
                    .next_back()
                    .and_then(of_batch)
                    .unwrap_or(0);
                let next = known.range(own..).next().and_then(of_batch);
                bounds.end = bounds.end.min(next.unwrap_or(u64::MAX));
            }
            bounds
        };
        let bounds: Vec<_> = removed.iter().map(|(index, _)| bounds(*index)).collect();
        let sequences: Vec<u64> = removed.iter().map(|(_, sequence)| *sequence).collect();
        let places = fill_sequences(&bounds, &sequences).into_iter();
        places
            .map(|place| removed[place].0)
            .zip(sequences)
            .collect()
    }

    fn find_stored(&self, stream: usize, own: &[usize], contents: &Contents) -> Vec<Stored> {
        let deliveries = own.iter().map(|index| &self.deliveries[*index]);
        let candidates: Vec<Candidate> = deliveries
            .clone()
            .map(|delivery| Candidate {
                content: delivery.sent.content,
                arrived_at: delivery.arrival.at,
                is_timed: delivery.sent.key.is_some(),
                is_expected: delivery.fate == Fate::Accepted,
            })
            .collect();
        // Equal messages of several batches may have been stored in either order.
        let mut owners: BTreeMap<Content, BTreeSet<Option<BatchNumber>>> = BTreeMap::new();
        for Delivery { sent, .. } in deliveries {
            owners
                .entry(sent.content)
                .or_default()
                .insert(sent.identity.map(|(batch, _)| batch));
        }
        let matched = match_messages(
            &candidates,
            &contents.messages,
            !contents.rules.allow_msg_counter,
        )
        .into_iter()
        .zip(&contents.messages);
        let stored = matched.filter_map(|(candidate, message)| {
            Some(Stored {
                delivery: own[candidate?],
                stream,
                sequence: message.sequence,
                is_exact: owners[&candidates[candidate?].content].len() == 1,
            })
        });
        stored.collect()
    }

    /// The messages outside fast batches that equal a missing one with another identity. Their arrival at the leader
    /// is not followed, so nothing tells which of them was lost.
    fn indistinguishable(&self, own: &[usize], missing: &[usize]) -> Vec<usize> {
        let sent = |index: &usize| &self.deliveries[*index].sent;
        let mut lost: BTreeMap<Content, BTreeSet<_>> = BTreeMap::new();
        for sent in missing.iter().map(sent).filter(|sent| sent.key.is_none()) {
            lost.entry(sent.content).or_default().insert(sent.identity);
        }
        let equals_a_lost_one = |index: &usize| {
            let identities = lost.get(&sent(index).content);
            identities.is_some_and(|identities| !identities.contains(&sent(index).identity))
        };
        own.iter().copied().filter(equals_a_lost_one).collect()
    }

    /// Splits the accepted messages that a stream lacks into the duplicates of an earlier message ID, and the others.
    fn classify(
        &self,
        own: &[usize],
        is_found: &BTreeSet<usize>,
        contents: Option<&Contents>,
    ) -> (Vec<usize>, Vec<usize>) {
        let window = match contents.map(|contents| contents.rules.duplicate_window) {
            Some(nanoseconds @ 1..) => Time::from_nanos(nanoseconds),
            _ => self.duplicate_window,
        };
        let (mut repeated, mut missing, mut first_seen) = (Vec::new(), Vec::new(), BTreeMap::new());
        // Of the messages that arrive at one instant, the one that was stored came first.
        let mut ordered = own.to_vec();
        ordered.sort_by_key(|index| {
            (
                self.deliveries[*index].arrival.at,
                !is_found.contains(index),
            )
        });
        for index in &ordered {
            let Delivery {
                sent,
                arrival,
                fate,
                ..
            } = self.deliveries[*index];
            let is_stored = is_found.contains(index);
            if fate != Fate::Accepted && !is_stored {
                continue;
            }
            // A stream rejects an atomic batch with a duplicate, and keeps no ID of a batch that failed.
            if sent.atomic.is_some() && !is_stored {
                missing.push(*index);
                continue;
            }
            let earlier = sent.content.message_id.and_then(|id| first_seen.get(&id));
            let is_duplicate = earlier.is_some_and(|at: &Time| arrival.at < *at + window);
            if is_duplicate && !is_stored {
                repeated.push(*index);
                continue;
            }
            if let Some(id) = sent.content.message_id {
                first_seen.insert(id, arrival.at);
            }
            if !is_stored {
                missing.push(*index);
            }
        }
        (repeated, missing)
    }

    fn deduplicated(&self, index: usize) -> Option<(Mark, Event)> {
        let delivery = &self.deliveries[index];
        let (batch, sequence) = delivery.sent.identity?;
        Some((delivery.arrival, Event::Deduplicated { batch, sequence }))
    }

    /// The events for `stored`, which is in the order of each stream. So are the events of each batch.
    fn stored_events(&self, stored: &[Stored], end: Mark) -> Vec<(Mark, Event)> {
        let batch_of = |stored: &Stored| {
            self.deliveries[stored.delivery]
                .sent
                .identity
                .map(|(batch, _)| batch)
        };
        let last_of_batch: BTreeMap<_, _> = stored
            .iter()
            .map(|stored| (batch_of(stored), stored.sequence))
            .collect();
        let mut latest: BTreeMap<BatchNumber, Mark> = BTreeMap::new();
        let mut events = Vec::new();
        for stored in stored {
            let delivery = &self.deliveries[stored.delivery];
            let Some((batch, sequence)) = delivery.sent.identity else {
                continue;
            };
            let mark = self.place(stored, batch, sequence, end);
            let mark = *latest
                .entry(batch)
                .and_modify(|latest| *latest = mark.max(*latest))
                .or_insert(mark);
            // Where the read-back cannot contradict a PubAck, the PubAck is believed.
            let is_believed = !stored.is_exact && last_of_batch[&Some(batch)] == stored.sequence;
            let reported = self.final_sequences.get(&batch).filter(|_| is_believed);
            let event = Event::Stored {
                batch,
                bytes: delivery.sent.payload.bytes,
                digest: delivery.sent.payload.digest,
                sequence,
                stream_sequence: reported.copied().unwrap_or(StreamSequence(stored.sequence)),
            };
            events.push((mark, event));
        }
        events
    }

    /// A message counts as stored on arrival, unless the next checkpoint lacks it. It then counts from the first
    /// checkpoint or reply that has it.
    fn place(
        &self,
        stored: &Stored,
        batch: BatchNumber,
        sequence: BatchSequence,
        end: Mark,
    ) -> Mark {
        let delivery = &self.deliveries[stored.delivery];
        // Checkpoints cover only the scenario's streams.
        let lacks_it = |checkpoint: &Checkpoint| {
            let last = checkpoint.last_sequences.get(stored.stream);
            last.is_some_and(|last| *last < stored.sequence)
        };
        let later = &self.checkpoints[self
            .checkpoints
            .partition_point(|checkpoint| checkpoint.mark < delivery.arrival)..];
        if delivery.sent.key.is_none() || !later.first().is_some_and(lacks_it) {
            return delivery.arrival;
        }
        let checkpoint = later
            .get(later.partition_point(lacks_it))
            .map_or(end, |checkpoint| checkpoint.mark);
        let replies = self.coverage.get(&batch).map_or(&[][..], Vec::as_slice);
        let reply = replies.get(replies.partition_point(|(covered, _)| *covered < sequence));
        reply
            .map_or(checkpoint, |(_, mark)| checkpoint.min(*mark))
            .max(delivery.arrival)
    }
}
