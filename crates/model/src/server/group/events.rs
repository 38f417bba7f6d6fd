//! Emits replica events for the Raft judges, with contents reduced to digests.

use super::Group;
use super::replica::Proposal;
use crate::nats::StreamSequence;
use crate::raft::message::{lengthened, short};
use crate::raft::{self, LogIndex, NodeId, RaftEvent, Restart, Term};
use crate::server::Action;
use crate::server::message::{Control, Fact, Publish, StreamNumber};
use tidegate_core::machine::Sink;

impl Group {
    /// The number of the group's stream.
    pub(in crate::server) const fn number(&self) -> StreamNumber {
        self.initial_stream.number()
    }

    /// Emits a replica event.
    pub(super) fn emit_raft_event(
        &self,
        index: usize,
        event: RaftEvent,
        out: &mut dyn Sink<Action>,
    ) {
        out.emit(Action::Raft {
            replica: NodeId(index as u8),
            event,
        });
    }

    /// Emits the event for a Raft fact.
    pub(super) fn emit_fact(
        &self,
        index: usize,
        fact: &raft::Fact<Proposal>,
        out: &mut dyn Sink<Action>,
    ) {
        let event = match *fact {
            raft::Fact::Voted { term, candidate } => RaftEvent::Voted { term, candidate },
            raft::Fact::Elected { term } => RaftEvent::Elected { term },
            raft::Fact::Stored { at, ref record } => RaftEvent::Stored {
                index: at.index,
                term: at.term,
                // A proposal does not say in which term it was checked.
                checked_in: Term(0),
                content: short(record.digest),
            },
            raft::Fact::Truncated { last } => RaftEvent::Truncated { last },
            raft::Fact::SnapshotStored { last } => RaftEvent::SnapshotStored { last },
            raft::Fact::Recovered { last } => {
                let member = &self.members[index];
                let lost_power = member.recovering_from == Some(Restart::AfterPowerLoss);
                let lost_unsynced = lost_power && !member.node.settings().sync_always;
                let may_lose = lost_unsynced || self.is_in_memory();
                RaftEvent::Recovered { last, may_lose }
            }
            raft::Fact::AskedForCatchup => RaftEvent::AskedForCatchup,
            raft::Fact::TookWhileBehind => RaftEvent::TookWhileBehind,
            raft::Fact::Paused => RaftEvent::Paused,
            raft::Fact::Resumed => RaftEvent::Resumed,
            raft::Fact::Overrun => RaftEvent::Overrun,
        };
        self.emit_raft_event(index, event, out);
    }

    /// Reports data loss if a fully caught-up new leader lacks messages that were reported as
    /// stored.
    pub(super) fn emit_rewound(&mut self, leader: usize, out: &mut dyn Sink<Action>) {
        self.emit_loss_after(self.members[leader].host.stream.log().last(), out);
    }

    /// Reports the loss of a memory stream's messages if no running replica has any of them. Without a restart,
    /// no new leader would.
    pub(super) fn emit_loss_of_last_copy(&mut self, out: &mut dyn Sink<Action>) {
        let has_copy = self.members.all().iter().any(|member| {
            member.host.crash_kind().is_none() && member.node.log().last_index() > LogIndex(0)
        });
        if self.is_in_memory() && !has_copy {
            self.emit_loss_after(StreamSequence(0), out);
        }
    }

    fn emit_loss_after(&mut self, last: StreamSequence, out: &mut dyn Sink<Action>) {
        if last < self.last_reported {
            let lost = self.last_reported.0 - last.0;
            self.last_reported = last;
            out.emit(Action::Fact(Fact::Rewound { last, lost }));
        }
    }

    /// A replica has applied an append entry, or everything up to there.
    pub(super) fn emit_applied(&self, at: LogIndex, replica: usize, out: &mut dyn Sink<Action>) {
        let event = RaftEvent::Applied {
            index: at,
            prefix: short(self.members[replica].prefix),
        };
        self.emit_raft_event(replica, event, out);
    }
}

/// The digest of a proposal.
#[inline]
pub(super) fn proposal_digest(proposal: &Proposal) -> u64 {
    match proposal {
        Proposal::Message(message) => publish_digest(&message.publish),
        Proposal::OfBatch { message, is_last } => {
            lengthened(publish_digest(&message.publish), u64::from(*is_last))
        }
        Proposal::Purge(purge) => {
            let sequence = purge.sequence.map_or(0, |sequence| sequence.0);
            lengthened(sequence, purge.keep.unwrap_or(0))
        }
        Proposal::Delete(sequence) => sequence.0,
        Proposal::Note(note) => lengthened(
            lengthened(note.sequence.0, u64::from(note.batch.0)),
            u64::from(note.is_over),
        ),
    }
}

fn publish_digest(publish: &Publish) -> u64 {
    let (batch, sequence) = match publish.control {
        Control::Fast {
            batch, sequence, ..
        } => (batch.0, sequence.0),
        Control::Atomic {
            batch, sequence, ..
        } => (batch.0, u64::from(sequence)),
        Control::Plain | Control::BadPattern | Control::BadBatchId | Control::BadAtomicId => (0, 0),
    };
    let payload = u64::from(publish.payload.digest) << 32 | u64::from(publish.wire_bytes);
    lengthened(lengthened(u64::from(batch), sequence), payload)
}
