//! Notifies connection tasks of pending output and closure.

use std::collections::{BTreeMap, BTreeSet};
use std::task::Waker;

use tidegate_core::machine::Sink;
use tidegate_model::net::outbound::Exceeded;
use tidegate_model::server::front::{CloseReason, FrontAction};
use tidegate_model::server::message::ConnectionId;

/// Pending notifications for connection tasks.
#[derive(Debug, Default)]
pub(super) struct Ports {
    pub(super) wakers: BTreeMap<ConnectionId, Waker>,
    /// Connections to close once their output is written.
    pub(super) closing: BTreeSet<ConnectionId>,
    /// The subset to close immediately, discarding data in flight.
    pub(super) broken: BTreeSet<ConnectionId>,
    pub(super) cut_off: u64,
    /// Slow consumers not yet reported, with the limit that each exceeded.
    pub(super) slow: Vec<(ConnectionId, Exceeded)>,
}

impl Sink<FrontAction> for Ports {
    fn emit(&mut self, action: FrontAction) {
        match action {
            FrontAction::Ready(id) => self.wake(id),
            FrontAction::Close(id, why) => {
                if let CloseReason::SlowConsumer(limit) = why {
                    self.slow.push((id, limit));
                }
                self.close(id);
            }
            // These arise only from client input, which is handled elsewhere.
            FrontAction::Publish(_) | FrontAction::Api { .. } => {}
        }
    }
}

impl Ports {
    pub(super) fn wake(&mut self, id: ConnectionId) {
        if let Some(waker) = self.wakers.remove(&id) {
            waker.wake();
        }
    }

    pub(super) fn abort(&mut self, id: ConnectionId) {
        self.broken.insert(id);
        self.close(id);
    }

    pub(super) fn close(&mut self, id: ConnectionId) {
        self.cut_off += u64::from(self.closing.insert(id));
        self.wake(id);
    }
}
