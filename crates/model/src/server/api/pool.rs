//! A server's API worker pool and its two request queues.
//!
//! Every request is queued. Info requests have a separate queue, served only when the other is
//! empty. A queue that reaches its limit drops all its requests without replying (nats-server,
//! `jetstream_api.go`, `apiDispatch` and `processJSAPIRoutedRequests`).

use std::collections::VecDeque;

use super::{ApiCall, ApiRequest};
use crate::server::message::ReplyTo;
use tidegate_core::machine::Time;

/// A pending API request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(in crate::server) struct QueuedRequest {
    pub(in crate::server) to: ReplyTo,
    pub(in crate::server) request: Box<ApiRequest>,
}

/// Worker pool parameters.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(in crate::server) struct PoolModel {
    /// Maximum concurrent requests.
    pub(in crate::server) workers: usize,
    /// Queue length at which all queued requests are dropped.
    pub(in crate::server) limit: usize,
    /// Service time per request.
    pub(in crate::server) cost: Time,
}

/// Workers and queues.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(in crate::server) struct ApiWorkerPool {
    calls: VecDeque<QueuedRequest>,
    infos: VecDeque<QueuedRequest>,
    /// Running requests. Service time is constant, so they complete in FIFO order.
    running: VecDeque<(Time, QueuedRequest)>,
}

impl ApiWorkerPool {
    /// Enqueues a request. Returns how many were dropped on overflow, including this one.
    pub(in crate::server) fn take(
        &mut self,
        now: Time,
        queued: QueuedRequest,
        model: PoolModel,
    ) -> u32 {
        let queue = match queued.request.call() {
            ApiCall::Info
            | ApiCall::List
            | ApiCall::Names
            | ApiCall::ConsumerInfo
            | ApiCall::ConsumerList
            | ApiCall::ConsumerNames => &mut self.infos,
            ApiCall::Account
            | ApiCall::Create
            | ApiCall::Update
            | ApiCall::Delete
            | ApiCall::Purge
            | ApiCall::MessageGet
            | ApiCall::MessageDelete
            | ApiCall::StepDown
            | ApiCall::PeerRemove
            | ApiCall::Snapshot
            | ApiCall::Restore
            | ApiCall::ConsumerCreate
            | ApiCall::ConsumerDelete => &mut self.calls,
        };
        queue.push_back(queued);
        if self.running.len() < model.workers {
            self.begin(now, model);
            return 0;
        }
        if queue.len() < model.limit {
            return 0;
        }
        let dropped = queue.len() as u32;
        queue.clear();
        dropped
    }

    /// When the next request is done.
    pub(in crate::server) fn due(&self) -> Time {
        self.running.front().map_or(Time::NEVER, |(at, _)| *at)
    }

    /// Returns the completed request and starts the next.
    pub(in crate::server) fn finish(
        &mut self,
        now: Time,
        model: PoolModel,
    ) -> Option<QueuedRequest> {
        let (_, queued) = self.running.pop_front()?;
        self.begin(now, model);
        Some(queued)
    }

    /// A free worker takes the next request.
    fn begin(&mut self, now: Time, model: PoolModel) {
        if let Some(queued) = self.calls.pop_front().or_else(|| self.infos.pop_front()) {
            self.running.push_back((now + model.cost, queued));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nats::StreamSequence;
    use crate::server::message::ConnectionId;

    const MODEL: PoolModel = PoolModel {
        workers: 2,
        limit: 3,
        cost: Time::from_micros(10),
    };

    fn queued_request(tag: u64, request: ApiRequest) -> QueuedRequest {
        let connection = ConnectionId(0);
        QueuedRequest {
            to: ReplyTo { connection, tag },
            request: Box::new(request),
        }
    }

    fn info(tag: u64) -> QueuedRequest {
        let stream = "S".to_owned();
        let details = Default::default();
        queued_request(tag, ApiRequest::Info { stream, details })
    }

    fn delete(tag: u64) -> QueuedRequest {
        let stream = "S".to_owned();
        let sequence = StreamSequence(1);
        queued_request(tag, ApiRequest::MessageDelete { stream, sequence })
    }

    #[test]
    fn bounds_concurrency_and_defers_info_requests() {
        let mut api_pool = ApiWorkerPool::default();
        let now = Time::ZERO;
        let all = [info(0), delete(1), info(2), delete(3)];
        all.into_iter()
            .for_each(|one| assert_eq!(api_pool.take(now, one, MODEL), 0));
        let mut done = Vec::new();
        while api_pool.due() != Time::NEVER {
            let at = api_pool.due();
            done.push((
                at.as_nanos() / 1_000,
                api_pool.finish(at, MODEL).unwrap().to.tag,
            ));
        }
        assert_eq!(done, [(10, 0), (10, 1), (20, 3), (20, 2)]);
    }

    #[test]
    fn overflow_drains_only_the_full_queue() {
        let mut api_pool = ApiWorkerPool::default();
        let mut take = |one| api_pool.take(Time::ZERO, one, MODEL);
        let kept: Vec<u32> = (0..2).map(|tag| take(delete(tag))).collect();
        assert_eq!(kept, [0, 0], "in work");
        assert_eq!(take(info(9)), 0);
        let dropped: Vec<u32> = (2..6).map(|tag| take(delete(tag))).collect();
        assert_eq!(dropped, [0, 0, 3, 0]);
        let at = api_pool.due();
        let tags = [(); 4].map(|()| api_pool.finish(at, MODEL).unwrap().to.tag);
        assert_eq!(tags, [0, 1, 5, 9]);
    }
}
