//! Applies the fault schedule to real servers: leader step-downs through the API, signals and
//! restarts for local processes, and link and route faults through proxies.
//!
//! Faults and leader changes are reported with the same events as in the simulator.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use rustix::process::Signal;

use crate::error::LiveError;
use crate::faults::cluster::{Cluster, POLL_INTERVAL};
use crate::faults::links::{LinkSelector, Links};
use crate::generator::clock::Clock;
use crate::generator::fleet::LiveWorld;
use crate::servers::local::LocalServers;
use crate::servers::node::Node;
use tidegate_core::machine::Time;
use tidegate_core::net::fault::LinkFault;
use tidegate_driver::client::ClientContext as _;
use tidegate_driver::fault::{
    ClusterView, Effect, FaultSchedule, FaultTarget, Faults, Timed, TimedKind,
};
use tidegate_model::event::Event;
use tidegate_model::server::disturb::{NodeFault, Routes};
use tidegate_scenario::{Config, FaultAction};

/// The maximum wait for the servers to recover after publishing.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// After this time a healthy quorum suffices, because the leader is authoritative for the stream's
/// contents. A partitioned replica can take two minutes to recover, logging refused catch-ups.
const QUORUM_SUFFICES_AFTER: Duration = Duration::from_secs(10);
/// A follower's minimum election timeout.
const ELECTION: Time = Time::from_secs(4);
/// Shorter waits are not announced.
const ANNOUNCE_AFTER: Duration = Duration::from_secs(1);
/// Consecutive empty polls before the links count as drained. Data in socket buffers is invisible
/// to a single poll.
const EMPTY_POLLS: u32 = 3;
/// The maximum wait for a process to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The fault injector of a live run.
pub(crate) struct Chaos<'a, 'o> {
    schedule: RefCell<FaultSchedule>,
    cluster: &'a Cluster<'a>,
    world: &'a LiveWorld<'o>,
    /// Whether each server is suspended.
    frozen: RefCell<Vec<bool>>,
    /// Whether each server is in lame duck mode.
    draining: RefCell<Vec<bool>>,
    config: &'a Config,
    notes: RefCell<Vec<String>>,
    /// Whether a process or route fault was injected.
    needs_recovery: Cell<bool>,
}

impl<'a, 'o> Chaos<'a, 'o> {
    /// Prepares to inject the faults of `setup` into `cluster`, emitting events to `world`.
    pub(crate) fn new(
        config: &'a Config,
        cluster: &'a Cluster<'a>,
        world: &'a LiveWorld<'o>,
    ) -> Self {
        let servers = cluster.own().map_or(0, LocalServers::count);
        Self {
            schedule: RefCell::new(FaultSchedule::new(Faults::new(&config.faults, 0).timed())),
            cluster,
            world,
            frozen: RefCell::new(vec![false; servers]),
            draining: RefCell::new(vec![false; servers]),
            config,
            notes: RefCell::new(cluster.key().into_iter().collect()),
            needs_recovery: Cell::new(false),
        }
    }

    /// Whether a fault has currently stopped or suspended a server.
    pub(crate) fn has_server_down(&self) -> bool {
        let frozen = self.frozen.borrow();
        (0..).zip(&*frozen).any(|(server, frozen)| {
            *frozen || self.node(server).is_some_and(Node::is_ended_by_fault)
        })
    }

    /// Warnings and context for the result.
    pub(crate) fn into_notes(self) -> Vec<String> {
        self.notes.into_inner()
    }

    /// Injects faults on schedule and reports leader changes, until dropped.
    ///
    /// # Errors
    /// Fails if it cannot subscribe to leader advisories or restart a server.
    pub(crate) async fn run(&self) -> Result<Infallible, LiveError> {
        let mut leaders = self.cluster.leaders().await?;
        let faults = self
            .schedule
            .borrow()
            .indices()
            .map(|index| self.drive(index, false));
        let mut faults: FuturesUnordered<_> = faults.collect();
        loop {
            tokio::select! {
                biased;
                // If both are ready, report a step-down before the new leader.
                Some(result) = faults.next() => result?,
                Some(leader) = leaders.next() => self.emit(Event::LeaderChanged { leader }),
                fault = self.world.triggers.next_fired() => {
                    let index = self.schedule.borrow_mut().arm(fault);
                    faults.extend(index.map(|index| self.drive(index, true)));
                }
            }
        }
    }

    /// Clears all faults after publishing, then waits for the servers to catch up and for delayed
    /// data to arrive.
    ///
    /// # Errors
    /// Fails if a server cannot be restarted.
    pub(crate) async fn heal(&self) -> Result<(), LiveError> {
        if let Some(links) = self.links() {
            links.clear_faults();
        }
        if self.needs_recovery.get() {
            self.recover().await?;
        }
        if let Some(links) = self.links() {
            self.drain(links).await;
        }
        Ok(())
    }

    /// Waits for publisher data that faults delayed, because it may still be stored.
    async fn drain(&self, links: &Links) {
        let clock = Clock::start();
        let mut polls = 0;
        while polls < EMPTY_POLLS {
            polls = if links.are_empty() { polls + 1 } else { 0 };
            if clock.is_past(RECOVERY_TIMEOUT) {
                let seconds = RECOVERY_TIMEOUT.as_secs();
                self.note(format!(
                    "in-flight data did not reach the servers within {seconds} s after the run"
                ));
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn recover(&self) -> Result<(), LiveError> {
        let clock = Clock::start();
        let servers = self.frozen.borrow().len() as u8;
        for (server, node) in (0..servers).filter_map(|it| Some((it, self.node(it)?))) {
            self.thaw(server, node);
            self.start(server, node).await?;
        }
        let mut announced = false;
        while !self.cluster.is_healthy().await {
            if clock.is_past(QUORUM_SUFFICES_AFTER) && self.cluster.has_quorum().await {
                let seconds = QUORUM_SUFFICES_AFTER.as_secs();
                self.note(format!(
                    "a replica did not catch up within {seconds} s after the run, but a quorum did"
                ));
                return Ok(());
            }
            if !announced && clock.is_past(ANNOUNCE_AFTER) {
                announced = true;
                self.world.show_status(&format!(
                    "waiting up to {} s for servers to catch up after the faults; press Ctrl-C to skip",
                    RECOVERY_TIMEOUT.as_secs()
                ));
            }
            if clock.is_past(RECOVERY_TIMEOUT) {
                let seconds = RECOVERY_TIMEOUT.as_secs();
                self.note(format!(
                    "the servers did not catch up within {seconds} s after the run"
                ));
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Applies each transition of one fault when it is due.
    async fn drive(&self, index: usize, triggered: bool) -> Result<(), LiveError> {
        let fault = self.schedule.borrow().fault(index);
        let is_rolling = matches!(fault.kind, TimedKind::Rolling(_));
        let mut lag = Time::ZERO;
        loop {
            let due = self.schedule.borrow().due_at(index);
            if due == Time::NEVER {
                return Ok(());
            }
            self.world.sleep_until(due + lag).await;

            let elections = self.cluster.elections();
            let target = self.schedule.borrow().target(index);
            let mut view = ClusterView::default();
            view.servers = self.frozen.borrow().len() as u8;
            view.healthy = is_rolling && self.cluster.is_healthy().await;
            if let Some(target) = target {
                view.target = self.pick(target, triggered).await;
            }
            let now = self.world.now();
            let transition = self.schedule.borrow_mut().advance(index, now, view);

            // Real effects take time, so the two events bracket them.
            if let Some(event @ Event::Fault { .. }) = transition.event {
                self.emit(event);
                self.note_route_fault(fault, view.target);
            }
            if let Some(effect) = transition.effect {
                self.apply(index, effect, elections).await?;
            }
            if let Some(event @ Event::Healed { .. }) = transition.event {
                self.emit(event);
            }
            if is_rolling {
                // Each pause counts from the completion of the previous step.
                lag = self.world.now().since(now);
            }
        }
    }

    /// Applies an effect. `elections` is the election count from before the target was resolved.
    async fn apply(&self, index: usize, effect: Effect, elections: u32) -> Result<(), LiveError> {
        let timed = self.schedule.borrow().fault(index);
        let publishers = LinkSelector::Publisher(timed.publisher);
        match effect {
            Effect::StartLink(fault) => self.start_link(publishers, fault),
            Effect::EndLink(fault) => self.end_link(publishers, fault),
            Effect::StepDown => self.step_down(timed, elections).await,
            Effect::Inject(server, fault) => match (route_fault(fault), self.node(server)) {
                (Some((routes, fault)), _) => {
                    self.start_link(LinkSelector::Routes(server, routes), fault);
                }
                (None, Some(node)) if fault == NodeFault::Start => self.start(server, node).await?,
                (None, Some(node)) => self.inject(index, server, node, fault),
                (None, None) => self.schedule.borrow_mut().missed(index),
            },
            Effect::Recover {
                server, injected, ..
            } => match (route_fault(injected), self.node(server)) {
                (Some((routes, fault)), _) => {
                    self.end_link(LinkSelector::Routes(server, routes), fault);
                }
                (None, Some(node)) if matches!(injected, NodeFault::Freeze(_)) => {
                    self.thaw(server, node);
                }
                (None, Some(node)) => self.start(server, node).await?,
                (None, None) => {}
            },
        }
        Ok(())
    }

    fn start_link(&self, selector: LinkSelector, fault: LinkFault) {
        if let Some(links) = self.links() {
            links.begin(selector, fault);
        }
    }

    fn end_link(&self, selector: LinkSelector, fault: LinkFault) {
        if let Some(links) = self.links() {
            links.end(selector, fault);
        }
    }

    fn inject(&self, index: usize, server: u8, node: &Node, fault: NodeFault) {
        let timed = self.schedule.borrow().fault(index);
        if let TimedKind::Server(target, ..) = timed.kind {
            if node.ended().is_some() {
                return self.schedule.borrow_mut().missed(index);
            }
            if matches!(fault, NodeFault::Freeze(_)) && self.may_lead(target, server) {
                self.world.leader_may_be_deposed();
            }
        }
        let is_lame_duck = self.config.faults[timed.fault as usize].action == FaultAction::LameDuck;
        self.draining.borrow_mut()[usize::from(server)] |= is_lame_duck;
        self.signal(server, node, fault, is_lame_duck);
    }

    /// For a route fault, records that the cluster must recover and may have a stale leader.
    fn note_route_fault(&self, timed: Timed, server: Option<u8>) {
        if let TimedKind::Server(target, fault, _) = timed.kind
            && let Some((routes, fault)) = route_fault(fault)
        {
            self.needs_recovery.set(true);
            let leads = server.is_some_and(|server| self.may_lead(target, server))
                || routes.peer.is_some_and(|peer| self.cluster.may_lead(peer));
            if leads && may_depose(fault) {
                self.world.leader_may_be_deposed();
            }
        }
    }

    async fn step_down(&self, fault: Timed, elections: u32) {
        match self.cluster.step_down().await {
            // The new leader may already have been announced.
            Ok(()) if self.cluster.elections() == elections => self.lost_leader(),
            Ok(()) => {}
            Err(reason) => self.note(format!("fault {}, step-down: {reason}", fault.fault)),
        }
    }

    /// Sends the signal that implements a process fault.
    fn signal(&self, server: u8, node: &Node, fault: NodeFault, is_lame_duck: bool) {
        self.needs_recovery.set(true);
        match fault {
            NodeFault::Freeze(_) => {
                self.frozen.borrow_mut()[usize::from(server)] = true;
                // A suspended leader still considers itself the leader.
                return node.signal(Signal::STOP, false);
            }
            NodeFault::Shutdown if is_lame_duck => node.signal(Signal::USR2, true),
            NodeFault::Shutdown => node.signal(Signal::TERM, true),
            _ => node.signal(Signal::KILL, true),
        }
        if self.cluster.leader() == Some(server) {
            self.lost_leader();
        }
    }

    fn thaw(&self, server: u8, node: &Node) {
        self.frozen.borrow_mut()[usize::from(server)] = false;
        node.signal(Signal::CONT, false);
    }

    /// Restarts a server that a fault terminated.
    async fn start(&self, server: u8, node: &Node) -> Result<(), LiveError> {
        let clock = Clock::start();
        if std::mem::take(&mut self.draining.borrow_mut()[usize::from(server)]) {
            // A lame duck ignores SIGTERM.
            node.signal(Signal::INT, true);
        }
        while node.is_ended_by_fault() && node.ended().is_none() {
            if clock.is_past(EXIT_TIMEOUT) {
                // The graceful shutdown timed out.
                node.signal(Signal::KILL, true);
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        if node.is_ended_by_fault() {
            node.restart()?;
        }
        Ok(())
    }

    /// Resolves a target to a server. A triggered fault uses the last announced leader, because a
    /// query would take about as long as the exchange that the fault is meant to interrupt.
    async fn pick(&self, target: FaultTarget, triggered: bool) -> Option<u8> {
        let leader = async {
            match self.cluster.leader().filter(|_| triggered) {
                None => self.cluster.query_leader().await,
                known => known,
            }
        };
        match target {
            FaultTarget::Number(number) => Some(number),
            FaultTarget::Leader => leader.await,
            FaultTarget::Follower => {
                let leader = leader.await;
                let servers = 0..self.frozen.borrow().len() as u8;
                let mut others = servers
                    .filter(|server| Some(*server) != leader && self.cluster.has_replica(*server));
                others.find(|server| {
                    self.node(*server)
                        .is_some_and(|node| node.ended().is_none())
                })
            }
        }
    }

    /// Whether this server, selected by `target`, may lead any of the streams.
    fn may_lead(&self, target: FaultTarget, server: u8) -> bool {
        target == FaultTarget::Leader || self.cluster.may_lead(server)
    }

    fn node(&self, server: u8) -> Option<&'a Node> {
        self.cluster.own()?.node(server)
    }

    fn links(&self) -> Option<&'a Links> {
        self.cluster.own()?.links()
    }

    fn lost_leader(&self) {
        if self.cluster.lost_leader() {
            self.emit(Event::LeaderChanged { leader: None });
        }
    }

    fn emit(&self, event: Event) {
        self.world.broadcast(event);
    }

    fn note(&self, note: String) {
        self.notes.borrow_mut().push(note);
    }
}

/// Whether the fault can silence a leader for long enough to trigger an election.
fn may_depose(fault: LinkFault) -> bool {
    match fault {
        LinkFault::Cut | LinkFault::Hold | LinkFault::Limit(_) => true,
        LinkFault::Slow(by) => by >= ELECTION,
    }
}

/// Splits a route fault into its routes and its effect on each.
const fn route_fault(fault: NodeFault) -> Option<(Routes, LinkFault)> {
    match fault {
        NodeFault::CutRoutes(routes) => Some((routes, LinkFault::Cut)),
        NodeFault::HoldRoutes(routes, _) => Some((routes, LinkFault::Hold)),
        NodeFault::SlowRoutes(routes, by) => Some((routes, LinkFault::Slow(by))),
        NodeFault::LimitRoutes(routes, rate, _) => Some((routes, LinkFault::Limit(rate))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_delays_keep_the_leader() {
        assert!(!may_depose(LinkFault::Slow(Time::from_millis(50))));
        let may = [LinkFault::Cut, LinkFault::Hold, LinkFault::Slow(ELECTION)];
        assert!(may.into_iter().all(may_depose));
    }
}
