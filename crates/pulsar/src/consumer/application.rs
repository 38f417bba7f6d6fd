//! The hand-off boundary, the admission API, and the application behind them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tidegate_core::machine::Time;

use super::{Consumer, State, Timer};
use crate::event::{Command, Delivery, Event, Key, MessageId, Out, Position};
use crate::settings::Style;
use crate::variant::Variant;

/// The copies that the application owns. Each is a single message.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Application {
    /// Each occupies a thread.
    running: BTreeMap<Key, Delivery>,
    /// No queue is empty.
    queues: BTreeMap<Key, VecDeque<Delivery>>,
    /// Keys whose queue waits for a local retry.
    parked: BTreeSet<Key>,
}

impl Consumer {
    fn style(&self) -> Style {
        self.plan.settings.consumers.application
    }

    fn has_key_queues(&self) -> bool {
        !matches!(self.style(), Style::Listener | Style::Blocking)
    }

    fn has_idle_thread(&self) -> bool {
        self.application.running.len() < self.plan.settings.consumers.threads
    }

    fn is_idle(&self, key: Key) -> bool {
        !self.application.running.contains_key(&key) && !self.application.parked.contains(&key)
    }

    /// The index of the next entry in the client's queue to reach the boundary.
    fn next_received(&self) -> Option<usize> {
        if self.has_key_queues() {
            (!self.queue.is_empty()).then_some(0)
        } else if self.has_idle_thread() {
            self.queue
                .iter()
                .position(|delivery| self.is_idle(self.plan.key(delivery.position)))
        } else {
            None
        }
    }

    /// The application queue that a thread serves next.
    fn next_queued(&self) -> Option<Key> {
        let queues = self.has_idle_thread().then_some(&self.application.queues)?;
        queues
            .iter()
            .filter(|(key, _)| self.is_idle(**key))
            .min_by_key(|(_, queue)| queue[0].position)
            .map(|(key, _)| *key)
    }

    pub(super) fn can_hand_off(&self) -> bool {
        self.next_received().is_some() || self.next_queued().is_some()
    }

    /// Moves one message towards the application, or returns its entry.
    pub(super) fn hand_off(&mut self, out: Out<'_>) {
        let returned = match (self.next_received(), self.next_queued()) {
            (Some(index), _) => self.deliver(index, out),
            (None, Some(key)) => self.serve(key, out),
            (None, None) => None,
        };
        if let Some(position) = returned {
            out.emit(Event::Sent(
                self.id,
                Command::NegativeAck {
                    nacked: None,
                    returned: vec![position],
                },
            ));
        }
    }

    fn deliver(&mut self, index: usize, out: Out<'_>) -> Option<Position> {
        let mut entry = self.queue.remove(index)?;
        if self.is_guarded(entry.position) {
            return self.withhold(entry, out);
        }
        let message = entry.pop();
        if entry.ack_set != 0 {
            self.queue.insert(index, entry);
        }
        self.flow.free(1);
        if self.has_key_queues() {
            self.application
                .queues
                .entry(self.plan.key(message.position))
                .or_default()
                .push_back(message);
            out.emit(Event::Queued(self.id, message.first()));
        } else {
            self.start(message, out);
        }
        None
    }

    fn serve(&mut self, key: Key, out: Out<'_>) -> Option<Position> {
        let mut queue = self.application.queues.remove(&key)?;
        let message = queue.pop_front()?;
        let mut returned = None;
        if self.style() != Style::Admission || self.acquire(message.first(), &queue, out) {
            self.start(message, out);
        } else if self.plan.has(Variant::HoldInsteadOfReturn) && self.is_guarded(message.position) {
            // The hand-off has already freed the permit.
            self.flow.free(-1);
            self.hold(message, out);
        } else {
            // The unit of return is the entry, so the rest of this copy goes with it.
            let mut last = message.first();
            self.flow.skip_samples(1);
            while let Some(next) =
                queue.pop_front_if(|next| next.position == last.position && next.first() > last)
            {
                last = next.first();
                self.flow.skip_samples(1);
            }
            // A nacked entry comes back through its retry, and returning it would skip the delay.
            if self
                .earliest_nacked(last.position)
                .is_none_or(|nacked| nacked.position != last.position)
            {
                self.remember_return(last.position);
                returned = Some(last.position);
            }
        }
        if !queue.is_empty() {
            self.application.queues.insert(key, queue);
        }
        returned
    }

    /// `acquireForOrderedProcessing`: admits only the earliest unresolved message of a key.
    fn acquire(&self, id: MessageId, others: &VecDeque<Delivery>, out: Out<'_>) -> bool {
        if self.state != State::Ordered {
            out.emit(Event::AdmittedWithoutGuarantee(self.id, id));
            return true;
        }
        let mut unresolved = self
            .earliest_nacked(id.position)
            .into_iter()
            .chain(others.iter().map(|other| other.first()));
        unresolved.all(|other| id <= other)
    }

    fn start(&mut self, message: Delivery, out: Out<'_>) {
        self.application
            .running
            .insert(self.plan.key(message.position), message);
        out.emit(Event::Started(self.id, message.first()));
    }

    pub(super) fn finish(&mut self, now: Time, id: MessageId, failed: bool, out: Out<'_>) {
        let key = self.plan.key(id.position);
        let message = self
            .application
            .running
            .remove(&key)
            .expect("only a running attempt finishes");
        out.emit(if failed {
            Event::Failed(self.id, id)
        } else {
            Event::Succeeded(self.id, id)
        });
        match self.style() {
            Style::Blocking if failed => {
                self.application.running.insert(key, message);
            }
            Style::Buffering if failed => {
                self.application
                    .queues
                    .entry(key)
                    .or_default()
                    .push_front(message);
                self.application.parked.insert(key);
            }
            _ => return self.dispose(now, message, failed, out),
        }
        self.timers.arm(
            Timer::LocalRetry(key),
            now + self.plan.nack_delay(id.position, 0),
        );
    }

    pub(super) fn retry_locally(&mut self, key: Key, out: Out<'_>) {
        self.application.parked.remove(&key);
        if let Some(&message) = self.application.running.get(&key) {
            self.start(message, out);
        }
    }
}
