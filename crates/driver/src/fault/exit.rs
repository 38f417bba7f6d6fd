//! How a modelled server process ends: lame duck mode, and the time until clients notice an exit.
//!
//! Real servers do this by themselves, so live runs have no such steps.

use tidegate_core::machine::Time;
use tidegate_model::server::Server;
use tidegate_model::server::disturb::NodeFault;
use tidegate_model::server::message::ConnectionId;
use tidegate_scenario::LameDuck;

/// From SIGKILL until the sockets close: the kernel first stops the threads and frees the memory.
/// `results/leader-changes.md` has the measurement, as for the next constant.
pub const KILL_RESET_DELAY: Time = Time::from_millis(12);
/// From a server's last read until its clients see the end of a graceful shutdown.
const SHUTDOWN_RESET_DELAY: Time = Time::from_millis(1);
/// A reset comes this much later, so that every transport loses a message that is sent at the same time.
const AFTER_CLIENTS: Time = Time::from_nanos(1);
/// How long JetStream keeps running after leadership transfers (`lameDuckMode`).
const TRANSFER_WAIT: Time = Time::from_secs(1);
/// The longest interval between closing two clients (`lameDuckMode`).
const MAX_CLOSE_INTERVAL: Time = Time::from_secs(1);

/// A step in a modelled server's exit. Exhaustive, like [`Effect`](super::Effect).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExitStep {
    /// Call [`Server::retire`].
    Retire(u8),
    /// Call [`Server::stop_jetstream`].
    StopJetStream(u8),
    /// Call [`Server::release`], and close this connection.
    CloseClient(ConnectionId),
    /// Inject a fault that ends the process. What its clients send is lost until their connections are reset.
    Stop {
        /// The server.
        server: u8,
        /// What ends it.
        fault: NodeFault,
        /// The time of [`Self::ResetClients`].
        reset_at: Time,
    },
    /// Reset the connections that this fault has left without a server.
    ResetClients,
}

/// The exits that one fault causes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Exit {
    /// Whether clients notice an exit only after a delay. In format 1, they notice it at once.
    is_delayed: bool,
    lame_duck: Option<LameDuck>,
    next: Option<(Time, u8, Stage)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Stage {
    Transferring(LameDuck),
    /// Closing clients at this interval.
    Closing(Time),
    Stopped,
}

impl Exit {
    pub(super) const fn new(is_delayed: bool, lame_duck: Option<LameDuck>) -> Self {
        Self {
            is_delayed,
            lame_duck,
            next: None,
        }
    }

    /// The time of the next step.
    pub(super) const fn due(&self) -> Time {
        match self.next {
            Some((at, ..)) => at,
            None => Time::NEVER,
        }
    }

    /// Whether the server has yet to stop.
    pub(super) const fn is_draining(&self) -> bool {
        matches!(
            self.next,
            Some((_, _, Stage::Transferring(_) | Stage::Closing(_)))
        )
    }

    /// The step that replaces the injection of `fault` into a running server, if any.
    pub(super) fn begin(
        &mut self,
        now: Time,
        server: u8,
        fault: NodeFault,
        cluster: &Server,
    ) -> Option<ExitStep> {
        match (fault, self.lame_duck) {
            (NodeFault::Shutdown, Some(timing)) => {
                let wait = if cluster.leads_any(server) {
                    TRANSFER_WAIT
                } else {
                    Time::ZERO
                };
                self.next = Some((now + wait, server, Stage::Transferring(timing)));
                Some(ExitStep::Retire(server))
            }
            (NodeFault::Shutdown | NodeFault::Kill, _) if self.is_delayed => {
                Some(self.stop(now, server, fault))
            }
            _ => None,
        }
    }

    /// Takes the next step. With `is_cut_short`, a server in lame duck mode stops at once.
    pub(super) fn advance(
        &mut self,
        now: Time,
        is_cut_short: bool,
        cluster: &Server,
    ) -> Option<ExitStep> {
        let (_, server, stage) = self.next.take()?;
        let mut clients = cluster.draining_clients(server);
        match stage {
            Stage::Stopped => Some(ExitStep::ResetClients),
            // Another fault has ended the process.
            _ if !cluster.is_draining(server) => None,
            _ if is_cut_short => Some(self.stop(now, server, NodeFault::Shutdown)),
            Stage::Transferring(timing) => {
                let clients = clients.count() as u64;
                let grace = if clients > 0 {
                    timing.grace
                } else {
                    Time::ZERO
                };
                let stage = Stage::Closing(close_interval(timing, clients));
                self.next = Some((now + grace, server, stage));
                Some(ExitStep::StopJetStream(server))
            }
            Stage::Closing(interval) => {
                let Some(client) = clients.next() else {
                    return Some(self.stop(now, server, NodeFault::Shutdown));
                };
                let wait = clients.next().map_or(Time::ZERO, |_| interval);
                self.next = Some((now + wait, server, stage));
                Some(ExitStep::CloseClient(client))
            }
        }
    }

    fn stop(&mut self, now: Time, server: u8, fault: NodeFault) -> ExitStep {
        let delay = match fault {
            NodeFault::Kill => KILL_RESET_DELAY,
            _ => SHUTDOWN_RESET_DELAY,
        };
        let reset_at = now + delay + AFTER_CLIENTS;
        self.next = Some((reset_at, server, Stage::Stopped));
        ExitStep::Stop {
            server,
            fault,
            reset_at,
        }
    }
}

/// nats-server waits for a random part of each client's share of the time, but at least half: 5/8 on average.
fn close_interval(timing: LameDuck, clients: u64) -> Time {
    let share = timing.duration.since(timing.grace).as_nanos() / clients.max(1);
    Time::from_nanos(share.min(MAX_CLOSE_INTERVAL.as_nanos()) * 5 / 8)
}
