//! How streams share a server: its hardware, its schedule and its batch limits.

use super::Server;
use super::hardware::{Hardware, HardwareModel};
use super::hosted::HostedStream;
use super::message::{ConnectionId, SubjectId};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_core::tournament::Tournament;

/// Summaries over several streams, which make a step independent of their number.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct StreamIndex {
    /// Each stream's next event.
    pub(super) due: Tournament,
    /// Each stream's open fast and atomic batches, and their totals.
    batches: Vec<(u32, u32)>,
    total: (u32, u32),
}

impl Server {
    /// Makes streams and clients compete for this hardware. Call it before the first message.
    pub fn install_hardware(&mut self, model: HardwareModel, seed: Seed) {
        self.hardware = Some(Box::new(Hardware::new(model, &self.model, seed)));
    }

    /// Whether sockets cost time.
    pub const fn has_hardware(&self) -> bool {
        self.hardware.is_some()
    }

    /// Charges both ends of a client's connection for a publish, and returns when it enters the link.
    #[inline(always)]
    pub fn charge_publish(
        &mut self,
        now: Time,
        client: ConnectionId,
        subject: SubjectId,
        bytes: u64,
    ) -> Time {
        let Some(hardware) = &mut self.hardware else {
            return now;
        };
        let stream = self
            .routes
            .get(subject.0 as usize)
            .map(|index| *index as usize);
        let unreplicated = stream
            .filter(|index| matches!(self.places.get(*index), Some(Some(HostedStream::Alone(_)))));
        let target = unreplicated.map(|index| hardware.server_of(index));
        hardware.upstream(now, client, self.servers.home(client), target, bytes)
    }

    /// Like [`Server::charge_publish`], for a reply.
    pub fn charge_reply(&mut self, now: Time, client: ConnectionId, bytes: u64) -> Time {
        let hardware = self.hardware.as_mut();
        hardware.map_or(now, |hardware| {
            hardware.downstream(now, client, self.servers.home(client), bytes)
        })
    }

    /// Schedules the work that a stream has just started. Call it after every change to a stream.
    #[inline]
    pub(super) fn reschedule(&mut self, now: Time, index: u32) {
        if self.hardware.is_some() || self.index.is_some() {
            self.reschedule_shared(now, index as usize);
        }
    }

    #[inline(never)]
    fn reschedule_shared(&mut self, now: Time, index: usize) {
        if let Some(hardware) = &mut self.hardware
            && let Some(Some(HostedStream::Alone(host))) = self.places.get_mut(index)
            && host.needs_cpu()
        {
            host.schedule(now, hardware.server_of(index), hardware, &self.model);
        }
        if let Some(streams) = &mut self.index
            && let Some(Some(place)) = self.places.get(index)
        {
            streams.due.set(index, place.next().0);
            let new = place.open_batches();
            let old = std::mem::replace(&mut streams.batches[index], new);
            streams.total = (
                streams.total.0 + new.0 - old.0,
                streams.total.1 + new.1 - old.1,
            );
        }
    }

    /// Rebuilds the index after streams were added, removed or changed.
    pub(super) fn reschedule_all(&mut self, now: Time) {
        let count = self.places.len();
        self.index = (count > 1).then(|| StreamIndex {
            due: Tournament::new(count),
            batches: vec![(0, 0); count],
            total: (0, 0),
        });
        (0..count).for_each(|index| self.reschedule(now, index as u32));
    }

    /// Fast and atomic batches registered on other streams.
    pub(super) fn elsewhere(&self, index: u32) -> (u32, u32) {
        self.index.as_ref().map_or((0, 0), |streams| {
            let own = streams
                .batches
                .get(index as usize)
                .copied()
                .unwrap_or_default();
            (streams.total.0 - own.0, streams.total.1 - own.1)
        })
    }
}
