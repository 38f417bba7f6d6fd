//! The cases that `tidegate hunt` draws from a scenario, and how they shrink.

use std::ops::ControlFlow;

use rand::RngExt as _;
use tidegate_core::machine::Time;
use tidegate_core::protocol::{Control, Protocol as _, Verdict};
use tidegate_core::seed::{Generator, Seed};
use tidegate_core::units::Span;
use tidegate_hunt::{Huntable, Problem, Reproduction, Size, Space, Trial, Writer, smaller};

use crate::event::{Disarm, Event, Requeue};
use crate::run::drive;
use crate::settings::{Action, Expect, Fault, KeySettings, Messages, Mode, Style, millis};
use crate::{Settings, wait_for};

const STATES: [&str; 10] = [
    "retrying hash",
    "returned entry",
    "draining hash",
    "send-time refusal",
    "disconnect with pending entries",
    "cursor rewound",
    "stale guard disarmed",
    "guard expired",
    "delivery paused",
    "dead letter",
];

const fn state(event: &Event) -> Option<usize> {
    Some(match event {
        Event::NackAccepted(_) => 0,
        Event::Requeued(.., Requeue::Return) => 1,
        Event::Moved { draining: true, .. } => 2,
        Event::RefusedAtSend(_) => 3,
        Event::Requeued(.., Requeue::Disconnect) => 4,
        Event::Rewound => 5,
        Event::Disarmed(.., Disarm::SecondArrival | Disarm::Fence) => 6,
        Event::Disarmed(.., Disarm::Deadline) => 7,
        Event::Paused(_) => 8,
        Event::DeadLettered(..) => 9,
        _ => return None,
    })
}

/// A setting that varies unless the file sets it.
struct Knob {
    key: &'static str,
    draw: fn(&mut Settings, &mut Generator),
    restore: fn(&mut Settings, &Settings),
}

macro_rules! knobs {
    ($($table:ident.$key:ident: $values:expr,)*) => {
        &[$(Knob {
            key: concat!(stringify!($table), ".", stringify!($key)),
            draw: |case, random| case.$table.$key = pick(random, &$values),
            restore: |case, base| case.$table.$key = base.$table.$key,
        }),*]
    };
}

/// Durations are of the order of a round trip, so that timers, frames and faults race.
const KNOBS: &[Knob] = knobs! {
    consumers.count: [1, 2, 2, 2, 3],
    consumers.application: [Style::Listener, Style::Listener, Style::Admission],
    consumers.threads: [1, 2, 4],
    consumers.receiver_queue: [1, 2, 5, 1_000, 1_000],
    consumers.executor_queue: [0, 2, 1_000],
    consumers.ack_grouping: [0, 2, 100].map(millis),
    consumers.duplicate_acks: [false, false, true],
    consumers.nack_delay: [1, 5, 20].map(millis),
    consumers.max_redeliveries: [None, None, None, Some(1)],
    broker.max_unacked: [2, 50_000, 50_000],
    broker.look_ahead: [1, 4_000, 4_000],
    broker.unblock_interval: [0, 10].map(millis),
    broker.send_delay: [0, 1].map(millis),
    pause.enabled: [false, false, true],
    pause.window: [1, 2],
    pause.delay: [2, 20].map(millis),
    network.jitter: [0, 2].map(millis),
};

fn pick<T: Clone>(random: &mut Generator, values: &[T]) -> T {
    values[random.random_range(0..values.len())].clone()
}

/// Variations of a scenario: more faults, and other values for the keys that it leaves open.
struct Cases {
    base: Settings,
    knobs: Vec<&'static Knob>,
    draws_messages: bool,
    draws_keys: bool,
    write: Writer<Settings>,
}

impl Huntable for Settings {
    fn space(&self, is_explicit: &dyn Fn(&str) -> bool, write: Writer<Self>) -> impl Space {
        Cases {
            base: Self {
                expect: Expect::default(),
                ..self.clone()
            },
            knobs: KNOBS.iter().filter(|knob| !is_explicit(knob.key)).collect(),
            draws_messages: !is_explicit("messages"),
            draws_keys: !is_explicit("keys"),
            write,
        }
    }
}

impl Cases {
    fn draw(&self, random: &mut Generator) -> Settings {
        let mut case = self.base.clone();
        case.seed = random.random_range(1..1_000_000);
        for knob in &self.knobs {
            (knob.draw)(&mut case, random);
        }
        if case.consumers.mode == Mode::Disabled {
            case.consumers.application = self.base.consumers.application;
        }
        if self.draws_messages {
            case.messages = (0..random.random_range(2..=12))
                .map(|_| draw_entry(random))
                .collect();
            case.messages.sort_by_key(|group| group.at);
        }
        let keys = case.key_names();
        if let [first, second, ..] = &keys[..]
            && self.draws_keys
            && random.random_bool(0.4)
        {
            case.keys = vec![KeySettings {
                name: second.clone(),
                owner: None,
                collides_with: Some(first.clone()),
            }];
        }
        for _ in 0..random.random_range(0..=4) {
            case.faults.push(draw_fault(&case, &keys, random));
        }
        case.faults.sort_by_key(|fault| fault.from);
        case
    }
}

fn draw_entry(random: &mut Generator) -> Messages {
    let batch = pick(random, &[1, 1, 1, 3]);
    Messages {
        key: pick(random, &["A", "A", "A", "B", "C"]).to_owned(),
        at: millis(pick(random, &[0, 1]) * random.random_range(0..40_u64)),
        batch,
        fails: pick(random, &[0, 0, 0, 1, 2]),
        fail_index: random.random_range(0..batch),
        processing: pick(random, &[None, None, None, Some(millis(10))]),
        ..Messages::default()
    }
}

/// A fault within a few retry cycles of some entry's publication.
fn draw_fault(case: &Settings, keys: &[String], random: &mut Generator) -> Fault {
    let cycle = case.consumers.nack_delay.0 + case.consumers.processing.0;
    let scale =
        (8 * case.network.latency.0.as_nanos() + pick(random, &[0, 2]) * cycle.as_nanos()) / 1_000;
    let group = pick(random, &case.messages);
    let from = group.published(random.random_range(0..group.count))
        + Time::from_micros(random.random_range(0..=scale));
    let action = pick(
        random,
        &[
            Action::Reassign,
            Action::Reassign,
            Action::Join,
            Action::Leave,
            Action::Reconnect,
            Action::Outage,
        ],
    );
    Fault {
        action,
        from: Span(from),
        until: (action == Action::Outage).then(|| Span(from + Time::from_micros(scale))),
        consumer: (action != Action::Outage).then(|| random.random_range(0..case.consumers.count)),
        key: matches!(action, Action::Reassign | Action::Outage).then(|| pick(random, keys)),
        capable: None,
    }
}

impl Space for Cases {
    type Case = Settings;

    fn states(&self) -> &[&'static str] {
        &STATES
    }

    fn generate(&self, seed: u64) -> Settings {
        let mut random = Seed(seed).generator("case", 0);
        (0..100)
            .map(|_| self.draw(&mut random))
            .find(|case| case.validate().is_ok())
            .unwrap_or_else(|| self.base.clone())
    }

    fn check(&self, case: &Settings) -> Trial {
        let mut trial = Trial::default();
        let world = drive(case, case.seed(), |_, _, events| {
            events
                .iter()
                .filter_map(state)
                .for_each(|state| trial.reach(state));
            ControlFlow::Continue(())
        });
        // Later findings are usually consequences of the first. A reported error is not a finding.
        if let Some(finding) = world
            .judges
            .findings
            .first()
            .filter(|finding| finding.kind != Verdict::Failed)
        {
            let id = match wait_for::mechanism(&world) {
                Some(mechanism) if finding.judge == "deadlock" => format!("deadlock-{mechanism}"),
                _ => finding.judge.clone(),
            };
            trial.report(Problem::new(finding.kind.word(), id, &finding.message));
        }
        trial
    }

    fn simplify(&self, case: &Settings) -> Vec<Settings> {
        let mut simpler = Vec::new();
        let mut propose = |change: &dyn Fn(&mut Settings)| {
            let mut candidate = case.clone();
            change(&mut candidate);
            if candidate != *case && !candidate.messages.is_empty() && candidate.validate().is_ok()
            {
                simpler.push(candidate);
            }
        };
        for index in 0..case.faults.len() {
            propose(&|case| drop(case.faults.remove(index)));
        }
        for index in 0..case.keys.len() {
            propose(&|case| drop(case.keys.remove(index)));
        }
        for (index, group) in case.messages.iter().enumerate() {
            propose(&|case| drop(case.messages.remove(index)));
            let mut replace =
                |group: Messages| propose(&|case| case.messages[index] = group.clone());
            for count in smaller(group.count as u64, 1).map(|count| count as usize) {
                let shorter = Messages {
                    count,
                    keys: group.keys.min(count),
                    ..group.clone()
                };
                replace(Messages {
                    at: Span(group.published(group.count - count)),
                    ..shorter.clone()
                });
                replace(shorter);
            }
            for batch in smaller(group.batch.into(), 1).map(|batch| batch as u32) {
                replace(Messages {
                    batch,
                    fail_index: group.fail_index.min(batch - 1),
                    ..group.clone()
                });
            }
            replace(Messages {
                fails: group.fails / 2,
                ..group.clone()
            });
            replace(Messages {
                fail_index: 0,
                ..group.clone()
            });
            replace(Messages {
                processing: None,
                ..group.clone()
            });
            replace(Messages {
                at: Span::default(),
                ..group.clone()
            });
        }
        for knob in &self.knobs {
            propose(&|case| (knob.restore)(case, &self.base));
        }
        simpler
    }

    fn size(&self, case: &Settings) -> Size {
        Size::new(case.faults.len() as u64, case.message_count() as u64)
    }

    fn reproduce(&self, case: &Settings, problem: &Problem) -> Result<Reproduction, String> {
        let outcome = case.simulate(case.seed(), Control::default());
        let judges = outcome
            .findings
            .into_iter()
            .map(|finding| finding.judge)
            .collect();
        (self.write)(&Settings {
            about: format!("Found by hunt: {} ({}).", problem.kind, problem.id),
            expect: Expect {
                verdict: outcome.verdict,
                judges,
                ..Expect::default()
            },
            ..case.clone()
        })
    }
}
