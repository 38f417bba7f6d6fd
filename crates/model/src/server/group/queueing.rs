//! The fast path for messages that only join a queue: a busy route, or a busy leader's ingest queue.

use super::Group;
use super::route::RouteMessage;
use super::schedule::Due;
use crate::server::ServerModel;
use crate::server::hardware::Hardware;
use crate::server::message::Publish;
use tidegate_core::machine::Time;

impl Group {
    /// See [`Server::try_queue`](crate::server::Server::try_queue).
    #[inline(always)]
    pub(in crate::server) fn try_queue(
        &mut self,
        now: Time,
        home: u8,
        publish: &Publish,
        model: &ServerModel,
        hardware: Option<&mut Hardware>,
    ) -> bool {
        let count = self.servers();
        let Some(at) = self.entries.of(home) else {
            return false;
        };
        let member = self.members.get_mut_untracked(at);
        if !member.host.is_reading(now) {
            return false;
        }
        if member.term.is_some() {
            return member.host.try_queue(publish, model);
        }
        let Some(leader) = member.interest.leader() else {
            return false;
        };
        let route = self.routes.get_mut_untracked(at * count + leader);
        !route.in_flight.is_empty() && route.forward(now, publish, hardware)
    }

    /// Like [`Group::receive_forwarded`] if the message only joins a busy leader's ingest queue.
    #[inline]
    pub(in crate::server) fn try_queue_on(
        &mut self,
        node: u8,
        publish: &Publish,
        model: &ServerModel,
    ) -> bool {
        self.entries.of(node).is_some_and(|at| {
            let member = self.members.get_mut_untracked(at);
            member.term.is_some() && member.host.try_queue(publish, model)
        })
    }

    /// See [`Server::queue_forwarded`](crate::server::Server::queue_forwarded).
    pub(in crate::server) fn queue_forwarded(&mut self, before: Time, model: &ServerModel) {
        if let Some((at, Due::Arrival(index))) = self.next()
            && at < before
            && let (_, to) = self.routes[index].ends
            && let member = &self.members[to]
            && member.term.is_some()
            && member.host.is_processing()
            && !member.host.has_faults()
        {
            self.take_arrivals(to, before, |host, between| {
                matches!(between, RouteMessage::Publish(publish) if host.try_queue(publish, model))
            });
        }
    }
}
