//! A synchronous or asynchronous publisher in the event lane. It spends its CPU time like the wire lane's runner.

use super::{Host, Shared};
use crate::fabric::{PLAIN_FLOW, UpFrame};
use tidegate_core::machine::Time;
use tidegate_driver::load::{CPU_SLICE, Planned, Step};
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::batch::plain::{Action, Publisher, Reply, Settings};
use tidegate_model::event::{BatchNumber, Event, Outcome};
use tidegate_model::nats::{GapMode, Operation};
use tidegate_model::server::message::{ConnectionId, Payload};
use tidegate_scenario::Commit;

/// The length of a reply subject of async-nats: `_INBOX.<22>.<22>`.
const REPLY_BYTES: u32 = 52;

/// The state that only such a publisher has.
pub(super) struct PlainClient {
    settings: Settings,
    open: Option<(BatchNumber, Publisher<Message>)>,
    /// When its thread has spent the CPU time of the messages so far.
    busy_until: Time,
    last_label: u32,
    actions: Vec<Action<Message>>,
}

#[derive(Clone, Copy)]
struct Message {
    planned: Planned,
    label: u32,
}

impl PlainClient {
    pub(super) const fn new(settings: Settings) -> Self {
        Self {
            settings,
            open: None,
            busy_until: Time::ZERO,
            last_label: 0,
            actions: Vec::new(),
        }
    }

    fn has_room(&self) -> bool {
        let open = self.open.as_ref();
        open.is_some_and(|(_, machine)| machine.is_ready())
    }

    /// Publishes until the plan, the window or the CPU makes it wait.
    pub(super) fn ready(&mut self, host: &mut Host, shared: &mut Shared<'_, '_>) {
        if self.open.is_some() && !self.has_room() {
            return;
        }
        let now = shared.fabric.now;
        loop {
            if self.open.is_some() && self.busy_until > now + CPU_SLICE {
                host.arm_ready(shared, self.busy_until);
                break;
            }
            match host.plan.step(now) {
                Step::Offer(planned) => self.offer(planned, host, shared),
                Step::Wait(until) => {
                    host.arm_ready(shared, until);
                    break;
                }
                Step::End | Step::Done => {
                    match &mut self.open {
                        None => host.finish(shared),
                        Some(_) if host.plan.commit() == Commit::None => {
                            self.end(Outcome::Abandoned, host, shared);
                        }
                        Some((_, machine)) => machine.finish(&mut self.actions),
                    }
                    break;
                }
            }
            if !self.has_room() {
                break;
            }
        }
        self.perform(host, shared);
    }

    /// Handles a reply. The frame's batch sequence is that of its message.
    pub(super) fn reply(
        &mut self,
        batch: BatchNumber,
        frame: ControlFrame,
        host: &mut Host,
        shared: &mut Shared<'_, '_>,
    ) {
        let (sequence, reply) = match frame {
            ControlFrame::PubAck(ack) => {
                let reply = Reply::Acknowledged {
                    stream_sequence: ack.sequence,
                    duplicate: ack.duplicate,
                };
                (ack.count.unwrap_or_default(), reply)
            }
            ControlFrame::Error { sequence, code } => (sequence, Reply::Refused(code)),
            ControlFrame::Ack(_)
            | ControlFrame::Gap(_)
            | ControlFrame::Refused(_)
            | ControlFrame::Status(_) => unreachable!("a plain publish gets a PubAck or an error"),
        };
        let had_room = self.has_room();
        if let Some((_, machine)) = self.open.as_mut().filter(|(open, _)| *open == batch) {
            machine.receive(shared.fabric.now, sequence, reply, &mut self.actions);
            self.resume(had_room, host, shared);
        }
    }

    /// Fires the state machine's timer.
    pub(super) fn timer(&mut self, host: &mut Host, shared: &mut Shared<'_, '_>) {
        let had_room = self.has_room();
        if let Some((_, machine)) = &mut self.open {
            let next_offer = |from| host.plan.next_offer(from);
            machine.wake(shared.fabric.now, next_offer, &mut self.actions);
            self.resume(had_room, host, shared);
        }
    }

    /// Ends the open batch, if there is one.
    pub(super) fn end(&mut self, outcome: Outcome, host: &mut Host, shared: &mut Shared<'_, '_>) {
        let Some((batch, machine)) = self.open.take() else {
            return;
        };
        shared.fabric.emit(&Event::BatchEnded {
            batch,
            outcome,
            code: 0,
            acknowledged: machine.answered(),
        });
        host.next_batch(outcome, machine.sent(), shared.fabric.now, shared);
    }

    /// Performs the state machine's actions, and publishes again if they have reopened the window.
    fn resume(&mut self, had_room: bool, host: &mut Host, shared: &mut Shared<'_, '_>) {
        self.perform(host, shared);
        if !had_room && self.has_room() {
            self.ready(host, shared);
        }
    }

    fn offer(&mut self, planned: Planned, host: &Host, shared: &mut Shared<'_, '_>) {
        let now = shared.fabric.now;
        let (batch, machine) = self.open.get_or_insert_with(|| {
            let batch = shared.number_batch();
            shared.fabric.emit(&Event::BatchStarted {
                publisher: host.id,
                batch,
                flow: 1,
                outstanding_acks: self.settings.in_flight,
                gap: GapMode::Ok,
            });
            (batch, Publisher::new(batch, self.settings))
        });
        self.busy_until = self.busy_until.max(now) + host.group.publish_cost;
        let labels = &mut shared.fabric.labels;
        self.last_label = labels.label(*batch, planned.sequence, self.last_label);
        shared.fabric.emit(&Event::Published {
            batch: *batch,
            operation: Operation::Append,
            bytes: planned.bytes,
            sequence: planned.sequence,
            intended: planned.intended,
        });
        let message = Message {
            planned,
            label: self.last_label,
        };
        send(*batch, &message, host, shared);
        machine.offer(now, message);
        machine.wait_for_room(now, &mut self.actions);
    }

    fn perform(&mut self, host: &mut Host, shared: &mut Shared<'_, '_>) {
        let Some((batch, machine)) = &self.open else {
            return;
        };
        let mut ended = None;
        for action in self.actions.drain(..) {
            match action {
                Action::Emit(event) => shared.fabric.emit(&event),
                Action::Resend(_, message) => send(*batch, &message, host, shared),
                Action::Ended(outcome) => ended = Some(outcome),
            }
        }
        match ended {
            Some(outcome) => self.end(outcome, host, shared),
            None => host.arm_timer(shared, machine.due()),
        }
    }
}

#[inline]
fn send(batch: BatchNumber, message: &Message, host: &Host, shared: &mut Shared<'_, '_>) {
    let Message { planned, label } = message;
    let (subject, subject_bytes) = host.subjects.get(planned.subject, shared.server);
    let headers = if host.group.has_headers() {
        host.group.headers_of(host.id, planned, planned.sequence)
    } else {
        None
    };
    let header_bytes = headers
        .as_ref()
        .map_or(0, |headers| headers.wire_bytes() as u32);
    let wire_bytes = subject_bytes + REPLY_BYTES + header_bytes + planned.bytes;
    let (now, connection) = (shared.fabric.now, ConnectionId(host.id.0));
    let departure = shared
        .server
        .charge_publish(now, connection, subject, wire_bytes.into());
    let frame = || UpFrame {
        batch,
        flow: PLAIN_FLOW,
        gap: GapMode::Ok,
        operation: Operation::Append,
        sequence: planned.sequence,
        subject,
        payload: Payload {
            bytes: planned.bytes,
            digest: *label,
        },
        headers,
        wire_bytes,
    };
    shared
        .fabric
        .send_up_with(departure, host.id, wire_bytes, frame);
}
