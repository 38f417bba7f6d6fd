//! Version 2 of the lockstep protocol, which `docs/internals/lockstep.md` specifies.

use std::io::{self, BufRead, Read as _, Write as _};

use tidegate_core::machine::Time;

/// The longest line of a valid frame has three numbers.
const MAX_LINE_BYTES: u64 = 96;

/// Identifies a socket of one process.
pub(crate) type SocketId = u32;

/// A frame for a server.
#[derive(Clone, Copy, Debug)]
pub(super) enum Input<'a> {
    Accept {
        listener: SocketId,
        socket: SocketId,
        peer_port: u16,
    },
    Open(SocketId),
    Data(SocketId, &'a [u8]),
    End(SocketId),
    Reset(SocketId),
    Signal(i32),
    /// Starts the turn, at this time since the start of the process.
    Run(Time),
}

impl Input<'_> {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        let written = match self {
            Self::Accept {
                listener,
                socket,
                peer_port,
            } => writeln!(out, "ACCEPT {listener} {socket} {peer_port}"),
            Self::Open(socket) => writeln!(out, "OPEN {socket}"),
            Self::Data(socket, data) => {
                writeln!(out, "DATA {socket} {}", data.len()).and_then(|()| out.write_all(data))
            }
            Self::End(socket) => writeln!(out, "END {socket}"),
            Self::Reset(socket) => writeln!(out, "RESET {socket}"),
            Self::Signal(number) => writeln!(out, "SIGNAL {number}"),
            Self::Run(now) => writeln!(out, "RUN {0} {0}", now.as_nanos()),
        };
        written.expect("writing to memory succeeds");
    }
}

/// A frame from a server.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Output {
    Hello,
    Listen(SocketId, u16),
    Dial(SocketId, u16),
    Write(SocketId, Vec<u8>),
    /// A close, or the shutdown of the server's side. No peer of a server writes on after either.
    Close(SocketId),
    /// Ends the turn, with the time of the next timer.
    Idle(Time),
}

/// Reads a frame, or `None` once the server has exited. An invalid frame is an error of kind `InvalidData`.
pub(super) fn read(from: &mut impl BufRead) -> io::Result<Option<Output>> {
    let mut line = Vec::new();
    if from.take(MAX_LINE_BYTES).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    let line = String::from_utf8_lossy(&line);
    let invalid = || {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("invalid lockstep frame {line:?}"),
        )
    };
    let socket = |word: &str| word.parse::<SocketId>().map_err(|_| invalid());
    let port = |word: &str| word.parse::<u16>().map_err(|_| invalid());
    let number = |word: &str| word.parse::<u64>().map_err(|_| invalid());
    let words: Vec<&str> = line
        .strip_suffix('\n')
        .ok_or_else(invalid)?
        .split(' ')
        .collect();
    Ok(Some(match words[..] {
        ["HELLO", "2"] => Output::Hello,
        ["LISTEN", id, at] => Output::Listen(socket(id)?, port(at)?),
        ["DIAL", id, to] => Output::Dial(socket(id)?, port(to)?),
        ["WRITE", id, length] => {
            let (id, length) = (socket(id)?, number(length)?);
            let mut data = Vec::new();
            if from.take(length).read_to_end(&mut data)? as u64 != length {
                return Err(invalid());
            }
            Output::Write(id, data)
        }
        ["CLOSE" | "SHUTDOWN", id] => Output::Close(socket(id)?),
        ["IDLE", "never"] => Output::Idle(Time::NEVER),
        ["IDLE", at] => Output::Idle(Time::from_nanos(number(at)?)),
        _ => return Err(invalid()),
    }))
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::*;
    use tidegate_core::seed::Seed;

    const TURN: &[u8] = b"HELLO 2\nLISTEN 1 4222\nDIAL 2 6223\nWRITE 2 3\na\nbCLOSE 2\nIDLE 7\n";

    fn frames(mut bytes: &[u8]) -> io::Result<Vec<Output>> {
        std::iter::from_fn(|| read(&mut bytes).transpose()).collect()
    }

    #[test]
    fn reads_a_turn() {
        let expected = [
            Output::Hello,
            Output::Listen(1, 4222),
            Output::Dial(2, 6223),
            Output::Write(2, b"a\nb".into()),
            Output::Close(2),
            Output::Idle(Time::from_nanos(7)),
        ];
        assert_eq!(frames(TURN).unwrap(), expected);
    }

    #[test]
    fn mutations_parse_or_are_invalid() {
        let mut random = Seed(1).generator("lockstep", 0);
        for _ in 0..2_000 {
            let mut bytes = TURN[..random.random_range(1..=TURN.len())].to_vec();
            let index = random.random_range(0..bytes.len());
            bytes[index] = random.random();
            match frames(&bytes) {
                Ok(frames) => assert!((1..=6).contains(&frames.len()), "{bytes:?}"),
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::InvalidData),
            }
        }
    }
}
