//! A readiness check for a server's identity and JetStream API.
//!
//! This is a minimal blocking NATS client, with a timeout and size limit on every read.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;

use crate::error::clean;

/// Size limit for lines and payloads.
const LARGEST: u64 = 1 << 20;

/// A connection for a few requests.
pub(crate) struct Probe {
    reader: BufReader<TcpStream>,
    info: Value,
}

impl Probe {
    /// Connects and reads `INFO`. `timeout` applies to each step.
    ///
    /// # Errors
    /// Fails if the connection fails or the peer sends no valid `INFO`.
    pub(crate) fn connect(address: SocketAddr, timeout: Duration) -> Result<Self, String> {
        let stream =
            TcpStream::connect_timeout(&address, timeout).map_err(|error| error.to_string())?;
        stream
            .set_read_timeout(Some(timeout))
            .and_then(|()| stream.set_write_timeout(Some(timeout)))
            .map_err(|error| error.to_string())?;
        let mut probe = Self {
            reader: BufReader::new(stream),
            info: Value::Null,
        };
        let line = probe.line()?;
        let body = line
            .strip_prefix("INFO ")
            .ok_or_else(|| format!("expected INFO, got `{}`", clean(&line)))?;
        probe.info = serde_json::from_str(body)
            .map_err(|_| format!("expected INFO, got `{}`", clean(&line)))?;
        probe.send("CONNECT {\"verbose\":false,\"pedantic\":false,\"headers\":true,\"no_responders\":true}\r\n")?;
        Ok(probe)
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
            let line = self.line()?;
            let mut words = line.split_ascii_whitespace();
            let (headers, bytes) = match words.next().unwrap_or_default() {
                "PING" => {
                    self.send("PONG\r\n")?;
                    continue;
                }
                "MSG" => (0, number(words.next_back())?),
                "HMSG" => {
                    let bytes = number(words.next_back())?;
                    (number(words.next_back())?, bytes)
                }
                "-ERR" => return Err(format!("the server returned {}", clean(&line))),
                _ => continue,
            };
            if bytes > LARGEST || headers > bytes {
                return Err(format!("invalid response size of {bytes} bytes"));
            }
            let mut payload = vec![0; bytes as usize + 2];
            self.reader
                .read_exact(&mut payload)
                .map_err(|error| error.to_string())?;
            let json = &payload[headers as usize..bytes as usize];
            if json.is_empty() {
                return Err(format!("no responders on {subject}"));
            }
            return serde_json::from_slice(json)
                .map_err(|error| format!("the response is not valid JSON: {error}"));
        }
    }

    fn send(&mut self, text: &str) -> Result<(), String> {
        self.reader
            .get_mut()
            .write_all(text.as_bytes())
            .map_err(|error| error.to_string())
    }

    fn line(&mut self) -> Result<String, String> {
        let mut line = Vec::new();
        let read = (&mut self.reader)
            .take(LARGEST)
            .read_until(b'\n', &mut line)
            .map_err(|error| error.to_string())?;
        if read == 0 {
            return Err("the connection was closed".to_owned());
        }
        Ok(String::from_utf8_lossy(&line).trim_end().to_owned())
    }
}

fn number(word: Option<&str>) -> Result<u64, String> {
    word.and_then(|word| word.parse().ok())
        .ok_or_else(|| "a message has no size field".to_owned())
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

    fn connect(bytes: &'static [u8]) -> Result<Probe, String> {
        Probe::connect(answer(bytes), Duration::from_secs(5))
    }

    #[test]
    fn a_greeting_is_read_and_an_answer_too() {
        let bytes = b"INFO {\"server_name\":\"n0\",\"version\":\"2.15.1\"} \r\nPING\r\nMSG _INBOX.probe 1 9\r\n{\"a\":\"b\"}\r\n";
        let mut probe = connect(bytes).unwrap();
        assert_eq!(probe.server_name(), "n0");
        let answer = probe.request("x", &Value::Null).unwrap();
        assert_eq!(answer["a"], "b");
    }

    #[test]
    fn what_is_no_greeting_is_an_error() {
        for bytes in [
            b"HTTP/1.1 400 Bad Request\r\n\r\n".as_slice(),
            b"INFO {\"server_name\":\r\n",
            b"\xff\xfe\x00\n",
            b"",
        ] {
            let error = connect(bytes);
            if bytes.is_empty() {
                continue;
            }
            assert!(error.err().unwrap().contains("expected INFO"), "{bytes:?}");
        }
    }

    #[test]
    fn broken_answers_are_errors() {
        for (bytes, expected) in [
            (
                b"INFO {}\r\nMSG _INBOX.probe 1 x\r\n".as_slice(),
                "no size field",
            ),
            (
                b"INFO {}\r\nMSG _INBOX.probe 1 99999999999\r\n",
                "invalid response size",
            ),
            (
                b"INFO {}\r\nMSG _INBOX.probe 1 2\r\nxx\r\n",
                "not valid JSON",
            ),
            (
                b"INFO {}\r\nHMSG _INBOX.probe 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\n",
                "no responders",
            ),
            (
                b"INFO {}\r\nHMSG _INBOX.probe 1 17 16\r\nNATS/1.0 503\r\n\r\n\r\n",
                "invalid response size",
            ),
            (
                b"INFO {}\r\n-ERR 'Authorization Violation'\r\n",
                "Authorization",
            ),
        ] {
            let error = connect(bytes).unwrap().request("x", &Value::Null);
            let error = error.err().unwrap();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn versions_are_read() {
        assert_eq!(release("2.15.1"), Some((2, 15, 1)));
        assert_eq!(release("v2.14.0-RC.1"), Some((2, 14, 0)));
        assert_eq!(release("2.16-dev"), Some((2, 16, 0)));
        assert_eq!(release("2"), None);
        assert_eq!(release(""), None);
    }
}
