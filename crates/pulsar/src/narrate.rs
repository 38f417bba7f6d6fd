//! Events as trace lines and diagram rows.

use tidegate_core::diagram::Diagram;
use tidegate_core::machine::Time;
use tidegate_core::protocol::Finding;

use crate::event::{Command, ConsumerId, Disarm, Event, Requeue};
use crate::plan::Plan;

const DIAGRAM_ROWS: usize = 70;

/// A consumer, or `None` for the broker.
type Actor = Option<ConsumerId>;

fn name(actor: Actor) -> String {
    actor.map_or_else(|| "broker".to_owned(), |id| format!("consumer {id}"))
}

fn recipient(event: &Event) -> Option<Actor> {
    match event {
        Event::Dispatched(consumer, _) => Some(Some(*consumer)),
        Event::Sent(..) => Some(None),
        _ => None,
    }
}

fn list(names: impl ExactSizeIterator<Item = String>) -> String {
    const SHOWN: usize = 4;
    let more = (names.len() > SHOWN).then(|| format!("and {} more", names.len() - SHOWN));
    names.take(SHOWN).chain(more).collect::<Vec<_>>().join(" ")
}

fn command(plan: &Plan, command: &Command) -> String {
    match command {
        Command::Flow(permits) => format!("flow {permits}"),
        Command::Ack(ids) => format!("ack {}", list(ids.iter().map(|id| plan.message_name(*id)))),
        Command::Redeliver(position) => format!("redeliver {}", plan.name(*position)),
        Command::NegativeAck { nacked, returned } => {
            let nacked = nacked.map(|position| format!("nack {}", plan.name(position)));
            let returned = (!returned.is_empty()).then(|| {
                format!(
                    "return {}",
                    list(returned.iter().map(|position| plan.name(*position)))
                )
            });
            nacked
                .into_iter()
                .chain(returned)
                .collect::<Vec<_>>()
                .join(", ")
        }
    }
}

fn describe(plan: &Plan, event: &Event) -> (Actor, String) {
    let entry = |verb: &str, position| (None, format!("{verb} {}", plan.name(position)));
    let message =
        |consumer, verb: &str, id| (Some(consumer), format!("{verb} {}", plan.message_name(id)));
    match *event {
        Event::Connected(consumer) => (Some(consumer), "connects".to_owned()),
        Event::Disconnected(consumer) => (Some(consumer), "disconnects".to_owned()),
        Event::Rewound => (None, "rewinds the cursor".to_owned()),
        Event::Moved { hash, to, draining } => (
            None,
            format!(
                "{} moves to consumer {to}{}",
                plan.hash_name(hash),
                if draining { ", draining" } else { "" }
            ),
        ),
        Event::Dispatched(_, delivery) => match delivery.redeliveries {
            0 => (None, plan.name(delivery.position)),
            count => (
                None,
                format!("{} (redelivery {count})", plan.name(delivery.position)),
            ),
        },
        Event::RefusedAtSend(position) => entry("send-time gate refuses", position),
        Event::NackAccepted(position) => entry("accepts the nack of", position),
        Event::Requeued(_, position, Requeue::Return) => entry("requeues returned", position),
        Event::Requeued(_, position, _) => entry("requeues", position),
        Event::Acked(id) => (
            None,
            format!("records the ack of {}", plan.message_name(id)),
        ),
        Event::Released(position) => entry("releases", position),
        Event::Sent(consumer, ref sent) => (Some(consumer), command(plan, sent)),
        Event::SubscribeFailed(consumer) => (Some(consumer), "cannot subscribe".to_owned()),
        Event::Suspended(consumer) => (Some(consumer), "suspends".to_owned()),
        Event::Paused(consumer) => (Some(consumer), "pauses".to_owned()),
        Event::Held(consumer, position) => {
            (Some(consumer), format!("holds {}", plan.name(position)))
        }
        Event::Disarmed(consumer, key, why) => {
            let why = match why {
                Disarm::Acked => "acked",
                Disarm::SecondArrival => "second arrival",
                Disarm::Deadline => "deadline",
                Disarm::Fence => "fence",
                Disarm::Early => "before the ack",
            };
            (
                Some(consumer),
                format!("disarms {} ({why})", plan.key_names[key]),
            )
        }
        Event::DeadLettered(consumer, id) => message(consumer, "dead-letters", id),
        Event::AdmittedWithoutGuarantee(consumer, id) => {
            message(consumer, "has no guarantee for", id)
        }
        Event::Queued(consumer, id) => message(consumer, "application queues", id),
        Event::Started(consumer, id) => message(consumer, "starts", id),
        Event::Succeeded(consumer, id) => message(consumer, "completes", id),
        Event::Failed(consumer, id) => message(consumer, "fails", id),
    }
}

pub(crate) fn line(plan: &Plan, event: &Event) -> String {
    let (actor, text) = describe(plan, event);
    match recipient(event) {
        Some(to) => format!("{} -> {}: {text}", name(actor), name(to)),
        None => format!("{}: {text}", name(actor)),
    }
}

/// Draws the events that lead to a finding.
pub(crate) fn diagram(plan: &Plan, history: &[(Time, Event)], finding: &Finding) -> Diagram {
    let mut diagram = Diagram::new(&finding.message);
    // The broker stands between the first two consumers.
    let [_, broker] = [Some(0), None].map(|actor| diagram.participant(name(actor)));
    for &(at, ref event) in history {
        let (actor, text) = describe(plan, event);
        let from = diagram.participant(name(actor));
        match (event, recipient(event)) {
            (Event::Acked(_), _) => {}
            (Event::Connected(_) | Event::Disconnected(_) | Event::Moved { .. }, _) => {
                diagram.alert(at, from, text);
            }
            (_, None) => diagram.note(at, from, text),
            (_, Some(to)) => {
                let to = diagram.participant(name(to));
                diagram.message(at, from, to, text);
            }
        }
    }
    let end = history.last().map_or(Time::ZERO, |(at, _)| *at);
    diagram.alert(
        end,
        broker,
        format!("{}: {}", finding.kind.word(), finding.judge),
    );
    diagram.truncate(DIAGRAM_ROWS);
    diagram
}
