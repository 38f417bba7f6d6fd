//! What the publishers of a run say they did, batch by batch, gathered from their events.
//!
//! `verify` holds it to the stream.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use tidegate_core::machine::Time;
use tidegate_model::event::{BatchNumber, Event, Observer, Outcome, PublisherId};
use tidegate_model::nats::{BatchSequence, GapMode, Operation};
use tidegate_observe::measure::Sequences;

/// At most so many gaps and refused messages are kept of a batch.
const KEPT: usize = 10_000;

/// How often a connection was lost: its client counts, and whoever has a clone reads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Losses(Arc<AtomicU32>);

impl Losses {
    pub(crate) fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn count(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }
}

/// All batches of a run, as their publishers tell them.
#[derive(Debug, Default)]
pub struct History {
    batches: Vec<BatchHistory>,
    /// The batches of each publisher, in order.
    of_publisher: Vec<Vec<BatchNumber>>,
    /// The connection of each publisher, in order; none where nobody counts.
    losses: Vec<Losses>,
    leader_may_be_deposed: bool,
}

/// One batch, as its publisher tells it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchHistory {
    /// Whose it is.
    pub publisher: PublisherId,
    /// Gap mode.
    pub gap: GapMode,
    /// Highest sequence sent that is to be stored.
    pub published: BatchSequence,
    /// Highest sequence that the publisher takes as covered.
    pub acknowledged: BatchSequence,
    /// How it ended; `None` while it has not.
    pub outcome: Option<Outcome>,
    /// Batch count of the PubAck.
    pub counted: Option<BatchSequence>,
    /// Sequences reported missing: first and first that is there again.
    pub gaps: Vec<(BatchSequence, BatchSequence)>,
    /// How many of them, the first, were told before any leader may have been deposed unawares.
    pub(crate) gaps_of_leaders: usize,
    /// Sequences reported as refused.
    pub refused: Vec<BatchSequence>,
    /// The messages that have a PubAck of their own; `None`: none has, as in a batch of any kind.
    pub(crate) acked_singly: Option<Sequences>,
    /// The client does not say which messages it was told to be missing or refused.
    pub vague: bool,
    /// Gaps and errors that it was told of; `u64::MAX`: one of a deposed leader may stand for any number of them.
    pub(crate) reports: u64,
    /// How often its connection had been lost at its newest ack.
    losses: u32,
    /// What was sent as it was lost again.
    sent_at_loss: Option<BatchSequence>,
    /// Sent and not acked when a connection was lost: first, and first beyond. What was told of these may
    /// not have been heard.
    pub(crate) unheard: Vec<(BatchSequence, BatchSequence)>,
}

impl History {
    /// Every batch, by number.
    pub fn batches(&self) -> &[BatchHistory] {
        &self.batches
    }

    /// Batch `index`, from 0, of a publisher.
    pub fn find(&self, publisher: u32, index: u32) -> Option<BatchNumber> {
        let batches = self.of_publisher.get(publisher as usize)?;
        batches.get(index as usize).copied()
    }

    /// A leader stands still or is cut off from now on: gaps that are told later may be those of one that is deposed
    /// and has not heard of it.
    pub(crate) const fn leader_may_be_deposed(&mut self) {
        self.leader_may_be_deposed = true;
    }

    /// The publishers have these connections, in their order.
    pub(crate) fn count_losses(&mut self, losses: Vec<Losses>) {
        self.losses = losses;
    }

    /// How often connections of publishers were lost, each counted once whoever shares it.
    pub(crate) fn lost_connections(&self) -> u64 {
        let mut counted = BTreeSet::new();
        let connections = self.losses.iter();
        let connections = connections.filter(|losses| counted.insert(Arc::as_ptr(&losses.0)));
        connections.map(|losses| u64::from(losses.count())).sum()
    }

    /// How often the connection of a publisher was lost.
    fn losses_of(losses: &[Losses], publisher: PublisherId) -> u32 {
        losses.get(publisher.0 as usize).map_or(0, Losses::count)
    }

    fn published(&mut self, batch: BatchNumber, sequence: BatchSequence) {
        let Some(claim) = self.batches.get_mut(batch.0 as usize) else {
            return;
        };
        if Self::losses_of(&self.losses, claim.publisher) != claim.losses {
            claim.sent_at_loss.get_or_insert(claim.published);
        }
        claim.published = sequence;
    }

    /// An ack up to `sequence`.
    fn acked(&mut self, batch: BatchNumber, sequence: BatchSequence) {
        let Some(claim) = self.batches.get_mut(batch.0 as usize) else {
            return;
        };
        let losses = Self::losses_of(&self.losses, claim.publisher);
        if losses != claim.losses && sequence > claim.acknowledged {
            claim.losses = losses;
            // The first ack that is read behind the loss may have come before it.
            let sent = claim.sent_at_loss.take().unwrap_or(claim.published);
            let unheard = (claim.acknowledged.next(), sent.next());
            claim.unheard.push(unheard);
        }
        claim.acknowledged = claim.acknowledged.max(sequence);
    }

    fn with(&mut self, batch: BatchNumber, change: impl FnOnce(&mut BatchHistory)) {
        if let Some(claim) = self.batches.get_mut(batch.0 as usize) {
            change(claim);
        }
    }

    fn started(&mut self, publisher: PublisherId, batch: BatchNumber, gap: GapMode) {
        debug_assert_eq!(
            batch.0 as usize,
            self.batches.len(),
            "batches start in order"
        );
        self.batches.push(BatchHistory {
            publisher,
            gap,
            published: BatchSequence(0),
            acknowledged: BatchSequence(0),
            outcome: None,
            counted: None,
            gaps: Vec::new(),
            gaps_of_leaders: 0,
            refused: Vec::new(),
            acked_singly: None,
            vague: false,
            reports: 0,
            losses: Self::losses_of(&self.losses, publisher),
            sent_at_loss: None,
            unheard: Vec::new(),
        });
        let index = publisher.0 as usize;
        if self.of_publisher.len() <= index {
            self.of_publisher.resize_with(index + 1, Vec::new);
        }
        self.of_publisher[index].push(batch);
    }
}

impl BatchHistory {
    fn gap(&mut self, expected: BatchSequence, received: BatchSequence, is_of_leader: bool) {
        let reports = if is_of_leader { 1 } else { u64::MAX };
        self.reports = self.reports.saturating_add(reports);
        if expected == BatchSequence(0) || self.gaps.len() == KEPT {
            self.vague = true;
        } else {
            self.gaps.push((expected, received));
            if is_of_leader {
                self.gaps_of_leaders = self.gaps.len();
            }
        }
    }

    fn refused(&mut self, sequence: BatchSequence) {
        self.reports = self.reports.saturating_add(1);
        if sequence == BatchSequence(0) || self.refused.len() == KEPT {
            self.vague = true;
        } else {
            self.refused.push(sequence);
        }
    }
}

impl Observer for History {
    fn see(&mut self, _: Time, event: &Event) {
        match *event {
            Event::Published {
                batch,
                operation: Operation::Start | Operation::Append | Operation::Commit,
                sequence,
                ..
            } => self.published(batch, sequence),
            Event::AckSeen {
                batch, sequence, ..
            } => self.acked(batch, sequence),
            Event::BatchStarted {
                publisher,
                batch,
                gap,
                ..
            } => self.started(publisher, batch, gap),
            Event::GapSeen {
                batch,
                expected,
                received,
            } => {
                let is_of_leader = !self.leader_may_be_deposed;
                self.with(batch, |claim| claim.gap(expected, received, is_of_leader));
            }
            Event::ErrorSeen {
                batch, sequence, ..
            } => self.with(batch, |claim| claim.refused(sequence)),
            Event::MessageAckSeen {
                batch, sequence, ..
            } => self.with(batch, |claim| {
                claim.acknowledged = claim.acknowledged.max(sequence);
                let acked = claim.acked_singly.get_or_insert_default();
                acked.take(sequence.0);
            }),
            Event::PubAckSeen { batch, count, .. } => {
                self.with(batch, |claim| claim.counted = Some(count));
            }
            Event::BatchEnded {
                batch,
                outcome,
                acknowledged,
                ..
            } => {
                // The window of a publisher may cover refused messages, too; only a PubAck brings news.
                if matches!(outcome, Outcome::Committed | Outcome::EndedByServer) {
                    self.acked(batch, acknowledged);
                }
                self.with(batch, |claim| claim.outcome = Some(outcome));
            }
            // told by no client, or of no interest here
            _ => {}
        }
    }
}
