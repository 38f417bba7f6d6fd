//! Flow permits, and the circuit breaker that withholds them during a broad failure.

use std::collections::VecDeque;

use tidegate_check::Shared;
use tidegate_core::machine::Time;

use crate::plan::Plan;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Breaker {
    Closed,
    Open,
    HalfOpen { budget: i64 },
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Flow {
    plan: Shared<Plan>,
    /// Permits that are free but not yet granted.
    available: i64,
    breaker: Breaker,
    /// Recent dispositions; true for a nack.
    window: VecDeque<bool>,
    next_pause: Time,
}

impl Flow {
    pub(super) fn new(plan: &Shared<Plan>) -> Self {
        Self {
            plan: plan.clone(),
            available: plan.settings.consumers.receiver_queue.into(),
            breaker: Breaker::Closed,
            window: VecDeque::new(),
            next_pause: plan.settings.pause.delay.0,
        }
    }

    fn capacity(&self) -> i64 {
        self.plan.settings.consumers.receiver_queue.into()
    }

    pub(super) const fn available(&self) -> i64 {
        self.available
    }

    pub(super) fn is_paused(&self) -> bool {
        self.breaker != Breaker::Closed
    }

    /// Takes back the permits of a closed connection.
    pub(super) fn reset(&mut self) {
        self.available = self.capacity();
        if matches!(self.breaker, Breaker::HalfOpen { .. }) {
            self.probe();
        }
    }

    pub(super) const fn free(&mut self, permits: i64) {
        self.available += permits;
    }

    /// Frees the permits of messages that the application never sees.
    pub(super) const fn refund(&mut self, permits: i64) {
        self.free(permits);
        self.skip_samples(permits);
    }

    /// Messages that yield no sample must not use up the probe, or its window would never fill.
    pub(super) const fn skip_samples(&mut self, messages: i64) {
        if let Breaker::HalfOpen { budget } = &mut self.breaker {
            *budget += messages;
        }
    }

    /// The permits to send now, if any.
    pub(super) fn grant(&mut self) -> Option<i64> {
        let threshold = self.capacity() / 2;
        let permits = match &mut self.breaker {
            Breaker::Closed if self.available >= threshold => self.available,
            Breaker::Closed | Breaker::Open => 0,
            Breaker::HalfOpen { budget } => {
                let permits = self.available.clamp(0, *budget);
                *budget -= permits;
                permits
            }
        };
        self.available -= permits;
        (permits > 0).then_some(permits)
    }

    /// Ends a pause. The budget also repays permits that a batched entry overdrew.
    pub(super) fn probe(&mut self) {
        let overdraft = (self.available - self.capacity()).max(0);
        self.breaker = Breaker::HalfOpen {
            budget: i64::from(self.plan.settings.pause.window) + overdraft,
        };
        self.window.clear();
    }

    /// Records an ack or nack, and returns the length of the pause that it starts.
    pub(super) fn sample(&mut self, failed: bool) -> Option<Time> {
        let policy = &self.plan.settings.pause;
        if !policy.enabled || self.breaker == Breaker::Open {
            return None;
        }
        self.window.push_back(failed);
        if self.window.len() < policy.window as usize {
            return None;
        }
        let failures = self.window.iter().filter(|failed| **failed).count() as u32;
        self.window.pop_front();
        if failures * 100 < policy.window * policy.failure_percent {
            (self.breaker, self.next_pause) = (Breaker::Closed, policy.delay.0);
            return None;
        }
        let pause = self.next_pause;
        (self.breaker, self.next_pause) = (Breaker::Open, (pause + pause).min(policy.max_delay.0));
        Some(pause)
    }
}
