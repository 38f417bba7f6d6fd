//! The dispatcher of one Key_Shared subscription: commands and membership. `dispatch` has the gates.

mod dispatch;

use std::collections::{BTreeMap, BTreeSet};

use tidegate_check::Shared;
use tidegate_core::machine::{Machine, Time};

use crate::event::{
    Command, ConsumerId, Event, Indexes, KeyHash, MessageId, Out, Position, Requeue,
};
use crate::plan::Plan;
use crate::timers::Timers;
use crate::variant::Variant;

pub(crate) enum Input {
    /// The topic now has this many entries.
    Published(usize),
    Command(ConsumerId, Command),
    Change(Change),
    Timer(Timer),
}

#[derive(Clone, Copy)]
pub(crate) enum Change {
    Connect(ConsumerId),
    Disconnect(ConsumerId),
    Reassign(KeyHash, ConsumerId),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Timer {
    Send,
    Unblock,
    /// Only with `Variant::BrokerDeadline`.
    Retry(ConsumerId, Position),
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Connection {
    is_open: bool,
    /// A batched entry can overdraw them.
    permits: i64,
    /// `PendingAcksMap`. A hash is draining while it is pending at a consumer other than its owner.
    pending: BTreeSet<(KeyHash, Position)>,
    fence: u32,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Broker {
    plan: Shared<Plan>,
    connections: Vec<Connection>,
    /// The preferred owner, by hash.
    assignment: Vec<ConsumerId>,
    published: usize,
    read_position: Position,
    /// The cursor, by position.
    unacked: Vec<Indexes>,
    redeliveries: Vec<u32>,
    /// The value is whether the queue knows the hash, which a redelivery request omits.
    replay: BTreeMap<(KeyHash, Position), bool>,
    /// Nacked positions and their unresolved indexes.
    retrying: BTreeMap<(KeyHash, Position), Indexes>,
    /// Entries between the entry gate and the send-time gate.
    sending: Vec<(ConsumerId, Position)>,
    pub(crate) timers: Timers<Timer>,
}

/// The range of one hash in a collection ordered by hash and position.
pub(crate) const fn of_hash(hash: KeyHash) -> std::ops::Range<(KeyHash, Position)> {
    (hash, 0)..(hash + 1, 0)
}

impl Broker {
    pub(crate) fn new(plan: &Shared<Plan>) -> Self {
        Self {
            plan: plan.clone(),
            connections: vec![Connection::default(); plan.settings.consumers.count],
            assignment: plan.owners.clone(),
            published: 0,
            read_position: 0,
            unacked: plan.all_indexes(),
            redeliveries: vec![0; plan.entries.len()],
            replay: BTreeMap::new(),
            retrying: BTreeMap::new(),
            sending: Vec::new(),
            timers: Timers::new(),
        }
    }

    /// `None` if the consumer is disconnected.
    pub(crate) fn permits(&self, consumer: ConsumerId) -> Option<i64> {
        let connection = &self.connections[consumer];
        connection.is_open.then_some(connection.permits)
    }

    /// The numbers of retrying, replay and pending positions.
    pub(crate) fn gauges(&self) -> [usize; 3] {
        [
            self.retrying.len(),
            self.replay.len(),
            self.connections
                .iter()
                .map(|connection| connection.pending.len())
                .sum(),
        ]
    }

    fn slot(&self, position: Position) -> (KeyHash, Position) {
        (self.plan.hash_of(position), position)
    }

    fn owner(&self, hash: KeyHash) -> Option<ConsumerId> {
        let count = self.connections.len();
        (0..count)
            .map(|offset| (self.assignment[hash] + offset) % count)
            .find(|consumer| self.connections[*consumer].is_open)
    }

    fn on_command(&mut self, now: Time, from: ConsumerId, command: Command, out: Out<'_>) {
        match command {
            Command::Flow(permits) => self.connections[from].permits += permits,
            Command::Ack(ids) => {
                let limit = self.plan.settings.broker.max_unacked;
                let was_blocked = self
                    .connections
                    .iter()
                    .any(|connection| connection.pending.len() >= limit);
                for id in ids {
                    self.ack(now, id, out);
                }
                if !was_blocked {
                    return;
                }
            }
            // Both lists take effect in one step with respect to dispatch.
            Command::NegativeAck { nacked, returned } => {
                if let Some(position) = nacked {
                    self.register(now, from, position, out);
                }
                if !self.plan.has(Variant::ReturnedDropped) {
                    for position in returned {
                        self.take_back(from, position, Requeue::Return, out);
                    }
                }
            }
            Command::Redeliver(position) => self.take_back(from, position, Requeue::Request, out),
        }
        self.read(now);
    }

    /// Marks a hash as retrying, if the sender holds the position. The position stays pending.
    fn register(&mut self, now: Time, from: ConsumerId, position: Position, out: Out<'_>) {
        let slot = self.slot(position);
        self.connections[from].fence += u32::from(self.plan.has(Variant::NackFence));
        if !self.connections[from].pending.contains(&slot) || self.plan.has(Variant::ClientHalfOnly)
        {
            return;
        }
        out.emit(Event::NackAccepted(position));
        if !(self.is_at_ceiling() && self.plan.has(Variant::CeilingAtRegistration)) {
            self.retrying.entry(slot).or_insert(self.unacked[position]);
        }
        if self.plan.has(Variant::BrokerDeadline) {
            self.connections[from].pending.remove(&slot);
            self.timers.arm(
                Timer::Retry(from, position),
                now + self.plan.nack_delay(position, self.redeliveries[position]),
            );
        }
    }

    /// Requeues a position that the consumer holds, whoever owns the hash now.
    fn take_back(&mut self, from: ConsumerId, position: Position, why: Requeue, out: Out<'_>) {
        let slot = self.slot(position);
        if self.connections[from].pending.remove(&slot) {
            self.requeue(from, position, why, out);
        }
    }

    fn requeue(&mut self, from: ConsumerId, position: Position, why: Requeue, out: Out<'_>) {
        self.replay
            .insert(self.slot(position), why != Requeue::Request);
        out.emit(Event::Requeued(from, position, why));
        let (counts, releases) = match why {
            Requeue::Request => (true, self.plan.has(Variant::ReleaseOnPendingRemoval)),
            Requeue::Return => (self.plan.has(Variant::ReturnCountsAsRedelivery), false),
            Requeue::Disconnect => (false, self.plan.has(Variant::DiscardOnDisconnect)),
        };
        self.redeliveries[position] += u32::from(counts);
        if releases {
            self.release(position, out);
        }
    }

    /// Acks apply to the subscription, whichever consumer holds the position.
    fn ack(&mut self, now: Time, id: MessageId, out: Out<'_>) {
        let slot @ (hash, position) = self.slot(id.position);
        self.unacked[position] &= !id.bit();
        out.emit(Event::Acked(id));
        let mut unblocks = false;
        if let Some(unresolved) = self.retrying.get_mut(&slot) {
            *unresolved &= if self.plan.has(Variant::ScalarRelease) {
                *unresolved - 1
            } else {
                !id.bit()
            };
            if *unresolved == 0 {
                self.release(position, out);
                unblocks = true;
            }
        }
        if self.unacked[position] == 0 {
            let was_draining = self.draining_at(hash).is_some();
            for connection in &mut self.connections {
                connection.pending.remove(&slot);
            }
            self.sending.retain(|(_, other)| *other != position);
            self.redeliveries[position] = 0;
            unblocks |= self.replay.remove(&slot).is_some()
                || (was_draining && self.draining_at(hash).is_none());
        }
        if unblocks {
            self.timers.arm(
                Timer::Unblock,
                now + self.plan.settings.broker.unblock_interval.0,
            );
        }
    }

    fn release(&mut self, position: Position, out: Out<'_>) {
        if self.retrying.remove(&self.slot(position)).is_some() {
            out.emit(Event::Released(position));
        }
    }

    fn on_change(&mut self, change: Change, out: Out<'_>) {
        // Ownership cannot change during a send, so that draining sees every dispatched entry.
        self.send(out);
        let before: Vec<_> = (0..self.assignment.len())
            .map(|hash| self.owner(hash))
            .collect();
        match change {
            Change::Connect(consumer) => {
                self.connections[consumer].is_open = true;
                out.emit(Event::Connected(consumer));
            }
            Change::Disconnect(consumer) => self.disconnect(consumer, out),
            Change::Reassign(hash, consumer) => self.assignment[hash] = consumer,
        }
        for (hash, before) in before.into_iter().enumerate() {
            let Some(to) = self
                .owner(hash)
                .filter(|to| before.is_some_and(|from| from != *to))
            else {
                continue;
            };
            out.emit(Event::Moved {
                hash,
                to,
                draining: self.draining_at(hash).is_some(),
            });
            while self.plan.has(Variant::DiscardOnReassign)
                && let Some(position) = self.earliest_nacked(hash)
            {
                self.release(position, out);
            }
        }
    }

    fn disconnect(&mut self, consumer: ConsumerId, out: Out<'_>) {
        out.emit(Event::Disconnected(consumer));
        for (_, position) in std::mem::take(&mut self.connections[consumer]).pending {
            self.requeue(consumer, position, Requeue::Disconnect, out);
        }
        if self
            .connections
            .iter()
            .all(|connection| !connection.is_open)
        {
            self.replay.clear();
            self.retrying.clear();
            self.timers = Timers::new();
            self.read_position = 0;
            out.emit(Event::Rewound);
        }
    }
}

impl Machine for Broker {
    type Input = Input;
    type Action = Event;

    fn step(&mut self, now: Time, input: Input, out: Out<'_>) {
        match input {
            Input::Command(from, command) => return self.on_command(now, from, command, out),
            Input::Published(entries) => self.published = entries,
            Input::Change(change) => self.on_change(change, out),
            Input::Timer(timer) => {
                self.timers.cancel(timer);
                match timer {
                    Timer::Send => self.send(out),
                    Timer::Retry(from, position) if self.unacked[position] != 0 => {
                        self.requeue(from, position, Requeue::Request, out);
                    }
                    Timer::Retry(..) | Timer::Unblock => {}
                }
            }
        }
        self.read(now);
    }

    fn due(&self) -> Time {
        self.timers.due()
    }

    fn wake(&mut self, now: Time, out: Out<'_>) {
        while let Some(timer) = self.timers.expired(now) {
            self.step(now, Input::Timer(timer), out);
        }
    }
}
