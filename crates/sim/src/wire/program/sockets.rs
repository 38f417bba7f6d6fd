//! The connections of one process on the simulated network, as streams of NATS frames.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::hook::{self, Connecting, Stream};
use tokio::io::ReadBuf;

use crate::program::SocketId;
use crate::wire::{PORT, SERVER};
use tidegate_model::nats::wire::{ClientFrame, Decoder, Limits, ServerFrame, WireError};

const READ_BYTES: usize = 4 << 10;
/// The largest `max_payload` of nats-server. The modelled server applies its own limit.
const MAX_PAYLOAD_BYTES: usize = 64 << 20;

/// An event on a connection.
pub(super) enum Arrival {
    Opened,
    Frame(ServerFrame),
    Ended,
    Reset,
    Invalid(WireError),
}

#[derive(Default)]
pub(super) struct Sockets(BTreeMap<SocketId, Socket>);

struct Socket {
    link: Link,
    from_server: Decoder<ServerFrame>,
    from_client: Decoder<ClientFrame>,
    unsent: BytesMut,
    /// The process has ended its side, and the server has yet to be sent that.
    needs_shutdown: bool,
    is_closing: bool,
}

enum Link {
    Dialling(Connecting),
    Open(Arc<dyn Stream>),
}

impl Sockets {
    pub(super) fn dial(&mut self, id: SocketId) -> Result<(), String> {
        let network = hook::network().expect("a substrate installs its network");
        let limits = Limits {
            payload_bytes: MAX_PAYLOAD_BYTES,
            ..Limits::default()
        };
        let socket = Socket {
            link: Link::Dialling(network.connect(None, (SERVER, PORT).into())),
            from_server: Decoder::new(limits),
            from_client: Decoder::new(limits),
            unsent: BytesMut::new(),
            needs_shutdown: false,
            is_closing: false,
        };
        match self.0.insert(id, socket) {
            None => Ok(()),
            Some(_) => Err(format!(
                "the command broke the lockstep protocol: it dialled connection {id} twice"
            )),
        }
    }

    /// The frames that these bytes complete. Those for a connection that has ended are lost.
    pub(super) fn decode(
        &mut self,
        id: SocketId,
        bytes: &[u8],
    ) -> Result<Vec<ClientFrame>, String> {
        let Some(socket) = self.0.get_mut(&id) else {
            return Ok(Vec::new());
        };
        socket.from_client.push(bytes);
        std::iter::from_fn(|| socket.from_client.next_frame().transpose())
            .collect::<Result<_, _>>()
            .map_err(|error| format!("the command broke the NATS protocol: {error}"))
    }

    /// Queues a frame, which the next poll writes.
    pub(super) fn send(&mut self, id: SocketId, frame: &ClientFrame) {
        if let Some(socket) = self.0.get_mut(&id) {
            frame.encode(&mut socket.unsent);
        }
    }

    pub(super) fn shut_down(&mut self, id: SocketId) {
        if let Some(socket) = self.0.get_mut(&id) {
            socket.needs_shutdown = true;
        }
    }

    pub(super) fn close(&mut self, id: SocketId) {
        if let Some(socket) = self.0.get_mut(&id) {
            socket.is_closing = true;
        }
    }

    /// Writes what is queued, and returns the next event on a connection that the process has not closed.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<(SocketId, Arrival)> {
        self.0.retain(|_, socket| {
            let is_flushed = socket.flush(context);
            // Closing with unread data would reset the connection.
            while socket.is_closing
                && matches!(socket.poll(context), Poll::Ready(Arrival::Frame(_)))
            {}
            !(socket.is_closing && is_flushed)
        });
        let mut open = self.0.iter_mut().filter(|(_, socket)| !socket.is_closing);
        let next = open.find_map(|(id, socket)| match socket.poll(context) {
            Poll::Ready(arrival) => Some((*id, arrival)),
            Poll::Pending => None,
        });
        if let Some((id, Arrival::Ended | Arrival::Reset)) = next {
            self.0.remove(&id);
        }
        next.map_or(Poll::Pending, Poll::Ready)
    }

    /// Closes every connection once its bytes are sent, as the exit of a process does.
    pub(super) fn poll_close_all(&mut self, context: &mut Context<'_>) -> Poll<()> {
        for socket in self.0.values_mut() {
            socket.is_closing = true;
        }
        let _ = self.poll(context);
        if self.0.is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

impl Socket {
    /// Returns whether nothing more can be written.
    fn flush(&mut self, context: &mut Context<'_>) -> bool {
        while let Link::Open(stream) = &self.link
            && !self.unsent.is_empty()
        {
            match stream.poll_write(context, &[IoSlice::new(&self.unsent)]) {
                Poll::Ready(Ok(written)) => self.unsent.advance(written),
                // The next read reports it.
                Poll::Ready(Err(_)) => self.unsent.clear(),
                Poll::Pending => return false,
            }
        }
        if let Link::Open(stream) = &self.link
            && self.needs_shutdown
        {
            // The next read reports an error.
            self.needs_shutdown = stream.poll_shutdown(context).is_pending();
        }
        true
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Arrival> {
        let stream = match &mut self.link {
            Link::Open(stream) => stream,
            Link::Dialling(connecting) => {
                let Ok(stream) = ready!(connecting.as_mut().poll(context)) else {
                    return Poll::Ready(Arrival::Reset);
                };
                self.link = Link::Open(stream);
                return Poll::Ready(Arrival::Opened);
            }
        };
        loop {
            if let Some(frame) = self.from_server.next_frame().transpose() {
                return Poll::Ready(frame.map_or_else(Arrival::Invalid, Arrival::Frame));
            }
            let mut bytes = [0; READ_BYTES];
            let mut buffer = ReadBuf::new(&mut bytes);
            match ready!(stream.poll_read(context, &mut buffer)) {
                Err(_) => return Poll::Ready(Arrival::Reset),
                Ok(()) if buffer.filled().is_empty() => return Poll::Ready(Arrival::Ended),
                Ok(()) => self.from_server.push(buffer.filled()),
            }
        }
    }
}
