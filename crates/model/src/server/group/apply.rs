//! How a replica applies what is committed: one slice of append entries after the other.

use super::calls::{answer_call, take_call};
use super::replica::{APPLIED_WHOLLY, Input, Proposal};
use super::{Group, ServerContext};
use crate::raft::LogIndex;
use crate::raft::message::{Record, lengthened};
use crate::server::Action;
use crate::stream::StreamContext;
use tidegate_core::machine::{Sink, Time};

impl Group {
    pub(super) fn begin_apply(&mut self, now: Time, index: usize) {
        let cost = self.model.apply_cost;
        let member = &mut self.members[index];
        if member.apply_end != Time::NEVER || member.committed.is_empty() {
            return;
        }
        member.applying = member.committed.len();
        let records = member.committed.iter().take(member.applying);
        let entries: usize = records.map(|(_, one)| one.content.proposed().len()).sum();
        member.apply_end = now + Time::from_nanos(cost.as_nanos().saturating_mul(entries as u64));
    }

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
        let mut surroundings = context.stream(now, permille.unwrap_or(0));
        for _ in 0..applying {
            let Some((at, record)) = self.members[index].committed.pop_front() else {
                break;
            };
            self.apply(at, &record, index, &mut surroundings, context, out);
            self.tell_applied(at, index, out);
        }
        if self.members[index].host.stream.log().has_new_chunks() {
            self.share_log(index);
        }
        self.tell_processed(now, index, context, out);
        self.snapshot(now, index, context, out);
        self.begin_apply(now, index);
        // Propose notes for batches that ended during apply.
        self.propose_decided(now, index, context, out);
        let chooses = self.on_host(now, index, context.servers, out, |host, out| {
            host.look(now, context.model, out)
        });
        chooses.then_some(index as u8)
    }

    /// Applies an append entry, skipping proposals that are already stored.
    fn apply(
        &mut self,
        at: LogIndex,
        record: &Record<Proposal>,
        index: usize,
        surroundings: &mut StreamContext<'_>,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        let mut calls = std::mem::take(&mut self.calls);
        let now = surroundings.now;
        let (member, mut routed) = self.at_server(now, index, context.servers, out);
        for (place, proposal) in record.content.proposed().iter().enumerate() {
            if (at, place) < member.stable {
                continue;
            }
            let called = member.host.with_facts(&mut routed, |stream, effects| {
                stream.apply(proposal, surroundings, effects)
            });
            if let Some(result) = called
                && member.term.is_some()
                && let Some((to, call)) = take_call(&mut calls, index)
            {
                answer_call(to, call, result, &mut routed);
            }
            if !member.host.stream.is_gathering() {
                member.stable = (at, place + 1);
            }
        }
        member.prefix = lengthened(member.prefix, record.digest);
        member.processed = at;
        if !member.host.stream.is_gathering() {
            member.applied = at;
            member.stable = member.stable.max((at, APPLIED_WHOLLY));
        }
        self.calls = calls;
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

    pub(super) fn tell_processed(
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
}
