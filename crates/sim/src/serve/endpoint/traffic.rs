//! Infers the events of external publishers from their traffic, so that the judges can check them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::ServerEndpoint;
use super::requests::Requests;
use tidegate_core::machine::Time;
use tidegate_driver::client::ObservedBatch;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, Event, Outcome, PublisherId};
use tidegate_model::nats::Operation;
use tidegate_model::server::message::{ConnectionId, Control, Publish, Reply, ReplyTo};

/// The wire does not show a client's setting, so it is held to ADR-50's maximum.
const OUTSTANDING_ACKS: u8 = 3;
/// A publisher whose window may be full counts as blocked after this long without a message.
const BLOCKED_AFTER: Time = Time::from_millis(50);

/// The batches that their publishers consider open.
#[derive(Default)]
pub(super) struct Traffic {
    enabled: bool,
    /// The number of fast and atomic batches so far.
    opened: Rc<Cell<u32>>,
    open: BTreeMap<BatchNumber, Batch>,
    malformed: u64,
    has_unrecovered_failure: bool,
}

impl Traffic {
    pub(super) fn opened(&self) -> Rc<Cell<u32>> {
        Rc::clone(&self.opened)
    }

    /// Records that a publisher continues with other messages, so it has survived the failures so far.
    pub(super) fn leave_failures_behind(&mut self) {
        self.has_unrecovered_failure = false;
        for batch in self.open.values_mut() {
            batch.is_left_behind = true;
        }
    }
}

struct Batch {
    observed: ObservedBatch,
    publisher: PublisherId,
    connection: ConnectionId,
    last_message: Time,
    /// Other messages were published since the last frame of this batch.
    is_left_behind: bool,
}

impl ServerEndpoint {
    /// Also emits client-side events. Call this before any client connects.
    pub fn observe_publishers(&mut self) {
        self.traffic.enabled = true;
        self.requests = Some(Requests::default());
        let opened = self.traffic.opened();
        self.number_batches(Box::new(move |_, _| {
            BatchNumber(opened.replace(opened.get() + 1))
        }));
    }

    /// The number of observed messages with an invalid fast-ingest reply subject.
    pub const fn malformed(&self) -> u64 {
        self.traffic.malformed
    }

    /// Whether an observed batch has failed, and nothing was published in its place.
    pub fn has_unrecovered_failure(&self) -> bool {
        self.traffic.has_unrecovered_failure || self.has_failed_atomic_batch()
    }

    /// Reports the publishers that have fallen silent as blocked. Call this periodically.
    pub fn detect_waits(&mut self, now: Time) {
        self.pass(now);
        let blocked: Vec<Event> = self
            .traffic
            .open
            .values_mut()
            .filter(|batch| {
                batch.observed.may_be_full() && now.since(batch.last_message) >= BLOCKED_AFTER
            })
            .filter_map(|batch| batch.observed.block())
            .collect();
        blocked.iter().for_each(|event| self.emit(event));
    }

    /// Ends the open batches, because their publishers are gone. Those that were not waiting end with `idle`.
    pub fn end_batches(&mut self, now: Time, idle: Outcome) {
        self.pass(now);
        while let Some((&number, batch)) = self.traffic.open.first_key_value() {
            let outcome = if batch.observed.is_waiting() {
                Outcome::TimedOut
            } else {
                idle
            };
            self.end_batch(number, outcome);
        }
        self.end_atomic_batches();
    }

    #[inline]
    pub(super) fn observe_publish(&mut self, id: ConnectionId, publish: &Publish) {
        if !self.traffic.enabled {
            return;
        }
        let Control::Fast {
            batch: handle,
            flow,
            gap,
            sequence,
            operation,
        } = publish.control
        else {
            self.traffic.malformed += u64::from(matches!(
                publish.control,
                Control::BadPattern | Control::BadBatchId
            ));
            return;
        };
        let reuses_id =
            |number| operation == Operation::Start && !self.traffic.open.contains_key(number);
        if self.numbers.get(&handle).is_none_or(reuses_id) {
            self.numbers.remove(&handle);
            let (batch, publisher) = (self.number(handle), self.publisher(id));
            let mut observed = ObservedBatch::new(batch, gap, OUTSTANDING_ACKS);
            // After a connection has ended, the client may have discarded the first message while it reconnected.
            if self.tally.connections > self.front.connections() as u64 {
                observed.reconnect();
            }
            self.traffic.leave_failures_behind();
            self.traffic.open.insert(
                batch,
                Batch {
                    observed,
                    publisher,
                    connection: id,
                    last_message: self.now,
                    is_left_behind: false,
                },
            );
            self.emit(&Event::BatchStarted {
                publisher,
                batch,
                flow,
                outstanding_acks: OUTSTANDING_ACKS.into(),
                gap,
            });
        }
        let number = self.number(handle);
        let Some(batch) = self.traffic.open.get_mut(&number) else {
            return;
        };
        if std::mem::replace(&mut batch.connection, id) != id {
            batch.observed.reconnect();
        }
        batch.is_left_behind = false;
        let mut events = batch.observed.lost_before(operation, sequence, self.now);
        if operation != Operation::Ping {
            batch.last_message = self.now;
            events.extend(batch.observed.unblock());
        }
        let published = batch
            .observed
            .send(operation, sequence, publish.payload.bytes, self.now);
        for event in events.iter().chain([&published]) {
            self.emit(event);
        }
    }

    pub(super) fn observe_reply(&mut self, to: ReplyTo, reply: &Reply) {
        if self.traffic.open.is_empty() || self.front.connections() == 0 {
            return;
        }
        if let Some(number) = self.front.batch_of(to).map(|handle| self.number(handle))
            && let Some(batch) = self.traffic.open.get_mut(&number)
            && let Some(frame) = ControlFrame::of(reply)
        {
            batch.is_left_behind = false;
            let seen = batch.observed.receive(frame);
            self.emit(&seen);
            if matches!(frame, ControlFrame::PubAck(_) | ControlFrame::Refused(_)) {
                self.end_batch(number, Outcome::Committed);
            }
        }
    }

    /// Ends a wait that has outlasted the server's idle timeout, before the expiry hides its cause.
    pub(super) fn observe_expiry(&mut self, number: BatchNumber) {
        if self
            .traffic
            .open
            .get(&number)
            .is_some_and(|batch| batch.observed.is_waiting())
        {
            self.end_batch(number, Outcome::TimedOut);
        }
    }

    /// Ends a batch with the failure that the server reported, or else with `outcome`.
    fn end_batch(&mut self, batch: BatchNumber, outcome: Outcome) {
        let Some(Batch {
            observed,
            publisher,
            is_left_behind,
            ..
        }) = self.traffic.open.remove(&batch)
        else {
            return;
        };
        let (outcome, code) = observed.failure().unwrap_or((outcome, 0));
        let has_failed = observed.failure().is_some() || outcome == Outcome::TimedOut;
        self.traffic.has_unrecovered_failure |= has_failed && !is_left_behind;
        let link = self.schedule.link(Some(publisher));
        if outcome == Outcome::TimedOut && self.is_at_rest() && !link.held && !link.cut {
            self.emit(&Event::AtRest { batch });
        }
        self.emit(&Event::BatchEnded {
            batch,
            outcome,
            code,
            acknowledged: observed.acknowledged(),
        });
    }
}
