//! The batch client trait, and an adapter for each client implementation.
//!
//! For clients without a batch protocol, a batch is just a unit of accounting.
//!
//! An adapter drives one batch over a NATS connection and emits events for what the publisher sees. It
//! needs no task or channel. All adapters use async-nats; the core client can also use a
//! [`RawConnection`].

mod atomic;
mod atomic_frame;
mod copies;
mod core;
mod custom;
mod extra;
mod extra_atomic;
mod jetstream;
mod observed;
mod port;
mod publish;
mod raw;

pub use self::core::CoreClient;
pub(crate) use self::raw::Appender;
pub use self::raw::{
    ConnectionDriver, ConnectionEvent, Dial, Dialer, Handshake, RawConnection, RawPort, ServerInfo,
    Session, Socket, pause_before, read_control_frame,
};
pub use async_nats::jetstream::message::OutboundMessage as Message;
pub use atomic::AtomicClient;
pub use atomic_frame::{AtomicFrame, atomic_reply_kind, read_atomic_reply};
pub use custom::{BatchOptions, CustomClient, FastBatch, PlainMessage, Publisher, TappedFrame};
pub use extra::ExtraClient;
pub use extra_atomic::ExtraAtomicClient;
pub use jetstream::JetStreamClient;
pub use observed::ObservedBatch;
pub use publish::PublishClient;

use std::future::Future;

use async_nats::ConnectOptions;

use tidegate_core::machine::Time;
use tidegate_model::batch::fast::publisher::{ControlFrame, Settings};
use tidegate_model::event::{BatchNumber, Event, Outcome};
use tidegate_model::nats::{BatchSequence, Operation};

/// Clock and event sink for a client adapter.
pub trait ClientContext {
    /// Time since the start of the run.
    fn now(&self) -> Time;

    /// A cheaper [`ClientContext::now`]. Between waits, the reading may be a few messages old.
    fn now_roughly(&self) -> Time;

    /// Emits an event. `at` must come from this clock and must not decrease.
    fn tell(&self, at: Time, event: Event);

    /// Whether an injected fault makes the connection refuse this publish. Call it once per attempt.
    fn refuses(&self, _batch: BatchNumber, _operation: Operation) -> bool {
        false
    }

    /// Whether [`ClientContext::refuses`] needs to be called at all.
    fn may_refuse(&self) -> bool {
        true
    }

    /// Registers the wire ID of a batch, before any of its messages is sent.
    fn named(&self, _batch: BatchNumber, _id: &str) {}

    /// When the frames now in the inbox were read from the connection, or `None` if arrivals are not
    /// tracked.
    fn arrival(&self) -> Option<Time> {
        None
    }
}

/// Queue capacity of a connection. It exceeds the usual windows, so connection backpressure is not
/// mistaken for flow control.
const CONNECTION_CAPACITY: usize = 8_192;

/// Adds the options that publisher connections use in both simulated and live runs.
pub fn connection_of_a_publisher(options: ConnectOptions) -> ConnectOptions {
    options
        .name("tidegate")
        .client_capacity(CONNECTION_CAPACITY)
        .subscription_capacity(CONNECTION_CAPACITY)
}

/// Settings for one batch.
#[derive(Clone, Debug)]
pub struct BatchSettings {
    /// Number of the batch in the run.
    pub batch: BatchNumber,
    /// Flow, gap mode, timeout and profile. Third-party clients ignore the profile.
    pub publisher: Settings,
}

/// Supplies the messages of a batch.
pub trait Source {
    /// Returns the next step for a client that is ready at `now` and has acks up to `acknowledged`.
    fn next(&mut self, now: Time, acknowledged: BatchSequence) -> Next;

    /// If [`Source::next`] would return an offer, may encode it in place instead. Returns its payload size
    /// and intended send time.
    #[doc(hidden)]
    fn append_to(
        &mut self,
        _now: Time,
        _acknowledged: BatchSequence,
        _out: &mut Appender<'_>,
    ) -> Option<(usize, Time)> {
        None
    }

    /// The earliest time from `from` on at which another message may be due, or [`Time::NEVER`].
    #[doc(hidden)]
    fn next_offer(&self, from: Time) -> Time {
        from
    }

    /// Called with a message just before it is sent again.
    #[doc(hidden)]
    fn resending(&self, _sequence: BatchSequence, _payload: &[u8]) {}

    /// Completes at `at`, or earlier if the schedule changes. Call [`Source::next`] again afterwards.
    fn until(&self, at: Time) -> impl Future<Output = ()>;
}

/// What a client does next.
pub enum Next {
    /// Publish this message, which has the given intended send time.
    Offer(Message, Time),
    /// Commit with this message, which is stored.
    Commit(Message, Time),
    /// End the batch without a further message.
    CommitEob,
    /// Abandon the batch without a commit. The server discards it after its idle timeout.
    Abandon,
    /// Wait until this time.
    Wait(Time),
}

/// The result of a batch, as seen by its publisher.
#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub struct BatchEnd {
    /// How it ended.
    pub outcome: Outcome,
    /// The `err_code` (or status 503 or 429) that ended it, or 0.
    pub code: u16,
    /// Highest acknowledged sequence.
    pub acknowledged: BatchSequence,
    /// The client's error message, or an empty string.
    pub detail: String,
}

/// A batch in progress.
///
/// The client pulls messages from a source, publishes them and applies its own flow control. It owns the
/// loop so that messages pass through no additional futures.
#[expect(
    async_fn_in_trait,
    reason = "clients run on a single thread, so no Send bound is needed"
)]
pub trait BatchClient: Sized {
    /// Publishes messages from `source` and emits events until the batch ends.
    async fn publish(self, source: &mut impl Source) -> BatchEnd;
}

/// A budget of messages between yields, so that the connection task can run.
struct YieldBudget {
    left: u32,
}

impl YieldBudget {
    /// Twice tokio's cooperative budget, for fewer and larger writes.
    const MESSAGES: u32 = 256;

    const fn new() -> Self {
        Self {
            left: Self::MESSAGES,
        }
    }

    /// Counts a message and returns whether to yield.
    const fn is_over(&mut self) -> bool {
        self.is_over_after(1)
    }

    /// Counts at most `self.left` messages and returns whether to yield.
    const fn is_over_after(&mut self, messages: u32) -> bool {
        self.left -= messages;
        if self.left > 0 {
            return false;
        }
        self.left = Self::MESSAGES;
        true
    }
}

/// Emits the events that are common to all adapters.
struct Emitter<'w, W> {
    world: &'w W,
    batch: BatchNumber,
    acknowledged: BatchSequence,
}

impl<'w, W: ClientContext> Emitter<'w, W> {
    const fn new(world: &'w W, batch: BatchNumber) -> Self {
        Self {
            world,
            batch,
            acknowledged: BatchSequence(0),
        }
    }

    fn now(&self) -> Time {
        self.world.now()
    }

    fn now_roughly(&self) -> Time {
        self.world.now_roughly()
    }

    #[inline(always)]
    fn emit(&self, at: Time, event: Event) {
        self.world.tell(at, event);
    }

    fn refuses(&self, operation: Operation) -> bool {
        self.world.refuses(self.batch, operation)
    }

    fn blocked(&self, at: Time) {
        self.emit(at, Event::Blocked { batch: self.batch });
    }

    fn unblocked(&self, at: Time) {
        self.emit(at, Event::Unblocked { batch: self.batch });
    }

    /// Reports the arrival of an ack, if the context tracks arrivals.
    fn arrived(&self, at: Time, frame: ControlFrame) {
        let (flow, sequence) = match frame {
            ControlFrame::Ack(ack) => (ack.messages, ack.sequence),
            ControlFrame::PubAck(ack) => (0, ack.count.unwrap_or_default()),
            ControlFrame::Gap(_)
            | ControlFrame::Error { .. }
            | ControlFrame::Refused(_)
            | ControlFrame::Status(_) => return,
        };
        if let Some(arrived) = self.world.arrival() {
            let event = Event::AckArrived {
                batch: self.batch,
                flow,
                sequence,
                arrived,
            };
            self.emit(at, event);
        }
    }

    /// Reports a flow ack and keeps the highest acknowledged sequence.
    fn acked(&mut self, at: Time, flow: u16, sequence: BatchSequence) {
        self.acknowledged = self.acknowledged.max(sequence);
        let batch = self.batch;
        self.emit(
            at,
            Event::AckSeen {
                batch,
                flow,
                sequence,
            },
        );
    }

    #[inline(always)]
    fn published(
        &self,
        at: Time,
        operation: Operation,
        sequence: BatchSequence,
        bytes: usize,
        intended: Time,
    ) {
        let event = Event::Published {
            batch: self.batch,
            operation,
            bytes: u32::try_from(bytes).unwrap_or(u32::MAX),
            sequence,
            intended,
        };
        self.emit(at, event);
    }

    fn ended(&self, at: Time, outcome: Outcome, code: u16, detail: String) -> BatchEnd {
        let event = Event::BatchEnded {
            batch: self.batch,
            outcome,
            code,
            acknowledged: self.acknowledged,
        };
        self.emit(at, event);
        BatchEnd {
            outcome,
            code,
            acknowledged: self.acknowledged,
            detail,
        }
    }

    /// Ends the batch because of a client or connection error, without a reply from the server.
    fn client_error(&self, at: Time, reason: String) -> BatchEnd {
        self.ended(at, Outcome::ClientError, 0, reason)
    }
}
