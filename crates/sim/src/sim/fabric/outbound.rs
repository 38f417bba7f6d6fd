//! Clients that do not take what their server has for them: what waits before their links, and how such a
//! client is closed.
//!
//! A server writes to a socket, and the socket takes what the window of the link has room for beyond what has
//! been delivered. That is looked at for those clients alone for whom more is under way.

use std::collections::BTreeMap;

use super::{Fabric, Wake};
use tidegate_core::machine::Time;
use tidegate_model::event::{DropCause, Event, PublisherId};
use tidegate_model::net::outbound::{Exceeded, Outbound, SlowConsumerLimits};
use tidegate_scenario::NetworkSettings;

/// The clients of one world that are behind.
#[derive(Debug)]
pub(super) struct Outbounds {
    limits: SlowConsumerLimits,
    /// Bytes that a socket takes beyond what was delivered.
    window: u64,
    /// How long a client needs to be connected again.
    reconnect: Time,
    behind: BTreeMap<usize, Backlog>,
    /// By client; empty as long as none was closed.
    closed: Vec<Closed>,
}

/// How long the connection of a client is closed.
#[derive(Clone, Copy, Default, Debug)]
struct Closed {
    /// Until when the client does not know it.
    unaware_until: Time,
    /// Until when it is not connected again.
    until: Time,
}

/// A client that is behind, from when it got there.
#[derive(Debug)]
struct Backlog {
    /// Bytes of each frame to it.
    frame_bytes: u64,
    outbound: Outbound,
    given: u64,
    delivered: u64,
}

impl Outbounds {
    pub(super) const fn new(limits: SlowConsumerLimits, network: &NetworkSettings) -> Self {
        Self {
            limits,
            window: network.window.0,
            reconnect: network.reconnect.0,
            behind: BTreeMap::new(),
            closed: Vec::new(),
        }
    }

    /// Frames of so many bytes each that sockets take beyond what was delivered.
    pub(super) fn frames(&self, bytes: u64) -> usize {
        usize::try_from(self.window / bytes).unwrap_or(usize::MAX)
    }

    /// Whether a client is behind.
    pub(super) fn is_any(&self) -> bool {
        !self.behind.is_empty()
    }

    /// Whether a client was closed and does not know it.
    pub(super) fn is_unaware(&self, client: usize, now: Time) -> bool {
        let closed = self.closed.get(client);
        closed.is_some_and(|closed| now < closed.unaware_until)
    }

    /// What takes the replies to a client without a connection.
    pub(super) fn cause(&self, client: usize, now: Time) -> DropCause {
        let closed = self.closed.get(client);
        if closed.is_some_and(|closed| now < closed.until) {
            DropCause::SlowConsumer
        } else {
            DropCause::Cut
        }
    }

    /// What was under way to a client is gone.
    pub(super) fn forget(&mut self, client: usize) {
        self.behind.remove(&client);
    }
}

impl Fabric<'_> {
    /// More is on the lane to a client than its socket takes.
    #[cold]
    pub(super) fn fall_behind(&mut self, client: usize, bytes: u64) {
        let (now, limits, window) = (self.now, self.outbounds.limits, self.outbounds.window);
        let lane = self.clients + client;
        let in_flight = self.queue.count(lane) as u64 * bytes;
        let behind = self.outbounds.behind.entry(client);
        let behind = behind.or_insert_with(|| Backlog {
            frame_bytes: bytes,
            outbound: Outbound::new(window),
            given: 0,
            delivered: 0,
        });
        // What it had before was taken when it came, and what a fault lost behind the socket is not there.
        let mut more = behind.delivered + in_flight - behind.given;
        while more > 0 {
            let given = behind.outbound.give(now, bytes, limits);
            behind.given += bytes;
            more -= bytes;
            if let Err(limit) = given {
                return self.close(client, limit);
            }
        }
        let due = behind.outbound.due();
        self.queue.arm_by(Wake::Outbound.index(self.clients), due);
    }

    /// A frame has reached a client.
    pub(in crate::sim) fn delivered(&mut self, lane: usize) {
        if self.outbounds.is_any() {
            self.catch_up(lane);
        }
    }

    /// The socket of the client has room for as much again.
    #[cold]
    fn catch_up(&mut self, lane: usize) {
        let (now, limits) = (self.now, self.outbounds.limits);
        // Copies have lanes of their own, and take no room.
        let Some(client) = lane.checked_sub(self.clients) else {
            return;
        };
        let Some(behind) = self.outbounds.behind.get_mut(&client) else {
            return;
        };
        behind.delivered += behind.frame_bytes;
        behind.outbound.take(now, behind.frame_bytes, limits);
        if behind.outbound.pending() == 0 {
            self.outbounds.forget(client);
        }
    }

    /// Closes the clients whose sockets have not taken a write in time.
    pub(in crate::sim) fn close_late(&mut self) {
        let is_late = |(client, behind): (&usize, &Backlog)| {
            (behind.outbound.due() <= self.now).then_some(*client)
        };
        let late: Vec<usize> = self.outbounds.behind.iter().filter_map(is_late).collect();
        for client in late {
            self.close(client, Exceeded::WriteDeadline);
        }
        let dues = self.outbounds.behind.values();
        let next = dues.map(|behind| behind.outbound.due()).min();
        let wake = Wake::Outbound.index(self.clients);
        self.queue.arm(wake, next.unwrap_or(Time::NEVER));
    }

    /// The server closes the connection of a client: what its socket has taken still arrives, and then the
    /// client knows, and is connected again after a while.
    fn close(&mut self, client: usize, limit: Exceeded) {
        self.tell(&Event::SlowConsumer {
            client: Some(PublisherId(client as u32)),
            limit,
        });
        let behind = self.outbounds.behind.remove(&client);
        let taken = behind.map_or(0, |behind| self.outbounds.frames(behind.frame_bytes));
        let down = self.clients + client;
        for lane in self.lanes_of(client) {
            let keep = if lane == down { taken } else { 0 };
            self.lose_frames(lane, keep, DropCause::SlowConsumer);
        }
        let link = &self.down[client];
        let aware = (self.now + link.latency())
            .max(self.queue.last_at(down))
            .max(self.queue.held_until(down));
        self.up[client].reset(self.now);
        self.down[client].reset(aware);
        let closed = Closed {
            unaware_until: aware,
            until: aware + self.outbounds.reconnect,
        };
        self.outbounds
            .closed
            .resize(self.clients, Closed::default());
        self.outbounds.closed[client] = closed;
        self.disconnect(client, closed.until);
    }
}
