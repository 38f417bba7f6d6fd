//! Recognises the frames that a client may have buffered while it had no connection.

use super::batch::SHORTEST_TIMEOUT;
use tidegate_core::machine::Time;

/// A client flushes its buffer as soon as it has a connection. This allows for a runtime that hides its timers.
const FLUSH_TIME: Time = Time::from_millis(1);

/// The outages of one process that were long enough for a call to time out.
#[derive(Default)]
pub(super) struct Reconnects {
    offline_since: Option<Time>,
    /// The latest step of a handshake that ended such an outage.
    handshake_at: Option<Time>,
}

impl Reconnects {
    /// Records that the process has no connection left.
    pub(super) fn went_offline(&mut self, now: Time) {
        self.offline_since.get_or_insert(now);
    }

    /// Records a CONNECT. A client need not wait for the PONG before it flushes.
    pub(super) fn sent_connect(&mut self, now: Time) {
        let is_long = |since| now.since(since) >= SHORTEST_TIMEOUT;
        if self.offline_since.is_some_and(is_long) {
            self.handshake_at = Some(now);
        }
    }

    /// Records a PONG, the first of which completes a handshake.
    pub(super) fn received_pong(&mut self, now: Time) {
        self.sent_connect(now);
        self.offline_since = None;
    }

    /// Whether a frame that leaves now may have waited for the connection.
    pub(super) fn is_flushing(&self, now: Time) -> bool {
        self.handshake_at
            .is_some_and(|at| now.since(at) <= FLUSH_TIME)
    }
}
