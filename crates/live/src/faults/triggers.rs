//! Passes fired triggers from the publishers to the fault injector.

use std::cell::RefCell;

use tokio::sync::Notify;

use tidegate_core::machine::Time;
use tidegate_driver::fault::{Timed, Triggers};
use tidegate_model::event::{BatchNumber, Event};
use tidegate_model::nats::Operation;
use tidegate_scenario::Fault;

/// [`Triggers`] that can be shared and awaited.
pub(crate) struct SharedTriggers {
    triggers: RefCell<Triggers>,
    fired: Notify,
}

impl SharedTriggers {
    pub(crate) fn new(faults: &[Fault]) -> Self {
        Self {
            triggers: RefCell::new(Triggers::of(faults)),
            fired: Notify::new(),
        }
    }

    #[inline]
    pub(crate) fn see(&self, at: Time, event: &Event) {
        if self.triggers.borrow_mut().see(at, event) {
            self.fired.notify_one();
        }
    }

    pub(crate) fn in_use(&self) -> bool {
        self.triggers.borrow().in_use()
    }

    /// See [`Triggers::refusal`].
    #[inline]
    pub(crate) fn refusal(&self, batch: BatchNumber, operation: Operation) -> Option<Event> {
        let mut triggers = self.triggers.borrow_mut();
        let publisher = triggers.owner(batch)?;
        triggers.refusal(publisher, operation)
    }

    /// Waits for the next fault whose trigger fires. Cancel safe.
    pub(crate) async fn next_fired(&self) -> Timed {
        loop {
            if let Some(fault) = self.triggers.borrow_mut().next_fired() {
                return fault;
            }
            self.fired.notified().await;
        }
    }
}
