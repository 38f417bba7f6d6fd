//! The broker, the consumers, their links and the downstream service, as one state.

use std::collections::VecDeque;
use std::sync::Arc;

use tidegate_check::Shared;
use tidegate_core::machine::{Machine as _, Time};

use crate::Settings;
use crate::broker::{self, Broker, Change};
use crate::consumer::{self, Consumer};
use crate::event::{Command, ConsumerId, Delivery, Event, Indexes, MessageId};
use crate::judge::{self, Judges};
use crate::plan::Plan;
use crate::settings::Action;
use crate::timers::Timers;

/// Something that can happen next. Simultaneous steps run in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Step {
    Start,
    Publish,
    Fault,
    ToBroker(ConsumerId),
    ToConsumer(ConsumerId),
    Broker(broker::Timer),
    Finish {
        consumer: ConsumerId,
        id: MessageId,
        failed: bool,
    },
    Consumer(ConsumerId, consumer::Timer),
}

/// Frames in flight, with their earliest arrival times.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Link {
    up: VecDeque<(Time, Command)>,
    down: VecDeque<(Time, Delivery)>,
}

/// The downstream service's record of an entry.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Downstream {
    failures: u32,
    processed: Indexes,
}

/// The large parts are copied on write, because a step of a search changes few of them.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct World {
    pub(crate) plan: Shared<Plan>,
    pub(crate) broker: Arc<Broker>,
    pub(crate) consumers: Vec<Arc<Consumer>>,
    pub(crate) judges: Arc<Judges>,
    pub(crate) attempts: Timers<(ConsumerId, MessageId)>,
    links: Vec<Link>,
    downstream: Vec<Downstream>,
    is_started: bool,
    published: usize,
    faults_applied: usize,
}

impl World {
    pub(crate) fn new(settings: &Settings) -> Self {
        let plan = Shared::new(Plan::new(settings));
        Self {
            broker: Arc::new(Broker::new(&plan)),
            consumers: (0..settings.consumers.count)
                .map(|id| Arc::new(Consumer::new(&plan, id)))
                .collect(),
            judges: Arc::new(Judges::new(&plan)),
            attempts: Timers::new(),
            links: vec![Link::default(); settings.consumers.count],
            downstream: vec![Downstream::default(); plan.entries.len()],
            is_started: false,
            published: 0,
            faults_applied: 0,
            plan,
        }
    }

    /// The enabled steps other than timers and attempts, with their times.
    pub(crate) fn arrivals(&self) -> impl Iterator<Item = (Time, Step)> {
        let publish = self
            .plan
            .entries
            .get(self.published)
            .map(|entry| (entry.published, Step::Publish));
        let fault = self
            .plan
            .changes
            .get(self.faults_applied)
            .map(|fault| (fault.from.0, Step::Fault));
        let scripted = if self.is_started {
            [publish, fault]
        } else {
            [Some((Time::ZERO, Step::Start)), None]
        };
        let frames = self.links.iter().enumerate().flat_map(|(id, link)| {
            [
                link.up.front().map(|(at, _)| (*at, Step::ToBroker(id))),
                link.down.front().map(|(at, _)| (*at, Step::ToConsumer(id))),
            ]
        });
        scripted.into_iter().chain(frames).flatten()
    }

    /// The earliest enabled step.
    pub(crate) fn earliest(&self) -> Option<(Time, Step)> {
        let broker = self
            .broker
            .timers
            .first()
            .map(|(at, timer)| (at, Step::Broker(timer)));
        let consumers = self
            .consumers
            .iter()
            .enumerate()
            .filter_map(|(id, consumer)| {
                consumer
                    .timers
                    .first()
                    .map(|(at, timer)| (at, Step::Consumer(id, timer)))
            });
        let attempt = self.attempts.first().map(|(at, (consumer, id))| {
            (
                at,
                Step::Finish {
                    consumer,
                    id,
                    failed: self.fails(id, Some(at)),
                },
            )
        });
        self.arrivals()
            .chain(broker)
            .chain(consumers)
            .chain(attempt)
            .min()
    }

    /// Whether an attempt that ends at `at` fails. Without a time, an outage fails each entry once.
    /// Processing is idempotent, so a duplicate always succeeds.
    pub(crate) fn fails(&self, id: MessageId, at: Option<Time>) -> bool {
        let (group, record) = (self.plan.group(id.position), &self.downstream[id.position]);
        let is_scripted = id.index == group.fail_index && record.failures < group.fails;
        let is_down = self
            .plan
            .outages(id.position)
            .any(|outage| at.map_or(record.failures == 0, |at| outage.contains(&at)));
        record.processed & id.bit() == 0 && (is_scripted || is_down)
    }

    /// Takes an enabled step and returns its events. `latency` is sampled for each frame sent.
    pub(crate) fn take(
        &mut self,
        now: Time,
        step: Step,
        latency: &mut dyn FnMut() -> Time,
    ) -> Vec<Event> {
        let mut events = Vec::new();
        self.execute(now, step, &mut events);
        for event in &events {
            Arc::make_mut(&mut self.judges).observe(event);
            match *event {
                Event::Sent(id, ref command) => self.links[id]
                    .up
                    .push_back((now + latency(), command.clone())),
                Event::Dispatched(id, delivery) => {
                    self.links[id].down.push_back((now + latency(), delivery));
                }
                Event::Disconnected(id) => {
                    self.links[id] = Link::default();
                    self.attempts.retain(|(consumer, _)| consumer != id);
                }
                Event::Started(consumer, id) => {
                    let processing = self
                        .plan
                        .group(id.position)
                        .processing
                        .unwrap_or(self.plan.settings.consumers.processing);
                    self.attempts.arm((consumer, id), now + processing.0);
                }
                Event::Failed(_, id) => self.downstream[id.position].failures += 1,
                Event::Succeeded(_, id) | Event::DeadLettered(_, id) => {
                    self.downstream[id.position].processed |= id.bit();
                }
                _ => {}
            }
        }
        if self.earliest().is_none() {
            for finding in judge::at_rest(self) {
                Arc::make_mut(&mut self.judges).report(finding);
            }
        }
        events
    }

    fn broker(&mut self) -> &mut Broker {
        Arc::make_mut(&mut self.broker)
    }

    fn consumer(&mut self, id: ConsumerId) -> &mut Consumer {
        Arc::make_mut(&mut self.consumers[id])
    }

    fn execute(&mut self, now: Time, step: Step, out: &mut Vec<Event>) {
        match step {
            Step::Start => {
                self.is_started = true;
                for id in 0..self.consumers.len() {
                    let first = self
                        .plan
                        .settings
                        .membership(id)
                        .min_by_key(|fault| fault.from);
                    if first.is_none_or(|fault| fault.action != Action::Join) {
                        self.connect(now, id, None, out);
                    }
                }
                // The initial assignment is not a reassignment.
                out.retain(|event| !matches!(event, Event::Moved { .. } | Event::Connected(_)));
            }
            Step::Publish => {
                let at = self.plan.entries[self.published].published;
                let published = self
                    .plan
                    .entries
                    .partition_point(|entry| entry.published <= at);
                self.published = published;
                self.broker()
                    .step(now, broker::Input::Published(published), out);
            }
            Step::Fault => self.inject(now, out),
            Step::ToBroker(id) => {
                let (_, command) = self.links[id].up.pop_front().expect("the step is enabled");
                self.broker()
                    .step(now, broker::Input::Command(id, command), out);
            }
            Step::ToConsumer(id) => {
                let (_, delivery) = self.links[id]
                    .down
                    .pop_front()
                    .expect("the step is enabled");
                self.consumer(id)
                    .step(now, consumer::Input::Message(delivery), out);
            }
            Step::Broker(timer) => self.broker().step(now, broker::Input::Timer(timer), out),
            Step::Consumer(id, timer) => {
                self.consumer(id)
                    .step(now, consumer::Input::Timer(timer), out);
            }
            Step::Finish {
                consumer,
                id,
                failed,
            } => {
                self.attempts.cancel((consumer, id));
                self.consumer(consumer)
                    .step(now, consumer::Input::Finished { id, failed }, out);
            }
        }
    }

    fn inject(&mut self, now: Time, out: &mut Vec<Event>) {
        let plan = self.plan.clone();
        let fault = &plan.changes[self.faults_applied];
        self.faults_applied += 1;
        let id = fault.consumer.expect("validation requires a consumer");
        if fault.action == Action::Reassign {
            let change = Change::Reassign(plan.hash_named(fault.key.as_ref()), id);
            return self.broker().step(now, broker::Input::Change(change), out);
        }
        if fault.action != Action::Join && self.broker.permits(id).is_some() {
            self.broker()
                .step(now, broker::Input::Change(Change::Disconnect(id)), out);
            self.consumer(id)
                .step(now, consumer::Input::Disconnected, out);
        }
        if fault.action != Action::Leave && self.broker.permits(id).is_none() {
            self.connect(now, id, fault.capable, out);
        }
    }

    fn connect(&mut self, now: Time, id: ConsumerId, capable: Option<bool>, out: &mut Vec<Event>) {
        let capable = capable.unwrap_or(self.plan.settings.broker.capable);
        self.broker()
            .step(now, broker::Input::Change(Change::Connect(id)), out);
        self.consumer(id)
            .step(now, consumer::Input::Connected { capable }, out);
    }
}
