//! The frames of the lockstep protocol, which `docs/internals/lockstep.md` specifies.

use std::io::{self, BufRead, Read as _};

use tidegate_core::machine::Time;
use tidegate_sim::program::{CallResult, ErrorKind, Input, Output, Package, State};

pub(super) const VERSION: u64 = 1;
const MAX_LINE_BYTES: u64 = 256;
const MAX_BODY_BYTES: u64 = 256 << 20;

/// A frame from the program.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Frame {
    Hello(u64),
    Time(Time),
    Output(Output),
    /// The program did something that cannot be simulated.
    Escape(String),
    Idle(State),
    /// The package that the following calls return from, or `None` for the application.
    Package(Option<Package>),
}

/// The frames that start a turn.
pub(super) fn encode(input: Option<&Input>, now: Time, until: Time) -> Vec<u8> {
    let mut bytes = match input {
        None => Vec::new(),
        Some(Input::Open(socket)) => format!("OPEN {socket}\n").into(),
        Some(Input::Data(socket, data)) => {
            [format!("DATA {socket} {}\n", data.len()).as_bytes(), data].concat()
        }
        Some(Input::End(socket)) => format!("END {socket}\n").into(),
        Some(Input::Reset(socket)) => format!("RESET {socket}\n").into(),
    };
    bytes.extend(format!("RUN {} {}\n", now.as_nanos(), until.as_nanos()).as_bytes());
    bytes
}

/// Reads a frame, or `None` once the program has exited. An invalid frame is an error of kind `InvalidData`.
pub(super) fn read(from: &mut impl BufRead) -> io::Result<Option<Frame>> {
    let mut line = Vec::new();
    if from.take(MAX_LINE_BYTES).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    let line = String::from_utf8_lossy(&line);
    let invalid = |problem: &str| {
        let message = format!("{problem} {:?}", line.trim_end());
        io::Error::new(io::ErrorKind::InvalidData, message)
    };
    let number = |word: &str| word.parse().map_err(|_| invalid("invalid number in"));
    let socket = |word: &str| word.parse().map_err(|_| invalid("invalid connection in"));
    let mut body = |length: &str| {
        let length = number(length)?;
        if length > MAX_BODY_BYTES {
            return Err(invalid("more than 256 MiB in"));
        }
        let mut bytes = Vec::new();
        if from.take(length).read_to_end(&mut bytes)? as u64 == length {
            Ok(bytes)
        } else {
            Err(invalid("incomplete body after"))
        }
    };
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    let words = line.strip_suffix('\n').map(|line| line.split(' '));
    let words: Vec<_> = words.ok_or_else(|| invalid("no line end after"))?.collect();
    Ok(Some(match words[..] {
        ["HELLO", version] => Frame::Hello(number(version)?),
        ["TIME", now] => Frame::Time(Time::from_nanos(number(now)?)),
        ["DIAL", id] => Frame::Output(Output::Dial(socket(id)?)),
        ["WRITE", id, length] => Frame::Output(Output::Write(socket(id)?, body(length)?)),
        ["SHUTDOWN", id] => Frame::Output(Output::Shutdown(socket(id)?)),
        ["CLOSE", id] => Frame::Output(Output::Close(socket(id)?)),
        [
            "RETURN",
            call @ ("add" | "commit"),
            batch,
            count,
            ref kind @ ..,
            length,
        ] => {
            let kind = match kind {
                [] => None,
                words => Some(error_kind(&words.join(" "))?),
            };
            let error = body(length)?;
            Frame::Output(Output::Returned(CallResult {
                is_commit: call == "commit",
                batch: (batch != "-").then(|| batch.to_owned()),
                count: (count != "-").then(|| number(count)).transpose()?,
                has_failed: kind.is_some() || !error.is_empty(),
                kind,
                package: None,
            }))
        }
        ["PACKAGE"] => Frame::Package(None),
        ["PACKAGE", name, version] => Frame::Package(Some(Package {
            name: name.to_owned(),
            version: version.to_owned(),
        })),
        ["ESCAPE", length] => Frame::Escape(text(body(length)?)),
        ["IDLE", "unknown"] => Frame::Idle(State::Idle),
        ["IDLE", "never"] => Frame::Idle(State::IdleUntil(Time::NEVER)),
        ["IDLE", wake] => Frame::Idle(State::IdleUntil(Time::from_nanos(number(wake)?))),
        _ => return Err(invalid("unknown frame")),
    }))
}

fn error_kind(name: &str) -> io::Result<ErrorKind> {
    let found = ErrorKind::NAMES.iter().find(|(known, _)| *known == name);
    found.map(|(_, kind)| *kind).ok_or_else(|| {
        let names = ErrorKind::NAMES.map(|(name, _)| name).join(", ");
        let message = format!("a reported call has the unknown kind {name:?}; use one of {names}");
        io::Error::new(io::ErrorKind::InvalidData, message)
    })
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::*;
    use tidegate_core::seed::Seed;

    const TURN: &[u8] = b"TIME 5\nDIAL 1\nWRITE 1 3\na\nbRETURN add - 7 4\nfullIDLE never\n";

    fn frames(mut bytes: &[u8]) -> io::Result<Vec<Frame>> {
        std::iter::from_fn(|| read(&mut bytes).transpose()).collect()
    }

    #[test]
    fn reads_a_turn() {
        let result = CallResult {
            is_commit: false,
            batch: None,
            count: Some(7),
            has_failed: true,
            kind: None,
            package: None,
        };
        let expected = [
            Frame::Time(Time::from_nanos(5)),
            Frame::Output(Output::Dial(1)),
            Frame::Output(Output::Write(1, b"a\nb".into())),
            Frame::Output(Output::Returned(result)),
            Frame::Idle(State::IdleUntil(Time::NEVER)),
        ];
        assert_eq!(frames(TURN).unwrap(), expected);
    }

    #[test]
    fn kind_implies_failure() {
        for (name, kind) in ErrorKind::NAMES {
            let result = CallResult {
                is_commit: true,
                batch: Some("B".to_owned()),
                count: None,
                has_failed: true,
                kind: Some(kind),
                package: None,
            };
            let read = frames(format!("RETURN commit B - {name} 0\n").as_bytes());
            assert_eq!(read.unwrap(), [Frame::Output(Output::Returned(result))]);
        }
    }

    #[test]
    fn rejects_invalid_frames() {
        for bytes in [
            "\n",
            "IDLE",
            "IDLE -1\n",
            "PACKAGE nats\n",
            "DIAL 4294967296\n",
            "WRITE 1 5\nabc",
            "WRITE 1 99999999999\n",
            "RETURN ping - - 0\n",
            "RETURN add - - late 0\n",
            "RETURN add - - timeout other 0\n",
        ] {
            let error = frames(bytes.as_bytes()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{bytes}");
        }
    }

    #[test]
    fn mutations_parse_or_are_invalid() {
        let mut random = Seed(1).generator("lockstep", 0);
        for _ in 0..2_000 {
            let mut bytes = TURN[..random.random_range(1..=TURN.len())].to_vec();
            let index = random.random_range(0..bytes.len());
            bytes[index] = random.random();
            match frames(&bytes) {
                Ok(frames) => assert!((1..=5).contains(&frames.len()), "{bytes:?}"),
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::InvalidData),
            }
        }
    }
}
