//! A readiness check for a server's identity and JetStream API.
//!
//! This is a minimal blocking NATS client, with a timeout on every read.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;

use crate::error::clean;
use tidegate_model::nats::wire::{Decoder, Limits, ServerFrame};

/// A connection for a few requests.
pub(crate) struct BlockingConnection {
    socket: TcpStream,
    decoder: Decoder<ServerFrame>,
    info: Value,
}

impl BlockingConnection {
    /// Connects and reads `INFO`. `timeout` applies to each step.
    ///
    /// # Errors
    /// Fails if the connection fails or the peer sends no valid `INFO`.
    pub(crate) fn connect(address: SocketAddr, timeout: Duration) -> Result<Self, String> {
        let socket = TcpStream::connect_timeout(&address, timeout).map_err(describe)?;
        socket.set_read_timeout(Some(timeout)).map_err(describe)?;
        socket.set_write_timeout(Some(timeout)).map_err(describe)?;
        let mut connection = Self {
            socket,
            decoder: Decoder::new(Limits::default()),
            info: Value::Null,
        };
        let info = connection.next_frame().and_then(|frame| match frame {
            ServerFrame::Info(info) => serde_json::from_str(info.as_str()).map_err(describe),
            _ => Err("received another frame".to_owned()),
        });
        connection.info = info.map_err(|why| format!("expected INFO: {why}"))?;
        connection.send("CONNECT {\"verbose\":false,\"pedantic\":false,\"headers\":true,\"no_responders\":true}\r\n")?;
        Ok(connection)
    }

    /// The `server_name` from `INFO`.
    pub(crate) fn server_name(&self) -> &str {
        self.info["server_name"].as_str().unwrap_or_default()
    }

    /// Sends an API request and returns the response.
    ///
    /// # Errors
    /// Fails on no responders, a timeout or invalid JSON.
    pub(crate) fn request(&mut self, subject: &str, body: &Value) -> Result<Value, String> {
        const INBOX: &str = "_INBOX.probe";
        let body = body.to_string();
        let length = body.len();
        self.send(&format!(
            "SUB {INBOX} 1\r\nUNSUB 1 1\r\nPUB {subject} {INBOX} {length}\r\n{body}\r\n"
        ))?;
        loop {
            match self.next_frame()? {
                ServerFrame::Message(message) if message.payload.is_empty() => {
                    return Err(format!("no responders on {subject}"));
                }
                ServerFrame::Message(message) => {
                    return serde_json::from_slice(&message.payload)
                        .map_err(|error| format!("the response is not valid JSON: {error}"));
                }
                ServerFrame::Error(text) => {
                    return Err(format!("the server returned {}", clean(text.as_str())));
                }
                ServerFrame::Ping => self.send("PONG\r\n")?,
                ServerFrame::Info(_) | ServerFrame::Pong | ServerFrame::Ok => {}
            }
        }
    }

    fn send(&mut self, text: &str) -> Result<(), String> {
        self.socket.write_all(text.as_bytes()).map_err(describe)
    }

    fn next_frame(&mut self) -> Result<ServerFrame, String> {
        let mut buffer = [0; 4_096];
        loop {
            if let Some(frame) = self.decoder.next_frame().map_err(describe)? {
                return Ok(frame);
            }
            match self.socket.read(&mut buffer).map_err(describe)? {
                0 => return Err("the connection was closed".to_owned()),
                read => self.decoder.push(&buffer[..read]),
            }
        }
    }
}

fn describe(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// Parses a server version such as `2.15.1` or `2.15.0-dev`.
pub(crate) fn release(version: &str) -> Option<(u32, u32, u32)> {
    let numbers = version.trim_start_matches('v').split(['.', '-']);
    let mut numbers = numbers.map(|number| number.parse().ok());
    let (major, minor) = (numbers.next()??, numbers.next()??);
    Some((major, minor, numbers.next().flatten().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    fn answer(bytes: &'static [u8]) -> SocketAddr {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(bytes).unwrap();
            let _ = stream.read_to_end(&mut Vec::new());
        });
        address
    }

    fn connect(bytes: &'static [u8]) -> Result<BlockingConnection, String> {
        BlockingConnection::connect(answer(bytes), Duration::from_secs(5))
    }

    #[test]
    fn reads_info_and_response() {
        let bytes = b"INFO {\"server_name\":\"n0\",\"version\":\"2.15.1\"} \r\nPING\r\nMSG _INBOX.probe 1 9\r\n{\"a\":\"b\"}\r\n";
        let mut connection = connect(bytes).unwrap();
        assert_eq!(connection.server_name(), "n0");
        let answer = connection.request("x", &Value::Null).unwrap();
        assert_eq!(answer["a"], "b");
    }

    #[test]
    fn rejects_other_protocols() {
        for bytes in [
            b"HTTP/1.1 400 Bad Request\r\n\r\n".as_slice(),
            b"INFO {\"server_name\":\r\n",
            b"PING\r\n",
        ] {
            let error = connect(bytes).err().unwrap();
            assert!(error.contains("expected INFO"), "{error}");
        }
    }

    #[test]
    fn reports_failed_requests() {
        for (bytes, expected) in [
            (
                b"INFO {}\r\nMSG _INBOX.probe 1 2\r\nxx\r\n".as_slice(),
                "not valid JSON",
            ),
            (
                b"INFO {}\r\nHMSG _INBOX.probe 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\n",
                "no responders",
            ),
            (
                b"INFO {}\r\n-ERR 'Authorization Violation'\r\n",
                "Authorization",
            ),
        ] {
            let error = connect(bytes)
                .unwrap()
                .request("x", &Value::Null)
                .unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn parses_versions() {
        assert_eq!(release("2.15.1"), Some((2, 15, 1)));
        assert_eq!(release("v2.14.0-RC.1"), Some((2, 14, 0)));
        assert_eq!(release("2.16-dev"), Some((2, 16, 0)));
        assert_eq!(release("2"), None);
        assert_eq!(release(""), None);
    }
}
