//! What the socket driver needs from the server behind it.

use std::rc::Rc;
use std::task::Waker;

use bytes::{Bytes, BytesMut};
use tokio::sync::Notify;

use super::ServerEndpoint;
use tidegate_core::machine::Time;
use tidegate_model::server::message::ConnectionId;

/// The client connections of a server, without their sockets. [`ServerEndpoint`] documents each method.
pub trait Connections {
    /// Accepts a client, or returns `false`.
    fn connect(&mut self, now: Time, id: ConnectionId, client_ip: &str) -> bool;

    /// Removes a client.
    fn disconnect(&mut self, now: Time, id: ConnectionId);

    /// The number of connected clients.
    fn connection_count(&self) -> usize;

    /// The read buffer of a connection, or `None` if it is closing.
    fn buffer(&mut self, id: ConnectionId) -> Option<&mut BytesMut>;

    /// Processes the bytes read into [`Self::buffer`].
    fn received(&mut self, now: Time, id: ConnectionId);

    /// Takes a connection's pending output.
    fn take_output(&mut self, id: ConnectionId) -> Bytes;

    /// Whether a connection should close once its output is written.
    fn is_closing(&self, id: ConnectionId) -> bool;

    /// Whether a connection was reset, so that nothing more may be written.
    fn is_broken(&self, id: ConnectionId) -> bool;

    /// Registers a waker for when a connection has output or should close.
    fn wait(&mut self, id: ConnectionId, waker: &Waker);

    /// When [`Self::pass`] should next be called.
    fn due(&self) -> Time;

    /// Advances to `until`, processing each due event at its own timestamp.
    fn pass(&mut self, until: Time);

    /// Notified when something other than the driver has changed [`Self::due`].
    fn rescheduled(&self) -> Rc<Notify>;

    /// Counts a refused connection.
    fn turn_away(&mut self) {}

    /// Records that the socket accepted `bytes` of output.
    fn written(&mut self, _now: Time, _id: ConnectionId, _bytes: usize) {}

    /// Records that the socket is full.
    fn full(&mut self, _now: Time, _id: ConnectionId) {}

    /// Whether a hold is blocking a connection.
    fn is_held(&self, _id: ConnectionId) -> bool {
        false
    }

    /// A connection's bandwidth limit per direction, in bits per second.
    fn limit(&self, _id: ConnectionId) -> Option<u64> {
        None
    }
}

impl Connections for ServerEndpoint {
    fn connect(&mut self, now: Time, id: ConnectionId, client_ip: &str) -> bool {
        self.connect(now, id, client_ip)
    }

    fn disconnect(&mut self, now: Time, id: ConnectionId) {
        self.disconnect(now, id);
    }

    fn connection_count(&self) -> usize {
        self.front().connections()
    }

    fn buffer(&mut self, id: ConnectionId) -> Option<&mut BytesMut> {
        self.buffer(id)
    }

    fn received(&mut self, now: Time, id: ConnectionId) {
        self.received(now, id);
    }

    fn take_output(&mut self, id: ConnectionId) -> Bytes {
        self.take_output(id)
    }

    fn is_closing(&self, id: ConnectionId) -> bool {
        self.is_closing(id)
    }

    fn is_broken(&self, id: ConnectionId) -> bool {
        self.is_broken(id)
    }

    fn wait(&mut self, id: ConnectionId, waker: &Waker) {
        self.wait(id, waker);
    }

    fn due(&self) -> Time {
        self.due()
    }

    fn pass(&mut self, until: Time) {
        self.pass(until);
    }

    fn rescheduled(&self) -> Rc<Notify> {
        self.rescheduled()
    }

    fn turn_away(&mut self) {
        self.turn_away();
    }

    fn written(&mut self, now: Time, id: ConnectionId, bytes: usize) {
        self.written(now, id, bytes);
    }

    fn full(&mut self, now: Time, id: ConnectionId) {
        self.full(now, id);
    }

    fn is_held(&self, id: ConnectionId) -> bool {
        self.is_held(id)
    }

    fn limit(&self, id: ConnectionId) -> Option<u64> {
        self.limit(id)
    }
}
