//! Fault injection, shared by the simulator, the served model and live runs.
//!
//! [`Faults`] decides what happens to individual frames. [`FaultSchedule`] starts and ends timed
//! faults, and [`Triggers`] sets the times of those that wait for an event.

mod exit;
mod schedule;
mod trigger;

pub use exit::{ExitStep, KILL_RESET_DELAY};
pub use schedule::{ClusterView, Effect, FaultSchedule, Transition};
pub use trigger::{Triggers, kind_of};

use rand::RngExt as _;

use exit::Exit;
use tidegate_core::machine::Time;
use tidegate_core::net::fault::LinkFault;
use tidegate_core::net::limit::Limit;
use tidegate_core::seed::Seed;
use tidegate_model::event::PublisherId;
use tidegate_model::server::Server;
use tidegate_model::server::disturb::{NodeFault, Routes};
use tidegate_scenario::{Config, Fault, FaultAction, FaultPlace, FrameKind, RouteWay, ServerRole};

/// What happens to one frame.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum FrameAction {
    /// Delivered normally.
    Pass,
    /// Dropped by this fault before it leaves the sender's process.
    LostAtOutput(u32),
    /// Dropped by this fault in transit.
    LostOnRoute(u32),
    /// Delayed by this duration, along with every frame behind it.
    Late(u32, Time),
    /// Delivered, and followed by a duplicate after this duration.
    Twice(u32, Time),
}

impl FrameAction {
    /// The index of the fault that caused this action, if any.
    pub const fn fault(self) -> Option<u32> {
        match self {
            Self::Pass => None,
            Self::LostAtOutput(fault)
            | Self::LostOnRoute(fault)
            | Self::Late(fault, _)
            | Self::Twice(fault, _) => Some(fault),
        }
    }
}

/// A fault that is active during `from..until`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Timed {
    /// The fault's index in the scenario.
    pub fault: u32,
    /// For link faults, the affected publisher; `None` selects every link.
    pub publisher: Option<PublisherId>,
    /// The start time, or [`Time::NEVER`] while the fault waits for its trigger.
    pub from: Time,
    /// The end time, or [`Time::NEVER`].
    pub until: Time,
    /// The effect.
    pub kind: TimedKind,
}

impl Timed {
    /// Schedules a fault whose `from` and `until` count from `origin`.
    fn of(number: u32, fault: &Fault, origin: Time) -> Self {
        let until = fault.until.map_or(Time::NEVER, |span| origin + span.0);
        Self {
            fault: number,
            publisher: fault.publisher.map(PublisherId),
            from: fault.from.map_or(origin, |span| origin + span.0),
            until,
            kind: TimedKind::of(fault, until),
        }
    }

    /// For link faults, whether `publisher` is affected.
    pub fn hits(&self, publisher: PublisherId) -> bool {
        self.publisher.is_none_or(|selected| selected == publisher)
    }

    #[inline]
    fn cuts(&self, publisher: PublisherId, now: Time) -> bool {
        self.kind == TimedKind::Cut && self.hits(publisher) && self.from <= now && now < self.until
    }
}

/// The effect of a timed fault.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum TimedKind {
    /// Resets the publisher's connection and drops the frames in flight.
    Cut,
    /// Holds them until the fault ends.
    Hold,
    /// Delays them by this duration.
    Slow(Time),
    /// Limits each direction to this rate, in bits per second.
    Limit(u64),
    /// The stream leader steps down at `from`. Has no end.
    StepDown,
    /// Restarts the servers in turn, each with this downtime. Ignores `until`.
    Rolling(Time),
    /// Injects the first fault into the target at `from`, and the second, if any, at `until`.
    Server(FaultTarget, NodeFault, Option<NodeFault>),
}

impl TimedKind {
    /// Whether the fault affects publisher links.
    pub const fn is_of_links(self) -> bool {
        self.link_fault().is_some()
    }

    const fn link_fault(self) -> Option<LinkFault> {
        match self {
            Self::Cut => Some(LinkFault::Cut),
            Self::Hold => Some(LinkFault::Hold),
            Self::Slow(by) => Some(LinkFault::Slow(by)),
            Self::Limit(rate) => Some(LinkFault::Limit(rate)),
            Self::StepDown | Self::Rolling(_) | Self::Server(..) => None,
        }
    }

    /// The server that the fault would hit now, if any.
    pub fn pick(self, server: &Server) -> Option<u8> {
        self.target()?.pick(server)
    }

    const fn target(self) -> Option<FaultTarget> {
        match self {
            Self::StepDown => Some(FaultTarget::Leader),
            Self::Server(target, ..) => Some(target),
            Self::Cut | Self::Hold | Self::Slow(_) | Self::Limit(_) | Self::Rolling(_) => None,
        }
    }

    fn of(fault: &Fault, until: Time) -> Self {
        let delay = fault.delay.map_or(Time::ZERO, |span| span.0);
        let bits_per_second = fault.bandwidth.map_or(u64::MAX, |rate| rate.0);
        let routes = Routes {
            peer: fault.peer,
            inward: fault.way != RouteWay::Out,
            outward: fault.way != RouteWay::In,
        };
        let (begin, end) = match fault.action {
            FaultAction::Hold => return Self::Hold,
            FaultAction::Slow => return Self::Slow(delay),
            FaultAction::Limit => return Self::Limit(bits_per_second),
            FaultAction::StepDown => return Self::StepDown,
            FaultAction::RollingRestart => {
                let down_for = fault.down_for.map_or(Time::ZERO, |span| span.0);
                return Self::Rolling(down_for);
            }
            FaultAction::Restart | FaultAction::LameDuck => {
                (NodeFault::Shutdown, Some(NodeFault::Start))
            }
            FaultAction::Kill => (NodeFault::Kill, Some(NodeFault::Start)),
            FaultAction::PowerLoss => (NodeFault::PowerLoss, Some(NodeFault::Start)),
            FaultAction::Freeze => (NodeFault::Freeze(until), None),
            FaultAction::HoldDisk => (NodeFault::HoldDisk(until), None),
            FaultAction::SlowDisk => (
                NodeFault::SlowDisk(delay),
                Some(NodeFault::QuickenDisk(delay)),
            ),
            FaultAction::CutRoutes => (
                NodeFault::CutRoutes(routes),
                Some(NodeFault::MendRoutes(routes)),
            ),
            FaultAction::HoldRoutes => (NodeFault::HoldRoutes(routes, until), None),
            FaultAction::SlowRoutes => (
                NodeFault::SlowRoutes(routes, delay),
                Some(NodeFault::QuickenRoutes(routes, delay)),
            ),
            FaultAction::LimitRoutes => {
                let limit = NodeFault::LimitRoutes(routes, bits_per_second, until);
                (limit, None)
            }
            FaultAction::Cut | FaultAction::Drop | FaultAction::Delay | FaultAction::Duplicate => {
                return Self::Cut;
            }
        };
        let target = match (fault.server, fault.role) {
            (Some(number), _) => FaultTarget::Number(number),
            (None, Some(ServerRole::Follower)) => FaultTarget::Follower,
            (None, Some(ServerRole::Leader) | None) => FaultTarget::Leader,
        };
        Self::Server(target, begin, end)
    }
}

/// Selects a server when a fault starts.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum FaultTarget {
    /// The stream leader.
    Leader,
    /// The first running server that is not the stream leader.
    Follower,
    /// The server with this index.
    Number(u8),
}

impl FaultTarget {
    /// The index of the server that currently matches, if any.
    pub fn pick(self, server: &Server) -> Option<u8> {
        match self {
            Self::Leader => server.leader(),
            Self::Follower => server.follower(),
            Self::Number(number) => Some(number),
        }
    }
}

/// The progress of a rolling restart.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Rolling {
    /// The first server, modulo their number.
    first: u32,
    /// The number of servers that have been restarted.
    turn: u8,
    stage: Stage,
}

/// The progress of one server in a rolling restart.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Stage {
    /// About to shut down, or past the last server.
    #[default]
    Next,
    /// Shut down.
    Down,
    /// Started, and catching up.
    Starting,
}

/// The next step of a rolling restart.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Turn {
    /// Inject this fault into this server, then wait for this duration.
    Befall(u8, NodeFault, Time),
    /// Wait for this duration.
    Wait(Time),
    /// All servers have been restarted.
    Over,
}

impl Rolling {
    /// The interval between health checks.
    const POLL_INTERVAL: Time = Time::from_millis(100);

    /// Returns the next step in restarting `servers` servers, each down for `down_for`. `healthy`
    /// means that all are up and have caught up.
    pub fn next(&mut self, servers: u8, down_for: Time, healthy: bool) -> Turn {
        let count = u32::from(servers.max(1));
        let server = ((self.first % count + u32::from(self.turn)) % count) as u8;
        match self.stage {
            Stage::Next if self.turn >= servers => Turn::Over,
            Stage::Next => {
                self.stage = Stage::Down;
                Turn::Befall(server, NodeFault::Shutdown, down_for)
            }
            Stage::Down => {
                self.stage = Stage::Starting;
                Turn::Befall(server, NodeFault::Start, Self::POLL_INTERVAL)
            }
            Stage::Starting if healthy => {
                (self.turn, self.stage) = (self.turn + 1, Stage::Next);
                self.next(servers, down_for, healthy)
            }
            Stage::Starting => Turn::Wait(Self::POLL_INTERVAL),
        }
    }
}

/// All faults of a run.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    frames: Vec<FrameFault>,
    timed: Vec<Timed>,
    triggers: Triggers,
    /// By scenario index: how the fault ends a modelled process. Empty in live runs.
    exits: Vec<Exit>,
    /// The first server of a rolling restart, modulo their number.
    first_restart: u32,
    select_atomic_frames: bool,
}

/// A fault that selects frames by count.
#[derive(Clone, Debug)]
struct FrameFault {
    fault: u32,
    action: FaultAction,
    place: FaultPlace,
    frame: FrameKind,
    publisher: Option<u32>,
    first: u64,
    last: u64,
    delay: Time,
    /// Frames of this kind seen so far, by publisher.
    seen: Vec<u64>,
}

impl FrameFault {
    fn new(number: u32, fault: &Fault, publishers: u32) -> Self {
        let first = fault.nth.unwrap_or(1).max(1);
        Self {
            fault: number,
            action: fault.action,
            place: fault.place,
            frame: fault.frame.unwrap_or(FrameKind::Message),
            publisher: fault.publisher,
            first,
            last: first.saturating_add(fault.count.saturating_sub(1)),
            delay: fault.delay.map_or(Time::ZERO, |span| span.0),
            seen: vec![0; publishers as usize],
        }
    }

    /// Counts a frame, and returns whether the fault selects it.
    fn count(&mut self, publisher: PublisherId, kind: FrameKind) -> bool {
        if self.frame != kind || self.publisher.is_some_and(|only| only != publisher.0) {
            return false;
        }
        let place = publisher.0 as usize;
        if self.seen.len() <= place {
            self.seen.resize(place + 1, 0);
        }
        self.seen[place] += 1;
        (self.first..=self.last).contains(&self.seen[place])
    }
}

impl Faults {
    /// Builds a scenario's faults. `publishers` is the initial count; more may connect later.
    pub fn new(faults: &[Fault], publishers: u32) -> Self {
        let mut built = Self {
            triggers: Triggers::of(faults),
            ..Self::default()
        };
        for (number, fault) in (0..).zip(faults) {
            match fault.action {
                FaultAction::Drop if fault.refused => {}
                FaultAction::Drop | FaultAction::Delay | FaultAction::Duplicate => {
                    built
                        .frames
                        .push(FrameFault::new(number, fault, publishers));
                }
                _ => {
                    let origin = fault.after.map_or(Time::ZERO, |_| Time::NEVER);
                    built.timed.push(Timed::of(number, fault, origin));
                }
            }
        }
        built
    }

    /// Like [`Self::new`], for a modelled cluster, whose processes end as real ones do.
    pub fn modelled(config: &Config, publishers: u32, seed: Seed) -> Self {
        let is_current = config.format >= 2;
        let faults = config.faults.iter();
        let exits = faults.map(|fault| Exit::new(is_current, fault.lame_duck()));
        // Without `[cluster]`, server 0 leads, whereas a real leader may be anywhere in the order of a
        // rolling restart. Starting with the leader causes 2.25 leader changes on average instead of 1.58.
        let first_restart = if is_current && config.cluster.is_none() {
            seed.generator("rolling-restart", 0).random()
        } else {
            0
        };
        Self {
            exits: exits.collect(),
            first_restart,
            select_atomic_frames: config.follows_atomic_frames(),
            ..Self::new(&config.faults, publishers)
        }
    }

    /// The schedule of the timed faults.
    pub fn schedule(&self) -> FaultSchedule {
        FaultSchedule::new(&self.timed).with_exits(&self.exits, self.first_restart)
    }

    /// Removes publisher link faults and postpones the other timed faults to `start` at the
    /// earliest. Scenario indices are preserved.
    #[must_use]
    pub fn without_links(mut self, start: Time) -> Self {
        self.timed.retain(|fault| !fault.kind.is_of_links());
        for fault in &mut self.timed {
            fault.from = fault.from.max(start);
        }
        self
    }

    /// Hands the triggers to the component that sees the events.
    pub fn take_triggers(&mut self) -> Triggers {
        std::mem::take(&mut self.triggers)
    }

    /// The timed faults, in scenario order.
    pub fn timed(&self) -> &[Timed] {
        &self.timed
    }

    /// Counts a frame and returns its action. The first matching fault wins.
    pub fn fate(&mut self, publisher: PublisherId, kind: FrameKind) -> FrameAction {
        let mut action = FrameAction::Pass;
        for fault in &mut self.frames {
            if !fault.count(publisher, kind) || action != FrameAction::Pass {
                continue;
            }
            action = match (fault.action, fault.place) {
                (FaultAction::Delay, _) => FrameAction::Late(fault.fault, fault.delay),
                (FaultAction::Duplicate, _) => FrameAction::Twice(fault.fault, fault.delay),
                (_, FaultPlace::Output) => FrameAction::LostAtOutput(fault.fault),
                (_, FaultPlace::Route) => FrameAction::LostOnRoute(fault.fault),
            };
        }
        action
    }

    /// Whether a modelled cluster counts the frames of atomic batches, as well as those of fast ones.
    pub const fn select_atomic_frames(&self) -> bool {
        self.select_atomic_frames
    }

    /// Whether there are any frame faults. If not, the hot path can skip counting.
    pub fn touch_frames(&self) -> bool {
        !self.frames.is_empty()
    }

    /// Whether the link of `publisher` is cut at `now`. Holds do not count.
    pub fn is_cut(&self, publisher: PublisherId, now: Time) -> bool {
        self.timed.iter().any(|fault| fault.cuts(publisher, now))
    }

    /// The bandwidth limits on the link of `publisher`, except those with a trigger.
    pub fn limits(&self, publisher: PublisherId) -> impl Iterator<Item = Limit> {
        let timed = self.timed.iter().filter(|fault| fault.from != Time::NEVER);
        timed.filter_map(move |fault| match fault.kind {
            TimedKind::Limit(bits_per_second) if fault.hits(publisher) => Some(Limit {
                from: fault.from,
                until: fault.until,
                bits_per_second,
            }),
            _ => None,
        })
    }

    /// Whether frames may be duplicated. Duplicates need separate lanes.
    pub fn make_copies(&self) -> bool {
        self.frames
            .iter()
            .any(|fault| fault.action == FaultAction::Duplicate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Vec<Fault> {
        #[derive(serde::Deserialize)]
        struct File {
            faults: Vec<Fault>,
        }
        toml::from_str::<File>(text).unwrap().faults
    }

    #[test]
    fn counts_nth_frame_per_publisher() {
        let file = "[[faults]]\naction = \"drop\"\nframe = \"flow-ack\"\nnth = 2\ncount = 2\n";
        let mut faults = Faults::new(&parse(file), 2);
        let actions = |faults: &mut Faults, publisher| {
            (0..4)
                .map(|_| faults.fate(PublisherId(publisher), FrameKind::FlowAck))
                .collect::<Vec<_>>()
        };
        let lost = FrameAction::LostAtOutput(0);
        assert_eq!(
            actions(&mut faults, 1),
            [FrameAction::Pass, lost, lost, FrameAction::Pass]
        );
        assert_eq!(
            faults.fate(PublisherId(0), FrameKind::Gap),
            FrameAction::Pass
        );
        assert_eq!(
            actions(&mut faults, 0),
            [FrameAction::Pass, lost, lost, FrameAction::Pass]
        );
    }

    #[test]
    fn cut_has_start_and_end() {
        let file = "[[faults]]\naction = \"cut\"\npublisher = 1\nfrom = \"1s\"\nuntil = \"2s\"\n";
        let faults = Faults::new(&parse(file), 2);
        let hit = |publisher, ms| faults.is_cut(PublisherId(publisher), Time::from_millis(ms));
        assert_eq!(
            [
                hit(1, 999),
                hit(1, 1_000),
                hit(1, 1_999),
                hit(1, 2_000),
                hit(0, 1_500)
            ],
            [false, true, true, false, false]
        );
    }

    #[test]
    fn selects_limits_per_link() {
        let file = "[[faults]]\naction = \"limit\"\nbandwidth = \"1Mbit/s\"\nfrom = \"1s\"\nuntil = \"2s\"\n\
                    [[faults]]\naction = \"hold\"\nfrom = \"1s\"\nuntil = \"2s\"\n\
                    [[faults]]\naction = \"limit\"\npublisher = 1\nbandwidth = \"2kbit/s\"\nfrom = \"3s\"\n";
        let faults = Faults::new(&parse(file), 2);
        let rates = |publisher| {
            let limits = faults.limits(PublisherId(publisher));
            let limits = limits.map(|limit| (limit.bits_per_second, limit.until));
            limits.collect::<Vec<_>>()
        };
        let of_all = (1_000_000, Time::from_secs(2));
        assert_eq!(rates(0), [of_all]);
        assert_eq!(rates(1), [of_all, (2_000, Time::NEVER)]);
        assert!(faults.without_links(Time::ZERO).timed().is_empty());
    }
}
