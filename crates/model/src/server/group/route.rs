//! Routes between the servers of a group, and the messages they carry.

use std::collections::VecDeque;

use super::agenda::Watched;
use super::replica::Snapshot;
use crate::nats::StreamSequence;
use crate::net::limit::Limit;
use crate::net::link::{Link, Passage};
use crate::raft::Term;
use crate::raft::message::Message;
use crate::server::api::{ApiAnswer, ApiCall, ApiFailure};
use crate::server::api_pool::QueuedRequest;
use crate::server::cluster::Servers;
use crate::server::hardware::Hardware;
use crate::server::message::{AtomicFact, ConnectionId, Fact, Loss, Publish, Reply, ReplyTo};
use crate::server::{Action, lost};
use crate::stream::proposal::Proposal;
use tidegate_core::machine::{Sink, Time};
use tidegate_core::net::fault::LinkFaults;

/// The size of an interest update, and the overhead of a routed message.
const ROUTE_BYTES: u64 = 40;
/// The size of an API response, which is mostly stream configuration and state.
const API_ANSWER_BYTES: u64 = 1_000;

/// A message between servers.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Between {
    Raft(Message<Proposal, Snapshot>),
    /// The sender accepts the stream's messages as leader of this term, or (`None`) no longer does.
    Interest(Option<Term>),
    /// A message from one of the sender's clients.
    Publish(Publish),
    /// A reply for one of the receiver's clients.
    Answer(ReplyTo, Reply),
    /// An API request from one of the sender's clients.
    Call(QueuedRequest),
    /// An API response for one of the receiver's clients.
    RoutedReply(Box<RoutedReply>),
}

/// An API response.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct RoutedReply {
    to: ReplyTo,
    call: ApiCall,
    answer: Result<ApiAnswer, ApiFailure>,
}

impl From<Box<RoutedReply>> for Action {
    fn from(reply: Box<RoutedReply>) -> Self {
        let RoutedReply { to, call, answer } = *reply;
        Self::ApiReply { to, call, answer }
    }
}

impl Between {
    /// Reports the message as lost in transit.
    pub(super) fn lose(self, loss: Loss, out: &mut dyn Sink<Action>) {
        match self {
            Self::Publish(publish) => lost(publish.frame(), loss, out),
            Self::Answer(to, reply) => out.emit(Action::Lost { to, reply, loss }),
            // Raft retries and interest is announced again. API callers get no response.
            Self::Raft(_) | Self::Interest(_) | Self::Call(_) | Self::RoutedReply(_) => {}
        }
    }

    fn bytes(&self) -> u64 {
        match self {
            Self::Raft(message) => message.bytes(),
            Self::Interest(_) => ROUTE_BYTES,
            Self::Publish(publish) => routed_bytes(publish),
            Self::Answer(..) | Self::Call(_) => 3 * ROUTE_BYTES,
            Self::RoutedReply(_) => API_ANSWER_BYTES,
        }
    }
}

#[inline]
fn routed_bytes(publish: &Publish) -> u64 {
    ROUTE_BYTES + u64::from(publish.wire_bytes)
}

/// One server's view of subject interest.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Interest {
    /// The term in which each server claims leadership.
    claims: Vec<Option<Term>>,
    leader: Option<usize>,
}

impl Interest {
    pub(super) fn new(servers: u8) -> Self {
        Self {
            claims: vec![None; servers.into()],
            leader: None,
        }
    }

    /// The server to route messages to. If several claim leadership, the highest term wins.
    pub(super) const fn leader(&self) -> Option<usize> {
        self.leader
    }

    pub(super) fn set(&mut self, server: usize, claim: Option<Term>) {
        self.claims[server] = claim;
        let claims = self.claims.iter().zip(0..);
        let highest = claims.filter(|(term, _)| term.is_some()).max();
        self.leader = highest.map(|(_, server)| server);
    }

    pub(super) fn clear(&mut self) {
        self.claims.fill(None);
        self.leader = None;
    }
}

/// One direction between two servers.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Route {
    /// Sender and receiver.
    pub(super) ends: (usize, usize),
    pub(super) link: Link,
    pub(super) under_way: VecDeque<(Passage, Between)>,
    /// Active cuts and delays. Holds and limits are applied to arrival times in advance.
    pub(super) faults: LinkFaults,
    /// Nothing arrives before this time.
    held_until: Time,
}

/// A sink that routes a host's replies to its clients' servers and forwards other actions.
pub(super) struct Routed<'a> {
    pub(super) now: Time,
    pub(super) index: usize,
    pub(super) leads: bool,
    pub(super) servers: &'a Servers,
    pub(super) replicas: usize,
    /// Indexed by sender and receiver.
    pub(super) routes: &'a mut Watched<Route>,
    pub(super) hardware: Option<&'a mut Hardware>,
    pub(super) told: &'a mut StreamSequence,
    pub(super) out: &'a mut dyn Sink<Action>,
}

impl Sink<Action> for Routed<'_> {
    #[inline(always)]
    fn emit(&mut self, action: Action) {
        match action {
            Action::Fact(fact) if self.should_emit(&fact) => self.out.emit(Action::Fact(fact)),
            Action::Fact(_) => {}
            action => self.route(action),
        }
    }
}

impl Routed<'_> {
    fn route(&mut self, action: Action) {
        match action {
            Action::Send { to, reply } => {
                let home = home(self.servers, to.connection, self.replicas);
                if home == self.index {
                    return self.out.emit(Action::Send { to, reply });
                }
                let route = &mut self.routes[self.index * self.replicas + home];
                if let Err(answer) = route.send(
                    self.now,
                    Between::Answer(to, reply),
                    self.hardware.as_deref_mut(),
                ) {
                    answer.lose(Loss::RouteDown, self.out);
                }
            }
            Action::ApiReply { to, call, answer } => {
                let home = home(self.servers, to.connection, self.replicas);
                if home == self.index {
                    return self.out.emit(Action::ApiReply { to, call, answer });
                }
                let route = &mut self.routes[self.index * self.replicas + home];
                let reply = Box::new(RoutedReply { to, call, answer });
                // If the route is down, the response is dropped silently.
                let _ = route.send(
                    self.now,
                    Between::RoutedReply(reply),
                    self.hardware.as_deref_mut(),
                );
            }
            Action::Fact(_)
            | Action::Lost { .. }
            | Action::Choose
            | Action::Draw(_)
            | Action::Raft { .. } => {
                self.out.emit(action);
            }
        }
    }

    /// Losses are always reported, and stored messages by the first replica to apply them. Only the
    /// leader reports other facts.
    #[inline(always)]
    fn should_emit(&mut self, fact: &Fact) -> bool {
        if matches!(fact, Fact::LostInside { .. }) {
            return true;
        }
        let (Fact::Stored {
            stream_sequence, ..
        }
        | Fact::Atomic(AtomicFact::Stored {
            stream_sequence, ..
        })) = *fact
        else {
            return self.leads;
        };
        let is_new = stream_sequence > *self.told;
        if is_new {
            *self.told = stream_sequence;
        }
        is_new
    }
}

/// The replica on the server that a client is connected to.
#[inline(always)]
pub(super) fn home(servers: &Servers, client: ConnectionId, replicas: usize) -> usize {
    match usize::from(servers.home(client)) {
        server if server < replicas => server,
        server => server % replicas.max(1),
    }
}

impl Route {
    pub(super) fn new(link: Link, ends: (usize, usize)) -> Self {
        Self {
            ends,
            link,
            under_way: VecDeque::new(),
            faults: LinkFaults::default(),
            held_until: Time::ZERO,
        }
    }

    /// The next arrival time, or `NEVER` if nothing is in flight.
    pub(super) fn first_arrival(&self) -> Time {
        let first = self.under_way.front();
        first.map_or(Time::NEVER, |(passage, _)| passage.arrival)
    }

    /// Sends a message.
    ///
    /// # Errors
    /// Returns the message if the route is cut.
    pub(super) fn send(
        &mut self,
        now: Time,
        between: Between,
        hardware: Option<&mut Hardware>,
    ) -> Result<(), Between> {
        let Some(passage) = self.transmit(now, between.bytes(), hardware) else {
            return Err(between);
        };
        self.under_way.push_back((passage, between));
        Ok(())
    }

    /// Like [`Route::send`] for a client's message, which it copies only once. Returns false if the
    /// route is cut.
    #[inline(always)]
    pub(super) fn forward(
        &mut self,
        now: Time,
        publish: &Publish,
        hardware: Option<&mut Hardware>,
    ) -> bool {
        let Some(passage) = self.transmit(now, routed_bytes(publish), hardware) else {
            return false;
        };
        // Unlike `push_back`, this builds the copy in place.
        self.under_way.extend(std::iter::once_with(|| {
            (passage, Between::Publish(publish.clone()))
        }));
        true
    }

    /// The timing of a new message, or `None` if the route is cut.
    #[inline(always)]
    fn transmit(
        &mut self,
        now: Time,
        bytes: u64,
        hardware: Option<&mut Hardware>,
    ) -> Option<Passage> {
        let state = self.faults.state();
        if state.cut {
            return None;
        }
        if self.under_way.is_empty() {
            // Rewinds the ring to the part that is in the CPU cache.
            self.under_way.clear();
        }
        let departure = match hardware {
            Some(hardware) => hardware.route(now, now, self.ends, bytes),
            None => now,
        };
        let mut passage = self.link.passage(departure, bytes, state.delay);
        passage.arrival = passage.arrival.max(self.held_until);
        Some(passage)
    }

    /// Holds messages in flight, and new ones, until `until`.
    pub(super) fn hold(&mut self, until: Time) {
        self.held_until = self.held_until.max(until);
        for (passage, _) in &mut self.under_way {
            passage.arrival = until.max(passage.arrival);
        }
    }

    /// Applies a temporary bandwidth limit, including to messages in flight.
    pub(super) fn limit(&mut self, now: Time, limit: Limit) {
        let under_way = self.under_way.iter_mut().map(|(passage, _)| passage);
        self.link.limit(now, limit, under_way);
    }
}
