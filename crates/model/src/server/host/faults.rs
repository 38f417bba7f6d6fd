//! A stream on a server that something is wrong with: it is down, stands still, or has a bad disk.

use std::collections::VecDeque;

use super::super::disturb::NodeFault;
use super::super::message::{Loss, Publish};
use super::super::{Action, ServerModel, lost};
use super::Host;
use crate::raft::Restart;
use tidegate_core::machine::{Sink, Time};

impl Host {
    /// Adjusts the completion time of `writes` writes for disk faults.
    pub(in crate::server) fn write_end(&self, end: Time, writes: u64) -> Time {
        let trouble = self.trouble.as_ref();
        trouble.map_or(end, |trouble| trouble.write_end(end, writes))
    }

    /// When the server handles an event due at `at`, allowing for pauses.
    pub(in crate::server) fn awake(&self, at: Time) -> Time {
        let trouble = self.trouble.as_ref();
        trouble.map_or(at, |trouble| trouble.awake(at))
    }

    /// When the server reads the messages received during a pause.
    pub(in crate::server) fn thaw(&self) -> Time {
        let trouble = self.trouble.as_ref();
        trouble.map_or(Time::NEVER, |trouble| trouble.thaw())
    }

    /// Drains the messages received during a pause.
    pub(in crate::server) fn take_unread(&mut self) -> VecDeque<Publish> {
        let trouble = self.trouble.as_mut();
        trouble.map_or_else(VecDeque::new, |trouble| std::mem::take(&mut trouble.unread))
    }

    /// Drains those messages on resume. A leader's replica is blocked until they are processed;
    /// followers forward them at no cost.
    pub(in crate::server) fn read_again(
        &mut self,
        now: Time,
        leads: bool,
        model: &ServerModel,
    ) -> VecDeque<Publish> {
        let unread = self.take_unread();
        let bytes = unread.iter().map(|publish| u64::from(publish.wire_bytes));
        let cost = match leads {
            true => model.loop_span(unread.len() as u64, bytes.sum()),
            false => Time::ZERO,
        };
        if let Some(trouble) = &mut self.trouble
            && !trouble.reads_clients_last
        {
            trouble.behind_until = now + cost;
        }
        unread
    }

    /// Makes the server read from clients last when it resumes.
    pub(in crate::server) fn read_clients_last(&mut self) {
        self.trouble.get_or_insert_default().reads_clients_last = true;
    }

    /// When the replica can run again, after a pause and its backlog.
    pub(in crate::server) fn behind_until(&self) -> Time {
        let trouble = self.trouble.as_ref();
        trouble.map_or(Time::ZERO, |trouble| trouble.behind_until)
    }

    /// How the server went down; `None` if it is up.
    pub(in crate::server) fn went_down(&self) -> Option<Restart> {
        self.trouble.as_ref()?.down
    }

    /// Whether the server is up and not paused.
    pub(in crate::server) fn is_awake(&self, now: Time) -> bool {
        self.awake(now) == now
    }

    /// Injects a fault. A server that goes down keeps only its stored data.
    pub(in crate::server) fn inject(&mut self, what: NodeFault, out: &mut dyn Sink<Action>) {
        self.trouble.get_or_insert_default().note(what);
        let writes = self.stream.writes_files() && !self.stream.is_replicated();
        if what.ends_process() {
            self.end(out);
        } else if writes && self.turn_end != Time::NEVER {
            self.turn_end = self.write_end(self.turn_end, 0);
        }
    }

    fn end(&mut self, out: &mut dyn Sink<Action>) {
        let unread = self.take_unread();
        let queued = self.turn.messages.iter().chain(&self.ingest.messages);
        for publish in queued.chain(&unread) {
            lost(publish.frame(), Loss::ServerDown, out);
        }
        self.turn.clear();
        self.ingest.clear();
        self.turn_end = Time::NEVER;
        self.choosing = false;
        self.with_facts(out, |stream, effects| stream.crash(effects));
        self.out.clear();
    }
}
