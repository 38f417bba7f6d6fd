//! Judge: nothing is stored twice.

use super::{CheckContext, Judge, Start};
use tidegate_model::event::Event;
use tidegate_model::nats::BatchSequence;

/// Within a batch, messages go into the stream in the order of their sequences and each at most
/// once, in either gap mode.
#[derive(Clone, Debug, Hash)]
pub struct NothingStoredTwice {
    last: BatchSequence,
}

impl Judge for NothingStoredTwice {
    const NAME: &'static str = "nothing-stored-twice";
    const CLAUSE: &'static str =
        "fast.gap.order, fast.gap.backward: messages are stored in order, each at most once";

    fn new(_: &Start) -> Self {
        Self {
            last: BatchSequence(0),
        }
    }

    #[inline(always)]
    fn see(&mut self, event: &Event, check: &mut CheckContext<'_>) {
        if let Event::Stored {
            sequence,
            stream_sequence,
            ..
        } = *event
        {
            if sequence <= self.last {
                let last = self.last;
                check.report::<Self>(format!(
                    "message {sequence} was stored at {stream_sequence}, after message {last} of the same batch"
                ));
            }
            self.last = sequence.max(self.last);
        }
    }
}
