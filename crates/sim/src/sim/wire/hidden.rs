//! Reads the gaps and error codes that jetstream-extra hides from the bytes that its socket receives.
//!
//! The tap is passive, so it changes neither traffic nor timing. The nth gap or flow error that the
//! crate reports for a batch is the nth one received.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::hook::{self, Connecting, Installed, Listener, Network, Stream};
use tokio::io::ReadBuf;

use super::publisher::Batches;
use tidegate_core::machine::Time;
use tidegate_driver::client::read_control_frame;
use tidegate_driver::watch::Observers;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::event::{BatchNumber, Event, Observer, Outcome};
use tidegate_model::nats::BatchSequence;
use tidegate_model::nats::reply::{Parsed, parse};
use tidegate_model::nats::wire::{Decoder, Limits, ServerFrame};
use tidegate_scenario::{ClientKind, Settings};

/// A batch ID and a reply that reports a failure.
type Failure = (String, ControlFrame);

/// Completes the crate's events on their way to the observers.
pub(super) struct HiddenValues<'a> {
    pub(super) observers: Observers<'a>,
    /// `None` if no publisher uses the crate.
    installed: Option<Installed>,
    failures: Receiver<Failure>,
    numbers: Rc<RefCell<Batches>>,
    batches: BTreeMap<BatchNumber, Received>,
    /// Events lag behind the sockets, so later batches than this may already have replies.
    started: Option<BatchNumber>,
}

#[derive(Default)]
struct Received {
    /// Gaps and flow errors that the client has not reported yet.
    unreported: VecDeque<ControlFrame>,
    /// The code of the latest reported flow error, and of the first refusal and status.
    error: Option<u16>,
    refusal: Option<u16>,
    status: Option<u16>,
}

impl<'a> HiddenValues<'a> {
    /// Taps the connections that this thread opens from now on. Drop it before the substrate.
    pub(super) fn new(
        settings: &Settings,
        numbers: &Rc<RefCell<Batches>>,
        observers: Observers<'a>,
    ) -> Self {
        let (sender, failures) = channel();
        let mut groups = settings.publishers.iter();
        let is_needed = groups.any(|group| group.client == ClientKind::JetstreamExtra);
        let network = hook::network().filter(|_| is_needed);
        Self {
            observers,
            installed: network.map(|inner| hook::install(Rc::new(TappedNetwork { inner, sender }))),
            failures,
            numbers: Rc::clone(numbers),
            batches: BTreeMap::new(),
            started: None,
        }
    }

    fn received(&mut self, batch: BatchNumber) -> Option<&mut Received> {
        for (id, frame) in self.failures.try_iter() {
            let batch = self.numbers.borrow_mut().number_of(&id);
            if Some(batch) <= self.started && !self.batches.contains_key(&batch) {
                continue;
            }
            let received = self.batches.entry(batch).or_default();
            match frame {
                ControlFrame::Refused(code) => received.refusal = received.refusal.or(Some(code)),
                ControlFrame::Status(code) => received.status = received.status.or(Some(code)),
                _ => received.unreported.push_back(frame),
            }
        }
        self.batches.get_mut(&batch)
    }

    /// The event with its zeros filled in, if it has any.
    fn complete(&mut self, event: &Event) -> Option<Event> {
        const HIDDEN: BatchSequence = BatchSequence(0);
        match *event {
            Event::BatchStarted { batch, .. } => {
                self.started = Some(batch);
                self.batches.entry(batch).or_default();
                None
            }
            Event::GapSeen {
                batch,
                received: HIDDEN,
                ..
            }
            | Event::ErrorSeen {
                batch,
                sequence: HIDDEN,
                ..
            } => {
                let received = self.received(batch)?;
                let frame = received.unreported.pop_front()?;
                if let ControlFrame::Error { code, .. } = frame {
                    received.error = Some(code);
                }
                Some(Event::seen(batch, frame))
            }
            Event::RefusalSeen { batch, code: 0 } => {
                let received = self.received(batch)?;
                let code = received.refusal.or(received.status)?;
                Some(Event::RefusalSeen { batch, code })
            }
            Event::BatchEnded {
                batch,
                outcome,
                code,
                acknowledged,
            } => {
                self.received(batch)?;
                let received = self.batches.remove(&batch)?;
                let code = match (outcome, code) {
                    (Outcome::EndedByServer, 0) => received.error,
                    (Outcome::Refused, 0) => received.refusal.or(received.status),
                    (Outcome::ClientError, 0) => received.status,
                    _ => None,
                }?;
                Some(Event::BatchEnded {
                    batch,
                    outcome,
                    code,
                    acknowledged,
                })
            }
            _ => None,
        }
    }
}

impl Observer for HiddenValues<'_> {
    fn see(&mut self, at: Time, event: &Event) {
        if self.installed.is_some()
            && let Some(completed) = self.complete(event)
        {
            self.observers.see_completed(at, event, &completed);
        } else {
            self.observers.see(at, event);
        }
    }
}

struct TappedNetwork {
    inner: Rc<dyn Network>,
    sender: Sender<Failure>,
}

impl Network for TappedNetwork {
    fn connect(&self, local: Option<SocketAddr>, remote: SocketAddr) -> Connecting {
        let (connecting, sender) = (self.inner.connect(local, remote), self.sender.clone());
        Box::pin(async move {
            let inner = connecting.await?;
            let decoder = Mutex::new(Decoder::new(Limits::default()));
            Ok(Arc::new(TappedStream {
                inner,
                decoder,
                sender,
            }) as Arc<dyn Stream>)
        })
    }

    fn listen(&self, local: SocketAddr, backlog: u32) -> io::Result<Arc<dyn Listener>> {
        self.inner.listen(local, backlog)
    }

    fn resolve(&self, name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.inner.resolve(name, port)
    }

    fn choose(&self, options: u32) -> u32 {
        self.inner.choose(options)
    }
}

#[derive(Debug)]
struct TappedStream {
    inner: Arc<dyn Stream>,
    decoder: Mutex<Decoder<ServerFrame>>,
    sender: Sender<Failure>,
}

impl Stream for TappedStream {
    fn poll_read(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(self.inner.poll_read(context, buffer))?;
        let mut decoder = self.decoder.lock().unwrap_or_else(PoisonError::into_inner);
        decoder.push(&buffer.filled()[before..]);
        while let Ok(Some(frame)) = decoder.next_frame() {
            if let ServerFrame::Message(message) = frame
                && !message.payload.starts_with(br#"{"type":"ack""#)
                && let Parsed::Fast(request) = parse(message.subject.as_str())
                && let Ok(reply) = read_control_frame(&message)
                && !matches!(reply, ControlFrame::Ack(_) | ControlFrame::PubAck(_))
            {
                // The receiver is gone once the run has ended.
                let _ = self.sender.send((request.batch_id.to_owned(), reply));
            }
        }
        Poll::Ready(Ok(()))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.inner.peer_addr()
    }

    fn poll_peek(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>> {
        self.inner.poll_peek(context, buffer)
    }

    fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner.poll_read_ready(context)
    }

    fn poll_write(
        &self,
        context: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.inner.poll_write(context, buffers)
    }

    fn poll_write_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner.poll_write_ready(context)
    }

    fn poll_shutdown(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner.poll_shutdown(context)
    }

    fn set_reset_on_close(&self, reset: bool) -> io::Result<()> {
        self.inner.set_reset_on_close(reset)
    }
}
