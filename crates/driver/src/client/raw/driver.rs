//! Keeps a cable: reads and writes its socket, answers pings, and finds another server when one is gone.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, Cursor};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{BufMut as _, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::handshake::{Dial, Greeted, READ_BYTES};
use super::{RawConnection, State};
use tidegate_model::nats::wire::{ClientFrame, Decoder, Limits, ServerFrame};

/// Where nothing is sent or heard for so long the server is pinged, and given up when so many pings are not
/// answered, as by async-nats.
const PING_INTERVAL: Duration = Duration::from_secs(60);
const PINGS_MOST: u32 = 2;
/// A buffer that has grown beyond this is given back when it is written.
const BUFFER_KEPT_BYTES: usize = 256 << 10;

/// What becomes of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConnectionEvent<'a> {
    /// It is up again.
    Up,
    /// It is lost, and what its socket had taken may be lost with it.
    Lost,
    /// The server complains, in these words.
    Complaint(&'a str),
}

/// Whoever has this keeps the cable up, by running [`ConnectionDriver::keep`].
pub struct ConnectionDriver {
    raw: RawConnection,
    dial: Dial,
    greeted: Greeted,
}

impl ConnectionDriver {
    /// Opens a cable. What inboxes on it begin with is to be nobody else's.
    ///
    /// # Errors
    /// No server lets us in like this: the last one's reason.
    pub async fn open(mut dial: Dial, inboxes_begin: String) -> io::Result<Self> {
        let greeted = dial.first().await?;
        Ok(Self {
            raw: RawConnection::new(inboxes_begin, greeted.info.max_payload),
            dial,
            greeted,
        })
    }

    /// The cable, for publishers.
    pub fn connection(&self) -> RawConnection {
        self.raw.clone()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `connection`"]
    pub fn cable(&self) -> RawConnection {
        self.connection()
    }

    /// Version of the server, as it says.
    pub fn server_version(&self) -> &str {
        &self.greeted.info.version
    }

    /// Keeps the cable up for as long as this is run.
    pub async fn keep(self) -> Infallible {
        let Self {
            raw,
            mut dial,
            mut greeted,
        } = self;
        let state = &*raw.0;
        loop {
            let mut portion = Cursor::default();
            // The socket is closed with it: there may be thousands that dial.
            let Err(_) = serve(state, greeted, &mut portion, &dial).await;
            state.is_up.set(false);
            state.is_writing.set(false);
            state.written.notify_waiters();
            (dial.hear)(ConnectionEvent::Lost);
            greeted = dial.again().await;
            state.max_payload.set(greeted.info.max_payload);
            state.begin_again(untouched(portion));
            state.is_up.set(true);
            (dial.hear)(ConnectionEvent::Up);
        }
    }
}

/// The frames of a portion of which the socket, which stands at its position, has taken nothing.
fn untouched(portion: Cursor<BytesMut>) -> BytesMut {
    let (all, taken) = (portion.get_ref().len() as u64, portion.position());
    // They are of our own making.
    let limits = Limits {
        payload_bytes: usize::MAX,
        ..Limits::default()
    };
    let mut decoder = Decoder::<ClientFrame>::new(limits);
    *decoder.buffer() = portion.into_inner();
    while all - (decoder.buffer().len() as u64) < taken {
        if !matches!(decoder.next_frame(), Ok(Some(_))) {
            break;
        }
    }
    std::mem::take(decoder.buffer())
}

/// Serves one connection until it is lost; `portion` is then what was being written.
async fn serve(
    state: &State,
    greeted: Greeted,
    portion: &mut Cursor<BytesMut>,
    dial: &Dial,
) -> io::Result<Infallible> {
    let Greeted {
        mut socket,
        mut decoder,
        ..
    } = greeted;
    let (mut reader, mut writer) = socket.split();
    let unanswered = Cell::new(0);
    let reading = async {
        loop {
            // Some may have come behind the greeting.
            while let Some(frame) = decoder.next_frame().map_err(io::Error::other)? {
                state.is_busy.set(true);
                match frame {
                    ServerFrame::Message(message) => state.deliver(&message),
                    ServerFrame::Ping => state.put(|out| out.put_slice(b"PONG\r\n")),
                    ServerFrame::Pong => unanswered.set(0),
                    ServerFrame::Error(text) => {
                        (dial.hear)(ConnectionEvent::Complaint(text.as_str()))
                    }
                    ServerFrame::Info(_) | ServerFrame::Ok => {}
                }
            }
            let buffer = decoder.buffer();
            buffer.reserve(READ_BYTES);
            if reader.read_buf(buffer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    };
    let writing = async {
        loop {
            poll_fn(|context| state.poll_out(context, portion.get_mut())).await;
            writer.write_all_buf(portion).await?;
            state.is_writing.set(false);
            state.written.notify_waiters();
            portion.set_position(0);
            portion.get_mut().clear();
            if portion.get_ref().capacity() > BUFFER_KEPT_BYTES {
                *portion.get_mut() = BytesMut::new();
            }
        }
    };
    let pinging = async {
        loop {
            tokio::time::sleep(PING_INTERVAL).await;
            match Pulse::of(state.is_busy.replace(false), unanswered.get()) {
                Pulse::Beats => {}
                Pulse::Ask => {
                    unanswered.set(unanswered.get() + 1);
                    state.put(|out| out.put_slice(b"PING\r\n"));
                    state.is_busy.set(false);
                }
                Pulse::Gone => return Err(io::ErrorKind::TimedOut.into()),
            }
        }
    };
    tokio::select! {
        biased;
        lost = reading => lost,
        lost = writing => lost,
        lost = pinging => lost,
    }
}

/// Whether the server is taken to be there.
#[derive(PartialEq, Eq, Debug)]
enum Pulse {
    /// Something was sent or heard of late.
    Beats,
    /// Nobody knows: it is to be pinged.
    Ask,
    /// It has answered no ping.
    Gone,
}

impl Pulse {
    const fn of(is_busy: bool, unanswered: u32) -> Self {
        match (is_busy, unanswered) {
            (true, _) => Self::Beats,
            (false, PINGS_MOST..) => Self::Gone,
            (false, _) => Self::Ask,
        }
    }
}

impl State {
    /// Takes what waits to go out, for an empty buffer.
    fn poll_out(&self, context: &Context<'_>, going: &mut BytesMut) -> Poll<()> {
        let mut out = self.out.borrow_mut();
        if out.is_empty() {
            self.idle_keeper.set(Some(context.waker().clone()));
            return Poll::Pending;
        }
        std::mem::swap(&mut *out, going);
        self.is_writing.set(true);
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_given_up_when_it_is_silent_and_answers_no_ping() {
        assert_eq!(Pulse::of(false, 0), Pulse::Ask);
        assert_eq!(Pulse::of(false, PINGS_MOST - 1), Pulse::Ask);
        assert_eq!(Pulse::of(false, PINGS_MOST), Pulse::Gone);
        assert_eq!(Pulse::of(true, PINGS_MOST), Pulse::Beats);
    }

    #[test]
    fn frames_that_no_socket_has_begun_are_sent_again() {
        let frames = "PUB a 3\r\none\r\nPUB b 5\r\ntwo\r\n\r\nUNSUB 1\r\n";
        let left = |taken| {
            let mut portion = Cursor::new(BytesMut::from(frames));
            portion.set_position(taken);
            String::from_utf8(untouched(portion).to_vec()).unwrap()
        };
        assert_eq!(left(0), frames);
        assert_eq!(left(1), frames[14..]);
        assert_eq!(left(14), frames[14..]);
        assert_eq!(left(15), "UNSUB 1\r\n");
        assert_eq!(left(frames.len() as u64), "");
    }
}
