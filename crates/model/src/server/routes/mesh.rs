//! The routes that carry a stream's messages and replies for clients on nodes without a replica of it.
//!
//! A group has its own routes between its replicas. Both kinds compete for the same sockets and interfaces.

use super::channel::{API_ANSWER_BYTES, Channel, REPLY_BYTES, routed_bytes};
use crate::net::limit::Limit;
use crate::net::link::{Link, Passage};
use crate::server::disturb::NodeFault;
use crate::server::hardware::Hardware;
use crate::server::hardware::topology::Topology;
use crate::server::message::{Loss, Publish, Reply, ReplyTo};
use crate::server::{Action, lost};
use tidegate_core::machine::{Sink, Time};
use tidegate_core::net::fault::LinkFault;
use tidegate_core::tournament::Tournament;

/// A server that resumes reads these routes after its replicas have handled their timers and peers.
const AFTER_REPLICAS: Time = Time::from_nanos(4);

/// An item in flight.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(in crate::server) enum Transit {
    Publish(Publish),
    Answer(ReplyTo, Reply),
    ApiReply(Box<Action>),
}

impl Transit {
    fn lose(self, loss: Loss, out: &mut dyn Sink<Action>) {
        match self {
            Self::Publish(publish) => lost(publish.frame(), loss, out),
            Self::Answer(to, reply) => out.emit(Action::Lost { to, reply, loss }),
            // The caller times out.
            Self::ApiReply(_) => {}
        }
    }
}

/// The routes between all nodes. A node's route to itself holds the messages that its clients send while it is frozen.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(in crate::server) struct Mesh {
    /// By sender and receiver.
    routes: Vec<Channel<Transit>>,
    /// When each route next delivers.
    due: Tournament,
    /// When each node reads its sockets again.
    resumes: Vec<Time>,
}

impl Mesh {
    pub(in crate::server) fn new(topology: &Topology, bits_per_second: u64) -> Self {
        let count = topology.nodes.len();
        let route = |index: usize| {
            let ends = (index / count, index % count);
            let nodes = (ends.0 as u8, ends.1 as u8);
            let latency = topology.latency_between(nodes.0, nodes.1);
            Channel::new(Link::new(latency, bits_per_second, u64::MAX), ends, nodes)
        };
        Self {
            routes: (0..count * count).map(route).collect(),
            due: Tournament::new(count * count),
            resumes: vec![Time::ZERO; count],
        }
    }

    /// The next delivery.
    #[inline]
    pub(in crate::server) fn due(&self) -> Time {
        self.due.winner().0
    }

    #[inline]
    fn index(&self, from: u8, to: u8) -> usize {
        usize::from(from) * self.resumes.len() + usize::from(to)
    }

    #[inline]
    pub(in crate::server) fn is_cut(&self, from: u8, to: u8) -> bool {
        self.routes[self.index(from, to)].faults.state().cut
    }

    /// Whether a route has items in flight, so that another does not change [`Mesh::due`].
    #[inline]
    pub(in crate::server) fn is_in_use(&self, from: u8, to: u8) -> bool {
        !self.routes[self.index(from, to)].in_flight.is_empty()
    }

    /// Whether a node reads a client's message at once.
    #[inline]
    pub(in crate::server) fn is_reading(&self, now: Time, node: u8) -> bool {
        now >= self.resumes[usize::from(node)] && !self.is_in_use(node, node)
    }

    /// Keeps a client's message until its node reads again.
    pub(in crate::server) fn defer(&mut self, now: Time, node: u8, publish: &Publish) {
        let item = (Passage::at(now), Transit::Publish(publish.clone()));
        let index = self.index(node, node);
        self.routes[index].in_flight.push_back(item);
        self.update(index);
    }

    /// Sends a client's message. Returns false if the route is cut.
    #[inline]
    pub(in crate::server) fn forward(
        &mut self,
        now: Time,
        from: u8,
        to: u8,
        publish: &Publish,
        hardware: &mut Hardware,
    ) -> bool {
        let item = || Transit::Publish(publish.clone());
        self.send(now, from, to, routed_bytes(publish), item, hardware)
            .is_ok()
    }

    /// Sends a reply or an API response to its client's node. Other actions are emitted.
    pub(in crate::server) fn reply(
        &mut self,
        now: Time,
        from: u8,
        to: u8,
        action: Action,
        hardware: &mut Hardware,
        out: &mut dyn Sink<Action>,
    ) {
        let (item, bytes) = match action {
            Action::Send { to, reply } => (Transit::Answer(to, reply), REPLY_BYTES),
            Action::ApiReply { .. } => (Transit::ApiReply(Box::new(action)), API_ANSWER_BYTES),
            action => return out.emit(action),
        };
        if let Err(item) = self.send(now, from, to, bytes, || item, hardware) {
            item().lose(Loss::RouteDown, out);
        }
    }

    #[inline(always)]
    fn send<F: FnOnce() -> Transit>(
        &mut self,
        now: Time,
        from: u8,
        to: u8,
        bytes: u64,
        item: F,
        hardware: &mut Hardware,
    ) -> Result<(), F> {
        let index = self.index(from, to);
        let route = &mut self.routes[index];
        let Some(passage) = route.transmit(now, bytes, Some(hardware)) else {
            return Err(item);
        };
        // Unlike `push_back`, this builds the item in place.
        let item = std::iter::once_with(|| (passage, item()));
        route.in_flight.extend(item);
        if route.in_flight.len() == 1 {
            self.update(index);
        }
        Ok(())
    }

    /// The next item to be delivered, with its sender and receiver.
    #[inline]
    pub(in crate::server) fn peek(&self) -> Option<((u8, u8), &Transit)> {
        let route = self.routes.get(self.due.winner().1)?;
        let (_, item) = route.in_flight.front()?;
        Some(((route.ends.0 as u8, route.ends.1 as u8), item))
    }

    /// Removes the item that [`Mesh::peek`] returns.
    #[inline]
    pub(in crate::server) fn pop(&mut self) -> Option<((u8, u8), Transit)> {
        let index = self.due.winner().1;
        let route = self.routes.get_mut(index)?;
        let (_, item) = route.in_flight.pop_front()?;
        let ends = (route.ends.0 as u8, route.ends.1 as u8);
        self.update(index);
        Some((ends, item))
    }

    #[inline]
    fn update(&mut self, index: usize) {
        let route = &self.routes[index];
        let due = route.first_arrival().max(self.resumes[route.ends.1]);
        self.due.set(index, due);
    }

    /// Everything in flight.
    pub(in crate::server) fn in_flight(&self) -> impl Iterator<Item = &Transit> {
        let items = self.routes.iter().flat_map(|route| &route.in_flight);
        items.map(|(_, item)| item)
    }

    /// Applies a fault to a node's routes.
    pub(in crate::server) fn inject(
        &mut self,
        now: Time,
        node: u8,
        fault: NodeFault,
        out: &mut dyn Sink<Action>,
    ) {
        let (node, count) = (usize::from(node), self.resumes.len());
        let inbound = (0..count).map(|from| (from, node));
        match fault {
            NodeFault::Kill | NodeFault::Shutdown | NodeFault::PowerLoss => {
                self.resumes[node] = Time::ZERO;
                self.each(inbound, |route| cut(route, Loss::ServerDown, out));
            }
            NodeFault::Start => self.each(inbound, |route| heal(route, now)),
            NodeFault::Freeze(until) => {
                self.resumes[node] = self.resumes[node].max(until + AFTER_REPLICAS);
                self.each(inbound, |_| {});
            }
            NodeFault::SlowDisk(_) | NodeFault::QuickenDisk(_) | NodeFault::HoldDisk(_) => {}
            NodeFault::CutRoutes(routes) => self.each(routes.ends(node, count), |route| {
                cut(route, Loss::RouteDown, out);
            }),
            NodeFault::MendRoutes(routes) => {
                self.each(routes.ends(node, count), |route| heal(route, now));
            }
            NodeFault::HoldRoutes(routes, until) => {
                self.each(routes.ends(node, count), |route| route.hold(until));
            }
            NodeFault::SlowRoutes(routes, by) => self.each(routes.ends(node, count), |route| {
                route.faults.start(LinkFault::Slow(by));
            }),
            NodeFault::QuickenRoutes(routes, by) => self.each(routes.ends(node, count), |route| {
                route.faults.end(LinkFault::Slow(by));
            }),
            NodeFault::LimitRoutes(routes, bits_per_second, until) => {
                let limit = Limit {
                    from: now,
                    until,
                    bits_per_second,
                };
                self.each(routes.ends(node, count), |route| route.limit(now, limit));
            }
        }
    }

    fn each(
        &mut self,
        routes: impl Iterator<Item = (usize, usize)>,
        mut operation: impl FnMut(&mut Channel<Transit>),
    ) {
        for (from, to) in routes {
            let index = self.index(from as u8, to as u8);
            operation(&mut self.routes[index]);
            self.update(index);
        }
    }
}

fn cut(route: &mut Channel<Transit>, loss: Loss, out: &mut dyn Sink<Action>) {
    route.faults.start(LinkFault::Cut);
    for (_, item) in route.in_flight.drain(..) {
        item.lose(loss, out);
    }
}

fn heal(route: &mut Channel<Transit>, now: Time) {
    route.faults.end(LinkFault::Cut);
    if !route.faults.state().cut {
        route.link.reset(now);
    }
}
