//! Socket arrival times of acks that the client processes later.

use std::collections::VecDeque;

use super::Recorder;
use super::in_flight::{InFlight, MessageRun};
use tidegate_core::machine::Time;
use tidegate_model::event::BatchNumber;

/// The acks of one batch that the client has not processed yet, in order.
#[derive(Clone, Default)]
pub(super) struct Arrivals {
    waiting: VecDeque<Arrival>,
    /// Whether arrivals are reported.
    are_reported: bool,
}

#[derive(Clone)]
struct Arrival {
    /// The last message that it covers.
    covers: u64,
    at: u64,
}

impl Arrivals {
    /// An ack for messages up to `covers` came at `at`.
    pub(super) fn push(&mut self, covers: u64, at: u64) {
        self.are_reported = true;
        // A repeated ack covers nothing new.
        let newest = self.waiting.back();
        if newest.is_none_or(|newest| newest.covers < covers) {
            self.waiting.push_back(Arrival { covers, at });
        }
    }

    /// Whether arrivals are reported for this batch.
    pub(super) const fn are_reported(&self) -> bool {
        self.are_reported
    }

    /// Like [`InFlight::next_covered`] for an ack processed at `now`, but also returns when the
    /// first ack for these messages arrived, if arrivals are reported. That is `now` at the latest,
    /// even if the report is still pending.
    #[inline]
    pub(super) fn next_covered(
        &mut self,
        in_flight: &mut InFlight,
        sequence: u64,
        now: u64,
    ) -> Option<(MessageRun, Option<u64>)> {
        while let Some(first) = self.waiting.front()
            && first.covers <= sequence
        {
            if let Some(run) = in_flight.next_covered(first.covers) {
                return Some((run, Some(first.at)));
            }
            self.waiting.pop_front();
        }
        let run = in_flight.next_covered(sequence)?;
        Some((run, self.are_reported.then_some(now)))
    }
}

impl Recorder {
    /// Records the arrival of an ack at the socket. `flow` is 0 if the ack carries none.
    pub(super) fn ack_arrived(
        &mut self,
        now: Time,
        number: BatchNumber,
        flow: u16,
        covers: u64,
        at: u64,
    ) {
        let Some(batch) = self.batches.get_mut(number).filter(|batch| !batch.ended) else {
            return;
        };
        batch.arrivals.push(covers, at);
        if flow > 0 {
            self.series.granted(now, &mut batch.flow, flow);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::in_flight::Message;
    use super::*;

    #[test]
    fn uses_first_covering_ack() {
        let (mut arrivals, mut in_flight) = (Arrivals::default(), InFlight::default());
        for sequence in 1..=9 {
            in_flight.push(Message {
                sent: 0,
                intended: 0,
                sequence,
                bytes: 1,
            });
        }
        let mut taken = |arrivals: &mut Arrivals, sequence| {
            let mut all = Vec::new();
            while let Some((run, at)) = arrivals.next_covered(&mut in_flight, sequence, 100) {
                all.push((run.messages, at));
            }
            all
        };
        assert_eq!(taken(&mut arrivals, 1), [(1, None)]);
        for (covers, at) in [(3, 10), (3, 15), (6, 20)] {
            arrivals.push(covers, at);
        }
        // Processed before its arrival was reported, so it arrived no later than now.
        assert_eq!(
            taken(&mut arrivals, 7),
            [(2, Some(10)), (3, Some(20)), (1, Some(100))]
        );
        arrivals.push(7, 101);
        arrivals.push(9, 102);
        assert_eq!(taken(&mut arrivals, 8), [(1, Some(100))]);
        assert_eq!(taken(&mut arrivals, 9), [(1, Some(102))]);
    }
}
