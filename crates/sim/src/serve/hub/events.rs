//! What a hub tells its observer besides facts of its server: what was lost on the way, and who was closed.

use super::{ControlFrame, DropCause, Event, Late, Observer as _, Reply, ReplyTo, ServerEndpoint};

impl ServerEndpoint {
    /// A reply was lost before it left the servers.
    pub(super) fn lost_inside(&mut self, to: ReplyTo, reply: Reply, cause: DropCause) {
        let batch = self.front.batch_of(to).map(|batch| self.number(batch));
        if let (Some(batch), Some(frame)) = (batch, ControlFrame::of(&reply)) {
            self.tell(&Event::sent(batch, frame));
        }
        self.tell_lost(&Late::Down(to, reply), cause);
    }

    /// Tells of the clients that were closed since they are too slow.
    pub(super) fn tell_slow(&mut self) {
        for (id, limit) in std::mem::take(&mut self.ports.slow) {
            let client = self.publishers.get(&id).copied();
            self.tell(&Event::SlowConsumer { client, limit });
        }
    }

    /// A frame is lost.
    pub(super) fn tell_lost(&mut self, late: &Late, cause: DropCause) {
        if let Some((batch, operation, sequence)) = late.frame(|to| self.front.batch_of(to)) {
            let batch = self.number(batch);
            self.tell(&Event::Dropped {
                batch,
                cause,
                operation,
                sequence,
            });
        }
    }

    pub(super) fn tell(&mut self, event: &Event) {
        self.tally.see(self.now, event);
        self.observer.see(self.now, event);
    }
}
