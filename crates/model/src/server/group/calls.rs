//! Client and driver requests to a group: replicated API calls, step-downs and random samples.

use std::collections::VecDeque;

use super::replica::Input;
use super::route::RouteMessage;
use super::{Group, SUCCESSOR_RANGE, SamplePurpose, ServerContext};
use crate::nats::error_code::ErrorCode;
use crate::net::link::Passage;
use crate::raft::{LogIndex, NodeId, Term};
use crate::server::Action;
use crate::server::api::pool::QueuedRequest;
use crate::server::api::{ApiAnswer, ApiCall, ApiFailure, ClusterInfo, FollowerInfo};
use crate::server::message::ReplyTo;
use crate::stream::proposal::{CallResult, Called, Proposal};
use tidegate_core::machine::{Sink, Time};

/// Proposed calls awaiting apply, in order, with the replica that proposed each.
pub(super) type Calls = VecDeque<(usize, ReplyTo, ApiCall)>;

impl Group {
    /// Delivers a random sample to the oldest waiting request.
    pub(in crate::server) fn on_sample(
        &mut self,
        now: Time,
        span: Time,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        let Some(awaited) = self.pending_samples.pop_front() else {
            return;
        };
        let (id, input) = match awaited {
            SamplePurpose::Election(id) => (id, Input::Drawn(span)),
            SamplePurpose::Successor(id) => {
                let input = Input::StepDown {
                    preferred: None,
                    chance: span.as_nanos(),
                };
                (id, input)
            }
        };
        self.raft(now, usize::from(id.0), input, context, out);
    }

    /// Receives a client's API request, deferring it if the server is paused.
    pub(in crate::server) fn receive_request(
        &mut self,
        now: Time,
        home: u8,
        queued: QueuedRequest,
    ) {
        let count = self.servers();
        let Some(at) = self.entries.of(home) else {
            return;
        };
        if self.members[at].host.is_responsive(now) {
            return self.forward_to_leader(now, at, queued);
        }
        // The loopback route carries nothing else.
        let own = &mut self.routes[at * count + at].in_flight;
        own.push_back((Passage::at(now), RouteMessage::Call(queued)));
    }

    /// Forwards a request to the leader known to this server.
    pub(super) fn forward_to_leader(&mut self, now: Time, at: usize, queued: QueuedRequest) {
        let member = &self.members[at];
        let leader = match member.term {
            Some(_) => at,
            None => member.interest.leader().unwrap_or(at),
        };
        if leader == at {
            self.requests.push((self.node(at), queued));
        } else {
            // A request lost on the route gets no response.
            let _ = self.send(now, at, leader, RouteMessage::Call(queued));
        }
    }

    /// Requests that have reached their server, with its number.
    pub(in crate::server) fn take_requests(&mut self) -> Vec<(u8, QueuedRequest)> {
        std::mem::take(&mut self.requests)
    }

    /// Whether [`Group::take_requests`] would return any request.
    pub(in crate::server) fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Routes a response to its client's server.
    pub(in crate::server) fn send_response(
        &mut self,
        now: Time,
        server: u8,
        reply: Action,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        if let Some(at) = self.entries.of(server) {
            self.on_host(now, at, context.servers, out, |_, out| out.emit(reply));
        }
    }

    /// Proposes a call. Fails immediately if there is no leader.
    pub(in crate::server) fn call(
        &mut self,
        now: Time,
        to: ReplyTo,
        call: ApiCall,
        proposal: Proposal,
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        let Some((index, term)) = self.responsive_leader(now) else {
            return answer_call(to, call, Err(unavailable()), out);
        };
        self.calls.push_back((index, to, call));
        let input = Input::Propose {
            term,
            entry: proposal,
        };
        self.raft(now, index, input, context, out);
        if self.members[index].term.is_none() && !context.defect_flags.refusals_are_silent {
            answer_call(to, call, Err(unavailable()), out);
        }
    }

    /// The leader and followers.
    pub(in crate::server) fn info(&self) -> ClusterInfo {
        let leader = self.leader().map(|(index, _)| index);
        let members = self.members.all();
        let newest = leader.map_or(LogIndex(0), |leader| members[leader].applied);
        let followers = (0..members.len()).filter(|index| Some(*index) != leader);
        let of = |index: usize| {
            let lag = newest.since(members[index].node.log().last_index());
            let is_offline = members[index].host.crash_kind().is_some();
            FollowerInfo {
                server: self.node(index),
                is_offline,
                is_current: lag == 0 && !is_offline,
                lag,
                heard_at: leader.and_then(|it| members[it].node.heard_at(NodeId(index as u8))),
            }
        };
        ClusterInfo {
            leader: leader.map(|index| self.node(index)),
            followers: followers.map(of).collect(),
        }
    }

    /// Transfers leadership once the driver has sampled a successor.
    ///
    /// # Errors
    /// If there is no leader or it is paused.
    pub(in crate::server) fn step_down(
        &mut self,
        now: Time,
        out: &mut dyn Sink<Action>,
    ) -> Result<(), ApiFailure> {
        let (index, _) = self.responsive_leader(now).ok_or_else(unavailable)?;
        self.draw(
            SamplePurpose::Successor(NodeId(index as u8)),
            SUCCESSOR_RANGE,
            out,
        );
        Ok(())
    }

    /// Abandons a leader's proposed calls on step-down, including drained ones.
    pub(super) fn drop_calls(
        &mut self,
        leader: usize,
        drained: &[Proposal],
        context: &ServerContext<'_>,
        out: &mut dyn Sink<Action>,
    ) {
        if !context.defect_flags.refusals_are_silent {
            let calls = drained
                .iter()
                .filter(|one| matches!(one, Proposal::Purge(_) | Proposal::Delete(_)));
            let own: Vec<_> = self.calls.iter().filter(|(of, ..)| *of == leader).collect();
            // They are the last ones that it proposed.
            let kept = own.len().saturating_sub(calls.count());
            for (_, to, call) in &own[kept..] {
                answer_call(*to, *call, Err(unavailable()), out);
            }
        }
        self.forget_calls(leader);
    }

    /// Discards this replica's proposed calls without responding.
    pub(super) fn forget_calls(&mut self, leader: usize) {
        self.calls.retain(|(of, ..)| *of != leader);
    }

    fn responsive_leader(&self, now: Time) -> Option<(usize, Term)> {
        let leader = self.leader()?;
        let is_responsive = self.members[leader.0].host.is_responsive(now);
        is_responsive.then_some(leader)
    }
}

/// The oldest call that this replica proposed.
pub(super) fn take_call(calls: &mut Calls, leader: usize) -> Option<(ReplyTo, ApiCall)> {
    let own = calls.iter().position(|(of, ..)| *of == leader)?;
    let (_, to, call) = calls.remove(own)?;
    Some((to, call))
}

fn unavailable() -> ApiFailure {
    ErrorCode::SystemUnavailable.into()
}

pub(super) fn answer_call(
    to: ReplyTo,
    call: ApiCall,
    result: CallResult,
    out: &mut dyn Sink<Action>,
) {
    let answer = result.map(|called| match called {
        Called::Purged(messages) => ApiAnswer::Purged(messages),
        Called::Deleted => ApiAnswer::Done,
    });
    out.emit(Action::ApiReply { to, call, answer });
}
