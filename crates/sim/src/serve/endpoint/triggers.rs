//! Fires fault triggers from the traffic, because `serve` cannot see inside its clients.

use std::rc::Rc;

use tokio::sync::Notify;

use super::ServerEndpoint;
use tidegate_core::machine::Time;
use tidegate_driver::fault::Timed;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::Event;
use tidegate_model::server::Input;
use tidegate_model::server::message::{ConnectionId, Reply, ReplyTo};

impl ServerEndpoint {
    /// Schedules a fault whose trigger has fired.
    pub(crate) fn arm(&mut self, fault: Timed) {
        if self.schedule.arm(fault).is_some() {
            self.rescheduled.notify_one();
        }
    }

    /// Notified when a trigger has changed [`ServerEndpoint::due`].
    pub(crate) fn rescheduled(&self) -> Rc<Notify> {
        Rc::clone(&self.rescheduled)
    }

    /// Counts a client's frame, and returns whether a triggered fault has reset its connection. As
    /// in the simulator, a fault without a delay starts before the server receives the frame.
    pub(super) fn trigger_on_input(&mut self, id: ConnectionId, input: &Input) -> bool {
        let Input::Publish(_, publish) = input else {
            return self.is_broken(id);
        };
        let frame = match publish.frame() {
            Some((batch, operation, sequence)) => Some((self.number(batch), operation, sequence)),
            None => self
                .atomic_request(publish)
                .and_then(|frame| Some((frame.batch, frame.operation?, frame.sequence))),
        };
        if let Some((batch, operation, sequence)) = frame {
            let event = Event::Published {
                batch,
                operation,
                bytes: publish.payload.bytes,
                sequence,
                intended: self.now,
            };
            self.trigger(self.now, Some(id), &event);
            self.advance_faults();
        }
        self.is_broken(id)
    }

    /// Counts a reply once it has been written, so that the fault cannot discard its own trigger.
    pub(super) fn trigger_on_reply(&mut self, to: ReplyTo, reply: &Reply) {
        let frame = ControlFrame::of(reply);
        let Some(frame) = frame.filter(|_| self.publishers.contains_key(&to.connection)) else {
            return;
        };
        let batch = match self.front.batch_of(to) {
            Some(batch) => Some(self.number(batch)),
            None => self.atomic_reply(to).map(|reply| reply.batch),
        };
        if let Some(batch) = batch {
            let event = Event::seen(batch, frame);
            self.unwritten.entry(to.connection).or_default().push(event);
        }
    }

    /// Counts the replies that were waiting for this write.
    pub(super) fn trigger_on_write(&mut self, now: Time, id: ConnectionId) {
        for event in self.unwritten.remove(&id).unwrap_or_default() {
            self.trigger(now.max(self.now), Some(id), &event);
        }
    }

    /// Counts an event that the endpoint emits, unless it is about a client's frame.
    pub(super) fn trigger_on_event(&mut self, event: &Event) {
        if self.triggers.in_use()
            && matches!(event, Event::Stored { .. } | Event::LeaderChanged { .. })
        {
            self.trigger(self.now, None, event);
        }
    }

    fn trigger(&mut self, at: Time, from: Option<ConnectionId>, event: &Event) {
        let publisher = from.and_then(|id| self.publishers.get(&id).copied());
        self.triggers.see_from(at, publisher, event);
        while let Some(fault) = self.triggers.next_fired() {
            self.arm(fault);
        }
    }
}
