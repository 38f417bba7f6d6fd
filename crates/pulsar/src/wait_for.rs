//! Explains a stall by following the wait-for graph from the first unacked entry.

use tidegate_core::protocol::{Finding, Verdict};

use crate::event::{ConsumerId, Position};
use crate::plan::Plan;
use crate::world::World;

/// Something that has to happen. The position in a condition is the one that blocks it.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Wait {
    Ack(Position),
    Dispatch(Position),
    Drain(ConsumerId, Position),
    Release(Position),
    Ceiling(Position),
    LookAhead(Position),
    UnackedLimit(ConsumerId, Position),
    Permits(ConsumerId),
    Guard(ConsumerId, Position),
    Request(ConsumerId, Position),
    Pause(ConsumerId),
    Capability(ConsumerId),
    Stranded(ConsumerId, Position),
    AckedElsewhere(Position),
    Lost(Position),
}

impl Wait {
    fn waits_for(
        self,
        World {
            broker,
            consumers,
            judges,
            ..
        }: &World,
    ) -> Option<Self> {
        match self {
            Self::Ack(position) => Some(match broker.holder(position) {
                Some(consumer) => consumers[consumer].ack_waits_for(position),
                None if broker.is_queued(position) => Self::Dispatch(position),
                None => Self::Lost(position),
            }),
            Self::Dispatch(position) => broker.dispatch_waits_for(position),
            Self::Guard(_, position) if judges.unacked().all(|unacked| unacked != position) => {
                Some(Self::AckedElsewhere(position))
            }
            Self::Drain(_, position)
            | Self::Release(position)
            | Self::Ceiling(position)
            | Self::UnackedLimit(_, position)
            | Self::Guard(_, position) => Some(Self::Ack(position)),
            Self::LookAhead(position) => Some(Self::Dispatch(position)),
            Self::Permits(consumer) => consumers[consumer].permits_wait_for(),
            Self::Request(consumer, position) => Some(Self::Guard(consumer, position)),
            // A probe needs a message.
            Self::Pause(_) => judges
                .unacked()
                .find(|position| broker.is_queued(*position))
                .map(Self::Dispatch),
            Self::Capability(_) | Self::Stranded(..) | Self::AckedElsewhere(_) | Self::Lost(_) => {
                None
            }
        }
    }

    fn describe(self, plan: &Plan) -> String {
        let hash = |position| plan.hash_name(plan.hash_of(position));
        match self {
            Self::Ack(position) => format!("the ack of {}", plan.name(position)),
            Self::Dispatch(position) => format!("the dispatch of {}", plan.name(position)),
            Self::Drain(consumer, position) => {
                format!("the draining of {} at consumer {consumer}", hash(position))
            }
            Self::Release(position) => format!("the release of retrying {}", hash(position)),
            Self::Ceiling(_) => "room below the ceiling on retrying positions".to_owned(),
            Self::LookAhead(_) => "room below the look-ahead limit".to_owned(),
            Self::UnackedLimit(consumer, _) => {
                format!("room below the unacked limit of consumer {consumer}")
            }
            Self::Permits(consumer) => format!("a permit from consumer {consumer}"),
            Self::Guard(consumer, position) => format!(
                "the guard on key {} at consumer {consumer}",
                plan.key_names[plan.key(position)]
            ),
            Self::Request(consumer, position) => format!(
                "the redelivery request for {} from consumer {consumer}",
                plan.name(position)
            ),
            Self::Pause(consumer) => format!("a successful probe at paused consumer {consumer}"),
            Self::Capability(consumer) => {
                format!("a capable broker for suspended consumer {consumer}")
            }
            Self::Stranded(consumer, position) => format!(
                "consumer {consumer}, which no longer has {}",
                plan.name(position)
            ),
            Self::AckedElsewhere(position) => format!(
                "the retry of {}, which another consumer has acked",
                plan.name(position)
            ),
            Self::Lost(position) => format!(
                "a copy of {}, which the broker has dropped",
                plan.name(position)
            ),
        }
    }
}

/// The cycle that a position waits for, or else the whole chain, and the judge that reports it.
fn follow(world: &World, position: Position) -> (Vec<Wait>, &'static str) {
    let (mut chain, mut judge) = (Vec::new(), "progress");
    for wait in std::iter::successors(Some(Wait::Ack(position)), |wait| wait.waits_for(world)) {
        let cycle = chain.iter().position(|earlier| *earlier == wait);
        chain.push(wait);
        if let Some(start) = cycle {
            chain.drain(..start);
            judge = "deadlock";
            break;
        }
    }
    (chain, judge)
}

/// The mechanism behind a stall at rest, so that a hunt keeps different cycles apart.
pub(crate) fn mechanism(world: &World) -> Option<&'static str> {
    let (chain, _) = follow(world, world.judges.unacked().next()?);
    chain.iter().find_map(|wait| match wait {
        Wait::Drain(..) => Some("draining"),
        Wait::Release(_) => Some("retrying"),
        Wait::Ceiling(_) => Some("ceiling"),
        Wait::LookAhead(_) => Some("look-ahead"),
        Wait::UnackedLimit(..) => Some("unacked-limit"),
        Wait::Permits(_) => Some("permits"),
        _ => None,
    })
}

pub(crate) fn explain(world: &World, position: Position) -> Finding {
    let (chain, judge) = follow(world, position);
    let chain: Vec<String> = chain
        .iter()
        .map(|wait| wait.describe(&world.plan))
        .collect();
    let mut finding = Finding::new(
        Verdict::Stall,
        judge,
        format!(
            "{} waits for {}",
            chain[0],
            chain[1..].join(", which waits for ")
        ),
    );
    finding.wait_for = chain;
    finding
}
