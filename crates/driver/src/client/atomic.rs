//! Runs tidegate's atomic batch publisher over an async-nats connection.
//!
//! By default it waits for a reply to the first message, so a stream without atomic batches is detected
//! immediately. After that only the commit gets a reply. Nothing is stored or acknowledged before the
//! commit.

use std::convert::Infallible;
use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use async_nats::client::traits::Publisher as _;
use async_nats::message::OutboundMessage;
use async_nats::{Client, HeaderMap, Subject, Subscriber};
use bytes::Bytes;
use futures_util::StreamExt;

use super::{
    BatchClient, BatchEnd, BatchSettings, ClientContext, Emitter, Message, Next, Source,
    YieldBudget,
};
use tidegate_core::machine::{Machine, Time};
use tidegate_model::batch::atomic::knobs::{AtomicKnobs, OnTimeout};
use tidegate_model::batch::atomic::publisher::{Action, AtomicReply, Input, Publisher, Settings};
use tidegate_model::batch::fast::publisher::{ControlFrame, End};
use tidegate_model::batch::message::AtomicCommit;
use tidegate_model::event::{Event, Outcome};
use tidegate_model::nats::ack::{ServerReply, parse_reply};
use tidegate_model::nats::header::{BATCH_COMMIT, BATCH_ID, BATCH_SEQUENCE};
use tidegate_model::nats::{BatchSequence, Operation};

/// One atomic batch.
pub struct AtomicClient<'w, W> {
    connection: Client,
    inbox: Subscriber,
    /// Prefix of the reply subjects, which append the sequence. Its last token is the batch ID.
    inbox_subject: String,
    machine: Publisher,
    emitter: Emitter<'w, W>,
    /// Subject of the first message. The end-of-batch marker reuses it to reach the same stream.
    first_subject: Option<Subject>,
    /// The message that has been offered but not yet sent.
    held: Option<(Message, Time)>,
    /// Whether `held` outlives the send, because the state machine may repeat it.
    keeps_message: bool,
    /// Whether faults can make the connection refuse a publish.
    may_be_refused: bool,
    actions: Vec<Action>,
}

impl<'w, W: ClientContext> AtomicClient<'w, W> {
    /// Creates an empty batch with its own inbox on `connection`.
    ///
    /// # Errors
    /// Ends the batch if the subscription fails.
    pub async fn open(
        connection: &Client,
        settings: &BatchSettings,
        world: &'w W,
    ) -> Result<Self, BatchEnd> {
        let emitter = Emitter::new(world, settings.batch);
        let inbox_subject = connection.new_inbox();
        world.named(settings.batch, batch_id(&inbox_subject));
        let inbox = match connection.subscribe(format!("{inbox_subject}.>")).await {
            Ok(inbox) => inbox,
            Err(error) => {
                return Err(emitter.client_error(world.now(), error.to_string()));
            }
        };
        Ok(Self {
            connection: connection.clone(),
            inbox,
            inbox_subject,
            machine: Publisher::new(Settings {
                ack_first: true,
                ack_every: 0,
                ack_timeout: settings.publisher.ack_timeout,
                // Scenario validation already enforces the server's batch size limit.
                messages_max: u64::MAX,
            }),
            emitter,
            first_subject: None,
            held: None,
            keeps_message: false,
            may_be_refused: false,
            actions: Vec::new(),
        })
    }

    /// Replaces the default behaviour, and subjects the client to refused publishes. `None` does neither.
    #[must_use]
    pub(crate) fn with_knobs(mut self, knobs: Option<AtomicKnobs>) -> Self {
        if let Some(knobs) = knobs {
            self.machine = self.machine.with_knobs(knobs);
            self.keeps_message = knobs.on_timeout == OnTimeout::ReuseSequence;
            self.may_be_refused = true;
        }
        self
    }

    /// Passes one call of the application through the client's guards and its connection.
    fn call(&mut self, now: Time, input: Input) {
        let operation = match (input, &self.held) {
            (Input::Offer | Input::Commit, Some((message, _))) => {
                let headers = message.headers.iter().flat_map(HeaderMap::iter);
                let names = headers.map(|(name, _)| name.as_ref());
                if !self.machine.admit(names, &mut self.actions) {
                    return;
                }
                // Faults do not tell the messages of a batch apart.
                Operation::Append
            }
            _ => Operation::CommitEob,
        };
        let refuses = || self.may_be_refused && self.emitter.refuses(operation);
        self.machine.attempt(now, input, refuses, &mut self.actions);
    }

    /// Publishes until the batch ends. The end is returned as `Err` so that `?` propagates it.
    async fn publish_until_end(
        &mut self,
        source: &mut impl Source,
    ) -> Result<Infallible, BatchEnd> {
        let mut budget = YieldBudget::new();
        let mut now = self.emitter.now();
        loop {
            let input = match source.next(now, BatchSequence(0)) {
                Next::Offer(message, intended) => {
                    self.held = Some((message, intended));
                    Input::Offer
                }
                Next::Commit(message, intended) => {
                    self.held = Some((message, intended));
                    Input::Commit
                }
                Next::CommitEob => Input::CommitEob,
                Next::Abandon => {
                    let at = self.emitter.now();
                    return Err(self.emitter.ended(at, Outcome::Abandoned, 0, String::new()));
                }
                Next::Wait(until) => {
                    self.rest(source.until(until)).await?;
                    now = self.emitter.now();
                    continue;
                }
            };
            now = self.emitter.now_roughly();
            self.call(now, input);
            self.perform(now).await?;
            if self.machine.is_waiting() {
                while self.machine.is_waiting() {
                    let wake_reason = self.wait().await;
                    self.handle_wake(wake_reason).await?;
                }
                now = self.emitter.now();
            } else if budget.is_over() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Handles replies until `pause` completes.
    async fn rest(&mut self, pause: impl Future<Output = ()>) -> Result<(), BatchEnd> {
        let mut pause = pin!(pause);
        loop {
            let wake_reason = tokio::select! {
                biased;
                wake_reason = self.wait() => wake_reason,
                () = &mut pause => return Ok(()),
            };
            self.handle_wake(wake_reason).await?;
        }
    }

    /// Waits for a reply or the deadline. Cancel safe.
    async fn wait(&mut self) -> WakeReason {
        let due = self.machine.due();
        let left = due.since(self.emitter.now());
        let deadline = tokio::time::sleep(Duration::from_nanos(left.as_nanos()));
        tokio::select! {
            biased;
            message = self.inbox.next() => WakeReason::Reply(message),
            () = deadline, if due < Time::NEVER => WakeReason::Due(due),
        }
    }

    async fn handle_wake(&mut self, wake_reason: WakeReason) -> Result<(), BatchEnd> {
        let now = self.emitter.now();
        match wake_reason {
            // The runtime's timers may be coarser than the state machine's.
            WakeReason::Due(due) => self.machine.wake(now.max(due), &mut self.actions),
            WakeReason::Reply(None) => {
                let reason = "the subscription was closed".to_owned();
                return Err(self.client_error(reason));
            }
            WakeReason::Reply(Some(message)) => {
                let (sequence, reply) =
                    read_reply(&message).map_err(|reason| self.client_error(reason))?;
                self.emit_reply(now, reply);
                let input = Input::Reply(sequence, reply);
                self.machine.step(now, input, &mut self.actions);
            }
        }
        self.perform(now).await
    }

    async fn perform(&mut self, now: Time) -> Result<(), BatchEnd> {
        let mut actions = std::mem::take(&mut self.actions);
        for action in actions.drain(..) {
            match action {
                Action::Publish {
                    commit,
                    sequence,
                    wants_reply,
                } => {
                    let sent = self.send(commit, sequence, wants_reply).await;
                    sent.map_err(|reason| self.client_error(reason))?;
                }
                Action::Ready | Action::Full => {}
                Action::Blocked => self.emitter.blocked(self.emitter.now_roughly()),
                Action::Unblocked => self.emitter.unblocked(now),
                Action::Ended(end) => return Err(self.ended(now, &end)),
            }
        }
        self.actions = actions;
        Ok(())
    }

    async fn send(
        &mut self,
        commit: AtomicCommit,
        sequence: BatchSequence,
        wants_reply: bool,
    ) -> Result<(), String> {
        let held = match commit {
            AtomicCommit::Eob => self.end_of_batch(),
            _ if self.keeps_message => self.copy_of_held(),
            _ => self.held.take(),
        };
        let (message, intended) = held.ok_or_else(|| "nothing to publish".to_owned())?;
        if self.first_subject.is_none() {
            self.first_subject = Some(message.subject.clone());
        }
        let bytes = message.payload.len();
        let mut headers = message.headers.unwrap_or_default();
        headers.insert(BATCH_ID, batch_id(&self.inbox_subject));
        headers.insert(BATCH_SEQUENCE, sequence.0.to_string());
        let (operation, committing) = operation_and_header(commit, sequence);
        if let Some(committing) = committing {
            headers.insert(BATCH_COMMIT, committing);
        }
        let reply = wants_reply.then(|| format!("{}.{}", self.inbox_subject, sequence.0).into());
        let outbound = OutboundMessage {
            subject: message.subject,
            reply,
            payload: message.payload,
            headers: Some(headers),
        };
        let taken = self.connection.publish_message(outbound).await;
        taken.map_err(|error| error.to_string())?;
        let at = self.emitter.now_roughly();
        self.emitter
            .published(at, operation, sequence, bytes, intended);
        Ok(())
    }

    fn copy_of_held(&self) -> Option<(Message, Time)> {
        let (held, intended) = self.held.as_ref()?;
        let message = Message {
            subject: held.subject.clone(),
            payload: held.payload.clone(),
            headers: held.headers.clone(),
        };
        Some((message, *intended))
    }

    /// Builds the end-of-batch marker, which is never stored.
    fn end_of_batch(&self) -> Option<(Message, Time)> {
        let message = Message {
            subject: self.first_subject.clone()?,
            payload: Bytes::new(),
            headers: None,
        };
        Some((message, self.emitter.now_roughly()))
    }

    /// Emits the event for a reply. Staging emits none, because the message may never be stored.
    fn emit_reply(&self, now: Time, reply: AtomicReply) {
        let frame = match reply {
            AtomicReply::Empty => return,
            AtomicReply::PubAck(ack) => ControlFrame::PubAck(ack),
            AtomicReply::Refused(code) => ControlFrame::Refused(code),
            AtomicReply::Status(code) => ControlFrame::Status(code),
        };
        let event = Event::seen(self.emitter.batch, frame);
        self.emitter.emit(now, event);
    }

    fn ended(&mut self, now: Time, end: &End) -> BatchEnd {
        if end.outcome == Outcome::Committed {
            self.emitter.acknowledged = end.acknowledged;
        }
        self.emitter
            .ended(now, end.outcome, end.code, String::new())
    }

    fn client_error(&self, reason: String) -> BatchEnd {
        let now = self.emitter.now();
        self.emitter.client_error(now, reason)
    }
}

impl<W: ClientContext> BatchClient for AtomicClient<'_, W> {
    async fn publish(mut self, source: &mut impl Source) -> BatchEnd {
        match self.publish_until_end(source).await {
            Err(end) => end,
            Ok(never) => match never {},
        }
    }
}

/// The reason for a wake-up.
enum WakeReason {
    /// A message on the batch inbox, or `None` if the subscription has closed.
    Reply(Option<async_nats::Message>),
    /// The state machine's timer for this time has expired.
    Due(Time),
}

/// Returns the operation to report for a message and the value of its commit header.
const fn operation_and_header(
    commit: AtomicCommit,
    sequence: BatchSequence,
) -> (Operation, Option<&'static str>) {
    match commit {
        AtomicCommit::Eob => (Operation::CommitEob, Some("eob")),
        AtomicCommit::Store => (Operation::Commit, Some("1")),
        AtomicCommit::No | AtomicCommit::Unknown if sequence.0 == 1 => (Operation::Start, None),
        AtomicCommit::No | AtomicCommit::Unknown => (Operation::Append, None),
    }
}

/// Returns the last token of an inbox, which is unique.
fn batch_id(inbox: &str) -> &str {
    inbox.rsplit_once('.').map_or(inbox, |(_, id)| id)
}

/// Parses a reply and the sequence of the message it answers.
fn read_reply(message: &async_nats::Message) -> Result<(BatchSequence, AtomicReply), String> {
    let subject = message.subject.as_str();
    let sequence = subject.rsplit_once('.').map_or(subject, |(_, last)| last);
    let sequence = sequence
        .parse()
        .map_err(|_| format!("unexpected reply on {subject}"))?;
    let status = message.status.map(|status| status.as_u16());
    let reply = match status.filter(|status| *status >= 300) {
        Some(status) => AtomicReply::Status(status),
        None if message.payload.is_empty() => AtomicReply::Empty,
        None => match parse_reply(&message.payload).map_err(|error| error.to_string())? {
            ServerReply::PubAck(reply) => AtomicReply::PubAck(reply.ack),
            ServerReply::Refused(error) => AtomicReply::Refused(error.number()),
            ServerReply::Ack(_) | ServerReply::Gap(_) | ServerReply::Error(_) => {
                return Err("received a fast ingest reply to an atomic batch".to_owned());
            }
        },
    };
    Ok((BatchSequence(sequence), reply))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(
        subject: &str,
        payload: &'static [u8],
        status: Option<u16>,
    ) -> Result<(u64, AtomicReply), String> {
        let message = async_nats::Message {
            subject: subject.into(),
            reply: None,
            payload: Bytes::from_static(payload),
            headers: None,
            status: status.map(|status| async_nats::StatusCode::from_u16(status).unwrap()),
            description: None,
            length: payload.len(),
        };
        read_reply(&message).map(|(sequence, reply)| (sequence.0, reply))
    }

    #[test]
    fn parses_replies_and_their_sequence() {
        let staged = read("_INBOX.a.1", b"", None);
        assert_eq!(staged, Ok((1, AtomicReply::Empty)));
        let status = read("_INBOX.a.7", b"", Some(503));
        assert_eq!(status, Ok((7, AtomicReply::Status(503))));
        let refused =
            br#"{"error":{"code":400,"err_code":10174,"description":"x"},"stream":"S","seq":0}"#;
        assert_eq!(
            read("_INBOX.a.2", refused, None),
            Ok((2, AtomicReply::Refused(10_174)))
        );
        let pub_ack = read(
            "_INBOX.a.3",
            br#"{"stream":"S","seq":9,"batch":"a","count":3}"#,
            None,
        );
        assert!(matches!(pub_ack, Ok((3, AtomicReply::PubAck(ack))) if ack.sequence.0 == 9));
    }

    #[test]
    fn rejects_malformed_replies() {
        for (subject, payload) in [
            ("_INBOX.a.x", b"".as_slice()),
            ("_INBOX.a.-1", b""),
            ("_INBOX.a.1", b"{"),
            ("_INBOX.a.1", br#"{"type":"ack","seq":5,"msgs":10}"#),
        ] {
            assert!(read(subject, payload, None).is_err(), "{subject}");
        }
    }

    #[test]
    fn sets_commit_header() {
        let words = |commit, sequence| operation_and_header(commit, BatchSequence(sequence));
        assert_eq!(words(AtomicCommit::No, 1), (Operation::Start, None));
        assert_eq!(words(AtomicCommit::No, 2), (Operation::Append, None));
        assert_eq!(
            words(AtomicCommit::Store, 1),
            (Operation::Commit, Some("1"))
        );
        assert_eq!(
            words(AtomicCommit::Eob, 3),
            (Operation::CommitEob, Some("eob"))
        );
    }
}
