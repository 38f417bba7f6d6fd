//! Derives the client events of a program's atomic batches from its frames, for `--exec` in every command.
//!
//! A batch has no inbox of its own, so the wire does not show when a program gives up on one. Each batch therefore
//! keeps the best evidence of its end, and the ends become events only after the run.

mod batch;
mod retries;

use std::collections::{BTreeMap, BTreeSet};

use self::batch::Batch;
use self::retries::Identity;
pub use self::retries::RetryReview;
pub(crate) use self::retries::identity_of;
use crate::plain_traffic::PlainTraffic;
use crate::program::CallResult;
use crate::wire::backend::Mark;
use tidegate_core::machine::Time;
use tidegate_driver::client::{AtomicFrame, read_atomic_reply};
use tidegate_model::batch::atomic::publisher::AtomicReply;
use tidegate_model::event::{BatchNumber, Event, Outcome, PublisherId};
use tidegate_model::nats::wire::{Message, Publish, Token};
use tidegate_model::nats::{BatchSequence, GapMode};
use tidegate_scenario::{Commit, Publishers};

/// The atomic batches of one program.
pub(crate) struct AtomicTraffic {
    ack_timeout: Time,
    /// The number of batches that the scenario asks for.
    planned: u32,
    /// The outcome of a batch that the program leaves without a commit.
    uncommitted: Outcome,
    batches: Vec<Batch>,
    /// Indexes into `batches`: by ID, and of those that the program has not left.
    by_id: BTreeMap<String, usize>,
    active: BTreeSet<usize>,
    /// The batch and sequence of each frame that awaits a reply, by its reply subject.
    requests: BTreeMap<Token, (usize, BatchSequence)>,
    /// The messages that were published in another way, each with the batch before it.
    unbatched: PlainTraffic<(Identity, BatchNumber)>,
    connection: Connection,
}

/// While a client has no connection it buffers frames, whose calls may fail before they leave.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Connection {
    Up,
    Broken,
    /// The first frames since it broke left at this time, and may be from that buffer.
    Flushed(Time),
}

impl AtomicTraffic {
    pub(crate) const fn new(group: &Publishers) -> Self {
        Self {
            ack_timeout: group.ack_timeout.0,
            planned: group.batches,
            uncommitted: match group.commit {
                Commit::None => Outcome::Abandoned,
                Commit::Eob | Commit::Message => Outcome::ClientError,
            },
            batches: Vec::new(),
            by_id: BTreeMap::new(),
            active: BTreeSet::new(),
            requests: BTreeMap::new(),
            unbatched: PlainTraffic::new(),
            connection: Connection::Up,
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// The latest batch with this ID.
    pub(crate) fn number_of(&self, id: &str) -> Option<BatchNumber> {
        self.by_id.get(id).map(|&index| self.batches[index].number)
    }

    /// The batch that started last.
    pub(crate) fn latest(&self) -> Option<BatchNumber> {
        self.batches.last().map(|batch| batch.number)
    }

    /// Whether `frame` is the first of a batch, which must then be [opened](Self::open). An ID may be used again.
    pub(crate) fn starts_batch(&self, frame: &AtomicFrame) -> bool {
        let known = self.by_id.get(&frame.id);
        known.is_none_or(|&index| frame.sequence.0 == 1 && self.batches[index].cannot_restart())
    }

    /// Records the start of a batch, which may be the retry of an earlier one.
    pub(crate) fn open(
        &mut self,
        now: Mark,
        publisher: PublisherId,
        number: BatchNumber,
        id: &str,
        publish: &Publish,
    ) -> Event {
        let first = identity_of(publish);
        self.active
            .retain(|&index| !self.batches[index].supersede(now, first));
        self.by_id.insert(id.to_owned(), self.batches.len());
        self.batches.push(Batch::new(publisher, number, now));
        Event::BatchStarted {
            publisher,
            batch: number,
            flow: 0,
            outstanding_acks: 0,
            gap: GapMode::Fail,
        }
    }

    /// The events for a frame of an open batch.
    pub(crate) fn sent(&mut self, now: Mark, frame: &AtomicFrame, publish: &Publish) -> Vec<Event> {
        let Some(&index) = self.by_id.get(&frame.id) else {
            return Vec::new();
        };
        if let Some(reply) = &publish.reply {
            self.requests.insert(reply.clone(), (index, frame.sequence));
        }
        self.active.insert(index);
        self.connection = match self.connection {
            Connection::Broken => Connection::Flushed(now.at),
            Connection::Flushed(at) if at == now.at => self.connection,
            Connection::Flushed(_) | Connection::Up => Connection::Up,
        };
        self.batches[index].is_cut_off |= self.connection != Connection::Up;
        self.batches[index].send(now, frame, publish)
    }

    /// Records a message outside the atomic batches, with which the program may recover from a failed one.
    pub(crate) fn sent_otherwise(&mut self, publish: &Publish) {
        let Some(latest) = self.latest() else {
            return;
        };
        if let Some(reply) = &publish.reply {
            self.requests.remove(reply);
        }
        self.unbatched.sent(publish, (identity_of(publish), latest));
    }

    /// The event for a message that is about to reach the program, if it answers a frame of a batch.
    pub(crate) fn received(&mut self, now: Mark, message: &Message) -> Option<Event> {
        self.unbatched.received(message);
        let &(index, sequence) = self.requests.get(&message.subject)?;
        let reply = read_atomic_reply(message)?;
        // Some clients use one reply subject for a whole batch.
        if reply != AtomicReply::Empty {
            self.requests.remove(&message.subject);
        }
        self.batches[index].receive(now, sequence, reply)
    }

    /// Records the result of a call on the batch with its ID, or else on the latest.
    pub(crate) fn returned(&mut self, now: Mark, result: &CallResult) {
        let batch = match &result.batch {
            Some(id) => self.by_id.get(id).map(|&index| &mut self.batches[index]),
            None => self.batches.last_mut(),
        };
        if let Some(batch) = batch {
            batch.returned(now, result);
        }
    }

    /// Records that a connection broke.
    pub(crate) fn disconnected(&mut self) {
        self.connection = Connection::Broken;
        for &index in &self.active {
            self.batches[index].is_cut_off = true;
        }
    }

    /// Ends the open batches, because the program is gone. If it `hangs`, the run ended while it was connected.
    pub(crate) fn end(&mut self, now: Mark, hangs: bool) {
        for batch in &mut self.batches {
            batch.leave(now, hangs, self.uncommitted);
        }
    }

    /// The events that end the batches, with their places in the log.
    pub(crate) fn endings(&self) -> impl Iterator<Item = (Mark, Event)> + '_ {
        self.batches.iter().filter_map(Batch::final_event)
    }
}
