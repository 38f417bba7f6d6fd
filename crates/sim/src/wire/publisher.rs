//! A publisher's context in the wire lane, and the state that publishers share.
//!
//! Events go into a log that `run` drains between steps, because host tasks live as long as the
//! substrate and so outlive the observers.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::Rc;

use async_nats::Client;
use async_nats::connection::State;
use tokio::sync::Notify;

use super::backend::Backend;
use super::clock::RunClock;
use super::quiescence::Quiescence;
use crate::serve::identities::Identity;
use crate::substrate::LinkSettings;
use tidegate_core::machine::Time;
use tidegate_driver::client::ClientContext;
use tidegate_driver::fault::Triggers;
use tidegate_driver::load::{PayloadContent, Timed, World};
use tidegate_model::event::{BatchNumber, Event, ExtendedEvent, Observer, Outcome, PublisherId};
use tidegate_model::nats::{BatchSequence, Operation};
use tidegate_model::server::message::Payload;

/// Minimum interval between checks for pending server work.
const MIN_POLL_INTERVAL: Time = Time::from_micros(1);

/// Undelivered events, and the in-flight state derived from events.
#[derive(Clone)]
pub(super) struct Log(Rc<Events>);

/// A place in a log that has not been drained since.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    /// The time of an event in this place.
    pub at: Time,
    position: usize,
}

impl Mark {
    pub(crate) const fn new(at: Time, position: usize) -> Self {
        Self { at, position }
    }

    /// The place after one more event.
    pub(super) const fn next(self) -> Self {
        Self::new(self.at, self.position + 1)
    }
}

/// `events`, with each of the `late` ones in its place.
pub(super) fn merged(
    events: Vec<(Time, Event)>,
    mut late: Vec<(Mark, Event)>,
) -> Vec<(Time, Event)> {
    late.sort_by_key(|(mark, _)| mark.position);
    let mut earlier = events.into_iter();
    let mut merged = Vec::with_capacity(earlier.len() + late.len());
    let mut position = 0;
    for (mark, event) in late {
        merged.extend(earlier.by_ref().take(mark.position - position));
        merged.push((mark.at, event));
        position = mark.position;
    }
    merged.extend(earlier);
    merged
}

struct Events {
    triggers: RefCell<Triggers>,
    clock: Rc<RunClock>,
    unseen: RefCell<Vec<(Time, Event)>>,
    unseen_extended: RefCell<Vec<(Time, ExtendedEvent)>>,
    last_at: Cell<Time>,
    quiescence: RefCell<Quiescence>,
}

impl Log {
    /// Creates an empty log for `publishers` publishers, each connected by `link`.
    pub(super) fn new(
        publishers: u32,
        link: LinkSettings,
        triggers: Triggers,
        clock: Rc<RunClock>,
    ) -> Self {
        Self(Rc::new(Events {
            quiescence: RefCell::new(Quiescence::new(publishers, link)),
            unseen: RefCell::default(),
            unseen_extended: RefCell::default(),
            last_at: Cell::default(),
            triggers: RefCell::new(triggers),
            clock,
        }))
    }

    /// The frames in flight between publishers and the server.
    pub(super) fn quiescence(&self) -> RefMut<'_, Quiescence> {
        self.0.quiescence.borrow_mut()
    }

    /// The fault triggers. When one fires, the substrate's step ends so that `run` can schedule it.
    pub(super) fn triggers(&self) -> RefMut<'_, Triggers> {
        self.0.triggers.borrow_mut()
    }

    /// The time of the latest event.
    pub(super) fn last_at(&self) -> Time {
        self.0.last_at.get()
    }

    /// Drains the events into `observer` and returns their count.
    pub(super) fn drain(&self, observer: &mut dyn Observer) -> u64 {
        let mut events = self.0.unseen.borrow_mut();
        for (at, event) in events.iter() {
            observer.see(*at, event);
        }
        for (at, event) in self.0.unseen_extended.borrow_mut().drain(..) {
            observer.see_extended(at, &event);
        }
        let seen = events.len() as u64;
        events.clear();
        seen
    }

    /// The current end of the log.
    pub(super) fn mark(&self) -> Mark {
        Mark {
            at: self.0.clock.now(),
            position: self.0.unseen.borrow().len(),
        }
    }

    /// The place before all events from `at` on.
    pub(super) fn mark_before(&self, at: Time) -> Mark {
        let events = self.0.unseen.borrow();
        let position = events.partition_point(|(earlier, _)| *earlier < at);
        Mark { at, position }
    }

    /// Inserts events at earlier places. Only the observers see them.
    pub(super) fn insert(&self, late: Vec<(Mark, Event)>) {
        self.0.unseen.replace(merged(self.0.unseen.take(), late));
    }

    /// Shows the events to `observer`, and keeps them.
    pub(super) fn peek(&self, observer: &mut dyn Observer) {
        observer.see_all(&self.0.unseen.borrow());
    }

    pub(super) fn push(&self, at: Time, event: Event) {
        self.0.last_at.set(at);
        self.quiescence().see(at, &event);
        self.0.unseen.borrow_mut().push((at, event));
        if self.triggers().see(at, &event) {
            self.0.clock.pause();
        }
    }
}

impl Observer for Log {
    fn see(&mut self, at: Time, event: &Event) {
        self.push(at, *event);
    }

    fn see_extended(&mut self, at: Time, event: &ExtendedEvent) {
        self.0.unseen_extended.borrow_mut().push((at, *event));
    }
}

/// Maps client-assigned batch IDs to batch numbers.
#[derive(Default)]
pub(super) struct Batches {
    opened: u32,
    by_id: BTreeMap<Box<str>, BatchNumber>,
}

impl Batches {
    fn open(&mut self) -> BatchNumber {
        let number = BatchNumber(self.opened);
        self.opened += 1;
        number
    }

    /// Returns the batch number for `id`, allocating one if the ID is unknown.
    pub(super) fn number_of(&mut self, id: &str) -> BatchNumber {
        match self.by_id.get(id) {
            Some(number) => *number,
            None => {
                let number = self.open();
                self.by_id.insert(id.into(), number);
                number
            }
        }
    }
}

/// State shared by all hosts of a simulation.
pub(super) struct Shared {
    pub(super) clock: Rc<RunClock>,
    pub(super) log: Log,
    pub(super) batches: Rc<RefCell<Batches>>,
    pub(super) endpoint: Rc<RefCell<dyn Backend>>,
    /// Whether the servers are the model, which lacks some features of JetStream.
    pub(super) is_modelled: bool,
    /// The number of active publishers. `published` is notified as they finish.
    pub(super) publishing: Cell<usize>,
    pub(super) published: Notify,
    /// Counts of publishers and probes that have connected, finished or been interrupted.
    pub(super) connected: Cell<usize>,
    pub(super) done: Cell<usize>,
    pub(super) unfinished: Cell<usize>,
    /// Publishers whose link is stalled and may be holding data.
    pub(super) stopped_links: RefCell<BTreeMap<PublisherId, u32>>,
}

impl Shared {
    /// Counts a connected client, and starts the run once all `clients` are connected.
    pub(super) fn register(&self, clients: usize) {
        self.connected.set(self.connected.get() + 1);
        if self.connected.get() == clients {
            self.clock.start();
        }
    }

    /// Completes when every publisher has finished.
    pub(super) async fn all_published(&self) {
        while self.publishing.get() > 0 {
            self.published.notified().await;
        }
    }
}

/// The client context of one simulated publisher.
pub(super) struct PublisherContext {
    pub(super) shared: Rc<Shared>,
    pub(super) publisher: PublisherId,
    /// Its connection, while it has one.
    connection: RefCell<Option<Client>>,
    /// Whether its client has a second connection of its own.
    dials_itself: Cell<bool>,
    identifies_messages: bool,
}

impl PublisherContext {
    pub(super) const fn new(shared: Rc<Shared>, publisher: PublisherId) -> Self {
        Self {
            shared,
            publisher,
            connection: RefCell::new(None),
            dials_itself: Cell::new(false),
            identifies_messages: false,
        }
    }

    /// Sets whether to tell the endpoint about each message, which clients without fast ingest need.
    pub(super) const fn identifying_messages(mut self, identifies: bool) -> Self {
        self.identifies_messages = identifies;
        self
    }

    /// Sets or clears the publisher's connection.
    pub(super) fn connect(&self, connection: Option<Client>) {
        self.connection.replace(connection);
    }

    /// Records that the publisher's client has opened a connection of its own.
    pub(super) fn connect_own(&self) {
        self.dials_itself.set(true);
    }

    /// Waits until the server has processed everything this publisher sent, or until the time limit.
    pub(super) async fn wait_until_processed(&self, time_limit: Time) {
        self.shared
            .log
            .quiescence()
            .released(self.now(), self.publisher);
        while let Some(at) = self.busy_until().filter(|_| self.now() < time_limit) {
            self.shared.clock.until(at.min(time_limit)).await;
        }
    }

    /// When to check again, if this publisher still has data on its link or in the server.
    fn busy_until(&self) -> Option<Time> {
        let (now, endpoint) = (self.now(), self.shared.endpoint.borrow());
        let arrival = self.shared.log.quiescence().last_arrival(self.publisher);
        if now <= arrival {
            return Some(arrival + MIN_POLL_INTERVAL);
        }
        // Each poll scans the server's queues, so do not poll through a socket's backlog.
        let drained = endpoint.socket_drained_at(self.publisher);
        if now < drained {
            return Some(drained);
        }
        let is_busy = endpoint.has_work_of(self.publisher);
        is_busy.then(|| endpoint.due().max(now + MIN_POLL_INTERVAL))
    }

    /// Whether nothing on the link or in the server could unblock this publisher.
    fn is_at_rest(&self) -> bool {
        // A disconnected client buffers its outgoing messages.
        let connection = self.connection.borrow();
        let connected = connection
            .as_ref()
            .is_some_and(|client| client.connection_state() == State::Connected);
        let lacks_own = self.dials_itself.get()
            && self.shared.endpoint.borrow().connections_of(self.publisher) < 2;
        connected && !lacks_own && self.is_link_quiet()
    }

    /// Like [`Self::is_at_rest`], if the client is connected.
    pub(super) fn is_link_quiet(&self) -> bool {
        let links = self.shared.stopped_links.borrow();
        let held = links.get(&self.publisher).is_some_and(|faults| *faults > 0);
        let on_link = !self
            .shared
            .log
            .quiescence()
            .is_quiescent(self.now(), self.publisher);
        !held && !on_link && !self.shared.endpoint.borrow().has_work_of(self.publisher)
    }
}

impl ClientContext for PublisherContext {
    fn now(&self) -> Time {
        self.shared.clock.now()
    }

    fn now_roughly(&self) -> Time {
        self.now()
    }

    fn tell(&self, at: Time, event: Event) {
        if let Event::BatchEnded { batch, outcome, .. } = event
            && matches!(outcome, Outcome::TimedOut | Outcome::Interrupted)
            && self.is_at_rest()
        {
            self.shared.log.push(at, Event::AtRest { batch });
        }
        self.shared.log.push(at, event);
    }

    fn refuses(&self, _: BatchNumber, operation: Operation) -> bool {
        let refusal = self
            .shared
            .log
            .triggers()
            .refusal(self.publisher, operation);
        refusal
            .inspect(|event| self.tell(self.now(), *event))
            .is_some()
    }

    fn named(&self, batch: BatchNumber, id: &str) {
        let mut batches = self.shared.batches.borrow_mut();
        batches.by_id.insert(id.into(), batch);
    }
}

impl World for PublisherContext {
    fn open_batch(&self) -> BatchNumber {
        self.shared.batches.borrow_mut().open()
    }

    fn made(&self, batch: BatchNumber, sequence: BatchSequence, payload: &[u8]) {
        if self.identifies_messages {
            let payload = Payload {
                bytes: u32::try_from(payload.len()).unwrap_or(u32::MAX),
                digest: PayloadContent::carried_digest(payload),
            };
            let identity = Identity {
                payload,
                batch,
                sequence,
            };
            let mut endpoint = self.shared.endpoint.borrow_mut();
            endpoint.identities().expect(self.publisher, identity);
        }
    }

    fn stopped(&self) -> Option<Time> {
        None
    }
}

impl Timed for PublisherContext {
    fn until(&self, at: Time) -> impl Future<Output = ()> {
        self.shared.clock.until(at)
    }
}
