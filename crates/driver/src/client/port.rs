//! What a fast publisher of ours sends by and hears from, for one batch: an inbox on a connection of
//! async-nats, or on a [`super::RawConnection`].

use std::ops::RangeInclusive;

use async_nats::client::traits::Publisher as _;
use async_nats::message::OutboundMessage;
use async_nats::{Client, Subject, Subscriber};
use bytes::BytesMut;
use futures_util::{FutureExt, StreamExt};

use super::Message;
use tidegate_model::batch::fast::publisher::ControlFrame;
use tidegate_model::nats::ack::{ServerReply, parse_reply};
use tidegate_model::nats::reply::ReplyPrefix;
use tidegate_model::nats::{BatchSequence, Operation};

/// Reply subjects are cut from buffers of two flows of them, within these bytes: many publishers with a
/// small flow each take little memory.
const REPLY_BUFFER_BYTES: RangeInclusive<usize> = 1 << 10..=16 << 10;

/// One message of a batch, as its publisher numbers it.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    /// What it does.
    pub operation: Operation,
    /// Where it stands.
    pub sequence: BatchSequence,
    /// The flow in force: a hint at how many reply subjects are alive at a time.
    pub flow: u16,
}

/// The connection as one batch sees it.
#[expect(
    async_fn_in_trait,
    reason = "every world drives its clients on one thread, so no bound is wanted"
)]
pub trait Port {
    /// Takes a message now, if it can be done without a wait; `None` leaves it to [`Port::send`].
    ///
    /// # Errors
    /// As there.
    fn send_now(&mut self, _message: &Message, _place: Place) -> Option<Result<(), String>> {
        None
    }

    /// Takes a message; at once, unless the connection has no room.
    ///
    /// # Errors
    /// The connection does not take it: why, in words.
    async fn send(&mut self, message: Message, place: Place) -> Result<(), String>;

    /// The next frame of the batch inbox. Nothing is lost when the wait is given up.
    ///
    /// # Errors
    /// What came makes no sense, or nothing more will come.
    async fn frame(&mut self) -> Result<ControlFrame, String>;

    /// The next frame, if it is there.
    fn frame_now(&mut self) -> Option<Result<ControlFrame, String>>;

    /// Whether the connection ought to have the thread before more is sent.
    fn is_laden(&self) -> bool;
}

/// An inbox on a connection of async-nats.
pub struct NatsPort {
    connection: Client,
    inbox: Subscriber,
    replies: Replies,
}

impl NatsPort {
    /// The inbox `inbox` of a batch whose reply subjects begin with `prefix`.
    ///
    /// # Errors
    /// The connection does not take the subscription.
    pub(super) async fn open(
        connection: &Client,
        inbox: &str,
        prefix: ReplyPrefix,
    ) -> Result<Self, String> {
        let subscribed = connection.subscribe(format!("{inbox}.>")).await;
        Ok(Self {
            connection: connection.clone(),
            inbox: subscribed.map_err(|error| error.to_string())?,
            replies: Replies::new(prefix),
        })
    }
}

impl Port for NatsPort {
    async fn send(&mut self, message: Message, place: Place) -> Result<(), String> {
        let outbound = OutboundMessage {
            subject: message.subject,
            reply: Some(self.replies.subject(place)),
            payload: message.payload,
            headers: message.headers,
        };
        let taken = self.connection.publish_message(outbound).await;
        taken.map_err(|error| error.to_string())
    }

    async fn frame(&mut self) -> Result<ControlFrame, String> {
        read(self.inbox.next().await)
    }

    fn frame_now(&mut self) -> Option<Result<ControlFrame, String>> {
        self.inbox.next().now_or_never().map(read)
    }

    /// Its task sees to that.
    fn is_laden(&self) -> bool {
        false
    }
}

fn read(message: Option<async_nats::Message>) -> Result<ControlFrame, String> {
    read_frame(&message.ok_or("the subscription was closed")?)
}

/// Reads a message on a batch inbox.
pub(super) fn read_frame(message: &async_nats::Message) -> Result<ControlFrame, String> {
    let status = message.status.map(|status| status.as_u16());
    control_frame(status, &message.payload)
}

/// Reads a frame of a batch inbox: its status, where it has one, and its body.
pub(super) fn control_frame(status: Option<u16>, body: &[u8]) -> Result<ControlFrame, String> {
    if let Some(status) = status.filter(|status| *status >= 300) {
        return Ok(ControlFrame::Status(status));
    }
    match parse_reply(body).map_err(|error| error.to_string())? {
        ServerReply::Ack(ack) => Ok(ControlFrame::Ack(ack)),
        ServerReply::Gap(gap) => Ok(ControlFrame::Gap(gap)),
        ServerReply::Error(error) => Ok(ControlFrame::Error {
            sequence: error.sequence,
            code: error.error.number(),
        }),
        ServerReply::PubAck(reply) => Ok(ControlFrame::PubAck(reply.ack)),
        ServerReply::Refused(error) => Ok(ControlFrame::Refused(error.number())),
    }
}

/// Writes reply subjects without an allocation for each.
struct Replies {
    prefix: ReplyPrefix,
    text: String,
    buffer: BytesMut,
}

impl Replies {
    fn new(prefix: ReplyPrefix) -> Self {
        Self {
            prefix,
            text: String::new(),
            buffer: BytesMut::new(),
        }
    }

    fn subject(&mut self, place: Place) -> Subject {
        self.prefix
            .write(place.sequence, place.operation, &mut self.text);
        if self.buffer.capacity() < self.text.len() {
            let wanted = 2 * usize::from(place.flow) * self.text.len();
            let (least, most) = REPLY_BUFFER_BYTES.into_inner();
            self.buffer = BytesMut::with_capacity(wanted.clamp(least, most));
        }
        self.buffer.extend_from_slice(self.text.as_bytes());
        let bytes = self.buffer.split().freeze();
        Subject::from_utf8(bytes).unwrap_or_else(|_| Subject::from(self.text.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_model::nats::GapMode;

    #[test]
    fn frames_of_the_control_channel_are_told_apart() {
        let ack = control_frame(None, br#"{"type":"ack","seq":5,"msgs":10}"#);
        assert!(matches!(ack, Ok(ControlFrame::Ack(ack)) if ack.messages == 10));
        let refused = control_frame(
            None,
            br#"{"error":{"code":400,"err_code":10205,"description":"x"},"stream":"S","seq":0}"#,
        );
        assert_eq!(refused, Ok(ControlFrame::Refused(10_205)));
        assert_eq!(control_frame(Some(503), b""), Ok(ControlFrame::Status(503)));
    }

    #[test]
    fn hostile_frames_are_errors() {
        for bytes in [
            b"".as_slice(),
            b"\xff\xff",
            b"[1,2,3]",
            b"{",
            br#"{"type":"ack","seq":-1,"msgs":10}"#,
            br#"{"type":"ack","seq":99999999999999999999,"msgs":10}"#,
            br#"{"type":"what","seq":1}"#,
        ] {
            assert!(control_frame(None, bytes).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn reply_subjects_are_cut_from_one_buffer_after_another() {
        let prefix = ReplyPrefix::new("_INBOX", "id", 10, GapMode::Fail).unwrap();
        let mut replies = Replies::new(prefix);
        let place = |sequence| Place {
            operation: Operation::Append,
            sequence: BatchSequence(sequence),
            flow: 10,
        };
        let subjects: Vec<_> = (1..=2_000)
            .map(|sequence| replies.subject(place(sequence)))
            .collect();
        for (sequence, subject) in (1..).zip(subjects) {
            assert_eq!(
                subject.as_str(),
                format!("_INBOX.id.10.fail.{sequence}.1.$FI")
            );
        }
    }
}
