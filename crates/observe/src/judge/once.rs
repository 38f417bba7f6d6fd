//! Judge: nothing is stored twice.

use std::collections::BTreeSet;

use super::{CheckContext, Judge, Start};
use tidegate_model::event::{DropCause, Event};
use tidegate_model::nats::BatchSequence;

/// Within a batch, messages go into the stream in the order of their sequences and each at most
/// once, in either gap mode. Only a plain publish that is retried may follow later messages.
#[derive(Clone, Debug, Hash)]
pub struct NothingStoredTwice {
    last: BatchSequence,
    is_fast: bool,
    /// The messages that await a retry or its outcome.
    retried: BTreeSet<BatchSequence>,
}

impl Judge for NothingStoredTwice {
    const NAME: &'static str = "nothing-stored-twice";
    const CLAUSE: &'static str =
        "fast.gap.order, fast.gap.backward: messages are stored in order, each at most once";

    fn new(start: &Start) -> Self {
        Self {
            last: BatchSequence(0),
            is_fast: start.manner.fast_ingest,
            retried: BTreeSet::new(),
        }
    }

    #[inline(always)]
    fn see(&mut self, event: &Event, check: &mut CheckContext<'_>) {
        match *event {
            Event::Stored {
                sequence,
                stream_sequence,
                ..
            } => {
                let is_retry = !self.retried.is_empty() && self.retried.remove(&sequence);
                if sequence <= self.last && !is_retry {
                    let last = self.last;
                    check.report::<Self>(format!(
                        "message {sequence} was stored at {stream_sequence}, after message {last} of the same batch"
                    ));
                }
                self.last = sequence.max(self.last);
            }
            Event::Dropped {
                cause: DropCause::NoResponders,
                operation: Some(_),
                sequence,
                ..
            } if !self.is_fast => {
                self.retried.insert(sequence);
            }
            Event::ErrorSeen { sequence, .. } => {
                self.retried.remove(&sequence);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::{Judges, PublisherConfig};
    use tidegate_core::machine::Time;
    use tidegate_model::event::{BatchNumber, Observer as _, PublisherId};
    use tidegate_model::nats::{GapMode, Operation, StreamSequence};

    /// The violations of a plain publisher that retries message 1.
    fn violations(stored: &[u64]) -> usize {
        let config = PublisherConfig {
            ack_timeout: Time::NEVER,
            errors_count_as_acks: false,
            fast_ingest: false,
        };
        let (mut judges, batch) = (Judges::new(vec![config], true), BatchNumber(0));
        let mut see = |event| judges.see(Time::ZERO, &event);
        see(Event::BatchStarted {
            publisher: PublisherId(0),
            batch,
            flow: 1,
            outstanding_acks: 10,
            gap: GapMode::Ok,
        });
        see(Event::Dropped {
            batch,
            cause: DropCause::NoResponders,
            operation: Some(Operation::Append),
            sequence: BatchSequence(1),
        });
        for (position, sequence) in (1..).zip(stored) {
            see(Event::Stored {
                batch,
                bytes: 0,
                digest: 0,
                sequence: BatchSequence(*sequence),
                stream_sequence: StreamSequence(position),
            });
        }
        judges.findings().violations.len()
    }

    #[test]
    fn only_a_retried_message_may_be_late_and_only_once() {
        assert_eq!(violations(&[2, 3, 1]), 0);
        assert_eq!(violations(&[3, 2, 1]), 1);
        assert_eq!(violations(&[2, 1, 1]), 1);
        assert_eq!(violations(&[1, 2, 1]), 1);
    }
}
