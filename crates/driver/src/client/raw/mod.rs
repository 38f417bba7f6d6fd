//! A connection of our own, for publishers that send much: the client protocol over TCP, and no more of it
//! than a batch needs.
//!
//! In async-nats each message crosses a channel to the task of its connection, and that takes most of what
//! a publisher costs (`cargo bench --bench live_cost`). Here a publisher writes its message straight into
//! the buffer that the socket is written from. Without TLS, nkeys and credentials files: who needs them
//! goes by async-nats. Publishers may share a cable; all of it stays on one thread.
//!
//! `keeper` reads and writes the socket, and finds another server when one is gone; `greeting` gets in.

mod driver;
mod handshake;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use async_nats::HeaderMap;
use bytes::{BufMut as _, BytesMut};
use tokio::sync::Notify;

pub use driver::{ConnectionDriver, ConnectionEvent};
pub use handshake::{Dial, pause_before};

use super::port::{Place, Port, control_frame};
use super::{CONNECTION_CAPACITY, Message};
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::nats::header::{HeaderBlock, Headers};
use tidegate_model::nats::reply::ReplyPrefix;
use tidegate_model::nats::wire::{self, Token};

/// With so much waiting for the socket, publishers let it be written: larger writes are not cheaper, and
/// leave the cache of the core.
const LADEN_BYTES: usize = 48 << 10;
/// With so much waiting, they wait. It is more than most windows hold, so that waiting for the connection
/// is hardly ever mistaken for waiting for an ack.
const FULL_BYTES: usize = 32 << 20;

/// A connection of our own. Clones are of the same.
#[derive(Clone)]
pub struct RawConnection(Rc<State>);

struct State {
    /// What inboxes of this connection begin with.
    inboxes_begin: String,
    /// Inboxes by the number of their subscription.
    inboxes: RefCell<BTreeMap<u64, Rc<Inbox>>>,
    next_inbox: Cell<u64>,
    /// Whole frames that wait for the socket.
    out: RefCell<BytesMut>,
    /// The keeper, while it has nothing to write.
    idle_keeper: Cell<Option<Waker>>,
    /// The socket has a part of what was `out`.
    is_writing: Cell<bool>,
    is_up: Cell<bool>,
    /// Something was sent or heard since the keeper looked last.
    is_busy: Cell<bool>,
    max_payload: Cell<usize>,
    /// Told whenever all of a portion is written, and when the connection is lost.
    written: Notify,
}

/// What came for one batch.
struct Inbox {
    subject: String,
    frames: RefCell<VecDeque<Result<ControlFrame, String>>>,
    /// Who waits for it.
    waiting: Cell<Option<Waker>>,
}

impl RawConnection {
    fn new(inboxes_begin: String, max_payload: usize) -> Self {
        Self(Rc::new(State {
            inboxes_begin,
            inboxes: RefCell::default(),
            next_inbox: Cell::new(1),
            out: RefCell::default(),
            idle_keeper: Cell::default(),
            is_writing: Cell::new(false),
            is_up: Cell::new(true),
            is_busy: Cell::new(false),
            max_payload: Cell::new(max_payload),
            written: Notify::new(),
        }))
    }

    /// An inbox that no other batch has.
    pub(super) fn new_inbox(&self) -> String {
        let number = self.0.next_inbox.get();
        self.0.next_inbox.set(number + 1);
        format!("{}-{number}", self.0.inboxes_begin)
    }

    /// Listens on an inbox, for a batch whose reply subjects begin with `prefix`.
    pub(super) fn port(&self, inbox: &str, prefix: ReplyPrefix) -> RawPort {
        let state = &self.0;
        let subscription = state.next_inbox.get();
        state.next_inbox.set(subscription + 1);
        let inbox = Rc::new(Inbox {
            subject: format!("{inbox}.>"),
            frames: RefCell::default(),
            waiting: Cell::default(),
        });
        state.put(|out| subscribe(out, &inbox.subject, subscription));
        let shared = Rc::clone(&inbox);
        state.inboxes.borrow_mut().insert(subscription, shared);
        RawPort {
            raw: self.clone(),
            subscription,
            inbox,
            prefix,
            reply: String::new(),
        }
    }

    /// Ends when the socket has all that was sent, or the connection is lost.
    pub async fn flushed(&self) {
        loop {
            let written = self.0.written.notified();
            let is_done = self.0.out.borrow().is_empty() && !self.0.is_writing.get();
            if is_done || !self.0.is_up.get() {
                return;
            }
            written.await;
        }
    }
}

impl State {
    /// Writes something to go out.
    fn put(&self, write: impl FnOnce(&mut BytesMut)) {
        write(&mut self.out.borrow_mut());
        self.is_busy.set(true);
        if let Some(keeper) = self.idle_keeper.take() {
            keeper.wake();
        }
    }

    fn publish(&self, message: &Message, reply: &str) -> Result<(), String> {
        let subject = message.subject.as_str();
        if !Token::is_valid(subject) {
            return Err(format!("{subject:?} is no subject"));
        }
        let header = message.headers.as_ref().filter(|lines| !lines.is_empty());
        let header = header.map(header_block);
        let bytes = header.as_ref().map_or(0, Vec::len) + message.payload.len();
        let most = self.max_payload.get();
        if bytes > most {
            return Err(format!("{bytes} bytes are above max_payload, {most}"));
        }
        let subjects = (subject.as_bytes(), Some(reply.as_bytes()));
        self.put(|out| wire::put_publish(out, subjects, header.as_deref(), &message.payload));
        Ok(())
    }

    /// Takes in a message of the server.
    fn deliver(&self, message: &wire::Message) {
        let subscription = message.subscription.as_str().parse().ok();
        let inboxes = self.inboxes.borrow();
        let Some(inbox) = subscription.and_then(|number: u64| inboxes.get(&number)) else {
            return;
        };
        let mut frames = inbox.frames.borrow_mut();
        // As async-nats does with a slow consumer.
        if frames.len() < CONNECTION_CAPACITY {
            frames.push_back(read(message));
        }
        if let Some(waiting) = inbox.waiting.take() {
            waiting.wake();
        }
    }

    /// On a new connection the subscriptions come first, then what the last one had not begun to send, then what
    /// has waited meanwhile.
    fn begin_again(&self, unsent: BytesMut) {
        let mut out = self.out.borrow_mut();
        let waiting = out.split();
        for (number, inbox) in &*self.inboxes.borrow() {
            subscribe(&mut out, &inbox.subject, *number);
        }
        out.unsplit(unsent);
        out.unsplit(waiting);
    }

    fn is_full(&self) -> bool {
        self.out.borrow().len() >= FULL_BYTES
    }
}

fn subscribe(out: &mut BytesMut, subject: &str, subscription: u64) {
    for part in ["SUB ", subject, " "] {
        out.put_slice(part.as_bytes());
    }
    wire::put_decimal(out, subscription);
    out.put_slice(b"\r\n");
}

fn header_block(lines: &HeaderMap) -> Vec<u8> {
    let lines = lines.iter().flat_map(|(name, values)| {
        let values = values.iter();
        values.map(move |value| (name.to_string(), value.to_string()))
    });
    let mut block = Vec::new();
    Headers::new(lines.collect()).write_to(&mut block);
    block
}

fn read(message: &wire::Message) -> Result<ControlFrame, String> {
    let block = message.header.as_deref().map(HeaderBlock::parse);
    let block = block.transpose().map_err(|error| error.to_string())?;
    let status = block.and_then(|block| block.status);
    control_frame(status.map(|status| status.code), &message.payload)
}

/// The inbox of one batch on a [`RawConnection`].
pub struct RawPort {
    raw: RawConnection,
    subscription: u64,
    inbox: Rc<Inbox>,
    prefix: ReplyPrefix,
    reply: String,
}

impl Port for RawPort {
    fn send_now(&mut self, message: &Message, place: Place) -> Option<Result<(), String>> {
        let state = &self.raw.0;
        if state.is_full() {
            return None;
        }
        self.prefix
            .write(place.sequence, place.operation, &mut self.reply);
        Some(state.publish(message, &self.reply))
    }

    async fn send(&mut self, message: Message, place: Place) -> Result<(), String> {
        loop {
            if let Some(taken) = self.send_now(&message, place) {
                return taken;
            }
            self.raw.0.written.notified().await;
        }
    }

    async fn frame(&mut self) -> Result<ControlFrame, String> {
        poll_fn(|context| self.poll_frame(context)).await
    }

    fn frame_now(&mut self) -> Option<Result<ControlFrame, String>> {
        self.inbox.frames.borrow_mut().pop_front()
    }

    /// Not where the socket has no room, so that the keeper could do nothing with the thread.
    fn is_laden(&self) -> bool {
        let state = &self.raw.0;
        state.out.borrow().len() >= LADEN_BYTES && !state.is_writing.get()
    }
}

impl RawPort {
    fn poll_frame(&mut self, context: &Context<'_>) -> Poll<Result<ControlFrame, String>> {
        if let Some(frame) = self.frame_now() {
            return Poll::Ready(frame);
        }
        self.inbox.waiting.set(Some(context.waker().clone()));
        Poll::Pending
    }
}

impl Drop for RawPort {
    fn drop(&mut self) {
        let state = &self.raw.0;
        state.inboxes.borrow_mut().remove(&self.subscription);
        state.put(|out| {
            out.put_slice(b"UNSUB ");
            wire::put_decimal(out, self.subscription);
            out.put_slice(b"\r\n");
        });
    }
}
