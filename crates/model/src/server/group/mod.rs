//! A replicated stream: one replica per server, connected by Raft over routes.
//!
//! A message enters at the client's server and is forwarded to the leader, which validates and
//! proposes it. Every replica applies committed entries, and the leader's replies take the reverse
//! path. `replica` drives Raft and `route` models the links between servers.

mod calls;
mod events;
mod fault;
mod invariants;
mod nodes;
mod queueing;
mod replica;
mod route;
mod runs;
mod schedule;
pub(super) mod sink;

use std::collections::VecDeque;

use super::api::pool::QueuedRequest;
use super::cluster::Servers;
use super::hardware::Hardware;
use super::host::Host;
use super::message::{Fact, Loss, Publish, Reply, ReplyTo};
use super::model::{ClusterModel, ServerModel};
use super::routes::mesh::Mesh;
use super::{Action, ServerContext, Source, lost, unheard};
use crate::nats::StreamSequence;
use crate::net::link::Link;
use crate::raft::{self, NodeId, Range, Term};
use crate::stream::Stream;
use calls::Calls;
use replica::{Input, Member, RaftAction};
use route::{Entries, Route, RouteMessage, Routed};
use runs::SharedRuns;
use schedule::{DirtyTracked, Due, Schedule};
use tidegate_core::machine::{Machine as _, Sink, Time};

/// The most replicas that a stream can have.
pub(super) const MAX_REPLICAS: usize = 5;

/// All replicas of a stream.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Group {
    members: DirtyTracked<Member>,
    /// By sender and receiver.
    routes: DirtyTracked<Route>,
    model: ClusterModel,
    /// The server's shared hardware, lent for the duration of a step.
    pub(super) hardware: Option<Box<Hardware>>,
    /// The routes to nodes without a replica, lent likewise.
    pub(super) mesh: Option<Box<Mesh>>,
    entries: Entries,
    reported_leader: Option<u8>,
    /// Highest sequence reported as stored.
    last_reported: StreamSequence,
    calls: Calls,
    /// Requests that have reached their server, with its number.
    requests: Vec<(u8, QueuedRequest)>,
    /// Outstanding requests for random samples, oldest first.
    pending_samples: VecDeque<SamplePurpose>,
    /// How many of them the current step has made.
    pub(super) new_samples: usize,
    /// The leader that will shut down after transferring leadership.
    ending: Option<usize>,
    /// Reusable buffer for Raft actions.
    wanted: Vec<RaftAction>,
    /// The stream as it was created.
    initial_stream: Stream,
    runs: SharedRuns,
    schedule: Schedule,
}

/// The purpose of a random sample.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum SamplePurpose {
    /// This replica's election timeout.
    Election(NodeId),
    /// This leader's successor.
    Successor(NodeId),
}

/// The range sampled to pick a successor, with nanoseconds used as a plain number.
const SUCCESSOR_RANGE: Range = Range {
    least: Time::ZERO,
    most: Time::from_secs(1),
};

impl Group {
    /// Creates a stream's replicas on `nodes`, and elects the one at position `leader`.
    pub(super) fn new(
        now: Time,
        stream: &Stream,
        nodes: &[u8],
        leader: usize,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) -> Self {
        let replicas = nodes.len() as u8;
        let model = context.model.cluster;
        let settings = raft::Settings {
            members: replicas,
            sync_always: context.model.disk.syncs(),
            ..model.raft
        };
        let count = usize::from(replicas);
        let members = (0..).zip(nodes).map(|(id, node)| {
            let mut member = Member::new(now, NodeId(id), stream.clone(), settings);
            member.host.node = *node;
            member.node = member
                .node
                .with_early_campaign(context.defect_flags.early_campaign);
            member
        });
        let routes = (0..count * count).map(|index| {
            let ends = (index / count, index % count);
            let (from, to) = (nodes[ends.0], nodes[ends.1]);
            let latency = context.servers.latency(from, to);
            let link = Link::new(latency, model.bits_per_second, u64::MAX);
            Route::new(link, ends, (from, to))
        });
        let mut group = Self {
            members: DirtyTracked::new(members.collect()),
            routes: DirtyTracked::new(routes.collect()),
            model,
            last_reported: StreamSequence(0),
            hardware: None,
            mesh: None,
            entries: Entries::new(nodes, context.servers.has_topology()),
            reported_leader: None,
            calls: VecDeque::new(),
            requests: Vec::new(),
            pending_samples: VecDeque::new(),
            new_samples: 0,
            ending: None,
            wanted: Vec::new(),
            initial_stream: stream.clone(),
            runs: SharedRuns::default(),
            schedule: Schedule::new(count),
        };
        group.elect_first(now, leader, context, out);
        group.new_samples = 0;
        for index in 0..count {
            group.begin_syncs(now, index, context);
        }
        group.refresh_schedule();
        group
    }

    /// Ends a step: schedules the stream loops' new work, and gives the hardware back.
    #[inline]
    pub(super) fn return_hardware(
        &mut self,
        now: Time,
        model: &ServerModel,
    ) -> Option<Box<Hardware>> {
        let mut hardware = self.hardware.take()?;
        for index in 0..self.servers() {
            if self.members[index].host.needs_cpu() {
                let host = &mut self.members[index].host;
                host.schedule(now, host.node.into(), &mut hardware, model);
            }
        }
        Some(hardware)
    }

    /// The leader's copy of the stream or, without a leader, the most advanced replica's.
    pub(super) fn stream(&self) -> &Stream {
        let best = |members: &[Member]| {
            let of_all = (0..members.len()).max_by_key(|index| members[*index].applied);
            // A group is never empty.
            of_all.unwrap_or(0)
        };
        let leader = self.leader().map(|(index, _)| index);
        let index = leader.unwrap_or_else(|| best(self.members.all()));
        &self.members[index].host.stream
    }

    /// Each replica's copy of the stream.
    #[cfg(test)]
    pub(super) fn replicas(&self) -> impl Iterator<Item = &Stream> {
        self.members.all().iter().map(|member| &member.host.stream)
    }

    /// The number of summarized runs that a follower has yet to apply.
    #[cfg(test)]
    pub(super) fn shared_runs(&self) -> usize {
        self.runs.len()
    }

    /// Each replica's snapshot index.
    #[cfg(test)]
    pub(super) fn snapshots(&self) -> Vec<raft::LogIndex> {
        let members = self.members.all().iter();
        members
            .map(|member| member.node.log().snapshot_index())
            .collect()
    }

    /// The hosts of all replicas, in their order.
    pub(super) fn each_host(&mut self) -> impl Iterator<Item = &mut Host> {
        let members = self.members.all_mut().iter_mut();
        members.map(|member| &mut member.host)
    }

    /// Batches registered at the leader: fast ones, and atomic ones.
    pub(super) fn open_batches(&self) -> (u32, u32) {
        let stream = self.stream();
        (stream.open_batches(), stream.open_atomic_batches())
    }

    pub(super) fn messages_inside(&self) -> impl Iterator<Item = &Publish> {
        let hosts = self.members.all().iter();
        let inside = hosts.flat_map(|member| member.host.messages_inside());
        let routed = self.in_flight().filter_map(|between| match between {
            RouteMessage::Publish(publish) => Some(publish),
            RouteMessage::Raft(_)
            | RouteMessage::Interest(_)
            | RouteMessage::Answer(..)
            | RouteMessage::Call(_)
            | RouteMessage::RoutedReply(_) => None,
        });
        inside.chain(routed)
    }

    pub(super) fn answers_inside(&self) -> impl Iterator<Item = (&ReplyTo, &Reply)> {
        let hosts = self.members.all().iter();
        let inside = hosts.flat_map(|member| member.host.answers_inside());
        let routed = self.in_flight().filter_map(|between| match between {
            RouteMessage::Answer(to, reply) => Some((to, reply)),
            RouteMessage::Raft(_)
            | RouteMessage::Interest(_)
            | RouteMessage::Publish(_)
            | RouteMessage::Call(_)
            | RouteMessage::RoutedReply(_) => None,
        });
        inside.chain(routed)
    }

    fn in_flight(&self) -> impl Iterator<Item = &RouteMessage> {
        let routes = self.routes.all().iter();
        routes.flat_map(|route| route.in_flight.iter().map(|(_, between)| between))
    }

    /// Whether any message or reply is in progress, ignoring Raft housekeeping.
    pub(super) fn is_busy(&self) -> bool {
        let is_processing = |member: &Member| {
            let load = member.node.lag();
            member.host.is_busy()
                || !member.committed.is_empty()
                || (member.term.is_some() && load.queued.proposals + load.uncommitted.proposals > 0)
        };
        // Check routes last, since a held route may contain many Raft messages.
        self.members.all().iter().any(is_processing)
            || self.messages_inside().next().is_some()
            || self.answers_inside().next().is_some()
    }

    /// Routes the message of a client on `home` to the leader, or reports no responders.
    pub(super) fn publish(
        &mut self,
        now: Time,
        home: u8,
        publish: &Publish,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        let Some(at) = self.entries.of(home) else {
            return unheard(publish, out);
        };
        if !self.members[at].host.has_faults() {
            self.read(now, at, publish, context, out);
        } else if let Some(publish) = self.members[at].host.admit(now, publish.clone(), out) {
            self.read(now, at, &publish, context, out);
        }
    }

    /// Receives a message that a node without a replica has forwarded to `node`.
    pub(super) fn receive_forwarded(
        &mut self,
        now: Time,
        node: u8,
        publish: &Publish,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        match self.entries.of(node) {
            Some(to) if self.members[to].term.is_some() => {
                let host = self.host_for_message(to);
                host.push(now, publish, context.model, out);
            }
            _ => lost(publish.frame(), Loss::NoLeader, out),
        }
    }

    /// A server reads a message of a client.
    fn read(
        &mut self,
        now: Time,
        at: usize,
        publish: &Publish,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        if self.members[at].term.is_some() {
            let host = &mut self.members[at].host;
            return host.push(now, publish, context.model, out);
        }
        match self.members[at].interest.leader() {
            Some(leader) => {
                let (route, hardware) = self.outgoing(at, leader);
                if !route.forward(now, publish, hardware) {
                    lost(publish.frame(), Loss::RouteDown, out);
                }
            }
            None => unheard(publish, out),
        }
    }

    /// Serves `source` on this member. Returns true if another choice is needed.
    pub(super) fn serve(
        &mut self,
        now: Time,
        member: u8,
        source: Source,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) -> bool {
        self.on_host(
            now,
            usize::from(member),
            context.servers,
            out,
            |host, out| host.serve(now, source, context.model, out),
        )
    }

    /// Requests a random sample from the driver.
    fn draw(&mut self, purpose: SamplePurpose, range: Range, out: &mut dyn Sink<Action>) {
        self.pending_samples.push_back(purpose);
        self.new_samples += 1;
        out.emit(Action::Draw(range));
    }

    /// The leader with the highest term.
    fn leader(&self) -> Option<(usize, Term)> {
        let members = self.members.all().iter().enumerate();
        let leaders = members.filter_map(|(index, member)| Some((index, member.term?)));
        leaders.max_by_key(|(_, term)| *term)
    }

    /// Reports a leader change, if any.
    fn emit_leader_change(&mut self, out: &mut dyn Sink<Action>) {
        let leader = self.leading_node();
        if self.reported_leader != leader {
            self.reported_leader = leader;
            out.emit(Action::Fact(Fact::Leader(leader)));
        }
    }

    /// Handles the next due event. Returns the member whose loop needs a choice, if any.
    pub(super) fn wake(
        &mut self,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) -> Option<u8> {
        let (at, due) = self.next()?;
        let chooses = match due {
            Due::Arrival(route) => {
                self.arrive(at, route, context, out);
                return None;
            }
            Due::Thaw(index) => {
                let member = &mut self.members[index];
                let leads = member.term.is_some();
                for publish in member.host.resume_reading(at, leads, context.model) {
                    self.read(at, index, &publish, context, out);
                }
                return None;
            }
            Due::Written(index) => {
                self.sync(at, index, context, out);
                self.members[index].write_end = Time::NEVER;
                self.raft(at, index, Input::Written, context, out);
                return None;
            }
            Due::Raft(index) => {
                self.on_node(at, index, context, out, |node, actions| {
                    node.wake(at, actions);
                });
                return None;
            }
            Due::Applied(index) => return self.end_apply(at, index, context, out),
            Due::Turn(index) => {
                let chooses = self.end_turn(at, index, context, out);
                (index, chooses)
            }
            Due::Timers(index) => {
                let chooses = self.on_host(at, index, context.servers, out, |host, out| {
                    host.expire(at, context, out)
                });
                (index, chooses)
            }
        };
        chooses.1.then_some(chooses.0 as u8)
    }

    /// Sends an item between servers.
    ///
    /// # Errors
    /// Returns the item if the route is down.
    fn send(
        &mut self,
        now: Time,
        from: usize,
        to: usize,
        between: RouteMessage,
    ) -> Result<(), RouteMessage> {
        let (route, hardware) = self.outgoing(from, to);
        route.send(now, between, hardware)
    }

    /// Borrows a route to append to it, and the hardware to charge.
    #[inline]
    fn outgoing(&mut self, from: usize, to: usize) -> (&mut Route, Option<&mut Hardware>) {
        let index = from * self.servers() + to;
        // Appending to a non-empty route does not change its next arrival.
        let route = if self.routes.all()[index].in_flight.is_empty() {
            &mut self.routes[index]
        } else {
            self.routes.get_mut_untracked(index)
        };
        (route, self.hardware.as_deref_mut())
    }

    fn broadcast(&mut self, now: Time, from: usize, between: &RouteMessage) {
        for to in (0..self.servers()).filter(|to| *to != from) {
            // Raft recovers from loss, and interest is announced again.
            let _ = self.send(now, from, to, between.clone());
        }
    }

    fn arrive(
        &mut self,
        now: Time,
        route: usize,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        let (from, to) = self.routes[route].ends;
        let Some((_, between)) = self.routes[route].in_flight.pop_front() else {
            return;
        };
        match between {
            RouteMessage::Raft(message) => {
                let from = NodeId(from as u8);
                self.raft(now, to, Input::Received { from, message }, context, out);
            }
            RouteMessage::Interest(term) => self.members[to].interest.set(from, term),
            // A former leader has no subscription, so the message is silently lost.
            RouteMessage::Publish(publish) if self.members[to].term.is_none() => {
                lost(publish.frame(), Loss::NoLeader, out);
            }
            RouteMessage::Publish(ref publish) => {
                let host = self.host_for_message(to);
                host.push(now, publish, context.model, out);
            }
            RouteMessage::Answer(to, reply) => out.emit(Action::Send { to, reply }),
            RouteMessage::Call(queued) if from == to => self.forward_to_leader(now, to, queued),
            RouteMessage::Call(queued) => self.requests.push((self.node(to), queued)),
            RouteMessage::RoutedReply(routed) => out.emit(routed.into()),
        }
    }

    #[inline(never)]
    fn end_turn(
        &mut self,
        now: Time,
        index: usize,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) -> bool {
        if self.members[index].term.is_none()
            || (context.defect_flags.confirms_leadership && self.has_successor(index))
        {
            // After a step-down, messages are silently dropped.
            for publish in self.members[index].host.drop_turn() {
                lost(publish.frame(), Loss::NoLeader, out);
            }
            return self.on_host(now, index, context.servers, out, |host, out| {
                host.serve_next(now, context.model, out)
            });
        }
        let permille = self.members[index].host.ingest_permille(context.model);
        let stream_context = context.stream(now, permille);
        let chooses = self.on_host(now, index, context.servers, out, |host, out| {
            host.end_turn(now, &stream_context, context.model, out)
        });
        self.propose_decided(now, index, context, out);
        chooses
    }

    /// Runs a closure on a host, routing its replies to clients and reporting each fact once.
    fn on_host<R>(
        &mut self,
        now: Time,
        index: usize,
        servers: &Servers,
        out: &mut dyn Sink<Action>,
        operation: impl FnOnce(&mut Host, &mut dyn Sink<Action>) -> R,
    ) -> R {
        let (member, mut routed) = self.at_server(now, index, servers, out);
        operation(&mut member.host, &mut routed)
    }

    /// A replica and the sink for its host's effects.
    fn at_server<'a>(
        &'a mut self,
        now: Time,
        index: usize,
        servers: &'a Servers,
        out: &'a mut dyn Sink<Action>,
    ) -> (&'a mut Member, Routed<'a>) {
        let replicas = self.servers();
        let member = &mut self.members[index];
        let routed = Routed {
            now,
            index,
            node: member.host.node,
            entries: &self.entries,
            mesh: self.mesh.as_deref_mut(),
            leads: member.term.is_some(),
            servers,
            replicas,
            routes: &mut self.routes,
            hardware: self.hardware.as_deref_mut(),
            last_reported: &mut self.last_reported,
            out,
        };
        (member, routed)
    }
}
