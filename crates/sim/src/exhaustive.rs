//! Checks every interleaving of fast ingest on one server, with the simulator's machines and judges.
//!
//! Frames and processing take no time, so the clock moves only from timer to timer. The server
//! handles each frame on arrival: delaying its replies on the link has the same effect as queueing.

use std::collections::VecDeque;
use std::sync::Arc;

use tidegate_check::{Shared, System};
use tidegate_core::machine::{Machine as _, Time};
use tidegate_core::protocol::{self, Finding, InvalidKey, SearchLimits, Verdict};
use tidegate_core::seed::Seed;
use tidegate_driver::load::Plan;
use tidegate_model::batch::fast::publisher::{self, ControlFrame, Outcome, Publisher};
use tidegate_model::event::{BatchNumber, DropCause, Event, Observer as _, PublisherId};
use tidegate_model::nats::header::Headers;
use tidegate_model::nats::{BatchSequence, Operation};
use tidegate_model::server::message::{
    BatchHandle, ConnectionId, Control, Payload, Publish, ReplyTo, SubjectId,
};
use tidegate_model::server::{self, Server};
use tidegate_observe::judge::{Findings, Judges};
use tidegate_scenario::{
    ClientKind, Commit, Config, ExpectedVerdict, Lane, PayloadSize, Publishers, Storage,
};

use super::model;
use crate::serve::kinds::reply_sequence;

const MAX_PUBLISHERS: u64 = 4;
/// A publisher that still waits after this many ack timeouts has no deadline.
const HORIZON: u64 = 10;

/// The result of a search.
#[non_exhaustive]
pub struct Searched {
    /// The verdict and the number of states, without a diagram.
    pub outcome: protocol::Outcome,
    /// The events of the counter-example, if there is one.
    pub events: Vec<(Time, Event)>,
    /// What the judges found in it.
    pub findings: Findings,
}

/// Searches a scenario with up to `max_faults` lost frames and early timers.
///
/// # Errors
/// The scenario needs more than one server, one batch per publisher or the core client.
pub fn search(
    settings: &Config,
    max_faults: u8,
    limits: &SearchLimits,
) -> Result<Searched, InvalidKey> {
    if settings.cluster.is_some() {
        let message = "--exhaustive searches one server without timing; remove [cluster], or use `tidegate hunt`";
        return Err(InvalidKey::new("cluster", message));
    }
    let mut state = State::new(&untimed(settings)?, max_faults)?;
    let expected = match settings.expect.verdict {
        ExpectedVerdict::Pass | ExpectedVerdict::Failed => Verdict::Pass,
        ExpectedVerdict::Stall => Verdict::Stall,
        ExpectedVerdict::Violation => Verdict::Violation,
    };
    let scope = format!(
        "Publishes and frames happen in every order. A fault (at most {max_faults}) loses a frame, or fires a \
         timer while frames are in flight. The scenario's own faults, probes, rates and costs are ignored. An \
         error or timeout that a lost frame makes unavoidable is not a finding."
    );
    let (outcome, path) = tidegate_check::search(state.clone(), limits, scope, expected);
    let mut events: Vec<_> = state
        .starts()
        .into_iter()
        .map(|event| (Time::ZERO, event))
        .collect();
    for step in path {
        let emitted = state.take(step);
        events.extend(emitted.into_iter().map(|event| (state.now, event)));
    }
    let mut findings = state.judges.findings().clone();
    findings.stalls.retain(|stall| !stall.outage);
    Ok(Searched {
        outcome,
        events,
        findings,
    })
}

/// The scenario without faults and costs.
fn untimed(settings: &Config) -> Result<Config, InvalidKey> {
    let require = |holds: bool, key: &str, what: &str| {
        holds.then_some(()).ok_or_else(|| {
            InvalidKey::new(
                key,
                format!("--exhaustive needs {what}; for other scenarios, use `tidegate hunt`"),
            )
        })
    };
    require(
        settings.stream.replicas == 1,
        "stream.replicas",
        "1 replica",
    )?;
    require(
        settings.publisher_count() <= MAX_PUBLISHERS,
        "publishers",
        &format!("at most {MAX_PUBLISHERS} publishers"),
    )?;
    for (index, group) in settings.publishers.iter().enumerate() {
        let key = |name| format!("publishers.{index}.{name}");
        require(
            group.client == ClientKind::Core,
            &key("client"),
            "the \"core\" client, with any `profile`",
        )?;
        require(
            group.batches == 1,
            &key("batches"),
            "1 batch with a number of `messages`",
        )?;
        require(
            group.subjects == 1,
            &key("subjects"),
            "1 subject per publisher",
        )?;
        require(
            matches!(group.payload, PayloadSize::Fixed(_)),
            &key("payload"),
            "a fixed size",
        )?;
    }
    let mut settings = settings.clone();
    settings.faults.clear();
    settings.probes.clear();
    settings.cpu = None;
    settings.stream.storage = Storage::Memory;
    settings.stream.persist_mode = tidegate_scenario::PersistMode::Default;
    let server = settings.server.get_or_insert_default();
    (server.message_cost, server.kibibyte_cost) = Default::default();
    Ok(settings)
}

/// A choice. The number identifies both a publisher and its batch.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    Offer(u32),
    ToServer {
        id: u32,
        lost: bool,
    },
    ToPublisher {
        id: u32,
        lost: bool,
    },
    /// Advances to the next timer. It is `early` if something else could happen first.
    Tick {
        early: bool,
    },
}

struct ClientConfig {
    group: Publishers,
    settings: Arc<publisher::Settings>,
    subject: SubjectId,
}

#[derive(Clone, Hash)]
struct Client {
    load: Shared<ClientConfig>,
    /// `None` once the batch has ended.
    publisher: Option<Publisher>,
    offered: u32,
    up: VecDeque<(Operation, BatchSequence)>,
    /// Each reply, and whether it is the PubAck that answers a commit.
    down: VecDeque<(ControlFrame, bool)>,
}

#[derive(Clone, Hash)]
struct State {
    now: Time,
    horizon: Time,
    server: Arc<Server>,
    clients: Vec<Arc<Client>>,
    judges: Judges,
    faults_left: u8,
    finding: Option<Box<Finding>>,
}

impl State {
    fn new(settings: &Config, max_faults: u8) -> Result<Self, InvalidKey> {
        let mut server = model::server(settings, Seed(settings.seed), Lane::Event)
            .map_err(|error| InvalidKey::new(error.key, error.message))?
            .server;
        let groups = settings
            .publishers
            .iter()
            .flat_map(|group| std::iter::repeat_n(group, group.count as usize));
        let mut clients = Vec::new();
        for (group, (plan, _)) in groups.zip(Plan::all(settings, Seed(settings.seed))) {
            let subject = server.intern(
                &group
                    .subject_template(plan.publisher().0, settings.stream.count)
                    .name(0),
            );
            let load = ClientConfig {
                group: group.clone(),
                settings: model::group(group, settings).settings,
                subject,
            };
            let publisher = Publisher::new(Arc::clone(&load.settings))
                .with_ping_interval(plan.ping_interval())
                .with_knobs(plan.knobs());
            clients.push(Arc::new(Client {
                load: Shared::new(load),
                publisher: Some(publisher),
                offered: 0,
                up: VecDeque::new(),
                down: VecDeque::new(),
            }));
        }
        let timeouts = settings
            .publishers
            .iter()
            .map(|group| group.ack_timeout.0.as_nanos());
        let mut state = Self {
            now: Time::ZERO,
            horizon: Time::from_nanos(
                (HORIZON + u64::from(max_faults)) * timeouts.max().unwrap_or(0),
            ),
            server: Arc::new(server),
            clients,
            judges: tidegate_driver::watch::judges(settings, true),
            faults_left: max_faults,
            finding: None,
        };
        state.judge(&state.starts());
        Ok(state)
    }

    fn starts(&self) -> Vec<Event> {
        let start = |(id, client): (u32, &Arc<Client>)| {
            let publisher::Settings {
                flow,
                outstanding_acks,
                gap,
                ..
            } = *client.load.settings;
            Event::BatchStarted {
                publisher: PublisherId(id),
                batch: BatchNumber(id),
                flow,
                outstanding_acks: outstanding_acks.into(),
                gap,
            }
        };
        (0..).zip(&self.clients).map(start).collect()
    }

    fn client(&mut self, id: u32) -> &mut Client {
        Arc::make_mut(&mut self.clients[id as usize])
    }

    fn publishers(&self) -> impl Iterator<Item = &Publisher> {
        self.clients
            .iter()
            .filter_map(|client| client.publisher.as_ref())
    }

    fn take(&mut self, step: Step) -> Vec<Event> {
        let (now, mut events) = (self.now, Vec::new());
        let dropped = |id, operation, sequence| Event::Dropped {
            batch: BatchNumber(id),
            cause: DropCause::Fault,
            operation,
            sequence,
        };
        match step {
            Step::Offer(id) => self.client(id).offer(now, BatchNumber(id), &mut events),
            Step::ToServer { id, lost } => {
                let (operation, sequence) =
                    self.client(id).up.pop_front().expect("the step is enabled");
                if lost {
                    self.faults_left -= 1;
                    events.push(dropped(id, Some(operation), sequence));
                } else {
                    let publish = self.client(id).load.publish(id, operation, sequence);
                    events.extend(Event::received(&publish, |batch| BatchNumber(batch.0)));
                    self.serve(
                        Some(server::Input::Publish(ConnectionId(id), publish)),
                        &mut events,
                    );
                }
            }
            Step::ToPublisher { id, lost } => {
                let client = self.client(id);
                let (frame, answers_commit) = client.down.pop_front().expect("the step is enabled");
                if lost {
                    self.faults_left -= 1;
                    events.push(dropped(id, None, reply_sequence(frame)));
                } else if client
                    .publisher
                    .as_ref()
                    .is_some_and(Publisher::is_subscribed)
                {
                    events.push(Event::seen(BatchNumber(id), frame));
                    client.act(now, BatchNumber(id), &mut events, |publisher, out| {
                        publisher.receive(now, frame, answers_commit, out);
                    });
                }
            }
            Step::Tick { early } => {
                self.faults_left -= u8::from(early);
                self.tick(&mut events);
            }
        }
        self.judge(&events);
        events
    }

    fn tick(&mut self, events: &mut Vec<Event>) {
        let now = self
            .publishers()
            .map(Publisher::due)
            .fold(self.horizon.min(self.server.due()), Time::min);
        let is_over = now == self.horizon;
        self.now = now;
        self.serve(None, events);
        for id in 0..self.clients.len() as u32 {
            if is_over {
                self.client(id)
                    .leave(BatchNumber(id), Outcome::Interrupted, events);
            } else {
                self.client(id)
                    .act(now, BatchNumber(id), events, |publisher, out| {
                        publisher.wake(now, out);
                    });
            }
        }
    }

    fn serve(&mut self, input: Option<server::Input>, events: &mut Vec<Event>) {
        let (server, mut actions) = (Arc::make_mut(&mut self.server), Vec::new());
        if let Some(input) = input {
            server.step(self.now, input, &mut actions);
        }
        server.wake(self.now, &mut actions);
        assert!(!server.is_busy(), "a server without costs finishes at once");
        for action in actions {
            if let server::Action::Fact(fact) = &action {
                events.extend(Event::of_fact(fact, |batch| BatchNumber(batch.0)));
            } else if let server::Action::Send { to, reply } = action
                && let Some(frame) = ControlFrame::of(&reply)
            {
                events.push(Event::sent(BatchNumber(to.connection.0), frame));
                let client = self.client(to.connection.0);
                if client.publisher.is_some() {
                    client.down.push_back((
                        frame,
                        to.tag != 0 && matches!(frame, ControlFrame::PubAck(_)),
                    ));
                }
            }
        }
    }

    fn judge(&mut self, events: &[Event]) {
        for event in events {
            self.judges.see(self.now, event);
        }
        let Findings {
            violations, stalls, ..
        } = self.judges.findings();
        let violation = violations
            .first()
            .map(|found| Finding::new(Verdict::Violation, found.cause, found.message.clone()));
        let stall = stalls
            .iter()
            .find(|stall| !stall.outage)
            .map(|stall| Finding::new(Verdict::Stall, stall.cause, stall.explanation.clone()));
        self.finding = violation.or(stall).map(Box::new);
    }
}

impl ClientConfig {
    fn payload_bytes(&self, operation: Operation) -> u32 {
        match self.group.payload {
            PayloadSize::Fixed(size) if operation.stores() => size.0 as u32,
            _ => 0,
        }
    }

    fn publish(&self, id: u32, operation: Operation, sequence: BatchSequence) -> Publish {
        let bytes = self.payload_bytes(operation);
        let rules = self.group.headers.iter().filter(|rule| {
            operation.stores() && (rule.from..=rule.to).contains(&(sequence.0 as u32))
        });
        let lines: Vec<_> = rules
            .map(|rule| (rule.name.clone(), rule.sent_value().into_owned()))
            .collect();
        Publish {
            subject: self.subject,
            reply: Some(ReplyTo {
                connection: ConnectionId(id),
                tag: matches!(operation, Operation::Commit | Operation::CommitEob).into(),
            }),
            control: Control::Fast {
                batch: BatchHandle(id),
                flow: self.settings.flow,
                gap: self.settings.gap,
                sequence,
                operation,
            },
            payload: Payload { bytes, digest: 0 },
            headers: (!lines.is_empty()).then(|| Arc::new(Headers::new(lines))),
            wire_bytes: bytes,
        }
    }
}

impl Client {
    fn offer(&mut self, now: Time, batch: BatchNumber, events: &mut Vec<Event>) {
        let input = match (
            self.load.group.messages.saturating_sub(self.offered),
            self.load.group.commit,
        ) {
            (0, Commit::None) => return self.leave(batch, Outcome::Abandoned, events),
            (0, _) => publisher::Input::CommitEob,
            (1, Commit::Message) => publisher::Input::Commit,
            _ => publisher::Input::Offer,
        };
        self.offered += 1;
        self.act(now, batch, events, |publisher, out| {
            publisher.step(now, input, out);
        });
    }

    fn act(
        &mut self,
        now: Time,
        batch: BatchNumber,
        events: &mut Vec<Event>,
        act: impl FnOnce(&mut Publisher, &mut Vec<publisher::Action>),
    ) {
        let mut actions = Vec::new();
        if let Some(publisher) = &mut self.publisher {
            act(publisher, &mut actions);
        }
        for action in actions {
            match action {
                publisher::Action::Publish {
                    operation,
                    sequence,
                } => {
                    self.up.push_back((operation, sequence));
                    events.push(Event::Published {
                        batch,
                        operation,
                        sequence,
                        bytes: self.load.payload_bytes(operation),
                        intended: now,
                    });
                }
                publisher::Action::Ready => {}
                publisher::Action::Blocked => events.push(Event::Blocked { batch }),
                publisher::Action::Unblocked => events.push(Event::Unblocked { batch }),
                publisher::Action::Ended(end) => self.end(batch, end, events),
            }
        }
    }

    fn leave(&mut self, batch: BatchNumber, outcome: Outcome, events: &mut Vec<Event>) {
        if let Some(acknowledged) = self.publisher.as_ref().map(Publisher::acknowledged) {
            self.end(
                batch,
                publisher::End {
                    outcome,
                    code: 0,
                    acknowledged,
                    pub_ack: None,
                },
                events,
            );
        }
    }

    fn end(
        &mut self,
        batch: BatchNumber,
        publisher::End {
            outcome,
            code,
            acknowledged,
            ..
        }: publisher::End,
        events: &mut Vec<Event>,
    ) {
        if matches!(outcome, Outcome::TimedOut | Outcome::Interrupted)
            && self.up.is_empty()
            && self.down.is_empty()
        {
            events.push(Event::AtRest { batch });
        }
        events.push(Event::BatchEnded {
            batch,
            outcome,
            code,
            acknowledged,
        });
        (self.publisher, self.offered) = (None, 0);
        self.down.clear();
    }
}

impl System for State {
    type Step = Step;

    fn steps(&self, steps: &mut Vec<Step>) {
        for (id, client) in (0..).zip(&self.clients) {
            if client.publisher.as_ref().is_some_and(Publisher::is_ready) {
                steps.push(Step::Offer(id));
            }
            let losses: &[bool] = if self.faults_left > 0 {
                &[false, true]
            } else {
                &[false]
            };
            for &lost in losses {
                steps.extend(client.up.front().map(|_| Step::ToServer { id, lost }));
                steps.extend(client.down.front().map(|_| Step::ToPublisher { id, lost }));
            }
        }
        let early = !steps.is_empty();
        if self
            .publishers()
            .any(|publisher| !early || (self.faults_left > 0 && publisher.due() < self.horizon))
        {
            steps.push(Step::Tick { early });
        }
    }

    fn apply(&mut self, step: Step) {
        self.take(step);
    }

    fn finding(&self) -> Option<&Finding> {
        self.finding.as_deref()
    }
}
