//! Counts a publisher's pending arrivals up to a given time without publishing them.

use super::Arrivals;
use tidegate_core::machine::Time;
use tidegate_scenario::Pause;

/// Poisson arrivals to sample individually before switching to the mean rate.
const MAX_BACKLOG_SAMPLES: u64 = 1 << 20;

/// The remaining arrivals, as a publisher that keeps up would consume them.
#[derive(Clone, Debug)]
pub(super) struct Backlog<'p> {
    pub(super) arrivals: Arrivals,
    /// An arrival taken from `arrivals` but not yet offered.
    pub(super) due: Option<Time>,
    pub(super) pauses: &'p [Pause],
    pub(super) messages: u32,
    /// Position in the batch, followed by the index of its next pause.
    pub(super) sequence: u32,
    pub(super) next_pause: usize,
}

impl Backlog<'_> {
    /// Skips up to `max` arrivals before `until` and returns their count.
    pub(super) fn pass(&mut self, until: Time, max: u64) -> u64 {
        let mut draws = MAX_BACKLOG_SAMPLES;
        let mut backlog = 0;
        while backlog < max {
            if self.sequence == self.messages {
                (self.sequence, self.next_pause) = (0, 0);
            }
            // Batch boundaries matter only if there are pauses.
            let segment = match self.pauses.get(self.next_pause) {
                _ if self.pauses.is_empty() => max - backlog,
                Some(pause) => u64::from(pause.after.min(self.messages) - self.sequence),
                None => u64::from(self.messages - self.sequence),
            };
            let segment = segment.min(max - backlog);
            let mut passed = 0;
            if let Some(due) = self.due {
                if due >= until {
                    break;
                }
                self.due = None;
                passed = 1;
            }
            passed += self.arrivals.pass(until, segment - passed, &mut draws);
            backlog += passed;
            let more = u32::try_from(passed).unwrap_or(u32::MAX);
            self.sequence = self.sequence.saturating_add(more);
            if passed < segment {
                break;
            }
            while let Some(pause) = self.pauses.get(self.next_pause)
                && pause.after <= self.sequence
            {
                self.arrivals.pause(until, pause.span.0);
                self.next_pause += 1;
            }
        }
        backlog
    }

    /// Starts an off period at `at`: ends the batch and delays later arrivals by `span`.
    pub(super) fn leave(&mut self, at: Time, span: Time) {
        (self.sequence, self.next_pause) = (0, 0);
        self.arrivals.pause(at, span);
        self.due = self
            .due
            .map(|due| if due == Time::NEVER { due } else { due + span });
    }
}
