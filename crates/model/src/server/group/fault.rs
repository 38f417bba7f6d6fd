//! Applies process, disk and route faults to a replica group.
//!
//! A terminated process loses its memory. Its Raft log and message store are recovered from disk,
//! and entries already in the store are not applied again. A memory stream has neither on disk, so its replica
//! restarts empty and catches up from the leader.

use super::replica::{FULLY_APPLIED, Input, Member, Snapshot};
use super::route::RouteMessage;
use super::{Group, SUCCESSOR_RANGE, SamplePurpose, ServerContext, lost};
use crate::net::limit::Limit;
use crate::raft::message::Position;
use crate::raft::{LogIndex, NodeId, Restart};
use crate::server::Action;
use crate::server::disturb::{NodeFault, Routes};
use crate::server::message::Loss;
use crate::server::model::ServerDefect;
use crate::stream::Stream;
use crate::stream::config::Storage;
use crate::stream::proposal::Proposal;
use tidegate_core::machine::{Sink, Time};
use tidegate_core::net::fault::LinkFault;

impl Group {
    /// The leader, if one is available.
    pub(in crate::server) fn available_leader(&self) -> Option<u8> {
        self.leader().map(|(index, _)| index as u8)
    }

    /// Whether there is a leader and every replica has the entries that it has applied.
    pub(in crate::server) fn is_current(&self) -> bool {
        self.leader().is_some_and(|(leader, _)| {
            let applied = self.members[leader].applied;
            let mut members = self.members.all().iter();
            members.all(|member| member.node.log().last_index() >= applied)
        })
    }

    /// Whether the messages and the Raft log are kept only in memory.
    pub(super) fn is_in_memory(&self) -> bool {
        self.initial_stream.config().storage == Storage::Memory
    }

    /// Whether the leader of a later term has stored an entry.
    pub(super) fn has_successor(&self, index: usize) -> bool {
        let members = self.members.all();
        let term = members[index].node.term();
        members
            .iter()
            .any(|other| other.node.log().last().term > term)
    }

    /// Injects a fault into a replica's server.
    pub(in crate::server) fn inject(
        &mut self,
        now: Time,
        index: usize,
        fault: NodeFault,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        if index >= self.servers() {
            return;
        }
        self.sync(now, index, context, out);
        match fault {
            NodeFault::Kill | NodeFault::PowerLoss => {
                self.end(now, index, out);
                // It is no longer the leader, so it does not report the outcome of its batches.
                self.on_host(now, index, context.servers, out, |host, out| {
                    host.inject(fault, out);
                });
                self.emit_loss_of_last_copy(out);
            }
            NodeFault::Shutdown => self.shut_down(now, index, context, out),
            NodeFault::Start => self.start(now, index, context, out),
            NodeFault::Freeze(_)
            | NodeFault::SlowDisk(_)
            | NodeFault::QuickenDisk(_)
            | NodeFault::HoldDisk(_) => {
                let member = &mut self.members[index];
                member.host.inject(fault, out);
                if !context
                    .model
                    .defects
                    .contains(&ServerDefect::DeposedLeaderSpeaks)
                {
                    member.host.read_clients_last();
                }
                if member.write_end != Time::NEVER {
                    member.write_end = member.host.write_end(member.write_end, 0);
                }
            }
            NodeFault::CutRoutes(routes) => {
                for (from, to) in routes.ends(index, self.servers()) {
                    self.cut(from, to, Loss::RouteDown, out);
                }
            }
            NodeFault::MendRoutes(routes) => {
                for (from, to) in routes.ends(index, self.servers()) {
                    self.heal(now, from, to);
                }
            }
            NodeFault::HoldRoutes(routes, until) => {
                self.each_route(index, routes, |route| route.hold(until));
            }
            NodeFault::SlowRoutes(routes, by) => {
                self.each_route(index, routes, |route| {
                    route.faults.start(LinkFault::Slow(by));
                });
            }
            NodeFault::QuickenRoutes(routes, by) => {
                self.each_route(index, routes, |route| route.faults.end(LinkFault::Slow(by)));
            }
            NodeFault::LimitRoutes(routes, bits_per_second, until) => {
                let limit = Limit {
                    from: now,
                    until,
                    bits_per_second,
                };
                self.each_route(index, routes, |route| route.limit(now, limit));
            }
        }
    }

    fn each_route(
        &mut self,
        index: usize,
        routes: Routes,
        mut operation: impl FnMut(&mut super::route::Route),
    ) {
        let count = self.servers();
        for (from, to) in routes.ends(index, count) {
            operation(&mut self.routes[from * count + to]);
        }
    }

    // -- processes -------------------------------------------------------------------------------

    /// Makes a replica an observer, and transfers its leadership (`transferRaftLeaders`).
    pub(in crate::server) fn retire(&mut self, index: usize, out: &mut dyn Sink<Action>) {
        self.set_offline(index, true);
        self.members[index].node.observe();
        if self.members[index].term.is_some() {
            self.draw(
                SamplePurpose::Successor(NodeId(index as u8)),
                SUCCESSOR_RANGE,
                out,
            );
        }
    }

    /// Stops a replica while its server keeps routing messages (`shutdownRaftNodes`).
    pub(in crate::server) fn stop_replica(
        &mut self,
        now: Time,
        index: usize,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        self.members[index].node.stop();
        // It may have won an election that was in progress when it retired.
        let (preferred, chance) = (None, 0);
        self.raft(
            now,
            index,
            Input::StepDown { preferred, chance },
            context,
            out,
        );
    }

    /// Tells every replica whether one of them has announced its shutdown.
    pub(in crate::server) fn set_offline(&mut self, index: usize, is_offline: bool) {
        for member in self.members.all_mut() {
            member.node.set_offline(NodeId(index as u8), is_offline);
        }
    }

    /// Terminates a replica's process. Peers receive what it already sent, then see the connection
    /// close.
    fn end(&mut self, now: Time, index: usize, out: &mut dyn Sink<Action>) {
        let count = self.servers();
        // Discard its unread input.
        self.routes[index * count + index].in_flight.clear();
        let member = &mut self.members[index];
        let led = member.term.take().is_some();
        member.end();
        for proposal in member.node.queued() {
            if let Proposal::Message(message) = proposal {
                lost(message.publish.frame(), Loss::ServerDown, out);
            }
        }
        self.broadcast(now, index, &RouteMessage::Interest(None));
        for from in (0..count).filter(|from| *from != index) {
            self.cut(from, index, Loss::ServerDown, out);
        }
        if led {
            self.forget_calls(index);
            self.emit_leader_change(out);
        }
    }

    /// Shuts a replica down gracefully. A leader exits as soon as it has sent the leadership
    /// transfer.
    fn shut_down(
        &mut self,
        now: Time,
        index: usize,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        if self.available_leader() == Some(index as u8) && self.step_down(now, out).is_ok() {
            self.ending = Some(index);
        } else {
            self.inject(now, index, NodeFault::Kill, context, out);
        }
    }

    /// Completes a shutdown that was waiting for this replica's leadership transfer.
    pub(super) fn exit_if_transferred(
        &mut self,
        now: Time,
        index: usize,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        if self.ending == Some(index) && self.members[index].term.is_none() {
            self.ending = None;
            self.inject(now, index, NodeFault::Kill, context, out);
        }
    }

    fn start(
        &mut self,
        now: Time,
        index: usize,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        self.ending = self.ending.filter(|ending| *ending != index);
        let Some(restart) = self.members[index].host.crash_kind() else {
            return;
        };
        self.members[index].host.inject(NodeFault::Start, out);
        self.set_offline(index, false);
        self.begin_syncs(now, index, context);
        for from in (0..self.servers()).filter(|from| *from != index) {
            self.heal(now, from, index);
        }
        let is_in_memory = self.is_in_memory();
        if is_in_memory {
            self.members[index].node.discard_log();
        }
        if is_in_memory || restart == Restart::AfterPowerLoss {
            self.reset_stream(index, None, context);
        }
        let member = &mut self.members[index];
        (member.processed, member.applied) = (LogIndex(0), LogIndex(0));
        member.delivered = LogIndex(0);
        (member.prefix, member.recovering_from) = (0, Some(restart));
        self.raft(now, index, Input::Restarted(restart), context, out);
        self.members[index].recovering_from = None;
    }

    /// Resets a replica's stream to a snapshot, or to empty, keeping the current configuration.
    pub(super) fn reset_stream(
        &mut self,
        index: usize,
        snapshot: Option<(LogIndex, &Snapshot)>,
        context: &ServerContext<'_>,
    ) {
        let config = self.stream().config().clone();
        let (at, from) = match snapshot {
            Some((at, state)) => (at, state.stream()),
            None => (LogIndex(0), &self.initial_stream),
        };
        let mut stream = Stream::clone(from);
        stream.replicate();
        // Snapshots contain messages but no batch state.
        stream.crash(&mut Vec::new());
        // The configuration is either unchanged or was already validated as an update.
        let _ = stream.update(config, context.model.version, &mut Vec::new());
        let member = &mut self.members[index];
        member.host.stream = stream;
        member.stable = (at, FULLY_APPLIED);
    }

    /// Rebuilds a replica's stream from its snapshot if its log has lost applied entries. Only a
    /// power loss can cause this.
    pub(super) fn rebuild_stream(
        &mut self,
        now: Time,
        index: usize,
        last: Position,
        context: &ServerContext<'_>,
    ) {
        if last.index >= self.members[index].stable.0 {
            return;
        }
        let node = &self.members[index].node;
        // A snapshot beyond the end of the log covers entries that the group has lost, so start
        // from empty.
        let snapshot = node.log().snapshot();
        let snapshot = snapshot.filter(|snapshot| snapshot.last.index <= last.index);
        let snapshot = snapshot.map(|snapshot| (snapshot.last.index, snapshot.state.clone()));
        let at = snapshot.as_ref().map_or(LogIndex(0), |(at, _)| *at);
        let mut replay = Vec::new();
        let mut next = at.next();
        // Later commits are handed over afterwards.
        while next <= last.index.min(self.members[index].delivered) {
            if let Some(record) = node.log().get(next) {
                replay.push((next, record.clone()));
            }
            next = next.next();
        }
        let snapshot = snapshot.as_ref().map(|(at, state)| (*at, state));
        self.reset_stream(index, snapshot, context);
        let member = &mut self.members[index];
        (member.processed, member.applied) = (at, at);
        member.delivered = member.delivered.min(last.index);
        member.prefix = snapshot.map_or(0, |(_, state)| state.prefix());
        member.committed = replay.into();
        member.apply_end = Time::NEVER;
        member.applying = 0;
        self.begin_apply(now, index, context.model);
    }

    // -- routes ----------------------------------------------------------------------------------

    /// Cuts one direction of a route.
    fn cut(&mut self, from: usize, to: usize, loss: Loss, out: &mut dyn Sink<Action>) {
        let count = self.servers();
        let route = &mut self.routes[from * count + to];
        route.faults.start(LinkFault::Cut);
        for (_, between) in route.in_flight.drain(..) {
            between.lose(loss, out);
        }
        self.members[to].interest.set(from, None);
    }

    /// Ends one cut on a route direction. Once the route is up, a leader announces its interest
    /// again.
    fn heal(&mut self, now: Time, from: usize, to: usize) {
        let count = self.servers();
        let route = &mut self.routes[from * count + to];
        route.faults.end(LinkFault::Cut);
        if !route.faults.state().cut {
            route.link.reset(now);
            if let Some(term) = self.members[from].term {
                let _ = self.send(now, from, to, RouteMessage::Interest(Some(term)));
            }
        }
    }
}

impl Member {
    /// Discards volatile state. The store is on disk and survives.
    fn end(&mut self) {
        self.interest.clear();
        (self.appender, self.applier) = Default::default();
        self.write_end = Time::NEVER;
        self.committed.clear();
        self.apply_end = Time::NEVER;
        self.applying = 0;
    }
}
