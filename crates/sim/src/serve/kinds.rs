//! Classifies frames for fault matching, and identifies batches, messages and publishers.

use super::identities::Arrival;
pub(crate) use tidegate_driver::fault::kind_of;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, Event, PublisherId};
use tidegate_model::nats::BatchSequence;
use tidegate_model::server::message::{AtomicFact, BatchHandle, Fact, Payload};
use tidegate_scenario::FrameKind;

/// The wire size of a reply: `MSG` line, subject and a short JSON body. Real replies vary by a few
/// digits; the model uses a fixed size.
pub(crate) const REPLY_FRAME_BYTES: u64 = 150;

/// Maps a batch's handle and ID to its number in the run. Repeated calls must return the same
/// number.
pub type Numbering = Box<dyn FnMut(BatchHandle, &str) -> BatchNumber>;

/// Identifies a stored message outside a fast batch by its payload.
pub type Messages = Box<dyn FnMut(Payload) -> Option<(BatchNumber, BatchSequence)>>;

/// Identifies a publisher by its source address.
pub type Hosts = Box<dyn FnMut(&str) -> PublisherId>;

/// The kind of a reply. Faults cannot select a bare status.
pub const fn reply_kind(frame: ControlFrame) -> Option<FrameKind> {
    match frame {
        ControlFrame::Ack(_) => Some(FrameKind::FlowAck),
        ControlFrame::Gap(_) => Some(FrameKind::Gap),
        ControlFrame::Error { .. } => Some(FrameKind::FlowError),
        ControlFrame::PubAck(_) | ControlFrame::Refused(_) => Some(FrameKind::PubAck),
        ControlFrame::Status(_) => None,
    }
}

/// The batch sequence that a reply refers to.
pub fn reply_sequence(frame: ControlFrame) -> BatchSequence {
    match frame {
        ControlFrame::Ack(ack) => ack.sequence,
        ControlFrame::Gap(gap) => gap.received,
        ControlFrame::Error { sequence, .. } => sequence,
        ControlFrame::PubAck(ack) => ack.count.unwrap_or_default(),
        ControlFrame::Refused(_) | ControlFrame::Status(_) => BatchSequence(0),
    }
}

/// The event for a stored message outside a fast batch, if `identify` knows its label. The fact gets its original payload
/// back.
pub(super) fn stored_event(
    fact: &mut Fact,
    identify: impl FnOnce(Payload) -> Option<Arrival>,
) -> Option<Event> {
    let (Fact::Stored {
        payload,
        stream_sequence,
        ..
    }
    | Fact::Atomic(AtomicFact::Stored {
        payload,
        stream_sequence,
        ..
    })) = fact
    else {
        return None;
    };
    let arrival = identify(*payload)?;
    *payload = arrival.payload;
    let (batch, sequence) = arrival.message?;
    Some(Event::Stored {
        batch,
        bytes: payload.bytes,
        digest: payload.digest,
        sequence,
        stream_sequence: *stream_sequence,
    })
}
