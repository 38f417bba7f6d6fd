//! The servers behind the wire lane's address: the model, or processes that a [`Launcher`] starts.

use std::cell::RefCell;
use std::rc::Rc;

use super::clock::RunClock;
use super::publisher::{Batches, Log};
use super::publisher_on;
use crate::serve::ServerEndpoint;
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::fault::{Faults, Timed};
use tidegate_model::event::{BatchNumber, Event, PublisherId};
use tidegate_model::server::Server;
use tidegate_observe::judge::Findings;
use tidegate_scenario::Config;

pub use super::publisher::Mark;
pub use crate::serve::Connections;
pub use crate::serve::identities::Identities;

/// Starts servers in place of the model.
pub trait Launcher: Sync {
    /// Starts the servers of `config` and creates its streams. They apply `faults`, which are those of frames and
    /// servers. All their randomness must derive from `seed`.
    ///
    /// # Errors
    /// The servers did not start, or refused a stream.
    fn launch(
        &self,
        config: &Config,
        seed: Seed,
        faults: Faults,
        lane: LaneHandle,
    ) -> Result<Rc<RefCell<dyn Backend>>, String>;
}

/// What the wire lane needs from its servers, besides their connections.
pub trait Backend: Connections {
    /// The messages outside fast batches for which to emit events when they are stored.
    fn identities(&mut self) -> &mut Identities;

    /// Whether a publisher has a message or reply in flight between its socket and the stream.
    fn has_work_of(&self, publisher: PublisherId) -> bool;

    /// Whether no client has such work.
    fn is_at_rest(&self) -> bool;

    /// The number of a publisher's connections.
    fn connections_of(&self, publisher: PublisherId) -> usize;

    /// Whether one stream captures both subjects.
    fn is_same_stream(&self, first: &str, second: &str) -> bool;

    /// Schedules a fault whose trigger has fired.
    fn arm(&mut self, fault: Timed);

    /// Drops a publisher's delayed frames, after its link was cut.
    fn lose(&mut self, now: Time, publisher: PublisherId);

    /// When a modelled socket delivers the last frame that a publisher has sent.
    fn socket_drained_at(&self, _publisher: PublisherId) -> Time {
        Time::ZERO
    }

    /// The server model, if that is what runs.
    fn model(&self) -> Option<&Server> {
        None
    }

    /// Why the run cannot continue, if so.
    fn failure(&self) -> Option<&str> {
        None
    }

    /// Ends the run, and returns the server events that are known only in hindsight. `is_complete` means that every
    /// client has finished.
    fn conclude(&mut self, _now: Time, _is_complete: bool) -> Vec<(Mark, Event)> {
        Vec::new()
    }

    /// Corrects the findings with what events cannot express.
    fn review(&self, _findings: &mut Findings) {}
}

/// A backend's access to the run.
#[derive(Clone)]
pub struct LaneHandle {
    pub(super) log: Log,
    pub(super) batches: Rc<RefCell<Batches>>,
    pub(super) clock: Rc<RunClock>,
    pub(super) has_programs: bool,
}

impl LaneHandle {
    /// Logs an event.
    pub fn emit(&self, at: Time, event: Event) {
        self.log.push(at, event);
    }

    /// The current end of the log, for an event at `at`.
    pub fn mark(&self, at: Time) -> Mark {
        let mut mark = self.log.mark();
        mark.at = at;
        mark
    }

    /// The place before all events from `at` on.
    pub fn mark_before(&self, at: Time) -> Mark {
        self.log.mark_before(at)
    }

    /// The number of the batch with this ID.
    pub fn batch_number(&self, id: &str) -> BatchNumber {
        self.batches.borrow_mut().number_of(id)
    }

    /// Records that a connection from `ip` was accepted, and returns its client. Probes follow the publishers.
    pub fn accepted(&self, ip: &str) -> PublisherId {
        // Only the run's own clients connect.
        let publisher = publisher_on(ip).unwrap_or(PublisherId(u32::MAX));
        self.log.quiescence().connected(self.clock.now(), publisher);
        publisher
    }

    /// Whether the run clock has started. It stays at zero until every client has connected.
    pub fn has_started(&self) -> bool {
        self.clock.has_started()
    }

    /// Whether the fast publishers are programs in other processes.
    pub const fn has_programs(&self) -> bool {
        self.has_programs
    }

    /// Returns control to the run, which then checks [`Backend::failure`].
    pub fn interrupt(&self) {
        self.clock.pause();
    }
}

impl Backend for ServerEndpoint {
    fn identities(&mut self) -> &mut Identities {
        self.identities()
    }

    fn has_work_of(&self, publisher: PublisherId) -> bool {
        self.has_work_of(publisher)
    }

    fn is_at_rest(&self) -> bool {
        self.is_at_rest()
    }

    fn connections_of(&self, publisher: PublisherId) -> usize {
        self.connections_of(publisher)
    }

    fn is_same_stream(&self, first: &str, second: &str) -> bool {
        self.is_same_stream(first, second)
    }

    fn arm(&mut self, fault: Timed) {
        self.arm(fault);
    }

    fn lose(&mut self, now: Time, publisher: PublisherId) {
        self.lose(now, publisher);
    }

    fn socket_drained_at(&self, publisher: PublisherId) -> Time {
        self.socket_drained_at(publisher)
    }

    fn model(&self) -> Option<&Server> {
        Some(self.server())
    }
}
