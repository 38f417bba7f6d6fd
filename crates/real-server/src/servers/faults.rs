//! Applies the scenario's server faults to processes and routes.

use std::collections::BTreeSet;

use rustix::process::Signal;
use serde_json::Value;

use super::leadership::Leadership;
use crate::cluster::{Cluster, Network, Peer};
use tidegate_core::machine::Time;
use tidegate_core::net::fault::LinkFault;
use tidegate_driver::fault::{ClusterView, Effect, FaultSchedule, FaultTarget, Timed, TimedKind};
use tidegate_model::server::disturb::{NodeFault, Routes};
use tidegate_scenario::{Config, FaultAction};
use tidegate_sim::backend::LaneHandle;

/// A server that a fault has killed, and the peers that were connected to it.
pub(super) struct Killed {
    pub(super) server: u8,
    pub(super) peers: Vec<Peer>,
}

pub(super) struct Injector {
    schedule: FaultSchedule,
    /// The action of each fault of the scenario.
    actions: Vec<FaultAction>,
    /// The server of each freeze in effect.
    frozen: Vec<u8>,
    /// The servers to start again as soon as they have shut down.
    restarting: BTreeSet<u8>,
}

impl Injector {
    pub(super) fn new(config: &Config, schedule: FaultSchedule) -> Self {
        Self {
            schedule,
            actions: config.faults.iter().map(|fault| fault.action).collect(),
            frozen: Vec::new(),
            restarting: BTreeSet::new(),
        }
    }

    pub(super) fn due(&self) -> Time {
        self.schedule.due()
    }

    /// Whether a fault has started and not ended.
    pub(super) fn is_active(&self) -> bool {
        self.schedule
            .indices()
            .any(|index| self.schedule.awaits_end(index))
    }

    pub(super) fn arm(&mut self, fault: Timed) {
        self.schedule.arm(fault);
    }

    /// Performs the first transition that is due, in scenario order.
    pub(super) fn advance(
        &mut self,
        now: Time,
        cluster: &mut Cluster,
        leadership: &Leadership,
        lane: &LaneHandle,
    ) -> Result<Option<Killed>, String> {
        let Some(index) = self
            .schedule
            .indices()
            .find(|index| self.schedule.due_at(*index) <= now)
        else {
            return Ok(None);
        };
        let mut view = ClusterView::default();
        view.servers = cluster.network.size();
        view.target = self.schedule.target(index).and_then(|target| match target {
            FaultTarget::Leader => leadership.leader(),
            FaultTarget::Follower => leadership.follower(&cluster.network),
            FaultTarget::Number(server) => Some(server),
        });
        if matches!(self.schedule.fault(index).kind, TimedKind::Rolling(_)) {
            view.healthy = leadership.is_healthy(cluster)?;
        }
        let transition = self.schedule.advance(index, now, view);
        if let Some(event) = transition.event {
            lane.emit(now, event);
        }
        match transition.effect {
            Some(Effect::StepDown) => {
                if let Some(leader) = leadership.leader().filter(|_| leadership.is_replicated()) {
                    let operation = format!("STREAM.LEADER.STEPDOWN.{}", leadership.stream());
                    cluster.send_request(leader, &operation, &Value::Null);
                }
            }
            Some(Effect::Inject(server, NodeFault::Start)) => {
                self.restart(server, &mut cluster.network)?;
            }
            Some(Effect::Inject(server, fault)) => {
                return Ok(self.inject(index, server, fault, cluster));
            }
            Some(Effect::Recover {
                server, injected, ..
            }) => self.recover(server, injected, &mut cluster.network)?,
            Some(Effect::StartLink(_) | Effect::EndLink(_)) | None => {}
        }
        Ok(None)
    }

    /// Starts a server that has just exited, if its downtime is already over.
    pub(super) fn server_exited(
        &mut self,
        server: u8,
        network: &mut Network,
    ) -> Result<(), String> {
        if self.restarting.remove(&server) {
            network.start(server)?;
        }
        Ok(())
    }

    fn inject(
        &mut self,
        index: usize,
        server: u8,
        fault: NodeFault,
        cluster: &mut Cluster,
    ) -> Option<Killed> {
        let network = &mut cluster.network;
        if let Some((routes, fault)) = route_fault(fault) {
            for (from, to) in routes.ends(server.into(), network.size().into()) {
                network.start_fault(from as u8, to as u8, fault);
            }
            return None;
        }
        match fault {
            NodeFault::Kill if network.is_running(server) => {
                self.restarting.remove(&server);
                let peers = cluster.kill(server);
                return Some(Killed { server, peers });
            }
            NodeFault::Shutdown if network.is_running(server) && !network.is_stopping(server) => {
                let signal = match self.actions[self.schedule.fault(index).fault as usize] {
                    FaultAction::LameDuck => Signal::USR2,
                    _ => Signal::TERM,
                };
                network.signal(server, signal.as_raw());
            }
            NodeFault::Freeze(_) if network.is_running(server) => {
                self.frozen.push(server);
                network.set_frozen(server, true);
            }
            _ => self.schedule.missed(index),
        }
        None
    }

    fn recover(
        &mut self,
        server: u8,
        injected: NodeFault,
        network: &mut Network,
    ) -> Result<(), String> {
        if let Some((routes, fault)) = route_fault(injected) {
            for (from, to) in routes.ends(server.into(), network.size().into()) {
                network.end_fault(from as u8, to as u8, fault);
            }
        } else if injected.ends_process() {
            self.restart(server, network)?;
        } else if let Some(freeze) = self.frozen.iter().position(|frozen| *frozen == server) {
            self.frozen.remove(freeze);
            if !self.frozen.contains(&server) {
                network.set_frozen(server, false);
            }
        }
        Ok(())
    }

    fn restart(&mut self, server: u8, network: &mut Network) -> Result<(), String> {
        if !network.is_running(server) {
            return network.start(server);
        }
        if network.is_stopping(server) && self.restarting.insert(server) {
            // Unlike SIGTERM, this also ends lame duck mode.
            network.signal(server, Signal::INT.as_raw());
        }
        Ok(())
    }
}

const fn route_fault(fault: NodeFault) -> Option<(Routes, LinkFault)> {
    match fault {
        NodeFault::CutRoutes(routes) => Some((routes, LinkFault::Cut)),
        NodeFault::HoldRoutes(routes, _) => Some((routes, LinkFault::Hold)),
        NodeFault::SlowRoutes(routes, delay) => Some((routes, LinkFault::Slow(delay))),
        NodeFault::LimitRoutes(routes, rate, _) => Some((routes, LinkFault::Limit(rate))),
        _ => None,
    }
}
