//! A connection with one subscription, for receiving a stream's messages at a high rate.
//!
//! async-nats allocates for every message and passes it through a channel, which costs more than
//! publishing it did. On a raw socket, messages are borrowed from the read buffer instead. WebSocket
//! connections use async-nats.

use std::io;
use std::time::Duration;

use async_nats::{Message, Subscriber};
use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::{FutureExt as _, StreamExt as _};
use memchr::{memchr, memrchr};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::connection::connect::{Connection, Connector};
use crate::error::{LiveError, clean};
use tidegate_driver::client::Socket;
use tidegate_model::nats::wire::put_publish;

/// The read buffer starts small, since there may be thousands, and doubles whenever a read fills it.
const MIN_READ_BYTES: usize = 4 << 10;
const MAX_READ_BYTES: usize = 256 << 10;
const MAX_READ_BYTES_PER_CLIENT: usize = 16 << 10;
/// How long [`Inbox::linger`] blocks the thread.
const LINGER: Duration = Duration::from_millis(1);
/// Bounds the memory that a faulty server can make a client use.
const MAX_FRAME_BYTES: usize = 128 << 20;

/// The path of a connection to the servers.
#[derive(Clone, Copy)]
pub(crate) enum Route {
    /// Bypasses any fault proxies.
    Direct,
    /// That of the load client with this number.
    Client(u32),
}

/// A subscription to a unique subject.
pub(crate) struct Inbox {
    /// The subject is this prefix followed by `subscription`.
    prefix: String,
    subscription: u64,
    backend: Backend,
}

enum Backend {
    Raw(Raw),
    Nats(Box<Nats>),
}

struct Raw {
    socket: Box<dyn Socket>,
    input: BytesMut,
    /// The length of the prefix of `input` that has been parsed.
    parsed: usize,
    read_bytes: usize,
    max_read_bytes: usize,
    /// The last read left the socket empty.
    is_drained: bool,
    output: BytesMut,
}

struct Nats {
    connection: Connection,
    subscriber: Option<Subscriber>,
    received: Option<Message>,
    /// The message that `Inbox::next` last returned, and its header block.
    current: Option<Message>,
    header: String,
}

/// A received message. Absent parts are empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Delivery<'a> {
    pub(crate) subject: &'a [u8],
    pub(crate) reply: &'a [u8],
    header: &'a [u8],
    pub(crate) payload: &'a [u8],
}

/// The fields of a consumer's ack subject.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Metadata {
    pub(crate) deliveries: u64,
    pub(crate) stream_sequence: u64,
    pub(crate) consumer_sequence: u64,
    pub(crate) pending: u64,
}

impl Inbox {
    /// Opens a connection. A [`Route::Direct`] inbox shares `control` if it cannot use a raw socket.
    pub(crate) async fn open(
        connector: &Connector,
        control: &Connection,
        route: Route,
    ) -> Result<Self, LiveError> {
        let (session, max_read_bytes) = match route {
            Route::Direct => (connector.session().await, MAX_READ_BYTES),
            Route::Client(number) => (
                connector.client_session(number).await,
                MAX_READ_BYTES_PER_CLIENT,
            ),
        };
        let backend = match session {
            Ok(mut session) => Backend::Raw(Raw {
                socket: session.socket,
                input: session.decoder.buffer().split(),
                parsed: 0,
                is_drained: false,
                read_bytes: MIN_READ_BYTES,
                max_read_bytes,
                output: BytesMut::new(),
            }),
            // async-nats either succeeds or gives a better error.
            Err(_) => Backend::Nats(Box::new(Nats {
                connection: match route {
                    Route::Direct => control.clone(),
                    Route::Client(_) => connector.connect().await?,
                },
                subscriber: None,
                received: None,
                current: None,
                header: String::new(),
            })),
        };
        Ok(Self {
            prefix: control.client.new_inbox(),
            subscription: 0,
            backend,
        })
    }

    fn subject(&self) -> String {
        format!("{}-{}", self.prefix, self.subscription)
    }

    /// Subscribes to a new subject, so that replies to earlier requests are dropped.
    pub(crate) async fn subscribe(&mut self) -> io::Result<()> {
        self.subscription += 1;
        let (subject, id) = (self.subject(), self.subscription);
        match &mut self.backend {
            Backend::Raw(raw) => raw.output.extend_from_slice(
                format!("UNSUB {}\r\nSUB {subject} {id}\r\n", id - 1).as_bytes(),
            ),
            Backend::Nats(nats) => {
                nats.received = None;
                nats.subscriber = Some(
                    nats.connection
                        .client
                        .subscribe(subject)
                        .await
                        .map_err(io::Error::other)?,
                );
            }
        }
        Ok(())
    }

    /// Queues a request whose replies arrive here.
    pub(crate) async fn request(&mut self, subject: &str, body: &str) -> io::Result<()> {
        let reply = self.subject();
        match &mut self.backend {
            Backend::Raw(raw) => put_publish(
                &mut raw.output,
                (subject.as_bytes(), Some(reply.as_bytes())),
                None,
                body.as_bytes(),
            ),
            Backend::Nats(nats) => nats
                .connection
                .client
                .publish_with_reply(subject.to_owned(), reply, body.to_owned().into())
                .await
                .map_err(io::Error::other)?,
        }
        Ok(())
    }

    /// Queues the ack for the delivery with this reply subject.
    pub(crate) async fn ack(&mut self, reply: &[u8]) -> io::Result<()> {
        match &mut self.backend {
            Backend::Raw(raw) => put_publish(&mut raw.output, (reply, None), None, &[]),
            Backend::Nats(nats) => nats
                .connection
                .client
                .publish(String::from_utf8_lossy(reply).into_owned(), Bytes::new())
                .await
                .map_err(io::Error::other)?,
        }
        Ok(())
    }

    /// Sends what is queued. Cancel-safe.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        match &mut self.backend {
            Backend::Raw(raw) => {
                raw.socket.write_all_buf(&mut raw.output).await?;
                raw.socket.flush().await
            }
            Backend::Nats(_) => Ok(()),
        }
    }

    /// Sends what is queued and waits for input. Call [`Inbox::next`] until it returns nothing before calling
    /// this again. Cancel-safe.
    pub(crate) async fn receive(&mut self) -> io::Result<()> {
        self.flush().await?;
        let is_open = match &mut self.backend {
            Backend::Raw(raw) => raw.read().await? > 0,
            Backend::Nats(nats) => {
                nats.received = nats
                    .subscriber
                    .as_mut()
                    .ok_or(io::ErrorKind::NotConnected)?
                    .next()
                    .await;
                nats.received.is_some()
            }
        };
        is_open
            .then_some(())
            .ok_or_else(|| io::Error::other("connection closed"))
    }

    /// Lets input accumulate if this reader has caught up with the server. A server flushes every few
    /// messages, and waking up for each flush costs more than processing them.
    #[expect(
        clippy::disallowed_methods,
        reason = "the runtime would still wake up for every packet"
    )]
    pub(crate) fn linger(&self) {
        if matches!(&self.backend, Backend::Raw(raw) if raw.is_drained) {
            std::thread::sleep(LINGER);
        }
    }

    /// The next message that has already arrived.
    pub(crate) fn next(&mut self) -> io::Result<Option<Delivery<'_>>> {
        match &mut self.backend {
            Backend::Raw(raw) => raw.next(self.subscription),
            Backend::Nats(nats) => Ok(nats.next()),
        }
    }
}

impl Raw {
    async fn read(&mut self) -> io::Result<usize> {
        self.input.advance(std::mem::take(&mut self.parsed));
        if self.input.len() > MAX_FRAME_BYTES {
            return Err(io::Error::other("oversized frame"));
        }
        self.input.reserve(self.read_bytes);
        let read = self.socket.read_buf(&mut self.input).await?;
        // A TLS read also stops short when the task's budget runs out.
        self.is_drained = read < self.read_bytes && tokio::task::coop::has_budget_remaining();
        if read >= self.read_bytes {
            self.read_bytes = self.max_read_bytes.min(2 * self.read_bytes);
        }
        Ok(read)
    }

    fn next(&mut self, subscription: u64) -> io::Result<Option<Delivery<'_>>> {
        while let Some((frame, length)) = parse(&self.input[self.parsed..])? {
            self.parsed += length;
            match frame {
                Frame::Message(id, delivery) if id == subscription => return Ok(Some(delivery)),
                Frame::Control(b"PING") => self.output.extend_from_slice(b"PONG\r\n"),
                Frame::Control(line) if line.starts_with(b"-ERR") => {
                    return Err(io::Error::other(clean(&String::from_utf8_lossy(line))));
                }
                Frame::Message(..) | Frame::Control(_) => {}
            }
        }
        Ok(None)
    }
}

impl Nats {
    fn next(&mut self) -> Option<Delivery<'_>> {
        self.current = self
            .received
            .take()
            .or_else(|| self.subscriber.as_mut()?.next().now_or_never()?);
        let message = self.current.as_ref()?;
        self.header.clear();
        if message.status.is_some() || message.headers.is_some() {
            self.header += "NATS/1.0";
            if let Some(status) = message.status {
                self.header += &format!(
                    " {status} {}",
                    message.description.as_deref().unwrap_or_default()
                );
            }
            for (name, values) in message.headers.iter().flat_map(async_nats::HeaderMap::iter) {
                for value in values {
                    self.header
                        .extend(["\r\n", name.as_ref(), ": ", value.as_str()]);
                }
            }
            self.header += "\r\n\r\n";
        }
        Some(Delivery {
            subject: message.subject.as_bytes(),
            reply: message.reply.as_deref().unwrap_or_default().as_bytes(),
            header: self.header.as_bytes(),
            payload: &message.payload,
        })
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Frame<'a> {
    /// A message and its subscription ID.
    Message(u64, Delivery<'a>),
    Control(&'a [u8]),
}

/// Returns the first frame and its length, or `None` if it is incomplete.
fn parse(input: &[u8]) -> io::Result<Option<(Frame<'_>, usize)>> {
    let Some((line, rest)) = split_first(input, b'\n') else {
        return Ok(None);
    };
    let body_at = line.len() + 1;
    let line = line.trim_ascii_end();
    let has_header = line.starts_with(b"H");
    let Some(arguments) = line[usize::from(has_header)..].strip_prefix(b"MSG ") else {
        return Ok(Some((Frame::Control(line), body_at)));
    };
    let fields = || {
        let (arguments, total) = last_number(arguments, b' ')?;
        let (arguments, header) = if has_header {
            last_number(arguments, b' ')?
        } else {
            (arguments, 0)
        };
        let (subject, arguments) = split_first(arguments, b' ')?;
        let (id, reply) = split_first(arguments, b' ').unwrap_or((arguments, &[]));
        let is_valid = header <= total && total <= MAX_FRAME_BYTES as u64;
        is_valid.then_some((subject, number(id)?, reply, header as usize, total as usize))
    };
    let (subject, id, reply, header, total) =
        fields().ok_or_else(|| io::Error::other("malformed message"))?;
    Ok((rest.len() >= total + 2).then(|| {
        let (header, payload) = rest[..total].split_at(header);
        (
            Frame::Message(
                id,
                Delivery {
                    subject,
                    reply,
                    header,
                    payload,
                },
            ),
            body_at + total + 2,
        )
    }))
}

fn split_first(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    memchr(separator, text).map(|at| (&text[..at], &text[at + 1..]))
}

/// Splits off the number after the last separator, of up to 19 digits.
#[inline(always)]
fn last_number(text: &[u8], separator: u8) -> Option<(&[u8], u64)> {
    let (mut number, mut scale) = (0_u64, 1_u64);
    for (at, &byte) in text.iter().enumerate().rev().take(20) {
        if !byte.is_ascii_digit() {
            return (byte == separator && scale > 1).then(|| (&text[..at], number));
        }
        // Only a twentieth digit can overflow, and that is rejected.
        number = number.wrapping_add(scale.wrapping_mul(u64::from(byte - b'0')));
        scale = scale.wrapping_mul(10);
    }
    None
}

/// Parses up to 19 digits, which cannot overflow.
pub(crate) fn number(digits: &[u8]) -> Option<u64> {
    let add = |sum: u64, digit: &u8| {
        digit
            .is_ascii_digit()
            .then(|| sum * 10 + u64::from(digit - b'0'))
    };
    (1..=19)
        .contains(&digits.len())
        .then(|| digits.iter().try_fold(0, add))?
}

impl<'a> Delivery<'a> {
    /// The code and description of a status message, such as `404 No Messages`.
    pub(crate) fn status(&self) -> Option<&'a str> {
        let rest = self
            .header
            .strip_prefix(b"NATS/1.0 ")
            .filter(|_| self.reply.is_empty())?;
        std::str::from_utf8(split_first(rest, b'\r')?.0).ok()
    }

    /// The last value of each of these headers. The server appends its own after the publisher's.
    pub(crate) fn headers<const N: usize>(&self, names: [&str; N]) -> [Option<&'a [u8]>; N] {
        let (mut values, mut rest) = ([None; N], self.header);
        while let Some((line, next)) = split_first(rest, b'\n') {
            rest = next;
            if let Some((name, value)) = split_first(line, b':')
                && let Some(index) = names.iter().position(|wanted| wanted.as_bytes() == name)
            {
                values[index] = Some(value.trim_ascii());
            }
        }
        values
    }

    /// The header block, with its version line and its final blank line.
    pub(crate) const fn header_block(&self) -> &'a [u8] {
        self.header
    }

    /// Parses `$JS.ACK.….<deliveries>.<stream seq>.<consumer seq>.<timestamp>.<pending>`. Both versions of the
    /// subject end this way.
    pub(crate) fn metadata(&self) -> Option<Metadata> {
        let (rest, pending) = last_number(self.reply, b'.')?;
        let (rest, consumer_sequence) = last_number(&rest[..memrchr(b'.', rest)?], b'.')?;
        let (rest, stream_sequence) = last_number(rest, b'.')?;
        let (_, deliveries) = last_number(rest, b'.')?;
        Some(Metadata {
            deliveries,
            stream_sequence,
            consumer_sequence,
            pending,
        })
    }

    /// The size that counts against a pull request's `max_bytes`.
    pub(crate) const fn size(&self) -> usize {
        self.subject.len() + self.reply.len() + self.header.len() + self.payload.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE: &[u8] =
        b"MSG a.b 7 $JS.ACK.hub.hash.S.C.2.30.4.1700000000000000000.5 4\r\nx\r\ny\r\n";
    const STATUS: &[u8] = b"HMSG in 7  32 32\r\nNATS/1.0 204 EOB\r\nA: 1\r\nA: 2\r\n\r\n\r\n";

    fn delivery(input: &[u8]) -> Delivery<'_> {
        match parse(input).unwrap() {
            Some((Frame::Message(7, delivery), length)) if length == input.len() => delivery,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn trailing_numbers_parse_like_whole_ones() {
        for length in 0..=21 {
            let digits = "9".repeat(length);
            let parsed = last_number(format!("a.{digits}").as_bytes(), b'.').map(|it| it.1);
            assert_eq!(parsed, number(digits.as_bytes()), "{digits}");
            assert_eq!(last_number(format!("a{digits}").as_bytes(), b'.'), None);
        }
    }

    #[test]
    fn parses_deliveries_and_statuses() {
        let message = delivery(MESSAGE);
        assert_eq!(
            (message.subject, message.payload),
            (&b"a.b"[..], &b"x\r\ny"[..])
        );
        assert_eq!(
            message.metadata(),
            Some(Metadata {
                deliveries: 2,
                stream_sequence: 30,
                consumer_sequence: 4,
                pending: 5
            })
        );
        assert_eq!(delivery(STATUS).status(), Some("204 EOB"));
        assert_eq!(
            delivery(STATUS).headers(["A", "B"]),
            [Some(&b"2"[..]), None]
        );
    }

    #[test]
    fn truncated_frames_wait_and_corrupt_ones_stay_in_bounds() {
        for frame in [MESSAGE, STATUS] {
            for at in 0..frame.len() {
                assert_eq!(parse(&frame[..at]).unwrap(), None);
                for byte in 0..=u8::MAX {
                    let mut corrupt = frame.to_vec();
                    corrupt[at] = byte;
                    if let Ok(Some((Frame::Message(_, message), length))) = parse(&corrupt) {
                        assert!(message.size() < length && length <= frame.len());
                        assert!(message.metadata().is_none() || message.status().is_none());
                    }
                }
            }
        }
    }
}
