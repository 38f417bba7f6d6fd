//! Passes messages between a client's node and a stream that has no replica there, over the [`Mesh`].

use super::mesh::{Mesh, Transit};
use crate::server::cluster::Servers;
use crate::server::hardware::Hardware;
use crate::server::host::Host;
use crate::server::hosted::HostedStream;
use crate::server::message::{Loss, Publish};
use crate::server::{Action, NOWHERE, Server, ServerContext, lost, unheard};
use tidegate_core::machine::{Sink, Time};

impl Server {
    /// Forwards a message of a client on `home`, unless its stream has a replica there. Returns whether it did.
    #[inline(never)]
    pub(in crate::server) fn forward(
        &mut self,
        now: Time,
        home: u8,
        publish: &Publish,
        out: &mut dyn Sink<Action>,
    ) -> bool {
        let is_remote = self
            .place_of(publish)
            .is_some_and(|index| !index.is_on(home));
        let Some(mesh) = self.mesh.as_mut().filter(|_| is_remote) else {
            return false;
        };
        if !self.servers.is_up(home) {
            lost(publish.frame(), Loss::ServerDown, out);
        } else if mesh.is_reading(now, home) {
            self.send_to_leader(now, home, publish, out);
        } else {
            mesh.defer(now, home, publish);
        }
        self.update_cluster_due();
        true
    }

    /// Like [`Server::forward`] if the message only joins others on its route. Otherwise changes nothing.
    #[inline(never)]
    pub(in crate::server) fn try_forward(
        &mut self,
        now: Time,
        home: u8,
        publish: &Publish,
    ) -> bool {
        if let Some(leader) = self.leader_known_to(home, publish)
            && let (Some(mesh), Some(hardware)) = (&mut self.mesh, &mut self.hardware)
            && self.servers.is_up(home)
            && mesh.is_reading(now, home)
            && mesh.is_in_use(home, leader)
        {
            return mesh.forward(now, home, leader, publish, hardware);
        }
        false
    }

    fn send_to_leader(
        &mut self,
        now: Time,
        home: u8,
        publish: &Publish,
        out: &mut dyn Sink<Action>,
    ) {
        let leader = self.leader_known_to(home, publish);
        let (Some(leader), Some(mesh), Some(hardware)) =
            (leader, &mut self.mesh, &mut self.hardware)
        else {
            return unheard(publish, out);
        };
        if !mesh.forward(now, home, leader, publish, hardware) {
            lost(publish.frame(), Loss::RouteDown, out);
        }
    }

    /// The node whose interest in a message `home` can see. Interest reaches it without delay.
    #[inline]
    fn leader_known_to(&self, home: u8, publish: &Publish) -> Option<u8> {
        let mesh = self.mesh.as_ref()?;
        let is_visible = |node| self.servers.is_up(node) && !mesh.is_cut(node, home);
        self.place_of(publish)?.leader_among(is_visible)
    }

    #[inline]
    fn place_of(&self, publish: &Publish) -> Option<&HostedStream> {
        let index = self.routes.get(publish.subject.0 as usize)?;
        self.hosted_streams.get(*index as usize)?.as_ref()
    }

    /// Delivers the next item on the mesh.
    pub(in crate::server) fn deliver_forwarded(&mut self, now: Time, out: &mut dyn Sink<Action>) {
        let Some(((from, to), item)) = self.mesh.as_mut().and_then(|mesh| mesh.pop()) else {
            return;
        };
        match item {
            Transit::Answer(to, reply) => out.emit(Action::Send { to, reply }),
            Transit::ApiReply(action) => out.emit(*action),
            Transit::Publish(publish) if from == to => self.send_to_leader(now, to, &publish, out),
            Transit::Publish(publish) => self.receive_forwarded(now, to, &publish, out),
        }
    }

    fn receive_forwarded(
        &mut self,
        now: Time,
        node: u8,
        publish: &Publish,
        out: &mut dyn Sink<Action>,
    ) {
        let index = self.routes.get(publish.subject.0 as usize);
        let index = index.copied().unwrap_or(NOWHERE);
        match self
            .place_of(publish)
            .filter(|position| position.is_on(node))
        {
            Some(HostedStream::Standalone(_)) => {
                self.on_host(now, index, out, |host, context, out| {
                    host.receive(now, publish, context.model, out);
                    false
                });
            }
            Some(HostedStream::Group(_)) => {
                self.on_group(now, index, out, |group, context, out| {
                    group.receive_forwarded(now, node, publish, context, out);
                    None
                });
            }
            // The stream was deleted meanwhile.
            None => lost(publish.frame(), Loss::NoLeader, out),
        }
    }

    /// Delivers the items that are due before `before` while they only join a busy ingest queue.
    #[inline(never)]
    pub(in crate::server) fn queue_from_mesh(&mut self, before: Time) {
        let Some(mesh) = &mut self.mesh else { return };
        while let at = mesh.due()
            && at < before
            && let Some(((from, to), Transit::Publish(publish))) = mesh.peek()
            && from != to
            && let Some(index) = self.routes.get(publish.subject.0 as usize)
            && let Some(Some(position)) = self.hosted_streams.get_mut(*index as usize)
            && position.try_queue_on(at, to, publish, &self.model)
        {
            mesh.pop();
        }
        self.update_cluster_due();
    }

    /// Runs a closure on an unreplicated stream, and routes its replies to their clients' nodes. The closure returns
    /// whether the loop needs a choice.
    #[inline(always)]
    pub(in crate::server) fn on_host(
        &mut self,
        now: Time,
        index: u32,
        out: &mut dyn Sink<Action>,
        operation: impl FnOnce(&mut Host, &ServerContext<'_>, &mut dyn Sink<Action>) -> bool,
    ) {
        let elsewhere = self.elsewhere(index);
        let Some(Some(HostedStream::Standalone(host))) =
            self.hosted_streams.get_mut(index as usize)
        else {
            return;
        };
        let context = ServerContext {
            model: &self.model,
            defect_flags: &self.defect_flags,
            subjects: &self.subjects,
            servers: &self.servers,
            elsewhere,
        };
        let mut replies;
        let out: &mut dyn Sink<Action> = match (&mut self.mesh, &mut self.hardware) {
            (Some(mesh), Some(hardware)) if self.servers.count() > 1 => {
                replies = RemoteReplies {
                    now,
                    node: host.node,
                    servers: &self.servers,
                    mesh,
                    hardware,
                    out,
                };
                &mut replies
            }
            _ => out,
        };
        if operation(host, &context, out) {
            self.awaiting_choice.push_back((index, 0));
        }
        self.reschedule(now, index);
    }
}

/// A sink that routes the replies for clients on other nodes.
struct RemoteReplies<'a> {
    now: Time,
    node: u8,
    servers: &'a Servers,
    mesh: &'a mut Mesh,
    hardware: &'a mut Hardware,
    out: &'a mut dyn Sink<Action>,
}

impl Sink<Action> for RemoteReplies<'_> {
    fn emit(&mut self, action: Action) {
        if let Action::Send { to, .. } = &action
            && let home = self.servers.home(to.connection)
            && home != self.node
        {
            return self
                .mesh
                .reply(self.now, self.node, home, action, self.hardware, self.out);
        }
        self.out.emit(action);
    }
}
