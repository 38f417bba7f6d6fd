//! What the observer of a process needs from its run, which is simulated or live.

use crate::wire::publisher::{Mark, PublisherContext};
use tidegate_driver::client::ClientContext;
use tidegate_driver::load::World as _;
use tidegate_model::event::{BatchNumber, Event, PublisherId};

/// The log and the network of one process.
pub(super) trait Context {
    /// The publisher that the process replaces.
    fn publisher(&self) -> PublisherId;

    /// Numbers a new batch, which has this ID if its reply subject is valid.
    fn new_batch(&self, id: Option<&str>) -> BatchNumber;

    /// The current time, and the end of the log.
    fn mark(&self) -> Mark;

    /// Appends an event to the log.
    fn emit(&self, event: Event);

    /// Whether no reply is known to be on its way.
    fn is_quiet(&self) -> bool;

    /// Whether one stream captures both subjects.
    fn is_same_stream(&self, first: &str, second: &str) -> bool;
}

impl Context for PublisherContext {
    fn publisher(&self) -> PublisherId {
        self.publisher
    }

    fn new_batch(&self, id: Option<&str>) -> BatchNumber {
        let number = self.open_batch();
        if let Some(id) = id {
            self.named(number, id);
        }
        number
    }

    fn mark(&self) -> Mark {
        self.shared.log.mark()
    }

    fn emit(&self, event: Event) {
        self.shared.log.push(self.now(), event);
    }

    fn is_quiet(&self) -> bool {
        self.is_link_quiet()
    }

    fn is_same_stream(&self, first: &str, second: &str) -> bool {
        self.shared.endpoint.borrow().is_same_stream(first, second)
    }
}
