//! The read loop and its three gates.

use tidegate_core::machine::Time;

use super::{Broker, Timer, of_hash};
use crate::event::{ConsumerId, Delivery, Event, KeyHash, Out, Position};
use crate::variant::Variant;
use crate::wait_for::Wait;

const READ_BATCH: usize = 100;
const SUBSCRIPTION_LOOK_AHEAD: usize = 40_000;

/// What a consumer can still take in the current read.
#[derive(Clone, Copy)]
struct Room {
    permits: i64,
    entries: usize,
}

impl Room {
    const fn is_left(self) -> bool {
        self.permits > 0 && self.entries > 0
    }
}

impl Broker {
    pub(super) fn earliest_nacked(&self, hash: KeyHash) -> Option<Position> {
        self.retrying
            .range(of_hash(hash))
            .next()
            .map(|(slot, _)| slot.1)
    }

    pub(super) fn is_at_ceiling(&self) -> bool {
        self.retrying.len() >= self.plan.settings.broker.max_retrying
    }

    /// A previous owner of the hash, and the first position that it still holds (PIP-379).
    pub(super) fn draining_at(&self, hash: KeyHash) -> Option<(ConsumerId, Position)> {
        let owner = self
            .owner(hash)
            .filter(|_| !self.plan.has(Variant::NoDraining))?;
        let mut others = self
            .connections
            .iter()
            .enumerate()
            .filter(|(consumer, _)| *consumer != owner);
        others.find_map(|(consumer, connection)| {
            Some((consumer, connection.pending.range(of_hash(hash)).next()?.1))
        })
    }

    /// The rule of all three gates: why a position cannot be dispatched, if it cannot.
    fn refusal(&self, position: Position, ignore_retrying: bool) -> Option<Wait> {
        let hash = self.plan.hash_of(position);
        if let Some((consumer, pending)) = self.draining_at(hash) {
            return Some(Wait::Drain(consumer, pending));
        }
        match self.earliest_nacked(hash) {
            _ if ignore_retrying => None,
            Some(nacked) if position == nacked => None,
            Some(nacked) if position > nacked || self.plan.has(Variant::BrokerSetMembership) => {
                Some(Wait::Release(nacked))
            }
            Some(_) if self.plan.has(Variant::CeilingPositionOrder) => None,
            // At the ceiling the proposal admits only the earliest nacked position of each hash.
            _ if self.is_at_ceiling() && !self.plan.has(Variant::CeilingAtRegistration) => self
                .retrying
                .keys()
                .next()
                .map(|slot| Wait::Ceiling(slot.1)),
            _ => None,
        }
    }

    fn room(&self, consumer: ConsumerId) -> Room {
        let connection = &self.connections[consumer];
        Room {
            permits: connection.permits,
            entries: self
                .plan
                .settings
                .broker
                .max_unacked
                .saturating_sub(connection.pending.len()),
        }
    }

    /// Selects the next entries to send. A replay read takes priority over a normal read.
    pub(super) fn read(&mut self, now: Time) {
        if !self.sending.is_empty() {
            return;
        }
        let mut room: Vec<Room> = (0..self.connections.len())
            .map(|consumer| self.room(consumer))
            .collect();
        while self.sending.is_empty() {
            let positions = self.filter_replay(&room);
            let learns_a_hash = positions
                .iter()
                .any(|position| !self.replay[&self.slot(*position)]);
            for position in positions {
                let passes = self
                    .refusal(position, self.plan.has(Variant::Gate1NormalOnly))
                    .is_none();
                self.select(position, passes, &mut room);
            }
            // With the hashes that this pass recorded, the filter may choose differently.
            if !learns_a_hash {
                break;
            }
        }
        if self.sending.is_empty() {
            self.read_ahead(&mut room);
        }
        if !self.sending.is_empty() {
            self.timers
                .arm(Timer::Send, now + self.plan.settings.broker.send_delay.0);
        }
    }

    /// Gate 2, `ReplayPositionFilter`. A refusal blocks the hash for the rest of the pass.
    fn filter_replay(&self, room: &[Room]) -> Vec<Position> {
        let (mut positions, mut next) = (Vec::new(), 0);
        while let Some((&(hash, _), _)) = self.replay.range((next, 0)..).next() {
            next = hash + 1;
            if self.owner(hash).is_some_and(|owner| room[owner].is_left()) {
                let accepted = self
                    .replay
                    .range(of_hash(hash))
                    .take_while(|(slot, has_hash)| {
                        let is_known = **has_hash || self.retrying.contains_key(slot);
                        !is_known
                            || self
                                .refusal(slot.1, self.plan.has(Variant::SkipGate2))
                                .is_none()
                    });
                positions.extend(accepted.take(READ_BATCH).map(|(slot, _)| slot.1));
            }
        }
        positions.sort_unstable();
        positions
    }

    fn read_ahead(&mut self, room: &mut [Room]) {
        let consumers = self
            .connections
            .iter()
            .filter(|connection| connection.is_open)
            .count();
        let look_ahead =
            SUBSCRIPTION_LOOK_AHEAD.min(consumers * self.plan.settings.broker.look_ahead);
        while self.read_position < self.published
            && self.replay.len() < look_ahead
            && self.sending.len() < READ_BATCH
            && room.iter().any(|room| room.is_left())
        {
            let (hash, position) = self.slot(self.read_position);
            self.read_position += 1;
            if self.unacked[position] != 0 {
                let is_behind_replay = self
                    .replay
                    .range(of_hash(hash))
                    .any(|(_, has_hash)| *has_hash);
                self.select(
                    position,
                    !is_behind_replay && self.refusal(position, false).is_none(),
                    room,
                );
            }
        }
    }

    /// Gate 1, `canDispatchEntry`: an entry is either sent or queued for replay with its hash.
    fn select(&mut self, position: Position, passes: bool, room: &mut [Room]) {
        let slot = self.slot(position);
        match self.owner(slot.0) {
            Some(owner) if passes && room[owner].is_left() => {
                room[owner].permits -= i64::from(self.unacked[position].count_ones());
                room[owner].entries -= 1;
                self.replay.remove(&slot);
                self.sending.push((owner, position));
            }
            _ => {
                self.replay.insert(slot, true);
            }
        }
    }

    /// Gate 3, `handleAddingPendingAck`: a nack may have arrived since the read.
    pub(super) fn send(&mut self, out: Out<'_>) {
        self.timers.cancel(Timer::Send);
        for (consumer, position) in std::mem::take(&mut self.sending) {
            let slot = self.slot(position);
            if self
                .refusal(position, self.plan.has(Variant::SkipGate3))
                .is_some()
            {
                out.emit(Event::RefusedAtSend(position));
                if !self.plan.has(Variant::Gate3Drops) {
                    self.replay.insert(slot, true);
                }
                continue;
            }
            let connection = &mut self.connections[consumer];
            let delivery = Delivery {
                position,
                ack_set: self.unacked[position],
                redeliveries: self.redeliveries[position],
                fence: connection.fence,
            };
            connection.permits -= delivery.permits();
            connection.pending.insert(slot);
            out.emit(Event::Dispatched(consumer, delivery));
        }
    }

    pub(crate) fn holder(&self, position: Position) -> Option<ConsumerId> {
        self.connections
            .iter()
            .position(|connection| connection.pending.contains(&self.slot(position)))
    }

    /// Whether a later read will consider the position.
    pub(crate) fn is_queued(&self, position: Position) -> bool {
        position >= self.read_position || self.replay.contains_key(&self.slot(position))
    }

    /// Why an idle broker does not dispatch a queued position.
    pub(crate) fn dispatch_waits_for(&self, position: Position) -> Option<Wait> {
        let slot @ (hash, _) = self.slot(position);
        if let Some((earlier, _)) = self.replay.range((hash, 0)..slot).next() {
            return Some(Wait::Dispatch(earlier.1));
        }
        let owner = self.owner(hash)?;
        self.refusal(position, false)
            .or_else(|| match self.room(owner) {
                Room { permits: ..=0, .. } => Some(Wait::Permits(owner)),
                Room { entries: 0, .. } => self.connections[owner]
                    .pending
                    .first()
                    .map(|slot| Wait::UnackedLimit(owner, slot.1)),
                _ => self
                    .replay
                    .keys()
                    .next()
                    .map(|slot| Wait::LookAhead(slot.1)),
            })
    }
}
