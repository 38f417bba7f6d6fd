//! Experimental server behaviour that a scenario supplies: flow expressions and an ack timer.
//!
//! nats-server has neither. A batch consults its `Governor` in place of the built-in
//! [`Policy`](super::flow::Policy). The flow stays between 1 and the client's request, as ADR-50
//! [fast.flow.bound] requires.

mod expression;
mod syntax;

use std::sync::Arc;

pub use self::expression::{Expression, Signal};
pub use self::syntax::SyntaxError;
use super::flow::Pressure;
use tidegate_core::machine::Time;

/// Each ack interval counts for this fraction of the averages, as in TCP's smoothed round-trip time.
const SMOOTHING: u64 = 8;
/// Fixed-point scale of the smoothed counts.
const SCALE: u64 = 1 << 10;

/// What replaces or extends the built-in flow policy. A part that is absent stays as it is.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct CustomPolicy {
    initial_flow: Option<Expression>,
    flow: Option<Expression>,
    ack_delay: Option<Time>,
}

impl CustomPolicy {
    /// Combines the flow of a new or resumed batch, the flow after each ack, and the longest time for which a stored
    /// message stays unacknowledged.
    pub const fn new(
        initial_flow: Option<Expression>,
        flow: Option<Expression>,
        ack_delay: Option<Time>,
    ) -> Self {
        Self {
            initial_flow,
            flow,
            ack_delay,
        }
    }
}

/// The state of a custom policy for one batch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Governor {
    policy: Arc<CustomPolicy>,
    /// The time of the latest input.
    now: Time,
    last_ack: Time,
    last_stored: Option<Time>,
    /// What was stored since the last ack.
    interval: Traffic,
    /// A decaying sum of the earlier intervals.
    history: Traffic,
    /// When the oldest unacknowledged message was stored; `NEVER` without one.
    waiting_since: Time,
    /// Whether the stream holds a timer for this batch.
    has_timer: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Traffic {
    messages: u64,
    bytes: u64,
    /// The intervals between consecutive messages, and their total length.
    gaps: u64,
    nanos: u64,
}

/// The values of the signals at one decision.
struct Readings {
    flow: u16,
    requested_flow: u16,
    pressure: Pressure,
    acked: u64,
    since_ack: Time,
    history: Traffic,
}

impl Readings {
    #[inline]
    fn get(&self, signal: Signal) -> f64 {
        let Traffic {
            messages,
            bytes,
            gaps,
            nanos,
        } = self.history;
        match signal {
            Signal::Flow => self.flow.into(),
            Signal::RequestedFlow => self.requested_flow.into(),
            Signal::OpenBatches => self.pressure.open.max(1).into(),
            Signal::Acked => self.acked as f64,
            Signal::SinceAck => self.since_ack.as_secs_f64(),
            Signal::Rate if nanos == 0 => 0.0,
            Signal::Rate => gaps as f64 / SCALE as f64 * 1e9 / nanos as f64,
            Signal::MessageSize => bytes as f64 / messages.max(1) as f64,
            Signal::IngestQueue => f64::from(self.pressure.ingest_permille) / 1e3,
            Signal::RaftBacklog => f64::from(self.pressure.backlog_permille) / 1e3,
        }
    }

    /// Rounds down and clamps. A result that is not a number decides nothing.
    fn decide(&self, expression: Option<&Expression>) -> Option<u16> {
        let value = expression?.evaluate(|signal| self.get(signal));
        (!value.is_nan()).then(|| (value as u16).min(self.requested_flow).max(1))
    }
}

impl Governor {
    pub(super) fn new(policy: &Arc<CustomPolicy>, now: Time) -> Self {
        Self {
            policy: Arc::clone(policy),
            now,
            last_ack: now,
            last_stored: None,
            interval: Traffic::default(),
            history: Traffic::default(),
            waiting_since: Time::NEVER,
            has_timer: false,
        }
    }

    /// Forgets the measurements, and returns the policy's initial flow.
    pub(super) fn restart(&mut self, requested_flow: u16, pressure: Pressure) -> Option<u16> {
        *self = Self {
            has_timer: self.has_timer,
            ..Self::new(&self.policy, self.now)
        };
        let readings = Readings {
            flow: requested_flow,
            requested_flow,
            pressure,
            acked: 0,
            since_ack: Time::ZERO,
            history: self.history,
        };
        readings.decide(self.policy.initial_flow.as_ref())
    }

    /// Notes the time of an input, and the payload size if it stores a message. Returns the deadline of a timer that
    /// the stream must start.
    #[inline]
    pub(super) fn observe(&mut self, now: Time, stored: Option<u32>) -> Option<Time> {
        self.now = now;
        if let Some(bytes) = stored {
            self.interval.messages += 1;
            self.interval.bytes += u64::from(bytes);
            if let Some(previous) = self.last_stored.replace(now) {
                self.interval.gaps += 1;
                self.interval.nanos += now.since(previous).as_nanos();
            }
        }
        let delay = self.policy.ack_delay.filter(|_| !self.has_timer)?;
        self.has_timer = true;
        Some(now + delay)
    }

    /// Notes that a message awaits its ack.
    #[inline]
    pub(super) fn wait(&mut self) {
        self.waiting_since = self.waiting_since.min(self.now);
    }

    /// Ends an ack interval of `acked` messages, and returns the policy's next flow.
    pub(super) fn on_ack(
        &mut self,
        acked: u64,
        flow: u16,
        requested_flow: u16,
        pressure: Pressure,
    ) -> Option<u16> {
        let since_ack = self.now.since(self.last_ack);
        let interval = std::mem::take(&mut self.interval);
        let smooth = |sum: u64, new: u64| (sum - sum / SMOOTHING).saturating_add(new);
        self.history = Traffic {
            messages: smooth(self.history.messages, interval.messages * SCALE),
            bytes: smooth(self.history.bytes, interval.bytes * SCALE),
            gaps: smooth(self.history.gaps, interval.gaps * SCALE),
            nanos: smooth(self.history.nanos, interval.nanos),
        };
        (self.last_ack, self.waiting_since) = (self.now, Time::NEVER);
        let readings = Readings {
            flow,
            requested_flow,
            pressure,
            acked,
            since_ack,
            history: self.history,
        };
        readings.decide(self.policy.flow.as_ref())
    }

    /// Handles the expiry of the stream's timer. Returns when an ack is due, which may be later than `now` because
    /// the timer is not moved for each message. The stream must then start another.
    pub(super) fn on_timer(&mut self, now: Time, may_ack: bool) -> Option<Time> {
        self.now = now;
        let is_waiting = may_ack && self.waiting_since != Time::NEVER;
        let delay = self.policy.ack_delay.filter(|_| is_waiting);
        let due = delay.map(|delay| self.waiting_since + delay);
        self.has_timer = due.is_some_and(|due| due > now);
        due
    }
}

#[cfg(test)]
mod tests;
