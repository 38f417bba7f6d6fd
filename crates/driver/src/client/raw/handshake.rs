//! The handshake of a raw connection: `INFO`, `CONNECT` and the first `PONG`.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use serde::Deserialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::driver::ConnectionEvent;
use tidegate_model::nats::wire::{ClientFrame, Decoder, Limits, Line, ServerFrame};

/// Read buffer size. It is small because publishers receive little but acks and may number thousands.
pub(super) const READ_BYTES: usize = 2 << 10;
/// Maximum reconnect delay. Clients may wait longer (async-nats up to 4 s), but that would inflate
/// measured outages.
const MAX_BACKOFF: Duration = Duration::from_millis(250);

/// Returns the exponential backoff before a reconnect attempt. Attempt 0 has no delay.
pub fn pause_before(attempt: usize) -> Duration {
    let doubled = 2_u64.saturating_pow(u32::try_from(attempt).unwrap_or(u32::MAX));
    match attempt {
        0 => Duration::ZERO,
        _ => Duration::from_millis(doubled).min(MAX_BACKOFF),
    }
}

/// Parameters of a raw connection.
pub struct Dial {
    /// Host and port of each server, in the order to try them.
    pub servers: Vec<(String, u16)>,
    /// The JSON body of `CONNECT`.
    pub introduction: Line,
    /// Handshake timeout per server.
    pub patience: Duration,
    /// Callback for connection events.
    pub hear: Box<dyn Fn(ConnectionEvent<'_>)>,
}

/// The relevant fields of the server's `INFO`.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Info {
    pub(super) version: String,
    pub(super) max_payload: usize,
    #[serde(default)]
    tls_required: bool,
    #[serde(default)]
    connect_urls: Vec<String>,
}

/// A connection that has completed its handshake.
pub(super) struct Established {
    pub(super) socket: TcpStream,
    pub(super) decoder: Decoder<ServerFrame>,
    pub(super) info: Info,
}

impl Dial {
    /// Tries each server once.
    pub(super) async fn first(&mut self) -> io::Result<Established> {
        let mut failure = io::Error::other("no server address was given");
        for server in self.servers.clone() {
            match self.call(&server).await {
                Ok(established) => return Ok(established),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Tries the servers round-robin, with backoff, until one accepts the connection.
    pub(super) async fn again(&mut self) -> Established {
        for attempt in 0.. {
            tokio::time::sleep(pause_before(attempt)).await;
            let server = self.servers[attempt % self.servers.len()].clone();
            if let Ok(established) = self.call(&server).await {
                return established;
            }
        }
        std::future::pending().await
    }

    async fn call(&mut self, server: &(String, u16)) -> io::Result<Established> {
        let established = self.connect_any(server).await?;
        for url in &established.info.connect_urls {
            if let Some(found) = host_and_port(url).filter(|found| !self.servers.contains(found)) {
                self.servers.push(found);
            }
        }
        Ok(established)
    }

    /// Tries every address that the host name resolves to.
    async fn connect_any(&self, (host, port): &(String, u16)) -> io::Result<Established> {
        let mut failure = io::Error::other("the host name resolved to no addresses");
        for address in tokio::net::lookup_host((host.as_str(), *port)).await? {
            let greeting = handshake(address, &self.introduction);
            match tokio::time::timeout(self.patience, greeting).await {
                Ok(Ok(established)) => return Ok(established),
                Ok(Err(error)) => failure = error,
                Err(late) => failure = late.into(),
            }
        }
        Err(failure)
    }
}

async fn handshake(address: SocketAddr, introduction: &Line) -> io::Result<Established> {
    let mut socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    let mut decoder = Decoder::new(Limits::default());
    let info = match next_frame(&mut socket, &mut decoder).await? {
        ServerFrame::Info(json) => serde_json::from_str::<Info>(json.as_str())?,
        other => return Err(io::Error::other(format!("expected INFO, got {other:?}"))),
    };
    if info.tls_required {
        return Err(io::Error::other("the server requires TLS"));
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
    Ok(Established {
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

/// Parses a `HOST:PORT` entry of `connect_urls`.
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
