//! The faults and elections of a run, which explain waits and separate outages from bugs.
//!
//! A fault excuses only the publishers that it affects, and only around the time when it is in effect.

use tidegate_core::machine::Time;
use tidegate_model::event::{Event, PublisherId};

/// What a fault affects, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FaultScope {
    /// Single frames of any publisher.
    Frame,
    /// Publishes that the client's own connection refuses.
    Refusal,
    /// An orderly transfer of leadership.
    StepDown,
    /// The link of one publisher or of all, until it is healed.
    Link(Option<PublisherId>),
    /// A server, its disk or its routes, until it is healed.
    Server,
    /// Single frames of one publisher.
    FrameOf(PublisherId),
    /// Publishes that one client's own connection refuses.
    RefusalOf(PublisherId),
}

impl FaultScope {
    pub(super) fn affects(self, publisher: PublisherId) -> bool {
        match self {
            Self::Link(Some(only)) | Self::FrameOf(only) | Self::RefusalOf(only) => {
                only == publisher
            }
            Self::Frame | Self::Refusal | Self::StepDown | Self::Link(None) | Self::Server => true,
        }
    }

    /// Whether the fault lasts until it is healed.
    const fn lasts(self) -> bool {
        matches!(self, Self::Link(_) | Self::Server)
    }

    const fn refuses(self) -> bool {
        matches!(self, Self::Refusal | Self::RefusalOf(_))
    }

    /// Whether the fault hits a single frame or publish.
    pub(super) const fn is_local(self) -> bool {
        self.refuses() || matches!(self, Self::Frame | Self::FrameOf(_))
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Environment {
    /// The name and scope of each fault, in scenario order.
    pub(super) faults: Vec<(&'static str, FaultScope)>,
    pub(super) replicated: bool,
    pub(super) replicates_duplicates: bool,
    pub(super) leaderless: bool,
    /// The faults in effect.
    active: Vec<u32>,
    /// By fault: when it last started or ended.
    changed_at: Vec<Option<Time>>,
    /// When the leader last changed or the stream lost messages.
    stream_changed_at: Option<Time>,
}

impl Environment {
    pub(super) fn see(&mut self, at: Time, event: &Event) {
        match *event {
            Event::Fault { fault, .. } => {
                self.record_change(fault, at);
                if self.fault(fault).1.lasts() {
                    self.active.push(fault);
                }
            }
            Event::Healed { fault } => {
                self.record_change(fault, at);
                self.active.retain(|active| *active != fault);
            }
            Event::LeaderChanged { leader } => {
                self.leaderless = leader.is_none();
                self.stream_changed_at = Some(at);
            }
            _ => self.stream_changed_at = Some(at),
        }
    }

    pub(super) fn fault(&self, index: u32) -> (&'static str, FaultScope) {
        let known = self.faults.get(index as usize).copied();
        known.unwrap_or(("unknown", FaultScope::Frame))
    }

    /// Whether the stream has had one leader, and `publisher` no fault, from `since` on.
    pub(super) fn is_stable_since(&self, publisher: PublisherId, since: Time) -> bool {
        !self.leaderless
            && self.stream_changed_at < Some(since)
            && self.scopes_since(publisher, since).next().is_none()
    }

    /// Whether a server fault, or one on the link of `publisher`, was in effect at `since` or later.
    pub(super) fn had_outage_since(&self, publisher: PublisherId, since: Time) -> bool {
        self.scopes_since(publisher, since).any(FaultScope::lasts)
    }

    /// Whether the connection of `publisher` may have refused a publish at `since` or later.
    pub(super) fn refused_since(&self, publisher: PublisherId, since: Time) -> bool {
        self.scopes_since(publisher, since).any(FaultScope::refuses)
    }

    /// Whether a fault duplicated a frame of `publisher` at `since` or later.
    pub(super) fn duplicated_since(&self, publisher: PublisherId, since: Time) -> bool {
        let mut faults = self.faults.iter().zip(&self.changed_at);
        faults.any(|((name, scope), at)| {
            *name == "duplicate" && scope.affects(publisher) && *at >= Some(since)
        })
    }

    /// The latest fault that may delay `publisher`.
    pub(super) fn fault_delaying(&self, publisher: PublisherId) -> Option<&'static str> {
        self.active.iter().rev().find_map(|&index| {
            let (name, scope) = self.fault(index);
            scope.affects(publisher).then_some(name)
        })
    }

    /// The scopes of the faults that affected `publisher` at `since` or later.
    fn scopes_since(
        &self,
        publisher: PublisherId,
        since: Time,
    ) -> impl Iterator<Item = FaultScope> {
        let changed = (0..).zip(&self.changed_at);
        let recent = changed.filter_map(move |(fault, at)| (*at >= Some(since)).then_some(fault));
        recent
            .chain(self.active.iter().copied())
            .map(|fault| self.fault(fault).1)
            .filter(move |scope| scope.affects(publisher))
    }

    fn record_change(&mut self, fault: u32, at: Time) {
        let index = fault as usize;
        if self.changed_at.len() <= index {
            self.changed_at.resize(index + 1, None);
        }
        self.changed_at[index] = Some(at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECONDS: fn(u64) -> Time = Time::from_secs;
    const PUBLISHERS: [PublisherId; 2] = [PublisherId(0), PublisherId(1)];

    fn after(scope: FaultScope) -> Environment {
        let mut environment = Environment {
            faults: vec![("fault", scope)],
            ..Environment::default()
        };
        let (fault, server) = (0, None);
        environment.see(SECONDS(1), &Event::Fault { fault, server });
        environment
    }

    #[test]
    fn faults_excuse_only_their_publisher() {
        let own = PUBLISHERS[0];
        for (scope, outage, refusal) in [
            (FaultScope::Link(Some(own)), true, false),
            (FaultScope::FrameOf(own), false, false),
            (FaultScope::RefusalOf(own), false, true),
        ] {
            let environment = after(scope);
            let excuses = PUBLISHERS.map(|publisher| {
                (
                    !environment.is_stable_since(publisher, Time::ZERO),
                    environment.had_outage_since(publisher, Time::ZERO),
                    environment.refused_since(publisher, Time::ZERO),
                )
            });
            assert_eq!(excuses, [(true, outage, refusal), (false, false, false)]);
        }
    }

    #[test]
    fn outage_ends_when_healed() {
        let mut environment = after(FaultScope::Server);
        assert!(environment.had_outage_since(PUBLISHERS[0], SECONDS(9)));
        environment.see(SECONDS(2), &Event::Healed { fault: 0 });
        let outages = [2, 3].map(|at| environment.had_outage_since(PUBLISHERS[0], SECONDS(at)));
        assert_eq!(outages, [true, false]);
    }
}
