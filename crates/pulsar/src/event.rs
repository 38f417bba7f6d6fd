//! Wire commands, and the events that the machines emit.

/// A ledger and entry ID, as an index into the topic.
pub(crate) type Position = usize;
pub(crate) type Key = usize;
/// A sticky key hash, identified by one of its keys.
pub(crate) type KeyHash = usize;
pub(crate) type ConsumerId = usize;
/// A bitmap of batch indexes.
pub(crate) type Indexes = u64;
pub(crate) type Out<'a> = &'a mut dyn tidegate_core::machine::Sink<Event>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct MessageId {
    pub(crate) position: Position,
    pub(crate) index: u32,
}

impl MessageId {
    pub(crate) const fn bit(self) -> Indexes {
        1 << self.index
    }
}

/// `CommandMessage`: one copy of an entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Delivery {
    pub(crate) position: Position,
    /// The indexes to deliver. Each takes one permit.
    pub(crate) ack_set: Indexes,
    pub(crate) redeliveries: u32,
    /// Nacks processed on this connection. Only `Variant::NackFence` counts them.
    pub(crate) fence: u32,
}

impl Delivery {
    pub(crate) const fn first(self) -> MessageId {
        MessageId {
            position: self.position,
            index: self.ack_set.trailing_zeros(),
        }
    }

    /// Splits off the first message.
    pub(crate) const fn pop(&mut self) -> Self {
        let ack_set = self.first().bit();
        self.ack_set &= !ack_set;
        Self { ack_set, ..*self }
    }

    pub(crate) const fn permits(self) -> i64 {
        self.ack_set.count_ones() as i64
    }
}

/// A command from a consumer to the broker.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Command {
    Flow(i64),
    Ack(Vec<MessageId>),
    NegativeAck {
        nacked: Option<Position>,
        returned: Vec<Position>,
    },
    Redeliver(Position),
}

/// Why an entry went from a consumer back to the replay queue.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Requeue {
    Request,
    Return,
    Disconnect,
}

/// Why a guard ended.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Disarm {
    Acked,
    SecondArrival,
    Deadline,
    Fence,
    Early,
}

/// The world turns `Dispatched` and `Sent` into frames, and `Started` into an attempt.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Event {
    // The broker.
    Connected(ConsumerId),
    Disconnected(ConsumerId),
    /// The last consumer left, so the dispatcher forgot its state.
    Rewound,
    Moved {
        hash: KeyHash,
        to: ConsumerId,
        draining: bool,
    },
    Dispatched(ConsumerId, Delivery),
    RefusedAtSend(Position),
    NackAccepted(Position),
    Requeued(ConsumerId, Position, Requeue),
    Acked(MessageId),
    Released(Position),
    // The client.
    Sent(ConsumerId, Command),
    SubscribeFailed(ConsumerId),
    Suspended(ConsumerId),
    Held(ConsumerId, Position),
    Disarmed(ConsumerId, Key, Disarm),
    Paused(ConsumerId),
    DeadLettered(ConsumerId, MessageId),
    AdmittedWithoutGuarantee(ConsumerId, MessageId),
    // The application.
    Queued(ConsumerId, MessageId),
    Started(ConsumerId, MessageId),
    Succeeded(ConsumerId, MessageId),
    Failed(ConsumerId, MessageId),
}
