//! Shares the work of applying appends: the first replica summarizes each run for the followers.

use std::collections::VecDeque;
use std::sync::Arc;

use super::replica::Proposal;
use super::route::Routed;
use crate::raft::message::Record;
use crate::server::host::Host;
use crate::stream::{AppendSummary, StreamContext};

/// Shorter runs are cheaper to repeat than to summarize.
const MIN_MESSAGES: usize = 16;
/// A follower that lags by more runs applies them message by message.
const MAX_RUNS: usize = 32;

/// Recent runs of appends, oldest first.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct SharedRuns(VecDeque<Run>);

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Run {
    record: Arc<Record<Proposal>>,
    /// The index of its first proposal in the record.
    start: usize,
    summary: AppendSummary,
    /// Replicas that have not applied the summary.
    remaining: usize,
}

impl SharedRuns {
    /// Applies a record's ordinary appends from `start` on, and returns their number.
    pub(super) fn apply(
        &mut self,
        record: &Arc<Record<Proposal>>,
        start: usize,
        host: &mut Host,
        context: &StreamContext<'_>,
        routed: &mut Routed<'_>,
    ) -> usize {
        let (proposals, reported) = (&record.content.proposed()[start..], *routed.last_reported);
        let is_same = |run: &Run| Arc::ptr_eq(&run.record, record) && run.start == start;
        if let Some(index) = self.0.iter().position(is_same)
            && let run = &mut self.0[index]
            && let Some(applied) =
                host.stream
                    .apply_summary(&run.summary, proposals, reported, context)
        {
            run.remaining -= 1;
            if run.remaining == 0 {
                self.0.remove(index);
            }
            return applied;
        }

        let before = host.stream.log().mark();
        let applied = host.with_facts(routed.out, |stream, effects| {
            stream.apply_appends(proposals, reported, context, effects)
        });
        let log = host.stream.log();
        let is_first = applied > 0 && log.last() > reported;
        if is_first {
            *routed.last_reported = log.last();
        }
        if is_first
            && applied >= MIN_MESSAGES
            && let Some(delta) = log.appended_since(before)
        {
            if self.0.len() == MAX_RUNS {
                self.0.pop_front();
            }
            self.0.push_back(Run {
                record: Arc::clone(record),
                start,
                summary: AppendSummary::new(delta),
                remaining: routed.replicas - 1,
            });
        }
        applied
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
