//! A server's API worker pool and its two request queues.
//!
//! Every request is queued. Info requests have a separate queue, served only when the other is
//! empty. A queue that reaches its limit drops all its requests without replying (nats-server,
//! `jetstream_api.go`, `apiDispatch` and `processJSAPIRoutedRequests`).

use std::collections::VecDeque;

use super::api::{ApiCall, ApiRequest};
use super::message::ReplyTo;
use tidegate_core::machine::Time;

/// A pending API request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct QueuedRequest {
    pub(super) to: ReplyTo,
    pub(super) request: Box<ApiRequest>,
}

/// Worker pool parameters.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct PoolModel {
    /// Maximum concurrent requests.
    pub(super) workers: usize,
    /// Queue length at which all queued requests are dropped.
    pub(super) limit: usize,
    /// Service time per request.
    pub(super) cost: Time,
}

/// Workers and queues.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct ApiWorkerPool {
    calls: VecDeque<QueuedRequest>,
    infos: VecDeque<QueuedRequest>,
    /// Running requests. Service time is constant, so they complete in FIFO order.
    at_work: VecDeque<(Time, QueuedRequest)>,
}

impl ApiWorkerPool {
    /// Enqueues a request. Returns how many were dropped on overflow, including this one.
    pub(super) fn take(&mut self, now: Time, asked: QueuedRequest, model: PoolModel) -> u32 {
        let queue = match asked.request.call() {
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
        queue.push_back(asked);
        if self.at_work.len() < model.workers {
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
    pub(super) fn due(&self) -> Time {
        self.at_work.front().map_or(Time::NEVER, |(at, _)| *at)
    }

    /// Returns the completed request and starts the next.
    pub(super) fn finish(&mut self, now: Time, model: PoolModel) -> Option<QueuedRequest> {
        let (_, asked) = self.at_work.pop_front()?;
        self.begin(now, model);
        Some(asked)
    }

    /// A free worker takes the next request.
    fn begin(&mut self, now: Time, model: PoolModel) {
        if let Some(asked) = self.calls.pop_front().or_else(|| self.infos.pop_front()) {
            self.at_work.push_back((now + model.cost, asked));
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

    fn asked(tag: u64, request: ApiRequest) -> QueuedRequest {
        let connection = ConnectionId(0);
        QueuedRequest {
            to: ReplyTo { connection, tag },
            request: Box::new(request),
        }
    }

    fn info(tag: u64) -> QueuedRequest {
        let stream = "S".to_owned();
        let details = Default::default();
        asked(tag, ApiRequest::Info { stream, details })
    }

    fn delete(tag: u64) -> QueuedRequest {
        let stream = "S".to_owned();
        let sequence = StreamSequence(1);
        asked(tag, ApiRequest::MessageDelete { stream, sequence })
    }

    #[test]
    fn as_many_are_in_work_as_there_are_workers_and_information_waits_for_the_rest() {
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
    fn a_queue_at_its_limit_is_emptied_and_the_other_is_not() {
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
