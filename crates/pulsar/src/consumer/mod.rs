//! A consumer's client library: receiver queue, key guards, acks and nacks.

mod application;
mod flow;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tidegate_check::Shared;
use tidegate_core::machine::{Machine, Time};

use self::application::Application;
use self::flow::Flow;
use crate::event::{
    Command, ConsumerId, Delivery, Disarm, Event, Indexes, Key, MessageId, Out, Position,
};
use crate::plan::Plan;
use crate::settings::Mode;
use crate::timers::Timers;
use crate::variant::Variant;
use crate::wait_for::Wait;

/// How long a guard outlives the retry delay of its last nack.
const GUARD_SLACK: Time = Time::from_secs(60);

pub(crate) enum Input {
    Connected { capable: bool },
    Disconnected,
    Message(Delivery),
    Finished { id: MessageId, failed: bool },
    Timer(Timer),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Timer {
    HandOff,
    FlushAcks,
    Retry(Position),
    LocalRetry(Key),
    Probe,
    GuardDeadline(Key),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum State {
    Unsubscribed,
    Disconnected,
    Suspended,
    Legacy,
    Ordered,
}

/// A key that awaits a retry.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Guard {
    nacked: BTreeSet<MessageId>,
    returned: BTreeSet<Position>,
    /// `Consumer::nacks_sent` after the key's last nack.
    fence: u32,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Consumer {
    plan: Shared<Plan>,
    id: ConsumerId,
    state: State,
    /// Entries before the hand-off: the executor's, then the receiver queue's.
    queue: VecDeque<Delivery>,
    guards: BTreeMap<Key, Guard>,
    /// Always empty in the proposed design.
    held: Vec<Delivery>,
    grouped_acks: BTreeSet<MessageId>,
    /// The acked indexes of batched entries.
    acked: BTreeMap<Position, Indexes>,
    /// Only `Variant::NackFence` counts them.
    nacks_sent: u32,
    flow: Flow,
    application: Application,
    pub(crate) timers: Timers<Timer>,
}

impl Consumer {
    pub(crate) fn new(plan: &Shared<Plan>, id: ConsumerId) -> Self {
        Self {
            plan: plan.clone(),
            id,
            state: State::Unsubscribed,
            queue: VecDeque::new(),
            guards: BTreeMap::new(),
            held: Vec::new(),
            grouped_acks: BTreeSet::new(),
            acked: BTreeMap::new(),
            nacks_sent: 0,
            flow: Flow::new(plan),
            application: Application::default(),
            timers: Timers::new(),
        }
    }

    /// The permits that the client has not given to the broker.
    pub(crate) fn permits(&self) -> i64 {
        self.flow.available()
            + self
                .queue
                .iter()
                .map(|delivery| delivery.permits())
                .sum::<i64>()
    }

    pub(crate) fn guarded_key(&self) -> Option<Key> {
        self.guards.keys().next().copied()
    }

    /// Why an idle consumer does not dispose of a position that the broker sent it.
    pub(crate) fn ack_waits_for(&self, position: Position) -> Wait {
        let is_held = self.held.iter().any(|held| held.position == position);
        match self.earliest_nacked(position) {
            _ if is_held && self.plan.has(Variant::PauseHoldsFetched) => Wait::Pause(self.id),
            Some(nacked) if is_held => Wait::Guard(self.id, nacked.position),
            Some(nacked) if nacked.position == position => Wait::Request(self.id, position),
            _ => Wait::Stranded(self.id, position),
        }
    }

    /// Why an idle consumer grants no permits.
    pub(crate) fn permits_wait_for(&self) -> Option<Wait> {
        match self.state {
            State::Suspended => Some(Wait::Capability(self.id)),
            _ => self.flow.is_paused().then_some(Wait::Pause(self.id)),
        }
    }

    fn connect(&mut self, capable: bool, out: Out<'_>) {
        match (self.plan.settings.consumers.mode, capable) {
            (Mode::Disabled, _) | (Mode::BestEffort, false) => self.state = State::Legacy,
            (_, true) => self.state = State::Ordered,
            (Mode::Required, false) if self.state == State::Unsubscribed => {
                out.emit(Event::SubscribeFailed(self.id));
            }
            (Mode::Required, false) => {
                self.state = State::Suspended;
                out.emit(Event::Suspended(self.id));
            }
        }
    }

    /// Only the pause survives. Copies that the application has queued are superseded.
    fn disconnect(&mut self) {
        self.timers.retain(|timer| timer == Timer::Probe);
        self.flow.reset();
        *self = Self {
            state: State::Disconnected,
            flow: self.flow.clone(),
            timers: self.timers.clone(),
            ..Self::new(&self.plan, self.id)
        };
    }

    /// The earliest outstanding nack of this position's key.
    fn earliest_nacked(&self, position: Position) -> Option<MessageId> {
        self.guards
            .get(&self.plan.key(position))?
            .nacked
            .first()
            .copied()
    }

    /// The guard's rule. Messages of the nacked entry compare equal, so they pass.
    fn is_guarded(&self, position: Position) -> bool {
        self.earliest_nacked(position).is_some_and(|nacked| {
            if self.plan.has(Variant::ClientSetMembership) {
                position != nacked.position
            } else {
                position > nacked.position
            }
        })
    }

    fn receive(&mut self, now: Time, mut delivery: Delivery, out: Out<'_>) {
        let position = delivery.position;
        if let Some(why) = self.disarms(delivery) {
            self.disarm(self.plan.key(position), why, out);
        }
        // The ack set also reveals indexes that another consumer has acked.
        self.resolve(position, !delivery.ack_set, out);
        let suppressed = delivery.ack_set & self.acked.get(&position).copied().unwrap_or(0);
        delivery.ack_set &= !suppressed;
        self.flow.refund(suppressed.count_ones().into());
        if self
            .plan
            .settings
            .consumers
            .max_redeliveries
            .is_some_and(|limit| delivery.redeliveries > limit)
        {
            self.flow.refund(delivery.permits());
            while delivery.ack_set != 0 {
                let id = delivery.pop().first();
                out.emit(Event::DeadLettered(self.id, id));
                self.ack(now, id, out);
            }
        }
        if delivery.ack_set != 0 {
            self.queue.push_back(delivery);
        }
    }

    fn disarms(
        &self,
        Delivery {
            position, fence, ..
        }: Delivery,
    ) -> Option<Disarm> {
        let guard = self.guards.get(&self.plan.key(position))?;
        let nacked = guard.nacked.first()?.position;
        if self.plan.has(Variant::NackFence) && position > nacked && fence >= guard.fence {
            Some(Disarm::Fence)
        } else if guard.returned.contains(&position) && !self.plan.has(Variant::NoSelfHeal) {
            Some(Disarm::SecondArrival)
        } else {
            (position == nacked && self.plan.has(Variant::GuardEndsAtReceipt))
                .then_some(Disarm::Early)
        }
    }

    fn disarm(&mut self, key: Key, why: Disarm, out: Out<'_>) {
        if self.guards.remove(&key).is_some() {
            self.timers.cancel(Timer::GuardDeadline(key));
            out.emit(Event::Disarmed(self.id, key, why));
        }
    }

    /// Removes acked indexes from their key's guard.
    fn resolve(&mut self, position: Position, acked: Indexes, out: Out<'_>) {
        let key = self.plan.key(position);
        if let Some(guard) = self.guards.get_mut(&key) {
            guard
                .nacked
                .retain(|id| id.position != position || id.bit() & acked == 0);
            if guard.nacked.is_empty() {
                self.disarm(key, Disarm::Acked, out);
            }
        }
    }

    fn ack(&mut self, now: Time, id: MessageId, out: Out<'_>) {
        if self.plan.group(id.position).batch > 1 && !self.plan.has(Variant::NoClientBitmap) {
            *self.acked.entry(id.position).or_default() |= id.bit();
        }
        self.resolve(id.position, id.bit(), out);
        self.grouped_acks.insert(id);
        match self.plan.settings.consumers.ack_grouping.0 {
            Time::ZERO => self.flush_acks(out),
            window => self.timers.arm(Timer::FlushAcks, now + window),
        }
    }

    fn flush_acks(&mut self, out: Out<'_>) {
        self.timers.cancel(Timer::FlushAcks);
        let ids: Vec<_> = std::mem::take(&mut self.grouped_acks).into_iter().collect();
        if !ids.is_empty() {
            let copies = 1 + usize::from(self.plan.settings.consumers.duplicate_acks);
            out.emit(Event::Sent(self.id, Command::Ack(ids.repeat(copies))));
        }
    }

    fn nack(&mut self, now: Time, message: Delivery, out: Out<'_>) {
        let (plan, position) = (self.plan.clone(), message.position);
        let retry = now + plan.nack_delay(position, message.redeliveries);
        if self.state != State::Ordered || plan.group(position).nack_by_id {
            return self.timers.arm(Timer::Retry(position), retry);
        }
        if !plan.has(Variant::NoAckFlush) {
            self.flush_acks(out);
        }
        self.nacks_sent += u32::from(plan.has(Variant::NackFence));
        if !plan.has(Variant::BrokerHalfOnly) {
            self.arm_guard(message.first(), retry + GUARD_SLACK);
        }
        let mut returned = Vec::new();
        if plan.has(Variant::ListsOverlap) {
            returned.push(position);
        }
        for delivery in self
            .queue
            .split_off(plan.settings.consumers.executor_queue.min(self.queue.len()))
        {
            if plan.key(delivery.position) == plan.key(position)
                && self.is_guarded(delivery.position)
            {
                returned.extend(self.withhold(delivery, out));
            } else {
                self.queue.push_back(delivery);
            }
        }
        out.emit(Event::Sent(
            self.id,
            Command::NegativeAck {
                nacked: Some(position),
                returned,
            },
        ));
        if !plan.has(Variant::TimerConditional) && !plan.has(Variant::BrokerDeadline) {
            self.timers.arm(Timer::Retry(position), retry);
        }
    }

    fn arm_guard(&mut self, id: MessageId, deadline: Time) {
        let key = self.plan.key(id.position);
        let guard = self.guards.entry(key).or_default();
        guard.nacked.insert(id);
        guard.fence = self.nacks_sent;
        // The two rejected designs rely on the guard lasting until the ack.
        let unbounded = [
            Variant::NoGuardExpiry,
            Variant::HoldInsteadOfReturn,
            Variant::TimerConditional,
        ];
        if !unbounded.into_iter().any(|variant| self.plan.has(variant)) {
            let previous = self
                .timers
                .cancel(Timer::GuardDeadline(key))
                .unwrap_or_default();
            self.timers
                .arm(Timer::GuardDeadline(key), deadline.max(previous));
        }
    }

    /// Keeps an entry from the application, and returns the position for the `returned` list.
    fn withhold(&mut self, delivery: Delivery, out: Out<'_>) -> Option<Position> {
        if self.plan.has(Variant::HoldInsteadOfReturn) {
            self.hold(delivery, out);
            return None;
        }
        if !self.plan.has(Variant::ReturnKeepsPermit) {
            self.flow.refund(delivery.permits());
        }
        self.remember_return(delivery.position);
        Some(delivery.position)
    }

    fn remember_return(&mut self, position: Position) {
        if let Some(guard) = self.guards.get_mut(&self.plan.key(position)) {
            guard.returned.insert(position);
        }
    }

    /// A held entry frees its permits, which is the best case for the designs that hold.
    fn hold(&mut self, delivery: Delivery, out: Out<'_>) {
        self.flow.refund(delivery.permits());
        self.held.push(delivery);
        out.emit(Event::Held(self.id, delivery.position));
    }

    fn release_held(&mut self) {
        if self.plan.has(Variant::PauseHoldsFetched) && self.flow.is_paused() {
            return;
        }
        let released: Vec<Delivery>;
        (self.held, released) = self
            .held
            .iter()
            .copied()
            .partition(|held| self.is_guarded(held.position));
        for delivery in released {
            self.flow.free(-delivery.permits());
            let earlier = self.queue.iter().rposition(|queued| {
                queued.first() < delivery.first()
                    && self.plan.key(queued.position) == self.plan.key(delivery.position)
            });
            self.queue
                .insert(earlier.map_or(0, |index| index + 1), delivery);
        }
    }

    /// The application acks or nacks a message.
    fn dispose(&mut self, now: Time, message: Delivery, failed: bool, out: Out<'_>) {
        if let Some(pause) = self.flow.sample(failed) {
            self.timers.arm(Timer::Probe, now + pause);
            out.emit(Event::Paused(self.id));
            while self.plan.has(Variant::PauseHoldsFetched)
                && let Some(delivery) = self.queue.pop_front()
            {
                self.hold(delivery, out);
            }
        }
        if failed {
            self.nack(now, message, out);
        } else {
            self.ack(now, message.first(), out);
        }
    }

    fn on_timer(&mut self, timer: Timer, out: Out<'_>) {
        self.timers.cancel(timer);
        match timer {
            Timer::HandOff => self.hand_off(out),
            Timer::FlushAcks => self.flush_acks(out),
            Timer::Retry(position) => {
                out.emit(Event::Sent(self.id, Command::Redeliver(position)));
                if self.plan.has(Variant::GuardEndsAtRequest) {
                    self.disarm(self.plan.key(position), Disarm::Early, out);
                }
            }
            Timer::LocalRetry(key) => self.retry_locally(key, out),
            Timer::Probe => self.flow.probe(),
            Timer::GuardDeadline(key) => self.disarm(key, Disarm::Deadline, out),
        }
    }
}

impl Machine for Consumer {
    type Input = Input;
    type Action = Event;

    fn step(&mut self, now: Time, input: Input, out: Out<'_>) {
        match input {
            Input::Connected { capable } => self.connect(capable, out),
            Input::Disconnected => self.disconnect(),
            Input::Message(delivery) => self.receive(now, delivery, out),
            Input::Finished { id, failed } => self.finish(now, id, failed, out),
            Input::Timer(timer) => self.on_timer(timer, out),
        }
        self.release_held();
        if matches!(self.state, State::Legacy | State::Ordered)
            && let Some(permits) = self.flow.grant()
        {
            out.emit(Event::Sent(self.id, Command::Flow(permits)));
        }
        // A step of its own, because the network thread runs concurrently with the application.
        if self.can_hand_off() {
            self.timers.arm(Timer::HandOff, now);
        }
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
