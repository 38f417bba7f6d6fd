//! Applies the fault schedule to the served model and its connections.

use super::ServerEndpoint;
use tidegate_core::machine::Time;
use tidegate_core::net::fault::{LinkFault, LinkState};
use tidegate_driver::fault::{Effect, ExitStep};
use tidegate_model::event::{DropCause, PublisherId};
use tidegate_model::server::api::ApiRequest;
use tidegate_model::server::disturb::NodeFault;
use tidegate_model::server::message::ConnectionId;

impl ServerEndpoint {
    /// Drops a publisher's delayed frames, after its link was cut externally.
    pub fn lose(&mut self, now: Time, publisher: PublisherId) {
        self.pass(now);
        let owned = self.publishers.iter().filter(|(_, own)| **own == publisher);
        for id in owned.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.drop_in_flight(id);
        }
    }

    fn drop_in_flight(&mut self, id: ConnectionId) {
        for late in self.links.clear(id) {
            self.emit_lost(&late, DropCause::Cut);
        }
    }

    /// Applies the fault transitions that are due, in scenario order.
    pub(super) fn advance_faults(&mut self) {
        for index in self.schedule.indices() {
            if self.schedule.due_at(index) <= self.now && !self.schedule.awaits_end(index) {
                self.advance_fault(index);
            }
            if self.schedule.due_at(index) <= self.now && self.schedule.awaits_end(index) {
                self.advance_fault(index);
                let waiting: Vec<ConnectionId> = self.ports.wakers.keys().copied().collect();
                waiting.into_iter().for_each(|id| self.ports.wake(id));
            }
        }
    }

    fn advance_fault(&mut self, index: usize) {
        let transition = self.schedule.advance_on(index, self.now, &self.server);
        if let Some(event) = &transition.event {
            self.emit(event);
        }
        if let Some(step) = transition.exit {
            self.advance_exit(index, step);
        }
        match transition.effect {
            Some(Effect::StartLink(LinkFault::Cut)) => {
                let selected = transition.fault.publisher;
                for id in self.front.connection_ids() {
                    if selected.is_none() || selected == self.publishers.get(&id).copied() {
                        self.reset(id);
                    }
                }
            }
            // Connections read their link state whenever they transfer data.
            Some(Effect::StartLink(_) | Effect::EndLink(_)) | None => {}
            Some(Effect::StepDown) => self.step_down(),
            Some(Effect::Inject(server, fault)) => self.inject(index, server, fault),
            Some(Effect::Recover { server, undo, .. }) => {
                if let Some(undo) = undo {
                    self.inject(index, server, undo);
                }
            }
        }
    }

    fn advance_exit(&mut self, index: usize, step: ExitStep) {
        let (now, mut connections) = (self.now, self.front.connection_ids());
        match step {
            ExitStep::Retire(server) => {
                self.server
                    .retire(now, server, connections, &mut self.actions);
            }
            ExitStep::StopJetStream(server) => {
                self.server.stop_jetstream(now, server, &mut self.actions);
            }
            ExitStep::CloseClient(id) => {
                self.server.release(id);
                self.reset(id);
            }
            ExitStep::Stop { server, fault, .. } => {
                connections.retain(|id| self.server.home(*id) == server);
                if fault == NodeFault::Shutdown {
                    self.server
                        .announce_shutdown(now, server, &mut self.actions);
                }
                self.server.inject(now, server, fault, &mut self.actions);
                for id in connections {
                    self.severed.entry(id).or_insert(index);
                    self.drop_in_flight(id);
                }
            }
            ExitStep::ResetClients => {
                connections.retain(|id| self.severed.get(id) == Some(&index));
                connections.into_iter().for_each(|id| self.reset(id));
            }
        }
        self.answer();
    }

    /// Resets a client connection.
    fn reset(&mut self, id: ConnectionId) {
        self.drop_in_flight(id);
        self.front.take_output(id);
        self.ports.abort(id);
        self.observe_reset();
    }

    /// Injects a fault into a server. If the server goes down, its connections are reset.
    fn inject(&mut self, index: usize, victim: u8, fault: NodeFault) {
        let was_up = self.server.is_up(victim);
        let mut clients = self.front.connection_ids();
        clients.retain(|id| self.server.home(*id) == victim);
        let applied = self
            .server
            .inject(self.now, victim, fault, &mut self.actions);
        if !applied {
            self.schedule.missed(index);
        }
        self.answer();
        if was_up && !self.server.is_up(victim) {
            clients.into_iter().for_each(|id| self.reset(id));
        }
    }

    /// Requests a step-down from the first stream's leader or, with real clients, from every leader.
    fn step_down(&mut self) {
        let names: Vec<String> = self
            .server
            .streams()
            .filter(|stream| self.hosts.is_none() || stream.number().0 == 0)
            .map(|stream| stream.name().to_string())
            .collect();
        for stream in names {
            let request = ApiRequest::StepDown { stream };
            // Without a leader there is nothing to do.
            let _ = self.server.call(self.now, &request, &mut self.actions);
            self.answer();
        }
    }

    /// The combined effect of the active faults on a connection.
    pub(super) fn link(&self, id: ConnectionId) -> LinkState {
        if !self.schedule.affects_links() {
            return LinkState::default();
        }
        self.schedule.link(self.publishers.get(&id).copied())
    }

    /// A connection's current bandwidth limit per direction, in bits per second, if it has one.
    pub fn limit(&self, id: ConnectionId) -> Option<u64> {
        self.link(id).rate
    }
}
