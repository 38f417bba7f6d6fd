//! The invariants. Safety judges keep their own records from events, apart from the machines' state.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_check::Shared;
use tidegate_core::protocol::{Finding, Verdict};

use crate::broker::of_hash;
use crate::event::{
    ConsumerId, Delivery, Event, Indexes, Key, KeyHash, MessageId, Position, Requeue,
};
use crate::plan::Plan;
use crate::settings::Style;
use crate::variant::Variant;
use crate::wait_for;
use crate::world::World;

/// The names that findings and `expect.judges` use.
pub const JUDGES: [&str; 16] = [
    "order",
    "prefix",
    "exclusive",
    "withholding",
    "release",
    "redelivery-count",
    "retry-delay",
    "unacked-limit",
    "no-loss",
    "permits",
    "guard-bounded",
    "deadlock",
    "livelock",
    "progress",
    "subscribe",
    "time-limit",
];

/// This many returns or send-time refusals of one entry, with no attempt in between, are a livelock.
/// The proposal needs one return per guard.
const MAX_BOUNCES: u32 = 20;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Judges {
    plan: Shared<Plan>,
    pub(crate) findings: Vec<Finding>,
    /// Messages that failed and have not succeeded since.
    failed: BTreeSet<(Key, MessageId)>,
    /// By key, the highest ordinal that reached an application.
    attempted: Vec<usize>,
    /// By position.
    entries: Vec<Entry>,
    /// By consumer, the entries that it has neither acked nor given back.
    holdings: Vec<BTreeSet<(KeyHash, Position)>>,
    /// Unacked positions whose nack reached the broker.
    nacked: BTreeSet<(KeyHash, Position)>,
    bounces: BTreeMap<Position, u32>,
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Entry {
    unacked: Indexes,
    requests: u32,
    awaits_request: bool,
}

impl Judges {
    pub(crate) fn new(plan: &Shared<Plan>) -> Self {
        Self {
            plan: plan.clone(),
            findings: Vec::new(),
            failed: BTreeSet::new(),
            attempted: vec![0; plan.key_names.len()],
            entries: plan
                .all_indexes()
                .into_iter()
                .map(|unacked| Entry {
                    unacked,
                    ..Entry::default()
                })
                .collect(),
            holdings: vec![BTreeSet::new(); plan.settings.consumers.count],
            nacked: BTreeSet::new(),
            bounces: BTreeMap::new(),
        }
    }

    pub(crate) fn unacked(&self) -> impl Iterator<Item = Position> {
        (0..self.entries.len()).filter(|position| self.entries[*position].unacked != 0)
    }

    /// Keeps the first finding of each judge.
    pub(crate) fn report(&mut self, finding: Finding) {
        debug_assert!(JUDGES.contains(&finding.judge.as_str()));
        if self
            .findings
            .iter()
            .all(|known| known.judge != finding.judge)
        {
            self.findings.push(finding);
        }
    }

    fn violation(&mut self, judge: &str, message: String) {
        self.report(Finding::new(Verdict::Violation, judge, message));
    }

    pub(crate) fn observe(&mut self, event: &Event) {
        let plan = self.plan.clone();
        let slot = |position| (plan.hash_of(position), position);
        match *event {
            // Other applications with queues enforce the order themselves, before an attempt.
            Event::Queued(consumer, id)
                if plan.settings.consumers.application == Style::KeyQueues =>
            {
                self.check_order(consumer, id);
            }
            Event::Started(consumer, id) => {
                self.bounces.clear();
                self.check_order(consumer, id);
                self.check_prefix(consumer, id.position);
            }
            Event::Failed(_, id) if !plan.group(id.position).nack_by_id => {
                self.failed.insert((plan.key(id.position), id));
            }
            Event::Succeeded(consumer, id) | Event::DeadLettered(consumer, id) => {
                self.check_prefix(consumer, id.position);
                self.failed.remove(&(plan.key(id.position), id));
            }
            Event::Dispatched(consumer, delivery) => self.check_dispatch(consumer, delivery),
            Event::NackAccepted(position) => {
                self.nacked.insert(slot(position));
                self.entries[position].awaits_request = true;
            }
            Event::Requeued(consumer, position, why) => {
                self.holdings[consumer].remove(&slot(position));
                self.entries[position].requests += u32::from(why == Requeue::Request);
                match why {
                    Requeue::Return => self.bounce(position),
                    Requeue::Request | Requeue::Disconnect => {
                        self.entries[position].awaits_request = false;
                    }
                }
            }
            Event::RefusedAtSend(position) => self.bounce(position),
            Event::Acked(id) => {
                self.entries[id.position].unacked &= !id.bit();
                if self.entries[id.position].unacked == 0 {
                    self.entries[id.position] = Entry::default();
                    for set in self.holdings.iter_mut().chain([&mut self.nacked]) {
                        set.remove(&slot(id.position));
                    }
                }
            }
            Event::Released(position) if self.entries[position].unacked != 0 => {
                self.violation(
                    "release",
                    format!(
                        "the broker stopped tracking {} before it was fully acked",
                        plan.name(position)
                    ),
                );
            }
            Event::Rewound => self.nacked.clear(),
            Event::SubscribeFailed(consumer) => {
                let message = format!(
                    "consumer {consumer} requires ordered nacks, which the broker does not advertise"
                );
                self.report(Finding::new(Verdict::Failed, "subscribe", message));
            }
            _ => {}
        }
    }

    /// The guard orders entries. Only the admission API also orders the messages within one.
    fn check_order(&mut self, consumer: ConsumerId, id: MessageId) {
        let key = self.plan.key(id.position);
        let index = if self.plan.settings.consumers.application == Style::Admission {
            id.index
        } else {
            0
        };
        let earlier = (
            key,
            MessageId {
                position: 0,
                index: 0,
            },
        )..(key, MessageId { index, ..id });
        if let Some(&(_, failed)) = self.failed.range(earlier).next() {
            let [later, failed] = [id, failed].map(|id| self.plan.message_name(id));
            self.violation("order", format!("{later} reached the application at consumer {consumer} while {failed} awaited its retry"));
        }
    }

    fn check_prefix(&mut self, consumer: ConsumerId, position: Position) {
        let (key, ordinal) = (self.plan.key(position), self.plan.entries[position].ordinal);
        if ordinal > self.attempted[key] + 1 {
            self.violation("prefix", format!("consumer {consumer} processed {} before any attempt at the previous entry of its key", self.plan.name(position)));
        }
        self.attempted[key] = self.attempted[key].max(ordinal);
    }

    fn check_dispatch(
        &mut self,
        consumer: ConsumerId,
        Delivery {
            position,
            redeliveries,
            ..
        }: Delivery,
    ) {
        let plan = self.plan.clone();
        let hash = plan.hash_of(position);
        let sent = |how: &str| {
            format!(
                "{} was dispatched to consumer {consumer} {how}",
                plan.name(position)
            )
        };
        if let Some(&(_, nacked)) = self.nacked.range((hash, 0)..(hash, position)).next() {
            self.violation(
                "withholding",
                sent(&format!(
                    "while the nack of {} was unresolved",
                    plan.name(nacked)
                )),
            );
        }
        if let Some(other) = (0..self.holdings.len()).find(|other| {
            *other != consumer && self.holdings[*other].range(of_hash(hash)).next().is_some()
        }) {
            self.violation(
                "exclusive",
                sent(&format!(
                    "while consumer {other} held messages of the same hash"
                )),
            );
        }
        let Entry {
            requests,
            awaits_request,
            ..
        } = self.entries[position];
        if redeliveries != requests {
            self.violation(
                "redelivery-count",
                sent(&format!(
                    "with redelivery count {redeliveries} after {requests} redelivery requests"
                )),
            );
        }
        if awaits_request {
            self.violation("retry-delay", sent("before its retry delay ended"));
        }
        self.holdings[consumer].insert((hash, position));
        let limit = plan.settings.broker.max_unacked;
        if self.holdings[consumer].len() > limit {
            self.violation(
                "unacked-limit",
                sent(&format!("beyond its limit of {limit} unacked entries")),
            );
        }
    }

    fn bounce(&mut self, position: Position) {
        let bounces = self.bounces.entry(position).or_default();
        *bounces += 1;
        if *bounces == MAX_BOUNCES {
            let message = format!(
                "{} went back to the replay queue {MAX_BOUNCES} times while nothing was processed",
                self.plan.name(position)
            );
            self.report(Finding::new(Verdict::Stall, "livelock", message));
        }
    }
}

/// Judges a world in which no frame is in flight and no timer is armed.
pub(crate) fn at_rest(world: &World) -> Vec<Finding> {
    let World {
        plan,
        broker,
        judges,
        ..
    } = world;
    let mut findings = Vec::new();
    if let Some(position) = judges.unacked().next() {
        findings.push(wait_for::explain(world, position));
    }
    let is_complete = findings.is_empty();
    let mut violation =
        |judge, message| findings.insert(0, Finding::new(Verdict::Violation, judge, message));
    if let Some(lost) = judges
        .unacked()
        .find(|position| !broker.is_queued(*position) && broker.holder(*position).is_none())
    {
        violation(
            "no-loss",
            format!(
                "{} is unacked, but neither pending nor queued for dispatch",
                plan.name(lost)
            ),
        );
    }
    let [retrying, ..] = broker.gauges();
    if is_complete && retrying > 0 {
        violation(
            "release",
            "a hash is still retrying after every message was acked".to_owned(),
        );
    }
    let capacity = i64::from(plan.settings.consumers.receiver_queue);
    for (id, consumer) in world.consumers.iter().enumerate() {
        if let Some(permits) = broker
            .permits(id)
            .map(|granted| granted + consumer.permits())
            && permits != capacity
        {
            violation(
                "permits",
                format!("consumer {id} has {permits} of its {capacity} permits left"),
            );
        }
        // The design that holds messages promises no deadline.
        if let Some(key) = consumer.guarded_key()
            && is_complete
            && !plan.has(Variant::HoldInsteadOfReturn)
        {
            violation(
                "guard-bounded",
                format!(
                    "consumer {id} guards key {} indefinitely",
                    plan.key_names[key]
                ),
            );
        }
    }
    findings
}
