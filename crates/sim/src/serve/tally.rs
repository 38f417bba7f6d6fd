//! Counters of the served model.

use serde::Serialize;

use tidegate_core::machine::Time;
use tidegate_model::event::{DropCause, Event, Observer};
use tidegate_model::server::message::{AtomicFact, Fact};

/// The counters of one run. Messages are fast batch messages unless stated otherwise.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Tally {
    /// Clients that connected.
    pub connections: u64,
    /// Clients refused because of a fault or the connection limit.
    pub turned_away: u64,
    /// Connections that published to a batch. Faults treat these as publishers.
    pub publishers: u64,
    /// Connections that the server closed, for any reason.
    pub cut_off: u64,
    /// Connections closed as slow consumers.
    pub slow_consumers: u64,
    /// API calls answered.
    pub api_calls: u64,
    /// Plain messages stored.
    pub plain_stored: u64,
    /// Messages stored with atomic batches.
    pub atomic_stored: u64,
    /// Atomic batches committed.
    pub atomic_committed: u64,
    /// Atomic batches that ended without a commit: refused, abandoned, or dropped with their stream.
    pub atomic_failed: u64,
    /// Batches opened.
    pub batches: u64,
    /// Batches abandoned after the idle timeout.
    pub batches_idle: u64,
    /// Messages stored.
    pub stored: u64,
    /// Messages deduplicated by ID.
    pub duplicates: u64,
    /// Messages rejected.
    pub rejected: u64,
    /// Messages, end-of-batch markers and pings dropped at a full ingest queue.
    pub overflowed: u64,
    /// Messages, end-of-batch markers and pings whose subject matched no stream.
    pub unheard: u64,
    /// Frames lost to faults, including cuts.
    pub lost: u64,
    /// End-of-batch markers received.
    pub ends: u64,
    /// Pings received.
    pub pings: u64,
    /// Control frames sent.
    pub sent: Frames,
    /// Fault activations.
    pub faults: u64,
}

/// Frames sent on control channels.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Frames {
    /// Flow acks.
    pub flow_acks: u64,
    /// Gaps.
    pub gaps: u64,
    /// Flow errors.
    pub flow_errors: u64,
    /// PubAcks.
    pub pub_acks: u64,
    /// Errors in place of a PubAck.
    pub refusals: u64,
}

impl Tally {
    /// Counts facts that have no corresponding event.
    pub(super) const fn note(&mut self, fact: &Fact) {
        let count = match fact {
            Fact::Stored { batch: None, .. } => &mut self.plain_stored,
            Fact::Atomic(AtomicFact::Stored { .. }) => &mut self.atomic_stored,
            Fact::Atomic(AtomicFact::Forgotten { committed, .. }) => {
                if *committed {
                    &mut self.atomic_committed
                } else {
                    &mut self.atomic_failed
                }
            }
            _ => return,
        };
        *count += 1;
    }
}

impl Observer for Tally {
    fn see(&mut self, _at: Time, event: &Event) {
        let count = match event {
            Event::BatchOpened { .. } => &mut self.batches,
            Event::BatchForgotten { idle: true, .. } => &mut self.batches_idle,
            Event::Stored { .. } => &mut self.stored,
            Event::Deduplicated { .. } => &mut self.duplicates,
            Event::Rejected { .. } => &mut self.rejected,
            Event::Dropped { cause, .. } => match cause {
                DropCause::IngestQueue => &mut self.overflowed,
                DropCause::NoResponders => &mut self.unheard,
                DropCause::Fault
                | DropCause::Cut
                | DropCause::NoLeader
                | DropCause::ServerDown
                | DropCause::RouteDown
                | DropCause::SlowConsumer => &mut self.lost,
            },
            Event::ControlReceived { operation, .. } => {
                if *operation == tidegate_model::nats::Operation::Ping {
                    &mut self.pings
                } else {
                    &mut self.ends
                }
            }
            Event::AckSent { .. } => &mut self.sent.flow_acks,
            Event::GapSent { .. } => &mut self.sent.gaps,
            Event::ErrorSent { .. } => &mut self.sent.flow_errors,
            Event::PubAckSent { .. } => &mut self.sent.pub_acks,
            Event::RefusalSent { .. } => &mut self.sent.refusals,
            Event::Fault { .. } => &mut self.faults,
            Event::SlowConsumer { .. } => &mut self.slow_consumers,
            // Client-side events, and those counted elsewhere.
            _ => return,
        };
        *count += 1;
    }
}
