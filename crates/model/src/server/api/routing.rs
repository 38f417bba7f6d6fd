//! Routes API requests to the responsible server, through its worker pool, and back.
//!
//! Requests for a replicated stream are forwarded to its leader.

use super::pool::{PoolModel, QueuedRequest};
use super::{ApiAnswer, ApiCall, ApiFailure, ApiRequest};
use crate::server::message::{Fact, ReplyTo};
use crate::server::{Action, HostedStream, Server};
use tidegate_core::machine::{Sink, Time};

/// Assumed size of a configuration or response on a route.
const CONFIG_BYTES: u64 = 1_000;

/// A delayed stage of an API request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(in crate::server) enum DelayedStage {
    /// It arrives at this server.
    Arrival(u8, QueuedRequest),
    /// It acquires the stream lock, or the other servers' agreement, on this server.
    Settlement(u8, QueuedRequest),
    /// Its answer arrives at the server of its client.
    Answered(ReplyTo, ApiCall, Box<Result<ApiAnswer, ApiFailure>>),
}

impl Server {
    /// Receives an API request. Requests to a server that is down are lost.
    pub(in crate::server) fn receive_request(
        &mut self,
        now: Time,
        queued: QueuedRequest,
        out: &mut dyn Sink<Action>,
    ) {
        let home = self.home(queued.to.connection);
        if !self.is_up(home) {
            return;
        }
        if let Some(index) = self.group_on(home, &queued.request) {
            self.on_group(now, index, out, |group, _, _| {
                group.receive_request(now, home, queued);
                None
            });
        } else if let Some(server) = self.responder(home, &queued.request) {
            if server == home {
                self.take_request(now, server, queued, out);
            } else {
                let at = now + self.servers.latency(home, server);
                self.api_delayed
                    .push((at, DelayedStage::Arrival(server, queued)));
            }
        }
        self.update_api_due();
    }

    /// The server that handles a request which no replica on `home` takes, or `None` if none can be reached.
    fn responder(&self, home: u8, request: &ApiRequest) -> Option<u8> {
        let Some(mesh) = &self.mesh else {
            return Some(0);
        };
        let is_reachable =
            |node| self.is_up(node) && !mesh.is_cut(home, node) && !mesh.is_cut(node, home);
        match request.stream().and_then(|name| self.hosted_stream(name)) {
            Some(hosted) => hosted
                .leader_among(is_reachable)
                .or_else(|| hosted.nodes().find(|node| is_reachable(*node))),
            // It stands in for the meta leader.
            None => self.servers.running().find(|node| is_reachable(*node)),
        }
    }

    /// Enqueues a request on the responsible server.
    pub(in crate::server) fn take_request(
        &mut self,
        now: Time,
        server: u8,
        queued: QueuedRequest,
        out: &mut dyn Sink<Action>,
    ) {
        let model = self.pool_model();
        let Some(api_pool) = self.api_pools.get_mut(usize::from(server)) else {
            return;
        };
        let requests = api_pool.take(now, queued, model);
        if requests > 0 {
            out.emit(Action::Fact(Fact::ApiDropped { server, requests }));
        }
        self.update_api_due();
    }

    /// Handles the next API event.
    pub(in crate::server) fn api_turn(&mut self, now: Time, out: &mut dyn Sink<Action>) {
        let mut later = self.api_delayed.iter();
        if let Some(index) = later.position(|(at, _)| *at <= now) {
            match self.api_delayed.remove(index).1 {
                DelayedStage::Arrival(server, queued) => {
                    self.take_request(now, server, queued, out);
                }
                DelayedStage::Settlement(server, queued) => {
                    self.settle_request(now, server, &queued, out);
                }
                DelayedStage::Answered(to, call, answer) => out.emit(Action::ApiReply {
                    to,
                    call,
                    answer: *answer,
                }),
            }
            return self.update_api_due();
        }
        let model = self.pool_model();
        for server in 0..self.api_pools.len() as u8 {
            if self.pool_due(server) > now {
                continue;
            }
            if let Some(queued) = self.api_pools[usize::from(server)].finish(now, model) {
                let at = self.settles_at(now, &queued.request);
                if at > now {
                    self.api_delayed
                        .push((at, DelayedStage::Settlement(server, queued)));
                } else {
                    self.settle_request(now, server, &queued, out);
                }
            }
            break;
        }
        self.update_api_due();
    }

    /// Drops the requests of a server that went down.
    pub(in crate::server) fn forget_requests(&mut self, server: u8) {
        self.api_pools[usize::from(server)] = Default::default();
        self.api_delayed.retain(|(_, later)| match later {
            DelayedStage::Arrival(at, _) | DelayedStage::Settlement(at, _) => *at != server,
            DelayedStage::Answered(..) => true,
        });
        self.update_api_due();
    }

    /// Caches the time of the next API event, which every step reads.
    pub(in crate::server) fn update_api_due(&mut self) {
        let later = self.api_delayed.iter().map(|(at, _)| *at);
        let api_pools = (0..self.api_pools.len() as u8).map(|server| self.pool_due(server));
        self.api_due = later.chain(api_pools).min().unwrap_or(Time::NEVER);
    }

    /// When a worker pool's next request completes, allowing for pauses.
    fn pool_due(&self, server: u8) -> Time {
        let due = self.api_pools[usize::from(server)].due();
        due.max(self.frozen_until(server))
    }

    fn pool_model(&self) -> PoolModel {
        PoolModel {
            workers: usize::from(self.model.api_workers),
            limit: self.model.api_queue as usize,
            cost: self.model.api_cost,
        }
    }

    /// When a request can execute after leaving its worker.
    ///
    /// nats-server locks a stream per stored message (`processJetStreamMsg`), so calls run between
    /// messages. Clustered configuration changes use the meta group, approximated here by a round
    /// trip and a write at each end.
    fn settles_at(&self, now: Time, request: &ApiRequest) -> Time {
        let is_of_meta = matches!(
            request.call(),
            ApiCall::Create | ApiCall::Update | ApiCall::Delete
        );
        let cluster = &self.model.cluster;
        if is_of_meta && cluster.servers > 1 {
            let write = self.model.disk.span(1, CONFIG_BYTES);
            return now + cluster.latency + cluster.latency + write + write;
        }
        let index = request.stream().and_then(|name| self.names.get(name));
        match index.and_then(|index| self.hosted_streams.get(*index as usize)) {
            Some(Some(HostedStream::Standalone(host))) => host.unlocked(now),
            Some(Some(HostedStream::Group(_)) | None) | None => now,
        }
    }

    /// Executes a request, or proposes it if it needs consensus.
    fn settle_request(
        &mut self,
        now: Time,
        server: u8,
        queued: &QueuedRequest,
        out: &mut dyn Sink<Action>,
    ) {
        let QueuedRequest { to, request } = queued;
        if self.propose_call(now, *to, request, out) {
            return;
        }
        let answer = self.answer(now, request, out);
        let reply = Action::ApiReply {
            to: *to,
            call: request.call(),
            answer,
        };
        let home = self.home(to.connection);
        if server == home {
            return out.emit(reply);
        }
        if let Some(index) = self.group_on(server, request) {
            return self.on_group(now, index, out, |group, context, out| {
                group.send_response(now, server, reply, context, out);
                None
            });
        }
        if let Action::ApiReply { to, call, answer } = reply {
            let at = now + self.servers.latency(server, home);
            let routed = DelayedStage::Answered(to, call, Box::new(answer));
            self.api_delayed.push((at, routed));
        }
    }

    /// The index of the request's stream, if it is replicated and `server` has a replica.
    fn group_on(&self, server: u8, request: &ApiRequest) -> Option<u32> {
        let index = *self.names.get(request.stream()?)?;
        let hosted = self.hosted_streams.get(index as usize)?.as_ref()?;
        (matches!(hosted, HostedStream::Group(_)) && hosted.is_on(server)).then_some(index)
    }
}
