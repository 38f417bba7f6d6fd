//! Drives a replica's Raft node: proposals, writes, leadership, apply and snapshots.

use std::collections::VecDeque;
use std::sync::Arc;

use super::calls::{answer_call, take_call};
use super::events::proposal_digest;
use super::route::{Interest, RouteMessage};
use super::{Group, SamplePurpose, ServerContext};
use crate::net::link::Passage;
use crate::raft::io::Write;
use crate::raft::message::{Record, lengthened};
use crate::raft::{self, Entry, LogIndex, Node, NodeId, RaftEvent, Restart, State, Term};
use crate::server::hardware::Worker;
use crate::server::host::Host;
use crate::server::message::Loss;
use crate::server::{Action, ServerModel, lost, unheard};
pub(super) use crate::stream::proposal::Proposal;
use crate::stream::{Stream, StreamContext};
use tidegate_core::cpu::Thread;
use tidegate_core::machine::{Machine as _, Sink, Time};
use tidegate_core::storage::meter::Meter;

impl Entry for Proposal {
    fn bytes(&self) -> u64 {
        Self::bytes(self)
    }

    #[inline]
    fn digest(&self) -> u64 {
        proposal_digest(self)
    }
}

pub(super) type Input = raft::Input<Proposal, Snapshot>;
pub(super) type RaftAction = raft::Action<Proposal, Snapshot>;

/// One replica and its server.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Member {
    pub(super) host: Host,
    pub(super) node: Node<Proposal, Snapshot>,
    /// The term in which it may propose, if it is the leader.
    pub(super) term: Option<Term>,
    pub(super) interest: Interest,
    /// When the current log write completes; `NEVER` if idle.
    pub(super) write_end: Time,
    /// The goroutines that write the log and apply it.
    pub(super) appender: Thread,
    pub(super) applier: Thread,
    /// How fast its log grows. Only a cluster's disks need it.
    pub(super) log_growth: Meter,
    /// The next background sync.
    pub(super) sync_due: Time,
    /// Committed, and waiting to be applied.
    pub(super) committed: VecDeque<(LogIndex, Arc<Record<Proposal>>)>,
    /// When the current slice finishes applying; `NEVER` if idle.
    pub(super) apply_end: Time,
    /// Number of `committed` entries being applied.
    pub(super) applying: usize,
    /// Highest index delivered for apply.
    pub(super) delivered: LogIndex,
    pub(super) processed: LogIndex,
    pub(super) applied: LogIndex,
    /// The store's position, as a log index and a proposal count within that entry. Earlier
    /// proposals are not reapplied after a restart.
    pub(super) stable: (LogIndex, usize),
    /// Digest of all processed entries.
    pub(super) prefix: u64,
    /// The kind of crash from which it is currently recovering.
    pub(super) recovering_from: Option<Restart>,
}

/// Marks an append entry as fully applied.
pub(super) const FULLY_APPLIED: usize = usize::MAX;

impl Member {
    /// A replica that starts for the first time, a follower.
    pub(super) fn new(now: Time, id: NodeId, mut stream: Stream, settings: raft::Settings) -> Self {
        stream.replicate();
        Self {
            host: Host::new(stream),
            node: Node::new(now, id, settings),
            term: None,
            interest: Interest::new(settings.members),
            write_end: Time::NEVER,
            appender: Thread::default(),
            applier: Thread::default(),
            log_growth: Meter::default(),
            sync_due: Time::NEVER,
            committed: VecDeque::new(),
            apply_end: Time::NEVER,
            applying: 0,
            delivered: LogIndex(0),
            processed: LogIndex(0),
            applied: LogIndex(0),
            stable: (LogIndex(0), FULLY_APPLIED),
            prefix: 0,
            recovering_from: None,
        }
    }
}

/// A stream as it was when a snapshot was taken.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Snapshot {
    stream: Arc<Stream>,
    /// Digest of the entries that it covers.
    prefix: u64,
}

impl Snapshot {
    pub(super) fn stream(&self) -> &Stream {
        &self.stream
    }

    pub(super) const fn prefix(&self) -> u64 {
        self.prefix
    }
}

impl State for Snapshot {
    fn bytes(&self) -> u64 {
        self.stream.log().bytes()
    }
}

impl Group {
    /// Proposes the messages that a replica's loop has accepted.
    pub(super) fn propose_decided(
        &mut self,
        now: Time,
        index: usize,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        let mut proposals = self.members[index].host.stream.take_proposals();
        while !proposals.is_empty() {
            let member = &mut self.members[index];
            let Some(term) = member.term else {
                return self.refuse(now, index, &proposals, context, out);
            };
            if member.node.try_queue(term, &mut proposals) {
                break;
            }
            // The first proposal starts a write; the rest can be queued together while it runs.
            let entries = if member.node.is_busy() {
                std::mem::take(&mut proposals)
            } else {
                let together = Proposal::together(&proposals);
                proposals.drain(..together).collect()
            };
            let frame = entries.first().and_then(Proposal::frame);
            let tried = (!context.defect_flags.refusals_are_silent).then(|| entries.clone());
            self.raft(
                now,
                index,
                Input::ProposeAll { term, entries },
                context,
                out,
            );
            if self.members[index].term.is_none() {
                // On overrun, the leader rejects this proposal and steps down.
                match tried {
                    Some(tried) => self.refuse(now, index, &tried, context, out),
                    None => lost(frame, Loss::NoLeader, out),
                }
            }
        }
        self.members[index].host.stream.recycle_proposals(proposals);
    }

    /// Feeds an input to a replica and executes its actions.
    pub(super) fn raft(
        &mut self,
        now: Time,
        index: usize,
        input: Input,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        self.on_node(now, index, context, out, |node, actions| {
            node.step(now, input, actions);
        });
    }

    /// Runs a closure on a Raft node and executes its actions.
    pub(super) fn on_node(
        &mut self,
        now: Time,
        index: usize,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
        operation: impl FnOnce(&mut Node<Proposal, Snapshot>, &mut Vec<RaftAction>),
    ) {
        let mut actions = std::mem::take(&mut self.wanted);
        operation(&mut self.members[index].node, &mut actions);
        for action in actions.drain(..) {
            self.take(now, index, action, context, out);
        }
        self.wanted = actions;
        self.exit_if_transferred(now, index, context, out);
    }

    fn take(
        &mut self,
        now: Time,
        index: usize,
        action: RaftAction,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        match action {
            RaftAction::Broadcast(message) => {
                self.broadcast(now, index, &RouteMessage::Raft(message));
            }
            RaftAction::Send { to, message } => {
                // Raft recovers from lost messages.
                let _ = self.send(now, index, usize::from(to.0), RouteMessage::Raft(message));
            }
            RaftAction::Write(write) => {
                let end = self.schedule_write(now, index, write, context.model);
                let member = &mut self.members[index];
                let records = if member.host.stream.writes_files() {
                    write.records
                } else {
                    0
                };
                member.write_end = match write.files + records {
                    0 => end,
                    writes => member.host.write_end(end, writes),
                };
            }
            RaftAction::Draw(range) => {
                self.draw(SamplePurpose::Election(NodeId(index as u8)), range, out);
            }
            RaftAction::Apply { index: at, record } => {
                self.emit_raft_event(index, RaftEvent::Committed { index: at }, out);
                let member = &mut self.members[index];
                member.committed.push_back((at, record));
                member.delivered = at;
                self.begin_apply(now, index, context.model);
            }
            RaftAction::Restore { index: at, state } => {
                self.restore(index, at, &state, context);
                self.emit_applied(at, index, out);
                self.report_processed(now, index, context, out);
            }
            RaftAction::Lead { term } => {
                self.emit_raft_event(index, RaftEvent::Led { term }, out);
                self.lead(now, index, term, context, out);
            }
            RaftAction::SteppedDown { drained, .. } => {
                self.stepped_down(now, index, &drained, context, out);
            }
            RaftAction::Fact(fact) => {
                self.emit_fact(index, &fact, out);
                // A crash may have suppressed the report of a truncation.
                if let raft::Fact::Truncated { last } | raft::Fact::Recovered { last } = fact {
                    self.rebuild_stream(now, index, last, context);
                }
            }
            // The leader is stepping down or already has, so its in-flight state is discarded
            // anyway.
            RaftAction::Refused(_) => {}
        }
    }

    /// Marks data written before the last background sync as durable. Syncs are evaluated lazily,
    /// before each write and before power loss.
    pub(super) fn sync(
        &mut self,
        now: Time,
        index: usize,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        let member = &self.members[index];
        let due = member.sync_due;
        let is_stalled = member.host.write_end(member.host.resumes_at(now), 0) > now;
        if now < due || is_stalled {
            return;
        }
        self.members[index].sync_due = context.model.disk.next_sync(due, now);
        self.raft(now, index, Input::Synced, context, out);
    }

    /// Starts background syncs when a store opens. nats-server schedules the first at random
    /// between half an interval and a full one (`server/filestore.go`, `setSyncTimer`).
    pub(super) fn begin_syncs(&mut self, now: Time, index: usize, context: &ServerContext<'_>) {
        let of = self.servers();
        self.members[index].sync_due = context.model.disk.first_sync(now, index, of);
    }

    /// When a log write ends, without disk faults.
    fn schedule_write(
        &mut self,
        now: Time,
        index: usize,
        write: Write,
        model: &ServerModel,
    ) -> Time {
        let member = &mut self.members[index];
        let to_file = member.host.stream.writes_files();
        // Term and vote files are synced concurrently with other streams' writes.
        let files = model.disk.files_span(write.files, write.file_bytes);
        let disk = if to_file {
            model.disk.span(write.records, write.record_bytes)
        } else {
            Time::ZERO
        };
        files
            + match &mut self.hardware {
                Some(hardware) => hardware.append(
                    now,
                    Worker::new(member.host.node.into(), &mut member.appender),
                    write,
                    &mut member.log_growth,
                    to_file,
                    model,
                ),
                None => {
                    now + self
                        .model
                        .propose_span(write.proposals, write.proposal_bytes)
                        + disk
                }
            }
    }

    // -- leadership ------------------------------------------------------------------------------

    fn lead(
        &mut self,
        now: Time,
        index: usize,
        term: Term,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        self.members[index].term = Some(term);
        self.broadcast(now, index, &RouteMessage::Interest(Some(term)));
        self.emit_leader_change(out);
        self.emit_rewound(index, out);
        self.on_host(now, index, context.servers, out, |host, out| {
            host.with_facts(out, |stream, effects| {
                stream.lead(&context.stream(now, 0), effects);
            });
            host.resume_loop(now, context.model, out)
        });
    }

    fn stepped_down(
        &mut self,
        now: Time,
        index: usize,
        drained: &[Proposal],
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        if self.members[index].term.take().is_none() {
            return;
        }
        self.drop_calls(index, drained, context, out);
        self.broadcast(now, index, &RouteMessage::Interest(None));
        self.emit_leader_change(out);
        self.on_host(now, index, context.servers, out, |host, out| {
            host.with_facts(out, |stream, effects| {
                stream.step_down(&context.stream(now, 0), effects);
            });
            false
        });
        self.refuse(now, index, drained, context, out);
    }

    /// Discards these proposals.
    fn refuse(
        &mut self,
        now: Time,
        index: usize,
        proposals: &[Proposal],
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        self.on_host(now, index, context.servers, out, |_, out| {
            for proposal in proposals {
                match proposal.asked_by() {
                    Some(publish) if !context.defect_flags.refusals_are_silent => {
                        unheard(publish, out);
                    }
                    _ => lost(proposal.frame(), Loss::NoLeader, out),
                }
            }
        });
    }

    /// Elects `leader` instantly at creation.
    ///
    /// Emits Raft events but no leader change, since the stream was never leaderless.
    pub(super) fn elect_first(
        &mut self,
        now: Time,
        leader: usize,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        let mut actions: Vec<Action> = Vec::new();
        self.raft(now, leader, Input::Campaign, context, &mut actions);
        while self.members[leader].term.is_none() || self.in_flight().next().is_some() {
            for route in self.routes.all_mut() {
                for (passage, _) in &mut route.in_flight {
                    *passage = Passage::at(now);
                }
                route.link.reset(now);
            }
            for member in self.members.all_mut() {
                if member.write_end != Time::NEVER {
                    member.write_end = now;
                }
            }
            self.refresh_schedule();
            if self.due() > now {
                break;
            }
            self.wake(context, &mut actions);
        }
        let of_raft = |action: &Action| matches!(action, Action::Raft { .. });
        actions
            .into_iter()
            .filter(of_raft)
            .for_each(|action| out.emit(action));
    }

    pub(super) fn begin_apply(&mut self, now: Time, index: usize, model: &ServerModel) {
        let cost = self.model.apply_cost;
        let member = &mut self.members[index];
        if member.apply_end != Time::NEVER || member.committed.is_empty() {
            return;
        }
        if let Some(hardware) = &mut self.hardware {
            // Acks leave while later entries are still being applied.
            let (_, record) = &member.committed[0];
            let (messages, bytes) = (record.content.proposed().len() as u64, record.bytes);
            let to_file = member.host.stream.writes_files();
            member.applying = 1;
            let worker = Worker::new(member.host.node.into(), &mut member.applier);
            member.apply_end = hardware.apply(now, worker, messages, bytes, to_file, model);
            return;
        }
        member.applying = member.committed.len();
        let records = member.committed.iter().take(member.applying);
        let entries: usize = records.map(|(_, one)| one.content.proposed().len()).sum();
        member.apply_end = now + Time::from_nanos(cost.as_nanos().saturating_mul(entries as u64));
    }

    #[inline(never)]
    pub(super) fn end_apply(
        &mut self,
        now: Time,
        index: usize,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) -> Option<u8> {
        let applying = std::mem::take(&mut self.members[index].applying);
        self.members[index].apply_end = Time::NEVER;
        // Only experimental flow policies use this.
        let host = &self.members[index].host;
        let permille = context
            .model
            .flow_room
            .map(|_| host.ingest_permille(context.model));
        let mut stream_context = context.stream(now, permille.unwrap_or(0));
        for _ in 0..applying {
            let Some((at, record)) = self.members[index].committed.pop_front() else {
                break;
            };
            self.apply(at, &record, index, &mut stream_context, context, out);
            self.emit_applied(at, index, out);
        }
        if self.members[index].host.stream.log().has_new_chunks() {
            self.share_log(index);
        }
        self.report_processed(now, index, context, out);
        self.snapshot(now, index, context, out);
        self.begin_apply(now, index, context.model);
        // Propose notes for batches that ended during apply.
        self.propose_decided(now, index, context, out);
        let chooses = self.on_host(now, index, context.servers, out, |host, out| {
            host.resume_loop(now, context.model, out)
        });
        chooses.then_some(index as u8)
    }

    /// Applies an append entry, skipping proposals that are already stored.
    fn apply(
        &mut self,
        at: LogIndex,
        record: &Arc<Record<Proposal>>,
        index: usize,
        stream_context: &mut StreamContext<'_>,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        let mut calls = std::mem::take(&mut self.calls);
        let mut runs = std::mem::take(&mut self.runs);
        let now = stream_context.now;
        let (member, mut routed) = self.at_server(now, index, context.servers, out);
        let proposals = record.content.proposed();
        let mut next = 0;
        while let Some(proposal) = proposals.get(next) {
            let position = next;
            next += 1;
            if (at, position) < member.stable {
                continue;
            }
            let appends = runs.apply(
                record,
                position,
                &mut member.host,
                stream_context,
                &mut routed,
            );
            if appends > 0 {
                next = position + appends;
                member.stable = (at, next);
                continue;
            }
            let called = member.host.with_facts(&mut routed, |stream, effects| {
                stream.apply(proposal, stream_context, effects)
            });
            if let Some(result) = called
                && member.term.is_some()
                && let Some((to, call)) = take_call(&mut calls, index)
            {
                answer_call(to, call, result, &mut routed);
            }
            if !member.host.stream.is_gathering() {
                member.stable = (at, position + 1);
            }
        }
        member.prefix = lengthened(member.prefix, record.digest);
        member.processed = at;
        if !member.host.stream.is_gathering() {
            member.applied = at;
            member.stable = member.stable.max((at, FULLY_APPLIED));
        }
        self.calls = calls;
        self.runs = runs;
    }

    /// Shares identical log chunks with other replicas to save memory.
    fn share_log(&mut self, index: usize) {
        let (before, rest) = self.members.all_mut().split_at_mut(index);
        if let Some((member, after)) = rest.split_first_mut() {
            let others = before.iter().chain(after.iter());
            let logs = others.map(|other| other.host.stream.log());
            member.host.stream.share_log(&logs);
        }
    }

    pub(super) fn report_processed(
        &mut self,
        now: Time,
        index: usize,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        let member = &self.members[index];
        let input = Input::Processed {
            processed: member.processed,
            applied: member.applied,
        };
        self.raft(now, index, input, context, out);
    }

    /// Takes a snapshot if the log has grown enough. Skips it if it would copy more than was
    /// proposed since the last one, to amortize the cost for streams with many subjects or message
    /// ids.
    pub(super) fn snapshot(
        &mut self,
        now: Time,
        index: usize,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        let member = &self.members[index];
        let log = member.node.log();
        let since = log.load_between(log.snapshot_index(), member.applied);
        let is_due = since.append_entries >= self.model.snapshot_entries
            || since.bytes > self.model.snapshot_bytes;
        // After a restart, the store is ahead of the replayed entries.
        let is_ahead = (member.applied, FULLY_APPLIED) < member.stable;
        let parts = if context.servers.has_topology() {
            member.host.stream.own_parts()
        } else {
            member.host.stream.parts()
        };
        let is_expensive = since.proposals < parts;
        if !is_due || is_ahead || is_expensive || member.host.stream.is_gathering() {
            return;
        }
        if !member.node.takes_snapshots() {
            return;
        }
        let input = Input::SnapshotTaken {
            index: member.applied,
            state: Snapshot {
                stream: Arc::new(member.host.stream.clone()),
                prefix: member.prefix,
            },
            force: false,
        };
        self.raft(now, index, input, context, out);
    }

    /// Restores a snapshot. A local snapshot is redundant if the store survived.
    pub(super) fn restore(
        &mut self,
        index: usize,
        at: LogIndex,
        state: &Snapshot,
        context: &ServerContext<'_>,
    ) {
        let member = &self.members[index];
        if member.recovering_from.is_none() || member.stable.0 < at {
            self.reset_stream(index, Some((at, state)), context);
        }
        let member = &mut self.members[index];
        member.prefix = state.prefix;
        member.committed.clear();
        member.apply_end = Time::NEVER;
        member.applying = 0;
        member.delivered = at;
        member.processed = at;
        member.applied = at;
    }
}
