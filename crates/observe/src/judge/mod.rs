//! Judges: each checks one guarantee of ADR-50.
//!
//! A judge builds its own state from events and never trusts a client: only `Stored` events
//! determine what the server stored. Each judge instance tracks one batch, and [`Judges`] looks up
//! an event's batch once for all of them.

mod acks;
mod atomic;
mod cadence;
pub mod cause;
mod client;
mod contiguous;
mod environment;
mod gate;
mod liveness;
mod merge;
mod once;
mod pub_ack;
pub mod raft;
mod server;
mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use atomic::AtomicJudges;
use client::{ClientJudges, Rule};
use environment::Environment;
use raft::RaftJudges;
use server::ServerJudge;
use tidegate_core::machine::Time;
use tidegate_model::event::{BatchNumber, BatchTable, Event, ExtendedEvent, Observer, PublisherId};
use tidegate_model::nats::{GapMode, Operation};
use tidegate_model::raft::{NodeId, RaftEvent, Settings};
use waits::Waits;

pub use acks::AcksCoverWhatTheyClaim;
pub use cadence::AcksComeAsOftenAsPromised;
pub use client::{ClientChecks, RESULTS as CALL_RESULTS};
pub use environment::FaultScope;
pub use gate::NothingSentThroughAShutGate;
pub use liveness::{EveryPublisherEnds, Stall};
pub use once::NothingStoredTwice;
pub use pub_ack::PubAckAgreesWithTheStream;
pub use waits::LongWait;

/// A violated guarantee.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Violation {
    /// The judge that detected it.
    #[serde(deserialize_with = "merge::intern")]
    pub judge: merge::Name,
    /// The ADR-50 clause that the judge checks.
    #[serde(deserialize_with = "merge::intern")]
    pub clause: merge::Name,
    /// A stable identifier from [`cause`], or the judge's name.
    #[serde(deserialize_with = "merge::intern")]
    pub cause: merge::Name,
    /// When it was detected.
    pub at: Time,
    /// The affected publisher.
    pub publisher: Option<PublisherId>,
    /// The affected batch.
    pub batch: Option<BatchNumber>,
    /// The expected and the observed behaviour.
    pub message: String,
}

/// Checks one guarantee for one batch.
pub trait Judge {
    /// The name used in results and in `[expect]`.
    const NAME: &'static str;
    /// The ADR-50 clause that the judge checks.
    const CLAUSE: &'static str;

    /// Creates the state for a new batch.
    fn new(start: &Start) -> Self;

    /// Processes one event of the batch.
    fn see(&mut self, event: &Event, check: &mut CheckContext<'_>);
}

/// The initial parameters of a batch.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    /// The requested flow.
    pub flow: u16,
    /// Outstanding acks.
    pub outstanding_acks: u16,
    /// Gap mode.
    pub gap: GapMode,
    /// The publisher's settings.
    pub manner: PublisherConfig,
}

/// The publisher settings that judges depend on.
#[derive(Clone, Copy, Debug)]
pub struct PublisherConfig {
    /// Its ack timeout.
    pub ack_timeout: Time,
    /// Whether it counts a rejected message as acked in gap mode `ok`.
    pub errors_count_as_acks: bool,
    /// Whether it uses fast ingest. Most judges apply only to fast batches.
    pub fast_ingest: bool,
}

/// At most this many violations are kept; the rest are counted.
const MAX_VIOLATIONS: usize = 100;

/// The causes of stalls that no late reply would have released.
const DEFINITE_CAUSES: [&str; 3] = [
    cause::WINDOW_DEADLOCK,
    cause::BLOCKED_AFTER_END,
    cause::START_ERROR_IGNORED,
];

/// Collects the findings for one event of one batch.
pub struct CheckContext<'a> {
    at: Time,
    publisher: PublisherId,
    batch: BatchNumber,
    has_server_events: bool,
    environment: &'a Environment,
    findings: &'a mut Findings,
}

impl CheckContext<'_> {
    /// The timestamp of the current event.
    pub const fn at(&self) -> Time {
        self.at
    }

    /// Whether server-side events are available, as they are in the simulator.
    pub const fn server_told(&self) -> bool {
        self.has_server_events
    }

    /// Reports a violation found by `J`.
    #[cold]
    pub fn report<J: Judge>(&mut self, message: String) {
        self.violation((J::NAME, J::CLAUSE), J::NAME, message);
    }

    #[cold]
    fn violation(&mut self, (judge, clause): Rule, cause: &'static str, message: String) {
        self.findings.keep(Violation {
            judge,
            clause,
            cause,
            at: self.at,
            publisher: Some(self.publisher),
            batch: Some(self.batch),
            message,
        });
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `report`"]
    pub fn object<J: Judge>(&mut self, message: String) {
        self.report::<J>(message);
    }

    /// Reports a stall without a specific cause.
    pub fn stall(&mut self, waited: Time, release: String) {
        self.diagnosed_stall(waited, release, EveryPublisherEnds::NAME, false);
    }

    fn diagnosed_stall(
        &mut self,
        waited: Time,
        release: String,
        cause: &'static str,
        outage: bool,
    ) {
        let explanation = cause::explanation(cause).unwrap_or("the awaited reply was never sent");
        let (publisher, batch, at) = (self.publisher, self.batch, self.at);
        self.findings.stalls.push(Stall {
            publisher,
            batch,
            at,
            waited,
            release,
            cause,
            explanation: explanation.to_owned(),
            outage,
        });
    }
}

/// The judges of one batch. They live until the batch has ended for both publisher and server, so
/// that the server is still checked after the publisher has left.
#[derive(Clone, Debug)]
struct Case {
    publisher: PublisherId,
    /// Whether this is a fast batch. Of these judges, the others have only those for termination and for messages
    /// stored twice.
    fast: bool,
    ended: bool,
    open_at_server: bool,
    /// The stream lost messages in a power failure, so its contents prove nothing.
    rewound: bool,
    acks: AcksCoverWhatTheyClaim,
    pub_ack: PubAckAgreesWithTheStream,
    once: NothingStoredTwice,
    cadence: AcksComeAsOftenAsPromised,
    gate: NothingSentThroughAShutGate,
    liveness: EveryPublisherEnds,
    client: Option<ClientJudges>,
    server: ServerJudge,
    waits: Waits,
}

impl Case {
    fn new(at: Time, publisher: PublisherId, start: &Start, checks: ClientChecks) -> Self {
        Self {
            publisher,
            fast: start.manner.fast_ingest,
            ended: false,
            open_at_server: false,
            rewound: false,
            acks: AcksCoverWhatTheyClaim::new(start),
            pub_ack: PubAckAgreesWithTheStream::new(start),
            once: NothingStoredTwice::new(start),
            cadence: AcksComeAsOftenAsPromised::new(start),
            gate: NothingSentThroughAShutGate::new(start)
                .checked_after_publish(checks != ClientChecks::Off),
            liveness: EveryPublisherEnds::new(start),
            client: ClientJudges::new(at, start, checks),
            server: ServerJudge::default(),
            waits: Waits::new(start),
        }
    }

    #[inline(always)]
    fn see(&mut self, event: &Event, check: &mut CheckContext<'_>) {
        if !self.rewound {
            self.once.see(event, check);
        }
        if self.fast {
            self.see_fast(event, check);
        }
        match event {
            Event::BatchEnded { .. } => self.ended = true,
            Event::BatchOpened { .. } => self.open_at_server = true,
            Event::BatchForgotten { .. } => self.open_at_server = false,
            Event::StreamRewound { .. } => self.rewound = true,
            _ => {}
        }
    }

    #[inline(always)]
    fn see_fast(&mut self, event: &Event, check: &mut CheckContext<'_>) {
        if !self.rewound {
            self.acks.see(event, check);
            self.pub_ack.see(event, check);
            self.cadence.see(event, check);
        }
        self.gate.see(event, check);
        self.liveness.see(event, check);
        self.waits.see(event, check);
        if let Some(client) = &mut self.client {
            let stored = (check.has_server_events && !self.rewound).then(|| self.pub_ack.stored());
            client.see(event, stored, check);
            if stored.is_some() {
                self.server.see(event, check);
            }
        }
    }

    fn check<'a>(
        &self,
        at: Time,
        batch: BatchNumber,
        has_server_events: bool,
        environment: &'a Environment,
        findings: &'a mut Findings,
    ) -> CheckContext<'a> {
        let publisher = self.publisher;
        CheckContext {
            at,
            publisher,
            batch,
            has_server_events,
            environment,
            findings,
        }
    }

    const fn is_over(&self) -> bool {
        self.ended && !self.open_at_server
    }
}

/// What the judges found.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Findings {
    /// The first 100 violations. A later one with a new cause replaces one with a repeated cause.
    pub violations: Vec<Violation>,
    /// The number omitted from the list.
    pub violations_left_out: u64,
    /// Waits for replies that would never arrive.
    pub stalls: Vec<Stall>,
    /// Findings that are not violations because a power loss discarded data that the settings
    /// allowed to be unsynced.
    pub excused: Vec<Violation>,
    /// The 100 longest waits, longest first.
    pub long_waits: Vec<LongWait>,
}

impl Findings {
    fn keep(&mut self, violation: Violation) {
        let kept = &mut self.violations;
        if kept.len() == MAX_VIOLATIONS {
            self.violations_left_out += 1;
            let has = |cause, among: &[Violation]| among.iter().any(|one| one.cause == cause);
            if has(violation.cause, kept) {
                return;
            }
            let Some(repeated) = (0..MAX_VIOLATIONS).rfind(|&at| has(kept[at].cause, &kept[..at]))
            else {
                return;
            };
            kept.remove(repeated);
        }
        kept.push(violation);
    }
}

/// All judges of one run.
#[derive(Clone, Debug)]
pub struct Judges {
    /// Settings, indexed by publisher.
    configs: Vec<PublisherConfig>,
    clients: Vec<ClientChecks>,
    cases: BatchTable<Case>,
    /// The atomic batches that are open, or that failed and may yet be stored.
    atomic: BTreeMap<BatchNumber, AtomicJudges>,
    environment: Environment,
    /// Batches that stalled under the current leader, whose replication may only be slow.
    provisional: BTreeSet<BatchNumber>,
    has_server_events: bool,
    /// Present for replicated streams.
    raft_settings: Option<Settings>,
    /// By stream.
    raft: BTreeMap<u32, RaftJudges>,
    findings: Findings,
}

impl Judges {
    /// The names of the judges that process events during a run.
    pub const OF_EVENTS: [&'static str; 6] = [
        AcksCoverWhatTheyClaim::NAME,
        PubAckAgreesWithTheStream::NAME,
        NothingStoredTwice::NAME,
        AcksComeAsOftenAsPromised::NAME,
        NothingSentThroughAShutGate::NAME,
        EveryPublisherEnds::NAME,
    ];

    /// The names of the judges that [`Judges::with_clients`] enables.
    pub const OF_CLIENTS: &'static [&'static str] = &[
        client::RESULTS.0,
        client::PROTOCOL.0,
        server::PROTOCOL.0,
        atomic::WHOLE.0,
    ];

    /// The judge that reports when the stream, read back after a live run, contradicts the replies
    /// that publishers received. The `live` crate implements it.
    pub const OF_READ_BACK: &'static str = "the-stream-has-what-acks-cover";

    /// The judge that reports a real server that fails in simulated time. The `real-server` crate implements it.
    pub const OF_SERVER_PROCESSES: &'static str = "servers-keep-running";

    /// The ADR-50 clauses that the read-back checks.
    pub const READ_BACK_CLAUSE: &'static str =
        "fast.ack.covers-fail, fast.gap.order, fast.gap.report: the stream holds what was promised";

    /// The names of all other judges than [`Judges::OF_CLIENTS`], as used in results and in `[expect]`.
    pub const NAMES: [&'static str; 18] = {
        let mut names = [Self::OF_READ_BACK; 18];
        let mut place = 0;
        while place < Self::OF_EVENTS.len() {
            names[place] = Self::OF_EVENTS[place];
            place += 1;
        }
        while place < Self::OF_EVENTS.len() + RaftJudges::NAMES.len() {
            names[place] = RaftJudges::NAMES[place - Self::OF_EVENTS.len()];
            place += 1;
        }
        names
    };

    /// Creates the judges for these publishers. `has_server_events` is whether server-side events are
    /// available.
    pub fn new(configs: Vec<PublisherConfig>, has_server_events: bool) -> Self {
        Self {
            configs,
            clients: Vec::new(),
            environment: Environment::default(),
            provisional: BTreeSet::new(),
            cases: BatchTable::default(),
            atomic: BTreeMap::new(),
            has_server_events,
            raft_settings: None,
            raft: BTreeMap::new(),
            findings: Findings::default(),
        }
    }

    /// Adds the Raft judges for the replicas of every stream.
    #[must_use]
    pub fn over_replicas(mut self, settings: &Settings) -> Self {
        self.raft_settings = Some(*settings);
        self.environment.replicated = true;
        self
    }

    /// States whether the leader replicates duplicates, which nats-server does not. If so, a leader
    /// change may lose them like any other message in flight.
    #[must_use]
    pub const fn replicating_duplicates(mut self, replicates: bool) -> Self {
        self.environment.replicates_duplicates = replicates;
        self
    }

    /// Also judges the clients, indexed by publisher.
    #[must_use]
    pub fn with_clients(mut self, clients: Vec<ClientChecks>) -> Self {
        self.clients = clients;
        self
    }

    /// Judges every publisher's client with the same checks.
    pub fn check_clients(&mut self, checks: ClientChecks) {
        self.clients = vec![checks; self.configs.len()];
    }

    /// Supplies the name and scope of the scenario's faults, in order.
    #[must_use]
    pub fn with_faults(mut self, faults: Vec<(&'static str, FaultScope)>) -> Self {
        self.environment.faults = faults;
        self
    }

    /// Passes a fault or an election to every batch.
    fn see_environment(&mut self, at: Time, event: &Event) {
        let is_local = matches!(*event, Event::Fault { fault, .. }
            if self.environment.fault(fault).1.is_local());
        if !is_local {
            for (batch, case) in self.cases.iter_mut() {
                let mut check = case.check(
                    at,
                    batch,
                    self.has_server_events,
                    &self.environment,
                    &mut self.findings,
                );
                case.see(event, &mut check);
            }
        }
        if matches!(event, Event::LeaderChanged { .. }) {
            self.provisional.clear();
        }
        self.environment.see(at, event);
    }

    /// Withdraws a stall if the same leader goes on to store the batch: the reply was only late.
    #[inline(always)]
    fn review_stalls(&mut self, batch: BatchNumber, event: &Event) {
        let stalls = &mut self.findings.stalls;
        match event {
            Event::BatchEnded { .. }
                if stalls.last().is_some_and(|stall| {
                    stall.batch == batch && !DEFINITE_CAUSES.contains(&stall.cause)
                }) =>
            {
                self.provisional.insert(batch);
            }
            Event::Stored { .. } if self.provisional.remove(&batch) => {
                stalls.retain(|stall| stall.batch != batch);
            }
            _ => {}
        }
    }

    /// The findings so far.
    pub const fn findings(&self) -> &Findings {
        &self.findings
    }

    /// Returns the findings at the end of the run. A batch that is still open counts as one.
    pub fn finish(mut self, at: Time) -> Findings {
        for (batch, case) in self.cases.iter().filter(|(_, case)| !case.ended) {
            let has_server_events = self.has_server_events;
            let mut check = case.check(
                at,
                batch,
                has_server_events,
                &self.environment,
                &mut self.findings,
            );
            check.report::<EveryPublisherEnds>(
                "the batch was still open at the end of the run".to_owned(),
            );
        }
        for (batch, judges) in self.atomic.iter().filter(|_| self.has_server_events) {
            judges.finish(&mut CheckContext {
                at: judges.last_at,
                publisher: judges.publisher,
                batch: *batch,
                has_server_events: true,
                environment: &self.environment,
                findings: &mut self.findings,
            });
        }
        for (stream, raft) in self.raft {
            let mut found = raft.into_findings();
            let all = found.violations.iter_mut().chain(&mut found.lost_to_power);
            for violation in all.filter(|_| stream > 0) {
                violation.message = format!("stream {stream}: {}", violation.message);
            }
            self.findings.violations_left_out += found.left_out;
            for violation in found.violations {
                self.findings.keep(violation);
            }
            let room = MAX_VIOLATIONS - self.findings.excused.len();
            self.findings
                .excused
                .extend(found.lost_to_power.into_iter().take(room));
        }
        self.findings
    }
}

/// Hashes what decides future verdicts on one server without faults, so that a search can merge states.
impl Hash for Judges {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for (batch, case) in self.cases.iter() {
            (batch, case.ended, case.open_at_server).hash(hasher);
            (&case.acks, &case.pub_ack, &case.once, &case.cadence).hash(hasher);
            (&case.gate, &case.liveness, &case.client, &case.server).hash(hasher);
        }
    }
}

impl Observer for Judges {
    fn see(&mut self, at: Time, event: &Event) {
        self.dispatch(at, event);
    }

    fn see_extended(&mut self, at: Time, event: &ExtendedEvent) {
        if let ExtendedEvent::StreamRaft {
            stream,
            replica,
            event,
        } = event
        {
            self.see_raft(at, *stream, *replica, event);
        }
    }

    fn see_all(&mut self, events: &[(Time, Event)]) {
        for (at, event) in events {
            self.dispatch(*at, event);
        }
    }
}

impl Judges {
    /// Inlines the judges once for each frequent event. Rebuilding the event makes its variant a
    /// constant, so that the compiler resolves every judge's own `match`.
    #[inline(always)]
    fn dispatch(&mut self, at: Time, event: &Event) {
        macro_rules! specialize {
            ($($variant:ident $fields:tt,)*) => {
                match *event {
                    $(Event::$variant $fields => self.see_batch(at, &Event::$variant $fields),)*
                    _ => self.see_infrequent(at, event),
                }
            };
        }
        specialize! {
            Published { operation: Operation::Append, batch, bytes, sequence, intended },
            Stored { batch, bytes, digest, sequence, stream_sequence },
            AckSent { batch, flow, sequence },
            AckSeen { batch, flow, sequence },
            Blocked { batch },
            Unblocked { batch },
        }
    }

    fn see_raft(&mut self, at: Time, stream: u32, replica: u8, event: &RaftEvent) {
        if let Some(settings) = &self.raft_settings {
            let judges = self.raft.entry(stream);
            let judges = judges.or_insert_with(|| RaftJudges::new(settings));
            judges.see(at, NodeId(replica), event);
        }
    }

    #[inline(never)]
    fn see_infrequent(&mut self, at: Time, event: &Event) {
        if let Event::Raft { replica, event } = event {
            return self.see_raft(at, 0, *replica, event);
        }
        if let Event::BatchStarted {
            publisher,
            batch,
            flow,
            outstanding_acks,
            gap,
        } = *event
        {
            let config = self.configs.get(publisher.0 as usize).copied();
            let mut start = Start {
                flow,
                outstanding_acks,
                gap,
                manner: config.unwrap_or(PublisherConfig {
                    ack_timeout: Time::NEVER,
                    errors_count_as_acks: false,
                    fast_ingest: true,
                }),
            };
            let checks = self.clients.get(publisher.0 as usize).copied();
            let checks = checks.unwrap_or_default();
            // A program may publish both kinds, so the batch decides and not its publisher.
            if event.starts_atomic_batch() {
                start.manner.fast_ingest = false;
                if checks != ClientChecks::Off {
                    let judges = AtomicJudges::new(at, publisher, start.manner.ack_timeout);
                    self.atomic.insert(batch, judges);
                }
            }
            self.cases
                .insert(batch, Case::new(at, publisher, &start, checks));
            return;
        }
        if matches!(
            event,
            Event::LeaderChanged { .. }
                | Event::StreamRewound { .. }
                | Event::Fault { .. }
                | Event::Healed { .. }
        ) {
            return self.see_environment(at, event);
        }
        self.see_batch(at, event);
    }

    #[inline(always)]
    fn see_batch(&mut self, at: Time, event: &Event) {
        let Some(batch) = event.batch() else { return };
        if let Some(case) = self.cases.get_mut(batch) {
            let mut check = case.check(
                at,
                batch,
                self.has_server_events,
                &self.environment,
                &mut self.findings,
            );
            case.see(event, &mut check);
            let may_end = matches!(
                event,
                Event::BatchEnded { .. } | Event::BatchForgotten { .. }
            );
            if may_end && case.is_over() {
                self.cases.remove(batch);
            }
        }
        if !self.atomic.is_empty() {
            self.see_atomic(at, batch, *event);
        }
        if !self.findings.stalls.is_empty() && self.environment.replicated {
            self.review_stalls(batch, event);
        }
    }

    #[inline(never)]
    fn see_atomic(&mut self, at: Time, batch: BatchNumber, event: Event) {
        let Some(judges) = self.atomic.get_mut(&batch) else {
            return;
        };
        let mut check = CheckContext {
            at,
            publisher: judges.publisher,
            batch,
            has_server_events: self.has_server_events,
            environment: &self.environment,
            findings: &mut self.findings,
        };
        judges.see(&event, &mut check);
        if judges.is_settled(self.has_server_events) {
            self.atomic.remove(&batch);
        }
    }
}
