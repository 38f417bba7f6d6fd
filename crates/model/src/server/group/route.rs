//! Routes between the servers of a group, and the messages they carry.

use super::replica::Snapshot;
use super::schedule::DirtyTracked;
use crate::nats::StreamSequence;
use crate::raft::Term;
use crate::raft::message::Message;
use crate::server::api::pool::QueuedRequest;
use crate::server::api::{ApiAnswer, ApiCall, ApiFailure};
use crate::server::cluster::Servers;
use crate::server::hardware::Hardware;
use crate::server::hardware::topology::MAX_NODES;
use crate::server::message::{AtomicFact, Fact, Loss, Publish, Reply, ReplyTo};
use crate::server::routes::channel::{
    API_ANSWER_BYTES, Channel, REPLY_BYTES, ROUTE_BYTES, routed_bytes,
};
use crate::server::routes::mesh::Mesh;
use crate::server::{Action, lost};
use crate::stream::proposal::Proposal;
use tidegate_core::machine::{Sink, Time};

/// A message between servers.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum RouteMessage {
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

impl RouteMessage {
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
            Self::Answer(..) | Self::Call(_) => REPLY_BYTES,
            Self::RoutedReply(_) => API_ANSWER_BYTES,
        }
    }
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

/// One direction between two replicas.
pub(super) type Route = Channel<RouteMessage>;

/// A sink that routes a host's replies to its clients' servers and forwards other actions.
pub(super) struct Routed<'a> {
    pub(super) now: Time,
    pub(super) index: usize,
    pub(super) node: u8,
    pub(super) leads: bool,
    pub(super) servers: &'a Servers,
    pub(super) replicas: usize,
    pub(super) entries: &'a Entries,
    /// Indexed by sender and receiver.
    pub(super) routes: &'a mut DirtyTracked<Route>,
    pub(super) hardware: Option<&'a mut Hardware>,
    pub(super) mesh: Option<&'a mut Mesh>,
    pub(super) last_reported: &'a mut StreamSequence,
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
        let (Action::Send { to, .. } | Action::ApiReply { to, .. }) = &action else {
            return self.out.emit(action);
        };
        let home = self.servers.home(to.connection);
        let Some(entry) = self.entries.of(home) else {
            if let (Some(mesh), Some(hardware)) = (&mut self.mesh, &mut self.hardware) {
                mesh.reply(self.now, self.node, home, action, hardware, self.out);
            }
            return;
        };
        let between = match action {
            Action::Send { to, reply } if entry != self.index => RouteMessage::Answer(to, reply),
            Action::ApiReply { to, call, answer } if entry != self.index => {
                RouteMessage::RoutedReply(Box::new(RoutedReply { to, call, answer }))
            }
            action => return self.out.emit(action),
        };
        let route = &mut self.routes[self.index * self.replicas + entry];
        if let Err(between) = route.send(self.now, between, self.hardware.as_deref_mut()) {
            between.lose(Loss::RouteDown, self.out);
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
        let is_new = stream_sequence > *self.last_reported;
        if is_new {
            *self.last_reported = stream_sequence;
        }
        is_new
    }
}

/// By server: the replica that takes the messages of its clients.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Entries([u8; MAX_NODES]);

impl Entries {
    const NONE: u8 = u8::MAX;

    /// With a mesh, only the replicas' own nodes have one. Otherwise every server stands for a replica.
    pub(super) fn new(nodes: &[u8], has_mesh: bool) -> Self {
        Self(std::array::from_fn(|server| {
            match nodes.iter().position(|node| usize::from(*node) == server) {
                Some(replica) => replica as u8,
                None if has_mesh => Self::NONE,
                None => (server % nodes.len()) as u8,
            }
        }))
    }

    #[inline(always)]
    pub(super) fn of(&self, server: u8) -> Option<usize> {
        let replica = self.0[usize::from(server) % MAX_NODES];
        (replica != Self::NONE).then_some(replica.into())
    }
}

impl Route {
    /// Sends a message.
    ///
    /// # Errors
    /// Returns the message if the route is cut.
    pub(super) fn send(
        &mut self,
        now: Time,
        between: RouteMessage,
        hardware: Option<&mut Hardware>,
    ) -> Result<(), RouteMessage> {
        let Some(passage) = self.transmit(now, between.bytes(), hardware) else {
            return Err(between);
        };
        self.in_flight.push_back((passage, between));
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
        self.in_flight.extend(std::iter::once_with(|| {
            (passage, RouteMessage::Publish(publish.clone()))
        }));
        true
    }
}
