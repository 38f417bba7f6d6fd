//! Messages that reach no stream, because there are no responders or a route lost them.

use super::Action;
use super::message::{BatchHandle, Fact, Loss, Publish, Reply};
use crate::nats::{BatchSequence, Operation};
use tidegate_core::machine::Sink;

/// Reports that a message has no responders and notifies its sender.
pub(super) fn unheard(publish: &Publish, out: &mut dyn Sink<Action>) {
    if let Some((batch, operation, sequence)) = publish.frame() {
        out.emit(Action::Fact(Fact::Unheard {
            batch,
            operation,
            sequence,
        }));
    }
    if let Some(to) = publish.reply {
        let reply = Reply::NoResponders(publish.subject);
        out.emit(Action::Send { to, reply });
    }
}

/// Reports a silently lost message if it is a fast-batch frame.
pub(super) fn lost(
    frame: Option<(BatchHandle, Operation, BatchSequence)>,
    loss: Loss,
    out: &mut dyn Sink<Action>,
) {
    if let Some((batch, operation, sequence)) = frame {
        out.emit(Action::Fact(Fact::LostInside {
            batch,
            operation,
            sequence,
            loss,
        }));
    }
}
