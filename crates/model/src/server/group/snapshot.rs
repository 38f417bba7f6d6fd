//! Snapshots of a stream: when a replica takes one, and how it takes one over.

use std::sync::Arc;

use super::replica::{APPLIED_WHOLLY, Input};
use super::{Group, ServerContext};
use crate::raft::{LogIndex, State};
use crate::server::Action;
use crate::stream::Stream;
use tidegate_core::machine::{Sink, Time};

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
        let is_ahead = (member.applied, APPLIED_WHOLLY) < member.stable;
        let is_dear = since.proposals < member.host.stream.parts();
        if !is_due || is_ahead || is_dear || member.host.stream.is_gathering() {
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
        if member.starts.is_none() || member.stable.0 < at {
            self.set_stream(index, Some((at, state)), context);
        }
        let member = &mut self.members[index];
        member.prefix = state.prefix;
        member.committed.clear();
        member.apply_end = Time::NEVER;
        member.applying = 0;
        member.handed_over = at;
        member.processed = at;
        member.applied = at;
    }
}
