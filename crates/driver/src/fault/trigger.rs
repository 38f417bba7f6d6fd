//! Faults that depend on the traffic: those with a trigger, and refused publishes.

use std::collections::VecDeque;

use super::{FrameFault, Timed};
use tidegate_core::machine::Time;
use tidegate_model::event::{BatchNumber, BatchTable, Event, PublisherId};
use tidegate_model::nats::Operation;
use tidegate_scenario::{Fault, FrameKind, Trigger};

/// Counts events until a fault's trigger fires, which fixes its start and end times.
///
/// A transport passes its events to [`Self::see`], and each fault from [`Self::next_fired`] to
/// [`FaultSchedule::arm`](super::FaultSchedule::arm).
#[derive(Clone, Debug, Default)]
pub struct Triggers {
    /// Whether the scenario has any such fault. Other runs pay for this check only.
    in_use: bool,
    waiting: Vec<Waiting>,
    fired: VecDeque<Timed>,
    refusals: Vec<FrameFault>,
    owners: BatchTable<PublisherId>,
}

#[derive(Clone, Debug)]
struct Waiting {
    number: u32,
    fault: Fault,
    trigger: Trigger,
    /// Occurrences until it fires.
    left: u64,
}

impl Triggers {
    /// Collects the triggers and refused publishes among a scenario's faults.
    pub fn of(faults: &[Fault]) -> Self {
        let mut triggers = Self::default();
        for (number, fault) in (0..).zip(faults) {
            if let Some(trigger) = fault.after {
                triggers.waiting.push(Waiting {
                    number,
                    fault: fault.clone(),
                    trigger,
                    left: fault.nth.unwrap_or(1).max(1),
                });
            } else if fault.refused {
                triggers.refusals.push(FrameFault::new(number, fault, 0));
            }
        }
        triggers.in_use = !(triggers.waiting.is_empty() && triggers.refusals.is_empty());
        triggers
    }

    /// Whether the scenario has a trigger or a refused publish.
    #[inline]
    pub const fn in_use(&self) -> bool {
        self.in_use
    }

    /// Counts an event, and returns whether a trigger fired.
    #[inline]
    pub fn see(&mut self, at: Time, event: &Event) -> bool {
        self.in_use && self.track(at, event)
    }

    fn track(&mut self, at: Time, event: &Event) -> bool {
        match *event {
            Event::BatchStarted {
                publisher, batch, ..
            } => self.owners.insert(batch, publisher),
            Event::BatchEnded { batch, .. } => _ = self.owners.remove(batch),
            _ => {}
        }
        let publisher = event.batch().and_then(|batch| self.owner(batch));
        self.see_from(at, publisher, event)
    }

    /// Like [`Self::see`], for a transport that identifies publishers by their connection.
    pub fn see_from(&mut self, at: Time, publisher: Option<PublisherId>, event: &Event) -> bool {
        let before = self.waiting.len();
        self.waiting.retain_mut(|waiting| {
            waiting.left -= u64::from(waiting.matches(publisher, event));
            if waiting.left == 0 {
                self.fired
                    .push_back(Timed::of(waiting.number, &waiting.fault, at));
            }
            waiting.left > 0
        });
        self.waiting.len() < before
    }

    /// Takes the next fault whose trigger has fired.
    pub fn next_fired(&mut self) -> Option<Timed> {
        self.fired.pop_front()
    }

    /// The publisher of an open batch, if triggers are [in use](Self::in_use).
    #[inline]
    pub fn owner(&mut self, batch: BatchNumber) -> Option<PublisherId> {
        self.owners.get_mut(batch).copied()
    }

    /// Counts an attempt to publish. If the connection refuses it, returns the event to emit.
    #[inline]
    pub fn refusal(&mut self, publisher: PublisherId, operation: Operation) -> Option<Event> {
        let mut first = None;
        for refusal in &mut self.refusals {
            if refusal.count(publisher, kind_of(operation)) {
                first.get_or_insert(refusal.fault);
            }
        }
        first.map(|fault| Event::Fault {
            fault,
            server: None,
        })
    }
}

impl Waiting {
    fn matches(&self, publisher: Option<PublisherId>, event: &Event) -> bool {
        let occurs = match (self.trigger, *event) {
            (Trigger::Message, Event::Published { operation, .. }) => operation.stores(),
            (Trigger::Commit, Event::Published { operation, .. }) => {
                matches!(operation, Operation::Commit | Operation::CommitEob)
            }
            (Trigger::Ping, Event::Published { operation, .. }) => operation == Operation::Ping,
            (Trigger::FlowAck, Event::AckSeen { .. })
            | (Trigger::Gap, Event::GapSeen { .. })
            | (Trigger::FlowError, Event::ErrorSeen { .. })
            | (Trigger::PubAck, Event::PubAckSeen { .. } | Event::MessageAckSeen { .. })
            | (Trigger::Stored, Event::Stored { .. })
            | (Trigger::LeaderElected, Event::LeaderChanged { leader: Some(_) }) => true,
            _ => false,
        };
        let only = self
            .fault
            .publisher
            .filter(|_| self.trigger.is_of_publisher());
        occurs && only.is_none_or(|only| publisher == Some(PublisherId(only)))
    }
}

/// The kind of a publisher's frame.
#[inline]
pub const fn kind_of(operation: Operation) -> FrameKind {
    match operation {
        Operation::Start | Operation::Append | Operation::Commit => FrameKind::Message,
        Operation::CommitEob => FrameKind::Eob,
        Operation::Ping => FrameKind::Ping,
    }
}
