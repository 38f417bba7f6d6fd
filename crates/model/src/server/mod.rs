//! A model of one nats-server or a cluster: streams, their queues and loops, and the API.
//!
//! `host` runs a stream on one server, `group` replicates it, and `hosted` wraps either.

pub mod api;
pub mod api_json;
mod cluster;
mod consumers;
mod context;
pub mod disturb;
mod filters;
pub mod front;
mod group;
mod hardware;
mod host;
mod hosted;
mod invariants;
pub mod message;
mod model;
mod routes;
mod sharing;
pub mod stamp;
mod unanswered;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::batch::fast::policy::CustomPolicy;
use crate::raft::{NodeId, RaftEvent, Range};
use crate::stream::Stream;
use crate::stream::subjects::Subjects;
use api::pool::{ApiWorkerPool, QueuedRequest};
use api::routing::DelayedStage;
use api::{ApiAnswer, ApiCall, ApiFailure, ApiRequest};
use cluster::Servers;
pub use consumers::ConsumerModel;
use consumers::Consumers;
use context::ServerContext;
use filters::Filters;
use group::Group;
use group::sink::{ExtendedEvents, GroupSink};
use hardware::Hardware;
pub use hardware::HardwareModel;
pub use hardware::load::{HardwareLoad, Lag, LoopTimes, NodeLoad};
pub use hardware::topology::{NodeModel, Topology};
use hosted::{HostedStream, NextEvent};
use message::{ConnectionId, Fact, Loss, Publish, Reply, ReplyTo, StreamNumber, SubjectId};
use model::DefectFlags;
pub use model::{ClusterModel, Home, ServerDefect, ServerModel};
use routes::mesh::{Mesh, Transit};
use tidegate_core::machine::{Machine, Sink, Time};
use unanswered::{lost, unheard};

/// An input to the server.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// A message arrived on this connection.
    Publish(ConnectionId, Publish),
    /// The driver's answer to [`Action::Choose`].
    Chosen(Source),
    /// The driver's answer to [`Action::Draw`], before any other input.
    Drawn(Time),
    /// An API call; [`Action::ApiReply`] answers it.
    Api {
        /// The reply destination.
        to: ReplyTo,
        /// The request.
        request: Box<ApiRequest>,
    },
}

/// The queue that the internal loop serves next.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Source {
    /// The ingest queue.
    Ingest,
    /// The out-queue.
    Out,
}

/// An instruction or notification for the driver.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Action {
    /// Send a reply to a client.
    Send {
        /// The reply destination.
        to: ReplyTo,
        /// The reply.
        reply: Reply,
    },
    /// A reply was lost between the stream and the client's server.
    Lost {
        /// The reply destination.
        to: ReplyTo,
        /// The lost reply.
        reply: Reply,
        /// The reason.
        loss: Loss,
    },
    /// The answer to an API call.
    ApiReply {
        /// The reply destination.
        to: ReplyTo,
        /// Which call it answers.
        call: ApiCall,
        /// The result.
        answer: Result<ApiAnswer, ApiFailure>,
    },
    /// Both queues are ready. The driver must pick one at random.
    Choose,
    /// The driver must immediately sample a duration uniformly from this range.
    Draw(Range),
    /// A state change to report.
    Fact(Fact),
    /// A replica event for the Raft judges.
    Raft {
        /// The replica's server.
        replica: NodeId,
        /// The event.
        event: RaftEvent,
    },
}

/// The route of subjects that match no stream.
const NOWHERE: u32 = u32::MAX;

/// A modelled server or cluster.
///
/// As in nats-server, each stream has its own internal loop. API calls run concurrently on each
/// server's worker pool.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Server {
    model: ServerModel,
    subjects: Subjects,
    /// By subject id: the index of the stream's host, or [`NOWHERE`].
    routes: Vec<u32>,
    filters: Filters,
    hosted_streams: Vec<Option<HostedStream>>,
    names: BTreeMap<Arc<str>, u32>,
    /// Streams created so far: the number of the next.
    created: u32,
    /// Incremented whenever subject routing may change.
    routing: u64,
    /// By server.
    api_pools: Vec<ApiWorkerPool>,
    /// Delayed API requests and responses, unordered.
    api_delayed: Vec<(Time, DelayedStage)>,
    /// The earliest API event, in the worker pools or `api_delayed`.
    api_due: Time,
    /// The stream and replica of each loop awaiting [`Input::Chosen`], oldest first.
    awaiting_choice: VecDeque<(u32, u8)>,
    servers: Servers,
    /// Streams awaiting [`Input::Drawn`], oldest first.
    pending_samples: VecDeque<u32>,
    /// The model's defects, looked up once.
    defect_flags: DefectFlags,
    policy: Option<Arc<CustomPolicy>>,
    raft_events: ExtendedEvents,
    hardware: Option<Box<Hardware>>,
    /// Present with a topology.
    mesh: Option<Box<Mesh>>,
    consumers: Option<Box<Consumers>>,
    /// The earliest event of these two.
    cluster_due: Time,
    /// Each node's lag at the end of the measurement window, once that has passed.
    lags: Option<Vec<hardware::load::Lag>>,
    /// Present with more than one stream.
    index: Option<sharing::StreamIndex>,
}

impl Server {
    /// A server without streams.
    pub fn new(model: ServerModel) -> Self {
        let model_servers = model.cluster.servers.max(1);
        Self {
            defect_flags: DefectFlags::of(&model),
            policy: None,
            raft_events: ExtendedEvents::default(),
            servers: Servers::new(&model.cluster),
            model,
            subjects: Subjects::default(),
            routes: Vec::new(),
            filters: Filters::default(),
            hosted_streams: Vec::new(),
            names: BTreeMap::new(),
            created: 0,
            routing: 0,
            api_pools: vec![ApiWorkerPool::default(); usize::from(model_servers)],
            api_delayed: Vec::new(),
            api_due: Time::NEVER,
            awaiting_choice: VecDeque::new(),
            pending_samples: VecDeque::new(),
            hardware: None,
            mesh: None,
            consumers: None,
            lags: None,
            cluster_due: Time::NEVER,
            index: None,
        }
    }

    /// The model parameters.
    pub const fn model(&self) -> &ServerModel {
        &self.model
    }

    /// Gives the streams that are created from now on the leadership transfer of nats-server 2.14.10 and 2.15.3; see
    /// [`Node::with_early_campaign`](crate::raft::Node::with_early_campaign).
    pub const fn set_early_campaign(&mut self, enabled: bool) {
        self.defect_flags.early_campaign = enabled;
    }

    /// Puts the streams that are created from now on under an experimental flow policy.
    pub fn set_policy(&mut self, policy: Option<CustomPolicy>) {
        self.policy = policy.map(Arc::new);
    }

    /// Extends the repair of [`ServerDefect::DeposedLeaderSpeaks`] to leaders that are cut off or blocked on their
    /// disk: a leader that has a successor drops its messages. The confirmation costs nothing in the model.
    pub fn confirm_leadership(&mut self) {
        let defects = &self.model.defects;
        self.defect_flags.confirms_leadership =
            !defects.contains(&ServerDefect::DeposedLeaderSpeaks);
    }

    /// Interns a publish subject.
    pub fn intern(&mut self, subject: &str) -> SubjectId {
        let id = self.subjects.intern(subject);
        if self.routes.len() <= id.0 as usize {
            let route = self.route(subject);
            self.routes.push(route);
        }
        id
    }

    /// Interns a subject only if a stream captures it, and returns its id and that stream.
    pub fn intern_taken(&mut self, subject: &str) -> Option<(SubjectId, &Stream)> {
        let id = match self.subjects.find(subject) {
            Some(id) => id,
            None if self.route(subject) == NOWHERE => return None,
            None => self.intern(subject),
        };
        let route = *self.routes.get(id.0 as usize)?;
        let hosted = self.hosted_streams.get(route as usize)?.as_ref()?;
        Some((id, hosted.stream()))
    }

    /// The routing version. Results of [`Server::intern_taken`] stay valid until it changes.
    pub const fn routing(&self) -> u64 {
        self.routing
    }

    /// All streams, by name.
    pub fn streams(&self) -> impl Iterator<Item = &Stream> {
        let places = self.names.values();
        places
            .filter_map(|index| Some(self.hosted_streams.get(*index as usize)?.as_ref()?.stream()))
    }

    /// A stream by number, as long as it exists.
    pub fn stream_numbered(&self, number: StreamNumber) -> Option<&Stream> {
        self.streams().find(|stream| stream.number() == number)
    }

    /// The text of a subject.
    pub fn subject(&self, subject: SubjectId) -> &str {
        self.subjects.text(subject)
    }

    /// All subjects.
    pub const fn subjects(&self) -> &Subjects {
        &self.subjects
    }

    /// The name of the stream that captures `subject`, if any.
    pub fn stream_of(&self, subject: SubjectId) -> Option<&Arc<str>> {
        let route = *self.routes.get(subject.0 as usize)?;
        let hosted = self.hosted_streams.get(route as usize)?.as_ref()?;
        Some(hosted.stream().name())
    }

    /// A stream by name.
    pub fn stream(&self, name: &str) -> Option<&Stream> {
        self.hosted_stream(name).map(HostedStream::stream)
    }

    fn hosted_stream(&self, name: &str) -> Option<&HostedStream> {
        let index = *self.names.get(name)?;
        self.hosted_streams.get(index as usize)?.as_ref()
    }

    /// Executes an API call immediately, for setup. Facts are emitted to `out`.
    ///
    /// # Errors
    /// If the API rejects the call.
    pub fn call(
        &mut self,
        now: Time,
        request: &ApiRequest,
        out: &mut dyn Sink<Action>,
    ) -> Result<ApiAnswer, ApiFailure> {
        self.answer(now, request, out)
    }

    /// Unprocessed messages.
    pub fn messages_inside(&self) -> impl Iterator<Item = &Publish> {
        self.messages_near(None)
    }

    /// Unsent replies and their destinations.
    pub fn answers_inside(&self) -> impl Iterator<Item = (&ReplyTo, &Reply)> {
        self.answers_near(None)
    }

    /// Like [`Server::messages_inside`], but skips the streams that do not capture `subject`, if it is given.
    pub fn messages_near(&self, subject: Option<SubjectId>) -> impl Iterator<Item = &Publish> {
        self.places_near(subject)
            .flat_map(HostedStream::messages_inside)
            .chain(self.in_transit().filter_map(|item| match item {
                Transit::Publish(publish) => Some(publish),
                Transit::Answer(..) | Transit::ApiReply(_) => None,
            }))
    }

    /// Like [`Server::messages_near`], for [`Server::answers_inside`].
    pub fn answers_near(
        &self,
        subject: Option<SubjectId>,
    ) -> impl Iterator<Item = (&ReplyTo, &Reply)> {
        self.places_near(subject)
            .flat_map(HostedStream::answers_inside)
            .chain(self.in_transit().filter_map(|item| match item {
                Transit::Answer(to, reply) => Some((to, reply)),
                Transit::Publish(_) | Transit::ApiReply(_) => None,
            }))
    }

    fn places_near(&self, subject: Option<SubjectId>) -> impl Iterator<Item = &HostedStream> {
        let places = match subject.and_then(|subject| self.routes.get(subject.0 as usize)) {
            Some(&index) => self.hosted_streams.get(index as usize..=index as usize),
            None => Some(&self.hosted_streams[..]),
        };
        places.into_iter().flatten().flatten()
    }

    fn in_transit(&self) -> impl Iterator<Item = &Transit> {
        self.mesh.iter().flat_map(|mesh| mesh.in_flight())
    }

    /// Whether any work other than idle timers is pending.
    pub fn is_busy(&self) -> bool {
        self.mesh.as_ref().is_some_and(|it| it.due() != Time::NEVER)
            || self
                .hosted_streams
                .iter()
                .flatten()
                .any(HostedStream::is_busy)
            || self.in_transit().next().is_some()
    }

    /// Like [`Input::Publish`], but borrows the message, which saves moving it through each layer.
    pub fn publish(
        &mut self,
        now: Time,
        from: ConnectionId,
        publish: &Publish,
        out: &mut dyn Sink<Action>,
    ) {
        if self.mesh.is_some() && self.forward(now, self.servers.home(from), publish, out) {
            return;
        }
        let route = self.routes.get(publish.subject.0 as usize);
        let route = route.copied().unwrap_or(NOWHERE);
        match self.hosted_streams.get_mut(route as usize) {
            // The client is on the stream's server, so no reply needs a route.
            Some(Some(HostedStream::Standalone(host))) => {
                host.receive(now, publish, &self.model, out);
                self.reschedule(now, route);
            }
            Some(Some(HostedStream::Group(_))) => {
                self.on_group(now, route, out, |group, context, out| {
                    group.publish(now, context.servers.home(from), publish, context, out);
                    None
                });
            }
            _ => unheard(publish, out),
        }
    }

    /// Like [`Server::publish`] if the message only joins a queue behind others, so that there is no
    /// action and [`Machine::due`] stays the same. Otherwise changes nothing and returns false.
    #[inline(always)]
    pub fn try_queue(&mut self, now: Time, from: ConnectionId, publish: &Publish) -> bool {
        let route = self.routes.get(publish.subject.0 as usize);
        match route.and_then(|route| self.hosted_streams.get_mut(*route as usize)) {
            Some(Some(hosted)) if self.mesh.is_some() && !hosted.is_on(self.servers.home(from)) => {
                self.try_forward(now, self.servers.home(from), publish)
            }
            Some(Some(HostedStream::Standalone(host))) => {
                host.is_reading(now) && host.try_queue(publish, &self.model)
            }
            Some(Some(HostedStream::Group(group))) => {
                let hardware = self.hardware.as_deref_mut();
                group.try_queue(now, self.servers.home(from), publish, &self.model, hardware)
            }
            _ => false,
        }
    }

    /// Runs ahead while the next event only moves a forwarded message into a busy leader's ingest
    /// queue, which saves a [`Machine::wake`] for each. The driver must have no input earlier than
    /// `before`. With several streams, only messages from nodes without a replica are moved.
    #[inline]
    pub fn queue_forwarded(&mut self, before: Time) {
        let before = before.min(self.api_due);
        if let [Some(HostedStream::Group(group))] = &mut self.hosted_streams[..] {
            group.queue_forwarded(before.min(self.cluster_due), &self.model);
        }
        if self.cluster_due < before && self.mesh.is_some() {
            let others = self.next_of_streams().0.min(self.consumers_due());
            self.queue_from_mesh(before.min(others));
        }
    }

    /// Delivers the driver's choice to the oldest waiting loop.
    fn chosen(&mut self, now: Time, source: Source, out: &mut dyn Sink<Action>) {
        let Some((index, member)) = self.awaiting_choice.pop_front() else {
            return;
        };
        match self.hosted_streams.get_mut(index as usize) {
            Some(Some(HostedStream::Standalone(_))) => {
                self.on_host(now, index, out, |host, context, out| {
                    host.serve(now, source, context.model, out)
                });
            }
            Some(Some(HostedStream::Group(_))) => {
                self.on_group(now, index, out, |group, context, out| {
                    let again = group.serve(now, member, source, context, out);
                    again.then_some(member)
                });
            }
            _ => {}
        }
    }

    /// Delivers a random sample to the oldest waiting stream.
    fn on_sample(&mut self, now: Time, span: Time, out: &mut dyn Sink<Action>) {
        if let Some(index) = self.pending_samples.pop_front() {
            self.on_group(now, index, out, |group, context, out| {
                group.on_sample(now, span, context, out);
                None
            });
        }
    }

    /// Ends a host's loop iteration and processes its slice.
    fn end_turn(&mut self, now: Time, index: u32, out: &mut dyn Sink<Action>) {
        self.on_host(now, index, out, |host, context, out| {
            host.sync(now, &context.model.disk);
            let stream_context = context.stream(now, host.ingest_permille(context.model));
            host.end_turn(now, &stream_context, context.model, out)
        });
    }

    /// Runs a closure on a group. The closure returns the loop that needs a choice, if any.
    fn on_group(
        &mut self,
        now: Time,
        index: u32,
        out: &mut dyn Sink<Action>,
        operation: impl FnOnce(&mut Group, &ServerContext<'_>, &mut dyn Sink<Action>) -> Option<u8>,
    ) {
        let elsewhere = self.elsewhere(index);
        let is_only = index == 0
            && !matches!(
                self.hosted_streams.get(1),
                Some(Some(HostedStream::Group(_)))
            );
        let Some(Some(HostedStream::Group(group))) = self.hosted_streams.get_mut(index as usize)
        else {
            return;
        };
        let context = ServerContext {
            model: &self.model,
            defect_flags: &self.defect_flags,
            subjects: &self.subjects,
            servers: &self.servers,
            elsewhere,
        };
        let mut sink = GroupSink {
            now,
            stream: group.number(),
            is_first: index == 0,
            is_only,
            leader_changed: false,
            raft_events: &mut self.raft_events,
            out,
        };
        std::mem::swap(&mut group.hardware, &mut self.hardware);
        std::mem::swap(&mut group.mesh, &mut self.mesh);
        let chooses = operation(group, &context, if is_only { sink.out } else { &mut sink });
        std::mem::swap(&mut group.mesh, &mut self.mesh);
        if group.hardware.is_some() {
            self.hardware = group.return_hardware(now, &self.model);
        }
        group.refresh_schedule();
        let leader_changed = sink.leader_changed;
        let draws = std::mem::take(&mut group.new_samples);
        let requests = group.has_requests().then(|| group.take_requests());
        self.reschedule(now, index);
        if leader_changed {
            self.report_leader(out);
        }
        for _ in 0..draws {
            self.pending_samples.push_back(index);
        }
        if let Some(member) = chooses {
            self.awaiting_choice.push_back((index, member));
        }
        if let Some(requests) = requests {
            for (server, request) in requests {
                self.take_request(now, server, request, out);
            }
        }
    }

    /// With several streams, reports the first one's leader, or none while any stream lacks one.
    #[cold]
    fn report_leader(&self, out: &mut dyn Sink<Action>) {
        let leaders = self
            .hosted_streams
            .iter()
            .flatten()
            .filter_map(|hosted| match hosted {
                HostedStream::Group(group) => Some(group.leading_node()),
                HostedStream::Standalone(_) => None,
            });
        let leader = leaders.reduce(|first, other| other.and(first)).flatten();
        out.emit(Action::Fact(Fact::Leader(leader)));
    }

    /// The next event and its time. Ties go to the streams, and to API calls last.
    #[inline(always)]
    fn next(&self) -> (Time, Due) {
        match self.next_of_streams() {
            (at, due) if at <= self.api_due.min(self.cluster_due) => (at, due),
            _ if self.cluster_due <= self.api_due => (self.cluster_due, Due::Cluster),
            _ => (self.api_due, Due::Call),
        }
    }

    /// The next event of a stream. Ties go to the first.
    #[inline(always)]
    fn next_of_streams(&self) -> (Time, Due) {
        let index = self
            .index
            .as_ref()
            .map_or(0, |streams| streams.due.winner().1);
        match self
            .hosted_streams
            .get(index)
            .and_then(|hosted| Some(hosted.as_ref()?.next()))
        {
            Some((at, next_event)) => (at, Due::At(index as u32, next_event)),
            None => (Time::NEVER, Due::Call),
        }
    }

    fn route(&self, subject: &str) -> u32 {
        self.filters.find(subject).unwrap_or(NOWHERE)
    }

    /// Rebuilds subject routing after a stream was changed or deleted.
    fn rebuild_routes(&mut self) {
        self.filters = Filters::default();
        for (index, hosted) in (0..).zip(&self.hosted_streams) {
            if let Some(hosted) = hosted {
                self.filters.add(index, &hosted.stream().config().subjects);
            }
        }
        self.reroute();
    }

    /// Looks up the stream of every known subject again.
    fn reroute(&mut self) {
        self.routing += 1;
        self.routes = (0..self.subjects.len() as u32)
            .map(|id| self.route(self.subjects.text(SubjectId(id))))
            .collect();
    }
}

/// A scheduled event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Due {
    /// A stream event.
    At(u32, NextEvent),
    /// An event of the mesh or of a consumer.
    Cluster,
    /// An API event.
    Call,
}

impl Machine for Server {
    type Input = Input;
    type Action = Action;

    fn step(&mut self, now: Time, input: Input, out: &mut dyn Sink<Action>) {
        match input {
            Input::Publish(from, publish) => self.publish(now, from, &publish, out),
            Input::Chosen(source) => self.chosen(now, source, out),
            Input::Drawn(span) => self.on_sample(now, span, out),
            Input::Api { to, request } => {
                self.receive_request(now, QueuedRequest { to, request }, out);
            }
        }
    }

    #[inline(always)]
    fn due(&self) -> Time {
        self.next().0
    }

    fn wake(&mut self, now: Time, out: &mut dyn Sink<Action>) {
        loop {
            let (at, due) = self.next();
            if at > now || at == Time::NEVER {
                return;
            }
            match due {
                Due::At(index, NextEvent::Timers) => {
                    self.on_host(at, index, out, |host, context, out| {
                        host.expire(at, context, out)
                    });
                }
                Due::At(index, NextEvent::Turn) => self.end_turn(at, index, out),
                Due::At(index, NextEvent::Thaw) => {
                    self.on_host(at, index, out, |host, context, out| {
                        for publish in host.take_unread() {
                            host.push(at, &publish, context.model, out);
                        }
                        false
                    });
                }
                Due::At(index, NextEvent::Group) => {
                    self.on_group(at, index, out, Group::wake);
                    if !self.pending_samples.is_empty() {
                        // The driver answers before anything else happens.
                        return;
                    }
                }
                Due::Cluster => self.cluster_turn(at, out),
                Due::Call => self.api_turn(at, out),
            }
        }
    }
}

#[cfg(test)]
mod tests;
