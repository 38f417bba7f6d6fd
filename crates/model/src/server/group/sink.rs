//! Separates the actions of several replica groups, which do not name their stream.

use crate::event::ExtendedEvent;
use crate::server::message::{Fact, StreamNumber};
use crate::server::{Action, Server};
use tidegate_core::machine::{Sink, Time};

/// The Raft events of the streams after the first, and the consumers' deliveries, until the driver collects them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(in crate::server) struct ExtendedEvents {
    /// Only streams with a lower number are recorded.
    streams: u32,
    pending: Vec<(Time, ExtendedEvent)>,
}

impl ExtendedEvents {
    /// Keeps a delivery if the driver collects events.
    pub(in crate::server) fn record_delivery(&mut self, now: Time, delivery: ExtendedEvent) {
        if self.streams > 0 {
            self.pending.push((now, delivery));
        }
    }
}

impl Server {
    /// Records the Raft events of the first `streams` streams to be created, except for the first one, which emits
    /// [`Action::Raft`]. The driver must collect them with [`Server::take_raft_events`].
    pub const fn record_raft_events(&mut self, streams: u32) {
        self.raft_events.streams = streams;
    }

    /// Drains the recorded Raft events and deliveries, oldest first.
    pub fn take_raft_events(&mut self) -> impl Iterator<Item = (Time, ExtendedEvent)> {
        self.raft_events.pending.drain(..)
    }
}

/// Emits the Raft events of the first stream and records the others. With several groups, it leaves leader changes to
/// the server, which combines them.
pub(in crate::server) struct GroupSink<'a> {
    pub(in crate::server) now: Time,
    pub(in crate::server) stream: StreamNumber,
    pub(in crate::server) is_first: bool,
    pub(in crate::server) is_only: bool,
    pub(in crate::server) leader_changed: bool,
    pub(in crate::server) raft_events: &'a mut ExtendedEvents,
    pub(in crate::server) out: &'a mut dyn Sink<Action>,
}

impl Sink<Action> for GroupSink<'_> {
    fn emit(&mut self, action: Action) {
        match action {
            Action::Raft { replica, event } if !self.is_first => {
                let (stream, replica) = (self.stream.0, replica.0);
                if stream < self.raft_events.streams {
                    let event = ExtendedEvent::StreamRaft {
                        stream,
                        replica,
                        event,
                    };
                    self.raft_events.pending.push((self.now, event));
                }
            }
            Action::Fact(Fact::Leader(_)) if !self.is_only => self.leader_changed = true,
            _ => self.out.emit(action),
        }
    }
}
