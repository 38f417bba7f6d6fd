//! Streaming codec for both directions of the NATS client protocol.
//!
//! JSON and header blocks are passed through unparsed.

mod decode;
mod frame;

pub use decode::{Decoder, Direction};
pub use frame::{ClientFrame, Message, Publish, ServerFrame, put_decimal, put_publish};

use std::fmt;

use bytes::Bytes;

use super::MAX_PAYLOAD_BYTES;

/// Input size limits for a [`Decoder`].
///
/// These bound its memory, since it retains at most one incomplete frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Maximum bytes of arguments on a control line; nats-server's default is 4096.
    pub control_line_bytes: usize,
    /// Maximum bytes of an `INFO` line, which grows with the size of a cluster.
    pub info_line_bytes: usize,
    /// Maximum bytes of header block and payload together; nats-server's default is 1 MiB.
    pub payload_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            control_line_bytes: 4_096,
            info_line_bytes: 1 << 20,
            payload_bytes: MAX_PAYLOAD_BYTES,
        }
    }
}

/// A protocol error. All are fatal: the [`Decoder`] keeps returning the same error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WireError {
    /// The verb is not valid in this direction.
    UnknownVerb,
    /// The arguments, or an unterminated line, exceed the [`Limits`].
    LineTooLong {
        /// The limit in bytes.
        limit: usize,
    },
    /// Too few or too many arguments.
    ArgumentCount {
        /// The verb, in capitals.
        verb: &'static str,
    },
    /// A size that is not one to nine digits.
    BadSize {
        /// The verb, in capitals.
        verb: &'static str,
    },
    /// A header size above the total size.
    HeaderAboveTotal,
    /// A payload above [`Limits::payload_bytes`].
    PayloadTooLarge {
        /// Announced bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The payload is not followed by CRLF.
    PayloadEnd,
    /// The arguments are not valid UTF-8.
    NotText,
}

impl fmt::Display for WireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownVerb => f.write_str("unknown protocol operation"),
            Self::LineTooLong { limit } => write!(f, "control line exceeds {limit} bytes"),
            Self::ArgumentCount { verb } => write!(f, "{verb}: wrong number of arguments"),
            Self::BadSize { verb } => write!(f, "{verb}: bad or missing size"),
            Self::HeaderAboveTotal => f.write_str("header size exceeds the total size"),
            Self::PayloadTooLarge { bytes, limit } => {
                write!(f, "payload of {bytes} bytes exceeds the limit of {limit}")
            }
            Self::PayloadEnd => f.write_str("payload not followed by CRLF"),
            Self::NotText => f.write_str("control line is not UTF-8"),
        }
    }
}

impl std::error::Error for WireError {}

/// Whether a byte separates arguments.
const fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

/// One argument of a control line, such as a subject: UTF-8, not empty, without blanks.
///
/// Shares memory with the bytes it was decoded from.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(Bytes);

impl Token {
    /// `text` as an argument; `None` if it is empty or has blanks or line ends.
    pub fn new(text: &str) -> Option<Self> {
        Self::is_valid(text).then(|| Self(Bytes::copy_from_slice(text.as_bytes())))
    }

    /// Whether `text` is a valid token.
    pub fn is_valid(text: &str) -> bool {
        !text.is_empty() && !text.bytes().any(is_blank)
    }

    /// Wraps bytes that are already validated.
    const fn from_checked(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// The bytes of the text.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        // Validated on construction, and again here to avoid unsafe code.
        std::str::from_utf8(&self.0).unwrap_or_default()
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

/// Allows maps keyed by token to be queried with bytes.
impl std::borrow::Borrow<[u8]> for Token {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

/// The trimmed remainder of a control line after its verb: a single line of UTF-8.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Line(Bytes);

impl Line {
    /// Trims `text`. Returns `None` if it contains a line break.
    pub fn new(text: &str) -> Option<Self> {
        let text = text.trim_matches(|c: char| u8::try_from(c).is_ok_and(is_blank));
        (!text.bytes().any(|byte| byte == b'\r' || byte == b'\n'))
            .then(|| Self(Bytes::copy_from_slice(text.as_bytes())))
    }

    /// An empty line.
    pub const fn empty() -> Self {
        Self(Bytes::new())
    }

    /// Wraps bytes that are already validated.
    const fn from_checked(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default()
    }
}

impl fmt::Debug for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}
