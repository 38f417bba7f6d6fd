//! A publisher in the event lane: its plan and state machine. `frames` builds the network frames of fast
//! batches, and `plain` runs synchronous and asynchronous publishers.

mod frames;
mod plain;
mod subjects;

use std::sync::Arc;

use self::frames::HostSink;
pub(super) use self::frames::fixed_reply_bytes;
use self::plain::PlainClient;
pub(super) use self::subjects::HostSubjects;
use super::fabric::{Fabric, PLAIN_FLOW, UpFrame, Wake};
use tidegate_core::machine::{Machine, Time};
use tidegate_driver::load::{PayloadContent, Plan, Planned, Step};
use tidegate_model::batch::fast::publisher::{self, ControlFrame, End, Outcome, Publisher};
use tidegate_model::event::{BatchNumber, Event, PublisherId};
use tidegate_model::nats::header::Headers;
use tidegate_model::nats::{BatchSequence, GapMode, Operation};
use tidegate_model::server::Server;
use tidegate_model::server::message::{
    BatchHandle, ConnectionId, Control, Publish, ReplyTo, SubjectId,
};
use tidegate_scenario::{Commit, HeaderRule};

/// Set in a reply tag, above the batch number, if the request is a commit.
pub(super) const COMMIT_TAG: u64 = 1 << 32;

/// Settings shared by the hosts of a group.
pub(super) struct Group {
    pub(super) settings: Arc<publisher::Settings>,
    pub(super) publish_cost: Time,
    /// The length of a reply subject without its sequence.
    pub(super) reply_bytes: u32,
    pub(super) message_ids: bool,
    pub(super) headers: Vec<HeaderRule>,
}

/// One publisher of the run.
pub(super) struct Host {
    pub(super) id: PublisherId,
    pub(super) group: Arc<Group>,
    pub(super) plan: Plan,
    pub(super) subjects: HostSubjects,
    pub(super) done: bool,
    /// When the timer in the queue fires. It may be early, so most steps leave it alone.
    timer_at: Time,
    /// The open fast batch.
    open: Option<Open>,
    /// Present instead for a synchronous or asynchronous publisher.
    plain: Option<Box<PlainClient>>,
}

struct Open {
    number: BatchNumber,
    core: Publisher,
    /// The message that the core holds or is about to publish.
    planned: Option<Planned>,
    /// The first subject used, which pings and end-of-batch markers reuse.
    home: (SubjectId, u32),
}

/// A publisher that waits for a reply.
pub(super) struct Waiting {
    pub(super) batch: BatchNumber,
    acknowledged: BatchSequence,
    opening: bool,
    gap: GapMode,
}

impl Waiting {
    /// Whether this reply would let the publisher make progress.
    pub(super) fn is_released_by(&self, frame: &ControlFrame) -> bool {
        match frame {
            ControlFrame::Ack(ack) => self.opening || ack.sequence > self.acknowledged,
            ControlFrame::PubAck(_) | ControlFrame::Refused(_) => true,
            // In gap mode ok, both are informational.
            ControlFrame::Gap(_) | ControlFrame::Error { .. } => self.gap == GapMode::Fail,
            ControlFrame::Status(_) => false,
        }
    }
}

/// The simulation state that hosts share.
pub(super) struct Shared<'w, 'o> {
    pub(super) fabric: &'w mut Fabric<'o>,
    /// Used only to intern subjects and to charge for sockets.
    pub(super) server: &'w mut Server,
    pub(super) content: &'w PayloadContent,
    pub(super) next_batch: &'w mut u32,
    pub(super) publishers: usize,
    /// Whether the batch has nothing in flight. Checked when a wait ends without a reply.
    pub(super) is_quiescent: bool,
}

impl Shared<'_, '_> {
    /// Allocates the number of a new batch.
    const fn number_batch(&mut self) -> BatchNumber {
        let number = BatchNumber(*self.next_batch);
        *self.next_batch += 1;
        number
    }
}

/// The label in the upper half of a reply tag. Only a plain publish has a valid one.
pub(super) const fn label_of(to: ReplyTo) -> u32 {
    (to.tag >> 32) as u32
}

/// Converts a publisher's frame to a server input, with the given headers.
#[inline(always)]
pub(super) fn unpack(
    connection: ConnectionId,
    frame: &UpFrame,
    headers: Option<Arc<Headers>>,
) -> Publish {
    let (control, upper_tag) = if frame.flow == PLAIN_FLOW {
        (Control::Plain, u64::from(frame.payload.digest) << 32)
    } else {
        let control = Control::Fast {
            batch: BatchHandle(frame.batch.0),
            flow: frame.flow,
            gap: frame.gap,
            sequence: frame.sequence,
            operation: frame.operation,
        };
        let commits = matches!(frame.operation, Operation::Commit | Operation::CommitEob);
        (control, if commits { COMMIT_TAG } else { 0 })
    };
    Publish {
        subject: frame.subject,
        reply: Some(ReplyTo {
            connection,
            tag: u64::from(frame.batch.0) | upper_tag,
        }),
        control,
        payload: frame.payload,
        headers,
        wire_bytes: frame.wire_bytes,
    }
}

impl Host {
    pub(super) fn new(
        id: PublisherId,
        group: Arc<Group>,
        plan: Plan,
        subjects: HostSubjects,
    ) -> Self {
        let plain = plan.plain_settings();
        Self {
            plain: plain.map(|settings| Box::new(PlainClient::new(settings))),
            id,
            group,
            plan,
            subjects,
            done: false,
            timer_at: Time::NEVER,
            open: None,
        }
    }

    /// What this publisher waits for, if it has an open batch.
    pub(super) fn waiting(&self) -> Option<Waiting> {
        let open = self.open.as_ref()?;
        Some(Waiting {
            batch: open.number,
            acknowledged: open.core.acknowledged(),
            opening: open.core.is_opening(),
            gap: self.group.settings.gap,
        })
    }

    /// Whether firing the timer now would end the open batch. Most timers are early or only send a ping.
    pub(super) fn times_out(&self, now: Time) -> bool {
        let mut actions = Vec::new();
        if let Some(open) = self.open.as_ref().filter(|open| open.core.due() <= now) {
            open.core.clone().wake(now, &mut actions);
        }
        actions
            .iter()
            .any(|action| matches!(action, publisher::Action::Ended(_)))
    }

    /// Executes the plan's next step.
    #[inline(never)]
    pub(super) fn ready(&mut self, shared: &mut Shared<'_, '_>) {
        if self.plain.is_some() {
            return self.with_plain(|client, host| client.ready(host, shared));
        }
        // The server may have ended the batch since the publisher became ready.
        if self.open.as_ref().is_some_and(|open| !open.core.is_ready()) {
            return;
        }
        let now = shared.fabric.now;
        match self.plan.step(now) {
            Step::Wait(until) => self.arm_ready(shared, until),
            Step::Offer(planned) => {
                if self.open.is_none() {
                    self.start_batch(planned, shared);
                }
                if let Some(open) = &mut self.open {
                    open.planned = Some(planned);
                }
                let input = if planned.last {
                    publisher::Input::Commit
                } else {
                    publisher::Input::Offer
                };
                self.step(input, shared);
            }
            Step::End => match (self.plan.commit(), self.open.is_some()) {
                (_, false) => self.next_batch(Outcome::Abandoned, BatchSequence(0), now, shared),
                (Commit::None, true) => self.leave(Outcome::Abandoned, shared),
                (Commit::Eob | Commit::Message, true) => {
                    self.step(publisher::Input::CommitEob, shared);
                }
            },
            Step::Done => self.finish(shared),
        }
    }

    fn finish(&mut self, shared: &mut Shared<'_, '_>) {
        self.done = true;
        self.emit_withheld(shared);
        shared
            .fabric
            .emit(&Event::PublisherDone { publisher: self.id });
    }

    /// Runs `act` if this is a synchronous or asynchronous publisher.
    #[inline(never)]
    fn with_plain(&mut self, act: impl FnOnce(&mut PlainClient, &mut Self)) {
        if let Some(mut client) = self.plain.take() {
            act(&mut client, self);
            self.plain = Some(client);
        }
    }

    /// Fires the state machine's timer.
    pub(super) fn timer(&mut self, shared: &mut Shared<'_, '_>) {
        self.timer_at = Time::NEVER;
        self.with_plain(|client, host| client.timer(host, shared));
        self.act(shared, |core, now, sink| core.wake(now, sink));
    }

    /// Handles a reply. Replies to an ended batch are dropped, since its subscription is gone.
    #[inline(always)]
    pub(super) fn reply(
        &mut self,
        batch: BatchNumber,
        frame: ControlFrame,
        shared: &mut Shared<'_, '_>,
    ) {
        if self
            .open
            .as_ref()
            .is_none_or(|open| open.number != batch || !open.core.is_subscribed())
        {
            return self.with_plain(|client, host| client.reply(batch, frame, host, shared));
        }
        shared.fabric.emit(&Event::seen(batch, frame));
        let answers_commit = matches!(frame, ControlFrame::PubAck(_))
            && shared.fabric.commit_answered[self.id.0 as usize] == Some(batch);
        self.act(shared, |core, now, sink| {
            core.receive(now, frame, answers_commit, sink);
        });
    }

    /// Stops the publisher because the run has ended.
    pub(super) fn interrupt(&mut self, shared: &mut Shared<'_, '_>) {
        if self.open.is_some() {
            self.leave(Outcome::Interrupted, shared);
        }
        self.with_plain(|client, host| client.end(Outcome::Interrupted, host, shared));
        if !self.done {
            self.emit_withheld(shared);
        }
    }

    fn emit_withheld(&self, shared: &mut Shared<'_, '_>) {
        let messages = self.plan.withheld(shared.fabric.now);
        if messages > 0 {
            shared.fabric.emit(&Event::Withheld {
                publisher: self.id,
                messages,
            });
        }
    }

    #[cold]
    fn start_batch(&mut self, planned: Planned, shared: &mut Shared<'_, '_>) {
        let number = shared.number_batch();
        let settings = &self.group.settings;
        shared.fabric.emit(&Event::BatchStarted {
            publisher: self.id,
            batch: number,
            flow: settings.flow,
            outstanding_acks: u16::from(settings.outstanding_acks),
            gap: settings.gap,
        });
        let home = self.subjects.get(planned.subject, shared.server);
        self.open = Some(Open {
            number,
            core: Publisher::new(Arc::clone(settings))
                .with_ping_interval(self.plan.ping_interval())
                .with_knobs(self.plan.knobs()),
            planned: None,
            home,
        });
    }

    #[inline(always)]
    fn step(&mut self, input: publisher::Input, shared: &mut Shared<'_, '_>) {
        let Some(open) = &self.open else { return };
        let refuses = |operation| shared.fabric.refuses(self.id, operation);
        if open.core.attempt(input, refuses) {
            self.act(
                shared,
                #[inline(always)]
                |core, now, sink| core.step_inline(now, input, sink),
            );
        } else {
            std::hint::cold_path();
            self.act(shared, |core, _, sink| core.refused(input, sink));
        }
    }

    /// Steps the state machine and performs its actions.
    #[inline(always)]
    fn act(
        &mut self,
        shared: &mut Shared<'_, '_>,
        act: impl FnOnce(&mut Publisher, Time, &mut HostSink<'_, '_, '_>),
    ) {
        let now = shared.fabric.now;
        let Some(open) = &mut self.open else { return };
        let mut end = None;
        let mut sink = HostSink {
            id: self.id,
            group: &self.group,
            subjects: &self.subjects,
            batch: open.number,
            planned: open.planned.as_ref(),
            home: open.home,
            shared,
            ready: false,
            end: &mut end,
        };
        act(&mut open.core, now, &mut sink);
        let ready = sink.ready;
        let due = open.core.due();
        self.arm_timer(shared, due);
        if ready {
            self.arm_ready(shared, now + self.group.publish_cost);
        }
        if let Some(end) = end {
            self.ended(end, shared);
        }
    }

    #[cold]
    fn ended(&mut self, end: End, shared: &mut Shared<'_, '_>) {
        let Some(open) = self.open.take() else { return };
        let batch = open.number;
        if end.outcome == Outcome::TimedOut && shared.is_quiescent {
            shared.fabric.emit(&Event::AtRest { batch });
        }
        let End {
            outcome,
            code,
            acknowledged,
            ..
        } = end;
        shared.fabric.emit(&Event::BatchEnded {
            batch,
            outcome,
            code,
            acknowledged,
        });
        let now = shared.fabric.now;
        let sent = open.core.sent();
        self.next_batch(outcome, sent, now + self.group.publish_cost, shared);
    }

    /// Abandons the open batch without notifying the server.
    fn leave(&mut self, outcome: Outcome, shared: &mut Shared<'_, '_>) {
        let Some(open) = self.open.take() else { return };
        let batch = open.number;
        if outcome == Outcome::Interrupted && shared.is_quiescent {
            shared.fabric.emit(&Event::AtRest { batch });
        }
        let acknowledged = open.core.acknowledged();
        shared.fabric.emit(&Event::BatchEnded {
            batch,
            outcome,
            code: 0,
            acknowledged,
        });
        self.timer_at = Time::NEVER;
        shared.fabric.queue.arm(
            Wake::Timer(self.id.0 as usize).index(shared.publishers),
            Time::NEVER,
        );
        let now = shared.fabric.now;
        let sent = open.core.sent();
        self.next_batch(outcome, sent, now + self.group.publish_cost, shared);
    }

    fn next_batch(
        &mut self,
        outcome: Outcome,
        sent: BatchSequence,
        at: Time,
        shared: &mut Shared<'_, '_>,
    ) {
        self.plan.batch_over(outcome, sent);
        self.arm_ready(shared, at);
    }

    #[inline(always)]
    fn arm_timer(&mut self, shared: &mut Shared<'_, '_>, due: Time) {
        if due < self.timer_at {
            self.timer_at = due;
            let timer = Wake::Timer(self.id.0 as usize).index(shared.publishers);
            shared.fabric.queue.arm(timer, due);
        }
    }

    #[inline(always)]
    fn arm_ready(&self, shared: &mut Shared<'_, '_>, at: Time) {
        shared
            .fabric
            .queue
            .arm(Wake::Ready(self.id.0 as usize).index(shared.publishers), at);
    }
}
