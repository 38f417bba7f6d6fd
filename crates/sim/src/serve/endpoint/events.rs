//! Events that the endpoint emits itself: dropped frames and slow consumers.

use super::{
    ControlFrame, DropCause, Event, InFlight, Observer as _, Reply, ReplyTo, ServerEndpoint,
};

impl ServerEndpoint {
    /// Reports a reply that was lost inside the cluster.
    pub(super) fn emit_reply_lost(&mut self, to: ReplyTo, reply: Reply, cause: DropCause) {
        let batch = self.front.batch_of(to).map(|batch| self.number(batch));
        if let (Some(batch), Some(frame)) = (batch, ControlFrame::of(&reply)) {
            self.emit(&Event::sent(batch, frame));
        }
        self.emit_lost(&InFlight::Down(to, reply), cause);
    }

    /// Reports the clients that were disconnected as slow consumers.
    pub(super) fn emit_slow_consumers(&mut self) {
        for (id, limit) in std::mem::take(&mut self.ports.slow) {
            let client = self.publishers.get(&id).copied();
            self.emit(&Event::SlowConsumer { client, limit });
        }
    }

    /// Reports a dropped frame.
    pub(super) fn emit_lost(&mut self, late: &InFlight, cause: DropCause) {
        if let Some((batch, operation, sequence)) = late.frame(|to| self.front.batch_of(to)) {
            let batch = self.number(batch);
            self.emit(&Event::Dropped {
                batch,
                cause,
                operation,
                sequence,
            });
        } else if let Some(frame) = self.atomic_frame(late) {
            self.emit(&Event::Dropped {
                batch: frame.batch,
                cause,
                operation: frame.operation,
                sequence: frame.sequence,
            });
        }
    }

    pub(super) fn emit(&mut self, event: &Event) {
        self.tally.see(self.now, event);
        self.emit_uncounted(event);
    }

    pub(super) fn emit_uncounted(&mut self, event: &Event) {
        self.trigger_on_event(event);
        self.observer.see(self.now, event);
    }
}
