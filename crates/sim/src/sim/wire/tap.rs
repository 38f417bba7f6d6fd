//! Decodes the traffic on a publisher's sockets without affecting it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::hook::{self, Connecting, Installed, Listener, Network, Stream};
use tokio::io::ReadBuf;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use tidegate_driver::client::{CustomClient, Publisher, TappedFrame};
use tidegate_model::nats::wire::{ClientFrame, Decoder, Limits, ServerFrame};

/// The instances of a user's publisher. While this exists, it wraps the thread's simulated network.
pub(super) struct Taps {
    publisher: Publisher,
    pub(super) clients: BTreeMap<IpAddr, Rc<CustomClient>>,
    network: Rc<TappedNetwork>,
    _installed: Installed,
}

/// One instance and its traffic.
pub(super) struct Tap {
    pub(super) client: Rc<CustomClient>,
    pub(super) frames: UnboundedReceiver<TappedFrame>,
}

impl Taps {
    /// Wraps the network of the substrate, which must outlive the result.
    pub(super) fn install(publisher: &Publisher) -> Self {
        let network = Rc::new(TappedNetwork {
            inner: hook::network().expect("a substrate installs its network"),
            hosts: RefCell::default(),
        });
        Self {
            publisher: publisher.clone(),
            clients: BTreeMap::new(),
            _installed: hook::install(Rc::clone(&network) as _),
            network,
        }
    }

    /// Creates the instance for `host`.
    pub(super) fn attach(&mut self, host: IpAddr) -> Tap {
        let (sender, frames) = unbounded_channel();
        self.network.hosts.borrow_mut().insert(host, sender);
        let client = Rc::new(CustomClient::new(self.publisher.clone()));
        self.clients.insert(host, Rc::clone(&client));
        Tap { client, frames }
    }

    /// Why the run says nothing about the publisher, if so.
    pub(super) fn misuse(&self) -> Option<&str> {
        if self.clients.is_empty() {
            return Some("the scenario has no fast publisher to replace; remove its `client` key");
        }
        self.clients.values().find_map(|client| client.misuse())
    }
}

struct TappedNetwork {
    inner: Rc<dyn Network>,
    hosts: RefCell<BTreeMap<IpAddr, UnboundedSender<TappedFrame>>>,
}

impl Network for TappedNetwork {
    fn connect(&self, local: Option<SocketAddr>, remote: SocketAddr) -> Connecting {
        let connecting = self.inner.connect(local, remote);
        let frames = hook::current_host().and_then(|host| self.hosts.borrow().get(&host).cloned());
        let Some(frames) = frames else {
            return connecting;
        };
        Box::pin(async move {
            Ok(Arc::new(TappedStream {
                inner: connecting.await?,
                sent: Mutex::new(Decoder::new(Limits::default())),
                received: Mutex::new(Decoder::new(Limits::default())),
                frames,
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
    sent: Mutex<Decoder<ClientFrame>>,
    received: Mutex<Decoder<ServerFrame>>,
    /// Sending fails only after the publisher has finished, when its frames no longer matter.
    frames: UnboundedSender<TappedFrame>,
}

impl Stream for TappedStream {
    fn poll_read(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(self.inner.poll_read(context, buffer))?;
        let mut decoder = self.received.lock().unwrap_or_else(PoisonError::into_inner);
        decoder.push(&buffer.filled()[before..]);
        while let Ok(Some(frame)) = decoder.next_frame() {
            if let ServerFrame::Message(message) = frame {
                let _ = self.frames.send(TappedFrame::Received(message));
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write(
        &self,
        context: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(self.inner.poll_write(context, buffers))?;
        let mut decoder = self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        let mut left = written;
        for buffer in buffers {
            let taken = left.min(buffer.len());
            decoder.push(&buffer[..taken]);
            left -= taken;
        }
        while let Ok(Some(frame)) = decoder.next_frame() {
            if let ClientFrame::Publish(publish) = frame {
                let _ = self.frames.send(TappedFrame::Sent(publish));
            }
        }
        Poll::Ready(Ok(written))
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
