//! Drives a user's publisher. Its calls show when it waits and what it returns; a tap on its
//! socket supplies all other events.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use async_nats::{Client, Error};
use bytes::Bytes;
use tokio::sync::Notify;

use super::{BatchOptions, Call, Kind, Open, Publisher};
use crate::client::{
    BatchEnd, BatchSettings, ClientContext, Message, Next, ObservedBatch, Source,
    read_control_frame,
};
use crate::load::Timed;
use tidegate_core::machine::Time;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, Event, Outcome, PublisherId};
use tidegate_model::nats::reply::{self, FastReply, Parsed};
use tidegate_model::nats::{BatchSequence, Operation, wire};
use tidegate_observe::judge::{CALL_RESULTS, Violation, cause};

/// Simulated time advances only when every task is idle. After this long, the connection has written what it
/// can, and a call that is still pending is really waiting.
const SETTLE: Time = Time::from_nanos(1);

/// The number of recent batches to which a frame can be attributed.
const MAX_BATCHES: usize = 64;

/// Activity on a publisher's socket.
#[derive(Debug)]
#[non_exhaustive]
pub enum TappedFrame {
    /// A new connection.
    Connected,
    /// From the publisher.
    Sent(wire::Publish),
    /// From the server.
    Received(wire::Message),
}

/// One simulated instance of a [`Publisher`].
pub struct CustomClient {
    publisher: Publisher,
    /// Its own connection, if it opens one.
    session: RefCell<Option<Rc<dyn Open>>>,
    id: PublisherId,
    /// The current batch, and earlier ones whose messages the connection may still be buffering.
    batches: RefCell<BTreeMap<BatchNumber, Batch>>,
    replied: Notify,
    misuse: OnceCell<String>,
    /// The first violation that events cannot express.
    violation: OnceCell<Violation>,
}

struct Batch {
    options: BatchOptions,
    observed: ObservedBatch,
    /// The ID that the publisher chose, learnt from the frame that carries the first payload.
    id: Option<String>,
    /// The payload and intended send time of each offered message that has not reached the socket.
    unsent: VecDeque<(Bytes, Time)>,
    sent: Rc<Cell<BatchSequence>>,
    offered: u64,
    /// The count in the PubAck.
    counted: Option<BatchSequence>,
    /// When a call last started or a reply last arrived.
    last_input: Time,
    ended: bool,
}

impl CustomClient {
    /// Creates an instance without batches.
    pub const fn new(publisher: Publisher, id: PublisherId) -> Self {
        Self {
            publisher,
            session: RefCell::new(None),
            batches: RefCell::new(BTreeMap::new()),
            id,
            replied: Notify::const_new(),
            misuse: OnceCell::new(),
            violation: OnceCell::new(),
        }
    }

    /// Lets a publisher that opens its own connection do so, and returns whether it is such a publisher.
    pub async fn connect(&self, url: String) -> bool {
        let Kind::Url(connector) = &self.publisher.0 else {
            return false;
        };
        match connector.connect(url).await {
            Ok(session) => drop(self.session.replace(Some(session))),
            Err(error) => self.reject(format!("could not connect: {error}")),
        }
        true
    }

    /// Drops the publisher's own connection.
    pub fn disconnect(&self) {
        self.session.take();
    }

    /// Why the publisher cannot be judged, if it broke the contract of [`super::FastBatch`].
    pub fn misuse(&self) -> Option<&str> {
        self.misuse.get().map(String::as_str)
    }

    /// The first violation that only the publisher's calls reveal.
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.get()
    }

    /// Records a panic in the publisher's code.
    pub fn panicked(&self, at: Time) {
        self.report(
            at,
            cause::PUBLISHER_PANICKED,
            "the publisher panicked".to_owned(),
        );
    }

    fn report(&self, at: Time, cause: &'static str, message: String) {
        let (judge, clause) = CALL_RESULTS;
        let batch = self.batches.borrow().keys().next_back().copied();
        self.violation.get_or_init(|| Violation {
            judge,
            clause,
            cause,
            at,
            publisher: Some(self.id),
            batch,
            message,
        });
    }

    /// Compares a successful commit with the traffic. The judges compare it with the stream.
    fn check_commit(&self, at: Time, count: u64) {
        let (offered, sent, counted) =
            self.current(|batch| (batch.offered, batch.observed.sent().0, batch.counted));
        if sent == 0 {
            self.reject("committed without sending the given payloads as a fast batch".to_owned());
        } else if counted != Some(BatchSequence(count)) {
            let message = format!("commit returned a count of {count}, which no PubAck reported");
            self.report(at, cause::COUNT_WITHOUT_PUB_ACK, message);
        } else if sent < offered {
            let message =
                format!("commit returned success, but only {sent} of {offered} messages were sent");
            self.report(at, cause::MESSAGE_NEVER_SENT, message);
        }
    }

    /// Emits the events for a frame on this publisher's socket.
    pub fn observe(&self, frame: &TappedFrame, world: &impl ClientContext) {
        match frame {
            TappedFrame::Connected => {
                for batch in self.batches.borrow_mut().values_mut() {
                    batch.observed.reconnect();
                }
            }
            TappedFrame::Received(message) => self.received(message, world),
            TappedFrame::Sent(publish) => {
                match reply::parse(publish.reply.as_ref().map_or("", wire::Token::as_str)) {
                    Parsed::NotFast => {}
                    Parsed::Fast(reply) => self.sent(reply, &publish.payload, world),
                    Parsed::BadPattern(rule) => {
                        self.reject(format!("sent a malformed reply subject: {rule}"));
                    }
                    Parsed::BadBatchId => {
                        self.reject("sent a batch ID of more than 64 bytes".to_owned());
                    }
                }
            }
        }
    }

    fn reject(&self, reason: String) {
        self.misuse.get_or_init(|| reason);
    }

    fn sent(&self, reply: FastReply<'_>, payload: &Bytes, world: &impl ClientContext) {
        let mut batches = self.batches.borrow_mut();
        let is_known = batches
            .values()
            .rev()
            .any(|batch| batch.has_id(reply.batch_id));
        let found = batches.iter_mut().rev().find(|(_, batch)| {
            if is_known {
                batch.has_id(reply.batch_id)
            } else {
                batch.id.is_none() && batch.position(payload).is_some()
            }
        });
        let Some((&number, batch)) = found else {
            return;
        };
        if !is_known {
            batch.id = Some(reply.batch_id.to_owned());
            world.named(number, reply.batch_id);
            let BatchOptions { flow, gap, .. } = batch.options;
            if reply.flow > flow || reply.gap != gap {
                self.reject(format!(
                    "requested flow {} and gap mode {}, but the scenario has {flow} and {}; apply the \
                     BatchOptions, or set flow and gap in [[publishers]]",
                    reply.flow,
                    reply.gap.as_str(),
                    gap.as_str()
                ));
            }
        }
        let (now, operation, sequence) = (world.now(), reply.operation, reply.sequence);
        emit(world, batch.observed.lost_before(operation, sequence, now));
        let mut intended = now;
        if let Some(index) = batch.position(payload).filter(|_| operation.stores()) {
            intended = batch.unsent[index].1;
            // Earlier messages were lost in the buffer of a connection that broke.
            batch.unsent.drain(..=index);
        }
        if matches!(operation, Operation::Commit | Operation::CommitEob) {
            emit(world, batch.observed.unblock());
        }
        let bytes = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        world.tell(
            now,
            batch.observed.send(operation, sequence, bytes, intended),
        );
        if !batch.ended {
            batch.sent.set(batch.observed.sent());
        }
    }

    fn received(&self, message: &wire::Message, world: &impl ClientContext) {
        let Parsed::Fast(FastReply { batch_id: id, .. }) = reply::parse(message.subject.as_str())
        else {
            return;
        };
        let mut batches = self.batches.borrow_mut();
        if let Some(batch) = batches
            .values_mut()
            .find(|batch| !batch.ended && batch.has_id(id))
            && let Ok(frame) = read_control_frame(message)
        {
            if let ControlFrame::PubAck(ack) = frame {
                batch
                    .counted
                    .get_or_insert_with(|| ack.count.unwrap_or_default());
            }
            batch.last_input = world.now();
            world.tell(world.now(), batch.observed.receive(frame));
            self.replied.notify_waiters();
        }
    }

    /// Publishes one batch from `source`, and keeps its highest sent sequence in `sent`.
    pub(crate) async fn publish(
        &self,
        connection: Client,
        settings: BatchSettings,
        sent: Rc<Cell<BatchSequence>>,
        world: &impl Timed,
        source: &mut impl Source,
    ) -> BatchEnd {
        let BatchSettings {
            batch: number,
            publisher,
        } = settings;
        let options = BatchOptions {
            flow: publisher.flow,
            outstanding_acks: publisher.outstanding_acks,
            gap: publisher.gap,
            ack_timeout: Duration::from_nanos(publisher.ack_timeout.as_nanos()),
        };
        let batch = Batch {
            options,
            observed: ObservedBatch::new(number, options.gap, options.outstanding_acks),
            id: None,
            unsent: VecDeque::new(),
            sent,
            offered: 0,
            counted: None,
            last_input: world.now(),
            ended: false,
        };
        if self.batches.borrow().len() == MAX_BATCHES {
            self.batches.borrow_mut().pop_first();
        }
        self.batches.borrow_mut().insert(number, batch);
        let result = self.drive(connection, options, world, source).await;
        let returned = world.now();
        world.until(returned + SETTLE).await;
        if let Ok(Some(count)) = result {
            self.check_commit(world.now(), count);
        }
        let end = self.current(|batch| batch.end(&result, returned));
        let BatchEnd {
            outcome,
            code,
            acknowledged,
            ..
        } = end;
        world.tell(
            world.now(),
            Event::BatchEnded {
                batch: number,
                outcome,
                code,
                acknowledged,
            },
        );
        end
    }

    /// Makes the application's calls. Returns the committed count, or `None` for an abandoned batch.
    async fn drive(
        &self,
        connection: Client,
        options: BatchOptions,
        world: &impl Timed,
        source: &mut impl Source,
    ) -> Result<Option<u64>, Error> {
        let session = self.session.borrow().clone();
        let opening = match (&self.publisher.0, &session) {
            (Kind::Client(open), _) => open.open(connection, options),
            (Kind::Url(_), Some(session)) => session.open(connection, options),
            (Kind::Url(_), None) => return Err("not connected".into()),
        };
        let mut calls = self.call(world, opening).await?;
        let offer = |message: Message, intended| {
            self.current(|batch| {
                batch.offered += 1;
                batch.unsent.push_back((message.payload.clone(), intended));
            });
            message
        };
        let last = loop {
            match source.next(
                world.now(),
                self.current(|batch| batch.observed.acknowledged()),
            ) {
                Next::Offer(message, intended) => {
                    self.call(world, calls.add(offer(message, intended)))
                        .await?;
                }
                Next::Wait(until) => world.until(until).await,
                Next::Commit(message, intended) => break Some(offer(message, intended)),
                Next::CommitEob => break None,
                Next::Abandon => return Ok(None),
            }
        };
        self.call(world, calls.commit(last)).await.map(Some)
    }

    /// Runs a call, and reports the publisher as blocked while it waits.
    async fn call<T>(&self, world: &impl Timed, call: Call<'_, T>) -> Result<T, Error> {
        self.current(|batch| batch.last_input = world.now());
        let watch = async {
            loop {
                world.until(world.now() + SETTLE).await;
                self.current(|batch| emit(world, batch.observed.block()));
                // The wait for the first reply may turn into a wait for the window.
                self.replied.notified().await;
            }
        };
        let value = tokio::select! {
            biased;
            result = call => result?,
            never = watch => never,
        };
        self.current(|batch| emit(world, batch.observed.unblock()));
        Ok(value)
    }

    fn current<T>(&self, action: impl FnOnce(&mut Batch) -> T) -> T {
        let mut batches = self.batches.borrow_mut();
        action(
            batches
                .values_mut()
                .next_back()
                .expect("calls are made within a batch"),
        )
    }
}

impl Batch {
    fn has_id(&self, id: &str) -> bool {
        self.id.as_deref() == Some(id)
    }

    fn position(&self, payload: &Bytes) -> Option<usize> {
        self.unsent
            .iter()
            .position(|(offered, _)| offered == payload)
    }

    /// Classifies the result of the last call, which returned at `returned`.
    fn end(&mut self, result: &Result<Option<u64>, Error>, returned: Time) -> BatchEnd {
        self.ended = true;
        let (outcome, code) = match result {
            Ok(Some(_)) => (Outcome::Committed, 0),
            Ok(None) => (Outcome::Abandoned, 0),
            // No reply prompted the error, so a timer did.
            Err(_) if self.last_input < returned => (Outcome::TimedOut, 0),
            Err(_) => self.observed.failure().unwrap_or((Outcome::ClientError, 0)),
        };
        BatchEnd {
            outcome,
            code,
            acknowledged: match result {
                Ok(Some(count)) => BatchSequence(*count),
                Ok(None) | Err(_) => self.observed.acknowledged(),
            },
            detail: result
                .as_ref()
                .err()
                .map(ToString::to_string)
                .unwrap_or_default(),
        }
    }
}

fn emit(world: &impl ClientContext, events: impl IntoIterator<Item = Event>) {
    for event in events {
        world.tell(world.now(), event);
    }
}
