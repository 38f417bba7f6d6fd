//! A stream under a custom policy, and the timers that acknowledge partial flows.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::intake::ReplySink;
use super::{Effect, Stream, StreamContext};
use crate::batch::fast::ingest::{Ingest, Rules};
use crate::batch::fast::policy::CustomPolicy;
use crate::batch::message::BatchHandle;
use crate::nats::GapMode;
use tidegate_core::machine::{Sink, Time};

/// At most one timer per batch. Those of batches that have ended expire without effect.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct AckTimers {
    timers: BTreeSet<(Time, BatchHandle)>,
    /// The earliest of them, cached because every step reads it.
    due: Time,
}

impl AckTimers {
    pub(super) const NONE: Self = Self {
        timers: BTreeSet::new(),
        due: Time::NEVER,
    };

    pub(super) const fn due(&self) -> Time {
        self.due
    }

    /// Call this before each input to a batch, with the payload size if the input stores a message.
    #[inline(always)]
    pub(super) fn observe(
        &mut self,
        batch: BatchHandle,
        ingest: &mut Ingest,
        now: Time,
        stored: Option<u32>,
    ) {
        if let Some(at) = ingest.observe(now, stored) {
            self.start(at, batch);
        }
    }

    #[cold]
    fn start(&mut self, at: Time, batch: BatchHandle) {
        self.timers.insert((at, batch));
        self.due = self.due.min(at);
    }

    fn pop(&mut self, now: Time) -> Option<BatchHandle> {
        if self.due > now {
            return None;
        }
        let (_, batch) = self.timers.pop_first()?;
        self.due = self.timers.first().map_or(Time::NEVER, |(at, _)| *at);
        Some(batch)
    }
}

impl Stream {
    /// Puts the batches that open from now on under `policy`.
    pub(crate) fn govern(&mut self, policy: Option<Arc<CustomPolicy>>) {
        self.policy = policy;
    }

    /// The state of a new batch. `rules.pressure` must already include it.
    pub(super) fn new_batch(&self, flow: u16, gap: GapMode, rules: Rules, now: Time) -> Ingest {
        let mut ingest = Ingest::open(flow, gap, rules);
        if let Some(policy) = &self.policy {
            ingest.govern(policy, now, rules);
        }
        ingest
    }

    /// Acknowledges the partial flows that have waited for the policy's ack delay.
    pub(crate) fn flush_acks(&mut self, context: &StreamContext<'_>, out: &mut impl Sink<Effect>) {
        while let Some(batch) = self.ack_timers.pop(context.now) {
            let (rules, leads) = (self.rules(context), self.leads());
            let Some((_, slot)) = self.batches.find_mut(batch) else {
                continue;
            };
            let to = slot.ingest.reply();
            let replies = &mut ReplySink { to, batch, out };
            if let Some(at) = slot.ingest.on_ack_timer(context.now, leads, rules, replies) {
                self.ack_timers.start(at, batch);
            }
        }
    }
}
