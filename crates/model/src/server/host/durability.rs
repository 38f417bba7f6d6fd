//! What a stream on a single server keeps when its process ends. Replicas recover from their Raft log
//! instead.

use super::Host;
use crate::nats::StreamSequence;
use crate::net::disk::Disk;
use crate::server::Action;
use crate::server::disturb::NodeFault;
use crate::server::message::Fact;
use crate::stream::config::Storage;
use tidegate_core::machine::{Sink, Time};

/// The progress of a file store's background syncs (`server/filestore.go`, `syncBlocks`).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(in crate::server) struct Durability {
    synced: StreamSequence,
    next_sync: Time,
}

impl Durability {
    pub(in crate::server) const UNSYNCED: Self = Self {
        synced: StreamSequence(0),
        next_sync: Time::NEVER,
    };
}

impl Host {
    /// Starts the sync timer when the store opens.
    pub(in crate::server) fn begin_syncs(&mut self, now: Time, disk: &Disk) {
        self.durability.next_sync = disk.first_sync(now, 0, 1);
    }

    /// Performs an overdue sync. Syncs are evaluated lazily, before each write and each fault.
    #[inline]
    pub(in crate::server) fn sync(&mut self, now: Time, disk: &Disk) {
        let due = self.durability.next_sync;
        if due <= now && self.write_end(self.resumes_at(now), 0) == now {
            self.durability = Durability {
                synced: self.stream.log().last(),
                next_sync: disk.next_sync(due, now),
            };
        }
    }

    /// Injects a fault into the server of an unreplicated stream.
    pub(in crate::server) fn inject_standalone(
        &mut self,
        now: Time,
        fault: NodeFault,
        disk: &Disk,
        out: &mut dyn Sink<Action>,
    ) {
        self.sync(now, disk);
        let is_in_memory = self.stream.config().storage == Storage::Memory;
        match fault {
            NodeFault::Start => self.begin_syncs(now, disk),
            _ if is_in_memory && fault.ends_process() => self.lose_after(StreamSequence(0), out),
            NodeFault::PowerLoss => self.lose_unsynced(disk, out),
            _ => {}
        }
        self.inject(fault, out);
    }

    fn lose_unsynced(&mut self, disk: &Disk, out: &mut dyn Sink<Action>) {
        let syncs_each_write = disk.syncs() && self.stream.writes_files();
        if !syncs_each_write {
            self.lose_after(self.durability.synced, out);
        }
    }

    fn lose_after(&mut self, last: StreamSequence, out: &mut dyn Sink<Action>) {
        let lost = self.stream.log().last().0 - last.0;
        if lost > 0 {
            self.stream.truncate(last);
            out.emit(Action::Fact(Fact::Rewound { last, lost }));
        }
    }
}
