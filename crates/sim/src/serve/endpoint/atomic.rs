//! Follows atomic batches: it selects their frames for faults, and observes those of external publishers.
//!
//! Their frames add no server events to a run without faults, except for the stored messages.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::ServerEndpoint;
use crate::atomic_traffic::{AtomicTraffic, RetryReview};
use crate::serve::links::InFlight;
use crate::wire::backend::Mark;
use tidegate_core::machine::Time;
use tidegate_driver::client::AtomicFrame;
use tidegate_model::event::{BatchNumber, Event};
use tidegate_model::nats::wire::{self, Decoder, Limits, ServerFrame};
use tidegate_model::nats::{BatchSequence, Operation};
use tidegate_model::server::Input;
use tidegate_model::server::message::{
    AtomicFact, BatchHandle, ConnectionId, Fact, Publish, ReplyTo,
};
use tidegate_scenario::Publishers;

/// How many requests are remembered. Far fewer await a reply, because a server has at most 1,000 open batches.
const MAX_REQUESTS: usize = 1 << 16;

#[derive(Default)]
pub(super) struct Atomic {
    /// The batch and sequence of the latest frames with a reply subject, by its tag.
    requests: BTreeMap<u64, (BatchHandle, BatchSequence)>,
    /// Present while publishers are observed.
    observed: Option<Observed>,
}

struct Observed {
    traffic: AtomicTraffic,
    /// The number of fast and atomic batches so far.
    opened: Rc<Cell<u32>>,
    stored: BTreeSet<BatchNumber>,
    /// A stream lost messages that it had stored, so `stored` proves nothing.
    is_uncertain: bool,
}

/// A frame of an atomic batch, or the reply to one.
pub(super) struct Frame {
    pub(super) batch: BatchNumber,
    /// `None` for a reply.
    pub(super) operation: Option<Operation>,
    pub(super) sequence: BatchSequence,
}

impl ServerEndpoint {
    /// Also emits client-side events for atomic batches, whose publisher has the settings of `group`. Call this after
    /// [`ServerEndpoint::observe_publishers`].
    #[doc(hidden)]
    pub fn observe_atomic_batches(&mut self, group: &Publishers) {
        if self.faults.select_atomic_frames() {
            self.atomic.observed = Some(Observed {
                traffic: AtomicTraffic::new(group),
                opened: self.traffic.opened(),
                stored: BTreeSet::new(),
                is_uncertain: false,
            });
        }
    }

    /// What the observed publishers did wrong after an atomic batch had failed. They claim that every batch is stored
    /// if their command `has_succeeded`.
    #[doc(hidden)]
    pub fn review_atomic_retries(&self, has_succeeded: bool) -> RetryReview {
        let Some(observed) = &self.atomic.observed else {
            return RetryReview::default();
        };
        let is_stored = |batch| observed.stored.contains(&batch);
        let is_stored = (!observed.is_uncertain).then_some(is_stored);
        observed.traffic.review(is_stored, has_succeeded)
    }

    pub(super) fn has_failed_atomic_batch(&self) -> bool {
        let observed = self.atomic.observed.as_ref();
        observed.is_some_and(|observed| observed.traffic.explains_failure())
    }

    /// The operation of an atomic batch's frame. Remembers the frame if it will get a reply.
    pub(super) fn accept_atomic(&mut self, publish: &Publish) -> Option<Operation> {
        let member = publish.control.membership()?;
        if !self.faults.select_atomic_frames() {
            return None;
        }
        if let Some(to) = publish.reply {
            let requests = &mut self.atomic.requests;
            if requests.len() >= MAX_REQUESTS {
                requests.pop_first();
            }
            requests.insert(to.tag, (member.batch, member.sequence));
        }
        Some(member.operation())
    }

    /// Whether a reply answers a frame of an atomic batch.
    pub(super) fn answers_atomic(&self, to: ReplyTo) -> bool {
        self.atomic.requests.contains_key(&to.tag)
    }

    /// Describes a frame in flight if it belongs to an atomic batch.
    pub(super) fn atomic_frame(&mut self, late: &InFlight) -> Option<Frame> {
        match late {
            InFlight::Up(_, Input::Publish(_, publish)) => self.atomic_request(publish),
            InFlight::Down(to, _) => self.atomic_reply(*to),
            InFlight::Up(..) | InFlight::Answer(..) => None,
        }
    }

    pub(super) fn atomic_request(&mut self, publish: &Publish) -> Option<Frame> {
        let member = publish.control.membership()?;
        Some(Frame {
            batch: self.atomic_number(member.batch)?,
            operation: Some(member.operation()),
            sequence: member.sequence,
        })
    }

    pub(super) fn atomic_reply(&mut self, to: ReplyTo) -> Option<Frame> {
        let (handle, sequence) = *self.atomic.requests.get(&to.tag)?;
        Some(Frame {
            batch: self.atomic_number(handle)?,
            operation: None,
            sequence,
        })
    }

    /// Emits the event for a stored message that only its batch headers identify, such as that of a program.
    pub(super) fn emit_atomic_stored(&mut self, fact: &Fact) {
        let Fact::Atomic(AtomicFact::Stored {
            batch,
            sequence,
            stream_sequence,
            payload,
            ..
        }) = *fact
        else {
            return;
        };
        let Some(batch) = self.atomic_number(batch) else {
            return;
        };
        if let Some(observed) = &mut self.atomic.observed {
            observed.stored.insert(batch);
        }
        // The tally counts these messages apart from those of fast batches.
        self.emit_uncounted(&Event::Stored {
            batch,
            bytes: payload.bytes,
            digest: payload.digest,
            sequence,
            stream_sequence,
        });
    }

    pub(super) const fn observe_rewind(&mut self) {
        if let Some(observed) = &mut self.atomic.observed {
            observed.is_uncertain = true;
        }
    }

    /// Derives the events for a message of an observed publisher.
    pub(super) fn observe_atomic_publish(&mut self, id: ConnectionId, publish: &wire::Publish) {
        let Some(observed) = &mut self.atomic.observed else {
            return;
        };
        let Some(frame) = AtomicFrame::of(publish) else {
            return observed.traffic.sent_otherwise(publish);
        };
        let (now, publisher) = (mark(self.now), self.publisher(id));
        let Some(Observed {
            traffic, opened, ..
        }) = &mut self.atomic.observed
        else {
            return;
        };
        let mut events = Vec::new();
        if traffic.starts_batch(&frame) {
            let number = BatchNumber(opened.replace(opened.get() + 1));
            events.push(traffic.open(now, publisher, number, &frame.id, publish));
        }
        events.extend(traffic.sent(now, &frame, publish));
        events.iter().for_each(|event| self.emit(event));
    }

    /// Derives the events for the replies in a connection's output, which holds whole frames. The front end answers
    /// some requests by itself, so only the bytes show them all.
    pub(super) fn observe_atomic_replies(&mut self, output: &[u8]) {
        let observed = self.atomic.observed.as_mut();
        let Some(observed) = observed.filter(|observed| !observed.traffic.is_empty()) else {
            return;
        };
        let mut decoder = Decoder::<ServerFrame>::new(Limits::default());
        decoder.push(output);
        let mut events = Vec::new();
        while let Ok(Some(frame)) = decoder.next_frame() {
            if let ServerFrame::Message(message) = frame {
                events.extend(observed.traffic.received(mark(self.now), &message));
            }
        }
        events.iter().for_each(|event| self.emit(event));
    }

    /// Records that the server has reset a connection.
    pub(super) fn observe_reset(&mut self) {
        if let Some(observed) = &mut self.atomic.observed {
            observed.traffic.disconnected();
        }
    }

    /// Ends the observed batches, because their publishers are gone.
    pub(super) fn end_atomic_batches(&mut self) {
        let Some(observed) = &mut self.atomic.observed else {
            return;
        };
        observed.traffic.end(mark(self.now), false);
        let events: Vec<Event> = observed.traffic.endings().map(|(_, event)| event).collect();
        events.iter().for_each(|event| self.emit(event));
    }

    /// An ID may be used again, so unlike that of a fast batch this number is not cached.
    fn atomic_number(&mut self, handle: BatchHandle) -> Option<BatchNumber> {
        let id = self.front.batch_id(handle)?;
        match &self.atomic.observed {
            Some(observed) => observed.traffic.number_of(id),
            None if self.faults.select_atomic_frames() && self.requests.is_none() => {
                Some((self.numbering)(handle, id))
            }
            None => None,
        }
    }
}

/// The endpoint keeps no log, so a place in it is only a time.
const fn mark(now: Time) -> Mark {
    Mark::new(now, 0)
}
