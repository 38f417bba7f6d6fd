//! Judge: an ack only covers messages that the server has.

use super::contiguous::Contiguous;
use super::{CheckContext, Judge, Start};
use tidegate_model::event::Event;
use tidegate_model::nats::{BatchSequence, GapMode};

/// In gap mode `fail`, a flow ack means that every message up to its sequence is stored or
/// deduplicated. In gap mode `ok`, it only must not exceed the highest sequence received.
#[derive(Clone, Debug, Hash)]
pub struct AcksCoverWhatTheyClaim {
    gap: GapMode,
    /// The contiguous prefix of stored or deduplicated messages.
    contiguous: Contiguous,
    /// The highest sequence that the server has received.
    highest: BatchSequence,
}

impl Judge for AcksCoverWhatTheyClaim {
    const NAME: &'static str = "acks-cover-what-they-claim";
    const CLAUSE: &'static str =
        "fast.ack.covers-fail, fast.ack.covers-ok: an ack covers what is persisted";

    fn new(start: &Start) -> Self {
        Self {
            gap: start.gap,
            contiguous: Contiguous::default(),
            highest: BatchSequence(0),
        }
    }

    #[inline(always)]
    fn see(&mut self, event: &Event, check: &mut CheckContext<'_>) {
        match *event {
            Event::Stored { sequence, .. } => {
                self.contiguous.stored(sequence);
                self.highest = self.highest.max(sequence);
            }
            Event::Deduplicated { sequence, .. } => {
                self.contiguous.duplicate(sequence);
                self.highest = self.highest.max(sequence);
            }
            Event::Rejected { sequence, .. } | Event::ControlReceived { sequence, .. } => {
                self.highest = self.highest.max(sequence);
            }
            Event::AckSent { sequence, .. } => self.judge(sequence, check),
            _ => {}
        }
    }
}

impl AcksCoverWhatTheyClaim {
    #[inline(always)]
    fn judge(&self, sequence: BatchSequence, check: &mut CheckContext<'_>) {
        let (covered, what) = match self.gap {
            GapMode::Fail => (self.contiguous.up_to(), "is stored contiguously only up to"),
            GapMode::Ok => (self.highest, "has arrived only up to"),
        };
        if sequence > covered {
            check.report::<Self>(format!(
                "an ack covers {sequence}, but the batch {what} {covered}"
            ));
        }
    }
}
