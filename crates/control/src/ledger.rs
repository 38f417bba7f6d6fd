//! The coordinator's record of its unfinished jobs: which need a ticket, who holds each lease, and what has arrived.
//!
//! It does no I/O and reads no clock.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::JobError;
use crate::call::{Call, Envelope, Reply};
use crate::queue::LEASE;

/// A job that outlives this many workers probably kills them.
const MAX_ATTEMPTS: u32 = 10;

/// What a job's owner receives.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    Update(Vec<u8>),
    Result(Result<Vec<u8>, JobError>),
}

#[derive(Default)]
pub(crate) struct Ledger {
    jobs: BTreeMap<u64, Job>,
    next_number: u64,
    /// Counts of accepted calls and of granted leases, which show that work proceeds.
    pub(crate) calls: u64,
    pub(crate) claims: u64,
}

struct Job {
    body: Bytes,
    is_load: bool,
    state: State,
    /// An expired lease stays valid until another worker claims the job.
    lease: Option<Lease>,
    attempts: u32,
    owner: mpsc::UnboundedSender<Delivery>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    NeedsTicket,
    Queued,
    Running,
}

struct Lease {
    id: String,
    renewed: Instant,
    /// The bytes received in all, and those of the current update or result.
    offset: usize,
    received: Vec<u8>,
}

impl Ledger {
    /// Adds a job and returns its number.
    pub(crate) fn add(
        &mut self,
        body: Bytes,
        is_load: bool,
    ) -> (u64, mpsc::UnboundedReceiver<Delivery>) {
        let (number, (owner, deliveries)) = (self.next_number, mpsc::unbounded_channel());
        let job = Job {
            body,
            is_load,
            state: State::NeedsTicket,
            lease: None,
            attempts: 0,
            owner,
        };
        self.next_number += 1;
        self.jobs.insert(number, job);
        (number, deliveries)
    }

    pub(crate) fn remove(&mut self, number: u64) {
        self.jobs.remove(&number);
    }

    /// The oldest jobs that need a ticket, and whether each is load.
    pub(crate) fn without_ticket(&self) -> impl Iterator<Item = (u64, bool)> {
        self.in_state(State::NeedsTicket)
    }

    /// The oldest job whose ticket should be in the queue.
    pub(crate) fn oldest_queued(&self) -> Option<(u64, bool)> {
        self.in_state(State::Queued).next()
    }

    /// Records a published ticket. A worker may have redeemed it already.
    pub(crate) fn queued(&mut self, number: u64) {
        if let Some(job) = self.jobs.get_mut(&number)
            && job.state == State::NeedsTicket
        {
            job.state = State::Queued;
        }
    }

    /// Assumes that every ticket is lost.
    pub(crate) fn forget_tickets(&mut self) {
        for job in self.jobs.values_mut() {
            if job.state == State::Queued {
                job.state = State::NeedsTicket;
            }
        }
    }

    /// Offers the simulations of silent workers to others.
    pub(crate) fn expire(&mut self, now: Instant) {
        for job in self.jobs.values_mut() {
            let is_silent = |lease: &Lease| now - lease.renewed > LEASE;
            if job.state == State::Running
                && !job.is_load
                && job.lease.as_ref().is_some_and(is_silent)
            {
                job.state = State::NeedsTicket;
            }
        }
    }

    /// Applies a worker's call. Returns the reply and, for a claim, the job from the requested offset on.
    pub(crate) fn answer(
        &mut self,
        request: Envelope,
        chunk: &[u8],
        now: Instant,
    ) -> (Reply, Bytes) {
        let withdrawn = (Reply::Withdrawn, Bytes::new());
        let Some(job) = self.jobs.get_mut(&request.job) else {
            return withdrawn;
        };
        if job.lease.as_ref().is_none_or(|it| it.id != request.lease) {
            if request.call != Call::Claim || job.state == State::Running {
                return withdrawn;
            }
            job.attempts += u32::from(job.lease.is_some());
            if job.attempts == MAX_ATTEMPTS {
                let _ = job.owner.send(Delivery::Result(Err(JobError::Failed(format!(
                    "gave up a job after {MAX_ATTEMPTS} workers were lost with it; check their logs and memory limits"
                )))));
                self.remove(request.job);
                return withdrawn;
            }
            self.claims += 1;
            job.lease = None;
        }
        self.calls += 1;
        job.state = State::Running;
        let lease = job.lease.get_or_insert_with(|| Lease {
            id: request.lease,
            renewed: now,
            offset: 0,
            received: Vec::new(),
        });
        lease.renewed = now;
        let job_bytes = job.body.len();
        let mut rest = Bytes::new();
        match request.call {
            Call::Claim => rest = job.body.slice(request.offset.min(job_bytes)..),
            Call::Heartbeat => {}
            Call::Release => (job.state, job.lease) = (State::NeedsTicket, None),
            Call::Chunk | Call::Update | Call::Result if request.offset > lease.offset => {
                return withdrawn;
            }
            // A repeat.
            Call::Chunk | Call::Update | Call::Result if request.offset < lease.offset => {}
            Call::Chunk | Call::Update | Call::Result => {
                lease.offset += chunk.len();
                lease.received.extend_from_slice(chunk);
                if request.call == Call::Update {
                    let update = std::mem::take(&mut lease.received);
                    let _ = job.owner.send(Delivery::Update(update));
                } else if request.call == Call::Result {
                    let result = std::mem::take(&mut lease.received);
                    let _ = job.owner.send(Delivery::Result(Ok(result)));
                    self.remove(request.job);
                }
            }
        }
        (Reply::Accepted { job_bytes }, rest)
    }

    fn in_state(&self, state: State) -> impl Iterator<Item = (u64, bool)> {
        let jobs = self.jobs.iter().filter(move |(_, job)| job.state == state);
        jobs.map(|(number, job)| (*number, job.is_load))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fixture {
        ledger: Ledger,
        deliveries: mpsc::UnboundedReceiver<Delivery>,
        now: Instant,
    }

    impl Fixture {
        fn new(is_load: bool) -> Self {
            let mut ledger = Ledger::default();
            let (_, deliveries) = ledger.add("job".into(), is_load);
            Self {
                ledger,
                deliveries,
                now: Instant::now(),
            }
        }

        fn accepts(&mut self, lease: &str, call: Call, offset: usize, chunk: &str) -> bool {
            let request = Envelope {
                job: 0,
                lease: lease.to_owned(),
                offset,
                call,
            };
            self.ledger.answer(request, chunk.as_bytes(), self.now).0 != Reply::Withdrawn
        }

        fn grants(&mut self, lease: &str) -> bool {
            self.accepts(lease, Call::Claim, 0, "")
        }

        /// Lets the lease run out, and returns whether the job needs a new ticket.
        fn expires(&mut self) -> bool {
            self.now += 2 * LEASE;
            self.ledger.expire(self.now);
            self.ledger.without_ticket().count() == 1
        }
    }

    #[test]
    fn load_runs_at_most_once() {
        let mut job = Fixture::new(true);
        assert!(job.grants("a") && job.grants("a") && !job.grants("b"));
        assert!(!job.expires() && !job.grants("b"));
    }

    #[test]
    fn expired_leases_last_until_claimed() {
        let mut job = Fixture::new(false);
        assert!(job.grants("a") && job.expires());
        assert!(job.accepts("a", Call::Chunk, 0, "old") && !job.grants("b"));
        assert!(job.expires() && job.grants("b"));
        assert!(!job.accepts("a", Call::Result, 3, "!"));
        assert!(job.accepts("b", Call::Result, 0, "new"));
        let result = Delivery::Result(Ok(b"new".into()));
        assert_eq!(job.deliveries.try_recv(), Ok(result));
    }

    #[test]
    fn repeated_chunks_arrive_once() {
        let mut job = Fixture::new(true);
        job.grants("a");
        for (call, offset, chunk) in [
            (Call::Chunk, 0, "ab"),
            (Call::Chunk, 0, "ab"),
            (Call::Update, 2, "c"),
            (Call::Update, 2, "c"),
            (Call::Chunk, 0, "ab"),
            (Call::Result, 3, "d"),
        ] {
            assert!(job.accepts("a", call, offset, chunk));
        }
        let deliveries: Vec<_> = std::iter::from_fn(|| job.deliveries.try_recv().ok()).collect();
        let expected = [
            Delivery::Update(b"abc".into()),
            Delivery::Result(Ok(b"d".into())),
        ];
        assert_eq!(deliveries, expected);
    }

    #[test]
    fn only_lost_workers_count_as_attempts() {
        let mut job = Fixture::new(false);
        for _ in 0..2 * MAX_ATTEMPTS {
            assert!(job.grants("stopped") && job.accepts("stopped", Call::Release, 0, ""));
        }
        for attempt in 0..MAX_ATTEMPTS {
            assert!(job.grants(&attempt.to_string()) && job.expires());
        }
        assert!(!job.grants("last"));
        let failure = job.deliveries.try_recv();
        assert!(matches!(failure, Ok(Delivery::Result(Err(_)))));
    }
}
