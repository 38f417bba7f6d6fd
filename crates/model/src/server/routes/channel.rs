//! One direction of a route between two servers: its link, its faults and the items in flight.

use std::collections::VecDeque;

use crate::net::limit::Limit;
use crate::net::link::{Link, Passage};
use crate::server::hardware::Hardware;
use crate::server::message::Publish;
use tidegate_core::machine::Time;
use tidegate_core::net::fault::LinkFaults;

/// The size of an interest update, and the overhead of a routed message.
pub(in crate::server) const ROUTE_BYTES: u64 = 40;
/// The size of a routed reply or API request.
pub(in crate::server) const REPLY_BYTES: u64 = 3 * ROUTE_BYTES;
/// The size of an API response, which is mostly stream configuration and state.
pub(in crate::server) const API_ANSWER_BYTES: u64 = 1_000;

/// The size of a client's message on a route.
#[inline]
pub(in crate::server) fn routed_bytes(publish: &Publish) -> u64 {
    ROUTE_BYTES + u64::from(publish.wire_bytes)
}

/// One direction between two servers.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(in crate::server) struct Channel<T> {
    /// Sender and receiver, as the channel's owner numbers them.
    pub(in crate::server) ends: (usize, usize),
    /// Their nodes.
    nodes: (u8, u8),
    pub(in crate::server) link: Link,
    pub(in crate::server) in_flight: VecDeque<(Passage, T)>,
    /// Active cuts and delays. Holds and limits are applied to arrival times in advance.
    pub(in crate::server) faults: LinkFaults,
    /// Nothing arrives before this time.
    held_until: Time,
}

impl<T> Channel<T> {
    pub(in crate::server) fn new(link: Link, ends: (usize, usize), nodes: (u8, u8)) -> Self {
        Self {
            ends,
            nodes,
            link,
            in_flight: VecDeque::new(),
            faults: LinkFaults::default(),
            held_until: Time::ZERO,
        }
    }

    /// The next arrival time, or `NEVER` if nothing is in flight.
    pub(in crate::server) fn first_arrival(&self) -> Time {
        let first = self.in_flight.front();
        first.map_or(Time::NEVER, |(passage, _)| passage.arrival)
    }

    /// The timing of a new item, which the caller must append, or `None` if the route is cut.
    #[inline(always)]
    pub(in crate::server) fn transmit(
        &mut self,
        now: Time,
        bytes: u64,
        hardware: Option<&mut Hardware>,
    ) -> Option<Passage> {
        let state = self.faults.state();
        if state.cut {
            return None;
        }
        if self.in_flight.is_empty() {
            // Rewinds the ring to the part that is in the CPU cache.
            self.in_flight.clear();
        }
        let (from, to) = (self.nodes.0.into(), self.nodes.1.into());
        let departure = match hardware {
            Some(hardware) => hardware.route(now, now, from, to, 1, bytes),
            None => now,
        };
        let mut passage = self.link.passage(departure, bytes, state.delay);
        passage.arrival = passage.arrival.max(self.held_until);
        Some(passage)
    }

    /// Holds items in flight, and new ones, until `until`.
    pub(in crate::server) fn hold(&mut self, until: Time) {
        self.held_until = self.held_until.max(until);
        for (passage, _) in &mut self.in_flight {
            passage.arrival = until.max(passage.arrival);
        }
    }

    /// Applies a temporary bandwidth limit, including to items in flight.
    pub(in crate::server) fn limit(&mut self, now: Time, limit: Limit) {
        let in_flight = self.in_flight.iter_mut().map(|(passage, _)| passage);
        self.link.limit(now, limit, in_flight);
    }
}
