//! Feeds one publisher's plan to a client, in the wire lane and in live runs.

use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;

use async_nats::jetstream::Context;

use super::{ClientCode, MessageMaker, Plan, Planned, Step};
use crate::client::{
    Appender, AtomicClient, BatchClient, BatchEnd, BatchSettings, ClientContext, CoreClient,
    CustomClient, ExtraAtomicClient, ExtraClient, JetStreamClient, Next, PublishClient,
    RawConnection, Source,
};
use tidegate_core::machine::Time;
use tidegate_model::batch::fast::publisher::Settings;
use tidegate_model::batch::plain;
use tidegate_model::event::{BatchNumber, Event, Outcome};
use tidegate_model::nats::{BatchSequence, Operation};
use tidegate_scenario::Commit;

/// Simulated client CPU time accumulates to this amount before the runner sleeps.
pub const CPU_SLICE: Time = Time::from_micros(10);

/// A client context with timers.
pub trait Timed: ClientContext {
    /// Completes at `at`, or when the run stops.
    fn until(&self, at: Time) -> impl Future<Output = ()>;
}

/// The environment that a runner needs.
pub trait World: Timed {
    /// Allocates the number of a new batch.
    fn open_batch(&self) -> BatchNumber;

    /// Called with each message just before it is sent.
    fn made(&self, _batch: BatchNumber, _sequence: BatchSequence, _payload: &[u8]) {}

    /// When the run was stopped, if it was. Publishers then end their batches.
    fn stopped(&self) -> Option<Time>;
}

/// A publisher's connection and client implementation.
#[derive(Clone)]
pub enum Transport {
    /// An async-nats connection, used by the given client.
    Nats(Box<Context>, ClientCode),
    /// A raw connection, used by the core client.
    Cable(RawConnection),
}

impl Transport {
    const fn code(&self) -> ClientCode {
        match self {
            Self::Nats(_, code) => *code,
            Self::Cable(_) => ClientCode::Core,
        }
    }
}

/// One publisher of the run.
pub struct Runner<'w, W> {
    world: &'w W,
    transport: Transport,
    custom: Option<Rc<CustomClient>>,
    plan: Plan,
    maker: MessageMaker,
    settings: BatchSettings,
    /// The open batch and its highest acknowledged sequence.
    open: Option<(BatchNumber, BatchSequence)>,
    /// Highest sequence sent in the open batch.
    sent: Rc<Cell<BatchSequence>>,
    failure: Option<BatchEnd>,
    done: bool,
    /// Simulated client CPU time per message, which advances `busy_until`.
    cost: Time,
    busy_until: Time,
    /// A message taken from the plan but not yet by the client, such as the first of a batch.
    held: Option<Planned>,
}

impl<'w, W: World> Runner<'w, W> {
    /// Creates a publisher that executes `plan` over `transport`.
    pub fn new(
        world: &'w W,
        transport: Transport,
        publisher: Settings,
        plan: Plan,
        maker: MessageMaker,
    ) -> Self {
        Self {
            world,
            transport,
            custom: None,
            plan,
            maker,
            settings: BatchSettings {
                batch: BatchNumber(0),
                publisher,
            },
            cost: Time::ZERO,
            busy_until: Time::ZERO,
            open: None,
            sent: Rc::default(),
            failure: None,
            done: false,
            held: None,
        }
    }

    /// Sets the client CPU time per message, for simulations, where code takes no time.
    ///
    /// The time is spent in slices, as on a real thread, rather than after each message.
    pub const fn set_cost(&mut self, cost: Time) {
        self.cost = cost;
    }

    /// Replaces the client of an async-nats transport with a user's own.
    #[must_use]
    pub fn with_custom(mut self, custom: Option<Rc<CustomClient>>) -> Self {
        self.custom = custom;
        self
    }

    /// Publishes until the plan finishes. See [`Plan::batch_over`] for the outcomes that end it early.
    pub async fn run(&mut self) {
        let mut now = self.world.now();
        loop {
            self.check_stop();
            match self.plan.step(now) {
                Step::Wait(until) => {
                    self.world.until(until).await;
                    now = self.world.now();
                }
                Step::Offer(first) => {
                    let end = self.run_batch(first).await;
                    self.open = None;
                    self.plan.batch_over(end.outcome, self.sent.get());
                    if is_failure(end.outcome) {
                        self.failure = Some(end);
                    }
                    now = self.world.now();
                }
                Step::End | Step::Done => break,
            }
        }
        self.finish();
    }

    /// Cleans up after [`Runner::run`] was cancelled. Does nothing if it completed.
    pub fn interrupt(&mut self) {
        if self.done {
            return;
        }
        if let Some((batch, acknowledged)) = self.open.take() {
            let event = Event::BatchEnded {
                batch,
                outcome: Outcome::Interrupted,
                code: 0,
                acknowledged,
            };
            self.world.tell(self.world.now(), event);
            self.plan.batch_over(Outcome::Interrupted, self.sent.get());
        }
        self.finish();
    }

    /// The last failed batch, if any.
    pub fn failure(&self) -> Option<&BatchEnd> {
        self.failure.as_ref()
    }

    fn finish(&mut self) {
        self.done = true;
        self.check_stop();
        let publisher = self.plan.publisher();
        let now = self.world.now();
        let messages = self.plan.withheld(now);
        if messages > 0 {
            let event = Event::Withheld {
                publisher,
                messages,
            };
            self.world.tell(now, event);
        }
        self.world.tell(now, Event::PublisherDone { publisher });
    }

    async fn run_batch(&mut self, first: Planned) -> BatchEnd {
        let batch = self.world.open_batch();
        self.held = Some(first);
        self.settings.batch = batch;
        self.open = Some((batch, BatchSequence(0)));
        let (flow, outstanding_acks, gap) = self.transport.code().terms(&self.settings.publisher);
        let event = Event::BatchStarted {
            publisher: self.plan.publisher(),
            batch,
            flow,
            outstanding_acks,
            gap,
        };
        self.world.tell(self.world.now(), event);
        self.sent.set(BatchSequence(0));
        let tap = EventTap {
            world: self.world,
            sent: Rc::clone(&self.sent),
        };
        let (ping_interval, knobs) = (self.plan.ping_interval(), self.plan.knobs());
        let (jetstream, code) = match &self.transport {
            Transport::Nats(jetstream, code) => (&**jetstream, *code),
            Transport::Cable(raw) => {
                return match CoreClient::open_on_cable(raw, &self.settings, &tap) {
                    Ok(client) => {
                        client
                            .with_ping_interval(ping_interval)
                            .with_knobs(knobs)
                            .publish(self)
                            .await
                    }
                    Err(end) => end,
                };
            }
        };
        let connection = jetstream.client();
        if let Some(custom) = self.custom.clone() {
            let (settings, world) = (self.settings.clone(), self.world);
            return Box::pin(custom.publish(connection, settings, tap.sent, world, self)).await;
        }
        match code {
            ClientCode::JetstreamExtra => {
                match ExtraClient::open(jetstream, &self.settings, &tap).await {
                    Ok(client) => client.reporting_calls(knobs.is_some()).publish(self).await,
                    Err(end) => end,
                }
            }
            ClientCode::Core => match CoreClient::open(&connection, &self.settings, &tap).await {
                Ok(client) => {
                    client
                        .with_ping_interval(ping_interval)
                        .with_knobs(knobs)
                        .publish(self)
                        .await
                }
                Err(end) => end,
            },
            ClientCode::Atomic => {
                let knobs = self.plan.atomic_knobs();
                match AtomicClient::open(&connection, &self.settings, &tap).await {
                    Ok(client) => client.with_knobs(knobs).publish(self).await,
                    Err(end) => end,
                }
            }
            ClientCode::ExtraAtomic => {
                let client = ExtraAtomicClient::new(jetstream, &self.settings, &tap);
                client.publish(self).await
            }
            ClientCode::Publish => {
                let client = PublishClient::new(&connection, &self.settings, &tap);
                client.publish(self).await
            }
            ClientCode::JetStream { in_flight } => {
                let timeout = self.settings.publisher.ack_timeout;
                let planned = self.plan.plain_settings();
                let mut plain = planned.unwrap_or_else(|| plain::Settings::new(in_flight, timeout));
                // The caller's transport and settings take precedence over the scenario.
                (plain.in_flight, plain.ack_timeout) = (in_flight, timeout);
                let client = JetStreamClient::with_settings(jetstream, &self.settings, plain, &tap);
                client.publish(self).await
            }
        }
    }

    fn check_stop(&mut self) {
        if let Some(at) = self.world.stopped() {
            self.plan.stop_at(at);
        }
    }
}

impl<W: World> Source for Runner<'_, W> {
    fn next(&mut self, now: Time, acknowledged: BatchSequence) -> Next {
        if let Some((_, known)) = &mut self.open {
            *known = acknowledged;
        }
        if self.busy_until > now + CPU_SLICE {
            return Next::Wait(self.busy_until);
        }
        let step = match self.held {
            None => {
                self.check_stop();
                self.plan.step(now)
            }
            Some(held) => {
                self.held = None;
                Step::Offer(held)
            }
        };
        let planned = match step {
            Step::Offer(planned) => planned,
            Step::Wait(until) => return Next::Wait(until),
            Step::End | Step::Done => return self.end(),
        };
        if self.cost > Time::ZERO {
            self.busy_until = self.busy_until.max(now) + self.cost;
        }
        let message = self.maker.make(&planned);
        if let Some((batch, _)) = self.open {
            self.world.made(batch, planned.sequence, &message.payload);
        }
        if planned.last {
            Next::Commit(message, planned.intended)
        } else {
            Next::Offer(message, planned.intended)
        }
    }

    #[inline(always)]
    fn append_to(
        &mut self,
        now: Time,
        acknowledged: BatchSequence,
        out: &mut Appender<'_>,
    ) -> Option<(usize, Time)> {
        if self.held.is_some() || self.cost > Time::ZERO {
            return None;
        }
        self.check_stop();
        let (batch, known) = self.open.as_mut()?;
        *known = acknowledged;
        // Steps other than an offer recur when the plan is queried again.
        let Step::Offer(planned) = self.plan.step(now) else {
            return None;
        };
        if !planned.last
            && let Some(payload) = self.maker.append_to(&planned, out)
        {
            self.world.made(*batch, planned.sequence, payload);
            return Some((payload.len(), planned.intended));
        }
        self.held = Some(planned);
        None
    }

    fn next_offer(&self, from: Time) -> Time {
        self.plan.next_offer(from)
    }

    fn resending(&self, sequence: BatchSequence, payload: &[u8]) {
        if let Some((batch, _)) = self.open {
            self.world.made(batch, sequence, payload);
        }
    }

    fn until(&self, at: Time) -> impl Future<Output = ()> {
        self.world.until(at)
    }
}

impl<W: World> Runner<'_, W> {
    fn end(&self) -> Next {
        match self.plan.commit() {
            // No message is left to commit with.
            Commit::Eob | Commit::Message => Next::CommitEob,
            Commit::None => Next::Abandon,
        }
    }
}

/// Forwards a client's events and tracks the highest sequence sent, which the plan needs even if the
/// client is cancelled.
struct EventTap<'w, W> {
    world: &'w W,
    sent: Rc<Cell<BatchSequence>>,
}

impl<W: ClientContext> ClientContext for EventTap<'_, W> {
    fn now(&self) -> Time {
        self.world.now()
    }

    fn now_roughly(&self) -> Time {
        self.world.now_roughly()
    }

    fn named(&self, batch: BatchNumber, id: &str) {
        self.world.named(batch, id);
    }

    fn refuses(&self, batch: BatchNumber, operation: Operation) -> bool {
        self.world.refuses(batch, operation)
    }

    fn may_refuse(&self) -> bool {
        self.world.may_refuse()
    }

    fn arrival(&self) -> Option<Time> {
        self.world.arrival()
    }

    #[inline(always)]
    fn tell(&self, at: Time, event: Event) {
        if let Event::Published {
            operation,
            sequence,
            ..
        } = event
            && operation.stores()
        {
            self.sent.set(sequence);
        }
        self.world.tell(at, event);
    }
}

/// Whether to report an outcome as a failure. A batch that the server ended early still received its
/// PubAck.
const fn is_failure(outcome: Outcome) -> bool {
    match outcome {
        Outcome::Committed | Outcome::EndedByServer | Outcome::Abandoned => false,
        Outcome::Refused
        | Outcome::TimedOut
        | Outcome::NoResponders
        | Outcome::Interrupted
        | Outcome::ClientError => true,
    }
}
