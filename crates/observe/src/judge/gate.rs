//! Judge: a publisher does not send while its window is full.

use super::{CheckContext, Judge, Start};
use tidegate_model::batch::fast::window::Window;
use tidegate_model::event::Event;
use tidegate_model::nats::ack::FlowAck;
use tidegate_model::nats::{BatchSequence, GapMode, Operation};

/// No message is sent while the window is full according to the latest ack received. A shrinking
/// flow may leave a publisher above its window, which is allowed as long as it does not send. Pings
/// are exempt. The second message must wait for the first reply.
#[derive(Clone, Debug)]
pub struct NothingSentThroughAShutGate {
    window: Window,
    opened: bool,
    /// The client does not report the flow of its acks, so its window cannot be checked.
    flow_unknown: bool,
    errors_count_as_acks: bool,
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
            flow_unknown: false,
            errors_count_as_acks: start.manner.errors_count_as_acks && start.gap == GapMode::Ok,
        }
    }

    #[inline]
    fn see(&mut self, event: &Event, check: &mut CheckContext<'_>) {
        match *event {
            Event::Published {
                operation,
                sequence,
                ..
            } if operation != Operation::Ping => {
                self.judge(sequence, check);
            }
            Event::AckSeen { flow, sequence, .. } => {
                self.opened = true;
                self.flow_unknown |= flow == 0;
                self.window.on_ack(FlowAck {
                    sequence,
                    messages: flow,
                });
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
    fn judge(&self, sequence: BatchSequence, check: &mut CheckContext<'_>) {
        let sent = BatchSequence(sequence.0.saturating_sub(1));
        if self.flow_unknown || sent.0 == 0 || (self.opened && self.window.is_open_at(sent)) {
            return;
        }
        let (acked, flow) = (self.window.acked(), self.window.flow());
        check.report::<Self>(if self.opened {
            format!(
                "message {sequence} was sent with a full window: {sent} sent, {acked} acked, \
             at a flow of {flow}"
            )
        } else {
            format!("message {sequence} was sent before the first reply arrived")
        });
    }
}
