//! Client state machine for one atomic batch: sequences, requested acks, deadlines and outcome.
//!
//! The driver offers messages, publishes them with the batch headers as instructed, and correlates
//! replies by reply subject. Atomic batches have no pings, so a batch that exceeds the server's
//! idle timeout is abandoned. ADR-50 [atomic.start, atomic.append].

use super::knobs::{AtomicKnobs, OnNoResponders, OnTimeout};
use crate::batch::fast::knobs::OnRefusedPublish;
use crate::batch::fast::publisher::{End, Outcome};
use crate::batch::message::AtomicCommit;
use crate::nats::BatchSequence;
use crate::nats::ack::PubAck;
use crate::nats::error_code::ErrorCode;
use crate::nats::header::{EXPECTED_LAST_MESSAGE_ID, EXPECTED_LAST_SEQUENCE, Status};
use tidegate_core::machine::{Machine, Sink, Time};

/// How often the application attempts a publish that its connection refuses.
const ATTEMPTS: u32 = 100;
/// What the headers of the batch protocol start with.
const PROTOCOL_HEADERS: &str = "Nats-Batch-";

/// Atomic publisher settings.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Settings {
    /// Wait for an ack of the first message, to detect missing server support early.
    pub ack_first: bool,
    /// Wait for an ack of every Nth message; 0 disables this.
    pub ack_every: u64,
    /// Timeout for each ack and for the PubAck.
    pub ack_timeout: Time,
    /// The server's maximum batch size, at least 1.
    pub messages_max: u64,
}

/// An input to the publisher.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// Adds a message. Valid as the first input or after [`Action::Ready`].
    Offer,
    /// Adds a final message and commits. Valid whenever `Offer` is.
    Commit,
    /// Commits a non-empty batch without adding a message. Valid after `Ready` or [`Action::Full`].
    CommitEob,
    /// A reply to the message with this sequence arrived.
    Reply(BatchSequence, AtomicReply),
    /// The connection failed to send a message.
    PublishFailed,
}

/// A server reply to an atomic publisher.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum AtomicReply {
    /// An empty reply: the message is staged.
    Empty,
    /// The batch is stored.
    PubAck(PubAck),
    /// An error, identified by `err_code`.
    Refused(u16),
    /// A status without a body: 503 or 429.
    Status(u16),
}

/// An instruction or notification for the driver.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Action {
    /// Send a message, or the end of the batch.
    Publish {
        /// The value of the commit header.
        commit: AtomicCommit,
        /// Batch sequence.
        sequence: BatchSequence,
        /// Whether to set a reply subject.
        wants_reply: bool,
    },
    /// The publisher can accept another message.
    Ready,
    /// The batch has reached its maximum size and accepts only an EOB.
    Full,
    /// The publisher is waiting for an ack.
    Blocked,
    /// The ack arrived or the batch ended.
    Unblocked,
    /// The batch ended. This is the last action.
    Ended(End),
}

/// The client half of one atomic batch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Publisher {
    settings: Settings,
    knobs: AtomicKnobs,
    /// The latest request, until it has been repeated after a timeout.
    repeatable: Option<Action>,
    /// Highest batch sequence sent, excluding an EOB.
    sent: BatchSequence,
    /// Highest batch sequence that is known to be staged.
    acknowledged: BatchSequence,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum State {
    /// Accepting messages.
    Open,
    /// Waiting for the ack of the latest message.
    Blocked {
        deadline: Time,
    },
    /// The commit is sent, with this sequence.
    Committing {
        deadline: Time,
        sequence: BatchSequence,
    },
    Ended,
}

impl Publisher {
    /// A publisher that has sent nothing.
    pub const fn new(settings: Settings) -> Self {
        Self {
            settings,
            knobs: AtomicKnobs::SAFE,
            repeatable: None,
            sent: BatchSequence(0),
            acknowledged: BatchSequence(0),
            state: State::Open,
        }
    }

    /// Replaces the safe behaviour, and the acks that the settings request.
    #[must_use]
    pub fn with_knobs(mut self, knobs: AtomicKnobs) -> Self {
        self.settings.ack_first = knobs.ack_first;
        self.settings.ack_every = knobs.ack_every.into();
        self.knobs = knobs;
        self
    }

    /// Whether a call waits for a reply.
    pub const fn is_waiting(&self) -> bool {
        matches!(self.state, State::Blocked { .. } | State::Committing { .. })
    }

    /// Applies the client's guards to the next message, which has headers with these names. Returns `false` if they
    /// have ended the batch.
    pub fn admit<'n>(
        &mut self,
        mut headers: impl Iterator<Item = &'n str>,
        out: &mut dyn Sink<Action>,
    ) -> bool {
        let is_restricted = |name: &str| {
            name.starts_with(PROTOCOL_HEADERS)
                || name == EXPECTED_LAST_MESSAGE_ID
                || (name == EXPECTED_LAST_SEQUENCE && self.sent.0 > 0)
        };
        let limit = self.knobs.max_messages.filter(|limit| *limit > 0);
        let error = if limit.is_some_and(|limit| self.sent.0 >= limit.into()) {
            ErrorCode::AtomicTooLarge
        } else if self.knobs.checks_headers && headers.any(is_restricted) {
            ErrorCode::AtomicHeader
        } else {
            return true;
        };
        self.end(Outcome::ClientError, error.number(), None, out);
        false
    }

    /// Steps with a call on a connection that may refuse to publish. `refuses` is called once per attempt.
    pub fn attempt(
        &mut self,
        now: Time,
        call: Input,
        mut refuses: impl FnMut() -> bool,
        out: &mut dyn Sink<Action>,
    ) {
        let reaction = self.knobs.on_refused_publish;
        let retries = reaction == OnRefusedPublish::ReuseSequence;
        if !refuses() || (retries && (1..ATTEMPTS).any(|_| !refuses())) {
            self.step(now, call, out);
        } else if reaction == OnRefusedPublish::SkipSequence && call == Input::Offer {
            self.sent = self.sent.next();
            self.emit_window_state(out);
        } else {
            self.step(now, Input::PublishFailed, out);
        }
    }

    /// Highest batch sequence sent, excluding an EOB.
    pub const fn sent(&self) -> BatchSequence {
        self.sent
    }

    /// Whether the publisher can accept another message.
    pub const fn is_ready(&self) -> bool {
        matches!(self.state, State::Open) && !self.is_full()
    }

    /// Whether the batch has ended.
    pub const fn is_over(&self) -> bool {
        matches!(self.state, State::Ended)
    }

    const fn is_full(&self) -> bool {
        self.sent.0 >= self.settings.messages_max
    }

    fn offer(&mut self, now: Time, out: &mut dyn Sink<Action>) {
        if !self.is_ready() {
            return;
        }
        let sequence = self.sent.next();
        self.sent = sequence;
        let every = self.settings.ack_every;
        let wants_reply = (self.settings.ack_first && sequence == BatchSequence(1))
            || (every > 0 && sequence.0.is_multiple_of(every))
            || self.knobs.ack_at.map(u64::from) == Some(sequence.0);
        let publish = Action::Publish {
            commit: AtomicCommit::No,
            sequence,
            wants_reply,
        };
        out.emit(publish);
        if wants_reply {
            let deadline = self.begin_wait(now, publish);
            self.state = State::Blocked { deadline };
            out.emit(Action::Blocked);
        } else {
            self.emit_window_state(out);
        }
    }

    fn commit(&mut self, now: Time, commit: AtomicCommit, out: &mut dyn Sink<Action>) {
        let is_eob = commit == AtomicCommit::Eob;
        let is_valid = if is_eob {
            // An empty batch cannot be committed.
            self.state == State::Open && self.sent > BatchSequence(0)
        } else {
            self.is_ready()
        };
        if !is_valid {
            return;
        }
        let sequence = self.sent.next();
        if !is_eob {
            self.sent = sequence;
        }
        let publish = Action::Publish {
            commit,
            sequence,
            wants_reply: true,
        };
        out.emit(publish);
        self.state = State::Committing {
            deadline: self.begin_wait(now, publish),
            sequence,
        };
    }

    /// Returns the deadline for the reply to `request`.
    fn begin_wait(&mut self, now: Time, request: Action) -> Time {
        match self.knobs.on_timeout {
            OnTimeout::Wait => return Time::NEVER,
            OnTimeout::ReuseSequence => self.repeatable = Some(request),
            OnTimeout::InDoubt => {}
        }
        now + self.settings.ack_timeout
    }

    fn on_reply(&mut self, to: BatchSequence, reply: AtomicReply, out: &mut dyn Sink<Action>) {
        if self.is_over() {
            return;
        }
        match reply {
            AtomicReply::Empty => self.on_empty(to, out),
            AtomicReply::PubAck(ack) => self.on_pub_ack(to, ack, out),
            AtomicReply::Refused(_)
                if self.knobs.ignores_commit_error
                    && matches!(self.state, State::Committing { .. }) =>
            {
                self.acknowledged = self.sent;
                self.end(Outcome::Committed, 0, None, out);
            }
            AtomicReply::Refused(code) => self.end(Outcome::Refused, code, None, out),
            AtomicReply::Status(code) if code == Status::NO_RESPONDERS.code => {
                match self.knobs.on_no_responders {
                    OnNoResponders::Fail => self.end(Outcome::NoResponders, code, None, out),
                    OnNoResponders::Cancel => self.end(Outcome::TimedOut, 0, None, out),
                }
            }
            // Losing one message fails the whole batch.
            AtomicReply::Status(code) => self.end(Outcome::Refused, code, None, out),
        }
    }

    fn on_empty(&mut self, to: BatchSequence, out: &mut dyn Sink<Action>) {
        if let State::Committing { sequence, .. } = self.state
            && sequence == to
        {
            // The responder is not a stream.
            return self.end(Outcome::ClientError, 0, None, out);
        }
        // Acks are cumulative.
        self.acknowledged = self.acknowledged.max(to.min(self.sent));
        if matches!(self.state, State::Blocked { .. }) && self.acknowledged >= self.sent {
            self.state = State::Open;
            out.emit(Action::Unblocked);
            self.emit_window_state(out);
        }
    }

    /// Only the commit's PubAck covers the batch. A stream that ignores the batch headers stores
    /// and acks each message individually.
    fn on_pub_ack(&mut self, to: BatchSequence, ack: PubAck, out: &mut dyn Sink<Action>) {
        let is_of_batch = match self.state {
            State::Committing { sequence, .. } => {
                let expected = if self.knobs.counts_eob {
                    sequence
                } else {
                    self.sent
                };
                sequence == to && ack.count == Some(expected) && !ack.duplicate
            }
            State::Open | State::Blocked { .. } | State::Ended => false,
        };
        if is_of_batch {
            self.acknowledged = self.sent;
            self.end(Outcome::Committed, 0, Some(ack), out);
        } else {
            self.end(Outcome::ClientError, 0, Some(ack), out);
        }
    }

    fn emit_window_state(&self, out: &mut dyn Sink<Action>) {
        out.emit(if self.is_full() {
            Action::Full
        } else {
            Action::Ready
        });
    }

    fn end(
        &mut self,
        outcome: Outcome,
        code: u16,
        pub_ack: Option<PubAck>,
        out: &mut dyn Sink<Action>,
    ) {
        if matches!(self.state, State::Blocked { .. }) {
            out.emit(Action::Unblocked);
        }
        self.state = State::Ended;
        out.emit(Action::Ended(End {
            outcome,
            code,
            acknowledged: self.acknowledged,
            pub_ack,
        }));
    }
}

impl Machine for Publisher {
    type Input = Input;
    type Action = Action;

    fn step(&mut self, now: Time, input: Input, out: &mut dyn Sink<Action>) {
        match input {
            Input::Offer => self.offer(now, out),
            Input::Commit => self.commit(now, AtomicCommit::Store, out),
            Input::CommitEob => self.commit(now, AtomicCommit::Eob, out),
            Input::Reply(to, reply) => self.on_reply(to, reply, out),
            Input::PublishFailed if self.is_over() => {}
            Input::PublishFailed => self.end(Outcome::ClientError, 0, None, out),
        }
    }

    fn due(&self) -> Time {
        match self.state {
            State::Blocked { deadline } | State::Committing { deadline, .. } => deadline,
            State::Open | State::Ended => Time::NEVER,
        }
    }

    fn wake(&mut self, now: Time, out: &mut dyn Sink<Action>) {
        if self.due() > now {
            return;
        }
        match (self.repeatable.take(), &mut self.state) {
            (Some(request), State::Blocked { deadline } | State::Committing { deadline, .. }) => {
                *deadline = now + self.settings.ack_timeout;
                out.emit(request);
            }
            _ => self.end(Outcome::TimedOut, 0, None, out),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nats::StreamSequence;

    const SETTINGS: Settings = Settings {
        ack_first: true,
        ack_every: 3,
        ack_timeout: Time::from_secs(5),
        messages_max: 1_000,
    };

    struct Fixture {
        publisher: Publisher,
        now: Time,
    }

    impl Fixture {
        const fn new(settings: Settings) -> Self {
            Self {
                publisher: Publisher::new(settings),
                now: Time::from_secs(1),
            }
        }

        /// A publisher with the given number of messages staged and no first ack outstanding.
        fn with(settings: Settings, messages: u64) -> Self {
            let mut fixture = Self::new(settings);
            for sequence in 1..=messages {
                fixture.step(Input::Offer);
                fixture.reply(sequence, AtomicReply::Empty);
            }
            fixture
        }

        fn step(&mut self, input: Input) -> Vec<Action> {
            let mut out = Vec::new();
            self.publisher.step(self.now, input, &mut out);
            out
        }

        fn reply(&mut self, sequence: u64, reply: AtomicReply) -> Vec<Action> {
            self.step(Input::Reply(BatchSequence(sequence), reply))
        }
    }

    const fn publish(commit: AtomicCommit, sequence: u64, wants_reply: bool) -> Action {
        Action::Publish {
            commit,
            sequence: BatchSequence(sequence),
            wants_reply,
        }
    }

    const fn ended(outcome: Outcome, code: u16, acknowledged: u64) -> Action {
        Action::Ended(End {
            outcome,
            code,
            acknowledged: BatchSequence(acknowledged),
            pub_ack: None,
        })
    }

    const fn pub_ack(count: u64) -> PubAck {
        PubAck {
            sequence: StreamSequence(70),
            count: Some(BatchSequence(count)),
            duplicate: false,
        }
    }

    #[test]
    fn awaits_first_and_periodic_acks() {
        let mut fixture = Fixture::new(SETTINGS);
        let no = AtomicCommit::No;
        let sent = fixture.step(Input::Offer);
        assert_eq!(sent, [publish(no, 1, true), Action::Blocked]);
        assert!(!fixture.publisher.is_ready());
        assert_eq!(fixture.step(Input::Offer), [], "nothing is taken meanwhile");
        let acked = fixture.reply(1, AtomicReply::Empty);
        assert_eq!(acked, [Action::Unblocked, Action::Ready]);
        let sent = fixture.step(Input::Offer);
        assert_eq!(sent, [publish(no, 2, false), Action::Ready]);
        let sent = fixture.step(Input::Offer);
        assert_eq!(sent, [publish(no, 3, true), Action::Blocked]);
        // The ack of an earlier message does not end this wait.
        assert_eq!(fixture.reply(1, AtomicReply::Empty), []);
        let acked = fixture.reply(3, AtomicReply::Empty);
        assert_eq!(acked, [Action::Unblocked, Action::Ready]);
    }

    #[test]
    fn only_commit_has_reply_without_acks() {
        let mut fixture = Fixture::new(Settings {
            ack_first: false,
            ack_every: 0,
            ..SETTINGS
        });
        for sequence in 1..=5 {
            let sent = fixture.step(Input::Offer);
            let message = publish(AtomicCommit::No, sequence, false);
            assert_eq!(sent, [message, Action::Ready]);
        }
        assert_eq!(fixture.publisher.due(), Time::NEVER);
        let sent = fixture.step(Input::Commit);
        assert_eq!(sent, [publish(AtomicCommit::Store, 6, true)]);
    }

    #[test]
    fn a_pub_ack_with_the_right_count_commits() {
        for (input, commit, count) in [
            (Input::Commit, AtomicCommit::Store, 3),
            (Input::CommitEob, AtomicCommit::Eob, 2),
        ] {
            let mut fixture = Fixture::with(SETTINGS, 2);
            assert_eq!(fixture.step(input), [publish(commit, 3, true)]);
            let over = fixture.reply(3, AtomicReply::PubAck(pub_ack(count)));
            let end = End {
                outcome: Outcome::Committed,
                code: 0,
                acknowledged: BatchSequence(count),
                pub_ack: Some(pub_ack(count)),
            };
            assert_eq!(over, [Action::Ended(end)]);
            assert!(fixture.publisher.is_over());
            assert_eq!(fixture.reply(3, AtomicReply::PubAck(pub_ack(count))), []);
        }
    }

    #[test]
    fn partial_pub_ack_does_not_commit() {
        let outcome = |fixture: &mut Fixture, sequence, ack| {
            let over = fixture.reply(sequence, AtomicReply::PubAck(ack));
            match over.last() {
                Some(Action::Ended(end)) => end.outcome,
                other => panic!("{other:?}"),
            }
        };
        // The stream stores single messages and knows nothing of batches.
        let plain = PubAck {
            count: None,
            ..pub_ack(1)
        };
        let mut fixture = Fixture::new(SETTINGS);
        fixture.step(Input::Offer);
        assert_eq!(outcome(&mut fixture, 1, plain), Outcome::ClientError);
        for ack in [plain, pub_ack(2), pub_ack(4)] {
            let mut fixture = Fixture::with(SETTINGS, 2);
            fixture.step(Input::Commit);
            assert_eq!(outcome(&mut fixture, 3, ack), Outcome::ClientError);
        }
        let mut fixture = Fixture::with(SETTINGS, 2);
        fixture.step(Input::Commit);
        let over = fixture.reply(3, AtomicReply::Empty);
        assert_eq!(over, [ended(Outcome::ClientError, 0, 2)]);
    }

    #[test]
    fn any_error_ends_the_batch() {
        for (reply, outcome, code) in [
            (AtomicReply::Refused(10_174), Outcome::Refused, 10_174),
            (AtomicReply::Status(503), Outcome::NoResponders, 503),
            (AtomicReply::Status(429), Outcome::Refused, 429),
        ] {
            let mut fixture = Fixture::new(SETTINGS);
            fixture.step(Input::Offer);
            let over = fixture.reply(1, reply);
            assert_eq!(over, [Action::Unblocked, ended(outcome, code, 0)]);

            let mut fixture = Fixture::with(SETTINGS, 2);
            fixture.step(Input::CommitEob);
            assert_eq!(fixture.reply(3, reply), [ended(outcome, code, 2)]);
        }
    }

    #[test]
    fn ack_wait_times_out() {
        let mut fixture = Fixture::new(SETTINGS);
        fixture.step(Input::Offer);
        assert_eq!(fixture.publisher.due(), Time::from_secs(6));
        let mut out = Vec::new();
        fixture.publisher.wake(Time::from_secs(5), &mut out);
        assert_eq!(out, []);
        fixture.publisher.wake(Time::from_secs(6), &mut out);
        assert_eq!(out, [Action::Unblocked, ended(Outcome::TimedOut, 0, 0)]);
        assert_eq!(fixture.publisher.due(), Time::NEVER);

        let mut fixture = Fixture::with(SETTINGS, 2);
        fixture.step(Input::Commit);
        let mut out = Vec::new();
        fixture.publisher.wake(Time::from_secs(6), &mut out);
        assert_eq!(out, [ended(Outcome::TimedOut, 0, 2)]);
    }

    #[test]
    fn full_batch_accepts_only_eob() {
        let settings = Settings {
            messages_max: 2,
            ..SETTINGS
        };
        let mut fixture = Fixture::with(settings, 1);
        let sent = fixture.step(Input::Offer);
        assert_eq!(sent, [publish(AtomicCommit::No, 2, false), Action::Full]);
        assert_eq!(fixture.step(Input::Offer), []);
        assert_eq!(fixture.step(Input::Commit), []);
        let sent = fixture.step(Input::CommitEob);
        assert_eq!(sent, [publish(AtomicCommit::Eob, 3, true)]);
    }

    #[test]
    fn empty_batch_sends_no_eob() {
        let mut fixture = Fixture::new(SETTINGS);
        assert_eq!(fixture.step(Input::CommitEob), []);
        let sent = fixture.step(Input::Commit);
        assert_eq!(sent, [publish(AtomicCommit::Store, 1, true)]);
    }

    #[test]
    fn send_failure_ends_the_batch() {
        let mut fixture = Fixture::with(SETTINGS, 1);
        fixture.step(Input::Offer);
        let over = fixture.step(Input::PublishFailed);
        assert_eq!(over, [ended(Outcome::ClientError, 0, 1)]);
        assert_eq!(fixture.step(Input::PublishFailed), []);
    }
}
