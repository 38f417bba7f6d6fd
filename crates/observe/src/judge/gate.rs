//! Judge: a publisher does not send while its window is full.

use super::{CheckContext, Judge, Start, cause};
use tidegate_model::batch::fast::window::Window;
use tidegate_model::event::Event;
use tidegate_model::nats::ack::FlowAck;
use tidegate_model::nats::{BatchSequence, GapMode, Operation};

/// No message is sent while the window is full according to the latest ack received. A shrinking
/// flow may leave a publisher above its window, which is allowed as long as it does not send. Pings
/// are exempt. The second message must wait for the first reply.
#[derive(Clone, Debug, Hash)]
pub struct NothingSentThroughAShutGate {
    window: Window,
    opened: bool,
    /// The client does not report the flow of its acks, so its window cannot be checked.
    flow_unknown: bool,
    errors_count_as_acks: bool,
    /// Present for clients that may check only after a publish.
    allowed: Option<Allowance>,
}

/// The sample code of ADR-50 checks the window after each publish but the first. An ack that
/// lowers the flow between two calls therefore cannot stop the next message.
#[derive(Clone, Copy, Debug, Default, Hash)]
struct Allowance {
    sent: BatchSequence,
    /// The window has been open since that message.
    next: bool,
}

impl Judge for NothingSentThroughAShutGate {
    const NAME: &'static str = "nothing-sent-through-a-shut-gate";
    const CLAUSE: &'static str =
        "fast.flow.gate, fast.start.wait: a client stops at its outstanding acks";

    fn new(start: &Start) -> Self {
        let outstanding_acks = u8::try_from(start.outstanding_acks).unwrap_or(u8::MAX);
        Self {
            window: Window::new(start.flow, outstanding_acks),
            opened: false,
            allowed: None,
            flow_unknown: false,
            errors_count_as_acks: start.manner.errors_count_as_acks && start.gap == GapMode::Ok,
        }
    }

    #[inline(always)]
    fn see(&mut self, event: &Event, check: &mut CheckContext<'_>) {
        match *event {
            Event::Published {
                operation,
                sequence,
                ..
            } if operation != Operation::Ping => {
                self.judge(sequence, check);
                if let Some(allowed) = &mut self.allowed {
                    allowed.sent = sequence;
                    allowed.next =
                        operation == Operation::Start || self.window.is_open_at(sequence);
                }
            }
            Event::AckSeen { flow, sequence, .. } => {
                self.opened = true;
                self.flow_unknown |= flow == 0;
                self.window.on_ack(FlowAck {
                    sequence,
                    messages: flow,
                });
                if let Some(allowed) = &mut self.allowed {
                    allowed.next |= self.window.is_open_at(allowed.sent);
                }
            }
            Event::ErrorSeen { sequence, .. } if self.errors_count_as_acks => {
                self.opened = true;
                self.window.cover(sequence);
            }
            _ => {}
        }
    }
}

impl NothingSentThroughAShutGate {
    /// Accepts a client that checks its window only after publishing.
    pub(super) fn checked_after_publish(mut self, accepted: bool) -> Self {
        self.allowed = accepted.then(Allowance::default);
        self
    }

    #[inline(always)]
    fn judge(&self, sequence: BatchSequence, check: &mut CheckContext<'_>) {
        let sent = BatchSequence(sequence.0.saturating_sub(1));
        let has_room =
            self.allowed.is_some_and(|allowed| allowed.next) || self.window.is_open_at(sent);
        if self.flow_unknown || sent.0 == 0 || (self.opened && has_room) {
            return;
        }
        self.report(sequence, sent, check);
    }

    #[cold]
    fn report(&self, sequence: BatchSequence, sent: BatchSequence, check: &mut CheckContext<'_>) {
        let (acked, flow) = (self.window.acked(), self.window.flow());
        let message = if self.opened {
            format!(
                "message {sequence} was sent with a full window: {sent} sent, {acked} acked, \
             at a flow of {flow}"
            )
        } else {
            format!("message {sequence} was sent before the first reply arrived")
        };
        check.violation((Self::NAME, Self::CLAUSE), cause::WINDOW_EXCEEDED, message);
    }
}
