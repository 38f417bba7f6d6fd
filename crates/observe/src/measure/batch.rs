//! The recorder's per-batch state.

use std::collections::BTreeSet;

use super::arrivals::Arrivals;
use super::in_flight::InFlight;
use super::sequences::Sequences;
use super::stored::{Origin, Unstored};
use tidegate_model::event::BatchNumber;
use tidegate_model::nats::Operation;

/// The state of an active batch.
#[derive(Clone, Default)]
pub(super) struct Batch {
    pub(super) in_flight: InFlight,
    pub(super) unstored: Unstored,
    pub(super) arrivals: Arrivals,
    pub(super) publisher: u32,
    pub(super) group: usize,
    pub(super) flow: u16,
    pub(super) started: u64,
    pub(super) blocked_since: Option<u64>,
    pub(super) last_stored: u64,
    /// Its state on the server.
    pub(super) server_state: ServerState,
    /// Highest sequence sent.
    pub(super) newest: u64,
    /// Highest sequence whose outcome the server has reported.
    pub(super) decided: u64,
    /// Sequences above `decided` that were lost in transit.
    pub(super) dropped: BTreeSet<u64>,
    /// Pings that are counted, and those that the server received.
    pub(super) pings_counted: u32,
    pub(super) pings_received: u32,
    /// Whether it has ended for its publisher.
    pub(super) ended: bool,
    /// Sequences stored or deduplicated.
    pub(super) present: Sequences,
    /// Inclusive ranges that the server reported missing or rejected.
    pub(super) reported: Vec<(u64, u64)>,
    /// Ranges still unacknowledged when the batch ended for its publisher.
    pub(super) unacknowledged: Vec<(u64, u64)>,
}

/// The state of a batch on the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ServerState {
    /// Not received yet.
    #[default]
    NotReceived,
    /// Open; more events will follow.
    Open,
    /// Rejected, ended or never arriving; no more of it will be stored.
    Over,
}

impl Batch {
    pub(super) const fn origin(&self, number: BatchNumber) -> Origin {
        Origin {
            batch: number,
            group: self.group,
            publisher: self.publisher,
        }
    }

    /// Records that the outcome of a message is known, and so of all earlier ones, since links
    /// preserve order.
    #[inline]
    pub(super) fn decide(&mut self, sequence: u64) {
        self.decided = self.decided.max(sequence);
        if self.dropped.is_empty() {
            return;
        }
        std::hint::cold_path();
        while self
            .dropped
            .first()
            .is_some_and(|first| *first <= self.decided)
        {
            self.dropped.pop_first();
        }
    }

    /// Records a message lost in transit. A fast batch never opens without its first message, whereas plain publishes
    /// are all appends and need no opening.
    pub(super) fn lose(&mut self, operation: Operation, sequence: u64) {
        match self.server_state {
            ServerState::NotReceived if sequence == 1 && operation != Operation::Append => {
                self.server_state = ServerState::Over;
            }
            ServerState::NotReceived | ServerState::Open if sequence > self.decided => {
                self.dropped.insert(sequence);
            }
            ServerState::NotReceived | ServerState::Open | ServerState::Over => {}
        }
    }

    /// Messages that are on a link or in a queue: sent, and neither stored nor lost yet.
    pub(super) fn count_in_flight(&self) -> u64 {
        if self.server_state == ServerState::Over {
            return 0;
        }
        let lost = self.dropped.range(..=self.newest).count() as u64;
        self.newest
            .saturating_sub(self.decided)
            .saturating_sub(lost)
    }
}
