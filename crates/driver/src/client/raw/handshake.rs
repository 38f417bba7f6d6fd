//! How a cable gets in: the greeting of a server, who we say we are, and its first `PONG`.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use serde::Deserialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::driver::ConnectionEvent;
use tidegate_model::nats::wire::{ClientFrame, Decoder, Limits, Line, ServerFrame};

/// Room for one read: publishers hear little but acks, and there may be thousands of them.
pub(super) const READ_BYTES: usize = 2 << 10;
/// Longest time between two attempts to find a server. A client may well wait for longer (async-nats up to 4 s), but
/// then an outage looks longer than it was.
const PAUSE_MOST: Duration = Duration::from_millis(250);

/// How long to wait before this attempt to find a server, from 0: not at all at first, then ever longer.
pub fn pause_before(attempt: usize) -> Duration {
    let doubled = 2_u64.saturating_pow(u32::try_from(attempt).unwrap_or(u32::MAX));
    match attempt {
        0 => Duration::ZERO,
        _ => Duration::from_millis(doubled).min(PAUSE_MOST),
    }
}

/// Whom to call, and what to say.
pub struct Dial {
    /// Host and port of the servers, in the order in which they are tried.
    pub servers: Vec<(String, u16)>,
    /// The JSON of `CONNECT`.
    pub introduction: Line,
    /// Longest time for one server to let us in.
    pub patience: Duration,
    /// Hears what becomes of the connection.
    pub hear: Box<dyn Fn(ConnectionEvent<'_>)>,
}

/// What a server says of itself that matters here.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Info {
    pub(super) version: String,
    pub(super) max_payload: usize,
    #[serde(default)]
    tls_required: bool,
    #[serde(default)]
    connect_urls: Vec<String>,
}

/// A connection that is let in.
pub(super) struct Greeted {
    pub(super) socket: TcpStream,
    pub(super) decoder: Decoder<ServerFrame>,
    pub(super) info: Info,
}

impl Dial {
    /// Tries each server once.
    pub(super) async fn first(&mut self) -> io::Result<Greeted> {
        let mut failure = io::Error::other("no server is named");
        for server in self.servers.clone() {
            match self.call(&server).await {
                Ok(greeted) => return Ok(greeted),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Tries the servers in turn until one lets us in, with pauses that grow.
    pub(super) async fn again(&mut self) -> Greeted {
        for attempt in 0.. {
            tokio::time::sleep(pause_before(attempt)).await;
            let server = self.servers[attempt % self.servers.len()].clone();
            if let Ok(greeted) = self.call(&server).await {
                return greeted;
            }
        }
        std::future::pending().await
    }

    async fn call(&mut self, server: &(String, u16)) -> io::Result<Greeted> {
        let greeted = self.greeted_by_one_of(server).await?;
        for url in &greeted.info.connect_urls {
            if let Some(found) = host_and_port(url).filter(|found| !self.servers.contains(found)) {
                self.servers.push(found);
            }
        }
        Ok(greeted)
    }

    /// A name may stand for several servers.
    async fn greeted_by_one_of(&self, (host, port): &(String, u16)) -> io::Result<Greeted> {
        let mut failure = io::Error::other("the name has no address");
        for address in tokio::net::lookup_host((host.as_str(), *port)).await? {
            let greeting = greet(address, &self.introduction);
            match tokio::time::timeout(self.patience, greeting).await {
                Ok(Ok(greeted)) => return Ok(greeted),
                Ok(Err(error)) => failure = error,
                Err(late) => failure = late.into(),
            }
        }
        Err(failure)
    }
}

async fn greet(address: SocketAddr, introduction: &Line) -> io::Result<Greeted> {
    let mut socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    let mut decoder = Decoder::new(Limits::default());
    let info = match next_frame(&mut socket, &mut decoder).await? {
        ServerFrame::Info(json) => serde_json::from_str::<Info>(json.as_str())?,
        other => return Err(io::Error::other(format!("no greeting, but {other:?}"))),
    };
    if info.tls_required {
        return Err(io::Error::other("the server wants TLS"));
    }
    let mut out = BytesMut::new();
    ClientFrame::Connect(introduction.clone()).encode(&mut out);
    ClientFrame::Ping.encode(&mut out);
    socket.write_all(&out).await?;
    loop {
        match next_frame(&mut socket, &mut decoder).await? {
            ServerFrame::Pong => break,
            ServerFrame::Error(text) => return Err(io::Error::other(text.as_str().to_owned())),
            ServerFrame::Info(_)
            | ServerFrame::Ok
            | ServerFrame::Ping
            | ServerFrame::Message(_) => {}
        }
    }
    Ok(Greeted {
        socket,
        decoder,
        info,
    })
}

async fn next_frame(
    socket: &mut TcpStream,
    decoder: &mut Decoder<ServerFrame>,
) -> io::Result<ServerFrame> {
    loop {
        if let Some(frame) = decoder.next_frame().map_err(io::Error::other)? {
            return Ok(frame);
        }
        let buffer = decoder.buffer();
        buffer.reserve(READ_BYTES);
        if socket.read_buf(buffer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

/// The parts of `HOST:PORT`, as servers tell of each other.
fn host_and_port(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    Some((host.to_owned(), port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_until_they_are_long_enough() {
        let pauses = [0, 1, 2, 7, 8, usize::MAX].map(|attempt| pause_before(attempt).as_millis());
        assert_eq!(pauses, [0, 2, 4, 128, 250, 250]);
    }

    #[test]
    fn servers_tell_of_others_by_host_and_port() {
        let found = |text| host_and_port(text).map(|(host, port)| format!("{host} {port}"));
        assert_eq!(found("10.0.0.1:4222").as_deref(), Some("10.0.0.1 4222"));
        assert_eq!(found("[::1]:4222").as_deref(), Some("::1 4222"));
        assert_eq!(found("somewhere"), None);
        assert_eq!(found("somewhere:99999"), None);
    }
}
