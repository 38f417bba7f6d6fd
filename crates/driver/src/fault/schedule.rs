//! The state machine that starts and ends timed faults.

use super::exit::{Exit, ExitStep};
use super::{FaultTarget, Rolling, Timed, TimedKind, Turn};
use tidegate_core::machine::Time;
use tidegate_core::net::fault::{LinkFault, LinkState};
use tidegate_model::event::{Event, PublisherId};
use tidegate_model::server::Server;
use tidegate_model::server::disturb::NodeFault;

/// Decides when timed faults start and end, which servers they hit, and the state of each link.
///
/// A transport waits until a fault is [due](Self::due_at), [advances](Self::advance) it, and applies
/// the resulting [`Transition`]. Faults advance one at a time, by index, because each transport
/// breaks ties in its own way (the event lane by seed), and because a slow request to a live cluster
/// must not delay the other faults.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct FaultSchedule {
    entries: Vec<Entry>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Entry {
    fault: Timed,
    phase: Phase,
    /// The server that the fault currently affects, and what was injected into it.
    injected: Option<(u8, NodeFault)>,
    exit: Exit,
    /// The first server of a rolling restart, modulo their number.
    first_restart: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    Pending,
    Active,
    /// A rolling restart in progress, and the time of its next step.
    Rolling(Rolling, Time),
    Over,
}

/// What the schedule needs to know about the cluster to advance a fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct ClusterView {
    /// The server that matches [`FaultSchedule::target`], if any.
    pub target: Option<u8>,
    /// The number of servers. Only rolling restarts read it.
    pub servers: u8,
    /// Whether every server is up and has caught up. Only rolling restarts read it.
    pub healthy: bool,
}

/// The result of advancing a fault.
#[derive(Clone, Copy, PartialEq, Debug)]
#[non_exhaustive]
pub struct Transition {
    /// The fault that advanced.
    pub fault: Timed,
    /// The [`Event::Fault`] or [`Event::Healed`] to emit.
    pub event: Option<Event>,
    /// The change to apply.
    pub effect: Option<Effect>,
    /// The change to apply to a modelled process. Only [`FaultSchedule::advance_on`] returns one.
    pub exit: Option<ExitStep>,
}

/// A change for a transport to apply. Exhaustive, so that no transport can overlook a new effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// A fault starts on the links that [`Timed::hits`] selects.
    StartLink(LinkFault),
    /// A fault ends on those links. Others may remain: see [`FaultSchedule::link`].
    EndLink(LinkFault),
    /// The stream leader steps down.
    StepDown,
    /// Inject a fault into this server, and call [`FaultSchedule::missed`] if it had no effect.
    Inject(u8, NodeFault),
    /// A fault on a server ends.
    Recover {
        /// The server that was selected when the fault started.
        server: u8,
        /// What was injected.
        injected: NodeFault,
        /// What reverses it in the model; `None` if it expires there by itself.
        undo: Option<NodeFault>,
    },
}

impl FaultSchedule {
    /// Creates a schedule in which every fault is pending.
    pub fn new<'a>(faults: impl IntoIterator<Item = &'a Timed>) -> Self {
        let entries = faults.into_iter().map(|&fault| Entry {
            fault,
            phase: Phase::Pending,
            injected: None,
            exit: Exit::default(),
            first_restart: 0,
        });
        Self {
            entries: entries.collect(),
        }
    }

    /// Sets how each fault, by scenario index, ends a modelled process.
    pub(super) fn with_exits(mut self, exits: &[Exit], first_restart: u32) -> Self {
        for entry in &mut self.entries {
            entry.exit = exits
                .get(entry.fault.fault as usize)
                .copied()
                .unwrap_or_default();
            entry.first_restart = first_restart;
        }
        self
    }

    /// Sets the times of a fault whose trigger has fired. Returns its index, or `None` if it
    /// belongs to another schedule.
    pub fn arm(&mut self, fault: Timed) -> Option<usize> {
        let index = self
            .indices()
            .find(|&index| self.fault(index).fault == fault.fault)?;
        let entry = &mut self.entries[index];
        debug_assert_eq!(entry.phase, Phase::Pending, "a trigger fires once");
        entry.fault = fault;
        Some(index)
    }

    /// The indices of the faults. Methods that take an index panic outside this range.
    pub fn indices(&self) -> std::ops::Range<usize> {
        0..self.entries.len()
    }

    /// The fault at `index`.
    pub fn fault(&self, index: usize) -> Timed {
        self.entries[index].fault
    }

    /// The time of the next transition of any fault, or [`Time::NEVER`].
    #[inline]
    pub fn due(&self) -> Time {
        self.entries
            .iter()
            .map(Entry::due)
            .min()
            .unwrap_or(Time::NEVER)
    }

    /// The time of this fault's next transition, or [`Time::NEVER`].
    #[inline]
    pub fn due_at(&self, index: usize) -> Time {
        self.entries[index].due()
    }

    /// Whether this fault has started and is waiting for its end time. Step-downs and rolling
    /// restarts have no end time.
    pub fn awaits_end(&self, index: usize) -> bool {
        self.entries[index].phase == Phase::Active
    }

    /// The server selector to resolve before this fault's next transition.
    pub fn target(&self, index: usize) -> Option<FaultTarget> {
        let entry = &self.entries[index];
        entry
            .fault
            .kind
            .target()
            .filter(|_| entry.phase == Phase::Pending)
    }

    /// Performs this fault's next transition.
    pub fn advance(&mut self, index: usize, now: Time, cluster: ClusterView) -> Transition {
        let entry = &mut self.entries[index];
        let (event, effect) = match (entry.phase, entry.fault.kind) {
            (Phase::Over, _) => (None, None),
            (_, TimedKind::Rolling(down_for)) => entry.roll(now, down_for, cluster),
            (Phase::Pending, _) => entry.start(cluster.target),
            _ => entry.end(),
        };
        Transition {
            fault: entry.fault,
            event,
            effect,
            exit: None,
        }
    }

    /// Like [`Self::advance`] for a modelled cluster, which supplies the view and whose processes end in steps.
    pub fn advance_on(&mut self, index: usize, now: Time, server: &Server) -> Transition {
        let entry = &mut self.entries[index];
        let is_cut_short = entry.exit.is_draining() && entry.phase_due() <= now;
        if is_cut_short || entry.exit.due() <= now {
            return Transition {
                fault: entry.fault,
                event: None,
                effect: None,
                exit: entry.exit.advance(now, is_cut_short, server),
            };
        }
        let cluster = ClusterView {
            target: self.target(index).and_then(|target| target.pick(server)),
            servers: server.server_count(),
            healthy: server.is_healthy(),
        };
        let mut transition = self.advance(index, now, cluster);
        if let Some(Effect::Inject(victim, fault)) = transition.effect
            && server.is_up(victim)
        {
            if fault == NodeFault::Shutdown && server.is_draining(victim) {
                // nats-server ignores SIGTERM in lame duck mode.
                self.missed(index);
                transition.effect = None;
            } else if let Some(step) = self.entries[index].exit.begin(now, victim, fault, server) {
                (transition.effect, transition.exit) = (None, Some(step));
            }
        }
        transition
    }

    /// Records that the last injection had no effect, for example because the server was already
    /// down. The end of this fault then leaves the server alone.
    pub fn missed(&mut self, index: usize) {
        self.entries[index].injected = None;
    }

    /// The servers that faults have stopped, each with the time of its restart.
    pub fn restarts(&self) -> impl Iterator<Item = (u8, Time)> {
        self.entries.iter().filter_map(|entry| {
            let (server, injected) = entry.injected?;
            injected.ends_process().then(|| (server, entry.phase_due()))
        })
    }

    /// The state of a client's link. With `None`, only faults that apply to every link count.
    pub fn link(&self, publisher: Option<PublisherId>) -> LinkState {
        self.active_link_faults()
            .filter(|(only, _)| only.is_none() || *only == publisher)
            .map(|(_, fault)| fault)
            .collect()
    }

    /// Whether a fault is active on any client link.
    #[inline]
    pub fn affects_links(&self) -> bool {
        self.active_link_faults().next().is_some()
    }

    /// Whether a cut covers a frame sent at `now`. Unlike [`Self::link`], this does not depend on
    /// whether a transition due at the same instant has been performed yet.
    #[inline]
    pub fn is_cut(&self, publisher: PublisherId, now: Time) -> bool {
        self.entries
            .iter()
            .any(|entry| entry.fault.cuts(publisher, now))
    }

    /// Like [`Self::is_cut`], but only for the instant at which a cut starts.
    #[inline]
    pub fn cut_starts(&self, publisher: PublisherId, now: Time) -> bool {
        self.entries
            .iter()
            .any(|entry| entry.fault.from == now && entry.fault.cuts(publisher, now))
    }

    fn active_link_faults(&self) -> impl Iterator<Item = (Option<PublisherId>, LinkFault)> {
        let active = self
            .entries
            .iter()
            .filter(|entry| entry.phase == Phase::Active);
        active.filter_map(|entry| Some((entry.fault.publisher, entry.fault.kind.link_fault()?)))
    }
}

impl Entry {
    fn due(&self) -> Time {
        self.phase_due().min(self.exit.due())
    }

    const fn phase_due(&self) -> Time {
        match self.phase {
            Phase::Pending => self.fault.from,
            Phase::Active => self.fault.until,
            Phase::Rolling(_, next) => next,
            Phase::Over => Time::NEVER,
        }
    }

    fn start(&mut self, server: Option<u8>) -> (Option<Event>, Option<Effect>) {
        self.phase = Phase::Active;
        let effect = match self.fault.kind {
            TimedKind::StepDown => {
                self.phase = Phase::Over;
                Some(Effect::StepDown)
            }
            TimedKind::Server(_, fault, _) => server.map(|server| self.inject(server, fault)),
            kind => kind.link_fault().map(Effect::StartLink),
        };
        let fault = self.fault.fault;
        (Some(Event::Fault { fault, server }), effect)
    }

    fn end(&mut self) -> (Option<Event>, Option<Effect>) {
        self.phase = Phase::Over;
        let effect = match (self.fault.kind, self.injected.take()) {
            (TimedKind::Server(_, _, undo), Some((server, injected))) => Some(Effect::Recover {
                server,
                injected,
                undo,
            }),
            (kind, _) => kind.link_fault().map(Effect::EndLink),
        };
        let fault = self.fault.fault;
        (Some(Event::Healed { fault }), effect)
    }

    fn roll(
        &mut self,
        now: Time,
        down_for: Time,
        cluster: ClusterView,
    ) -> (Option<Event>, Option<Effect>) {
        let mut rolling = match self.phase {
            Phase::Rolling(rolling, _) => rolling,
            _ => Rolling {
                first: self.first_restart,
                ..Rolling::default()
            },
        };
        let (event, effect, wait) = match rolling.next(cluster.servers, down_for, cluster.healthy) {
            Turn::Befall(server, fault, wait) => {
                let event = Event::Fault {
                    fault: self.fault.fault,
                    server: Some(server),
                };
                let event = fault.ends_process().then_some(event);
                (event, Some(self.inject(server, fault)), wait)
            }
            Turn::Wait(wait) => (None, None, wait),
            Turn::Over => return self.end(),
        };
        self.phase = Phase::Rolling(rolling, now + wait);
        (event, effect)
    }

    const fn inject(&mut self, server: u8, fault: NodeFault) -> Effect {
        self.injected = Some((server, fault));
        Effect::Inject(server, fault)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: fn(u64) -> Time = Time::from_millis;
    const KILL: TimedKind =
        TimedKind::Server(FaultTarget::Leader, NodeFault::Kill, Some(NodeFault::Start));
    const HEALED: Option<Event> = Some(Event::Healed { fault: 7 });

    fn timed(kind: TimedKind, from: u64, until: u64) -> Timed {
        Timed {
            fault: 7,
            publisher: None,
            from: MS(from),
            until: MS(until),
            kind,
        }
    }

    fn started(server: Option<u8>) -> Option<Event> {
        Some(Event::Fault { fault: 7, server })
    }

    /// Advances the fault that is due first, in a cluster of two servers.
    fn next(
        schedule: &mut FaultSchedule,
        target: Option<u8>,
        healthy: bool,
    ) -> (Time, Option<Event>, Option<Effect>) {
        let now = schedule.due();
        let index = schedule
            .indices()
            .find(|&index| schedule.due_at(index) == now);
        let cluster = ClusterView {
            target,
            servers: 2,
            healthy,
        };
        let transition = schedule.advance(index.unwrap(), now, cluster);
        (now, transition.event, transition.effect)
    }

    #[test]
    fn overlapping_faults_combine_on_the_links_they_select() {
        let publisher = Some(PublisherId(1));
        let mut selective = timed(TimedKind::Slow(MS(2)), 20, 40);
        selective.publisher = publisher;
        let mut schedule = FaultSchedule::new(&[selective, timed(TimedKind::Slow(MS(1)), 10, 30)]);
        for (at, own, other) in [(10, 1, 1), (20, 3, 1), (30, 2, 0), (40, 0, 0)] {
            assert_eq!(next(&mut schedule, None, true).0, MS(at));
            let delays = [publisher, Some(PublisherId(0)), None].map(|id| schedule.link(id).delay);
            assert_eq!(delays, [own, other, other].map(MS));
            assert_eq!(schedule.affects_links(), own > 0);
        }
        assert_eq!(schedule.due(), Time::NEVER);
    }

    #[test]
    fn a_cut_covers_a_half_open_interval_regardless_of_tie_order() {
        let mut schedule = FaultSchedule::new(&[timed(TimedKind::Cut, 10, 20)]);
        for effect in [Effect::StartLink, Effect::EndLink] {
            let cut = [9, 10, 19, 20].map(|at| schedule.is_cut(PublisherId(0), MS(at)));
            assert_eq!(cut, [false, true, true, false]);
            assert_eq!(
                next(&mut schedule, None, true).2,
                Some(effect(LinkFault::Cut))
            );
        }
    }

    #[test]
    fn the_killed_server_restarts_even_if_leadership_has_moved() {
        let mut schedule = FaultSchedule::new(&[timed(KILL, 10, 20)]);
        assert_eq!(schedule.target(0), Some(FaultTarget::Leader));
        let kill = Some(Effect::Inject(1, NodeFault::Kill));
        assert_eq!(
            next(&mut schedule, Some(1), true),
            (MS(10), started(Some(1)), kill)
        );
        assert_eq!(schedule.target(0), None);
        assert!(schedule.restarts().eq([(1, MS(20))]));
        let recover = Some(Effect::Recover {
            server: 1,
            injected: NodeFault::Kill,
            undo: Some(NodeFault::Start),
        });
        assert_eq!(
            next(&mut schedule, Some(0), true),
            (MS(20), HEALED, recover)
        );
        assert_eq!(schedule.restarts().count(), 0);
    }

    #[test]
    fn fault_without_target_restarts_nothing() {
        let mut schedule = FaultSchedule::new(&[timed(KILL, 10, 30), timed(KILL, 20, 40)]);
        assert_eq!(
            next(&mut schedule, None, true),
            (MS(10), started(None), None)
        );
        next(&mut schedule, Some(1), true);
        schedule.missed(1);
        for at in [30, 40] {
            assert_eq!(next(&mut schedule, Some(1), true), (MS(at), HEALED, None));
        }
    }

    #[test]
    fn step_down_is_instantaneous() {
        let mut schedule = FaultSchedule::new(&[timed(TimedKind::StepDown, 10, 20)]);
        assert_eq!(next(&mut schedule, Some(0), true).2, Some(Effect::StepDown));
        assert_eq!(
            next(&mut schedule, Some(0), true),
            (Time::NEVER, None, None)
        );
    }

    #[test]
    fn a_rolling_restart_waits_for_each_server_to_catch_up() {
        let mut schedule = FaultSchedule::new(&[timed(TimedKind::Rolling(MS(50)), 10, 20)]);
        let stop = |server| Some(Effect::Inject(server, NodeFault::Shutdown));
        let start = |server| Some(Effect::Inject(server, NodeFault::Start));
        for (healthy, at, event, effect) in [
            (true, 10, started(Some(0)), stop(0)),
            (false, 60, None, start(0)),
            (false, 160, None, None),
            (true, 260, started(Some(1)), stop(1)),
            (false, 310, None, start(1)),
            (true, 410, HEALED, None),
        ] {
            assert_eq!(next(&mut schedule, None, healthy), (MS(at), event, effect));
        }
        assert_eq!(schedule.due(), Time::NEVER);
    }
}
