//! Dispatches events to the [`Recorder`].

use super::Recorder;
use super::batch::ServerState;
use super::in_flight::Message;
use super::outcomes::Position;
use tidegate_core::machine::Time;
use tidegate_model::event::{BatchNumber, DropCause, Event, ExtendedEvent, Observer};
use tidegate_model::nats::header::Status;
use tidegate_model::nats::{BatchSequence, Operation};

impl Observer for Recorder {
    /// Records each burst of equal messages in one step.
    fn see_all(&mut self, mut events: &[(Time, Event)]) {
        while let [(at, event), rest @ ..] = events {
            events = rest;
            // The two events of every message bypass the general dispatch.
            match *event {
                Event::Published {
                    operation: Operation::Append,
                    batch,
                    ..
                } => {
                    self.advance_to(*at);
                    self.see_publish(*at, event);
                    if matches!(rest, [(_, Event::Published { batch: next, .. }), ..] if *next == batch)
                    {
                        events = &rest[self.see_repeats(*at, event, rest)..];
                    }
                }
                Event::Stored {
                    batch,
                    sequence,
                    stream_sequence,
                    ..
                } => {
                    let position = Position {
                        sequence: sequence.0,
                        stream_sequence: stream_sequence.0,
                    };
                    self.store(*at, batch, position);
                }
                _ => self.dispatch(*at, event),
            }
        }
    }

    fn see(&mut self, at: Time, event: &Event) {
        self.dispatch(at, event);
    }

    fn see_extended(&mut self, at: Time, event: &ExtendedEvent) {
        if let Some(deliveries) = &mut self.store_times.deliveries {
            deliveries.see(at, event, self.load_end);
        }
    }
}

impl Recorder {
    #[inline(always)]
    fn dispatch(&mut self, at: Time, event: &Event) {
        self.advance_parts(at, event);
        match *event {
            Event::Published { .. } => self.see_publish(at, event),
            Event::Stored {
                batch,
                sequence,
                stream_sequence,
                ..
            } => {
                let position = Position {
                    sequence: sequence.0,
                    stream_sequence: stream_sequence.0,
                };
                self.store(at, batch, position);
            }
            Event::AckSeen {
                batch,
                flow,
                sequence,
            } => self.ack(at, batch, flow, sequence),
            Event::AckArrived {
                batch,
                flow,
                sequence,
                arrived,
            } => self.ack_arrived(at, batch, flow, sequence.0, arrived.as_nanos()),
            Event::Blocked { batch } => self.block(at, batch),
            Event::Unblocked { batch } => self.unblock(at, batch),
            Event::BatchStarted {
                publisher,
                batch,
                flow,
                ..
            } => self.start(at, publisher, batch, flow),
            Event::GapSeen { .. } | Event::ErrorSeen { .. } | Event::RefusalSeen { .. } => {
                self.see_gap_or_error(at, event);
            }
            Event::PubAckSeen { .. } | Event::BatchEnded { .. } => self.see_end(at, event),
            Event::MessageAckSeen {
                batch,
                duplicate,
                sequence,
                ..
            } => {
                self.totals.pub_acks += 1;
                self.duplicate_pub_acks += u64::from(duplicate);
                if duplicate && self.server_watched {
                    self.deduplicate_once(batch, sequence.0);
                }
                self.credit_one(at, batch, sequence);
            }
            Event::BatchOpened { batch, .. } => self.set_server_state(batch, ServerState::Open),
            Event::BatchForgotten { batch, .. } => self.set_server_state(batch, ServerState::Over),
            Event::RefusalSent { batch, code } => self.refusal_sent(batch, code),
            Event::Rejected {
                batch, sequence, ..
            } => self.decide(batch, sequence.0),
            Event::Deduplicated { batch, sequence } => self.deduplicate(batch, sequence.0),
            Event::GapSent {
                batch,
                expected,
                received,
            } => self.report(batch, expected.0, received.0.saturating_sub(1)),
            Event::ErrorSent {
                batch, sequence, ..
            } => self.report(batch, sequence.0, sequence.0),
            Event::Dropped {
                batch,
                cause,
                operation,
                sequence,
            } => self.drop_frame(batch, cause, operation, sequence.0),
            Event::Fault { fault, server } => self.fault(at, fault, server),
            Event::Healed { fault } => self.fault_over(at, fault),
            Event::LeaderChanged { leader } => self.leader_changed(at, leader),
            Event::ApiAsked { .. } | Event::ApiAnswered { .. } | Event::ApiUnanswered { .. } => {
                self.api.see(at, event, &self.places);
                self.series.api(at, event);
            }
            Event::Withheld { messages, .. } => self.withheld += messages,
            Event::StreamRewound { lost, .. } => self.rewound(lost),
            Event::SlowConsumer { .. } => self.slow_consumers += 1,
            // Judges read these.
            Event::Raft { .. } => {}
            // Replies are counted when the client receives them; judges compare sent with received.
            Event::ControlReceived {
                batch,
                operation: Operation::Ping,
                ..
            } => self.ping_received(at, batch),
            Event::PublisherDone { .. }
            | Event::ControlReceived { .. }
            | Event::AtRest { .. }
            | Event::ApiDropped { .. }
            | Event::AckSent { .. }
            | Event::PubAckSent { .. } => {}
        }
    }
}

/// Whether this event extends the run's slices. A live run emits many server events during
/// read-back, long after the last message, and those must not lengthen the run.
const fn extends_the_run(event: &Event) -> bool {
    match event {
        Event::Published { .. }
        | Event::AckSeen { .. }
        | Event::AckArrived { .. }
        | Event::Blocked { .. }
        | Event::Unblocked { .. }
        | Event::BatchStarted { .. }
        | Event::GapSeen { .. }
        | Event::ErrorSeen { .. }
        | Event::RefusalSeen { .. }
        | Event::PubAckSeen { .. }
        | Event::MessageAckSeen { .. }
        | Event::BatchEnded { .. }
        | Event::ApiAsked { .. }
        | Event::ApiAnswered { .. }
        | Event::ApiUnanswered { .. } => true,
        Event::Stored { .. }
        | Event::BatchOpened { .. }
        | Event::BatchForgotten { .. }
        | Event::RefusalSent { .. }
        | Event::Rejected { .. }
        | Event::Deduplicated { .. }
        | Event::Dropped { .. }
        | Event::Fault { .. }
        | Event::LeaderChanged { .. }
        | Event::Withheld { .. }
        | Event::StreamRewound { .. }
        | Event::SlowConsumer { .. }
        | Event::Raft { .. }
        | Event::ControlReceived { .. }
        | Event::PublisherDone { .. }
        | Event::AtRest { .. }
        | Event::Healed { .. }
        | Event::ApiDropped { .. }
        | Event::AckSent { .. }
        | Event::GapSent { .. }
        | Event::ErrorSent { .. }
        | Event::PubAckSent { .. } => false,
    }
}

impl Recorder {
    #[inline]
    fn advance_parts(&mut self, at: Time, event: &Event) {
        if extends_the_run(event) {
            self.advance_to(at);
        }
    }

    /// Records the leading events of `rest` that repeat the append `first` with the next sequences, and
    /// returns their number.
    #[inline]
    fn see_repeats(&mut self, at: Time, first: &Event, rest: &[(Time, Event)]) -> usize {
        let Event::Published {
            batch,
            operation: Operation::Append,
            bytes,
            sequence,
            intended,
        } = *first
        else {
            return 0;
        };
        let sequences = sequence.0.saturating_add(1)..u64::from(u32::MAX);
        let repeats = rest
            .iter()
            .zip(sequences)
            .take_while(|((then, event), next)| {
                let repeat = Event::Published {
                    batch,
                    operation: Operation::Append,
                    bytes,
                    sequence: BatchSequence(*next),
                    intended,
                };
                *then == at && *event == repeat
            })
            .count();
        if repeats == 0 {
            return 0;
        }
        let next = Message {
            sent: at.as_nanos(),
            intended: intended.min(at).as_nanos(),
            sequence: sequence.0 as u32 + 1,
            bytes,
        };
        if self.publish_more(batch, next, repeats as u32) {
            repeats
        } else {
            0
        }
    }

    #[inline(always)]
    fn see_publish(&mut self, at: Time, event: &Event) {
        if let Event::Published {
            batch,
            operation,
            bytes,
            sequence,
            intended,
        } = *event
        {
            if operation.stores() {
                let message = Message {
                    sent: at.as_nanos(),
                    intended: intended.as_nanos().min(at.as_nanos()),
                    sequence: u32::try_from(sequence.0).unwrap_or(u32::MAX),
                    bytes,
                };
                self.publish(at, batch, message);
            }
            if operation == Operation::Ping {
                self.ping(at, batch);
            }
        }
    }

    #[inline(never)]
    fn see_end(&mut self, at: Time, event: &Event) {
        if let Event::PubAckSeen {
            batch,
            duplicate,
            count,
            ..
        } = *event
        {
            self.totals.pub_acks += 1;
            self.duplicate_pub_acks += u64::from(duplicate);
            self.credit(at, batch, count);
        }
        if let Event::BatchEnded {
            batch,
            outcome,
            code,
            acknowledged,
        } = *event
        {
            self.credit(at, batch, acknowledged);
            self.end(at, batch, (outcome, code));
        }
    }

    #[inline(never)]
    fn see_gap_or_error(&mut self, at: Time, event: &Event) {
        if let Event::GapSeen {
            batch,
            expected,
            received,
        } = *event
        {
            let missing = self.exclude(batch, expected.0, received.0);
            self.totals.gaps += 1;
            self.totals.missing += missing;
            self.series.gap(at, missing);
        }
        if let Event::ErrorSeen {
            batch,
            code,
            sequence,
        } = *event
        {
            let refused = self.exclude(batch, sequence.0, sequence.0.saturating_add(1));
            self.report(batch, sequence.0, sequence.0);
            self.totals.refused += refused;
            self.series.leave_in_flight(at, refused);
            self.error(at, code);
        }
        if let Event::RefusalSeen { code, .. } = *event {
            self.error(at, code);
        }
    }

    fn refusal_sent(&mut self, batch: BatchNumber, code: u16) {
        // A full queue, or a leaderless stream with the batch open, rejects one message. Any other
        // error rejects the batch.
        let leaderless = code == Status::NO_RESPONDERS.code
            && self
                .batches
                .get_mut(batch)
                .is_some_and(|batch| batch.server_state == ServerState::Open);
        if code != Status::TOO_MANY_REQUESTS.code && !leaderless {
            self.set_server_state(batch, ServerState::Over);
        }
    }

    fn drop_frame(
        &mut self,
        number: BatchNumber,
        cause: DropCause,
        operation: Option<Operation>,
        sequence: u64,
    ) {
        self.dropped[cause as usize] += 1;
        if let Some(operation) = operation.filter(|operation| operation.stores())
            && let Some(batch) = self.batches.get_mut(number)
        {
            batch.lose(operation, sequence);
            self.remove_if_finished(number);
        }
    }
}
