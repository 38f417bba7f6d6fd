//! tidegate's own connection to a server, which takes no time and is exempt from faults.
//!
//! It subscribes to the replies of all fast batches. So it sees each as it leaves the stream's leader, even if it never
//! reaches its publisher.

use std::fmt::Write as _;

use bytes::BytesMut;

use super::lockstep::SocketId;
use tidegate_model::nats::wire::{Decoder, Limits, Message, ServerFrame, put_publish};

/// The most tokens of a fast batch's reply subject. Clients use 7 or 8, and no wildcard matches a suffix.
pub(crate) const MAX_REPLY_TOKENS: usize = 16;
/// The batch ID, flow, gap mode, sequence and operation precede `$FI`.
const MIN_REPLY_TOKENS: usize = 6;
pub(crate) const LEADER_ELECTED: &str = "$JS.EVENT.ADVISORY.STREAM.LEADER_ELECTED.";
const INBOX: &str = "_TIDEGATE";
/// A stored message of the largest `max_payload`, in Base64.
const MAX_MESSAGE_BYTES: usize = 96 << 20;

/// The limits for decoding anything that a server accepts or sends. The server applies its own.
pub(crate) const GENEROUS_LIMITS: Limits = Limits {
    control_line_bytes: 1 << 20,
    info_line_bytes: 1 << 20,
    payload_bytes: MAX_MESSAGE_BYTES,
};

pub(super) struct Monitor {
    pub(super) socket: SocketId,
    server: u8,
    decoder: Decoder<ServerFrame>,
}

/// What a monitor has received.
#[derive(Default)]
pub(super) struct Received {
    /// Replies to fast batches, and advisories.
    pub(super) observed: Vec<Message>,
    /// The answers to requests, with their numbers.
    pub(super) answers: Vec<(u64, Message)>,
    pub(super) needs_pong: bool,
    pub(super) error: Option<String>,
}

impl Monitor {
    pub(super) fn new(server: u8, socket: SocketId) -> Self {
        Self {
            socket,
            server,
            decoder: Decoder::new(GENEROUS_LIMITS),
        }
    }

    /// The first bytes to send.
    pub(super) fn greeting(&self) -> String {
        let options = r#"{"name":"tidegate monitor","verbose":false,"protocol":1,"headers":true,"no_responders":true}"#;
        let replies =
            (MIN_REPLY_TOKENS..=MAX_REPLY_TOKENS).map(|tokens| "*.".repeat(tokens - 1) + "$FI");
        let others = [
            format!("{LEADER_ELECTED}*"),
            format!("{INBOX}.{}.*", self.server),
        ];
        let mut greeting = format!("CONNECT {options}\r\n");
        for (number, filter) in replies.chain(others).enumerate() {
            write!(greeting, "SUB {filter} {number}\r\n").expect("writing to memory succeeds");
        }
        greeting
    }

    /// The bytes of a request. `suffix` ends its reply subject.
    pub(super) fn request(
        &self,
        number: u64,
        subject: &str,
        suffix: &str,
        body: &[u8],
    ) -> BytesMut {
        let (mut bytes, inbox) = (
            BytesMut::new(),
            format!("{INBOX}.{}.{number}{suffix}", self.server),
        );
        put_publish(
            &mut bytes,
            (subject.as_bytes(), Some(inbox.as_bytes())),
            None,
            body,
        );
        bytes
    }

    pub(super) fn receive(&mut self, bytes: &[u8], received: &mut Received) {
        self.decoder.push(bytes);
        while let Ok(Some(frame)) = self.decoder.next_frame() {
            match frame {
                ServerFrame::Message(message) => match request_number(&message) {
                    Some(number) => received.answers.push((number, message)),
                    None => received.observed.push(message),
                },
                ServerFrame::Ping => received.needs_pong = true,
                ServerFrame::Error(text) => received.error = Some(text.as_str().to_owned()),
                ServerFrame::Info(_) | ServerFrame::Pong | ServerFrame::Ok => {}
            }
        }
    }
}

fn request_number(message: &Message) -> Option<u64> {
    let mut tokens = message.subject.as_str().strip_prefix(INBOX)?.split('.');
    tokens.nth(2)?.parse().ok()
}
