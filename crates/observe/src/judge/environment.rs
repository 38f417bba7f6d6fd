//! The faults and elections of a run, which explain waits and separate outages from bugs.

use tidegate_core::machine::Time;
use tidegate_model::event::{Event, PublisherId};

/// What a fault affects, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FaultScope {
    /// Single frames.
    Frame,
    /// Publishes that the client's own connection refuses.
    Refusal,
    /// An orderly transfer of leadership.
    StepDown,
    /// The link of one publisher or of all, until it is healed.
    Link(Option<PublisherId>),
    /// A server, its disk or its routes, until it is healed.
    Server,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Environment {
    /// The name and scope of each fault, in scenario order.
    pub(super) faults: Vec<(&'static str, FaultScope)>,
    pub(super) replicated: bool,
    pub(super) leaderless: bool,
    /// A fault other than a step-down has occurred.
    pub(super) had_outage: bool,
    pub(super) refused_a_publish: bool,
    /// The faults in effect.
    active: Vec<u32>,
    changed_at: Option<Time>,
}

impl Environment {
    pub(super) fn see(&mut self, at: Time, event: &Event) {
        self.changed_at = Some(at);
        match *event {
            Event::Fault { fault, .. } => {
                let (_, scope) = self.fault(fault);
                self.had_outage |= scope != FaultScope::StepDown;
                self.refused_a_publish |= scope == FaultScope::Refusal;
                if matches!(scope, FaultScope::Link(_) | FaultScope::Server) {
                    self.active.push(fault);
                }
            }
            Event::Healed { fault } => self.active.retain(|active| *active != fault),
            Event::LeaderChanged { leader } => self.leaderless = leader.is_none(),
            _ => {}
        }
    }

    pub(super) fn fault(&self, index: u32) -> (&'static str, FaultScope) {
        let known = self.faults.get(index as usize).copied();
        known.unwrap_or(("unknown", FaultScope::Frame))
    }

    /// Whether the stream has had one leader and no fault from `since` on.
    pub(super) fn is_calm_since(&self, since: Time) -> bool {
        !self.leaderless && self.active.is_empty() && self.changed_at.is_none_or(|at| at < since)
    }

    /// The latest fault that may delay `publisher`.
    pub(super) fn fault_delaying(&self, publisher: PublisherId) -> Option<&'static str> {
        self.active.iter().rev().find_map(|&index| {
            let (name, scope) = self.fault(index);
            let applies = match scope {
                FaultScope::Link(target) => target.is_none_or(|target| target == publisher),
                _ => true,
            };
            applies.then_some(name)
        })
    }
}
